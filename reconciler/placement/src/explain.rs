//! Explains why one node owns a VIP and not another, by listing each declared node with its rank
//! and eligibility.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::eligibility::{Eligibility, Reason, eligibility};
use crate::node_eligibility::NodeEligibility;
use crate::ranking::Ranking;
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, check_failure};

/// A declared node, as a candidate for one VIP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node: NodeName,
    /// Whether the node is eligible for the VIP.
    pub eligibility: Eligibility,
    /// The node has the VIP and keeps it, because the pool is suspended.
    pub keeps: bool,
    /// The node's place in the order for the VIP; `None` for a node that can never own it.
    pub standing: Option<Position>,
}

/// The place of a node in the order for a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The node's position by `prefer` and rank, from 1.
    pub rank: usize,
    /// The pool's `prefer` names the node.
    pub preferred: bool,
    /// The node is the base owner: the owner while all nodes are alive.
    pub base: bool,
    /// The node ranks before the base owner, but already has its cap of the pool.
    pub full: bool,
}

impl Position {
    /// The node's turn to take the VIP, from 1. The base owner comes before the full nodes.
    const fn choice(self) -> usize {
        if self.base {
            1
        } else if self.full {
            self.rank + 1
        } else {
            self.rank
        }
    }
}

impl Candidate {
    /// Describes the check of `pool` that fails on the node, if any. `notes` are the node's.
    pub fn failing_check<'a>(
        &self,
        pool: &Pool,
        notes: impl IntoIterator<Item = &'a Note>,
    ) -> Option<String> {
        match &self.eligibility {
            Eligibility::No(Reason::CheckFails(check)) => {
                Some(check_failure(&pool.check_label(check), notes))
            }
            Eligibility::LastResort(check) => {
                let failure = check_failure(&pool.check_label(check), notes);
                Some(format!("{failure}; takes over only if the checks pass nowhere"))
            }
            _ => None,
        }
    }

    /// Whether the node is eligible for the VIP, at least as a spare.
    pub fn is_eligible(&self) -> bool {
        self.eligibility.is_able()
    }
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.keeps {
            f.write_str("keeps it, as the pool is suspended; ")?;
        }
        let Some(standing) = self.standing else { return self.eligibility.fmt(f) };
        if !self.is_eligible() {
            return self.eligibility.fmt(f);
        }
        match standing.choice() {
            1 => f.write_str("first choice")?,
            2 => f.write_str("second choice")?,
            3 => f.write_str("third choice")?,
            choice => write!(f, "choice {choice}")?,
        }
        if standing.preferred {
            f.write_str(" by `prefer`")?;
        }
        if matches!(self.eligibility, Eligibility::Spare | Eligibility::Finishing) {
            write!(f, "; {}", self.eligibility)?;
        }
        Ok(())
    }
}

/// The order in which candidates take a VIP.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Keeper,
    BaseOwner,
    Ranked(usize),
    Never,
}

/// All declared nodes, in the order in which they would take the VIP. Nodes that can never own it
/// come last. Empty for an index that `ranking` does not have.
pub fn explain(
    desired: &Desired,
    ranking: &Ranking,
    members: &BTreeMap<NodeName, Arc<NodeEligibility>>,
    vip: usize,
) -> Vec<Candidate> {
    let Some(ranked) = ranking.vips().get(vip) else { return Vec::new() };
    let suspended = desired.pools.get(&ranked.pool).is_some_and(|pool| pool.suspend);
    let prefer = desired.pools.get(&ranked.pool).map_or(&[][..], |pool| &pool.prefer);
    let order = ranking.order(vip);
    let base = ranking.base(vip);
    let position_of = |node: &NodeName| {
        order.iter().position(|other| ranking.nodes().get(usize::from(*other)) == Some(node))
    };
    let base_position = base.and_then(position_of);
    let mut candidates = Vec::new();
    for node in desired.nodes.keys() {
        let member = members.get(node).map(Arc::as_ref);
        let eligibility = eligibility(desired, member, node, &ranked.pool, ranked.vip);
        let keeps = suspended
            && eligibility.is_able()
            && member.is_some_and(|member| member.pinned.contains(ranked.vip));
        let standing = position_of(node).map(|position| Position {
            rank: position + 1,
            preferred: prefer.contains(node),
            base: base == Some(node),
            full: base_position.is_some_and(|base| position < base),
        });
        candidates.push(Candidate { node: node.clone(), eligibility, keeps, standing });
    }
    // The sort is stable: nodes with equal keys stay in order of their names.
    candidates.sort_by_key(|candidate| match candidate.standing {
        _ if candidate.keeps => Precedence::Keeper,
        Some(standing) if standing.base => Precedence::BaseOwner,
        Some(standing) => Precedence::Ranked(standing.rank),
        None => Precedence::Never,
    });
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{cluster, everybody, pool};
    use crate::place;

    /// `explain` and `place` agree, and each candidate comes with the reason for its place.
    #[test]
    fn first_eligible_candidate_is_owner() {
        let mut desired = cluster(&["a", "b", "c", "w=0"]);
        let mut web = pool("10.0.0.1", 12);
        web.prefer = vec!["b".parse().unwrap()];
        desired.pools.insert("web".parse().unwrap(), web);
        desired.pools.insert("db".parse().unwrap(), pool("10.0.3.1", 4));
        desired.nodes.get_mut("a").unwrap().cordon = true;
        let ranking = Ranking::new(&desired);
        let members = everybody(&desired);
        let placement = place(&desired, &ranking, &members);
        for vip in 0..ranking.vips().len() {
            let line = explain(&desired, &ranking, &members, vip);
            let first = line
                .iter()
                .find(|candidate| candidate.is_eligible())
                .map(|candidate| &candidate.node);
            assert_eq!(first, placement.owner(vip));
            assert_eq!(line.len(), 4);
        }
        let line = explain(
            &desired,
            &ranking,
            &members,
            ranking.index_of("10.0.0.1".parse().unwrap()).unwrap(),
        );
        let shown: Vec<String> =
            line.iter().map(|candidate| format!("{}: {candidate}", candidate.node)).collect();
        assert_eq!(
            shown,
            [
                "b: first choice by `prefer`",
                "a: cordoned",
                "c: third choice",
                "w: weight 0: a witness owns nothing"
            ]
        );
        // By hashlib the order for this address is a, b, c, and a already has two of the four.
        desired.nodes.get_mut("a").unwrap().cordon = false;
        let line = explain(
            &desired,
            &ranking,
            &members,
            ranking.index_of("10.0.3.1".parse().unwrap()).unwrap(),
        );
        let shown: Vec<String> =
            line.iter().map(|candidate| format!("{}: {candidate}", candidate.node)).collect();
        assert_eq!(
            shown,
            [
                "b: first choice",
                "a: second choice",
                "c: third choice",
                "w: weight 0: a witness owns nothing"
            ]
        );
    }
}
