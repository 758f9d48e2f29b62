//! The report of an import: files, notes, and the owner of each VIP before and after.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::steps::Plan;
use crate::workstation::plan::Forecast;
use rendezvip_import::draft::{Draft, Fate, Note};
use rendezvip_manifest::diagnostic::printable;
use rendezvip_types::columns::columns;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip;
use rendezvip_types::vip::Vip;

/// With more VIPs than this, the report lists only those that do not stay, and with more files in a
/// folder only their number.
const MAX_LISTED: usize = 20;

/// Maximum number of places, and of subjects, that a line names.
const NAMED: usize = 3;

/// The owner of a VIP before and after.
#[derive(Debug, Serialize)]
pub(super) struct Owner<'a> {
    vip: Vip,
    pool: &'a PoolName,
    before: Option<&'a NodeName>,
    after: Option<&'a NodeName>,
}

/// The owner of each VIP before and after, ordered by pool and address.
pub(super) fn owners<'a>(draft: &'a Draft, forecast: &'a Forecast) -> Vec<Owner<'a>> {
    let mut rows = Vec::new();
    for (at, ranked) in forecast.ranking.vips().iter().enumerate() {
        if draft.kubernetes.is_some() && !draft.owners.contains_key(&ranked.vip) {
            continue;
        }
        let before = match draft.owners.get(&ranked.vip) {
            Some(owner) if !draft.examples => owner.as_ref(),
            _ => None,
        };
        let after = forecast.placement.owner(at);
        rows.push(Owner { vip: ranked.vip, pool: &ranked.pool, before, after });
    }
    rows
}

/// A line for each kind of note, the rare ones first. Notes are of one kind if they say the same of
/// several subjects, as in `web: no check`.
fn notes<'a>(all: impl Iterator<Item = &'a Note>) -> String {
    let mut kinds: Vec<(&str, Vec<&Note>)> = Vec::new();
    let mut known: BTreeMap<&str, usize> = BTreeMap::new();
    for note in all {
        let said = note.message.split_once(": ").map_or(note.message.as_str(), |(_, said)| said);
        let at = *known.entry(said).or_insert(kinds.len());
        if at == kinds.len() {
            kinds.push((said, Vec::new()));
        }
        let (_, notes) = &mut kinds[at];
        notes.push(note);
    }
    kinds.sort_by_key(|(_, notes)| notes.len());
    kinds.iter().map(|(said, notes)| line_of_notes(said, notes)).collect()
}

/// `PLACES: SUBJECTS: TEXT` for notes whose messages all end with `said`.
fn line_of_notes(said: &str, notes: &[&Note]) -> String {
    let mut places: Vec<String> =
        notes.iter().map(|note| format!("{}:{}", note.file, note.line)).collect();
    places.dedup();
    let subjects: BTreeSet<&str> =
        notes.iter().filter_map(|note| note.message.strip_suffix(said)).collect();
    let subjects: Vec<String> =
        subjects.iter().map(|it| it.trim_end_matches(": ").to_owned()).collect();
    let parts = [some(&places, NAMED), some(&subjects, NAMED), said.to_owned()];
    let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    format!("  {}\n", printable(&parts.join(": ")))
}

/// The report as text. `before` is the heading of the column with today's owners.
pub(super) fn human(
    draft: &Draft,
    files: &[String],
    out: &str,
    before: &str,
    owners: &[Owner<'_>],
) -> String {
    let mut text = format!("wrote {} files to {out}\n", files.len());
    let folder = |file: &String| file.split_once('/').map(|(folder, _)| folder.to_owned());
    for files in files.chunk_by(|one, other| folder(one) == folder(other)) {
        text += &match folder(&files[0]) {
            Some(folder) if files.len() > MAX_LISTED => format!("  {} in {folder}/\n", files.len()),
            _ => files.iter().map(|file| format!("  {file}\n")).collect(),
        };
    }
    for (fate, title) in
        [(Fate::Lost, "Not carried over"), (Fate::Differs, "Carried over, but works differently")]
    {
        let lines = notes(draft.notes.iter().filter(|note| note.fate == fate));
        if !lines.is_empty() {
            text += &format!("\n{title}\n{lines}");
        }
    }
    if draft.examples {
        let next = "The owners depend on the names of the nodes. Enter the real names, then run";
        return format!("{text}\n{next} `rendezvip plan {out}`.\n");
    }
    text + &owners_table(before, owners)
}

/// The table of the owners, and a line that sums it up.
fn owners_table(before: &str, owners: &[Owner<'_>]) -> String {
    let mut text = String::new();
    let name = |node: Option<&NodeName>| node.map_or("-".to_owned(), NodeName::to_string);
    let list_all = owners.len() <= MAX_LISTED;
    let rows: Vec<[String; 5]> = owners
        .iter()
        .filter(|owner| list_all || owner.before != owner.after)
        .map(|owner| {
            let same = match owner.before {
                None => "unknown",
                before if before == owner.after => "stays",
                Some(_) => "MOVES",
            };
            [
                owner.vip.to_string(),
                owner.pool.to_string(),
                name(owner.before),
                name(owner.after),
                same.to_owned(),
            ]
        })
        .collect();
    if !rows.is_empty() {
        text += &format!("\nOwners\n{}", columns("  ", ["VIP", "POOL", before, "PLAN", ""], &rows));
    }
    let unknown = owners.iter().filter(|owner| owner.before.is_none()).count();
    if unknown > 0 {
        text += &format!("\nno file says who owns {} today\n", vip::count(unknown));
    }
    let moved =
        owners.iter().filter(|owner| owner.before.is_some() && owner.before != owner.after).count();
    text += &match moved {
        0 if unknown > 0 || owners.is_empty() => String::new(),
        0 if owners.len() == 1 => "\nthe VIP stays on its node\n".to_owned(),
        0 => format!("\nall {} stay on their nodes\n", vip::count(owners.len())),
        moved => format!("\n{moved} of {} would move\n", vip::count(owners.len())),
    };
    text
}

#[derive(Serialize)]
struct Json<'a> {
    files: &'a [String],
    notes: Vec<JsonNote<'a>>,
    owners: &'a [Owner<'a>],
    plan: &'a Plan,
    /// The output of the trial, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    trial: Option<serde_json::Value>,
}

#[derive(Serialize)]
struct JsonNote<'a> {
    file: &'a str,
    line: u32,
    fate: &'static str,
    message: &'a str,
}

/// The report as JSON.
pub(super) fn json<'a>(
    draft: &'a Draft,
    files: &'a [String],
    owners: &'a [Owner<'a>],
    plan: &'a Plan,
    trial: Option<serde_json::Value>,
) -> String {
    let note = |note: &'a Note| JsonNote {
        file: &note.file,
        line: note.line,
        fate: note.fate.as_str(),
        message: &note.message,
    };
    let notes = draft.notes.iter().map(note).collect();
    // Names, addresses and text always serialize.
    serde_json::to_string_pretty(&Json { files, notes, owners, plan, trial }).unwrap_or_default()
        + "\n"
}
