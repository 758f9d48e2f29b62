//! The tie of a pair: a node that its peer does not acknowledge claims the ticket, and the win counts as a third vote.
//!
//! In: acknowledgements, the latest ticket (`ticket`), this node's [`Bid`]. Out: requests to the git server, and the win, which
//! `accept` counts. Not here: the bid (`engine`), git (`agent`).
//!
//! `docs/internals/ties.md` has the rules and the argument for their safety.

use std::time::Duration;

use serde::Serialize;

use super::Protocol;
use crate::membership::heartbeat::{Flags, Heartbeat, Says};
use crate::membership::peer::Peer;
use crate::membership::rule::Rule;
use crate::membership::ticket::{Branch, Found, Purpose, Request, Ticket, TicketTimes};
use crate::membership::view::{Configuration, View};
use crate::name::NodeName;
use crate::revision::CommitHash;
use crate::time::Instant;

/// How soon this node claims the ticket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Bid {
    /// It has more VIPs than its peer.
    First,
    /// It has fewer.
    Second,
    /// Its peer may be the better owner. The lease still outlasts the push.
    Third,
    /// Only after its peer could have won.
    Late,
    /// It can serve nothing.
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
    /// This node holds it.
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
    /// Since when no acknowledgement is fresh.
    doubt_since: Option<Instant>,
    /// Whether this node wants the ticket, and its present claim.
    is_claiming: bool,
    attempt: Option<Ticket>,
    /// The claim that the server took.
    win: Option<(CommitHash, Ticket)>,
    branch: Branch,
}

impl Tie {
    /// The cluster has a ticket, or this node has won with one.
    pub const fn is_in_use(&self) -> bool {
        self.is_declared || self.win.is_some()
    }
}

impl Protocol {
    /// Sets whether the git server breaks ties, and how soon this node claims the ticket.
    pub fn set_bid(&mut self, times: Option<TicketTimes>, bid: Bid) {
        (self.tie.is_declared, self.tie.times, self.tie.bid) = (times.is_some(), times.unwrap_or(self.tie.times), bid);
    }

    /// The commit with which this node has won.
    pub fn won_with(&self) -> Option<CommitHash> {
        self.tie.win.as_ref().map(|(commit, _)| *commit)
    }

    /// Whether the win is the deciding vote among these voters.
    pub(super) fn has_won(&self, voters: &Configuration) -> bool {
        self.tie.win.as_ref().is_some_and(|(_, win)| win.voters == *voters)
    }

    /// Whether this node claims the ticket or has won.
    pub(super) const fn contends(&self) -> bool {
        self.tie.attempt.is_some() || self.tie.win.is_some()
    }

    /// The other voter, if the voters on disk are a pair with this node.
    pub fn partner(&self) -> Option<&NodeName> {
        let voters = self.disk().filter(|it| it.is_pair() && it.contains(&self.me) && self.is_written())?;
        voters.current.iter().find(|name| **name != self.me)
    }

    fn partner_state(&self) -> Option<(&NodeName, &Peer)> {
        self.peers.get_key_value(self.partner()?)
    }

    /// The latest ticket, if it is for the voters on disk.
    fn ticket(&self) -> Option<(CommitHash, &Ticket)> {
        let is_ours = |ticket: &Ticket| Some(&ticket.voters) == self.disk() || !self.keeps(Rule::TicketNamesVoters);
        self.tie.branch.current().filter(|(_, ticket)| is_ours(ticket))
    }

    /// The time of a push, or the reason why this node could not win now.
    pub fn armed(&self, now: Instant) -> Result<Duration, Unarmed> {
        let branch = &self.tie.branch;
        // A trial of the peer replaces the ticket, and this node reads the next one within a moment.
        let holder = self.ticket().and_then(|(_, ticket)| ticket.holder());
        match (holder, branch.failure()) {
            (Some(holder), _) if *holder != self.me => Err(Unarmed::HeldBy(holder.clone())),
            (_, Some(failure)) => Err(Unarmed::Failure(failure.clone())),
            _ if branch.is_overdue(now) => Err(Unarmed::Failure("the git server is slow to answer".to_owned())),
            _ if branch.behind.is_some() => Err(Unarmed::NoTicket),
            _ if branch.current().is_some() && self.ticket().is_none() => Err(Unarmed::OtherVoters),
            _ => branch.push.ok_or(Unarmed::Untried),
        }
    }

    /// Whether the peer may have to wait for this node after a stop, because it holds the ticket or its claim may have arrived.
    pub fn may_hold_ticket(&self) -> bool {
        let holds = self.ticket().is_some_and(|(_, ticket)| ticket.holder() == Some(&self.me));
        self.tie.win.is_some() || holds || self.tie.branch.may_have_claim
    }

    /// The highest serial number that this node has heard of, and the commit that it has read with it.
    pub fn ticket_seen(&self) -> (u64, Option<CommitHash>) {
        (self.tie.branch.highest(), self.tie.branch.current().map(|(commit, _)| commit))
    }

    /// The peer or an earlier run has seen this. Two commits with one number come from two repositories, so neither counts.
    pub fn hear_of_ticket(&mut self, serial: u64, commit: Option<CommitHash>) {
        let (highest, own) = self.ticket_seen();
        // A winner may push its claim twice.
        let is_free = self.tie.branch.current().is_some_and(|(_, ticket)| ticket.holder().is_none());
        let differs = serial == highest && own.zip(commit).is_some_and(|(own, other)| own != other);
        self.tie.branch.hear_of(serial.saturating_add(u64::from(differs && is_free)));
    }

    /// The highest serial number, if it has to be saved.
    pub fn take_ticket_seen(&mut self) -> Option<u64> {
        self.tie.branch.take_unsaved()
    }

    /// Makes a trial push as soon as both nodes agree.
    pub const fn try_ticket(&mut self) {
        self.tie.branch.trial_at = Instant::ZERO;
        self.tie.branch.hurry();
    }

    /// Makes the next request for the ticket at once.
    pub const fn check_ticket(&mut self) {
        self.tie.branch.hurry();
    }

    /// The cluster has another name, and so has the branch.
    pub const fn move_ticket(&mut self) {
        self.tie.branch.start_over();
    }

    /// The git server has answered a request.
    pub fn ticket_answered(&mut self, now: Instant, request: Request, found: Result<Found, String>) {
        let Tie { branch, times, is_claiming, .. } = &mut self.tie;
        branch.answered(now, (request, found), times, *is_claiming);
        // A clone of this machine or an operator has replaced the ticket.
        let is_replaced =
            self.tie.win.as_ref().zip(self.tie.branch.current()).is_some_and(|((_, win), (_, now))| win != now);
        if is_replaced && self.keeps(Rule::WinnerKeepsReading) {
            self.give_up_win(now);
        }
        self.climb(now);
        self.tell_all();
    }

    /// Ends the win, and with it everything that this incarnation serves.
    pub fn give_up_win(&mut self, now: Instant) {
        if self.tie.win.take().is_none() {
            return;
        }
        if self.own.goodbye {
            self.lease = None;
        } else {
            self.begin_incarnation(now);
        }
    }

    /// The shortest lease that outlasts a claim, which leaves when a lease of this rung would end.
    pub(super) fn tie_lease(&self, rung: Duration) -> Option<Duration> {
        let Tie { is_declared, times, branch, .. } = &self.tie;
        let push = branch.push.filter(|_| *is_declared && self.partner().is_some())?;
        let needed = rung + self.timing.heartbeat + push * 3 / 2 + times.margin;
        let step = self.timing.heartbeat / 2;
        let steps = u32::try_from(needed.as_micros().div_ceil(step.as_micros().max(1))).unwrap_or(u32::MAX);
        Some(step.saturating_mul(steps).min(times.longest))
    }

    /// Whether a winner takes in this datagram. It ignores a peer that does not hear it, which then falls silent and is no longer
    /// acknowledged.
    pub(super) fn listens_to(&self, heartbeat: &Heartbeat) -> bool {
        let hears_me = || {
            let report = heartbeat.peers.iter().find(|report| report.name == self.me);
            let is_echo = |counter: u64| self.pace.sent_at(counter).is_some();
            report.is_none_or(|it| it.epoch > self.epoch() || (it.epoch == self.epoch() && is_echo(it.counter)))
        };
        self.tie.win.is_none() || heartbeat.flags.contains(Flags::GOODBYE) || hears_me()
    }

    /// Is this the view in which the peer of a pair serves alone?
    pub(super) fn is_winners(&self, now: Instant, view: &View) -> bool {
        let serves = |name: &NodeName| {
            self.reachable(now, name).is_some_and(|peer| peer.is_leased() && peer.reported.accepted == Some(view.id()))
        };
        view.configuration().is_pair() && view.members().len() == 1 && view.members().keys().all(serves)
    }

    /// Do both nodes have a lease by one settled view, and is the peer's acknowledgement fresh?
    fn is_paired(&self, now: Instant) -> bool {
        let Some((view, (name, peer))) = self.own_view().zip(self.partner_state()) else { return false };
        let agrees = view.has(name, peer.epoch) && peer.is_leased() && peer.reported.accepted == Some(view.id());
        let is_settled = (agrees && self.is_settled()) || !self.keeps(Rule::WinLastsUntilSettled);
        is_settled && !peer.goodbye && self.lease.is_some() && now < peer.acked_at + self.times().risk
    }

    /// Ends the win, claims the ticket, or notices a win.
    pub(super) fn break_tie(&mut self, now: Instant) {
        if let Some((_, win)) = &self.tie.win {
            let counts = self.accepted().map(|view| view.configuration()).into_iter().chain(self.disk());
            let is_outdated = counts.into_iter().all(|voters| *voters != win.voters);
            if !is_outdated && !self.is_paired(now) {
                return;
            }
            self.tie.win = None;
            // The peer was only slow. The ladder delays later claims, so that a busy pair does not push all the time.
            if let Some(since) = self.tie.doubt_since.take().filter(|since| self.current.accepted_at < *since) {
                self.note_age(now, now.since(since) + self.timing.risk);
            }
            self.renew_lease(now);
        }
        let purpose = self.reason_to_claim(now);
        if !std::mem::replace(&mut self.tie.is_claiming, purpose.is_some()) && purpose.is_some() {
            self.tie.branch.hurry();
        }
        let Some(purpose) = purpose else {
            self.tie.attempt.take_if(|_| !self.without.contains(&Rule::ReleaseEndsAttempt));
            return;
        };
        let Some((commit, ticket)) = self.ticket() else { return };
        let is_own = ticket.holder() == Some(&self.me);
        if self.tie.attempt.as_ref() == Some(ticket) || (is_own && !self.keeps(Rule::WinNeedsThisAttempt)) {
            let win = Some((commit, ticket.clone()));
            self.tie.attempt.take_if(|_| !self.without.contains(&Rule::ReleaseEndsAttempt));
            (self.tie.win, self.tie.is_claiming) = (win, false);
            return self.trust_silence();
        }
        let may_claim = ticket.holder().is_none() || is_own || !self.keeps(Rule::ClaimOnlyFreeOrOwn);
        let serial = ticket.serial.saturating_add(1);
        let attempt = self.tie.attempt.take().filter(|attempt| attempt.serial == serial);
        self.tie.attempt = attempt.or_else(|| self.next_ticket(purpose)).filter(|_| may_claim);
    }

    /// Why this node wants the ticket now, if it does.
    fn reason_to_claim(&mut self, now: Instant) -> Option<Purpose> {
        let Some((name, peer)) = self.partner_state().filter(|_| self.tie.is_declared) else {
            self.tie.doubt_since = None;
            return None;
        };
        let (has_stopped, fresh_until) = (self.has_stopped(name), peer.acked_at + self.times().risk);
        let is_heard = peer.contact.heard_at.is_some_and(|at| now < at + self.timing.late);
        let is_echoed = peer.echo_until.is_some_and(|until| now < until) && now < peer.echoed_at + self.timing.lease;
        if self.lease.is_some() && !has_stopped && !self.waited_until(now, fresh_until) {
            self.tie.doubt_since = None;
            return None;
        }
        let since = *self.tie.doubt_since.get_or_insert(now);
        let step = self.timing.heartbeat / 2;
        // A node that still hears its peer would have to wait for its silence after the win.
        let delay = match self.tie.bid.max(if is_heard { Bid::Third } else { Bid::First }) {
            Bid::Never => return None,
            _ if self.superseded_by(now).is_some() || self.awaits_record() => return None,
            _ if has_stopped => return Some(Purpose::PeerStops),
            // The two are about to agree on a view.
            _ if self.lease.is_none() && is_echoed => self.timing.join * 2,
            _ if !self.incarnation.had_lease => self.timing.join,
            Bid::First => Duration::ZERO,
            Bid::Second => step,
            Bid::Third => step * 2,
            Bid::Late => self.asked_lease(),
        };
        let slack = self.choose_rung(now, false).0.saturating_sub(self.times().risk);
        self.waited_until(now, since + slack + delay).then_some(Purpose::PeerIsSilent)
    }

    /// Whether this node doubts that its peer still acknowledges it, and has not won.
    pub fn doubts(&self, now: Instant) -> bool {
        self.lease.is_some()
            && self.tie.win.is_none()
            && self.tie.doubt_since.is_some_and(|since| now >= since + self.timing.retry)
    }

    fn next_ticket(&self, purpose: Purpose) -> Option<Ticket> {
        let (serial, voters) = (self.tie.branch.highest().saturating_add(1), self.disk()?.clone());
        Some(Ticket { serial, voters, writer: self.me.clone(), epoch: self.epoch(), purpose })
    }

    /// Whether this node replaces a ticket that is missing or outdated. Only the first voter does. So two nodes that use different
    /// repositories never have a ticket each.
    fn renews_tickets(&self, now: Instant) -> bool {
        let Some(view) = self.own_view().filter(|view| Some(view.configuration()) == self.disk()) else { return false };
        let contends = |peer: &Peer| peer.report_of(&self.me).is_some_and(|it| it.says.contains(Says::CONTENDS));
        let agrees = match self.partner_state() {
            Some((_, peer)) => self.is_paired(now) && !contends(peer),
            None => view.configuration().next.is_none() && self.is_settled() && self.is_established(now),
        };
        agrees && view.members().keys().next() == Some(&self.me)
    }

    /// The request that follows from the present knowledge. `None` if the ticket does not apply to this node.
    fn wanted_request(&self, now: Instant) -> Option<Request> {
        let Tie { is_declared, attempt, win, branch, .. } = &self.tie;
        let write = |purpose, over| self.next_ticket(purpose).map(|ticket| Request::Write(ticket, over));
        if let Some((commit, win)) = win {
            if !self.keeps(Rule::ReleaseAfterWin) && self.partner().is_some_and(|peer| self.hears(now, peer)) {
                return write(Purpose::Release, Some(*commit));
            }
            // The server has lost the claim, and the peer might read a free ticket.
            return Some(branch.behind.map_or(Request::Read, |over| Request::Write(win.clone(), over)));
        }
        let ticket = self.ticket();
        if let Some((attempt, (over, _))) = attempt.as_ref().zip(ticket).filter(|_| self.tie.is_claiming) {
            return Some(Request::Write(attempt.clone(), Some(over)));
        }
        if let Some((over, _)) = ticket.filter(|(_, it)| it.holder() == Some(&self.me) && branch.behind.is_none()) {
            return write(Purpose::Release, Some(over));
        }
        // A former winner may come back with a commit that still declares the tie-breaker.
        let voters = self.disk().filter(|_| *is_declared || branch.highest() > 0)?;
        let is_pair = *is_declared && self.partner().is_some();
        let is_outdated = |ticket: &Ticket| ticket.voters != *voters && ticket.voters.number <= voters.number;
        let outdated = branch.current().filter(|(_, ticket)| is_outdated(ticket)).map(|(commit, _)| Some(commit));
        let replaced = branch.behind.or(outdated).filter(|over| is_pair || over.is_some());
        if let Some(over) = replaced.filter(|_| self.renews_tickets(now)) {
            return write(Purpose::Renewal, over);
        }
        let is_due = is_pair && (now >= branch.trial_at || branch.refused.is_some()) && branch.behind.is_none();
        if let Some((over, _)) = ticket.filter(|(_, it)| it.holder().is_none() && is_due && self.is_paired(now)) {
            return write(Purpose::Trial, Some(over));
        }
        // Other voters read once, to find the ticket of an earlier pair.
        (is_pair || (branch.current().is_none() && branch.behind.is_none())).then_some(Request::Read)
    }

    /// The request to make now. Call this after [`Protocol::advance`]. The kernel must have the present lease before it leaves.
    pub fn take_ticket_request(&mut self, now: Instant) -> Option<Request> {
        let wanted = self.wanted_request(now)?;
        let Tie { branch, times, is_claiming, .. } = &self.tie;
        let is_at_rest = wanted == Request::Read && self.lease.is_some() && !is_claiming && !self.contends();
        let due = if is_at_rest { branch.read_due_at_rest(times) } else { branch.due(&wanted, times) };
        if !self.waited_until(now, due) {
            return None;
        }
        self.tie.branch.ask(now, wanted.clone());
        self.wake(now + self.tie.times.limit);
        Some(wanted)
    }
}
