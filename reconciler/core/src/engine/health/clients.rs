//! Probes recent clients of the VIPs while a peer is missing and no gateway replies. One reply
//! proves that this node's switch port forwards in both directions.
//!
//! The owner of a VIP tells its peers who uses it, so all nodes probe the same clients.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use super::gateways::{MAX_INTERVAL, MIN_INTERVAL, REPLY_LIFETIME, Reach};
use super::links::Links;
use crate::announce::frames::{Exchange, request};
use crate::name::InterfaceName;
use crate::time::Instant;
use crate::wire::ethernet::MacAddr;
use crate::wire::frame::Frame;

/// Maximum number of clients that are probed in turn.
const MAX_CLIENTS: usize = 8;

/// A neighbour that has asked for a VIP.
#[derive(Debug, PartialEq)]
pub(super) struct Client {
    pub interface: InterfaceName,
    pub address: IpAddr,
    pub mac: MacAddr,
    /// This node's address in the client's subnet.
    pub source: IpAddr,
}

/// A series of requests, each to one client.
#[derive(Debug)]
pub(super) struct ClientProbes {
    /// The first client gets the next request.
    clients: VecDeque<Client>,
    began: Instant,
    next_request: Instant,
    replied_at: Option<Instant>,
}

impl ClientProbes {
    /// Begins a series. The gateways get the time to reply first.
    pub fn new(now: Instant) -> Self {
        Self {
            clients: VecDeque::new(),
            began: now,
            next_request: now + MIN_INTERVAL / 2,
            replied_at: None,
        }
    }

    pub const fn next_deadline(&self) -> Instant {
        self.next_request
    }

    pub fn age(&self, now: Instant) -> Duration {
        now.since(self.began)
    }

    /// Replaces the clients by the first ones of `latest_first`. Known clients keep their turn, and
    /// new ones come before them.
    pub fn set_clients(&mut self, latest_first: impl Iterator<Item = Client>) {
        let mut latest = Vec::new();
        for client in latest_first {
            if latest.len() < MAX_CLIENTS && !latest.contains(&client) {
                latest.push(client);
            }
        }
        self.clients.retain(|client| latest.contains(client));
        for client in latest.into_iter().rev() {
            if !self.clients.contains(&client) {
                self.clients.push_front(client);
            }
        }
    }

    /// Returns the request that is due, and schedules the next one.
    pub fn probe(&mut self, now: Instant, links: &Links) -> Option<(InterfaceName, Frame)> {
        self.next_request = now + self.age(now).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let client = self.clients.pop_front()?;
        self.clients.push_back(client);
        let client = self.clients.back()?;
        let port = links.interfaces().get(&client.interface).filter(|port| port.usable)?;
        let frame = request(client.source, client.address, Some(client.mac), port)?;
        Some((client.interface.clone(), frame))
    }

    /// Sends no request for a while, because a neighbour has just replied and switches limit ARP.
    pub fn postpone(&mut self, now: Instant) {
        self.next_request = now + MAX_INTERVAL;
    }

    /// Notes a frame if it is a client's reply. That client also gets the next request.
    pub fn receive(&mut self, now: Instant, interface: &InterfaceName, frame: &Frame) {
        let Some(Exchange { sender, target, is_request: false, .. }) = Exchange::of(frame) else {
            return;
        };
        let position = self.clients.iter().position(|client| {
            client.interface == *interface && client.address == sender && client.source == target
        });
        if let Some(position) = position {
            self.clients.rotate_left(position);
            self.replied_at = Some(now);
            self.postpone(now);
        }
    }

    /// Whether a client has replied lately.
    pub fn reach(&self, now: Instant) -> Reach {
        if self.replied_at.is_some_and(|at| now < at + REPLY_LIFETIME) {
            Reach::Replies
        } else if self.clients.is_empty() {
            Reach::NoTarget
        } else {
            Reach::Silent
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::announce::responder::answer;
    use crate::engine::event::LocalInterface;
    use crate::engine::fixture::{at, eth0, interfaces};

    fn client(number: u8) -> Client {
        Client {
            interface: eth0(),
            address: [10, 99, 0, number].into(),
            mac: MacAddr([2, 0, 0, 0, 9, number]),
            source: [10, 99, 0, 10].into(),
        }
    }

    #[test]
    fn probes_pass_over_absent_clients() {
        let mut links = Links::default();
        links.update(at(0), interfaces(true), Duration::ZERO);
        let mut probes = ClientProbes::new(at(0));
        let present = LocalInterface::with_mac(client(3).mac);
        for expected in [1, 2, 3, 3] {
            let now = probes.next_deadline();
            probes.set_clients([1, 1, 2, 3, 4].map(client).into_iter());
            let (_, request) = probes.probe(now, &links).unwrap();
            assert_eq!(request.destination, client(expected).mac);
            if request.destination == present.mac {
                probes.receive(now, &eth0(), &answer(&request, &present, |_| true).unwrap());
            }
            assert_eq!(probes.reach(now) == Reach::Replies, expected == 3);
        }
    }
}
