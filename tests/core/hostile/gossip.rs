//! Gossip from a host that has the key and is broken.

use std::time::Duration;

use proptest::prelude::*;
use rendezvip_membership::discovery::{Carrier, Discovery, Envelope, MAX_HOSTS, OwnState};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_types::time::Instant;
use rendezvip_wire::gossip;
use rendezvip_wire::key::Key;
use rendezvip_wire::seal::Sealer;

fn own() -> OwnState {
    let address = "10.99.0.10:7847".parse().unwrap();
    OwnState { epoch: 1, address, is_blank: false, has_lease: false, heartbeat: Duration::ZERO }
}

/// A host and its greeting to `contact`.
fn greeter(name: &str, contact: &str) -> (Discovery, Vec<u8>) {
    let mut host = Discovery::new(name.parse().unwrap());
    host.set_contacts([(contact.parse().unwrap(), own().address)].into());
    let greeting = host.tick(Instant::ZERO, own()).remove(0).message;
    (host, greeting)
}

/// Returns the replies.
fn deliver(host: &mut Discovery, from: &str, message: &[u8]) -> Vec<Vec<u8>> {
    let from = &from.parse().unwrap();
    let envelope = Envelope { from, epoch: 1, counter: 1, carrier: Carrier::Datagram };
    host.receive(Instant::ZERO, envelope, [message]);
    host.tick(Instant::ZERO, own()).into_iter().map(|letter| letter.message).collect()
}

#[test]
fn list_of_hosts_is_bounded() {
    let (mut host, _) = greeter("a", "n0");
    for number in 0..MAX_HOSTS + 50 {
        let name = format!("n{number}");
        deliver(&mut host, &name, &greeter(&name, "a").1);
    }
    assert_eq!(host.hosts().len(), MAX_HOSTS + 1);
}

#[test]
fn greeting_counts_once_and_for_its_sender() {
    let (mut host, _) = greeter("a", "b");
    let (_, greeting) = greeter("b", "a");
    let replies = ["c", "b", "b"].map(|from| deliver(&mut host, from, &greeting).len());
    assert_eq!(replies, [0, 1, 0]);
}

/// Both kinds of datagram count from one.
#[test]
fn gossip_and_heartbeat_share_no_key_stream() {
    let key_stream = |payload: &[u8]| -> Vec<u8> {
        let (cluster, sender) = ("lab".parse().unwrap(), "a".parse().unwrap());
        let sealed = Sealer::new(&Key::new([7; 32]), &cluster, sender, [3; 16]).seal(1, 1, payload);
        let body = &sealed[sealed.len() - 16 - payload.len()..];
        body.iter().zip(payload).map(|(sealed, plain)| sealed ^ plain).take(16).collect()
    };
    let heartbeat = Heartbeat::default().to_bytes();
    assert_ne!(key_stream(&heartbeat), key_stream(&gossip::payload(&heartbeat)));
}

#[test]
fn gossip_is_never_a_heartbeat() {
    let heartbeat = Heartbeat { lease: u32::MAX, ..Heartbeat::default() }.to_bytes();
    for cut in 0..heartbeat.len() {
        assert_eq!(Heartbeat::from_bytes(&gossip::payload(&heartbeat[cut..])), None);
    }
}

proptest! {
    #[test]
    fn damaged_gossip_causes_no_panic(
        at in 0_usize..100, byte in any::<u8>(), tail in prop::collection::vec(any::<u8>(), 0..40),
    ) {
        let (mut host, greeting) = greeter("a", "b");
        let (mut peer, _) = greeter("b", "a");
        deliver(&mut peer, "c", &greeter("c", "b").1);
        let mut reply = deliver(&mut peer, "a", &greeting).remove(0);
        let at = at % reply.len();
        reply[at] = byte;
        reply.extend(tail);
        deliver(&mut host, "b", &reply);
        for second in 1..12 {
            for letter in host.tick(Instant::ZERO + Duration::from_secs(second), own()) {
                prop_assert!(letter.message.len() <= gossip::MAX_MESSAGE);
            }
        }
    }
}
