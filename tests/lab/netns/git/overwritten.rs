//! A pool keeps running if a failed export overwrites its file, in git and in a directory.

use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::git::served::restart;
use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, await_status, on, start_up, within};

const FILE: &str = "teams/db.yaml";
const DB_VIP: [u8; 4] = [10, 99, 0, 120];

fn pool(name: &str, vip: IpAddr) -> String {
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\n\
         spec: {{addresses: [{vip}], handover: {{linger: 10h}}}}\n"
    )
}

fn refuses(status: &Snapshot) -> bool {
    status.conditions.iter().any(|it| it.message.contains("teams/db.yaml:1:1: error[RV0116]"))
}

#[track_caller]
fn await_db(stage: &mut Stage, is_served: bool) {
    let has_vip = |node: &&str| on(stage, node, "eth0").contains(&DB_VIP.into());
    let is_reached = within(PATIENCE, || NODES.iter().any(has_vip) == is_served);
    assert!(is_reached, "the pool should be served: {is_served}\n{}", stage.logs());
}

/// Waits until a node is a member, and has the VIPs of both pools in its view.
#[track_caller]
fn await_both_pools(stage: &mut Stage, node: &str) {
    await_status(stage, node, |status| {
        status.view.as_ref().is_some_and(|view| view.established)
            && status.vips.iter().filter(|vip| vip.actual.is_some()).count() == 2
    });
}

fn fetch(stage: &Stage, is_directory: bool) {
    if !is_directory {
        for node in NODES {
            stage.command(node, &["reconcile"]).unwrap();
        }
    }
}

fn pool_survives_until_deleted(is_directory: bool) {
    let heartbeat = Some(Duration::from_millis(200));
    let layout = Layout { directory: is_directory, heartbeat, ..Layout::default() };
    let web = pool("web", [10, 99, 0, 100].into());
    let db = pool("db", DB_VIP.into());
    let stage = &mut Stage::new(&NODES, layout, &[("web.yaml", &web), (FILE, &db)]).unwrap();
    start_up(stage);

    // One node misses both commits.
    stage.cluster.stop_daemon(NODES[0]).unwrap();
    stage.cluster.repository.push("Export", &[(FILE, "404: Not Found")]).unwrap();
    stage.cluster.repository.push("Add Ceph", &[("ceph/pools/rbd.yaml", "pg_num: 128")]).unwrap();
    stage.cluster.start(NODES[0]).unwrap();
    await_both_pools(stage, NODES[0]);
    fetch(stage, is_directory);
    for node in NODES {
        await_status(stage, node, refuses);
    }
    restart(stage, NODES[1]);
    await_status(stage, NODES[1], refuses);
    await_both_pools(stage, NODES[1]);

    stage.cluster.stop_daemon(NODES[2]).unwrap();
    fs::remove_dir_all(stage.cluster.segment.node(NODES[2]).disk().join("state")).unwrap();
    stage.cluster.start(NODES[2]).unwrap();
    if is_directory {
        // A directory has no history. The node loads its files, and its peers do not follow it.
        await_status(stage, NODES[0], |status| {
            status.members.iter().any(|it| it.digest.is_some() && it.digest != status.digest)
        });
    } else {
        await_status(stage, NODES[2], refuses);
    }
    await_both_pools(stage, NODES[0]);
    await_db(stage, true);

    stage.cluster.repository.push("Remove db", &[(FILE, "")]).unwrap();
    fetch(stage, is_directory);
    await_db(stage, false);
    for node in NODES {
        await_status(stage, node, |status| !refuses(status) && status.vips.len() == 1);
    }
}

#[test]
#[ignore = "long: takes about 15 s"]
fn overwritten_pool_survives_in_git() {
    in_an_idle_lab(|| pool_survives_until_deleted(false));
}

#[test]
#[ignore = "long: takes about 15 s"]
fn overwritten_pool_survives_in_a_directory() {
    in_an_idle_lab(|| pool_survives_until_deleted(true));
}
