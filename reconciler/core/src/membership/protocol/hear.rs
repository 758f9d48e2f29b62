//! Heartbeats that arrive, and which peers are silent or gone.
//!
//! In: heartbeats of peers, time. Out: the state of each peer, acknowledgements of this node. Not here: views that
//! follow from it (`accept`, `propose`).

use std::sync::Arc;
use std::time::Duration;

use super::{Protocol, Unheard};
use crate::digest::Digest;
use crate::membership::heartbeat::{Flags, Heartbeat, Says};
use crate::membership::peer::Peer;
use crate::membership::rule::Rule;
use crate::membership::view::View;
use crate::name::NodeName;
use crate::time::Instant;

/// No declared lease is as long: the longest heartbeat has 10 s.
const LONGEST_LEASE: Duration = Duration::from_secs(60);

impl Protocol {
    /// An authentic heartbeat came in.
    pub fn hear(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        counter: u64,
        heartbeat: &Heartbeat,
    ) -> Result<(), Unheard> {
        let lease = Duration::from_micros(heartbeat.lease.into());
        // Its silence would have to last for as long. No cluster can declare such a lease, so the sender is broken.
        if lease > LONGEST_LEASE {
            return Err(Unheard::Stale);
        }
        if self.watch_for_second_cluster(now, from, epoch, heartbeat) {
            self.note_stranger(from, epoch, counter, heartbeat);
            return Err(Unheard::Stranger);
        }
        self.meet(from, heartbeat);
        if !self.peers.contains_key(from) {
            self.note_stranger(from, epoch, counter, heartbeat);
        }
        if !self.listens_to(heartbeat) {
            return Err(Unheard::Stale);
        }
        let silence = self.silence_of(lease);
        let Some(peer) = self.peers.get_mut(from) else { return Err(Unheard::Stranger) };
        if (epoch, counter) <= (peer.epoch, peer.counter) {
            return Err(Unheard::Stale);
        }
        if epoch > peer.epoch || peer.contact.silent_since.is_some() {
            self.welcome(now, from);
        }
        let Some(peer) = self.peers.get_mut(from) else { return Err(Unheard::Stranger) };
        let is_first = heartbeat.flags.contains(Flags::MULTICAST)
            && peer.contact.multicast_at.is_none_or(|at| now >= at + self.timing.heartbeat * 3);
        let went_on = peer.reported.accepted != heartbeat.accepted;
        let is_back = epoch > peer.epoch || peer.contact.silent_since.is_some();
        let was_alone = peer.reported.flags.contains(Flags::ALONE) && peer.contact.silent_since.is_none();
        if epoch > peer.epoch && self.current.view.as_ref().is_some_and(|view| view.has(from, peer.epoch)) {
            peer.replaced = (!peer.goodbye).then_some((peer.epoch, peer.contact.counts_until));
        }
        peer.hear(now, epoch, counter, heartbeat);
        peer.count_on(now + silence, lease);
        if peer.is_leased() || heartbeat.flags.contains(Flags::ALONE) {
            peer.serving_at = now;
        }
        if peer.is_leased() {
            self.alone.company_at = now;
            self.alone.had_company = true;
        }
        // A peer that is no longer alone was heard by a node with a lease. It serves its VIPs until a view gives
        // them to others.
        if was_alone && !peer.reported.flags.contains(Flags::ALONE) && !peer.goodbye {
            self.alone.since = now;
        }
        peer.owed.views.extend(heartbeat.want_views.iter().copied().filter(|id| self.bodies.views.contains_key(id)));
        peer.owed.eligibilities.extend(
            heartbeat.want_eligibilities.iter().copied().filter(|id| self.bodies.eligibilities.contains_key(id)),
        );

        if heartbeat.configuration.as_ref().is_some_and(|it| it.next.is_some()) {
            self.track_peers();
        }
        if heartbeat.flags.contains(Flags::GOODBYE) && self.has_stopped(from) {
            self.forget_confirmation();
        }
        self.hear_of_me(from, now);
        self.bodies.receive(heartbeat);
        // Numbers start again after a restart of all nodes. So views are kept because they are in use, not because
        // they are high.
        let settled = heartbeat.settled.iter().copied().filter(|id| self.is_in_use(id));
        self.current.settled.extend(settled.collect::<Vec<_>>());
        self.hear_of_clean(now, from, epoch, heartbeat);
        if went_on {
            self.forget();
        }
        self.note_longest(now);
        self.renew_lease(now);
        if heartbeat.flags.contains(Flags::MULTICAST) {
            self.hear_in_burst(now, from, heartbeat.flags.contains(Flags::BEAT));
            self.keep_distance(now, from);
        } else if heartbeat.flags.contains(Flags::BEAT) {
            self.follow_beat(now, from);
        }
        if is_back || is_first {
            self.try_group(now, !is_back);
        }
        Ok(())
    }

    /// Learns voters of a higher configuration from a node that may be unknown: the cluster went on under other names while
    /// this node was away, or this node is to replace one of them.
    pub(super) fn meet(&mut self, from: &NodeName, heartbeat: &Heartbeat) {
        let Some(configuration) = &heartbeat.configuration else { return };
        let known = self.newest_configuration().map(|newest| newest.number);
        if Some(configuration.number) > known
            && configuration.is_sound()
            && (configuration.contains(from) || self.peers.contains_key(from))
        {
            self.led_by = Some(configuration.clone());
            self.track_peers();
        }
    }

    /// Applies the peer's last report on this node: acknowledgements, round trips, later incarnations.
    pub(super) fn hear_of_me(&mut self, from: &NodeName, now: Instant) {
        let are_on_disk = self.keeps(Rule::LeasesAreOnDisk);
        let Some(peer) = self.peers.get_mut(from) else { return };
        let Some(report) = peer.report_of(&self.me) else { return };
        let (epoch, counter, acked) = (report.epoch, report.counter, report.says.contains(Says::ACK));
        let is_gone = report.says.contains(Says::GONE);
        if epoch > self.incarnation.epoch {
            return self.hear_of_later_epoch(now, epoch, is_gone);
        }
        if epoch != self.incarnation.epoch {
            return;
        }
        if is_gone && peer.ack_until > Some(now) && !self.own.goodbye {
            return self.wake_from_freeze(now);
        }
        let sent = self.pace.sent_at(counter);
        peer.round_trips.echoed(now, counter, sent.map(|(at, _)| at));
        let Some((at, lease)) = sent else { return };
        let until =
            at + if are_on_disk { lease.min(Duration::from_micros(peer.reported.longest.into())) } else { lease };
        peer.echo_until = peer.echo_until.max(Some(until));
        if acked && until > now {
            (peer.ack_until, peer.acked_at) = (peer.ack_until.max(Some(until)), peer.acked_at.max(at));
        }
        if std::mem::replace(&mut peer.echoed_at, at) < at {
            self.note_confirmation(now);
        }
    }

    /// Returns the peers that have just become silent.
    pub(super) fn notice_silence(&mut self, now: Instant) -> Vec<NodeName> {
        let (mut lost, mut news) = (Vec::new(), false);
        let mut wake = Instant::NEVER;
        let heard_first = self.incarnation.boot + self.timing.silence;
        for (name, peer) in &mut self.peers {
            let at = peer.contact.counts_until.max(heard_first);
            peer.replaced = peer.replaced.filter(|(_, until)| now < *until);
            // From then on, this node accepts a view without the earlier incarnation.
            wake = peer.replaced.map_or(wake, |(_, until)| wake.min(until));
            if now < at {
                wake = wake.min(at);
                // Heard again after silence is noted in `Peer::hear`.
                continue;
            }
            if peer.contact.silent_since.is_none() {
                peer.contact.silent_since = Some(now);
                lost.extend(peer.contact.heard_at.map(|_| name.clone()));
                news |= self.current.view.as_ref().is_some_and(|view| view.members().contains_key(name));
            }
        }
        self.wake(wake);
        if news {
            self.tell_all();
        }
        lost
    }

    /// This node stood still. Silence of its peers meanwhile means nothing, so it does not count. As a node may stand
    /// still again and again, a peer that is about to count as silent is asked first, but only once. The same goes for
    /// the lease, unless the node may go on without one.
    pub(super) fn make_up_for(&mut self, now: Instant, stood: Duration) {
        let asked = now + self.timing.retry * 3;
        // After a longer stall, a peer may serve this node's VIPs alone, or a person may have formed the cluster anew.
        let longest = if self.alone.may_serve { self.timing.lease } else { self.timing.join };
        if self.lease >= Some(self.pace.due) && stood <= longest && !self.is_needed_by_all() {
            self.lapses_at = self.lapses_at.max(asked);
        }
        for peer in self.peers.values_mut().filter(|peer| peer.contact.silent_since.is_none()) {
            let least = if std::mem::replace(&mut peer.contact.spared, true) { now } else { asked };
            peer.contact.counts_until = (peer.contact.counts_until + stood).max(least);
        }
    }

    /// Keeps the longest lease in use on disk. After a restart, nobody else knows for how long earlier
    /// acknowledgements count.
    pub(super) fn note_longest(&mut self, now: Instant) {
        // One change after the other, so that the reported value is on disk whichever of two writes a crash leaves
        // there.
        if self.disk.stored.longest != self.disk.longest {
            return;
        }
        let told = self.peers.values().filter(|peer| peer.contact.counts_until > now).map(|peer| peer.contact.lease);
        let longest = told.fold(self.timing.lease, Duration::max);
        if longest > self.disk.longest || (longest < self.disk.longest && self.up_for_silence(now)) {
            self.disk.longest = longest;
            self.disk.changed = true;
        }
    }

    pub(super) fn is_silent(&self, now: Instant, peer: &Peer) -> bool {
        now >= peer.contact.counts_until.max(self.incarnation.boot + self.timing.silence)
    }

    /// Heard, and not silent. A stall of this node makes no peer silent, but it brings none back either: a peer that
    /// was silent before has to be heard.
    pub(super) fn is_heard(&self, now: Instant, peer: &Peer) -> bool {
        peer.contact.heard_at.is_some() && peer.contact.silent_since.is_none() && !self.is_silent(now, peer)
    }

    /// The peer of this name, if it is heard.
    pub(super) fn reachable(&self, now: Instant, name: &NodeName) -> Option<&Peer> {
        self.peers.get(name).filter(|peer| self.is_heard(now, peer))
    }

    /// All peers that are heard.
    pub(super) fn heard(&self, now: Instant) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(move |peer| self.is_heard(now, peer))
    }

    /// The views of reachable peers that are higher than the accepted one.
    pub(super) fn higher_views(&self, now: Instant) -> impl Iterator<Item = &Arc<View>> {
        let higher = self.heard(now).map(|peer| peer.reported.accepted).filter(|id| *id > self.accepted_id());
        higher.filter_map(|id| self.bodies.views.get(&id?))
    }

    /// Reachable peers that had a lease by their last report.
    pub(super) fn leased(&self, now: Instant) -> impl Iterator<Item = &Peer> {
        self.heard(now).filter(|peer| peer.is_leased())
    }

    /// The generation that the cluster runs, as far as nodes with a lease report it.
    pub fn generation_of_leased(&self, now: Instant) -> Option<Digest> {
        let of_peers = self.leased(now).filter_map(|peer| self.bodies.views.get(&peer.reported.accepted?));
        let view = self.accepted().filter(|_| self.lease.is_some()).or_else(|| of_peers.max_by_key(|view| view.id()));
        view.map(|view| view.body().generation)
    }

    /// Is this incarnation silent, or has it said goodbye? A later epoch of the same name does not prove that it ended: the later
    /// incarnation may run on a clone of the machine.
    pub(super) fn is_gone(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        if *name == self.me {
            return epoch < self.incarnation.epoch;
        }
        // A name that is not tracked was neither a voter nor a member for longer than D.
        let Some(peer) = self.peers.get(name) else { return true };
        if peer.epoch > epoch {
            return peer.replaced.is_none_or(|(replaced, until)| replaced != epoch || now >= until);
        }
        // This node has not heard it since it booted. A host that lost its disk may go on with an earlier epoch.
        if peer.epoch < epoch && peer.contact.heard_at.is_some() {
            return self.up_for_silence(now);
        }
        (peer.epoch == epoch && peer.goodbye) || self.is_silent(now, peer)
    }

    /// Reachable, and not leaving.
    pub(super) fn is_there(&self, now: Instant, name: &NodeName) -> bool {
        *name == self.me || self.reachable(now, name).is_some_and(|peer| !peer.goodbye)
    }

    /// The epoch under which a name runs now.
    pub(super) fn present_epoch(&self, name: &NodeName) -> u64 {
        if *name == self.me { self.incarnation.epoch } else { self.peers.get(name).map_or(0, |peer| peer.epoch) }
    }

    pub(super) fn up_for_silence(&self, now: Instant) -> bool {
        !self.keeps(Rule::WaitAfterBoot) || now >= self.incarnation.boot + self.outlasting(self.disk.longest)
    }

    /// D for a peer with this lease. The peer's lease may differ from this node's own, as it comes with the desired
    /// state, which nodes load at different times.
    pub(super) fn outlasting(&self, lease: Duration) -> Duration {
        if !self.keeps(Rule::SilenceOutlastsLease) || !self.keeps(Rule::LeasesAreTold) {
            return self.timing.silence;
        }
        self.timing.silence.max(lease + lease / 50)
    }
}
