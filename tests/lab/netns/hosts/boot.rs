//! Hosts that boot: the VIPs that other services bind then, and names that arrive late.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::process::{Child, Command};
use std::time::Duration;

use nix::unistd::sethostname;
use rendezvip_lab::link::mac_text;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::MemberState;

use crate::hosts::drift::logs;
use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, run, settle};

const WEB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n  addresses: \
                   [10.99.0.100-10.99.0.102, \"fd99::100\"]\n  attach: loopback\n";
const PORT: u16 = 8080;

/// Starts the daemon of a node and waits until it tells its service manager that it is ready
/// (sd_notify(3)).
fn start_until_ready(stage: &Stage, name: &str) -> Child {
    let node = stage.cluster.segment.node(name);
    let path = node.disk().join("notify");
    let _ = std::fs::remove_file(&path);
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_rendezvip"));
    command.arg("run").arg("--config").arg(stage.cluster.config(name)).env("NOTIFY_SOCKET", &path);
    let daemon = node.host().spawn(command).unwrap();
    let is_ready = || {
        let mut word = [0; 4096];
        let length = socket.recv(&mut word).expect("the daemon is ready in time");
        String::from_utf8_lossy(&word[..length]).contains("READY=1")
    };
    while !is_ready() {}
    daemon
}

/// Programs on a node listen on these addresses from now on.
fn bind(stage: &Stage, name: &str, vips: BTreeSet<IpAddr>) -> Vec<TcpListener> {
    stage.cluster.segment.node(name).host().run(move || {
        let bound =
            |vip| TcpListener::bind((vip, PORT)).unwrap_or_else(|error| panic!("{vip}: {error}"));
        vips.into_iter().map(bound).collect()
    })
}

/// A proxy with `After=rendezvip.service` fails for good if it cannot bind its addresses.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn proxy_binds_loopback_vips_after_power_failure() {
    in_a_patient_lab(|| {
        let mut stage = Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        let vips = stage.vips();
        let mut daemon = start_until_ready(&stage, "edge-a");
        drop(bind(&stage, "edge-a", vips.clone()));
        ["edge-b", "edge-c"].iter().for_each(|name| stage.cluster.start(name).unwrap());
        settle(&mut stage);

        NODES.iter().for_each(|name| stage.cluster.segment.power_off(name).unwrap());
        let _ = daemon.wait();
        // The git server is off as well.
        let repository = stage.cluster.repository.bare();
        std::fs::rename(repository, repository.with_extension("off")).unwrap();
        stage.cluster.segment.power_on("edge-a").unwrap();
        let start = now();
        let mut daemon = start_until_ready(&stage, "edge-a");
        let listeners = bind(&stage, "edge-a", vips.clone());

        // Without a majority the node answers for no VIP, and serves no client that still knows it
        // as the owner.
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!(stage.bystander.claims(start).len(), 0, "{:?}", stage.bystander.claims(start));
        let client = stage.cluster.segment.client();
        let mac = mac_text(stage.mac("edge-a"));
        for vip in vips.iter().filter(|vip| vip.is_ipv4()).copied() {
            run(client, &format!("ip neigh replace {vip} lladdr {mac} nud permanent dev eth0"));
            let connected = client.run(move || {
                TcpStream::connect_timeout(&SocketAddr::new(vip, PORT), Duration::from_millis(500))
            });
            assert_eq!(
                connected.map(drop).map_err(|error| error.kind()),
                Err(ErrorKind::TimedOut),
                "{vip}"
            );
        }
        drop(listeners);
        let _ = daemon.kill();
        let _ = daemon.wait();
    });
}

/// The host is called `localhost` until DHCP or cloud-init names it.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn late_host_name_becomes_the_nodes() {
    in_a_patient_lab(|| {
        let mut stage =
            Stage::new(&["edge-a"], Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        let config = stage.cluster.config("edge-a");
        let file = std::fs::read_to_string(&config).unwrap();
        std::fs::write(&config, file.replace("node: edge-a\n", "")).unwrap();
        let name = |stage: &Stage, name: &'static str| {
            stage.cluster.segment.node("edge-a").host().run(move || sethostname(name)).unwrap();
        };
        name(&stage, "localhost");
        stage.cluster.start("edge-a").unwrap();
        let unnamed = stage
            .cluster
            .wait_status("edge-a", PATIENCE, |status| status.node.as_str() == "localhost");
        assert!(unnamed.is_some(), "{}", stage.cluster.log_tail("edge-a"));
        name(&stage, "Edge-A");
        let named = stage.cluster.wait_status("edge-a", Duration::from_secs(10), |status| {
            let mut members = status.members.iter();
            status.node.as_str() == "edge-a"
                && members.all(|member| member.state == MemberState::Alive)
        });
        assert!(named.is_some(), "{}", stage.cluster.log_tail("edge-a"));
        assert_eq!(stage.cluster.ended("edge-a"), None, "a service manager sees the same process");

        // A node that is declared keeps its name, and its VIPs.
        name(&stage, "other");
        logs(&mut stage, "edge-a", "the host name changed", 1);
        std::thread::sleep(Duration::from_secs(2));
        assert_eq!(stage.cluster.status("edge-a").unwrap().node.as_str(), "edge-a");
        settle(&mut stage);
    });
}
