//! A cable or a switch loses datagrams for minutes, and the node stays a member.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_types::note::Reason;

use crate::lan::{Lan, MORE, NAMES, VIPS, generation, generation_of, generation_with};
use crate::sweep::sample;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// A node's notes about its links.
fn note(lan: &Lan, node: usize) -> String {
    let name = MORE[node].parse().unwrap();
    lan.report(node).note_of(&name, &Reason::BadLink).unwrap_or_default()
}

/// It gives its VIPs away within seconds and without a gap. They return once, after it was sound
/// for two minutes.
#[test]
#[ignore = "long: repeats its story many times"]
fn node_with_bad_cable_gives_vips_away() {
    for (sent, received) in [(10, 10), (50, 50), (30, 0)] {
        let mut lan = Lan::serving(&generation(1));
        let (had, starts) = (lan.held.clone(), lan.starts);
        let moves = had[0].len();
        lan.wear_out(0, sent, received);
        lan.run(seconds(8));
        let what = format!("{sent} % sent, {received} % received: {}", note(&lan, 0));
        assert_eq!((lan.held[0].len(), lan.served()), (0, VIPS), "{what}");
        lan.run(seconds(52));
        assert!(note(&lan, 0).starts_with("loses "), "{what}");
        assert_eq!((lan.held[0].len(), lan.starts), (0, starts + moves), "{what}");
        lan.wear_out(0, 0, 0);
        lan.run(seconds(110));
        assert!(note(&lan, 0).starts_with("lost "), "{what}");
        assert_eq!(lan.starts, starts + moves, "{what}");
        lan.run(seconds(40));
        assert_eq!(
            (&lan.held, lan.starts, note(&lan, 0)),
            (&had, starts + moves * 2, String::new()),
            "{what}"
        );
        assert!(lan.gap < Duration::from_millis(300), "{what}: unserved for {:?}", lan.gap);
    }
}

/// Two switches are connected by a bad cable. Each node hears a neighbour well.
#[test]
fn bad_uplink_moves_nothing() {
    let mut lan = Lan::formed_among(4, &generation_of(1, &MORE[..4]));
    let starts = lan.starts;
    for (one, other) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        lan.lose(one, other, 20);
        lan.lose(other, one, 20);
    }
    lan.run(seconds(60));
    assert_eq!(lan.starts, starts);
    assert!(note(&lan, 0).starts_with("misses "), "{}", note(&lan, 0));
}

/// A bad switch: all links lose datagrams, and one of them always loses most.
#[test]
fn loss_everywhere_moves_nothing() {
    for percent in sample([1, 5]) {
        let mut lan = Lan::serving(&generation(1));
        let starts = lan.starts;
        (0..3).for_each(|node| lan.wear_out(node, percent, percent));
        lan.run(seconds(200));
        assert_eq!(lan.starts, starts, "{percent} %: {}", note(&lan, 0));
    }
}

/// Nobody can tell which of two nodes is at fault. The status names the link.
#[test]
fn two_nodes_keep_their_vips() {
    let mut lan = Lan::serving_among(2, &generation_of(1, &NAMES[..2]));
    let starts = lan.starts;
    lan.wear_out(0, 10, 10);
    lan.run(seconds(60));
    assert_eq!(lan.starts, starts, "{:?}", lan.held);
    assert!(note(&lan, 1).contains(" % of what edge-a sends"), "{}", note(&lan, 1));
}

/// The other nodes cannot have the VIPs.
#[test]
fn only_able_node_keeps_vips_despite_bad_cable() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], nodeSelector: {matchLabels: {only: \"yes\"}}}\n";
    let web = crate::lan::generation_where(1, &NAMES, pool, |text| {
        text.replace("name: edge-b, labels: {", "name: edge-b, labels: {only: \"yes\", ")
    });
    let mut lan = Lan::formed_among(3, &web);
    let starts = lan.starts;
    lan.wear_out(1, 10, 10);
    lan.run(seconds(30));
    assert_eq!((lan.held[1].len(), lan.starts), (VIPS, starts), "{}", note(&lan, 1));
    assert!(note(&lan, 1).starts_with("loses "));
}

/// A suspended pool stays at its owner, unless the owner fails.
#[test]
fn suspended_pool_leaves_bad_cable() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], suspend: true}\n";
    let mut lan = Lan::serving(&generation_with(1, &NAMES, pool));
    lan.wear_out(0, 30, 30);
    lan.run(seconds(8));
    assert_eq!((lan.held[0].len(), lan.served()), (0, VIPS), "{}", note(&lan, 0));
}

/// An operator has replaced the cable, and does not wait.
#[test]
fn resume_ends_the_wait_for_a_sound_cable() {
    let mut lan = Lan::serving(&generation(1));
    let had = lan.held[0].clone();
    lan.wear_out(0, 30, 30);
    lan.run(seconds(20));
    lan.wear_out(0, 0, 0);
    lan.run(seconds(10));
    assert_eq!(lan.held[0], BTreeSet::new());
    lan.step(0, Event::Resume);
    lan.run(seconds(15));
    assert_eq!(lan.held[0], had);
}

/// Storm control drops multicast beyond a rate, and nothing else.
#[test]
fn lost_multicast_blames_no_cable() {
    let mut lan = Lan::serving(&generation(1));
    lan.passes_multicast = true;
    lan.run(Duration::from_secs(40));
    let before = lan.starts;
    lan.storm_control.insert(0, 30);
    lan.run(Duration::from_secs(150));
    assert_eq!((lan.starts, lan.report(0).cable_loss), (before, None));
}

#[test]
fn full_port_moves_no_vip() {
    let mut lan = Lan::serving(&generation(1));
    let before = lan.starts;
    lan.step(0, Event::Load(12_000_000));
    lan.wear_out(0, 0, 15);
    lan.run(Duration::from_secs(60));
    assert_eq!((lan.starts, lan.report(0).cable_loss), (before, None));
    let report = lan.report(1);
    let note = report.note_of(&NAMES[0].parse().unwrap(), &Reason::BadLink);
    assert!(
        note.as_ref().is_some_and(|note| note.contains("its port is probably full")),
        "{note:?}"
    );
    // The loss outlasts the load.
    lan.step(0, Event::Load(0));
    lan.run(Duration::from_secs(30));
    assert!(lan.held[0].is_empty());
}
