//! The ledger of addresses, which keeps concurrent allocators from giving one address away twice.
//!
//! `resourceVersion` guards only one object. So an allocator first records its claims in the ledger
//! by compare-and-swap, and then writes the Services. The statuses remain the truth: a missing
//! ledger is rebuilt from them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::objects::Service;
use rendezvip_types::vip::Vip;

/// Maximum number of remembered free addresses. A ConfigMap holds 1 MiB.
const MAX_FREED: usize = 1_000;

/// The ledger. Its JSON is stored in the cluster, so later versions must read it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The claim of each Service, by `namespace/name`.
    pub claims: BTreeMap<String, Claim>,
    /// Released addresses with their last Services, oldest first. A shared address is listed for
    /// each Service that left it, also while others still have it.
    pub freed: Vec<(Vip, String)>,
}

/// The addresses that a Service has, or that a write in flight may give it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub addresses: BTreeSet<Vip>,
    /// The `resourceVersion` for which an allocator writes the status. Once the Service has another
    /// version, that write has succeeded or can only fail.
    pub version: String,
}

impl Ledger {
    /// The addresses in a Service's status, and those that a write in flight may put there.
    pub(crate) fn occupied_by(&self, service: &Service) -> BTreeSet<Vip> {
        let mut addresses: BTreeSet<Vip> = service.addresses.iter().copied().collect();
        if let Some(claim) = self.claims.get(&service.name)
            && claim.version == service.version
        {
            addresses.extend(&claim.addresses);
        }
        addresses
    }

    /// The addresses that a Service of this name has or had, newest first.
    pub(crate) fn former_addresses(&self, name: &str) -> Vec<Vip> {
        let claimed = self.claims.get(name).into_iter().flat_map(|claim| &claim.addresses);
        let freed = self.freed.iter().rev().filter(|(_, last)| last == name).map(|(vip, _)| vip);
        claimed.chain(freed).copied().collect()
    }

    /// The ledger that allows each of these Services to get its addresses, and knows no others.
    pub(crate) fn next<'a>(&self, targets: impl Iterator<Item = (&'a Service, &'a [Vip])>) -> Self {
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
        Self { claims, freed }
    }

    /// The Services whose claims `next` changes or removes. An allocator's watch may lag behind the
    /// ledger, so it must confirm its version of each with the API server before it stores `next`.
    pub(crate) fn changed_claims(&self, next: &Self) -> Vec<String> {
        let changed =
            self.claims.iter().filter(|(name, claim)| next.claims.get(*name) != Some(claim));
        changed.map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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

    /// Ledgers of formats 8 and 9 have keys that no node reads any more.
    #[test]
    fn unused_keys_are_dropped() {
        let mut stored = json!({
            "claims": {"shop/web": {"addresses": ["10.0.1.1"], "version": "1"}},
            "freed": [["10.0.0.1", "shop/web"]],
            "displaced": {"shop/web": [["10.0.0.1", 7]]},
            "manifests": {"at": 5, "generation": Digest::of(b"later").to_string()},
        });
        let ledger: Ledger = serde_json::from_value(stored.clone()).unwrap();
        stored.as_object_mut().unwrap().retain(|key, _| key == "claims" || key == "freed");
        assert_eq!(json!(ledger), stored);
    }
}
