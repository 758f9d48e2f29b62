//! An upgrade that skips the last release: no VIP has two owners, and the newer node names the
//! remedy.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_types::note::Reason;

use super::upgrade::{released, restart_with};
use crate::in_a_patient_lab;
use crate::support::stages::{
    NODES, PATIENCE, WEB, await_status, one_owner, resume_and_settle, start_up, within,
};

/// Long enough for a node without a quorum to take VIPs.
const WATCHED: Duration = Duration::from_secs(8);

/// A cluster of 0.6.0 with an `available` pool, which a split network gives two owners.
fn outdated_cluster(nodes: &[&str]) -> Option<Stage> {
    let outdated = released("c331d11")?;
    let layout = Layout { heartbeat: Some(Duration::from_millis(200)), ..Layout::default() };
    let pool = format!("{WEB}  partition: available\n");
    let mut stage = Stage::new(nodes, layout, &[("pools/web.yaml", &pool)]).unwrap();
    for name in nodes {
        stage.cluster.install(name, &outdated);
    }
    start_up(&mut stage);
    Some(stage)
}

/// Upgrades a node, and expects that exactly the `servers` have the VIPs from then on.
fn upgrade(stage: &mut Stage, name: &str, outdated: &str, servers: &[&str]) {
    restart_with(stage, name, BINARY.as_ref());
    await_status(stage, name, |status| {
        let peer = status.member(&outdated.parse().unwrap());
        peer.is_some_and(|peer| peer.has_note(&Reason::ProtocolSkew))
    });
    let vips = stage.vips();
    let served_by = |names: &[&str]| -> BTreeSet<_> {
        names.iter().flat_map(|name| stage.cluster.on_interface(name, &vips).unwrap()).collect()
    };
    assert!(within(PATIENCE, || served_by(servers) == vips), "{}", stage.logs());
    std::thread::sleep(WATCHED);
    assert!(stage.client.answered(&vips, PATIENCE), "{}", stage.logs());
    for other in stage.names().iter().filter(|other| !servers.contains(&other.as_str())) {
        assert_eq!(stage.cluster.on_interface(other, &vips).unwrap(), [].into(), "on {other}");
    }
    let log = std::fs::read_to_string(stage.cluster.log(name)).unwrap();
    let status = String::from_utf8(stage.cluster.ask(name, &["status"]).unwrap().stdout).unwrap();
    for text in [log, status] {
        assert!(text.contains("upgrade all nodes to 0.7.0 first"), "{text}");
    }
}

#[test]
#[ignore = "long: needs the binary of an earlier release"]
fn pair_leaves_its_vips_with_the_outdated_node() {
    in_a_patient_lab(|| {
        let Some(stage) = &mut outdated_cluster(&NODES[..2]) else { return };
        let began = now();
        upgrade(stage, "edge-a", "edge-b", &["edge-b"]);
        one_owner(stage, began);
    });
}

#[test]
#[ignore = "long: needs the binary of an earlier release"]
fn side_with_a_quorum_serves_alone() {
    in_a_patient_lab(|| {
        let Some(stage) = &mut outdated_cluster(&NODES) else { return };
        let began = now();
        upgrade(stage, "edge-a", "edge-c", &["edge-b", "edge-c"]);
        upgrade(stage, "edge-b", "edge-c", &["edge-a", "edge-b"]);
        restart_with(stage, "edge-c", BINARY.as_ref());
        resume_and_settle(stage);
        one_owner(stage, began);
    });
}
