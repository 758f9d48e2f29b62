//! The durable writer: a thread that saves the state which a node must not lose, so that the event
//! loop never waits for a disk.
//!
//! In: [`OnDisk`], after each change. Out: [`Event::Persisted`] once it would survive a power
//! failure. Not here: the file (`state`), the messages that must wait until then (`membership`).

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use super::state::State;
use crate::system::{priority, thread};
use rendezvip_engine::event::Event;
use rendezvip_lease::OnDisk;

/// Pause before a failed write is repeated. Meanwhile the node uses the voters that it already has.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to the thread, which ends when the handle is dropped. Nobody waits for a write that is
/// still under way, because no message depends on it yet.
#[derive(Debug)]
pub(crate) struct DurableWriter(Sender<OnDisk>);

impl DurableWriter {
    /// Starts the thread. It calls `deliver`.
    pub(crate) fn start(
        state: Arc<State>,
        deliver: impl Fn(Event) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (writes, inbox) = channel();
        thread::start("durable_writer", move || run(&state, &inbox, deliver))?;
        Ok(Self(writes))
    }

    /// Replaces the saved state.
    pub(crate) fn write(&self, on_disk: OnDisk) {
        let _ = self.0.send(on_disk);
    }
}

fn run(state: &State, inbox: &Receiver<OnDisk>, deliver: impl Fn(Event)) {
    // A change of the voters waits for each write, which sleeps several times. On a busy host, each
    // wake-up would wait for a CPU. The event loop logs a refusal.
    let _ = priority::raise_slightly();
    let mut reported = None;
    let mut next = inbox.recv().ok();
    while let Some(newest) = next {
        // Each value replaces the previous one, so only the newest has to be written.
        let newest = inbox.try_iter().last().unwrap_or(newest);
        match state.save_membership(&newest) {
            Ok(()) => {
                reported = None;
                deliver(Event::Persisted(newest));
                next = inbox.recv().ok();
            }
            Err(problem) => {
                if reported.as_ref() != Some(&problem) {
                    tracing::error!(
                        %problem,
                        "cannot save the voters to disk; the node keeps its VIPs, but joins no change of the voters until \
                         the write succeeds; retrying every second"
                    );
                    reported = Some(problem);
                }
                next = match inbox.recv_timeout(RETRY_INTERVAL) {
                    Ok(newer) => Some(newer),
                    Err(RecvTimeoutError::Timeout) => Some(newest),
                    Err(RecvTimeoutError::Disconnected) => None,
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn max_lease(millis: u64) -> OnDisk {
        OnDisk { longest: Duration::from_millis(millis), ..OnDisk::default() }
    }

    /// The calling thread's `rt_priority`, which is field 40 in proc_pid_stat(5).
    fn real_time_priority() -> u32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(37).unwrap().parse().unwrap()
    }

    #[test]
    fn writer_has_real_time_priority_where_permitted() {
        let dir = tempfile::tempdir().unwrap();
        let state = Arc::new(State::open(&dir.path().join("state")).unwrap());
        let (priorities, inbox) = channel();
        let deliver = move |_| priorities.send(real_time_priority()).unwrap();
        let writer = DurableWriter::start(state, deliver).unwrap();
        writer.write(max_lease(165));
        let is_permitted = std::thread::spawn(priority::raise_slightly).join().unwrap().is_ok();
        assert_eq!(inbox.recv(), Ok(u32::from(is_permitted)));
    }

    #[test]
    fn failed_write_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let state = Arc::new(State::open(&path).unwrap());
        let (events, inbox) = channel();
        let writer =
            DurableWriter::start(state.clone(), move |event| events.send(event).unwrap()).unwrap();
        let persisted = || match inbox.recv_timeout(Duration::from_secs(30)) {
            Ok(Event::Persisted(on_disk)) => on_disk,
            other => panic!("{other:?}"),
        };
        writer.write(max_lease(165));
        assert_eq!(persisted(), max_lease(165));
        assert_eq!(state.membership(), Ok(max_lease(165)));

        let away = dir.path().join("away");
        std::fs::rename(&path, &away).unwrap();
        writer.write(max_lease(300));
        assert!(
            inbox.recv_timeout(Duration::from_millis(200)).is_err(),
            "the directory is missing"
        );
        std::fs::rename(&away, &path).unwrap();
        assert_eq!(persisted(), max_lease(300));
        assert_eq!(state.membership(), Ok(max_lease(300)));
    }
}
