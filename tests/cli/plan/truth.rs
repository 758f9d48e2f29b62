//! Plans that must not look harmless, or promise what does not happen.

use std::fs;
use std::process::Command;

use super::Change;
use crate::rendezvip;

impl Change {
    /// Publishes a status in which each node has 10.99.0.0/24, and all but `dead` are alive. Only
    /// edge-a lacks the check nginx.
    pub(super) fn runs(&self, dead: &str) {
        self.runs_with(dead, "");
    }

    /// The same with further fields for each node, each before a comma.
    fn runs_with(&self, dead: &str, fields: &str) {
        for node in ["edge-a", "edge-b", "edge-c"] {
            let facts = if node == dead {
                "state: dead"
            } else {
                "state: alive, subnets: {eth0: [10.99.0.0/24]}, gateways: [10.99.0.77]"
            };
            let checks = if node == "edge-a" { "[haproxy]" } else { "[haproxy, nginx]" };
            let text = format!(
                "apiVersion: rendezvip/v1\nkind: NodeStatus\nmetadata: {{name: {node}}}\nstatus: {{conditions: [], {facts}, \
                 {fields} definedChecks: {checks}}}\n"
            );
            self.write(&format!("vips/status/nodes/{node}.yaml"), &text);
        }
        self.commit("rendezvip/status");
        fs::remove_dir_all(self.dir().join("status")).expect("the status");
    }

    pub(super) fn git(&self, arguments: &[&str]) {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=somebody", "-c", "user.email=somebody@example.org"])
            .args(arguments);
        let output = git
            .current_dir(self.dir())
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .output()
            .expect("git runs");
        assert!(output.status.success(), "{output:?}");
    }

    fn site(&self, name: &str, number: u8, last: u8, spec: &str) {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n---\napiVersion: rendezvip/v1\n\
             kind: Node\nmetadata: {{name: {name}1}}\nspec: {{address: 10.0.{number}.1}}\n---\napiVersion: rendezvip/v1\n\
             kind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [10.0.{number}.{last}]}}\n"
        );
        self.write(&format!("vips/{name}/all.yaml"), &text);
    }

    /// Commits the work tree to the branch that is checked out.
    pub(super) fn commit_all(&self) {
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--message", "next"]);
    }
}

#[track_caller]
pub(super) fn says(plan: &str, wanted: &[&str]) {
    assert!(wanted.iter().all(|text| plan.contains(text)), "{wanted:#?}\n{plan}");
}

#[test]
fn new_name_is_a_risk_only_if_hosts_may_follow_the_old_one() {
    for (fields, is_risk) in
        [("followedPools: [other],", false), ("followedPools: [mail],", true), ("", true)]
    {
        let change = Change::new();
        change.pool("mail", "addresses: [10.99.0.201]");
        change.commit_all();
        change.runs_with("", fields);
        fs::remove_file(change.dir().join("pools/mail.yaml")).unwrap();
        change.pool("post", "addresses: [10.99.0.201]");
        let plan = change.run("plan", &["--running", "--moves-only"]);
        assert_eq!(plan.contains("the VIPs leave pool mail"), is_risk, "{fields}\n{plan}");
    }
}

#[test]
fn vips_outside_all_subnets_are_a_risk() {
    let change = Change::new();
    change.runs("");
    // The second address has a wrong third number.
    change.pool("mail", "addresses: [10.99.0.201-10.99.1.3]");
    let plan = change.run("plan", &["--running", "--moves-only"]);
    says(
        &plan,
        &[
            "exit: 0",
            "risk: no node will serve 4 VIPs of pool mail (10.99.1.0, ",
            "54 VIPs are added, 5 are added without an owner",
            "no usable interface has a subnet that contains",
            "(10.99.0.255): it is the broadcast address of 10.99.0.0/24",
        ],
    );
    assert_eq!(change.code(&["--running", "--fail-on", "removed,quorum"]), Some(0));
    assert_eq!(
        change.code(&["--running", "--fail-on", "unserved", "--detailed-exitcode"]),
        Some(1)
    );
}

#[test]
fn misspelt_check_is_a_risk() {
    let change = Change::new();
    change.pool("db", "addresses: [10.99.0.110]\n  prefer: [edge-c]\n  health: [hapoxy]");
    let plan = change.run("plan", &["--base", "HEAD", "--fail-on", "unknown-check"]);
    says(&plan, &["exit: 1", "risk: pool db names the check hapoxy, which no pool used before"]);
}

#[test]
fn published_checks_decide_the_risk() {
    let change = Change::new();
    change.runs("");
    for (check, wanted) in [
        ("hapoxy", ["exit: 1", "risk: no node defines the check hapoxy of pool db"]),
        ("nginx", ["exit: 1", "risk: edge-a does not define the check nginx of pool db"]),
        ("haproxy", ["exit: 0", "no VIP moves"]),
    ] {
        change.pool(
            "db",
            &format!("addresses: [10.99.0.110]\n  prefer: [edge-c]\n  health: [{check}]"),
        );
        says(&change.run("plan", &["--running", "--fail-on", "unknown-check"]), &wanted);
    }
}

/// None of these settings changes the digest of level 1.
#[test]
fn each_changed_setting_is_a_change() {
    let cluster = |spec| {
        format!("apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\nspec: {spec}\n")
    };
    let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: db}\nspec: {addresses: [10.99.0.110], prefer: \
                [edge-c], activeActive: true, handover: {linger: 30s}}\n";
    for (path, text, row) in [
        ("pools/db.yaml", pool.to_owned(), "| `handover.linger` | pool db | 10h (default) | 30s |"),
        (
            "cluster.yaml",
            cluster("{failover: {heartbeat: 100ms}}"),
            "| `failover.heartbeat` | cluster | 100ms (default) | 100ms |",
        ),
        (
            "cluster.yaml",
            cluster("{rollout: {hold: true}}"),
            "| `rollout.hold` | cluster | false | true |",
        ),
    ] {
        let change = Change::new();
        change.write(&format!("vips/{path}"), &text);
        let plan =
            change.run("plan", &["--base", "HEAD", "--detailed-exitcode", "--format", "markdown"]);
        says(&plan, &["exit: 2", "no VIP moves, 1 changed setting", row]);
    }
}

#[test]
fn removal_beside_a_dead_node_is_a_risk() {
    for (dead, risk) in [
        ("edge-b", "1 of 2 nodes (down: edge-b) are no quorum"),
        ("", "with 2 of 2 nodes alive, the next"),
    ] {
        let change = Change::new();
        change.runs(dead);
        fs::remove_file(change.dir().join("nodes/edge-a.yaml")).expect("a node");
        says(&change.run("plan", &["--running", "--fail-on", "quorum"]), &["exit: 1", risk]);
    }
}

#[test]
fn sites_are_planned_as_nodes_decide() {
    let change = Change::new();
    fs::remove_dir_all(change.dir()).expect("the manifests");
    change.site("prod", 1, 100, "");
    change.commit_all();
    change.site("stage", 2, 100, "");
    says(
        &change.run("plan", &["--base", "HEAD"]),
        &["prod: nothing changes\nstage: 1 VIP is added\n"],
    );
    let after = "rollout: {after: [stage]}";
    change.site("prod", 1, 100, after);
    change.commit_all();
    change.site("prod", 1, 101, after);
    says(&change.run("plan", &["--base", "HEAD"]), &["prod: 1 VIP is added, 1 is removed\n"]);
    change.site("stage", 2, 101, "");
    says(
        &change.run("plan", &["--base", "HEAD"]),
        &["prod: 1 VIP is added, 1 is removed, once stage has run it for 30 min"],
    );
}

/// The target gained a pool after the branch began. Against the running cluster, the branch alone
/// would remove it.
#[test]
fn pull_request_is_planned_as_merged() {
    let change = Change::new();
    change.git(&["branch", "--move", "main"]);
    change.git(&["branch", "request"]);
    change.pool("mail", "addresses: [10.99.0.25]");
    change.commit_all();
    let merged = || {
        change
            .run("plan", &["--merge-into", "main", "--revision", "request", "--format", "markdown"])
    };
    change.git(&["checkout", "--quiet", "request"]);
    change.pool("dns", "addresses: [10.99.0.53]");
    change.commit_all();
    says(
        &merged(),
        &["plan: 1 VIP is added\n", "this plan compares only files", "merged into `main`"],
    );
    change.git(&["checkout", "--quiet", "main"]);
    change.runs("");
    let plan = merged();
    assert!(
        plan.contains("plan: 1 VIP is added\n") && !plan.contains("compares only files"),
        "{plan}"
    );
    change.pool("dns", "addresses: [10.99.0.54]");
    change.commit_all();
    says(&merged(), &["**it conflicts with `main`**"]);
}

#[test]
fn commands_default_to_the_clone() {
    let change = Change::new();
    change.runs("edge-b");
    // A host with a node configuration asks its node.
    let is_node = std::path::Path::new("/etc/rendezvip/node.yaml").exists();
    let status: &[&str] = if is_node { &["status", "--cluster", "lab"] } else { &["status"] };
    for (arguments, wanted) in
        [(&["validate"][..], "8 VIPs"), (&["plan"], "8 VIPs"), (status, "edge-b")]
    {
        let output = rendezvip()
            .current_dir(change.dir())
            .args(arguments)
            .output()
            .expect("the binary runs");
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(wanted),
            "{arguments:?}: {output:?}"
        );
    }
}

#[test]
fn wait_names_unserved_vips() {
    let change = Change::new();
    let commit = change.commit("main");
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: PoolStatus\nmetadata: {{name: db}}\nstatus:\n  observedRevision: main@sha1:{commit}\n  \
         conditions: []\n  vips: [{{vip: 10.99.0.110, desired: null, actual: null, since: '2026-05-04T12:00:00Z'}}]\n"
    );
    change.write("vips/status/pools/db.yaml", &pool);
    change.runs("");
    let dir = change.dir().display().to_string();
    let wait = ["wait", "--repo", &dir, "--revision", "main", "--timeout", "1s"];
    says(&crate::run(&wait), &["exit: 0", ", but no node serves 1 VIP (10.99.0.110)"]);
    says(&crate::run(&[&wait[..], &["--served"]].concat()), &["exit: 1", "RV0613", "10.99.0.110"]);
}

/// The pool stays at its owner, so each VIP is served.
#[test]
fn wait_names_an_undefined_check() {
    let change = Change::new();
    let commit = change.commit("main");
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: PoolStatus\nmetadata: {{name: db}}\nstatus:\n  observedRevision: main@sha1:{commit}\n  \
         conditions: [{{type: Ready, status: 'False', reason: UndefinedCheck, message: no node defines it, \
         lastTransitionTime: '2026-05-04T12:00:00Z'}}]\n  vips: []\n"
    );
    change.write("vips/status/pools/db.yaml", &pool);
    change.runs("");
    let dir = change.dir().display().to_string();
    let wait = ["wait", "--repo", &dir, "--revision", "main", "--timeout", "1s"];
    says(&crate::run(&wait), &["exit: 0", ", but no node defines it"]);
    says(
        &crate::run(&[&wait[..], &["--served"]].concat()),
        &["exit: 1", "RV0613", "no node defines it"],
    );
}

#[test]
fn later_field_asks_for_an_upgrade() {
    let change = Change::new();
    change.edit("sed -i 's/activeActive: true/handover: {linger: 10h}/' pools/*.yaml");
    for (node, version) in [("edge-a", "0.8.0"), ("edge-b", "0.8.0"), ("edge-c", "0.7.0")] {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: NodeStatus\nmetadata: {{name: {node}}}\nstatus: {{conditions: [], state: alive, \
             version: {version}}}\n"
        );
        change.write(&format!("vips/status/nodes/{node}.yaml"), &text);
    }
    change.commit("rendezvip/status");
    fs::remove_dir_all(change.dir().join("status")).expect("the status");
    let upgrade = "risk: upgrade edge-c first: spec.activeActive needs version 0.8.0";
    for (kind, wanted) in [
        ("activeActive: true", ["exit: 1", upgrade]),
        ("handover: {linger: 10h}", ["exit: 0", "no VIP moves"]),
    ] {
        change.bare_pool("db", &format!("addresses: [10.99.0.110]\n  prefer: [edge-c]\n  {kind}"));
        says(&change.run("plan", &["--running", "--fail-on", "upgrade"]), &wanted);
    }
}
