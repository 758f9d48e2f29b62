//! Keeps connections open after their VIP has moved. The engine names the nodes that may have
//! connections. This module finds the next hops to these nodes, and derives the content of the
//! tables (`connections::table`) that forward packets to them.

pub mod count;
pub mod forwarding_watch;
mod ingress_filters;
pub(crate) mod next_hops;
mod send_only;
pub(super) mod stale_sockets;
pub mod table;
mod used_ports;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use nix::net::if_::{Interface, if_indextoname, if_nameindex};

use crate::system::error::HostError;
use next_hops::NextHops;
use rendezvip_engine::host::{ForwardingTables, Spreading};
use rendezvip_types::drift::Comparison;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::vrrp;
use table::ipvs;
use table::{ConnectionTable, Content, CountedPeer, NextHop, PeerPath, Router, Routers, Spread};

/// The effect of missing tables.
pub(crate) const CONSEQUENCE: &str = "`spread` does not work, and moves break open connections";

use rendezvip_wire::forwarding::findings::LACKS_MODULES;

/// The facts about this host and its peers that the connection tables depend on.
#[derive(Debug, Clone)]
pub struct Sharing {
    /// The name of this node.
    pub me: NodeName,
    /// MAC addresses of each peer.
    pub macs: BTreeMap<NodeName, Vec<MacAddr>>,
    /// VIPs for which this host may route connections as a gateway.
    pub gateways: BTreeSet<Vip>,
    /// Indices of the interfaces that may carry VIPs.
    pub interfaces: Vec<u32>,
    /// MAC addresses that sent frames on these interfaces.
    pub seen: BTreeSet<(u32, MacAddr)>,
    /// MAC addresses at which hosts send packets to this one. Those of containers' veth devices are
    /// left out, because they change too often.
    pub own: BTreeSet<MacAddr>,
    /// Subnets of this host's interfaces, by their index.
    pub subnets: Vec<(u32, IpNet)>,
    /// Interfaces that a pool names for VIPs of any subnet.
    pub named: Vec<u32>,
    /// MAC addresses from which peers sent greetings, with the interface, the latest first.
    pub greeted: Vec<(u32, MacAddr)>,
    /// VIPs with `attach: none` whose packets nodes may pass on.
    pub unattached: Vec<Vip>,
    /// The addresses of Services that this node serves.
    pub announced: BTreeSet<Vip>,
    /// The default gateways of this host.
    pub default_gateways: BTreeSet<IpAddr>,
    /// The peers with which this node compares its counts of copies.
    pub counted: Vec<CountedPeer>,
}

impl Sharing {
    /// A peer's MAC address on an interface, if it is known there.
    pub(crate) fn mac_on(&self, interface: u32, peer: &NodeName) -> Option<MacAddr> {
        let neighbours = self.neighbours(self.macs.get(peer)?, &BTreeSet::new());
        neighbours.into_iter().find(|(index, _)| *index == interface).map(|(_, mac)| mac)
    }

    /// The interfaces on which a node is a neighbour, with its MAC address there.
    fn neighbours(
        &self,
        macs: &[MacAddr],
        known: &BTreeSet<(u32, MacAddr)>,
    ) -> Vec<(u32, MacAddr)> {
        if let ([interface], [mac]) = (&self.interfaces[..], macs) {
            return vec![(*interface, *mac)];
        }
        let mut neighbours = Vec::new();
        for &interface in &self.interfaces {
            for &mac in macs {
                if known.contains(&(interface, mac)) || self.seen.contains(&(interface, mac)) {
                    neighbours.push((interface, mac));
                }
            }
        }
        // A bond may change its MAC address to that of another card, and the node's record lists
        // both. The latest greeting decides. Without one, keepalived's virtual addresses come last.
        neighbours.sort_by_key(|&(interface, mac)| {
            let age = self.greeted.iter().position(|sender| *sender == (interface, mac));
            (interface, age.unwrap_or(usize::MAX), mac.0.starts_with(&vrrp::PREFIX))
        });
        neighbours
    }

    /// The interfaces by which clients on the VIP's own segment reach this host. Clients behind
    /// other interfaces, such as this host's containers, have no other way to the VIP.
    pub(super) fn segment_of(&self, vip: Vip) -> Vec<u32> {
        let inside = self.subnets.iter().filter(|(_, net)| net.contains(&vip.address()));
        let inside: Vec<u32> = inside.map(|(index, _)| *index).collect();
        if !inside.is_empty() {
            return inside;
        }
        if self.named.is_empty() { self.interfaces.clone() } else { self.named.clone() }
    }

    /// Each VIP with each interface to its segment.
    fn with_interfaces<'a>(&self, vips: impl IntoIterator<Item = &'a Vip>) -> BTreeSet<(u32, Vip)> {
        let mut pairs = BTreeSet::new();
        for &vip in vips {
            for interface in self.segment_of(vip) {
                pairs.insert((interface, vip));
            }
        }
        pairs
    }

    /// Groups VIPs by the interfaces to their segment.
    fn by_segment<'a>(
        &self,
        vips: impl IntoIterator<Item = &'a Vip>,
    ) -> BTreeMap<Vec<u32>, BTreeSet<Vip>> {
        let mut segments: BTreeMap<Vec<u32>, BTreeSet<Vip>> = BTreeMap::new();
        for vip in vips {
            segments.entry(self.segment_of(*vip)).or_default().insert(*vip);
        }
        segments
    }
}

/// The next hops to each node that gets packets from this host.
struct Paths<'a> {
    hops: BTreeMap<&'a NodeName, Vec<NextHop>>,
    sharing: &'a Sharing,
}

impl Paths<'_> {
    /// The next hops to a node, first those on the interfaces in `segment`.
    fn hops(&self, name: &NodeName, segment: &[u32]) -> Vec<NextHop> {
        let mut hops = self.hops.get(name).cloned().unwrap_or_default();
        hops.sort_by_key(|hop| !segment.contains(&hop.interface));
        hops
    }

    /// The nodes with their VIPs. A node with several next hops has an entry for each segment of
    /// its VIPs.
    fn to_nodes(&self, nodes: &BTreeMap<NodeName, BTreeSet<Vip>>) -> Vec<PeerPath> {
        let mut paths = Vec::new();
        for (name, vips) in nodes {
            match self.hops(name, &[])[..] {
                [] => {}
                [hop] => paths.push(PeerPath { hops: vec![hop], vips: vips.clone() }),
                _ => {
                    for (segment, vips) in self.sharing.by_segment(vips) {
                        paths.push(PeerPath { hops: self.hops(name, &segment), vips });
                    }
                }
            }
        }
        paths
    }

    /// The other nodes that may route connections through a gateway, in the order in which they get
    /// a packet.
    fn routers(&self, shared: &ForwardingTables) -> Routers {
        let Sharing { me, gateways, .. } = self.sharing;
        let mut candidates: BTreeMap<&NodeName, BTreeSet<Vip>> = BTreeMap::new();
        for (name, vips) in shared.holders.iter().chain(&shared.owners) {
            candidates.entry(name).or_default().extend(vips.intersection(gateways));
        }
        // The order for TCP is by name. The order for UDP has the former owners by name, and then
        // the owners by name.
        let is_owner_here = !shared.owned.is_disjoint(gateways);
        let mut routers = Routers::default();
        let mut udp_owners = Vec::new();
        for (name, vips) in candidates {
            let path = PeerPath { hops: self.hops(name, &[]), vips };
            if path.vips.is_empty() || path.hops.is_empty() {
                continue;
            }
            routers.tcp.push(Router { path: path.clone(), is_after: name > me });
            if shared.silent.contains(name) {
                continue;
            }
            let is_owner = shared.owners.get(name).is_some_and(|vips| !vips.is_disjoint(gateways));
            if is_owner {
                udp_owners.push(Router { path, is_after: !is_owner_here || name > me });
            } else {
                routers.udp.push(Router { path, is_after: !is_owner_here && name > me });
            }
        }
        routers.udp.extend(udp_owners);
        routers
    }

    /// The next hop to a server of VIPs with `spread`. Until the server is known on their segment,
    /// another network has to do, unless a reverse path filter would drop the packets there. The
    /// server is assumed to filter as this host does.
    fn server(&self, name: &NodeName, segment: &[u32], has_ipv4: bool) -> Option<NextHop> {
        let mut hops = self.hops(name, segment).into_iter();
        hops.find(|hop| {
            segment.contains(&hop.interface) || !has_ipv4 || !has_strict_rp_filter(hop.interface)
        })
    }

    /// The next hops of all buckets, for each segment of the VIPs. This host serves the clients of
    /// a server without a next hop, and adds that server to `unreached`.
    fn spread(&self, spreading: &Spreading, unreached: &mut BTreeSet<NodeName>) -> Vec<Spread> {
        let mut all = Vec::new();
        for (segment, vips) in self.sharing.by_segment(&spreading.vips) {
            let has_ipv4 = vips.iter().any(|vip| vip.is_ipv4());
            // Number 0 stands for this host.
            let mut hops = vec![None];
            for (name, number) in spreading.nodes.iter().zip(1..) {
                let hop = self.server(name, &segment, has_ipv4);
                if hop.is_none() && spreading.to.contains(&number) {
                    unreached.insert(name.clone());
                }
                hops.push(hop);
            }
            let hop = |number: &u16| hops.get(usize::from(*number)).copied().flatten();
            all.push(Spread {
                shared: self.sharing.with_interfaces(&vips),
                vips,
                by_port: spreading.by_port,
                to: spreading.to.iter().map(hop).collect(),
                before: spreading
                    .before
                    .iter()
                    .map(|nodes| nodes.iter().map(hop).collect())
                    .collect(),
            });
        }
        all
    }
}

/// Separates the VIPs that this node owns, because the rules count only their copies.
fn split_by_ownership(spreading: &Spreading, owned: &BTreeSet<Vip>) -> [Spreading; 2] {
    let (own, moved): (Vec<Vip>, Vec<Vip>) =
        spreading.vips.iter().partition(|vip| owned.contains(vip));
    [own, moved].map(|vips| Spreading { vips, ..spreading.clone() })
}

/// Whether the interface drops IPv4 packets whose sender the host would reach by another interface.
fn has_strict_rp_filter(interface: u32) -> bool {
    let Ok(name) = if_indextoname(interface) else { return false };
    // The higher value of `all` and the interface applies, and 1 is the strict mode.
    rp_filter("all").max(rp_filter(&name.to_string_lossy())) == Some(1)
}

fn rp_filter(interface: &str) -> Option<u8> {
    let text =
        std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{interface}/rp_filter")).ok()?;
    text.trim().parse().ok()
}

/// Keeps connections alive across moves of their VIPs.
#[derive(Debug)]
pub struct Connections {
    table: ConnectionTable,
    next_hops: NextHops,
    content: Content,
    /// Whether the kernel has accepted a write. Until then it may have the tables of an earlier
    /// daemon.
    is_written: bool,
    /// Why the kernel refused the last change.
    refused: Option<HostError>,
    /// Servers of pools with `spread` to which this host has no next hop.
    unreached: BTreeSet<NodeName>,
}

impl Connections {
    /// Opens the sockets. `kept` are the VIPs that an earlier daemon left for their connections.
    /// They accept no new clients.
    pub fn open(kept: BTreeSet<Vip>) -> Result<Self, HostError> {
        Self::open_for(kept, &BTreeSet::new())
    }

    /// Like [`Self::open`], but the VIPs that this node has `offered` keep accepting new clients.
    /// Their resets are held back, because peers may still send copies of their packets.
    pub(crate) fn open_for(
        kept: BTreeSet<Vip>,
        offered: &BTreeSet<Vip>,
    ) -> Result<Self, HostError> {
        let table = ConnectionTable::open()?;
        let next_hops = NextHops::open()?;
        let content = Content::default();
        let mut connections = Self {
            table,
            next_hops,
            content,
            is_written: false,
            refused: None,
            unreached: BTreeSet::new(),
        };
        // The VIPs are closed on all interfaces, because their segments are not known yet.
        let interfaces: Vec<u32> = if_nameindex().iter().flatten().map(Interface::index).collect();
        let closed = kept
            .difference(offered)
            .flat_map(|vip| interfaces.iter().map(|index| (*index, *vip)))
            .collect();
        connections.set(Content { vips: &kept | offered, closed, ..Content::default() });
        Ok(connections)
    }

    /// Updates the next hops and the tables for the connections that this node shares with others.
    pub(crate) fn share(&mut self, shared: &ForwardingTables, sharing: &Sharing) {
        let ForwardingTables {
            kept,
            closed,
            known_elsewhere,
            owned,
            holders,
            silent: _,
            owners,
            spread,
            copied,
        } = shared;
        let names = holders
            .keys()
            .chain(owners.keys())
            .chain(spread.iter().flat_map(|spreading| &spreading.nodes));
        let names: BTreeSet<&NodeName> = names.collect();
        let known = if names.is_empty() { BTreeSet::new() } else { self.next_hops.neighbours() };
        let mut nodes = BTreeMap::new();
        for name in names {
            let macs = sharing.macs.get(name).map(Vec::as_slice).unwrap_or_default();
            nodes.insert(name, sharing.neighbours(macs, &known));
        }
        let neighbours: BTreeSet<(u32, MacAddr)> = nodes.values().flatten().copied().collect();
        let next_hops = self.next_hops.add(&neighbours);
        let mut paths = Paths { hops: BTreeMap::new(), sharing };
        for (name, neighbours) in nodes {
            paths.hops.insert(
                name,
                neighbours
                    .iter()
                    .filter_map(|neighbour| next_hops.get(neighbour).copied())
                    .collect(),
            );
        }
        self.unreached.clear();
        let spread = spread
            .iter()
            .flat_map(|spreading| split_by_ownership(spreading, owned))
            .flat_map(|spreading| paths.spread(&spreading, &mut self.unreached))
            .collect();
        let routers = paths.routers(shared);
        let unattached =
            sharing.with_interfaces(sharing.unattached.iter().chain(&sharing.announced));
        let content = Content {
            vips: kept.union(known_elsewhere).copied().collect(),
            closed: sharing.with_interfaces(closed),
            owned: owned.clone(),
            bypasses_ipvs: (!shared.spread.is_empty() || !holders.is_empty()) && ipvs::is_loaded(),
            spread,
            holders: paths.to_nodes(holders),
            routers,
            owners: paths.to_nodes(owners),
            peers: sharing.macs.values().flatten().copied().collect(),
            own: sharing.own.clone(),
            expires: None,
            counted: if shared.needs_counts() { sharing.counted.clone() } else { Vec::new() },
            copied: copied.clone(),
            announced: sharing.announced.clone(),
            default_gateways: if unattached.is_empty() {
                BTreeSet::new()
            } else {
                sharing.default_gateways.clone()
            },
            unattached,
        };
        // Without tables, a new MAC address of a peer's container is no reason for a transaction.
        self.set(if content.needs_tables() { content } else { Content::default() });
        self.next_hops.retain(&neighbours);
    }

    /// The kernel's shortcoming for the status, if it cannot copy packets. The node still serves
    /// everything that is declared. With `spread` it does not, and the audit reports that instead.
    pub(crate) fn limitation(&self) -> Option<&'static str> {
        let lacks_module = self.refused.as_ref()?.errno == Some(libc::ENOENT);
        (lacks_module && self.content.spread.is_empty()).then_some(LACKS_MODULES)
    }

    /// Compares the kernel's tables with the wanted ones, and writes them again if they differ.
    pub fn audit(&mut self) -> Comparison {
        // The kernel sends no notification when a program loads IPVS.
        let sends_copies = !self.content.spread.is_empty() || !self.content.holders.is_empty();
        if sends_copies && !self.content.bypasses_ipvs && ipvs::is_loaded() {
            self.set(Content { bypasses_ipvs: true, ..self.content.clone() });
        }
        if self.refused.is_some() {
            let written = self.table.write_pending(&self.content);
            self.finish_write(written);
        }
        let is_needed = self.content.needs_tables() && self.limitation().is_none();
        match &self.refused {
            Some(error) if is_needed => return Err(format!("{}; {CONSEQUENCE}", error.message())),
            Some(_) => {}
            None => {
                if let Err(difference) = self.table.compare(&self.content) {
                    self.write_again();
                    return Err(difference);
                }
            }
        }
        if self.table.lacks_gateway_rules(&self.content) {
            return Err(
                "the kernel lacks nft_ct: connections through a gateway end when its VIP moves"
                    .to_owned(),
            );
        }
        if self.unreached.is_empty() {
            return Ok(());
        }
        Err(format!(
            "no next hop to {} on the VIPs' segment; this node serves their share of `spread`",
            some(&self.unreached, 3)
        ))
    }

    /// Writes the tables again.
    pub fn write_again(&mut self) {
        self.table.start_over();
        let written = self.table.set(&self.content);
        self.finish_write(written);
    }

    fn set(&mut self, content: Content) {
        if content == self.content && (self.is_written || self.refused.is_some()) {
            return;
        }
        // While another node served a VIP's clients, one of them may have used its port again.
        // Otherwise the host keeps its list of connections: without it, each holder gets a copy of
        // their next packet.
        if !self.is_written
            || !content.owned.is_subset(&self.content.owned)
            || content.spread != self.content.spread
        {
            self.table.forget_connections();
        }
        self.content = content;
        let written = self.table.set(&self.content);
        self.finish_write(written);
    }

    /// Notes the kernel's reply to a write of the content. The next audit repeats a refused write.
    fn finish_write(&mut self, written: Result<(), HostError>) {
        match written {
            Ok(()) => {
                self.refused = None;
                self.is_written = true;
                if let Err(errno) = self.table.clear_timestamps(&self.content) {
                    tracing::debug!(
                        errno,
                        "an interface with the queueing discipline fq drops packets of open connections that this node passes on"
                    );
                }
            }
            Err(error) => {
                if self.refused.is_none() && !self.content.vips.is_empty() {
                    tracing::warn!(%error, "open connections end when their VIP moves: this needs the kernel modules nft_dup_ipv4, nft_dup_ipv6 and nft_hash");
                }
                self.refused = Some(error);
            }
        }
    }

    /// Writes the tables that outlive a stopping daemon. `kept` says how long each VIP stays on
    /// this host.
    ///
    /// The tables drop no new clients, because the program that starts next may not know
    /// them. Resets still go to the current owners, and so do the new UDP flows that a gateway's
    /// owner forwards to this host.
    pub(crate) fn leave(&mut self, kept: &BTreeMap<Vip, Duration>) {
        let expires = kept.values().max().copied();
        let mut owners = self.content.owners.clone();
        for owner in &mut owners {
            owner.vips.retain(|vip| kept.contains_key(vip));
        }
        owners.retain(|owner| !owner.vips.is_empty());
        let owner_hops: Vec<NextHop> =
            owners.iter().flat_map(|owner| &owner.hops).copied().collect();
        let neighbours: BTreeSet<(u32, MacAddr)> =
            owner_hops.iter().map(|hop| (hop.interface, hop.mac)).collect();
        let mut udp = self.content.routers.udp.clone();
        udp.retain(|router| router.path.hops.iter().any(|hop| owner_hops.contains(hop)));
        let mut peers: BTreeSet<MacAddr> =
            udp.iter().flat_map(|router| &router.path.hops).map(|hop| hop.mac).collect();
        let mut unattached = self.content.unattached.clone();
        unattached.retain(|(_, vip)| kept.contains_key(vip));
        if !unattached.is_empty() {
            peers.extend(&self.content.peers);
        }
        let default_gateways = self.content.default_gateways.clone();
        let vips = kept.keys().copied().collect();
        let routers = Routers { tcp: Vec::new(), udp };
        let own = self.content.own.clone();
        self.set(Content {
            vips,
            routers,
            owners,
            peers,
            own,
            expires,
            unattached,
            default_gateways,
            ..Content::default()
        });
        self.next_hops.retain(&neighbours);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host has bridges and containers whose MAC addresses are in its record as well.
    #[test]
    fn holder_is_found_on_its_segment() {
        let mac = |last: u8| MacAddr([2, 0, 0, 0, 0, last]);
        let mut sharing = Sharing {
            me: NodeName::new("a").unwrap(),
            macs: BTreeMap::new(),
            gateways: BTreeSet::new(),
            interfaces: vec![3],
            seen: BTreeSet::new(),
            own: BTreeSet::new(),
            subnets: Vec::new(),
            named: Vec::new(),
            greeted: Vec::new(),
            counted: Vec::new(),
            unattached: Vec::new(),
            announced: BTreeSet::new(),
            default_gateways: BTreeSet::new(),
        };
        assert_eq!(
            sharing.neighbours(&[mac(1)], &BTreeSet::new()),
            [(3, mac(1))],
            "there is only one"
        );
        let both = [mac(1), mac(2)];
        sharing.interfaces = vec![3, 4];
        assert_eq!(sharing.neighbours(&both, &BTreeSet::new()), []);
        assert_eq!(sharing.neighbours(&both, &[(3, mac(2)), (4, mac(9))].into()), [(3, mac(2))]);
        sharing.seen = [(4, mac(1))].into();
        assert_eq!(sharing.neighbours(&both, &BTreeSet::new()), [(4, mac(1))]);
        let of_keepalived = MacAddr([0, 0, 0x5e, 0, 1, 7]);
        let known = [(4, of_keepalived)].into();
        assert_eq!(sharing.neighbours(&[of_keepalived, mac(1)], &known)[0], (4, mac(1)));
        sharing.seen.insert((4, mac(2)));
        sharing.greeted = vec![(4, mac(2)), (4, mac(1))];
        assert_eq!(
            sharing.neighbours(&both, &BTreeSet::new()),
            sharing.greeted,
            "the latest greeting counts"
        );
    }
}
