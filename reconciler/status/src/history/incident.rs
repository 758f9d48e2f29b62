//! Merges the records that describe one event into a [`Line`], and groups the events with one cause
//! into an [`Incident`].
//!
//! The events of an incident are listed together, the cause first. Clocks of hosts differ, so
//! otherwise a VIP could move before its owner died.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::gaps::Gaps;
use super::journal::{Journal, LogId};
use super::lags::Lags;
use super::record::{End, Kind, MARGIN_MS, Record};
use super::vip_list::VipList;
use crate::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// A record that is further from its cause than this belongs to another incident.
const INCIDENT_PAUSE_MS: u64 = 600_000;

/// The position of a record in the timeline. All nodes sort by these fields, in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position<'j> {
    at: WallTime,
    log: &'j LogId,
    number: u32,
}

/// A record with its position.
#[derive(Clone, Copy)]
struct Entry<'j> {
    position: Position<'j>,
    record: &'j Record,
}

/// For each value of [`Record::cause`], the times in milliseconds and the indices of the incidents
/// that have it, oldest first.
type Causes<'j> = BTreeMap<&'j str, Vec<(u64, usize)>>;

/// One line of the timeline, which may combine several records.
pub(super) struct Line<'j> {
    /// The first record of the line.
    pub record: &'j Record,
    /// The VIPs of the line's other records.
    more: Vec<&'j VipList>,
    /// Upper bound of the time without an answer, for the VIP with the longest one.
    pub unanswered_ms: Option<u32>,
    /// Duration of the state that this event ends.
    pub lasted_ms: Option<u64>,
    /// The record that began the state that this event ends.
    pub began: Option<&'j Record>,
    /// For a move: the router that followed last, or not at all. It decides `unanswered_ms`.
    pub router: Option<&'j str>,
}

/// Lines with one cause, the cause first.
pub(super) struct Incident<'j> {
    /// The key or the position of the incident's first record.
    pub id: Id<'j>,
    begins: Position<'j>,
    /// The lines, in the order in which they are shown.
    pub lines: Vec<Line<'j>>,
}

/// Whether the event is a consequence, and never the cause of others.
const fn is_consequence(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Moved
            | Kind::Unserved
            | Kind::Undeclared
            | Kind::NotFollowed
            | Kind::Followed
            | Kind::Continued
    )
}

/// The id of an incident.
#[derive(Debug, Clone, Copy)]
pub(super) enum Id<'j> {
    /// The key that all nodes give the record.
    Shared(&'j str),
    /// The log and the number of a record that only one node wrote.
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

/// The effect of a record on a [`State`].
enum Transition<'j> {
    Begins(State<'j>),
    Ends(State<'j>),
}

impl<'j> Transition<'j> {
    fn of(record: &'j Record) -> Option<Self> {
        Some(match record.kind {
            Kind::CheckFailed => Self::Begins(State::Failing(&record.reason)),
            Kind::CheckPassed => Self::Ends(State::Failing(&record.reason)),
            Kind::InterfaceDown => Self::Begins(State::InterfaceDown(&record.reason)),
            Kind::InterfaceUp => Self::Ends(State::InterfaceDown(&record.reason)),
            Kind::LinkBad => Self::Begins(State::BadLink),
            Kind::LinkSound => Self::Ends(State::BadLink),
            Kind::Claimed => Self::Begins(State::Claimed(record.vips.first())),
            Kind::ClaimOver => Self::Ends(State::Claimed(record.vips.first())),
            Kind::NoMajority => Self::Begins(State::WithoutMajority),
            Kind::Majority => Self::Ends(State::WithoutMajority),
            Kind::Drained => Self::Begins(State::Drained),
            Kind::Resumed => Self::Ends(State::Drained),
            Kind::Died | Kind::Left | Kind::Lapsed => Self::Begins(State::Gone),
            // Only a pause that cost the lease has a key.
            Kind::Paused if !record.key.is_empty() => Self::Begins(State::Gone),
            Kind::Joined => Self::Ends(State::Gone),
            _ => return None,
        })
    }
}

impl<'j> Line<'j> {
    /// The line of one record.
    pub(crate) fn new(record: &'j Record) -> Self {
        let mut line = Self {
            record,
            more: Vec::new(),
            unanswered_ms: None,
            lasted_ms: None,
            began: None,
            router: None,
        };
        match record.kind {
            // The time of a failed check is added to the moves that it causes.
            Kind::CheckFailed => {}
            Kind::Paused => line.lasted_ms = record.unanswered_ms.map(u64::from),
            _ => line.unanswered_ms = record.unanswered_ms,
        }
        line
    }

    /// Whether the former owner accepted traffic throughout, so that the bound is only its margin.
    pub(crate) fn is_lossless(&self) -> bool {
        self.record.lingered && self.unanswered_ms == Some(MARGIN_MS)
    }

    /// For a move that interrupted its VIPs: an upper bound of that time, if one is known.
    pub(crate) fn outage_ms(&self) -> Option<u64> {
        if self.record.kind != Kind::Moved || self.is_lossless() {
            return None;
        }
        self.unanswered_ms.map(u64::from).or(self.lasted_ms)
    }

    /// The VIPs, each list in order.
    pub(crate) fn lists(&self) -> impl Iterator<Item = &'j VipList> + Clone {
        std::iter::once(&self.record.vips).chain(self.more.iter().copied())
    }

    /// The number of VIPs.
    pub(crate) fn count(&self) -> usize {
        self.lists().map(VipList::len).sum()
    }

    /// The first VIPs, at most this many.
    pub(crate) fn vips(&self, most: usize) -> Vec<Vip> {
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
    fn new(Entry { position, record }: Entry<'j>) -> Self {
        let id = if record.key.is_empty() {
            Id::Own(position.log, position.number)
        } else {
            Id::Shared(&record.key)
        };
        Self { id, begins: position, lines: Vec::new() }
    }

    /// Adds consequences, the oldest first. A takeover of many VIPs is in several records, and one
    /// line.
    fn add(&mut self, records: impl Iterator<Item = &'j Record>) {
        // A node that was drained or stopped in order continued accepting traffic. One whose
        // interface failed did not.
        let was_planned =
            self.root().is_some_and(|root| matches!(root.kind, Kind::Drained | Kind::Left));
        // A service may have failed right after its check passed for the last time.
        let failing = self
            .root()
            .filter(|root| root.kind == Kind::CheckFailed)
            .and_then(|root| root.unanswered_ms);
        let mut known = BTreeMap::new();
        for record in records {
            let unanswered_ms =
                if was_planned && record.lingered { Some(MARGIN_MS) } else { record.unanswered_ms };
            let unanswered_ms =
                unanswered_ms.map(|millis| millis.saturating_add(failing.unwrap_or_default()));
            let same = (
                &record.kind,
                &record.node,
                &record.from,
                &record.pool,
                record.unanswered_ms.is_some(),
            );
            let line = *known.entry(same).or_insert(self.lines.len());
            if let Some(line) = self.lines.get_mut(line) {
                line.more.push(&record.vips);
                line.unanswered_ms = line.unanswered_ms.max(unanswered_ms);
            } else {
                self.lines.push(Line { unanswered_ms, ..Line::new(record) });
            }
        }
    }

    /// When the incident began.
    pub(crate) const fn at(&self) -> WallTime {
        self.begins.at
    }

    /// The earliest time at which a node can have recorded the incident.
    pub(crate) fn noticed(&self, journal: &Journal) -> WallTime {
        journal.written_at(self.begins.log, self.begins.number)
    }

    /// The first line of this kind.
    pub(crate) fn line_of(&self, kind: &Kind) -> Option<&Line<'j>> {
        self.lines.iter().find(|line| line.record.kind == *kind)
    }

    /// The record that caused the others, if it is known.
    pub(crate) fn root(&self) -> Option<&'j Record> {
        self.lines.first().map(|line| line.record).filter(|record| !is_consequence(&record.kind))
    }
}

/// The records in the order of their times, each shared event once.
fn entries(journal: &Journal) -> Vec<Entry<'_>> {
    let mut lapsed = BTreeSet::new();
    let mut crashed = BTreeSet::new();
    let mut continued = BTreeSet::new();
    let mut paused = BTreeSet::new();
    for (_, _, record) in journal.records() {
        let keys = match record.kind {
            Kind::Lapsed if !record.key.is_empty() => &mut lapsed,
            Kind::Paused if !record.key.is_empty() => &mut paused,
            Kind::Continued => &mut continued,
            Kind::Died if record.end() == End::Crashed => &mut crashed,
            _ => continue,
        };
        keys.insert(&record.key);
    }
    let mut entries = Vec::new();
    for (log, number, record) in journal.records() {
        // To its peers, a node that lost its lease looks restarted, and a crashed daemon looks
        // stopped because its cleanup helper says goodbye. The node's own record is right, and
        // hides theirs.
        let is_shown = match record.kind {
            Kind::Died | Kind::Left if paused.contains(&record.key) => false,
            Kind::Left if crashed.contains(&record.key) => false,
            Kind::Died | Kind::Left => match record.end() {
                End::Silent | End::Unreachable => true,
                End::LostLease | End::WasSilent if continued.contains(&record.key) => false,
                _ => !lapsed.contains(&record.key),
            },
            _ => record.kind != Kind::Told,
        };
        if is_shown {
            entries.push(Entry { position: Position { at: record.at, log, number }, record });
        }
    }
    entries.sort_by_key(|entry| entry.position);
    // Several nodes may have recorded the same event. All readers choose the first record.
    let mut shared: BTreeSet<(&Kind, &str)> = BTreeSet::new();
    entries.retain(|Entry { record, .. }| {
        record.key.is_empty() || shared.insert((&record.kind, &record.key))
    });
    hide_returns_of_survivors(&mut entries);
    entries
}

/// Hides the `Joined` record of a node that kept serving without a quorum. It joins as a new
/// incarnation when its peer returns, but to an operator it was never away, unless another record
/// says so.
fn hide_returns_of_survivors(entries: &mut Vec<Entry<'_>>) {
    let records = entries.iter().map(|entry| entry.record);
    let ends =
        records.filter(|it| matches!(Transition::of(it), Some(Transition::Begins(State::Gone))));
    let ended: BTreeSet<&String> = ends.map(|record| &record.key).collect();
    let mut survivors = BTreeSet::new();
    entries.retain(|&Entry { record, .. }| {
        if record.kind == Kind::Continued && !ended.contains(&record.key) {
            survivors.insert(&record.node);
        }
        record.kind != Kind::Joined || !survivors.remove(&record.node)
    });
}

/// All incidents, oldest first.
///
/// A month has tens of thousands of records. This reads each one once, and searches only by key and
/// by cause.
pub(super) fn incidents(journal: &Journal) -> Vec<Incident<'_>> {
    let (consequences, roots): (Vec<_>, Vec<_>) =
        entries(journal).into_iter().partition(|entry| is_consequence(&entry.record.kind));
    let (mut incidents, causes) = open_incidents(&roots);
    add_consequences(&mut incidents, &causes, &consequences);
    add_outages(&mut incidents, &roots, consequences);
    incidents.sort_by_key(|incident| incident.begins);
    incidents
}

/// Opens an incident for each event that can cause others. Records with the same key share an
/// incident.
fn open_incidents<'j>(roots: &[Entry<'j>]) -> (Vec<Incident<'j>>, Causes<'j>) {
    let mut incidents = Vec::new();
    let mut shared: BTreeMap<&str, usize> = BTreeMap::new();
    let mut causes = Causes::new();
    let mut began: BTreeMap<(&Option<NodeName>, State<'_>), &Record> = BTreeMap::new();
    for &entry in roots {
        let record = entry.record;
        let at = record.at.as_millis();
        let mut incident = incidents.len();
        if !record.key.is_empty() {
            incident = *shared.entry(&record.key).or_insert(incident);
        }
        if incident == incidents.len() {
            incidents.push(Incident::new(entry));
        }
        if !record.cause.is_empty() {
            causes.entry(&record.cause).or_default().push((at, incident));
        }
        let mut line = Line::new(record);
        match Transition::of(record) {
            Some(Transition::Begins(state)) => {
                // A node that was frozen records its own end later than its peers did.
                let first = began.entry((&record.node, state)).or_insert(record);
                if record.key.is_empty() || first.key != record.key {
                    *first = record;
                }
            }
            Some(Transition::Ends(state)) => {
                line.began = began.remove(&(&record.node, state));
                line.lasted_ms = line.began.map(|began| at.saturating_sub(began.at.as_millis()));
            }
            None => {}
        }
        incidents[incident].lines.push(line);
    }

    (incidents, causes)
}

/// The index of the incident that caused `record`. A node can be drained every day of one
/// incarnation, so the nearest cause counts.
fn nearest_cause(causes: &Causes<'_>, record: &Record) -> Option<usize> {
    let causes = causes.get(record.cause.as_str())?;
    // The consequence began when nobody answered any more.
    let began =
        record.at.as_millis().saturating_sub(record.unanswered_ms.unwrap_or_default().into());
    let next = causes.partition_point(|(at, _)| *at <= began);
    let near = causes[next.saturating_sub(1)..].iter().take(2);
    let (distance, incident) = near.map(|(at, incident)| (at.abs_diff(began), *incident)).min()?;
    (distance < INCIDENT_PAUSE_MS).then_some(incident)
}

/// Adds each consequence to the incident of its cause. Consequences without a recorded cause become
/// incidents of their own.
fn add_consequences<'j>(
    incidents: &mut Vec<Incident<'j>>,
    causes: &Causes<'j>,
    consequences: &[Entry<'j>],
) {
    let mut by_incident: BTreeMap<usize, Vec<&Record>> = BTreeMap::new();
    let mut orphans: BTreeMap<&str, Vec<Entry<'_>>> = BTreeMap::new();
    for &entry in consequences {
        let record = entry.record;
        if let Some(incident) = nearest_cause(causes, record) {
            by_incident.entry(incident).or_default().push(record);
        } else if record.cause.is_empty() {
            let mut incident = Incident::new(entry);
            incident.add(std::iter::once(record));
            incidents.push(incident);
        } else {
            orphans.entry(&record.cause).or_default().push(entry);
        }
    }
    for (incident, records) in by_incident {
        incidents[incident].add(records.into_iter());
    }
    for same_cause in orphans.values() {
        for entries in same_cause
            .chunk_by(|a, b| b.record.at.as_millis() - a.record.at.as_millis() < INCIDENT_PAUSE_MS)
        {
            let mut incident = Incident::new(entries[0]);
            incident.add(entries.iter().map(|entry| entry.record));
            incidents.push(incident);
        }
    }
}

/// Adds to each move the lag of routers, and the time for which its VIPs had no owner.
fn add_outages<'j>(
    incidents: &mut [Incident<'j>],
    roots: &[Entry<'j>],
    mut consequences: Vec<Entry<'j>>,
) {
    let of_routers = consequences
        .extract_if(.., |entry| matches!(entry.record.kind, Kind::NotFollowed | Kind::Followed));
    let lags = Lags::new(of_routers.map(|entry| entry.record));
    let mut revivals = Vec::new();
    for line in incidents.iter_mut().flat_map(|incident| &mut incident.lines) {
        if let Some((router, lag_ms)) = lags.after(line.record, line.lists()) {
            line.router = Some(router);
            line.unanswered_ms =
                line.unanswered_ms.zip(lag_ms).map(|(before, lag)| before.saturating_add(lag));
        }
        if line.record.kind == Kind::Moved && line.record.from.is_none() {
            revivals.push(line);
        }
    }
    revivals.sort_by_key(|line| line.record.at);
    let records = |entries: &[Entry<'j>]| entries.iter().map(|entry| entry.record).collect();
    let moves = revivals.iter().map(|line| line.record);
    let mut gaps = Gaps::new(moves, records(roots), records(&consequences));
    for line in revivals {
        line.lasted_ms = gaps.before(line.record);
    }
}
