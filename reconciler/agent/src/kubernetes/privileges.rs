//! Drops the privileges that the Kubernetes process inherits from the daemon.

use std::{fs, io};

use nix::sys::prctl;
use nix::sys::resource::{Resource, setrlimit};

/// `_LINUX_CAPABILITY_VERSION_3` of capset(2).
const CAPABILITY_VERSION: u32 = 0x2008_0522;
const OOM_SCORE: &str = "/proc/self/oom_score_adj";

/// Gives up all capabilities, locked memory and real-time priority for good. Call this before the
/// first thread starts. Unlike a change of the bounding set, this needs no CAP_SETPCAP, which a pod
/// lacks.
pub fn drop_all() -> io::Result<()> {
    // The service's protection from the OOM killer is meant for the daemon alone.
    if fs::read_to_string(OOM_SCORE).is_ok_and(|score| score.starts_with('-')) {
        let _ = fs::write(OOM_SCORE, "0");
    }
    setrlimit(Resource::RLIMIT_RTPRIO, 0, 0)?;
    setrlimit(Resource::RLIMIT_MEMLOCK, 0, 0)?;
    // Otherwise a credential plugin that root starts would get the capabilities back.
    prctl::set_no_new_privs()?;

    let mut header = [CAPABILITY_VERSION, 0];
    let empty_sets = [0_u32; 6];
    // SAFETY: both arrays have the layout of the kernel's structures, and live through the call.
    #[expect(unsafe_code, reason = "nix has no calls for capabilities")]
    let result =
        unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), empty_sets.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
