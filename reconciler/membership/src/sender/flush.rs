//! Ends a step with the datagrams that are due.

use serde::Serialize;

use super::Sender;
use super::compose::{self, Stance, StrangerCall};
use super::link::Owed;
use super::multicast::Turn;
use super::pacing;
use super::pacing::requests::{Awaited, ack_ages_at};
use super::peer_table::PeerTable;
use crate::alarm::Alarm;
use crate::heartbeat::{Flags, Heartbeat};
use crate::knowledge::Knowledge;
use rendezvip_lease::{Peer, PeerReport};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Maximum size of all messages of foca in one datagram, so that it stays in one frame.
const MAX_GOSSIP_BYTES: usize = 900;

/// A datagram to send.
#[derive(Debug, Clone, Serialize)]
pub struct Outgoing {
    /// The recipient.
    pub to: NodeName,
    /// The sender's epoch.
    pub epoch: u64,
    /// Grows with each datagram since boot.
    pub counter: u64,
    /// The content.
    pub heartbeat: Heartbeat,
}

/// A datagram for all peers at once.
#[derive(Debug, Clone, Serialize)]
pub struct Multicast {
    /// The sender's epoch.
    pub epoch: u64,
    /// Grows with each datagram since boot, also with those to single peers.
    pub counter: u64,
    /// The content.
    pub heartbeat: Heartbeat,
}

impl Sender {
    /// Chooses between multicast and unicast, and takes this node's turn if it is due. Returns
    /// whether a choice was made, which may change the lease.
    pub(crate) fn choose_transport(&mut self, now: Instant, knowledge: &Knowledge) -> bool {
        let table = PeerTable::new(now, knowledge, &self.links);
        let has_chosen = self.multicaster.choose_transport(&table);
        self.turn = self.multicaster.take_turn(&table);
        has_chosen
    }

    /// The multicast datagram that is due after [`Self::choose_transport`].
    pub(crate) fn multicast(
        &mut self,
        now: Instant,
        knowledge: &mut Knowledge,
        stance: &Stance,
        alarm: &mut Alarm,
    ) -> Option<Multicast> {
        alarm.set(self.multicaster.next_at()?);
        // `flush` says goodbye for the last incarnation first. A datagram of the next one must not
        // overtake it.
        if self.ended.is_some() {
            return None;
        }
        let table = self.table(now, knowledge);
        let is_reached = |peer: &&Peer| self.multicaster.serves(&table, peer);
        let mut told = table.peers.values().filter(|peer| table.link(peer).owed.tell);
        if self.turn.is_none() && !told.any(|peer| is_reached(&peer)) {
            return None;
        }
        let reached: Vec<&Peer> = knowledge.peers().values().filter(is_reached).collect();
        let mut heartbeat = compose::common(&table, stance, &self.record);
        heartbeat.flags |= Flags::MULTICAST;
        compose::add_news(&mut heartbeat, now, knowledge, stance);
        self.add_owed_to_all(&mut heartbeat, now, &reached);
        let counter = knowledge.request().number_datagram(now, &heartbeat.statement());
        if self.turn == Some(Turn::OpensBurst) {
            heartbeat.flags |= Flags::BEAT;
            // The peers reply at once, so their replies measure the round trips.
            for link in self.links.values_mut() {
                link.round_trips.asked(now, counter);
            }
        }
        Some(Multicast { epoch: knowledge.epoch(), counter, heartbeat })
    }

    /// Moves what this node owes the `reached` peers into one heartbeat for all.
    fn add_owed_to_all(&mut self, heartbeat: &mut Heartbeat, now: Instant, reached: &[&Peer]) {
        let mut room = MAX_GOSSIP_BYTES;
        for peer in reached {
            // All peers receive these messages, and foca ignores those for another node.
            if let Some(waiting) = self.gossip.get_mut(&peer.name) {
                while waiting.first().is_some_and(|message| message.len() <= room) {
                    let message = waiting.remove(0);
                    room -= message.len();
                    heartbeat.gossip.push(message);
                }
            }
            let Some(link) = self.links.get_mut(&peer.name) else { continue };
            if std::mem::take(&mut link.owed.record) {
                heartbeat.record = Some(self.record.clone());
            }
            if std::mem::take(&mut link.owed.tell) {
                // The peer has a moment to react to the news before it is asked.
                link.asked_at = Some(now);
            }
        }
    }

    /// All unicast datagrams that are due.
    pub(crate) fn flush(
        &mut self,
        now: Instant,
        knowledge: &mut Knowledge,
        stance: &Stance,
        alarm: &mut Alarm,
    ) -> Vec<Outgoing> {
        if self.pacer.take_heartbeat(now, knowledge.timing().heartbeat) {
            for peer in knowledge.peers().values() {
                self.owe_heartbeat(now, knowledge, peer);
            }
        }
        // If multicast reaches all peers, the unicast heartbeat needs no wake-up of its own.
        if !self.multicaster.serves_all(&self.table(now, knowledge)) {
            alarm.set(self.pacer.next_heartbeat());
        }
        self.request_overdue_replies(now, knowledge, stance, alarm);

        let owed = self.links.iter_mut().filter(|(_, link)| link.owed.anything());
        let owed: Vec<_> =
            owed.map(|(name, link)| (name.clone(), std::mem::take(&mut link.owed))).collect();
        let stranger = self.stranger.take();
        if owed.is_empty() && stranger.is_none() {
            return Vec::new();
        }
        let common = self.common_heartbeat(now, knowledge, stance);
        let mut sent = self.farewell(now, knowledge, &common);
        for (name, owed) in owed {
            sent.push(self.send_owed(now, knowledge, stance, common.clone(), name, owed));
        }
        if let Some(call) = stranger {
            let heartbeat = compose::for_stranger(knowledge, &common, &call);
            sent.push(number(now, knowledge, call.from, heartbeat));
        }
        sent
    }

    pub(crate) fn common_heartbeat(
        &self,
        now: Instant,
        knowledge: &Knowledge,
        stance: &Stance,
    ) -> Heartbeat {
        compose::common(&self.table(now, knowledge), stance, &self.record)
    }

    /// Begins an exchange with a node that is no peer.
    pub(crate) fn call_stranger(
        &self,
        now: Instant,
        knowledge: &mut Knowledge,
        stance: &Stance,
        name: NodeName,
    ) -> Outgoing {
        let call =
            StrangerCall { from: name, epoch: 0, counter: PeerReport::NO_ECHO, is_beat: true };
        let common = self.common_heartbeat(now, knowledge, stance);
        let mut heartbeat = compose::for_stranger(knowledge, &common, &call);
        heartbeat.flags |= Flags::BEAT;
        number(now, knowledge, call.from, heartbeat)
    }

    /// Builds the datagram for one peer, from the part that is the same for all.
    fn send_owed(
        &mut self,
        now: Instant,
        knowledge: &mut Knowledge,
        stance: &Stance,
        mut heartbeat: Heartbeat,
        to: NodeName,
        owed: Owed,
    ) -> Outgoing {
        let wants_answer = owed.beat || owed.ask;
        heartbeat.flags.set(Flags::ANSWER_ME, wants_answer);
        heartbeat.flags.set(Flags::BEAT, owed.beat);
        heartbeat.gossip = self.gossip.remove(&to).unwrap_or_default();
        heartbeat.record = owed.record.then(|| self.record.clone());
        compose::add_bodies_for(
            &mut heartbeat,
            now,
            knowledge,
            stance,
            &knowledge.peers()[&to],
            owed,
        );
        let outgoing = number(now, knowledge, to, heartbeat);
        if wants_answer && let Some(link) = self.links.get_mut(&outgoing.to) {
            link.round_trips.asked(now, outgoing.counter);
        }
        outgoing
    }

    /// Says goodbye for an incarnation that ended on this machine. Without it, the other nodes
    /// would wait for D. The rest of the heartbeat stays true, because the node continues.
    fn farewell(
        &mut self,
        now: Instant,
        knowledge: &mut Knowledge,
        common: &Heartbeat,
    ) -> Vec<Outgoing> {
        let Some(epoch) = self.ended.take() else { return Vec::new() };
        let heartbeat = Heartbeat { flags: common.flags | Flags::GOODBYE, ..common.clone() };
        let goodbye = |to: &NodeName| Outgoing {
            epoch,
            ..number(now, knowledge, to.clone(), heartbeat.clone())
        };
        self.links.keys().map(goodbye).collect()
    }

    /// Decides what a peer gets at the time of the regular heartbeat.
    fn owe_heartbeat(&mut self, now: Instant, knowledge: &Knowledge, peer: &Peer) {
        let table = self.table(now, knowledge);
        let is_served_by_multicast = self.multicaster.serves(&table, peer);
        let beats = !is_served_by_multicast && pacing::sends_heartbeat(&table, &peer.name, peer);
        let wants_sample = pacing::wants_sample(&table, &self.multicaster, peer);
        let Some(link) = self.links.get_mut(&peer.name) else { return };
        link.owed.beat |= beats;
        link.owed.ask |= wants_sample;
        if !is_served_by_multicast {
            return;
        }
        // Only unicast datagrams carry voters, and requests for missing bodies.
        let notes = knowledge.notes(peer);
        link.owed.tell |=
            notes.lacks_record(peer) || peer.reported.disk != knowledge.own_disk_tag();
        if !knowledge.knows_eligibility(&notes.eligibility) {
            link.owed.ask = true;
            link.asked_at = Some(now);
        }
    }

    /// Requests a reply from each peer from which something is late.
    fn request_overdue_replies(
        &mut self,
        now: Instant,
        knowledge: &Knowledge,
        stance: &Stance,
        alarm: &mut Alarm,
    ) {
        let awaited = Awaited {
            own_times: stance.own_times,
            lease_risk_at: lease_risk_at(now, knowledge, stance),
            view: knowledge.accepted().map(AsRef::as_ref),
            accepted_at: knowledge.accepted_at(),
            lost_quorum_recently: stance.lost_quorum_recently,
            needs_body_from: &|peer| needs_body_from(knowledge, peer),
        };
        let due = awaited.due_requests(&self.table(now, knowledge), &self.multicaster);
        for name in &due.peers {
            let link = self.links.get_mut(name).expect("each peer has a link");
            link.owed.ask = true;
            link.asked_at = Some(now);
        }
        self.on_time_until = due.is_on_time.then_some(due.next_at);
        alarm.set(due.next_at);
    }
}

/// Gives a datagram that leaves now its counter.
fn number(now: Instant, knowledge: &mut Knowledge, to: NodeName, heartbeat: Heartbeat) -> Outgoing {
    let counter = knowledge.request().number_datagram(now, &heartbeat.statement());
    Outgoing { to, epoch: knowledge.epoch(), counter, heartbeat }
}

/// When this node stops having fresh acknowledgements from a majority. `None` if it has no lease.
fn lease_risk_at(now: Instant, knowledge: &Knowledge, stance: &Stance) -> Option<Instant> {
    knowledge.lease()?;
    let voters = knowledge.accepted()?.configuration();
    // A majority of the next voters must be fresh too, because it may need more acknowledgements:
    // one among three voters, but two among four.
    let next_voters = match &stance.held_back {
        Some((view, since)) if compose::is_news(now, knowledge, *since) => {
            Some(view.configuration())
        }
        _ => knowledge.voters_on_disk().filter(|disk| disk.number != voters.number),
    };
    let ages_at = |peer: &Peer| ack_ages_at(knowledge.timing(), &stance.own_times, peer);
    next_voters.into_iter().chain([voters]).map(|it| knowledge.majority_until(it, ages_at)).min()
}

/// Whether the peer has accepted a higher view, and this node lacks the view's body or an
/// eligibility named in it. A peer that has removed this node answers no request.
fn needs_body_from(knowledge: &Knowledge, peer: &Peer) -> bool {
    let higher = peer.reported.accepted.filter(|id| Some(*id) > knowledge.accepted_id());
    let Some(id) = higher else { return false };
    let lists_me = peer.reported.peers.iter().any(|report| report.name == *knowledge.me());
    lists_me && knowledge.view_body(&id).is_none_or(|it| !knowledge.knows_eligibilities_in(it))
}
