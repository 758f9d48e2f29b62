//! The git server as the tie-breaker of a pair: pushes and answers are late or lost, and reads lag.
//!
//! In: requests of nodes. Out: their answers. Not here: the branch itself (`tickets`), the branches
//! for commits and voters (`branch`, `recorded`).

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::{Found, Request};
use rendezvip_membership::ticket::News;
use rendezvip_types::name::ClusterName;
use rendezvip_types::time::{Instant, micros};

use super::{Occurrence, World};
use crate::random::Random;
use crate::tickets::{GitServer, Tickets};

/// The server.
pub(super) struct Forge {
    draws: Random,
    pub server: GitServer,
    /// The name of the cluster in the first request, and the branch for any other name.
    first_name: Option<ClusterName>,
    renamed: Tickets,
    /// The chance of each fault in this episode, in per mille.
    pub faults: u32,
}

impl Forge {
    pub(crate) fn new(seed: u64) -> Self {
        let mut draws = Random::new(seed, 13);
        let takes = Duration::from_millis([4, 30, 140, 1_000][draws.pick(4)]);
        let server = GitServer { takes, ..GitServer::default() };
        Self { draws, server, first_name: None, renamed: Tickets::default(), faults: 0 }
    }

    pub(crate) fn draw_faults(&mut self) {
        self.faults = [0, 30, 100, 250][self.draws.pick(4)];
    }

    /// The maximum time of a request without a fault.
    pub(crate) fn longest_request(&self) -> Duration {
        self.server.takes * 12 / 10
    }

    fn branch_of(&mut self, node: usize, cluster: &ClusterName) -> &mut Tickets {
        let is_renamed = self.first_name.get_or_insert_with(|| cluster.clone()) != cluster;
        match &mut self.server.other {
            Some(other) if node == 1 => other,
            _ if is_renamed => &mut self.renamed,
            _ => &mut self.server.tickets,
        }
    }

    /// The time for one way.
    fn delay(&mut self) -> Duration {
        let most = if self.draws.per_mille(self.faults) {
            6_000_000
        } else {
            micros(self.server.takes) * 6 / 10
        };
        Duration::from_micros(self.draws.between(micros(self.server.takes) * 4 / 10, most))
    }
}

impl World {
    /// The node that the latest ticket names.
    pub(super) fn ticket_claimant(&self) -> Option<usize> {
        let (_, ticket) = self.forge.server.tickets.written.last()?;
        self.indices.get(ticket.claimant()?).copied()
    }

    /// A request leaves a node. It arrives even if the node dies meanwhile.
    pub(super) fn ask_forge(&mut self, node: usize, request: Box<Request>) {
        self.sole_voter.note_request(node, &request);
        self.forge.server.requests += 1;
        let machine = &self.machines[node];
        let delay = self.forge.delay();
        let since = machine.up_since;
        if !self.reaches_git(node) || self.forge.draws.per_mille(self.forge.faults) {
            return self.answer(node, since, *request, Err("no connection".to_owned()));
        }
        self.at(
            self.now.max(self.network.silent_until) + delay,
            Occurrence::Ticket { node, since, sent_at: self.now, request },
        );
    }

    /// A request reaches a server without faults at once, and the answer takes the whole time.
    pub(super) fn ask_forge_at_once(
        &mut self,
        node: usize,
        cluster: &ClusterName,
        request: Request,
    ) {
        self.sole_voter.note_request(node, &request);
        self.forge.server.requests += 1;
        let before = self.forge.server.tickets.written.len();
        let found = if self.reaches_git(node) {
            Ok(self.forge.branch_of(node, cluster).serve(&request))
        } else {
            Err("no connection".to_owned())
        };
        if self.forge.server.tickets.written.len() > before {
            self.judge_win(node);
            self.note_ticket(node, self.machines[node].up_since, self.now);
        }
        let event = Event::Ticket(Box::new(News::Answer(request, found)));
        self.report_after(self.forge.server.takes, node, event);
    }

    /// A request arrives.
    pub(super) fn serve_ticket(
        &mut self,
        node: usize,
        since: Instant,
        sent_at: Instant,
        request: Request,
    ) {
        let Forge { draws, server: GitServer { tickets, .. }, faults, .. } = &mut self.forge;
        let before = tickets.written.len();
        let mut found = tickets.serve(&request);
        let is_taken = tickets.written.len() > before;
        self.report.wins += u64::from(
            is_taken && matches!(&found, Found::Ticket(_, it) if it.claimant().is_some()),
        );
        if !is_taken && draws.per_mille(*faults) {
            found = tickets.earlier(1 + draws.pick(3));
        }
        let is_lost = draws.per_mille(*faults);
        if is_taken {
            self.judge_win(node);
            self.note_ticket(node, since, sent_at);
        }
        self.answer(
            node,
            since,
            request,
            if is_lost { Err("the connection broke".to_owned()) } else { Ok(found) },
        );
    }

    fn answer(
        &mut self,
        node: usize,
        since: Instant,
        request: Request,
        found: Result<Found, String>,
    ) {
        let delay = self.forge.delay();
        let event = Event::Ticket(Box::new(News::Answer(request, found)));
        self.after(delay, Occurrence::Report { node, since, event });
    }
}
