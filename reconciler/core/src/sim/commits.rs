//! Desired states for a simulated cluster.
//!
//! In: numbers of nodes and VIPs, random numbers. Out: [`Generation`]s. Not here: when they reach a node (`world`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::flows::LINGER;
use super::random::Random;
use crate::digest::Digest;
use crate::manifest::desired::{
    Attach, Cluster, Desired, Failback, Failover, Node, Partition, PlacementMode, Pool, Profile, Spread,
};
use crate::name::{CheckName, ClusterName, NodeName, PoolName};
use crate::placement::generation::Generation;
use crate::vip::Vip;

/// The name of the node at an index: a, b, c, …
pub(super) fn name(index: usize) -> NodeName {
    static NAMES: LazyLock<Vec<NodeName>> =
        LazyLock::new(|| ('a'..='z').map(|it| NodeName::new(&it.to_string()).expect("a letter is a name")).collect());
    NAMES[index % NAMES.len()].clone()
}

/// The VIP at an index.
pub(super) fn vip(index: usize) -> Vip {
    let [high, low] = ((index + 1) as u16).to_be_bytes();
    Vip::new(IpAddr::V4(Ipv4Addr::new(10, 1, high, low))).expect("a unicast address")
}

/// The check that all pools name.
pub(super) fn service() -> CheckName {
    CheckName::new("service").expect("a name")
}

/// Fields of the pools that decide where VIPs go and stay.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Terms {
    prefer: Option<usize>,
    together: bool,
    manual: bool,
    suspend: bool,
}

impl Terms {
    fn change(&mut self, random: &mut Random, nodes: usize) {
        match random.below(4) {
            0 => self.prefer = (random.below(2) == 0).then(|| random.pick(nodes)),
            1 => self.together = !self.together,
            2 => self.manual = !self.manual,
            _ => self.suspend = !self.suspend,
        }
    }
}

/// A commit of the simulated repository.
#[derive(Debug, Clone)]
pub(super) struct Commit {
    pub declared: BTreeSet<usize>,
    pub vips: usize,
    pub failback: Duration,
    pub failover: Failover,
    /// Whether later commits change the failover too.
    pub changes_pace: bool,
    pub cordoned: BTreeSet<usize>,
    pub weights: BTreeMap<usize, u8>,
    /// One VIP in this number belongs to the `available` pool; 0 is none.
    pub available: usize,
    /// If set, a third of the other VIPs belongs to a pool that only these nodes may carry.
    pub few: Option<BTreeSet<usize>>,
    pub terms: Terms,
    pub spread: Spread,
    /// The number of the commit. It gives commits with equal contents different digests.
    pub edition: u64,
}

impl Commit {
    /// All nodes declared, all VIPs.
    pub fn first(nodes: usize, vips: usize, failover: Failover, available: usize) -> Self {
        Self {
            declared: (0..nodes).collect(),
            vips,
            failback: Duration::from_secs(2),
            failover,
            changes_pace: false,
            cordoned: BTreeSet::new(),
            weights: BTreeMap::new(),
            available,
            few: None,
            terms: Terms::default(),
            spread: Spread::None,
            edition: 0,
        }
    }

    /// Whether the VIP belongs to the `available` pool.
    pub fn is_available(&self, index: usize) -> bool {
        self.available > 0 && (index + 1).is_multiple_of(self.available)
    }

    /// The same for one of the first VIPs by its address.
    pub fn may_have_two_owners(&self, vips: usize, address: Vip) -> bool {
        (0..vips).any(|index| vip(index) == address && self.is_available(index))
    }

    /// Whether the VIP belongs to the pool that only few nodes may serve.
    fn is_of_few(&self, index: usize) -> bool {
        self.few.is_some() && !self.is_available(index) && index.is_multiple_of(3)
    }

    /// Nodes that may own the VIP when they are healthy.
    pub fn carriers(&self, index: usize) -> impl Iterator<Item = usize> {
        let few = self.few.as_ref().filter(|_| self.is_of_few(index));
        let weight = |node: &usize| self.weights.get(node).copied().unwrap_or(1);
        let could = move |node: &usize| few.is_none_or(|few| few.contains(node)) && weight(node) > 0;
        self.declared.difference(&self.cordoned).copied().filter(could)
    }

    /// The next commit: mostly a small change, sometimes other nodes.
    pub fn changed(&self, random: &mut Random, nodes: usize, vips: usize) -> Self {
        let mut next = self.clone();
        next.edition += 1;
        if self.changes_pace && random.below(2) == 0 {
            let heartbeat = Duration::from_millis([50, 100, 200][random.pick(3)]);
            let adapts = heartbeat == Failover::default().heartbeat;
            next.failover = Failover { heartbeat, profile: [Profile::Default, Profile::Fast][random.pick(2)], adapts };
            return next;
        }
        if self.few.is_some() {
            let drawn = random.below(6);
            match drawn {
                0 | 1 => next.change_few(random, nodes),
                2 => next.terms.change(random, nodes),
                _ => {}
            }
            if drawn <= 2 {
                return next;
            }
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
            3 => next.failback = Duration::from_millis(random.below(5000)),
            _ => next.change_set(random, nodes),
        }
        next
    }

    /// Changes the few nodes: one more, one less, or another one alone.
    fn change_few(&mut self, random: &mut Random, nodes: usize) {
        let (drawn, new) = (random.below(3), random.pick(nodes));
        let Some(few) = &mut self.few else { return };
        match drawn {
            0 if few.remove(&new) => {}
            0 => _ = few.insert(new),
            1 => *few = BTreeSet::from([new]),
            _ => self.replace_few(new),
        }
    }

    /// Declares this node in place of the few.
    pub fn replace_few(&mut self, new: usize) {
        let Some(few) = &mut self.few else { return };
        let old = std::mem::replace(few, BTreeSet::from([new]));
        self.declared.insert(new);
        self.declared.retain(|node| *node == new || !old.contains(node));
    }

    /// Declares one node more or less, sometimes two.
    pub fn change_set(&mut self, random: &mut Random, nodes: usize) {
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

    /// The text whose digest identifies the generation. Nodes compare these digests, so another text would change every
    /// trace. It is spelled out here, so that a renamed field or variant does not change it.
    fn canonical_text(&self) -> String {
        let profile = match self.failover.profile {
            Profile::Default => "Default",
            Profile::Fast => "Fast",
        };
        let Terms { prefer, together, manual, suspend } = self.terms;
        format!(
            "Wish {{ declared: {:?}, vips: {}, failback: {:?}, failover: Failover {{ heartbeat: {:?}, profile: {profile} }}, \
             changes_pace: {}, cordoned: {:?}, weights: {:?}, available: {}, few: {:?}, \
             terms: Terms {{ prefer: {prefer:?}, together: {together}, manual: {manual}, suspend: {suspend} }}, edition: {} }}",
            self.declared,
            self.vips,
            self.failback,
            self.failover.heartbeat,
            self.changes_pace,
            self.cordoned,
            self.weights,
            self.available,
            self.few,
            self.edition
        )
    }

    /// The generation that a node loads.
    pub fn generation(&self) -> Arc<Generation> {
        let few = BTreeMap::from([("one-of".to_owned(), "few".to_owned())]);
        let nodes: BTreeMap<NodeName, Node> = self
            .declared
            .iter()
            .map(|index| {
                let is_one = self.few.as_ref().is_some_and(|few| few.contains(index));
                let node = Node {
                    labels: if is_one { few.clone() } else { BTreeMap::new() },
                    address: SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, *index as u8 + 1)), 7847),
                    weight: self.weights.get(index).copied().unwrap_or(1),
                    cordon: self.cordoned.contains(index),
                };
                (name(*index), node)
            })
            .collect();
        let pool = |partition: Partition, selector: &BTreeMap<String, String>| Pool {
            addresses: (0..self.vips)
                .filter(|index| self.is_available(*index) == (partition == Partition::Available))
                .filter(|index| self.is_of_few(*index) != selector.is_empty())
                .map(vip)
                .collect(),
            selector: selector.clone(),
            prefer: self.terms.prefer.filter(|node| self.declared.contains(node)).map(name).into_iter().collect(),
            together: self.terms.together,
            failback: if self.terms.manual { Failback::Manual } else { Failback::After(self.failback) },
            linger: LINGER,
            partition,
            health: vec![service()],
            suspend: self.terms.suspend,
            spread: self.spread,
            attach: if self.spread == Spread::None { Attach::default() } else { Attach::Loopback },
            ..Pool::default()
        };
        let all = BTreeMap::new();
        let pools = [
            ("few", pool(Partition::Strict, &few)),
            ("relay", pool(Partition::Available, &all)),
            ("web", pool(Partition::Strict, &all)),
        ];
        let pools = pools.map(|(name, pool)| (PoolName::new(name).expect("a name"), pool));
        let desired = Desired {
            cluster: Cluster {
                name: ClusterName::new("sim").expect("a name"),
                placement: PlacementMode::Balanced,
                failover: self.failover,
                allow_empty: false,
                rollout: Default::default(),
            },
            nodes,
            pools: pools.into_iter().filter(|(_, pool)| !pool.addresses.is_empty()).collect(),
            digest: Digest::of(self.canonical_text().as_bytes()),
        };
        Arc::new(Generation::new(Arc::new(desired), format!("main@{}", self.edition)))
    }
}
