//! Facts about this host, and the system's commands.

use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use nix::sys::stat::{Mode, umask};
use nix::unistd::{User, geteuid};

use crate::workstation::init::creation::unwritable;
use rendezvip_agent::disk::draft::Draft;
use rendezvip_agent::system::foreign_text;
use rendezvip_types::failure::Failure;

pub(super) const CONFIG: &str = "/etc/rendezvip";
pub(super) const SOURCE: &str = "/etc/rendezvip/manifests";
pub(super) const KEY: &str = "/etc/rendezvip/gossip.key";
pub(super) const STATE: &str = "/var/lib/rendezvip";
pub(super) const SERVICE: &str = "rendezvip.service";
/// The directory for the administrator's systemd units.
pub(super) const UNITS: &str = "/etc/systemd/system";

/// The error for a host that `init` cannot set up.
pub(super) fn failure(message: impl Into<String>, help: &str) -> Failure {
    Failure::new("RV0683", message.into(), help)
}

/// Fails without root. Sets the umask, because the daemon's user must read the new files.
pub(super) fn act_as_root() -> Result<(), Failure> {
    if !geteuid().is_root() {
        return Err(failure("only root can manage this host's node", "run the command with sudo"));
    }
    umask(Mode::from_bits_truncate(0o022));
    Ok(())
}

pub(super) fn require_systemd(help: &str) -> Result<(), Failure> {
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(failure("this host does not run systemd", help));
    }
    Ok(())
}

/// The operator who called sudo.
pub(super) struct SudoUser {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
}

/// Reads the variables of sudo(8), because a static binary finds no user of a directory service.
pub(super) fn sudo_user() -> Option<SudoUser> {
    let variable = |name| std::env::var(name).ok();
    let user = SudoUser {
        name: variable("SUDO_USER")?,
        uid: variable("SUDO_UID")?.parse().ok()?,
        gid: variable("SUDO_GID")?.parse().ok()?,
    };
    (geteuid().is_root() && user.uid != 0).then_some(user)
}

/// The start of a printed command that needs root.
pub(super) fn sudo() -> &'static str {
    if sudo_user().is_some() { "sudo " } else { "" }
}

/// The command's stdout, or the reason why it failed.
pub(super) fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let printed = foreign_text::filtered(&output.stderr, &[]);
    let lines: Vec<&str> = printed.lines().map(str::trim).take_while(|it| !it.is_empty()).collect();
    let why = foreign_text::server_message(&printed).unwrap_or_else(|| lines.join(" "));
    Err(format!("{program} failed: {why}"))
}

pub(super) fn systemctl(arguments: &[&str]) -> Result<String, Failure> {
    output(Command::new("systemctl").args(arguments))
        .map_err(|why| failure(why, "see `rendezvip doctor` and `journalctl -eu rendezvip`"))
}

/// The daemon's user. Creates it unless the package has.
pub(super) fn daemon_user() -> Result<User, Failure> {
    const NAME: &str = "rendezvip";
    const HELP: &str = "create it with `useradd --system --user-group rendezvip`";
    if let Ok(Some(user)) = User::from_name(NAME) {
        return Ok(user);
    }
    let line = include_str!("../../../../../../packaging/rendezvip.sysusers").trim_end();
    output(Command::new("systemd-sysusers").args(["--inline", line]))
        .map_err(|why| failure(format!("cannot create the daemon's user: {why}"), HELP))?;
    User::from_name(NAME).ok().flatten().ok_or_else(|| failure("the daemon has no user", HELP))
}

/// Replaces the content of a file in one step, and keeps its owner and mode.
pub(super) fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let old = fs::metadata(path).map_err(|error| unwritable(path, &error))?;
    put(
        path,
        text.as_bytes(),
        Access { mode: old.mode(), owner: Some(old.uid()), group: Some(old.gid()) },
    )
}

/// Deletes a file or a link, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            let message = format!("cannot delete {}: {error}", path.display());
            Err(failure(message, "delete it, and run the command again"))
        }
        _ => Ok(()),
    }
}

/// The permissions of a new file. `None` leaves the ID of this process.
#[derive(Clone, Copy)]
pub(super) struct Access {
    pub mode: u32,
    pub owner: Option<u32>,
    pub group: Option<u32>,
}

/// Writes a file that appears complete and with its owner, or not at all.
pub(super) fn put(path: &Path, content: &[u8], access: Access) -> Result<(), Failure> {
    let written = Draft::new(path, access.mode, content).and_then(|draft| {
        fchown(draft.file(), access.owner, access.group)?;
        draft.commit_durably()
    });
    written.map_err(|error| unwritable(path, &error))
}
