//! Each node tunes its own lease: short on calm hosts, long where stalls are frequent or a voter is
//! far away.

use std::time::Duration;

use rendezvip_membership::protocol::LeaseCause;

use crate::lan::{Lan, NAMES, VIPS, WEB, generation, generation_where};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn minutes(count: u64) -> Duration {
    Duration::from_secs(count * 60)
}

fn calm() -> Lan {
    let mut lan = Lan::new();
    lan.passes_multicast = true;
    let generation = generation(1);
    let forming = rendezvip_lease::Forming::All;
    (0..3).for_each(|node| {
        lan.step(node, rendezvip_engine::event::Event::MayForm(generation.names(), forming))
    });
    lan.load(&generation);
    lan.run(ms(15_000));
    lan
}

fn failover(lan: &Lan, node: usize) -> (u128, LeaseCause) {
    let (time, cause) = lan.report(node).failover;
    (time.as_millis(), cause)
}

/// The goal is two moves for each VIP in the first hour and none in the second, where it was 26 to
/// 34 in each.
#[test]
#[ignore = "long: needs much simulated time"]
fn frequent_pauses_stop_moving_vips() {
    let mut lan = calm();
    let mut moves = |count: u64| {
        let before = lan.starts;
        for minute in 0..count {
            lan.pause(minute as usize % 3, ms(150));
            lan.run(minutes(1) + ms(minute * 7));
        }
        lan.starts - before
    };
    assert!(moves(6) <= 2 * VIPS);
    assert_eq!(moves(if crate::lan::every(10) < 10 { 114 } else { 15 }), 0);
    assert!(
        matches!(failover(&lan, 0), (275..=408, LeaseCause::Frequent)),
        "{:?}",
        failover(&lan, 0)
    );
    lan.kill(0);
    lan.boot(0, &generation(1));
    lan.run(ms(5_000));
    assert_eq!(failover(&lan, 0).1, LeaseCause::Frequent, "it remembers");
}

#[test]
fn one_snapshot_changes_nothing() {
    let mut lan = calm();
    lan.pause(0, ms(1_500));
    lan.run(ms(30_000));
    assert_eq!([0, 1, 2].map(|node| failover(&lan, node)), [(110, LeaseCause::Calm); 3]);
    assert_eq!([0, 1, 2].map(|node| lan.report(node).pauses.count), [1, 0, 0]);
    assert!(lan.report(0).pauses.total.abs_diff(ms(1_500)) < ms(50));
}

#[test]
fn patience_limits_the_lease() {
    let declare = |text: &str| {
        text.replace("{name: lab}\n", "{name: lab}\nspec: {failover: {patience: 900ms}}\n")
    };
    let mut lan = Lan::serving(&generation_where(1, &NAMES, WEB, declare));
    for _ in 0..4 {
        lan.pause(0, ms(650));
        lan.run(ms(5_000));
    }
    assert_eq!(failover(&lan, 0), (899, LeaseCause::Frequent));
    assert_eq!(failover(&lan, 1), (168, LeaseCause::NoMulticast));
}

#[test]
#[ignore = "long: needs much simulated time"]
fn calm_host_gets_faster() {
    let mut lan = calm();
    lan.pause(0, ms(150));
    lan.run(minutes(14));
    assert_eq!(failover(&lan, 0).1, LeaseCause::Recent);
    lan.run(minutes(2));
    assert_eq!([0, 1, 2].map(|node| failover(&lan, node)), [(110, LeaseCause::Calm); 3]);
    lan.gap = Duration::ZERO;
    lan.kill(1);
    lan.run(ms(1_000));
    assert!(lan.gap < ms(112), "{:?}", lan.gap);
}

/// After the death of the near node, the survivor's lease depends on the far one alone.
#[test]
#[ignore = "long: repeats its story many times"]
fn far_witness_keeps_the_survivor() {
    for (one_way, passes_multicast) in [(40, true), (40, false), (80, true), (80, false)] {
        let mut lan = calm();
        lan.passes_multicast = passes_multicast;
        lan.distances.insert(2, ms(one_way));
        lan.run(ms(30_000));
        assert_eq!(lan.answers(), VIPS);
        let (lapses, sent) = (lan.report(0).lapses, lan.sent);
        assert!(
            failover(&lan, 0).0 > 200 && failover(&lan, 0).1 == LeaseCause::RoundTrip,
            "{:?}",
            failover(&lan, 0)
        );
        lan.run(ms(10_000));
        assert!(lan.sent - sent < 3 * 10 * 40, "{} datagrams at rest", lan.sent - sent);
        lan.kill(1);
        lan.slack = Duration::MAX;
        lan.run(ms(10_000));
        assert_eq!((lan.answers(), lan.report(0).lapses), (VIPS, lapses), "{one_way} ms");
        assert!(!lan.slack.is_zero(), "{one_way} ms: an answer was interrupted");
    }
}
