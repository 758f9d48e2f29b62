//! An owner that keeps failing is forgiven once. Its VIPs then stay on a steady peer, and the
//! status names it.

use std::time::Duration;

use rendezvip_manifest::desired::{Failback, Failover, Pool};
use rendezvip_sim::{Options, Port, Script, Site};
use rendezvip_status::finding::Subject;
use rendezvip_types::note::Reason;

use crate::everyday::{MANAGED, available_pair, ms, strict_pair};
use crate::sweep::sample;

const ONE_SWITCH: Site = Site { has_management_network: false, ..MANAGED };

/// The interval between two requests of the client, in milliseconds.
const STEP: u64 = 20;

/// The patience that the import gives a pool with keepalived's default timers, in milliseconds.
const PATIENCE: u64 = 3_600;

type Kind = fn(&mut Pool);

fn trio(seed: u64) -> Options {
    Options { nodes: 3, tie_breaker: None, ..strict_pair(seed) }
}

fn layouts(seed: u64) -> [Options; 3] {
    [available_pair(seed), trio(seed), Options { available: Some(1), ..trio(seed) }]
}

const fn active_active(pool: &mut Pool) {
    pool.together = true;
    pool.linger = None;
    pool.patience = None;
    pool.failback = Failback::After(ms(10_000));
}

const fn imported(pool: &mut Pool) {
    active_active(pool);
    pool.linger = Some(ms(0));
    pool.patience = Some(ms(PATIENCE));
}

const fn single_instance(pool: &mut Pool) {
    imported(pool);
    pool.single_instance = true;
    pool.failback = Failback::Manual;
}

/// Each kind of pool, and the longest time for which an unsteady owner may cost it its clients.
const KINDS: [(Kind, u64); 3] =
    [(imported, PATIENCE + 700), (active_active, 700), (single_instance, PATIENCE + 700)];

/// An owner that is back when its patience ends gets this many milliseconds to rejoin.
const TIME_TO_REJOIN: u64 = 1_000;

/// Times in milliseconds that look random, and repeat with the seed.
struct Draws(u64);

impl Draws {
    const fn between(&mut self, least: u64, most: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (least + (self.0 >> 33) % (most - least)) / STEP * STEP
    }

    /// From 0.1 s to a minute, with as many short times as long ones.
    fn rhythm(&mut self) -> u64 {
        const LIMITS: [u64; 6] = [100, 400, 1_500, 5_000, 20_000, 60_000];
        let range = (self.between(0, 5 * STEP) / STEP) as usize;
        self.between(LIMITS[range], LIMITS[range + 1])
    }
}

/// A cluster, and the experience of a client of its first VIP.
struct Story {
    script: Script,
    nodes: usize,
    owner: usize,
    server: usize,
    /// The milliseconds for which each node remains stalled.
    stalls: Vec<u64>,
    /// The milliseconds in which the client got no answer.
    outage: u64,
    moves: usize,
    /// The former owner's service ran while a peer had the VIP.
    has_run_twice: bool,
}

impl Story {
    fn new(options: &Options, kind: Kind) -> Self {
        let Options { nodes, seed, available, .. } = *options;
        println!("{nodes} nodes, seed {seed}, available {available:?}");
        let mut script = Script::at_site(options, ONE_SWITCH);
        script.change_pools(kind);
        script.use_vips();
        let owner = script.server(0).unwrap();
        let stalls = vec![0; nodes];
        Self {
            script,
            nodes,
            owner,
            server: owner,
            stalls,
            outage: 0,
            moves: 0,
            has_run_twice: false,
        }
    }

    fn standby(&self) -> usize {
        (self.owner + 1) % self.nodes
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / STEP {
            self.script.run(ms(STEP));
            match self.script.server(0).filter(|server| self.stalls[*server] == 0) {
                Some(server) => {
                    self.moves += usize::from(server != self.server);
                    self.server = server;
                    self.has_run_twice |= server != self.owner
                        && self.stalls[self.owner] == 0
                        && self.script.runs_service(self.owner, 0);
                }
                None => self.outage += STEP,
            }
            for stall in &mut self.stalls {
                *stall = stall.saturating_sub(STEP);
            }
        }
    }

    fn flap(&mut self, nodes: &[usize], port: Port, down: u64, up: u64) {
        for (port, millis) in [(port, down), (Port::Forwarding, up)] {
            for node in nodes {
                self.script.set_port(*node, port);
            }
            self.run(millis);
        }
    }

    fn stall(&mut self, node: usize, millis: u64) {
        self.script.stall(node, ms(millis));
        self.stalls[node] = millis;
    }

    /// Each of these nodes stalls for up to 2 s, about every 15 s.
    fn overload(&mut self, nodes: &[usize], seconds: u64, draws: &mut Draws) {
        for _ in 0..seconds {
            for node in nodes {
                if self.stalls[*node] == 0 && draws.between(0, 15 * STEP) == 0 {
                    self.stall(*node, draws.between(100, 2_000));
                }
            }
            self.run(1_000);
        }
    }

    /// Whether the status on one node calls another one unsteady.
    fn is_named(&self, node: usize, on: usize) -> bool {
        let name = self.script.engine(node).unwrap().protocol().me();
        let findings = self.script.assessment(on).findings;
        findings.iter().any(|finding| {
            finding.reason == Reason::Unsteady
                && matches!(&finding.subject, Subject::Nodes(nodes) if nodes.contains(name))
        })
    }

    fn longest_lease(&self) -> Duration {
        let engines = (0..self.nodes).filter_map(|node| self.script.engine(node));
        engines.map(|engine| engine.protocol().asked_lease()).max().unwrap()
    }

    #[track_caller]
    fn assert_peer_has_taken_over(&self, longest_outage: u64) {
        println!("outage {} ms, {} moves", self.outage, self.moves);
        assert!(self.outage <= longest_outage, "no answer for {} ms", self.outage);
        assert_eq!(self.moves, 1);
        assert!(self.is_named(self.owner, self.server), "the status hides the unsteady host");
        assert!(!self.is_named(self.server, self.server));
    }
}

fn assert_loose_cable_is_forgiven_once(down: u64, up: u64) {
    for options in sample(layouts(1)) {
        for (kind, longest_outage) in KINDS {
            let mut story = Story::new(&options, kind);
            for _ in 0..30_000 / (down + up) {
                story.flap(&[story.owner], Port::Down, down, up);
            }
            story.assert_peer_has_taken_over(longest_outage);
            assert!(longest_outage < PATIENCE || !story.has_run_twice);
            assert!(story.longest_lease() <= ms(400), "a node has learnt the loss as a stall");
        }
    }
}

#[test]
fn loose_cable_is_forgiven_once() {
    assert_loose_cable_is_forgiven_once(2_000, 2_000);
}

#[test]
fn brief_returns_renew_no_patience() {
    assert_loose_cable_is_forgiven_once(2_000, 300);
}

/// Each return lasts longer than a patience.
#[test]
fn second_lost_link_is_not_forgiven() {
    assert_loose_cable_is_forgiven_once(2_500, 5_000);
}

/// Whatever the rhythm, the first loss is the only one that the clients have to wait out.
fn assert_any_rhythm_ends(seed: u64) {
    /// A loss of this length outlasts the rest of the patience.
    const NOTICED: u64 = 500;
    for options in sample(layouts(seed)) {
        for (kind, longest_outage) in KINDS {
            let mut story = Story::new(&options, kind);
            let mut draws = Draws(seed);
            // The peers tell the first loss from a restart of the switch once they are heard again.
            story.flap(&[story.owner], Port::Down, draws.rhythm(), draws.rhythm().max(NOTICED));
            assert!(story.outage <= longest_outage + TIME_TO_REJOIN, "{} ms", story.outage);
            let mut has_left = false;
            for _ in 0..4 {
                let (down, up) = (draws.rhythm(), draws.rhythm());
                println!("down for {down} ms, up for {up} ms");
                (story.outage, story.moves) = (0, 0);
                story.flap(&[story.owner], Port::Down, down, up);
                assert!(story.outage <= NOTICED + TIME_TO_REJOIN, "{} ms", story.outage);
                assert!(!has_left || (story.outage, story.moves) == (0, 0));
                has_left = story.server != story.owner;
                assert!(has_left || down < NOTICED, "the loss was forgiven");
            }
            story.run(1_000);
            assert!(story.is_named(story.owner, story.standby()));
            assert!(longest_outage < PATIENCE || !story.has_run_twice);
        }
    }
}

#[test]
fn any_rhythm_ends_at_the_second_loss() {
    assert_any_rhythm_ends(1);
}

#[test]
#[ignore = "long: repeats its story many times"]
fn many_rhythms_end_at_the_second_loss() {
    for seed in 2..=12 {
        assert_any_rhythm_ends(seed);
    }
}

/// The link returns after the owner's lease has lapsed, and before its peers have left it out.
#[test]
fn link_returns_as_the_lease_lapses() {
    for phase in (0..100).step_by(STEP as usize) {
        let mut story = Story::new(&Options { available: Some(1), ..trio(2) }, imported);
        story.flap(&[story.owner], Port::Down, 2_000, 8_000 + phase);
        story.flap(&[story.owner], Port::Down, 120, 1_000);
        assert_eq!((story.moves, story.has_run_twice), (0, false));
    }
}

#[test]
fn lost_link_counts_for_two_minutes() {
    let mut story = Story::new(&available_pair(1), imported);
    for _ in 0..2 {
        story.flap(&[story.owner], Port::Down, 2_500, 121_000);
        assert!(story.moves == 0 && !story.is_named(story.owner, story.standby()));
    }
    for up in [110_000, 119_000] {
        story.flap(&[story.owner], Port::Down, 2_500, up);
    }
    assert!(story.server != story.owner && story.is_named(story.owner, story.server));
    story.run(2_000);
    assert!(story.server == story.owner && !story.is_named(story.owner, story.standby()));
}

/// A snapshot of a guest pauses it twice.
#[test]
fn two_pauses_move_nothing() {
    for options in sample(layouts(1)) {
        let mut story = Story::new(&options, single_instance);
        for running in [20_000, 10_000] {
            story.stall(story.owner, 2_000);
            story.run(2_000 + running);
        }
        assert_eq!(story.moves, 0);
    }
}

/// A busy host reloads its network settings, which takes its link down once.
#[test]
fn short_stall_after_a_lost_link_moves_nothing() {
    for options in sample(layouts(1)) {
        let mut story = Story::new(&options, single_instance);
        story.flap(&[story.owner], Port::Down, 2_000, 10_000);
        story.stall(story.owner, 300);
        story.run(10_000);
        assert_eq!(story.moves, 0);
        assert!(!story.is_named(story.owner, story.standby()));
    }
}

/// To the peers, a longer stall looks like a second loss of the link.
#[test]
fn long_stall_after_a_lost_link_moves_vips() {
    for options in sample(layouts(1)) {
        for (steady, moves) in [(20_000, 1), (130_000, 0)] {
            let mut story = Story::new(&options, single_instance);
            story.flap(&[story.owner], Port::Down, 2_000, steady);
            story.stall(story.owner, 700);
            story.run(10_000);
            assert_eq!(story.moves, moves, "after {steady} ms");
        }
    }
}

/// The ports of a switch that boots come up one by one, fail again, and come up for good.
#[test]
fn ports_that_come_up_twice_move_nothing() {
    for options in sample(layouts(1)) {
        for (is_owner_first, gap) in [(true, 500), (false, 500), (true, 0), (false, 1_500)] {
            let mut story = Story::new(&options, single_instance);
            let mut ports: Vec<usize> = (0..story.nodes).collect();
            ports.sort_by_key(|node| (*node == story.owner) != is_owner_first);
            for (down, up) in [(10_000, 8_000), (1_000, 20_000)] {
                // The owner's port fails first, which gives its peers a chance to take over.
                story.script.set_port(story.owner, Port::Down);
                story.run(500);
                for node in &ports {
                    story.script.set_port(*node, Port::Down);
                }
                story.run(down);
                for node in &ports {
                    story.script.set_port(*node, Port::Forwarding);
                    story.run(gap / (story.nodes as u64 - 1));
                }
                story.run(up);
            }
            assert_eq!(story.moves, 0, "ports {ports:?}, {gap} ms apart");
            assert!(!story.is_named(story.owner, story.standby()));
        }
    }
}

#[test]
#[ignore = "long: repeats its story many times"]
fn cable_fails_at_random_times() {
    for seed in 1..=6 {
        for options in layouts(seed) {
            for (kind, longest_outage) in KINDS {
                let mut story = Story::new(&options, kind);
                let mut draws = Draws(seed);
                for _ in 0..15 {
                    let down = draws.between(300, 3_000);
                    story.flap(&[story.owner], Port::Down, down, draws.between(200, 2_800));
                }
                story.assert_peer_has_taken_over(longest_outage + TIME_TO_REJOIN);
            }
        }
    }
}

/// The port keeps its carrier, so only the gateway tells the nodes which of them is cut off.
#[test]
fn silent_port_is_forgiven_once() {
    for options in sample(layouts(1)) {
        let mut story = Story::new(&options, imported);
        for _ in 0..8 {
            story.flap(&[story.owner], Port::Blocked, 2_000, 2_000);
        }
        story.assert_peer_has_taken_over(PATIENCE + 700);
    }
}

#[test]
fn daemon_in_bursts_loses_its_vips() {
    for options in sample(layouts(1)) {
        for (kind, longest_outage) in KINDS {
            // With the last rhythm, the owner wakes just before its patience ends.
            let rhythms = [(2_000, 2_000, 0), (2_000, 300, 0), (1_500, 1_000, TIME_TO_REJOIN)];
            for (stalled, running, rejoining) in sample(rhythms) {
                let mut story = Story::new(&options, kind);
                for _ in 0..40_000 / (stalled + running) {
                    story.stall(story.owner, stalled);
                    story.run(stalled + running);
                }
                story.assert_peer_has_taken_over(longest_outage + rejoining);
            }
        }
    }
}

/// Earlier stalls have given all nodes a lease that outlasts each fault.
#[test]
fn long_lease_hides_no_unsteady_owner() {
    let faults: [fn(&mut Story); 2] = [
        |story| story.flap(&[story.owner], Port::Down, 2_000, 2_000),
        |story| {
            story.stall(story.owner, 2_000);
            story.run(4_000);
        },
    ];
    for options in sample(layouts(1)) {
        for fault in faults {
            let mut story = Story::new(&options, single_instance);
            for _ in 0..3 {
                story.stall(story.owner, 2_000);
                story.run(8_000);
            }
            assert!(story.longest_lease() > ms(2_000) && story.moves == 0);
            story.outage = 0;
            for _ in 0..6 {
                fault(&mut story);
            }
            story.assert_peer_has_taken_over(4_000 + PATIENCE + 700);
        }
    }
}

/// The port keeps its carrier, so the host may merely have paused.
#[test]
fn steady_time_renews_the_patience() {
    for options in sample(layouts(1)) {
        let mut story = Story::new(&options, imported);
        for _ in 0..4 {
            story.flap(&[story.owner], Port::Blocked, 2_500, PATIENCE + 1_000);
        }
        assert_eq!(story.moves, 0);
        assert!(!story.is_named(story.owner, story.standby()));
    }
}

#[test]
fn faults_of_others_cost_the_owner_nothing() {
    for options in sample(layouts(1)) {
        for port in [Port::Down, Port::Blocked] {
            for is_switch in [true, false] {
                let mut story = Story::new(&options, single_instance);
                let nodes =
                    if is_switch { (0..story.nodes).collect() } else { vec![story.standby()] };
                for _ in 0..5 {
                    story.flap(&nodes, port, 2_000, 2_000);
                }
                story.run(5_000);
                assert_eq!(story.moves, 0, "{port:?} on {nodes:?}");
                assert!(is_switch || !story.is_named(story.owner, story.owner));
            }
        }
    }
}

#[test]
fn vips_return_to_a_repaired_host() {
    let mut story = Story::new(&available_pair(1), imported);
    for _ in 0..3 {
        story.stall(story.owner, 2_000);
        story.run(4_000);
    }
    assert!(story.server != story.owner);
    story.run(12_000);
    assert!(story.server == story.owner && story.is_named(story.owner, story.standby()));
    story.script.set_drained(story.owner, false);
    story.run(1_000);
    assert!(!story.is_named(story.owner, story.standby()));
}

/// keepalived's default timers outlast all these stalls, so it moves nothing. A cluster's patience
/// of 410 ms limits the lease to 0.4 s.
#[test]
#[ignore = "long: needs much simulated time"]
fn overloaded_hosts_need_long_leases() {
    let [short, long] = [410, 3_000].map(|patience| {
        let failover = Failover { patience: ms(patience), ..Failover::default() };
        let mut story = Story::new(&Options { failover, ..available_pair(1) }, active_active);
        story.overload(&[story.owner, story.standby()], 1_800, &mut Draws(1));
        story.moves
    });
    println!("{short} moves with short leases, and {long} with long ones");
    assert!(long * 5 < short);
}
