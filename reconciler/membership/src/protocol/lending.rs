//! Passes the vote of a node that stops to its peer, if the peer cannot win the ticket. The
//! borrower then counts as the winner of the tie, and the lender claims nothing.
//!
//! `docs/internals/ties.md` has the rules and the argument for their safety.

use super::{Protocol, Unarmed};
use crate::heartbeat::{Flags, Heartbeat, Says};
use crate::loan::{Loan, LoanMessage};
use crate::rule::Rule;
use crate::ticket::Ticket;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Protocol {
    /// The peer that may count this node's vote.
    pub fn vote_lent_to(&self) -> Option<&NodeName> {
        let loan = self.disk.loan.as_ref()?;
        (self.voters_on_disk()?.number == loan.voters).then_some(&loan.borrower)
    }

    /// The extension for this node's next heartbeats, if a loan is wanted or under way.
    pub fn loan_message(&self, now: Instant) -> Option<Vec<u8>> {
        let message = if let Some((_, loan)) = &self.borrowed {
            LoanMessage::InUse(loan.clone())
        } else if let Some(loan) = self.loan_to_offer() {
            LoanMessage::Offer(loan.clone())
        } else if self.needs_loan(now) {
            LoanMessage::Request
        } else {
            return None;
        };
        Some(message.to_extension())
    }

    fn loan_to_offer(&self) -> Option<&Loan> {
        let loan = self.disk.loan.as_ref()?;
        let is_on_disk =
            self.disk.stored.loan == self.disk.loan || !self.enforces(Rule::LoanIsOnDisk);
        (is_on_disk && self.own.goodbye && loan.lender_epoch == self.epoch()).then_some(loan)
    }

    /// Whether the peer is about to exit, and this node does not expect to win in time. The ticket
    /// comes first, because it survives a restart of the winner.
    fn needs_loan(&self, now: Instant) -> bool {
        let Some(overdue_at) = self.tie.claim_overdue_at() else { return false };
        let Some(peer) = self.other_voter() else { return false };
        if !self.has_stopped(peer) || !self.hears(now, peer) {
            return false;
        }
        let has_failed = matches!(self.armed(now), Err(Unarmed::Failure(_)));
        has_failed || now >= overdue_at
    }

    /// Handles what a new heartbeat says about loans.
    pub(super) fn hear_of_loan(&mut self, now: Instant, from: &NodeName, heartbeat: &Heartbeat) {
        if self.is_vote_returned_by(from) {
            self.disk.write_loan(None);
        }
        match LoanMessage::of(heartbeat) {
            Some(LoanMessage::Request) => self.lend_vote(from),
            Some(LoanMessage::Offer(loan)) => self.borrow_vote(now, from, loan),
            Some(LoanMessage::InUse(loan)) => self.recall_loan(from, loan),
            None => {}
        }
    }

    /// Whether a new heartbeat shows that the lender has forgotten its loan, and serves without
    /// this node. Both nodes would otherwise ignore each other until this one reads the ticket.
    pub(super) fn has_lender_won(
        &self,
        from: &NodeName,
        epoch: u64,
        counter: u64,
        heartbeat: &Heartbeat,
    ) -> bool {
        if self.borrowed.is_none() || !self.enforces(Rule::BorrowerYieldsToWinner) {
            return false;
        }
        let Some(report) = heartbeat.peers.iter().find(|report| report.name == self.me) else {
            return false;
        };
        self.other_voter() == Some(from)
            && self.peers.get(from).is_some_and(|lender| lender.is_new(epoch, counter))
            && heartbeat.flags.contains(Flags::LEASED)
            && report.says.contains(Says::CONTENDS | Says::GONE)
    }

    /// Whether this node has borrowed a vote, and the ticket shows that the lender may serve.
    pub(super) fn is_loan_broken_by(&self, ticket: &Ticket) -> bool {
        let Some((_, loan)) = &self.borrowed else { return false };
        let has_new_epoch = ticket.epoch > loan.lender_epoch;
        loan.is_broken_by(ticket)
            && (has_new_epoch || self.enforces(Rule::RevertedLenderBreaksLoan))
    }

    /// Whether the borrower reports that it does not use the vote. The report counts only if it
    /// echoes this incarnation, which is not the one that lent the vote. The borrower then drops
    /// any offer that is still on its way as outdated.
    fn is_vote_returned_by(&self, from: &NodeName) -> bool {
        let Some(loan) = &self.disk.loan else { return false };
        if loan.borrower != *from || loan.lender_epoch == self.epoch() {
            return false;
        }
        let Some(report) = self.peers.get(from).and_then(|peer| peer.report_of(&self.me)) else {
            return false;
        };
        let has_heard_me = report.epoch == self.epoch() && report.echo().is_some();
        let is_unused = has_heard_me && !report.says.contains(Says::CONTENDS);
        is_unused || !self.enforces(Rule::OnlyUnusedVoteReturns)
    }

    fn lend_vote(&mut self, to: &NodeName) {
        if !self.own.goodbye || self.contends() || self.other_voter() != Some(to) {
            return;
        }
        let Some(voters) = self.voters_on_disk() else { return };
        let (serial, _) = self.ticket_seen();
        let loan = Loan {
            borrower: to.clone(),
            borrower_epoch: self.present_epoch(to),
            lender_epoch: self.epoch(),
            voters: voters.number,
            serial,
        };
        self.disk.write_loan(Some(loan));
    }

    fn borrow_vote(&mut self, now: Instant, from: &NodeName, loan: Loan) {
        let Some(voters) = self.voters_on_disk() else { return };
        let Some(lender) = self.peers.get(from) else { return };
        let is_for_me = loan.borrower == self.me
            && loan.borrower_epoch == self.epoch()
            && loan.voters == voters.number
            && self.other_voter() == Some(from);
        let is_fresh = lender.epoch == loan.lender_epoch && lender.echo_until > Some(now);
        let is_wanted = self.tie.is_claiming() && !self.own.goodbye && !self.decides_alone();
        if is_for_me && is_fresh && is_wanted {
            self.borrowed = Some((voters.clone(), loan));
            self.trust_silence();
        }
    }

    /// Writes down a loan that this node has lost with its disk. An empty disk learns the voters
    /// from the same heartbeats, so it never has them without the loan.
    fn recall_loan(&mut self, from: &NodeName, loan: Loan) {
        let is_lender = self.voters_on_disk().is_none() || self.other_voter() == Some(from);
        if is_lender && self.disk.loan.is_none() && self.enforces(Rule::EmptyDiskLearnsLoan) {
            self.disk.write_loan(Some(loan));
        }
    }

    /// Ends a loan, on either side, that the latest ticket or view has made obsolete.
    pub(super) fn end_obsolete_loan(&mut self, now: Instant) {
        if let Some((voters, _)) = &self.borrowed
            && !self.needs_deciding_vote(now, voters)
        {
            self.borrowed = None;
            self.renew_lease(now);
            self.tell_all();
        }
        let Some(loan) = &self.disk.loan else { return };
        let is_returned = self.tie.latest_ticket().is_some_and(|ticket| {
            loan.is_returned_by(ticket) || !self.enforces(Rule::OldTicketReturnsNoVote)
        });
        let has_later_voters = self.is_settled()
            && self.own_view().is_some_and(|view| view.configuration().number > loan.voters);
        if has_later_voters || (is_returned && loan.lender_epoch != self.epoch()) {
            self.disk.write_loan(None);
        }
    }
}
