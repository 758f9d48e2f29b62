//! When to send: heartbeats of the pairs, answers, questions out of turn; and the content of a datagram.
//!
//! In: the datagrams that each peer is due, time. Out: [`Outgoing`] datagrams and the next deadline. Not here:
//! agreement (`accept`, `propose`, `start`).
//!
//! Of each two nodes one sends a heartbeat every `heartbeat`. The other answers at once, and otherwise sends only if
//! something is late. All heartbeats of a cluster coincide, so that every node has fresh acknowledgements right after
//! each of them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::bursts::LOCAL;
use super::{Outgoing, Protocol, Tuning};
use crate::digest::Digest;
use crate::membership::heartbeat::{Flags, Heartbeat, PeerReport, Says};
use crate::membership::peer::{Owed, Peer};
use crate::membership::round_trips::NEAR;
use crate::membership::rule::Rule;
use crate::membership::view::{Configuration, ViewId};
use crate::name::NodeName;
use crate::time::Instant;

/// The configuration of voters and a short name for them, by which two disks are compared. A change that takes everything
/// back gets the highest name: of several changes that crossed and cannot complete, all nodes can choose that one.
pub(super) fn named(configuration: &Configuration) -> (u64, [u8; 8]) {
    let digest = Digest::of(&postcard::to_allocvec(configuration).expect("names serialize"));
    let mut tag = [0; 8];
    tag.copy_from_slice(&digest.0[..8]);
    if configuration.next.as_ref() == Some(&configuration.current) {
        tag[..2].fill(u8::MAX);
    }
    (configuration.number, tag)
}

fn in_micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

/// The next heartbeat of this node, moved by at most a tenth of `period` towards `distance` after the one that
/// another node sends now. It may lie in the past: then it is sent now, and the one after it comes earlier.
pub(super) fn drawn(next: Instant, now: Instant, distance: Duration, period: Duration) -> Instant {
    let step = period / 10;
    // How far the next heartbeat lies behind its place, as if that were now.
    let ahead = next.since(now).as_micros() + (period - distance).as_micros();
    let ahead = Duration::from_micros((ahead % period.as_micros()) as u64);
    if ahead > period / 2 { next + (period - ahead).min(step) } else { next.before(ahead.min(step)) }
}

impl Protocol {
    /// Number of nodes whose name comes before this one.
    pub(super) fn place_of(&self, name: &NodeName) -> usize {
        self.peers.keys().take_while(|peer| *peer < name).count() + usize::from(self.me < *name)
    }

    /// Does the first of these two nodes send the heartbeats of their pair?
    ///
    /// It does if its name is lower and their distance odd, or if its name is higher and their distance even. So each
    /// node begins half of its pairs, and has the acknowledgements of a majority right after its heartbeat. With an
    /// even number of nodes, every second one would be one short, so it also begins the pair with the node before it.
    fn starts(&self, one: &NodeName, other: &NodeName) -> bool {
        let (one, other) = (self.place_of(one), self.place_of(other));
        let short = !self.peers.len().is_multiple_of(2) && one % 2 == 1;
        (one < other) == (one.abs_diff(other) % 2 == 1) || (short && one == other + 1)
    }

    /// Moves this node's heartbeat towards that of the lowest reachable node that begins a pair with it.
    pub(super) fn follow_beat(&mut self, now: Instant, from: &NodeName) {
        let leader = self
            .peers
            .keys()
            .take_while(|name| **name < self.me)
            .find(|name| self.starts(name, &self.me) && self.hears(now, name));
        if leader != Some(from) {
            return;
        }
        let next = drawn(self.pace.beat_at, now, Duration::ZERO, self.timing.heartbeat);
        self.pace.beat_at = if next > self.pace.beat_at { next } else { next.max(now) };
    }

    /// Has this node heard the peer without a gap for `join`, or at least for 2 D?
    pub(super) fn steadiness(&self, now: Instant, peer: &Peer) -> Says {
        let since = peer.contact.steady_since.filter(|_| self.is_heard(now, peer) && !peer.goodbye);
        // A daemon that has just started knows no owners yet.
        let trusted = peer.trusted.filter(|_| peer.reported.accepted.is_some());
        let is_trusted = trusted.is_some_and(|(epoch, until)| peer.epoch > epoch && now < until);
        let lasted = since.map_or(Duration::ZERO, |since| if is_trusted { self.timing.join } else { now.since(since) });
        let mut says = Says::empty();
        says.set(Says::STEADY, lasted >= self.timing.join);
        says.set(Says::THERE, lasted >= self.timing.silence * 2);
        says
    }

    /// Comes last in each step: all datagrams that are due now. Afterwards [`Protocol::due`] is right.
    pub fn flush(&mut self, now: Instant) -> Vec<Outgoing> {
        // This step has dealt with earlier deadlines. One of them as the next deadline would look as if this node had
        // stood still.
        self.pace.due = self.pace.due.max(now);
        if now >= self.pace.beat_at {
            let beat = self.timing.heartbeat;
            self.pace.beat_at = if now.since(self.pace.beat_at) < beat { self.pace.beat_at + beat } else { now + beat };
            self.peers.keys().cloned().collect::<Vec<_>>().iter().for_each(|name| self.owe_heartbeat(now, name));
        }
        // Without pairs, the heartbeat can wait for the next multicast.
        if !self.pace.group.is_used || self.peers.values().any(|peer| !self.is_reached(now, peer)) {
            self.wake(self.pace.beat_at);
        }
        self.ask_out_of_turn(now);
        self.tell_first_acks(now);

        let owed = self.peers.iter_mut().filter(|(_, peer)| peer.owed.anything());
        let owed: Vec<_> = owed.map(|(name, peer)| (name.clone(), std::mem::take(&mut peer.owed))).collect();
        let stranger = self.stranger.take();
        if owed.is_empty() && stranger.is_none() {
            return Vec::new();
        }
        let common = self.common(now);
        let mut sent = self.farewell(now, &common);
        sent.extend(owed.into_iter().map(|(name, owed)| self.compose(now, &common, name, owed)));
        sent.extend(stranger.map(|request| self.reply_to_stranger(now, &common, request)));
        sent
    }

    /// Says goodbye for an incarnation that ended on this machine. Without it, the other nodes would wait for D. The rest of the heartbeat
    /// stays true, because the node goes on.
    fn farewell(&mut self, now: Instant, common: &Heartbeat) -> Vec<Outgoing> {
        let Some(epoch) = self.incarnation.ended.take() else { return Vec::new() };
        let peers: Vec<NodeName> = self.peers.keys().cloned().collect();
        let heartbeat = Heartbeat { flags: common.flags | Flags::GOODBYE, ..common.clone() };
        let goodbye = |to| Outgoing { to, epoch, counter: self.count(now), heartbeat: heartbeat.clone() };
        peers.into_iter().map(goodbye).collect()
    }

    /// Notes the datagram that a peer is due at a heartbeat.
    fn owe_heartbeat(&mut self, now: Instant, name: &NodeName) {
        let peer = &self.peers[name];
        let is_reached = self.is_reached(now, peer);
        // Nodes that know different peers may disagree on who begins. To a silent peer both send.
        let beats = !is_reached && (self.starts(&self.me, name) || self.is_silent(now, peer));
        let is_tuned = matches!(self.ladder.tuning, Tuning::UpTo(_)) && self.is_heard(now, peer);
        let interval = is_reached.then(|| self.multicast_interval());
        let near = if is_reached && self.has_bursts() { LOCAL } else { NEAR };
        let peer = self.peers.get_mut(name).expect("a peer");
        peer.owed.beat |= beats;
        peer.owed.ask |= is_tuned && peer.round_trips.wants_sample(now, interval, near);
        peer.owed.tell |= is_reached && (peer.lacks_record() || peer.reported.disk != self.disk.tag);
        if is_reached && !self.bodies.eligibilities.contains_key(&peer.reported.eligibility) {
            (peer.owed.ask, peer.asked_at) = (true, Some(now));
        }
    }

    /// Asks a peer for an answer in this step.
    pub fn ask(&mut self, name: &NodeName) {
        self.peers.get_mut(name).into_iter().for_each(|peer| peer.owed.ask = true);
    }

    /// Tells a member that returns at once when this node begins to acknowledge it.
    fn tell_first_acks(&mut self, now: Instant) {
        if self.pauses.patience.is_zero() {
            return;
        }
        let mut next = Instant::NEVER;
        for (name, (_, from)) in &mut self.current.acked_from {
            if *from >= now {
                next = next.min(*from + Duration::from_micros(1));
            } else if std::mem::replace(from, Instant::ZERO) > Instant::ZERO {
                self.peers.get_mut(name).into_iter().for_each(|peer| peer.owed.ask = true);
            }
        }
        self.wake(next);
    }

    /// Asks peers from which something is late, every `retry`.
    fn ask_out_of_turn(&mut self, now: Instant) {
        let timing = self.times();
        let asked_recently = |at: Instant, span: Duration| now < at + span;
        let few_beats = timing.heartbeat * 3;
        let ages_at = |peer: &Peer| peer.ack_until.map_or(Instant::ZERO, |it| it.before(self.slack_of(&timing, peer)));
        let risk_at = self.accepted().filter(|_| self.lease.is_some()).map(|view| {
            // The next voters count, too. With three nodes one acknowledgement is enough, with four it takes two, and
            // the fourth need not be up.
            let held_back = self.waits.held_back.as_ref().map(|view| view.configuration());
            let held_back =
                held_back.filter(|_| self.waits.held_back_since.is_some_and(|at| asked_recently(at, few_beats)));
            let written = self.disk().filter(|disk| disk.number != view.configuration().number);
            let next = held_back.or(written).map_or(Instant::NEVER, |voters| self.majority_until(voters, ages_at));
            next.min(self.majority_until(view.configuration(), ages_at))
        });
        let lease_at_risk = risk_at.is_some_and(|at| now >= at);
        let accepted = self.accepted_id();
        let spreading = accepted.is_some() && asked_recently(self.current.accepted_at, few_beats);
        let members = self.current.view.iter().flat_map(|view| view.members());
        let newly_silent = members.filter_map(|(name, member)| {
            let since = self.peers.get(name)?.contact.silent_since?;
            asked_recently(since, timing.heartbeat).then_some((name, member.epoch))
        });
        let newly_silent: Vec<(&NodeName, u64)> = newly_silent.collect();
        let lacking = self.lacking_bodies();

        let mut wake = risk_at.filter(|at| *at > now).unwrap_or(Instant::NEVER);
        let heard_first = self.incarnation.boot + self.timing.silence;
        let (mut asked, mut is_calm) = (Vec::new(), !lease_at_risk);
        for (name, peer) in &self.peers {
            // A node that left still votes while it is a member.
            let left = peer.goodbye && !self.current.view.as_ref().is_some_and(|view| view.has(name, peer.epoch));
            if (now >= peer.contact.counts_until.max(heard_first) && !self.searches(now, peer)) || left {
                continue;
            }
            let heard_at = peer.contact.heard_at.map_or(self.incarnation.boot, |at| at.max(self.incarnation.boot));
            let late_at = heard_at + self.late_of(peer);
            let late = now >= late_at;
            if !late {
                wake = wake.min(late_at);
            }
            // If the next voters lack a majority, the lease is at risk all the time, and each acknowledgement is
            // renewed as it ages.
            let at_risk = lease_at_risk && now >= ages_at(peer);
            if lease_at_risk && !at_risk {
                wake = wake.min(ages_at(peer));
            }
            let lacks_view = spreading && peer.reported.accepted < accepted;
            let lacks_verdict = newly_silent.iter().any(|(gone, epoch)| *gone != name && !peer.says_gone(gone, *epoch));
            let has_body = lacking.contains(name);
            if !(late || at_risk || lacks_view || lacks_verdict || has_body) {
                continue;
            }
            is_calm = false;
            // The socket of a paused peer holds only a few hundred questions.
            let retry = (now.since(heard_at + self.timing.silence) / 4).min(timing.heartbeat / 4).max(timing.retry);
            let next = peer.asked_at.map_or(now, |at| at + retry);
            asked.extend((now >= next).then(|| name.clone()));
            wake = wake.min(if now >= next { now + retry } else { next });
        }
        for name in asked {
            let peer = self.peers.get_mut(&name).expect("a peer");
            (peer.owed.ask, peer.asked_at) = (true, Some(now));
        }
        self.pace.calm_until = if is_calm { wake } else { Instant::ZERO };
        self.wake(wake);
    }

    /// Peers that have accepted a higher view whose body, or an eligibility named in it, this node lacks.
    fn lacking_bodies(&self) -> Vec<NodeName> {
        let floor = self.accepted_id();
        let lacks = |id: &ViewId| {
            self.bodies.views.get(id).is_none_or(|view| {
                view.members().values().any(|member| !self.bodies.eligibilities.contains_key(&member.eligibility))
            })
        };
        let has_more = |peer: &Peer| peer.reported.accepted.is_some_and(|id| Some(id) > floor && lacks(&id));
        self.peers.iter().filter(|(_, peer)| has_more(peer)).map(|(name, _)| name.clone()).collect()
    }

    /// The part of the heartbeat that is the same for all peers in this step.
    pub(super) fn common(&self, now: Instant) -> Heartbeat {
        let report = |(name, peer): (&NodeName, &Peer)| {
            let named = self.accepted().and_then(|view| view.members().get(name)).map_or(0, |member| member.epoch);
            let epoch = peer.epoch.max(named);
            let heard = peer.epoch == epoch && peer.contact.heard_at.is_some();
            let mut says = if heard { self.steadiness(now, peer) } else { Says::empty() };
            says.set(Says::GONE, self.is_gone(now, name, epoch));
            says.set(Says::ACK, heard && self.acks(now, name, epoch));
            says.set(Says::MULTICAST, heard && self.hears_multicast(now, peer));
            says.set(Says::NEXT_WRITTEN, self.is_written() && self.disk().is_some_and(|it| it.next.is_some()));
            says.set(Says::CONTENDS, self.contends());
            PeerReport { name: name.clone(), epoch, counter: if heard { peer.counter } else { 0 }, says }
        };
        Heartbeat {
            flags: self.standing_flags(),
            lease: in_micros(self.asked_lease()),
            loaded: self.loaded.order.clone(),
            longest: in_micros(self.disk.stored.longest.min(self.disk.longest)),
            disk: self.reported_disk(now),
            accepted: self.accepted_id(),
            before: self.current.before.as_ref().map(|view| view.id()),
            clean: self.current.clean,
            // In a settled view all members are.
            known_clean: if self.is_settled() {
                Vec::new()
            } else {
                self.current.known_clean.iter().cloned().collect()
            },
            settled: self.current.settled.iter().copied().collect(),
            eligibility: self.reported_eligibility(),
            peers: self.peers.iter().map(report).collect(),
            record_version: self.record.version,
            ..Heartbeat::default()
        }
    }

    /// The heartbeat that the cleanup helper sends for a dead daemon: a goodbye, and nothing else, because all other
    /// knowledge is old by then. It stays the same for a whole incarnation, so it is encrypted only once.
    pub fn last_words(&self) -> Heartbeat {
        Heartbeat { flags: Flags::GOODBYE, eligibility: self.bodies.empty_eligibility, ..Heartbeat::default() }
    }

    /// Does this node acknowledge this incarnation?
    fn acks(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        let Some(view) = &self.current.view else { return false };
        if !view.has(name, epoch) {
            return !self.keeps(Rule::AckMembersOnly);
        }
        let from = self.current.acked_from.get(name).map_or(Instant::NEVER, |(_, from)| *from);
        now > from || !self.keeps(Rule::AckAfterSilence)
    }

    fn compose(&mut self, now: Instant, common: &Heartbeat, to: NodeName, owed: Owed) -> Outgoing {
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
            && now < self.current.accepted_at + self.timing.heartbeat * 3
        {
            views.insert(view.id());
        }
        if now < self.own.changed_at + self.timing.heartbeat * 3 {
            eligibilities.insert(self.reported_eligibility());
        }
        // A peer that is not heard may have lost its disk, and then knows only the declared nodes.
        if let Some(disk) = self.disk.stored.configuration.as_ref().or(self.disk.configuration.as_ref())
            && (peer.reported.disk != heartbeat.disk || !self.is_heard(now, peer))
        {
            heartbeat.configuration = Some(disk.clone());
        }
        let is_wanted = |id: &ViewId| Some(*id) > self.accepted_id() && !self.bodies.views.contains_key(id);
        heartbeat.want_views.extend(peer.reported.accepted.filter(is_wanted));
        let named = peer.reported.accepted.and_then(|id| self.bodies.views.get(&id));
        let of_members = named.into_iter().flat_map(|view| view.members().values().map(|member| member.eligibility));
        let unknown = of_members
            .chain([peer.reported.eligibility])
            .filter(|digest| !self.bodies.eligibilities.contains_key(digest) && peer.contact.heard_at.is_some());
        heartbeat.want_eligibilities.extend(unknown.collect::<BTreeSet<_>>());
        heartbeat.views.extend(views.iter().filter_map(|id| self.bodies.views.get(id).cloned()));
        heartbeat.views.extend(self.waits.held_back.clone().filter(|view| !peer.has_reached(view)));
        heartbeat.eligibilities.extend(eligibilities.iter().filter_map(|it| self.eligibility_body(it).cloned()));
        let counter = self.count(now);
        if let Some(peer) = self.peers.get_mut(&to).filter(|_| owed.beat || owed.ask) {
            peer.round_trips.asked(now, counter);
        }
        Outgoing { to, epoch: self.incarnation.epoch, counter, heartbeat }
    }

    /// The counter of a datagram that is sent now.
    pub(super) fn count(&mut self, now: Instant) -> u64 {
        self.pace.count(now, self.asked_lease())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::protocol::tests::{at, name, names, node};

    #[test]
    fn stall_revives_no_dead_peer() {
        let (mut here, there, b) = (node("a", None, "a b"), node("b", None, "a b"), name("b"));
        let step = |here: &mut Protocol, millis: u64, hears: bool| {
            let heartbeat = there.common(at(millis));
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
        // After a stall, D begins anew, because silence during it means nothing.
        let says = step(&mut here, 3_400, false);
        assert!(!says.contains(Says::THERE) && !says.contains(Says::STEADY));
        assert!(!here.hears(at(3_400), &b), "but nobody was heard");
        step(&mut here, 3_410, true);
        assert!(here.hears(at(3_410), &b));
    }

    #[test]
    fn silent_peer_gets_the_voters() {
        let disk = Configuration::first(names("a b"));
        let (mut here, there) = (node("a", Some(&disk), "a b"), node("b", Some(&disk), "a b"));
        let mut tells_voters = |millis: u64, hears: bool| {
            here.tell_all();
            let heartbeat = there.common(at(millis));
            let told = here.step(millis, &[("b", 7, &heartbeat)][..usize::from(hears)]);
            // The goodbye of an incarnation that ended precedes it.
            told.last().expect("a datagram for the peer").heartbeat.configuration.is_some()
        };
        assert!(!tells_voters(10, true), "it says that it has the same");
        assert!((20..400).step_by(10).any(|millis| tells_voters(millis, false)), "it fell silent");
    }
}
