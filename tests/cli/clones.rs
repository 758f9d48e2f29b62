//! Commands in clones and work trees as people have them: partial, shallow and sparse ones, with
//! submodules, links and capitals.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::ask::{clone, git};
use crate::{run, top};

const DB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: db}\nspec: {addresses: [10.99.0.120]}\n";

/// A repository with the manifests of `examples/minimal-lab` in `vips/`, and a bare one to clone.
struct Server {
    folder: TempDir,
}

impl Server {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let work = folder.path().join("work");
        std::fs::create_dir(&work).unwrap();
        git(&work, &["init", "-q", "-b", "main"]);
        let example = top().join("examples/minimal-lab");
        assert!(
            Command::new("cp")
                .arg("-r")
                .arg(example)
                .arg(work.join("vips"))
                .status()
                .unwrap()
                .success()
        );
        let server = Self { folder };
        git(server.path(), &["init", "-q", "--bare", "-b", "main", "bare.git"]);
        git(&server.path().join("bare.git"), &["config", "uploadpack.allowFilter", "true"]);
        server.commit();
        server
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.path().join("work/vips").join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn commit(&self) {
        let work = self.path().join("work");
        git(&work, &["add", "-A"]);
        git(&work, &["commit", "-q", "--allow-empty", "-m", "change"]);
        git(&work, &["push", "-q", "../bare.git", "HEAD"]);
    }

    /// A clone, and the path of its manifests.
    fn clone(&self, name: &str, options: &[&str]) -> String {
        let url = format!("file://{}/bare.git", self.path().display());
        git(self.path(), &[&["clone", "-q"], options, &[&url, name]].concat());
        self.path().join(name).join("vips").display().to_string()
    }
}

/// `rendezvip` in a folder, without its path in the output.
fn in_folder(command: &str, dir: &str, arguments: &[&str]) -> String {
    run(&[&[command, dir], arguments].concat()).replace(dir, "vips")
}

#[test]
fn unread_manifests_are_warnings() {
    let server = Server::new();
    for name in ["db.YAML", "db.yaml.txt", ".db.yaml", "db.json"] {
        server.write(&format!("pools/{name}"), DB);
    }
    server.write("pools/other.YAML", "kind: ConfigMap\n");
    server.write("charts/.rendezvipignore", "");
    server.write("charts/db.YAML", DB);
    server.commit();
    let dir = server.path().join("work/vips").display().to_string();
    let on_disk = in_folder("validate", &dir, &[]);
    insta::assert_snapshot!(on_disk, @r"
    exit: 0
    ----- stdout -----
    pools/.db.yaml:1:1: warning[RV0117]: no node reads this file: its name has to end in `.yaml`, and must not begin with a dot
      = help: rename it, or remove it

    pools/db.YAML:1:1: warning[RV0117]: no node reads this file: its name has to end in `.yaml`, and must not begin with a dot
      = help: rename it, or remove it

    pools/db.json:1:1: warning[RV0117]: no node reads this file: its name has to end in `.yaml`, and must not begin with a dot
      = help: rename it, or remove it

    pools/db.yaml.txt:1:1: warning[RV0117]: no node reads this file: its name has to end in `.yaml`, and must not begin with a dot
      = help: rename it, or remove it

    fine: cluster lab, 3 nodes, 1 pool, 6 VIPs (sha256:3025e4e68b2f), with 4 warnings
    ----- stderr -----
    ");
    assert_eq!(in_folder("validate", &dir, &["--revision", "HEAD"]), on_disk);
}

/// A clone on Windows or macOS has one of two files whose names differ only in case.
#[test]
fn names_that_differ_in_case_are_warnings() {
    let server = Server::new();
    server.write("pools/Web.yaml", DB);
    let shown = in_folder("validate", &server.path().join("work/vips").display().to_string(), &[]);
    assert!(
        shown.contains("pools/web.yaml:1:1: warning[RV0117]") && shown.contains("`pools/Web.yaml`"),
        "{shown}"
    );
}

#[test]
fn folder_as_submodule_or_link_is_a_warning() {
    let server = Server::new();
    let vips = server.path().join("work/vips");
    server.write("extra/db.yaml", DB);
    server.commit();
    std::fs::rename(vips.join("extra"), server.path().join("extra")).unwrap();
    std::os::unix::fs::symlink(server.path().join("extra"), vips.join("extra")).unwrap();
    git(&vips.join("pools"), &["init", "-q"]);
    git(&vips.join("pools"), &["add", "-A"]);
    git(&vips.join("pools"), &["commit", "-q", "-m", "moved"]);
    git(&vips, &["rm", "-rq", "--cached", "pools"]);
    server.commit();
    let dir = vips.display().to_string();
    let on_disk = in_folder("validate", &dir, &[]);
    for warning in [
        "extra:1:1: warning[RV0117]: this symbolic link",
        "pools:1:1: warning[RV0117]: this directory is a submodule",
    ] {
        assert!(on_disk.contains(warning), "{on_disk}");
    }
    assert_eq!(in_folder("validate", &dir, &["--revision", "HEAD"]), on_disk);
    // Pipelines clone without the submodules.
    let cloned = in_folder("validate", &server.clone("plain", &[]), &[]);
    assert!(
        cloned.contains("pools:1:1: warning[RV0117]: this directory is a submodule"),
        "{cloned}"
    );
}

#[test]
fn partial_clone_fetches_what_it_needs() {
    let server = Server::new();
    server.write("pools/db.yaml", DB);
    server.commit();
    server.write("pools/db.yaml", &DB.replace("120", "121"));
    server.commit();
    for filter in ["blob:none", "tree:0"] {
        let dir = server.clone(&filter.replace(':', "-"), &[&format!("--filter={filter}")]);
        let plan = in_folder("plan", &dir, &["--base", "HEAD~2", "--moves-only"]);
        assert!(plan.starts_with("exit: 0") && plan.contains("10.99.0.121"), "{filter}: {plan}");
    }
    let dir = server.clone("offline", &["--filter=blob:none"]);
    std::fs::rename(server.path().join("bare.git"), server.path().join("gone.git")).unwrap();
    let plan = in_folder("plan", &dir, &["--base", "HEAD~1"]);
    assert!(plan.contains("error[RV0644]") && plan.contains("this is a partial clone"), "{plan}");
}

#[test]
fn partial_clone_shows_the_status() {
    let (folder, _) = clone();
    git(folder.path(), &["config", "uploadpack.allowFilter", "true"]);
    let url = format!("file://{}", folder.path().display());
    let other = tempfile::tempdir().unwrap();
    let dir = other.path().display().to_string();
    git(other.path(), &["clone", "-q", "--filter=blob:none", &url, "."]);
    let status = run(&["status", "--repo", &dir]);
    assert!(status.starts_with("exit: 0") && status.contains("10.99.0.100"), "{status}");
}

/// The advice in the message has to work.
#[test]
fn shallow_clone_is_told_what_to_fetch() {
    let server = Server::new();
    git(&server.path().join("bare.git"), &["branch", "feature", "main"]);
    server.write("pools/db.yaml", DB);
    server.commit();
    let advised = |name: &str, options: &[&str], base: &str| {
        let dir = server.clone(name, options);
        let plan = in_folder("plan", &dir, &["--base", base]);
        let command = plan
            .split('`')
            .find(|part| part.starts_with("git fetch "))
            .unwrap_or_else(|| panic!("{plan}"))
            .to_owned();
        git(Path::new(&dir), &command.split(' ').skip(1).collect::<Vec<_>>());
        let plan = in_folder("plan", &dir, &["--base", base]);
        assert!(plan.starts_with("exit: 0"), "{command}: {plan}");
        command
    };
    assert_eq!(advised("a", &["--depth=1"], "HEAD~1"), "git fetch --unshallow");
    let fetch = "git fetch --depth 1 origin main:refs/remotes/origin/main";
    assert_eq!(advised("b", &["--depth=1", "--branch=feature"], "origin/main"), fetch);
    let fetch = "git fetch origin main:refs/remotes/origin/main";
    assert_eq!(advised("c", &["--single-branch", "--branch=feature"], "origin/main"), fetch);
}

#[test]
fn work_tree_that_differs_from_its_commit_is_a_warning() {
    let server = Server::new();
    server.write("more/db.yaml", DB);
    server.commit();
    let dir = server.clone("sparse", &["--sparse"]);
    git(Path::new(&dir).parent().unwrap(), &["sparse-checkout", "set", "vips/nodes", "vips/pools"]);
    let shown = in_folder("validate", &dir, &[]);
    assert!(
        shown.contains("more/db.yaml:1:1: warning[RV0117]: this sparse checkout lacks the file"),
        "{shown}"
    );

    let dir = server.clone("lfs", &[]);
    std::fs::write(
        Path::new(&dir).join("pools/.gitattributes"),
        "*.yaml filter=lfs diff=lfs merge=lfs -text\n",
    )
    .unwrap();
    let shown = in_folder("validate", &dir, &[]);
    assert!(
        shown.contains("pools/web.yaml:1:1: warning[RV0117]: git LFS keeps this file"),
        "{shown}"
    );
}

/// A forge that squashes at the merge leaves the commit out of the branch for good.
#[test]
fn wait_for_squashed_commit_ends_at_once() {
    let (folder, commit) = clone();
    let squashed = git(
        folder.path(),
        &["commit-tree", "-m", "before the merge", &format!("{commit}^{{tree}}")],
    );
    let dir = folder.path().display().to_string();
    // The time limit of the command is a minute.
    let shown = run(&["wait", "--revision", &squashed[..12], "--repo", &dir]);
    let expected = format!(
        "the cluster will not run {}: main@sha1:{} has its changes without it",
        &squashed[..12],
        &commit[..12]
    );
    assert!(shown.contains(&expected), "{shown}");
    // The branch was rewritten to it, and the nodes wait for a person.
    git(folder.path(), &["update-ref", "refs/remotes/origin/main", &squashed]);
    let shown = run(&["wait", "--revision", &squashed[..12], "--repo", &dir, "--timeout", "10ms"]);
    assert!(shown.contains("the cluster does not run"), "{shown}");
}

/// After a failed `git commit`, the cluster already runs `HEAD`.
#[test]
fn wait_names_uncommitted_changes() {
    let (folder, _) = clone();
    let top = folder.path();
    let wait = |dir: &Path| {
        let shown = run(&["wait", "--repo", dir.to_str().unwrap()]);
        assert!(shown.starts_with("exit: 0"), "{shown}");
        shown
    };
    git(top, &["sparse-checkout", "set", "elsewhere"]);
    assert!(!wait(top).contains("warning"));
    git(top, &["sparse-checkout", "disable"]);

    let vips = top.join("vips");
    std::fs::write(top.join("other.yaml"), DB).unwrap();
    std::fs::write(vips.join("notes.txt"), "").unwrap();
    assert!(!wait(&vips).contains("warning"));

    std::fs::write(vips.join("new.yaml"), DB).unwrap();
    assert!(wait(&vips).contains("uncommitted changes in new.yaml\n"));
    git(top, &["add", "-A"]);
    assert!(wait(top).contains("uncommitted changes in other.yaml, vips/new.yaml\n"));
}
