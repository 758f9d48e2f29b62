//! Decides when this node leaves the cluster and when it returns.
//!
//! In: commands of operators, whether the desired state declares this node, whether it lags behind (`lag`). Out: a
//! goodbye once the node holds nothing. Not here: the transport of a goodbye (`membership`), the handover of VIPs
//! (`handover`).

use super::Engine;
use super::absences::Absences;
use super::action::{Action, Note};
use super::lag::{Lag, Lagging};
use crate::membership::protocol::Outcome;
use crate::name::NodeName;
use crate::time::Instant;
use crate::vip::Vip;

/// The reason for which this node leaves, and its progress.
#[derive(Debug, Default)]
pub(super) struct Departure {
    pub lag: Lag,
    /// The daemon stops. A node may also leave only the set of voters and keep running.
    pub stopping: bool,
    /// The node released its VIPs at once, without waiting for a new owner. So its goodbye waits for no view.
    pub abandoned: bool,
    /// The newest generation does not declare this node.
    pub undeclared: bool,
    /// An operator drained this node.
    pub drained: bool,
    pub said_goodbye_at: Option<Instant>,
    /// [`Action::Left`] was returned.
    reported: bool,
}

impl Engine {
    pub(super) fn leave_if_done(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.follow_reunion(now, actions);
        self.leave_set(now);
        self.leave_if_behind(now);
        if !self.protocol.is_leaving() {
            self.departure.said_goodbye_at = None;
            return;
        }
        let is_clean = self.departure.abandoned
            || self.departure.lag.has_left()
            || !self.protocol.is_member()
            || self.protocol.lease().is_none()
            || self.protocol.is_established(now);
        // A node may serve clients of VIPs that others own.
        let serves_nothing = self.vips.serves_nothing() && self.spreads.own().is_empty();
        let holds_nothing = serves_nothing && self.vips.starting().is_empty();
        self.protocol.say_goodbye_if_leaving(holds_nothing && is_clean);
        if !self.protocol.said_goodbye() {
            return;
        }
        let since = *self.departure.said_goodbye_at.get_or_insert(now);
        if self.departure.stopping && !self.departure.reported && !self.stays_for_ticket(now, since) {
            self.departure.reported = true;
            actions.push(Action::Left);
        }
    }

    /// This node has left its cluster for one with later voters, or a node of a second cluster has stopped.
    fn follow_reunion(&mut self, now: Instant, actions: &mut Vec<Action>) {
        match self.protocol.take_reunion() {
            Some(Outcome::Yielded(peer)) => {
                // All other VIPs have stopped with the incarnation.
                self.stop_alone();
                self.absences = Absences::default();
                actions.push(Action::Note(Note::Yielded(peer)));
            }
            Some(Outcome::OtherStopped) => {
                let announced: Vec<Vip> = self.held().filter(|vip| self.has_announced(*vip)).collect();
                self.announcer.again(now, &announced);
            }
            None => {}
        }
    }

    /// Stops everything at once and leaves.
    pub(super) fn abandon(&mut self, now: Instant) {
        self.departure.abandoned = true;
        self.protocol.leave_at_once(now);
        self.stop_all(now);
        self.stop_alone();
    }

    /// A member that lags behind a majority delays every change. After a minute it leaves.
    fn leave_if_behind(&mut self, now: Instant) {
        // A node that left because of its disk stays away until it can write, whatever its peers report.
        let waits_for_disk =
            self.protocol.waits_for_disk(now) || (self.departure.abandoned && !self.protocol.is_written());
        let view = self.protocol.accepted().cloned();
        let has_left = self.departure.lag.has_left();
        if self.departure.stopping || (view.is_none() && !waits_for_disk && !self.departure.abandoned && !has_left) {
            return;
        }
        for name in self.protocol.peers() {
            if let Some(newest) = self.protocol.newest_of(name) {
                self.departure.lag.peer_loaded(now, name, newest);
            }
        }
        // A peer whose newest generation is active waits for nobody.
        let in_force = view.as_ref().map(|view| &view.body().generation);
        let own = self.protocol.loaded().first();
        let is_ahead = |name: &NodeName| {
            let newest = self.protocol.newest_of(name);
            newest.is_some() && newest != own && newest != in_force && self.departure.lag.is_ahead(name)
        };
        let is_heard_ahead = |name: &NodeName| is_ahead(name) && self.protocol.hears(now, name);
        // The others may have changed the voters meanwhile.
        let configuration = self.protocol.newest_configuration();
        let is_behind = waits_for_disk || configuration.is_some_and(|configuration| configuration.majority(is_ahead));
        let is_heard = waits_for_disk
            || (is_behind && configuration.is_some_and(|configuration| configuration.majority(is_heard_ahead)));
        let is_member = self.protocol.is_member() || waits_for_disk;
        match self.departure.lag.decide(now, is_behind, is_heard, is_member) {
            Lagging::No => {}
            // It can accept no view in which other nodes would take over its VIPs.
            Lagging::Leave if !self.protocol.is_written() => self.abandon(now),
            Lagging::Leave => self.protocol.leave_at_once(now),
            Lagging::Return => {
                self.departure.abandoned = false;
                self.come_back(now);
            }
        }
    }

    /// Joins the cluster again. The node takes VIPs unless an operator drained it or it is not declared.
    fn come_back(&mut self, now: Instant) {
        self.protocol.rejoin(now);
        self.protocol.set_draining(now, self.departure.drained || self.is_succeeded());
    }

    /// An operator resumes the node. One that left because it lags behind returns only when it does not.
    pub(super) fn resume(&mut self, now: Instant) {
        self.departure.drained = false;
        if !self.departure.lag.has_left() {
            self.come_back(now);
        }
    }

    /// A node that is no longer declared keeps its VIPs until the commit is active. If it is declared again, it
    /// returns.
    pub(super) fn set_declared(&mut self, now: Instant, is_declared: bool) {
        let was_declared = !std::mem::replace(&mut self.departure.undeclared, !is_declared);
        if is_declared && !was_declared && !self.departure.stopping && !self.departure.lag.has_left() {
            self.come_back(now);
        }
    }

    /// Whether neither the newest generation nor the active one declares this node.
    fn is_succeeded(&self) -> bool {
        self.departure.undeclared && self.is_declared_in_force() == Some(false)
    }

    fn is_declared_in_force(&self) -> Option<bool> {
        self.in_force().map(|it| it.desired.nodes.contains_key(self.protocol.me()))
    }

    /// Once a view that leads to voters without this node is settled, the node leaves. If the change is not complete
    /// within `join` after that, the node returns with a new incarnation, so that the voters have their majority.
    fn leave_set(&mut self, now: Instant) {
        if !self.protocol.is_draining() && self.is_succeeded() {
            self.protocol.set_draining(now, true);
        }
        let configuration = self.protocol.accepted().map(|view| view.configuration());
        let left_out = configuration
            .and_then(|configuration| configuration.next.as_ref())
            .is_some_and(|next| !next.contains(self.protocol.me()));
        let counts = configuration.is_some_and(|configuration| configuration.contains(self.protocol.me()));
        let is_outlived = self.protocol.is_outlived(now);
        let Departure { stopping, undeclared, drained, .. } = self.departure;
        // The change was completed without this node, or given up in favour of voters with it: a later one may name the node
        // again.
        if is_outlived || !left_out {
            let left = self.protocol.is_leaving() && (!undeclared || (counts && !is_outlived));
            let gave_away = !undeclared && self.protocol.is_draining() != drained;
            if (left || gave_away) && !stopping && !self.departure.lag.has_left() {
                self.come_back(now);
            }
            return;
        }
        // A node that the generation in force declares may still have to take over from others.
        let may_take_over = self.is_declared_in_force() == Some(true);
        let is_free = self.protocol.is_draining() || (self.vips.serves_nothing() && !may_take_over);
        if self.protocol.is_settled() && self.protocol.is_member() && !self.protocol.is_leaving() && is_free {
            self.protocol.leave(now);
        }
        let waited = self.departure.said_goodbye_at.is_some_and(|at| now >= at + self.protocol.timing().join);
        if waited && !stopping {
            self.departure.said_goodbye_at = None;
            self.protocol.rejoin(now);
            self.protocol.set_draining(now, true);
        }
    }
}
