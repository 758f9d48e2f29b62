//! A socket filter that keeps the daemon's own large transactions from the watch of the fence.
//!
//! The kernel sends a notification for each element of a set. If these overflow the socket, the
//! daemon must assume a foreign change, and writes all tables again. That overflows it once more.

use socket2::SockFilter;

use crate::host::nftables::messages::{NEWSETELEM, message_type};
use crate::host::nftables::names::CONNECTIONS;

// Offsets in a notification. Its first attribute is the name of the table.
const KIND: u32 = 4;
const PORT: u32 = 12;
const TABLE_NAME: u32 = 24;

const LOAD_WORD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
const LOAD_HALF: u16 = (libc::BPF_LD | libc::BPF_H | libc::BPF_ABS) as u16;
const LOAD_BYTE: u16 = (libc::BPF_LD | libc::BPF_B | libc::BPF_ABS) as u16;
const JUMP_IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
const DROP: SockFilter = SockFilter::new(RETURN, 0, 0, 0);
const ACCEPT: SockFilter = SockFilter::new(RETURN, 0, 0, u32::MAX);

/// Drops the datagrams that the fence's own socket caused, and those that begin with a new element
/// in the tables of open connections. All messages of a datagram belong to one transaction.
pub(super) fn filter(fence_port: u32) -> Vec<SockFilter> {
    // A filter reads in network byte order, and netlink writes in that of the host.
    let mut program = vec![
        SockFilter::new(LOAD_WORD, 0, 0, PORT),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, fence_port.to_be()),
        DROP,
    ];
    program.extend(accept_unless(LOAD_HALF, KIND, message_type(NEWSETELEM).to_be().into()));
    for (offset, byte) in (TABLE_NAME..).zip(CONNECTIONS.live.bytes().chain([0])) {
        program.extend(accept_unless(LOAD_BYTE, offset, byte.into()));
    }
    program.push(DROP);
    program
}

const fn accept_unless(load: u16, offset: u32, value: u32) -> [SockFilter; 3] {
    [SockFilter::new(load, 0, 0, offset), SockFilter::new(JUMP_IF_EQUAL, 1, 0, value), ACCEPT]
}
