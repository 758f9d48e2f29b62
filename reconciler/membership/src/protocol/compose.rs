//! Fills in the content of heartbeats, including the acknowledgements on which the peers' leases
//! rest.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Multicast, Outgoing, Protocol};
use crate::heartbeat::{Flags, Heartbeat, PeerReport, Says};
use crate::peer::{Owed, Peer};
use crate::rule::Rule;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Maximum size of all messages of foca in one datagram, so that it stays in one frame.
const MAX_GOSSIP_BYTES: usize = 900;

fn in_micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

impl Protocol {
    /// The flags [`Says::STEADY`] and [`Says::THERE`], which say for how long this node has heard
    /// the peer without a gap.
    pub(super) fn steadiness(&self, now: Instant, peer: &Peer) -> Says {
        let heard_for = self.heard_without_gap(now, peer);
        let mut says = Says::empty();
        says.set(Says::STEADY, heard_for >= self.timing.join);
        says.set(Says::THERE, heard_for >= self.timing.urgent_join());
        says
    }

    fn heard_without_gap(&self, now: Instant, peer: &Peer) -> Duration {
        let Some(since) = peer.contact.steady_since else { return Duration::ZERO };
        if !self.is_heard(now, peer) || peer.goodbye {
            return Duration::ZERO;
        }
        let has_only_paused =
            peer.trusted.is_some_and(|trust| peer.epoch > trust.after_epoch && now < trust.until);
        // A daemon that has just started has no view, and knows no owners yet.
        if has_only_paused && peer.reported.accepted.is_some() {
            return self.timing.join;
        }
        now.since(since)
    }

    /// This node's findings about the latest known incarnation of a peer.
    fn report_on(&self, now: Instant, name: &NodeName, peer: &Peer) -> PeerReport {
        let epoch_in_view = self
            .accepted()
            .and_then(|view| view.members().get(name))
            .map_or(0, |member| member.epoch);
        let epoch = peer.epoch.max(epoch_in_view);
        let heard = peer.epoch == epoch && peer.contact.heard_at.is_some();
        let mut says = if heard { self.steadiness(now, peer) } else { Says::empty() };
        says.set(Says::GONE, self.is_gone(now, name, epoch));
        says.set(Says::ACK, heard && self.acks(now, name, epoch));
        says.set(Says::MULTICAST, heard && peer.multicast.is_usable(now, &self.timing));
        says.set(
            Says::NEXT_WRITTEN,
            self.is_written() && self.voters_on_disk().is_some_and(|voters| voters.next.is_some()),
        );
        says.set(Says::CONTENDS, self.contends());
        PeerReport {
            name: name.clone(),
            epoch,
            counter: if heard { peer.counter } else { PeerReport::NO_ECHO },
            says,
        }
    }

    /// The part of the heartbeat that is the same for all peers in this step.
    pub(super) fn common_heartbeat(&self, now: Instant) -> Heartbeat {
        Heartbeat {
            flags: self.state_flags(),
            lease: in_micros(self.asked_lease()),
            loaded: self.loaded.order.clone(),
            // During a write, a crash may leave either value on disk, so the shorter one counts.
            longest: in_micros(self.disk.stored.longest.min(self.disk.longest)),
            disk: self.disk_tag_to_report(now),
            accepted: self.accepted_id(),
            before: self.current.before.as_ref().map(|view| view.id()),
            clean: self.current.clean,
            // In a settled view all members are clean, so the list is not needed.
            known_clean: if self.is_settled() {
                Vec::new()
            } else {
                self.current.known_clean.iter().cloned().collect()
            },
            settled: self.current.settled.iter().copied().collect(),
            eligibility: self.reported_eligibility(),
            peers: self.peers.iter().map(|(name, peer)| self.report_on(now, name, peer)).collect(),
            record_version: self.record.version,
            ..Heartbeat::default()
        }
    }

    /// The heartbeat that the cleanup helper sends for a dead daemon: a goodbye, and nothing else,
    /// because all other knowledge is old by then. It stays the same for a whole incarnation, so it
    /// is encrypted only once.
    pub fn last_words(&self) -> Heartbeat {
        Heartbeat {
            flags: Flags::GOODBYE,
            eligibility: self.bodies.empty_eligibility,
            ..Heartbeat::default()
        }
    }

    /// Does this node acknowledge this incarnation?
    pub(super) fn acks(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        let Some(view) = &self.current.view else { return false };
        if !view.has(name, epoch) {
            return !self.enforces(Rule::AckMembersOnly);
        }
        let has_waited =
            self.current.acked_from.get(name).is_some_and(|start| start.has_passed(now));
        has_waited || !self.enforces(Rule::AckAfterSilence)
    }

    /// The eligibilities that a peer or its view refers to, and whose bodies this node lacks.
    fn missing_eligibilities(&self, peer: &Peer) -> BTreeSet<Digest> {
        if peer.contact.heard_at.is_none() {
            return BTreeSet::new();
        }
        let mut digests = BTreeSet::from([peer.reported.eligibility]);
        if let Some(view) = peer.reported.accepted.and_then(|id| self.bodies.views.get(&id)) {
            digests.extend(view.members().values().map(|member| member.eligibility));
        }
        digests.retain(|digest| !self.bodies.eligibilities.contains_key(digest));
        digests
    }

    /// Builds the datagram for one peer: the common part, the bodies that the peer may lack, and
    /// requests for missing bodies.
    pub(super) fn compose(
        &mut self,
        now: Instant,
        common: &Heartbeat,
        to: NodeName,
        owed: Owed,
    ) -> Outgoing {
        let mut heartbeat = common.clone();
        let peer = &self.peers[&to];
        heartbeat.flags.set(Flags::ANSWER_ME, owed.beat || owed.ask);
        heartbeat.flags.set(Flags::BEAT, owed.beat);
        heartbeat.flags.set(Flags::WANT_RECORD, peer.lacks_record());
        heartbeat.gossip = self.gossip.remove(&to).unwrap_or_default();
        if owed.record {
            heartbeat.record = Some(self.record.clone());
        }
        let mut views = owed.views;
        let mut eligibilities = owed.eligibilities;
        if let Some(view) = &self.current.view
            && peer.reported.accepted != Some(view.id())
            && now < self.current.accepted_at + self.timing.repeat_news()
        {
            views.insert(view.id());
        }
        if now < self.own.changed_at + self.timing.repeat_news() {
            eligibilities.insert(self.reported_eligibility());
        }
        // A peer that is not heard may have lost its disk, and then knows only the declared nodes.
        if let Some(disk) =
            self.disk.stored.configuration.as_ref().or(self.disk.configuration.as_ref())
            && (peer.reported.disk != heartbeat.disk || !self.is_heard(now, peer))
        {
            heartbeat.configuration = Some(disk.clone());
        }
        if let Some(id) = peer.reported.accepted
            && Some(id) > self.accepted_id()
            && !self.bodies.views.contains_key(&id)
        {
            heartbeat.want_views.push(id);
        }
        heartbeat.want_eligibilities.extend(self.missing_eligibilities(peer));
        heartbeat.views.extend(views.iter().filter_map(|id| self.bodies.views.get(id).cloned()));
        heartbeat.views.extend(self.waits.held_back.clone().filter(|view| !peer.has_reached(view)));
        heartbeat.eligibilities.extend(
            eligibilities.iter().filter_map(|digest| self.eligibility_body(digest).cloned()),
        );
        let counter = self.next_counter(now);
        if (owed.beat || owed.ask)
            && let Some(peer) = self.peers.get_mut(&to)
        {
            peer.round_trips.asked(now, counter);
        }
        Outgoing { to, epoch: self.incarnation.epoch, counter, heartbeat }
    }

    /// Builds the datagram for all peers that multicast serves.
    pub(super) fn compose_for_all(&mut self, now: Instant) -> Multicast {
        let reached: Vec<NodeName> = self
            .peers
            .iter()
            .filter(|(_, peer)| self.is_served_by_multicast(now, peer))
            .map(|(name, _)| name.clone())
            .collect();
        let mut heartbeat = self.common_heartbeat(now);
        heartbeat.flags |= Flags::MULTICAST;
        if now < self.current.accepted_at + self.timing.repeat_news() {
            heartbeat.views.extend(self.current.view.clone());
        }
        heartbeat.views.extend(self.waits.held_back.clone());
        if now < self.own.changed_at + self.timing.repeat_news() {
            heartbeat
                .eligibilities
                .extend(self.bodies.eligibilities.get(&heartbeat.eligibility).cloned());
        }
        let mut room = MAX_GOSSIP_BYTES;
        for name in &reached {
            // All peers receive these messages, and foca ignores those for another node.
            if let Some(waiting) = self.gossip.get_mut(name) {
                while waiting.first().is_some_and(|message| message.len() <= room) {
                    let message = waiting.remove(0);
                    room -= message.len();
                    heartbeat.gossip.push(message);
                }
            }
            let peer = self.peers.get_mut(name).expect("a peer");
            if std::mem::take(&mut peer.owed.record) {
                heartbeat.record = Some(self.record.clone());
            }
            if std::mem::take(&mut peer.owed.tell) {
                // The peer has a moment to react to the news before it is asked.
                peer.asked_at = Some(now);
            }
        }
        Multicast { epoch: self.incarnation.epoch, counter: self.next_counter(now), heartbeat }
    }

    /// Records that a datagram leaves now, and returns its counter.
    pub(super) fn next_counter(&mut self, now: Instant) -> u64 {
        self.sent_log.record(now, self.asked_lease())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixture::{at, name, names, node};
    use crate::view::Configuration;

    #[test]
    fn stall_revives_no_dead_peer() {
        let mut here = node("a", None, "a b");
        let there = node("b", None, "a b");
        let b = name("b");
        let step = |here: &mut Protocol, millis: u64, hears: bool| {
            let heartbeat = there.common_heartbeat(at(millis));
            here.step(millis, &[("b", 7, &heartbeat)][..usize::from(hears)]);
            here.steadiness(at(millis), &here.peers[&b])
        };
        for millis in (1..3_000).step_by(10) {
            step(&mut here, millis, true);
        }
        assert!(step(&mut here, 3_001, true).contains(Says::STEADY));
        for millis in (3_011..3_201).step_by(10) {
            step(&mut here, millis, false);
        }
        assert!(!here.hears(at(3_200), &b), "it is silent");
        // After a stall, D begins again, because silence during it means nothing.
        let says = step(&mut here, 3_400, false);
        assert!(!says.contains(Says::THERE) && !says.contains(Says::STEADY));
        assert!(!here.hears(at(3_400), &b), "but nobody was heard");
        step(&mut here, 3_410, true);
        assert!(here.hears(at(3_410), &b));
    }

    #[test]
    fn silent_peer_gets_the_voters() {
        let disk = Configuration::first(names("a b"));
        let mut here = node("a", Some(&disk), "a b");
        let there = node("b", Some(&disk), "a b");
        let mut tells_voters = |millis: u64, hears: bool| {
            here.tell_all();
            let heartbeat = there.common_heartbeat(at(millis));
            let told = here.step(millis, &[("b", 7, &heartbeat)][..usize::from(hears)]);
            // The goodbye of an incarnation that ended precedes it.
            told.last().expect("a datagram for the peer").heartbeat.configuration.is_some()
        };
        assert!(!tells_voters(10, true), "it says that it has the same");
        assert!((20..400).step_by(10).any(|millis| tells_voters(millis, false)), "it fell silent");
    }
}
