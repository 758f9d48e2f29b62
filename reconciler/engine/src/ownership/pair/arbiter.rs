//! The rule that decides which node of a pair keeps an `available` VIP.
//!
//! Both nodes apply it to the same facts, so at most one of them gives way. `precedence` takes
//! the facts from beacons, and `meeting` from heartbeats.
//!
//! The rule is part of the protocol. A change needs a new level, or both nodes of a pair could
//! give way during an upgrade.

use std::cmp::{Ordering, Reverse};

use rendezvip_manifest::desired::Pool;
use rendezvip_placement::is_healthier;
use rendezvip_wire::beacon::Seniority;

/// One node of the pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Me,
    Peer,
}

/// The facts about one node, from the most important to the least. A fact that the nodes have not
/// exchanged must be equal for both.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contender {
    /// The number of the pool's checks that fail on the node.
    pub failing_checks: usize,
    pub serves: bool,
    /// The node will not give way: it has won the tie or borrowed a vote, or its peer answers no
    /// ping.
    pub insists: bool,
    /// How likely it is that clients have reached the node while the two were apart.
    pub seniority: Seniority,
    /// The node had the VIP before the two parted.
    pub is_incumbent: bool,
    pub is_first_by_name: bool,
}

impl Contender {
    /// The rank among equally healthy nodes. Only a node that serves has one.
    fn rank(self) -> Option<impl Ord> {
        // The first variant of `Seniority` is the highest.
        let seniority = Reverse(self.seniority);
        self.serves.then_some((self.insists, seniority, self.is_incumbent, self.is_first_by_name))
    }
}

/// The node that keeps a VIP of this pool. `None` leaves the choice to the usual placement.
pub(super) fn keeper(pool: &Pool, me: Contender, peer: Contender) -> Option<Side> {
    if is_healthier(pool, me.failing_checks, peer.failing_checks) {
        return Some(Side::Me);
    }
    if is_healthier(pool, peer.failing_checks, me.failing_checks) {
        return Some(Side::Peer);
    }
    match me.rank().cmp(&peer.rank()) {
        Ordering::Greater => Some(Side::Me),
        Ordering::Less => Some(Side::Peer),
        Ordering::Equal => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_manifest::desired::IfAllFail;

    const BEST: Contender = Contender {
        failing_checks: 0,
        serves: true,
        insists: true,
        seniority: Seniority::Steady,
        is_incumbent: true,
        is_first_by_name: true,
    };

    /// One node has a single flaw, and the other has all the less important ones.
    #[test]
    fn first_difference_decides_on_both_nodes() {
        let flaws: [fn(&mut Contender); 6] = [
            |node| node.failing_checks = 1,
            |node| node.serves = false,
            |node| node.insists = false,
            |node| node.seniority = Seniority::LinkReturned,
            |node| node.is_incumbent = false,
            |node| node.is_first_by_name = false,
        ];
        for (index, flaw) in flaws.iter().enumerate() {
            let mut weaker = BEST;
            flaw(&mut weaker);
            let mut stronger = BEST;
            for lesser_flaw in &flaws[index + 1..] {
                lesser_flaw(&mut stronger);
            }
            assert_eq!(keeper(&Pool::default(), stronger, weaker), Some(Side::Me), "{index}");
            assert_eq!(keeper(&Pool::default(), weaker, stronger), Some(Side::Peer), "{index}");
        }
    }

    #[test]
    fn unserved_vip_has_no_keeper() {
        let senior = Contender { serves: false, ..BEST };
        let junior = Contender { seniority: Seniority::Unreached, ..senior };
        assert_eq!(keeper(&Pool::default(), senior, junior), None);
    }

    #[test]
    fn only_take_over_counts_failing_checks() {
        let [me, peer] = [1, 2].map(|failing_checks| Contender { failing_checks, ..BEST });
        for (if_all_fail, side) in [(IfAllFail::Keep, None), (IfAllFail::TakeOver, Some(Side::Me))]
        {
            assert_eq!(keeper(&Pool { if_all_fail, ..Pool::default() }, me, peer), side);
        }
    }
}
