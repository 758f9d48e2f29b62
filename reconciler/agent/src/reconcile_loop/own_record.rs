//! Gives the engine the part of this node's record that it cannot know itself. Peers receive the
//! record with the heartbeats.

use std::sync::Arc;

use super::ports::Ports;
use super::roster::Verdict;
use super::services::Services;
use super::status_branch::StatusBranch;
use crate::auditor::Auditor;
use crate::host::surroundings::ruleset::RulesetWatch;
use crate::programs::failed_checks::FailedChecks;
use crate::programs::failed_hooks::FailedHooks;
use crate::programs::hooks::HookRun;
use crate::source::new_addresses;
use crate::system::clock;
use rendezvip_engine::event::{AgentReport, Event};
use rendezvip_engine::report::Report;
use rendezvip_placement::generation::Generation;
use rendezvip_source::Source;
use rendezvip_types::name::CheckName;
use rendezvip_types::note::Note;
use rendezvip_types::phrase::shorten;
use rendezvip_types::revision::Revision;

pub(super) struct OwnRecord {
    ports: Arc<Ports>,
    /// The record as last sent to the engine.
    sent: AgentReport,
    host_notes: Vec<Note>,
    failed_hooks: FailedHooks,
    failed_checks: FailedChecks,
    /// The generation in force and the newest one. Their pools give checks their labels.
    generations: [Option<Arc<Generation>>; 2],
    waiting_note: Option<Note>,
    ruleset_watch: RulesetWatch,
}

impl OwnRecord {
    pub(crate) fn new(ports: Arc<Ports>, failed_checks: FailedChecks) -> Self {
        Self {
            ports,
            sent: AgentReport::default(),
            host_notes: Vec::new(),
            failed_hooks: FailedHooks::default(),
            failed_checks,
            generations: [None, None],
            waiting_note: None,
            ruleset_watch: RulesetWatch::default(),
        }
    }

    pub(crate) fn set_host_notes(&mut self, notes: Vec<Note>) {
        self.host_notes = notes;
    }

    pub(crate) fn hook_ran(&mut self, run: &HookRun) {
        self.failed_hooks.update(run);
    }

    pub(crate) fn observe(&mut self, report: &Report) {
        self.waiting_note = report.waiting_note();
        self.generations = [report.generation.clone(), report.newest.clone()];
    }

    /// A check as messages name it. `None` if no pool requires the check.
    pub(crate) fn check_label(&self, check: &CheckName) -> Option<String> {
        let mut pools = self.generations.iter().flatten().flat_map(|it| it.desired.pools.values());
        Some(pools.find(|pool| pool.health.contains(check))?.check_label(check))
    }

    /// Sends the record if it has changed.
    pub(crate) fn update(
        &mut self,
        source: &Source,
        services: &Services,
        roster: &Verdict,
        auditor: &Auditor,
        branch: &StatusBranch,
    ) {
        let now = clock::now();
        let mut notes = Vec::new();
        notes.extend(self.waiting_note.clone());
        notes.extend(source.notes());
        notes.extend(source.problem().map(|problem| problem.note()));
        notes.extend(self.host_notes.iter().cloned());
        notes.extend(source.renumbering().and_then(|it| new_addresses::note(&self.ports.me, &it)));
        notes.extend(self.ports.shared.audit.ledger().notes());
        notes.extend(self.failed_hooks.note());
        notes.extend(self.ports.shared.unit_notes());
        notes.extend(self.failed_checks.notes(|check| self.check_label(check)));
        notes.extend(services.notes());
        notes.extend(roster.note());
        notes.extend(auditor.note());
        notes.extend(self.ruleset_watch.note(now));
        notes.extend(branch.note(now));
        let record = AgentReport {
            build: env!("CARGO_PKG_VERSION").to_owned(),
            revision: label(source.reported()),
            attempted: label(source.announced_attempt()),
            notes: notes
                .into_iter()
                .map(|note| Note { message: shorten(note.message), ..note })
                .collect(),
            can_push: branch.can_push(now),
            accepted_history: source.accepted().unwrap_or_default(),
        };
        if record != self.sent {
            self.sent = record.clone();
            self.ports.inlet.put(Event::AgentReport(Box::new(record)));
        }
    }
}

fn label(revision: Option<&Revision>) -> String {
    revision.map(ToString::to_string).unwrap_or_default()
}
