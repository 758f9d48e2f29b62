//! Checks all documents against the borders of their Cluster.

mod fields;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::addresses::{Range, step};
use crate::borders::{ANNOTATION, Written};
use crate::diagnostic::{Code, Diagnostic, Location, Span, quoted};
use crate::include::{folder_of, is_in, target};
use crate::kinds::vip_pool::Draft as Pool;
use crate::kinds::{Draft, cluster};
use crate::links::Link;
use fields::REFUSED;

/// Maximum number of VIPs in one border. Many more would slow the failover of all pools.
const MAX_VIPS: u128 = 1_024;

/// Maximum number of ranges in a message.
const NAMED: usize = 8;

/// Reports each breach of a border, and marks the pools in borders.
pub(crate) fn check(draft: &mut Draft, links: &[Link], out: &mut Vec<Diagnostic>) {
    let mut clusters = draft.clusters.iter();
    let Some((place, cluster)) = clusters.find(|(_, it)| !it.borders.is_empty()) else { return };
    let errors_before = out.len();
    let map = Map::new(place, cluster, out);
    // Findings about a border that is itself wrong would only mislead.
    if out.len() > errors_before {
        return;
    }
    refuse_other_kinds(&map, draft, out);
    refuse_links(&map, links, out);
    let owners: Vec<_> = draft.pools.iter().map(|pool| map.of_path(&pool.place.file)).collect();
    let mut sizes: BTreeMap<&str, u128> = BTreeMap::new();
    for (pool, owner) in draft.pools.iter().zip(&owners) {
        if let Some(owner) = owner {
            refuse_settings(owner, pool, cluster.patience(), out);
            refuse_addresses(&map, owner, pool, sizes.entry(owner.name.as_str()).or_default(), out);
        } else {
            refuse_addresses_of_teams(&map, pool, out);
        }
    }
    refuse_shared_names(&draft.pools, &owners, out);
    refuse_stricter_checks(&draft.pools, &owners, out);

    let names: Vec<_> = owners.iter().map(|owner| owner.map(|it| it.name.to_string())).collect();
    for (pool, name) in draft.pools.iter_mut().zip(names) {
        let annotations = &mut pool.fields.about.annotations;
        annotations.remove(ANNOTATION);
        annotations.extend(name.map(|name| (ANNOTATION.to_owned(), name)));
    }
}

/// Finds the border of a path or an address.
struct Map<'a> {
    /// By path from the manifest root.
    directories: BTreeMap<String, &'a Written>,
    /// By first address: the last address, and the border. Adjacent ranges of a border are one.
    ranges: BTreeMap<IpAddr, (IpAddr, &'a Written)>,
}

impl<'a> Map<'a> {
    fn new(place: &Location, cluster: &'a cluster::Draft, out: &mut Vec<Diagnostic>) -> Self {
        let mut map = Self { directories: BTreeMap::new(), ranges: BTreeMap::new() };
        let folder = folder_of(&place.file);
        let included = cluster.include.iter().filter_map(|(entry, _)| target(folder, entry));
        let included: Vec<String> = included.collect();
        let paths = cluster.borders.iter().map(|it| (target(folder, &it.border.directory), it));
        let mut paths: Vec<_> = paths.map(|(path, it)| (path.unwrap_or_default(), it)).collect();
        paths.sort_by(|a, b| a.0.cmp(&b.0));
        for (path, written) in paths {
            let name = &written.name;
            let is_read = is_in(&path, folder) || included.iter().any(|it| is_in(&path, it));
            if is_in(&place.file, &path) {
                let message = format!("the directory of border `{name}` contains the Cluster");
                out.push(invalid(written, message, "name a subdirectory, such as `teams/shop`"));
            } else if !is_read {
                let message = format!("border `{name}` is outside the directory of the Cluster");
                out.push(invalid(written, message, "also name its directory in `include`"));
            } else if let Some(other) = map.of_path(&path) {
                let message = format!("border `{name}` is in the directory of `{}`", other.name);
                out.push(invalid(written, message, "give each team a directory of its own"));
            } else {
                map.directories.insert(path, written);
            }
        }
        map.add_ranges(&cluster.borders, out);
        map
    }

    fn add_ranges(&mut self, borders: &'a [Written], out: &mut Vec<Diagnostic>) {
        let mut ranges: Vec<(Range, &Written)> = Vec::new();
        for written in borders {
            ranges.extend(written.border.addresses.iter().map(|range| (*range, written)));
        }
        ranges.sort_by_key(|(range, _)| range.first);
        for (range, written) in ranges {
            if let Some((last, owner)) = self.ranges.values_mut().next_back() {
                let overlaps = range.first <= *last;
                if owner.name == written.name && (overlaps || step(*last, 1) == Some(range.first)) {
                    *last = range.last.max(*last);
                    continue;
                }
                if overlaps {
                    let message = format!(
                        "`{}` is in the borders `{}` and `{}`",
                        range.first, owner.name, written.name
                    );
                    out.push(invalid(written, message, "give each address to one team"));
                    continue;
                }
            }
            self.ranges.insert(range.first, (range.last, written));
        }
    }

    fn of_path(&self, path: &str) -> Option<&'a Written> {
        let mut above = path.match_indices('/').map(|(at, _)| &path[..at]).chain([path]);
        above.find_map(|folder| self.directories.get(folder).copied())
    }

    /// The last border that has an address of this range, and whether it has all of them.
    fn of_range(&self, range: Range) -> Option<(&'a Written, bool)> {
        let (first, (last, written)) = self.ranges.range(..=range.last).next_back()?;
        (*last >= range.first).then_some((*written, *first <= range.first && range.last <= *last))
    }
}

fn invalid(written: &Written, message: String, help: &str) -> Diagnostic {
    Diagnostic::new(Code::BadBorder, &written.place.file, written.place.span, message).help(help)
}

/// An error that names the border and its ranges.
fn breach(written: &Written, place: &Location, message: String) -> Diagnostic {
    let Written { name, border, .. } = written;
    let directory = quoted(&border.directory);
    let label = format!("border `{name}` gives {directory} {}", border.ranges_in_words(NAMED));
    Diagnostic::new(Code::BeyondBorder, &place.file, place.span, message).label(label)
}

const ASK: &str = "ask those who maintain the Cluster";

fn refuse_other_kinds(map: &Map<'_>, draft: &Draft, out: &mut Vec<Diagnostic>) {
    let clusters = draft.clusters.iter().map(|(place, _)| ("Cluster", place));
    let nodes = draft.nodes.iter().map(|node| ("Node", &node.place));
    for (kind, place) in clusters.chain(nodes) {
        if let Some(owner) = map.of_path(&place.file) {
            let message = format!("a team may declare only pools, and this is a {kind}");
            out.push(breach(owner, place, message).help(format!("remove it, and {ASK}")));
        }
    }
}

/// A link would let a team write a file to which its rules do not apply.
fn refuse_links(map: &Map<'_>, links: &[Link], out: &mut Vec<Diagnostic>) {
    for link in links {
        let own = map.of_path(&link.path).map(|it| &it.name);
        let mut passed = link.passes.iter().filter_map(|path| map.of_path(path));
        if let Some(other) = passed.find(|it| Some(&it.name) != own) {
            let place = Location { file: link.path.as_str().into(), span: Span::FIRST };
            let message = "this symbolic link leads into the directory of a team".to_owned();
            out.push(breach(other, &place, message).help("replace the link with the file itself"));
        }
    }
}

fn refuse_settings(owner: &Written, pool: &Pool, patience: Duration, out: &mut Vec<Diagnostic>) {
    for refused in REFUSED.iter().filter(|it| (it.is_set)(pool, patience)) {
        let key = pool.keys.iter().find(|(key, _)| key == refused.key);
        let span = key.map_or(pool.place.span, |(_, span)| *span);
        let place = Location { span, ..pool.place.clone() };
        let message = format!("a team cannot set `{}`, which {}", refused.key, refused.effect);
        out.push(breach(owner, &place, message).help(format!("remove it, or {ASK} for the pool")));
    }
}

/// `size` counts the addresses of the border's pools so far.
fn refuse_addresses(
    map: &Map<'_>,
    owner: &Written,
    pool: &Pool,
    size: &mut u128,
    out: &mut Vec<Diagnostic>,
) {
    for entry in &pool.entries {
        let is_inside = map
            .of_range(entry.range)
            .is_some_and(|(border, has_all)| has_all && border.name == owner.name);
        if !is_inside {
            let message = format!("{} is outside the addresses of this team", quoted(&entry.text));
            let help = format!("let `rendezvip vip add` pick one in this directory, or {ASK}");
            out.push(breach(owner, &entry.place, message).help(help));
            continue;
        }
        let had_room = *size <= MAX_VIPS;
        *size += entry.range.size();
        if had_room && *size > MAX_VIPS {
            let message = format!("the pools of a team have at most {MAX_VIPS} addresses");
            let help = "declare only the addresses that are in use";
            out.push(breach(owner, &entry.place, message).help(help));
        }
    }
}

fn refuse_addresses_of_teams(map: &Map<'_>, pool: &Pool, out: &mut Vec<Diagnostic>) {
    for entry in &pool.entries {
        if let Some((owner, _)) = map.of_range(entry.range) {
            let message = format!(
                "{} has an address of a team, and this file is outside its directory",
                quoted(&entry.text)
            );
            let help = "move the file there, or correct the border in the Cluster";
            out.push(breach(owner, &entry.place, message).help(help));
        }
    }
}

/// DNS would send some clients of another pool to the team's VIP.
fn refuse_shared_names(pools: &[Pool], owners: &[Option<&Written>], out: &mut Vec<Diagnostic>) {
    let mut first = BTreeMap::new();
    for (pool, owner) in pools.iter().zip(owners) {
        for (name, place) in pool.names.iter().flat_map(|named| &named.names) {
            let (other, other_place) = *first.entry(name).or_insert((*owner, place));
            if other.map(|it| &it.name) == owner.map(|it| &it.name) {
                continue;
            }
            let (team, here, there) = match (owner, other) {
                (Some(team), _) => (*team, place, other_place),
                (None, Some(team)) => (team, other_place, place),
                (None, None) => continue,
            };
            let message = format!("`{name}` also names a VIP outside this border, at {there}");
            out.push(breach(team, here, message).help("choose another name"));
        }
    }
}

/// `localhost` and `127.0.0.1` are one check on a node, and the stricter spelling counts for all
/// pools. See `Desired::checks_on`.
fn refuse_stricter_checks(pools: &[Pool], owners: &[Option<&Written>], out: &mut Vec<Diagnostic>) {
    let mut lenient: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (pool, owner) in pools.iter().zip(owners) {
        for (name, _) in pool.fields.checks.iter().filter(|(_, check)| check.is_localhost) {
            lenient.entry(name).or_default().push(owner.map(|it| &it.name));
        }
    }
    for (pool, owner) in pools.iter().zip(owners) {
        let Some(owner) = owner else { continue };
        for (name, check) in pool.fields.checks.iter().filter(|(_, check)| !check.is_localhost) {
            if lenient.get(name).is_some_and(|all| all.iter().any(|it| *it != Some(&owner.name))) {
                let message = format!(
                    "the check {} would replace that of a pool outside this border",
                    quoted(&check.target())
                );
                let help = "write `localhost`, as the other pool does";
                out.push(breach(owner, &pool.place, message).help(help));
            }
        }
    }
}

#[cfg(test)]
mod tests;
