//! Decides whether a change of the status files waits for the next event. It may if the branch stays
//! true without it, and a commit would tell people nothing.

use super::files::{self, Files, SUMMARY};
use super::logbook::minor::trouble;
use super::snapshot::{MemberStatus, Snapshot};
use super::update::Update;
use super::{history, message, undeclared};

/// Whether the commit that replaces the files `previous` can wait.
pub(super) fn can_wait(previous: &Files, update: &Update) -> bool {
    let Update { files, snapshot, .. } = update;
    let paths = previous.keys().chain(files.keys());
    let changed: Vec<&String> = paths.filter(|it| previous.get(*it) != files.get(*it)).collect();
    let is_of_node = |path: &&String| path.starts_with("nodes/");
    let is_minor = |path: &&String| {
        [SUMMARY, undeclared::FILE].contains(&path.as_str())
            || path.starts_with(history::files::FOLDER)
            || is_of_node(path)
    };
    // The summary alone changes with its links, or after an edit by hand.
    if changed.iter().all(|path| *path == SUMMARY) || !changed.iter().all(is_minor) {
        return false;
    }
    let read = |files| files::parse(files, snapshot.node.clone(), snapshot.at);
    let (Ok(before), Ok(after)) = (read(previous), read(files)) else { return false };
    let has_other_members = changed.iter().any(is_of_node)
        && (before.members == after.members || essentials(&before) != essentials(&after));
    // People read the command that declares a new host there.
    let has_new_host = after.undeclared.iter().any(|host| !before.undeclared.contains(host));
    !has_other_members && !has_new_host && !message::has_news(previous, update)
}

/// The members without the paths on which forwarding works.
fn essentials(report: &Snapshot) -> Vec<MemberStatus> {
    let essential = |member: &MemberStatus| MemberStatus {
        forwarding: trouble(member).cloned(),
        ..member.clone()
    };
    report.members.iter().map(essential).collect()
}
