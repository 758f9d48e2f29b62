//! Clusters of 0.7.0 that upgrade although a pool names no kind. `upgrade` has those whose
//! operator has made the edit.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::connections::serve;
use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::condition::Condition;
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState};
use rendezvip_types::name::NodeName;

use super::connections::{go_on, open};
use super::upgrade::{last_release, restart_with};
use crate::in_a_lab;
use crate::support::stages::{
    NODES, PATIENCE, await_status, no_loss, one_owner, resume_and_settle, silent_at_most, within,
};

const FILE: &str = "pools/web.yaml";

fn bare_pool(last: u8, more: &str) -> String {
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec:\n  \
         addresses: [10.99.0.100-10.99.0.{last}, \"fd99::100\"]\n  failback: {{after: 1s}}\n{more}"
    )
}

fn earlier_cluster(earlier: &Path, names: &[&str], layout: Layout, more: &str) -> Stage {
    let mut stage = Stage::new(names, layout, &[(FILE, &bare_pool(105, more))]).unwrap();
    for (name, initial) in names.iter().zip(*b"abc") {
        stage.cluster.install(name, earlier);
        serve(stage.cluster.segment.node(name).host(), initial).unwrap();
    }
    stage.start_all().unwrap();
    await_owners(&mut stage, names.len());
    assert!(stage.client.answered(&stage.vips(), PATIENCE));
    stage
}

/// Waits until every node is healthy, and sees all VIPs on this number of nodes.
#[track_caller]
fn await_owners(stage: &mut Stage, count: usize) {
    stage.resume_all(PATIENCE).unwrap();
    let vips = stage.vips().len();
    for name in stage.names() {
        await_status(stage, &name, |status: &Snapshot| {
            let owners: BTreeSet<&NodeName> =
                status.vips.iter().flat_map(|it| &it.actual).collect();
            status.members.iter().all(|member| member.state == MemberState::Alive)
                && status.vips.iter().filter(|vip| vip.state == VipState::Held).count() == vips
                && !status.conditions.iter().any(Condition::is_bad)
                && owners.len() == count
        });
    }
}

/// The exit code and the output of `init --check-upgrade` for the first node.
fn check_upgrade(stage: &Stage) -> (Option<i32>, String) {
    let mut command = Command::new(BINARY);
    command.args(["init", "--check-upgrade"]).arg(stage.cluster.config(NODES[0]));
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn changes_in_log(stage: &Stage, name: &str) -> usize {
    let log = std::fs::read_to_string(stage.cluster.log(name)).unwrap();
    log.lines().filter(|it| it.contains("all nodes are upgraded") && it.contains("web")).count()
}

/// In an active-standby pool, the former owner stops accepting traffic as its successor begins. A
/// failover would take 3 s.
#[track_caller]
fn only_planned_moves(stage: &mut Stage) {
    let vips = stage.vips();
    silent_at_most(stage, &vips, Duration::from_millis(100));
}

/// Upgrades all nodes with a commit halfway, puts the first node back, and upgrades it again.
fn upgrade_without_the_edit(names: &[&str], layout: Layout, more: &str) -> Option<Stage> {
    let earlier = last_release()?;
    let mut stage = earlier_cluster(&earlier, names, layout, more);
    let began = now();
    let (last, others) = names.split_last().unwrap();
    let connections = open(&stage);
    stage.client.mark();
    for name in others {
        restart_with(&mut stage, name, BINARY.as_ref());
        await_owners(&mut stage, names.len());
        go_on(&mut stage, name, &[&connections]);
    }
    no_loss(&mut stage);
    stage.push("One more VIP", &[(FILE, &bare_pool(106, more))], names[0]).unwrap();
    await_owners(&mut stage, names.len());
    assert!(stage.client.answered(&stage.vips(), PATIENCE));

    stage.client.mark();
    restart_with(&mut stage, last, BINARY.as_ref());
    await_owners(&mut stage, 1);
    resume_and_settle(&mut stage);
    only_planned_moves(&mut stage);
    for name in others {
        assert_eq!(changes_in_log(&stage, name), 1, "{}", stage.logs());
    }
    let why = stage.command(names[0], &["why", "10.99.0.100"]).unwrap();
    assert!(why.contains("kind: active-standby"), "{why}");
    assert_eq!(check_upgrade(&stage).0, Some(0));

    restart_with(&mut stage, names[0], &earlier);
    await_owners(&mut stage, names.len());
    restart_with(&mut stage, names[0], BINARY.as_ref());
    await_owners(&mut stage, 1);
    only_planned_moves(&mut stage);
    one_owner(&stage, began);
    assert!(!stage.logs().contains("different manifests"), "{}", stage.logs());
    Some(stage)
}

#[test]
#[ignore = "long: takes about 30 s"]
fn meaning_changes_after_the_last_upgrade() {
    in_a_lab(|| {
        let Some(stage) = upgrade_without_the_edit(&NODES, Layout::default(), "") else { return };
        let history = stage.command(NODES[1], &["history"]).unwrap();
        assert!(history.contains("pool web is now active-standby"), "{history}");
        let log = || stage.cluster.repository.log("rendezvip/status").join("\n");
        assert!(within(PATIENCE, || log().contains("changes the defaults")), "{}", log());
    });
}

#[test]
#[ignore = "long: takes about 30 s"]
fn pair_without_git_changes_its_meaning() {
    in_a_lab(|| {
        let layout = Layout { directory: true, ..Layout::default() };
        upgrade_without_the_edit(&NODES[..2], layout, "  partition: available\n");
    });
}

#[test]
#[ignore = "long: needs the binary of the last release"]
fn listed_edit_moves_nothing() {
    in_a_lab(|| {
        let Some(earlier) = last_release() else { return };
        let stage = &mut earlier_cluster(&earlier, &NODES, Layout::default(), "");
        assert!(
            within(PATIENCE, || check_upgrade(stage).0 == Some(1)),
            "{:?}",
            check_upgrade(stage)
        );
        let (_, list) = check_upgrade(stage);
        let edit = "handover: {linger: 10h}";
        assert!(list.lines().any(|line| line.contains("web") && line.contains(edit)), "{list}");

        let owners = stage.claimed();
        let connections = open(stage);
        stage
            .push("Keep it", &[(FILE, &bare_pool(105, &format!("  {edit}\n")))], NODES[0])
            .unwrap();
        assert!(
            within(PATIENCE, || check_upgrade(stage).0 == Some(0)),
            "{:?}",
            check_upgrade(stage)
        );
        assert_eq!(stage.claimed(), owners);
        assert_eq!(stage.cluster.wanted().unwrap(), owners, "this build plans the same owners");
        go_on(stage, "the edit", &[&connections]);
    });
}
