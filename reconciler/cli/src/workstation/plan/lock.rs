//! `placement.lock.yaml`: one line per VIP with its owner and first backup, so that a diff of the
//! file shows the moves.
//!
//! In: [`Forecast`]. Out: the file's text, and the differences to an older one. Not here: files
//! (`render`).
//!
//! The file has no digest of the generation, as that changes also with commits that move nothing.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Serialize;

use super::forecast::Forecast;

/// The lines above the entries.
const HEADER: &str = "\
# Written by `rendezvip render`, not by hand: who has each VIP while every node is alive, and who is next.
# Commit it, and the diff of a pull request shows which VIPs it moves. rendezvip itself never reads it.
apiVersion: rendezvip/v1
kind: PlacementLock
";

/// The file's text.
pub(crate) fn lock(forecast: &Forecast) -> String {
    let vips = forecast.ranking.vips();
    let mut text = HEADER.to_owned();
    if forecast.has_unknown_owners() {
        return text + "# The nodes come from Kubernetes, so the owners are unknown.\nvips: {}\n";
    }
    text += if vips.is_empty() { "vips: {}\n" } else { "vips:\n" };
    let mut pool = None;
    for (at, ranked) in vips.iter().enumerate() {
        if pool.replace(&ranked.pool) != Some(&ranked.pool) {
            text += &format!("  # pool {}\n", ranked.pool);
        }
        let key = if ranked.vip.is_ipv4() {
            ranked.vip.to_string()
        } else {
            format!("\"{}\"", ranked.vip)
        };
        let owner = quoted(forecast.placement.owner(at).map(|node| node.as_str()));
        let backup = quoted(forecast.placement.backups(at).next().map(|node| node.as_str()));
        text += &format!("  {key}: {{owner: {owner}, backup: {backup}}}\n");
    }
    text
}

/// A node's name as YAML, quoted if a reader of YAML 1.1 or 1.2 could take it for another type.
fn quoted(name: Option<&str>) -> String {
    const WORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    match name {
        None => "null".to_owned(),
        Some(name)
            if name.starts_with(|sign: char| sign.is_ascii_digit()) || WORDS.contains(&name) =>
        {
            format!("\"{name}\"")
        }
        Some(name) => name.to_owned(),
    }
}

/// An entry that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Difference {
    /// The VIP, as the file has it.
    pub vip: String,
    /// The entry in the file.
    pub found: Option<String>,
    /// The entry that it should have.
    pub wanted: Option<String>,
}

/// The differences between an older text and the current one; `None` if it is up to date. Line ends
/// of a checkout on Windows do not count.
pub(crate) fn differences(found: &str, wanted: &str) -> Option<Vec<Difference>> {
    let found = found.replace("\r\n", "\n");
    if found == wanted {
        return None;
    }
    let (found, wanted) = (entries(&found), entries(wanted));
    let keys: std::collections::BTreeSet<&str> =
        found.keys().chain(wanted.keys()).copied().collect();
    let differs =
        keys.into_iter().filter(|key| found.get(key) != wanted.get(key)).map(|key| Difference {
            vip: key.trim_matches('"').to_owned(),
            found: found.get(key).map(|entry| (*entry).to_owned()),
            wanted: wanted.get(key).map(|entry| (*entry).to_owned()),
        });
    let mut differs: Vec<Difference> = differs.collect();
    differs.sort_by_cached_key(|one| (one.vip.parse::<IpAddr>().ok(), one.vip.clone()));
    Some(differs)
}

/// Entries by VIP, from all lines that have the form of an entry.
fn entries(text: &str) -> BTreeMap<&str, &str> {
    text.lines()
        .filter(|line| line.starts_with("  ") && !line.trim_start().starts_with('#'))
        .filter_map(|line| line.trim().split_once(": "))
        .collect()
}
