//! Finds all hosts that run with the cluster's key, members or not, by foca's gossip.
//!
//! No lease and no owner depends on the result: foca declares a host dead on the word of one
//! accuser. Each host greets its *contacts*, which are the declared nodes and the seeds, and learns
//! the other hosts from them.

mod replays;
mod swim;

pub use replays::{Carrier, Envelope};
pub use swim::{Letter, MAX_HOSTS};

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use replays::Replays;
use swim::{Facts, PROBE_HOPS, Swim};

use super::hosts::Host;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The lower limit for a hop, the unit of gossip's times (see `swim`). A hop is one heartbeat, but
/// faster heartbeats do not speed gossip up.
const SHORTEST_HOP: Duration = Duration::from_millis(100);

/// Maximum number of greetings in a round, which is the time between two probes.
const GREETINGS_PER_ROUND: usize = 8;

/// The present state of this host.
#[derive(Debug, Clone, Copy)]
pub struct OwnState {
    /// The epoch of the membership protocol.
    pub epoch: u64,
    /// The address at which other hosts reach this one.
    pub address: SocketAddr,
    /// See [`Host::is_blank`].
    pub is_blank: bool,
    /// See [`Host::has_lease`].
    pub has_lease: bool,
    /// The interval of the heartbeats on which messages may travel.
    pub heartbeat: Duration,
}

#[derive(Debug)]
struct Contact {
    address: SocketAddr,
    greeted_at: Option<Instant>,
    /// The epoch in which the contact last showed that it knows this host.
    knows_me_in: Option<u64>,
}

/// One host's part in the gossip.
#[derive(Debug)]
pub struct Discovery {
    me: NodeName,
    /// `None` until this host knows its address.
    swim: Option<Swim>,
    replays: Replays,
    contacts: BTreeMap<NodeName, Contact>,
    next_round: Instant,
    /// The peers whose heartbeats arrive.
    heard: BTreeSet<NodeName>,
    hosts: BTreeMap<NodeName, Host>,
    are_hosts_stale: bool,
}

impl Discovery {
    /// A host that knows nobody.
    pub fn new(me: NodeName) -> Self {
        Self {
            me,
            swim: None,
            replays: Replays::default(),
            contacts: BTreeMap::new(),
            next_round: Instant::ZERO,
            heard: BTreeSet::new(),
            hosts: BTreeMap::new(),
            are_hosts_stale: false,
        }
    }

    /// This host, all contacts, and all other live hosts.
    pub const fn hosts(&self) -> &BTreeMap<NodeName, Host> {
        &self.hosts
    }

    /// Whether a host is alive, and has refuted every suspicion.
    pub fn confirms(&self, name: &NodeName) -> bool {
        self.swim.iter().flat_map(Swim::unsuspected).any(|host| host.name == *name)
    }

    /// The other live hosts that report a lease.
    pub fn leased(&self) -> impl Iterator<Item = &NodeName> {
        let live = self.swim.iter().flat_map(Swim::live);
        live.filter(|host| host.facts.has_lease).map(|host| &host.name)
    }

    /// Replaces the contacts. The next tick begins to greet the new ones.
    pub fn set_contacts(&mut self, mut addresses: BTreeMap<NodeName, SocketAddr>) {
        addresses.remove(&self.me);
        self.contacts.retain(|name, contact| addresses.get(name) == Some(&contact.address));
        addresses.retain(|name, _| !self.contacts.contains_key(name));
        for (name, address) in addresses {
            self.contacts.insert(name, Contact { address, greeted_at: None, knows_me_in: None });
            self.next_round = Instant::ZERO;
        }
        self.are_hosts_stale = true;
    }

    /// The peers of the last [`Self::set_heard`].
    pub const fn heard(&self) -> &BTreeSet<NodeName> {
        &self.heard
    }

    /// Sets the peers whose heartbeats arrive. They count as alive, whatever gossip says. A peer
    /// that has fallen silent is suspected at once, because probes would take seconds.
    pub fn set_heard(&mut self, now: Instant, heard: BTreeSet<NodeName>) {
        if let Some(swim) = &mut self.swim {
            for silent in self.heard.difference(&heard) {
                swim.suspect(now, silent);
            }
        }
        self.heard = heard;
        self.are_hosts_stale = true;
    }

    /// Handles the messages of one authentic datagram.
    pub fn receive<'m>(
        &mut self,
        now: Instant,
        envelope: Envelope<'_>,
        messages: impl IntoIterator<Item = &'m [u8]>,
    ) {
        let Some(swim) = &mut self.swim else { return };
        let mut messages = messages.into_iter().peekable();
        if messages.peek().is_none() || !self.replays.admit(now, envelope) {
            return;
        }
        for message in messages {
            if let Some(epoch) = swim.receive(now, envelope.from, message)
                && let Some(contact) = self.contacts.get_mut(envelope.from)
            {
                contact.knows_me_in = Some(epoch);
            }
        }
    }

    /// Returns the messages that are due. Call this after each input, and once in each heartbeat.
    pub fn tick(&mut self, now: Instant, own: OwnState) -> Vec<Letter> {
        let OwnState { epoch, address, is_blank, has_lease, heartbeat } = own;
        let facts = Facts { epoch, address, is_blank, has_lease };
        let hop = heartbeat.max(SHORTEST_HOP);
        let swim = self.swim.get_or_insert_with(|| Swim::new(self.me.clone(), facts, hop));
        swim.tick(now, facts, hop);
        if now >= self.next_round {
            self.next_round = now + hop * PROBE_HOPS;
            self.replays.forget_silent(now);
            greet(now, swim, &mut self.contacts);
        }
        let letters = swim.take_letters();
        if swim.take_news() || self.are_hosts_stale {
            self.update_hosts(now);
        }
        letters
    }

    fn update_hosts(&mut self, now: Instant) {
        let Some(swim) = &self.swim else { return };
        let mut hosts = BTreeMap::new();
        for (name, contact) in &self.contacts {
            let is_alive = self.heard.contains(name);
            let host = Host {
                address: contact.address,
                is_alive,
                since: now,
                is_blank: false,
                has_lease: false,
            };
            hosts.insert(name.clone(), host);
        }
        for live in swim.live().chain([swim.me()]) {
            let Facts { address, is_blank, has_lease, .. } = live.facts;
            let host = Host { address, is_alive: true, since: now, is_blank, has_lease };
            hosts.insert(live.name.clone(), host);
        }
        for (name, host) in &mut hosts {
            if let Some(earlier) = self.hosts.get(name)
                && earlier.is_alive == host.is_alive
            {
                host.since = earlier.since;
            }
        }
        self.hosts = hosts;
        self.are_hosts_stale = false;
    }
}

/// Greets, in turns, the contacts that are dead or may not know this host. So a partition heals, and
/// a restarted node soon knows all hosts again.
fn greet(now: Instant, swim: &mut Swim, contacts: &mut BTreeMap<NodeName, Contact>) {
    let epochs: BTreeMap<_, _> = swim.live().map(|host| (&host.name, host.facts.epoch)).collect();
    let mut due: Vec<_> = contacts.iter_mut().collect();
    due.retain(|(name, contact)| {
        epochs.get(*name).is_none_or(|epoch| contact.knows_me_in != Some(*epoch))
    });
    // Each host begins after its own name, so that they do not all greet the same contacts.
    due.sort_by_key(|(name, contact)| (contact.greeted_at, **name < swim.me().name));
    for (name, contact) in due.into_iter().take(GREETINGS_PER_ROUND) {
        contact.greeted_at = Some(now);
        swim.greet(now, name.clone(), contact.address);
    }
}
