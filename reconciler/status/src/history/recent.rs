//! Finds the takeovers, absences and commits that a status commit adds to the history. A status
//! shows only the present, so the log needs them for lengths, and for events that are already over.

use std::collections::{BTreeMap, BTreeSet};

use super::files::{FOLDER, parse};
use super::incident::{Incident, Line, incidents};
use super::journal::Journal;
use super::record::{End, Kind, Record};
use super::vip_list::VipList;
use crate::WallTime;
use crate::files::Files;
use rendezvip_types::name::NodeName;

/// A node may notice a lost link a moment before its peers miss it.
const LEAD_MS: u64 = 5_000;

/// The event that an incident begins with.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub at: WallTime,
    pub node: Option<NodeName>,
}

impl Origin {
    pub(crate) fn of(record: &Record) -> Self {
        Self { at: record.at, node: record.node.clone() }
    }
}

/// The start of VIPs on a node.
pub(crate) struct Takeover {
    pub at: WallTime,
    /// The former owner, if the node knows it.
    pub from: Option<NodeName>,
    pub to: NodeName,
    pub vips: VipList,
    /// The cause, if the history has a record of it.
    pub origin: Option<Origin>,
    /// Whether an event of the former owner has caused the move, and no commit or failback.
    pub is_forced: bool,
    /// An upper bound of the time without an answer, if the node has measured one.
    pub unanswered_ms: Option<u64>,
    /// Whether the former owner accepted traffic throughout.
    pub is_lossless: bool,
    /// Whether the previous files lack the record.
    pub is_new: bool,
}

/// The way in which a node left the cluster. Later variants are the node's own, better account.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exit {
    Stop,
    /// Nodes without a quorum missed the node, so they cannot tell whose fault that was.
    Silence,
    Death,
    /// The node kept serving, and missed its peers too.
    Cut,
    Lapse,
    LostLink,
}

/// A time in which a node was no member.
pub(crate) struct Absence {
    pub node: NodeName,
    pub began: WallTime,
    /// `None` if no record has the node's return yet.
    pub ended: Option<WallTime>,
    pub exit: Exit,
    /// Whether the previous files have no record of the absence.
    pub is_new: bool,
}

/// A drain whose start and end are both new.
pub(crate) struct Drain {
    pub node: NodeName,
    pub began: WallTime,
    pub lasted_ms: u64,
}

/// The history of the last days, oldest first.
#[derive(Default)]
pub(crate) struct Recent {
    pub takeovers: Vec<Takeover>,
    pub absences: Vec<Absence>,
    pub drains: Vec<Drain>,
    pub reboots: Vec<(NodeName, WallTime)>,
    /// The nodes that have joined, and have never left or given a VIP away.
    pub newcomers: BTreeSet<NodeName>,
    /// The new records of commits that ran, were refused or were undone.
    pub commits: Vec<Record>,
}

impl Recent {
    /// Compares the files of a commit with those of its parent.
    pub(crate) fn of(previous: &Files, files: &Files) -> Self {
        // The first report tells the present, however long the history is.
        if previous.is_empty() {
            return Self::default();
        }
        let all_days = || files.keys().filter(|path| path.starts_with(FOLDER));
        let changed = all_days().filter(|path| previous.get(*path) != files.get(*path));
        let days: BTreeSet<&String> = all_days().rev().take(2).chain(changed).collect();
        let [before, after] =
            [previous, files].map(|files| parse(days.iter().filter_map(|day| files.get(*day))));
        let known: BTreeSet<_> = before.records().map(|(log, number, _)| (log, number)).collect();
        let mut new: Vec<&Record> = after
            .records()
            .filter(|(log, number, _)| !known.contains(&(*log, *number)))
            .map(|(_, _, record)| record)
            .filter(|record| !before.has(&record.kind, &record.key))
            .collect();
        new.sort_by_key(|record| record.at);

        let incidents = incidents(&after);
        let mut lines: Vec<&Line<'_>> = incidents.iter().flat_map(|it| &it.lines).collect();
        lines.sort_by_key(|line| line.record.at);
        let reboots = lines.iter().map(|line| line.record).filter(|it| it.kind == Kind::Rebooted);
        let commits = new.iter().filter(|it| {
            matches!(it.kind, Kind::Activated | Kind::Refused | Kind::Held)
                && !it.revision.is_empty()
        });
        Self {
            newcomers: newcomers(&lines),
            takeovers: takeovers(&after, &incidents, &new),
            absences: absences(&lines, &before),
            drains: lines.iter().filter_map(|line| drain(line, &new)).collect(),
            reboots: reboots.filter_map(|it| Some((it.node.clone()?, it.at))).collect(),
            commits: commits.map(|record| Record::clone(record)).collect(),
        }
    }
}

fn newcomers(lines: &[&Line<'_>]) -> BTreeSet<NodeName> {
    let joins = lines.iter().filter(|line| line.record.kind == Kind::Joined);
    let mut nodes: BTreeSet<NodeName> = joins.filter_map(|it| it.record.node.clone()).collect();
    for Line { record, began, .. } in lines {
        for known in record.from.iter().chain(began.and_then(|it| it.node.as_ref())) {
            nodes.remove(known);
        }
    }
    nodes
}

fn takeovers(journal: &Journal, incidents: &[Incident<'_>], new: &[&Record]) -> Vec<Takeover> {
    // A line combines several records, and knows their outage better than each of them.
    let mut lines: BTreeMap<*const VipList, (&Incident<'_>, &Line<'_>)> = BTreeMap::new();
    for incident in incidents {
        for line in &incident.lines {
            lines.extend(line.lists().map(|list| (std::ptr::from_ref(list), (incident, line))));
        }
    }
    let new: BTreeSet<*const Record> = new.iter().map(|it| std::ptr::from_ref(*it)).collect();
    let takeover = |record: &Record| {
        let (incident, line) = lines.get(&std::ptr::from_ref(&record.vips))?;
        Some(Takeover {
            at: record.at,
            from: record.from.clone(),
            to: record.node.clone()?,
            vips: record.vips.clone(),
            origin: incident.root().map(Origin::of),
            is_forced: record.is_caused_by_former_owner(),
            unanswered_ms: line.unanswered_ms.map(u64::from),
            is_new: new.contains(&std::ptr::from_ref(record)),
            is_lossless: line.is_lossless(),
        })
    };
    let moves = journal.newest().filter(|record| record.kind == Kind::Moved);
    let mut takeovers: Vec<Takeover> = moves.filter_map(takeover).collect();
    takeovers.reverse();
    takeovers
}

/// The absences in the `lines` of all incidents. `before` has the records of the previous commit.
fn absences(lines: &[&Line<'_>], before: &Journal) -> Vec<Absence> {
    let mut absences: Vec<Absence> = Vec::new();
    // The index of each incarnation's end, and that of each node's latest one.
    let mut by_incarnation: BTreeMap<&str, usize> = BTreeMap::new();
    let mut latest: BTreeMap<&NodeName, usize> = BTreeMap::new();
    let mut lost_links: BTreeMap<&str, WallTime> = BTreeMap::new();
    let mut continued: BTreeSet<&str> = BTreeSet::new();
    for Line { record, .. } in lines {
        let Some(node) = &record.node else { continue };
        let exit = match record.kind {
            Kind::Left => Exit::Stop,
            Kind::Died if record.end() == End::Unreachable => Exit::Silence,
            Kind::Died => Exit::Death,
            Kind::Lapsed => Exit::Lapse,
            Kind::InterfaceDown => {
                lost_links.insert(&record.cause, record.at);
                continue;
            }
            Kind::Continued => {
                continued.insert(&record.key);
                continue;
            }
            Kind::Joined => {
                if let Some(index) = latest.remove(node) {
                    absences[index].ended = Some(record.at);
                }
                continue;
            }
            _ => continue,
        };
        let index = *by_incarnation.entry(&record.key).or_insert(absences.len());
        if let Some(known) = absences.get_mut(index) {
            known.exit = known.exit.max(exit);
            continue;
        }
        latest.insert(node, index);
        let ends = [Kind::Left, Kind::Died, Kind::Lapsed];
        let is_new = !ends.iter().any(|kind| before.has(kind, &record.key));
        absences.push(Absence { node: node.clone(), began: record.at, ended: None, exit, is_new });
    }
    for index in continued.iter().filter_map(|incarnation| by_incarnation.get(incarnation)) {
        if absences[*index].exit == Exit::Silence {
            absences[*index].exit = Exit::Cut;
        }
    }
    for (incarnation, at) in lost_links {
        if let Some(absence) = by_incarnation.get(incarnation).map(|index| &mut absences[*index])
            && at.as_millis().abs_diff(absence.began.as_millis()) <= LEAD_MS
        {
            absence.exit = Exit::LostLink;
        }
    }
    absences
}

fn drain(line: &Line<'_>, new: &[&Record]) -> Option<Drain> {
    let began = line.began.filter(|began| began.kind == Kind::Drained)?;
    new.iter().find(|record| std::ptr::eq(**record, began))?;
    Some(Drain { node: began.node.clone()?, began: began.at, lasted_ms: line.lasted_ms? })
}
