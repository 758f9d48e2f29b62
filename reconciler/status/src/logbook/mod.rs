//! Tells what happened since the last commit, as one list of entries with the gravest first. Each
//! entry names an event of VIPs, a host or a commit, and the moves that it caused.

mod change;
mod commits;
mod entry;
mod hosts;
pub mod minor;
mod moves;
mod notes;
mod outages;

pub use change::{Change, Titles, Why};
pub use entry::{Entry, Gravity};
pub use outages::newly_unserved;

use super::history::News;
use super::history::news::{Fact, Rank};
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
    /// The planned owner cannot have its VIPs, for the reason in their `because`.
    Unfit { because: &'a str, by_design: bool },
    /// VIPs return to this planned owner.
    Failback(&'a NodeName),
}

/// The events of one commit.
pub(super) struct Logbook<'a> {
    change: &'a Change<'a>,
    /// Whether a check or a link that used to work has failed. No commit is to blame for that.
    has_host_fault: bool,
    ended_outages: Vec<Entry>,
    hosts: Vec<HostEvent<'a>>,
    moves: Vec<Move<'a>>,
}

impl<'a> Logbook<'a> {
    pub fn new(change: &'a Change<'a>, news: &News) -> Self {
        let gaps = outages::gaps(change);
        Self {
            change,
            has_host_fault: news.has_host_fault,
            ended_outages: outages::ends(change, &gaps),
            hosts: hosts::events(change, &news.abrupt_stops),
            moves: moves::all(change, &gaps),
        }
    }

    /// The entries, the gravest first. Empty if only minor facts have changed. `facts` are those
    /// that only the history has.
    pub fn entries(&self, facts: &[Fact]) -> Vec<Entry> {
        let change = self.change;
        if change.after.is_stopped() {
            return vec![Entry::new(Gravity::Outage, "The cluster is stopped: no VIP is served")];
        }
        let mut findings = notes::findings(change);
        let mut entries = Vec::from_iter(outages::start(change));
        entries.extend_from_slice(&self.ended_outages);
        entries.extend(self.first_report());
        entries.extend(self.causes_and_moves(&mut findings));
        entries.extend(commits::others(change));
        entries.extend(moves::removals(change));
        entries.extend(facts.iter().filter_map(|fact| self.of_history(fact)));
        entries.extend(findings.into_iter().map(|finding| finding.entry));
        entries.extend(self.changed_lists());
        entries.sort_by_key(|entry| entry.gravity);
        entries
    }

    /// A sentence with both owners for each move whose entry has fewer facts.
    pub fn details(&self) -> Vec<String> {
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
                entry.text = format!("{}; {}", commit.text, entry.text);
                is_commit_named = true;
            }
            entries.push(entry);
        }
        if (!is_commit_named || !self.moves_with(Cause::Revision).is_empty())
            && let Some(entry) = self.entry(Cause::Revision)
        {
            entries.insert(0, self.with_its_problem(entry, findings));
        }
        entries.extend(unexplained);
        entries
    }

    /// The entry for a cause and the moves that follow from it. `None` if it has not happened.
    fn entry(&self, cause: Cause<'a>) -> Option<Entry> {
        let mut entry = match cause {
            Cause::Revision => commits::new_revision(self.change)?,
            Cause::Hosts(index) => self.hosts[index].entry(),
            Cause::Unfit { because, by_design: true } => Entry::new(Gravity::Change, because),
            Cause::Unfit { because, by_design: false } => Entry::new(Gravity::Failure, because),
            Cause::Failback(node) => Entry::new(Gravity::Change, format!("Failback to {node}")),
        };
        let moves = self.moves_with(cause);
        if let Some(effect) = moves::effect(self.change, &moves) {
            entry.text += &format!(": {effect}");
            if !self.lacks_departure(cause, &moves) {
                entry.text.extend(moves::interruption(&moves));
            }
            entry.gravity = entry.gravity.min(Gravity::Change);
        }
        if let Cause::Hosts(index) = cause
            && let Some(at) = self.hosts[index].at
        {
            entry.text += &self.change.when(at);
        }
        Some(entry)
    }

    /// Whether hosts left and returned, and the `moves` are only those of the return. An earlier
    /// commit then has the moves that may have interrupted the VIPs.
    fn lacks_departure(&self, cause: Cause<'a>, moves: &[&Move<'a>]) -> bool {
        let Cause::Hosts(index) = cause else { return false };
        let HostEvent { nodes, gives_vips, .. } = &self.hosts[index];
        *gives_vips && !moves.iter().filter_map(|one| one.from).any(|from| nodes.contains(&from))
    }

    fn moves_with(&self, cause: Cause<'a>) -> Vec<&Move<'a>> {
        self.moves.iter().filter(|one| self.cause(one) == Some(cause)).collect()
    }

    /// The event that explains a move.
    fn cause(&self, one: &Move<'a>) -> Option<Cause<'a>> {
        let vip = one.vips[0];
        let of_host = |node: Option<&NodeName>, explains: fn(&HostEvent<'_>) -> bool| {
            let node = node?;
            let index = self.hosts.iter().position(|it| explains(it) && it.nodes.contains(&node));
            index.map(Cause::Hosts)
        };
        if let Some(cause) = of_host(one.from, |event| event.gives_vips && !event.is_lapse) {
            return Some(cause);
        }
        if let Some(lapse) = of_host(one.from, |event| event.gives_vips) {
            let cause =
                of_host(one.to, |event| event.takes_vips && !event.is_lapse).unwrap_or(lapse);
            return Some(cause);
        }
        let of_revision = commits::has_new_manifests(self.change).then_some(Cause::Revision);
        let of_new_owner = of_host(one.to, |event| event.takes_vips);
        let Some(from) = one.from else { return of_revision.or(of_new_owner) };
        let leaves_planned_owner = one.from == vip.planned.as_ref();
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

    /// Adds the gravest finding that new manifests can have caused to the `entry` of their commit.
    fn with_its_problem(&self, entry: Entry, findings: &mut Vec<Finding>) -> Entry {
        let Change { before, after, .. } = self.change;
        let has_lost_node = before.present_members().any(|it| !after.is_alive(&it.node));
        if self.change.is_first() || has_lost_node || self.suspected_commit().is_none() {
            return entry;
        }
        let Some(index) = findings.iter().position(|it| it.may_follow_commit) else { return entry };
        let problem = findings.remove(index).entry;
        Entry::new(problem.gravity.min(entry.gravity), format!("{}; {}", entry.text, problem.text))
    }

    /// The entry of new manifests, unless a host's own fault may explain the report's problems.
    fn suspected_commit(&self) -> Option<Entry> {
        if commits::has_new_manifests(self.change) && !self.has_host_fault {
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
        Some(Entry::new(Gravity::Change, format!("First report: {held} of {vips} held by {nodes}")))
    }

    /// The entry for a fact of the history, unless that of its host has it.
    fn of_history(&self, fact: &Fact) -> Option<Entry> {
        let has_entry = |node| self.hosts.iter().any(|event| event.nodes.contains(&node));
        let gravity = match fact.rank {
            _ if fact.absent.as_ref().is_some_and(has_entry) => return None,
            Rank::Incident => Gravity::Failure,
            Rank::Cause | Rank::SourceBack => Gravity::Change,
            _ => Gravity::Remark,
        };
        Some(Entry::new(gravity, &fact.text))
    }

    fn changed_lists(&self) -> impl Iterator<Item = Entry> {
        let Change { before, after, .. } = self.change;
        let lists = [
            ("Services", before.known_services() != after.known_services()),
            ("The roster", before.roster != after.roster),
            ("Undeclared hosts", before.undeclared != after.undeclared),
        ];
        let changed = lists.into_iter().filter(|(_, differs)| *differs);
        changed.map(|(list, _)| Entry::new(Gravity::Remark, format!("{list} changed")))
    }
}
