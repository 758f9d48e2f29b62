//! Bundles read-only references to `cluster`, `health` and `ownership`, which together decide who
//! serves a VIP. The datapath, the advertiser and the reports take the bundle as one argument.

use super::cluster::Cluster;
use super::health::Health;
use super::ownership::{Ownership, Vips};
use rendezvip_membership::protocol::Protocol;
use rendezvip_types::time::Instant;

/// The time of the step, and the parts.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub now: Instant,
    pub cluster: &'a Cluster,
    pub health: &'a Health,
    pub ownership: &'a Ownership,
}

impl<'a> Context<'a> {
    pub(crate) const fn new(
        now: Instant,
        cluster: &'a Cluster,
        health: &'a Health,
        ownership: &'a Ownership,
    ) -> Self {
        Self { now, cluster, health, ownership }
    }

    pub(crate) const fn protocol(self) -> &'a Protocol {
        self.cluster.protocol()
    }

    pub(crate) const fn vips(self) -> &'a Vips {
        self.ownership.vips()
    }
}
