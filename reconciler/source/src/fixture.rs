//! Helpers for tests that take a source through attempts. The manifests differ only in their
//! digests; `samples` has real ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::problem::{Code, Problem};
use super::{Config, Lineage, Load, Seen, Source};
use rendezvip_manifest::desired::{Cluster, Desired, Failover, PlacementMode};
use rendezvip_status::{Condition, WallTime};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::{CommitHash, Revision};
use rendezvip_types::time::Instant;

pub(crate) const POLL: Duration = Duration::from_secs(15);

pub(crate) fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

pub(crate) fn commit(n: u8) -> Revision {
    Revision::git("main", CommitHash([n; 20]))
}

pub(crate) fn desired(content: &str) -> Arc<Desired> {
    let failover = Failover::default();
    let name = ClusterName::new("lab").unwrap();
    let cluster = Cluster {
        name,
        placement: PlacementMode::Balanced,
        failover,
        tie_breaker: Default::default(),
        nodes_from: None,
        status_layout: Default::default(),
        borders: Default::default(),
        allow_empty: false,
        rollout: Default::default(),
    };
    let digest = Digest::of(content.as_bytes());
    Arc::new(Desired {
        cluster,
        nodes: BTreeMap::new(),
        pools: BTreeMap::new(),
        digest,
        readings: Default::default(),
    })
}

pub(crate) fn good(n: u8, content: &str) -> Seen {
    Seen::Revision { revision: commit(n), lineage: Lineage::NONE, parsed: Ok(desired(content)) }
}

pub(crate) fn rewritten(n: u8, accepted: bool) -> Seen {
    let lineage = Lineage { activated: false, accepted };
    Seen::Revision { revision: commit(n), lineage, parsed: Ok(desired("rewritten")) }
}

pub(crate) fn failed() -> Seen {
    Seen::Failed(Problem::new(Code::FetchFailed, "connection refused"))
}

/// A source that runs commit 1.
pub(crate) fn running() -> Source {
    let mut source = Source::new(Config::git(POLL), 7, None, at(0));
    let attempt = source.poll(at(0)).unwrap();
    assert!(source.observe(at(0), attempt.id, good(1, "one")).is_some());
    assert_eq!(source.activated(Digest::of(b"one")), Some(commit(1)));
    source
}

/// Makes the next attempt, with this result.
pub(crate) fn look(source: &mut Source, seen: Seen) -> Option<Load> {
    let now = source.next_deadline();
    let attempt = source.poll(now).expect("due");
    source.observe(now, attempt.id, seen)
}

pub(crate) fn conditions(source: &Source) -> Vec<String> {
    let line = |c: &Condition| format!("{:?}={} {}: {}", c.kind, c.status, c.reason, c.message);
    source.conditions(WallTime::default()).iter().map(line).collect()
}

/// A valid commit that follows `staging`.
pub(crate) fn careful(n: u8, content: &str) -> Seen {
    let mut desired = Desired::clone(&desired(content));
    desired.cluster.rollout.after = vec![ClusterName::new("staging").unwrap()];
    Seen::Revision { revision: commit(n), lineage: Lineage::NONE, parsed: Ok(Arc::new(desired)) }
}

pub(crate) fn waits(source: &Source) -> Option<String> {
    source.rollout()?.sentence(None)
}
