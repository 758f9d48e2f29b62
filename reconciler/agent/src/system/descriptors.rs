//! The order in which the kernel closes the files of a daemon that has died.
//!
//! Linux closes the highest descriptor first, and waits about 10 ms for each packet socket (an RCU
//! grace period). The sockets that the cleanup helper waits for therefore get high numbers.

use std::io;
use std::os::fd::{AsFd, FromRawFd, OwnedFd, RawFd};

use nix::fcntl::{FcntlArg, fcntl};

/// Above the descriptors of a typical daemon, and below the default limit of 1,024.
const HIGH: RawFd = 512;

/// Returns a duplicate that the kernel closes before the packet sockets. Drop the original.
#[expect(unsafe_code, reason = "fcntl returns a raw descriptor")]
pub(crate) fn closing_early(original: impl AsFd) -> io::Result<OwnedFd> {
    let duplicate = fcntl(original, FcntlArg::F_DUPFD_CLOEXEC(HIGH))?;
    // SAFETY: the kernel has just created this descriptor, and nobody else has it.
    Ok(unsafe { OwnedFd::from_raw_fd(duplicate) })
}
