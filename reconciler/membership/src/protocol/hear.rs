//! Handles incoming heartbeats, and decides which peers are reachable, silent or gone.

use std::sync::Arc;
use std::time::Duration;

use super::{Protocol, Unheard};
use crate::heartbeat::{Flags, Heartbeat, Says};
use crate::peer::{Peer, Replaced};
use crate::rule::Rule;
use crate::timing::silence_after;
use crate::view::View;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// An upper bound for declared leases. The longest heartbeat interval is 10 s.
const LONGEST_LEASE: Duration = Duration::from_secs(60);

impl Protocol {
    /// Handles an authenticated heartbeat.
    pub fn hear(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        counter: u64,
        heartbeat: &Heartbeat,
    ) -> Result<(), Unheard> {
        let lease = heartbeat.asked_lease();
        // Such a sender is broken. Accepting its lease would delay the failover for as long.
        if lease.is_some_and(|lease| lease > LONGEST_LEASE) {
            return Err(Unheard::LeaseTooLong);
        }
        if self.watch_for_second_cluster(now, from, epoch, heartbeat) {
            self.note_stranger(from, epoch, counter, heartbeat);
            return Err(Unheard::Stranger);
        }
        self.learn_later_voters(from, heartbeat);
        if !self.peers.contains_key(from) {
            self.note_stranger(from, epoch, counter, heartbeat);
        }
        if self.has_lender_won(from, epoch, counter, heartbeat) {
            self.give_up_win(now);
        }
        if !self.listens_to(heartbeat) {
            return Err(Unheard::DeafLoser);
        }
        let silence = lease.map_or(self.timing.silence, |lease| self.silence_for_lease(lease));
        let Some(peer) = self.peers.get_mut(from) else { return Err(Unheard::Stranger) };
        if !peer.is_new(epoch, counter) {
            return Err(Unheard::Stale);
        }
        let is_back = epoch > peer.epoch || peer.contact.silent_since.is_some();
        if is_back {
            self.handle_peer_return(now, from);
        }
        let Some(peer) = self.peers.get_mut(from) else { return Err(Unheard::Stranger) };
        let is_first_multicast = heartbeat.flags.contains(Flags::MULTICAST)
            && !peer.multicast.arrives(now, &self.timing);
        let has_new_view = peer.reported.accepted != heartbeat.accepted;
        let was_alone =
            peer.reported.flags.contains(Flags::ALONE) && peer.contact.silent_since.is_none();
        let replaces_member = epoch > peer.epoch
            && self.current.view.as_ref().is_some_and(|view| view.has(from, peer.epoch));
        if replaces_member {
            let replaced = Replaced { epoch: peer.epoch, silent_at: peer.contact.counts_until };
            peer.replaced = (!peer.goodbye).then_some(replaced);
        }
        peer.hear(now, epoch, counter, heartbeat);
        peer.postpone_silence(now + silence, lease);
        if peer.is_leased() || heartbeat.flags.contains(Flags::ALONE) {
            peer.serving_at = Some(now);
        }
        if peer.is_leased() {
            self.alone.lease_seen_at = now;
            self.alone.has_seen_lease = true;
        }
        // A peer that stops being alone may be joining a view, and keeps its VIPs meanwhile. So
        // this node starts its wait again before it takes them (`takes_alone_at`).
        if was_alone && !peer.reported.flags.contains(Flags::ALONE) && !peer.goodbye {
            self.alone.since = now;
        }
        peer.owed.views.extend(
            heartbeat.want_views.iter().copied().filter(|id| self.bodies.views.contains_key(id)),
        );
        peer.owed.eligibilities.extend(
            heartbeat
                .want_eligibilities
                .iter()
                .copied()
                .filter(|id| self.bodies.eligibilities.contains_key(id)),
        );

        if heartbeat.configuration.as_ref().is_some_and(|voters| voters.next.is_some()) {
            self.track_peers();
        }
        if heartbeat.flags.contains(Flags::GOODBYE) && self.has_stopped(from) {
            self.pauses.forget_confirmation();
        }
        self.handle_report_on_me(from, now);
        self.hear_of_loan(now, from, heartbeat);
        self.bodies.receive(heartbeat);
        // Only views that are still in use are worth remembering. A high number proves nothing,
        // because view numbers start again after a restart of all nodes.
        let settled = heartbeat.settled.iter().copied().filter(|id| self.is_in_use(id));
        self.current.settled.extend(settled.collect::<Vec<_>>());
        self.handle_clean_reports(now, from, epoch, heartbeat);
        if has_new_view {
            self.prune_bodies();
        }
        self.update_longest_lease(now);
        self.renew_lease(now);

        // The rest only adjusts when this node sends.
        let (table, multicaster, pacer) = self.sending_parts(now);
        if heartbeat.flags.contains(Flags::MULTICAST) {
            multicaster.follow(&table, from, heartbeat.flags.contains(Flags::BEAT));
        } else if heartbeat.flags.contains(Flags::BEAT) {
            pacer.follow(&table, from);
        }
        if is_back {
            multicaster.restart_probes(now);
        } else if is_first_multicast {
            multicaster.join_probes(now, table.timing);
        }
        Ok(())
    }

    /// Learns voters of a higher configuration from a node that may be unknown: the cluster
    /// continued under other names while this node was away, or this node is to replace one of
    /// them.
    pub(super) fn learn_later_voters(&mut self, from: &NodeName, heartbeat: &Heartbeat) {
        let Some(configuration) = &heartbeat.configuration else { return };
        let known = self.newest_configuration().map(|newest| newest.number);
        if Some(configuration.number) > known
            && configuration.is_sound()
            && (configuration.contains(from) || self.peers.contains_key(from))
        {
            self.later_voters = Some(configuration.clone());
            self.track_peers();
        }
    }

    /// Applies the peer's last report on this node: acknowledgements, round trips, later
    /// incarnations.
    pub(super) fn handle_report_on_me(&mut self, from: &NodeName, now: Instant) {
        let is_limited_by_disk = self.enforces(Rule::LeasesAreOnDisk);
        let accepted = self.accepted_id();
        let may_renew_late =
            self.is_expired(now) && !self.own.goodbye && self.other_voter() == Some(from);
        let Some(peer) = self.peers.get_mut(from) else { return };
        let Some(report) = peer.report_of(&self.me) else { return };
        let epoch = report.epoch;
        let counter = report.counter;
        let acked = report.says.contains(Says::ACK);
        let is_gone = report.says.contains(Says::GONE);
        if epoch > self.incarnation.epoch {
            return self.hear_of_later_epoch(now, epoch, is_gone);
        }
        if epoch != self.incarnation.epoch {
            return;
        }
        let is_ack_valid = peer.ack_until.is_some_and(|until| now < until);
        if is_gone && is_ack_valid && !self.own.goodbye {
            return self.wake_from_freeze(now);
        }
        let is_left_out = is_gone && peer.is_leased() && peer.reported.accepted > accepted;
        if is_left_out && may_renew_late {
            // The other node of the pair has taken over. Renewing the expired lease would bring
            // back this node's claims to VIPs from before that takeover.
            return self.lapse(now);
        }
        let sent = self.sent_log.sent_at(counter);
        peer.round_trips.echoed(now, counter, sent.map(|(at, _)| at));
        let Some((at, lease)) = sent else { return };
        // After a restart, the peer waits only for the longest lease on its disk. Its echo must not
        // count for longer.
        let longest_on_disk = Duration::from_micros(peer.reported.longest.into());
        let valid_for = if is_limited_by_disk { lease.min(longest_on_disk) } else { lease };
        let until = at + valid_for;
        peer.echo_until = peer.echo_until.max(Some(until));
        if acked && until > now {
            peer.ack_until = peer.ack_until.max(Some(until));
            peer.acked_at = peer.acked_at.max(at);
        }
        let is_newer_echo = at > peer.echoed_at;
        peer.echoed_at = at;
        if is_newer_echo {
            self.note_confirmation(now);
        }
    }

    /// Ends the lease after this host's clock has stopped for a while, which makes acknowledgements
    /// seem younger than they are. The sign is a peer that declares this node gone while its
    /// acknowledgement still counts here.
    fn wake_from_freeze(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.ack_until = None;
            peer.echo_until = None;
        }
        self.sent_log.shorten(Duration::ZERO);
        if self.lease.is_some() {
            self.lease = self.lease.min(Some(now));
            self.lapses_at = now;
            self.pauses.note_freeze(now);
            self.wake(now);
        }
    }

    /// Marks the peers that have just become silent. Returns those that this node had heard before.
    pub(super) fn notice_silence(&mut self, now: Instant) -> Vec<NodeName> {
        let mut lost = Vec::new();
        let mut has_lost_member = false;
        let mut wake = Instant::NEVER;
        let earliest_silence = self.incarnation.boot + self.timing.silence;
        for (name, peer) in &mut self.peers {
            let at = peer.contact.counts_until.max(earliest_silence);
            peer.replaced = peer.replaced.filter(|replaced| now < replaced.silent_at);
            if let Some(replaced) = peer.replaced {
                // From then on, this node accepts a view without the earlier incarnation.
                wake = wake.min(replaced.silent_at);
            }
            if now < at {
                wake = wake.min(at);
                // `Peer::hear` clears `silent_since` when the peer returns.
                continue;
            }
            if peer.contact.silent_since.is_none() {
                peer.contact.silent_since = Some(now);
                if peer.contact.heard_at.is_some() {
                    lost.push(name.clone());
                }
                has_lost_member |= self
                    .current
                    .view
                    .as_ref()
                    .is_some_and(|view| view.members().contains_key(name));
            }
        }
        self.wake(wake);
        if has_lost_member {
            self.tell_all();
        }
        lost
    }

    /// Extends deadlines after this node has stalled, because the silence of peers during the stall
    /// means nothing.
    ///
    /// A peer that is about to count as silent also gets time to reply to a request. It gets that
    /// time only once, as stalls may recur. The lease gets the same time before it lapses, unless
    /// the node may continue without one.
    pub(super) fn compensate_stall(&mut self, now: Instant, stall: Duration) {
        let replies_due = now + self.timing.reply_time();
        // After a longer stall, a peer may serve this node's VIPs alone, or an operator may have
        // formed the cluster again.
        let longest = if self.alone.may_serve { self.timing.lease } else { self.timing.join };
        let had_lease_at_stall = self.lease.is_some_and(|until| until >= self.due);
        if had_lease_at_stall && stall <= longest && !self.is_in_every_majority() {
            self.lapses_at = self.lapses_at.max(replies_due);
        }
        for peer in self.peers.values_mut().filter(|peer| peer.contact.silent_since.is_none()) {
            let earliest = if peer.contact.had_extra_time { now } else { replies_due };
            peer.contact.had_extra_time = true;
            peer.contact.counts_until = (peer.contact.counts_until + stall).max(earliest);
        }
    }

    /// Keeps the longest lease in use on disk. After a restart, nobody else knows for how long
    /// earlier acknowledgements count.
    pub(super) fn update_longest_lease(&mut self, now: Instant) {
        // Only one write is in flight at a time. The reported value is then safe whether or not a
        // crash undoes the write.
        if self.disk.stored.longest != self.disk.longest {
            return;
        }
        let told = self
            .peers
            .values()
            .filter(|peer| peer.contact.counts_until > now)
            .filter_map(|peer| peer.contact.lease);
        let longest = told.fold(self.timing.lease, Duration::max);
        if longest > self.disk.longest
            || (longest < self.disk.longest && self.has_outwaited_old_acks(now))
        {
            self.disk.longest = longest;
            self.disk.changed = true;
        }
    }

    pub(super) fn is_silent(&self, now: Instant, peer: &Peer) -> bool {
        peer.is_silent(now, self.incarnation.boot, &self.timing)
    }

    pub(super) fn is_heard(&self, now: Instant, peer: &Peer) -> bool {
        peer.is_heard(now, self.incarnation.boot, &self.timing)
    }

    /// The peer of this name, if it is heard.
    pub(super) fn reachable_peer(&self, now: Instant, name: &NodeName) -> Option<&Peer> {
        self.peers.get(name).filter(|peer| self.is_heard(now, peer))
    }

    /// All peers that are heard.
    pub(super) fn reachable_peers(&self, now: Instant) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(move |peer| self.is_heard(now, peer))
    }

    /// The views of reachable peers that are higher than the accepted one.
    pub(super) fn higher_views(&self, now: Instant) -> impl Iterator<Item = &Arc<View>> {
        let higher = self
            .reachable_peers(now)
            .map(|peer| peer.reported.accepted)
            .filter(|id| *id > self.accepted_id());
        higher.filter_map(|id| self.bodies.views.get(&id?))
    }

    /// Reachable peers that had a lease under their last report.
    pub(super) fn leased_peers(&self, now: Instant) -> impl Iterator<Item = &Peer> {
        self.reachable_peers(now).filter(|peer| peer.is_leased())
    }

    /// The generation that the cluster runs, as far as nodes with a lease report it.
    pub fn generation_of_leased(&self, now: Instant) -> Option<Digest> {
        if self.lease.is_some()
            && let Some(view) = self.accepted()
        {
            return Some(view.body().generation);
        }
        let of_peers = self
            .leased_peers(now)
            .filter_map(|peer| self.bodies.views.get(&peer.reported.accepted?));
        let highest = of_peers.max_by_key(|view| view.id())?;
        Some(highest.body().generation)
    }

    /// Is this incarnation silent, or has it said goodbye? A later epoch of the same name does not
    /// prove that it ended: the later incarnation may run on a clone of the machine.
    pub(super) fn is_gone(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        if *name == self.me {
            return epoch < self.incarnation.epoch;
        }
        // A name that is not tracked was neither a voter nor a member for longer than D.
        let Some(peer) = self.peers.get(name) else { return true };
        if peer.epoch > epoch {
            return match peer.replaced {
                Some(replaced) if replaced.epoch == epoch => now >= replaced.silent_at,
                // `hear` records each replaced member that has not said goodbye. So this
                // incarnation has said goodbye, or this node was not acknowledging it.
                _ => true,
            };
        }
        // This node has heard the name only under an earlier epoch, as when a host lost its disk
        // and its clock is behind. It can have acknowledged `epoch` only before it booted.
        if peer.epoch < epoch && peer.contact.heard_at.is_some() {
            return self.has_outwaited_old_acks(now);
        }
        (peer.epoch == epoch && peer.goodbye) || self.is_silent(now, peer)
    }

    /// Whether `name` is this node, or a reachable peer that has not said goodbye.
    pub(super) fn is_present(&self, now: Instant, name: &NodeName) -> bool {
        *name == self.me || self.reachable_peer(now, name).is_some_and(|peer| !peer.goodbye)
    }

    /// The latest known epoch of a node. For a peer that was never heard it is 0, which is below
    /// every real epoch.
    pub(super) fn present_epoch(&self, name: &NodeName) -> u64 {
        if *name == self.me {
            self.incarnation.epoch
        } else {
            self.peers.get(name).map_or(0, |peer| peer.epoch)
        }
    }

    /// Whether all acknowledgements that this node may have sent before it booted have expired.
    pub(super) fn has_outwaited_old_acks(&self, now: Instant) -> bool {
        !self.enforces(Rule::WaitAfterBoot)
            || now >= self.incarnation.boot + self.silence_outlasting(self.disk.longest)
    }

    /// The time after which a peer is silent.
    pub fn silence_for(&self, name: &NodeName) -> Duration {
        let lease = self.peers.get(name).and_then(|peer| peer.contact.lease);
        lease.map_or(self.timing.silence, |lease| self.silence_for_lease(lease))
    }

    /// The time after which a peer that asks for this lease is silent (D).
    pub(super) fn silence_for_lease(&self, lease: Duration) -> Duration {
        let is_short = self.ladder.tuning().is_multicast_lease(&self.timing, lease);
        if is_short && self.enforces(Rule::LeasesAreTold) {
            let short = self.timing.with_multicast();
            return lease + (short.silence - short.lease);
        }
        self.silence_outlasting(lease)
    }

    /// The silence timeout (D) that outlasts a peer's lease. That lease may differ from this node's
    /// own, as it comes with the desired state, which nodes load at different times.
    pub(super) fn silence_outlasting(&self, lease: Duration) -> Duration {
        if !self.enforces(Rule::SilenceOutlastsLease) || !self.enforces(Rule::LeasesAreTold) {
            return self.timing.silence;
        }
        self.timing.silence.max(silence_after(lease))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixture::{at, name, names, node};
    use crate::view::Configuration;

    /// A heartbeat of a broken node must not keep others from noticing its death for an hour.
    #[test]
    fn absurd_lease_is_ignored() {
        let mut here = node("a", None, "a b");
        let b = name("b");
        let heartbeat = here.common_heartbeat(at(1));
        here.hear(at(500), &b, 7, 1, &heartbeat).unwrap();
        let absurd = Heartbeat { lease: u32::MAX, ..heartbeat };
        assert_eq!(here.hear(at(510), &b, 7, 2, &absurd), Err(Unheard::LeaseTooLong));
        assert!(here.hears(at(600), &b) && !here.hears(at(700), &b));
    }

    /// A host lost its disk, and with it the epoch that its clock was behind. Peers that booted
    /// since heard only the earlier epoch, and took the member of the view for alive as long as
    /// they heard the host (seed 0x422 with 4 nodes).
    #[test]
    fn later_epoch_that_nobody_heard_is_gone() {
        let mut here = node("b", Some(&Configuration::first(names("a b c"))), "a b c");
        for millis in (10..500).step_by(10) {
            let heartbeat = here.common_heartbeat(at(millis));
            here.step(millis, &[("c", 5, &heartbeat)]);
        }
        let is_gone = |epoch: u64| here.is_gone(at(500), &name("c"), epoch);
        assert_eq!((is_gone(5), is_gone(9)), (false, true));
    }
}
