//! Open connections in a pair of which one node lacks the later manifests.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::thread::sleep;
use std::time::Duration;

use git2::Oid;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use super::connections::{moved_to, pool};
use super::leftovers::{assert_all_work, can_close_sockets, next_error, open_sessions};
use super::upgrade::last_release;
use crate::git::served::{names_waiting_node, restart, separate_source};
use crate::git::sites::runs;
use crate::in_an_idle_lab;
use crate::support::routers::{PAIR, assert_owner};
use crate::support::stages::{await_status, one_owner, start_up};

const A: &str = "edge-a";
const B: &str = "edge-b";

/// Longer than any wait of a node that has started or lost its lease.
const SETTLING: Duration = Duration::from_secs(6);

/// A pool like those that an import of keepalived writes. It prefers edge-a.
fn manifest(linger: &str, patience: &str) -> String {
    let fields = format!(
        "  partition: available\n  handover: {{linger: {linger}}}\n  \
         failover: {{patience: {patience}}}\n"
    );
    pool("interface", &fields).replace("{after: 1s}", "manual")
}

/// A pair in which edge-a has the VIPs, and this node can no longer fetch.
fn pair_with_stale(stale: &str, linger: &str) -> Stage {
    let layout = Layout { heartbeat: Some(Duration::from_millis(200)), ..Layout::default() };
    let pools = [("pools/web.yaml", &*manifest(linger, "3s"))];
    let mut stage = Stage::new(&PAIR, layout, &pools).unwrap();
    let way_to_git = separate_source(&stage, stale);
    symlink(stage.cluster.repository.bare(), &way_to_git).unwrap();
    start_up(&mut stage);
    assert_owner(&stage.cluster, A);
    fs::remove_file(way_to_git).unwrap();
    stage
}

fn push_edit(stage: &Stage, fetching: &str, linger: &str) -> Oid {
    let files = [("pools/web.yaml", &*manifest(linger, "4s"))];
    let commit = stage.cluster.repository.push("Wait longer", &files).unwrap();
    stage.command(fetching, &["reconcile"]).unwrap();
    commit
}

/// A pair in which edge-b was stopped during an edit, and has returned without it.
fn pair_after_missed_edit(linger: &str) -> Stage {
    let mut stage = pair_with_stale(B, linger);
    stage.cluster.stop_daemon(B).unwrap();
    let edit = push_edit(&stage, A, linger);
    await_status(&mut stage, A, runs(edit));
    stage.cluster.start(B).unwrap();
    await_status(&mut stage, A, names_waiting_node);
    stage
}

#[test]
#[ignore = "long: waits for a takeover and a boot"]
fn boot_leaves_the_vips_on_a_stale_owner() {
    in_an_idle_lab(|| {
        let stage = &mut pair_after_missed_edit("0s");
        stage.cluster.segment.power_off(A).unwrap();
        moved_to(stage, B);
        let mut sessions = open_sessions(stage, B, 2_000..2_010);
        let began = now();
        stage.cluster.segment.power_on(A).unwrap();
        stage.cluster.start(A).unwrap();
        await_status(stage, A, names_waiting_node);
        sleep(SETTLING);
        assert_all_work(stage, &mut sessions, 2);
        one_owner(stage, began);
    });
}

#[test]
#[ignore = "long: waits for the end of a lease"]
fn lost_link_of_the_standby_moves_nothing() {
    in_an_idle_lab(|| {
        let stage = &mut pair_with_stale(A, "0s");
        let mut sessions = open_sessions(stage, A, 2_000..2_010);
        let edit = push_edit(stage, B, "0s");
        stage.cluster.segment.pull_cable(B).unwrap();
        await_status(stage, B, runs(edit));
        stage.cluster.segment.plug_cable(B).unwrap();
        await_status(stage, B, names_waiting_node);
        sleep(SETTLING);
        assert_all_work(stage, &mut sessions, 2);
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn drain_resets_waiting_clients() {
    in_an_idle_lab(|| {
        let stage = &mut pair_after_missed_edit("0s");
        if !can_close_sockets(stage) {
            return;
        }
        let sessions = open_sessions(stage, A, 2_000..2_010);
        stage.command(A, &["drain"]).unwrap();
        moved_to(stage, B);
        for session in &sessions {
            let error = next_error(&session.client);
            assert_eq!(error, Some(ErrorKind::ConnectionReset), "{}", stage.logs());
        }
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn drain_keeps_lingering_connections() {
    in_an_idle_lab(|| {
        let stage = &mut pair_after_missed_edit("1m");
        let mut sessions = open_sessions(stage, A, 2_000..2_010);
        stage.command(A, &["drain"]).unwrap();
        moved_to(stage, B);
        assert_all_work(stage, &mut sessions, 2);
    });
}

#[test]
#[ignore = "long: needs a released binary"]
fn mixed_pair_has_one_owner() {
    in_an_idle_lab(|| {
        let Some(earlier) = last_release() else { return };
        for upgraded_last in PAIR {
            let stage = &mut pair_after_missed_edit("0s");
            stage.cluster.install(upgraded_last, &earlier);
            restart(stage, upgraded_last);
            sleep(SETTLING);
            moved_to(stage, A);
            for (command, owner) in [("drain", B), ("resume", A)] {
                stage.command(A, &[command]).unwrap();
                moved_to(stage, owner);
                let began = now();
                sleep(Duration::from_secs(2));
                one_owner(stage, began);
            }
        }
    });
}
