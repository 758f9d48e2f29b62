//! Replicates the history: each node sends its new records at once, and asks a peer for the records
//! that it lacks.
//!
//! The messages are an extension of heartbeats, so they cost no datagram.
//!
//! Every two seconds a node sends the digest of its logs. A peer with another digest answers with
//! the extent of its own logs, and the node requests the parts that it lacks. So a lost message, a
//! node that was away and an empty disk are the same case. The sender's wall clock follows the
//! digest.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clocks::Clocks;
use super::journal::{Journal, LogId, Part};
use crate::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

/// Interval between two digests.
const DIGEST_INTERVAL: Duration = Duration::from_secs(2);
/// Size of the records in one message, so that a heartbeat still fits one frame.
const PART_BYTES: usize = 500;
/// Maximum number of messages for one request: as many as heartbeats carry until the next digest.
const PARTS_AT_ONCE: usize = 20;
/// Maximum number of messages that list the logs for one digest. A cluster in which a daemon
/// crashed for weeks has hundreds of logs, and only a few messages wait for each peer.
const EXTENTS_AT_ONCE: usize = 4;
/// Maximum number of logs in one message.
const LOGS_AT_ONCE: usize = 20;
/// Maximum number of peers that answer one digest.
const ANSWERING_PEERS: usize = 3;
/// A node without any digest of a peer after this time has no peer that keeps a history.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum time until a node with an empty disk has a full journal. In a busy cluster two digests
/// are rarely the same.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(900);
/// How long a node waits for the peer that it asked before it asks another.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A message to one peer, or to all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mail {
    /// The recipient; `None` for all peers.
    pub to: Option<NodeName>,
    /// The message.
    pub bytes: Vec<u8>,
    /// The kind of the message, if only the latest of that kind counts. The message then replaces
    /// an earlier one that still waits.
    pub report: Option<Report>,
}

/// Messages of which only the latest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report {
    /// The digest of the logs, with the sender's clock.
    Digest,
    /// The number of open connections.
    Connections,
    /// Pools whose services run on the sender.
    Services,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Message {
    /// The digest of the sender's logs.
    Digest(u64),
    /// Logs of the sender, with the number up to which it has each.
    Extent(Vec<(LogId, u32)>),
    /// Logs of which the sender wants the records after these numbers.
    Want(Vec<(LogId, u32)>),
    /// A [`Part`] follows.
    Part,
}

fn mail(to: Option<&NodeName>, message: &Message) -> Mail {
    let bytes = Kind::History
        .message(&postcard::to_vec(&(to, message)).expect("names and numbers serialize"));
    let report = matches!(message, Message::Digest(_)).then_some(Report::Digest);
    Mail { to: to.cloned(), bytes, report }
}

fn mail_part(to: Option<&NodeName>, part: &Part) -> Mail {
    let mut mail = mail(to, &Message::Part);
    part.pack(&mut mail.bytes);
    mail
}

/// How far this node has got in fetching the history of its peers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum CatchUp {
    /// No peer has sent a digest yet.
    #[default]
    AwaitingDigest,
    /// All digests of peers since this time have differed from this node's.
    Differing(Instant),
    /// A peer has had the same digest as this node.
    Done,
}

/// The exchange of one node with its peers.
#[derive(Debug, Default)]
pub struct Exchange {
    /// Own records up to this number were sent.
    sent: u32,
    digest_at: Instant,
    /// The peer that this node asked last, and until when it waits for the answer.
    asked: Option<(NodeName, Instant)>,
    /// When this node last asked each peer for a gap in that peer's own log.
    gaps_asked: BTreeMap<NodeName, Instant>,
    /// The index of the chunk of logs with which the next [`Message::Extent`] begins.
    next_extent: usize,
    catch_up: CatchUp,
    /// The wall clocks of the peers.
    clocks: Clocks,
}

impl Exchange {
    /// The wall clocks of the peers.
    pub const fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// New records of this node, and the digest when it is due. `wall`: this node's clock.
    pub fn poll(&mut self, now: Instant, wall: WallTime, journal: &Journal) -> Vec<Mail> {
        let mut mails = Vec::new();
        while let Some(part) = journal.part(journal.own(), self.sent, PART_BYTES) {
            self.sent = part.upto;
            mails.push(mail_part(None, &part));
        }
        if now >= self.digest_at {
            self.digest_at = now + DIGEST_INTERVAL;
            let mut digest = mail(None, &Message::Digest(journal.digest()));
            digest.bytes.extend(wall.as_millis().to_be_bytes());
            mails.push(digest);
        }
        mails
    }

    /// Whether this node has the records of its peers, as far as it can tell. `began`: when it
    /// first looked for peers.
    pub fn has_history(&self, now: Instant, began: Instant) -> bool {
        match self.catch_up {
            CatchUp::Done => true,
            CatchUp::Differing(since) => now >= since + CATCH_UP_TIMEOUT,
            CatchUp::AwaitingDigest => now >= began + DIGEST_TIMEOUT,
        }
    }

    /// Handles the message of a peer that arrived when this node's clock showed `wall`. `rank` is
    /// the position of this node among those that may answer it.
    pub fn receive(
        &mut self,
        (now, wall): (Instant, WallTime),
        from: &NodeName,
        rank: usize,
        bytes: &[u8],
        journal: &mut Journal,
    ) -> Vec<Mail> {
        let Some(rest) = Kind::History.content(bytes) else { return Vec::new() };
        let Ok(((to, message), rest)) =
            postcard::take_from_bytes::<(Option<NodeName>, Message)>(rest)
        else {
            return Vec::new();
        };
        if matches!(message, Message::Digest(_))
            && let Ok(theirs) = rest.try_into()
        {
            // A node that has just started learns the time of the cluster at once.
            if !self.clocks.knows(from) {
                self.digest_at = now;
            }
            self.clocks.received(
                now,
                from,
                WallTime::from_millis(u64::from_be_bytes(theirs)),
                wall,
            );
        }
        if let Message::Digest(digest) = message
            && self.catch_up != CatchUp::Done
        {
            if digest == journal.digest() {
                self.catch_up = CatchUp::Done;
            } else if self.catch_up == CatchUp::AwaitingDigest {
                self.catch_up = CatchUp::Differing(now);
            }
        }
        let is_for_me = to.is_none_or(|to| to == journal.own().node);
        match message {
            Message::Digest(digest) if rank < ANSWERING_PEERS && digest != journal.digest() => {
                self.list_logs(from, journal)
            }
            Message::Extent(logs) if is_for_me => self.request_missing(now, from, logs, journal),
            Message::Want(logs) if is_for_me => requested_parts(from, logs, journal),
            // Parts for other nodes arrive here too, by multicast, and are just as useful.
            Message::Part => match Part::unpack(rest) {
                Some((part, [])) if part.log != *journal.own() => {
                    let request = self.request_gap(now, from, &part, journal);
                    journal.take(part);
                    Vec::from_iter(request)
                }
                _ => Vec::new(),
            },
            Message::Digest(_) | Message::Extent(_) | Message::Want(_) => Vec::new(),
        }
    }

    /// Asks a peer for the records that it wrote before a `part` of its log, while it was cut off.
    /// The status of its return is due within a second, which is too soon for digests.
    fn request_gap(
        &mut self,
        now: Instant,
        peer: &NodeName,
        part: &Part,
        journal: &Journal,
    ) -> Option<Mail> {
        let ours = journal.upto(&part.log);
        let is_asked = self.gaps_asked.get(peer).is_some_and(|at| now < *at + DIGEST_INTERVAL);
        if part.after <= ours || part.log.node != *peer || is_asked {
            return None;
        }
        self.gaps_asked.insert(peer.clone(), now);
        Some(mail(Some(peer), &Message::Want(vec![(part.log.clone(), ours)])))
    }

    /// Tells a peer the extent of this node's logs. If there are too many, the next call continues
    /// where this one stops.
    fn list_logs(&mut self, to: &NodeName, journal: &Journal) -> Vec<Mail> {
        let extent = journal.extent();
        let count = extent.len().div_ceil(LOGS_AT_ONCE);
        let first = self.next_extent % count.max(1);
        let sent = count.min(EXTENTS_AT_ONCE);
        self.next_extent = (first + sent) % count.max(1);
        let chunks = extent.chunks(LOGS_AT_ONCE).cycle().skip(first).take(sent);
        chunks.map(|logs| mail(Some(to), &Message::Extent(logs.to_vec()))).collect()
    }

    /// Asks a peer for the records of its `logs` that this node lacks, unless another peer's reply
    /// is still awaited.
    fn request_missing(
        &mut self,
        now: Instant,
        peer: &NodeName,
        logs: Vec<(LogId, u32)>,
        journal: &Journal,
    ) -> Vec<Mail> {
        let mut wanted = Vec::new();
        for (log, theirs) in logs {
            let ours = journal.upto(&log);
            if theirs > ours {
                wanted.push((log, ours));
            }
        }
        let awaits_other_peer =
            self.asked.as_ref().is_some_and(|(asked, until)| asked != peer && now < *until);
        if wanted.is_empty() || awaits_other_peer {
            return Vec::new();
        }
        self.asked = Some((peer.clone(), now + ANSWER_TIMEOUT));
        vec![mail(Some(peer), &Message::Want(wanted))]
    }
}

/// The replies to a [`Message::Want`].
fn requested_parts(to: &NodeName, logs: Vec<(LogId, u32)>, journal: &Journal) -> Vec<Mail> {
    let mut mails = Vec::new();
    for (log, mut after) in logs {
        while mails.len() < PARTS_AT_ONCE
            && let Some(part) = journal.part(&log, after, PART_BYTES)
        {
            after = part.upto;
            mails.push(mail_part(Some(to), &part));
        }
    }
    mails
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::samples::{journal, night, node};

    /// edge-a was cut off while it sent its first records.
    #[test]
    fn gap_is_requested_at_once() {
        let mut theirs = journal("edge-a", night()[..3].to_vec());
        let mut ours = journal("edge-b", Vec::new());
        let [mut sender, mut receiver] = [Exchange::default(), Exchange::default()];
        let time = (Instant::ZERO, WallTime::default());
        let [a, b] = ["edge-a", "edge-b"].map(node);
        sender.poll(time.0, time.1, &theirs);
        theirs.append(night()[3].clone());
        let part = sender.poll(time.0, time.1, &theirs).remove(0);

        let request = receiver.receive(time, &a, 0, &part.bytes, &mut ours).remove(0);
        assert_eq!(receiver.receive(time, &a, 0, &part.bytes, &mut ours), [], "only one request");
        for reply in sender.receive(time, &b, 0, &request.bytes, &mut theirs) {
            receiver.receive(time, &a, 0, &reply.bytes, &mut ours);
        }
        assert_eq!(ours.records().count(), 4);
    }

    /// Nodes that exchange their journals. Each message is lost if `lost` says so. Returns the
    /// number of messages that arrived in the last two seconds.
    fn converge(journals: &mut [Journal], seconds: u64, mut lost: impl FnMut() -> bool) -> usize {
        let mut nodes: Vec<Exchange> = journals.iter().map(|_| Exchange::default()).collect();
        let names: Vec<NodeName> =
            journals.iter().map(|journal| journal.own().node.clone()).collect();
        let mut sent = 0;
        for tenth in 0..seconds * 10 {
            let now = Instant::from_micros(tenth * 100_000);
            if tenth == (seconds - 2) * 10 {
                sent = 0;
            }
            let mut mails: Vec<(usize, Mail)> = Vec::new();
            for (at, node) in nodes.iter_mut().enumerate() {
                mails.extend(
                    node.poll(now, WallTime::default(), &journals[at])
                        .into_iter()
                        .map(|mail| (at, mail)),
                );
            }
            while let Some((from, mail)) = mails.pop() {
                for to in (0..nodes.len()).filter(|to| *to != from) {
                    if mail.to.as_ref().is_none_or(|name| *name == names[to]) && !lost() {
                        sent += 1;
                        let answers = nodes[to].receive(
                            (now, WallTime::default()),
                            &names[from],
                            0,
                            &mail.bytes,
                            &mut journals[to],
                        );
                        mails.extend(answers.into_iter().map(|mail| (to, mail)));
                    }
                }
            }
        }
        sent
    }

    #[test]
    fn reinstalled_node_gets_everything() {
        let mut journals = vec![journal("edge-a", night()), journal("edge-b", night())];
        // An earlier incarnation of edge-c wrote something, and edge-b has it.
        let own = LogId { node: node("edge-c"), epoch: 7 };
        let old = journal("edge-c", night());
        journals[1].take(old.part(old.own(), 0, usize::MAX).unwrap());
        journals.push(Journal::new(own));
        // At rest each node sends its digest to the two others.
        assert_eq!(converge(&mut journals, 10, || false), 3 * 2);
        let count = night().len() * 3;
        assert!(journals.iter().all(|journal| journal.records().count() == count));
    }

    /// The daemon of edge-b crashed for days, and each time it left a log.
    #[test]
    fn hundreds_of_logs_are_offered_in_turn() {
        let mut full = journal("edge-a", night());
        for epoch in 0..700 {
            let log = LogId { node: node("edge-b"), epoch };
            full.take(Part { log, after: 0, upto: 1, records: vec![(1, night().remove(0))] });
        }
        let mut empty = Journal::new(LogId { node: node("edge-c"), epoch: 7 });
        let mut there = Exchange::default();
        let mut here = Exchange::default();
        for second in (0..200).step_by(2) {
            let now = Instant::from_micros(second * 1_000_000);
            let digest = mail(None, &Message::Digest(empty.digest()));
            let mails = there.receive(
                (now, WallTime::default()),
                &node("edge-c"),
                0,
                &digest.bytes,
                &mut full,
            );
            assert!(mails.len() <= EXTENTS_AT_ONCE);
            for extent in mails {
                for want in here.receive(
                    (now, WallTime::default()),
                    &node("edge-a"),
                    0,
                    &extent.bytes,
                    &mut empty,
                ) {
                    for part in there.receive(
                        (now, WallTime::default()),
                        &node("edge-c"),
                        0,
                        &want.bytes,
                        &mut full,
                    ) {
                        here.receive(
                            (now, WallTime::default()),
                            &node("edge-a"),
                            0,
                            &part.bytes,
                            &mut empty,
                        );
                    }
                }
            }
        }
        assert_eq!(empty.digest(), full.digest());
        assert!(!here.has_history(Instant::ZERO, Instant::ZERO));
        let digest = mail(None, &Message::Digest(full.digest()));
        here.receive(
            (Instant::ZERO, WallTime::default()),
            &node("edge-a"),
            0,
            &digest.bytes,
            &mut empty,
        );
        assert!(here.has_history(Instant::ZERO, Instant::ZERO));
    }

    #[test]
    fn released_build_drops_the_messages() {
        let journal = journal("edge-a", night());
        let mut list = rendezvip_membership::loss_gossip::LossGossip::new(
            &node("edge-b"),
            1,
            Duration::from_millis(100),
        );
        let mails = Exchange::default().poll(Instant::ZERO, WallTime::default(), &journal);
        assert!(mails.len() > 2 && mails.iter().all(|mail| mail.bytes.len() < 700));
        for mail in mails.iter() {
            list.hear(Instant::ZERO, &mail.bytes);
        }
        assert!(!list.has_timers(), "foca took something for a message");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

        #[test]
        fn lost_messages_only_delay(seed in any::<u64>()) {
            let mut journals = vec![journal("edge-a", night()), journal("edge-b", night()), journal("edge-c", Vec::new())];
            let mut state = seed | 1;
            let lost = || {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % 3 == 0
            };
            // A record arrives after four messages in a row that nobody lost. Some seeds need more
            // than 90 s for that.
            converge(&mut journals, 600, lost);
            prop_assert!(journals.iter().all(|journal| journal.digest() == journals[0].digest()));
        }

        #[test]
        fn arbitrary_messages_are_harmless(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let mut journal = journal("edge-a", night());
            let all = Kind::History.message(&bytes);
            Exchange::default().receive((Instant::ZERO, WallTime::default()), &node("edge-b"), 0, &all, &mut journal);
            Exchange::default().receive((Instant::ZERO, WallTime::default()), &node("edge-b"), 0, &bytes, &mut journal);
        }
    }
}
