//! Everyday faults under the simulator's verdict on availability.

use std::time::Duration;

use rendezvip_core::manifest::desired::{Failback, IfAllFail, TieBreaker};
use rendezvip_core::sim::{Breach, Excuse, Faults, Options, Port, Script, Site, run};

const MANAGED: Site =
    Site { has_management_network: true, has_second_path: false, has_gateway: true };

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn strict_pair(seed: u64) -> Options {
    let tie_breaker = Some(TieBreaker::Git);
    Options { nodes: 2, vips: 4, seed, tie_breaker, available: Some(0), ..Options::default() }
}

/// A cluster in which one node has all VIPs, and that node. With an odd seed, the node that
/// placement prefers has restarted and is only a spare.
fn with_standby(options: &Options, site: Site) -> (Script, usize) {
    let mut script = Script::at_site(options, site);
    script.change_pools(|pool| {
        pool.together = true;
        pool.failback = Failback::Manual;
    });
    let preferred = script.owner(0).unwrap();
    let restarted = if options.seed % 2 == 1 { preferred } else { (preferred + 1) % options.nodes };
    script.stop(restarted, ms(7_000));
    script.run(ms(25_000));
    script.demand_availability();
    let owner = script.server(0).unwrap();
    (script, owner)
}

#[track_caller]
fn assert_clean(script: Script) {
    let report = script.finish();
    assert!(report.is_clean(), "{:?} {:?}", report.breaches, report.violations);
}

fn assert_leaves_dead_port(options: &Options, site: Site) {
    let (mut script, owner) = with_standby(options, site);
    script.set_port(owner, Port::Blocked);
    script.run(ms(3_500));
    assert_eq!(script.server(0), Some(1 - owner), "seed {}, {site:?}", options.seed);
    script.set_port(owner, Port::Forwarding);
    script.run(ms(10_000));
    assert_clean(script);
}

/// The seeds have git servers whose pushes take from 4 ms to a second.
#[test]
fn host_with_dead_port_loses_the_tie() {
    for seed in 1..=20 {
        assert_leaves_dead_port(&strict_pair(seed), Site { has_gateway: seed > 10, ..MANAGED });
    }
}

#[test]
fn dead_port_hands_over_by_second_path() {
    for seed in 1..=4 {
        let site = Site { has_second_path: true, has_gateway: seed > 2, ..MANAGED };
        assert_leaves_dead_port(&strict_pair(seed), site);
        let available = Options { available: Some(1), tie_breaker: None, ..strict_pair(seed) };
        assert_leaves_dead_port(&available, site);
    }
}

#[test]
fn dead_switch_moves_nothing() {
    for seed in 1..=8 {
        let site = Site { has_second_path: seed > 4, ..MANAGED };
        let (mut script, owner) = with_standby(&strict_pair(seed), site);
        for port in [Port::Blocked, Port::Forwarding] {
            script.set_port(0, port);
            script.set_port(1, port);
            script.run(ms(12_000));
            assert_eq!(script.owner(0), Some(owner), "seed {seed}, {port:?}");
            assert_eq!(script.is_ready(owner), port == Port::Forwarding, "seed {seed}");
        }
        assert_clean(script);
    }
}

#[test]
fn vips_return_with_the_switch() {
    for seed in 1..=6 {
        let options = Options { nodes: 3, ..strict_pair(seed) };
        let mut script = Script::at_site(&options, MANAGED);
        script.demand_availability();
        let before = [0, 1, 2, 3].map(|index| script.server(index));
        for (port, wait) in [(Port::Down, ms(2_000 + seed * 17)), (Port::Forwarding, ms(250))] {
            for node in 0..3 {
                script.set_port(node, port);
            }
            script.run(wait);
        }
        assert_eq!([0, 1, 2, 3].map(|index| script.server(index)), before, "seed {seed}");
        assert_clean(script);
    }
}

/// Silences between one and two seconds fail the check on only some of the nodes.
#[test]
fn silent_provider_moves_nothing() {
    for (nodes, if_all_fail) in
        [(2, IfAllFail::TakeOver), (2, IfAllFail::Keep), (3, IfAllFail::Keep)]
    {
        let mut script = Script::at_site(&Options { nodes, ..strict_pair(1) }, MANAGED);
        script.change_pools(|pool| pool.if_all_fail = if_all_fail);
        script.demand_availability();
        for span in [1_300, 1_500, 1_700, 2_500, 4_500, 4_500] {
            script.blip(ms(span));
            script.run(ms(10_000));
        }
        assert_clean(script);
    }
}

/// The script blocks a port that heartbeats do not need, which the nodes cannot notice.
#[test]
fn long_outage_fails_the_run() {
    let (mut script, owner) = with_standby(&strict_pair(1), MANAGED);
    script.block_port(owner, 0);
    script.run(ms(20_000));
    assert!(script.finish().breaches.iter().any(|(kind, _)| *kind == Breach::Unavailable));
}

#[test]
fn missing_git_server_excuses_an_outage() {
    let (mut script, owner) = with_standby(&strict_pair(1), MANAGED);
    script.cut_from_git(1 - owner);
    script.kill(owner);
    script.run(ms(20_000));
    let report = script.finish();
    assert_eq!(report.breaches, []);
    assert_eq!(Vec::from_iter(report.excused.into_keys()), [Excuse::GitDown]);
}

#[test]
fn pairs_serve_through_everyday_faults() {
    for seed in 1..=5 {
        let span = Duration::from_secs(360);
        let report =
            run(&Options { nodes: 2, seed, span, faults: Faults::Everyday, ..Options::default() });
        assert!(
            report.is_clean(),
            "replay: rendezvip simulate --nodes 2 --faults everyday --hours 0.1 --seed {seed}"
        );
    }
}
