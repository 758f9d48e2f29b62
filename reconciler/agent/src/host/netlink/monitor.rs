//! Keeps a snapshot of this host's interfaces and addresses up to date from the kernel's
//! notifications, and reports each change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::{Receiver, channel};

use libc::NETLINK_ROUTE;

use super::tlv::{Channel, messages};
use super::{Change, DELADDR, GROUPS, Netlink, Snapshot};
use crate::system::error::{HostError, errno};
use crate::system::thread;
use rendezvip_types::name::InterfaceName;

/// Follows the interfaces and addresses of this host.
#[derive(Debug)]
pub struct Monitor {
    events: Channel,
    netlink: Netlink,
    snapshot: Snapshot,
    /// Port of the socket that this program changes addresses with.
    own_port: Option<u32>,
    /// The whole state, which another thread reads after the kernel dropped notifications. Later
    /// notifications wait in the socket.
    resync: Option<Receiver<Result<Snapshot, HostError>>>,
}

impl Monitor {
    /// Subscribes to notifications and then reads the current state, in this order, so that no
    /// change is missed.
    pub fn open() -> Result<Self, HostError> {
        let mut events = Channel::open(NETLINK_ROUTE)
            .map_err(|error| HostError::admin("open", "a netlink socket", errno(&error)))?;
        events.set_buffers(64 * 1024, 8 << 20);
        for group in GROUPS {
            events.join(group).map_err(|error| {
                HostError::admin("follow", "the kernel's notices", errno(&error))
            })?;
        }
        let mut netlink = Netlink::open()?;
        let snapshot = netlink.snapshot()?;
        Ok(Self { events, netlink, snapshot, own_port: None, resync: None })
    }

    /// Ignores removals by the socket with this port, because this program made them itself. (The
    /// kernel names the socket only for IPv4.)
    #[must_use]
    pub(crate) fn ignoring(self, port: u32) -> Self {
        Self { own_port: Some(port), ..self }
    }

    /// The default gateways, by interface.
    pub(crate) fn gateways(&mut self) -> BTreeMap<InterfaceName, BTreeSet<IpAddr>> {
        let mut gateways: BTreeMap<InterfaceName, BTreeSet<IpAddr>> = BTreeMap::new();
        for (index, gateway) in self.netlink.default_gateways() {
            if let Some(interface) = self.snapshot.interfaces.get(&index) {
                gateways.entry(interface.name.clone()).or_default().insert(gateway);
            }
        }
        gateways
    }

    /// The interfaces and addresses as of the last `read`.
    pub const fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Reads pending notifications into `changes`, without waiting. If the kernel dropped some,
    /// another thread reads the whole state again, because that waits for whoever holds the
    /// kernel's interface lock. A later call reports the differences.
    pub fn read(&mut self, changes: &mut Vec<Change>) -> Result<(), HostError> {
        if let Some(reading) = &self.resync {
            let Ok(later) = reading.try_recv() else { return Ok(()) };
            self.resync = None;
            let later = match later {
                Ok(later) => later,
                Err(error) => {
                    self.start_resync()?;
                    return Err(error);
                }
            };
            self.snapshot.difference(&later, changes);
            self.snapshot = later;
        }
        loop {
            match self.events.receive() {
                Ok(Some(datagram)) => {
                    for message in messages(datagram) {
                        let known = changes.len();
                        self.snapshot.update(message, changes);
                        if message.kind == DELADDR && Some(message.port) == self.own_port {
                            changes.truncate(known);
                        }
                    }
                }
                Ok(None) => return Ok(()),
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                    self.events.drain();
                    return self.start_resync();
                }
                Err(error) => {
                    return Err(HostError::admin("follow", "the kernel's notices", errno(&error)));
                }
            }
        }
    }

    fn start_resync(&mut self) -> Result<(), HostError> {
        let (done, reading) = channel();
        let read = move || {
            let snapshot = Netlink::open().and_then(|mut netlink| netlink.snapshot());
            let _ = done.send(snapshot);
        };
        thread::start("interfaces", read)
            .map_err(|error| HostError::admin("start", "a thread", errno(&error)))?;
        self.resync = Some(reading);
        Ok(())
    }

    /// Whether notifications have to wait, because another thread reads the whole state.
    pub const fn reads_again(&self) -> bool {
        self.resync.is_some()
    }
}

impl AsFd for Monitor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.events.socket().as_fd()
    }
}
