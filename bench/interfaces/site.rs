//! A cluster of one shape with its operator's clone, and the waits for its rest.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use rendezvip_lab::namespace::{BINARY, ROOT, failure};
use rendezvip_lab::repository::STATUS;
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_status::snapshot::{Snapshot, VipState};

use crate::lab::step;
use crate::meter::{self, Cost, Outcome, Target};
use crate::shape::Shape;

/// Time limit of each wait for the cluster.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

/// A cluster of one shape.
pub(crate) struct Site {
    pub shape: Shape,
    pub cluster: Cluster,
}

/// Runs git in a repository, and returns its output.
pub(crate) fn git(repository: &Path, arguments: &[&str]) -> io::Result<String> {
    let output = Command::new("git").arg("-C").arg(repository).args(arguments).output()?;
    if !output.status.success() {
        return Err(failure(&output));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}

fn is_served(status: &Snapshot) -> bool {
    !status.vips.is_empty() && status.vips.iter().all(|vip| vip.state == VipState::Held)
}

impl Site {
    /// Commits the manifests. No daemon runs yet.
    pub(crate) fn new(shape: Shape) -> Result<Self, LabError> {
        let cluster = Cluster::new(shape.nodes(), Layout::default())?;
        let files = [cluster.base_manifests(), shape.manifests()].concat();
        let files: Vec<(&str, &str)> =
            files.iter().map(|(path, text)| (&**path, &**text)).collect();
        cluster.repository.push("Declare the cluster", &files)?;
        cluster.repository.push("Add a README", &[("README.md", "The VIPs.\n")])?;
        for (name, text) in shape.predecessors() {
            step("write a file to import", fs::write(Path::new(ROOT).join(name), text))?;
        }
        Ok(Self { shape, cluster })
    }

    /// The node that commands ask.
    pub(crate) fn node(&self) -> &'static str {
        self.shape.nodes()[0]
    }

    fn daemons(&self) -> Vec<u32> {
        self.shape.nodes().iter().filter_map(|name| self.cluster.process(name)).collect()
    }

    /// Starts all daemons, and measures them until each VIP is served.
    pub(crate) fn start(&mut self) -> Outcome {
        let start = now();
        for name in self.shape.nodes() {
            self.cluster.start(name).map_err(io::Error::other)?;
        }
        self.wait_for("all VIPs are served", is_served)?;
        let daemons = self.daemons();
        let peak_kib = meter::memory(daemons[0], "VmHWM:");
        Ok(Cost {
            time: now().since(start),
            cpu: meter::cpu_time(&daemons)?,
            peak_kib,
            yardstick: meter::yardstick()?,
        })
    }

    pub(crate) fn stop(&mut self) -> Result<(), LabError> {
        for name in self.shape.nodes() {
            step("stop a daemon", self.cluster.stop_daemon(name))?;
        }
        Ok(())
    }

    fn wait_for(&self, what: &str, condition: impl Fn(&Snapshot) -> bool) -> io::Result<()> {
        match self.cluster.wait_status(self.node(), PATIENCE, condition) {
            Some(_) => Ok(()),
            None => {
                let log = self.cluster.log_tail(self.node());
                Err(io::Error::other(format!("timed out until {what}\n{log}")))
            }
        }
    }

    /// Waits until the VIPs are on their planned owners, the daemons are idle, and the clone has
    /// a status that says so.
    pub(crate) fn wait_for_rest(&self) -> Result<(), LabError> {
        let is_planned = |status: &Snapshot| {
            is_served(status) && status.vips.iter().all(|it| it.planned == it.actual)
        };
        step("wait for the owners", self.wait_for("VIPs are as planned", is_planned))?;
        let start = now();
        let mut progress = None;
        loop {
            thread::sleep(Duration::from_secs(2));
            let events = step("count the events", self.count_events())?;
            let former = progress.replace((self.cluster.repository.tip(STATUS), events));
            let reported = self.check_branch();
            if progress == former && reported.is_ok() && !self.runs_git() {
                return Ok(());
            }
            if now().since(start) > PATIENCE * 3 {
                let reported = reported.and(Err(io::Error::other("the nodes stay busy")));
                return step("wait for the status branch", reported);
            }
        }
    }

    /// The number of events in the node's history. It changes while the nodes exchange records.
    fn count_events(&self) -> io::Result<Option<u64>> {
        let json =
            self.cluster.tell(self.node(), &["history", "--limit", "0", "--format", "json"])?;
        Ok(serde_json::from_str::<serde_json::Value>(&json)?["omitted"].as_u64())
    }

    /// Whether a daemon has another child than its cleanup helper.
    fn runs_git(&self) -> bool {
        self.daemons().into_iter().any(|daemon| crate::processes::family(daemon).len() > 2)
    }

    /// Fails if the status branch shows a difference from the newest manifests.
    fn check_branch(&self) -> io::Result<()> {
        let clone = self.cluster.repository.clone_dir();
        git(clone, &["fetch", "--quiet", "origin"])?;
        for arguments in [&["wait", "--timeout", "1s"][..], &["diff", "--strict"]] {
            let output = Command::new(BINARY).args(arguments).arg("--repo").arg(clone).output()?;
            if !output.status.success() {
                let text = [output.stderr, output.stdout].concat();
                return Err(io::Error::other(format!("{:.2000}", String::from_utf8_lossy(&text))));
            }
        }
        Ok(())
    }

    /// The asked node. Only its own CPU time counts.
    pub(crate) fn target(&self) -> io::Result<Target<'_>> {
        self.target_with(&self.daemons()[..1])
    }

    /// The asked node. The CPU time of all nodes counts.
    pub(crate) fn whole_target(&self) -> io::Result<Target<'_>> {
        self.target_with(&self.daemons())
    }

    fn target_with(&self, daemons: &[u32]) -> io::Result<Target<'_>> {
        let host = self.cluster.segment.node(self.node()).host();
        let config = self.cluster.config(self.node());
        Target::new(BINARY, Some(host), &config, daemons, self.cluster.repository.clone_dir())
    }
}
