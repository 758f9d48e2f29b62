//! Runs the parts in the order of one step.

use std::sync::Arc;

use super::{Multicast, Outgoing, Protocol};
use crate::alarm::Alarm;
use crate::proposer::Next;
use crate::sender::Stance;
use rendezvip_lease::{Change, Request, View};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// A bound on the views that one call of [`Protocol::advance`] accepts. Each view is higher than
/// the last and a second proposal needs news, so the call ends earlier by itself.
const MAX_VIEWS_PER_CALL: usize = 4;

impl Protocol {
    /// Begins a step by checking for a stall of this node and for the end of its lease. Returns
    /// whether the lease lapsed.
    pub fn begin(&mut self, now: Instant) -> bool {
        let due = self.due();
        let late = now.since(due);
        if late > self.timing().stall {
            let keeps_lease = self.lease() >= Some(due) && self.alone().may_keep_lease_after(late);
            let replies_due = now + self.timing().reply_time();
            self.knowledge.request().excuse_stall(now, late, replies_due, keeps_lease);
        }
        self.tuner.begin(now, due, &self.knowledge, &self.sender.network(now, &self.knowledge));
        if late > self.timing().lease {
            self.isolation.note_long_stall(now);
        }
        self.alarm = Alarm::at(Instant::NEVER);
        if self.alone().has_left_other_voter_alone(now, late) {
            self.lapse(now);
            return true;
        }
        self.request(|agreement| agreement.notice_lapse(now))
    }

    /// Acts on all that this node knows now, by accepting a view or proposing one. Returns whether
    /// the accepted view changed.
    pub fn advance(&mut self, now: Instant) -> bool {
        let lost = self.expire(now);
        self.bidder.bid(now, &mut self.knowledge, &self.tuner, &mut self.alarm);
        self.react();
        self.give_away_when_ready(now);
        self.update_voters(now);
        self.restart_if_needed(now, &lost);
        self.update_lead(now);
        let accepted = (0..MAX_VIEWS_PER_CALL).take_while(|_| self.accept_next_view(now)).count();
        let was_alone = self.is_alone();
        self.routine_step(now);
        // A stale peer must not share the VIPs for a moment with a node that is about to lead.
        if !was_alone && self.is_alone() && self.lead().prevailing(now).is_some() {
            self.update_lead(now);
        }
        accepted > 0
    }

    /// Ends what has run out. Returns the peers that have just become silent.
    fn expire(&mut self, now: Instant) -> Vec<NodeName> {
        let fresh_for = self.tuner.own_times(self.timing()).risk;
        self.knowledge.request().expire(now, fresh_for);
        let mut lost = Vec::new();
        while let Some(change) = self.knowledge.request().next_change() {
            match change {
                Change::Silent(name) => lost.push(name),
                other => self.react_to(other),
            }
        }
        lost
    }

    /// Writes voters to the disk that no view brings.
    fn update_voters(&mut self, now: Instant) {
        self.request(|agreement| agreement.learn_voters(now));
        if let Some(next) = self.proposer.choose_next_voters(now, self.surroundings()) {
            self.request(|agreement| agreement.vote_for(next));
        }
        self.knowledge.join_both_versions(now);
        self.react();
    }

    fn restart_if_needed(&mut self, now: Instant, lost: &[NodeName]) {
        let (proposer, around, alarm) = self.proposing();
        if proposer.must_restart(now, around, alarm, lost) {
            self.request(|agreement| agreement.begin_incarnation(now));
        }
        let (proposer, around, alarm) = self.proposing();
        if proposer.must_start_over(now, around, alarm) {
            self.request(|agreement| agreement.start_over(now));
        }
    }

    fn update_lead(&mut self, now: Instant) {
        if self.isolation.update_lead(now, &mut self.knowledge) {
            self.sender.tell_all();
        }
    }

    /// Returns whether there was a view to accept.
    fn accept_next_view(&mut self, now: Instant) -> bool {
        let (proposer, around, alarm) = self.proposing();
        match proposer.next_view(now, around, alarm) {
            Next::Accept(view) => return self.accept(now, &view),
            Next::Announce => self.sender.tell_all(),
            Next::Wait => {}
        }
        false
    }

    /// Returns whether the agreement has accepted the view. It first writes new voters to the disk.
    pub(super) fn accept(&mut self, now: Instant, view: &Arc<View>) -> bool {
        let result = self.knowledge.accept(now, view);
        self.react();
        if result.is_err() {
            return false;
        }
        if self.before().is_none_or(|before| before.configuration() != view.configuration()) {
            self.tuner.forget_confirmation();
        }
        let (proposer, around, _) = self.proposing();
        proposer.note_accepted(now, around);
        self.knowledge.note_accepted(view);
        self.reunion.end_yield();
        // A returning node first accepts the old view of its peer, which decides nothing.
        if self.is_member() {
            self.isolation.leads_mut().end();
        }
        true
    }

    /// Whether this node has a lease, and its view needs no change. Only new information or a delay
    /// ends this state.
    pub fn is_steady_state(&self, now: Instant) -> bool {
        let is_departing = self.is_draining() || self.is_leaving();
        let uses_tie_breaker = self.bidder.uses_ticket(self) || self.decides_alone();
        let needs_no_change = |view| self.proposer.needs_no_change(now, self.surroundings(), view);
        self.lease() > Some(now)
            && !is_departing
            && !uses_tie_breaker
            && !self.tuner.lost_quorum_recently(now)
            && self.own_view().map(AsRef::as_ref).is_some_and(needs_no_change)
    }

    /// Whether all heartbeats, all acknowledgements and this node's own steps are on time.
    pub fn is_on_time(&self, now: Instant) -> bool {
        self.sender.is_on_time(now)
            && now <= self.due() + self.timing().stall
            && self.lease() > Some(now)
    }

    /// Does what remains of [`Protocol::advance`] while [`Protocol::is_steady_state`] and
    /// [`Protocol::is_on_time`] hold.
    pub fn routine_step(&mut self, now: Instant) {
        self.request(|agreement| agreement.renew_lease(now));
        if self.isolation.update(
            now,
            &mut self.knowledge,
            &self.bidder,
            &self.tuner,
            &mut self.alarm,
        ) {
            self.sender.tell_all();
        }
    }

    /// The request to make of the git server now. Call this after [`Protocol::advance`]. The kernel
    /// must have the current lease before the request leaves.
    pub fn take_ticket_request(&mut self, now: Instant) -> Option<Request> {
        self.bidder.take_request(now, &self.knowledge, &self.tuner, &mut self.alarm)
    }

    /// Returns the multicast datagram that is due now. Call this before [`Protocol::flush`], which
    /// then skips the peers that it reaches.
    pub fn multicast(&mut self, now: Instant) -> Option<Multicast> {
        if self.sender.choose_transport(now, &self.knowledge) {
            self.adapt_lease(now);
        }
        let stance = self.stance(now);
        self.sender.multicast(now, &mut self.knowledge, &stance, &mut self.alarm)
    }

    /// Ends a step, and returns all unicast datagrams that are due. Afterwards [`Protocol::due`] is
    /// up to date.
    pub fn flush(&mut self, now: Instant) -> Vec<Outgoing> {
        // This step has dealt with earlier deadlines. Keeping one of them would look like a stall
        // in the next step.
        self.alarm = Alarm::at(self.due().max(now));
        // A returning member gets a heartbeat as soon as this node begins to acknowledge it.
        if self.tuner.has_patience() {
            for name in self.request(|agreement| agreement.take_newly_acked(now)) {
                self.sender.ask(&name);
            }
        }
        let stance = self.stance(now);
        self.sender.flush(now, &mut self.knowledge, &stance, &mut self.alarm)
    }

    /// Begins an exchange with a node that is no peer, and may run a second cluster.
    pub fn call_stranger(&mut self, now: Instant, name: NodeName) -> Outgoing {
        let stance = self.stance(now);
        self.sender.call_stranger(now, &mut self.knowledge, &stance, name)
    }

    pub(super) fn stance(&self, now: Instant) -> Stance {
        Stance {
            is_alone: self.is_alone(),
            eligibility: self.alone().reported_eligibility(),
            held_back: self.proposer.held_back(),
            own_times: self.tuner.own_times(self.timing()),
            lost_quorum_recently: self.tuner.lost_quorum_recently(now),
        }
    }
}
