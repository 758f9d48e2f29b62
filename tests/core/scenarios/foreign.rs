//! A host outside the cluster still has a VIP, as while pools move here from keepalived one by one.

use std::time::Duration;

use rendezvip_announce::frames::{self, LocalInterface};
use rendezvip_announce::schedule::{Announcement, Form};
use rendezvip_engine::event::{Event, Limits};
use rendezvip_lease::Forming;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

use crate::lan::{Lan, NAMES, VIPS, generation, generation_with, mac, nginx};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);
const MAC: [u8; 6] = [2, 0, 0, 0, 0, 0x77];

/// Keepalived answers the probes of these nodes once a second.
fn answers(lan: &mut Lan, askers: &[usize], vip: Vip, seconds: u32) {
    for _ in 0..seconds {
        askers.iter().for_each(|asker| lan.step(*asker, claim(vip, MacAddr(MAC))));
        lan.run(SECOND);
    }
}

/// A frame in which this MAC address claims the VIP.
fn claim(vip: Vip, by: MacAddr) -> Event {
    let interface = InterfaceName::new("eth0").unwrap();
    let announcement = Announcement { iface: interface.clone(), vip, form: Form::Request };
    let bytes = frames::announcement(&announcement, &LocalInterface::with_mac(by)).to_bytes();
    Event::Frame { interface, bytes }
}

#[test]
fn new_daemon_takes_no_peer_for_a_foreign_host() {
    let web = generation(1);
    for is_foreign in [false, true] {
        let mut lan = Lan::serving(&web);
        let vip = *lan.held[0].first().unwrap();
        lan.kill(1);
        lan.crash(2);
        lan.boot(2, &web);
        lan.step(2, claim(vip, if is_foreign { MacAddr(MAC) } else { mac(0) }));
        assert!(lan.report(2).foreign.is_empty());
        // The record of the dead node never arrives.
        lan.run(SECOND * 3);
        assert_eq!(lan.report(2).foreign.contains_key(&vip), is_foreign);
    }
}

/// A cluster that serves all VIPs but one, the node that waits for that one, and its successor.
fn beside_keepalived() -> (Lan, Vip, usize, usize) {
    let (web, vip) = (generation(1), "10.99.1.1".parse().unwrap());
    let holder = |lan: &Lan| lan.held.iter().position(|held| held.contains(&vip)).unwrap();
    let mut without = Lan::serving(&web);
    let owner = holder(&without);
    without.step(owner, Event::Drain);
    without.run(SECOND);
    let next = holder(&without);

    let mut lan = Lan::new();
    (0..3).for_each(|node| lan.step(node, Event::MayForm(web.names(), Forming::All)));
    (0..3).for_each(|node| lan.step(node, Event::Loaded(web.clone())));
    answers(&mut lan, &[owner], vip, 10);
    assert_eq!(lan.served(), VIPS - 1, "{:?}", lan.held);
    (lan, vip, owner, next)
}

/// The node that waits for the VIP drains and resumes, and its successor must not take the VIP from
/// keepalived.
#[test]
fn foreign_vip_survives_owner_change() {
    let (mut lan, vip, owner, next) = beside_keepalived();
    for (event, askers) in [(Event::Drain, &[next][..]), (Event::Resume, &[next, owner])] {
        lan.step(owner, event);
        lan.run(Duration::from_millis(20));
        answers(&mut lan, askers, vip, 20);
        assert!(lan.held.iter().all(|held| !held.contains(&vip)), "{:?}", lan.held);
        assert_eq!(lan.served(), VIPS - 1, "{:?}", lan.held);
    }
}

/// Keepalived gives up the VIP. The cluster serves it within ten seconds.
#[test]
fn released_vip_is_served_soon() {
    let (mut lan, ..) = beside_keepalived();
    lan.run(SECOND * 10);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// Eligibilities arrive one after the other, and each moves VIPs to other nodes. None of these may
/// take them for served.
#[test]
fn first_start_probes_every_vip() {
    let web = generation(1);
    let mut lan = Lan::new();
    (0..3).for_each(|node| lan.interface(node, false));
    (0..3).for_each(|node| lan.step(node, Event::MayForm(web.names(), Forming::All)));
    lan.load(&web);
    lan.run(SECOND * 3);
    for node in 0..3 {
        lan.interface(node, true);
        lan.run(Duration::from_millis(1));
    }
    lan.run(SECOND * 5);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!(lan.unprobed.is_empty(), "{:?}", lan.unprobed);
}

/// A host with a duplicate address claims a VIP once, and its owner defends it. When the owner
/// dies, its successor does not wait.
#[test]
fn defended_vip_is_taken_over_quickly() {
    let mut lan = Lan::serving(&generation(1));
    let vip: Vip = "10.99.1.1".parse().unwrap();
    let owner = lan.held.iter().position(|held| held.contains(&vip)).unwrap();
    answers(&mut lan, &[0, 1, 2], vip, 1);
    lan.kill(owner);
    lan.run(SECOND);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// One node reports VIPs that it may not have and does not own.
#[test]
fn forbidden_vips_delay_no_handover() {
    let mut lan = Lan::serving(&generation(1));
    lan.step(2, Event::Limits(Limits { prefixes: Some(Vec::new()), ..Limits::default() }));
    lan.run(SECOND * 5);
    lan.gap = Duration::ZERO;
    lan.step(0, Event::Drain);
    lan.run(SECOND);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(5), "a VIP was unserved for {:?}", lan.gap);
}

/// A cluster whose nodes receive each other's frames, at the moment when a VIP has its first owner.
/// Returns that node.
fn at_first_start(vip: Vip) -> (Lan, usize) {
    let (web, mut lan) = (generation(1), Lan::new());
    lan.passes_frames = true;
    (0..3).for_each(|node| lan.step(node, Event::MayForm(web.names(), Forming::All)));
    lan.load(&web);
    let owner = (0..20_000).find_map(|_| {
        lan.run(Duration::from_millis(1));
        lan.held.iter().position(|held| held.contains(&vip))
    });
    (lan, owner.expect("an owner"))
}

/// The announcement of the first owner still waits in the socket of its successor. It is no reply
/// to the successor's probes, which take 300 ms.
#[test]
fn vip_refused_at_its_start_moves() {
    for vip in ["10.99.1.1", "10.99.1.2", "10.99.1.3"].map(|vip| vip.parse().unwrap()) {
        for after in [0, 2, 10, 25, 40, 60, 80, 100, 500].map(Duration::from_millis) {
            let (mut lan, owner) = at_first_start(vip);
            lan.run(after);
            lan.refuse(owner, vip);
            lan.run(Duration::from_millis(302));
            assert!(
                lan.held.iter().any(|held| held.contains(&vip)),
                "{vip}, refused after {after:?}"
            );
        }
    }
}

/// Keepalived runs on a node of the cluster, and replies to the first probe alone.
#[test]
fn reply_of_a_peer_stops_a_start() {
    let vip = "10.99.1.1".parse().unwrap();
    let (mut lan, owner) = at_first_start(vip);
    lan.refuse(owner, vip);
    lan.run(Duration::from_millis(5));
    (0..3).for_each(|node| lan.step(node, claim(vip, mac(owner))));
    lan.run(SECOND * 3);
    assert_eq!(lan.served(), VIPS - 1, "{:?}", lan.held);
}

/// Nodes whose own hosts run keepalived, with one VIP.
struct Migration {
    lan: Lan,
    vip: Vip,
    master: Option<usize>,
}

impl Migration {
    fn new(nodes: usize, master: usize, fields: &str) -> Self {
        let mut new = Self::booting(nodes, fields);
        new.elect(master);
        new.run(20_000);
        new
    }

    /// Both programs have just started on all hosts.
    fn booting(nodes: usize, fields: &str) -> Self {
        let pool = format!(
            "kind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [10.99.1.1], \
             prefer: [edge-a, edge-b], partition: available, handover: {{linger: 0s}}, {fields}}}\n"
        );
        let web = generation_with(1, &NAMES[..nodes], &pool);
        let mut new =
            Self { lan: Lan::new_among(nodes), vip: "10.99.1.1".parse().unwrap(), master: None };
        for node in 0..nodes {
            new.lan.step(node, Event::Keepalived { runs: true });
            new.lan.step(node, Event::MayForm(web.names(), Forming::All));
        }
        new.lan.load(&web);
        new
    }

    fn elect(&mut self, node: usize) {
        self.master = Some(node);
        self.lan.step(node, Event::Foreign([self.vip].into()));
    }

    fn resign(&mut self) {
        self.lan.step(self.master.take().unwrap(), Event::Foreign([].into()));
    }

    /// Lets time pass, in which the master's kernel answers probes.
    fn run(&mut self, millis: u32) {
        for _ in 0..millis / 20 {
            self.lan.frames = Some(Vec::new());
            self.lan.run(Duration::from_millis(20));
            for (_, node, frame) in self.lan.frames.take().unwrap() {
                if let Some(master) = self.master
                    && frame == frames::probe(self.vip, &LocalInterface::with_mac(mac(node)))
                {
                    self.lan.step(node, claim(self.vip, mac(master)));
                }
            }
        }
    }
}

#[test]
fn master_of_keepalived_stays_the_owner() {
    for (nodes, master) in sample([(2, 0), (2, 1), (3, 0), (3, 1), (3, 2)]) {
        for (failback, last_owner) in [("failback: manual", master), ("", 0)] {
            let mut site = Migration::new(nodes, master, failback);
            site.resign();
            site.run(1_400);
            assert_eq!(
                (site.lan.held[master].len(), site.lan.starts),
                (1, 1),
                "{master} of {nodes}"
            );
            site.run(15_000);
            assert_eq!(site.lan.held[last_owner].len(), 1, "{master} of {nodes}, {failback}");
        }
    }
}

#[test]
fn no_node_disturbs_an_election() {
    for (patience, skew) in sample([(3_600, 1_000), (18_000, 3_100)]) {
        for master in [0, 1] {
            let fields = format!("failover: {{patience: {patience}ms}}");
            let backup = 1 - master;
            let mut site = Migration::new(2, master, &fields);
            site.resign();
            site.run(skew);
            site.elect(backup);
            site.run(10_000);
            assert_eq!(site.lan.starts, 0, "after the stop of {master}, {fields}");

            site.lan.kill(site.master.take().unwrap());
            site.run(patience);
            site.elect(master);
            site.run(10_000);
            assert_eq!(site.lan.starts, 0, "after the death of {backup}, {fields}");
            site.resign();
            site.run(patience);
            assert_eq!(site.lan.held[master].len(), 1);
        }
    }
}

#[test]
fn node_replaces_the_last_keepalived() {
    let mut site = Migration::new(2, 1, "failback: manual");
    site.lan.kill(site.master.take().unwrap());
    site.run(8_000);
    assert_eq!(site.lan.held[0].len(), 1);
}

#[test]
fn nodes_wait_for_the_election_after_a_boot() {
    for (nodes, master) in [(2, 0), (2, 1), (3, 2)] {
        let mut site = Migration::booting(nodes, "");
        site.run(4_000);
        site.elect(master);
        site.run(10_000);
        assert_eq!(site.lan.starts, 0, "{master} of {nodes}");
    }
}

#[test]
fn nodes_wait_for_a_restarted_keepalived() {
    for master in [0, 1] {
        let mut site = Migration::new(2, master, "");
        site.lan.step(1 - master, Event::Keepalived { runs: false });
        site.resign();
        site.run(1_100);
        site.lan.step(master, Event::Keepalived { runs: true });
        site.run(4_000);
        site.elect(master);
        site.run(10_000);
        assert_eq!(site.lan.starts, 0, "on {master}");
    }
}

#[test]
fn nodes_wait_for_the_election_after_a_lost_link() {
    let mut site = Migration::new(2, 1, "");
    (0..2).for_each(|node| site.lan.interface(node, false));
    site.resign();
    site.run(8_000);
    (0..2).for_each(|node| site.lan.interface(node, true));
    site.run(4_000);
    assert_eq!(site.lan.starts, 0);
}

/// keepalived stays for other addresses, and restarts just before the owner dies.
#[test]
fn unrelated_keepalived_delays_no_failover() {
    for nodes in [2, 3] {
        let mut site = Migration::booting(nodes, "failover: {patience: 0s}");
        site.run(8_000);
        assert_eq!(site.lan.held[0].len(), 1);
        site.lan.step(1, Event::Keepalived { runs: true });
        site.lan.kill(0);
        site.run(600);
        assert_eq!(site.lan.held[1].len(), 1, "of {nodes}");
    }
}

/// keepalived stays for other addresses. No host passes the check while a replica is promoted.
#[test]
fn unrelated_keepalived_delays_no_promotion() {
    for (nodes, restarts) in [(2, false), (2, true), (3, false)] {
        let mut site = Migration::booting(nodes, "health: [nginx], ifAllFail: release");
        (0..nodes).for_each(|node| site.lan.step(node, nginx(node == 0)));
        site.run(8_000);
        assert_eq!(site.lan.held[0].len(), 1);
        site.lan.step(0, nginx(false));
        site.run(4_000);
        if restarts {
            site.lan.step(1, Event::Keepalived { runs: true });
        }
        site.lan.step(1, nginx(true));
        site.run(1_000);
        assert_eq!(site.lan.held[1].len(), 1, "of {nodes}");
    }
}

/// keepalived still has the instance, and holds an election when its check recovers.
#[test]
fn nodes_wait_for_the_election_after_a_recovery() {
    for master in [0, 1] {
        let mut site = Migration::booting(2, "health: [nginx], ifAllFail: release");
        (0..2).for_each(|node| site.lan.step(node, nginx(true)));
        site.elect(master);
        site.run(20_000);
        (0..2).for_each(|node| site.lan.step(node, nginx(false)));
        site.resign();
        site.run(10_000);
        site.lan.step(1 - master, nginx(true));
        site.run(4_000);
        assert_eq!(site.lan.starts, 0, "after {master}");
    }
}
