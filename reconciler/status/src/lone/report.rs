//! Defines `status/alone/NODE.yaml`, the report of a node without a quorum, and converts between
//! that report and a [`Snapshot`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::condition::{Condition, ConditionType, Truth};
use crate::document::{API_VERSION, Document, Files, document};
use crate::files::with_vips;
use crate::finding::Finding;
use crate::rollout::Rollout;
use crate::snapshot::{MemberState, MemberStatus, Snapshot, VipState, VipStatus};
use crate::wall_time::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::revision::Revision;
use rendezvip_types::vip::Vip;

/// The directory of the reports below `status/`.
pub const FOLDER: &str = "alone";

/// The reports by their authors.
pub(super) type Reports = BTreeMap<NodeName, LoneReport>;

/// `status` of a LoneStatus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LoneReport {
    /// Orders the reports of different nodes without comparing their clocks.
    pub sequence: u64,
    /// The `sequence` of the report's latest change, if its author has confirmed it since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirms: Option<u64>,
    /// The time of the latest change of `sees`.
    pub since: WallTime,
    /// Whether the node wrote the files of the pools and nodes too.
    pub wrote_owners: bool,
    pub sees: Observation,
}

/// The cluster as a node without a quorum sees it. It has no times, so that it changes only with
/// an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Observation {
    /// `None` if the node has served nothing since its start.
    observed_revision: Option<Revision>,
    attempted_revision: Option<Revision>,
    observed_digest: Option<Digest>,
    /// The reasons against Ready. The condition has the first one.
    pub(super) problems: Vec<Note>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reconciling: Option<Note>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stalled: Option<Note>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rollout: Option<Rollout>,
    /// The node of a pair has started, and has not heard the peer that holds the ticket.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) awaits_winner: bool,
    nodes: BTreeMap<NodeName, SeenNode>,
    vips: Vec<VipGroup>,
}

/// The state of a node, and for a live one the facts that decide whether it can take VIPs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SeenNode {
    state: MemberState,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    joining: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    cordoned: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    notes: Vec<Note>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    failing_checks: BTreeSet<CheckName>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    subnets: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
}

impl SeenNode {
    fn of(member: &MemberStatus) -> Self {
        let mut seen = Self {
            state: member.state,
            joining: member.is_joining(),
            cordoned: member.cordoned,
            notes: Vec::new(),
            failing_checks: BTreeSet::new(),
            subnets: BTreeMap::new(),
        };
        if member.state == MemberState::Alive {
            seen.notes.extend(member.notes().cloned());
            seen.failing_checks.clone_from(&member.failing_checks);
            seen.subnets.clone_from(&member.subnets);
        }
        seen
    }
}

/// VIPs with the same owner and state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct VipGroup {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    planned: Option<NodeName>,
    desired: Option<NodeName>,
    actual: Option<NodeName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    because: Option<Arc<str>>,
    #[serde(default, rename = "byDesign", skip_serializing_if = "std::ops::Not::not")]
    by_design: bool,
    state: VipState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<Note>,
    pools: BTreeMap<PoolName, Vec<Vip>>,
}

fn group(vips: &[VipStatus]) -> Vec<VipGroup> {
    let mut groups = BTreeMap::new();
    for row in vips {
        let key = (&row.planned, &row.desired, &row.actual, &row.because, row.state, &row.note);
        let group = groups.entry(key).or_insert_with(|| VipGroup {
            planned: row.planned.clone(),
            desired: row.desired.clone(),
            actual: row.actual.clone(),
            because: row.because.clone(),
            by_design: row.by_design,
            state: row.state,
            note: row.note.clone(),
            pools: BTreeMap::new(),
        });
        group.pools.entry(row.pool.clone()).or_default().push(row.vip);
    }
    groups.into_values().collect()
}

impl Observation {
    /// The lasting part of a status in which only the nodes within reach are alive.
    pub fn of(snapshot: &Snapshot, awaits_winner: bool) -> Self {
        let problem = |kind| {
            let condition = snapshot.bad_condition(kind)?;
            Some(Note::new(Reason::from(condition.reason.as_str()), &condition.message))
        };
        let mut problems = Vec::from_iter(problem(ConditionType::Ready));
        for finding in &snapshot.findings {
            if problems.iter().all(|known| known.reason != finding.reason) {
                problems.push(Note::new(finding.reason.clone(), finding.full_message()));
            }
        }
        Self {
            observed_revision: snapshot.revision.clone(),
            attempted_revision: snapshot.attempted.clone(),
            observed_digest: snapshot.digest,
            problems,
            reconciling: problem(ConditionType::Reconciling),
            stalled: problem(ConditionType::Stalled),
            rollout: snapshot.rollout.clone(),
            awaits_winner,
            nodes: snapshot.members.iter().map(|it| (it.node.clone(), SeenNode::of(it))).collect(),
            vips: group(&snapshot.vips),
        }
    }

    /// Whether a node runs on the reporting node's side.
    pub(super) fn is_alive(&self, node: &NodeName) -> bool {
        self.nodes.get(node).is_some_and(|seen| seen.state == MemberState::Alive)
    }

    /// The nodes for which [`Self::is_alive`] holds.
    pub(super) fn alive(&self) -> impl Iterator<Item = &NodeName> {
        self.nodes.keys().filter(|node| self.is_alive(node))
    }

    /// The other nodes.
    pub(super) fn absent(&self) -> impl Iterator<Item = &NodeName> {
        self.nodes.keys().filter(|node| !self.is_alive(node))
    }

    /// Whether the reporting node has lost its own link, and so knows nothing about its peers.
    pub(super) fn lacks_link(&self) -> bool {
        self.problems.iter().any(|problem| problem.reason == Reason::NoLink)
    }

    /// The served VIPs with their owners.
    pub(super) fn claims(&self) -> impl Iterator<Item = (Vip, &NodeName)> {
        self.vips.iter().flat_map(|group| {
            group.pools.values().flatten().filter_map(|vip| Some((*vip, group.actual.as_ref()?)))
        })
    }

    pub(super) fn has_claims(&self) -> bool {
        self.claims().next().is_some()
    }

    /// The number of VIPs that a node serves.
    pub(super) fn holds(&self, node: &NodeName) -> usize {
        self.claims().filter(|(_, owner)| *owner == node).count()
    }
}

impl LoneReport {
    /// The `sequence` of the report's latest change.
    pub(crate) fn changed(&self) -> u64 {
        self.confirms.unwrap_or(self.sequence)
    }

    /// Whether this report claims VIPs, and its author has not written since `other` changed.
    pub(crate) fn is_doubted_by(&self, other: &Self) -> bool {
        self.sees.has_claims() && self.sequence < other.changed()
    }

    /// Turns the status in the other files into the one that `author` sees. Unless this
    /// `is_only_report`, another node may have written those files since.
    pub(crate) fn apply(&self, author: &NodeName, is_only_report: bool, status: &mut Snapshot) {
        let sees = &self.sees;
        status.node = author.clone();
        status.findings = sees.problems.iter().cloned().map(Finding::from).collect();
        if self.wrote_owners && is_only_report {
            return;
        }
        if sees.observed_digest.is_some() {
            status.revision.clone_from(&sees.observed_revision);
            status.digest = sees.observed_digest;
            status.vips = Arc::new(self.vips(&status.vips));
        } else {
            for row in Arc::make_mut(&mut status.vips) {
                vacate(row, self.since);
            }
        }
        status.attempted.clone_from(&sees.attempted_revision);
        status.rollout.clone_from(&sees.rollout);
        status.shares.clear();
        status.redundant = Arc::default();
        for member in &mut status.members {
            self.update(member);
        }
        status.conditions = self.conditions();
        status.sort();
        status.conditions = with_vips(status, &status.vips);
    }

    /// Gives a node the state and the facts that this report has.
    pub(crate) fn update(&self, member: &mut MemberStatus) {
        let seen = self.sees.nodes.get(&member.node);
        let state = seen.map_or(MemberState::Dead, |seen| seen.state);
        // The author may have started after its peer's goodbye.
        let is_still_stopped = member.state == MemberState::Left && state == MemberState::Dead;
        if member.state != state && !is_still_stopped {
            member.state = state;
            member.since = self.since;
        }
        member.tie = None;
        let Some(seen) = seen else { return };
        member.joining = seen.joining;
        member.cordoned = seen.cordoned;
        if state != MemberState::Alive {
            return;
        }
        member.note = None;
        member.more_notes.clear();
        member.add_notes(seen.notes.iter().cloned());
        member.failing_checks.clone_from(&seen.failing_checks);
        member.subnets.clone_from(&seen.subnets);
        member.attempted.clone_from(&self.sees.attempted_revision);
        if self.sees.observed_digest.is_some() {
            member.revision.clone_from(&self.sees.observed_revision);
            member.digest = self.sees.observed_digest;
        }
    }

    /// The reported VIPs, with the details that only their `earlier` rows have.
    pub(crate) fn vips(&self, earlier: &[VipStatus]) -> Vec<VipStatus> {
        let earlier: BTreeMap<Vip, &VipStatus> = earlier.iter().map(|it| (it.vip, it)).collect();
        let mut rows = Vec::new();
        for group in &self.sees.vips {
            for (pool, vips) in &group.pools {
                for vip in vips {
                    let before = earlier.get(vip);
                    let unmoved = before.filter(|row| row.actual == group.actual);
                    rows.push(VipStatus {
                        vip: *vip,
                        pool: pool.clone(),
                        planned: group.planned.clone(),
                        desired: group.desired.clone(),
                        actual: group.actual.clone(),
                        because: group.because.clone(),
                        by_design: group.by_design,
                        state: group.state,
                        since: unmoved.map_or(self.since, |row| row.since),
                        note: group.note.clone(),
                        names: before.map(|row| row.names.clone()).unwrap_or_default(),
                    });
                }
            }
        }
        rows
    }

    fn conditions(&self) -> Vec<Condition> {
        let sees = &self.sees;
        let condition = |kind, if_noted, note: Option<&Note>, usual_reason| match note {
            Some(Note { reason, message, .. }) => {
                Condition::new(kind, if_noted, reason.as_str(), message, self.since)
            }
            None => Condition::new(kind, Truth::False, usual_reason, "", self.since),
        };
        vec![
            condition(ConditionType::Ready, Truth::False, sees.problems.first(), "NoQuorum"),
            condition(
                ConditionType::Reconciling,
                Truth::True,
                sees.reconciling.as_ref(),
                "UpToDate",
            ),
            condition(ConditionType::Stalled, Truth::True, sees.stalled.as_ref(), "NotStalled"),
        ]
    }
}

/// Marks a VIP as one that no node within reach serves, for lack of a quorum.
pub fn vacate(row: &mut VipStatus, now: WallTime) {
    if row.actual.take().is_some() {
        row.since = now;
    }
    row.desired = None;
    row.because = row.planned.is_some().then(|| "there is no quorum".into());
    row.by_design = false;
    row.state = VipState::Unowned;
    row.note = Some(Note::new(Reason::NoQuorum, "the reporting node has no quorum"));
}

pub(super) fn is_report(path: &str) -> bool {
    path.split_once('/').is_some_and(|(folder, _)| folder == FOLDER)
}

/// The reports in the files, apart from those that this build cannot read.
pub(super) fn parse(files: &Files) -> Reports {
    let mut reports = Reports::new();
    for (_, text) in files.iter().filter(|(path, _)| is_report(path)) {
        if let Some(document) = rendezvip_types::yaml::read::<Document<LoneReport>>(text)
            && document.api_version == API_VERSION
            && let Ok(node) = NodeName::new(&document.metadata.name)
        {
            reports.insert(node, document.status);
        }
    }
    reports
}

pub(super) fn render(reports: &Reports) -> impl Iterator<Item = (String, String)> {
    reports.iter().map(|(node, report)| {
        (format!("{FOLDER}/{node}.yaml"), document("LoneStatus", node.as_str(), report))
    })
}
