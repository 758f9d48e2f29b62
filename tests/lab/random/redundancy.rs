//! Reads from the nodes' status which VIPs must survive the death of a node, and how soon.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_status::condition::Truth;
use rendezvip_status::snapshot::Snapshot;

use crate::model::Moment;
use crate::script::{Action, Operation};
use crate::world::World;

/// Time for a new owner to get a CPU and start its VIPs, while other episodes share the machine.
const MARGIN: Duration = Duration::from_secs(1);

/// The manual's 440 ms for `available` pools after a lost quorum, with heartbeats of 500 ms.
const WITHOUT_QUORUM: Duration = Duration::from_millis(2_200);

/// Whether a status has `Redundant=True` for this pool.
pub(crate) fn is_shown(status: &Snapshot, pool: &str) -> bool {
    status.redundant.iter().any(|(name, it)| name.as_str() == pool && it.status == Truth::True)
}

/// If the next step kills a node: the VIPs that all nodes call redundant, each with the longest
/// outage that docs/internals/availability.md allows.
pub(crate) fn promises(world: &World, moment: &Moment) -> BTreeMap<IpAddr, Duration> {
    let Moment { before, step, after } = moment;
    let mut promises = BTreeMap::new();
    let kills = matches!(step.operation, Operation::On(_, Action::Kill | Action::PowerOff));
    if !kills || !before.is_settled || step.overlaps_next {
        return promises;
    }
    let statuses: Vec<Snapshot> =
        before.running().into_iter().filter_map(|host| world.status(host).ok()).collect();
    let members = statuses.iter().flat_map(|status| &status.members);
    let Some(millis) = members.filter_map(|it| Some(it.failover.as_ref()?.millis)).max() else {
        return promises;
    };
    let mut failover = Duration::from_millis(millis.into());
    if after.nodes().len() > 2 && !after.has_quorum() {
        failover = failover.max(WITHOUT_QUORUM);
    }
    // A pair notices the loss of its git server only at the next poll.
    let lacks_tie_breaker = before.nodes().len() == 2 && !before.is_forge_up;
    let due = before.due();
    for (name, pool) in &before.wanted().pools {
        let is_redundant = statuses.iter().all(|status| is_shown(status, name));
        if is_redundant && (pool.is_available() || !lacks_tie_breaker) {
            let limit = failover.max(pool.wait_for_owner()) + MARGIN;
            promises.extend(pool.vips.intersection(&due).map(|vip| (*vip, limit)));
        }
    }
    promises
}
