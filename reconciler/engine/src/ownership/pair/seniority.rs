//! Estimates this node's *seniority*: how likely it is that clients have reached it while the nodes
//! of a pair were apart. If both serve a VIP, the `arbiter` prefers the senior node.
//!
//! With spanning tree, a switch port has a carrier long before it forwards. A returning node hears
//! no peer meanwhile, and takes all VIPs without any client noticing. It must not keep them.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::health::Health;
use rendezvip_types::time::Instant;
use rendezvip_wire::beacon::Seniority;

/// How long a port may have a carrier without forwarding. IEEE 802.1D needs up to 50 s.
const PORT_DELAY: Duration = Duration::from_secs(60);

/// The time in which two nodes hear each other once a port forwards.
const MEETING_TIME: Duration = Duration::from_secs(3);

/// The signs that this node's switch ports did not forward while its peer was missing.
#[derive(Debug, Default)]
pub(super) struct PortHistory {
    /// The number of interfaces with a link and a subnet.
    links: usize,
    /// Until this time, the port of a new link may not forward.
    link_is_new_until: Instant,
    /// A peer or a neighbour has been reachable since the daemon started.
    has_reached_anybody: bool,
    /// Until this time, the port counts as dead because no neighbour has replied, or because the
    /// node is unsteady.
    dead_until: Instant,
}

impl PortHistory {
    pub(crate) fn seniority(&self, now: Instant) -> Seniority {
        if now < self.dead_until {
            Seniority::Unreached
        } else if now >= self.link_is_new_until {
            Seniority::Steady
        } else if self.has_reached_anybody {
            Seniority::LinkReturned
        } else {
            Seniority::Unreached
        }
    }

    /// Notes new links, and the results of probes. Nothing counts from before the last time at
    /// which the nodes were together.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        is_together: bool,
    ) {
        let interfaces = health.interfaces().values();
        let links = interfaces.filter(|port| port.usable && !port.subnets.is_empty()).count();
        if links > self.links {
            self.link_is_new_until = now + PORT_DELAY;
        }
        self.links = links;
        if is_together {
            self.link_is_new_until = Instant::ZERO;
            self.dead_until = Instant::ZERO;
        } else if cluster.misses_partner(now) {
            // The meeting itself proves nothing about the time before it.
            self.has_reached_anybody |=
                cluster.protocol().accepted().is_some() || health.reaches_neighbour(now, cluster);
            if health.is_port_silent(now, cluster) {
                self.dead_until = now + MEETING_TIME;
            }
        }
        // A node that stalls while it serves alone would otherwise take its VIPs back each time.
        if !is_together && health.is_unsteady() {
            self.dead_until = now + MEETING_TIME;
        }
    }
}
