//! Stalls of the machine itself: a thread on each CPU only sleeps, and reports when it wakes
//! up late.
//!
//! In: a function to call. Out: each stall. Not here: what a stall excuses.
//!
//! A node that gets no CPU time for the length of its lease rightly loses it. A shared
//! machine stalls now and then, and creating or removing namespaces keeps the kernel busy for up to
//! 150 ms.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use super::narrator::span;
use super::now;
use rendezvip_agent::system::priority;
use rendezvip_types::time::Instant;

const SLEEP: Duration = Duration::from_millis(5);

/// Shorter stalls are not reported: they cost no node its lease, which survives 60 ms.
pub const LONG: Duration = Duration::from_millis(40);

/// A time in which a CPU ran no thread with the daemons' priority, or no thread could change an
/// interface.
#[derive(Debug, Clone, Copy)]
pub struct Stall {
    /// When the stall began.
    pub at: Instant,
    /// How long the stall lasted.
    pub length: Duration,
}

impl Stall {
    /// Whether any part of this stall is within a period.
    pub fn overlaps(&self, since: Instant, until: Instant) -> bool {
        self.at <= until && self.at + self.length >= since
    }
}

/// A machine counts as busy after this many stalls. Creating the namespaces causes a few.
const MANY: usize = 10;

/// The stalls since the start of a lab. The default has none, and watches nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stalls(Arc<Mutex<Vec<Stall>>>);

impl Stalls {
    pub(crate) fn watch() -> Self {
        let stalls = Self::default();
        let noted = stalls.clone();
        watch(move |stall| noted.0.lock().unwrap_or_else(PoisonError::into_inner).push(stall));
        stalls
    }

    pub(crate) fn all(&self) -> Vec<Stall> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// A sentence about the stalls, if the machine is busy.
    pub(crate) fn evidence(&self) -> Option<String> {
        let all = self.all();
        if all.len() < MANY {
            return None;
        }
        let longest = all.iter().map(|stall| stall.length).max()?;
        Some(format!("This machine is busy, and stalls for up to {}", span(longest)))
    }
}

/// Calls `tell` for each stall until the process ends.
pub fn watch(tell: impl Fn(Stall) + Clone + Send + 'static) {
    let Ok(all) = sched_getaffinity(Pid::from_raw(0)) else { return };
    for processor in
        (0..CpuSet::count()).filter(|processor| all.is_set(*processor).unwrap_or(false))
    {
        let tell = tell.clone();
        thread::spawn(move || {
            let mut only = CpuSet::new();
            // Without permission to stay on one CPU, it watches the one on which it wakes up.
            let _ = only.set(processor).and_then(|()| sched_setaffinity(Pid::from_raw(0), &only));
            // The priority of the daemons' event loops.
            let _ = priority::raise();
            report_late(SLEEP, || (), tell);
        });
    }
}

/// Sleeps and then works, again and again.
pub fn report_late(sleep: Duration, mut work: impl FnMut(), tell: impl Fn(Stall)) -> ! {
    loop {
        let before = now();
        thread::sleep(sleep);
        work();
        let took = now().since(before);
        if took > sleep + LONG {
            tell(Stall { at: before, length: took });
        }
    }
}
