//! One entry of `addresses`: a single address, a range or a CIDR.
//!
//! In: its text. Out: a [`Range`] of addresses that can all be VIPs, or a [`Fault`].
//! Not here: conflicts between pools (`cross`). No range is expanded before its size is known.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use super::diagnostic::{Code, quoted};
use rendezvip_types::vip::{NotAVip, Vip, first_refused};

/// Maximum number of VIPs in a repository.
pub const MAX_VIPS: usize = 65_536;

/// Addresses of one family, from the first to the last, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// The first address.
    pub first: IpAddr,
    /// The last address.
    pub last: IpAddr,
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_single() { self.first.fmt(f) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

/// A problem with an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The stable code.
    pub code: Code,
    /// The problem.
    pub message: String,
    /// The remedy.
    pub help: String,
}

fn fault(code: Code, message: String, help: impl Into<String>) -> Fault {
    Fault { code, message, help: help.into() }
}

/// An address as a number of its family.
pub(super) fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => v4.to_bits().into(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

/// The address of the same family `steps` after this one, if there is one.
pub(super) fn step(address: IpAddr, steps: i8) -> Option<IpAddr> {
    let number = number(address).checked_add_signed(steps.into())?;
    match address {
        IpAddr::V4(_) => u32::try_from(number).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        IpAddr::V6(_) => Some(Ipv6Addr::from_bits(number).into()),
    }
}

impl Range {
    /// The number of addresses. Saturates at `u128::MAX` for `::/0`.
    pub fn size(&self) -> u128 {
        (number(self.last) - number(self.first)).saturating_add(1)
    }

    /// Whether it is a single address.
    pub fn is_single(&self) -> bool {
        self.first == self.last
    }

    /// The addresses, without those that `avoid_buggy` skips.
    pub fn vips(&self, avoid_buggy: bool) -> impl Iterator<Item = Vip> + use<> {
        let v4 = self.first.is_ipv4();
        (number(self.first)..=number(self.last)).filter_map(move |bits| {
            let address = if v4 {
                IpAddr::V4(Ipv4Addr::from_bits(u32::try_from(bits).ok()?))
            } else {
                IpAddr::V6(Ipv6Addr::from_bits(bits))
            };
            if avoid_buggy && confuses_buggy_firmware(address) {
                None
            } else {
                Vip::new(address).ok()
            }
        })
    }
}

/// Ascending addresses as runs without a gap: the first and the last of each.
pub(super) fn runs(addresses: &[Vip]) -> Vec<(Vip, Vip)> {
    let mut runs: Vec<(Vip, Vip)> = Vec::new();
    for vip in addresses {
        match runs.last_mut() {
            Some((_, last)) if step(last.address(), 1) == Some(vip.address()) => *last = *vip,
            _ => runs.push((*vip, *vip)),
        }
    }
    runs
}

/// IPv4 addresses that end in .0 or .255. Some old equipment takes them for network or broadcast
/// addresses (MetalLB: `ipConfusesBuggyFirmwares`).
pub fn confuses_buggy_firmware(address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(v4) if matches!(v4.octets()[3], 0 | 255))
}

/// Reads an entry.
pub fn parse(text: &str) -> Result<Range, Fault> {
    let range = parse_any_size(text)?;
    // `avoidBuggyIPs` may still skip addresses, so this bound is loose. `cross` has the exact one.
    if range.size() > 2 * MAX_VIPS as u128 {
        let message = format!("{} has more than {MAX_VIPS} addresses", quoted(text));
        return Err(fault(
            Code::TooManyVips,
            message,
            format!("a repository holds at most {MAX_VIPS} VIPs"),
        ));
    }
    check_unicast(text, range)?;
    Ok(range)
}

/// Reads a range whose addresses need not all be VIPs, such as a /64.
pub(super) fn parse_any_size(text: &str) -> Result<Range, Fault> {
    if let Some(fault) = non_ascii_fault(text) {
        return Err(fault);
    }
    let range = if let Some((address, length)) = text.split_once('/') {
        cidr(text, address, length)?
    } else if let Some((first, last)) = text.split_once('-') {
        // MetalLB allows spaces around the dash too.
        let first = address(first.trim_matches(' '))?;
        let last = address(last.trim_matches(' ')).map_err(|mut fault| {
            if !last.contains(['.', ':']) {
                // The short form of nmap and others: `10.0.0.1-9`.
                let full = match (first, last.trim_matches(' ').parse::<u8>()) {
                    (IpAddr::V4(v4), Ok(octet)) => {
                        let [a, b, c, start] = v4.octets();
                        // `120-5` means 120 to 125.
                        let end = if octet < start {
                            (start - start % 10).saturating_add(octet % 10)
                        } else {
                            octet
                        };
                        Ipv4Addr::new(a, b, c, end.max(start)).into()
                    }
                    _ => first,
                };
                fault.help =
                    format!("write both ends of the range in full, as in `{first}-{full}`");
            }
            fault
        })?;
        if first.is_ipv4() != last.is_ipv4() {
            let message = format!("{} goes from one family to the other", quoted(text));
            return Err(fault(Code::BadRange, message, "write a range for IPv4 and one for IPv6"));
        }
        if first > last {
            let message = format!("{} ends before it begins", quoted(text));
            return Err(fault(Code::BadRange, message, format!("write `{last}-{first}`")));
        }
        Range { first, last }
    } else {
        let address = address(text)?;
        Range { first: address, last: address }
    };
    Ok(range)
}

/// The fault of an entry that was copied from a word processor or a wiki. Their dashes, spaces and
/// quotes look like those of ASCII.
fn non_ascii_fault(text: &str) -> Option<Fault> {
    let is_dash = |character: char| matches!(character, '\u{2010}'..='\u{2015}' | '\u{2212}');
    let character = text.chars().find(|character| !character.is_ascii())?;
    let what = match character {
        character if is_dash(character) => "a typographic dash instead of `-`",
        '\u{2018}'..='\u{201f}' => "a typographic quote",
        character if character.is_whitespace() => "a typographic space",
        _ => "a character that no address has",
    };
    let plain: String = text.replace(is_dash, "-").chars().filter(char::is_ascii).collect();
    let help = if parse(&plain).is_ok() {
        format!("write `{plain}`")
    } else {
        "type the entry again".to_owned()
    };
    Some(fault(
        Code::BadAddress,
        format!("{} has {what} (U+{:04X})", quoted(text), u32::from(character)),
        help,
    ))
}

fn address(text: &str) -> Result<IpAddr, Fault> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let message = format!("{} is not an address", quoted(text));
    let help = if let Some(help) = leading_zeros(text) {
        help
    } else if octets(text).is_some() {
        "each number of an IPv4 address is at most 255".to_owned()
    } else if text.contains('%') {
        "an address of a pool has no zone: leave `%…` out, and name the interface under `interfaces`".to_owned()
    } else if text.starts_with('[') {
        "leave the brackets out".to_owned()
    } else {
        "write an address (10.0.0.1, \"fd00::1\"), a range (10.0.0.1-10.0.0.9) or a CIDR (10.0.0.0/28)".to_owned()
    };
    Err(fault(Code::BadAddress, message, help))
}

/// The four numbers of a text that looks like an IPv4 address.
fn octets(text: &str) -> Option<[u64; 4]> {
    let mut numbers: Vec<u64> = Vec::new();
    for digits in text.split('.') {
        if digits.len() > 10 || digits.starts_with('+') {
            return None;
        }
        numbers.push(digits.parse().ok()?);
    }
    numbers.try_into().ok()
}

/// The remedy for an IPv4 address whose only fault is leading zeros.
pub(super) fn leading_zeros(text: &str) -> Option<String> {
    let better: Ipv4Addr = octets(text)?.map(|octet| octet.to_string()).join(".").parse().ok()?;
    (better.to_string() != text)
        .then(|| format!("leading zeros mean octal to some readers: write `{better}`"))
}

fn cidr(text: &str, base: &str, length: &str) -> Result<Range, Fault> {
    let base = address(base)?;
    let bits = if base.is_ipv4() { 32 } else { 128 };
    let is_digits = !length.is_empty() && length.bytes().all(|b| b.is_ascii_digit());
    let length = match length.parse::<u32>() {
        Ok(number)
            if is_digits && number <= bits && (length == "0" || !length.starts_with('0')) =>
        {
            number
        }
        _ => {
            let message = format!("{} has an invalid prefix length", quoted(text));
            return Err(fault(
                Code::BadAddress,
                message,
                format!("write /0 to /{bits}, without leading zeros"),
            ));
        }
    };
    let host_mask = if base.is_ipv4() {
        u128::from(u32::MAX.checked_shr(length).unwrap_or(0))
    } else {
        u128::MAX.checked_shr(length).unwrap_or(0)
    };
    let make = |bits: u128| match base {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::from_bits(bits as u32)),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::from_bits(bits)),
    };
    let first = make(number(base) & !host_mask);
    if first != base {
        let message =
            format!("{} has host bits: it is not the first address of its network", quoted(text));
        let help =
            format!("write `{first}/{length}` for the network, or `{base}` for the one address");
        return Err(fault(Code::HostBits, message, help));
    }
    Ok(Range { first, last: make(number(base) | host_mask) })
}

fn check_unicast(text: &str, range: Range) -> Result<(), Fault> {
    let Some((address, why)) = first_refused(range.first, range.last) else { return Ok(()) };
    let message = if range.is_single() {
        format!("{} cannot be a VIP: it is {why}", quoted(text))
    } else {
        format!("{} cannot be VIPs: `{address}` is {why}", quoted(text))
    };
    let help = match why {
        NotAVip::Mapped => "write the IPv4 address itself",
        _ => "a VIP is a global or private unicast address of the segment",
    };
    Err(fault(Code::NotUnicast, message, help))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn suggested_range_is_valid() {
        for (short, last) in [("1-9", 9), ("120-5", 125), ("128-5", 128), ("250-9", 255)] {
            let help = parse(&format!("10.0.0.{short}")).unwrap_err().help;
            let suggested = parse(help.split('`').nth(1).unwrap()).unwrap();
            assert_eq!(suggested.last, Ipv4Addr::new(10, 0, 0, last));
        }
    }

    #[test]
    fn addresses_ranges_and_cidrs_parse() {
        for (text, len) in [
            ("10.0.0.1", 1),
            ("10.0.0.1-10.0.0.9", 9),
            ("10.0.0.1 - 10.0.0.1", 1),
            ("10.0.0.0/28", 16),
            ("10.0.0.7/32", 1),
            ("10.1.0.0/16", 65_536),
            ("fd00::/112", 65_536),
            ("fd00::ff-fd00::1:0", 65_282),
            ("FD00::A", 1),
        ] {
            assert_eq!(parse(text).map(|range| range.size()), Ok(len), "{text}");
        }
    }

    #[test]
    fn malformed_entries_have_specific_codes() {
        for (text, code) in [
            ("", Code::BadAddress),
            ("10.0.0.01", Code::BadAddress),
            ("10.0.0.256", Code::BadAddress),
            ("10.0.0", Code::BadAddress),
            ("10.0.0.0/", Code::BadAddress),
            ("10.0.0.0/08", Code::BadAddress),
            ("10.0.0.0/33", Code::BadAddress),
            ("10.0.0.0/+8", Code::BadAddress),
            ("10.0.0.0/24/24", Code::BadAddress),
            ("10.0.0.1-9", Code::BadAddress),
            ("fd00::1%eth0", Code::BadAddress),
            ("[fd00::1]", Code::BadAddress),
            ("10.0.0.1/24", Code::HostBits),
            ("fd00::1/64", Code::HostBits),
            ("10.0.0.9-10.0.0.1", Code::BadRange),
            ("10.0.0.9-fd00::1", Code::BadRange),
            ("::/0", Code::TooManyVips),
            ("0.0.0.0/0", Code::TooManyVips),
            ("10.0.0.0/8", Code::TooManyVips),
            ("127.0.0.1", Code::NotUnicast),
            ("126.255.255.250-127.0.0.5", Code::NotUnicast),
            ("223.255.255.0-224.0.0.1", Code::NotUnicast),
            ("255.255.255.255", Code::NotUnicast),
            ("ff02::1", Code::NotUnicast),
            ("::", Code::NotUnicast),
            ("::1", Code::NotUnicast),
            ("::ffff:10.0.0.1", Code::NotUnicast),
            ("169.254.0.0/24", Code::NotUnicast),
        ] {
            assert_eq!(parse(text).map_err(|fault| fault.code), Err(code), "{text}");
        }
    }

    proptest! {
        /// A range is refused exactly if one of its addresses cannot be a VIP.
        #[test]
        fn range_check_agrees_with_address_check(start: u32, len in 0u32..300, v6: bool, top in 0usize..7) {
            let prefixes = [0u128, 0xffff << 32, 0xfe7f << 112, 0xfebf << 112, 0xfeff << 112, 0xfd00 << 112, 0xffff << 112];
            let (first, last): (IpAddr, IpAddr) = if v6 {
                let base = prefixes[top] + u128::from(start) % 1000;
                (Ipv6Addr::from_bits(base).into(), Ipv6Addr::from_bits(base + u128::from(len)).into())
            } else {
                (Ipv4Addr::from_bits(start).into(), Ipv4Addr::from_bits(start.saturating_add(len)).into())
            };
            let range = Range { first, last };
            let all_fine = range.vips(false).count() as u128 == range.size();
            prop_assert_eq!(check_unicast("x", range).is_ok(), all_fine);
        }

        #[test]
        fn any_text_parses_or_fails(text in "[0-9a-f:./% -]{0,40}") {
            let _ = parse(&text);
        }
    }
}
