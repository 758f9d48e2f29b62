//! Frames that an interface does not take at once. They are kept until it does, as long as they are
//! true.
//!
//! In: frames, VIPs that this node gave up, time. Out: frames for the interface's socket, and the
//! time of the next attempt. Not here: the socket (`packet`), which frames to send and when
//! (`announce`).
//!
//! When many VIPs move at once, the later rounds of announcements take a minute. If a first
//! announcement is lost, clients keep the dead owner's MAC address for that long.

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use super::packet::Sent;
use crate::system::error::HostError;
use rendezvip_announce::conflict::Claim;
use rendezvip_manifest::addresses::MAX_VIPS;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::Frame;

/// Maximum number of frames kept: two probes and both first announcements of the most VIPs. It
/// bounds the memory of an interface that takes nothing.
const MAX_FRAMES: usize = 4 * MAX_VIPS;
/// Maximum number of frames that are sent at once, which takes some milliseconds. The event loop
/// sends its heartbeats in between.
const MAX_BATCH: usize = 1_024;
/// Delay before a dropped frame is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// How long a dropped frame is retried. A full queue empties within milliseconds, and a lease that
/// ended by a step of the clock is renewed in the next round. A fence that stays closed for longer
/// is closed on purpose.
const RETRY_TIME: Duration = Duration::from_millis(300);

/// A frame that waits to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    bytes: Vec<u8>,
    /// End of the retries, set when the frame is first dropped.
    until: Option<Instant>,
}

impl AsRef<[u8]> for Waiting {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The frames that wait for one interface.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Frames that the socket or the last batch had no room for. The socket reports when it has
    /// room.
    waiting: VecDeque<Waiting>,
    /// Frames that the fence or a full queue dropped. Nothing reports when they can pass.
    dropped: Vec<Waiting>,
    retry_at: Instant,
}

impl Outbox {
    /// Adds `frames` to the waiting ones, passes the oldest to `port`, and keeps all that it does
    /// not take. Returns how many were sent.
    ///
    /// An error means that the interface is down or gone. Nothing is kept then, because all VIPs
    /// are announced again when it is back.
    pub fn send(
        &mut self,
        now: Instant,
        frames: Vec<Vec<u8>>,
        port: impl FnOnce(&[Waiting]) -> Result<Sent, HostError>,
    ) -> Result<usize, HostError> {
        let retry = now >= self.retry_at;
        let room = MAX_FRAMES.saturating_sub(self.waiting.len() + self.dropped.len());
        if frames.len() > room && room > 0 {
            tracing::warn!(
                frames = MAX_FRAMES,
                "clients may follow a move late: too many frames wait for the interface, so this \
                 node drops further announcements"
            );
        }
        self.waiting
            .extend(frames.into_iter().take(room).map(|bytes| Waiting { bytes, until: None }));
        if retry {
            for frame in self.dropped.drain(..).rev() {
                self.waiting.push_front(frame);
            }
        }
        if self.waiting.is_empty() {
            return Ok(0);
        }
        let size = self.waiting.len().min(MAX_BATCH);
        let outcome = port(&self.waiting.make_contiguous()[..size]);
        let outcome = outcome.inspect_err(|_| *self = Self::default())?;
        let mut batch: Vec<Waiting> =
            self.waiting.drain(..size.saturating_sub(outcome.left)).collect();
        if self.waiting.is_empty() {
            self.waiting.shrink_to(MAX_BATCH);
        }
        let mut lost = 0;
        for place in outcome.dropped {
            let Some(frame) = batch.get_mut(place) else { continue };
            if now < *frame.until.get_or_insert(now + RETRY_TIME) {
                self.dropped.push(mem::replace(frame, Waiting { bytes: Vec::new(), until: None }));
            } else {
                lost += 1;
            }
        }
        if lost > 0 {
            tracing::warn!(
                frames = lost,
                "clients may follow a move late: the kernel refused announcements for 300 ms, so \
                 this node dropped them"
            );
        }
        if retry {
            self.retry_at = now + RETRY_PAUSE;
        }
        Ok(outcome.sent)
    }

    /// Whether the interface has taken every frame.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.dropped.is_empty()
    }

    /// Whether to call `send` when the socket has room.
    pub fn wants_room(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// When to call `send` again, whether the socket has room or not.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        (!self.dropped.is_empty()).then_some(self.retry_at)
    }

    /// Discards all frames that claim these VIPs, because this node gave them up.
    pub(crate) fn gave_up(&mut self, interface: &InterfaceName, vips: &BTreeSet<Vip>) {
        let is_current = |frame: &Waiting| {
            let claim =
                Frame::parse(&frame.bytes).ok().and_then(|frame| Claim::of(interface, &frame));
            claim.is_none_or(|claim| !vips.contains(&claim.vip))
        };
        self.waiting.retain(is_current);
        self.dropped.retain(is_current);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_announce::frames::{LocalInterface, announcement};
    use rendezvip_announce::schedule::{Announcement, Form};
    use rendezvip_wire::ethernet::MacAddr;

    fn eth0() -> InterfaceName {
        InterfaceName::new("eth0").unwrap()
    }

    fn vip(number: u8) -> Vip {
        format!("10.99.0.{number}").parse().unwrap()
    }

    fn frame(number: u8) -> Vec<u8> {
        let port = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 1]));
        announcement(&Announcement { iface: eth0(), vip: vip(number), form: Form::Request }, &port)
            .to_bytes()
    }

    fn frames(numbers: impl IntoIterator<Item = u8>) -> Vec<Vec<u8>> {
        numbers.into_iter().map(frame).collect()
    }

    const fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    /// A port that takes `taken` frames and has no room for more. It drops the frames at the places
    /// in `dropped`.
    fn taking(
        taken: usize,
        dropped: &'static [usize],
        wire: &mut Vec<Vec<u8>>,
    ) -> impl FnOnce(&[Waiting]) -> Result<Sent, HostError> {
        move |batch| {
            let tried = taken.min(batch.len());
            let goes = (0..tried).filter(|place| !dropped.contains(place));
            wire.extend(goes.map(|place| batch[place].bytes.clone()));
            let dropped: Vec<usize> =
                dropped.iter().copied().filter(|place| *place < tried).collect();
            Ok(Sent { sent: tried - dropped.len(), dropped, left: batch.len() - tried })
        }
    }

    #[test]
    fn full_socket_keeps_frames_in_order() {
        let (mut outbox, mut wire) = (Outbox::default(), Vec::new());
        assert_eq!(outbox.send(at(0), frames(1..=5), taking(2, &[], &mut wire)).unwrap(), 2);
        assert!(outbox.wants_room());
        assert_eq!(outbox.send(at(1), frames([6]), taking(2, &[], &mut wire)).unwrap(), 2);
        assert_eq!(outbox.send(at(2), Vec::new(), taking(9, &[], &mut wire)).unwrap(), 2);
        assert_eq!(wire, frames(1..=6));
        assert_eq!((outbox.wants_room(), outbox.next_deadline()), (false, None));
    }

    #[test]
    fn dropped_frames_are_retried() {
        let (mut outbox, mut wire) = (Outbox::default(), Vec::new());
        outbox.send(at(0), frames(1..=3), taking(9, &[1], &mut wire)).unwrap();
        assert_eq!((outbox.wants_room(), outbox.next_deadline()), (false, Some(at(10))));
        outbox.send(at(5), frames([4]), taking(9, &[], &mut wire)).unwrap();
        assert_eq!(wire, frames([1, 3, 4]), "not yet");
        outbox.send(at(10), Vec::new(), taking(9, &[], &mut wire)).unwrap();
        assert_eq!(wire, frames([1, 3, 4, 2]));
        assert_eq!(outbox.next_deadline(), None);

        let mut tries = 0;
        outbox.send(at(100), frames([5]), taking(9, &[0], &mut wire)).unwrap();
        while let Some(due) = outbox.next_deadline() {
            outbox.send(due, Vec::new(), taking(9, &[0], &mut wire)).unwrap();
            tries += 1;
        }
        assert_eq!(tries, 30);
    }

    #[test]
    fn stopped_vip_is_announced_no_more() {
        let (mut outbox, mut wire) = (Outbox::default(), Vec::new());
        outbox.send(at(0), frames(1..=6), taking(3, &[0, 1], &mut wire)).unwrap();
        outbox.gave_up(&eth0(), &[vip(1), vip(4), vip(5)].into());
        outbox.send(at(10), Vec::new(), taking(9, &[], &mut wire)).unwrap();
        assert_eq!(wire, frames([3, 2, 6]));
    }

    /// With a high `announce.rate`, the first round of all VIPs arrives at once.
    #[test]
    fn most_vips_are_all_announced() {
        for room in [200, usize::MAX] {
            let (mut outbox, mut wire) = (Outbox::default(), Vec::new());
            let round = vec![frame(1); 2 * MAX_VIPS];
            assert!(outbox.send(at(0), round, taking(room, &[], &mut wire)).unwrap() <= MAX_BATCH);
            while outbox.wants_room() {
                outbox.send(at(1), Vec::new(), taking(room, &[], &mut wire)).unwrap();
            }
            assert_eq!(wire.len(), 2 * MAX_VIPS);
        }
    }

    #[test]
    fn outbox_is_bounded_and_forgets() {
        let (mut outbox, mut wire) = (Outbox::default(), Vec::new());
        for _ in 0..3 {
            outbox.send(at(0), vec![frame(1); MAX_FRAMES / 2], taking(0, &[], &mut wire)).unwrap();
        }
        assert_eq!(outbox.waiting.len(), MAX_FRAMES);
        let down = HostError::raw("send on", "eth0", nix::errno::Errno::ENETDOWN as i32);
        assert!(outbox.send(at(1), Vec::new(), |_| Err(down)).is_err());
        assert_eq!((outbox.wants_room(), outbox.next_deadline()), (false, None));
    }
}
