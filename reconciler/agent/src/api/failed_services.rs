//! Finds the failed services of the pools that this node serves, for the status.
//!
//! Such a service runs only on the owner, so a health check cannot watch it: the check would fail on
//! every standby. No VIP moves for a failed service, because it would probably fail there too.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::backup_scripts::UNITS;
use crate::shared::state::SharedState;
use crate::system::child::Run;
use crate::system::thread;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;

/// Interval between two searches. A service counts once two of them have found it, so a single
/// restart by systemd raises no warning.
const INTERVAL: Duration = Duration::from_secs(2);

/// systemd has this long to reply.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Starts a thread that keeps the note about failed services up to date.
pub fn watch(runtime_directory: &Path, shared: SharedState) {
    let pools = runtime_directory.join("pools");
    let started = thread::start("services", move || {
        let mut last = BTreeSet::new();
        let mut has_warned = false;
        loop {
            std::thread::sleep(INTERVAL);
            let mut units = services(&pools, Path::new(UNITS));
            units.retain(|unit| !is_surely_active(unit));
            let found = failed_among(&units).unwrap_or_else(|error| {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%error, "cannot ask systemd about the services of pools, so the status will not name a failed one; install dbus");
                }
                BTreeSet::new()
            });
            shared.set_unit_note(Reason::service_failed(), note(found.intersection(&last)));
            last = found;
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot watch the services of pools, so the status will not name a failed one");
    }
}

/// The units that are enabled for the pools with a file in the directory `pools`.
fn services(pools: &Path, units: &Path) -> BTreeSet<String> {
    let mut services = BTreeSet::new();
    for pool in names_in(pools.to_owned()) {
        for relation in ["wants", "requires"] {
            services
                .extend(names_in(units.join(format!("rendezvip-pool@{pool}.target.{relation}"))));
        }
    }
    services
}

fn names_in(directory: PathBuf) -> impl Iterator<Item = String> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter_map(|file| file.file_name().into_string().ok())
}

/// systemd keeps a link for each active unit, so a healthy host starts no process.
fn is_surely_active(unit: &str) -> bool {
    Path::new("/run/systemd/units").join(format!("invocation:{unit}")).is_symlink()
}

/// The units that have failed, or wait for a restart after a failure.
fn failed_among(units: &BTreeSet<String>) -> Result<BTreeSet<String>, String> {
    if units.is_empty() {
        return Ok(BTreeSet::new());
    }
    let mut command = Command::new("systemctl");
    command.args(["show", "--property=Id,Result", "--"]).args(units).stdout(Stdio::piped());
    // systemctl would otherwise report to the daemon's socket.
    command.env_remove("NOTIFY_SOCKET");
    let output = Run { limit: TIME_LIMIT, ..Run::default() }.output(&mut command)?;
    Ok(String::from_utf8_lossy(&output).split("\n\n").filter_map(failed_unit).collect())
}

/// The name in the properties of a unit, if its last run has failed.
fn failed_unit(properties: &str) -> Option<String> {
    let value = |key| properties.lines().find_map(|line| line.strip_prefix(key));
    if matches!(value("Result=")?, "success" | "exec-condition") {
        return None;
    }
    value("Id=").map(str::to_owned)
}

fn note<'a>(units: impl Iterator<Item = &'a String>) -> Option<Note> {
    let units = some(units, 3);
    if units.is_empty() {
        return None;
    }
    Some(Note::new(Reason::service_failed(), format!("{units} failed, but the VIPs stay here")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_served_pools_count() {
        let root = tempfile::tempdir().unwrap();
        for file in [
            "pools/web",
            "rendezvip-pool@web.target.wants/proxy.service",
            "rendezvip-pool@web.target.requires/data.mount",
            "rendezvip-pool@db.target.wants/db.service",
        ] {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), "").unwrap();
        }
        let found = services(&root.path().join("pools"), root.path());
        assert_eq!(Vec::from_iter(found), ["data.mount", "proxy.service"]);
    }

    #[test]
    fn finished_service_has_not_failed() {
        assert_eq!(failed_unit("Result=success\nId=a.service"), None);
        assert_eq!(failed_unit("Id=a.target"), None);
        assert_eq!(failed_unit("Result=signal\nId=a.service\n").as_deref(), Some("a.service"));
    }
}
