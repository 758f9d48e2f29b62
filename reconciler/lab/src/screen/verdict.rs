//! Runs `rendezvip status` in the background, so that a slow node does not stop the live page.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::namespace::ROOT;
use crate::now;
use crate::testbed::Namespaces;
use rendezvip_types::time::Instant;

/// The time between two runs.
const INTERVAL: Duration = Duration::from_secs(1);

/// A run ends after this time, because its host may be frozen.
const LIMIT: Duration = Duration::from_secs(5);

/// The latest run of the command.
#[derive(Default)]
pub(crate) struct Verdict {
    running: Option<Child>,
    began: Option<Instant>,
}

impl Verdict {
    /// Returns the first line of a run that has ended, and starts the next one on `host`.
    pub(crate) fn poll(&mut self, hosts: &mut Namespaces, host: &str) -> Option<String> {
        let age = self.began.map_or(Duration::MAX, |began| now().since(began));
        let Some(running) = &mut self.running else {
            if age > INTERVAL {
                self.began = Some(now());
                self.running = start(hosts, host);
            }
            return None;
        };
        if age > LIMIT {
            let _ = running.kill();
        }
        let status = running.try_wait().ok()??;
        self.running = None;
        let output = fs::read_to_string(output_file()).ok()?;
        let verdict = output.lines().next()?;
        status.success().then(|| verdict.to_owned())
    }
}

fn start(hosts: &mut Namespaces, host: &str) -> Option<Child> {
    let machine = hosts.machine(host).ok()?;
    let mut command = machine.command(&["status"]);
    // A pipe would be too small for many VIPs.
    command.stdout(File::create(output_file()).ok()?).stderr(Stdio::null());
    machine.namespace.spawn(command).ok()
}

fn output_file() -> PathBuf {
    Path::new(ROOT).join("verdict")
}
