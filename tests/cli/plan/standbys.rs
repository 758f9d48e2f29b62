//! A plan counts on the same standbys as `may-stop`.

use rendezvip_types::note::Note;

use super::Change;
use super::truth::says;

/// A cluster with a manual pool on two links. Only edge-b lists the second one among its subnets.
fn running(facts_of_edge_a: &str) -> Change {
    let change = Change::new();
    change.pool("db", "addresses: [10.99.0.110, 10.98.0.110]\n  failback: manual");
    for (node, facts) in [
        ("edge-a", format!("subnets: {{eth0: [10.99.0.0/24]}}, {facts_of_edge_a}")),
        ("edge-b", "subnets: {eth0: [10.99.0.0/24], eth1: [10.98.0.0/24]}".to_owned()),
        ("edge-c", "subnets: {eth0: [10.99.0.0/24]}".to_owned()),
    ] {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: NodeStatus\nmetadata: {{name: {node}}}\n\
             status: {{conditions: [], state: alive, {facts}}}\n"
        );
        change.write(&format!("vips/status/nodes/{node}.yaml"), &text);
    }
    change.commit("rendezvip/status");
    std::fs::remove_dir_all(change.dir().join("status")).expect("the status");
    change
}

#[test]
fn withheld_link_prevents_an_outage() {
    for (facts, exit) in [("withheld: {eth1: [10.98.0.0/24]}", "exit: 0"), ("", "exit: 1")] {
        let change = running(facts);
        change.node("edge-b", "address: 10.99.0.11\n  cordon: true");
        says(&change.run("plan", &["--running", "--fail-on", "unserved"]), &[exit]);
    }
}

/// Heartbeats take a second path, so edge-a is a member that no client reaches.
#[test]
fn standby_behind_dead_port_does_not_count() {
    let note = serde_json::to_string(&Note::cut_off()).expect("a note");
    let change = running(&format!("withheld: {{eth1: [10.98.0.0/24]}}, note: {note}"));
    let plan = || change.run("plan", &["--running", "--fail-on", "unserved"]);
    change.node("edge-c", "address: 10.99.0.12\n  cordon: true");
    says(&plan(), &["exit: 0"]);
    change.node("edge-b", "address: 10.99.0.11\n  cordon: true");
    says(&plan(), &["exit: 1", "its switch port passes nothing (edge-a)"]);
}
