//! IPv6 packets: a message that parses can be written and parses to the same value. The target
//! corrects the checksum first, which a fuzzer does not guess.
#![no_main]

use libfuzzer_sys::fuzz_target;
use rendezvip_wire::ndp::{DropReason, Repr};

fuzz_target!(|bytes: &[u8]| {
    let mut packet = bytes.to_vec();
    let mut parsed = Repr::parse(&packet);
    if parsed == Err(DropReason::Checksum) {
        packet[42..44].fill(0);
        let end = 40 + usize::from(u16::from_be_bytes([packet[4], packet[5]]));
        let mut sum: u64 = u64::from(u16::from_be_bytes([packet[4], packet[5]])) + 58;
        for pair in packet[8..end].chunks(2) {
            sum += u64::from(pair[0]) << 8 | pair.get(1).copied().map_or(0, u64::from);
        }
        while sum > 0xffff {
            sum = (sum & 0xffff) + (sum >> 16);
        }
        packet[42..44].copy_from_slice(&(!(sum as u16)).to_be_bytes());
        parsed = Repr::parse(&packet);
        assert_ne!(parsed, Err(DropReason::Checksum), "two ways to sum disagree");
    }
    if let Ok(repr) = parsed {
        let mut emitted = vec![0xa5; repr.size()];
        repr.emit(&mut emitted);
        assert_eq!(Repr::parse(&emitted), Ok(repr));
        assert!(!repr.to_string().is_empty());
    }
});
