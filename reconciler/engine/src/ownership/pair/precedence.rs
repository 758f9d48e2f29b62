//! Decides which VIPs a node leaves to a peer whose beacons arrive, although its heartbeats do not.
//!
//! The `arbiter` names the keeper. This file adds the conditions under which it is safe to give
//! way. In doubt, a node serves.

use std::collections::{BTreeMap, BTreeSet};

use super::arbiter::{self, Contender, Side};
use super::beacons::BeaconSender;
use super::facts::PairFacts;
use crate::ownership::vips::{Attachment, Vips};
use rendezvip_manifest::desired::Pool;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{interface_for, is_healthier};
use rendezvip_types::vip::Vip;
use rendezvip_wire::beacon::{Pings, Seniority, Served};

/// Whether the peer serves all VIPs of a pool, and fewer of its checks fail there than here.
pub(super) fn is_pool_better_with(
    peer: &BeaconSender,
    host: &NodeEligibility,
    pool: &Pool,
) -> bool {
    let failing_here = host.failing_checks(pool);
    peer.pings() == Pings::Answered
        && pool.addresses.iter().all(|&vip| {
            let theirs =
                interface_for(pool, host, vip).and_then(|interface| peer.serves(interface, vip));
            theirs.is_some_and(|theirs| {
                is_healthier(pool, theirs.failing_checks.into(), failing_here)
            })
        })
}

/// The facts about both nodes.
pub(super) struct Precedence<'a> {
    pub facts: PairFacts<'a>,
    pub vips: &'a Vips,
    pub seniority: Seniority,
    pub peer: &'a BeaconSender,
}

impl Precedence<'_> {
    /// The VIPs among `wanted` that this node must not start, or must stop.
    pub(crate) fn left_to_peer(
        &self,
        generation: &Generation,
        wanted: &BTreeMap<Vip, Attachment>,
        own_report: impl Fn(Vip) -> Served,
    ) -> BTreeSet<Vip> {
        let mut left = BTreeSet::new();
        // Clients may not reach a peer that answers no ping.
        if self.peer.pings() == Pings::Unanswered {
            return left;
        }
        for pool in generation.desired.pools.values() {
            let mut of_pool = Vec::new();
            let mut keeps_some = false;
            for &vip in &pool.addresses {
                let Some(attachment) = wanted.get(&vip) else { continue };
                match self.peer.serves(&attachment.interface, vip) {
                    Some(theirs) if self.gives_way(pool, vip, own_report(vip), theirs) => {
                        of_pool.push(vip);
                    }
                    _ => keeps_some = true,
                }
            }
            if !(pool.together && keeps_some) {
                left.extend(of_pool);
            }
        }
        left
    }

    /// Whether this node leaves a VIP to the peer, which serves it.
    fn gives_way(&self, pool: &Pool, vip: Vip, ours: Served, theirs: Served) -> bool {
        let PairFacts { me, partner, has_won, .. } = self.facts;
        let serves = self.vips.serves(vip);
        // The winner of a tie stops a VIP only through its view. Any other node waits until the
        // peer knows of the second owner, so that the peer announces the VIP afterwards.
        if serves && (has_won || !self.peer.is_ready_to_decide()) {
            return false;
        }
        let own = Contender {
            failing_checks: ours.failing_checks.into(),
            serves,
            insists: has_won,
            seniority: self.seniority,
            is_incumbent: ours.is_assigned,
            is_first_by_name: partner.is_some_and(|partner| me < partner),
        };
        let sender = self.peer.sender;
        let peer = Contender {
            failing_checks: theirs.failing_checks.into(),
            serves: true,
            insists: sender.has_won || sender.pings == Pings::Unanswered,
            seniority: sender.seniority,
            is_incumbent: theirs.is_assigned,
            is_first_by_name: partner.is_some_and(|partner| partner < me),
        };
        arbiter::keeper(pool, own, peer) == Some(Side::Peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ownership::fixture::{ME, PEER, TwoNodes};
    use crate::ownership::pair::beacons::Beacons;
    use crate::ownership::pair::fixture::{TAKEN, apart, exchange};

    /// The number of VIPs that a node leaves to its peer. It wants both, and has `started` some.
    fn left(nodes: &TwoNodes, facts: PairFacts<'_>, beacons: &Beacons, started: &[usize]) -> usize {
        let both = nodes.serving(&[0, 1]);
        let wanted =
            both.served().map(|(vip, serving)| (vip, serving.attachment.clone())).collect();
        let vips = &nodes.serving(started);
        let peer = beacons.peer().unwrap();
        let precedence = Precedence { facts, vips, seniority: Seniority::Steady, peer };
        precedence.left_to_peer(&nodes.generation, &wanted, |_| TAKEN).len()
    }

    #[test]
    fn one_of_two_equals_gives_way() {
        let nodes = TwoNodes::new("");
        let [first, second] = exchange(&nodes, &nodes.pool().addresses, 200, true);
        assert_eq!(left(&nodes, apart(&nodes, ME, 200), &first, &[0, 1]), 0);
        assert_eq!(left(&nodes, apart(&nodes, PEER, 200), &second, &[0, 1]), 2);
        let winner = PairFacts { has_won: true, ..apart(&nodes, PEER, 200) };
        assert_eq!(left(&nodes, winner, &second, &[0, 1]), 0);
    }

    #[test]
    fn first_beacon_only_prevents_starts() {
        let nodes = TwoNodes::new("");
        let [_, second] = exchange(&nodes, &nodes.pool().addresses, 0, true);
        assert_eq!(left(&nodes, apart(&nodes, PEER, 0), &second, &[]), 2);
        assert_eq!(left(&nodes, apart(&nodes, PEER, 0), &second, &[0, 1]), 0);
    }

    #[test]
    fn peer_without_pings_gets_nothing() {
        let nodes = TwoNodes::new("");
        let [_, second] = exchange(&nodes, &nodes.pool().addresses, 200, false);
        assert_eq!(left(&nodes, apart(&nodes, PEER, 200), &second, &[]), 0);
    }

    #[test]
    fn pool_with_together_is_not_split() {
        for (fields, expected) in [("", 1), ("together: true", 0)] {
            let nodes = TwoNodes::new(fields);
            let [_, second] = exchange(&nodes, &[nodes.vip(0)], 200, true);
            assert_eq!(left(&nodes, apart(&nodes, PEER, 200), &second, &[0]), expected);
        }
    }
}
