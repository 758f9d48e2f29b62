//! The kinds of pools in a plan, and pull requests for pools that name no kind.

use super::Change;
use super::truth::says;

const BROKER: &str = "addresses: [10.99.0.120, 10.99.0.121]";

/// The plan for a script's change, in a cluster that also has the bare pool `broker`.
fn plan_of_edit(script: &str) -> String {
    let change = Change::new();
    change.bare_pool("broker", BROKER);
    change.commit_all();
    change.edit(script);
    change.run("plan", &["--base", "HEAD~", "--fail-on", "risk"])
}

#[test]
fn each_pool_is_shown_with_its_kind() {
    let change = Change::new();
    change.bare_pool("broker", BROKER);
    change.pool("db", "addresses: [10.99.0.110]\n  singleInstance: true");
    let kinds = ["active-standby: broker\n", "active-active: web\n", "single-instance: db\n"];
    says(&change.run("plan", &[]), &kinds);
}

#[test]
fn routine_work_on_a_bare_pool_is_green() {
    for script in [
        "rendezvip vip add 10.99.0.122 --pool broker",
        "rendezvip move broker edge-a",
        "rendezvip node drain edge-a",
        "rendezvip node drain edge-b",
        "rendezvip node drain edge-c",
        "echo '  together: true' >>pools/broker.yaml",
    ] {
        says(&plan_of_edit(script), &["exit: 0"]);
    }
}

/// Each of these lines lets the broker's clients use two nodes.
#[test]
fn leaving_active_standby_is_red() {
    for (line, reason) in [
        ("activeActive: true", "two nodes at once"),
        ("handover: {linger: 5m}", "two nodes at once"),
        ("together: false", "always had the same owner"),
    ] {
        says(&plan_of_edit(&format!("echo '  {line}' >>pools/broker.yaml")), &["exit: 1", reason]);
    }
}

#[test]
fn forgotten_kind_of_a_proxy_is_red() {
    let plan = plan_of_edit("sed -i /activeActive/d pools/web.yaml");
    says(&plan, &["exit: 1", "grows from 168ms to 3s", "active-standby: broker, web\n"]);
}
