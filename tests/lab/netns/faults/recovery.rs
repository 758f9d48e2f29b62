//! Nodes that return behind a cut.

use std::time::Duration;

use rendezvip_lab::now;
use rendezvip_stage::stage::Stage;

use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, calm, one_claimant, settle, within};

/// Does the status branch name these voters, and no others?
fn names_voters(stage: &Stage, names: &[&str]) -> bool {
    let files = stage.cluster.repository.files("rendezvip/status");
    let text =
        files.get("status/cluster.yaml").map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    text.is_some_and(|text| {
        NODES.iter().all(|node| text.contains(&format!("- {node}\n")) == names.contains(node))
    })
}

/// An operator forms the cluster from the node that is left. The two that return are a majority of
/// the declared nodes, and of the voters on their disks.
#[test]
#[ignore = "long: takes about 20 s"]
fn returning_nodes_wait_for_recorded_voters() {
    in_an_idle_lab(|| {
        let mut stage = calm();
        let start = now();
        assert!(within(PATIENCE, || names_voters(&stage, &NODES)), "{}", stage.logs());
        let [left, lost] = [&NODES[..1], &NODES[1..]];
        lost.iter().for_each(|name| stage.cluster.segment.power_off(name).unwrap());
        stage.command(left[0], &["form", "--nodes", left[0], "--yes"]).unwrap();
        assert!(within(PATIENCE, || names_voters(&stage, left)), "{}", stage.logs());
        for name in lost {
            stage.cluster.segment.power_on(name).unwrap();
        }
        stage.cluster.segment.partition(left, lost).unwrap();
        lost.iter().for_each(|name| stage.cluster.start(name).unwrap());
        let waits = stage.cluster.wait_status(lost[0], PATIENCE, |status| {
            status
                .conditions
                .iter()
                .any(|it| it.reason == "NoQuorum" && it.message.contains("status branch"))
        });
        assert!(waits.is_some(), "{}", stage.logs());
        std::thread::sleep(Duration::from_secs(3));
        one_claimant(&stage, start);
        stage.cluster.segment.heal().unwrap();
        settle(&mut stage);
        one_claimant(&stage, start);
    });
}

/// Waits until exactly this many nodes report that they serve each VIP.
#[track_caller]
fn await_owners(stage: &mut Stage, owners: usize) {
    let served_by = |name: &&str| {
        let Ok(status) = stage.cluster.status(name) else { return 0 };
        status.vips.iter().filter(|vip| vip.actual.as_ref() == Some(&status.node)).count()
    };
    let is_reached = within(PATIENCE, || {
        NODES.iter().map(served_by).sum::<usize>() == stage.vips().len() * owners
    });
    assert!(is_reached, "not {owners} owners for each VIP\n{}", stage.logs());
}

/// The lost nodes boot without an uplink, so they read neither the status branch nor the commit
/// that removes them. The survivor no longer sends them heartbeats.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn second_cluster_yields_after_form() {
    in_an_idle_lab(|| {
        let mut stage = calm();
        let [left, lost] = [&NODES[..1], &NODES[1..]];
        for name in lost {
            stage.cluster.segment.power_off(name).unwrap();
        }
        stage.command(left[0], &["form", "--nodes", left[0], "--yes"]).unwrap();
        stage
            .push(
                "Remove the lost nodes",
                &[("nodes/edge-b.yaml", ""), ("nodes/edge-c.yaml", "")],
                left[0],
            )
            .unwrap();
        let is_alone = stage.cluster.wait_status(left[0], PATIENCE, |status| {
            status.members.len() == 1 && status.vips.iter().all(|vip| vip.actual.is_some())
        });
        assert!(is_alone.is_some(), "{:?}\n{}", stage.cluster.status(left[0]), stage.logs());

        let repository = stage.cluster.repository.bare();
        std::fs::rename(repository, repository.with_extension("away")).unwrap();
        for name in lost {
            stage.cluster.segment.power_on(name).unwrap();
        }
        stage.cluster.segment.partition(left, lost).unwrap();
        for name in lost {
            stage.cluster.start(name).unwrap();
        }
        await_owners(&mut stage, 2);

        stage.cluster.segment.heal().unwrap();
        let healed = now();
        await_owners(&mut stage, 1);
        println!("one owner after {:?}", now().since(healed));
        for name in lost {
            let says_why = stage.cluster.wait_status(name, PATIENCE, |status| {
                status
                    .conditions
                    .iter()
                    .any(|it| it.message.contains("edge-a runs the cluster with later voters"))
            });
            assert!(says_why.is_some(), "{:?}\n{}", stage.cluster.status(name), stage.logs());
        }
        let yielded = now();
        settle(&mut stage);
        one_claimant(&stage, yielded);
    });
}

/// The same happens with a wrong key or a closed port.
#[test]
fn node_that_cannot_join_is_not_ready() {
    in_an_idle_lab(|| {
        let mut stage = calm();
        stage.cluster.stop_daemon("edge-c").unwrap();
        stage.cluster.segment.partition(&["edge-c"], &NODES[..2]).unwrap();
        stage.cluster.start("edge-c").unwrap();
        let says_so = stage.cluster.wait_status("edge-c", PATIENCE, |status| {
            status
                .conditions
                .iter()
                .any(|it| it.is_bad() && it.message.contains("has not joined the cluster"))
        });
        assert!(says_so.is_some(), "{:?}\n{}", stage.cluster.status("edge-c"), stage.logs());
    });
}
