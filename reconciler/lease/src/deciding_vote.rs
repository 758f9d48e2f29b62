//! Makes one node of a pair a majority, with the ticket or with a loan of its peer's vote.
//!
//! The ticket is the newest commit of one branch: free, or held by a node. A write names the commit
//! that it replaces, and the git server refuses it if the branch has another one. Writes and replies
//! may be late or lost, and a read may show any earlier ticket. An *attempt* is the claim that this
//! node pushes. It becomes a *win* once the server shows it.
//!
//! A node that stops lends its vote to a peer that cannot win, and then claims nothing.

use std::time::Duration;

use serde::Serialize;

use crate::{
    Agreement, Change, Configuration, Found, Loan, LoanMessage, Peer, Purpose, Request, Rule, Says,
    Statement, Ticket, View,
};
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::CommitHash;
use rendezvip_types::time::Instant;

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct DecidingVote {
    /// The latest ticket that this node has read or written.
    known: Option<(CommitHash, Ticket)>,
    /// The highest serial number that this node has heard of.
    highest: u64,
    /// The tip in the last reply, unless it was the latest ticket.
    stale_tip: Option<Tip>,
    /// Whether this node wants the ticket.
    is_claiming: bool,
    attempt: Option<Ticket>,
    win: Option<(CommitHash, Ticket)>,
    /// The voters among which this node also counts the vote of its stopped peer, and the loan.
    borrowed: Option<(Configuration, Loan)>,
}

/// The newest commit of a branch. `None` if the branch does not exist.
pub type Tip = Option<CommitHash>;

/// The caller's wishes for the git server.
#[derive(Debug, Clone, Copy)]
pub struct TicketWishes {
    /// The cluster declares `tieBreaker: git`.
    pub is_declared: bool,
    /// The caller wants to measure a push.
    pub is_trial_due: bool,
    /// For how long after the send an acknowledgement shows that the peer is there.
    pub fresh_for: Duration,
}

impl Agreement {
    /// The other voter, if the voters on disk are a pair with this node.
    pub fn other_voter(&self) -> Option<&NodeName> {
        let voters = self.voters_on_disk().filter(|it| it.is_pair() && self.is_written())?;
        self.me.other_in_pair(voters.current.iter())
    }

    /// Whether a win or a loan is the deciding vote among these voters.
    pub(crate) fn has_deciding_vote(&self, voters: &Configuration) -> bool {
        self.vote.win.as_ref().is_some_and(|(_, win)| win.voters == *voters)
            || self.vote.borrowed.as_ref().is_some_and(|(pair, _)| pair == voters)
    }

    /// Whether this node is a majority without its peer.
    pub const fn decides_alone(&self) -> bool {
        self.vote.win.is_some() || self.vote.borrowed.is_some()
    }

    /// Whether this node pushes a claim, or decides alone.
    pub const fn contends(&self) -> bool {
        self.vote.attempt.is_some() || self.decides_alone()
    }

    /// The commit with which this node has won.
    pub fn won_with(&self) -> Option<CommitHash> {
        self.vote.win.as_ref().map(|(commit, _)| *commit)
    }

    /// Whether this node tries to get the ticket.
    pub const fn wants_ticket(&self) -> bool {
        self.vote.is_claiming
    }

    /// Whether this is the view in which the peer of a pair serves alone.
    pub(crate) fn is_view_of_tie_winner(&self, now: Instant, view: &View) -> bool {
        let serves = |peer: &Peer| peer.is_leased() && peer.reported.accepted == Some(view.id());
        view.configuration().is_pair()
            && view.members().len() == 1
            && view.members().keys().all(|name| self.reachable_peer(now, name).is_some_and(serves))
    }

    /// Whether this node takes a statement. One that decides alone ignores a peer that does not
    /// hear it, which then falls silent and is no longer acknowledged.
    pub(crate) fn listens_to(&self, said: &Statement<'_>) -> bool {
        if !self.decides_alone() || said.is_goodbye {
            return true;
        }
        said.report_on(&self.me).is_none_or(|report| {
            report.epoch > self.epoch()
                || (report.epoch == self.epoch() && self.acks.is_recent(report.counter))
        })
    }

    // The ticket.

    /// The latest ticket, whichever voters it names, unless this node has heard of a later one.
    pub fn latest_ticket(&self) -> Option<(CommitHash, &Ticket)> {
        let (commit, ticket) = self.vote.known.as_ref()?;
        (ticket.serial >= self.vote.highest).then_some((*commit, ticket))
    }

    /// The latest ticket, if it is for the voters on disk.
    pub fn ticket(&self) -> Option<(CommitHash, &Ticket)> {
        self.latest_ticket().filter(|(_, ticket)| {
            Some(&ticket.voters) == self.voters_on_disk() || !self.enforces(Rule::TicketNamesVoters)
        })
    }

    /// The highest serial number that this node has heard of. Those of tickets start at 1.
    pub const fn highest_serial(&self) -> u64 {
        self.vote.highest
    }

    /// The tip of a branch that lacked the latest ticket in the server's last reply.
    pub const fn stale_tip(&self) -> Option<Tip> {
        self.vote.stale_tip
    }

    /// Records that a ticket with this serial number exists, which outdates all earlier ones.
    pub fn hear_of_ticket(&mut self, serial: u64) {
        self.vote.highest = self.vote.highest.max(serial);
    }

    /// Switches to another branch, which is missing as far as this node knows.
    pub const fn move_ticket(&mut self) {
        self.vote.stale_tip = Some(None);
    }

    /// Takes the git server's reply to a request, which is `None` if the request has failed.
    pub fn see_ticket(&mut self, now: Instant, found: Option<Found>) {
        self.vote.stale_tip = match found {
            Some(Found::Ticket(commit, ticket)) if ticket.serial >= self.vote.highest => {
                self.vote.highest = ticket.serial;
                self.vote.known = Some((commit, ticket));
                None
            }
            Some(Found::Ticket(commit, _) | Found::Foreign(commit)) => Some(Some(commit)),
            Some(Found::Missing) => Some(None),
            None => self.vote.stale_tip,
        };
        // A clone of this machine or an operator may have replaced the ticket.
        let Some((_, latest)) = self.latest_ticket() else { return };
        let is_replaced = self.vote.win.as_ref().is_some_and(|(_, win)| win != latest);
        if (is_replaced || self.is_loan_broken_by(latest))
            && self.enforces(Rule::WinnerKeepsReading)
        {
            self.give_up_win(now);
        }
    }

    /// Claims the ticket, or finds that this node's attempt has won.
    pub fn claim_ticket(&mut self, has_peer_stopped: bool) {
        if self.vote.win.is_some() || !self.may_claim() {
            return self.stop_claiming();
        }
        self.vote.is_claiming = true;
        let Some((commit, ticket)) = self.ticket() else { return };
        let is_own = ticket.claimant() == Some(&self.me);
        if self.vote.attempt.as_ref() == Some(ticket)
            || (is_own && !self.enforces(Rule::WinNeedsThisAttempt))
        {
            self.vote.win = Some((commit, ticket.clone()));
            self.vote.borrowed = None;
            self.stop_claiming();
            return self.note(Change::DecidesAlone);
        }
        let serial = ticket.serial.saturating_add(1);
        if !self.may_replace(ticket) {
            self.vote.attempt = None;
        } else if self.vote.attempt.as_ref().is_none_or(|attempt| attempt.serial != serial) {
            let purpose = if has_peer_stopped { Purpose::PeerStops } else { Purpose::PeerIsSilent };
            self.vote.attempt = self.next_ticket(purpose);
        }
    }

    /// Whether the ticket is free, or this node's own.
    fn may_replace(&self, ticket: &Ticket) -> bool {
        ticket.claimant().is_none_or(|holder| *holder == self.me)
            || !self.enforces(Rule::ClaimOnlyFreeOrOwn)
    }

    /// Whether this node is one of a pair, and has not lent its vote.
    pub fn may_claim(&self) -> bool {
        self.other_voter().is_some()
            && (self.vote_lent_to().is_none() || !self.enforces(Rule::LenderClaimsNothing))
    }

    /// Ends the attempt. Its claim wins nothing any more, even if it reaches the server.
    pub fn stop_claiming(&mut self) {
        self.vote.is_claiming = false;
        if self.enforces(Rule::ReleaseEndsAttempt) {
            self.vote.attempt = None;
        }
    }

    /// Ends the win or loan, and with it everything that this incarnation serves.
    pub fn give_up_win(&mut self, now: Instant) {
        if !self.decides_alone() {
            return;
        }
        self.vote.win = None;
        self.vote.borrowed = None;
        if self.said_goodbye() { self.lease.end() } else { self.begin_incarnation(now) }
    }

    /// Ends a loan or a win that the pair no longer needs, and the lease that rests on it.
    pub(crate) fn end_obsolete_votes(&mut self, now: Instant, fresh_for: Duration) {
        let is_obsolete = |this: &Self, voters: &Configuration| {
            let still_counts = this.voters_on_disk() == Some(voters)
                || this.accepted().is_some_and(|view| view.configuration() == voters);
            !still_counts || this.is_paired(now, fresh_for)
        };
        if self.vote.borrowed.as_ref().is_some_and(|(voters, _)| is_obsolete(self, voters)) {
            self.vote.borrowed = None;
            self.renew_lease(now);
            self.note(Change::News);
        }
        if self.disk.loan().is_some_and(|loan| self.is_loan_over(loan)) {
            self.disk.write_loan(None);
        }
        if self.vote.win.as_ref().is_some_and(|(_, win)| is_obsolete(self, &win.voters)) {
            self.vote.win = None;
            self.note(Change::WinEnded(now));
            self.renew_lease(now);
        }
    }

    /// Whether both nodes have a lease under one settled view, and the peer's acknowledgement is
    /// fresh.
    fn is_paired(&self, now: Instant, fresh_for: Duration) -> bool {
        let Some(view) = self.own_view() else { return false };
        let Some(peer) = self.other_voter().and_then(|it| self.peers().get(it)) else {
            return false;
        };
        let agrees = view.has(&peer.name, peer.epoch)
            && peer.is_leased()
            && peer.reported.accepted == Some(view.id());
        ((agrees && self.is_settled()) || !self.enforces(Rule::WinLastsUntilSettled))
            && !peer.goodbye
            && self.lease().is_some()
            && now < peer.acked_at + fresh_for
    }

    /// The only request that may go to the git server now. `None` if the ticket does not apply to
    /// this node.
    pub fn ticket_request(&self, now: Instant, wishes: TicketWishes) -> Option<Request> {
        let write = |purpose, over| Some(Request::Write(self.next_ticket(purpose)?, over));
        if let Some((commit, win)) = &self.vote.win {
            let hears_peer =
                self.other_voter().and_then(|it| self.reachable_peer(now, it)).is_some();
            if hears_peer && !self.enforces(Rule::ReleaseAfterWin) {
                return write(Purpose::Release, Some(*commit));
            }
            // If the server has lost the claim, the winner pushes it again. Otherwise the peer
            // might read a free ticket.
            return Some(
                self.stale_tip().map_or(Request::Read, |it| Request::Write(win.clone(), it)),
            );
        }
        let ticket = self.ticket();
        if let Some(((commit, latest), attempt)) = ticket.zip(self.vote.attempt.as_ref())
            && self.vote.is_claiming
            && self.may_replace(latest)
            && attempt.serial > latest.serial
        {
            return Some(Request::Write(attempt.clone(), Some(commit)));
        }
        // A free ticket could tell the lender that it has its vote back.
        if self.vote.borrowed.is_some() {
            return Some(Request::Read);
        }
        let ticket = if self.stale_tip().is_none() { ticket } else { None };
        // A daemon that has just started may run on a copy of the winner's disk, and needs a moment
        // to notice that it lacks the node's address.
        let may_release = self.has_had_lease() || now >= self.boot() + self.times.join;
        if let Some((commit, _)) = ticket.filter(|(_, it)| it.claimant() == Some(&self.me))
            && may_release
        {
            return write(Purpose::Release, Some(commit));
        }
        // An existing ticket is kept up to date, because a former winner may return with a commit
        // that still declares the tie-breaker.
        if !wishes.is_declared && self.vote.highest == 0 {
            return None;
        }
        let is_pair = wishes.is_declared && self.other_voter().is_some();
        if let Some(tip) = self.tip_to_renew(self.voters_on_disk()?)
            && (is_pair || tip.is_some())
            && self.renews_tickets(now, wishes.fresh_for)
        {
            return write(Purpose::Renewal, tip);
        }
        if let Some((commit, _)) = ticket.filter(|(_, it)| it.claimant().is_none())
            && is_pair
            && wishes.is_trial_due
            && self.is_paired(now, wishes.fresh_for)
        {
            return write(Purpose::Trial, Some(commit));
        }
        // Voters that are no pair read once, to find the ticket of an earlier pair.
        let is_unread = self.latest_ticket().is_none() && self.stale_tip().is_none();
        (is_pair || is_unread).then_some(Request::Read)
    }

    fn next_ticket(&self, purpose: Purpose) -> Option<Ticket> {
        let serial = self.vote.highest.saturating_add(1);
        let voters = self.voters_on_disk()?.clone();
        // A free ticket returns a lent vote only if its epoch is above the borrower's
        // (`Loan::is_returned_by`). An incarnation accepts no loan after its goodbye, so its
        // release may carry the next epoch.
        let has_ended = self.said_goodbye() && purpose == Purpose::Release;
        let epoch = self.epoch().saturating_add(u64::from(has_ended));
        Some(Ticket { serial, voters, writer: self.me.clone(), epoch, purpose })
    }

    /// The tip of the branch, if it lacks the latest ticket or has one for earlier voters.
    fn tip_to_renew(&self, voters: &Configuration) -> Option<Tip> {
        let is_outdated = |it: &Ticket| it.voters != *voters && it.voters.number <= voters.number;
        let outdated = self.latest_ticket().filter(|(_, ticket)| is_outdated(ticket));
        self.stale_tip().or(outdated.map(|(commit, _)| Some(commit)))
    }

    /// Whether this node replaces a ticket that is missing or outdated. Only the first voter does.
    /// So two nodes that use different repositories never have a ticket each.
    fn renews_tickets(&self, now: Instant, fresh_for: Duration) -> bool {
        let Some(view) = self.own_view() else { return false };
        let agrees = match self.other_voter().and_then(|name| self.peers().get(name)) {
            Some(peer) => {
                let report = peer.report_of(&self.me);
                self.is_paired(now, fresh_for)
                    && !report.is_some_and(|report| report.says.contains(Says::CONTENDS))
            }
            None => {
                view.configuration().next.is_none() && self.is_settled() && self.is_established(now)
            }
        };
        agrees
            && Some(view.configuration()) == self.voters_on_disk()
            && view.members().keys().next() == Some(&self.me)
    }

    // The loan.

    /// The peer that may count this node's vote.
    pub fn vote_lent_to(&self) -> Option<&NodeName> {
        let loan = self.disk.loan()?;
        (self.voters_on_disk()?.number == loan.voters).then_some(&loan.borrower)
    }

    /// The message about a loan that this node uses or offers. The caller may ask for one instead.
    pub fn loan_message(&self) -> Option<LoanMessage> {
        if let Some((_, loan)) = &self.vote.borrowed {
            return Some(LoanMessage::InUse(loan.clone()));
        }
        let loan = self.disk.loan()?;
        let is_on_disk =
            self.stored().loan.as_ref() == Some(loan) || !self.enforces(Rule::LoanIsOnDisk);
        let is_offered = is_on_disk && self.said_goodbye() && loan.lender_epoch == self.epoch();
        is_offered.then(|| LoanMessage::Offer(loan.clone()))
    }

    /// Handles what a new statement says about loans.
    pub(crate) fn hear_of_loan(&mut self, now: Instant, from: &NodeName, said: &Statement<'_>) {
        if self.is_vote_returned_by(from, said) {
            self.disk.write_loan(None);
        }
        match &said.loan {
            Some(LoanMessage::Request) => self.lend_vote(from),
            Some(LoanMessage::Offer(loan)) => self.borrow_vote(now, from, loan),
            Some(LoanMessage::InUse(loan)) => self.recall_loan(from, loan),
            None => {}
        }
    }

    fn lend_vote(&mut self, to: &NodeName) {
        // A late request would replace a loan that is in use by one for an earlier incarnation.
        let is_current = self.peers().get(to).is_some_and(|peer| peer.has_echoed);
        if !self.said_goodbye() || self.contends() || self.other_voter() != Some(to) || !is_current
        {
            return;
        }
        let Some(voters) = self.voters_on_disk() else { return };
        let loan = Loan {
            borrower: to.clone(),
            borrower_epoch: self.present_epoch(to),
            lender_epoch: self.epoch(),
            voters: voters.number,
            serial: self.vote.highest,
        };
        self.disk.write_loan(Some(loan));
    }

    fn borrow_vote(&mut self, now: Instant, from: &NodeName, loan: &Loan) {
        let Some((voters, lender)) = self.voters_on_disk().zip(self.peers().get(from)) else {
            return;
        };
        let is_for_me = loan.borrower == self.me
            && loan.borrower_epoch == self.epoch()
            && loan.voters == voters.number
            && self.other_voter() == Some(from);
        let is_fresh = lender.epoch == loan.lender_epoch && lender.is_fresh(now);
        let is_wanted = self.vote.is_claiming && !self.said_goodbye() && !self.decides_alone();
        if is_for_me && is_fresh && is_wanted {
            self.vote.borrowed = Some((voters.clone(), loan.clone()));
            self.note(Change::DecidesAlone);
        }
    }

    /// Writes down a loan that this node has lost with its disk. An empty disk learns the voters
    /// from the same statements, so it never has them without the loan.
    fn recall_loan(&mut self, from: &NodeName, loan: &Loan) {
        let is_lender = self.voters_on_disk().is_none() || self.other_voter() == Some(from);
        if is_lender && self.disk.loan().is_none() && self.enforces(Rule::EmptyDiskLearnsLoan) {
            self.disk.write_loan(Some(loan.clone()));
        }
    }

    /// Whether the borrower reports that it does not use the vote. The report counts only if it
    /// echoes this incarnation, which is not the one that lent the vote. The borrower then drops
    /// any offer that is still on its way as outdated.
    fn is_vote_returned_by(&self, from: &NodeName, said: &Statement<'_>) -> bool {
        let Some((loan, report)) =
            self.disk.loan().and_then(|it| Some((it, said.report_on(&self.me)?)))
        else {
            return false;
        };
        let has_heard_me = report.epoch == self.epoch() && report.echo().is_some();
        let is_unused = has_heard_me && !report.says.contains(Says::CONTENDS);
        loan.borrower == *from
            && loan.lender_epoch != self.epoch()
            && (is_unused || !self.enforces(Rule::OnlyUnusedVoteReturns))
    }

    /// Whether the latest ticket or view has made this node's loan obsolete.
    fn is_loan_over(&self, loan: &Loan) -> bool {
        let is_returned = self.latest_ticket().is_some_and(|(_, ticket)| {
            loan.is_returned_by(ticket) || !self.enforces(Rule::OldTicketReturnsNoVote)
        });
        let has_later_voters = self.is_settled()
            && self.own_view().is_some_and(|view| view.configuration().number > loan.voters);
        has_later_voters || (is_returned && loan.lender_epoch != self.epoch())
    }

    /// Whether a new statement shows that the lender has forgotten its loan, and serves without
    /// this node. Both nodes would otherwise ignore each other until this one reads the ticket.
    pub(crate) fn has_lender_won(&self, from: &NodeName, said: &Statement<'_>) -> bool {
        self.vote.borrowed.is_some()
            && self.enforces(Rule::BorrowerYieldsToWinner)
            && self.other_voter() == Some(from)
            && said.has_lease
            && said
                .report_on(&self.me)
                .is_some_and(|it| it.says.contains(Says::CONTENDS | Says::GONE))
    }

    /// Whether this node has borrowed a vote, and the ticket shows that the lender may serve.
    fn is_loan_broken_by(&self, ticket: &Ticket) -> bool {
        let Some((_, loan)) = &self.vote.borrowed else { return false };
        let has_new_epoch = ticket.epoch > loan.lender_epoch;
        loan.is_broken_by(ticket)
            && (has_new_epoch || self.enforces(Rule::RevertedLenderBreaksLoan))
    }
}
