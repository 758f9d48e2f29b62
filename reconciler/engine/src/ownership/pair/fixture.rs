//! The facts of a pair, and a segment on which two nodes exchange beacons, for unit tests.

use std::time::Duration;

use super::beacons::Beacons;
use super::facts::PairFacts;
use crate::fixture::{at, eth0, interfaces};
use crate::ownership::fixture::{ME, PEER, TwoNodes};
use rendezvip_types::vip::Vip;
use rendezvip_wire::beacon::{Beacon, Seniority, Served};
use rendezvip_wire::frame::{Body, Frame};

/// A healthy node's report about a VIP that no view has given it.
pub(crate) const TAKEN: Served = Served { failing_checks: 0, is_assigned: false };

/// The facts of a node without a lease, which gets no heartbeats.
pub(crate) fn apart(nodes: &TwoNodes, node: usize, millis: u64) -> PairFacts<'_> {
    PairFacts {
        now: at(millis),
        heartbeat: Duration::from_millis(100),
        newest: Some(&nodes.generation),
        me: &nodes.names[node],
        partner: Some(&nodes.names[1 - node]),
        misses_heartbeats: true,
        has_lease: false,
        has_won: false,
        has_partner_lease: false,
        is_partner_alone: false,
        has_leader: false,
        partner_macs: None,
    }
}

/// The frames that are due on a node which serves these VIPs.
pub(crate) fn poll(beacons: &mut Beacons, facts: &PairFacts<'_>, served: &[Vip]) -> Vec<Vec<u8>> {
    let eth0 = eth0();
    let mut interfaces = interfaces(true);
    let address = facts.newest.unwrap().desired.nodes[facts.me].address.ip();
    interfaces.get_mut(&eth0).unwrap().own = vec![address];
    let list = served.iter().map(|vip| (*vip, TAKEN)).collect();
    let frames = beacons.poll(facts, Seniority::Steady, &interfaces, 0, || [(&eth0, list)].into());
    frames.into_iter().map(|(_, bytes)| bytes).collect()
}

/// The state of both nodes after they have listed these VIPs to each other for this long.
pub(crate) fn exchange(
    nodes: &TwoNodes,
    served: &[Vip],
    millis: u64,
    do_pings_pass: bool,
) -> [Beacons; 2] {
    let mut both: [Beacons; 2] = Default::default();
    for now in (0..=millis).step_by(20) {
        for (from, to) in [(ME, PEER), (PEER, ME)] {
            for bytes in poll(&mut both[from], &apart(nodes, from, now), served) {
                if let Some((mac, beacon)) = Beacon::parse(&bytes) {
                    both[to].receive(&apart(nodes, to, now), &eth0(), mac, beacon);
                } else if do_pings_pass {
                    let ping = Frame::parse(&bytes).unwrap();
                    let Body::Echo(request) = ping.body else { panic!("{ping:?} is no ping") };
                    both[from].receive_frame(&Frame { body: Body::Echo(request.reply()), ..ping });
                }
            }
        }
    }
    both
}
