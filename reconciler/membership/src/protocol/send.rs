//! Ends a step by sending the datagrams that are due. The parts `multicast` and `pacing` choose the
//! times, and `compose` fills in the content.

use std::time::Duration;

use super::{Multicast, Outgoing, Protocol};
use crate::heartbeat::{Flags, Heartbeat};
use crate::multicast::Turn;
use crate::pacing;
use crate::pacing::requests::{Awaited, ack_ages_at};
use crate::peer::Peer;
use crate::timing::Timing;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Protocol {
    /// Returns the multicast datagram that is due now. Call this before [`Protocol::flush`], which
    /// then skips the peers that it reaches.
    pub fn multicast(&mut self, now: Instant) -> Option<Multicast> {
        let (table, multicaster, _) = self.sending_parts(now);
        let has_chosen = multicaster.choose_transport(&table);
        let turn = multicaster.take_turn(&table);
        if has_chosen {
            self.adapt_lease(now);
        }
        let next_at = self.multicaster.next_at()?;
        self.wake(next_at);
        // `flush` says goodbye for the last incarnation first. A datagram of the next one must not
        // overtake it.
        if self.incarnation.ended.is_some() {
            return None;
        }
        let awaits_news = |peer: &Peer| peer.owed.tell && self.is_served_by_multicast(now, peer);
        if turn.is_none() && !self.peers.values().any(awaits_news) {
            return None;
        }
        let mut datagram = self.compose_for_all(now);
        if turn == Some(Turn::OpensBurst) {
            datagram.heartbeat.flags |= Flags::BEAT;
            // The peers reply at once, so their replies measure the round trips.
            for peer in self.peers.values_mut() {
                peer.round_trips.asked(now, datagram.counter);
            }
        }
        Some(datagram)
    }

    /// Ends a step, and returns all unicast datagrams that are due. Afterwards [`Protocol::due`] is
    /// up to date.
    pub fn flush(&mut self, now: Instant) -> Vec<Outgoing> {
        // This step has dealt with earlier deadlines. Keeping one of them would look like a stall
        // in the next step.
        self.due = self.due.max(now);
        if self.pacer.take_heartbeat(now, self.timing.heartbeat) {
            let names: Vec<NodeName> = self.peers.keys().cloned().collect();
            for name in &names {
                self.owe_heartbeat(now, name);
            }
        }
        // If multicast reaches all peers, the unicast heartbeat needs no wake-up of its own.
        if !self.multicaster.serves_all(&self.peer_table(now)) {
            self.wake(self.pacer.next_heartbeat());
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
        let table = self.peer_table(now);
        let peer = &self.peers[name];
        let is_served_by_multicast = self.multicaster.serves(&table, peer);
        let beats = !is_served_by_multicast && pacing::sends_heartbeat(&table, name, peer);
        let wants_sample = pacing::wants_sample(&table, &self.multicaster, peer);
        let peer = self.peers.get_mut(name).expect("a peer");
        peer.owed.beat |= beats;
        peer.owed.ask |= wants_sample;
        if !is_served_by_multicast {
            return;
        }
        // Only unicast datagrams carry voters, and requests for missing bodies.
        peer.owed.tell |= peer.lacks_record() || peer.reported.disk != self.disk.tag;
        if !self.bodies.eligibilities.contains_key(&peer.reported.eligibility) {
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
        if !self.pauses.has_patience() {
            return;
        }
        let mut next = Instant::NEVER;
        for (name, start) in &mut self.current.acked_from {
            let Some(after) = start.after else { continue };
            if after >= now {
                // Acknowledgements begin strictly after that instant, so one tick of the clock
                // later.
                next = next.min(after + Duration::from_micros(1));
            } else {
                start.after = None;
                if let Some(peer) = self.peers.get_mut(name) {
                    peer.owed.ask = true;
                }
            }
        }
        self.wake(next);
    }

    /// When this node stops having fresh acknowledgements from a majority. `None` if it has no
    /// lease.
    fn lease_risk_at(&self, now: Instant, own_times: &Timing) -> Option<Instant> {
        self.lease?;
        let voters = self.accepted()?.configuration();
        // A majority of the next voters must be fresh too, because it may need more
        // acknowledgements: one among three voters, but two among four.
        let is_newly_held_back =
            self.waits.held_back_since.is_some_and(|since| now < since + self.timing.repeat_news());
        let next_voters = match &self.waits.held_back {
            Some(view) if is_newly_held_back => Some(view.configuration()),
            _ => self.voters_on_disk().filter(|disk| disk.number != voters.number),
        };
        let ages_at = |peer: &Peer| ack_ages_at(&self.timing, own_times, peer);
        let mut risk_at = self.majority_until(voters, ages_at);
        if let Some(next_voters) = next_voters {
            risk_at = risk_at.min(self.majority_until(next_voters, ages_at));
        }
        Some(risk_at)
    }

    /// Requests a reply from each peer from which something is late.
    fn request_overdue_replies(&mut self, now: Instant) {
        let own_times = self.own_times();
        let awaited = Awaited {
            own_times,
            lease_risk_at: self.lease_risk_at(now, &own_times),
            view: self.current.view.as_deref(),
            accepted_at: self.current.accepted_at,
            lost_quorum_recently: self.lost_quorum_recently(now),
            needs_body_from: &|peer| self.needs_body_from(peer),
        };
        let due = awaited.due_requests(&self.peer_table(now), &self.multicaster);
        for name in &due.peers {
            let peer = self.peers.get_mut(name).expect("a peer");
            peer.owed.ask = true;
            peer.asked_at = Some(now);
        }
        self.on_time_until = due.is_on_time.then_some(due.next_at);
        self.wake(due.next_at);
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

    /// Sets whether three nodes may send their heartbeats in bursts. The engine always allows that.
    pub const fn allow_bursts(&mut self, are_supported: bool) {
        self.multicaster.allow_bursts(are_supported);
    }

    /// Uses unicast with a peer until `until`, because its multicast arrives only in part.
    pub fn prefer_unicast(&mut self, name: &NodeName, until: Instant) {
        if let Some(peer) = self.peers.get_mut(name) {
            peer.multicast.avoid_until(until);
        }
    }

    /// Tries multicast with all peers now, despite earlier losses.
    pub fn retry_multicast(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.multicast.stop_avoiding();
        }
        self.multicaster.restart_probes(now);
    }

    /// Whether multicast replaces the unicast heartbeats to this peer.
    pub(super) fn is_served_by_multicast(&self, now: Instant, peer: &Peer) -> bool {
        self.multicaster.serves(&self.peer_table(now), peer)
    }

    /// Whether multicast replaces the unicast heartbeats to the peer `name`.
    pub fn receives_multicast(&self, now: Instant, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| self.is_served_by_multicast(now, peer))
    }

    /// Whether this node's heartbeats use multicast. `None` if the cluster is too small for it.
    pub fn uses_multicast(&self) -> Option<bool> {
        self.multicaster.next_at()?;
        Some(self.multicaster.is_in_use())
    }
}
