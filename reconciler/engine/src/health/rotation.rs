//! Chooses the next neighbour to probe when a node tests its own switch port.
//!
//! Any one reply proves the port, and switches limit ARP. So the neighbours get one request each in
//! turn, and one that replies gets the next request too.

use std::collections::VecDeque;
use std::net::IpAddr;

use super::links::Links;
use rendezvip_announce::frames::{Exchange, request};
use rendezvip_types::name::InterfaceName;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;

/// Maximum number of neighbours in the list.
const MAX_NEIGHBOURS: usize = 8;

/// A gateway, or a host that has asked for a VIP.
#[derive(Debug, PartialEq)]
pub(super) struct Neighbour {
    pub interface: InterfaceName,
    pub address: IpAddr,
    /// Without a MAC address, requests go to all hosts.
    pub mac: Option<MacAddr>,
    /// This node's address in the neighbour's subnet.
    pub source: IpAddr,
}

#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// The first neighbour gets the next request.
    neighbours: VecDeque<Neighbour>,
}

impl Rotation {
    pub(crate) fn len(&self) -> usize {
        self.neighbours.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.neighbours.is_empty()
    }

    /// Adds the first neighbours of `best_first`, before the known ones. Known neighbours stay
    /// while there is room, because a node that stops serving forgets the users of its VIPs.
    pub(crate) fn set(&mut self, best_first: impl IntoIterator<Item = Neighbour>) {
        let mut best = Vec::new();
        for neighbour in best_first {
            if best.len() < MAX_NEIGHBOURS && !best.contains(&neighbour) {
                best.push(neighbour);
            }
        }
        let mut room = MAX_NEIGHBOURS - best.len();
        for known in std::mem::take(&mut self.neighbours) {
            if best.contains(&known) {
                self.neighbours.push_back(known);
            } else if room > 0 {
                room -= 1;
                self.neighbours.push_back(known);
            }
        }
        for neighbour in best.into_iter().rev() {
            if !self.neighbours.contains(&neighbour) {
                self.neighbours.push_front(neighbour);
            }
        }
    }

    /// Gives a neighbour the next request, and adds it if it is new.
    pub(crate) fn put_first(&mut self, neighbour: Neighbour) {
        self.neighbours.retain(|known| known.address != neighbour.address);
        self.neighbours.push_front(neighbour);
        self.neighbours.truncate(MAX_NEIGHBOURS);
    }

    /// The request for the neighbour whose turn it is.
    pub(crate) fn next_request(&mut self, links: &Links) -> Option<(InterfaceName, Frame)> {
        let neighbour = self.neighbours.pop_front()?;
        self.neighbours.push_back(neighbour);
        let neighbour = self.neighbours.back()?;
        let port = links.interfaces().get(&neighbour.interface).filter(|port| port.usable)?;
        let frame = request(neighbour.source, neighbour.address, neighbour.mac, port)?;
        Some((neighbour.interface.clone(), frame))
    }

    /// Returns whether this is a neighbour's reply. That neighbour also gets the next request.
    pub(crate) fn receive(&mut self, interface: &InterfaceName, exchange: &Exchange) -> bool {
        let position = self.neighbours.iter().position(|neighbour| {
            !exchange.is_request
                && neighbour.interface == *interface
                && neighbour.address == exchange.sender
                && neighbour.source == exchange.target
        });
        let Some(position) = position else { return false };
        self.neighbours.rotate_left(position);
        true
    }
}
