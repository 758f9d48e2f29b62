//! The cleanup helper, and deaths of its parent.

use std::io::{BufRead, BufReader, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rendezvip_agent::host::connections::Connections;
use rendezvip_agent::host::fence::Fence;
use rendezvip_agent::host::lifecycle::cleanup::{CleanupHelper, CleanupState, Goodbye};
use rendezvip_agent::host::netlink::device::Device;
use rendezvip_agent::host::netlink::{Edit, Netlink};
use rendezvip_types::name::InterfaceName;

use crate::needs;
use crate::support::namespace::{host, role, veth, vip, vips, within};

const BINARY: &str = env!("CARGO_BIN_EXE_rendezvip");

/// A minimal daemon in its own process. It holds two VIPs with a long lease, and has a cleanup
/// helper. Its goodbye goes to `port`.
pub(crate) fn daemon(port: u16, orderly: bool) {
    let interface = nix::net::if_::if_nametoindex("va").unwrap();
    let vips = [vip("10.99.0.100"), vip("fd99::100")];
    let mut fence = Fence::open().unwrap();
    fence.interfaces(&[Device::named(InterfaceName::new("va").unwrap())]).unwrap();
    fence.follow(&host(&vips, &vips, Duration::from_secs(600))).unwrap();
    let mut netlink = Netlink::open().unwrap();
    assert_eq!(netlink.apply(&vips.map(|vip| Edit::Add { vip, interface })), []);
    assert_eq!(netlink.apply(&[Edit::Linger(vip("10.99.0.101"))]), []);
    let cleanup = CleanupHelper::spawn_from(Path::new(BINARY)).unwrap();
    let goodbye = |words: &[u8]| CleanupState {
        from: IpAddr::V4(Ipv4Addr::LOCALHOST),
        goodbyes: vec![Goodbye {
            to: (Ipv4Addr::LOCALHOST, port).into(),
            datagram: words.to_vec(),
        }],
    };
    cleanup.update(&goodbye(b"older")).unwrap();
    cleanup.update(&goodbye(b"goodbye")).unwrap();
    // The cleanup helper opens its sockets before it reads its first message. If it dies earlier,
    // only the lease silences the node.
    std::thread::sleep(Duration::from_millis(300));
    println!("ready");
    if orderly {
        cleanup.dismiss().unwrap();
        println!("dismissed");
    }
    std::thread::sleep(Duration::from_secs(60));
}

struct Scene {
    netlink: Netlink,
    peer: UdpSocket,
    daemon: Child,
    lines: std::io::Lines<BufReader<std::process::ChildStdout>>,
}

fn scene(orderly: bool) -> Scene {
    veth();
    let peer = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = peer.local_addr().unwrap().port();
    let mut daemon: Child = Command::new(std::env::current_exe().unwrap())
        .args(["support::roles::daemon", "--exact", "--nocapture", "--test-threads=1"])
        .envs(role(&format!("{port} {orderly}")))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(daemon.stdout.take().unwrap()).lines();
    assert!(lines.by_ref().map_while(Result::ok).any(|line| line.ends_with("ready")));
    Scene { netlink: Netlink::open().unwrap(), peer, daemon, lines }
}

impl Scene {
    fn ours(&mut self) -> usize {
        let edits = self.netlink.edits_to(&[]).unwrap();
        edits.len()
    }

    fn said(&self, patience: Duration) -> Option<Vec<u8>> {
        self.peer.set_read_timeout(Some(patience)).unwrap();
        let mut bytes = [0; 100];
        match self.peer.recv(&mut bytes) {
            Ok(length) => Some(bytes[..length].to_vec()),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                None
            }
            Err(error) => panic!("{error}"),
        }
    }
}

/// Starts a cleanup helper, and makes it believe that its daemon has died.
fn await_goodbye_of_new_helper() {
    let peer = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let cleanup = CleanupHelper::spawn_from(Path::new(BINARY)).unwrap();
    let goodbye = Goodbye { to: peer.local_addr().unwrap(), datagram: b"goodbye".to_vec() };
    cleanup
        .update(&CleanupState { from: Ipv4Addr::LOCALHOST.into(), goodbyes: vec![goodbye] })
        .unwrap();
    drop(cleanup);
    peer.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    assert_eq!(peer.recv(&mut [0; 100]).unwrap(), 7);
}

fn has_tables(nft: &Path) -> bool {
    let tables = Command::new(nft).args(["list", "tables"]).output().unwrap();
    String::from_utf8_lossy(&tables.stdout).contains("rendezvip-connections")
}

fn await_removal_of_tables(nft: &Path) {
    let start = Instant::now();
    while has_tables(nft) {
        assert!(start.elapsed() < Duration::from_secs(5), "the tables are still there");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn killed_daemon_leaves_nothing_behind() {
    within(|| {
        let mut scene = scene(false);
        assert_eq!(scene.ours(), 3);
        let death = Instant::now();
        scene.daemon.kill().unwrap();
        assert_eq!(scene.said(Duration::from_secs(2)).as_deref(), Some(&b"goodbye"[..]));
        let goodbye = death.elapsed();
        while scene.ours() > 0 {
            assert!(death.elapsed() < Duration::from_secs(2), "leftovers");
        }
        println!("goodbye after {goodbye:?}, clean after {:?}", death.elapsed());
        scene.daemon.wait().unwrap();
        // The fence is closed and has no owner, so the next daemon can take it over.
        let fence = Fence::open().unwrap();
        assert_eq!(fence.guarded().count(), 2);
    });
}

/// They would drop new clients of an earlier release, which does not know them.
#[test]
fn helper_removes_tables_of_connections() {
    within(|| {
        let Some(nft) = needs::program("nftables", "nft") else { return };
        drop(Connections::open([vip("10.99.0.100"), vip("fd99::100")].into()).unwrap());
        assert!(has_tables(&nft));
        drop(CleanupHelper::spawn_from(Path::new(BINARY)).unwrap());
        await_removal_of_tables(&nft);
    });
}

/// The kernel closes the sockets of a dead daemon one at a time, and that of the fence first.
#[test]
fn helper_waits_for_tables_of_connections() {
    within(|| {
        let Some(nft) = needs::program("nftables", "nft") else { return };
        veth();
        let tables = Connections::open([vip("10.99.0.100"), vip("fd99::100")].into()).unwrap();
        await_goodbye_of_new_helper();
        std::thread::sleep(Duration::from_millis(500));
        drop(tables);
        await_removal_of_tables(&nft);
    });
}

#[test]
fn helper_leaves_new_daemons_fence_alone() {
    within(|| {
        // The next daemon runs already. It owns the fence and has added an address.
        let interface = veth();
        let _fence = Fence::open().unwrap();
        let mut netlink = Netlink::open().unwrap();
        assert_eq!(netlink.apply(&[Edit::Add { vip: vip("10.99.0.100"), interface }]), []);
        let peer = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let cleanup = CleanupHelper::spawn_from(Path::new(BINARY)).unwrap();
        let goodbye = Goodbye { to: peer.local_addr().unwrap(), datagram: b"goodbye".to_vec() };
        cleanup
            .update(&CleanupState { from: Ipv4Addr::LOCALHOST.into(), goodbyes: vec![goodbye] })
            .unwrap();
        drop(cleanup);
        peer.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        assert!(peer.recv(&mut [0; 100]).is_err(), "a goodbye before the fence was closed");
        assert_eq!(netlink.snapshot().unwrap().ours().count(), 1);
    });
}

#[test]
fn helper_without_fence_cleans_first() {
    within(|| {
        let interface = veth();
        let mut netlink = Netlink::open().unwrap();
        let all: Vec<Edit> = vips(500).map(|vip| Edit::Add { vip, interface }).collect();
        assert_eq!(netlink.apply(&all), []);
        await_goodbye_of_new_helper();
        assert_eq!(netlink.snapshot().unwrap().ours().count(), 0);
    });
}

#[test]
fn dismissed_helper_changes_nothing() {
    within(|| {
        let mut scene = scene(true);
        assert!(scene.lines.by_ref().map_while(Result::ok).any(|line| line.ends_with("dismissed")));
        assert_eq!(scene.said(Duration::from_millis(200)), None);
        assert_eq!(scene.ours(), 3);
        scene.daemon.kill().unwrap();
        scene.daemon.wait().unwrap();
        assert_eq!(scene.said(Duration::from_millis(200)), None);
        assert_eq!(scene.ours(), 3, "no cleanup helper, no cleaning: the next daemon's first deed");
    });
}
