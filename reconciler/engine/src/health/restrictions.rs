//! The VIPs that this host must not have: those that its limits forbid, and those that another
//! program has added.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use crate::cluster::Cluster;
use crate::event::Limits;
use rendezvip_types::vip::Vip;

/// Maximum number of allowed prefixes that fit in a heartbeat.
const MAX_PREFIXES: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Restrictions {
    limits: Limits,
    /// The prefixes that must contain all VIPs, if they fit in a heartbeat. Otherwise the
    /// eligibility names each VIP outside of them.
    allowed_prefixes: Option<BTreeSet<IpNet>>,
    /// VIPs that another program added to the host.
    foreign: BTreeSet<Vip>,
    /// The declared VIPs that the limits forbid, with the reasons.
    forbidden: BTreeMap<Vip, String>,
    /// The forbidden VIPs that have no owner in the accepted view.
    without_owner: Vec<Vip>,
}

impl Restrictions {
    pub(crate) fn forbids(&self, vip: Vip) -> bool {
        self.limits.forbids(vip).is_some()
    }

    pub(crate) const fn allowed_prefixes(&self) -> Option<&BTreeSet<IpNet>> {
        self.allowed_prefixes.as_ref()
    }

    pub(crate) const fn foreign(&self) -> &BTreeSet<Vip> {
        &self.foreign
    }

    pub(crate) const fn forbidden(&self) -> &BTreeMap<Vip, String> {
        &self.forbidden
    }

    pub(crate) fn forbidden_without_owner(&self) -> impl Iterator<Item = (Vip, String)> {
        self.without_owner.iter().filter_map(|vip| Some((*vip, self.forbidden.get(vip)?.clone())))
    }

    /// The VIPs that the eligibility must name one by one, because the allowed prefixes do not
    /// exclude them.
    pub(crate) fn refused(&self) -> impl Iterator<Item = Vip> {
        let forbidden = self.forbidden.keys().filter(|vip| self.is_in_allowed_prefix(**vip));
        self.foreign.iter().chain(forbidden).copied()
    }

    fn is_in_allowed_prefix(&self, vip: Vip) -> bool {
        let Some(prefixes) = &self.allowed_prefixes else { return true };
        prefixes.iter().any(|prefix| prefix.contains(&vip.address()))
    }

    pub(crate) fn set_foreign(&mut self, vips: BTreeSet<Vip>) {
        self.foreign = vips;
    }

    pub(crate) fn set_limits(&mut self, cluster: &Cluster, limits: Limits) {
        self.allowed_prefixes = match limits.prefixes.as_ref().map(IpNet::aggregate) {
            Some(prefixes) if prefixes.len() <= MAX_PREFIXES => {
                Some(prefixes.into_iter().collect())
            }
            _ => None,
        };
        self.limits = limits;
        self.find_forbidden(cluster);
    }

    /// Follows a view that was just accepted. A failover must be quick and changes no generation,
    /// so it does not compare all VIPs.
    pub(crate) fn apply_view(&mut self, cluster: &Cluster) {
        if cluster.has_view_changed_generation() {
            self.find_forbidden(cluster);
        } else {
            self.find_unowned(cluster);
        }
    }

    pub(crate) fn find_forbidden(&mut self, cluster: &Cluster) {
        self.forbidden = cluster
            .declared_vips()
            .filter_map(|vip| Some((vip, self.limits.forbids(vip)?)))
            .collect();
        self.find_unowned(cluster);
    }

    fn find_unowned(&mut self, cluster: &Cluster) {
        self.without_owner.clear();
        // Without a view, the owners are unknown.
        if cluster.protocol().accepted().is_some() {
            self.without_owner
                .extend(self.forbidden.keys().filter(|vip| cluster.owner(**vip).is_none()));
        }
    }
}
