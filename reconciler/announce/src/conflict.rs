//! Tracks foreign hosts that claim a VIP, and decides when to defend the VIP. The engine passes
//! only claims on declared VIPs.
//!
//! A held VIP is defended by RFC 5227, section 2.4, case (c): without end, and at most once in ten
//! seconds. The defence against a claim that comes sooner waits until the ten seconds are over, so
//! the defender speaks last.
//!
//! Peers are not foreign hosts. In a hand-over two nodes claim a VIP one after the other, and
//! membership decides which of them may (see also `repeats`). There is one exception: while a node
//! asks whether a VIP is free, a peer's answer counts too. Another program on that host may have
//! the VIP, as keepalived does during a migration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::arp::Operation;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};
use rendezvip_wire::ndp::Repr;

/// Minimum time between two defences of a VIP (RFC 5227, section 1.1: DEFEND_INTERVAL).
pub const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// How long a claim counts. The end of a conflict must be visible within a minute; the other half
/// of it is for the report.
pub const FORGET: Duration = Duration::from_secs(30);

/// The kind of frame that made a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClaimKind {
    /// An announcement: gratuitous ARP, or an unsolicited advertisement.
    Announced,
    /// An ARP reply, or a solicited advertisement.
    Answered,
    /// An ARP request or a solicitation. Both name their sender, and receivers learn its address.
    Asked,
}

/// A host claims an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The interface that received the claim.
    pub iface: InterfaceName,
    /// The address.
    pub vip: Vip,
    /// The MAC address that the frame gives for the VIP.
    pub mac: MacAddr,
    /// Kind of frame.
    pub kind: ClaimKind,
}

impl Claim {
    /// The claim of a frame, if it claims an address that can be a VIP. A probe claims none (RFC
    /// 5227, section 1.1; RFC 4862, section 5.4.2).
    pub fn of(iface: &InterfaceName, frame: &Frame) -> Option<Self> {
        let (address, mac, kind) = match &frame.body {
            Body::Arp(repr) => {
                let kind = match repr.operation {
                    _ if repr.is_gratuitous() => ClaimKind::Announced,
                    Operation::Request => ClaimKind::Asked,
                    Operation::Reply => ClaimKind::Answered,
                };
                (IpAddr::V4(repr.sender_ip), repr.sender_mac, kind)
            }
            Body::Ndp(Repr::Solicitation(solicitation)) => (
                IpAddr::V6(solicitation.source),
                solicitation.source_mac.unwrap_or(frame.source),
                ClaimKind::Asked,
            ),
            Body::Ndp(Repr::Advertisement(advertisement)) => {
                let kind = if advertisement.solicited {
                    ClaimKind::Answered
                } else {
                    ClaimKind::Announced
                };
                (
                    IpAddr::V6(advertisement.target),
                    advertisement.target_mac.unwrap_or(frame.source),
                    kind,
                )
            }
            Body::Echo(_) => return None,
        };
        Some(Self { iface: iface.clone(), vip: Vip::new(address).ok()?, mac, kind })
    }
}

/// The consequence of a claim, or of its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reaction {
    /// A foreign host claims a VIP. Reported once for each VIP and interface until the claim ends.
    Appeared {
        /// Interface that received the claim.
        iface: InterfaceName,
        /// The VIP.
        vip: Vip,
        /// MAC address of the foreign host.
        mac: MacAddr,
    },
    /// Announce the VIP once, now ([`Schedule::defend`](super::schedule::Schedule::defend)).
    Defend {
        /// Interface that received the claim.
        iface: InterfaceName,
        /// The VIP.
        vip: Vip,
    },
    /// The claim ended: there was none for [`FORGET`], or it was a peer's. Announce the VIP again
    /// ([`Schedule::repeat`](super::schedule::Schedule::repeat)).
    Gone {
        /// Interface that received the claim.
        iface: InterfaceName,
        /// The VIP.
        vip: Vip,
    },
}

/// The claim of a foreign host, for the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignClaim {
    /// The interface that received the claim.
    pub iface: InterfaceName,
    /// MAC address in the latest claim.
    pub mac: MacAddr,
    /// Time of the first claim.
    pub since: Instant,
    /// Time of the latest claim.
    pub last: Instant,
}

#[derive(Debug)]
struct ConflictState {
    mac: MacAddr,
    since: Instant,
    last: Instant,
    defended: Option<Instant>,
    /// The VIP is held and was claimed since the last defence.
    defence_due: bool,
}

impl ConflictState {
    fn deadline(&self) -> Instant {
        let gone = self.last + FORGET;
        match self.defended {
            Some(defended) if self.defence_due => gone.min(defended + DEFEND_INTERVAL),
            _ => gone,
        }
    }

    fn foreign(&self, iface: &InterfaceName) -> ForeignClaim {
        ForeignClaim { iface: iface.clone(), mac: self.mac, since: self.since, last: self.last }
    }
}

/// A VIP on one interface.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct VipOnInterface {
    vip: Vip,
    iface: InterfaceName,
}

/// The claims of foreign hosts. A VIP and interface have one record, however many hosts claim it.
#[derive(Debug, Default)]
pub struct Conflicts {
    ours: BTreeSet<MacAddr>,
    peers: BTreeSet<MacAddr>,
    records: BTreeMap<Vip, BTreeMap<InterfaceName, ConflictState>>,
    deadlines: BTreeSet<(Instant, VipOnInterface)>,
}

impl Conflicts {
    /// Starts without claims. Every host is foreign until [`set_ours`](Self::set_ours) and
    /// [`set_peers`](Self::set_peers) say otherwise.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the MAC addresses of this node's interfaces, including those that just changed.
    pub fn set_ours(&mut self, ours: BTreeSet<MacAddr>) -> Vec<Reaction> {
        self.ours = ours.clone();
        self.drop_claims(&ours, &BTreeSet::new())
    }

    /// Sets the MAC addresses of the declared nodes, from their heartbeats.
    pub fn set_peers(&mut self, peers: BTreeSet<MacAddr>) -> Vec<Reaction> {
        let new = peers.difference(&self.peers).copied().collect();
        self.peers = peers;
        self.drop_claims(&new, &BTreeSet::new())
    }

    /// Whether this node or a peer has the MAC address.
    pub fn is_node(&self, mac: MacAddr) -> bool {
        self.ours.contains(&mac) || self.peers.contains(&mac)
    }

    /// Whether the MAC address is a peer's and not also this node's.
    pub fn is_peer(&self, mac: MacAddr) -> bool {
        self.peers.contains(&mac) && !self.ours.contains(&mac)
    }

    /// Drops the claims of peers, except on these VIPs, which this node is about to acquire.
    pub fn drop_peer_claims(&mut self, except: &BTreeSet<Vip>) -> Vec<Reaction> {
        self.drop_claims(&self.peers.clone(), except)
    }

    fn all(&self) -> impl Iterator<Item = (Vip, &InterfaceName, &ConflictState)> + '_ {
        self.records.iter().flat_map(|(vip, by_interface)| {
            by_interface.iter().map(|(iface, record)| (*vip, iface, record))
        })
    }

    fn record(&self, at: &VipOnInterface) -> Option<&ConflictState> {
        self.records.get(&at.vip)?.get(&at.iface)
    }

    fn drop_claims(&mut self, of: &BTreeSet<MacAddr>, except: &BTreeSet<Vip>) -> Vec<Reaction> {
        let claims =
            self.all().filter(|(vip, _, record)| of.contains(&record.mac) && !except.contains(vip));
        let dropped: Vec<VipOnInterface> =
            claims.map(|(vip, iface, _)| VipOnInterface { vip, iface: iface.clone() }).collect();
        dropped.into_iter().map(|at| self.end(at)).collect()
    }

    fn end(&mut self, at: VipOnInterface) -> Reaction {
        if let Some(by_interface) = self.records.get_mut(&at.vip) {
            if let Some(record) = by_interface.remove(&at.iface) {
                self.deadlines.remove(&(record.deadline(), at.clone()));
            }
            if by_interface.is_empty() {
                self.records.remove(&at.vip);
            }
        }
        Reaction::Gone { vip: at.vip, iface: at.iface }
    }

    /// Changes a record, and keeps its entry in `deadlines` up to date.
    fn change(&mut self, at: &VipOnInterface, change: impl FnOnce(&mut ConflictState)) {
        if let Some(record) =
            self.records.get_mut(&at.vip).and_then(|by_interface| by_interface.get_mut(&at.iface))
        {
            self.deadlines.remove(&(record.deadline(), at.clone()));
            change(record);
            self.deadlines.insert((record.deadline(), at.clone()));
        }
    }

    /// Handles a claim on a declared VIP. `held`: this node has the VIP on that interface. `asked`:
    /// this node has sent a probe for the VIP.
    pub fn received(
        &mut self,
        now: Instant,
        claim: &Claim,
        held: bool,
        asked: bool,
    ) -> Vec<Reaction> {
        if self.ours.contains(&claim.mac) || (!asked && self.peers.contains(&claim.mac)) {
            return Vec::new();
        }
        let mut reactions = Vec::new();
        let at = VipOnInterface { vip: claim.vip, iface: claim.iface.clone() };
        if self.record(&at).is_none() {
            let record = ConflictState {
                mac: claim.mac,
                since: now,
                last: now,
                defended: None,
                defence_due: false,
            };
            self.deadlines.insert((record.deadline(), at.clone()));
            self.records.entry(claim.vip).or_default().insert(claim.iface.clone(), record);
            reactions.push(Reaction::Appeared {
                iface: claim.iface.clone(),
                vip: claim.vip,
                mac: claim.mac,
            });
        }
        self.change(&at, |record| {
            record.mac = claim.mac;
            record.last = now;
            record.defence_due = held;
        });
        reactions.extend(self.defence(now, &at));
        reactions
    }

    fn defence(&mut self, now: Instant, at: &VipOnInterface) -> Option<Reaction> {
        let record = self.record(at)?;
        if !record.defence_due
            || record.defended.is_some_and(|defended| now < defended + DEFEND_INTERVAL)
        {
            return None;
        }
        self.change(at, |record| {
            record.defended = Some(now);
            record.defence_due = false;
        });
        Some(Reaction::Defend { iface: at.iface.clone(), vip: at.vip })
    }

    /// Stops defending a VIP that this node has released.
    pub fn released(&mut self, vip: Vip) {
        for at in self.keys_of(vip) {
            self.change(&at, |record| record.defence_due = false);
        }
    }

    /// Forgets the claims on a VIP that is no longer declared.
    pub fn withdrawn(&mut self, vip: Vip) {
        for at in self.keys_of(vip) {
            self.end(at);
        }
    }

    fn keys_of(&self, vip: Vip) -> Vec<VipOnInterface> {
        let Some(by_interface) = self.records.get(&vip) else { return Vec::new() };
        by_interface.keys().map(|iface| VipOnInterface { vip, iface: iface.clone() }).collect()
    }

    /// Defences that are due, and claims that ended.
    pub fn poll(&mut self, now: Instant) -> Vec<Reaction> {
        let mut reactions = Vec::new();
        while let Some((deadline, at)) = self.deadlines.first().cloned()
            && deadline <= now
        {
            let over = self.record(&at).is_none_or(|record| record.last + FORGET <= now);
            if over {
                reactions.push(self.end(at));
            } else {
                reactions.extend(self.defence(now, &at));
            }
        }
        reactions
    }

    /// When to poll next.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// The latest foreign claim on a VIP.
    pub fn foreign_claim(&self, vip: Vip) -> Option<ForeignClaim> {
        self.records
            .get(&vip)?
            .iter()
            .map(|(iface, record)| record.foreign(iface))
            .max_by_key(|foreign| foreign.last)
    }

    /// All VIPs that foreign hosts claim.
    pub fn foreign_claims(&self) -> impl Iterator<Item = (Vip, ForeignClaim)> + '_ {
        self.all().map(|(vip, iface, record)| (vip, record.foreign(iface)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOREIGN: MacAddr = MacAddr([2, 0, 0, 0, 0, 0xee]);
    const PEER: MacAddr = MacAddr([2, 0, 0, 0, 0, 0x0b]);
    const OWN: MacAddr = MacAddr([2, 0, 0, 0, 0, 0x0a]);

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn vip() -> Vip {
        "10.99.0.100".parse().unwrap()
    }

    fn eth0() -> InterfaceName {
        InterfaceName::new("eth0").unwrap()
    }

    fn by(mac: MacAddr) -> Claim {
        Claim { iface: eth0(), vip: vip(), mac, kind: ClaimKind::Announced }
    }

    fn conflicts() -> Conflicts {
        let mut conflicts = Conflicts::new();
        conflicts.set_ours([OWN].into());
        conflicts.set_peers([PEER].into());
        conflicts
    }

    fn appeared() -> Reaction {
        Reaction::Appeared { iface: eth0(), vip: vip(), mac: FOREIGN }
    }

    fn defend() -> Reaction {
        Reaction::Defend { iface: eth0(), vip: vip() }
    }

    fn gone() -> Reaction {
        Reaction::Gone { iface: eth0(), vip: vip() }
    }

    /// A foreign host claims the VIP once a second for a minute. Its claim is forgotten 30 s after
    /// the last one.
    #[test]
    fn persistent_claim_is_defended_every_interval() {
        let mut conflicts = conflicts();
        let mut reactions = Vec::new();
        for second in 0..60 {
            let now = at(second * 1_000);
            reactions.extend(conflicts.poll(now).into_iter().map(|reaction| (second, reaction)));
            reactions.extend(
                conflicts
                    .received(now, &by(FOREIGN), true, false)
                    .into_iter()
                    .map(|reaction| (second, reaction)),
            );
        }
        let mut expected = vec![(0, appeared())];
        expected.extend((0..6).map(|n| (n * 10, defend())));
        assert_eq!(reactions, expected);
        assert_eq!(
            conflicts.foreign_claim(vip()),
            Some(ForeignClaim { iface: eth0(), mac: FOREIGN, since: at(0), last: at(59_000) })
        );
        let mut after = Vec::new();
        while let Some(deadline) = conflicts.next_deadline() {
            after.extend(conflicts.poll(deadline).into_iter().map(|reaction| (deadline, reaction)));
        }
        assert_eq!(after, [(at(60_000), defend()), (at(89_000), gone())]);
        assert_eq!(conflicts.foreign_claim(vip()), None);
    }

    #[test]
    fn single_claim_is_defended_once() {
        let mut conflicts = conflicts();
        assert_eq!(conflicts.received(at(0), &by(FOREIGN), true, false), [appeared(), defend()]);
        assert_eq!(conflicts.next_deadline(), Some(at(30_000)));
        assert_eq!(conflicts.poll(at(30_000)), [gone()]);
    }

    #[test]
    fn early_claim_waits_for_the_interval() {
        let mut conflicts = conflicts();
        conflicts.received(at(0), &by(FOREIGN), true, false);
        assert_eq!(conflicts.received(at(100), &by(FOREIGN), true, false), []);
        assert_eq!(conflicts.next_deadline(), Some(at(10_000)));
        assert_eq!(conflicts.poll(at(9_999)), []);
        assert_eq!(conflicts.poll(at(10_000)), [defend()]);
    }

    #[test]
    fn own_and_peer_claims_are_ignored() {
        let mut conflicts = conflicts();
        for mac in [OWN, PEER] {
            assert_eq!(conflicts.received(at(0), &by(mac), true, false), []);
        }
        assert_eq!((conflicts.foreign_claim(vip()), conflicts.next_deadline()), (None, None));
    }

    #[test]
    fn claim_of_a_new_peer_is_dropped() {
        let mut conflicts = conflicts();
        conflicts.received(at(0), &by(FOREIGN), true, false);
        assert_eq!(conflicts.set_peers([PEER, FOREIGN].into()), [gone()]);
        assert_eq!((conflicts.foreign_claim(vip()), conflicts.next_deadline()), (None, None));
    }

    #[test]
    fn only_held_vips_are_defended() {
        let mut conflicts = conflicts();
        assert_eq!(conflicts.received(at(0), &by(FOREIGN), false, false), [appeared()]);
        assert_eq!(conflicts.received(at(20_000), &by(FOREIGN), true, false), [defend()]);
        conflicts.received(at(21_000), &by(FOREIGN), true, false);
        conflicts.released(vip());
        assert_eq!(conflicts.poll(at(50_999)), []);
        assert_eq!(conflicts.poll(at(51_000)), [gone()]);
    }

    #[test]
    fn withdrawn_vip_has_no_conflict() {
        let mut conflicts = conflicts();
        conflicts.received(at(0), &by(FOREIGN), true, false);
        conflicts.received(
            at(0),
            &Claim { vip: "10.99.0.101".parse().unwrap(), ..by(FOREIGN) },
            true,
            false,
        );
        conflicts.withdrawn(vip());
        assert_eq!(
            conflicts.foreign_claims().map(|(vip, _)| vip.to_string()).collect::<Vec<_>>(),
            ["10.99.0.101"]
        );
    }

    #[test]
    fn flood_of_claimants_makes_one_record() {
        let mut conflicts = conflicts();
        let mut reactions = 0;
        for n in 0..10_000_u32 {
            let [_, a, b, c] = n.to_be_bytes();
            reactions +=
                conflicts.received(at(1), &by(MacAddr([0x0e, 0, 0, a, b, c])), true, false).len();
        }
        assert_eq!((reactions, conflicts.records.len(), conflicts.deadlines.len()), (2, 1, 1));
    }

    /// Every frame from which a receiver updates its neighbour cache is a claim.
    #[test]
    fn all_frames_but_probes_claim() {
        use super::super::frames::{LocalInterface, announcement, probe, question};
        use super::super::responder::answer;
        use super::super::schedule::{Announcement, Form};

        let claim = |frame: &Frame| {
            Claim::of(&eth0(), frame).map(|claim| (claim.vip.to_string(), claim.mac, claim.kind))
        };
        let port = |own: &str| LocalInterface {
            own: vec![own.parse().unwrap()],
            ..LocalInterface::with_mac(FOREIGN)
        };
        for (text, client) in [("10.99.0.100", "10.99.0.200"), ("fd99::100", "fd99::200")] {
            let vip: Vip = text.parse().unwrap();
            let of = |kind| Some((text.to_owned(), FOREIGN, kind));
            for form in [Form::Request, Form::Reply] {
                let frame = announcement(&Announcement { iface: eth0(), vip, form }, &port(client));
                assert_eq!(claim(&frame), of(ClaimKind::Announced));
            }
            assert_eq!(claim(&probe(vip, &port(client))), None);
            let other: Vip = client.parse().unwrap();
            assert_eq!(claim(&question(other, &port(text)).unwrap()), of(ClaimKind::Asked));
            let asked = question(vip, &LocalInterface { mac: PEER, ..port(client) }).unwrap();
            assert_eq!(
                claim(&answer(&asked, &port(client), |_| true).unwrap()),
                of(ClaimKind::Answered)
            );
        }
    }

    /// No peer serves a VIP while this node probes for it. A claim from a peer's host then comes
    /// from another program, such as keepalived.
    #[test]
    fn peer_claims_count_while_asking() {
        let mut conflicts = conflicts();
        assert_eq!(conflicts.received(at(0), &by(PEER), false, false), []);
        let reactions = conflicts.received(at(10), &by(PEER), false, true);
        assert!(matches!(reactions[..], [Reaction::Appeared { mac: PEER, .. }]), "{reactions:?}");
        assert_eq!(conflicts.set_peers([PEER, FOREIGN].into()), [], "a new peer changes nothing");
        assert!(conflicts.foreign_claim(vip()).is_some());
        assert_eq!(conflicts.received(at(20), &by(OWN), false, true), []);
        conflicts.drop_peer_claims(&[vip()].into());
        assert!(conflicts.foreign_claim(vip()).is_some(), "this node is about to acquire it");
        conflicts.drop_peer_claims(&BTreeSet::new());
        assert!(conflicts.foreign_claim(vip()).is_none(), "another node acquires it");
    }
}
