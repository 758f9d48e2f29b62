//! Datagrams: none opens without the key, a sealed payload comes back whole, and a changed datagram
//! is refused.
#![no_main]

use libfuzzer_sys::fuzz_target;
use rendezvip_core::name::{ClusterName, NodeName};
use rendezvip_core::wire::key::{Key, KeyRing};
use rendezvip_core::wire::seal::{MAX_PAYLOAD, Opener, Sealer};

fuzz_target!(|bytes: &[u8]| {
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
