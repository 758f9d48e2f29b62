//! Tracks the node of a pair that needs neither its peer nor the git server. That node has won the
//! ticket, or its peer has stopped as planned and so had to pass its vote.

use super::World;
use crate::time::Instant;

#[derive(Default)]
pub(super) struct SoleVoter {
    node: Option<usize>,
    /// The last time at which a host of the pair did not run, or heartbeats had no path.
    apart_at: Instant,
}

impl SoleVoter {
    pub fn is(&self, node: usize) -> bool {
        self.node == Some(node)
    }

    pub const fn exists(&self) -> bool {
        self.node.is_some()
    }

    /// The daemon has ended, and has lost a win or a borrowed vote with its memory.
    pub fn forget(&mut self, node: usize) {
        self.node.take_if(|voter| *voter == node);
    }
}

impl World {
    /// The git server has accepted a ticket from the daemon that started at `since`.
    pub(super) fn note_ticket(&mut self, node: usize, since: Instant) {
        if self.ticket_holder() != Some(node) {
            self.sole_voter.forget(node);
        } else if self.machines[node].up_since == since && self.is_up(node) {
            self.sole_voter.node = Some(node);
        }
    }

    /// A daemon exits after a planned stop.
    pub(super) fn note_exit(&mut self, node: usize) {
        let Some(peer) = self.rival_for_ticket(node) else { return };
        let were_together = self.now > self.sole_voter.apart_at + self.detection_time();
        if were_together && self.has_been_sound(peer) && self.ticket_holder() != Some(node) {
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
