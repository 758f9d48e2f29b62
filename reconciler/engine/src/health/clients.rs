//! Probes recent clients of the VIPs while a peer is missing and no gateway replies. One reply
//! proves that this node's switch port forwards in both directions.
//!
//! The owner of a VIP tells its peers who uses it, so all nodes probe the same clients.

use std::time::Duration;

use super::gateways::{MAX_INTERVAL, MIN_INTERVAL, REPLY_LIFETIME, Reach};
use super::links::Links;
use super::rotation::{Neighbour, Rotation};
use rendezvip_announce::frames::Exchange;
use rendezvip_announce::users::Users;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::interface_for;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_wire::frame::Frame;

/// A series of requests, each to one client.
#[derive(Debug)]
pub(super) struct ClientProbes {
    clients: Rotation,
    began: Instant,
    next_request: Instant,
    replied_at: Option<Instant>,
}

impl ClientProbes {
    /// Begins a series. The gateways get the time to reply first.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            clients: Rotation::default(),
            began: now,
            next_request: now + MIN_INTERVAL / 2,
            replied_at: None,
        }
    }

    pub(crate) const fn next_deadline(&self) -> Instant {
        self.next_request
    }

    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.since(self.began)
    }

    pub(crate) fn set_clients(&mut self, latest_first: impl Iterator<Item = Neighbour>) {
        self.clients.set(latest_first);
    }

    /// Returns the request that is due, and schedules the next one.
    pub(crate) fn probe(&mut self, now: Instant, links: &Links) -> Option<(InterfaceName, Frame)> {
        self.next_request = now + self.age(now).clamp(MIN_INTERVAL, MAX_INTERVAL);
        self.clients.next_request(links)
    }

    /// Sends no request for a while, because a neighbour has just replied and switches limit ARP.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.next_request = now + MAX_INTERVAL;
    }

    /// Notes a frame if it is a client's reply. That client also gets the next request.
    pub(crate) fn receive(&mut self, now: Instant, interface: &InterfaceName, frame: &Frame) {
        if Exchange::of(frame).is_some_and(|exchange| self.clients.receive(interface, &exchange)) {
            self.replied_at = Some(now);
            self.postpone(now);
        }
    }

    /// Whether a client has replied lately.
    pub(crate) fn reach(&self, now: Instant) -> Reach {
        if self.replied_at.is_some_and(|at| now < at + REPLY_LIFETIME) {
            Reach::Replies
        } else if self.clients.is_empty() {
            Reach::NoTarget
        } else {
            Reach::Silent
        }
    }
}

/// The users of VIPs on some interfaces, the most recent one first.
pub(super) fn recent_clients(
    generation: &Generation,
    links: &Links,
    users: &Users,
    is_wanted: impl Fn(&InterfaceName) -> bool,
) -> Vec<Neighbour> {
    const MAX_SEARCHED: usize = 256;
    let host = links.to_eligibility();
    let mut clients = Vec::new();
    for ((vip, address), mac) in users.latest_first().take(MAX_SEARCHED) {
        if let Some(pool) = generation.pool_of(vip)
            && let Some(interface) = interface_for(pool, &host, vip)
            && is_wanted(interface)
            && let Some(port) = links.interfaces().get(interface)
            && let Some(source) = port.own_beside(address)
        {
            clients.push(Neighbour {
                interface: interface.clone(),
                address,
                mac: Some(mac),
                source,
            });
        }
    }
    clients
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::LocalInterface;
    use crate::fixture::{at, eth0, interfaces};
    use rendezvip_announce::responder::answer;
    use rendezvip_wire::ethernet::MacAddr;

    fn client(number: u8) -> Neighbour {
        Neighbour {
            interface: eth0(),
            address: [10, 99, 0, number].into(),
            mac: Some(MacAddr([2, 0, 0, 0, 9, number])),
            source: [10, 99, 0, 10].into(),
        }
    }

    #[test]
    fn probes_pass_over_absent_clients() {
        let mut links = Links::default();
        links.update(at(0), interfaces(true), Duration::ZERO);
        let mut probes = ClientProbes::new(at(0));
        let present = LocalInterface::with_mac(client(3).mac.unwrap());
        for expected in [1, 2, 3, 3] {
            let now = probes.next_deadline();
            probes.set_clients([1, 1, 2, 3, 4].map(client).into_iter());
            let (_, request) = probes.probe(now, &links).unwrap();
            assert_eq!(Some(request.destination), client(expected).mac);
            if request.destination == present.mac {
                probes.receive(now, &eth0(), &answer(&request, &present, |_| true).unwrap());
            }
            assert_eq!(probes.reach(now) == Reach::Replies, expected == 3);
        }
    }
}
