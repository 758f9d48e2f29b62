//! A directory as the source, kept up to date by another program such as git-sync or an editor.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rendezvip_agent::disk::state::State;
use rendezvip_agent::source::own_cluster::OwnCluster;
use rendezvip_agent::source::watch::Watch;
use rendezvip_source::Seen;
use rendezvip_source::problem::Code;
use rendezvip_types::name::NodeName;
use tempfile::TempDir;

use crate::port::MANIFESTS;

/// Time limit for a new set: well before the slow poll would find it, but long enough for a busy
/// machine.
const SOON: Duration = Duration::from_secs(2);

struct Watched {
    watch: Watch,
    seen: Receiver<Seen>,
    disk: TempDir,
}

impl Watched {
    fn new(path: &Path) -> Self {
        Self::with_disk(path, TempDir::new().unwrap())
    }

    fn with_disk(path: &Path, disk: TempDir) -> Self {
        let (sender, seen) = channel();
        let own_cluster = OwnCluster::new(NodeName::new("n0").unwrap(), None);
        let state = Arc::new(State::open(disk.path()).unwrap());
        let watch =
            Watch::new(path, own_cluster, state, move |what| drop(sender.send(what))).unwrap();
        Self { watch, seen, disk }
    }

    /// Stops watching. Returns the state directory.
    fn stop(self) -> TempDir {
        self.disk
    }

    /// The reason why the next set is refused.
    fn refusal(&self) -> String {
        match self.seen.recv_timeout(SOON) {
            Ok(Seen::Revision { parsed: Err(problem), .. }) => problem.message,
            other => panic!("{other:?}"),
        }
    }

    /// The number of VIPs in the next valid set, which must arrive within [`SOON`].
    fn vips(&self) -> usize {
        match self.seen.recv_timeout(SOON) {
            Ok(Seen::Revision { parsed: Ok(desired), .. }) => {
                desired.pools.values().map(|pool| pool.addresses.len()).sum()
            }
            other => panic!("{other:?}"),
        }
    }

    fn quiet(&self, time: Duration) {
        if let Ok(seen) = self.seen.recv_timeout(time) {
            panic!("{seen:?}");
        }
    }
}

/// Writes two files that are only valid together: a pool of `n` VIPs that prefers node `n`, and
/// that node.
fn set(folder: &Path, n: usize) {
    std::fs::create_dir_all(folder.join("pools")).unwrap();
    let node = format!(
        "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: n{n}}}\nspec: {{address: 10.0.0.1}}\n"
    );
    let cluster = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n---\n";
    std::fs::write(folder.join("cluster.yaml"), format!("{cluster}{node}")).unwrap();
    std::fs::write(folder.join("pools/web.yaml"), pool(n)).unwrap();
}

fn pool(n: usize) -> String {
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\n\
         spec: {{addresses: [10.1.0.1-10.1.0.{n}], prefer: [n{n}]}}\n"
    )
}

/// Replaces the link `name` by a rename, as git-sync does.
fn swap(dir: &Path, name: &str, target: &Path) {
    let beside = dir.join("link.new");
    symlink(target, &beside).unwrap();
    std::fs::rename(beside, dir.join(name)).unwrap();
}

/// git-sync swaps the link and removes the old set. Each new set must arrive whole and soon.
#[test]
fn swapped_link_loads_new_set() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    set(&at("worktrees/1"), 1);
    swap(dir.path(), "current", Path::new("worktrees/1"));
    let watched = Watched::new(&at("current"));
    assert_eq!(watched.vips(), 1);
    for n in 2..=5 {
        set(&at(&format!("worktrees/{n}")), n);
        swap(dir.path(), "current", Path::new(&format!("worktrees/{n}")));
        std::fs::remove_dir_all(at(&format!("worktrees/{}", n - 1))).unwrap();
        assert_eq!(watched.vips(), n);
    }
    watched.quiet(Duration::from_millis(300));
}

#[test]
fn swapped_parent_link_loads_new_set() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    set(&at("worktrees/1/lab"), 1);
    set(&at("worktrees/2/lab"), 2);
    swap(dir.path(), "current", Path::new("worktrees/1"));
    let watched = Watched::new(&at("current/lab"));
    assert_eq!(watched.vips(), 1);
    swap(dir.path(), "current", &at("worktrees/2"));
    assert_eq!(watched.vips(), 2);
}

#[test]
fn rapid_swaps_never_mix_sets() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let worktree = |n: usize| at(&format!("worktrees/{n}"));
    set(&worktree(1), 1);
    swap(dir.path(), "current", &worktree(1));
    let watched = Watched::new(&at("current"));
    assert_eq!(watched.vips(), 1);
    let start = Instant::now();
    let mut n = 1;
    while start.elapsed() < Duration::from_secs(2) {
        let old = worktree(n);
        n = n % 200 + 1;
        set(&worktree(n), n);
        swap(dir.path(), "current", &worktree(n));
        std::fs::remove_dir_all(old).unwrap();
    }
    // A mixture of two sets would be invalid: its pool would prefer an undeclared node.
    let mut last = 0;
    while let Ok(seen) = watched.seen.recv_timeout(SOON) {
        match seen {
            Seen::Revision { parsed: Ok(desired), .. } => {
                last = desired.pools.values().next().unwrap().addresses.len()
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(last, n);
}

/// An editor writes helper files beside a manifest, then renames the new version over it.
#[test]
fn editor_helper_files_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    set(dir.path(), 3);
    let watched = Watched::new(dir.path());
    assert_eq!(watched.vips(), 3);
    std::fs::write(at("pools/.web.yaml.swp"), "x").unwrap();
    symlink("somebody@host.1234", at("pools/.#web.yaml")).unwrap();
    watched.quiet(Duration::from_millis(400));
    std::fs::write(at("pools/web.yaml~"), pool(4).replace("prefer: [n4]", "prefer: []")).unwrap();
    std::fs::rename(at("pools/web.yaml~"), at("pools/web.yaml")).unwrap();
    assert_eq!(watched.vips(), 4);
}

#[test]
fn new_folder_is_read_and_watched() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    set(dir.path(), 3);
    let watched = Watched::new(dir.path());
    assert_eq!(watched.vips(), 3);
    let more = |address: &str| {
        format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: db}}\nspec: {{addresses: [{address}]}}\n"
        )
    };
    std::fs::create_dir_all(at("new/deep")).unwrap();
    std::fs::write(at("new/deep/db.yaml"), more("10.2.0.1")).unwrap();
    assert_eq!(watched.vips(), 4);
    std::fs::write(at("new/deep/db.yaml"), more("10.2.0.1-10.2.0.2")).unwrap();
    assert_eq!(watched.vips(), 5);
}

/// The set must also be live again soon after the target returns.
#[test]
fn missing_link_target_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| -> PathBuf { dir.path().join(name) };
    set(&at("set"), 1);
    symlink("set", at("current")).unwrap();
    let watched = Watched::new(&at("current"));
    assert_eq!(watched.vips(), 1);
    std::fs::rename(at("set"), at("away")).unwrap();
    watched.quiet(Duration::from_millis(700));
    match watched.seen.recv_timeout(Duration::from_secs(2)) {
        Ok(Seen::Failed(problem)) => assert_eq!(problem.code, Code::DirectoryMissing, "{problem}"),
        other => panic!("{other:?}"),
    }
    std::fs::rename(at("away"), at("set")).unwrap();
    assert!(matches!(watched.seen.recv_timeout(SOON), Ok(Seen::Unchanged)));
    std::fs::rename(at("set"), at("away")).unwrap();
    set(&at("new"), 2);
    std::thread::sleep(Duration::from_millis(300));
    std::fs::rename(at("new"), at("set")).unwrap();
    assert_eq!(watched.vips(), 2);
}

/// A program may have only begun to write when a poll or an operator starts a read.
#[test]
fn read_without_notification_waits_for_quiet() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    set(&at("set"), 1);
    // A write through another hard link causes no notification in the directory.
    std::fs::hard_link(at("set/pools/web.yaml"), at("link")).unwrap();
    let watched = Watched::new(&at("set"));
    assert_eq!(watched.vips(), 1);
    let changed = Instant::now();
    std::fs::write(at("link"), pool(2).replace("[n2]", "[n1]")).unwrap();
    watched.watch.read_now();
    assert_eq!(watched.vips(), 2);
    assert!(changed.elapsed() >= Duration::from_millis(50), "{:?}", changed.elapsed());
}

/// A node refuses a revision that it knows with another digest.
#[test]
fn each_behaviour_has_its_revision() {
    let revision = |fields: &str| {
        let dir = tempfile::tempdir().unwrap();
        set(dir.path(), 1);
        std::fs::write(dir.path().join("pools/web.yaml"), pool(1).replace("prefer: [n1]", fields))
            .unwrap();
        match Watched::new(dir.path()).seen.recv() {
            Ok(Seen::Revision { revision, parsed: Ok(_), .. }) => revision,
            other => panic!("{other:?}"),
        }
    };
    assert_ne!(revision("handover: {}"), revision("handover: {linger: 30s}"));
}

#[test]
fn bad_set_is_reported_once() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("all.yaml"), MANIFESTS.replace("10.99.0.100-", "127.0.0.1-"))
        .unwrap();
    let watched = Watched::new(dir.path());
    match watched.seen.recv_timeout(SOON) {
        Ok(Seen::Revision { parsed: Err(problem), .. }) => {
            assert!(problem.message.starts_with("all.yaml:18:"), "{problem}");
        }
        other => panic!("{other:?}"),
    }
    watched.quiet(Duration::from_millis(300));
}

/// The directory is one cluster's folder, and its Cluster includes the folder beside it.
#[test]
fn included_folder_is_watched() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    set(&at("berlin"), 1);
    let shared = |addresses: &str| {
        pool(1).replace("10.1.0.1-10.1.0.1", addresses).replace("name: web", "name: dns")
    };
    std::fs::create_dir(at("common")).unwrap();
    std::fs::write(at("common/dns.yaml"), shared("10.1.0.53")).unwrap();
    let cluster = std::fs::read_to_string(at("berlin/cluster.yaml")).unwrap();
    let include = |entry: &str| {
        cluster.replacen("lab}\n", &format!("lab}}\nspec: {{include: [{entry}]}}\n"), 1)
    };
    std::fs::write(at("berlin/cluster.yaml"), include("../common")).unwrap();
    let watched = Watched::new(&at("berlin"));
    assert_eq!(watched.vips(), 2);
    std::fs::write(at("common/dns.yaml"), shared("10.1.0.53-10.1.0.54")).unwrap();
    assert_eq!(watched.vips(), 3);
    std::fs::create_dir(at("more")).unwrap();
    std::fs::write(at("more/dns.yaml"), shared("10.1.0.55")).unwrap();
    watched.quiet(Duration::from_millis(300));
    std::fs::write(at("berlin/cluster.yaml"), include("../more")).unwrap();
    assert_eq!(watched.vips(), 2);
    std::fs::write(at("more/dns.yaml"), shared("10.1.0.55-10.1.0.57")).unwrap();
    assert_eq!(watched.vips(), 4);
}

#[test]
fn node_finds_its_cluster_in_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    set(&at("berlin"), 0);
    std::fs::write(at("berlin/pools/web.yaml"), pool(2).replace("prefer: [n2]", "prefer: [n0]"))
        .unwrap();
    set(&at("paris"), 5);
    let paris = std::fs::read_to_string(at("paris/cluster.yaml"))
        .unwrap()
        .replace("name: lab", "name: paris");
    std::fs::write(at("paris/cluster.yaml"), paris).unwrap();
    let watched = Watched::new(dir.path());
    assert_eq!(watched.vips(), 2);
}

#[test]
fn overwritten_file_is_refused_until_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let db = dir.path().join("db.yaml");
    let is_refused = |watched: &Watched| {
        let refusal = watched.refusal();
        assert!(refusal.starts_with("db.yaml:1:1: error[RV0116]"), "{refusal}");
    };
    set(dir.path(), 1);
    std::fs::write(&db, pool(1).replace("web", "db").replace("10.1.", "10.2.")).unwrap();
    let watched = Watched::new(dir.path());
    assert_eq!(watched.vips(), 2);
    let disk = watched.stop();
    std::fs::write(&db, "404: Not Found").unwrap();
    let watched = Watched::with_disk(dir.path(), disk);
    is_refused(&watched);
    let watched = Watched::with_disk(dir.path(), watched.stop());
    is_refused(&watched);

    // A job empties the directory before it exports again, and the node keeps its pools meanwhile.
    std::fs::remove_file(dir.path().join("pools/web.yaml")).unwrap();
    is_refused(&watched);
    std::fs::remove_file(&db).unwrap();
    assert_eq!(watched.vips(), 0);
    std::fs::write(&db, "").unwrap();
    is_refused(&watched);
    std::fs::write(dir.path().join("web.new"), pool(1)).unwrap();
    std::fs::rename(dir.path().join("web.new"), dir.path().join("pools/web.yaml")).unwrap();
    is_refused(&watched);

    std::fs::remove_file(&db).unwrap();
    assert_eq!(watched.vips(), 1);
    std::fs::write(&db, "engine: postgres").unwrap();
    assert_eq!(watched.vips(), 1, "another program may have the name now");
}
