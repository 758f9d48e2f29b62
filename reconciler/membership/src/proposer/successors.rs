//! Delays a commit that replaces all possible owners of a pool until a new node, a *successor*, can
//! own the pool. Until then the VIPs stay where they are.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ipnet::IpNet;

use super::outlook::Outlook;
use rendezvip_lease::{Configuration, Member, View};
use rendezvip_manifest::desired::Pool;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{can_own_pool, eligibility};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// How long a pool still counts as owned after its last possible owner has failed.
const OWNER_GRACE: Duration = Duration::from_secs(60);

/// A change from the generation in force to one that declares other nodes.
struct Transition<'a> {
    view: &'a View,
    /// The members of the next view.
    members: &'a BTreeMap<NodeName, Member>,
    in_force: &'a Generation,
    next: &'a Generation,
}

impl<'a> Outlook<'a> {
    /// The pools for which `generation` has to wait, each with the nodes that it allows as owners.
    /// Such a pool is in service now, and no member that stays could take it over. Only a
    /// generation that declares other nodes ever waits.
    pub(super) fn missing_successors(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
        generation: &Digest,
    ) -> BTreeMap<&'a PoolName, Vec<&'a NodeName>> {
        let mut missing = BTreeMap::new();
        let Some(next) = self.knowledge.generation(generation) else { return missing };
        let Some(in_force) = self.generation(&view.body().generation) else {
            return missing;
        };
        if next.desired.nodes.keys().eq(in_force.desired.nodes.keys()) {
            return missing;
        }
        let transition = Transition { view, members, in_force, next };
        let all_subnets = LazyCell::new(|| {
            members.keys().flat_map(|node| self.subnets_of(members, node)).collect()
        });
        // Each heartbeat of a change leads here, so the usual answers must not look at each VIP.
        for (name, pool) in &next.desired.pools {
            if !self.loses_owner(now, &transition, name, pool)
                || self.has_successors(&transition, name, pool, &all_subnets)
            {
                continue;
            }
            let possible_owners: Vec<&NodeName> = next.possible_owners(pool).collect();
            if !possible_owners.is_empty() {
                missing.insert(name, possible_owners);
            }
        }
        missing
    }

    /// Whether the members that remain voters can take over a pool of the next generation.
    /// `all_subnets` are those of all members.
    fn has_successors(
        &self,
        transition: &Transition<'_>,
        name: &PoolName,
        pool: &Pool,
        all_subnets: &BTreeSet<&IpNet>,
    ) -> bool {
        let Transition { view, members, in_force, next } = *transition;
        let mut successors = Vec::new();
        for node in members.keys() {
            let stays =
                view.configuration().next.as_ref().is_none_or(|voters| voters.contains(node));
            if !stays || !self.can_own_pool(members, next, name, node) {
                continue;
            }
            if self.subnets_of(members, node) == *all_subnets {
                return true;
            }
            successors.push(node);
        }
        if successors.is_empty() {
            return false;
        }
        // A node without the link of one interface can take only some VIPs. Each VIP that can be
        // served now needs a successor, which it has if nothing changes for its server.
        let is_same_pool = in_force.desired.pools.get(name) == Some(pool);
        let is_unaffected = |node: &NodeName| {
            is_same_pool
                && successors.contains(&node)
                && in_force.desired.nodes.get(node) == next.desired.nodes.get(node)
        };
        let serves = |node| self.member_eligibility(members, node).is_some_and(|it| !it.is_empty());
        members.keys().filter(|node| !is_unaffected(node) && serves(node)).all(|server| {
            pool.addresses.iter().all(|vip| {
                !self.can_serve(members, in_force, server, *vip)
                    || successors.iter().any(|node| self.can_serve(members, next, node, *vip))
            })
        })
    }

    /// Whether the transition takes a possible owner from VIPs of `pool` that are in service. They
    /// may be in other pools so far.
    fn loses_owner(
        &self,
        now: Instant,
        transition: &Transition<'_>,
        name: &PoolName,
        pool: &Pool,
    ) -> bool {
        let Transition { in_force, next, .. } = *transition;
        let old_pools: BTreeSet<&PoolName> = match in_force.desired.pools.get(name) {
            Some(old) if old.addresses == pool.addresses && !old.addresses.is_empty() => {
                [name].into()
            }
            _ => pool.addresses.iter().filter_map(|vip| in_force.ranking.declaring(*vip)).collect(),
        };
        old_pools.into_iter().any(|old| {
            let loses_one = in_force
                .possible_owners(&in_force.desired.pools[old])
                .any(|node| !next.has_possible_owner(pool, node));
            loses_one && self.is_in_service(now, transition, old, pool)
        })
    }

    /// Whether the pool `old`, whose VIPs go to the pool `new`, has a possible owner or should get
    /// one back.
    fn is_in_service(
        &self,
        now: Instant,
        transition: &Transition<'_>,
        old: &PoolName,
        new: &Pool,
    ) -> bool {
        let Transition { view, members, in_force, next } = *transition;
        // The grace lets an owner return from a short fault, such as a pulled cable. After a
        // restart this node knows no earlier owners, so the grace counts from its boot.
        let owned_at = self.owners.owned_at.get(old).copied();
        if now < owned_at.unwrap_or(self.boot()) + OWNER_GRACE {
            return true;
        }
        if self.has_able_member(members, in_force, old)
            || self.has_able_member(view.members(), in_force, old)
        {
            return true;
        }
        // If a commit replaces all possible owners, they may be away for longer, for example
        // drained by hand.
        owned_at.is_some()
            && in_force
                .possible_owners(&in_force.desired.pools[old])
                .any(|node| members.contains_key(node))
            && !next.possible_owners(new).any(|node| members.contains_key(node))
    }

    fn has_able_member(
        &self,
        members: &BTreeMap<NodeName, Member>,
        by: &Generation,
        pool: &PoolName,
    ) -> bool {
        members.keys().any(|node| self.can_own_pool(members, by, pool, node))
    }

    fn member_eligibility(
        &self,
        members: &BTreeMap<NodeName, Member>,
        node: &NodeName,
    ) -> Option<&NodeEligibility> {
        let member = members.get(node)?;
        self.eligibility_body(&member.eligibility).map(AsRef::as_ref)
    }

    fn subnets_of(
        &self,
        members: &BTreeMap<NodeName, Member>,
        node: &NodeName,
    ) -> BTreeSet<&IpNet> {
        match self.member_eligibility(members, node) {
            Some(report) => report.interfaces.values().flatten().collect(),
            None => BTreeSet::new(),
        }
    }

    fn can_serve(
        &self,
        members: &BTreeMap<NodeName, Member>,
        by: &Generation,
        node: &NodeName,
        vip: Vip,
    ) -> bool {
        let Some(pool) = by.ranking.declaring(vip) else { return false };
        eligibility(&by.desired, self.member_eligibility(members, node), node, pool, vip).is_able()
    }

    /// Would a pool lose its possible owners because none of them exchanges heartbeats with a
    /// majority of these voters?
    pub(super) fn strands_a_pool(
        &self,
        now: Instant,
        view: &View,
        next: &Configuration,
        by: &Digest,
    ) -> bool {
        let Some(generation) = self.generation(by) else { return false };
        let there = next.sets().flatten().filter(|name| self.is_present(now, name));
        let (stay, drop_out): (Vec<_>, Vec<_>) =
            there.partition(|name| self.hears_majority(now, name, next, by));
        generation.desired.pools.keys().any(|pool| {
            drop_out.iter().any(|node| self.can_own_pool(view.members(), generation, pool, node))
                && !stay.iter().any(|node| self.could_own(generation, pool, node))
        })
    }

    /// Could this node own VIPs of the pool once it is a member, by the eligibility that it
    /// reports?
    fn could_own(&self, by: &Generation, pool: &PoolName, name: &NodeName) -> bool {
        let reported = self
            .peers()
            .get(name)
            .map_or(self.reported_eligibility, |peer| self.notes(peer).eligibility);
        self.eligibility_body(&reported)
            .is_some_and(|eligibility| can_own_pool(&by.desired, eligibility, name, pool))
    }

    /// The pools of `view`, and whether each has a possible owner.
    pub(super) fn owned_pools(&self, view: &View) -> Option<BTreeMap<PoolName, bool>> {
        let in_force = self.generation(&view.body().generation)?;
        let is_owned = |pool| self.has_able_member(view.members(), in_force, pool);
        Some(in_force.desired.pools.keys().map(|pool| (pool.clone(), is_owned(pool))).collect())
    }

    /// Could this member own VIPs of the pool, by a generation and by its eligibility?
    pub(super) fn can_own_pool(
        &self,
        members: &BTreeMap<NodeName, Member>,
        by: &Generation,
        pool: &PoolName,
        name: &NodeName,
    ) -> bool {
        let eligibility = self.member_eligibility(members, name);
        eligibility.is_some_and(|eligibility| can_own_pool(&by.desired, eligibility, name, pool))
    }

    /// The members, together with the nodes for which the newest generation waits, once these can
    /// join. They may know only that generation, which takes effect with them.
    pub(super) fn with_successors(
        &self,
        now: Instant,
        view: &View,
        configuration: &Configuration,
        members: &BTreeMap<NodeName, Member>,
    ) -> Option<BTreeMap<NodeName, Member>> {
        let newest = self.loaded().first()?;
        let by = self.generation(newest)?;
        let missing = self.missing_successors(now, view, members, newest);
        // A member that lacks this generation could not accept the view, and a change of the
        // generation moves VIPs.
        if missing.is_empty()
            || !self.is_settled()
            || !self.have_present_loaded(now, members, newest)
        {
            return None;
        }
        let mut joined = members.clone();
        let has_lost_majority = false;
        self.admit_members(now, view, configuration, &mut joined, has_lost_majority, newest);
        // The commit takes effect as soon as the new nodes are members, so they must cover every
        // pool.
        for (pool, possible_owners) in missing {
            let mut newcomers = possible_owners
                .into_iter()
                .filter(|node| joined.contains_key(*node) && !members.contains_key(*node));
            if !newcomers.any(|node| self.could_own(by, pool, node)) {
                return None;
            }
        }
        Some(joined)
    }
}
