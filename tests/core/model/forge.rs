//! The git server of a pair, and the requests on their way to it.
//!
//! In: requests of the nodes, faults of their connections. Out: answers. Not here: the nodes
//! (`cluster`).

use std::hash::{Hash, Hasher};

use rendezvip_lease::{Found, Request};
use rendezvip_sim::Tickets;

use super::cluster::NODES;

/// A fault of a node's connection to the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Trouble {
    /// Requests are lost.
    Down,
    /// The first push arrives when the connection recovers, also after a crash of its writer. Other
    /// requests are lost.
    Late,
    /// Pushes take effect, and all answers are lost.
    Mute,
    /// Reads show the ticket before the latest one.
    Lagging,
}

/// The server and the connections to it.
#[derive(Clone, Default)]
pub(crate) struct Forge {
    pub tickets: Tickets,
    pub troubles: [Option<Trouble>; NODES],
    late: [Option<Request>; NODES],
}

impl Forge {
    /// Lets late pushes arrive whose connections work again.
    pub(crate) fn catch_up(&mut self) {
        for node in (0..NODES).filter(|node| self.troubles[*node].is_none()) {
            self.late[node].take().into_iter().for_each(|request| _ = self.tickets.serve(&request));
        }
    }

    /// Serves the request of a node.
    pub(crate) fn answer(&mut self, node: usize, request: &Request) -> Result<Found, String> {
        let (trouble, before) = (self.troubles[node], self.tickets.earlier(0));
        let found = match trouble {
            None => Some(self.tickets.serve(request)),
            Some(Trouble::Down) => None,
            Some(Trouble::Late) => {
                self.late[node] = self.late[node]
                    .take()
                    .or(Some(request.clone()).filter(|it| *it != Request::Read));
                None
            }
            Some(Trouble::Mute) => (self.tickets.serve(request), None).1,
            Some(Trouble::Lagging) => Some(self.tickets.serve(request))
                .filter(|found| *found != before)
                .or(Some(self.tickets.earlier(1))),
        };
        found.ok_or_else(String::new)
    }
}

impl Hash for Forge {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let readable = [0, 1].map(|writes| self.tickets.earlier(writes));
        (self.troubles, serde_json::to_vec(&(readable, &self.late)).expect("tickets serialize"))
            .hash(state);
    }
}
