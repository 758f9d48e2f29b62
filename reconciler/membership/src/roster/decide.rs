//! Chooses the next roster.

use std::time::Duration;

use super::decision::{Decision, Obstacle};
use super::facts::{Authority, Facts, Leased, Stored};
use super::{Roster, Stage, founding, recovery, seating};

/// Maximum time that a change of the seats waits for the voters to follow the previous one.
const FOLLOW_TIME: Duration = Duration::from_secs(10);

/// A change that is not complete after this time is reported.
const OVERDUE: Duration = Duration::from_secs(30);

/// The next step of the node that knows these facts.
pub fn decide(facts: &Facts) -> Decision {
    if !facts.newest.has_roster() {
        return retire(facts);
    }
    match (&facts.authority, facts.roster_in_use()) {
        (Authority::Leased(leased), Some(roster)) if leased.in_force.has_roster() => {
            maintain(facts, leased, roster)
        }
        (Authority::Leased(leased), Some(roster))
            if roster.continues(&leased.in_force, &leased.voters.current) =>
        {
            restore(facts, roster).unwrap_or(Decision::Keep)
        }
        (Authority::Leased(leased), _) => founding::seat_voters(facts, leased),
        // This node may be the one with the wrong key.
        (Authority::Unleased(_), _) if facts.stored == Stored::Unusable => {
            Decision::Stuck(Obstacle::Unusable)
        }
        (Authority::Unleased(unleased), Some(roster)) => restore(facts, roster)
            .or_else(|| correct_own_address(facts, roster))
            .unwrap_or_else(|| recovery::recover(facts, unleased, roster)),
        (Authority::Unleased(_), None) => founding::found(facts),
    }
}

/// Empties the roster once declared nodes run, so that no new node acts on it.
fn retire(facts: &Facts) -> Decision {
    match (&facts.authority, facts.roster_in_use()) {
        (Authority::Leased(leased), Some(roster)) if !leased.in_force.has_roster() => {
            Decision::Write(Box::new(Roster::empty(&roster.cluster, Stage::Retired, Some(roster))))
        }
        (_, Some(_)) if facts.activated.as_ref().is_some_and(|it| it.has_roster()) => {
            Decision::Stuck(Obstacle::AwaitsDeclaredNodes)
        }
        _ => Decision::Keep,
    }
}

/// Stores this node's copy again. The serial stays, so that a node with a later copy prevails.
fn restore(facts: &Facts, roster: &Roster) -> Option<Decision> {
    let is_due = match facts.stored {
        Stored::Missing | Stored::Older | Stored::Unusable => true,
        Stored::SealedByOtherKey => matches!(facts.authority, Authority::Leased(_)),
        Stored::Current => false,
    };
    is_due.then(|| Decision::Write(Box::new(roster.clone())))
}

/// Follows a new address of this host. Another seat may still name that address: two hosts that
/// have swapped theirs would otherwise wait for each other.
fn correct_own_address(facts: &Facts, roster: &Roster) -> Option<Decision> {
    // The declared addresses count until a view has activated `nodesFrom`.
    if roster.stage == Stage::Formed && roster.running.is_none() {
        return None;
    }
    let address = facts.address_of(&facts.me)?;
    let listens = facts.bind.ip().is_unspecified() || facts.bind.ip() == address.ip();
    if roster.seats.get(&facts.me)?.address == address || !listens {
        return None;
    }
    let mut next = roster.successor();
    next.seats.get_mut(&facts.me)?.address = address;
    next.note(&facts.me, format!("moved: its Node has the address {}", address.ip()));
    Some(Decision::Write(Box::new(next)))
}

fn maintain(facts: &Facts, leased: &Leased, roster: &Roster) -> Decision {
    if roster.voters.as_ref().is_some_and(|recorded| recorded.number > leased.voters.number) {
        return Decision::Stuck(Obstacle::LaterVoters);
    }
    if let Some(decision) = restore(facts, roster).or_else(|| correct_own_address(facts, roster)) {
        return decision;
    }
    let has_followed = has_followed(leased, roster);
    let mut next = roster.successor();
    record_cluster(leased, &mut next);
    recovery::account_for_nodes(facts, leased, &mut next);
    let has_waited = has_followed || facts.unchanged_for >= FOLLOW_TIME;
    change_seats(facts, has_waited, &mut next);
    if next != roster.successor() {
        return Decision::Write(Box::new(next));
    }
    let defective = seating::defective(facts, &roster.seats);
    if facts.has_held_manifests {
        Decision::Stuck(Obstacle::Unaccounted(roster.unaccounted.keys().cloned().collect()))
    } else if facts.unchanged_for < OVERDUE {
        Decision::Keep
    } else if !defective.is_empty() {
        Decision::Stuck(Obstacle::NoSuccessors(defective.into_keys().collect()))
    } else if !has_followed {
        Decision::Stuck(Obstacle::VotersLag)
    } else {
        Decision::Keep
    }
}

/// Adds seats or removes some, but never both. Successors come before others leave.
fn change_seats(facts: &Facts, has_waited: bool, next: &mut Roster) {
    seating::refresh(facts, next);
    // An autoscaler removes machines seconds after it has marked them.
    if seating::unseat_marked(facts, next) || !has_waited {
        return;
    }
    if !seating::seat_newcomers(facts, next) {
        seating::unseat_silent(facts, next);
        seating::unseat_running(facts, next);
    }
}

/// Whether the view has the seats as its nodes and voters.
fn has_followed(leased: &Leased, roster: &Roster) -> bool {
    let nodes = leased.in_force.nodes.iter().map(|(name, node)| (name, node.cordon));
    // A recovery has taken the votes of some seats, which get them back when they return.
    let voting = roster
        .seats
        .keys()
        .filter(|name| leased.voters.contains(name) || !roster.unaccounted.contains_key(*name));
    leased.is_settled
        && leased.voters.next.is_none()
        && leased.voters.current.iter().eq(voting)
        && nodes.eq(roster.seats.iter().map(|(name, seat)| (name, seat.draining)))
}

fn record_cluster(leased: &Leased, next: &mut Roster) {
    next.stage = Stage::Formed;
    next.cluster = leased.in_force.cluster.name.clone();
    if leased.is_settled && leased.voters.next.is_none() {
        next.record_voters(&leased.voters);
    }
    // Nodes may know the same manifests by different commits.
    if let Some(running) = &leased.running
        && next.running.as_ref().is_none_or(|it| it.desired.digest != running.desired.digest)
    {
        next.running = Some(running.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use chacha20::ChaCha8Rng;
    use chacha20::rand_core::{Rng as _, SeedableRng as _};

    use super::super::fixture::{World, address, manifests, name, names};
    use super::super::seating::{ALIVE_FOR, DEAD_FOR, MIN_SEATS, NoSeat, without_seat};
    use super::super::{MAX_SEATS, REGULAR_SEATS};
    use super::*;

    fn reason(world: &World, number: u8) -> NoSeat {
        without_seat(&world.facts, &world.roster().seats)[&name(number)].clone()
    }

    #[test]
    fn successor_comes_before_the_drain() {
        let mut world = World::running(3);
        world.start(4);
        world.delete(3);
        world.wait(9);
        assert!(!world.write());
        world.wait(1);
        assert!(world.write() && !world.write());
        assert_eq!(world.seats(), [1, 2, 3, 4]);
        world.follow();
        assert!(world.write() && !world.write());
        assert!(world.roster().seats[&name(3)].draining);
        world.settle();
        assert_eq!(world.seats(), [1, 2, 4]);
        assert!(world.facts.seeds().keys().eq(&names([1, 2, 4])));
    }

    #[test]
    fn dead_nodes_leave_three_seats() {
        let mut world = World::running(5);
        world.kill(5);
        world.kill(4);
        world.wait(299);
        assert!(!world.write());
        world.wait(1);
        world.settle();
        world.kill(3);
        world.wait(3600);
        world.settle();
        assert_eq!(world.seats(), [1, 2, 3]);
    }

    #[test]
    fn marked_majority_leaves_at_once() {
        let mut world = World::running(13);
        for number in 8..=13 {
            world.machine(number).is_marked = true;
        }
        assert!(!world.write());
        world.machine(7).is_marked = true;
        world.leased().is_settled = false;
        assert!(world.write());
        assert_eq!(world.seats(), [1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn local_service_keeps_one_marked_seat() {
        let mut world = World::running(7);
        world.service(0).ready = names([5, 6]);
        for number in 4..=7 {
            world.machine(number).is_marked = true;
        }
        world.wait(10);
        world.settle();
        assert_eq!(world.seats(), [1, 2, 3, 6]);
        world.service(0).ready = names([7]);
        world.settle();
        assert_eq!(world.seats(), [1, 2, 3, 6, 7]);
    }

    #[test]
    fn hundred_nodes_share_the_regular_seats() {
        let mut world = World::running(3);
        for number in 4..=100 {
            world.start(number);
        }
        world.label(100, "node-role.kubernetes.io/control-plane");
        world.wait(10);
        world.settle();
        assert_eq!(world.seats(), (1..=10).chain([100]).collect::<Vec<_>>());
        world.label(99, "node-role.kubernetes.io/control-plane");
        assert!(!world.write());
        assert_eq!(reason(&world, 99), NoSeat::NotNeeded);

        world.facts.newest = manifests("{matchLabels: {ingress: a}}", "partition: available");
        world.settle();
        world.wait(30);
        assert!(matches!(decide(&world.facts), Decision::Stuck(Obstacle::NoSuccessors(_))));
        for number in 50..=52 {
            world.label(number, "ingress");
        }
        world.settle();
        assert_eq!(world.seats(), [50, 51, 52]);
    }

    #[test]
    fn bad_address_excludes_one_node() {
        let mut world = World::running(3);
        world.kill(3);
        for number in 4..=6 {
            world.start(number);
        }
        world.machine(4).addresses = vec![address(3)];
        world.machine(5).addresses = vec![address(200)];
        world.wait(10);
        world.settle();
        assert_eq!(reason(&world, 4), NoSeat::AddressTaken(name(3)));
        assert_eq!(world.seats(), [1, 2, 3, 5, 6]);
    }

    #[test]
    fn swapped_addresses_need_no_lease() {
        let mut world = World::running(2);
        world.lose_quorum();
        world.machine(1).addresses = vec![address(2)];
        world.machine(2).addresses = vec![address(1)];
        for (me, expected) in [(1, [2, 2]), (2, [2, 1])] {
            world.facts.me = name(me);
            assert!(world.write() && !world.write());
            let seats = world.roster().seats.values();
            assert!(seats.map(|seat| seat.address.ip()).eq(expected.map(address)));
        }
    }

    #[test]
    fn lost_roster_returns_unchanged() {
        let mut world = World::running(3);
        let restored = Decision::Write(Box::new(world.roster().clone()));
        for stored in [Stored::Missing, Stored::Older, Stored::SealedByOtherKey, Stored::Unusable] {
            world.facts.stored = stored;
            assert_eq!(decide(&world.facts), restored);
        }
        world.lose_quorum();
        assert_eq!(decide(&world.facts), Decision::Stuck(Obstacle::Unusable));
        world.facts.stored = Stored::Older;
        assert_eq!(decide(&world.facts), restored);
    }

    #[test]
    fn later_voters_outrank_a_higher_serial() {
        let mut world = World::running(3);
        let old_disk = Roster { serial: 40, ..world.roster().clone() };
        world.leased().voters.number += 200;
        assert!(world.write() && world.roster().is_later_than(&old_disk));
    }

    #[test]
    fn bypassed_cluster_writes_nothing() {
        let mut world = World::running(3);
        world.leased().voters.number -= 2;
        world.delete(3);
        assert_eq!(decide(&world.facts), Decision::Stuck(Obstacle::LaterVoters));
    }

    fn disturb(world: &mut World, random: &mut ChaCha8Rng, size: u32) {
        // The first node decides, so it keeps running.
        let number = 2 + u8::try_from(random.next_u32() % size).unwrap();
        let exists = world.facts.machines.contains_key(&name(number));
        match random.next_u32() % 12 {
            0..=3 => world.start(number),
            4 => world.kill(number),
            5 => world.delete(number),
            6 | 7 if exists => world.machine(number).is_marked ^= true,
            8 if exists => world.machine(number).addresses = vec![address(number + 1)],
            9 => world.service(0).ready = names([number]),
            _ => world.wait([1, 10, 300][random.next_u32() as usize % 3]),
        }
    }

    /// Returns the numbers of added and removed seats.
    fn check_change(facts: &Facts, next: &Roster) -> (usize, usize) {
        let before = &facts.roster.as_ref().unwrap().seats;
        let added: Vec<_> = next.seats.keys().filter(|it| !before.contains_key(*it)).collect();
        let removed: Vec<_> = before.keys().filter(|it| !next.seats.contains_key(*it)).collect();
        assert!(added.is_empty() || removed.is_empty());
        assert!((1..=MAX_SEATS).contains(&next.seats.len()));
        let addresses: BTreeSet<_> = next.seats.values().map(|seat| seat.address).collect();
        assert_eq!(addresses.len(), next.seats.len());
        for &name in &added {
            assert!(facts.gossip[name].is_alive && facts.gossip[name].lasted >= ALIVE_FOR);
            let has_pod = facts.local_services.iter().any(|service| service.serves_on(name));
            assert!(!facts.machines[name].is_marked || has_pod);
        }
        for &name in &removed {
            if facts.heard.contains(name) {
                let running = next.seats.keys().filter(|it| facts.heard.contains(*it));
                assert!(running.count() * 2 > next.seats.len());
            }
            let Some(machine) = facts.machines.get(name) else { continue };
            let is_dead = !facts.gossip[name].is_alive && facts.gossip[name].lasted >= DEAD_FOR;
            let makes_room = facts.is_crowded() && before.len() > REGULAR_SEATS;
            assert!((machine.is_marked || is_dead || makes_room) && before.len() > MIN_SEATS);
        }
        (added.len(), removed.len())
    }

    #[test]
    fn random_changes_keep_the_rules() {
        let mut added = 0;
        let mut removed = 0;
        for seed in 0..60 {
            println!("seed {seed}");
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let size = 3 + random.next_u32() % 30;
            let mut world = World::running(3);
            for _ in 0..150 {
                disturb(&mut world, &mut random, size);
                let facts = world.facts.clone();
                if world.write() {
                    let (more, fewer) = check_change(&facts, world.roster());
                    added += more;
                    removed += fewer;
                }
                if random.next_u32().is_multiple_of(2) {
                    world.follow();
                }
            }
            world.wait(10);
            world.settle();
            let reasons = without_seat(&world.facts, &world.roster().seats);
            assert!(reasons.values().all(|reason| *reason != NoSeat::Waiting));
        }
        assert!(added > 300 && removed > 100, "{added} added, {removed} removed");
    }

    #[test]
    fn random_minorities_bypass_no_existing_node() {
        let mut recoveries = 0;
        for seed in 0..200 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut world = World::running(4);
            world.lose_quorum();
            for _ in 0..40 {
                disturb(&mut world, &mut random, 4);
                match decide(&world.facts) {
                    Decision::Write(next) => panic!("seed {seed}: {next:?}"),
                    Decision::Recover(_, voters) => {
                        for name in &names(1..=4) - &voters {
                            let facts = &world.facts;
                            assert!(!facts.machines.contains_key(&name), "seed {seed}");
                            assert!(!facts.gossip[&name].is_alive, "seed {seed}");
                            recoveries += 1;
                        }
                    }
                    Decision::Keep | Decision::Stuck(_) => {}
                }
            }
        }
        assert!(recoveries > 20, "{recoveries}");
    }
}
