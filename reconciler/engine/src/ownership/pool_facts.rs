//! Derives the [`Facts`] from which `stay` decides a node's claim to a pool. Nodes and
//! `rendezvip plan` share this code, and differ only in how they fill the [`Situation`].
//!
//! A node with a *full claim* takes its usual share of a pool. A *spare* gets only the VIPs that no
//! such node can serve. Most of this file answers one question: would a full claim take VIPs from a
//! peer before their failback is due?

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::possession::{Possession, Table};
use super::stay::{CheckState, Facts, Phase, is_frozen};
use rendezvip_manifest::desired::{Desired, Failback, Pool};
use rendezvip_placement::generation::is_possible_owner;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{
    Eligibility, Ranking, can_own_pool, eligibility, failing_count, interface_for, is_healthier,
};
use rendezvip_types::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// Everything that one node knows when it decides its claims.
pub struct Situation<'a> {
    /// This node.
    pub me: &'a NodeName,
    /// This node's eligibility without claims.
    pub host: &'a NodeEligibility,
    /// This node's eligibility with the claims that it has made so far.
    pub published: &'a NodeEligibility,
    /// The possession of each VIP.
    pub table: &'a dyn Table,
    /// The other members of the accepted view.
    pub other_members: BTreeMap<&'a NodeName, OtherMember<'a>>,
    /// The peers that this node hears and could yield a pool to.
    pub rivals: Vec<Rival<'a>>,
    /// The peers that no client reaches.
    pub cut_off: Vec<&'a NodeName>,
    /// The interfaces whose cable loses packets.
    pub bad_interfaces: BTreeSet<InterfaceName>,
    /// The pools that another program, such as keepalived, has on this host or has just given up.
    pub inherited_here: BTreeSet<&'a PoolName>,
    /// The pools that such a program has on a peer's host, or has just given up there.
    pub inherited_by_peers: BTreeSet<&'a PoolName>,
    /// The pools whose backup script has not made this host a backup yet.
    pub out_pools: BTreeMap<&'a PoolName, Out>,
    /// See [`Facts::does_claim_count`].
    pub does_claim_count: bool,
    /// Another node could start a VIP that this one gives up.
    pub may_hand_over: bool,
}

/// The past of a host that is out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Out {
    /// The running daemon has not had the pool, so peers may have served it while the node was down.
    SinceStart,
    /// The running daemon has had the pool, and has watched for a successor since.
    AfterOwning,
}

/// Another member of the accepted view. An eligibility is `None` until it has arrived.
pub struct OtherMember<'a> {
    /// The member's eligibility in the view, which is empty if it had no lease.
    pub in_view: Option<&'a NodeEligibility>,
    /// The eligibility that the member has now, or will have once it has a lease.
    pub with_lease: Option<&'a NodeEligibility>,
    /// The subnets of the interfaces that the member withholds to prevent a failback.
    pub withheld: Vec<&'a IpNet>,
    /// The member has its lease or is about to get it, and does not report that it is out.
    pub is_joining_with_data: bool,
}

impl OtherMember<'_> {
    fn has_full_claim(&self, pool: &PoolName) -> bool {
        self.in_view.is_some_and(|claims| !claims.is_empty() && !claims.spare.contains(pool))
    }

    /// Whether the member can serve the VIP, at least as a spare, or can once it has its lease.
    pub(super) fn can_serve(
        &self,
        desired: &Desired,
        name: &NodeName,
        pool: &PoolName,
        vip: Vip,
    ) -> bool {
        eligibility(desired, self.with_lease, name, pool, vip).is_able()
    }
}

/// A peer to which this node may yield a pool whose checks fail here. The peer must be healthier
/// both by its last heartbeat and in the view, because the view could not give it the pool earlier.
pub struct Rival<'a> {
    /// The peer's name.
    pub name: &'a NodeName,
    /// The eligibility in the peer's last heartbeat.
    pub latest: &'a NodeEligibility,
    /// The peer's eligibility in the view.
    pub in_view: &'a NodeEligibility,
    /// Checks that fail here, and that seem about to fail on the peer or have only just recovered.
    pub shared_failures: Vec<&'a CheckName>,
    /// The peer has loaded the newest commit of this node, or may take over without it.
    pub has_newest_commit: bool,
}

/// Whether a node could have some of a pool if its checks passed.
pub fn can_carry(desired: &Desired, node: &NodeName, host: &NodeEligibility, pool: &Pool) -> bool {
    desired.nodes.get(node).is_some_and(|node| is_possible_owner(pool, node))
        && pool.addresses.iter().any(|vip| interface_for(pool, host, *vip).is_some())
}

impl<'a> Situation<'a> {
    /// The situation in a cluster without faults of the network, where all `members` have a lease
    /// and know each other's claims.
    pub fn undisturbed(
        me: &'a NodeName,
        host: &'a NodeEligibility,
        members: impl IntoIterator<Item = (&'a NodeName, &'a NodeEligibility)>,
        table: &'a dyn Table,
    ) -> Self {
        let mut published = host;
        let mut other_members = BTreeMap::new();
        let mut rivals = Vec::new();
        for (name, member) in members {
            if name == me {
                published = member;
                continue;
            }
            other_members.insert(
                name,
                OtherMember {
                    in_view: Some(member),
                    with_lease: Some(member),
                    withheld: Vec::new(),
                    is_joining_with_data: false,
                },
            );
            rivals.push(Rival {
                name,
                latest: member,
                in_view: member,
                shared_failures: Vec::new(),
                has_newest_commit: true,
            });
        }
        Self {
            me,
            host,
            published,
            table,
            other_members,
            rivals,
            cut_off: Vec::new(),
            bad_interfaces: BTreeSet::new(),
            inherited_here: BTreeSet::new(),
            inherited_by_peers: BTreeSet::new(),
            out_pools: BTreeMap::new(),
            does_claim_count: true,
            may_hand_over: true,
        }
    }

    pub(super) fn possession(&self, vip: Vip) -> Possession<'a> {
        self.table.evidence(vip).possession()
    }

    pub(super) fn is_own(&self, vip: Vip) -> bool {
        self.possession(vip).is_own(self.me)
    }

    fn is_with_peer(&self, pool: &Pool, vip: Vip) -> bool {
        self.possession(vip).is_with_peer(self.me, &self.cut_off, |former| {
            is_frozen(pool) && self.other_members.contains_key(former)
        })
    }

    /// Whether a check of the pool fails on this node.
    pub(super) fn fails(&self, pool: &Pool) -> bool {
        self.host.failing_checks(pool) > 0
    }

    /// Whether the service on this host may lack data that a peer has. No peer has newer data than
    /// the last owner. But if only the disk says that this node is the last owner, a peer with a
    /// full claim knows better.
    fn may_be_stale(&self, desired: &Desired, name: &PoolName, pool: &Pool) -> bool {
        let Some(out) = self.out_pools.get(name) else { return false };
        let does_peer_claim = |vip: Vip| {
            self.other_members.iter().any(|(peer, member)| {
                eligibility(desired, member.with_lease, peer, name, vip) == Eligibility::Eligible
            })
        };
        !pool.addresses.iter().any(|&vip| match self.possession(vip) {
            Possession::Former(_) if *out == Out::SinceStart && does_peer_claim(vip) => false,
            possession => possession.is_own(self.me),
        })
    }

    /// Whether this node claims nothing of a pool, because it may be stale and a peer can serve. As
    /// a spare, it could rank before another spare that has the data. A pair has no other spare.
    ///
    /// Only a peer that surely has the data begins this: one with a full claim, or one that does
    /// not report that it is out. Otherwise two stale spares would yield to each other, again and
    /// again.
    pub(super) fn leaves_to_peers(&self, desired: &Desired, name: &PoolName, pool: &Pool) -> bool {
        if !self.does_claim_count || !self.may_be_stale(desired, name, pool) {
            return false;
        }
        if desired.nodes.values().filter(|node| is_possible_owner(pool, node)).count() <= 2 {
            return false;
        }
        let has_left_already = self.published.left_out.contains(name);
        self.other_members.iter().any(|(peer, member)| {
            let claims =
                if member.is_joining_with_data { member.with_lease } else { member.in_view };
            let Some(claims) = claims else { return false };
            let can_serve =
                |vip: &Vip| eligibility(desired, Some(claims), peer, name, *vip).is_able();
            (has_left_already || member.has_full_claim(name) || member.is_joining_with_data)
                && !self.cut_off.contains(peer)
                && claims.failing_checks(pool) == 0
                && pool.addresses.iter().all(can_serve)
        })
    }

    /// Whether a peer has a pool with `together`, of which this node lacks a link.
    fn has_lost_pool_for_lack_of_link(&self, pool: &Pool) -> bool {
        pool.together
            && pool.addresses.iter().any(|vip| {
                interface_for(pool, self.host, *vip).is_none() && self.is_with_peer(pool, *vip)
            })
    }

    fn is_on_bad_interface(&self, pool: &Pool, vip: Vip) -> bool {
        !self.bad_interfaces.is_empty()
            && interface_for(pool, self.host, vip)
                .is_some_and(|interface| self.bad_interfaces.contains(interface))
    }

    /// Whether this node pins a VIP of a suspended pool.
    pub fn pins(&self, pool: &Pool, vip: Vip) -> bool {
        self.table.evidence(vip).is_pinned_by(self.me) && !self.is_on_bad_interface(pool, vip)
    }
}

/// The source of facts for the pools of one generation.
pub struct PoolFacts<'a> {
    situation: &'a Situation<'a>,
    desired: &'a Desired,
    ranking: &'a Ranking,
    is_pending: bool,
    /// The interfaces of this node's own VIPs, which few decisions need.
    used_interfaces: OnceCell<BTreeSet<InterfaceName>>,
}

impl<'a> PoolFacts<'a> {
    /// The facts for the generation in force.
    pub fn current(
        situation: &'a Situation<'a>,
        desired: &'a Desired,
        ranking: &'a Ranking,
    ) -> Self {
        Self { situation, desired, ranking, is_pending: false, used_interfaces: OnceCell::new() }
    }

    /// The facts for a generation that no view has adopted yet.
    pub(super) fn pending(
        situation: &'a Situation<'a>,
        desired: &'a Desired,
        ranking: &'a Ranking,
    ) -> Self {
        Self { is_pending: true, ..Self::current(situation, desired, ranking) }
    }

    /// The facts of a pool in which this node has this phase. `None` if the node cannot carry the
    /// pool.
    pub fn of(&self, name: &PoolName, pool: &Pool, phase: Phase) -> Option<Facts> {
        let situation = self.situation;
        if situation.host.left_out.contains(name)
            || !can_carry(self.desired, situation.me, situation.host, pool)
        {
            return None;
        }
        let health = match situation.host.failing_checks(pool) {
            // A full claim does not depend on the owners, so skip the search.
            0 if phase >= Phase::Full => {
                CheckState::Passes { is_incumbent: false, others_own: false }
            }
            0 => CheckState::Passes {
                is_incumbent: situation.inherited_here.contains(name)
                    || self.is_incumbent(name, pool),
                others_own: self.do_others_own(name, pool),
            },
            failing => self.failure(name, pool, failing),
        };
        let is_demoted = pool.addresses.iter().any(|vip| situation.is_on_bad_interface(pool, *vip))
            || situation.has_lost_pool_for_lack_of_link(pool)
            || situation.inherited_by_peers.contains(name)
            || situation.may_be_stale(self.desired, name, pool);
        Some(Facts { does_claim_count: situation.does_claim_count, is_demoted, health })
    }

    /// Whether this node already counts as an owner of the pool, and so gets a full claim without
    /// waiting for `failback`.
    fn is_incumbent(&self, name: &PoolName, pool: &Pool) -> bool {
        let situation = self.situation;
        if self.may_own_by_offer(name, pool) {
            return false;
        }
        // A spare also gets the VIPs that no peer can serve, so those prove nothing.
        let owns_contested_vip = pool.addresses.iter().any(|&vip| {
            situation.is_own(vip)
                && interface_for(pool, situation.host, vip).is_some()
                && self.has_other_server(name, pool, vip)
        });
        owns_contested_vip && !self.forces_failback(name, pool) && !self.only_stands_in(name, pool)
    }

    /// Whether a peer can serve the VIP, or leaves it to this node only to prevent a failback.
    fn has_other_server(&self, name: &PoolName, pool: &Pool, vip: Vip) -> bool {
        self.situation.other_members.iter().any(|(peer, member)| {
            let is_withheld = member.withheld.iter().any(|subnet| subnet.contains(&vip.address()));
            member.can_serve(self.desired, peer, name, vip) || (is_withheld && !pool.together)
        })
    }

    /// Whether this node is a spare beside an owner with a full claim, and so has only the VIPs
    /// that this owner cannot serve. Without failback, it withholds interfaces instead.
    fn only_stands_in(&self, name: &PoolName, pool: &Pool) -> bool {
        let situation = self.situation;
        if is_frozen(pool) || !situation.published.spare.contains(name) {
            return false;
        }
        let mut has_full_owner = false;
        for &vip in &pool.addresses {
            let evidence = situation.table.evidence(vip);
            if evidence.possession().owner() != evidence.assigned {
                return false;
            }
            let owner = evidence.assigned.and_then(|owner| situation.other_members.get(owner));
            has_full_owner |= owner.is_some_and(|owner| owner.has_full_claim(name));
        }
        has_full_owner
    }

    /// Whether peers have VIPs of the pool that a full claim of this node could take away.
    fn do_others_own(&self, name: &PoolName, pool: &Pool) -> bool {
        pool.addresses.iter().any(|vip| self.situation.is_with_peer(pool, *vip))
            && !self.ranks_behind_owners(name, pool)
    }

    /// The facts of a pool of which this number of checks fail here.
    fn failure(&self, name: &PoolName, pool: &Pool, failing: usize) -> CheckState {
        let Situation { me, table, may_hand_over, .. } = *self.situation;
        let vips = &pool.addresses;
        CheckState::Fails {
            is_last_owner: vips.iter().any(|vip| table.evidence(*vip).was_last_with(me)),
            has_healthier_peer: self
                .rivals()
                .any(|rival| self.is_rival_healthier(rival, name, pool, failing)),
            is_needed: !self.is_pending
                && !may_hand_over
                && vips.iter().any(|vip| table.evidence(*vip).is_served_here),
        }
    }

    /// A peer that has not loaded a pending commit does not run its checks yet.
    fn rivals(&self) -> impl Iterator<Item = &Rival<'a>> {
        self.situation.rivals.iter().filter(|rival| !self.is_pending || rival.has_newest_commit)
    }

    /// The interfaces that a new full claim must leave out, so that peers keep their VIPs until the
    /// failback. There are none if the usual placement leads to the present owners.
    pub(super) fn interfaces_to_withhold(
        &self,
        name: &PoolName,
        pool: &Pool,
    ) -> BTreeSet<InterfaceName> {
        let owners = self.staying_owners(name, pool);
        let nodes: BTreeSet<&NodeName> = owners.values().copied().collect();
        let mut interfaces = BTreeSet::new();
        let me = self.situation.me;
        let is_unusual =
            owners.iter().any(|(vip, owner)| self.first_in_line(*vip, &nodes) != Some(owner));
        if is_unusual && nodes.contains(me) {
            for (vip, _) in owners.iter().filter(|(_, owner)| **owner != me) {
                interfaces.extend(interface_for(pool, self.situation.host, *vip).cloned());
            }
        }
        interfaces
    }

    /// Whether a full claim would take a peer's VIP of a pool without failback, on an interface
    /// that this node cannot withhold because it has VIPs there.
    fn forces_failback(&self, name: &PoolName, pool: &Pool) -> bool {
        let situation = self.situation;
        let me = situation.me;
        if !is_frozen(pool) {
            return false;
        }
        self.staying_owners(name, pool).into_iter().any(|(vip, owner)| {
            let is_assigned = situation.table.evidence(vip).assigned == Some(me);
            if owner == me
                || is_assigned
                || self.first_in_line(vip, &[me, owner].into()) != Some(me)
            {
                return false;
            }
            let used = self.used_interfaces.get_or_init(|| self.find_used_interfaces());
            interface_for(pool, situation.host, vip).is_some_and(|it| used.contains(it))
        })
    }

    /// The node that has each VIP or is about to get it back, if the pool's VIPs can have
    /// different owners. VIPs that this node cannot serve are left out.
    ///
    /// In a pool with failback, a VIP counts only if two nodes have met and agreed which of them
    /// keeps it. The delay of its failback starts at that meeting.
    fn staying_owners(&self, name: &PoolName, pool: &Pool) -> BTreeMap<Vip, &'a NodeName> {
        let situation = self.situation;
        let mut owners = BTreeMap::new();
        if pool.together {
            return owners;
        }
        let me = situation.me;
        for &vip in &pool.addresses {
            let stays = is_frozen(pool) || situation.table.evidence(vip).keeper.is_some();
            if !stays || !eligibility(self.desired, Some(situation.host), me, name, vip).is_able() {
                continue;
            }
            if situation.is_own(vip) {
                owners.insert(vip, me);
            } else if situation.is_with_peer(pool, vip)
                && let Some(peer) = situation.table.evidence(vip).latest_owner()
                && self.can_peer_serve(peer, name, vip)
            {
                owners.insert(vip, peer);
            }
        }
        owners
    }

    /// The one of these nodes that the placement prefers for a VIP.
    fn first_in_line(&self, vip: Vip, nodes: &BTreeSet<&NodeName>) -> Option<&'a NodeName> {
        let ranking = self.ranking;
        let succession = ranking.succession(ranking.index_of(vip)?);
        succession.map(|node| &ranking.nodes()[usize::from(node)]).find(|node| nodes.contains(node))
    }

    fn find_used_interfaces(&self) -> BTreeSet<InterfaceName> {
        let situation = self.situation;
        let mut used = BTreeSet::new();
        for pool in self.desired.pools.values() {
            for &vip in pool.addresses.iter().filter(|vip| situation.is_own(**vip)) {
                used.extend(interface_for(pool, situation.host, vip).cloned());
            }
        }
        used
    }

    fn is_rival_healthier(
        &self,
        rival: &Rival<'_>,
        name: &PoolName,
        pool: &Pool,
        failing_here: usize,
    ) -> bool {
        [rival.latest, rival.in_view].into_iter().all(|eligibility| {
            let failing_there = pool.health.iter().filter(|check| {
                eligibility.failing.contains(*check) || rival.shared_failures.contains(check)
            });
            let failing_there = failing_there.count();
            (is_healthier(pool, failing_there, failing_here)
                || (failing_there == failing_here && self.wins_tie(rival, pool)))
                && failing_count(self.desired, eligibility, rival.name, name).is_some()
        })
    }

    /// Whether a cold standby gets a failed pool, and so starts the service. Only one that comes
    /// before this node does, as with keepalived, so the pool cannot go back and forth.
    fn wins_tie(&self, rival: &Rival<'_>, pool: &Pool) -> bool {
        let both = [self.situation.me, rival.name].into();
        pool.has_cold_standbys()
            && !is_frozen(pool)
            && pool.addresses.iter().all(|vip| self.first_in_line(*vip, &both) == Some(rival.name))
    }

    /// Whether this node may own VIPs only because a peer with a full claim does not offer them.
    fn may_own_by_offer(&self, name: &PoolName, pool: &Pool) -> bool {
        pool.is_on_demand()
            && self.rivals().any(|rival| {
                !rival.in_view.spare.contains(name)
                    && can_own_pool(self.desired, rival.in_view, rival.name, name)
            })
            && self.situation.published.spare.contains(name)
    }

    fn can_peer_serve(&self, peer: &NodeName, pool: &PoolName, vip: Vip) -> bool {
        let Some(member) = self.situation.other_members.get(peer) else { return false };
        member.can_serve(self.desired, peer, pool, vip)
    }

    /// Whether `prefer` puts every owner of a pool with `failback: manual` before this node. A full
    /// claim then moves nothing, and restores the node's place in the succession.
    fn ranks_behind_owners(&self, name: &PoolName, pool: &Pool) -> bool {
        let situation = self.situation;
        if pool.failback != Failback::Manual || pool.suspend || !situation.does_claim_count {
            return false;
        }
        let Some(position) = pool.prefer.iter().position(|node| node == situation.me) else {
            return false;
        };
        pool.addresses.iter().all(|vip| {
            let Some(owner) = situation.possession(*vip).owner() else { return false };
            let Some(member) = situation.other_members.get(owner) else { return false };
            member.has_full_claim(name) && pool.prefer[..position].contains(owner)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ownership::fixture::{ME, PEER, TwoNodes, web};

    fn facts<'a>(nodes: &'a TwoNodes, situation: &'a Situation<'a>) -> PoolFacts<'a> {
        PoolFacts::current(situation, &nodes.generation.desired, &nodes.generation.ranking)
    }

    fn is_incumbent(nodes: &TwoNodes) -> bool {
        facts(nodes, &nodes.situation()).is_incumbent(&web(), nodes.pool())
    }

    fn do_others_own(nodes: &TwoNodes) -> bool {
        facts(nodes, &nodes.situation()).do_others_own(&web(), nodes.pool())
    }

    #[test]
    fn sole_candidate_is_not_chosen() {
        let mut nodes = TwoNodes { owners: [ME, PEER], ..TwoNodes::new("") };
        assert!(is_incumbent(&nodes));
        nodes.hosts[PEER].refused = [nodes.vip(0)].into();
        assert!(!is_incumbent(&nodes));
    }

    /// A full claim would attract the peer's VIP, unless that has an interface of its own.
    #[test]
    fn preferred_node_forces_no_failback() {
        let mut nodes = TwoNodes::new("failback: manual, prefer: [edge-a]");
        nodes.owners = [ME, PEER];
        assert!(!is_incumbent(&nodes));
        let eth1: InterfaceName = "eth1".parse().unwrap();
        nodes.hosts[ME].interfaces.insert(eth1.clone(), ["10.99.1.0/24".parse().unwrap()].into());
        assert!(is_incumbent(&nodes));
        let withheld =
            facts(&nodes, &nodes.situation()).interfaces_to_withhold(&web(), nodes.pool());
        assert_eq!(withheld, [eth1].into());
    }

    #[test]
    fn node_behind_a_full_owner_need_not_wait() {
        assert!(do_others_own(&TwoNodes::new("failback: manual, prefer: [edge-a, edge-b]")));
        let mut nodes = TwoNodes::new("failback: manual, prefer: [edge-b, edge-a]");
        assert!(!do_others_own(&nodes));
        nodes.hosts[PEER].spare.insert(web());
        assert!(do_others_own(&nodes));
    }

    #[test]
    fn only_an_earlier_cold_standby_wins_a_tie() {
        for (fields, yields) in [
            ("coldStandby: true, prefer: [edge-b]", true),
            ("coldStandby: true, prefer: [edge-a]", false),
            ("coldStandby: true, prefer: [edge-b], failback: manual", false),
            ("ifAllFail: takeOver, prefer: [edge-b]", false),
        ] {
            let mut nodes = TwoNodes::new(&format!("health: [service], {fields}"));
            nodes.break_service(ME);
            nodes.break_service(PEER);
            let state = facts(&nodes, &nodes.situation()).failure(&web(), nodes.pool(), 1);
            let has_rival = matches!(state, CheckState::Fails { has_healthier_peer: true, .. });
            assert_eq!(has_rival, yields, "{fields}");
        }
    }

    #[test]
    fn shared_failure_makes_no_rival_healthier() {
        let mut nodes = TwoNodes::new("health: [service]");
        nodes.break_service(ME);
        let mut situation = nodes.situation();
        let own = facts(&nodes, &situation).failure(&web(), nodes.pool(), 1);
        assert!(matches!(own, CheckState::Fails { has_healthier_peer: true, .. }));
        situation.rivals[0].shared_failures.extend(&nodes.hosts[ME].failing);
        let shared = facts(&nodes, &situation).failure(&web(), nodes.pool(), 1);
        assert!(matches!(shared, CheckState::Fails { has_healthier_peer: false, .. }));
    }
}
