//! Decides which node of a pair keeps each `available` VIP when the two meet after a time apart.
//!
//! Views do not show what the nodes have served without them, so claims that follow from views
//! would move VIPs for no reason. During a meeting, each heartbeat therefore has the sender's
//! `standing`. Both nodes ask the `arbiter` for the *keeper* of each VIP, and make their claims
//! as if the keeper were the owner.
//!
//! A *standing* lists the VIPs that its sender serves. The *meeting* lasts until shortly after both
//! nodes have a lease again.

use std::collections::{BTreeMap, BTreeSet};

use super::arbiter::{self, Contender, Side};
use super::facts::PairFacts;
use super::shares::{Shares, Terms};
use super::standing::{Standing, Tenure, listed};
use super::state::Stage;
use crate::ownership::vips::Vips;
use rendezvip_manifest::desired::{Failback, Pool};
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::beacon::Seniority;

/// The result of comparing two standings.
#[derive(Debug, Default, PartialEq)]
struct Division {
    /// The pools that one node must leave to the other, and the node that keeps each.
    pool_keepers: BTreeMap<PoolName, Side>,
    /// The keeper of each VIP of these pools, and of each other VIP that the arbiter decides.
    keepers: BTreeMap<Vip, Side>,
    /// The pools that the peer keeps and serves whole, while only this node has a lease.
    ceded: BTreeSet<PoolName>,
    /// See [`Meeting::is_peer_deaf`].
    is_peer_deaf: bool,
    /// Present if the peer has other manifests, and both nodes send terms.
    shares: Option<Shares>,
}

#[derive(Debug, Default)]
pub(crate) struct Meeting {
    stage: Stage,
    /// The VIPs that this node has served without a gap since the last meeting was over.
    held: BTreeSet<Vip>,
    /// `None` if the peer is missing, or has ended the meeting.
    peer: Option<Standing>,
    /// The terms that came with `peer`.
    terms: Option<Terms>,
    /// The VIPs in the peer's last standing, if that had terms. They outlast the peer's silence.
    last_share_of_peer: BTreeSet<Vip>,
    /// See [`Self::are_owners_agreed`].
    are_shares_agreed: bool,
    /// The peer starts no VIP that this node keeps, until a view has both eligibilities.
    does_peer_wait: bool,
    division: Division,
    /// While the peer is deaf: the time by which a heartbeat of this node should have reached it.
    should_be_heard_at: Option<Instant>,
    /// Grows whenever `division` changes.
    version: u64,
}

impl Meeting {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn is_over(&self) -> bool {
        self.stage == Stage::Over
    }

    /// Whether both nodes know who serves each VIP. The meeting of a leader and a stale node lasts
    /// until that node has caught up, but they agree long before.
    pub(crate) fn are_owners_agreed(&self) -> bool {
        self.is_over() || self.are_shares_agreed
    }

    pub(crate) const fn shares(&self) -> Option<&Shares> {
        self.division.shares.as_ref()
    }

    /// Whether a peer with other manifests served the VIP when it was last heard.
    pub(crate) fn was_share_of_peer(&self, vip: Vip) -> bool {
        self.last_share_of_peer.contains(&vip)
    }

    pub(crate) fn is_peer_senior_to(&self, own: Seniority) -> bool {
        // The first variant of `Seniority` is the highest rank.
        self.peer.as_ref().is_some_and(|peer| peer.seniority < own)
    }

    /// The node that counts as the VIP's owner for the claims, whatever the views say.
    pub(crate) fn keeper(&self, vip: Vip) -> Option<Side> {
        self.division.keepers.get(&vip).copied()
    }

    /// The node that keeps a whole pool. The other node waits for `failback`.
    pub(crate) fn pool_keeper(&self, pool: &PoolName) -> Option<Side> {
        self.division.pool_keepers.get(pool).copied()
    }

    /// The pools that this node must leave out of its eligibility. As a spare, it would still own
    /// them in a view that lacks the eligibility of the peer, which keeps them.
    pub(crate) const fn ceded_pools(&self) -> &BTreeSet<PoolName> {
        &self.division.ceded
    }

    /// The VIPs that the peer serves according to its last heartbeat.
    pub(crate) fn served_by_peer(&self) -> impl Iterator<Item = Vip> {
        self.peer.iter().flat_map(|peer| peer.vips.keys().copied())
    }

    pub(crate) fn does_peer_serve(&self, vip: Vip) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.vips.contains_key(&vip))
    }

    /// Whether only this node serves the VIP, and the peer leaves it here while this node joins.
    pub(crate) fn is_left_by_peer(&self, vip: Vip) -> bool {
        self.does_peer_wait && self.keeper(vip) == Some(Side::Me) && !self.does_peer_serve(vip)
    }

    /// Whether the peer's heartbeats arrive, and say that it gets none. The peer then does not know
    /// what this node serves. That also holds for the first heartbeat of most meetings.
    pub(crate) const fn is_peer_deaf(&self) -> bool {
        self.division.is_peer_deaf
    }

    /// Whether the peer has been deaf for longer than the start of a meeting explains.
    pub(crate) fn has_peer_stayed_deaf(&self, now: Instant) -> bool {
        self.should_be_heard_at.is_some_and(|at| now >= at)
    }

    pub(crate) const fn next_deadline(&self) -> Instant {
        match self.stage {
            Stage::Closing { until } if self.peer.is_some() => until,
            _ => Instant::NEVER,
        }
    }

    /// Notes the standing and the terms in the peer's last heartbeat, which may have had none.
    pub(super) fn receive(&mut self, standing: Option<Standing>, terms: Option<Terms>) {
        self.peer = standing;
        self.last_share_of_peer =
            if terms.is_some() { self.served_by_peer().collect() } else { BTreeSet::new() };
        self.terms = terms;
    }

    /// Advances the stage, and forgets the standing of a missing peer.
    pub(super) fn advance(&mut self, facts: &PairFacts<'_>, vips: &Vips) {
        let was_over = self.is_over();
        self.stage = self.stage.next(facts);
        if self.is_over() {
            self.held.clear();
        } else if was_over {
            self.held = facts.newest.into_iter().flat_map(listed).collect();
        }
        self.held.retain(|vip| vips.serves(*vip));
        // A peer that is alone takes part in the placement until it is silent.
        let is_missing = facts.misses_heartbeats && !facts.is_partner_alone;
        if is_missing || facts.partner.is_none() {
            self.peer = None;
        }
        self.are_shares_agreed = facts.has_leader
            && !facts.misses_heartbeats
            && self.terms.is_some()
            && self.peer.as_ref().is_some_and(|peer| {
                peer.is_informed && !peer.vips.keys().any(|vip| vips.serves(*vip))
            });
        if self.are_shares_agreed {
            self.held = vips.served_addresses().collect();
        }
    }

    /// Determines the keepers.
    pub(super) fn decide(&mut self, facts: &PairFacts<'_>, seniority: Seniority, vips: &Vips) {
        self.does_peer_wait = self.terms.is_none();
        let division = self.compare_standings(facts, seniority, vips);
        if division.is_peer_deaf {
            self.should_be_heard_at.get_or_insert(facts.now + facts.heartbeat);
        } else {
            self.should_be_heard_at = None;
        }
        if division != self.division {
            self.division = division;
            self.version += 1;
        }
    }

    pub(super) fn own_standing(
        &self,
        facts: &PairFacts<'_>,
        seniority: Seniority,
        vips: &Vips,
    ) -> Standing {
        let mut served = BTreeMap::new();
        for vip in facts.newest.into_iter().flat_map(listed) {
            if vips.serves(vip) {
                let is_held = self.held.contains(&vip);
                served.insert(vip, if is_held { Tenure::Held } else { Tenure::Taken });
            }
        }
        Standing {
            seniority,
            has_lease: facts.has_lease,
            is_informed: self.peer.is_some(),
            vips: served,
        }
    }

    fn compare_standings(
        &self,
        facts: &PairFacts<'_>,
        seniority: Seniority,
        vips: &Vips,
    ) -> Division {
        let mut division = Division::default();
        if self.is_over() {
            return division;
        }
        let Some(peer) = &self.peer else { return division };
        let Some(newest) = facts.newest else { return division };
        let own = self.own_standing(facts, seniority, vips);
        division.is_peer_deaf = !peer.is_informed;
        division.shares = self.terms.as_ref().map(|terms| shares(newest, &own, peer, terms));
        // The leader decides for each VIP, so no pool has a keeper that would hold up its failback.
        if facts.has_leader
            && let Some(shares) = &division.shares
        {
            division.keepers.extend(own.vips.keys().map(|vip| (*vip, Side::Me)));
            division.keepers.extend(shares.kept.iter().map(|vip| (*vip, Side::Peer)));
            return division;
        }
        for vip in listed(newest) {
            if let Some(pool) = newest.pool_of(vip)
                && let Some(keeper) = keeper_of_vip(pool, vip, &own, peer)
            {
                division.keepers.insert(vip, keeper);
            }
        }
        let is_peer_joining = peer.is_informed && own.has_lease && !peer.has_lease;
        for (name, pool) in &newest.desired.pools {
            if let Some(keeper) = keeper_of_pool(pool, &own, peer, self.pool_keeper(name)) {
                division.pool_keepers.insert(name.clone(), keeper);
                division.keepers.extend(pool.addresses.iter().map(|vip| (*vip, keeper)));
                if keeper == Side::Peer && is_peer_joining && peer.serves_all_of(pool) {
                    division.ceded.insert(name.clone());
                }
            }
        }
        division
    }
}

/// Compares the standings of nodes with different manifests. This node gives no VIP up to a deaf
/// peer, nor to a leader that has not decided yet.
fn shares(newest: &Generation, own: &Standing, peer: &Standing, terms: &Terms) -> Shares {
    let mut kept = BTreeSet::new();
    for (&vip, &theirs) in &peer.vips {
        let Some(pool) = newest.pool_of(vip) else { continue };
        let ours = own.vips.get(&vip).copied();
        let keeper = arbiter::keeper(pool, own.contender(ours), peer.contender(Some(theirs)));
        if keeper == Some(Side::Peer) && (peer.is_informed || ours.is_none()) {
            kept.insert(vip);
        }
    }
    let share = match &terms.left {
        Some(left) => listed(newest).filter(|vip| left.contains(vip)).collect(),
        None => own.vips.keys().copied().collect(),
    };
    Shares { able: terms.able.clone(), kept, own: share }
}

/// The node that keeps a VIP whose pool has no keeper. In a meeting, seniority counts only for
/// whole pools. Both nodes must apply the same rule, so a change needs a new level.
fn keeper_of_vip(pool: &Pool, vip: Vip, own: &Standing, peer: &Standing) -> Option<Side> {
    let ours = own.contender(own.vips.get(&vip).copied());
    let theirs = peer.contender(peer.vips.get(&vip).copied());
    arbiter::keeper(pool, ours, Contender { seniority: ours.seniority, ..theirs })
}

/// The node that keeps a whole pool until its failback. A pool has such a keeper if both nodes
/// serve one of its VIPs, or if only one node serves it and the views may not show that. `earlier`
/// is the result of the previous comparison.
fn keeper_of_pool(
    pool: &Pool,
    own: &Standing,
    peer: &Standing,
    earlier: Option<Side>,
) -> Option<Side> {
    if pool.effective_failback() == Failback::AT_ONCE {
        return None;
    }
    let is_contested =
        pool.addresses.iter().any(|vip| own.vips.contains_key(vip) && peer.vips.contains_key(vip));
    match (own.best_tenure(pool), peer.best_tenure(pool)) {
        (ours, theirs) if is_contested => {
            arbiter::keeper(pool, own.contender(ours), peer.contender(theirs))
        }
        // Beacons have ended the contest, VIP by VIP. A deaf peer never learned of a keeper.
        (Some(_), Some(_)) if !peer.is_informed => None,
        // One node has stopped the contested VIPs, and the rest follows.
        (Some(_), Some(_)) => earlier,
        (Some(_), None) if own.outdates_views(pool) || earlier == Some(Side::Me) => Some(Side::Me),
        (None, Some(_)) if peer.outdates_views(pool) || earlier == Some(Side::Peer) => {
            Some(Side::Peer)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ownership::fixture::{ME, TwoNodes, web};
    use crate::ownership::pair::fixture::apart;

    fn together(nodes: &TwoNodes, millis: u64) -> PairFacts<'_> {
        PairFacts {
            misses_heartbeats: false,
            has_lease: true,
            has_partner_lease: true,
            ..apart(nodes, ME, millis)
        }
    }

    /// The meeting of a node that has held its first VIP, and still has its lease. The steady peer
    /// has held the second one, and has taken the first if it is `contested`.
    fn meet(nodes: &TwoNodes, seniority: Seniority, contested: bool) -> Meeting {
        let vips = nodes.serving(&[0]);
        let mut meeting = Meeting { stage: Stage::Over, ..Meeting::default() };
        meeting.advance(&apart(nodes, ME, 0), &vips);
        let mut theirs = BTreeMap::from([(nodes.vip(1), Tenure::Held)]);
        if contested {
            theirs.insert(nodes.vip(0), Tenure::Taken);
        }
        let standing = Standing {
            seniority: Seniority::Steady,
            has_lease: false,
            is_informed: true,
            vips: theirs,
        };
        meeting.receive(Some(standing), None);
        meeting.decide(&together(nodes, 0), seniority, &vips);
        meeting
    }

    fn keepers(nodes: &TwoNodes, meeting: &Meeting) -> [Option<Side>; 2] {
        [0, 1].map(|index| meeting.keeper(nodes.vip(index)))
    }

    #[test]
    fn senior_keeps_a_contested_pool_whole() {
        let nodes = TwoNodes::new("");
        let meeting = meet(&nodes, Seniority::Unreached, true);
        assert_eq!(keepers(&nodes, &meeting), [Some(Side::Peer); 2]);
        assert_eq!(meeting.pool_keeper(&web()), Some(Side::Peer));
        assert!(meeting.ceded_pools().contains(&web()));
    }

    /// Either the nodes are equally senior, or no VIP is contested.
    #[test]
    fn incumbents_keep_their_shares() {
        let nodes = TwoNodes::new("");
        for (seniority, contested) in [(Seniority::Steady, true), (Seniority::Unreached, false)] {
            let meeting = meet(&nodes, seniority, contested);
            assert_eq!(keepers(&nodes, &meeting), [Some(Side::Me), Some(Side::Peer)]);
            assert_eq!(meeting.pool_keeper(&web()), None);
        }
    }

    #[test]
    fn immediate_failback_ignores_seniority() {
        let nodes = TwoNodes::new("failback: {after: 0s}");
        let meeting = meet(&nodes, Seniority::Unreached, true);
        assert_eq!(keepers(&nodes, &meeting), [Some(Side::Me), Some(Side::Peer)]);
        assert_eq!(meeting.pool_keeper(&web()), None);
    }

    #[test]
    fn meeting_ends_soon_after_both_leases() {
        let nodes = TwoNodes::new("");
        let vips = nodes.serving(&[0]);
        let mut meeting = meet(&nodes, Seniority::Steady, false);
        for (now, keeper) in [(0, Some(Side::Me)), (399, Some(Side::Me)), (400, None)] {
            meeting.advance(&together(&nodes, now), &vips);
            meeting.decide(&together(&nodes, now), Seniority::Steady, &vips);
            assert_eq!(meeting.keeper(nodes.vip(0)), keeper, "after {now} ms");
        }
    }

    #[test]
    fn restarted_vip_is_no_longer_held() {
        let nodes = TwoNodes::new("");
        let facts = apart(&nodes, ME, 0);
        let mut meeting = meet(&nodes, Seniority::Steady, false);
        meeting.advance(&facts, &nodes.serving(&[]));
        let standing = meeting.own_standing(&facts, Seniority::Steady, &nodes.serving(&[0]));
        assert_eq!(standing.vips[&nodes.vip(0)], Tenure::Taken);
        assert!(!standing.is_informed, "the peer is missing");
    }
}
