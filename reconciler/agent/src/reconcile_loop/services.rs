//! Passes the offers of the Kubernetes process to the engine, and the engine's reports back.

use std::sync::Arc;

use super::ports::Ports;
use crate::kubernetes::link::Link;
use crate::kubernetes::protocol::{Order, Update};
use crate::kubernetes::readiness::Contact;
use crate::kubernetes::role::RosterState;
use crate::kubernetes::watchers;
use rendezvip_engine::report::Report;
use rendezvip_status::finding::Finding;
use rendezvip_status::services::ServiceStatus;
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;

pub(super) struct Services {
    ports: Arc<Ports>,
    /// `None` unless the node configuration has `kubernetes`.
    link: Option<Link>,
    contact: Contact,
}

impl Services {
    pub(crate) fn new(ports: Arc<Ports>, link: Option<Link>) -> Self {
        Self { ports, link, contact: Contact::default() }
    }

    pub(crate) const fn has_process(&self) -> bool {
        self.link.is_some()
    }

    pub(crate) fn send(&self, order: Order) {
        if let Some(link) = &self.link {
            link.send(order);
        }
    }

    /// Handles an update of the process. Returns the Services if their status has changed.
    pub(crate) fn handle(&mut self, update: Update) -> Option<Vec<ServiceStatus>> {
        let services = self.link.as_mut()?.handle(update, &self.ports.state_writer);
        self.send_offers();
        services
    }

    pub(crate) fn observe(&mut self, now: Instant, report: &Report, roster: RosterState) {
        self.contact.observe(report, &roster.off);
        if let Some(link) = &mut self.link {
            link.observe(now, report, roster);
        }
        self.send_offers();
    }

    /// Whether this node's pod is ready even without a quorum.
    pub(crate) fn needs_no_quorum(&self, report: &Report) -> bool {
        self.contact.needs_no_quorum(report)
    }

    pub(crate) fn notes(&self) -> Vec<Note> {
        if let Some(link) = &self.link {
            return link.notes();
        }
        let published = self.ports.shared.published();
        published.and_then(|it| watchers::unconfigured(&it.report)).into_iter().collect()
    }

    /// The Services that are down although no VIP shows it.
    pub(crate) fn unserved(&self, report: &Report) -> Vec<Finding> {
        self.link.as_ref().map(|link| link.unserved(report)).unwrap_or_default()
    }

    fn send_offers(&mut self) {
        if let Some(offers) = self.link.as_mut().and_then(Link::poll_offers) {
            self.ports.inlet.put(offers);
        }
    }
}
