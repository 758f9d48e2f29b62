//! Restarts the wait for a pool's owner when this node's own link returns.
//!
//! The ports of a switch fail together, and return one by one. A standby that has had no link
//! cannot know whether the owner is dead. So it leaves a single-instance pool out of its
//! eligibility from the loss of the link until one patience after its return. The wait restarts
//! only once in an outage, so that a loose cable cannot postpone the takeover for ever.
//!
//! Standbys end their waits in the order of succession. Otherwise the first to finish would take
//! the pool, and lose it to a preferred one by a failback.

use std::collections::BTreeMap;
use std::time::Duration;

use super::vips::Vips;
use crate::cluster::Cluster;
use crate::health::Health;
use rendezvip_manifest::desired::{Pool, Spread};
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// This node's link to the clients of a pool, since it last saw the pool's owner at work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    Steady,
    Lost,
    Returned { at: Instant },
}

impl Link {
    /// The next state, or `None` once the wait is over.
    fn next(self, now: Instant, is_up: bool, wait: Duration) -> Option<Self> {
        match self {
            Self::Returned { at } if now >= at + wait => None,
            Self::Steady if !is_up => Some(Self::Lost),
            Self::Lost if is_up => Some(Self::Returned { at: now }),
            _ => Some(self),
        }
    }
}

/// A pool that waits for a silent owner, and for which this node is a standby.
#[derive(Debug)]
struct Standby {
    owner: NodeName,
    link: Link,
}

impl Standby {
    fn next(self, now: Instant, cluster: &Cluster, is_up: bool, wait: Duration) -> Option<Self> {
        let protocol = cluster.protocol();
        if protocol.has_stopped(&self.owner) || !protocol.knows(&self.owner) {
            return None;
        }
        let is_joining = protocol.hears(now, &self.owner)
            && protocol.accepted().is_some_and(|view| {
                !protocol.is_leased(&self.owner) || !cluster.is_eligible_in(view, &self.owner)
            });
        let time_to_join = if is_joining { protocol.rejoin_time() } else { Duration::ZERO };
        Some(Self { link: self.link.next(now, is_up, wait + time_to_join)?, ..self })
    }
}

#[derive(Debug, Default)]
pub(super) struct LinkWaits {
    pools: BTreeMap<PoolName, Standby>,
}

impl LinkWaits {
    /// Whether this node must leave the pool to its last owner.
    pub(crate) fn waits(&self, pool: &PoolName) -> bool {
        self.pools.get(pool).is_some_and(|standby| standby.link != Link::Steady)
    }

    /// Whether a wait may end without a change of the links or of the view.
    pub(crate) fn is_running(&self) -> bool {
        self.pools.values().any(|standby| matches!(standby.link, Link::Returned { .. }))
    }

    pub(crate) fn update(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        vips: &Vips,
        generation: &Generation,
    ) {
        let desired = &generation.desired;
        let mut before = std::mem::take(&mut self.pools);
        for (name, pool) in &desired.pools {
            let wait = desired.wait(pool);
            let has_standbys = pool.spread == Spread::None && !pool.is_on_demand();
            if wait.is_zero() || !has_standbys || pool.addresses.iter().any(|it| vips.serves(*it)) {
                continue;
            }
            let is_up = pool.addresses.iter().any(|vip| health.has_link_for(pool, *vip));
            let standby = match working_owner(now, cluster, health, pool) {
                Some(owner) if is_up => Some(Standby { owner: owner.clone(), link: Link::Steady }),
                _ => before.remove(name).and_then(|known| {
                    // A preferred standby goes first, but gets only one further wait for that.
                    let is_next = !does_preferred_peer_wait(now, cluster, generation, name);
                    let own_wait = if is_next { wait } else { wait * 2 };
                    known.next(now, cluster, is_up, own_wait)
                }),
            };
            if let Some(standby) = standby {
                self.pools.insert(name.clone(), standby);
            }
        }
    }
}

/// Whether a healthy peer that comes before this node in the succession still leaves the pool out.
fn does_preferred_peer_wait(
    now: Instant,
    cluster: &Cluster,
    generation: &Generation,
    name: &PoolName,
) -> bool {
    let protocol = cluster.protocol();
    let pool = &generation.desired.pools[name];
    let ranking = &generation.ranking;
    let Some(index) = pool.addresses.first().and_then(|vip| ranking.index_of(*vip)) else {
        return false;
    };
    ranking
        .succession(index)
        .map(|node| &ranking.nodes()[usize::from(node)])
        .take_while(|node| *node != cluster.me())
        .filter(|peer| protocol.hears(now, peer))
        .filter_map(|peer| protocol.reported_eligibility_of(peer))
        .any(|peer| peer.left_out.contains(name) && peer.failing_checks(pool) == 0)
}

/// Whether a node without a quorum must delay the start of a VIP, because its link has only just
/// returned. A peer may have taken the VIP, and its heartbeats need a moment to arrive. An early
/// start would run the hooks of a stale instance, and reset that peer's clients.
///
/// A pool that does not wait for a silent owner has no such delay.
pub(super) fn listens_for_successor(
    now: Instant,
    cluster: &Cluster,
    health: &Health,
    vip: Vip,
) -> bool {
    /// The first heartbeats may get lost while the hosts resolve each other's addresses.
    const HEARTBEATS: u32 = 4;
    let Some(returned_at) = health.link_returned_at() else { return false };
    let Some(generation) = cluster.in_force() else { return false };
    let Some(pool) = generation.pool_of(vip) else { return false };
    let time_to_hear_peers = cluster.timing().heartbeat * HEARTBEATS;
    now < returned_at + generation.desired.wait(pool).min(time_to_hear_peers)
}

/// Whether a node that has had no view since its start, and reaches no peer, must still leave a VIP
/// to a possible owner. A port or a bond may forward reliably only some time after it has come up.
pub(super) fn listens_after_start(
    now: Instant,
    cluster: &Cluster,
    health: &Health,
    vip: Vip,
) -> bool {
    let protocol = cluster.protocol();
    let Some(gained_at) = health.link_gained_at() else { return false };
    let Some(newest) = cluster.newest() else { return false };
    let Some(pool) = newest.pool_of(vip) else { return false };
    now < gained_at + newest.desired.wait(pool)
        && protocol.accepted().is_none()
        && protocol.peers_heard(now).next().is_none()
        && protocol.peer_names().any(|peer| !protocol.has_stopped(peer))
}

/// A peer that owns VIPs of the pool, while both it and this node have a lease. A peer still
/// reports being cut off for a moment after its link has returned, and would lose the pool.
fn working_owner<'a>(
    now: Instant,
    cluster: &'a Cluster,
    health: &Health,
    pool: &Pool,
) -> Option<&'a NodeName> {
    let protocol = cluster.protocol();
    protocol.lease()?;
    let cut_off = health.cut_off_peers(cluster);
    let mut owners = pool.addresses.iter().filter_map(|vip| cluster.other_owner(*vip));
    owners.find(|owner| {
        protocol.hears(now, owner) && protocol.is_leased(owner) && !cut_off.contains(owner)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    #[test]
    fn loose_cable_restarts_the_wait_once() {
        let wait = Duration::from_secs(3);
        let mut link = Link::Steady;
        for (millis, is_up) in [(0, false), (9_000, true), (10_000, false), (11_999, true)] {
            link = link.next(at(millis), is_up, wait).unwrap();
        }
        assert_eq!(link.next(at(12_000), true, wait), None);
    }
}
