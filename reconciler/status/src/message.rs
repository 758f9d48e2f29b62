//! Writes the messages of status commits, so that `git log --first-parent` reads as a list of
//! events, and parses their trailers.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::address_book::AddressBook;
use super::commit_text::{self, defused};
use super::files::{self, Files};
use super::history::recent::Recent;
use super::history::{self, News};
use super::logbook::{Change, Entry, Gravity, Logbook, minor, newly_unserved};
pub(crate) use super::logbook::{Titles, Why};
use super::lone::{self, Scope};
use super::rollout;
use super::snapshot::Snapshot;
use super::update::Update;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::phrase::{count, some};
use rendezvip_types::revision::Revision;

/// The trailer with the node that wrote the commit. Commits without it are those of people.
const SCRIBE: &str = "Rendezvip-Scribe: ";

/// The trailer with the running revision.
const REVISION: &str = "Rendezvip-Revision: ";

/// The trailer with the cluster's name.
const CLUSTER: &str = "Rendezvip-Cluster: ";

/// Maximum number of characters in a subject, apart from `[skip ci]`.
pub const MAX_SUBJECT: usize = 100;

/// Maximum number of characters that a subject quotes from a commit if it lacks room.
const SHORT_TITLE: usize = 24;

/// Maximum number of sentences in the body.
const MAX_SENTENCES: usize = 50;

/// The message for the commit that replaces the files `previous`. `prefix` is the user's text in
/// front of it.
pub fn of_update(prefix: &str, previous: &Files, update: &Update, titles: Titles<'_>) -> String {
    let Update { files, scope, snapshot } = update;
    let lone = lone::entries(previous, files, &snapshot.node, *scope).unwrap_or_default();
    if *scope == Scope::Report && !lone.is_empty() {
        return of_report(prefix, previous, update, lone);
    }
    let why = history::files::causes(files);
    Account { lone, ..Account::of(previous, update, &why) }.message(prefix, titles)
}

/// Whether the history that an update adds has anything to tell. A pause has not, unless it was an
/// outage.
pub(super) fn has_news(previous: &Files, update: &Update) -> bool {
    let account = Account::of(previous, update, &|_, _, _| None);
    !account.news.can_wait()
        || account.entries(&|_| None).0.iter().any(|entry| entry.gravity < Gravity::Remark)
}

/// The facts from which the message of a commit follows.
struct Account<'a> {
    previous: &'a Files,
    update: &'a Update,
    recent: Recent,
    news: News,
    why: Why<'a>,
    /// The sentences of a node without a quorum.
    lone: Vec<String>,
}

impl<'a> Account<'a> {
    fn of(previous: &'a Files, update: &'a Update, why: Why<'a>) -> Self {
        let news = News::of(previous, &update.files, &AddressBook::of(&update.snapshot));
        let recent = Recent::of(previous, &update.files);
        Self { previous, update, recent, news, why, lone: Vec::new() }
    }

    fn message(&self, prefix: &str, titles: Titles<'_>) -> String {
        let (entries, details) = self.entries(titles);
        let mut subject = subject(prefix, &entries);
        if entries.first().is_some_and(|first| !subject.starts_with(&defused(&first.text))) {
            let short_titles = |it: &Revision| Some(commit_text::cut(&titles(it)?, SHORT_TITLE));
            subject = self::subject(prefix, &self.entries(&short_titles).0);
        }
        compose(prefix, &self.update.snapshot, &subject, &entries, &details)
    }

    /// The entries of the commit, the gravest first, and the details of its moves.
    fn entries(&self, titles: Titles<'_>) -> (Vec<Entry>, Vec<String>) {
        let Self { previous, update, recent, news, why, lone } = self;
        let (before, after) = &files::before_and_after(previous, &update.snapshot);
        let mut reported = before.clone();
        lone::apply(previous, &mut reported);
        let book = AddressBook::of(&update.snapshot);
        let change = Change { before, after, reported: &reported, recent, book, why, titles };
        let logbook = Logbook::new(&change, news);
        let mut entries = logbook.entries();
        if !lone.is_empty() {
            entries.retain(|entry| entry.gravity <= Gravity::Change);
            entries.extend(lone.iter().map(|text| Entry::new(Gravity::Failure, text)));
            entries.sort_by_key(|entry| entry.gravity);
        }
        if entries.is_empty() {
            entries = remarks(&last_resort(previous, &update.files, &change, news));
        }
        (entries, logbook.details())
    }
}

/// The sentences of a commit without an event.
fn last_resort(previous: &Files, files: &Files, change: &Change<'_>, news: &News) -> Vec<String> {
    let mut sentences = minor::sentences(change);
    sentences.extend(news.sentences.iter().cloned());
    // If nothing else has changed, the commit reports the soak to the clusters that wait for it.
    if sentences.is_empty()
        && previous.contains_key(rollout::FILE)
        && let Some(soak) = &change.after.soak
        && let Some(revision) = &change.after.revision
    {
        sentences.push(match &soak.problem {
            Some(problem) => format!("Since {} runs: {problem}", change.name(revision)),
            None => format!("{} runs without an incident", change.name(revision)),
        });
    }
    if sentences.is_empty() {
        sentences.push(changed_files(previous, files));
    }
    sentences
}

/// Names the files of a commit that no sentence explains.
fn changed_files(previous: &Files, files: &Files) -> String {
    let paths: BTreeSet<&String> = previous.keys().chain(files.keys()).collect();
    let mut changed =
        Vec::from_iter(paths.into_iter().filter(|it| previous.get(*it) != files.get(*it)));
    if changed.len() > 1 {
        changed.retain(|path| *path != files::SUMMARY);
    }
    if changed.is_empty() {
        "The files beside the status are up to date again".to_owned()
    } else {
        format!("Update {}", some(changed, 3))
    }
}

/// The message of a node without a quorum that adds only its report. Its peers may serve the VIPs
/// that it misses.
fn of_report(
    prefix: &str,
    previous: &Files,
    update: &Update,
    mut sentences: Vec<String>,
) -> String {
    let [before, after] = [previous, &update.files].map(|files| {
        let (mut status, _) = files::before_and_after(files, &update.snapshot);
        lone::apply(files, &mut status);
        status
    });
    let missed = newly_unserved(&before, &after).len();
    if missed > 0 {
        sentences[0].insert_str(0, &format!("{} may be down: ", count(missed, "VIP")));
    }
    // The trailer would name a revision whose manifests the commit lacks.
    let snapshot = Snapshot { revision: None, ..update.snapshot.clone() };
    let entries = remarks(&sentences);
    compose(prefix, &snapshot, &subject(prefix, &entries), &entries, &[])
}

fn remarks(sentences: &[String]) -> Vec<Entry> {
    sentences.iter().map(|text| Entry::new(Gravity::Remark, text)).collect()
}

/// The gravest of the `entries` and the number of the others, in the room that `prefix` leaves.
fn subject(prefix: &str, entries: &[Entry]) -> String {
    let Some((first, others)) = entries.split_first() else { return String::new() };
    let more =
        if others.is_empty() { String::new() } else { format!("; and {} more", others.len()) };
    let taken = prefix.chars().count() + usize::from(!prefix.is_empty()) + more.len();
    let room = MAX_SUBJECT.saturating_sub(taken);
    let mut text = String::new();
    for form in first.shorter_forms() {
        text = defused(form);
        if text.chars().count() <= room {
            break;
        }
    }
    commit_text::whole_words(&text, room) + &more
}

/// The body has all `entries` and `details`, unless the subject says everything.
fn compose(
    prefix: &str,
    snapshot: &Snapshot,
    subject: &str,
    entries: &[Entry],
    details: &[String],
) -> String {
    let events: Vec<String> = entries.iter().map(|entry| defused(&entry.text)).collect();
    let details: Vec<String> = details.iter().map(|text| defused(text)).collect();
    let mut text = commit_text::subject(prefix, subject) + "\n\n";
    // The cause of a move is read here, and no sentence is recognised behind a prefix.
    if events != [subject] || !details.is_empty() || !prefix.is_empty() {
        for sentences in [events, details].iter().filter(|it| !it.is_empty()) {
            for sentence in sentences.iter().take(MAX_SENTENCES) {
                let _ = writeln!(text, "- {sentence}");
            }
            if sentences.len() > MAX_SENTENCES {
                let _ = writeln!(text, "- and {} more", sentences.len() - MAX_SENTENCES);
            }
            text.push('\n');
        }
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

/// The events in a message, the gravest first: those in its body, or else its subject.
pub fn events_of(message: &str) -> Vec<&str> {
    let mut paragraphs = message.split("\n\n");
    let subject = paragraphs.next().unwrap_or_default();
    let listed = paragraphs.next().unwrap_or_default().lines().map(|it| it.strip_prefix("- "));
    match listed.collect::<Option<Vec<&str>>>() {
        Some(events) if !events.is_empty() => events,
        _ => vec![commit_text::without_orders(subject)],
    }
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::history::record::{End, Kind, MARGIN_MS, Record};
    use super::super::history::{Journal, LogId};
    use super::super::samples::*;
    use super::super::snapshot::{MemberState, ViewStatus, VipState};
    use super::super::{Condition, Truth, WallTime};
    use super::*;
    use rendezvip_types::digest::Digest;
    use rendezvip_types::note::{Detail, Note, Reason};

    fn first() -> Files {
        files::render(&snapshot(), &Files::new())
    }

    fn update(previous: &Files, next: &Snapshot, records: Vec<Record>) -> Update {
        let mut journal = Journal::restore(LogId { node: next.node.clone(), epoch: 1 }, &[]);
        for record in records {
            journal.append(record);
        }
        let mut files = files::render(next, previous);
        files.extend(history::files::render(&journal));
        let view = Some(ViewStatus { established: true, ..ViewStatus::default() });
        Update { files, scope: Scope::Everything, snapshot: Snapshot { view, ..next.clone() } }
    }

    /// The message for a status, with this account of the history.
    fn message(
        prefix: &str,
        previous: &Files,
        next: &Snapshot,
        news: News,
        why: Why<'_>,
    ) -> String {
        let update = &update(previous, next, Vec::new());
        let account =
            Account { previous, update, recent: Recent::default(), news, why, lone: Vec::new() };
        account.message(prefix, &|_| None)
    }

    /// The events of a commit in one line.
    fn subject_after(previous: &Files, next: &Snapshot) -> String {
        let update = update(previous, next, Vec::new());
        events_of(&of_update("", previous, &update, &|_| Some("Fix #1".into()))).join("; ")
    }

    fn subject(change: impl FnOnce(&mut Snapshot)) -> String {
        let mut next = snapshot();
        change(&mut next);
        subject_after(&first(), &next)
    }

    fn add_vip(next: &mut Snapshot) {
        next.revision = Some(revision(2));
        next.digest = Some(Digest::of(b"two"));
        Arc::make_mut(&mut next.vips).push(vip("10.99.0.200", "web", "edge-b"));
    }

    #[test]
    fn death_comes_before_a_commit() {
        let mut next = after_a_death();
        add_vip(&mut next);
        insta::assert_snapshot!(message("", &first(), &next, News::default(), &|_, _, _| None), @"
        edge-a is down: 2 VIPs moved; and 1 more [skip ci]

        - edge-a is down: 2 VIPs moved
        - main@sha1:020202020202 runs: edge-b took 10.99.0.200

        - edge-c took 10.99.0.100 and 1 more from edge-a

        Rendezvip-Scribe: edge-b
        Rendezvip-Revision: main@sha1:0202020202020202020202020202020202020202
        Rendezvip-Cluster: lab
        ");
    }

    #[test]
    fn outage_comes_before_a_death() {
        let mut next = after_a_death();
        let lost = &mut Arc::make_mut(&mut next.vips)[1];
        lost.actual = None;
        lost.state = VipState::Unowned;
        lost.since = next.at;
        let expected = "10.99.0.101 is not served: no eligible node; edge-a is down: 2 VIPs moved";
        assert_eq!(subject_after(&first(), &next), expected);
    }

    #[test]
    fn first_report_counts_vips() {
        let expected = "First report: 4 of 4 VIPs held by 3 nodes; \"Fix # 1\" (0101010) runs";
        assert_eq!(subject_after(&Files::new(), &snapshot()), expected);
    }

    #[test]
    fn every_change_has_a_subject() {
        let claim = Note::new(Reason::ForeignClaim, "claimed by 02:00:00:00:00:66");
        let finding = Note::new(Reason::UndefinedCheck, "no node defines it; correct it").into();
        let subjects = [
            subject(add_vip),
            subject(|it| Arc::make_mut(&mut it.vips)[0].note = Some(claim)),
            subject(|it| Arc::make_mut(&mut it.vips).truncate(3)),
            subject(|it| it.members[2].state = MemberState::Suspect),
            subject(|it| it.members[2].add_notes([Note::new(Reason::Drained, "by hand")])),
            subject(|it| it.members[2].add_notes([Note::check_failed("nginx", "exit 1")])),
            subject(|it| it.conditions[0] = Condition::not_ready(&finding, it.at)),
            subject(|it| it.members[2].gateways = ["10.99.0.1".parse().unwrap()].into()),
        ];
        insta::assert_snapshot!(subjects.join("\n"), @r#"
        "Fix # 1" (0202020) runs: edge-b took 10.99.0.200
        10.99.0.100: claimed by 02:00:00:00:00:66
        fd99::1 is removed
        edge-c is unreachable
        edge-c is drained
        edge-c: the check nginx fails: exit 1
        Not ready: no node defines it
        edge-c reports a change of its gateways
        "#);
    }

    /// The subject of a commit that adds a VIP, while edge-c gains a note.
    fn subject_of_commit_with(note: Note, news: News) -> String {
        let mut next = snapshot();
        add_vip(&mut next);
        next.members[2].add_notes([note]);
        message("", &first(), &next, news, &|_, _, _| None).lines().next().unwrap().to_owned()
    }

    #[test]
    fn commit_gets_only_its_own_blame() {
        let clock = Note::new(Reason::ClockDiffers, "its clock is 9 s behind");
        assert!(!subject_of_commit_with(clock, News::default()).contains("clock"));
        let check = Note::new(Reason::AllChecksFailing, "all checks fail everywhere");
        assert!(subject_of_commit_with(check.clone(), News::default()).starts_with("main@sha1:02"));
        let of_old_check = News { has_host_fault: true, ..News::default() };
        assert!(subject_of_commit_with(check, of_old_check).starts_with("edge-c: all checks"));
    }

    #[test]
    fn crash_is_no_orderly_stop() {
        let mut next = after_a_death();
        next.members[0].state = MemberState::Left;
        let news = News { abrupt_stops: node("edge-a").into_iter().collect(), ..News::default() };
        let text = message("", &first(), &next, news, &|_, _, _| None);
        assert!(text.starts_with("edge-a is stopped without a handover: 2 VIPs"), "{text}");
    }

    #[test]
    fn pin_survives_the_files() {
        let pinned = Snapshot { pinned: true, ..snapshot() };
        let files = files::render(&pinned, &first());
        assert!(files::parse(&files, pinned.node.clone(), pinned.at).unwrap().pinned);
        assert_eq!(subject_after(&first(), &pinned), "The nodes are pinned to a commit");
    }

    /// The status 40 s after the death of edge-a, which has just returned.
    fn after_a_return(mut status: Snapshot) -> Snapshot {
        status.at = WallTime::from_millis(after_a_death().at.whole_second().as_millis() + 40_000);
        status.members[0].state = MemberState::Alive;
        status.members[0].since = status.at;
        status
    }

    #[test]
    fn return_and_failback_are_named() {
        let dead = files::render(&after_a_death(), &first());
        let waiting = after_a_return(after_a_death());
        let home = after_a_return(snapshot());
        assert_eq!(subject_after(&dead, &waiting), "edge-a is back after 40 s");
        assert_eq!(subject_after(&dead, &home), "edge-a is back after 40 s: 2 VIPs moved");
        let back = files::render(&waiting, &dead);
        assert_eq!(subject_after(&back, &home), "Failback to edge-a: 2 VIPs moved");
    }

    #[test]
    fn notes_displace_no_return() {
        let dead = files::render(&after_a_death(), &first());
        let failed_fetch =
            Note::new(Reason::Stalled, "RV0401: ssh: No route to host").with(Detail::FailedFetch);
        let mut back = after_a_return(snapshot());
        back.members[0].add_notes([Note::new(Reason::HostSetting, "arp_ignore is 8")]);
        back.members[0].add_notes([failed_fetch.clone()]);
        let expected = "edge-a is back after 40 s: 2 VIPs moved; edge-a: arp_ignore is 8";
        assert_eq!(subject_after(&dead, &back), expected);
        assert!(files::render(&back, &dead)["nodes/edge-a.yaml"].contains("No route to host"));

        let alone = subject(|it| it.members[2].add_notes([failed_fetch]));
        assert_eq!(alone, "edge-c cannot fetch the manifests");
    }

    /// No record of the history has arrived. An address that another program served had no outage.
    #[test]
    fn end_of_outage_has_its_length() {
        let subject = |state| {
            let mut dark = snapshot();
            for row in &mut Arc::make_mut(&mut dark.vips)[..3] {
                row.actual = None;
                row.state = state;
                row.since = dark.at;
            }
            let at = WallTime::from_millis(dark.at.whole_second().as_millis() + 25_000);
            let mut served = Snapshot { at, ..snapshot() };
            for row in Arc::make_mut(&mut served.vips) {
                row.since = at;
            }
            subject_after(&files::render(&dark, &first()), &served)
        };
        assert_eq!(subject(VipState::Unowned), "3 VIPs are back after an outage of 25 s");
        assert!(!subject(VipState::Refused).contains("outage"));
    }

    /// The node died and returned while the rate limit delayed the commit.
    #[test]
    fn pending_failback_hides_no_death() {
        let mut next = after_a_death();
        next.members[0].state = MemberState::Alive;
        for vip in Arc::make_mut(&mut next.vips).iter_mut().filter(|vip| vip.because.is_some()) {
            vip.because = Some("the failback to edge-a is pending".into());
            vip.by_design = true;
        }
        let text =
            message("", &first(), &next, News::default(), &|_, _, _| Some("edge-a is dead".into()));
        let expected = "edge-c took 10.99.0.100 and 1 more from edge-a: edge-a is dead";
        assert!(text.starts_with(expected), "{text}");
    }

    fn record(at: WallTime, kind: Kind, about: &str) -> Record {
        Record::new(at, kind, node(about).as_ref())
    }

    /// The end of an incarnation, as a peer or the node itself records it.
    fn end(at: WallTime, kind: Kind, about: &str, how: &End) -> Record {
        let life = format!("{about}@1");
        Record { key: life.clone(), cause: life, ..record(at, kind, about).because(how.as_str()) }
    }

    /// The VIPs of edge-a go to a node, or return.
    fn moved(at: WallTime, from: &str, to: &str, cause: &str, unanswered_ms: u32) -> Record {
        let vips = snapshot().vips;
        Record {
            from: node(from),
            vips: [vips[0].vip, vips[2].vip].into_iter().collect(),
            cause: cause.to_owned(),
            unanswered_ms: Some(unanswered_ms),
            lingered: unanswered_ms == MARGIN_MS,
            ..record(at, Kind::Moved, to)
        }
    }

    fn events(previous: &Files, next: &Snapshot, records: Vec<Record>) -> Vec<String> {
        let text = of_update("", previous, &update(previous, next, records), &|_| None);
        events_of(&text).into_iter().map(str::to_owned).collect()
    }

    fn seconds_after(time: WallTime, seconds: u64) -> WallTime {
        WallTime::from_millis(time.as_millis() + seconds * 1_000)
    }

    /// The previous commit has the moves after the death, but no record of the death itself.
    #[test]
    fn failback_does_not_measure_a_death() {
        let mut away = after_a_death();
        away.members[0].state = MemberState::Alive;
        let home = after_a_return(snapshot());
        let records = vec![
            end(away.at, Kind::Died, "edge-a", &End::Silent),
            record(home.at, Kind::Joined, "edge-a"),
            moved(home.at, "edge-c", "edge-a", "taken in 9", MARGIN_MS),
        ];
        assert_eq!(
            events(&files::render(&away, &first()), &home, records),
            [
                "edge-a went down and is back after 40 s",
                "Failback to edge-a: 2 VIPs moved, no outage"
            ]
        );
    }

    #[test]
    fn failback_is_not_charged_to_a_later_death() {
        let previous = files::render(&after_a_death(), &first());
        let mut next = after_a_return(snapshot());
        let back = next.at;
        next.at = seconds_after(back, 3);
        next.members[2].state = MemberState::Dead;
        let records = vec![
            moved(back, "edge-c", "edge-a", "taken in 9", MARGIN_MS),
            end(next.at, Kind::Died, "edge-c", &End::Silent),
        ];
        assert_eq!(
            events(&previous, &next, records),
            ["edge-c is down", "edge-a is back after 40 s: 2 VIPs moved, no outage"]
        );
    }

    #[test]
    fn cut_between_a_pair_blames_no_host() {
        let cut = seconds_after(snapshot().at, 20);
        let next = Snapshot { at: seconds_after(cut, 8), ..snapshot() };
        let mut records = Vec::new();
        for (name, peer) in [("edge-a", "edge-c"), ("edge-c", "edge-a")] {
            records.push(end(cut, Kind::Died, name, &End::Unreachable));
            let continued = end(cut, Kind::Continued, name, &End::Unreachable);
            records.push(Record { cause: format!("{peer}@1"), ..continued });
            records.push(record(next.at, Kind::Joined, name));
        }
        records.push(moved(seconds_after(cut, 3), "edge-a", "edge-c", "edge-a@1", 3_100));
        records.push(moved(next.at, "edge-c", "edge-a", "edge-c@1", 40));
        let expected = ["edge-a, edge-c did not reach each other for 8 s"];
        assert_eq!(events(&first(), &next, records), expected);
    }

    #[test]
    fn node_without_a_quorum_declares_no_death() {
        let mut alone = update(&first(), &after_a_death(), Vec::new());
        alone.snapshot.view = None;
        let text = of_update("", &first(), &alone, &|_| None);
        assert!(text.starts_with("edge-a is down or cut off: "), "{text}");
    }

    #[test]
    fn new_host_gets_no_failback() {
        let mut waiting = after_a_death();
        waiting.members[0].state = MemberState::Alive;
        let next = after_a_return(snapshot());
        let records = vec![
            record(waiting.at, Kind::Joined, "edge-a"),
            moved(next.at, "edge-c", "edge-a", "taken in 9", MARGIN_MS),
        ];
        let events = events(&files::render(&waiting, &first()), &next, records);
        assert_eq!(events, ["edge-a takes its share: 2 VIPs moved, no outage"]);
    }

    #[test]
    fn subject_is_short_and_body_is_whole() {
        let mut next = snapshot();
        add_vip(&mut next);
        let problem =
            "all checks of the pool web fail on all nodes, so 10.99.0.100 stays on edge-a";
        next.members[2].add_notes([Note::new(Reason::AllChecksFailing, problem)]);
        next.members[1].add_notes([Note::new(Reason::HostSetting, "arp_ignore is 8")]);
        let title = "Give the shop an address of its own, at long last";
        let update = update(&first(), &next, Vec::new());
        for prefix in ["", "OPS-17:"] {
            let text = of_update(prefix, &first(), &update, &|_| Some(title.to_owned()));
            let subject = commit_text::without_orders(text.lines().next().unwrap());
            assert!(subject.chars().count() <= MAX_SUBJECT, "{subject}");
            assert!(
                subject.contains("edge-c: all checks") && subject.ends_with("…; and 2 more"),
                "{subject}"
            );
            let events = events_of(&text);
            assert!(events[0].contains(title) && events[0].ends_with(problem), "{text}");
            assert_eq!(events[2], "edge-b: arp_ignore is 8");
        }
    }

    /// Between its start and its first view, a node is heard and is no member.
    #[test]
    fn planned_restart_is_no_death() {
        let mut previous = first();
        let mut subject = |state, version: &str| {
            let mut next = snapshot();
            next.members[2].state = state;
            next.members[2].version = Some(version.to_owned());
            let subject = subject_after(&previous, &next);
            previous = files::render(&next, &previous);
            subject
        };
        assert_eq!(subject(MemberState::Left, "0.1.0"), "edge-c is stopped");
        assert!(!subject(MemberState::Dead, "0.1.0").contains("edge-c"));
        assert_eq!(
            subject(MemberState::Alive, "0.2.0"),
            "edge-c is back with version 0.2.0 after 1 s"
        );
        assert_eq!(subject(MemberState::Dead, "0.2.0"), "edge-c is down");
    }

    #[test]
    fn trailers_are_parsed() {
        let text = message("", &first(), &after_a_death(), News::default(), &|_, _, _| None);
        assert_eq!((scribe_of(&text), revision_of(&text)), (node("edge-b"), Some(revision(1))));
        assert_eq!(
            (scribe_of("Fix a typo"), revision_of("Rendezvip-Revision: rubbish")),
            (None, None)
        );
    }

    #[test]
    fn move_has_the_recorded_cause() {
        let mut next = snapshot();
        Arc::make_mut(&mut next.vips)[0].actual = node("edge-b");
        let subject = |why: Why<'_>| {
            message("", &first(), &next, News::default(), why).lines().next().unwrap().to_owned()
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
        let text = message("OPS-17:", &first(), &after_a_death(), News::default(), &|_, _, _| None);
        assert!(text.starts_with("OPS-17: edge-a is down: 2 VIPs moved [skip ci]\n"), "{text}");
    }

    #[test]
    fn each_refused_commit_is_named_once() {
        let refusing = |number: u8| {
            let mut next = Snapshot { attempted: Some(revision(number)), ..snapshot() };
            let stalled = &mut next.conditions[2];
            stalled.status = Truth::True;
            stalled.reason = "InvalidManifests".to_owned();
            let problem = "RV0410: db.yaml:7:15: error[RV0214]: claimed twice; fix";
            stalled.message = format!("the nodes decline it: {problem}");
            next.members[1].add_notes([Note::new(Reason::Stalled, problem)]);
            next
        };
        let previous = files::render(&refusing(2), &first());
        let [again, another] = [2, 3].map(|number| subject_after(&previous, &refusing(number)));
        assert!(!again.contains("refused"), "{again}");
        assert_eq!(another, "\"Fix # 1\" (0303030) is refused: db.yaml:7:15: claimed twice");
    }
}
