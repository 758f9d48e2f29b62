//! Decides whether the path to a peer is blocked. It compares the number of client packets that
//! this node has forwarded (*copies*) with the number that the peer has received.
//!
//! After each round in which it has sent a peer copies, the node asks for that peer's count. A
//! false alarm would reset healthy connections, so these rules apply:
//!
//! - One copy that arrives clears all evidence. Loss and overload therefore block no path.
//! - A round counts only if the peer replies. After a late reply, all rounds that have begun by then
//!   are void. So a pause or an outage counts as one round, however long it is.
//! - A verdict needs several rounds, so a counter that starts again causes none.
//! - Losses prove nothing if this host's firewall explains them and passes the peer's services.
//!   Anybody can send packets to a closed port.
//! - A verdict expires. Each retry resets clients of `spread`, so such a cluster gets only one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::findings::{Family, Findings, Obstacle, PathState};
use crate::extension::Kind;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The interval between two readings of the counters. A reply that takes longer is late.
pub const ROUND: Duration = Duration::from_millis(250);
/// How long the node avoids a failed path before it tries again.
pub const RETRY_AFTER: Duration = Duration::from_secs(600);

/// Maximum number of ports in a reply.
pub const MAX_PORTS: usize = 8;
/// How long the node ignores losses that its firewall has explained. Each explanation needs probes.
const EXPLAINED_FOR: Duration = Duration::from_secs(10);

/// The evidence that a verdict needs.
#[derive(Debug, Clone, Copy)]
struct Threshold {
    /// The number of lost copies in a row.
    copies: u64,
    /// The number of lost rounds in a row. Each restart of the peer's counter can hide one round.
    rounds: u32,
    /// The time from the first lost round to the last.
    span: Duration,
}

/// One hanging TCP client is enough for this threshold. It sends its packet four times in 1.4 s,
/// and gets the reset for its fifth attempt, after 3 s.
const FOR_UNUSED_PATH: Threshold = Threshold { copies: 4, rounds: 3, span: Duration::from_secs(1) };
/// Less evidence is enough in a retry, after a failed probe, or if another path is blocked.
const FOR_SUSPECT_PATH: Threshold = Threshold { copies: 3, rounds: 2, span: Duration::ZERO };
/// A path that has worked carries many more packets, and so has more chances of bad luck.
const FOR_WORKING_PATH: Threshold = Threshold { copies: 8, ..FOR_UNUSED_PATH };

/// Losses further apart than this do not add up. A client waits 13 s before its eighth attempt.
const LOSS_LIFETIME: Duration = Duration::from_secs(30);
/// A pause and one lost packet must not add up to a verdict.
const MIN_ROUNDS_WITH_LATE_REPLY: u32 = 3;
/// The time after an arrival in which requests wait for the next regular heartbeat.
const QUIET_AFTER_ARRIVAL: Duration = Duration::from_millis(1_500);

/// A request for a peer's count, or its reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountMessage {
    /// The receiver. A multicast heartbeat reaches other nodes too.
    pub to: NodeName,
    /// The packets to count.
    pub subject: Subject,
    /// The time of the request by its sender's clock. It identifies the round.
    pub asked_at: Instant,
    /// The number of packets that were sent in the round.
    pub sent: u64,
    /// Whether the message is worth an extra heartbeat.
    pub is_urgent: bool,
    /// The count in a reply; `None` in a request.
    pub received: Option<u64>,
    /// In a reply, ports on which the peer has open connections.
    pub ports: Vec<u16>,
}

impl CountMessage {
    /// The message as an extension of a heartbeat.
    pub fn to_bytes(&self) -> Vec<u8> {
        Kind::Copies.message(&postcard::to_vec(self).unwrap_or_default())
    }

    /// Returns `None` for any other extension.
    pub fn parse(extension: &[u8]) -> Option<Self> {
        let content = Kind::Copies.content(extension)?;
        let mut message: Self = postcard::from_bytes(content).ok()?;
        message.ports.truncate(MAX_PORTS);
        Some(message)
    }

    /// The reply to this request.
    #[must_use]
    pub fn reply(self, to: NodeName, received: u64) -> Self {
        Self { to, received: Some(received), ..self }
    }
}

/// The packets that a count refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// Copies of clients' packets.
    Copies(Family),
    /// The packets of an operator's test, which have this source address.
    Test(IpAddr),
}

impl Subject {
    /// The address family of the packets.
    pub const fn family(self) -> Family {
        match self {
            Self::Copies(family) => family,
            Self::Test(source) => Family::of(source),
        }
    }
}

/// One or more rounds whose copies were lost.
#[derive(Debug, Clone, Copy)]
struct LostRounds {
    copies: u64,
    rounds: u32,
    /// The end of the first round.
    at: Instant,
    has_late_reply: bool,
}

/// The replies of one peer about one [`Subject`].
#[derive(Debug, Default)]
struct Evidence {
    /// The round of the last reply. A heartbeat may arrive twice, or after a later one.
    answered: Instant,
    /// Rounds that end before this time prove no loss.
    void_until: Instant,
    /// The count in the peer's last reply.
    received: u64,
    /// The time of the last reply, if that showed an arrival.
    arrived_at: Option<Instant>,
    /// The losses since the last arrival.
    lost: Option<LostRounds>,
    /// The end of the last lost round.
    lost_at: Instant,
}

/// The next attempt on a path that the node avoids.
#[derive(Debug, Clone, Copy)]
struct Retry {
    at: Instant,
    /// An earlier retry has failed, or may have failed before the daemon restarted.
    is_repeated: bool,
}

/// The judge of one node's paths.
#[derive(Debug, Default)]
pub struct Verifier {
    findings: Findings,
    evidence: BTreeMap<(NodeName, Subject), Evidence>,
    are_peers_blocked: bool,
    has_spread: bool,
    retries: BTreeMap<(NodeName, Family), Retry>,
}

impl Verifier {
    /// Continues with the findings that an earlier daemon has saved.
    pub fn new(now: Instant, findings: Findings) -> Self {
        let mut verifier = Self { findings, ..Self::default() };
        verifier.schedule_retries(now, |state| *state == PathState::Blocked);
        verifier
    }

    /// The present findings.
    pub const fn findings(&self) -> &Findings {
        &self.findings
    }

    /// The time at which [`Self::retry_failed`] is due.
    pub fn next_deadline(&self) -> Instant {
        self.retries.values().map(|retry| self.due_at(*retry)).min().unwrap_or(Instant::NEVER)
    }

    const fn due_at(&self, retry: Retry) -> Instant {
        if self.has_spread && retry.is_repeated { Instant::NEVER } else { retry.at }
    }

    /// Uses the failed paths again whose time is over.
    pub fn retry_failed(&mut self, now: Instant) {
        for ((peer, family), retry) in std::mem::take(&mut self.retries) {
            if now < self.due_at(retry) {
                self.retries.insert((peer, family), retry);
            } else {
                self.findings.paths.entry(peer).or_default().insert(family, PathState::Retrying);
            }
        }
    }

    /// Gives each avoided path a retry, unless it has one.
    fn schedule_retries(&mut self, now: Instant, is_repeated: impl Fn(&PathState) -> bool) {
        for (peer, states) in &self.findings.paths {
            for (family, state) in states.iter().filter(|(_, state)| state.is_avoided()) {
                let retry = Retry { at: now + RETRY_AFTER, is_repeated: is_repeated(state) };
                self.retries.entry((peer.clone(), *family)).or_insert(retry);
            }
        }
    }

    /// Notes whether this node may own a pool with `spread`.
    pub const fn set_spread(&mut self, has_spread: bool) {
        self.has_spread = has_spread;
    }

    /// Forgets all failed paths, because an operator has removed the obstacle.
    pub fn forget_failures(&mut self) {
        self.findings.obstacles.retain(|_, obstacle| *obstacle != Obstacle::Modules);
        self.forget_paths(|_, _, state| *state != PathState::Works);
    }

    /// Forgets the paths to all nodes but these.
    pub fn retain_peers(&mut self, peers: &[NodeName]) {
        self.forget_paths(|peer, _, _| !peers.contains(peer));
        self.evidence.retain(|(peer, _), _| peers.contains(peer));
    }

    /// Forgets the counts of earlier tests, because the peers count each test from zero.
    pub fn begin_test(&mut self) {
        self.evidence.retain(|(_, subject), _| matches!(subject, Subject::Copies(_)));
    }

    /// Notes whether [`Findings::has_blocked_path`] holds for any peer.
    pub const fn set_peers_blocked(&mut self, are_blocked: bool) {
        self.are_peers_blocked = are_blocked;
    }

    /// Sets [`Findings::bypassed`].
    pub const fn set_bypassed(&mut self, is_bypassed: bool) {
        self.findings.bypassed = is_bypassed;
    }

    /// Takes the result of a probe. A new obstacle outdates the successes of its family, and the
    /// removal of one outdates the failures.
    pub fn set_obstacle(&mut self, family: Family, obstacle: Option<Obstacle>) {
        let has_obstacle = obstacle.is_some();
        let before = match obstacle {
            Some(obstacle) => self.findings.obstacles.insert(family, obstacle),
            None => self.findings.obstacles.remove(&family),
        };
        if has_obstacle && before.is_none() {
            self.forget_paths(|_, of, state| of == family && *state == PathState::Works);
        } else if !has_obstacle && before.is_some() {
            self.forget_paths(|_, of, state| of == family && *state != PathState::Works);
        }
    }

    /// Ends a round in which this node has sent a running peer `sent` packets. Returns the request
    /// for that peer.
    pub fn ask(
        &mut self,
        now: Instant,
        to: &NodeName,
        subject: Subject,
        sent: u64,
    ) -> CountMessage {
        let evidence = self.evidence.entry((to.clone(), subject)).or_default();
        let is_urgent = evidence.arrived_at.is_none_or(|at| now >= at + QUIET_AFTER_ARRIVAL);
        CountMessage {
            to: to.clone(),
            subject,
            asked_at: now,
            sent,
            is_urgent,
            received: None,
            ports: Vec::new(),
        }
    }

    /// Judges a round by the peer's reply. `passes_only_some` tells whether this host's firewall
    /// drops copies in general, but passes those to the given ports.
    pub fn receive_reply(
        &mut self,
        now: Instant,
        from: &NodeName,
        reply: &CountMessage,
        passes_only_some: impl FnOnce(&[u16]) -> bool,
    ) {
        let CountMessage { subject, asked_at, received: Some(received), .. } = *reply else {
            return;
        };
        let Some(evidence) = self.evidence.get_mut(&(from.clone(), subject)) else { return };
        if asked_at <= evidence.answered || asked_at > now {
            return;
        }
        evidence.answered = asked_at;
        let before = std::mem::replace(&mut evidence.received, received);
        // The peer's counter may have restarted, so a lower count shows an arrival too.
        let has_copy_arrived = received != before && received > 0;
        if has_copy_arrived {
            evidence.arrived_at = Some(now);
            evidence.lost = None;
            // The count may include the copies of the round that is running.
            evidence.void_until = now + ROUND;
            return self.note_success(from, subject);
        }
        evidence.arrived_at = None;
        if asked_at < evidence.void_until {
            return;
        }
        let has_late_reply = now > asked_at + ROUND;
        if has_late_reply {
            evidence.void_until = now + ROUND;
        }
        let round = LostRounds { copies: reply.sent, rounds: 1, at: asked_at, has_late_reply };
        if !self.add_loss(from, subject, round, self.threshold(from, subject.family())) {
            return;
        }
        if !reply.ports.is_empty() && passes_only_some(&reply.ports) {
            let evidence = self.evidence.entry((from.clone(), subject)).or_default();
            evidence.void_until = now + EXPLAINED_FOR;
            return;
        }
        let state = match (subject, self.findings.path(from, subject.family())) {
            (Subject::Test(_), Some(PathState::Retrying)) => return,
            (Subject::Test(_), _) => PathState::Doubtful,
            (Subject::Copies(_), Some(PathState::Works)) => PathState::Interrupted,
            (Subject::Copies(_), _) => PathState::Blocked,
        };
        self.note_failure(now, from, subject.family(), state);
    }

    /// The evidence that a verdict on this path needs.
    fn threshold(&self, to: &NodeName, family: Family) -> Threshold {
        let has_obstacle = self.findings.obstacles.contains_key(&family);
        let is_suspect = has_obstacle || self.are_peers_blocked || self.findings.has_blocked_path();
        match self.findings.path(to, family) {
            Some(PathState::Works) => FOR_WORKING_PATH,
            Some(PathState::Retrying) => FOR_SUSPECT_PATH,
            _ if is_suspect => FOR_SUSPECT_PATH,
            _ => FOR_UNUSED_PATH,
        }
    }

    /// Adds a lost round to the evidence. Returns whether that completes the proof.
    fn add_loss(
        &mut self,
        to: &NodeName,
        subject: Subject,
        round: LostRounds,
        needed: Threshold,
    ) -> bool {
        let family = subject.family();
        // A firewall that stops the probe and passes real copies allows only some ports. Each port
        // scan loses copies there.
        if self.findings.obstacles.get(&family) == Some(&Obstacle::Firewall)
            && self.findings.path(to, family) == Some(&PathState::Works)
        {
            return false;
        }
        let evidence = self.evidence.entry((to.clone(), subject)).or_default();
        let previous_loss_at = std::mem::replace(&mut evidence.lost_at, round.at);
        if round.at > previous_loss_at + LOSS_LIFETIME {
            evidence.lost = None;
        }
        let Some(lost) = &mut evidence.lost else {
            evidence.lost = Some(round);
            return false;
        };
        lost.copies = lost.copies.saturating_add(round.copies);
        lost.rounds += round.rounds;
        lost.has_late_reply |= round.has_late_reply;
        if lost.has_late_reply && lost.rounds < MIN_ROUNDS_WITH_LATE_REPLY {
            return false;
        }
        let is_proven = lost.copies >= needed.copies
            && lost.rounds >= needed.rounds
            && round.at >= lost.at + needed.span;
        if is_proven {
            evidence.lost = None;
        }
        is_proven
    }

    fn note_success(&mut self, to: &NodeName, subject: Subject) {
        let family = subject.family();
        // The packets of a test bypass the obstacles on this host.
        if matches!(subject, Subject::Copies(_)) || !self.findings.obstacles.contains_key(&family) {
            self.findings.paths.entry(to.clone()).or_default().insert(family, PathState::Works);
            self.retries.remove(&(to.clone(), family));
        }
    }

    fn note_failure(&mut self, now: Instant, to: &NodeName, family: Family, state: PathState) {
        if self.findings.avoids(to, family) {
            return;
        }
        let before = self.findings.paths.entry(to.clone()).or_default().insert(family, state);
        self.block_implied_paths();
        self.schedule_retries(now, |_| before == Some(PathState::Retrying));
    }

    /// An unused path needs no proof of its own if its peer and its family each have a blocked one.
    fn block_implied_paths(&mut self) {
        let paths = &mut self.findings.paths;
        for family in Family::ALL {
            if !paths.values().any(|states| states.get(&family) == Some(&PathState::Blocked)) {
                continue;
            }
            for states in paths.values_mut() {
                if states.values().any(|state| *state == PathState::Blocked) {
                    states.entry(family).or_insert(PathState::Blocked);
                }
            }
        }
    }

    fn forget_paths(&mut self, is_outdated: impl Fn(&NodeName, Family, &PathState) -> bool) {
        for (peer, states) in &mut self.findings.paths {
            for (family, state) in std::mem::take(states) {
                if !is_outdated(peer, family, &state) {
                    states.insert(family, state);
                } else if let Some(evidence) =
                    self.evidence.get_mut(&(peer.clone(), Subject::Copies(family)))
                {
                    evidence.lost = None;
                }
            }
        }
        self.findings.paths.retain(|_, states| !states.is_empty());
        self.retries.retain(|(peer, family), _| self.findings.path(peer, *family).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROMPT: Duration = Duration::from_millis(5);

    fn peer() -> NodeName {
        NodeName::new("edge-b").unwrap()
    }

    #[derive(Default)]
    struct Path {
        verifier: Verifier,
        now: Instant,
        /// The ports of the peer's connections. The firewall passes only port 443.
        ports: Vec<u16>,
    }

    impl Path {
        fn await_retry(&mut self) {
            self.now = self.now + RETRY_AFTER + ROUND;
            self.verifier.retry_failed(self.now);
        }

        /// Runs a round with `sent` copies for each count that the peer reports after `delay`.
        fn rounds(&mut self, sent: u64, counts: &[u64], delay: Duration) -> Option<PathState> {
            for count in counts {
                self.now = self.now + ROUND;
                let request =
                    self.verifier.ask(self.now, &peer(), Subject::Copies(Family::V4), sent);
                let ports = self.ports.clone();
                let reply = CountMessage { ports, ..request.reply(peer(), *count) };
                let reply = CountMessage::parse(&reply.to_bytes()).unwrap();
                self.verifier.receive_reply(self.now + delay, &peer(), &reply, |it| it == [443]);
            }
            self.verifier.findings().path(&peer(), Family::V4).cloned()
        }
    }

    #[test]
    fn proof_takes_a_second() {
        let mut path = Path::default();
        assert_eq!(path.rounds(1_000, &[0; 4], PROMPT), None);
        assert_eq!(path.rounds(1, &[0], PROMPT), Some(PathState::Blocked));
        path.verifier.forget_failures();
        assert_eq!(path.rounds(1, &[0], PROMPT), None);
    }

    #[test]
    fn few_lost_packets_prove_nothing() {
        let mut path = Path::default();
        for _ in 1..FOR_UNUSED_PATH.copies {
            path.now = path.now + FOR_UNUSED_PATH.span;
            assert_eq!(path.rounds(1, &[0], PROMPT), None);
        }
    }

    #[test]
    fn pause_counts_as_one_round() {
        let mut path = Path::default();
        path.verifier.set_peers_blocked(true);
        for rounds_left in (0..12).rev() {
            assert_eq!(path.rounds(100, &[0], ROUND * rounds_left + PROMPT), None);
        }
        assert_eq!(path.rounds(1, &[0, 0], PROMPT), None);
    }

    #[test]
    fn slow_peer_only_delays_the_proof() {
        assert_eq!(Path::default().rounds(2, &[0; 7], ROUND * 2), Some(PathState::Blocked));
    }

    #[test]
    fn loss_and_counter_resets_block_nothing() {
        let mut path = Path::default();
        for count in [900, 900, 900, 901, 0, 0, 3, 3, 3, 3, 1, 1, 0, 1] {
            assert_eq!(path.rounds(1_000, &[count], PROMPT), Some(PathState::Works));
        }
    }

    /// Clients send in bursts, and the peer's counter starts again after each of two.
    #[test]
    fn two_hidden_bursts_block_nothing() {
        let mut path = Path::default();
        for count in [50, 0, 0] {
            path.now = path.now + FOR_UNUSED_PATH.span;
            assert_eq!(path.rounds(50, &[count], PROMPT), Some(PathState::Works));
        }
    }

    #[test]
    fn spread_gets_one_retry() {
        for (count, verdict) in [(5, PathState::Interrupted), (0, PathState::Blocked)] {
            let mut path = Path::default();
            path.verifier.set_spread(true);
            assert_eq!(path.rounds(5, &[count; 20], PROMPT), Some(verdict));
            path.await_retry();
            assert_eq!(path.rounds(5, &[count], PROMPT), Some(PathState::Retrying));
            assert_eq!(path.rounds(5, &[count], PROMPT), Some(PathState::Blocked));
            assert_eq!(path.verifier.next_deadline(), Instant::NEVER);

            let mut restarted = Verifier::new(path.now, path.verifier.findings().clone());
            assert_eq!(restarted.next_deadline(), path.now + RETRY_AFTER);
            restarted.set_spread(true);
            assert_eq!(restarted.next_deadline(), Instant::NEVER);
        }
    }

    #[test]
    fn retried_path_is_doubtful_until_copies_arrive() {
        let mut path = Path::default();
        for _ in 0..3 {
            assert_eq!(path.rounds(5, &[0; 5], PROMPT), Some(PathState::Blocked));
            path.await_retry();
            let findings = path.verifier.findings();
            assert!(findings.has_trouble() && !findings.avoids(&peer(), Family::V4));
        }
        assert_eq!(path.rounds(5, &[5], PROMPT), Some(PathState::Works));
        assert!(!path.verifier.findings().has_trouble());
    }

    #[test]
    fn failed_probe_only_shortens_the_proof() {
        let mut path = Path::default();
        path.verifier.set_obstacle(Family::V4, Some(Obstacle::Firewall));
        assert_eq!(path.rounds(1, &[0, 0], PROMPT), None);
        assert_eq!(path.rounds(1, &[0], PROMPT), Some(PathState::Blocked));
        path.verifier.set_obstacle(Family::V4, None);
        assert_eq!(*path.verifier.findings(), Findings::default());
    }

    #[test]
    fn blocked_peer_and_family_imply_their_path() {
        let mut path = Path::default();
        path.rounds(4, &[0; 5], PROMPT);
        assert!(!path.verifier.findings().avoids(&peer(), Family::V6));
        let other = NodeName::new("edge-c").unwrap();
        path.verifier.note_failure(path.now, &other, Family::V6, PathState::Blocked);
        assert!(path.verifier.findings().avoids(&peer(), Family::V6));
    }

    #[test]
    fn old_loss_is_forgotten() {
        let mut path = Path::default();
        path.rounds(100, &[0], PROMPT);
        path.now = path.now + LOSS_LIFETIME;
        assert_eq!(path.rounds(100, &[0], PROMPT), None);
    }

    #[test]
    fn scan_of_closed_ports_blocks_nothing() {
        let mut path = Path::default();
        path.verifier.set_obstacle(Family::V4, Some(Obstacle::Firewall));
        assert_eq!(path.rounds(100, &[7; 20], PROMPT), Some(PathState::Works));
    }

    #[test]
    fn only_a_closed_service_port_blocks() {
        for (port, verdict) in [(443, None), (80, Some(PathState::Blocked))] {
            let mut path = Path { ports: vec![port], ..Path::default() };
            assert_eq!(path.rounds(30, &[0; 100], PROMPT), verdict);
        }
    }
}
