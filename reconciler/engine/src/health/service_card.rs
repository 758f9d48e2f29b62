//! Judges the switch port of one *service card*: a network card that carries VIPs, but not the
//! node's `address`. Heartbeats say nothing about such a port.
//!
//! 1. The nodes keep in contact: those that do not own the card's first VIP ask for it.
//! 2. Without contact, a node probes its gateways and clients on the card.
//! 3. If the first probe has no reply, the node asks its peers for a neighbour that replies there.
//! 4. If that neighbour keeps replying to a peer and not to this node, the port is dead.
//!
//! Steps 2 to 4 are a [`Search`], and step 4 is its [`Trial`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::links::Links;
use super::rotation::{Neighbour, Rotation};
use rendezvip_announce::frames::{Exchange, request};
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::Frame;

/// The interval of requests while no decision waits for them.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of requests while all peers are missing, and the status waits for them. Switches
/// limit ARP, and a failover may be under way.
const CAREFUL_INTERVAL: Duration = Duration::from_millis(400);
/// The interval of requests while a verdict waits for them, on all cards together.
const FAST_INTERVAL: Duration = Duration::from_millis(200);
/// The contact is lost once a peer's frame is this late.
const CONTACT_MARGIN: Duration = Duration::from_millis(300);
/// The number of nodes that ask for a VIP within [`SLOW_INTERVAL`]. Switches limit the owner's
/// replies too.
const MAX_ASKERS: usize = 4;
/// The number of requests to the peer's neighbour that must have no reply.
const MAX_UNANSWERED: usize = 4;

/// A node's report about a card, in its heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CardReport {
    /// The node reaches nobody, and asks for a neighbour.
    Silent,
    /// The answer to [`Self::Silent`]: this neighbour replies. The count grows with each reply.
    Reaches { neighbour: IpAddr, replies: u8 },
}

/// The times at which this node asks for a card's VIP. Groups of [`MAX_ASKERS`] nodes take turns.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    interval: Duration,
    first_delay: Duration,
}

impl Pace {
    /// The pace of a node with this number of peers, of which `earlier` come before it by name.
    pub(crate) fn new(peers: usize, earlier: usize) -> Self {
        let groups = peers.div_ceil(MAX_ASKERS).max(1);
        Self {
            interval: SLOW_INTERVAL * groups as u32,
            first_delay: SLOW_INTERVAL * (earlier % groups) as u32,
        }
    }

    fn contact_lifetime(self) -> Duration {
        self.interval + CONTACT_MARGIN
    }
}

/// The surroundings of a card in one step.
#[derive(Clone, Copy)]
pub(super) struct Surroundings<'a> {
    pub now: Instant,
    pub links: &'a Links,
    pub hears_peer: bool,
    /// The number of cards that share [`FAST_INTERVAL`], since they may share a switch port too.
    pub busy_cards: u32,
}

/// A peer's [`CardReport::Reaches`] with a neighbour that this node can probe.
struct ProbeTarget {
    peer: NodeName,
    neighbour: Neighbour,
    replies: u8,
}

/// The test of the neighbour that a peer reaches.
#[derive(Debug)]
struct Trial {
    peer: NodeName,
    neighbour: IpAddr,
    /// The count in the peer's first report. A later count shows that the report is not outdated.
    first_replies: u8,
    requests: usize,
}

/// The probes of neighbours on one card.
#[derive(Debug, Default)]
struct Search {
    neighbours: Rotation,
    next_request: Instant,
    /// The neighbour that has replied last, unless it has missed a request since.
    reached: Option<IpAddr>,
    replies: u8,
    /// The number of requests since the last reply, including one that may still get a reply.
    unanswered: usize,
    trial: Option<Trial>,
}

impl Search {
    /// Whether each neighbour has missed a request, and at least two requests had no reply.
    fn is_silent(&self) -> bool {
        self.unanswered > self.neighbours.len().max(2)
    }

    fn note_reply(&mut self, now: Instant, from: IpAddr, is_peer_waiting: bool) {
        self.reached = Some(from);
        self.replies = self.replies.wrapping_add(1);
        self.unanswered = 0;
        self.trial = None;
        self.next_request = now + if is_peer_waiting { CAREFUL_INTERVAL } else { SLOW_INTERVAL };
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortState {
    Sound,
    Dead,
    /// A frame has shown that the dead port works again. The next step acts on that.
    Recovered,
}

#[derive(Debug)]
pub(super) struct ServiceCard {
    /// The first VIP on the card. It names the card in messages, as interface names may differ.
    pub vip: Vip,
    /// The interface of that VIP.
    pub interface: InterfaceName,
    /// The card and its VLANs.
    pub interfaces: BTreeSet<InterfaceName>,
    pub pace: Pace,
    /// The reports in the last heartbeats of the peers that this node hears.
    pub reports: BTreeMap<NodeName, CardReport>,
    /// The time of the next request for the VIP, while a peer owns it.
    next_vip_request: Option<Instant>,
    /// Until this time, the last request or reply of a peer shows that the port works.
    contact_until: Instant,
    /// The last ARP or neighbour discovery frame of any other host.
    heard_at: Option<Instant>,
    /// Present while the contact is lost, a peer asks for a neighbour, or the port is dead.
    search: Option<Search>,
    port: PortState,
    /// A peer or a neighbour has replied after requests that had no reply.
    has_silence_ended: bool,
}

impl ServiceCard {
    /// The owner gets only a moment to reply before the search begins. A port that spanning tree
    /// blocks then counts as dead before a failback is due.
    pub(crate) fn new(
        now: Instant,
        vip: Vip,
        interface: InterfaceName,
        interfaces: BTreeSet<InterfaceName>,
        pace: Pace,
    ) -> Self {
        Self {
            vip,
            interface,
            interfaces,
            pace,
            reports: BTreeMap::new(),
            next_vip_request: None,
            contact_until: now + FAST_INTERVAL,
            heard_at: None,
            search: None,
            port: PortState::Sound,
            has_silence_ended: false,
        }
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.port != PortState::Sound
    }

    /// Whether no frame has arrived for longer than the nodes' own requests allow.
    pub(crate) fn hears_nothing(&self, now: Instant) -> bool {
        self.heard_at.is_none_or(|at| now >= at + self.pace.contact_lifetime())
    }

    /// Whether no neighbour replies and nothing arrives, whatever the peers reach.
    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        self.hears_nothing(now) && self.search.as_ref().is_some_and(Search::is_silent)
    }

    /// Whether the VIP is in a subnet of the card. A link-local VIP could be on any card.
    pub(crate) fn has_subnet_of(&self, links: &Links, vip: Vip) -> bool {
        let ports = self.interfaces.iter().filter_map(|name| links.interfaces().get(name));
        let mut subnets = ports.flat_map(|port| &port.subnets);
        !vip.is_link_local() && subnets.any(|subnet| subnet.contains(&vip.address()))
    }

    /// Whether a peer asks for a neighbour.
    fn does_peer_need_neighbour(&self) -> bool {
        self.reports.values().any(|report| *report == CardReport::Silent)
    }

    /// Whether a peer reaches nobody on the card, and this node does.
    pub(crate) fn is_better_than_peers(&self) -> bool {
        self.does_peer_need_neighbour()
            && self.search.as_ref().is_some_and(|search| search.reached.is_some())
    }

    /// Whether the card sends requests at short intervals.
    pub(crate) fn is_busy(&self) -> bool {
        let Some(search) = &self.search else { return false };
        let awaits_reply = search.unanswered > 0 && !search.is_silent();
        !self.is_dead() && (awaits_reply || search.trial.is_some())
    }

    pub(crate) fn report(&self, now: Instant) -> Option<CardReport> {
        if self.is_dead() {
            return None;
        }
        let search = self.search.as_ref()?;
        if let Some(neighbour) = search.reached {
            return self
                .does_peer_need_neighbour()
                .then_some(CardReport::Reaches { neighbour, replies: search.replies });
        }
        let has_found_nobody = search.unanswered > 1 || search.neighbours.is_empty();
        (now >= self.contact_until && has_found_nobody).then_some(CardReport::Silent)
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        if self.port == PortState::Recovered || self.has_silence_ended {
            return Instant::ZERO;
        }
        let search = self.search.as_ref().map_or(self.contact_until, |search| search.next_request);
        search.min(self.next_vip_request.unwrap_or(Instant::NEVER))
    }

    /// Returns once that the dead port works again.
    pub(crate) fn take_recovery(&mut self) -> bool {
        if self.port != PortState::Recovered {
            return false;
        }
        self.port = PortState::Sound;
        self.search = None;
        true
    }

    pub(crate) fn take_end_of_silence(&mut self) -> bool {
        std::mem::take(&mut self.has_silence_ended)
    }

    /// The request for a peer's VIP, if it is due.
    pub(crate) fn ask_owner(
        &mut self,
        now: Instant,
        links: &Links,
        does_peer_own: bool,
    ) -> Option<(InterfaceName, Frame)> {
        if !does_peer_own {
            self.next_vip_request = None;
            return None;
        }
        if now < *self.next_vip_request.get_or_insert(now + self.pace.first_delay) {
            return None;
        }
        self.next_vip_request = Some(now + self.pace.interval);
        let port = links.interfaces().get(&self.interface)?;
        let address = self.vip.address();
        Some((self.interface.clone(), request(port.own_beside(address)?, address, None, port)?))
    }

    /// Continues or ends the search, and judges the port. Returns the request that is due.
    /// `known` lists the gateways and clients on some interfaces.
    pub(crate) fn search(
        &mut self,
        around: Surroundings<'_>,
        known: impl FnOnce(&BTreeSet<InterfaceName>) -> Vec<Neighbour>,
    ) -> Option<(InterfaceName, Frame)> {
        let Surroundings { now, links, .. } = around;
        if now < self.contact_until && !self.does_peer_need_neighbour() && !self.is_dead() {
            self.search = None;
            return None;
        }
        let target = self.choose_target(links);
        self.follow_target(now, target.as_ref());
        let search = self.search.get_or_insert_default();
        if now < search.next_request {
            return None;
        }
        if search.unanswered > 0 {
            search.reached = None;
        }
        // The neighbour has ignored this node's requests, and has replied to the peer meanwhile.
        if let (Some(trial), Some(target)) = (&search.trial, &target)
            && trial.requests >= MAX_UNANSWERED
            && trial.first_replies != target.replies
        {
            search.trial = None;
            self.port = PortState::Dead;
        }
        search.neighbours.set(known(&self.interfaces));
        if let (Some(trial), Some(target)) = (&mut search.trial, target) {
            trial.requests += 1;
            search.neighbours.put_first(target.neighbour);
        }
        let request = search.neighbours.next_request(links);
        search.unanswered += usize::from(!search.neighbours.is_empty());
        let interval = self.request_interval(around);
        self.search.get_or_insert_default().next_request = now + interval;
        request
    }

    fn request_interval(&self, around: Surroundings<'_>) -> Duration {
        if !self.is_busy() {
            return SLOW_INTERVAL;
        }
        let interval = if around.hears_peer { FAST_INTERVAL } else { CAREFUL_INTERVAL };
        interval * around.busy_cards.max(1)
    }

    /// The target that is on trial, or else the first one.
    fn choose_target(&self, links: &Links) -> Option<ProbeTarget> {
        let trial = self.search.as_ref().and_then(|search| search.trial.as_ref());
        let mut peers = trial.map(|trial| &trial.peer).into_iter().chain(self.reports.keys());
        peers.find_map(|peer| self.target_of(links, peer))
    }

    fn target_of(&self, links: &Links, peer: &NodeName) -> Option<ProbeTarget> {
        let CardReport::Reaches { neighbour: address, replies } = *self.reports.get(peer)? else {
            return None;
        };
        self.interfaces.iter().find_map(|interface| {
            let port =
                links.interfaces().get(interface).filter(|port| !port.own.contains(&address))?;
            let source = port.own_beside(address)?;
            let neighbour = Neighbour { interface: interface.clone(), address, mac: None, source };
            Some(ProbeTarget { peer: peer.clone(), neighbour, replies })
        })
    }

    /// Begins or ends the trial of the neighbour that a peer reaches.
    fn follow_target(&mut self, now: Instant, target: Option<&ProbeTarget>) {
        let is_in_doubt = self.report(now) == Some(CardReport::Silent);
        let Some(search) = &mut self.search else { return };
        let (true, Some(ProbeTarget { peer, neighbour, replies })) = (is_in_doubt, target) else {
            search.trial = None;
            return;
        };
        let is_same = |trial: &Trial| trial.peer == *peer && trial.neighbour == neighbour.address;
        if !search.trial.as_ref().is_some_and(is_same) {
            search.trial = Some(Trial {
                peer: peer.clone(),
                neighbour: neighbour.address,
                first_replies: *replies,
                requests: 0,
            });
            search.next_request = search.next_request.min(now + FAST_INTERVAL);
        }
    }

    /// Notes a frame that has arrived on one of the card's interfaces. It can show three things: a
    /// peer is in contact, a search has got its reply at last, or a dead port works again.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        interface: &InterfaceName,
        exchange: &Exchange,
        sender: Sender,
    ) {
        self.heard_at = Some(now);
        let has_missed_replies = self.search.as_ref().is_some_and(|search| search.unanswered > 1);
        let had_contact = now < self.contact_until;
        let mut revives_port = false;
        if *interface == self.interface {
            let is_reply = !exchange.is_request && exchange.sender == self.vip.address();
            let is_request = exchange.is_request && exchange.target == self.vip.address();
            // A node that asks too overhears its peers, but only a reply proves both directions.
            let expects_request = sender == Sender::Peer && self.next_vip_request.is_none();
            if is_reply || (is_request && expects_request) {
                self.contact_until = now + self.pace.contact_lifetime();
                self.has_silence_ended |= has_missed_replies && !had_contact;
            }
            // A request proves only one direction, which has to do if no other node could serve.
            revives_port = is_reply || (is_request && sender == Sender::OtherWithoutPeer);
        }
        let does_peer_need_neighbour = self.does_peer_need_neighbour();
        if let Some(search) = &mut self.search
            && search.neighbours.receive(interface, exchange)
        {
            search.note_reply(now, exchange.sender, does_peer_need_neighbour);
            self.has_silence_ended |= has_missed_replies;
            revives_port = true;
        }
        if revives_port && self.port == PortState::Dead {
            self.port = PortState::Recovered;
        }
    }
}

/// The host that has sent a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    Peer,
    Other,
    /// Another host, while the heartbeats of all peers are missing.
    OtherWithoutPeer,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::LocalInterface;
    use crate::fixture::{at, eth0, interfaces, peer, vip};
    use rendezvip_announce::responder::answer;
    use rendezvip_wire::ethernet::MacAddr;

    const GATEWAY: [u8; 4] = [10, 99, 0, 1];

    /// Runs a card without contact for 5 s. Its only known client has left, and the peer offers the
    /// gateway when asked. Returns whether the port ends up dead.
    fn is_judged_dead(does_gateway_reply: bool, peers_replies: impl Fn(u64) -> u8) -> bool {
        let mut links = Links::default();
        links.update(at(0), interfaces(true), Duration::ZERO);
        let mut card =
            ServiceCard::new(at(0), vip("10.99.0.100"), eth0(), [eth0()].into(), Pace::new(1, 0));
        let gateway = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 9, 1]));
        let departed = |_: &BTreeSet<InterfaceName>| {
            let (address, source) = ([10, 99, 0, 77].into(), [10, 99, 0, 10].into());
            vec![Neighbour { interface: eth0(), address, mac: None, source }]
        };
        for millis in (0..5_000).step_by(50) {
            let now = at(millis);
            let target =
                CardReport::Reaches { neighbour: GATEWAY.into(), replies: peers_replies(millis) };
            card.reports.clear();
            if card.report(now) == Some(CardReport::Silent) {
                card.reports.insert(peer(), target);
            }
            let around = Surroundings { now, links: &links, hears_peer: true, busy_cards: 1 };
            if let Some((_, request)) = card.search(around, departed)
                && does_gateway_reply
                && let Some(reply) =
                    answer(&request, &gateway, |asked| asked.address() == IpAddr::from(GATEWAY))
            {
                card.receive(now, &eth0(), &Exchange::of(&reply).unwrap(), Sender::Other);
            }
        }
        card.is_dead()
    }

    fn each_second(millis: u64) -> u8 {
        (millis / 1_000) as u8
    }

    #[test]
    fn neighbour_of_the_peer_decides() {
        assert!(is_judged_dead(false, each_second));
        assert!(!is_judged_dead(true, each_second), "a private VLAN is no dead port");
    }

    /// All nodes begin to ask at the same instant, as after a commit.
    #[test]
    fn large_cluster_asks_in_turns() {
        const PEERS: usize = 40;
        let mut links = Links::default();
        links.update(at(0), interfaces(true), Duration::ZERO);
        let mut requests_by_second = [0; 30];
        for earlier in 0..PEERS {
            let pace = Pace::new(PEERS, earlier);
            let mut card =
                ServiceCard::new(at(0), vip("10.99.0.100"), eth0(), [eth0()].into(), pace);
            for (second, requests) in (0..).zip(&mut requests_by_second) {
                *requests +=
                    usize::from(card.ask_owner(at(second * 1_000), &links, true).is_some());
            }
        }
        assert_eq!(requests_by_second, [MAX_ASKERS; 30]);
    }

    /// The gateway has failed for both nodes, and the peer's heartbeats are slow to say so.
    #[test]
    fn outdated_report_proves_nothing() {
        assert!(!is_judged_dead(false, |_| 7));
    }
}
