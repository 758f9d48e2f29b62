//! Several clusters in one repository, seen from its top.

use std::fs;

use git2::{IndexAddOption, Repository, Signature};
use tempfile::TempDir;

use crate::sections::copy;
use crate::{run, top};

/// A copy of the example, committed as `HEAD`.
fn three_sites() -> TempDir {
    let folder = TempDir::new().expect("a scratch directory");
    copy(&top().join("examples/three-sites"), folder.path());
    let repository = Repository::init(folder.path()).expect("a repository");
    let mut index = repository.index().expect("an index");
    index.add_all(["*"], IndexAddOption::DEFAULT, None).expect("files are added");
    let tree = repository.find_tree(index.write_tree().expect("a tree")).expect("the tree");
    let somebody = Signature::now("somebody", "somebody@example.org").expect("a signature");
    repository.commit(Some("HEAD"), &somebody, &somebody, "first", &tree, &[]).expect("a commit");
    folder
}

fn at(folder: &TempDir, command: &str, arguments: &[&str]) -> String {
    let dir = folder.path().to_str().expect("a path of UTF-8");
    let all: Vec<&str> = [command, dir].into_iter().chain(arguments.iter().copied()).collect();
    run(&all).replace(dir, "DIR")
}

#[test]
fn validate_covers_all_clusters() {
    let folder = three_sites();
    insta::assert_snapshot!("three_sites_are_valid", at(&folder, "validate", &[]));
    // A mistake at one site does not hide the other, and `--cluster` looks at one alone.
    fs::write(
        folder.path().join("paris/pools/web.yaml"),
        "apiVersion: rendezvip/v1\nkind: VipPool\n",
    )
    .expect("a file");
    fs::create_dir(folder.path().join("rome")).expect("a folder");
    fs::copy(folder.path().join("berlin/pools/web.yaml"), folder.path().join("rome/web.yaml"))
        .expect("a file");
    // It may have been a Cluster.
    fs::write(
        folder.path().join("rome/cluster.yaml"),
        "apiVersion: rendezvip/v1\nkind: Cluster\na: [\n",
    )
    .expect("a file");
    insta::assert_snapshot!("mistake_at_one_site", at(&folder, "validate", &[]));
    insta::assert_snapshot!(
        "chosen_site_is_valid",
        at(&folder, "validate", &["--cluster", "berlin"])
    );
    insta::assert_snapshot!("unknown_cluster", at(&folder, "validate", &["--cluster", "rome"]));
}

#[test]
fn plan_names_each_site() {
    let folder = three_sites();
    let pool = folder.path().join("berlin/pools/web.yaml");
    let text = fs::read_to_string(&pool).expect("a file").replace("10.1.0.103", "10.1.0.104")
        + "  prefer: [berlin-b]\n";
    fs::write(&pool, text.replace("[10.1.0.100", "[10.2.0.100, 10.1.0.100")).expect("a file");
    insta::assert_snapshot!(
        "plan_of_three_sites",
        at(&folder, "plan", &["--base", "HEAD", "--moves-only"])
    );
    insta::assert_snapshot!(
        "comment_for_three_sites",
        at(&folder, "plan", &["--base", "HEAD", "--format", "markdown"])
    );
    insta::assert_snapshot!(
        "plan_of_one_site",
        at(&folder, "plan", &["--base", "HEAD", "--moves-only", "--cluster", "paris"])
    );
    let json = at(&folder, "plan", &["--base", "HEAD", "--format", "json"]);
    let start = json.find('{').expect("JSON");
    let end = json.rfind('}').expect("JSON");
    let plans: serde_json::Value = serde_json::from_str(&json[start..=end]).expect("JSON");
    assert!(plans["clusters"]["berlin"]["moves"].as_array().is_some_and(|moves| !moves.is_empty()));
    assert_eq!(plans["clusters"]["paris"]["moves"].as_array().map(Vec::len), Some(0));
    let nodes = folder.path().join("berlin/nodes.yaml");
    let text =
        fs::read_to_string(&nodes).expect("a file").replace("{name: berlin-c}", "{name: paris-c}");
    fs::write(&nodes, text).expect("a file");
    let plan = at(&folder, "plan", &[]);
    assert!(
        plan.contains(
            "note: paris-c (berlin, paris): more than one cluster declares a node of this name"
        ),
        "{plan}"
    );
}

#[test]
fn render_writes_a_file_for_each_site() {
    let folder = three_sites();
    insta::assert_snapshot!("render_of_three_sites", at(&folder, "render", &[]));
    assert!(folder.path().join("berlin/placement.lock.yaml").exists());
    insta::assert_snapshot!("fresh_render_of_three_sites", at(&folder, "render", &["--check"]));
}

/// A clone that is only a copy of the files, seen from the folder of one site.
#[test]
fn folder_of_one_site_has_the_shared_manifests() {
    let folder = TempDir::new().expect("a scratch directory");
    copy(&top().join("examples/three-sites"), folder.path());
    let berlin = folder.path().join("berlin");
    let validate = |options: &[&str]| {
        let dir = berlin.to_str().expect("a path of UTF-8");
        run(&[&["validate", dir], options].concat())
    };
    insta::assert_snapshot!("one_site_with_shared_manifests", validate(&[]));
    let dns = folder.path().join("common/dns.yaml");
    let text = fs::read_to_string(&dns).expect("a file").replace("10.53.53.53", "10.53.53.530");
    fs::write(&dns, text).expect("a file");
    insta::assert_snapshot!("mistake_in_a_shared_manifest", validate(&[]));
    insta::assert_snapshot!(
        "shared_mistake_with_prefix",
        validate(&["--prefix", "vips/berlin", "--format", "github"])
    );
    insta::assert_snapshot!("shared_mistake_at_all_sites", at(&folder, "validate", &[]));
}

#[test]
fn every_bad_include_has_a_place_and_a_remedy() {
    let folder = three_sites();
    let cluster =
        "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: paris}\nspec:\n  include:\n";
    fs::create_dir(folder.path().join("empty")).expect("a folder");
    std::os::unix::fs::symlink("/etc", folder.path().join("link")).expect("a link");
    std::os::unix::fs::symlink("/etc/hostname", folder.path().join("common/host.yaml"))
        .expect("a link");
    let entries = [
        "/etc",
        "../../etc",
        "../nowhere",
        "../empty",
        "../link",
        "../berlin",
        "..",
        "pools",
        "../common",
        "../common",
    ];
    let text = entries.map(|entry| format!("  - {entry}\n")).concat();
    fs::write(folder.path().join("paris/cluster.yaml"), format!("{cluster}{text}"))
        .expect("a file");
    insta::assert_snapshot!(
        "unreadable_shared_file",
        at(&folder, "validate", &["--cluster", "paris"])
    );
    fs::remove_file(folder.path().join("common/host.yaml")).expect("the link");
    insta::assert_snapshot!("bad_includes", at(&folder, "validate", &["--cluster", "paris"]));
}
