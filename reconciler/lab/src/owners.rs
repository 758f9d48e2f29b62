//! Compares the owners that a lab sees on the wire with earlier ones, and with those in git.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;

use super::repository::{MAIN, Repository};
use rendezvip_status::vip_state::needs_attention;
use rendezvip_status::{Snapshot, WallTime, files};
use rendezvip_types::name::NodeName;
use rendezvip_types::vip;

/// The node of each VIP that has one.
pub(crate) type Owners = BTreeMap<IpAddr, String>;

/// Says who has taken over: "edge-a takes 2 VIPs, edge-c takes 1 VIP".
pub(crate) fn moves(before: &Owners, after: &Owners) -> String {
    let mut taken: BTreeMap<&str, usize> = BTreeMap::new();
    for vip in differing(before, after) {
        *taken.entry(owner(after, vip)).or_default() += 1;
    }
    if taken.is_empty() {
        return "no VIP moves".to_owned();
    }
    let parts = taken.iter().map(|(node, count)| format!("{node} takes {}", vip::count(*count)));
    parts.collect::<Vec<_>>().join(", ")
}

/// The error names the first VIP with another owner than expected.
pub(crate) fn compare(found: &Owners, expected: &Owners) -> Result<(), String> {
    let Some(vip) = differing(found, expected).next() else { return Ok(()) };
    Err(format!("{vip} is at {} instead of {}", owner(found, vip), owner(expected, vip)))
}

fn differing<'a>(one: &'a Owners, other: &'a Owners) -> impl Iterator<Item = &'a IpAddr> {
    let all = one.keys().chain(other.keys().filter(|vip| !one.contains_key(vip)));
    all.filter(|vip| one.get(vip) != other.get(vip))
}

fn owner<'a>(owners: &'a Owners, vip: &IpAddr) -> &'a str {
    owners.get(vip).map_or("nobody", String::as_str)
}

/// Each VIP of the status branch, with its actual owner. The parser is separate on purpose: the
/// observer must not share a mistake with the writer.
pub(crate) fn in_status(
    repository: &Repository,
) -> Result<BTreeMap<IpAddr, Option<String>>, String> {
    #[derive(Deserialize)]
    struct File {
        status: Status,
    }
    #[derive(Deserialize)]
    struct Status {
        vips: Vec<Row>,
    }
    #[derive(Deserialize)]
    struct Row {
        vip: IpAddr,
        actual: Option<String>,
    }
    let mut reported = BTreeMap::new();
    for (path, text) in repository.status_files() {
        if path.starts_with("pools/") {
            let file: File =
                serde_yaml::from_str(&text).map_err(|error| format!("{path}: {error}"))?;
            reported.extend(file.status.vips.into_iter().map(|row| (row.vip, row.actual)));
        }
    }
    Ok(reported)
}

/// Checks that the status branch is [current](current_status), and that no served VIP has a
/// problem.
pub(crate) fn check_status(repository: &Repository, on_wire: &Owners) -> Result<(), String> {
    let status = current_status(repository, on_wire)?;
    let troubled = status.vips.iter().find(|row| row.actual.is_some() && needs_attention(row));
    let Some(troubled) = troubled else { return Ok(()) };
    let problem = troubled.note.as_ref().map_or("it is not served", |note| &note.message);
    Err(format!("in git, {} has a problem: {problem}", troubled.vip))
}

/// The status in git, if it names these owners, and the newest commit of `main` as running or
/// refused.
pub(crate) fn current_status(
    repository: &Repository,
    on_wire: &Owners,
) -> Result<Snapshot, String> {
    let owned = in_status(repository)?.into_iter().filter_map(|(vip, node)| Some((vip, node?)));
    compare(&owned.collect(), on_wire).map_err(|difference| format!("in git, {difference}"))?;

    let reader = NodeName::new("reader").expect("the name is valid");
    let status = files::parse(&repository.status_files(), reader, WallTime::default())
        .map_err(|error| error.to_string())?;
    let newest = repository.tip(MAIN).map(|commit| commit.to_string()).unwrap_or_default();
    let reported = status.attempted.as_ref().or(status.revision.as_ref());
    if reported.is_some_and(|revision| revision.matches(&newest)) {
        return Ok(status);
    }
    Err(format!("the status does not name the commit {newest:.7}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owners(nodes: &[&str]) -> Owners {
        (1..).zip(nodes).map(|(last, node)| ([10, 0, 0, last].into(), node.to_string())).collect()
    }

    #[test]
    fn every_difference_is_named() {
        let before = owners(&["a", "b", "b"]);
        assert_eq!(moves(&before, &before), "no VIP moves");
        assert_eq!(moves(&before, &owners(&["a", "c"])), "c takes 1 VIP, nobody takes 1 VIP");
        let fewer = owners(&["a", "b"]);
        assert_eq!(compare(&fewer, &before).unwrap_err(), "10.0.0.3 is at nobody instead of b");
        assert_eq!(compare(&before, &fewer).unwrap_err(), "10.0.0.3 is at b instead of nobody");
    }
}
