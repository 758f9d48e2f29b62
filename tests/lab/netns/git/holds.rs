//! Holds and soaks say no: also to nodes that missed the order, and while the first site is not
//! ready.

use std::time::Duration;

use git2::Oid;
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_types::revision::Revision;

use crate::git::sites::{runs, web};
use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, WEB, calm, settle, within};

fn is(revision: Option<&Revision>, commit: Oid) -> bool {
    revision.and_then(Revision::commit).is_some_and(|it| it.0 == commit.as_bytes())
}

pub(crate) fn waits(status: &Snapshot, commit: Oid) -> bool {
    is(
        status.rollout.as_ref().and_then(|rollout| rollout.waiting.as_ref()).map(|it| &it.revision),
        commit,
    )
}

/// Whether this many nodes are members, and each of them has loaded this commit.
pub(crate) fn members_have(status: &Snapshot, count: usize, commit: Oid) -> bool {
    let members = status.members.iter().filter(|member| member.state == MemberState::Alive);
    members.filter(|member| is(member.revision.as_ref(), commit)).count() == count
}

#[track_caller]
fn wait(stage: &mut Stage, node: &str, condition: impl Fn(&Snapshot) -> bool) -> Snapshot {
    stage.cluster.wait_status(node, PATIENCE, condition).unwrap_or_else(|| {
        let status = stage.cluster.status(node).map(|it| (it.revision, it.rollout, it.members));
        panic!("{node}: {status:#?}\n{}", stage.logs())
    })
}

/// Pushes a commit that extends the pool up to this address, and lets these nodes fetch it.
fn extend_pool(stage: &Stage, last: &str, fetching: &[&str]) -> Oid {
    let pool = WEB.replace("10.99.0.105", last);
    let commit = stage.cluster.repository.push("More VIPs", &[("pools/web.yaml", &pool)]).unwrap();
    fetching.iter().for_each(|node| drop(stage.command(node, &["reconcile"]).unwrap()));
    commit
}

/// The node fetches the held commit before it knows any peer. It must count as a voter when the
/// next node fails.
#[test]
#[ignore = "long: takes about 15 s"]
fn reinstalled_node_joins_during_a_hold() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let first = stage.cluster.repository.tip("main").unwrap();
        stage.command("edge-a", &["rollout", "hold"]).unwrap();
        stage.cluster.stop_daemon("edge-c").unwrap();
        let held = extend_pool(stage, "10.99.0.106", &NODES[..2]);
        std::fs::remove_dir_all(stage.cluster.segment.node("edge-c").disk().join("state")).unwrap();
        stage.cluster.start("edge-c").unwrap();
        wait(stage, "edge-c", |status| {
            runs(first)(status) && waits(status, held) && members_have(status, 3, first)
        });

        stage.cluster.kill_daemon("edge-b").unwrap();
        let status = wait(stage, "edge-a", |status| {
            status
                .vips
                .iter()
                .all(|vip| vip.actual.as_ref().is_some_and(|owner| owner.as_str() != "edge-b"))
        });
        assert!(runs(first)(&status), "{:?}", status.revision);
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
    });
}

/// The node fetches a commit at its start, before it learns of the order. That commit must not pass
/// when another one follows.
#[test]
#[ignore = "long: takes about 15 s"]
fn node_that_missed_the_hold_obeys() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let first = stage.cluster.repository.tip("main").unwrap();
        stage.cluster.stop_daemon("edge-c").unwrap();
        stage.command("edge-a", &["rollout", "hold"]).unwrap();
        let second = extend_pool(stage, "10.99.0.106", &NODES[..2]);
        stage.cluster.start("edge-c").unwrap();
        wait(stage, "edge-c", |status| is(status.attempted.as_ref(), second));

        let third = extend_pool(stage, "10.99.0.107", &NODES);
        for node in NODES {
            wait(stage, node, |status| {
                runs(first)(status) && waits(status, third) && members_have(status, 3, first)
            });
        }
        stage.command("edge-b", &["rollout", "pass"]).unwrap();
        for node in NODES {
            wait(stage, node, runs(third));
        }
    });
}

/// A cluster of one node in the directory of this name, and its manifests.
fn site(name: &str, beside: Option<&Stage>, spec: &str) -> (Stage, Vec<(String, String)>) {
    let heartbeat = Some(Duration::from_millis(500));
    let layout = Layout { site: Some(name.to_owned()), heartbeat, ..Layout::default() };
    let cluster = match beside {
        None => Cluster::new(&[name], layout),
        Some(other) => Cluster::following(other.cluster.repository.clone(), &[name], layout),
    };
    let stage = Stage::with(cluster.unwrap()).unwrap();
    let mut files = stage.cluster.base_manifests();
    files[0].1 += &format!("  include: [../common]\n{spec}");
    (stage, files)
}

/// A check with a wrong port never passes, so it causes no incident, and the pool stays with its
/// owner.
#[test]
#[ignore = "long: takes about 35 s"]
fn failing_check_stops_the_soak() {
    in_an_idle_lab(|| {
        let (mut staging, mut files) = site("staging", None, "");
        let (mut berlin, more) =
            site("berlin", Some(&staging), "  rollout: {after: [staging], soak: 1s}\n");
        files.extend(more);
        let pool = web("10.99.0.100");
        files.push(("common/web.yaml".to_owned(), pool.clone()));
        let files: Vec<(&str, &str)> =
            files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        let first = staging.cluster.repository.push("Two sites", &files).unwrap();
        for stage in [&mut berlin, &mut staging] {
            stage.replan().unwrap();
            stage.start_all().unwrap();
            settle(stage);
        }
        let repository = staging.cluster.repository.clone();
        assert!(within(PATIENCE, || repository
            .files("rendezvip/status")
            .contains_key("berlin/status/rollout.yaml")));

        let checked = pool.replace("]}", "], health: [{http: \"http://127.0.0.1:9/\"}]}");
        let wrong = repository.push("Check the service", &[("common/web.yaml", &checked)]).unwrap();
        staging.command("staging", &["reconcile"]).unwrap();
        wait(&mut staging, "staging", runs(wrong));
        let reason = "waits for staging: it is not ready: staging: all checks fail everywhere";
        let is_stopped = within(PATIENCE * 2, || {
            berlin.command("berlin", &["reconcile"]).unwrap();
            std::thread::sleep(Duration::from_millis(500));
            let status = berlin.cluster.status("berlin").unwrap();
            assert!(runs(first)(&status), "berlin runs a commit with which staging is not ready");
            berlin.command("berlin", &["rollout"]).unwrap().contains(reason)
        });
        assert!(is_stopped, "{:?}\n{}", berlin.command("berlin", &["rollout"]), staging.logs());
    });
}
