//! `rendezvip plan` and `rendezvip render`: all kinds of changes, in every output format.

use std::fs;
use std::path::{Path, PathBuf};

use git2::{IndexAddOption, Repository, Signature};
use tempfile::TempDir;

use crate::{rendezvip, run};

mod agreement;
mod forwarding;
mod green;
mod kinds;
mod risks;
mod roster;
mod services;
mod standbys;
mod truth;

/// A repository with three nodes and two pools, committed as `HEAD`. Tests then change its work
/// tree.
struct Change {
    folder: TempDir,
}

impl Change {
    fn new() -> Self {
        let folder = TempDir::new().expect("a scratch directory");
        let change = Self { folder };
        change.write(
            "vips/cluster.yaml",
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n",
        );
        for (at, node) in ["edge-a", "edge-b", "edge-c"].iter().enumerate() {
            change.node(node, &format!("address: 10.99.0.{}", 10 + at));
        }
        change.pool("web", "addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]");
        change.pool("db", "addresses: [10.99.0.110]\n  prefer: [edge-c]");
        let repository = Repository::init(change.folder.path()).expect("a repository");
        let mut index = repository.index().expect("an index");
        index.add_all(["*"], IndexAddOption::DEFAULT, None).expect("files are added");
        let tree = repository.find_tree(index.write_tree().expect("a tree")).expect("the tree");
        let somebody = Signature::now("somebody", "somebody@example.org").expect("a signature");
        repository
            .commit(Some("HEAD"), &somebody, &somebody, "first", &tree, &[])
            .expect("a commit");
        change
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.folder.path().join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs::write(path, text).expect("a file");
    }

    fn node(&self, name: &str, spec: &str) {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec:\n  {spec}\n"
        );
        self.write(&format!("vips/nodes/{name}.yaml"), &text);
    }

    /// An active-active pool, unless it has a single instance.
    fn pool(&self, name: &str, spec: &str) {
        let kind = if spec.contains("singleInstance") { "" } else { "activeActive: true\n  " };
        self.bare_pool(name, &format!("{kind}{spec}"));
    }

    fn bare_pool(&self, name: &str, spec: &str) {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec:\n  {spec}\n"
        );
        self.write(&format!("vips/pools/{name}.yaml"), &text);
    }

    fn dir(&self) -> PathBuf {
        self.folder.path().join("vips")
    }

    /// The command's output, with `DIR` in place of the manifests' directory.
    fn run(&self, command: &str, arguments: &[&str]) -> String {
        let dir = self.dir();
        let mut all = vec![command, dir.to_str().expect("a path of UTF-8")];
        all.extend(arguments);
        run(&all).replace(dir.to_str().expect("a path of UTF-8"), "DIR")
    }

    fn code(&self, arguments: &[&str]) -> Option<i32> {
        rendezvip()
            .arg("plan")
            .arg(self.dir())
            .args(arguments)
            .output()
            .expect("the binary runs")
            .status
            .code()
    }
}

/// A change that cordons edge-a, adds a pool and removes an address.
fn busy() -> Change {
    let change = Change::new();
    change.node("edge-a", "address: 10.99.0.10\n  cordon: true");
    change.pool("web", "addresses: [10.99.0.100-10.99.0.104, \"fd99::100\"]");
    change.pool("mail", "addresses: [10.99.0.25]\n  handover: {linger: 5m}");
    change
}

#[test]
fn change_in_every_format() {
    for format in ["human", "json", "markdown", "github"] {
        let shown = busy().run("plan", &["--base", "HEAD", "--format", format]);
        insta::assert_snapshot!(format!("busy-{format}"), shown);
    }
}

/// A failed export leaves an empty file or none, and a pipeline commits the result. Nodes refuse
/// both, so every command must refuse them too.
#[test]
fn commit_without_vips_is_refused() {
    let change = Change::new();
    let commit = |branch: &str| {
        change.commit(branch);
        let repository = Repository::open(change.folder.path()).expect("the repository");
        repository.set_head(&format!("refs/heads/{branch}")).expect("the branch");
    };
    let all =
        |arguments: &[&str]| ["validate", "plan"].map(|command| change.run(command, arguments));
    change.write("vips/pools/web.yaml", "");
    for shown in all(&[]) {
        assert!(
            shown.starts_with("exit: 1\n")
                && shown.contains("pools/web.yaml:1:1: error[RV0116]: this file held a manifest"),
            "{shown}"
        );
    }
    for pool in ["web", "db"] {
        fs::remove_file(change.dir().join(format!("pools/{pool}.yaml"))).unwrap();
    }
    let refused = |arguments: &[&str]| {
        for shown in all(arguments) {
            assert!(
                shown.starts_with("exit: 1\n")
                    && shown.contains("error[RV0218]: no VIP is declared, and 8 VIPs"),
                "{shown}"
            );
        }
    };
    refused(&[]);
    commit("emptied");
    refused(&[]);
    refused(&["--revision", "emptied"]);
    // A further commit does not hide the loss.
    change.node("edge-d", "address: 10.99.0.13");
    commit("later");
    refused(&[]);

    let cluster = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n";
    change.write("vips/cluster.yaml", &format!("{cluster}spec: {{allowEmpty: true}}\n"));
    assert!(all(&[]).iter().all(|shown| shown.starts_with("exit: 0\n")), "{:?}", all(&[]));
    commit("meant");
    change.write("vips/cluster.yaml", cluster);
    assert!(all(&[]).iter().all(|shown| shown.starts_with("exit: 0\n")), "{:?}", all(&[]));
}

/// Without a history, only a comparison with the base shows the loss.
#[test]
fn base_reveals_lost_vips() {
    let (before, after) = (Change::new(), Change::new());
    fs::remove_dir_all(after.folder.path().join(".git")).unwrap();
    fs::remove_dir_all(after.dir().join("pools")).unwrap();
    assert!(after.run("plan", &[]).starts_with("exit: 0\n"));
    let shown = after.run("plan", &["--base", before.dir().to_str().unwrap()]);
    assert!(shown.starts_with("exit: 1\n") && shown.contains("error[RV0218]"), "{shown}");
}

#[test]
fn plan_without_base_shows_owners() {
    insta::assert_snapshot!("owners", Change::new().run("plan", &[]));
}

/// Another program computed these shares, as [`rendezvip_placement::spread`] tells.
/// Each owner sends from the lowest address of a family that it has.
#[test]
fn plan_names_senders() {
    let change = Change::new();
    change.pool("web", "addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]\n  source: {to: any}");
    change.pool("db", "addresses: [10.99.0.110]\n  prefer: [edge-c]\n  source: {to: [198.51.100.0/24, 203.0.113.7]}");
    for format in ["human", "json", "markdown"] {
        let shown = change.run("plan", &["--base", "HEAD", "--moves-only", "--format", format]);
        insta::assert_snapshot!(format!("senders-{format}"), shown);
    }
}

#[test]
fn plan_names_shares() {
    let change = Change::new();
    change
        .pool("web", "addresses: [10.99.0.100, \"fd99::100\"]\n  together: true\n  prefer: [edge-b]\n  spread: flows");
    let shown = change.run("plan", &[]);
    let shares =
        "\nClients\n  web: answers: edge-b; serves: edge-a 36 %, edge-b 33 %, edge-c 31 %\n";
    assert!(shown.contains(shares), "{shown}");
    let shown = change.run("plan", &["--live", "edge-b,edge-c", "--format", "json"]);
    let shares = r#""shares":[
  {"pool":"web","serves":{"edge-b":52,"edge-c":48}}]"#;
    assert!(shown.contains(shares), "{shown}");
    let shown = change.run("plan", &["--format", "markdown"]);
    assert!(shown.contains("| web | edge-b | edge-a 36 %, edge-b 33 %, edge-c 31 % |"), "{shown}");
}

#[test]
fn exit_code_reports_changes() {
    let change = Change::new();
    assert_eq!(change.code(&["--base", "HEAD", "--detailed-exitcode"]), Some(0));
    let change = busy();
    assert_eq!(change.code(&["--base", "HEAD", "--detailed-exitcode"]), Some(2));
    assert_eq!(change.code(&["--base", "HEAD"]), Some(0));
    assert_eq!(change.code(&["--base", "no-such-branch", "--detailed-exitcode"]), Some(1));
    // A changed field counts as a change even if no VIP moves. A comment does not.
    let change = Change::new();
    change.pool("web", "# a comment\n  addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]");
    assert_eq!(change.code(&["--base", "HEAD", "--detailed-exitcode"]), Some(0));
    change.pool("web", "addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]\n  attach: loopback");
    assert_eq!(change.code(&["--base", "HEAD", "--detailed-exitcode"]), Some(2));
    change.write("vips/nodes/edge-a.yaml", "kind: Nod\n");
    assert_eq!(change.code(&["--base", "HEAD", "--detailed-exitcode"]), Some(1));
    assert_eq!(change.code(&["--bass"]), Some(64));
}

#[test]
fn base_may_be_a_directory() {
    let before = Change::new();
    let after = busy();
    let by_revision = after.run("plan", &["--base", "HEAD", "--format", "json"]);
    let by_directory =
        after.run("plan", &["--base", before.dir().to_str().unwrap(), "--format", "json"]);
    assert_eq!(by_revision, by_directory);
}

#[test]
fn live_without_base_shows_failover() {
    insta::assert_snapshot!("live", Change::new().run("plan", &["--live", "edge-a,edge-c"]));
}

#[test]
fn live_counts_for_both_sides() {
    let shown = Change::new().run("plan", &["--live", "edge-a,edge-c", "--base", "HEAD"]);
    assert!(shown.contains("against HEAD: no VIP moves"), "{shown}");
}

#[test]
fn suspended_pool_keeps_its_owners() {
    let change = Change::new();
    change.pool(
        "web",
        "addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]\n  suspend: true\n  prefer: [edge-b]",
    );
    let shown = change.run("plan", &["--base", "HEAD"]);
    assert!(shown.contains("no VIP moves"), "{shown}");
    // Renaming the pool moves nothing either.
    fs::remove_file(change.dir().join("pools/web.yaml")).unwrap();
    change.pool(
        "www",
        "addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]\n  suspend: true\n  prefer: [edge-b]",
    );
    let shown = change.run("plan", &["--base", "HEAD"]);
    assert!(shown.contains("no VIP moves"), "{shown}");
}

/// The survivor answers for nothing either, and a pool without `linger` keeps no connection.
#[test]
fn plan_names_every_interruption() {
    let change = Change::new();
    let shown = change.run("plan", &["--live", "edge-a", "--moves-only"]);
    assert!(shown.contains("no majority is left") && !shown.contains(" ms"), "{shown}");
    assert!(shown.contains("1 of 3 nodes (down: edge-b, edge-c) are no quorum"), "{shown}");
    let web = "addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]";
    change.pool("web", &format!("{web}\n  handover: {{linger: 0s}}"));
    change.node("edge-c", "address: 10.99.0.12\n  cordon: true");
    let shown = change.run("plan", &["--base", "HEAD", "--moves-only"]);
    assert!(shown.contains("open connections end"), "{shown}");
    // Where the VIPs of a suspended pool were, git does not know.
    change.node("edge-c", "address: 10.99.0.12");
    change.pool("web", &format!("{web}\n  suspend: true"));
    change.commit("frozen");
    change.pool("web", web);
    let shown = change.run("plan", &["--base", "frozen", "--moves-only"]);
    assert!(shown.contains("attention: pool web was suspended"), "{shown}");
}

#[test]
fn manual_failback_returns_nothing() {
    let change = Change::new();
    let web = "addresses: [10.99.0.100-10.99.0.105, \"fd99::100\"]";
    change.node("edge-a", "address: 10.99.0.10\n  cordon: true");
    change.pool("web", &format!("{web}\n  failback: manual"));
    change.commit("cordoned");
    let against = |base: &str| change.run("plan", &["--base", base, "--moves-only"]);
    // VIPs leave a cordoned node, as in any pool.
    assert!(against("HEAD").contains("against HEAD: 2 VIPs move"), "{}", against("HEAD"));
    // A returned node stays a spare, and so does a new node.
    change.node("edge-a", "address: 10.99.0.10");
    change.node("edge-d", "address: 10.99.0.13");
    assert!(
        against("cordoned").contains("against cordoned: no VIP moves"),
        "{}",
        against("cordoned")
    );
    // With automatic failback, the VIPs return.
    change.pool("web", web);
    assert!(
        against("cordoned").contains("node edge-a no longer cordoned"),
        "{}",
        against("cordoned")
    );
    // Between nodes that were present all along, a change of the manifests still moves VIPs.
    change.node("edge-a", "address: 10.99.0.10\n  cordon: true");
    fs::remove_file(change.dir().join("nodes/edge-d.yaml")).unwrap();
    change.pool("web", &format!("{web}\n  failback: manual\n  prefer: [edge-b]"));
    assert!(against("cordoned").contains("prefer of pool web changed"), "{}", against("cordoned"));
}

/// A returning node that `prefer` lists behind the owner is no spare, because it attracts nothing.
#[test]
fn returned_node_is_first_backup_again() {
    let change = Change::new();
    change.pool("db", "addresses: [10.99.0.110]\n  prefer: [edge-c, edge-a]\n  failback: manual");
    change.node("edge-a", "address: 10.99.0.10\n  cordon: true");
    change.commit("cordoned");
    change.node("edge-a", "address: 10.99.0.10");
    let plan = change.run("plan", &["--base", "cordoned", "--format", "json"]);
    assert!(plan.contains(r#""db","owner":"edge-c","backups":["edge-a","edge-b"]"#), "{plan}");
}

#[test]
fn manual_failback_keeps_running_owners() {
    let change = Change::new();
    let db = "addresses: [10.99.0.110]\n  prefer: [edge-c]";
    change.pool("db", &format!("{db}\n  failback: manual"));
    // edge-c is back, but edge-a still has its VIP. The status files contain only fields that the
    // manual documents.
    let status = |kind: &str, name: &str, vips: &str| {
        let at = "'2026-05-04T12:00:00Z'";
        format!(
            "apiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nstatus:\n  observedRevision: null\n  conditions:\n  \
             - {{type: Ready, status: 'True', reason: Alive, message: fine, lastTransitionTime: {at}}}\n{vips}"
        )
    };
    for node in ["edge-a", "edge-b", "edge-c"] {
        change.write(&format!("vips/status/nodes/{node}.yaml"), &status("NodeStatus", node, ""));
    }
    let held = "  vips: [{vip: 10.99.0.110, desired: edge-a, actual: edge-a, since: '2026-05-04T12:00:00Z'}]\n";
    change.write("vips/status/pools/db.yaml", &status("PoolStatus", "db", held));
    change.commit("rendezvip/status");
    let plan = change.run("plan", &["--running"]);
    assert!(
        plan.contains("which runs: no VIP moves") || plan.contains("what runs: no VIP moves"),
        "{plan}"
    );
    change.pool("db", db);
    let plan = change.run("plan", &["--running"]);
    assert!(plan.contains("failback of pool db changed"), "{plan}");
    // The VIP leaves a cordoned node whatever `failback` says.
    change.pool("db", &format!("{db}\n  failback: manual"));
    change.node("edge-a", "address: 10.99.0.10\n  cordon: true");
    let plan = change.run("plan", &["--running"]);
    assert!(plan.contains("node edge-a cordoned"), "{plan}");
}

/// The check of a database passes on one node alone, which is not the first choice.
#[test]
fn checks_of_the_running_cluster_decide() {
    let change = Change::new();
    let db = "addresses: [10.99.0.110]\n  prefer: [edge-c]\n  ifAllFail: release\n  health: [{http: \"http://node:8008/primary\"}";
    change.pool("db", &format!("{db}]"));
    let status = |kind: &str, name: &str, rest: &str| {
        format!(
            "apiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nstatus:\n  observedRevision: null\n  conditions:\n  \
             - {{type: Ready, status: 'True', reason: Alive, message: fine, lastTransitionTime: '2026-05-04T12:00:00Z'}}\n{rest}"
        )
    };
    let fails = "  failingChecks: [http-node-8008-primary]\n";
    for (node, rest) in [("edge-a", fails), ("edge-b", ""), ("edge-c", fails)] {
        change.write(&format!("vips/status/nodes/{node}.yaml"), &status("NodeStatus", node, rest));
    }
    let held = "  vips: [{vip: 10.99.0.110, desired: edge-b, actual: edge-b, since: '2026-05-04T12:00:00Z'}]\n";
    change.write("vips/status/pools/db.yaml", &status("PoolStatus", "db", held));
    change.commit("rendezvip/status");
    change.pool("db", &format!("{db}, {{tcp: \"localhost:5432\"}}]"));
    insta::assert_snapshot!(change.run("plan", &["--running", "--moves-only"]));
    insta::assert_snapshot!(
        change.run("plan", &["--running", "--moves-only", "--format", "markdown"])
    );
}

#[test]
fn directory_equals_its_commit() {
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::fs::symlink;
    let change = Change::new();
    let mail = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: mail}\nspec: {addresses: [10.99.0.25]}\n";
    change.write("vips/shared/mail", mail);
    symlink("../shared/mail", change.dir().join("pools/mail.yaml")).unwrap();
    symlink("pools", change.dir().join("folder.yaml")).unwrap();
    change.commit("linked");
    let on_disk = change.run("validate", &[]);
    assert!(on_disk.contains("3 pools, 9 VIPs"), "{on_disk}");
    assert_eq!(change.run("validate", &["--revision", "linked"]), on_disk);
    let plan = change.run("plan", &["--base", "linked"]);
    assert!(plan.contains("against linked: no VIP moves"), "{plan}");

    change.write("vips/b\u{e4}d/x.yaml", mail);
    let name = std::ffi::OsStr::from_bytes(b"b\xe4d");
    fs::rename(change.dir().join("b\u{e4}d"), change.dir().join(name)).unwrap();
    change.write("elsewhere.yaml", mail);
    for (link, target) in
        [("out", "../../elsewhere.yaml"), ("gone", "nowhere.yaml"), ("loop", "loop.yaml")]
    {
        symlink(target, change.dir().join(format!("pools/{link}.yaml"))).unwrap();
    }
    change.commit("refused");
    let on_disk = change.run("validate", &[]);
    insta::assert_snapshot!(on_disk, @r"
    exit: 1
    ----- stdout -----
    b�d/x.yaml:1:1: error[RV0108]: this path is not UTF-8
      = help: rename the file or its directory

    pools/gone.yaml:1:1: error[RV0108]: a symbolic link leads to `nowhere.yaml`, which is not there
      = help: put the file there, or remove the link

    pools/loop.yaml:1:1: error[RV0108]: a symbolic link leads back to itself
      = help: remove it

    pools/out.yaml:1:1: error[RV0115]: a symbolic link leads out of the directory, to `../../elsewhere.yaml`
      = help: put the file itself here; the repository does not control files outside it

    4 errors
    ----- stderr -----
    ");
    assert_eq!(change.run("validate", &["--revision", "refused"]), on_disk);
    let plan = change.run("plan", &["--revision", "linked", "--base", "refused"]);
    assert!(plan.contains("RV0643") && plan.contains("(and 3 more)"), "{plan}");
}

#[test]
fn base_without_manifests_declares_nothing() {
    let change = Change::new();
    let dir = change.folder.path().join("elsewhere");
    fs::rename(change.dir(), &dir).unwrap();
    let shown = run(&["plan", dir.to_str().unwrap(), "--base", "HEAD"]);
    assert!(shown.contains("against HEAD: 8 VIPs are added"), "{shown}");
}

#[test]
fn many_moves_are_grouped() {
    let change = Change::new();
    change.pool("web", "addresses: [10.99.1.0/24]");
    let shown = change.run("plan", &["--base", "HEAD", "--format", "markdown"]);
    insta::assert_snapshot!("grouped-markdown", shown);
}

impl Change {
    /// Commits the work tree to `branch` on top of HEAD, and returns the hash.
    fn commit(&self, branch: &str) -> String {
        let repository = Repository::open(self.folder.path()).expect("the repository");
        let mut index = repository.index().expect("an index");
        index.add_all(["*"], IndexAddOption::DEFAULT, None).expect("files are added");
        index.update_all(["*"], None).expect("files are removed");
        let tree = repository.find_tree(index.write_tree().expect("a tree")).expect("the tree");
        let somebody = Signature::now("somebody", "somebody@example.org").expect("a signature");
        let parent = repository.head().and_then(|it| it.peel_to_commit()).expect("HEAD");
        let reference = format!("refs/heads/{branch}");
        repository
            .commit(Some(&reference), &somebody, &somebody, "next", &tree, &[&parent])
            .expect("a commit")
            .to_string()
    }
}

#[test]
fn checkout_of_another_user_is_readable() {
    let change = Change::new();
    // Only root can change the owner of files. Pipelines usually run containers as root.
    for path in [change.folder.path().to_owned(), change.folder.path().join(".git")] {
        if std::os::unix::fs::chown(path, Some(4711), Some(4711)).is_err() {
            return crate::needs::skip("without root, a checkout cannot belong to another user");
        }
    }
    let plan = change.run("plan", &["--base", "HEAD"]);
    assert!(plan.contains("against HEAD: no VIP moves"), "{plan}");
}

/// A partial clone fetches what it lacks, with the commands that its owner has configured.
#[test]
fn checkout_of_another_user_runs_nothing() {
    let change = Change::new();
    let top = change.folder.path();
    let script = "git config uploadpack.allowFilter true
        git clone -q --filter=blob:none --no-checkout file://$PWD partial
        git -C partial config remote.origin.uploadpack \"touch $PWD/ran; git-upload-pack\"";
    let mut shell = std::process::Command::new("sh");
    assert!(shell.args(["-ec", script]).current_dir(top).status().unwrap().success());
    let clone = top.join("partial");
    let plan = || {
        let mut command = crate::rendezvip();
        command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
        command.args(["plan", ".", "--base", "HEAD..HEAD"]).current_dir(&clone).output().unwrap()
    };
    if std::os::unix::fs::chown(&clone, Some(4711), None).is_err() {
        return crate::needs::skip("without root, a checkout cannot belong to another user");
    }
    let output = plan();
    assert!(!top.join("ran").exists(), "{output:?}");
    std::os::unix::fs::chown(&clone, Some(0), None).unwrap();
    let output = plan();
    assert!(top.join("ran").exists(), "{output:?}");
}

#[test]
fn range_ignores_the_work_tree() {
    let change = busy();
    change.commit("feature");
    let on_disk = change.run("plan", &["--base", "HEAD", "--format", "json"]);
    change.write("vips/cluster.yaml", "kind: Cluster\nmetadata: {name: lab}\n");
    assert_eq!(change.run("plan", &["--base", "HEAD..feature", "--format", "json"]), on_disk);
    assert_eq!(change.run("plan", &["--base", "..feature", "--format", "json"]), on_disk);
    assert_eq!(
        change
            .run("plan", &["--base", "feature...feature", "--format", "json"])
            .matches("\"from\"")
            .count(),
        0
    );
    assert_eq!(
        change.run("plan", &["--revision", "feature", "--base", "HEAD", "--format", "json"]),
        on_disk
    );
    let missing = change.run("plan", &["--base", "HEAD...nowhere"]);
    assert!(missing.starts_with("exit: 1\n") && missing.contains("error[RV0641]"), "{missing}");
    assert!(change.run("validate", &["--revision", "feature"]).starts_with("exit: 0"));
    let broken = change.run("validate", &["--prefix", "vips"]);
    assert!(broken.contains("\nvips/cluster.yaml:1:1: error[RV0110]"), "{broken}");
}

#[test]
fn fix_is_compared_with_last_valid_commit() {
    let change = Change::new();
    let good = fs::read_to_string(change.dir().join("cluster.yaml")).unwrap();
    change.write("vips/cluster.yaml", "kind: Cluster\nmetadata: {name: lab}\n");
    change.commit("broken");
    change.write("vips/cluster.yaml", &good);
    change.pool("db", "addresses: [10.99.0.110]\n  prefer: [edge-b]");
    insta::assert_snapshot!(change.run("plan", &["--base", "broken", "--moves-only"]), @r#"
    exit: 0
    ----- stdout -----
    8 VIPs in 2 pools on 3 nodes, digest 551af570db79
    against broken~1: 1 VIP moves
    active-active: db, web

    Settings
      OF       FIELD   OLD     NEW
      pool db  prefer  edge-c  edge-b

    Moves
      VIP          POOL  FROM    TO      CAUSE                      INTERRUPTION
      10.99.0.110  db    edge-c  edge-b  prefer of pool db changed  none expected
    Open connections to db stay on edge-c for up to 10h, if forwarded packets arrive there.

    Spread
      NODE    WEIGHT  BEFORE  AFTER
      edge-a  1       2       2
      edge-b  1       2       3
      edge-c  1       4       3
    ----- stderr -----
    warning[RV0643]: the base `broken` is not valid: cluster.yaml:1:1: error[RV0110]: this mapping has no `apiVersion`, so it is not a manifest
      = note: compared with `broken~1` instead, which is what nodes run
    "#);
    let range = change.run("plan", &["--base", "broken..HEAD", "--moves-only"]);
    assert!(range.contains("against broken~1..HEAD: no VIP moves"), "{range}");
}

#[test]
fn failed_comparison_suggests_a_remedy() {
    let change = Change::new();
    insta::assert_snapshot!(change.run("plan", &["--live", "edge-x"]), @r#"
            exit: 1
            ----- stdout -----
            ----- stderr -----
            error[RV0640]: --live names edge-x, which is no declared node
              = help: declared: edge-a, edge-b, edge-c
            "#);
    insta::assert_snapshot!(change.run("plan", &["--base", "no-such-branch"]), @r#"
            exit: 1
            ----- stdout -----
            ----- stderr -----
            error[RV0641]: `no-such-branch` is neither a directory nor a revision: revspec 'no-such-branch' not found
              = help: if it is a branch, `git fetch origin no-such-branch:refs/remotes/origin/no-such-branch` fetches it as `origin/no-such-branch`
            "#);
    let nowhere = TempDir::new().unwrap();
    copy(&change.dir(), nowhere.path());
    let shown = run(&["plan", nowhere.path().to_str().unwrap(), "--base", "main"]);
    assert!(shown.starts_with("exit: 1") && shown.contains("error[RV0642]"), "{shown}");
    let broken = Change::new();
    broken.write("vips/cluster.yaml", "kind: Cluster\nmetadata: {name: lab}\n");
    let dir = broken.dir();
    let shown = change
        .run("plan", &["--base", dir.to_str().unwrap()])
        .replace(dir.to_str().unwrap(), "BASE");
    insta::assert_snapshot!(shown, @r#"
            exit: 1
            ----- stdout -----
            ----- stderr -----
            error[RV0643]: the base `BASE` is not valid: cluster.yaml:1:1: error[RV0110]: this mapping has no `apiVersion`, so it is not a manifest
              = help: compare with a revision that is, such as the one that runs: `rendezvip status`
            "#);
    insta::assert_snapshot!(broken.run("plan", &["--base", "HEAD"]), @r"
    exit: 1
    ----- stdout -----
    cluster.yaml:1:1: error[RV0110]: this mapping has no `apiVersion`, so it is not a manifest
      |
    1 | kind: Cluster
      | ^^^^
      = help: begin it with `apiVersion: rendezvip/v1`

    1 error
    ----- stderr -----
    ");
}

#[test]
fn render_writes_and_checks_lock_file() {
    let change = Change::new();
    insta::assert_snapshot!(change.run("render", &["--check"]), @r#"
            exit: 1
            ----- stdout -----
            placement.lock.yaml is missing
            run `rendezvip render DIR` and commit the file
            ----- stderr -----
            "#);
    insta::assert_snapshot!(change.run("render", &[]), @r#"
            exit: 0
            ----- stdout -----
            placement.lock.yaml written: 8 VIPs
            ----- stderr -----
            "#);
    insta::assert_snapshot!(
        "lock",
        fs::read_to_string(change.dir().join("placement.lock.yaml")).unwrap()
    );
    insta::assert_snapshot!(change.run("render", &["--check"]), @r#"
            exit: 0
            ----- stdout -----
            placement.lock.yaml is up to date: 8 VIPs
            ----- stderr -----
            "#);
    let windows =
        fs::read_to_string(change.dir().join("placement.lock.yaml")).unwrap().replace('\n', "\r\n");
    change.write("vips/placement.lock.yaml", &windows);
    assert!(change.run("render", &["--check"]).starts_with("exit: 0"));

    change.node("edge-c", "address: 10.99.0.12\n  cordon: true");
    insta::assert_snapshot!(change.run("render", &["--check"]), @r#"
            exit: 1
            ----- stdout -----
            placement.lock.yaml is stale: 6 VIPs differ
              10.99.0.100: {owner: edge-c, backup: edge-b} is now {owner: edge-b, backup: edge-a}
              10.99.0.101: {owner: edge-b, backup: edge-c} is now {owner: edge-b, backup: edge-a}
              10.99.0.103: {owner: edge-c, backup: edge-a} is now {owner: edge-a, backup: edge-b}
              10.99.0.104: {owner: edge-a, backup: edge-c} is now {owner: edge-a, backup: edge-b}
              10.99.0.105: {owner: edge-c, backup: edge-b} is now {owner: edge-b, backup: edge-a}
              10.99.0.110: {owner: edge-c, backup: edge-a} is now {owner: edge-a, backup: edge-b}
            run `rendezvip render DIR` and commit the file
            ----- stderr -----
            "#);
    insta::assert_snapshot!(change.run("render", &["--check", "--format", "json"]), @r#"
            exit: 1
            ----- stdout -----
            {"file":"placement.lock.yaml","fresh":false,"written":false,"differs":[{"vip":"10.99.0.100","found":"{owner: edge-c, backup: edge-b}","wanted":"{owner: edge-b, backup: edge-a}"},{"vip":"10.99.0.101","found":"{owner: edge-b, backup: edge-c}","wanted":"{owner: edge-b, backup: edge-a}"},{"vip":"10.99.0.103","found":"{owner: edge-c, backup: edge-a}","wanted":"{owner: edge-a, backup: edge-b}"},{"vip":"10.99.0.104","found":"{owner: edge-a, backup: edge-c}","wanted":"{owner: edge-a, backup: edge-b}"},{"vip":"10.99.0.105","found":"{owner: edge-c, backup: edge-b}","wanted":"{owner: edge-b, backup: edge-a}"},{"vip":"10.99.0.110","found":"{owner: edge-c, backup: edge-a}","wanted":"{owner: edge-a, backup: edge-b}"}]}
            ----- stderr -----
            "#);
    insta::assert_snapshot!(change.run("render", &[]), @r#"
            exit: 0
            ----- stdout -----
            placement.lock.yaml written: 8 VIPs, 6 VIPs differ from before
              10.99.0.100: {owner: edge-c, backup: edge-b} is now {owner: edge-b, backup: edge-a}
              10.99.0.101: {owner: edge-b, backup: edge-c} is now {owner: edge-b, backup: edge-a}
              10.99.0.103: {owner: edge-c, backup: edge-a} is now {owner: edge-a, backup: edge-b}
              10.99.0.104: {owner: edge-a, backup: edge-c} is now {owner: edge-a, backup: edge-b}
              10.99.0.105: {owner: edge-c, backup: edge-b} is now {owner: edge-b, backup: edge-a}
              10.99.0.110: {owner: edge-c, backup: edge-a} is now {owner: edge-a, backup: edge-b}
            ----- stderr -----
            "#);
    assert!(change.run("render", &["--check"]).starts_with("exit: 0"));

    // A commit may contain a link to any place, so `render` refuses links.
    let lock = change.dir().join("placement.lock.yaml");
    fs::rename(&lock, change.folder.path().join("elsewhere")).unwrap();
    std::os::unix::fs::symlink("../elsewhere", &lock).unwrap();
    for arguments in [&[][..], &["--check"]] {
        let shown = change.run("render", arguments);
        assert!(shown.starts_with("exit: 1") && shown.contains("error[RV0645]"), "{shown}");
    }
    // `validate` ignores the lock file, because it is no manifest.
    assert!(change.run("validate", &[]).starts_with("exit: 0"));
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            fs::create_dir(&target).unwrap();
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
