//! An imported pair of stateful firewalls, whose script controls conntrackd. The outer network is
//! a documentation prefix, as in many test networks.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use rendezvip_lab::connections::serve;
use rendezvip_lab::link::Links;
use rendezvip_lab::namespace::{BINARY, Host, ROOT};
use rendezvip_stage::cluster::Cluster;
use rendezvip_stage::gateways;
use rendezvip_stage::routers::shell;

use crate::hosts::drift::slow;
use crate::support::routers::{PAIR, assert_echo, assert_owner, connect, start_pair};
use crate::support::stages::{PATIENCE, within};
use crate::{in_a_patient_lab, needs};

const KEEPALIVED: &str = include_str!("../../../cli/cases/keepalived/firewall/keepalived.conf");
const SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1));

/// Connects both firewalls to a server, and lets them translate to the outer VIP.
fn connect_outside(cluster: &Cluster) -> Host {
    let server = Host::new("server").unwrap();
    server.run(|| Links::open()?.bridge("wan")).unwrap();
    shell(&server, &format!("ip address add {SERVER}/24 dev wan")).unwrap();
    serve(&server, b's').unwrap();
    for (name, number) in PAIR.into_iter().zip(2..) {
        let node = cluster.segment.node(name).host();
        let network = node.network().try_clone().unwrap();
        let mac = [2, 0, 0, 0, 0x73, number];
        server.run(move || Links::open()?.veth(name, "wan0", mac, &network)).unwrap();
        shell(&server, &format!("ip link set {name} up master wan")).unwrap();
        let commands = format!(
            "ip link set wan0 up; ip address add 198.51.100.{number}/24 dev wan0
             sysctl -qw net.ipv4.ip_forward=1
             nft flush ruleset; sed s/10.99.0.107/198.51.100.10/ {ROOT}/{name}.nft | nft -f -
             sed -i /^allow:/d {}",
            cluster.config(name).display()
        );
        shell(node, &commands).unwrap();
    }
    shell(cluster.segment.client(), "ip route add default via 10.99.0.1").unwrap();
    server
}

/// Writes the user's script, imports the configuration, and returns the pool.
fn import(cluster: &Cluster, conntrackd: &Path) -> String {
    let [primary, backup] = gateways::scripts(conntrackd).unwrap();
    let text = format!(
        "#!/bin/sh\ncase $1 in primary) {} ;; backup) {} ;; esac\n",
        primary.display(),
        backup.display()
    );
    let script = format!("{ROOT}/primary-backup.sh");
    crate::executable::write(&script, text);
    let config = KEEPALIVED.replace("/etc/conntrackd", ROOT);
    fs::write(format!("{ROOT}/keepalived.conf"), config).unwrap();
    let import = format!("cd {ROOT}; {BINARY} import keepalived keepalived.conf --out out");
    shell(cluster.segment.client(), &import).unwrap();
    fs::read_to_string(format!("{ROOT}/out/pools/firewall.yaml")).unwrap()
}

/// Runs a command of the imported unit, because the lab has no systemd.
fn run_unit(cluster: &Cluster, name: &str, key: &str) {
    let path = format!("{ROOT}/out/hosts/{name}.conntrackd-primary-firewall");
    let unit = fs::read_to_string(format!("{path}.service")).unwrap();
    let command = unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix("=-"));
    let command = command.unwrap().replace("$$", "\\$");
    shell(cluster.segment.node(name).host(), &format!("set -a; . {path}.env; {command}")).unwrap();
}

#[test]
fn imported_firewall_keeps_its_connections() {
    in_a_patient_lab(|| {
        let Some(conntrackd) = needs::program("conntrackd", "conntrackd") else { return };
        let Some(nft) = needs::program("nftables", "nft") else { return };
        let mut cluster = Cluster::new(&PAIR, slow()).unwrap();
        gateways::start(&cluster.segment, &nft, Some(&conntrackd)).unwrap();
        let _server = connect_outside(&cluster);
        let pool = import(&cluster, &conntrackd);
        start_pair(&mut cluster, &pool);

        let open = connect(&cluster, SERVER);
        let copies = format!("conntrackd -C {ROOT}/edge-b.conf -e | grep ESTABLISHED");
        assert!(within(PATIENCE, || shell(cluster.segment.node("edge-b").host(), &copies).is_ok()));
        cluster.tell("edge-a", &["drain"]).unwrap();
        assert_owner(&cluster, "edge-b");
        assert_echo(&open);
        assert_echo(&connect(&cluster, SERVER));

        run_unit(&cluster, "edge-a", "ExecStop");
        run_unit(&cluster, "edge-b", "ExecStart");
        cluster.segment.power_off("edge-a").unwrap();
        assert_echo(&open);
    });
}
