//! The operations that the kernel denies to an ordinary user, whose tests run in a user namespace.

use rendezvip_agent::host::nftables::rewrites;
pub(crate) use rendezvip_agent::host::nftables::rewrites::is_user_namespace;

/// Skips a test, or a part of one, that needs root. `.ci/run` accepts this line from an ordinary
/// user only.
pub(crate) fn skip(reason: &str) {
    crate::needs::skip(format_args!("without root, {reason}"));
}

/// Whether nftables rules may rewrite packets. Tests always expect that of root, so a fallback
/// cannot hide a broken rule.
pub(crate) fn allows_rewrites() -> bool {
    !is_user_namespace() || !rewrites::are_denied()
}
