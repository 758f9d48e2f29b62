//! The status branch while nodes have no quorum.

use std::time::Duration;

use rendezvip_engine::status_writer::StatusWriter;
use rendezvip_sim::{BranchFlaw, Options, Port, Script, StatusBranch, WritingMistake};
use rendezvip_status::assessment::assess;
use rendezvip_status::files::SUMMARY;
use rendezvip_status::scribe::{Scribe, Written};
use rendezvip_status::{WallTime, lone};
use rendezvip_types::time::Instant;

use crate::everyday::{MANAGED, available_pair, strict_pair};

const SECOND: Duration = Duration::from_secs(1);

/// The judge expects a true and quiet branch before the end of this time.
const JUDGED: Duration = Duration::from_secs(200);

/// A cluster in which one VIP in `available` needs no quorum.
fn cluster(nodes: usize, available: usize) -> Options {
    Options { nodes, available: Some(available), ..available_pair(1) }
}

fn reporting(options: &Options) -> (Script, StatusBranch) {
    start_reports(Script::new(options), options)
}

/// A cluster whose nodes reach git without their service links.
fn managed(options: &Options) -> (Script, StatusBranch) {
    start_reports(Script::at_site(options, MANAGED), options)
}

fn start_reports(mut script: Script, options: &Options) -> (Script, StatusBranch) {
    let mut branch = StatusBranch::default();
    branch.run(&mut script, SECOND * 20);
    assert_eq!(branch.read().owners().len(), options.vips);
    (script, branch)
}

#[track_caller]
fn assert_flawless(branch: &StatusBranch) {
    if let Some((flaw, evidence)) = branch.flaws.first_key_value() {
        panic!("{flaw:?} at {evidence}");
    }
}

/// The page and `status --repo` must both have this verdict.
#[track_caller]
fn assert_verdict(branch: &StatusBranch, verdict: &str) {
    let page = &branch.files[SUMMARY];
    assert!(page.lines().next().unwrap().contains(verdict), "{page}");
    let headline = assess(&branch.read()).headline;
    assert!(headline.contains(verdict), "{headline}");
}

#[test]
fn survivor_of_a_pair_writes_the_owners() {
    for (dead, survivor) in [(0, "b"), (1, "a")] {
        let (mut script, mut branch) = reporting(&cluster(2, 1));
        script.power_cycle(dead, SECOND * 20);
        branch.run(&mut script, SECOND * 10);
        assert_verdict(&branch, &format!("{survivor} serves all 4 VIPs, but there is no standby"));
        assert!(branch.files[SUMMARY].contains(&format!("This page shows what {survivor} sees.")));

        branch.run(&mut script, SECOND * 40);
        assert_verdict(&branch, "All 4 VIPs are served");
        assert!(!lone::has_reports(&branch.files));
    }
}

#[test]
fn last_of_three_writes_only_its_report() {
    let (mut script, mut branch) = reporting(&cluster(3, 0));
    let before = branch.files.clone();
    script.kill(0);
    script.kill(1);
    branch.run(&mut script, SECOND * 10);
    assert_verdict(&branch, "c has no quorum: it serves no VIP");
    let changed = branch.files.keys().filter(|path| before.get(*path) != branch.files.get(*path));
    assert_eq!(Vec::from_iter(changed), [SUMMARY, "alone/c.yaml"]);
}

#[test]
fn short_outage_causes_no_report() {
    for options in [cluster(2, 1), cluster(3, 0)] {
        let (mut script, mut branch) = reporting(&options);
        script.isolate(0);
        script.isolate(1);
        branch.run(&mut script, SECOND * 4);
        for one in 0..options.nodes {
            for other in 0..one {
                script.reconnect(one, other);
            }
        }
        for _ in 0..10 {
            branch.run(&mut script, SECOND);
            assert!(!lone::has_reports(&branch.files), "{}", branch.files[SUMMARY]);
        }
    }
}

/// The winner of a tie fails too, and the loser boots.
#[test]
fn node_reports_the_missing_winner() {
    let (mut script, mut branch) = reporting(&strict_pair(1));
    script.power_cycle(0, SECOND * 30);
    branch.run(&mut script, SECOND * 20);
    assert!(!lone::has_reports(&branch.files), "the winner has a quorum");
    script.kill(1);
    branch.run(&mut script, SECOND * 25);
    assert_verdict(&branch, "a has no quorum");
    assert!(branch.files[SUMMARY].contains("`rendezvip form --nodes a`"));
}

fn pair_with_one_vip() -> (Script, StatusBranch, usize) {
    let (script, branch) = managed(&Options { vips: 1, ..cluster(2, 1) });
    let owner = script.server(0).unwrap();
    (script, branch, owner)
}

fn serves_alone(node: usize) -> String {
    format!("{} serves the VIP, but there is no standby", ["a", "b"][node])
}

#[test]
fn unplugged_standby_reports_no_outage() {
    let (mut script, mut branch, owner) = pair_with_one_vip();
    script.set_port(1 - owner, Port::Down);
    branch.run(&mut script, SECOND * 10);
    for _ in 0..JUDGED.as_secs() {
        branch.run(&mut script, SECOND);
        assert_verdict(&branch, &serves_alone(owner));
    }
    assert_flawless(&branch);
}

#[test]
fn unplugged_node_calls_nobody_down() {
    let (mut script, mut branch, owner) = pair_with_one_vip();
    script.cut_from_git(owner);
    script.set_port(1 - owner, Port::Down);
    branch.run(&mut script, SECOND * 20);
    assert_verdict(&branch, "has no link: it serves no VIP, and cannot confirm");
    let verdict = format!("{} is down", ["a", "b"][owner]);
    assert!(!branch.files[SUMMARY].contains(&verdict), "{}", branch.files[SUMMARY]);
}

/// The hosts run in turn, so the later one cannot tell a split from a death.
#[test]
fn claim_of_a_dead_host_expires() {
    let (mut script, mut branch, owner) = pair_with_one_vip();
    script.power_cycle(owner, SECOND * 30);
    branch.run(&mut script, SECOND * 20);
    script.kill(1 - owner);
    branch.run(&mut script, SECOND * 40);
    assert_verdict(&branch, "a, b claim the same VIP");
    branch.run(&mut script, SECOND * 120);
    assert_verdict(&branch, &serves_alone(owner));
}

/// Each check of the branch is a login at the git server.
#[test]
fn idle_survivor_checks_seldom() {
    let mut script = Script::new(&cluster(2, 1));
    script.kill(1);
    script.run(SECOND * 20);
    let report = script.engine(0).unwrap().report(Instant::ZERO);
    let snapshot = report.snapshot(WallTime::default(), Vec::new());
    let mut writer = StatusWriter::new(Scribe::new(1));
    let mut checks = Vec::new();
    for second in 0..3_600 {
        let now = Instant::ZERO + SECOND * second;
        writer.observe(now, &report, &snapshot, false);
        if writer.poll(now) {
            assert!(writer.draft(&report, snapshot.clone()).alone.is_some());
            writer.done(now, Written::Unchanged);
            checks.push(second);
        }
    }
    checks.retain(|second| *second >= 900);
    assert_eq!(checks.len(), 30, "one check each 90 s");
}

/// Splits the cluster in the middle for a while. Both sides reach git.
fn partition(options: &Options, span: Duration) {
    let (mut script, mut branch) = reporting(options);
    let middle = options.nodes / 2;
    let links = || (0..middle).flat_map(|one| (middle..options.nodes).map(move |it| (one, it)));
    let before = branch.commits.len();
    for (one, other) in links() {
        script.cut(one, other);
    }
    branch.run(&mut script, span);
    let commits = branch.commits.len() - before;
    println!("{} nodes, available {:?}: {commits} commits", options.nodes, options.available);
    assert_flawless(&branch);
    // Each report but the last is confirmed once.
    let reports = branch.files.keys().filter(|path| path.starts_with(lone::FOLDER)).count();
    let confirmations = reports.saturating_sub(1);
    assert!((1..=options.nodes + 2 + confirmations).contains(&commits));

    for (one, other) in links() {
        script.reconnect(one, other);
    }
    branch.run(&mut script, JUDGED);
    assert_flawless(&branch);
    assert!(!lone::has_reports(&branch.files));
}

#[test]
fn split_pair_stops_committing() {
    partition(&cluster(2, 1), JUDGED);
}

#[test]
#[ignore = "long: simulates four hours"]
fn hour_of_partition_causes_few_commits() {
    partition(&strict_pair(1), SECOND * 3_600);
    for (nodes, available) in [(2, 2), (3, 2), (4, 2)] {
        partition(&cluster(nodes, available), SECOND * 3_600);
    }
}

/// Every sequence of two faults: on one node with time for a report, or on two nodes at once.
#[test]
#[ignore = "long: simulates six hours"]
fn branch_ends_true_after_two_faults() {
    let faults: [fn(&mut Script, usize); 4] =
        [Script::kill, Script::isolate, Script::cut_from_git, |script, node| {
            script.power_cycle(node, SECOND * 12)
        }];
    for options in [cluster(2, 2), strict_pair(1), cluster(3, 2)] {
        for (first, second) in (0..faults.len().pow(2)).map(|it| (it / 4, it % 4)) {
            for (node, pause) in [(0, 15), (1, 1)] {
                println!("{options:?}: fault {first}, and after {pause} s {second} on {node}");
                let (mut script, mut branch) = reporting(&options);
                faults[first](&mut script, 0);
                branch.run(&mut script, SECOND * pause);
                faults[second](&mut script, node);
                branch.run(&mut script, JUDGED);
                assert_flawless(&branch);
            }
        }
    }
}

#[test]
fn judge_notices_each_mistake() {
    for (mistake, flaw) in [
        (WritingMistake::StaySilent, BranchFlaw::Untrue),
        (WritingMistake::ActAsScribe, BranchFlaw::Restless),
    ] {
        let (mut script, mut branch) = reporting(&cluster(2, 1));
        branch.mistake = Some(mistake);
        script.cut(0, 1);
        branch.run(&mut script, JUDGED);
        assert_eq!(branch.flaws.keys().next(), Some(&flaw));
    }
}

#[test]
#[ignore = "long: simulates eight hours"]
fn branch_stays_true_under_random_faults() {
    let mut flaws = Vec::new();
    for seed in 0..36 {
        let single_vip = Options { vips: 1, ..cluster(2, 1) };
        let layouts = [single_vip, cluster(2, 2), strict_pair(1), cluster(3, 1)];
        let options = Options { seed, ..layouts[seed as usize % layouts.len()].clone() };
        let (mut script, mut branch) = managed(&options);
        branch.run_random_faults(&mut script, 6);
        for (flaw, evidence) in branch.flaws {
            println!("seed {seed}: {flaw:?} at {evidence}");
            flaws.push((seed, flaw));
        }
    }
    assert_eq!(flaws, []);
}
