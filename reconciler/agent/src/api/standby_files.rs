//! Tells systemd whether this host is a healthy standby of each pool. From that,
//! `packaging/follow-pools` decides when a pool's backup script runs.
//!
//! The directory `standby` has an empty file `POOL.STATE` for each pool, so that root never reads
//! anything that the daemon has written.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rendezvip_core::engine::report::Report;
use rendezvip_core::manifest::desired::IfAllFail;

/// The files, as last written.
#[derive(Debug)]
pub struct StandbyFiles {
    directory: PathBuf,
    names: BTreeSet<String>,
}

impl StandbyFiles {
    /// Removes the files of an earlier daemon.
    pub fn new(runtime_directory: &Path) -> Self {
        let directory = runtime_directory.join("standby");
        let _ = fs::remove_dir_all(&directory);
        Self { directory, names: BTreeSet::new() }
    }

    /// Makes the files agree with the report. After an error, the next call tries again.
    pub fn update(&mut self, report: &Report) {
        let Some(names) = file_names(report, &self.names) else { return };
        if names == self.names {
            return;
        }
        match self.write(&names) {
            Ok(()) => self.names = names,
            Err(error) => {
                let directory = self.directory.display();
                tracing::warn!(%directory, %error, "cannot list the health of pools for systemd; backup scripts do not run");
            }
        }
    }

    fn write(&self, names: &BTreeSet<String>) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        for name in self.names.difference(names) {
            let _ = fs::remove_file(self.directory.join(name));
        }
        for name in names.difference(&self.names) {
            File::create(self.directory.join(name))?;
        }
        File::create(self.directory.with_file_name("pools-changed")).map(drop)
    }
}

fn file_names(report: &Report, before: &BTreeSet<String>) -> Option<BTreeSet<String>> {
    let me = report.nodes.get(&report.node)?;
    let record = me.record.as_ref()?;
    let eligibility = me.latest_eligibility.as_ref()?;
    let mut names = BTreeSet::new();
    for (name, pool) in &report.newest.as_ref()?.desired.pools {
        // With `takeOver`, a check may pass only on the primary, and a failure is no fault.
        let has_fault =
            pool.if_all_fail != IfAllFail::TakeOver && eligibility.failing_checks(pool) > 0;
        let state = if record.occupied.contains(name) {
            "occupied"
        } else if !has_fault {
            "ready"
        } else if ["ready", "faulty"].iter().any(|it| before.contains(&format!("{name}.{it}"))) {
            "faulty"
        } else {
            // After a start of the daemon, a check fails until its first result.
            continue;
        };
        names.insert(format!("{name}.{state}"));
    }
    Some(names)
}
