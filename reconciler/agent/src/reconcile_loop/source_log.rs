//! Logs why the newest revision is not loaded. The source is read again and again, so each reason
//! appears once.

use rendezvip_source::Source;
use rendezvip_source::problem::Problem;
use rendezvip_types::revision::Revision;

#[derive(Default)]
pub(super) struct SourceLog {
    problem: Option<Problem>,
    waiting: Option<Revision>,
    pub defaults: crate::release_0_7::DefaultsLog,
}

impl SourceLog {
    pub(crate) fn note_problem(&mut self, problem: Option<&Problem>) {
        if let Some(problem) = problem
            && self.problem.as_ref() != Some(problem)
        {
            tracing::warn!(%problem, "cannot load a new revision; the current one stays in effect");
        }
        self.problem = problem.cloned();
    }

    pub(crate) fn note_waiting(&mut self, source: &Source) {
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
