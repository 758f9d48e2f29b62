//! Asks by ARP or neighbour discovery whether the host of a silent node is alive. Its kernel
//! replies even while its daemon hangs.
//!
//! Overlay networks reply for their hosts, also for dead ones. Some do so only for a broadcast, so
//! a request goes to the node's own MAC addresses. The first request also goes to a MAC address
//! that no host has. Two equal replies then show that the network is the one that replies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::context::Context;
use rendezvip_announce::conflict::{Claim, ClaimKind};
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;

/// The time that a host has for its reply. Clients of a dead host are not reset before that, but
/// most retransmit only later; the minimum of Linux is 200 ms.
pub(super) const REPLY_TIME: Duration = Duration::from_millis(100);

/// Maximum number of MAC addresses at which a node is probed. A host has one for each bridge and
/// container.
const MAX_MACS: usize = 32;

/// A locally administered MAC address that no host has.
const UNUSED_MAC: MacAddr = MacAddr([0x02, 0x72, 0x76, 0x69, 0x70, 0x00]);

/// Tells whether a request for an address is still queued, or left after the given time. The rate
/// limit may delay requests.
pub(crate) type ProbedAfter<'a> = &'a dyn Fn(Vip, Instant) -> bool;

/// A request for a node's address that the advertiser should send to each of these MAC addresses.
#[derive(Debug)]
pub(crate) struct HostProbe {
    pub interface: InterfaceName,
    /// The node's address. It is no VIP, but the frames take this type.
    pub address: Vip,
    pub macs: Vec<MacAddr>,
}

/// The state of the last probe of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeResult {
    NotProbed,
    /// The host still has time for its reply.
    Pending,
    Replied,
    Unanswered {
        asked_at: Instant,
    },
    /// The network replies in place of the host, so a probe proves nothing.
    Proxied,
}

#[derive(Debug)]
struct OpenProbe {
    node: NodeName,
    asked_at: Instant,
    /// The MAC addresses in the replies.
    replies: BTreeSet<MacAddr>,
    /// The request also went to [`UNUSED_MAC`].
    tests_network: bool,
    is_proxied: bool,
}

#[derive(Debug, Default)]
pub(super) struct HostProbes {
    by_address: BTreeMap<Vip, OpenProbe>,
    /// The MAC address that each node's address last had on the wire. A host that is not listed is
    /// probed at all its MAC addresses.
    known_macs: BTreeMap<Vip, MacAddr>,
}

impl HostProbes {
    pub(crate) fn result(
        &self,
        now: Instant,
        node: &NodeName,
        probed_after: ProbedAfter<'_>,
    ) -> ProbeResult {
        let Some((address, probe)) = self.by_address.iter().find(|(_, probe)| probe.node == *node)
        else {
            return ProbeResult::NotProbed;
        };
        if probe.is_proxied {
            ProbeResult::Proxied
        } else if !probe.replies.is_empty() {
            ProbeResult::Replied
        } else if probed_after(*address, now.before(REPLY_TIME)) {
            ProbeResult::Pending
        } else {
            ProbeResult::Unanswered { asked_at: probe.asked_at }
        }
    }

    pub(crate) fn forget(&mut self, node: &NodeName) {
        self.by_address.retain(|_, probe| probe.node != *node);
    }

    /// Begins a probe. Returns `None` if the node's address is on no segment of this host.
    pub(crate) fn begin(
        &mut self,
        context: Context<'_>,
        node: &NodeName,
        tests_network: bool,
    ) -> Option<HostProbe> {
        let ip = context.cluster.in_force()?.desired.nodes.get(node)?.address.ip();
        let address = Vip::new(ip).ok()?;
        let (interface, _) = context
            .health
            .interfaces()
            .iter()
            .find(|(_, port)| port.subnets.iter().any(|subnet| subnet.contains(&ip)))?;
        let mut macs = Vec::new();
        if let Some(record) = context.protocol().record_of(node) {
            macs.extend(record.macs.iter().copied().map(MacAddr));
        }
        if let Some(known) = self.known_macs.get(&address)
            && macs.contains(known)
        {
            macs = vec![*known];
        }
        macs.truncate(MAX_MACS);
        if tests_network {
            macs.push(UNUSED_MAC);
        }
        let probe = OpenProbe {
            node: node.clone(),
            asked_at: context.now,
            replies: BTreeSet::new(),
            tests_network,
            is_proxied: false,
        };
        self.by_address.insert(address, probe);
        Some(HostProbe { interface: interface.clone(), address, macs })
    }

    /// Reads a frame. If it is the reply to a probe, returns the node with `Replied` or `Proxied`.
    pub(crate) fn receive(
        &mut self,
        context: Context<'_>,
        interface: &InterfaceName,
        frame: &Frame,
        probed_after: ProbedAfter<'_>,
    ) -> Option<(&NodeName, ProbeResult)> {
        let claim = Claim::of(interface, frame)?;
        self.learn_mac(context, &claim);
        let probe = self.by_address.get_mut(&claim.vip)?;
        if claim.kind != ClaimKind::Answered {
            return None;
        }
        let is_duplicate = !probe.replies.insert(claim.mac);
        // A late duplicate may be the reply to a request of this host's kernel.
        let is_prompt = context.now < probe.asked_at + REPLY_TIME
            || probed_after(claim.vip, context.now.before(REPLY_TIME));
        probe.is_proxied |= probe.tests_network && is_duplicate && is_prompt;
        Some((
            &probe.node,
            if probe.is_proxied { ProbeResult::Proxied } else { ProbeResult::Replied },
        ))
    }

    fn learn_mac(&mut self, context: Context<'_>, claim: &Claim) {
        let Some(newest) = context.cluster.newest() else { return };
        let ip = claim.vip.address();
        let is_node = newest.desired.nodes.values().any(|node| node.address.ip() == ip);
        // Linux also uses an address in ARP on its other segments, where it has other MAC
        // addresses.
        if is_node
            && context.health.interfaces().get(&claim.iface).is_some_and(|port| port.reaches(ip))
        {
            self.known_macs.insert(claim.vip, claim.mac);
        }
    }
}
