//! Withholds the daemon's network capabilities from the git child and all programs that it starts.
//!
//! In: the thread that starts them. Out: nothing; its children have only the capabilities for
//! files. Not here: those that the daemon needs (`doctor`).
//!
//! The daemon has CAP_NET_ADMIN and CAP_NET_RAW as ambient capabilities, which every program would
//! inherit (capabilities(7)). The child could drop them itself, but the sandbox of a service may
//! forbid that, and git can ask the child for credentials only if both have the same capabilities.
//! Children of root keep the capabilities for files, because keys and repositories may belong to
//! other users.

use std::io;

use libc::{c_int, c_ulong};

/// CAP_CHOWN, CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH and CAP_FOWNER.
const FILE_CAPABILITIES: std::ops::RangeInclusive<c_int> = 0..=3;

/// Withholds the capabilities from all programs that this thread starts from now on. The thread
/// itself keeps them.
pub(crate) fn withhold() -> io::Result<()> {
    change(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_CLEAR_ALL)?;
    if !nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    // A program that root starts gets every capability in the bounding set. Reading that set fails
    // past the last capability that the kernel knows.
    let known = (0..).take_while(|capability| call(libc::PR_CAPBSET_READ, *capability) >= 0);
    for capability in known {
        let is_held = call(libc::PR_CAPBSET_READ, capability) == 1;
        if is_held && !FILE_CAPABILITIES.contains(&capability) {
            change(libc::PR_CAPBSET_DROP, capability)?;
        }
    }
    Ok(())
}

fn change(operation: c_int, argument: c_int) -> io::Result<()> {
    if call(operation, argument) == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[expect(unsafe_code, reason = "nix has no calls for capabilities")]
fn call(operation: c_int, argument: c_int) -> c_int {
    // `prctl` is variadic and reads whole words. The upper half of a `c_int` would be undefined,
    // and the kernel refuses unused arguments that are not zero.
    const UNUSED: c_ulong = 0;
    let argument = c_ulong::from(argument.cast_unsigned());
    // SAFETY: this module's operations of `prctl` take integers, and change or read only the
    // calling thread's sets.
    unsafe { libc::prctl(operation, argument, UNUSED, UNUSED, UNUSED) }
}
