//! Decides for each pool whether it would survive the failure of one node, by applying the rules of
//! `may_stop` to every node.

use std::collections::{BTreeMap, BTreeSet};

use super::may_stop::{self, StopReason};
use super::report::Report;
use crate::manifest::desired::{Desired, Pool};
use crate::name::{NodeName, PoolName};
use crate::placement::{Eligibility, Reason};
use crate::status::condition::Truth;
use crate::status::redundancy::Redundant;
use crate::status::snapshot::{MemberState, Snapshot, VipStatus};
use crate::vip::Vip;
use crate::word::words;

words! {
    /// The reasons of the condition Redundant that are no obstacle to a stop.
    pub enum RedundancyReason {
        /// The pool would survive the failure of any one node.
        HasStandby = "HasStandby",
        /// A standby becomes eligible only once the service moves there.
        FollowsService = "FollowsService",
        /// The pool has a VIP whose owner this node does not know.
        NotServed = "NotServed",
    }
}

/// The condition Redundant of each pool that has VIPs in `snapshot`, which is that of `report`.
pub fn of_pools(report: &Report, snapshot: &Snapshot) -> BTreeMap<PoolName, Redundant> {
    let served_alone = report.alone.as_ref().map(|alone| &alone.generation);
    let Some(generation) = served_alone.or(report.generation.as_ref()) else {
        return BTreeMap::new();
    };
    let desired = &generation.desired;
    let cluster = Survey { report, snapshot, desired, fragile_quorum: fragile_quorum(snapshot) };
    let mut conditions = BTreeMap::new();
    for vips in snapshot.vips.chunk_by(|one, next| one.pool == next.pool) {
        let name = &vips[0].pool;
        if let Some(pool) = desired.pools.get(name) {
            conditions.insert(name.clone(), cluster.judge(pool, vips));
        }
    }
    conditions
}

fn condition(status: Truth, reason: impl ToString, message: impl Into<String>) -> Redundant {
    Redundant { status, reason: reason.to_string(), message: message.into() }
}

/// The condition of all pools that need the quorum, unless it survives the failure of each node.
fn fragile_quorum(snapshot: &Snapshot) -> Option<Redundant> {
    let Some(view) = snapshot.view.as_ref().filter(|view| view.established) else {
        return Some(condition(Truth::Unknown, StopReason::NoQuorum, "this node has no quorum"));
    };
    for member in snapshot.members.iter().filter(|member| member.state == MemberState::Alive) {
        let Some(obstacle) = may_stop::lost_quorum(snapshot, view, &member.node) else { continue };
        if obstacle.reason == StopReason::Unsettled {
            return Some(condition(Truth::Unknown, obstacle.reason, obstacle.message));
        }
        let message = format!("if {} fails, {}", member.node, obstacle.message);
        return Some(condition(Truth::False, obstacle.reason, message));
    }
    None
}

/// The facts that all pools share.
struct Survey<'a> {
    report: &'a Report,
    snapshot: &'a Snapshot,
    desired: &'a Desired,
    fragile_quorum: Option<Redundant>,
}

impl Survey<'_> {
    fn judge(&self, pool: &Pool, vips: &[VipStatus]) -> Redundant {
        let mut findings = Vec::new();
        if may_stop::needs_quorum(self.snapshot, pool) {
            findings.extend(self.fragile_quorum.clone());
        }
        // A ranking is costly, and VIPs with the same owner and backups have the same result.
        let mut judged = BTreeSet::new();
        for vip in vips {
            let succession = (&vip.actual, self.backups(vip.vip));
            if judged.contains(&succession) {
                continue;
            }
            let finding = self.missing_standby(pool, vip);
            // A standby that is no backup withholds an interface, which the next VIP may not use.
            let mut backups = self.backups(vip.vip).into_iter().flatten().flatten();
            if finding.is_some()
                || backups.any(|node| may_stop::why_useless(self.snapshot, node).is_none())
            {
                judged.insert(succession);
            }
            findings.extend(finding);
        }
        match Redundant::gravest(&findings) {
            Some(gravest) => gravest.clone(),
            None => condition(Truth::True, RedundancyReason::HasStandby, "any one node may fail"),
        }
    }

    fn backups(&self, vip: Vip) -> Option<[Option<&NodeName>; 2]> {
        let index = self.report.generation.as_ref()?.ranking.index_of(vip)?;
        let mut backups = self.report.placement.as_ref()?.backups(index);
        Some([backups.next(), backups.next()])
    }

    /// The condition of a VIP, unless another node could take it over now.
    fn missing_standby(&self, pool: &Pool, vip: &VipStatus) -> Option<Redundant> {
        let Some(owner) = &vip.actual else {
            let message = format!("{} has no known owner", vip.vip);
            return Some(condition(Truth::Unknown, RedundancyReason::NotServed, message));
        };
        let ranking = self.report.ranking(vip.vip);
        let standbys = may_stop::unable_standbys(
            self.snapshot,
            Some(self.desired),
            owner,
            &vip.pool,
            &ranking,
        )?;
        if standbys.is_empty() {
            let message = format!("the repository allows no other owner than {owner}");
            return Some(condition(Truth::False, StopReason::OnlyOwner, message));
        }
        if self.standby_awaits_service(pool, vip.vip, owner) {
            let message = format!("if {owner} fails, the service must first start on another node");
            return Some(condition(Truth::Unknown, RedundancyReason::FollowsService, message));
        }
        let reasons = may_stop::with_reasons(&standbys);
        let message = format!("if {owner} fails, no other node is ready ({reasons})");
        Some(condition(Truth::False, StopReason::NoSuccessor, message))
    }

    /// Whether a standby lacks the service by design: it has a database's replica, or Kubernetes
    /// has placed the pods elsewhere.
    fn standby_awaits_service(&self, pool: &Pool, vip: Vip, owner: &NodeName) -> bool {
        self.report.candidates(vip).iter().any(|standby| {
            let awaits_service = match standby.eligibility {
                Eligibility::LastResort(_) | Eligibility::No(Reason::CheckFails(_)) => {
                    self.desired.runs_once(pool)
                }
                Eligibility::No(Reason::NoOffer) => true,
                _ => false,
            };
            awaits_service
                && standby.node != *owner
                && may_stop::why_useless(self.snapshot, &standby.node).is_none()
        })
    }
}
