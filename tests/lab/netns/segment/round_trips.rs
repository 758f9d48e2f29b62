//! The echo requests with which `doctor` measures round trips. An ordinary user may send them only
//! in a lab.

use rendezvip_agent::doctor::probe;
use rendezvip_stage::segment::Segment;

use crate::in_an_idle_lab;

#[test]
fn unreachable_peer_does_not_block_others() {
    in_an_idle_lab(|| {
        let segment = Segment::new(&["edge-a"], false).unwrap();
        // The kernel refuses to send to a broadcast address without SO_BROADCAST.
        let peers = [("nobody", "255.255.255.255"), ("me", "127.0.0.1")]
            .map(|(name, address)| (name.parse().unwrap(), address.parse().unwrap()));
        let round_trips = segment.node("edge-a").host().run(move || probe::ask(&peers)).unwrap();
        let counts: Vec<_> = round_trips.iter().map(|trip| (trip.samples, trip.lost)).collect();
        assert_eq!(counts, [(0, 20), (20, 0)]);
    });
}
