//! Counts the Kubernetes Services and the addresses of their pools, for the metrics.
//!
//! Each state has a count, also if it is 0, so that alerts need no `absent()`.

use std::collections::{BTreeMap, BTreeSet};

use rendezvip_manifest::desired::Desired;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::vip::Vip;

/// Counts by their labels.
type Counts<'a> = BTreeMap<Vec<(&'static str, &'a str)>, usize>;

/// The Services by state.
pub(crate) fn services(snapshot: &Snapshot) -> Counts<'static> {
    let owners = snapshot.owners();
    let mut counts =
        Counts::from(["pending", "idle", "served", "unserved"].map(|it| (vec![("state", it)], 0)));
    for service in snapshot.known_services() {
        let state = if service.addresses.is_empty() && !service.is_displaced {
            "pending"
        } else if !service.has_ready_endpoint() {
            "idle"
        } else if !service.is_stranded
            && !service.is_displaced
            && service.addresses.iter().all(|vip| owners.contains_key(vip))
        {
            "served"
        } else {
            "unserved"
        };
        *counts.entry(vec![("state", state)]).or_default() += 1;
    }
    counts
}

/// The addresses by pool, family and state. A pool can run out of one family alone.
pub(crate) fn addresses<'a>(snapshot: &Snapshot, desired: &'a Desired) -> Counts<'a> {
    let used: BTreeSet<&Vip> =
        snapshot.known_services().iter().flat_map(|service| &service.addresses).collect();
    let mut counts = Counts::new();
    for (name, pool) in &desired.pools {
        let Some(rules) = &pool.services else { continue };
        let (ipv4, ipv6): (Vec<Vip>, Vec<Vip>) =
            pool.addresses.iter().copied().partition(|vip| vip.is_ipv4());
        for (family, all) in [("ipv4", ipv4), ("ipv6", ipv6)] {
            if all.is_empty() {
                continue;
            }
            let (reserved, open): (Vec<Vip>, Vec<Vip>) =
                all.into_iter().partition(|vip| rules.reserve.contains_key(vip));
            let in_use = open.iter().filter(|vip| used.contains(*vip)).count();
            for (state, count) in
                [("reserved", reserved.len()), ("used", in_use), ("free", open.len() - in_use)]
            {
                let labels = vec![("pool", name.as_str()), ("family", family), ("state", state)];
                counts.insert(labels, count);
            }
        }
    }
    counts
}
