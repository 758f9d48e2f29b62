//! Waits until a descriptor is ready or a deadline has passed.
//!
//! In: descriptors, a deadline. Out: those that are [`Ready`]. Not here: reading them
//! (`event_loop`).
//!
//! The kernel keeps the descriptors and the deadline from one wait to the next, so most waits are
//! one system call. `ppoll` would visit each descriptor three times in each wait, and start a
//! timer.

use std::os::fd::{AsFd, AsRawFd as _, RawFd};
use std::time::Duration;

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};

use super::error::HostError;
use rendezvip_types::time::Instant;

/// Maximum number of descriptors that one wait reports. The kernel reports the others next.
const AT_ONCE: usize = 64;

/// The descriptors that a wait reported. Reading the others would cost a system call each.
#[derive(Debug, Default)]
pub(crate) struct Ready(Vec<RawFd>);

impl Ready {
    /// Whether this descriptor is ready.
    pub(crate) fn has(&self, descriptor: &impl AsFd) -> bool {
        self.0.contains(&descriptor.as_fd().as_raw_fd())
    }
}

/// The descriptors and the deadline of the next wait.
#[derive(Debug)]
pub(crate) struct Poller {
    epoll: Epoll,
    timer: TimerFd,
    deadline: Option<Instant>,
    /// The events that the kernel waits for, by the number of the descriptor.
    watched: Vec<Option<EpollFlags>>,
    /// The kernel had no memory to watch these, so they count as ready after the next wait.
    refused: Vec<RawFd>,
}

fn place_of(descriptor: &impl AsFd) -> usize {
    descriptor.as_fd().as_raw_fd().unsigned_abs() as usize
}

impl Poller {
    /// A poller that watches nothing yet.
    pub(crate) fn new() -> Result<Self, HostError> {
        let open = || {
            let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
            let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC)?;
            epoll.add(&timer, EpollEvent::new(EpollFlags::EPOLLIN, place_of(&timer) as u64))?;
            Ok(Self { epoll, timer, deadline: None, watched: Vec::new(), refused: Vec::new() })
        };
        open().map_err(|error: nix::Error| {
            HostError::admin("make", "an epoll instance", error as i32)
        })
    }

    /// Waits for these events of a descriptor from now on, and for its errors. Call
    /// [`Self::forget`] before it is closed, because the next descriptor gets its number.
    pub(crate) fn watch(&mut self, descriptor: &impl AsFd, events: EpollFlags) {
        let place = place_of(descriptor);
        if self.watched.len() <= place {
            self.watched.resize(place + 1, None);
        }
        let mut event = EpollEvent::new(events, place as u64);
        let changed = match self.watched[place] {
            Some(known) if known == events => return,
            Some(_) => self.epoll.modify(descriptor, &mut event),
            None => self.epoll.add(descriptor, event),
        };
        match changed {
            Ok(()) => self.watched[place] = Some(events),
            Err(_) => self.refused.push(descriptor.as_fd().as_raw_fd()),
        }
    }

    /// Waits for input on a descriptor, or for nothing.
    pub(crate) fn watch_if(&mut self, is_wanted: bool, descriptor: &impl AsFd) {
        if is_wanted {
            self.watch(descriptor, EpollFlags::EPOLLIN)
        } else {
            self.forget(descriptor)
        }
    }

    /// Stops watching a descriptor.
    pub(crate) fn forget(&mut self, descriptor: &impl AsFd) {
        if self.watched.get_mut(place_of(descriptor)).and_then(Option::take).is_some() {
            let _ = self.epoll.delete(descriptor);
        }
    }

    /// Waits until then at the latest.
    pub(crate) fn wait(&mut self, now: Instant, until: Instant) -> Ready {
        if until > now && self.deadline != Some(until) {
            let end = Expiration::OneShot(Duration::from_micros(until.as_micros()).into());
            self.deadline =
                self.timer.set(end, TimerSetTimeFlags::TFD_TIMER_ABSTIME).ok().map(|()| until);
        }
        // An expired timer stays readable until it is set again.
        let timeout = if until > now && self.deadline.is_some() {
            EpollTimeout::NONE
        } else {
            EpollTimeout::ZERO
        };
        let mut events = [EpollEvent::empty(); AT_ONCE];
        let count = self.epoll.wait(&mut events, timeout).unwrap_or(0);
        let reported =
            events[..count].iter().filter_map(|event| RawFd::try_from(event.data()).ok());
        Ready(reported.chain(self.refused.drain(..)).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::system::clock;

    fn wait(poller: &mut Poller, millis: u64) -> (Ready, bool) {
        let until = clock::now() + Duration::from_millis(millis);
        (poller.wait(clock::now(), until), clock::now() >= until)
    }

    #[test]
    fn only_watched_input_ends_a_wait() {
        let (mut poller, (ours, mut theirs)) =
            (Poller::new().unwrap(), UnixStream::pair().unwrap());
        poller.watch_if(true, &ours);
        for _ in 0..2 {
            let (ready, is_over) = wait(&mut poller, 3);
            assert!(is_over && !ready.has(&ours));
        }
        theirs.write_all(b"x").unwrap();
        assert!(wait(&mut poller, 60_000).0.has(&ours));
        poller.watch(&ours, EpollFlags::empty());
        assert!(wait(&mut poller, 3).1, "its input may wait");
        drop(theirs);
        assert!(wait(&mut poller, 60_000).0.has(&ours), "its end may not");
        poller.watch_if(false, &ours);
        assert!(wait(&mut poller, 3).1);
    }

    #[test]
    fn descriptor_with_a_used_number_is_watched() {
        let (mut poller, (old, _peer)) = (Poller::new().unwrap(), UnixStream::pair().unwrap());
        let (mut old, (new, mut theirs)) = (old.into(), UnixStream::pair().unwrap());
        poller.watch_if(true, &old);
        poller.forget(&old);
        nix::unistd::dup2(&new, &mut old).unwrap();
        poller.watch_if(true, &old);
        theirs.write_all(b"x").unwrap();
        assert!(wait(&mut poller, 1_000).0.has(&old));
    }

    #[test]
    fn refused_descriptor_is_read_in_each_round() {
        let (mut poller, file) = (Poller::new().unwrap(), tempfile::tempfile().unwrap());
        poller.watch_if(true, &file);
        assert!(wait(&mut poller, 1).0.has(&file));
    }
}
