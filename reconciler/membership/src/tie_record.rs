//! Defines a node's report on its tie-breaker, and its encoding in records and in the status.

use serde::{Deserialize, Serialize};

use rendezvip_types::revision::CommitHash;

/// Whether a node of a pair can serve without the other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TieState {
    /// The node could win a tie now, or has won it.
    Armed,
    /// The node could not win, for this reason.
    Unarmed(String),
    /// The node has the vote of its stopped peer instead of the ticket. The text names the risk.
    BorrowedVote(String),
}

/// A node's part in the tie-breaker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub struct TieRecord {
    /// Whether the node can serve without its peer.
    pub state: TieState,
    /// The duration of a push to the git server, in milliseconds.
    pub push_millis: Option<u32>,
    /// The commit with which the node has won.
    pub won_with: Option<CommitHash>,
}

impl TieRecord {
    /// Whether the node could serve without its peer, or does.
    pub const fn is_armed(&self) -> bool {
        !matches!(self.state, TieState::Unarmed(_))
    }

    /// The text for an operator, unless all is well.
    pub fn warning(&self) -> Option<&str> {
        match &self.state {
            TieState::Armed => None,
            TieState::Unarmed(text) | TieState::BorrowedVote(text) => Some(text),
        }
    }

    /// Whether the node serves with the vote of its stopped peer instead of the ticket.
    pub const fn has_borrowed_vote(&self) -> bool {
        matches!(self.state, TieState::BorrowedVote(_))
    }

    /// Whether the node is a quorum without its peer, with the ticket or with the peer's vote.
    pub const fn decides_alone(&self) -> bool {
        self.won_with.is_some() || self.has_borrowed_vote()
    }
}

/// These fields are frozen between versions, so a borrowed vote is `armed` with a `reason`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Encoded {
    armed: bool,
    reason: Option<String>,
    push_millis: Option<u32>,
    won_with: Option<CommitHash>,
}

impl From<TieRecord> for Encoded {
    fn from(record: TieRecord) -> Self {
        Self {
            armed: record.is_armed(),
            reason: record.warning().map(str::to_owned),
            push_millis: record.push_millis,
            won_with: record.won_with,
        }
    }
}

impl From<Encoded> for TieRecord {
    fn from(encoded: Encoded) -> Self {
        let state = match (encoded.armed, encoded.reason) {
            (true, None) => TieState::Armed,
            (true, Some(risk)) => TieState::BorrowedVote(risk),
            (false, Some(reason)) => TieState::Unarmed(reason),
            // No build writes this.
            (false, None) => TieState::Unarmed("it gives no reason".to_owned()),
        };
        Self { state, push_millis: encoded.push_millis, won_with: encoded.won_with }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_keeps_its_bytes() {
        let cases: [(TieState, &[u8]); 3] = [
            (TieState::Armed, &[1, 0, 1, 40, 0]),
            (TieState::Unarmed("x".to_owned()), &[0, 1, 1, b'x', 1, 40, 0]),
            (TieState::BorrowedVote("x".to_owned()), &[1, 1, 1, b'x', 1, 40, 0]),
        ];
        for (state, bytes) in cases {
            let record = TieRecord { state, push_millis: Some(40), won_with: None };
            assert_eq!(postcard::to_vec(&record).unwrap(), bytes);
            assert_eq!(postcard::from_bytes(bytes), Ok(record));
        }
    }
}
