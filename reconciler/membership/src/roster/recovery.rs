//! Decides whether the nodes that are left after the loss of a majority form the cluster again.

use std::collections::BTreeSet;
use std::time::Duration;

use super::decision::{Decision, NoRecovery, Obstacle};
use super::facts::{Facts, Leased, Unleased};
use super::overlap::rules_out_old_majority;
use super::seating::{ALIVE_FOR, candidates, possible_seat};
use super::speakers::speaks_without_seat;
use super::{Roster, Stage};
use rendezvip_types::name::NodeName;

/// The time without a quorum after which a node may recover.
const PATIENCE: Duration = Duration::from_secs(30);

/// The state in Kubernetes of a voter whose heartbeats are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MissingVoter {
    /// Its Node is deleted, by which an operator or an autoscaler says that the machine is off.
    Deleted,
    /// Its Node is not ready, and this machine has taken its address under another name.
    Replaced,
    /// Its Node is not ready. It may run behind a partition.
    Unready,
    /// Nothing suggests that the machine is off.
    Unexplained,
}

/// Keeps the running seats, if the others can run no cluster and no pool needs a single owner.
pub(super) fn recover(facts: &Facts, unleased: &Unleased, roster: &Roster) -> Decision {
    // A recovery changes the roster, so the losers of the race give the winner its time.
    if unleased.without_quorum.min(facts.unchanged_for) < PATIENCE || unleased.has_majority {
        return wait(facts, roster);
    }
    let missing = &possible_voters(unleased, roster) - &facts.heard;
    if missing.is_empty() && roster.stage == Stage::Founding {
        return Decision::Keep;
    }
    let mut next = Roster { stage: Stage::Formed, ..roster.successor() };
    for name in &missing {
        leave_out(facts, &mut next, name);
    }
    if !next.seats.contains_key(&facts.me) {
        let Ok(seat) = possible_seat(facts, &next.seats, &facts.me) else {
            return wait(facts, roster);
        };
        next.seat(&facts.me, seat, "too few seats are left");
    }
    // The winner recognises its own roster by this entry.
    next.note(&facts.me, "recovered: it formed the cluster again".to_owned());

    // An empty disk cannot vote until the new cluster has admitted it.
    let mut voters: BTreeSet<NodeName> = next.seats.keys().cloned().collect();
    voters.retain(|name| {
        *name == facts.me || !(unleased.empty.contains(name) || missing.contains(name))
    });
    if !next.unaccounted.is_empty() {
        // The old voters may continue after all, and leave some of the new ones behind.
        for name in &voters {
            note_unaccounted(facts, &mut next, name);
        }
    }
    let drops_unready = is_quorum_awaited(facts, unleased, &next)
        && outnumbers_unready(facts, unleased, roster, &voters);
    match objection(facts, roster, missing, drops_unready) {
        Some(NoRecovery::MayRun(nodes)) if !roster.seats.contains_key(&facts.me) => {
            Decision::Stuck(Obstacle::SilentSeats(nodes))
        }
        Some(cause) => Decision::Stuck(Obstacle::NeedsOperator { cause, voters }),
        None => Decision::Recover(Box::new(next), voters),
    }
}

/// A node whose Node exists loses only its vote. With its seat, it serves at once if it returns as
/// the only survivor.
fn leave_out(facts: &Facts, next: &mut Roster, name: &NodeName) {
    if absence(facts, next, name) == MissingVoter::Deleted {
        return next.unseat(name, "it is down, and its Node is gone");
    }
    note_unaccounted(facts, next, name);
    let address = next.seats.get(name).map(|seat| seat.address);
    let mut newcomers = candidates(facts, &next.seats).into_iter();
    if newcomers.any(|other| facts.is_alive(other) && facts.address_of(other) == address) {
        next.unseat(name, "its Node is not ready, and another one has its address");
    } else {
        next.note(name, "lost its vote: it is down, and its Node is not ready".to_owned());
    }
}

fn note_unaccounted(facts: &Facts, next: &mut Roster, name: &NodeName) {
    if let Some(machine) = facts.machines.get(name) {
        next.unaccounted.insert(name.clone(), machine.uid.clone());
    }
}

/// An idle node would look healthy behind a closed port, so it reports silent seats at once.
fn wait(facts: &Facts, roster: &Roster) -> Decision {
    if roster.seats.keys().any(|name| facts.is_alive(name)) {
        return Decision::Keep;
    }
    if facts.selected().contains(&&facts.me) || speaks_without_seat(facts) {
        return Decision::Stuck(Obstacle::SilentSeats(roster.seats.keys().cloned().collect()));
    }
    Decision::Keep
}

/// Whether a running node cannot serve until a quorum admits it. Otherwise a recovery gains
/// nothing, and would interrupt the addresses for a moment.
fn is_quorum_awaited(facts: &Facts, unleased: &Unleased, next: &Roster) -> bool {
    next.seats.keys().any(|name| unleased.empty.contains(name))
        || candidates(facts, &next.seats).into_iter().any(|name| {
            facts.has_run_for(name, ALIVE_FOR) && possible_seat(facts, &next.seats, name).is_ok()
        })
}

/// Whether the nodes that may run behind a partition get no quorum beside the voters `new`.
fn outnumbers_unready(
    facts: &Facts,
    unleased: &Unleased,
    roster: &Roster,
    new: &BTreeSet<NodeName>,
) -> bool {
    let mut possible = possible_voters(unleased, roster);
    possible.retain(|name| {
        !matches!(absence(facts, roster, name), MissingVoter::Deleted | MissingVoter::Replaced)
    });
    // This node may have missed changes of the voters. Those remove no voter that has a seat, so a
    // seat certainly votes if every source says so.
    let mut certain: BTreeSet<NodeName> = roster.seats.keys().cloned().collect();
    certain.retain(|name| {
        let votes_by_roster = roster.voters.as_ref().is_none_or(|it| it.current.contains(name));
        let votes_by_disk = unleased.voters.is_empty() || unleased.voters.contains(name);
        let is_in_doubt = unleased.changing.contains(name) || roster.unaccounted.contains_key(name);
        votes_by_roster && votes_by_disk && !is_in_doubt
    });
    rules_out_old_majority(new, &certain, &possible)
}

/// Forgets the nodes that no longer serve on their own: they are deleted, or members again.
pub(super) fn account_for_nodes(facts: &Facts, leased: &Leased, next: &mut Roster) {
    next.unaccounted.retain(|name, uid| {
        let has_node = facts.machines.get(name).is_some_and(|machine| machine.uid == *uid);
        has_node && !(leased.is_settled && leased.members.contains(name))
    });
}

/// Any seat may have got its vote in a change that this node has missed.
fn possible_voters(unleased: &Unleased, roster: &Roster) -> BTreeSet<NodeName> {
    let mut voters = unleased.voters.clone();
    voters.extend(roster.seats.keys().chain(roster.retiring.keys()).cloned());
    voters.extend(roster.voters.iter().flat_map(|recorded| recorded.names()));
    voters
}

fn objection(
    facts: &Facts,
    roster: &Roster,
    missing: BTreeSet<NodeName>,
    drops_unready: bool,
) -> Option<NoRecovery> {
    if facts.has_strict_pool() {
        return Some(NoRecovery::StrictPool);
    }
    if !facts.machines.contains_key(&facts.me) {
        return Some(NoRecovery::OwnNodeDeleted);
    }
    let mut may_run = missing;
    may_run.retain(|name| match absence(facts, roster, name) {
        MissingVoter::Deleted | MissingVoter::Replaced => false,
        MissingVoter::Unready => !drops_unready,
        MissingVoter::Unexplained => true,
    });
    // After a restore of etcd, the roster may name none of the running voters.
    may_run
        .extend(facts.gossip.iter().filter(|(_, it)| it.has_lease).map(|(name, _)| name.clone()));
    (!may_run.is_empty()).then(|| NoRecovery::MayRun(may_run.into_iter().collect()))
}

fn absence(facts: &Facts, roster: &Roster, name: &NodeName) -> MissingVoter {
    let seat = roster.seats.get(name).or(roster.retiring.get(name));
    let never_had_node = seat.is_some_and(|seat| seat.uid.is_empty());
    if facts.is_alive(name) || never_had_node {
        return MissingVoter::Unexplained;
    }
    let Some(machine) = facts.machines.get(name) else { return MissingVoter::Deleted };
    if seat.is_some_and(|seat| seat.uid != machine.uid) {
        return MissingVoter::Deleted;
    }
    if !machine.is_unready {
        return MissingVoter::Unexplained;
    }
    // Two seats may have swapped their addresses, so only a node without a seat replaces one.
    let is_replaced = !roster.seats.contains_key(&facts.me)
        && facts.address_of(name).is_some_and(|it| Some(it) == facts.address_of(&facts.me));
    if is_replaced { MissingVoter::Replaced } else { MissingVoter::Unready }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::decide::decide;
    use super::super::fixture::{World, address, manifests, name, names};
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
    fn available_pools_get_no_advice_to_form() {
        let mut world = partly_off(1, 2);
        for remedy in ["kubectl delete node", "restart its kubelet"] {
            let Decision::Stuck(obstacle) = decide(&world.facts) else { panic!("not stuck") };
            let sentence = obstacle.to_string();
            assert!(sentence.contains(remedy) && !sentence.contains("form"), "{sentence}");
            world.delete(1);
        }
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

    /// Only the first `running` seats are left, and the other Nodes are not ready.
    fn partly_off(running: u8, size: u8) -> World {
        let mut world = World::running(size);
        for number in running + 1..=size {
            world.switch_off(number);
        }
        world.lose_quorum();
        world.wait(30);
        world
    }

    #[test]
    fn pair_recovers_only_for_a_third_node() {
        let mut world = partly_off(1, 2);
        assert_eq!(cause(&world.facts), NoRecovery::MayRun(vec![name(2)]));
        world.start(3);
        world.wait(10);
        world.machine(2).is_unready = false;
        assert!(!world.write());
        world.switch_off(2);
        assert!(matches!(decide(&world.facts), Decision::Recover(_, it) if it == names([1])));
        assert!(world.write());
        world.settle();
        assert_eq!(world.seats(), [1, 2, 3]);
    }

    #[test]
    fn possible_quorum_keeps_its_votes() {
        for (running, size, recovers) in [(1, 3, false), (2, 4, true), (2, 5, false), (3, 6, false)]
        {
            let mut world = partly_off(running, size);
            world.start(9);
            world.wait(10);
            assert_eq!(world.write(), recovers, "{running} of {size}");
        }
    }

    /// The silent node may still be the only voter.
    #[test]
    fn seat_without_vote_drops_nobody() {
        let mut world = partly_off(1, 2);
        world.start(3);
        world.wait(10);
        let roster = Arc::make_mut(world.facts.roster.as_mut().unwrap());
        roster.voters.as_mut().unwrap().current = Arc::new(names([2]));
        assert!(!world.write());
    }

    #[test]
    fn renamed_machine_takes_its_seat() {
        let mut world = partly_off(0, 1);
        world.start(2);
        world.facts.me = name(2);
        world.facts.heard = names([2]);
        assert_eq!(decide(&world.facts), Decision::Stuck(Obstacle::SilentSeats(vec![name(1)])));
        world.machine(2).addresses = vec![address(1)];
        assert!(world.write());
        assert_eq!(world.seats(), [2]);
    }

    #[test]
    fn strict_pool_waits_for_dropped_node() {
        let remedies: [fn(&mut World); 2] = [World::follow, |world| world.delete(2)];
        for remedy in remedies {
            let mut world = partly_off(1, 2);
            world.start(3);
            world.wait(10);
            assert!(world.write() && world.roster().holds_manifests());
            world.settle();
            world.facts.has_held_manifests = true;
            // Gossip may reach the node through a host that is no peer of it.
            world.start(2);
            world.wait(60);
            assert_eq!(decide(&world.facts), Decision::Stuck(Obstacle::Unaccounted(vec![name(2)])));
            remedy(&mut world);
            assert!(world.write() && !world.roster().holds_manifests());
        }
    }

    /// Both nodes reach the API server, and neither kubelet does.
    #[test]
    fn only_one_half_recovers() {
        let mut world = partly_off(1, 2);
        world.start(3);
        world.wait(10);
        assert!(world.write());
        world.start(2);
        world.switch_off(1);
        world.facts.me = name(2);
        world.facts.heard = names([2]);
        world.wait(60);
        assert_eq!(cause(&world.facts), NoRecovery::MayRun(vec![name(1)]));
    }
}
