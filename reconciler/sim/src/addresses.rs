//! Names and addresses in the simulated world.
//!
//! In: indices of nodes, interfaces, checks and VIPs. Out: their names and addresses. Not here:
//! what is declared (`commits`).
//!
//! Each node is on two segments. The first one has IPv6 too.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use ipnet::IpNet;
use rendezvip_engine::event::LocalInterface;
use rendezvip_types::name::{CheckName, InterfaceName, NodeName};
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Number of segments.
pub(super) const SEGMENTS: usize = 2;

/// Number of checks in each node configuration.
pub(super) const CHECKS: usize = 2;

/// The name of the node at an index: a, b, c, …
pub(super) fn name(index: usize) -> NodeName {
    static NAMES: LazyLock<Vec<NodeName>> = LazyLock::new(|| {
        ('a'..='z').map(|it| NodeName::new(&it.to_string()).expect("a letter is a name")).collect()
    });
    NAMES[index % NAMES.len()].clone()
}

/// The check at an index.
pub(super) fn check(index: usize) -> CheckName {
    CheckName::new(["service", "storage"][index]).expect("a name")
}

/// The interface on a segment.
pub(super) fn interface_name(segment: usize) -> &'static InterfaceName {
    static NAMES: LazyLock<[InterfaceName; SEGMENTS]> =
        LazyLock::new(|| ["eth0", "eth1"].map(|name| InterfaceName::new(name).expect("a name")));
    &NAMES[segment]
}

fn v4(segment: usize, host: u16) -> IpAddr {
    let [high, low] = host.to_be_bytes();
    Ipv4Addr::new(10, 1 + segment as u8, high, low).into()
}

fn v6(host: u16) -> IpAddr {
    Ipv6Addr::new(0xfd00, 1, 0, 0, 0, 0, 0, host).into()
}

/// The segment of the VIP at an index.
pub(super) const fn segment_of(index: usize) -> usize {
    (index % 6 == 4) as usize
}

/// The segment whose subnet has a VIP. Unknown subnets are on the first segment.
pub(super) const fn segment_with(vip: Vip) -> usize {
    match vip.address() {
        IpAddr::V4(address) => matches!(address.octets(), [10, 2, ..]) as usize,
        IpAddr::V6(_) => 0,
    }
}

/// The index of the link-local VIP.
pub(super) const LINK_LOCAL: usize = 6;

/// The VIP at an index.
pub(super) fn vip(index: usize) -> Vip {
    let host = index as u16 + 1;
    let address = match index {
        LINK_LOCAL => Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, host).into(),
        _ if index % 6 == 2 => v6(host),
        _ => v4(segment_of(index), host),
    };
    Vip::new(address).expect("a unicast address")
}

/// The index of a VIP.
pub(super) fn index_of(vip: Vip) -> usize {
    let host = match vip.address() {
        IpAddr::V4(address) => address.to_bits() as u16,
        IpAddr::V6(address) => address.to_bits() as u16,
    };
    usize::from(host.wrapping_sub(1))
}

/// The MAC address of a host on a segment.
pub(super) const fn mac(host: usize, segment: usize) -> MacAddr {
    MacAddr([2, 0, 0, 0, segment as u8, host as u8 + 1])
}

/// The interface of a host on a segment.
pub(super) fn interface(host: usize, segment: usize) -> LocalInterface {
    numbered_interface(0xff01 + host as u16, mac(host, segment), segment)
}

fn numbered_interface(number: u16, mac: MacAddr, segment: usize) -> LocalInterface {
    let mut own = vec![v4(segment, number)];
    own.extend((segment == 0).then(|| v6(number)));
    let subnet =
        |own: &IpAddr| IpNet::new_assert(*own, if own.is_ipv4() { 16 } else { 64 }).trunc();
    LocalInterface {
        usable: true,
        mac,
        subnets: own.iter().map(subnet).collect(),
        own,
        router: false,
    }
}

/// The name and the addresses of a host that a roster can name.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    pub name: NodeName,
    serial: u32,
}

impl Identity {
    /// The part of a name between the letter of its slot and its serial number.
    const MARK: &str = "-host";
    const DIGITS: usize = 6;

    pub(crate) fn new(slot: usize, serial: u32) -> Self {
        let text = format!("{}{}{serial:0width$}", name(slot), Self::MARK, width = Self::DIGITS);
        Self { name: NodeName::new(&text).expect("a name"), serial }
    }

    /// A host with a name that a test has chosen.
    pub(crate) const fn named(name: NodeName, serial: u32) -> Self {
        Self { name, serial }
    }

    /// The names of such hosts in a text, with their positions.
    pub(crate) fn names_in(text: &str) -> impl Iterator<Item = (usize, NodeName)> {
        text.match_indices(Self::MARK).filter_map(|(at, mark)| {
            let start = at.checked_sub(1)?;
            let name = text.get(start..at + mark.len() + Self::DIGITS)?;
            Some((start, NodeName::new(name).ok()?))
        })
    }

    /// The address for heartbeats.
    pub(crate) fn address(&self) -> IpAddr {
        Ipv4Addr::from_bits(Ipv4Addr::new(10, 128, 0, 0).to_bits() + self.serial).into()
    }

    /// The interface on a segment. Its IP addresses are above all VIPs, and return after 32,768
    /// hosts.
    pub(crate) fn interface(&self, segment: usize) -> LocalInterface {
        let [_, high, middle, low] = self.serial.to_be_bytes();
        let mac = MacAddr([2, 1, segment as u8, high, middle, low]);
        numbered_interface(0x4000 + (self.serial % 0x8000) as u16, mac, segment)
    }
}

/// A host on each segment that ignores announcements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deaf {
    /// The default gateway of all nodes.
    Router,
    /// A client that only the owner of a VIP hears.
    Client,
    /// A host that pools may name.
    Named,
}

impl Deaf {
    pub(crate) const ALL: [Self; 3] = [Self::Router, Self::Client, Self::Named];

    /// Its interface on a segment.
    pub(crate) fn interface(self, segment: usize) -> &'static LocalInterface {
        static ALL: LazyLock<[[LocalInterface; SEGMENTS]; 3]> = LazyLock::new(|| {
            Deaf::ALL
                .map(|host| std::array::from_fn(|segment| interface(200 + host as usize, segment)))
        });
        &ALL[self as usize][segment]
    }

    /// Its addresses on all segments.
    pub(crate) fn addresses(self) -> impl Iterator<Item = IpAddr> {
        (0..SEGMENTS).flat_map(move |segment| self.interface(segment).own.iter().copied())
    }
}
