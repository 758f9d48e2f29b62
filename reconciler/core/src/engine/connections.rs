//! Open connections whose VIP moved: each goes on at the node that accepted it, as long as the pool's `handover.linger`.
//!
//! In: VIPs that moved away or were lost with the lease, VIPs that have connections as the agent counts, what peers report. Out:
//! [`Shared`], by which the agent passes packets on, and this node's own report to its peers. Not here: when a VIP
//! moves (`handover`), the packets (`agent`).
//!
//! A packet reaches the owner of its VIP. An owner that does not know the connection passes the packet to the *holders* of this VIP:
//! nodes that report open connections of it although they no longer own it. So no node needs to know the history of a VIP.
//!
//! A connection that nobody knows must be reset, or its client waits for a quarter of an hour. Only the owner can tell, so the kernels of
//! holders send their resets to the owner. It resets the connection once each holder has sent one, and its own kernel as well.
//!
//! A node may also lose its VIPs without a plan, because its daemon or the whole machine stood still for longer than a lease. Its
//! connections could go on, but its successor hears nothing from it. So the successor asks the silent node's host by ARP, and expects no
//! reset from it if that does not answer within the pool's patience. It also asks the hosts of nodes that left, because these may be switched off later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use super::former_vips::FormerVips;
use super::host::{Shared, Spreading};
use super::vips::Attachment;
use crate::announce::conflict::{Claim, ClaimKind};
use crate::manifest::desired::{Attach, Spread};
use crate::name::{InterfaceName, NodeName};
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::ethernet::MacAddr;
use crate::wire::frame::Frame;

/// How long this node still leaves resets to the owner after its own connections have ended. Peers may send it copies until they have
/// heard of that.
pub(super) const QUIET: Duration = Duration::from_secs(10);

/// How long a silent holder still gets packets whose host this node cannot ask for a sign of life.
const SILENCE: Duration = Duration::from_millis(500);

/// A connection that was on its way when its VIP moved is counted by then.
const ARRIVAL: Duration = Duration::from_secs(1);

/// How long a stopping daemon relies on the last count of connections.
const FRESH: Duration = Duration::from_secs(3);

/// How long a former owner counts as a holder before it has reported whether it has connections.
const UNREPORTED: Duration = Duration::from_secs(1);

/// How long the host of a silent holder has to answer. Clients of a dead host are not reset before that, and most of them repeat
/// their packets only later (the minimum of Linux is 200 ms).
const ANSWER: Duration = Duration::from_millis(100);

/// Maximum number of MAC addresses at which a silent node is asked. A host has one for each bridge and container.
const MAX_ASKED: usize = 32;

/// A locally administered MAC address that no host has.
const NOBODY: MacAddr = MacAddr([0x02, 0x72, 0x76, 0x69, 0x70, 0x00]);

/// How long an answer counts, and the interval between questions to a host that does not answer.
const ALIVE: Duration = Duration::from_secs(1);

/// The host of a node that left is off once it has not answered so many questions in a row. It had answered before, and a lost frame
/// must not end its connections.
const MISSED: u8 = 3;

/// Connections that outlive a planned move.
#[derive(Debug, Default)]
pub(super) struct Connections {
    /// VIPs that moved away, and whose connections go on here.
    kept: BTreeMap<Vip, Kept>,
    /// VIPs whose connections here have ended, each with the end of [`QUIET`].
    ended: BTreeMap<Vip, Instant>,
    /// Nodes that may have connections of VIPs that moved away from them.
    holders: BTreeMap<NodeName, Holder>,
    /// Their reports, and this node's own.
    pub former_vips: FormerVips,
    /// Questions to the hosts of silent holders, by the address that was asked for.
    asked: BTreeMap<Vip, Question>,
    /// The MAC address that each node's address last had on the wire. A host that is not listed is asked at all its MAC addresses.
    host_macs: BTreeMap<Vip, MacAddr>,
    /// VIPs with connections at the last count.
    connected: (Instant, BTreeSet<Vip>),
    /// The result for the host.
    pub shared: Arc<Shared>,
    /// `kept` or `holders` changed since `shared` was determined.
    changed: bool,
    /// Changes of the VIPs served, as of that time.
    serving: u64,
}

/// A node that may have connections of VIPs that it does not own.
#[derive(Debug, Default)]
struct Holder {
    /// The version of its report; `None` while it reports no connection.
    reported: Option<(u64, u64)>,
    /// VIPs that others took from it, and until when it may have connections of these that it has not reported.
    taken: BTreeSet<Vip>,
    taken_until: Instant,
    /// Its host is alive until then; `NEVER` while its heartbeats arrive.
    alive_until: Instant,
    /// Questions in a row that its host has not answered. None before the first answer.
    missed: Option<u8>,
    /// Its host does not answer, and the patience of pools with at most this one is over.
    given_up: Option<Duration>,
}

/// The question whether the host of a silent node is alive.
///
/// Overlay networks answer ARP for their hosts, also for dead ones. Some do so only if the question goes to all hosts, so it goes to the
/// node's own MAC addresses. The first time it also goes to one that no host has. Two equal answers show that the network answers.
#[derive(Debug)]
struct Question {
    name: NodeName,
    /// The MAC addresses in the answers.
    answers: BTreeSet<MacAddr>,
    asked_at: Instant,
    /// The question also went to [`NOBODY`].
    tests_network: bool,
    /// The answers came from the network.
    is_forged: bool,
}

/// A VIP that moved away.
#[derive(Debug, Clone, Copy)]
struct Kept {
    since: Instant,
    /// Its connections go on until then.
    until: Instant,
    /// The host accepts traffic until then, even without a connection.
    accepts_until: Instant,
    attach: Attach,
    /// No view took it from this node: the host serves no new client.
    is_closed: bool,
}

impl Connections {
    /// Connections of a VIP that moves away go on here.
    pub fn keep(&mut self, now: Instant, vip: Vip, attachment: &Attachment) {
        let (until, accepts_until) = (now + attachment.linger, now + attachment.accepts);
        let kept = Kept { since: now, until, accepts_until, attach: attachment.attach, is_closed: false };
        self.kept.insert(vip, kept);
        self.changed = true;
    }

    /// The node has no lease any more: another may serve new clients of all these VIPs.
    pub fn close(&mut self, now: Instant) {
        for kept in self.kept.values_mut().filter(|kept| !kept.is_closed) {
            (kept.is_closed, kept.accepts_until) = (true, now);
            self.changed = true;
        }
    }

    /// Whether this VIP has connections here although it moved away.
    pub fn keeps(&self, vip: Vip) -> bool {
        self.kept.contains_key(&vip)
    }

    /// VIPs that moved away and have connections here, and until when these may continue.
    pub fn kept(&self) -> impl Iterator<Item = (Vip, Instant)> + '_ {
        self.kept.iter().map(|(vip, kept)| (*vip, kept.until))
    }

    /// Those that stand on `lo`.
    pub fn kept_on_loopback(&self) -> impl Iterator<Item = Vip> + '_ {
        self.kept.iter().filter(|(_, kept)| kept.attach == Attach::Loopback).map(|(vip, _)| *vip)
    }

    /// When the first of them ends, or a holder's time.
    pub fn next_end(&self) -> Instant {
        let of_holders = self.holders.values().flat_map(|holder| {
            [holder.alive_until, if holder.taken.is_empty() { Instant::NEVER } else { holder.taken_until }]
        });
        self.ends().chain(of_holders).min().unwrap_or(Instant::NEVER)
    }

    fn ends(&self) -> impl Iterator<Item = Instant> + '_ {
        self.kept.values().map(|kept| kept.until).chain(self.ended.values().copied())
    }

    /// Whether `shared` is outdated. That takes milliseconds to determine again, and thousands of frames may arrive before a silent
    /// holder is asked again: so its silence alone changes nothing.
    fn is_outdated(&self, now: Instant) -> bool {
        self.changed || self.ends().any(|end| now >= end)
    }

    /// Marks `shared` as outdated.
    pub const fn note_change(&mut self) {
        self.changed = true;
    }

    fn forget_holder(&mut self, name: &NodeName) {
        self.changed |= self.holders.remove(name).is_some();
        self.asked.retain(|_, question| question.name != *name);
    }
}

impl Engine {
    /// VIPs whose open connections continue here after a planned move, and until when.
    pub fn kept_connections(&self) -> impl Iterator<Item = (Vip, Instant)> + '_ {
        self.connections.kept()
    }

    /// The service behind a VIP that moves away may still answer its connections. If the service failed or the link is
    /// down, clients should connect again.
    pub(super) fn can_keep_connections(&self, now: Instant, vip: Vip, attachment: &Attachment) -> bool {
        // After a stop nobody counts connections, and peers would forward packets in vain.
        let (at, connected) = &self.connections.connected;
        if self.departure.stopping && now < *at + FRESH && !connected.contains(&vip) {
            return false;
        }
        !self.has_failing_check(vip)
            && !attachment.linger.is_zero()
            && self.eligibility.links.is_usable(&attachment.interface)
    }

    pub(super) fn has_failing_check(&self, vip: Vip) -> bool {
        let pool = self.in_force().and_then(|generation| generation.pool_of(vip));
        pool.is_some_and(|pool| pool.health.iter().any(|check| self.eligibility.failing.contains(check)))
    }

    /// How long the host accepts traffic of a VIP that moves away and whose connections do not go on. While it does, its own programs
    /// do not reach the new owner. So that ends soon if the service here fails.
    pub(super) fn accepts_for(&self, vip: Vip, attachment: &Attachment) -> Duration {
        if self.has_failing_check(vip) { attachment.accepts.min(ARRIVAL) } else { attachment.accepts }
    }

    /// The service of these VIPs that moved away has begun to fail here.
    pub(super) fn end_linger_of_failing(&mut self, now: Instant) {
        let failing: Vec<Vip> = self.vips.lingering().filter(|vip| self.has_failing_check(*vip)).collect();
        for vip in failing {
            self.connections.changed |= self.connections.kept.remove(&vip).is_some();
            self.vips.end_linger_by(vip, now + ARRIVAL);
        }
    }

    /// An earlier run of the daemon left these VIPs on the host for their connections.
    pub(super) fn keep_earlier(&mut self, now: Instant, vips: BTreeMap<Vip, Instant>) {
        for (vip, until) in vips {
            self.vips.linger(vip, until);
            let kept = Kept { since: now, until, accepts_until: now, attach: Attach::Interface, is_closed: true };
            self.connections.kept.insert(vip, kept);
        }
        self.connections.changed = true;
    }

    /// The agent has counted connections. VIPs that moved away and have none are dropped.
    pub(super) fn note_connected(&mut self, now: Instant, vips: BTreeSet<Vip>) {
        let is_unused = |(vip, kept): &(&Vip, &Kept)| now >= kept.since + ARRIVAL && !vips.contains(*vip);
        let unused: Vec<(Vip, Kept)> =
            self.connections.kept.iter().filter(is_unused).map(|(vip, kept)| (*vip, *kept)).collect();
        for (vip, kept) in unused {
            self.connections.kept.remove(&vip);
            self.connections.ended.insert(vip, now + QUIET);
            self.vips.end_linger_by(vip, kept.accepts_until.max(now));
            self.connections.changed = true;
        }
        self.connections.connected = (now, vips);
    }

    /// Notes of which VIPs a peer reports connections although they moved away from it. `left`: whether it has just said goodbye.
    pub(super) fn note_holder(&mut self, now: Instant, from: &NodeName, left: bool) {
        let connections = &mut self.connections;
        let reported = connections.former_vips.version(from);
        if reported.is_some() && !connections.holders.contains_key(from) {
            connections.holders.insert(from.clone(), Holder::default());
        }
        let Some(holder) = connections.holders.get_mut(from) else { return };
        connections.changed |= (holder.reported, holder.alive_until) != (reported, Instant::NEVER);
        // A daemon that died reports nothing, and its VIPs are gone from its host.
        let taken_until = if left { now } else { now + UNREPORTED };
        holder.taken_until = holder.taken_until.min(taken_until);
        (holder.reported, holder.alive_until, holder.missed, holder.given_up) = (reported, Instant::NEVER, None, None);
        connections.asked.retain(|_, question| question.name != *from);
    }

    /// This node serves VIPs, or a part of their clients, that another had a moment ago.
    pub(super) fn take_connections(&mut self, now: Instant, from: &NodeName, vips: &[Vip]) {
        if self.protocol.has_left(from) {
            return;
        }
        let hears = self.protocol.hears(now, from);
        let is_new = !self.connections.holders.contains_key(from);
        let holder = self.connections.holders.entry(from.clone()).or_default();
        holder.taken.extend(vips);
        // A node that reports no connection may have accepted one since it counted them.
        holder.taken_until = if hears { now + UNREPORTED } else { Instant::NEVER };
        if is_new {
            holder.alive_until = if hears { Instant::NEVER } else { now + ANSWER };
        }
        if is_new && !hears {
            self.ask_host(now, from, true);
        }
        self.connections.changed = true;
    }

    /// Silent holders go on as such while their hosts answer. Call this when all frames that had arrived by `now` were handed in.
    pub(super) fn ask_silent_holders(&mut self, now: Instant) {
        let protocol = &self.protocol;
        let is_silent = |name: &NodeName| !protocol.hears(now, name);
        let is_due = |until: Instant| now >= until || until == Instant::NEVER;
        let holders = self.connections.holders.iter();
        let due = holders.filter(|(name, holder)| is_due(holder.alive_until) && is_silent(name));
        let due: Vec<(NodeName, Instant)> = due.map(|(name, holder)| (name.clone(), holder.alive_until)).collect();
        for (name, until) in due {
            let asked = self.connections.asked.iter().find(|(_, question)| question.name == name);
            // The rate limit may have delayed the question.
            if asked.is_some_and(|(address, question)| question.answers.is_empty() && self.awaits_host(now, *address)) {
                if let Some(holder) = self.connections.holders.get_mut(&name) {
                    holder.alive_until = now + ANSWER;
                }
                continue;
            }
            let question = asked.map(|(_, question)| question);
            let is_old = question.is_some_and(|question| now >= question.asked_at + ALIVE);
            let is_forged = question.is_some_and(|question| question.is_forged);
            let is_dead = is_forged || question.is_some_and(|question| question.answers.is_empty());
            if self.protocol.has_left(&name) {
                self.ask_host_that_left(now, &name, is_dead);
                continue;
            }
            let heard_at = self.protocol.heard_at(&name).unwrap_or_default();
            let is_alive = !is_dead && (self.ask_host(now, &name, until == Instant::NEVER) || now < heard_at + SILENCE);
            // The host may be paused. Asking on shows when it runs again, even if its daemon does not.
            let patiences = || {
                let desired = self.in_force().map(|generation| &generation.desired);
                desired.into_iter().flat_map(|desired| desired.pools.values().map(|pool| desired.patience(pool)))
            };
            let given_up = patiences().filter(|patience| !is_alive && now >= heard_at + *patience).max();
            if !is_alive && patiences().max() <= given_up {
                self.connections.forget_holder(&name);
                continue;
            }
            let is_last_chance =
                patiences().any(|patience| now < heard_at + patience && heard_at + patience <= now + ANSWER);
            if is_dead && !is_forged && (is_old || is_last_chance) {
                self.ask_host(now, &name, false);
            }
            if let Some(holder) = self.connections.holders.get_mut(&name) {
                self.connections.changed |= until == Instant::NEVER || given_up > holder.given_up;
                (holder.alive_until, holder.given_up) = (now + ANSWER, given_up.max(holder.given_up));
            }
        }
    }

    /// Whether a question for this address has not had its time for an answer yet.
    fn awaits_host(&self, now: Instant, address: Vip) -> bool {
        self.announcer.asks_host_after(address, now.before(ANSWER))
    }

    /// The connections of a node that left go on for as long as its host does.
    fn ask_host_that_left(&mut self, now: Instant, name: &NodeName, is_missed: bool) {
        let Some(holder) = self.connections.holders.get_mut(name) else { return };
        let is_first = holder.alive_until == Instant::NEVER;
        holder.missed = holder.missed.map(|missed| if is_missed { missed + 1 } else { 0 });
        // A host that never answers may be on or off.
        holder.alive_until = now + if is_first || holder.missed.is_some() { ANSWER } else { ALIVE };
        self.connections.changed |= is_first;
        if holder.missed.is_some_and(|missed| missed >= MISSED) {
            self.connections.forget_holder(name);
        } else {
            self.ask_host(now, name, is_first);
        }
    }

    /// Asks the segment for the address of a silent node, if it is there. Its kernel answers also while its daemon hangs.
    fn ask_host(&mut self, now: Instant, name: &NodeName, is_first: bool) -> bool {
        let node = self.in_force().and_then(|generation| generation.desired.nodes.get(name));
        let Some(Ok(address)) = node.map(|node| Vip::new(node.address.ip())) else { return false };
        let mut interfaces = self.eligibility.links.interfaces().iter();
        let near = interfaces.find(|(_, it)| it.subnets.iter().any(|subnet| subnet.contains(&address.address())));
        let Some(interface) = near.map(|(interface, _)| interface.clone()) else { return false };
        let record = self.protocol.record_of(name);
        let mut macs: Vec<MacAddr> =
            record.into_iter().flat_map(|record| &record.macs).map(|mac| MacAddr(*mac)).collect();
        if let Some(known) = self.connections.host_macs.get(&address)
            && macs.contains(known)
        {
            macs = vec![*known];
        }
        self.announcer.ask_host(
            &interface,
            address,
            macs.into_iter().take(MAX_ASKED).chain(is_first.then_some(NOBODY)),
        );
        let question = Question {
            name: name.clone(),
            answers: BTreeSet::new(),
            asked_at: now,
            tests_network: is_first,
            is_forged: false,
        };
        self.connections.asked.insert(address, question);
        true
    }

    /// A frame came in. If it is the answer of a silent holder's host, the connections go on there.
    pub(super) fn note_host(&mut self, now: Instant, interface: &InterfaceName, frame: &Frame) {
        let Some(claim) = Claim::of(interface, frame) else { return };
        let address = claim.vip.address();
        let is_node =
            self.newest().is_some_and(|newest| newest.desired.nodes.values().any(|node| node.address.ip() == address));
        // Linux also uses an address in ARP on its other segments, where it has other MAC addresses.
        if is_node && self.eligibility.links.interfaces().get(interface).is_some_and(|port| port.reaches(address)) {
            self.connections.host_macs.insert(claim.vip, claim.mac);
        }
        let was_just_sent = self.awaits_host(now, claim.vip);
        let Some(question) = self.connections.asked.get_mut(&claim.vip) else { return };
        if claim.kind != ClaimKind::Answered {
            return;
        }
        // A later second answer may be one to the kernel's own question.
        let is_prompt = now < question.asked_at + ANSWER || was_just_sent;
        question.is_forged |= !question.answers.insert(claim.mac) && question.tests_network && is_prompt;
        if let Some(holder) = self.connections.holders.get_mut(&question.name) {
            (holder.alive_until, holder.missed) = if question.is_forged { (now, None) } else { (now + ALIVE, Some(0)) };
        }
    }

    /// Determines the VIPs with connections on several nodes again, and tells the peers about connections on this node, if that
    /// changed.
    pub(super) fn share_connections(&mut self, now: Instant) {
        self.forget_holders(now);
        if self.protocol.is_settled() && self.spreads.take_over() {
            self.connections.changed = true;
        }
        let is_outdated = self.connections.is_outdated(now) || now >= self.spreads.next_end();
        if !is_outdated && self.connections.serving == self.vips.changes() {
            return;
        }
        self.spreads.forget_earlier(now);
        let connections = &mut self.connections;
        (connections.changed, connections.serving) = (false, self.vips.changes());
        connections.ended.retain(|_, until| now < *until);
        let newest = self.generations.newest();
        let is_declared = |vip: Vip| newest.is_none_or(|generation| generation.declares(vip));
        let before = connections.kept.len();
        let is_back = |vip: Vip| self.vips.serves(vip) || self.spreads.own().contains(&vip);
        connections.kept.retain(|vip, kept| now < kept.until && !is_back(*vip) && is_declared(*vip));
        let has_fewer = connections.kept.len() < before;
        let (holders, spread) = self.passed_on();
        let is_silent = |holder: &Holder| holder.reported.is_none() && holder.alive_until != Instant::NEVER;
        let silent = self.connections.holders.iter().filter(|(_, holder)| is_silent(holder));
        let silent = silent.map(|(name, _)| name.clone()).collect();
        let (mut known_elsewhere, owned) = self.known_elsewhere(&holders);
        let owners = self.owners_of(&known_elsewhere);
        let unassigned = self.unassigned();
        let connections = &mut self.connections;
        let kept: BTreeSet<Vip> = connections.kept.keys().copied().collect();
        let closed = connections.kept.iter().filter(|(_, kept)| kept.is_closed).map(|(vip, _)| *vip);
        let closed = closed.chain(unassigned.iter().copied()).collect();
        known_elsewhere.extend(unassigned);
        connections.former_vips.set(&kept);
        let peers: BTreeSet<&NodeName> = self.protocol.peers().collect();
        connections.former_vips.retain(|name| peers.contains(name));
        let shared = Shared { kept, closed, known_elsewhere, owned, holders, silent, owners, spread };
        if shared != *connections.shared {
            connections.shared = Arc::new(shared);
        }
        if has_fewer {
            self.place_on_loopback();
        }
    }

    /// VIPs on `lo` of a node that has had no view since it started. Neighbours may still send to it, because it owned the VIPs before,
    /// but another node may serve them by now.
    fn unassigned(&self) -> BTreeSet<Vip> {
        let is_assigned = self.protocol.accepted().is_some();
        let present = self.fence.on_loopback.iter().filter(|vip| !is_assigned && !self.vips.serves(**vip));
        present.copied().collect()
    }

    /// The nodes that get packets of connections that this host does not know, each with the VIPs. VIPs with `spread` have their own
    /// destinations.
    fn passed_on(&self) -> (BTreeMap<NodeName, BTreeSet<Vip>>, Vec<Spreading>) {
        let Some(generation) = self.in_force() else { return (BTreeMap::new(), Vec::new()) };
        if self.connections.holders.is_empty() && self.connections.kept.is_empty() {
            return (BTreeMap::new(), self.spreading(&BTreeMap::new()));
        }
        let lasts = |vip: &Vip| generation.pool_of(*vip).is_some_and(|pool| !pool.linger().is_zero());
        let served = self.vips.served().map(|(vip, _)| vip).chain(self.spreads.own().iter().copied());
        let vips: BTreeSet<Vip> = served.chain(self.connections.kept.keys().copied()).filter(lasts).collect();
        let mut holders: BTreeMap<NodeName, BTreeSet<Vip>> = BTreeMap::new();
        for (name, holder) in &self.connections.holders {
            let mut its = self.connections.former_vips.among(name, &vips, self.protocol.has_left(name));
            its.extend(holder.taken.intersection(&vips));
            if holder.given_up.is_some() {
                its.retain(|vip| {
                    generation.pool_of(*vip).map(|pool| generation.desired.patience(pool)) > holder.given_up
                });
            }
            holders.insert(name.clone(), its);
        }
        let spread = self.spreading(&holders);
        // Neighbours may still send packets to this node that are the new owner's.
        for vip in self.connections.kept.keys().filter(|vip| !self.vips.serves(**vip) && lasts(vip)) {
            if let Some(owner) = self.owner(*vip).filter(|owner| *owner != self.protocol.me()) {
                holders.entry(owner.clone()).or_default().insert(*vip);
            }
        }
        holders.retain(|_, vips| !vips.is_empty());
        (holders, spread)
    }

    /// VIPs of which other nodes may have connections, so that this host's kernel must not reset any; and those that this node owns.
    fn known_elsewhere(&self, holders: &BTreeMap<NodeName, BTreeSet<Vip>>) -> (BTreeSet<Vip>, BTreeSet<Vip>) {
        let mut vips: BTreeSet<Vip> = self.connections.ended.keys().copied().collect();
        let Some(generation) = self.in_force() else { return (vips, BTreeSet::new()) };
        // A pool without linger wants no connection to go on.
        let lasts = |vip: &Vip| generation.pool_of(*vip).is_some_and(|pool| !pool.linger().is_zero());
        let is_spread = |vip: &Vip| generation.pool_of(*vip).is_some_and(|pool| pool.spread != Spread::None);
        vips.extend(holders.values().flatten());
        let served = || self.vips.served().map(|(vip, _)| vip);
        if self.spreads.has_moved() {
            vips.extend(served().chain(self.spreads.own().iter().copied()).filter(|vip| is_spread(vip) && lasts(vip)));
        }
        // Packets that a peer forwards go to the server of their bucket at all times, or a connection would change its node when
        // connections elsewhere begin or end.
        let owned = served().filter(|vip| is_spread(vip) || vips.contains(vip)).collect();
        // Other nodes pass packets on to this one, also of VIPs of which it has no connection. The first can arrive before this node
        // knows why.
        let pools = generation.desired.pools.values().filter(|pool| pool.attach == Attach::None);
        let elsewhere = pools.flat_map(|pool| pool.addresses.iter().copied());
        let present = self.vips.lingering().chain(self.fence.on_loopback.iter().copied()).chain(elsewhere);
        let is_served = |vip: &Vip| self.vips.serves(*vip) || self.spreads.own().contains(vip);
        vips.extend(present.filter(|vip| !is_served(vip) && lasts(vip)));
        (vips, owned)
    }

    /// The owners of those of these VIPs whose packets may come from there. They decide about resets.
    fn owners_of(&self, vips: &BTreeSet<Vip>) -> BTreeMap<NodeName, BTreeSet<Vip>> {
        let connections = &self.connections;
        let gone = connections.kept.keys().chain(connections.ended.keys()).copied();
        let asked = gone.chain(self.vips.lingering()).chain(self.spreads.own().iter().copied());
        let mut owners: BTreeMap<NodeName, BTreeSet<Vip>> = BTreeMap::new();
        for vip in asked.filter(|vip| !self.vips.serves(*vip) && (vips.contains(vip) || connections.keeps(*vip))) {
            if let Some(owner) = self.owner(vip).filter(|owner| *owner != self.protocol.me()) {
                owners.entry(owner.clone()).or_default().insert(vip);
            }
        }
        owners
    }

    /// The generation in force changed. An address that is no longer declared may belong to another host soon.
    pub(super) fn release_undeclared(&mut self, now: Instant) {
        let Some(generation) = self.in_force().cloned() else { return };
        let gone: Vec<Vip> = self.vips.lingering().filter(|vip| !generation.declares(*vip)).collect();
        for vip in gone {
            self.connections.changed |= self.connections.kept.remove(&vip).is_some();
            self.vips.end_linger_by(vip, now);
        }
    }

    /// Forgets nodes that have no connections any more, or that left too long ago. See [`Engine::ask_silent_holders`] for silent ones.
    fn forget_holders(&mut self, now: Instant) {
        if self.connections.holders.is_empty() {
            return;
        }
        for holder in self.connections.holders.values_mut().filter(|holder| now >= holder.taken_until) {
            self.connections.changed |= !std::mem::take(&mut holder.taken).is_empty();
        }
        let protocol = &self.protocol;
        // A node that left keeps its VIPs for the connections, and may come back.
        let longest = || {
            let pools = self.in_force().into_iter().flat_map(|generation| generation.desired.pools.values());
            pools.map(|pool| pool.linger()).max().unwrap_or_default()
        };
        let is_over = |name: &NodeName, holder: &Holder| {
            let has_none = holder.reported.is_none() && holder.taken.is_empty();
            match protocol.has_left(name) {
                true => has_none || now >= protocol.heard_at(name).unwrap_or_default() + longest(),
                false => has_none && protocol.hears(now, name),
            }
        };
        let holders = self.connections.holders.iter();
        let over: Vec<NodeName> =
            holders.filter(|(name, holder)| is_over(name, holder)).map(|(name, _)| name.clone()).collect();
        over.iter().for_each(|name| self.connections.forget_holder(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_holder_only_wakes_the_node() {
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        let mut connections = Connections::default();
        let holder = Holder { alive_until: at(100), ..Holder::default() };
        connections.holders.insert(NodeName::new("edge-a").unwrap(), holder);
        assert_eq!(connections.next_end(), at(100));
        assert!(!connections.is_outdated(at(200)));
        connections.ended.insert("10.99.0.1".parse().unwrap(), at(200));
        assert!(connections.is_outdated(at(200)));
    }
}
