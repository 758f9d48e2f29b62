//! The queue of the event loop.
//!
//! In: events, keys and messages from other threads. Out: the same for the event loop, which an
//! eventfd wakes. Not here: their effect (`event_loop`).

use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use nix::sys::eventfd::{EfdFlags, EventFd};

use crate::host::addresses::lifelines::Lifelines;
use crate::system::error::HostError;
use rendezvip_engine::event::Event;
use rendezvip_status::history::exchange::Mail;
use rendezvip_wire::forwarding::verifier::CountMessage;
use rendezvip_wire::key::KeyRing;

/// A message from another thread to the event loop.
#[derive(Debug)]
pub(crate) enum Handed {
    /// An event for the engine.
    Event(Event),
    /// A new key ring for the gossip port.
    Keys(KeyRing),
    /// The addresses that this node needs to reach git.
    Lifelines(Lifelines),
    /// Messages of the history, for the next heartbeats.
    Mail(Vec<Mail>),
    /// A message of the forwarding watch, for the next heartbeat.
    Count(CountMessage),
    /// An operator wants the forwarding checked.
    CheckForwarding {
        /// Whether to forget the failed paths.
        forget: bool,
        /// The source address of test packets.
        source: Option<IpAddr>,
    },
    /// The audit found a difference in a part of the host that only the event loop changes.
    Repair(Repair),
    /// The status is out of date for a reason that the engine does not know.
    ReportWanted,
}

/// A part of the host that the event loop sets up again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repair {
    /// The fence.
    Fence,
    /// Membership of the multicast group.
    Multicast,
}

/// The sending side of the event loop's queue, for other threads.
#[derive(Debug, Clone)]
pub(crate) struct Inlet {
    events: Sender<Handed>,
    wake: Arc<EventFd>,
}

impl Inlet {
    /// Sends an event to the engine.
    pub(crate) fn put(&self, event: Event) {
        self.hand(Handed::Event(event));
    }

    /// Replaces the key ring. The node seals with its first key and accepts only the keys in it.
    pub(crate) fn change_keys(&self, ring: KeyRing) {
        self.hand(Handed::Keys(ring));
    }

    /// Replaces the addresses that no commit may take from this node.
    pub(crate) fn change_lifelines(&self, lifelines: Lifelines) {
        self.hand(Handed::Lifelines(lifelines));
    }

    /// Sends messages of the history with the next heartbeats, which need no wake-up.
    pub(crate) fn send_mail(&self, mails: Vec<Mail>) {
        if !mails.is_empty() {
            let _ = self.events.send(Handed::Mail(mails));
        }
    }

    /// Sends a message of the forwarding watch. Only an urgent one wakes the event loop.
    pub(crate) fn send_count(&self, message: CountMessage) {
        if message.is_urgent {
            self.hand(Handed::Count(message));
        } else {
            let _ = self.events.send(Handed::Count(message));
        }
    }

    /// Asks for a check of the forwarding.
    pub(crate) fn check_forwarding(&self, forget: bool, source: Option<IpAddr>) {
        self.hand(Handed::CheckForwarding { forget, source });
    }

    /// Asks for a repair.
    pub(crate) fn repair(&self, repair: Repair) {
        self.hand(Handed::Repair(repair));
    }

    /// Asks for a report of the engine, from which a new status follows.
    pub(crate) fn want_report(&self) {
        self.hand(Handed::ReportWanted);
    }

    /// Wakes the event loop to check state that another thread changed without sending an event.
    pub(crate) fn wake(&self) {
        let _ = self.wake.write(1);
    }

    /// Empties the eventfd, so that it can wake the event loop again.
    pub(crate) fn clear_wake(&self) {
        let _ = self.wake.read();
    }

    fn hand(&self, handed: Handed) {
        if self.events.send(handed).is_ok() {
            self.wake();
        }
    }
}

impl AsFd for Inlet {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }
}

/// Creates the event loop's queue: the side for other threads, and the side that the event loop
/// reads.
pub(crate) fn inlet() -> Result<(Inlet, Receiver<Handed>), HostError> {
    let (events, outlet) = channel();
    let wake = EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)
        .map_err(|error| HostError::admin("make", "an eventfd", error as i32))?;
    Ok((Inlet { events, wake: Arc::new(wake) }, outlet))
}
