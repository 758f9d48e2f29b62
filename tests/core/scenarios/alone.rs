//! Pools with `partition: available`: nodes without a view serve them, shared among those that hear
//! each other. They never serve strict pools.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_placement::generation::Generation;
use rendezvip_sim::{Options, Script};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

use crate::everyday::{MANAGED, ms};
use crate::lan::{Lan, MORE, NAMES, VIPS, WEB, generation_where, generation_with};
use crate::sweep::sample;

/// Two pools of four VIPs each, the strict `web` and the available `relay`.
const POOLS: &str = "kind: VipPool
metadata: {name: web}
spec: {addresses: [10.99.1.1-10.99.1.4]}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: relay}
spec: {addresses: [10.99.2.1-10.99.2.4], partition: available}
";

fn generation(nodes: usize) -> Arc<Generation> {
    generation_with(1, &MORE[..nodes], POOLS)
}

fn is_strict(vip: &Vip) -> bool {
    vip.to_string().starts_with("10.99.1.")
}

/// A cluster that has formed, with a settled view.
fn settled(generation: &Arc<Generation>) -> Lan {
    let lan = Lan::started_among(generation.names().len(), generation);
    assert_eq!(owned(&lan), (4, 4), "settled");
    lan
}

/// A new pair of which only the first node starts.
fn half_of_a_new_pair(forming: Option<Forming>) -> Lan {
    let generation = generation(2);
    let mut lan = Lan::new_among(2);
    lan.kill(1);
    if let Some(forming) = forming {
        lan.step(0, Event::MayForm(generation.names(), forming));
    }
    lan.load(&generation);
    lan
}

/// The VIPs for which nodes answer. A VIP with two owners appears twice.
fn answered(lan: &Lan) -> Vec<Vip> {
    (0..lan.held.len()).flat_map(|node| lan.unfenced(node)).collect()
}

/// Number of answers for VIPs of the strict pool and of the available one, over all nodes.
fn owned(lan: &Lan) -> (usize, usize) {
    let (strict, available): (Vec<Vip>, Vec<Vip>) = answered(lan).into_iter().partition(is_strict);
    (strict.len(), available.len())
}

/// Lets time pass. No VIP may have two owners after any step.
fn run_without_overlap(lan: &mut Lan, span: Duration) {
    lan.run_watching(span, &mut |lan, now| {
        let vips = answered(lan);
        assert_eq!(BTreeSet::from_iter(&vips).len(), vips.len(), "{vips:?} at {now:?}");
    });
}

/// Lets time pass. No `available` VIP may lack an owner for longer than a heartbeat.
fn run_without_gap(lan: &mut Lan, span: Duration) {
    let mut lacking_since = None;
    lan.run_watching(span, &mut |lan, now| {
        if let Some(since) = lacking_since {
            assert!(now < since + ms(110), "no owner from {since:?} to {now:?}");
        }
        let served: BTreeSet<Vip> =
            answered(lan).into_iter().filter(|vip| !is_strict(vip)).collect();
        lacking_since = if served.len() == 4 { None } else { lacking_since.or(Some(now)) };
    });
}

/// The survivor goes on with its own `available` VIPs without a gap, takes over the others, and
/// stops the strict ones. When the other node returns, both have their shares again.
#[test]
fn survivor_of_two_serves_available_vips() {
    let mut lan = settled(&generation(2));
    let own: BTreeSet<Vip> = lan.unfenced(0).into_iter().filter(|vip| !is_strict(vip)).collect();
    assert!(!own.is_empty() && own.len() < 4, "{own:?}");
    lan.kill(1);
    // It goes on with its own ones without a gap.
    for _ in 0..400 {
        lan.run(ms(1));
        assert!(lan.unfenced(0).is_superset(&own), "{:?}", lan.unfenced(0));
    }
    lan.run(ms(500));
    assert_eq!(owned(&lan), (0, 4));

    // The other node returns: nothing is interrupted, and each VIP has one owner.
    lan.run(ms(60_000));
    lan.boot(1, &generation(2));
    run_without_gap(&mut lan, ms(5_000));
    assert_eq!(owned(&lan), (4, 4));
    run_without_gap(&mut lan, ms(20_000));
    assert_eq!(owned(&lan), (4, 4));
    assert!(!lan.unfenced(1).is_empty(), "it has its share again");
}

/// The leases of the survivors end at different times, depending on their last heartbeats.
#[test]
fn survivors_take_only_their_shares() {
    for seed in sample(1..=4) {
        let options = Options { nodes: 5, vips: 6, seed, available: Some(1), ..Options::default() };
        let mut script = Script::at_site(&options, MANAGED);
        for dead in 2..5 {
            script.kill(dead);
        }
        let mut servers = vec![BTreeSet::new(); options.vips];
        script.run(ms(200));
        for _ in 0..200 {
            script.run(ms(3));
            for (index, servers) in servers.iter_mut().enumerate() {
                servers.extend(script.answering(index));
            }
        }
        assert!(servers.iter().all(|servers| servers.len() == 1), "seed {seed}: {servers:?}");
    }
}

/// Node 0 lacks the commit that removes node 1, which has no other manifests after its restart.
#[test]
fn removed_node_gets_no_share() {
    let mut lan = settled(&generation(5));
    for dead in 1..5 {
        lan.kill(dead);
    }
    lan.run(ms(1_000));
    lan.boot(1, &generation_with(2, &[MORE[0], MORE[2], MORE[3]], POOLS));
    run_without_gap(&mut lan, ms(5_000));
    assert_eq!(lan.unfenced(0).len(), 4);
}

/// The node that stays takes over the `available` VIPs before the other one is gone.
#[test]
fn planned_stop_of_two_interrupts_nothing() {
    let mut lan = settled(&generation(2));
    lan.step(1, Event::Leave);
    lan.run(ms(50));
    assert_eq!(lan.unfenced(1).len(), 0, "it handed over everything");
    lan.kill(1);
    assert_eq!(owned(&lan).1, 4);
    run_without_gap(&mut lan, ms(5_000));
    assert_eq!(owned(&lan), (0, 4));
}

/// Each half serves all `available` VIPs. As soon as the nodes hear each other again, each VIP has
/// one owner.
#[test]
fn partition_of_two_heals_at_once() {
    for run in [run_without_gap, run_without_overlap] {
        let mut lan = settled(&generation(2));
        lan.isolate(0);
        lan.run(ms(1_000));
        assert_eq!(owned(&lan), (0, 8), "both serve all of the available pool");
        lan.join(0);
        run_without_gap(&mut lan, ms(250));
        assert_eq!(
            owned(&lan).1,
            4,
            "nodes that hear each other share the VIPs without a view too"
        );
        run(&mut lan, ms(3_000));
        assert_eq!(owned(&lan), (4, 4));
    }
}

/// The link fails for less time than a node waits before it serves alone.
#[test]
fn short_partition_moves_nothing() {
    let mut lan = settled(&generation(2));
    lan.isolate(0);
    run_without_overlap(&mut lan, ms(60));
    lan.join(0);
    lan.run(ms(5_000));
    assert_eq!(owned(&lan), (4, 4));
}

/// Nodes without a view that hear each other share the `available` VIPs.
#[test]
fn halves_of_four_share_available_vips() {
    let mut lan = settled(&generation(4));
    for (one, other) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        lan.cut(one, other);
        lan.cut(other, one);
    }
    lan.run(ms(1_500));
    assert_eq!(owned(&lan), (0, 8));
    assert!((0..4).all(|node| lan.unfenced(node).len() < 4), "no node has all VIPs");
    lan.join(0);
    lan.join(1);
    lan.run(ms(5_000));
    assert_eq!(owned(&lan), (4, 4));
}

/// A node that hears nobody serves alone, beside two that have a view. The first heartbeat that it
/// hears from these ends that.
#[test]
fn deaf_node_yields_to_a_view() {
    let mut lan = settled(&generation(3));
    lan.cut(1, 0);
    lan.cut(2, 0);
    lan.run(ms(300));
    assert_eq!(owned(&lan), (4, 4), "it serves nothing for D and a heartbeat");
    lan.run(ms(600));
    assert_eq!(owned(&lan), (4, 8), "two owners, as in VRRP");
    lan.join(0);
    lan.run(ms(101));
    assert_eq!(owned(&lan), (4, 4), "one heartbeat is enough");
    lan.run(ms(30_000));
    assert_eq!(owned(&lan), (4, 4));
    assert!(!lan.unfenced(0).is_empty(), "it has its share again");
}

/// The only other node dies a second after this one joined its view.
#[test]
fn rebooted_node_takes_over_in_time() {
    let mut lan = settled(&generation(2));
    lan.kill(0);
    lan.run(ms(5_000));
    lan.boot(0, &generation(2));
    lan.run(ms(1_000));
    lan.kill(1);
    // It had no report yet that the other node served everything, so it probes for 300 ms.
    lan.run(ms(900));
    assert_eq!(owned(&lan), (0, 4));
}

/// The nodes die one after the other.
#[test]
fn last_of_three_serves_alone() {
    let mut lan = settled(&generation(3));
    lan.kill(0);
    lan.run(ms(5_000));
    assert_eq!(owned(&lan), (4, 4));
    lan.kill(2);
    lan.run(ms(700));
    assert_eq!(owned(&lan), (0, 4));
}

/// One of three nodes comes back. It first gives the others the time in which a majority forms its
/// first view.
#[test]
fn restarted_minority_waits_before_serving() {
    let mut lan = settled(&generation(3));
    (0..3).for_each(|node| lan.kill(node));
    lan.boot(2, &generation(3));
    lan.run(ms(2_200));
    assert_eq!(owned(&lan), (0, 0), "a majority would still be forming its first view");
    lan.run(ms(500));
    assert_eq!(owned(&lan), (0, 4));
    // Together with another node it is a majority.
    lan.boot(0, &generation(3));
    lan.run(ms(5_000));
    assert_eq!(owned(&lan), (4, 4));
}

/// A host boots behind a switch port that forwards late, so it cannot know whether its peer serves.
#[test]
fn booted_standby_waits_for_its_patience() {
    let pool = "kind: VipPool\nmetadata: {name: db}\nspec: {addresses: [10.99.2.1], \
                prefer: [edge-a], partition: available, handover: {linger: 0s}, \
                failover: {patience: 8s}}\n";
    for (nodes, time_without_link) in [(2, 0), (2, 10_000), (3, 0)] {
        let generation = generation_with(1, &MORE[..nodes], pool);
        let mut lan = Lan::started_among(nodes, &generation);
        (0..nodes).for_each(|node| lan.kill(node));
        lan.boot(1, &generation);
        lan.interface(1, false);
        lan.run(ms(time_without_link));
        lan.interface(1, true);
        lan.run(ms(7_900));
        assert_eq!(lan.served(), 0, "of {nodes}, after {time_without_link} ms");
        lan.run(ms(700));
        assert_eq!(lan.served(), 1, "of {nodes}, after {time_without_link} ms");
    }
}

/// One of two declared nodes starts for the first time. It never serves alone where nodes that were
/// declared before may still be at work.
#[test]
fn new_cluster_waits_ten_seconds() {
    let mut lan = half_of_a_new_pair(Some(Forming::All));
    lan.run(ms(10_000));
    assert_eq!(owned(&lan), (0, 0));
    lan.run(ms(1_000));
    assert_eq!(owned(&lan), (0, 4));
    for forming in [None, Some(Forming::ByHand)] {
        let mut lan = half_of_a_new_pair(forming);
        lan.run(ms(60_000));
        assert_eq!(owned(&lan), (0, 0), "{forming:?}");
    }
}

/// The only voter boots while a node that was about to join serves alone (seed 100279 of a pair
/// with `tieBreaker: git`).
#[test]
fn first_view_awaits_the_yield() {
    let pool = WEB.replace("]}", "], partition: available}");
    let mut lan = Lan::serving_among(2, &generation_with(1, &NAMES[..1], &pool));
    let both = generation_with(2, &NAMES[..2], &pool);
    lan.load(&both);
    lan.run(Duration::from_millis(500));
    lan.kill(0);
    lan.run(Duration::from_secs(15));
    assert_eq!(lan.held[1].len(), VIPS);
    // The LAN fails at the first overlap.
    lan.boot(0, &both);
    lan.run(Duration::from_secs(8));
    assert_eq!(lan.answers(), VIPS);
}

/// Three nodes do not hear each other. One of them has weight 0, another is drained.
#[test]
fn witness_and_drained_node_serve_nothing() {
    let with_witness = generation_where(1, &NAMES, POOLS, |text| {
        text.replace("12:7847\"", "12:7847\", weight: 0")
    });
    let mut lan = settled(&with_witness);
    lan.isolate(0);
    lan.isolate(1);
    lan.run(ms(2_000));
    assert_eq!((lan.unfenced(2).len(), owned(&lan)), (0, (0, 8)));
    lan.step(0, Event::Drain);
    lan.run(ms(1));
    assert_eq!(owned(&lan), (0, 4), "a drained node stops at once");
    lan.step(0, Event::Resume);
    lan.run(ms(100));
    assert_eq!(owned(&lan), (0, 8));
}

/// The interface of a node without a view goes down.
#[test]
fn lost_link_ends_serving_alone() {
    let mut lan = settled(&generation(2));
    lan.kill(1);
    lan.run(ms(1_000));
    assert_eq!(owned(&lan), (0, 4));
    lan.interface(0, false);
    lan.run(ms(150));
    assert_eq!(owned(&lan), (0, 0));
}

/// The lease that a node without a view gives itself ends in the kernel, so the VIPs are free for
/// others.
#[test]
fn hung_daemon_alone_falls_silent() {
    let mut lan = settled(&generation(2));
    lan.kill(1);
    lan.run(ms(5_000));
    assert_eq!(owned(&lan), (0, 4));
    lan.pause(0, ms(60_000));
    lan.run(ms(166));
    assert_eq!(owned(&lan), (0, 0));
}

/// The status gives `ServedAlone` as the reason, and the ranking says who is missing.
#[test]
fn status_names_vips_served_alone() {
    let mut lan = settled(&generation(2));
    lan.kill(1);
    lan.run(ms(5_000));
    let report = lan.report(0);
    let snapshot = report.snapshot(WallTime::default(), Vec::new());
    let shown: Vec<String> = snapshot
        .vips
        .iter()
        .map(|it| {
            let actual = it.actual.as_ref().map_or("nobody", NodeName::as_str);
            let note = it.note.as_ref().map_or("", |note| note.reason.as_str());
            format!("{} {} {actual} {note}", it.vip, it.state).trim_end().to_owned()
        })
        .collect();
    insta::assert_snapshot!(shown.join("\n"), @"
    10.99.2.1 held edge-a ServedAlone
    10.99.2.2 held edge-a ServedAlone
    10.99.2.3 held edge-a ServedAlone
    10.99.2.4 held edge-a ServedAlone
    10.99.1.1 unowned nobody
    10.99.1.2 unowned nobody
    10.99.1.3 unowned nobody
    10.99.1.4 unowned nobody
    ");
    let ranking = report.ranking("10.99.2.1".parse().unwrap());
    let ranking: Vec<String> =
        ranking.iter().map(|it| format!("{} {} {}", it.node, it.eligible, it.reason)).collect();
    insta::assert_snapshot!(ranking.join("\n"), @"
    edge-b false down, unreachable, or still joining
    edge-a true second choice; awaits its failback, and takes over only if no other node can
    ");
}

/// Both nodes notice a partition at the same moment, and it heals before they serve alone. They
/// once took the same VIPs for as long as a datagram takes (seed 0x2dc6c3 of the fast profile,
/// after 17 h).
#[test]
fn nodes_alone_together_never_overlap() {
    // In the last 10 ms, they have already told each other in vain.
    for early in (12..=44).step_by(8) {
        let split = || {
            let mut lan = settled(&generation(2));
            lan.isolate(0);
            lan
        };
        let (mut apart, mut lan) = (split(), split());
        let takeover =
            (1..1_000).find(|_| (apart.run(ms(1)), owned(&apart).1 > 4).1).expect("both serve");
        lan.run(ms(takeover - early));
        lan.join(0);
        run_without_overlap(&mut lan, ms(1_000));
    }
}

/// The `available` VIPs go back to it only after `failback`, as in a larger cluster.
#[test]
fn returning_node_of_two_awaits_failback() {
    let mut lan = settled(&generation(2));
    lan.kill(1);
    lan.run(ms(60_000));
    lan.boot(1, &generation(2));
    lan.run(ms(8_000));
    assert!(lan.unfenced(1).iter().all(is_strict), "{:?}", lan.unfenced(1));
    lan.run(ms(10_000));
    assert!(!lan.unfenced(1).iter().all(is_strict), "{:?}", lan.unfenced(1));
}

/// Both nodes served alone. Neither of them returns to VIPs that it had lost, so neither waits for
/// `failback`.
#[test]
fn healed_partition_delays_no_failback() {
    let mut lan = settled(&generation(2));
    lan.isolate(0);
    lan.run(ms(1_000));
    lan.join(0);
    lan.run(ms(9_000));
    let relay =
        |lan: &Lan| lan.unfenced(1).into_iter().filter(|vip| !is_strict(vip)).collect::<Vec<_>>();
    let before = relay(&lan);
    for _ in 0..10_000 {
        lan.run(Duration::from_millis(1));
        assert_eq!(relay(&lan), before);
    }
}

/// A node reported its expired lease after a pause. The isolated node yielded to that lease, and no
/// node served the VIPs.
#[test]
fn paused_node_displaces_no_isolated_one() {
    let mut lan = settled(&generation(3));
    lan.kill(1);
    lan.run(Duration::from_secs(1));
    // The paused node loses the heartbeats that arrive meanwhile.
    lan.isolate(0);
    lan.pause(0, ms(1_001));
    lan.run(Duration::from_secs(1));
    assert_eq!(owned(&lan), (0, 4));
    lan.join(0);
    lan.run(Duration::from_millis(100));
    assert_eq!(owned(&lan), (0, 4));
}
