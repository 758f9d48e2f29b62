//! Seats follow the pods of Local Services in clusters with 40 and 100 Nodes.

use std::time::Duration;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

use rendezvip_manifest::desired::Failover;
use rendezvip_sim::Crowd;

const MINUTE: Duration = Duration::from_secs(60);
const NOW: Duration = Duration::ZERO;
/// With the default heartbeat, an hour of 15 seats costs several minutes of CPU time.
const HEARTBEAT: Duration = Duration::from_secs(2);

/// The times that a pod needs to start and to stop.
const START: Duration = Duration::from_secs(30);
const GRACE: Duration = Duration::from_secs(10);

/// The longest wait for a seat, in as many heartbeats as 3 s have by default.
const SEATING: Duration = HEARTBEAT.saturating_mul(30);
fn slow() -> Failover {
    Failover { heartbeat: HEARTBEAT, adapts: false, ..Failover::default() }
}

/// Waits until the roster has shrunk, which takes as long as the longest connection.
fn at_rest(nodes: usize, services: usize, seed: u64) -> Crowd {
    let mut crowd = Crowd::new(nodes, services, seed, slow());
    shrink(&mut crowd, 11);
    crowd
}

#[track_caller]
fn shrink(crowd: &mut Crowd, seats: usize) {
    for _ in 0..40 {
        if crowd.seats().len() <= seats {
            return;
        }
        crowd.run(MINUTE);
    }
    panic!("the roster does not shrink: {:#?}", crowd.roster());
}

#[track_caller]
fn assert_unharmed(crowd: &Crowd) {
    assert_eq!(crowd.report().violations, [], "two owners");
    assert_eq!(crowd.lost_connections(), [""; 0], "{:#?}", crowd.roster().changes);
    assert!(crowd.connections() > 0);
    assert_eq!(crowd.unserved(), 0);
}

/// A Service that is down does not wait until the roster has shrunk.
#[test]
#[ignore = "long: simulates 15 seats"]
fn full_roster_makes_room() {
    let mut crowd = Crowd::new(40, 1, 1, slow());
    crowd.run(START);
    crowd.start_pod(0, 39, NOW);
    crowd.run(START * 3);
    assert!(crowd.seats().contains(&39) && crowd.unserved() == 0);
    assert_eq!(crowd.report().violations, []);
}

#[test]
#[ignore = "long: simulates an hour with 15 seats"]
fn seats_follow_pods_among_forty_nodes() {
    let mut crowd = at_rest(40, 2, 1);
    assert_unharmed(&crowd);

    let serial = crowd.roster().serial;
    (0..40).for_each(|node| crowd.start_pod(1, node, NOW));
    crowd.run(MINUTE);
    assert_eq!(crowd.roster().serial, serial, "a DaemonSet changes no seat");

    crowd.start_pod(0, 39, NOW);
    crowd.run(MINUTE);
    crowd.take_longest_outage();
    let mut old = 39;
    for node in (20..39).cycle().take(60) {
        crowd.start_pod(0, node, START);
        crowd.stop_pod(0, std::mem::replace(&mut old, node), START, GRACE);
        crowd.run(MINUTE);
        assert!(crowd.seats().contains(&node) && crowd.seats().len() == 12);
    }
    assert!(crowd.take_longest_outage() <= HEARTBEAT * 2);
    assert_unharmed(&crowd);
}

/// The pod is ready at once, so its Node has no time to take the seat in advance.
#[test]
#[ignore = "long: simulates 15 seats"]
fn pod_without_a_seat_is_served_quickly() {
    let mut crowd = at_rest(40, 1, 1);
    for node in 30..35 {
        crowd.start_pod(0, node, NOW);
        crowd.run(SEATING * 2);
        let wait = crowd.take_longest_outage();
        assert!(!wait.is_zero() && wait <= SEATING, "{wait:?}");
        crowd.stop_pod(0, node, NOW, NOW);
        crowd.run(MINUTE * 2);
    }
}

#[test]
#[ignore = "long: exchanges all seats"]
fn sixteen_services_come_to_rest() {
    let mut crowd = Crowd::new(40, 16, 1, slow());
    (0..16).for_each(|service| crowd.start_pod(service, 20 + service, NOW));
    crowd.run(MINUTE * 10);
    let serial = crowd.roster().serial;
    crowd.run(MINUTE * 10);
    assert_eq!((crowd.unserved(), crowd.roster().serial), (1, serial));
    assert_eq!(crowd.report().violations, []);
}

/// Pods move and Nodes are replaced, with a pause in each hour.
struct Day {
    crowd: Crowd,
    random: ChaCha8Rng,
    nodes: Vec<usize>,
    /// The Service and the Node of each pod. The first two pods never move by themselves.
    pods: Vec<(usize, usize)>,
}

impl Day {
    fn new(seed: u64) -> Self {
        let random = ChaCha8Rng::seed_from_u64(seed);
        let crowd = at_rest(100, 4, seed);
        let mut day = Self { crowd, random, nodes: (0..100).collect(), pods: Vec::new() };
        for service in [0, 0, 1, 2, 3, 3] {
            let node = day.free_node();
            day.crowd.start_pod(service, node, START);
            day.pods.push((service, node));
            // Each further seat needs another one to wait for its connections.
            day.crowd.run(MINUTE);
            shrink(&mut day.crowd, 13);
        }
        day
    }

    fn pick(&mut self, count: usize) -> usize {
        self.random.next_u32() as usize % count
    }

    fn free_node(&mut self) -> usize {
        loop {
            let at = self.pick(self.nodes.len());
            if self.pods.iter().all(|(_, node)| *node != self.nodes[at]) {
                return self.nodes[at];
            }
        }
    }

    fn move_pod(&mut self, pod: usize) {
        let (service, old) = self.pods[pod];
        let new = self.free_node();
        self.crowd.start_pod(service, new, START);
        self.crowd.stop_pod(service, old, START, GRACE);
        self.pods[pod] = (service, new);
    }

    fn replace_node(&mut self) {
        let at = self.pick(self.nodes.len());
        let old = self.nodes.swap_remove(at);
        self.crowd.remove_node(old, START + GRACE * 2);
        if let Some(pod) = self.pods.iter().position(|(_, node)| *node == old) {
            self.move_pod(pod);
        }
        self.nodes.push(self.crowd.add_node());
    }

    fn run_hour(&mut self) {
        for turn in 0..5 {
            if turn % 3 == 0 {
                self.replace_node();
            } else {
                let pod = 2 + self.pick(self.pods.len() - 2);
                self.move_pod(pod);
            }
            self.crowd.run(MINUTE * [1, 1, 2, 12, 24][turn]);
        }
        // The last changes free seats in advance. After them, only ending connections change one.
        self.crowd.run(MINUTE * 12);
        let serial = self.crowd.roster().serial;
        self.crowd.run(MINUTE * 8);
        for change in self.crowd.roster().changes.iter().filter(|it| it.serial > serial) {
            assert!(change.reason.starts_with("unseated: it carries no traffic"), "{change:?}");
        }
        assert_unharmed(&self.crowd);
    }
}

/// `CROWD_HOURS` and `CROWD_SEED` choose a longer run.
#[test]
#[ignore = "long: simulates hours with 100 Nodes"]
fn pods_and_nodes_keep_changing() {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let mut day = Day::new(setting("CROWD_SEED", 1));
    for hour in 0..setting("CROWD_HOURS", 1) {
        day.run_hour();
        let outage = day.crowd.take_longest_outage();
        let (rosters, connections) = (day.crowd.roster().serial, day.crowd.connections());
        println!(
            "hour {hour}: {rosters} rosters, {connections} connections, longest outage {outage:?}"
        );
        assert!(outage <= SEATING);
    }
}
