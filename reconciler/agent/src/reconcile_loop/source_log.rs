//! Logs why the newest revision is not loaded, or not with the current defaults. The source is read
//! again and again, so each reason appears once.

use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::former_defaults::Defaults;
use rendezvip_source::Source;
use rendezvip_source::problem::Problem;
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;

/// Maximum number of pools that a line names.
const NAMED_POOLS: usize = 100;

#[derive(Default)]
pub(super) struct SourceLog {
    problem: Option<Problem>,
    waiting: Option<Revision>,
    /// The pools that have the defaults of 0.7.0 in the newest revision.
    with_former_defaults: Option<String>,
}

impl SourceLog {
    pub fn note_problem(&mut self, problem: Option<&Problem>) {
        if let Some(problem) = problem
            && self.problem.as_ref() != Some(problem)
        {
            tracing::warn!(%problem, "cannot load a new revision; the current one stays in effect");
        }
        self.problem = problem.cloned();
    }

    /// Names the pools that keep the defaults of 0.7.0, and later those that have lost them.
    pub fn note_defaults(&mut self, loaded: &Desired) {
        let affected = loaded.affected_pools();
        let pools = some(affected.iter().map(|pool| pool.name), NAMED_POOLS);
        if affected.is_empty() {
            self.with_former_defaults = None;
        } else if loaded.defaults() == Defaults::Current {
            if self.with_former_defaults.take().is_some() {
                tracing::warn!(
                    pools,
                    "all nodes are upgraded; these pools now have one owner each, and a move ends their connections"
                );
            }
        } else if self.with_former_defaults.replace(pools.clone()).as_ref() != Some(&pools) {
            tracing::warn!(
                pools,
                "these pools keep the defaults of 0.7.0 until all nodes run and are upgraded; `rendezvip init --update` lists the choices"
            );
        }
    }

    pub fn note_waiting(&mut self, source: &Source) {
        let rollout = source.rollout();
        let waiting = rollout.as_ref().and_then(|it| Some(it.waiting.as_ref()?.revision.clone()));
        if let Some(revision) = &waiting
            && waiting != self.waiting
        {
            let why = rollout.and_then(|rollout| rollout.sentence(None)).unwrap_or_default();
            tracing::info!(%revision, why, "a new revision waits; the current one stays in effect");
        }
        self.waiting = waiting;
    }
}
