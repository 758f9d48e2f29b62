//! Gossip finds the hosts that run, and moves no VIP.

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_engine::may_stop::Outlook;
use rendezvip_membership::hosts::{Host, Seeds};
use rendezvip_status::files::{self, Files};
use rendezvip_status::{Snapshot, WallTime};

use crate::lan::{Lan, MORE, VIPS, address, generation, generation_of};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);

fn status(lan: &Lan, node: usize) -> Snapshot {
    lan.report(node).snapshot(WallTime::default(), Vec::new())
}

fn host(lan: &Lan, observer: usize, node: usize) -> Host {
    let mut hosts = lan.report(observer).hosts.into_iter();
    hosts.find(|(name, _)| name.as_str() == MORE[node]).unwrap().1
}

fn seeds(nodes: usize, knows_roster: bool) -> Event {
    let addresses = (0..nodes).map(|node| (MORE[node].parse().unwrap(), address(node))).collect();
    Event::Seeds(Box::new(Seeds { cluster: "lab".parse().unwrap(), addresses, knows_roster }))
}

#[test]
fn undeclared_host_comes_and_goes() {
    for passes_multicast in sample([false, true]) {
        let mut lan = Lan::serving_among(4, &generation(1));
        lan.passes_multicast = passes_multicast;
        lan.kill(3);
        let before = (lan.view(0), lan.starts);
        lan.run(SECOND * 15);
        assert!((0..3).all(|node| status(&lan, node).undeclared.is_empty()));

        lan.boot(3, &generation(1));
        lan.run(SECOND / 2);
        for node in 0..3 {
            let command = &status(&lan, node).undeclared[0].command;
            assert_eq!(command, "rendezvip node add edge-d=10.99.0.13");
            assert_eq!(lan.ready(node), "Running ");
        }
        lan.run(SECOND * 20);
        assert_eq!((lan.view(0), lan.starts), before);

        lan.load(&generation_of(2, &MORE[..4]));
        lan.run(SECOND * 5);
        assert!(lan.report(3).lease && status(&lan, 0).undeclared.is_empty());
    }
}

#[test]
fn members_at_rest_gossip_on_heartbeats() {
    for (nodes, passes_multicast) in sample([(2, false), (3, true), (6, false), (6, true)]) {
        let mut lan = Lan::formed_among(nodes, &generation_of(1, &MORE[..nodes]));
        lan.passes_multicast = passes_multicast;
        lan.gossip.clear();
        lan.run(SECOND * 35);
        assert_eq!(lan.gossip.len(), 0, "{nodes} nodes");
    }
}

#[test]
fn gossip_keeps_no_lease_alive() {
    let mut lan = Lan::serving(&generation(1));
    lan.cuts_spare_gossip = true;
    lan.isolate(2);
    lan.run(SECOND * 30);
    assert!(!lan.report(2).lease && lan.held[2].is_empty());
    assert_eq!(lan.served(), VIPS);
    assert!(lan.gap < Duration::from_millis(300), "{:?}", lan.gap);
    assert!(status(&lan, 0).members[2].joining);
}

#[test]
fn lost_gossip_moves_no_vip() {
    let mut lan = Lan::serving(&generation(1));
    let before = (lan.view(0), lan.starts, lan.report(0).hosts);
    lan.edit = |heartbeat| heartbeat.gossip.retain(|message| !message.starts_with(&[0xfe, 90]));
    lan.run(SECOND * 30);
    assert_eq!((lan.view(0), lan.starts, lan.report(0).hosts), before);
    assert!(status(&lan, 0).members.iter().all(|member| member.shown_state() == "alive"));
}

/// edge-a knows only through edge-b that edge-c runs.
#[test]
fn unreachable_node_is_not_called_dead() {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(2);
    lan.run(SECOND * 15);
    lan.cut(0, 2);
    lan.cut(2, 0);
    lan.boot(2, &generation(2));
    lan.run(SECOND * 5);
    for _ in 0..30 {
        lan.run(SECOND);
        assert_eq!(status(&lan, 0).members[2].shown_state(), "joining");
    }
    lan.kill(2);
    lan.run(SECOND);
    assert_eq!(status(&lan, 0).members[2].shown_state(), "dead");
}

/// The recovery of a roster waits for this verdict.
#[test]
fn many_deaths_take_no_longer() {
    let mut lan = Lan::formed_among(MORE.len(), &generation_of(1, &MORE));
    lan.run(SECOND * 10);
    for node in 1..MORE.len() {
        lan.kill(node);
    }
    lan.run(SECOND * 7);
    assert!((1..MORE.len()).all(|node| !host(&lan, 0, node).is_alive));
}

#[test]
fn dead_member_is_dead_at_once() {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(2);
    for _ in 0..40 {
        lan.run(SECOND / 2);
        assert!(!status(&lan, 0).members[2].joining);
    }
    assert!(!host(&lan, 0, 2).is_alive);
}

fn status_with_deaf_node() -> Snapshot {
    let mut lan = Lan::serving(&generation(1));
    lan.cut(0, 2);
    lan.cut(1, 2);
    lan.run(SECOND * 15);
    status(&lan, 0)
}

#[test]
fn branch_names_a_joining_node() {
    let status = status_with_deaf_node();
    let files = files::render(&status, &Files::new());
    let node = &files["nodes/edge-c.yaml"];
    assert!(node.contains("joining: true") && node.contains("state: dead"), "{node}");
    let page = &files[files::SUMMARY];
    assert!(page.contains("but edge-c is not in the cluster"), "{page}");
    assert!(page.contains("| edge-c | joining |") && !page.contains("is down"), "{page}");
    assert!(files::parse(&files, status.node, status.at).unwrap().members[2].joining);
}

#[test]
fn may_stop_names_a_joining_node() {
    let found = Outlook::new(&status_with_deaf_node(), None, |_| Vec::new()).obstacles;
    assert!(found[0].message.contains("edge-c runs but has not joined"), "{found:?}");
}

/// For an hour, the undeclared hosts differ at each look of the scribe.
#[test]
fn restless_hosts_cause_few_commits() {
    let all = status(&Lan::serving_among(6, &generation(1)), 0);
    let mut branch = Files::new();
    let mut commits = 0;
    for look in 0..100 {
        let mut status = all.clone();
        status.at = WallTime::from_millis(look as u64 * 36_000);
        status.undeclared.truncate(3 - look % 4);
        let files = files::render(&status, &branch);
        if files != branch {
            commits += 1;
            let read = files::parse(&files, status.node, status.at).unwrap();
            assert_eq!(read.undeclared, status.undeclared);
        }
        branch = files;
    }
    assert!((6..=12).contains(&commits), "{commits}");
}

#[test]
fn replayed_gossip_revives_no_host() {
    let mut lan = Lan::serving_among(4, &generation(1));
    let recorded = lan.gossip.clone();
    assert!(recorded.iter().any(|(to, _)| *to == 0));
    lan.kill(3);
    // foca has forgotten the host by then.
    lan.run(SECOND * 140);
    for (to, event) in recorded {
        lan.step(to, event);
        assert_eq!(lan.report(0).undeclared, []);
    }
}

#[test]
fn seeds_need_no_generation() {
    let mut lan = Lan::new();
    lan.kill(2);
    lan.step(0, seeds(3, false));
    lan.step(1, seeds(3, false));
    lan.run(SECOND * 2);
    let blank = host(&lan, 0, 1);
    assert!(blank.is_alive && blank.is_blank && blank.address == address(1), "{blank:?}");
    assert!(!host(&lan, 0, 2).is_alive && lan.report(0).undeclared.is_empty());

    lan.step(1, seeds(3, true));
    lan.run(SECOND);
    assert_eq!(host(&lan, 0, 1), Host { is_blank: false, ..blank });

    for outage in [20, 700] {
        lan.isolate(1);
        lan.run(SECOND * outage);
        assert!(!host(&lan, 0, 1).is_alive && host(&lan, 0, 1).since > blank.since);
        lan.join(1);
        lan.run(SECOND * 4);
        assert!(host(&lan, 0, 1).is_alive && host(&lan, 1, 0).is_alive);
    }
}

#[test]
fn voter_is_never_blank() {
    let mut lan = Lan::serving_among(4, &generation(1));
    (0..4).for_each(|node| lan.step(node, seeds(4, false)));
    lan.run(SECOND * 2);
    assert!(!host(&lan, 3, 0).is_blank && host(&lan, 0, 3).is_blank);
    assert!(host(&lan, 3, 0).has_lease && !host(&lan, 0, 3).has_lease);
}

/// Each side has removed the other, so neither sends it regular heartbeats.
#[test]
fn seeds_reunite_two_clusters() {
    let mut lan = Lan::serving(&generation(1));
    lan.may_overlap = true;
    (0..3).for_each(|node| lan.step(node, seeds(3, true)));
    lan.isolate(2);
    lan.run(SECOND * 5);
    let single = generation_of(2, &MORE[2..3]);
    lan.step(2, Event::Loaded(single.clone()));
    lan.step(2, Event::Form(single.names()));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation_of(3, &MORE[..2]))));
    lan.run(SECOND * 30);
    assert_eq!(lan.served(), VIPS * 2);
    lan.join(2);
    lan.run(SECOND * 8);
    assert_eq!((lan.served(), lan.held[2].len()), (VIPS, VIPS));
}
