//! Hosts pause and the switch hiccups: what can be undone happens at once, and the rest waits for
//! the patience.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use crate::lan::{Lan, NAMES, VIPS, WEB, generation_where, nginx};
use crate::sweep::sample;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn pool(fields: &str) -> String {
    WEB.replace("]}", &format!("], {fields}}}"))
}

/// A cluster that serves this pool, at some phase of its heartbeats.
fn cluster(names: &[&str], pool: &str, failover: &str, phase: u64) -> Lan {
    let declare = |text: &str| {
        text.replace(
            "{name: lab}\n",
            &format!("{{name: lab}}\nspec: {{failover: {{{failover}}}}}\n"),
        )
    };
    let mut lan = Lan::formed_among(names.len(), &generation_where(1, names, pool, declare));
    lan.passes_multicast = phase.is_multiple_of(2);
    lan.run(ms(27_000 + phase * 17));
    lan
}

/// The recipe "PostgreSQL that a hook promotes". Returns the cluster and the primary.
fn database(failover: &str, phase: u64) -> (Lan, usize) {
    let fields = "together: true, health: [nginx], ifAllFail: takeOver, failback: manual, handover: {linger: 0s}";
    let (mut lan, primary) = (cluster(&NAMES, &pool(fields), failover, phase), phase as usize % 3);
    (0..3).for_each(|node| lan.step(node, nginx(node == primary)));
    lan.run(ms(11_000));
    assert_eq!(lan.held[primary].len(), VIPS);
    (lan, primary)
}

fn vip() -> Vip {
    "10.99.1.1".parse().unwrap()
}

/// The daemon crashes, and starts again after a second.
fn restart(lan: &mut Lan, node: usize, then: Duration) {
    let generation = lan.report(node).generation.unwrap();
    lan.crash(node);
    lan.run(ms(1_000));
    lan.boot(node, &generation);
    lan.run(then);
}

/// Lets time pass. Meanwhile only this node runs the service, and it never stops.
fn stays(lan: &mut Lan, node: usize, span: Duration, story: &str) {
    for _ in 0..span.as_millis() / 5 {
        lan.run(ms(5));
        let running: Vec<usize> =
            (0..lan.held.len()).filter(|node| lan.runs_service(*node, vip())).collect();
        assert_eq!(running, [node], "{story}");
    }
}

/// The time until this holds.
fn until(lan: &mut Lan, holds: impl Fn(&Lan) -> bool) -> Duration {
    let found = (0..10_000).find(|_| holds(lan) || (lan.run(ms(1)), false).1);
    ms(found.expect("it happens within ten seconds"))
}

#[test]
#[ignore = "long: repeats its story many times"]
fn paused_primary_keeps_its_pool() {
    for (phase, millis) in (0..).zip([70, 90, 150, 150, 300, 300, 1_000, 1_000, 2_500, 2_500]) {
        for pause in [Lan::pause, Lan::freeze] {
            let (mut lan, primary) = database("", phase);
            pause(&mut lan, primary, ms(millis));
            stays(&mut lan, primary, ms(millis + 400), &format!("{millis} ms"));
            assert_eq!(lan.answers(), VIPS, "{millis} ms");
            stays(&mut lan, primary, ms(4_000), &format!("after {millis} ms"));
        }
    }
}

/// No check prefers the owner, and the hash prefers another node.
#[test]
fn paused_owner_needs_no_failback() {
    for (phase, names) in [(0, &NAMES[..]), (1, &NAMES[..]), (1, &NAMES[..2])] {
        let partition = if names.len() == 2 { "available" } else { "strict" };
        let fields = format!(
            "together: true, failback: manual, partition: {partition}, handover: {{finish: 5s}}"
        );
        let mut lan = cluster(names, &pool(&fields), "", phase);
        let first = lan.held.iter().position(|held| !held.is_empty()).unwrap();
        restart(&mut lan, first, ms(12_000));
        let owner = lan.held.iter().position(|held| !held.is_empty()).unwrap();
        assert_ne!(owner, first, "{partition}");
        lan.pause(owner, ms(1_500));
        stays(&mut lan, owner, ms(15_000), partition);
        assert_eq!(lan.answers(), VIPS);
    }
}

/// The second fault comes while the pair recovers from the first, at any stage of that.
#[test]
#[ignore = "long: repeats its story many times"]
fn pair_sits_out_two_faults() {
    // The two pauses share one patience, and the owner needs a moment to recover from each.
    for gap in (200..3_000).step_by(150) {
        let fields = "together: true, partition: available, handover: {linger: 0s}";
        let mut lan = cluster(&NAMES[..2], &pool(fields), "", 1);
        let owner = lan.held.iter().position(|held| !held.is_empty()).unwrap();
        for (pause, then) in [(800, gap), (1_200, 5_000)] {
            lan.pause(owner, ms(pause));
            stays(&mut lan, owner, ms(pause + then), &format!("{gap} ms apart"));
        }
    }
}

/// The primary wakes within the patience, but cannot serve before the patience ends. The earlier
/// pause delays its return to a view.
#[test]
fn pair_waits_for_a_waking_primary() {
    let fields = "together: true, partition: available, health: [nginx], ifAllFail: takeOver, handover: {linger: 0s}";
    // The default heartbeat leaves no time to renew the patience in between.
    for (failover, first, millis) in
        [("", (300, 1_500), 2_100), ("heartbeat: 500ms", (1_000, 6_000), 2_400)]
    {
        for (primary, replica) in [(0, 1), (1, 0)] {
            let mut lan = cluster(&NAMES[..2], &pool(fields), failover, 5);
            lan.step(replica, nginx(false));
            lan.run(ms(11_000));
            for (pause, then) in [first, (millis, 3_000)] {
                lan.pause(primary, ms(pause));
                for _ in 0..(pause + then) / 5 {
                    lan.run(ms(5));
                    assert!(
                        lan.held[replica].is_empty(),
                        "{failover:?}, primary {primary}, {pause} ms"
                    );
                }
            }
            assert_eq!(lan.held[primary].len(), VIPS);
        }
    }
}

#[test]
fn pause_of_the_others_promotes_no_replica() {
    for (phase, millis) in sample((0..).zip([70, 120, 150, 300, 1_000, 2_000])) {
        let (mut lan, primary) = database("", phase);
        (0..3)
            .filter(|node| *node != primary)
            .for_each(|node| lan.pause(node, ms(millis + node as u64 * 20)));
        stays(&mut lan, primary, ms(millis + 4_000), &format!("{millis} ms"));
        assert_eq!(lan.answers(), VIPS);
    }
}

#[test]
fn dead_primary_is_replaced_after_the_patience() {
    for (failover, patience) in [("", 3_000), ("patience: 1s", 1_000), ("patience: 0s", 100)] {
        let (mut lan, primary) = database(failover, 0);
        lan.kill(primary);
        let took = until(&mut lan, |lan| lan.answers() == VIPS);
        assert!((ms(patience - 100)..ms(patience + 100)).contains(&took), "{failover}: {took:?}");
    }
}

#[test]
fn goodbye_and_failed_check_need_no_patience() {
    let (mut lan, primary) = database("", 0);
    lan.crash(primary);
    assert!(until(&mut lan, |lan| lan.answers() == VIPS) < ms(10));
    let (mut lan, primary) = database("", 1);
    lan.step(2, nginx(true));
    lan.step(primary, nginx(false));
    assert!(until(&mut lan, |lan| lan.held[2].len() == VIPS) < ms(300));
}

/// The primary cannot know that the replica took over, so its own clock must tell.
#[test]
fn isolated_primary_stops_before_its_successor_starts() {
    let (mut lan, primary) = database("", 0);
    lan.isolate(primary);
    stays(&mut lan, primary, ms(2_700), "within the patience");
    until(&mut lan, |lan| !lan.runs_service(primary, vip()));
    assert_eq!(lan.served(), 0);
    until(&mut lan, |lan| lan.answers() == VIPS);
    // The hook has promoted the successor.
    let successor = lan.held.iter().position(|held| !held.is_empty()).unwrap();
    lan.step(successor, nginx(true));
    lan.join(primary);
    stays(&mut lan, successor, ms(15_000), "the former primary is back");
}

#[test]
#[ignore = "long: repeats its story many times"]
fn hiccup_changes_no_owner() {
    let lengths = [50, 70, 90, 110, 130, 150, 170, 200, 300, 1_000, 5_000];
    for (phase, millis) in (0..4).flat_map(|phase| lengths.map(|millis| (phase, millis))) {
        let mut lan = cluster(&NAMES, WEB, "", phase);
        // edge-b waits for its failback.
        if phase >= 2 {
            restart(&mut lan, 1, ms(4_500));
            lan.step(1, Event::Damped([("web".parse().unwrap(), Instant::NEVER)].into()));
            assert_eq!(lan.held[1].len(), 0);
        }
        let before = lan.held.clone();
        lan.hiccup(ms(millis));
        let mut last_gap = 0;
        for after in 1..=600 {
            lan.run(ms(1));
            assert!(
                lan.held.iter().zip(&before).all(|(now, before)| now.is_subset(before)),
                "{millis} ms, phase {phase}"
            );
            last_gap = if lan.answers() < VIPS { after } else { last_gap };
        }
        assert!(last_gap < 270, "{millis} ms, phase {phase}: {last_gap} ms more");
        lan.run(ms(2_000));
        assert_eq!(lan.held, before);
    }
}

/// The successor serves new clients at once, and passes the packets of old connections on.
#[test]
fn connections_of_a_silent_host_wait() {
    for (fields, patience) in
        [("together: true", 3_000), ("together: true, failover: {patience: 1s}", 1_000)]
    {
        let mut lan = cluster(&NAMES, &pool(fields), "", 0);
        let owner = lan.held.iter().position(|held| !held.is_empty()).unwrap();
        let name = NodeName::new(NAMES[owner]).unwrap();
        lan.kill(owner);
        let took = until(&mut lan, |lan| lan.answers() == VIPS);
        assert!(took < ms(120), "{took:?}");
        let forwards = |lan: &Lan| {
            lan.shared
                .iter()
                .any(|shared| shared.holders.get(&name).map(BTreeSet::len) == Some(VIPS))
        };
        let waited = took + until(&mut lan, |lan| !forwards(lan));
        assert!((ms(patience - 50)..ms(patience + 110)).contains(&waited), "{waited:?}");
    }
}

/// Its lease has not ended by its own clock, but the heartbeats in its socket say that it is out.
#[test]
fn thawed_guest_falls_silent_at_once() {
    for phase in 0..4 {
        let mut lan = cluster(&NAMES, WEB, "", phase);
        lan.freeze(0, ms(1_000));
        lan.run(ms(1_000) + Duration::from_micros(1));
        assert_eq!(lan.answers(), VIPS);
        lan.run(ms(1_000));
        let pause = lan.report(0).pauses.last.unwrap();
        assert!(
            (ms(1_000)..ms(1_150)).contains(&pause.length),
            "its peers tell the length: {pause:?}"
        );
    }
}

/// The switch drops all announcements of a node that needs no other for its lease.
#[test]
fn swallowed_announcements_are_repeated() {
    let mut lan = Lan::formed_among(2, &generation_where(1, &NAMES[..1], WEB, str::to_owned));
    lan.isolate(0);
    lan.step(0, Event::Removed(vec![vip()]));
    lan.run(ms(30_000));
    lan.announcers.clear();
    lan.join(0);
    lan.load(&generation_where(2, &NAMES[..2], &pool("prefer: [edge-a]"), str::to_owned));
    lan.run(ms(1_000));
    assert_eq!(lan.announcers.get(&vip()), Some(&0));
}
