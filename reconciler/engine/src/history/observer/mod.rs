//! Turns the difference between two reports of the engine into records for the history.
//!
//! In: reports, snapshots, takeovers, results of checks. Out: [`Record`]s that this node writes.
//! Not here: where they go (`history_writer`).
//!
//! The new owner records a move, and each node its own drains, checks and lost leases. Each subject
//! has a part with its own state, and [`Observer::observe`] calls the parts in order.

mod claims;
mod incarnations;
mod moment;
mod move_cause;
mod moves;
mod own_host;
mod pauses;
mod peers;
mod proposals;
mod quorum;
mod revisions;
mod router_lags;
mod source_outages;
mod vips;

use std::sync::Arc;

use crate::history::takeover_clock::Takeover;
use crate::report::Report;
use claims::Claims;
pub use incarnations::{end, interrupted_incarnation, is_restart, reboot, unseen_ends};
pub use moment::Moment;
use move_cause::RecentChanges;
use own_host::OwnHost;
use peers::Peers;
use proposals::Proposals;
use quorum::Quorum;
use rendezvip_lease::View;
use rendezvip_status::history::{Journal, Kind, Record};
use rendezvip_types::name::NodeName;
use revisions::Revisions;
use router_lags::RouterLags;
use source_outages::SourceOutages;
use vips::Vips;

/// The facts by which the next report is judged.
#[derive(Debug)]
pub struct Observer {
    last: Option<Arc<Report>>,
    /// The last established view.
    view: Option<Arc<View>>,
    host: OwnHost,
    peers: Peers,
    quorum: Quorum,
    revisions: Revisions,
    recent: RecentChanges,
    vips: Vips,
    claims: Claims,
    router_lags: RouterLags,
    source_outages: SourceOutages,
    proposals: Proposals,
}

impl Observer {
    /// Nothing has happened yet.
    pub fn new(me: NodeName) -> Self {
        Self {
            last: None,
            view: None,
            host: OwnHost::new(me),
            peers: Peers::default(),
            quorum: Quorum::default(),
            revisions: Revisions::default(),
            recent: RecentChanges::default(),
            vips: Vips::default(),
            claims: Claims::default(),
            router_lags: RouterLags::default(),
            source_outages: SourceOutages::default(),
            proposals: Proposals::default(),
        }
    }

    /// The part that records this host's drains and checks.
    pub const fn host(&mut self) -> &mut OwnHost {
        &mut self.host
    }

    /// The records that follow from a new report, and from this node's takeovers since the last.
    pub fn observe(
        &mut self,
        moment: Moment<'_>,
        takeovers: &[Takeover],
        journal: &Journal,
    ) -> Vec<Record> {
        let moment = &moment;
        let report = moment.report;
        let last = self.last.replace(report.clone());
        self.recent.observe(moment.now, report, last.as_ref());
        let last = last.as_deref();
        // Empty if this node has had no lease since its start.
        let own =
            if self.view.is_some() { self.host.incarnation().to_owned() } else { String::new() };
        self.proposals.correct_times(moment);
        self.peers.listen(moment, self.view.as_deref());
        let mut records = self.host.interfaces(moment, last);
        records.extend(self.host.links(moment));
        self.host.note_cut(moment);

        // The ends of peers come first, because they decide whether a lost quorum is an incident.
        let is_survivor = self.is_survivor(moment);
        if is_survivor && let Some(view) = &self.view {
            let departures = self.peers.record_departures(moment, view, &mut records);
            records.extend(self.quorum.continue_without(moment, &own, &departures));
        }
        records.extend(self.quorum.lapses(moment, last, self.host.incarnation()));
        // The others no longer talk to a node that a commit has removed.
        if !moment.report.is_removed(&report.node) {
            records.extend(self.quorum.majority(moment, &own, journal));
        }
        records.extend(self.claims.observe(moment, &self.vips));

        let continues = self.quorum.continues(&own);
        match &report.view {
            Some(view) if report.established => self.follow_view(moment, last, view, journal),
            Some(view) if continues => {
                self.vips.observe(moment, view, journal, &mut self.proposals);
            }
            _ => self.vips.note_owners(moment.snapshot),
        }
        let own_fault = if is_survivor { None } else { Some(own.as_str()) };
        records.extend(moves::records(moment, last, &self.recent, takeovers, own_fault, continues));
        records.extend(self.router_lags.observe(moment));
        records.extend(self.source_outages.observe(moment));
        records.extend(self.due_proposals(moment, journal));
        records
    }

    /// Whether this node has lost its lease, and the cluster cannot have continued elsewhere. A
    /// node that is cut off from a quorum must not record healthy peers as gone.
    fn is_survivor(&self, moment: &Moment<'_>) -> bool {
        let report = moment.report;
        let Some(view) = &self.view else { return false };
        let Some(member) = view.members().get(&report.node) else { return false };
        let epoch = report.nodes.get(&report.node).and_then(|known| known.epoch);
        if epoch == Some(member.epoch) || self.host.is_cut_off() {
            return false;
        }
        let may_run_elsewhere = |name: &NodeName| self.peers.was_out_of_reach(moment, name);
        match report.tie {
            // With the ticket, one node is a quorum.
            Some(_) => !view.configuration().current.iter().any(may_run_elsewhere),
            None => !view.configuration().majority(may_run_elsewhere),
        }
    }

    /// Proposes the records that follow from an established view.
    fn follow_view(
        &mut self,
        moment: &Moment<'_>,
        last: Option<&Report>,
        view: &Arc<View>,
        journal: &Journal,
    ) {
        self.host.follow(view);
        let before = self.view.replace(view.clone());
        if before.as_ref().is_none_or(|before| before.id() != view.id()) {
            self.peers.compare(moment, before.as_deref(), view, &mut self.proposals);
            if let Some(last) = last {
                self.vips.undeclared(moment, view, last, journal, &mut self.proposals);
            }
        }
        self.revisions.observe(moment, view, journal, &mut self.proposals);
        self.vips.observe(moment, view, journal, &mut self.proposals);
    }

    /// The proposals whose turn has come, and that no other node has recorded or disproved.
    fn due_proposals(&mut self, moment: &Moment<'_>, journal: &Journal) -> Vec<Record> {
        let must_wait = |record: &Record| match (&record.kind, &record.node) {
            // The revision may have run for weeks, and other nodes recorded that.
            (Kind::Activated, _) => !moment.has_history,
            (Kind::Died | Kind::Left, Some(name)) => self.peers.may_have_paused(moment, name),
            _ => false,
        };
        let mut due = self.proposals.take_due(moment.now, must_wait);
        due.retain(|Record { kind, key, .. }| {
            let was_pause =
                matches!(kind, Kind::Died | Kind::Left) && journal.has(&Kind::Paused, key);
            !was_pause && !journal.has(kind, key)
        });
        due
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::incarnations::{incarnation, joined};
    use super::move_cause::MoveCause;
    use super::*;
    use crate::recording::EngineConfig;
    use crate::report::Known;
    use rendezvip_announce::conflict::ForeignClaim;
    use rendezvip_lease::{Configuration, Member, OnDisk, Startup, ViewBody};
    use rendezvip_manifest::{SourceFile, load};
    use rendezvip_membership::protocol::{Pause, PauseSummary};
    use rendezvip_membership::timing::Timing;
    use rendezvip_placement::generation::Generation;
    use rendezvip_placement::node_eligibility::NodeEligibility;
    use rendezvip_source::problem::{Code, Problem};
    use rendezvip_status::history::LogId;
    use rendezvip_status::history::record::End;
    use rendezvip_status::snapshot::MemberState;
    use rendezvip_status::wall_time::WallTime;
    use rendezvip_types::digest::Digest;
    use rendezvip_types::name::InterfaceName;
    use rendezvip_types::note::{Note, Reason};
    use rendezvip_types::revision::{CommitHash, Revision};
    use rendezvip_types::time::Instant;
    use rendezvip_types::vip::Vip;
    use rendezvip_wire::ethernet::MacAddr;

    const START_MS: u64 = 1_777_896_000_000;

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    fn journal(of: &str) -> Journal {
        Journal::new(LogId { node: node(of), epoch: START_MS })
    }

    const fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    const fn wall(seconds: u64) -> WallTime {
        WallTime::from_millis(START_MS + seconds * 1_000)
    }

    /// Three nodes and a pool with these addresses.
    fn generation(addresses: &str) -> Arc<Generation> {
        let nodes = ["edge-a", "edge-b", "edge-c"].iter().zip(10..).map(|(name, host)| {
            format!(
                "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: 10.99.0.{host}}}\n"
            )
        });
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n---\napiVersion: rendezvip/v1\nkind: VipPool\n\
             metadata: {{name: web}}\nspec: {{activeActive: true, addresses: [{addresses}]}}\n{}",
            nodes.collect::<String>()
        );
        let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
        let desired = loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics));
        Arc::new(Generation::new(Arc::new(desired), "main".to_owned()))
    }

    /// The report of edge-a without a view.
    fn report(addresses: &str) -> Report {
        let incarnation = Startup {
            me: node("edge-a"),
            epoch: 1,
            on_disk: OnDisk::default(),
            at: at(0),
            without: Vec::new(),
        };
        let build = "0.1.0".to_owned();
        let config = EngineConfig {
            build,
            wall_ms: 0,
            incarnation,
            timing: Timing::default(),
            rates: (10_000, 15),
        };
        let generation = generation(addresses);
        Report {
            generation: Some(generation.clone()),
            newest: Some(generation),
            missing: vec![node("edge-b"), node("edge-c")],
            ..config.build().report(at(0))
        }
    }

    /// The same in a view with this number.
    fn in_view(number: u64, report: Report) -> Report {
        let names = ["edge-a", "edge-b", "edge-c"].map(node);
        let member = Member { epoch: 1, eligibility: Digest::default() };
        let members = names.iter().map(|name| (name.clone(), member)).collect();
        let configuration = Configuration::first(names.into());
        let view =
            View::new(ViewBody { number, configuration, generation: Digest::default(), members });
        Report { view: Some(Arc::new(view)), established: true, missing: Vec::new(), ..report }
    }

    /// Shows a report to the observer, and writes what it records.
    fn observe(
        observer: &mut Observer,
        seconds: u64,
        report: &Report,
        has_history: bool,
        journal: &mut Journal,
    ) -> Vec<Kind> {
        let report = Arc::new(report.clone());
        let mut snapshot = report.snapshot(wall(seconds), Vec::new());
        let digest = report.generation.as_ref().map(|generation| generation.digest());
        snapshot.revision = digest.map(Revision::Directory);
        let wall_ms = wall(seconds).as_millis();
        let moment = Moment {
            now: at(seconds),
            wall_ms,
            report: &report,
            snapshot: &snapshot,
            problem: None,
            author: "",
            has_history,
        };
        let records = observer.observe(moment, &[], journal);
        let kinds = records.iter().map(|record| record.kind.clone()).collect();
        for record in records {
            journal.append(record);
        }
        kinds
    }

    #[test]
    fn only_a_lasting_outage_of_all_is_recorded() {
        let report = Arc::new(in_view(1, report("10.99.0.100")));
        let refused = Problem::new(Code::FetchFailed, "connection refused");
        let record_after = |seconds: u64, peer_fails: bool| {
            let mut snapshot = report.snapshot(wall(0), Vec::new());
            let mut peer = snapshot.members[0].clone();
            peer.node = node("edge-b");
            peer.state = MemberState::Alive;
            peer.add_notes(peer_fails.then(|| Note::new(Reason::Stalled, refused.to_string())));
            snapshot.members = vec![peer];
            let failing = Moment {
                now: at(0),
                wall_ms: START_MS,
                report: &report,
                snapshot: &snapshot,
                problem: Some(&refused),
                author: "",
                has_history: true,
            };
            let mut outages = SourceOutages::default();
            assert_eq!(outages.observe(&failing), None);
            let record = outages.observe(&Moment { now: at(seconds), problem: None, ..failing });
            record.map(|record| record.reason)
        };
        assert_eq!(record_after(40, true).unwrap(), "no node could fetch for at least 40 s");
        assert_eq!((record_after(5, true), record_after(40, false)), (None, None));
    }

    /// The takeover is reported only after further reports with the new manifests.
    #[test]
    fn late_move_belongs_to_its_commit() {
        let preferring = |name: &str| {
            let mut report = in_view(1, report(&format!("10.99.0.100], prefer: [{name}")));
            let ideal = NodeEligibility::ideal(&report.generation.as_ref().unwrap().desired);
            let healthy = Known {
                state: MemberState::Alive,
                eligibility: Some(Arc::new(ideal)),
                ..report.nodes["edge-a"].clone()
            };
            report.nodes.insert(node("edge-b"), healthy);
            report
        };
        let mut observer = Observer::new(node("edge-a"));
        let mut journal = journal("edge-a");
        observe(&mut observer, 0, &preferring("edge-b"), true, &mut journal);
        let after = preferring("edge-a");
        observe(&mut observer, 1, &after, true, &mut journal);
        for (second, expected) in [(2, "changed by main"), (30, "failback to the preferred node")] {
            observe(&mut observer, second, &after, true, &mut journal);
            let vip = "10.99.0.100".parse().unwrap();
            let from = node("edge-b");
            let cause = MoveCause::of(&after, Some(&after), &observer.recent, Some(&from), vip);
            assert_eq!(cause.to_string(), expected);
        }
    }

    /// All hosts lost their power, and only one is back. A cluster that is being installed has lost
    /// nothing.
    #[test]
    fn lonely_start_is_recorded() {
        let lonely = report("10.99.0.100");
        for (lived, recorded) in [(true, vec![Kind::NoMajority]), (false, Vec::new())] {
            let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
            if lived {
                journal.append(Record::new(wall(0), Kind::Joined, Some(&node("edge-b"))));
            }
            let seen = (0..200)
                .flat_map(|second| observe(&mut observer, second, &lonely, true, &mut journal));
            assert_eq!(seen.collect::<Vec<_>>(), recorded);
        }
    }

    /// The node loses its lease at second 10. It has it back after a pause of this many seconds, or
    /// never.
    #[test]
    fn only_long_absence_is_a_lapse() {
        for (length, recorded) in
            [(Some(2), Kind::Paused), (Some(4), Kind::Lapsed), (None, Kind::Lapsed)]
        {
            let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
            let mut seen = Vec::new();
            for second in 0..30 {
                let back = length.filter(|length| second >= 10 + length);
                let pause = back.map(|it| Pause {
                    ended: at(10 + it),
                    length: Duration::from_secs(it),
                    is_own: true,
                });
                let (lease, lapses) = (second < 10 || back.is_some(), u64::from(second >= 10));
                let report = Report {
                    lease,
                    lapses,
                    pauses: PauseSummary { last: pause, ..PauseSummary::default() },
                    ..report("10.99.0.100")
                };
                seen.extend(observe(
                    &mut observer,
                    second,
                    &in_view(1, report),
                    true,
                    &mut journal,
                ));
            }
            seen.retain(|kind| matches!(kind, Kind::Paused | Kind::Lapsed));
            assert_eq!(seen, [recorded], "{length:?}");
        }
    }

    /// The faults that edge-a records if it loses its lease while edge-b is silent and edge-c has
    /// this state. Both are heard again 10 s later, and no new view follows.
    fn faults_without_peers(state: MemberState) -> Vec<String> {
        let mut observer = Observer::new(node("edge-a"));
        let mut journal = journal("edge-a");
        let mut report = in_view(1, report("10.99.0.100"));
        observe(&mut observer, 0, &report, true, &mut journal);
        let known = report.nodes["edge-a"].clone();
        report.nodes.insert(node("edge-a"), Known { epoch: Some(2), ..known.clone() });
        report.nodes.insert(node("edge-b"), Known { state: MemberState::Suspect, ..known.clone() });
        report.nodes.insert(node("edge-c"), Known { state, ..known });
        report.missing = vec![node("edge-b"), node("edge-c")];
        report.established = false;
        report.lapses = 1;
        for second in 1..30 {
            if second == 10 {
                report.missing.clear();
            }
            observe(&mut observer, second, &report, true, &mut journal);
        }
        let records = journal.records().map(|(_, _, record)| record);
        let faults = records.filter(|it| matches!(it.kind, Kind::Died | Kind::Left | Kind::Lapsed));
        faults.map(|it| format!("{}: {}", it.key, it.reason)).collect()
    }

    #[test]
    fn isolated_node_buries_no_quorum() {
        assert_eq!(
            faults_without_peers(MemberState::Suspect),
            ["edge-a@1: it stalled or reached no quorum; no heartbeats from edge-b, edge-c"]
        );
    }

    #[test]
    fn stopped_strict_pool_stays_an_incident() {
        assert_eq!(
            faults_without_peers(MemberState::Left),
            [
                "edge-b@1: it is down or cut off",
                "edge-c@1: it was stopped",
                "edge-a@1: it stalled or reached no quorum; no heartbeats from edge-b; edge-c stopped"
            ]
        );
    }

    /// The claims of a host count for 30 s, and it makes one every two minutes.
    #[test]
    fn repeated_claims_are_one_event() {
        let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
        let vip: Vip = "10.99.0.100".parse().unwrap();
        let mut seen = Vec::new();
        for second in (0..3_000).step_by(10) {
            let mut report = report("10.99.0.100");
            report.attached = Arc::new([vip].into());
            let last = second / 120 * 120;
            if second < 1_200 && second < last + 30 {
                let (iface, mac) =
                    (InterfaceName::new("eth0").unwrap(), MacAddr([2, 0, 0, 0, 0, 0x77]));
                report
                    .foreign
                    .insert(vip, ForeignClaim { iface, mac, since: at(last), last: at(last) });
            }
            let claims = observe(&mut observer, second, &report, true, &mut journal).into_iter();
            seen.extend(claims.filter(|kind| matches!(kind, Kind::Claimed | Kind::ClaimOver)));
        }
        assert_eq!(seen, [Kind::Claimed, Kind::ClaimOver]);
        assert_eq!(journal.latest(&Kind::ClaimOver, wall(9_999)).unwrap().at, wall(1_080));
    }

    /// Neither a commit with the same manifests nor a restart repeats the record.
    #[test]
    fn move_to_git_is_recorded_once() {
        let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
        let report = Arc::new(in_view(1, report("10.99.0.100")));
        for second in 0..100 {
            observe(&mut observer, second, &report, true, &mut journal);
        }
        assert!(journal.latest(&Kind::Activated, wall(100)).is_some());
        let mut records_commit = |observer: &mut Observer, second: u64, hash: u8| {
            let mut snapshot = report.snapshot(wall(second), Vec::new());
            snapshot.revision = Some(Revision::git("main", CommitHash([hash; 20])));
            let moment = Moment {
                now: at(second),
                wall_ms: wall(second).as_millis(),
                report: &report,
                snapshot: &snapshot,
                problem: None,
                author: "",
                has_history: true,
            };
            let records = observer.observe(moment, &[], &journal);
            let is_recorded = records.iter().any(|record| record.kind == Kind::Activated);
            for record in records {
                journal.append(record);
            }
            is_recorded
        };
        assert!(records_commit(&mut observer, 100, 1));
        assert!(!records_commit(&mut observer, 200, 2));
        let mut restarted = Observer::new(node("edge-a"));
        assert!((300..400).all(|second| !records_commit(&mut restarted, second, 2)));
    }

    /// A reinstalled node gets the records of a month within some minutes.
    #[test]
    fn running_commit_waits_for_the_history() {
        let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
        let report = in_view(1, report("10.99.0.100"));
        let runs = |observer: &mut _, second, has_history, journal: &mut _| {
            observe(observer, second, &report, has_history, journal).contains(&Kind::Activated)
        };
        assert!((0..100).all(|second| !runs(&mut observer, second, false, &mut journal)));
        assert!(runs(&mut observer, 100, true, &mut journal));
    }

    /// A node starts with a clock that is an hour ahead, and learns the time of the cluster while
    /// its first records wait.
    #[test]
    fn waiting_records_follow_the_corrected_clock() {
        // Its turn comes after that of the two others.
        let (mut observer, mut journal) = (Observer::new(node("edge-c")), journal("edge-c"));
        let report = Arc::new(in_view(1, Report { node: node("edge-c"), ..report("10.99.0.100") }));
        let mut snapshot = report.snapshot(wall(0), Vec::new());
        snapshot.revision = Some(Revision::git("main", CommitHash([7; 20])));
        for (second, ahead) in [(0, 3_600), (1, 0), (2, 0)] {
            let wall_ms = wall(second + ahead).as_millis();
            let (now, problem, has_history) = (at(second), None, true);
            let moment = Moment {
                now,
                wall_ms,
                report: &report,
                snapshot: &snapshot,
                problem,
                author: "",
                has_history,
            };
            let records = observer.observe(moment, &[], &journal);
            for record in records {
                journal.append(record);
            }
        }
        let times: Vec<_> =
            journal.newest().map(|record| (record.kind.clone(), record.at)).collect();
        assert_eq!(times.len(), 2, "{times:?}");
        assert!(times.iter().all(|(_, time)| *time == wall(0)), "{times:?}");
    }

    /// In a shared repository, most commits change no manifest. Nor are they news after a restart.
    #[test]
    fn commit_without_changes_is_no_event() {
        let mut journal = journal("edge-a");
        let mut seen = Vec::new();
        for (incarnation, addresses) in
            ["10.99.0.100", "10.99.0.100", "10.99.0.101"].into_iter().enumerate()
        {
            let mut observer = Observer::new(node("edge-a"));
            let report = Arc::new(in_view(1, report(addresses)));
            for second in 0..33 {
                let number = u8::try_from(incarnation * 33 + second).unwrap();
                let mut snapshot = report.snapshot(wall(0), Vec::new());
                snapshot.revision = Some(Revision::git("main", CommitHash([number; 20])));
                let now = u64::from(number) * 10;
                let wall_ms = wall(now).as_millis();
                let moment = Moment {
                    now: at(now),
                    wall_ms,
                    report: &report,
                    snapshot: &snapshot,
                    problem: None,
                    author: "",
                    has_history: true,
                };
                let records = observer.observe(moment, &[], &journal);
                seen.extend(
                    records
                        .iter()
                        .filter(|it| it.kind == Kind::Activated)
                        .map(|it| it.revision[10..12].to_owned()),
                );
                for record in records {
                    journal.append(record);
                }
            }
        }
        assert_eq!(seen, ["00", "42"]);
    }

    /// A commit removes a VIP, is reverted, and comes again.
    #[test]
    fn repeated_removal_is_recorded_again() {
        let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
        let mut removed = 0;
        for (number, addresses) in
            (1..).zip(["10.99.0.100, 10.99.0.101", "10.99.0.100"].into_iter().cycle().take(4))
        {
            let report = in_view(number, report(addresses));
            let kinds = (0..20).flat_map(|second| {
                observe(&mut observer, number * 60 + second, &report, true, &mut journal)
            });
            removed += kinds.filter(|kind| *kind == Kind::Undeclared).count();
        }
        assert_eq!(removed, 2);
    }

    /// The records of edge-b at its next start.
    fn last_end(journal: &Journal) -> Vec<String> {
        let Some(incarnation) = interrupted_incarnation(&node("edge-b"), journal) else {
            return Vec::new();
        };
        let ends = unseen_ends(
            &node("edge-b"),
            incarnation,
            wall(60),
            &[node("edge-a"), node("edge-c")],
            journal,
        );
        ends.iter().map(|end| format!("{}: {}", end.key, end.reason)).collect()
    }

    #[test]
    fn only_unseen_ends_are_recorded_later() {
        let joined = |name: &str| {
            let key = joined(&incarnation(&node(name), 1));
            Record { key, ..Record::new(wall(0), Kind::Joined, Some(&node(name))) }
        };
        let ended =
            |name: &str, kind| end(&node(name), incarnation(&node(name), 1), wall(50), kind, "");
        let mut before = journal("edge-b");
        ["edge-a", "edge-b", "edge-c"].iter().for_each(|name| before.append(joined(name)));
        before.append(ended("edge-c", Kind::Left));
        let with = |of: &str, record| {
            let (mut journal, mut other) =
                (Journal::restore(before.own().clone(), &before.to_bytes()), journal(of));
            other.append(record);
            if of == "edge-b" {
                journal.append(other.newest().next().unwrap().clone());
            } else {
                journal.take(other.part(other.own(), 0, usize::MAX).unwrap());
            }
            journal
        };
        // All hosts lost their power, and edge-a does not start again.
        assert_eq!(
            last_end(&before),
            ["edge-b@1", "edge-a@1"].map(|incarnation| format!("{incarnation}: {}", End::Unseen))
        );
        // Its peers heard the goodbye of the cleanup helper.
        assert_eq!(
            last_end(&with("edge-a", ended("edge-b", Kind::Left))),
            [format!("edge-b@1: {}", End::Crashed)]
        );
        assert!(last_end(&with("edge-a", ended("edge-b", Kind::Died))).is_empty());
        assert!(last_end(&with("edge-b", ended("edge-b", Kind::Left))).is_empty());
    }
}
