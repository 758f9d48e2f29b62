//! The host as the engine wants it: one value that says what the kernel may answer, accept and pass on.
//!
//! In: the state of the engine after a step. Out: a [`HostState`], and the VIPs that stand otherwise in another one. Not here: changes
//! of the kernel (`agent`), which compares the value with what the kernel has.
//!
//! Before a datagram leaves, the kernel allows nothing that the new state forbids. Afterwards it allows everything that the state
//! allows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use serde::Serialize;

use super::Engine;
use crate::manifest::desired::Attach;
use crate::name::{InterfaceName, NodeName};
use crate::placement::senders::Senders;
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::ethernet::MacAddr;

/// The host as the engine wants it. Copies share what is equal, so a copy and a comparison cost little.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostState {
    /// Until then the host answers for the VIPs that it serves.
    pub lease: Option<Instant>,
    /// Until then it answers for those of `may_be_alone`, even without a lease.
    pub alone: Option<Instant>,
    /// The fence covers these VIPs and no others. None before a desired state is loaded: it goes on covering those of the daemon's last
    /// run.
    pub guarded: Option<Arc<BTreeSet<Vip>>>,
    /// VIPs of pools with `partition: available`.
    pub may_be_alone: Arc<BTreeSet<Vip>>,
    /// VIPs of pools with `attach: loopback` that are on `lo`, whichever node answers for them.
    pub on_loopback: Arc<BTreeSet<Vip>>,
    /// VIPs that this node serves or has just given away.
    pub vips: Standings,
    /// VIPs that this node has stopped and expects back. Their services keep running.
    pub resting: Arc<BTreeSet<Vip>>,
    /// Connections that go on at another node than the owner of their VIP.
    pub connections: Arc<Shared>,
    /// VIPs from which the host's own new connections leave.
    pub senders: Arc<Senders>,
    /// Routes of the uplinks that have VIPs here.
    pub uplinks: Arc<BTreeSet<UplinkRoute>>,
    /// MAC addresses that move with VIPs.
    pub macs: Arc<VirtualMacs>,
}

/// Virtual MAC addresses on the host. Without a lease, it neither sends from one nor accepts frames for it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct VirtualMacs {
    /// The fence covers these.
    pub guarded: BTreeSet<MacAddr>,
    /// Those from which the host may send.
    pub held: BTreeSet<MacAddr>,
    /// Those of them for which the lease without a view counts, too.
    pub may_be_alone: BTreeSet<MacAddr>,
    /// Those for which each interface accepts frames.
    pub accepted: BTreeSet<(InterfaceName, MacAddr)>,
    /// Served VIPs that have one. The kernel must not answer for these, as it would name the host's own MAC address.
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
    /// The host serves a VIP of the subnet. Otherwise it has only older connections, and any other route goes first.
    pub is_owner: bool,
}

/// How a VIP stands on the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Standing {
    /// The host answers for it while a lease lasts.
    Serving {
        /// The interface that carries it.
        interface: InterfaceName,
        /// How it is attached there.
        attach: Attach,
        /// The number of this start. With another number, the host has to attach the VIP again.
        start: u64,
    },
    /// It moved away. The host still accepts its traffic and answers nobody.
    Accepting {
        /// The end of that.
        until: Instant,
    },
}

/// VIPs that have connections on several nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Shared {
    /// VIPs that moved away and whose connections continue here. Report those without open connections.
    pub kept: BTreeSet<Vip>,
    /// VIPs on this host whose new clients it must not serve. It lost them with its lease, its daemon was away, or no view says yet who
    /// owns them.
    pub closed: BTreeSet<Vip>,
    /// VIPs on this host of which other nodes may have connections.
    pub known_elsewhere: BTreeSet<Vip>,
    /// Those of them that this node owns. It passes on packets that came through a peer, too.
    pub owned: BTreeSet<Vip>,
    /// Nodes that get a copy of each packet for these VIPs whose connection this host does not know. The owner resets such a
    /// connection once each of them has refused it.
    pub holders: BTreeMap<NodeName, BTreeSet<Vip>>,
    /// Those of them that lost their VIPs in silence. Their hosts may be dead, so they get no packet that may also begin something new.
    pub silent: BTreeSet<NodeName>,
    /// Owners of VIPs on this host. They get the resets for connections that this host does not know.
    pub owners: BTreeMap<NodeName, BTreeSet<Vip>>,
    /// VIPs of this node that other nodes serve as well.
    pub spread: Vec<Spreading>,
}

/// VIPs that several nodes serve, and the node for each group of clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Spreading {
    /// VIPs of pools with the same servers. This node owns them and forwards packets.
    pub vips: Vec<Vip>,
    /// TCP connections are distributed by the client's address and port, other packets by its address.
    pub by_port: bool,
    /// The other nodes. The number of a bucket is the position in this list, from 1; 0 is this node.
    pub nodes: Vec<NodeName>,
    /// The node that serves each bucket of clients.
    pub to: Vec<u16>,
    /// Further nodes that may still have connections: each list has one for every bucket, or repeats the node in `to`.
    pub before: Vec<Vec<u16>>,
}

/// Number of pages of [`Standings`]. Of 10,000 VIPs, a page has 150.
const PAGES: usize = 64;

/// VIPs that stand on the host. Copies share all pages that are equal, so a change of one VIP copies and compares only one page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standings(Arc<Vec<Arc<BTreeMap<Vip, Standing>>>>);

impl Default for Standings {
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

impl Standings {
    /// How this VIP stands.
    pub fn get(&self, vip: Vip) -> Option<&Standing> {
        self.0[page_of(vip)].get(&vip)
    }

    /// The interface on which the host serves this VIP, and how it is attached there.
    pub fn attachment(&self, vip: Vip) -> Option<(&InterfaceName, Attach)> {
        match self.get(vip)? {
            Standing::Serving { interface, attach, .. } => Some((interface, *attach)),
            Standing::Accepting { .. } => None,
        }
    }

    /// Whether the host accepts this VIP's traffic by a local route, as long as it has no address for it.
    pub fn has_route(&self, vip: Vip) -> bool {
        match self.get(vip) {
            Some(Standing::Serving { attach, .. }) => *attach == Attach::Interface,
            Some(Standing::Accepting { .. }) => true,
            None => false,
        }
    }

    /// Whether the host serves this VIP on the same interface as in `before`.
    pub fn stays(&self, vip: Vip, before: &Self) -> bool {
        self.attachment(vip).zip(before.attachment(vip)).is_some_and(|((new, _), (old, _))| new == old)
    }

    /// All VIPs that the host serves.
    pub fn served(&self) -> impl Iterator<Item = Vip> + '_ {
        let all = self.0.iter().flat_map(|page| page.iter());
        all.filter(|(_, standing)| matches!(standing, Standing::Serving { .. })).map(|(vip, _)| *vip)
    }

    /// VIPs that stand otherwise than in `before`, in order.
    pub fn changed_since(&self, before: &Self) -> Vec<Vip> {
        if Arc::ptr_eq(&self.0, &before.0) {
            return Vec::new();
        }
        let pages = self.0.iter().zip(before.0.iter()).filter(|(new, old)| !Arc::ptr_eq(new, old));
        let changed = pages.flat_map(|(new, old)| {
            let gone = old.keys().filter(|vip| !new.contains_key(vip));
            new.iter().filter(|(vip, standing)| old.get(vip) != Some(standing)).map(|(vip, _)| vip).chain(gone)
        });
        let mut changed: Vec<Vip> = changed.copied().collect();
        changed.sort_unstable();
        changed
    }

    /// Changes how a VIP stands.
    pub fn set(&mut self, vip: Vip, standing: Option<Standing>) {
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

impl Engine {
    /// The host as this node wants it now.
    pub fn host(&self) -> HostState {
        HostState {
            lease: self.protocol.lease(),
            alone: self.alone.lease,
            guarded: self.fence.is_set.then(|| self.fence.guarded.clone()),
            may_be_alone: self.alone.may_be_alone.clone(),
            on_loopback: self.fence.on_loopback.clone(),
            vips: self.vips.on_host().clone(),
            resting: self.resting.vips.clone(),
            connections: self.connections.shared.clone(),
            senders: self.senders.in_use.clone(),
            uplinks: self.uplinks.routes.clone(),
            macs: self.macs.on_host.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_one_vip_copies_one_page() {
        let vip = |number: u32| Vip::new(std::net::Ipv4Addr::from_bits(0x0a63_2000 + number).into()).unwrap();
        let serving = |start| {
            Some(Standing::Serving { interface: InterfaceName::new("eth0").unwrap(), attach: Attach::None, start })
        };
        let mut now = Standings::default();
        (0..10_000).for_each(|number| now.set(vip(number), serving(1)));
        let before = now.clone();
        now.set(vip(7), serving(1));
        assert!(Arc::ptr_eq(&now.0, &before.0), "nothing changed");
        now.set(vip(7), None);
        now.set(vip(64 + 7), serving(2));
        let copied: Vec<usize> = (0..PAGES).filter(|page| !Arc::ptr_eq(&now.0[*page], &before.0[*page])).collect();
        assert_eq!(copied.len(), 1);
        assert!(now.0[copied[0]].len() < 200);
        assert_eq!(now.changed_since(&before), [vip(7), vip(64 + 7)]);
        assert_eq!(before.changed_since(&now), [vip(7), vip(64 + 7)]);
        assert_eq!(now.served().count(), 9_999);
    }
}
