//! Extends a lease by sending frames to the fence's rules on `lo`, without an nftables transaction.
//!
//! A transaction waits while another program loads rules, and it makes `iptables-save` and
//! `nft list ruleset` start over. A frame does neither. The egress hook runs inside the system call
//! that sends the frame, so no frame is ever in a queue when a transaction shortens the lease.

use std::collections::BTreeMap;
use std::io;

use socket2::Socket;

use crate::host::fence::rules::leases::{Lease, TIMER_KEY};
use crate::host::nftables::reader::Reader;
use crate::system::clock::LeaseEnd;
use crate::system::packet_socket;

/// A single renewal fails if it comes just after the lease has ended. This many in a row have
/// another cause.
const MAX_FAILURES: u32 = 5;

/// The socket that sends renewals.
#[derive(Debug)]
pub(crate) struct Renewer {
    socket: Socket,
    /// The last slot that frames have named, by the name of the lease.
    last_named: BTreeMap<&'static str, [u8; 8]>,
    failures_in_a_row: u32,
}

impl Renewer {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self {
            socket: packet_socket::to_loopback()?,
            last_named: BTreeMap::new(),
            failures_in_a_row: 0,
        })
    }

    /// Extends the lease to this end. Returns false if that takes a transaction.
    pub(crate) fn extend(&mut self, lease: Lease, end: LeaseEnd, mut table: Reader<'_>) -> bool {
        let Some(slots) = lease.slots else { return false };
        if !slots.suit(end.remaining) {
            return false;
        }
        let mut last_slots = Vec::new();
        for frame in slots.frames(end) {
            // The rules drop the frame, so even a good send fails. Only the sets show whether the
            // frame has arrived.
            let _ = self.socket.send(&frame.bytes);
            last_slots.push(frame.last_slot.to_ne_bytes());
        }
        let has_arrived =
            table.has_keys(lease.slot_set, &last_slots) && table.has_keys(lease.name, &[TIMER_KEY]);
        let Some(&last) = last_slots.last() else { return false };
        // A slot that an earlier renewal has added says nothing about these frames.
        let is_new = self.last_named.insert(lease.name, last) != Some(last);
        if !has_arrived {
            self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        } else if is_new {
            self.failures_in_a_row = 0;
        }
        has_arrived
    }

    /// Whether frames keep failing to reach the rules.
    pub(crate) const fn is_failing(&self) -> bool {
        self.failures_in_a_row >= MAX_FAILURES
    }
}
