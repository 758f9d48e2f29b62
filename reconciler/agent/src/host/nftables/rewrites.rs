//! Finds out whether nftables rules may rewrite packets. Recent kernels deny that in a user
//! namespace, such as an unprivileged container.

use std::sync::OnceLock;

use libc::NETLINK_NETFILTER;

use super::messages::{DELTABLE, NETWORK, REGISTER, Transaction};
use super::nfta;
use crate::host::netlink::tlv::Channel;

/// The effect of the denial, for `doctor`. Nodes agree on a reset by changing its TTL.
pub(crate) const DENIED: &str = "the kernel lets no rule rewrite packets in an unprivileged container: while several nodes have \
                          connections of a VIP, clients of a dead node get no reset";

const FAMILY_IPV4: u8 = 2;
const TTL_OFFSET: u32 = 8;

/// Whether the kernel denies rules that rewrite packets. Only the first call asks the kernel, and
/// it needs `CAP_NET_ADMIN`.
pub fn are_denied() -> bool {
    static ARE_DENIED: OnceLock<bool> = OnceLock::new();
    *ARE_DENIED.get_or_init(|| is_user_namespace() && refuses_a_rewrite())
}

/// Whether this process runs in a user namespace. The host's own namespace maps all user IDs.
pub fn is_user_namespace() -> bool {
    std::fs::read_to_string("/proc/self/uid_map")
        .is_ok_and(|map| !map.contains(&u32::MAX.to_string()))
}

/// Adds a rule that sets the TTL, in a table that the same transaction deletes.
fn refuses_a_rewrite() -> bool {
    let Ok(mut channel) = Channel::open(NETLINK_NETFILTER) else { return false };
    let mut batch = Transaction::new("rendezvip-trial", FAMILY_IPV4);
    batch.begin(channel.skip(16));
    batch.table(0);
    batch.chain("trial");
    batch.rule("trial", |rule| {
        let write = [
            (nfta::PAYLOAD_BASE, NETWORK),
            (nfta::PAYLOAD_OFFSET, TTL_OFFSET),
            (nfta::PAYLOAD_LEN, 1),
            (nfta::PAYLOAD_SREG, REGISTER),
        ];
        rule.constant(&[1]).numbers("payload", &write);
    });
    batch.command(DELTABLE, |_| ());
    matches!(batch.commit(&mut channel), Err((libc::EPERM, _)))
}
