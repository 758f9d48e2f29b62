//! The open faults of docs/internals/evidence.md. Each test asserts that its fault still occurs.
//!
//! A fix makes its test fail. Then assert the right behaviour, move the test to the file of its
//! subject, and update that page.

use std::time::Duration;

use rendezvip_manifest::desired::{Failback, Partition};
use rendezvip_sim::{Breach, Finding, Firewall, Options, Port, Script, Site};
use rendezvip_types::time::Instant;

use crate::everyday::{MANAGED, available_pair, ms, strict_pair, with_standby};
use crate::lan::{Lan, MORE, VIPS, WEB, generation_of, generation_with};
use crate::stale_owners::{available_trio, interrupt_links, with_stale_owner};

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Node 1 serves the client first, but gets no request from it. Only a gateway would show the node
/// that its port forwards.
#[test]
fn two_late_ports_move_vips_without_a_gateway() {
    for (has_gateway, final_owner) in [(true, 1), (false, 0)] {
        let options = Options { vips: 6, ..available_pair(1) };
        let mut script = Script::at_site(&options, Site { has_gateway, ..MANAGED });
        script.change_pools(|pool| pool.failback = Failback::Manual);
        for (node, down) in [(1, seconds(3)), (0, seconds(9))] {
            script.power_cycle(node, down);
            script.set_port(node, Port::Blocked);
        }
        script.run(ms(6_010));
        script.set_port(1, Port::Forwarding);
        script.run(seconds(11));
        assert_eq!(script.server(0), Some(1));
        script.set_port(0, Port::Forwarding);
        script.run(seconds(5));
        assert_eq!(script.server(0), Some(final_owner), "gateway: {has_gateway}");
        if !has_gateway {
            script.expect(Finding::NeedlessMove);
        }
    }
}

/// The owner has to read the standby's trial ticket before it can claim. With this seed, a request
/// to the git server takes a second.
#[test]
fn deaf_standby_wins_after_its_trial() {
    let (mut script, owner) = with_standby(&strict_pair(1631), MANAGED);
    let standby = 1 - owner;
    script.power_cycle(standby, seconds(5));
    script.run(seconds(6));
    let has_made_trial = |script: &Script| {
        let protocol = script.engine(standby).unwrap().protocol();
        protocol.tie().armed(Instant::ZERO).is_ok()
    };
    while !has_made_trial(&script) {
        script.run(ms(10));
    }
    script.set_firewall(standby, Some(Firewall::Heartbeats));
    script.run(seconds(10));
    assert_eq!(script.owner(0), Some(standby));
    script.expect(Finding::NeedlessMove);
}

/// Node 1 withholds its first interface to prevent a failback of the single-instance pool. It has
/// to offer that interface again when the other pool needs it.
#[test]
fn pause_ends_the_wait_of_a_link() {
    for (together, final_owner) in [(true, 0), (false, 1)] {
        let options = Options { vips: 6, available: Some(2), ..strict_pair(1) };
        let mut script = Script::at_site(&options, Site { has_second_path: true, ..MANAGED });
        script.change_pools(|pool| {
            if pool.partition == Partition::Strict {
                pool.single_instance = true;
                pool.failback = Failback::Manual;
                pool.together = together;
                pool.prefer = vec!["b".parse().unwrap()];
            }
        });
        assert_eq!(script.server(0), Some(1));
        for port in [Port::Down, Port::Forwarding] {
            script.set_port(1, port);
            script.run(seconds(12));
        }
        assert_eq!(script.server(0), Some(0));
        script.pause(0, ms(1_500));
        script.run(seconds(10));
        assert_eq!(script.server(0), Some(final_owner), "together: {together}");
        if !together {
            script.expect(Breach::Unexplained);
            script.expect(Breach::Impatient);
            script.expect(Breach::EarlyHook);
            script.expect_open_fault("pause_ends_the_wait_of_a_link");
        }
    }
}

/// Earlier pauses have lengthened the lease, and with it the time that the owner needs to rejoin.
#[test]
fn slow_rejoin_runs_a_hook_within_the_patience() {
    let pause: fn(&mut Script, usize, Duration) = Script::pause;
    for (nodes, fault) in [(2, pause), (5, |script, _, span| script.hiccup(span))] {
        let mut script = Script::new(&Options { nodes, tie_breaker: None, ..strict_pair(1) });
        script.change_pools(|pool| {
            pool.single_instance = true;
            pool.together = true;
            pool.failback = Failback::Manual;
        });
        let owner = script.owner(0).unwrap();
        for _ in 0..4 {
            script.pause(owner, ms(400));
            script.run(seconds(3));
        }
        for span in [2_050, 2_550] {
            fault(&mut script, owner, ms(span));
            script.run(seconds(6));
        }
        // The paused owner of a pair is back in time.
        if nodes > 2 {
            script.expect(Breach::EarlyHook);
            script.expect_open_fault("slow_rejoin_runs_a_hook_within_the_patience");
        }
    }
}

/// Node 0 boots first, and cannot know that its port passes nothing. VIP 0 is strict, and VIP 1 is
/// `available`.
#[test]
fn winner_behind_a_late_port_takes_available_vips() {
    let options = Options { available: Some(2), ..strict_pair(1) };
    let mut script = Script::at_site(&options, Site { has_gateway: false, ..MANAGED });
    script.change_pools(|pool| pool.failback = Failback::Manual);
    script.power_cycle(0, seconds(3));
    script.power_cycle(1, seconds(4));
    script.set_port(0, Port::Blocked);
    script.run(seconds(15));
    assert_eq!((script.owner(0), script.server(1)), (Some(0), Some(1)));
    script.set_port(0, Port::Forwarding);
    script.run(seconds(6));
    assert_eq!(script.server(1), Some(0));
    script.expect(Finding::NeedlessMove);
}

/// Nodes without a quorum place `available` VIPs among themselves. Only a pair compares which of
/// them has served a VIP meanwhile.
#[test]
fn link_returns_without_a_quorum_and_moves_vips() {
    for (has_quorum, final_owner) in [(true, 1), (false, 0)] {
        let mut script = Script::at_site(&Options { nodes: 3, ..available_pair(1) }, MANAGED);
        script.change_pools(|pool| {
            pool.failback = Failback::Manual;
            pool.prefer = vec!["a".parse().unwrap()];
        });
        if !has_quorum {
            script.kill(2);
            script.expect(Finding::NeedlessMove);
        }
        script.run(seconds(5));
        script.set_port(0, Port::Down);
        script.run(seconds(2));
        assert_eq!(script.server(0), Some(1));
        script.set_port(0, Port::Forwarding);
        script.run(seconds(5));
        assert_eq!(script.server(0), Some(final_owner), "quorum: {has_quorum}");
    }
}

/// Three nodes replace the only voter. Until node 3 has written that the change is complete, its
/// lease needs node 0, which the others no longer keep in their view.
#[test]
fn slow_disk_loses_its_lease_in_a_change() {
    for (is_slow, keeps_lease) in [(false, true), (true, false)] {
        let mut lan = Lan::serving_among(4, &generation_of(1, &MORE[..1]));
        lan.load(&generation_of(2, &MORE[1..4]));
        // The change is complete within milliseconds, so only short steps can interrupt it.
        let step = Duration::from_micros(100);
        let mut waited = Duration::ZERO;
        while lan.on_disk(3).configuration.as_ref().is_none_or(|voters| voters.next.is_none()) {
            assert!(waited < seconds(20), "node 3 never wrote the change");
            lan.run(step);
            waited += step;
        }
        lan.fill_disk(3, is_slow);
        lan.run(ms(200));
        assert!(lan.report(3).lease);
        lan.run(seconds(1));
        assert_eq!(lan.report(3).lease, keeps_lease, "slow: {is_slow}");
    }
}

/// Node 3 is declared but no voter. It stops when it hears a lease, before the voters can start the
/// VIPs or admit it.
#[test]
fn returning_voter_interrupts_a_lone_newcomer() {
    let pool = WEB.replace("]}", "], partition: available}");
    let mut lan = Lan::formed_among(4, &generation_with(1, &MORE[..4], &pool));
    lan.load(&generation_with(2, &MORE[..3], &pool));
    lan.run(seconds(5));
    lan.kill(1);
    lan.kill(2);
    lan.run(seconds(1));
    let replaced = generation_with(3, &MORE[3..4], &pool);
    lan.load(&replaced);
    lan.run(seconds(20));
    assert_eq!(lan.held[3].len(), VIPS);

    lan.gap = Duration::ZERO;
    lan.boot(1, &replaced);
    lan.run(seconds(20));
    assert_eq!(lan.held[3].len(), VIPS);
    assert!(lan.gap > ms(100), "the VIPs were unserved for only {:?}", lan.gap);
}

/// Two ports are silent for 70 ms, which ends the leases of their nodes. If the other three ports
/// stop a little later, their nodes keep their quorum, and take the silence for two dead hosts.
///
/// `rendezvip simulate --nodes 5 --seed 0x2f3238a13a` shows such a move after an even hiccup, at
/// 456 s, but only at commit 1dca0187.
#[test]
fn uneven_hiccup_moves_vips() {
    for (head_start, do_vips_stay) in [(ms(0), true), (ms(15), false)] {
        let mut lan = Lan::formed_among(5, &generation_of(1, &MORE[..5]));
        lan.passes_multicast = true;
        lan.run(seconds(2));
        let before = lan.held.clone();
        lan.isolate(0);
        lan.isolate(1);
        lan.run(head_start);
        lan.hiccup(ms(70) - head_start);
        lan.run(ms(600));
        assert_eq!(lan.served(), VIPS);
        assert_eq!(lan.held == before, do_vips_stay, "head start: {head_start:?}");
    }
}

/// Without a quorum, the other two nodes run the commit. Their next view cannot admit the owner.
#[test]
fn switch_restart_moves_vips_of_a_stale_owner() {
    let (mut script, owner) = with_stale_owner(&available_trio());
    interrupt_links(&mut script, &[0, 1, 2]);
    assert!(script.server(0).is_some_and(|server| server != owner));
}

/// The booting host wins the tie, and its view cannot admit the host that lacks the commit.
#[test]
fn winner_takes_vips_from_a_stale_owner() {
    let (mut script, stale) = with_stale_owner(&Options { available: Some(1), ..strict_pair(1) });
    let current = 1 - stale;
    script.power_cycle(stale, seconds(8));
    script.run(seconds(20));
    script.power_cycle(current, seconds(15));
    script.run(seconds(14));
    assert_eq!(script.answering(0), [stale]);
    script.run(seconds(15));
    assert_eq!(script.answering(0), [current]);
}

/// Node 3 has stalled, so its lease outlasts the restart of node 2. Node 0 loses its own lease with
/// the quorum, and stops its VIPs for the node that still has one.
#[test]
fn long_lease_interrupts_a_bare_quorum() {
    for stalls in [0, 3] {
        let mut script = Script::new(&Options { nodes: 4, vips: 6, ..available_pair(1) });
        for _ in 0..stalls {
            script.stall(3, seconds(2));
            script.run(seconds(15));
        }
        script.kill(1);
        script.run(seconds(15));
        assert!(script.may_stop(2));
        script.stop(2, ms(500));
        script.run(seconds(7));
        assert!((0..6).all(|index| script.is_reachable(index)));
        if stalls > 0 {
            script.expect_open_fault("long_lease_interrupts_a_bare_quorum");
            script.expect(Breach::UnsafeStop);
            script.expect(Finding::NeedlessMove);
        }
    }
}
