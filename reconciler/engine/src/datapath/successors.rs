//! Finds the peer that has a VIP now. Usually the accepted view names it. While a node lacks the
//! later manifests, no view may form for a long time, and the peers' own lists count instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cluster::Cluster;
use crate::context::Context;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

#[derive(Debug, Default, PartialEq)]
pub(super) enum Successors {
    #[default]
    InView,
    /// The VIPs that the peers say they serve.
    Listed(BTreeMap<Vip, NodeName>),
}

impl Successors {
    pub(crate) fn find(context: Context<'_>) -> Self {
        let Context { now, cluster, ownership, .. } = context;
        if !context.protocol().lead().has_stale_node(now) {
            return Self::InView;
        }
        let mut listed = BTreeMap::new();
        for (peer, _) in context.protocol().peers_heard(now) {
            let in_record = cluster.record_of(peer).into_iter().flat_map(|record| &record.served);
            listed.extend(in_record.map(|vip| (*vip, peer.clone())));
        }
        // A standing is more recent than a record, and has room for more VIPs.
        if let Some(partner) = cluster.partner() {
            listed.extend(ownership.served_by_partner().map(|vip| (vip, partner.clone())));
        }
        Self::Listed(listed)
    }

    pub(crate) const fn are_listed(&self) -> bool {
        matches!(self, Self::Listed(_))
    }

    pub(crate) fn of<'a>(&'a self, cluster: &'a Cluster, vip: Vip) -> Option<&'a NodeName> {
        match self {
            Self::InView => cluster.other_owner(vip),
            Self::Listed(listed) => listed.get(&vip),
        }
    }

    /// The generation whose pools decide about open connections.
    pub(crate) fn generation<'a>(&self, cluster: &'a Cluster) -> Option<&'a Arc<Generation>> {
        if self.are_listed() { cluster.in_force_or_newest() } else { cluster.in_force() }
    }
}
