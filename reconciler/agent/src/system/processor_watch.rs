//! Moves the event loop to another CPU if a system call blocks the one that it waits for.
//!
//! In: the waits of the event loop. Out: the CPUs that it may use. Not here: its priority
//! (`priority`).
//!
//! With `preempt=none` or `preempt=voluntary`, a system call keeps its CPU until it ends,
//! also from real-time threads. Loading a ruleset with 300,000 networks takes most of a second, and
//! a lease may survive only 40 ms. The kernel wakes a thread on the CPU where it ran last,
//! and leaves it there.
//!
//! The watchers sleep until a wait of the event loop outlasts its deadline, so they do not wake at
//! rest. Timers still expire on a blocked CPU. A datagram that arrives earlier waits for that
//! deadline, a heartbeat at most.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use nix::unistd::Pid;

use super::priority;
use super::thread;
use rendezvip_types::time::Instant;

/// Delay from the event loop's deadline to the first check, and between checks while it is overdue.
const PAUSE: Duration = Duration::from_millis(4);

/// Maximum length of the kernel's text about a thread: 52 numbers and a name.
const STAT: usize = 2_048;

/// Longer than a thread takes to wake up.
const WAKES_UP: Duration = Duration::from_millis(1);

/// The event loop's side of the watch. It is inactive before its start, and on a host with one
/// CPU.
#[derive(Debug, Default)]
pub(crate) struct ProcessorWatch {
    waiting: Option<Arc<Waiting>>,
    deadline: Instant,
}

#[derive(Debug)]
struct Waiting {
    /// The event loop waits for events, so the kernel has no reason to list it as running.
    waits: AtomicBool,
    overdue: TimerFd,
}

/// The kernel's view of a thread (proc_pid_stat(5)).
#[derive(Debug, PartialEq, Eq)]
struct Seen {
    /// The thread runs, or would if it had a CPU.
    is_runnable: bool,
    /// The CPU on which the thread runs or ran last.
    processor: usize,
}

impl Seen {
    /// Reads the text of `/proc/PID/task/TID/stat`. The second field is a name in parentheses.
    fn parse(text: &str) -> Option<Self> {
        let (_, after_name) = text.rsplit_once(") ")?;
        let mut fields = after_name.split(' ');
        let is_runnable = fields.next()? == "R";
        Some(Self { is_runnable, processor: fields.nth(35)?.parse().ok()? })
    }
}

impl ProcessorWatch {
    /// Watches the calling thread for as long as it runs, from two other threads. One system call
    /// blocks one CPU, and no CPU serves both watchers.
    pub(crate) fn start(&mut self) -> std::io::Result<()> {
        let event_loop = nix::unistd::gettid();
        let all = processors(&sched_getaffinity(event_loop)?);
        if all.len() < 2 {
            return Ok(());
        }
        let overdue = TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC)?;
        let waiting =
            self.waiting.insert(Arc::new(Waiting { waits: AtomicBool::new(false), overdue }));
        for half in [0, 1] {
            let own = set_of(all.iter().copied().skip(half).step_by(2));
            let all = all.clone();
            let waiting = waiting.clone();
            thread::start("processor_watch", move || {
                let _ = sched_setaffinity(Pid::from_raw(0), &own);
                let _ = priority::raise();
                watch(event_loop, &all, &waiting);
            })?;
        }
        Ok(())
    }

    /// Runs a wait of the event loop, which should return by this deadline.
    pub(crate) fn during<T>(&mut self, deadline: Instant, wait: impl FnOnce() -> T) -> T {
        let Some(waiting) = &self.waiting else { return wait() };
        if std::mem::replace(&mut self.deadline, deadline) != deadline {
            let first = Duration::from_micros(deadline.as_micros()) + PAUSE;
            let looks = Expiration::IntervalDelayed(first.into(), PAUSE.into());
            let _ = waiting.overdue.set(looks, TimerSetTimeFlags::TFD_TIMER_ABSTIME);
        }
        waiting.waits.store(true, Ordering::Relaxed);
        let result = wait();
        waiting.waits.store(false, Ordering::Relaxed);
        result
    }
}

fn watch(event_loop: Pid, all: &[usize], waiting: &Waiting) {
    let Ok(stat) = File::open(format!("/proc/self/task/{event_loop}/stat")) else { return };
    // Opening the file again would take three times as long as reading it.
    let look = || {
        let mut text = [0; STAT];
        let length = stat.read_at(&mut text, 0).ok()?;
        Seen::parse(std::str::from_utf8(&text[..length]).ok()?)
    };
    let is_stuck = |seen: &Seen| seen.is_runnable && waiting.waits.load(Ordering::Relaxed);
    let mut has_moved = false;
    while let Some(seen) = look() {
        if is_stuck(&seen) {
            // The event loop may just be waking up.
            std::thread::sleep(WAKES_UP);
            if look().is_some_and(|again| again == seen && is_stuck(&again)) {
                let others = set_of(all.iter().copied().filter(|one| *one != seen.processor));
                has_moved |= sched_setaffinity(event_loop, &others).is_ok();
                tracing::debug!(
                    processor = seen.processor,
                    "a system call blocks a CPU; the event loop moves to another one"
                );
            }
        } else if std::mem::take(&mut has_moved) {
            let _ = sched_setaffinity(event_loop, &set_of(all.iter().copied()));
        }
        if has_moved || waiting.overdue.wait().is_err() {
            std::thread::sleep(PAUSE);
        }
    }
}

fn processors(set: &CpuSet) -> Vec<usize> {
    (0..CpuSet::count()).filter(|one| set.is_set(*one).unwrap_or(false)).collect()
}

fn set_of(processors: impl Iterator<Item = usize>) -> CpuSet {
    let mut set = CpuSet::new();
    for processor in processors {
        let _ = set.set(processor);
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_tells_where_a_thread_runs() {
        let text = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let seen = Seen::parse(&text).unwrap();
        assert!(seen.is_runnable && seen.processor < CpuSet::count(), "{text}");
        let odd = text.replacen('(', "(a) S 1 (", 1);
        assert_eq!(Seen::parse(&odd), Some(seen), "a program may have any name");
        assert_eq!(Seen::parse("7 (x) R 1"), None);
    }
}
