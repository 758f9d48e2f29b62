//! Turns the engine's reports into the published status. A report describes one moment; the status
//! also says since when.
//!
//! In: reports, conditions. Out: a [`Snapshot`] with times. Not here: the content of a report
//! (`engine::report`), publishing it (`reconcile_loop`), why a VIP moved (`observer`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::redundancy;
use rendezvip_engine::report::Report;
use rendezvip_status::condition::{Condition, carry_over};
use rendezvip_status::files;
use rendezvip_status::services::{ServiceStatus, Usage};
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState, VipStatus};
use rendezvip_status::vip_state::needs_attention;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// For this time after its goodbye, a node that is no member yet counts as restarting, not as dead.
const RESTART_TIME: Duration = Duration::from_secs(30);

/// The state after the latest report.
#[derive(Debug, Default)]
pub struct StatusHistory {
    /// The conditions without those of single VIPs.
    conditions: Vec<Condition>,
    /// The conditions as published.
    published_conditions: Vec<Condition>,
    /// The owner of each VIP, and since when.
    owners: BTreeMap<Vip, (Option<NodeName>, WallTime)>,
    /// The state of each member, and since when.
    members: BTreeMap<NodeName, (MemberState, WallTime)>,
    /// The latest report, and the status of the VIPs that follows from it.
    last: Option<(Arc<Report>, Arc<Vec<VipStatus>>)>,
    /// The VIPs in `last` that need attention or have no owner. Otherwise each report would search
    /// all VIPs.
    troubled: Vec<VipStatus>,
    /// The last complete list of the Kubernetes Services.
    services: Option<Arc<Vec<ServiceStatus>>>,
    /// The use of the pools with `services`, as of `last`.
    usage: BTreeMap<PoolName, Usage>,
    /// The snapshot for which the condition Redundant was last computed.
    surveyed: Option<Snapshot>,
}

impl StatusHistory {
    /// Sets the Services for the next snapshots.
    pub(crate) fn set_services(&mut self, services: Arc<Vec<ServiceStatus>>) {
        let services: Vec<_> = services.iter().map(ServiceStatus::sanitized).collect();
        if self.services.as_deref() != Some(&services) {
            self.services = Some(Arc::new(services));
            self.last = None;
        }
    }

    /// The snapshot for a report, with the times of the latest changes.
    pub fn add(
        &mut self,
        now: WallTime,
        report: &Arc<Report>,
        mut conditions: Vec<Condition>,
    ) -> Snapshot {
        carry_over(&self.conditions, &mut conditions);
        self.conditions.clone_from(&conditions);
        let last = self.last.take().filter(|(last, _)| report.has_same_vips(last));
        let is_new = last.is_none();
        let mut snapshot = match last {
            Some((_, vips)) => Snapshot {
                services: self.services.clone(),
                usage: self.usage.clone(),
                ..report.snapshot_with(vips, &self.troubled, now, conditions)
            },
            None => report.snapshot_of_services(self.services.clone(), now, conditions),
        };
        for member in &mut snapshot.members {
            let known = self.members.entry(member.node.clone()).or_insert((member.state, now));
            let is_recent =
                Duration::from_millis(now.as_millis().saturating_sub(known.1.as_millis()))
                    < RESTART_TIME;
            if (known.0, member.state) == (MemberState::Left, MemberState::Dead) && is_recent {
                member.state = MemberState::Left;
            }
            if known.0 != member.state {
                *known = (member.state, now);
            }
            member.since = known.1;
        }
        if is_new {
            self.usage.clone_from(&snapshot.usage);
            self.add_owners(now, report, &mut snapshot);
            self.troubled = snapshot
                .vips
                .iter()
                .filter(|vip| needs_attention(vip) || vip.desired.is_none())
                .cloned()
                .collect();
        }
        self.last = Some((report.clone(), snapshot.vips.clone()));
        self.add_redundancy(report, &mut snapshot);
        snapshot
    }

    /// Adds the condition Redundant. Computing it visits every VIP, so a node at rest reuses it.
    fn add_redundancy(&mut self, report: &Report, snapshot: &mut Snapshot) {
        if let Some(surveyed) = &self.surveyed
            && Arc::ptr_eq(&surveyed.vips, &snapshot.vips)
            && surveyed.view == snapshot.view
            && surveyed.members == snapshot.members
        {
            snapshot.redundant = surveyed.redundant.clone();
            return;
        }
        snapshot.redundant = Arc::new(redundancy::of_pools(report, snapshot));
        self.surveyed = Some(snapshot.clone());
    }

    /// The conditions for the status branch. Its files add those of the VIPs for each pool.
    pub(crate) fn conditions(&self) -> &[Condition] {
        &self.conditions
    }

    /// Adds the conditions of the VIPs to a snapshot, for `rendezvip status`.
    pub(crate) fn add_vip_conditions(&mut self, snapshot: &mut Snapshot) {
        snapshot.conditions = files::with_vips(snapshot, &self.troubled);
        carry_over(&self.published_conditions, &mut snapshot.conditions);
        self.published_conditions.clone_from(&snapshot.conditions);
    }

    fn add_owners(&mut self, now: WallTime, report: &Report, snapshot: &mut Snapshot) {
        for vip in Arc::make_mut(&mut snapshot.vips) {
            let known = self.owners.entry(vip.vip).or_insert((vip.actual.clone(), now));
            // Each commit creates a new view. An owner that keeps its VIP confirms that a moment
            // later. Until then the VIP must not appear as moving.
            let is_awaited =
                |owner: &NodeName| report.nodes.get(owner).is_some_and(|owner| owner.awaited);
            if vip.state == VipState::Moving
                && vip.actual.is_none()
                && known.0 == vip.desired
                && let Some(owner) = known.0.as_ref().filter(|owner| is_awaited(owner))
            {
                vip.actual = Some(owner.clone());
                vip.state = VipState::Held;
            }
            if known.0 != vip.actual {
                *known = (vip.actual.clone(), now);
            }
            vip.since = known.1;
        }
        // Every VIP of the snapshot has an entry now. With more entries than that, some VIPs are no
        // longer declared or in use.
        if self.owners.len() > snapshot.vips.len() && report.generation.is_some() {
            let listed: BTreeSet<Vip> = snapshot.vips.iter().map(|row| row.vip).collect();
            self.owners.retain(|vip, _| listed.contains(vip));
        }
    }
}
