//! Logs the changes of the status that an operator looks for in the journal: nodes that come and
//! go, and VIPs that move or cannot be served as declared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rendezvip_engine::history::takeover_clock::Takeover;
use rendezvip_engine::report::Report;
use rendezvip_status::snapshot::{MemberState, Snapshot, VipStatus};
use rendezvip_types::duration::roughly;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Maximum number of VIPs that one takeover logs one by one. A node may take thousands from a dead
/// peer, and must announce them first.
pub(crate) const LOGGED_TAKEOVERS: usize = 64;

/// The state that the log has last reported.
#[derive(Default)]
pub(crate) struct StatusLog {
    members: BTreeSet<NodeName>,
    /// Former members, and since when each is away.
    away: BTreeMap<NodeName, Instant>,
    /// The VIPs whose last known owner is this node.
    own: BTreeSet<Vip>,
    contested: BTreeSet<Vip>,
    /// Snapshots share this list until a VIP changes, so a node at rest visits no VIP.
    vips: Arc<Vec<VipStatus>>,
}

impl StatusLog {
    /// Logs the differences from the previous status.
    pub(crate) fn update(&mut self, now: Instant, report: &Report, snapshot: &Snapshot) {
        self.update_members(now, report, snapshot);
        if !Arc::ptr_eq(&self.vips, &snapshot.vips) {
            self.vips = Arc::clone(&snapshot.vips);
            self.update_vips(snapshot);
            self.update_own_vips(snapshot);
        }
    }

    fn update_members(&mut self, now: Instant, report: &Report, snapshot: &Snapshot) {
        // The members send a removed node no heartbeats, so all of them would seem unreachable.
        if report.is_removed(&snapshot.node) {
            self.members.clear();
            return self.away.clear();
        }
        self.away.retain(|node, _| snapshot.members.iter().any(|member| member.node == *node));
        for member in snapshot.members.iter().filter(|member| member.node != snapshot.node) {
            let node = &member.node;
            if member.state == MemberState::Alive {
                let is_new = self.members.insert(node.clone());
                if let Some(since) = self.away.remove(node) {
                    let after =
                        roughly(now.since(since).as_millis().try_into().unwrap_or(u64::MAX));
                    tracing::info!(%node, after, "node answers again");
                } else if is_new {
                    tracing::info!(%node, "node joined");
                }
            } else if self.members.remove(node) {
                self.away.insert(node.clone(), now);
                if report.is_removed(node) {
                    tracing::info!(%node, "node left: it is no longer declared");
                } else if member.state == MemberState::Left {
                    tracing::info!(%node, "node left: its daemon stopped");
                } else {
                    tracing::warn!(
                        %node,
                        "node is unreachable: it stopped answering; see `rendezvip status`"
                    );
                }
            }
        }
    }

    /// Writes one line for each peer that has taken VIPs from this node.
    fn update_own_vips(&mut self, snapshot: &Snapshot) {
        let earlier = std::mem::take(&mut self.own);
        let mut by_owner: BTreeMap<&NodeName, Vec<Vip>> = BTreeMap::new();
        for row in snapshot.vips.iter() {
            let was_own = earlier.contains(&row.vip);
            let is_own = row.actual.as_ref().map_or(was_own, |owner| *owner == snapshot.node);
            if is_own {
                self.own.insert(row.vip);
            } else if was_own && let Some(owner) = &row.actual {
                by_owner.entry(owner).or_default().push(row.vip);
            }
        }
        for (to, vips) in by_owner {
            tracing::info!(vips = some(vips, 3), %to, "VIPs moved to another node");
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

/// Logs the VIPs that this node took without a quorum. The event loop logs all other takeovers.
pub(crate) fn log_takeovers_without_quorum(report: &Report, takeovers: &[Takeover]) {
    let mut alone = takeovers.iter().filter(|it| it.alone || report.held_alone.contains(&it.vip));
    for Takeover { vip, from, .. } in alone.by_ref().take(LOGGED_TAKEOVERS) {
        log_takeover(&report.node, *vip, from.as_ref().map(|(name, _)| name));
    }
    let vips = alone.count();
    if vips > 0 {
        tracing::info!(vips, "took over more VIPs");
    }
}

/// Logs that this node has started a VIP.
pub(crate) fn log_takeover(me: &NodeName, vip: Vip, from: Option<&NodeName>) {
    match from.filter(|from| *from != me) {
        Some(from) => tracing::info!(%vip, %from, "took over a VIP"),
        None => tracing::info!(%vip, "took a VIP that had no owner"),
    }
}
