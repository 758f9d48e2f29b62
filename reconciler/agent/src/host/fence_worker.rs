//! The fence worker renews the leases in the kernel, so that the event loop need not wait for firewalls of other
//! programs.
//!
//! In: the host as the engine wants it and the interfaces to guard, from the event loop. Out: the same in the kernel, and errors.
//! Not here: the rules of the fence (`nft`), who holds a lease and until when (`engine`).
//!
//! The kernel runs one nftables transaction at a time in a network namespace. While another program loads a large
//! ruleset, every other transaction waits, for hundreds of milliseconds. An event loop that waits too sends no
//! heartbeat, and the node loses its VIPs.
//!
//! Three changes need not wait for the kernel:
//! - A later end of a lease, which takes a transaction only if frames cannot extend it.
//!   Until then the kernel only ends the answers earlier. The end is absolute, so a renewal
//!   that arrives after it has no effect.
//! - The interfaces with the fence. No VIP starts there before, because every other change first completes the waiting
//!   ones.
//! - A new table after another program deleted it. To wait would not bring it sooner.
//!
//! All other changes are in the kernel when the call returns. So a node tells the truth when it reports that it stopped
//! a VIP or gave up its lease.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::device::Device;
use super::nft::{Coverage, Fence};
use crate::system::clock;
use crate::system::error::{HostCode, HostError};
use crate::system::priority;
use crate::system::thread;
use rendezvip_core::engine::host::HostState;
use rendezvip_core::time::Instant;
use rendezvip_core::vip::Vip;

/// Changes that may be delayed.
#[derive(Debug, Default)]
struct Pending {
    interfaces: Option<Vec<Device>>,
    /// A thread has taken `interfaces`, and waits for the kernel.
    is_placing: bool,
    /// Another program changed the table.
    rebuild: bool,
    state: Option<HostState>,
    /// The state that was wanted last. None after a refusal, when the fence is closed.
    last: Option<HostState>,
    failure: Option<HostError>,
    ended: bool,
}

impl Pending {
    const fn is_empty(&self) -> bool {
        self.interfaces.is_none() && !self.rebuild && self.state.is_none()
    }
}

/// Whether the kernel may learn of the new state later: the host may only answer for longer.
fn may_wait(old: &HostState, new: &HostState) -> bool {
    let is_later = |old: Option<Instant>, new: Option<Instant>| {
        old == new || old.zip(new).is_some_and(|(old, new)| new >= old && clock::now() < old)
    };
    let serves = |state: &HostState, vip: &Vip| state.vips.attachment(*vip).is_some();
    is_later(old.lease, new.lease)
        && is_later(old.alone, new.alone)
        && (&old.guarded, &old.may_be_alone, &old.macs) == (&new.guarded, &new.may_be_alone, &new.macs)
        && new.vips.changed_since(&old.vips).iter().all(|vip| serves(old, vip) == serves(new, vip))
}

#[derive(Debug)]
struct Shared {
    /// Always lock this before `pending`, so that changes taken from there are in the kernel before another thread gets
    /// the fence.
    fence: Mutex<Fence>,
    pending: Mutex<Pending>,
    changed: Condvar,
    /// A copy of [`Fence::are_frames_failing`], for threads that must not wait for the fence.
    are_frames_failing: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A thread of the agent that panics ends the process.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    /// Completes the waiting changes.
    fn catch_up(&self, fence: &mut Fence) -> Result<(), HostError> {
        let (interfaces, rebuild, state) = {
            let mut pending = lock(&self.pending);
            pending.is_placing = pending.interfaces.is_some();
            (pending.interfaces.take(), std::mem::take(&mut pending.rebuild), pending.state.take())
        };
        let is_placing = interfaces.is_some();
        let result = Self::apply(fence, interfaces, rebuild, state);
        self.are_frames_failing.store(fence.are_frames_failing(), Ordering::Relaxed);
        if is_placing {
            lock(&self.pending).is_placing = false;
        }
        result
    }

    fn apply(
        fence: &mut Fence,
        interfaces: Option<Vec<Device>>,
        rebuild: bool,
        state: Option<HostState>,
    ) -> Result<(), HostError> {
        if rebuild {
            fence.rebuild()?;
        }
        match interfaces.map_or(Ok(()), |interfaces| fence.interfaces(&interfaces)) {
            // The interface has disappeared, and the next notification reports it.
            Err(error) if error.code == HostCode::InterfaceMissing => {
                tracing::warn!(%error, "an interface disappeared before the fence was placed on it; waiting for the kernel's next notice");
            }
            placed => placed?,
        }
        state.map_or(Ok(()), |state| fence.follow(&state))
    }

    fn work(&self, failed: impl Fn()) {
        loop {
            {
                let idle = |pending: &mut Pending| pending.is_empty() && !pending.ended;
                let pending = self.changed.wait_while(lock(&self.pending), idle);
                if pending.unwrap_or_else(PoisonError::into_inner).ended {
                    return;
                }
            }
            let result = self.catch_up(&mut lock(&self.fence));
            if let Err(error) = result {
                lock(&self.pending).failure = Some(error);
                failed();
            }
        }
    }
}

/// Ends the thread when it is dropped, also by a panic of the event loop.
#[derive(Debug)]
struct End(Arc<Shared>);

impl Drop for End {
    fn drop(&mut self) {
        lock(&self.0.pending).ended = true;
        self.0.changed.notify_one();
    }
}

/// The fence, and the thread that renews its leases.
#[derive(Debug)]
pub struct FenceWorker {
    shared: Arc<Shared>,
    end: End,
    thread: thread::Joined,
    coverage: Coverage,
}

impl FenceWorker {
    /// Starts the thread. It calls `failed` when [`failure`](Self::failure) has an error.
    pub fn start(fence: Fence, failed: impl Fn() + Send + 'static) -> io::Result<Self> {
        let coverage = fence.coverage();
        let (fence, pending) = (Mutex::new(fence), Mutex::default());
        let shared =
            Arc::new(Shared { fence, pending, changed: Condvar::new(), are_frames_failing: AtomicBool::new(false) });
        let worker = shared.clone();
        let thread = thread::Joined::start("fence", move || {
            let _ = priority::raise();
            worker.work(failed);
        })?;
        Ok(Self { end: End(shared.clone()), shared, thread, coverage })
    }

    /// The outgoing frames that pass the fence.
    pub const fn coverage(&self) -> Coverage {
        self.coverage
    }

    /// Whether the frames that extend a lease keep failing.
    pub fn are_frames_failing(&self) -> bool {
        self.shared.are_frames_failing.load(Ordering::Relaxed)
    }

    /// Takes the kernel to this state. Waits for it, unless the host may only answer for longer.
    pub fn follow(&self, wanted: &HostState) -> Result<(), HostError> {
        let mut pending = lock(&self.shared.pending);
        match pending.last.take() {
            Some(last) if last == *wanted => {
                pending.last = Some(last);
                return Ok(());
            }
            Some(last) if may_wait(&last, wanted) => {
                (pending.last, pending.state) = (Some(wanted.clone()), Some(wanted.clone()));
                // Otherwise the worker would wake only to wait for this lock.
                drop(pending);
                self.shared.changed.notify_one();
                return Ok(());
            }
            _ => drop(pending),
        }
        let mut fence = self.lock();
        lock(&self.shared.pending).state = Some(wanted.clone());
        self.shared.catch_up(&mut fence)?;
        lock(&self.shared.pending).last = Some(wanted.clone());
        Ok(())
    }

    /// Puts the fence on exactly these interfaces. Does not wait for the kernel.
    pub fn place(&self, interfaces: Vec<Device>) {
        lock(&self.shared.pending).interfaces = Some(interfaces);
        self.shared.changed.notify_one();
    }

    /// Whether a call to [`place`](Self::place) is still in progress.
    pub fn is_placing(&self) -> bool {
        let pending = lock(&self.shared.pending);
        pending.is_placing || pending.interfaces.is_some()
    }

    /// Rebuilds the table after another program changed it. Does not wait for the kernel, which may be at work for that program.
    pub fn rebuild(&self) {
        lock(&self.shared.pending).rebuild = true;
        self.shared.changed.notify_one();
    }

    /// Ends both leases now. Waits for the kernel.
    pub fn close(&self) -> Result<(), HostError> {
        let mut fence = self.lock();
        {
            let mut pending = lock(&self.shared.pending);
            (pending.state, pending.last) = (None, None);
        }
        fence.close()
    }

    /// The fence itself. Waiting changes wait for longer.
    pub fn lock(&self) -> MutexGuard<'_, Fence> {
        lock(&self.shared.fence)
    }

    /// The kernel's refusal of a delayed change since the last call, if any.
    pub fn failure(&self) -> Option<HostError> {
        lock(&self.shared.pending).failure.take()
    }

    /// Ends the thread without completing the waiting changes.
    pub fn stop(self) -> Fence {
        let Self { shared, end, thread, coverage: _ } = self;
        drop(end);
        drop(thread);
        let shared = Arc::into_inner(shared).expect("the thread that shared the fence has ended");
        shared.fence.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
