//! Defines the status of the cluster as one node sees it. The JSON of a [`Snapshot`] is the output
//! of `rendezvip status --format json`, so the field names are an interface.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::condition::{Condition, ConditionType};
use super::finding::{Assessment, Finding};
use super::redundancy::Redundant;
use super::rollout::{Rollout, Soak, Undo};
use super::roster::RosterStatus;
use super::services::{ServiceStatus, Usage};
use super::undeclared::UndeclaredHost;
use super::voters::Voters;
use super::wall_time::WallTime;
use rendezvip_manifest::about::About;
use rendezvip_manifest::desired::Desired;
use rendezvip_membership::protocol::NoVote;
use rendezvip_membership::record::{FailbackWait, FailoverTime, PendingFailback, TieRecord};
use rendezvip_placement::spread::Shares;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, ClusterName, HostName, InterfaceName, NodeName, PoolName};
use rendezvip_types::note::{Detail, Grade, Note, Reason};
use rendezvip_types::revision::Revision;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::Findings;
use rendezvip_wire::level::Level;

/// The status of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The node that reports the status.
    pub node: NodeName,
    /// The cluster's name; `None` before the first revision is loaded.
    pub cluster: Option<ClusterName>,
    /// The revision that the cluster runs.
    pub revision: Option<Revision>,
    /// The newest revision in the source, valid or not.
    #[serde(rename = "attemptedRevision")]
    pub attempted: Option<Revision>,
    /// Whether the reporting node has `source.git.commit`, and so reads no later commit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
    /// The digest of the declared state that the cluster runs.
    pub digest: Option<Digest>,
    /// The time of the snapshot.
    #[serde(rename = "time")]
    pub at: WallTime,
    /// The accepted view; `None` before the first one.
    pub view: Option<ViewStatus>,
    /// The latest voters, if all members agree on them.
    #[serde(default, rename = "settledVoters", skip_serializing_if = "Option::is_none")]
    pub settled_voters: Option<Voters>,
    /// Whether the reporting node's heartbeats use multicast. `None` if the cluster is too small
    /// for it, and on the status branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multicast: Option<bool>,
    /// All declared nodes, and undeclared ones that are still in the view, ordered by name.
    pub members: Vec<MemberStatus>,
    /// Other hosts that run with the cluster's key, ordered by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undeclared: Vec<UndeclaredHost>,
    /// All VIPs, ordered by pool and address. Snapshots share them until one changes. Pools with
    /// `services` list only the addresses that have endpoints.
    pub vips: Arc<Vec<VipStatus>>,
    /// The share of each node in the clients of pools with `spread`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shares: BTreeMap<PoolName, Shares>,
    /// The descriptions and annotations of the pools that have some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<PoolName, About>,
    /// Ready, Reconciling, Stalled.
    pub conditions: Vec<Condition>,
    /// The clusters that the newest revision follows, and what it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// How the running revision fares. Only the status branch has it, for clusters that follow this
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soak: Option<Soak>,
    /// The Kubernetes Services, ordered by name. `None` unless the node has a complete list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Arc<Vec<ServiceStatus>>>,
    /// The use of each pool with `services`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub usage: BTreeMap<PoolName, Usage>,
    /// The condition Redundant of each pool that has VIPs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub redundant: Arc<BTreeMap<PoolName, Redundant>>,
    /// The roster of a cluster with `nodesFrom`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roster: Option<Arc<RosterStatus>>,
    /// The reporting node's findings against Ready, which names only the first. A reader gets them
    /// as part of `assessment`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// The verdict on this status. It is added for each reader, because it counts ages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assessment: Option<Assessment>,
}

/// The view that the node has accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewStatus {
    /// The view's number.
    pub number: u64,
    /// The number of the voters' configuration. It is odd while the voters change.
    pub phase: u64,
    /// Whether a majority has accepted the view, as far as this node can tell.
    pub established: bool,
    /// The members with their incarnations, as `name@incarnation`.
    pub members: Vec<String>,
    /// Declared nodes that are not in the view.
    pub missing: Vec<NodeName>,
    /// For each other member, the members that it does not hear although this node does.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cuts: BTreeMap<NodeName, BTreeSet<NodeName>>,
    /// The feature level of the cluster: the lowest one of its running nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// Running nodes with a lower level than another one.
    #[serde(default, rename = "toUpgrade", skip_serializing_if = "Vec::is_empty")]
    pub to_upgrade: Vec<NodeName>,
    /// The nodes that have a vote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<NodeName>,
    /// Declared nodes that have no vote yet, each with the reason.
    #[serde(flatten, with = "crate::release_0_7::without_vote")]
    pub without_vote: BTreeMap<NodeName, NoVote>,
}

/// The state of a node, as this node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// In the view, and sends heartbeats.
    Alive,
    /// In the view, but this node receives no heartbeats from it.
    Suspect,
    /// Excluded from the view, or never seen.
    Dead,
    /// Left after handing over its VIPs.
    Left,
}

impl MemberState {
    /// The word for this state in all text for people. `Display` gives the word for programs.
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "unreachable",
            Self::Dead => "down",
            Self::Left => "stopped",
        }
    }
}

impl std::fmt::Display for MemberState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        })
    }
}

/// The status of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The node's name.
    pub node: NodeName,
    /// Whether the node is alive.
    pub state: MemberState,
    /// Whether the node runs outside the view. Its `state` is then `dead`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joining: bool,
    /// The time of the latest change of `state`.
    pub since: WallTime,
    /// The version of rendezvip on the node.
    pub version: Option<String>,
    /// The newest revision that the node has loaded.
    pub revision: Option<Revision>,
    /// The newest revision that the node has found in its source, valid or not.
    #[serde(rename = "attemptedRevision")]
    pub attempted: Option<Revision>,
    /// The digest of the declared state in `revision`.
    pub digest: Option<Digest>,
    /// What is wrong with the node, or the most important of several notes.
    pub note: Option<Note>,
    /// The other notes.
    #[serde(default, rename = "moreNotes", skip_serializing_if = "Vec::is_empty")]
    pub more_notes: Vec<Note>,
    /// Checks that fail on the node.
    #[serde(default, rename = "failingChecks", skip_serializing_if = "BTreeSet::is_empty")]
    pub failing_checks: BTreeSet<CheckName>,
    /// The subnets of the node's interfaces that can carry VIPs. Empty while the node takes no
    /// VIPs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subnets: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    /// Working interfaces that `subnets` leaves out to prevent a failback. The node uses one as
    /// soon as a VIP has no other owner.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub withheld: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    /// VIPs that wait to return to the node. The status branch has only waits without an end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failbacks: Vec<PendingFailback>,
    /// The first running pools with a VIP that the node's newest manifests take from it. The status
    /// branch has only their effect on the condition Redundant.
    #[serde(default, rename = "droppedPools", skip_serializing_if = "BTreeSet::is_empty")]
    pub dropped_pools: BTreeSet<PoolName>,
    /// `allow.prefixes` of the node configuration, if it has any.
    #[serde(default, rename = "allowedPrefixes", skip_serializing_if = "Option::is_none")]
    pub allowed_prefixes: Option<BTreeSet<IpNet>>,
    /// The checks that the node configuration defines. `None` if they are too many for a heartbeat.
    #[serde(default, rename = "definedChecks", skip_serializing_if = "Option::is_none")]
    pub defined_checks: Option<BTreeSet<CheckName>>,
    /// The pools whose names the host's units rely on. `None` if it may rely on any, as with a hook.
    #[serde(default, rename = "followedPools", skip_serializing_if = "Option::is_none")]
    pub followed_pools: Option<BTreeSet<PoolName>>,
    /// The default gateways of the host, apart from link-local ones.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub gateways: BTreeSet<IpAddr>,
    /// The node's findings about the packets that it forwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<Findings>,
    /// Pools with `failback: manual` or `suspend` that the node takes only if no other node can.
    /// Other pools return by themselves.
    #[serde(default, rename = "spareFor", skip_serializing_if = "BTreeSet::is_empty")]
    pub spare_for: BTreeSet<PoolName>,
    /// Pools that the node takes although a check fails, because their checks fail everywhere.
    #[serde(default, rename = "keptPools", skip_serializing_if = "BTreeSet::is_empty")]
    pub kept_pools: BTreeSet<PoolName>,
    /// VIPs without an owner that the node owned last, if their pools stick to their owners.
    #[serde(default, rename = "lastOwnerOf", skip_serializing_if = "BTreeSet::is_empty")]
    pub last_owner_of: BTreeSet<Vip>,
    /// VIPs that the node cannot have, such as the address of its gateway.
    #[serde(default, rename = "refusedVips", skip_serializing_if = "BTreeSet::is_empty")]
    pub refused_vips: BTreeSet<Vip>,
    /// Whether the running revision cordons the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cordoned: bool,
    /// Open TCP connections to VIPs on the node, if it reported them lately.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections: Option<usize>,
    /// The time after which peers take over if the node falls silent. The status branch has only
    /// long times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverTime>,
    /// Whether the node can take over from the other node of a pair with `tieBreaker: git`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie: Option<TieRecord>,
}

impl MemberStatus {
    /// Marks a node that is no member and has not said goodbye: `joining` if it runs, else `dead`.
    pub const fn set_outside_view(&mut self, is_running: bool) {
        self.state = MemberState::Dead;
        self.joining = is_running;
    }

    /// Whether the node runs, although its `state` is `dead`.
    pub fn is_joining(&self) -> bool {
        self.joining && self.state == MemberState::Dead
    }

    /// Whether the node has neither said goodbye nor gives any sign of life.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(self.state, MemberState::Suspect | MemberState::Dead) && !self.joining
    }

    /// The failbacks that do not happen by themselves.
    pub(crate) fn lasting_failbacks(&self) -> Vec<PendingFailback> {
        let mut lasting = self.failbacks.clone();
        lasting.retain(|failback| !matches!(failback.wait, FailbackWait::Seconds(_)));
        lasting
    }

    /// The state as metrics name it.
    pub fn shown_state(&self) -> String {
        if self.is_joining() { "joining".to_owned() } else { self.state.to_string() }
    }

    /// The feature level of the node's version.
    pub fn level(&self) -> Option<Level> {
        self.version.as_deref().map(Level::of_version)
    }

    /// All notes, the most important first.
    pub fn notes(&self) -> impl Iterator<Item = &Note> {
        self.note.iter().chain(&self.more_notes)
    }

    /// Whether the node has a note with this reason.
    pub fn has_note(&self, reason: &Reason) -> bool {
        self.notes().any(|note| note.reason == *reason)
    }

    /// Whether the node has a note with this detail.
    pub(crate) fn has_detail(&self, detail: &Detail) -> bool {
        self.notes().any(|note| note.is(detail))
    }

    /// Adds notes.
    pub fn add_notes(&mut self, notes: impl IntoIterator<Item = Note>) {
        let mut all: Vec<Note> =
            self.note.take().into_iter().chain(self.more_notes.drain(..)).chain(notes).collect();
        all.sort();
        let mut all = all.into_iter();
        self.note = all.next();
        self.more_notes = all.collect();
    }

    /// Removes the notes with this reason.
    pub fn remove_notes(&mut self, reason: &Reason) {
        self.note.take_if(|note| note.reason == *reason);
        self.more_notes.retain(|note| note.reason != *reason);
        self.add_notes([]);
    }

    /// The note of an operator's drain, if the node is drained.
    pub fn drained(&self) -> Option<&Note> {
        self.notes().find(|note| note.reason == Reason::Drained)
    }

    /// Whether the node is alive and not drained.
    pub fn takes_vips(&self) -> bool {
        self.state == MemberState::Alive && self.drained().is_none()
    }
}

/// The state of a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VipState {
    /// Served by its desired owner.
    Held,
    /// Moving to its desired owner.
    Moving,
    /// Without an owner, because no node is eligible.
    Unowned,
    /// Claimed by a foreign host as well.
    Conflict,
    /// Served by no node, because of a problem on the owner or on the segment.
    Refused,
}

impl std::fmt::Display for VipState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Held => "held",
            Self::Moving => "moving",
            Self::Unowned => "unowned",
            Self::Conflict => "conflict",
            Self::Refused => "refused",
        })
    }
}

/// The status of one VIP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipStatus {
    /// The address.
    pub vip: Vip,
    /// The VIP's pool.
    pub pool: PoolName,
    /// The owner that the manifests alone imply. `None` for Services, and in old status files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned: Option<NodeName>,
    /// The owner that the running nodes have chosen.
    pub desired: Option<NodeName>,
    /// The node that serves the VIP.
    pub actual: Option<NodeName>,
    /// Why the nodes have not chosen the planned owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub because: Option<Arc<str>>,
    /// Whether the pool asks for that difference, as with `failback: manual`.
    #[serde(default, rename = "byDesign", skip_serializing_if = "std::ops::Not::not")]
    pub by_design: bool,
    /// The VIP's state.
    pub state: VipState,
    /// The time of the latest change of `actual`.
    pub since: WallTime,
    /// A problem of the VIP, if there is one.
    pub note: Option<Note>,
    /// The VIP's names in DNS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<HostName>,
}

impl Snapshot {
    /// The status of a node.
    pub fn member(&self, node: &NodeName) -> Option<&MemberStatus> {
        self.members.iter().find(|member| member.node == *node)
    }

    /// Whether a node is a live member.
    pub fn is_alive(&self, node: &NodeName) -> bool {
        self.member(node).is_some_and(|member| member.state == MemberState::Alive)
    }

    /// Whether a node is a live member, or is the reporting node and runs outside a view.
    pub fn is_present(&self, member: &MemberStatus) -> bool {
        member.state == MemberState::Alive
            || (member.node == self.node && member.state != MemberState::Left)
    }

    /// The nodes for which [`Self::is_present`] holds.
    pub fn present_members(&self) -> impl Iterator<Item = &MemberStatus> {
        self.members.iter().filter(|member| self.is_present(member))
    }

    /// Whether a node's note needs an operator. The notes of a node that is down are out of date,
    /// apart from those that its peers add.
    pub fn is_current_problem(&self, member: &MemberStatus, note: &Note) -> bool {
        let is_from_peer = matches!(note.reason, Reason::NameShared | Reason::ProtocolSkew);
        note.reason.grade() > Grade::Ok
            && (self.is_present(member) || member.is_joining() || is_from_peer)
    }

    /// Whether a node has loaded other manifests than the cluster runs. Another commit with the
    /// same manifests does not count.
    pub(crate) fn has_other_manifests(&self, member: &MemberStatus) -> bool {
        member.digest.is_some() && member.digest != self.digest
    }

    /// The notes of a node, without one that only repeats the cluster's refusal of a revision.
    pub(crate) fn own_notes<'a>(
        &'a self,
        member: &'a MemberStatus,
    ) -> impl Iterator<Item = &'a Note> {
        let refusal = self.bad_condition(ConditionType::Stalled);
        member.notes().filter(move |note| {
            let text = note.message.trim_end_matches('…');
            note.reason != Reason::Stalled || refusal.is_none_or(|it| !it.message.contains(text))
        })
    }

    /// The present nodes whose latest fetch has failed.
    pub(crate) fn failed_fetches(&self) -> impl Iterator<Item = &NodeName> {
        let failing = self.present_members().filter(|it| it.has_detail(&Detail::FailedFetch));
        failing.map(|member| &member.node)
    }

    /// The condition of this type, if it reports a problem or a change.
    pub fn bad_condition(&self, kind: ConditionType) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.kind == kind && condition.is_bad())
    }

    /// Whether the condition of this type reports a problem or a change with this reason.
    pub(crate) fn has_bad_condition(&self, kind: ConditionType, reason: &Reason) -> bool {
        self.bad_condition(kind).is_some_and(|condition| condition.reason == reason.as_str())
    }

    /// Whether the manifests are known to come from git.
    pub fn follows_git(&self) -> bool {
        let newest = self.attempted.as_ref().or(self.revision.as_ref());
        newest.is_some_and(|revision| revision.commit().is_some())
    }

    /// The VIPs that another host claims or that their owner refuses, each with the cause.
    pub fn contested(&self) -> impl Iterator<Item = (Vip, &Note)> {
        self.vips
            .iter()
            .filter(|vip| matches!(vip.state, VipState::Conflict | VipState::Refused))
            .filter_map(|vip| Some((vip.vip, vip.note.as_ref()?)))
    }

    /// The Kubernetes Services, as far as they are known.
    pub fn known_services(&self) -> &[ServiceStatus] {
        self.services.as_deref().map(Vec::as_slice).unwrap_or_default()
    }

    /// The node that serves each VIP.
    pub fn owners(&self) -> BTreeMap<Vip, &NodeName> {
        self.vips.iter().filter_map(|row| Some((row.vip, row.actual.as_ref()?))).collect()
    }

    /// The [rows](ServiceStatus::rows) of all Services.
    pub fn service_rows(&self) -> Vec<[String; 5]> {
        let Some(services) = &self.services else { return Vec::new() };
        let owners = self.owners();
        services.iter().flat_map(|service| service.rows(&owners)).collect()
    }

    /// The undo that is in force.
    pub fn undo(&self) -> Option<&Undo> {
        self.rollout.as_ref()?.undo.as_ref()
    }

    /// Whether the cluster runs this desired state.
    pub fn runs(&self, desired: &Desired) -> bool {
        self.digest == Some(desired.manifests_digest())
            || (self.digest.is_some() && self.digest == desired.other_digest())
    }

    /// The output of `rendezvip status --format json`.
    ///
    /// # Panics
    /// Never: all keys are strings.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a snapshot serializes")
    }

    /// Whether no node runs any more, by the last report of one that stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        let is_down =
            |member: &MemberStatus| matches!(member.state, MemberState::Left | MemberState::Dead);
        let has_left = |member: &MemberStatus| member.state == MemberState::Left;
        self.members.iter().all(is_down) && self.members.iter().any(has_left)
    }

    /// Explains each VIP whose planned owner is absent by that node's state, after states changed.
    pub fn name_absences(&mut self) {
        let mut causes: BTreeMap<&NodeName, Arc<str>> = BTreeMap::new();
        for member in &self.members {
            if !self.is_present(member) && !member.is_joining() {
                let cause = format!("{} is {}", member.node, member.state.in_words());
                causes.insert(&member.node, cause.into());
            }
        }
        for row in Arc::make_mut(&mut self.vips).iter_mut().filter(|row| row.because.is_some()) {
            let lacks_quorum = row.note.as_ref().is_some_and(|it| it.reason == Reason::NoQuorum);
            if !lacks_quorum && let Some(cause) = row.planned.as_ref().and_then(|it| causes.get(it))
            {
                row.because = Some(cause.clone());
            }
        }
    }

    /// Sorts all lists. Readers rely on the order.
    pub(crate) fn sort(&mut self) {
        self.members.sort_by(|a, b| a.node.cmp(&b.node));
        Arc::make_mut(&mut self.vips).sort_by(|a, b| (&a.pool, a.vip).cmp(&(&b.pool, b.vip)));
        self.conditions.sort_by_key(|condition| condition.kind);
    }
}
