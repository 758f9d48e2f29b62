//! Decides which node of a pair keeps its VIPs when both meet after serving alone.
//!
//! With spanning tree, a switch port has a carrier long before it forwards. A returning node hears
//! no peer meanwhile, and takes all VIPs without any client noticing. It must not keep them.

use std::time::Duration;

use super::beacons::partner;
use super::vips::Vips;
use crate::engine::cluster::{Cluster, Received};
use crate::engine::health::Health;
use crate::manifest::desired::Desired;
use crate::name::NodeName;
use crate::placement::node_eligibility::NodeEligibility;
use crate::time::Instant;
use crate::wire::beacon::Seniority;
use crate::wire::extension::Kind;

/// How long a port may have a carrier without forwarding. IEEE 802.1D needs up to 50 s.
const PORT_DELAY: Duration = Duration::from_secs(60);

/// The time in which two nodes hear each other once a port forwards.
const MEETING_TIME: Duration = Duration::from_secs(3);

/// The node with the lower seniority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Junior {
    name: NodeName,
    seniority: Seniority,
}

impl Junior {
    /// Changes the claims of a node so that the junior gets only what its peer cannot serve.
    pub fn adjust_claims(&self, desired: &Desired, node: &NodeName, claims: &mut NodeEligibility) {
        for (name, pool) in &desired.pools {
            // The pool may be waiting for the junior, which has merely paused.
            if self.seniority == Seniority::Idle && !desired.wait(pool).is_zero() {
                continue;
            }
            if *node == self.name {
                claims.spare.insert(name.clone());
            } else {
                claims.spare.remove(name);
            }
        }
        if *node == self.name && self.seniority != Seniority::Idle {
            claims.kept = Default::default();
        }
    }
}

/// The seniority of both nodes.
#[derive(Debug, Default)]
pub(super) struct Seniorities {
    own: Seniority,
    /// `None` if the peer has a lease, or runs a build that sends no seniority.
    of_peer: Option<Seniority>,
    usable_interfaces: usize,
    /// Until then, the port of a new link may not forward.
    link_is_new_until: Instant,
    /// The node has served nothing at some time since it last had a lease.
    was_idle: bool,
    /// Until then, no client can have noticed that this node took VIPs, as its port was dead.
    unnoticed_until: Instant,
}

impl Seniorities {
    pub const fn own(&self) -> Seniority {
        self.own
    }

    /// Updates this node's seniority. It stays fixed from when the nodes meet until they have a
    /// lease, so that both compare the same values.
    pub fn update(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        vips: &Vips,
        has_met_peer: bool,
    ) {
        let protocol = cluster.protocol();
        let usable_interfaces = protocol.own_eligibility().interfaces.len();
        if usable_interfaces > self.usable_interfaces {
            self.link_is_new_until = now + PORT_DELAY;
        }
        self.usable_interfaces = usable_interfaces;
        if protocol.lease().is_some() {
            self.link_is_new_until = Instant::ZERO;
            self.was_idle = false;
            self.unnoticed_until = Instant::ZERO;
        } else if has_met_peer {
            // A node that wakes from a pause hears its peer at once, and has sent no seniority yet.
            if !protocol.is_alone() && vips.serves_nothing() {
                self.own = Seniority::Idle;
            }
            return;
        }
        self.was_idle |= vips.serves_nothing();
        let is_newcomer = self.was_idle || now < self.link_is_new_until;
        if is_newcomer && !health.silent_interfaces(now, cluster).is_empty() {
            self.unnoticed_until = now + MEETING_TIME;
        }
        self.own = if vips.serves_nothing() {
            Seniority::Idle
        } else if now < self.unnoticed_until {
            Seniority::Started
        } else if now >= self.link_is_new_until {
            Seniority::Steady
        } else if protocol.accepted().is_some() || health.reaches_neighbour(now, cluster) {
            Seniority::LinkReturned
        } else {
            Seniority::Started
        };
    }

    /// Whether both nodes serve VIPs, and clients probably use those of the peer.
    pub fn is_outranked(&self) -> bool {
        self.own != Seniority::Idle && self.of_peer.is_some_and(|of_peer| of_peer < self.own)
    }

    /// The junior, if the nodes differ in seniority.
    pub fn junior(&self, cluster: &Cluster) -> Option<Junior> {
        let peer = partner(cluster)?;
        let of_peer = self.of_peer.filter(|of_peer| *of_peer != self.own)?;
        let name = if of_peer > self.own { peer } else { cluster.me() };
        Some(Junior { name: name.clone(), seniority: of_peer.max(self.own) })
    }

    /// The message for the peer, while this node is alone.
    pub fn message(&self, cluster: &Cluster) -> Option<Vec<u8>> {
        if !cluster.protocol().is_alone() || partner(cluster).is_none() {
            return None;
        }
        Some(Kind::Seniority.message(&postcard::to_allocvec(&self.own).ok()?))
    }

    pub fn receive(&mut self, cluster: &Cluster, received: Received<'_>) {
        if partner(cluster) == Some(received.from) {
            let content = received.messages(Kind::Seniority).next();
            self.of_peer = content.and_then(|content| postcard::from_bytes(content).ok());
        }
    }
}
