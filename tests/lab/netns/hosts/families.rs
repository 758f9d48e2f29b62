//! The gossip port follows the address family of the Nodes, unless `gossip.bind` is set.

use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_lab::now;
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::routers::shell;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::note::Reason;

use crate::git::holds::members_have;
use crate::in_an_idle_lab;
use crate::support::stages::{
    NODES, PATIENCE, WEB, await_status, calm, no_moves, run, start_up, web, within,
};

const PAIR: [&str; 2] = ["edge-a", "edge-b"];
const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  \
                    activeActive: true\n  addresses: [\"fd99::100\"]\n  prefer: [edge-a]\n  partition: available\n";

/// The manifests of a cluster with this pool, in which the named Nodes have IPv6 addresses.
fn manifests(cluster: &Cluster, with_ipv6: &[&str], pool: &str) -> Vec<(String, String)> {
    let mut files = cluster.base_manifests();
    for name in with_ipv6 {
        let seat = cluster.segment.node(name).seat();
        for (_, text) in &mut files {
            *text = text.replace(&format!("{}:", seat.v4()), &format!("[{}]:", seat.v6()));
        }
    }
    files.push(("pools/web.yaml".to_owned(), pool.to_owned()));
    files
}

fn borrowed(files: &[(String, String)]) -> Vec<(&str, &str)> {
    files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect()
}

/// Hosts without any IPv4 address on their card. No daemon runs yet.
fn ipv6_only(names: &[&str]) -> Stage {
    let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
    let mut stage = Stage::with(Cluster::new(names, layout).unwrap()).unwrap();
    for node in stage.cluster.segment.nodes() {
        run(node.host(), "ip -4 address flush dev eth0");
    }
    let files = manifests(&stage.cluster, names, POOL);
    stage.push("Use IPv6", &borrowed(&files), None).unwrap();
    stage
}

fn listens_on_ipv6(stage: &Stage, name: &str) -> bool {
    run(stage.cluster.segment.node(name).host(), "ss -6 -Hlun").contains(":7847")
}

#[test]
fn pair_without_ipv4_fails_over() {
    in_an_idle_lab(|| {
        let stage = &mut ipv6_only(&PAIR);
        let first = stage.cluster.repository.tip("main").unwrap();
        start_up(stage);
        await_status(stage, "edge-b", |status| members_have(status, 2, first));

        // Only the cleanup helper's goodbye makes edge-a count as left.
        stage.cluster.kill_daemon("edge-a").unwrap();
        await_status(stage, "edge-b", |status| {
            status.members.iter().any(|member| member.state == MemberState::Left)
        });
        let vip: IpAddr = "fd99::100".parse().unwrap();
        let successor = stage.mac("edge-b");
        let moved = stage.bystander.wait(PATIENCE, |owners| owners.get(&vip) == Some(&successor));
        assert!(moved.is_some(), "{}", stage.logs());
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
    });
}

#[test]
fn explicit_bind_stays_and_is_named() {
    in_an_idle_lab(|| {
        let stage = &mut ipv6_only(&PAIR);
        for name in PAIR {
            let path = stage.cluster.config(name);
            let config = fs::read_to_string(&path).unwrap();
            fs::write(path, config.replace("gossip: {", "gossip: {bind: 0.0.0.0:7847, ")).unwrap();
        }
        stage.start_all().unwrap();
        await_status(stage, "edge-a", |status| {
            let me = status.member(&status.node);
            me.is_some_and(|me| me.has_note(&Reason::HeartbeatsBlocked))
        });
        assert!(!listens_on_ipv6(stage, "edge-a"));
        for command in [&["status"][..], &["doctor", "--for", "100ms"]] {
            let output = stage.cluster.ask("edge-a", command).unwrap();
            let words = String::from_utf8_lossy(&output.stdout);
            let text = words.split_whitespace().collect::<Vec<_>>().join(" ");
            let cause = "gossip.bind is 0.0.0.0:7847, but the Node edge-a has the IPv6 address";
            assert!(text.contains(cause) && text.contains("remove `gossip.bind`"), "{words}");
            assert!(!text.contains("firewall") && !text.contains("open the gossip"), "{words}");
        }
    });
}

/// The hosts have both families. One Node changes first, then all, and then all change back.
#[test]
#[ignore = "long: takes about 20 s"]
fn new_family_moves_no_vip() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        assert!(!listens_on_ipv6(stage, "edge-a"), "an IPv4 cluster opens no further port");
        let began = now();
        for with_ipv6 in [&NODES[..1], &NODES, &[]] {
            let files = manifests(&stage.cluster, with_ipv6, WEB);
            stage.push("Change the family", &borrowed(&files), "edge-b").unwrap();
            let commit = stage.cluster.repository.tip("main").unwrap();
            for name in NODES {
                await_status(stage, name, |status| members_have(status, 3, commit));
            }
            // Longer than a lease.
            std::thread::sleep(Duration::from_secs(3));
        }
        no_moves(stage, began);
        for name in NODES {
            let log = fs::read_to_string(stage.cluster.log(name)).unwrap();
            assert!(!log.contains("the lease expired"), "{log}");
        }
    });
}

/// Heartbeats must not depend on the former addresses, and must use the group of the new family.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn multicast_follows_the_family() {
    in_an_idle_lab(|| {
        let stage = &mut web();
        let files = manifests(&stage.cluster, &NODES, WEB);
        stage.push("Use IPv6", &borrowed(&files), "edge-b").unwrap();
        let commit = stage.cluster.repository.tip("main").unwrap();
        for name in NODES {
            await_status(stage, name, |status| members_have(status, 3, commit));
        }
        for node in stage.cluster.segment.nodes() {
            let rule = "meta nfproto ipv4 udp dport 7847 drop";
            let chain = format!("chain input {{ type filter hook input priority 0; {rule}; }}");
            shell(node.host(), &format!("nft 'table inet fault {{ {chain}; }}'")).unwrap();
        }
        std::thread::sleep(Duration::from_secs(3));
        let uses_multicast = || stage.total("rendezvip_multicast") == 3;
        assert!(within(PATIENCE, uses_multicast), "{}", stage.logs());
        await_status(stage, "edge-a", |status| members_have(status, 3, commit));
    });
}
