//! Chooses the owner and the backups of each VIP among the members of a view.
//!
//! Each VIP has a succession: its base owner, then all others by rank, without a cap. The owner is
//! the first node of the succession that is fully eligible, or else the first spare. So a node that
//! dies loses only its own VIPs, and gets the same ones back. If the pool's checks fail everywhere,
//! `ifAllFail: takeOver` lets the node have it on which the fewest fail.
//!
//! In an on-demand pool, only nodes that offer the VIP count. Those that are finishing come after
//! the spares.
//!
//! In a pool with `suspend: true` the node that has a VIP keeps it while it can carry it. The
//! members report what they have.
//!
//! A pool with `together: true` has one owner: the first node that can carry all addresses. If
//! there is none, for instance because a foreign host uses one of them, the owner is the node that
//! can carry most. A spare wins only with more addresses, and of equals the first of the succession
//! wins. Addresses that this owner cannot carry have no owner: the user ruled out a second one.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::eligibility::{Tier, admit, carries, tier_by_offer};
use crate::node_eligibility::NodeEligibility;
use crate::ranking::{NOBODY, RankedPool, Ranking};
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// Number of nodes that are worked out for each VIP: the owner and two backups.
const SLOTS: usize = 3;

/// Owners by address, so that they outlive a ranking.
pub type Owners = Arc<BTreeMap<Vip, NodeName>>;

/// The owner and the backups of each VIP of a ranking.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    nodes: Arc<[NodeName]>,
    /// For each VIP, the owner and the backups as indices into `nodes`. An empty slot is
    /// [`NOBODY`].
    slots: Vec<[u16; SLOTS]>,
}

impl Placement {
    /// The owner of a VIP by its index in the ranking; `None` if no member is eligible.
    pub fn owner(&self, vip: usize) -> Option<&NodeName> {
        self.nodes.get(usize::from(self.slots.get(vip)?[0]))
    }

    /// Up to two backups, the first to take over first.
    pub fn backups(&self, vip: usize) -> impl Iterator<Item = &NodeName> {
        let slots = self.slots.get(vip).map_or(&[][..], |slots| &slots[1..]);
        slots.iter().filter_map(|node| self.nodes.get(usize::from(*node)))
    }

    /// Makes `node` the owner of a VIP. Plans use it for a VIP that runs on another node than the
    /// computed one.
    pub fn keep(&mut self, vip: usize, node: &NodeName) {
        if let Ok(index) = self.nodes.binary_search(node)
            && let Some(slots) = self.slots.get_mut(vip)
        {
            put_first(slots, index as u16);
        }
    }

    /// Takes the owner of a VIP away. Plans use it for a VIP that no node serves.
    pub fn vacate(&mut self, vip: usize) {
        if let Some(slots) = self.slots.get_mut(vip) {
            slots.rotate_right(1);
            slots[0] = NOBODY;
        }
    }

    /// Whether any VIP has an owner.
    pub fn has_owners(&self) -> bool {
        self.slots.iter().any(|slots| slots[0] != NOBODY)
    }

    /// The number of VIPs, with or without an owner.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether the placement has no VIP.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}

/// A node's report and its tier for one pool. `None` if the node is not eligible for the pool.
type Admission<'a> = Option<(&'a NodeEligibility, Tier)>;

/// Places every VIP of `ranking` on the members. `ranking` belongs to `desired`.
pub fn place(
    desired: &Desired,
    ranking: &Ranking,
    members: &BTreeMap<NodeName, Arc<NodeEligibility>>,
) -> Placement {
    let mut slots = vec![[NOBODY; SLOTS]; ranking.vips().len()];
    let members: Vec<Option<&NodeEligibility>> =
        ranking.nodes().iter().map(|node| members.get(node).map(Arc::as_ref)).collect();
    for ranked in ranking.pools() {
        let Some(pool) = desired.pools.get(&ranked.name) else { continue };
        let admissions: Vec<Admission> = desired
            .nodes
            .values()
            .zip(&members)
            .map(|(node, member)| admit(node, pool, &ranked.name, *member).ok())
            .collect();
        if ranked.together {
            place_together(pool, ranked, ranking, &admissions, &mut slots);
        } else {
            for vip in ranked.vips.clone() {
                slots[vip] = place_one(pool, ranking, vip, &admissions);
            }
        }
        if pool.suspend && !ranked.together {
            for vip in ranked.vips.clone() {
                if let Some(owner) = current_owner(pool, ranking.vips()[vip].vip, &admissions) {
                    put_first(&mut slots[vip], owner);
                }
            }
        }
    }
    Placement { nodes: ranking.shared_nodes(), slots }
}

/// The node that has a VIP of a suspended pool and can still carry it. After a partition two nodes
/// may have it: the first by name counts.
fn current_owner(pool: &Pool, vip: Vip, admissions: &[Admission]) -> Option<u16> {
    let keeps = |admission: &Admission| {
        admission.is_some_and(|(member, tier)| {
            tier_by_offer(pool, member, tier, vip).is_some_and(|tier| tier <= Tier::Spare)
                && member.pinned.contains(vip)
                && carries(pool, member, vip).is_ok()
        })
    };
    admissions.iter().position(keeps).and_then(|node| u16::try_from(node).ok())
}

/// Makes a node the owner, and the nodes before it its backups.
fn put_first(slots: &mut [u16; SLOTS], node: u16) {
    let at = slots.iter().position(|slot| *slot == node).unwrap_or(SLOTS - 1);
    slots[..=at].rotate_right(1);
    slots[0] = node;
}

fn place_one(pool: &Pool, ranking: &Ranking, vip: usize, admissions: &[Admission]) -> [u16; SLOTS] {
    let mut full = Slots::default();
    let mut spare = Slots::default();
    let mut finishing = Slots::default();
    let mut last_resorts = Vec::new();
    let address = ranking.vips()[vip].vip;
    for node in ranking.succession(vip) {
        let Some((member, tier)) = admissions.get(usize::from(node)).copied().flatten() else {
            continue;
        };
        let Some(tier) = tier_by_offer(pool, member, tier, address) else { continue };
        let slots = match tier {
            Tier::Full => &mut full,
            Tier::Spare => &mut spare,
            Tier::Finishing => &mut finishing,
            Tier::LastResort(failing) => {
                if carries(pool, member, address).is_ok() {
                    last_resorts.push((failing, node));
                }
                continue;
            }
        };
        if slots.has_room() && carries(pool, member, address).is_ok() {
            slots.push(node);
        }
        if !full.has_room() {
            break;
        }
    }
    // The sort is stable: of equals, the first of the succession wins.
    last_resorts.sort_by_key(|(failing, _)| *failing);
    for node in spare.nodes.into_iter().chain(finishing.nodes) {
        full.push(node);
    }
    for (_, node) in last_resorts {
        full.push(node);
    }
    full.nodes
}

/// A possible owner of a pool with `together: true`. The fields are compared in this order, and the
/// lowest contender wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Contender {
    failing_checks: usize,
    /// The number of the pool's addresses that the node cannot carry.
    missing_addresses: usize,
    /// False only for a node that already has VIPs of the suspended pool.
    is_newcomer: bool,
    is_spare: bool,
    /// The node's position in the succession.
    position: usize,
    node: u16,
}

fn place_together(
    pool: &Pool,
    ranked: &RankedPool,
    ranking: &Ranking,
    admissions: &[Admission],
    slots: &mut [[u16; SLOTS]],
) {
    let mut contenders = Vec::new();
    let mut perfect_contenders = 0;
    for (position, node) in ranking.succession(ranked.vips.start).enumerate() {
        let Some((member, tier)) = admissions.get(usize::from(node)).copied().flatten() else {
            continue;
        };
        let failing = if let Tier::LastResort(failing) = tier { failing } else { 0 };
        let missing_addresses =
            pool.addresses.iter().filter(|vip| carries(pool, member, **vip).is_err()).count();
        if missing_addresses < pool.addresses.len() {
            let keeps =
                pool.suspend && pool.addresses.iter().any(|vip| member.pinned.contains(*vip));
            contenders.push(Contender {
                failing_checks: failing,
                missing_addresses,
                is_newcomer: !keeps,
                is_spare: tier != Tier::Full,
                position,
                node,
            });
        }
        perfect_contenders += usize::from(missing_addresses == 0 && tier == Tier::Full);
        if perfect_contenders == SLOTS && !pool.suspend {
            break;
        }
    }
    contenders.sort_unstable();
    contenders.truncate(SLOTS);
    let Some((owner, backups)) = contenders.split_first() else { return };
    for vip in ranked.vips.clone() {
        let can_carry = |contender: &Contender| {
            let member = admissions[usize::from(contender.node)];
            contender.missing_addresses == 0
                || member.is_some_and(|(member, _)| {
                    carries(pool, member, ranking.vips()[vip].vip).is_ok()
                })
        };
        slots[vip][0] = if can_carry(owner) { owner.node } else { NOBODY };
        for (index, backup) in backups.iter().filter(|backup| can_carry(backup)).enumerate() {
            slots[vip][1 + index] = backup.node;
        }
    }
}

/// The first few nodes found.
struct Slots {
    nodes: [u16; SLOTS],
    used: usize,
}

impl Default for Slots {
    fn default() -> Self {
        Self { nodes: [NOBODY; SLOTS], used: 0 }
    }
}

impl Slots {
    fn has_room(&self) -> bool {
        self.used < SLOTS
    }

    fn push(&mut self, node: u16) {
        if node != NOBODY && self.has_room() {
            self.nodes[self.used] = node;
            self.used += 1;
        }
    }
}
