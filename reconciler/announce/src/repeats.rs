//! Decides when an owner announces a VIP again, because neighbours or switches may have learnt
//! another way to it.
//!
//! A hypervisor can stop a guest with all its clocks. The woken guest believes that its lease is
//! valid, and answers the requests that waited for it. These replies are unicast, so the new owner
//! sees none of them. The owner therefore announces again when a silent peer returns, and when a
//! peer claims a VIP.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::conflict::DEFEND_INTERVAL;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The time that a woken peer gets to stop answering. One announcement after its last reply then
/// corrects all neighbours.
const STOPPING: Duration = Duration::from_millis(50);

/// How long after a handover the last frames of the former owner may still wait in the socket.
const HANDOVER: Duration = Duration::from_millis(200);

/// Minimum time between two repeats for a new switch port. The kernel reports one migration or bond
/// failover several times.
const PORT_CHANGE_INTERVAL: Duration = Duration::from_millis(500);

/// The facts in a peer's heartbeat that show whether it may have answered for VIPs of this node.
#[derive(Debug, Clone, Copy)]
pub struct Contact {
    /// The peer was silent until this heartbeat.
    pub was_silent: bool,
    /// The number of the peer's view. A daemon that has just started has none.
    pub view: Option<u64>,
    /// The peer reports a lease, although a later view has left it out.
    pub has_outdated_lease: bool,
}

#[derive(Debug, Default)]
struct WatchedPeer {
    /// The peer knows that it does not own the VIPs that this node acquired before this time.
    informed_at: Instant,
    view: Option<u64>,
    has_outdated_lease: bool,
}

#[derive(Debug)]
struct Held {
    since: Instant,
    /// Claims of peers cause no repeat before this time, so that two owners cannot provoke each
    /// other without end.
    ignores_claims_until: Instant,
}

/// The VIPs that this node has to announce again.
#[derive(Debug, Default)]
pub struct Repeats {
    held: BTreeMap<Vip, Held>,
    peers: BTreeMap<NodeName, WatchedPeer>,
    /// These VIPs are announced together, at the earliest time that any of them needs.
    pending: BTreeSet<Vip>,
    due: Option<Instant>,
    /// The time of the last repeat for a new switch port.
    port_change_at: Option<Instant>,
}

impl Repeats {
    /// This node has begun to announce the VIP.
    pub fn acquired(&mut self, now: Instant, vip: Vip) {
        self.held.insert(vip, Held { since: now, ignores_claims_until: now + HANDOVER });
    }

    /// This node no longer answers for the VIP.
    pub fn released(&mut self, vip: Vip) {
        self.held.remove(&vip);
        self.pending.remove(&vip);
    }

    /// A heartbeat of a peer has arrived.
    pub fn heard(&mut self, now: Instant, name: &NodeName, contact: Contact) {
        let peer = self.peers.entry(name.clone()).or_default();
        // A guest that was reverted to a snapshot may have owned any VIP at that time.
        let is_reverted = contact.view.is_some() && contact.view < peer.view;
        let informed_at = if is_reverted { Instant::ZERO } else { peer.informed_at };
        let has_returned = contact.was_silent && contact.view.is_some();
        let has_changed = contact.has_outdated_lease != peer.has_outdated_lease;
        *peer = WatchedPeer {
            informed_at: if contact.has_outdated_lease { informed_at } else { now },
            view: contact.view,
            has_outdated_lease: contact.has_outdated_lease,
        };
        if !(has_returned || is_reverted || has_changed) {
            return;
        }
        let taken = self
            .held
            .iter()
            .filter(|(_, held)| held.since >= informed_at)
            .map(|(vip, _)| *vip)
            .collect();
        let due = if contact.has_outdated_lease { now + STOPPING } else { now };
        self.plan(due, taken);
    }

    /// A frame of a peer has claimed the VIP.
    pub fn claimed_by_peer(&mut self, now: Instant, vip: Vip) {
        let Some(held) = self.held.get_mut(&vip) else { return };
        if now >= held.ignores_claims_until {
            held.ignores_claims_until = now + DEFEND_INTERVAL;
            self.plan(now + STOPPING, vec![vip]);
        }
    }

    /// The host may be behind another switch port, and the switches have to learn the MAC addresses
    /// of these VIPs there.
    pub fn port_changed(&mut self, now: Instant, vips: Vec<Vip>) {
        let due = match self.port_change_at {
            Some(planned) if planned > now => planned,
            Some(last) => now.max(last + PORT_CHANGE_INTERVAL),
            None => now,
        };
        self.port_change_at = Some(due);
        self.plan(due, vips);
    }

    fn plan(&mut self, due: Instant, vips: Vec<Vip>) {
        if !vips.is_empty() {
            self.pending.extend(vips);
            self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
        }
    }

    /// The VIPs to announce again now.
    pub fn poll(&mut self, now: Instant) -> Vec<Vip> {
        if self.due.take_if(|due| *due <= now).is_none() {
            return Vec::new();
        }
        let vips = std::mem::take(&mut self.pending);
        for vip in &vips {
            if let Some(held) = self.held.get_mut(vip) {
                held.ignores_claims_until = held.ignores_claims_until.max(now + HANDOVER);
            }
        }
        vips.into_iter().collect()
    }

    /// When to poll next.
    pub const fn next_deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Forgets nodes that are no longer peers.
    pub fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.peers.retain(|name, _| is_peer(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: Contact = Contact { was_silent: false, view: Some(5), has_outdated_lease: false };

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn vip(host: u8) -> Vip {
        Vip::new([10, 99, 0, host].into()).unwrap()
    }

    fn hear(repeats: &mut Repeats, millis: u64, contact: Contact) -> Vec<Vip> {
        repeats.heard(at(millis), &NodeName::new("edge-a").unwrap(), contact);
        repeats.poll(at(millis))
    }

    /// The node has always had the first VIP, and took the second after its peer fell silent.
    fn after_takeover() -> Repeats {
        let mut repeats = Repeats::default();
        repeats.acquired(at(0), vip(1));
        assert_eq!(hear(&mut repeats, 1_000, MEMBER), []);
        repeats.acquired(at(1_200), vip(2));
        repeats
    }

    #[test]
    fn returning_peer_repeats_taken_vips() {
        let mut repeats = after_takeover();
        assert_eq!(hear(&mut repeats, 6_000, Contact { was_silent: true, ..MEMBER }), [vip(2)]);
        assert_eq!(hear(&mut repeats, 6_100, MEMBER), []);
    }

    #[test]
    fn restarted_peer_repeats_nothing() {
        assert_eq!(
            hear(&mut after_takeover(), 6_000, Contact { was_silent: true, view: None, ..MEMBER }),
            []
        );
    }

    #[test]
    fn reverted_peer_repeats_all_vips() {
        assert_eq!(
            hear(&mut after_takeover(), 6_000, Contact { view: Some(2), ..MEMBER }),
            [vip(1), vip(2)]
        );
    }

    #[test]
    fn owner_announces_after_outdated_lease() {
        let mut repeats = after_takeover();
        let outdated = Contact { has_outdated_lease: true, ..MEMBER };
        assert_eq!(hear(&mut repeats, 6_000, Contact { was_silent: true, ..outdated }), []);
        assert_eq!(repeats.poll(at(6_050)), [vip(2)]);
        assert_eq!(hear(&mut repeats, 6_100, outdated), []);
        assert_eq!(hear(&mut repeats, 6_160, MEMBER), [vip(2)]);
    }

    #[test]
    fn constant_claims_cause_few_repeats() {
        let mut repeats = after_takeover();
        let mut times = Vec::new();
        for millis in (1_200..20_000).step_by(50) {
            repeats.claimed_by_peer(at(millis), vip(2));
            times.extend(repeats.poll(at(millis)).iter().map(|_| millis));
        }
        assert_eq!(times, [1_450, 11_450]);
    }

    #[test]
    fn port_changes_share_a_repeat() {
        let mut repeats = after_takeover();
        for (millis, repeated) in [(5_000, 1), (5_050, 0), (5_200, 0)] {
            repeats.port_changed(at(millis), vec![vip(1)]);
            assert_eq!(repeats.poll(at(millis)).len(), repeated);
        }
        assert_eq!(repeats.poll(at(5_500)), [vip(1)]);
        assert_eq!(repeats.next_deadline(), None);
    }
}
