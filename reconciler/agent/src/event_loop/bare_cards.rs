//! Lets a card without an address carry the addresses of Services, if their pool names it.
//!
//! Nodes of all versions choose a named interface only if it has a subnet of the VIP's family. So
//! such a card reports an empty one, `0.0.0.0/32` or `::/128`, and all nodes agree on the owners.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use rendezvip_engine::event::LocalInterface;
use rendezvip_manifest::desired::Pool;
use rendezvip_types::name::InterfaceName;

/// The `interfaces` of loaded pools with `services`, each with the empty subnet of a family.
#[derive(Default)]
pub(super) struct BareCards(BTreeSet<(Vec<InterfaceName>, IpNet)>);

impl BareCards {
    /// Notes the needs of a pool. Returns whether they are new.
    pub(crate) fn add(&mut self, pool: &Pool) -> bool {
        if !pool.is_on_demand() || pool.interfaces.is_empty() {
            return false;
        }
        let mut is_new = false;
        for empty in [IpAddr::from(Ipv4Addr::UNSPECIFIED), IpAddr::from(Ipv6Addr::UNSPECIFIED)] {
            if pool.addresses.iter().any(|vip| vip.is_ipv4() == empty.is_ipv4()) {
                is_new |= self.0.insert((pool.interfaces.clone(), empty.into()));
            }
        }
        is_new
    }

    /// Gives the first named card the empty subnet, unless a named interface has a real one. A port
    /// of a bridge or a bond carries no traffic of its own.
    pub(crate) fn mark(
        &self,
        interfaces: &mut BTreeMap<InterfaceName, LocalInterface>,
        is_port: impl Fn(&InterfaceName) -> bool,
    ) {
        for (names, empty) in &self.0 {
            let present = names.iter().filter_map(|name| interfaces.get(name));
            let mut subnets = present.flat_map(|interface| &interface.subnets);
            if subnets.any(|subnet| subnet.addr().is_ipv4() == empty.addr().is_ipv4()) {
                continue;
            }
            let card = names.iter().find(|name| interfaces.contains_key(*name) && !is_port(name));
            if let Some(interface) = card.and_then(|name| interfaces.get_mut(name)) {
                interface.subnets.insert(*empty);
            }
        }
    }
}
