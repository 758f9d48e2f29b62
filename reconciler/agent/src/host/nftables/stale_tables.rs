//! Deletes the tables with plain names that appear beside a running daemon. They come from a
//! ruleset that was saved under version 0.7.0 or earlier, or while no daemon ran. Such a fence
//! silences this node's VIPs, and such a table of connections forwards packets to the wrong nodes.

use std::io;

use libc::NETLINK_NETFILTER;

use super::messages::{GETTABLE, Transaction, message_type};
use super::names::{CONNECTIONS, FENCE};
use super::nfta;
use crate::host::netlink::tlv::{Channel, attribute, text};

/// Finds and deletes stale tables.
#[derive(Debug, Default)]
pub(crate) struct StaleTables {
    /// Stays open, because the kernel takes milliseconds to close it after a transaction.
    channel: Option<Channel>,
}

impl StaleTables {
    /// Deletes the stale tables. Makes no transaction if there are none.
    pub(crate) fn remove(&mut self) {
        match self.try_remove() {
            Ok(0) => {}
            Ok(tables) => tracing::warn!(
                tables,
                "deleted outdated nftables tables of rendezvip that another program loaded; run \
                 `rendezvip doctor`"
            ),
            // nft owns the tables until it exits. The next call tries again.
            Err(error) => tracing::debug!(%error, "cannot delete outdated nftables tables"),
        }
    }

    fn try_remove(&mut self) -> io::Result<usize> {
        let channel = match &mut self.channel {
            Some(channel) => channel,
            None => self.channel.insert(Channel::open(NETLINK_NETFILTER)?),
        };
        let mut tables = Vec::new();
        channel.list(message_type(GETTABLE), &[0; 4], |body| {
            let Some((header, attributes)) = body.split_first_chunk::<4>() else { return };
            let name = attribute(attributes, nfta::TABLE_NAME).and_then(text);
            for plain in [FENCE.plain, CONNECTIONS.plain] {
                if name == Some(plain) {
                    tables.push((header[0], plain));
                }
            }
        })?;
        let stale = ours_among(&tables);
        if stale.is_empty() {
            return Ok(0);
        }
        let mut batch = Transaction::new(FENCE.plain, 0);
        batch.begin(channel.skip(32));
        for &(family, name) in &stale {
            batch.family = family;
            batch.remove_table(name);
        }
        batch.commit(channel).map_err(|(errno, _)| io::Error::from_raw_os_error(errno))?;
        Ok(stale.len())
    }
}

/// Leaves out the tables that only have our name, such as an operator's `inet rendezvip` that opens
/// the gossip port. The fence has a table of that family only beside one of the family arp.
fn ours_among(tables: &[(u8, &'static str)]) -> Vec<(u8, &'static str)> {
    let has_arp = tables.contains(&(libc::NFPROTO_ARP as u8, FENCE.plain));
    let is_ours = |&(family, name): &(u8, &str)| match i32::from(family) {
        libc::NFPROTO_NETDEV => true,
        libc::NFPROTO_ARP | libc::NFPROTO_INET => name == FENCE.plain && has_arp,
        libc::NFPROTO_IPV4 | libc::NFPROTO_IPV6 => name == CONNECTIONS.plain,
        _ => false,
    };
    tables.iter().copied().filter(is_ours).collect()
}
