//! Copies the facts that `beacons`, `precedence` and `meeting` need out of the [`Cluster`], so that
//! these rules can be tested without one.

use std::time::Duration;

use crate::cluster::Cluster;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

#[derive(Debug, Clone, Copy)]
pub(super) struct PairFacts<'a> {
    pub now: Instant,
    pub heartbeat: Duration,
    pub newest: Option<&'a Generation>,
    pub me: &'a NodeName,
    /// `None` if this node is not one of a pair.
    pub partner: Option<&'a NodeName>,
    /// The partner's heartbeat is overdue.
    pub misses_heartbeats: bool,
    pub has_lease: bool,
    /// This node has won the tie or borrowed a vote.
    pub has_won: bool,
    pub has_partner_lease: bool,
    /// The partner has said that it is alone, or follows this node's lead, and is not silent yet.
    pub is_partner_alone: bool,
    /// One of the nodes leads with manifests that the other lacks.
    pub has_leader: bool,
    /// The MAC addresses in the partner's record, once that has arrived.
    pub partner_macs: Option<&'a [[u8; 6]]>,
}

impl<'a> PairFacts<'a> {
    pub(crate) fn of(now: Instant, cluster: &'a Cluster) -> Self {
        let protocol = cluster.protocol();
        let partner = cluster.partner();
        let record = partner.and_then(|name| protocol.record_of(name));
        let leads =
            partner.is_some_and(|name| protocol.lead().stale_eligibility_of(now, name).is_some());
        Self {
            now,
            heartbeat: cluster.timing().heartbeat,
            newest: cluster.newest().map(AsRef::as_ref),
            me: cluster.me(),
            partner,
            misses_heartbeats: cluster.misses_partner(now),
            has_lease: protocol.lease().is_some(),
            has_won: protocol.decides_alone(),
            has_partner_lease: partner.is_some_and(|name| protocol.is_leased(name)),
            is_partner_alone: leads || (partner.is_some() && protocol.lead().hears_peer_alone(now)),
            has_leader: leads || protocol.lead().awaited_lead(now).is_some(),
            partner_macs: record.map(|record| record.macs.as_slice()),
        }
    }
}
