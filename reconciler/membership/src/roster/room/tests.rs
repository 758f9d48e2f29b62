//! Seats follow the pods of Local Services, and come to rest.

use std::collections::BTreeSet;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

use super::super::decide::decide;
use super::super::decision::Decision;
use super::super::demand::{needed_by, temporary_addresses};
use super::super::fixture::{World, manifests, name, names, vip};
use super::super::seating::{NoSeat, why_no_seat};
use super::*;

/// An address of a Service with the policy Cluster.
const OTHER: u8 = 39;

fn cluster(size: u8) -> World {
    let mut world = World::running(size);
    world.wait(10);
    world
}

/// Forty Nodes, of which the first fifteen have permanent seats with traffic.
fn full_roster() -> World {
    let mut world = cluster(15);
    set_busy(&mut world, 1..=15);
    for number in 16..=40 {
        world.start(number);
    }
    world.wait(10);
    world
}

fn set_busy(world: &mut World, numbers: impl IntoIterator<Item = u8>) {
    let traffic = numbers.into_iter().map(|number| (name(number), [vip(OTHER)].into()));
    world.leased().traffic = traffic.collect();
}

fn temporary(world: &World) -> Vec<u8> {
    let mut seats = world.seats();
    seats.retain(|number| world.roster().seats[&name(*number)].temporary);
    seats
}

fn reason(world: &World, number: u8) -> NoSeat {
    why_no_seat(&world.facts, &world.roster().seats, &name(number))
}

#[test]
fn pod_waits_for_one_change() {
    let mut world = cluster(40);
    assert_eq!(world.seats(), (1..=11).collect::<Vec<_>>());
    world.service(0).ready = names([40]);
    assert!(world.write());
    assert_eq!(temporary(&world), [40]);
    let change = world.roster().changes.last().unwrap();
    assert_eq!(change.reason, "seated: the Local Service shop/s0 needs it");
    assert_eq!(needed_by(&world.facts, &world.roster().seats)[&name(40)], ["shop/s0"]);
    assert_eq!(temporary_addresses(&world.facts, &name(40)), Some([vip(0)].into()));
    assert_eq!(temporary_addresses(&world.facts, &name(1)), None);
}

/// It would otherwise take its share of all addresses, and leave with their new connections.
#[test]
fn retiring_seat_stays_a_spare() {
    let mut world = cluster(40);
    world.service(0).ready = names([40]);
    world.settle();
    world.service(0).ready.clear();
    let Decision::Write(next) = decide(&world.facts) else { panic!("the seat leaves") };
    assert!(next.retiring.contains_key(&name(40)));
    world.facts.roster = Some(next.into());
    assert_eq!(temporary_addresses(&world.facts, &name(40)), Some([].into()));
}

#[test]
fn seat_follows_a_replaced_pod() {
    let mut world = cluster(40);
    world.service(0).terminating = names([40]);
    world.service(0).ready = names([39]);
    world.settle();
    world.service(0).terminating = std::mem::take(&mut world.service(0).ready);
    world.service(0).starting = names([30]);
    world.settle();
    assert_eq!(temporary(&world), [30, 39]);

    // The connections of a pod that is gone are dead, whatever the kernel counts.
    world.leased().traffic.insert(name(39), [vip(0)].into());
    world.service(0).ready = std::mem::take(&mut world.service(0).starting);
    world.settle();
    assert_eq!(temporary(&world), [30, 39]);
    world.service(0).terminating.clear();
    world.settle();
    assert_eq!(temporary(&world), [30]);
}

#[test]
fn service_gets_two_seats_with_ready_pods() {
    let mut world = cluster(40);
    world.service(0).starting = names([1, 2]);
    world.service(0).ready = names(31..=40);
    world.settle();
    assert_eq!(temporary(&world), [31, 32]);
    world.kill(31);
    world.settle();
    assert!(temporary(&world).ends_with(&[32, 33]));
}

#[test]
fn restarting_daemon_keeps_its_seat() {
    let mut world = cluster(40);
    world.service(0).ready = names([40]);
    world.settle();
    world.kill(40);
    world.wait(60);
    assert!(!world.write());
}

#[test]
fn unserved_pods_get_no_seat() {
    let mut world = cluster(40);
    world.service(0).ready = names(1..=40);
    world.service(1).ready = names([40]);
    world.machine(40).is_excluded = true;
    world.service(200).ready = names([39]);
    world.wait(3600);
    assert!(!world.write());
    assert!(needed_by(&world.facts, &world.roster().seats).is_empty());
}

#[test]
fn fifteen_nodes_all_have_permanent_seats() {
    let mut world = cluster(15);
    world.service(0).ready = names([15]);
    world.wait(3600);
    assert!(!world.write());
    assert!(needed_by(&world.facts, &world.roster().seats).is_empty());

    let mut world = cluster(16);
    world.service(0).ready = names([15]);
    world.settle();
    world.delete(16);
    world.settle();
    assert_eq!((world.seats().len(), temporary(&world)), (15, vec![]));
}

#[test]
fn pool_of_young_nodes_gets_seats() {
    let mut world = cluster(40);
    for number in 37..=40 {
        world.label(number, "dmz");
    }
    world.facts.newest = manifests("{}", "nodeSelector: {matchLabels: {dmz: a}}");
    world.settle();
    world.wait(300);
    world.settle();
    assert!(world.seats().ends_with(&[9, 37, 38]) && temporary(&world).is_empty());
}

#[test]
fn full_roster_shrinks_as_connections_end() {
    let mut world = full_roster();
    world.leased().level = Level::PREVIOUS;
    world.wait(3600);
    assert!(!world.write());
    world.leased().level = Level::OWN;
    world.settle();
    assert_eq!((world.seats().len(), temporary(&world)), (15, vec![12, 13, 14, 15]));
    set_busy(&mut world, (1..=11).chain([13]));
    world.settle();
    assert_eq!((world.seats().len(), temporary(&world)), (12, vec![13]));
}

/// The members have this build's level as soon as the last node with 0.7.0 has stopped.
#[test]
fn no_seat_is_freed_while_one_restarts() {
    let mut world = full_roster();
    world.wait(3600);
    world.leased().members.remove(&name(6));
    assert!(!world.write());
    world.leased().members.insert(name(6));
    assert!(world.write());
}

#[test]
fn replacement_of_a_node_moves_nothing() {
    let mut world = cluster(15);
    world.wait(3600);
    world.start(16);
    world.wait(299);
    assert!(!world.write());
}

#[test]
fn node_that_cannot_announce_gives_way_first() {
    let mut world = full_roster();
    set_busy(&mut world, 2..=14);
    world.machine(1).is_excluded = true;
    world.service(0).ready = names([40]);
    world.leased().level = Level::PREVIOUS;
    assert!(!world.write());
    assert_eq!(reason(&world, 40), NoSeat::AwaitsUpgrade);
    world.leased().level = Level::OWN;
    world.settle();
    assert_eq!(world.seats(), (2..=15).chain([40]).collect::<Vec<_>>());
}

#[test]
fn connections_yield_only_to_an_outage() {
    let mut world = full_roster();
    world.service(0).terminating = names([15]);
    world.service(0).ready = names([40]);
    world.settle();
    assert_eq!((world.seats().len(), temporary(&world)), (15, vec![14]));
    assert_eq!(reason(&world, 40), NoSeat::Full);

    world.service(0).terminating.clear();
    assert!(world.write() && world.roster().seats[&name(14)].draining);
    world.settle();
    assert!(world.seats().ends_with(&[13, 15, 40]));
}

#[test]
fn second_seat_yields_to_an_outage() {
    let mut world = cluster(40);
    for number in 0..8 {
        world.service(number).ready = names([20 + 2 * number, 21 + 2 * number]);
    }
    world.settle();
    world.service(8).ready = names([40]);
    world.settle();
    let seats = &world.roster().seats;
    let services = world.facts.local_services.iter();
    assert!(services.into_iter().all(|it| it.ready.iter().any(|name| seats.contains_key(name))));
}

#[test]
fn sixteenth_service_raises_the_alarm() {
    let mut world = cluster(40);
    for number in 0..16 {
        world.service(number).ready = names([20 + number]);
    }
    world.settle();
    world.wait(3600);
    assert!(!world.write());
    assert_eq!(world.seats(), (20..35).collect::<Vec<_>>());
    assert_eq!(reason(&world, 35), NoSeat::TooManyNeeded);
    assert!(temporary(&world).len() <= MAX_SEATS - MIN_SEATS);
}

fn draw_nodes(random: &mut ChaCha8Rng, max: u32, size: u8) -> BTreeSet<NodeName> {
    let count = random.next_u32() % (max + 1);
    names((0..count).map(|_| 1 + (random.next_u32() % u32::from(size)) as u8))
}

/// `settle` fails if the seats keep changing. Afterwards, a Service is down only in a cluster that
/// needs every seat.
#[test]
fn random_pods_are_served_at_rest() {
    let mut overloads = 0;
    for seed in 0..12 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let size = [16, 20, 40, 100][seed as usize % 4];
        let services = [2, 8, 30][seed as usize % 3];
        let mut world = cluster(size);
        for round in 0..60 {
            let number = (random.next_u32() % services) as u8;
            world.service(number).ready = draw_nodes(&mut random, 3, size);
            world.service(number).starting = draw_nodes(&mut random, 1, size);
            world.service(number).terminating = draw_nodes(&mut random, 1, size);
            let busy = draw_nodes(&mut random, 3 * u32::from(size), size).into_iter();
            world.leased().traffic = busy.map(|name| (name, [vip(OTHER)].into())).collect();
            world.settle();
            if round % 5 == 0 {
                for _ in 0..3 {
                    world.wait(300);
                    world.settle();
                }
                world.wait(300);
                assert!(!world.write(), "seed {seed}: {:#?}", world.roster().changes);
            }
            let seats = &world.roster().seats;
            for service in world.facts.local_services.iter().filter(|it| !it.ready.is_empty()) {
                if !seats.keys().any(|name| service.serves_on(name)) {
                    assert!(Demands::new(&world.facts).depend_on_all(seats), "seed {seed}");
                    overloads += 1;
                }
            }
        }
    }
    assert!(overloads > 0);
}
