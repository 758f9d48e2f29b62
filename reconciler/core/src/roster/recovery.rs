//! Decides whether the nodes that are left after the loss of a majority form the cluster again.

use std::collections::BTreeSet;
use std::time::Duration;

use super::decision::{Decision, NoRecovery, Obstacle};
use super::facts::{Facts, Unleased};
use super::seating::possible_seat;
use super::{Roster, Stage};
use crate::name::NodeName;

/// The time without a quorum after which a node may recover.
const PATIENCE: Duration = Duration::from_secs(30);

/// Keeps the running seats, if the others are gone and no pool needs a single owner.
pub(super) fn recover(facts: &Facts, unleased: &Unleased, roster: &Roster) -> Decision {
    // A recovery changes the roster, so the losers of the race give the winner its time.
    if unleased.without_quorum.min(facts.unchanged_for) < PATIENCE || unleased.has_majority {
        return Decision::Keep;
    }
    let missing = &possible_voters(unleased, roster) - &facts.heard;
    if missing.is_empty() && roster.stage == Stage::Founding {
        return Decision::Keep;
    }
    let mut next = Roster { stage: Stage::Formed, ..roster.successor() };
    for name in &missing {
        next.unseat(name, "it is silent, and its Node is gone");
    }
    if !next.seats.contains_key(&facts.me) {
        let Ok(seat) = possible_seat(facts, &next.seats, &facts.me) else { return Decision::Keep };
        next.seat(&facts.me, seat, "too few seats are left");
    }
    // The winner recognises its own roster by this entry.
    next.note(&facts.me, "recovered: it formed the cluster again".to_owned());

    // An empty disk cannot vote until the new cluster has admitted it.
    let mut voters: BTreeSet<NodeName> = next.seats.keys().cloned().collect();
    voters.retain(|name| *name == facts.me || !unleased.empty.contains(name));
    match objection(facts, roster, missing) {
        Some(cause) => Decision::Stuck(Obstacle::NeedsOperator { cause, voters }),
        None => Decision::Recover(Box::new(next), voters),
    }
}

/// Any seat may have got its vote in a change that this node has missed.
fn possible_voters(unleased: &Unleased, roster: &Roster) -> BTreeSet<NodeName> {
    let mut voters = unleased.voters.clone();
    voters.extend(roster.seats.keys().chain(roster.retiring.keys()).cloned());
    voters.extend(roster.voters.iter().flat_map(|recorded| recorded.names()));
    voters
}

fn objection(facts: &Facts, roster: &Roster, missing: BTreeSet<NodeName>) -> Option<NoRecovery> {
    if facts.has_strict_pool() {
        return Some(NoRecovery::StrictPool);
    }
    if !facts.machines.contains_key(&facts.me) {
        return Some(NoRecovery::OwnNodeDeleted);
    }
    let mut may_run = missing;
    may_run.retain(|name| !is_gone(facts, roster, name));
    // After a restore of etcd, the roster may name none of the running voters.
    may_run
        .extend(facts.gossip.iter().filter(|(_, it)| it.has_lease).map(|(name, _)| name.clone()));
    (!may_run.is_empty()).then(|| NoRecovery::MayRun(may_run.into_iter().collect()))
}

fn is_gone(facts: &Facts, roster: &Roster, name: &NodeName) -> bool {
    let seat = roster.seats.get(name).or(roster.retiring.get(name));
    let never_had_node = seat.is_some_and(|seat| seat.uid.is_empty());
    if facts.is_alive(name) || never_had_node {
        return false;
    }
    let Some(machine) = facts.machines.get(name) else { return true };
    seat.is_some_and(|seat| seat.uid != machine.uid)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::decide::decide;
    use super::super::fixture::{World, manifests, name, names};
    use super::*;

    /// Three of five hosts have died, and their Nodes are deleted.
    fn minority() -> World {
        let mut world = World::running(5);
        for number in 3..=5 {
            world.kill(number);
            world.delete(number);
        }
        world.lose_quorum();
        world
    }

    fn cause(facts: &Facts) -> NoRecovery {
        match decide(facts) {
            Decision::Stuck(Obstacle::NeedsOperator { cause, .. }) => cause,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn survivors_recover_after_half_a_minute() {
        let mut world = minority();
        world.wait(29);
        assert_eq!(decide(&world.facts), Decision::Keep);
        world.wait(1);
        assert!(matches!(decide(&world.facts), Decision::Recover(_, it) if it == names(1..=2)));
        assert!(world.write() && !world.write());

        world.follow();
        world.leased().voters.number += 200;
        world.settle();
        assert_eq!(world.seats(), [1, 2]);
        assert!(world.facts.seeds().keys().eq(&names(1..=5)), "the others may still run");
    }

    #[test]
    fn any_strict_pool_prevents_recovery() {
        let mut world = minority();
        world.wait(30);
        let strict = manifests("{}", "partition: strict");
        let mut roster = world.roster().clone();
        roster.running.as_mut().unwrap().desired = strict.clone();
        for facts in [
            Facts { newest: strict.clone(), ..world.facts.clone() },
            Facts { activated: Some(strict), ..world.facts.clone() },
            Facts { roster: Some(Arc::new(roster)), ..world.facts.clone() },
        ] {
            assert_eq!(cause(&facts), NoRecovery::StrictPool);
        }
    }

    #[test]
    fn existing_node_prevents_recovery() {
        let mut world = minority();
        world.start(3);
        world.kill(3);
        world.wait(30);
        assert_eq!(cause(&world.facts), NoRecovery::MayRun(vec![name(3)]));
        world.machine(3).uid = "another machine".to_owned();
        assert!(matches!(decide(&world.facts), Decision::Recover(..)));
        world.facts.gossip.get_mut(&name(4)).unwrap().is_alive = true;
        assert_eq!(cause(&world.facts), NoRecovery::MayRun(vec![name(4)]));
    }

    #[test]
    fn any_lease_prevents_recovery() {
        let mut world = minority();
        world.start(9);
        world.facts.gossip.get_mut(&name(9)).unwrap().has_lease = true;
        world.wait(30);
        assert_eq!(cause(&world.facts), NoRecovery::MayRun(vec![name(9)]));
    }

    #[test]
    fn newcomer_recovers_without_any_seat() {
        let mut world = minority();
        for number in 1..=2 {
            world.kill(number);
            world.delete(number);
        }
        world.start(6);
        world.facts.me = name(6);
        world.facts.heard = names([6]);
        world.wait(30);
        assert!(matches!(decide(&world.facts), Decision::Recover(_, it) if it == names([6])));
    }
}
