//! Takes pools over from another program on the nodes' own hosts, such as keepalived.
//!
//! The host on which that program has a pool's VIPs runs the active service, so its node counts as
//! the owner, and the others as spares. When the program gives the VIPs up, it may elect another
//! host. Each node waits for that election before it probes, and for those of `elections`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::elections::{self, Elections, MARGIN};
use crate::cluster::Cluster;
use crate::health::Health;
use crate::timer::earliest;
use rendezvip_manifest::desired::Pool;
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The host on which another program has all VIPs of a pool, or had them until a moment ago.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Predecessor {
    /// The program has the VIPs on this host.
    Here,
    /// The program has the VIPs on a peer's host.
    AtPeer,
    /// The program has given the VIPs up on this host. This node may probe them from `probe_at` on,
    /// and the program's election is over at `until`.
    LeftHere { probe_at: Instant, until: Instant },
    /// The program has given the VIPs up on a peer's host. This node waits for that peer or a new
    /// master until `until`.
    LeftPeer { until: Instant },
}

#[derive(Debug, Default)]
pub(super) struct Predecessors {
    /// The pools whose VIPs another program has on this host.
    occupied_here: BTreeSet<PoolName>,
    /// The pools that running peers report as occupied.
    occupied_at_peers: BTreeSet<PoolName>,
    /// The predecessors of the pools that no node serves.
    pools: BTreeMap<PoolName, Predecessor>,
    elections: Elections,
    updated_at: Instant,
    /// Grows whenever `pools` changes.
    version: u64,
}

impl Predecessors {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) const fn occupied_here(&self) -> &BTreeSet<PoolName> {
        &self.occupied_here
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pools.is_empty() && self.occupied_here.is_empty() && self.occupied_at_peers.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        earliest(self.pools.values().map(|predecessor| match *predecessor {
            Predecessor::Here | Predecessor::AtPeer => Instant::NEVER,
            Predecessor::LeftHere { probe_at, .. } if self.updated_at < probe_at => probe_at,
            Predecessor::LeftHere { until, .. } | Predecessor::LeftPeer { until } => until,
        }))
    }

    /// The pools that the other program has on this host, or has just given up here.
    pub(crate) fn inherited_here(&self) -> BTreeSet<&PoolName> {
        self.pools
            .iter()
            .filter(|(_, it)| matches!(it, Predecessor::Here | Predecessor::LeftHere { .. }))
            .map(|(name, _)| name)
            .collect()
    }

    /// The pools that a peer inherits.
    pub(crate) fn inherited_by_peers(&self) -> BTreeSet<&PoolName> {
        self.pools
            .iter()
            .filter(|(_, it)| matches!(it, Predecessor::AtPeer | Predecessor::LeftPeer { .. }))
            .map(|(name, _)| name)
            .collect()
    }

    /// Whether the other program may have the VIP on some host.
    pub(crate) fn may_have(&self, cluster: &Cluster, vip: Vip) -> bool {
        self.of(cluster, vip).is_some()
    }

    /// Whether a probe without a reply would not prove that the VIP is free.
    pub(crate) fn delays_start(&self, now: Instant, cluster: &Cluster, vip: Vip) -> bool {
        let pool = cluster.newest().and_then(|newest| newest.ranking.declaring(vip));
        if pool.is_some_and(|pool| self.elections.is_running(now, pool)) {
            return true;
        }
        match self.of(cluster, vip) {
            None | Some(Predecessor::AtPeer) => false,
            Some(Predecessor::LeftHere { probe_at, .. }) => now < probe_at,
            Some(Predecessor::Here | Predecessor::LeftPeer { .. }) => true,
        }
    }

    fn of(&self, cluster: &Cluster, vip: Vip) -> Option<Predecessor> {
        if self.pools.is_empty() {
            return None;
        }
        self.pools.get(cluster.newest()?.ranking.declaring(vip)?).copied()
    }

    pub(crate) fn note_keepalived(&mut self, runs: bool) {
        self.elections.note_keepalived(runs);
    }

    /// Compares the host's addresses with the pools, after either has changed.
    pub(crate) fn find_occupied(&mut self, cluster: &Cluster, health: &Health) {
        let Some(newest) = cluster.newest() else { return };
        self.occupied_here.clear();
        for (name, pool) in &newest.desired.pools {
            if !pool.addresses.is_empty()
                && pool.addresses.iter().all(|vip| health.foreign_vips().contains(vip))
            {
                self.occupied_here.insert(name.clone());
            }
        }
    }

    /// Follows the other program from host to host, until a node serves the pool.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        is_served: impl Fn(Vip) -> bool,
    ) {
        self.updated_at = now;
        self.occupied_at_peers.clear();
        for peer in cluster.protocol().peer_names() {
            if let Some(record) = cluster.record_of(peer)
                && !record.occupied.is_empty()
                && cluster.protocol().hears(now, peer)
            {
                self.occupied_at_peers.extend(record.occupied.iter().cloned());
            }
        }
        let Some(newest) = cluster.newest() else { return };
        let has_master = |name: &PoolName| {
            self.occupied_here.contains(name) || self.occupied_at_peers.contains(name)
        };
        self.elections.update(now, &newest.desired, health, has_master, &is_served);
        let mut pools = BTreeMap::new();
        for name in self.occupied_here.union(&self.occupied_at_peers).chain(self.pools.keys()) {
            if !pools.contains_key(name)
                && let Some(pool) = newest.desired.pools.get(name)
                && !pool.addresses.iter().any(|vip| is_served(*vip))
            {
                let election = elections::length(&newest.desired, pool);
                if let Some(next) = self.next(now, name, election, || lacks_link(health, pool)) {
                    pools.insert(name.clone(), next);
                }
            }
        }
        if pools != self.pools {
            self.pools = pools;
            self.version += 1;
        }
    }

    fn next(
        &self,
        now: Instant,
        name: &PoolName,
        election: Duration,
        lacks_link: impl FnOnce() -> bool,
    ) -> Option<Predecessor> {
        if self.occupied_here.contains(name) {
            return Some(Predecessor::Here);
        }
        if self.occupied_at_peers.contains(name) {
            return Some(Predecessor::AtPeer);
        }
        let until = now + election + MARGIN;
        match *self.pools.get(name)? {
            Predecessor::Here => {
                // A master with a link announces its stop. A backup then waits only for its skew
                // time (RFC 9568, section 6.4.2), which is less than a quarter of an election.
                let probe_at = if lacks_link() { until } else { now + election / 4 };
                Some(Predecessor::LeftHere { probe_at, until })
            }
            Predecessor::AtPeer => Some(Predecessor::LeftPeer { until }),
            left @ (Predecessor::LeftHere { until, .. } | Predecessor::LeftPeer { until }) => {
                (now < until).then_some(left)
            }
        }
    }
}

/// Whether an interface in the subnet of a VIP is down.
fn lacks_link(health: &Health, pool: &Pool) -> bool {
    let down = health.interfaces().values().filter(|interface| !interface.usable);
    down.flat_map(|interface| &interface.subnets)
        .any(|subnet| pool.addresses.iter().any(|vip| subnet.contains(&vip.address())))
}
