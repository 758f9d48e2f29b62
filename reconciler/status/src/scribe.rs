//! Elects the scribe, which is the one node that writes the status branch, and decides when it
//! commits.
//!
//! A change is written once it has settled for a second, or after five seconds. A state that
//! usually passes, such as a move, is written only if it lasts for ten seconds. The [`rate_limit`]
//! counts the commits on the branch itself, so it holds for the whole cluster, also when the scribe
//! changes or a partition creates a second one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

use super::aftermath::Aftermath;
use super::condition::ConditionType;
use super::services::ServiceStatus;
use super::snapshot::{MemberState, Snapshot, VipState, VipStatus};
use super::wall_time::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::note::Reason;
use rendezvip_types::time::Instant;

/// A change is written after this time without another one.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Maximum delay of a change that does not settle.
const MAX_DELAY: Duration = Duration::from_secs(5);

/// A state that usually passes is written after this time. It covers a fetch on each node.
const MAX_TRANSIT: Duration = Duration::from_secs(10);

/// Interval at which the scribe compares the branch with the status: an operator or a second scribe
/// may have changed it.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The interval between checks once [`CHECKS_UNTIL_IDLE`] in a row have found no difference. Each
/// check is a login at the git server. Checks also confirm soak times, for which other clusters
/// wait two minutes before they report a problem.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(90);
const CHECKS_UNTIL_IDLE: u32 = 20;

/// Maximum delay after a failed write.
const MAX_BACKOFF: Duration = Duration::from_secs(15);

/// Maximum number of commits without a pause.
const BURST: u64 = 4;

/// The scribe of the cluster, among the live nodes that can push. `None` without an established
/// view, because the other side of a partition may have its own scribe.
pub fn elect<'a>(
    cluster: &ClusterName,
    established: bool,
    candidates: impl IntoIterator<Item = &'a NodeName>,
) -> Option<&'a NodeName> {
    if established { first_writer(cluster, candidates) } else { None }
}

/// The first of these nodes in the rendezvous order for the status.
pub fn first_writer<'a>(
    cluster: &ClusterName,
    candidates: impl IntoIterator<Item = &'a NodeName>,
) -> Option<&'a NodeName> {
    candidates
        .into_iter()
        .min_by_key(|node| (Digest::of(format!("{node}#status of {cluster}").as_bytes()), *node))
}

/// Whether the cluster may commit at `now`, given the times of earlier commits. The error is the
/// time to wait.
///
/// A token bucket with 4 tokens and one more each `interval`. It counts in whole seconds, as git
/// does. Times in the future, from a host whose clock is ahead, count as now. The writer leaves
/// `reserved` tokens to others.
pub(crate) fn rate_limit(
    commits: impl IntoIterator<Item = WallTime>,
    now: WallTime,
    interval: Duration,
    reserved: u64,
) -> Result<(), Duration> {
    let refill_ms = rendezvip_types::time::micros(interval) / 1_000;
    let now = now.whole_second().as_millis();
    let mut times: Vec<u64> =
        commits.into_iter().map(|at| at.whole_second().as_millis().min(now)).collect();
    times.sort_unstable();
    // The content of the bucket, in milliseconds of refill.
    let full = BURST * refill_ms;
    let mut level = full;
    let mut last = 0;
    for at in times {
        level = (level + (at - last)).min(full).saturating_sub(refill_ms);
        last = at;
    }
    level = (level + (now - last)).min(full);
    let needed = (1 + reserved) * refill_ms;
    if level >= needed { Ok(()) } else { Err(Duration::from_millis(needed - level)) }
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Written {
    /// The branch has a new commit.
    Committed,
    /// The branch already contained the status.
    Unchanged,
    /// The node tries again after this time, because of the rate limit or a slow server.
    Paced(Duration),
    /// The server did not answer or refused the push, or other writers were faster each time.
    Failed,
}

/// Decides when this node writes the status.
#[derive(Debug)]
pub struct Scribe {
    rng: ChaCha8Rng,
    /// The digest of the latest snapshot.
    latest: Option<Digest>,
    /// The VIPs of the latest snapshot. They are hashed again only if they are replaced.
    vips: Arc<Vec<VipStatus>>,
    vips_digest: Digest,
    has_moving_vips: bool,
    /// Since when the snapshots show a state that usually passes within seconds.
    in_transit_since: Option<Instant>,
    aftermath: Aftermath,
    /// The Services of the latest snapshot.
    services: Option<Arc<Vec<ServiceStatus>>>,
    /// The time of the latest change.
    changed: Instant,
    /// The time of the first change that is not written yet.
    first_change: Instant,
    has_changes: bool,
    is_elected: bool,
    /// The digest of the snapshot that is being written.
    writing: Option<Digest>,
    not_before: Instant,
    next_check: Instant,
    failures: u32,
    checks_since_commit: u32,
}

impl Scribe {
    /// A scribe that has not written yet. The seed is for its random delays.
    pub fn new(seed: u64) -> Self {
        Self {
            rng: ChaCha8Rng::seed_from_u64(seed),
            latest: None,
            vips: Arc::default(),
            vips_digest: Digest::default(),
            has_moving_vips: false,
            in_transit_since: None,
            aftermath: Aftermath::default(),
            services: None,
            changed: Instant::ZERO,
            first_change: Instant::ZERO,
            has_changes: false,
            is_elected: false,
            writing: None,
            not_before: Instant::ZERO,
            next_check: Instant::NEVER,
            failures: 0,
            checks_since_commit: 0,
        }
    }

    /// Handles the current snapshot, and whether this node is the scribe.
    pub fn observe(&mut self, now: Instant, snapshot: &Snapshot, is_elected: bool) {
        if !Arc::ptr_eq(&self.vips, &snapshot.vips) {
            self.vips = snapshot.vips.clone();
            self.vips_digest = digest_of_vips(&snapshot.vips);
            self.has_moving_vips = snapshot.vips.iter().any(|vip| vip.state == VipState::Moving);
            self.aftermath.observe_vips(now, &snapshot.vips);
        }
        if self.has_moving_vips || is_converging(snapshot) {
            self.in_transit_since.get_or_insert(now);
        } else {
            self.in_transit_since = None;
        }
        self.aftermath.observe_fetches(now, snapshot);
        let digest = content_digest(snapshot, self.vips_digest);
        let starts = is_elected && !self.is_elected;
        self.is_elected = is_elected;
        if self.latest != Some(digest) || self.services != snapshot.services || starts {
            self.services.clone_from(&snapshot.services);
            self.latest = Some(digest);
            self.changed = now;
            if !self.has_changes || starts {
                self.first_change = now;
            }
            self.has_changes = true;
        }
    }

    /// The time of the next call of [`Self::poll`].
    pub fn next_deadline(&self) -> Instant {
        if !self.is_elected || self.writing.is_some() {
            return Instant::NEVER;
        }
        let settled = (self.changed + SETTLE_TIME).min(self.first_change + MAX_DELAY);
        let due = if self.has_changes { settled.min(self.next_check) } else { self.next_check };
        let has_lasted = self.in_transit_since.map_or(Instant::ZERO, |since| since + MAX_TRANSIT);
        due.max(self.not_before).max(has_lasted).max(self.aftermath.until())
    }

    /// Whether to write the current snapshot now. The caller reports the result to [`Self::done`].
    pub fn poll(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next_deadline() && self.latest.is_some();
        if is_due {
            self.writing = self.latest;
            self.has_changes = false;
        }
        is_due
    }

    /// Handles the result of a write.
    pub fn done(&mut self, now: Instant, written: Written) {
        if self.writing.take().is_none() {
            return;
        }
        match written {
            Written::Committed | Written::Unchanged => {
                self.failures = 0;
                self.checks_since_commit = if written == Written::Committed {
                    0
                } else {
                    self.checks_since_commit.saturating_add(1)
                };
                let is_idle = self.checks_since_commit >= CHECKS_UNTIL_IDLE;
                self.next_check = now + if is_idle { IDLE_CHECK_INTERVAL } else { CHECK_INTERVAL };
            }
            Written::Paced(wait) => self.retry(now, wait, SETTLE_TIME / 2),
            Written::Failed => {
                self.failures = self.failures.saturating_add(1);
                let step = SETTLE_TIME.saturating_mul(1 << self.failures.min(8)).min(MAX_BACKOFF);
                self.retry(now, step / 2, step / 2);
            }
        }
    }

    /// Ends the backoff after failed writes, because the network has returned.
    pub const fn forget_failures(&mut self) {
        self.failures = 0;
        self.not_before = Instant::ZERO;
    }

    /// Writes again after `wait` and a random part of `jitter`, so that two scribes do not collide
    /// each time.
    fn retry(&mut self, now: Instant, wait: Duration, jitter: Duration) {
        let jitter =
            Duration::from_micros(self.rng.next_u64() % rendezvip_types::time::micros(jitter));
        self.not_before = now + wait + jitter;
        self.next_check = self.not_before;
    }
}

/// Whether a quorum is about to agree on a revision, or to decide on a silent or joining node.
fn is_converging(snapshot: &Snapshot) -> bool {
    if snapshot.view.as_ref().is_none_or(|view| !view.established) {
        return false;
    }
    let live = snapshot.members.iter().filter(|member| member.state == MemberState::Alive);
    let revisions: BTreeSet<_> = live.map(|member| (&member.attempted, member.digest)).collect();
    revisions.len() > 1
        || snapshot.has_bad_condition(ConditionType::Reconciling, &Reason::Activating)
        || snapshot.members.iter().any(|it| it.state == MemberState::Suspect || it.joining)
}

/// A digest of the content of the files, which does not include times, the writer and the number of
/// its view.
fn content_digest(snapshot: &Snapshot, vips: Digest) -> Digest {
    let members: Vec<_> = snapshot
        .members
        .iter()
        .map(|member| {
            (
                &member.node,
                member.state,
                &member.version,
                &member.revision,
                &member.attempted,
                member.digest,
                (&member.note, &member.more_notes, &member.failing_checks),
                (
                    &member.subnets,
                    &member.allowed_prefixes,
                    &member.defined_checks,
                    &member.followed_pools,
                    &member.gateways,
                    &member.refused_vips,
                ),
                (&member.spare_for, &member.kept_pools, &member.last_owner_of),
                &member.tie,
                (&member.forwarding, &member.withheld, member.lasting_failbacks()),
            )
        })
        .collect();
    let pools: Vec<_> = snapshot
        .pools
        .iter()
        .map(|(pool, about)| (pool, &about.description, &about.annotations))
        .collect();
    let conditions: BTreeSet<_> = snapshot
        .conditions
        .iter()
        .map(|condition| (condition.kind, condition.status, &condition.reason, &condition.message))
        .collect();
    let whole = (
        &snapshot.cluster,
        &snapshot.revision,
        &snapshot.attempted,
        snapshot.digest,
        &snapshot.settled_voters,
        &snapshot.findings,
    );
    // postcard needs every field, but a rollout skips its empty ones when it is serialized.
    let rollout = snapshot.rollout.as_ref().map(|rollout| format!("{rollout:?}"));
    // Further changes of undeclared hosts wait for the next check. So does `joining`, which
    // usually ends within seconds.
    let whole =
        (whole, rollout, &snapshot.redundant, &snapshot.roster, snapshot.undeclared.is_empty());
    Digest::of(
        &postcard::to_vec(&(whole, members, vips, pools, conditions))
            .expect("a snapshot serializes"),
    )
}

fn digest_of_vips(vips: &[VipStatus]) -> Digest {
    let vips: Vec<_> = vips
        .iter()
        .map(|status| {
            (
                status.vip,
                &status.pool,
                &status.desired,
                &status.actual,
                status.state,
                (&status.note, &status.names, &status.because),
            )
        })
        .collect();
    Digest::of(&postcard::to_vec(&vips).expect("a snapshot serializes"))
}

#[cfg(test)]
mod tests {
    use super::super::samples::{after_a_death, snapshot};
    use super::*;
    use rendezvip_types::note::Note;

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn settled_change_is_written_once() {
        let mut scribe = Scribe::new(1);
        scribe.observe(at(0), &snapshot(), true);
        assert!(!scribe.poll(at(999)));
        assert!(scribe.poll(at(1000)));
        assert_eq!(scribe.next_deadline(), Instant::NEVER, "one write at a time");
        scribe.done(at(1100), Written::Committed);
        let mut later = snapshot();
        later.at = WallTime::from_millis(1);
        scribe.observe(at(2000), &later, true);
        assert_eq!(scribe.next_deadline(), at(31_100), "time alone changes nothing");
    }

    #[test]
    fn passing_state_is_not_written() {
        let mut moving = snapshot();
        Arc::make_mut(&mut moving.vips)[0].state = VipState::Moving;
        let mut scribe = Scribe::new(1);
        scribe.observe(at(0), &moving, true);
        assert_eq!(scribe.next_deadline(), at(10_000), "a move that lasts is written");
        scribe.observe(at(3000), &snapshot(), true);
        assert_eq!(scribe.next_deadline(), at(4000));
    }

    /// A node that never fetches again delays the branch once, and not for long.
    #[test]
    fn return_of_git_is_one_write() {
        let failing = |nodes: usize| {
            let mut status = snapshot();
            for member in &mut status.members[..nodes] {
                member.add_notes([Note::new(Reason::Stalled, "RV0401: connection refused")
                    .with(rendezvip_types::note::Detail::FailedFetch)]);
            }
            status
        };
        let mut scribe = Scribe::new(1);
        scribe.observe(at(0), &failing(3), true);
        assert_eq!(scribe.next_deadline(), at(1_000), "a failure alone delays nothing");
        scribe.observe(at(1_000), &failing(2), true);
        scribe.observe(at(9_000), &failing(1), true);
        assert_eq!(scribe.next_deadline(), at(18_000));
        scribe.observe(at(10_000), &failing(0), true);
        assert!(scribe.poll(at(10_000)));
    }

    /// Neither the start of a cluster nor an ordinary failover waits.
    #[test]
    fn end_of_outage_awaits_records() {
        let mut dark = snapshot();
        for row in Arc::make_mut(&mut dark.vips) {
            row.actual = None;
            row.state = VipState::Unowned;
        }
        let mut scribe = Scribe::new(1);
        let mut delay_after = |began, ended| {
            scribe.observe(at(began), &dark, false);
            scribe.observe(at(ended), &snapshot(), true);
            scribe.next_deadline() - at(ended)
        };
        assert_eq!(delay_after(0, 20_000), SETTLE_TIME);
        assert_eq!(delay_after(30_000, 30_200), SETTLE_TIME);
        assert_eq!(delay_after(40_000, 60_000), Duration::from_secs(5));
    }

    #[test]
    fn delay_is_limited() {
        let mut scribe = Scribe::new(1);
        let mut writes = Vec::new();
        for step in 0..60 {
            let now = at(step * 100);
            scribe.observe(now, &if step % 2 == 0 { snapshot() } else { after_a_death() }, true);
            if scribe.poll(now) {
                writes.push(now);
            }
        }
        assert_eq!(writes, [at(5000)]);
    }

    #[test]
    fn change_during_a_write_is_not_lost() {
        let mut scribe = Scribe::new(1);
        scribe.observe(at(0), &snapshot(), true);
        assert!(scribe.poll(at(1000)));
        scribe.observe(at(1500), &after_a_death(), true);
        scribe.done(at(1600), Written::Committed);
        assert_eq!(scribe.next_deadline(), at(2500));
    }

    #[test]
    fn only_the_elected_node_writes() {
        let mut scribe = Scribe::new(1);
        scribe.observe(at(0), &snapshot(), false);
        assert_eq!((scribe.next_deadline(), scribe.poll(at(9000))), (Instant::NEVER, false));
        scribe.observe(at(10_000), &snapshot(), true);
        assert!(scribe.poll(at(11_000)));
    }

    #[test]
    fn failed_write_is_repeated_after_a_random_delay() {
        let wait = |seed| {
            let mut scribe = Scribe::new(seed);
            scribe.observe(at(0), &snapshot(), true);
            assert!(scribe.poll(at(1000)));
            scribe.done(at(1000), Written::Failed);
            scribe.next_deadline() - at(1000)
        };
        assert_ne!(wait(1), wait(2));
        assert!(
            wait(1) >= Duration::from_millis(500) && wait(1) <= Duration::from_secs(3),
            "{:?}",
            wait(1)
        );
        let mut scribe = Scribe::new(3);
        scribe.observe(at(0), &snapshot(), true);
        assert!(scribe.poll(at(1000)));
        scribe.done(at(1000), Written::Paced(Duration::from_secs(9)));
        assert!(!scribe.poll(at(9_999)));
        assert!(scribe.poll(at(20_000)));
    }

    #[test]
    fn rate_limit_allows_four_commits_and_one_each_15_s() {
        fn rate_limit(
            commits: impl IntoIterator<Item = WallTime>,
            now: WallTime,
        ) -> Result<(), Duration> {
            super::rate_limit(commits, now, rendezvip_manifest::agent_file::COMMIT_INTERVAL, 0)
        }
        let wall = |seconds: u64| WallTime::from_millis(1_777_896_000_000 + seconds * 1000);
        let mut commits = Vec::new();
        for second in 0..240 {
            if rate_limit(commits.iter().copied(), wall(second)).is_ok() {
                commits.push(wall(second));
            }
        }
        let times: Vec<u64> =
            commits.iter().map(|c| (c.as_millis() - wall(0).as_millis()) / 1000).collect();
        assert_eq!(times[..7], [0, 1, 2, 3, 15, 30, 45]);
        for start in 0..180 {
            assert!(times.iter().filter(|t| (start..=start + 60).contains(*t)).count() <= 8);
        }
        assert_eq!(rate_limit([wall(0); 4], wall(5)), Err(Duration::from_secs(10)));
        assert_eq!(
            rate_limit([wall(900); 4], wall(5)),
            Err(Duration::from_secs(15)),
            "a clock ahead blocks for 15 s at most"
        );
        assert_eq!(rate_limit([wall(5); 900], wall(5)), Err(Duration::from_secs(15)));
    }

    #[test]
    fn one_node_is_elected_in_an_established_view() {
        let nodes: Vec<NodeName> =
            ["edge-a", "edge-b", "edge-c"].iter().map(|n| NodeName::new(n).unwrap()).collect();
        let cluster = ClusterName::new("lab").unwrap();
        let first = elect(&cluster, true, &nodes).unwrap().clone();
        assert_eq!(elect(&cluster, false, &nodes), None);
        let rest: Vec<NodeName> = nodes.iter().filter(|n| **n != first).cloned().collect();
        let second = elect(&cluster, true, &rest).unwrap();
        assert!(rest.contains(second));
        assert_eq!(elect(&cluster, true, nodes.iter().rev()), Some(&first), "whatever the order");
    }
}
