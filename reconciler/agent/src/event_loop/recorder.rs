//! Records the engine's events to a file while the daemon runs: `rendezvip run --record FILE`.
//! `engine::recording` in the core defines the format.
//!
//! A thread writes the file, behind a queue of limited length, so that the event loop never waits
//! for the disk. The recording ends with an error in the log if the queue is full, a write fails or
//! the file reaches its maximum size. The daemon continues without it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, ErrorKind, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{
    Receiver, RecvTimeoutError, SyncSender, TrySendError, channel, sync_channel,
};
use std::time::Duration;

use crate::segment::counters::Counters;
use crate::system::cannot_run::CannotRun;
use crate::system::clock;
use rendezvip_engine::event::Event;
use rendezvip_engine::recording::{Ending, EngineConfig, Tape, Writer, is_recording};
use rendezvip_engine::{Engine, Step};
use rendezvip_types::failure::Failure;
use rendezvip_types::time::Instant;

/// Maximum size of a recording: more than a day of three nodes with a heartbeat of 100 ms.
const MAX_BYTES: u64 = 1 << 30;
/// Maximum number of queued entries: several minutes of three nodes.
const MAX_QUEUED: usize = 8192;
/// Maximum age of data that is lost if the daemon is killed.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time that a stopping daemon waits for the last write.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

enum Request {
    Append(Vec<u8>),
    Finish,
}

/// The event loop's handle to a recording.
#[derive(Debug)]
pub(crate) struct Recorder {
    tape: Tape,
    /// `None` once the recording has ended.
    queue: Option<SyncSender<Request>>,
    queue_was_full: Arc<AtomicBool>,
}

/// Signals that the whole recording is written.
#[derive(Debug)]
pub(crate) struct Finished(Receiver<()>);

impl Finished {
    /// Waits for the last write, but not longer than [`FINISH_TIMEOUT`].
    pub(crate) fn wait(&self) {
        let _ = self.0.recv_timeout(FINISH_TIMEOUT);
    }
}

/// A new, empty file for a recording.
#[derive(Debug)]
pub(crate) struct RecordingFile {
    path: PathBuf,
    file: File,
}

impl RecordingFile {
    /// Creates the file. An earlier recording of that name is renamed.
    pub(crate) fn create(path: &Path) -> Result<Self, CannotRun> {
        let file = create(path).map_err(|error| cannot_record(path, &error))?;
        Ok(Self { path: path.to_owned(), file })
    }

    /// Starts to record an engine with these initial values.
    pub(crate) fn start(
        self,
        config: &EngineConfig,
        counters: Arc<Counters>,
    ) -> Result<(Recorder, Finished), CannotRun> {
        let Self { path, file } = self;
        let mut writer = Writer::begin(BufWriter::new(file), config)
            .map_err(|error| cannot_record(&path, &error))?;
        writer.flush().map_err(|error| cannot_record(&path, &error))?;
        let (queue, requests) = sync_channel(MAX_QUEUED);
        let (done, finished) = channel();
        let queue_was_full = Arc::new(AtomicBool::new(false));
        tracing::warn!(path = %path.display(), "recording all events of this node");
        let thread = WriterThread {
            path: path.clone(),
            writer,
            max_bytes: MAX_BYTES,
            queue_was_full: queue_was_full.clone(),
            counters,
        };
        std::thread::Builder::new()
            .name("recorder".to_owned())
            .spawn(move || {
                thread.run(&requests);
                let _ = done.send(());
            })
            .map_err(|error| cannot_record(&path, &error))?;
        Ok((
            Recorder { tape: Tape::new(config), queue: Some(queue), queue_was_full },
            Finished(finished),
        ))
    }
}

fn cannot_record(path: &Path, error: &io::Error) -> CannotRun {
    let message = format!("cannot record to {}: {error}", path.display());
    Failure::new(
        "RV0616",
        message,
        "name a file that does not exist yet, in a directory that this user can write to",
    )
    .into()
}

impl Recorder {
    /// Steps the engine and records the event.
    pub(crate) fn step(&mut self, engine: &mut Engine, now: Instant, event: Event) -> Step {
        let Some(queue) = &self.queue else { return engine.step(now, event) };
        let mut refused = None;
        let step = self.tape.step(engine, now, event, |entry| {
            refused = queue.try_send(Request::Append(entry)).err()
        });
        if let Some(error) = refused {
            self.queue_was_full.store(matches!(error, TrySendError::Full(_)), Ordering::Relaxed);
            self.queue = None;
        }
        step
    }

    /// Ends the recording because the daemon stops.
    pub(crate) fn finish(mut self) {
        if let Some(queue) = self.queue.take() {
            let _ = queue.send(Request::Finish);
        }
    }
}

/// Creates a file that only this user can read. Renames an earlier recording, and refuses to
/// replace anything else.
fn create(path: &Path) -> io::Result<File> {
    let new = || OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    match new() {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            let mut start = Vec::new();
            let is_file = fs::symlink_metadata(path)?.is_file();
            if is_file {
                File::open(path)?.take(64).read_to_end(&mut start)?;
            }
            if !is_file || !(start.is_empty() || is_recording(&start)) {
                return Err(io::Error::other("the path exists and is not a recording"));
            }
            if start.is_empty() {
                // Left by a start that failed. It must not replace the renamed recording.
                fs::remove_file(path)?;
            } else {
                fs::rename(path, old_path(path))?;
            }
            new()
        }
        result => result,
    }
}

/// The new name of an earlier recording. A daemon that restarts after a crash must not overwrite
/// the events before it.
fn old_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".old");
    PathBuf::from(name)
}

struct WriterThread {
    path: PathBuf,
    writer: Writer<BufWriter<File>>,
    max_bytes: u64,
    queue_was_full: Arc<AtomicBool>,
    counters: Arc<Counters>,
}

impl WriterThread {
    fn run(mut self, requests: &Receiver<Request>) {
        let counters = self.counters.clone();
        counters.recording.store(true, Ordering::Relaxed);
        counters.recorded.store(self.writer.length(), Ordering::Relaxed);
        let path = self.path.clone();
        let max_bytes = self.max_bytes;
        let result =
            self.write(requests).and_then(|ending| self.writer.end(ending).map(|_| ending));
        counters.recording.store(false, Ordering::Relaxed);
        let path = path.display();
        match result {
            Ok(Ending::Stopped) => tracing::info!(%path, "the recording is complete"),
            Ok(Ending::Full) => {
                tracing::error!(%path, max_bytes, "RV0617: the recording has reached its maximum size; the node continues without it");
            }
            Ok(Ending::Overrun) => {
                tracing::error!(%path, "RV0617: the disk is too slow for the recording; the node continues without it");
            }
            Ok(Ending::Died) => {
                tracing::error!(%path, "RV0617: the recording ended because the event loop crashed")
            }
            Err(error) => {
                tracing::error!(%path, %error, "RV0617: cannot write the recording; the node continues without it");
            }
        }
    }

    /// Writes until the recording ends, and returns why.
    fn write(&mut self, requests: &Receiver<Request>) -> io::Result<Ending> {
        let mut flushed = clock::now();
        loop {
            match requests.recv_timeout(FLUSH_INTERVAL) {
                Ok(Request::Append(entry)) => self.writer.entry(&entry)?,
                Ok(Request::Finish) => return Ok(Ending::Stopped),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let is_overrun = self.queue_was_full.load(Ordering::Relaxed);
                    return Ok(if is_overrun { Ending::Overrun } else { Ending::Died });
                }
            }
            self.counters.recorded.store(self.writer.length(), Ordering::Relaxed);
            if self.writer.length() >= self.max_bytes {
                return Ok(Ending::Full);
            }
            let now = clock::now();
            if now.since(flushed) >= FLUSH_INTERVAL {
                self.writer.flush()?;
                flushed = now;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_engine::replay::{Next, Player};
    use rendezvip_lease::{OnDisk, Startup};
    use rendezvip_membership::timing::Timing;
    use rendezvip_types::name::NodeName;

    fn config() -> EngineConfig {
        let me = NodeName::new("edge-a").unwrap();
        let incarnation = Startup {
            me,
            epoch: 7,
            on_disk: OnDisk::default(),
            at: Instant::ZERO,
            without: Vec::new(),
        };
        EngineConfig {
            build: "0.1.0".to_owned(),
            wall_ms: 0,
            incarnation,
            timing: Timing::default(),
            rates: (10_000, 15),
        }
    }

    /// Runs an engine for some seconds.
    fn run_engine(recorder: &mut Recorder, seconds: u64) {
        let mut engine = config().build();
        for second in 0..seconds {
            recorder.step(&mut engine, Instant::from_micros(second * 1_000_000), Event::Tick);
        }
    }

    fn played(path: &Path) -> (u64, Ending) {
        let mut player = Player::open(File::open(path).unwrap()).unwrap();
        loop {
            match player.play().unwrap() {
                Next::Step(played) => assert!(played.is_same(), "{played:?}"),
                Next::End(ending) => return (player.steps(), ending),
            }
        }
    }

    fn writer_thread(path: &Path, max_bytes: u64) -> WriterThread {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path).unwrap();
        let writer = Writer::begin(BufWriter::with_capacity(64, file), &config());
        let writer = writer.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        WriterThread {
            path: path.to_owned(),
            writer,
            max_bytes,
            queue_was_full: Arc::default(),
            counters: Arc::default(),
        }
    }

    #[test]
    fn restart_keeps_the_previous_recording() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("recording");
        let counters = Arc::<Counters>::default();
        for seconds in [3, 5] {
            let (mut recorder, finished) = RecordingFile::create(&path)
                .unwrap()
                .start(&config(), counters.clone())
                .unwrap_or_else(|error| panic!("{error}"));
            run_engine(&mut recorder, seconds);
            recorder.finish();
            finished.wait();
            assert_eq!(played(&path), (seconds, Ending::Stopped));
            assert!(counters.recorded.load(Ordering::Relaxed) > 20);
            // A start that fails leaves an empty file, which must not replace a recording.
            if seconds == 5 {
                RecordingFile::create(&path).unwrap();
            }
        }
        assert_eq!(played(&old_path(&path)), (5, Ending::Stopped));
        drop(RecordingFile::create(&path).unwrap());
        assert_eq!(played(&old_path(&path)), (5, Ending::Stopped));
        assert!(!counters.recording.load(Ordering::Relaxed));
    }

    #[test]
    fn other_files_and_links_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let text = directory.path().join("text");
        let link = directory.path().join("link");
        let nowhere = directory.path().join("none");
        fs::write(&text, "rendezvous").unwrap();
        std::os::unix::fs::symlink(&nowhere, &link).unwrap();
        for path in [&text, &link, directory.path()] {
            let refused = RecordingFile::create(path).unwrap_err().to_string();
            assert!(refused.starts_with("error[RV0616]: "), "{refused}");
        }
        assert_eq!(
            (fs::read_to_string(&text).unwrap().as_str(), nowhere.exists()),
            ("rendezvous", false)
        );
    }

    #[test]
    fn slow_disk_ends_only_the_recording() {
        let (queue, requests) = sync_channel(2);
        let queue_was_full = Arc::<AtomicBool>::default();
        let mut recorder = Recorder {
            tape: Tape::new(&config()),
            queue: Some(queue),
            queue_was_full: queue_was_full.clone(),
        };
        run_engine(&mut recorder, 10);
        assert!(recorder.queue.is_none() && queue_was_full.load(Ordering::Relaxed));
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("recording");
        WriterThread { queue_was_full, ..writer_thread(&path, MAX_BYTES) }.run(&requests);
        assert_eq!(played(&path), (2, Ending::Overrun));
    }

    /// The queued requests after some seconds of an engine.
    fn queued(seconds: u64) -> (Recorder, Receiver<Request>) {
        let (queue, requests) = sync_channel(100);
        let mut recorder = Recorder {
            tape: Tape::new(&config()),
            queue: Some(queue),
            queue_was_full: Arc::default(),
        };
        run_engine(&mut recorder, seconds);
        (recorder, requests)
    }

    #[test]
    fn full_recording_ends_and_the_node_continues() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("recording");
        let (mut recorder, requests) = queued(50);
        writer_thread(&path, 300).run(&requests);
        let (steps, ending) = played(&path);
        assert!(steps < 50 && ending == Ending::Full, "{steps}");
        drop(requests);
        run_engine(&mut recorder, 3);
        assert!(recorder.queue.is_none());
    }

    #[test]
    fn full_disk_ends_only_the_recording() {
        let (mut recorder, requests) = queued(50);
        let counters = Arc::<Counters>::default();
        let file = OpenOptions::new().write(true).open("/dev/full").unwrap();
        // The start stays in the buffer, so only a later write fails.
        let writer = Writer::begin(BufWriter::new(file), &config()).unwrap();
        let thread = WriterThread {
            path: PathBuf::from("/dev/full"),
            writer,
            counters: counters.clone(),
            ..writer_thread(Path::new("/dev/null"), MAX_BYTES)
        };
        recorder.queue.take().unwrap().send(Request::Finish).unwrap();
        thread.run(&requests);
        assert!(
            counters.recorded.load(Ordering::Relaxed) > 0
                && !counters.recording.load(Ordering::Relaxed)
        );
        drop(requests);
        run_engine(&mut recorder, 3);
    }
}
