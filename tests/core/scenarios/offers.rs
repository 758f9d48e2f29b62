//! Pools with `services`: nodes serve the addresses that they offer, and no others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::spread::BUCKETS;
use rendezvip_status::services::{ServiceStatus, TrafficPolicy};
use rendezvip_status::{Snapshot, WallTime, files};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use crate::lan::{Lan, NAMES, generation_with};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);
/// Time for a handover, which is too short for probes.
const HANDOVER: Duration = Duration::from_millis(60);

fn vip(index: u32) -> Vip {
    Vip::new(Ipv4Addr::from_bits(Ipv4Addr::new(10, 99, 1, 1).to_bits() + index).into()).unwrap()
}

fn pool(size: u32, fields: &str) -> Arc<Generation> {
    let spec = format!("addresses: [{}-{}], services: {{}}, {fields}", vip(0), vip(size - 1));
    let text = format!("kind: VipPool\nmetadata: {{name: web}}\nspec: {{{spec}}}\n");
    generation_with(1, &NAMES, &text)
}

fn formed(generation: &Arc<Generation>) -> Lan {
    let mut lan = Lan::new();
    for node in 0..3 {
        lan.step(node, Event::MayForm(generation.names(), Forming::All));
    }
    lan.load(generation);
    lan.run(SECOND * 15);
    lan
}

fn offer(lan: &mut Lan, node: usize, ready: &[u32], finishing: &[u32]) {
    let vips = |indices: &[u32]| indices.iter().copied().map(vip).collect();
    lan.step(node, Event::Offers { ready: vips(ready), finishing: vips(finishing) });
}

fn owner(lan: &Lan, index: u32) -> Option<usize> {
    lan.held.iter().position(|held| held.contains(&vip(index)))
}

#[test]
fn only_offered_addresses_are_served_and_fenced() {
    let mut lan = formed(&pool(9, ""));
    assert_eq!(lan.served(), 0);
    // The second address is outside of the pool.
    offer(&mut lan, 1, &[8, 9], &[]);
    lan.run(SECOND / 2);
    assert_eq!((lan.served(), owner(&lan, 8)), (1, Some(1)));

    offer(&mut lan, 1, &[], &[]);
    lan.run(SECOND * 20);
    assert_eq!(lan.served(), 0);
    for node in 0..3 {
        assert_eq!(lan.guarded(node), [vip(8)]);
    }

    // Further views do not postpone the release of a removed address.
    lan.load(&pool(8, ""));
    for ready in [&[0][..], &[]].repeat(5) {
        offer(&mut lan, 1, ready, &[]);
        lan.run(SECOND / 10);
    }
    assert_eq!(lan.guarded(1), [vip(0)]);
}

#[test]
fn rolling_update_keeps_connections() {
    let mut lan = formed(&pool(9, "prefer: [edge-a]"));
    offer(&mut lan, 0, &[0], &[]);
    lan.run(SECOND);
    offer(&mut lan, 0, &[], &[0]);
    lan.run(SECOND);
    assert_eq!((owner(&lan, 0), lan.starts), (Some(0), 1));

    offer(&mut lan, 1, &[0], &[]);
    lan.run(HANDOVER);
    assert_eq!(owner(&lan, 0), Some(1));
    offer(&mut lan, 0, &[], &[]);
    lan.run(SECOND * 5);
    assert!(lan.shared[0].kept.contains(&vip(0)));
    assert!(lan.shared[1].holders.keys().map(|node| node.as_str()).eq(["edge-a"]));

    // No failback delay applies.
    offer(&mut lan, 0, &[0], &[]);
    lan.run(HANDOVER);
    assert_eq!(owner(&lan, 0), Some(0));
}

#[test]
fn only_server_accepts_clients_during_restart() {
    let generation = pool(9, "");
    let mut lan = formed(&generation);
    offer(&mut lan, 0, &[0], &[]);
    lan.run(SECOND);
    lan.step(0, Event::Abandon);
    assert!(lan.shared[0].kept.contains(&vip(0)));
    assert!(lan.shared[0].closed.is_empty());
    lan.kill(0);
    lan.run(SECOND * 3);

    lan.boot(0, &generation);
    offer(&mut lan, 0, &[0], &[]);
    lan.step(0, Event::Kept([(vip(0), Instant::from_micros(3_600_000_000))].into()));
    lan.step(0, Event::Loaded(generation));
    for _ in 0..40 {
        assert!(lan.shared[0].closed.is_empty());
        assert_eq!(lan.guarded(0), [vip(0)]);
        lan.run(SECOND / 10);
    }
    assert_eq!(owner(&lan, 0), Some(0));
}

/// Restarts the first node, which offers address 0 and leaves no connections behind.
fn restart(lan: &mut Lan, generation: &Arc<Generation>) {
    offer(lan, 0, &[0], &[]);
    lan.run(SECOND);
    lan.step(0, Event::Abandon);
    lan.kill(0);
    lan.run(SECOND * 3);
    lan.boot(0, generation);
    offer(lan, 0, &[0], &[]);
    lan.step(0, Event::Kept(BTreeMap::new()));
    lan.step(0, Event::Loaded(generation.clone()));
}

#[test]
fn only_server_joins_early() {
    let generation = pool(9, "");
    let mut lan = formed(&generation);
    restart(&mut lan, &generation);
    lan.run(SECOND);
    assert_eq!(owner(&lan, 0), Some(0));

    offer(&mut lan, 1, &[], &[0]);
    restart(&mut lan, &generation);
    lan.run(SECOND * 3 / 2);
    assert!(!lan.report(0).lease, "another node serves, so this one must prove itself");
}

/// Peers may still send copies of packets for which the last daemon asked. A pod would reset them.
#[test]
fn starting_node_holds_back_resets() {
    let generation = pool(9, "");
    let mut lan = formed(&generation);
    restart(&mut lan, &generation);
    assert!(lan.shared[0].known_elsewhere.contains(&vip(0)));
}

/// A node that waits for its failback takes an address for which no other node is ready.
#[test]
fn sole_offer_brings_no_other_address_back() {
    let generation = pool(9, "prefer: [edge-a], failback: manual");
    let mut lan = formed(&generation);
    lan.kill(0);
    offer(&mut lan, 1, &[0], &[1]);
    lan.run(SECOND * 5);
    lan.boot(0, &generation);
    offer(&mut lan, 0, &[0, 1], &[]);
    lan.run(SECOND * 15);
    assert_eq!([owner(&lan, 0), owner(&lan, 1)], [Some(1), Some(0)]);
}

/// For each bucket of an address: its server, and then the nodes that get copies.
fn receivers(lan: &Lan, index: u32) -> Vec<Vec<usize>> {
    let owner = owner(lan, index).unwrap();
    let table = lan.shared[owner].spread.iter().find(|it| it.vips.contains(&vip(index))).unwrap();
    let mut nodes = vec![owner];
    for name in &table.nodes {
        nodes.extend(NAMES.iter().position(|it| *it == name.as_str()));
    }
    let columns = std::iter::once(&table.to).chain(&table.before);
    (0..BUCKETS)
        .map(|bucket| columns.clone().map(|column| nodes[usize::from(column[bucket])]).collect())
        .collect()
}

/// Each address passes through its own sequence of servers. No connection ever ends.
#[test]
fn spread_follows_offers_and_keeps_connections() {
    for size in sample([3, 49]) {
        let mut lan = formed(&pool(size, "spread: flows"));
        let mut connections: BTreeMap<(u32, usize), BTreeSet<usize>> = BTreeMap::new();
        for round in 0..5 {
            let offers = |node: usize, index: u32| {
                let nodes = (index + round * (1 + index / 7)) % 7 + 1;
                nodes & (1 << node) != 0
            };
            for node in 0..3 {
                let ready: Vec<u32> = (0..size).filter(|index| offers(node, *index)).collect();
                offer(&mut lan, node, &ready, &[]);
            }
            lan.run(SECOND * 2);
            for index in 0..size {
                let mut servers = BTreeSet::new();
                for (bucket, nodes) in receivers(&lan, index).into_iter().enumerate() {
                    servers.insert(nodes[0]);
                    let open = connections.entry((index, bucket)).or_default();
                    open.insert(nodes[0]);
                    assert!(open.iter().all(|node| nodes.contains(node)), "{round}: {index}");
                }
                assert!(servers.into_iter().eq((0..3).filter(|node| offers(*node, index))));
            }
        }
    }
}

/// Twenty times a second, a node withdraws one of the first hundred addresses. Then a host dies.
#[test]
fn churn_moves_no_other_address() {
    let mut lan = formed(&pool(1_000, ""));
    let all: Vec<u32> = (0..1_000).collect();
    for node in 0..3 {
        offer(&mut lan, node, &all, &[]);
    }
    lan.run(SECOND * 5);
    assert_eq!(lan.served(), 1_000);
    let others = |lan: &Lan| (100..1_000).map(|index| owner(lan, index)).collect::<Vec<_>>();
    let withdraw = |lan: &mut Lan, node: usize, index: usize| {
        offer(lan, node, &[&all[..index], &all[index + 1..]].concat(), &[]);
        lan.run(SECOND / 20);
    };
    let before = others(&lan);
    for index in 0..100 {
        withdraw(&mut lan, index % 3, index);
        assert_eq!(others(&lan), before);
    }
    assert!((0..3).all(|node| lan.report(node).lapses == 0));

    lan.kill(2);
    for index in 0..5 {
        withdraw(&mut lan, index % 2, index);
    }
    assert!(others(&lan).iter().all(Option::is_some));
}

fn status(lan: &Lan, has_endpoints: bool) -> Snapshot {
    let service = ServiceStatus {
        name: "shop/web".to_owned(),
        policy: TrafficPolicy::Local,
        addresses: vec![vip(0)],
        has_endpoints,
        ..ServiceStatus::default()
    };
    let services = Some(Arc::new(vec![service]));
    lan.report(2).snapshot_of_services(services, WallTime::default(), Vec::new())
}

#[test]
fn only_endpoints_without_owner_need_attention() {
    let lan = formed(&pool(9, ""));
    let idle = files::render(&status(&lan, false), &files::Files::new());
    assert!(idle[files::SUMMARY].contains("1 of 9 used"));
    assert!(idle["pools/web.yaml"].contains("vips: []"));
    let unserved = files::render(&status(&lan, true), &idle);
    assert!(unserved["pools/web.yaml"].contains("reason: ServiceUnserved"));

    // A writer that cannot reach the API server leaves the list alone.
    let without_list = lan.report(1).snapshot(WallTime::default(), Vec::new());
    assert_eq!(files::render(&without_list, &idle), idle);
}

#[test]
fn change_without_a_move_changes_no_file() {
    let mut lan = formed(&pool(9, "prefer: [edge-a], spread: flows"));
    offer(&mut lan, 0, &[0], &[]);
    lan.run(SECOND);
    let before = files::render(&status(&lan, true), &files::Files::new());
    assert!(before["services.yaml"].contains("edge-a"));
    offer(&mut lan, 1, &[0], &[]);
    offer(&mut lan, 2, &[], &[0]);
    lan.run(SECOND);
    assert_eq!(files::render(&status(&lan, true), &before), before);
}
