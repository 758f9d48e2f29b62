//! Effects of other programs on a node's host: firewalls, Kubernetes, sysctls, clones of the whole
//! machine.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::namespace::ROOT;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::support::repeats::in_time;
use crate::support::stages::{
    NODES, PATIENCE, WEB, calm, no_loss, no_moves, on, one_owner, run, run_or_skip, settle,
    silent_at_most, stage, start_up, web, within,
};
use crate::{in_a_lab, in_a_patient_lab, in_an_idle_lab, needs};

/// The text of the status beside a node.
pub(crate) fn note_of(status: &Snapshot, node: &str) -> String {
    let member = status.members.iter().find(|one| one.node.as_str() == node);
    let note = member.and_then(|one| one.note.as_ref());
    note.map(|note| format!("{}: {}", note.reason, note.message)).unwrap_or_default()
}

/// Hardening guides and load balancers set `arp_ignore`. With 8, the kernel answers no ARP request
/// at all.
#[test]
#[ignore = "long: takes about 25 s"]
fn any_arp_ignore_leaves_vips_reachable() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let (start, owner) = (now(), "edge-a");
        let its = stage.vips_of(owner);
        assert!(its.iter().any(IpAddr::is_ipv4), "{its:?}");
        for value in ["1", "2", "3", "8"] {
            let namespace = stage.cluster.segment.node(owner).host();
            namespace
                .run(move || std::fs::write("/proc/sys/net/ipv4/conf/eth0/arp_ignore", value))
                .unwrap();
            // The daemon looks every 5 s.
            std::thread::sleep(Duration::from_secs(6));
            for guest in [stage.cluster.segment.client(), stage.cluster.segment.bystander()] {
                run(guest, "ip neighbour flush dev eth0");
            }
            let all = stage.bystander.wait(Duration::from_secs(5), |who| who == stage.wanted());
            assert!(all.is_some(), "arp_ignore={value}: {:?}\n{}", stage.claimed(), stage.logs());
            assert!(
                stage.client.answered(&its, Duration::from_secs(5)),
                "arp_ignore={value}: {:?}",
                stage.client.report()
            );
        }
        let told = |status: &Snapshot| {
            note_of(status, owner).starts_with("HostSetting: host setting: RV0322")
        };
        let status = stage.cluster.wait_status("edge-b", Duration::from_secs(5), told);
        assert!(status.is_some(), "{:?}", stage.cluster.status("edge-b").map(|it| it.members));
        one_owner(stage, start);
    });
}

/// A machine is cloned and its copy gets another address, but keeps its name and key.
#[test]
#[ignore = "long: takes about 15 s"]
fn clone_with_own_address_is_reported() {
    in_a_patient_lab(|| {
        const CLONE: &str = "clone";
        let names = ["edge-a", "edge-b", "edge-c", CLONE];
        let files = [("pools/web.yaml", WEB), ("nodes/clone.yaml", "")];
        let stage = &mut Stage::new(&names, Layout::default(), &files).unwrap();
        let config = stage.cluster.config(CLONE);
        let text = std::fs::read_to_string(&config).unwrap().replace("node: clone", "node: edge-a");
        std::fs::write(&config, text).unwrap();
        for name in NODES {
            stage.cluster.start(name).unwrap();
        }
        let wanted = stage.wanted().clone();
        assert!(stage.bystander.wait(PATIENCE, |who| *who == wanted).is_some(), "{}", stage.logs());
        stage.cluster.start(CLONE).unwrap();
        let told = |status: &Snapshot| {
            let note = note_of(status, "edge-a");
            note.starts_with("NameShared")
                && ["10.99.0.10", "10.99.0.13"].iter().all(|address| note.contains(address))
        };
        let status = stage.cluster.wait_status("edge-b", Duration::from_secs(20), told);
        assert!(
            status.is_some(),
            "{:?}\n{}",
            stage.cluster.status("edge-b").map(|it| it.members),
            stage.logs()
        );
        stage.cluster.stop_daemon(CLONE).unwrap();
        let forgotten = |status: &Snapshot| !note_of(status, "edge-a").starts_with("NameShared");
        assert!(stage.cluster.wait_status("edge-b", Duration::from_secs(20), forgotten).is_some());
    });
}

/// The addresses keep their node, and move from the interface to `lo` and back.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn changed_attach_loses_no_probe() {
    in_a_lab(|| {
        const ADDRESSES: &str = "[10.99.0.100-10.99.0.105, \"fd99::100-fd99::102\"]";
        let pool = |name: &str, attach: &str, addresses: &str| {
            format!(
                "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec:\n  activeActive: true\n  addresses: {addresses}\n  \
                 attach: {attach}\n"
            )
        };
        let on_interface = pool("web", "interface", ADDRESSES);
        let stage = &mut stage(Layout::default(), &[("pools/web.yaml", &on_interface)]);
        let start = now();
        for (round, attach) in ["loopback", "interface"].into_iter().cycle().take(6).enumerate() {
            stage.client.mark();
            let changed = now();
            stage
                .push(
                    attach,
                    &[("pools/web.yaml", &pool(&format!("web-{round}"), attach, ADDRESSES))],
                    "edge-a",
                )
                .unwrap();
            let (there, gone) = if attach == "interface" { ("eth0", "lo") } else { ("lo", "eth0") };
            let moved = within(Duration::from_secs(10), || {
                NODES.iter().all(|name| {
                    let its = stage.vips_of(name);
                    on(stage, name, there).is_superset(&its)
                        && on(stage, name, gone).is_disjoint(&its)
                })
            });
            assert!(moved, "{attach}\n{}", stage.logs());
            stage.watch();
            no_loss(stage);
            no_moves(stage, changed);
        }
        one_owner(stage, start);
    });
}

/// The file was saved under version 0.7.0, so nft loads the daemon's table.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn outdated_saved_table_is_reported() {
    in_a_patient_lab(|| {
        const FILE: &str = "/etc/nftables.conf";
        let Some(_) = needs::program("nftables", "nft") else { return };
        if !Path::new(FILE).exists() {
            return needs::skip(format_args!("needs nftables ({FILE})"));
        }
        let stage = &mut web();
        let owner = "edge-a";
        let place = stage.cluster.segment.node(owner).host();
        let saved = stage.cluster.segment.node(owner).disk().join("nftables.conf");
        std::fs::write(&saved, "table netdev rendezvip {\n}\n").unwrap();
        // The file of this host alone.
        run(place, &format!("mount --bind {} {FILE}", saved.display()));
        let told = |status: &Snapshot| {
            note_of(status, owner).starts_with("HostSetting: host setting: RV0329")
        };
        let status = stage.cluster.wait_status("edge-b", Duration::from_secs(20), told);
        assert!(
            status.is_some(),
            "{:?}\n{}",
            stage.cluster.status("edge-b").map(|it| it.members),
            stage.logs()
        );
    });
}

/// An operator drains a host and stops its service, and a program on that host, such as kubelet,
/// needs the VIP.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn drained_host_reaches_the_new_owner() {
    in_a_patient_lab(|| {
        let ready = |name: &str| format!("{ROOT}/disks/{name}/ready");
        let check = format!("read name </proc/sys/kernel/hostname; test -e {}", ready("$name"));
        let agent = format!(
            "checks: {{ready: {{exec: [/bin/sh, -c, '{check}'], interval: 200ms, fall: 1, rise: 1}}}}\n"
        );
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n  addresses: [10.99.0.104, \
                    \"fd99::100\"]\n  together: true\n  prefer: [edge-a, edge-b]\n  health: [ready]\n";
        let layout = Layout { agent, ..Layout::default() };
        let stage = &mut Stage::new(&NODES, layout, &[("pools/web.yaml", pool)]).unwrap();
        for (name, initial) in NODES.into_iter().zip(*b"abc") {
            std::fs::write(ready(name), "").unwrap();
            serve(stage.cluster.segment.node(name).host(), initial).unwrap();
        }
        start_up(stage);
        let host = "edge-a";
        let reached = |stage: &Stage| {
            let connections =
                OpenConnections::open(stage.cluster.segment.node(host).host(), stage.vips(), 1);
            connections.map(|it| it.report().by_server).unwrap_or_default()
        };
        assert_eq!(reached(stage), [('a', 2)].into());
        stage.command(host, &["drain", "--wait"]).unwrap();
        assert_eq!(reached(stage), [('a', 2)].into(), "the VIP lingers here");
        std::fs::remove_file(ready(host)).unwrap();
        let over = within(Duration::from_secs(5), || reached(stage) == [('b', 2)].into());
        assert!(over, "{:?}\n{}", reached(stage), stage.logs());
    });
}

/// The ruleset that `nftables.service` loads with `nft -f`: the first line removes everything that
/// may be removed.
const FIREWALL: &str = "flush ruleset\ntable inet filter {\n  chain input {\n    type filter hook input priority filter; \
                        policy drop;\n    iifname lo accept\n    ct state established,related accept\n    meta l4proto { icmp, \
                        ipv6-icmp } accept\n    udp dport 7847 accept\n  }\n}\n";

/// A list of blocked networks.
fn large_set() -> String {
    let mut text =
        "table inet blocked {\n  set networks {\n    type ipv4_addr; flags interval\n    elements = {".to_owned();
    for number in 0..300_000_u32 {
        let _ = write!(text, "{}/30,", Ipv4Addr::from(0x1400_0000 + number * 8));
    }
    text + "}\n  }\n  chain input {\n    type filter hook input priority -10;\n    ip saddr @networks drop\n  }\n}\n"
}

/// The rules of kube-proxy in its iptables mode, for services with two endpoints each. The first
/// ones have VIPs.
fn kube_proxy(vips: &BTreeSet<IpAddr>, services: usize) -> String {
    let name = |kind: &str, number: usize| format!("KUBE-{kind}-{number:016}");
    let mut chains =
        "*nat\n:KUBE-SERVICES - [0:0]\n:KUBE-MARK-MASQ - [0:0]\n:KUBE-POSTROUTING - [0:0]\n"
            .to_owned();
    let mut rules =
        "-A KUBE-MARK-MASQ -j MARK --or-mark 0x4000\n-A KUBE-POSTROUTING -m mark ! --mark 0x4000/0x4000 -j \
                     RETURN\n-A KUBE-POSTROUTING -j MASQUERADE\n-A PREROUTING -j KUBE-SERVICES\n-A OUTPUT -j \
                     KUBE-SERVICES\n-A POSTROUTING -j KUBE-POSTROUTING\n"
            .to_owned();
    let mut vips = vips.iter().filter(|vip| vip.is_ipv4());
    for service in 0..services {
        let _ = writeln!(chains, ":{} - [0:0]", name("SVC", service));
        let cluster = Ipv4Addr::from(0x0a60_0001 + service as u32);
        for address in
            [Some(cluster.to_string()), vips.next().map(ToString::to_string)].into_iter().flatten()
        {
            let to = name("SVC", service);
            let _ = writeln!(
                rules,
                "-A KUBE-SERVICES -d {address}/32 -p tcp -m tcp --dport 80 -j {to}"
            );
        }
        for endpoint in service * 2..service * 2 + 2 {
            let (chain, pod) =
                (name("SEP", endpoint), Ipv4Addr::from(0x0af4_0001 + endpoint as u32));
            let _ = writeln!(chains, ":{chain} - [0:0]");
            let _ = writeln!(rules, "-A {} -j {chain}", name("SVC", service));
            let _ = writeln!(rules, "-A {chain} -s {pod}/32 -j KUBE-MARK-MASQ");
            let _ = writeln!(rules, "-A {chain} -p tcp -m tcp -j DNAT --to-destination {pod}:80");
        }
    }
    format!("{chains}{rules}COMMIT\n")
}

/// The rules that Docker writes when it starts.
const DOCKER: &str = "*nat\n:DOCKER - [0:0]\n-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER\n-A OUTPUT ! -d 127.0.0.0/8 -m \
                      addrtype --dst-type LOCAL -j DOCKER\n-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE\n-A DOCKER -i \
                      docker0 -j RETURN\nCOMMIT\n*filter\n:FORWARD DROP [0:0]\n:DOCKER - [0:0]\n:DOCKER-ISOLATION-stage-1 - \
                      [0:0]\n:DOCKER-ISOLATION-stage-2 - [0:0]\n:DOCKER-USER - [0:0]\n-A FORWARD -j DOCKER-USER\n-A FORWARD -j \
                      DOCKER-ISOLATION-stage-1\n-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n-A FORWARD \
                      -o docker0 -j DOCKER\n-A FORWARD -i docker0 ! -o docker0 -j ACCEPT\n-A DOCKER-ISOLATION-stage-1 -i docker0 ! -o \
                      docker0 -j DOCKER-ISOLATION-stage-2\n-A DOCKER-ISOLATION-stage-1 -j RETURN\n-A DOCKER-ISOLATION-stage-2 -o docker0 \
                      -j DROP\n-A DOCKER-ISOLATION-stage-2 -j RETURN\n-A DOCKER-USER -j RETURN\nCOMMIT\n";

/// Loading the set blocks a processor for most of a second, unless the kernel preempts system
/// calls.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn large_set_costs_an_owner_no_lease() {
    in_a_lab(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec: {activeActive: true, addresses: \
                    [10.99.32.1-10.99.32.100], together: true, prefer: [edge-a]}\n";
        let stage = &mut stage(Layout::default(), &[("pools/web.yaml", pool)]);
        let owner = "edge-a";
        assert_eq!(stage.vips_of(owner).len(), 100);
        let file = stage.cluster.segment.node(owner).disk().join("blocked.nft");
        std::fs::write(&file, large_set()).unwrap();
        let (began, lapses) = (now(), stage.total("rendezvip_lapses_total"));
        run(stage.cluster.segment.node(owner).host(), &format!("nft -f {}", file.display()));
        stage.watch();
        in_time!(
            began,
            stage.total("rendezvip_lapses_total") == lapses,
            "a lease was lost\n{}",
            stage.logs()
        );
        no_moves(stage, began);
    });
}

/// A firewall, Kubernetes, Docker and a network manager do their worst on one host, one after the
/// other.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn busy_host_keeps_its_vips() {
    in_a_lab(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let Some(restore) = needs::program("iptables", "iptables-restore") else { return };
        // All hosts share this machine's processors, and these programs use both.
        let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
        let stage = &mut stage(layout, &[("pools/web.yaml", WEB)]);
        let owner = "edge-a";
        let folder = stage.cluster.segment.node(owner).disk().to_path_buf();
        let file = |name: &str, text: &str| {
            std::fs::write(folder.join(name), text).unwrap();
            folder.join(name).display().to_string()
        };
        let restore = restore.display();
        let vips = stage.vips();
        let mut services =
            "link add kube-ipvs0 type bridge\nlink set kube-ipvs0 arp off\n".to_owned();
        for vip in vips.iter().filter(|vip| vip.is_ipv4()) {
            let _ = writeln!(services, "address add {vip}/32 dev kube-ipvs0");
        }
        for service in 0..1_000 {
            let _ = writeln!(
                services,
                "address add {}/32 dev kube-ipvs0",
                Ipv4Addr::from(0x0a60_0001 + service)
            );
        }
        let steps = [
            ("nftables.service reloads", format!("nft -f {}", file("firewall.nft", FIREWALL))),
            (
                "a set of 300,000 networks loads",
                format!("nft -f {}", file("blocked.nft", &large_set())),
            ),
            (
                "kube-proxy writes its rules",
                format!(
                    "{restore} --noflush {}",
                    file("kube-proxy.rules", &kube_proxy(&vips, 1_000))
                ),
            ),
            (
                "kube-proxy in IPVS mode adds its addresses",
                format!("ip -batch {}", file("kube-ipvs0", &services)),
            ),
            ("Docker starts", format!("{restore} --noflush {}", file("docker.rules", DOCKER))),
            (
                "nftables.service reloads again",
                format!("nft -f {}", file("firewall.nft", FIREWALL)),
            ),
        ];
        let (start, lapses) = (now(), stage.total("rendezvip_lapses_total"));
        for (what, command) in steps {
            stage.client.mark();
            let began = now();
            if run_or_skip(stage.cluster.segment.node(owner).host(), &command).is_none() {
                continue;
            }
            let took = now().since(began);
            stage.watch();
            println!(
                "{what}: {} ms, {} probes lost {:?}",
                took.as_millis(),
                stage.lost(),
                stage.losses(began)
            );
            no_moves(stage, began);
            silent_at_most(stage, &vips, took + Duration::from_millis(100));
        }
        assert_eq!(
            stage.total("rendezvip_lapses_total"),
            lapses,
            "a lease was lost\n{}",
            stage.logs()
        );
        one_owner(stage, start);
        settle(stage);
    });
}
