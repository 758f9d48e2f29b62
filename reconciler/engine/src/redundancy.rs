//! Decides for each pool whether it would survive the failure of one node, by asking
//! [`Capacity`] about every node.

use std::collections::{BTreeMap, BTreeSet};

use super::report::Report;
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_placement::{Eligibility, Reason};
use rendezvip_status::capacity::{
    Capacity, Going, Obstacle, Remainder, StopReason, Succession, with_reasons,
};
use rendezvip_status::condition::Truth;
use rendezvip_status::redundancy::Redundant;
use rendezvip_status::snapshot::{MemberState, Snapshot, VipStatus};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;
use rendezvip_types::words;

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
    let capacity = Capacity::new(snapshot, Some(desired));
    let nodes = snapshot.members.iter().map(|member| &member.node);
    let without = nodes.map(|node| (node, capacity.without(node, Going::Fails))).collect();
    let cluster = Survey { report, snapshot, desired, capacity, without };
    let mut conditions = BTreeMap::new();
    for vips in snapshot.vips.chunk_by(|one, next| one.pool == next.pool) {
        let name = &vips[0].pool;
        if let Some(pool) = desired.pools.get(name) {
            conditions.insert(name.clone(), cluster.judge(name, pool, vips));
        }
    }
    conditions
}

fn condition(status: Truth, reason: impl ToString, message: impl Into<String>) -> Redundant {
    Redundant { status, reason: reason.to_string(), message: message.into() }
}

/// The condition of a pool that the failure of this node would stop.
fn endangered_by(node: &NodeName, obstacle: &Obstacle) -> Redundant {
    if obstacle.reason == StopReason::Unsettled {
        return condition(Truth::Unknown, &obstacle.reason, &obstacle.message);
    }
    condition(Truth::False, &obstacle.reason, format!("if {node} fails, {}", obstacle.message))
}

/// The facts that all pools share.
struct Survey<'a> {
    report: &'a Report,
    snapshot: &'a Snapshot,
    desired: &'a Desired,
    capacity: Capacity<'a>,
    /// The cluster after the failure of each node.
    without: BTreeMap<&'a NodeName, Remainder<'a>>,
}

impl Survey<'_> {
    /// The live nodes, each with the cluster after its failure.
    fn failures(&self) -> impl Iterator<Item = (&NodeName, &Remainder<'_>)> {
        let live = self.snapshot.members.iter().filter(|it| it.state == MemberState::Alive);
        live.filter_map(|member| Some((&member.node, self.without.get(&member.node)?)))
    }

    /// The condition of a pool that needs the quorum, unless that survives each failure.
    fn fragile_quorum(&self) -> Option<Redundant> {
        if self.snapshot.view.as_ref().is_none_or(|view| !view.established) {
            return Some(condition(
                Truth::Unknown,
                StopReason::NoQuorum,
                "this node has no quorum",
            ));
        }
        self.failures()
            .find_map(|(node, rest)| Some(endangered_by(node, rest.lost_quorum.as_ref()?)))
    }

    fn judge(&self, name: &PoolName, pool: &Pool, vips: &[VipStatus]) -> Redundant {
        let mut findings = Vec::new();
        if self.capacity.needs_quorum(name) {
            findings.extend(self.fragile_quorum());
        }
        for (node, remainder) in self.failures() {
            if let Some(dropped) = &remainder.dropped_pools
                && dropped.pools.contains(name)
            {
                findings.push(endangered_by(node, dropped));
            }
        }
        // A ranking is costly, and VIPs with the same owner and backups have the same result.
        let mut judged = BTreeSet::new();
        for vip in vips {
            let succession = (&vip.actual, self.backups(vip.vip));
            if judged.contains(&succession) {
                continue;
            }
            let finding = self.missing_standby(pool, vip);
            // Do not reuse a good result that rests on a node other than the backups. That node
            // withholds an interface until its failback, and the next VIP may need another
            // interface.
            let mut backups = self.backups(vip.vip).into_iter().flatten().flatten();
            if finding.is_some() || backups.any(|node| self.could_succeed(vip, node)) {
                judged.insert(succession);
            }
            findings.extend(finding);
        }
        match Redundant::gravest(&findings) {
            Some(gravest) => gravest.clone(),
            None => condition(Truth::True, RedundancyReason::HasStandby, "any one node may fail"),
        }
    }

    /// Whether the node could serve clients after the failure of the VIP's owner.
    fn could_succeed(&self, vip: &VipStatus, node: &NodeName) -> bool {
        let remainder = vip.actual.as_ref().and_then(|owner| self.without.get(owner));
        remainder.is_some_and(|remainder| remainder.why_useless(node).is_none())
    }

    fn backups(&self, vip: Vip) -> Option<[Option<&NodeName>; 2]> {
        let index = self.report.generation.as_ref()?.ranking.index_of(vip)?;
        let mut backups = self.report.placement.as_ref()?.backups(index);
        Some([backups.next(), backups.next()])
    }

    /// The condition of a VIP, unless another node could take it over now.
    fn missing_standby(&self, pool: &Pool, vip: &VipStatus) -> Option<Redundant> {
        let known = vip.actual.as_ref().and_then(|owner| self.without.get_key_value(owner));
        let Some((owner, remainder)) = known else {
            let message = format!("{} has no known owner", vip.vip);
            return Some(condition(Truth::Unknown, RedundancyReason::NotServed, message));
        };
        let ranking = self.report.ranking(vip.vip);
        let standbys = match remainder.succession(&vip.pool, &ranking) {
            Succession::By(node) if pool.cold_standby && self.is_cold(vip.vip, node) => {
                BTreeMap::new()
            }
            Succession::By(_) => return None,
            Succession::OnlyOwner => {
                let message = format!("the manifests allow no other owner than {owner}");
                return Some(condition(Truth::False, StopReason::OnlyOwner, message));
            }
            Succession::Blocked(standbys) => standbys,
        };
        if self.standby_awaits_service(pool, vip, owner) {
            let message = format!("if {owner} fails, the service must first start on another node");
            return Some(condition(Truth::Unknown, RedundancyReason::FollowsService, message));
        }
        let reasons = with_reasons(&standbys);
        let message = format!("if {owner} fails, no other node is ready ({reasons})");
        Some(condition(Truth::False, StopReason::NoSuccessor, message))
    }

    /// Whether a successor has failing checks, which only a cold standby may have.
    fn is_cold(&self, vip: Vip, node: &NodeName) -> bool {
        self.report.candidates(vip).iter().any(|it| it.node == *node && !it.is_eligible())
    }

    /// Whether a standby lacks the service by design: it is cold, has a database's replica, or
    /// Kubernetes has placed the pods elsewhere.
    fn standby_awaits_service(&self, pool: &Pool, vip: &VipStatus, owner: &NodeName) -> bool {
        self.report.candidates(vip.vip).iter().any(|standby| {
            let awaits_service = match standby.eligibility {
                Eligibility::LastResort(_) | Eligibility::No(Reason::CheckFails(_)) => {
                    self.desired.follows_primary(pool)
                }
                Eligibility::No(Reason::NoOffer) => true,
                _ => false,
            };
            awaits_service && standby.node != *owner && self.could_succeed(vip, &standby.node)
        })
    }
}
