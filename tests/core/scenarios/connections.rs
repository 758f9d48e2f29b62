//! Open connections of a node that loses its lease while its host goes on: they go on there, and
//! its successors pass their packets on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_manifest::kinds::cluster::PATIENCE;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::vip::Vip;
use rendezvip_wire::arp::{Operation, Repr};
use rendezvip_wire::frame::{Body, Frame};

use crate::lan::{Lan, NAMES, VIPS, WEB, generation, generation_where, generation_with, mac};

const STEP: Duration = Duration::from_millis(5);

/// The kernel of the second node answers an ARP request for the node's own address.
fn answer() -> Event {
    let [host, asker] = [1, 0].map(mac);
    let [own, other] = [11, 10].map(|last| std::net::Ipv4Addr::new(10, 99, 0, last));
    let reply = Repr {
        operation: Operation::Reply,
        sender_mac: host,
        sender_ip: own,
        target_mac: asker,
        target_ip: other,
    };
    let frame = Frame { destination: asker, source: host, body: Body::Arp(reply) };
    Event::Frame { interface: InterfaceName::new("eth0").unwrap(), bytes: frame.to_bytes() }
}

/// A silent host that does not answer is dead at once. `pauses` tests the wait.
fn impatient() -> Arc<Generation> {
    generation_with(1, &NAMES, &WEB.replace("]}", "], failover: {patience: 0s}}"))
}

#[test]
fn lapsed_owner_keeps_connections() {
    let mut lan = Lan::serving(&impatient());
    let lost: BTreeSet<Vip> = lan.held[1].clone();
    let name = NodeName::new(NAMES[1]).unwrap();
    let passes_on = |lan: &Lan| [0, 2].map(|node| lan.shared[node].holders.contains_key(&name));
    lan.isolate(1);
    while lan.held[1] == lost || lan.served() < VIPS {
        lan.run(STEP);
    }
    assert_eq!(passes_on(&lan), [true; 2], "its host may be alive");
    lan.step(0, answer());
    lan.run(Duration::from_millis(300));
    assert_eq!(passes_on(&lan), [true, false], "nobody answered the second");
    lan.join(1);
    lan.run(Duration::from_millis(200));
    assert_eq!(passes_on(&lan), [true; 2], "the node reports that it has connections");
    assert_eq!(
        (&lan.shared[1].kept, &lan.shared[1].closed),
        (&lost, &lost),
        "and serves no new client"
    );
    // Nobody connected to these VIPs.
    lan.run(Duration::from_secs(1));
    lan.step(1, Event::Connected(BTreeSet::new()));
    lan.run(Duration::from_secs(6));
    assert_eq!(passes_on(&lan), [false; 2]);
    assert!(lan.lingering.iter().all(|(node, _)| *node != 1), "{:?}", lan.lingering);
}

/// The host is dead, and the network answers ARP for it, whichever MAC address the question goes
/// to.
#[test]
fn forged_answers_keep_no_dead_holder() {
    let mut lan = Lan::serving(&impatient());
    let name = NodeName::new(NAMES[1]).unwrap();
    let passes_on = |lan: &Lan| lan.shared[0].holders.contains_key(&name);
    lan.kill(1);
    while lan.served() < VIPS {
        lan.run(STEP);
    }
    assert!(passes_on(&lan), "it may have lost its lease alone");
    lan.step(0, answer());
    lan.step(0, answer());
    lan.run(Duration::from_millis(150));
    assert!(!passes_on(&lan));
}

/// The daemon stops while connections go on, and somebody switches the host off later.
#[test]
fn switched_off_host_is_no_holder() {
    let mut lan = Lan::serving(&generation(1));
    let name = NodeName::new(NAMES[1]).unwrap();
    let passes_on = |lan: &Lan| lan.shared[0].holders.contains_key(&name);
    lan.step(1, Event::Connected(every_vip()));
    lan.step(1, Event::Leave);
    lan.run(SETTLED);
    lan.kill(1);
    lan.run(SETTLED);
    assert!(passes_on(&lan), "it never answered, so nobody can tell");
    lan.step(0, answer());
    lan.run(Duration::from_millis(1_050));
    assert!(passes_on(&lan), "one answer may get lost");
    lan.run(Duration::from_millis(300));
    assert!(!passes_on(&lan));
}

/// Two VIPs of a drained node have open connections. Then another node loses power.
#[test]
fn old_connections_silence_no_other_vip() {
    let mut lan = Lan::serving(&generation(1));
    let old: BTreeSet<Vip> = lan.held[1].iter().copied().take(2).collect();
    lan.step(1, Event::Drain);
    lan.run(SETTLED);
    lan.step(1, Event::Connected(old.clone()));
    lan.kill(0);
    while lan.served() < VIPS {
        lan.run(STEP);
    }
    lan.run(PATIENCE);
    let quiet: BTreeSet<Vip> =
        lan.shared[2].known_elsewhere.intersection(&lan.held[2]).copied().collect();
    assert_eq!(quiet, old, "clients of all other VIPs are reset after the patience");
    let [drained, owner] = [1, 2].map(|node| NodeName::new(NAMES[node]).unwrap());
    assert_eq!(lan.shared[2].holders, [(drained, old.clone())].into());
    assert!(
        lan.shared[1].owners[&owner].is_superset(&old),
        "the drained node refuses what it does not know"
    );
}

/// A second after a change, when the nodes have reported who has connections.
const SETTLED: Duration = Duration::from_secs(3);

fn drained_and_back(lan: &mut Lan, node: usize) {
    lan.step(node, Event::Drain);
    lan.run(SETTLED);
    lan.step(node, Event::Connected(every_vip()));
    lan.step(node, Event::Resume);
    lan.run(Duration::from_secs(20));
    lan.step(node, Event::Connected(every_vip()));
}

fn every_vip() -> BTreeSet<Vip> {
    (1..=9).map(|last| format!("10.99.1.{last}").parse().unwrap()).collect()
}

fn pool(spec: &str) -> Arc<Generation> {
    pool_where(spec, str::to_owned)
}

fn pool_where(spec: &str, change: impl Fn(&str) -> String) -> Arc<Generation> {
    let pool = format!(
        "kind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [10.99.1.1-10.99.1.9], {spec}}}\n"
    );
    generation_where(1, &NAMES, &pool, change)
}

/// All nodes have the VIPs on `lo`. A drained node gets copies for VIPs of the others, too, of
/// which it knows no connection.
#[test]
fn drained_node_resets_no_connection_of_others() {
    for spec in ["attach: loopback", "attach: none"] {
        let mut lan = Lan::serving(&pool(spec));
        lan.step(1, Event::Drain);
        lan.run(Duration::from_secs(1));
        assert_eq!(lan.shared[1].known_elsewhere.union(&lan.shared[1].kept).count(), 9, "{spec}");
        assert!(lan.shared[1].owned.is_empty());
    }
}

/// The address may belong to another host soon.
#[test]
fn undeclared_vip_lingers_nowhere() {
    let mut lan = Lan::serving(&pool(""));
    lan.step(1, Event::Drain);
    lan.run(SETTLED);
    assert!(!lan.lingering.is_empty());
    let fewer = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.9.9]}\n";
    lan.load(&generation_with(2, &NAMES, fewer));
    lan.run(SETTLED);
    assert!(lan.lingering.is_empty(), "{:?}", lan.lingering);
    assert!(lan.shared.iter().all(|shared| shared.kept.is_empty()));
}

/// A service of which only one instance may work became one that may have several.
#[test]
fn changed_linger_counts_for_served_vips() {
    let mut lan = Lan::serving(&pool("handover: {linger: 0s}"));
    lan.load(&pool("handover: {linger: 5m}"));
    lan.run(SETTLED);
    let its = lan.held[1].clone();
    lan.step(1, Event::Drain);
    lan.run(Duration::from_secs(1));
    assert_eq!(lan.shared[1].kept, its);
}

/// The nodes that get packets of an open connection from the owner, for each bucket of clients.
fn destinations(lan: &Lan, owner: usize) -> Vec<BTreeSet<String>> {
    let spread = &lan.shared[owner].spread[0];
    let name = |number: u16| match number {
        0 => NAMES[owner].to_owned(),
        number => spread.nodes[usize::from(number) - 1].to_string(),
    };
    let of = |bucket: usize| {
        let before = spread.before.iter().map(move |nodes| nodes[bucket]);
        before.chain([spread.to[bucket]]).map(name).collect()
    };
    (0..spread.to.len()).map(of).collect()
}

/// Until then, the owner accepted all connections.
#[test]
fn connections_survive_a_commit_that_spreads_them() {
    let mut lan = Lan::formed_among(3, &pool("together: true, prefer: [edge-c]"));
    lan.load(&pool("together: true, prefer: [edge-c], spread: flows"));
    lan.run(SETTLED);
    assert!(destinations(&lan, 2).iter().all(|nodes| nodes.contains(NAMES[2])));
}

/// A node that restarts does not know who was away before, and served whose clients.
#[test]
fn restarted_owner_finds_spread_connections() {
    let mut lan = Lan::formed_among(3, &pool("spread: flows, together: true, prefer: [edge-a]"));
    drained_and_back(&mut lan, 1);
    let before = destinations(&lan, 0);
    lan.kill(0);
    lan.run(SETTLED);
    lan.boot(0, &pool("spread: flows, together: true, prefer: [edge-a]"));
    lan.run(Duration::from_secs(20));
    let after = destinations(&lan, 0);
    let others =
        |nodes: &BTreeSet<String>| nodes.iter().filter(|name| *name != NAMES[0]).cloned().collect();
    assert!(
        before
            .iter()
            .map(others)
            .zip(&after)
            .all(|(before, after): (BTreeSet<String>, _)| before.is_subset(after))
    );
}

/// A connection that began while one node was away goes on after the node that accepted it was
/// away, too.
#[test]
fn spread_connections_survive_two_changes() {
    let mut lan = Lan::formed_among(3, &pool("spread: flows, together: true, prefer: [edge-a]"));
    drained_and_back(&mut lan, 1);
    let first = destinations(&lan, 0);
    assert!(first.iter().any(|nodes| nodes.len() == 2), "the node was away");
    drained_and_back(&mut lan, 2);
    let second = destinations(&lan, 0);
    assert!(
        first.iter().zip(&second).all(|(first, second)| first.is_subset(second)),
        "each may have connections"
    );
    assert!(second.iter().all(|nodes| nodes.len() <= 2), "never were two nodes away at once");
}

/// With other weights, the same nodes share the clients out anew.
#[test]
fn spread_connections_survive_changed_weights() {
    let spec = "spread: flows, together: true, prefer: [edge-a]";
    let mut lan = Lan::formed_among(3, &pool(spec));
    let before = destinations(&lan, 0);
    lan.load(&pool_where(spec, |text| {
        text.replace("10.99.0.12:7847\"", "10.99.0.12:7847\", weight: 4")
    }));
    lan.run(SETTLED);
    let after = destinations(&lan, 0);
    assert!(before.iter().zip(&after).all(|(before, after)| before.is_subset(after)));
    assert!(after.iter().any(|nodes| nodes.len() > 1), "some clients have a new server");
}

/// The other nodes had the VIPs on `lo` only because they served clients.
#[test]
fn spread_connections_survive_the_end_of_spread() {
    let mut lan = Lan::formed_among(3, &pool("spread: flows, together: true, prefer: [edge-a]"));
    lan.load(&pool("together: true, prefer: [edge-a]"));
    lan.run(Duration::from_millis(500));
    for node in [1, 2] {
        assert_eq!(lan.shared[node].kept.len(), 9);
        assert_eq!(lan.on_loopback[node].len(), 9);
    }
}

/// The former owner becomes a server, and so stops reporting its connections.
#[test]
fn holder_keeps_connections_as_a_server() {
    for (former, owner) in [(0, 2), (2, 0)] {
        let prefer = |node: usize| format!("together: true, prefer: [{}]", NAMES[node]);
        let mut lan = Lan::formed_among(3, &pool(&prefer(former)));
        lan.load(&pool(&prefer(owner)));
        lan.run(SETTLED);
        lan.load(&pool(&format!("{}, spread: flows", prefer(owner))));
        lan.run(SETTLED);
        assert!(destinations(&lan, owner).iter().all(|nodes| nodes.contains(NAMES[former])));
    }
}
