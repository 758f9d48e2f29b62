//! Runs the gossip by which hosts find each other (`membership::discovery`) on this node.
//!
//! This file supplies the hosts to contact: the declared nodes, and the *seeds*, which are further
//! hosts that the agent names. It also chooses whether each message is piggybacked on a heartbeat
//! or gets a datagram of its own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::action::GossipDatagram;
use rendezvip_manifest::desired::Desired;
use rendezvip_membership::discovery::{Discovery, Envelope, Letter, OwnState};
use rendezvip_membership::hosts::Seeds;
use rendezvip_membership::protocol::{Outgoing, Protocol};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

/// A longer message gets its own datagram, so that news of many hosts do not fragment heartbeats.
const MAX_PIGGYBACK_BYTES: usize = 256;
/// The interval of heartbeats to a seed that seems to run a second cluster.
const CALL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Gossip {
    discovery: Discovery,
    declared: BTreeMap<NodeName, SocketAddr>,
    seeds: BTreeMap<NodeName, SocketAddr>,
    knows_roster: bool,
    /// This host's address, if neither the seeds nor the manifests have one.
    found_address: Option<SocketAddr>,
    /// The counter of the last datagram.
    counter: u64,
    /// The earliest time of the next heartbeats to a second cluster.
    next_call: Instant,
}

impl Gossip {
    pub(crate) fn new(me: NodeName) -> Self {
        Self {
            discovery: Discovery::new(me),
            declared: BTreeMap::new(),
            seeds: BTreeMap::new(),
            knows_roster: false,
            found_address: None,
            counter: 0,
            next_call: Instant::ZERO,
        }
    }

    pub(crate) const fn discovery(&self) -> &Discovery {
        &self.discovery
    }

    pub(crate) fn has_seeds(&self) -> bool {
        !self.seeds.is_empty()
    }

    pub(crate) fn set_declared(&mut self, desired: &Desired) {
        self.declared =
            desired.nodes.iter().map(|(name, node)| (name.clone(), node.address)).collect();
        self.update_contacts();
    }

    pub(crate) fn set_seeds(&mut self, seeds: Seeds) {
        self.seeds = seeds.addresses;
        self.knows_roster = seeds.knows_roster;
        self.update_contacts();
    }

    fn update_contacts(&mut self) {
        let mut contacts = self.declared.clone();
        contacts.extend(self.seeds.clone());
        self.discovery.set_contacts(contacts);
    }

    pub(crate) const fn set_found_address(&mut self, address: SocketAddr) {
        self.found_address = Some(address);
    }

    pub(crate) fn receive<'m>(
        &mut self,
        now: Instant,
        envelope: Envelope<'_>,
        messages: impl IntoIterator<Item = &'m [u8]>,
    ) {
        self.discovery.receive(now, envelope, messages);
    }

    /// Queues the due messages that ride on heartbeats, and returns the others.
    pub(crate) fn send(&mut self, now: Instant, protocol: &mut Protocol) -> Vec<GossipDatagram> {
        let Some(own) = self.own_state(protocol) else { return Vec::new() };
        let heard = || protocol.peers_heard(now).map(|(name, _)| name);
        if !heard().eq(self.discovery.heard()) {
            self.discovery.set_heard(now, heard().cloned().collect());
        }
        let mut datagrams = Vec::new();
        for letter in self.discovery.tick(now, own) {
            let Letter { to, address, message } = letter;
            let is_in_contact = protocol.does_hear(now, &to, protocol.me()) == Some(true);
            if is_in_contact && message.len() <= MAX_PIGGYBACK_BYTES {
                protocol.sender_mut().carry_gossip(&to, Kind::Hosts.message(&message));
            } else {
                self.counter += 1;
                let counter = self.counter;
                datagrams.push(GossipDatagram { to, address, epoch: own.epoch, counter, message });
            }
        }
        datagrams
    }

    /// `None` until this host knows its address.
    fn own_state(&self, protocol: &Protocol) -> Option<OwnState> {
        let me = protocol.me();
        let named = self.seeds.get(me).or_else(|| self.declared.get(me));
        let knows_cluster = self.knows_roster || protocol.newest_configuration().is_some();
        Some(OwnState {
            epoch: protocol.epoch(),
            address: named.copied().or(self.found_address)?,
            is_blank: self.has_seeds() && !knows_cluster,
            has_lease: self.has_seeds() && protocol.lease().is_some(),
            heartbeat: protocol.timing().heartbeat,
        })
    }

    /// Heartbeats for the seeds that have a lease and are no peers. Without these, two clusters that
    /// have removed each other's nodes would never reunite.
    pub(crate) fn call_second_cluster(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
    ) -> Vec<Outgoing> {
        let mut calls = Vec::new();
        if now < self.next_call || protocol.lease().is_none() {
            return calls;
        }
        self.next_call = now + CALL_INTERVAL;
        for name in self.discovery.leased() {
            if self.seeds.contains_key(name) && protocol.peer_names().all(|peer| peer != name) {
                calls.push(protocol.call_stranger(now, name.clone()));
            }
        }
        calls
    }
}
