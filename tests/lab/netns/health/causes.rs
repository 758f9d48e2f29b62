//! Every node can say why a check fails on a peer.

use std::net::TcpListener;

use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::hosts::drift::slow;
use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, within};

fn start(layout: Layout, check: &str) -> Stage {
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: db}}\n\
         spec: {{activeActive: true, addresses: [10.99.0.110], prefer: [edge-a], health: [{check}]}}\n"
    );
    let mut stage = Stage::new(&NODES, layout, &[("pools/db.yaml", &pool)]).unwrap();
    stage.start_all().unwrap();
    stage
}

/// Waits until a command on edge-c prints the text, and returns all output.
#[track_caller]
fn await_output(stage: &Stage, command: &[&str], text: &str) -> String {
    let mut shown = String::new();
    let appeared = within(PATIENCE, || {
        shown = stage.command("edge-c", command).unwrap_or_default();
        shown.contains(text)
    });
    assert!(appeared, "`{text}` is missing in:\n{shown}");
    shown
}

#[test]
fn failover_names_check_and_error() {
    in_an_idle_lab(|| {
        let stage = &start(slow(), "{tcp: 'node:5432', rise: 1, fall: 1}");
        let why = ["why", "10.99.0.110"];
        let listen = |node: &str| {
            let host = stage.cluster.segment.node(node).host();
            host.run(|| TcpListener::bind("0.0.0.0:5432").unwrap())
        };
        let owner = listen("edge-a");
        await_output(stage, &why, "has been on edge-a");
        let _standby = listen("edge-b");
        await_output(stage, &["status"], "The VIP is served.\n");
        drop(owner);
        await_output(stage, &why, "edge-b took over from edge-a at ");
        let failure = "the check tcp://node:5432 fails";
        await_output(stage, &why, &format!("edge-a  no        {failure}: Connection refused\n"));
        await_output(stage, &["history"], &format!("{failure} on edge-a"));
        let status = await_output(stage, &["status"], "but one failure would stop db");
        let healed = status.lines().find(|line| line.starts_with("edge-b  alive")).unwrap();
        assert!(!healed.contains(failure), "{status}");
    });
}

#[test]
fn script_output_stays_on_its_node() {
    in_an_idle_lab(|| {
        let agent = "checks: {login: {exec: [/bin/sh, -c, 'echo secret >&2; exit 3']}}\n";
        let stage = &start(Layout { agent: agent.to_owned(), ..slow() }, "login");
        let cause = "edge-a, edge-b, edge-c: the check login fails: /bin/sh exited with 3";
        let status = await_output(stage, &["status"], cause);
        assert!(status.starts_with("The VIP is not served.\n"), "{status}");
        assert!(!status.contains("secret"), "{status}");
    });
}
