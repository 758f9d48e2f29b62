//! Computes the owner of each VIP of a repository, without a cluster.
//!
//! In: `Desired`, the names of the live nodes. Out: [`Forecast`], and a [`Plan`] that compares two.
//! Not here: reading a repository (`plan`), the output (`human`, `json`, `markdown`).
//!
//! A live node counts as eligible for everything, unless the running cluster says otherwise
//! (`checks`).

mod selectors;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use ipnet::IpNet;
use serde::Serialize;

use super::checks::{CheckRow, Results};
use super::claims::{self, Members, Past, Spares};
use super::forwarding::Outlook;
use super::risks::{self, Risk};
use super::settings::{self, Setting};
use super::{standbys, waits};
use crate::shared::status_lag::Lag;
use crate::workstation::seats;
use rendezvip_engine::stay::is_frozen;
use rendezvip_manifest::desired::{About, Desired, Failover, Partition, Pool, Profile, Spread};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::senders::{destinations, sending};
use rendezvip_placement::spread::{Buckets, ClientMap, Shares};
use rendezvip_placement::{
    Candidate, Cause, Eligibility, Move, Placement, Ranking, State, eligibility, explain, moves,
    place,
};
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState};
use rendezvip_status::votes::Votes;
use rendezvip_types::name::{ClusterName, HostName, NodeName, PoolName};
use rendezvip_types::phrase::{self, some};
use rendezvip_types::vip::{self, Vip};

/// A repository, and the owners of its VIPs.
#[derive(Debug)]
pub(crate) struct Forecast {
    /// The desired state.
    pub desired: Desired,
    /// The order of nodes.
    pub ranking: Ranking,
    /// Owners and backups.
    pub placement: Placement,
    /// Nodes that cannot vote. A drained node can.
    pub down: BTreeSet<NodeName>,
    members: Members,
    /// The live nodes are no majority, so nobody answers for VIPs of `strict` pools.
    is_minority: bool,
    /// The nodes that wait for pools, if `placement` is that of a running cluster.
    spares: Option<Spares>,
    /// The running cluster's facts about its nodes.
    pub results: Results,
}

impl Forecast {
    /// A forecast with all declared nodes alive, or only those in `live`.
    pub(crate) fn new(desired: Desired, live: Option<&BTreeSet<NodeName>>) -> Self {
        Self::with_results(desired, live, &Results::default())
    }

    /// Like [`Self::new`], with the results of checks that a running cluster reports.
    pub(crate) fn with_results(
        desired: Desired,
        live: Option<&BTreeSet<NodeName>>,
        checks: &Results,
    ) -> Self {
        let ideal = NodeEligibility::ideal(&desired);
        let alive =
            desired.nodes.keys().filter(|node| live.is_none_or(|live| live.contains(*node)));
        let eligible = |name| {
            let offers = checks.services.offers(&desired, name);
            Arc::new(checks.apply(name, NodeEligibility { offers, ..ideal.clone() }))
        };
        let mut members: Members = alive.map(|node| (node.clone(), eligible(node))).collect();
        let ranking = Ranking::new(&desired);
        let placement = standbys::place_with_withheld(&desired, &ranking, &mut members, checks);
        let down =
            desired.nodes.keys().filter(|node| !members.contains_key(*node)).cloned().collect();
        Self {
            desired,
            ranking,
            placement,
            down,
            members,
            is_minority: false,
            spares: None,
            results: checks.clone(),
        }
    }

    /// All nodes but the live ones are dead.
    pub(crate) fn without_the_others(mut self) -> Self {
        self.is_minority = !self.votes().has_quorum();
        self.stop_without_majority();
        self
    }

    /// The owner of each VIP that has one.
    pub(crate) fn owners_by_address(&self) -> BTreeMap<IpAddr, String> {
        let mut owners = BTreeMap::new();
        for (at, ranked) in self.ranking.vips().iter().enumerate() {
            if let Some(owner) = self.placement.owner(at) {
                owners.insert(ranked.vip.address(), owner.to_string());
            }
        }
        owners
    }

    /// The votes of the declared nodes.
    pub(crate) fn votes(&self) -> Votes<'_> {
        Votes::of_declared(&self.desired, |node| !self.down.contains(node))
    }

    /// Whether another node would serve the VIP with this index if its owner failed.
    pub(crate) fn has_successor(&self, vip: usize) -> bool {
        standbys::has_successor(self.state(), &self.results, &self.down, vip)
    }

    fn stop_without_majority(&mut self) {
        for (vip, ranked) in self.ranking.vips().iter().enumerate() {
            if self.is_without_majority(&ranked.pool) {
                self.placement.vacate(vip);
            }
        }
    }

    fn is_without_majority(&self, pool: &PoolName) -> bool {
        self.is_minority
            && self.desired.pools.get(pool).is_some_and(|pool| pool.partition == Partition::Strict)
    }

    /// The number of VIPs of each node, also of those that own none.
    pub(crate) fn spread(&self) -> BTreeMap<&NodeName, usize> {
        let mut spread: BTreeMap<&NodeName, usize> =
            self.desired.nodes.keys().map(|node| (node, 0)).collect();
        for (index, ranked) in self.ranking.vips().iter().enumerate() {
            if let Some(owner) = self.placement.owner(index)
                && !self.is_idle(ranked.vip)
            {
                *spread.entry(owner).or_default() += 1;
            }
        }
        spread
    }

    /// Whether the VIP is in a pool with `services`, and no Service with endpoints has it.
    fn is_idle(&self, vip: Vip) -> bool {
        self.results.services.is_idle(vip) && self.is_on_demand(vip)
    }

    fn is_on_demand(&self, vip: Vip) -> bool {
        let pool = self.ranking.declaring(vip).and_then(|name| self.desired.pools.get(name));
        pool.is_some_and(Pool::is_on_demand)
    }

    /// The pools whose clients several nodes serve: the owners of their VIPs, and the share of each
    /// node.
    pub(crate) fn shares(&self) -> BTreeMap<&PoolName, (BTreeSet<&NodeName>, Shares)> {
        let mut shares = BTreeMap::new();
        let pools = self
            .desired
            .pools
            .iter()
            .filter(|(_, pool)| pool.spread != Spread::None && !pool.is_on_demand());
        let mut buckets = None;
        for (name, pool) in pools {
            let Some(&first_vip) = pool.addresses.first() else { continue };
            let buckets = buckets.get_or_insert_with(|| Buckets::new(&self.desired));
            let owner = |vip: &Vip| self.placement.owner(self.ranking.index_of(*vip)?);
            let owners: BTreeSet<&NodeName> = pool.addresses.iter().filter_map(owner).collect();
            let eligibility = |node: &NodeName| self.members.get(node).map(|member| &**member);
            let map = ClientMap::new(
                &self.desired,
                Some(&*buckets),
                name,
                first_vip,
                owners.first().copied(),
                eligibility,
            );
            let findings = owners.first().and_then(|owner| self.results.forwarding.of(owner));
            let map = map.with_blocked_paths(findings, first_vip);
            shares.insert(name, (owners, map.shares()));
        }
        shares
    }

    /// The nodes that pass the checks of the pools, if anybody knows.
    pub(crate) fn checks(&self) -> Vec<CheckRow<'_>> {
        self.results.rows(&self.desired)
    }

    /// The VIPs from which their owners send, and the networks that they do it to.
    pub(crate) fn senders(&self) -> Vec<Sender<'_>> {
        let mut senders = Vec::new();
        for (name, pool) in self.desired.pools.iter().filter(|(_, pool)| !pool.sends_to.is_empty())
        {
            let owners: BTreeSet<&NodeName> =
                pool.addresses.iter().filter_map(|vip| self.owner_of(*vip)).collect();
            for node in owners {
                let has = |vip| self.owner_of(vip) == Some(node);
                for vip in sending(pool, has) {
                    senders.push(Sender {
                        pool: name,
                        node,
                        vip,
                        to: destinations(pool, vip, has),
                    });
                }
            }
        }
        senders
    }

    /// The owner of a VIP.
    pub(crate) fn owner_of(&self, vip: Vip) -> Option<&NodeName> {
        self.placement.owner(self.ranking.index_of(vip)?)
    }

    /// Whether a VIP is served, according to the status or else to the forecast.
    pub(crate) fn serves(&self, vip: Vip) -> bool {
        self.results.is_served(vip).unwrap_or_else(|| {
            let is_declared = self.ranking.index_of(vip).is_some();
            self.owner_of(vip).is_some() || (is_declared && self.has_unknown_owners())
        })
    }

    /// Whether the VIPs are on the seats of a roster that this forecast lacks.
    pub(crate) fn has_unknown_owners(&self) -> bool {
        seats::are_unknown(&self.desired) && !self.desired.pools.is_empty()
    }

    /// The VIPs that `other` does not declare, each with its pool.
    pub(crate) fn vips_beyond(&self, other: &Self) -> Vec<(&PoolName, Vip)> {
        let own = self.ranking.vips().iter().map(|ranked| (&ranked.pool, ranked.vip));
        own.filter(|(_, vip)| other.ranking.index_of(*vip).is_none()).collect()
    }

    /// The number of VIPs without an owner.
    pub(crate) fn unowned(&self) -> usize {
        (0..self.placement.len()).filter(|vip| self.placement.owner(*vip).is_none()).count()
    }

    /// The reason why a VIP has no owner: each reason once, with its nodes.
    pub(crate) fn why_unowned(&self, pool: &PoolName, vip: Vip) -> String {
        /// Maximum number of nodes or reasons that are named.
        const NAMED: usize = 3;
        if self.is_without_majority(pool) {
            return "there is no quorum".to_owned();
        }
        let mut reasons: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
        for node in self.desired.nodes.keys() {
            let member = self.members.get(node).map(|member| &**member);
            let found = eligibility(&self.desired, member, node, pool, vip);
            let reason = match (&found, self.desired.pools.get(pool)) {
                (Eligibility::No(reason), Some(pool)) => reason.in_pool(pool),
                _ => standbys::why_useless(&self.results, node)
                    .map_or_else(|| found.to_string(), str::to_owned),
            };
            reasons.entry(reason).or_default().push(node);
        }
        some(
            reasons.iter().map(|(reason, nodes)| format!("{reason} ({})", some(nodes, NAMED))),
            NAMED,
        )
    }

    /// The cluster that runs `desired`, with its actual owners.
    pub(crate) fn running(desired: Desired, results: &Results, snapshot: &Snapshot) -> Self {
        let live = snapshot
            .members
            .iter()
            .filter(|member| member.takes_vips())
            .map(|member| member.node.clone());
        let mut running = Self::with_results(desired, Some(&live.collect()), results);
        running.count_as_up(snapshot);
        for host in snapshot.members.iter().filter(|member| !member.kept_pools.is_empty()) {
            if let Some(member) = running.members.get_mut(&host.node) {
                Arc::make_mut(member).despite.clone_from(&host.kept_pools);
            }
        }
        // A VIP without an owner does not start by itself, unless it is on its way to one.
        for vip in
            snapshot.vips.iter().filter(|vip| vip.actual.is_some() || vip.state == VipState::Moving)
        {
            let Some(index) = running.ranking.index_of(vip.vip) else { continue };
            let Some(owner) = &vip.actual else {
                running.placement.vacate(index);
                continue;
            };
            running.placement.keep(index, owner);
        }
        running.spares = Some(running.spares_in(snapshot));
        running
    }

    /// A node that takes no VIPs may still vote.
    pub(crate) fn count_as_up(&mut self, snapshot: &Snapshot) {
        // Without a majority no view can exclude a dead node, so it stays a suspect.
        let nodes = snapshot.members.iter().map(|member| &member.node);
        let has_majority = Votes::among(nodes, |node| snapshot.is_alive(node)).has_quorum();
        for member in &snapshot.members {
            let may_be_late = member.state == MemberState::Suspect && has_majority;
            if member.state == MemberState::Alive || may_be_late {
                self.down.remove(&member.node);
            }
        }
    }

    /// The pools that nodes wait for. The status names only waits without an end. The others show in
    /// the owners: a node is due to get VIPs of the pool and has none yet.
    fn spares_in(&self, snapshot: &Snapshot) -> Spares {
        let mut spares: Spares =
            snapshot.members.iter().map(|it| (it.node.clone(), it.spare_for.clone())).collect();
        let publishing = snapshot.members.iter().filter(|member| member.defined_checks.is_some());
        let publishing: BTreeSet<&NodeName> = publishing.map(|member| &member.node).collect();
        let is_published = |pool, node| {
            publishing.contains(node) && self.desired.pools.get(pool).is_some_and(is_frozen)
        };
        let vips = || self.ranking.vips().iter().enumerate();
        let has: BTreeSet<_> =
            vips().filter_map(|(at, it)| Some((&it.pool, self.placement.owner(at)?))).collect();
        loop {
            let mut members = self.members.clone();
            for (node, member) in &mut members {
                Arc::make_mut(member).spare = spares.get(node).cloned().unwrap_or_default();
            }
            let due = place(&self.desired, &self.ranking, &members);
            let mut is_complete = true;
            for (at, ranked) in vips().filter(|(at, _)| self.placement.owner(*at).is_some()) {
                let Some((node, _)) =
                    due.owner(at).and_then(|node| self.members.get_key_value(node))
                else {
                    continue;
                };
                if !has.contains(&(&ranked.pool, node)) && !is_published(&ranked.pool, node) {
                    is_complete &=
                        !spares.entry(node.clone()).or_default().insert(ranked.pool.clone());
                }
            }
            if is_complete {
                return spares;
            }
        }
    }

    fn state(&self) -> State<'_> {
        State {
            desired: &self.desired,
            ranking: &self.ranking,
            members: &self.members,
            placement: &self.placement,
        }
    }

    /// The VIPs that are new since `before` and get no owner, as moves from nobody to nobody.
    fn new_without_owner<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = Move> + 'a {
        let vips = self
            .ranking
            .vips()
            .iter()
            .enumerate()
            .filter(|(at, _)| self.placement.owner(*at).is_none());
        vips.filter(|(_, ranked)| before.ranking.index_of(ranked.vip).is_none()).map(
            |(_, ranked)| {
                let cause = if before.desired.pools.contains_key(&ranked.pool) {
                    Cause::AddressAdded
                } else {
                    Cause::PoolAdded
                };
                Move {
                    vip: ranked.vip,
                    pool: ranked.pool.clone(),
                    from: None,
                    to: None,
                    cause: cause(ranked.pool.clone()),
                }
            },
        )
    }

    /// The report of a node that takes VIPs.
    pub(crate) fn member(&self, node: &NodeName) -> Option<&NodeEligibility> {
        self.members.get(node).map(|member| &**member)
    }

    /// All declared nodes as candidates for a VIP.
    pub(crate) fn candidates(&self, vip: Vip) -> Vec<Candidate> {
        explain(
            &self.desired,
            &self.ranking,
            &self.members,
            self.ranking.index_of(vip).unwrap_or(usize::MAX),
        )
    }

    /// The owners that a running cluster comes to by itself.
    pub(crate) fn without_change(&self) -> Self {
        let live = self.members.keys().cloned().collect();
        let mut same = Self::with_results(self.desired.clone(), Some(&live), &self.results);
        same.down.clone_from(&self.down);
        same.settle(self);
        same
    }

    /// Adds the claims by which nodes keep pools or wait for them, after the owners of `before`.
    fn settle(&mut self, before: &Self) {
        let spares = before.spares.clone().unwrap_or_default();
        let past = Past {
            state: before.state(),
            spares: &spares,
            last_owners: before.results.last_owners(),
            down: before.down.union(&self.down).collect(),
        };
        if let Some(members) = claims::settle(&past, &self.desired, &self.ranking, &self.members) {
            self.placement = place(&self.desired, &self.ranking, &members);
            self.members = members;
            self.stop_without_majority();
        }
    }
}

/// A VIP from which new connections of its owner leave.
#[derive(Debug, Serialize)]
pub(crate) struct Sender<'a> {
    /// The VIP's pool.
    pub pool: &'a PoolName,
    /// The owner.
    pub node: &'a NodeName,
    /// The address.
    pub vip: Vip,
    /// The networks to which these connections go.
    pub to: Vec<IpNet>,
}

/// A repository compared with a base.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The forecast for the repository.
    pub after: Forecast,
    /// The forecast for the base, and the name that the user gave it.
    pub base: Option<(Forecast, String)>,
    /// The moves, in order of pool and address; empty without a base, or with unknown owners.
    pub moves: Vec<Move>,
    /// The settings that differ from the base.
    pub settings: Vec<Setting>,
    /// The gravest first.
    pub risks: Vec<Risk>,
    /// The clusters of `rollout.after` for which the nodes wait.
    pub awaited: Vec<ClusterName>,
    /// Whether an operator holds new commits.
    pub is_held: bool,
    /// The reason why the base is not the running cluster, if that was asked for.
    pub not_running: Option<String>,
    /// The commits that the status of the base lacks.
    pub lag: Option<Lag>,
    /// The changed files with variables of the playbook.
    pub changed_variables: Vec<String>,
}

impl Plan {
    /// The plan of `after` against a base.
    pub(crate) fn new(mut after: Forecast, base: Option<(Forecast, String)>) -> Self {
        let moves = match &base {
            Some((before, _)) if !before.has_unknown_owners() && !after.has_unknown_owners() => {
                // Both forecasts settle claims, which takes most of the time for many pools on many
                // nodes.
                let unchanged = thread::scope(|scope| {
                    let unchanged =
                        before.spares.is_some().then(|| scope.spawn(|| before.without_change()));
                    after.settle(before);
                    unchanged.map(|it| it.join().expect("a forecast does not panic"))
                });
                let mut moves = moves(before.state(), after.state());
                moves.retain(|one| !after.is_idle(one.vip));
                moves.extend(after.new_without_owner(before));
                moves.sort_by(|a, b| (&a.pool, a.vip).cmp(&(&b.pool, b.vip)));
                for one in &mut moves {
                    if one.to.is_none() && after.is_without_majority(&one.pool) {
                        one.cause = Cause::NoMajority;
                    }
                    // An owner that may not keep the VIP says more than a pending failback.
                    let is_forced = matches!(
                        one.cause,
                        Cause::Lost(..)
                            | Cause::CheckFails(..)
                            | Cause::NodeRemoved(_)
                            | Cause::NodeGone(_)
                    );
                    let due = unchanged
                        .as_ref()
                        .and_then(|it| it.placement.owner(it.ranking.index_of(one.vip)?));
                    if !is_forced && due.is_some() && due == one.to.as_ref() {
                        one.cause = Cause::Due(one.to.clone().expect("an owner"));
                    }
                }
                moves
            }
            _ => Vec::new(),
        };
        let settings = base
            .iter()
            .flat_map(|(base, _)| settings::changed(&base.desired, &after.desired))
            .collect();
        let awaited = after.desired.cluster.rollout.after.clone();
        let mut plan = Self {
            after,
            base,
            moves,
            settings,
            risks: Vec::new(),
            awaited,
            is_held: false,
            not_running: None,
            lag: None,
            changed_variables: Vec::new(),
        };
        plan.risks = risks::of(&plan);
        plan
    }

    /// Whether either side lacks its roster, so that the moves are unknown.
    pub(crate) fn has_unknown_owners(&self) -> bool {
        self.after.has_unknown_owners()
            || self.base.as_ref().is_some_and(|(base, _)| base.has_unknown_owners())
    }

    /// Whether there is a base, and each VIP that it serves keeps its owner or is removed. Tables
    /// of all owners would then only hide the change.
    pub(crate) fn keeps_owners(&self) -> bool {
        let is_added_or_removed = |one: &Move| {
            matches!(self.interruption(one), Interruption::Begins | Interruption::Ends)
        };
        self.base.is_some() && self.moves.iter().all(is_added_or_removed)
    }

    /// Whether the roster may get other seats than this plan assumes.
    fn changes_seats(&self) -> bool {
        let new = &self.after.desired.cluster.nodes_from;
        new.is_some()
            && self.base.as_ref().is_some_and(|(base, _)| base.desired.cluster.nodes_from != *new)
    }

    /// Adds risks, and keeps the gravest first.
    pub(crate) fn add_risks(&mut self, risks: impl IntoIterator<Item = Risk>) {
        self.risks.extend(risks);
        self.risks.sort_by_key(|risk| risk.kind);
    }

    /// Whether an address only waits for a Service, before and after the change. Tables omit it.
    pub(crate) fn is_free(&self, vip: Vip) -> bool {
        let Some((base, _)) = &self.base else { return false };
        let after = &self.after;
        after.results.services.is_unassigned(vip)
            && (base.ranking.index_of(vip).is_none() || base.is_idle(vip))
            && (after.ranking.index_of(vip).is_none() || after.is_on_demand(vip))
    }

    /// The moves that get a row in a table.
    pub(crate) fn listed_moves(&self) -> Vec<&Move> {
        self.moves.iter().filter(|one| !self.is_free(one.vip)).collect()
    }

    /// The sentence that stands in for the other moves.
    pub(crate) fn unlisted_moves(&self) -> Option<String> {
        let free = self.moves.iter().filter(|one| self.is_free(one.vip)).count();
        (free > 0).then(|| format!("Not listed: {} that no Service has.", vip::count(free)))
    }

    /// The VIPs that the base serves, and that remain declared.
    pub(crate) fn served_vips(&self) -> Vec<Vip> {
        let Some((base, _)) = &self.base else { return Vec::new() };
        self.after
            .ranking
            .vips()
            .iter()
            .map(|ranked| ranked.vip)
            .filter(|vip| base.serves(*vip))
            .collect()
    }

    /// Whether the desired state differs from the base, or a VIP moves.
    pub(crate) fn has_changes(&self) -> bool {
        let differs =
            self.base.as_ref().is_some_and(|(base, _)| base.desired != self.after.desired);
        differs || !self.moves.is_empty()
    }

    /// The pools whose description, annotations or names change. No digest contains them.
    pub(crate) fn rewritten(&self) -> Vec<&PoolName> {
        let Some((base, _)) = &self.base else { return Vec::new() };
        let is_other = |(name, pool): &(&PoolName, &Pool)| {
            let before = base.desired.pools.get(*name);
            before
                .is_some_and(|before| (&before.about, &before.names) != (&pool.about, &pool.names))
        };
        self.after.desired.pools.iter().filter(is_other).map(|(name, _)| name).collect()
    }

    /// The names of a VIP, which may be declared in the base alone.
    pub(crate) fn names(&self, vip: Vip) -> &[HostName] {
        for side in
            [Some(&self.after), self.base.as_ref().map(|(base, _)| base)].into_iter().flatten()
        {
            let pool = side.ranking.declaring(vip).and_then(|pool| side.desired.pools.get(pool));
            if let Some(names) = pool.and_then(|pool| pool.names.get(&vip)) {
                return names;
            }
        }
        &[]
    }

    /// The descriptions and annotations of pools whose VIPs move.
    pub(crate) fn described(&self) -> BTreeMap<&PoolName, &About> {
        let sides = [Some(&self.after), self.base.as_ref().map(|(base, _)| base)];
        let mut described = BTreeMap::new();
        for one in self.moves.iter() {
            let declared = sides
                .into_iter()
                .flatten()
                .find_map(|side| side.desired.pools.get_key_value(&one.pool));
            if let Some((name, pool)) = declared
                && !pool.about.is_empty()
            {
                described.insert(name, &pool.about);
            }
        }
        described
    }

    /// The interruption that clients of a moving VIP notice.
    pub(crate) fn interruption(&self, one: &Move) -> Interruption {
        match (&one.from, &one.to) {
            (None, None) => Interruption::Unserved,
            (None, _) => Interruption::Begins,
            (Some(_), None) if self.after.ranking.index_of(one.vip).is_some() => {
                Interruption::Unserved
            }
            (Some(_), None) => Interruption::Ends,
            (Some(from), _) if !one.is_planned() => {
                let desired = &self.after.desired;
                let wait =
                    desired.pools.get(&one.pool).map_or(Duration::ZERO, |pool| desired.wait(pool));
                Interruption::takeover(desired, self.after.results.failover_time(from), wait)
            }
            _ if self.replaces_all_owners(one) => Interruption::Replaced,
            _ if self.ends_connections(one) => Interruption::Connections,
            _ => match self.outlook(one) {
                Outlook::Works => Interruption::None,
                Outlook::Untried => Interruption::NoneExpected,
                Outlook::Doubtful => Interruption::MaybeConnections,
                Outlook::Blocked => Interruption::Connections,
            },
        }
    }

    fn outlook(&self, one: &Move) -> Outlook {
        self.after.results.forwarding.outlook(one, self.after.desired.pools.get(&one.pool))
    }

    /// Whether an obstacle to the forwarding may cost a move its connections.
    fn meets_obstacle(&self, one: &Move) -> bool {
        match self.interruption(one) {
            Interruption::MaybeConnections => true,
            Interruption::Connections => !self.ends_connections(one),
            _ => false,
        }
    }

    /// Does no node that could own the VIP remain? Then the old nodes leave together when the
    /// commit takes effect.
    fn replaces_all_owners(&self, one: &Move) -> bool {
        let Some((before, _)) = &self.base else { return false };
        let pool =
            before.ranking.declaring(one.vip).and_then(|pool| before.desired.pools.get(pool));
        pool.is_some_and(|pool| {
            let mut able = before
                .desired
                .nodes
                .iter()
                .filter(|(_, node)| node.weight > 0 && pool.selects(node));
            able.all(|(name, _)| !self.after.desired.nodes.contains_key(name))
        })
    }

    /// A node that is removed ends its connections, and a pool may keep none.
    fn ends_connections(&self, one: &Move) -> bool {
        let lingers =
            self.after.desired.pools.get(&one.pool).is_none_or(|pool| !pool.linger().is_zero());
        !lingers
            || one.from.as_ref().is_some_and(|from| !self.after.desired.nodes.contains_key(from))
    }

    /// Facts that a reader needs to judge the moves.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.has_unknown_owners() {
            notes.push(
                "owners are unknown, because the nodes come from Kubernetes; `--running` shows \
                 them once the status has a roster"
                    .to_owned(),
            );
        } else if self.after.unowned() > 0
            && self.risks.iter().all(|risk| risk.kind != risks::Kind::Unserved)
        {
            notes.push(format!("no node serves {}, as before", vip::count(self.after.unowned())));
        }
        notes.extend(self.lag.iter().map(Lag::sentence));
        notes.extend(selectors::notes(self));
        if let Some((base, _)) = &self.base {
            let borders = settings::changed_borders(&base.desired, &self.after.desired);
            if !borders.is_empty() {
                let names = some(borders, risks::NAMED);
                notes.push(format!("the borders change, and so what teams may declare: {names}"));
            }
            notes.extend(super::renames::notes(&base.desired, &self.after.desired));
        }
        notes.extend(crate::release_0_7::plan_note(&self.after.desired, super::SHOWN_POOLS));
        notes.extend(self.not_running.iter().map(|why| {
            format!("this plan compares only files, and assumes that every node can serve every VIP: {why}")
        }));
        let has_spread = self.after.desired.pools.values().any(|pool| pool.spread != Spread::None);
        if has_spread || self.moves.iter().any(|one| self.meets_obstacle(one)) {
            notes.extend(self.after.results.forwarding.obstacles());
        }
        if !self.changed_variables.is_empty() {
            let files =
                some(self.changed_variables.iter().map(|path| format!("`{path}`")), risks::NAMED);
            notes
                .push(format!("changes to {files} reach the nodes only when you run the playbook"));
        }
        // In git, nobody knows where the VIPs of such a pool were when it was suspended.
        let base = self.base.as_ref().map(|(base, _)| base).filter(|base| base.spares.is_none());
        for (name, pool) in
            base.iter().flat_map(|base| &base.desired.pools).filter(|(_, pool)| pool.suspend)
        {
            let now = pool.addresses.iter().find_map(|vip| self.after.ranking.declaring(*vip));
            let resumes = now
                .and_then(|now| self.after.desired.pools.get(now))
                .is_some_and(|now| !now.suspend);
            if resumes {
                notes.push(format!(
                    "pool {name} was suspended, and more of its VIPs may move than shown here: `--running` compares with \
                     the running cluster"
                ));
            }
        }
        notes
    }

    /// The pools whose clients several nodes serve, or did in the base: the owners, and who serves
    /// the clients now and before, if that differs.
    pub(crate) fn clients(&self) -> Vec<Clients<'_>> {
        let before = self.base.as_ref().map(|(base, _)| base.shares()).unwrap_or_default();
        let mut after = self.after.shares();
        let known = |pool: &PoolName| self.after.desired.pools.contains_key(pool);
        for pool in before.keys().copied().filter(|pool| known(pool)) {
            after.entry(pool).or_default();
        }
        let was_there = |pool: &PoolName| {
            self.base.as_ref().is_some_and(|(base, _)| base.desired.pools.contains_key(pool))
        };
        let clients = after.into_iter().map(|(pool, (owners, shares))| {
            let was = before.get(pool).map(|(_, shares)| shares.clone()).unwrap_or_default();
            let before = (was_there(pool) && was != shares).then_some(was);
            Clients { pool, owners, shares, before }
        });
        clients.collect()
    }

    /// `2 VIPs move, 1 is added, 3 are removed`.
    pub(crate) fn headline(&self) -> String {
        let count = |wanted: &dyn Fn(&Move, Interruption) -> bool| {
            self.moves.iter().filter(|one| wanted(one, self.interruption(one))).count()
        };
        let move_ = count(&|one, _| one.from.is_some() && one.to.is_some());
        let mut begin = count(&|_, what| what == Interruption::Begins);
        let mut end = count(&|_, what| what == Interruption::Ends);
        if let Some((base, _)) = &self.base
            && self.has_unknown_owners()
        {
            begin = self.after.vips_beyond(base).len();
            end = base.vips_beyond(&self.after).len();
        }
        let unowned = count(&|one, _| one.from.is_none() && one.to.is_none());
        let lost = count(&|_, what| what == Interruption::Unserved) - unowned;
        let mut parts = Vec::new();
        for (count, one, many) in [
            (move_, "moves", "move"),
            (begin, "is added", "are added"),
            (unowned, "is added without an owner", "are added without an owner"),
            (end, "is removed", "are removed"),
            (lost, "has no owner", "have no owner"),
        ] {
            if count > 0 {
                parts.push((count, if count == 1 { one } else { many }));
            }
        }
        let vips = match &parts[..] {
            [] if self.has_unknown_owners() => "no VIP is added or removed".to_owned(),
            [] => "no VIP moves".to_owned(),
            [(count, verb), rest @ ..] => {
                let first = format!("{} {verb}", vip::count(*count));
                rest.iter().fold(first, |text, (count, verb)| format!("{text}, {count} {verb}"))
            }
        };
        let settings = match self.settings.len() {
            changed @ 1.. if parts.is_empty() => {
                format!(", {}", phrase::count(changed, "changed setting"))
            }
            _ => String::new(),
        };
        let waits = self.waits();
        let wait = if waits.is_empty() {
            String::new()
        } else {
            format!(", once {}", waits.join(", and "))
        };
        let caveat = if self.has_unknown_owners() {
            " (owners are unknown)"
        } else if self.changes_seats() {
            " (VIPs also move if nodes join or leave)"
        } else {
            ""
        };
        format!("{vips}{settings}{wait}{caveat}")
    }

    /// The conditions under which the nodes activate the change.
    pub(crate) fn waits(&self) -> Vec<String> {
        let before = self.base.as_ref().map(|(base, _)| base.state());
        if self.has_changes() {
            waits::of(before, self.after.state(), &self.awaited, self.is_held)
        } else {
            Vec::new()
        }
    }
}

/// The nodes that serve the clients of a pool.
#[derive(Debug)]
pub(crate) struct Clients<'a> {
    /// The pool.
    pub pool: &'a PoolName,
    /// The nodes that answer for its VIPs.
    pub owners: BTreeSet<&'a NodeName>,
    shares: Shares,
    before: Option<Shares>,
}

impl Clients<'_> {
    /// The share of each node, and the shares in the base if they differ.
    pub(crate) fn serves(&self) -> String {
        let text = |shares: &Shares| {
            if shares.is_empty() {
                "each VIP's owner all clients".to_owned()
            } else {
                shares.to_string()
            }
        };
        match &self.before {
            Some(before) => format!("{}; before: {}", text(&self.shares), text(before)),
            None => text(&self.shares),
        }
    }
}

/// The interruption that clients notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Interruption {
    /// Handed over, make before break.
    None,
    /// Handed over, but no node has seen yet that the packets of open connections arrive.
    NoneExpected,
    /// Handed over, with a sign that the packets of open connections do not arrive.
    MaybeConnections,
    /// Handed over, but open connections end.
    Connections,
    /// The commit replaces all nodes that could own the VIP.
    Replaced,
    /// Served for the first time.
    Begins,
    /// Taken over from a dead node: the typical and the longest interruption.
    Takeover(Duration, Duration),
    /// No longer declared.
    Ends,
    /// Declared, but no node is eligible.
    Unserved,
}

/// The time of a push that a plan assumes for a pair whose status it lacks.
const PUSH: Duration = Duration::from_millis(150);

impl Interruption {
    /// The measured median and 99th percentile of the manual, scaled to this heartbeat. `tuned`:
    /// the failover time that the dead node reported. `wait`: for how long the pool stays with a
    /// silent owner.
    fn takeover(desired: &Desired, tuned: Option<Duration>, wait: Duration) -> Self {
        let Failover { heartbeat, profile, adapts, .. } = desired.cluster.failover;
        let is_tied = desired.quorum() * 2 == desired.nodes.len();
        let tuned = if adapts || is_tied { tuned } else { None };
        let (typical, most) = match (profile, tuned) {
            (_, None) if is_tied => (heartbeat * 6 + PUSH, heartbeat * 7 + PUSH * 2),
            (Profile::Fast, Some(time)) if is_tied => {
                (time.saturating_sub(heartbeat / 4), time + heartbeat / 2)
            }
            (Profile::Default, Some(time)) => {
                (time.saturating_sub(heartbeat / 4), time + heartbeat / 2)
            }
            (Profile::Default, None) => (heartbeat * 14 / 10, heartbeat * 22 / 10),
            (Profile::Fast, _) => (heartbeat, heartbeat * 17 / 10),
        };
        Self::Takeover(typical.max(wait), most.max(wait + heartbeat / 2))
    }
}

impl fmt::Display for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::NoneExpected => f.write_str("none expected"),
            Self::MaybeConnections => f.write_str("open connections may end"),
            Self::Connections => f.write_str("open connections end"),
            Self::Replaced => f.write_str("up to 500 ms, open connections end"),
            Self::Begins => f.write_str("none (new VIP)"),
            Self::Takeover(typical, most) => {
                write!(f, "{} ms, at most {} ms", typical.as_millis(), most.as_millis())
            }
            Self::Ends => f.write_str("permanent (removed)"),
            Self::Unserved => f.write_str("permanent (no owner)"),
        }
    }
}
