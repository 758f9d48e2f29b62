//! Detects host settings that other programs may change while the daemon runs, and that endanger
//! its VIPs. They become notes in the status. If the kernel ignores ARP requests, this module also
//! builds the replies.

use std::fmt;
use std::net::IpAddr;

use crate::host::netlink::Snapshot;
use crate::system::clock;
use rendezvip_announce::frames::LocalInterface;
use rendezvip_announce::responder::answer;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::{Body, Frame};

/// Maximum difference in speed between two clocks (docs/internals/protocol.md), in parts per
/// million.
pub(crate) const MAX_RATE_PPM: i64 = 10_000;

/// Value of `arp_ignore` with which the kernel answers no ARP request
/// (Documentation/networking/ip-sysctl.rst).
const IGNORES_ALL: u8 = 8;

/// Whether the kernel answers ARP requests on an interface.
pub(crate) fn answers_arp(interface: &InterfaceName) -> bool {
    arp_ignore(interface) != IGNORES_ALL
}

/// Whether the kernel ignores requests on this interface for the addresses of other interfaces.
pub(crate) fn hides_other_interfaces(interface: &InterfaceName) -> bool {
    matches!(arp_ignore(interface), 1 | 2 | IGNORES_ALL)
}

/// The higher value of `all` and the interface applies.
fn arp_ignore(interface: &InterfaceName) -> u8 {
    let read = |conf: &str| {
        let path = format!("/proc/sys/net/ipv4/conf/{conf}/arp_ignore");
        std::fs::read_to_string(path).unwrap_or_default().trim().parse::<u8>().unwrap_or(0)
    };
    read("all").max(read(interface.as_str()))
}

/// The reply to an ARP request that the kernel ignores, if `holds` says that this node serves the
/// VIP on that interface.
pub(crate) fn reply_for_kernel(
    request: &[u8],
    interface: &LocalInterface,
    holds: impl Fn(Vip) -> bool,
) -> Option<Vec<u8>> {
    let frame = Frame::parse(request).ok()?;
    if !matches!(frame.body, Body::Arp(_)) {
        return None;
    }
    Some(answer(&frame, interface, holds)?.to_bytes())
}

/// The address of this node in the repository, if no interface of the host has it. The other nodes
/// cannot reach this one then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingAddress {
    /// The address in the repository.
    pub declared: IpAddr,
    /// The addresses of the same family that the host has.
    pub here: Vec<IpAddr>,
}

impl MissingAddress {
    /// The stable error code.
    pub const CODE: &str = "RV0350";

    /// Looks for the address on all interfaces.
    pub(crate) fn find(declared: IpAddr, host: &Snapshot) -> Option<Self> {
        if host.interfaces.values().any(|interface| interface.has_address(declared)) {
            return None;
        }
        let mut here = Vec::new();
        for interface in host.interfaces.values().filter(|interface| !interface.loopback) {
            for own in interface.host_addresses() {
                if !is_link_local(own.address) && own.address.is_ipv4() == declared.is_ipv4() {
                    here.push(own.address);
                }
            }
        }
        Some(Self { declared, here })
    }
}

impl fmt::Display for MissingAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the host lacks {}, the address of its Node in the repository", self.declared)?;
        let here: Vec<String> = self.here.iter().take(3).map(ToString::to_string).collect();
        if here.is_empty() { Ok(()) } else { write!(f, ", and has {}", here.join(", ")) }
    }
}

/// Whether an address is link-local, in either family.
pub(crate) fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

/// The notes for the status, if another program changed the host so that it endangers VIPs.
/// `silent` lists the interfaces on which the kernel answers no ARP request.
pub(crate) fn notes<'a>(
    silent: impl Iterator<Item = &'a InterfaceName>,
    missing: Option<&MissingAddress>,
) -> Vec<Note> {
    describe(silent, missing, clock::discipline().map_or(0, |discipline| discipline.rate_ppm))
}

/// The note of a setting that somebody has to change.
pub(crate) fn setting(message: &str) -> Note {
    Note::new(Reason::HostSetting, format!("host setting: {message}"))
}

fn describe<'a>(
    silent: impl Iterator<Item = &'a InterfaceName>,
    missing: Option<&MissingAddress>,
    rate_ppm: i64,
) -> Vec<Note> {
    let names: Vec<&str> = silent.map(InterfaceName::as_str).collect();
    let mut notes = Vec::new();
    if let Some(missing) = missing {
        notes.push(Note::new(
            Reason::AddressMissing,
            format!("{}: {missing}", MissingAddress::CODE),
        ));
    }
    if !names.is_empty() {
        notes.push(setting(&format!(
            "RV0322: arp_ignore is {IGNORES_ALL} on {}: the daemon answers for its VIPs, and nobody for this host's own \
             address",
            names.join(", "))));
    }
    if rate_ppm.abs() > MAX_RATE_PPM {
        let percent = rate_ppm.abs() / 10_000;
        let message = format!(
            "RV0330: the clocks run more than {percent} % too fast or too slow; safe failover allows 1 %"
        );
        notes.push(setting(&message));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_wire::ethernet::MacAddr;

    #[test]
    fn changed_settings_are_described() {
        let eth0 = InterfaceName::new("eth0").unwrap();
        assert_eq!(describe([].iter(), None, 500), []);
        let missing = MissingAddress {
            declared: "10.99.0.10".parse().unwrap(),
            here: vec!["10.99.0.77".parse().unwrap(), "10.98.0.1".parse().unwrap()],
        };
        let notes = describe([eth0].iter(), Some(&missing), -83_300);
        let notes: Vec<String> =
            notes.iter().map(|note| format!("{}: {}", note.reason, note.message)).collect();
        insta::assert_snapshot!(notes.join("\n"), @"
        AddressMissing: RV0350: the host lacks 10.99.0.10, the address of its Node in the repository, and has 10.99.0.77, 10.98.0.1
        HostSetting: host setting: RV0322: arp_ignore is 8 on eth0: the daemon answers for its VIPs, and nobody for this host's own address
        HostSetting: host setting: RV0330: the clocks run more than 8 % too fast or too slow; safe failover allows 1 %
        ");
    }

    #[test]
    fn only_held_vips_get_a_reply() {
        let request: Vec<u8> = [
            &[0xff; 6][..],
            &[2, 0, 0, 0, 0, 0xc, 8, 6, 0, 1, 8, 0, 6, 4, 0, 1, 2, 0, 0, 0, 0, 0xc, 10, 99, 0, 7],
            &[0, 0, 0, 0, 0, 0, 10, 99, 0, 100],
        ]
        .concat();
        let eth0 = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 1]));
        let reply =
            reply_for_kernel(&request, &eth0, |vip| vip.to_string() == "10.99.0.100").unwrap();
        assert_eq!(
            (&reply[..6], &reply[22..32]),
            (&request[6..12], &[2, 0, 0, 0, 0, 1, 10, 99, 0, 100][..])
        );
        assert_eq!(reply_for_kernel(&request, &eth0, |_| false), None);
    }
}
