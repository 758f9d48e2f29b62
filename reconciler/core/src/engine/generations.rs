//! The desired states that this node keeps loaded, and those that it lacks.
//!
//! In: loaded generations, digests that peers report. Out: generations by digest, and digests to fetch. Not here: which
//! revision may be loaded (`source`), which generation is active (`membership`).
//!
//! Nodes call a generation by its digest. A node of level 1 computes an incomplete one for a few desired states, so these are
//! loaded under both names. The level of the cluster decides which name is the newest. The next view adopts that name as it
//! would adopt a commit, and no VIP moves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Engine;
use super::action::Action;
use crate::digest::Digest;
use crate::manifest::desired::Profile;
use crate::membership::list::MemberList;
use crate::membership::protocol::Tuning;
use crate::membership::timing::Timing;
use crate::placement::generation::Generation;
use crate::time::Instant;
use crate::wire::level::Level;

/// Maximum number of missing generations that are fetched because peers have them.
const MAX_FETCHES: usize = 64;

/// The generations that a view may name.
#[derive(Debug, Default)]
pub(super) struct Generations {
    loaded: BTreeMap<Digest, Arc<Generation>>,
    newest: Option<Arc<Generation>>,
    /// Digests that peers have and this node lacks. Each causes a single fetch.
    fetching: BTreeSet<Digest>,
}

impl Generations {
    /// The generation of this digest.
    pub fn get(&self, digest: &Digest) -> Option<&Arc<Generation>> {
        self.loaded.get(digest)
    }

    /// The generation that was loaded last.
    pub const fn newest(&self) -> Option<&Arc<Generation>> {
        self.newest.as_ref()
    }

    fn is_to_fetch(&mut self, digest: Digest) -> bool {
        !self.loaded.contains_key(&digest) && self.fetching.len() < MAX_FETCHES && self.fetching.insert(digest)
    }
}

impl Engine {
    pub(super) fn load(&mut self, now: Instant, generation: Arc<Generation>) {
        let (name, other) = self.names_of(now, &generation);
        // The incomplete digest may be the complete one of a generation that still runs.
        if let Some(other) = other.filter(|other| self.generations.get(other).is_none()) {
            self.load_as(now, other, &generation);
        }
        self.load_as(now, name, &generation);
        let failover = generation.desired.cluster.failover;
        let timing = Timing::new(failover);
        if timing.heartbeat != self.protocol.timing().heartbeat {
            // foca's messages wait for heartbeats, and it cannot change its times.
            self.members = MemberList::new(self.protocol.me(), self.protocol.epoch(), timing.heartbeat);
        }
        self.protocol.set_timing(now, timing);
        let tuning = match failover.profile {
            _ if !failover.adapts => Tuning::Declared,
            // Peers wait 2 % longer than the lease.
            Profile::Default => Tuning::UpTo(failover.patience * 50 / 51),
            Profile::Fast => Tuning::Fast,
        };
        self.protocol.set_tuning(now, tuning);
        self.protocol.set_patience(generation.desired.longest_patience());
        self.set_declared(now, generation.desired.nodes.contains_key(self.protocol.me()));
        // A revision that was skipped is not loaded later.
        self.generations.fetching.clear();
        self.generations.newest = Some(generation);
        self.forbid();
        self.forget_generations();
    }

    /// The name of a generation at the level of the cluster, and its name at other levels if that differs.
    fn names_of(&self, now: Instant, generation: &Generation) -> (Digest, Option<Digest>) {
        match generation.desired.incomplete_digest {
            Some(incomplete) if self.common_level(now) < Level::SECOND => (incomplete, Some(generation.digest())),
            incomplete => (generation.digest(), incomplete),
        }
    }

    fn load_as(&mut self, now: Instant, name: Digest, generation: &Arc<Generation>) {
        self.departure.lag.loaded(now);
        self.protocol.load(name, generation.names());
        self.protocol.set_generation(name, generation.clone());
        self.generations.loaded.insert(name, generation.clone());
    }

    /// Gives the newest generation its other name after the level of the cluster has changed.
    pub(super) fn name_newest(&mut self, now: Instant) {
        let Some(newest) = self.generations.newest() else { return };
        let (name, _) = self.names_of(now, newest);
        if self.protocol.loaded().first() != Some(&name) {
            self.load_as(now, name, &newest.clone());
        }
    }

    /// Finds the VIPs that are not allowed on this host, in the active generation and in the newest one.
    pub(super) fn forbid(&mut self) {
        let generations: Vec<_> = self.generations.newest().into_iter().chain(self.in_force()).cloned().collect();
        self.eligibility.forbid(&self.limits, generations.iter().map(|generation| &**generation));
        self.note_forbidden();
    }

    /// Keeps the generations that a view may name, or has named lately.
    pub(super) fn forget_generations(&mut self) {
        let views = [self.protocol.accepted(), self.protocol.before()];
        let in_use: BTreeSet<Digest> = views.into_iter().flatten().map(|view| view.body().generation).collect();
        let loaded = self.protocol.loaded();
        self.generations.loaded.retain(|digest, _| in_use.contains(digest) || loaded.contains(digest));
    }

    /// A peer's newest generation is missing here, so fetch once, at once.
    pub(super) fn fetch_missing(&mut self, newest: Option<&Digest>, actions: &mut Vec<Action>) {
        if let Some(digest) = newest
            && self.generations.is_to_fetch(*digest)
        {
            actions.push(Action::Fetch(*digest));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::event::{AgentReport, Event};
    use crate::manifest::{SourceFile, load};
    use crate::membership::protocol::{Birth, OnDisk};
    use crate::name::NodeName;

    fn engine() -> Engine {
        let me = NodeName::new("edge-a").unwrap();
        let birth = Birth { me, epoch: 1, on_disk: OnDisk::default(), at: Instant::ZERO, without: Default::default() };
        Engine::new(birth, Timing::default())
    }

    /// Loads a commit with the label and the cluster name of this edition, one second after the one before.
    fn commit(engine: &mut Engine, edition: u64) {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab-{edition}}}\n---\n\
             apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: edge-a}}\nspec: {{address: 10.99.0.10}}\n"
        );
        let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
        let generation = Generation::new(Arc::new(loaded.desired.unwrap()), edition.to_string());
        engine.step(Instant::from_micros(edition * 1_000_000), Event::Loaded(Arc::new(generation)));
    }

    /// Commits arrive faster than views activate them.
    #[test]
    fn node_without_view_forgets_old_commits() {
        let mut engine = engine();
        (0..100).for_each(|edition| commit(&mut engine, edition));
        assert!(engine.generations.loaded.len() < 10, "{}", engine.generations.loaded.len());
    }

    /// The agent reports a revision after it has loaded it. Peers take an old label with a new digest for a fault (RV0403).
    #[test]
    fn record_labels_its_own_digest() {
        let mut engine = engine();
        commit(&mut engine, 1);
        let report = AgentReport { revision: "1".to_owned(), ..AgentReport::default() };
        engine.step(Instant::from_micros(1_500_000), Event::AgentReport(Box::new(report)));
        commit(&mut engine, 2);
        engine.step(Instant::from_micros(2_500_000), Event::Tick);
        let (record, newest) = (engine.protocol.record(), engine.generations.newest().unwrap());
        assert_eq!((&*record.revision, record.generation), ("2", newest.digest()));
    }
}
