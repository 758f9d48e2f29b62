//! Limits how long the connections of a VIP that has moved away (`kept`) wait on this host, while
//! the host has no link to their clients.
//!
//! The connections survive if the link returns within `failover.patience`. After that the node
//! gives them up, so that the VIP's owner stops forwarding their packets here.
//!
//! The limit applies only while this node hears a peer. Without heartbeats the owner stops
//! forwarding by itself (`holders`), so idle connections can wait for the whole outage.

use std::collections::BTreeMap;

use super::kept::KeptConnections;
use crate::context::Context;
use crate::timer::earliest;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The versions of the kept VIPs and of the links, and whether any peer is reachable.
#[derive(Debug, Default, PartialEq)]
struct Inputs {
    kept: u64,
    links: u64,
    hears_peer: bool,
}

#[derive(Debug, Default)]
pub(super) struct Stranded {
    /// The kept VIPs without a link, each with the end of its patience.
    ends: BTreeMap<Vip, Instant>,
    inputs: Inputs,
}

impl Stranded {
    pub(crate) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        earliest(self.ends.values().copied())
    }

    /// Returns the VIPs whose patience is over, in order.
    pub(crate) fn take_overdue(
        &mut self,
        context: Context<'_>,
        kept: &KeptConnections,
    ) -> Vec<Vip> {
        let inputs = Inputs {
            kept: kept.version(),
            links: context.health.links_version(),
            hears_peer: context.protocol().peers_heard(context.now).next().is_some(),
        };
        if inputs != self.inputs {
            self.ends = if inputs.hears_peer { self.find(context, kept) } else { BTreeMap::new() };
            self.inputs = inputs;
        }
        let overdue = self.ends.iter().filter(|(_, end)| context.now >= **end);
        let overdue = overdue.map(|(vip, _)| *vip).collect();
        self.ends.retain(|_, end| context.now < *end);
        overdue
    }

    fn find(&self, context: Context<'_>, kept: &KeptConnections) -> BTreeMap<Vip, Instant> {
        let mut ends = BTreeMap::new();
        let Some(generation) = context.cluster.in_force_or_newest() else { return ends };
        for vip in kept.vips() {
            if let Some(pool) = generation.pool_of(vip)
                && !context.health.has_link_for(pool, vip)
            {
                let from_now = context.now + generation.desired.patience(pool);
                ends.insert(vip, self.ends.get(&vip).copied().unwrap_or(from_now));
            }
        }
        ends
    }
}
