//! Moves ARP and neighbour discovery frames between the packet sockets and the engine.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::{BATCH, BATCHES_BEFORE_TICK, EventLoop, Host, Link};
use crate::host::surroundings::host_watch;
use crate::segment::greetings::Greeting;
use crate::system::clock;
use rendezvip_engine::event::Event;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_wire::ethernet::MacAddr;

/// Maximum number of MAC addresses remembered as neighbours. Segments are smaller.
const MAX_SEEN: usize = 16_384;

fn source_mac(frame: &[u8]) -> Option<MacAddr> {
    let bytes = frame.get(6..12)?.try_into().ok()?;
    Some(MacAddr(bytes))
}

impl Host {
    /// Sends beacons and pings. The engine repeats them, so none waits in an outbox.
    pub(super) fn send_beacons(&self, frames: &[(InterfaceName, Vec<u8>)]) {
        for (interface, frame) in frames {
            if let Some(link) = self.links.get(interface)
                && let Err(error) = link.socket.send_directly(frame)
            {
                tracing::debug!(%error, "cannot send a beacon; the peer may serve the same VIPs");
            }
        }
    }
}

impl EventLoop {
    /// Passes waiting frames to the engine. Returns false if there were none.
    pub(super) fn receive_frames(&mut self, host: &mut Host, now: Instant) -> bool {
        let mut received = Vec::new();
        let mut replies = Vec::new();
        let mut greetings = Vec::new();
        for (name, link) in &mut host.links {
            for _ in 0..BATCH {
                let Ok(Some(bytes)) = link.socket.receive() else { break };
                if host.seen.len() < MAX_SEEN
                    && let Some(source) = source_mac(bytes)
                {
                    host.seen.insert((link.index, source));
                }
                if let Some(greeting) = Greeting::parse(bytes) {
                    greetings.push((name.clone(), greeting));
                    continue;
                }
                if link.ignores_arp
                    && let Some(interface) = host.interfaces.get(name)
                {
                    let serves = |vip| {
                        let attachment = host.state.vips.attachment(vip);
                        attachment.is_some_and(|(carrier, _)| carrier == name)
                            && self.engine.has_announced(vip)
                            && !host.state.macs.vips.contains(&vip)
                    };
                    if let Some(reply) = host_watch::reply_for_kernel(bytes, interface, serves) {
                        replies.push((name.clone(), reply));
                    }
                }
                received.push(Event::Frame { interface: name.clone(), bytes: bytes.to_vec() });
            }
        }
        let has_received = !received.is_empty() || !greetings.is_empty();
        host.has_more_frames = received.len() >= BATCH;
        host.frames_read_at = clock::now();
        self.transmit(host, replies);
        for event in received {
            self.step_at(host, now, event);
        }
        for (interface, greeting) in greetings {
            self.receive_greeting(host, &interface, greeting);
        }
        has_received
    }

    /// Passes all frames that arrived before `now` to the engine. This ends even while more arrive.
    pub(super) fn read_earlier_frames(&mut self, host: &mut Host, now: Instant) {
        for _ in 0..BATCHES_BEFORE_TICK {
            if !self.receive_frames(host, now) {
                return;
            }
        }
    }

    /// Sends each frame on its interface. Frames that an interface cannot take now wait in its
    /// outbox.
    pub(super) fn transmit(&self, host: &mut Host, frames: Vec<(InterfaceName, Vec<u8>)>) {
        let mut by_interface: BTreeMap<InterfaceName, Vec<Vec<u8>>> = BTreeMap::new();
        for (interface, frame) in frames {
            by_interface.entry(interface).or_default().push(frame);
        }
        for (interface, frames) in by_interface {
            if let Some(link) = host.links.get_mut(&interface) {
                host.takeovers.handed(&interface, &frames);
                self.send(link, frames);
                if link.outbox.is_empty() {
                    host.takeovers.sent(clock::now(), &interface);
                }
            }
        }
    }

    /// Sends the frames that an interface did not take earlier.
    pub(super) fn resume_sending(&self, host: &mut Host) {
        for (interface, link) in &mut host.links {
            if link.outbox.wants_room()
                || link.outbox.next_deadline().is_some_and(|due| clock::now() >= due)
            {
                self.send(link, Vec::new());
                if link.outbox.is_empty() {
                    host.takeovers.sent(clock::now(), interface);
                }
            }
        }
    }

    pub(super) fn send(&self, link: &mut Link, frames: Vec<Vec<u8>>) {
        match link.outbox.send(clock::now(), frames, |frames| link.socket.send(frames)) {
            Ok(sent) => {
                self.shared.counters.frames.fetch_add(sent as u64, Ordering::Relaxed);
            }
            Err(error) => {
                tracing::debug!(%error, "cannot send ARP or neighbour discovery; all VIPs are announced again when the interface is back")
            }
        }
    }
}
