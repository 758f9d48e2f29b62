//! The branch with a pair's ticket, as a git server keeps it.
//!
//! In: requests. Out: the branch after each. Not here: delays and faults (`world::forge`), the
//! nodes' rules (`lease`).

use std::time::Duration;

use rendezvip_lease::{Found, Request, Ticket};
use rendezvip_types::digest::Digest;
use rendezvip_types::revision::CommitHash;

/// All tickets that the server has taken.
#[derive(Debug, Clone, Default)]
pub struct Tickets {
    /// The oldest first.
    pub written: Vec<(CommitHash, Ticket)>,
}

impl Tickets {
    /// Takes a write if the branch has the commit that it names. Returns the branch afterwards.
    pub fn serve(&mut self, request: &Request) -> Found {
        if let Request::Write(ticket, over) = request
            && self.written.last().map(|(commit, _)| *commit) == *over
        {
            let digest = Digest::of(&postcard::to_vec(request).unwrap_or_default());
            self.written.push((CommitHash(std::array::from_fn(|at| digest.0[at])), ticket.clone()));
        }
        self.earlier(0)
    }

    /// The branch as it was so many writes ago.
    pub fn earlier(&self, writes: usize) -> Found {
        let earlier = self.written.iter().rev().nth(writes);
        earlier.map_or(Found::Missing, |(commit, ticket)| Found::Ticket(*commit, ticket.clone()))
    }
}

/// The git server that a pair asks.
#[derive(Debug, Default)]
pub struct GitServer {
    /// The branch of the cluster.
    pub tickets: Tickets,
    /// The branch in another repository, if the second node uses one.
    pub other: Option<Tickets>,
    /// The usual time of a request.
    pub takes: Duration,
    /// Number of requests so far, including those that did not arrive.
    pub requests: usize,
}
