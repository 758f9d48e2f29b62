//! Orders the pools for a Service that requests none.

use std::collections::BTreeMap;

use crate::objects::Service;
use rendezvip_agent::kubernetes::protocol::ServicePool;
use rendezvip_types::phrase::some;

/// Maximum number of pools in an event.
const MAX_NAMED: usize = 3;

/// All pools, as one Service sees them.
pub(crate) struct Order<'a> {
    /// The pools that assign to the Service, best first. Names break ties.
    pub pools: Vec<&'a ServicePool>,
    /// The other pools, each with a phrase that follows its name.
    pub excluded: BTreeMap<String, String>,
    /// The open pools that would assign to the Service, if no pool selected it by label.
    withheld: Vec<&'a str>,
}

impl<'a> Order<'a> {
    pub(crate) fn new(all: &'a [ServicePool], service: &Service) -> Self {
        let mut pools = Vec::new();
        let mut excluded = BTreeMap::new();
        for pool in all {
            if let Some(exclusion) = service.exclusion_from(pool) {
                excluded.insert(pool.name.clone(), exclusion);
            } else if !pool.rules.auto_assign {
                excluded.insert(pool.name.clone(), "assigns only on request".to_owned());
            } else {
                pools.push(pool);
            }
        }
        pools.sort_by_key(|ServicePool { name, rules, .. }| {
            let by_restriction = (rules.selectors.is_empty(), rules.namespaces.is_empty());
            (rules.priority.is_none(), rules.priority, by_restriction, name)
        });

        // A label often means "private", and an open pool often has public addresses.
        let mut withheld = Vec::new();
        if let Some(&chosen) = pools.iter().find(|pool| !pool.rules.selectors.is_empty()) {
            for open in pools.extract_if(.., |pool| pool.rules.is_open()) {
                let reason = format!("is open, and pool {} selects the Service", chosen.name);
                excluded.insert(open.name.clone(), reason);
                withheld.push(open.name.as_str());
            }
        }
        Self { pools, excluded, withheld }
    }

    /// The problem of a Service to which no pool assigns.
    pub(crate) fn lack_of_pools(&self, service: &Service) -> String {
        let reasons = self.excluded.iter().map(|(name, reason)| format!("pool {name} {reason}"));
        let reasons = some(reasons, MAX_NAMED);
        let reasons = if reasons.is_empty() { reasons } else { format!(" ({reasons})") };
        format!(
            "no pool with `services` assigns to namespace {} and these labels{reasons}; add one, \
             or request one with the annotation metallb.io/address-pool",
            service.namespace()
        )
    }

    /// The remark for a Service whose pools are full, if it is kept out of open ones.
    pub(crate) fn remark_on_open_pools(&self) -> Option<String> {
        (!self.withheld.is_empty()).then(|| {
            format!(
                "a Service that is selected by label gets the open pool {} only if it requests \
                 that with the annotation metallb.io/address-pool",
                some(&self.withheld, MAX_NAMED)
            )
        })
    }
}
