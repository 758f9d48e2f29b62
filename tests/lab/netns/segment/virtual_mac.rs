//! A MAC address that moves with the VIPs: for neighbours with static entries, behind the fence,
//! and with open connections.

use std::time::Duration;

use nix::net::if_::if_nametoindex;
use rendezvip_agent::host::fence::Fence;
use rendezvip_agent::segment::packet::PacketSocket;
use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::{Snapshot, VipState};
use rendezvip_wire::ethernet::MacAddr;

use crate::in_a_patient_lab;
use crate::segment::neighbours::{VIPS, prepared, sends_to};
use crate::support::stages::{NODES, PATIENCE, run, within};

const MAC: &str = "00:00:5e:00:01:33";

fn with_mac() -> Stage {
    prepared(&format!("  together: true\n  failback: manual\n  virtualMac: \"{MAC}\"\n"))
}

/// A cluster whose first node has the VIPs.
fn started() -> Stage {
    let mut stage = with_mac();
    stage.start_all().unwrap();
    arrives(&mut stage, "edge-a");
    stage
}

/// Waits until a node has the VIPs, the switch sends their frames there, and the client gets
/// answers.
#[track_caller]
fn arrives(stage: &mut Stage, name: &str) {
    let port = format!("dev lan-{} ", stage.cluster.segment.node(name).seat().v4().octets()[3]);
    let table = || run(stage.cluster.segment.switch(), "bridge fdb show br lan");
    let is_there = || {
        table().lines().any(|line| line.starts_with(MAC) && line.contains(&port))
            && stage.cluster.on_interface(name, &stage.vips()).unwrap() == stage.vips()
    };
    assert!(within(PATIENCE, is_there), "{}\n{}", table(), stage.logs());
    assert!(
        stage.client.answered(&stage.vips(), PATIENCE),
        "{:?}\n{}",
        stage.client.report(),
        stage.logs()
    );
}

/// Adds a rule to the port of a node, for frames that the node sends (`ingress`) or receives
/// (`egress`).
fn on_port(stage: &Stage, port: &str, hook: &str, rule: &str) {
    let chain =
        format!("chain port {{ type filter hook {hook} device {port} priority 0 ; {rule} ; }}");
    run(stage.cluster.segment.switch(), &format!("nft add table netdev test {{ {chain} ; }}"));
}

#[test]
#[ignore = "long: its order of owners needs an idle machine"]
fn static_entries_and_connections_survive_moves() {
    in_a_patient_lab(|| {
        let stage = &mut started();
        assert!(
            within(PATIENCE, || sends_to(stage.cluster.segment.client(), MAC)),
            "{}",
            stage.logs()
        );
        for vip in VIPS {
            run(
                stage.cluster.segment.client(),
                &format!("ip neighbour replace {vip} lladdr {MAC} dev eth0 nud permanent"),
            );
        }
        NODES.iter().for_each(|name| {
            serve(stage.cluster.segment.node(name).host(), name.as_bytes()[5]).unwrap()
        });
        let open = OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 4).unwrap();
        stage.command("edge-a", &["drain"]).unwrap();
        arrives(stage, "edge-b");
        // By then the former owner accepts no frame for the virtual address.
        std::thread::sleep(Duration::from_millis(2_500));
        assert!(
            within(PATIENCE, || open.report().unanswered == 0),
            "{:?}\n{}",
            open.report(),
            stage.logs()
        );
        assert!(open.report().all_go_on(), "{:?}\n{}", open.report(), stage.logs());
        stage.cluster.segment.power_off("edge-b").unwrap();
        arrives(stage, "edge-c");
        let answers = stage.bystander.claims(rendezvip_types::time::Instant::ZERO);
        let mut answers =
            answers.iter().filter(|it| it.claim.form == rendezvip_lab::frame::Form::Answer);
        assert!(
            answers.all(|it| MacAddr(it.claim.mac).to_string() == MAC),
            "the kernel answered with its own address"
        );
    });
}

#[test]
#[ignore = "long: takes about 15 s"]
fn hung_owner_never_sends_from_the_address() {
    in_a_patient_lab(|| {
        let stage = &mut started();
        let host = stage.cluster.segment.node("edge-a").host();
        // The socket is like the daemon's. Before Linux 5.16 the fence covers no other.
        let coverage = stage.cluster.segment.bystander().run(|| Fence::open().unwrap().coverage());
        let open = move || {
            PacketSocket::open(&"eth0".parse().unwrap(), if_nametoindex("eth0").unwrap(), coverage)
        };
        let socket = host.run(open).unwrap();
        // This ARP frame claims no VIP, so only the rule for its source stops it.
        let frame =
            [&[0xff; 6][..], &MacAddr::parse(MAC).unwrap().0, &[0x08, 0x06], &[0; 46]].concat();
        assert_eq!(socket.send(&[&frame]).unwrap().sent, 1);
        host.stop_all().unwrap();
        // With `failback: manual`, edge-b ranks behind edge-c if it started late, as on an emulated
        // machine.
        let has_vips =
            |name: &&str| stage.cluster.on_interface(name, &stage.vips()).unwrap() == stage.vips();
        let successor = || ["edge-b", "edge-c"].into_iter().find(has_vips);
        assert!(within(PATIENCE, || successor().is_some()), "{}", stage.logs());
        let successor = successor().unwrap();
        arrives(stage, successor);
        on_port(stage, "lan-10", "ingress", &format!("ether saddr {MAC} counter"));
        socket.send(&[&frame]).unwrap();
        // The daemon now reads the requests that have waited in its socket.
        stage.cluster.segment.node("edge-a").host().continue_all().unwrap();
        let has_joined =
            |status: &Snapshot| status.view.as_ref().is_some_and(|view| view.members.len() == 3);
        assert!(
            stage.cluster.wait_status("edge-b", PATIENCE, has_joined).is_some(),
            "{}",
            stage.logs()
        );
        let counted = run(stage.cluster.segment.switch(), "nft list table netdev test");
        assert!(counted.contains("packets 0 "), "{counted}\n{}", stage.logs());
    });
}

/// Like a hypervisor that delivers only frames for the address of the virtual machine.
#[test]
#[ignore = "long: takes about 5 s"]
fn status_names_a_dropped_address() {
    in_a_patient_lab(|| {
        let stage = &mut with_mac();
        on_port(stage, "lan-10", "egress", &format!("ether daddr {MAC} drop"));
        stage.start_all().unwrap();
        let names_it = |status: &Snapshot| {
            let notes = status.vips.iter().filter_map(|vip| vip.note.as_ref());
            notes
                .filter(|note| {
                    note.message.contains(&format!("nobody answered at {MAC}; a switch"))
                })
                .count()
                == 2
        };
        let status = stage.cluster.wait_status("edge-c", PATIENCE, names_it);
        assert!(status.is_some(), "{:?}\n{}", stage.cluster.status("edge-c"), stage.logs());
    });
}

/// With `arp_notify`, the kernel announces each address when the MAC address is set, as it does
/// after a bond's failover.
#[test]
fn kernel_never_announces_its_own_address() {
    in_a_patient_lab(|| {
        let stage = &mut started();
        let own = MacAddr(stage.mac("edge-a"));
        let announces = |address: &str| {
            format!("ether saddr {own} arp saddr ip {address} arp daddr ip {address} counter")
        };
        on_port(
            stage,
            "lan-10",
            "ingress",
            &[announces("10.99.0.10"), announces(VIPS[0])].join(" ; "),
        );
        let host = stage.cluster.segment.node("edge-a").host();
        run(host, "sysctl -qw net.ipv4.conf.eth0.arp_notify=1");
        run(host, &format!("ip link set eth0 address {own}"));
        let counted = || run(stage.cluster.segment.switch(), "nft list table netdev test");
        assert!(
            within(PATIENCE, || counted().contains("10.99.0.10 counter packets 1 ")),
            "{}",
            counted()
        );
        assert!(counted().contains(&format!("{} counter packets 0 ", VIPS[0])), "{}", counted());
    });
}

/// The router has another IP address, so only its advertisements show the conflict.
#[test]
fn vrrp_router_with_the_address_is_reported() {
    in_a_patient_lab(|| {
        let stage = &mut started();
        let ethernet =
            [&[0x01, 0x00, 0x5e, 0, 0, 0x12][..], &MacAddr::parse(MAC).unwrap().0, &[0x08, 0x00]]
                .concat();
        let ip =
            [0x45, 0xc0, 0, 40, 0, 1, 0, 0, 255, 112, 0xcf, 0xe2, 10, 99, 0, 77, 224, 0, 0, 18];
        let vrrp = [0x21, 0x33, 100, 1, 0, 1, 0x70, 0x19, 10, 99, 0, 78, 0, 0, 0, 0, 0, 0, 0, 0];
        let is_reported = || {
            stage.bystander.send(&[&ethernet[..], &ip, &vrrp].concat()).unwrap();
            stage
                .cluster
                .status("edge-a")
                .is_ok_and(|status| status.vips.iter().any(|vip| vip.state == VipState::Conflict))
        };
        assert!(within(PATIENCE, is_reported), "{}", stage.logs());
        let history = || stage.command("edge-a", &["history"]).unwrap();
        assert!(
            within(PATIENCE, || history().contains(&format!("{MAC} claims it"))),
            "{}",
            history()
        );
    });
}
