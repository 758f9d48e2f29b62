//! Destroys the sockets that a move has left behind on this host.
//!
//! - The connections of an abandoned VIP end at both sides: the client gets a reset, and the
//!   service an error.
//! - A VIP that returns loses its sockets in `TIME_WAIT`. They would answer the packets of other
//!   nodes' connections with the same ports.
//!
//! The address worker does this between its tasks and in chunks, so that no takeover waits for it.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use super::Sharing;
use super::send_only::SendOnly;
use crate::host::netlink::Netlink;
use crate::host::netlink::sockets::{ESTABLISHED, OPEN, SYN_SENT, Sockets, TIME_WAIT, TcpSocket};
use crate::system::clock;
use rendezvip_engine::host::HostState;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The time between a move and the search for sockets. A client that gets a reset connects again at
/// once, so it should have received the new owner's announcement.
const DELAY: Duration = Duration::from_millis(100);

/// Number of sockets destroyed at a time.
const CHUNK: usize = 256;

#[derive(Default)]
pub(crate) struct StaleSockets {
    /// The VIPs whose sockets the next search is for.
    moved: BTreeSet<Vip>,
    search_at: Option<Instant>,
    /// The sockets that are still to be destroyed.
    found: Vec<TcpSocket>,
    /// Number of connections that were closed since the last search.
    closed: usize,
    /// The latest facts about the host's interfaces.
    sharing: Option<Sharing>,
    send_only: SendOnly,
    /// Whether the kernel has shown that it cannot close sockets.
    is_unsupported: bool,
}

impl StaleSockets {
    /// Schedules a search for the VIPs that were abandoned or have returned since `before`.
    pub(crate) fn follow(
        &mut self,
        before: &HostState,
        state: &HostState,
        sharing: Option<&Sharing>,
    ) {
        if self.is_unsupported {
            return;
        }
        if sharing.is_some() {
            self.sharing = sharing.cloned();
        }
        self.moved.extend(state.abandoned.difference(&before.abandoned));
        self.moved.extend(state.connections.owned.difference(&before.connections.owned));
        self.found.retain(|socket| is_stale(socket, state));
        if !self.moved.is_empty() {
            self.search_at.get_or_insert(clock::now() + DELAY);
        }
    }

    /// When [`Self::work`] is due.
    pub(crate) const fn next_deadline(&self) -> Option<Instant> {
        if self.found.is_empty() { self.search_at } else { Some(Instant::ZERO) }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.next_deadline().is_some_and(|due| clock::now() >= due)
    }

    /// Searches for sockets, or destroys the next chunk of them.
    pub(crate) fn work(&mut self, state: &HostState, netlink: &mut Netlink) {
        let result = if self.found.is_empty() {
            self.search(state)
        } else {
            self.destroy_chunk(state, netlink)
        };
        if let Err(error) = result {
            self.report(&error);
            self.found.clear();
        }
        if self.found.is_empty() && self.closed > 0 {
            let connections = std::mem::take(&mut self.closed);
            tracing::info!(connections, "closed the connections of VIPs that moved away");
        }
    }

    /// An operator cannot fix a kernel without the feature, so the node names that limit only once.
    fn report(&mut self, error: &io::Error) {
        if error.raw_os_error() == Some(libc::EOPNOTSUPP) {
            *self = Self { is_unsupported: true, ..Self::default() };
            tracing::info!(
                "this kernel cannot close sockets (CONFIG_INET_DIAG_DESTROY): if a move ends a \
                 connection, its client notices that only when it sends"
            );
        } else {
            tracing::warn!(%error, "cannot close the sockets of VIPs that moved; they stay until they time out");
        }
    }

    fn search(&mut self, state: &HostState) -> io::Result<()> {
        self.search_at = None;
        let moved = std::mem::take(&mut self.moved);
        let has_abandoned = !moved.is_disjoint(&state.abandoned);
        let states = if has_abandoned { OPEN | SYN_SENT | TIME_WAIT } else { TIME_WAIT };
        Sockets::open()?.list(states, |socket| {
            if moved.contains(&socket.local) && is_stale(&socket, state) {
                self.found.push(socket);
            }
        })?;
        // Chunks come from the end of the list, and clients wait for the open connections.
        self.found.sort_by_key(|socket| socket.is_in(OPEN));
        Ok(())
    }

    /// Whether a connection works whichever node owns its VIP. An address on `lo` serves the
    /// clients that do not come by the VIP's segment: this host's programs and containers.
    fn still_works(&self, socket: &TcpSocket, state: &HostState, netlink: &mut Netlink) -> bool {
        if socket.is_in(TIME_WAIT) || !state.on_loopback.contains(&socket.local) {
            return false;
        }
        if socket.remote == socket.local.address() {
            return true;
        }
        let Some(sharing) = &self.sharing else { return false };
        // The requests of a client behind a gateway may take another way than the replies.
        let Some((interface, None)) = netlink.way_out(socket.remote) else { return false };
        !sharing.segment_of(socket.local).contains(&interface)
    }

    fn destroy_chunk(&mut self, state: &HostState, netlink: &mut Netlink) -> io::Result<()> {
        let mut chunk = self.found.split_off(self.found.len().saturating_sub(CHUNK));
        chunk.retain(|socket| !self.still_works(socket, state, netlink));
        let mut senders = BTreeSet::new();
        for socket in &chunk {
            if socket.is_in(OPEN) && !state.on_loopback.contains(&socket.local) {
                senders.insert(socket.local);
            }
        }
        let mut sockets = Sockets::open()?;
        self.send_only.during(netlink, senders, || {
            for socket in &chunk {
                let destroyed = sockets.destroy(socket);
                // Older kernels close connections, but refuse their remnants, which expire anyway.
                if socket.is_in(ESTABLISHED) {
                    destroyed?;
                    self.closed += 1;
                }
            }
            Ok(())
        })
    }
}

fn is_stale(socket: &TcpSocket, state: &HostState) -> bool {
    socket.is_in(TIME_WAIT) || state.abandoned.contains(&socket.local)
}
