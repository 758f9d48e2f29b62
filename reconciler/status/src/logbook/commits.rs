//! Tells which commits run, wait, are refused or are undone.

use std::collections::BTreeSet;

use super::change::Change;
use super::entry::{Entry, Gravity, gist};
use crate::condition::ConditionType;
use crate::history::{Kind, Record};
use crate::snapshot::Snapshot;
use rendezvip_types::note::Reason;
use rendezvip_types::revision::Revision;

/// The entry for another running revision.
pub(super) fn new_revision(change: &Change<'_>) -> Option<Entry> {
    let Change { before, after, .. } = change;
    if let Some(undo) = after.undo()
        && before.undo().is_none_or(|earlier| earlier.to != undo.to)
    {
        let text = format!("{} is undone", change.name(&undo.from));
        return Some(Entry::new(Gravity::Refusal, text));
    }
    if before.revision == after.revision {
        return new_defaults(change);
    }
    Some(Entry::new(Gravity::Change, format!("{} runs", change.name(after.revision.as_ref()?))))
}

/// The entry for a revision that means something else, because the nodes have changed their version.
fn new_defaults(change: &Change<'_>) -> Option<Entry> {
    let digest = change.after.digest?;
    if change.before.digest? == digest {
        return None;
    }
    let is_activation = |it: &&Record| it.kind == Kind::Activated && it.cause == digest.short();
    let pools = match change.recent.commits.iter().find(is_activation) {
        Some(record) if !record.reason.is_empty() => format!(": {}", record.reason),
        _ => String::new(),
    };
    Some(Entry::new(Gravity::Change, format!("The nodes' version changes the defaults{pools}")))
}

pub(super) fn has_new_manifests(change: &Change<'_>) -> bool {
    change.before.digest != change.after.digest && new_revision(change).is_some()
}

/// The entries for all other events of commits.
pub(super) fn others(change: &Change<'_>) -> Vec<Entry> {
    let present = [refusal(change), rollout(change), pin(change)];
    superseded(change).into_iter().chain(present.into_iter().flatten()).collect()
}

/// The commits that ran or were refused only between the two reports.
fn superseded(change: &Change<'_>) -> Vec<Entry> {
    let reports = [change.before, change.after];
    let shown = reports.iter().flat_map(|it| [it.revision.clone(), it.attempted.clone()]);
    let mut told: BTreeSet<String> = shown.flatten().map(|it| it.to_string()).collect();
    let mut has_told_undo = reports.iter().any(|report| report.undo().is_some());
    let mut entries = Vec::new();
    for record in &change.recent.commits {
        let Ok(revision) = record.revision.parse::<Revision>() else { continue };
        let is_told = match record.kind {
            Kind::Held => std::mem::replace(&mut has_told_undo, true),
            _ => !told.insert(record.revision.clone()),
        };
        if is_told {
            continue;
        }
        let name = change.name(&revision);
        let when = change.when(record.at);
        entries.push(match record.kind {
            Kind::Held => Entry::new(Gravity::Refusal, format!("An undo restored {name}{when}")),
            Kind::Refused => {
                let problem = gist(&record.reason);
                Entry::new(Gravity::Refusal, format!("{name} was refused: {problem}{when}"))
            }
            _ => Entry::new(Gravity::Change, format!("{name} ran{when}")),
        });
    }
    entries
}

fn refusal(change: &Change<'_>) -> Option<Entry> {
    let stalled = change.after.bad_condition(ConditionType::Stalled)?;
    let attempted = change.after.attempted.as_ref()?;
    let earlier = change.before.bad_condition(ConditionType::Stalled);
    let is_known = change.before.attempted == change.after.attempted
        && earlier.is_some_and(|earlier| earlier.reason == stalled.reason);
    // A VIP can stall the running revision too, and has an entry of its own.
    if is_known || change.after.attempted == change.after.revision {
        return None;
    }
    // The writer's note has the problem alone, and the condition has it within a sentence.
    let mut notes = change.after.member(&change.after.node).into_iter().flat_map(|it| it.notes());
    let problem = match notes.find(|note| note.reason == Reason::Stalled) {
        Some(note) => gist(&note.message),
        None => stalled.reason.clone(),
    };
    Some(Entry::new(Gravity::Refusal, format!("{} is refused: {problem}", change.name(attempted))))
}

fn rollout(change: &Change<'_>) -> Option<Entry> {
    let wait = |report: &Snapshot| {
        let rollout = report.rollout.as_ref()?;
        let revision = &rollout.waiting.as_ref()?.revision;
        // An undo has an entry of its own.
        if rollout.undo.as_ref().is_some_and(|undo| undo.from == *revision) {
            return None;
        }
        Some((revision.clone(), rollout.sentence(None)?))
    };
    let hold = |report: &Snapshot| report.rollout.as_ref()?.hold.clone();
    let text = match (wait(change.after), hold(change.before), hold(change.after)) {
        (Some((revision, waits)), ..) if wait(change.before) != wait(change.after) => {
            format!("{} {waits}", change.name(&revision))
        }
        (_, None, Some(reason)) if reason.is_empty() => "Changes are held".to_owned(),
        (_, None, Some(reason)) => format!("Changes are held: {}", gist(&reason)),
        (_, Some(_), None) => "Changes are no longer held".to_owned(),
        _ => return None,
    };
    Some(Entry::new(Gravity::Change, text))
}

fn pin(change: &Change<'_>) -> Option<Entry> {
    let text = match (change.before.pinned, change.after.pinned) {
        (false, true) => "The nodes are pinned to a commit",
        (true, false) => "The nodes are no longer pinned",
        _ => return None,
    };
    Some(Entry::new(Gravity::Change, text.to_owned()))
}
