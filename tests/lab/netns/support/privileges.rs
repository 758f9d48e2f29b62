//! The operations that the kernel denies to an ordinary user, whose tests run in a user namespace.

use nix::sched::{CloneFlags, unshare};
use rendezvip_agent::host::nft::Fence;

/// Whether this test runs in a user namespace. Only the host's own namespace maps all user IDs.
pub fn is_user_namespace() -> bool {
    !std::fs::read_to_string("/proc/self/uid_map").unwrap().contains("4294967295")
}

/// Skips a test, or a part of one, that needs root. `.ci/run` accepts this line from an ordinary user only.
pub fn skip(reason: &str) {
    crate::needs::skip(format_args!("without root, {reason}"));
}

/// Whether nftables rules may rewrite packets. Tests always expect that of root, so a fallback cannot hide a broken rule.
pub fn allows_rewrites() -> bool {
    if !is_user_namespace() {
        return true;
    }
    let trial = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        Fence::open().unwrap().rewrites()
    });
    trial.join().unwrap()
}
