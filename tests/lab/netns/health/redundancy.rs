//! The status says whether a failover would work.

use std::net::TcpListener;
use std::process::Command;

use rendezvip_lab::namespace::BINARY;
use rendezvip_stage::stage::Stage;
use rendezvip_status::redundancy::Redundant;
use rendezvip_status::{ConditionType, Snapshot, Truth};

use crate::hosts::drift::slow;
use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, await_status, within};

/// Three nodes, and a pool whose check needs a listener on the node.
fn with_check(settings: &str) -> Stage {
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: db}}\nspec: {{addresses: \
         [10.99.0.110], prefer: [edge-a], health: [{{tcp: 'node:5432', rise: 1}}], {settings}}}\n"
    );
    let mut stage = Stage::new(&NODES, slow(), &[("pools/db.yaml", &pool)]).unwrap();
    stage.start_all().unwrap();
    stage
}

fn listen(stage: &Stage, node: &str) -> TcpListener {
    stage.cluster.segment.node(node).host().run(|| TcpListener::bind("0.0.0.0:5432").unwrap())
}

/// Waits until edge-c is ready, and has this condition Redundant.
#[track_caller]
fn await_redundant(stage: &mut Stage, truth: Truth, reason: &str) -> Snapshot {
    await_status(stage, "edge-c", |status| {
        let mut conditions = status.conditions.iter();
        let is_ready = conditions.any(|it| it.kind == ConditionType::Ready && !it.is_bad());
        let Some(redundant) = Redundant::of_cluster(&status.redundant) else { return false };
        is_ready && redundant.status == truth && redundant.reason == reason
    })
}

#[test]
fn broken_standby_is_not_redundant() {
    in_an_idle_lab(|| {
        let stage = &mut with_check("");
        let _owner = listen(stage, "edge-a");
        await_redundant(stage, Truth::False, "NoSuccessor");
        let line = "Redundant=False NoSuccessor: pool db: if edge-a fails, no other node is ready \
                    (edge-b: the check tcp://node:5432 fails: Connection refused";
        let mut read_branch = Command::new(BINARY);
        read_branch.args(["status", "--verbose", "--repo"]).arg(stage.cluster.repository.bare());
        let mut shown = String::new();
        let is_on_branch = within(PATIENCE, || {
            shown = String::from_utf8(read_branch.output().unwrap().stdout).unwrap();
            shown.contains(line)
        });
        assert!(is_on_branch, "{shown}");

        let _standby = listen(stage, "edge-b");
        await_redundant(stage, Truth::True, "HasStandby");
        stage.cluster.segment.power_off("edge-a").unwrap();
        let standby = stage.mac("edge-b");
        assert!(within(PATIENCE, || stage.claimed().values().eq([&standby])), "{}", stage.logs());
        await_redundant(stage, Truth::False, "NoQuorum");
    });
}

#[test]
fn replicas_leave_redundancy_unknown() {
    in_an_idle_lab(|| {
        let stage = &mut with_check("singleInstance: true");
        let _primary = listen(stage, "edge-a");
        await_redundant(stage, Truth::Unknown, "FollowsService");
    });
}
