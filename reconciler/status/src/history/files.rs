//! Reads and writes the history on the status branch, as one file of JSON lines for each day.
//!
//! A commit changes the files of the days on which something happened, so a month of history costs
//! little. The node that writes may have been reinstalled a moment ago: what others wrote before
//! stays.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::journal::{Journal, LogId, Part};
use super::record::{Kind, Record};
use super::timeline::{Summary, latest_incidents};
use crate::files::Files;
use crate::markdown::Markdown;
use crate::{AddressBook, WallTime};
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// The directory below `status/`.
pub const FOLDER: &str = "history";
/// The file with the latest incidents.
const SUMMARY: &str = "SUMMARY.md";
/// The number of incidents in the summary.
const INCIDENTS: usize = 5;
/// Maximum size of all files. The oldest days go first.
const MAX_BYTES: usize = 8 << 20;
/// Maximum time between a move and the event on its former owner that caused it.
const CAUSE_DISTANCE_MS: u64 = 10_000;

/// A line of a file.
#[derive(Serialize)]
struct Line<'r> {
    #[serde(flatten)]
    place: Place,
    #[serde(flatten)]
    record: &'r Record,
}

/// The part of a line beside its record.
#[derive(Serialize, Deserialize)]
struct Place {
    /// The node that wrote the record, the node's epoch, and the record's number in that log.
    log: (NodeName, u64, u32),
}

/// The file of a day. Paths sort by their days.
pub fn path(at: WallTime) -> String {
    let day = at.to_string();
    format!("{FOLDER}/{}.jsonl", day.get(..10).unwrap_or(&day))
}

/// The files of a journal.
pub fn render(journal: &Journal) -> Files {
    let shown = journal.records().filter(|(_, _, record)| record.kind != Kind::Told);
    let mut records: Vec<_> =
        shown.map(|(log, number, record)| (record.at, log, number, record)).collect();
    records.sort_by_key(|(at, log, number, _)| (*at, *log, *number));
    let mut files = Files::new();
    for (at, log, number, record) in records {
        let line = Line { place: Place { log: (log.node.clone(), log.epoch, number) }, record };
        let text = files.entry(path(at)).or_default();
        text.push_str(&serde_json::to_string(&line).expect("a record serializes"));
        text.push('\n');
    }
    files
}

/// Merges the history files of `ours` and `previous`, and drops the oldest days above the size
/// limit.
pub fn merge(previous: &Files, ours: &Files) -> Files {
    let before = previous.iter().filter(|(path, _)| path.starts_with(FOLDER));
    let mut files: Files = before.map(|(path, text)| (path.clone(), text.clone())).collect();
    for (path, text) in ours {
        let merged = match files.get(path) {
            Some(known) if known != text => {
                render(&parse([known, text])).remove(path).unwrap_or_default()
            }
            _ => text.clone(),
        };
        files.insert(path.clone(), merged);
    }
    while files.values().map(String::len).sum::<usize>() > MAX_BYTES && files.len() > 1 {
        files.pop_first();
    }
    files
}

/// The journal in the texts of files. Lines that this version cannot read are skipped.
pub fn parse<'t>(texts: impl IntoIterator<Item = &'t String>) -> Journal {
    let mut logs: BTreeMap<LogId, BTreeMap<u32, Record>> = BTreeMap::new();
    for line in texts.into_iter().flat_map(|text| text.lines()) {
        // Two passes are faster than `flatten`, which copies all values first.
        let Ok(Place { log: (node, epoch, number) }) = serde_json::from_str(line) else { continue };
        // A node of 0.7.0 writes the reason as it has received it.
        let Ok(record) = serde_json::from_str(line).map(Record::with_user_apart) else { continue };
        logs.entry(LogId { node, epoch }).or_default().insert(number, record);
    }
    let mut journal = Journal::default().unbounded();
    for (log, records) in logs {
        let upto = records.last_key_value().map_or(0, |(number, _)| *number);
        journal.take(Part { log, after: 0, upto, records: records.into_iter().collect() });
    }
    journal
}

/// The latest incidents, newest first. Parses only the last two days at first, and more if these
/// have too few.
fn latest(history: &Files, book: &AddressBook) -> Vec<Summary> {
    let mut days = 2;
    loop {
        let some = history.iter().rev().take(days);
        let oldest = some.clone().next_back().map(|(path, _)| path);
        let found = latest_incidents(&parse(some.map(|(_, text)| text)), INCIDENTS, book);
        // An incident may have begun on the day before.
        let is_whole = found.len() == INCIDENTS
            && found.last().is_some_and(|last| Some(&path(last.at)) != oldest);
        if is_whole || days >= history.len() {
            return found;
        }
        days *= 4;
    }
}

/// Adds the history to the status files, and the latest incidents to the summary.
pub fn add(files: &mut Files, history: Files, book: &AddressBook) {
    if let Some(summary) = files.get_mut(SUMMARY) {
        add_incidents(summary, &latest(&history, book));
    }
    files.extend(history);
}

/// Why a VIP went from one node to another one, or to none, if that was its latest event in the
/// files of the last days.
pub(crate) fn causes(
    files: &Files,
) -> impl Fn(&NodeName, Option<&NodeName>, Vip) -> Option<String> {
    let days = files.iter().rev().filter(|(path, _)| path.starts_with(FOLDER)).take(2);
    let journal = parse(days.map(|(_, text)| text));
    move |from, to, vip| {
        let is_about = |record: &&Record| {
            matches!(record.kind, Kind::Moved | Kind::Unserved) && record.vips.contains(vip)
        };
        let latest = journal.newest().find(is_about)?;
        if latest.from.as_ref() != Some(from)
            || latest.node.as_ref() != to
            || latest.reason.is_empty()
        {
            return None;
        }
        Some(own_cause(&journal, latest).unwrap_or_else(|| latest.reason.clone()))
    }
}

/// Why the former owner of a move took no VIPs. Its peers see only the effect, so this searches for
/// the record about that node.
fn own_cause(journal: &Journal, moved: &Record) -> Option<String> {
    if moved.cause.is_empty() {
        return None;
    }
    let from = moved.from.as_ref()?;
    let distance = |record: &&Record| record.at.as_millis().abs_diff(moved.at.as_millis());
    // One incarnation can be drained today, and lose a check tomorrow.
    let nearest = journal
        .newest()
        .filter(|record| record.cause == moved.cause && record.node.as_ref() == Some(from))
        .filter(|record| distance(record) <= CAUSE_DISTANCE_MS)
        .min_by_key(distance)?;
    match nearest.kind {
        Kind::Left => Some(format!("{from} was stopped")),
        Kind::Drained => Some(format!("{from} was drained")),
        Kind::InterfaceDown => Some(format!("{from} lost its link on {}", nearest.reason)),
        _ => None,
    }
}

/// Adds the incidents below the current state and problems, and above the details.
fn add_incidents(summary: &mut String, incidents: &[Summary]) {
    if incidents.is_empty() {
        return;
    }
    let details = summary.find("\n## Nodes\n");
    let mut lines = Markdown::new("\n## Latest incidents\n\n", &[]);
    for Summary { at, text, .. } in incidents {
        lines.add("- {} {}\n", &[&at.whole_second(), text]);
    }
    summary.insert_str(details.unwrap_or(summary.len()), &lines.into_string());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{self, journal, night};
    use crate::history::{Filter, Timeline};

    fn lines(journal: &Journal) -> Vec<String> {
        let all = Timeline::new(
            journal,
            &Filter::default(),
            WallTime::default(),
            None,
            &AddressBook::default(),
        );
        all.events
            .into_iter()
            .map(|event| format!("{} {} {}", event.time, event.incident, event.message))
            .collect()
    }

    #[test]
    fn clone_shows_the_same_lines() {
        let journal = samples::cluster();
        let files = render(&journal);
        assert_eq!(
            files.keys().collect::<Vec<_>>(),
            ["history/2026-05-04.jsonl", "history/2026-05-05.jsonl"]
        );
        assert_eq!(lines(&parse(files.values())), lines(&journal));
    }

    #[test]
    fn reinstalled_writer_keeps_the_files() {
        let old = journal("edge-a", night());
        let new = journal("edge-b", night()[3..].to_vec());
        let both = merge(&render(&old), &render(&new));
        assert_eq!(parse(both.values()).records().count(), night().len() * 2 - 3);
        assert_eq!(merge(&both, &render(&new)), both, "an unchanged history gives identical bytes");
        assert_eq!(merge(&both, &Files::new()), both);
    }

    fn status(summary: &str) -> Files {
        Files::from([
            ("pools/web.yaml".to_owned(), "a".to_owned()),
            (SUMMARY.to_owned(), summary.to_owned()),
        ])
    }

    #[test]
    fn incidents_follow_current_problems() {
        let mut files = status("# lab\n\nA current problem.\n\n## Nodes\n");
        add(&mut files, render(&samples::cluster()), &AddressBook::default());
        insta::assert_snapshot!(files[SUMMARY]);
    }

    /// A month with an incident on every third day: the last days have too few.
    #[test]
    fn summary_looks_back_far_enough() {
        let day = 86_400_000;
        let records = (0..30).map(|number| {
            let kind = if number % 3 == 0 { Kind::CheckFailed } else { Kind::Drained };
            samples::record(number * day, kind, "edge-a").because("nginx")
        });
        let journal = journal("edge-a", records.collect());
        let book = AddressBook::default();
        assert_eq!(latest(&render(&journal), &book), latest_incidents(&journal, INCIDENTS, &book));
        assert_eq!(latest(&Files::new(), &book), []);
    }

    #[test]
    fn latest_move_has_a_cause() {
        let files = render(&journal("edge-b", night()));
        let [a, b] = ["edge-a", "edge-b"].map(samples::node);
        let cause = |from, to, vip: &str| causes(&files)(from, Some(to), vip.parse().unwrap());
        assert_eq!(cause(&b, &a, "10.99.0.100").as_deref(), Some("failback to the preferred node"));
        assert_eq!(cause(&a, &b, "10.99.0.100"), None, "an earlier move");
    }

    #[test]
    fn former_owner_knows_the_cause() {
        let moved = night().into_iter().find(|record| record.from.is_some()).unwrap();
        let cause = |millis_before: u64| {
            let at = WallTime::from_millis(moved.at.as_millis() - millis_before);
            let link = Record::new(at, Kind::InterfaceDown, moved.from.as_ref()).because("eth0");
            let link = Record { cause: moved.cause.clone(), ..link };
            own_cause(&journal("edge-a", vec![link]), &moved)
        };
        assert_eq!(cause(50).unwrap(), "edge-a lost its link on eth0");
        assert_eq!(cause(600_000), None, "an earlier fault of the same incarnation");
    }
}
