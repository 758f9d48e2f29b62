//! Whether a network card merges incoming packets into larger ones.
//!
//! In: an interface. Out: the state of its large receive offload. Not here: why that matters
//! (`cli::doctor`).
#![expect(unsafe_code, reason = "no crate wraps SIOCETHTOOL")]

use std::mem;
use std::os::fd::AsRawFd as _;

use socket2::{Domain, Socket, Type};

/// `struct ethtool_value` (include/uapi/linux/ethtool.h).
#[repr(C)]
struct Flags {
    command: u32,
    flags: u32,
}

/// ETHTOOL_GFLAGS.
const GET_FLAGS: u32 = 0x25;
/// ETH_FLAG_LRO.
const LARGE_RECEIVE: u32 = 1 << 15;

/// Whether large receive offload is on. False for a device that has none.
pub(crate) fn merges_packets(interface: &str) -> bool {
    let Ok(socket) = Socket::new(Domain::IPV4, Type::DGRAM, None) else { return false };
    let mut flags = Flags { command: GET_FLAGS, flags: 0 };
    // SAFETY: ifreq has only integers and pointers, for which all zero is a valid value.
    let mut request: libc::ifreq = unsafe { mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().take(libc::IFNAMSIZ - 1).zip(interface.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_data = (&raw mut flags).cast();
    // SAFETY: the request and the flags that it points to live through the call, which writes only
    // into these.
    let answer =
        unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request) };
    answer == 0 && flags.flags & LARGE_RECEIVE != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_merges_nothing() {
        assert!(!merges_packets("lo") && !merges_packets("no-such-device"));
    }
}
