//! Lists and destroys the TCP sockets of this host, through the kernel's sock_diag interface.
//!
//! Formats: include/uapi/linux/inet_diag.h. States: include/net/tcp_states.h.

use std::io;
use std::net::IpAddr;
use std::ops::Range;

use libc::NETLINK_SOCK_DIAG;

use super::tlv::{Channel, NLM_F_ACK, address};
use rendezvip_types::vip::Vip;

/// Lists the sockets of both families in one pass. Each pass visits all buckets of the kernel's
/// table, even on an idle host.
const TCPDIAG_GETSOCK: u16 = 18;
const SOCK_DESTROY: u16 = 21;

/// Size of `struct inet_diag_req`, and the position of `idiag_states`. All other bytes are zero.
const REQUEST_SIZE: usize = 60;
const STATES: Range<usize> = 52..56;

// Positions in `struct inet_diag_sockid`. An IPv4 address is padded with zeros.
const LOCAL_ADDRESS: Range<usize> = 4..20;
const REMOTE_ADDRESS: Range<usize> = 20..36;

// Sets of states, with a bit for each. None has the state of a listener.
pub(crate) const ESTABLISHED: u32 = 1 << 1;
pub(crate) const SYN_SENT: u32 = 1 << 2;
pub(crate) const TIME_WAIT: u32 = 1 << 6;
/// Established, SYN received, FIN wait 1 and 2, close wait, last ACK and closing.
pub(crate) const OPEN: u32 = ESTABLISHED | 1 << 3 | 1 << 4 | 1 << 5 | 1 << 8 | 1 << 9 | 1 << 11;

/// A TCP socket whose local address could be a VIP.
#[derive(Debug)]
pub(crate) struct TcpSocket {
    pub local: Vip,
    pub remote: IpAddr,
    family: u8,
    state: u8,
    /// `struct inet_diag_sockid`. Its cookie tells the socket from a listener on the same port, and
    /// from a later connection.
    id: [u8; 48],
}

impl TcpSocket {
    /// Parses `struct inet_diag_msg`.
    fn parse(body: &[u8]) -> Option<Self> {
        let [family, state, _, _, ref rest @ ..] = *body else { return None };
        let id: [u8; 48] = *rest.first_chunk()?;
        let length = if i32::from(family) == libc::AF_INET { 4 } else { 16 };
        let local = Vip::new(address(&id[LOCAL_ADDRESS][..length])?.to_canonical()).ok()?;
        let remote = address(&id[REMOTE_ADDRESS][..length])?.to_canonical();
        Some(Self { local, remote, family, state, id })
    }

    pub(crate) const fn local_port(&self) -> u16 {
        u16::from_be_bytes([self.id[0], self.id[1]])
    }

    pub(crate) fn is_in(&self, states: u32) -> bool {
        states & 1_u32.unbounded_shl(self.state.into()) != 0
    }
}

/// A connection to sock_diag.
pub(crate) struct Sockets {
    channel: Channel,
}

impl Sockets {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self { channel: Channel::open(NETLINK_SOCK_DIAG)? })
    }

    /// Passes each socket in one of these states to `each`.
    pub(crate) fn list(&mut self, states: u32, mut each: impl FnMut(TcpSocket)) -> io::Result<()> {
        let mut request = [0; REQUEST_SIZE];
        request[STATES].copy_from_slice(&states.to_ne_bytes());
        let listed = self.channel.list(TCPDIAG_GETSOCK, &request, |body| {
            if let Some(socket) = TcpSocket::parse(body) {
                each(socket);
            }
        });
        match listed {
            // Connections came and went meanwhile.
            Err(error) if error.raw_os_error() == Some(libc::EINTR) => Ok(()),
            other => other,
        }
    }

    /// Sends a reset to the socket's peer, and gives its program an error. Succeeds if the socket
    /// is gone already.
    pub(crate) fn destroy(&mut self, socket: &TcpSocket) -> io::Result<()> {
        // struct inet_diag_req_v2
        let header = [socket.family, libc::IPPROTO_TCP as u8, 0, 0, 0, 0, 0, 0];
        let request = [&header[..], &socket.id].concat();
        match self.channel.ask(SOCK_DESTROY, NLM_F_ACK, &request, |_| (), |_| ()) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => {
                Ok(())
            }
            other => other,
        }
    }
}
