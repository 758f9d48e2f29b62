//! 20,000 connections, half of them over IPv6, outlive planned moves.

use std::fs::File;
use std::io;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{Sender, channel};

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rendezvip_lab::namespace::BINARY;
use rendezvip_stage::stage::Stage;

use super::connections::{moved_to, pool};
use super::leftovers::{Session, calm_cluster_of};
use super::upgrade::last_release;
use crate::in_an_idle_lab;
use crate::support::stages::{PATIENCE, await_status};

const CONNECTIONS: usize = 20_000;
/// Both ends of these connections fit the usual hard limit of 4,096 descriptors.
const GROUP_SIZE: usize = 2_000;

/// A thread with some of the connections. It has its own table of descriptors, because many hosts
/// allow no table with 40,000.
struct Group {
    orders: Sender<Sender<io::Result<()>>>,
}

impl Group {
    fn open(stage: &Stage, vip: IpAddr) -> Self {
        let segment = &stage.cluster.segment;
        let client = segment.client().network().try_clone().unwrap();
        let server = segment.node("edge-a").host().network().try_clone().unwrap();
        let (orders, inbox) = channel::<Sender<io::Result<()>>>();
        std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_FILES).unwrap();
            let mut sessions = connect(&client, &server, vip).unwrap();
            for result in inbox {
                result.send(sessions.iter_mut().try_for_each(Session::request)).unwrap();
            }
        });
        Self { orders }
    }

    /// Sends one request on each connection.
    fn request(&self) -> io::Result<()> {
        let (order, result) = channel();
        self.orders.send(order).unwrap();
        result.recv().unwrap()
    }
}

fn connect(client_network: &File, server_network: &File, vip: IpAddr) -> io::Result<Vec<Session>> {
    setns(server_network, CloneFlags::CLONE_NEWNET)?;
    let listener = TcpListener::bind(("::", 0))?;
    let port = listener.local_addr()?.port();
    setns(client_network, CloneFlags::CLONE_NEWNET)?;
    let mut sessions = Vec::new();
    for _ in 0..GROUP_SIZE {
        let client = TcpStream::connect((vip, port))?;
        let (server, _) = listener.accept()?;
        client.set_read_timeout(Some(PATIENCE))?;
        server.set_read_timeout(Some(PATIENCE))?;
        sessions.push(Session { client, server });
    }
    Ok(sessions)
}

/// A cluster whose first node has all connections.
fn busy_cluster(binary: &Path) -> (Stage, Vec<Group>) {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let mut stage = calm_cluster_of(binary, &pool("interface", ""));
    let mut groups = Vec::new();
    for vip in stage.vips().iter().cycle().take(CONNECTIONS / GROUP_SIZE) {
        let group = Group::open(&stage, *vip);
        group.request().unwrap();
        groups.push(group);
    }
    await_status(&mut stage, "edge-a", |status| status.members[0].connections == Some(CONNECTIONS));
    (stage, groups)
}

/// A request can get its reply although it provokes a reset, so each connection sends two.
#[track_caller]
fn assert_all_work_through(stage: &mut Stage, owner: &str, groups: &[Group]) {
    moved_to(stage, owner);
    for group in groups.iter().chain(groups) {
        let result = group.request();
        assert!(result.is_ok(), "through {owner}: {result:?}\n{}", stage.logs());
    }
}

#[test]
#[ignore = "long: takes about 20 s"]
fn many_connections_survive_a_drain() {
    in_an_idle_lab(|| {
        let (stage, groups) = &mut busy_cluster(BINARY.as_ref());
        for (command, owner) in [("drain", "edge-b"), ("resume", "edge-a")] {
            stage.command("edge-a", &[command]).unwrap();
            assert_all_work_through(stage, owner, groups);
        }
    });
}

fn upgrade(stage: &mut Stage, name: &str, groups: &[Group]) {
    assert!(stage.cluster.stop_daemon(name).unwrap().success());
    if name == "edge-a" {
        assert_all_work_through(stage, "edge-b", groups);
    }
    stage.cluster.install(name, BINARY.as_ref());
    stage.cluster.start(name).unwrap();
    stage.resume_all(PATIENCE).unwrap();
    assert_all_work_through(stage, "edge-a", groups);
}

/// First this build forwards to the earlier one, and later the earlier one to this build.
#[test]
#[ignore = "long: takes about 40 s"]
fn many_connections_survive_an_upgrade() {
    in_an_idle_lab(|| {
        let Some(earlier) = last_release() else { return };
        let (stage, groups) = &mut busy_cluster(&earlier);
        upgrade(stage, "edge-b", groups);
        stage.command("edge-a", &["drain"]).unwrap();
        assert_all_work_through(stage, "edge-b", groups);
        upgrade(stage, "edge-a", groups);
        for name in ["edge-b", "edge-a"] {
            stage.command(name, &["drain"]).unwrap();
        }
        assert_all_work_through(stage, "edge-c", groups);
        stage.resume_all(PATIENCE).unwrap();
        moved_to(stage, "edge-a");
        upgrade(stage, "edge-c", groups);
    });
}
