//! The recovery of a roster while the Nodes of the silent seats exist, but are not ready.
//!
//! The survivors cannot tell a host that is off from one behind a partition. They go by the
//! roster's own rule, and the world checks that the other side never has a quorum beside them.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_membership::roster::overlap::rules_out_old_majority;

use super::World;
use crate::addresses::vip;
use crate::faults::{Fault, links};
use crate::report::Violation;

impl World {
    /// Whether the roster may recover at all.
    pub(super) fn may_shrink(&self) -> bool {
        self.commit.declared.len() > 1 && !self.generation.desired.has_strict_pool()
    }

    /// Half of the seats or one more lose their peers and the API server. Returns these seats.
    pub(super) fn lose_seats(&mut self) -> BTreeSet<usize> {
        let seats = self.commit.declared.len();
        let count = (seats.div_ceil(2) + self.draws.pick(2)).min(seats - 1);
        // The first slot may have the daemon that never restarts.
        let lost: BTreeSet<usize> =
            self.commit.declared.iter().rev().take(count).copied().collect();
        let crosses = |from, to| lost.contains(&from) != lost.contains(&to);
        self.strike(Fault::Cut(links(self.machines.len(), crosses)));
        for &node in &lost {
            self.strike(Fault::GitAway { node, on: true });
            if self.draws.below(3) == 0 {
                let down = Duration::from_secs(self.draws.between(1, 20));
                self.strike(Fault::KillHost { node, down });
            }
        }
        lost
    }

    /// Forms a cluster in which the lost seats have no vote, and returns whether the rule allows that.
    pub(super) fn drop_votes(&mut self, lost: &BTreeSet<usize>) -> bool {
        let survivors = &self.commit.declared - lost;
        let Some(&winner) = survivors.first() else { return false };
        let new = survivors.iter().map(|node| self.commit.name(*node)).collect();
        let old = self.generation.names();
        if !rules_out_old_majority(&new, &old, &old) {
            return false;
        }
        self.step(winner, Event::Form(new));
        true
    }

    /// A strict pool would have two owners if both sides had a lease, each without the other. A
    /// random fault may end the partition early, and the sides then share one quorum.
    pub(super) fn judge_second_quorum(&mut self, lost: &BTreeSet<usize>) {
        let mut leased = self.installed();
        leased.retain(|node| {
            let engine = self.machines[*node].engine.as_ref();
            engine.is_some_and(|engine| engine.protocol().lease().is_some())
        });
        let (there, here): (Vec<_>, Vec<_>) = leased.into_iter().partition(|it| lost.contains(it));
        for &one in &there {
            for &other in &here {
                if !self.has_in_view(one, other) && !self.has_in_view(other, one) {
                    let violation = Violation { at: self.now, vip: vip(0), nodes: [one, other] };
                    return self.checker.violations.push(violation);
                }
            }
        }
    }

    fn has_in_view(&self, node: usize, peer: usize) -> bool {
        let view = self.machines[node].engine.as_ref().and_then(|it| it.protocol().accepted());
        view.is_some_and(|view| view.members().contains_key(&self.commit.name(peer)))
    }
}
