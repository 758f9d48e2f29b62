//! Reads and flushes what a daemon has set up in the calling thread's network namespace. It uses
//! netlink, because `ip` and `nft` are optional.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use rendezvip_agent::host::netlink::tlv::{
    Channel, Control, Writer, address, attribute, messages, ne32, text,
};
use rendezvip_agent::host::nftables::names::CONNECTIONS;
use rendezvip_agent::host::nftables::reader::Reader;

/// One thing that the kernel has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fact {
    pub address: Option<IpAddr>,
    pub text: String,
}

pub(crate) type Facts = BTreeSet<Fact>;

const NFTABLES: u8 = libc::NFNL_SUBSYS_NFTABLES as u8;

const fn nft_message(command: i32) -> u16 {
    u16::from_be_bytes([NFTABLES, command as u8])
}

/// Fails if something changes during the reading.
pub(crate) fn read() -> io::Result<Facts> {
    let mut facts = Facts::new();
    read_addresses(&mut facts)?;
    read_routing(&mut facts)?;
    read_ruleset(&mut facts)?;
    facts.retain(|fact| !fact.address.is_some_and(may_differ));
    Ok(facts)
}

/// The kernel adds link-local addresses in its own time. The next hops of `host::next_hops` belong
/// to the tables of open connections, and are numbered in the order of their first use.
fn may_differ(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.octets().starts_with(&[255, 118]),
        IpAddr::V6(v6) => {
            v6.is_unicast_link_local() || v6.segments().starts_with(&[0x2001, 0xdb8, 0x7276])
        }
    }
}

fn read_addresses(facts: &mut Facts) -> io::Result<()> {
    for entry in nix::ifaddrs::getifaddrs()? {
        let Some(found) = entry.address else { continue };
        let v4 = found.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        let v6 = found.as_sockaddr_in6().map(|it| IpAddr::from(it.ip()));
        facts.insert(Fact {
            address: v4.or(v6),
            text: format!("an address on {}", entry.interface_name),
        });
    }
    Ok(())
}

fn read_routing(facts: &mut Facts) -> io::Result<()> {
    /// Routes and rules have headers of this size, which begin with the family and the prefix
    /// length. Their attributes for the destination and the table have the same numbers.
    const HEADER: usize = 12;
    let mut channel = Channel::open(libc::NETLINK_ROUTE)?;
    for (request, kind) in [(libc::RTM_GETROUTE, "route"), (libc::RTM_GETRULE, "routing rule")] {
        channel.list(request, &[0; HEADER], |body| {
            let (header, attributes) = body.split_at(HEADER);
            let table = attribute(attributes, libc::RTA_TABLE).and_then(ne32).unwrap_or_default();
            let source = attribute(attributes, libc::RTA_PREFSRC).and_then(address);
            facts.insert(Fact {
                address: attribute(attributes, libc::RTA_DST).and_then(address),
                text: format!(
                    "a {kind} (family {}, length {}, table {table}, source {source:?})",
                    header[0], header[1]
                ),
            });
        })?;
    }
    Ok(())
}

fn read_ruleset(facts: &mut Facts) -> io::Result<()> {
    let channel = &mut Channel::open(libc::NETLINK_NETFILTER)?;
    for ((family, table, chain), count) in count_objects(channel, libc::NFT_MSG_GETRULE)? {
        let text = format!("{count} rules in the chain {chain} of {table} (family {family})");
        facts.insert(Fact { address: None, text });
    }
    for (family, table, set) in count_objects(channel, libc::NFT_MSG_GETSET)?.into_keys() {
        let mut reader = Reader { channel, family, table: &table };
        let place = format!("the set {set} of {table} (family {family})");
        for vip in reader.vips(&set)? {
            // Other keys of four bytes, such as those of leases, only look like addresses.
            if !matches!(vip.address(), IpAddr::V4(it) if !it.octets().starts_with(&[10, 99])) {
                facts.insert(Fact {
                    address: Some(vip.address()),
                    text: format!("an element in {place}"),
                });
            }
        }
        for mac in reader.macs(&set)? {
            facts.insert(Fact { address: None, text: format!("{mac} in {place}") });
        }
    }
    Ok(())
}

/// Counts rules or sets by their family, their table, and the name of their chain or set.
fn count_objects(
    channel: &mut Channel,
    command: i32,
) -> io::Result<BTreeMap<(u8, String, String), usize>> {
    let mut counts = BTreeMap::new();
    channel.list(nft_message(command), &[0; 4], |body| {
        let [table, name] =
            [1, 2].map(|kind| attribute(&body[4..], kind).and_then(text).unwrap_or_default());
        // These tables rightly remember earlier servers for as long as `handover.linger`.
        if !table.starts_with(CONNECTIONS.plain) {
            *counts.entry((body[0], table.to_owned(), name.to_owned())).or_default() += 1;
        }
    })?;
    Ok(counts)
}

/// Does what `nft flush ruleset` does.
pub(crate) fn flush_ruleset() -> io::Result<()> {
    let mut batch = Writer::with_capacity(64);
    for (kind, flags) in [
        (libc::NFNL_MSG_BATCH_BEGIN as u16, libc::NLM_F_REQUEST),
        (nft_message(libc::NFT_MSG_DELTABLE), libc::NLM_F_REQUEST | libc::NLM_F_ACK),
        (libc::NFNL_MSG_BATCH_END as u16, libc::NLM_F_REQUEST),
    ] {
        batch.begin(kind, flags as u16, 1, &[0, 0, 0, NFTABLES]);
        batch.end();
    }
    let mut channel = Channel::open(libc::NETLINK_NETFILTER)?;
    channel.send(batch.bytes())?;
    match messages(channel.receive()?.unwrap_or_default()).next().map(|reply| reply.control()) {
        Some(Control::Answer(0)) => Ok(()),
        Some(Control::Answer(errno)) => Err(io::Error::from_raw_os_error(errno)),
        _ => Err(io::Error::other("the kernel did not confirm the flush")),
    }
}
