//! Sockets, addresses and table entries that outlive a move harm no client, over IPv4 and IPv6.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::namespace::{BINARY, Host};
use rendezvip_stage::stage::Stage;
use socket2::{Domain, SockRef, Socket, Type};

use super::connections::{moved_to, open, pool};
use crate::hosts::drift::{logs, slow};
use crate::hosts::other_programs::note_of;
use crate::in_an_idle_lab;
use crate::kernel::fence::set_in;
use crate::kernel::rewrites::refused_daemon;
use crate::segment::routed_clients::behind;
use crate::support::privileges;
use crate::support::stages::{NODES, PATIENCE, await_status, on, run, start_up, within};

/// The port on which a test accepts connections itself.
pub(super) const PORT: u16 = 7010;

/// Three nodes with slow heartbeats and a service each. The first owns both VIPs.
pub(super) fn calm_cluster(pool: &str) -> Stage {
    calm_cluster_of(BINARY.as_ref(), pool)
}

pub(super) fn calm_cluster_of(binary: &Path, pool: &str) -> Stage {
    let mut stage = Stage::new(&NODES, slow(), &[("pools/web.yaml", pool)]).unwrap();
    for name in NODES {
        stage.cluster.install(name, binary);
    }
    start_up(&mut stage);
    stage.client.pause(true);
    for (name, initial) in NODES.into_iter().zip(*b"abc") {
        serve(host(&stage, name), initial).unwrap();
    }
    stage
}

fn host<'a>(stage: &'a Stage, name: &str) -> &'a Host {
    stage.cluster.segment.node(name).host()
}

/// Waits until the client's new connections reach this node at both VIPs.
#[track_caller]
fn wait_for_server(stage: &mut Stage, name: &str) {
    let initial = name.chars().next_back().unwrap();
    let is_reached = within(PATIENCE, || {
        let opened = OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 1);
        opened.is_ok_and(|connections| connections.report().by_server == [(initial, 2)].into())
    });
    assert!(is_reached, "the client does not reach {name}\n{}", stage.logs());
}

fn drain_first_node(stage: &mut Stage) {
    stage.command("edge-a", &["drain"]).unwrap();
    wait_for_server(stage, "edge-b");
}

/// Both ends of a connection.
pub(super) struct Session {
    pub client: TcpStream,
    pub server: TcpStream,
}

impl Session {
    pub(super) fn request(&mut self) -> io::Result<()> {
        self.client.write_all(b"?")?;
        self.server.read_exact(&mut [0])?;
        self.server.write_all(b"!")?;
        self.client.read_exact(&mut [0])
    }
}

/// Closes a socket with a reset.
fn abort(stream: TcpStream) {
    SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
}

fn connect(vip: IpAddr, own_port: u16) -> io::Result<TcpStream> {
    let any: IpAddr =
        if vip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let to = SocketAddr::new(vip, PORT);
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::new(any, own_port).into())?;
    socket.connect_timeout(&to.into(), PATIENCE)?;
    Ok(socket.into())
}

pub(super) fn open_sessions(stage: &Stage, owner: &str, ports: Range<u16>) -> Vec<Session> {
    open_sessions_from(stage, stage.cluster.segment.client(), owner, ports)
}

/// Connects to each VIP from each of these ports. `owner` must accept the connections.
fn open_sessions_from(stage: &Stage, from: &Host, owner: &str, ports: Range<u16>) -> Vec<Session> {
    let listener = host(stage, owner).run(|| TcpListener::bind(("::", PORT))).unwrap();
    let vips = stage.vips();
    let opened = from.run(move || -> io::Result<Vec<Session>> {
        let mut sessions = Vec::new();
        for port in ports {
            for vip in &vips {
                let client = connect(*vip, port)?;
                let (server, _) = listener.accept()?;
                client.set_read_timeout(Some(PATIENCE))?;
                server.set_read_timeout(Some(PATIENCE))?;
                sessions.push(Session { client, server });
            }
        }
        Ok(sessions)
    });
    opened.expect("the owner accepts new connections")
}

#[track_caller]
pub(super) fn assert_all_work(stage: &mut Stage, sessions: &mut [Session], requests: usize) {
    for number in 1..=requests {
        for session in &mut *sessions {
            let result = session.request();
            assert!(
                result.is_ok(),
                "request {number} on {:?}: {result:?}\n{}",
                session.client,
                stage.logs()
            );
        }
    }
}

pub(super) fn next_error(mut stream: &TcpStream) -> Option<ErrorKind> {
    stream.read(&mut [0]).err().map(|error| error.kind())
}

/// Whether this kernel lets programs close the sockets of others. Skips the test otherwise.
pub(super) fn can_close_sockets(stage: &Stage) -> bool {
    let _sessions = open_sessions(stage, "edge-a", 1_999..2_000);
    let closed = run(host(stage, "edge-a"), "ss -HtK dport = 1999");
    if closed.is_empty() {
        crate::needs::skip("needs a kernel with CONFIG_INET_DIAG_DESTROY");
    }
    !closed.is_empty()
}

/// A crash leaves sockets on the first node, half of them in `TIME_WAIT`. The client uses their
/// ports again while the VIPs are away.
#[test]
#[ignore = "long: takes about 20 s"]
fn stale_sockets_catch_no_connection() {
    const PORTS: Range<u16> = 2_000..2_250;
    in_an_idle_lab(|| {
        // 500 connections need more than the usual 1,024 descriptors.
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
        let stage = &mut calm_cluster(&pool("interface", ""));
        let mut open = open_sessions(stage, "edge-a", PORTS);
        for Session { client, server } in open.split_off(open.len() / 2) {
            drop(server);
            assert_eq!(next_error(&client), None);
        }
        stage.cluster.kill_daemon("edge-a").unwrap();
        wait_for_server(stage, "edge-b");
        let mut stale = Vec::new();
        for Session { client, server } in open {
            abort(client);
            stale.push(server);
        }
        let mut sessions = open_sessions(stage, "edge-b", PORTS);

        stage.cluster.start("edge-a").unwrap();
        stage.resume_all(PATIENCE).unwrap();
        wait_for_server(stage, "edge-a");
        assert_all_work(stage, &mut sessions, 3);
        // A stale socket sends data just before the client, so both would repeat it in step.
        for (mut server, session) in stale.iter().zip(sessions.chunks_mut(1)) {
            server.write_all(b"stale").unwrap();
            assert_all_work(stage, session, 2);
        }
    });
}

/// Once the set is full, the former owner would get copies of all new traffic.
#[test]
fn closed_connections_leave_the_set() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&pool("interface", ""));
        let mut old = open_sessions(stage, "edge-a", 2_000..2_001);
        drain_first_node(stage);
        let endings: [fn(Session); 4] = [
            |session| drop(session.client),
            |session| drop(session.server),
            |session| abort(session.client),
            |session| abort(session.server),
        ];
        for (end, port) in endings.into_iter().zip(3_000..) {
            let mut sessions = open_sessions(stage, "edge-b", port..port + 1);
            assert_all_work(stage, &mut sessions, 2);
            assert_eq!(local_connections(stage, "edge-b"), [1, 1]);
            sessions.into_iter().for_each(end);
            assert!(within(PATIENCE, || local_connections(stage, "edge-b") == [0, 0]), "{port}");
        }
        assert_all_work(stage, &mut old, 2);
    });
}

/// The number of sessions that a node's tables count as its own, for IPv4 and IPv6.
fn local_connections(stage: &Stage, name: &str) -> [usize; 2] {
    ["ip", "ip6"].map(|family| {
        let ruleset = run(host(stage, name), &format!("nft list ruleset {family}"));
        set_in(&ruleset, "here").matches(&format!(". {PORT}")).count()
    })
}

/// The firewall allows five new connections, like `ufw limit`.
#[test]
fn old_session_exhausts_no_rate_limit() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&pool("interface", ""));
        for family in ["ip", "ip6"] {
            let next_owner = host(stage, "edge-b");
            let hook = "{ type filter hook input priority 0 ; }";
            let limit = format!("tcp dport {PORT} ct state new limit rate over 1/hour reject");
            run(next_owner, &format!("nft add table {family} firewall"));
            run(next_owner, &format!("nft add chain {family} firewall input {hook}"));
            run(next_owner, &format!("nft add rule {family} firewall input {limit}"));
        }
        let mut old = open_sessions(stage, "edge-a", 2_000..2_001);
        drain_first_node(stage);
        assert_all_work(stage, &mut old, 20);
        let mut new = open_sessions(stage, "edge-b", 3_000..3_001);
        assert_all_work(stage, &mut new, 2);
    });
}

/// The operator stops the daemon, and later the service.
#[test]
fn stopped_host_reaches_the_new_owner() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&pool("interface", ""));
        let mut sessions = open_sessions(stage, "edge-a", 2_000..2_001);
        assert!(stage.cluster.stop_daemon("edge-a").unwrap().success());
        wait_for_server(stage, "edge-b");
        while !sessions.is_empty() {
            assert_all_work(stage, &mut sessions, 2);
            sessions.pop();
            let has_left = within(PATIENCE, || on(stage, "edge-a", "lo").len() == sessions.len());
            assert!(has_left, "a VIP without connections stays\n{}", stage.logs());
        }
        let own = OpenConnections::open(host(stage, "edge-a"), stage.vips(), 1).unwrap();
        assert_eq!(own.report().by_server, [('b', 2)].into());

        if !privileges::allows_rewrites() {
            return privileges::skip(
                "the kernel refuses the rules by which nodes agree on a reset",
            );
        }
        // The owner still asks the stopped host before it resets a connection that nobody knows.
        let owner = host(stage, "edge-b");
        run(owner, "nft add table inet silence");
        run(owner, "nft add chain inet silence output { type filter hook output priority 0 ; }");
        run(owner, "nft add rule inet silence output tcp flags & (rst | ack) == (rst | ack) drop");
        for Session { mut client, server } in open_sessions(stage, "edge-b", 3_000..3_001) {
            abort(server);
            client.write_all(b"?").unwrap();
            assert_eq!(next_error(&client), Some(ErrorKind::ConnectionReset), "{client:?}");
        }
    });
}

/// The clients only wait for a reply, so no packet of theirs provokes a reset.
fn both_ends_close(attach: &str, fields: &str, move_away: fn(&mut Stage)) {
    let stage = &mut calm_cluster(&pool(attach, fields));
    if !can_close_sockets(stage) {
        return;
    }
    let sessions = open_sessions(stage, "edge-a", 2_000..2_005);
    let vips = stage.vips().into_iter();
    let _listeners: Vec<TcpListener> = host(stage, "edge-a")
        .run(|| vips.map(|vip| TcpListener::bind((vip, PORT)).unwrap()).collect());
    move_away(stage);
    for Session { client, server } in &sessions {
        assert_eq!(next_error(client), Some(ErrorKind::ConnectionReset), "{}", stage.logs());
        assert_eq!(next_error(server), Some(ErrorKind::ConnectionAborted));
    }
    let former_owner = host(stage, "edge-a");
    assert_eq!(run(former_owner, &format!("ss -Hlt sport = {PORT}")).lines().count(), 2);
    assert!(within(PATIENCE, || !run(former_owner, "nft list tables").contains("closing")));
    assert_eq!(run(former_owner, "ip route show table local proto 118"), "");
}

#[test]
fn drain_closes_single_instance_connections() {
    in_an_idle_lab(|| both_ends_close("interface", "  singleInstance: true\n", drain_first_node));
}

#[test]
fn stop_closes_single_instance_connections() {
    in_an_idle_lab(|| {
        both_ends_close("interface", "  singleInstance: true\n", |stage| {
            assert!(stage.cluster.stop_daemon("edge-a").unwrap().success());
        })
    });
}

#[test]
fn end_of_linger_closes_connections() {
    in_an_idle_lab(|| both_ends_close("interface", "  handover: {linger: 1s}\n", drain_first_node));
}

#[test]
#[ignore = "long: outlasts the node's poll of its host"]
fn kernel_that_cannot_close_is_no_problem() {
    in_an_idle_lab(|| {
        let Some(daemon) = refused_daemon("closing") else { return };
        let stage = &mut calm_cluster_of(&daemon, &pool("interface", "  handover: {linger: 0s}\n"));
        let _sessions = open_sessions(stage, "edge-a", 2_000..2_001);
        drain_first_node(stage);
        logs(stage, "edge-a", "CONFIG_INET_DIAG_DESTROY", 1);
        // The note of the drain would hide any other.
        stage.command("edge-a", &["resume"]).unwrap();
        let noted = stage.cluster.wait_status("edge-a", Duration::from_secs(7), |status| {
            note_of(status, "edge-a").contains("sockets")
        });
        assert!(noted.is_none(), "{noted:?}");
    });
}

/// The VIPs stay on `lo`, where the former owner's own programs and containers still reach them.
#[test]
fn local_connections_outlast_the_linger() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&pool("loopback", "  handover: {linger: 1s}\n"));
        if !can_close_sockets(stage) {
            return;
        }
        let remote = open_sessions(stage, "edge-a", 2_000..2_001);
        let mut local = open_sessions_from(stage, host(stage, "edge-a"), "edge-a", 3_000..3_001);
        let container = behind(host(stage, "edge-a"), "container", "box0", 70);
        local.extend(open_sessions_from(stage, &container, "edge-a", 4_000..4_001));
        drain_first_node(stage);
        for session in &remote {
            assert_eq!(next_error(&session.client), Some(ErrorKind::ConnectionReset));
        }
        assert_all_work(stage, &mut local, 2);
    });
}

/// No other node can take the VIPs, as during the upgrade of a primary's host.
#[test]
#[ignore = "long: takes about 20 s"]
fn restart_without_successor_closes_nothing() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&pool("interface", "  singleInstance: true\n"));
        for name in ["edge-b", "edge-c"] {
            stage.command(name, &["drain"]).unwrap();
        }
        for name in NODES {
            await_status(stage, name, |status| {
                status.members.iter().filter(|member| member.drained().is_some()).count() == 2
            });
        }
        let mut sessions = open_sessions(stage, "edge-a", 2_000..2_001);
        assert!(stage.cluster.stop_daemon("edge-a").unwrap().success());
        stage.cluster.start("edge-a").unwrap();
        assert_all_work(stage, &mut sessions, 2);
    });
}

/// The survivor loses its lease, and with it its share of the clients. Until it takes the VIPs, its
/// last view names the dead node as their owner.
#[test]
#[ignore = "long: takes about 15 s"]
fn lone_survivor_closes_nothing() {
    in_an_idle_lab(|| {
        let pool = pool("interface", "  partition: available\n  spread: flows\n")
            + "  handover: {linger: 0s}\n  failover: {patience: 0s}\n";
        let stage = &mut Stage::new(&NODES[..2], slow(), &[("pools/web.yaml", &pool)]).unwrap();
        start_up(stage);
        stage.client.pause(true);
        serve(host(stage, "edge-a"), b'a').unwrap();
        serve(host(stage, "edge-b"), b'b').unwrap();
        assert!(within(PATIENCE, || open(stage).report().by_server.len() == 2));
        let connections = open(stage);
        stage.cluster.segment.power_off("edge-a").unwrap();
        moved_to(stage, "edge-b");
        assert!(within(PATIENCE, || connections.report().unanswered == 0));
        let report = connections.report();
        assert_eq!(report.broken, report.by_server[&'a'], "{}", stage.logs());
    });
}
