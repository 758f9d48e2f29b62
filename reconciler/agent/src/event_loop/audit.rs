//! Tells the threads that audit the host what it should have, and starts the repairs that they
//! request. The comparisons may wait for the kernel, so they run elsewhere (`system::audit` lists
//! them).

use std::time::Duration;

use rendezvip_types::time::Instant;

use super::{EventLoop, Host};
use crate::host::addresses::worker::Task;
use crate::host::fence::audit::WantedFence;
use crate::segment::gossip::Gossip;
use crate::shared::inlet::Repair;
use crate::shared::message::{Message, Wanted};

/// Minimum time between two offers, which go with reports and wake two threads.
const OFFER_EVERY: Duration = Duration::from_millis(500);

impl EventLoop {
    /// Offers the wanted state for comparison. The offers end with the event loop, so no repair
    /// undoes the work of a stopping daemon.
    pub(super) fn offer_audit(&mut self, host: &mut Host, at: Instant) {
        // A fence that is not placed yet would count as drift.
        if at < host.timers.audit || self.fence.is_placing() {
            return;
        }
        host.timers.audit = at + OFFER_EVERY;
        self.address_worker.give(Task::Audit(host.state.clone(), self.shared.audit.clone()));
        let fence = match self.no_fence {
            None => Some(WantedFence::new(&host.state, host.fenced.clone(), self.fence.coverage())),
            Some(_) => None,
        };
        let has_interface = self.multicast_interface().is_some();
        // This call also completes a pending join, so it is needed even without an interface.
        let membership = self.gossip.membership();
        // A host that lacks the node's address has a note of its own.
        let multicast = if has_interface { membership } else { None };
        let are_frames_failing = self.fence.are_frames_failing();
        self.shared.send(Message::Audit(Box::new(Wanted {
            at,
            fence,
            are_frames_failing,
            multicast,
        })));
    }

    pub(super) fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Fence => self.fence.rebuild(),
            Repair::Multicast => self.with_new_sockets(Gossip::rejoin_group),
        }
    }
}
