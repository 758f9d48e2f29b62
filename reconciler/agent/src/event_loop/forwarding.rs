//! Connects the forwarding watch (`host::forwarding_watch`) with the engine and the heartbeats.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::greetings::sample_vips;
use super::{ConnectionTables, EventLoop, Host, sharing};
use crate::host::connections::forwarding_watch::{Input, Scope, TestFrame};
use crate::host::connections::table::CountedPeer;
use crate::host::connections::table::probes::test_port;
use rendezvip_engine::event::Event;
use rendezvip_manifest::desired::{Attach, Spread};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::Family;
use rendezvip_wire::forwarding::verifier::CountMessage;
use rendezvip_wire::tcp_probe::{PORT, TcpProbe};

/// Maximum number of requests and replies on one heartbeat.
const MAX_PER_HEARTBEAT: usize = 8;

/// The facts that the watch and the tables have been told, and the watch's waiting messages.
#[derive(Default)]
pub(super) struct Forwarding {
    scope: Scope,
    receivers: BTreeSet<NodeName>,
    copied: BTreeSet<Vip>,
    counted: Vec<CountedPeer>,
    are_peers_blocked: bool,
    /// Clients wait for the verdict, so these must not queue behind the history in the mailbox.
    waiting: Vec<CountMessage>,
}

impl Forwarding {
    /// Adds the messages for the peers that a heartbeat reaches.
    pub(crate) fn fill(&mut self, heartbeat: &mut Heartbeat, reaches: impl Fn(&NodeName) -> bool) {
        let leaving = self.waiting.extract_if(.., |message| reaches(&message.to));
        heartbeat.gossip.extend(leaving.take(MAX_PER_HEARTBEAT).map(|message| message.to_bytes()));
    }
}

impl EventLoop {
    /// Queues a message of the watch in place of an older one of its kind.
    pub(super) fn send_count(&mut self, host: &mut Host, message: CountMessage) {
        if self.engine.protocol().has_left(&message.to) {
            return;
        }
        host.forwarding.waiting.retain(|older| {
            older.to != message.to
                || older.subject != message.subject
                || older.received.is_some() != message.received.is_some()
        });
        host.forwarding.waiting.push(message.clone());
        if message.is_urgent {
            self.step(host, Event::HeartbeatWanted(message.to));
        }
    }

    pub(super) fn receive_counts(&self, from: &NodeName, heartbeat: &Heartbeat) {
        if self.engine.has_stranded_connections() {
            return;
        }
        for message in heartbeat.gossip.iter().filter_map(|bytes| CountMessage::parse(bytes)) {
            if message.to == *self.engine.protocol().me() {
                self.forwarding_watch.give(Input::Message(from.clone(), message));
            }
        }
    }

    /// Tells the watch to which peers this node copies packets, and for which VIPs it gets copies.
    pub(super) fn update_receivers(&self, host: &mut Host) {
        let tables = &host.state.connections;
        let mut receivers = BTreeSet::new();
        if !tables.owned.is_empty() {
            receivers.extend(tables.holders.keys().cloned());
            receivers.extend(tables.spread.iter().flat_map(|spreading| spreading.nodes.clone()));
        }
        if tables.copied != host.forwarding.copied {
            host.forwarding.copied.clone_from(&tables.copied);
            self.forwarding_watch.give(Input::Copied(tables.copied.clone()));
        }
        if receivers != host.forwarding.receivers {
            host.forwarding.receivers.clone_from(&receivers);
            self.forwarding_watch.give(Input::Receivers(receivers));
        }
    }

    /// Follows a peer's record. The counters must know a new MAC address at once, or its
    /// copies would seem lost.
    pub(super) fn update_counted_peers(&self, host: &mut Host) {
        let protocol = self.engine.protocol();
        let are_blocked = protocol
            .peer_names()
            .filter_map(|peer| protocol.record_of(peer)?.forwarding.as_ref())
            .any(|findings| findings.has_blocked_path());
        if are_blocked != host.forwarding.are_peers_blocked {
            host.forwarding.are_peers_blocked = are_blocked;
            self.forwarding_watch.give(Input::PeersBlocked(are_blocked));
        }
        let counted = sharing::counted_peers(&self.engine);
        if counted == host.forwarding.counted {
            return;
        }
        host.forwarding.counted = counted;
        if host.state.connections.needs_counts() && !self.engine.is_stopping() {
            self.change_addresses(host, Vec::new(), ConnectionTables::Update);
        }
    }

    /// Tells the watch about changed pools or interfaces.
    pub(super) fn update_forwarding_scope(&self, host: &mut Host) {
        if let Some(scope) = self.forwarding_scope(host)
            && scope != host.forwarding.scope
        {
            host.forwarding.scope = scope.clone();
            self.forwarding_watch.give(Input::Scope(scope));
        }
    }

    fn forwarding_scope(&self, host: &Host) -> Option<Scope> {
        let desired = &self.engine.newest()?.desired;
        let me = desired.nodes.get(self.engine.protocol().me())?;
        let mut node = NodeEligibility::default();
        for (name, interface) in &host.interfaces {
            node.interfaces.insert(name.clone(), interface.subnets.clone());
        }
        let mut scope =
            Scope { nodes: desired.nodes.keys().cloned().collect(), ..Scope::default() };
        for pool in desired.pools.values() {
            let is_forwarded = pool.spread != Spread::None || !pool.linger().is_zero();
            if !is_forwarded || me.weight == 0 || !pool.selects(me) || desired.nodes.len() == 1 {
                continue;
            }
            scope.has_spread |= pool.spread != Spread::None;
            scope.has_services |= pool.is_on_demand();
            for (vip, name) in sample_vips(pool, &node) {
                let Some(link) = host.links.get(name) else { continue };
                scope.has_lost_link |= host.interfaces.get(name).is_some_and(|it| !it.usable);
                let address = vip.address();
                scope.samples.entry(Family::of(address)).or_insert((link.index, address));
                if pool.attach == Attach::None {
                    scope.unattached.insert(link.index);
                }
            }
        }
        Some(scope)
    }

    /// Carries out the request of `rendezvip doctor`.
    pub(super) fn check_forwarding(&self, host: &Host, forget: bool, source: Option<IpAddr>) {
        if forget {
            self.forwarding_watch.give(Input::Forget);
        }
        self.forwarding_watch.give(Input::Probe);
        if let Some(test) = source.and_then(|source| self.test_from(host, source)) {
            self.forwarding_watch.give(test);
        }
    }

    /// The test of the paths to all running peers; `None` if the node forwards no packets of the
    /// source's family.
    fn test_from(&self, host: &Host, source: IpAddr) -> Option<Input> {
        let (interface, destination) = *host.forwarding.scope.samples.get(&Family::of(source))?;
        let snapshot = self.monitor.snapshot();
        let own_mac = snapshot.interfaces.get(&interface)?.mac?;
        let sharing = sharing::collect(&self.engine, snapshot, host);
        let probe =
            TcpProbe { source, source_port: test_port(&sharing.me), destination, port: PORT };
        let mut frames = Vec::new();
        for peer in
            sharing.counted.iter().filter(|peer| !self.engine.protocol().has_left(&peer.name))
        {
            if let Some(mac) = sharing.mac_on(interface, &peer.name) {
                frames.push(TestFrame { to: peer.name.clone(), bytes: probe.frame(own_mac, mac)? });
            }
        }
        Some(Input::Test { source, interface, frames })
    }
}
