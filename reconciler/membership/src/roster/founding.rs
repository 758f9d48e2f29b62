//! Makes the first roster: of a new cluster, or of one that has had declared nodes.

use std::time::Duration;

use super::decision::{Decision, Obstacle};
use super::facts::{Facts, Leased, Past};
use super::seating::{fill, possible_seat};
use super::{MAX_SEATS, Roster, Seat, Seats, Stage};
use rendezvip_types::name::NodeName;

/// Without strict pools, the nodes that answer within this time found the cluster.
const PATIENCE: Duration = Duration::from_secs(10);

/// Founds a cluster, unless one may exist. A missing ConfigMap alone proves nothing: somebody may
/// have deleted it.
pub(super) fn found(facts: &Facts) -> Decision {
    if let Err(reason) = possible_seat(facts, &Seats::new(), &facts.me) {
        return Decision::Stuck(Obstacle::CannotFound(reason.to_string()));
    }
    let is_blank = |name: &NodeName| facts.gossip.get(name).is_some_and(|it| it.is_blank);
    let mut knowing = facts.heard.clone();
    knowing.extend(facts.gossip.keys().cloned());
    knowing.retain(|name| facts.is_alive(name) && !is_blank(name));
    if !knowing.is_empty() {
        return Decision::Stuck(Obstacle::EarlierCluster(knowing.into_iter().collect()));
    }
    if facts.past != Past::Vouched && (facts.past == Past::Doubtful || facts.roster.is_some()) {
        return Decision::Stuck(Obstacle::DeclaredBefore(facts.me.clone()));
    }
    let silent: Vec<NodeName> =
        facts.selected().into_iter().filter(|name| !facts.is_alive(name)).cloned().collect();
    let needs_all = facts.has_strict_pool() || facts.unchanged_for < PATIENCE;
    if !silent.is_empty() && needs_all && facts.past != Past::Vouched {
        return Decision::Stuck(Obstacle::SilentNodes(silent));
    }
    let cluster = &facts.newest.cluster.name;
    let mut roster = Roster::empty(cluster, Stage::Founding, facts.roster.as_deref());
    fill(facts, &mut roster, Duration::ZERO, "it founds the cluster");
    Decision::Write(Box::new(roster))
}

/// Seats the voters of a running cluster at their present addresses. This founds nothing.
pub(super) fn seat_voters(facts: &Facts, leased: &Leased) -> Decision {
    let cluster = &leased.in_force.cluster.name;
    let mut roster = Roster::empty(cluster, Stage::Formed, facts.roster.as_deref());
    roster.era = roster.era.max(leased.voters.number);
    for name in leased.voters.current.iter() {
        let Some(node) = leased.in_force.nodes.get(name) else { continue };
        let machine = facts.machines.get(name);
        let uid = machine.map(|machine| machine.uid.clone()).unwrap_or_default();
        let labels = machine.map(|machine| machine.labels.clone()).unwrap_or_default();
        let seat = Seat::new(uid, node.address, labels);
        roster.seat(name, seat, "it was a declared voter");
    }
    if roster.seats.is_empty() {
        return Decision::Stuck(Obstacle::VotersLag);
    }
    if roster.seats.len() > MAX_SEATS {
        return Decision::Stuck(Obstacle::TooManyVoters);
    }
    for (name, pool) in &facts.newest.pools {
        if !roster.seats.values().any(|seat| pool.matches(&seat.labels)) {
            return Decision::Stuck(Obstacle::PoolWithoutNode(name.clone()));
        }
    }
    Decision::Write(Box::new(roster))
}

#[cfg(test)]
mod tests {
    use super::super::decide::decide;
    use super::super::facts::Stored;
    use super::super::fixture::{World, manifests, name, names};
    use super::*;
    use rendezvip_lease::Forming;

    #[test]
    fn only_first_roster_may_form() {
        let mut world = World::blank(3);
        assert!(world.write());
        assert_eq!((world.seats(), world.roster().forming()), (vec![1, 2, 3], Forming::All));
        world.follow();
        assert!(world.write());
        assert_eq!(world.roster().forming(), Forming::ByHand);
    }

    #[test]
    fn silent_node_delays_founding() {
        let mut world = World::blank(3);
        world.kill(3);
        let waits = Decision::Stuck(Obstacle::SilentNodes(vec![name(3)]));
        world.wait(9);
        assert_eq!(decide(&world.facts), waits);
        world.wait(1);
        let strict = Facts { newest: manifests("{}", "partition: strict"), ..world.facts.clone() };
        assert_eq!(decide(&strict), waits);
        assert!(world.write());
        assert_eq!(world.seats(), [1, 2]);
    }

    /// The node that knows the cluster counts even after its Node is gone.
    #[test]
    fn earlier_cluster_prevents_founding() {
        let mut world = World::blank(3);
        world.facts.gossip.get_mut(&name(3)).unwrap().is_blank = false;
        world.delete(3);
        world.wait(600);
        assert_eq!(decide(&world.facts), Decision::Stuck(Obstacle::EarlierCluster(vec![name(3)])));
    }

    #[test]
    fn declared_past_needs_an_operator() {
        let mut world = World::blank(3);
        let retired = Roster::empty(&world.facts.newest.cluster.name, Stage::Retired, None);
        for (past, roster) in [(Past::Doubtful, None), (Past::Clean, Some(retired.into()))] {
            world.facts = Facts { past, roster, ..world.facts };
            assert_eq!(decide(&world.facts), Decision::Stuck(Obstacle::DeclaredBefore(name(1))));
        }
        world.facts.past = Past::Vouched;
        assert!(world.write());
    }

    #[test]
    fn foreign_roster_prevents_founding() {
        let mut world = World::blank(3);
        world.facts.stored = Stored::Unusable;
        assert_eq!(decide(&world.facts), Decision::Stuck(Obstacle::Unusable));
    }

    #[test]
    fn declared_voters_become_the_seats() {
        let mut world = World::running(3);
        world.declare_nodes();
        assert!(world.write() && !world.roster().is_in_use() && !world.write());

        world.start(4);
        world.wait(60);
        world.facts.newest = manifests("{}", "nodeSelector: {matchLabels: {rack: r1}}");
        assert!(matches!(decide(&world.facts), Decision::Stuck(Obstacle::PoolWithoutNode(_))));
        world.facts.newest = manifests("{}", "partition: available");
        assert!(world.write() && !world.write());
        assert!(world.roster().seats.keys().eq(&names(1..=3)));
        assert_eq!(world.roster().forming(), Forming::ByHand);
    }
}
