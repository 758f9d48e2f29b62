//! Watches a directory of manifests and reads it again after each change.
//!
//! In: a path, notifications of the kernel (inotify). Out: [`Seen`], for the function given to
//! [`Watch::new`]. Not here: reading the files ([`super::directory`]), the choice of the revision
//! (`source`).
//!
//! A read never mixes two versions: the root link is resolved once, and the directory's metadata is
//! compared before and after the read. If it has changed, the directory is read again.
//!
//! Notifications only start a read. A slow poll finds changes without one: events can be lost, and
//! a link can lead to a file system that does not send any.

#![expect(clippy::disallowed_methods, reason = "the shell reads clocks")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};

use super::directory::{self, Listing};
use super::manifest_paths::ManifestPaths;
use super::own_cluster::OwnCluster;
use super::scan::{self, Scan, scan, turnings};
use crate::disk::state::State;
use crate::system::thread::Joined;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_source::{Lineage, Seen};
use rendezvip_types::digest::Digest;
use rendezvip_types::revision::Revision;

/// The directory is read once it has not changed for this time: programs write the files one by
/// one.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// Maximum delay of a read after the first change. A change has to be live within 500 ms.
const MAX_SETTLE_TIME: Duration = Duration::from_millis(250);

/// Interval of reads without a notification.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Interval of reads while the directory is missing or the kernel refuses a watch.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A missing directory is reported after this time. Until then a program may be replacing it.
const MISSING_GRACE: Duration = Duration::from_secs(1);

/// Attempts to read the directory without a change in between.
const READ_ATTEMPTS: usize = 20;

enum Wake {
    /// The kernel reported a change.
    Changed,
    /// Another thread requested a read.
    Requested,
    /// The watch was dropped.
    Stop,
}

/// The paths whose events start a read.
#[derive(Default)]
struct RelevantPaths {
    /// Folders: everything in them is relevant.
    folders: BTreeSet<PathBuf>,
    /// Single names, such as the links that lead to the directory.
    names: BTreeSet<PathBuf>,
}

/// Watches the directory until it is dropped.
#[derive(Debug)]
pub struct Watch {
    path: PathBuf,
    wake: Sender<Wake>,
    _thread: Joined,
}

impl Watch {
    /// Starts to watch `path`. A thread calls `deliver`, first with the current content. If there
    /// are several clusters, only this node's own counts.
    pub fn new(
        path: &Path,
        own_cluster: OwnCluster,
        state: Arc<State>,
        deliver: impl Fn(Seen) + Send + 'static,
    ) -> Result<Self, Problem> {
        let watched = path.to_owned();
        let (wake, woken) = channel();
        let events = wake.clone();
        let thread = Joined::start("directory", move || {
            Watcher::new(watched, own_cluster, state, events).run(&woken, &deliver)
        })
        .map_err(|error| {
            Problem::new(Code::HelperFailed, format!("cannot start a thread: {error}"))
        })?;
        Ok(Self { path: path.to_owned(), wake, _thread: thread })
    }

    /// The directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the directory now.
    pub fn read_now(&self) {
        let _ = self.wake.send(Wake::Requested);
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.wake.send(Wake::Stop);
    }
}

struct Watcher {
    path: PathBuf,
    own_cluster: OwnCluster,
    manifest_paths: ManifestPaths,
    /// Keeps `manifest_paths` across a restart.
    state: Arc<State>,
    notify: Option<RecommendedWatcher>,
    relevant: Arc<Mutex<RelevantPaths>>,
    /// The watched folders with device and inode. A folder that was replaced needs a new watch.
    watched: BTreeMap<PathBuf, (u64, u64)>,
    /// Whether the kernel refused a watch.
    incomplete: bool,
    /// The digest of the content that was delivered last.
    delivered: Option<Digest>,
    /// The metadata at the last read.
    last_scan: Option<Scan>,
    /// Files and folders beside the directory that its clusters include.
    included: BTreeSet<PathBuf>,
    /// The time since which the directory cannot be read, and whether that was reported.
    missing: Option<(Instant, bool)>,
}

impl Watcher {
    fn new(
        path: PathBuf,
        own_cluster: OwnCluster,
        state: Arc<State>,
        events: Sender<Wake>,
    ) -> Self {
        let relevant = Arc::new(Mutex::new(RelevantPaths::default()));
        let shared = Arc::clone(&relevant);
        let notify = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
            let relevant = shared.lock().unwrap_or_else(PoisonError::into_inner);
            let is_relevant = event.as_ref().map_or(true, |event| {
                let named = |path: &PathBuf| {
                    relevant.names.contains(path)
                        || path.ancestors().any(|above| relevant.folders.contains(above))
                };
                event.need_rescan() || !event.kind.is_access() && event.paths.iter().any(named)
            });
            if is_relevant {
                let _ = events.send(Wake::Changed);
            }
        })
        .ok();
        Self {
            path,
            own_cluster,
            manifest_paths: state.manifest_paths(),
            state,
            incomplete: notify.is_none(),
            notify,
            relevant,
            watched: BTreeMap::new(),
            delivered: None,
            last_scan: None,
            included: BTreeSet::new(),
            missing: None,
        }
    }

    fn run(mut self, woken: &Receiver<Wake>, deliver: &dyn Fn(Seen)) {
        self.update(Duration::ZERO, deliver);
        loop {
            let pause = if self.missing.is_some() || self.incomplete {
                RETRY_INTERVAL
            } else {
                POLL_INTERVAL
            };
            let quiet = match woken.recv_timeout(pause) {
                Ok(Wake::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(Wake::Changed) if !settle(woken) => return,
                // The files of a directory that was missing cause no notifications yet.
                Ok(Wake::Changed) if self.missing.is_none() => Duration::ZERO,
                Ok(Wake::Requested) => {
                    self.last_scan = None;
                    SETTLE_TIME
                }
                Ok(Wake::Changed) | Err(RecvTimeoutError::Timeout) => SETTLE_TIME,
            };
            self.update(quiet, deliver);
        }
    }

    /// Reads the directory and delivers its content if it has changed, and then stays the same for
    /// the time `quiet`.
    fn update(&mut self, quiet: Duration, deliver: &dyn Fn(Seen)) {
        match self.read(quiet) {
            Ok(None) => {}
            Ok(Some(mut listing)) => {
                self.manifest_paths.refuse_overwritten(&mut listing);
                let digest = content_digest(&listing);
                let was_reported_missing =
                    self.missing.take().is_some_and(|(_, reported)| reported);
                if self.delivered != Some(digest) {
                    self.delivered = Some(digest);
                    self.deliver_revision(&listing, digest, deliver);
                } else if was_reported_missing {
                    deliver(Seen::Unchanged);
                }
            }
            Err(problem) => {
                self.last_scan = None;
                let (since, reported) = self.missing.get_or_insert((Instant::now(), false));
                if !*reported && since.elapsed() >= MISSING_GRACE {
                    *reported = true;
                    deliver(Seen::Failed(problem));
                }
            }
        }
    }

    /// Delivers the directory's content as a revision. Its name is the digest of the declared
    /// state, so that equal states have equal names on all nodes. An invalid directory is named by
    /// `digest`, that of its content.
    fn deliver_revision(&mut self, listing: &Listing, digest: Digest, deliver: &dyn Fn(Seen)) {
        let parsed = self.own_cluster.load(listing.clone());
        let former_paths = self.manifest_paths.clone();
        self.manifest_paths.add(listing);
        // A deleted pool still runs if the node refuses the files, as it does those without a VIP.
        if parsed.as_ref().is_ok_and(|desired| desired.vips() > 0 || desired.cluster.allow_empty) {
            self.manifest_paths.forget_deleted(listing);
        }
        let revision =
            Revision::Directory(parsed.as_ref().map_or(digest, |desired| desired.digest));
        deliver(Seen::Revision { revision, lineage: Lineage::NONE, parsed });
        if self.manifest_paths != former_paths
            && let Err(problem) = self.state.save_manifest_paths(&self.manifest_paths)
        {
            tracing::warn!(
                %problem,
                "cannot write to the state directory; after a restart, the node may skip an \
                 overwritten manifest instead of refusing it"
            );
        }
    }

    /// The content, or `None` if the metadata has not changed since the last read. The watches are
    /// set before the read, so that a change during it is noticed.
    fn read(&mut self, quiet: Duration) -> Result<Option<Listing>, Problem> {
        for attempt in 0..READ_ATTEMPTS {
            if attempt > 0 {
                std::thread::sleep(Duration::from_millis(10));
            }
            let before = match scan(&self.path, &self.included) {
                Ok(before) => before,
                Err(problem) => {
                    self.set_watches(None);
                    return Err(problem);
                }
            };
            self.set_watches(Some(&before));
            if self.last_scan.as_ref() == Some(&before) {
                return Ok(None);
            }
            let listing = directory::read(&before.root);
            let included = directory::included(&before.root, &listing.files);
            if included != self.included {
                self.included = included;
                continue;
            }
            std::thread::sleep(quiet);
            if scan(&self.path, &self.included).is_ok_and(|after| after == before) {
                self.last_scan = Some(before);
                return Ok(Some(listing));
            }
        }
        let message = format!("{} changes faster than it can be read", self.path.display());
        Err(Problem::new(Code::DirectoryUnsettled, message))
    }

    /// Watches the folders of `scan`, and the folders of all links that lead there.
    fn set_watches(&mut self, scan: Option<&Scan>) {
        let mut turnings = turnings(&self.path);
        for (folder, names) in self.included.iter().flat_map(|path| scan::turnings(path)) {
            turnings.entry(folder).or_default().extend(names);
        }
        let folders = scan.map(|scan| scan.folders.clone()).unwrap_or_default();
        {
            let mut relevant = self.relevant.lock().unwrap_or_else(PoisonError::into_inner);
            relevant.folders = folders.keys().cloned().collect();
            relevant.names = turnings.values().flatten().cloned().collect();
        }
        let mut wanted = folders;
        for folder in turnings.into_keys() {
            use std::os::unix::fs::MetadataExt as _;
            if let Ok(data) = std::fs::metadata(&folder) {
                wanted.insert(folder, (data.dev(), data.ino()));
            }
        }
        let Some(notify) = &mut self.notify else { return };
        for (folder, number) in &self.watched {
            if wanted.get(folder) != Some(number) {
                // Fails if the folder was deleted, which has removed the watch.
                let _ = notify.unwatch(folder);
            }
        }
        let mut incomplete = false;
        for (folder, number) in &wanted {
            if self.watched.get(folder) != Some(number) {
                incomplete |= notify.watch(folder, RecursiveMode::NonRecursive).is_err();
            }
        }
        self.watched = if incomplete { BTreeMap::new() } else { wanted };
        self.incomplete = incomplete;
    }
}

/// Waits until the directory has settled. False if the watch was dropped.
fn settle(woken: &Receiver<Wake>) -> bool {
    let end = Instant::now() + MAX_SETTLE_TIME;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        match woken.recv_timeout(SETTLE_TIME.min(left)) {
            Ok(Wake::Stop) | Err(RecvTimeoutError::Disconnected) => return false,
            Err(RecvTimeoutError::Timeout) => return true,
            Ok(Wake::Changed | Wake::Requested) if left.is_zero() => return true,
            Ok(Wake::Changed | Wake::Requested) => {}
        }
    }
}

/// A digest of all files and of the findings for unreadable ones.
fn content_digest(listing: &Listing) -> Digest {
    let files: Vec<(&str, Digest)> =
        listing.files.iter().map(|file| (file.path.as_str(), Digest::of(&file.text))).collect();
    let findings: Vec<String> = listing.diagnostics.iter().map(ToString::to_string).collect();
    Digest::of(&postcard::to_vec(&(files, findings)).expect("names and digests serialize"))
}
