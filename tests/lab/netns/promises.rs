//! The promises of the README, with real packets, in the quick tier.
//!
//! Heartbeats are five times slower than the default, so that these tests need no real-time
//! priority. The long tier and `rendezvip lab --script` check the times with default heartbeats.

use std::net::IpAddr;
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::handover::connections::{await_spread, moved_to, open, pool};
use crate::hosts::drift::slow;
use crate::support::repeats::in_time;
use crate::support::stages::{
    NODES, OUTAGE, PATIENCE, WEB, await_status, calm, moves, no_loss, one_owner, owner_of_v6,
    resume_and_settle, stage, start_up, survived, taken_over, within,
};
use crate::{in_a_lab, in_a_patient_lab, in_an_idle_lab};

/// Three nodes with slow heartbeats and a TCP service each.
fn with_services(pools: &str) -> Stage {
    let stage = stage(slow(), &[("pools/all.yaml", pools)]);
    for (name, initial) in NODES.into_iter().zip(*b"abc") {
        serve(stage.cluster.segment.node(name).host(), initial).unwrap();
    }
    stage
}

#[track_caller]
fn assert_still_open(stage: &mut Stage, connections: &OpenConnections) {
    // A connection counts as unanswered only after a second.
    stage.watch();
    assert!(
        within(PATIENCE, || connections.report().all_go_on()),
        "{:?}\n{}",
        connections.report(),
        stage.logs()
    );
}

#[test]
fn failover_takes_at_most_three_heartbeats() {
    in_a_lab(|| {
        let stage = &mut calm();
        let owner = owner_of_v6(stage);
        let damage =
            stage.strike(&owner, PATIENCE, |cluster| cluster.segment.power_off(&owner)).unwrap();
        survived(stage, &damage, OUTAGE * 5);
        one_owner(stage, damage.at);
    });
}

#[test]
fn git_breaks_a_tie() {
    in_a_patient_lab(|| {
        let layout = Layout { cluster: "  tieBreaker: git\n".to_owned(), ..slow() };
        let stage = &mut Stage::new(&NODES[..2], layout, &[("pools/web.yaml", WEB)]).unwrap();
        start_up(stage);
        await_status(stage, "edge-b", |status| {
            status.tie().is_some_and(|tie| tie.sentence.contains("either node can take over"))
        });
        let damage = stage
            .strike("edge-a", PATIENCE, |cluster| cluster.segment.power_off("edge-a"))
            .unwrap();
        assert!(!damage.vips.is_empty());
        taken_over(stage, &damage);
    });
}

#[test]
fn partition_causes_no_split_brain() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        let damage = stage
            .strike(NODES[0], PATIENCE, |cluster| {
                cluster.segment.partition(&NODES[..1], &NODES[1..])
            })
            .unwrap();
        assert!(!damage.vips.is_empty());
        taken_over(stage, &damage);
        one_owner(stage, damage.at);
    });
}

#[test]
fn hung_daemon_causes_no_split_brain() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        let owner = owner_of_v6(stage);
        let daemon = Pid::from_raw(stage.cluster.process(&owner).unwrap().cast_signed());
        let damage =
            stage.strike(&owner, PATIENCE, |_| Ok(kill(daemon, Signal::SIGSTOP)?)).unwrap();
        taken_over(stage, &damage);
        // The host still has the addresses, so only the fence keeps it from answering.
        assert_eq!(stage.cluster.on_interface(&owner, &damage.vips).unwrap(), damage.vips);
        one_owner(stage, damage.at);
    });
}

/// The pause outlasts the lease, so the ordinary pool moves. The single-instance pool stays.
#[test]
fn pause_is_not_a_death() {
    in_an_idle_lab(|| {
        let database: IpAddr = "10.99.0.110".parse().unwrap();
        let pools = format!(
            "{}---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: db}}\n\
             spec: {{addresses: [{database}], prefer: [edge-a], handover: {{linger: 0s}}}}\n",
            pool("interface", "")
        );
        let stage = &mut with_services(&pools);
        // A node may return at once only if it was steady before, which takes twenty heartbeats.
        sleep(Duration::from_secs(11));
        let connections = open(stage);
        let began = now();
        stage.cluster.segment.pause("edge-a", Duration::from_millis(1_500)).unwrap();
        resume_and_settle(stage);
        let moved = moves(stage, began);
        in_time!(
            began,
            !moved.is_empty() && !moved.contains_key(&database),
            "{moved:?}\n{}",
            stage.logs()
        );
        assert_still_open(stage, &connections);
        assert_eq!(stage.bystander.doubles(began), []);
    });
}

/// An upgrade restarts the daemon. `handover::upgrade` does so with the binaries of earlier
/// releases.
#[test]
fn drain_and_restart_lose_nothing() {
    in_a_lab(|| {
        let stage = &mut with_services(&pool("interface", ""));
        let began = now();
        let to_drained = open(stage);
        stage.client.mark();
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");

        let to_restarted = open(stage);
        assert!(stage.cluster.stop_daemon("edge-b").unwrap().success(), "{}", stage.logs());
        moved_to(stage, "edge-c");
        stage.cluster.start("edge-b").unwrap();
        moved_to(stage, "edge-b");

        no_loss(stage);
        assert_still_open(stage, &to_drained);
        assert_still_open(stage, &to_restarted);
        one_owner(stage, began);
    });
}

#[test]
fn all_nodes_serve_one_vip() {
    in_a_patient_lab(|| {
        let stage = &mut with_services(&pool("interface", "  spread: flows\n"));
        await_spread(stage);
        let connections = open(stage);
        assert_still_open(stage, &connections);
    });
}

/// The most frames that the switch receives from one node in ten heartbeats. With default
/// heartbeats, that is a second.
fn frames_in_ten_heartbeats(stage: &Stage) -> u64 {
    let count = || NODES.map(|name| stage.cluster.segment.counters(name).unwrap().sent);
    let before = count();
    sleep(Duration::from_secs(5));
    count().into_iter().zip(before).map(|(after, before)| after - before).max().unwrap()
}

/// The bound leaves room for the kernel's own frames, which do not slow down with the heartbeats.
#[test]
fn idle_node_sends_about_twenty_packets() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        stage.client.pause(true);
        stage.bystander.pause(true);
        let is_at_rest = within(PATIENCE * 2, || frames_in_ten_heartbeats(stage) <= 30);
        assert!(is_at_rest, "{} frames\n{}", frames_in_ten_heartbeats(stage), stage.logs());
    });
}
