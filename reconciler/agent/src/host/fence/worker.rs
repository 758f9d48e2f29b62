//! The fence worker runs nftables transactions, so that the event loop need not wait for the
//! firewalls of other programs. The worker sleeps while frames extend the leases.
//!
//! The kernel runs one nftables transaction at a time in a network namespace. While another program
//! loads a large ruleset, every other transaction waits, for hundreds of milliseconds. An event
//! loop that waits too sends no heartbeat, and the node loses its VIPs.
//!
//! Three changes need not wait for the kernel:
//! - A later end of a lease, which takes a transaction only if frames cannot extend it.
//!   Until then the kernel only ends the answers earlier. The end is absolute, so a renewal
//!   that arrives after it has no effect.
//! - The interfaces with the fence. No VIP starts there before, because every other change first
//!   completes the waiting ones.
//! - A new table after another program deleted it. To wait would not bring it sooner.
//!
//! All other changes are in the kernel when the call returns. So a node tells the truth when it
//! reports that it stopped a VIP or gave up its lease.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::{Coverage, Fence};
use crate::host::netlink::device::Device;
use crate::system::clock;
use crate::system::error::{HostCode, HostError};
use crate::system::priority;
use crate::system::thread;
use rendezvip_engine::host::HostState;
use rendezvip_types::time::Instant;

/// Changes that are not in the kernel yet.
#[derive(Debug, Default)]
struct Changes {
    interfaces: Option<Vec<Device>>,
    /// Another program changed the table.
    rebuild: bool,
    state: Option<HostState>,
    /// Frames failed to extend a lease.
    renew: bool,
}

/// The state through which the event loop and the worker communicate.
#[derive(Debug, Default)]
struct Pending {
    changes: Changes,
    /// A thread has taken new interfaces from `changes`, and waits for the kernel.
    is_placing: bool,
    /// The state that was wanted last. None after a refusal, when the fence is closed.
    last: Option<HostState>,
    failure: Option<HostError>,
    ended: bool,
}

impl Changes {
    const fn is_empty(&self) -> bool {
        self.interfaces.is_none() && !self.rebuild && self.state.is_none() && !self.renew
    }

    fn apply(self, fence: &mut Fence) -> Result<(), HostError> {
        if self.rebuild {
            fence.rebuild()?;
        }
        if let Some(interfaces) = &self.interfaces
            && let Err(error) = fence.interfaces(interfaces)
        {
            if error.code != HostCode::InterfaceMissing {
                return Err(error);
            }
            tracing::warn!(
                %error,
                "cannot add nftables rules to an interface that has disappeared; retrying when \
                 the interfaces change"
            );
        }
        if let Some(state) = &self.state {
            fence.follow(state)?;
        }
        if self.renew {
            fence.renew()?;
        }
        Ok(())
    }
}

/// Whether the kernel may get the new state later, because the state changes nothing in the fence
/// but to extend a lease.
fn may_wait(old: &HostState, new: &HostState) -> bool {
    if !keeps_or_extends(old.lease, new.lease) || !keeps_or_extends(old.alone, new.alone) {
        return false;
    }
    if old.guarded != new.guarded || old.may_be_alone != new.may_be_alone || old.macs != new.macs {
        return false;
    }
    let changed = new.vips.changed_since(&old.vips);
    changed
        .iter()
        .all(|vip| old.vips.attachment(*vip).is_some() == new.vips.attachment(*vip).is_some())
}

/// Whether the end of a lease is unchanged, or moves later while the lease still lasts.
fn keeps_or_extends(old: Option<Instant>, new: Option<Instant>) -> bool {
    match (old, new) {
        (Some(old), Some(new)) if new > old => clock::now() < old,
        _ => old == new,
    }
}

#[derive(Debug)]
struct Shared {
    /// Always lock this before `pending`, so that changes taken from there are in the kernel before
    /// another thread gets the fence.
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
    /// Applies the pending changes.
    fn apply_pending(&self, fence: &mut Fence) -> Result<(), HostError> {
        let mut pending = lock(&self.pending);
        let changes = std::mem::take(&mut pending.changes);
        let is_placing = changes.interfaces.is_some();
        pending.is_placing = is_placing;
        // The event loop must be able to queue changes while this thread waits for the kernel.
        drop(pending);
        let result = changes.apply(fence);
        self.are_frames_failing.store(fence.are_frames_failing(), Ordering::Relaxed);
        if is_placing {
            lock(&self.pending).is_placing = false;
        }
        result
    }

    /// Extends the leases without waiting for the kernel or the worker.
    fn extend(&self, wanted: &HostState) {
        // Frames must not overtake a change that is pending or in progress.
        if let Ok(mut fence) = self.fence.try_lock()
            && fence.can_extend()
            && self.is_idle()
        {
            let has_arrived = fence.extend(wanted);
            self.are_frames_failing.store(fence.are_frames_failing(), Ordering::Relaxed);
            if has_arrived {
                return;
            }
            lock(&self.pending).changes.renew = true;
        } else {
            lock(&self.pending).changes.state = Some(wanted.clone());
        }
        self.changed.notify_one();
    }

    /// Whether the kernel has accepted every change so far. The caller must hold the fence.
    fn is_idle(&self) -> bool {
        let pending = lock(&self.pending);
        pending.changes.is_empty() && pending.failure.is_none()
    }

    /// Waits until a change is pending. Returns false once the thread must end.
    fn wait_for_changes(&self) -> bool {
        let woken = self.changed.wait_while(lock(&self.pending), |pending| {
            pending.changes.is_empty() && !pending.ended
        });
        !woken.unwrap_or_else(PoisonError::into_inner).ended
    }

    fn work(&self, failed: impl Fn()) {
        while self.wait_for_changes() {
            let mut fence = lock(&self.fence);
            if let Err(error) = self.apply_pending(&mut fence) {
                lock(&self.pending).failure = Some(error);
                drop(fence);
                failed();
            }
        }
    }
}

/// Ends the thread when it is dropped, also by a panic of the event loop.
#[derive(Debug)]
struct EndOnDrop(Arc<Shared>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        lock(&self.0.pending).ended = true;
        self.0.changed.notify_one();
    }
}

/// The fence, and the thread for its slow changes.
#[derive(Debug)]
pub struct FenceWorker {
    shared: Arc<Shared>,
    end: EndOnDrop,
    thread: thread::Joined,
    coverage: Coverage,
}

impl FenceWorker {
    /// Starts the thread. It calls `failed` when [`failure`](Self::failure) has an error.
    pub fn start(fence: Fence, failed: impl Fn() + Send + 'static) -> io::Result<Self> {
        let coverage = fence.coverage();
        let shared = Arc::new(Shared {
            fence: Mutex::new(fence),
            pending: Mutex::default(),
            changed: Condvar::new(),
            are_frames_failing: AtomicBool::new(false),
        });
        let worker = shared.clone();
        let thread = thread::Joined::start("fence", move || {
            let _ = priority::raise();
            worker.work(failed);
        })?;
        Ok(Self { end: EndOnDrop(shared.clone()), shared, thread, coverage })
    }

    /// The outgoing frames that pass the fence.
    pub const fn coverage(&self) -> Coverage {
        self.coverage
    }

    /// Whether the frames that extend a lease keep failing.
    pub(crate) fn are_frames_failing(&self) -> bool {
        self.shared.are_frames_failing.load(Ordering::Relaxed)
    }

    /// Applies a state to the fence. Waits for the kernel, unless the state only extends a lease.
    pub fn follow(&self, wanted: &HostState) -> Result<(), HostError> {
        let mut pending = lock(&self.shared.pending);
        match pending.last.take() {
            Some(last) if last == *wanted => {
                pending.last = Some(last);
                return Ok(());
            }
            Some(last) if may_wait(&last, wanted) => {
                pending.last = Some(wanted.clone());
                drop(pending);
                self.shared.extend(wanted);
                return Ok(());
            }
            _ => drop(pending),
        }
        let mut fence = self.lock();
        lock(&self.shared.pending).changes.state = Some(wanted.clone());
        self.shared.apply_pending(&mut fence)?;
        lock(&self.shared.pending).last = Some(wanted.clone());
        Ok(())
    }

    /// Puts the fence on exactly these interfaces. Does not wait for the kernel.
    pub fn place(&self, interfaces: Vec<Device>) {
        lock(&self.shared.pending).changes.interfaces = Some(interfaces);
        self.shared.changed.notify_one();
    }

    /// Whether a call to [`place`](Self::place) is still in progress.
    pub fn is_placing(&self) -> bool {
        let pending = lock(&self.shared.pending);
        pending.is_placing || pending.changes.interfaces.is_some()
    }

    /// Rebuilds the table after another program changed it. Does not wait for the kernel, which may
    /// be at work for that program.
    pub fn rebuild(&self) {
        lock(&self.shared.pending).changes.rebuild = true;
        self.shared.changed.notify_one();
    }

    /// Ends both leases now. Waits for the kernel.
    pub(crate) fn close(&self) -> Result<(), HostError> {
        let mut fence = self.lock();
        {
            let mut pending = lock(&self.shared.pending);
            pending.changes.state = None;
            pending.last = None;
        }
        fence.close()
    }

    /// Locks the fence. The worker applies no pending change while the caller holds the lock.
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
