//! The claims that nodes will make after a change: which of them keep a pool, and which wait for
//! it.
//!
//! The rule and its facts are the nodes' own (`engine::stay`, `engine::pool_facts`). This file
//! only says what each node would know.
//!
//! Claims change the owners, and the owners are among the facts of the rule. So this applies the
//! rule view by view, as a cluster does, until nothing changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::pool_facts::{PoolFacts, Situation, can_carry};
use rendezvip_engine::possession::{Evidence, Table};
use rendezvip_engine::stay::{Phase, PoolReadiness, PoolState, continued, is_frozen, sticks};
use rendezvip_manifest::desired::{Desired, IfAllFail, Pool};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{Ranking, State, failing_count, place};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The reports of the nodes that take VIPs.
pub(super) type Members = BTreeMap<NodeName, Arc<NodeEligibility>>;

/// The pools for which each node is a spare.
pub(super) type Spares = BTreeMap<NodeName, BTreeSet<PoolName>>;

type PoolStates = BTreeMap<NodeName, BTreeMap<PoolName, PoolState>>;

/// Maximum number of views. Claims settle in three or four.
const VIEWS: u32 = 16;

/// The time between two views. A plan shows the owners after each timed failback.
const LATER: Duration = Duration::from_secs(366 * 24 * 3600);

/// The cluster before a change.
pub(super) struct Past<'a> {
    /// The cluster's state, whose placement has the actual owners.
    pub state: State<'a>,
    /// The nodes that wait for pools.
    pub spares: &'a Spares,
    /// The last owners of VIPs without one.
    pub last_owners: BTreeMap<Vip, &'a NodeName>,
    /// The nodes that are down before or after the change.
    pub down: BTreeSet<&'a NodeName>,
}

impl Past<'_> {
    fn owner(&self, vip: Vip) -> Option<&NodeName> {
        self.state.placement.owner(self.state.ranking.index_of(vip)?)
    }

    /// Whether a node could keep the pool, as its checks fail everywhere, and does not. Each node
    /// has its own memory of last owners, and the status has only that of its writer.
    fn is_forgotten(&self, name: &PoolName) -> bool {
        let State { desired, members, .. } = self.state;
        let count = |(node, member): (&NodeName, &Arc<NodeEligibility>)| {
            Some((failing_count(desired, member, node, name)?, member.despite.contains(name)))
        };
        let mut counts = members.iter().filter_map(count);
        counts.clone().all(|(failing, _)| failing > 0) && counts.any(|(_, keeps)| !keeps)
    }

    /// The phase of a node in a pool, as the status shows it.
    fn phase(&self, node: &NodeName, name: &PoolName) -> Phase {
        let State { desired, members, .. } = self.state;
        let Some((member, pool)) = members.get(node).zip(desired.pools.get(name)) else {
            return Phase::Out;
        };
        match member.failing_checks(pool) {
            _ if !can_carry(desired, node, member, pool) => Phase::Out,
            0 if self.spares.get(node).is_some_and(|it| it.contains(name)) => {
                Phase::Waiting { since: Instant::ZERO }
            }
            0 => Phase::Full,
            _ if member.despite.contains(name) => Phase::Keeping,
            _ => Phase::Out,
        }
    }
}

/// Whether other nodes succeed the last owner of a VIP that has none. `ifAllFail: keep` leaves the
/// VIP of a dead node unserved.
fn is_orphaned(pool: &Pool, last: &NodeName, down: &BTreeSet<&NodeName>) -> bool {
    pool.if_all_fail == IfAllFail::Keep && !pool.health.is_empty() && !down.contains(last)
}

/// The members with the claims that they come to after a change. `None` if no pool depends on
/// claims.
pub(super) fn settle(
    past: &Past<'_>,
    desired: &Desired,
    ranking: &Ranking,
    facts: &Members,
) -> Option<Members> {
    let fails = |pool: &Pool| facts.values().any(|member| member.failing_checks(pool) > 0);
    let pools =
        desired.pools.iter().filter(|(_, pool)| is_frozen(pool) || (sticks(pool) && fails(pool)));
    let pools: BTreeMap<PoolName, Pool> =
        pools.map(|(name, pool)| (name.clone(), pool.clone())).collect();
    if pools.is_empty() {
        return None;
    }
    let cluster = desired.cluster.clone();
    let nodes = desired.nodes.clone();
    let desired = &Desired { cluster, nodes, pools, readings: Default::default(), ..*desired };
    let vips = || desired.pools.values().flat_map(|pool| pool.addresses.iter().copied());
    let earlier: BTreeSet<&PoolName> =
        vips().filter_map(|vip| past.state.ranking.declaring(vip)).collect();
    let same = desired.pools.keys().filter(|name| past.state.desired.pools.contains_key(*name));
    let earlier: BTreeSet<&PoolName> = earlier.into_iter().chain(same).collect();
    let states_of = |node: &NodeName| {
        let before =
            earlier.iter().map(|name| ((*name).clone(), PoolState::new(past.phase(node, name))));
        (node.clone(), continued(&before.collect(), Some(past.state.ranking), desired))
    };
    let mut pool_states: PoolStates = facts.keys().map(states_of).collect();
    let owners: BTreeMap<Vip, NodeName> =
        vips().filter_map(|vip| Some((vip, past.owner(vip)?.clone()))).collect();
    let mut view = View {
        desired,
        ranking,
        facts,
        members: facts.clone(),
        former: owners.clone(),
        owners,
        orphans: BTreeSet::new(),
    };

    let forgotten: BTreeSet<&PoolName> =
        earlier.iter().copied().filter(|name| past.is_forgotten(name)).collect();
    let is_remembered = |vip: &Vip| {
        past.state.ranking.declaring(*vip).is_some_and(|name| !forgotten.contains(name))
    };
    for (vip, last) in
        vips().filter(is_remembered).filter_map(|vip| Some((vip, *past.last_owners.get(&vip)?)))
    {
        view.former.entry(vip).or_insert_with(|| last.clone());
        let pool =
            past.state.ranking.declaring(vip).and_then(|name| past.state.desired.pools.get(name));
        view.orphans
            .extend(pool.is_some_and(|pool| is_orphaned(pool, last, &past.down)).then_some(vip));
    }

    // Until the change is active, its claims are a preview that changes no state. The claims in
    // force come first.
    view.members = view.claims(Instant::ZERO, &mut pool_states.clone());
    for (node, member) in &mut view.members {
        for name in desired.pools.keys() {
            match past.phase(node, name) {
                Phase::Out => false,
                Phase::Waiting { .. } => Arc::make_mut(member).spare.insert(name.clone()),
                _ => member.spare.contains(name) && Arc::make_mut(member).spare.remove(name),
            };
        }
    }
    for number in 1..=VIEWS {
        // An added node joins after the change is active. The others know its offer before it can
        // own anything.
        let takes_part =
            |node: &NodeName| number > 1 || past.state.desired.nodes.contains_key(node);
        view.place(&past.down, takes_part);
        let before = pool_states.clone();
        let members = view.claims(Instant::ZERO + LATER * number, &mut pool_states);
        let is_same =
            std::mem::replace(&mut view.members, members) == view.members && before == pool_states;
        if is_same && facts.keys().all(takes_part) {
            break;
        }
    }
    Some(view.members)
}

/// One view of the cluster, for the pools that depend on claims.
struct View<'a> {
    desired: &'a Desired,
    ranking: &'a Ranking,
    /// The members without claims.
    facts: &'a Members,
    members: Members,
    owners: BTreeMap<Vip, NodeName>,
    /// The last owners.
    former: BTreeMap<Vip, NodeName>,
    /// VIPs that a living node gave up while their checks fail everywhere. Each node succeeds it as
    /// the last owner.
    orphans: BTreeSet<Vip>,
}

impl View<'_> {
    fn place(&mut self, down: &BTreeSet<&NodeName>, takes_part: impl Fn(&NodeName) -> bool) {
        let mut members = self.members.clone();
        members.retain(|node, _| takes_part(node));
        let placement = place(self.desired, self.ranking, &members);
        (self.owners, self.orphans) = Default::default();
        for (pool, vip) in self
            .desired
            .pools
            .values()
            .flat_map(|pool| pool.addresses.iter().map(move |vip| (pool, *vip)))
        {
            if let Some(owner) = self.ranking.index_of(vip).and_then(|index| placement.owner(index))
            {
                self.owners.insert(vip, owner.clone());
                self.former.insert(vip, owner.clone());
            } else if self.former.get(&vip).is_some_and(|last| is_orphaned(pool, last, down)) {
                self.orphans.insert(vip);
            }
        }
    }

    /// The members with the claims that each makes in this view.
    fn claims(&self, now: Instant, pool_states: &mut PoolStates) -> Members {
        let mut members = Members::new();
        for (node, states) in pool_states {
            members.insert(node.clone(), Arc::new(self.claims_of(node, now, states)));
        }
        members
    }

    fn claims_of(
        &self,
        node: &NodeName,
        now: Instant,
        states: &mut BTreeMap<PoolName, PoolState>,
    ) -> NodeEligibility {
        let host = &self.facts[node];
        let knowledge = Knowledge { view: self, node };
        let members = self.members.iter().map(|(name, member)| (name, &**member));
        let situation = Situation::undisturbed(node, host, members, &knowledge);
        let facts = PoolFacts::current(&situation, self.desired, self.ranking);
        let mut member = NodeEligibility::clone(host);
        for ((name, pool), state) in self.desired.pools.iter().zip(states.values_mut()) {
            let claim = state.decide(now, pool, facts.of(name, pool, state.phase));
            if claim != PoolReadiness::None && host.failing_checks(pool) > 0 {
                member.despite.insert(name.clone());
            }
            if matches!(claim, PoolReadiness::Spare { .. }) {
                member.spare.insert(name.clone());
            }
            if pool.suspend {
                for vip in pool.addresses.iter().filter(|vip| situation.pins(pool, **vip)) {
                    member.pinned.insert(*vip);
                }
            }
        }
        member
    }
}

/// One node's knowledge about the owners in a view.
struct Knowledge<'a> {
    view: &'a View<'a>,
    node: &'a NodeName,
}

impl Knowledge<'_> {
    /// Whether this node succeeds the VIP's last owner, as each node with a failing check does.
    fn inherits(&self, vip: Vip) -> bool {
        let view = self.view;
        if !view.orphans.contains(&vip) {
            return false;
        }
        let pool = view.ranking.declaring(vip).and_then(|name| view.desired.pools.get(name));
        pool.is_some_and(|pool| view.facts[self.node].failing_checks(pool) > 0)
    }
}

impl Table for Knowledge<'_> {
    fn evidence(&self, vip: Vip) -> Evidence<'_> {
        let former = if self.inherits(vip) { Some(self.node) } else { self.view.former.get(&vip) };
        Evidence { assigned: self.view.owners.get(&vip), former, ..Evidence::default() }
    }
}
