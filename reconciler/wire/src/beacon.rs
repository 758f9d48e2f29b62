//! Parses and writes beacons: the frames in which a node of a pair lists the VIPs that it serves
//! while heartbeats do not arrive.
//!
//! A beacon is neither IP nor ARP, so IP firewalls do not drop it and ARP inspection does not count
//! it. A later build may append fields.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::ethernet::MacAddr;
use rendezvip_types::digest::Digest;
use rendezvip_types::vip::Vip;

/// Local Experimental EtherType 1 of IEEE 802.
pub const ETHERTYPE: u16 = 0x88b5;
/// Tells beacons from other uses of the EtherType.
const MAGIC: &[u8] = b"rvbeacon";
/// Maximum number of VIPs in a frame, which then fits the minimum MTU of IPv6.
pub const VIPS_PER_FRAME: usize = 50;
/// Maximum number of frames for the VIPs of one interface.
pub const MAX_FRAMES: u8 = 20;

/// How likely it is that clients use a node's VIPs, from most to least likely.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Seniority {
    /// The node's links have been up for a while.
    Steady,
    /// A link has just returned, or the daemon has just started and reaches a neighbour.
    LinkReturned,
    /// The node's port passes nothing, or the daemon has just started and has reached nobody.
    Unreached,
}

/// The result of a node's pings to its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pings {
    /// There is no result yet.
    Pending,
    /// The peer receives and sends IP packets.
    Answered,
    /// Several pings in a row got no reply.
    Unanswered,
}

/// The facts about the sender that every frame repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// The digest of the names of the cluster and the node.
    pub id: Digest,
    /// The peer's heartbeats do not reach the sender, which therefore asks for beacons.
    pub misses_heartbeats: bool,
    /// The sender has won the tie, and gives up no VIP.
    pub has_won: bool,
    /// The result of the sender's pings.
    pub pings: Pings,
    /// The sender's seniority.
    pub seniority: Seniority,
}

/// The facts about one served VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// The number of the pool's checks that fail on the node.
    pub failing_checks: u8,
    /// The node's last view gave it the VIP.
    pub is_assigned: bool,
}

/// One frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beacon {
    /// The sending node.
    pub sender: Sender,
    /// The sender's own address on this segment, for pings.
    pub address: Option<IpAddr>,
    /// The position of this frame among those that make up the list of VIPs.
    pub index: u8,
    /// This frame completes the list.
    pub is_last: bool,
    /// VIPs that the sender serves on this segment.
    pub vips: Vec<(Vip, Served)>,
}

impl Beacon {
    /// Reads a beacon and its source address. Returns `None` for any other frame.
    pub fn parse(frame: &[u8]) -> Option<(MacAddr, Self)> {
        let (_destination, rest) = frame.split_first_chunk::<6>()?;
        let (source, rest) = rest.split_first_chunk()?;
        let content = rest.strip_prefix(&ETHERTYPE.to_be_bytes())?.strip_prefix(MAGIC)?;
        let beacon: Self = postcard::from_bytes(content).ok()?;
        let source = MacAddr(*source);
        let is_valid =
            source.is_unicast() && beacon.index < MAX_FRAMES && beacon.vips.len() <= VIPS_PER_FRAME;
        is_valid.then_some((source, beacon))
    }

    /// The Ethernet frame, which is a broadcast.
    pub fn to_frame(&self, source: MacAddr) -> Vec<u8> {
        let content = postcard::to_vec(self).unwrap_or_default();
        [&MacAddr::BROADCAST.0[..], &source.0, &ETHERTYPE.to_be_bytes(), MAGIC, &content].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: MacAddr = MacAddr([2, 0, 0, 0, 0, 1]);

    fn largest() -> Beacon {
        let vip: Vip = "fd99:1111:2222:3333:4444:5555:6666:7777".parse().unwrap();
        Beacon {
            sender: Sender {
                id: Digest::of(b"lab/a"),
                misses_heartbeats: true,
                has_won: false,
                pings: Pings::Answered,
                seniority: Seniority::Steady,
            },
            address: Some(vip.address()),
            index: 0,
            is_last: true,
            vips: vec![(vip, Served { failing_checks: 1, is_assigned: true }); VIPS_PER_FRAME],
        }
    }

    #[test]
    fn largest_beacon_fits_and_reads_back() {
        let mut frame = largest().to_frame(SOURCE);
        assert!(frame.len() <= 1_280, "{} bytes", frame.len());
        frame.extend(b"a later field");
        assert_eq!(Beacon::parse(&frame), Some((SOURCE, largest())));
    }

    #[test]
    fn truncated_beacon_is_dropped() {
        let frame = largest().to_frame(SOURCE);
        for length in 0..frame.len() {
            assert_eq!(Beacon::parse(&frame[..length]), None);
        }
    }
}
