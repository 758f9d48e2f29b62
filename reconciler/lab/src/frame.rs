//! Frames of the lab's bystander: claims of an address, and the requests that provoke them.
//!
//! In: bytes of a frame, or the parts of a request. Out: [`Claim`], or bytes. The codec is
//! separate on purpose: the observer must not share a mistake with the observed code (`wire`).
//! Not here: sockets, the meaning of a claim (`bystander`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::link::Mac;
use pnet_packet::ip::IpNextHeaderProtocols;
use pnet_packet::util::ipv6_checksum;

/// ff:ff:ff:ff:ff:ff.
pub(crate) const BROADCAST: Mac = [0xff; 6];
/// The MAC address of ff02::1.
const ALL_NODES: Mac = [0x33, 0x33, 0, 0, 0, 1];

const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;

/// The form of a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Form {
    /// An answer to a request: an ARP reply, a solicited advertisement.
    Answer,
    /// An unsolicited claim: gratuitous ARP in either form, or an unsolicited advertisement.
    Announcement,
    /// A request from the address. Neighbours learn from it too (RFC 826, RFC 4861 section 7.2.3).
    Question,
}

/// A claim that an address belongs to a MAC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    /// The address.
    pub address: IpAddr,
    /// The claimed MAC.
    pub mac: Mac,
    /// The form of the claim.
    pub form: Form,
    /// An advertisement's flags, solicited and override; both false for ARP.
    pub flags: (bool, bool),
}

/// The claim in a frame, if there is one.
pub fn claim(frame: &[u8]) -> Option<Claim> {
    match u16::from_be_bytes(*frame.get(12..)?.first_chunk()?) {
        ARP => arp(frame.get(14..42)?),
        IPV6 => neighbour(*frame.get(6..)?.first_chunk()?, frame.get(14..)?),
        _ => None,
    }
}

/// The claim of an announcement that reaches every host, and replaces the entry in its cache.
pub(crate) fn effective_announcement(frame: &[u8]) -> Option<Claim> {
    let claim = claim(frame).filter(|claim| claim.form == Form::Announcement)?;
    if claim.address.is_ipv4() {
        return frame.starts_with(&BROADCAST).then_some(claim);
    }
    // RFC 4861 sections 7.1.2 and 7.2.5.
    let (header, body) = frame[14..].split_at(40);
    let from = Ipv6Addr::from(*header[8..].first_chunk::<16>()?);
    let to = Ipv6Addr::from(*header[24..].first_chunk::<16>()?);
    let length = usize::from(u16::from_be_bytes([header[4], header[5]]));
    let is_valid = header[7] == 255 && body[1] == 0 && checksum(from, to, body.get(..length)?) == 0;
    let (_, overrides) = claim.flags;
    let has_mac = mac_option(&body[24..], 2).is_some();
    (frame.starts_with(&ALL_NODES) && is_valid && overrides && has_mac).then_some(claim)
}

/// RFC 826: htype ptype hlen plen op sha spa tha tpa.
fn arp(body: &[u8]) -> Option<Claim> {
    if body[..6] != [0, 1, 8, 0, 6, 4] {
        return None;
    }
    let sender = Ipv4Addr::from(*body[14..].first_chunk::<4>()?);
    let target = Ipv4Addr::from(*body[24..].first_chunk::<4>()?);
    // A probe (RFC 5227) claims nothing.
    if sender.is_unspecified() {
        return None;
    }
    let form = match u16::from_be_bytes([body[6], body[7]]) {
        _ if sender == target => Form::Announcement,
        1 => Form::Question,
        2 => Form::Answer,
        _ => return None,
    };
    Some(Claim {
        address: sender.into(),
        mac: *body[8..].first_chunk()?,
        form,
        flags: (false, false),
    })
}

/// RFC 4861 sections 4.3 and 4.4, without extension headers, which neighbour discovery never
/// carries.
fn neighbour(source: Mac, packet: &[u8]) -> Option<Claim> {
    let (header, body) = packet.split_at_checked(40)?;
    if header[6] != ICMPV6 || body.len() < 24 {
        return None;
    }
    let options = &body[24..];
    let target = Ipv6Addr::from(*body[8..].first_chunk::<16>()?);
    let from = Ipv6Addr::from(*header[8..].first_chunk::<16>()?);
    match body[0] {
        ADVERTISEMENT => {
            let is_solicited = body[4] & 0x40 != 0;
            let overrides = body[4] & 0x20 != 0;
            let to_all = header[24] == 0xff;
            let form = if is_solicited || !to_all { Form::Answer } else { Form::Announcement };
            let mac = mac_option(options, 2).unwrap_or(source);
            Some(Claim { address: target.into(), mac, form, flags: (is_solicited, overrides) })
        }
        // Neighbours learn from a solicitation only if it has its source's link-layer address.
        SOLICITATION if !from.is_unspecified() => Some(Claim {
            address: from.into(),
            mac: mac_option(options, 1)?,
            form: Form::Question,
            flags: (false, false),
        }),
        _ => None,
    }
}

/// The MAC address in the option of type `wanted`: 1 for the source, 2 for the target.
fn mac_option(options: &[u8], wanted: u8) -> Option<Mac> {
    let mut rest = options;
    while let [kind, units, ..] = *rest {
        let length = usize::from(units) * 8;
        if kind == wanted {
            return rest.get(2..8)?.first_chunk().copied();
        }
        rest = rest.get(length.max(8)..)?;
    }
    None
}

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub struct Asker {
    /// The MAC address.
    pub mac: Mac,
    /// The sender's address, of the target's family. The unspecified address makes the request a
    /// probe.
    pub address: IpAddr,
}

/// "Who has `target`?", by multicast or broadcast, or to `to` alone.
///
/// None if the two addresses are of different families.
pub fn question(asker: Asker, target: IpAddr, to: Option<Mac>) -> Option<Vec<u8>> {
    match (asker.address, target) {
        (IpAddr::V4(from), IpAddr::V4(target)) => {
            Some(arp_frame(1, asker.mac, from, [0; 6], target, to.unwrap_or(BROADCAST)))
        }
        (IpAddr::V6(from), IpAddr::V6(target)) => {
            let [.., x, y, z] = target.octets();
            // Solicited-node multicast address (RFC 4291 section 2.7.1) and its MAC (RFC 2464
            // section 7).
            let group = Ipv6Addr::new(
                0xff02,
                0,
                0,
                0,
                0,
                1,
                0xff00 | u16::from(x),
                u16::from_be_bytes([y, z]),
            );
            let (mac, address) = match to {
                Some(mac) => (mac, target),
                None => ([0x33, 0x33, 0xff, x, y, z], group),
            };
            let mut body = vec![SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
            body.extend(target.octets());
            // RFC 4861 section 4.3: no source link-layer address with the unspecified address.
            if !from.is_unspecified() {
                body.extend([1, 1]);
                body.extend(asker.mac);
            }
            Some(icmpv6_frame(asker.mac, mac, from, address, body))
        }
        _ => None,
    }
}

/// A gratuitous claim of `address` by `mac`: an ARP request with itself as target, or an
/// unsolicited advertisement.
pub fn announcement(mac: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp_frame(1, mac, address, [0; 6], address, BROADCAST),
        IpAddr::V6(address) => {
            let mut body = vec![ADVERTISEMENT, 0, 0, 0, 0x20, 0, 0, 0];
            body.extend(address.octets());
            body.extend([2, 1]);
            body.extend(mac);
            let all_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
            icmpv6_frame(mac, ALL_NODES, address, all_nodes, body)
        }
    }
}

fn ethernet(from: Mac, to: Mac, kind: u16) -> Vec<u8> {
    let mut frame = Vec::with_capacity(96);
    frame.extend(to);
    frame.extend(from);
    frame.extend(kind.to_be_bytes());
    frame
}

fn arp_frame(
    operation: u16,
    mac: Mac,
    from: Ipv4Addr,
    to_mac: Mac,
    to: Ipv4Addr,
    destination: Mac,
) -> Vec<u8> {
    let mut frame = ethernet(mac, destination, ARP);
    frame.extend([0, 1, 8, 0, 6, 4]);
    frame.extend(operation.to_be_bytes());
    frame.extend(mac);
    frame.extend(from.octets());
    frame.extend(to_mac);
    frame.extend(to.octets());
    frame
}

fn icmpv6_frame(
    mac: Mac,
    destination: Mac,
    from: Ipv6Addr,
    to: Ipv6Addr,
    mut body: Vec<u8>,
) -> Vec<u8> {
    let length = u16::try_from(body.len()).unwrap_or(u16::MAX);
    let sum = checksum(from, to, &body);
    body[2..4].copy_from_slice(&sum.to_be_bytes());
    let mut frame = ethernet(mac, destination, IPV6);
    frame.extend([0x60, 0, 0, 0]);
    frame.extend(length.to_be_bytes());
    // Receivers drop the packet unless the hop limit is 255 (RFC 4861 section 7.1).
    frame.extend([ICMPV6, 255]);
    frame.extend(from.octets());
    frame.extend(to.octets());
    frame.extend(body);
    frame
}

/// RFC 4443 section 2.3, over the pseudo-header of RFC 8200 section 8.1.
fn checksum(from: Ipv6Addr, to: Ipv6Addr, body: &[u8]) -> u16 {
    // No word is left out, so a valid message gives zero.
    ipv6_checksum(body, usize::MAX, &[], &from, &to, IpNextHeaderProtocols::Icmpv6)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 7];

    fn both() -> [(IpAddr, IpAddr); 2] {
        [
            ("10.99.0.241".parse().unwrap(), "10.99.0.100".parse().unwrap()),
            ("fd99::241".parse().unwrap(), "fd99::100".parse().unwrap()),
        ]
    }

    #[test]
    fn questions_claim_and_probes_do_not() {
        for (from, target) in both() {
            let asked =
                claim(&question(Asker { mac: MAC, address: from }, target, None).unwrap()).unwrap();
            assert_eq!((asked.address, asked.mac, asked.form), (from, MAC, Form::Question));
            let unspecified: IpAddr = if from.is_ipv4() {
                Ipv4Addr::UNSPECIFIED.into()
            } else {
                Ipv6Addr::UNSPECIFIED.into()
            };
            assert_eq!(
                claim(&question(Asker { mac: MAC, address: unspecified }, target, None).unwrap()),
                None
            );
        }
    }

    #[test]
    fn announcement_claims_its_address() {
        for (_, vip) in both() {
            let announced = claim(&announcement(MAC, vip)).unwrap();
            assert_eq!(
                (announced.address, announced.mac, announced.form),
                (vip, MAC, Form::Announcement)
            );
        }
    }

    #[test]
    fn damaged_announcement_has_no_effect() {
        let [(_, v4), (_, v6)] = both();
        // The destination and ARP's target; the destination, the hop limit and the checksum.
        for (vip, offset) in [(v4, 0), (v4, 41), (v6, 5), (v6, 21), (v6, 56)] {
            let mut frame = announcement(MAC, vip);
            assert!(effective_announcement(&frame).is_some());
            frame[offset] ^= 1;
            assert_eq!(effective_announcement(&frame), None, "{vip}, byte {offset}");
        }
    }

    #[test]
    fn truncated_frame_is_no_claim() {
        for (_, vip) in both() {
            let frame = announcement(MAC, vip);
            for end in 0..frame.len() - 8 {
                assert!(claim(&frame[..end]).is_none() || end >= 42 + 20, "{end}");
            }
        }
    }

    /// RFC 1071: a receiver that includes the checksum field in the sum gets all ones, so the
    /// complement is zero.
    #[test]
    fn checksum_verifies_as_zero() {
        let (from, to) = ("fe80::1".parse().unwrap(), "ff02::1".parse().unwrap());
        let mut body = vec![ADVERTISEMENT, 0, 0, 0, 1, 2, 3, 4, 5];
        let sum = checksum(from, to, &body);
        body[2..4].copy_from_slice(&sum.to_be_bytes());
        assert_eq!(checksum(from, to, &body), 0);
    }
}
