//! Chooses addresses for one Service from those that the other Services leave it.

use std::collections::BTreeMap;

use super::order::Order;
use super::restrictions::{BLOCKED, Restrictions};
use super::sharing::Holders;
use crate::ledger::Ledger;
use crate::objects::{Family, Service};
use rendezvip_agent::kubernetes::protocol::ServicePool;
use rendezvip_manifest::diagnostic::quoted;
use rendezvip_types::vip::Vip;

/// The pools, and the use of their addresses.
pub(crate) struct Supply<'a> {
    pools: &'a [ServicePool],
    ledger: &'a Ledger,
    restrictions: &'a Restrictions,
    /// For each address that was ever used, its place in the order of release.
    release_order: BTreeMap<Vip, usize>,
    pub holders: Holders<'a>,
}

impl<'a> Supply<'a> {
    pub(crate) fn new(
        pools: &'a [ServicePool],
        ledger: &'a Ledger,
        restrictions: &'a Restrictions,
        holders: Holders<'a>,
    ) -> Self {
        let freed = ledger.freed.iter().map(|(vip, _)| vip);
        let claimed = ledger.claims.values().flat_map(|claim| &claim.addresses);
        let release_order = freed.chain(claimed).copied().zip(0..).collect();
        Self { pools, ledger, restrictions, release_order, holders }
    }

    pub(crate) fn pool_of(&self, vip: Vip) -> Option<&'a ServicePool> {
        self.pools.iter().find(|pool| pool.addresses.contains(&vip))
    }

    /// A Node's own address outside the pools, as the load balancer of k3s gives it to a Service.
    pub(crate) fn node_address(&self, service: &Service) -> Option<Vip> {
        let mut addresses = service.addresses.iter().copied();
        addresses
            .find(|vip| self.restrictions.belongs_to_node(*vip) && self.pool_of(*vip).is_none())
    }

    /// The addresses that git reserves for a Service, in the families that it has.
    pub(crate) fn reserved_for(&self, service: &Service) -> Vec<Vip> {
        let all = self.pools.iter().flat_map(|pool| &pool.rules.reserve);
        let own = all.filter(|(_, name)| **name == service.name).map(|(vip, _)| *vip);
        own.filter(|vip| service.families.contains(&Family::of(*vip))).collect()
    }

    /// New addresses from one pool, or the reason why there are none.
    pub(crate) fn choose(&self, service: &Service) -> Result<Vec<Vip>, String> {
        let named = self.named_addresses(service);
        let mut partial: Vec<Vip> = Vec::new();
        let mut reasons = Vec::new();
        let (pools, remark) = self.pools_for(service)?;
        for pool in pools {
            let mut found = Vec::new();
            for &family in &service.families {
                match self.choose_in(pool, service, family) {
                    Ok(vip) => found.push(vip),
                    Err(reason) if named.iter().any(|vip| Family::of(*vip) == family) => {
                        return Err(reason);
                    }
                    Err(reason) => reasons.push(reason),
                }
            }
            if found.len() == service.families.len() {
                return Ok(found);
            }
            partial.extend(found);
        }
        let is_secondary = |vip: &Vip| service.families.first() != Some(&Family::of(*vip));
        match partial.into_iter().min_by_key(is_secondary) {
            Some(vip) if !service.requires_all_families => Ok(vec![vip]),
            _ => {
                reasons.extend(remark);
                Err(reasons.join("; "))
            }
        }
    }

    /// An address of one family from one pool.
    pub(crate) fn choose_in(
        &self,
        pool: &ServicePool,
        service: &Service,
        family: Family,
    ) -> Result<Vip, String> {
        let mut named = self.named_addresses(service).into_iter();
        if let Some(vip) = named.find(|vip| Family::of(*vip) == family) {
            self.check_named(pool, service, vip)?;
            return Ok(vip);
        }

        let is_open =
            |vip: &Vip| Family::of(*vip) == family && !pool.rules.reserve.contains_key(vip);
        for vip in self.preferred_addresses(service).into_iter().filter(is_open) {
            if pool.addresses.contains(&vip) && self.holders.admit(service, vip).is_ok() {
                return Ok(vip);
            }
        }

        // Clients and DNS may still use a released address, so it rests for as long as possible.
        let free = pool.addresses.iter().filter(|vip| !self.holders.has(**vip) && is_open(vip));
        let objection = |vip: &Vip| self.restrictions.objection(service, *vip);
        let usable = free.clone().filter(|vip| objection(vip).is_none());
        let never_used = usable.clone().find(|vip| !self.release_order.contains_key(vip));
        let chosen = never_used.or_else(|| usable.min_by_key(|vip| self.release_order.get(vip)));
        if let Some(vip) = chosen {
            return Ok(*vip);
        }
        let problem = format!("pool {} has no free {family} address", pool.name);
        let objections = free.copied().filter_map(|vip| Some((vip, objection(&vip)?)));
        // More addresses do not help against a Service that can list them too.
        match objections.min_by_key(|(_, objection)| *objection != BLOCKED) {
            Some((vip, objection)) => Err(format!("{problem} that works: {vip} {objection}")),
            None => Err(format!("{problem}; add addresses to it")),
        }
    }

    /// The addresses that go before any free one, best first.
    fn preferred_addresses(&self, service: &Service) -> Vec<Vip> {
        let mut former = self.ledger.former_addresses(&service.name);
        let mut shared = self.holders.with_key_of(service);
        shared.sort_by_key(|vip| !former.contains(vip));
        former.retain(|vip| self.restrictions.objection(service, *vip).is_none());
        let mut preferred = [service.addresses.clone(), shared, former].concat();
        preferred.retain(|vip| !self.is_rejected(*vip));
        preferred
    }

    /// Whether the Services of an address must leave it. If one of them names it, all stay.
    pub(crate) fn is_rejected(&self, vip: Vip) -> bool {
        self.restrictions.rejected.contains(&vip)
            && !self.holders.of(vip).any(|holder| self.named_addresses(holder).contains(&vip))
    }

    /// Whether any other free address would suit the Service as well as this one.
    pub(crate) fn is_arbitrary(&self, service: &Service, vip: Vip) -> bool {
        !self.holders.has(vip)
            && !self.named_addresses(service).contains(&vip)
            && !self.ledger.former_addresses(&service.name).contains(&vip)
    }

    /// The reserved addresses, and then the requested ones.
    fn named_addresses(&self, service: &Service) -> Vec<Vip> {
        let mut addresses = self.reserved_for(service);
        addresses.extend(service.valid_request());
        addresses
    }

    fn check_named(&self, pool: &ServicePool, service: &Service, vip: Vip) -> Result<(), String> {
        if !pool.addresses.contains(&vip) {
            return Err(format!("{vip} is not in pool {}; correct the request", pool.name));
        }
        // Others may share a reserved address once its Service has it.
        if let Some(owner) = pool.rules.reserve.get(&vip)
            && *owner != service.name
            && !self.holders.of(vip).any(|holder| holder.name == *owner)
        {
            return Err(format!("{vip} is reserved for {owner}; request another address"));
        }
        self.holders.admit(service, vip)
    }

    /// The pools to try, best first, and a remark for the case that all are full.
    fn pools_for(
        &self,
        service: &Service,
    ) -> Result<(Vec<&'a ServicePool>, Option<String>), String> {
        if let Some(pool) = self.reserved_for(service).first().and_then(|vip| self.pool_of(*vip)) {
            return Ok((vec![pool], None));
        }
        if let Some(pool) = self.requested_pool(service)? {
            check_admission(service, pool)?;
            return Ok((vec![pool], None));
        }
        let mut order = Order::new(self.pools, service);
        if order.pools.is_empty() {
            return Err(order.lack_of_pools(service));
        }
        let former = self.ledger.former_addresses(&service.name);
        order.pools.sort_by_key(|pool| !former.iter().any(|vip| pool.addresses.contains(vip)));
        let remark = order.remark_on_open_pools();
        Ok((order.pools, remark))
    }

    /// The pool that a Service requests by name or by address.
    fn requested_pool(&self, service: &Service) -> Result<Option<&'a ServicePool>, String> {
        let requested = service.requested.clone()?;
        let pool = if let Some(name) = &service.requested_pool {
            let pool = self.pools.iter().find(|pool| pool.name == *name);
            pool.ok_or_else(|| {
                format!("no pool with `services` is named {}; correct the request", quoted(name))
            })?
        } else if let Some(&vip) = requested.first() {
            self.pool_of(vip)
                .ok_or_else(|| format!("{vip} is in no pool with `services`; add it to one"))?
        } else {
            return Ok(None);
        };
        Ok(Some(pool))
    }
}

/// Checks that a pool may give a Service a new address.
pub(super) fn check_admission(service: &Service, pool: &ServicePool) -> Result<(), String> {
    let Some(exclusion) = service.exclusion_from(pool) else { return Ok(()) };
    let remedy =
        if service.may_use(pool) { "label the Service, or change `selectors`" } else { "list it" };
    Err(format!("pool {} {exclusion}; {remedy}", pool.name))
}
