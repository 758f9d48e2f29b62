//! Clients that ask for a large status and read it slowly.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_status::snapshot::Snapshot;

use crate::in_an_idle_lab;
use crate::support::stages::PATIENCE;

const NODE: &str = "edge-a";
/// Their status is several times the buffers of a connection, which take about 600 kB.
const VIPS: usize = 16_384;
const READERS: usize = 40;

/// The resident memory of the daemon in bytes.
fn resident(cluster: &Cluster) -> usize {
    let status =
        fs::read_to_string(format!("/proc/{}/status", cluster.process(NODE).unwrap())).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    kib.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1_024
}

/// The node cannot serve the VIPs, so their status does not change.
#[test]
fn slow_readers_share_the_status() {
    in_an_idle_lab(|| {
        let layout = Layout { heartbeat: Some(Duration::from_secs(2)), ..Layout::default() };
        let mut cluster = Cluster::new(&[NODE], layout).unwrap();
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  \
                    activeActive: true\n  addresses: [10.99.64.0/18]\n  interfaces: [eth9]\n";
        let mut files = cluster.base_manifests();
        files.push(("web.yaml".to_owned(), pool.to_owned()));
        cluster
            .repository
            .push("Pools", &files.iter().map(|(path, text)| (&**path, &**text)).collect::<Vec<_>>())
            .unwrap();
        let host = cluster.segment.node(NODE).host();
        host.run(|| fs::write("/proc/sys/net/ipv4/tcp_wmem", "4096 16384 65536")).unwrap();
        cluster.start(NODE).unwrap();
        let status = cluster.wait_status(NODE, PATIENCE, |status| status.vips.len() == VIPS);
        let size = status.unwrap_or_else(|| panic!("{}", cluster.log_tail(NODE))).to_json().len();

        let before = resident(&cluster);
        let ask = || {
            let mut stream = TcpStream::connect("127.0.0.1:9747").unwrap();
            stream.write_all(b"GET /status HTTP/1.0\r\n\r\n").unwrap();
            stream.peek(&mut [0]).unwrap();
            stream
        };
        let readers: Vec<TcpStream> =
            (0..READERS).map(|_| cluster.segment.node(NODE).host().run(ask)).collect();
        let grown = resident(&cluster).saturating_sub(before);
        assert!(grown < READERS * size / 2, "{grown} bytes for a status of {size}");
        for mut reader in readers.into_iter().step_by(READERS - 1) {
            let mut reply = String::new();
            reader.read_to_string(&mut reply).unwrap();
            let status: Snapshot =
                serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap();
            assert_eq!(status.vips.len(), VIPS);
        }
    });
}
