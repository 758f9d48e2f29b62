//! Other software around a node: guests behind a bridge of the node, addresses of other programs,
//! switches that snoop MLD.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::in_a_patient_lab;
use crate::support::stages::{
    NODES, PATIENCE, WEB, every_mode, on, one_owner, run, settle, stage, within,
};

/// Frames of guests pass the ports of a bridge. The host's own frames pass the bridge itself.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn fence_lets_bridge_guests_pass() {
    in_a_patient_lab(|| {
        let mut stage = Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        // Without `interfaces`, all interfaces may carry VIPs.
        let config = stage.cluster.config("edge-c");
        let text = std::fs::read_to_string(&config).unwrap().replace(", interfaces: [eth0]", "");
        std::fs::write(&config, text).unwrap();
        stage.start_all().unwrap();
        settle(&mut stage);
        let host = stage.cluster.segment.node("edge-c").host();
        for line in [
            "link add br9 type bridge",
            "link add port type veth peer name guest",
            "link set port master br9",
        ] {
            run(host, &format!("ip {line}"));
        }
        let fence = || run(host, "nft list ruleset netdev");
        let right = |fence: &str| fence.contains("egress-br9") && !fence.contains("egress-port");
        assert!(within(Duration::from_secs(5), || right(&fence())), "{}", fence());
        run(host, "ip link set port nomaster");
        assert!(within(Duration::from_secs(5), || fence().contains("egress-port")), "{}", fence());
        // If the bridge may not carry VIPs, the fence is on its port, which the host's own frames
        // also pass.
        let host = stage.cluster.segment.node("edge-b").host();
        run(host, "ip link add br9 type bridge");
        run(host, "ip link set eth0 master br9");
        std::thread::sleep(Duration::from_secs(1));
        let fence = run(host, "nft list ruleset netdev");
        assert!(fence.contains("egress-eth0") && !fence.contains("egress-br9"), "{fence}");
    });
}

/// During a migration, one node still has the VIP of keepalived.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn vip_on_another_node_stays() {
    in_a_patient_lab(|| {
        let mut stage = Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        let wanted = stage.wanted().clone();
        let (vip, owner) = wanted.iter().find(|(vip, _)| vip.is_ipv4()).unwrap();
        let other = NODES.into_iter().find(|name| stage.mac(name) != *owner).unwrap();
        let has = stage.mac(other);
        run(stage.cluster.segment.node(other).host(), &format!("ip address add {vip}/32 dev eth0"));
        let start = now();
        stage.start_all().unwrap();
        let rest: BTreeSet<IpAddr> = wanted.keys().copied().filter(|one| one != vip).collect();
        let all = stage
            .bystander
            .wait(PATIENCE, |who| rest.iter().all(|vip| who.get(vip) == wanted.get(vip)));
        assert!(all.is_some(), "{}", stage.logs());
        std::thread::sleep(Duration::from_secs(4));
        assert_eq!(stage.claimed().get(vip), Some(&has), "{}", stage.logs());
        one_owner(&stage, start);
        run(stage.cluster.segment.node(other).host(), &format!("ip address del {vip}/32 dev eth0"));
        settle(&mut stage);
        // If the address returns, rendezvip leaves it there and reports it.
        run(stage.cluster.segment.node(other).host(), &format!("ip address add {vip}/32 dev eth0"));
        let told = stage.cluster.wait_status("edge-a", Duration::from_secs(5), |status| {
            let note = status
                .vips
                .iter()
                .find(|one| one.vip.address() == *vip)
                .and_then(|one| one.note.as_ref());
            note.is_some_and(|note| {
                note.message == format!("{other} has the address as well, and not by rendezvip")
            })
        });
        assert!(told.is_some(), "{:?}", stage.cluster.status("edge-a").map(|it| it.vips));
    });
}

/// The migration plan of `rendezvip import`: the nodes start without VIPs, the pool is committed
/// while keepalived has its address, and the address finally returns to keepalived.
#[test]
#[ignore = "long: takes about 25 s"]
fn pool_moves_from_keepalived_and_back() {
    in_a_patient_lab(|| {
        let mut stage = Stage::new(&NODES, Layout::default(), &[]).unwrap();
        stage.start_all().unwrap();
        settle(&mut stage);
        let vip: IpAddr = "10.99.0.100".parse().unwrap();
        let master = |stage: &Stage, verb: &str| {
            run(
                stage.cluster.segment.node("edge-a").host(),
                &format!("ip address {verb} {vip}/32 dev eth0"),
            );
        };
        master(&stage, "add");
        let start = now();
        let pool = format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec: {{activeActive: true, addresses: [{vip}], prefer: [edge-b]}}\n"
        );
        stage.push("Add pool web", &[("pools/web.yaml", &pool)], "edge-a").unwrap();
        std::thread::sleep(Duration::from_secs(5));
        assert!(!on(&stage, "edge-b", "eth0").contains(&vip), "{}", stage.logs());
        master(&stage, "del");
        settle(&mut stage);
        one_owner(&stage, start);

        let base = stage.cluster.base_manifests();
        let (path, cluster) = base.iter().find(|(path, _)| path == "cluster.yaml").unwrap();
        let cluster = format!("{cluster}  allowEmpty: true\n");
        stage
            .push("Remove pool web", &[("pools/web.yaml", ""), (path, &cluster)], "edge-a")
            .unwrap();
        let gone = within(Duration::from_secs(10), || !on(&stage, "edge-b", "eth0").contains(&vip));
        assert!(gone, "{}", stage.logs());
        master(&stage, "add");
        // keepalived would announce the move. Here the neighbour forgets the old owner instead.
        run(stage.cluster.segment.client(), "ip neighbour flush dev eth0");
        stage.client.watch(&[vip].into());
        assert!(stage.client.answered(&[vip].into(), Duration::from_secs(5)), "{}", stage.logs());
        std::thread::sleep(Duration::from_secs(12));
        assert!(on(&stage, "edge-a", "eth0").contains(&vip), "{}", stage.logs());
    });
}

/// kube-proxy in IPVS mode has the address of every service on every node, on an interface without
/// ARP. Other programs leave such an interface up, and its subnets are narrower than that of the
/// segment.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn vips_of_kube_proxy_have_one_owner() {
    in_a_patient_lab(|| {
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec: {activeActive: true, addresses: \
                    [10.99.0.100-10.99.0.105], attach: none}\n";
        let mut stage = Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", pool)]).unwrap();
        for name in NODES {
            let config = stage.cluster.config(name);
            let any_interface =
                std::fs::read_to_string(&config).unwrap().replace(", interfaces: [eth0]", "");
            std::fs::write(config, any_interface).unwrap();
            let place = stage.cluster.segment.node(name).host();
            run(place, "ip link add kube-ipvs0 type veth peer name ipvs-peer");
            run(place, "ip link set ipvs-peer up arp off");
            run(place, "ip link set kube-ipvs0 up arp off");
            for vip in stage.vips() {
                run(place, &format!("ip address add {vip}/32 dev kube-ipvs0"));
            }
        }
        stage.start_all().unwrap();
        settle(&mut stage);
        // Until the daemons cover them every kernel answers.
        std::thread::sleep(Duration::from_secs(1));
        let settled = now();
        std::thread::sleep(Duration::from_secs(3));
        one_owner(&stage, settled);
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn renamed_interface_keeps_no_vip() {
    in_a_patient_lab(|| {
        let pool = format!("{WEB}  interfaces: [eth0]\n");
        let stage = stage(
            Layout { gossip_network: true, ..Layout::default() },
            &[("pools/web.yaml", &pool)],
        );
        let its = stage.vips_of("edge-b");
        assert_eq!(on(&stage, "edge-b", "eth0").intersection(&its).count(), its.len());
        run(stage.cluster.segment.node("edge-b").host(), "ip link set eth0 name lan0");
        let gone =
            within(Duration::from_secs(10), || on(&stage, "edge-b", "lan0").is_disjoint(&its));
        assert!(gone, "{:?}", on(&stage, "edge-b", "lan0"));
    });
}

/// Such a switch forwards solicitations only to ports that requested them by MLD (RFC 4541).
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn ipv6_vips_pass_snooping_switch() {
    in_a_patient_lab(|| {
        let stage = every_mode();
        let vips: BTreeSet<IpAddr> = stage.vips().into_iter().filter(IpAddr::is_ipv6).collect();
        let switch = stage.cluster.segment.switch();
        // The switch floods all ports until it has answers to its first queries: 1 s here, 10 s by
        // default.
        run(
            switch,
            "ip link set lan type bridge mcast_query_response_interval 100 mcast_snooping 1 mcast_querier 1",
        );
        std::thread::sleep(Duration::from_secs(3));
        stage.client.pause(true);
        run(stage.cluster.segment.client(), "ip -6 neighbour flush dev eth0");
        stage.client.mark();
        stage.client.pause(false);
        assert!(
            stage.client.answered(&vips, Duration::from_secs(3)),
            "{:?}",
            stage.client.report()
        );
    });
}
