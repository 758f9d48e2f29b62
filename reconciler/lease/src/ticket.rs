//! Defines the two things that make one node of a pair a majority: the ticket on the git server,
//! and the loan of its peer's vote. `deciding_vote` has the rules.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Configuration;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::CommitHash;

/// The reason for a ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Purpose {
    /// The writer claims the ticket, because its peer does not acknowledge it.
    PeerIsSilent,
    /// The writer claims the ticket, because its peer stops.
    PeerStops,
    /// The ticket is free: the writer gives it back.
    Release,
    /// The ticket is free: the writer only measures a push.
    Trial,
    /// The ticket is free: the voters agree, and the branch had no ticket for them.
    Renewal,
}

/// The content of one commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// A number above that of every ticket that the writer has heard of.
    pub serial: u64,
    /// The only voters for which the ticket is valid.
    pub voters: Configuration,
    /// The node that wrote the ticket.
    pub writer: NodeName,
    /// The writer's epoch. Together with the serial number it identifies an attempt.
    pub epoch: u64,
    /// Why the ticket was written.
    pub purpose: Purpose,
}

impl Ticket {
    /// The node that holds the ticket. `None` if the ticket is free.
    pub fn claimant(&self) -> Option<&NodeName> {
        match self.purpose {
            Purpose::PeerIsSilent | Purpose::PeerStops => Some(&self.writer),
            Purpose::Release | Purpose::Trial | Purpose::Renewal => None,
        }
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { serial, writer, purpose, voters, .. } = self;
        let peer =
            voters.current.iter().find(|name| *name != writer).map_or("its peer", NodeName::as_str);
        write!(f, "ticket {serial}: ")?;
        match purpose {
            Purpose::PeerIsSilent => write!(f, "held by {writer}, as {peer} is unreachable"),
            Purpose::PeerStops => write!(f, "held by {writer}, as {peer} stops"),
            Purpose::Release => write!(f, "free, given back by {writer}"),
            Purpose::Trial => write!(f, "free, a trial push of {writer}"),
            Purpose::Renewal => write!(f, "free, created by {writer}"),
        }
    }
}

/// A request to the git server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Read the branch.
    Read,
    /// Push this ticket if the branch has that commit, or is missing for `None`. Otherwise read the
    /// branch.
    Write(Ticket, Option<CommitHash>),
}

impl Request {
    /// The ticket that the request pushes.
    pub const fn ticket(&self) -> Option<&Ticket> {
        match self {
            Self::Read => None,
            Self::Write(ticket, _) => Some(ticket),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ticket() {
            None => f.write_str("read the ticket"),
            Some(ticket) => write!(f, "push {ticket}"),
        }
    }
}

/// The state of the branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// There is no such branch.
    Missing,
    /// No node of this cluster wrote the newest commit of the branch.
    Foreign(CommitHash),
    /// The newest commit of the branch is this ticket.
    Ticket(CommitHash, Ticket),
}

/// A node's promise not to claim the ticket while its peer may count its vote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loan {
    /// The node that continues.
    pub borrower: NodeName,
    /// The only incarnation of the borrower that may accept the loan.
    pub borrower_epoch: u64,
    /// The incarnation of the lender that said goodbye.
    pub lender_epoch: u64,
    /// The configuration number of the pair.
    pub voters: u64,
    /// The highest serial number of a ticket that the lender had heard of.
    pub serial: u64,
}

impl Loan {
    /// Whether the ticket proves that the borrower no longer uses the vote. A borrower writes no
    /// free ticket, and its later incarnations cannot accept the loan.
    pub(crate) fn is_returned_by(&self, ticket: &Ticket) -> bool {
        ticket.claimant().is_none()
            && ticket.writer == self.borrower
            && ticket.epoch > self.borrower_epoch
            && ticket.serial > self.serial
    }

    /// Whether the ticket shows that the lender may serve, because its disk was restored or an
    /// operator has formed the cluster again. A snapshot with memory brings back an earlier epoch,
    /// so a new serial number is enough.
    pub(crate) fn is_broken_by(&self, ticket: &Ticket) -> bool {
        let is_new = ticket.epoch > self.lender_epoch || ticket.serial > self.serial;
        let is_new_claim = ticket.claimant().is_some() && is_new;
        ticket.writer != self.borrower && (is_new_claim || ticket.voters.number > self.voters)
    }
}

/// The message about a loan in a heartbeat. A pair at rest sends none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoanMessage {
    /// The sender cannot win the ticket, and asks its stopping peer for the vote.
    Request,
    /// The sender has this loan on its disk.
    Offer(Loan),
    /// The sender counts the receiver's vote.
    InUse(Loan),
}
