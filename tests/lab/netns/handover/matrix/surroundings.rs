//! The hosts and networks of the matrix. Each imitates the one property of a platform that matters
//! for forwarded packets.

use rendezvip_lab::connections::{PORT, serve};
use rendezvip_lab::link::Links;
use rendezvip_lab::namespace::Host;
use rendezvip_stage::segment::Node;
use rendezvip_stage::stage::Stage;

use crate::kernel::rewrites::refused_daemon;
use crate::support::stages::{NODES, PATIENCE, run, within};

const VIP_V4: &str = "10.99.0.104";
const VIP_V6: &str = "fd99::100";
const CLIENT_MAC: &str = "02:00:0a:63:00:f0";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Surroundings {
    Plain,
    /// `ufw limit`: the firewall refuses a client that opens many connections.
    RateLimit,
    /// kube-proxy in IPVS mode: every host has the VIPs on a device without ARP.
    ProxyDevice,
    /// OpenStack and Proxmox: a port sends only from its host's addresses and the VIPs.
    PortSecurity,
    /// `ufw default deny outgoing`.
    OutputFirewall,
    /// A VPN's routing rule takes everything that is not for the local subnets.
    RoutingRule,
    /// Cilium: tc takes the service's packets to a container before netfilter sees them.
    TcRedirect,
    /// Talos: the kernel lacks `nft_dup_ipv4` and `nft_dup_ipv6`.
    MissingModules,
}

impl Surroundings {
    /// Whether something stops forwarded packets, so that a move may reset connections.
    pub(super) const fn has_obstacle(self) -> bool {
        !matches!(self, Self::Plain | Self::RateLimit | Self::ProxyDevice)
    }

    pub(super) const fn attach(self) -> &'static str {
        if matches!(self, Self::ProxyDevice | Self::TcRedirect) { "none" } else { "interface" }
    }

    /// Prepares the hosts and starts their service. Returns the containers, which the caller must
    /// keep, or `None` if the test is skipped.
    pub(super) fn prepare(self, stage: &mut Stage) -> Option<Vec<Host>> {
        if self == Self::MissingModules {
            let daemon = refused_daemon("copies")?;
            for name in NODES {
                stage.cluster.install(name, &daemon);
            }
        }
        let segment = &stage.cluster.segment;
        let mut containers = Vec::new();
        for (node, initial) in segment.nodes().iter().zip(*b"abc") {
            match self {
                Self::Plain | Self::MissingModules => {}
                Self::RateLimit => limit_new_connections(node.host()),
                Self::ProxyDevice => add_proxy_device(node.host()),
                Self::PortSecurity => secure_port(segment.switch(), node),
                Self::OutputFirewall => deny_outgoing(node.host()),
                Self::RoutingRule => route_into_tunnel(node.host()),
                Self::TcRedirect => containers.push(redirect_to_container(node)),
            }
            serve(containers.last().unwrap_or(node.host()), initial).unwrap();
        }
        Some(containers)
    }
}

fn add_chain(host: &Host, family: &str, hook: &str, rules: &[&str]) {
    let table = format!("{family} firewall");
    run(host, &format!("nft add table {table}"));
    run(host, &format!("nft add chain {table} rules {{ type filter hook {hook} priority 0 ; }}"));
    for rule in rules {
        run(host, &format!("nft add rule {table} rules {rule}"));
    }
}

/// The limit allows for all connections of a row, but not for the packets of a single move.
fn limit_new_connections(host: &Host) {
    let limit = "limit rate over 1/hour burst 200 packets";
    add_chain(host, "inet", "input", &[&format!("tcp dport {PORT} ct state new {limit} reject")]);
}

fn add_proxy_device(host: &Host) {
    run(host, "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2");
    run(host, "ip link add kube-ipvs0 type bridge");
    run(host, "ip link set kube-ipvs0 arp off");
    for vip in [VIP_V4, VIP_V6] {
        run(host, &format!("ip address add {vip} dev kube-ipvs0 nodad"));
    }
    // The VIP is not on eth0, so the host must ask for a client from its link-local address. That
    // takes up to two seconds after the carrier, and an earlier client would wait for a second try.
    let has_source =
        || run(host, "ip -6 address show dev eth0 scope link -tentative").contains("fe80");
    assert!(within(PATIENCE, has_source), "eth0 has no link-local address");
}

fn secure_port(switch: &Host, node: &Node) {
    let port = node.port();
    let v4 = format!("{}, {VIP_V4}", node.seat().v4());
    let v6 = format!("{}, {VIP_V6}, fe80::/64, ::", node.seat().v6());
    let rules: [&str; 2] = [
        &format!("iifname {port} ip saddr != {{ {v4} }} drop"),
        &format!("iifname {port} ip6 saddr != {{ {v6} }} drop"),
    ];
    add_chain(switch, "bridge", "prerouting", &rules);
}

fn deny_outgoing(host: &Host) {
    let rules = [
        "oif lo accept",
        "ct state established,related accept",
        "meta l4proto { igmp, ipv6-icmp } accept",
        "udp dport 7847 accept",
        "drop",
    ];
    add_chain(host, "inet", "output", &rules);
}

fn route_into_tunnel(host: &Host) {
    run(host, "ip link add vpn0 type veth peer name vpn1");
    run(host, "ip link set vpn0 arp off up");
    run(host, "ip link set vpn1 arp off up");
    for (family, subnet) in [("-4", "10.99.0.0/16"), ("-6", "fd99::/64")] {
        run(host, &format!("ip {family} route add throw {subnet} table 52"));
        run(host, &format!("ip {family} route add default dev vpn0 table 52"));
        run(host, &format!("ip {family} rule add priority 5270 table 52"));
    }
}

/// The container has the VIPs and the node's MAC address, so the frames need no rewriting.
fn redirect_to_container(node: &Node) -> Host {
    let container = Host::new(&format!("pod-{}", node.name())).unwrap();
    let network = container.network().try_clone().unwrap();
    let mac = node.seat().mac();
    let host = node.host();
    host.run(move || Links::open()?.veth("pod0", "eth0", mac, &network)).unwrap();
    run(host, "ip link set pod0 up");
    run(&container, "ip link set eth0 up");
    for (vip, client) in [(VIP_V4, "10.99.0.240"), (VIP_V6, "fd99::240")] {
        run(&container, &format!("ip address add {vip} dev eth0 nodad"));
        run(&container, &format!("ip route add {client} dev eth0"));
        run(&container, &format!("ip neighbour add {client} lladdr {CLIENT_MAC} dev eth0"));
    }
    for (from, to, port) in [("eth0", "pod0", "dport"), ("pod0", "eth0", "sport")] {
        run(host, &format!("tc qdisc add dev {from} clsact"));
        for (protocol, header) in [("ip", "ip"), ("ipv6", "ip6")] {
            let filter = format!("protocol {protocol} u32 match {header} {port} {PORT} 0xffff");
            let action = format!("action mirred egress redirect dev {to}");
            run(host, &format!("tc filter add dev {from} ingress {filter} {action}"));
        }
    }
    container
}
