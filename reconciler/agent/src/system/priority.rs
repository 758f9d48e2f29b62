//! The priority of the threads that a lease depends on: real time where permitted, and memory that
//! is never swapped out.
//!
//! In: nothing. Out: a thread with that priority, or the kernel's refusal. Not here: the code that
//! runs at that priority (`event_loop`, `disk::durable_writer`).

use std::io;

use nix::sys::mman::{MlockAllFlags, mlockall};

/// Below the kernel's own threads, above all ordinary ones.
const EVENT_LOOP: i32 = 10;
/// Above all ordinary threads too, but the event loop interrupts it.
const LOWEST: i32 = 1;
/// The largest page size of the supported architectures.
const MAX_PAGE_SIZE: usize = 64 * 1024;

/// Locks the current pages in memory, and future pages on first use. Call this before the first
/// thread starts: an existing stack is locked whole, and most of its 2 MiB are never used.
pub(crate) fn lock_memory() {
    let later = MlockAllFlags::MCL_FUTURE | MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT);
    if let Err(error) = mlockall(MlockAllFlags::MCL_CURRENT).and_then(|()| mlockall(later)) {
        tracing::debug!(%error, "cannot lock memory: swapping may block the event loop");
    }
    release_unused_code();
    #[cfg(target_env = "gnu")]
    release_large_buffers();
}

/// Makes glibc return large buffers to the kernel, as musl does. By default it raises both limits
/// to fit the largest buffer so far (mallopt(3)), so each thread that once handled the whole
/// history would keep that much locked memory.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "neither std nor nix configure the allocator")]
fn release_large_buffers() {
    const LARGE: libc::c_int = 512 << 10;
    // SAFETY: the calls take only numbers, and lock the allocator themselves.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 2 * LARGE);
    }
}

/// Takes the code of the Kubernetes process, the lab and the importers out of this process's
/// memory. `packaging/unlocked.ld` collects that code in one section. In other builds the section
/// has only this function.
#[expect(unsafe_code, reason = "only the linker knows the bounds of a section")]
#[unsafe(link_section = "rendezvip_unlocked")]
#[inline(never)]
fn release_unused_code() {
    unsafe extern "C" {
        static __start_rendezvip_unlocked: u8;
        static __stop_rendezvip_unlocked: u8;
    }
    let section = &raw const __start_rendezvip_unlocked;
    let start = section.addr().next_multiple_of(MAX_PAGE_SIZE);
    let end = (&raw const __stop_rendezvip_unlocked).addr() / MAX_PAGE_SIZE * MAX_PAGE_SIZE;
    if start >= end {
        return;
    }
    let pages = section.with_addr(start).cast_mut().cast::<libc::c_void>();
    // SAFETY: the pages are read-only code, which the kernel reads from the binary again on demand.
    unsafe {
        libc::munlock(pages, end - start);
        libc::madvise(pages, end - start, libc::MADV_DONTNEED);
    }
}

/// Gives the calling thread the real-time priority of the event loop.
pub fn raise() -> io::Result<()> {
    set(EVENT_LOOP)
}

/// Gives the calling thread a real-time priority below that of the event loop.
pub(crate) fn raise_slightly() -> io::Result<()> {
    set(LOWEST)
}

fn set(sched_priority: i32) -> io::Result<()> {
    let parameters = libc::sched_param { sched_priority };
    // SAFETY: the structure lives through the call, which only reads it. PID 0 is the calling
    // thread.
    #[expect(unsafe_code, reason = "neither std nor nix set a thread's scheduling policy")]
    let status = unsafe {
        libc::sched_setscheduler(
            0,
            libc::SCHED_RR | libc::SCHED_RESET_ON_FORK,
            &raw const parameters,
        )
    };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The resident part of the mapping that contains this address, in KiB.
    fn resident(address: usize) -> u64 {
        let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let contains_address = |line: &str| {
            let range = line.split_once(' ').and_then(|(range, _)| range.split_once('-'));
            let ends = range
                .map(|(from, to)| (usize::from_str_radix(from, 16), usize::from_str_radix(to, 16)));
            matches!(ends, Some((Ok(from), Ok(to))) if (from..to).contains(&address))
        };
        let mut fields = maps.lines().skip_while(|line| !contains_address(line));
        let rss = fields.find_map(|line| line.strip_prefix("Rss:")).unwrap();
        rss.trim().trim_end_matches(" kB").parse().unwrap()
    }

    #[test]
    fn thread_takes_only_the_stack_it_uses() {
        lock_memory();
        // The C library keeps the stacks of earlier threads, but none of this size.
        let stack = std::thread::Builder::new().stack_size(16 << 20).spawn(|| {
            let here = 0_u8;
            resident((&raw const here).addr())
        });
        let stack = stack.unwrap().join().unwrap();
        assert!(stack < 1_024, "{stack} KiB");
    }
}
