//! Which records are one event, and which events have one cause.
//!
//! In: a [`Journal`]. Out: [`Incident`]s, oldest first, each with its lines. Not here: filters and words ([`super::timeline`]).
//!
//! Events with one cause form an incident and stand together, the cause first. Clocks of hosts differ, so without that a
//! VIP could move before its owner died.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::journal::{Journal, LogId};
use super::lags::Lags;
use super::record::{End, Kind, MARGIN_MS, Record};
use super::vip_list::VipList;
use crate::name::NodeName;
use crate::status::WallTime;
use crate::vip::Vip;

/// A record that is further from its cause than this belongs to another incident.
const INCIDENT_PAUSE_MS: u64 = 600_000;

/// Number of VIPs of a move whose last owners are looked up: a month has many records, and a move may have thousands of VIPs.
const SOME_VIPS: usize = 8;

/// A record in its place.
type Entry<'j> = (WallTime, &'j LogId, u32, &'j Record);

/// Records that are one line.
pub(super) struct Line<'j> {
    /// The first of them.
    pub record: &'j Record,
    /// The VIPs of the others.
    more: Vec<&'j VipList>,
    /// Upper bound of the time without an answer, for the VIP with the longest one.
    pub unanswered_ms: Option<u32>,
    /// Duration of the state that this event ends.
    pub lasted_ms: Option<u64>,
    /// For a move: the router that followed last, or not at all. It decides `unanswered_ms`.
    pub router: Option<&'j str>,
}

/// Lines with one cause, the cause first.
pub(super) struct Incident<'j> {
    /// The key or the place of its first record.
    pub id: Id<'j>,
    begins: (WallTime, &'j LogId, u32),
    /// In the order in which they are shown.
    pub lines: Vec<Line<'j>>,
}

/// Whether the event is a consequence, and never the cause of others.
const fn is_consequence(kind: &Kind) -> bool {
    matches!(kind, Kind::Moved | Kind::Unserved | Kind::Undeclared | Kind::NotFollowed | Kind::Followed)
}

/// The id of an incident.
#[derive(Debug, Clone, Copy)]
pub(super) enum Id<'j> {
    /// The key that all nodes give the record.
    Shared(&'j str),
    /// Its place, as only one node wrote it.
    Own(&'j LogId, u32),
}

impl fmt::Display for Id<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shared(key) => f.write_str(key),
            Self::Own(log, number) => write!(f, "{}.{}.{number}", log.node, log.epoch),
        }
    }
}

/// A state that one event begins and another one ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State<'j> {
    Failing(&'j str),
    InterfaceDown(&'j str),
    BadLink,
    Claimed(Option<Vip>),
    WithoutMajority,
    Drained,
    Gone,
}

impl<'j> State<'j> {
    /// The state that a record begins, or the one that it ends.
    fn of(record: &'j Record) -> Option<(Self, bool)> {
        Some(match record.kind {
            Kind::CheckFailed => (Self::Failing(&record.reason), true),
            Kind::CheckPassed => (Self::Failing(&record.reason), false),
            Kind::InterfaceDown => (Self::InterfaceDown(&record.reason), true),
            Kind::InterfaceUp => (Self::InterfaceDown(&record.reason), false),
            Kind::LinkBad => (Self::BadLink, true),
            Kind::LinkSound => (Self::BadLink, false),
            Kind::Claimed => (Self::Claimed(record.vips.first()), true),
            Kind::ClaimOver => (Self::Claimed(record.vips.first()), false),
            Kind::NoMajority => (Self::WithoutMajority, true),
            Kind::Majority => (Self::WithoutMajority, false),
            Kind::Drained => (Self::Drained, true),
            Kind::Resumed => (Self::Drained, false),
            Kind::Died | Kind::Left | Kind::Lapsed => (Self::Gone, true),
            // Only a pause that cost the lease has a key.
            Kind::Paused if !record.key.is_empty() => (Self::Gone, true),
            Kind::Joined => (Self::Gone, false),
            _ => return None,
        })
    }
}

impl<'j> Line<'j> {
    fn new(record: &'j Record) -> Self {
        // The time of a failed check is part of the moves that it causes.
        let unanswered_ms = record.unanswered_ms.filter(|_| !matches!(record.kind, Kind::CheckFailed | Kind::Paused));
        let lasted_ms = record.unanswered_ms.filter(|_| record.kind == Kind::Paused).map(u64::from);
        Self { record, more: Vec::new(), unanswered_ms, lasted_ms, router: None }
    }

    /// The VIPs, each list in order.
    pub fn lists(&self) -> impl Iterator<Item = &'j VipList> + Clone {
        std::iter::once(&self.record.vips).chain(self.more.iter().copied())
    }

    /// The number of VIPs.
    pub fn count(&self) -> usize {
        self.lists().map(VipList::len).sum()
    }

    /// The first VIPs, at most this many.
    pub fn vips(&self, most: usize) -> Vec<Vip> {
        if most == 0 {
            return Vec::new();
        }
        let mut vips: Vec<Vip> = self.lists().flat_map(|vips| vips.iter().take(most)).collect();
        vips.sort_unstable();
        vips.truncate(most);
        vips
    }
}

impl<'j> Incident<'j> {
    /// An incident that begins with this record.
    fn new((at, log, number, record): Entry<'j>) -> Self {
        let id = if record.key.is_empty() { Id::Own(log, number) } else { Id::Shared(&record.key) };
        Self { id, begins: (at, log, number), lines: Vec::new() }
    }

    /// Adds consequences, the oldest first. A takeover of many VIPs is in several records, and one line.
    fn add(&mut self, records: impl Iterator<Item = &'j Record>) {
        // A node that was drained or stopped in order went on accepting traffic. One whose interface failed did not.
        let was_planned = self.root().is_some_and(|root| matches!(root.kind, Kind::Drained | Kind::Left));
        // A service may have failed right after its check passed for the last time.
        let failing = self.root().filter(|root| root.kind == Kind::CheckFailed).and_then(|root| root.unanswered_ms);
        let mut known = BTreeMap::new();
        for record in records {
            let unanswered_ms = if was_planned && record.lingered { Some(MARGIN_MS) } else { record.unanswered_ms };
            let unanswered_ms = unanswered_ms.map(|millis| millis.saturating_add(failing.unwrap_or_default()));
            let same = (&record.kind, &record.node, &record.from, &record.pool, record.unanswered_ms.is_some());
            let line = *known.entry(same).or_insert(self.lines.len());
            if let Some(line) = self.lines.get_mut(line) {
                line.more.push(&record.vips);
                line.unanswered_ms = line.unanswered_ms.max(unanswered_ms);
            } else {
                self.lines.push(Line { unanswered_ms, ..Line::new(record) });
            }
        }
    }

    /// When it began.
    pub const fn at(&self) -> WallTime {
        self.begins.0
    }

    /// When a node recorded it, or later.
    pub fn noticed(&self, journal: &Journal) -> WallTime {
        journal.written_at(self.begins.1, self.begins.2)
    }

    /// The record that caused the others, if it is known.
    pub fn root(&self) -> Option<&'j Record> {
        self.lines.first().map(|line| line.record).filter(|record| !is_consequence(&record.kind))
    }
}

/// The records in the order of their times, each shared event once.
fn entries(journal: &Journal) -> Vec<Entry<'_>> {
    // To its peers, a node that lost its lease and is back looks like one that was restarted. Its own record is right.
    let lapsed = journal.records().filter(|(.., record)| record.kind == Kind::Lapsed && !record.key.is_empty());
    let lapsed: BTreeSet<&str> = lapsed.map(|(.., record)| record.key.as_str()).collect();
    // The same holds for a daemon that crashed: its cleanup helper said goodbye.
    let crashed = journal.records().filter(|(.., record)| record.kind == Kind::Died && record.end() == End::Crashed);
    let crashed: BTreeSet<&str> = crashed.map(|(.., record)| record.key.as_str()).collect();
    let paused = journal.records().filter(|(.., record)| record.kind == Kind::Paused && !record.key.is_empty());
    let paused: BTreeSet<&str> = paused.map(|(.., record)| record.key.as_str()).collect();
    let is_shown = |record: &Record| match record.kind {
        Kind::Died | Kind::Left if paused.contains(record.key.as_str()) => false,
        Kind::Left if crashed.contains(record.key.as_str()) => false,
        Kind::Died | Kind::Left => record.end() == End::Silent || !lapsed.contains(record.key.as_str()),
        _ => record.kind != Kind::Told,
    };
    let records = journal.records().filter(|(.., record)| is_shown(record));
    let mut entries: Vec<Entry<'_>> = records.map(|(log, number, record)| (record.at, log, number, record)).collect();
    entries.sort_by_key(|(at, log, number, _)| (*at, *log, *number));
    // Several nodes may have recorded the same event. All readers choose the first record.
    let mut shared: BTreeSet<(&Kind, &str)> = BTreeSet::new();
    entries.retain(|(.., record)| record.key.is_empty() || shared.insert((&record.kind, &record.key)));
    entries
}

/// All incidents, oldest first.
///
/// A month has tens of thousands of records. This reads each one once, and searches only by key and by cause.
pub(super) fn incidents(journal: &Journal) -> Vec<Incident<'_>> {
    let mut incidents: Vec<Incident<'_>> = Vec::new();
    let mut shared: BTreeMap<&str, usize> = BTreeMap::new();
    let mut causes: BTreeMap<&str, Vec<(u64, usize)>> = BTreeMap::new();
    let mut states: BTreeMap<(&Option<NodeName>, State<'_>), u64> = BTreeMap::new();
    let mut consequences: Vec<Entry<'_>> = Vec::new();
    let mut ends: Vec<(u64, &NodeName)> = Vec::new();
    for entry in entries(journal) {
        let (at, _, _, record) = entry;
        if is_consequence(&record.kind) {
            consequences.push(entry);
            continue;
        }
        if let (Kind::Died | Kind::Left | Kind::Lapsed | Kind::Paused, Some(name)) = (&record.kind, &record.node) {
            ends.push((at.as_millis(), name));
        }
        let mut incident = incidents.len();
        if !record.key.is_empty() {
            incident = *shared.entry(&record.key).or_insert(incident);
        }
        if incident == incidents.len() {
            incidents.push(Incident::new(entry));
        }
        if !record.cause.is_empty() {
            causes.entry(&record.cause).or_default().push((at.as_millis(), incident));
        }
        let mut line = Line::new(record);
        match State::of(record) {
            Some((state, true)) => _ = states.insert((&record.node, state), at.as_millis()),
            Some((state, false)) => {
                line.lasted_ms =
                    states.remove(&(&record.node, state)).map(|since| at.as_millis().saturating_sub(since));
            }
            None => {}
        }
        incidents[incident].lines.push(line);
    }

    // A node can be drained every day of one incarnation, so the nearest cause counts.
    let nearest = |record: &Record| {
        let causes = causes.get(record.cause.as_str())?;
        // The consequence began when nobody answered any more.
        let began = record.at.as_millis().saturating_sub(record.unanswered_ms.unwrap_or_default().into());
        let next = causes.partition_point(|(at, _)| *at <= began);
        let near = causes[next.saturating_sub(1)..].iter().take(2);
        let (distance, incident) = near.map(|(at, incident)| (at.abs_diff(began), *incident)).min()?;
        (distance < INCIDENT_PAUSE_MS).then_some(incident)
    };
    let mut caused: Vec<(usize, &Record)> = Vec::new();
    let mut orphans: BTreeMap<&str, Vec<Entry<'_>>> = BTreeMap::new();
    for entry in consequences.iter().copied() {
        let record = entry.3;
        if let Some(incident) = nearest(record) {
            caused.push((incident, record));
        } else if record.cause.is_empty() {
            let mut incident = Incident::new(entry);
            incident.add(std::iter::once(record));
            incidents.push(incident);
        } else {
            orphans.entry(&record.cause).or_default().push(entry);
        }
    }
    caused.sort_by_key(|(incident, _)| *incident);
    for caused in caused.chunk_by(|a, b| a.0 == b.0) {
        incidents[caused[0].0].add(caused.iter().map(|(_, record)| *record));
    }
    let is_near = |a: &Entry<'_>, b: &Entry<'_>| b.0.as_millis() - a.0.as_millis() < INCIDENT_PAUSE_MS;
    for entries in orphans.values().flat_map(|entries| entries.chunk_by(is_near)) {
        let mut incident = Incident::new(entries[0]);
        incident.add(entries.iter().map(|entry| entry.3));
        incidents.push(incident);
    }
    let is_lag = |(.., record): &mut Entry<'_>| matches!(record.kind, Kind::NotFollowed | Kind::Followed);
    let lags = Lags::new(consequences.extract_if(.., is_lag).map(|(.., record)| record));
    for line in incidents.iter_mut().flat_map(|incident| &mut incident.lines) {
        if let Some((router, lag_ms)) = lags.after(line.record, line.lists()) {
            line.router = Some(router);
            line.unanswered_ms = line.unanswered_ms.zip(lag_ms).map(|(before, lag)| before.saturating_add(lag));
        }
        if line.record.kind == Kind::Moved && line.record.from.is_none() {
            line.lasted_ms = without_owner(line.record, &consequences, &ends);
        }
    }
    incidents.sort_by(|a, b| a.begins.cmp(&b.begins));
    incidents
}

/// For how long the VIPs of a move had no owner, at most. They may have had different owners, so several of them count.
fn without_owner(taken: &Record, consequences: &[Entry<'_>], ends: &[(u64, &NodeName)]) -> Option<u64> {
    let before = &consequences[..consequences.partition_point(|(at, ..)| *at < taken.at)];
    let some = taken.vips.iter().step_by(taken.vips.len().div_ceil(SOME_VIPS).max(1));
    some.filter_map(|vip| vip_without_owner(vip, taken, before, ends)).max()
}

/// The same for one VIP. If nobody recorded that it had no owner, that began with the end of its last owner.
fn vip_without_owner(vip: Vip, taken: &Record, before: &[Entry<'_>], ends: &[(u64, &NodeName)]) -> Option<u64> {
    let (at, .., last) = before.iter().rev().find(|(.., record)| record.vips.contains(vip))?;
    let since = match last.kind {
        Kind::Unserved => at.as_millis(),
        Kind::Moved => {
            let later = &ends[ends.partition_point(|(end, _)| *end < at.as_millis())..];
            later.iter().find(|(_, name)| last.node.as_ref() == Some(*name))?.0
        }
        _ => return None,
    };
    taken.at.as_millis().checked_sub(since)
}
