//! Writes the messages of status commits, so that `git log --first-parent` reads as a list of
//! events, and parses their trailers.

use std::fmt::Write as _;

use super::address_book::AddressBook;
use super::commit_text::{self, defused};
use super::files::{self, Files};
use super::history::news::{Fact, Rank};
use super::history::recent::Recent;
use super::history::{self, News};
use super::logbook::{Change, Entry, Gravity, Logbook, minor, newly_unserved};
pub use super::logbook::{Titles, Why};
use super::lone::{self, Scope};
use super::rollout;
use super::snapshot::Snapshot;
use super::update::Update;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::phrase::count;
use rendezvip_types::revision::Revision;

/// The trailer with the node that wrote the commit. Commits without it are those of people.
const SCRIBE: &str = "Rendezvip-Scribe: ";

/// The trailer with the running revision.
const REVISION: &str = "Rendezvip-Revision: ";

/// The trailer with the cluster's name.
const CLUSTER: &str = "Rendezvip-Cluster: ";

/// Problems and remarks are added to the subject up to this length, at which forges cut it.
const MAX_SUBJECT: usize = 72;

/// Events of VIPs, hosts and commits are added up to this length, so that the subjects alone tell
/// what happened.
const MAX_EVENTS: usize = 250;

/// Maximum number of sentences in the body.
const MAX_SENTENCES: usize = 50;

/// The message for the commit that replaces the files `previous`. `prefix` is the user's text in
/// front of it.
#[doc(hidden)]
pub fn of_update(prefix: &str, previous: &Files, update: &Update, titles: Titles<'_>) -> String {
    let Update { files, scope, snapshot } = update;
    let lone = lone::entries(previous, files, &snapshot.node, *scope).unwrap_or_default();
    if *scope == Scope::Report && !lone.is_empty() {
        return of_report(prefix, previous, update, lone);
    }
    let (news, facts) = News::with_facts(previous, files, &AddressBook::of(snapshot));
    let history = History { recent: Recent::of(previous, files), news: &news, facts };
    let why = history::files::causes(files);
    let (mut entries, details) = logbook(previous, snapshot, &history, &why, titles);
    if !lone.is_empty() {
        entries.retain(|entry| entry.gravity <= Gravity::Change);
        entries.extend(lone.into_iter().map(|text| Entry::new(Gravity::Failure, text)));
        entries.sort_by_key(|entry| entry.gravity);
    }
    compose(prefix, snapshot, &entries, &details)
}

/// The message for the commit that replaces the files `previous` with those of `snapshot`. `news`
/// has its additions to the history. `prefix` is the user's text in front of it.
#[deprecated(
    since = "0.7.0",
    note = "knows only the `news` of the history, so it misses outages and reboots"
)]
#[expect(deprecated)]
pub fn message(
    prefix: &str,
    previous: &Files,
    snapshot: &Snapshot,
    news: &News,
    why: Why<'_>,
) -> String {
    with_titles(prefix, previous, snapshot, news, why, &|_| None)
}

/// Like [`message`], but names each commit by its own subject.
#[deprecated(
    since = "0.7.0",
    note = "knows only the `news` of the history, so it misses outages and reboots"
)]
pub fn with_titles(
    prefix: &str,
    previous: &Files,
    snapshot: &Snapshot,
    news: &News,
    why: Why<'_>,
    titles: Titles<'_>,
) -> String {
    let fact = |text: &String| Fact { rank: Rank::Notice, text: text.clone(), absent: None };
    let facts =
        if news.is_only_change { Vec::new() } else { news.sentences.iter().map(fact).collect() };
    let history = History { recent: Recent::default(), news, facts };
    let (entries, details) = logbook(previous, snapshot, &history, why, titles);
    compose(prefix, snapshot, &entries, &details)
}

/// The additions of a commit to the history.
struct History<'a> {
    recent: Recent,
    news: &'a News,
    facts: Vec<Fact>,
}

/// The entries of a commit, the gravest first, and the details of its moves.
fn logbook(
    previous: &Files,
    snapshot: &Snapshot,
    history: &History<'_>,
    why: Why<'_>,
    titles: Titles<'_>,
) -> (Vec<Entry>, Vec<String>) {
    let (before, after) = &files::before_and_after(previous, snapshot);
    let mut reported = before.clone();
    lone::apply(previous, &mut reported);
    let History { recent, news, facts } = history;
    let book = AddressBook::of(snapshot);
    let change = Change { before, after, reported: &reported, recent, book, why, titles };
    let logbook = Logbook::new(&change, news);
    let mut entries = logbook.entries(facts);
    if entries.is_empty() {
        entries = remarks(&last_resort(previous, &change, news));
    }
    (entries, logbook.details())
}

/// The sentences of a commit without an event.
fn last_resort(previous: &Files, change: &Change<'_>, news: &News) -> Vec<String> {
    if news.is_only_change {
        let mut sentences = news.sentences.clone();
        if let Some(first) = sentences.first_mut() {
            first.insert_str(0, "History: ");
        }
        return sentences;
    }
    let mut sentences = minor::sentences(change);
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
    sentences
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
    of_sentences(prefix, &Snapshot { revision: None, ..update.snapshot.clone() }, &sentences)
}

/// The message with these sentences, of which the first is the gravest.
pub fn of_sentences(prefix: &str, snapshot: &Snapshot, sentences: &[String]) -> String {
    compose(prefix, snapshot, &remarks(sentences), &[])
}

fn remarks(sentences: &[String]) -> Vec<Entry> {
    sentences.iter().map(|text| Entry::new(Gravity::Remark, text)).collect()
}

/// The subject has as many `entries` as fit. The body has all of them, and the `details`.
fn compose(prefix: &str, snapshot: &Snapshot, entries: &[Entry], details: &[String]) -> String {
    let texts = entries.iter().map(|entry| &entry.text).chain(details);
    let sentences: Vec<String> = texts.map(|text| defused(text)).collect();
    let first = sentences.first().map_or("Details changed", String::as_str);
    let prefix_width = prefix.chars().count() + usize::from(!prefix.is_empty());
    let mut subject = first.to_owned();
    let mut in_subject = 1;
    for (entry, next) in entries.iter().zip(&sentences).skip(1) {
        let most = if entry.gravity <= Gravity::Change { MAX_EVENTS } else { MAX_SUBJECT };
        if prefix_width + subject.chars().count() + 2 + next.chars().count() > most {
            break;
        }
        let _ = write!(subject, "; {next}");
        in_subject += 1;
    }
    let events = entries.iter().filter(|entry| entry.gravity <= Gravity::Change).count();
    if events > in_subject {
        let _ = write!(subject, "; {}", count(events - in_subject, "more event"));
    }
    let mut text = commit_text::subject(prefix, &subject) + "\n\n";
    // Earlier builds read the cause of a move here, and recognise no sentence behind a prefix.
    let does_prefix_hide_cause = !prefix.is_empty() && !sentences.is_empty();
    if sentences.len() > in_subject || does_prefix_hide_cause {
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

#[cfg(test)]
#[expect(deprecated, reason = "these functions take the history as an argument")]
mod tests {
    use std::sync::Arc;

    use super::super::history::record::{Kind, MARGIN_MS, Record};
    use super::super::history::{Journal, LogId};
    use super::super::samples::*;
    use super::super::snapshot::{MemberState, VipState};
    use super::super::{Condition, Truth, WallTime};
    use super::*;
    use rendezvip_types::digest::Digest;
    use rendezvip_types::note::{Note, Reason};

    fn first() -> Files {
        files::render(&snapshot(), &Files::new())
    }

    fn subject_after(previous: &Files, next: &Snapshot) -> String {
        let text = with_titles("", previous, next, &News::default(), &|_, _, _| None, &|_| {
            Some("Fix #1".into())
        });
        text.lines().next().unwrap().strip_suffix(" [skip ci]").unwrap().to_owned()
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
        insta::assert_snapshot!(message("", &first(), &next, &News::default(), &|_, _, _| None), @"
        edge-a is down: 2 VIPs moved; main@sha1:020202020202 runs: edge-b took 10.99.0.200 [skip ci]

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
    fn subject_of_commit_with(note: Note, news: &News) -> String {
        let mut next = snapshot();
        add_vip(&mut next);
        next.members[2].add_notes([note]);
        message("", &first(), &next, news, &|_, _, _| None).lines().next().unwrap().to_owned()
    }

    #[test]
    fn commit_gets_only_its_own_blame() {
        let no_news = News::default();
        let clock = Note::new(Reason::ClockDiffers, "its clock is 9 s behind");
        assert!(!subject_of_commit_with(clock, &no_news).contains("clock"));
        let check = Note::new(Reason::AllChecksFailing, "all checks fail everywhere");
        assert!(subject_of_commit_with(check.clone(), &no_news).starts_with("main@sha1:02"));
        let of_old_check = News { has_host_fault: true, ..no_news };
        assert!(subject_of_commit_with(check, &of_old_check).starts_with("edge-c: all checks"));
    }

    #[test]
    fn crash_is_no_orderly_stop() {
        let mut next = after_a_death();
        next.members[0].state = MemberState::Left;
        let news = News { abrupt_stops: node("edge-a").into_iter().collect(), ..News::default() };
        let text = message("", &first(), &next, &news, &|_, _, _| None);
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
        let failed_fetch = Note::new(Reason::Stalled, "RV0401: ssh: No route to host");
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
        let text = message("", &first(), &next, &News::default(), &|_, _, _| {
            Some("edge-a is dead".into())
        });
        let expected = "edge-c took 10.99.0.100 and 1 more from edge-a: edge-a is dead";
        assert!(text.starts_with(expected), "{text}");
    }

    /// The previous commit has the moves after the death, but no record of the death itself.
    #[test]
    fn failback_does_not_measure_a_death() {
        let (host, mut moved) = (node("edge-a").unwrap(), after_a_death());
        moved.members[0].state = MemberState::Alive;
        let previous = files::render(&moved, &first());

        let home = after_a_return(snapshot());
        let mut journal = Journal::restore(LogId { node: host.clone(), epoch: 1 }, &[]);
        journal.append(Record::new(moved.at, Kind::Died, Some(&host)));
        journal.append(Record::new(home.at, Kind::Joined, Some(&host)));
        journal.append(Record {
            from: node("edge-c"),
            vips: [&home.vips[0], &home.vips[2]].into_iter().map(|row| row.vip).collect(),
            unanswered_ms: Some(MARGIN_MS),
            lingered: true,
            ..Record::new(home.at, Kind::Moved, Some(&host))
        });
        let mut files = files::render(&home, &previous);
        files.extend(history::files::render(&journal));

        let update = Update { files, scope: Scope::Everything, snapshot: home };
        let text = of_update("", &previous, &update, &|_| None);
        let expected = "edge-a went down and is back after 40 s: 2 VIPs moved [skip ci]";
        assert_eq!(text.lines().next(), Some(expected));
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
        assert_eq!(subject(MemberState::Dead, "0.1.0"), "Details changed");
        assert_eq!(
            subject(MemberState::Alive, "0.2.0"),
            "edge-c is back with version 0.2.0 after 1 s"
        );
        assert_eq!(subject(MemberState::Dead, "0.2.0"), "edge-c is down");
    }

    /// Events reach the history a moment after the status.
    #[test]
    fn later_history_is_named() {
        let sentences =
            ["edge-a went down: it sends no heartbeats", "edge-a is a member again, after 12 s"];
        let sentences = sentences.map(str::to_owned).into();
        let news = News { is_only_change: true, sentences, ..News::default() };
        insta::assert_snapshot!(message("", &first(), &snapshot(), &news, &|_, _, _| None), @"
        History: edge-a went down: it sends no heartbeats [skip ci]

        - History: edge-a went down: it sends no heartbeats
        - edge-a is a member again, after 12 s

        Rendezvip-Scribe: edge-b
        Rendezvip-Revision: main@sha1:0101010101010101010101010101010101010101
        Rendezvip-Cluster: lab
        ");
    }

    #[test]
    fn trailers_are_parsed() {
        let text = message("", &first(), &after_a_death(), &News::default(), &|_, _, _| None);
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
            message("", &first(), &next, &News::default(), why).lines().next().unwrap().to_owned()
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
        let text =
            message("OPS-17:", &first(), &after_a_death(), &News::default(), &|_, _, _| None);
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
        assert_eq!(
            [2, 3].map(|number| subject_after(&previous, &refusing(number))),
            ["Details changed", "\"Fix # 1\" (0303030) is refused: db.yaml:7:15: claimed twice"]
        );
    }
}
