//! A node saves, holds and undoes the revision that it has served, and only an operator takes a
//! cluster back to earlier manifests.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use git2::Oid;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::note::Reason;
use rendezvip_wire::key::Key;

use crate::git::holds::members_have;
use crate::git::sites::runs;
use crate::git::undo::{CLOSED_PORT, set_server};
use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, await_status, on, one_owner, start_up, within};

const A: &str = "edge-a";
const B: &str = "edge-b";
const AVAILABLE: &str = "  partition: available\n";

/// A pool with the VIPs from 10.99.0.100 up to this one, which prefers edge-a.
fn pool(last: u8, fields: &str) -> String {
    let addresses: Vec<IpAddr> = (100..=last).map(vip).collect();
    let head = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n";
    format!("{head}  addresses: {addresses:?}\n  prefer: [{A}]\n{fields}")
}

fn vip(last: u8) -> IpAddr {
    [10, 99, 0, last].into()
}

fn cluster(nodes: &[&str], layout: Layout, fields: &str) -> Stage {
    let layout = Layout { heartbeat: Some(Duration::from_millis(200)), ..layout };
    let mut stage = Stage::new(nodes, layout, &[("pools/web.yaml", &pool(100, fields))]).unwrap();
    start_up(&mut stage);
    stage
}

fn push(stage: &Stage, fetching: &[&str], subject: &str, pool: &str) -> Oid {
    let commit = stage.cluster.repository.push(subject, &[("pools/web.yaml", pool)]).unwrap();
    for node in fetching {
        stage.command(node, &["reconcile"]).unwrap();
    }
    commit
}

#[track_caller]
fn all_run(stage: &mut Stage, commit: Oid) {
    let names = stage.names();
    for node in &names {
        await_status(stage, node, |it| {
            runs(commit)(it)
                && members_have(it, names.len(), commit)
                && it.view.as_ref().is_some_and(|view| view.established)
        });
    }
}

#[track_caller]
fn roll_out(stage: &mut Stage, subject: &str, pool: &str) -> Oid {
    let commit = push(stage, &[A], subject, pool);
    all_run(stage, commit);
    commit
}

#[track_caller]
fn await_vip(stage: &mut Stage, node: &str, last: u8, is_served: bool) {
    let is_reached = within(PATIENCE, || on(stage, node, "eth0").contains(&vip(last)) == is_served);
    assert!(is_reached, "{node}: {} should be served: {is_served}\n{}", vip(last), stage.logs());
}

/// Waits for a status of edge-a, which has to keep this VIP meanwhile.
#[track_caller]
fn keeps_vip_until(stage: &mut Stage, last: u8, condition: impl Fn(&Snapshot) -> bool) {
    let has_vip = |status: &Snapshot| {
        status.vips.iter().any(|it| it.vip.address() == vip(last) && it.actual.is_some())
    };
    let status = await_status(stage, A, |status| !has_vip(status) || condition(status));
    assert!(has_vip(&status), "{} has stopped\n{}", vip(last), stage.logs());
}

pub(crate) fn names_waiting_node(status: &Snapshot) -> bool {
    has_note(status, &Reason::Behind)
}

fn has_note(status: &Snapshot, reason: &Reason) -> bool {
    let mut notes = status.members.iter().flat_map(|it| it.note.iter().chain(&it.more_notes));
    notes.any(|note| note.reason == *reason)
}

fn names_missing_commit(status: &Snapshot, commit: Oid) -> bool {
    let hash = &commit.to_string()[..12];
    status.conditions.iter().any(|it| it.reason == "RolledBack" && it.message.contains(hash))
}

fn names_missing_vip(status: &Snapshot) -> bool {
    status
        .conditions
        .iter()
        .any(|it| it.reason == "RolledBack" && it.message.contains("10.99.0.101"))
}

/// Stops edge-b, and lets edge-a serve a commit that adds 10.99.0.101.
fn add_vip_without_peer(stage: &mut Stage, fields: &str) -> Oid {
    stage.cluster.stop_daemon(B).unwrap();
    add_vip(stage, fields)
}

fn add_vip(stage: &mut Stage, fields: &str) -> Oid {
    let commit = push(stage, &[A], "Add a VIP", &pool(101, fields));
    await_status(stage, A, |it| it.vips.iter().filter(|vip| vip.actual.is_some()).count() == 2);
    commit
}

/// Gives a node a source of its own from its next start on, and returns that missing path.
pub(crate) fn separate_source(stage: &Stage, node: &str) -> PathBuf {
    let own = stage.cluster.segment.node(node).disk().join("source");
    let mut config = fs::read_to_string(stage.cluster.config(node)).unwrap();
    for shared in [stage.cluster.repository.bare(), stage.cluster.repository.clone_dir()] {
        config = config.replace(shared.to_str().unwrap(), own.to_str().unwrap());
    }
    fs::write(stage.cluster.config(node), config).unwrap();
    own
}

pub(crate) fn restart(stage: &mut Stage, node: &str) {
    stage.cluster.stop_daemon(node).unwrap();
    stage.cluster.start(node).unwrap();
}

#[track_caller]
fn refused_undo(stage: &Stage, node: &str) -> String {
    let output = stage.cluster.ask(node, &["undo", "--yes"]).unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn returning_node_waits_and_catches_up() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&[A, B], Layout::default(), AVAILABLE);
        let added = add_vip_without_peer(stage, AVAILABLE);
        set_server(stage, false);
        let began = now();
        stage.cluster.start(B).unwrap();
        keeps_vip_until(stage, 101, names_waiting_node);
        set_server(stage, true);
        stage.command(B, &["reconcile"]).unwrap();
        keeps_vip_until(stage, 101, |status| members_have(status, 2, added));
        all_run(stage, added);
        one_owner(stage, began);
    });
}

/// edge-b has served the earlier manifests behind a partition.
#[test]
#[ignore = "long: takes about 10 s"]
fn waiting_node_yields_and_takes_over() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&[A, B], Layout::default(), AVAILABLE);
        let added = add_vip_without_peer(stage, AVAILABLE);
        set_server(stage, false);
        stage.cluster.segment.partition(&[A], &[B]).unwrap();
        stage.cluster.start(B).unwrap();
        await_vip(stage, B, 100, true);
        stage.cluster.segment.heal().unwrap();
        keeps_vip_until(stage, 101, names_waiting_node);
        await_vip(stage, B, 100, false);
        stage.cluster.segment.power_off(A).unwrap();
        await_vip(stage, B, 100, true);
        await_status(stage, B, |status| names_missing_commit(status, added));
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn survivor_without_git_follows_a_revert() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&[A, B], Layout::default(), AVAILABLE);
        let way_to_git = separate_source(stage, A);
        symlink(stage.cluster.repository.bare(), &way_to_git).unwrap();
        restart(stage, A);
        add_vip_without_peer(stage, AVAILABLE);
        fs::remove_file(&way_to_git).unwrap();
        let revert = push(stage, &[], "Revert", &pool(100, AVAILABLE));
        stage.cluster.start(B).unwrap();
        keeps_vip_until(stage, 100, |status| status.vips.len() == 1);
        symlink(stage.cluster.repository.bare(), &way_to_git).unwrap();
        stage.command(A, &["reconcile"]).unwrap();
        all_run(stage, revert);
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn status_shows_a_hold_and_its_bypass() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&[A, B], Layout::default(), AVAILABLE);
        stage.cluster.segment.partition(&[A], &[B]).unwrap();
        stage.command(B, &["rollout", "hold", "--reason", "sale"]).unwrap();
        await_status(stage, B, |status| status.rollout.is_some());
        let text = String::from_utf8(stage.cluster.ask(B, &["status"]).unwrap().stdout).unwrap();
        assert!(text.contains("are held until `rendezvip rollout pass`: sale"), "{text}");

        let added = add_vip(stage, AVAILABLE);
        stage.cluster.segment.heal().unwrap();
        all_run(stage, added);
        await_status(stage, B, |status| has_note(status, &Reason::HoldMissed));
        stage.command(B, &["rollout", "hold"]).unwrap();
        await_status(stage, B, |status| !has_note(status, &Reason::HoldMissed));
    });
}

/// edge-b misses a commit and boots without git, and then the winner of the tie restarts.
#[test]
#[ignore = "long: takes about 20 s"]
fn stale_node_of_strict_pair_says_so() {
    in_an_idle_lab(|| {
        let layout = Layout { cluster: "  tieBreaker: git\n".to_owned(), ..Layout::default() };
        let stage = &mut cluster(&[A, B], layout, "");
        await_status(stage, A, |it| it.tie().is_some_and(|tie| tie.is_armed));
        let added = add_vip_without_peer(stage, "");
        set_server(stage, false);
        stage.cluster.start(B).unwrap();
        keeps_vip_until(stage, 101, |status| has_note(status, &Reason::Stalled));
        await_status(stage, B, |it| it.members.iter().all(|member| member.revision.is_some()));
        restart(stage, A);
        await_status(stage, B, |it| {
            names_missing_commit(it, added) && it.vips.iter().any(|vip| vip.actual.is_some())
        });
        await_status(stage, A, |status| names_missing_commit(status, added));
        set_server(stage, true);
        stage.command(B, &["reconcile"]).unwrap();
        all_run(stage, added);
        await_status(stage, B, |status| !has_note(status, &Reason::RolledBack));
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn stale_directory_serves_only_when_needed() {
    in_an_idle_lab(|| {
        let stage =
            &mut cluster(&[A, B], Layout { directory: true, ..Layout::default() }, AVAILABLE);
        let services = [A, B].map(|node| {
            stage
                .cluster
                .segment
                .node(node)
                .host()
                .run(|| std::net::TcpListener::bind("127.0.0.1:9"))
                .unwrap()
        });
        let checked = format!("{AVAILABLE}  health: [{{tcp: '127.0.0.1:9'}}]\n");
        let first = stage.cluster.status(B).unwrap().digest;
        push(stage, &[], "Add a check", &pool(100, &checked));
        await_status(stage, B, |status| status.digest != first);
        add_vip_without_peer(stage, &checked);
        own_directory(stage, B, &pool(100, &checked));
        stage.cluster.start(B).unwrap();
        keeps_vip_until(stage, 101, names_waiting_node);
        // The wait has to outlast every timer after which a node proposes a view.
        let began = Instant::now();
        keeps_vip_until(stage, 101, |_| began.elapsed() > Duration::from_secs(8));

        let [on_a, _on_b] = services;
        drop(on_a);
        await_vip(stage, B, 100, true);
        await_status(stage, A, |status| {
            has_note(status, &Reason::RolledBack) && status.vips[1].actual.is_none()
        });
    });
}

/// Gives a node its own directory from its next start on. Returns the path of the pool's file.
fn own_directory(stage: &Stage, node: &str, pool: &str) -> PathBuf {
    let own = separate_source(stage, node);
    fs::create_dir(&own).unwrap();
    let base: Vec<_> = stage.cluster.base_manifests().into_iter().map(|(_, text)| text).collect();
    fs::write(own.join("base.yaml"), base.join("---\n")).unwrap();
    fs::write(own.join("web.yaml"), pool).unwrap();
    own.join("web.yaml")
}

fn has_quorum(status: &Snapshot) -> bool {
    status.view.as_ref().is_some_and(|view| view.established)
}

#[test]
#[ignore = "long: takes about 10 s"]
fn operator_applies_a_waiting_edit() {
    in_an_idle_lab(|| {
        let stage =
            &mut cluster(&[A, B], Layout { directory: true, ..Layout::default() }, AVAILABLE);
        let file = own_directory(stage, A, &pool(100, AVAILABLE));
        restart(stage, A);
        await_status(stage, A, has_quorum);
        fs::write(file, pool(101, AVAILABLE)).unwrap();
        await_status(stage, B, names_waiting_node);
        await_status(stage, A, names_waiting_node);
        assert!(stage.command(A, &["rollout", "pass"]).is_err());

        stage.cluster.stop_daemon(B).unwrap();
        let names_command = within(PATIENCE, || {
            let output = stage.cluster.ask(A, &["status"]).unwrap();
            String::from_utf8_lossy(&output.stdout).contains("`rendezvip rollout pass`")
        });
        assert!(names_command, "{:?}", stage.cluster.ask(A, &["status"]));
        assert!(!on(stage, A, "eth0").contains(&vip(101)));
        stage.command(A, &["rollout", "pass"]).unwrap();
        await_vip(stage, A, 101, true);
    });
}

/// edge-b runs a cluster of its own for a while, with the same name and later voters, and holds
/// changes there. In the end, edge-a gets a new key while its peer is off.
#[test]
#[ignore = "long: takes about 15 s"]
fn only_foreign_state_is_forgotten() {
    in_an_idle_lab(|| {
        let stage =
            &mut cluster(&[A, B], Layout { directory: true, ..Layout::default() }, AVAILABLE);
        let [disk_a, disk_b] = [A, B].map(|it| stage.cluster.segment.node(it).disk().to_owned());
        let other_key = Key::new([7; 32]).line();
        stage.cluster.stop_daemon(B).unwrap();
        fs::remove_dir_all(disk_b.join("state")).unwrap();
        fs::write(disk_b.join("gossip.key"), &other_key).unwrap();
        let file = own_directory(stage, B, &pool(100, "").replace(".100", ".200"));
        stage.cluster.start(B).unwrap();
        await_status(stage, B, |status| status.attempted.is_some());
        stage.command(B, &["form", "--nodes", B, "--yes"]).unwrap();
        await_vip(stage, B, 200, true);
        stage.command(B, &["rollout", "hold"]).unwrap();

        stage.cluster.stop_daemon(B).unwrap();
        fs::copy(disk_a.join("gossip.key"), disk_b.join("gossip.key")).unwrap();
        fs::write(file, pool(100, AVAILABLE)).unwrap();
        stage.cluster.start(B).unwrap();
        keeps_vip_until(stage, 100, has_quorum);
        assert_eq!(await_status(stage, B, has_quorum).rollout, None);

        stage.command(A, &["rollout", "hold"]).unwrap();
        stage.cluster.stop_daemon(B).unwrap();
        fs::write(disk_a.join("gossip.key"), &other_key).unwrap();
        restart(stage, A);
        await_vip(stage, A, 100, true);
        await_status(stage, A, |status| status.rollout.is_some());
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn hold_and_restart_keep_served_vips() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&[A, B], Layout::default(), AVAILABLE);
        let added = add_vip_without_peer(stage, AVAILABLE);
        stage.command(A, &["rollout", "hold"]).unwrap();
        push(stage, &[A], "Add another VIP", &pool(102, AVAILABLE));
        keeps_vip_until(stage, 101, |status| {
            status.rollout.as_ref().is_some_and(|it| it.waiting.is_some())
        });
        set_server(stage, false);
        restart(stage, A);
        await_vip(stage, A, 101, true);
        set_server(stage, true);
        stage.cluster.start(B).unwrap();
        all_run(stage, added);
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn survivor_undoes_only_the_last_commit() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&[A, B], Layout::default(), AVAILABLE);
        let good = add_vip_without_peer(stage, AVAILABLE);
        push(stage, &[A], "Harm", &pool(101, &format!("{AVAILABLE}{CLOSED_PORT}")));
        await_status(stage, A, |it| {
            !runs(good)(it) && it.vips.iter().all(|vip| vip.actual.is_none())
        });
        stage.command(A, &["undo", "--yes"]).unwrap();
        await_vip(stage, A, 101, true);
        let revert = push(stage, &[A], "Revert", &pool(101, AVAILABLE));
        await_status(stage, A, |status| runs(revert)(status) && status.undo().is_none());
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn returning_node_brings_no_harm_back() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&[A, B], Layout::default(), AVAILABLE);
        let good = stage.cluster.repository.tip("main").unwrap();
        roll_out(stage, "Harm", &pool(100, &format!("{AVAILABLE}{CLOSED_PORT}")));
        stage.cluster.stop_daemon(B).unwrap();
        stage.command(A, &["undo", "--yes"]).unwrap();
        await_status(stage, A, |status| status.vips[0].actual.is_some());
        stage.cluster.start(B).unwrap();
        keeps_vip_until(stage, 100, |status| members_have(status, 2, good));
        all_run(stage, good);
    });
}

#[test]
#[ignore = "long: takes about 15 s"]
fn strict_pool_forces_a_reported_step_back() {
    in_an_idle_lab(|| {
        let strict = pool(100, "").replace("web", "db").replace(".100", ".200");
        let fields = format!("{AVAILABLE}---\n{strict}");
        let stage = &mut cluster(&[A, B], Layout::default(), &fields);
        stage.cluster.stop_daemon(B).unwrap();
        let added = push(stage, &[A], "Add a VIP", &pool(101, &fields));
        await_vip(stage, A, 101, true);
        await_status(stage, A, runs(added));
        set_server(stage, false);
        stage.cluster.start(B).unwrap();
        await_vip(stage, A, 200, true);
        for node in [A, B] {
            await_status(stage, node, |it| names_missing_vip(it) && it.vips[0].actual.is_some());
        }
        set_server(stage, true);
        stage.command(B, &["reconcile"]).unwrap();
        await_status(stage, B, |status| runs(added)(status) && !names_missing_vip(status));
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn two_bad_commits_are_taken_back() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&NODES, Layout::default(), "");
        let mut good = stage.cluster.repository.tip("main").unwrap();
        for (ports, goes_further) in [([":1", ":2"], false), ([":3", ":4"], true)] {
            let [first, _] = ports
                .map(|port| roll_out(stage, "Harm", &pool(100, &CLOSED_PORT.replace(":9", port))));
            stage.command(A, &["undo", "--yes"]).unwrap();
            all_run(stage, first);
            if goes_further {
                stage.command(B, &["undo", "--yes", "--to", &good.to_string()[..8]]).unwrap();
                all_run(stage, good);
            }
            good = roll_out(stage, "Revert both", &pool(100, ""));
            assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
        }
    });
}

#[test]
fn undo_refuses_to_undo_a_revert() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&[A], Layout::default(), "");
        roll_out(stage, "Check the wrong port", &pool(100, CLOSED_PORT));
        roll_out(stage, "Revert", &pool(100, ""));
        let refusal = refused_undo(stage, A);
        assert!(refusal.contains("reverts") && refusal.contains("the wrong port"), "{refusal}");
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn undo_refuses_while_a_commit_waits() {
    in_an_idle_lab(|| {
        let stage = &mut cluster(&NODES, Layout::default(), "");
        let good = roll_out(stage, "Add a VIP", &pool(101, ""));
        separate_source(stage, B);
        restart(stage, B);
        all_run(stage, good);
        let bad = push(stage, &[A], "Harm", &pool(101, CLOSED_PORT));
        for node in [A, B] {
            await_status(stage, node, |status| members_have(status, 2, bad));
            assert!(refused_undo(stage, node).contains("does not run yet"));
        }
    });
}

/// edge-a has won the tie, so it runs the later commit with a quorum.
#[test]
#[ignore = "long: takes about 35 s"]
fn undo_behind_a_partition_lapses() {
    in_an_idle_lab(|| {
        let layout = Layout { cluster: "  tieBreaker: git\n".to_owned(), ..Layout::default() };
        let stage = &mut cluster(&[A, B], layout, "");
        let fields = "  failback: manual\n";
        roll_out(stage, "Fail back by hand", &pool(100, fields));
        await_status(stage, A, |it| it.tie().is_some_and(|tie| tie.sentence.contains("either")));
        stage.cluster.stop_daemon(B).unwrap();
        stage.cluster.segment.partition(&[A], &[B]).unwrap();
        stage.cluster.start(B).unwrap();
        await_status(stage, B, |status| status.attempted.is_some());
        refused_undo(stage, B);
        await_status(stage, B, |status| status.undo().is_some());
        let later = add_vip(stage, fields);
        stage.cluster.segment.heal().unwrap();
        keeps_vip_until(stage, 101, |status| members_have(status, 2, later));
        await_status(stage, B, |status| runs(later)(status) && status.undo().is_none());
    });
}
