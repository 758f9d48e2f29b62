//! Measures the soak of the running desired state: for how long the cluster has been ready with it
//! and had no incident. Other clusters wait for this before they load the same commit.
//!
//! A node counts only time that it has watched itself, on its monotonic clock. The journal does not
//! say when the cluster was off or not ready.

use std::time::Duration;

use super::journal::Journal;
use super::record::{Kind, Level, Record};
use super::timeline::{RecentIncident, incidents_since};
use crate::rollout::Soak;
use crate::snapshot::Snapshot;
use crate::{AddressBook, ConditionType, Truth, WallTime};
use rendezvip_types::digest::Digest;
use rendezvip_types::time::Instant;

/// A cluster that is not ready for less than this is moving a VIP. The count pauses, and does not
/// start again.
const MAX_MOVE_TIME: Duration = Duration::from_secs(2);

/// A daemon publishes a status at least every few seconds. After a longer gap than this it was
/// frozen, and has seen nothing.
const MAX_GAP: Duration = Duration::from_secs(10);
/// An incident that begins within this time of a record is taken to describe that record.
const SAME_INCIDENT_MS: u64 = 1_000;

/// How long the sentence about an incident is kept while the journal changes. Writing it reads the
/// whole history, and a node that catches up gets records with each heartbeat.
const SENTENCE_TIME: Duration = Duration::from_secs(2);

/// Measures the soak of the running desired state.
#[derive(Debug, Default)]
pub struct SoakWatch {
    cached: Option<CachedRun>,
    count: Option<ReadyTime>,
    /// The additional time for which a paused node may keep the cluster from being ready, before
    /// the count starts again.
    pub patience: Duration,
}

/// The result of [`Run::of`], with the inputs for which it is valid.
#[derive(Debug)]
struct CachedRun {
    journal_changes: u64,
    digest: Digest,
    at: Instant,
    run: Option<Run>,
}

impl CachedRun {
    /// A new incident counts at once. Only a soak that has already failed may be out of date.
    fn is_valid(&self, now: Instant, journal: &Journal, digest: &Digest) -> bool {
        let has_incident = self.run.as_ref().is_some_and(|run| run.incident.is_some());
        let is_recent_failure = has_incident && now.since(self.at) < SENTENCE_TIME;
        self.digest == *digest && (self.journal_changes == journal.changes() || is_recent_failure)
    }
}

/// The count of the time for which the cluster has been ready with one desired state.
#[derive(Debug, Clone, Copy)]
struct ReadyTime {
    digest: Digest,
    /// When the count started, by the cluster's clock.
    since: WallTime,
    ready_for: Duration,
    /// The time of the latest status.
    seen_at: Instant,
    /// Since when the cluster is not ready.
    paused_at: Option<Instant>,
}

/// The period since the running desired state was activated.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Run {
    since: WallTime,
    /// The first incident during the run.
    incident: Option<String>,
}

impl Run {
    /// Finds the current run in the journal. `None` until some node has recorded that the content
    /// runs.
    fn of(journal: &Journal, digest: &Digest) -> Option<Self> {
        let mut activated =
            journal.decisions().filter(|record| record.kind == Kind::Activated).peekable();
        let since = if activated.peek().is_some() {
            // Two nodes may have recorded the same event.
            activated.take_while(|record| record.cause == digest.short()).last()?.at
        } else {
            // The journal has dropped the activation, so the content has run at least since the
            // oldest record.
            journal.newest().next_back()?.at
        };
        // A refused commit says nothing about the one that runs.
        let is_incident = |record: &&Record| {
            record.kind.level() == Level::Incident && record.kind != Kind::Refused
        };
        let first =
            journal.newest().take_while(|record| record.at >= since).filter(is_incident).last();
        let Some(first) = first else { return Some(Self { since, incident: None }) };
        for RecentIncident { summary, .. } in
            incidents_since(journal, since, &AddressBook::default())
        {
            if summary.at.as_millis().abs_diff(first.at.as_millis()) < SAME_INCIDENT_MS {
                return Some(Self { since, incident: Some(summary.text) });
            }
        }
        Some(Self { since, incident: Some(format!("an incident ({})", first.kind)) })
    }
}

impl SoakWatch {
    /// Handles the current status, including the conditions of its VIPs. `wall` is the time of the
    /// cluster.
    pub fn observe(
        &mut self,
        now: Instant,
        wall: WallTime,
        snapshot: &Snapshot,
        journal: &Journal,
    ) -> Option<Soak> {
        let digest = snapshot.digest?;
        if !self.cached.as_ref().is_some_and(|cached| cached.is_valid(now, journal, &digest)) {
            let run = Run::of(journal, &digest);
            self.cached =
                Some(CachedRun { journal_changes: journal.changes(), digest, at: now, run });
        }
        let run = self.cached.as_ref()?.run.clone();
        let has_incident = run.as_ref().is_some_and(|run| run.incident.is_some());
        let not_ready = snapshot.conditions.iter().find(|condition| {
            condition.kind == ConditionType::Ready && condition.status != Truth::True
        });

        let is_unbroken = |count: &ReadyTime| {
            count.digest == digest
                && now.since(count.seen_at) < MAX_GAP
                && count.paused_at.is_none_or(|at| now.since(at) < MAX_MOVE_TIME + self.patience)
        };
        self.count = self.count.filter(is_unbroken);
        if self.count.is_none() && not_ready.is_none() {
            self.count = Some(ReadyTime {
                digest,
                since: wall,
                ready_for: Duration::ZERO,
                seen_at: now,
                paused_at: None,
            });
        }
        if let Some(count) = &mut self.count {
            if count.paused_at.is_none() && not_ready.is_none() && !has_incident {
                count.ready_for += now.since(count.seen_at);
            }
            if not_ready.is_some() {
                count.paused_at.get_or_insert(now);
            } else {
                count.paused_at = None;
            }
            count.seen_at = now;
        }

        let Run { since, incident } = run?;
        Some(Soak {
            since,
            ready_since: self.count.map(|count| count.since),
            calm_seconds: self.count.map_or(0, |count| count.ready_for.as_secs()),
            problem: not_ready
                .map(|ready| format!("it is not ready: {}", ready.message))
                .or(incident),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::super::samples::{journal, record};
    use super::*;
    use crate::Condition;
    use crate::samples::{START, snapshot};

    fn activated(seconds: u64, content: &[u8]) -> Record {
        Record {
            cause: Digest::of(content).short(),
            ..record(seconds * 1_000, Kind::Activated, "edge-a")
        }
    }

    /// A node that runs content `one`, unless a test changes that.
    struct Node {
        watch: SoakWatch,
        records: Vec<Record>,
        content: &'static [u8],
    }

    impl Node {
        fn new(records: Vec<Record>) -> Self {
            Self { watch: SoakWatch::default(), records, content: b"one" }
        }

        /// Publishes a status in each of these seconds. Returns the soak after the last one.
        fn publishes(&mut self, seconds: RangeInclusive<u64>, is_ready: bool) -> Option<Soak> {
            let journal = journal("edge-a", self.records.clone());
            let ready = Condition::new(
                ConditionType::Ready,
                is_ready.into(),
                "Why",
                "a check fails",
                WallTime::default(),
            );
            let snapshot = Snapshot {
                digest: Some(Digest::of(self.content)),
                conditions: vec![ready],
                ..snapshot()
            };
            seconds.fold(None, |_, second| {
                let wall = WallTime::from_millis(START + second * 1_000);
                self.watch.observe(
                    Instant::ZERO + Duration::from_secs(second),
                    wall,
                    &snapshot,
                    &journal,
                )
            })
        }

        fn calm(&mut self, seconds: RangeInclusive<u64>, is_ready: bool) -> u64 {
            self.publishes(seconds, is_ready).unwrap().calm_seconds
        }
    }

    #[test]
    fn run_begins_with_the_content() {
        let since = |records| {
            Some((Node::new(records).publishes(90..=90, true)?.since.as_millis() - START) / 1_000)
        };
        assert_eq!(since(vec![activated(10, b"one")]), Some(10));
        assert_eq!(since(vec![activated(10, b"one"), activated(11, b"one")]), Some(10));
        assert_eq!(
            since(vec![activated(10, b"one"), activated(50, b"two")]),
            None,
            "nobody recorded it yet"
        );
        assert_eq!(
            since(vec![activated(10, b"one"), activated(50, b"two"), activated(70, b"one")]),
            Some(70)
        );
        assert_eq!(since(Vec::new()), None);
        assert_eq!(
            since(vec![record(30_000, Kind::Joined, "edge-a")]),
            Some(30),
            "it runs for long"
        );
    }

    /// The first incident counts at once. Further records do not make the node narrate again each
    /// time.
    #[test]
    fn failed_soak_is_renewed_seldom() {
        let mut node = Node::new(vec![activated(10, b"one")]);
        let mut renewed_at = |second: u64, kind| {
            node.records.push(record(second * 1_000, kind, "edge-b"));
            node.publishes(second..=second, true);
            let cached = node.watch.cached.as_ref().unwrap();
            let has_incident = cached.run.as_ref().unwrap().incident.is_some();
            (cached.at.since(Instant::ZERO).as_secs(), has_incident)
        };
        assert_eq!(renewed_at(20, Kind::Joined), (20, false));
        assert_eq!(renewed_at(21, Kind::Died), (21, true));
        assert_eq!(renewed_at(22, Kind::Joined), (21, true));
        assert_eq!(renewed_at(23, Kind::Joined), (23, true));
    }

    #[test]
    fn other_content_starts_at_zero() {
        let mut node = Node::new(vec![activated(10, b"one")]);
        assert_eq!(node.calm(10..=49, true), 39);
        node.content = b"two";
        assert_eq!(node.publishes(50..=52, true), None, "nobody recorded it yet");
        node.records.push(activated(50, b"two"));
        assert_eq!(node.calm(53..=60, true), 10);
    }

    #[test]
    fn incident_ends_the_calm() {
        let died = |seconds: u64| {
            record(seconds * 1_000, Kind::Died, "edge-c").because("it sends no heartbeats")
        };
        let mut node = Node::new(vec![
            died(5),
            activated(10, b"one"),
            record(20_000, Kind::Refused, "edge-c"),
        ]);
        assert_eq!(
            node.publishes(10..=40, true).map(|soak| (soak.calm_seconds, soak.problem)),
            Some((30, None))
        );
        node.records.extend([died(40), died(60)]);
        let soak = node.publishes(41..=90, true).unwrap();
        assert_eq!(soak.calm_seconds, 30);
        assert!(
            soak.problem.as_ref().is_some_and(|text| text.starts_with("edge-c went down")),
            "{soak:?}"
        );
    }

    #[test]
    fn only_ready_time_counts() {
        let mut node = Node::new(vec![activated(0, b"one")]);
        let soak = node.publishes(0..=100, false).unwrap();
        assert_eq!(
            (soak.calm_seconds, soak.problem.as_deref()),
            (0, Some("it is not ready: a check fails"))
        );
        let soak = node.publishes(101..=110, true).unwrap();
        assert_eq!((soak.calm_seconds, soak.problem), (9, None));
        assert_eq!(soak.ready_since, Some(WallTime::from_millis(START + 101_000)));
        assert_eq!(
            (node.calm(111..=111, false), node.calm(112..=120, true)),
            (9, 17),
            "a VIP moves"
        );
        assert_eq!((node.calm(121..=123, false), node.calm(124..=130, true)), (0, 6));
    }

    /// All nodes are stopped for the night, or their virtual machines are paused.
    #[test]
    fn time_without_a_daemon_proves_nothing() {
        let mut node = Node::new(vec![activated(0, b"one")]);
        assert_eq!(node.calm(30_000..=30_005, true), 5);
        assert_eq!(node.calm(60_000..=60_003, true), 3);
    }
}
