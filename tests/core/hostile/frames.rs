//! Frames of foreign hosts: each is dropped, or handled within the limits on replies and defences.

use std::net::IpAddr;

use proptest::prelude::*;
use rendezvip_announce::conflict::{Claim, Conflicts, Reaction};
use rendezvip_announce::frames::LocalInterface;
use rendezvip_announce::responder::answer;
use rendezvip_announce::users::Users;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_wire::echo;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};

fn port() -> LocalInterface {
    let own: [IpAddr; 2] = ["10.99.0.10".parse().unwrap(), "fe80::a".parse().unwrap()];
    LocalInterface { own: own.to_vec(), ..LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 0x0a])) }
}

/// The frames of `tests/vectors/frames.txt`.
fn vectors() -> Vec<Vec<u8>> {
    include_str!("../../vectors/frames.txt")
        .lines()
        .filter(|line| line.len() > 80 && line.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .map(|hex| {
            (0..hex.len() / 2)
                .map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap())
                .collect()
        })
        .collect()
}

/// The replies of routers to the check of a new owner.
fn echoes() -> Vec<Vec<u8>> {
    let reply = |(vip, router): (&str, &str)| {
        let echo =
            echo::Repr::request(vip.parse().unwrap(), router.parse().unwrap()).unwrap().reply();
        Frame { destination: port().mac, source: MacAddr([2; 6]), body: Body::Echo(echo) }
            .to_bytes()
    };
    [("10.99.0.100", "10.99.0.1"), ("fd99::100", "fe80::1")].map(reply).into()
}

/// A genuine frame of which some bytes were changed, and the end cut off.
fn mutants() -> impl Strategy<Value = Vec<u8>> {
    let changes = prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4);
    (
        prop::sample::select([vectors(), echoes()].concat()),
        changes,
        any::<prop::sample::Index>(),
        any::<bool>(),
    )
        .prop_map(|(mut frame, changes, cut, cuts)| {
            for (at, value) in changes {
                let at = at.index(frame.len());
                frame[at] = value;
            }
            if cuts {
                frame.truncate(cut.index(frame.len()));
            }
            frame
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// Small bytes are the tags of both address families.
    #[test]
    fn lists_of_users_are_safe(bytes in prop::collection::vec(prop_oneof![0..2_u8, any::<u8>()], 0..300)) {
        for ((vip, _), mac) in Users::default().receive(Instant::ZERO, &bytes, |vip| vip.address().is_ipv4()) {
            prop_assert!(vip.address().is_ipv4() && mac.is_unicast());
        }
    }

    /// A mutant that parses can be emitted and answered.
    #[test]
    fn mutated_frames_are_safe(bytes in mutants()) {
        if let Ok(frame) = Frame::parse(&bytes) {
            prop_assert_eq!(Frame::parse(&frame.to_bytes()), Ok(frame));
            prop_assert!(!frame.to_string().contains('\n'));
            if let Some(reply) = answer(&frame, &port(), |_| true) {
                prop_assert_eq!(reply.source, port().mac);
                prop_assert_eq!(Frame::parse(&reply.to_bytes()), Ok(reply));
            }
        }
    }

    /// Whatever a foreign host claims, a VIP is defended at most once in ten seconds.
    #[test]
    fn defence_rate_is_bounded(
        claims in prop::collection::vec((mutants(), 0_u64..3_000_000), 1..60),
    ) {
        let iface = InterfaceName::new("eth0").unwrap();
        let mut conflicts = Conflicts::new();
        let mut defences: Vec<(u64, Reaction)> = Vec::new();
        let mut now = 0;
        for (bytes, later) in claims {
            now += later;
            let at = Instant::from_micros(now);
            let mut verdicts = conflicts.poll(at);
            let claim = Frame::parse(&bytes).ok().and_then(|frame| Claim::of(&iface, &frame));
            verdicts.extend(claim.iter().flat_map(|claim| conflicts.received(at, claim, true, false)));
            for verdict in verdicts.into_iter().filter(|verdict| matches!(verdict, Reaction::Defend { .. })) {
                let last = defences.iter().rev().find(|(_, other)| *other == verdict);
                prop_assert!(last.is_none_or(|(last, _)| now - last >= 10_000_000), "{verdict:?} at {now}");
                defences.push((now, verdict));
            }
        }
    }
}
