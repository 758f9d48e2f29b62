//! A node that returns gets its VIPs back after a delay, but takes over at once when no other node
//! can.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{Event, Limits};
use rendezvip_lease::Forming;
use rendezvip_manifest::desired::{Failback, Pool};
use rendezvip_placement::generation::Generation;
use rendezvip_sim::{Options, Script};

use crate::everyday::{MANAGED, available_pair, strict_pair};
use crate::lan::{Lan, NAMES, VIPS, every, generation, generation_with};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);
/// D, a heartbeat and a margin.
const TAKEOVER: Duration = Duration::from_millis(300);

/// The first time it gets its VIPs back after `failback`, the next time three minutes after the
/// first.
#[test]
fn returning_host_awaits_failback() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    let share = lan.held[2].len();
    // The second time three minutes have to pass since the first failback, which was some seconds
    // earlier.
    for (early, late) in [(8, 12), (165, 180)] {
        lan.kill(2);
        lan.run(SECOND);
        assert_eq!(lan.served(), VIPS, "taken over");
        lan.boot(2, &web);
        lan.run(SECOND * early);
        assert_eq!(lan.held[2].len(), 0, "given back within {early} s");
        lan.run(SECOND * (late - early));
        assert_eq!(
            (lan.held[2].len(), lan.served()),
            (share, VIPS),
            "not given back within {late} s"
        );
    }
    assert!(lan.gap < TAKEOVER, "a VIP was unserved for {:?}", lan.gap);
}

/// Whatever clients write to the standby is lost at the failback. A host that boots needs the wait.
#[test]
fn restarted_owner_returns_at_once() {
    let trio = Options { nodes: 3, ..strict_pair(1) };
    let after_a_minute = Some(Failback::After(SECOND * 60));
    for (options, down, failback, returns) in [
        (Options { tie_breaker: None, ..trio.clone() }, 1, None, true),
        (available_pair(1), 1, None, true),
        (strict_pair(1), 1, None, true),
        (available_pair(1), 20, None, false),
        (available_pair(1), 1, after_a_minute, false),
    ] {
        let mut script = Script::at_site(&options, MANAGED);
        script.change_pools(|pool| {
            pool.together = true;
            pool.linger = Some(Duration::ZERO);
            pool.failback = failback.unwrap_or(Pool::default().failback);
        });
        script.run(SECOND * 240);
        let owner = script.server(0).unwrap();
        script.stop(owner, SECOND * down);
        script.run(SECOND * (down + 4));
        let has_returned = script.server(0) == Some(owner);
        assert_eq!(has_returned, returns, "after {down} s with {failback:?}, {options:?}");
    }
}

/// A node that waits for `failback` takes over at once when no other node can.
#[test]
fn waiting_node_takes_unowned_vips() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    // It returns twice, so that it waits for three minutes.
    for _ in 0..2 {
        lan.kill(2);
        lan.run(SECOND);
        lan.boot(2, &web);
        lan.run(SECOND * 20);
    }
    assert_eq!((lan.held[2].len(), lan.served()), (0, VIPS));
    lan.gap = Duration::ZERO;
    // One of the others dies: the last one has all VIPs, and this node goes on waiting.
    lan.kill(0);
    lan.run(SECOND);
    assert_eq!((lan.held[1].len(), lan.held[2].len()), (VIPS, 0));
    // That one loses its interface, though it is alive.
    lan.interface(1, false);
    lan.run(SECOND);
    assert_eq!((lan.held[1].len(), lan.held[2].len()), (0, VIPS));
    assert!(lan.gap < TAKEOVER, "a VIP was unserved for {:?}", lan.gap);
}

/// All nodes wait for `failback`, and then all lose power.
#[test]
fn waiting_nodes_leave_no_vip_unserved() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    // Each node in turn returns twice within three minutes.
    for _ in 0..2 {
        for node in [0, 1, 2] {
            lan.kill(node);
            lan.run(SECOND);
            lan.boot(node, &web);
            lan.run(SECOND * 20);
            assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
        }
    }
    assert!(lan.gap < TAKEOVER, "a VIP was unserved for {:?}", lan.gap);
    // Power fails for all of them, and no past failback delays anything.
    (0..3).for_each(|node| lan.kill(node));
    lan.run(SECOND);
    (0..3).for_each(|node| lan.boot(node, &web));
    lan.run(SECOND * 8);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// `rendezvip resume` gives the node its VIPs back at once.
#[test]
fn resume_ends_failback_wait() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    for _ in 0..2 {
        lan.kill(2);
        lan.run(SECOND);
        lan.boot(2, &web);
        lan.run(SECOND * 20);
    }
    assert_eq!(lan.held[2].len(), 0);
    lan.step(2, Event::Resume);
    lan.run(SECOND);
    assert_ne!(lan.held[2].len(), 0);
    assert_eq!(lan.served(), VIPS);
}

/// A link dies in one direction while a pool returns to a node. Old reports must not take the VIPs
/// back and forth.
#[test]
#[ignore = "long: repeats its story many times"]
fn dead_link_moves_no_vip_repeatedly() {
    let web = generation(1);
    let returning = || {
        let mut lan = Lan::serving(&web);
        lan.kill(0);
        lan.run(SECOND * 5);
        lan.boot(0, &web);
        lan
    };
    let mut lan = returning();
    let returns = (1..).find(|_| {
        lan.run(Duration::from_millis(1));
        !lan.held[0].is_empty()
    });
    for early in (1..171).step_by(every(10)) {
        let mut lan = returning();
        lan.run(Duration::from_millis(returns.unwrap() - early));
        lan.cut(0, 2);
        lan.starts = 0;
        lan.run(SECOND);
        assert!(lan.starts <= VIPS * 3, "{} starts; the link died {early} ms before", lan.starts);
    }
}

/// The pool has `failback: manual`, and an interface comes up long after the start.
#[test]
fn late_interface_takes_nothing_back() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], failback: manual}\n";
    let web = generation_with(1, &NAMES, pool);
    let mut lan = Lan::new();
    lan.interface(2, false);
    (0..3).for_each(|node| lan.step(node, Event::MayForm(web.names(), Forming::All)));
    (0..3).for_each(|node| lan.step(node, Event::Loaded(web.clone())));
    lan.run(SECOND * 20);
    let before = lan.held.clone();
    lan.interface(2, true);
    lan.run(SECOND * 20);
    assert_eq!(lan.held, before);
}

/// `netplan apply` deletes a bond and creates it again. In between the kernel refuses the VIPs.
#[test]
fn recreated_interface_regains_vips() {
    let mut lan = Lan::serving(&generation(1));
    (1..3).for_each(|node| lan.interface(node, false));
    lan.run(SECOND * 2);
    assert_eq!(lan.held[0].len(), VIPS);
    lan.step(0, Event::Interfaces(BTreeMap::new()));
    for vip in lan.held[0].clone() {
        lan.refuse(0, vip);
    }
    lan.run(Duration::from_millis(300));
    lan.interface(0, true);
    lan.run(SECOND * 3);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The nodes return one after the other, and in the end each has waited for its VIPs.
#[test]
fn manual_failback_outlasts_a_rolling_upgrade() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], failback: manual}\n";
    let web = generation_with(1, &NAMES, pool);
    let mut lan = Lan::serving(&web);
    for node in [0, 1, 2, 0] {
        lan.step(node, Event::Drain);
        lan.run(SECOND * 2);
        lan.kill(node);
        lan.run(SECOND);
        lan.boot(node, &web);
        lan.run(SECOND * 30);
        assert_eq!((lan.held[node].len(), lan.served()), (0, VIPS), "{:?}", lan.held);
    }
}

/// With `failback: manual`, a node that returned ranks behind the nodes that stayed, unless
/// `prefer` lists the owner before it.
#[test]
fn returned_standby_keeps_its_rank() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], together: true, \
                prefer: [edge-a, edge-b], failback: manual}\n";
    let web = generation_with(1, &NAMES, pool);
    let shares = |lan: &Lan| [0, 1, 2].map(|node| lan.held[node].len());
    let mut lan = Lan::formed_among(3, &web);
    assert_eq!(shares(&lan), [VIPS, 0, 0]);
    lan.kill(1);
    lan.run(SECOND * 5);
    lan.boot(1, &web);
    lan.run(SECOND * 30);
    lan.kill(0);
    lan.run(SECOND * 5);
    assert_eq!(shares(&lan), [0, VIPS, 0]);
    // A node that ranks before the owner stays a spare, behind the node that never left.
    lan.boot(0, &web);
    lan.run(SECOND * 30);
    assert_eq!(shares(&lan), [0, VIPS, 0]);
    lan.kill(1);
    lan.run(SECOND * 5);
    assert_eq!(shares(&lan), [0, 0, VIPS]);
    lan.step(2, Event::Drain);
    lan.run(SECOND * 2);
    assert_eq!(shares(&lan), [VIPS, 0, 0]);
    lan.step(2, Event::Resume);
    lan.run(SECOND * 30);
    assert_eq!(shares(&lan), [VIPS, 0, 0]);
}

/// Two VIPs can stand on one node only. Its return must not bring the other VIPs of the pool back,
/// too.
#[test]
fn returning_node_takes_only_what_no_other_can() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], failback: manual}\n";
    let web = generation_with(1, &NAMES, pool);
    let mut lan = Lan::serving(&web);
    let prefixes = Some(vec!["10.99.1.0/29".parse().unwrap()]);
    for node in [0, 1] {
        lan.step(node, Event::Limits(Limits { prefixes: prefixes.clone(), ..Limits::default() }));
    }
    lan.run(SECOND * 2);
    lan.kill(2);
    lan.run(SECOND * 2);
    lan.boot(2, &web);
    lan.run(SECOND * 30);
    let only_there: Vec<String> = lan.held[2].iter().map(ToString::to_string).collect();
    assert_eq!(only_there, ["10.99.1.8", "10.99.1.9"]);
}

/// The nodes load a desired state one after the other. Returns how often each VIP changes its node,
/// and whether it ends on another one.
fn moves(lan: &mut Lan, generation: &Arc<Generation>) -> Vec<(usize, bool)> {
    let owners = |lan: &Lan| -> Vec<Option<usize>> {
        let vips = (1..=9).map(|last| format!("10.99.1.{last}").parse().unwrap());
        vips.map(|vip| lan.held.iter().position(|held| held.contains(&vip))).collect()
    };
    let before = owners(lan);
    let (mut last, mut moves) = (before.clone(), vec![0; 9]);
    for node in 0..3 {
        lan.step(node, Event::Loaded(generation.clone()));
        for _ in 0..if node < 2 { 50 } else { 500 } {
            lan.run(Duration::from_millis(10));
            for (at, owner) in
                owners(lan).into_iter().enumerate().filter(|(_, owner)| owner.is_some())
            {
                moves[at] += usize::from(last[at] != owner);
                last[at] = owner;
            }
        }
    }
    moves.into_iter().zip(before.iter().zip(&last).map(|(before, last)| before != last)).collect()
}

/// The parts of a split pool have other names.
#[test]
fn split_pool_moves_no_vip_twice() {
    let pool = |name: &str, range: &str| {
        format!("kind: VipPool\nmetadata: {{name: {name}}}\nspec: {{addresses: [{range}]}}\n")
    };
    for cut in sample(1..9) {
        let mut lan = Lan::serving(&generation(1));
        let (first, second) =
            (format!("10.99.1.1-10.99.1.{cut}"), format!("10.99.1.{}-10.99.1.9", cut + 1));
        let parts = [pool("first", &first), pool("second", &second)]
            .join("---\napiVersion: rendezvip/v1\n");
        let moves = moves(&mut lan, &generation_with(2, &NAMES, &parts));
        assert!(
            moves.iter().all(|(moves, ends_elsewhere)| *moves == usize::from(*ends_elsewhere)),
            "{cut}: {moves:?}"
        );
    }
}

/// A commit would move VIPs and suspends that. Then both is taken back.
#[test]
fn reverted_suspension_moves_nothing() {
    let suspended = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], suspend: true, prefer: [edge-b]}\n";
    let mut lan = Lan::serving(&generation(1));
    assert_eq!(moves(&mut lan, &generation_with(2, &NAMES, suspended)), [(0, false); 9]);
    assert_eq!(moves(&mut lan, &generation(3)), [(0, false); 9]);
}

/// A pause of a guest that costs its lease.
const PAUSE: Duration = Duration::from_millis(1_200);

/// A cluster whose VIPs share one virtual MAC address and prefer the nodes in their order.
fn with_virtual_mac() -> Lan {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], together: true, \
                virtualMac: auto, prefer: [edge-a, edge-b, edge-c]}\n";
    let mut lan = Lan::formed_among(3, &generation_with(1, &NAMES, pool));
    assert_eq!(lan.held[0].len(), VIPS);
    lan.starts = 0;
    lan
}

fn mac_moves(lan: &Lan) -> usize {
    lan.starts / VIPS
}

/// A backup job pauses each guest twice: for the snapshot, and for its removal. EVPN fabrics freeze
/// a MAC address at its fifth move.
#[test]
fn backup_job_moves_mac_seldom() {
    let mut lan = with_virtual_mac();
    for node in [0, 0, 1, 1, 2, 2] {
        lan.pause(node, PAUSE);
        lan.run(SECOND * 20);
        assert_eq!(lan.answers(), VIPS);
    }
    assert_eq!(mac_moves(&lan), 3);
}

/// The first failback is as fast as in any pool. The next one waits, although it is the first for
/// its node.
#[test]
fn recent_mac_moves_delay_failback() {
    let mut lan = with_virtual_mac();
    for (failing, owner_afterwards) in [(0, 0), (0, 1), (1, 2)] {
        lan.interface(failing, false);
        lan.run(SECOND * 2);
        lan.interface(failing, true);
        lan.run(SECOND * 18);
        assert_eq!(lan.held[owner_afterwards].len(), VIPS, "{:?}", lan.held);
    }
    lan.run(SECOND * 120);
    assert_eq!(mac_moves(&lan), 4);
    lan.run(SECOND * 90);
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
}

#[test]
#[ignore = "long: repeats its story many times"]
fn time_or_resume_returns_the_mac() {
    for resumes in [false, true] {
        let mut lan = with_virtual_mac();
        lan.pause(0, PAUSE);
        lan.run(SECOND * 170);
        assert!(lan.held[0].is_empty());
        if resumes {
            lan.step(0, Event::Resume);
        }
        lan.run(if resumes { SECOND } else { SECOND * 15 });
        assert_eq!(lan.held[0].len(), VIPS, "resumes: {resumes}");
    }
}
