//! Tests of one node, with scripted heartbeats of its peers.

use std::sync::Arc;

use super::Protocol;
use super::fixture::{node, view};
use crate::fixture::{at, name, names};
use crate::heartbeat::{Flags, Heartbeat};
use rendezvip_lease::{Configuration, Says, Unheard, View, tag_of};

/// A heartbeat of a broken node must not keep others from noticing its death for an hour.
#[test]
fn absurd_lease_is_ignored() {
    let mut here = node("a", None, "a b");
    let b = name("b");
    let heartbeat = here.common_heartbeat(at(1));
    here.hear(at(500), &b, 7, 1, &heartbeat).unwrap();
    let absurd = Heartbeat { lease: u32::MAX, ..heartbeat };
    assert_eq!(here.hear(at(510), &b, 7, 2, &absurd), Err(Unheard::LeaseTooLong));
    assert!(here.hears(at(600), &b) && !here.hears(at(700), &b));
}

/// A host lost its disk, and with it the epoch that its clock was behind. Peers that booted
/// since heard only the earlier epoch, and took the member of the view for alive as long as
/// they heard the host (seed 0x422 with 4 nodes).
#[test]
fn later_epoch_that_nobody_heard_is_gone() {
    let mut here = node("b", Some(&Configuration::first(names("a b c"))), "a b c");
    for millis in (10..500).step_by(10) {
        let heartbeat = here.common_heartbeat(at(millis));
        here.step(millis, &[("c", 5, &heartbeat)]);
    }
    let is_gone = |epoch: u64| here.is_gone(at(500), &name("c"), epoch);
    assert_eq!((is_gone(5), is_gone(9)), (false, true));
}

/// It serves until a view gives its VIPs to others, and reports that it is no longer alone as
/// soon as it hears of a lease, before it has its own (seed 0x386 of five nodes, after 4 h).
#[test]
fn readmitted_node_keeps_its_vips() {
    let disk = Configuration::first(names("a b"));
    let mut here = node("a", Some(&disk), "a b");
    here.allow_alone(true);
    let company = node("b", Some(&disk), "a b").common_heartbeat(at(0));
    let mut alone = company.clone();
    alone.flags |= Flags::ALONE;
    let mut takes = |millis: u64, heartbeat| {
        here.begin(at(millis));
        here.hear(at(millis), &name("b"), 7, millis, heartbeat).unwrap();
        here.routine_step(at(millis));
        here.alone().may_take_alone(at(millis))
    };
    assert!((1..5_000).step_by(10).any(|millis| takes(millis, &alone)));
    assert!(takes(5_001, &alone));
    assert!(!takes(5_002, &company), "it may serve yet");
    assert!(takes(5_102, &company));
}

#[test]
fn stall_revives_no_dead_peer() {
    let mut here = node("a", None, "a b");
    let there = node("b", None, "a b");
    let b = name("b");
    let step = |here: &mut Protocol, millis: u64, hears: bool| {
        let heartbeat = there.common_heartbeat(at(millis));
        here.step(millis, &[("b", 7, &heartbeat)][..usize::from(hears)]);
        here.steadiness(at(millis), &here.peers()[&b])
    };
    for millis in (1..3_000).step_by(10) {
        step(&mut here, millis, true);
    }
    assert!(step(&mut here, 3_001, true).contains(Says::STEADY));
    for millis in (3_011..3_201).step_by(10) {
        step(&mut here, millis, false);
    }
    assert!(!here.hears(at(3_200), &b), "it is silent");
    // After a stall, D begins again, because silence during it means nothing.
    let says = step(&mut here, 3_400, false);
    assert!(!says.contains(Says::THERE) && !says.contains(Says::STEADY));
    assert!(!here.hears(at(3_400), &b), "but nobody was heard");
    step(&mut here, 3_410, true);
    assert!(here.hears(at(3_410), &b));
}

#[test]
fn silent_peer_gets_the_voters() {
    let disk = Configuration::first(names("a b"));
    let mut here = node("a", Some(&disk), "a b");
    let there = node("b", Some(&disk), "a b");
    let mut tells_voters = |millis: u64, hears: bool| {
        here.sender.tell_all();
        let heartbeat = there.common_heartbeat(at(millis));
        let told = here.step(millis, &[("b", 7, &heartbeat)][..usize::from(hears)]);
        // The goodbye of an incarnation that ended precedes it.
        told.last().expect("a datagram for the peer").heartbeat.configuration.is_some()
    };
    assert!(!tells_voters(10, true), "it says that it has the same");
    assert!((20..400).step_by(10).any(|millis| tells_voters(millis, false)), "it fell silent");
}

/// A member that did not hear one of the others could not tell what a majority had written, and
/// never accepted their view. So no view was ever settled (seed 0x4f40170, 5 nodes, 3 VIPs).
#[test]
fn peers_report_the_remaining_voters() {
    let old = Configuration::first(names("a b d e"));
    let own = old.towards(names("c"));
    let theirs = old.towards(names("a b c d e"));
    let wrote_after = |do_know: bool| {
        let mut here = node("e", Some(&own), "a b c d e");
        for millis in (500..1_000).step_by(10) {
            let heartbeats = ["b", "c", "d"].map(|peer| {
                let mut heartbeat =
                    node(peer, Some(&theirs), "a b c d e").common_heartbeat(at(millis));
                heartbeat.configuration = Some(theirs.clone());
                heartbeat.flags.set(Flags::CONFIGURATION_STAYS, do_know);
                (peer, heartbeat)
            });
            here.step(
                millis,
                &heartbeats.each_ref().map(|(peer, heartbeat)| (*peer, 7, heartbeat)),
            );
        }
        here.voters_on_disk().cloned()
    };
    assert_eq!(
        wrote_after(false),
        Some(own.clone()),
        "the fourth may have written the same as this node"
    );
    assert_eq!(wrote_after(true), Some(theirs));
}

/// The next voters of two nodes crossed. The one that may not yield proposed a higher view
/// without a node that the other's view names, and nobody ever accepted it (seed 0x1e84c1 with
/// 12 VIPs, after 4 h).
#[test]
fn higher_view_keeps_reachable_members() {
    // In a configuration in which b's has the higher tag.
    let mut even = Configuration::first(names("a b"));
    let (own, other) = loop {
        let own = even.towards(names("b"));
        let other = even.towards(names("a b c"));
        if tag_of(&own) > tag_of(&other) {
            break (own, other);
        }
        even = even.towards(names("a b")).completed().unwrap();
    };
    let says = |from: &str, disk: &Configuration, view: &Arc<View>| {
        let mut heartbeat = node(from, Some(disk), "a b c").accepting(view);
        // A vote counts only beside an echo.
        for report in &mut heartbeat.peers {
            (report.epoch, report.counter) = (7, 1);
        }
        heartbeat
    };
    let before = says("a", &own, &view(48, &own, "one", "a b"));
    let [now, third] = ["a", "c"].map(|from| says(from, &other, &view(49, &other, "one", "a b c")));
    let mut here = node("b", Some(&own), "a b c");
    for millis in (500..3_000).step_by(10) {
        here.step(millis, &[("a", 7, if millis < 510 { &before } else { &now }), ("c", 7, &third)]);
    }
    let accepted = here.accepted().unwrap();
    assert!(accepted.id().number > 49 && *accepted.configuration() == own, "{accepted:?}");
    assert!(accepted.has(&name("c"), 7), "{accepted:?}");
}

#[test]
fn member_without_vote_begins_anew() {
    let both = Configuration::first(names("a b c")).towards(names("a c"));
    let epoch_after = |configuration: &Configuration| {
        let mut here = node("b", Some(&both), "a b c");
        let heartbeat = here.accepting(&view(48, configuration, "one", "a b c"));
        here.step(500, &[("a", 7, &heartbeat)]);
        here.epoch()
    };
    assert_eq!(epoch_after(&both), 7, "it is named, and can accept that");
    // The others cannot leave it out, because it is not gone, and it can never accept the view.
    // That view would never be settled.
    assert_eq!(epoch_after(&both.completed().unwrap()), 8);
}

/// A majority restarted, and continued by the next commit alone with a member that could not
/// fetch it. Nothing was ever settled (seed 0x50aec92 with 5 nodes).
#[test]
fn member_without_generation_makes_room() {
    let view = view(48, &Configuration::first(names("a b c")), "two", "a b c");
    let mut here = node("b", None, "a b c");
    let mut epoch_at = |until: u64| {
        for millis in (until - 2_990..=until).step_by(10) {
            let heartbeat = here.accepting(&view);
            here.step(millis, &[("a", 7, &heartbeat), ("c", 7, &heartbeat)]);
        }
        here.epoch()
    };
    assert_eq!(epoch_at(3_500), 7, "it may be about to fetch it");
    assert_eq!(epoch_at(6_500), 8);
}

/// After a restart of all nodes, view numbers start again, and an isolated node had a higher
/// one. A node that remembered it began a new incarnation each time it was named (seed 7 with 5
/// nodes, after 24 h).
#[test]
fn silent_peers_view_ends_no_incarnation() {
    let configuration = Configuration::first(names("a b c"));
    let mut here = node("b", Some(&configuration), "a b c");
    let old = view(99, &configuration, "two", "a c");
    let new = view(1, &configuration, "one", "a b");
    let before = here.accepting(&old);
    let after = here.accepting(&new);
    here.step(500, &[("c", 7, &before)]);
    for millis in (510..1_100).step_by(10) {
        let heartbeat =
            if millis > 900 { after.clone() } else { here.common_heartbeat(at(millis)) };
        here.step(millis, &[("a", 7, &heartbeat)]);
    }
    assert_eq!((here.accepted().map(|view| view.id()), here.epoch()), (Some(new.id()), 7));
}

#[test]
fn outdated_view_is_forgotten() {
    let odd = Configuration::first(names("a b c")).towards(names("b"));
    let behind = node("a", Some(&odd), "a b c").accepting(&view(48, &odd, "one", "a b c"));
    let ahead = node("b", odd.completed().as_ref(), "a b c");
    let mut here = node("c", Some(&odd), "a b c");
    let mut run = |span: std::ops::Range<u64>, b_speaks: bool| {
        for millis in span.step_by(10) {
            let ahead = ahead.common_heartbeat(at(millis));
            let heard = [("a", 7, &behind), ("b", 8, &ahead)];
            here.step(millis, &heard[..1 + usize::from(b_speaks)]);
        }
        here.accepted().is_some()
    };
    assert!(run(500..510, false));
    assert!(run(510..2_400, true), "those of now may come to it yet");
    assert!(!run(2_400..9_000, true), "b cannot take it back, and a still offers it");
}

/// The disk of a node may name voters that were retired long ago. Then it never hears a
/// majority of them.
#[test]
fn only_silent_voters_end_an_incarnation() {
    let epoch_after = |silent: &str| {
        let mut here = node("c", Some(&Configuration::first(names("a b c"))), "a c d");
        let heartbeat = here.common_heartbeat(at(0));
        here.step(1, &[(silent, 7, &heartbeat)]);
        for millis in (10..400).step_by(10) {
            here.step(millis, &[]);
        }
        here.epoch()
    };
    assert_eq!((epoch_after("d"), epoch_after("a")), (7, 8));
}
