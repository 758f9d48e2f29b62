//! Finds out whether the other node of a pair still runs while its heartbeats do not arrive, for
//! example because a firewall drops them. The nodes exchange pings and *beacons*: plain Ethernet
//! frames on the segments of the VIPs.
//!
//! A beacon proves that the peer's daemon runs, and lists the VIPs that it serves. A reply to a
//! ping proves that the peer's firewall does not drop everything. `precedence` draws the
//! conclusions, and only for `available` pools.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::facts::PairFacts;
use rendezvip_announce::frames::{LocalInterface, echo};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::beacon::{
    Beacon, MAX_FRAMES, Pings, Sender, Seniority, Served, VIPS_PER_FRAME,
};
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};

/// The number of heartbeat intervals for which a beacon counts.
const LIFETIME_BEATS: u32 = 4;
/// The number of heartbeat intervals between two beacons to a peer that seems to be dead.
const SEARCH_INTERVAL_BEATS: u32 = 10;
/// The number of beacons in one heartbeat interval while a decision waits for them.
const BURST: u32 = 5;
/// The number of pings in a row that may get no reply.
const MAX_UNANSWERED: u32 = 5;
/// Maximum number of the peer's interfaces that a node remembers. Any host can send beacons.
const MAX_PORTS: usize = 256;
/// How long beacons must arrive before heartbeats count as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// The VIPs that this node serves on each interface.
pub(super) type Lists<'a> = BTreeMap<&'a InterfaceName, Vec<(Vip, Served)>>;

type Interfaces = BTreeMap<InterfaceName, LocalInterface>;

fn id_of(facts: &PairFacts<'_>, node: &NodeName) -> Digest {
    let Some(newest) = facts.newest else { return Digest::default() };
    Digest::of(format!("{}/{node}", newest.desired.cluster.name).as_bytes())
}

fn heartbeat_address(facts: &PairFacts<'_>, node: &NodeName) -> Option<IpAddr> {
    Some(facts.newest?.desired.nodes.get(node)?.address.ip())
}

/// An interface of the peer, as its beacons describe it.
#[derive(Debug, Default)]
struct PeerInterface {
    address: Option<IpAddr>,
    /// The last complete list of VIPs.
    vips: BTreeMap<Vip, Served>,
    expires: Instant,
    /// The VIPs of each frame so far, while a list is incomplete.
    arriving: Vec<Vec<(Vip, Served)>>,
    /// This node has sent beacons since it first heard the interface.
    has_our_list: bool,
    /// A beacon has arrived since this node's last ping.
    is_fresh: bool,
}

/// A peer whose beacons arrive.
#[derive(Debug)]
pub(super) struct BeaconSender {
    pub sender: Sender,
    since: Instant,
    /// The key has this node's receiving interface and the peer's MAC address.
    ports: BTreeMap<(InterfaceName, MacAddr), PeerInterface>,
    has_answered: bool,
    /// Pings are counted and not timed, so that a stall of this node does not look like their loss.
    unanswered: u32,
}

impl BeaconSender {
    /// The peer's facts about a VIP that it serves on the segment of this interface.
    pub(crate) fn serves(&self, interface: &InterfaceName, vip: Vip) -> Option<Served> {
        let mut ports = self.ports.iter().filter(|((name, _), _)| name == interface);
        ports.find_map(|(_, port)| port.vips.get(&vip).copied())
    }

    /// Whether both nodes have the results of their pings, and the peer knows this node's VIPs on
    /// all segments.
    pub(crate) fn is_ready_to_decide(&self) -> bool {
        self.pings() != Pings::Pending
            && self.sender.pings != Pings::Pending
            && self.ports.values().all(|port| port.has_our_list)
    }

    pub(crate) fn vips(&self) -> impl Iterator<Item = Vip> {
        self.ports.values().flat_map(|port| port.vips.keys().copied())
    }

    /// Whether beacons arrive from the interface with the address of the peer's heartbeats.
    fn is_on_heartbeat_segment(&self, facts: &PairFacts<'_>) -> bool {
        let main = facts.partner.and_then(|name| heartbeat_address(facts, name));
        self.ports.values().any(|port| port.address == main)
    }

    /// Whether the peer has won the tie, and cannot admit this node because it does not hear it.
    pub(crate) fn is_deaf_winner(&self, now: Instant) -> bool {
        self.sender.has_won
            && self.sender.misses_heartbeats
            && self.pings() == Pings::Answered
            && now >= self.since + BLOCKED_AFTER
    }

    /// The result of this node's pings.
    pub(crate) const fn pings(&self) -> Pings {
        if self.unanswered > MAX_UNANSWERED {
            Pings::Unanswered
        } else if self.has_answered {
            Pings::Answered
        } else {
            Pings::Pending
        }
    }

    /// The next pings. If heartbeats use a segment of the VIPs, only that segment is tested: the
    /// rule that drops the heartbeats may drop the clients' packets there too.
    fn ping(
        &mut self,
        facts: &PairFacts<'_>,
        interfaces: &Interfaces,
    ) -> Vec<(InterfaceName, Vec<u8>)> {
        let main = facts.partner.and_then(|name| heartbeat_address(facts, name));
        let has_main = self.is_on_heartbeat_segment(facts);
        let mut frames = Vec::new();
        let mut does_segment_work = false;
        for ((name, mac), port) in &mut self.ports {
            if has_main && port.address != main {
                continue;
            }
            does_segment_work |= std::mem::take(&mut port.is_fresh);
            if let Some(target) = port.address
                && let Some(interface) = interfaces.get(name)
                && let Some(source) = interface.own_beside(target)
                && let Some(frame) = echo(source, target, *mac, interface)
            {
                frames.push((name.clone(), frame.to_bytes()));
            }
        }
        // If beacons get lost too, the fault is not in the peer's firewall.
        if does_segment_work {
            self.unanswered = self.unanswered.saturating_add(1);
        }
        frames
    }
}

/// The last beacons that this node has sent.
#[derive(Debug)]
struct SentBeacons {
    /// When the first round of this exchange left.
    began: Instant,
    at: Instant,
    sender: Sender,
    vips_version: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Beacons {
    peer: Option<BeaconSender>,
    /// Present during an exchange.
    last_round: Option<SentBeacons>,
    next_step: Option<Instant>,
    /// The last time at which neither heartbeats nor beacons arrived on the heartbeats' segment.
    segment_down_at: Instant,
}

impl Beacons {
    /// Whether the peer sends beacons but answers no ping. Clients may not reach it either.
    pub(crate) fn does_peer_ignore_pings(&self) -> bool {
        self.peer().is_some_and(|peer| peer.pings() == Pings::Unanswered)
    }

    /// The MAC addresses from which the peer's beacons arrive.
    pub(crate) fn peer_macs(&self) -> impl Iterator<Item = MacAddr> {
        self.peer.iter().flat_map(|peer| peer.ports.keys()).map(|(_, mac)| *mac)
    }

    pub(super) const fn peer(&self) -> Option<&BeaconSender> {
        self.peer.as_ref()
    }

    pub(crate) const fn is_active(&self) -> bool {
        self.peer.is_some() || self.last_round.is_some()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.next_step.unwrap_or(Instant::NEVER)
    }

    /// The note that says why a running peer is missing.
    pub(super) fn note(&self, facts: &PairFacts<'_>) -> Option<Note> {
        let peer = self.peer.as_ref().filter(|peer| facts.now >= peer.since + BLOCKED_AFTER)?;
        let name = facts.partner?;
        let (interface, _) = peer.ports.keys().next()?;
        let port = facts.newest?.desired.nodes.get(name)?.address.port();
        let direction = match (facts.misses_heartbeats, peer.sender.misses_heartbeats) {
            (true, true) => "to and from",
            (true, false) => "from",
            (false, _) => "to",
        };
        let lost =
            if peer.pings() == Pings::Unanswered { "heartbeats and pings" } else { "heartbeats" };
        let message = format!(
            "{lost} {direction} {name} get lost, although its daemon answers on {interface}: \
             check that firewalls allow UDP port {port}, and that both nodes have the same key"
        );
        Some(Note::new(Reason::HeartbeatsBlocked, message))
    }

    /// Reads a beacon. Returns whether it shows a further interface of the peer.
    pub(super) fn receive(
        &mut self,
        facts: &PairFacts<'_>,
        interface: &InterfaceName,
        mac: MacAddr,
        beacon: Beacon,
    ) -> bool {
        let Some(name) = facts.partner else { return false };
        let is_other_host = facts.partner_macs.is_some_and(|macs| !macs.contains(&mac.0));
        if is_other_host || beacon.sender.id != id_of(facts, name) {
            return false;
        }
        let peer = self.peer.get_or_insert_with(|| BeaconSender {
            sender: beacon.sender,
            since: facts.now,
            ports: BTreeMap::new(),
            has_answered: false,
            unanswered: 0,
        });
        let key = (interface.clone(), mac);
        let is_new = !peer.ports.contains_key(&key);
        if is_new && peer.ports.len() >= MAX_PORTS {
            return false;
        }
        let mut has_news = is_new || peer.sender != beacon.sender;
        peer.sender = beacon.sender;

        let expires = facts.now + facts.heartbeat * LIFETIME_BEATS;
        let port = peer
            .ports
            .entry(key)
            .or_insert_with(|| PeerInterface { expires, ..PeerInterface::default() });
        port.address = beacon.address;
        port.is_fresh = true;
        if beacon.index == 0 {
            port.arriving.clear();
        }
        if usize::from(beacon.index) == port.arriving.len() {
            port.arriving.push(beacon.vips);
            if beacon.is_last {
                let vips = port.arriving.drain(..).flatten().collect();
                has_news |= vips != port.vips;
                port.vips = vips;
                port.expires = expires;
            }
        }
        if has_news {
            self.next_step = Some(facts.now);
        }
        is_new
    }

    /// Notes a frame if it is the peer's reply to a ping.
    pub(super) fn receive_frame(&mut self, frame: &Frame) {
        let Some(peer) = &mut self.peer else { return };
        let Body::Echo(echo) = frame.body else { return };
        let (source, _) = echo.ends();
        if echo.is_reply() && peer.ports.values().any(|port| port.address == Some(source)) {
            peer.has_answered = true;
            peer.unanswered = 0;
        }
    }

    /// Forgets old beacons, and all beacons once heartbeats arrive in both directions.
    pub(super) fn expire(&mut self, facts: &PairFacts<'_>) {
        if let Some(peer) = &mut self.peer {
            peer.ports.retain(|_, port| facts.now < port.expires);
            let is_needed = peer.sender.misses_heartbeats || facts.misses_heartbeats;
            if peer.ports.is_empty() || !is_needed {
                self.peer = None;
            }
        }
        if facts.misses_heartbeats
            && !self.peer().is_some_and(|peer| peer.is_on_heartbeat_segment(facts))
        {
            self.segment_down_at = facts.now;
        }
    }

    /// Whether beacons decide instead of a common placement, which a peer cannot follow if it does
    /// not hear this node. That needs pings in at least one direction.
    pub(super) fn overrule_heartbeats(&self, facts: &PairFacts<'_>) -> bool {
        let Some(peer) = &self.peer else { return false };
        if !facts.misses_heartbeats && facts.now < self.segment_down_at + facts.heartbeat {
            // A port has just returned, so beacons that report missing heartbeats are outdated.
            return false;
        }
        peer.pings() == Pings::Answered || peer.sender.pings == Pings::Answered
    }

    /// The beacons and pings to send now. `vips_version` changes whenever the `lists` do.
    pub(super) fn poll<'a>(
        &mut self,
        facts: &PairFacts<'_>,
        seniority: Seniority,
        interfaces: &Interfaces,
        vips_version: u64,
        lists: impl FnOnce() -> Lists<'a>,
    ) -> Vec<(InterfaceName, Vec<u8>)> {
        let PairFacts { now, misses_heartbeats, .. } = *facts;
        self.next_step = None;
        if !misses_heartbeats && !self.is_active() {
            return Vec::new();
        }
        let sender = Sender {
            id: id_of(facts, facts.me),
            misses_heartbeats,
            has_won: facts.has_won,
            pings: self.peer.as_ref().map_or(Pings::Pending, BeaconSender::pings),
            seniority,
        };
        let due = self.next_round(facts, sender, vips_version);
        if now < due {
            self.next_step = Some(due);
            return Vec::new();
        }

        let mut frames = Vec::new();
        for (name, served) in lists() {
            let Some(interface) = interfaces.get(name) else { continue };
            for beacon in split(sender, address_for_pings(facts, interface), &served) {
                frames.push((name.clone(), beacon.to_frame(interface.mac)));
            }
        }
        if let Some(peer) = &mut self.peer {
            frames.extend(peer.ping(facts, interfaces));
            for port in peer.ports.values_mut() {
                port.has_our_list = true;
            }
        }
        let began = self.last_round.take().map_or(now, |last| last.began);
        // Otherwise this was the last round, which tells the peer that the exchange is over.
        if misses_heartbeats || self.peer.is_some() {
            self.last_round = Some(SentBeacons { began, at: now, sender, vips_version });
            self.next_step = Some(self.next_round(facts, sender, vips_version));
        }
        frames
    }

    /// When the next round of beacons is due.
    fn next_round(&self, facts: &PairFacts<'_>, sender: Sender, vips_version: u64) -> Instant {
        let Some(last) = &self.last_round else { return facts.now };
        let heartbeat = facts.heartbeat;
        let has_news = last.sender != sender || last.vips_version != vips_version;
        let interval = match &self.peer {
            _ if has_news => heartbeat / BURST,
            Some(peer) if !peer.is_ready_to_decide() => heartbeat / BURST,
            Some(_) => heartbeat,
            None if last.at < last.began + heartbeat => heartbeat / BURST,
            None => heartbeat * SEARCH_INTERVAL_BEATS,
        };
        last.at + interval
    }
}

/// The address of this node's heartbeats if the interface has it, or else any own address there.
fn address_for_pings(facts: &PairFacts<'_>, interface: &LocalInterface) -> Option<IpAddr> {
    match heartbeat_address(facts, facts.me) {
        Some(address) if interface.own.contains(&address) => Some(address),
        _ => interface.own.first().copied(),
    }
}

/// Distributes a list over beacons. An empty list needs one too.
fn split(sender: Sender, address: Option<IpAddr>, mut rest: &[(Vip, Served)]) -> Vec<Beacon> {
    let mut beacons = Vec::new();
    for index in 0..MAX_FRAMES {
        let (vips, later) = rest.split_at(rest.len().min(VIPS_PER_FRAME));
        let is_last = later.is_empty();
        beacons.push(Beacon { sender, address, index, is_last, vips: vips.to_vec() });
        if is_last {
            break;
        }
        rest = later;
    }
    beacons
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{eth0, vip};
    use crate::ownership::fixture::{ME, PEER, TwoNodes};
    use crate::ownership::pair::fixture::{apart, exchange, poll};

    fn receive(beacons: &mut Beacons, facts: &PairFacts<'_>, frame: &[u8]) -> bool {
        let (mac, beacon) = Beacon::parse(frame).unwrap();
        beacons.receive(facts, &eth0(), mac, beacon)
    }

    #[test]
    fn search_slows_down_after_a_burst() {
        let nodes = TwoNodes::new("");
        let mut beacons = Beacons::default();
        let mut times: Vec<u64> = (0..2_500).step_by(10).collect();
        times.retain(|now| !poll(&mut beacons, &apart(&nodes, ME, *now), &[]).is_empty());
        assert_eq!(times, [0, 20, 40, 60, 80, 100, 1_100, 2_100]);
    }

    #[test]
    fn beacon_counts_for_four_heartbeats() {
        let nodes = TwoNodes::new("");
        let [mut beacons, _] = exchange(&nodes, &[], 0, true);
        for (now, counts) in [(399, true), (400, false)] {
            beacons.expire(&apart(&nodes, ME, now));
            assert_eq!(beacons.peer().is_some(), counts);
        }
    }

    #[test]
    fn only_the_partner_is_believed() {
        let nodes = TwoNodes::new("");
        let facts = apart(&nodes, ME, 0);
        let own = poll(&mut Beacons::default(), &facts, &[]);
        let theirs = poll(&mut Beacons::default(), &apart(&nodes, PEER, 0), &[]);
        let with_other_mac = PairFacts { partner_macs: Some(&[[2; 6]]), ..facts };
        let mut beacons = Beacons::default();
        assert!(!receive(&mut beacons, &facts, &own[0]));
        assert!(!receive(&mut beacons, &with_other_mac, &theirs[0]));
        assert!(receive(&mut beacons, &facts, &theirs[0]));
    }

    #[test]
    fn list_with_a_gap_is_ignored() {
        let nodes = TwoNodes::new("");
        let served: Vec<Vip> = (1..=120).map(|host| vip(&format!("10.99.2.{host}"))).collect();
        let frames = poll(&mut Beacons::default(), &apart(&nodes, PEER, 0), &served);
        let mut beacons = Beacons::default();
        for (arriving, known) in [(vec![0, 2], 0), (vec![0, 1, 2], 120)] {
            for index in arriving {
                receive(&mut beacons, &apart(&nodes, ME, 0), &frames[index]);
            }
            assert_eq!(beacons.peer().unwrap().vips().count(), known);
        }
    }

    #[test]
    fn beacons_decide_only_with_answered_pings() {
        let nodes = TwoNodes::new("");
        for do_pings_pass in [true, false] {
            let [beacons, _] = exchange(&nodes, &[], 200, do_pings_pass);
            assert_eq!(beacons.overrule_heartbeats(&apart(&nodes, ME, 200)), do_pings_pass);
            assert_eq!(beacons.does_peer_ignore_pings(), !do_pings_pass);
        }
    }
}
