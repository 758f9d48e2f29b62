//! The rules by which the comparison in `bench/pairs` judges a build, and their list in the manual.

#[path = "../../bench/pairs/compare/rules/mod.rs"]
mod rules;

use std::collections::BTreeSet;
use std::fs;

use rules::accepted::{self, DIFFERENCES, Peer};
use rules::counts::{Cost, Counts, Habit, Half};
use rules::rows::{self, SAMPLE, Service};
use rules::verdict::{Doubts, is_slower, judge};

/// The failures of a row in which the build, the last release and keepalived have these counts.
fn failures(name: &str, service: Service, cost: Cost, numbers: [usize; 3]) -> Vec<String> {
    let row = rows::all().into_iter().find(|row| row.name() == name).expect(name);
    let [build, release, keepalived] = numbers.map(|number| {
        let mut counts = Counts::default();
        counts.add(cost, number);
        counts
    });
    let peers = [(Peer::Release, &release), (Peer::Keepalived, &keepalived)];
    judge(&row, service, &build, &peers).failures
}

#[test]
fn manual_shows_the_accepted_differences() {
    const START: &str = "<!-- accepted differences -->\n\n";
    const END: &str = "<!-- end of accepted differences -->";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/internals/benchmark-method.md");
    let page = fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(START).expect(START);
    let (shown, after) = rest.split_once(END).expect(END);
    let table = accepted::table() + "\n";
    if std::env::var("INSTA_UPDATE").is_ok_and(|update| update == "always") {
        fs::write(path, [before, START, &table, END, after].concat()).unwrap();
    } else {
        assert_eq!(shown, table, "INSTA_UPDATE=always updates docs/internals/benchmark-method.md");
    }
}

#[test]
fn limit_holds_although_peers_are_worse() {
    let found = failures("pair/pause-1s", Service::Imported, Cost::Lost(Habit::Idle), [1, 10, 10]);
    assert_eq!(found, ["idle lost 1, but the row allows 0"]);
}

#[test]
fn either_better_peer_fails_a_row() {
    let hooks = |numbers| failures("pair/death", Service::Imported, Cost::Hook, numbers);
    assert!(hooks([2, 2, 2]).is_empty());
    assert_eq!(hooks([2, 1, 2]), ["hooks 2, but the last release has 1"]);
    assert_eq!(hooks([2, 2, 1]), ["hooks 2, but keepalived has 1"]);
}

#[test]
fn difference_excuses_only_its_peer() {
    let hooks = |numbers| failures("pair/pause-8s", Service::ActiveActive, Cost::Hook, numbers);
    assert!(hooks([4, 4, 2]).is_empty());
    assert_eq!(hooks([4, 2, 2]), ["hooks 4, but the last release has 2"]);
    assert_eq!(hooks([6, 6, 2]), ["hooks 6, but the row allows 4"]);
}

#[test]
fn only_chance_may_favour_the_release() {
    let row = rows::all().into_iter().find(|row| row.name() == "pair/crash").unwrap();
    let (service, cost) = (Service::Imported, Cost::Lost(Habit::Busy));
    let mut lost = Counts::default();
    lost.add(cost, 4);
    let nothing = Counts::default();
    let failures_after = |releases: &[&Counts]| {
        let mut doubts = Doubts::default();
        for (run, release) in releases.iter().enumerate() {
            assert_eq!(doubts.need_another_run(), run > 0);
            let verdict = judge(&row, service, &lost, &[(Peer::Release, release)]);
            doubts.add_run(verdict.doubtful.iter().map(|cost| (service, *cost)).collect());
        }
        assert!(!doubts.need_another_run());
        doubts.failures()
    };
    assert!(failures_after(&[&nothing, &nothing, &lost]).is_empty());
    let found = failures_after(&[&nothing; 5]);
    assert_eq!(found, ["imported: more busy lost than the last release in 5 runs"]);
}

#[test]
fn five_more_connections_may_fail() {
    let cost = Cost::Failed(Half::First);
    let failed = |numbers| failures("pair/loose-cable-2s", Service::Imported, cost, numbers);
    assert!(failed([18, 60, 13]).is_empty());
    assert_eq!(failed([19, 60, 13]), ["failed early 19, but keepalived has 13"]);
}

#[test]
fn every_difference_applies_to_a_row() {
    let mut costs = Counts::default();
    for cost in [Cost::Move, Cost::Hook, Cost::Lost(Habit::Busy), Cost::Lost(Habit::Idle)] {
        costs.add(cost, 1);
    }
    let nothing = Counts::default();
    let peers = [(Peer::Release, &nothing), (Peer::Keepalived, &nothing)];
    let mut used = BTreeSet::new();
    for row in rows::all() {
        for service in row.hosts.services() {
            used.extend(judge(&row, service, &costs, &peers).accepted);
        }
    }
    assert_eq!(used, (1..=DIFFERENCES.len()).collect());
}

#[test]
fn sample_has_every_kind_of_service() {
    let mut rows = rows::all();
    rows.retain(|row| SAMPLE.contains(&row.name().as_str()));
    assert_eq!(rows.len(), SAMPLE.len(), "the sample names a row that does not exist");
    let services = rows.iter().flat_map(|row| row.hosts.services());
    let names: BTreeSet<_> = services.map(Service::name).collect();
    assert_eq!(names, ["active-active", "active-standby", "imported", "single-instance"].into());
}

#[test]
fn one_more_heartbeat_is_slower() {
    let release = [124.0, 159.0, 115.0, 173.0, 125.0, 142.0, 114.0, 144.0, 160.0, 131.0];
    assert!(is_slower(&release.map(|outage| outage + 50.0), &release));
    assert!(!is_slower(&release.map(|outage| outage + 5.0), &release));
    assert!(!is_slower(&release.map(|outage| outage - 50.0), &release));
}
