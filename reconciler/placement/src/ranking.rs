//! Computes, once per generation, the order in which nodes take each VIP, and its *base owner*: the
//! owner while all nodes are alive. That is the first node of the order, unless balanced placement
//! passes over nodes that have reached their [`cap`].
//!
//! A pool's *candidates* are the declared nodes of weight > 0 that it selects, cordoned or not. Its
//! ranking depends only on these and on its own addresses, `prefer` and `together`. So a change of
//! one pool affects no other.
//!
//! Only the first [`HEAD`] nodes of each order are sorted at first. Placement needs more only while
//! many nodes are away; then the rest is sorted once, on demand.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use crate::hash::{Hash, Score};
use rendezvip_manifest::desired::{Desired, PlacementMode, Pool};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// Number of nodes of each order that are sorted at first.
const HEAD: usize = 6;

/// Stands for "no node" among node indices.
pub(super) const NOBODY: u16 = u16::MAX;

/// Orders and base owners of every VIP of a generation.
#[derive(Debug, Clone)]
pub struct Ranking {
    nodes: Arc<[NodeName]>,
    pools: Vec<RankedPool>,
    vips: Vec<RankedVip>,
    orders: Vec<VipOrder>,
    /// Ascending. The engine looks up every VIP several times in each view, and most pools are a
    /// few ranges.
    by_address: Vec<AddressRun>,
}

/// VIPs with consecutive addresses and indices.
#[derive(Debug, Clone)]
struct AddressRun {
    /// The [`number`] of the first address.
    first: u128,
    /// Indices into `vips`.
    vips: std::ops::Range<usize>,
}

/// A number for each VIP. Those of IPv4 are the mapped addresses, which cannot be VIPs themselves.
const fn number(vip: Vip) -> u128 {
    match vip.address() {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

fn runs(vips: &[RankedVip]) -> Vec<AddressRun> {
    let mut runs: Vec<AddressRun> = Vec::new();
    for run in vips.chunk_by(|one, next| number(one.vip) + 1 == number(next.vip)) {
        let start = runs.last().map_or(0, |last| last.vips.end);
        runs.push(AddressRun { first: number(run[0].vip), vips: start..start + run.len() });
    }
    runs.sort_unstable_by_key(|run| run.first);
    runs
}

/// A VIP and the pool that declares it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RankedVip {
    /// The pool.
    pub pool: PoolName,
    /// The address.
    pub vip: Vip,
}

#[derive(Debug, Clone)]
pub(super) struct RankedPool {
    pub(super) name: PoolName,
    /// Indices into `vips`.
    pub(super) vips: std::ops::Range<usize>,
    pub(super) together: bool,
    /// The node index and the weight of each candidate.
    candidates: Vec<(u16, u8)>,
    prefer: Vec<u16>,
    /// Whether the candidates differ in weight.
    weighted: bool,
}

/// Buffers that are reused from VIP to VIP.
#[derive(Default)]
struct Scratch {
    hashes: Vec<(Hash, u8, u16)>,
    best: Vec<(Score, u16)>,
}

/// The candidates for one VIP, or for all VIPs of a pool that is `together`.
#[derive(Debug, Clone)]
struct VipOrder {
    /// The index of the base owner, or [`NOBODY`] if the pool has no candidate.
    base: u16,
    /// The first candidates, padded with [`NOBODY`].
    head: [u16; HEAD],
    /// All candidates, sorted on first use.
    whole: OnceLock<Box<[u16]>>,
}

/// Maximum number of a pool's VIPs that have a node as their base owner: 1.25 times its share,
/// rounded up. `total` is the weight of all candidates.
pub(crate) fn cap(vips: usize, weight: u8, total: u64) -> u64 {
    (5 * vips as u64 * u64::from(weight)).div_ceil(4 * total.max(1))
}

impl Ranking {
    /// Ranks every VIP. This takes a SHA-256 per VIP and candidate: up to a second for 10,000 VIPs
    /// on 100 nodes. So the daemon does it when it loads a generation, and not in a step of the
    /// engine.
    pub fn new(desired: &Desired) -> Self {
        // An index has 16 bits, and one value means "no node". No segment has more nodes.
        let nodes: Arc<[NodeName]> =
            desired.nodes.keys().take(usize::from(NOBODY)).cloned().collect();
        let mut ranking = Self {
            nodes,
            pools: Vec::new(),
            vips: Vec::new(),
            orders: Vec::new(),
            by_address: Vec::new(),
        };
        for (name, pool) in &desired.pools {
            let from = ranking.vips.len();
            ranking.vips.extend(
                pool.addresses.iter().map(|vip| RankedVip { pool: name.clone(), vip: *vip }),
            );
            let ranked =
                RankedPool::new(desired, &ranking.nodes, name, pool, from..ranking.vips.len());
            let method = desired.cluster.placement;
            let orders = if pool.together && !pool.addresses.is_empty() {
                // All addresses share the order that the pool's name gives.
                let shared = ranked.orders(&ranking.nodes, &[name.to_string()], method).remove(0);
                vec![shared; pool.addresses.len()]
            } else {
                let hash_keys: Vec<String> = pool.addresses.iter().map(Vip::to_string).collect();
                ranked.orders(&ranking.nodes, &hash_keys, method)
            };
            ranking.orders.extend(orders);
            ranking.pools.push(ranked);
        }
        ranking.by_address = runs(&ranking.vips);
        ranking
    }

    /// Every VIP, in order of pool name and address. All other methods use its index in this order.
    pub fn vips(&self) -> &[RankedVip] {
        &self.vips
    }

    /// Every declared node, in order of name. All other methods use its index in this order.
    pub fn nodes(&self) -> &[NodeName] {
        &self.nodes
    }

    /// The index of a VIP.
    pub fn index_of(&self, vip: Vip) -> Option<usize> {
        let number = number(vip);
        let run = &self.by_address
            [self.by_address.partition_point(|run| run.first <= number).checked_sub(1)?];
        run.vips.clone().nth(usize::try_from(number - run.first).ok()?)
    }

    /// The pool that declares a VIP.
    pub fn declaring(&self, vip: Vip) -> Option<&PoolName> {
        Some(&self.vips[self.index_of(vip)?].pool)
    }

    /// The base owner of a VIP: its owner while all nodes are alive.
    pub fn base(&self, vip: usize) -> Option<&NodeName> {
        self.nodes.get(usize::from(self.orders.get(vip)?.base))
    }

    /// The candidates of a VIP in their order: `prefer` first, then by score. Empty for an unknown
    /// VIP.
    pub(crate) fn order(&self, vip: usize) -> &[u16] {
        let Some(vip_order) = self.orders.get(vip) else { return &[] };
        let pool = self.pool_of(vip);
        if pool.candidates.len() <= HEAD {
            return &vip_order.head[..pool.candidates.len()];
        }
        vip_order.whole.get_or_init(|| {
            let hash_key =
                if pool.together { pool.name.to_string() } else { self.vips[vip].vip.to_string() };
            pool.order(&self.nodes, &hash_key).into()
        })
    }

    /// The candidates of a VIP in the order in which they would take it: the base owner, then by
    /// rank.
    pub fn succession(&self, vip: usize) -> impl Iterator<Item = u16> + '_ {
        let vip_order = self.orders.get(vip);
        let base = vip_order.map(|vip_order| vip_order.base).filter(|base| *base != NOBODY);
        let head = vip_order.map_or(&[][..], |vip_order| &vip_order.head);
        let head = &head[..head.iter().take_while(|node| **node != NOBODY).count()];
        // The whole order is sorted only if an iteration goes beyond the head.
        let tail = (HEAD..).map_while(move |at| {
            if head.len() == HEAD { self.order(vip).get(at).copied() } else { None }
        });
        base.into_iter()
            .chain(head.iter().copied().chain(tail).filter(move |node| Some(*node) != base))
    }

    pub(super) fn pools(&self) -> &[RankedPool] {
        &self.pools
    }

    pub(super) fn shared_nodes(&self) -> Arc<[NodeName]> {
        Arc::clone(&self.nodes)
    }

    fn pool_of(&self, vip: usize) -> &RankedPool {
        &self.pools[self.pools.partition_point(|pool| pool.vips.end <= vip)]
    }
}

impl RankedPool {
    fn new(
        desired: &Desired,
        nodes: &[NodeName],
        name: &PoolName,
        pool: &Pool,
        vips: std::ops::Range<usize>,
    ) -> Self {
        let candidates: Vec<(u16, u8)> = (0..)
            .zip(desired.nodes.values().take(nodes.len()))
            .filter(|(_, node)| node.weight > 0 && pool.selects(node))
            .map(|(index, node)| (index, node.weight))
            .collect();
        let mut prefer: Vec<u16> = Vec::new();
        for node in &pool.prefer {
            let found = nodes.binary_search(node).ok().map(|index| index as u16);
            if let Some(index) =
                found.filter(|index| candidates.iter().any(|(node, _)| node == index))
                && !prefer.contains(&index)
            {
                prefer.push(index);
            }
        }
        let weighted = candidates.windows(2).any(|pair| pair[0].1 != pair[1].1);
        Self { name: name.clone(), vips, together: pool.together, candidates, prefer, weighted }
    }

    fn score(&self, hash: Hash, weight: u8) -> Score {
        if self.weighted { Score::new(hash, weight) } else { Score::unweighted(hash) }
    }

    /// All candidates in order.
    fn order(&self, nodes: &[NodeName], hash_key: &str) -> Vec<u16> {
        let mut scores: Vec<(Score, u16)> = self
            .candidates
            .iter()
            .map(|(node, weight)| {
                (self.score(Hash::of(nodes[usize::from(*node)].as_str(), hash_key), *weight), *node)
            })
            .collect();
        scores.sort_unstable();
        let rest =
            scores.into_iter().map(|(_, node)| node).filter(|node| !self.prefer.contains(node));
        self.prefer.iter().copied().chain(rest).collect()
    }

    /// The head of the order of the candidates, and the best score of all.
    fn head(
        &self,
        nodes: &[NodeName],
        hash_key: &str,
        scratch: &mut Scratch,
    ) -> ([u16; HEAD], Option<Score>) {
        scratch.hashes.clear();
        for (node, weight) in &self.candidates {
            scratch.hashes.push((
                Hash::of(nodes[usize::from(*node)].as_str(), hash_key),
                *weight,
                *node,
            ));
        }
        let wanted = HEAD + self.prefer.len();
        // With weights a score takes as long as ten hashes. A rough estimate finds the likely head
        // first, so that the other candidates need no exact score.
        if self.weighted && scratch.hashes.len() > wanted {
            scratch.hashes.select_nth_unstable_by_key(wanted - 1, |(hash, weight, _)| {
                hash.0[0] / u64::from(*weight)
            });
        }
        let best = &mut scratch.best;
        best.clear();
        for (hash, weight, node) in &scratch.hashes {
            if best.len() == wanted {
                let worst = best[wanted - 1].0;
                if self.weighted && worst.surely_below(*hash, *weight) {
                    continue;
                }
                if (self.score(*hash, *weight), *node) >= best[wanted - 1] {
                    continue;
                }
                best.pop();
            }
            let entry = (self.score(*hash, *weight), *node);
            best.insert(best.partition_point(|other| *other < entry), entry);
        }
        let mut head = [NOBODY; HEAD];
        let rest = best.iter().map(|(_, node)| *node).filter(|node| !self.prefer.contains(node));
        for (slot, node) in head.iter_mut().zip(self.prefer.iter().copied().chain(rest)) {
            *slot = node;
        }
        (head, best.first().map(|(score, _)| *score))
    }

    /// The candidates and the base owner for each hash key: a VIP as text, or the name of a pool
    /// that is `together`.
    fn orders(
        &self,
        nodes: &[NodeName],
        hash_keys: &[String],
        mode: PlacementMode,
    ) -> Vec<VipOrder> {
        let mut scratch = Scratch::default();
        let heads: Vec<_> =
            hash_keys.iter().map(|hash_key| self.head(nodes, hash_key, &mut scratch)).collect();
        let mut orders: Vec<VipOrder> = heads
            .iter()
            .map(|(head, _)| VipOrder { base: head[0], head: *head, whole: OnceLock::new() })
            .collect();
        // `prefer` goes before the cap, and a pool that is `together` has no cap.
        if mode == PlacementMode::Rendezvous || !self.prefer.is_empty() || self.together {
            return orders;
        }
        let total = self.candidates.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let mut room = vec![0; nodes.len()];
        for (node, weight) in &self.candidates {
            room[usize::from(*node)] = cap(hash_keys.len(), *weight, total);
        }
        // The VIP with the best score chooses first. Each takes its first candidate that is below
        // its cap.
        let mut by_best_score: Vec<(Score, usize)> =
            heads.iter().enumerate().filter_map(|(at, (_, best))| Some(((*best)?, at))).collect();
        by_best_score.sort_unstable();
        for (_, at) in by_best_score {
            let vip_order = &mut orders[at];
            let known = &vip_order.head[..self.candidates.len().min(HEAD)];
            let free = |node: &&u16| room[usize::from(**node)] > 0;
            let found = match known.iter().find(free) {
                None if self.candidates.len() > HEAD => vip_order
                    .whole
                    .get_or_init(|| self.order(nodes, &hash_keys[at]).into())
                    .iter()
                    .find(free),
                found => found,
            };
            vip_order.base = *found.unwrap_or(&vip_order.base);
            if let Some(room) = room.get_mut(usize::from(vip_order.base)) {
                *room = room.saturating_sub(1);
            }
        }
        orders
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pools that adjoin, interleave and have gaps, in both families.
    #[test]
    fn each_address_has_its_index() {
        let vip = |text: &str| text.parse::<Vip>().unwrap();
        let mut desired = crate::fixture::cluster(&["a"]);
        let pools = [
            ("a", "10.0.0.5 10.0.0.6 10.0.0.9 ::a00:7 fd00::2"),
            ("b", "10.0.0.2 10.0.0.3 10.0.0.4"),
            ("c", "10.0.0.8 fd00::1"),
            ("d", "fd00::3"),
        ];
        for (name, addresses) in pools {
            let pool =
                Pool { addresses: addresses.split(' ').map(vip).collect(), ..Pool::default() };
            desired.pools.insert(name.parse().unwrap(), pool);
        }
        let ranking = Ranking::new(&desired);
        for (index, ranked) in ranking.vips().iter().enumerate() {
            assert_eq!(ranking.index_of(ranked.vip), Some(index));
        }
        for other in ["10.0.0.1", "10.0.0.7", "10.0.0.10", "::a00:5", "fd00::4", "fd01::"] {
            assert_eq!(ranking.index_of(vip(other)), None, "{other}");
        }
    }
}
