//! The record in which this node reports its own state to its peers.
//!
//! In: the state of its VIPs, the agent's part of the record, problems of this node. Out: the node's record. Not here:
//! the transport of records (`membership`), the display of peers' records (`report`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use super::event::AgentReport;
use crate::membership::record::{FailoverTime, NodeRecord};
use crate::membership::view::ViewId;
use crate::name::{CheckName, NodeName};
use crate::note::{Note, Reason};
use crate::phrase::some;
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::level::Level;

/// Maximum number of unserved VIPs that a node reports, each with its reason.
const MAX_EXCEPTIONS: usize = 32;

/// Maximum length of the names of the defined checks, in bytes. A record has to fit in a datagram.
const MAX_CHECKS: usize = 4096;

/// How long a node reports that another program removed a VIP from its host.
const REMOVED: Duration = Duration::from_secs(60);

/// The contents of the record besides the state of the VIPs.
#[derive(Debug, Default)]
pub(super) struct RecordParts {
    /// The latest report of the agent.
    pub agent: AgentReport,
    /// The checks in the node's configuration.
    defined_checks: Option<BTreeSet<CheckName>>,
    /// VIPs that another program removed from this host, and until when the node reports that.
    removed: BTreeMap<Vip, Instant>,
    /// The first few VIPs that are not allowed here and have no owner, with the reasons.
    unowned: Vec<(Vip, String)>,
    /// The view and the records from which the unserved VIPs were last determined.
    compared: Option<(ViewId, Vec<Arc<NodeRecord>>)>,
    /// The earliest time at which the record is compiled again. That takes longer than the rest of a step, and is no
    /// reason for a step.
    pub not_before: Instant,
}

impl RecordParts {
    /// The node's configuration defines these checks.
    pub fn define_checks(&mut self, checks: BTreeSet<CheckName>) {
        let length: usize = checks.iter().map(|check| check.as_str().len() + 1).sum();
        self.defined_checks = (length <= MAX_CHECKS).then_some(checks);
    }
}

impl Engine {
    /// Another program removed these VIPs, which this node serves, from usable interfaces.
    pub(super) fn note_removed(&mut self, now: Instant, vips: &[Vip]) {
        // The kernel itself removes addresses from an interface that goes down.
        let links = &self.eligibility.links;
        let is_usable = |vip: &&Vip| self.vips.get(**vip).is_some_and(|it| links.is_usable(&it.attachment.interface));
        self.record.removed.extend(vips.iter().filter(is_usable).map(|vip| (*vip, now + REMOVED)));
    }

    /// Finds the forbidden VIPs to report. Others own most of them, and they may be many, so this happens only after a change.
    pub(super) fn note_forbidden(&mut self) {
        // Without a view nobody knows the owners.
        let has_view = self.protocol.accepted().is_some();
        let forbidden = &self.eligibility.forbidden;
        let unowned = forbidden.iter().filter(|(vip, _)| has_view && self.owner(**vip).is_none());
        self.record.unowned = unowned.take(MAX_EXCEPTIONS).map(|(vip, reason)| (*vip, reason.clone())).collect();
    }

    /// A VIP that no node has served yet, or that its owner reports as unserved, stays so until an owner reports that it started
    /// everything in the view in force. Until then it may pass through several owners, none of which has probed it.
    fn note_unserved(&mut self) {
        let Some(view) = self.protocol.accepted() else { return };
        let records = self.protocol.peers().filter_map(|name| self.protocol.record_of(name));
        let records: Vec<Arc<NodeRecord>> = records.chain([self.protocol.record()]).cloned().collect();
        let is_same = |(by, known): &(ViewId, Vec<Arc<NodeRecord>>)| {
            let is_known = |(one, other): (&Arc<NodeRecord>, &Arc<NodeRecord>)| Arc::ptr_eq(one, other);
            *by == view.id() && known.len() == records.len() && known.iter().zip(&records).all(is_known)
        };
        // Thousands of VIPs may wait for days until a foreign host gives them up.
        if self.record.compared.as_ref().is_some_and(is_same) {
            return;
        }
        let record = |name: &NodeName| {
            if name == self.protocol.me() { Some(self.protocol.record()) } else { self.protocol.record_of(name) }
        };
        // A full list may lack some.
        let excepted =
            |vip: Vip, it: &NodeRecord| it.exceptions.len() == MAX_EXCEPTIONS || it.exceptions.contains_key(&vip);
        let is_served = |vip: Vip| {
            let record = self.owner_in(view, vip).and_then(record);
            record.is_some_and(|it| it.started == Some(view.id()) && !excepted(vip, it))
        };
        let served: BTreeSet<Vip> = self.assignment.unserved.iter().copied().filter(|vip| is_served(*vip)).collect();
        let mut names = self.protocol.peers().chain([self.protocol.me()]);
        let mut reported = Vec::new();
        if !names.all(|name| record(name).is_none_or(|record| record.exceptions.is_empty())) {
            let vips = self.in_force().into_iter().flat_map(|generation| generation.ranking.vips());
            let is_reported =
                |vip: &Vip| self.owner_in(view, *vip).and_then(record).is_some_and(|it| excepted(*vip, it));
            reported.extend(vips.map(|ranked| ranked.vip).filter(is_reported));
        }
        self.record.compared = Some((view.id(), records));
        self.assignment.unserved.retain(|vip| !served.contains(vip));
        self.assignment.unserved.extend(reported);
    }

    /// Compiles the node's record, and passes it to the protocol if it changed.
    pub(super) fn update_record(&mut self, now: Instant) {
        if now < self.record.not_before {
            return;
        }
        self.record.not_before = now + self.protocol.timing().heartbeat / 2;
        let has_second_level = self.level(now) >= Level::SECOND;
        self.protocol.allow_bursts(has_second_level);
        let (time, cause) = self.protocol.failover_time(now);
        self.note_unserved();
        self.record.removed.retain(|_, until| now < *until);
        let view = self.protocol.accepted().filter(|_| self.protocol.is_clean() && self.protocol.is_member());
        let exceptions = self.exceptions();
        // Every served VIP is attached, or the record contains the reason.
        let served = || {
            self.vips.all_attached()
                || self.vips.served().all(|(vip, serving)| serving.attached || exceptions.contains_key(&vip))
        };
        let all =
            self.vips.starting().iter().all(|vip| exceptions.contains_key(vip) || self.is_awaited_elsewhere(*vip));
        let all = all && served();
        let last = self.protocol.record();
        let (agent, newest) = (&self.record.agent, self.generations.newest());
        let record = NodeRecord {
            version: last.version,
            build: agent.build.clone(),
            // The agent's label may be that of the generation before. Without one, peers must not load this generation.
            revision: newest.filter(|_| !agent.revision.is_empty()).map(|it| it.revision.clone()).unwrap_or_default(),
            generation: self.protocol.loaded().first().copied().unwrap_or_default(),
            attempted: agent.attempted.clone(),
            macs: self.eligibility.links.macs(),
            can_push: agent.can_push,
            accepted_history: agent.accepted_history.clone(),
            // During a change the previous report stays, because `actual` refers to the view that it names.
            started: view.filter(|_| all).map(|view| view.id()),
            exceptions,
            contradicted: self.contradicted(),
            notes: self.notes(now),
            // The record must change with the level, so that peers get these checks once they can.
            defined_checks: self.record.defined_checks.clone().filter(|_| has_second_level),
            failover: has_second_level.then(|| FailoverTime::new(time, cause)),
            tie: self.tie_record(now).filter(|_| has_second_level),
        };
        if record != **last {
            self.protocol.set_record(NodeRecord { version: last.version + 1, ..record });
        }
    }

    /// VIPs that this node owns but does not serve, and some that no node can serve, with the reasons.
    fn exceptions(&self) -> BTreeMap<Vip, String> {
        // Thousands of VIPs wait for their probes at a start, usually none of them for one of these reasons.
        let has_reasons = self.announcer.foreigners().next().is_some() || !self.eligibility.forbidden.is_empty();
        let waiting = self.vips.starting().iter().take_while(|_| has_reasons).filter_map(|vip| {
            let foreign = self.announcer.foreign(*vip).map(|it| format!("{} claims it on {}", it.mac, it.iface));
            Some((*vip, foreign.or_else(|| self.eligibility.forbidden.get(vip).cloned())?))
        });
        let refused = self.vips.refused().into_iter().map(|(vip, refusal)| (vip, refusal.reason.clone()));
        // VIPs of other owners are not this node's to report, and a full list says that it serves nothing of its own.
        let (own, unowned): (Vec<_>, Vec<_>) = waiting
            .chain(refused)
            .filter(|(vip, _)| self.owner(*vip).is_none_or(|owner| owner == self.protocol.me()))
            .partition(|(vip, _)| self.owner(*vip).is_some());
        let mut exceptions: BTreeMap<Vip, String> = own.into_iter().take(MAX_EXCEPTIONS).collect();
        let room = (MAX_EXCEPTIONS - 1).saturating_sub(exceptions.len());
        exceptions.extend(unowned.into_iter().chain(self.record.unowned.iter().cloned()).take(room));
        exceptions
    }

    /// Problems of this node, the most important first.
    fn notes(&self, now: Instant) -> Vec<Note> {
        let drained = || Note::new(Reason::Drained, "drained by hand: it takes no VIP until `rendezvip resume`");
        let mut notes = self.record.agent.notes.clone();
        notes.extend(self.departure.drained.then(drained));
        notes.extend(self.departure.lag.note());
        notes.extend(self.cable.notes());
        notes.extend(self.note_of_paths(now));
        notes.extend(self.note_of_gateway());
        notes.extend(self.note_of_removed());
        notes.extend(self.claims.note_of_kept());
        notes.extend(self.eligibility.note_of_shortened());
        notes.extend(self.eligibility.note_of_withheld(&self.vips));
        notes.sort();
        notes
    }

    /// VIPs that another program removed lately.
    fn note_of_removed(&self) -> Option<Note> {
        let removed = &self.record.removed;
        let message = || format!("removed from outside, and put back: {}", some(removed.keys(), 3));
        (!removed.is_empty()).then(|| Note::new(Reason::RemovedFromOutside, message()))
    }
}
