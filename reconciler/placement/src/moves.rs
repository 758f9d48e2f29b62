//! Finds the VIPs that move between two states, and the change that causes each move.
//!
//! The search for the cause begins at the two owners. Is the old one no longer eligible? Did the
//! new one become eligible? If both were eligible all along, a changed declaration put them in
//! another order.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::eligibility::{Eligibility, Reason, eligibility};
use crate::node_eligibility::NodeEligibility;
use crate::place::Placement;
use crate::ranking::Ranking;
use rendezvip_manifest::desired::{Desired, Failback, PlacementMode, Pool};
use rendezvip_types::name::{CheckName, NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// One side of a comparison.
#[derive(Debug, Clone, Copy)]
pub struct State<'a> {
    /// The desired state.
    pub desired: &'a Desired,
    /// The ranking of `desired`.
    pub ranking: &'a Ranking,
    /// The members and their eligibility.
    pub members: &'a BTreeMap<NodeName, Arc<NodeEligibility>>,
    /// The placement that follows from the other fields.
    pub placement: &'a Placement,
}

/// A VIP that gets another owner, its first one, or loses its last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The address.
    pub vip: Vip,
    /// The VIP's pool: the new one, or the old one if the VIP was removed.
    pub pool: PoolName,
    /// The owner before.
    pub from: Option<NodeName>,
    /// The owner after.
    pub to: Option<NodeName>,
    /// The cause.
    pub cause: Cause,
}

impl Move {
    /// Whether a living owner hands the VIP over. Otherwise its clients wait for a takeover, or the
    /// VIP is new or removed.
    pub fn is_planned(&self) -> bool {
        self.from.is_some() && self.to.is_some() && !matches!(self.cause, Cause::NodeGone(_))
    }
}

/// The cause of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// The pool is new.
    PoolAdded(PoolName),
    /// The pool is gone.
    PoolRemoved(PoolName),
    /// The address is new in this pool.
    AddressAdded(PoolName),
    /// The pool no longer has the address.
    AddressRemoved(PoolName),
    /// The address went from one pool to another.
    PoolChanged(PoolName, PoolName),
    /// The owner is no longer declared.
    NodeRemoved(NodeName),
    /// The owner left or died.
    NodeGone(NodeName),
    /// The owner is no longer eligible.
    Lost(NodeName, Reason),
    /// The check with this label fails on the owner.
    CheckFails(NodeName, String),
    /// The check with this label no longer fails on the new owner.
    CheckPasses(NodeName, String),
    /// The new owner still fails the check with this label, but the pool now allows that.
    CheckWaived(NodeName, String),
    /// The owner became a spare, and another node is fully eligible.
    Spare(NodeName),
    /// The new owner is newly declared.
    NodeAdded(NodeName),
    /// The new owner joined the view.
    NodeCame(NodeName),
    /// The new owner became eligible; this was the obstacle before.
    Gained(NodeName, Reason),
    /// The new owner is no longer a spare.
    NoLongerSpare(NodeName),
    /// The pool's `prefer` changed.
    PreferChanged(PoolName),
    /// The pool's `together` changed to this value.
    TogetherChanged(PoolName, bool),
    /// The Cluster's `spec.placement` changed to this mode.
    PlacementChanged(PlacementMode),
    /// The weight of a node changed from the first value to the second.
    WeightChanged(NodeName, u8, u8),
    /// The pool has other candidates, which changed the share of each.
    ShareChanged(PoolName),
    /// The pool's addresses changed, and with them the cap of each node.
    CapChanged(PoolName),
    /// The pool is no longer suspended.
    Resumed(PoolName),
    /// The pool's `failback` changed.
    FailbackChanged(PoolName),
    /// The live nodes are no majority.
    NoMajority,
    /// The new owner was already due to get the VIP.
    Due(NodeName),
    /// Both were eligible and no declaration differs: after a partition, or a rename.
    OrderChanged(PoolName),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PoolAdded(pool) => write!(f, "pool {pool} added"),
            Self::PoolRemoved(pool) => write!(f, "pool {pool} removed"),
            Self::AddressAdded(pool) => write!(f, "address added to pool {pool}"),
            Self::AddressRemoved(pool) => write!(f, "address removed from pool {pool}"),
            Self::PoolChanged(from, to) => write!(f, "address went from pool {from} to pool {to}"),
            Self::NodeRemoved(node) => write!(f, "node {node} removed"),
            Self::NodeGone(node) => write!(f, "node {node} is not there"),
            Self::Lost(node, Reason::Cordoned) => write!(f, "node {node} cordoned"),
            Self::Lost(node, Reason::Witness) => write!(f, "weight of {node} is now 0"),
            Self::Lost(node, reason) => write!(f, "node {node}: {reason}"),
            Self::Spare(node) => write!(f, "node {node} is spare for the pool"),
            Self::NodeAdded(node) => write!(f, "node {node} added"),
            Self::NodeCame(node) => write!(f, "node {node} is there"),
            Self::Gained(node, Reason::Cordoned) => write!(f, "node {node} no longer cordoned"),
            Self::Gained(node, Reason::Witness) => write!(f, "weight of {node} is no longer 0"),
            Self::Gained(node, Reason::NotSelected { .. }) => {
                write!(f, "node {node} is now selected")
            }
            Self::CheckFails(node, check) => write!(f, "node {node}: check {check} fails"),
            Self::CheckWaived(node, check) => write!(f, "node {node} need not pass check {check}"),
            Self::CheckPasses(node, check) => {
                write!(f, "check {check} of {node} passes again")
            }
            Self::Gained(node, reason) => write!(f, "no longer on node {node}: {reason}"),
            Self::NoLongerSpare(node) => write!(f, "node {node} takes the pool back"),
            Self::PreferChanged(pool) => write!(f, "prefer of pool {pool} changed"),
            Self::TogetherChanged(pool, true) => write!(f, "pool {pool} is now placed together"),
            Self::TogetherChanged(pool, false) => {
                write!(f, "pool {pool} is no longer placed together")
            }
            Self::PlacementChanged(PlacementMode::Balanced) => {
                f.write_str("placement is now balanced")
            }
            Self::PlacementChanged(PlacementMode::Rendezvous) => {
                f.write_str("placement is now rendezvous")
            }
            Self::WeightChanged(node, from, to) => {
                write!(f, "weight of {node} changed from {from} to {to}")
            }
            Self::ShareChanged(pool) => {
                write!(f, "rebalanced, because the nodes of pool {pool} changed")
            }
            Self::CapChanged(pool) => {
                write!(f, "rebalanced, because the addresses of pool {pool} changed")
            }
            Self::Resumed(pool) => write!(f, "pool {pool} is no longer suspended"),
            Self::FailbackChanged(pool) => write!(f, "failback of pool {pool} changed"),
            Self::NoMajority => f.write_str("no majority is left"),
            Self::Due(node) => write!(f, "failback to {node}, even without this change"),
            Self::OrderChanged(pool) => write!(f, "order of nodes changed in pool {pool}"),
        }
    }
}

/// Every VIP whose owner differs, including added and removed VIPs, in order of pool and address.
pub fn moves(before: State<'_>, after: State<'_>) -> Vec<Move> {
    let mut moves: Vec<Move> = Vec::new();
    for (index, ranked) in after.ranking.vips().iter().enumerate() {
        let vip = ranked.vip;
        let pool = &ranked.pool;
        let to = after.placement.owner(index);
        let old = before.ranking.index_of(vip);
        let from = old.and_then(|old| before.placement.owner(old));
        if from == to {
            continue;
        }
        let cause = match old {
            None if before.desired.pools.contains_key(pool) => Cause::AddressAdded(pool.clone()),
            None => Cause::PoolAdded(pool.clone()),
            Some(old) => {
                cause_of_move(before, after, &before.ranking.vips()[old].pool, pool, vip, from, to)
            }
        };
        moves.push(Move { vip, pool: pool.clone(), from: from.cloned(), to: to.cloned(), cause });
    }
    for (index, ranked) in before.ranking.vips().iter().enumerate() {
        let Some(from) = before.placement.owner(index) else { continue };
        if after.ranking.index_of(ranked.vip).is_none() {
            let pool = ranked.pool.clone();
            let still = after.desired.pools.contains_key(&pool);
            let cause = if still {
                Cause::AddressRemoved(pool.clone())
            } else {
                Cause::PoolRemoved(pool.clone())
            };
            moves.push(Move { vip: ranked.vip, pool, from: Some(from.clone()), to: None, cause });
        }
    }
    moves.sort_by(|a, b| (&a.pool, a.vip).cmp(&(&b.pool, b.vip)));
    moves
}

/// A node's eligibility in one state. A last resort counts as not eligible, so that the failing
/// check becomes the cause.
fn eligibility_in(state: State<'_>, pool: &PoolName, node: &NodeName, vip: Vip) -> Eligibility {
    let member = state.members.get(node).map(Arc::as_ref);
    match eligibility(state.desired, member, node, pool, vip) {
        Eligibility::LastResort(check) => Eligibility::No(Reason::CheckFails(check)),
        other => other,
    }
}

fn check_label(state: State<'_>, pool: &PoolName, check: &CheckName) -> String {
    state.desired.pools.get(pool).map_or_else(|| check.to_string(), |pool| pool.check_label(check))
}

/// The cause of the move of a VIP that both states declare.
fn cause_of_move(
    before: State<'_>,
    after: State<'_>,
    old_pool: &PoolName,
    pool: &PoolName,
    vip: Vip,
    from: Option<&NodeName>,
    to: Option<&NodeName>,
) -> Cause {
    let mut spare_cause = None;
    if let Some(node) = from {
        match eligibility_in(after, pool, node, vip) {
            Eligibility::No(_) if !after.desired.nodes.contains_key(node) => {
                return Cause::NodeRemoved(node.clone());
            }
            Eligibility::No(Reason::NotMember) => return Cause::NodeGone(node.clone()),
            Eligibility::No(Reason::CheckFails(check)) => {
                return Cause::CheckFails(node.clone(), check_label(after, pool, &check));
            }
            Eligibility::No(reason) => return Cause::Lost(node.clone(), reason),
            Eligibility::Spare | Eligibility::Finishing => {
                spare_cause = Some(Cause::Spare(node.clone()))
            }
            Eligibility::Eligible | Eligibility::LastResort(_) => {}
        }
    }
    if let Some(node) = to {
        match eligibility_in(before, old_pool, node, vip) {
            Eligibility::No(_) if !before.desired.nodes.contains_key(node) => {
                return Cause::NodeAdded(node.clone());
            }
            Eligibility::No(Reason::NotMember | Reason::EligibleForNothing) => {
                return Cause::NodeCame(node.clone());
            }
            Eligibility::No(Reason::CheckFails(check)) => {
                let label = check_label(before, old_pool, &check);
                let still_fails =
                    after.members.get(node).is_some_and(|it| it.failing.contains(&check));
                return match still_fails {
                    false => Cause::CheckPasses(node.clone(), label),
                    true if old_pool == pool => Cause::CheckWaived(node.clone(), label),
                    true => Cause::PoolChanged(old_pool.clone(), pool.clone()),
                };
            }
            Eligibility::No(reason) => return Cause::Gained(node.clone(), reason),
            Eligibility::Spare if spare_cause.is_none() => {
                spare_cause = Some(Cause::NoLongerSpare(node.clone()))
            }
            Eligibility::Spare
            | Eligibility::Finishing
            | Eligibility::Eligible
            | Eligibility::LastResort(_) => {}
        }
    }
    if let Some(cause) = spare_cause {
        return cause;
    }
    let is_renamed =
        !before.desired.pools.contains_key(pool) && !after.desired.pools.contains_key(old_pool);
    let changed = match (before.desired.pools.get(old_pool), after.desired.pools.get(pool)) {
        (Some(was), Some(is)) if old_pool == pool || is_renamed => {
            order_changed(before.desired, after.desired, pool, was, is, [from, to])
        }
        _ => Cause::OrderChanged(pool.clone()),
    };
    match changed {
        Cause::OrderChanged(_) if old_pool != pool => {
            Cause::PoolChanged(old_pool.clone(), pool.clone())
        }
        cause => cause,
    }
}

/// Both nodes were eligible before and after: which declaration put them in another order?
fn order_changed(
    before: &Desired,
    after: &Desired,
    pool: &PoolName,
    was: &Pool,
    is: &Pool,
    concerned: [Option<&NodeName>; 2],
) -> Cause {
    if was.prefer != is.prefer {
        return Cause::PreferChanged(pool.clone());
    }
    if was.together != is.together {
        return Cause::TogetherChanged(pool.clone(), is.together);
    }
    if was.suspend && !is.suspend {
        return Cause::Resumed(pool.clone());
    }
    if was.failback != is.failback && was.failback == Failback::Manual {
        return Cause::FailbackChanged(pool.clone());
    }
    if before.cluster.placement != after.cluster.placement {
        return Cause::PlacementChanged(after.cluster.placement);
    }
    // A changed weight of the old or the new owner is the most direct cause.
    if let Some(cause) =
        concerned.into_iter().flatten().find_map(|node| weight_change(before, after, node))
    {
        return cause;
    }
    let selected = selected_nodes(after, is);
    if selected_nodes(before, was) != selected {
        return Cause::ShareChanged(pool.clone());
    }
    if let Some(cause) = selected.into_iter().find_map(|node| weight_change(before, after, node)) {
        return cause;
    }
    if was.addresses != is.addresses {
        Cause::CapChanged(pool.clone())
    } else {
        Cause::OrderChanged(pool.clone())
    }
}

fn weight_change(before: &Desired, after: &Desired, node: &NodeName) -> Option<Cause> {
    let old = before.nodes.get(node)?.weight;
    let new = after.nodes.get(node)?.weight;
    if old == new { None } else { Some(Cause::WeightChanged(node.clone(), old, new)) }
}

/// The nodes among which a pool is shared.
fn selected_nodes<'a>(desired: &'a Desired, pool: &Pool) -> Vec<&'a NodeName> {
    let selected = desired.nodes.iter().filter(|(_, node)| node.weight > 0 && pool.selects(node));
    selected.map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Members, cluster, everybody, pool};
    use crate::place;

    fn lab() -> Desired {
        let mut desired = cluster(&["a", "b", "c", "w=0"]);
        desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 24));
        desired.pools.insert("db".parse().unwrap(), pool("10.0.1.1", 6));
        desired
    }

    fn between(before: (&Desired, &Members), after: (&Desired, &Members)) -> Vec<Move> {
        let rankings = (Ranking::new(before.0), Ranking::new(after.0));
        let placements =
            (place(before.0, &rankings.0, before.1), place(after.0, &rankings.1, after.1));
        let before = State {
            desired: before.0,
            ranking: &rankings.0,
            members: before.1,
            placement: &placements.0,
        };
        moves(
            before,
            State {
                desired: after.0,
                ranking: &rankings.1,
                members: after.1,
                placement: &placements.1,
            },
        )
    }

    /// The causes of the moves that a change of the lab makes, each once, in order.
    fn causes(change: impl FnOnce(&mut Desired, &mut Members)) -> Vec<String> {
        let before = lab();
        let mut after = lab();
        let mut members = everybody(&before);
        change(&mut after, &mut members);
        for (node, member) in everybody(&after) {
            if !before.nodes.contains_key(&node) {
                members.insert(node, member);
            }
        }
        causes_of(&between((&before, &everybody(&before)), (&after, &members)))
    }

    fn causes_of(moves: &[Move]) -> Vec<String> {
        let mut causes: Vec<String> = moves.iter().map(|m| m.cause.to_string()).collect();
        causes.sort();
        causes.dedup();
        causes
    }

    fn name(text: &str) -> NodeName {
        text.parse().unwrap()
    }

    #[test]
    fn no_change_moves_nothing() {
        assert_eq!(causes(|_, _| {}), [""; 0]);
    }

    /// The rename alone moves nothing.
    #[test]
    fn renamed_pool_keeps_the_cause() {
        let renamed = |prefer: Vec<NodeName>| {
            causes(|after, _| {
                let mut pool = after.pools.remove("web").unwrap();
                pool.prefer = prefer;
                after.pools.insert("www".parse().unwrap(), pool);
            })
        };
        assert_eq!(renamed(Vec::new()), [""; 0]);
        assert_eq!(renamed(vec![name("c")]), ["prefer of pool www changed"]);
    }

    #[test]
    fn every_move_names_its_cause() {
        assert_eq!(causes(|_, members| drop(members.remove("b"))), ["node b is not there"]);
        assert_eq!(
            causes(|after, _| after.nodes.get_mut("b").unwrap().cordon = true),
            ["node b cordoned"]
        );
        assert_eq!(causes(|after, _| drop(after.pools.remove("db"))), ["pool db removed"]);
        assert_eq!(
            causes(|after, _| drop(
                after.pools.insert("mail".parse().unwrap(), pool("10.0.2.1", 3))
            )),
            ["pool mail added"]
        );
        assert_eq!(
            causes(|after, _| after.pools.get_mut("web").unwrap().prefer = vec![name("c")]),
            ["prefer of pool web changed"]
        );
        assert_eq!(
            causes(|after, _| after.pools.get_mut("web").unwrap().together = true),
            ["pool web is now placed together"]
        );
        assert_eq!(
            causes(|after, _| after.pools.get_mut("db").unwrap().addresses.truncate(5)),
            ["address removed from pool db"]
        );
        assert_eq!(
            causes(|after, members| {
                let member = Arc::make_mut(members.get_mut("b").unwrap());
                member.failing.insert("https".parse().unwrap());
                after.pools.get_mut("web").unwrap().health = vec!["https".parse().unwrap()];
            }),
            ["node b: check https fails"]
        );
        assert_eq!(
            causes(|_, members| {
                Arc::make_mut(members.get_mut("b").unwrap()).spare.insert("web".parse().unwrap());
            }),
            ["node b is spare for the pool"]
        );
        assert_eq!(
            causes(|after, _| {
                after.pools.get_mut("db").unwrap().selector.insert("rack".into(), "r1".into());
                after.nodes.get_mut("a").unwrap().labels.insert("rack".into(), "r1".into());
            }),
            [
                "node b: not selected: label rack=r1 wanted",
                "node c: not selected: label rack=r1 wanted"
            ]
        );
    }

    #[test]
    fn new_node_or_weight_is_named() {
        let removed = causes(|after, members| {
            after.nodes.remove("b");
            members.remove("b");
        });
        assert!(removed.contains(&"node b removed".to_owned()), "{removed:?}");
        let added = causes(|after, _| {
            let node = after.nodes["a"].clone();
            after.nodes.insert(name("d"), node);
        });
        assert!(added.contains(&"node d added".to_owned()), "{added:?}");
        let heavier = causes(|after, _| after.nodes.get_mut("a").unwrap().weight = 3);
        assert!(heavier.contains(&"weight of a changed from 1 to 3".to_owned()), "{heavier:?}");
        let witness = causes(|after, _| after.nodes.get_mut("a").unwrap().weight = 0);
        assert!(witness.contains(&"weight of a is now 0".to_owned()), "{witness:?}");
        let no_witness = causes(|after, _| after.nodes.get_mut("w").unwrap().weight = 1);
        assert!(no_witness.contains(&"weight of w is no longer 0".to_owned()), "{no_witness:?}");
    }

    #[test]
    fn returning_vip_names_former_obstacle() {
        let desired = lab();
        let mut without = everybody(&desired);
        without.remove("b");
        let back = between((&desired, &without), (&desired, &everybody(&desired)));
        assert_eq!(causes_of(&back), ["node b is there"]);
        assert!(back.iter().all(Move::is_planned));
        let gone = between((&desired, &everybody(&desired)), (&desired, &without));
        assert!(!gone.is_empty() && !gone.iter().any(Move::is_planned));

        let mut cordoned = lab();
        cordoned.nodes.get_mut("b").unwrap().cordon = true;
        let moves = between((&cordoned, &everybody(&cordoned)), (&desired, &everybody(&desired)));
        assert_eq!(causes_of(&moves), ["node b no longer cordoned"]);
    }

    #[test]
    fn renamed_pool_moves_nothing() {
        let before = lab();
        let mut after = lab();
        let web = after.pools.remove("web").unwrap();
        after.pools.insert("www".parse().unwrap(), web);
        assert_eq!(between((&before, &everybody(&before)), (&after, &everybody(&after))), []);
    }

    #[test]
    fn moves_are_sorted() {
        let desired = lab();
        let nobody = Members::new();
        let moves = between((&desired, &everybody(&desired)), (&desired, &nobody));
        let listed: Vec<(PoolName, Vip)> = moves.iter().map(|m| (m.pool.clone(), m.vip)).collect();
        let mut sorted = listed.clone();
        sorted.sort();
        assert_eq!(listed, sorted);
        assert_eq!(listed.len(), 30);
        assert!(moves.iter().all(|m| m.to.is_none()));
    }
}
