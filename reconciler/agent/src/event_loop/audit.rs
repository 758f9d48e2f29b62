//! The event loop's share of the audit: it tells other threads what the host should have, and starts repairs.
//!
//! In: the host as the engine wants it. Out: a task for the address worker, a message for the reconcile loop. Not here: the
//! comparisons, which may wait for the kernel (`system::audit` lists them).

use std::time::Duration;

use rendezvip_core::time::Instant;

use super::{EventLoop, Host};
use crate::host::address_worker::Task;
use crate::host::fence_audit::WantedFence;
use crate::segment::gossip::Gossip;
use crate::shared::inlet::Repair;
use crate::shared::message::{Message, Wanted};

/// Minimum time between two offers, which go with reports and wake two threads.
const OFFER_EVERY: Duration = Duration::from_millis(500);

impl EventLoop {
    /// Offers the wanted state for comparison. The offers end with the event loop, so no repair undoes the work of a stopping daemon.
    pub(super) fn offer_audit(&mut self, host: &mut Host, at: Instant) {
        // A fence that is not placed yet would count as drift.
        if at < host.audit_at || self.fence.is_placing() {
            return;
        }
        host.audit_at = at + OFFER_EVERY;
        self.address_worker.give(Task::Audit(host.state.clone(), self.shared.audit.clone()));
        let fence = WantedFence::new(&host.state, host.fenced.clone(), self.fence.coverage());
        let fence = self.no_fence.is_none().then_some(fence);
        // A host that lacks the node's address has a note of its own.
        let has_interface = self.multicast_interface().is_some();
        let multicast = self.gossip.membership().filter(|_| has_interface);
        let are_frames_failing = self.fence.are_frames_failing();
        self.shared.send(Message::Audit(Box::new(Wanted { at, fence, are_frames_failing, multicast })));
    }

    pub(super) fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Fence => self.fence.rebuild(),
            Repair::Multicast => self.with_new_sockets(Gossip::rejoin_group),
        }
    }
}
