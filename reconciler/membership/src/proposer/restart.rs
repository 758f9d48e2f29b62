//! Decides when this node ends its incarnation, because that one blocks its peers or could never
//! get a lease.

use super::outlook::{Outlook, Turn};
use rendezvip_lease::{Configuration, Rule, View};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Turn<'_> {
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
        self.poll(now, since + self.timing().admission_timeout())
    }

    /// Whether this node forgets its view, whose voters have been outdated for `join`. They are
    /// if peers or the status branch have later voters, or if a rival version has won.
    ///
    /// Such a view can name reachable members that the present views leave out. The node could then
    /// accept none of those views, and its proposals would disturb the others.
    pub(super) fn must_start_over(&mut self, now: Instant) -> bool {
        let is_superseded =
            self.accepted().is_some_and(|view| self.is_superseded(now, view.configuration()));
        let is_outlived = is_superseded || self.is_outlived(now);
        let is_over =
            self.gave_up_its_configuration() || (is_outlived && !self.isolation.is_alone());
        if !is_over || self.lease().is_some() {
            self.waits.outlived_since = None;
            return false;
        }
        let since = *self.waits.outlived_since.get_or_insert(now);
        let is_due = self.poll(now, since + self.timing().join);
        self.waits.started_over |= is_due;
        is_due
    }
}

impl Outlook<'_> {
    /// Whether a higher view names this incarnation without giving it a vote, or has dropped it
    /// while it has no lease.
    fn is_shut_out_by(&self, view: &View) -> bool {
        if view.has(self.me(), self.epoch()) {
            !view.configuration().contains(self.me()) && !self.said_goodbye()
        } else {
            self.lease().is_none() && self.is_member()
        }
    }

    /// Whether a majority has accepted a view that names this node, and this node has not loaded
    /// the view's generation.
    fn blocks_for_lack_of_generation(&self, now: Instant, view: &View) -> bool {
        view.has(self.me(), self.epoch())
            && !self.has_loaded(self.me(), &view.body().generation)
            && self.majority(view.configuration(), |name| self.peer_has_reached(now, name, view))
    }

    /// Whether this node has lost contact with a majority before it got a lease. `lost` are the
    /// peers that have just become silent. A view may already name this incarnation, and would
    /// never settle. The next incarnation is named only once it exchanges heartbeats with a
    /// majority.
    pub(super) fn is_cut_off(&self, now: Instant, lost: &[NodeName]) -> bool {
        if self.lease().is_some() || self.said_goodbye() || !self.enforces(Rule::LapseIsFinal) {
            return false;
        }
        let is_lost = |voters: &Configuration| {
            lost.iter().any(|name| voters.contains(name))
                && !self.majority(voters, |name| name == self.me() || self.hears(now, name))
        };
        // The others may have completed a change of which this node knows only the beginning, or
        // have begun one.
        for voters in self.voters_on_disk().into_iter().chain(self.later_voters()) {
            if is_lost(voters) || voters.completed().is_some_and(|next| is_lost(&next)) {
                return true;
            }
        }
        if self.is_settled() || now < self.accepted_at() + self.timing().settle {
            return false;
        }
        let Some(view) = self.own_view() else { return false };
        let Some(voters) = self.voters_on_disk() else { return false };
        !self.hears_majority(now, self.me(), voters, &view.body().generation)
    }
}
