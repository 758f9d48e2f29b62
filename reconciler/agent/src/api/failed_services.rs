//! Finds the failed services of the pools that this node serves, for the status.
//!
//! Such a service runs only on the owner, so a health check cannot watch it: the check would fail on
//! every standby. No VIP moves for a failed service, because it would probably fail there too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use super::backup_scripts::UNITS;
use crate::shared::state::SharedState;
use crate::system::child::Run;
use crate::system::thread;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;

/// Interval between two searches. A service counts once two of them have found it, so a single
/// restart by systemd raises no warning.
const INTERVAL: Duration = Duration::from_secs(2);

/// A service that systemd restarts twice within this time keeps failing.
const RESTART_WINDOW: Duration = Duration::from_secs(60);

/// systemd has this long to reply.
const TIME_LIMIT: Duration = Duration::from_secs(5);

const PROPERTIES: &str =
    "--property=Id,Result,ActiveState,Job,NRestarts,ConditionTimestampMonotonic";

/// Starts a thread that keeps the note about failed services up to date.
pub(crate) fn watch(runtime_directory: &Path, shared: SharedState) {
    let pools = runtime_directory.join("pools");
    let started = thread::start("services", move || {
        let mut services = Services::default();
        let mut last = BTreeSet::new();
        let mut has_warned = false;
        loop {
            std::thread::sleep(INTERVAL);
            // The timestamps of systemd are on this clock.
            let now =
                clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default();
            services.follow(now, enabled(&pools, Path::new(UNITS)));
            match ask_systemd(&services.doubtful()) {
                Ok(reply) => services.learn(now, &reply),
                Err(error) if !std::mem::replace(&mut has_warned, true) => {
                    tracing::warn!(%error, "cannot ask systemd about the services of pools, so the status will not name a failed one; install dbus");
                }
                Err(_) => {}
            }
            let found = services.failed(now);
            shared.set_unit_note(Reason::ServiceFailed, note(found.intersection(&last)));
            last = found;
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot watch the services of pools, so the status will not name a failed one");
    }
}

/// The units of the pools that this node serves.
#[derive(Debug, Default)]
struct Services {
    units: BTreeMap<String, Service>,
    /// The time of the previous search. Zero at first, as the pools may be older than the daemon.
    searched_at: Duration,
}

#[derive(Debug, Default)]
struct Service {
    /// A time before the unit's pool arrived.
    wanted_after: Duration,
    /// The ID of the run that the last search has seen.
    invocation: Option<PathBuf>,
    is_down: bool,
    /// systemd's count of its own restarts of the unit.
    restarts: Option<u32>,
    /// The last two times at which that count has grown, the older first.
    restarted_at: [Option<Duration>; 2],
}

impl Services {
    fn follow(&mut self, now: Duration, wanted: BTreeSet<String>) {
        self.units.retain(|unit, _| wanted.contains(unit));
        for unit in wanted {
            let new = Service { wanted_after: self.searched_at, ..Service::default() };
            self.units.entry(unit).or_insert(new);
        }
        self.searched_at = now;
    }

    /// The units that are inactive, or have started since the last call. systemd keeps a link for
    /// the run of each active unit, so a healthy host starts no process.
    fn doubtful(&mut self) -> Vec<String> {
        let mut doubtful = Vec::new();
        for (unit, service) in &mut self.units {
            let invocation = fs::read_link(format!("/run/systemd/units/invocation:{unit}")).ok();
            if invocation.is_none() || invocation != service.invocation || service.is_down {
                doubtful.push(unit.clone());
            }
            service.invocation = invocation;
        }
        doubtful
    }

    /// Reads the output of `systemctl show`.
    fn learn(&mut self, now: Duration, reply: &str) {
        for block in reply.split("\n\n") {
            let values: BTreeMap<_, _> =
                block.lines().filter_map(|it| it.split_once('=')).collect();
            let value = |key| values.get(key).copied().unwrap_or_default();
            let Some(service) = self.units.get_mut(value("Id")) else { continue };
            let has_failed = !matches!(value("Result"), "" | "success" | "exec-condition");
            // systemd tests the conditions at each start. It leaves no other trace of a start that
            // a failed mount or dependency has prevented.
            let tried_at = value("ConditionTimestampMonotonic").parse().map(Duration::from_micros);
            let has_not_started = value("ActiveState") == "inactive"
                && value("Job").is_empty()
                && tried_at.is_ok_and(|at| at <= service.wanted_after);
            service.is_down = has_failed || has_not_started;
            let restarts = value("NRestarts").parse().ok();
            if service.restarts.is_some() && restarts > service.restarts {
                service.restarted_at = [service.restarted_at[1], Some(now)];
            }
            service.restarts = restarts;
        }
    }

    fn failed(&self, now: Duration) -> BTreeSet<String> {
        let has_failed = |service: &Service| {
            service.is_down || service.restarted_at[0].is_some_and(|at| now < at + RESTART_WINDOW)
        };
        self.units.iter().filter(|(_, it)| has_failed(it)).map(|(unit, _)| unit.clone()).collect()
    }
}

/// The units that are enabled for the pools with a file in the directory `pools`.
fn enabled(pools: &Path, units: &Path) -> BTreeSet<String> {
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

/// The properties of the units, with an empty line after each unit.
fn ask_systemd(units: &[String]) -> Result<String, String> {
    if units.is_empty() {
        return Ok(String::new());
    }
    let mut command = Command::new("systemctl");
    command.args(["show", PROPERTIES, "--"]).args(units).stdout(Stdio::piped());
    // systemctl would otherwise report to the daemon's socket.
    command.env_remove("NOTIFY_SOCKET");
    let output = Run { limit: TIME_LIMIT, ..Run::default() }.output(&mut command)?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

fn note<'a>(units: impl Iterator<Item = &'a String>) -> Option<Note> {
    let units = some(units, 3);
    if units.is_empty() {
        return None;
    }
    Some(Note::new(Reason::ServiceFailed, format!("{units} failed, but the VIPs stay here")))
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
        let found = enabled(&root.path().join("pools"), root.path());
        assert_eq!(Vec::from_iter(found), ["data.mount", "proxy.service"]);
    }

    /// A service whose pool has arrived after the second 10.
    fn arrived() -> Services {
        let mut services = Services { searched_at: Duration::from_secs(10), ..Services::default() };
        services.follow(Duration::from_secs(12), ["a.service".to_owned()].into());
        services
    }

    fn has_failed(services: &mut Services, second: u64, properties: &str) -> bool {
        let now = Duration::from_secs(second);
        services.learn(now, &format!("Id=a.service\n{}", properties.replace(' ', "\n")));
        !services.failed(now).is_empty()
    }

    #[test]
    fn unstarted_service_has_failed() {
        let inactive = "Result=success ActiveState=inactive ConditionTimestampMonotonic";
        for (properties, wanted) in [
            ("Result=signal ActiveState=failed".to_owned(), true),
            (format!("{inactive}=0 Job="), true),
            // It last ran when the node had the pool before.
            (format!("{inactive}=5000000 Job="), true),
            // It waits for a slow dependency.
            (format!("{inactive}=0 Job=7"), false),
            // It has finished, or its condition does not hold.
            (format!("{inactive}=11000000 Job="), false),
        ] {
            assert_eq!(has_failed(&mut arrived(), 12, &properties), wanted, "{properties}");
        }
    }

    #[test]
    fn second_restart_is_a_failure() {
        let mut services = arrived();
        let mut after = |second, restarts: u32| {
            has_failed(&mut services, second, &format!("ActiveState=active NRestarts={restarts}"))
        };
        let found = [after(12, 7), after(14, 8), after(18, 9), after(80, 9), after(200, 10)];
        assert_eq!(found, [false, false, true, false, false]);
    }
}
