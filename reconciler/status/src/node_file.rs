//! Reads and writes `status/nodes/NODE.yaml`: a node's state, its notes, and the facts for plans.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::condition::{Condition, ConditionType, Truth};
use super::document::{Revisions, present};
use super::snapshot::{MemberState, MemberStatus, Snapshot};
use super::wall_time::WallTime;
use rendezvip_membership::record::{FailoverTime, PendingFailback, TieRecord};
use rendezvip_types::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_types::note::Note;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::Findings;

/// `status` of a NodeStatus. Only old branches have `conditions`, `failover` and `tie`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NodeBody {
    #[serde(flatten, deserialize_with = "present")]
    pub revisions: Option<Revisions>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub conditions: Vec<Condition>,
    /// Missing in old files, where it follows from the condition Ready.
    state: Option<MemberState>,
    /// The time of the latest change of `state`. Missing in old files.
    since: Option<WallTime>,
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    joining: bool,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    note: Option<Note>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    more_notes: Vec<Note>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    failing_checks: BTreeSet<CheckName>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    subnets: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    withheld: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    failbacks: Vec<PendingFailback>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    allowed_prefixes: Option<BTreeSet<IpNet>>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    defined_checks: Option<BTreeSet<CheckName>>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    followed_pools: Option<BTreeSet<PoolName>>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    gateways: BTreeSet<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    forwarding: Option<Findings>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    spare_for: BTreeSet<PoolName>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    kept_pools: BTreeSet<PoolName>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    last_owner_of: BTreeSet<Vip>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    refused_vips: BTreeSet<Vip>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    failover: Option<FailoverTime>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    tie: Option<TieRecord>,
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    cordoned: bool,
}

impl NodeBody {
    /// The content for a node. `earlier` is the node's previous file.
    pub(crate) fn new(snapshot: &Snapshot, member: &MemberStatus, earlier: Option<&Self>) -> Self {
        let now = snapshot.at.whole_second();
        let in_same_state = earlier.filter(|earlier| earlier.state() == member.state);
        let mut notes = snapshot.own_notes(member).cloned();
        let mut body = Self {
            revisions: None,
            conditions: Vec::new(),
            state: Some(member.state),
            since: in_same_state.and_then(Self::since).or(Some(now)),
            joining: member.is_joining(),
            version: member.version.clone(),
            note: notes.next(),
            more_notes: notes.collect(),
            failing_checks: member.failing_checks.clone(),
            subnets: member.subnets.clone(),
            withheld: member.withheld.clone(),
            failbacks: member.lasting_failbacks(),
            allowed_prefixes: member.allowed_prefixes.clone(),
            defined_checks: member.defined_checks.clone(),
            followed_pools: member.followed_pools.clone(),
            gateways: member.gateways.clone(),
            forwarding: member.forwarding.clone(),
            spare_for: member.spare_for.clone(),
            kept_pools: member.kept_pools.clone(),
            last_owner_of: member.last_owner_of.clone(),
            refused_vips: member.refused_vips.clone(),
            failover: None,
            tie: None,
            cordoned: member.cordoned,
        };
        if snapshot.has_other_manifests(member) {
            body.revisions = Some(Revisions {
                observed_revision: member.revision.clone(),
                attempted_revision: member.attempted.clone(),
                observed_digest: member.digest,
            });
        }
        body
    }

    /// The status of the node, from a file that was written at the time `at`.
    pub(crate) fn into_member(self, node: NodeName, at: WallTime) -> MemberStatus {
        let revisions = self.revisions.clone().unwrap_or_default();
        MemberStatus {
            node,
            state: self.state(),
            since: self.since().unwrap_or(at),
            version: self.version,
            revision: revisions.observed_revision,
            attempted: revisions.attempted_revision,
            digest: revisions.observed_digest,
            note: self.note,
            more_notes: self.more_notes,
            failing_checks: self.failing_checks,
            subnets: self.subnets,
            withheld: self.withheld,
            failbacks: self.failbacks,
            dropped_pools: BTreeSet::new(),
            allowed_prefixes: self.allowed_prefixes,
            defined_checks: self.defined_checks,
            followed_pools: self.followed_pools,
            gateways: self.gateways,
            forwarding: self.forwarding,
            spare_for: self.spare_for,
            kept_pools: self.kept_pools,
            last_owner_of: self.last_owner_of,
            refused_vips: self.refused_vips,
            cordoned: self.cordoned,
            joining: self.joining,
            connections: None,
            failover: self.failover,
            tie: self.tie,
        }
    }

    /// Whether the file has this condition with the status True.
    pub(crate) fn has_condition(&self, kind: ConditionType) -> bool {
        self.conditions.iter().any(|it| it.kind == kind && it.status == Truth::True)
    }

    fn state(&self) -> MemberState {
        let is_ready = self.has_condition(ConditionType::Ready);
        self.state.unwrap_or(if is_ready { MemberState::Alive } else { MemberState::Dead })
    }

    fn since(&self) -> Option<WallTime> {
        self.since.or_else(|| Some(self.conditions.first()?.since))
    }
}
