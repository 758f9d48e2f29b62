//! Planned changes of a running cluster: clients lose no probe, and only the planned VIPs move.
//!
//! The tests cover every attach mode, with IPv4 and IPv6. The client probes each VIP every 5 ms.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::OpenOptions;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::libc::O_NONBLOCK;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use rendezvip_agent::host::fence::Coverage;
use rendezvip_agent::segment::packet::PacketSocket;
use rendezvip_lab::link::Mac;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::segment::Segment;
use rendezvip_stage::stage::Stage;
use rendezvip_status::condition::ConditionType;
use rendezvip_status::snapshot::{Snapshot, VipState};
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::arp::{Operation, Repr};
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};

use crate::support::repeats::in_time;
use crate::support::stages::{
    NODES, PATIENCE, await_status, calm, every_mode, moves, no_loss, no_moves, one_owner,
    pool_of_every_mode, settle, start_up, terminate, web, within,
};
use crate::{in_a_lab, in_a_patient_lab, needs};

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn planned_moves_lose_no_probe() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let (start, mac) = (now(), stage.mac("edge-b"));
        stage.client.mark();
        stage.command("edge-b", &["drain"]).unwrap();
        let vips = stage.vips().len();
        let left = |who: &std::collections::BTreeMap<IpAddr, Mac>| {
            who.len() == vips && who.values().all(|owner| *owner != mac)
        };
        assert!(stage.bystander.wait(PATIENCE, left).is_some(), "{}", stage.logs());
        // An immediate return would look like two owners to the bystander.
        stage.watch();
        stage.command("edge-b", &["resume"]).unwrap();
        settle(&mut stage);
        stage.watch();
        no_loss(&mut stage);

        stage.client.mark();
        let mac = stage.mac("edge-c");
        let ended = stage.cluster.stop_daemon("edge-c").unwrap();
        assert!(ended.success(), "{ended}\n{}", stage.logs());
        let left = |who: &std::collections::BTreeMap<IpAddr, Mac>| {
            who.len() == vips && who.values().all(|owner| *owner != mac)
        };
        assert!(stage.bystander.wait(PATIENCE, left).is_some(), "{}", stage.logs());
        stage.watch();
        no_loss(&mut stage);
        assert_eq!(stage.cluster.on_interface("edge-c", &stage.vips()).unwrap(), BTreeSet::new());
        one_owner(&stage, start);
    });
}

/// Sends questions for a VIP until `is_over`, each from another MAC address. Returns the nodes that
/// answered each.
fn ask_often(
    vip: Ipv4Addr,
    own: Mac,
    is_over: &AtomicBool,
) -> BTreeMap<MacAddr, BTreeSet<MacAddr>> {
    let name = InterfaceName::new("eth0").unwrap();
    let mut socket = PacketSocket::open(
        &name,
        nix::net::if_::if_nametoindex("eth0").unwrap(),
        Coverage::AllFrames,
    )
    .unwrap();
    let mut answers: BTreeMap<MacAddr, BTreeSet<MacAddr>> = BTreeMap::new();
    for number in 0_u32.. {
        let [a, b, c, d] = number.to_be_bytes();
        let question = Repr {
            operation: Operation::Request,
            sender_mac: MacAddr([6, 0, a, b, c, d]),
            sender_ip: Ipv4Addr::UNSPECIFIED,
            target_mac: MacAddr::ZERO,
            target_ip: vip,
        };
        let frame = Frame {
            destination: MacAddr::BROADCAST,
            source: MacAddr(own),
            body: Body::Arp(question),
        };
        socket.send(&[frame.to_bytes()]).unwrap();
        while let Some(bytes) = socket.receive().unwrap() {
            // The bystander asks from this host as well, always with the same MAC address.
            if let Ok(Frame { body: Body::Arp(reply), .. }) = Frame::parse(bytes)
                && (reply.operation, reply.sender_ip) == (Operation::Reply, vip)
                && reply.target_mac != MacAddr(own)
            {
                answers.entry(reply.target_mac).or_default().insert(reply.sender_mac);
            }
        }
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        std::thread::sleep(Duration::from_micros(100));
    }
    answers
}

/// A question may wait in the socket of the next owner while the last one answers it.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn moving_vip_has_one_answer() {
    in_a_lab(|| {
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec: {activeActive: true, addresses: [10.99.0.121], \
                    attach: none, prefer: [edge-a, edge-b], failback: {after: 0s}}\n";
        let mut stage = Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", pool)]).unwrap();
        NODES.iter().for_each(|name| terminate(&stage, name));
        start_up(&mut stage);
        let is_over = Arc::new(AtomicBool::new(false));
        let answers = std::thread::scope(|scope| {
            let (place, is_over_too) = (stage.cluster.segment.bystander(), is_over.clone());
            let vip = Ipv4Addr::new(10, 99, 0, 121);
            let asker = scope.spawn(move || {
                place.run(move || ask_often(vip, Segment::bystander_mac(), &is_over_too))
            });
            for _ in 0..10 {
                for (order, owner) in [("drain", "edge-b"), ("resume", "edge-a")] {
                    stage.command("edge-a", &[order]).unwrap();
                    let mac = stage.mac(owner);
                    let moved = |who: &BTreeMap<IpAddr, Mac>| {
                        !who.is_empty() && who.values().all(|at| *at == mac)
                    };
                    assert!(
                        stage.bystander.wait(PATIENCE, moved).is_some(),
                        "{order} moves nothing"
                    );
                }
            }
            is_over.store(true, Ordering::Relaxed);
            asker.join().unwrap()
        });
        assert!(answers.len() > 200, "{} answers", answers.len());
        let doubles: Vec<_> = answers.values().filter(|nodes| nodes.len() > 1).collect();
        assert!(
            doubles.is_empty(),
            "{} of {} questions have two answers",
            doubles.len(),
            answers.len()
        );
    });
}

/// The event loop must not wait for the lock, for example to join a multicast group: a node that
/// takes or gives a VIP would lose its lease.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn held_rtnl_lock_costs_no_lease() {
    in_a_lab(|| {
        let Some(python) = needs::program("python3", "python3") else { return };
        let mut stage = every_mode();
        let mut program = Command::new(python);
        program
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/lab/netns/support/rtnl.py"))
            .args(["300", "100"]);
        program.stdout(Stdio::piped());
        let mut somebody = stage.cluster.segment.client().spawn(program).unwrap();
        let mut said = String::new();
        BufReader::new(somebody.stdout.take().unwrap()).read_line(&mut said).unwrap();
        // An unprivileged user may be unable to hold the lock. The moves are tested anyway.
        println!("the lock: {}", said.trim());
        let start = now();
        for name in NODES {
            stage.client.mark();
            for order in ["drain", "resume"] {
                stage.command(name, &[order]).unwrap();
                stage.watch();
            }
            settle(&mut stage);
            no_loss(&mut stage);
        }
        in_time!(start, stage.total("rendezvip_lapses_total") == 0, "{}", stage.logs());
        let _ = somebody.kill().and_then(|()| somebody.wait());
        one_owner(&stage, start);
    });
}

/// The manifest of a node, with `more` in its spec.
fn node(stage: &Stage, name: &str, more: &str) -> String {
    let address = stage.cluster.segment.node(name).seat().v4();
    format!(
        "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: \"{address}:7847\"{more}}}\n"
    )
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn manifest_changes_move_vips_as_planned() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        let changes = [
            ("Cordon edge-b", "nodes/edge-b.yaml", node(&stage, "edge-b", ", cordon: true")),
            ("Uncordon edge-b", "nodes/edge-b.yaml", node(&stage, "edge-b", "")),
            ("More for edge-a", "nodes/edge-a.yaml", node(&stage, "edge-a", ", weight: 4")),
            ("web to edge-c", "pools/web.yaml", pool_of_every_mode("web") + "  prefer: [edge-c]\n"),
        ];
        for (what, path, text) in changes {
            // Moves in quick succession would look like two owners to the bystander.
            stage.watch();
            let before = stage.wanted().clone();
            stage.client.mark();
            let changed = now();
            stage.push(what, &[(path, &text)], "edge-a").unwrap();
            settle(&mut stage);
            stage.watch();
            let goes =
                stage.wanted().iter().filter(|(vip, owner)| before.get(*vip) != Some(*owner));
            let expected: BTreeMap<IpAddr, usize> = goes.map(|(vip, _)| (*vip, 1)).collect();
            assert!(!expected.is_empty(), "{what} changes nothing");
            let moved = moves(&stage, changed);
            in_time!(
                changed,
                moved == expected,
                "{what}: {moved:?} instead of {expected:?}\n{}",
                stage.logs()
            );
            no_loss(&mut stage);
            // Nodes remember a foreign claim for longer than this.
            for name in NODES {
                let held =
                    |status: &Snapshot| status.vips.iter().all(|vip| vip.state == VipState::Held);
                let status = stage.cluster.wait_status(name, Duration::from_secs(5), held);
                assert!(
                    status.is_some(),
                    "{what}: {name} says {:?}",
                    stage.cluster.status(name).map(|it| it.vips)
                );
            }
        }
        one_owner(&stage, start);
    });
}

/// Datagrams carry the cluster's name, and the nodes load the commit one after the other.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn renamed_cluster_loses_no_probe() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        let base = stage.cluster.base_manifests();
        let (path, text) = &base[0];
        stage.client.mark();
        stage
            .push(
                "Rename the cluster",
                &[(path, &text.replace("name: lab", "name: prod"))],
                "edge-a",
            )
            .unwrap();
        let is_renamed =
            |status: &Snapshot| status.cluster.as_ref().is_some_and(|name| name.as_str() == "prod");
        for name in NODES {
            let status = stage.cluster.wait_status(name, Duration::from_secs(20), is_renamed);
            assert!(status.is_some(), "{name}\n{}", stage.logs());
        }
        std::thread::sleep(Duration::from_secs(1));
        no_loss(&mut stage);
        // A node that restarts knows the new name alone.
        stage.cluster.stop_daemon("edge-b").unwrap();
        stage.cluster.start("edge-b").unwrap();
        settle(&mut stage);
        one_owner(&stage, start);
    });
}

#[test]
#[ignore = "long: takes about 25 s"]
fn rolling_restart_loses_no_probe() {
    in_a_lab(|| {
        let mut stage = every_mode();
        let start = now();
        for name in NODES {
            stage.client.mark();
            // Including the node's own last claims.
            let (stopped, its) = (now().before(Duration::from_millis(200)), stage.vips_of(name));
            let ended = stage.cluster.stop_daemon(name).unwrap();
            assert!(ended.success(), "{ended}\n{}", stage.logs());
            stage.watch();
            stage.cluster.start(name).unwrap();
            settle(&mut stage);
            stage.watch();
            let there_and_back: BTreeMap<IpAddr, usize> =
                its.into_iter().map(|vip| (vip, 2)).collect();
            let moved = moves(&stage, stopped);
            in_time!(stopped, moved == there_and_back, "{name}: {moved:?}\n{}", stage.logs());
            no_loss(&mut stage);
        }
        one_owner(&stage, start);
    });
}

/// Each node must write the change to its disk before any may act on it. Leases are renewed
/// meanwhile.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn node_change_waits_for_hung_disks() {
    in_a_lab(|| {
        let mut stage = web();
        // It has no VIP that would have to move when it leaves.
        let witness = node(&stage, "edge-c", ", weight: 0");
        stage.push("edge-c only votes", &[("nodes/edge-c.yaml", &witness)], "edge-a").unwrap();
        settle(&mut stage);
        let folder = |name: &str| stage.cluster.segment.node(name).disk().join("state");
        let (phases, pipes) = (
            NODES.map(|name| folder(name).join("phase")),
            NODES.map(|name| folder(name).join("phase.new")),
        );
        let before = phases.each_ref().map(|phase| std::fs::read(phase).unwrap());
        // Opening a pipe for writing blocks until a reader opens it.
        pipes.iter().for_each(|pipe| mkfifo(pipe, Mode::S_IRWXU).unwrap());
        stage.client.mark();
        let changed = now();
        stage
            .push("Without edge-c", &[("nodes/edge-c.yaml", "# not declared\n")], "edge-a")
            .unwrap();
        std::thread::sleep(Duration::from_secs(5));
        no_moves(&mut stage, changed);
        no_loss(&mut stage);

        for pipe in &pipes {
            drop(OpenOptions::new().read(true).custom_flags(O_NONBLOCK).open(pipe).unwrap());
            std::fs::remove_file(pipe).unwrap();
        }
        let written = || {
            phases
                .iter()
                .zip(&before)
                .all(|(phase, before)| std::fs::read(phase).unwrap() != *before)
        };
        assert!(within(PATIENCE, written), "{}", stage.logs());
        stage.watch();
        no_loss(&mut stage);
        one_owner(&stage, changed);
    });
}

/// Growing is the hard part: the new majority needs the new nodes, which have no view yet.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn shrinking_and_growing_loses_no_probe() {
    in_a_lab(|| {
        let mut stage = web();
        let start = now();
        let nodes =
            ["edge-b", "edge-c"].map(|name| (format!("nodes/{name}.yaml"), node(&stage, name, "")));
        for (what, declared) in [("Only edge-a", false), ("All of them", true)] {
            let files = nodes
                .each_ref()
                .map(|(path, text)| (&**path, if declared { text } else { "# not declared\n" }));
            stage.client.mark();
            stage.push(what, &files, "edge-a").unwrap();
            settle(&mut stage);
            stage.watch();
            no_loss(&mut stage);
            if !declared {
                await_status(&mut stage, "edge-b", |status| {
                    status
                        .conditions
                        .iter()
                        .any(|one| one.kind == ConditionType::Ready && one.reason == "NotDeclared")
                });
            }
        }
        one_owner(&stage, start);
    });
}

/// Each commit makes a new view, in which the others report their VIPs a moment later. No VIP may
/// seem lost meanwhile.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn unrelated_commit_keeps_reported_owners() {
    in_a_patient_lab(|| {
        let mut stage = web();
        let owners = |status: Snapshot| -> BTreeMap<Vip, _> {
            status.vips.iter().map(|vip| (vip.vip, (vip.actual.clone(), vip.since))).collect()
        };
        let all_held =
            |status: &Snapshot| status.vips.iter().all(|vip| vip.state == VipState::Held);
        let before = owners(stage.cluster.wait_status("edge-a", PATIENCE, all_held).unwrap());
        let more = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: more}\nspec: {activeActive: true, addresses: [10.99.0.120]}\n";
        stage.push("Another pool", &[("pools/more.yaml", more)], "edge-a").unwrap();
        let start = now();
        while now().since(start) < Duration::from_secs(4) {
            let mut told = owners(stage.cluster.status("edge-a").unwrap());
            told.retain(|vip, _| before.contains_key(vip));
            assert_eq!(told, before, "{}", stage.logs());
            std::thread::sleep(Duration::from_millis(20));
        }
    });
}

#[test]
fn last_of_three_reports_missing_quorum() {
    in_a_patient_lab(|| {
        let mut stage = calm();
        for name in ["edge-b", "edge-c"] {
            stage.cluster.kill_daemon(name).unwrap();
        }
        let says_so = |status: &Snapshot| {
            let ready =
                status.conditions.iter().find(|condition| condition.kind == ConditionType::Ready);
            ready.is_some_and(|ready| ready.reason == "NoQuorum")
                && status.vips.iter().all(|vip| vip.state == VipState::Unowned)
        };
        let said = stage.cluster.wait_status("edge-a", PATIENCE, says_so);
        assert!(said.is_some(), "{:?}\n{}", stage.cluster.status("edge-a"), stage.logs());
    });
}
