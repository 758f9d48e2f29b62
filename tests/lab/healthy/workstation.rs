//! The operator's clone of a set-up's repository, and the commands that run there.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use rendezvip_agent::source::directory;
use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_lab::repository::Repository;
use rendezvip_manifest::desired::Desired;
use serde::Deserialize as _;
use serde_yaml::Value;

use crate::set_ups::SetUp;

/// The top of this source tree.
pub(crate) const TOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Many daemons share the machine, and no stall may cost one its lease.
const HEARTBEAT: &str = "500ms";

pub(crate) struct Workstation {
    pub repository: Repository,
    set_up: &'static str,
    directory: &'static str,
}

impl Workstation {
    /// Creates the set-up's repository, and pushes its first commit.
    pub(crate) fn new(set_up: &SetUp) -> Self {
        let repository = Repository::new(Path::new(ROOT)).unwrap();
        let workstation = Self { repository, set_up: set_up.name, directory: set_up.directory };
        fs::create_dir(home()).unwrap();
        workstation.run("git config --global user.name Operator");
        workstation.run("git config --global user.email operator@lab.example");
        workstation.run(set_up.create);
        workstation.slow_heartbeats_down();
        workstation.run("git add .; git commit -qm 'Create the cluster'; git push -qu origin main");
        workstation
    }

    /// `source` of the node configurations.
    pub(crate) fn source(&self) -> String {
        let git = serde_json::json!({"url": self.repository.bare(), "path": self.directory});
        serde_json::json!({"git": git}).to_string()
    }

    /// The cluster that the clone declares now.
    pub(crate) fn desired(&self) -> Desired {
        let loaded = directory::read(&self.cluster_directory()).load();
        loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics))
    }

    /// Runs shell commands that must succeed, and returns their output.
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        self.attempt(script).unwrap_or_else(|failure| panic!("{failure}"))
    }

    /// Runs shell commands at the top of the clone. `$DIR` is the cluster's directory.
    pub(crate) fn attempt(&self, script: &str) -> Result<String, String> {
        let binaries = Path::new(BINARY).parent().unwrap().display();
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.repository.clone_dir())
            .env("PATH", format!("{binaries}:{}", std::env::var("PATH").unwrap()))
            .env("HOME", home())
            .env("TOP", TOP)
            .env("ORIGIN", Path::new(TOP).join(self.set_up))
            .env("DIR", self.directory)
            .stdin(Stdio::null())
            .output()
            .unwrap();
        outcome(script, &output)
    }

    fn cluster_directory(&self) -> PathBuf {
        self.repository.clone_dir().join(self.directory).components().collect()
    }

    /// Rewrites the file with the Cluster. This is the judge's only change to the manifests.
    fn slow_heartbeats_down(&self) {
        let directory = self.cluster_directory();
        let files = directory::read(&directory).files;
        let has_cluster = |text| String::from_utf8_lossy(text).contains("\nkind: Cluster\n");
        let file = files.iter().find(|file| has_cluster(&file.text)).unwrap();
        let mut text = String::new();
        for document in serde_yaml::Deserializer::from_slice(&file.text) {
            let mut document = Value::deserialize(document).unwrap();
            if document["kind"] == "Cluster" {
                let failover = &mut document["spec"]["failover"];
                failover["heartbeat"] = HEARTBEAT.into();
                failover.as_mapping_mut().unwrap().remove("profile");
            }
            text += &format!("---\n{}", serde_yaml::to_string(&document).unwrap());
        }
        fs::write(directory.join(&file.path), text).unwrap();
    }
}

/// The operator's home directory.
pub(crate) fn home() -> PathBuf {
    Path::new(ROOT).join("home")
}

/// The standard output of a command that succeeded, or else a description of its failure.
pub(crate) fn outcome(command: &str, output: &Output) -> Result<String, String> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(format!("`{}` fails:\n{}", command.trim(), text(output)))
}

/// Standard output, followed by standard error.
pub(crate) fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}
