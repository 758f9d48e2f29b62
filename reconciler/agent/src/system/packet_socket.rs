//! Opens packet sockets, and binds them to interfaces.

use std::io;
use std::mem;
use std::os::fd::AsRawFd;

use socket2::{Domain, Protocol, Socket, Type};

/// `lo` has this index in every network namespace.
const LOOPBACK: u32 = 1;

/// Opens a non-blocking socket for whole frames. It receives nothing until it is bound.
pub(crate) fn open() -> io::Result<Socket> {
    Socket::new(Domain::PACKET, Type::RAW.nonblocking().cloexec(), Some(Protocol::from(0)))
}

/// Opens a socket that sends frames on `lo`, and receives none.
pub fn to_loopback() -> io::Result<Socket> {
    let socket = open()?;
    bind(&socket, LOOPBACK, 0)?;
    Ok(socket)
}

/// Binds to an interface, and receives frames of this protocol. With protocol 0 it receives none.
#[expect(unsafe_code, reason = "no crate builds the address of an interface from its index")]
pub(crate) fn bind(socket: &Socket, index: u32, protocol: u16) -> io::Result<()> {
    // SAFETY: sockaddr_ll has only integers, for which all zero is a valid value.
    let mut address: libc::sockaddr_ll = unsafe { mem::zeroed() };
    address.sll_family = libc::AF_PACKET as libc::c_ushort;
    address.sll_protocol = protocol.to_be();
    address.sll_ifindex = index.cast_signed();
    // SAFETY: the pointer is to a sockaddr_ll that lives through the call, and the length is its
    // own.
    let answer = unsafe {
        libc::bind(
            socket.as_raw_fd(),
            (&raw const address).cast(),
            mem::size_of_val(&address) as libc::socklen_t,
        )
    };
    if answer == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
