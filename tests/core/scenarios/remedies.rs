//! An operator does exactly what the status of a node without a quorum says, and the VIPs return.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_status::snapshot::MemberState;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;

use crate::lan::{Lan, MORE, VIPS, generation, generation_of};
use crate::sweep::sample;

/// Longer than a node waits for its peers.
const A_WHILE: Duration = Duration::from_secs(15);

/// Restarts the nodes with manifests that declare them, and wipes the `empty` ones.
fn install(lan: &mut Lan, nodes: &[usize], empty: &[usize], forming: Forming) {
    let names: Vec<&str> = nodes.iter().map(|node| MORE[*node]).collect();
    let manifests = generation_of(2, &names);
    for &node in nodes {
        lan.kill(node);
    }
    lan.run(Duration::from_secs(2));
    for &node in nodes {
        if empty.contains(&node) {
            lan.wipe(node);
        }
        lan.boot(node, &manifests);
        lan.step(node, Event::MayForm(manifests.names(), forming));
    }
}

fn index_of(name: &str) -> usize {
    MORE.iter().position(|known| *known == name).unwrap()
}

/// Checks that the `running` nodes all print this `form` command and call none of them dead. Then
/// runs it on each of the `hosts`, all of which must be necessary.
fn recovers_by(mut lan: Lan, running: &[usize], hosts: &[usize]) {
    let names: Vec<&str> = running.iter().map(|node| MORE[*node]).collect();
    let voters: BTreeSet<NodeName> = names.iter().map(|name| name.parse().unwrap()).collect();
    lan.run(A_WHILE);
    for (done, &host) in hosts.iter().enumerate() {
        assert_eq!(lan.served(), 0, "before `form` on {host}");
        let left: Vec<&str> = hosts[done..].iter().map(|node| MORE[*node]).collect();
        let command = format!("form --nodes {}` on {}", names.join(","), left.join(" and on "));
        for &node in running {
            assert!(lan.ready(node).ends_with(&command), "{node}: {}", lan.ready(node));
            for member in lan.report(node).snapshot(WallTime::default(), Vec::new()).members {
                let is_shown_running = member.joining || member.state == MemberState::Alive;
                let runs = running.contains(&index_of(member.node.as_str()));
                assert_eq!(is_shown_running, runs, "{node}: {member:?}");
            }
        }
        let report = lan.report(host);
        let others = report.attendance.must_form(&voters, Some(&report.node));
        assert_eq!(others.into_iter().map(NodeName::as_str).collect::<Vec<_>>(), left[1..]);
        lan.step(host, Event::Form(voters.clone()));
        lan.run(A_WHILE);
    }
    assert_eq!(lan.served(), VIPS, "{}", lan.ready(running[0]));
    assert!(running.iter().all(|node| lan.report(*node).lease));
}

#[test]
fn first_start_without_one_node() {
    let mut lan = Lan::new();
    install(&mut lan, &[0, 1, 2], &[0, 1, 2], Forming::All);
    lan.kill(2);
    recovers_by(lan, &[0, 1], &[0]);
}

#[test]
fn all_machines_are_replaced() {
    for nodes in sample([&[0, 1, 2][..], &[0, 1, 2, 3], &[0, 1, 2, 3, 4]]) {
        let mut lan = Lan::new_among(nodes.len());
        install(&mut lan, nodes, nodes, Forming::ByHand);
        recovers_by(lan, nodes, &nodes[..nodes.len().div_ceil(2)]);
    }
}

#[test]
fn two_of_three_disks_are_wiped() {
    let mut lan = Lan::serving(&generation(1));
    install(&mut lan, &[0, 1, 2], &[1, 2], Forming::All);
    recovers_by(lan, &[0, 1, 2], &[1]);
}

#[test]
fn new_cluster_finds_one_old_disk() {
    let mut lan = Lan::serving_among(5, &generation(1));
    lan.kill(0);
    lan.kill(1);
    install(&mut lan, &[2, 3, 4], &[3, 4], Forming::All);
    recovers_by(lan, &[2, 3, 4], &[3]);
}

#[test]
fn majority_is_lost() {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(0);
    lan.kill(1);
    recovers_by(lan, &[2], &[2]);
}

/// `form` would start a second cluster beside the two nodes that serve.
#[test]
fn closed_port_invites_no_form() {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(2);
    lan.cut(2, 0);
    lan.cut(2, 1);
    lan.boot(2, &generation(1));
    lan.run(A_WHILE);
    let remedy = "open the gossip port (UDP) of edge-a, edge-b for this node";
    let ready = lan.ready(2);
    assert!(ready.starts_with("NoQuorum") && ready.ends_with(remedy), "{ready}");
    assert!(!ready.contains("form"), "{ready}");
    lan.join(2);
    lan.run(A_WHILE);
    assert!(lan.report(2).lease);
}

/// A removed node may stop only when the others no longer need its vote.
#[test]
fn removed_nodes_become_idle() {
    let mut lan = Lan::formed_among(5, &generation_of(1, &MORE[..5]));
    let pair = generation_of(2, &MORE[..2]);
    lan.step(4, Event::Loaded(pair.clone()));
    lan.run(A_WHILE);
    assert!(!lan.report(4).is_idle());
    lan.load(&pair);
    lan.run(A_WHILE);
    for node in 0..5 {
        assert_eq!(lan.report(node).is_idle(), node >= 2, "{node}");
    }
}
