//! Describes the roster and its obstacles for the status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::kubernetes::role::RosterState;
use rendezvip_engine::report::Report;
use rendezvip_membership::roster::Roster;
use rendezvip_membership::roster::decision::Obstacle;
use rendezvip_membership::roster::demand::{needed_by, temporary_addresses};
use rendezvip_membership::roster::facts::Facts;
use rendezvip_membership::roster::seating::{NoSeat, why_no_seat, without_seat};
use rendezvip_membership::roster::speakers::speaks_without_seat;
use rendezvip_source::Source;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_status::finding::Finding;
use rendezvip_status::roster::RosterStatus;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Shorter obstacles are part of a normal start or change.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct Verdict {
    status: Option<Arc<RosterStatus>>,
    /// Why this node has no seat.
    no_seat: Option<Problem>,
    speaks_without_seat: bool,
    may_be_stale: bool,
    /// The seats whose Nodes are gone or not ready.
    off: BTreeSet<NodeName>,
    /// The Nodes that should have a seat and have none, each with the reason.
    without_seat: BTreeMap<String, String>,
    /// The only addresses for which this node is ready, if its seat is temporary.
    temporary_addresses: Option<BTreeSet<Vip>>,
    obstructed_since: Option<Instant>,
    /// The obstacle, once it has lasted.
    obstacle: Option<Obstacle>,
}

impl Verdict {
    pub(super) fn set_obstacle(&mut self, now: Instant, obstacle: Option<Obstacle>) {
        let Some(obstacle) = obstacle else {
            self.obstructed_since = None;
            self.obstacle = None;
            return;
        };
        let since = *self.obstructed_since.get_or_insert(now);
        if now >= since + PATIENCE && self.obstacle.as_ref() != Some(&obstacle) {
            tracing::warn!(reason = %obstacle, "the roster does not follow the Nodes");
            self.obstacle = Some(obstacle);
        }
    }

    /// Notes whether a quorum elsewhere may run later pools. A pair has none without this node.
    pub(super) fn note_source(
        &mut self,
        report: &Report,
        source: &Source,
        roster: Option<&Arc<Roster>>,
    ) {
        self.may_be_stale = match roster.and_then(|roster| roster.running.as_ref()) {
            Some(running) => {
                matches!(self.obstacle, Some(Obstacle::ApiServer(_)))
                    || !source
                        .recently_loaded()
                        .any(|it| it.desired.digest == running.desired.digest)
            }
            None if report.attendance.voters.len() == 2 && report.tie.is_none() => false,
            None => source.problem().is_some(),
        };
    }

    pub(super) fn describe(&mut self, facts: &Facts) {
        self.speaks_without_seat = facts.newest.has_roster() && speaks_without_seat(facts);
        self.no_seat = None;
        self.status = None;
        self.off = facts.seats_that_seem_off();
        self.temporary_addresses = temporary_addresses(facts, &facts.me);
        self.without_seat.clear();
        let Some(roster) = facts.roster_in_use() else { return };
        let me = &facts.me;
        if facts.newest.has_roster() && !roster.seats.contains_key(me) {
            let mut message = format!("{me} has no seat in the roster");
            if !facts.machines.is_empty() {
                message += &format!(": {}", why_no_seat(facts, &roster.seats, me));
            }
            self.no_seat = Some(Problem::new(Code::NotDeclared, message));
        }
        let reasons = without_seat(facts, &roster.seats);
        for (name, reason) in reasons.iter().filter(|(_, reason)| **reason != NoSeat::NotNeeded) {
            self.without_seat.insert(name.to_string(), reason.to_string());
        }
        let reasons = reasons.into_iter();
        self.status = Some(Arc::new(RosterStatus {
            serial: roster.serial,
            seats: roster.seats.clone(),
            needed_by: needed_by(facts, &roster.seats),
            without_seat: reasons.map(|(name, reason)| (name, reason.to_string())).collect(),
            changes: roster.changes.clone(),
        }));
    }

    pub(crate) fn status(&self) -> Option<Arc<RosterStatus>> {
        self.status.clone()
    }

    pub(crate) fn for_services(&self) -> RosterState {
        let has_seat = self.status.is_some() && self.no_seat.is_none();
        // Without the API server's list of Nodes, nobody can tell whose turn it is.
        let speaks = has_seat
            || self.speaks_without_seat
            || (self.status.is_none() && matches!(self.obstacle, Some(Obstacle::ApiServer(_))));
        RosterState {
            obstacle: if speaks { self.obstacle.as_ref().map(ToString::to_string) } else { None },
            may_be_stale: self.may_be_stale,
            off: self.off.clone(),
            without_seat: self.without_seat.clone(),
            temporary_addresses: self.temporary_addresses.clone(),
        }
    }

    pub(crate) fn note(&self) -> Option<Note> {
        Some(Note::new(Reason::RosterStuck, self.obstacle.as_ref()?.to_string()))
    }

    /// The ways in which the roster keeps this node from serving its manifests.
    pub(crate) fn findings(&self, has_lease: bool) -> Vec<Finding> {
        let mut findings = Vec::new();
        let is_serving = has_lease && self.status.is_some();
        if !is_serving && let Some(note) = self.note() {
            findings.push(note.into());
        }
        if let Some(problem) = &self.no_seat {
            findings.push(Finding::new(Reason::NotDeclared, problem.to_string()));
        }
        findings
    }
}
