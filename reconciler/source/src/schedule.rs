//! Decides when the next fetch begins, and when one that hangs is dropped.

use std::time::Duration;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

use super::UNASKED;
use super::problem::{Code, Problem};
use rendezvip_types::time::{Instant, micros};

/// Maximum delay after a failed attempt, unless the poll interval is longer. Together with the
/// limit of an attempt, a node follows within 30 s after the server is back.
const MAX_BACKOFF: Duration = Duration::from_secs(15);

/// Delay after the first failure.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);

/// The first and the longest delay after the server has refused the credentials. Forges ban an
/// address after some wrong passwords, GitLab after 30 in three minutes.
const AFTER_REFUSAL: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(300));

/// Clusters with more nodes than this share one rate of fetches. GitLab refuses a user more than
/// 600 fetches a minute over ssh by default, which 140 nodes exceed if each fetches every 15 s.
pub(super) const MANY_NODES: usize = 40;

/// Time between two fetches of all nodes of such a cluster together. In the minute of a new commit,
/// which each node fetches at once, 450 nodes stay below GitLab's limit.
const SHARED_POLL: Duration = Duration::from_millis(400);

/// Maximum time between two looks at the clusters that a commit waits for.
const PROOF_INTERVAL: Duration = Duration::from_secs(30);

/// The agent ends each fetch after an hour, and gets another minute to report that.
const GIT_ATTEMPT_LIMIT: Duration = Duration::from_secs(3600 + 60);

/// The timing of a source.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// The time between two fetches; `None` for a directory, which the agent watches.
    pub poll: Option<Duration>,
    /// The time after which an attempt is dropped.
    pub limit: Duration,
}

impl Config {
    /// A git repository that is fetched each `poll`. The agent ends an attempt that makes no
    /// progress, and any attempt after an hour. `limit` applies only if the agent never reports.
    pub const fn git(poll: Duration) -> Self {
        Self { poll: Some(poll), limit: GIT_ATTEMPT_LIMIT }
    }

    /// A directory, which is watched.
    pub const fn directory() -> Self {
        Self { poll: None, limit: Duration::from_secs(30) }
    }
}

/// How soon a source that has just replied is needed again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Only a new commit would matter.
    Routine,
    /// A commit waits for other clusters or for an operator.
    CommitWaits,
    /// The node knows of something else to read.
    AtOnce,
}

#[derive(Debug, Clone, Copy)]
struct RunningAttempt {
    id: u64,
    dropped_at: Instant,
}

/// The times of the attempts. At most one runs at a time.
#[derive(Debug)]
pub(super) struct FetchSchedule {
    config: Config,
    rng: ChaCha8Rng,
    next_id: u64,
    under_way: Option<RunningAttempt>,
    /// Fetch again as soon as the current attempt ends.
    has_another_queued: bool,
    due: Instant,
    /// The number of failed attempts in a row.
    failures: u32,
    /// The number of attempts in a row whose credentials the server has refused.
    refusals: u32,
}

impl FetchSchedule {
    pub(crate) fn new(config: Config, seed: u64, now: Instant) -> Self {
        Self {
            config,
            rng: ChaCha8Rng::seed_from_u64(seed),
            next_id: UNASKED + 1,
            under_way: None,
            has_another_queued: false,
            due: if config.poll.is_some() { now } else { Instant::NEVER },
            failures: 0,
            refusals: 0,
        }
    }

    /// Continues the numbers of an earlier schedule, so that a late result matches no new attempt.
    pub(crate) fn continue_after(&mut self, earlier: Self) {
        self.rng = earlier.rng;
        self.next_id = earlier.next_id;
    }

    pub(crate) const fn config(&self) -> Config {
        self.config
    }

    /// Whether the source is fetched. A directory is watched instead.
    pub(crate) const fn polls(&self) -> bool {
        self.config.poll.is_some()
    }

    pub(crate) const fn is_under_way(&self) -> bool {
        self.under_way.is_some()
    }

    pub(crate) const fn has_another_queued(&self) -> bool {
        self.has_another_queued
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.under_way.map_or(self.due, |attempt| attempt.dropped_at)
    }

    /// The problem of an attempt that has taken too long.
    pub(crate) fn timeout(&self, now: Instant) -> Option<Problem> {
        if now < self.under_way?.dropped_at {
            return None;
        }
        let limit = self.config.limit.as_secs();
        Some(Problem::new(Code::TimedOut, format!("the source did not answer within {limit} s")))
    }

    /// Begins an attempt if one is due, and returns its number.
    pub(crate) fn begin(&mut self, now: Instant) -> Option<u64> {
        if self.is_under_way() || now < self.due || !self.polls() {
            return None;
        }
        let id = self.next_id;
        self.next_id += 1;
        self.under_way = Some(RunningAttempt { id, dropped_at: now + self.config.limit });
        self.has_another_queued = false;
        Some(id)
    }

    /// Ends the attempt `id`. Returns false if that attempt no longer runs.
    pub(crate) fn finish(&mut self, id: u64) -> bool {
        self.under_way.take_if(|attempt| attempt.id == id).is_some()
    }

    /// Fetches now, or right after the attempt that runs.
    pub(crate) const fn fetch_now(&mut self, now: Instant) {
        if self.is_under_way() {
            self.queue_another();
        } else if self.polls() {
            self.due = now;
        }
    }

    pub(crate) const fn queue_another(&mut self) {
        self.has_another_queued = true;
    }

    pub(crate) const fn reset_backoff(&mut self) {
        self.failures = 0;
        self.refusals = 0;
    }

    /// Schedules the next attempt after a reply, in a cluster of this many `nodes`.
    pub(crate) fn succeeded(&mut self, now: Instant, urgency: Urgency, nodes: usize) {
        self.reset_backoff();
        let Some(mut interval) = self.config.poll else {
            self.due = Instant::NEVER;
            return;
        };
        if self.has_another_queued || urgency == Urgency::AtOnce {
            self.due = now;
            return;
        }
        if urgency == Urgency::CommitWaits {
            // The configured interval may be long because of a webhook. Each poll for a waiting
            // commit costs two fetches.
            interval = interval.min(PROOF_INTERVAL).max(shared_poll(nodes) * 2);
        }
        interval = interval.max(shared_poll(nodes));
        // The poll comes up to a tenth early, so that nodes that started together do not keep
        // fetching together.
        self.due = now + (interval - self.jitter(interval / 10));
    }

    /// Schedules the next attempt after a failure, with exponential backoff.
    pub(crate) fn failed(&mut self, now: Instant, cause: Code) {
        self.under_way = None;
        self.failures = self.failures.saturating_add(1);
        let is_refused = cause == Code::NotAuthorized;
        self.refusals = if is_refused { self.refusals.saturating_add(1) } else { 0 };
        let ((first, longest), count) = if is_refused {
            (AFTER_REFUSAL, self.refusals)
        } else {
            ((FIRST_BACKOFF, MAX_BACKOFF), self.failures)
        };
        let most = self.config.poll.unwrap_or(longest).max(longest);
        let step = first.saturating_mul(1 << (count - 1).min(16)).min(most);
        self.due = match self.config.poll {
            None => Instant::NEVER,
            Some(_) if self.has_another_queued => now,
            Some(_) => now + (step - self.jitter(step / 2)),
        };
        self.has_another_queued = false;
    }

    /// A random duration below `most`.
    fn jitter(&mut self, most: Duration) -> Duration {
        Duration::from_micros(self.rng.next_u64() % micros(most).max(1))
    }
}

/// Minimum poll interval of each node in a large cluster. The cluster as a whole still finds a
/// commit within a second, and the node that finds it tells the others.
fn shared_poll(nodes: usize) -> Duration {
    if nodes > MANY_NODES {
        SHARED_POLL * u32::try_from(nodes).unwrap_or(u32::MAX)
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{POLL, at, commit, conditions, desired, failed, good, look, running};
    use crate::{Lineage, Seen, Source};
    use rendezvip_manifest::desired::{Desired, Node};
    use rendezvip_types::digest::Digest;
    use rendezvip_types::name::NodeName;
    use rendezvip_types::revision::Revision;

    #[test]
    fn unanswered_attempt_is_dropped_in_the_end() {
        let mut source = running();
        let start = source.next_deadline();
        let attempt = source.poll(start).unwrap();
        let end = start + Duration::from_secs(3660);
        assert_eq!(source.next_deadline(), end);
        assert!(source.poll(end).is_none());
        assert_eq!(
            conditions(&source)[1],
            "Reconciling=True TimedOut: RV0404: the source did not answer within 3660 s; it is tried again"
        );
        assert!(source.observe(end, attempt.id, good(2, "two")).is_none());
        assert_eq!(source.attempted(), Some(&commit(1)));
    }

    #[test]
    fn failures_back_off_up_to_15_s() {
        let waits = |seed| {
            let mut source = Source::new(Config::git(POLL), seed, None, at(0));
            (0..8)
                .map(|_| {
                    let now = source.next_deadline();
                    let attempt = source.poll(now).unwrap();
                    source.observe(now, attempt.id, failed());
                    source.next_deadline() - now
                })
                .collect::<Vec<_>>()
        };
        let some = waits(1);
        for (n, wait) in some.iter().enumerate() {
            let most = Duration::from_secs((1 << n).min(15));
            assert!(*wait <= most && *wait >= most / 2, "{n}: {wait:?}");
        }
        assert_ne!(some, waits(2), "two nodes do not come back together");
    }

    #[test]
    fn refused_token_is_seldom_repeated() {
        let mut source = Source::new(Config::git(POLL), 1, None, at(0));
        let mut times = Vec::new();
        for _ in 0..20 {
            let now = source.next_deadline();
            let attempt = source.poll(now).unwrap();
            source.observe(now, attempt.id, Seen::Failed(Problem::new(Code::NotAuthorized, "401")));
            times.push(now.since(at(0)).as_secs());
        }
        assert!(times[1] <= 15 && times[4] > 90 && times[19] - times[18] <= 300, "{times:?}");
        let now = at(0) + Duration::from_secs(times[19] + 1);
        source.reconcile(now);
        assert_eq!(source.next_deadline(), now, "the operator need not wait");
    }

    #[test]
    fn directory_is_never_polled() {
        let mut source = Source::new(Config::directory(), 1, None, at(0));
        assert_eq!(
            (source.next_deadline(), source.poll(at(100)).is_none()),
            (Instant::NEVER, true)
        );
        let revision = Revision::Directory(Digest::of(b"one"));
        let seen = Seen::Revision { revision, lineage: Lineage::NONE, parsed: Ok(desired("one")) };
        assert!(source.observe(at(1), UNASKED, seen).is_some());
        assert!(source.observe(at(2), UNASKED, failed()).is_none());
        assert_eq!(source.next_deadline(), Instant::NEVER);
        source.reconcile(at(3));
        assert_eq!(source.next_deadline(), Instant::NEVER);
    }

    /// GitLab refuses more than 600 fetches a minute over ssh.
    #[test]
    fn large_cluster_fetches_less_often() {
        let per_minute = |nodes: usize| {
            let address = "10.99.0.10:7847".parse().unwrap();
            let node = Node::at(address);
            let node = |number| (NodeName::new(&format!("edge-{number}")).unwrap(), node.clone());
            let mut large = Desired::clone(&desired("one"));
            large.nodes = (0..nodes).map(node).collect();
            let mut source = Source::new(Config::git(POLL), 7, Some((commit(1), &large)), at(0));
            for _ in 0..100 {
                look(&mut source, Seen::Unchanged);
            }
            let interval = source.next_deadline().since(at(0)).as_secs_f64() / 100.0;
            (nodes as f64 * 60.0 / interval) as u64
        };
        assert!((10..15).contains(&per_minute(3)), "{}", per_minute(3));
        for nodes in [41, 140, 450] {
            assert!(
                (140..170).contains(&per_minute(nodes)),
                "{nodes} nodes: {}",
                per_minute(nodes)
            );
        }
    }
}
