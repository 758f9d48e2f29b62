//! Datagrams: none opens without the key, a sealed payload comes back whole, and a changed datagram
//! is refused. No gossip causes a panic or counts as a heartbeat.
#![no_main]

use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use rendezvip_membership::discovery::{Carrier, Discovery, Envelope, OwnState};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_wire::gossip;
use rendezvip_wire::key::{Key, KeyRing};
use rendezvip_wire::seal::{MAX_PAYLOAD, Opener, Sealer};

/// Gives a host one message each second.
fn receive_gossip(bytes: &[u8]) {
    let address = ([0; 4], 0).into();
    let heartbeat = Duration::ZERO;
    let own = OwnState { epoch: 1, address, is_blank: false, has_lease: false, heartbeat };
    let from = &NodeName::new("b").expect("a name");
    let mut host = Discovery::new(NodeName::new("a").expect("a name"));
    host.tick(Instant::ZERO, own);
    for (counter, message) in (1..).zip(bytes.split(|byte| *byte == b'|')) {
        let now = Instant::ZERO + Duration::from_secs(counter);
        let envelope = Envelope { from, epoch: 1, counter, carrier: Carrier::Datagram };
        host.receive(now, envelope, [message]);
        for letter in host.tick(now, own) {
            assert!(letter.message.len() <= gossip::MAX_MESSAGE);
        }
    }
}

fuzz_target!(|bytes: &[u8]| {
    receive_gossip(bytes);
    assert!(Heartbeat::from_bytes(&gossip::payload(bytes)).is_none());
    let (key, cluster) = (Key::new([7; 32]), ClusterName::new("lab").expect("a name"));
    let opener = Opener::new(KeyRing::new(key.clone()), cluster.clone());
    assert!(opener.open(bytes).is_err(), "opened without the key");
    if bytes.len() <= MAX_PAYLOAD {
        let sender = NodeName::new("edge-a").expect("a name");
        let mut datagram = Sealer::new(&key, &cluster, sender, [9; 16]).seal(1, 1, bytes);
        assert_eq!(opener.open(&datagram).expect("sealed by us").payload, bytes);
        // The input chooses a place to change, too.
        let at = bytes.iter().map(|byte| usize::from(*byte)).sum::<usize>() % datagram.len();
        datagram[at] ^= 1;
        assert!(opener.open(&datagram).is_err(), "changed, and opened");
    }
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = KeyRing::parse(text);
    }
});
