//! Reads and writes `status/pools/POOL.yaml`: the planned and the actual owner of each VIP.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::condition::Condition;
use super::document::{Revisions, present};
use super::redundancy::Redundant;
use super::services::Usage;
use super::snapshot::{Snapshot, VipState, VipStatus};
use super::state_file::StateBody;
use super::wall_time::WallTime;
use rendezvip_manifest::about::About;
use rendezvip_placement::spread::Shares;
use rendezvip_types::name::{HostName, NodeName, PoolName};
use rendezvip_types::note::Note;
use rendezvip_types::vip::Vip;

/// `status` of a PoolStatus. Only old branches have the first three fields.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PoolBody {
    #[serde(flatten, deserialize_with = "present")]
    pub revisions: Option<Revisions>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    redundant: Option<Redundant>,
    /// `spec.description` of the pool.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    description: String,
    /// `metadata.annotations` of the pool.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    annotations: BTreeMap<String, String>,
    /// The share of each node, if the pool has `spread`.
    #[serde(skip_serializing_if = "Shares::is_empty", default)]
    shares: Shares,
    /// The number of used addresses, if the pool has `services`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    usage: Option<Usage>,
    vips: Vec<VipLine>,
}

/// An element of `status.vips`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct VipLine {
    vip: Vip,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    planned: Option<NodeName>,
    /// Present only if it differs from `actual`.
    #[serde(skip_serializing_if = "Option::is_none", default, deserialize_with = "present")]
    desired: Option<Option<NodeName>>,
    actual: Option<NodeName>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    because: Option<Arc<str>>,
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    by_design: bool,
    since: WallTime,
    /// Present only if the state does not follow from `desired` and `actual`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    state: Option<VipState>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    note: Option<Note>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    names: Vec<HostName>,
}

impl PoolBody {
    /// The content for a pool with these VIPs.
    pub(crate) fn new(
        snapshot: &Snapshot,
        state: &StateBody,
        pool: &PoolName,
        vips: &[VipStatus],
    ) -> Self {
        let About { description, annotations } =
            snapshot.pools.get(pool).cloned().unwrap_or_default();
        Self {
            revisions: None,
            conditions: Vec::new(),
            redundant: None,
            description,
            annotations,
            shares: snapshot.shares.get(pool).cloned().unwrap_or_default(),
            usage: snapshot.usage.get(pool).copied(),
            vips: vips.iter().map(|vip| VipLine::new(vip, state)).collect(),
        }
    }

    /// Adds the pool and its VIPs to a snapshot.
    pub(crate) fn add_to(&self, snapshot: &mut Snapshot, pool: &PoolName) {
        if let Some(usage) = self.usage {
            snapshot.usage.insert(pool.clone(), usage);
        }
        if let Some(redundant) = &self.redundant {
            Arc::make_mut(&mut snapshot.redundant).insert(pool.clone(), redundant.clone());
        }
        if !self.shares.is_empty() {
            snapshot.shares.insert(pool.clone(), self.shares.clone());
        }
        let about =
            About { description: self.description.clone(), annotations: self.annotations.clone() };
        if !about.is_empty() {
            snapshot.pools.insert(pool.clone(), about);
        }
        Arc::make_mut(&mut snapshot.vips).extend(self.vips.iter().map(|line| line.status(pool)));
    }
}

impl VipLine {
    fn new(vip: &VipStatus, state: &StateBody) -> Self {
        let is_implied = implied(vip.desired.as_ref(), vip.actual.as_ref()) == vip.state;
        Self {
            vip: vip.vip,
            planned: vip.planned.clone(),
            desired: (vip.desired != vip.actual).then(|| vip.desired.clone()),
            actual: vip.actual.clone(),
            because: vip.because.clone(),
            by_design: vip.by_design,
            since: vip.since,
            state: (!is_implied).then_some(vip.state),
            note: if vip.note == state.vip_note { None } else { vip.note.clone() },
            names: vip.names.clone(),
        }
    }

    fn status(&self, pool: &PoolName) -> VipStatus {
        let desired = self.desired.as_ref().unwrap_or(&self.actual);
        VipStatus {
            vip: self.vip,
            pool: pool.clone(),
            planned: self.planned.clone(),
            desired: desired.clone(),
            actual: self.actual.clone(),
            because: self.because.clone(),
            by_design: self.by_design,
            state: self.state.unwrap_or_else(|| implied(desired.as_ref(), self.actual.as_ref())),
            since: self.since,
            note: self.note.clone(),
            names: self.names.clone(),
        }
    }
}

/// The state that follows from the desired and the actual owner.
fn implied(desired: Option<&NodeName>, actual: Option<&NodeName>) -> VipState {
    match (desired, actual) {
        (None, None) => VipState::Unowned,
        (desired, actual) if desired == actual => VipState::Held,
        _ => VipState::Moving,
    }
}
