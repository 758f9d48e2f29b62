//! Logs the changes of the status that an operator looks for in the journal: nodes that come and
//! go, and VIPs that cannot be served as declared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rendezvip_core::name::NodeName;
use rendezvip_core::phrase::some;
use rendezvip_core::status::snapshot::{MemberState, Snapshot, VipStatus};
use rendezvip_core::vip::Vip;

/// The state that the log has last reported.
#[derive(Default)]
pub struct StatusLog {
    members: BTreeSet<NodeName>,
    contested: BTreeSet<Vip>,
    /// Snapshots share this list until a VIP changes, so a node at rest visits no VIP.
    vips: Arc<Vec<VipStatus>>,
}

impl StatusLog {
    /// Logs the differences from the previous status.
    pub fn update(&mut self, snapshot: &Snapshot) {
        self.update_members(snapshot);
        if !Arc::ptr_eq(&self.vips, &snapshot.vips) {
            self.vips = Arc::clone(&snapshot.vips);
            self.update_vips(snapshot);
        }
    }

    fn update_members(&mut self, snapshot: &Snapshot) {
        for member in snapshot.members.iter().filter(|member| member.node != snapshot.node) {
            let node = &member.node;
            if member.state == MemberState::Alive {
                if self.members.insert(node.clone()) {
                    tracing::info!(%node, "node joined");
                }
            } else if self.members.remove(node) {
                if member.state == MemberState::Left {
                    tracing::info!(%node, "node left");
                } else {
                    tracing::warn!(%node, "node is unreachable; see `rendezvip status`");
                }
            }
        }
    }

    /// Writes one line for all new VIPs with the same cause, because there may be thousands.
    fn update_vips(&mut self, snapshot: &Snapshot) {
        let earlier = std::mem::take(&mut self.contested);
        let mut by_cause: BTreeMap<&str, Vec<Vip>> = BTreeMap::new();
        for (vip, note) in snapshot.contested() {
            self.contested.insert(vip);
            if !earlier.contains(&vip) {
                by_cause.entry(&note.message).or_default().push(vip);
            }
        }
        for (cause, vips) in by_cause {
            let vips = some(vips, 3);
            tracing::warn!(vips, cause, "clients may not reach VIPs; see `rendezvip why VIP`");
        }
    }
}
