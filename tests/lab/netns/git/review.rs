//! The status branch as a reviewer meets it: each diff is as small as its event.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::repository::{MAIN, STATUS};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::history::Timeline;

use super::validator::assert_status_file;
use crate::handover::upgrade::last_release;
use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, calm, stage, within};

/// A pool of two VIPs, and `more` addresses.
fn pool(number: u8, more: &str) -> String {
    let first = 100 + 2 * number;
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: p{number:02}}}\nspec:\n  \
         handover: {{linger: 10h}}\n  addresses: [10.99.0.{first}-10.99.0.{}{more}]\n  failback: {{after: 2s}}\n",
        first + 1
    )
}

/// The status files without times and history. Each must match its schema.
fn facts(stage: &Stage) -> BTreeMap<String, String> {
    let mut facts = BTreeMap::new();
    for (path, bytes) in stage.cluster.repository.files(STATUS) {
        if path.starts_with("status/") && path.ends_with(".yaml") {
            let text = String::from_utf8(bytes).unwrap();
            assert_status_file(&path, &text);
            let lines = text.split_inclusive('\n');
            let timeless = lines.filter(|it| !it.contains("since:") && !it.contains("Time:"));
            facts.insert(path, timeless.collect());
        }
    }
    facts
}

#[track_caller]
fn wait_for_page(stage: &Stage, parts: &[&str]) {
    let mut page = String::new();
    let has_parts = within(PATIENCE * 2, || {
        std::thread::sleep(Duration::from_millis(200));
        let bytes = stage.cluster.repository.files(STATUS).remove("status/SUMMARY.md");
        page = String::from_utf8(bytes.unwrap_or_default()).unwrap();
        parts.iter().all(|part| page.contains(part))
    });
    assert!(has_parts, "{parts:?}\n{page}");
}

/// The number of addresses in the history on the branch.
fn recorded_starts(stage: &Stage) -> usize {
    let mut files = stage.cluster.repository.files(STATUS);
    files.retain(|path, _| path.ends_with(".jsonl"));
    files.values().map(|bytes| String::from_utf8_lossy(bytes).matches("10.99.0.1").count()).sum()
}

const AS_PLANNED: &str = "| as planned | as planned |\n| nodes | 3 | 3 alive |";

/// The changes below `status/` after one event.
struct Diff {
    /// The changed files of pools and nodes, such as `pools/p01`.
    touched: Vec<String>,
    /// The number of added and removed lines in all files.
    lines: usize,
}

/// Causes an event, and waits for a commit whose subject has all of these parts.
#[track_caller]
fn diff_of(stage: &mut Stage, subject: &[&str], event: impl FnOnce(&mut Stage)) -> Diff {
    let repository = stage.cluster.repository.clone();
    let before = repository.tip(STATUS).unwrap();
    event(stage);
    let is_reported = within(PATIENCE * 2, || {
        std::thread::sleep(Duration::from_millis(200));
        repository.log(STATUS).iter().any(|it| subject.iter().all(|part| it.contains(part)))
    });
    assert!(is_reported, "{subject:?}: {:#?}", repository.log(STATUS));
    let mut diff = Diff { touched: Vec::new(), lines: 0 };
    let mut files = 0;
    for (path, patch) in repository.patches(before, repository.tip(STATUS).unwrap()).unwrap() {
        let Some(path) = path.strip_prefix("status/") else { continue };
        println!("--- {path}\n{patch}");
        files += 1;
        diff.lines += patch.lines().filter(|line| line.starts_with(['+', '-'])).count();
        if path.starts_with("pools/") || path.starts_with("nodes/") {
            diff.touched.push(path.trim_end_matches(".yaml").to_owned());
        }
    }
    println!("=== {files} files, {} lines: {}\n", diff.lines, repository.log(STATUS)[0]);
    diff
}

fn push(stage: &Stage, subject: &str, path: &str, text: &str) {
    stage.cluster.repository.push(subject, &[(path, text)]).unwrap();
    stage.command("edge-a", &["reconcile"]).unwrap();
}

/// Runs a command in a fresh clone. Returns its exit code and its output.
fn in_clone(stage: &Stage, binary: &Path, arguments: &str) -> (Option<i32>, String) {
    let clone = tempfile::tempdir().unwrap();
    git2::Repository::clone(stage.cluster.repository.bare().to_str().unwrap(), &clone).unwrap();
    let output =
        Command::new(binary).args(arguments.split(' ')).current_dir(&clone).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("$ rendezvip {arguments}\n{text}");
    (output.status.code(), text)
}

/// The cluster has just added 10.99.0.200, and all readers must know that.
fn assert_readers_work(stage: &Stage, binary: &Path) {
    let commit = stage.cluster.repository.tip(MAIN).unwrap();
    for (arguments, expected) in [
        ("status --repo . --format json", "10.99.0.200"),
        (&format!("wait --repo . --revision {commit}"), "runs"),
        ("plan . --running", "no VIP moves"),
        ("report --settle 1s --wait 20s", "added, as planned"),
        ("diff --repo .", "no difference"),
    ] {
        let (code, text) = in_clone(stage, binary, arguments);
        assert!(code == Some(0) && text.contains(expected), "{arguments}: {code:?}\n{text}");
    }
}

#[test]
#[ignore = "long: the rate limit spreads the commits over a minute"]
fn diffs_are_as_small_as_events() {
    in_a_patient_lab(|| {
        let pools: Vec<_> = (0..20).map(|n| (format!("pools/p{n:02}.yaml"), pool(n, ""))).collect();
        let pools: Vec<_> = pools.iter().map(|(path, text)| (&**path, &**text)).collect();
        let layout = Layout {
            // A node joins after 20 heartbeats. A state that lasts for 10 s gets a commit.
            heartbeat: Some(Duration::from_millis(300)),
            ..Layout::default()
        };
        let stage = &mut stage(layout, &pools);
        let binary = Path::new(env!("CARGO_BIN_EXE_rendezvip"));
        wait_for_page(stage, &[AS_PLANNED]);
        // The peers' events of the start reach the branch with the next commit.
        let knows_all_starts = |node: &&str| {
            let history =
                stage.command(node, &["history", "--limit", "500", "--format", "json"]).unwrap();
            let history: Timeline = serde_json::from_str(&history).unwrap();
            history.events.iter().filter_map(|event| event.count).sum::<usize>() >= 40
        };
        assert!(within(PATIENCE * 2, || NODES.iter().all(knows_all_starts)));

        let typo = diff_of(stage, &["\"Fix # 7 for @ ada\" (", ") runs"], |stage| {
            push(stage, "Fix #7 for @ada", "README.md", "Our addresses.\n");
        });
        assert_eq!(typo.touched, [""; 0]);
        assert!(recorded_starts(stage) >= 40);

        let with_shop = pool(0, ", 10.99.0.200");
        let added = diff_of(stage, &["\"Add the shop\"", " took 10.99.0.200"], |stage| {
            push(stage, "Add the shop", "pools/p00.yaml", &with_shop);
        });
        assert_eq!(added.touched, ["pools/p00"]);
        assert!(added.lines <= 30, "{} lines", added.lines);
        assert_readers_work(stage, binary);

        let refused = diff_of(stage, &["\"Renumber\"", "is refused: pools/p00.yaml:6"], |stage| {
            push(stage, "Renumber", "pools/p00.yaml", &pool(0, ", 10.99.0.300"));
        });
        let reverted = diff_of(stage, &["\"Revert\"", ") runs"], |stage| {
            push(stage, "Revert", "pools/p00.yaml", &with_shop);
        });
        assert_eq!([refused.touched, reverted.touched].concat(), [""; 0]);

        let before = facts(stage);
        let mut lost = stage.cluster.plan().unwrap().vips;
        lost.retain(|vip| vip.owner.as_deref() == Some("edge-c"));
        let subject = format!("edge-c is down: {} VIPs moved", lost.len());
        let death = diff_of(stage, &[&subject], |stage| {
            stage.cluster.segment.power_off("edge-c").unwrap();
        });
        let mut expected = vec!["nodes/edge-c".to_owned()];
        expected.extend(lost.iter().map(|vip| format!("pools/{}", vip.pool)));
        expected.dedup();
        assert_eq!(death.touched, expected);
        let all: String = facts(stage).into_values().collect();
        assert_eq!(all.matches("because: edge-c is down").count(), lost.len());
        let (code, text) = in_clone(stage, binary, "diff --repo .");
        assert_eq!((code, text.matches("edge-c is down").count()), (Some(0), lost.len()));
        assert!(text.starts_with("edge-c is declared, but down\n"));
        assert_eq!(in_clone(stage, binary, "diff --repo . --strict").0, Some(1));
        let why = stage.command("edge-a", &["why", &lost[0].vip.to_string()]).unwrap();
        assert!(why.contains("Its planned owner is edge-c, but edge-c is down."), "{why}");

        stage.cluster.segment.power_on("edge-c").unwrap();
        stage.cluster.start("edge-c").unwrap();
        stage.resume_all(PATIENCE).unwrap();
        wait_for_page(stage, &[AS_PLANNED]);
        println!("{}", stage.cluster.repository.review());
        assert_eq!(facts(stage), before);
        let log = stage.cluster.repository.log(STATUS);
        let mut since_typo = log.iter().take_while(|subject| !subject.contains("\"Fix"));
        let events = ["\"", "edge-c is down", "edge-c is back", "Failback to edge-c"];
        let passing = since_typo.find(|it| !events.iter().any(|event| it.starts_with(event)));
        assert_eq!(passing, None, "a passing state has a commit");
    });
}

#[test]
#[ignore = "long: needs the binary of an earlier release"]
fn last_release_reads_the_branch() {
    in_a_patient_lab(|| {
        let Some(earlier) = last_release() else { return };
        let stage = &mut calm();
        wait_for_page(stage, &[AS_PLANNED]);
        push(stage, "Add the shop", "pools/p50.yaml", &pool(50, ""));
        wait_for_page(stage, &[AS_PLANNED, "All 9 VIPs are served"]);
        assert_readers_work(stage, &earlier);
    });
}
