//! Lets the host send from VIPs that have left it, for the moment in which it resets their clients.
//!
//! The kernel sends from an IPv4 address only if that has a local route. Such a route would also
//! let clients reach the service again, which may be a former primary. So an nftables table drops
//! their packets meanwhile. IPv6 needs neither.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use libc::NETLINK_NETFILTER;

use crate::host::netlink::tlv::Channel;
use crate::host::netlink::{Edit, Netlink, octets};
use crate::host::nftables::messages::{NETWORK, NEWSETELEM, Set, Transaction, put_elements};
use crate::host::nftables::names::CLOSING;
use crate::host::nftables::nfta;
use rendezvip_types::vip::Vip;

const CHAIN: &str = "before-delivery";
const VIPS: Set<'_> = Set {
    name: "vips",
    flags: 0,
    key: (TYPE_IPV4, 4),
    size: None,
    // If the daemon dies, the table must not block VIPs that return.
    expires: Some(Duration::from_secs(2)),
    user_data: &[],
};

/// Number of nft's type for IPv4 addresses.
const TYPE_IPV4: u32 = 7;
const DESTINATION_OFFSET: u32 = 16;

#[derive(Default)]
pub(crate) struct SendOnly {
    /// Stays open, because the kernel takes milliseconds to close it after a transaction.
    channel: Option<Channel>,
}

impl SendOnly {
    /// Runs `work` while the host can send from these VIPs, for which it has no address or route.
    pub(crate) fn during(
        &mut self,
        netlink: &mut Netlink,
        mut vips: BTreeSet<Vip>,
        work: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        vips.retain(|vip| vip.is_ipv4());
        if vips.is_empty() {
            return work();
        }
        self.drop_packets_to(&vips)?;
        change_routes(netlink, &vips, Edit::Linger);
        let result = work();
        change_routes(netlink, &vips, Edit::StopLingering);
        self.drop_packets_to(&BTreeSet::new())?;
        result
    }

    /// Replaces the table. Without VIPs there is none.
    fn drop_packets_to(&mut self, vips: &BTreeSet<Vip>) -> io::Result<()> {
        let channel = match &mut self.channel {
            Some(channel) => channel,
            None => self.channel.insert(Channel::open(NETLINK_NETFILTER)?),
        };
        let mut batch = Transaction::new(CLOSING.live, libc::NFPROTO_IPV4 as u8);
        batch.begin(channel.skip(16));
        batch.remove_table(CLOSING.live);
        if !vips.is_empty() {
            batch.table(0);
            batch.set(&VIPS);
            batch.command(NEWSETELEM, |w| {
                w.put_str(nfta::SET_ELEM_LIST_SET, VIPS.name);
                put_elements(w, vips.iter().map(|vip| octets(vip.address())));
            });
            batch.base_chain(CHAIN, libc::NF_INET_LOCAL_IN as u32, libc::NF_IP_PRI_RAW, None);
            batch.rule(CHAIN, |e| {
                e.load(NETWORK, DESTINATION_OFFSET, 4, 0).in_set(VIPS.name).drop_packet()
            });
        }
        batch.commit(channel).map_err(|(errno, _)| io::Error::from_raw_os_error(errno))
    }
}

fn change_routes(netlink: &mut Netlink, vips: &BTreeSet<Vip>, edit: fn(Vip) -> Edit) {
    let edits: Vec<Edit> = vips.iter().copied().map(edit).collect();
    for (_, error) in netlink.apply(&edits) {
        tracing::warn!(%error, "cannot change the route by which this host resets the clients of a VIP that moved away");
    }
}
