//! A host that has the key and the repository, and is not declared.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::namespace::BINARY;
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::stage::Stage;
use rendezvip_status::Condition;
use rendezvip_status::snapshot::MemberState;

use crate::handover::upgrade::last_release;
use crate::in_an_idle_lab;
use crate::support::stages::{PATIENCE, WEB, await_status, settle, within};

/// Four hosts, of which edge-d is not declared.
fn with_undeclared_host() -> Stage {
    let layout = Layout { heartbeat: Some(Duration::from_millis(300)), ..Layout::default() };
    let cluster = Cluster::new(&["edge-a", "edge-b", "edge-c", "edge-d"], layout).unwrap();
    let base = cluster.base_manifests();
    let mut files: Vec<_> = base.iter().map(|(path, text)| (&**path, &**text)).collect();
    files.retain(|(path, _)| *path != "nodes/edge-d.yaml");
    files.push(("pools/web.yaml", WEB));
    let mut stage = Stage::with(cluster).unwrap();
    stage.push("Three nodes", &files, None).unwrap();
    stage
}

fn branch_status(stage: &Stage, binary: &Path) -> String {
    let mut command = Command::new(binary);
    command.args(["status", "--repo"]).arg(stage.cluster.repository.bare());
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[test]
#[ignore = "long: takes about 20 s"]
fn undeclared_host_joins_by_the_shown_command() {
    in_an_idle_lab(|| {
        let stage = &mut with_undeclared_host();
        stage.start_all().unwrap();
        settle(stage);
        let status = await_status(stage, "edge-a", |status| {
            status.undeclared.len() == 1 && !status.conditions.iter().any(Condition::is_bad)
        });
        let command = &status.undeclared[0].command;
        assert!(stage.command("edge-a", &["status"]).unwrap().contains(command));
        let is_on_branch = |stage: &Stage| branch_status(stage, BINARY.as_ref()).contains(command);
        assert!(within(PATIENCE, || is_on_branch(stage)), "{}", stage.logs());
        if let Some(earlier) = last_release() {
            let shown = branch_status(stage, &earlier);
            assert!(shown.contains("edge-c") && shown.contains("10.99.0.100"), "{shown}");
        }

        let clone = stage.cluster.repository.clone_dir().to_owned();
        let arguments = command.split(' ').skip(1);
        let added = Command::new(BINARY).args(arguments).current_dir(&clone).output().unwrap();
        assert!(added.status.success(), "{added:?}");
        let node = std::fs::read_to_string(clone.join("nodes/edge-d.yaml")).unwrap();
        stage.push("Add edge-d", &[("nodes/edge-d.yaml", &node)], "edge-a").unwrap();
        await_status(stage, "edge-a", |status| {
            let alive = status.members.iter().filter(|it| it.state == MemberState::Alive);
            alive.count() == 4 && status.undeclared.is_empty()
        });
        assert!(within(PATIENCE, || !is_on_branch(stage)), "{}", stage.logs());
    });
}
