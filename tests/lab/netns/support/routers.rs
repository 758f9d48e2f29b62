//! Starts a pair of routers, and tries connections through it.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use rendezvip_lab::connections::PORT;
use rendezvip_stage::cluster::Cluster;
use rendezvip_status::snapshot::Snapshot;

use super::stages::{PATIENCE, within};

pub(crate) const PAIR: [&str; 2] = ["edge-a", "edge-b"];

/// Pushes the pool, starts both nodes, and waits until edge-a has the VIPs.
pub(crate) fn start_pair(cluster: &mut Cluster, pool: &str) {
    let base = cluster.base_manifests();
    let mut files: Vec<(&str, &str)> =
        base.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
    files.push(("pools/router.yaml", pool));
    cluster.repository.push("Add the routers", &files).unwrap();
    for name in PAIR {
        cluster.start(name).unwrap();
    }
    assert_owner(cluster, "edge-a");
}

/// Waits until a node has all VIPs, and could hand them over. An available pool is served before
/// the nodes have met.
#[track_caller]
pub(crate) fn assert_owner(cluster: &Cluster, name: &str) {
    let is_owner = |status: &Snapshot| {
        status.view.as_ref().is_some_and(|view| view.established && view.members.len() == 2)
            && status.members.iter().all(|member| member.failing_checks.is_empty())
            && status.vips.iter().all(|vip| vip.actual.as_ref() == Some(&status.node))
    };
    assert!(cluster.wait_status(name, PATIENCE, is_owner).is_some(), "{}", cluster.log_tail(name));
}

/// Opens a connection from the client to the lab's server.
pub(crate) fn connect(cluster: &Cluster, server: IpAddr) -> TcpStream {
    let address = SocketAddr::new(server, PORT);
    let open = move || TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok();
    let mut stream = None;
    within(PATIENCE, || {
        stream = cluster.segment.client().run(open);
        stream.is_some()
    });
    let mut stream = stream.unwrap_or_else(|| panic!("the client cannot reach {server}"));
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.read_exact(&mut [0; 1]).unwrap();
    stream
}

#[track_caller]
pub(crate) fn assert_echo(mut stream: &TcpStream) {
    let echoed = stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0; 1]));
    assert!(echoed.is_ok(), "{stream:?}: {echoed:?}");
}
