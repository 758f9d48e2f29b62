//! Many clusters that report on one status branch at the same time, over HTTP.
//!
//! `CLUSTERS=20 MINUTES=10` makes a long run of it: the clusters change at random times, and
//! `--nocapture` shows the figures.

use std::str::FromStr;
use std::time::{Duration, Instant};

use rendezvip_agent::source::git::Outcome;
use rendezvip_status::Snapshot;
use rendezvip_status::scribe::Written;
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::CommitHash;

use crate::http::Server;
use crate::port::{MANIFESTS, Port, Repository, git, snapshot};

const BRANCH: &str = "rendezvip/status";

/// The writer of a cluster.
struct Writer {
    cluster: String,
    port: Port,
    commit: CommitHash,
    commits: usize,
    /// Jobs in which others were faster until the end.
    lost: usize,
}

impl Writer {
    /// Writes until the branch has this status, as a scribe does.
    fn write(&mut self, version: usize) {
        let mut status = snapshot(self.commit, "edge-a", "edge-a");
        status.members[0].version = Some(format!("v{version}"));
        let status = Snapshot { cluster: Some(ClusterName::new(&self.cluster).unwrap()), ..status };
        loop {
            assert!(self.port.port.write_status(status.clone()));
            match self.port.next() {
                Outcome::StatusWritten(Written::Committed, None) => return self.commits += 1,
                Outcome::StatusWritten(Written::Paced(wait), None) => std::thread::sleep(wait),
                Outcome::StatusWritten(Written::Failed, Some(problem)) => {
                    assert!(problem.message.contains("other nodes pushed"), "{problem}");
                    self.lost += 1;
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

/// A number from the environment.
fn setting<T: FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn clusters_report_at_once_and_lose_nothing() {
    let (count, minutes): (usize, Option<u64>) =
        (setting("CLUSTERS").unwrap_or(4), setting("MINUTES"));
    let repository = Repository::new();
    let names: Vec<String> = (0..count).map(|number| format!("site-{number:02}")).collect();
    let files: Vec<(String, String)> = names
        .iter()
        .map(|name| {
            (format!("{name}/all.yaml"), MANIFESTS.replace("name: lab", &format!("name: {name}")))
        })
        .collect();
    let mut changes: Vec<(&str, Option<&str>)> =
        files.iter().map(|(path, text)| (&**path, Some(&**text))).collect();
    changes.push(("cluster.yaml", None));
    let commit = repository.commit(&changes);
    let Some(server) = Server::new(repository.dir.path(), &[]) else { return };

    let end = Instant::now() + Duration::from_secs(60 * minutes.unwrap_or_default());
    let write = &|cluster: &String| {
        let port = Port::new(&server.url());
        port.pull(None, None, None);
        let mut writer = Writer { cluster: cluster.clone(), port, commit, commits: 0, lost: 0 };
        let mut version = 0;
        let mut slowest = Duration::ZERO;
        while version < 2 || Instant::now() < end {
            let began = Instant::now();
            writer.write(version);
            slowest = slowest.max(began.elapsed());
            version += 1;
            if minutes.is_some() {
                let mut byte = [0];
                getrandom::fill(&mut byte).unwrap();
                std::thread::sleep(Duration::from_millis(100 * u64::from(byte[0])));
            }
        }
        (writer.commits, writer.lost, slowest, version - 1)
    };
    let results: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            names.iter().map(|cluster| scope.spawn(move || write(cluster))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let commits: usize = results.iter().map(|result| result.0).sum();
    let lost: usize = results.iter().map(|result| result.1).sum();
    let slowest = results.iter().map(|result| result.2).max().unwrap();
    println!(
        "{count} clusters, {commits} commits, {lost} jobs without success, slowest report {slowest:?}"
    );

    let line = repository.ask(&["rev-list", "--first-parent", BRANCH, "^main"]);
    assert_eq!(line.len(), commits, "each commit is still there");
    for (cluster, (.., last)) in names.iter().zip(results) {
        let text = repository
            .ask(&["show", &format!("{BRANCH}:{cluster}/status/nodes/edge-a.yaml")])
            .join("\n");
        assert!(text.contains(&format!("v{last}")), "{cluster}: {text}");
    }
    git(&repository.bare(), &["fsck", "--strict"]);
}
