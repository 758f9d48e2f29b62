//! Hooks: runs the programs of the node configuration when VIPs start or stop on this host.
//!
//! In: VIPs from the address worker. Out: programs with these VIPs as arguments, one program after
//! the other. Not here: starting and stopping VIPs (`addresses::worker`), which never waits for a
//! hook.
//!
//! A program learns only the latest state of a VIP: if a VIP starts and stops while another program
//! runs, no hook runs for it. After a crash of the daemon, `released` runs at its next start.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use super::acquired_file::AcquiredFile;
use crate::system::child::Run;
use crate::system::clock;
use crate::system::thread;
use rendezvip_manifest::agent_file::Hooks as Programs;
use rendezvip_types::vip::Vip;

/// Changes within this time go to one run of a program.
const BATCH_TIME: Duration = Duration::from_millis(50);
/// Maximum number of VIPs in one run, because the length of arguments is limited (execve(2)).
const MAX_ARGUMENTS: usize = 1_000;
/// Maximum length of the input of an incident hook. The caller shortens the incident to fit.
pub(crate) const MAX_INPUT: usize = 64 * 1024;
/// A program is killed after this time.
const RUN_TIMEOUT: Duration = Duration::from_secs(30);

/// VIPs that changed together.
struct Change {
    /// Whether the VIPs now run on this host.
    acquired: bool,
    vips: Vec<Vip>,
}

/// A program in one list of the node configuration's `hooks`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hook {
    /// `acquired` or `released`.
    pub event: &'static str,
    /// The path of the program.
    pub program: PathBuf,
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the `{}` hook {}", self.event, self.program.display())
    }
}

/// The result of one run of a hook. The program's output may contain secrets, so it stays on this
/// host.
#[derive(Debug, Clone)]
pub struct HookRun {
    /// The hook.
    pub hook: Hook,
    /// The program's arguments.
    pub vips: Vec<Vip>,
    /// Whether the program exited with 0 in time.
    pub succeeded: bool,
}

/// A handle to the thread that runs the programs.
#[derive(Debug, Clone)]
pub struct Hooks(Option<Sender<Change>>);

impl Hooks {
    /// Starts the thread if there is a program to run. It ends after the last clone of the handle
    /// is dropped; the receiver is disconnected then. `report` gets the result of each run.
    pub fn start(
        programs: Programs,
        state_dir: &Path,
        report: impl Fn(HookRun) + Send + 'static,
    ) -> io::Result<(Self, Receiver<()>)> {
        let (running, ended) = channel();
        if programs.acquired.is_empty() && programs.released.is_empty() {
            return Ok((Self(None), ended));
        }
        let (changes, inbox) = channel();
        let (file, left) = AcquiredFile::open(state_dir)?;
        thread::start("hooks", move || {
            if !left.is_empty() {
                run_each("released", &programs.released, &left, &report);
                file.save(&BTreeSet::new());
            }
            run_all(&programs, &inbox, &file, &report);
            drop(file);
            drop(running);
        })?;
        Ok((Self(Some(changes)), ended))
    }

    /// Reports VIPs that now run on this host.
    pub(crate) fn acquired(&self, vips: Vec<Vip>) {
        self.send(Change { acquired: true, vips });
    }

    /// Reports VIPs that this host has released.
    pub(crate) fn released(&self, vips: Vec<Vip>) {
        self.send(Change { acquired: false, vips });
    }

    fn send(&self, change: Change) {
        if let Some(changes) = &self.0 {
            let _ = changes.send(change);
        }
    }
}

fn run_all(
    programs: &Programs,
    inbox: &Receiver<Change>,
    file: &AcquiredFile,
    report: &dyn Fn(HookRun),
) {
    // The VIPs on this host, as the programs know them.
    let mut reported = BTreeSet::new();
    while let Some(changed) = next_batch(inbox) {
        let mut acquired = BTreeSet::new();
        let mut released = BTreeSet::new();
        for (vip, is_here) in changed {
            if is_here && reported.insert(vip) {
                acquired.insert(vip);
            } else if !is_here && reported.remove(&vip) {
                released.insert(vip);
            }
        }
        run_each("released", &programs.released, &released, report);
        // In this order, a crash during either hook leads to `released`.
        file.save(&reported);
        run_each("acquired", &programs.acquired, &acquired, report);
    }
}

/// Waits for a change, and adds those that follow within [`BATCH_TIME`] or are already queued.
/// Returns whether each VIP now runs on this host, or `None` once all handles are dropped.
fn next_batch(inbox: &Receiver<Change>) -> Option<BTreeMap<Vip, bool>> {
    let mut change = inbox.recv().ok()?;
    let until = clock::now() + BATCH_TIME;
    let mut changed = BTreeMap::new();
    loop {
        changed.extend(change.vips.into_iter().map(|vip| (vip, change.acquired)));
        match inbox.recv_timeout(until.since(clock::now())) {
            Ok(next) => change = next,
            Err(_) => return Some(changed),
        }
    }
}

/// Runs each program for these VIPs, if there are any.
fn run_each(
    event: &'static str,
    programs: &[PathBuf],
    vips: &BTreeSet<Vip>,
    report: &dyn Fn(HookRun),
) {
    let vips: Vec<Vip> = vips.iter().copied().collect();
    for chunk in vips.chunks(MAX_ARGUMENTS) {
        let arguments: Vec<String> = chunk.iter().map(Vip::to_string).collect();
        for program in programs {
            let succeeded = run(program, &arguments, None);
            let hook = Hook { event, program: program.clone() };
            report(HookRun { hook, vips: chunk.to_vec(), succeeded });
        }
    }
}

/// Runs a program with these arguments, and with `input` on its standard input. False if it failed.
pub(crate) fn run(program: &Path, arguments: &[String], input: Option<&str>) -> bool {
    let result = run_within(program, arguments, input, RUN_TIMEOUT);
    if let Err(reason) = &result {
        let arguments = arguments.join(" ");
        tracing::warn!(program = %program.display(), arguments, %reason, "a hook failed; this node does not retry the call");
    }
    result.is_ok()
}

fn run_within(
    program: &Path,
    arguments: &[String],
    input: Option<&str>,
    limit: Duration,
) -> Result<(), String> {
    let run = Run {
        limit,
        input: input.unwrap_or_default().as_bytes(),
        spares_background: true,
        ..Run::default()
    };
    run.output(Command::new(program).args(arguments).stdout(Stdio::null())).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::RecvTimeoutError;

    fn vips(texts: &[&str]) -> Vec<Vip> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    /// A program that writes its name and arguments to `log`, and then waits for the file `go`.
    fn program(folder: &Path, name: &str) -> PathBuf {
        let path = folder.join(name);
        let commands = format!("echo {name} \"$@\" >> log\nuntil [ -e go ]; do sleep 0.01; done");
        crate::executable::write(&path, format!("#!/bin/sh\ncd \"${{0%/*}}\"\n{commands}\n"));
        path
    }

    #[test]
    fn programs_get_each_change_once() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let programs = Programs {
            acquired: vec![PathBuf::from("/nonexistent/hook"), program(folder.path(), "acquired")],
            released: vec![program(folder.path(), "released")],
            incident: Vec::new(),
        };
        // The state file `acquired` would replace the program of that name.
        let state_dir = tempfile::tempdir().unwrap();
        let (hooks, ended) = Hooks::start(programs, state_dir.path(), drop).unwrap();
        hooks.acquired(vips(&["10.99.0.101", "10.99.0.100", "fd99::1"]));
        let deadline = clock::now() + RUN_TIMEOUT;
        while !log.exists() {
            assert!(clock::now() < deadline, "the hook has not run");
            std::thread::sleep(Duration::from_millis(10));
        }
        // While the program waits, changes are collected, and changes that cancel out are dropped.
        hooks.released(vips(&["10.99.0.100"]));
        hooks.acquired(vips(&["10.99.0.105"]));
        hooks.released(vips(&["10.99.0.105"]));
        hooks.acquired(vips(&["10.99.0.101"]));
        drop(hooks);
        std::fs::write(folder.path().join("go"), "").unwrap();
        assert_eq!(ended.recv_timeout(RUN_TIMEOUT), Err(RecvTimeoutError::Disconnected));
        assert_eq!(
            std::fs::read_to_string(log).unwrap(),
            "acquired 10.99.0.100 10.99.0.101 fd99::1\nreleased 10.99.0.100\n"
        );
    }

    #[test]
    fn hanging_hook_is_killed() {
        let result = run_within(
            Path::new("/bin/sleep"),
            &["60".to_owned()],
            None,
            Duration::from_millis(100),
        );
        assert_eq!(result, Err("/bin/sleep did not end within 100 ms".to_owned()));
    }

    #[test]
    fn failed_hook_keeps_its_message() {
        let arguments = ["-c".to_owned(), "echo cannot promote the replica >&2; exit 3".to_owned()];
        let result = run_within(Path::new("/bin/sh"), &arguments, None, RUN_TIMEOUT);
        assert_eq!(result, Err("/bin/sh exited with 3: cannot promote the replica".to_owned()));
    }
}
