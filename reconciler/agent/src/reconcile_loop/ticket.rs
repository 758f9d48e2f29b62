//! Passes the engine's requests about the ticket of a pair on to git.

use std::sync::Arc;
use std::time::Duration;

use super::ports::Ports;
use rendezvip_engine::event::Event;
use rendezvip_lease::Request;
use rendezvip_membership::ticket::News;
use rendezvip_types::name::ClusterName;
use rendezvip_types::time::Instant;

/// Interval at which a node of a pair finds the addresses through which it reaches its ticket.
const WAY_INTERVAL: Duration = Duration::from_secs(600);

pub(super) struct Ticket {
    ports: Arc<Ports>,
    /// When to find the way to the ticket next.
    find_way_at: Instant,
}

impl Ticket {
    pub(crate) const fn new(ports: Arc<Ports>) -> Self {
        Self { ports, find_way_at: Instant::ZERO }
    }

    /// Starts a request, and now and then a search for the way to the server.
    pub(crate) fn request(&mut self, now: Instant, cluster: ClusterName, request: Box<Request>) {
        let Some(git) = self.ports.git.get() else {
            return self.refuse(*request, "the node configuration names no git repository");
        };
        if !git.ticket(cluster, request.clone()) {
            return self.refuse(*request, "git is busy");
        }
        if now >= self.find_way_at && git.find_way() {
            self.find_way_at = now + WAY_INTERVAL;
        }
    }

    /// Asks the engine for a trial push, for an operator who has just fixed the server.
    pub(crate) fn try_again(&mut self, now: Instant) {
        self.find_way_at = now;
        self.tell_engine(News::Try);
    }

    pub(crate) fn tell_engine(&self, news: News) {
        self.ports.inlet.put(Event::Ticket(Box::new(news)));
    }

    fn refuse(&self, request: Request, why: &str) {
        self.tell_engine(News::Answer(request, Err(why.to_owned())));
    }
}
