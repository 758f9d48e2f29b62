//! Decides when one node of a pair claims the ticket on the git server, or asks for its peer's vote.
//!
//! | term | meaning |
//! | --- | --- |
//! | doubt | the time without a lease or a fresh acknowledgement, which leads to a claim |
//! | bid | how long a node in doubt waits, so that the better owner claims first |
//! | trial | the push of a free ticket, which measures how long a claim would take |
//! | armed | the node could win a tie now |
//!
//! The agreement decides which ticket may be written, and who has won.

mod branch;

use std::time::Duration;

use serde::Serialize;

use crate::alarm::Alarm;
use crate::knowledge::Knowledge;
use crate::ticket::TicketTimes;
use crate::tuner::{TimeForPush, Tuner};
use rendezvip_lease::{Agreement, Found, LoanMessage, Purpose, Request, TicketWishes};
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::CommitHash;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

use branch::Branch;

/// How soon this node claims the ticket, from earliest to latest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Bid {
    /// The node has more VIPs than its peer, and claims first.
    First,
    /// The node has fewer VIPs than its peer.
    Second,
    /// The node serves no VIP. It cannot start any before its peer's lease ends, so it loses no
    /// time by leaving a live owner a clear lead.
    Idle,
    /// The node's gateway is silent. The claim leaves early enough to win before the lease ends.
    Third,
    /// The node has lost a link, reaches nobody or fails a check, so it claims only after its peer
    /// could have won.
    Late,
    /// The node reaches nobody and has fewer VIPs than its peer, so it also waits for a late claim.
    Last,
    /// The node can serve nothing.
    #[default]
    Never,
}

/// Why this node could not win a tie now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unarmed {
    /// A request failed.
    Failure(String),
    /// The branch lacks the latest ticket.
    NoTicket,
    /// The ticket is for other voters.
    OtherVoters,
    /// The named peer holds the ticket, or has this node's vote.
    HeldBy(NodeName),
    /// No push has succeeded since the daemon started.
    Untried,
}

/// This node's part in a tie.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Bidder {
    /// The cluster declares `tieBreaker: git`.
    is_declared: bool,
    times: TicketTimes,
    bid: Bid,
    /// When this node began to lack a lease or a fresh acknowledgement, or saw its peer stop.
    doubt_since: Option<Instant>,
    branch: Branch,
}

impl Bidder {
    /// Sets whether the git server breaks ties, and how soon this node claims the ticket. `times`
    /// is `None` unless the cluster declares `tieBreaker: git`.
    pub fn set_bid(&mut self, times: Option<TicketTimes>, bid: Bid) {
        self.is_declared = times.is_some();
        self.times = times.unwrap_or(self.times);
        self.bid = bid;
    }

    /// Makes a trial push as soon as both nodes agree.
    pub const fn try_ticket(&mut self) {
        self.branch.hurry_trial();
    }

    /// Makes the next request for the ticket at once, to find out whether the git server is down.
    pub const fn check_ticket(&mut self) {
        self.branch.hurry();
    }

    pub(crate) const fn tie<'a>(&'a self, knowledge: &'a Knowledge) -> Tie<'a> {
        Tie { bidder: self, knowledge }
    }

    /// Whether the cluster has a ticket, or this node has won with one.
    pub(crate) fn uses_ticket(&self, knowledge: &Knowledge) -> bool {
        self.is_declared || knowledge.won_with().is_some()
    }

    /// The time that the lease must leave for a claim, once a push has been measured.
    pub(crate) fn time_for_push(&self, knowledge: &Knowledge) -> Option<TimeForPush> {
        if !self.is_declared || knowledge.other_voter().is_none() {
            return None;
        }
        let push = self.branch.push?;
        Some(TimeForPush { needed: self.times.time_for(push), longest: self.times.longest })
    }

    /// Records a ticket that the peer or an earlier run has seen. Two commits with one number come
    /// from two repositories, so neither counts.
    pub(crate) fn hear_of_ticket(
        &mut self,
        agreement: &mut Agreement,
        serial: u64,
        commit: Option<CommitHash>,
    ) {
        let highest = agreement.highest_serial();
        // Only free tickets can conflict, because a winner may push one claim as two commits.
        let free = agreement.latest_ticket().filter(|(_, ticket)| ticket.claimant().is_none());
        let differs = free.zip(commit).is_some_and(|((own, _), other)| own != other);
        // A higher serial number makes both tickets outdated.
        let serial = serial.saturating_add(u64::from(differs && serial == highest));
        if serial > highest {
            agreement.hear_of_ticket(serial);
            self.branch.hurry();
        }
    }

    /// The highest serial number, if it has to be saved.
    pub(crate) fn take_ticket_seen(&mut self, knowledge: &Knowledge) -> Option<u64> {
        self.branch.take_unsaved(knowledge.highest_serial())
    }

    /// Handles the git server's reply to a request.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        agreement: &mut Agreement,
        request: &Request,
        found: Result<Found, String>,
    ) {
        self.branch.answered(now, request, found, &self.times, agreement);
    }

    /// Ends the doubt after a win. Returns how long it lasted, if no view was accepted since it
    /// began. The peer was then only slow.
    pub(crate) fn end_doubt(&mut self, now: Instant, knowledge: &Knowledge) -> Option<Duration> {
        let since = self.doubt_since.take().filter(|since| knowledge.accepted_at() < *since)?;
        Some(now.since(since))
    }

    /// Claims the ticket if that is due, or stops claiming it.
    pub(crate) fn bid(
        &mut self,
        now: Instant,
        knowledge: &mut Knowledge,
        tuner: &Tuner,
        alarm: &mut Alarm,
    ) {
        if knowledge.won_with().is_some() {
            return;
        }
        let Some(purpose) = self.poll_claim(now, knowledge, tuner, alarm) else {
            return knowledge.request().stop_claiming();
        };
        if !knowledge.wants_ticket() {
            self.branch.hurry();
        }
        knowledge.request().claim_ticket(purpose == Purpose::PeerStops);
    }

    /// Why this node wants the ticket now, if it does. Also updates `doubt_since`, and schedules a
    /// wake-up for a claim that is not due yet.
    fn poll_claim(
        &mut self,
        now: Instant,
        knowledge: &Knowledge,
        tuner: &Tuner,
        alarm: &mut Alarm,
    ) -> Option<Purpose> {
        let timing = knowledge.timing();
        let risk = tuner.own_times(timing).risk;
        let may_claim = self.is_declared && knowledge.may_claim();
        let other_voter = if may_claim { knowledge.other_voter() } else { None };
        let Some(peer) = other_voter.and_then(|name| knowledge.peers().get(name)) else {
            self.doubt_since = None;
            return None;
        };

        // A borrower still claims, because only the ticket survives its restart.
        if knowledge.decides_alone() {
            return Some(Purpose::PeerStops);
        }
        let has_stopped = knowledge.has_stopped(&peer.name);
        // A late bid leaves a healthy peer time to win. The peer does so within its own lease,
        // which may be the longer one.
        let own_lease = knowledge.asked_lease();
        let longer_lease = peer.asked_lease.map_or(own_lease, |lease| lease.max(own_lease));
        let fresh_until = peer.acked_at + risk;
        let is_heard = peer.heard_at.is_some_and(|at| now < at + timing.late);
        let is_echoed =
            peer.echo_until.is_some_and(|until| now < until) && now < peer.echoed_at + timing.lease;
        if knowledge.lease().is_some() && !has_stopped && !alarm.poll(now, fresh_until) {
            self.doubt_since = None;
            return None;
        }
        if self.bid == Bid::Never && knowledge.lease().is_none() && knowledge.has_had_lease() {
            // The delay begins with the next bid. Both nodes would otherwise claim at once when
            // their switch returns, before a heartbeat can cross.
            self.doubt_since = None;
            return None;
        }
        let since = *self.doubt_since.get_or_insert(now);
        let step = timing.bid_step();
        let push = self.branch.push.unwrap_or_default();
        let delay = match self.bid {
            Bid::Never => return None,
            _ if knowledge.superseded_by(now).is_some() || knowledge.is_reading_recorded() => {
                return None;
            }
            _ if has_stopped => return Some(Purpose::PeerStops),
            // The two are about to agree on a view.
            _ if knowledge.lease().is_none() && is_echoed => timing.admission_timeout(),
            Bid::Last if !knowledge.has_had_lease() => timing.admission_timeout(),
            _ if !knowledge.has_had_lease() => timing.join,
            Bid::First => Duration::ZERO,
            // A node that still hears its peer would have to wait for its silence after the win.
            Bid::Second if is_heard => step * 2,
            Bid::Second => step,
            // The lease leaves two steps and a reserve for these waits.
            Bid::Idle => step * 2 + self.times.idle_delay(push),
            Bid::Third => step * 2 + self.times.third_delay(push),
            Bid::Late => longer_lease,
            Bid::Last => longer_lease * 2,
        };
        // Doubt begins when the last acknowledgement is `risk` old. Even the first bid waits until
        // that acknowledgement would have expired without a tie-breaker.
        let rung = tuner.lease_without_push(now, timing);
        let mut slack = rung.saturating_sub(risk);
        if self.bid == Bid::First && is_heard && knowledge.lease().is_some() {
            // The peer still sends, so it has not stalled but receives nothing. This node waits no
            // longer than the declared lease, or a peer with a shorter lease would claim first.
            slack = slack.min(timing.lease.saturating_sub(risk));
        }
        alarm.poll(now, since + slack + delay).then_some(Purpose::PeerIsSilent)
    }

    /// The request that is due now.
    pub(crate) fn take_request(
        &mut self,
        now: Instant,
        knowledge: &Knowledge,
        tuner: &Tuner,
        alarm: &mut Alarm,
    ) -> Option<Request> {
        let Self { branch, times, .. } = self;
        let wishes = TicketWishes {
            is_declared: self.is_declared,
            is_trial_due: now >= branch.trial_at || branch.refused.is_some(),
            fresh_for: tuner.own_times(knowledge.timing()).risk,
        };
        let wanted = knowledge.ticket_request(now, wishes)?;
        let is_at_rest = wanted == Request::Read
            && knowledge.lease().is_some()
            && !knowledge.wants_ticket()
            && !knowledge.contends();
        let is_free =
            knowledge.latest_ticket().is_some_and(|(_, ticket)| ticket.claimant().is_none());
        let due = if is_at_rest {
            branch.read_due_at_rest(times, is_free)
        } else {
            branch.due(&wanted, times)
        };
        if !alarm.poll(now, due) {
            return None;
        }
        branch.ask(now, wanted.clone());
        alarm.set(now + times.limit);
        Some(wanted)
    }
}

/// The state of the tie, as this node sees it.
#[derive(Debug, Clone, Copy)]
pub struct Tie<'a> {
    bidder: &'a Bidder,
    knowledge: &'a Knowledge,
}

impl Tie<'_> {
    /// The measured duration of a push, or the reason why this node could not win now.
    pub fn armed(self, now: Instant) -> Result<Duration, Unarmed> {
        let Self { bidder: Bidder { branch, .. }, knowledge } = self;
        let claimant = knowledge.ticket().and_then(|(_, ticket)| ticket.claimant());
        if let Some(claimant) = knowledge.vote_lent_to().or(claimant)
            && claimant != knowledge.me()
        {
            return Err(Unarmed::HeldBy(claimant.clone()));
        }
        if let Some(failure) = branch.failure() {
            return Err(Unarmed::Failure(failure.clone()));
        }
        if branch.is_overdue(now) {
            return Err(Unarmed::Failure("the git server is slow to answer".to_owned()));
        }
        if knowledge.stale_tip().is_some() {
            return Err(Unarmed::NoTicket);
        }
        // An unread ticket does not disarm the node: each trial push of the peer replaces the
        // ticket, and this node reads the new one within a moment.
        if knowledge.latest_ticket().is_some() && knowledge.ticket().is_none() {
            return Err(Unarmed::OtherVoters);
        }
        branch.push.ok_or(Unarmed::Untried)
    }

    /// Whether the peer may have to wait for this node after a stop, because it holds the ticket or
    /// its claim may have arrived.
    pub fn may_hold_ticket(self) -> bool {
        let Self { bidder, knowledge } = self;
        let holds =
            knowledge.ticket().is_some_and(|(_, ticket)| ticket.claimant() == Some(knowledge.me()));
        knowledge.won_with().is_some() || holds || bidder.branch.may_have_claim
    }

    /// The highest serial number that this node has heard of, and the commit that it has read with
    /// it.
    pub fn ticket_seen(self) -> (u64, Option<CommitHash>) {
        (self.knowledge.highest_serial(), self.knowledge.latest_ticket().map(|(commit, _)| commit))
    }

    /// Whether this node doubts that its peer still acknowledges it, and has not won.
    pub fn doubts(self, now: Instant) -> bool {
        let Self { bidder, knowledge } = self;
        knowledge.lease().is_some()
            && !knowledge.decides_alone()
            && bidder.doubt_since.is_some_and(|since| now >= since + knowledge.timing().retry)
    }

    /// The extension for this node's next heartbeats, if a loan is wanted or under way.
    pub fn loan_message(self, now: Instant) -> Option<Vec<u8>> {
        let request = || self.needs_loan(now).then_some(LoanMessage::Request);
        let message = self.knowledge.loan_message().or_else(request)?;
        Some(Kind::Loan.message(&postcard::to_vec(&message).unwrap_or_default()))
    }

    /// Whether the peer is about to exit, and this node does not expect to win in time. The ticket
    /// comes first, because it survives a restart of the winner.
    fn needs_loan(self, now: Instant) -> bool {
        let Self { bidder, knowledge } = self;
        let Some(since) = bidder.doubt_since else { return false };
        if !knowledge.wants_ticket() {
            return false;
        }
        knowledge
            .other_voter()
            .is_some_and(|peer| knowledge.has_stopped(peer) && knowledge.hears(now, peer))
            && (now >= since + bidder.times.borrow_after
                || matches!(self.armed(now), Err(Unarmed::Failure(_))))
    }
}
