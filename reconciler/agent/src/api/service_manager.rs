//! Notifies systemd of the daemon's state (sd_notify(3)).
//!
//! In: the rounds of the event loop, the published status. Out: READY, WATCHDOG, STATUS, STOPPING,
//! [`PoolFiles`] and [`BackupScripts`]. Not here: systemd's reaction
//! (packaging/rendezvip.service).
//!
//! The watchdog covers the event loop only. If the reconcile loop hangs, the status is old; a
//! restart for that would move all VIPs. Without a service manager, every notification is a no-op.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

use sd_notify::NotifyState;

use super::backup_scripts::{self, BackupScripts};
use super::failed_services;
use super::pool_files::PoolFiles;
use super::pool_followers::PoolFollowers;
use crate::segment::counters::Counters;
use crate::shared::inlet::Inlet;
use crate::shared::state::{Published, SharedState};
use crate::system::clock;
use rendezvip_engine::event::Event;
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::drift::Part;
use rendezvip_types::note::Reason;
use rendezvip_types::time::Instant;

/// Minimum interval between two updates of the status line.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum interval between two updates. A new status usually comes earlier, and saves this
/// wake-up.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Interval between two updates while something changes without a new status: the preparation of
/// the host, services that hand over, a backup script.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);

/// Other services start once this one is ready, and a proxy among them binds VIPs on `lo`. Without
/// a desired state on disk, these are unknown until the first fetch. The start does not wait for it
/// any longer than this.
const PREPARATION: Duration = Duration::from_secs(10);

/// The latest notifications, and the times of the next ones.
pub(crate) struct ServiceManager {
    /// Gets the word that the host is prepared, and how long to wait for it. `None` once the
    /// service is ready.
    preparing: Option<(Receiver<()>, Instant)>,
    counters: Arc<Counters>,
    shared: SharedState,
    inlet: Inlet,
    /// A third of the watchdog's limit; `None` if the watchdog is off.
    watchdog_interval: Option<Duration>,
    next_watchdog: Instant,
    rounds: u64,
    next_status: Instant,
    status: String,
    pool_files: PoolFiles,
    followers: PoolFollowers,
    /// None without a service manager.
    backup_scripts: Option<BackupScripts>,
}

impl ServiceManager {
    /// The daemon has started: its ports are open and the event loop runs. The service is ready
    /// once the host `is_prepared`.
    pub(crate) fn new(
        shared: SharedState,
        inlet: Inlet,
        is_prepared: Receiver<()>,
        followers: PoolFollowers,
    ) -> Self {
        let now = clock::now();
        let counters = shared.counters.clone();
        let runtime_directory = runtime_directory();
        if let Some(directory) = &runtime_directory {
            failed_services::watch(directory, shared.clone());
        }
        let watchdog_interval = sd_notify::watchdog_enabled().map(|limit| limit / 3);
        Self {
            preparing: Some((is_prepared, now + PREPARATION)),
            counters,
            shared,
            inlet,
            watchdog_interval,
            next_watchdog: now,
            rounds: 0,
            next_status: now,
            status: String::new(),
            followers,
            pool_files: PoolFiles::new(runtime_directory.as_deref()),
            backup_scripts: runtime_directory
                .map(|directory| BackupScripts::new(&directory, Path::new(backup_scripts::UNITS))),
        }
    }

    /// Sends the notifications that are due. The watchdog gets one only if the event loop has run
    /// since the last one. Returns the time until the next update, unless the status changes
    /// earlier.
    pub(crate) fn update(&mut self) -> Duration {
        let now = clock::now();
        if let Some((is_prepared, until)) = &self.preparing
            && (now >= *until || is_prepared.try_recv() != Err(TryRecvError::Empty))
        {
            notify(&[NotifyState::Ready]);
            self.preparing = None;
        }
        if let Some(interval) = self.watchdog_interval
            && now >= self.next_watchdog
        {
            let rounds = self.counters.rounds.load(Ordering::Relaxed);
            if rounds != self.rounds {
                self.rounds = rounds;
                self.next_watchdog = now + interval;
                notify(&[NotifyState::Watchdog]);
            }
        }
        self.update_units(now);
        let next_status =
            if now >= self.next_status { now + IDLE_INTERVAL } else { self.next_status };
        if now >= self.next_status {
            self.next_status = now + STATUS_INTERVAL;
            let status = match self.shared.published() {
                Some(published) => status_line(&published),
                None => "starting".to_owned(),
            };
            if status != self.status {
                notify(&[NotifyState::Status(&status)]);
                self.status = status;
            }
        }
        let is_busy = self.preparing.is_some()
            || self.pool_files.hands_over()
            || self.backup_scripts.as_ref().is_some_and(BackupScripts::is_waiting);
        let next =
            self.watchdog_interval.map_or(next_status, |_| self.next_watchdog.min(next_status));
        if is_busy { BUSY_INTERVAL } else { next.since(now).max(BUSY_INTERVAL) }
    }

    /// Makes the units of each pool follow the engine, and tells the engine their results.
    fn update_units(&mut self, now: Instant) {
        // This comes first, so that systemd stops a backup script before it starts the master's.
        if let Some(scripts) = &mut self.backup_scripts
            && let Some(published) = self.shared.published()
        {
            scripts.set_generation(published.report.generation.clone());
            scripts.want(&published.report.backup_orders);
            self.shared.set_unit_note(Reason::HookFailed, scripts.note());
        }
        self.inlet.send_mail(self.pool_files.update(&self.shared).into_iter().collect());
        for event in self.backup_scripts.iter_mut().flat_map(|scripts| scripts.poll(now)) {
            self.inlet.put(event);
        }
        if let Some(event) = self.followers.poll(now) {
            self.inlet.put(event);
        }
        self.shared.audit.check(Part::Targets, || {
            self.pool_files.audit()?;
            self.backup_scripts.as_ref().map_or(Ok(()), |scripts| scripts.audit(now))
        });
    }
}

/// The directory that systemd gives the daemon for its files.
fn runtime_directory() -> Option<PathBuf> {
    std::env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from)
}

/// The backup scripts that systemd can run. The engine must know them before it claims a pool.
pub(crate) fn first_backup_scripts() -> Option<Event> {
    runtime_directory()?;
    Some(Event::BackupScripts(backup_scripts::installed(Path::new(backup_scripts::UNITS))))
}

/// Reports that the daemon is stopping.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping]);
}

fn notify(states: &[NotifyState]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::debug!(%error, "cannot notify the service manager");
    }
}

/// The status line in `systemctl status`.
fn status_line(published: &Published) -> String {
    let snapshot = &published.snapshot;
    let alive = snapshot.members.iter().filter(|member| member.state == MemberState::Alive).count();
    let nodes = snapshot.members.len();
    let held = published.report.attached.len();
    let vips = snapshot.vips.len();
    let draining = if published.report.draining { ", draining" } else { "" };
    let has_quorum = snapshot.view.as_ref().is_some_and(|view| view.established);
    let quorum = if has_quorum { "" } else { "no quorum: " };
    format!("{quorum}{alive} of {nodes} nodes alive, {held} of {vips} VIPs here{draining}")
}
