//! Breaks the tie of a two-node cluster. A node that its peer does not acknowledge claims the
//! ticket on the git server, and a successful claim counts as a third vote.
//!
//! | term | meaning |
//! | --- | --- |
//! | ticket | the newest commit of one branch; it is free, or held by a node |
//! | doubt | the time without a lease or a fresh acknowledgement, which leads to a claim |
//! | bid | how long a node in doubt waits, so that the better owner claims first |
//! | attempt, win | the claim that this node pushes; that claim once the server shows it |
//! | trial | the push of a free ticket, which measures how long a claim would take |
//! | armed | the node could win a tie now |
//!
//! `docs/internals/ties.md` has the rules and the argument for their safety.

use std::time::Duration;

use serde::Serialize;

use super::Protocol;
use crate::heartbeat::{Flags, Heartbeat, Says};
use crate::peer::Peer;
use crate::rule::Rule;
use crate::ticket::{Branch, Found, Purpose, Request, StaleTip, Ticket, TicketTimes};
use crate::view::{Configuration, View};
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::CommitHash;
use rendezvip_types::time::Instant;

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
pub(super) struct Tie {
    /// The cluster declares `tieBreaker: git`.
    is_declared: bool,
    times: TicketTimes,
    bid: Bid,
    /// When this node began to lack a lease or a fresh acknowledgement, or saw its peer stop.
    doubt_since: Option<Instant>,
    /// Whether this node wants the ticket.
    is_claiming: bool,
    /// The claim that this node is trying to push.
    attempt: Option<Ticket>,
    /// The claim that the server took.
    win: Option<(CommitHash, Ticket)>,
    branch: Branch,
}

impl Tie {
    /// The cluster has a ticket, or this node has won with one.
    pub(crate) const fn is_in_use(&self) -> bool {
        self.is_declared || self.win.is_some()
    }

    pub(crate) const fn is_claiming(&self) -> bool {
        self.is_claiming
    }

    /// When the present claim has taken too long for a peer that waits to exit.
    pub(crate) fn claim_overdue_at(&self) -> Option<Instant> {
        if !self.is_claiming {
            return None;
        }
        Some(self.doubt_since? + self.times.borrow_after)
    }

    /// The latest ticket, whichever voters it names.
    pub(crate) fn latest_ticket(&self) -> Option<&Ticket> {
        self.branch.current().map(|(_, ticket)| ticket)
    }
}

impl Protocol {
    /// Sets whether the git server breaks ties, and how soon this node claims the ticket. `times`
    /// is `None` unless the cluster declares `tieBreaker: git`.
    pub fn set_bid(&mut self, times: Option<TicketTimes>, bid: Bid) {
        self.tie.is_declared = times.is_some();
        self.tie.times = times.unwrap_or(self.tie.times);
        self.tie.bid = bid;
    }

    /// Whether this node tries to get the ticket.
    pub const fn wants_ticket(&self) -> bool {
        self.tie.is_claiming
    }

    /// The commit with which this node has won.
    pub fn won_with(&self) -> Option<CommitHash> {
        self.tie.win.as_ref().map(|(commit, _)| *commit)
    }

    /// Whether this node is a quorum without its peer, with the ticket or with the peer's vote.
    pub const fn decides_alone(&self) -> bool {
        self.tie.win.is_some() || self.borrowed.is_some()
    }

    /// Whether a win or a loan is the deciding vote among these voters.
    pub(super) fn has_deciding_vote(&self, voters: &Configuration) -> bool {
        self.tie.win.as_ref().is_some_and(|(_, win)| win.voters == *voters)
            || self.borrowed.as_ref().is_some_and(|(pair, _)| pair == voters)
    }

    /// Whether this node claims the ticket or decides alone.
    pub(super) const fn contends(&self) -> bool {
        self.tie.attempt.is_some() || self.decides_alone()
    }

    /// The other voter, if the voters on disk are a pair with this node.
    pub fn other_voter(&self) -> Option<&NodeName> {
        let voters =
            self.voters_on_disk().filter(|voters| voters.is_pair() && self.is_written())?;
        self.me.other_in_pair(voters.current.iter())
    }

    fn other_voter_state(&self) -> Option<(&NodeName, &Peer)> {
        self.peers.get_key_value(self.other_voter()?)
    }

    /// The latest ticket, if it is for the voters on disk.
    fn ticket(&self) -> Option<(CommitHash, &Ticket)> {
        let is_ours = |ticket: &Ticket| {
            Some(&ticket.voters) == self.voters_on_disk() || !self.enforces(Rule::TicketNamesVoters)
        };
        self.tie.branch.current().filter(|(_, ticket)| is_ours(ticket))
    }

    /// The measured duration of a push, or the reason why this node could not win now.
    pub fn armed(&self, now: Instant) -> Result<Duration, Unarmed> {
        let branch = &self.tie.branch;
        let claimant = self.ticket().and_then(|(_, ticket)| ticket.claimant());
        if let Some(claimant) = self.vote_lent_to().or(claimant)
            && *claimant != self.me
        {
            return Err(Unarmed::HeldBy(claimant.clone()));
        }
        if let Some(failure) = branch.failure() {
            return Err(Unarmed::Failure(failure.clone()));
        }
        if branch.is_overdue(now) {
            return Err(Unarmed::Failure("the git server is slow to answer".to_owned()));
        }
        if branch.stale_tip.is_some() {
            return Err(Unarmed::NoTicket);
        }
        // An unread ticket does not disarm the node: each trial push of the peer replaces the
        // ticket, and this node reads the new one within a moment.
        if branch.current().is_some() && self.ticket().is_none() {
            return Err(Unarmed::OtherVoters);
        }
        branch.push.ok_or(Unarmed::Untried)
    }

    /// Whether the peer may have to wait for this node after a stop, because it holds the ticket or
    /// its claim may have arrived.
    pub fn may_hold_ticket(&self) -> bool {
        let holds = self.ticket().is_some_and(|(_, ticket)| ticket.claimant() == Some(&self.me));
        self.tie.win.is_some() || holds || self.tie.branch.may_have_claim
    }

    /// The highest serial number that this node has heard of, and the commit that it has read with
    /// it.
    pub fn ticket_seen(&self) -> (u64, Option<CommitHash>) {
        (self.tie.branch.highest(), self.tie.branch.current().map(|(commit, _)| commit))
    }

    /// Records a ticket that the peer or an earlier run has seen. Two commits with one number come
    /// from two repositories, so neither counts.
    pub fn hear_of_ticket(&mut self, serial: u64, commit: Option<CommitHash>) {
        let (highest, own) = self.ticket_seen();
        // Only free tickets can conflict, because a winner may push one claim as two commits.
        let is_free =
            self.tie.branch.current().is_some_and(|(_, ticket)| ticket.claimant().is_none());
        let differs = serial == highest && own.zip(commit).is_some_and(|(own, other)| own != other);
        if differs && is_free {
            // A higher serial number makes both tickets outdated.
            self.tie.branch.hear_of(serial.saturating_add(1));
        } else {
            self.tie.branch.hear_of(serial);
        }
    }

    /// The highest serial number, if it has to be saved.
    pub fn take_ticket_seen(&mut self) -> Option<u64> {
        self.tie.branch.take_unsaved()
    }

    /// Makes a trial push as soon as both nodes agree.
    pub const fn try_ticket(&mut self) {
        self.tie.branch.hurry_trial();
    }

    /// Makes the next request for the ticket at once, to find out whether the git server is down.
    pub const fn check_ticket(&mut self) {
        self.tie.branch.hurry();
    }

    /// Switches to a new ticket branch, because the cluster was renamed.
    pub const fn move_ticket(&mut self) {
        self.tie.branch.start_over();
    }

    /// Handles the git server's reply to a request.
    pub fn ticket_answered(
        &mut self,
        now: Instant,
        request: Request,
        found: Result<Found, String>,
    ) {
        let Tie { branch, times, is_claiming, .. } = &mut self.tie;
        branch.answered(now, request, found, times, *is_claiming);
        // A clone of this machine or an operator may have replaced the ticket.
        if self.is_win_replaced() && self.enforces(Rule::WinnerKeepsReading) {
            self.give_up_win(now);
        }
        self.adapt_lease(now);
        self.tell_all();
    }

    fn is_win_replaced(&self) -> bool {
        let Some(latest) = self.tie.latest_ticket() else { return false };
        self.tie.win.as_ref().is_some_and(|(_, win)| win != latest)
            || self.is_loan_broken_by(latest)
    }

    /// Ends the win or loan, and with it everything that this incarnation serves.
    pub fn give_up_win(&mut self, now: Instant) {
        if !self.decides_alone() {
            return;
        }
        self.tie.win = None;
        self.borrowed = None;
        if self.own.goodbye {
            self.lease = None;
        } else {
            self.begin_incarnation(now);
        }
    }

    /// The shortest lease that leaves time to push a claim. `rung` is the lease that the ladder
    /// would choose without a tie-breaker. The claim leaves when that lease would end.
    pub(super) fn tie_lease(&self, rung: Duration) -> Option<Duration> {
        let Tie { is_declared, times, branch, .. } = &self.tie;
        if !is_declared || self.other_voter().is_none() {
            return None;
        }
        let push = branch.push?;
        // A later bid waits two bid steps, which are one heartbeat.
        let needed = rung + self.timing.heartbeat + times.time_for(push);
        let step = self.timing.bid_step();
        let steps =
            u32::try_from(needed.as_micros().div_ceil(step.as_micros().max(1))).unwrap_or(u32::MAX);
        Some(step.saturating_mul(steps).min(times.longest))
    }

    /// Whether this node handles the datagram. The winner of a tie ignores a peer that does not
    /// hear it, which then falls silent and is no longer acknowledged.
    pub(super) fn listens_to(&self, heartbeat: &Heartbeat) -> bool {
        if !self.decides_alone() || heartbeat.flags.contains(Flags::GOODBYE) {
            return true;
        }
        let Some(report) = heartbeat.peers.iter().find(|report| report.name == self.me) else {
            return true;
        };
        let is_recent_echo =
            report.epoch == self.epoch() && self.sent_log.sent_at(report.counter).is_some();
        is_recent_echo || report.epoch > self.epoch()
    }

    /// Is this the view in which the peer of a pair serves alone?
    pub(super) fn is_view_of_tie_winner(&self, now: Instant, view: &View) -> bool {
        let serves = |name: &NodeName| {
            self.reachable_peer(now, name)
                .is_some_and(|peer| peer.is_leased() && peer.reported.accepted == Some(view.id()))
        };
        view.configuration().is_pair()
            && view.members().len() == 1
            && view.members().keys().all(serves)
    }

    /// Do both nodes have a lease under one settled view, and is the peer's acknowledgement fresh?
    fn is_paired(&self, now: Instant) -> bool {
        let Some(view) = self.own_view() else { return false };
        let Some((name, peer)) = self.other_voter_state() else { return false };
        let agrees = view.has(name, peer.epoch)
            && peer.is_leased()
            && peer.reported.accepted == Some(view.id());
        let is_settled =
            (agrees && self.is_settled()) || !self.enforces(Rule::WinLastsUntilSettled);
        is_settled
            && !peer.goodbye
            && self.lease.is_some()
            && now < peer.acked_at + self.own_times().risk
    }

    /// Whether a win or a loan among these voters has to continue.
    pub(super) fn needs_deciding_vote(&self, now: Instant, voters: &Configuration) -> bool {
        let still_counts = self.voters_on_disk() == Some(voters)
            || self.accepted().is_some_and(|view| view.configuration() == voters);
        still_counts && !self.is_paired(now)
    }

    /// Ends the win, claims the ticket, or notices a win.
    pub(super) fn break_tie(&mut self, now: Instant) {
        if let Some((_, win)) = &self.tie.win {
            if self.needs_deciding_vote(now, &win.voters) {
                return;
            }
            self.tie.win = None;
            // If no view was accepted since the doubt began, the peer was only slow. The ladder
            // then delays later claims, so that a busy pair does not push all the time.
            if let Some(since) =
                self.tie.doubt_since.take().filter(|since| self.current.accepted_at < *since)
            {
                self.note_confirmation_age(now, now.since(since) + self.timing.risk);
            }
            self.renew_lease(now);
        }
        let Some(purpose) = self.poll_claim(now) else {
            self.stop_claiming();
            return;
        };
        if !self.tie.is_claiming {
            self.tie.is_claiming = true;
            self.tie.branch.hurry();
        }
        let Some((commit, ticket)) = self.ticket() else { return };
        let is_own = ticket.claimant() == Some(&self.me);
        if self.tie.attempt.as_ref() == Some(ticket)
            || (is_own && !self.enforces(Rule::WinNeedsThisAttempt))
        {
            self.tie.win = Some((commit, ticket.clone()));
            self.borrowed = None;
            self.stop_claiming();
            self.trust_silence();
            return;
        }
        let may_claim =
            ticket.claimant().is_none() || is_own || !self.enforces(Rule::ClaimOnlyFreeOrOwn);
        let serial = ticket.serial.saturating_add(1);
        if !may_claim {
            self.tie.attempt = None;
        } else if self.tie.attempt.as_ref().is_none_or(|attempt| attempt.serial != serial) {
            self.tie.attempt = self.next_ticket(purpose);
        }
    }

    fn stop_claiming(&mut self) {
        self.tie.is_claiming = false;
        if self.enforces(Rule::ReleaseEndsAttempt) {
            self.tie.attempt = None;
        }
    }

    /// Stops waiting for a silent peer after this node has won a tie. The node reaches the git
    /// server, so the network works.
    pub(super) fn trust_silence(&mut self) {
        self.pauses.trust_silence();
        self.tell_all();
    }

    /// Why this node wants the ticket now, if it does. Also updates `doubt_since`, and schedules a
    /// wake-up for a claim that is not due yet.
    fn poll_claim(&mut self, now: Instant) -> Option<Purpose> {
        let other_voter = if self.tie.is_declared { self.other_voter_state() } else { None };
        let Some((name, peer)) = other_voter else {
            self.tie.doubt_since = None;
            return None;
        };
        if self.vote_lent_to().is_some() && self.enforces(Rule::LenderClaimsNothing) {
            self.tie.doubt_since = None;
            return None;
        }
        if self.borrowed.is_some() {
            return Some(Purpose::PeerStops);
        }
        let has_stopped = self.has_stopped(name);
        // A late bid leaves a healthy peer time to win. The peer does so within its own lease,
        // which may be the longer one.
        let own_lease = self.asked_lease();
        let longer_lease = peer.contact.lease.map_or(own_lease, |lease| lease.max(own_lease));
        let fresh_until = peer.acked_at + self.own_times().risk;
        let is_heard = peer.contact.heard_at.is_some_and(|at| now < at + self.timing.late);
        let is_echoed = peer.echo_until.is_some_and(|until| now < until)
            && now < peer.echoed_at + self.timing.lease;
        if self.lease.is_some() && !has_stopped && !self.poll_deadline(now, fresh_until) {
            self.tie.doubt_since = None;
            return None;
        }
        if self.tie.bid == Bid::Never && self.lease.is_none() && self.incarnation.had_lease {
            // The delay begins with the next bid. Both nodes would otherwise claim at once when
            // their switch returns, before a heartbeat can cross.
            self.tie.doubt_since = None;
            return None;
        }
        let since = *self.tie.doubt_since.get_or_insert(now);
        let step = self.timing.bid_step();
        let push = self.tie.branch.push.unwrap_or_default();
        let delay = match self.tie.bid {
            Bid::Never => return None,
            _ if self.superseded_by(now).is_some() || self.is_reading_recorded() => return None,
            _ if has_stopped => return Some(Purpose::PeerStops),
            // The two are about to agree on a view.
            _ if self.lease.is_none() && is_echoed => self.timing.admission_timeout(),
            Bid::Last if !self.incarnation.had_lease => self.timing.admission_timeout(),
            _ if !self.incarnation.had_lease => self.timing.join,
            Bid::First => Duration::ZERO,
            // A node that still hears its peer would have to wait for its silence after the win.
            Bid::Second if is_heard => step * 2,
            Bid::Second => step,
            // The lease leaves two steps and a reserve for these waits.
            Bid::Idle => step * 2 + self.tie.times.idle_delay(push),
            Bid::Third => step * 2 + self.tie.times.third_delay(push),
            Bid::Late => longer_lease,
            Bid::Last => longer_lease * 2,
        };
        // Doubt begins when the last acknowledgement is `risk` old. Even the first bid waits until
        // that acknowledgement would have expired without a tie-breaker.
        let rung = self.lease_without_push(now);
        let mut slack = rung.saturating_sub(self.own_times().risk);
        if self.tie.bid == Bid::First && is_heard && self.lease.is_some() {
            // The peer still sends, so it has not stalled but receives nothing. This node waits no
            // longer than the declared lease, or a peer with a shorter lease would claim first.
            slack = slack.min(self.timing.lease.saturating_sub(self.own_times().risk));
        }
        self.poll_deadline(now, since + slack + delay).then_some(Purpose::PeerIsSilent)
    }

    /// Whether this node doubts that its peer still acknowledges it, and has not won.
    pub fn doubts(&self, now: Instant) -> bool {
        self.lease.is_some()
            && !self.decides_alone()
            && self.tie.doubt_since.is_some_and(|since| now >= since + self.timing.retry)
    }

    fn next_ticket(&self, purpose: Purpose) -> Option<Ticket> {
        let serial = self.tie.branch.highest().saturating_add(1);
        let voters = self.voters_on_disk()?.clone();
        // A free ticket returns a lent vote only if its epoch is above the borrower's
        // (`Loan::is_returned_by`). An incarnation accepts no loan after its goodbye, so its
        // release may carry the next epoch.
        let has_ended = self.own.goodbye && purpose == Purpose::Release;
        let epoch = self.epoch().saturating_add(u64::from(has_ended));
        Some(Ticket { serial, voters, writer: self.me.clone(), epoch, purpose })
    }

    /// Whether this node replaces a ticket that is missing or outdated. Only the first voter does.
    /// So two nodes that use different repositories never have a ticket each.
    fn renews_tickets(&self, now: Instant) -> bool {
        let Some(view) =
            self.own_view().filter(|view| Some(view.configuration()) == self.voters_on_disk())
        else {
            return false;
        };
        let contends = |peer: &Peer| {
            peer.report_of(&self.me).is_some_and(|report| report.says.contains(Says::CONTENDS))
        };
        let agrees = match self.other_voter_state() {
            Some((_, peer)) => self.is_paired(now) && !contends(peer),
            None => {
                view.configuration().next.is_none() && self.is_settled() && self.is_established(now)
            }
        };
        agrees && view.members().keys().next() == Some(&self.me)
    }

    /// The request that follows from the present knowledge. `None` if the ticket does not apply to
    /// this node.
    fn wanted_request(&self, now: Instant) -> Option<Request> {
        let Tie { is_declared, attempt, win, branch, .. } = &self.tie;
        let write =
            |purpose, over| self.next_ticket(purpose).map(|ticket| Request::Write(ticket, over));
        if let Some((commit, win)) = win {
            if !self.enforces(Rule::ReleaseAfterWin)
                && self.other_voter().is_some_and(|peer| self.hears(now, peer))
            {
                return write(Purpose::Release, Some(*commit));
            }
            // If the server has lost the claim, the winner pushes it again. Otherwise the peer
            // might read a free ticket.
            return Some(match branch.stale_tip {
                Some(tip) => Request::Write(win.clone(), tip.commit()),
                None => Request::Read,
            });
        }
        if let Some((commit, _)) = self.ticket()
            && self.tie.is_claiming
            && let Some(attempt) = attempt
        {
            return Some(Request::Write(attempt.clone(), Some(commit)));
        }
        // A free ticket could tell the lender that it has its vote back.
        if self.borrowed.is_some() {
            return Some(Request::Read);
        }
        if let Some((commit, ticket)) = self.ticket()
            && ticket.claimant() == Some(&self.me)
            && branch.stale_tip.is_none()
            && self.may_release(now)
        {
            return write(Purpose::Release, Some(commit));
        }
        // An existing ticket is kept up to date, because a former winner may return with a commit
        // that still declares the tie-breaker.
        if !is_declared && !branch.has_heard_of_ticket() {
            return None;
        }
        let voters = self.voters_on_disk()?;
        let is_pair = *is_declared && self.other_voter().is_some();
        if let Some(tip) = self.tip_to_renew(voters)
            && (is_pair || tip != StaleTip::Missing)
            && self.renews_tickets(now)
        {
            return write(Purpose::Renewal, tip.commit());
        }
        let is_trial_due = is_pair
            && (now >= branch.trial_at || branch.refused.is_some())
            && branch.stale_tip.is_none();
        if is_trial_due
            && let Some((commit, ticket)) = self.ticket()
            && ticket.claimant().is_none()
            && self.is_paired(now)
        {
            return write(Purpose::Trial, Some(commit));
        }
        // Voters that are no pair read once, to find the ticket of an earlier pair.
        let is_unread = branch.current().is_none() && branch.stale_tip.is_none();
        if is_pair || is_unread { Some(Request::Read) } else { None }
    }

    /// Whether this node may free a ticket with its name. A daemon that has just started may run on
    /// a copy of the winner's disk, and needs a moment to notice that it lacks the node's address.
    fn may_release(&self, now: Instant) -> bool {
        self.incarnation.had_lease || now >= self.incarnation.boot + self.timing.join
    }

    /// The tip of the branch, if it lacks the latest ticket or has one for earlier voters than
    /// `voters`.
    fn tip_to_renew(&self, voters: &Configuration) -> Option<StaleTip> {
        if let Some(tip) = self.tie.branch.stale_tip {
            return Some(tip);
        }
        let (commit, ticket) = self.tie.branch.current()?;
        let is_outdated = ticket.voters != *voters && ticket.voters.number <= voters.number;
        is_outdated.then_some(StaleTip::Commit(commit))
    }

    /// The request to make now. Call this after [`Protocol::advance`]. The kernel must have the
    /// current lease before the request leaves.
    pub fn take_ticket_request(&mut self, now: Instant) -> Option<Request> {
        let wanted = self.wanted_request(now)?;
        let Tie { branch, times, is_claiming, .. } = &self.tie;
        let is_at_rest =
            wanted == Request::Read && self.lease.is_some() && !is_claiming && !self.contends();
        let due =
            if is_at_rest { branch.read_due_at_rest(times) } else { branch.due(&wanted, times) };
        if !self.poll_deadline(now, due) {
            return None;
        }
        self.tie.branch.ask(now, wanted.clone());
        self.wake(now + self.tie.times.limit);
        Some(wanted)
    }
}
