//! Desired states for a simulated cluster.
//!
//! In: numbers of nodes and VIPs, random numbers. Out: [`Generation`]s. Not here: changes of pools
//! (`pools`), when they reach a node (`world`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_manifest::desired::{
    Attach, Cluster, Desired, Failback, Failover, Node, Partition, PlacementMode, Pool, Profile,
    Rollout, Spread, TieBreaker,
};
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::revision::{CommitHash, Revision};
use rendezvip_types::vip::Vip;

use super::Options;
use super::addresses::{Identity, LINK_LOCAL, check, index_of, interface, name, vip};
use super::flows::LINGER;
use super::pools::{self, Pools, pool_name};
use super::random::Random;

/// The tie-breakers to draw from.
pub(super) const TIE_BREAKERS: [TieBreaker; 4] =
    [TieBreaker::Git, TieBreaker::Git, TieBreaker::Gateway, TieBreaker::None];

/// The revision of the commit with this number.
pub(super) fn revision(edition: u64) -> Revision {
    let mut hash = [0; 20];
    hash[..6].copy_from_slice(&edition.to_be_bytes()[2..]);
    Revision::git("main", CommitHash(hash))
}

/// The number of the commit with this hash.
pub(super) fn edition_of(hash: CommitHash) -> u64 {
    hash.0[..6].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// An endless history of commits that change pools, as runs with all faults draw them.
pub fn draw_commits(options: &Options) -> impl Iterator<Item = Arc<Generation>> {
    let mut random = Random::new(options.seed, 1);
    let mut commit = Commit { changes_pools: true, ..Commit::first(options, 0, BTreeSet::new()) };
    std::iter::repeat_with(move || {
        commit = commit.changed(&mut random, options.nodes, options.vips);
        commit.generation()
    })
}

/// A commit of the simulated repository.
#[derive(Debug, Clone)]
pub(super) struct Commit {
    pub declared: BTreeSet<usize>,
    /// The latest host in each slot, if hosts come and go.
    pub identities: BTreeMap<usize, Identity>,
    /// Whether the manifests have `nodesFrom`.
    pub has_roster: bool,
    pub placement: PlacementMode,
    /// The number of declared VIPs. The pools have the others too, for later commits.
    pub vips: usize,
    pub pools: Pools,
    /// Whether the manifests leave out the kind of active-standby pools, which 0.7.0 then takes for
    /// active-active.
    pub omits_kinds: bool,
    /// Whether later commits rename, split and merge pools, and change their rules.
    pub changes_pools: bool,
    pub failover: Failover,
    /// Whether later commits change the failover too.
    pub changes_pace: bool,
    pub tie_breaker: TieBreaker,
    /// Whether later commits change it.
    pub changes_tie_breaker: bool,
    /// Whether the nodes have `otherAddresses`.
    pub has_second_path: bool,
    /// Whether the `address` of each node is its own on the first segment.
    pub has_nodes_on_segment: bool,
    pub rollout: Rollout,
    pub cordoned: BTreeSet<usize>,
    pub weights: BTreeMap<usize, u8>,
    /// The nodes that may own the pools with a selector.
    pub few: BTreeSet<usize>,
    /// The number of the commit. It gives commits with equal contents different digests.
    pub edition: u64,
}

impl Commit {
    /// All nodes declared, all VIPs. One VIP in `available` belongs to an `available` pool; 0 is
    /// none. If there are `few` nodes, only they may own a third of the others.
    pub(crate) fn first(options: &Options, available: usize, few: BTreeSet<usize>) -> Self {
        let mut pools = Pools::new();
        for index in 0..options.vips {
            let (name, partition, selector) = match index {
                LINK_LOCAL => ("dns", Partition::Strict, BTreeMap::new()),
                _ if available > 0 && (index + 1).is_multiple_of(available) => {
                    ("relay", Partition::Available, BTreeMap::new())
                }
                _ if !few.is_empty() && index.is_multiple_of(3) => {
                    ("few", Partition::Strict, pools::few())
                }
                _ => ("web", Partition::Strict, BTreeMap::new()),
            };
            let pool = pools.entry(pool_name(name)).or_insert_with(|| Pool {
                selector,
                partition,
                failback: Failback::After(Duration::from_secs(2)),
                linger: Some(LINGER),
                health: vec![check(0)],
                spread: options.spread,
                attach: if options.spread == Spread::None {
                    Attach::default()
                } else {
                    Attach::Loopback
                },
                ..Pool::default()
            });
            pool.addresses.push(vip(index));
        }
        pools.values_mut().for_each(|pool| pool.addresses.sort_unstable());
        pools::fit_link_local(&mut pools);
        Self {
            declared: (0..options.nodes).collect(),
            identities: BTreeMap::new(),
            has_roster: false,
            placement: PlacementMode::Balanced,
            vips: options.vips,
            pools,
            omits_kinds: false,
            changes_pools: false,
            failover: options.failover,
            changes_pace: false,
            tie_breaker: options.tie_breaker.unwrap_or_default(),
            changes_tie_breaker: false,
            has_second_path: false,
            has_nodes_on_segment: false,
            rollout: Rollout::default(),
            cordoned: BTreeSet::new(),
            weights: BTreeMap::new(),
            few,
            edition: 0,
        }
    }

    /// The pool of the VIP at an index.
    pub(crate) fn pool(&self, index: usize) -> &Pool {
        self.pool_of(vip(index))
    }

    /// The pool of a VIP.
    pub(crate) fn pool_of(&self, vip: Vip) -> &Pool {
        let has = |pool: &&Pool| pool.addresses.binary_search(&vip).is_ok();
        self.pools.values().find(has).expect("each VIP has a pool")
    }

    /// The VIPs of `available` pools.
    pub(crate) fn available(&self) -> impl Iterator<Item = Vip> {
        let pools = self.pools.values().filter(|pool| pool.partition == Partition::Available);
        pools.flat_map(|pool| pool.addresses.iter().copied())
    }

    /// Nodes that may own the VIP when they are healthy.
    pub(crate) fn possible_owners(&self, index: usize) -> impl Iterator<Item = usize> {
        let is_for_all = self.pool(index).selector.is_empty();
        let weight = |node: &usize| self.weights.get(node).copied().unwrap_or(1);
        let could = move |node: &usize| (is_for_all || self.few.contains(node)) && weight(node) > 0;
        self.declared.difference(&self.cordoned).copied().filter(could)
    }

    /// The next commit, without a change yet.
    pub(crate) fn next(&self) -> Self {
        Self { edition: self.edition + 1, rollout: Rollout::default(), ..self.clone() }
    }

    /// The next commit: mostly a small change, sometimes other nodes.
    pub(crate) fn changed(&self, random: &mut Random, nodes: usize, vips: usize) -> Self {
        let mut next = self.next();
        if self.changes_tie_breaker && random.below(6) == 0 {
            next.tie_breaker = TIE_BREAKERS[random.pick(TIE_BREAKERS.len())];
            return next;
        }
        if self.changes_pace && random.below(2) == 0 {
            let heartbeat = Duration::from_millis([50, 100, 200][random.pick(3)]);
            let adapts = heartbeat == Failover::default().heartbeat && random.below(4) > 0;
            let profile = [Profile::Default, Profile::Fast][random.pick(2)];
            let patience = pools::patience(random);
            next.failover = Failover { heartbeat, profile, adapts, patience };
            return next;
        }
        if self.changes_pools && random.below(3) > 0 {
            if random.below(5) == 0 {
                next.change_few(random, nodes);
            } else {
                pools::change(&mut next.pools, random, nodes);
            }
            return next;
        }
        match random.below(6) {
            0 => next.vips = random.between(1, vips as u64) as usize,
            1 => {
                next.cordoned.clear();
                if random.below(2) == 0 && next.declared.len() > 1 {
                    next.cordoned.insert(random.pick(nodes));
                }
            }
            2 => {
                next.weights.insert(random.pick(nodes), random.below(4) as u8);
            }
            3 => {
                let after = Failback::After(Duration::from_millis(random.below(5000)));
                let pools =
                    next.pools.values_mut().filter(|pool| pool.failback != Failback::Manual);
                pools.for_each(|pool| pool.failback = after);
            }
            _ => next.change_set(random, nodes),
        }
        next
    }

    /// Changes the few nodes: one more, one less, or another one alone.
    fn change_few(&mut self, random: &mut Random, nodes: usize) {
        let drawn = random.below(3);
        let new = random.pick(nodes);
        match drawn {
            0 if self.few.remove(&new) => {}
            0 => _ = self.few.insert(new),
            1 => self.few = BTreeSet::from([new]),
            _ => self.replace_few(new),
        }
    }

    /// Declares this node in place of the few.
    pub(crate) fn replace_few(&mut self, new: usize) {
        if !self.changes_pools {
            return;
        }
        let old = std::mem::replace(&mut self.few, BTreeSet::from([new]));
        self.declared.insert(new);
        self.declared.retain(|node| *node == new || !old.contains(node));
    }

    /// Declares one node more or less, sometimes two.
    pub(crate) fn change_set(&mut self, random: &mut Random, nodes: usize) {
        let times = if random.below(4) == 0 { 2 } else { 1 };
        for _ in 0..times {
            let index = random.pick(nodes);
            if self.declared.contains(&index) {
                if self.declared.len() > 1 {
                    self.declared.remove(&index);
                }
            } else {
                self.declared.insert(index);
            }
        }
    }

    /// The name of the node at an index.
    pub(crate) fn name(&self, node: usize) -> NodeName {
        self.identities.get(&node).map_or_else(|| name(node), |identity| identity.name.clone())
    }

    pub(crate) fn address_of(&self, node: usize) -> IpAddr {
        if let Some(identity) = self.identities.get(&node) {
            identity.address()
        } else if self.has_nodes_on_segment {
            interface(node, 0).own[0]
        } else {
            Ipv4Addr::new(10, 0, 0, node as u8 + 1).into()
        }
    }

    /// The generation that a node loads.
    pub(crate) fn generation(&self) -> Arc<Generation> {
        let node = |index: &usize| {
            let mut labels = if self.few.contains(index) { pools::few() } else { BTreeMap::new() };
            labels.insert("edition".to_owned(), self.edition.to_string());
            let node = Node {
                labels,
                address: SocketAddr::new(self.address_of(*index), 7847),
                others: self
                    .has_second_path
                    .then(|| IpAddr::from([10, 9, 0, *index as u8 + 1]))
                    .into_iter()
                    .collect(),
                weight: self.weights.get(index).copied().unwrap_or(1),
                cordon: self.cordoned.contains(index),
            };
            (self.name(*index), node)
        };
        let nodes: BTreeMap<NodeName, Node> = self.declared.iter().map(node).collect();
        let mut pools = self.pools.clone();
        pools.retain(|_, pool| {
            pool.addresses.retain(|vip| index_of(*vip) < self.vips);
            pool.prefer.retain(|name| nodes.contains_key(name));
            if !pool.macs.is_empty() {
                pool.macs = pools::macs(pool);
            }
            if pool.attach != Attach::Interface {
                pool.uplink = None;
            }
            pool.services = pools::services(pool);
            !pool.addresses.is_empty()
        });
        let cluster = Cluster {
            name: ClusterName::new("sim").expect("a name"),
            placement: self.placement,
            failover: self.failover,
            tie_breaker: self.tie_breaker,
            nodes_from: self.has_roster.then(Default::default),
            status_layout: Default::default(),
            borders: Default::default(),
            allow_empty: false,
            rollout: self.rollout.clone(),
        };
        let former =
            if self.omits_kinds { pools::former_meanings(&pools) } else { BTreeMap::new() };
        Arc::new(Generation::new(
            Arc::new(Desired::new(cluster, nodes, pools).with_former(former)),
            revision(self.edition).to_string(),
        ))
    }
}
