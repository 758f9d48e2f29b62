//! Decides when this node leaves the cluster and when it returns.
//!
//! A node leaves because its daemon stops, because a commit removes it, or because it lags behind
//! (`lag`). It first drains, and says goodbye once it holds nothing.

use super::generations::Generations;
use super::lag::{Lag, Lagging};
use rendezvip_membership::protocol::Protocol;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;

/// Whether other nodes can take this node's VIPs in an orderly way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(crate) enum Handover {
    /// The node stays, or a view will move its VIPs.
    Possible,
    /// The node leaves and can accept no further view, so it must stop its VIPs at once.
    Impossible,
}

#[derive(Debug, Default)]
pub(super) struct Departure {
    lag: Lag,
    /// The daemon stops. A node may also leave only the voters, and keep running.
    is_stopping: bool,
    /// The node released its VIPs without waiting for new owners, so its goodbye waits for no view.
    has_abandoned: bool,
    /// The newest generation does not declare this node.
    is_undeclared: bool,
    /// An operator drained this node.
    is_drained: bool,
    said_goodbye_at: Option<Instant>,
    /// The agent has been told that the daemon may exit.
    has_exited: bool,
}

impl Departure {
    pub(crate) const fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub(crate) fn next_deadline(&self, now: Instant) -> Instant {
        self.lag.next_deadline(now)
    }

    pub(crate) fn notes(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        if self.is_drained {
            notes.push(Note::new(
                Reason::Drained,
                "drained by hand: it takes no VIP until `rendezvip resume`",
            ));
        }
        notes.extend(self.lag.note());
        notes
    }

    /// Notes that this node has loaded a generation.
    pub(crate) fn note_load(&mut self, now: Instant, previous: Option<&Digest>, name: &Digest) {
        if previous.is_some_and(|previous| previous != name && previous.has_same_manifests(name)) {
            self.lag.reseated(now);
        } else {
            self.lag.loaded(now);
        }
    }

    pub(crate) fn drain(&mut self, now: Instant, protocol: &mut Protocol) {
        self.is_drained = true;
        protocol.set_draining(now, true);
    }

    /// Ends a drain. A node that left because it lags behind stays away until it has caught up.
    pub(crate) fn resume(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
        generations: &Generations,
    ) {
        self.is_drained = false;
        if !self.lag.has_left() {
            self.rejoin(now, protocol, generations);
        }
    }

    pub(crate) fn stop_after_handover(&mut self, now: Instant, protocol: &mut Protocol) {
        self.is_stopping = true;
        protocol.leave(now);
    }

    pub(crate) fn stop_at_once(&mut self, now: Instant, protocol: &mut Protocol) {
        self.is_stopping = true;
        self.has_abandoned = true;
        protocol.leave_at_once(now);
    }

    /// Notes whether the newest generation declares this node. An undeclared node keeps its VIPs
    /// until that commit is active, and returns if it is declared again.
    pub(crate) fn set_declared(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
        generations: &Generations,
        is_declared: bool,
    ) {
        let was_undeclared = self.is_undeclared;
        self.is_undeclared = !is_declared;
        if is_declared && was_undeclared && self.may_return() {
            self.rejoin(now, protocol, generations);
        }
    }

    /// Says goodbye if this node is leaving and has handed everything over. Returns the time of its
    /// goodbye, if it has said one.
    pub(crate) fn say_goodbye_if_done(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
        holds_nothing: bool,
    ) -> Option<Instant> {
        if !protocol.is_leaving() {
            self.said_goodbye_at = None;
            return None;
        }
        let is_view_pending =
            protocol.is_member() && protocol.lease().is_some() && !protocol.is_established(now);
        let waits_for_view = is_view_pending && !self.has_abandoned && !self.lag.has_left();
        protocol.say_goodbye_if_leaving(holds_nothing && !waits_for_view);
        if !protocol.said_goodbye() {
            return None;
        }
        Some(*self.said_goodbye_at.get_or_insert(now))
    }

    /// Returns true exactly once for a daemon that stops.
    pub(crate) const fn take_exit(&mut self) -> bool {
        if !self.is_stopping || self.has_exited {
            return false;
        }
        self.has_exited = true;
        true
    }

    /// Leaves if this node has lagged behind a majority for a minute, and returns once it has
    /// caught up.
    pub(crate) fn leave_if_behind(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
        generations: &Generations,
    ) -> Handover {
        match self.judge_lag(now, protocol) {
            Lagging::No => {}
            Lagging::Leave if protocol.is_written() => protocol.leave_at_once(now),
            Lagging::Leave => {
                // A node whose disk hangs can accept no view in which other nodes would take over
                // its VIPs.
                self.has_abandoned = true;
                protocol.leave_at_once(now);
                return Handover::Impossible;
            }
            Lagging::Return => {
                self.has_abandoned = false;
                self.rejoin(now, protocol, generations);
            }
        }
        Handover::Possible
    }

    /// Decides whether this node delays its cluster, because its disk hangs or a majority of the
    /// voters has a newer generation.
    fn judge_lag(&mut self, now: Instant, protocol: &Protocol) -> Lagging {
        // A node that left because of its disk stays away until it can write, whatever its peers
        // report.
        let waits_for_disk =
            protocol.waits_for_disk(now) || (self.has_abandoned && !protocol.is_written());
        let has_not_joined =
            protocol.accepted().is_none() && !self.has_abandoned && !self.lag.has_left();
        if self.is_stopping || (has_not_joined && !waits_for_disk) {
            return Lagging::No;
        }
        for name in protocol.peer_names() {
            if let Some(newest) = protocol.newest_of(name) {
                self.lag.peer_loaded(now, name, newest);
            }
        }
        let mut is_behind = waits_for_disk;
        let mut hears_majority = waits_for_disk;
        // The peers may have changed the voters since this node's last view.
        if let Some(voters) = protocol.newest_configuration()
            && voters.majority(|name| self.is_ahead(protocol, name))
        {
            is_behind = true;
            hears_majority |=
                voters.majority(|name| self.is_ahead(protocol, name) && protocol.hears(now, name));
        }
        let can_delay_views = protocol.is_member() || waits_for_disk;
        self.lag.decide(now, is_behind, hears_majority, can_delay_views)
    }

    /// Whether a peer has a newer generation that waits for this node.
    fn is_ahead(&self, protocol: &Protocol, peer: &NodeName) -> bool {
        let Some(newest) = protocol.newest_of(peer) else { return false };
        let is_in_force = protocol.accepted().is_some_and(|view| view.body().generation == *newest);
        match protocol.loaded().first() {
            own if is_in_force || own == Some(newest) => false,
            Some(own) if own.has_same_manifests(newest) => self.lag.has_later_seats(peer),
            _ => self.lag.is_ahead(peer),
        }
    }

    /// Follows a commit that removes this node from the voters. The node drains, and leaves once
    /// the view that begins the change is settled. It returns if the change is withdrawn.
    pub(crate) fn follow_voters(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
        generations: &Generations,
        serves_nothing: bool,
    ) {
        if !protocol.is_draining() && self.is_removed(protocol, generations) {
            protocol.set_draining(now, true);
        }
        let next_voters = protocol.accepted().and_then(|view| view.configuration().next.as_ref());
        let is_left_out = next_voters.is_some_and(|next| !next.contains(protocol.me()));
        if !is_left_out || protocol.is_outlived(now) {
            self.end_needless_departure(now, protocol, generations);
            return;
        }
        // A node that the generation in force declares may still have to take over from others.
        let may_take_over = generations
            .in_force(protocol)
            .is_some_and(|generation| generation.desired.nodes.contains_key(protocol.me()));
        let is_dispensable = protocol.is_draining() || (serves_nothing && !may_take_over);
        if protocol.is_settled() && protocol.is_member() && !protocol.is_leaving() && is_dispensable
        {
            protocol.leave(now);
        }
        // If the change takes this long, the old voters may lack their majority without this node.
        let is_change_stuck =
            self.said_goodbye_at.is_some_and(|at| now >= at + protocol.timing().join);
        if is_change_stuck && !self.is_stopping {
            self.said_goodbye_at = None;
            protocol.rejoin(now);
            protocol.set_draining(now, true);
        }
    }

    /// Returns after a change of voters was withdrawn, or was completed and a later commit declares
    /// this node again.
    fn end_needless_departure(
        &self,
        now: Instant,
        protocol: &mut Protocol,
        generations: &Generations,
    ) {
        let should_return = if self.is_undeclared {
            let is_voter = protocol
                .accepted()
                .is_some_and(|view| view.configuration().contains(protocol.me()));
            protocol.is_leaving() && is_voter && !protocol.is_outlived(now)
        } else {
            protocol.is_leaving() || protocol.is_draining() != self.is_drained
        };
        if should_return && self.may_return() {
            self.rejoin(now, protocol, generations);
        }
    }

    const fn may_return(&self) -> bool {
        !self.is_stopping && !self.lag.has_left()
    }

    /// Joins the cluster again. The node takes VIPs unless an operator drained it or a commit
    /// removed it.
    fn rejoin(&self, now: Instant, protocol: &mut Protocol, generations: &Generations) {
        protocol.rejoin(now);
        protocol.set_draining(now, self.is_drained || self.is_removed(protocol, generations));
    }

    /// Whether neither the newest generation nor the one in force declares this node.
    fn is_removed(&self, protocol: &Protocol, generations: &Generations) -> bool {
        self.is_undeclared
            && generations
                .in_force(protocol)
                .is_some_and(|generation| !generation.desired.nodes.contains_key(protocol.me()))
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.lag.retain_peers(is_peer);
    }
}
