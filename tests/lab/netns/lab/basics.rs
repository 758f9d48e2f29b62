//! The lab itself, on which the other tests rely.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use ipnet::IpNet;
use rendezvip_lab::bystander::{self, Bystander};
use rendezvip_lab::client::Client;
use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::link::{Links, Mac};
use rendezvip_lab::now;
use rendezvip_lab::rehearsal::manifests::Input;
use rendezvip_lab::testbed::layout::Layout;
use rendezvip_lab::testbed::{Hosts as _, Namespaces};
use rendezvip_stage::segment::Segment;
use rendezvip_wire::ethernet::MacAddr;

use crate::support::stages::{PATIENCE, one_owner, run, web};
use crate::{Turn, in_a_lab, in_an_idle_lab, needs};

const SOON: Duration = Duration::from_secs(5);

fn vips() -> BTreeSet<IpAddr> {
    ["10.99.0.100", "fd99::100"].into_iter().map(|vip| vip.parse().unwrap()).collect()
}

/// Adds the addresses to a node without rendezvip.
fn put(segment: &Segment, node: &str) {
    segment.node(node).host().run(|| {
        let mut links = Links::open().unwrap();
        for vip in vips() {
            links.add_address("eth0", IpNet::from(vip)).unwrap();
        }
    });
}

fn take(segment: &Segment, node: &str) {
    segment.node(node).host().run(|| {
        let mut links = Links::open().unwrap();
        for vip in vips() {
            links.delete_address("eth0", IpNet::from(vip)).unwrap();
        }
    });
}

fn watchers(segment: &Segment) -> (Client, Bystander) {
    let client = Client::start(segment.client()).unwrap();
    let bystander =
        Bystander::start(segment.bystander(), "eth0", segment.bystander_addresses()).unwrap();
    client.watch(&vips());
    bystander.watch(&vips());
    (client, bystander)
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn client_and_bystander_measure_outages() {
    in_a_lab(|| {
        let segment = Segment::new(&["edge-a", "edge-b"], false).unwrap();
        put(&segment, "edge-a");
        let (client, bystander) = watchers(&segment);
        assert!(client.answered(&vips(), SOON), "{:?}", client.report());
        let a = segment.node("edge-a").seat().mac();
        assert!(
            bystander
                .wait(SOON, |who| who.len() == 2 && who.values().all(|mac| *mac == a))
                .is_some()
        );

        client.mark();
        let start = now();
        take(&segment, "edge-a");
        std::thread::sleep(Duration::from_millis(200));
        put(&segment, "edge-b");
        let b = segment.node("edge-b").seat().mac();
        assert!(
            bystander
                .wait(SOON, |who| who.len() == 2 && who.values().all(|mac| *mac == b))
                .is_some()
        );
        // Nothing announced the move, so the client still sends to the old node.
        let silence = client.report();
        assert!(
            silence.values().all(|one| one.ongoing && one.longest >= Duration::from_millis(190)),
            "{silence:?}"
        );
        assert_eq!(bystander.overlaps(start), []);
        for vip in vips() {
            bystander.send(&rendezvip_lab::frame::announcement(b, vip)).unwrap();
        }
        assert!(client.answered(&vips(), SOON), "{:?}", client.report());
        assert!(client.report().values().all(|one| !one.ongoing && one.lost > 30));
    });
}

/// The replies to the bystander must not tell the client where a VIP has gone. Otherwise the lab
/// would pass a cluster that announces nothing.
#[test]
fn bystander_does_not_help_the_client() {
    in_a_lab(|| {
        let desired = Input::Example.read().unwrap().load().desired.unwrap();
        let mut hosts =
            Namespaces::new(Layout::of(&desired, &Layout::default()), String::new()).unwrap();
        let mut change = |node: &str, edit: fn(&mut Links, &str, IpNet) -> std::io::Result<()>| {
            if hosts.machine(node).is_err() {
                hosts.power_on(node).unwrap();
            }
            hosts.machine(node).unwrap().namespace.run(move || {
                for vip in vips() {
                    edit(&mut Links::open().unwrap(), "eth0", vip.into()).unwrap();
                }
            });
            // The kernel keeps a new entry of its neighbour table for a second.
            std::thread::sleep(Duration::from_millis(1_200));
            (hosts.claimed().len(), hosts.served().len())
        };
        assert_eq!(change("edge-a", Links::add_address), (2, 2));
        change("edge-a", Links::delete_address);
        assert_eq!(change("edge-b", Links::add_address), (2, 0));
    });
}

/// edge-b gets the client's probes but cannot resolve the client, so its kernel holds the replies
/// back.
#[test]
fn waiting_replies_silence_no_other_host() {
    in_an_idle_lab(|| {
        let mut segment = Segment::new(&["edge-a", "edge-b"], false).unwrap();
        put(&segment, "edge-a");
        segment.lose("edge-b", Direction::Out, Frames::All, 100).unwrap();
        let seat = segment.node("edge-b").seat();
        let muted = BTreeSet::from([IpAddr::from(seat.v4()), seat.v6().into()]);
        for address in &muted {
            run(
                segment.client(),
                &format!("ip neighbour add {address} lladdr {} dev eth0", MacAddr(seat.mac())),
            );
        }
        let client = Client::start(segment.client()).unwrap();
        client.watch(&(&vips() | &muted));
        assert!(client.answered(&vips(), SOON), "{:?}", client.report());
        client.mark();
        // The kernel gives up on a neighbour after 3 s.
        std::thread::sleep(Duration::from_secs(3));
        let report = client.report();
        assert!(muted.iter().all(|address| report[address].ongoing), "{report:?}");
        assert!(vips().iter().all(|vip| report[vip].lost == 0), "{report:?}");
    });
}

#[test]
fn bystander_sees_two_owners() {
    in_a_lab(|| {
        let segment = Segment::new(&["edge-a", "edge-b"], false).unwrap();
        let (_client, bystander) = watchers(&segment);
        put(&segment, "edge-a");
        put(&segment, "edge-b");
        let start = now();
        let both = |segment: &Segment| {
            [segment.node("edge-a").seat().mac(), segment.node("edge-b").seat().mac()]
        };
        let claimed = || bystander.claims(start);
        let until = now() + SOON;
        while !both(&segment)
            .iter()
            .all(|mac| claimed().iter().filter(|one| one.claim.mac == *mac).count() > 5)
        {
            assert!(now() < until, "{:?}", claimed());
            std::thread::sleep(Duration::from_millis(20));
        }
        let found: BTreeSet<IpAddr> = bystander.overlaps(start).iter().map(|one| one.vip).collect();
        assert_eq!(found, vips());
    });
}

/// On a busy machine, a node may lose its VIPs and get them back a moment later.
#[test]
fn returning_vip_has_one_owner() {
    in_an_idle_lab(|| {
        let segment = Segment::new(&["edge-a", "edge-b"], false).unwrap();
        let (_client, bystander) = watchers(&segment);
        let start = now();
        for node in ["edge-a", "edge-b", "edge-a"] {
            put(&segment, node);
            let owner = segment.node(node).seat().mac();
            let answers = bystander.wait(SOON, |who| who.values().eq([&owner, &owner]));
            assert!(answers.is_some(), "{node} does not answer");
            take(&segment, node);
        }
        let interleaved = bystander::overlaps(&bystander.claims(start), now().since(start));
        assert_ne!(interleaved, [], "the order of the claims alone suggests two owners");
        assert_eq!(bystander.overlaps(start), []);
    });
}

/// The same with daemons: a node stalls just after its failback, so its peers take over again.
#[test]
#[ignore = "long: needs default heartbeats"]
fn stall_after_failback_has_one_owner() {
    in_a_lab(|| {
        let stage = web();
        let (mac, vips) = (stage.mac("edge-a"), stage.vips_of("edge-a"));
        let await_owner = |is_edge_a: bool| {
            let is_done = |who: &BTreeMap<IpAddr, Mac>| {
                vips.iter().all(|vip| who.get(vip).is_some_and(|at| (*at == mac) == is_edge_a))
            };
            assert!(stage.bystander.wait(PATIENCE, is_done).is_some());
        };
        stage.command("edge-a", &["drain"]).unwrap();
        await_owner(false);
        let start = now();
        stage.command("edge-a", &["resume"]).unwrap();
        await_owner(true);
        stage.cluster.segment.node("edge-a").host().stop_all().unwrap();
        await_owner(false);
        let claims = stage.bystander.claims(start);
        let interleaved = bystander::overlaps(&claims, bystander::WINDOW).len();
        println!("measured: {interleaved} claims of edge-a lie between two claims of a peer");
        one_owner(&stage, start);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn unplugged_and_dead_hosts_are_silent() {
    in_a_lab(|| {
        let mut segment = Segment::new(&["edge-a", "edge-b"], true).unwrap();
        put(&segment, "edge-a");
        let (client, _bystander) = watchers(&segment);
        assert!(client.answered(&vips(), SOON));
        segment.pull_cable("edge-a").unwrap();
        assert!(!client.answered(&vips(), Duration::from_millis(100)));
        segment.plug_cable("edge-a").unwrap();
        // The loss of the carrier does not remove IPv6 addresses.
        assert!(client.answered(&vips(), SOON), "{:?}", client.report());

        let mut sleeper = Command::new("sleep");
        sleeper.arg("1000");
        let mut child = segment.node("edge-a").host().spawn(sleeper).unwrap();
        segment.power_off("edge-a").unwrap();
        assert!(!child.wait().unwrap().success(), "a process outlived its host");
        assert!(!client.answered(&vips(), Duration::from_millis(100)));
        segment.power_on("edge-a").unwrap();
        assert!(
            !client.answered(&vips(), Duration::from_millis(100)),
            "a new boot remembers no address"
        );
        put(&segment, "edge-a");
        assert!(client.answered(&vips(), SOON), "{:?}", client.report());
        assert!(segment.counters("edge-a").unwrap().sent > 0);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn faults_drop_only_selected_frames() {
    in_a_lab(|| {
        let mut segment = Segment::new(&["edge-a", "edge-b"], false).unwrap();
        put(&segment, "edge-a");
        let (client, _bystander) = watchers(&segment);
        assert!(client.answered(&vips(), SOON));

        client.mark();
        segment.lose("edge-a", Direction::Out, Frames::All, 30).unwrap();
        std::thread::sleep(Duration::from_secs(2));
        let seen = client.report();
        segment.heal().unwrap();
        for one in seen.values() {
            let percent = one.lost * 100 / one.sent;
            assert!((15..45).contains(&percent), "{seen:?}");
        }

        // One way only: datagrams from edge-b to edge-a are lost, and those from edge-a to edge-b
        // arrive.
        let udp = |name: &str| {
            segment.node(name).host().run(|| {
                let socket = std::net::UdpSocket::bind("0.0.0.0:7847").unwrap();
                socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
                socket
            })
        };
        let (a, b) = (udp("edge-a"), udp("edge-b"));
        let heard = |from: &std::net::UdpSocket, to: &std::net::UdpSocket, address: &str| {
            from.send_to(b"x", (address, 7847)).unwrap();
            to.recv(&mut [0; 8]).is_ok()
        };
        assert!(heard(&b, &a, "10.99.0.10") && heard(&a, &b, "10.99.0.11"));
        segment.deafen("edge-a", "edge-b").unwrap();
        assert!(!heard(&b, &a, "10.99.0.10") && heard(&a, &b, "10.99.0.11"));
        segment.heal().unwrap();
        segment.lose("edge-a", Direction::Out, Frames::Udp(7847), 100).unwrap();
        assert!(heard(&b, &a, "10.99.0.10") && !heard(&a, &b, "10.99.0.11"));
        assert!(client.answered(&vips(), SOON), "only that port is lost");
        segment.heal().unwrap();
        segment.partition(&["edge-a"], &["edge-b"]).unwrap();
        assert!(!heard(&b, &a, "10.99.0.10") && !heard(&a, &b, "10.99.0.11"));
        assert!(client.answered(&vips(), SOON), "the client hears both halves");
    });
}

#[test]
fn signals_reach_one_node_only() {
    in_a_lab(|| {
        let segment = Segment::new(&["edge-a", "edge-b"], false).unwrap();
        let sleeper = || {
            let mut sleeper = Command::new("sleep");
            sleeper.arg("1000");
            sleeper
        };
        let mut here = segment.node("edge-a").host().spawn(sleeper()).unwrap();
        let mut there = segment.node("edge-b").host().spawn(sleeper()).unwrap();
        // A process stops and continues only when the scheduler next selects it.
        let becomes = |child: &std::process::Child, stopped: bool| {
            let until = now() + SOON;
            loop {
                let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap();
                if stat.rsplit(") ").next().unwrap().starts_with('T') == stopped {
                    return true;
                }
                if now() > until {
                    return false;
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        };
        segment.node("edge-a").host().stop_all().unwrap();
        assert!(becomes(&here, true) && becomes(&there, false));
        segment.node("edge-a").host().continue_all().unwrap();
        assert!(becomes(&here, false));
        segment.node("edge-a").host().kill_all().unwrap();
        assert!(!here.wait().unwrap().success());
        assert_eq!(there.try_wait().unwrap(), None);
        let hostname = segment.node("edge-b").host().output(Command::new("hostname")).unwrap();
        assert_eq!(String::from_utf8_lossy(&hostname.stdout).trim(), "edge-b");
    });
}

#[test]
fn killed_lab_leaves_no_process() {
    // A duration that no other process sleeps for.
    const MARK: &str = "86399.731";
    let _turn = Turn::take(Turn::HALF);
    let running = || {
        let commands = std::fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| {
            let command = std::fs::read(entry.path().join("cmdline")).ok()?;
            Some(String::from_utf8_lossy(&command).into_owned())
        });
        commands.filter(|command| command.starts_with("sleep") && command.contains(MARK)).count()
    };
    let mut lab = Command::new(env!("CARGO_BIN_EXE_rendezvip"))
        .args(["lab-enter", "--", "sleep", MARK])
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let until = now() + SOON;
    while running() == 0 {
        if lab.try_wait().unwrap().is_some() {
            let error = std::io::read_to_string(lab.stderr.take().unwrap()).unwrap();
            assert!(error.contains("error[RV0380]"), "{error}");
            return needs::skip(needs::NO_NAMESPACES);
        }
        assert!(now() < until, "it never ran");
        std::thread::sleep(Duration::from_millis(10));
    }
    lab.kill().unwrap();
    lab.wait().unwrap();
    while running() > 0 {
        assert!(now() < until + SOON, "a process outlived the lab");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn lab_killed_during_start_ends() {
    let _turn = Turn::take(Turn::HALF);
    for millis in 0..20 {
        let mut lab = Command::new(env!("CARGO_BIN_EXE_rendezvip"))
            .args(["lab-enter", "--", "sh", "-c", "sleep 1; echo it went on"])
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        std::thread::sleep(Duration::from_millis(millis));
        lab.kill().unwrap();
        // The pipe ends when no process has it open any more.
        let said = std::io::read_to_string(lab.stdout.take().unwrap()).unwrap();
        assert_eq!(said, "", "killed after {millis} ms");
        lab.wait().unwrap();
    }
}
