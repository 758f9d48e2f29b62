//! Open connections of a node that has several MAC addresses on the segment of its VIPs.

use rendezvip_lab::connections::serve;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use super::connections::{go_on, moved_to, open, pool};
use crate::in_a_patient_lab;
use crate::support::stages::{NODES, run, start_up};

/// keepalived's `use_vmac` creates such a macvlan, and turns IPv6 off on it. The successor must
/// pass the packets of open connections to the interface that carried the VIPs.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_survive_beside_a_macvlan() {
    in_a_patient_lab(|| {
        let pool = pool("interface", "");
        let stage =
            &mut Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", &pool)]).unwrap();
        let config = stage.cluster.config("edge-a");
        let any_interface =
            std::fs::read_to_string(&config).unwrap().replace(", interfaces: [eth0]", "");
        std::fs::write(config, any_interface).unwrap();
        start_up(stage);

        let [owner, successor] =
            ["edge-a", "edge-b"].map(|name| stage.cluster.segment.node(name).host());
        serve(owner, b'a').unwrap();
        run(owner, "ip link add name shim link eth0 address 00:00:00:00:00:01 type macvlan");
        owner.run(|| std::fs::write("/proc/sys/net/ipv6/conf/shim/disable_ipv6", "1")).unwrap();
        owner.run(|| std::fs::write("/proc/sys/net/ipv4/conf/shim/arp_ignore", "1")).unwrap();
        run(owner, "ip address add 10.99.0.150/32 dev shim");
        run(owner, "ip link set shim up");
        run(successor, "ip neighbour replace 10.99.0.150 lladdr 00:00:00:00:00:01 dev eth0");

        let connections = open(stage);
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        go_on(stage, "drain", &[&connections]);
    });
}
