//! Gives the simulated hosts their addresses and seeds, and carries their datagrams of gossip.

use std::net::SocketAddr;

use rendezvip_engine::action::GossipDatagram;
use rendezvip_engine::event::Event;
use rendezvip_manifest::kinds::node::DEFAULT_PORT;
use rendezvip_membership::hosts::Seeds;
use rendezvip_placement::generation::Generation;

use super::{Observation, Occurrence, World};
use crate::Faults;
use crate::addresses::name;

impl World {
    fn gossip_address(&self, node: usize) -> SocketAddr {
        SocketAddr::new(self.commit.address_of(node), DEFAULT_PORT)
    }

    /// In a third of the runs with all faults, every machine is a seed.
    pub(super) fn begin_to_gossip(&mut self, node: usize) {
        self.step(node, Event::OwnAddress(self.gossip_address(node)));
        if self.options.faults == Faults::All && self.options.seed.is_multiple_of(3) {
            let machines = 0..self.machines.len();
            let seeds = Seeds {
                cluster: self.generation.desired.cluster.name.clone(),
                addresses: machines.map(|it| (name(it), self.gossip_address(it))).collect(),
                knows_roster: true,
            };
            self.step(node, Event::Seeds(Box::new(seeds)));
        }
    }

    /// The seats of a roster are the seeds of the node that loads it.
    pub(super) fn seed_from_roster(&mut self, node: usize, roster: &Generation) {
        let seats = roster.desired.nodes.iter();
        let seeds = Seeds {
            cluster: roster.desired.cluster.name.clone(),
            addresses: seats.map(|(name, seat)| (name.clone(), seat.address)).collect(),
            knows_roster: true,
        };
        self.step(node, Event::Seeds(Box::new(seeds)));
    }

    pub(super) fn send_gossip(&mut self, from: usize, datagram: &GossipDatagram) {
        if !self.former_names.is_empty() {
            self.judge_names_in(from, &String::from_utf8_lossy(&datagram.message));
        }
        let Some(&to) = self.indices.get(&datagram.to) else { return };
        self.report.datagrams += 1;
        let GossipDatagram { epoch, counter, message, .. } = datagram.clone();
        let event = Event::Gossip { from: self.commit.name(from), epoch, counter, message };
        for to in self.hosts_named_like(to) {
            self.observe(|| Observation::Gossip { to, event: event.clone() });
            for delay in self.network.carry_gossip(self.now, from, to) {
                self.after(delay, Occurrence::Event { node: to, event: event.clone() });
            }
        }
    }
}
