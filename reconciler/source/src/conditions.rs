//! Describes the source for operators: its conditions, notes and problems.

use super::Source;
use super::problem::{Code, Problem};
use rendezvip_manifest::desired::Desired;
use rendezvip_status::{Condition, ConditionType, Truth, WallTime};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;

impl Source {
    /// The ways in which the served revision differs from the one that an operator would expect.
    pub fn notes(&self) -> Vec<Note> {
        let notes = [
            self.rollback_note(),
            self.later_commit_note(),
            self.missed_hold_note(),
            self.edit_note(),
            self.former_defaults_note(),
        ];
        notes.into_iter().flatten().collect()
    }

    /// Why the newest revision is refused, or else why the source is unreachable.
    pub fn problem(&self) -> Option<&Problem> {
        self.refused_for().or(self.fetch_error.as_ref())
    }

    fn refused_for(&self) -> Option<&Problem> {
        self.refusal.as_ref().or(self.digest_mismatch.as_ref())
    }

    /// The conditions Ready, Reconciling and Stalled, each with `wall` as its transition time (see
    /// [`rendezvip_status::condition::carry_over`]).
    pub fn conditions(&self, wall: WallTime) -> Vec<Condition> {
        let runs = match self.running() {
            Some(revision) => format!("{revision} runs"),
            None => "nothing was activated yet".to_owned(),
        };
        vec![self.ready(&runs, wall), self.reconciling(&runs, wall), self.stalled(wall)]
    }

    /// The condition Ready. `runs` is the sentence that names the running revision.
    fn ready(&self, runs: &str, wall: WallTime) -> Condition {
        let ready = |status, reason: &str, message: &str| {
            Condition::new(ConditionType::Ready, status, reason, message, wall)
        };
        if let Some(refusal) = self.refused_for() {
            return ready(
                Truth::False,
                refusal.code.reason(),
                &format!("{runs}; {}", self.refused(refusal)),
            );
        }
        let Some(running) = self.running() else {
            return ready(Truth::False, Reason::NothingActivated.as_str(), runs);
        };
        if self.rewritten_to.as_ref() == Some(running) {
            return ready(
                Truth::True,
                "Running",
                &format!("{runs}; its rewritten history was accepted by hand"),
            );
        }
        ready(Truth::True, "Running", runs)
    }

    /// The condition Reconciling. `runs` is the sentence that names the running revision.
    fn reconciling(&self, runs: &str, wall: WallTime) -> Condition {
        let reconciling = |status, reason, message: &str| {
            Condition::new(ConditionType::Reconciling, status, reason, message, wall)
        };
        if let Some(error) = &self.fetch_error {
            return reconciling(
                Truth::True,
                error.code.reason(),
                &format!("{error}; it is tried again"),
            );
        }
        let Some((loaded, digest)) = &self.loaded else {
            if self.refused_for().is_some() {
                return reconciling(Truth::False, "Waiting", "for a valid revision");
            }
            return reconciling(Truth::True, "Fetching", "nothing was read from the source yet");
        };
        if let Some(edit) = self.waiting_edit() {
            let message = format!("{edit} runs once the other nodes have the same files");
            return reconciling(Truth::True, "Activating", &message);
        }
        if self.running_digest() != Some(*digest) {
            return reconciling(
                Truth::True,
                "Activating",
                &format!("{loaded} is loaded; it runs once every member has it"),
            );
        }
        if let Some(undo) = self.undo() {
            return reconciling(Truth::False, "Undone", &undo.sentence());
        }
        if let Some(candidate) = &self.pending.candidate
            && let Some(rollout) = self.rollout()
        {
            let waits = rollout.sentence(None).unwrap_or_default();
            return reconciling(
                Truth::False,
                "RolloutWaits",
                &format!("{runs}; {} {waits}", candidate.load.revision),
            );
        }
        reconciling(Truth::False, "UpToDate", runs)
    }

    fn stalled(&self, wall: WallTime) -> Condition {
        let kind = ConditionType::Stalled;
        match self.refused_for() {
            Some(refusal) => Condition::new(
                kind,
                Truth::True,
                refusal.code.reason(),
                self.refused(refusal),
                wall,
            ),
            None => Condition::new(kind, Truth::False, "NotStalled", "nothing is refused", wall),
        }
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
    let text = format!(
        "{} does not declare this node, {me} (but {names}): it holds nothing",
        revision.short()
    );
    Some(Problem::new(Code::NotDeclared, text))
}

#[cfg(test)]
mod tests {
    use crate::Seen;
    use crate::fixture::{conditions, failed, look, running};

    #[test]
    fn recovered_server_clears_the_problem() {
        let mut source = running();
        look(&mut source, failed());
        assert!(
            conditions(&source)[1]
                .starts_with("Reconciling=True FetchFailed: RV0401: connection refused")
        );
        assert!(conditions(&source)[0].starts_with("Ready=True"), "what runs goes on");
        look(&mut source, Seen::Unchanged);
        assert!(conditions(&source)[1].starts_with("Reconciling=False"));
    }
}
