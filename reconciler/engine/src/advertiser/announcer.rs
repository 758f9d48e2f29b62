//! Sends the ARP and neighbour discovery frames for VIPs, and reacts to those of other hosts.
//!
//! This file connects the state machines in `announce`, so that all their frames share the rate
//! limits of one [`Schedule`]. *Room* is the number of frames that a limit still allows now.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::event::LocalInterface;
use rendezvip_announce::backlog::Backlog;
use rendezvip_announce::conflict::{
    Claim, ClaimKind, Conflicts, DEFEND_INTERVAL, ForeignClaim, Reaction,
};
use rendezvip_announce::frames::{announcement, own_addresses, probe, question};
use rendezvip_announce::probe::{PROBE_INTERVAL, PROBES, Prober};
use rendezvip_announce::repeats::{Contact, Repeats};
use rendezvip_announce::resolve::{Contradiction, Expected, Resolver};
use rendezvip_announce::responder::answer;
use rendezvip_announce::schedule::{Announcement, Form, Schedule};
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;

/// How long a VIP counts as free after a probe without an answer. Another host may take it after
/// that.
const FREE_FOR: Duration = Duration::from_secs(1);

/// Interval between probes of a VIP that a foreign host claims.
const PROBE_AGAIN: Duration = Duration::from_secs(2);

/// Maximum number of probes a second that check the VIPs of other owners. It is low, because these
/// probes continue at rest.
const OWNER_PROBE_RATE: u32 = 2;

/// Maximum delay of these probes, so that they need no wake-up of their own. A node with hundreds
/// of VIPs probes continuously.
const OWNER_PROBES_WAIT: Duration = Duration::from_millis(200);

/// Minimum time between two requests for VIPs of this node.
const OWN_VIP_INTERVAL: Duration = Duration::from_secs(1);

/// The limit for all frames a second on an interface, until [`Announcer::set_rates`] is called.
const DEFAULT_RATE: u32 = 10_000;
/// The corresponding limit for announcements after the first round.
const DEFAULT_REFRESH_RATE: u32 = 15;

/// Frames to send, each on its interface.
pub(crate) type Frames = Vec<(InterfaceName, Frame)>;

/// Sends and receives frames about VIPs.
#[derive(Debug)]
pub(super) struct Announcer {
    schedule: Schedule,
    conflicts: Conflicts,
    repeats: Repeats,
    interfaces: BTreeMap<InterfaceName, LocalInterface>,
    /// All virtual MAC addresses of the cluster.
    virtual_macs: BTreeSet<MacAddr>,
    /// The virtual MAC address of each announced VIP that has one.
    macs: BTreeMap<Vip, MacAddr>,
    /// Probes VIPs without a previous owner.
    prober: Prober,
    /// VIPs for which no host answered a probe, with the time of the result.
    free: BTreeMap<Vip, Instant>,
    /// Number of entries that `free` has got so far.
    free_vips_found: u64,
    /// Checks that the VIPs of other nodes resolve to their owners.
    resolver: Resolver,
    /// The VIPs of this node that it has asked for lately, each with the time.
    asked_own: BTreeMap<Vip, Instant>,
    backlog: Backlog,
    /// Frames that leave with the next poll. The schedule has counted them.
    out: Frames,
}

impl Default for Announcer {
    fn default() -> Self {
        Self {
            schedule: Schedule::new(DEFAULT_RATE, DEFAULT_REFRESH_RATE),
            conflicts: Conflicts::new(),
            repeats: Repeats::default(),
            interfaces: BTreeMap::new(),
            virtual_macs: BTreeSet::new(),
            macs: BTreeMap::new(),
            prober: Prober::default(),
            free: BTreeMap::new(),
            free_vips_found: 0,
            resolver: Resolver::new(OWNER_PROBE_RATE),
            asked_own: BTreeMap::new(),
            backlog: Backlog::default(),
            out: Vec::new(),
        }
    }
}

impl Announcer {
    /// Maximum numbers of all frames and of later announcements a second, on each interface.
    pub(crate) fn set_rates(&mut self, rate: u32, refresh: u32) {
        self.schedule = Schedule::new(rate, refresh);
    }

    /// Probes exactly these VIPs of other owners from now on.
    pub(crate) fn probe_owners(&mut self, now: Instant, wanted: BTreeMap<Vip, Expected>) {
        self.resolver.set(now, wanted);
    }

    /// The owner that probes of the VIP expect, if it is probed.
    pub(crate) fn probed_owner(&self, vip: Vip) -> Option<&Expected> {
        self.resolver.expected(vip)
    }

    /// VIPs whose owner, by its record, serves them while the network shows otherwise.
    pub(crate) fn contradictions(&self) -> impl Iterator<Item = (Vip, Contradiction)> + '_ {
        self.resolver.contradictions()
    }

    /// The interfaces changed: a new MAC address and a link that is back are announced.
    pub(crate) fn set_interfaces(
        &mut self,
        now: Instant,
        interfaces: &BTreeMap<InterfaceName, LocalInterface>,
    ) {
        for (name, interface) in interfaces {
            let known = self.interfaces.get(name);
            let new_mac = known.is_some_and(|known| known.mac != interface.mac);
            if new_mac {
                // Announce the node's own addresses first. Otherwise acknowledgements of peers go
                // to the old MAC address.
                for frame in own_addresses(interface) {
                    self.backlog.add_urgent(name, frame);
                }
            }
            if new_mac || (interface.usable && !known.is_some_and(|known| known.usable)) {
                self.schedule.repeat_on(now, name);
            }
        }
        self.interfaces.clone_from(interfaces);
        let ours = self.interfaces.values().map(|port| port.mac).collect();
        let reactions = self.conflicts.set_ours(ours);
        self.react_to_conflicts(now, reactions);
    }

    /// The virtual MAC addresses of the cluster. Returns whether they changed, so that
    /// [`Self::set_peers`] has to follow.
    pub(crate) fn set_virtual_macs(&mut self, macs: BTreeSet<MacAddr>) -> bool {
        let has_changed = macs != self.virtual_macs;
        self.virtual_macs = macs;
        has_changed
    }

    /// The VIP's frames have this MAC address, or else that of their interface.
    pub(crate) fn use_mac(&mut self, vip: Vip, mac: Option<MacAddr>) {
        self.macs.remove(&vip);
        self.macs.extend(mac.map(|mac| (vip, mac)));
    }

    /// The interface from which a VIP's frames are built. It has the VIP's virtual MAC address, if
    /// there is one.
    pub(crate) fn port(
        &self,
        interface: &InterfaceName,
        vip: Vip,
    ) -> Option<Cow<'_, LocalInterface>> {
        let port = self.interfaces.get(interface)?;
        Some(self.macs.get(&vip).map_or(Cow::Borrowed(port), |mac| {
            Cow::Owned(LocalInterface { mac: *mac, ..port.clone() })
        }))
    }

    /// Sends one announcement, so that switches remember the VIP's MAC address. Does nothing if
    /// starting VIPs need the room. `served` is the number of VIPs on this node.
    pub(crate) fn remind(
        &mut self,
        now: Instant,
        interface: &InterfaceName,
        vip: Vip,
        served: usize,
    ) {
        let what = Announcement { iface: interface.clone(), vip, form: Form::Request };
        let Some(frame) = self.port(interface, vip).map(|port| announcement(&what, &port)) else {
            return;
        };
        if self.spare_room(now, served) > 0 && self.inspection_room_on(now, interface) > 0 {
            self.send(now, interface.clone(), frame);
        }
    }

    fn send(&mut self, now: Instant, interface: InterfaceName, frame: Frame) {
        self.count(now, &interface, &frame);
        self.out.push((interface, frame));
    }

    /// Sends a frame before all others, as soon as `announce.rate` allows.
    pub(crate) fn send_urgently(&mut self, interface: &InterfaceName, frame: Frame) {
        self.backlog.add_urgent(interface, frame);
    }

    /// The MAC addresses of the declared nodes. They use the virtual ones, too.
    pub(crate) fn set_peers(&mut self, now: Instant, mut peers: BTreeSet<MacAddr>) {
        peers.extend(&self.virtual_macs);
        let reactions = self.conflicts.set_peers(peers);
        self.react_to_conflicts(now, reactions);
    }

    /// Begins the announcements of VIPs that this node has started.
    pub(crate) fn announce(&mut self, now: Instant, interface: &InterfaceName, vips: &[Vip]) {
        self.schedule.acquired(now, interface, vips.iter().copied());
        for vip in vips {
            self.repeats.acquired(now, *vip);
        }
    }

    /// A heartbeat of a peer has arrived.
    pub(crate) fn heard_peer(&mut self, now: Instant, name: &NodeName, contact: Contact) {
        self.repeats.heard(now, name, contact);
    }

    /// The host may be behind another switch port. The kernel teaches the switches the host's own
    /// MAC addresses, but no virtual one.
    pub(crate) fn port_changed(&mut self, now: Instant) {
        self.repeats.port_changed(now, self.macs.keys().copied().collect());
    }

    /// Repeats all announcements of these VIPs: another host answered for them until now.
    pub(crate) fn announce_again(&mut self, now: Instant, vips: &[Vip]) {
        self.schedule.repeat(now, vips);
    }

    /// Cancels the announcements of a VIP that this node has stopped.
    pub(crate) fn release(&mut self, vip: Vip) {
        // A VRRP router with the same MAC address must not delay the next start of the VIP.
        if let Some(mac) = self.macs.remove(&vip)
            && self.foreign_claim(vip).is_some_and(|claim| claim.mac == mac)
        {
            self.conflicts.withdrawn(vip);
        }
        self.schedule.released(vip);
        self.repeats.released(vip);
        self.conflicts.released(vip);
    }

    /// Forgets the probes and conflicts of a VIP.
    pub(crate) fn forget(&mut self, vip: Vip) {
        self.conflicts.withdrawn(vip);
        self.prober.forget(vip);
        self.free.remove(&vip);
    }

    /// Whether the VIP is free, as far as probes show. Sends probes if that is unknown.
    pub(crate) fn probe_until_free(
        &mut self,
        now: Instant,
        interface: &InterfaceName,
        vip: Vip,
    ) -> bool {
        if let Some(foreign) = self.conflicts.foreign_claim(vip) {
            // The claim counts until a whole series of slow probes has had no reply.
            let last_probe_at = foreign.last + PROBE_AGAIN * PROBES;
            if now < last_probe_at + PROBE_INTERVAL {
                // The foreign host may be gone before its claim expires.
                self.prober.ask(now.max(foreign.last + PROBE_AGAIN), interface, vip, PROBE_AGAIN);
                return false;
            }
            self.forget(vip);
        }
        if self.free.get(&vip).is_some_and(|since| now < *since + FREE_FOR) {
            return true;
        }
        self.prober.ask(now, interface, vip, PROBE_INTERVAL);
        false
    }

    /// Queues a unicast request for another host's address to each of these MAC addresses.
    pub(crate) fn ask_host(
        &mut self,
        interface: &InterfaceName,
        address: Vip,
        macs: impl Iterator<Item = MacAddr>,
    ) {
        let Some(question) =
            self.interfaces.get(interface).and_then(|port| question(address, port))
        else {
            return;
        };
        let questions = macs.map(|mac| Frame { destination: mac, ..question });
        self.backlog.ask(interface, address, questions);
    }

    /// Whether a request of [`Self::ask_host`] is still waiting for room, or left after `since`.
    pub(crate) fn asks_host_after(&self, address: Vip, since: Instant) -> bool {
        self.backlog.asks_after(address, since)
    }

    /// Asks whether another host has a VIP that this node serves, as often as the node may defend
    /// the VIP.
    pub(crate) fn ask_for_own_vip(&mut self, now: Instant, interface: &InterfaceName, vip: Vip) {
        self.asked_own.retain(|_, at| now < *at + DEFEND_INTERVAL);
        if self.asked_own.contains_key(&vip)
            || self.asked_own.values().any(|at| now < *at + OWN_VIP_INTERVAL)
        {
            return;
        }
        self.asked_own.insert(vip, now);
        let request = self.interfaces.get(interface).and_then(|port| question(vip, port));
        self.backlog.ask(interface, vip, request.into_iter());
    }

    /// A VRRP router sends from the virtual MAC address of a served VIP, and so draws the VIP's
    /// traffic to its own port.
    pub(crate) fn heard_vrrp_router(
        &mut self,
        now: Instant,
        interface: &InterfaceName,
        vip: Vip,
        mac: MacAddr,
    ) {
        let claim = Claim { iface: interface.clone(), vip, mac, kind: ClaimKind::Announced };
        // Peers use this MAC address too, but send no VRRP. So the claim counts like the reply to a
        // probe.
        let is_probed = true;
        let is_served_here = true;
        let reactions = self.conflicts.received(now, &claim, is_served_here, is_probed);
        self.react_to_conflicts(now, reactions);
    }

    /// All frames that arrived before `now` have been processed. Only then does a missing answer
    /// count, because replies may wait in the socket while the node is busy.
    pub(crate) fn frames_were_read(&mut self, now: Instant) {
        for (interface, vip) in self.prober.unanswered(now) {
            // A probe on a link without carrier reached no host.
            if self.conflicts.foreign_claim(vip).is_none()
                && self.interfaces.get(&interface).is_some_and(|it| it.usable)
            {
                self.free.insert(vip, now);
                self.free_vips_found += 1;
            }
        }
    }

    pub(crate) const fn free_vips_found(&self) -> u64 {
        self.free_vips_found
    }

    /// Sets the VIPs that this node must start. Probes of other VIPs end.
    pub(crate) fn set_starting(&mut self, vips: &BTreeSet<Vip>) {
        self.prober.retain(vips);
        // The reactions ask for no announcement, as this node serves none of these VIPs.
        self.conflicts.drop_peer_claims(vips);
    }

    /// The node probes every VIP again before it next claims it.
    pub(crate) fn forget_probes(&mut self) {
        self.prober.clear();
        self.free.clear();
    }

    /// Handles a frame in which another host claims a VIP of this cluster.
    pub(crate) fn receive_claim(&mut self, now: Instant, claim: &Claim, is_served_here: bool) {
        self.resolver.received(claim);
        if is_served_here && self.conflicts.is_peer(claim.mac) {
            self.repeats.claimed_by_peer(now, claim.vip);
        }
        let is_probed = self.prober.awaits_reply(claim.vip);
        let reactions = self.conflicts.received(now, claim, is_served_here, is_probed);
        self.react_to_conflicts(now, reactions);
    }

    /// Replies to a request for a VIP.
    pub(crate) fn reply(
        &mut self,
        now: Instant,
        interface: &InterfaceName,
        vip: Vip,
        request: &Frame,
    ) {
        let Some(port) = self.port(interface, vip) else { return };
        let mut request = *request;
        // A neighbour with an older entry sends its request to the host's own MAC address.
        if self.interfaces.get(interface).is_some_and(|host| host.mac == request.destination) {
            request.destination = port.mac;
        }
        // A reply counts towards the limits but never waits, because a flood of requests would keep
        // it from the client that needs it.
        if let Some(reply) = answer(&request, &port, |_| true) {
            self.schedule.sent(now, interface);
            self.out.push((interface.clone(), reply));
        }
    }

    fn react_to_conflicts(&mut self, now: Instant, reactions: Vec<Reaction>) {
        for reaction in reactions {
            match reaction {
                Reaction::Appeared { vip, .. } => {
                    self.prober.forget(vip);
                    self.free.remove(&vip);
                }
                Reaction::Defend { iface, vip } => self.schedule.defend(now, &iface, vip),
                Reaction::Gone { vip, .. } => self.schedule.repeat(now, &[vip]),
            }
        }
    }

    /// The foreign host that claims the VIP.
    pub(crate) fn foreign_claim(&self, vip: Vip) -> Option<ForeignClaim> {
        self.conflicts.foreign_claim(vip)
    }

    /// All VIPs that foreign hosts claim.
    pub(crate) fn foreign_claims(&self) -> impl Iterator<Item = (Vip, ForeignClaim)> + '_ {
        self.conflicts.foreign_claims()
    }

    /// Frames to send now.
    pub(crate) fn poll(&mut self, now: Instant) -> Frames {
        let reactions = self.conflicts.poll(now);
        self.react_to_conflicts(now, reactions);
        self.schedule.repeat(now, &self.repeats.poll(now));
        self.out.extend(self.backlog.poll(now, &mut self.schedule));
        self.schedule.yield_to_probes(|| self.prober.delays_a_start());
        let due = self.schedule.poll(now);
        let room = self.schedule.room(now);
        for (interface, vip) in self.prober.poll(now, room) {
            if let Some(port) = self.interfaces.get(&interface) {
                self.send(now, interface, probe(vip, port));
            }
        }
        let room = self.schedule.room(now).min(self.schedule.inspection_room(now));
        if room > 0 {
            for (interface, vip) in self.resolver.poll(now, room) {
                if let Some(port) = self.interfaces.get(&interface) {
                    let mut frame = question(vip, port).unwrap_or_else(|| probe(vip, port));
                    // A hypervisor may pass frames from a virtual address and drop those to it.
                    let expected = self
                        .resolver
                        .expected(vip)
                        .and_then(|it| it.macs.first())
                        .map(|mac| MacAddr(*mac));
                    frame.destination = expected
                        .filter(|mac| self.virtual_macs.contains(mac))
                        .unwrap_or(frame.destination);
                    self.send(now, interface, frame);
                }
            }
        }
        for due in due {
            let frame = self.port(&due.iface, due.vip).map(|port| announcement(&due, &port));
            self.out.extend(frame.map(|frame| (due.iface, frame)));
        }
        std::mem::take(&mut self.out)
    }

    /// The VIPs whose announcements the last poll began.
    pub(crate) fn begun(&self) -> &[Vip] {
        self.schedule.begun()
    }

    /// Number of frames that may leave now without delaying the start of a VIP. `served` is the
    /// number of VIPs on this node.
    pub(crate) fn spare_room(&mut self, now: Instant, served: usize) -> usize {
        if self.prober.delays_a_start() { 0 } else { self.schedule.spare_room(now, served) }
    }

    /// Number of ARP frames that the limit for ARP inspection still allows now on this interface.
    pub(crate) fn inspection_room_on(&mut self, now: Instant, interface: &InterfaceName) -> usize {
        self.schedule.inspection_room_on(now, interface)
    }

    /// Number of ARP frames that the limit for ARP inspection still allows now on each interface.
    pub(crate) fn inspection_room(&mut self, now: Instant) -> usize {
        self.schedule.inspection_room(now)
    }

    /// Maximum number of requests a second for one neighbour, if this number of nodes may ask it at
    /// the same time.
    pub(crate) fn rate_per_neighbour(&self, nodes: usize) -> u32 {
        u32::try_from(self.schedule.rate() / nodes.max(1)).unwrap_or(u32::MAX).max(1)
    }

    /// Counts a frame that the caller sends towards the limits.
    pub(crate) fn count(&mut self, now: Instant, interface: &InterfaceName, frame: &Frame) {
        self.schedule.count_unsolicited(now, interface, frame);
    }

    /// Whether this node or a peer has the MAC address.
    pub(crate) fn is_node(&self, mac: MacAddr) -> bool {
        self.conflicts.is_node(mac)
    }

    /// Whether probes of owners are due. They wait for a full step, up to [`OWNER_PROBES_WAIT`].
    pub(crate) fn are_owner_probes_due(&self, now: Instant) -> bool {
        self.resolver.next_deadline().is_some_and(|due| due <= now)
    }

    /// When to poll next.
    pub(crate) fn next_deadline(&self) -> Instant {
        let has_room_at = self.schedule.has_room_at();
        let deadlines = [
            self.schedule.next_deadline(),
            self.conflicts.next_deadline(),
            self.backlog.next_deadline(),
            self.repeats.next_deadline(),
            self.prober.next_deadline(has_room_at),
            self.resolver.next_deadline().map(|due| {
                (due + OWNER_PROBES_WAIT)
                    .max(has_room_at)
                    .max(self.schedule.has_inspection_room_at())
            }),
        ];
        deadlines.into_iter().flatten().min().unwrap_or(Instant::NEVER)
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.repeats.retain_peers(is_peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Probes and first announcements of a third of 10,000 VIPs exceed the limit of a second. ARP
    /// replies must not fill the next one.
    #[test]
    fn arp_replies_delay_no_start() {
        let mut announcer = Announcer::default();
        let eth0 = InterfaceName::new("eth0").unwrap();
        let interface = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 1]));
        announcer.set_interfaces(Instant::ZERO, &BTreeMap::from([(eth0.clone(), interface)]));
        let vip =
            |number: u32| format!("10.0.{}.{}", number / 200, number % 200 + 1).parse().unwrap();
        let mut waiting: Vec<Vip> = (0..3_400).map(vip).collect();
        let (mut now, mut sent, mut last_start) = (Instant::ZERO, 0, Instant::ZERO);
        while now < Instant::ZERO + Duration::from_millis(2_500) {
            announcer.frames_were_read(now);
            let free: Vec<Vip> = waiting
                .extract_if(.., |vip| announcer.probe_until_free(now, &eth0, *vip))
                .collect();
            announcer.announce(now, &eth0, &free);
            last_start = if free.is_empty() { last_start } else { now };
            sent += announcer.poll(now).len();
            assert!(announcer.next_deadline() > now, "the node would spin at {now:?}");
            now = announcer.next_deadline();
        }
        assert!(
            waiting.is_empty() && last_start < Instant::ZERO + Duration::from_millis(1_450),
            "{last_start:?}"
        );
        assert!(sent >= 3_400 * 5, "three probes and both forms: {sent}");
    }

    #[test]
    fn forgotten_questions_wake_nobody() {
        let mut announcer = Announcer::default();
        let eth0 = InterfaceName::new("eth0").unwrap();
        let interface = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 1]));
        announcer.set_interfaces(Instant::ZERO, &BTreeMap::from([(eth0.clone(), interface)]));
        let vip = "10.0.0.7".parse().unwrap();
        assert!(!announcer.probe_until_free(Instant::ZERO, &eth0, vip), "a probe comes first");
        let mut now = Instant::ZERO;
        for round in 0..=PROBES {
            now = announcer.next_deadline();
            assert_eq!(now, Instant::ZERO + PROBE_INTERVAL * round);
            announcer.frames_were_read(now);
            assert_eq!(announcer.poll(now).len(), usize::from(round < PROBES));
        }
        assert_eq!(announcer.next_deadline(), Instant::NEVER);
        assert!(announcer.probe_until_free(now, &eth0, vip), "nobody answered");
        assert!(
            !announcer.probe_until_free(now + FREE_FOR, &eth0, vip),
            "another host may have taken it since"
        );
    }
}
