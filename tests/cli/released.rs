//! Data and output of the released builds: the current build reads the files and keeps the fields.
//!
//! `tests/lab/netns/handover/released.rs` starts whole nodes on the data of the first one, e5d2ed3.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use rendezvip_agent::disk::state::State;
use rendezvip_agent::shared::state::VipExplanation;
use rendezvip_engine::recording::{Reader, Unreadable};
use rendezvip_membership::protocol::next_epoch;
use rendezvip_status::files::{self, Files};
use rendezvip_status::history::{Journal, Kind, LogId};
use rendezvip_status::snapshot::Snapshot;
use serde_json::Value;
use tempfile::TempDir;

use crate::{run, top};

const ANSWERS: &str = include_str!("../vectors/released/answers.json");

/// The releases after the first.
const LATER: [&str; 8] =
    ["1d02e3e", "dec31b5", "02bb09d", "615c307", "0a92e5c", "95e6b32", "c331d11", "7fca61b"];

/// The stored files, unpacked.
struct Released {
    folder: TempDir,
}

impl Released {
    /// Those of the first release.
    fn unpack() -> Self {
        Self::unpack_from("")
    }

    fn unpack_from(directory: &str) -> Self {
        let folder = TempDir::new().expect("a scratch directory");
        let archive = top().join("tests/vectors/released").join(directory).join("stored.tar.gz");
        let unpacked =
            Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(folder.path()).status();
        assert!(unpacked.expect("tar runs").success());
        Self { folder }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    fn git(&self, arguments: &[&str]) -> String {
        let output = Command::new("git")
            .arg("-C")
            .arg(self.path("vips.git"))
            .args(arguments)
            .output()
            .expect("git runs");
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    /// The files on the status branch, as the node that writes the next commit reads them.
    fn status_files(&self) -> Files {
        let paths = self.git(&["ls-tree", "-r", "--name-only", "rendezvip/status:status"]);
        let read = |path: &str| {
            (path.to_owned(), self.git(&["show", &format!("rendezvip/status:status/{path}")]))
        };
        paths.lines().map(read).collect()
    }
}

fn answers() -> BTreeMap<String, Value> {
    serde_json::from_str(ANSWERS).expect("JSON")
}

/// The same value without sentences for people, whose wording may improve.
fn without_sentences(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let is_sentence = |name: &str| {
                name == "message"
                    || name == "cause"
                    || name == "reason" && fields.contains_key("eligible")
            };
            let kept = |(name, value): (&String, &Value)| {
                let value =
                    if is_sentence(name) { Value::from("") } else { without_sentences(value) };
                (name.clone(), value)
            };
            Value::Object(fields.iter().map(kept).collect())
        }
        Value::Array(values) => values.iter().map(without_sentences).collect(),
        other => other.clone(),
    }
}

#[test]
fn state_directory_is_read_whole() {
    let released = Released::unpack();
    for (node, epoch, damped) in [
        ("state0", 1_797_811_823_972, 0),
        ("state1", 1_797_811_823_907, 0),
        ("state2", 1_797_811_829_075, 2),
    ] {
        let path = released.path(node);
        let [voters, desired] =
            ["phase", "desired"].map(|name| std::fs::read(path.join(name)).expect("a file"));
        let state = State::open(&path).expect("it opens");
        let on_disk = state.membership().expect("the voters are read");
        assert_eq!(on_disk.epoch, epoch, "{node}: the incarnation");
        assert_eq!(
            next_epoch(on_disk.epoch, 0, 0),
            epoch + 1,
            "{node}: a clock that is behind does not reuse it"
        );
        let voters_read = on_disk.configuration.clone().expect("the node has joined a cluster");
        let names: Vec<&str> = voters_read.current.iter().map(|name| name.as_str()).collect();
        assert_eq!((voters_read.number, names), (0, vec!["node0", "node1", "node2"]));
        assert_eq!(on_disk.longest.as_millis(), 165);

        let good = state.last_good().expect("it is read").expect("there is one");
        assert_eq!(good.revision.to_string(), "main@sha1:5e6ef302be39268210e3f685eee8729872154295");
        assert_eq!(
            good.desired.digest.to_string(),
            answers()["status"]["digest"].as_str().expect("a digest")
        );
        let vips: usize = good.desired.pools.values().map(|pool| pool.addresses.len()).sum();
        assert_eq!((good.desired.nodes.len(), vips), (3, 9));
        assert_eq!(state.damped().expect("it is read").len(), damped);

        // The released build can read the files again after a downgrade: they do not change when
        // they are saved.
        state.save_membership(&on_disk).expect("it is saved");
        state.save_last_good(&good.revision, &good.desired).expect("it is saved");
        assert_eq!(std::fs::read(path.join("phase")).expect("a file"), voters, "{node}");
        assert_eq!(std::fs::read(path.join("desired")).expect("a file"), desired, "{node}");
    }
}

/// The node that writes the status after an upgrade continues the files: nothing has changed, so
/// the times stay.
#[test]
fn status_branch_is_continued() {
    let released = Released::unpack();
    let before = released.status_files();
    let snapshot: Snapshot =
        serde_json::from_value(answers()["status"].clone()).expect("a snapshot");
    let after = files::render(&snapshot, &before);
    assert!(before.keys().all(|path| after.contains_key(path)));
    let read = |files: &Files| {
        let snapshot =
            files::parse(files, snapshot.node.clone(), snapshot.at).expect("the files are read");
        without_sentences(&serde_json::to_value(&snapshot).expect("JSON"))
    };
    assert_eq!(read(&after), read(&before));
}

#[test]
fn clone_gives_the_same_answers() {
    let released = Released::unpack();
    let repository = released.path("vips.git");
    let repository = repository.to_str().expect("UTF-8");
    let ask = |arguments: &[&str]| {
        let shown = run(&[arguments, &["--repo", repository, "--format", "json"]].concat());
        let json = shown.lines().nth(2).unwrap_or_default();
        serde_json::from_str::<Value>(json).unwrap_or_else(|error| panic!("{error}: {shown}"))
    };
    let answers = answers();
    let mut status = ask(&["status"]);
    status.as_object_mut().and_then(|fields| fields.remove("assessment")).expect("a new key");
    assert_eq!(without_sentences(&status), without_sentences(&answers["status --repo"]));
    let mut why = ask(&["why", "10.99.0.103"]);
    let kind = why.as_object_mut().and_then(|fields| fields.remove("kind"));
    assert_eq!(kind, Some("active-active".into()), "those nodes had the former defaults");
    assert_eq!(without_sentences(&why), without_sentences(&answers["why --repo"]));
    assert!(run(&["diff", "--repo", repository]).starts_with("exit: 0"));
    assert!(run(&["wait", "--repo", repository, "--revision", "e1bed781"]).starts_with("exit: 0"));
}

/// Scripts read these fields, and so does a `rendezvip` of another version than the daemon.
#[test]
fn answers_of_a_node_keep_their_fields() {
    let answers = answers();
    let status: Snapshot =
        serde_json::from_value(answers["status"].clone()).expect("the status is read");
    assert_eq!(serde_json::to_value(&status).expect("JSON"), answers["status"]);
    let why: VipExplanation =
        serde_json::from_value(answers["why"].clone()).expect("the explanation is read");
    assert_eq!(serde_json::to_value(&why).expect("JSON"), answers["why"]);
}

#[test]
fn recording_is_read() {
    read_recording(&Released::unpack());
    for release in LATER {
        read_recording(&Released::unpack_from(release));
    }
}

fn read_recording(released: &Released) {
    let file = File::open(released.path("recording-start")).expect("a file");
    let (mut reader, _) = Reader::open(file).expect("it starts as a recording");
    let mut entries = 0;
    let end = loop {
        match reader.entry() {
            Ok(_) => entries += 1,
            Err(end) => break end,
        }
    };
    assert!(matches!(end, Unreadable::Cut) && entries > 1000, "{end:?} after {entries} entries");
}

/// The status that a node of a later release reported when its data was stored.
fn status_of(release: &str) -> Snapshot {
    let file = File::open(top().join("tests/vectors/released").join(release).join("answers.json"))
        .expect("a file");
    let mut answers: Value = serde_json::from_reader(file).expect("JSON");
    serde_json::from_value(answers["status"].take()).expect("the status is read")
}

#[test]
fn later_state_directories_are_read_whole() {
    for release in LATER {
        let (released, status) = (Released::unpack_from(release), status_of(release));
        for node in ["state0", "state1", "state2"] {
            let path = released.path(node);
            let files =
                || ["phase", "desired"].map(|name| std::fs::read(path.join(name)).expect("a file"));
            let (before, state) = (files(), State::open(&path).expect("it opens"));
            let on_disk = state.membership().expect("the voters are read");
            assert_eq!(
                on_disk.configuration.as_ref().map(|voters| voters.current.len()),
                Some(3),
                "{release} {node}"
            );
            let good = state.last_good().expect("it is read").expect("there is one");
            assert_eq!(
                (Some(good.desired.digest), good.desired.vips()),
                (status.digest, status.vips.len()),
                "{release} {node}"
            );
            state.damped().expect("it is read");
            let log = LogId { node: status.node.clone(), epoch: u64::MAX };
            let history = Journal::restore(log, &state.history());
            assert!(history.newest().any(|record| record.kind == Kind::Moved), "{release} {node}");

            state.save_membership(&on_disk).expect("it is saved");
            state.save_last_good(&good.revision, &good.desired).expect("it is saved");
            assert!(files() == before, "{release} {node}: a downgrade must find the same bytes");
        }
    }
}

#[test]
fn later_status_branches_are_read() {
    for release in LATER {
        let (released, status) = (Released::unpack_from(release), status_of(release));
        for (path, text) in released.status_files() {
            crate::validator::assert_status_file(&path, &text);
        }
        let read = files::parse(&released.status_files(), status.node.clone(), status.at)
            .expect("the files are read");
        assert_eq!(
            (read.digest, read.members.len(), read.vips.len()),
            (status.digest, 3, status.vips.len()),
            "{release}"
        );
        let repository = released.path("vips.git");
        let history = run(&["history", "--repo", repository.to_str().expect("UTF-8")]);
        assert!(
            history.starts_with("exit: 0") && history.contains("node2"),
            "{release}: {history}"
        );
    }
}
