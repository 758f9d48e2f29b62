//! `rendezvip report`: the result of a merged commit, from the history of the status branch.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::ask::git;
use crate::run;

mod posting;

/// 2025-05-04T12:00:00Z. Every time limit for a commit of that day is over.
const LONG_AGO: i64 = 1_746_360_000;

const NODES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];
const WEB: &str = "addresses: [10.99.0.100], prefer: [edge-a, edge-b]";
const KIND: &str = "activeActive: true";

/// A clone whose cluster `lab` runs the first commit: edge-a serves 10.99.0.100. Times are seconds
/// after `start`.
struct Story {
    folder: TempDir,
    start: i64,
    first: String,
}

/// One report of a cluster.
#[derive(Clone)]
struct Status {
    folder: &'static str,
    runs: String,
    /// Further fields of the pool's status.
    more: String,
    /// Address, owner or `null`, and further fields.
    vips: Vec<(String, &'static str, &'static str)>,
    /// The fields of each node.
    nodes: [&'static str; 3],
    /// Further files.
    files: Vec<(&'static str, String)>,
}

fn status(runs: &str, vips: &[(&str, &'static str, &'static str)]) -> Status {
    let vips =
        vips.iter().map(|(vip, owner, more)| (format!("10.99.{vip}"), *owner, *more)).collect();
    let nodes = ["state: alive, subnets: {eth0: [10.99.0.0/24]}"; 3];
    Status {
        folder: ".",
        runs: runs.to_owned(),
        more: "conditions: []".to_owned(),
        vips,
        nodes,
        files: Vec::new(),
    }
}

fn document(kind: &str, name: &str, body: &str) -> String {
    format!("apiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\n{body}\n")
}

impl Story {
    fn new(start: i64) -> Self {
        let mut story = Self { folder: TempDir::new().unwrap(), start, first: String::new() };
        git(story.dir(), &["init", "-q", "-b", "main"]);
        story.cluster(".", "lab", "");
        story.first = story.merge(-100, WEB);
        story.publish(-90, &status(&story.first, &[("0.100", "edge-a", "")]));
        story
    }

    /// A story whose commits are too young to be overdue.
    fn today() -> Self {
        Self::new(jiff::Timestamp::now().as_second())
    }

    fn dir(&self) -> &Path {
        self.folder.path()
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.dir().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn cluster(&self, folder: &str, name: &str, spec: &str) {
        self.write(
            &format!("{folder}/cluster.yaml"),
            &document("Cluster", name, &format!("spec: {{{spec}}}")),
        );
        for (at, node) in NODES.iter().enumerate() {
            let text = document("Node", node, &format!("spec: {{address: 10.99.0.1{at}}}"));
            self.write(&format!("{folder}/{node}.yaml"), &text);
        }
        self.write(
            &format!("{folder}/web.yaml"),
            &document("VipPool", "web", &format!("spec: {{{WEB}, {KIND}}}")),
        );
    }

    /// Commits the work tree to a branch.
    fn commit(&self, at: i64, branch: &str) -> String {
        git(self.dir(), &["add", "-A"]);
        let tree = git(self.dir(), &["write-tree"]);
        let parent = git(
            self.dir(),
            &["for-each-ref", "--format=%(objectname)", &format!("refs/heads/{branch}")],
        );
        let mut command = Command::new("git");
        command.args([
            "-c",
            "user.name=edge-a",
            "-c",
            "user.email=a@example.org",
            "commit-tree",
            "-m",
            "change",
            &tree,
        ]);
        command.args(["-p", &parent].iter().filter(|_| !parent.is_empty())).current_dir(self.dir());
        let date = format!("{} +0000", self.start + at);
        command
            .env("GIT_AUTHOR_DATE", &date)
            .env("GIT_COMMITTER_DATE", &date)
            .env("GIT_CONFIG_GLOBAL", "/dev/null");
        let commit = String::from_utf8(command.output().unwrap().stdout).unwrap().trim().to_owned();
        git(self.dir(), &["update-ref", &format!("refs/heads/{branch}"), &commit]);
        commit
    }

    /// Commits the pool `web` with this spec to main.
    fn merge(&self, at: i64, spec: &str) -> String {
        self.write("web.yaml", &document("VipPool", "web", &format!("spec: {{{spec}, {KIND}}}")));
        self.commit(at, "main")
    }

    fn publish(&self, at: i64, status: &Status) {
        self.publish_all(at, std::slice::from_ref(status));
    }

    /// Commits reports, beside the manifests that each cluster runs.
    fn publish_all(&self, at: i64, all: &[Status]) {
        git(self.dir(), &["rm", "-rqf", "."]);
        for Status { folder, runs, more, vips, nodes, files } in all {
            git(self.dir(), &["checkout", runs, "--", folder]);
            let line = |(vip, owner, more): &(String, &str, &str)| {
                let desired = if more.contains("desired") {
                    String::new()
                } else {
                    format!("desired: {owner}, ")
                };
                format!(
                    "{{vip: {vip}, {desired}actual: {owner}, since: '2025-05-04T12:00:00Z', {more}}}"
                )
            };
            let vips = vips.iter().map(line).collect::<Vec<_>>().join(", ");
            let tree = git(self.dir(), &["rev-parse", &format!("{runs}^{{tree}}")]);
            let body = format!(
                "status: {{observedRevision: 'main@sha1:{runs}', observedDigest: 'sha256:{tree:0<64}', vips: [{vips}], {more}}}"
            );
            self.write(
                &format!("{folder}/status/pools/web.yaml"),
                &document("PoolStatus", "web", &body),
            );
            for (node, fields) in NODES.iter().zip(nodes) {
                let text =
                    document("NodeStatus", node, &format!("status: {{conditions: [], {fields}}}"));
                self.write(&format!("{folder}/status/nodes/{node}.yaml"), &text);
            }
            files
                .iter()
                .for_each(|(path, text)| self.write(&format!("{folder}/status/{path}"), text));
        }
        self.commit(at, "rendezvip/status");
        git(self.dir(), &["reset", "-q", "--hard", "main"]);
    }

    fn markdown(&self, arguments: &[&str]) -> String {
        run(&[&["report", self.dir().to_str().unwrap()], arguments].concat())
    }

    /// Checks the state of a commit, its exit code, and parts of its comment. Returns the JSON.
    #[track_caller]
    fn says(&self, commit: &str, state: &str, parts: &[&str]) -> Value {
        let shown = self.markdown(&["--revision", commit, "--format", "json", "--settle", "10m"]);
        let json: Value = serde_json::from_str(shown.lines().nth(2).unwrap()).expect(&shown);
        let page = json["markdown"].as_str().unwrap();
        assert!(
            json["state"] == state && parts.iter().all(|part| page.contains(part)),
            "{state} {parts:#?}\n{page}"
        );
        assert!(shown.starts_with(if state == "red" { "exit: 1" } else { "exit: 0" }), "{shown}");
        json
    }
}

/// The pool is strict, and gets an address that no Service has.
#[test]
fn seats_count_as_nodes() {
    let story = Story::new(LONG_AGO);
    let mut seats = String::new();
    for (at, node) in NODES.iter().enumerate() {
        fs::remove_file(story.dir().join(format!("{node}.yaml"))).unwrap();
        seats += &format!(
            "{node}: {{uid: u, address: '10.99.0.1{at}:7847', labels: {{}}, draining: false}},"
        );
    }
    let body = format!("status: {{serial: 1, seats: {{{seats}}}, withoutSeat: {{}}, changes: []}}");
    let files = vec![("roster.yaml", document("RosterStatus", "rendezvip-nodes", &body))];
    story.write("cluster.yaml", &document("Cluster", "lab", "spec: {nodesFrom: {kubernetes: {}}}"));
    for (at, pool, owner, summary) in [
        (0, WEB, "edge-a", "no VIP moved"),
        (
            1000,
            "addresses: [10.99.0.100/31], prefer: [edge-b]",
            "edge-b",
            "1 VIP moved, as planned",
        ),
    ] {
        let commit = story.merge(at, &format!("{pool}, services: {{}}"));
        let report = status(&commit, &[("0.100", owner, "")]);
        story.publish(at + 2, &Status { files: files.clone(), ..report });
        story.says(&commit, "green", &[summary]);
    }
}

#[test]
fn plan_and_facts_stand_side_by_side() {
    let story = Story::new(LONG_AGO);
    let commit = story.merge(0, "addresses: [10.99.0.100-10.99.0.102], prefer: [edge-b, edge-a]");
    story.publish(8, &status(&commit, &[("0.100", "edge-a", "desired: edge-b")]));
    let mut done = status(
        &commit,
        &[("0.100", "edge-b", ""), ("0.101", "edge-b", ""), ("0.102", "edge-c", "")],
    );
    let history = format!(
        r#"{{"log":["edge-a",1,1],"at":"2025-05-04T12:00:06Z","kind":"activated","revision":"main@sha1:{commit}"}}
{{"log":["edge-b",1,1],"at":"2025-05-04T12:00:07Z","kind":"moved","node":"edge-b","from":"edge-a","pool":"web","vips":["10.99.0.100"],"unanswered_ms":15}}
{{"log":["edge-b",1,2],"at":"2025-05-04T13:00:07Z","kind":"moved","node":"edge-b","from":"edge-a","pool":"web","vips":["10.99.0.100"],"unanswered_ms":900}}
"#
    );
    done.files.push(("history/2025-05-04.jsonl", history));
    story.publish(10, &done);
    // A later outage is not the commit's result.
    done.vips[0].1 = "null";
    story.publish(3_600, &done);
    insta::assert_snapshot!(story.markdown(&[]));
    let mut json = story.says(&commit, "green", &[]);
    json["markdown"].take();
    insta::assert_snapshot!(serde_json::to_string_pretty(&json).unwrap());
}

/// The range has a wrong third number. The next commit is not to blame for it.
#[test]
fn refused_vips_are_red() {
    let story = Story::new(LONG_AGO);
    let spec = "addresses: [10.99.0.100, 10.99.1.1-10.99.1.50], prefer: [edge-a]";
    let commit = story.merge(0, spec);
    let mut report = status(&commit, &[("0.100", "edge-a", "")]);
    let refused =
        "state: refused, note: {reason: Refused, message: 'edge-a: no interface has its subnet'}";
    report.vips.extend((1..=50).map(|last| (format!("10.99.1.{last}"), "null", refused)));
    story.publish(5, &report);
    let problem = "no node serves 50 VIPs of pool web (`10.99.1.1`, `10.99.1.2`, `10.99.1.3` and 47 more): edge-a: no interface";
    let row = "and 47 more | web | - | no owner | **no owner** | never served | - |";
    story.says(
        &commit,
        "red",
        &["report: no node serves 50 VIPs\n", &format!("**Problem:** {problem}"), row],
    );

    report.runs = story.merge(1_000, &format!("{spec}, handover: {{linger: 30s}}"));
    story.publish(1_005, &report);
    let setting = "| `handover.linger` | pool web | 10h (default) | 30s |";
    story.says(
        &report.runs,
        "green",
        &["no VIP moved, 1 setting changed", &format!("**Warning:** {problem}"), setting],
    );
    story.says(&commit, "red", &[problem]);
}

/// Nodes give a reason for only a few VIPs. The plan has it for the others.
#[test]
fn equal_reasons_are_counted() {
    let story = Story::new(LONG_AGO);
    let commit = story.merge(0, "addresses: [10.99.0.100, 10.99.1.1-10.99.1.9]");
    let refused = "state: refused, note: {reason: Refused, message: not allowed}";
    let mut report = status(&commit, &[("0.100", "edge-a", ""), ("1.1", "null", refused)]);
    report.vips.extend((2..=9).map(|last| (format!("10.99.1.{last}"), "null", "")));
    story.publish(5, &report);
    story.says(&commit, "red", &["6 more): for 8, no usable interface", "; for 1, not allowed.\n"]);
}

/// The pool stays at its owner, so every VIP looks fine.
#[test]
fn check_that_fails_everywhere_is_red() {
    let story = Story::new(LONG_AGO);
    let commit = story.merge(0, &format!("{WEB}, health: [hapoxy]"));
    let mut report = status(&commit, &[("0.100", "edge-a", "")]);
    report.nodes = ["state: alive, failingChecks: [hapoxy]"; 3];
    story.publish(5, &report);
    story.says(&commit, "red", &["`hapoxy` fails on every node, so pool web has no failover"]);
    // The service was only slow to start.
    report.nodes[0] = "state: alive";
    story.publish(15, &report);
    story.says(&commit, "green", &[]);
}

#[test]
fn failed_probe_is_red_after_the_settle_time() {
    for (story, state, label) in
        [(Story::today(), "pending", "Problem so far"), (Story::new(LONG_AGO), "red", "Problem")]
    {
        let commit = story.merge(0, "addresses: [10.99.0.100-10.99.0.101], prefer: [edge-a]");
        story.publish(1, &status(&commit, &[("0.100", "edge-a", ""), ("0.101", "edge-a", "")]));
        let silent = "note: {reason: Unresolved, message: 'edge-b asked: nobody answered'}";
        story.publish(9, &status(&commit, &[("0.100", "edge-a", ""), ("0.101", "edge-a", silent)]));
        story.says(
            &commit,
            state,
            &[&format!("**{label}:** probes on the network fail"), "| **wrong or no reply** |"],
        );
    }
}

#[test]
fn stuck_move_is_red() {
    let story = Story::new(LONG_AGO);
    let commit = story.merge(0, "addresses: [10.99.0.100], prefer: [edge-b]");
    story.publish(5, &status(&commit, &[("0.100", "null", "desired: edge-b")]));
    story.says(&commit, "red", &["the move of 1 VIP has not ended"]);
    story.publish(700, &status(&commit, &[("0.100", "edge-b", "")]));
    story.says(&commit, "green", &["1 VIP moved, as planned", "| not recorded |"]);
}

/// The nodes never publish the commit, because they lose the quorum with it.
#[test]
fn removal_beside_a_dead_node_is_red() {
    let story = Story::today();
    let mut report = status(&story.first, &[("0.100", "edge-a", "")]);
    report.nodes[1] = "state: dead";
    story.publish(-50, &report);
    fs::remove_file(story.dir().join("edge-c.yaml")).unwrap();
    story.says(
        &story.commit(0, "main"),
        "red",
        &["only 1 of 2 declared nodes are alive", "down: edge-b"],
    );
}

#[test]
fn invalid_commit_stays_red_after_its_fix() {
    let story = Story::new(LONG_AGO);
    let invalid = story.merge(0, "addresses: [10.99.0.300]");
    let fix = story.merge(60, "addresses: [10.99.0.101], prefer: [edge-a]");
    story.publish(65, &status(&fix, &[("0.101", "edge-a", "")]));
    story.says(&invalid, "red", &["the commit is invalid", "`web.yaml:4:"]);
    let removed = "| `10.99.0.100` | web | edge-a | removed | removed | permanent (removed) | - |";
    story.says(&fix, "green", &["1 VIP was added, 1 was removed, as planned", removed]);
}

#[test]
fn commits_loaded_together_share_their_result() {
    let story = Story::new(LONG_AGO);
    let first = story.merge(0, "addresses: [10.99.0.100], prefer: [edge-b]");
    let second = story.merge(1, "addresses: [10.99.0.100], prefer: [edge-c]");
    story.publish(5, &status(&second, &[("0.100", "edge-c", "")]));
    let third = story.merge(6, "addresses: [10.99.0.100], prefer: [edge-a]");
    story.publish(9, &status(&third, &[("0.100", "edge-a", "")]));
    story.says(
        &first,
        "green",
        &["together with later ones", "| edge-a | edge-c | edge-c | not recorded | not probed |"],
    );
}

/// The reason comes from the status branch, which anybody with a node's key can write.
#[test]
fn refusal_is_red_and_stays_text() {
    let story = Story::today();
    let commit = story.merge(0, "addresses: [10.99.0.100], prefer: [edge-b]");
    story.says(
        &commit,
        "pending",
        &["have not loaded the commit yet", "| edge-a | edge-b | not yet |", "not final"],
    );
    let mut report = status(&story.first, &[("0.100", "edge-a", "")]);
    report.more = format!(
        "attemptedRevision: 'main@sha1:{commit}', conditions: [{{type: Stalled, status: 'True', reason: NotVerified, \
         lastTransitionTime: '2025-05-04T12:00:00Z', message: \"unsigned\\n/merge <img src=x> @all [a](b) {}\"}}]",
        "é".repeat(70_000)
    );
    story.publish(5, &report);
    let json =
        story.says(&commit, "red", &[r"unsigned /merge &lt;img src=x\> @&#8203;all \[a\](b) é"]);
    assert!(json["markdown"].as_str().unwrap().len() < 3_000);
}

#[test]
fn silent_cluster_is_overdue() {
    let story = Story::new(LONG_AGO);
    let commit = story.merge(0, "addresses: [10.99.0.101]");
    let parts = ["the commit is overdue", "after more than 15 min", "the nodes may be down"];
    story.says(&commit, "red", &parts);
    story.publish(5, &Status { more: "conditions: 7".to_owned(), ..status(&commit, &[]) });
    story.says(&commit, "red", &["pools/web.yaml is not a valid status file"]);
    assert!(story.markdown(&["--revision", "no-such-branch"]).starts_with("exit: 64"));
}

/// One cluster becomes two, and then production waits an hour for the other.
#[test]
fn waiting_site_keeps_the_result_pending() {
    let story = Story::new(LONG_AGO);
    git(story.dir(), &["rm", "-rq", "."]);
    story.cluster("prod", "lab", "rollout: {after: [stage], soak: 1h}");
    story.cluster("stage", "stage", "");
    let split = story.commit(0, "main");
    let site =
        |folder, runs: &str, owner| Status { folder, ..status(runs, &[("0.100", owner, "")]) };
    story.publish_all(5, &[site("prod", &split, "edge-a"), site("stage", &split, "edge-a")]);
    story.says(&split, "green", &["lab: no VIP moved", "stage: 1 VIP was added, as planned"]);

    for folder in ["prod", "stage"] {
        let pool = document(
            "VipPool",
            "web",
            &format!("spec: {{addresses: [10.99.0.100], prefer: [edge-b], {KIND}}}"),
        );
        story.write(&format!("{folder}/web.yaml"), &pool);
    }
    let commit = story.commit(1_000, "main");
    let mut prod = site("prod", &split, "edge-a");
    let waiting = format!("waiting: {{revision: 'main@sha1:{commit}', for: [{{cluster: stage}}]}}");
    let rollout = format!("status: {{rollout: {{after: [stage], soakSeconds: 3600, {waiting}}}}}");
    prod.files.push(("rollout.yaml", document("RolloutStatus", "lab", &rollout)));
    story.publish_all(1_005, &[prod, site("stage", &commit, "edge-b")]);
    // The command returns at once, because the soak time is longer than its limit.
    insta::assert_snapshot!(story.markdown(&["--wait", "50m"]));
    story.publish_all(4_610, &[site("prod", &commit, "edge-b"), site("stage", &commit, "edge-b")]);
    story.says(
        &commit,
        "green",
        &["| lab | ✅ succeeded | 2025-05-04 13:16:50 UTC, 60 min 10 s after the commit |"],
    );
    assert!(!story.markdown(&[]).contains("did not wait"));
}

#[test]
fn wait_gives_each_reason_and_skips_moves() {
    let story = Story::new(LONG_AGO);
    let wait = [
        "wait",
        "--repo",
        story.dir().to_str().unwrap(),
        "--revision",
        "main",
        "--timeout",
        "10ms",
    ];
    let refused = "state: refused, note: {reason: Refused, message: not allowed}";
    let mut report = status(&story.first, &[("0.100", "null", "desired: edge-b")]);
    story.publish(0, &report);
    let shown = run(&wait);
    assert!(shown.starts_with("exit: 0") && !shown.contains("but"), "{shown}");
    let shown = run(&[&wait[..], &["--served"]].concat());
    assert!(shown.starts_with("exit: 1") && shown.contains("but 1 VIP is still moving"), "{shown}");
    report.vips.extend(status("", &[("0.101", "null", ""), ("0.102", "null", refused)]).vips);
    story.publish(1, &report);
    let shown = run(&wait);
    let reasons = "no node serves 1 VIP (10.99.0.101): no eligible node; nor 1 VIP (10.99.0.102): not allowed\n";
    assert!(shown.contains(reasons), "{shown}");
}

/// The service of a new pool is still starting when the next commit arrives.
#[test]
fn quick_successor_leaves_time_to_start() {
    let spec = "addresses: [10.99.0.100-10.99.0.101], prefer: [edge-a]";
    for (next_spec, state) in [(spec, "green"), (WEB, "red")] {
        let story = Story::new(LONG_AGO);
        let commit = story.merge(0, spec);
        story.publish(2, &status(&commit, &[("0.100", "edge-a", ""), ("0.101", "null", "")]));
        story.write(
            "edge-c.yaml",
            &document("Node", "edge-c", "spec: {address: 10.99.0.12, cordon: true}"),
        );
        let next = story.merge(3, next_spec);
        let served = [("0.100", "edge-a", ""), ("0.101", "edge-a", "")];
        story.publish(6, &status(&next, &served[..if state == "green" { 2 } else { 1 }]));
        story.says(&commit, state, &["the next change followed within seconds"]);
    }
}

/// A node dies while a commit arrives that changes only the README.
#[test]
fn commit_without_a_change_is_not_to_blame() {
    let story = Story::today();
    story.write("README.md", "our VIPs");
    let mut report = status(&story.commit(0, "main"), &[("0.100", "null", "desired: edge-b")]);
    report.nodes[0] = "state: dead";
    story.publish(1, &report);
    story.says(
        &report.runs,
        "green",
        &["nothing changed", "**Warning:** node edge-a sends no heartbeats"],
    );
}

#[test]
fn missing_branch_names_the_fetch_error() {
    let story = Story::today();
    git(story.dir(), &["branch", "-D", "rendezvip/status"]);
    git(story.dir(), &["remote", "add", "origin", "gone.git"]);
    let shown = story.markdown(&["--fetch"]);
    assert!(
        shown.starts_with("exit: 0") && shown.contains("⏳") && shown.contains("cannot be fetched"),
        "{shown}"
    );
}

/// The reviewed plan chose edge-c, because edge-b was dead. edge-b returns before the merge, and
/// still waits for its failback.
#[test]
fn returning_node_keeps_the_reviewed_plan() {
    let story = Story::new(LONG_AGO);
    let mut report = status(&story.first, &[("0.100", "edge-a", "")]);
    report.nodes[1] = "state: dead";
    story.publish(-50, &report);
    story.publish(-5, &status(&story.first, &[("0.100", "edge-a", "")]));
    let commit = story.merge(0, "addresses: [10.99.0.100], prefer: [edge-b, edge-c]");
    story.publish(5, &status(&commit, &[("0.100", "edge-c", "")]));
    story.says(
        &commit,
        "green",
        &["1 VIP moved, as planned", "the plan as of 2025-05-04T11:59:10Z"],
    );
}

#[test]
fn added_node_has_time_for_installation() {
    let story = Story::new(LONG_AGO);
    story.write("edge-d.yaml", &document("Node", "edge-d", "spec: {address: 10.99.0.13}"));
    let commit = story.merge(0, "addresses: [10.99.0.100], prefer: [edge-d, edge-a]");
    story.publish(5, &status(&commit, &[("0.100", "edge-a", "")]));
    story.says(&commit, "green", &["1 VIP will move to a new node, as planned"]);
}

#[test]
fn red_report_names_the_revert() {
    let story = Story::new(LONG_AGO);
    let commit = story.merge(0, "addresses: [10.99.0.300]");
    story.says(&commit, "red", &[&format!("`git revert {}`", &commit[..12])]);
}

/// After a commit that never ran, an undo would take back the good one before it.
#[test]
fn only_running_commit_is_offered_an_undo() {
    let story = Story::new(LONG_AGO);
    let invalid = story.merge(0, "addresses: [10.99.0.300]");
    assert!(!story.says(&invalid, "red", &[]).to_string().contains("rendezvip undo"));
    let harmful = story.merge(10, &format!("{WEB}, interfaces: [eth9]"));
    story.publish(15, &status(&harmful, &[("0.100", "null", "")]));
    story.says(&harmful, "red", &["`git revert ", "`rendezvip undo`"]);
}

/// The plan of a pull request that replaces one file.
fn plan_of(story: &Story, path: &str, text: &str) -> String {
    git(story.dir(), &["checkout", "-qfB", "request", "main"]);
    story.write(path, text);
    story.commit(0, "request");
    let dir = story.dir().to_str().unwrap();
    let plan = run(&["plan", dir, "--merge-into", "main", "--fail-on", "risk"]);
    git(story.dir(), &["checkout", "-qf", "main"]);
    plan
}

/// Any node may have died since the branch stopped. A commit that changes no manifest shows that
/// too, and a later commit does not hide it.
#[test]
fn stopped_branch_approves_no_change() {
    let story = Story::new(jiff::Timestamp::now().as_second() - 3_600);
    let pool = document("VipPool", "dns", "spec: {addresses: [10.99.0.120]}");
    assert!(plan_of(&story, "dns.yaml", &pool).starts_with("exit: 0"));
    story.commit(0, "main");
    let head = story.commit(3_600, "main");
    let diff = || run(&["diff", "--repo", story.dir().to_str().unwrap()]);
    for shown in [plan_of(&story, "dns.yaml", &pool), diff()] {
        assert!(shown.starts_with("exit: 1") && shown.contains("is out of date"), "{shown}");
        // The commit may have been pushed a moment ago.
        assert!(shown.contains("rendezvip status") && !shown.contains("may be down"), "{shown}");
    }
    story.says(&story.first, "green", &["is out of date"]);
    assert!(plan_of(&story, "README.md", "A fix.").starts_with("exit: 0"));

    story.publish(3_600, &status(&head, &[("0.100", "edge-a", "")]));
    for shown in [plan_of(&story, "dns.yaml", &pool), diff()] {
        assert!(shown.starts_with("exit: 0") && !shown.contains("out of date"), "{shown}");
    }
}

/// A commit waits in a clone for an hour. The nodes' 15 minutes begin with its push, and a later
/// push does not give them more.
#[test]
fn delay_counts_from_the_push() {
    let now = jiff::Timestamp::now().as_second();
    for (pushes, is_late) in [(&[0][..], false), (&[1_000], true), (&[1_000, 0], true)] {
        let story = Story::new(now - 3_600);
        let server = TempDir::new().unwrap();
        git(story.dir(), &["clone", "-q", "--bare", ".", server.path().to_str().unwrap()]);
        git(story.dir(), &["remote", "add", "origin", server.path().to_str().unwrap()]);
        git(story.dir(), &["fetch", "-q", "origin"]);
        let mut commits = Vec::new();
        for seconds_ago in pushes {
            commits.push(story.merge(0, "addresses: [10.99.0.100], prefer: [edge-a]"));
            let mut push = Command::new("git");
            push.args(["push", "-q", "origin", "main"]).current_dir(story.dir());
            push.env("GIT_COMMITTER_DATE", format!("{} +0000", now - seconds_ago));
            assert!(push.env("GIT_CONFIG_GLOBAL", "/dev/null").status().unwrap().success());
        }
        let pool = document("VipPool", "dns", "spec: {addresses: [10.99.0.120]}");
        let diff = run(&["diff", "--repo", story.dir().to_str().unwrap()]);
        let plan = plan_of(&story, "dns.yaml", &pool);
        assert_eq!(plan.starts_with("exit: 1"), is_late, "{pushes:?}: {plan}");
        for shown in [plan, diff] {
            assert_eq!(shown.contains("run `rendezvip status`"), is_late, "{pushes:?}: {shown}");
        }
        story.says(&commits[0], if is_late { "red" } else { "pending" }, &[]);
    }
}

/// Pinned nodes never report the commits of a change freeze, and their status is current anyway.
#[test]
fn pinned_cluster_is_not_outdated() {
    let story = Story::new(LONG_AGO);
    let mut pinned = status(&story.first, &[("0.100", "edge-a", "")]);
    let state = format!(
        "status: {{layout: full, observedRevision: 'main@sha1:{}', pinned: true, conditions: []}}",
        story.first
    );
    pinned.files.push(("state.yaml", document("ClusterState", "lab", &state)));
    story.publish(0, &pinned);
    git(story.dir(), &["checkout", "-qf", "main"]);
    story.write("ntp.yaml", &document("VipPool", "ntp", "spec: {addresses: [10.99.0.123]}"));
    let head = story.commit(10, "main");

    let cordon = document("Node", "edge-a", "spec: {address: 10.99.0.10, cordon: true}");
    let plan = plan_of(&story, "edge-a.yaml", &cordon);
    assert!(plan.starts_with("exit: 0") && plan.contains("pins the nodes"), "{plan}");
    let diff = run(&["diff", "--repo", story.dir().to_str().unwrap()]);
    assert!(diff.starts_with("exit: 1") && diff.contains("pins the nodes"), "{diff}");
    story.says(&head, "pending", &["pins the nodes"]);
}

#[test]
fn late_report_approves_no_cordon() {
    let story = Story::today();
    let cordon = document("Node", "edge-a", "spec: {address: 10.99.0.10, cordon: true}");
    assert!(plan_of(&story, "edge-a.yaml", &cordon).starts_with("exit: 0"));
    story.write("ntp.yaml", &document("VipPool", "ntp", "spec: {addresses: [10.99.0.123]}"));
    story.commit(0, "main");
    let plan = plan_of(&story, "edge-a.yaml", &cordon);
    assert!(plan.starts_with("exit: 1") && plan.contains("is out of date"), "{plan}");
    let pool = document("VipPool", "dns", "spec: {addresses: [10.99.0.120]}");
    assert!(plan_of(&story, "dns.yaml", &pool).starts_with("exit: 0"));
}

/// The plan starts right after a merge, as in a merge queue.
#[test]
fn cordon_waits_for_an_imminent_report() {
    plan_waits_for_the_report(&Story::today());
}

/// A fast-forward merge keeps the date of a commit, and a pipeline's clone has not seen its push.
#[test]
fn plan_waits_for_an_old_commit() {
    plan_waits_for_the_report(&Story::new(LONG_AGO));
}

fn plan_waits_for_the_report(story: &Story) {
    git(story.dir(), &["checkout", "-qf", "main"]);
    story.write("ntp.yaml", &document("VipPool", "ntp", "spec: {addresses: [10.99.0.123]}"));
    let merged = story.commit(0, "main");
    git(story.dir(), &["checkout", "-qfB", "request", "main"]);
    let cordon = document("Node", "edge-a", "spec: {address: 10.99.0.10, cordon: true}");
    story.write("edge-a.yaml", &cordon);
    story.commit(0, "request");
    let clone = TempDir::new().unwrap();
    let dir = clone.path().to_str().unwrap();
    git(story.dir(), &["clone", "-q", ".", dir]);

    let plan = std::thread::scope(|scope| {
        let plan = scope.spawn(|| {
            run(&["plan", dir, "--merge-into", "origin/main", "--fetch", "--fail-on", "risk"])
        });
        let fetched = clone.path().join(".git/FETCH_HEAD");
        while !plan.is_finished() && fs::read(&fetched).unwrap_or_default().is_empty() {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        git(story.dir(), &["checkout", "-qf", "main"]);
        story.publish(1, &status(&merged, &[("0.100", "edge-a", "")]));
        plan.join().unwrap()
    });
    assert!(plan.starts_with("exit: 0") && !plan.contains("out of date"), "{plan}");
}
