//! An upgrade of a whole cluster: nodes of this build start on what the released build e5d2ed3
//! stored.
//!
//! `tests/cli/released.rs` reads the same data file by file.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::repository::{MAIN, STATUS};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_status::snapshot::{Snapshot, VipState};

use crate::in_a_patient_lab;
use crate::support::stages::within;

const SOON: Duration = Duration::from_secs(30);
/// The incarnations in the state directories.
const STORED: [(&str, u64); 3] =
    [("node0", 1_797_811_823_972), ("node1", 1_797_811_823_907), ("node2", 1_797_811_829_075)];

fn run(program: &str, folder: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new(program);
    command.current_dir(folder).args(arguments).env("GIT_CONFIG_GLOBAL", "/dev/null");
    let output = command.output().unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(
        output.status.success(),
        "{program} {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn is_served(status: &Snapshot) -> bool {
    status.vips.len() == 9 && status.vips.iter().all(|vip| vip.state == VipState::Held)
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn cluster_continues_after_an_upgrade() {
    in_a_patient_lab(|| {
        let names = STORED.map(|(name, _)| name);
        let mut cluster = Cluster::new(&names, Layout::default()).unwrap();
        let stored = tempfile::tempdir().unwrap();
        let archive = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../tests/vectors/released/stored.tar.gz");
        run("tar", stored.path(), &["-xzf", archive.to_str().unwrap()]);
        for (at, name) in names.iter().enumerate() {
            let state = cluster.segment.node(name).disk().join("state");
            run("cp", stored.path(), &["-a", &format!("state{at}"), state.to_str().unwrap()]);
            cluster.start(name).unwrap();
        }
        let wait = |cluster: &Cluster, what: &str, right: &dyn Fn(&Snapshot) -> bool| {
            let status = cluster.wait_status("node0", SOON, right);
            status.unwrap_or_else(|| {
                panic!("{what}: {:?}\n{}", cluster.status("node0"), cluster.log_tail("node0"))
            })
        };

        // The repository is still empty: the last good state is enough to serve.
        let status = wait(&cluster, "the stored state is served", &is_served);
        assert_eq!(status.cluster.unwrap().as_str(), "reports");
        let view = status.view.unwrap();
        for (name, epoch) in STORED {
            let member =
                view.members.iter().find_map(|member| member.strip_prefix(&format!("{name}@")));
            let member: u64 = member.expect("all nodes are in the view").parse().unwrap();
            assert!(member > epoch, "{name} is a new incarnation: {:?}", view.members);
        }

        // With the repository back, the nodes continue its status branch.
        let bare = cluster.repository.bare().to_owned();
        let old = stored.path().join("vips.git");
        run("git", &bare, &["fetch", "-q", old.to_str().unwrap(), "+refs/heads/*:refs/heads/*"]);
        let before = cluster.repository.tip(STATUS).expect("the stored branch").to_string();
        let clone = stored.path().join("clone");
        run("git", stored.path(), &["clone", "-q", "-b", MAIN, bare.to_str().unwrap(), "clone"]);
        let pool = std::fs::read_to_string(clone.join("pools/web.yaml")).unwrap();
        std::fs::write(clone.join("pools/web.yaml"), format!("{pool}\n# after the upgrade\n"))
            .unwrap();
        let author = ["-c", "user.name=operator", "-c", "user.email=operator@lab.example"];
        run("git", &clone, &[&author[..], &["commit", "-qam", "After the upgrade"]].concat());
        run("git", &clone, &["push", "-q", "origin", MAIN]);
        let commit = run("git", &clone, &["rev-parse", "HEAD"]);
        cluster.tell("node0", &["reconcile"]).unwrap();
        wait(&cluster, "the new commit runs", &|status| {
            is_served(status)
                && status.revision.as_ref().is_some_and(|revision| revision.matches(&commit))
        });
        let is_written =
            || cluster.repository.tip(STATUS).is_some_and(|tip| tip.to_string() != before);
        assert!(within(SOON, is_written), "no status commit: {}", cluster.log_tail("node0"));
        run("git", &bare, &["merge-base", "--is-ancestor", &before, STATUS]);
    });
}
