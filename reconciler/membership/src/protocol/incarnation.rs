//! Decides when this node begins a new incarnation, because the current one blocks its peers or
//! could never get a lease. A new incarnation has a higher epoch, for which no earlier
//! acknowledgement counts. `Protocol::begin` also starts one when a lease lapses.

use std::time::Duration;

use super::Protocol;
use super::state::{Current, Waits};
use crate::rule::Rule;
use crate::view::{Configuration, View};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// How long this node leaves its name to another machine that uses it, at first and at most.
const SHORTEST_YIELD: Duration = Duration::from_secs(10);
const LONGEST_YIELD: Duration = Duration::from_secs(600);

impl Protocol {
    /// Ends this incarnation and begins the next one, for which no earlier acknowledgement counts.
    pub(super) fn begin_incarnation(&mut self, now: Instant) {
        // A node that serves VIPs alone keeps them in the next incarnation, so it says no goodbye.
        if !self.own.goodbye && !self.alone.is_alone && !self.is_irreplaceable(now) {
            self.incarnation.ended.get_or_insert(self.incarnation.epoch);
        }
        self.incarnation.epoch = self.epoch_after_this(now);
        self.disk.changed = true;
        if let Some(until) = self.lease.take() {
            self.pauses.note_lost_lease(until.before(self.asked_lease()).min(now));
        }
        self.current.clean = None;
        self.own.goodbye = false;
        for peer in self.peers.values_mut() {
            peer.ack_until = None;
            peer.acked_at = Instant::ZERO;
            peer.echo_until = None;
        }
        self.tell_all();
    }

    /// The epoch of the next incarnation. That is usually the next number.
    ///
    /// If peers know this node under a higher epoch, the node jumps above that one. The length of
    /// the jump depends on its present epoch. So two runs of the daemon that jump from different
    /// epochs do not arrive at the same one.
    fn epoch_after_this(&self, now: Instant) -> u64 {
        const LONGEST_JUMP: u64 = 1 << 20;
        if self.incarnation.heard_epoch <= self.incarnation.epoch
            || now < self.incarnation.yields_until
        {
            return self.incarnation.epoch.saturating_add(1);
        }
        self.incarnation.heard_epoch.saturating_add(1 + self.incarnation.epoch % LONGEST_JUMP)
    }

    /// Handles a peer's report of a later incarnation with this node's name.
    ///
    /// If that incarnation is gone, this host's clock was behind at its start, and the node
    /// continues above it.
    ///
    /// Otherwise another machine uses the same name. A machine that never had a lease yields. One
    /// that had a lease takes the name back, but waits twice as long each time. So if both had one,
    /// they take ever longer turns as a member.
    pub(super) fn hear_of_later_epoch(&mut self, now: Instant, epoch: u64, is_gone: bool) {
        let incarnation = &mut self.incarnation;
        incarnation.heard_epoch = incarnation.heard_epoch.max(epoch);
        if is_gone {
            incarnation.yields_until = Instant::ZERO;
        } else if !incarnation.had_lease {
            incarnation.yields_until = now + SHORTEST_YIELD;
            return;
        } else if now < incarnation.yields_until {
            return;
        }
        self.begin_incarnation(now);
        if !is_gone {
            let incarnation = &mut self.incarnation;
            incarnation.yields_for =
                (incarnation.yields_for * 2).clamp(SHORTEST_YIELD, LONGEST_YIELD);
            incarnation.yields_until = now + incarnation.yields_for;
        }
    }

    /// Returns whether this incarnation keeps a higher view from settling, or can never join it.
    /// Peers may not leave out a reachable member, even one that cannot accept their view, so this
    /// node has to end the incarnation itself.
    pub(super) fn watch_for_blocked_peers(&mut self, now: Instant) -> bool {
        if self.higher_views(now).any(|view| self.is_shut_out_by(view)) {
            return true;
        }
        if !self.higher_views(now).any(|view| self.blocks_for_lack_of_generation(now, view)) {
            self.waits.lacking_since = None;
            return false;
        }
        // After restarts the peers may have only later generations. This node gets some time to
        // load theirs.
        let since = *self.waits.lacking_since.get_or_insert(now);
        self.poll_deadline(now, since + self.timing.admission_timeout())
    }

    /// Whether a higher view names this incarnation without giving it a vote, or has dropped it
    /// while it has no lease.
    fn is_shut_out_by(&self, view: &View) -> bool {
        if view.has(&self.me, self.epoch()) {
            !view.configuration().contains(&self.me) && !self.own.goodbye
        } else {
            self.lease.is_none() && self.is_member()
        }
    }

    /// Whether a majority has accepted a view that names this node, and this node has not loaded
    /// the view's generation.
    fn blocks_for_lack_of_generation(&self, now: Instant, view: &View) -> bool {
        view.has(&self.me, self.epoch())
            && !self.has_loaded(&self.me, &view.body().generation)
            && self.majority(view.configuration(), |name| self.peer_has_reached(now, name, view))
    }

    /// Whether this node has lost contact with a majority before it got a lease. `lost` are the
    /// peers that have just become silent. A view may already name this incarnation, and would
    /// never settle. The next incarnation is named only once it exchanges heartbeats with a
    /// majority.
    pub(super) fn is_cut_off(&self, now: Instant, lost: &[NodeName]) -> bool {
        if self.lease.is_some() || self.own.goodbye || !self.enforces(Rule::LapseIsFinal) {
            return false;
        }
        let is_lost = |voters: &Configuration| {
            lost.iter().any(|name| voters.contains(name))
                && !self.majority(voters, |name| *name == self.me || self.hears(now, name))
        };
        // The others may have completed a change of which this node knows only the beginning, or
        // have begun one.
        for voters in self.voters_on_disk().into_iter().chain(&self.later_voters) {
            if is_lost(voters) || voters.completed().is_some_and(|next| is_lost(&next)) {
                return true;
            }
        }
        if self.is_settled() || now < self.current.accepted_at + self.timing.settle {
            return false;
        }
        let Some(view) = self.own_view() else { return false };
        let Some(voters) = self.voters_on_disk() else { return false };
        !self.hears_majority(now, &self.me, voters, &view.body().generation)
    }

    /// Does a reachable peer have voters of a later configuration than the accepted view's?
    pub fn is_outlived(&self, now: Instant) -> bool {
        self.accepted().is_some_and(|view| self.is_left_behind(now, view))
    }

    /// Whether a peer has later voters than `view`, and the view's own voters can no longer form a
    /// majority.
    pub(super) fn is_left_behind(&self, now: Instant, view: &View) -> bool {
        self.peers.keys().any(|name| self.is_ahead(now, view, name))
            && !self.can_have_majority(now, view.configuration())
    }

    /// Forgets the accepted view after `join` without a lease, if its voters are outdated. They are
    /// if peers or the status branch have later voters, or if a rival version has won.
    ///
    /// Such a view can name reachable members that the present views leave out. The node could then
    /// accept none of those views, and its proposals would disturb the others.
    pub(super) fn start_over_if_outlived(&mut self, now: Instant) {
        let is_superseded =
            self.accepted().is_some_and(|view| self.is_superseded(now, view.configuration()));
        let is_outlived = is_superseded || self.is_outlived(now);
        let is_over = self.gave_up_its_configuration() || (is_outlived && !self.alone.is_alone);
        if !is_over || self.lease.is_some() {
            self.waits.outlived_since = None;
            return;
        }
        let since = *self.waits.outlived_since.get_or_insert(now);
        if self.poll_deadline(now, since + self.timing.join) {
            self.start_over(now);
            self.started_over = true;
        }
    }

    /// Forgets all views and peers. That is as safe as a restart of the host, and costs the same
    /// wait.
    pub(super) fn start_over(&mut self, now: Instant) {
        self.peers.clear();
        self.pauses.forget_confirmation();
        self.later_voters = None;
        self.current = Current { accepted_at: now, ..Current::default() };
        self.waits = Waits::default();
        self.loaded.owned_at.clear();
        self.incarnation.boot = now;
        self.own.changed_at = now;
        self.prune_bodies();
        self.track_peers();
        self.begin_incarnation(now);
        self.alone.is_alone = false;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::heartbeat::{PeerReport, Says};
    use crate::protocol::fixture::{at, name, names, node, view};

    #[test]
    fn member_without_vote_begins_anew() {
        let both = Configuration::first(names("a b c")).towards(names("a c"));
        let epoch_after = |configuration: &Configuration| {
            let mut here = node("b", Some(&both), "a b c");
            let heartbeat = here.accepting(&view(48, configuration, "one", "a b c"));
            here.step(500, &[("a", 7, &heartbeat)]);
            here.epoch()
        };
        assert_eq!(epoch_after(&both), 7, "it is named, and can accept that");
        // The others cannot leave it out, because it is not gone, and it can never accept the view.
        // That view would never be settled.
        assert_eq!(epoch_after(&both.completed().unwrap()), 8);
    }

    /// A majority restarted, and continued by the next commit alone with a member that could not
    /// fetch it. Nothing was ever settled (seed 0x50aec92 with 5 nodes).
    #[test]
    fn member_without_generation_makes_room() {
        let view = view(48, &Configuration::first(names("a b c")), "two", "a b c");
        let mut here = node("b", None, "a b c");
        let mut epoch_at = |until: u64| {
            for millis in (until - 2_990..=until).step_by(10) {
                let heartbeat = here.accepting(&view);
                here.step(millis, &[("a", 7, &heartbeat), ("c", 7, &heartbeat)]);
            }
            here.epoch()
        };
        assert_eq!(epoch_at(3_500), 7, "it may be about to fetch it");
        assert_eq!(epoch_at(6_500), 8);
    }

    /// After a restart of all nodes, view numbers start again, and an isolated node had a higher
    /// one. A node that remembered it began a new incarnation each time it was named (seed 7 with 5
    /// nodes, after 24 h).
    #[test]
    fn silent_peers_view_ends_no_incarnation() {
        let configuration = Configuration::first(names("a b c"));
        let mut here = node("b", Some(&configuration), "a b c");
        let old = view(99, &configuration, "two", "a c");
        let new = view(1, &configuration, "one", "a b");
        let before = here.accepting(&old);
        let after = here.accepting(&new);
        here.step(500, &[("c", 7, &before)]);
        for millis in (510..1_100).step_by(10) {
            let heartbeat =
                if millis > 900 { after.clone() } else { here.common_heartbeat(at(millis)) };
            here.step(millis, &[("a", 7, &heartbeat)]);
        }
        assert_eq!((here.accepted().map(|view| view.id()), here.epoch()), (Some(new.id()), 7));
    }

    /// The second of two incarnations had the same epoch as the first, whose last datagram a peer
    /// had heard, and so was never heard.
    #[test]
    fn early_incarnations_get_distinct_epochs() {
        let epoch_after = |epoch: u64| {
            let mut here = node("a", None, "a b");
            here.incarnation.epoch = epoch;
            let mut heartbeat = here.common_heartbeat(at(500));
            heartbeat.peers =
                vec![PeerReport { name: name("a"), epoch: 1_000, counter: 1, says: Says::GONE }];
            here.hear(at(500), &name("b"), 8, 1, &heartbeat).unwrap();
            here.epoch()
        };
        assert!(epoch_after(5) > 1_000 && epoch_after(9) > 1_000);
        assert_ne!(epoch_after(5), epoch_after(9));
    }

    /// Two machines with one name and the same peers took each other's place hundreds of times a
    /// second, and no majority ever had both of its members.
    #[test]
    fn machines_with_one_name_take_few_turns() {
        let epochs = |had_lease: bool, says: Says| {
            let mut here = node("a", None, "a b");
            here.incarnation.had_lease = had_lease;
            let mut epochs = BTreeSet::new();
            for millis in (500..60_000).step_by(10) {
                let mut heartbeat = here.common_heartbeat(at(millis));
                // The other machine has just chosen a later epoch.
                heartbeat.peers =
                    vec![PeerReport { name: name("a"), epoch: here.epoch() + 9, counter: 1, says }];
                here.step(millis, &[("b", 8, &heartbeat)]);
                epochs.insert(here.epoch());
            }
            epochs.len()
        };
        assert_eq!(epochs(false, Says::default()), 1, "the other one keeps the name");
        assert!((2..5).contains(&epochs(true, Says::default())));
        assert!(epochs(false, Says::GONE) > 1_000, "an earlier incarnation of this machine");
    }

    #[test]
    fn outdated_view_is_forgotten() {
        let odd = Configuration::first(names("a b c")).towards(names("b"));
        let behind = node("a", Some(&odd), "a b c").accepting(&view(48, &odd, "one", "a b c"));
        let ahead = node("b", odd.completed().as_ref(), "a b c");
        let mut here = node("c", Some(&odd), "a b c");
        let mut run = |span: std::ops::Range<u64>, b_speaks: bool| {
            for millis in span.step_by(10) {
                let ahead = ahead.common_heartbeat(at(millis));
                let heard = [("a", 7, &behind), ("b", 8, &ahead)];
                here.step(millis, &heard[..1 + usize::from(b_speaks)]);
            }
            here.accepted().is_some()
        };
        assert!(run(500..510, false));
        assert!(run(510..2_400, true), "those of now may come to it yet");
        assert!(!run(2_400..9_000, true), "b cannot take it back, and a still offers it");
    }

    /// The disk of a node may name voters that were retired long ago. Then it never hears a
    /// majority of them.
    #[test]
    fn only_silent_voters_end_an_incarnation() {
        let epoch_after = |silent: &str| {
            let mut here = node("c", Some(&Configuration::first(names("a b c"))), "a c d");
            let heartbeat = here.common_heartbeat(at(0));
            here.step(1, &[(silent, 7, &heartbeat)]);
            for millis in (10..400).step_by(10) {
                here.step(millis, &[]);
            }
            here.epoch()
        };
        assert_eq!((epoch_after("d"), epoch_after("a")), (7, 8));
    }
}
