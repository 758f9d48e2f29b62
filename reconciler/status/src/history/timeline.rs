//! Turns the records of a journal into a [`Timeline`] of events, each with a sentence. Its JSON is
//! the output of `rendezvip history --format json`, so the field names are an interface.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::filter::Filter;
use super::incident::{Incident, Line, incidents};
use super::journal::Journal;
use super::record::{End, Kind, Level, Record};
use super::vip_list::VipList;
use crate::aftermath::SHORTEST_OUTAGE_MS;
use crate::{AddressBook, WallTime};
use rendezvip_types::duration::roughly;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;
use rendezvip_types::vip::Vip;

/// Something that happened, for people and programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The time of the event.
    pub time: WallTime,
    /// The kind of the event.
    pub kind: Kind,
    /// Whether somebody may have to act.
    pub level: Level,
    /// The identifier that all events with one cause share.
    pub incident: String,
    /// The node that the event is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// The event in words.
    pub message: String,
    /// The cause in words.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The operator who gave the order, or the author of the commit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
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
    /// An upper bound of the time in which nobody answered, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unanswered_ms: Option<u32>,
    /// Duration of the state that this event ends, such as a drain or a failed check, in
    /// milliseconds.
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
    /// The figures of all events that pass the filter, with the omitted ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<Totals>,
    /// The events, oldest first.
    pub events: Vec<Event>,
    /// The names of the VIPs, and the texts about the pools, of these events.
    #[serde(flatten)]
    pub book: AddressBook,
}

/// The figures of a [`Timeline`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// The number of incidents that have an event of the level `incident`.
    pub incidents: usize,
    /// An upper bound of the longest time without an answer, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longest_unanswered_ms: Option<u64>,
}

/// A line that passes the filter, and its incident.
type Passed<'a, 'j> = (&'a Incident<'j>, &'a Line<'j>);

fn by_incident<'a, 'j>(
    lines: &'a [Passed<'a, 'j>],
) -> impl DoubleEndedIterator<Item = &'a [Passed<'a, 'j>]> {
    lines.chunk_by(|one, other| std::ptr::eq(one.0, other.0))
}

impl Totals {
    fn of(lines: &[Passed<'_, '_>]) -> Self {
        let is_serious = |(incident, line): &Passed<'_, '_>| level(incident, line) > Level::Notice;
        Self {
            incidents: by_incident(lines).filter(|lines| lines.iter().any(is_serious)).count(),
            longest_unanswered_ms: lines.iter().filter_map(|(_, line)| line.outage_ms()).max(),
        }
    }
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
        (None, _) if line.is_lossless() => Some("no outage".to_owned()),
        (None, time) => Some(format!("nobody answered for at most {}", time?)),
        (Some(router), Some(time)) => {
            Some(format!("clients behind {router} had no answer for at most {time}"))
        }
        (Some(router), None) => Some(format!("the router {router} did not follow")),
    }
}

/// The sentence for a move of VIPs to the node `name`.
fn move_in_words(line: &Line<'_>, name: &str, says_why: bool, book: &AddressBook) -> String {
    let Record { node, from, reason, .. } = line.record;
    let vips = vips_in_words(line, book);
    let Some(from) = from else {
        let how_long =
            line.lasted_ms.map_or_else(String::new, |millis| format!(" for {}", roughly(millis)));
        return format!("{name} took {vips}, which had no owner{how_long}");
    };
    // The sentence already names the former owner.
    let reason = reason.strip_prefix(&format!("{from}: ")).unwrap_or(reason);
    let mut details = Vec::new();
    if says_why && !reason.is_empty() {
        details.push(reason.to_owned());
    }
    details.extend(outage(line));
    let details =
        if details.is_empty() { String::new() } else { format!(": {}", details.join("; ")) };
    if node.as_ref() == Some(from) {
        return format!("{name} serves {vips} again{details}");
    }
    format!("{name} took {vips} from {from}{details}")
}

/// Several moves in one clause: `edge-b, edge-c took 10.0.0.1, 10.0.0.2, 10.0.0.3 and 4 more`.
fn takeovers_in_words(moves: &[&Line<'_>], book: &AddressBook) -> String {
    const NAMED: usize = 3;
    let owners: BTreeSet<&NodeName> =
        moves.iter().filter_map(|line| line.record.node.as_ref()).collect();
    let first: BTreeSet<Vip> = moves.iter().flat_map(|line| line.vips(NAMED)).collect();
    let named: Vec<String> = first.into_iter().take(NAMED).map(|vip| book.name(vip)).collect();
    let count: usize = moves.iter().map(|line| line.count()).sum();
    let mut text = format!("{} took {}", some(owners, NAMED), named.join(", "));
    if count > named.len() {
        text += &format!(" and {} more", count - named.len());
    }
    text
}

/// The event as a sentence without a full stop. `says_why` is set if no other event of the incident
/// names the cause.
pub(super) fn words(line: &Line<'_>, says_why: bool, book: &AddressBook) -> String {
    let sentence = words_without_user(line, says_why, book);
    let Record { kind, user, .. } = line.record;
    match kind {
        _ if user.is_empty() => sentence,
        // The reason of a move names the commit's author.
        Kind::Moved => sentence,
        Kind::Activated => format!("{sentence} (committed by {user})"),
        _ => format!("{sentence} (by {user})"),
    }
}

fn words_without_user(line: &Line<'_>, says_why: bool, book: &AddressBook) -> String {
    let Record { kind, node, revision, reason, .. } = line.record;
    let name = node.as_ref().map_or("a node", NodeName::as_str);
    let vips = || vips_in_words(line, book);
    let revision = || {
        revision.parse::<Revision>().map_or_else(|_| revision.clone(), |revision| revision.short())
    };
    let why = || if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let after =
        || line.lasted_ms.map_or_else(String::new, |millis| format!(", after {}", roughly(millis)));
    match kind {
        Kind::Died if line.record.end() == End::LostLease => {
            format!("{name} dropped out of the cluster{}", why())
        }
        Kind::Died if line.record.end() == End::Unreachable => {
            format!("{name} became unreachable{}", why())
        }
        Kind::Continued => format!("{name} continues {reason}"),
        Kind::Died => format!("{name} went down{}", why()),
        Kind::Left if line.record.end() == End::Stopped => format!("{name} was stopped"),
        Kind::Left => format!("{name} left{}", why()),
        Kind::Joined if line.lasted_ms.is_some() => format!("{name} is a member again{}", after()),
        Kind::Joined => {
            format!("{name} is a member{}{reason}", if reason.is_empty() { "" } else { " " })
        }
        Kind::Moved => move_in_words(line, name, says_why, book),
        Kind::Unserved => format!("no node serves {}{}", vips(), why()),
        Kind::Undeclared => format!("no longer declared: {}", vips()),
        Kind::Activated => format!("{} runs{}", revision(), why()),
        Kind::Refused => format!("{} is refused{}", revision(), why()),
        Kind::Held if !line.record.revision.is_empty() => {
            format!("an undo on {name} returns the cluster to {}{}", revision(), why())
        }
        Kind::Passed if !line.record.key.is_empty() => format!("{} ends the undo", revision()),
        Kind::Held => format!("changes of the manifests are held{}", why()),
        Kind::Passed => format!("{} need not wait for other clusters{}", revision(), why()),
        Kind::Drained => format!("{name} is drained{}", why()),
        Kind::Resumed => format!("{name} takes VIPs again{}{}", after(), why()),
        Kind::Formed => format!("{name} forms the cluster from {}{}", line.record.revision, why()),
        Kind::KeysChanged => format!("the gossip keys of {name} changed{}", why()),
        Kind::CheckFailed if node.is_none() => {
            format!("the new check {reason} of {} fails on all nodes", revision())
        }
        Kind::CheckFailed => format!("the check {reason} fails on {name}"),
        Kind::CheckPassed => format!("the check {reason} passes on {name} again{}", after()),
        Kind::HookFailed => format!("{reason} failed on {name}"),
        Kind::InterfaceDown => format!("the interface {reason} of {name} is down"),
        Kind::InterfaceUp => format!("the interface {reason} of {name} is up again{}", after()),
        Kind::LinkBad | Kind::Paused => format!("{name} {reason}"),
        Kind::LinkSound => format!("{name} no longer loses packets{}", after()),
        Kind::Claimed => format!("a foreign host claims {}{}", vips(), why()),
        Kind::ClaimOver => format!("no foreign host claims {} any more{}", vips(), after()),
        Kind::NotFollowed => format!("the router {reason} does not send to {name} for {}", vips()),
        Kind::Followed => {
            let late = line
                .unanswered_ms
                .map_or_else(String::new, |millis| format!(", at most {} late", at_most(millis)));
            format!("the router {reason} sends to {name} for {}{late}", vips())
        }
        Kind::Lapsed => format!("{name} dropped out of the cluster{}", why()),
        Kind::NoMajority => format!("{name} has no quorum{}", why()),
        Kind::Majority => format!("{name} has a quorum again{}", after()),
        Kind::SourceBack => format!("the git server answers again{}", why()),
        Kind::Rebooted => format!("{name} rebooted"),
        Kind::Told | Kind::Unknown(_) => format!("{kind} {name}{}", why()),
    }
}

/// A move is as serious as its cause, unless it ends an outage.
fn level(incident: &Incident<'_>, line: &Line<'_>) -> Level {
    match &line.record.kind {
        Kind::Moved if line.outage_ms() >= Some(SHORTEST_OUTAGE_MS) => Level::Incident,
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
            user: record.user.clone(),
            revision: record.revision.clone(),
            pool: record.pool.clone(),
            count: record.pool.as_ref().map(|_| line.count()),
            vips: line.vips(max_vips.unwrap_or(usize::MAX)),
            from: record.from.clone(),
            to: if moved { record.node.clone() } else { None },
            unanswered_ms: line.unanswered_ms,
            lasted_ms: line.lasted_ms,
        }
    }
}

impl Timeline {
    /// The events of a journal that pass the filter, with the names in the address book.
    pub fn new(
        journal: &Journal,
        filter: &Filter,
        time: WallTime,
        node: Option<NodeName>,
        book: &AddressBook,
    ) -> Self {
        let incidents = incidents(journal);
        let mut passed: Vec<Passed<'_, '_>> = Vec::new();
        for incident in &incidents {
            if !incident.lines.iter().any(|line| filter.matches(line.record)) {
                continue;
            }
            let matches = |line: &Line<'_>| filter.subject_matches(line.record, line.lists());
            let is_about_subject = incident.lines.iter().any(matches);
            for line in &incident.lines {
                // A filter for a VIP, a pool or a node also shows the cause of each matching event.
                let is_cause = is_about_subject
                    && incident.root().is_some_and(|root| std::ptr::eq(root, line.record));
                let is_serious = filter.level.is_none_or(|least| level(incident, line) >= least);
                if is_serious && (is_cause || matches(line)) && filter.matches(line.record) {
                    passed.push((incident, line));
                }
            }
        }
        let newest = by_incident(&passed).rev().take(filter.incidents.unwrap_or(usize::MAX));
        let most = newest.map(<[_]>::len).sum::<usize>().min(filter.limit.unwrap_or(usize::MAX));
        let omitted = passed.len() - most;
        let shown = &passed[omitted..];
        let records: BTreeSet<*const Record> =
            shown.iter().map(|(_, line)| std::ptr::from_ref(line.record)).collect();
        let events = shown.iter().map(|(incident, line)| {
            let says_why =
                incident.root().is_none_or(|root| !records.contains(&std::ptr::from_ref(root)));
            Event::new(incident, line, filter.vips, says_why, book)
        });
        let totals = Some(Totals::of(&passed));
        Self { totals, ..Self::of(events.collect(), omitted, time, node, book) }
    }

    /// These events, with what the address book has about them.
    pub fn of(
        events: Vec<Event>,
        omitted: usize,
        time: WallTime,
        node: Option<NodeName>,
        book: &AddressBook,
    ) -> Self {
        let vips = events.iter().flat_map(|event| &event.vips);
        let book = book.about(vips, events.iter().filter_map(|event| event.pool.as_ref()));
        Self { time, node, omitted, totals: None, events, book }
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
    /// The incident's identifier.
    pub id: String,
    /// When the incident began.
    pub at: WallTime,
    /// The earliest time at which a node can have recorded the incident. After a total outage, that
    /// is much later than `at`.
    pub noticed: WallTime,
    /// The event, and the time for which nobody answered.
    pub text: String,
}

impl Summary {
    /// Sums up an incident. `None` if nobody has to act on it.
    fn new(journal: &Journal, incident: &Incident<'_>, book: &AddressBook) -> Option<Self> {
        let worst =
            incident.lines.iter().find(|line| line.record.kind.level() == Level::Incident)?;
        Some(Self::starting_with(worst, journal, incident, book))
    }

    /// Sums up an incident whose most serious line is `worst`.
    fn starting_with(
        worst: &Line<'_>,
        journal: &Journal,
        incident: &Incident<'_>,
        book: &AddressBook,
    ) -> Self {
        // The VIPs of all pools are one incident.
        let unserved: usize = incident
            .lines
            .iter()
            .filter(|line| line.record.kind == Kind::Unserved)
            .map(Line::count)
            .sum();
        let mut text = if worst.record.kind == Kind::Unserved && unserved > worst.count() {
            format!(
                "no node serves {}: {}",
                rendezvip_types::vip::count(unserved),
                worst.record.reason
            )
        } else {
            let says_why = true;
            words(worst, says_why, book)
        };
        let moves = || incident.lines.iter().filter(|line| line.record.kind == Kind::Moved);
        let taken: Vec<&Line<'_>> =
            moves().filter(|line| line.record.from != line.record.node).collect();
        if !taken.is_empty() {
            text += &format!("; {}", takeovers_in_words(&taken, book));
        } else if let Some(continued) = incident.line_of(&Kind::Continued) {
            let says_why = false;
            text += &format!("; {}", words(continued, says_why, book));
        }
        // A router that never followed counts as the longest outage.
        let length = |line: &&Line<'_>| line.unanswered_ms.or(line.router.map(|_| u32::MAX));
        if let Some(longest) = moves().max_by_key(length).and_then(outage) {
            text += &format!("; {longest}");
        }
        Self {
            id: incident.id.to_string(),
            at: incident.at(),
            noticed: incident.noticed(journal),
            text,
        }
    }
}

/// The latest `count` incidents that somebody may have to act on, newest first. Planned changes are
/// none.
pub(crate) fn latest_incidents(
    journal: &Journal,
    count: usize,
    book: &AddressBook,
) -> Vec<Summary> {
    incidents(journal)
        .iter()
        .rev()
        .filter_map(|incident| Summary::new(journal, incident, book))
        .take(count)
        .collect()
}

/// An incident that somebody may have to act on.
pub struct RecentIncident<'j> {
    /// The incident in one line.
    pub summary: Summary,
    incident: Incident<'j>,
}

impl RecentIncident<'_> {
    /// Whether the incident began with the orderly stop of a node, which may only be restarting.
    pub fn is_stop(&self) -> bool {
        self.incident.root().is_some_and(|root| root.kind == Kind::Left)
    }

    /// The events, each with up to `max_vips` addresses. They take several times the memory of
    /// their records.
    pub fn events(&self, max_vips: usize, book: &AddressBook) -> Vec<Event> {
        let says_why = self.incident.root().is_none();
        let lines = self.incident.lines.iter();
        lines.map(|line| Event::new(&self.incident, line, Some(max_vips), says_why, book)).collect()
    }
}

/// The incidents from `since` on that somebody may have to act on, oldest first.
pub(crate) fn incidents_since<'j>(
    journal: &'j Journal,
    since: WallTime,
    book: &'j AddressBook,
) -> impl Iterator<Item = RecentIncident<'j>> {
    let mut recent = journal.newest().take_while(|record| record.at >= since);
    let is_calm = recent.all(|record| record.kind.level() != Level::Incident);
    let all = if is_calm { Vec::new() } else { incidents(journal) };
    all.into_iter().filter(move |incident| incident.at() >= since).filter_map(move |incident| {
        Some(RecentIncident { summary: Summary::new(journal, &incident, book)?, incident })
    })
}

/// Everything from `since` on that people are notified of, oldest first. Beside the incidents,
/// these are the stop of a node that leaves no quorum, and the return of a node that they miss.
pub fn notifications_since<'j>(
    journal: &'j Journal,
    since: WallTime,
    book: &'j AddressBook,
) -> impl Iterator<Item = RecentIncident<'j>> {
    let has_news = journal.newest().take_while(|record| record.at >= since).any(|record| {
        record.kind.level() == Level::Incident
            || matches!(record.kind, Kind::Continued | Kind::Joined)
    });
    let mut recent = if has_news { incidents(journal) } else { Vec::new() };
    recent.retain(|incident| incident.at() >= since);
    let returned: BTreeSet<&str> = recent.iter().filter_map(ended_absence).collect();
    recent.into_iter().filter_map(move |incident| {
        let first = incident.lines.first()?;
        let is_lasting_stop = first.record.kind == Kind::Left
            && incident.line_of(&Kind::Continued).is_some()
            && !returned.contains(first.record.key.as_str());
        let is_awaited_return =
            ended_absence(&incident).is_some_and(|key| journal.has(&Kind::Told, key));
        let summary = if is_lasting_stop || is_awaited_return {
            Summary::starting_with(first, journal, &incident, book)
        } else {
            Summary::new(journal, &incident, book)?
        };
        Some(RecentIncident { summary, incident })
    })
}

/// If the incident is the return of a node: the key of that node's death or stop.
fn ended_absence<'j>(incident: &Incident<'j>) -> Option<&'j str> {
    let began = incident.line_of(&Kind::Joined)?.began?;
    matches!(began.kind, Kind::Died | Kind::Left).then_some(began.key.as_str())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::LogId;
    use crate::history::record::MARGIN_MS;
    use crate::history::samples::{cluster, journal, moved, night, node, record};

    /// No VIP has a name.
    fn nobody() -> AddressBook {
        AddressBook::default()
    }

    fn show(journal: &Journal, conditions: &[(&str, &str)]) -> Vec<Event> {
        let now = WallTime::from_millis(1_777_946_400_000);
        let mut filter = Filter::default();
        for (name, value) in conditions.iter() {
            filter.set(now, name, value).unwrap();
        }
        Timeline::new(journal, &filter, now, None, &nobody()).events
    }

    /// Events tell the on-call engineer what broke, and whom to call.
    #[test]
    fn events_tell_names_and_teams() {
        let book: AddressBook = serde_json::from_str(
            r#"{"names": {"10.99.0.100": ["shop.example.com", "www.example.com"], "10.99.0.250": ["other.example.com"]},
                "pools": {"web": {"annotations": {"team": "shop"}}, "other": {"description": "x"}}}"#,
        )
        .unwrap();
        let journal = journal("edge-b", night());
        let timeline =
            Timeline::new(&journal, &Filter::default(), WallTime::default(), None, &book);
        let lines = messages(&timeline.events);
        for name in
            ["10.99.0.100 (shop.example.com) of web", "(10.99.0.100 shop.example.com and 2 more)"]
        {
            assert!(lines.contains(name), "{lines}");
        }
        let json: serde_json::Value = serde_json::from_str(&timeline.to_json()).unwrap();
        assert_eq!(
            json["names"],
            serde_json::json!({"10.99.0.100": ["shop.example.com", "www.example.com"]})
        );
        assert_eq!(json["pools"], serde_json::json!({"web": {"annotations": {"team": "shop"}}}));
    }

    fn messages(events: &[Event]) -> String {
        events.iter().map(|event| format!("{} {}\n", event.time, event.message)).collect()
    }

    #[test]
    fn shared_events_are_one_line() {
        insta::assert_snapshot!(messages(&show(&cluster(), &[])));
    }

    #[test]
    fn json_is_an_interface() {
        let of_vip = show(&cluster(), &[("vip", "10.99.0.102")]);
        insta::assert_snapshot!(serde_json::to_string_pretty(&of_vip).unwrap());
    }

    #[test]
    fn filters_keep_the_cause() {
        let journal = cluster();
        let count = |conditions: &[(&str, &str)]| show(&cluster(), conditions).len();
        assert_eq!(show(&journal, &[]).len(), 9);
        assert_eq!(count(&[("since", "12h")]), 4);
        assert_eq!(count(&[("since", "12h"), ("kind", "moved")]), 1);
        // The death, and the move from edge-a.
        assert_eq!(count(&[("vip", "10.99.0.103")]), 2);
        assert_eq!(count(&[("node", "edge-c")]), 2);
        assert_eq!(count(&[("pool", "db")]), 0);
        let newest = show(&journal, &[("limit", "1"), ("vips", "0")]);
        assert_eq!((newest.len(), newest[0].kind.clone()), (1, Kind::CheckFailed));
        let serious = show(&journal, &[("level", "incident")]);
        assert!(
            serious.iter().all(|event| event.level == Level::Incident)
                && (1..9).contains(&serious.len())
        );
        // Without the line above it, a move says why.
        let reason = |event: &Event| event.message.contains(&event.reason);
        assert!(show(&journal, &[("kind", "moved")]).iter().all(reason));
    }

    #[test]
    fn move_names_the_former_owner_once() {
        let record = moved(0, "edge-b", "edge-a", &["10.99.0.100"], 18).because("edge-a: cordoned");
        let events = show(&journal("edge-b", vec![record]), &[]);
        assert_eq!(
            events[0].message,
            "edge-b took 10.99.0.100 of web from edge-a: cordoned; nobody answered for at most 18 ms"
        );
        assert_eq!(events[0].reason, "edge-a: cordoned");
    }

    /// The pool `shop` was `web` when its VIPs moved.
    #[test]
    fn renamed_pool_keeps_its_past() {
        // Another pool has the first VIP now.
        let vips_of_pool = ["10.99.0.101".parse().unwrap()].into();
        let filter =
            Filter { pool: Some("shop".parse().unwrap()), vips_of_pool, ..Filter::default() };
        let journal = journal(
            "edge-b",
            vec![moved(0, "edge-b", "edge-a", &["10.99.0.100", "10.99.0.101"], 18)],
        );
        assert_eq!(
            Timeline::new(&journal, &filter, WallTime::from_millis(0), None, &nobody())
                .events
                .len(),
            1
        );
    }

    /// nginx hangs, and its check fails after two more runs.
    #[test]
    fn moves_include_the_time_until_a_check_fails() {
        let of_life = |record: Record| Record { cause: "edge-a@1".to_owned(), ..record };
        let failed = Record {
            unanswered_ms: Some(2_400),
            ..record(5_000, Kind::CheckFailed, "edge-a").because("nginx")
        };
        let events =
            vec![of_life(failed), of_life(moved(5_100, "edge-b", "edge-a", &["10.99.0.100"], 90))];
        let journal = journal("edge-b", events);
        let bounds: Vec<Option<u32>> =
            show(&journal, &[]).iter().map(|event| event.unanswered_ms).collect();
        assert_eq!(bounds, [None, Some(2_490)]);
        let text = latest_incidents(&journal, 1, &nobody()).remove(0).text;
        assert_eq!(
            text,
            "the check nginx fails on edge-a; edge-b took 10.99.0.100; nobody answered for at most 2490 ms"
        );
    }

    /// To its peers, a standby whose daemon crashes looks like one that was stopped.
    #[test]
    fn crash_replaces_the_stop_that_peers_recorded() {
        let of_life = |record: Record| Record {
            key: "edge-a@1".to_owned(),
            cause: "edge-a@1".to_owned(),
            ..record
        };
        let left = of_life(record(0, Kind::Left, "edge-a").because("it was stopped"));
        let died = of_life(
            record(0, Kind::Died, "edge-a").because(crate::history::record::End::Crashed.as_str()),
        );
        let events = show(&journal("edge-b", vec![left, died]), &[]);
        let messages: Vec<&str> = events.iter().map(|event| &*event.message).collect();
        assert_eq!(messages, ["edge-a went down: its daemon ended unexpectedly"]);
    }

    /// edge-a freezes for a minute. If it runs an earlier build, it then blames the survivor.
    #[test]
    fn survivor_was_never_away() {
        let about = |key: &str, record: Record| Record {
            key: key.to_owned(),
            cause: "a@1".to_owned(),
            ..record
        };
        let records = vec![
            about("a@1", record(0, Kind::Died, "edge-a").because(End::Unreachable.as_str())),
            about("b@1", record(0, Kind::Continued, "edge-b").because("without edge-a")),
            about("a@1", record(59_000, Kind::Lapsed, "edge-a")),
            about("b@1", record(60_000, Kind::Died, "edge-b").because(End::LostLease.as_str())),
            record(60_000, Kind::Joined, "edge-a"),
            record(60_000, Kind::Joined, "edge-b"),
        ];
        let events = show(&journal("edge-b", records), &[]);
        let messages: Vec<&str> = events.iter().map(|event| &*event.message).collect();
        assert_eq!(
            messages,
            [
                "edge-a became unreachable: it is down or cut off",
                "edge-a dropped out of the cluster",
                "edge-b continues without edge-a",
                "edge-a is a member again, after 60 s"
            ]
        );
    }

    /// All nodes lost their power, and nobody saw it.
    #[test]
    fn time_without_an_owner_is_named() {
        let taken = |at| Record {
            from: None,
            unanswered_ms: None,
            ..moved(at, "edge-b", "edge-a", &["10.99.0.100"], 0)
        };
        let owner = moved(0, "edge-a", "edge-b", &["10.99.0.100"], 18);
        let died = record(3_600_000, Kind::Died, "edge-a");
        let unserved = Record { node: None, kind: Kind::Unserved, ..taken(9_000_000) };
        let events = vec![owner, died, taken(6_000_000), unserved, taken(9_030_000)];
        let events = show(&journal("edge-b", events), &[("kind", "moved")]);
        let words: Vec<&str> = events
            .iter()
            .filter_map(|event| event.message.split_once("had no owner"))
            .map(|it| it.1)
            .collect();
        assert_eq!(words, [" for 40 min", " for 30 s"]);

        // The last owner of the first VIP is unknown.
        let both = Record {
            vips: moved(0, "x", "", &["10.99.0.99", "10.99.0.100"], 0).vips,
            ..taken(6_000_000)
        };
        let events = vec![
            moved(0, "edge-a", "", &["10.99.0.100"], 0),
            record(3_600_000, Kind::Died, "edge-a"),
            both,
        ];
        let lasted = show(&journal("edge-b", events), &[]).last().unwrap().lasted_ms;
        assert_eq!(lasted, Some(2_400_000));
    }

    /// An outage of 15 s after a stop, and then a busy night.
    #[test]
    fn totals_ignore_the_limit() {
        let stop = Record { cause: "a@1".to_owned(), ..record(0, Kind::Left, "edge-a") };
        let end = moved(15_000, "edge-b", "edge-a", &["10.99.0.100"], 15_000);
        let mut records = vec![stop, Record { cause: "a@1".to_owned(), ..end }];
        records.extend((1..=600).map(|at| record(at * 60_000, Kind::CheckFailed, "edge-c")));
        let journal = journal("edge-b", records);
        let filter = Filter { limit: Some(5), ..Filter::default() };
        let timeline = Timeline::new(&journal, &filter, WallTime::default(), None, &nobody());
        let totals = Totals { incidents: 601, longest_unanswered_ms: Some(15_000) };
        assert_eq!((timeline.events.len(), timeline.totals), (5, Some(totals)));
        assert_eq!(show(&journal, &[("level", "incident")])[0].unanswered_ms, Some(15_000));
    }

    #[test]
    fn limit_of_incidents_cuts_none() {
        let kinds = |most| -> Vec<Kind> {
            let events = show(&cluster(), &[("level", "incident"), ("incidents", most)]);
            events.into_iter().map(|event| event.kind).collect()
        };
        assert_eq!(kinds("2"), [Kind::Refused, Kind::CheckFailed]);
        assert_eq!(kinds("3")[..3], [Kind::Died, Kind::Moved, Kind::Moved]);
    }

    #[test]
    fn incidents_are_summed_up() {
        let text: String = latest_incidents(&cluster(), 9, &nobody())
            .iter()
            .map(|it| format!("{} {} {}\n", it.id, it.at, it.text))
            .collect();
        insta::assert_snapshot!(text);
    }

    /// A node is drained each morning in the same incarnation.
    #[test]
    fn repeated_causes_are_separate_incidents() {
        let day = 86_400_000;
        let drained =
            |at| Record { cause: "edge-a@1".to_owned(), ..record(at, Kind::Drained, "edge-a") };
        let moved = |at| Record {
            lingered: true,
            cause: "edge-a@1".to_owned(),
            ..moved(at, "edge-b", "edge-a", &["10.99.0.100"], 18)
        };
        let events = show(
            &journal("edge-a", vec![drained(0), drained(day), moved(90), moved(day + 90)]),
            &[],
        );
        let kinds: Vec<&str> = events.iter().map(|event| event.kind.as_str()).collect();
        assert_eq!(kinds, ["drained", "moved", "drained", "moved"]);
        assert!(
            events[0].incident == events[1].incident && events[1].incident != events[2].incident
        );
        // The bound of 18 ms would hold if the interface had failed.
        assert_eq!(events[1].unanswered_ms, Some(MARGIN_MS));
    }

    /// A switch restarts: for 40 s no node hears another.
    #[test]
    fn interruptions_name_their_duration() {
        let of_life = |record: Record| Record {
            key: "edge-b@1".to_owned(),
            cause: "edge-b@1".to_owned(),
            ..record
        };
        let claim = |at, kind| Record {
            vips: moved(0, "x", "", &["10.99.0.107"], 0).vips,
            ..record(at, kind, "edge-b")
        };
        let again = Record {
            cause: "edge-b@1".to_owned(),
            ..moved(41_500, "edge-b", "edge-b", &["10.99.0.100"], 41_400)
        };
        let events = vec![
            of_life(record(0, Kind::Lapsed, "edge-b")),
            of_life(
                record(1_000, Kind::NoMajority, "edge-b").because("1 of 3 nodes, itself included"),
            ),
            record(41_000, Kind::Majority, "edge-b"),
            record(41_200, Kind::Joined, "edge-b"),
            again,
            record(50_000, Kind::CheckFailed, "edge-b").because("nginx"),
            record(51_000, Kind::CheckFailed, "edge-b").because("php"),
            record(52_500, Kind::CheckPassed, "edge-b").because("nginx"),
            claim(60_000, Kind::Claimed).because("02:00:00:00:00:77 claims it on eth0"),
            claim(86_460_000, Kind::ClaimOver),
            record(86_470_000, Kind::Drained, "edge-b"),
            record(261_870_001, Kind::Resumed, "edge-b"),
        ];
        let journal = journal("edge-b", events);
        insta::assert_snapshot!(messages(&show(&journal, &[])), @"
        2026-05-04T12:00:00Z edge-b dropped out of the cluster
        2026-05-04T12:00:01Z edge-b has no quorum: 1 of 3 nodes, itself included
        2026-05-04T12:00:41.500Z edge-b serves 10.99.0.100 of web again: nobody answered for at most 42 s
        2026-05-04T12:00:41Z edge-b has a quorum again, after 40 s
        2026-05-04T12:00:41.200Z edge-b is a member again, after 42 s
        2026-05-04T12:00:50Z the check nginx fails on edge-b
        2026-05-04T12:00:51Z the check php fails on edge-b
        2026-05-04T12:00:52.500Z the check nginx passes on edge-b again, after 3 s
        2026-05-04T12:01:00Z a foreign host claims 10.99.0.107: 02:00:00:00:00:77 claims it on eth0
        2026-05-05T12:01:00Z no foreign host claims 10.99.0.107 any more, after 24 h
        2026-05-05T12:01:10Z edge-b is drained
        2026-05-07T12:44:30.001Z edge-b takes VIPs again, after 2 days 1 h
        ");
        let incidents: Vec<String> =
            latest_incidents(&journal, 9, &nobody()).into_iter().rev().map(|it| it.text).collect();
        assert_eq!(incidents.len(), 4, "{incidents:?}");
        assert_eq!(
            incidents[0],
            "edge-b dropped out of the cluster; nobody answered for at most 42 s"
        );
    }

    #[test]
    fn recent_incidents_have_their_events() {
        let journal = cluster();
        let hour = 3_600_000;
        let book = nobody();
        let since = |millis| -> Vec<_> {
            let recent = incidents_since(&journal, record(millis, Kind::Died, "x").at, &book);
            recent.map(|it| (it.summary.clone(), it.events(1, &book))).collect()
        };
        // The death and the moves after it, the refused commit, the failed check.
        let sizes = |millis| -> Vec<usize> {
            since(millis).iter().map(|(_, events)| events.len()).collect()
        };
        assert_eq!(
            (sizes(0), sizes(2 * hour), sizes(14 * hour)),
            (vec![3, 1, 1], vec![1, 1], Vec::new())
        );
        let (death, events) = since(0).remove(0);
        assert!(
            death.text.starts_with("edge-a went down")
                && events.iter().all(|event| event.incident == death.id)
        );
        assert_eq!((events[1].count, events[1].vips.len()), (Some(3), 1));
    }

    /// 900 events and a death on each of 30 days. The dead node had a third of 10,000 VIPs. A check
    /// fails and passes all the time, and a VIP moves each time.
    #[test]
    fn busy_month_is_kept_whole() {
        let vips = |day: u32| {
            (0..10_000_u32)
                .filter(move |at| at.wrapping_mul(2_654_435_761).wrapping_add(day) % 3 == 0)
        };
        let address =
            |at: u32| Vip::new(std::net::Ipv4Addr::from(0x0a63_0001 + at).into()).unwrap();
        let mut records = Vec::new();
        for day in 0..30 {
            let start = u64::from(day) * 86_400_000;
            let of_check = |record: Record| Record { cause: "b@1".to_owned(), ..record };
            records.extend((0..300).flat_map(|number| {
                let at = start + number * 280_000;
                let moved = Record {
                    lingered: true,
                    ..moved(at + 50, "edge-c", "edge-b", &["10.98.0.1"], 30)
                };
                [
                    record(at, Kind::CheckFailed, "edge-b"),
                    moved,
                    record(at + 99_000, Kind::CheckPassed, "edge-b"),
                ]
                .map(of_check)
            }));
            let life = format!("edge-a@{day}");
            let died = record(start, Kind::Died, "edge-a");
            records.push(Record { key: life.clone(), cause: life.clone(), ..died });
            let all: VipList = vips(day).map(address).collect();
            let part = |vips| Record {
                vips,
                cause: life.clone(),
                ..moved(start + 200, "edge-b", "edge-a", &[], 259)
            };
            records.extend(all.split(300).into_iter().map(part));
        }
        let count = records.len();
        let journal = journal("edge-b", records);
        assert_eq!(journal.records().count(), count);
        let moves = show(&journal, &[("vip", "10.99.3.7"), ("kind", "moved"), ("vips", "1")]);
        assert_eq!(
            moves.len(),
            (0..30)
                .filter(|day| vips(*day).any(|at| address(at).to_string() == "10.99.3.7"))
                .count()
        );
        assert!(moves.len() > 5 && moves.iter().all(|event| event.count > Some(3_000)));
        // Each failure is followed by its own move.
        let events = show(&journal, &[("vip", "10.98.0.1"), ("vips", "0")]);
        assert!(
            events.len() == 30 * 600
                && events.chunks(2).all(|pair| pair[0].incident == pair[1].incident)
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

        /// The records of three nodes arrive in any order, in parts of any size, on nodes that also
        /// write their own.
        #[test]
        fn order_of_arrival_does_not_matter(order in Just(vec![0, 1, 2]).prop_shuffle(), size in 60..600_usize) {
            let logs = ["edge-a", "edge-b", "edge-c"].map(|name| journal(name, night()));
            let mut reader = Journal::new(LogId { node: node("edge-d"), epoch: 1 });
            for log in order.iter().map(|at| &logs[*at]) {
                let mut after = 0;
                while let Some(part) = log.part(log.own(), after, size) {
                    after = part.upto;
                    prop_assert!(reader.take(part));
                }
            }
            let mut whole = Journal::new(LogId { node: node("edge-e"), epoch: 2 });
            for log in logs.iter() { whole.take(log.part(log.own(), 0, usize::MAX).unwrap()); }
            prop_assert_eq!(show(&reader, &[]), show(&whole, &[]));
        }
    }

    #[test]
    fn outage_includes_a_late_router() {
        let about_router = |millis: u64, kind: Kind, lag: Option<u32>, lingered: bool| {
            let record = moved(millis, "edge-b", "", &["10.99.0.100"], 0).because("10.99.0.1");
            Record { kind, unanswered_ms: lag, lingered, cause: "a move".to_owned(), ..record }
        };
        let line = |lingered: bool, more: &[Record]| {
            let took =
                Record { lingered, ..moved(1_000, "edge-b", "edge-a", &["10.99.0.100"], 200) };
            let event =
                show(&journal("edge-b", [&[took], more].concat()), &[("kind", "moved")]).remove(0);
            (event.unanswered_ms, event.message.split_once(": ").unwrap().1.to_owned())
        };
        let lags = about_router(1_001, Kind::NotFollowed, None, false);
        assert_eq!(
            line(false, std::slice::from_ref(&lags)),
            (None, "the router 10.99.0.1 did not follow".to_owned())
        );
        let late = [lags, about_router(6_001, Kind::Followed, Some(5_000), true)];
        assert_eq!(
            line(false, &late),
            (Some(5_200), "clients behind 10.99.0.1 had no answer for at most 5200 ms".to_owned())
        );
        assert_eq!(
            line(true, &late).0,
            Some(200),
            "the former owner accepted the router's packets"
        );
        assert_eq!(
            line(false, &[about_router(60_000, Kind::NotFollowed, None, false)]).0,
            Some(200)
        );
    }
}
