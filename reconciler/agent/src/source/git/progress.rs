//! The lines that the child process writes to the daemon.
//!
//! In: progress and answers of a job. Out: [`Line`]s on standard output. Not here: the jobs
//! (`child`).

use std::io::Write as _;
use std::time::{Duration, Instant};

use super::protocol::Line;

/// Minimum time between two reports of progress.
const PROGRESS: Duration = Duration::from_millis(500);

pub(crate) fn send(line: &Line) {
    if let Ok(text) = serde_json::to_string(line) {
        let mut out = std::io::stdout().lock();
        let _ = writeln!(out, "{text}");
        let _ = out.flush();
    }
}

/// Reports progress to the parent.
pub(crate) fn report_progress() {
    send(&Line::Progress);
}

/// Reports progress, at most once in [`PROGRESS`].
pub(crate) fn ticker() -> impl FnMut() {
    let mut last = Instant::now();
    move || {
        if last.elapsed() >= PROGRESS {
            last = Instant::now();
            report_progress();
        }
    }
}
