//! The loan of a vote, with which one node of a pair continues after a planned stop of the other
//! while the git server is down. `protocol::lending` has the rules.

use serde::{Deserialize, Serialize};

use super::heartbeat::Heartbeat;
use super::ticket::Ticket;
use rendezvip_types::name::NodeName;
use rendezvip_wire::extension::Kind;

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

/// The content of the extension. A pair at rest sends none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LoanMessage {
    /// The sender cannot win the ticket, and asks its stopping peer for the vote.
    Request,
    /// The sender has this loan on its disk.
    Offer(Loan),
    /// The sender counts the receiver's vote.
    InUse(Loan),
}

impl LoanMessage {
    pub(crate) fn of(heartbeat: &Heartbeat) -> Option<Self> {
        let content = heartbeat.extension(Kind::Loan)?;
        postcard::from_bytes(content).ok()
    }

    pub(crate) fn to_extension(&self) -> Vec<u8> {
        Kind::Loan.message(&postcard::to_vec(self).unwrap_or_default())
    }
}
