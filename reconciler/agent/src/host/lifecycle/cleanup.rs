//! The cleanup helper is a small child process that silences the node when the daemon dies. It
//! closes the fence, sends the goodbyes, and removes the agent's addresses and routes, in this
//! order. At last it removes the tables of open connections, which would drop the new clients of
//! another program, and gives the fence its plain name (`nftables::names`).
//!
//! After an orderly stop, the helper stays for as long as VIPs do (`last_connections`).
//!
//! The goodbyes arrive sealed, so the helper has no keys. If the helper dies too, the kernel ends
//! the lease by itself.
//!
//! ```text
//!   daemon ── socket pair (state, dismissal; its end) ──▶ cleanup helper
//!      └───── pidfd (if the pair stays open anyway) ─────▶
//! ```
//! The daemon starts its own binary again, so there is nothing to install and the code is in
//! memory. The cleanup helper must outlive the daemon by a moment. So it runs in its own process
//! group, and ignores signals that a terminal or a service manager sends to all processes. It opens
//! its sockets and allocates its buffers in advance, and locks its pages if permitted.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::sys::signal::{SigHandler, Signal, signal};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, recv, send, setsockopt, socketpair, sockopt,
};
use serde::{Deserialize, Serialize};

use super::last_connections;
use crate::host::addresses::former_uplinks::FormerUplinks;
use crate::host::addresses::source_routes::SourceRoutes;
use crate::host::addresses::uplink_routes::UplinkRoutes;
use crate::host::connections::table::{ConnectionTable, Content};
use crate::host::fence::Closer;
use crate::host::netlink::Netlink;
use crate::system::descriptors::closing_early;
use crate::system::error::{HostCode, HostError, errno};
use rendezvip_types::vip::Vip;

/// The first argument that starts the binary as a cleanup helper. `--help` does not show it.
pub(crate) const ARGUMENT: &str = "__cleanup";

/// Maximum size of a message to the cleanup helper: goodbyes for a few hundred peers.
const MAX_MESSAGE: usize = 192 * 1024;
/// How long the table may still belong to the dead daemon. Its sockets close at almost the same
/// moment.
const TABLE_RELEASE_TIMEOUT: Duration = Duration::from_millis(200);
/// The longest stop of a daemon: `TimeoutStopSec` of its unit.
const DAEMON_EXIT_MS: u16 = 15_000;

/// One datagram to send when the daemon dies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goodbye {
    /// Address of the peer.
    pub to: SocketAddr,
    /// Sealed for the current epoch, with the highest counter.
    pub datagram: Vec<u8>,
}

/// The last messages of a daemon. The cleanup helper sends them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanupState {
    /// Source address of the goodbyes. The port does not matter.
    pub from: IpAddr,
    /// One goodbye for each peer.
    pub goodbyes: Vec<Goodbye>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Replace the goodbyes to send.
    Update(CleanupState),
    /// Exit and change nothing.
    Exit,
    /// Remove each of these VIPs when its last connection has ended, and then exit. With a state
    /// directory, also remove the fence and restore the settings.
    RemoveWhenUnused(Vec<IpAddr>, Option<PathBuf>),
}

/// The daemon's end of the socket pair. When it closes, the cleanup helper assumes that the daemon
/// died.
#[derive(Debug)]
pub struct CleanupHelper {
    child: Child,
    socket: OwnedFd,
}

fn cleanup_error(operation: &'static str, errno: i32) -> HostError {
    HostError::new(HostCode::CleanupHelper, operation, "the cleanup helper", Some(errno))
}

impl CleanupHelper {
    /// Starts the running binary as the cleanup helper, even if its file was replaced by now.
    pub(crate) fn spawn() -> Result<Self, HostError> {
        Self::spawn_from(Path::new("/proc/self/exe"))
    }

    /// Starts another copy of the binary as the cleanup helper.
    pub fn spawn_from(program: &Path) -> Result<Self, HostError> {
        let flags = SockFlag::SOCK_CLOEXEC;
        let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)
            .map_err(|error| cleanup_error("make a socket for", error as i32))?;
        let ours = closing_early(&ours).unwrap_or(ours);
        let _ = setsockopt(&ours, sockopt::SndBuf, &(2 * MAX_MESSAGE));
        let child = Command::new(program)
            .arg0("rendezvip-cleanup")
            .arg(ARGUMENT)
            .env_clear()
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::from(theirs))
            .stdout(Stdio::null())
            .spawn()
            .map_err(|error| cleanup_error("start", errno(&error)))?;
        Ok(Self { child, socket: ours })
    }

    /// Replaces the goodbyes to send, without waiting. An error means that the cleanup helper is
    /// gone or stuck.
    pub fn update(&self, state: &CleanupState) -> Result<(), HostError> {
        self.send_request(&Request::Update(state.clone()))
    }

    fn send_request(&self, request: &Request) -> Result<(), HostError> {
        let refused = |error: Errno| cleanup_error("tell", error as i32);
        let bytes = postcard::to_vec(request).map_err(|_| refused(Errno::EMSGSIZE))?;
        if bytes.len() > MAX_MESSAGE {
            return Err(refused(Errno::EMSGSIZE));
        }
        let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
        send(self.socket.as_raw_fd(), &bytes, flags).map(drop).map_err(refused)
    }

    /// Whether the cleanup helper has died. Its descriptor becomes readable then, and the daemon
    /// must start another.
    pub(crate) fn is_gone(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Leaves the cleanup helper behind at an orderly stop, until these VIPs have no connections.
    /// Pass `state_dir` if nothing else needs the fence.
    pub(crate) fn dismiss_after(
        self,
        vips: &BTreeSet<Vip>,
        state_dir: Option<PathBuf>,
    ) -> Result<(), HostError> {
        if vips.is_empty() {
            return self.dismiss();
        }
        let addresses = vips.iter().map(|vip| vip.address()).collect();
        let sent = self.send_request(&Request::RemoveWhenUnused(addresses, state_dir));
        if sent.is_err() {
            self.dismiss()?;
        }
        sent
    }

    /// Ends the cleanup helper at an orderly stop, without any cleanup. Call this when nothing is
    /// left to clean up.
    pub fn dismiss(mut self) -> Result<(), HostError> {
        let sent = self.send_request(&Request::Exit);
        if sent.is_err() {
            // The helper would take the end of the socket for the daemon's death.
            let _ = self.child.kill();
        }
        let _ = self.child.wait();
        sent
    }
}

impl AsFd for CleanupHelper {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Whether the process was started as a cleanup helper. The first of `arguments` is the program's
/// name.
pub fn is_wanted(mut arguments: impl Iterator<Item = OsString>) -> bool {
    arguments.nth(1).is_some_and(|argument| argument == ARGUMENT)
}

/// Runs the cleanup helper. Its standard input is the socket to the daemon.
pub fn main() {
    for ignored in
        [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM, Signal::SIGPIPE]
    {
        set_ignored(ignored, true);
    }
    let _ = nix::sys::prctl::set_name(c"rendezvip-keep");
    // If permitted, the kernel kills this process last and never swaps it out.
    let _ = fs::write("/proc/self/oom_score_adj", "-900");
    let _ = mlockall(
        MlockAllFlags::MCL_CURRENT
            | MlockAllFlags::MCL_FUTURE
            | MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT),
    );
    let stdin = io::stdin();
    let parent = open_parent_pidfd();
    let Some(mut cleaner) = Cleaner::prepare() else { return };
    let mut message = vec![0; MAX_MESSAGE];
    loop {
        match await_request(stdin.as_fd(), parent.as_ref(), &mut message) {
            Some(Request::Update(state)) => cleaner.state = Some(PreparedGoodbye::prepare(state)),
            Some(Request::Exit) => return,
            Some(Request::RemoveWhenUnused(addresses, state_dir)) => {
                return outlive_daemon(addresses, state_dir, parent);
            }
            None => return cleaner.run(),
        }
    }
}

fn outlive_daemon(addresses: Vec<IpAddr>, state_dir: Option<PathBuf>, parent: Option<OwnedFd>) {
    // The host's shutdown must not wait for this process.
    set_ignored(Signal::SIGTERM, false);
    let vips = addresses.into_iter().filter_map(|address| Vip::new(address).ok()).collect();
    let has_removed_last = last_connections::remove_when_unused(vips).unwrap_or_else(|error| {
        print_error(&format!("{error}; VIPs stay on `lo` until `handover.linger` is over"));
        false
    });
    if has_removed_last && let Some(state_dir) = state_dir {
        // The daemon locks the directory until its last hooks have ended.
        if let Some(parent) = parent {
            let _ = poll(&mut [PollFd::new(parent.as_fd(), PollFlags::POLLIN)], DAEMON_EXIT_MS);
        }
        if let Err(error) = last_connections::finish_stop(&state_dir) {
            print_error(&format!("{error}; the fence stays until `handover.linger` is over"));
        }
    }
}

/// Waits for a request. `None` means that the daemon has died.
fn await_request(
    socket: BorrowedFd<'_>,
    parent: Option<&OwnedFd>,
    message: &mut [u8],
) -> Option<Request> {
    loop {
        let mut watched = vec![PollFd::new(socket, PollFlags::POLLIN)];
        if let Some(parent) = parent {
            watched.push(PollFd::new(parent.as_fd(), PollFlags::POLLIN));
        }
        match poll(&mut watched, PollTimeout::NONE) {
            Err(Errno::EINTR) => continue,
            Err(_) => return None,
            Ok(_) => {}
        }
        // Read the requests that the daemon sent before it died.
        match recv(socket.as_raw_fd(), message, MsgFlags::MSG_DONTWAIT) {
            Ok(0) => return None,
            Ok(length) => {
                if let Ok(request) = postcard::from_bytes(&message[..length]) {
                    return Some(request);
                }
            }
            Err(Errno::EINTR) => {}
            Err(Errno::EAGAIN) => {
                let died = watched
                    .get(1)
                    .and_then(PollFd::revents)
                    .is_some_and(|events| !events.is_empty());
                if died {
                    return None;
                }
            }
            Err(_) => return None,
        }
    }
}

/// The goodbyes, and the socket that sends them.
#[derive(Debug)]
struct PreparedGoodbye {
    socket: Option<UdpSocket>,
    goodbyes: Vec<Goodbye>,
}

impl PreparedGoodbye {
    fn prepare(state: CleanupState) -> Self {
        let socket = UdpSocket::bind(SocketAddr::new(state.from, 0)).ok();
        if let Some(socket) = &socket {
            let _ = socket.set_nonblocking(true);
        }
        Self { socket, goodbyes: state.goodbyes }
    }
}

/// Everything that is needed when the daemon dies, opened in advance.
struct Cleaner {
    closer: Closer,
    netlink: Netlink,
    source_routes: Option<SourceRoutes>,
    connections: Option<ConnectionTable>,
    state: Option<PreparedGoodbye>,
}

impl Cleaner {
    fn prepare() -> Option<Self> {
        let opened = Closer::prepare().and_then(|closer| Ok((closer, Netlink::open()?)));
        let (closer, mut netlink) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                print_error(&error.to_string());
                return None;
            }
        };
        // A rehearsal loads the code and the buffers into memory.
        let _ = netlink.edits_to(&[]);
        let source_routes = SourceRoutes::open().ok();
        let connections = ConnectionTable::open().ok();
        Some(Self { closer, netlink, source_routes, connections, state: None })
    }

    /// Cleans up after the daemon. A goodbye says that the node holds nothing, so it never leaves
    /// before that is true.
    fn run(mut self) {
        let closed = self.closer.close(TABLE_RELEASE_TIMEOUT);
        let has_fence = closed == Ok(true);
        match closed {
            Ok(true) => {
                self.send_goodbyes();
                self.remove_leftovers();
            }
            // Another process owns the fence. Either the next daemon has started and cleans up
            // itself, or the dead one is still exiting and the end of its lease silences it.
            Err(error) if error.errno == Some(libc::EPERM) => return,
            // Without a closed fence the addresses still answer, so they go before the goodbyes
            // leave.
            not_closed => {
                if let Err(error) = not_closed {
                    print_error(&error.to_string());
                }
                if self.remove_leftovers() {
                    self.send_goodbyes();
                }
            }
        }
        if let Err(error) = UplinkRoutes::remove_leftovers().and(FormerUplinks::remove_leftovers())
        {
            print_error(&format!("cannot remove the routes of an uplink: {error}"));
        }
        if let Some(tables) = &mut self.connections
            && let Err(error) = tables.set(&Content::default())
        {
            print_error(&error.to_string());
        }
        if let Some(tables) = &mut self.connections {
            // A kernel that refuses this table has none to remove.
            let _ = tables.clear_timestamps(&Content::default());
        }
        if has_fence && let Err(error) = self.closer.leave() {
            print_error(&error.to_string());
        }
    }

    /// Removes our addresses and routes. Returns true if none is left.
    fn remove_leftovers(&mut self) -> bool {
        let mut refused = Vec::new();
        // The source routes go first. Otherwise new connections would get a source address that the
        // host no longer has.
        if let Some(routes) = &mut self.source_routes
            && let Err(error) = routes.remove_leftovers()
        {
            refused.push(error);
        }
        match self.netlink.edits_to(&[]) {
            Ok(edits) => {
                refused.extend(self.netlink.apply(&edits).into_iter().map(|(_, error)| error))
            }
            Err(error) => refused.push(error),
        }
        for error in &refused {
            print_error(&error.to_string());
        }
        refused.is_empty()
    }

    fn send_goodbyes(&self) {
        let Some(PreparedGoodbye { socket: Some(socket), goodbyes }) = &self.state else { return };
        for goodbye in goodbyes {
            // Whether the goodbye arrives does not matter: the lease has ended, and nobody waits
            // for it.
            let _ = socket.send_to(&goodbye.datagram, goodbye.to);
        }
    }
}

fn print_error(text: &str) {
    let _ = writeln!(io::stderr(), "rendezvip-cleanup: {text}");
}

#[expect(unsafe_code, reason = "signal() is unsafe for the sake of handlers")]
fn set_ignored(kind: Signal, is_ignored: bool) {
    let action = if is_ignored { SigHandler::SigIgn } else { SigHandler::SigDfl };
    // SAFETY: neither action installs a handler, so nothing runs in the signal's context.
    let _ = unsafe { signal(kind, action) };
}

/// A descriptor that becomes readable when the parent dies.
fn open_parent_pidfd() -> Option<OwnedFd> {
    use rustix::process::{PidfdFlags, getppid, pidfd_open};
    pidfd_open(getppid()?, PidfdFlags::empty()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_first_argument_starts_the_helper() {
        let wanted = |line: &str| is_wanted(line.split(' ').map(OsString::from));
        assert!(wanted("rendezvip __cleanup"));
        assert!(!wanted("rendezvip run __cleanup"));
        assert!(!wanted("rendezvip"));
    }
}
