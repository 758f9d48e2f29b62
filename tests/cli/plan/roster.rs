//! `plan` and the other commands with `nodesFrom`. The status comes from simulated engines.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_agent::source::directory;
use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_membership::roster::{Seat, Seats, nodes_of};
use rendezvip_placement::generation::Generation;
use rendezvip_status::roster::RosterStatus;
use rendezvip_status::{WallTime, files};

use super::truth::says;
use super::{Change, run};
use crate::lan::{Lan, NAMES};

const RANGE: &str = "10.99.0.100-10.99.0.105";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const IN_RACK: &str = "nodeSelector: {matchLabels: {rack: r1}}";

fn cluster(change: &Change, spec: &str) {
    let head = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}";
    change.write("vips/cluster.yaml", &format!("{head}\nspec: {{{spec}}}\n"));
}

fn pool(change: &Change, addresses: &str, more: &str) {
    change.pool("web", &format!("addresses: [{addresses}]\n  services: {{}}\n  {more}"));
}

fn declared() -> Change {
    let change = Change::new();
    fs::remove_file(change.dir().join("pools/db.yaml")).unwrap();
    pool(&change, RANGE, "");
    change
}

fn switch_to_roster(change: &Change) {
    fs::remove_dir_all(change.dir().join("nodes")).unwrap();
    cluster(change, "nodesFrom: {kubernetes: {}}");
}

/// edge-a is in rack r0, edge-b in r1, and edge-c in r2.
fn seats() -> Seats {
    let seat = |at: usize| Seat {
        uid: at.to_string(),
        address: format!("10.99.0.1{at}:7847").parse().unwrap(),
        labels: [("rack".to_owned(), format!("r{at}"))].into(),
        draining: false,
        temporary: false,
    };
    NAMES.iter().enumerate().map(|(at, name)| (name.parse().unwrap(), seat(at))).collect()
}

/// Commits the manifests as `base`, and the status of a cluster that serves all their addresses.
fn start(change: &Change, version: &str) {
    change.commit("base");
    let mut desired = directory::read(&change.dir()).load().desired.unwrap();
    if desired.has_roster() {
        desired = desired.with_nodes(nodes_of(&seats()));
    }
    let generation = Arc::new(Generation::new(Arc::new(desired.clone()), "first".to_owned()));
    let mut lan = Lan::new();
    for node in 0..NAMES.len() {
        lan.step(node, Event::MayForm(generation.names(), Forming::All));
    }
    lan.load(&generation);
    for node in 0..NAMES.len() {
        let ready = desired.pools.values().flat_map(|pool| pool.addresses.clone()).collect();
        lan.step(node, Event::Offers { ready, finishing: [].into() });
    }
    lan.run(Duration::from_secs(20));
    let mut snapshot = lan.report(0).snapshot_of_services(None, WallTime::default(), Vec::new());
    for member in &mut snapshot.members {
        member.version = Some(version.to_owned());
    }
    if desired.has_roster() {
        let roster = RosterStatus {
            serial: 1,
            seats: seats(),
            needed_by: [].into(),
            without_seat: [].into(),
            changes: Vec::new(),
        };
        snapshot.roster = Some(Arc::new(roster));
    }
    for (path, text) in files::render(&snapshot, &files::Files::new()) {
        crate::validator::assert_status_file(&path, &text);
        change.write(&format!("vips/status/{path}"), &text);
    }
    change.commit("rendezvip/status");
    fs::remove_dir_all(change.dir().join("status")).unwrap();
}

fn with_roster(settings: &str) -> Change {
    let change = declared();
    switch_to_roster(&change);
    pool(&change, RANGE, settings);
    start(&change, VERSION);
    change
}

fn against_status(change: &Change) -> String {
    change.run("plan", &["--running", "--fail-on", "risk"])
}

fn against_files(change: &Change) -> String {
    change.run("plan", &["--base", "base", "--fail-on", "risk"])
}

#[test]
fn running_roster_applies_to_both_revisions() {
    let change = with_roster("");
    assert_eq!(change.code(&["--running", "--detailed-exitcode"]), Some(0));
    let digest = directory::read(&change.dir()).load().desired.unwrap().digest.to_string();
    says(&change.run("plan", &["--running", "--format", "json"]), &[&digest]);
    says(&change.run("plan", &["--running", "--live", "edge-a,edge-b"]), &["3 VIPs move"]);

    pool(&change, RANGE, IN_RACK);
    let plan = against_status(&change);
    says(&plan, &["on 3 nodes", "4 VIPs move", "loses its last standby"]);
    assert!(!plan.contains("untried"), "{plan}");
    pool(&change, &format!("{RANGE}, 10.99.0.11"), "");
    says(&against_status(&change), &["exit: 1", "is the address of edge-b"]);
}

#[test]
fn files_show_pools_without_owners() {
    let change = with_roster("");
    pool(&change, "10.99.0.100-10.99.0.107", "");
    says(&against_files(&change), &["exit: 0", "2 VIPs are added (owners are unknown)", "Pools"]);
    for placement in ["balanced", "rendezvous"] {
        cluster(&change, &format!("placement: {placement}, nodesFrom: {{kubernetes: {{}}}}"));
        for format in ["human", "markdown", "json", "github"] {
            let plan = change.run("plan", &["--format", format, "--fail-on", "risk"]);
            says(&plan, &["exit: 0", "owners are unknown"]);
            assert!(!plan.contains("no node") && !plan.contains("0 nodes"), "{plan}");
        }
    }
    says(&change.run("plan", &["--live", "edge-a"]), &["RV0640", "add --running"]);
}

#[test]
fn unknown_owners_hide_no_risk() {
    let change = with_roster("");
    for (addresses, settings, risk) in [
        ("10.99.0.100", "", "removes 5 VIPs"),
        (RANGE, IN_RACK, "which Nodes of Kubernetes have rack=r1"),
        (RANGE, "interfaces: [eth9]", "has the pool's interface"),
        (RANGE, "health: [{tcp: 'node:81'}]", "passes the pool's checks"),
        (RANGE, "partition: available", "split brain"),
    ] {
        pool(&change, addresses, settings);
        says(&against_files(&change), &["exit: 1", risk]);
    }
}

#[test]
fn changed_selector_is_untried() {
    let change = with_roster("");
    cluster(&change, "nodesFrom: {kubernetes: {matchLabels: {rack: r1}}}");
    says(&against_files(&change), &["exit: 1", "untried: nodesFrom selects other labels"]);
    let plan = against_status(&change);
    says(&plan, &["exit: 1", "does not select edge-a, edge-c", "if nodes join or leave"]);
    assert_eq!(plan.matches("untried: ").count(), 1, "{plan}");
}

#[test]
fn first_strict_pool_ends_recovery() {
    let change = with_roster("partition: available");
    change.pool("new", "addresses: [10.99.0.120]\n  services: {}");
    says(&against_status(&change), &["exit: 1", "needs an operator after losing most nodes"]);
}

#[test]
fn first_roster_seats_the_declared_nodes() {
    let change = declared();
    start(&change, VERSION);
    switch_to_roster(&change);
    for plan in [against_status(&change), against_files(&change)] {
        says(&plan, &["no VIP moves, 1 changed setting", "untried: with nodesFrom"]);
        assert!(!plan.contains("\nrisk: "), "{plan}");
    }
}

#[test]
fn first_roster_loses_weights_and_labels() {
    let change = declared();
    change.node("edge-c", "address: 10.99.0.12\n  weight: 0");
    start(&change, env!("CARGO_PKG_VERSION"));
    switch_to_roster(&change);
    says(&against_status(&change), &["weight of edge-c is no longer 0", "apply to edge-c"]);
    pool(&change, RANGE, IN_RACK);
    says(&against_status(&change), &["owners are unknown", "Kubernetes have rack=r1"]);
}

#[test]
fn first_roster_waits_for_fewer_nodes() {
    let change = declared();
    for number in 20..33 {
        change.node(&format!("edge-{number}"), &format!("address: 10.99.0.{number}"));
    }
    change.commit("base");
    switch_to_roster(&change);
    says(&against_files(&change), &["once an earlier commit has left at most 15 nodes"]);
}

#[test]
fn way_back_compares_with_the_seats() {
    let change = with_roster("");
    cluster(&change, "");
    for (name, seat) in seats() {
        change.node(name.as_str(), &format!("address: {}", seat.address.ip()));
    }
    says(&against_status(&change), &["exit: 0", "no VIP moves"]);
    says(&against_files(&change), &["exit: 1", "are those of the roster"]);
    fs::remove_file(change.dir().join("nodes/edge-c.yaml")).unwrap();
    says(&against_status(&change), &["exit: 1", "node edge-c removed"]);
}

#[test]
fn other_commands_work_or_name_a_remedy() {
    let change = with_roster("");
    let dir = change.dir();
    for (command, expected) in [
        ("validate", ["exit: 0", "nodes from Kubernetes, 1 pool"]),
        ("render", ["exit: 0", "lists no owners"]),
        ("init --bundle", ["exit: 0", "nodesFrom"]),
        ("export json", ["exit: 0", "10.99.0.105"]),
        ("export ansible", ["exit: 1", "an inventory of your own"]),
        ("status --repo", ["exit: 0", "3 of 15 seats"]),
        ("diff --repo", ["exit: 0", "no difference"]),
        ("why 10.99.0.100 --repo", ["edge-a", "edge-b"]),
        ("node add edge-d=10.99.0.13 --dir", ["exit: 1", "join and leave by themselves"]),
        ("node remove edge-a --dir", ["exit: 1", "kubectl delete node"]),
        ("node drain edge-a --dir", ["exit: 1", "kubectl cordon"]),
        ("node sync --from-kubernetes --kubeconfig none --dir", ["exit: 1", "by themselves"]),
        ("move web edge-a --dir", ["exit: 1", "into `prefer`"]),
        ("vip add --from 10.99.0.10-10.99.0.20 --dir", ["Picked 10.99.0.13", "1 VIP is added"]),
        ("vip remove 10.99.0.100 --dir", ["exit: 0", "1 VIP is removed"]),
        ("render --check", ["exit: 0", "up to date"]),
    ] {
        let arguments: Vec<&str> = command.split(' ').chain(dir.to_str()).collect();
        says(&run(&arguments), &expected);
    }
}
