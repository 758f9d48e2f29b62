//! Finds the facts that a commit adds to the history, for its message.
//!
//! Records often arrive after the status has shown their event. The log never repeats that event.
//! It adds what no status can show: the real cause of an absence, and the length of an outage.

use std::collections::BTreeSet;

use super::files::{FOLDER, parse};
use super::incident::{Incident, Line, incidents};
use super::recent::Origin;
use super::record::{End, Kind, Level, Record};
use super::timeline::words;
use crate::aftermath::SHORTEST_OUTAGE_MS;
use crate::files::{Files, changed_at};
use crate::{AddressBook, WallTime};
use rendezvip_types::duration::roughly;
use rendezvip_types::name::NodeName;

/// The new records of one commit.
#[derive(Debug, Default)]
pub(crate) struct News {
    /// The facts that neither the previous status nor the new one shows.
    pub(crate) facts: Vec<Fact>,
    /// The other new records that are worth a commit, the gravest first.
    pub sentences: Vec<String>,
    /// The nodes whose daemons ended with VIPs. The status calls them stopped, like any other.
    pub abrupt_stops: BTreeSet<NodeName>,
    /// Whether a check or a link that used to work has failed. No commit is to blame for that.
    pub has_host_fault: bool,
}

/// The kinds of facts, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Cause,
    Incident,
    SourceBack,
    Notice,
    Measurement,
    /// A pause in which nothing moved. It is worth no commit of its own.
    Pause,
}

/// A fact that no status shows.
#[derive(Debug)]
pub(crate) struct Fact {
    pub rank: Rank,
    pub text: String,
    /// The node whose absence the fact may explain.
    pub absent: Option<NodeName>,
    /// For a fault that is over: its first record.
    pub origin: Option<Origin>,
    pub at: WallTime,
}

impl News {
    /// Compares the files of a commit with those of its parent.
    pub(crate) fn of(previous: &Files, files: &Files, book: &AddressBook) -> Self {
        let changed = files.keys().filter(|path| previous.get(*path) != files.get(*path));
        let days: Vec<&String> = changed.filter(|path| path.starts_with(FOLDER)).collect();
        // The first report tells the present, however long the history is.
        if days.is_empty() || previous.is_empty() {
            return Self::default();
        }
        let [before, after] =
            [previous, files].map(|files| parse(days.iter().filter_map(|day| files.get(*day))));
        let known: BTreeSet<_> = before.records().map(|(_, _, record)| identity(record)).collect();
        let incidents = incidents(&after);
        let teller = Teller { incidents: &incidents, told_until: changed_at(previous), book };

        let mut news = Self::default();
        let mut others = Vec::new();
        for incident in &incidents {
            for line in incident.lines.iter().filter(|it| !known.contains(&identity(it.record))) {
                news.note_fault(line.record);
                if let Some((rank, text)) = teller.hidden_fact(incident, line) {
                    let origin = line.began.map(Origin::of);
                    news.facts.push(Fact {
                        rank,
                        text,
                        absent: absent_node(line.record),
                        origin,
                        at: line.record.at,
                    });
                } else {
                    others.extend(teller.plain_fact(incident, line));
                }
            }
        }
        news.facts.dedup_by(|one, other| one.text == other.text);
        others.sort();
        others.dedup();
        news.sentences = others.into_iter().map(|(_, sentence)| sentence).collect();
        news
    }

    /// Whether the records only confirm earlier commits, or tell of pauses in which nothing moved.
    pub(crate) fn can_wait(&self) -> bool {
        self.sentences.is_empty() && self.facts.iter().all(|fact| fact.rank == Rank::Pause)
    }

    fn note_fault(&mut self, record: &Record) {
        let Some(node) = &record.node else { return };
        match record.kind {
            Kind::Died if is_abrupt_stop(record) => {
                self.abrupt_stops.insert(node.clone());
            }
            // A check that has never passed gets no record of a node.
            Kind::CheckFailed | Kind::InterfaceDown | Kind::LinkBad => self.has_host_fault = true,
            _ => {}
        }
    }
}

fn identity(record: &Record) -> impl Ord + '_ {
    (record.at, &record.kind, &record.node, &record.pool)
}

/// The node of a record about its end, its link or its return.
fn absent_node(record: &Record) -> Option<NodeName> {
    let kinds = [Kind::Died, Kind::Lapsed, Kind::Joined, Kind::InterfaceDown, Kind::InterfaceUp];
    let is_about_absence = kinds.contains(&record.kind) || record.kind == Kind::Rebooted;
    if is_about_absence { record.node.clone() } else { None }
}

fn is_abrupt_stop(record: &Record) -> bool {
    matches!(record.end(), End::WithoutHandover | End::Crashed)
}

/// Puts new records into sentences.
struct Teller<'a> {
    incidents: &'a [Incident<'a>],
    /// The time of the latest change of the status.
    told_until: Option<WallTime>,
    book: &'a AddressBook,
}

impl Teller<'_> {
    /// Whether a status has shown the event before its record arrived.
    fn is_told(&self, record: &Record) -> bool {
        self.told_until.is_some_and(|at| record.at.whole_second() <= at)
    }

    /// The fact in a line that neither an earlier status nor the new one shows.
    fn hidden_fact(&self, incident: &Incident<'_>, line: &Line<'_>) -> Option<(Rank, String)> {
        let record = line.record;
        let rank = match &record.kind {
            Kind::Paused => Some(Rank::Pause),
            Kind::SourceBack => Some(Rank::SourceBack),
            Kind::Rebooted => Some(Rank::Cause),
            _ => None,
        };
        if let Some(rank) = rank {
            return Some((rank, self.words(incident, line)));
        }
        if self.is_told(record)
            && let Some(cause) = self.real_cause(incident, record)
        {
            return Some((Rank::Cause, cause));
        }
        // The fault began and ended between two commits, as during an outage of the git server.
        let began = line.began.filter(|it| it.kind.level() == Level::Incident)?;
        // A lost quorum only follows from an absence, which has a record of its own.
        if self.is_told(began) || began.kind == Kind::NoMajority {
            return None;
        }
        Some((Rank::Incident, self.past_fault(began, line.lasted_ms?)))
    }

    /// A fault that began with this record, and is over.
    fn past_fault(&self, began: &Record, lasted_ms: u64) -> String {
        let Record { kind, node, reason, .. } = began;
        let name = node.as_ref().map_or("a node", NodeName::as_str);
        let lasted = roughly(lasted_ms);
        match kind {
            Kind::CheckFailed => format!("the check {reason} failed on {name} for {lasted}"),
            Kind::InterfaceDown => format!("{name} had no link on {reason} for {lasted}"),
            Kind::LinkBad => format!("{name} lost packets for {lasted}"),
            Kind::Died | Kind::Lapsed => format!("{name} was no member for {lasted}"),
            _ => format!("for {lasted}, {}", words(&Line::new(began), false, self.book)),
        }
    }

    /// Why a node was absent. Only the node itself knows that, and tells it after its return.
    fn real_cause(&self, incident: &Incident<'_>, record: &Record) -> Option<String> {
        let node = record.node.as_ref()?;
        match record.kind {
            Kind::Died if is_abrupt_stop(record) => {
                Some(format!("the daemon of {node} had ended abruptly"))
            }
            Kind::InterfaceDown => Some(format!("{node} had lost its link on {}", record.reason)),
            Kind::Lapsed if incident.line_of(&Kind::Died).is_some() => {
                let mut roots = self.incidents.iter().filter_map(Incident::root);
                let has_lost_link =
                    roots.any(|it| it.kind == Kind::InterfaceDown && it.cause == record.cause);
                (!has_lost_link).then(|| format!("{node} had only stalled, or been cut off"))
            }
            _ => None,
        }
    }

    /// The fact in any other line. `None` if it only confirms a status.
    fn plain_fact(&self, incident: &Incident<'_>, line: &Line<'_>) -> Option<(Rank, String)> {
        let record = line.record;
        // After a pause, nodes join again and take their own VIPs.
        let has_not_moved = record.kind == Kind::Moved
            && record.from == record.node
            && line.outage_ms() < Some(SHORTEST_OUTAGE_MS);
        if has_not_moved || matches!(record.kind, Kind::Joined | Kind::Continued) {
            return None;
        }
        if !self.is_told(record) {
            let is_incident = record.kind.level() == Level::Incident;
            let rank = if is_incident { Rank::Incident } else { Rank::Notice };
            return Some((rank, self.words(incident, line)));
        }
        // A report on availability needs the length of each outage, and an auditor each move and
        // each order.
        let is_needed = match record.kind {
            Kind::Moved => record.from.is_some() || line.outage_ms().is_some(),
            Kind::Activated => false,
            Kind::KeysChanged => true,
            _ => !record.user.is_empty(),
        };
        is_needed.then(|| (Rank::Measurement, self.words(incident, line)))
    }

    fn words(&self, incident: &Incident<'_>, line: &Line<'_>) -> String {
        let says_why = incident.root().is_none();
        words(line, says_why, self.book)
    }
}

#[cfg(test)]
mod tests {
    use super::super::files::render;
    use super::super::samples::{journal, moved, night, record};
    use super::*;
    use crate::files::SUMMARY;

    /// The files with these records, and a status that last changed this long after the start.
    fn files(records: &[Record], changed_after_ms: u64) -> Files {
        let at = record(changed_after_ms, Kind::Joined, "edge-a").at.whole_second();
        let mut files = render(&journal("edge-b", records.to_vec()));
        files.insert(SUMMARY.to_owned(), format!("# lab\n\nLast changed at {at}.\n"));
        files.insert("state.yaml".to_owned(), at.to_string());
        files
    }

    fn news(previous: &Files, files: &Files) -> News {
        News::of(previous, files, &AddressBook::default())
    }

    fn of_life(record: Record) -> Record {
        Record { cause: "edge-a@1".to_owned(), ..record }
    }

    fn end(kind: Kind, how: End) -> Record {
        let record = of_life(record(5_000, kind, "edge-a").because(how.as_str()));
        Record { key: record.cause.clone(), ..record }
    }

    /// The sentences for records that arrive after a status has shown their events.
    fn late(known: &[Record], new: &[Record]) -> Vec<String> {
        let news = news(&files(known, 60_000), &files(&[known, new].concat(), 60_000));
        let facts = news.facts.into_iter().map(|fact| fact.text);
        facts.chain(news.sentences).collect()
    }

    #[test]
    fn untold_events_are_news() {
        let night = night();
        let old = files(&night[..2], 1_000);
        assert!(news(&old, &old).can_wait());
        let sentences = news(&old, &files(&night[..5], 1_000)).sentences;
        assert_eq!(sentences[0], "edge-a went down: it sent no heartbeat");
        assert_eq!(sentences.len(), 2);
    }

    #[test]
    fn late_move_adds_its_outage() {
        let takeover = of_life(moved(5_100, "edge-b", "edge-a", &["10.99.0.100"], 133));
        assert_eq!(
            late(&[end(Kind::Died, End::Silent)], &[takeover]),
            ["edge-b took 10.99.0.100 of web from edge-a: nobody answered for at most 133 ms"]
        );
    }

    #[test]
    fn returned_node_tells_the_cause() {
        let death = [end(Kind::Died, End::Silent)];
        let lapse = end(Kind::Lapsed, End::LostLease);
        let link = of_life(record(4_990, Kind::InterfaceDown, "edge-a").because("eth0"));
        assert_eq!(late(&death, &[link, lapse.clone()]), ["edge-a had lost its link on eth0"]);
        assert_eq!(late(&death, &[lapse]), ["edge-a had only stalled, or been cut off"]);
        assert_eq!(
            late(&[end(Kind::Left, End::Stopped)], &[end(Kind::Died, End::Crashed)]),
            ["the daemon of edge-a had ended abruptly"]
        );
    }

    #[test]
    fn fault_between_commits_is_told() {
        let records = [end(Kind::Died, End::Silent), record(45_000, Kind::Joined, "edge-a")];
        let news = news(&files(&[], 0), &files(&records, 60_000));
        assert_eq!(news.facts[0].text, "edge-a was no member for 40 s");
    }

    #[test]
    fn confirmations_and_pauses_can_wait() {
        let can_wait = |record| news(&files(&[], 60_000), &files(&[record], 60_000)).can_wait();
        assert!(can_wait(end(Kind::Died, End::Silent)));
        assert!(can_wait(record(70_000, Kind::Paused, "edge-a").because("paused for 1 s")));
        assert!(can_wait(record(70_000, Kind::Joined, "edge-a")));
        assert!(can_wait(moved(70_000, "edge-a", "edge-a", &["10.99.0.100"], 600)));
        assert!(!can_wait(record(70_000, Kind::HookFailed, "edge-a").because("promote")));
        assert!(!can_wait(moved(5_100, "edge-b", "edge-a", &["10.99.0.100"], 133)));
    }
}
