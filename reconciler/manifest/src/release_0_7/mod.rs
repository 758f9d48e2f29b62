//! Reads manifests as 0.7.0 does, for clusters that still have such a node.
//!
//! In 0.7.0, `together` is false unless a pool sets it, and only `singleInstance` ends connections.
//! Manifests that depend on these defaults have two *readings*, each with a digest of its own. A
//! view names one digest, so its members cannot give a pool different meanings.
//! `source::release_0_7` decides which reading a node loads.

mod readings;

use std::collections::BTreeMap;
use std::mem::swap;

use super::desired::{Desired, Failback, Pool};
use super::kinds::vip_pool::Draft;
use super::mac_assignment;
pub(crate) use readings::OtherReading;
pub use readings::{Defaults, Meaning, Readings};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::PoolName;
use rendezvip_types::vip::Vip;

/// A pool whose clients would notice the upgrade, with the edits that 0.7.0 accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffectedPool<'a> {
    /// The pool's name.
    pub name: &'a PoolName,
    /// The field that keeps the former behaviour.
    pub to_keep: &'static str,
    /// The fields that give 0.7.0 the current behaviour.
    pub to_adopt: Vec<&'static str>,
}

/// The former meaning of each pool that has another one now.
pub(super) fn meanings(drafts: &[Draft], addresses: &[Vec<Vip>]) -> BTreeMap<PoolName, Meaning> {
    let mut problems = Vec::new();
    let macs = mac_assignment::assign(drafts, addresses, was_together, &mut problems);
    // 0.7.0 refuses these manifests, so they have no former reading.
    if !problems.is_empty() {
        return BTreeMap::new();
    }
    let mut meanings = BTreeMap::new();
    for (draft, macs) in drafts.iter().zip(macs) {
        let pool = &draft.fields;
        let has_kind = pool.single_instance || draft.active_active.is_some();
        let linger = if has_kind { pool.linger } else { draft.linger };
        let together = was_together(draft);
        if let Some(name) = &draft.name
            && (together, linger) != (pool.together, pool.linger)
        {
            meanings.insert(name.clone(), Meaning { together, linger, macs });
        }
    }
    meanings
}

fn was_together(draft: &Draft) -> bool {
    if draft.active_active.is_some() {
        return draft.fields.together;
    }
    draft.together.unwrap_or(false)
}

impl Desired {
    /// Adds the former reading, in which these pools have these meanings.
    #[must_use]
    pub fn with_former(mut self, pools: BTreeMap<PoolName, Meaning>) -> Self {
        if pools.is_empty() {
            return self;
        }
        let other = OtherReading { defaults: Defaults::Former, digest: self.digest, pools };
        self.readings = Readings::Two(Box::new(other));
        self.swap_readings();
        let Self { cluster, nodes, pools, readings, .. } = self;
        let mut desired = Self { readings, ..Self::new(cluster, nodes, pools) };
        desired.swap_readings();
        desired
    }

    fn swap_readings(&mut self) {
        let Readings::Two(other) = &mut self.readings else { return };
        other.defaults = other.defaults.opposite();
        swap(&mut self.digest, &mut other.digest);
        for (name, meaning) in &mut other.pools {
            let Some(pool) = self.pools.get_mut(name) else { continue };
            swap(&mut pool.together, &mut meaning.together);
            swap(&mut pool.linger, &mut meaning.linger);
            swap(&mut pool.macs, &mut meaning.macs);
        }
    }

    /// The defaults that this desired state has.
    pub fn defaults(&self) -> Defaults {
        match &self.readings {
            Readings::One => Defaults::Current,
            Readings::OnlyFormer => Defaults::Former,
            Readings::Two(other) => other.defaults.opposite(),
        }
    }

    /// The digest of the other reading, if there is one.
    pub fn other_digest(&self) -> Option<Digest> {
        let Readings::Two(other) = &self.readings else { return None };
        Some(other.digest)
    }

    /// The digest of the reading with these defaults, if there are two readings.
    pub fn digest_with(&self, defaults: Defaults) -> Option<Digest> {
        let other = self.other_digest()?;
        Some(if self.defaults() == defaults { self.digest } else { other })
    }

    /// Whether either reading has this digest.
    pub fn is_named(&self, name: Digest) -> bool {
        name == self.digest || Some(name) == self.other_digest()
    }

    /// The other reading, if that has these defaults.
    pub fn other_reading(&self, defaults: Defaults) -> Option<Self> {
        if self.other_digest().is_none() || self.defaults() == defaults {
            return None;
        }
        let mut other = self.clone();
        other.swap_readings();
        Some(other)
    }

    /// The reading with these defaults, as far as it is known.
    #[must_use]
    pub fn read_with(mut self, defaults: Defaults) -> Self {
        if self.defaults() != defaults {
            self.swap_readings();
        }
        self
    }

    /// The pools that have another meaning in the other reading.
    pub fn pools_with_two_meanings(&self) -> Vec<&PoolName> {
        let Readings::Two(other) = &self.readings else { return Vec::new() };
        other.pools.keys().collect()
    }

    /// The pools whose clients would notice the change from one reading to the other.
    pub fn affected_pools(&self) -> Vec<AffectedPool<'_>> {
        let Readings::Two(other) = &self.readings else { return Vec::new() };
        let mut affected = Vec::new();
        for (name, meaning) in &other.pools {
            let Some(pool) = self.pools.get(name) else { continue };
            let mut to_adopt = Vec::new();
            if meaning.together != pool.together {
                to_adopt.push("together: true");
            }
            let to_keep = if meaning.linger != pool.linger {
                to_adopt.push("handover: {linger: 0s}");
                "handover: {linger: 10h}"
            } else if stays_with_its_owner(pool) {
                continue;
            } else {
                "together: false"
            };
            affected.push(AffectedPool { name, to_keep, to_adopt });
        }
        affected
    }
}

/// Whether `together` makes no difference to a pool. For a single VIP, it only changes the hash.
fn stays_with_its_owner(pool: &Pool) -> bool {
    pool.addresses.len() == 1 && (pool.failback == Failback::Manual || !pool.prefer.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::desired;

    /// Each edit gives both builds one digest. Keeping has the former values, and adopting the
    /// current ones.
    #[test]
    fn each_edit_leaves_one_reading() {
        for fields in ["", "together: false", "singleInstance: true", "virtualMac: auto"] {
            let current = desired(fields);
            let former = current.other_reading(Defaults::Former).unwrap();
            let [AffectedPool { to_keep, to_adopt, .. }] = &current.affected_pools()[..] else {
                panic!("{fields}")
            };
            let with = |edit: &str| desired(format!("{edit}, {fields}").trim_end_matches(", "));

            let adopted = with(&to_adopt.join(", "));
            assert_eq!((&adopted.readings, adopted.digest), (&Readings::One, current.digest));

            let kept = with(to_keep);
            assert_eq!(kept.readings, Readings::One);
            for (kept, former) in kept.pools.values().zip(former.pools.values()) {
                let behaviour =
                    |it: &Pool| (it.together, it.linger(), it.accepts(), it.macs.clone());
                assert_eq!(behaviour(kept), behaviour(former), "{fields}");
            }
        }
    }

    #[test]
    fn declared_kinds_have_one_reading() {
        for fields in [
            "activeActive: true",
            "activeActive: false",
            "handover: {linger: 30s}",
            "services: {}",
            "spread: flows",
            "gateway: true",
            "singleInstance: true, together: true",
            // 0.7.0 refuses one MAC address for VIPs that may have different owners.
            "virtualMac: '02:00:00:00:00:01'",
        ] {
            assert_eq!(desired(fields).readings, Readings::One, "{fields}");
        }
    }

    /// Such pools come from `init --single-instance` and from imports of keepalived.
    #[test]
    fn single_vip_that_stays_is_not_listed() {
        for (fields, is_listed) in [
            ("singleInstance: true", false),
            ("handover: {linger: 0s}, prefer: [a]", false),
            ("handover: {linger: 0s}", true),
            ("failback: manual", true),
        ] {
            let desired = desired(&format!("addresses: [10.0.0.100], {fields}"));
            assert_eq!(!desired.affected_pools().is_empty(), is_listed, "{fields}");
        }
    }

    #[test]
    fn readings_lead_to_each_other() {
        let current = desired("virtualMac: auto");
        let former = current.clone().read_with(Defaults::Former);
        assert_eq!(
            (former.defaults(), former.other_digest()),
            (Defaults::Former, Some(current.digest))
        );
        assert!(current.is_named(former.digest) && current.digest != former.digest);
        assert_eq!(former.read_with(Defaults::Current), current);
    }
}
