//! Frames from the packet socket: every reply parses, and one claim causes one defence.
#![no_main]

use libfuzzer_sys::fuzz_target;
use rendezvip_announce::conflict::{Claim, Conflicts};
use rendezvip_announce::frames::LocalInterface;
use rendezvip_announce::responder::answer;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;

fuzz_target!(|bytes: &[u8]| {
    let Ok(frame) = Frame::parse(bytes) else { return };
    let port = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 0x0a]));
    if let Some(reply) = answer(&frame, &port, |_| true) {
        assert_eq!(Frame::parse(&reply.to_bytes()), Ok(reply));
    }
    let iface = InterfaceName::new("eth0").expect("a name");
    let mut conflicts = Conflicts::new();
    if let Some(claim) = Claim::of(&iface, &frame) {
        assert_eq!(conflicts.received(Instant::ZERO, &claim, true, false).len(), 2);
        assert_eq!(conflicts.received(Instant::ZERO, &claim, true, false).len(), 0);
    }
});
