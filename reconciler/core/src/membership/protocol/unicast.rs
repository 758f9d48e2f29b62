//! Decides which peers get a unicast datagram at the end of a step: a regular heartbeat, a reply,
//! or a request for something that is late.
//!
//! Of each two nodes one sends a heartbeat every `heartbeat`. The other answers at once, and
//! otherwise sends only if something is late. All heartbeats of a cluster coincide, so that every
//! node has fresh acknowledgements right after each of them.

use std::time::Duration;

use super::{Outgoing, Protocol, Tuning, bursts};
use crate::membership::heartbeat::{Flags, Heartbeat};
use crate::membership::peer::Peer;
use crate::membership::round_trips::NEAR;
use crate::membership::timing::Timing;
use crate::name::NodeName;
use crate::time::Instant;

impl Protocol {
    /// The position of `name` among the sorted names of this node and its peers.
    pub(super) fn position_of(&self, name: &NodeName) -> usize {
        self.peers.keys().take_while(|peer| *peer < name).count() + usize::from(self.me < *name)
    }

    /// Whether `one` sends the regular heartbeats between itself and `other`, which replies. It
    /// does if it comes first by name and their positions differ by an odd number, or if it comes
    /// later and they differ by an even number. So each node initiates half of its pairs, and has
    /// the acknowledgements of a majority right after its heartbeat. With an even number of nodes,
    /// every second node would be one short, so it also initiates the pair with the node before it.
    fn initiates_pair(&self, one: &NodeName, other: &NodeName) -> bool {
        let one = self.position_of(one);
        let other = self.position_of(other);
        let is_odd_distance = one.abs_diff(other) % 2 == 1;
        if one < other {
            return is_odd_distance;
        }
        let is_one_short = (self.peers.len() + 1).is_multiple_of(2) && one % 2 == 1;
        !is_odd_distance || (is_one_short && one == other + 1)
    }

    /// Moves this node's heartbeat towards that of the lowest reachable node that begins a pair
    /// with it.
    pub(super) fn follow_beat(&mut self, now: Instant, from: &NodeName) {
        let leader = self
            .peers
            .keys()
            .take_while(|name| **name < self.me)
            .find(|name| self.initiates_pair(name, &self.me) && self.hears(now, name));
        if leader == Some(from) {
            self.schedule.align_heartbeat(now, self.timing.heartbeat);
        }
    }

    /// Ends a step, and returns all unicast datagrams that are due. Afterwards [`Protocol::due`] is
    /// up to date.
    pub fn flush(&mut self, now: Instant) -> Vec<Outgoing> {
        // This step has dealt with earlier deadlines. Keeping one of them would look like a stall
        // in the next step.
        self.due = self.due.max(now);
        if self.schedule.take_heartbeat(now, self.timing.heartbeat) {
            let names: Vec<NodeName> = self.peers.keys().cloned().collect();
            for name in &names {
                self.owe_heartbeat(now, name);
            }
        }
        // If multicast reaches all peers, the unicast heartbeat needs no wake-up of its own.
        if !self.schedule.uses_multicast()
            || self.peers.values().any(|peer| !self.is_served_by_multicast(now, peer))
        {
            self.wake(self.schedule.next_heartbeat());
        }
        self.request_overdue_replies(now);
        self.tell_first_acks(now);

        let owed = self.peers.iter_mut().filter(|(_, peer)| peer.owed.anything());
        let owed: Vec<_> =
            owed.map(|(name, peer)| (name.clone(), std::mem::take(&mut peer.owed))).collect();
        let stranger = self.stranger.take();
        if owed.is_empty() && stranger.is_none() {
            return Vec::new();
        }
        let common = self.common_heartbeat(now);
        let mut sent = self.farewell(now, &common);
        for (name, owed) in owed {
            sent.push(self.compose(now, &common, name, owed));
        }
        if let Some(request) = stranger {
            sent.push(self.reply_to_stranger(now, &common, request));
        }
        sent
    }

    /// Says goodbye for an incarnation that ended on this machine. Without it, the other nodes
    /// would wait for D. The rest of the heartbeat stays true, because the node continues.
    fn farewell(&mut self, now: Instant, common: &Heartbeat) -> Vec<Outgoing> {
        let Some(epoch) = self.incarnation.ended.take() else { return Vec::new() };
        let peers: Vec<NodeName> = self.peers.keys().cloned().collect();
        let heartbeat = Heartbeat { flags: common.flags | Flags::GOODBYE, ..common.clone() };
        let mut goodbyes = Vec::new();
        for to in peers {
            goodbyes.push(Outgoing {
                to,
                epoch,
                counter: self.next_counter(now),
                heartbeat: heartbeat.clone(),
            });
        }
        goodbyes
    }

    /// Decides what a peer gets at the time of the regular heartbeat.
    fn owe_heartbeat(&mut self, now: Instant, name: &NodeName) {
        let peer = &self.peers[name];
        let is_served_by_multicast = self.is_served_by_multicast(now, peer);
        // Nodes that know different peers may disagree on who begins. To a silent peer both send.
        let beats = !is_served_by_multicast
            && (self.initiates_pair(&self.me, name) || self.is_silent(now, peer));
        let is_tuned = matches!(self.ladder.tuning, Tuning::UpTo(_)) && self.is_heard(now, peer);
        let interval = is_served_by_multicast.then(|| self.multicast_interval());
        let near =
            if is_served_by_multicast && self.has_bursts() { bursts::MAX_ROUND_TRIP } else { NEAR };
        let peer = self.peers.get_mut(name).expect("a peer");
        peer.owed.beat |= beats;
        peer.owed.ask |= is_tuned && peer.round_trips.wants_sample(now, interval, near);
        peer.owed.tell |=
            is_served_by_multicast && (peer.lacks_record() || peer.reported.disk != self.disk.tag);
        if is_served_by_multicast
            && !self.bodies.eligibilities.contains_key(&peer.reported.eligibility)
        {
            peer.owed.ask = true;
            peer.asked_at = Some(now);
        }
    }

    /// Asks a peer for an answer in this step.
    pub fn ask(&mut self, name: &NodeName) {
        if let Some(peer) = self.peers.get_mut(name) {
            peer.owed.ask = true;
        }
    }

    /// Sends a returning member a heartbeat as soon as this node begins to acknowledge it.
    fn tell_first_acks(&mut self, now: Instant) {
        if self.pauses.patience.is_zero() {
            return;
        }
        let mut next = Instant::NEVER;
        for (name, (_, from)) in &mut self.current.acked_from {
            if *from >= now {
                next = next.min(*from + Duration::from_micros(1));
            } else if *from > Instant::ZERO {
                *from = Instant::ZERO;
                if let Some(peer) = self.peers.get_mut(name) {
                    peer.owed.ask = true;
                }
            }
        }
        self.wake(next);
    }

    /// When a peer's acknowledgement is so old that this node requests a new one.
    fn ack_ages_at(&self, timing: &Timing, peer: &Peer) -> Instant {
        match peer.ack_until {
            Some(until) => until.before(self.slack_of(timing, peer)),
            None => Instant::ZERO,
        }
    }

    /// When this node stops having fresh acknowledgements from a majority. `None` if it has no
    /// lease.
    fn lease_risk_at(&self, now: Instant, timing: &Timing) -> Option<Instant> {
        self.lease?;
        let voters = self.accepted()?.configuration();
        // The next voters count, too. With three nodes one acknowledgement is enough, with four it
        // takes two, and the fourth need not be up.
        let is_newly_held_back =
            self.waits.held_back_since.is_some_and(|since| now < since + timing.heartbeat * 3);
        let next_voters = match &self.waits.held_back {
            Some(view) if is_newly_held_back => Some(view.configuration()),
            _ => self.disk().filter(|disk| disk.number != voters.number),
        };
        let ages_at = |peer: &Peer| self.ack_ages_at(timing, peer);
        let mut risk_at = self.majority_until(voters, ages_at);
        if let Some(next_voters) = next_voters {
            risk_at = risk_at.min(self.majority_until(next_voters, ages_at));
        }
        Some(risk_at)
    }

    /// The members that became silent within the last heartbeat interval, with their epochs.
    fn newly_silent_members(&self, now: Instant) -> Vec<(&NodeName, u64)> {
        let Some(view) = self.accepted() else { return Vec::new() };
        let mut silent = Vec::new();
        for (name, member) in view.members() {
            let silent_since = self.peers.get(name).and_then(|peer| peer.contact.silent_since);
            if silent_since.is_some_and(|since| now < since + self.timing.heartbeat) {
                silent.push((name, member.epoch));
            }
        }
        silent
    }

    /// Requests a reply from each peer from which something is late, and repeats the request every
    /// `retry`.
    fn request_overdue_replies(&mut self, now: Instant) {
        let timing = self.times();
        let risk_at = self.lease_risk_at(now, &timing);
        let lease_at_risk = risk_at.is_some_and(|at| now >= at);
        let accepted = self.accepted_id();
        let is_view_new =
            accepted.is_some() && now < self.current.accepted_at + timing.heartbeat * 3;
        let newly_silent = self.newly_silent_members(now);
        let mut wake = risk_at.filter(|at| *at > now).unwrap_or(Instant::NEVER);
        let mut asked = Vec::new();
        let mut is_on_time = !lease_at_risk;
        for (name, peer) in &self.peers {
            // A node that left still votes while it is a member.
            let left = peer.goodbye
                && !self.current.view.as_ref().is_some_and(|view| view.has(name, peer.epoch));
            if (self.is_silent(now, peer) && !self.searches_for(now, peer)) || left {
                continue;
            }
            let heard_at = peer
                .contact
                .heard_at
                .map_or(self.incarnation.boot, |at| at.max(self.incarnation.boot));
            let late_at = heard_at + self.late_after(peer);
            let late = now >= late_at;
            if !late {
                wake = wake.min(late_at);
            }
            // If the next voters lack a majority, the lease is at risk all the time, and each
            // acknowledgement is renewed as it ages.
            let at_risk = lease_at_risk && now >= self.ack_ages_at(&timing, peer);
            if lease_at_risk && !at_risk {
                wake = wake.min(self.ack_ages_at(&timing, peer));
            }
            let lacks_view = is_view_new && peer.reported.accepted < accepted;
            let lacks_verdict = newly_silent
                .iter()
                .any(|(gone, epoch)| *gone != name && !peer.says_gone(gone, *epoch));
            if !(late || at_risk || lacks_view || lacks_verdict || self.needs_body_from(peer)) {
                continue;
            }
            is_on_time = false;
            // The socket of a paused peer holds only a few hundred requests.
            let retry = (now.since(heard_at + self.timing.silence) / 4)
                .min(timing.heartbeat / 4)
                .max(timing.retry);
            let next = peer.asked_at.map_or(now, |at| at + retry);
            if now >= next {
                asked.push(name.clone());
                wake = wake.min(now + retry);
            } else {
                wake = wake.min(next);
            }
        }
        for name in asked {
            let peer = self.peers.get_mut(&name).expect("a peer");
            peer.owed.ask = true;
            peer.asked_at = Some(now);
        }
        self.on_time_until = if is_on_time { wake } else { Instant::ZERO };
        self.wake(wake);
    }

    /// Whether the peer has accepted a higher view, and this node lacks the view's body or an
    /// eligibility named in it.
    fn needs_body_from(&self, peer: &Peer) -> bool {
        let Some(id) = peer.reported.accepted else { return false };
        if Some(id) <= self.accepted_id() {
            return false;
        }
        let Some(view) = self.bodies.views.get(&id) else { return true };
        view.members()
            .values()
            .any(|member| !self.bodies.eligibilities.contains_key(&member.eligibility))
    }
}
