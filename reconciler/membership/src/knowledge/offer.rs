//! Keeps this node's eligibility, and how far it has drained or left.

use std::sync::Arc;

use serde::Serialize;

use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::time::Instant;

/// The offer of this node to the cluster.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Offer {
    body: Arc<NodeEligibility>,
    digest: Digest,
    /// When the reported eligibility last changed, also by a new lease or a drain.
    changed_at: Instant,
    is_draining: bool,
    /// The drain has taken effect, so the node reports that it can serve nothing.
    gives_away: bool,
    /// The node says goodbye as soon as it serves nothing.
    is_leaving: bool,
}

impl Offer {
    pub(super) fn new(now: Instant, eligibility: NodeEligibility) -> Self {
        Self {
            digest: eligibility.digest(),
            body: Arc::new(eligibility),
            changed_at: now,
            is_draining: false,
            gives_away: false,
            is_leaving: false,
        }
    }

    pub(crate) const fn body(&self) -> &Arc<NodeEligibility> {
        &self.body
    }

    pub(crate) const fn digest(&self) -> Digest {
        self.digest
    }

    pub(crate) const fn changed_at(&self) -> Instant {
        self.changed_at
    }

    pub(super) const fn is_draining(&self) -> bool {
        self.is_draining
    }

    pub(crate) const fn gives_away(&self) -> bool {
        self.gives_away
    }

    pub(super) const fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    pub(super) fn set(&mut self, now: Instant, eligibility: NodeEligibility) {
        self.digest = eligibility.digest();
        self.body = Arc::new(eligibility);
        self.changed_at = now;
    }

    /// Makes the next heartbeats repeat the body, because it counts differently from now on.
    pub(crate) const fn note_change(&mut self, now: Instant) {
        self.changed_at = now;
    }

    /// Returns whether that is a change.
    pub(crate) const fn set_draining(&mut self, now: Instant, is_draining: bool) -> bool {
        let is_news = self.is_draining != is_draining;
        if is_news {
            self.changed_at = now;
        }
        self.is_draining = is_draining;
        self.gives_away &= is_draining;
        is_news
    }

    /// Reports an empty eligibility from now on, so the next view assigns this node no VIP.
    pub(crate) const fn give_away(&mut self, now: Instant) {
        self.gives_away = true;
        self.changed_at = now;
    }

    pub(crate) const fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }
}
