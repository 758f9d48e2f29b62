//! The timeline: the records of a journal as events in one order, each a line for people and an object for programs.
//!
//! In: a [`Journal`], a [`Filter`]. Out: a [`Timeline`]. Its JSON is the output of `rendezvip history --format json`, so the
//! field names are an interface. Not here: which events belong together ([`super::incident`]), the arguments of the command
//! (`cli`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::filter::Filter;
use super::incident::{Incident, Line, incidents};
use super::journal::Journal;
use super::record::{End, Kind, Level, Record};
use super::vip_list::VipList;
use crate::duration::roughly;
use crate::name::{NodeName, PoolName};
use crate::revision::Revision;
use crate::status::{AddressBook, WallTime};
use crate::vip::Vip;

/// Something that happened, for people and programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When.
    pub time: WallTime,
    /// Its kind.
    pub kind: Kind,
    /// Whether somebody may have to act.
    pub level: Level,
    /// The same for all events with one cause.
    pub incident: String,
    /// The node that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// The event in words.
    pub message: String,
    /// Its cause in words.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The label of a revision.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// The pool of the VIPs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolName>,
    /// The number of VIPs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
    /// The VIPs in order, or the first of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vips: Vec<Vip>,
    /// The former owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<NodeName>,
    /// The new owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<NodeName>,
    /// For at most so long nobody answered, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unanswered_ms: Option<u32>,
    /// Duration of the state that this event ends, such as a drain or a failed check, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lasted_ms: Option<u64>,
}

/// The events that pass a filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The time of the answer.
    pub time: WallTime,
    /// The node that answers; `None` for a clone of the repository.
    pub node: Option<NodeName>,
    /// The number of earlier events that the limit left out.
    pub omitted: usize,
    /// Oldest first.
    pub events: Vec<Event>,
    /// The names of the VIPs, and the texts about the pools, of these events.
    #[serde(flatten)]
    pub book: AddressBook,
}

/// `10.0.0.1 (shop.example.com) of web`, `3 VIPs of web (10.0.0.1 shop.example.com and 2 more)`.
fn vips_in_words(line: &Line<'_>, book: &AddressBook) -> String {
    let pool = line.record.pool.as_ref().map_or_else(String::new, |pool| format!(" of {pool}"));
    match (line.lists().filter_map(VipList::first).min(), line.count()) {
        (None, _) => format!("no VIP{pool}"),
        (Some(vip), 1) => format!("{}{pool}", book.name(vip)),
        (Some(first), count) => {
            let name = book.first_name(first).map_or_else(String::new, |name| format!(" {name}"));
            format!("{count} VIPs{pool} ({first}{name} and {} more)", count - 1)
        }
    }
}

/// A duration that was rounded up to milliseconds.
fn at_most(millis: u32) -> String {
    if millis < 10_000 { format!("{millis} ms") } else { roughly(millis.into()) }
}

/// The outage of a move, as clients saw it.
fn outage(line: &Line<'_>) -> Option<String> {
    match (line.router, line.unanswered_ms.map(at_most)) {
        (None, time) => Some(format!("nobody answered for at most {}", time?)),
        (Some(router), Some(time)) => Some(format!("clients behind {router} had no answer for at most {time}")),
        (Some(router), None) => Some(format!("the router {router} did not follow")),
    }
}

/// The event as a sentence without a full stop. `says_why` is set if no other event of the incident names the cause.
fn words(line: &Line<'_>, says_why: bool, book: &AddressBook) -> String {
    let Record { kind, node, from, revision, reason, .. } = line.record;
    let name = node.as_ref().map_or("a node", NodeName::as_str);
    let vips = || vips_in_words(line, book);
    let revision = || revision.parse::<Revision>().map_or_else(|_| revision.clone(), |revision| revision.short());
    let why = || if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let after = || line.lasted_ms.map_or_else(String::new, |millis| format!(", after {}", roughly(millis)));
    match kind {
        Kind::Died if line.record.end() == End::LostLease => format!("{name} lost its lease{}", why()),
        Kind::Died => format!("{name} died{}", why()),
        Kind::Left => format!("{name} left{}", why()),
        Kind::Joined if line.lasted_ms.is_some() => format!("{name} is a member again{}", after()),
        Kind::Joined => format!("{name} is a member{}{reason}", if reason.is_empty() { "" } else { " " }),
        Kind::Moved => {
            let Some(from) = from else {
                let how_long = line.lasted_ms.map_or_else(String::new, |millis| format!(" for {}", roughly(millis)));
                return format!("{name} took {}, which had no owner{how_long}", vips());
            };
            // The sentence already names the former owner.
            let reason = reason.strip_prefix(&format!("{from}: ")).unwrap_or(reason);
            let why = Some(reason.to_owned()).filter(|reason| says_why && !reason.is_empty());
            let more: Vec<String> = why.into_iter().chain(outage(line)).collect();
            let more = if more.is_empty() { String::new() } else { format!(": {}", more.join("; ")) };
            if node.as_ref() == Some(from) {
                return format!("{name} serves {} again{more}", vips());
            }
            format!("{name} took {} from {from}{more}", vips())
        }
        Kind::Unserved => format!("no node serves {}{}", vips(), why()),
        Kind::Undeclared => format!("no longer declared: {}", vips()),
        Kind::Activated => format!("{} runs", revision()),
        Kind::Refused => format!("{} is refused{}", revision(), why()),
        Kind::Held => format!("new commits are held{}", why()),
        Kind::Passed => format!("{} need not wait for other clusters{}", revision(), why()),
        Kind::Drained => format!("{name} is drained"),
        Kind::Resumed => format!("{name} takes VIPs again{}", after()),
        Kind::CheckFailed => format!("the check {reason} fails on {name}"),
        Kind::CheckPassed => format!("the check {reason} passes on {name} again{}", after()),
        Kind::InterfaceDown => format!("the interface {reason} of {name} is down"),
        Kind::InterfaceUp => format!("the interface {reason} of {name} is up again{}", after()),
        Kind::LinkBad | Kind::Paused => format!("{name} {reason}"),
        Kind::LinkSound => format!("{name} no longer loses packets{}", after()),
        Kind::Claimed => format!("a foreign host claims {}{}", vips(), why()),
        Kind::ClaimOver => format!("no foreign host claims {} any more{}", vips(), after()),
        Kind::NotFollowed => format!("the router {reason} does not send to {name} for {}", vips()),
        Kind::Followed => {
            let late =
                line.unanswered_ms.map_or_else(String::new, |millis| format!(", at most {} late", at_most(millis)));
            format!("the router {reason} sends to {name} for {}{late}", vips())
        }
        Kind::Lapsed => format!("{name} lost its lease{}", why()),
        Kind::NoMajority => format!("{name} has no quorum{}", why()),
        Kind::Majority => format!("{name} has a quorum again{}", after()),
        Kind::Told | Kind::Unknown(_) => format!("{kind} {name}{}", why()),
    }
}

/// A move is as serious as its cause.
fn level(incident: &Incident<'_>, line: &Line<'_>) -> Level {
    match &line.record.kind {
        Kind::Moved => incident.root().map_or(Level::Notice, |root| root.kind.level()),
        kind => kind.level(),
    }
}

impl Event {
    /// `says_why` is set if no other event names the cause.
    fn new(
        incident: &Incident<'_>,
        line: &Line<'_>,
        max_vips: Option<usize>,
        says_why: bool,
        book: &AddressBook,
    ) -> Self {
        let record = line.record;
        let moved = record.kind == Kind::Moved;
        Self {
            time: record.at,
            kind: record.kind.clone(),
            level: level(incident, line),
            incident: incident.id.to_string(),
            node: record.node.clone(),
            message: words(line, says_why, book),
            reason: record.reason.clone(),
            revision: record.revision.clone(),
            pool: record.pool.clone(),
            count: record.pool.as_ref().map(|_| line.count()),
            vips: line.vips(max_vips.unwrap_or(usize::MAX)),
            from: record.from.clone(),
            to: record.node.clone().filter(|_| moved),
            unanswered_ms: line.unanswered_ms,
            lasted_ms: line.lasted_ms,
        }
    }
}

impl Timeline {
    /// The events of a journal that pass the filter, with the names in the address book.
    pub fn new(journal: &Journal, filter: &Filter, time: WallTime, node: Option<NodeName>, book: &AddressBook) -> Self {
        let incidents = incidents(journal);
        let mut passed: Vec<(&Incident<'_>, &Line<'_>)> = Vec::new();
        for incident in &incidents {
            if !incident.lines.iter().any(|line| filter.matches(line.record)) {
                continue;
            }
            let matches = |line: &Line<'_>| filter.subject_matches(line.record, line.lists());
            let any = incident.lines.iter().any(matches);
            for line in &incident.lines {
                // The cause belongs to what happened to the VIP, the pool or the node.
                let is_cause = any && incident.root().is_some_and(|root| std::ptr::eq(root, line.record));
                let is_serious = filter.level.is_none_or(|least| level(incident, line) >= least);
                if is_serious && (is_cause || matches(line)) && filter.matches(line.record) {
                    passed.push((incident, line));
                }
            }
        }
        let omitted = passed.len().saturating_sub(filter.limit.unwrap_or(usize::MAX));
        let shown = &passed[omitted..];
        let records: BTreeSet<*const Record> = shown.iter().map(|(_, line)| std::ptr::from_ref(line.record)).collect();
        let events = shown.iter().map(|(incident, line)| {
            let says_why = incident.root().is_none_or(|root| !records.contains(&std::ptr::from_ref(root)));
            Event::new(incident, line, filter.vips, says_why, book)
        });
        Self::of(events.collect(), omitted, time, node, book)
    }

    /// These events, with what the address book has about them.
    pub fn of(events: Vec<Event>, omitted: usize, time: WallTime, node: Option<NodeName>, book: &AddressBook) -> Self {
        let vips = events.iter().flat_map(|event| &event.vips);
        let book = book.about(vips, events.iter().filter_map(|event| event.pool.as_ref()));
        Self { time, node, omitted, events, book }
    }

    /// The output of `rendezvip history --format json`.
    ///
    /// # Panics
    /// Never: all keys are strings.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a timeline serializes")
    }
}

/// An incident in one line, for somebody who is told of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Its id.
    pub id: String,
    /// When it began.
    pub at: WallTime,
    /// When a node recorded it, or later: after a total outage, that is much later than it began.
    pub noticed: WallTime,
    /// The event, and the time for which nobody answered.
    pub text: String,
}

impl Summary {
    /// `None` if nobody has to act.
    fn new(journal: &Journal, incident: &Incident<'_>, book: &AddressBook) -> Option<Self> {
        let worst = incident.lines.iter().find(|line| line.record.kind.level() == Level::Incident)?;
        // The VIPs of all pools are one incident.
        let unserved = || incident.lines.iter().filter(|line| line.record.kind == Kind::Unserved);
        let mut text = match unserved().map(Line::count).sum::<usize>() {
            all if worst.record.kind == Kind::Unserved && all > worst.count() => {
                format!("no node serves {}: {}", crate::vip::count(all), worst.record.reason)
            }
            _ => words(worst, true, book),
        };
        let moves = || incident.lines.iter().filter(|line| line.record.kind == Kind::Moved);
        let moved: usize = moves().filter(|line| line.record.from != line.record.node).map(Line::count).sum();
        if moved > 0 {
            text += &format!("; {} moved", crate::vip::count(moved));
        }
        let length = |line: &&Line<'_>| line.unanswered_ms.or(line.router.map(|_| u32::MAX));
        if let Some(longest) = moves().max_by_key(length).and_then(outage) {
            text += &format!(", {longest}");
        }
        Some(Self { id: incident.id.to_string(), at: incident.at(), noticed: incident.noticed(journal), text })
    }
}

/// The latest `count` incidents that somebody may have to act on, newest first. Planned changes are none.
pub fn latest_incidents(journal: &Journal, count: usize, book: &AddressBook) -> Vec<Summary> {
    incidents(journal).iter().rev().filter_map(|incident| Summary::new(journal, incident, book)).take(count).collect()
}

/// Such incidents that began after `since`, oldest first, each with its events and up to `max_vips` addresses in each.
pub fn incidents_since(
    journal: &Journal,
    since: WallTime,
    max_vips: usize,
    book: &AddressBook,
) -> Vec<(Summary, Vec<Event>)> {
    let mut recent = journal.newest().take_while(|record| record.at >= since);
    if recent.all(|record| record.kind.level() != Level::Incident) {
        return Vec::new();
    }
    let incidents = incidents(journal);
    let first = incidents.partition_point(|incident| incident.at() < since);
    let events = |it: &Incident<'_>| {
        it.lines.iter().map(|line| Event::new(it, line, Some(max_vips), it.root().is_none(), book)).collect()
    };
    incidents[first..]
        .iter()
        .filter_map(|incident| Some((Summary::new(journal, incident, book)?, events(incident))))
        .collect()
}

#[cfg(test)]
#[path = "timeline_tests.rs"]
mod tests;
