//! The host as the engine wants it: one value that says what the kernel may answer, accept and pass
//! on.
//!
//! The agent must apply a new state in two halves (`carry_out`). Before it sends the datagrams of
//! the step, the kernel must stop everything that the state forbids. The rest follows afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use serde::Serialize;

use rendezvip_manifest::desired::Attach;
use rendezvip_placement::senders::Senders;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// The host as the engine wants it. Copies share what is equal, so a copy and a comparison cost
/// little.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostState {
    /// The end of the view's lease. The host answers for its served VIPs until this time.
    pub lease: Option<Instant>,
    /// The end of the lease that the node gives itself. It applies only to the VIPs in
    /// `may_be_alone`.
    pub alone: Option<Instant>,
    /// The fence covers these VIPs and no others. None before a desired state is loaded: the fence
    /// then keeps covering those of the daemon's last run.
    pub guarded: Option<Arc<BTreeSet<Vip>>>,
    /// VIPs of pools with `partition: available`.
    pub may_be_alone: Arc<BTreeSet<Vip>>,
    /// VIPs of pools with `attach: loopback` that are on `lo`, whichever node answers for them.
    pub on_loopback: Arc<BTreeSet<Vip>>,
    /// VIPs that this node serves or has just given away.
    pub vips: VipsOnHost,
    /// VIPs that this node has stopped and expects back. Their services keep running.
    pub expected_back: Arc<BTreeSet<Vip>>,
    /// VIPs that another node has taken for good. Their connections on this host cannot continue,
    /// so the agent closes them when a VIP enters this set.
    pub abandoned: Arc<BTreeSet<Vip>>,
    /// Connections that continue at another node than the owner of their VIP.
    pub connections: Arc<ForwardingTables>,
    /// VIPs from which the host's own new connections leave.
    pub senders: Arc<Senders>,
    /// Routes of the uplinks that have VIPs here.
    pub uplinks: Arc<BTreeSet<UplinkRoute>>,
    /// MAC addresses that move with VIPs.
    pub macs: Arc<VirtualMacs>,
}

/// Virtual MAC addresses on the host. Without a lease, it neither sends from one nor accepts frames
/// for it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct VirtualMacs {
    /// The addresses that the fence covers.
    pub guarded: BTreeSet<MacAddr>,
    /// The addresses from which the host may send.
    pub held: BTreeSet<MacAddr>,
    /// The held addresses for which the node's own lease counts too.
    pub may_be_alone: BTreeSet<MacAddr>,
    /// The addresses for which each interface accepts frames.
    pub accepted: BTreeSet<(InterfaceName, MacAddr)>,
    /// Served VIPs that have a virtual MAC address. The kernel must not answer for these, as it
    /// would name the host's own MAC address.
    pub vips: BTreeSet<Vip>,
}

/// A route through an interface on which the host has no address of its own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct UplinkRoute {
    /// The interface.
    pub interface: InterfaceName,
    /// A subnet of the uplink, or all addresses of a family.
    pub to: IpNet,
    /// The gateway of a default route.
    pub gateway: Option<IpAddr>,
    /// The host serves a VIP of the subnet. Otherwise it has only older connections, and its own
    /// programs prefer any other route.
    pub is_owner: bool,
}

/// The state of a VIP on the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum VipOnHost {
    /// The host answers for the VIP while a lease lasts.
    Serving {
        /// The interface that carries it.
        interface: InterfaceName,
        /// How it is attached there.
        attach: Attach,
        /// The number of this start. With another number, the host has to attach the VIP again.
        start: u64,
    },
    /// The VIP moved away. The host still accepts its traffic, but answers no ARP or NDP request.
    Accepting {
        /// When the host stops accepting the traffic.
        until: Instant,
    },
}

/// Where the kernel forwards packets of VIPs that have connections on several nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct ForwardingTables {
    /// VIPs that moved away and whose connections continue here. The agent reports in
    /// [`Event::Connected`](super::event::Event::Connected) which of them still have any.
    pub kept: BTreeSet<Vip>,
    /// VIPs on this host whose new clients it must not serve. It lost them with its lease, its
    /// daemon was away, or no view says yet who owns them.
    pub closed: BTreeSet<Vip>,
    /// VIPs on this host of which other nodes may have connections.
    pub known_elsewhere: BTreeSet<Vip>,
    /// The VIPs for which the host forwards packets as their owner, even packets that came through
    /// a peer. These are only the served VIPs that have `spread` or are in `known_elsewhere`.
    pub owned: BTreeSet<Vip>,
    /// Nodes that get a copy of each packet for these VIPs whose connection this host does not
    /// know. The owner resets such a connection once each of them has refused it.
    pub holders: BTreeMap<NodeName, BTreeSet<Vip>>,
    /// The holders that lost their VIPs without a handover, or that answer no probe. Their hosts
    /// may be dead, so they get no packet that may also begin something new.
    pub silent: BTreeSet<NodeName>,
    /// Owners of VIPs on this host. They get the resets for connections that this host does not
    /// know.
    pub owners: BTreeMap<NodeName, BTreeSet<Vip>>,
    /// VIPs of this node that other nodes serve as well.
    pub spread: Vec<Spreading>,
    /// VIPs of other owners for which the host counts the copies that arrive. Empty unless the node
    /// has clients of such a VIP. Counting decides nothing, so recordings leave it out.
    #[serde(skip)]
    pub copied: BTreeSet<Vip>,
}

impl ForwardingTables {
    /// Whether the host sends copies as an owner, or expects some.
    pub fn needs_counts(&self) -> bool {
        !self.owned.is_empty() || !self.copied.is_empty()
    }
}

/// VIPs that several nodes serve, and the node for each group of clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Spreading {
    /// VIPs of pools with the same servers. This node owns them and forwards packets.
    pub vips: Vec<Vip>,
    /// TCP connections are distributed by the client's address and port, other packets by its
    /// address.
    pub by_port: bool,
    /// The other nodes. `to` and `before` name a node by its position in this list, from 1, and
    /// name this node by 0.
    pub nodes: Vec<NodeName>,
    /// The server of each bucket of clients.
    pub to: Vec<u16>,
    /// Earlier values of `to`, whose servers may still have connections. A bucket without such a
    /// server has the same entry as in `to`.
    pub before: Vec<Vec<u16>>,
}

/// Number of pages of [`VipsOnHost`]. Of 10,000 VIPs, a page has 150.
const PAGES: usize = 64;

/// The state of each VIP on the host. Copies share all pages that are equal, so a change of one VIP
/// copies and compares only one page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VipsOnHost(Arc<Vec<Arc<BTreeMap<Vip, VipOnHost>>>>);

impl Default for VipsOnHost {
    fn default() -> Self {
        Self(Arc::new(vec![Arc::default(); PAGES]))
    }
}

/// Neighbouring addresses are in different pages.
fn page_of(vip: Vip) -> usize {
    let last = match vip.address() {
        IpAddr::V4(v4) => v4.octets()[3],
        IpAddr::V6(v6) => v6.octets()[15],
    };
    usize::from(last) % PAGES
}

impl VipsOnHost {
    /// The state of this VIP.
    pub fn get(&self, vip: Vip) -> Option<&VipOnHost> {
        self.0[page_of(vip)].get(&vip)
    }

    /// The interface on which the host serves this VIP, and how it is attached there.
    pub fn attachment(&self, vip: Vip) -> Option<(&InterfaceName, Attach)> {
        match self.get(vip)? {
            VipOnHost::Serving { interface, attach, .. } => Some((interface, *attach)),
            VipOnHost::Accepting { .. } => None,
        }
    }

    /// Whether the host accepts this VIP's traffic by a local route, as long as it has no address
    /// for it.
    pub fn has_route(&self, vip: Vip) -> bool {
        match self.get(vip) {
            Some(VipOnHost::Serving { attach, .. }) => *attach == Attach::Interface,
            Some(VipOnHost::Accepting { .. }) => true,
            None => false,
        }
    }

    /// Whether the host serves this VIP on the same interface as in `before`.
    pub fn stays(&self, vip: Vip, before: &Self) -> bool {
        self.attachment(vip)
            .zip(before.attachment(vip))
            .is_some_and(|((new, _), (old, _))| new == old)
    }

    /// All VIPs that the host serves.
    pub fn served(&self) -> impl Iterator<Item = Vip> + '_ {
        let all = self.0.iter().flat_map(|page| page.iter());
        all.filter(|(_, standing)| matches!(standing, VipOnHost::Serving { .. }))
            .map(|(vip, _)| *vip)
    }

    /// VIPs whose state differs from that in `before`, in order.
    pub fn changed_since(&self, before: &Self) -> Vec<Vip> {
        if Arc::ptr_eq(&self.0, &before.0) {
            return Vec::new();
        }
        let mut changed = Vec::new();
        for (new, old) in self.0.iter().zip(before.0.iter()) {
            if Arc::ptr_eq(new, old) {
                continue;
            }
            changed.extend(
                new.iter().filter(|(vip, state)| old.get(vip) != Some(state)).map(|(vip, _)| *vip),
            );
            changed.extend(old.keys().filter(|vip| !new.contains_key(vip)));
        }
        changed.sort_unstable();
        changed
    }

    /// Sets the state of a VIP, or removes the VIP.
    pub fn set(&mut self, vip: Vip, standing: Option<VipOnHost>) {
        if self.get(vip) == standing.as_ref() {
            return;
        }
        let page = Arc::make_mut(&mut Arc::make_mut(&mut self.0)[page_of(vip)]);
        match standing {
            Some(standing) => page.insert(vip, standing),
            None => page.remove(&vip),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_one_vip_copies_one_page() {
        let vip = |number: u32| {
            Vip::new(std::net::Ipv4Addr::from_bits(0x0a63_2000 + number).into()).unwrap()
        };
        let serving = |start| {
            Some(VipOnHost::Serving {
                interface: InterfaceName::new("eth0").unwrap(),
                attach: Attach::None,
                start,
            })
        };
        let mut now = VipsOnHost::default();
        (0..10_000).for_each(|number| now.set(vip(number), serving(1)));
        let before = now.clone();
        now.set(vip(7), serving(1));
        assert!(Arc::ptr_eq(&now.0, &before.0), "nothing changed");
        now.set(vip(7), None);
        now.set(vip(64 + 7), serving(2));
        let copied: Vec<usize> =
            (0..PAGES).filter(|page| !Arc::ptr_eq(&now.0[*page], &before.0[*page])).collect();
        assert_eq!(copied.len(), 1);
        assert!(now.0[copied[0]].len() < 200);
        assert_eq!(now.changed_since(&before), [vip(7), vip(64 + 7)]);
        assert_eq!(before.changed_since(&now), [vip(7), vip(64 + 7)]);
        assert_eq!(now.served().count(), 9_999);
    }
}
