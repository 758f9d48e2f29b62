//! Datagrams that were forged, changed or truncated, or that belong to other clusters or keys.

use proptest::prelude::*;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_wire::key::{Key, KeyRing};
use rendezvip_wire::seal::{DropReason, GOODBYE, MAX_DATAGRAM, MAX_PAYLOAD, Opener, Sealer};

fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

fn node(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

fn sealer(key: u8, of: &str, sender: &str) -> Sealer {
    Sealer::new(&Key::new([key; 32]), &cluster(of), node(sender), [3; 16])
}

fn opener() -> Opener {
    Opener::new(KeyRing::new(Key::new([7; 32])), cluster("lab"))
}

#[test]
fn other_clusters_are_ignored() {
    let opener = opener();
    let of_other = sealer(7, "prod", "edge-a").seal(1, 1, b"heartbeat");
    assert_eq!(opener.open(&of_other), Err(DropReason::OtherCluster));
    let with_other_key = sealer(8, "lab", "edge-a").seal(1, 1, b"heartbeat");
    assert_eq!(opener.open(&with_other_key), Err(DropReason::UnknownKey(Key::new([8; 32]).id())));
}

#[test]
fn mixed_header_and_body_are_refused() {
    let mut by_a = sealer(7, "lab", "edge-a");
    let mut by_b = sealer(7, "lab", "edge-b");
    let opener = opener();
    let datagrams = [
        by_a.seal(1, 1, b"0123456789"),
        by_a.seal(1, 2, b"0123456789"),
        by_a.seal(2, 3, b"0123456789"),
        by_a.seal(2, GOODBYE, b"0123456789"),
        by_b.seal(1, 1, b"0123456789"),
    ];
    let header = datagrams[0].len() - 26;
    for (n, one) in datagrams.iter().enumerate() {
        for (m, other) in datagrams.iter().enumerate() {
            let mixed = [&one[..header], &other[header..]].concat();
            assert_eq!(opener.open(&mixed).is_ok(), n == m, "header {n}, body {m}");
        }
    }
}

#[test]
fn heartbeat_cannot_become_a_goodbye() {
    let mut datagram = sealer(7, "lab", "edge-a").seal(1, 1, b"");
    datagram[26..34].copy_from_slice(&GOODBYE.to_be_bytes());
    assert_eq!(opener().open(&datagram), Err(DropReason::Forged));
}

/// A datagram that is one byte longer is dropped unread.
#[test]
fn longest_payload_fits() {
    let name = ["a".repeat(63), "b".repeat(63), "c".repeat(63), "d".repeat(61)].join(".");
    let datagram = sealer(7, "lab", &name).seal(1, 1, &vec![9; MAX_PAYLOAD]);
    assert_eq!(datagram.len(), MAX_DATAGRAM);
    assert_eq!(opener().open(&datagram).map(|opened| opened.payload.len()), Ok(MAX_PAYLOAD));
    assert_eq!(opener().open(&[datagram, vec![0]].concat()), Err(DropReason::TooLong));
}

proptest! {
    #[test]
    fn arbitrary_datagrams_are_dropped(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        prop_assert!(opener().open(&bytes).is_err());
    }

    #[test]
    fn datagrams_with_foreign_ends_are_dropped(
        cut in 0_usize..80, bytes in prop::collection::vec(any::<u8>(), 0..400),
    ) {
        let good = sealer(7, "lab", "edge-a").seal(1, 1, b"payload");
        prop_assume!(!bytes.starts_with(&good[cut.min(good.len())..]));
        let bytes = [&good[..cut.min(good.len())], &bytes].concat();
        prop_assert!(opener().open(&bytes).is_err());
    }

    #[test]
    fn changed_datagrams_are_refused(
        payload in prop::collection::vec(any::<u8>(), 0..1400), at: prop::sample::Index, bit in 0_u8..8,
    ) {
        let mut datagram = sealer(7, "lab", "edge-a").seal(1, 1, &payload);
        let at = at.index(datagram.len());
        datagram[at] ^= 1 << bit;
        prop_assert!(opener().open(&datagram).is_err());
    }

    #[test]
    fn key_file_errors_hide_secrets(text in "(rvkey1:)?[0-9a-f:# \\n\u{e9}]{0,160}") {
        if let Err(error) = KeyRing::parse(&text) {
            let shown = format!("{error} {error:?} {}", error.report("gossip.key"));
            for word in text.split_whitespace().filter(|word| word.len() > 8) {
                prop_assert!(!shown.contains(word), "{}", shown);
            }
        }
    }
}

/// A guest that is reverted to a snapshot with its memory repeats its counters with other content.
/// An eavesdropper records both datagrams.
#[test]
fn reverted_guest_reveals_no_key_stream() {
    const TAG: usize = 16;
    let key_stream = |payload: [u8; 32]| -> Vec<u8> {
        let mut restored =
            Sealer::new(&Key::new([1; 32]), &cluster("lab"), node("edge-a"), [3; 16]);
        let datagram = restored.seal(1, 5, &payload);
        let encrypted = &datagram[datagram.len() - TAG - payload.len()..];
        encrypted.iter().zip(payload).map(|(encrypted, plain)| encrypted ^ plain).collect()
    };
    assert_ne!(key_stream([0; 32]), key_stream([1; 32]));
}
