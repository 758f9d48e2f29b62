//! Recognises the advertisements of VRRP routers, which may use the virtual MAC address of a VIP.
//! Only their source matters.

use super::ethernet::MacAddr;

/// The destinations of advertisements: the MAC addresses of 224.0.0.18 and ff02::12 (RFC 5798,
/// section 5.1).
pub const GROUPS: [MacAddr; 2] =
    [MacAddr([0x01, 0x00, 0x5e, 0, 0, 0x12]), MacAddr([0x33, 0x33, 0, 0, 0, 0x12])];

/// The first bytes of the MAC address of every virtual router (RFC 5798, section 7.3).
pub const PREFIX: [u8; 4] = [0x00, 0x00, 0x5e, 0x00];

/// The source of a frame that goes to all VRRP routers.
pub fn advertiser(frame: &[u8]) -> Option<MacAddr> {
    let (destination, rest) = frame.split_first_chunk()?;
    let source = rest.first_chunk()?;
    GROUPS.contains(&MacAddr(*destination)).then_some(MacAddr(*source))
}
