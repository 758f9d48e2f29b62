//! The parts of a pool whose Services MetalLB announces from different nodes or interfaces, or only
//! from nodes with an endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::objects::{Advertisement, Objects, Pool, ends};
use crate::draft::{Draft, Fate};
use rendezvip_types::phrase::some;

/// Addresses of a pool with the same advertisements and the same checks.
pub(crate) struct Part<'a> {
    /// The name of the pool, and those of the advertisements if the pool has several parts.
    pub name: String,
    /// The part's advertisements.
    pub advertisements: Vec<&'a Advertisement>,
    /// Ports on which a node must answer to own the addresses.
    pub health_ports: BTreeSet<u16>,
    /// The addresses in use. `None` stands for the whole pool.
    used: Option<BTreeSet<IpAddr>>,
}

impl Part<'_> {
    /// Whether the address belongs to this part.
    pub(crate) fn has(&self, address: IpAddr) -> bool {
        self.used.as_ref().is_none_or(|used| used.contains(&address))
    }
}

/// Splits a pool into parts. `has_services` says whether the files tell which of its addresses are
/// in use.
pub(crate) fn of<'a>(
    found: &Pool,
    has_services: bool,
    objects: &'a Objects,
    draft: &mut Draft,
) -> Vec<Part<'a>> {
    let all: Vec<&Advertisement> =
        objects.advertisements.iter().filter(|it| it.covers(found)).collect();
    let whole = |used| Part {
        name: found.name.clone(),
        advertisements: all.clone(),
        health_ports: BTreeSet::new(),
        used,
    };
    if !has_services {
        return vec![whole(None)];
    }
    let groups = group_addresses(found, &all, objects, draft);
    if groups.is_empty() {
        return vec![whole(Some(BTreeSet::new()))];
    }
    let is_single = groups.len() == 1;
    let choices: BTreeSet<_> = groups.keys().map(|key| &key.advertisements).collect();
    let advertisements_differ = choices.len() > 1;
    let mut parts = Vec::new();
    for (Key { advertisements, health_ports }, addresses) in groups {
        let advertisements: Vec<_> = advertisements.iter().map(|at| all[*at]).collect();
        let mut name = found.name.clone();
        if advertisements_differ {
            for advertisement in &advertisements {
                name += &format!("-{}", advertisement.name);
            }
        }
        if !is_single
            && !health_ports.is_empty()
            && let Some(address) = addresses.first()
        {
            let (namespace, service) = &objects.used[address].service;
            name += &format!("-{namespace}-{service}");
        }
        parts.push(Part { name, advertisements, health_ports, used: Some(addresses) });
    }
    if !is_single {
        let names: Vec<String> = parts.iter().map(|part| part.name.clone()).collect();
        let message = format!(
            "pool {}: MetalLB announces its Services from different nodes or interfaces, so it \
             became the pools {}",
            found.name,
            some(&names, 6)
        );
        draft.note(Fate::Differs, found.place.at(), message);
    }
    parts
}

/// The settings that all addresses of a part share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// Positions among the advertisements of the pool.
    advertisements: BTreeSet<usize>,
    health_ports: BTreeSet<u16>,
}

/// Groups the used addresses of a pool. `all` has the advertisements that cover the pool.
fn group_addresses(
    found: &Pool,
    all: &[&Advertisement],
    objects: &Objects,
    draft: &mut Draft,
) -> BTreeMap<Key, BTreeSet<IpAddr>> {
    let mut groups: BTreeMap<Key, BTreeSet<IpAddr>> = BTreeMap::new();
    let ranges: Vec<_> = found.entries.iter().filter_map(|(entry, _)| ends(entry)).collect();
    for (address, used) in &objects.used {
        if !ranges.iter().any(|range| (range.first..=range.last).contains(address)) {
            continue;
        }
        let serving: BTreeSet<usize> = all
            .iter()
            .filter(|one| one.serves(used))
            // Advertisements that differ only in their Services count as one.
            .filter_map(|one| all.iter().position(|other| other.is_like(one)))
            .collect();
        if serving.is_empty() && !all.is_empty() && !found.is_announced() {
            let message = format!(
                "{address}: no serviceSelectors of an L2Advertisement match its Service, so \
                 MetalLB does not announce it"
            );
            draft.note(Fate::Lost, used.place.at(), message);
            continue;
        }
        let key = Key { advertisements: serving, health_ports: used.health_ports.clone() };
        groups.entry(key).or_default().insert(*address);
    }
    groups
}
