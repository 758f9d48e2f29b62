//! Every fault of a host, a daemon and the network, on every attach mode, with IPv4 and IPv6.
//!
//! A bystander asks for every VIP each 20 ms. No question may get two answers, and no node may
//! answer between two answers of another.

use std::collections::BTreeSet;
use std::time::Duration;

use ipnet::IpNet;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rendezvip_lab::client::Service;
use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::now;
use rendezvip_stage::stage::Stage;

use crate::operation::history::same_lines_everywhere;
use crate::support::repeats::in_time;
use crate::support::stages::{
    NODES, OUTAGE, PATIENCE, every_mode, every_mode_on, moves, no_loss, no_loss_except, no_moves,
    on_node, one_owner, resume_and_settle, returned, run, settle, silent_at_most, survived,
    terminate, web, within,
};
use crate::{in_a_lab, in_a_patient_lab};

fn signal(stage: &Stage, name: &str, signal: Signal) {
    let process = stage.cluster.process(name).expect("its daemon was started");
    kill(Pid::from_raw(process.cast_signed()), signal).unwrap();
}

fn all_ended(stage: &mut Stage) -> bool {
    within(Duration::from_secs(20), || NODES.iter().all(|name| stage.cluster.ended(name).is_some()))
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn cleanup_helper_silences_killed_daemon() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        let damage =
            stage.strike("edge-a", PATIENCE, |cluster| cluster.kill_daemon("edge-a")).unwrap();
        survived(&mut stage, &damage, OUTAGE);
        in_time!(
            start,
            damage.last_claim.unwrap_or_default() <= Duration::from_millis(200),
            "{damage:?}"
        );
        let healed = now();
        stage.cluster.start("edge-a").unwrap();
        returned(&mut stage, healed);
        one_owner(&stage, start);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn kernel_silences_killed_node() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let foreign: IpNet = "10.99.0.222/32".parse().unwrap();
        on_node(&stage, "edge-b", move |links| links.add_address("eth0", foreign)).unwrap();
        let start = now();
        let damage = stage
            .strike("edge-b", PATIENCE, |cluster| cluster.segment.node("edge-b").host().kill_all())
            .unwrap();
        survived(&mut stage, &damage, OUTAGE);
        let left = stage.cluster.on_interface("edge-b", &stage.vips()).unwrap();
        let healed = now();
        stage.cluster.start("edge-b").unwrap();
        let gone = |stage: &Stage| {
            let there = stage.cluster.on_interface("edge-b", &left).unwrap();
            there.iter().all(|vip| stage.claimed().get(vip) == Some(&stage.mac("edge-b")))
        };
        assert!(
            within(Duration::from_secs(2), || gone(&stage)),
            "leftovers stayed\n{}",
            stage.logs()
        );
        returned(&mut stage, healed);
        one_owner(&stage, start);
        let kept = stage.cluster.on_interface("edge-b", &[foreign.addr()].into()).unwrap();
        assert_eq!(kept.len(), 1, "an address that is not ours was taken away");
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn frozen_node_is_silent_after_thawing() {
    in_a_lab(|| thaws(every_mode()));
}

/// A daemon that finds the tables of a kernel without egress hooks goes on with them.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn frozen_node_is_silent_without_egress_hooks() {
    in_a_lab(|| {
        let stage = every_mode_on(|host| {
            run(host, "nft add table netdev rendezvip");
            run(host, "nft add table arp rendezvip");
        });
        let tables = run(stage.cluster.segment.node("edge-c").host(), "nft list tables");
        assert!(tables.contains("table inet rendezvip"), "{tables}");
        thaws(stage);
    });
}

fn thaws(mut stage: Stage) {
    let start = now();
    let damage = stage
        .strike("edge-c", PATIENCE, |cluster| cluster.segment.node("edge-c").host().stop_all())
        .unwrap();
    survived(&mut stage, &damage, OUTAGE);
    let healed = now();
    stage.cluster.segment.node("edge-c").host().continue_all().unwrap();
    returned(&mut stage, healed);
    one_owner(&stage, start);
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn dead_host_and_unplugged_cable_recover() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        let damage = stage
            .strike("edge-a", PATIENCE, |cluster| cluster.segment.power_off("edge-a"))
            .unwrap();
        survived(&mut stage, &damage, OUTAGE);
        let healed = now();
        stage.cluster.segment.power_on("edge-a").unwrap();
        terminate(&stage, "edge-a");
        stage.cluster.start("edge-a").unwrap();
        returned(&mut stage, healed);
        let damage = stage
            .strike("edge-b", PATIENCE, |cluster| cluster.segment.pull_cable("edge-b"))
            .unwrap();
        survived(&mut stage, &damage, OUTAGE);
        let healed = now();
        stage.cluster.segment.plug_cable("edge-b").unwrap();
        returned(&mut stage, healed);
        one_owner(&stage, start);
    });
}

#[test]
#[ignore = "long: takes about 25 s"]
fn one_way_loss_moves_vips_once() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let cases: [(&str, &[Direction]); 3] = [
            ("edge-a", &[Direction::In]),
            ("edge-b", &[Direction::Out]),
            ("edge-c", &[Direction::In, Direction::Out]),
        ];
        for (victim, directions) in cases {
            let start = now();
            let damage = stage
                .strike(victim, PATIENCE, |cluster| {
                    directions.iter().try_for_each(|way| {
                        cluster.segment.lose(victim, *way, Frames::Udp(7847), 100)
                    })
                })
                .unwrap();
            survived(&mut stage, &damage, OUTAGE);
            // The fault lasts, and the VIPs do not flap.
            stage.client.mark();
            std::thread::sleep(Duration::from_secs(3));
            no_loss(&mut stage);
            let moved = moves(&stage, start);
            let once = moved.values().all(|times| *times == 1);
            in_time!(start, once, "{victim} {directions:?}: {moved:?}\n{}", stage.logs());
            let healed = now();
            stage.cluster.segment.heal().unwrap();
            returned(&mut stage, healed);
            one_owner(&stage, start);
        }
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn minority_serves_nothing_until_healed() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        let damage = stage
            .strike("edge-a", PATIENCE, |cluster| {
                cluster.segment.partition(&["edge-a"], &["edge-b", "edge-c"])
            })
            .unwrap();
        survived(&mut stage, &damage, OUTAGE);
        let silent = now();
        std::thread::sleep(Duration::from_secs(5));
        assert_eq!(
            stage.bystander.last_claim(stage.mac("edge-a"), silent),
            None,
            "{}",
            stage.logs()
        );
        let healed = now();
        stage.cluster.segment.heal().unwrap();
        returned(&mut stage, healed);
        one_owner(&stage, start);
        let lines = [
            "edge-a went down: it sends no heartbeats",
            "edge-a dropped out of the cluster: it stalled or reached no quorum; ",
            "edge-a has no quorum: 1 of 3 nodes, itself included",
            "edge-a has a quorum again, after ",
            "edge-a is a member again, after ",
        ];
        same_lines_everywhere(&mut stage, &lines);
    });
}

/// Clients still know the MAC address of the last owner. It keeps the VIP for open connections, and
/// removes it two seconds later because there are none.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn nodes_without_majority_answer_no_client() {
    in_a_patient_lab(|| {
        let mut stage = web();
        stage.cluster.segment.partition(&["edge-a"], &["edge-b", "edge-c"]).unwrap();
        stage.cluster.segment.partition(&["edge-b"], &["edge-c"]).unwrap();
        std::thread::sleep(Duration::from_secs(1));
        // A single packet would be enough for a new connection.
        stage.client.pace(Duration::from_micros(250));
        std::thread::sleep(Duration::from_secs(4));
        let report = stage.client.report();
        let is_silent = |one: &Service| one.ongoing && one.longest > Duration::from_secs(4);
        assert!(report.values().all(is_silent), "{report:#?}\n{}", stage.logs());
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn kernel_silences_hung_daemon() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        let process = stage.cluster.process("edge-b").expect("its daemon runs");
        let damage = stage
            .strike("edge-b", PATIENCE, |_| {
                Ok(kill(Pid::from_raw(process.cast_signed()), Signal::SIGSTOP)?)
            })
            .unwrap();
        survived(&mut stage, &damage, OUTAGE);
        let healed = now();
        signal(&stage, "edge-b", Signal::SIGCONT);
        returned(&mut stage, healed);
        one_owner(&stage, start);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn third_node_bridges_broken_link() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        for (one, other) in [("edge-a", "edge-b"), ("edge-b", "edge-c")] {
            stage.client.mark();
            let cut = now();
            stage.cluster.segment.partition(&[one], &[other]).unwrap();
            std::thread::sleep(Duration::from_secs(4));
            no_loss(&mut stage);
            no_moves(&mut stage, cut);
            stage.cluster.segment.heal().unwrap();
            settle(&mut stage);
        }
        one_owner(&stage, start);
    });
}

#[test]
#[ignore = "long: takes about 20 s"]
fn datagram_loss_never_makes_two_owners() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        for percent in [10, 20] {
            let (cut, before) = (now(), stage.total("rendezvip_lapses_total"));
            for name in NODES {
                stage
                    .cluster
                    .segment
                    .lose(name, Direction::In, Frames::Udp(7847), percent)
                    .unwrap();
            }
            std::thread::sleep(Duration::from_secs(8));
            stage.cluster.segment.heal().unwrap();
            resume_and_settle(&mut stage);
            let (moved, lapses) =
                (moves(&stage, cut), stage.total("rendezvip_lapses_total") - before);
            in_time!(
                cut,
                percent > 10 || moved.is_empty(),
                "{moved:?} at {percent} %\n{}",
                stage.logs()
            );
            // Only an expired lease moves a VIP: away, and back.
            let is_explained = moved.values().all(|times| *times as u64 <= 2 * lapses);
            assert!(
                is_explained,
                "{moved:?} after {lapses} expired leases at {percent} %\n{}",
                stage.logs()
            );
        }
        // Now all frames are affected, including questions and announcements.
        for name in NODES {
            for direction in [Direction::In, Direction::Out] {
                stage.cluster.segment.lose(name, direction, Frames::All, 10).unwrap();
            }
        }
        let damage =
            stage.strike("edge-a", PATIENCE, |cluster| cluster.kill_daemon("edge-a")).unwrap();
        assert!(damage.taken_over, "nobody took over\n{}", stage.logs());
        stage.cluster.segment.heal().unwrap();
        stage.cluster.start("edge-a").unwrap();
        settle(&mut stage);
        one_owner(&stage, start);
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn cluster_recovers_from_total_stop() {
    in_a_patient_lab(|| {
        let mut stage = every_mode();
        let start = now();
        for name in NODES {
            stage.cluster.segment.node(name).host().kill_all().unwrap();
        }
        assert!(all_ended(&mut stage), "not every daemon ended\n{}", stage.logs());
        stage.start_all().unwrap();
        settle(&mut stage);
        one_owner(&stage, start);

        let start = now();
        for name in NODES {
            signal(&stage, name, Signal::SIGTERM);
        }
        assert!(all_ended(&mut stage), "not every daemon ended\n{}", stage.logs());
        for name in NODES {
            let status = stage.cluster.ended(name).unwrap();
            assert!(status.success(), "{name}: {status}\n{}", stage.logs());
            assert_eq!(
                stage.cluster.on_interface(name, &stage.vips()).unwrap(),
                BTreeSet::new(),
                "{name}"
            );
        }
        stage.start_all().unwrap();
        settle(&mut stage);
        one_owner(&stage, start);
    });
}

/// The VIPs return after the first crash only. Takes 20 s, or two minutes with
/// `RENDEZVIP_BATTERY=long`.
#[test]
#[ignore = "long: takes about 20 s"]
fn crash_looping_node_is_held_back() {
    in_a_patient_lab(|| {
        let mut stage = every_mode();
        let start = now();
        let is_long = std::env::var("RENDEZVIP_BATTERY").is_ok_and(|it| it == "long");
        for _ in 0..if is_long { 24 } else { 3 } {
            let damage = stage
                .strike("edge-c", PATIENCE, |cluster| {
                    cluster.segment.node("edge-c").host().kill_all()
                })
                .unwrap();
            silent_at_most(&mut stage, &damage.vips, OUTAGE);
            no_loss_except(&mut stage, &damage.vips);
            stage.cluster.start("edge-c").unwrap();
            std::thread::sleep(Duration::from_secs(5));
        }
        one_owner(&stage, start);
        // The node gets its VIPs back once, and is then held back for three minutes.
        let moved = moves(&stage, start);
        in_time!(
            start,
            moved.values().all(|times| *times <= 3),
            "these moved so often: {moved:?}\n{}",
            stage.logs()
        );
        let mac = stage.mac("edge-c");
        assert!(
            !stage.claimed().values().any(|owner| *owner == mac),
            "it has VIPs again\n{}",
            stage.logs()
        );
        stage.command("edge-c", &["resume"]).unwrap();
        settle(&mut stage);
    });
}
