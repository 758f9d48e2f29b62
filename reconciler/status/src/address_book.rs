//! Looks up the DNS names of VIPs and the descriptions of pools, for every output that mentions a
//! VIP.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::snapshot::Snapshot;
use rendezvip_manifest::about::About;
use rendezvip_types::name::{HostName, PoolName};
use rendezvip_types::vip::Vip;

/// Names of VIPs and texts about pools.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AddressBook {
    /// The names of the VIPs that have some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<Vip, Vec<HostName>>,
    /// The texts about the pools that have some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<PoolName, About>,
}

impl AddressBook {
    /// The entries of a snapshot.
    pub fn of(snapshot: &Snapshot) -> Self {
        let named = snapshot.vips.iter().filter(|vip| !vip.names.is_empty());
        Self {
            names: named.map(|vip| (vip.vip, vip.names.clone())).collect(),
            pools: snapshot.pools.clone(),
        }
    }

    /// The entries for these VIPs and pools.
    pub(crate) fn about<'a>(
        &self,
        vips: impl Iterator<Item = &'a Vip>,
        pools: impl Iterator<Item = &'a PoolName>,
    ) -> Self {
        let mut book = Self::default();
        if !self.names.is_empty() {
            book.names =
                vips.filter_map(|vip| Some((*vip, self.names.get(vip)?.clone()))).collect();
        }
        if !self.pools.is_empty() {
            book.pools = pools
                .filter_map(|pool| Some((pool.clone(), self.pools.get(pool)?.clone())))
                .collect();
        }
        book
    }

    /// The name that stands for a VIP in a sentence.
    pub(crate) fn first_name(&self, vip: Vip) -> Option<&HostName> {
        self.names.get(&vip)?.first()
    }

    /// `10.99.0.100 (shop.example.com)`, or the address alone.
    pub(crate) fn name(&self, vip: Vip) -> String {
        match self.first_name(vip) {
            Some(name) => format!("{vip} ({name})"),
            None => vip.to_string(),
        }
    }
}
