//! Faults that pass within seconds. They close no socket that could survive, and move no pool that
//! waits for its owner.

use std::time::Duration;

use rendezvip_manifest::desired::{Failback, Pool};
use rendezvip_sim::{Options, Port, Script, Site};

use crate::everyday::{MANAGED, available_pair, ms, strict_pair};
use crate::sweep::sample;

/// The git server is behind the same switch as the clients.
const ONE_SWITCH: Site = Site { has_management_network: false, ..MANAGED };
const TWO_PATHS: Site = Site { has_second_path: true, ..MANAGED };

/// The simulator's second segment has no heartbeats, and the VIP with this index.
const SERVICE_SEGMENT: usize = 1;
const SERVICE_VIP: usize = 4;

fn trio(seed: u64) -> Options {
    Options { nodes: 3, tie_breaker: None, ..strict_pair(seed) }
}

/// Each way to get a quorum, or to do without one.
fn layouts(seed: u64) -> [(Options, Site); 6] {
    [
        (trio(seed), ONE_SWITCH),
        (trio(seed), TWO_PATHS),
        (Options { available: Some(1), ..trio(seed) }, ONE_SWITCH),
        (available_pair(seed), ONE_SWITCH),
        (available_pair(seed), TWO_PATHS),
        (strict_pair(seed), ONE_SWITCH),
    ]
}

const fn active_active(pool: &mut Pool) {
    pool.together = true;
    pool.linger = None;
    pool.failback = Failback::After(ms(10_000));
}

const fn active_standby(pool: &mut Pool) {
    active_active(pool);
    pool.linger = Some(ms(0));
}

const fn without_failback(pool: &mut Pool) {
    active_standby(pool);
    pool.failback = Failback::Manual;
}

/// A cluster, and the experience of the clients that had connections to one VIP at its start.
struct Story {
    script: Script,
    nodes: usize,
    vip: usize,
    owner: usize,
    has_moved: bool,
    has_run_hook: bool,
    has_closed_sockets: bool,
    has_reset_busy_clients: bool,
}

impl Story {
    fn new(options: &Options, site: Site, kind: impl Fn(&mut Pool)) -> Self {
        let Options { nodes, seed, available, tie_breaker, .. } = *options;
        println!("{nodes} nodes, seed {seed}, available {available:?}, {tie_breaker:?}, {site:?}");
        let mut script = Script::at_site(options, site);
        script.change_pools(kind);
        script.leave_connections_open();
        script.use_vips();
        Self {
            owner: script.server(0).unwrap(),
            script,
            nodes,
            vip: 0,
            has_moved: false,
            has_run_hook: false,
            has_closed_sockets: false,
            has_reset_busy_clients: false,
        }
    }

    /// A pair whose watched VIP is on a card without heartbeats.
    fn with_service_card(kind: impl Fn(&mut Pool)) -> Self {
        let mut story = Self::new(&Options { vips: 6, ..available_pair(1) }, MANAGED, kind);
        story.vip = SERVICE_VIP;
        story.owner = story.script.server(SERVICE_VIP).unwrap();
        story
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.script.run(ms(10));
            self.has_moved |= self.script.answering(self.vip).iter().any(|it| *it != self.owner);
            self.has_run_hook |= !self.script.runs_service(self.owner, self.vip);
            self.has_closed_sockets |= self.script.has_closed_sockets(self.owner, self.vip);
            self.has_reset_busy_clients |= !self.script.spares_connections(self.owner, self.vip);
        }
    }

    fn set_own_port(&mut self, port: Port, millis: u64) {
        self.script.set_port(self.owner, port);
        self.run(millis);
    }

    fn set_other_ports(&mut self, port: Port, millis: u64) {
        for node in (0..self.nodes).filter(|node| *node != self.owner) {
            self.script.set_port(node, port);
        }
        self.run(millis);
    }

    fn block_service_port(&mut self, is_blocked: bool, millis: u64) {
        self.script.block_port(self.owner, SERVICE_SEGMENT, is_blocked);
        self.run(millis);
    }

    /// All ports fail for five seconds, and that of the owner for `delay` milliseconds more.
    fn restart_switch(&mut self, port: Port, delay: u64) {
        self.set_own_port(port, 0);
        self.set_other_ports(port, 5_000);
        self.set_other_ports(Port::Forwarding, delay);
        self.set_own_port(Port::Forwarding, 15_000);
    }

    /// Moves the pool away from the node that the placement prefers.
    fn restart_owner(&mut self) {
        self.script.stop(self.owner, ms(7_000));
        self.script.run(ms(25_000));
        self.owner = self.script.server(self.vip).unwrap();
    }

    /// Runs until the owner has accepted another view, or for at most a second.
    fn await_view(&mut self) {
        let view = |script: &Script| Some(script.engine(self.owner)?.protocol().accepted()?.id());
        let before = view(&self.script);
        for _ in 0..50_000 {
            if view(&self.script) != before {
                return;
            }
            self.script.run(Duration::from_micros(20));
        }
    }

    /// Runs until the standby of a pair receives the owner's next heartbeat.
    fn await_heartbeat_of_owner(&mut self) {
        let name = self.script.engine(self.owner).unwrap().protocol().me().clone();
        let heard_at = |script: &Script| script.engine(1 - self.owner)?.protocol().heard_at(&name);
        let before = heard_at(&self.script);
        for _ in 0..1_000 {
            self.script.run(ms(1));
            if heard_at(&self.script) != before {
                return;
            }
        }
        panic!("no heartbeat arrives");
    }

    fn is_with_peer(&self) -> bool {
        self.script.server(self.vip).is_some_and(|server| server != self.owner)
    }

    #[track_caller]
    fn assert_idle_clients_survive(&self) {
        assert!(!self.has_closed_sockets, "the owner has closed its sockets");
        assert_eq!(self.script.server(self.vip), Some(self.owner));
    }
}

#[test]
fn switch_restart_closes_no_socket() {
    for (options, site) in sample(layouts(1)) {
        let mut story = Story::new(&options, site, active_active);
        story.restart_switch(Port::Down, 1_000);
        story.assert_idle_clients_survive();
    }
}

/// The second failback is minutes away, so the new owner has to forward the connections.
#[test]
fn idle_connections_outlast_a_damped_failback() {
    let mut story = Story::new(&trio(1), ONE_SWITCH, active_active);
    story.restart_switch(Port::Down, 1_000);
    story.restart_switch(Port::Down, 1_000);
    assert!(story.is_with_peer() && !story.has_closed_sockets);
    assert!(story.script.spares_connections(story.owner, 0));
}

fn assert_pool_waits(options: &Options, site: Site, port: Port, delay: u64) {
    let mut story = Story::new(options, site, without_failback);
    if options.seed % 2 == 1 {
        story.restart_owner();
    }
    story.restart_switch(port, delay);
    assert!(!story.has_moved, "{port:?}, {delay} ms late");
    story.assert_idle_clients_survive();
}

#[test]
fn pool_waits_again_when_the_link_returns() {
    for (options, site) in sample(layouts(1)) {
        assert_pool_waits(&options, site, Port::Down, 500);
    }
}

/// Heartbeats use another switch, so views follow each port. The owner's fails first, while the
/// standby's eligibility still has the interface.
#[test]
fn pool_outlasts_a_restart_of_the_service_switch() {
    for options in [available_pair(1), trio(1)] {
        let mut script = Script::new(&options);
        script.change_pools(without_failback);
        let owner = script.server(0).unwrap();
        for (is_owner, is_up, millis) in
            [(true, false, 20), (false, false, 5_000), (false, true, 500), (true, true, 5_000)]
        {
            for node in (0..options.nodes).filter(|node| (*node == owner) == is_owner) {
                script.set_carriers(node, is_up);
            }
            for elapsed in (0..millis).step_by(5) {
                script.run(ms(5));
                let mut standbys = (0..options.nodes).filter(|node| *node != owner);
                let has_moved = standbys.any(|node| script.runs_service(node, 0));
                assert!(!has_moved, "{elapsed} ms after owner {is_owner}, up {is_up}");
            }
        }
        assert_eq!(script.server(0), Some(owner));
    }
}

#[test]
fn pool_waits_again_when_the_quorum_returns() {
    for (seed, delay) in sample([(1, 2_500), (2, 500)]) {
        assert_pool_waits(&trio(seed), ONE_SWITCH, Port::Blocked, delay);
    }
}

/// With a second path, the owner needs up to half a second of the patience to prove its port.
#[test]
#[ignore = "long: repeats its story many times"]
fn pool_waits_for_any_late_port() {
    for (seed, delay) in (1..).zip([0, 50, 150, 300, 1_000, 2_000, 2_500, 2_500]) {
        for (options, site) in layouts(seed) {
            assert_pool_waits(&options, site, Port::Down, delay);
        }
        assert_pool_waits(&trio(seed), ONE_SWITCH, Port::Blocked, delay);
    }
}

/// The owner's port returns after a first fault, and fails again after each step of its rejoining.
/// The standbys have a full claim, so they would keep the pool.
fn assert_second_fault_moves_nothing(seed: u64, others: Port, first_fault: fn(&mut Story)) {
    for views in 1.. {
        let mut story = Story::new(&trio(seed), ONE_SWITCH, |pool| {
            without_failback(pool);
            pool.prefer = ["a", "b", "c"].map(|name| name.parse().unwrap()).into();
        });
        first_fault(&mut story);
        story.set_own_port(Port::Forwarding, 0);
        for _ in 0..views {
            story.await_view();
        }
        let has_rejoined = story.script.answering(story.vip) == [story.owner];
        story.set_other_ports(others, 0);
        story.set_own_port(Port::Blocked, 800);
        story.set_other_ports(Port::Forwarding, 0);
        story.set_own_port(Port::Forwarding, 4_000);
        assert!(!story.has_moved, "after {views} views, others {others:?}");
        story.assert_idle_clients_survive();
        if has_rejoined {
            return;
        }
    }
}

fn late_port(story: &mut Story) {
    story.set_own_port(Port::Down, 0);
    story.set_other_ports(Port::Down, 4_000);
    story.set_other_ports(Port::Forwarding, 500);
}

#[test]
fn rejoining_owner_may_lapse_again() {
    assert_second_fault_moves_nothing(1, Port::Forwarding, late_port);
}

#[test]
#[ignore = "long: repeats its story many times"]
fn two_short_faults_move_nothing() {
    for others in [Port::Forwarding, Port::Blocked] {
        assert_second_fault_moves_nothing(2, others, late_port);
        assert_second_fault_moves_nothing(1, others, |it| it.set_own_port(Port::Blocked, 1_000));
        assert_second_fault_moves_nothing(1, others, |story| {
            story.set_own_port(Port::Blocked, 500);
            story.set_other_ports(Port::Blocked, 700);
            story.set_other_ports(Port::Forwarding, 0);
        });
    }
}

/// The standby whose link returns first must not take the pool, only to lose it by a failback.
#[test]
fn preferred_standby_takes_over_directly() {
    for options in sample([trio(1), Options { available: Some(1), ..trio(1) }]) {
        for [early, late] in [[1, 2], [2, 1]] {
            let mut story = Story::new(&options, ONE_SWITCH, active_standby);
            story.set_own_port(Port::Down, 0);
            story.set_other_ports(Port::Down, 5_000);
            for step in [early, late] {
                story.script.set_port((story.owner + step) % 3, Port::Forwarding);
                story.run(400);
            }
            story.run(3_800);
            let successor = story.script.server(0);
            assert!(story.is_with_peer());
            story.run(12_000);
            assert_eq!(story.script.server(0), successor);
        }
    }
}

/// The owner dies with the switch, and the links of the others keep flapping.
#[test]
fn wait_restarts_once_in_an_outage() {
    for options in [trio(1), available_pair(1)] {
        let mut story = Story::new(&options, ONE_SWITCH, without_failback);
        story.script.kill(story.owner);
        for has_successor in [false, true] {
            story.set_other_ports(Port::Down, 4_000);
            story.set_other_ports(Port::Forwarding, 2_800);
            assert_eq!(story.is_with_peer(), has_successor);
        }
    }
}

#[test]
fn default_pool_waits_for_no_late_port() {
    for options in [trio(1), available_pair(1)] {
        let mut story = Story::new(&options, ONE_SWITCH, active_active);
        story.script.kill(story.owner);
        story.set_other_ports(Port::Down, 5_000);
        story.set_other_ports(Port::Forwarding, 1_000);
        assert!(story.is_with_peer());
    }
}

#[test]
fn sockets_await_a_near_failback() {
    for together in [true, false] {
        let mut story = Story::with_service_card(|pool| {
            active_standby(pool);
            pool.together = together;
        });
        story.block_service_port(true, 6_000);
        assert!(story.is_with_peer());
        story.block_service_port(false, 15_000);
        story.assert_idle_clients_survive();
    }
}

#[test]
fn sockets_close_once_the_port_forwards() {
    for failback in [Failback::Manual, Failback::After(ms(30_000))] {
        let mut story = Story::with_service_card(|pool| {
            active_standby(pool);
            pool.failback = failback;
        });
        story.block_service_port(true, 10_000);
        assert!(story.is_with_peer() && !story.has_closed_sockets);
        story.block_service_port(false, 4_000);
        assert!(story.has_closed_sockets);
    }
}

/// Spanning tree blocks the port for a while after its link has returned.
#[test]
fn sockets_close_once_the_link_works() {
    for (options, site) in sample(layouts(1)) {
        let mut story = Story::new(&options, site, without_failback);
        story.set_own_port(Port::Down, 6_000);
        story.set_own_port(Port::Blocked, 4_000);
        assert!(story.is_with_peer() && !story.has_closed_sockets);
        story.set_own_port(Port::Forwarding, 6_000);
        assert!(story.is_with_peer() && story.has_closed_sockets);
    }
}

#[test]
fn restarted_daemon_closes_what_a_crash_left() {
    let mut story = Story::new(&trio(1), ONE_SWITCH, without_failback);
    story.script.kill_daemon(story.owner, ms(1_000));
    story.run(8_000);
    assert!(story.is_with_peer() && story.has_closed_sockets);
}

#[test]
fn short_outage_runs_no_hook() {
    for (options, site) in sample(layouts(1).into_iter().filter(|(_, site)| !site.has_second_path))
    {
        for (own, others) in [
            (Port::Blocked, Port::Forwarding),
            (Port::Down, Port::Forwarding),
            (Port::Blocked, Port::Blocked),
            (Port::Down, Port::Down),
        ] {
            let mut story = Story::new(&options, site, active_standby);
            story.set_other_ports(others, 0);
            story.set_own_port(own, 1_000);
            story.set_other_ports(Port::Forwarding, 0);
            story.set_own_port(Port::Forwarding, 5_000);
            assert!(!story.has_moved, "{own:?}, others {others:?}");
            assert!(!story.has_run_hook, "{own:?}, others {others:?}");
        }
    }
}

/// Heartbeats pass before the kernel reports the link. The first ones say that the owner has none.
#[test]
fn late_link_event_ends_no_patience() {
    for delay in [20, 60] {
        let mut story = Story::new(&available_pair(1), ONE_SWITCH, active_standby);
        story.script.set_carriers(story.owner, false);
        story.set_own_port(Port::Down, 1_000);
        story.set_own_port(Port::Forwarding, 0);
        story.await_heartbeat_of_owner();
        story.run(delay);
        story.script.set_carriers(story.owner, true);
        story.run(3_000);
        assert!(!story.has_moved && !story.has_run_hook, "{delay} ms");
    }
}

/// The former owner must not start its VIPs between the return of its link and the first heartbeat.
#[test]
fn returning_link_starts_no_stale_instance() {
    for options in [available_pair(1), Options { available: Some(1), ..trio(1) }] {
        let mut story = Story::new(&options, ONE_SWITCH, active_standby);
        story.set_own_port(Port::Down, 8_000);
        story.set_own_port(Port::Forwarding, 0);
        for _ in 0..2_000 {
            story.script.run(ms(1));
            assert!(!story.script.runs_service(story.owner, story.vip));
        }
    }
}

#[test]
fn returning_owner_serves_without_a_successor() {
    let mut story = Story::new(&available_pair(1), ONE_SWITCH, active_standby);
    story.set_other_ports(Port::Down, 0);
    story.set_own_port(Port::Down, 8_000);
    story.set_own_port(Port::Forwarding, 1_000);
    assert_eq!(story.script.answering(story.vip), [story.owner]);
}

#[test]
fn orders_and_checks_close_sockets_at_once() {
    let causes: [fn(&mut Script, usize); 2] =
        [|script, node| script.set_drained(node, true), Script::break_service];
    for cause in causes {
        let mut story = Story::new(&available_pair(1), ONE_SWITCH, active_standby);
        cause(&mut story.script, story.owner);
        story.run(300);
        assert!(story.has_closed_sockets);
    }
}

#[test]
fn failback_closes_the_sockets_of_the_standby() {
    let mut story = Story::new(&available_pair(1), ONE_SWITCH, active_standby);
    story.set_own_port(Port::Down, 6_000);
    story.set_own_port(Port::Forwarding, 11_000);
    story.assert_idle_clients_survive();
    assert!(story.script.has_closed_sockets(1 - story.owner, 0));
}

#[test]
fn former_primary_closes_without_a_link() {
    let mut story = Story::new(&trio(1), TWO_PATHS, |pool| {
        active_standby(pool);
        pool.single_instance = true;
    });
    story.set_own_port(Port::Down, 3_500);
    assert!(story.has_closed_sockets);
}

#[test]
fn reloaded_addresses_move_nothing() {
    for kind in [active_active, active_standby] {
        let mut story = Story::new(&available_pair(1), ONE_SWITCH, kind);
        for (are_present, millis) in [(false, 20), (true, 2_000), (false, 900), (true, 2_000)] {
            story.script.set_addresses(story.owner, are_present);
            story.run(millis);
        }
        assert!(!story.has_moved && !story.has_closed_sockets);
        story.script.set_addresses(story.owner, false);
        story.run(1_200);
        assert!(story.is_with_peer());
    }
}

#[test]
fn busy_connections_outlast_a_short_loss_of_link() {
    for (options, site) in sample(layouts(1)) {
        let mut story = Story::new(&options, site, active_active);
        story.set_own_port(Port::Down, 1_000);
        story.set_own_port(Port::Forwarding, 15_000);
        assert!(!story.has_reset_busy_clients);
        story.assert_idle_clients_survive();
    }
}

#[test]
fn lost_link_resets_clients_after_the_patience() {
    for site in [ONE_SWITCH, TWO_PATHS] {
        let mut story = Story::new(&trio(1), site, active_active);
        story.set_own_port(Port::Down, 2_700);
        assert!(story.is_with_peer() && !story.has_reset_busy_clients);
        story.run(800);
        assert!(story.has_reset_busy_clients && !story.has_closed_sockets);
    }
}

/// A standby that misses heartbeats on its first path may still reach the clients, as on another
/// VLAN of the same card.
#[test]
fn cut_off_standby_remains_the_last_resort() {
    let mut story = Story::new(&trio(1), TWO_PATHS, active_standby);
    let [standby, third] = [1, 2].map(|step| (story.owner + step) % 3);
    story.script.set_drained(third, true);
    story.script.set_port(standby, Port::Blocked);
    story.script.run(ms(5_000));
    story.script.set_drained(story.owner, true);
    story.script.run(ms(10_000));
    assert_eq!(story.script.owner(0), Some(standby));
}
