//! Keeps the fence in the state that the engine wants. If the kernel refuses a change, the event
//! loop closes the fence until it can repair it.

use std::time::Duration;

use super::{EventLoop, Host};
use crate::system::clock;
use crate::system::error::HostError;
use crate::system::poller::Ready;
use rendezvip_engine::host::HostState;
use rendezvip_types::time::Instant;

/// How long the kernel may refuse the fence before the daemon exits. Its peers then take over the
/// VIPs, and the next start reports the reason.
const REPAIR_TIMEOUT: Duration = Duration::from_millis(300);

impl EventLoop {
    /// Handles a step of the wall clock and a refusal that the fence worker reports, and repairs a
    /// closed fence.
    pub(super) fn maintain_fence(&mut self, host: &mut Host, ready: &Ready) {
        // The kernel compares the ends of both leases with the wall clock.
        if ready.has(&self.clock) && self.clock.stepped() {
            // This statement releases the lock, which `close_fence` needs.
            let renewed = self.fence.lock().renew();
            if let Err(error) = renewed {
                self.close_fence(host, &error);
            }
        }
        if let Some(error) = self.fence.failure() {
            self.close_fence(host, &error);
        }
        self.repair_fence(host);
    }

    /// Applies a state to the fence, unless the fence is closed for repair.
    pub(super) fn change_fence(&mut self, host: &mut Host, wanted: &HostState) {
        if host.fence_broken_since.is_none()
            && let Err(error) = self.fence.follow(wanted)
        {
            self.close_fence(host, &error);
        }
    }

    /// Closes the fence after the kernel refused a change. Peers may learn right after this that a
    /// VIP is free, so the node must stop answering first. It answers for no VIP until the fence is
    /// repaired.
    fn close_fence(&mut self, host: &mut Host, error: &HostError) {
        tracing::error!(
            %error,
            "this node answers for no VIP: it cannot change its nftables rules (the fence); run \
             `rendezvip doctor`"
        );
        host.fence_broken_since.get_or_insert_with(clock::now);
        if self.fence.close().is_err() {
            // Both leases end by themselves. Wait for the later end that the kernel accepted.
            let end = host.state.lease.max(host.state.alone).unwrap_or(Instant::ZERO);
            std::thread::sleep(end.since(clock::now()));
        }
    }

    fn repair_fence(&mut self, host: &mut Host) {
        let Some(since) = host.fence_broken_since else { return };
        self.place_fence(host);
        match self.fence.follow(&host.state) {
            Ok(()) => {
                tracing::info!("this node answers for its VIPs again; the fence is repaired");
                host.fence_broken_since = None;
            }
            // This panic ends the process as soon as the thread is joined. The cleanup helper then
            // cleans up.
            Err(error) => assert!(
                clock::now() < since + REPAIR_TIMEOUT,
                "the kernel refuses the fence: {error}"
            ),
        }
    }
}
