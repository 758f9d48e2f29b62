//! Tracks the node of a pair that needs neither its peer nor the git server. That node has won the
//! ticket, or its peer has stopped as planned and so had to pass its vote.

use std::collections::{BTreeMap, BTreeSet};

use rendezvip_lease::Request;
use rendezvip_types::time::Instant;

use super::World;
use crate::faults::Fault;
use crate::site::Port;

#[derive(Default)]
pub(super) struct SoleVoter {
    node: Option<usize>,
    /// The last time at which a host of the pair did not run, or heartbeats had no path.
    apart_at: Instant,
    /// The last fault of each node that worsens its bid.
    faulty_at: BTreeMap<usize, Instant>,
    /// The latest time at which the node learns that the server has accepted its claim.
    told_at: Instant,
    /// The drained nodes that reached the git server when their drain began.
    may_release: BTreeSet<usize>,
}

impl SoleVoter {
    pub(crate) fn is(&self, node: usize) -> bool {
        self.node == Some(node)
    }

    pub(crate) const fn exists(&self) -> bool {
        self.node.is_some()
    }

    /// A node may abandon a claim if it has a fault between the push and the server's answer. It
    /// has not won then.
    pub(crate) fn note_fault(&mut self, now: Instant, fault: &Fault) {
        let node = match fault {
            Fault::Port(node, Port::Down | Port::Blocked) => node,
            Fault::Trouble { node, on: true, .. } => node,
            _ => return,
        };
        self.faulty_at.insert(*node, now);
        if now < self.told_at {
            self.forget(*node);
        }
    }

    /// A drained winner has to free the ticket. It cannot know whether an unanswered push has
    /// arrived, so its win ends when the push leaves.
    pub(crate) fn note_request(&mut self, node: usize, request: &Request) {
        let is_release =
            matches!(request, Request::Write(ticket, _) if ticket.claimant().is_none());
        if is_release && self.may_release.contains(&node) {
            self.forget(node);
        }
    }

    /// The node has lost its win or its borrowed vote, for example because its daemon has ended.
    pub(crate) fn forget(&mut self, node: usize) {
        self.node.take_if(|voter| *voter == node);
    }
}

impl World {
    /// The git server has accepted a ticket from the daemon that started at `since`.
    pub(super) fn note_ticket(&mut self, node: usize, since: Instant, sent_at: Instant) {
        let faulty_at = self.sole_voter.faulty_at.get(&node);
        let may_abandon = faulty_at.is_some_and(|at| *at >= sent_at);
        if self.ticket_claimant() != Some(node) {
            self.sole_voter.forget(node);
        } else if self.machines[node].up_since == since && self.is_up(node) && !may_abandon {
            self.sole_voter.node = Some(node);
            self.sole_voter.told_at = self.now + self.forge.longest_request();
        }
    }

    /// A winner that is drained while the git server is down must keep its win.
    pub(super) fn note_drain(&mut self, fault: &Fault) {
        let Fault::Drain { node, on } = *fault else { return };
        if on && self.reaches_git(node) {
            self.sole_voter.may_release.insert(node);
        } else {
            self.sole_voter.may_release.remove(&node);
        }
    }

    /// A daemon exits after a planned stop.
    pub(super) fn note_exit(&mut self, node: usize) {
        let Some(peer) = self.rival_for_ticket(node) else { return };
        let were_together = self.now > self.sole_voter.apart_at + self.detection_time();
        // `has_been_sound` misses a fault that began after the last probe.
        let is_peer_sound = self.is_in_service(peer) && self.has_been_sound(peer);
        if were_together && is_peer_sound && self.ticket_claimant() != Some(node) {
            self.sole_voter.node = Some(peer);
        }
    }

    /// Ends the role when the node reaches its peer again.
    pub(super) fn update_sole_voter(&mut self) {
        let Some(one) = self.commit.declared.first().copied() else { return };
        let Some(other) = self.rival_for_ticket(one) else {
            self.sole_voter.node = None;
            return;
        };
        if !self.all_run() || !self.has_path(one, other) {
            self.sole_voter.apart_at = self.now;
        }
        if self.has_majority(one) {
            self.sole_voter.node = None;
        }
    }
}
