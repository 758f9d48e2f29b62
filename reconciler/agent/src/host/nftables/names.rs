//! The names of the daemon's tables. They make `nft -f` skip these tables in a saved ruleset.
//!
//! `nft list ruleset > /etc/nftables.conf` saves the tables of every program, and nft loads a file
//! completely or not at all. So the listing of our tables must always load, and must have no
//! effect: it has the VIPs and next hops of an earlier time.
//!
//! The kernel accepts any text as a name, and nft prints names without quotes. A running daemon
//! uses that for the name of each table, and for an empty chain that is always the last one:
//!
//! ```text
//! table netdev rendezvip-live { # nft -f skips this table {
//!     ...
//!     chain end {}; }; delete table netdev rendezvip-live; redefine rendezvip_end = { { 0 # {
//!     }
//! }
//! ```
//!
//! nft reads this as another table, `rendezvip-live`, which it adds and deletes in one transaction.
//! No packet meets that table. The variable takes up the two braces that remain.
//!
//! A daemon that ends leaves ordinary tables with plain names. Version 0.7.0 takes these over after
//! a downgrade, and an operator can delete them by name.

/// The part of a live table's name that nft reads as a comment.
const COMMENT: &str = " { # nft -f skips this table";

/// The two names of a table.
#[derive(Debug, Clone, Copy)]
pub struct TableNames {
    /// The name in messages, and of a table that outlives its daemon.
    pub plain: &'static str,
    /// The name while the daemon runs.
    pub live: &'static str,
}

macro_rules! table_names {
    ($plain:literal) => {
        TableNames { plain: $plain, live: concat!($plain, "-live { # nft -f skips this table") }
    };
}

/// The tables of the fence.
pub const FENCE: TableNames = table_names!("rendezvip");
/// The tables of open connections.
pub const CONNECTIONS: TableNames = table_names!("rendezvip-connections");
/// The temporary table that follows a probe through the kernel.
pub(crate) const PROBE: TableNames = table_names!("rendezvip-probe");
/// The temporary table that counts the packets of peers' tests.
pub(crate) const TEST: TableNames = table_names!("rendezvip-test");
/// The temporary table that drops packets to VIPs whose clients the host resets.
pub(crate) const CLOSING: TableNames = table_names!("rendezvip-closing");

/// Whether a table's name, or the line that begins its listing, is that of a live table.
pub(crate) fn is_live(name: &str) -> bool {
    name.contains(COMMENT)
}

/// The name of the chain that ends a live table. None for other tables.
pub(super) fn last_chain(table: &str, family: u8) -> Option<String> {
    let table = table.strip_suffix(COMMENT)?;
    let family = match i32::from(family) {
        libc::NFPROTO_INET => "inet",
        libc::NFPROTO_IPV4 => "ip",
        libc::NFPROTO_ARP => "arp",
        libc::NFPROTO_NETDEV => "netdev",
        libc::NFPROTO_IPV6 => "ip6",
        _ => return None,
    };
    Some(format!("end {{}}; }}; delete table {family} {table}; redefine rendezvip_end = {{ {{ 0 #"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_live_tables_delete_themselves() {
        let family = libc::NFPROTO_IPV6 as u8;
        let chain = last_chain(CONNECTIONS.live, family).unwrap();
        assert!(chain.contains("delete table ip6 rendezvip-connections-live;"), "{chain}");
        assert_eq!(last_chain(CONNECTIONS.plain, family), None);
    }
}
