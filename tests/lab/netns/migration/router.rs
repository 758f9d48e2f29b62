//! An imported pair of routers, whose VIP is the only address on the uplink.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use rendezvip_lab::connections::serve;
use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_stage::cluster::Cluster;
use rendezvip_stage::routers::{self, SERVER};

use crate::hosts::drift::slow;
use crate::support::routers::{PAIR, assert_echo, assert_owner, connect, start_pair};
use crate::support::stages::{PATIENCE, run, within};
use crate::{in_a_patient_lab, needs};

const KEEPALIVED: &str = include_str!("../../../cli/cases/keepalived/router/keepalived.conf");

/// Imports the configuration, gives each node its checks and hooks, and returns the pool.
fn import(cluster: &Cluster) -> String {
    let directory = Path::new(ROOT).join("import");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("keepalived.conf"), KEEPALIVED).unwrap();
    let mut command = Command::new(BINARY);
    command.args(["import", "keepalived", "keepalived.conf", "--out", "out"]);
    let output = command.current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    for name in PAIR {
        let prefix = format!("{}/out/hosts/{name}.", directory.display());
        for hook in ["acquired", "released"] {
            fs::set_permissions(format!("{prefix}{hook}"), Permissions::from_mode(0o755)).unwrap();
        }
        let imported = fs::read_to_string(format!("{prefix}yaml")).unwrap();
        let programs = &imported[imported.find("\nchecks:").unwrap()..];
        let own = fs::read_to_string(cluster.config(name)).unwrap();
        fs::write(cluster.config(name), own + &programs.replace("/etc/rendezvip/", &prefix))
            .unwrap();
    }
    fs::read_to_string(directory.join("out/pools/router.yaml")).unwrap()
}

/// Waits until the hooks have given their route to this router alone.
#[track_caller]
fn assert_route_at(cluster: &Cluster, owner: &str) {
    for name in PAIR {
        let has_route = || run(cluster.segment.node(name).host(), "ip route").contains("proto 120");
        assert!(within(PATIENCE, || has_route() == (name == owner)), "{}", cluster.log_tail(name));
    }
}

#[test]
fn imported_router_keeps_its_connections() {
    in_a_patient_lab(|| {
        let Some(radvd) = needs::program("radvd", "radvd") else { return };
        let Some(_) = needs::program("nftables", "nft") else { return };
        let mut cluster = Cluster::new(&PAIR, slow()).unwrap();
        let provider = routers::connect(&cluster, &radvd, |text| text).unwrap();
        serve(&provider, b's').unwrap();
        // The standby reaches the internet through the owner, whose imported route goes first.
        for (name, peer) in [("edge-a", "10.99.0.11"), ("edge-b", "10.99.0.10")] {
            run(cluster.segment.node(name).host(), &format!("ip route add default via {peer}"));
        }
        let pool = import(&cluster);
        start_pair(&mut cluster, &pool);
        assert_route_at(&cluster, "edge-a");

        let open = connect(&cluster, SERVER[0]);
        cluster.tell("edge-a", &["drain"]).unwrap();
        assert_owner(&cluster, "edge-b");
        assert_route_at(&cluster, "edge-b");
        assert_echo(&open);
        assert_echo(&connect(&cluster, SERVER[0]));
        // ARP entries expire, and the provider ignores requests from the LAN's addresses.
        run(cluster.segment.node("edge-a").host(), "ip neighbour flush dev wan0");
        assert_echo(&open);
    });
}
