//! Tries what the daemon will do, as its service does it: by its user, in its sandbox and control
//! group, with its environment.
//!
//! In: the node configuration, the systemd unit. Out: [`Attempts`], or the reason why there are
//! none. Not here: judging them (`cli::doctor`).
//!
//! systemd starts this binary again with the settings of the unit (systemd-run(1)). The daemon need
//! not run. A check's command may belong to anybody and change anything, so it runs only as the
//! daemon's user. Without a unit, that is the owner of the state directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::unistd::{AccessFlags, access, geteuid};
use serde::{Deserialize, Serialize};

use super::{Refusal, Rights, Seen, Whose, rights};
use crate::host_name::node_name;
use crate::programs::checks;
use crate::segment::next_hop;
use crate::source::git;
use crate::system::child::Run;
use rendezvip_manifest::agent_file::{AgentFile, Source, StatusTarget, parse_agent};
use rendezvip_manifest::check::{Check, Probe};
use rendezvip_types::name::CheckName;

/// The hidden command that tries.
pub(crate) const COMMAND: &str = "__service";
/// The systemd unit of the daemon.
const UNIT: &str = "rendezvip.service";
/// Time limit for everything. A server that answers slowly takes most of it.
const TIMEOUT: Duration = Duration::from_secs(45);

/// Settings of a unit that belong to its daemon, by the beginning of their names. All others apply
/// to any program that it runs.
const OF_THE_DAEMON: [&str; 22] = [
    "BusName",
    "ExecCondition",
    "ExecReload",
    "ExecStart",
    "ExecStop",
    "FileDescriptorStore",
    "FinalKill",
    "GuessMainPID",
    "Kill",
    "NotifyAccess",
    "OOMPolicy",
    "PIDFile",
    "Reload",
    "RemainAfterExit",
    "Restart",
    "RuntimeMax",
    "SendSIG",
    "Sockets",
    "Standard",
    "SuccessExit",
    "Timeout",
    "Watchdog",
];

/// Settings that create a folder for the service, and where. Here they only permit to write to it.
const FOLDERS: [(&str, &str); 4] = [
    ("StateDirectory", "/var/lib"),
    ("RuntimeDirectory", "/run"),
    ("CacheDirectory", "/var/cache"),
    ("LogsDirectory", "/var/log"),
];

/// Abilities of the service, as tried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// The user of the service.
    pub user: String,
    /// The rights of the service.
    pub rights: Rights,
    /// Files that it cannot read and folders that it cannot write, each with the reason.
    pub closed: BTreeMap<PathBuf, String>,
    /// The result of each check.
    pub checks: BTreeMap<CheckName, Result<(), String>>,
    /// Checks that fail because the service lacks a right, or cannot run their command.
    pub denied: BTreeSet<CheckName>,
    /// Hooks that it cannot run, each with the reason.
    pub hooks: BTreeMap<PathBuf, String>,
    /// The git servers by their URLs: whether the node may fetch and push there.
    pub servers: Vec<(String, Result<(), Refusal>)>,
}

/// Tries everything in a child process. `text` is the node configuration.
pub fn run(text: &[u8], file: &AgentFile) -> Seen<Attempts> {
    match command(file).and_then(|mut command| ask(&mut command, text)) {
        Ok(attempts) => Seen::So(attempts),
        Err(why) => Seen::Not(why),
    }
}

/// The command that starts this binary as the service would.
fn command(file: &AgentFile) -> Result<Command, String> {
    let program =
        std::env::current_exe().map_err(|error| format!("cannot find this binary: {error}"))?;
    let unit = Command::new("systemctl").args(["cat", UNIT]).stderr(Stdio::null()).output();
    let unit = unit.map(|output| output.stdout).unwrap_or_default();
    let unit = String::from_utf8_lossy(&unit);
    // `systemctl cat` also succeeds for a masked unit, and may then print only its drop-ins.
    if !unit.lines().any(|line| line.starts_with("ExecStart=")) {
        if file.checks.values().any(|check| matches!(check.probe, Probe::Exec(_))) {
            require_owner_of(&file.state_dir)?;
        }
        let mut command = Command::new(program);
        command.arg(COMMAND);
        return Ok(command);
    }
    if !geteuid().is_root() {
        return Err("only root can run commands in the service's environment; use sudo".to_owned());
    }
    let mut command = Command::new("systemd-run");
    command.args(["--quiet", "--pipe", "--wait", "--collect"]);
    for property in properties(&unit) {
        command.arg("--property").arg(property);
    }
    command.arg(program).arg(COMMAND);
    Ok(command)
}

/// Fails unless this process has the user of a daemon that runs without the unit.
fn require_owner_of(state_dir: &Path) -> Result<(), String> {
    if fs::metadata(state_dir).is_ok_and(|it| it.uid() == geteuid().as_raw()) {
        return Ok(());
    }
    Err(format!(
        "{UNIT} is missing or masked, and checks run only as the daemon's user; run `doctor` as \
         the owner of {}, which the daemon creates at its first start",
        state_dir.display()
    ))
}

/// The settings in the text of a unit and its drop-ins that apply to any program of the service, as
/// systemd-run expects them.
fn properties(unit: &str) -> Vec<String> {
    let unit = unit.replace("\\\n", " ");
    let mut section = "";
    let mut found = Vec::<(String, String)>::new();
    for line in unit.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        if line.starts_with('[') {
            section = line;
        }
        let Some((key, value)) = line.split_once('=') else { continue };
        if section != "[Service]" {
            continue;
        }
        let (key, value) = (key.trim(), value.trim());
        let is_of_the_daemon =
            key == "Type" || OF_THE_DAEMON.iter().any(|start| key.starts_with(start));
        if is_of_the_daemon || key.ends_with("DirectoryMode") || key.ends_with("DirectoryPreserve")
        {
            continue;
        }
        if let Some((_, parent)) = FOLDERS.iter().find(|(folder, _)| *folder == key) {
            let paths = value.split_whitespace().map(|name| format!("-{parent}/{name}"));
            found.push(("ReadWritePaths".to_owned(), paths.collect::<Vec<_>>().join(" ")));
            continue;
        }
        // In a unit, later lines add capabilities. In a property, the last one counts.
        let earlier =
            found.iter_mut().find(|(earlier, _)| earlier == key && key.contains("Capabilit"));
        match earlier {
            Some((_, all)) if value.is_empty() => all.clear(),
            Some((_, all)) => *all += &format!(" {value}"),
            None => found.push((key.to_owned(), value.to_owned())),
        }
    }
    found.into_iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// Hands the node configuration to the child and reads its answer.
fn ask(command: &mut Command, text: &[u8]) -> Result<Attempts, String> {
    let output = Run { limit: TIMEOUT, input: text, ..Run::default() }
        .output(command.stdout(Stdio::piped()));
    let attempts = output.and_then(|output| {
        serde_json::from_slice(&output).map_err(|_| "it gave no answer".to_owned())
    });
    attempts.map_err(|reason| format!("the service could not be tried: {reason}"))
}

/// The child process: reads the node configuration from standard input, tries everything and prints
/// the result.
pub fn main() {
    let mut text = Vec::new();
    let read = std::io::stdin().read_to_end(&mut text);
    if let (Ok(_), Ok(file)) = (read, parse_agent(&text, "node.yaml")) {
        println!("{}", serde_json::to_string(&attempt(&file)).unwrap_or_default());
    }
}

fn attempt(file: &AgentFile) -> Attempts {
    let user = nix::unistd::User::from_uid(geteuid()).ok().flatten();
    let hooks = [&file.hooks.acquired, &file.hooks.released, &file.hooks.incident];
    let hooks = hooks
        .into_iter()
        .flatten()
        .filter_map(|hook| Some((hook.clone(), cannot_run(hook).err()?)));
    let mut results = BTreeMap::new();
    let mut denied = BTreeSet::new();
    for (name, check) in &file.checks {
        let result = checks::run_once(check, next_hop::ask);
        if result.as_ref().is_err_and(|reason| is_denied(check, reason)) {
            denied.insert(name.clone());
        }
        results.insert(name.clone(), result);
    }
    Attempts {
        user: user.map_or_else(|| geteuid().to_string(), |user| user.name),
        closed: closed(file),
        checks: results,
        denied,
        hooks: hooks.collect(),
        servers: servers(file),
        // This locks memory, so it comes last.
        rights: Rights { of: Whose::Service, ..rights(None) },
    }
}

/// Whether a check has failed for lack of a right, or because its command is out of reach.
fn is_denied(check: &Check, reason: &str) -> bool {
    const DENIALS: [&str; 3] =
        ["Permission denied", "Operation not permitted", "Read-only file system"];
    if DENIALS.iter().any(|denial| reason.contains(denial)) {
        return true;
    }
    let Probe::Exec(words) = &check.probe else { return false };
    words.first().is_some_and(|program| cannot_run(Path::new(program)).is_err())
}

/// Opens every file that the node configuration names.
fn closed(file: &AgentFile) -> BTreeMap<PathBuf, String> {
    let unreadable = super::files(file).into_iter().map(|kept| PathBuf::from(kept.path));
    let unreadable = unreadable
        .filter_map(|path| File::open(&path).err().map(|error| (path, error.to_string())));
    let mut folders = vec![&file.state_dir];
    if let Some(StatusTarget::Directory(path)) = &file.status {
        folders.push(path);
    }
    // The daemon creates a missing one.
    let unwritable = folders.into_iter().filter(|path| path.exists()).filter_map(|path| {
        let refused =
            access(path, AccessFlags::R_OK | AccessFlags::W_OK | AccessFlags::X_OK).err()?;
        Some((path.clone(), refused.desc().to_owned()))
    });
    let mut closed: BTreeMap<PathBuf, String> = unreadable.chain(unwritable).collect();
    if let Source::Directory(path) = &file.source
        && let Err(error) = fs::read_dir(path)
    {
        closed.insert(path.clone(), error.to_string());
    }
    closed
}

/// Looks whether a program, and the interpreter of a script, can be run, without running it.
fn cannot_run(program: &Path) -> Result<(), String> {
    let may_run =
        |path: &Path| access(path, AccessFlags::X_OK).map_err(|errno| errno.desc().to_owned());
    may_run(program)?;
    if program.is_dir() {
        return Err("it is a directory".to_owned());
    }
    let mut first = Vec::new();
    // A binary may be executable and not readable.
    let _ = File::open(program)
        .and_then(|file| BufReader::new(file).take(256).read_until(b'\n', &mut first));
    let first = String::from_utf8_lossy(&first).into_owned();
    match first.strip_prefix("#!").and_then(|rest| rest.split_whitespace().next()) {
        Some(interpreter) => {
            may_run(Path::new(interpreter)).map_err(|error| format!("{interpreter}: {error}"))
        }
        None => Ok(()),
    }
}

/// Asks the git servers, from a scratch folder: the daemon may be using its own.
fn servers(file: &AgentFile) -> Vec<(String, Result<(), Refusal>)> {
    // Without a temporary folder of its own, a sandboxed service can write only to its state
    // directory.
    let scratch = tempfile::tempdir().or_else(|_| tempfile::tempdir_in(&file.state_dir));
    let (Ok(me), Ok(scratch)) = (node_name(file), scratch) else { return Vec::new() };
    let answers = git::reach(file, &me, scratch.path());
    let refusal =
        |problem| Refusal::all(&crate::system::cannot_run::CannotRun::Problem(problem)).remove(0);
    answers.into_iter().map(|(url, answer)| (url, answer.map_err(refusal))).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn sandbox_comes_from_unit_and_its_drop_ins() {
        let unit = "# /lib/systemd/system/rendezvip.service\n[Unit]\nAfter=network-online.target\n[Service]\nType=notify\n\
                    ExecStart=/usr/bin/rendezvip run\nExecPaths=/usr\nUser=rendezvip\nStateDirectory=rendezvip\n\
                    StateDirectoryMode=0750\nAmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW\nWatchdogSec=10\n\
                    SystemCallFilter=@system-service \\\n  adjtimex\n# /etc/systemd/system/rendezvip.service.d/override.conf\n\
                    [Service]\nAmbientCapabilities=CAP_IPC_LOCK\nReadWritePaths=/srv\n[Install]\nWantedBy=multi-user.target\n";
        let expected = [
            "ExecPaths=/usr",
            "User=rendezvip",
            "ReadWritePaths=-/var/lib/rendezvip",
            "AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW CAP_IPC_LOCK",
            "SystemCallFilter=@system-service    adjtimex",
            "ReadWritePaths=/srv",
        ];
        assert_eq!(properties(unit), expected);
    }

    #[test]
    fn hook_needs_rights_and_interpreter() {
        let folder = tempfile::tempdir().unwrap();
        let hook = folder.path().join("hook");
        let mode = |mode| fs::set_permissions(&hook, fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(cannot_run(&hook), Err("No such file or directory".to_owned()));
        fs::write(&hook, "#!/bin/sh\n").unwrap();
        mode(0o644);
        assert_eq!(cannot_run(&hook), Err("Permission denied".to_owned()));
        mode(0o755);
        assert_eq!(cannot_run(&hook), Ok(()));
        fs::write(&hook, "#! /usr/bin/nonexistent -x\n").unwrap();
        assert_eq!(
            cannot_run(&hook),
            Err("/usr/bin/nonexistent: No such file or directory".to_owned())
        );
    }
}
