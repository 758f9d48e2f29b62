//! Demands that a hold, an undo or the start of a peer stops no served VIP that git still declares.
//! If the cluster needs a stale node, the VIPs which that node lacks may stop, but a status must
//! say so. `operations` decides which VIPs are which.
//!
//! A node that starts must also take no VIP from its peer merely because it has other manifests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_types::time::Instant;

use super::World;
use crate::addresses::vip;
use crate::report::Breach;

/// A VIP that is silent for this long has stopped, and has not merely moved.
const MAX_SILENCE: Duration = Duration::from_millis(300);

/// The demands on the current operation. VIPs are given by their indices.
#[derive(Default)]
pub(super) struct RollbackWatch {
    /// The node of the operation.
    node: usize,
    /// The VIPs that were served before the operation, and that it must not take back silently.
    served: BTreeSet<usize>,
    /// The VIPs that must not stop at all, each with the time of its last reply.
    protected: BTreeMap<usize, Instant>,
    /// The VIPs that the peer of the node has served alone, if the node may take only its own.
    with_peer: Option<BTreeSet<usize>>,
}

impl World {
    /// Watches the served VIPs among the first `declared` during an operation on a node.
    pub(super) fn watch_served(
        &mut self,
        node: usize,
        declared: usize,
        is_protected: impl Fn(&Self, usize) -> bool,
    ) {
        let mut watch = RollbackWatch { node, ..RollbackWatch::default() };
        for index in (0..declared).filter(|index| self.is_reachable(vip(*index))) {
            watch.served.insert(index);
            if is_protected(self, index) {
                watch.protected.insert(index, self.now);
            }
        }
        self.report.protected_vips += watch.protected.len() as u64;
        self.rollbacks = watch;
    }

    /// Demands that the node of the operation takes from its peer only the VIPs that fail back.
    pub(super) fn watch_takeovers(&mut self) {
        self.rollbacks.with_peer = Some(BTreeSet::new());
    }

    fn judge_takeovers(&mut self) {
        let Some(mut with_peer) = self.rollbacks.with_peer.take() else { return };
        let node = self.rollbacks.node;
        for index in 0..self.options.vips {
            let [owner] = self.answering(index)[..] else { continue };
            if owner != node {
                with_peer.insert(index);
            } else if with_peer.remove(&index) && !self.is_planned_owner(node, index) {
                self.breach(Breach::Unexplained, vip(index), node);
            }
        }
        self.rollbacks.with_peer = Some(with_peer);
    }

    /// Whether manifests that the node runs or is about to run place the VIP at an index there.
    fn is_planned_owner(&self, node: usize, index: usize) -> bool {
        let Some(engine) = &self.machines[node].engine else { return false };
        let mut generations = engine.in_force().into_iter().chain(engine.newest());
        generations.any(|it| it.planned_owner(vip(index)) == Some(&self.commit.name(node)))
    }

    pub(super) fn judge_protected_vips(&mut self) {
        self.judge_takeovers();
        for (index, replied_at) in self.rollbacks.protected.clone() {
            if self.is_reachable(vip(index)) {
                self.rollbacks.protected.insert(index, self.now);
            } else if self.now.since(replied_at) > MAX_SILENCE {
                self.rollbacks.protected.remove(&index);
                self.breach(Breach::Dropped, vip(index), self.rollbacks.node);
            }
        }
    }

    /// Ends the watch. A node that serves a pool without one of its VIPs must show `RolledBack`.
    pub(super) fn judge_rollbacks(&mut self) {
        let served = std::mem::take(&mut self.rollbacks).served;
        for index in served {
            if self.is_reachable(vip(index)) {
                continue;
            }
            let addresses = &self.commit.pool(index).addresses;
            let server = self
                .kernels
                .iter()
                .position(|kernel| addresses.iter().any(|other| kernel.answers(self.now, *other)));
            if let Some(server) = server
                && !self.shows_rollback(server)
            {
                self.breach(Breach::SilentRollback, vip(index), server);
            }
        }
    }

    /// Whether the node has the note `RolledBack`, or gets it from a node that it shares VIPs with.
    fn shows_rollback(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        let Some(engine) = &machine.engine else { return false };
        let report = engine.report(machine.local(self.now));
        let members = report
            .view
            .iter()
            .flat_map(|view| view.members().keys())
            .chain(report.alone.iter().flat_map(|alone| &alone.nodes));
        members.map(|member| self.indices[member]).chain([node]).any(|member| {
            self.is_up(member) && self.source(member).is_some_and(|it| it.rollback_note().is_some())
        })
    }
}
