//! The ledger of addresses, which keeps concurrent allocators from giving one address away twice.
//!
//! `resourceVersion` guards only one object. So an allocator first records its claims in the ledger
//! by compare-and-swap, and then writes the Services. The statuses remain the truth: a missing
//! ledger is rebuilt from them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::objects::Service;
use rendezvip_membership::protocol::LastChange;
use rendezvip_types::vip::Vip;

/// Maximum number of remembered free addresses. A ConfigMap holds 1 MiB.
const MAX_FREED: usize = 1_000;
/// Maximum number of Services whose displacements are remembered, and of addresses for each.
const MAX_DISPLACED: usize = 2_000;
const MAX_DISPLACEMENTS: usize = 6;
/// For this time a displaced Service returns to its address. Later, DNS probably has the new one.
pub const RETURN_WITHIN_SECONDS: i64 = 24 * 3_600;

/// The ledger. Its JSON is stored in the cluster, so later versions must read it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// The claim of each Service, by `namespace/name`.
    pub claims: BTreeMap<String, Claim>,
    /// Released addresses with their last Services, oldest first. A shared address is listed for
    /// each Service that left it, also while others still have it.
    pub freed: Vec<(Vip, String)>,
    /// By Service, the addresses that it lost because no pool had them, oldest first. Each has the
    /// time of that, in Unix seconds. Versions before 0.6.0 drop this field and the next.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    displaced: BTreeMap<String, Vec<(Vip, i64)>>,
    /// Of the manifests with which nodes have allocated, those that took effect last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    manifests: Option<LastChange>,
}

/// The addresses that a Service has, or that a write in flight may give it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub addresses: BTreeSet<Vip>,
    /// The `resourceVersion` for which an allocator writes the status. Once the Service has another
    /// version, that write has succeeded or can only fail.
    pub version: String,
}

impl Ledger {
    /// The addresses in a Service's status, and those that a write in flight may put there.
    pub fn occupied_by(&self, service: &Service) -> BTreeSet<Vip> {
        let mut addresses: BTreeSet<Vip> = service.addresses.iter().copied().collect();
        if let Some(claim) = self.claims.get(&service.name)
            && claim.version == service.version
        {
            addresses.extend(&claim.addresses);
        }
        addresses
    }

    /// The addresses that a Service of this name has or had, newest first.
    pub fn former_addresses(&self, name: &str) -> Vec<Vip> {
        let claimed = self.claims.get(name).into_iter().flat_map(|claim| &claim.addresses);
        let freed = self.freed.iter().rev().filter(|(_, last)| last == name).map(|(vip, _)| vip);
        claimed.chain(freed).copied().collect()
    }

    /// The ledger that allows each of these Services to get its addresses, and knows no others.
    pub fn next<'a>(&self, targets: impl Iterator<Item = (&'a Service, &'a [Vip])>) -> Self {
        let mut claims: BTreeMap<String, Claim> = BTreeMap::new();
        for (service, target) in targets {
            let mut addresses = self.occupied_by(service);
            addresses.extend(target);
            if addresses.is_empty() {
                continue;
            }
            let needs_write = target != service.addresses;
            let claim = match self.claims.get(&service.name) {
                Some(claim) if claim.addresses == addresses && !needs_write => claim.clone(),
                _ => Claim { addresses, version: service.version.clone() },
            };
            claims.insert(service.name.clone(), claim);
        }

        let mut freed = self.freed.clone();
        for (name, claim) in &self.claims {
            freed.extend(claim.addresses.iter().map(|vip| (*vip, name.clone())));
        }
        let is_claimed =
            |vip: &Vip, name: &str| claims.get(name).is_some_and(|it| it.addresses.contains(vip));
        // An address forgets its former Services once only strangers have it.
        let mut reassigned: BTreeSet<&Vip> = claims.values().flat_map(|it| &it.addresses).collect();
        for (vip, name) in &freed {
            if is_claimed(vip, name) {
                reassigned.remove(vip);
            }
        }
        freed.retain(|(vip, name)| !is_claimed(vip, name) && !reassigned.contains(vip));
        freed.drain(..freed.len().saturating_sub(MAX_FREED));
        Self { claims, freed, displaced: self.displaced.clone(), manifests: self.manifests }
    }

    /// The other manifests with which a node has allocated, if they took effect after these.
    pub fn later_manifests_than(&self, own: LastChange) -> Option<LastChange> {
        self.manifests.filter(|latest| latest.generation != own.generation && *latest > own)
    }

    /// Notes the manifests of an allocator. A cluster without Services needs no ledger.
    pub fn note_manifests(&mut self, manifests: LastChange) {
        if !self.claims.is_empty() {
            self.manifests = self.manifests.max(Some(manifests));
        }
    }

    /// The addresses from which a Service was displaced and to which it may return, oldest first.
    pub fn displaced_from(&self, name: &str, now: i64) -> Vec<Vip> {
        let all = self.displaced.get(name).into_iter().flatten();
        all.filter(|(_, at)| is_recent(*at, now)).map(|(vip, _)| *vip).collect()
    }

    pub fn note_displacement(&mut self, name: &str, vip: Vip, now: i64) {
        if self.displaced.len() >= MAX_DISPLACED && !self.displaced.contains_key(name) {
            return;
        }
        let addresses = self.displaced.entry(name.to_owned()).or_default();
        if let Some((_, at)) = addresses.iter_mut().find(|(known, _)| *known == vip) {
            *at = now;
        } else if addresses.len() < MAX_DISPLACEMENTS {
            addresses.push((vip, now));
        }
    }

    /// Forgets the displacements that are too old for a return.
    pub fn forget_displacements(&mut self, now: i64) {
        for addresses in self.displaced.values_mut() {
            addresses.retain(|(_, at)| is_recent(*at, now));
        }
        self.displaced.retain(|_, addresses| !addresses.is_empty());
    }

    /// The Services whose claims `next` changes or removes. An allocator's watch may lag behind the
    /// ledger, so it must confirm its version of each with the API server before it stores `next`.
    pub fn changed_claims(&self, next: &Self) -> Vec<String> {
        let changed =
            self.claims.iter().filter(|(name, claim)| next.claims.get(*name) != Some(claim));
        changed.map(|(name, _)| name.clone()).collect()
    }
}

fn is_recent(displaced_at: i64, now: i64) -> bool {
    now.saturating_sub(displaced_at) < RETURN_WITHIN_SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{service, vips};
    use rendezvip_types::digest::Digest;

    #[test]
    fn stored_format_stays_readable() {
        let stored = r#"{"claims": {"shop/web": {"addresses": ["10.0.0.1"], "version": "1"}},
                         "freed": [["fd00::1", "shop/web"]]}"#;
        let ledger: Ledger = serde_json::from_str(stored).unwrap();
        assert_eq!(ledger.former_addresses("shop/web"), vips("10.0.0.1 fd00::1"));
        assert_eq!(Vec::from_iter(ledger.occupied_by(&service("web", ""))), vips("10.0.0.1"));
    }

    #[test]
    fn displacements_stay_readable() {
        let generation = Digest::of(b"later");
        let stored = format!(
            r#"{{"claims": {{}}, "freed": [], "displaced": {{"shop/web": [["10.0.0.1", 7]]}},
                 "manifests": {{"at": 5, "generation": "{generation}"}}}}"#
        );
        let ledger: Ledger = serde_json::from_str(&stored).unwrap();
        assert_eq!(ledger.displaced_from("shop/web", 8), vips("10.0.0.1"));
        assert!(
            ledger.later_manifests_than(LastChange { at: 4, ..LastChange::default() }).is_some()
        );
        assert_eq!(ledger.later_manifests_than(LastChange { at: 4, generation }), None);
    }
}
