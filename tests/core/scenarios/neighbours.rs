//! Neighbours of VIPs: clients that ignore announcements, and the segment of a link-local VIP.

use std::net::IpAddr;
use std::time::Duration;

use rendezvip_announce::frames::{announcement, question};
use rendezvip_announce::schedule::{Announcement, Form};
use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_sim::{Options, Script};

use crate::lan::{Lan, NAMES, generation_with, mac};

const POOL: &str = "kind: VipPool\nmetadata: {name: web}\n\
                    spec: {addresses: [10.99.1.1-10.99.1.9], prefer: [edge-a, edge-b], failback: manual}\n";

/// The second node restarts, and the owner goes as soon as it is back. That is a rolling upgrade,
/// or a second fault.
#[test]
fn restarted_node_asks_earlier_clients() {
    let address = IpAddr::from([10, 99, 0, 77]);
    let client = LocalInterface { own: vec![address], ..LocalInterface::with_mac(mac(77)) };
    let generation = generation_with(1, &NAMES, POOL);
    for event in [None, Some(Event::Drain), Some(Event::Leave)] {
        let mut lan = Lan::formed_among(3, &generation);
        lan.step(2, Event::Drain);
        lan.run(Duration::from_secs(5));
        let vip = *lan.held[0].first().unwrap();
        let bytes = question(vip, &client).unwrap().to_bytes();
        lan.step(0, Event::Frame { interface: "eth0".parse().unwrap(), bytes });
        lan.run(Duration::from_secs(1));
        lan.crash(1);
        lan.run(Duration::from_secs(3));
        let without = lan.view(0);
        lan.boot(1, &generation);
        let mut has_joined = || {
            lan.run(Duration::from_millis(10));
            lan.view(0) > without
        };
        assert!((0..1_000).any(|_| has_joined()));
        lan.run(Duration::from_millis(300));
        let story = format!("{event:?}");
        match event {
            Some(event) => lan.step(0, event),
            None => lan.kill(0),
        }
        assert!((0..1_000).any(|_| {
            lan.run(Duration::from_millis(10));
            lan.held[1].contains(&vip)
        }));
        lan.run(Duration::from_millis(100));
        assert!(lan.asked.contains(&(1, address)), "{story}: {:?}", lan.asked);
    }
}

/// The seventh VIP is link-local. Its owner loses the first of the two interfaces that the pool
/// names.
#[test]
fn link_local_vip_keeps_its_segment() {
    let mut script = Script::new(&Options { vips: 7, ..Options::default() });
    let owner = script.owner(6).unwrap();
    script.unplug(owner, 0);
    script.run(Duration::from_secs(2));
    assert_ne!(script.owner(6), Some(owner));
    assert!(script.is_reachable(6));
}

/// Routers on other segments often have `fe80::1`, too. The owner reports only a host on the
/// segment of the VIP.
#[test]
fn same_address_elsewhere_is_no_conflict() {
    let pool = "kind: VipPool\nmetadata: {name: web}\n\
                spec: {addresses: [10.99.1.1-10.99.1.8, \"fe80::1\"], interfaces: [eth0], prefer: [edge-a]}\n";
    let mut lan = Lan::formed_among(3, &generation_with(1, &NAMES, pool));
    let port = |subnet: &str| LocalInterface {
        subnets: [subnet.parse().unwrap()].into(),
        ..LocalInterface::with_mac(mac(0))
    };
    let ports = [("eth0", "10.99.0.0/16"), ("eth1", "10.98.0.0/16")];
    lan.step(
        0,
        Event::Interfaces(ports.map(|(name, subnet)| (name.parse().unwrap(), port(subnet))).into()),
    );
    lan.run(Duration::from_secs(5));
    let has_conflict = |name: &str| {
        let what = Announcement {
            iface: name.parse().unwrap(),
            vip: "fe80::1".parse().unwrap(),
            form: Form::Request,
        };
        let bytes = announcement(&what, &LocalInterface::with_mac(mac(77))).to_bytes();
        lan.step(0, Event::Frame { interface: what.iface, bytes });
        lan.run(Duration::from_millis(500));
        format!("{:?}", lan.report(0)).contains(&mac(77).to_string())
    };
    assert_eq!(["eth1", "eth0"].map(has_conflict), [false, true]);
}

/// The woken guest has answered queued requests by unicast, which no other node sees. Its
/// hypervisor may have dropped the heartbeats.
#[test]
fn owner_announces_after_woken_guest() {
    for loses_heartbeats in [false, true] {
        let mut lan = Lan::formed_among(3, &generation_with(1, &NAMES, POOL));
        let vips = lan.held[0].clone();
        lan.freeze(0, Duration::from_secs(10));
        if loses_heartbeats {
            lan.isolate(0);
        }
        lan.run(Duration::from_millis(9_999));
        lan.join(0);
        lan.announcers.clear();
        lan.run(Duration::from_millis(300));
        assert_eq!(
            lan.announcers,
            vips.iter().map(|vip| (*vip, 1)).collect(),
            "{loses_heartbeats}"
        );
    }
}

#[test]
fn new_port_learns_virtual_macs_at_once() {
    let pool = POOL.replace("failback: manual", "virtualMac: auto");
    let mut lan = Lan::formed_among(3, &generation_with(1, &NAMES, &pool));
    lan.announcers.clear();
    lan.step(0, Event::PortChanged);
    assert_eq!(lan.announcers.len(), lan.served());
}

/// The plan and `vip add` keep VIPs off these addresses.
#[test]
fn status_names_the_gateways() {
    let mut lan = Lan::serving(&super::lan::generation(1));
    lan.add_gateway();
    lan.run(Duration::from_secs(3));
    let members = lan.report(0).snapshot(Default::default(), Vec::new()).members;
    assert_eq!(members.len(), 3);
    for member in members {
        assert_eq!(member.gateways, [super::lan::GATEWAY.into()].into());
    }
}
