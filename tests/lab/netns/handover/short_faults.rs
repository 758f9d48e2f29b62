//! Open connections while links and addresses are missing for a moment, over IPv4 and IPv6.

use std::io::ErrorKind;
use std::thread::sleep;
use std::time::Duration;

use rendezvip_lab::connections::serve;
use rendezvip_stage::stage::Stage;

use super::connections::{moved_to, open, pool};
use super::leftovers::{assert_all_work, can_close_sockets, next_error, open_sessions};
use crate::hosts::drift::slow;
use crate::in_an_idle_lab;
use crate::support::routers::PAIR;
use crate::support::stages::{NODES, PATIENCE, run, start_up, within};

const AVAILABLE: &str = "  partition: available\n";
const ACTIVE_STANDBY: &str =
    "  partition: available\n  handover: {linger: 0s}\n  failover: {patience: 3s}\n";

/// Nodes with slow heartbeats and a service each. The first owns both VIPs.
fn cluster(names: &[&str], fields: &str, failback: &str) -> Stage {
    let pool = pool("interface", fields).replace("{after: 1s}", failback);
    let mut stage = Stage::new(names, slow(), &[("pools/web.yaml", &pool)]).unwrap();
    start_up(&mut stage);
    for (node, initial) in stage.cluster.segment.nodes().iter().zip(*b"abc") {
        serve(node.host(), initial).unwrap();
    }
    stage
}

fn unplug_owner_until_takeover(stage: &mut Stage) {
    stage.cluster.segment.pull_cable("edge-a").unwrap();
    moved_to(stage, "edge-b");
    stage.cluster.segment.plug_cable("edge-a").unwrap();
}

#[test]
fn reloaded_address_closes_nothing() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&PAIR, ACTIVE_STANDBY, "manual");
        let mut sessions = open_sessions(stage, "edge-a", 2_000..2_005);
        // The heartbeats use IPv4, so the peer would hear of the loss at once.
        let owner = stage.cluster.segment.node("edge-a");
        let address = format!("{}/64 dev eth0", owner.seat().v6());
        run(owner.host(), &format!("ip address del {address}"));
        sleep(Duration::from_millis(100));
        run(owner.host(), &format!("ip address add {address} nodad"));
        moved_to(stage, "edge-a");
        assert_all_work(stage, &mut sessions, 2);
    });
}

#[test]
#[ignore = "long: waits for a failback"]
fn idle_connections_await_the_failback() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&NODES, ACTIVE_STANDBY, "{after: 14s}");
        let mut sessions = open_sessions(stage, "edge-a", 2_000..2_005);
        unplug_owner_until_takeover(stage);
        moved_to(stage, "edge-a");
        assert_all_work(stage, &mut sessions, 2);
    });
}

#[test]
#[ignore = "long: waits for a node to rejoin"]
fn waiting_clients_are_reset_without_failback() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&PAIR, ACTIVE_STANDBY, "manual");
        if !can_close_sockets(stage) {
            return;
        }
        let sessions = open_sessions(stage, "edge-a", 2_000..2_005);
        unplug_owner_until_takeover(stage);
        for session in &sessions {
            let error = next_error(&session.client);
            assert_eq!(error, Some(ErrorKind::ConnectionReset), "{}", stage.logs());
        }
    });
}

#[test]
#[ignore = "long: waits for a node to rejoin"]
fn primary_stays_through_a_switch_restart() {
    in_an_idle_lab(|| {
        let fields = "  singleInstance: true\n  failover: {patience: 6s}\n";
        let stage = &mut cluster(&NODES, fields, "manual");
        let mut sessions = open_sessions(stage, "edge-a", 2_000..2_005);
        // Nodes readmit a peer at once only if it has been steady for twenty heartbeats.
        sleep(Duration::from_secs(10));
        let segment = &stage.cluster.segment;
        for name in NODES {
            segment.pull_cable(name).unwrap();
        }
        for (name, seconds) in [("edge-c", 7), ("edge-b", 0), ("edge-a", 4)] {
            sleep(Duration::from_secs(seconds));
            segment.plug_cable(name).unwrap();
        }
        assert_all_work(stage, &mut sessions, 2);
    });
}

fn busy_connections_outlast_the_link(names: &[&str], fields: &str) {
    let stage = &mut cluster(names, &format!("{fields}  failover: {{patience: 10s}}\n"), "manual");
    let connections = open(stage);
    unplug_owner_until_takeover(stage);
    let have_survived = within(PATIENCE, || connections.report().all_go_on());
    assert!(have_survived, "{:?}\n{}", connections.report(), stage.logs());
}

#[test]
#[ignore = "long: waits for retransmissions"]
fn busy_connections_outlast_the_link_of_three() {
    in_an_idle_lab(|| busy_connections_outlast_the_link(&NODES, ""));
}

#[test]
#[ignore = "long: waits for retransmissions"]
fn busy_connections_outlast_the_link_of_a_pair() {
    in_an_idle_lab(|| busy_connections_outlast_the_link(&PAIR, AVAILABLE));
}
