//! Describes the hosts and networks that a cluster needs.
//!
//! Manifests name addresses and some interfaces, but no subnets. So each address gets a subnet
//! around it, and each host gets an address in every subnet. A client on each network also plays
//! the routers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;

use super::networks::{Network, networks};
use crate::client;
use crate::link::Mac;
use rendezvip_agent::host::addresses::subnet::reserved;
use rendezvip_manifest::check::{NextHop, Probe};
use rendezvip_manifest::desired::{Attach, Desired, Pool, TieBreaker};
use rendezvip_manifest::kinds::node::DEFAULT_PORT;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// The interface of all addresses for which no pool names one.
const FIRST_INTERFACE: &str = "eth0";

/// The client's address beside link-local VIPs.
const LINK_LOCAL_CLIENT: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xffff, 0xfffe);

/// The hosts and networks of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    pub(crate) lans: Vec<Lan>,
    pub(crate) hosts: Vec<HostLayout>,
}

/// A layer-2 network.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lan {
    /// The name of the hosts' interfaces on the network, if they all have the same.
    pub interface: String,
    pub vips: BTreeSet<IpAddr>,
    /// The VIPs that reply to the client's pings. The others reply only to ARP or neighbour
    /// discovery.
    pub pinged: BTreeSet<IpAddr>,
    /// The client's addresses.
    pub client: Vec<IpNet>,
}

/// The hardware and the node configuration of a host.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostLayout {
    pub name: String,
    /// The number in its MAC addresses. The client has 0.
    pub seat: usize,
    /// The addresses of its Node.
    pub declared: Vec<IpAddr>,
    pub ports: Vec<Port>,
    /// `allow.interfaces`.
    pub allowed: Vec<String>,
    /// `gossip.bind`, if the default does not fit.
    pub bind: Option<SocketAddr>,
    /// The default gateways.
    pub gateways: Vec<IpAddr>,
    /// The health checks, by the names that messages use.
    pub checks: BTreeMap<String, StandIn>,
    /// The same checks, by their names in the status.
    pub check_names: BTreeSet<String>,
}

/// A host's interface.
#[derive(Debug, Clone)]
pub(crate) struct Port {
    /// The index of its network.
    pub lan: usize,
    pub interface: String,
    pub mac: Mac,
    pub addresses: Vec<IpNet>,
}

/// The lab's replacement for the subject of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StandIn {
    /// A file, for a check that the node configuration defines.
    File,
    /// A server on this TCP port of the host.
    Server(u16),
    /// The client on the network with this index, as a next hop.
    Router(usize),
}

/// The MAC address of a host's interface on a network.
pub(crate) fn mac(lan: usize, seat: usize) -> Mac {
    let byte = |number: usize| u8::try_from(number).unwrap_or(u8::MAX);
    [0x02, 0, 0x54, byte(lan), byte(seat), 0]
}

impl Layout {
    /// The layout for a desired state. The networks and hosts of a `previous` layout stay, so that
    /// a running cluster can follow a commit.
    pub fn of(desired: &Desired, previous: &Self) -> Self {
        let mut layout = Self { lans: Vec::new(), hosts: seat_hosts(desired, previous) };
        let interfaces = Interfaces::assign(desired, &layout.hosts);
        let mut names: Vec<&str> = previous.lans.iter().map(|lan| lan.interface.as_str()).collect();
        for name in interfaces.addresses.keys() {
            if !names.contains(&name.as_str()) {
                names.push(name);
            }
        }
        let networks = networks(&interfaces.addresses, layout.hosts.len());
        for name in names {
            layout.connect(name, networks.get(name).unwrap_or(&Network::default()));
        }
        for pool in desired.pools.values() {
            layout.add_vips(pool, &interfaces, &networks);
        }
        for (name, node) in &desired.nodes {
            layout.configure(desired, name, node.address);
        }
        layout
    }

    /// The number of interfaces that each host needs.
    pub(crate) fn count_interfaces(desired: &Desired) -> usize {
        Interfaces::assign(desired, &seat_hosts(desired, &Self::default())).addresses.len()
    }

    /// The host with a name.
    pub(crate) fn host(&self, name: &str) -> Option<&HostLayout> {
        self.hosts.iter().find(|host| host.name == name)
    }

    /// The VIPs of all networks.
    pub(crate) fn vips(&self) -> impl Iterator<Item = IpAddr> {
        self.lans.iter().flat_map(|lan| lan.vips.iter().copied())
    }

    /// The time between two probes of a VIP. All VIPs together get at most 4,000 probes a second.
    pub(crate) fn probe_interval(&self) -> Duration {
        let vips = u32::try_from(self.vips().count()).unwrap_or(u32::MAX);
        client::INTERVAL.max(Duration::from_micros(250) * vips)
    }

    /// The subnets that the lab assumes, and those assumptions that may hide a mistake.
    pub(crate) fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for lan in self.lans.iter().filter(|lan| !lan.client.is_empty()) {
            let subnets: BTreeSet<IpNet> = lan.client.iter().map(IpNet::trunc).collect();
            lines.push(format!(
                "The lab assumes that {} has {}.",
                lan.interface,
                some(&subnets, 6)
            ));
            let declared = || self.hosts.iter().flat_map(|host| &host.declared);
            let has_nodes = |subnet: &IpNet| declared().any(|address| subnet.contains(address));
            for subnet in subnets.iter().filter(|subnet| subnet.addr().is_ipv4()) {
                let mut vips = lan.vips.iter().filter(|vip| subnet.contains(*vip));
                let Some(first) = vips.clone().next() else { continue };
                if !has_nodes(subnet)
                    && subnets.iter().any(|it| it.addr().is_ipv4() && has_nodes(it))
                {
                    lines.push(format!(
                        "No Node is in {subnet}. If your hosts have no address there, they cannot serve {first}."
                    ));
                }
                if subnet.prefix_len() < 24
                    && let Some(edge) = vips.find(|vip| reserved_in(block(**vip), **vip).is_some())
                {
                    lines.push(format!(
                        "In a /24, the nodes would refuse {edge}. `avoidBuggyIPs: true` skips it."
                    ));
                }
            }
        }
        lines
    }

    /// A sentence about the first VIP that its subnet needs for itself, so that nodes refuse it.
    pub(crate) fn reserved_vip(&self) -> Option<String> {
        let mut pairs = self.lans.iter().flat_map(|lan| {
            lan.client.iter().flat_map(|own| lan.vips.iter().map(|vip| (own.trunc(), *vip)))
        });
        pairs.find_map(|(subnet, vip)| {
            let role = reserved_in(subnet, vip)?;
            Some(format!("{vip} is {role}; leave it out, or set `avoidBuggyIPs: true`"))
        })
    }

    /// Adds a network, and gives each host an interface on it.
    fn connect(&mut self, interface: &str, network: &Network) {
        let lan = self.lans.len();
        let client = network.addresses(0);
        self.lans.push(Lan { interface: interface.to_owned(), client, ..Lan::default() });
        for (position, host) in self.hosts.iter_mut().enumerate() {
            let own = host.declared.iter().filter(|address| network.vips.contains(address));
            let mut addresses: Vec<IpNet> =
                own.map(|address| within(&network.subnets, *address)).collect();
            for spare in network.addresses(position + 1) {
                if !addresses.iter().any(|own| own.trunc() == spare.trunc()) {
                    addresses.push(spare);
                }
            }
            let mac = mac(lan, host.seat);
            host.ports.push(Port { lan, interface: interface.to_owned(), mac, addresses });
            host.allowed.push(interface.to_owned());
        }
    }

    /// Puts a pool's VIPs on their networks, with the routers that the pool expects there.
    fn add_vips(
        &mut self,
        pool: &Pool,
        interfaces: &Interfaces,
        networks: &BTreeMap<String, Network>,
    ) {
        if let Some(uplink) = &pool.uplink
            && let Some(lan) = self.lan_named(uplink.interface.as_str())
        {
            let subnets: Vec<IpNet> = uplink.subnets.iter().copied().collect();
            for gateway in &uplink.gateways {
                self.add_to_client(lan, within(&subnets, *gateway));
            }
            for subnet in subnets {
                let is_free = |address: &IpAddr| {
                    *address != subnet.network() && !interfaces.of_vips.contains_key(address)
                };
                if !self.lans[lan].reaches(subnet.network())
                    && let Some(free) = subnet.hosts().find(is_free)
                {
                    self.add_to_client(lan, within(&[subnet], free));
                }
            }
        }
        for vip in &pool.addresses {
            let address = vip.address();
            let Some(lan) = self.lan_named(&interfaces.of_vips[&address]) else { continue };
            if vip.is_link_local() {
                self.add_to_client(lan, IpNet::new_assert(LINK_LOCAL_CLIENT.into(), 64));
            }
            let is_ambiguous = networks
                .values()
                .any(|network| network.is_ambiguous && network.vips.contains(&address));
            let lan = &mut self.lans[lan];
            lan.vips.insert(address);
            if pool.attach != Attach::None && !is_ambiguous && lan.reaches(address) {
                lan.pinged.insert(address);
            }
        }
    }

    /// Completes the node configuration of a declared node.
    fn configure(&mut self, desired: &Desired, name: &NodeName, address: SocketAddr) {
        let Some(at) = self.hosts.iter().position(|host| host.name == name.as_str()) else {
            return;
        };
        let home = self.lan_around(address.ip()).unwrap_or_default();
        let mut checks = BTreeMap::new();
        let mut check_names = BTreeSet::new();
        let mut needs_gateway = desired.cluster.tie_breaker == TieBreaker::Gateway;
        for pool in desired.pools.values().filter(|pool| pool.selects(&desired.nodes[name])) {
            for neighbour in &pool.neighbours {
                self.play_router(self.lan_around(*neighbour), *neighbour);
            }
            for check in &pool.health {
                let stand_in = match pool.checks.get(check).map(|check| &check.probe) {
                    Some(Probe::Tcp(address) | Probe::Http { address, .. }) => {
                        StandIn::Server(address.port())
                    }
                    Some(Probe::NextHop(hop)) => {
                        let lan = self.provide_next_hop(hop);
                        needs_gateway |= lan.is_none();
                        StandIn::Router(lan.unwrap_or(home))
                    }
                    _ => StandIn::File,
                };
                checks.insert(pool.check_label(check), stand_in);
                check_names.insert(check.to_string());
            }
        }
        let host = &mut self.hosts[at];
        host.checks = checks;
        host.check_names = check_names;
        if needs_gateway {
            host.gateways = self.lans[home].client_by_family().into_iter().flatten().collect();
        }
        if address.port() != DEFAULT_PORT {
            let any: IpAddr = match address {
                SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            host.bind = Some(SocketAddr::new(any, address.port()));
        }
    }

    /// Lets a client reply for a next hop, and returns its network. None if the next hop is the
    /// default gateway.
    fn provide_next_hop(&mut self, hop: &NextHop) -> Option<usize> {
        let (lan, address) = match hop {
            NextHop::Default => return None,
            NextHop::Towards(address) => (self.lan_around(*address), *address),
            NextHop::On(address, interface) => (self.lan_named(interface.as_str()), *address),
        };
        self.play_router(lan, address);
        lan
    }

    /// Gives the client a router's address, unless the cluster has that address.
    fn play_router(&mut self, lan: Option<usize>, address: IpAddr) {
        let Some(lan) = lan else { return };
        let mut of_hosts =
            self.hosts.iter().flat_map(|host| &host.ports).flat_map(|it| &it.addresses);
        if !self.vips().any(|vip| vip == address) && !of_hosts.any(|own| own.addr() == address) {
            self.add_to_client(lan, within(&self.lans[lan].client, address));
        }
    }

    fn add_to_client(&mut self, lan: usize, address: IpNet) {
        let client = &mut self.lans[lan].client;
        if !client.iter().any(|own| own.addr() == address.addr()) {
            client.push(address);
        }
    }

    fn lan_named(&self, interface: &str) -> Option<usize> {
        self.lans.iter().position(|lan| lan.interface == interface)
    }

    fn lan_around(&self, address: IpAddr) -> Option<usize> {
        self.lans.iter().position(|lan| lan.reaches(address))
    }
}

impl Lan {
    /// The client's first IPv4 address and its first IPv6 address.
    pub(crate) fn client_by_family(&self) -> [Option<IpAddr>; 2] {
        [IpAddr::is_ipv4, IpAddr::is_ipv6]
            .map(|is_wanted| self.client.iter().map(IpNet::addr).find(is_wanted))
    }

    fn reaches(&self, address: IpAddr) -> bool {
        self.client.iter().any(|own| own.contains(&address))
    }
}

/// The declared hosts, and those of the previous layout whose addresses are still free. A node that
/// a commit removes keeps running until somebody stops it.
fn seat_hosts(desired: &Desired, previous: &Layout) -> Vec<HostLayout> {
    let of_nodes = desired.nodes.values().flat_map(|node| node.addresses());
    let of_pools = desired.pools.values().flat_map(|pool| &pool.addresses);
    let taken: BTreeSet<IpAddr> = of_nodes.chain(of_pools.map(|vip| vip.address())).collect();
    let mut hosts = Vec::new();
    for host in &previous.hosts {
        let is_declared = desired.nodes.keys().any(|name| name.as_str() == host.name);
        if is_declared || !host.declared.iter().any(|address| taken.contains(address)) {
            hosts.push(HostLayout { ports: Vec::new(), allowed: Vec::new(), ..host.clone() });
        }
    }
    let mut seat = previous.hosts.iter().map(|host| host.seat).max().unwrap_or_default();
    for (name, node) in &desired.nodes {
        let declared = node.addresses().collect();
        if let Some(host) = hosts.iter_mut().find(|host| host.name == name.as_str()) {
            host.declared = declared;
        } else {
            seat += 1;
            hosts.push(HostLayout { name: name.to_string(), seat, declared, ..Default::default() });
        }
    }
    hosts
}

/// The role of an address that a subnet needs for itself.
fn reserved_in(subnet: IpNet, address: IpAddr) -> Option<String> {
    let is_end = [subnet.network(), subnet.broadcast()].contains(&address);
    let mut ends = is_end.then(|| reserved(&subnet)).into_iter().flatten();
    Some(ends.find(|(end, _)| *end == address)?.1)
}

/// The address with the prefix length of the first subnet that contains it.
fn within(subnets: &[IpNet], address: IpAddr) -> IpNet {
    match subnets.iter().find(|subnet| subnet.contains(&address)) {
        Some(subnet) => IpNet::new_assert(address, subnet.prefix_len()),
        None => address.into(),
    }
}

/// The interface of each address.
#[derive(Default)]
struct Interfaces {
    /// The interface of each /24 or /64 with an address.
    of_blocks: BTreeMap<IpNet, String>,
    of_vips: BTreeMap<IpAddr, String>,
    /// Every interface, with the addresses that need a subnet of the hosts there.
    addresses: BTreeMap<String, BTreeSet<IpAddr>>,
}

impl Interfaces {
    /// Pools that name interfaces choose first. Nodes and other VIPs join their neighbours.
    fn assign(desired: &Desired, hosts: &[HostLayout]) -> Self {
        let mut interfaces = Self::default();
        let (named, unnamed): (Vec<&Pool>, Vec<&Pool>) =
            desired.pools.values().partition(|pool| !pool.interfaces.is_empty());
        for pool in named {
            interfaces.add_pool(pool);
        }
        for host in hosts {
            for (path, address) in host.declared.iter().enumerate() {
                let default =
                    if path == 0 { FIRST_INTERFACE.into() } else { format!("path{path}") };
                let interface = interfaces.of_blocks.entry(block(*address)).or_insert(default);
                interfaces.addresses.entry(interface.clone()).or_default().insert(*address);
            }
        }
        for pool in unnamed {
            interfaces.add_pool(pool);
        }
        interfaces
    }

    fn add_pool(&mut self, pool: &Pool) {
        let of_checks = pool.checks.values().filter_map(|check| match &check.probe {
            Probe::NextHop(NextHop::On(_, interface)) => Some(interface),
            _ => None,
        });
        for interface in pool.named_interfaces().chain(of_checks) {
            self.addresses.entry(interface.to_string()).or_default();
        }
        let mut blocks: Vec<IpNet> = Vec::new();
        for vip in &pool.addresses {
            let interface = if let Some(uplink) = pool.uplink_of(*vip) {
                uplink.interface.to_string()
            } else if vip.is_link_local() {
                pool.interfaces.first().map_or(FIRST_INTERFACE, |name| name.as_str()).to_owned()
            } else {
                self.add_subnet(pool, *vip, &mut blocks)
            };
            self.addresses.entry(interface.clone()).or_default();
            self.of_vips.insert(vip.address(), interface);
        }
    }

    /// Chooses the interface of a VIP beside which the hosts have an address. A pool with several
    /// interfaces gets one for each of its `blocks` of a family.
    fn add_subnet(&mut self, pool: &Pool, vip: Vip, blocks: &mut Vec<IpNet>) -> String {
        let address = vip.address();
        let block = block(address);
        blocks.retain(|earlier| earlier.addr().is_ipv4() == address.is_ipv4());
        if blocks.last() != Some(&block) {
            blocks.push(block);
        }
        let own = pool.interfaces.get(blocks.len() - 1).or(pool.interfaces.last());
        let own = own.map_or(FIRST_INTERFACE, |name| name.as_str());
        let shared = self.of_blocks.entry(block).or_insert_with(|| own.to_owned());
        let may_share =
            pool.interfaces.is_empty() || pool.interfaces.iter().any(|it| it.as_str() == shared);
        let interface = if may_share { shared.clone() } else { own.to_owned() };
        self.addresses.entry(interface.clone()).or_default().insert(address);
        interface
    }
}

/// The /24 or /64 of an address.
fn block(address: IpAddr) -> IpNet {
    IpNet::new_assert(address, if address.is_ipv4() { 24 } else { 64 }).trunc()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rehearsal::manifests::tests::desired;

    fn addresses(layout: &Layout, host: &str) -> Vec<String> {
        let ports = &layout.host(host).unwrap().ports;
        ports.iter().map(|port| format!("{} {:?}", port.interface, port.addresses)).collect()
    }

    #[test]
    fn nodes_join_the_interface_of_their_subnet() {
        let pool = "{addresses: [10.0.0.9, 198.51.100.1], interfaces: [lan0, wan0]}";
        let layout = Layout::of(&desired(&["a", "b"], pool), &Layout::default());
        assert_eq!(addresses(&layout, "a"), ["lan0 [10.0.0.1/24]", "wan0 [198.51.100.250/24]"]);
        assert_eq!(layout.lans[1].pinged, ["198.51.100.1".parse().unwrap()].into());
    }

    #[test]
    fn client_is_the_gateway_of_an_uplink() {
        let pool = "{addresses: [203.0.113.2], health: [{nextHop: 203.0.113.1%wan0}], \
                    uplink: {interface: wan0, subnets: [203.0.113.0/30], gateways: [203.0.113.1]}}";
        let layout = Layout::of(&desired(&["a"], pool), &Layout::default());
        assert_eq!(addresses(&layout, "a"), ["eth0 [10.0.0.1/24]", "wan0 []"]);
        assert_eq!(layout.lans[1].client, ["203.0.113.1/30".parse().unwrap()]);
        assert_eq!(Vec::from_iter(layout.hosts[0].checks.values()), [&StandIn::Router(1)]);
    }

    #[test]
    fn commit_keeps_networks_and_hosts() {
        let first = Layout::of(&desired(&["b"], "{addresses: [10.0.0.9]}"), &Layout::default());
        let pool = "{addresses: [10.0.5.9], interfaces: [bond0]}";
        let second = Layout::of(&desired(&["b", "a"], pool), &first);
        assert_eq!(second.host("b").unwrap().ports[0].mac, first.hosts[0].ports[0].mac);
        assert_eq!(addresses(&second, "b")[0], addresses(&first, "b")[0]);
        assert_eq!(second.lans[1].interface, "bond0");
    }
}
