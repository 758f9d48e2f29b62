//! Threads of the agent and the lab: a panic ends the process, and some threads are joined.
//!
//! In: a name and a function. Out: a handle. Not here: the event loop's thread, whose panic is
//! recorded first (`run`).

use std::thread::{Builder, JoinHandle};

/// Starts a thread with a name that `ps -T` shows. A panic aborts the process: without the thread a
/// part of the daemon would be dead, and the service manager would not notice.
pub fn start(name: &str, run: impl FnOnce() + Send + 'static) -> std::io::Result<JoinHandle<()>> {
    Builder::new().name(name.to_owned()).spawn(|| {
        let _guard = AbortOnPanic;
        run();
    })
}

struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

/// A thread that is joined when this is dropped. Rust drops fields in the order of their
/// declaration, so the field that stops the thread has to come before this one.
#[derive(Debug)]
pub struct Joined(Option<JoinHandle<()>>);

impl Joined {
    /// Starts the thread as [`start`] does.
    pub fn start(name: &str, run: impl FnOnce() + Send + 'static) -> std::io::Result<Self> {
        start(name, run).map(|thread| Self(Some(thread)))
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            let _ = thread.join();
        }
    }
}
