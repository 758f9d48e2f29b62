//! Finds the cards that carry VIPs but no heartbeats, and exchanges reports about them with the
//! peers. `service_card` judges each one.
//!
//! A card behind a dead switch port counts as if it had no link.

use std::collections::BTreeSet;

use super::links::Links;
use super::rotation::Neighbour;
use super::service_card::{CardReport, Pace, Sender, ServiceCard, Surroundings};
use crate::cluster::{Cluster, Received};
use crate::timer::earliest;
use rendezvip_announce::frames::Exchange;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::interface_for;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::Kind;
use rendezvip_wire::frame::Frame;

/// Maximum number of watched cards. They may share a switch port, which limits ARP.
const MAX_CARDS: usize = 4;

#[derive(Debug, Default)]
pub(super) struct ServicePorts {
    cards: Vec<ServiceCard>,
    /// The other nodes that may own VIPs.
    peers: BTreeSet<NodeName>,
    /// The generation for which `cards` were chosen. `None` after a change of the interfaces.
    chosen_for: Option<Digest>,
    /// Grows whenever a port dies or recovers.
    version: u64,
}

impl ServicePorts {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        earliest(self.cards.iter().map(ServiceCard::next_deadline))
    }

    pub(crate) fn is_dead(&self, interface: &InterfaceName) -> bool {
        self.cards.iter().any(|card| card.is_dead() && card.interfaces.contains(interface))
    }

    /// Whether the interface is on a watched card on which no frame arrives.
    pub(crate) fn hears_nothing(&self, now: Instant, interface: &InterfaceName) -> bool {
        self.cards.iter().any(|card| card.hears_nothing(now) && card.interfaces.contains(interface))
    }

    /// Whether a peer reaches nobody on a card on which this node does.
    pub(crate) fn is_peer_silent(&self) -> bool {
        self.cards.iter().any(ServiceCard::is_better_than_peers)
    }

    /// The interfaces on which nobody replies, whatever the peers reach.
    pub(crate) fn silent_interfaces(&self, now: Instant) -> impl Iterator<Item = &InterfaceName> {
        self.cards.iter().filter(move |card| card.is_silent(now)).flat_map(|card| &card.interfaces)
    }

    /// The text continues a sentence that begins with this node's name.
    pub(crate) fn note(&self) -> Option<Note> {
        let dead = self.cards.iter().filter(|card| card.is_dead());
        let names: Vec<&InterfaceName> = dead.map(|card| &card.interface).collect();
        if names.is_empty() {
            return None;
        }
        let message = format!(
            "reaches no gateway or client on {}, and takes no VIPs there: check its cable and its \
             switch port",
            some(&names, MAX_CARDS)
        );
        Some(Note::new(Reason::PathDown, message))
    }

    /// The message with this node's reports, if it has any.
    pub(crate) fn message(&self, now: Instant) -> Option<Vec<u8>> {
        let reports: Vec<(Vip, CardReport)> =
            self.cards.iter().filter_map(|card| Some((card.vip, card.report(now)?))).collect();
        if reports.is_empty() {
            return None;
        }
        Some(Kind::ServicePorts.message(&postcard::to_vec(&reports).unwrap_or_default()))
    }

    /// Reads the message of a heartbeat, which may have none.
    pub(crate) fn receive_heartbeat(&mut self, links: &Links, received: Received<'_>) {
        if self.cards.is_empty() || !self.peers.contains(received.from) {
            return;
        }
        let content = received.messages(Kind::ServicePorts).next();
        let reports: Vec<(Vip, CardReport)> =
            content.and_then(|content| postcard::from_bytes(content).ok()).unwrap_or_default();
        for card in &mut self.cards {
            card.reports.remove(received.from);
        }
        for (vip, report) in reports {
            if let Some(card) = self.card_named_by(links, vip) {
                card.reports.insert(received.from.clone(), report);
            }
        }
    }

    /// The card that a peer's report is about. A peer with other pools has another first VIP there.
    fn card_named_by(&mut self, links: &Links, vip: Vip) -> Option<&mut ServiceCard> {
        let position = match self.cards.iter().position(|card| card.vip == vip) {
            Some(position) => position,
            None => self.cards.iter().position(|card| card.has_subnet_of(links, vip))?,
        };
        self.cards.get_mut(position)
    }

    pub(crate) fn receive_frame(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        interface: &InterfaceName,
        frame: &Frame,
    ) {
        let Some(card) = self.cards.iter_mut().find(|card| card.interfaces.contains(interface))
        else {
            return;
        };
        let Some(exchange) = Exchange::of(frame) else { return };
        let mut records = self.peers.iter().filter_map(|peer| cluster.record_of(peer));
        let sender = if records.any(|record| record.macs.contains(&frame.source.0)) {
            Sender::Peer
        } else if hears_any(now, cluster, &self.peers) {
            Sender::Other
        } else {
            Sender::OtherWithoutPeer
        };
        card.receive(now, interface, &exchange, sender);
    }

    pub(crate) const fn choose_again(&mut self) {
        self.chosen_for = None;
    }

    /// Finds the cards to watch, if that may have another result. Known cards keep their state.
    pub(crate) fn choose(&mut self, now: Instant, cluster: &Cluster, links: &Links) {
        let Some(generation) = cluster.newest() else { return };
        if self.chosen_for == Some(generation.digest()) {
            return;
        }
        self.chosen_for = Some(generation.digest());
        self.peers = other_owners(generation, cluster.me());
        let mut earlier = std::mem::take(&mut self.cards);
        self.cards = find_cards(now, generation, cluster.me(), &self.peers, links);
        for card in &mut self.cards {
            let is_same = |known: &ServiceCard| known.interfaces.contains(&card.interface);
            let Some(position) = earlier.iter().position(is_same) else { continue };
            let found = std::mem::replace(card, earlier.swap_remove(position));
            card.vip = found.vip;
            card.pace = found.pace;
            card.interface = found.interface;
            card.interfaces = found.interfaces;
        }
        self.version += u64::from(earlier.iter().any(ServiceCard::is_dead));
    }

    /// Ends the verdict on ports that work again, and returns their interfaces.
    pub(crate) fn take_recovered(&mut self) -> BTreeSet<InterfaceName> {
        let mut recovered = BTreeSet::new();
        for card in &mut self.cards {
            if card.take_recovery() {
                recovered.extend(card.interfaces.iter().cloned());
                self.version += 1;
            }
        }
        recovered
    }

    /// Returns once that a card works again on which clients may have missed announcements.
    pub(crate) fn take_end_of_silence(&mut self) -> bool {
        let mut has_ended = false;
        for card in &mut self.cards {
            has_ended |= card.take_end_of_silence();
        }
        has_ended
    }

    /// Returns the requests that are due, and judges the replies so far. `neighbours_on` lists the
    /// gateways and clients on some interfaces.
    pub(crate) fn probe(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        links: &Links,
        neighbours_on: impl Fn(&BTreeSet<InterfaceName>) -> Vec<Neighbour>,
    ) -> Vec<(InterfaceName, Frame)> {
        let mut requests = Vec::new();
        if self.cards.is_empty() {
            return requests;
        }
        let hears_peer = hears_any(now, cluster, &self.peers);
        let busy_cards = self.cards.iter().map(|card| u32::from(card.is_busy())).sum();
        let around = Surroundings { now, links, hears_peer, busy_cards };
        for card in &mut self.cards {
            card.reports
                .retain(|peer, _| self.peers.contains(peer) && cluster.protocol().hears(now, peer));
            let was_dead = card.is_dead();
            requests.extend(card.ask_owner(now, links, cluster.other_owner(card.vip).is_some()));
            requests.extend(card.search(around, &neighbours_on));
            self.version += u64::from(card.is_dead() != was_dead);
        }
        requests
    }
}

fn hears_any(now: Instant, cluster: &Cluster, peers: &BTreeSet<NodeName>) -> bool {
    peers.iter().any(|peer| cluster.protocol().hears(now, peer))
}

fn other_owners(generation: &Generation, me: &NodeName) -> BTreeSet<NodeName> {
    let nodes = generation.desired.nodes.iter();
    let others = nodes.filter(|(name, node)| node.weight > 0 && *name != me);
    others.map(|(name, _)| name.clone()).collect()
}

/// The cards with a VIP that this node and a peer may own and that this node can ask for, except
/// for the card of the heartbeats.
fn find_cards(
    now: Instant,
    generation: &Generation,
    me: &NodeName,
    peers: &BTreeSet<NodeName>,
    links: &Links,
) -> Vec<ServiceCard> {
    // The node knows only interfaces that may carry VIPs, so none may have its address.
    let mut covered = match links.of_heartbeats(generation, me) {
        Some(interface) => links.sharing_card_with(interface),
        None => BTreeSet::new(),
    };
    let host = links.to_eligibility();
    let mut cards = Vec::new();
    for pool in generation.desired.pools.values() {
        if pool.is_on_demand() || !generation.has_possible_owner(pool, me) {
            continue;
        }
        let possible_owners: Vec<&NodeName> =
            peers.iter().filter(|peer| generation.has_possible_owner(pool, peer)).collect();
        if possible_owners.is_empty() {
            continue;
        }
        let pace =
            Pace::new(possible_owners.len(), possible_owners.partition_point(|peer| *peer < me));
        for &vip in &pool.addresses {
            if cards.len() == MAX_CARDS || covered.len() == links.interfaces().len() {
                return cards;
            }
            if let Some(interface) = interface_for(pool, &host, vip)
                && !covered.contains(interface)
                && let Some(port) = links.interfaces().get(interface)
                && port.own_beside(vip.address()).is_some()
            {
                let interfaces = &links.sharing_card_with(interface) - &covered;
                covered.extend(interfaces.iter().cloned());
                cards.push(ServiceCard::new(now, vip, interface.clone(), interfaces, pace));
            }
        }
    }
    cards
}
