//! Tells what happened since the last commit, as one list of entries with the gravest first. Each
//! entry names an event of VIPs, a host or a commit, and the moves that it caused.

mod change;
mod commits;
mod entry;
mod hosts;
mod lists;
pub(crate) mod minor;
mod moves;
mod notes;
mod outages;

pub(crate) use change::{Change, Titles, Why};
pub(crate) use entry::{Entry, Gravity};
pub(crate) use outages::newly_unserved;

use super::history::News;
use super::history::news::{Fact, Rank};
use super::history::recent::Exit;
use hosts::HostEvent;
use moves::Move;
use notes::Finding;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::count;

/// An event that can move VIPs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause<'a> {
    /// Another revision runs.
    Revision,
    /// The event of hosts with this index.
    Hosts(usize),
    /// The fact of the history with this index: a fault that is over.
    Fact(usize),
    /// The planned owner cannot have its VIPs, for the reason in their `because`.
    Unfit { because: &'a str, by_design: bool },
    /// VIPs return to this planned owner.
    Failback(&'a NodeName),
}

/// The events of one commit.
pub(super) struct Logbook<'a> {
    change: &'a Change<'a>,
    news: &'a News,
    ended_outages: Vec<Entry>,
    hosts: Vec<HostEvent<'a>>,
    moves: Vec<Move<'a>>,
}

impl<'a> Logbook<'a> {
    pub(crate) fn new(change: &'a Change<'a>, news: &'a News) -> Self {
        let gaps = outages::gaps(change);
        Self {
            change,
            news,
            ended_outages: outages::ends(change, &gaps),
            hosts: hosts::events(change, &news.abrupt_stops),
            moves: moves::all(change, &gaps),
        }
    }

    /// The entries, the gravest first. Empty if only minor facts have changed.
    pub(crate) fn entries(&self) -> Vec<Entry> {
        let change = self.change;
        if change.after.is_stopped() {
            return vec![Entry::new(Gravity::Outage, "The cluster is stopped: no VIP is served")];
        }
        let mut findings = notes::findings(change);
        let mut entries = Vec::from_iter(outages::start(change, self.commit_to_blame().as_ref()));
        entries.extend_from_slice(&self.ended_outages);
        entries.extend(self.first_report());
        entries.extend(self.causes_and_moves(&mut findings));
        entries.extend(commits::others(change));
        entries.extend(moves::removals(change));
        entries.extend(findings.into_iter().map(|finding| finding.entry));
        entries.extend(lists::entries(change));
        entries.sort_by_key(|entry| entry.gravity);
        entries
    }

    /// A sentence with both owners for each move whose entry has fewer facts.
    pub(crate) fn details(&self) -> Vec<String> {
        let needs_detail = |one: &&Move<'a>| {
            let Some(cause) = self.cause(one) else { return one.is_outage() };
            let is_one_new_vip = one.from.is_none() && one.to.is_some() && one.vips.len() == 1;
            !is_one_new_vip || self.moves_with(cause).len() > 1
        };
        self.moves.iter().filter(needs_detail).map(|one| one.detail(self.change)).collect()
    }

    /// The entries for the revision, for the hosts, and for each other cause of a move.
    fn causes_and_moves(&self, findings: &mut Vec<Finding>) -> Vec<Entry> {
        let mut causes: Vec<Cause<'a>> = (0..self.hosts.len()).map(Cause::Hosts).collect();
        causes.extend((0..self.news.facts.len()).map(Cause::Fact));
        let mut unexplained = Vec::new();
        for one in &self.moves {
            match self.cause(one) {
                None if one.is_outage() => {}
                None => unexplained.push(Entry::new(Gravity::Change, one.detail(self.change))),
                Some(cause) if cause == Cause::Revision || causes.contains(&cause) => {}
                Some(cause) => causes.push(cause),
            }
        }
        let mut entries = Vec::new();
        let mut is_commit_named = false;
        for cause in causes {
            let Some(mut entry) = self.entry(cause) else { continue };
            // The entry of an owner that a commit has made unfit names that commit.
            if let Cause::Unfit { .. } = cause
                && !is_commit_named
                && let Some(commit) = self.suspected_commit()
            {
                entry.follow(&commit);
                is_commit_named = true;
            }
            entries.push(entry);
        }
        let problem = if is_commit_named { None } else { self.problem_of_commit(findings) };
        is_commit_named |= problem.is_some() || self.change.is_first();
        let has_moves = !self.moves_with(Cause::Revision).is_empty();
        let revision =
            if is_commit_named && !has_moves { None } else { self.entry(Cause::Revision) };
        entries.splice(..0, problem.into_iter().chain(revision));
        entries.extend(unexplained);
        entries
    }

    /// The entry for a cause and the moves that follow from it. `None` if it has not happened.
    fn entry(&self, cause: Cause<'a>) -> Option<Entry> {
        let mut entry = match cause {
            Cause::Revision => commits::new_revision(self.change)?,
            Cause::Hosts(index) => self.hosts[index].entry(),
            Cause::Fact(index) => self.of_history(&self.news.facts[index])?,
            Cause::Unfit { because, by_design: true } => Entry::new(Gravity::Change, because),
            Cause::Unfit { because, by_design: false } => Entry::new(Gravity::Failure, because),
            Cause::Failback(node) if self.change.recent.newcomers.contains(node) => {
                Entry::new(Gravity::Change, format!("{node} takes its share"))
            }
            Cause::Failback(node) => Entry::new(Gravity::Change, format!("Failback to {node}")),
        };
        let (at, exit) = match cause {
            Cause::Hosts(index) => (self.hosts[index].at, self.hosts[index].exit),
            Cause::Fact(index) => (Some(self.news.facts[index].at), None),
            _ => (None, None),
        };
        // Hosts that miss each other cannot know which of them the clients reach.
        let moves = if exit == Some(Exit::Cut) { Vec::new() } else { self.moves_with(cause) };
        if let Some(effect) = moves::effect(self.change, &moves) {
            entry.add(&format!(": {effect}"));
            entry.add(&moves::interruption(&moves).unwrap_or_default());
            entry.gravity = entry.gravity.min(Gravity::Change);
        }
        entry.add(&at.map(|at| self.change.when(at)).unwrap_or_default());
        Some(entry)
    }

    fn moves_with(&self, cause: Cause<'a>) -> Vec<&Move<'a>> {
        self.moves.iter().filter(|one| self.cause(one) == Some(cause)).collect()
    }

    /// The event of the former owner that explains a move. The history has the last word: a host
    /// may give a VIP back in order, and die before the next commit.
    fn event_of_former_owner(&self, one: &Move<'a>) -> Option<Cause<'a>> {
        let (from, takeover) = (one.from?, one.takeover());
        let is_of_owner = |event: &HostEvent<'_>| event.gives_vips && event.nodes.contains(&from);
        let mut events = self.hosts.iter().enumerate().filter(|(_, event)| is_of_owner(event));
        let Some(takeover) = takeover else {
            return events.next_back().map(|(index, _)| Cause::Hosts(index));
        };
        if !takeover.is_forced {
            return None;
        }
        let is_origin = |fact: &Fact| fact.origin.is_some() && fact.origin == takeover.origin;
        if let Some(index) = self.news.facts.iter().position(is_origin)
            && self.of_history(&self.news.facts[index]).is_some()
        {
            return Some(Cause::Fact(index));
        }
        let at = takeover.origin.as_ref().map_or(takeover.at, |origin| origin.at);
        let distance = |event: &HostEvent<'_>| {
            event.began.unwrap_or(self.change.after.at).as_millis().abs_diff(at.as_millis())
        };
        events.min_by_key(|(_, event)| distance(event)).map(|(index, _)| Cause::Hosts(index))
    }

    /// The one event that explains a move.
    fn cause(&self, one: &Move<'a>) -> Option<Cause<'a>> {
        let vip = one.vips[0];
        let is_lapse = |index: usize| self.hosts[index].exit == Some(Exit::Lapse);
        let takes = |event: &HostEvent<'_>| {
            event.takes_vips && one.to.is_some_and(|to| event.nodes.contains(&to))
        };
        let of_new_owner = self.hosts.iter().position(takes).map(Cause::Hosts);
        match self.event_of_former_owner(one) {
            // A node may lose its quorum by the fault of a peer, whose return then ends that.
            Some(lapse @ Cause::Hosts(index)) if is_lapse(index) => {
                return of_new_owner.or(Some(lapse));
            }
            None => {}
            cause => return cause,
        }
        let of_revision = commits::has_new_manifests(self.change).then_some(Cause::Revision);
        let Some(from) = one.from else { return of_revision.or(of_new_owner) };
        // The row's `because` explains only the last move.
        let leaves_planned_owner =
            one.from == vip.planned.as_ref() && one.to == vip.actual.as_ref();
        // A failed check that passes again leaves only a wait for the failback. The history still
        // has the cause.
        if leaves_planned_owner
            && vip.by_design
            && (self.change.why)(from, one.to, vip.vip).is_some()
        {
            return None;
        }
        let failback = vip.planned.as_ref().filter(|planned| one.to == Some(*planned));
        match vip.because.as_deref() {
            Some(because) if leaves_planned_owner => {
                Some(Cause::Unfit { because, by_design: vip.by_design })
            }
            _ => of_new_owner.or(of_revision).or(failback.map(Cause::Failback)),
        }
    }

    /// Takes the gravest finding that new manifests can have caused, and names their commit.
    fn problem_of_commit(&self, findings: &mut Vec<Finding>) -> Option<Entry> {
        let commit = self.commit_to_blame()?;
        let mut problem =
            findings.remove(findings.iter().position(|it| it.may_follow_commit)?).entry;
        problem.follow(&commit);
        Some(problem)
    }

    /// Like [`Self::suspected_commit`], unless a node was lost at the same time.
    fn commit_to_blame(&self) -> Option<Entry> {
        let Change { before, after, .. } = self.change;
        let has_lost_node = before.present_members().any(|it| !after.is_alive(&it.node));
        if self.change.is_first() || has_lost_node { None } else { self.suspected_commit() }
    }

    /// The entry of new manifests, unless a host's own fault may explain the report's problems.
    fn suspected_commit(&self) -> Option<Entry> {
        if commits::has_new_manifests(self.change) && !self.news.has_host_fault {
            commits::new_revision(self.change)
        } else {
            None
        }
    }

    fn first_report(&self) -> Option<Entry> {
        if !self.change.is_first() {
            return None;
        }
        let after = self.change.after;
        let held = after.owners().len();
        let vips = count(after.vips.len(), "VIP");
        let nodes = count(after.present_members().count(), "node");
        let mut entry =
            Entry::new(Gravity::Change, format!("First report: {held} of {vips} held by {nodes}"));
        if let Some(revision) = commits::new_revision(self.change) {
            entry.add(&format!("; {}", revision.text));
        }
        Some(entry)
    }

    /// The entry for a fact of the history, unless that of its host has it.
    fn of_history(&self, fact: &Fact) -> Option<Entry> {
        let has_entry = |node| self.hosts.iter().any(|event| event.nodes.contains(&node));
        let gravity = match fact.rank {
            _ if fact.absent.as_ref().is_some_and(has_entry) => return None,
            Rank::Incident => Gravity::PastFailure,
            Rank::Cause | Rank::SourceBack => Gravity::Change,
            _ => Gravity::Remark,
        };
        Some(Entry::new(gravity, &fact.text))
    }
}
