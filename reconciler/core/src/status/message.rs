//! Writes the messages of status commits, so that `git log --first-parent` reads as a list of
//! events, and parses their trailers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::address_book::AddressBook;
use super::files::{self, EarlierNode, Files};
use super::snapshot::{MemberState, MemberStatus, Snapshot};
use super::{ConditionType, Truth};
use super::{rollout, undeclared};
use crate::manifest::diagnostic::printable;
use crate::name::{ClusterName, NodeName};
use crate::phrase::and_more;
use crate::revision::Revision;
use crate::vip::Vip;

/// Keeps pipelines from running for each report (GitHub, GitLab, CircleCI, Bitbucket, Azure).
const SKIP_CI: &str = "[skip ci]";

/// The trailer with the node that wrote the commit. Commits without it are those of people.
const SCRIBE: &str = "Rendezvip-Scribe: ";

/// The trailer with the running revision.
const REVISION: &str = "Rendezvip-Revision: ";

/// The trailer with the cluster's name.
const CLUSTER: &str = "Rendezvip-Cluster: ";

/// Further sentences are added to the subject up to this length, at which forges cut it.
const MAX_SUBJECT: usize = 72;

/// Maximum number of sentences in the body.
const MAX_SENTENCES: usize = 50;

/// The VIPs by their owner before and after.
type Moves = BTreeMap<(Option<NodeName>, Option<NodeName>), Vec<Vip>>;

/// Why a VIP went from one node to another one, or to none, as far as the history tells.
pub type Why<'a> = &'a dyn Fn(&NodeName, Option<&NodeName>, Vip) -> Option<String>;

/// The message for the commit that replaces the files `previous` with those of `snapshot`. If it
/// only adds to the history, `news` has the new events. `prefix` is the user's text in front of it.
pub fn message(
    prefix: &str,
    previous: &Files,
    snapshot: &Snapshot,
    news: &[String],
    why: Why<'_>,
) -> String {
    let title = if news.is_empty() { "" } else { "History: " };
    let sentences =
        if news.is_empty() { sentences(previous, snapshot, why) } else { news.to_vec() };
    // A sentence may quote an operator. With a line break it could add a trailer, and `git log`
    // passes escape sequences on.
    let sentences: Vec<String> =
        sentences.iter().map(|sentence| printable(sentence).into_owned()).collect();
    let first = sentences.first().map_or("Conditions changed", String::as_str);
    let space = if prefix.is_empty() { "" } else { " " };
    let mut subject = format!("{prefix}{space}{title}{first}");
    let mut in_subject = 1;
    while let Some(next) = sentences.get(in_subject)
        && subject.chars().count() + 2 + next.chars().count() <= MAX_SUBJECT
    {
        let _ = write!(subject, "; {next}");
        in_subject += 1;
    }
    let mut text = format!("{subject} {SKIP_CI}\n\n");
    // Earlier builds read the cause of a move here, and recognise no sentence behind a prefix.
    if sentences.len() > in_subject || !(prefix.is_empty() || sentences.is_empty()) {
        for sentence in sentences.iter().take(MAX_SENTENCES) {
            let _ = writeln!(text, "- {sentence}");
        }
        if sentences.len() > MAX_SENTENCES {
            let _ = writeln!(text, "- and {} more", sentences.len() - MAX_SENTENCES);
        }
        text.push('\n');
    }
    let _ = writeln!(text, "{SCRIBE}{}", snapshot.node);
    if let Some(revision) = &snapshot.revision {
        let _ = writeln!(text, "{REVISION}{revision}");
    }
    if let Some(cluster) = &snapshot.cluster {
        let _ = writeln!(text, "{CLUSTER}{cluster}");
    }
    text
}

/// The node that wrote the commit with this message; `None` for the commit of an operator.
pub fn scribe_of(message: &str) -> Option<NodeName> {
    message.lines().rev().find_map(|line| line.strip_prefix(SCRIBE)?.parse().ok())
}

/// The cluster that the commit with this message is about; `None` for earlier releases, and for the
/// commit of an operator.
pub fn cluster_of(message: &str) -> Option<ClusterName> {
    message.lines().rev().find_map(|line| line.strip_prefix(CLUSTER)?.parse().ok())
}

/// The running revision in the message of a commit; `None` for the commit of an operator.
pub fn revision_of(message: &str) -> Option<Revision> {
    message.lines().rev().find_map(|line| line.strip_prefix(REVISION)?.parse().ok())
}

/// Describes what has changed since the files `previous`, the most important change first.
fn sentences(previous: &Files, snapshot: &Snapshot, why: Why<'_>) -> Vec<String> {
    if snapshot.is_stopped() {
        return vec!["The cluster is stopped: no VIP is served".to_owned()];
    }
    let mut sentences = Vec::new();
    let snapshot = &files::after(previous, snapshot);
    let book = AddressBook::of(snapshot);
    let before = files::owners(previous);
    if previous.is_empty() {
        let held = snapshot.vips.iter().filter(|vip| vip.actual.is_some()).count();
        let members = snapshot.members.iter().filter(|m| m.state == MemberState::Alive).count();
        sentences.push(format!(
            "First report: {held} of {} VIPs held by {members} nodes",
            snapshot.vips.len()
        ));
    }
    sentences.extend(revision_sentences(previous, snapshot));

    let mut moves = Moves::new();
    let mut removed: Vec<Vip> = Vec::new();
    if !previous.is_empty() {
        for vip in snapshot.vips.iter() {
            let from = before.get(&vip.vip).and_then(|(actual, _)| actual.clone());
            if from != vip.actual {
                moves.entry((from, vip.actual.clone())).or_default().push(vip.vip);
            }
        }
        let present: BTreeSet<Vip> = snapshot.vips.iter().map(|vip| vip.vip).collect();
        removed.extend(before.keys().filter(|vip| !present.contains(vip)));
    }
    let mut moves: Vec<_> = moves.into_iter().collect();
    moves.sort_by_key(|(_, vips)| std::cmp::Reverse(vips.len()));
    for ((from, to), vips) in &moves {
        let names = first_and_count(vips, &book);
        let recorded = |from: &NodeName| why(from, to.as_ref(), *vips.first()?);
        let cause =
            from.as_ref().and_then(|from| recorded(from).or_else(|| end_of(snapshot, from)));
        let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
        sentences.push(match (from, to) {
            (Some(from), Some(to)) => format!("{to} took {names} from {from}{cause}"),
            (None, Some(to)) => format!("{to} took {names}"),
            (Some(from), None) => format!("{from} lost {names}{cause}"),
            (None, None) => continue,
        });
    }
    if !removed.is_empty() {
        let verb = if removed.len() == 1 { "is" } else { "are" };
        let state = if snapshot.usage.is_empty() { "declared" } else { "in use" };
        sentences.push(format!("{} {verb} no longer {state}", first_and_count(&removed, &book)));
    }
    // The names stay out of the message, where a forge could take them for references.
    if files::earlier_services(previous).unwrap_or_default() != snapshot.known_services() {
        sentences.push("Services changed".to_owned());
    }

    // A sentence about lost VIPs already contains the state of the node.
    let is_reported = |name: &str| {
        moves.iter().any(|((from, _), _)| from.as_ref().is_some_and(|from| from.as_str() == name))
    };
    let before = files::earlier_nodes(previous);
    for member in snapshot.members.iter().filter(|member| !is_reported(member.node.as_str())) {
        let change =
            before.get(member.node.as_str()).and_then(|earlier| change_of(member, earlier));
        sentences.extend(change.map(|change| format!("{} {change}", member.node)));
    }
    if undeclared::parse(previous) != snapshot.undeclared {
        sentences.push("Undeclared hosts changed".to_owned());
    }
    let ready = snapshot
        .conditions
        .iter()
        .find(|condition| condition.kind == ConditionType::Ready && condition.is_bad());
    if let Some(ready) = ready
        && previous.get(files::SUMMARY).is_none_or(|page| !page.contains(&ready.reason))
    {
        sentences
            .push(format!("Not ready: {}", ready.message.split(';').next().unwrap_or_default()));
    }
    if sentences.is_empty()
        && let Some(vip) = snapshot.vips.iter().find(|vip| vip.note.is_some())
        && let Some(note) = &vip.note
    {
        sentences.push(format!("{}: {}", book.name(vip.vip), note.message));
    }
    // If nothing else has changed, the commit reports the soak to the clusters that wait for it.
    if sentences.is_empty()
        && previous.contains_key(rollout::FILE)
        && let Some(soak) = &snapshot.soak
        && let Some(revision) = &snapshot.revision
    {
        sentences.push(match &soak.problem {
            Some(problem) => format!("Since {} runs: {problem}", revision.short()),
            None => format!("{} runs without an incident", revision.short()),
        });
    }
    sentences
}

/// Describes the revisions that have begun to run, to be refused or to wait since the files
/// `previous`.
fn revision_sentences(previous: &Files, snapshot: &Snapshot) -> Vec<String> {
    let mut sentences = Vec::new();
    if let Some(revision) = &snapshot.revision
        && files::observed(previous) != snapshot.revision
    {
        sentences.push(format!("{} runs", revision.short()));
    }
    if let Some((attempted, reason)) = refusal_in(snapshot) {
        let before = files::parse(previous, snapshot.node.clone(), snapshot.at);
        let was_refused = before.is_ok_and(|before| refusal_in(&before) == refusal_in(snapshot));
        if !was_refused {
            sentences.push(format!("{} is refused: {reason}", attempted.short()));
        }
    }
    let waits = snapshot.rollout.as_ref().and_then(|rollout| rollout.sentence(None));
    let waited = previous.get(rollout::FILE).and_then(|text| rollout::parse(text)?.sentence(None));
    if waits != waited
        && let Some(waits) = waits
        && let Some(attempted) = &snapshot.attempted
    {
        sentences.push(format!("{} {waits}", attempted.short()));
    }
    sentences
}

/// The change of a node, as the end of a sentence.
fn change_of(member: &MemberStatus, earlier: &EarlierNode) -> Option<String> {
    let is_alive = member.state == MemberState::Alive;
    if is_alive
        && let Some(version) = &member.version
        && earlier.version.as_ref().is_some_and(|earlier| earlier != version)
    {
        return Some(format!("is back with version {version}"));
    }
    if earlier.state != member.state || earlier.is_joining != member.is_joining() {
        return Some(in_words(member).to_owned());
    }
    let is_drained = member.drained().is_some();
    if !is_alive || earlier.is_drained == is_drained {
        return None;
    }
    let change = if is_drained { "is drained" } else { "is no longer drained" };
    Some(change.to_owned())
}

/// The newest revision and the reason, if the cluster is stalled.
fn refusal_in(snapshot: &Snapshot) -> Option<(&Revision, &str)> {
    let stalled = snapshot
        .conditions
        .iter()
        .find(|c| c.kind == ConditionType::Stalled && c.status == Truth::True)?;
    Some((snapshot.attempted.as_ref()?, &stalled.reason))
}

fn first_and_count(vips: &[Vip], book: &AddressBook) -> String {
    match vips {
        [] => "no VIP".to_owned(),
        [vip, rest @ ..] => book.name(*vip) + &and_more(rest.len()),
    }
}

fn in_words(member: &MemberStatus) -> &'static str {
    match member.state {
        MemberState::Alive => "is back",
        MemberState::Suspect => "is unreachable",
        MemberState::Dead if member.joining => "runs but has not joined",
        MemberState::Dead => "is dead",
        MemberState::Left => "left",
    }
}

/// The state of a node that lost its VIPs, unless it is alive.
fn end_of(snapshot: &Snapshot, node: &NodeName) -> Option<String> {
    let member = snapshot.members.iter().find(|member| member.node == *node)?;
    if member.state == MemberState::Alive {
        return None;
    }
    Some(format!("{node} {}", in_words(member)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::samples::*;
    use super::*;
    use crate::note::{Note, Reason};

    fn first() -> Files {
        files::render(&snapshot(), &Files::new())
    }

    #[test]
    fn moves_after_a_death_name_the_cause() {
        insta::assert_snapshot!(message("", &first(), &after_a_death(), &[], &|_, _, _| None), @"
        edge-c took 10.99.0.100 and 1 more from edge-a: edge-a is dead [skip ci]

        Rendezvip-Scribe: edge-b
        Rendezvip-Revision: main@sha1:0101010101010101010101010101010101010101
        Rendezvip-Cluster: lab
        ");
    }

    #[test]
    fn first_report_counts_vips() {
        insta::assert_snapshot!(message("", &Files::new(), &snapshot(), &[], &|_, _, _| None).lines().next().unwrap(), @"First report: 4 of 4 VIPs held by 3 nodes; main@sha1:010101010101 runs [skip ci]");
    }

    #[test]
    fn several_events_are_listed() {
        let mut next = after_a_death();
        next.revision = Some(revision(2));
        Arc::make_mut(&mut next.vips)[1].actual = None;
        Arc::make_mut(&mut next.vips)[3].actual = node("edge-b");
        insta::assert_snapshot!(message("", &first(), &next, &[], &|_, _, _| None), @"
        main@sha1:020202020202 runs [skip ci]

        - main@sha1:020202020202 runs
        - edge-c took 10.99.0.100 and 1 more from edge-a: edge-a is dead
        - edge-b lost 10.99.0.101
        - edge-b took fd99::1 from edge-c

        Rendezvip-Scribe: edge-b
        Rendezvip-Revision: main@sha1:0202020202020202020202020202020202020202
        Rendezvip-Cluster: lab
        ");
    }

    #[test]
    fn every_change_has_a_subject() {
        let subject = |snapshot: &Snapshot| {
            message("", &first(), snapshot, &[], &|_, _, _| None).lines().next().unwrap().to_owned()
        };
        let mut next = snapshot();
        Arc::make_mut(&mut next.vips)[0].note =
            Some(Note::new(Reason::ForeignClaim, "claimed by 02:00:00:00:00:66"));
        assert_eq!(subject(&next), "10.99.0.100: claimed by 02:00:00:00:00:66 [skip ci]");
        let mut next = snapshot();
        Arc::make_mut(&mut next.vips).truncate(3);
        assert_eq!(subject(&next), "fd99::1 is no longer declared [skip ci]");
        let mut next = snapshot();
        next.members[2].state = MemberState::Suspect;
        assert_eq!(subject(&next), "edge-c is unreachable [skip ci]");
        let mut next = snapshot();
        next.members[2].note = Some(Note::new(Reason::Drained, "drained by hand"));
        assert_eq!(subject(&next), "edge-c is drained [skip ci]");
        let mut next = snapshot();
        let finding = Note::new(Reason::UndefinedCheck, "no node defines it; correct it").into();
        next.conditions[0] = crate::status::Condition::not_ready(&finding, next.at);
        assert_eq!(subject(&next), "Not ready: no node defines it [skip ci]");
        assert_eq!(subject(&snapshot()), "Conditions changed [skip ci]");
    }

    /// Between its start and its first view, a node is heard and is no member.
    #[test]
    fn planned_restart_is_no_death() {
        let mut previous = first();
        let mut subject = |state, version: &str| {
            let mut next = snapshot();
            next.members[2].state = state;
            next.members[2].version = Some(version.to_owned());
            let text = message("", &previous, &next, &[], &|_, _, _| None);
            previous = files::render(&next, &previous);
            text.lines().next().unwrap().to_owned()
        };
        assert_eq!(subject(MemberState::Left, "0.1.0"), "edge-c left [skip ci]");
        assert_eq!(subject(MemberState::Dead, "0.1.0"), "Conditions changed [skip ci]");
        assert_eq!(
            subject(MemberState::Alive, "0.2.0"),
            "edge-c is back with version 0.2.0 [skip ci]"
        );
        assert_eq!(subject(MemberState::Dead, "0.2.0"), "edge-c is dead [skip ci]");
    }

    /// Events reach the history a moment after the status.
    #[test]
    fn later_history_is_named() {
        let news = ["edge-a died: it sends no heartbeats", "edge-a is a member again, after 12 s"]
            .map(str::to_owned);
        insta::assert_snapshot!(message("", &first(), &snapshot(), &news, &|_, _, _| None), @"
        History: edge-a died: it sends no heartbeats [skip ci]

        - edge-a died: it sends no heartbeats
        - edge-a is a member again, after 12 s

        Rendezvip-Scribe: edge-b
        Rendezvip-Revision: main@sha1:0101010101010101010101010101010101010101
        Rendezvip-Cluster: lab
        ");
    }

    #[test]
    fn trailers_are_parsed() {
        let text = message("", &first(), &after_a_death(), &[], &|_, _, _| None);
        assert_eq!((scribe_of(&text), revision_of(&text)), (node("edge-b"), Some(revision(1))));
        assert_eq!(
            (scribe_of("Fix a typo"), revision_of("Rendezvip-Revision: rubbish")),
            (None, None)
        );
    }

    /// The former owner has a problem that did not move the VIP.
    #[test]
    fn move_has_the_recorded_cause() {
        let mut next = snapshot();
        next.members[0].note = Some(Note::new(Reason::HostSetting, "host setting: RV0322"));
        Arc::make_mut(&mut next.vips)[0].actual = node("edge-b");
        let subject = |why: Why<'_>| {
            message("", &first(), &next, &[], why).lines().next().unwrap().to_owned()
        };
        assert_eq!(subject(&|_, _, _| None), "edge-b took 10.99.0.100 from edge-a [skip ci]");
        let recorded: Why<'_> = &|from, to, vip| Some(format!("{from} {} {vip}", to.unwrap()));
        assert_eq!(
            subject(recorded),
            "edge-b took 10.99.0.100 from edge-a: edge-a edge-b 10.99.0.100 [skip ci]"
        );
    }

    /// Some forges refuse a commit whose message names no ticket.
    #[test]
    fn prefix_comes_first() {
        let text = message("OPS-17:", &first(), &after_a_death(), &[], &|_, _, _| None);
        insta::assert_snapshot!(text, @"
        OPS-17: edge-c took 10.99.0.100 and 1 more from edge-a: edge-a is dead [skip ci]

        - edge-c took 10.99.0.100 and 1 more from edge-a: edge-a is dead

        Rendezvip-Scribe: edge-b
        Rendezvip-Revision: main@sha1:0101010101010101010101010101010101010101
        Rendezvip-Cluster: lab
        ");
    }

    #[test]
    fn each_refused_commit_is_named_once() {
        let refusing = |number: u8| {
            let mut next = Snapshot { attempted: Some(revision(number)), ..snapshot() };
            let stalled =
                next.conditions.iter_mut().find(|it| it.kind == ConditionType::Stalled).unwrap();
            stalled.status = Truth::True;
            stalled.reason = "InvalidManifests".to_owned();
            next
        };
        let previous = files::render(&refusing(2), &first());
        let subjects =
            [2, 3].map(|number| message("", &previous, &refusing(number), &[], &|_, _, _| None));
        assert_eq!(
            subjects.each_ref().map(|message| message.lines().next().unwrap()),
            [
                "Conditions changed [skip ci]",
                "main@sha1:030303030303 is refused: InvalidManifests [skip ci]"
            ]
        );
    }
}
