//! The IP firewalls of the simulated hosts, and the beacons and pings with which a pair sees past
//! them.

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_types::name::InterfaceName;
use rendezvip_wire::frame::{Body, Frame};

use super::{Occurrence, World};
use crate::addresses::interface_name;
use crate::site::Firewall;

impl World {
    /// Sets or removes the firewall of a host.
    pub(super) fn set_firewall(&mut self, node: usize, firewall: Option<Firewall>) {
        if firewall.is_some()
            && self.rival_for_ticket(node).is_some()
            && !self.kernels[node].held.is_empty()
        {
            self.moves.note_tie_of_owners();
        }
        match firewall {
            Some(firewall) => self.firewalls.insert(node, firewall),
            None => self.firewalls.remove(&node),
        };
    }

    /// Whether the firewalls leave the nodes a way to agree on one owner for each `available` VIP.
    /// Only pairs exchange beacons, and only through working ports.
    pub(super) fn can_agree_despite_firewalls(&self) -> bool {
        let is_pair = self.commit.declared.len() == 2;
        let do_beacons_pass = is_pair && !self.has_dead_service_port();
        self.firewalls.values().all(|firewall| do_beacons_pass && *firewall == Firewall::Heartbeats)
    }

    /// A daemon sends beacons and pings.
    pub(super) fn send_beacons(&mut self, from: usize, frames: Vec<(InterfaceName, Vec<u8>)>) {
        if !self.passes_beacons(from) {
            return;
        }
        // A switch keeps the order of one sender's frames.
        let mut delay = Duration::ZERO;
        for (interface, bytes) in frames {
            let segment = usize::from(interface != *interface_name(0));
            for to in (0..self.machines.len()).filter(|to| *to != from) {
                if !self.has_link(from, segment) || !self.has_link(to, segment) {
                    continue;
                }
                let (Some(drawn), _) = self.network.carry(self.now, from, to) else { continue };
                delay = delay.max(drawn);
                if let Ok(ping) = Frame::parse(&bytes) {
                    self.answer_ping(to, from, segment, &ping, delay);
                } else if self.passes_beacons(to) {
                    let event = Event::Frame { interface: interface.clone(), bytes: bytes.clone() };
                    self.after(delay, Occurrence::Event { node: to, event });
                }
            }
        }
    }

    fn passes_beacons(&self, node: usize) -> bool {
        self.firewalls.get(&node) != Some(&Firewall::HeartbeatsAndBeacons)
    }

    /// The sender's packet socket gets the reply before the sender's own firewall could drop it.
    fn answer_ping(
        &mut self,
        host: usize,
        sender: usize,
        segment: usize,
        ping: &Frame,
        delay: Duration,
    ) {
        let Body::Echo(request) = ping.body else { return };
        let machine = &self.machines[host];
        if ping.destination != self.neighbours.mac_of(host, segment)
            || machine.engine.is_none()
            || machine.frozen_since.is_some()
            || self.firewalls.get(&host) == Some(&Firewall::AllIp)
        {
            return;
        }
        let (Some(back), _) = self.network.carry(self.now, host, sender) else { return };
        let reply = Frame {
            destination: ping.source,
            source: ping.destination,
            body: Body::Echo(request.reply()),
        };
        self.after(delay + back, Occurrence::Frame { host: sender, segment, frame: reply.into() });
    }
}
