//! The first lines of `rendezvip status` in a pair of real daemons.

use rendezvip_stage::stage::Stage;

use crate::hosts::drift::slow;
use crate::in_a_patient_lab;
use crate::support::stages::{PATIENCE, within};

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\n\
                    spec: {activeActive: true, addresses: [10.99.0.100], prefer: [edge-a], partition: available, \
                    failback: {after: 5m}}\n";

/// Waits until the status on a node begins with this text.
#[track_caller]
fn await_start(stage: &Stage, node: &str, start: &str) {
    let mut shown = String::new();
    let has_appeared = within(PATIENCE, || {
        shown = stage.command(node, &["status"]).unwrap_or_default();
        shown.starts_with(start)
    });
    assert!(has_appeared, "{shown}");
    println!("{shown}");
}

#[test]
fn pair_tells_a_stop_from_silence() {
    in_a_patient_lab(|| {
        let files = [("pools/web.yaml", POOL)];
        let stage = &mut Stage::new(&["edge-a", "edge-b"], slow(), &files).unwrap();
        stage.start_all().unwrap();
        await_start(stage, "edge-b", "The VIP is served.\n");

        stage.cluster.stop_daemon("edge-a").unwrap();
        let alone = "serves the VIP, but there is no standby.";
        await_start(stage, "edge-b", &format!("edge-b {alone}\nedge-a stopped "));
        let json = stage.command("edge-b", &["status", "--format", "json"]).unwrap();
        assert!(!json.contains("two owners") && !json.contains("rendezvip form"), "{json}");

        stage.cluster.start("edge-a").unwrap();
        let failback = "The VIP is served.\n10.99.0.100 will return to edge-a within 5 min.\n\n";
        await_start(stage, "edge-b", failback);

        stage.cluster.segment.power_off("edge-b").unwrap();
        await_start(stage, "edge-a", &format!("edge-a {alone}\nedge-b has been unreachable for "));
        let json = stage.command("edge-a", &["status", "--format", "json"]).unwrap();
        assert!(json.contains("two owners") && !json.contains("rendezvip form"), "{json}");
    });
}
