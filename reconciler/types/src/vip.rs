//! Defines a virtual IP address. A [`Vip`] holds only unicast addresses that are valid on a
//! segment.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

/// An address that moves between nodes. IPv4 sorts before IPv6, each by number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vip(IpAddr);

/// Why an address cannot be a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum NotAVip {
    /// Not an address at all.
    #[error("not an IPv4 or IPv6 address")]
    NotAnAddress,
    /// 0.0.0.0/8 or ::.
    #[error("an unspecified address (0.0.0.0/8 or ::)")]
    Unspecified,
    /// 127.0.0.0/8 or ::1.
    #[error("a loopback address (127.0.0.0/8 or ::1)")]
    Loopback,
    /// 224.0.0.0/4 or ff00::/8.
    #[error("a multicast address")]
    Multicast,
    /// 169.254.0.0/16.
    #[error("an IPv4 link-local address (169.254.0.0/16)")]
    LinkLocal,
    /// 240.0.0.0/4, the limited broadcast address among it.
    #[error("a broadcast or reserved address (240.0.0.0/4)")]
    Reserved,
    /// ::ffff:0:0/96: write the IPv4 address itself.
    #[error("an IPv4-mapped IPv6 address")]
    Mapped,
}

/// The first and last address of each block that has no VIP, in ascending order.
const REFUSED: [(IpAddr, IpAddr, NotAVip); 9] = [
    (v4(0, 0, 0, 0), v4(0, 255, 255, 255), NotAVip::Unspecified),
    (v4(127, 0, 0, 0), v4(127, 255, 255, 255), NotAVip::Loopback),
    (v4(169, 254, 0, 0), v4(169, 254, 255, 255), NotAVip::LinkLocal),
    (v4(224, 0, 0, 0), v4(239, 255, 255, 255), NotAVip::Multicast),
    (v4(240, 0, 0, 0), v4(255, 255, 255, 255), NotAVip::Reserved),
    (v6(0), v6(0), NotAVip::Unspecified),
    (v6(1), v6(1), NotAVip::Loopback),
    (v6(0xffff_0000_0000), v6(0xffff_ffff_ffff), NotAVip::Mapped),
    (v6(0xff00 << 112), v6(u128::MAX), NotAVip::Multicast),
];

const fn v4(a: u8, b: u8, c: u8, d: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(a, b, c, d))
}

const fn v6(bits: u128) -> IpAddr {
    IpAddr::V6(Ipv6Addr::from_bits(bits))
}

/// The lowest address from `first` to `last` that cannot be a VIP, and the reason.
pub fn first_refused(first: IpAddr, last: IpAddr) -> Option<(IpAddr, NotAVip)> {
    let (low, _, why) = REFUSED.iter().find(|(low, high, _)| first <= *high && *low <= last)?;
    Some((first.max(*low), *why))
}

impl Vip {
    /// The address as a VIP, or why it cannot be one.
    pub fn new(address: IpAddr) -> Result<Self, NotAVip> {
        match first_refused(address, address) {
            Some((_, why)) => Err(why),
            None => Ok(Self(address)),
        }
    }

    /// The address itself.
    pub const fn address(self) -> IpAddr {
        self.0
    }

    /// Whether the VIP is in fe80::/10. Other segments may have the same address.
    pub const fn is_link_local(self) -> bool {
        matches!(self.0, IpAddr::V6(v6) if v6.is_unicast_link_local())
    }

    /// Whether the VIP is an IPv4 address.
    pub const fn is_ipv4(self) -> bool {
        self.0.is_ipv4()
    }
}

/// `1 VIP`, `2 VIPs`.
pub fn count(vips: usize) -> String {
    if vips == 1 { "1 VIP".to_owned() } else { format!("{vips} VIPs") }
}

impl fmt::Display for Vip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Vip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Vip {
    type Err = NotAVip;

    fn from_str(text: &str) -> Result<Self, NotAVip> {
        Self::new(text.parse().map_err(|_| NotAVip::NotAnAddress)?)
    }
}

impl Serialize for Vip {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Vip {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(IpAddr::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_usable_unicast_addresses_are_vips() {
        for good in ["10.0.0.1", "192.0.2.255", "fd00::1", "2001:db8::"] {
            assert!(good.parse::<Vip>().is_ok(), "{good}");
        }
        for bad in [
            "0.0.0.0",
            "0.1.2.3",
            "127.0.0.1",
            "224.0.0.1",
            "169.254.1.1",
            "255.255.255.255",
            "240.0.0.1",
            "::",
            "::1",
            "ff02::1",
            "::ffff:10.0.0.1",
            "10.0.0.01",
            "x",
        ] {
            assert!(bad.parse::<Vip>().is_err(), "{bad}");
        }
    }

    #[test]
    fn refused_blocks_have_exact_borders() {
        for (first, last, expected) in [
            ("0.255.255.255", "1.0.0.0", Some(("0.255.255.255", NotAVip::Unspecified))),
            ("1.0.0.0", "126.255.255.255", None),
            ("1.0.0.0", "255.0.0.0", Some(("127.0.0.0", NotAVip::Loopback))),
            ("127.255.255.255", "128.0.0.0", Some(("127.255.255.255", NotAVip::Loopback))),
            ("128.0.0.0", "169.253.255.255", None),
            ("128.0.0.0", "169.254.0.0", Some(("169.254.0.0", NotAVip::LinkLocal))),
            ("169.254.255.255", "170.0.0.0", Some(("169.254.255.255", NotAVip::LinkLocal))),
            ("169.255.0.0", "223.255.255.255", None),
            ("223.0.0.0", "224.0.0.0", Some(("224.0.0.0", NotAVip::Multicast))),
            ("239.255.255.255", "240.0.0.0", Some(("239.255.255.255", NotAVip::Multicast))),
            ("240.0.0.0", "240.0.0.0", Some(("240.0.0.0", NotAVip::Reserved))),
            ("::", "::2", Some(("::", NotAVip::Unspecified))),
            ("::1", "::2", Some(("::1", NotAVip::Loopback))),
            ("::2", "::fffe:ffff:ffff", None),
            ("::2", "::ffff:0:0", Some(("::ffff:0:0", NotAVip::Mapped))),
            ("::ffff:ffff:ffff", "fd00::", Some(("::ffff:ffff:ffff", NotAVip::Mapped))),
            ("::1:0:0:0", "feff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", None),
            ("fd00::", "ff00::", Some(("ff00::", NotAVip::Multicast))),
        ] {
            let found = first_refused(first.parse().unwrap(), last.parse().unwrap());
            let expected = expected.map(|(address, why)| (address.parse().unwrap(), why));
            assert_eq!(found, expected, "{first} to {last}");
        }
    }

    #[test]
    fn vips_sort_by_family_then_number() {
        let mut vips: Vec<Vip> =
            ["fd00::2", "10.0.0.10", "10.0.0.9"].iter().map(|v| v.parse().unwrap()).collect();
        vips.sort();
        assert_eq!(format!("{vips:?}"), "[10.0.0.9, 10.0.0.10, fd00::2]");
    }
}
