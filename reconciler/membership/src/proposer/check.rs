//! Decides whether this node can and should accept a view now.

use std::sync::Arc;

use super::outlook::Outlook;
use rendezvip_lease::{Refusal, View, are_rivals, tag_of};
use rendezvip_types::time::Instant;

impl Outlook<'_> {
    /// Whether the agreement would accept the view, and this node could compute its owners.
    pub(super) fn can_accept(&self, now: Instant, view: &View) -> bool {
        self.check(now, view).is_ok()
            && self.loaded().contains(&view.body().generation)
            && self.knows_eligibilities_in(view)
    }

    /// Whether a view goes against what this node knows, so that waiting for it does not help.
    pub(super) fn contradicts(&self, now: Instant, view: &View) -> bool {
        match self.check(now, view) {
            Err(Refusal::OutdatedVoters) => true,
            Err(Refusal::OmitsLiveMember) => self.loaded().contains(&view.body().generation),
            _ => false,
        }
    }

    /// The highest view that a peer accepted or proposes, and that this node can accept too.
    pub(super) fn acceptable_view(
        &self,
        now: Instant,
        has_started_over: bool,
    ) -> Option<Arc<View>> {
        let floor = self.accepted_id();
        let accepted =
            self.peers().values().filter_map(|peer| self.view_body(&peer.reported.accepted?));
        let held_back =
            self.reachable_peers(now).filter_map(|peer| peer.reported.proposal.as_ref());
        let mut higher: Vec<_> =
            accepted.chain(held_back).filter(|view| Some(view.id()) > floor).collect();
        higher.sort_unstable_by_key(|view| view.id());
        higher.dedup_by_key(|view| view.id());
        for view in higher.into_iter().rev() {
            // A node that discarded an outdated view does not take it back from a peer that is
            // about to discard it too.
            let was_discarded = has_started_over && self.is_left_behind(now, view);
            if !was_discarded && !self.lacks_new_majority(now, view) && self.can_accept(now, view) {
                return Some(view.clone());
            }
        }
        None
    }

    /// Whether `view` begins a change to voters that have no majority yet, and has given no peer a
    /// lease. An old voter without a lease must then wait: the new voters may never get a majority,
    /// and a node that has written them cannot go back.
    pub(super) fn lacks_new_majority(&self, now: Instant, view: &View) -> bool {
        if self.lease().is_some() {
            return false;
        }
        let Some(new_voters) = view.configuration().completed() else { return false };
        let old_voters = &view.configuration().current;
        let has_written_change =
            !self.can_accept_configuration(self.me(), view.configuration().number - 1);
        if !old_voters.contains(self.me()) || has_written_change {
            return false;
        }
        if self.leased_peers(now).any(|peer| peer.has_reached(view)) {
            return false;
        }
        !self.majority(&new_voters, |name| {
            if old_voters.contains(name) {
                self.is_present(now, name)
            } else {
                self.peer_has_reached(now, name, view)
            }
        })
    }

    /// Whether this node holds back a view with other voters, because accepting it now would end
    /// its lease.
    ///
    /// The lease would then need a majority of the new voters. New nodes acknowledge nobody before
    /// they have accepted a view, so they must accept first.
    pub(super) fn costs_the_lease(
        &self,
        now: Instant,
        view: &View,
        held_back_since: Option<Instant>,
    ) -> bool {
        let Some(accepted) = self.accepted() else { return false };
        let old_voters = accepted.configuration();
        let new_voters = view.configuration();
        if self.lease().is_none() || old_voters == new_voters {
            return false;
        }
        let acked_until =
            self.majority_until(new_voters, |peer| peer.ack_until.unwrap_or_default());
        let has_fresh_acks = acked_until > now + self.tuner.own_times(self.timing()).slack();
        if has_fresh_acks {
            return false;
        }
        let has_waited =
            held_back_since.is_some_and(|since| now >= since + self.timing().hold_back());
        if !has_waited {
            return true;
        }
        // A longer wait helps only while a majority of the old voters waits too.
        old_voters.majority(|name| {
            let has_accepted = self.peers().get(name).is_some_and(|peer| peer.has_reached(view));
            name == self.me() || (self.is_present(now, name) && !has_accepted)
        })
    }

    /// Can every member still accept this view? A node that restarted, left, or wrote other voters
    /// for this configuration cannot.
    pub(super) fn suits_members(&self, view: &View) -> bool {
        let tag = tag_of(view.configuration());
        view.members().iter().all(|(name, member)| {
            let Some(peer) = self.peers().get(name) else { return true };
            peer.epoch <= member.epoch
                && !peer.goodbye
                && !peer.reported.disk.is_some_and(|disk| are_rivals(disk, tag))
        })
    }
}
#[cfg(test)]
mod tests {
    use super::super::Proposer;
    use crate::fixture::{at, name, names};
    use crate::protocol::fixture::{node, view};
    use rendezvip_lease::Configuration;

    /// Two nodes that waited for a new member proposed to each other, for ever, a view that named
    /// its earlier incarnation (seed 0x4692682).
    #[test]
    fn view_of_earlier_incarnation_is_dropped() {
        let mut here = node("a", None, "a b");
        let view = view(48, &Configuration::first(names("a b")), "one", "b");
        let mut suits_after = |epoch: u64| {
            let heartbeat = here.common_heartbeat(at(500));
            here.hear(at(500), &name("b"), epoch, 1, &heartbeat).unwrap();
            Proposer::default().outlook(here.surroundings()).suits_members(&view)
        };
        assert!(suits_after(7) && !suits_after(8));
    }
}
