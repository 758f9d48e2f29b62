//! Passes the engine's orders for backup scripts to systemd, and returns their results. The daemon
//! cannot run these scripts itself, because they need root.
//!
//! | file | writer | meaning |
//! | --- | --- | --- |
//! | `rendezvip/backups/POOL.NUMBER` | the daemon | Run the script, and stop it if this file goes. |
//! | `rendezvip-pools/.backup-POOL.NUMBER` | `packaging/follow-pools` | The run has begun. The file is empty until the run ends. |
//! | `rendezvip-pools/.failed-POOL` | the same | The last run has failed. |
//!
//! The daemon's files are empty, so that root never reads anything that the daemon has written.
//!
//! Most scripts only log, send a mail or restart a service, and keepalived ignores their exit codes.
//! So the engine learns of a failure only if the script *guards data*. Other scripts get a note in
//! the status instead, and are never repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_engine::{BackupOrder, BackupTask};
use rendezvip_placement::generation::Generation;
use rendezvip_types::drift::Comparison;
use rendezvip_types::name::PoolName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;

/// The directory in which operators install `rendezvip-backup-POOL.service`.
pub const UNITS: &str = "/etc/systemd/system";

/// Interval between two searches for units.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);

/// systemd has this long to begin a run.
const TIME_TO_BEGIN: Duration = Duration::from_secs(10);

/// The pools that have a unit for their backup script in this directory.
pub(crate) fn installed(units: &Path) -> BTreeSet<PoolName> {
    let pool_of =
        |name: &str| name.strip_prefix("rendezvip-backup-")?.strip_suffix(".service")?.parse().ok();
    let files = fs::read_dir(units).into_iter().flatten().flatten();
    files.filter_map(|file| pool_of(file.file_name().to_str()?)).collect()
}

/// Whether the last command of the pool's unit begins with `-`, which tells systemd to ignore its
/// exit code.
fn ignores_exit_code(units: &Path, pool: &PoolName) -> bool {
    let unit = format!("rendezvip-backup-{pool}.service");
    let drop_ins = fs::read_dir(units.join(format!("{unit}.d"))).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = drop_ins.map(|file| file.path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "conf"));
    files.sort();
    files.insert(0, units.join(unit));
    let texts: Vec<String> = files.iter().flat_map(fs::read_to_string).collect();
    let mut lines = texts.iter().flat_map(|text| text.lines()).map(str::trim_start);
    lines
        .rfind(|line| line.starts_with("ExecStart="))
        .is_some_and(|it| it.starts_with("ExecStart=-"))
}

/// The orders of the engine, and the results that it has got.
#[derive(Debug)]
pub(crate) struct BackupScripts {
    runtime_directory: PathBuf,
    units: PathBuf,
    /// The pools with a script, as last reported.
    pools: BTreeSet<PoolName>,
    next_search: Instant,
    orders: BTreeMap<PoolName, BackupOrder>,
    /// The pools whose order is a repeat that does not run.
    skipped: BTreeSet<PoolName>,
    generation: Option<Arc<Generation>>,
    /// Whether each order that has ended has succeeded.
    results: BTreeMap<PoolName, bool>,
}

impl BackupScripts {
    /// Withdraws the orders of an earlier daemon.
    pub(crate) fn new(runtime_directory: &Path, units: &Path) -> Self {
        let _ = fs::remove_dir_all(runtime_directory.join("backups"));
        Self {
            runtime_directory: runtime_directory.to_owned(),
            units: units.to_owned(),
            pools: BTreeSet::new(),
            next_search: Instant::ZERO,
            orders: BTreeMap::new(),
            skipped: BTreeSet::new(),
            generation: None,
            results: BTreeMap::new(),
        }
    }

    /// Sets the manifests in force, which name the single-instance pools.
    pub(crate) fn set_generation(&mut self, generation: Option<Arc<Generation>>) {
        self.generation = generation;
    }

    /// The note about the failed scripts that the engine does not learn of.
    pub(crate) fn note(&self) -> Option<Note> {
        let failed =
            self.pools.iter().filter(|pool| self.has_failed(pool) && !self.guards_data(pool));
        let units = some(failed.map(|pool| format!("rendezvip-backup-{pool}.service")), 2);
        if units.is_empty() {
            return None;
        }
        Some(Note::new(Reason::HookFailed, format!("{units} failed; its journal has the cause")))
    }

    /// Whether an order has not ended yet.
    pub(crate) fn is_waiting(&self) -> bool {
        self.results.len() < self.orders.len()
    }

    /// Makes the files agree with the engine's orders.
    pub(crate) fn want(&mut self, orders: &BTreeMap<PoolName, BackupOrder>) {
        if *orders == self.orders {
            return;
        }
        self.results.retain(|pool, _| self.orders.get(pool) == orders.get(pool));
        self.skipped.retain(|pool| self.orders.get(pool) == orders.get(pool));
        for (pool, &order) in orders {
            if self.orders.get(pool) == Some(&order) || !order.task.starts_script() {
                continue;
            }
            if order.task == BackupTask::RepeatScript && !self.guards_data(pool) {
                self.skipped.insert(pool.clone());
            } else {
                tracing::info!(%pool, "running the backup script; until it ends, this node takes the pool only if no other node can");
            }
        }
        self.orders.clone_from(orders);
        self.write();
    }

    /// The events for scripts that were installed or removed, and for new results.
    pub(crate) fn poll(&mut self, now: Instant) -> Vec<Event> {
        let mut events = Vec::new();
        if now >= self.next_search {
            self.next_search = now + SEARCH_INTERVAL;
            let pools = installed(&self.units);
            if pools != self.pools {
                self.pools.clone_from(&pools);
                events.push(Event::BackupScripts(pools));
            }
        }
        for (pool, &order) in &self.orders {
            let Some(has_succeeded) = self.result(pool, order) else { continue };
            if self.results.insert(pool.clone(), has_succeeded) == Some(has_succeeded) {
                continue;
            }
            if !has_succeeded {
                tracing::warn!(%pool, "the backup script has failed; fix it, and run `rendezvip resume`");
            }
            events.push(Event::BackupEnded { pool: pool.clone(), order, has_succeeded });
        }
        events
    }

    /// Finds an order that systemd has not begun, and tells systemd again.
    pub(crate) fn audit(&self, now: Instant) -> Comparison {
        for (pool, order) in self.script_orders() {
            let run = self.file_of_systemd(&format!(".backup-{}", file_name(pool, order)));
            if now >= order.given_at + TIME_TO_BEGIN && !run.exists() {
                self.write();
                return Err(format!(
                    "rendezvip-pools.service does not start rendezvip-backup-{pool}.service; its \
                     script `follow-pools` may be older than the daemon"
                ));
            }
        }
        Ok(())
    }

    /// Whether an order has succeeded. `None` until it has ended.
    fn result(&self, pool: &PoolName, order: BackupOrder) -> Option<bool> {
        let has_ended = match order.task {
            BackupTask::AwaitStop => {
                let is_wanted = self.runtime_directory.join("pools").join(pool.as_str()).exists();
                !is_wanted && !self.file_of_systemd(pool.as_str()).exists()
            }
            BackupTask::RunScript | BackupTask::RepeatScript => {
                let run = self.file_of_systemd(&format!(".backup-{}", file_name(pool, order)));
                self.skipped.contains(pool) || fs::metadata(run).is_ok_and(|run| run.len() > 0)
            }
        };
        has_ended.then(|| !self.has_failed(pool) || !self.guards_data(pool))
    }

    fn has_failed(&self, pool: &PoolName) -> bool {
        self.file_of_systemd(&format!(".failed-{pool}")).exists()
    }

    /// Whether the host may lack the service's data unless the script has succeeded.
    fn guards_data(&self, pool: &PoolName) -> bool {
        let declared = self.generation.as_ref().and_then(|it| it.desired.pools.get(pool));
        declared.is_some_and(|pool| pool.single_instance) || !ignores_exit_code(&self.units, pool)
    }

    fn script_orders(&self) -> impl Iterator<Item = (&PoolName, BackupOrder)> {
        let orders = self.orders.iter().map(|(pool, order)| (pool, *order));
        orders.filter(|(pool, it)| it.task.starts_script() && !self.skipped.contains(*pool))
    }

    fn file_of_systemd(&self, name: &str) -> PathBuf {
        self.runtime_directory.with_file_name("rendezvip-pools").join(name)
    }

    fn write(&self) {
        if let Err(error) = self.try_write() {
            let directory = self.runtime_directory.display();
            tracing::warn!(%directory, %error, "cannot ask systemd to run a backup script; retrying");
        }
    }

    fn try_write(&self) -> io::Result<()> {
        let directory = self.runtime_directory.join("backups");
        fs::create_dir_all(&directory)?;
        let wanted: BTreeSet<PathBuf> = self
            .script_orders()
            .map(|(pool, order)| directory.join(file_name(pool, order)))
            .collect();
        for file in fs::read_dir(&directory)?.flatten() {
            if !wanted.contains(&file.path()) {
                fs::remove_file(file.path())?;
            }
        }
        for path in wanted {
            File::create(path)?;
        }
        File::create(self.runtime_directory.join("pools-changed")).map(drop)
    }
}

fn file_name(pool: &PoolName, order: BackupOrder) -> String {
    format!("{pool}.{}", order.given_at.as_micros())
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// A host's `/run`, which also stands for its directory of units.
    struct Host {
        run: TempDir,
        scripts: BackupScripts,
    }

    impl Host {
        fn with_order(task: BackupTask) -> Self {
            let run = tempfile::tempdir().unwrap();
            let mut scripts = BackupScripts::new(&run.path().join("rendezvip"), run.path());
            let order = BackupOrder { given_at: Instant::from_micros(7), task };
            scripts.want(&[("db".parse().unwrap(), order)].into());
            fs::create_dir(run.path().join("rendezvip-pools")).unwrap();
            Self { run, scripts }
        }

        fn path(&self, file: &str) -> PathBuf {
            self.run.path().join(file)
        }

        fn install(&mut self, unit: &str) {
            fs::write(self.path("rendezvip-backup-db.service"), unit).unwrap();
            self.scripts.poll(Instant::ZERO);
        }

        fn new_result(&mut self) -> Option<bool> {
            match self.scripts.poll(Instant::ZERO)[..] {
                [] => None,
                [Event::BackupEnded { has_succeeded, .. }] => Some(has_succeeded),
                ref events => panic!("{events:?}"),
            }
        }
    }

    #[test]
    fn each_result_is_reported_once() {
        let mut host = Host::with_order(BackupTask::RunScript);
        assert!(host.path("rendezvip/backups/db.7").exists());
        fs::write(host.path("rendezvip-pools/.backup-db.6"), "ended").unwrap();
        fs::write(host.path("rendezvip-pools/.backup-db.7"), "").unwrap();
        assert_eq!(host.new_result(), None);

        fs::write(host.path("rendezvip-pools/.failed-db"), "").unwrap();
        fs::write(host.path("rendezvip-pools/.backup-db.7"), "ended").unwrap();
        assert_eq!([host.new_result(), host.new_result()], [Some(false), None]);
        // An operator has started the unit by hand.
        fs::remove_file(host.path("rendezvip-pools/.failed-db")).unwrap();
        assert_eq!(host.new_result(), Some(true));

        host.scripts.want(&BTreeMap::new());
        assert!(!host.path("rendezvip/backups/db.7").exists());
    }

    #[test]
    fn former_owner_waits_for_its_services() {
        let mut host = Host::with_order(BackupTask::AwaitStop);
        assert!(!host.path("rendezvip/backups/db.7").exists());
        fs::write(host.path("rendezvip-pools/db"), "stopping").unwrap();
        assert_eq!(host.new_result(), None);
        fs::remove_file(host.path("rendezvip-pools/db")).unwrap();
        assert_eq!(host.new_result(), Some(true));
    }

    #[test]
    fn former_owner_learns_of_a_failure() {
        let mut host = Host::with_order(BackupTask::AwaitStop);
        fs::write(host.path("rendezvip-pools/.failed-db"), "").unwrap();
        assert_eq!(host.new_result(), Some(false));
        assert_eq!(host.scripts.note(), None);
    }

    #[test]
    fn ignored_exit_code_gets_only_a_note() {
        let mut host = Host::with_order(BackupTask::RunScript);
        host.install("ExecStart=-/bin/false\n");
        fs::write(host.path("rendezvip-pools/.failed-db"), "").unwrap();
        fs::write(host.path("rendezvip-pools/.backup-db.7"), "ended").unwrap();
        assert_eq!(host.new_result(), Some(true));
        assert!(host.scripts.note().unwrap().message.contains("rendezvip-backup-db.service"));

        fs::create_dir(host.path("rendezvip-backup-db.service.d")).unwrap();
        let drop_in = host.path("rendezvip-backup-db.service.d/override.conf");
        fs::write(drop_in, "ExecStart=\nExecStart=/bin/false\n").unwrap();
        assert_eq!((host.new_result(), host.scripts.note()), (Some(false), None));
    }

    #[test]
    fn only_scripts_for_data_repeat() {
        for (unit, runs) in [("ExecStart=-a\nExecStart=b\n", true), ("ExecStart=-b\n", false)] {
            let mut host = Host::with_order(BackupTask::RunScript);
            host.install(unit);
            let pool: PoolName = "db".parse().unwrap();
            let repeat =
                BackupOrder { given_at: Instant::from_micros(8), task: BackupTask::RepeatScript };
            host.scripts.want(&BTreeMap::new());
            host.scripts.want(&[(pool, repeat)].into());
            assert_eq!(host.path("rendezvip/backups/db.8").exists(), runs);
            assert_eq!(host.new_result(), (!runs).then_some(true));
        }
    }

    #[test]
    fn ignored_order_is_drift() {
        let host = Host::with_order(BackupTask::RunScript);
        let late = Instant::ZERO + TIME_TO_BEGIN * 2;
        assert_eq!(host.scripts.audit(Instant::ZERO), Ok(()));
        assert!(host.scripts.audit(late).unwrap_err().contains("rendezvip-backup-db.service"));
        fs::write(host.path("rendezvip-pools/.backup-db.7"), "").unwrap();
        assert_eq!(host.scripts.audit(late), Ok(()));
    }

    #[test]
    fn new_unit_is_noticed() {
        let mut host = Host::with_order(BackupTask::RunScript);
        fs::write(host.path("rendezvip-hooks-web.service"), "").unwrap();
        fs::write(host.path("rendezvip-backup-db.service"), "").unwrap();
        let [Event::BackupScripts(pools)] = &host.scripts.poll(Instant::ZERO)[..] else {
            panic!("one event")
        };
        assert_eq!(*pools, ["db".parse().unwrap()].into());
    }
}
