//! VIPs that no node is known to serve. A host outside the cluster may have such a VIP, so each new
//! owner probes it first.
//!
//! A VIP is unserved when it first gets an owner, and whenever its owner's record lists it as an
//! exception. It is served once its owner's record says that it has started everything in the
//! accepted view, or once a record lists it as served. Until then it may pass through several
//! owners.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::Cluster;
use rendezvip_lease::ViewId;
use rendezvip_membership::record::NodeRecord;
use rendezvip_placement::generation::Generation;
use rendezvip_types::vip::Vip;

/// Maximum number of VIPs that a record lists as not served. A full list may be incomplete.
pub(crate) const MAX_EXCEPTIONS: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Unserved {
    vips: BTreeSet<Vip>,
    /// The view and the records that were read last.
    last_read: Option<(ViewId, Vec<Arc<NodeRecord>>)>,
}

impl Unserved {
    pub(crate) fn contains(&self, vip: Vip) -> bool {
        self.vips.contains(&vip)
    }

    pub(crate) fn insert(&mut self, vip: Vip) {
        self.vips.insert(vip);
    }

    pub(crate) fn remove(&mut self, vip: Vip) {
        self.vips.remove(&vip);
    }

    pub(crate) fn forget_undeclared(&mut self, generation: &Generation) {
        self.vips.retain(|vip| generation.declares(*vip));
    }

    pub(crate) fn read_records(&mut self, cluster: &Cluster) {
        let Some(view) = cluster.protocol().accepted() else { return };
        let names = cluster.protocol().peer_names().chain([cluster.me()]);
        let records: Vec<Arc<NodeRecord>> =
            names.filter_map(|name| cluster.record_of(name).cloned()).collect();
        // Thousands of VIPs may wait for days until a foreign host gives them up.
        if self.has_read(view.id(), &records) {
            return;
        }
        self.vips.retain(|vip| match record_of_owner(cluster, *vip) {
            Some(record) => record.started != Some(view.id()) || may_be_exception(record, *vip),
            None => true,
        });
        if records.iter().any(|record| !record.exceptions.is_empty())
            && let Some(generation) = cluster.in_force()
        {
            for ranked in generation.ranking.vips() {
                if record_of_owner(cluster, ranked.vip)
                    .is_some_and(|record| may_be_exception(record, ranked.vip))
                {
                    self.vips.insert(ranked.vip);
                }
            }
        }
        self.last_read = Some((view.id(), records));
    }

    fn has_read(&self, view: ViewId, records: &[Arc<NodeRecord>]) -> bool {
        let Some((last_view, last_records)) = &self.last_read else { return false };
        *last_view == view
            && last_records.iter().map(Arc::as_ptr).eq(records.iter().map(Arc::as_ptr))
    }
}

fn record_of_owner(cluster: &Cluster, vip: Vip) -> Option<&Arc<NodeRecord>> {
    cluster.record_of(cluster.owner(vip)?)
}

fn may_be_exception(record: &NodeRecord, vip: Vip) -> bool {
    record.exceptions.len() == MAX_EXCEPTIONS || record.exceptions.contains_key(&vip)
}
