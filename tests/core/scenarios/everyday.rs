//! Everyday faults under the simulator's verdict on availability.

use std::time::Duration;

use rendezvip_manifest::desired::{Failback, IfAllFail, TieBreaker};
use rendezvip_sim::{Excuse, Faults, Firewall, Options, Port, Script, Site, run};
use rendezvip_types::name::NodeName;

use crate::sweep::sample;

pub(crate) const MANAGED: Site =
    Site { has_management_network: true, has_second_path: false, has_gateway: true };

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn strict_pair(seed: u64) -> Options {
    let tie_breaker = Some(TieBreaker::Git);
    Options { nodes: 2, vips: 4, seed, tie_breaker, available: Some(0), ..Options::default() }
}

pub(crate) fn available_pair(seed: u64) -> Options {
    Options { available: Some(1), tie_breaker: None, ..strict_pair(seed) }
}

/// A cluster in which one node has all VIPs, and that node. With an odd seed, the node that
/// placement prefers has restarted and is only a spare.
pub(crate) fn with_standby(options: &Options, site: Site) -> (Script, usize) {
    let mut script = Script::at_site(options, site);
    script.change_pools(|pool| {
        pool.together = true;
        pool.failback = Failback::Manual;
    });
    let preferred = script.owner(0).unwrap();
    let restarted = if options.seed % 2 == 1 { preferred } else { (preferred + 1) % options.nodes };
    script.stop(restarted, ms(7_000));
    script.run(ms(25_000));
    script.use_vips();
    let owner = script.server(0).unwrap();
    (script, owner)
}

fn assert_leaves_dead_port(options: &Options, site: Site) {
    let (mut script, owner) = with_standby(options, site);
    script.set_port(owner, Port::Blocked);
    script.run(ms(3_500));
    assert_eq!(script.server(0), Some(1 - owner), "seed {}, {site:?}", options.seed);
    script.set_port(owner, Port::Forwarding);
    script.run(ms(10_000));
}

/// The seeds have git servers whose pushes take from 4 ms to a second.
#[test]
fn host_with_dead_port_loses_the_tie() {
    for seed in sample(1..=20) {
        assert_leaves_dead_port(&strict_pair(seed), Site { has_gateway: seed > 10, ..MANAGED });
    }
}

#[test]
fn dead_port_hands_over_by_second_path() {
    for seed in sample(1..=4) {
        let site = Site { has_second_path: true, has_gateway: seed > 2, ..MANAGED };
        assert_leaves_dead_port(&strict_pair(seed), site);
        assert_leaves_dead_port(&available_pair(seed), site);
    }
}

#[test]
fn dead_switch_moves_nothing() {
    for seed in sample(1..=8) {
        let site = Site { has_second_path: seed > 4, ..MANAGED };
        let (mut script, owner) = with_standby(&strict_pair(seed), site);
        for port in [Port::Blocked, Port::Forwarding] {
            script.set_port(0, port);
            script.set_port(1, port);
            script.run(ms(12_000));
            assert_eq!(script.owner(0), Some(owner), "seed {seed}, {port:?}");
            assert_eq!(script.is_ready(owner), port == Port::Forwarding, "seed {seed}");
        }
    }
}

#[test]
fn vips_return_with_the_switch() {
    for seed in sample(1..=6) {
        let options = Options { nodes: 3, ..strict_pair(seed) };
        let mut script = Script::at_site(&options, MANAGED);
        script.use_vips();
        let before = [0, 1, 2, 3].map(|index| script.server(index));
        for (port, wait) in [(Port::Down, ms(2_000 + seed * 17)), (Port::Forwarding, ms(250))] {
            for node in 0..3 {
                script.set_port(node, port);
            }
            script.run(wait);
        }
        assert_eq!([0, 1, 2, 3].map(|index| script.server(index)), before, "seed {seed}");
    }
}

/// The hosts have no link left, so their eligibility would be empty before their leases end.
#[test]
fn switch_restart_needs_no_probes() {
    for seed in sample(1..=12) {
        let mut script = Script::at_site(&Options { nodes: 3, ..strict_pair(seed) }, MANAGED);
        for node in 0..3 {
            script.unplug(node, 1);
        }
        script.run(ms(2_000 + seed * 9));
        let before = [0, 1, 2, 3].map(|index| script.server(index));
        for (port, wait) in [(Port::Down, ms(2_000)), (Port::Forwarding, ms(250))] {
            for node in 0..3 {
                script.set_port(node, port);
            }
            script.run(wait);
        }
        assert_eq!([0, 1, 2, 3].map(|index| script.server(index)), before, "seed {seed}");
    }
}

/// The clients have followed the peer, which dies before the two nodes hear each other again.
#[test]
fn returning_port_wins_its_clients_back() {
    for has_gateway in [true, false] {
        let (mut script, owner) = with_standby(&available_pair(1), Site { has_gateway, ..MANAGED });
        script.set_port(owner, Port::Blocked);
        script.run(ms(5_000));
        script.kill(1 - owner);
        script.set_port(owner, Port::Forwarding);
        script.run(ms(3_500));
        assert_eq!(script.server(0), Some(owner), "gateway: {has_gateway}");
    }
}

/// The survivor has its peer's vote or the ticket. Only its own lost carrier excuses an outage.
#[test]
fn survivor_needs_no_git_server() {
    for is_planned in [true, false] {
        let (mut script, owner) = with_standby(&strict_pair(1), MANAGED);
        if is_planned {
            script.cut_from_git(owner);
            script.stop(1 - owner, ms(60_000));
        } else {
            script.kill(1 - owner);
        }
        script.run(ms(6_000));
        script.cut_from_git(owner);
        script.set_port(owner, Port::Down);
        script.run(ms(3_000));
        script.set_port(owner, Port::Forwarding);
        script.run(ms(20_000));
        assert_eq!(Vec::from_iter(script.report().excused.into_keys()), [Excuse::NoHost]);
    }
}

/// With `failback: manual`, the former owner withholds the interface whose link it had lost.
#[test]
fn returned_link_replaces_a_dead_port() {
    let options = Options { vips: 6, ..strict_pair(1) };
    let (mut script, first) = with_standby(&options, Site { has_second_path: true, ..MANAGED });
    for port in [Port::Down, Port::Forwarding] {
        script.set_port(first, port);
        script.run(ms(5_000));
    }
    assert_eq!(script.server(0), Some(1 - first));
    script.set_port(1 - first, Port::Blocked);
    script.run(ms(2_000));
    assert_eq!(script.server(0), Some(first));
}

/// The fifth VIP is on the second segment, so beacons arrive there while the port is late.
#[test]
fn beacons_cause_no_failback() {
    for seed in sample(1..=4) {
        let mut script = Script::at_site(&Options { vips: 6, ..available_pair(seed) }, MANAGED);
        script.change_pools(|pool| pool.failback = Failback::Manual);
        script.use_vips();
        let first = script.server(4).unwrap();
        for port in [Port::Down, Port::Blocked, Port::Forwarding] {
            script.set_port(first, port);
            script.run(ms(4_000));
            let servers = [0, 1, 2, 3, 5].map(|index| script.server(index));
            assert_eq!(servers, [Some(1 - first); 5], "seed {seed}, {port:?}");
        }
    }
}

#[test]
fn dead_port_makes_no_successor() {
    let (mut script, owner) =
        with_standby(&strict_pair(1), Site { has_second_path: true, ..MANAGED });
    assert!(script.may_stop(owner));
    script.set_port(1 - owner, Port::Blocked);
    script.run(ms(3_000));
    assert!(!script.may_stop(owner));
}

/// The restarted node is a spare, and owns the VIPs for which its peer has no link.
#[test]
fn failing_spare_attracts_no_vips() {
    let site = Site { has_second_path: true, ..MANAGED };
    let mut script = Script::at_site(&Options { vips: 6, ..strict_pair(1) }, site);
    script.change_pools(|pool| pool.failback = Failback::Manual);
    let spare = script.owner(4).unwrap();
    script.stop(spare, ms(7_000));
    script.run(ms(15_000));
    script.set_port(1 - spare, Port::Down);
    script.run(ms(200));
    script.set_port(1 - spare, Port::Forwarding);
    script.run(ms(5_000));
    assert_eq!([script.owner(0), script.owner(4)], [Some(spare), Some(1 - spare)]);
    script.blip(ms(5_000));
    script.run(ms(10_000));
    assert_eq!(script.owner(4), Some(1 - spare));
}

#[test]
fn survivor_keeps_vips_despite_its_check() {
    let (mut script, owner) = with_standby(&available_pair(1), MANAGED);
    script.change_pools(|pool| pool.if_all_fail = IfAllFail::Keep);
    script.kill(owner);
    script.run(ms(2_000));
    script.break_service(1 - owner);
    script.run(ms(2_000));
    assert_eq!(script.server(0), Some(1 - owner));
}

#[test]
fn waking_behind_a_dead_port_causes_no_failback() {
    let (mut script, owner) = with_standby(&available_pair(2), MANAGED);
    script.pause(owner, ms(700));
    script.set_port(owner, Port::Blocked);
    script.run(ms(6_000));
    script.set_port(owner, Port::Forwarding);
    script.run(ms(5_000));
    assert_eq!(script.server(0), Some(1 - owner));
}

#[test]
fn owner_with_long_lease_beats_deaf_standby() {
    let (mut script, _) = with_standby(&strict_pair(1), MANAGED);
    script.change_pools(|pool| pool.linger = Some(Duration::ZERO));
    let owner = script.server(0).unwrap();
    lengthen_lease(&mut script, owner);
    // The restart leaves the standby with the shortest lease.
    script.stop(1 - owner, ms(7_000));
    script.run(ms(20_000));
    script.set_firewall(1 - owner, Some(Firewall::Heartbeats));
    script.run(ms(8_000));
    assert_eq!(script.server(0), Some(owner));
}

#[test]
fn standby_with_long_lease_beats_dead_port() {
    let (mut script, _) = with_standby(&strict_pair(1), MANAGED);
    let owner = script.server(0).unwrap();
    lengthen_lease(&mut script, 1 - owner);
    // The owner forgets the stalls in a restart, and then gets the VIPs back.
    script.stop(owner, ms(7_000));
    script.change_pools(|pool| {
        pool.prefer = vec![NodeName::new(["a", "b"][owner]).unwrap()];
        pool.failback = Failback::After(Duration::ZERO);
    });
    assert_eq!(script.server(0), Some(owner));
    script.set_port(owner, Port::Blocked);
    script.run(ms(6_000));
    assert_eq!(script.server(0), Some(1 - owner));
}

/// Both daemons have just started, so only the replies of neighbours tell them apart.
#[test]
fn late_port_after_power_failure_moves_nothing() {
    for late in 0..2 {
        let (mut script, _) = with_standby(&available_pair(1), MANAGED);
        script.set_port(late, Port::Blocked);
        script.power_cycle(0, ms(3_000));
        script.power_cycle(1, ms(3_000));
        script.run(ms(12_000));
        script.set_port(late, Port::Forwarding);
        script.run(ms(5_000));
        assert_eq!(script.server(0), Some(1 - late));
    }
}

/// Gives the node a long lease, by pauses.
pub(crate) fn lengthen_lease(script: &mut Script, node: usize) {
    for _ in 0..4 {
        script.pause(node, ms(1_800));
        script.run(ms(70_000));
    }
}

/// A node waits for its longest lease after a boot, and so misses the view without it.
#[test]
fn long_lease_causes_no_failback() {
    for seed in sample(1..=2) {
        let (mut script, first) = with_standby(&strict_pair(seed), MANAGED);
        lengthen_lease(&mut script, first);
        let owner = script.server(0).unwrap();
        script.power_cycle(owner, ms(8_000));
        script.run(ms(20_000));
        assert_eq!(script.server(0), Some(1 - owner), "seed {seed}");
    }
}

/// A standby with a long lease claims the ticket late. That time is part of the patience.
#[test]
fn patience_includes_a_late_claim() {
    let (mut script, owner) = with_standby(&strict_pair(4), MANAGED);
    lengthen_lease(&mut script, 1 - owner);
    script.change_pools(|pool| pool.linger = Some(Duration::ZERO));
    script.kill(owner);
    script.run(ms(3_300));
    assert_eq!(script.server(0), Some(1 - owner));
}

/// Silences between one and two seconds fail the check on only some of the nodes.
#[test]
fn silent_provider_moves_nothing() {
    for (nodes, if_all_fail) in
        sample([(2, IfAllFail::TakeOver), (2, IfAllFail::Keep), (3, IfAllFail::Keep)])
    {
        let mut script = Script::at_site(&Options { nodes, ..strict_pair(1) }, MANAGED);
        script.change_pools(|pool| pool.if_all_fail = if_all_fail);
        script.use_vips();
        for span in [1_300, 1_500, 1_700, 2_500, 4_500, 4_500] {
            script.blip(ms(span));
            script.run(ms(10_000));
        }
    }
}

#[test]
fn missing_git_server_excuses_an_outage() {
    let (mut script, owner) = with_standby(&strict_pair(1), MANAGED);
    script.cut_from_git(1 - owner);
    script.kill(owner);
    script.run(ms(20_000));
    assert_eq!(Vec::from_iter(script.report().excused.into_keys()), [Excuse::GitDown]);
}

/// If the server fails just after it has answered the winner's read, the release may have arrived.
/// The peer may then have won, so the node must wait. If it fails earlier, the node keeps its win.
#[test]
fn unanswered_release_ends_the_win() {
    for is_read_answered in [true, false] {
        let (mut script, winner) = with_standby(&strict_pair(1), MANAGED);
        script.kill(1 - winner);
        script.run(ms(5_000));
        if !is_read_answered {
            script.cut_from_git(winner);
        }
        script.set_drained(winner, true);
        script.run(ms(1));
        script.cut_from_git(winner);
        script.run(ms(5_000));
        script.set_drained(winner, false);
        script.run(ms(20_000));
        assert_eq!(script.is_reachable(0), !is_read_answered);
        assert_eq!(script.report().excused.contains_key(&Excuse::GitDown), is_read_answered);
    }
}

/// A drained node asks for no vote. Its drain and its peer's exit fall between two of the judge's
/// probes.
#[test]
fn drained_survivor_needs_the_git_server() {
    let (mut script, owner) = with_standby(&strict_pair(1), MANAGED);
    script.cut_from_git(1 - owner);
    script.stop(owner, ms(60_000));
    script.run(ms(1));
    for is_drained in [true, false] {
        script.set_drained(1 - owner, is_drained);
        script.run(ms(15_000));
    }
    assert!(script.report().excused.contains_key(&Excuse::GitDown));
}

#[test]
fn pairs_serve_through_everyday_faults() {
    for seed in sample(1..=5) {
        let span = Duration::from_secs(360);
        let report =
            run(&Options { nodes: 2, seed, span, faults: Faults::Everyday, ..Options::default() });
        assert!(
            report.is_clean(),
            "replay: rendezvip simulate --nodes 2 --faults everyday --hours 0.1 --seed {seed}"
        );
    }
}

/// The node keeps its carrier, so only its peers show it that the fault has ended.
#[test]
fn failback_delay_begins_after_a_cut() {
    for (nodes, cut) in sample([(2, 15_000), (3, 6_000), (3, 15_000)]) {
        let mut script = Script::at_site(&Options { nodes, ..strict_pair(1) }, MANAGED);
        script.change_pools(|pool| pool.failback = Failback::After(ms(10_000)));
        let owner = script.server(0).unwrap();
        script.set_port(owner, Port::Blocked);
        script.run(ms(cut));
        script.set_port(owner, Port::Forwarding);
        script.run(ms(9_500));
        assert_ne!(script.server(0), Some(owner), "{nodes} nodes, {cut} ms");
        script.run(ms(2_000));
        assert_eq!(script.server(0), Some(owner), "{nodes} nodes, {cut} ms");
    }
}

/// A majority stops, at once or one by one, and returns at once or much later.
#[test]
fn stopped_quorum_interrupts_no_available_vip() {
    for nodes in sample([3, 5]) {
        for (interval, down) in [(0, 100), (0, 8_000), (1_000, 8_000)] {
            let mut script = Script::at_site(&Options { nodes, ..available_pair(1) }, MANAGED);
            script.change_pools(|pool| pool.prefer = vec![NodeName::new("a").unwrap()]);
            for node in nodes / 2..nodes {
                script.run(ms(interval));
                script.stop(node, ms(down));
            }
            for millis in 0..15_000 {
                script.run(ms(1));
                let case = (nodes, interval, down);
                assert!(script.answering(0).contains(&0), "{case:?} after {millis} ms");
            }
            assert_eq!(script.server(0), Some(0));
        }
    }
}

/// Node 0 keeps its long lease for the sake of its strict VIPs. The lease of node 1 ends during the
/// cut, so the first view after it lacks that node's eligibility.
#[test]
fn longer_lease_takes_no_shared_pool() {
    let options = Options { vips: 6, available: Some(2), ..available_pair(1) };
    let mut script = Script::at_site(&options, MANAGED);
    lengthen_lease(&mut script, 0);
    // The stalls have lengthened both leases. Node 1 forgets them with its disk.
    script.reinstall(1, ms(5_000));
    script.run(ms(60_000));
    for node in 0..2 {
        // `resume` ends the damping that the stalls have caused.
        script.set_drained(node, false);
    }
    script.run(ms(15_000));
    script.change_pools(|pool| pool.failback = Failback::Manual);
    script.use_vips();
    let available_servers = |script: &Script| [1, 3, 5].map(|index| script.server(index));
    assert_eq!(available_servers(&script), [Some(1), Some(0), Some(1)]);
    script.set_port(0, Port::Blocked);
    script.run(ms(300));
    script.set_port(0, Port::Forwarding);
    script.run(ms(5_000));
    assert_eq!(available_servers(&script), [Some(1), Some(0), Some(1)]);
}
