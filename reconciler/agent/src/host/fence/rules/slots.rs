//! Describes a lease as slots of time, and builds the frames that add slots to it.
//!
//! nftables cannot compare the time with a value that a packet has stored. But a rule can round the
//! time down to its slot, and look that slot up in a set which packets fill. A lease has only slots
//! that are over by its end, so it never ends late. Its timer is rounded down too, so it may end up
//! to two slots early.

use std::time::Duration;

use crate::system::clock::LeaseEnd;

/// IEEE 802's Local Experimental EtherType 1. Only a packet socket can send it, and no IP firewall
/// sees it.
pub(crate) const ETHER_TYPE: u16 = 0x88b5;
/// Offset of the token in a frame.
pub(crate) const TOKEN_AT: u32 = 14;
/// Offset of the number of steps for which the lease's timer must run.
pub(crate) const STEPS_AT: u32 = 30;
/// Offset of the first slot. Each slot is its start time: eight bytes in the host's byte order.
pub(crate) const SLOTS_AT: u32 = 32;
/// The number of slots in each frame. One rule adds them all, and the kernel limits a rule's size.
pub(crate) const SLOTS_PER_FRAME: u32 = 16;

/// The shortest slot has 2^21 ns, about 2 ms. It serves all leases of the default timing.
const MIN_BITS: u32 = 21;
/// The longest slot has 18 minutes, which is more than any lease.
const MAX_BITS: u32 = 40;
/// A lease with more slots needs longer ones.
const MAX_SLOTS: u32 = 128;
/// A lease with fewer slots needs shorter ones, because it would end noticeably early.
const MIN_SLOTS: u32 = 20;
/// Maximum number of slots after a change of their length. It leaves room for a slightly longer
/// lease.
const MAX_SLOTS_AFTER_RESIZE: u32 = 112;
/// Each setting of the timer needs a rule. Two short slots are about one tick of the kernel's
/// timeouts.
const SLOTS_PER_STEP: u32 = 2;
/// The longest setting of the timer.
pub(crate) const MAX_STEPS: u8 = (MAX_SLOTS / SLOTS_PER_STEP) as u8;

/// The slots of one lease.
#[derive(Clone, Copy)]
pub(crate) struct Slots {
    /// A slot has 2^bits nanoseconds.
    bits: u32,
    /// A random value that each frame must contain. Only a listing of the ruleset shows it.
    token: [u8; 16],
}

/// A frame that adds slots to a lease.
pub(crate) struct Frame {
    pub bytes: Vec<u8>,
    /// The kernel adds this slot only if it has added all others of the frame.
    pub last_slot: u64,
}

impl Slots {
    /// The shortest slots, with a new token. None if the kernel has no random bytes.
    pub(crate) fn new() -> Option<Self> {
        let mut token = [0; 16];
        getrandom::fill(&mut token).ok()?;
        Some(Self { bits: MIN_BITS, token })
    }

    pub(crate) const fn token(&self) -> &[u8] {
        &self.token
    }

    const fn length(&self) -> Duration {
        Duration::from_nanos(1 << self.bits)
    }

    /// The bits of a time that name its slot.
    pub(crate) const fn mask(&self) -> u64 {
        u64::MAX << self.bits
    }

    /// How long the kernel keeps a slot in its set. This outlasts any lease that the slots suit.
    pub(crate) fn lifetime(&self) -> Duration {
        self.length() * (MAX_SLOTS + MAX_SLOTS / 4)
    }

    /// One step of the lease's timer.
    pub(crate) fn step(&self) -> Duration {
        self.length() * SLOTS_PER_STEP
    }

    /// Whether slots of this length can describe a lease that has this much time left.
    pub(crate) fn suit(&self, remaining: Duration) -> bool {
        let are_too_short = remaining > self.length() * MAX_SLOTS;
        let are_too_long = remaining < self.length() * MIN_SLOTS && self.bits > MIN_BITS;
        !are_too_short && !are_too_long
    }

    /// Chooses the length for a lease that has this much time left.
    pub(crate) fn resize(&mut self, remaining: Duration) {
        self.bits = MIN_BITS;
        while remaining > self.length() * MAX_SLOTS_AFTER_RESIZE && self.bits < MAX_BITS {
            self.bits += 1;
        }
    }

    /// The slots from the current one to the last one that is over by the end of the lease.
    pub(crate) fn until(&self, end: LeaseEnd) -> Vec<u64> {
        let remaining = u64::try_from(end.remaining.as_nanos()).unwrap_or(u64::MAX);
        let now = end.realtime_ns.saturating_sub(remaining);
        let numbers = (now >> self.bits)..(end.realtime_ns >> self.bits);
        numbers.take(MAX_SLOTS as usize).map(|number| number << self.bits).collect()
    }

    /// The frames that extend the lease to this end. They name all slots, so no renewal depends on
    /// an earlier one.
    pub(crate) fn frames(&self, end: LeaseEnd) -> Vec<Frame> {
        let steps =
            u8::try_from(end.remaining.as_nanos() / self.step().as_nanos()).unwrap_or(MAX_STEPS);
        let mut frames = Vec::new();
        for slots in self.until(end).chunks(SLOTS_PER_FRAME as usize) {
            let last_slot = slots[slots.len() - 1];
            // Both MAC addresses are zero on `lo`.
            let mut bytes = vec![0; 12];
            bytes.extend(ETHER_TYPE.to_be_bytes());
            bytes.extend(self.token);
            bytes.extend([steps, 0]);
            for index in 0..SLOTS_PER_FRAME as usize {
                bytes.extend(slots.get(index).unwrap_or(&last_slot).to_ne_bytes());
            }
            frames.push(Frame { bytes, last_slot });
        }
        frames
    }
}

/// Keeps the token out of logs.
impl std::fmt::Debug for Slots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "slots of {:?}", self.length())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_name_nothing_beyond_the_end() {
        let mut slots = Slots::new().unwrap();
        for micros in (3_000..60_000_000_u64).step_by(9_973) {
            let now = 1_800_000_000_000_000_000 + micros * 7_919;
            let end = LeaseEnd {
                realtime_ns: now + micros * 1_000,
                remaining: Duration::from_micros(micros),
            };
            if !slots.suit(end.remaining) {
                slots.resize(end.remaining);
                assert!(slots.suit(end.remaining), "{end:?}");
            }
            let mut named = Vec::new();
            for frame in slots.frames(end) {
                let steps = frame.bytes[STEPS_AT as usize];
                let timer = slots.step() * u32::from(steps);
                assert!(
                    steps <= MAX_STEPS
                        && timer <= end.remaining
                        && end.remaining < timer + slots.step()
                );
                let keys = frame.bytes[SLOTS_AT as usize..].chunks(8);
                named.extend(keys.map(|key| u64::from_ne_bytes(key.try_into().unwrap())));
            }
            named.dedup();
            let length = 1 << slots.bits;
            assert_eq!(named[0], now & slots.mask());
            assert!(named.windows(2).all(|pair| pair[1] == pair[0] + length), "{end:?} has a gap");
            let closes_at = named[named.len() - 1] + length;
            assert!(
                closes_at <= end.realtime_ns && end.realtime_ns < closes_at + length,
                "{end:?}"
            );
        }
    }

    /// An acknowledgement may be a heartbeat old, which leaves 39 % of the default profile's lease.
    /// A change of the length takes a transaction, which must not happen at rest.
    #[test]
    fn length_suits_fresh_and_old_acknowledgements() {
        let mut slots = Slots::new().unwrap();
        for millis in 20..30_000 {
            let lease = Duration::from_millis(millis);
            slots.resize(lease);
            assert!(slots.suit(lease * 39 / 100) && slots.suit(lease * 11 / 10), "{lease:?}");
        }
    }
}
