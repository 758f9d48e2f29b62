//! Which revision becomes the desired state: fast-forward only, digests, back-off.
//!
//! In: observations of the source ([`Seen`]), reports of peers, orders of people, `now`.
//! Out: attempts to fetch ([`Attempt`]), revisions to load ([`Load`]), and conditions for the status.
//! Not here: git and files (`agent`), YAML (`manifest`), activating a generation (`engine`).
//!
//! Order of calls: the agent calls [`Source::poll`] at [`Source::next_deadline`], carries the returned attempt out, and reports with
//! [`Source::observe`] under its number. It watches a directory instead, and reports each change with the number [`UNASKED`].
//!
//! I20: a loaded revision descends from the last activated one, or from one that a person accepted.
//! I21: a fetch that fails, hangs or brings an invalid revision changes nothing that runs.
//!
//! A valid revision may have to wait for other clusters or for a person (`rollout`). The nodes of a cluster load it together: what one
//! of them has loaded, the others follow. During a hold they follow only what the cluster runs (`hold`).

mod hold;
mod pending;
pub mod problem;
pub mod rollout;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

use crate::digest::Digest;
use crate::manifest::change;
use crate::manifest::desired::Desired;
use crate::manifest::diagnostic::Diagnostic;
use crate::name::{ClusterName, NodeName};
use crate::phrase::some;
use crate::revision::{CommitHash, Revision};
use crate::status::condition::NOTHING_ACTIVATED;
use crate::status::{self, Condition, ConditionType, Truth, WallTime};
use crate::time::{Instant, micros};
use pending::{Candidate, Pending};
use problem::{Code, Problem};
use rollout::{Order, Proof};

/// The number of an observation that no attempt asked for.
pub const UNASKED: u64 = 0;

/// Maximum delay after a failed attempt, unless the poll interval is longer. Together with the limit of an attempt, a node follows
/// within 30 s after the server is back.
const BACKOFF_MOST: Duration = Duration::from_secs(15);

/// Delay after the first failure.
const BACKOFF_FIRST: Duration = Duration::from_secs(1);

/// Clusters with more nodes than this share one rate of fetches. GitLab refuses a user more than 600 fetches a minute over ssh
/// by default, which 140 nodes exceed if each fetches every 15 s.
const MANY_NODES: usize = 40;

/// Time between two fetches of all nodes of such a cluster together. In the minute of a new commit, which each node fetches at
/// once, 450 nodes stay below GitLab's limit.
const SHARED_POLL: Duration = Duration::from_millis(400);

/// Number of loaded generations whose labels are kept, as they may still be activated.
const LABELS: usize = 16;

/// How long a contradiction has to last before it is reported: a peer may report a new digest a moment before its revision.
const SETTLED: Duration = Duration::from_secs(1);

/// How long a server may show an older commit. Forges keep several copies of a repository, and some lag behind for seconds.
const REPLICA_LAG: Duration = Duration::from_secs(300);

/// Number of revisions of peers that are kept, so that each causes only one fetch.
const HINTS: usize = 16;

/// Maximum time between two looks at the clusters that a commit waits for.
const PROOF_INTERVAL: Duration = Duration::from_secs(30);

/// Marks the hash of a rewritten history that a node already runs, in its report to peers.
pub const IN_FORCE: char = '~';

/// Maximum number of accepted histories that did not run yet.
const ACCEPTED: usize = 8;

/// The timing of a source.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// The time between two fetches; `None` for a directory, which the agent watches.
    pub poll: Option<Duration>,
    /// The time after which an attempt is dropped.
    pub limit: Duration,
}

impl Config {
    /// A git repository that is fetched each `poll`. The shell ends an attempt without progress, and any after an hour;
    /// `limit` is for a shell that does not answer.
    pub const fn git(poll: Duration) -> Self {
        Self { poll: Some(poll), limit: Duration::from_secs(3660) }
    }

    /// A directory, which is watched.
    pub const fn directory() -> Self {
        Self { poll: None, limit: Duration::from_secs(30) }
    }
}

/// A request to the agent: fetch, and read the tree unless the commit is known.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attempt {
    /// The number for the answer.
    pub id: u64,
    /// The tree of this commit need not be read again.
    pub known: Option<CommitHash>,
    /// The last activated commit.
    pub activated: Option<CommitHash>,
    /// Histories that a person accepted: hashes, or their first digits; see [`IN_FORCE`].
    pub accepted: Vec<String>,
    /// Read this commit of the branch instead of the newest one: the peers have loaded it.
    pub at: Option<CommitHash>,
    /// If the branch is still at `known`, ask these clusters whether they have proved it.
    pub after: Vec<ClusterName>,
}

/// The result of an attempt.
#[derive(Debug, Clone)]
pub enum Seen {
    /// The branch is still at [`Attempt::known`].
    Unchanged,
    /// A revision.
    Revision {
        /// Its label.
        revision: Revision,
        /// Whether it descends from the running revision.
        lineage: Lineage,
        /// The desired state, or the reason why it is not valid.
        parsed: Result<Arc<Desired>, Problem>,
    },
    /// The branch is still at [`Attempt::known`], and these clusters say this about it.
    Proofs(BTreeMap<ClusterName, Proof>),
    /// The branch is at this revision, from which the running one descends.
    Older(Revision),
    /// The attempt failed.
    Failed(Problem),
}

/// Does a revision descend from those in an [`Attempt`]? A revision descends from itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lineage {
    /// From the last activated one; true if there is none.
    pub activated: bool,
    /// From one that a person accepted; false if there is none.
    pub accepted: bool,
}

impl Lineage {
    /// For a directory, which has no history.
    pub const NONE: Self = Self { activated: true, accepted: false };
}

/// A revision that may be activated.
#[derive(Debug, Clone)]
pub struct Load {
    /// Its label.
    pub revision: Revision,
    /// The desired state.
    pub desired: Arc<Desired>,
    /// A person accepted its history. This belongs into the log.
    pub by_hand: bool,
}

/// Follows one source of desired state.
#[derive(Debug)]
pub struct Source {
    config: Config,
    rng: ChaCha8Rng,
    next_id: u64,
    /// The current attempt, and when it is dropped.
    under_way: Option<(u64, Instant)>,
    /// Fetch again as soon as the current attempt ends.
    again: bool,
    due: Instant,
    failures: u32,
    /// Why the last attempt failed.
    trouble: Option<Problem>,
    attempted: Option<Revision>,
    /// Why `attempted` may not be loaded.
    refusal: Option<Problem>,
    /// Since when the server shows an older revision than the running one.
    older_since: Option<Instant>,
    /// A peer has another digest for a revision that this node knows.
    contradiction: Option<Problem>,
    contradicted: Option<Instant>,
    loaded: Option<(Revision, Digest)>,
    /// The number of VIPs in `loaded`.
    vips: usize,
    /// The number of nodes in `loaded`.
    nodes: usize,
    activated: Option<Load>,
    /// The last revision whose history a person accepted.
    rewritten_to: Option<Revision>,
    /// The latest loaded revision of each generation, the newest first.
    labels: VecDeque<Load>,
    hints: VecDeque<Revision>,
    /// Histories that a person accepted, here or at a peer, the latest last. One of them may be a mistake.
    accepted: VecDeque<String>,
    pending: Pending,
}

impl Source {
    /// A source that continues from `last`, the last good state on disk.
    pub fn new(config: Config, seed: u64, last: Option<(Revision, &Desired)>, now: Instant) -> Self {
        let vips = last.as_ref().map_or(0, |(_, desired)| desired.vips());
        let nodes = last.as_ref().map_or(0, |(_, desired)| desired.nodes.len());
        let last =
            last.map(|(revision, desired)| Load { revision, desired: Arc::new(desired.clone()), by_hand: false });
        Self {
            config,
            rng: ChaCha8Rng::seed_from_u64(seed),
            next_id: UNASKED + 1,
            under_way: None,
            again: false,
            due: if config.poll.is_some() { now } else { Instant::NEVER },
            failures: 0,
            trouble: None,
            attempted: None,
            refusal: None,
            older_since: None,
            contradiction: None,
            contradicted: None,
            loaded: last.as_ref().map(|last| (last.revision.clone(), last.desired.digest)),
            vips,
            nodes,
            activated: last.clone(),
            rewritten_to: None,
            labels: last.into_iter().collect(),
            hints: VecDeque::new(),
            accepted: VecDeque::new(),
            pending: Pending::default(),
        }
    }

    /// When to call [`Self::poll`] next.
    pub fn next_deadline(&self) -> Instant {
        self.under_way.map_or(self.due, |(_, end)| end)
    }

    /// Drops an attempt that takes too long, and begins one that is due.
    pub fn poll(&mut self, now: Instant) -> Option<Attempt> {
        if let Some((_, end)) = self.under_way {
            if now < end {
                return None;
            }
            let limit = self.config.limit.as_secs();
            self.failed(now, Problem::new(Code::TimedOut, format!("the source did not answer within {limit} s")));
        }
        if now < self.due || self.config.poll.is_none() {
            return None;
        }
        let id = self.next_id;
        self.next_id += 1;
        self.under_way = Some((id, now + self.config.limit));
        self.again = false;
        let at = self.pending.begin(id, self.lacks_newest());
        let is_settled = at.is_none() && !self.may_change_its_mind();
        Some(Attempt {
            id,
            known: self.attempted.as_ref().and_then(Revision::commit).filter(|_| is_settled),
            activated: self.running().and_then(Revision::commit),
            accepted: self.accepted.iter().cloned().collect(),
            at,
            after: self.pending.awaited(),
        })
    }

    /// Can the same commit pass the next time? The files with the trusted keys may change, and a person may have accepted a
    /// rewritten history during the last attempt.
    fn may_change_its_mind(&self) -> bool {
        self.refusal.as_ref().is_some_and(|refusal| match refusal.code {
            Code::NotVerified => true,
            Code::HistoryRewritten | Code::OlderCommit => !self.accepted.is_empty(),
            _ => false,
        })
    }

    /// Takes the result of an attempt. `id` is its number, or [`UNASKED`]. A late answer is ignored.
    pub fn observe(&mut self, now: Instant, id: u64, seen: Seen) -> Option<Load> {
        if id != UNASKED {
            match self.under_way {
                Some((current, _)) if current == id => self.under_way = None,
                _ => return None,
            }
        }
        if let Some(revision) = self.pending.followed(id) {
            return self.follow(now, revision, seen);
        }
        if let Seen::Unchanged | Seen::Proofs(_) | Seen::Revision { .. } = seen {
            self.older_since = None;
        }
        match seen {
            Seen::Failed(problem) => {
                self.failed(now, problem);
                None
            }
            Seen::Older(revision) => {
                self.older(now, revision);
                None
            }
            Seen::Unchanged => {
                self.reached(now);
                None
            }
            Seen::Proofs(proofs) => {
                if let Some(candidate) = &mut self.pending.candidate {
                    candidate.proofs = proofs;
                }
                self.reached(now);
                self.decide()
            }
            Seen::Revision { revision, lineage, parsed } => {
                let load = self.judge(revision, lineage, parsed);
                self.reached(now);
                load
            }
        }
    }

    /// Loads a revision that the peers have loaded. It was decided for the whole cluster, so it need not wait.
    fn follow(&mut self, now: Instant, wanted: Revision, seen: Seen) -> Option<Load> {
        match seen {
            Seen::Revision { revision, lineage: Lineage { activated: true, .. }, parsed: Ok(desired) }
                if revision.commit() == wanted.commit()
                    // The newest revision may have passed during the attempt, and no later poll would load it again.
                    && self.lacks_newest()
                    && (self.may_follow(desired.digest) || self.may_follow(desired.first_digest()))
                    && change::refusal(self.vips, &desired).is_none() =>
            {
                self.reached(now);
                self.pending.is_provisional = false;
                Some(self.accept(Load { revision, desired, by_hand: false }))
            }
            Seen::Failed(problem) if problem.code != Code::BranchMissing => {
                self.pending.peer_has(wanted);
                self.failed(now, problem);
                None
            }
            // Another branch, an older commit, or one that this node may not load: this node goes its own way.
            _ => {
                // An operator who accepted a history waits for the newest commit to be read again.
                self.again |= !self.accepted.is_empty();
                self.reached(now);
                None
            }
        }
    }

    /// A copy of the repository may lag behind the one that had the running revision. If it does not catch up, somebody reset the branch.
    fn older(&mut self, now: Instant, revision: Revision) {
        let runs = self.running().map_or_else(String::new, Revision::short);
        let shown = format!("the server shows {}, which is older than {runs}, which runs", revision.short());
        if now.since(*self.older_since.get_or_insert(now)) < REPLICA_LAG {
            self.failed(now, Problem::new(Code::OlderCommit, shown));
            return;
        }
        self.reached(now);
        let message = format!(
            "{shown}: push the newer commits again, or run `rendezvip reconcile --accept-history {}` on a node to undo them",
            &revision.hex()[..12]
        );
        self.attempted = Some(revision);
        self.refusal = Some(Problem::new(Code::OlderCommit, message));
    }

    /// The source answered: the next attempt is due after the poll interval.
    fn reached(&mut self, now: Instant) {
        self.trouble = None;
        self.failures = 0;
        // A commit that waits costs two fetches, and its poll interval may be that of a webhook.
        let waits = self.waits();
        let poll = |poll: Duration| if waits { poll.min(PROOF_INTERVAL).max(self.shared_poll() * 2) } else { poll };
        self.due = match self.config.poll.map(|it| poll(it).max(self.shared_poll())) {
            None => Instant::NEVER,
            Some(_) if self.again || self.pending.has_question(self.lacks_newest()) => now,
            // Up to a tenth early, so that nodes that started together do not keep fetching together.
            Some(poll) => now + (poll - self.up_to(poll / 10)),
        };
    }

    /// Minimum poll interval of each node in a large cluster. The cluster as a whole still finds a commit within a second,
    /// and the node that finds it tells the others.
    fn shared_poll(&self) -> Duration {
        if self.nodes > MANY_NODES {
            SHARED_POLL * u32::try_from(self.nodes).unwrap_or(u32::MAX)
        } else {
            Duration::ZERO
        }
    }

    fn failed(&mut self, now: Instant, problem: Problem) {
        self.under_way = None;
        self.failures = self.failures.saturating_add(1);
        let most = self.config.poll.unwrap_or(BACKOFF_MOST).max(BACKOFF_MOST);
        let step = BACKOFF_FIRST.saturating_mul(1 << (self.failures - 1).min(16)).min(most);
        self.due = match self.config.poll {
            None => Instant::NEVER,
            Some(_) if self.again => now,
            Some(_) => now + (step - self.up_to(step / 2)),
        };
        self.again = false;
        self.trouble = Some(problem);
    }

    /// A random duration below `most`.
    fn up_to(&mut self, most: Duration) -> Duration {
        Duration::from_micros(self.rng.next_u64() % micros(most).max(1))
    }

    fn judge(&mut self, revision: Revision, lineage: Lineage, parsed: Result<Arc<Desired>, Problem>) -> Option<Load> {
        self.attempted = Some(revision.clone());
        (self.pending.candidate, self.pending.is_asked) = (None, false);
        let by_hand = !lineage.activated;
        if by_hand && !lineage.accepted {
            let runs = self.running().map_or_else(String::new, Revision::short);
            self.refusal = Some(Problem::new(
                Code::HistoryRewritten,
                format!(
                    "{} does not descend from {runs}, which runs: the branch was rewritten; if that was meant, run \
                     `rendezvip reconcile --accept-history {}` on a node",
                    revision.short(),
                    &revision.hex()[..12]
                ),
            ));
            return None;
        }
        let desired = match parsed {
            Ok(desired) => desired,
            Err(problem) => {
                self.refusal = Some(problem);
                return None;
            }
        };
        // The state that an earlier build has stored has only the digest of level 1.
        if let Some(digest) =
            self.other_digest(&revision, desired.digest).filter(|known| *known != desired.first_digest())
        {
            self.refusal = Some(mismatch(&revision, digest, desired.digest, "here"));
            return None;
        }
        if let Some(Diagnostic { code, message, help, .. }) = change::refusal(self.vips, &desired) {
            let help = help.map(|help| format!("; {help}")).unwrap_or_default();
            self.refusal = Some(Problem::new(Code::InvalidManifests, format!("error[{code}]: {message}{help}")));
            return None;
        }
        self.refusal = None;
        self.pending.rollout = desired.cluster.rollout.clone();
        self.consider(Load { revision, desired, by_hand }, BTreeMap::new())
    }

    /// Loads a valid revision, unless it has to wait.
    fn consider(&mut self, load: Load, mut proofs: BTreeMap<ClusterName, Proof>) -> Option<Load> {
        if self.config.poll.is_none() {
            let unreadable = || Proof::Unreadable("this node reads a directory".to_owned());
            proofs.extend(self.pending.rollout.after.iter().map(|cluster| (cluster.clone(), unreadable())));
        }
        let is_loaded =
            !self.pending.is_provisional && self.loaded.as_ref().is_some_and(|(known, _)| *known == load.revision);
        let waiting = rollout::waiting(&load.revision, &self.pending.rollout, self.pending.order.as_ref(), &proofs);
        let Some(waiting) = waiting.filter(|_| !is_loaded) else {
            self.pending.clear();
            return Some(self.accept(load));
        };
        // Without any desired state, the node has no VIPs and knows no peers. It takes the newest one, as others in its place do.
        let has_other = self.loaded.as_ref().is_none_or(|(known, _)| *known != load.revision);
        let first = (has_other && (self.loaded.is_none() || self.pending.is_provisional)).then(|| load.clone());
        self.pending.candidate = Some(Candidate { load, proofs, waiting });
        let load = self.accept(first?);
        self.pending.is_provisional = true;
        Some(load)
    }

    /// Decides anew about the revision that waits.
    fn decide(&mut self) -> Option<Load> {
        let Candidate { load, proofs, .. } = self.pending.candidate.take()?;
        self.consider(load, proofs)
    }

    /// Takes the latest order of an operator.
    pub fn order(&mut self, order: Option<Order>) -> Option<Load> {
        let was_held = self.is_held();
        self.pending.order = order;
        if was_held != self.is_held() {
            // The order decides which revisions of peers count.
            self.hints.clear();
            self.pending.forget_peers();
            self.hold_first_revision();
        }
        self.return_to_running().or_else(|| self.decide())
    }

    fn accept(&mut self, load: Load) -> Load {
        let Load { revision, desired, by_hand } = &load;
        if *by_hand {
            self.rewritten_to = Some(revision.clone());
        }
        self.labels.retain(|known| known.desired.digest != desired.digest);
        self.labels.push_front(load.clone());
        self.labels.truncate(LABELS);
        self.loaded = Some((revision.clone(), desired.digest));
        self.pending.wanted.clear();
        (self.vips, self.nodes) = (desired.vips(), desired.nodes.len());
        // Another commit with the same digest only gives the running generation a newer label.
        if self.running_digest() == Some(desired.digest) {
            self.activate(load.clone());
        }
        load
    }

    /// The digest of a generation that peers call by this name. At level 1 several generations may share a name, so the
    /// revision decides, or else the complete digest.
    fn digest_of(&self, name: Digest, revision: Option<&Revision>) -> Digest {
        let named = self.labels.iter().chain(&self.activated).filter(|known| known.desired.first_digest() == name);
        let best = named.max_by_key(|known| (Some(&known.revision) == revision, known.desired.digest == name));
        best.map_or(name, |known| known.desired.digest)
    }

    /// A known digest of this revision, if none is the same. An earlier build may have saved the running one with its incomplete digest.
    fn other_digest(&self, revision: &Revision, digest: Digest) -> Option<Digest> {
        let loaded = self.loaded.as_ref().map(|(known, digest)| (known, *digest));
        let known = loaded.into_iter().chain(self.running().zip(self.running_digest()));
        let known: Vec<Digest> = known.filter(|(known, _)| *known == revision).map(|(_, known)| known).collect();
        known.first().copied().filter(|_| !known.contains(&digest))
    }

    fn activate(&mut self, load: Load) {
        // An acceptance ends when another revision runs, so that it cannot allow a later rewrite.
        self.accepted.clear();
        // The whole cluster had no other desired state.
        if std::mem::take(&mut self.pending.is_provisional) {
            self.pending.candidate = None;
        }
        self.activated = Some(Load { by_hand: false, ..load });
    }

    /// The view activated the generation `digest`. Returns its label if it is new, for the disk to keep.
    pub fn activated(&mut self, digest: Digest) -> Option<Revision> {
        // The peers have this content from an earlier revision, which this node has not read yet.
        if self.pending.is_provisional && self.pending.is_behind_peers() {
            return None;
        }
        let load = self.labels.iter().find(|known| known.desired.digest == digest)?.clone();
        if self.running() == Some(&load.revision) {
            return None;
        }
        self.activate(load);
        self.running().cloned()
    }

    /// Takes the loaded revisions and digests of all peers. An unknown revision causes one fetch at once, unless it changes no manifest
    /// and the cluster is large. A known one with another digest is reported for as long as a peer has it. If a peer has loaded the
    /// revision that waits here, this node loads it too.
    pub fn peers_name<'a>(
        &mut self,
        now: Instant,
        loaded: impl Iterator<Item = (&'a Revision, Digest)>,
    ) -> Option<Load> {
        let loaded: Vec<(&Revision, Digest)> =
            loaded.map(|(revision, name)| (revision, self.digest_of(name, Some(revision)))).collect();
        let (mut found, mut is_passed) = (None, false);
        for &(revision, digest) in &loaded {
            is_passed |= self.pending.candidate.as_ref().is_some_and(|candidate| {
                let is_news = self.loaded.as_ref().is_none_or(|(_, ours)| *ours != digest);
                candidate.load.revision == *revision || is_news && candidate.load.desired.digest == digest
            });
            match self.other_digest(revision, digest) {
                Some(ours) => found = Some(mismatch(revision, ours, digest, "at a peer")),
                None if self.nodes > MANY_NODES && self.loaded.as_ref().is_some_and(|(_, ours)| *ours == digest) => {}
                None => self.peer_names(now, revision),
            }
        }
        self.contradicted = found.as_ref().map(|_| self.contradicted.unwrap_or(now));
        self.contradiction = found.filter(|_| self.contradicted.is_some_and(|since| now.since(since) >= SETTLED));
        if self.is_held() {
            return self.return_to_running().or_else(|| self.catch_up(now, &loaded));
        }
        is_passed.then(|| self.pass_candidate()).flatten()
    }

    /// Loads the revision that waits, because peers have it.
    fn pass_candidate(&mut self) -> Option<Load> {
        let candidate = self.pending.candidate.take()?;
        self.pending.is_provisional = false;
        Some(self.accept(candidate.load))
    }

    fn peer_names(&mut self, now: Instant, revision: &Revision) {
        let known = self.activated.iter().chain(&self.labels).map(|known| &known.revision);
        if known.chain(&self.attempted).chain(&self.hints).any(|known| known == revision) {
            return;
        }
        self.hints.push_front(revision.clone());
        self.hints.truncate(HINTS);
        if !self.is_held() {
            self.pending.peer_has(revision.clone());
        }
        self.look_now(now);
    }

    /// Fetches at once, as a person asks for it.
    pub fn reconcile(&mut self, now: Instant) {
        self.failures = 0;
        self.look_now(now);
    }

    /// A person, here or at a peer, accepts a rewritten branch whose head is `revision` or descends from it. `revision` is a hash, its first
    /// digits, or a label with either.
    pub fn accept_history(&mut self, now: Instant, revision: &str) -> Result<(), Problem> {
        let (settled, label) = revision.strip_prefix(IN_FORCE).map_or(("", revision), |label| (&revision[..1], label));
        let hash = label.rsplit_once('@').map_or(label, |(_, hash)| hash);
        let hash = hash.strip_prefix("sha1:").unwrap_or(hash).to_ascii_lowercase();
        if !(7..=40).contains(&hash.len()) || !hash.bytes().all(|b| b.is_ascii_hexdigit()) {
            let message = format!("`{revision}` is not a commit: give at least the first 7 digits of its hash");
            return Err(Problem::new(Code::Unsupported, message));
        }
        let accepted = format!("{settled}{hash}");
        self.accepted.retain(|known| *known != accepted);
        self.accepted.push_back(accepted);
        if self.accepted.len() > ACCEPTED {
            self.accepted.pop_front();
        }
        self.reconcile(now);
        Ok(())
    }

    fn look_now(&mut self, now: Instant) {
        if self.under_way.is_some() {
            self.again = true;
        } else if self.config.poll.is_some() {
            self.due = now;
        }
    }

    /// The running revision.
    pub fn running(&self) -> Option<&Revision> {
        self.activated.as_ref().map(|load| &load.revision)
    }

    fn running_digest(&self) -> Option<Digest> {
        self.activated.as_ref().map(|load| load.desired.digest)
    }

    /// The newest revision that may be activated, and its generation.
    pub fn loaded(&self) -> Option<&(Revision, Digest)> {
        self.loaded.as_ref()
    }

    /// The revision to report to peers as loaded. They load what one of them has loaded, so one that has to wait is not among them.
    pub fn reported(&self) -> Option<&Revision> {
        self.loaded.as_ref().map(|(revision, _)| revision).filter(|_| !self.pending.is_provisional)
    }

    /// The clusters that the newest revision follows, and what it waits for.
    pub fn rollout(&self) -> Option<status::rollout::Rollout> {
        self.pending.status()
    }

    /// Whether the newest revision waits for other clusters or for a person.
    pub const fn waits(&self) -> bool {
        self.pending.candidate.is_some()
    }

    /// Whether the newest revision waits or is refused. The peers may run one before it.
    pub const fn lacks_newest(&self) -> bool {
        self.waits() || self.refusal.is_some()
    }

    /// Whether an operator holds new revisions.
    pub const fn is_held(&self) -> bool {
        matches!(self.pending.order, Some(Order::Hold(_)))
    }

    /// The last revision that was seen, valid or not. At first the one on disk.
    pub fn attempted(&self) -> Option<&Revision> {
        self.attempted.as_ref().or_else(|| self.running())
    }

    /// The accepted history to report to peers: the latest that did not run yet, or else the latest that did, as a peer may have missed it.
    pub fn accepted(&self) -> Option<String> {
        let settled = || self.rewritten_to.as_ref().map(|revision| format!("{IN_FORCE}{}", revision.hex()));
        self.accepted.back().cloned().or_else(settled)
    }

    /// Whether this history is already accepted here. `reported` has the form of [`Self::accepted`].
    pub fn accepts(&self, reported: &str) -> bool {
        self.accepted.iter().any(|known| known == reported)
    }

    /// Why the newest revision is refused, or else why the source is unreachable.
    pub fn problem(&self) -> Option<&Problem> {
        self.refused_for().or(self.trouble.as_ref())
    }

    fn refused_for(&self) -> Option<&Problem> {
        self.refusal.as_ref().or(self.contradiction.as_ref())
    }

    /// Ready, Reconciling and Stalled, as new at `wall` (see [`crate::status::condition::carry_over`]).
    pub fn conditions(&self, wall: WallTime) -> Vec<Condition> {
        let runs = match self.running() {
            Some(revision) => format!("{revision} runs"),
            None => "nothing was activated yet".to_owned(),
        };
        let accepted = match &self.rewritten_to {
            Some(revision) if Some(revision) == self.running() => "; its rewritten history was accepted by hand",
            _ => "",
        };
        let ready = match (self.refused_for(), &self.activated) {
            (Some(refusal), _) => (Truth::False, refusal.code.reason(), format!("{runs}; {}", self.refused(refusal))),
            (None, None) => (Truth::False, NOTHING_ACTIVATED, runs.clone()),
            (None, Some(_)) => (Truth::True, "Running", format!("{runs}{accepted}")),
        };
        let reconciling = match (&self.trouble, &self.loaded) {
            (Some(trouble), _) => (Truth::True, trouble.code.reason(), format!("{trouble}; it is tried again")),
            (None, None) if self.refused_for().is_some() => {
                (Truth::False, "Waiting", "for a valid revision".to_owned())
            }
            (None, None) => (Truth::True, "Fetching", "nothing was read from the source yet".to_owned()),
            (None, Some((loaded, digest))) => match self.running_digest() {
                Some(running) if running == *digest => match self.pending.candidate.as_ref().zip(self.rollout()) {
                    Some((candidate, rollout)) => {
                        let waits = rollout.sentence(None).unwrap_or_default();
                        (Truth::False, "RolloutWaits", format!("{runs}; {} {waits}", candidate.load.revision))
                    }
                    None => (Truth::False, "UpToDate", runs),
                },
                _ => (Truth::True, "Activating", format!("{loaded} is loaded; it runs once every member has it")),
            },
        };
        let stalled = match self.refused_for() {
            Some(refusal) => (Truth::True, refusal.code.reason(), self.refused(refusal)),
            None => (Truth::False, "NotStalled", "nothing is refused".to_owned()),
        };
        [(ConditionType::Ready, ready), (ConditionType::Reconciling, reconciling), (ConditionType::Stalled, stalled)]
            .into_iter()
            .map(|(kind, (status, reason, message))| Condition::new(kind, status, reason, message, wall))
            .collect()
    }

    fn refused(&self, refusal: &Problem) -> String {
        match &self.attempted {
            Some(attempted) => format!("{attempted} is refused: {refusal}"),
            None => refusal.to_string(),
        }
    }
}

/// The problem of a revision that declares other nodes, but not this one.
pub fn undeclared(me: &NodeName, revision: &Revision, desired: &Desired) -> Option<Problem> {
    const SHOWN: usize = 5;
    if desired.nodes.contains_key(me) {
        return None;
    }
    let names = some(desired.nodes.keys(), SHOWN);
    let text = format!("{} does not declare this node, {me} (but {names}): it holds nothing", revision.short());
    Some(Problem::new(Code::NotDeclared, text))
}

fn mismatch(revision: &Revision, ours: Digest, theirs: Digest, place: &str) -> Problem {
    Problem::new(
        Code::DigestMismatch,
        format!(
            "{} is known with digest sha256:{}, and now {place} with sha256:{}: give every node the same \
             version of rendezvip and the same `source.git.path`, or push a new commit",
            revision.short(),
            ours.short(),
            theirs.short()
        ),
    )
}

#[cfg(test)]
mod tests;
