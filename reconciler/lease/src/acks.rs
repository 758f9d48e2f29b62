//! Keeps the acknowledgements between this node and each peer: for how long those that it gave may
//! count, and until when those that it got do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use crate::sent_log::SentLog;
use crate::times::silence_after;
use crate::{
    Agreement, Change, Configuration, PeerReport, Rule, Says, Statement, Tag, Times, View, ViewId,
};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Acks {
    peers: BTreeMap<NodeName, Peer>,
    sent: SentLog,
    /// The lease that this node asks for.
    asked: Duration,
}

/// One peer. Other modules and the caller can only read it.
#[derive(Debug, Clone, Serialize)]
pub struct Peer {
    /// The peer's name.
    pub name: NodeName,
    /// The highest epoch heard. It starts at 0, which is below the epoch of any incarnation.
    pub epoch: u64,
    /// The last counter heard in `epoch`.
    pub counter: u64,
    /// The peer has said goodbye in `epoch`.
    pub goodbye: bool,
    /// The peer's last statement.
    pub reported: Reported,
    /// When the last datagram of `epoch` arrived.
    pub heard_at: Option<Instant>,
    /// Until this time, this node's acknowledgements may extend the peer's lease.
    pub counts_until: Instant,
    /// The lease behind `counts_until`, if the peer has asked for one.
    pub asked_lease: Option<Duration>,
    /// When the peer became silent; `None` while this node hears it.
    pub silent_since: Option<Instant>,
    /// When the peer's acknowledgement of this node expires.
    pub ack_until: Option<Instant>,
    /// When this node sent the newest datagram that the peer acknowledged.
    pub acked_at: Instant,
    /// One lease after this node sent the newest datagram that the peer echoed.
    pub echo_until: Option<Instant>,
    /// When this node sent the datagram that the peer echoed last.
    pub echoed_at: Instant,
    /// The peer has reported an empty disk since this node started.
    pub(crate) was_empty: bool,
    /// The peer has echoed a datagram of this run of the daemon. Until then, its statements may be
    /// older than the run.
    pub(crate) has_echoed: bool,
    /// The lease that this node's acknowledgements may extend furthest, and until when.
    longest: Duration,
    longest_until: Instant,
    replaced: Option<Replaced>,
    /// This node has stalled since it last heard the peer, and has granted it time to reply.
    had_extra_time: bool,
}

/// An earlier incarnation that this node acknowledged, and that has not said goodbye. It may still
/// run: a clone of its machine has the same name and a later epoch.
#[derive(Debug, Clone, Copy, Serialize)]
struct Replaced {
    epoch: u64,
    /// The incarnation's last possible lease has ended by this time.
    silent_at: Instant,
}

/// The lasting part of a [`Statement`], which explains the fields.
#[derive(Debug, Clone, Default, Serialize)]
#[expect(missing_docs, reason = "the fields are those of a statement")]
pub struct Reported {
    pub has_lease: bool,
    pub are_next_voters_final: bool,
    pub longest: Duration,
    pub disk: Option<Tag>,
    /// From the last statement that had any.
    pub configuration: Option<Configuration>,
    pub accepted: Option<ViewId>,
    pub before: Option<ViewId>,
    pub clean: Option<ViewId>,
    /// Ordered by name.
    pub peers: Vec<PeerReport>,
    /// A higher view that the peer will accept once others have.
    pub proposal: Option<Arc<View>>,
}

impl Acks {
    pub(crate) fn new(asked: Duration) -> Self {
        Self { peers: BTreeMap::new(), sent: SentLog::default(), asked }
    }

    /// Makes exactly these nodes the peers.
    pub(crate) fn track(&mut self, names: &BTreeSet<NodeName>) {
        self.peers.retain(|name, _| names.contains(name));
        for name in names {
            self.peers.entry(name.clone()).or_insert_with(|| Peer::new(name.clone()));
        }
    }

    /// Forgets the acknowledgements that an incarnation has got.
    pub(crate) fn forget_received(&mut self) {
        for peer in self.peers.values_mut() {
            peer.ack_until = None;
            peer.acked_at = Instant::ZERO;
            peer.echo_until = None;
        }
    }

    /// Lets no earlier datagram count for the lease, because its age is unknown.
    pub(crate) fn distrust_clock(&mut self) {
        for peer in self.peers.values_mut() {
            peer.ack_until = None;
            peer.echo_until = None;
        }
        self.sent.shorten(Duration::ZERO);
    }

    /// Lets no earlier acknowledgement count for longer than `lease` from now on.
    pub(crate) fn shorten(&mut self, now: Instant, lease: Duration) {
        for peer in self.peers.values_mut() {
            peer.ack_until = peer.ack_until.map(|until| until.min(now + lease));
            peer.echo_until = peer.echo_until.map(|until| until.min(now + lease));
        }
        self.sent.shorten(lease);
    }

    /// Whether the datagram with this counter left less than a lease ago.
    pub(crate) fn is_recent(&self, counter: u64) -> bool {
        self.sent.sent_at(counter).is_some()
    }

    /// Gives the peers the time of a stall, and once the time to reply to a request.
    pub(crate) fn postpone_silence(&mut self, now: Instant, stall: Duration, replies_due: Instant) {
        for peer in self.peers.values_mut().filter(|peer| peer.silent_since.is_none()) {
            let earliest = if peer.had_extra_time { now } else { replies_due };
            peer.had_extra_time = true;
            peer.counts_until = (peer.counts_until + stall).max(earliest);
        }
    }
}

impl Peer {
    /// A peer that has never been heard.
    pub fn new(name: NodeName) -> Self {
        Self {
            name,
            epoch: 0,
            counter: 0,
            goodbye: false,
            reported: Reported::default(),
            heard_at: None,
            counts_until: Instant::ZERO,
            asked_lease: None,
            silent_since: None,
            ack_until: None,
            acked_at: Instant::ZERO,
            echo_until: None,
            echoed_at: Instant::ZERO,
            was_empty: false,
            has_echoed: false,
            longest: Duration::ZERO,
            longest_until: Instant::ZERO,
            replaced: None,
            had_extra_time: false,
        }
    }

    /// Whether a datagram is later than all that this node has received from the peer.
    pub(crate) const fn is_new(&self, epoch: u64, counter: u64) -> bool {
        epoch > self.epoch || (epoch == self.epoch && counter > self.counter)
    }

    /// Whether the peer reported a lease in its last statement.
    pub const fn is_leased(&self) -> bool {
        self.reported.has_lease
    }

    /// Whether the peer has echoed a datagram of the last lease.
    pub(crate) fn is_fresh(&self, now: Instant) -> bool {
        self.echo_until.is_some_and(|until| now < until)
    }

    /// The peer's last report on the node `name`.
    pub(crate) fn report_of(&self, name: &NodeName) -> Option<&PeerReport> {
        let peers = &self.reported.peers;
        peers.binary_search_by(|report| report.name.cmp(name)).ok().map(|at| &peers[at])
    }

    /// Whether the peer's report on this incarnation has all of `flags`.
    pub fn says(&self, name: &NodeName, epoch: u64, flags: Says) -> bool {
        self.report_of(name).is_some_and(|it| it.epoch == epoch && it.says.contains(flags))
    }

    /// Whether the peer reports that this incarnation is gone, or replaced by a later one.
    pub fn says_gone(&self, name: &NodeName, epoch: u64) -> bool {
        self.says(name, epoch, Says::GONE)
            || self.report_of(name).is_some_and(|it| it.epoch > epoch)
    }

    /// Whether the peer reports that it hears this incarnation.
    pub fn says_heard(&self, name: &NodeName, epoch: u64) -> bool {
        self.report_of(name).is_some_and(|report| {
            report.epoch == epoch && report.echo().is_some() && !report.says.contains(Says::GONE)
        })
    }

    /// Whether the peer has accepted this view or a higher one.
    pub fn has_reached(&self, view: &View) -> bool {
        self.reported.accepted >= Some(view.id())
    }

    fn remember(&mut self, said: &Statement<'_>) {
        self.goodbye |= said.is_goodbye;
        // The goodbye that the cleanup helper sends for a dead daemon says nothing about the disk.
        self.was_empty |= said.disk.is_none() && !said.is_goodbye;
        let mut peers = std::mem::take(&mut self.reported.peers);
        said.peers[..].clone_into(&mut peers);
        peers.sort_by(|one, other| one.name.cmp(&other.name));
        let voters = said.configuration.as_deref().filter(|voters| voters.is_sound());
        self.reported = Reported {
            has_lease: said.has_lease && !said.is_goodbye,
            are_next_voters_final: said.are_next_voters_final,
            longest: said.longest,
            disk: said.disk,
            configuration: voters.cloned().or(self.reported.configuration.take()),
            accepted: said.accepted,
            before: said.before,
            clean: said.clean,
            peers,
            proposal: said.views.iter().find(|view| Some(view.id()) > said.accepted).cloned(),
        };
    }
}

impl Agreement {
    /// The nodes with which this one exchanges statements.
    pub const fn peers(&self) -> &BTreeMap<NodeName, Peer> {
        &self.acks.peers
    }

    // The acknowledgements that this node gives.

    /// Records a new datagram of a peer. This node may acknowledge it from now on, so the peer is
    /// not silent before that acknowledgement has expired.
    pub(crate) fn note_datagram(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        counter: u64,
        said: &Statement<'_>,
    ) {
        let silence = said.lease.map_or(self.times.silence, |lease| self.silence_for_lease(lease));
        let member = self.accepted().and_then(|view| view.members().get(from)).map(|it| it.epoch);
        let forgets_lease = !self.enforces(Rule::LongLeaseIsRemembered);
        let Some(peer) = self.acks.peers.get_mut(from) else { return };
        if epoch > peer.epoch {
            if member == Some(peer.epoch) {
                let replaced = Replaced { epoch: peer.epoch, silent_at: peer.counts_until };
                peer.replaced = (!peer.goodbye).then_some(replaced);
            }
            *peer = Peer {
                epoch,
                // A node that restarts accepts no view while this acknowledgement counts. Without
                // it, the restart could end this node's lease.
                ack_until: peer.ack_until,
                acked_at: peer.acked_at,
                echoed_at: peer.echoed_at,
                replaced: peer.replaced,
                was_empty: peer.was_empty,
                ..Peer::new(from.clone())
            };
        }
        peer.counter = counter;
        peer.heard_at = Some(now);
        peer.silent_since = None;
        peer.had_extra_time = false;
        // An earlier acknowledgement counts for longer, if the peer's lease was longer then.
        if now + silence >= peer.counts_until {
            peer.counts_until = now + silence;
            peer.asked_lease = said.lease;
        }
        if let Some(lease) = said.lease
            && (now + silence_after(lease) >= peer.longest_until || forgets_lease)
        {
            peer.longest = lease;
            peer.longest_until = now + silence_after(lease);
        }
        peer.remember(said);
    }

    /// Whether this incarnation has said goodbye, or no acknowledgement of this node counts for it
    /// any more. A later epoch of the same name does not prove that it has ended: the later
    /// incarnation may run on a clone of the machine.
    pub fn is_gone(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        if *name == self.me {
            return epoch < self.epoch();
        }
        // Members are always peers, so this node acknowledges no other name.
        let Some(peer) = self.peers().get(name) else { return true };
        if peer.epoch > epoch {
            // `note_datagram` records each replaced member that has not said goodbye.
            return peer.replaced.is_none_or(|it| it.epoch != epoch || now >= it.silent_at);
        }
        // This node has heard the name only under an earlier epoch, as when a host lost its disk
        // and its clock is behind. It can have acknowledged `epoch` only before it booted.
        if peer.epoch < epoch && peer.heard_at.is_some() {
            return now >= self.old_acks_end();
        }
        (peer.epoch == epoch && peer.goodbye) || self.is_silent(now, peer)
    }

    /// Whether D has passed since the peer's last datagram, and since this node's boot.
    pub fn is_silent(&self, now: Instant, peer: &Peer) -> bool {
        now >= peer.counts_until && now >= self.boot() + self.times.silence
    }

    /// Whether the peer has been heard and is not silent. A stall of this node extends deadlines,
    /// but revives no peer that was silent.
    pub fn is_heard(&self, now: Instant, peer: &Peer) -> bool {
        peer.heard_at.is_some() && peer.silent_since.is_none() && !self.is_silent(now, peer)
    }

    /// When all acknowledgements have expired that this node may have sent before it booted.
    pub fn old_acks_end(&self) -> Instant {
        if !self.enforces(Rule::WaitAfterBoot) {
            return Instant::ZERO;
        }
        self.boot() + self.silence_outlasting(self.longest_lease())
    }

    /// Keeps the longest lease in use on disk. After a restart, nobody else knows for how long
    /// earlier acknowledgements count.
    pub(crate) fn update_longest_lease(&mut self, now: Instant) {
        let counting = self.peers().values().filter(|peer| peer.longest_until > now);
        let longest = counting.map(|peer| peer.longest).fold(self.times.lease, Duration::max);
        if longest > self.longest_lease() || now >= self.old_acks_end() {
            self.disk.write_longest(longest);
        }
    }

    /// Marks the peers that have just become silent.
    pub(crate) fn notice_silence(&mut self, now: Instant) {
        let mut next = Instant::NEVER;
        let earliest = self.boot() + self.times.silence;
        let view = self.accepted().cloned();
        for (name, peer) in &mut self.acks.peers {
            peer.replaced = peer.replaced.filter(|replaced| now < replaced.silent_at);
            next = next.min(peer.replaced.map_or(Instant::NEVER, |replaced| replaced.silent_at));
            let silent_at = peer.counts_until.max(earliest);
            if now < silent_at {
                next = next.min(silent_at);
            } else if peer.silent_since.is_none() {
                peer.silent_since = Some(now);
                self.changes.extend(peer.heard_at.map(|_| Change::Silent(name.clone())));
                if view.as_ref().is_some_and(|view| view.members().contains_key(name)) {
                    self.changes.push_back(Change::News);
                }
            }
        }
        self.note(Change::Deadline(next));
    }

    // The acknowledgements that this node gets.

    /// Records that a datagram with this statement leaves now, and returns its counter.
    pub fn number_datagram(&mut self, now: Instant, said: &Statement<'_>) -> u64 {
        self.acks.sent.record(now, said.lease.unwrap_or_default())
    }

    /// The counter of the last datagram.
    pub const fn last_counter(&self) -> u64 {
        self.acks.sent.last_counter()
    }

    /// Records a peer's echo of the datagram `counter`, which counts from its *send* on.
    pub(crate) fn note_echo(&mut self, now: Instant, from: &NodeName, counter: u64, is_ack: bool) {
        let is_limited_by_disk = self.enforces(Rule::LeasesAreOnDisk);
        let Some(peer) = self.acks.peers.get_mut(from) else { return };
        let sent = self.acks.sent.sent_at(counter);
        peer.has_echoed |= counter != PeerReport::NO_ECHO;
        let mut is_new = false;
        if let Some((at, lease)) = sent {
            // After a restart, the peer waits only for the longest lease on its disk.
            let until =
                at + if is_limited_by_disk { lease.min(peer.reported.longest) } else { lease };
            peer.echo_until = peer.echo_until.max(Some(until));
            if is_ack && until > now {
                peer.ack_until = peer.ack_until.max(Some(until));
                peer.acked_at = peer.acked_at.max(at);
            }
            is_new = at > peer.echoed_at;
            peer.echoed_at = at;
        }
        let view = if is_new { self.accepted() } else { None };
        let by_majority = view.map(|it| self.majority_until(it.configuration(), |it| it.echoed_at));
        self.note(Change::Echoed { counter, sent_at: sent.map(|(at, _)| at), by_majority });
    }

    /// The lease that this node asks for.
    pub const fn asked_lease(&self) -> Duration {
        self.acks.asked
    }

    /// Asks for another lease. Each datagram names the one that counts for it, so any is safe.
    pub fn ask_for_lease(&mut self, now: Instant, lease: Duration) {
        // Peers never forget the declared lease.
        let remembered = lease.max(self.times.lease);
        if remembered < self.acks.asked {
            self.shorten_acks(now, remembered);
        }
        self.acks.asked = lease;
    }

    /// Applies the declared times.
    pub fn set_times(&mut self, now: Instant, times: Times) {
        if (times.lease, times.silence) != (self.times.lease, self.times.silence) {
            self.shorten_acks(now, times.lease);
            self.acks.asked = times.lease;
        }
        self.times = times;
    }

    // The reports of the peers.

    /// The peer of this name, if it is heard.
    pub fn reachable_peer(&self, now: Instant, name: &NodeName) -> Option<&Peer> {
        self.peers().get(name).filter(|peer| self.is_heard(now, peer))
    }

    /// All peers that are heard.
    pub fn reachable_peers(&self, now: Instant) -> impl Iterator<Item = &Peer> {
        self.peers().values().filter(move |peer| self.is_heard(now, peer))
    }

    /// Whether `name` is this node, or a reachable peer that has not said goodbye.
    pub fn is_present(&self, now: Instant, name: &NodeName) -> bool {
        *name == self.me || self.reachable_peer(now, name).is_some_and(|peer| !peer.goodbye)
    }

    /// The latest known epoch of a node. For a peer that was never heard it is 0.
    pub fn present_epoch(&self, name: &NodeName) -> u64 {
        if *name == self.me {
            self.epoch()
        } else {
            self.peers().get(name).map_or(0, |it| it.epoch)
        }
    }

    /// Whether `one` reports that it hears `other`. `None` if this node does not hear `one`.
    pub fn does_hear(&self, now: Instant, one: &NodeName, other: &NodeName) -> Option<bool> {
        if *one == self.me {
            return Some(self.reachable_peer(now, other).is_some());
        }
        Some(self.reachable_peer(now, one)?.says_heard(other, self.present_epoch(other)))
    }

    /// Whether `voter` declares this incarnation of `name` gone. A node says so of its own earlier
    /// incarnations, and after its goodbye.
    pub fn calls_gone(&self, now: Instant, voter: &NodeName, name: &NodeName, epoch: u64) -> bool {
        if *voter == self.me {
            return self.is_gone(now, name, epoch);
        }
        let Some(peer) = self.peers().get(voter).filter(|peer| !self.is_silent(now, peer)) else {
            return false;
        };
        if voter == name { peer.epoch > epoch || peer.goodbye } else { peer.says_gone(name, epoch) }
    }
}
