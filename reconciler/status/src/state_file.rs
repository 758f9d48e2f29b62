//! Reads and writes `status/state.yaml`, which has the facts about the whole cluster. They would
//! otherwise change the files of all pools and nodes at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::condition::{Condition, carry_over};
use super::derived_conditions::pool_conditions;
use super::document::Revisions;
use super::redundancy::Redundant;
use super::snapshot::Snapshot;
use super::vip_state::HELD;
use rendezvip_manifest::desired::StatusLayout;
use rendezvip_membership::record::{FailoverTime, TieRecord};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::{Note, Reason};

/// The path of the file below `status/`.
pub(super) const FILE: &str = "state.yaml";

/// Stands for the running revision in a message, so that a commit does not change the message.
const OBSERVED: &str = "the observed revision";

/// `status` of a ClusterState.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StateBody {
    /// In the full layout of old branches, the files of pools and nodes have all their facts.
    layout: StatusLayout,
    #[serde(flatten)]
    pub revisions: Revisions,
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pinned: bool,
    conditions: Vec<Condition>,
    /// The note that all VIPs have, because the cluster lacks a quorum.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub vip_note: Option<Note>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    redundant: Vec<RedundantPools>,
    /// The failover times that are longer than usual.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    failover: BTreeMap<NodeName, FailoverTime>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    tie: BTreeMap<NodeName, TieRecord>,
}

/// Pools with the same condition Redundant.
#[derive(Serialize, Deserialize)]
struct RedundantPools {
    #[serde(flatten)]
    condition: Redundant,
    /// Empty for the most common condition, which holds for all pools that no other entry names.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pools: Vec<PoolName>,
}

impl StateBody {
    /// The file's content. `earlier` has the conditions in the previous files.
    pub(crate) fn new(snapshot: &Snapshot, earlier: &[Condition]) -> Self {
        let mut failover = BTreeMap::new();
        let mut tie = BTreeMap::new();
        for member in &snapshot.members {
            if let Some(time) = member.failover.clone().filter(FailoverTime::is_long) {
                failover.insert(member.node.clone(), time);
            }
            if let Some(record) = &member.tie {
                tie.insert(member.node.clone(), record.clone());
            }
        }
        let mut conditions = conditions(snapshot);
        carry_over(earlier, &mut conditions);
        Self {
            layout: StatusLayout::Compact,
            revisions: Revisions {
                observed_revision: snapshot.revision.clone(),
                attempted_revision: snapshot.attempted.clone(),
                observed_digest: snapshot.digest,
            },
            pinned: snapshot.pinned,
            conditions,
            vip_note: note_of_all_vips(snapshot).cloned(),
            redundant: grouped(&snapshot.redundant),
            failover,
            tie,
        }
    }

    /// Completes a snapshot that already has the content of the files of pools and nodes.
    pub(crate) fn add_to(&self, snapshot: &mut Snapshot) {
        snapshot.revision.clone_from(&self.revisions.observed_revision);
        snapshot.attempted.clone_from(&self.revisions.attempted_revision);
        snapshot.digest = self.revisions.observed_digest;
        snapshot.pinned = self.pinned;
        snapshot.conditions.clone_from(&self.conditions);
        for condition in &mut snapshot.conditions {
            if let Some(revision) = &snapshot.revision
                && let Some(rest) = condition.message.strip_prefix(OBSERVED)
            {
                condition.message = format!("{revision}{rest}");
            }
        }
        if !self.layout.is_full() {
            self.add_to_members(snapshot);
            self.add_to_pools(snapshot);
        }
    }

    fn add_to_members(&self, snapshot: &mut Snapshot) {
        for member in &mut snapshot.members {
            member.failover = self.failover.get(&member.node).cloned();
            member.tie = self.tie.get(&member.node).cloned();
            // A node without a version has never reported a revision either.
            if member.digest.is_none() && member.version.is_some() {
                member.revision.clone_from(&snapshot.revision);
                member.attempted.clone_from(&snapshot.attempted);
                member.digest = snapshot.digest;
            }
        }
    }

    fn add_to_pools(&self, snapshot: &mut Snapshot) {
        let redundant = Arc::make_mut(&mut snapshot.redundant);
        for group in &self.redundant {
            for pool in &group.pools {
                redundant.insert(pool.clone(), group.condition.clone());
            }
        }
        let common = self.redundant.iter().find(|group| group.pools.is_empty());
        for vip in Arc::make_mut(&mut snapshot.vips) {
            if let Some(common) = common {
                redundant.entry(vip.pool.clone()).or_insert_with(|| common.condition.clone());
            }
            if vip.note.is_none() {
                vip.note.clone_from(&self.vip_note);
            }
        }
    }
}

/// The conditions of the cluster with its VIPs. Messages have no count and no running revision.
fn conditions(snapshot: &Snapshot) -> Vec<Condition> {
    let now = snapshot.at.whole_second();
    let has_pools = !snapshot.vips.is_empty() || !snapshot.usage.is_empty();
    let mut conditions = pool_conditions(snapshot, &snapshot.vips, now);
    for condition in &mut conditions {
        // A problem of the cluster is the cause of those of its VIPs.
        if let Some(own) = snapshot.conditions.iter().find(|own| own.kind == condition.kind)
            && (own.is_bad() || !has_pools)
        {
            *condition = Condition { since: now, ..own.clone() };
        }
        if condition.reason == HELD {
            condition.message = "all VIPs are held".to_owned();
        } else if let Some(revision) = &snapshot.revision
            && let Some(rest) = condition.message.strip_prefix(&revision.to_string())
        {
            condition.message = format!("{OBSERVED}{rest}");
        }
    }
    conditions
}

/// The note that all VIPs share because it describes the cluster, if there is one.
pub(super) fn note_of_all_vips(snapshot: &Snapshot) -> Option<&Note> {
    let note = snapshot.vips.first()?.note.as_ref()?;
    let is_about_cluster =
        matches!(note.reason, Reason::ServedAlone | Reason::NoQuorum | Reason::Stopped);
    let is_shared = snapshot.vips.iter().all(|vip| vip.note.as_ref() == Some(note));
    (is_about_cluster && is_shared).then_some(note)
}

fn grouped(by_pool: &BTreeMap<PoolName, Redundant>) -> Vec<RedundantPools> {
    let mut groups = BTreeMap::new();
    for (pool, condition) in by_pool {
        groups
            .entry((&condition.reason, &condition.message, condition.status))
            .or_insert_with(|| RedundantPools { condition: condition.clone(), pools: Vec::new() })
            .pools
            .push(pool.clone());
    }
    let mut groups: Vec<RedundantPools> = groups.into_values().collect();
    if let Some(most_common) = groups.iter_mut().max_by_key(|group| group.pools.len()) {
        most_common.pools.clear();
    }
    groups
}
