//! Nodes that stop and start one at a time, also with another build: clients lose no probe and no
//! connection.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rendezvip_lab::connections::{PORT, serve};
use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

use crate::handover::connections::{go_on, moved_to, open, served};
use crate::health::declared_checks::declare;
use crate::support::stages::{
    NODES, PATIENCE, WEB, no_loss, on, one_owner, resume_and_settle, settle, start_up, within,
};
use crate::{in_a_lab, in_a_patient_lab, needs};

/// The binary of the last release. None once the reason to skip a test is printed.
pub(crate) fn last_release() -> Option<PathBuf> {
    released("7fca61b")
}

/// The binary of the release at this commit.
pub(crate) fn released(commit: &str) -> Option<PathBuf> {
    let releases = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("released");
    let binary = releases.join(commit).join("rendezvip");
    if !binary.exists() {
        needs::skip("needs `tests/support/released target/released`");
    }
    binary.exists().then_some(binary)
}

/// Stops a node as planned, and starts it with this binary.
pub(crate) fn restart_with(stage: &mut Stage, name: &str, binary: &Path) {
    assert!(stage.cluster.stop_daemon(name).unwrap().success(), "{}", stage.logs());
    stage.cluster.install(name, binary);
    stage.cluster.start(name).unwrap();
}

/// Starts a cluster with one binary, upgrades each node to this build, and puts the first node
/// back. Each node stops as soon as the previous one has its VIPs again. Returns the digest in
/// force before and after the upgrade.
fn upgrade_from(earlier: &Path, nodes: &[&str], layout: Layout, pool: &str) -> [Option<Digest>; 2] {
    let stage = &mut Stage::new(nodes, layout, &[("pools/web.yaml", pool)]).unwrap();
    for (name, initial) in nodes.iter().zip(*b"abc") {
        stage.cluster.install(name, earlier);
        serve(stage.cluster.segment.node(name).host(), initial).unwrap();
    }
    start_up(stage);
    let (began, connections) = (now(), open(stage));
    assert_eq!(connections.report().by_server.len(), nodes.len(), "each node has some");
    stage.client.mark();
    let before = stage.cluster.status(nodes[0]).unwrap().digest;
    for name in nodes {
        all_may_stop(stage);
        assert!(stage.cluster.stop_daemon(name).unwrap().success(), "{}", stage.logs());
        for other in nodes.iter().filter(|other| *other != name) {
            let may_stop = || stage.cluster.ask(other, &["may-stop"]).unwrap().status.success();
            assert!(within(PATIENCE, || !may_stop()), "{other} may stop while {name} is away");
        }
        stage.cluster.install(name, BINARY.as_ref());
        stage.cluster.start(name).unwrap();
        settle(stage);
        go_on(stage, name, &[&connections]);
        no_loss(stage);
        assert!(!stage.logs().contains("RV0403"), "{}", stage.logs());
    }
    let after = stage.cluster.status(nodes[0]).unwrap().digest;
    all_may_stop(stage);
    restart_with(stage, nodes[0], earlier);
    resume_and_settle(stage);
    stage.watch();
    go_on(stage, "one node back", &[&connections]);
    no_loss(stage);
    one_owner(stage, began);
    [before, after]
}

/// Each node asks with its own binary.
fn all_may_stop(stage: &Stage) {
    for name in stage.names() {
        stage.command(&name, &["may-stop", "--wait"]).unwrap();
    }
}

fn assert_upgrades(nodes: &[&str], layout: Layout, pool: &str) {
    let Some(earlier) = last_release() else { return };
    let [before, after] = upgrade_from(&earlier, nodes, layout, pool);
    assert_eq!(before, after);
}

#[test]
#[ignore = "long: takes about 20 s"]
fn connections_survive_a_rolling_upgrade() {
    in_a_lab(|| assert_upgrades(&NODES, Layout::default(), WEB));
}

#[test]
#[ignore = "long: takes about 20 s"]
fn available_pair_survives_a_rolling_upgrade() {
    in_a_lab(|| {
        let pool = format!("{WEB}  partition: available\n");
        assert_upgrades(&NODES[..2], Layout::default(), &pool);
    });
}

#[test]
#[ignore = "long: takes about 30 s"]
fn strict_pair_survives_a_rolling_upgrade() {
    in_a_lab(|| {
        let layout = Layout { cluster: "  tieBreaker: git\n".to_owned(), ..Layout::default() };
        assert_upgrades(&NODES[..2], layout, WEB);
    });
}

/// Waits until these nodes know that they are the voters.
fn voters_become(stage: &mut Stage, voters: &[&str]) {
    for name in voters {
        let is_reached = |status: &Snapshot| {
            let view = status.view.as_ref().filter(|_| status.settled_voters.is_some());
            view.is_some_and(|view| {
                view.voters.iter().map(NodeName::as_str).eq(voters.iter().copied())
            })
        };
        let status = stage.cluster.wait_status(name, PATIENCE, is_reached);
        assert!(status.is_some(), "{name} lacks the voters {voters:?}: {}", stage.logs());
    }
}

/// Each build proposes voters to the other one. The nodes take turns by name, and the first one is
/// upgraded first.
#[test]
#[ignore = "long: takes about 30 s"]
fn voters_change_during_a_rolling_upgrade() {
    in_a_lab(|| {
        let Some(earlier) = last_release() else { return };
        let stage = &mut Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        NODES.iter().for_each(|name| stage.cluster.install(name, &earlier));
        start_up(stage);
        let began = now();
        stage.client.mark();
        restart_with(stage, NODES[0], BINARY.as_ref());
        settle(stage);
        for leaver in [NODES[2], NODES[0]] {
            let path = format!("nodes/{leaver}.yaml");
            let manifests = BTreeMap::from_iter(stage.cluster.base_manifests());
            let others: Vec<&str> = NODES.into_iter().filter(|name| *name != leaver).collect();
            stage.push("Remove a node", &[(&path, "")], NODES[1]).unwrap();
            voters_become(stage, &others);
            stage.push("Add it again", &[(&path, &manifests[&path])], NODES[1]).unwrap();
            stage.command(leaver, &["reconcile"]).unwrap();
            voters_become(stage, &NODES);
            resume_and_settle(stage);
        }
        for name in &NODES[1..] {
            all_may_stop(stage);
            restart_with(stage, name, BINARY.as_ref());
            resume_and_settle(stage);
        }
        no_loss(stage);
        one_owner(stage, began);
    });
}

/// Stops all nodes, and starts them with this build.
pub(crate) fn upgrade_all_at_once(stage: &mut Stage) {
    for name in NODES {
        assert!(stage.cluster.stop_daemon(name).unwrap().success(), "{}", stage.logs());
        stage.cluster.install(name, BINARY.as_ref());
    }
    for name in NODES {
        stage.cluster.start(name).unwrap();
    }
    resume_and_settle(stage);
}

/// A check fails everywhere, so the nodes of both builds claim the pool, each by its own rules.
#[test]
#[ignore = "long: takes about 20 s"]
fn failing_pool_survives_a_rolling_upgrade() {
    in_a_lab(|| {
        let Some(earlier) = last_release() else { return };
        let stage = &mut Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        NODES.iter().for_each(|name| stage.cluster.install(name, &earlier));
        start_up(stage);
        let began = now();
        declare(stage, "{tcp: \"node:5432\", fall: 1, rise: 1}");
        let upgrades = NODES.map(|name| (name, Path::new(BINARY)));
        for (name, binary) in upgrades.into_iter().chain([(NODES[0], &*earlier)]) {
            restart_with(stage, name, binary);
            let is_served = |status: &Snapshot| {
                let are_alive =
                    status.members.iter().all(|member| member.state == MemberState::Alive);
                are_alive
                    && !status.vips.is_empty()
                    && status.vips.iter().all(|vip| vip.state == VipState::Held)
            };
            assert!(
                stage.cluster.wait_status(name, PATIENCE, is_served).is_some(),
                "{name}: {}",
                stage.logs()
            );
        }
        one_owner(stage, began);
    });
}

#[test]
#[ignore = "long: takes about 20 s"]
fn connections_survive_a_rolling_restart() {
    in_a_lab(|| _ = upgrade_from(BINARY.as_ref(), &NODES, Layout::default(), WEB));
}

/// The VIPs have just left edge-b, so its goodbye still names it as a holder. The owner sends it a
/// copy of each packet of edge-c's connections. These are busy, so that a packet falls into each
/// step of the stop.
fn stop_after_a_move(attach: &str) {
    let stage = &mut served(attach, "");
    for name in ["edge-a", "edge-b"] {
        stage.command(name, &["drain"]).unwrap();
    }
    moved_to(stage, "edge-c");
    let vips = stage.vips();
    let connect = move || {
        vips.into_iter().map(|vip| TcpStream::connect((vip, PORT)).unwrap()).collect::<Vec<_>>()
    };
    let mut streams = stage.cluster.segment.client().run(connect);
    stage.command("edge-b", &["resume"]).unwrap();
    moved_to(stage, "edge-b");
    let is_over = AtomicBool::new(false);
    let talked = std::thread::scope(|scope| {
        let talker = scope.spawn(|| -> std::io::Result<()> {
            let limit = now() + PATIENCE;
            while !is_over.load(Ordering::Relaxed) && now() < limit {
                for stream in &mut streams {
                    stream.set_read_timeout(Some(PATIENCE))?;
                    stream.write_all(b"x")?;
                    stream.read_exact(&mut [0])?;
                }
                std::thread::sleep(Duration::from_micros(500));
            }
            Ok(())
        });
        stage.command("edge-a", &["resume"]).unwrap();
        let mac = stage.mac("edge-a");
        assert!(
            stage
                .bystander
                .wait(PATIENCE, |who| who.len() == 2 && who.values().all(|at| *at == mac))
                .is_some()
        );
        assert!(stage.cluster.stop_daemon("edge-b").unwrap().success());
        stage.watch();
        is_over.store(true, Ordering::Relaxed);
        talker.join().unwrap()
    });
    assert!(talked.is_ok(), "{talked:?}\n{}", stage.logs());
    assert_eq!(on(stage, "edge-b", "lo"), [].into(), "its own programs must reach the owner");
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn stopping_node_resets_no_foreign_connection() {
    in_a_patient_lab(|| stop_after_a_move("interface"));
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn stopping_node_on_loopback_resets_none() {
    in_a_patient_lab(|| stop_after_a_move("loopback"));
}

/// Another program's route still accepts the copies after the daemon has removed everything of its
/// own.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn stopping_node_without_addresses_resets_none() {
    in_a_patient_lab(|| stop_after_a_move("none"));
}
