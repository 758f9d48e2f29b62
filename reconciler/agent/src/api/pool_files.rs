//! Decides which pools may run their services on this host.
//!
//! A pool may run once the published status shows one of its VIPs on this node, unless
//! [`super::service_handover`] still waits for the former owner. [`super::pool_targets`] then
//! writes the pool's file, which starts its systemd target.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use super::pool_targets::PoolTargets;
use super::service_handover::{Exclusive, ServiceHandover};
use crate::segment::peer_reports::PeerReports;
use crate::shared::state::{Published, SharedState};
use crate::system::clock;
use rendezvip_status::history::exchange::Mail;
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_types::drift::Comparison;
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;

/// Keeps the pools' files and systemd targets in step with this node's VIPs.
#[derive(Debug, Default)]
pub(crate) struct PoolFiles {
    /// None without a service manager.
    targets: Option<PoolTargets>,
    seen: Option<Arc<Snapshot>>,
    handover: Option<ServiceHandover>,
}

impl PoolFiles {
    /// Creates the folder, without the files of an earlier daemon.
    pub(crate) fn new(runtime_directory: Option<&Path>) -> Self {
        Self {
            targets: runtime_directory.map(|it| PoolTargets::new(clock::now(), it)),
            ..Self::default()
        }
    }

    /// Adds and removes files after a change of the status. Returns a message for the peers when
    /// one is due.
    pub(crate) fn update(&mut self, shared: &SharedState) -> Option<Mail> {
        let targets = self.targets.as_mut()?;
        let now = clock::now();
        let published = shared.published()?;
        let snapshot = &published.snapshot;
        let new = || ServiceHandover::new(snapshot.node.clone(), targets.running());
        let handover = self.handover.get_or_insert_with(new);
        let has_changed = self.seen.as_ref().is_none_or(|seen| !Arc::ptr_eq(seen, snapshot));
        if has_changed {
            self.seen = Some(Arc::clone(snapshot));
            look(handover, now, &published, &shared.peer_reports());
        }
        if has_changed || handover.is_waiting() {
            handover.end_waits(now, &shared.peer_reports());
            let here =
                snapshot.vips.iter().filter(|vip| vip.actual.as_ref() == Some(&snapshot.node));
            let ready =
                here.filter(|vip| !handover.waits(&vip.pool)).map(|vip| vip.pool.clone()).collect();
            targets.want(now, ready);
        }
        self.handover.as_mut()?.report(now)
    }

    /// Compares the targets with the pools that this node serves, and repairs them.
    pub(crate) fn audit(&mut self) -> Comparison {
        let Some(targets) = &mut self.targets else { return Ok(()) };
        targets.audit(clock::now())
    }

    /// Whether any pool has services that hand over. Their files and reports change without a new
    /// status.
    pub(crate) fn hands_over(&self) -> bool {
        self.handover.as_ref().is_some_and(ServiceHandover::has_pools)
    }
}

/// Shows the owners of pools whose services hand over.
fn look(
    handover: &mut ServiceHandover,
    now: Instant,
    published: &Published,
    reports: &PeerReports,
) {
    let snapshot = &published.snapshot;
    let pools = published.report.generation.iter().flat_map(|generation| &generation.desired.pools);
    let mut exclusive: BTreeMap<PoolName, Exclusive> = pools
        .filter(|(_, pool)| !pool.finish.is_zero())
        .map(|(name, pool)| {
            (name.clone(), Exclusive { finish: pool.finish, owners: BTreeSet::new() })
        })
        .collect();
    if !exclusive.is_empty() {
        for vip in snapshot.vips.iter() {
            // Nodes learn only after seconds that another one serves a VIP.
            let owner = vip.actual.as_ref().or(vip.desired.as_ref());
            if let Some(pool) = exclusive.get_mut(&vip.pool) {
                pool.owners.extend(owner.cloned());
            }
        }
    }
    let dead = snapshot.members.iter().filter(|member| member.state == MemberState::Dead);
    handover.look(now, exclusive, &dead.map(|member| member.node.clone()).collect(), reports);
}
