//! Keeps the systemd targets of pools in step with the pools that this node serves.
//!
//! In: the pools whose services should run here. Out: a file for each in `pools` below the runtime
//! directory, and a comparison for the audit. Not here: which pools these are
//! ([`super::pool_files`]), starting the targets (`packaging/follow-pools`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rendezvip_types::drift::Comparison;
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;

/// systemd has this long to follow a change.
const TIME_TO_FOLLOW: Duration = Duration::from_secs(2);

/// Services have this long to stop. By default, systemd kills them after 90 s.
const TIME_TO_STOP: Duration = Duration::from_secs(120);

/// The content of a pool's file once its services have stopped, while its backup script runs.
const RUNS_BACKUP_SCRIPT: &[u8] = b"backup\n";

/// The targets of this host.
#[derive(Debug)]
pub(crate) struct PoolTargets {
    runtime_directory: PathBuf,
    wanted: BTreeSet<PoolName>,
    /// When each pool came or left, as long as that matters.
    changed: BTreeMap<PoolName, Instant>,
}

impl PoolTargets {
    /// Removes the files of an earlier daemon.
    pub(crate) fn new(now: Instant, runtime_directory: &Path) -> Self {
        let runtime_directory = runtime_directory.to_owned();
        let mut targets =
            Self { runtime_directory, wanted: BTreeSet::new(), changed: BTreeMap::new() };
        targets
            .changed
            .extend(pools_in(&targets.running()).into_iter().flatten().map(|pool| (pool, now)));
        targets.write();
        targets
    }

    /// The directory in which systemd keeps a file for each pool whose services may run. The file
    /// is empty until the target stops.
    pub(crate) fn running(&self) -> PathBuf {
        self.runtime_directory.with_file_name("rendezvip-pools")
    }

    /// Sets the pools whose targets should be active.
    pub(crate) fn want(&mut self, now: Instant, pools: BTreeSet<PoolName>) {
        if pools != self.wanted {
            self.changed
                .extend(pools.symmetric_difference(&self.wanted).map(|pool| (pool.clone(), now)));
            self.wanted = pools;
            self.write();
        }
    }

    /// Compares the files and the targets with the pools, and tells systemd again if they differ.
    pub(crate) fn audit(&mut self, now: Instant) -> Comparison {
        self.changed.retain(|_, at| now < *at + TIME_TO_STOP);
        self.compare_targets(now).and_then(|()| self.compare_files()).inspect_err(|_| self.write())
    }

    fn compare_files(&self) -> Comparison {
        let directory = self.runtime_directory.join("pools");
        let listed = pools_in(&directory).unwrap_or_default();
        if listed == self.wanted {
            return Ok(());
        }
        let differing = some(listed.symmetric_difference(&self.wanted), 3);
        Err(format!("the files in {} are wrong for {differing}", directory.display()))
    }

    fn compare_targets(&self, now: Instant) -> Comparison {
        // A host without the units of the package has no targets.
        let Ok(running) = pools_in(&self.running()) else { return Ok(()) };
        let pools = running.union(&self.wanted);
        let differences =
            pools.filter_map(|pool| self.difference(pool, running.contains(pool), now));
        let differences = some(differences, 3);
        if differences.is_empty() { Ok(()) } else { Err(differences) }
    }

    /// Describes a target that has not followed its pool in time.
    fn difference(&self, pool: &PoolName, is_running: bool, now: Instant) -> Option<String> {
        let state = fs::read(self.running().join(pool.as_str())).unwrap_or_default();
        let is_stopping = !state.is_empty();
        let is_wanted = self.wanted.contains(pool);
        if is_wanted && is_running && !is_stopping {
            return None;
        }
        // The backup script has its own time limit.
        if !is_wanted && state == RUNS_BACKUP_SCRIPT {
            return None;
        }
        let (state, patience) = if is_wanted {
            ("is inactive, although this node has the pool", TIME_TO_FOLLOW)
        } else if is_stopping {
            ("has services that do not stop", TIME_TO_STOP)
        } else {
            ("is active, although the pool has left this node", TIME_TO_FOLLOW)
        };
        let is_late = self.changed.get(pool).is_none_or(|at| now >= *at + patience);
        is_late.then(|| format!("rendezvip-pool@{pool}.target {state}"))
    }

    fn write(&self) {
        if let Err(error) = self.try_write() {
            let directory = self.runtime_directory.display();
            tracing::warn!(%directory, %error, "cannot list the pools of this node for systemd; their targets do not follow");
        }
    }

    fn try_write(&self) -> io::Result<()> {
        let directory = self.runtime_directory.join("pools");
        fs::create_dir_all(&directory)?;
        let listed = pools_in(&directory)?;
        for pool in listed.difference(&self.wanted) {
            fs::remove_file(directory.join(pool.as_str()))?;
        }
        for pool in self.wanted.difference(&listed) {
            File::create(directory.join(pool.as_str()))?;
        }
        // `rendezvip-pools.path` runs the script for as long as this file exists, so it misses no
        // change.
        File::create(self.runtime_directory.join("pools-changed")).map(drop)
    }
}

fn pools_in(directory: &Path) -> io::Result<BTreeSet<PoolName>> {
    Ok(fs::read_dir(directory)?
        .flatten()
        .filter_map(|file| file.file_name().to_str()?.parse().ok())
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> BTreeSet<PoolName> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    #[test]
    fn files_name_the_pools_of_this_node() {
        let run = tempfile::tempdir().unwrap();
        let listed = || pools_in(&run.path().join("pools")).unwrap();
        let mut targets = PoolTargets::new(at(0), run.path());
        for pools in [names(&["db", "web.lan"]), names(&["mail", "web.lan"])] {
            targets.want(at(0), pools.clone());
            assert_eq!(listed(), pools);
        }
        fs::remove_dir_all(run.path().join("pools")).unwrap();
        assert!(targets.audit(at(5)).unwrap_err().ends_with("are wrong for mail, web.lan"));
        assert_eq!(listed(), names(&["mail", "web.lan"]));

        PoolTargets::new(at(0), run.path());
        assert_eq!(listed(), names(&[]));
    }

    #[test]
    fn lasting_difference_asks_systemd_again() {
        let run = tempfile::tempdir().unwrap();
        let is_asked = || fs::remove_file(run.path().join("rendezvip/pools-changed")).is_ok();
        let mut targets = PoolTargets::new(at(0), &run.path().join("rendezvip"));
        targets.want(at(0), names(&["db"]));
        assert!(is_asked());
        assert_eq!(targets.audit(at(5)), Ok(()), "this host has no targets");

        fs::create_dir(targets.running()).unwrap();
        assert_eq!(
            (targets.audit(at(1)), is_asked()),
            (Ok(()), false),
            "the target may be starting"
        );
        assert!(
            targets.audit(at(5)).unwrap_err().starts_with("rendezvip-pool@db.target is inactive")
                && is_asked()
        );

        let state = targets.running().join("db");
        fs::write(&state, "").unwrap();
        assert_eq!(targets.audit(at(10)), Ok(()));

        targets.want(at(20), names(&[]));
        assert!(targets.audit(at(25)).unwrap_err().contains("is active"));
        fs::write(&state, "stopping").unwrap();
        assert_eq!(targets.audit(at(110)), Ok(()));
        assert!(targets.audit(at(140)).unwrap_err().contains("do not stop"));
        fs::write(&state, "backup\n").unwrap();
        assert_eq!(targets.audit(at(150)), Ok(()));
    }
}
