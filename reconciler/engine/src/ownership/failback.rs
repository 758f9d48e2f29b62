//! The delays before a pool returns to a node that can serve it again. The returning node applies
//! them in `stay`; the current owner has no say.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::ethernet::MacAddr;

/// A pool returns to a node at most once in this time. So a VIP moves at most three times, with one
/// death before and one after, however often the node fails. The time doubles with each return, up
/// to [`LONGEST_DAMPING`].
const DAMPING: Duration = Duration::from_secs(180);

/// The maximum of [`DAMPING`]. After as long without a return, damping starts over.
pub(super) const LONGEST_DAMPING: Duration = Duration::from_secs(3600);

/// The pause after a failback, in which the pool does not fail back to this node again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Damped {
    /// The end of the pause.
    pub until: Instant,
    length: Duration,
}

impl Damped {
    /// The pause after a failback at `now`. It is twice as long as the `last` one, if that was
    /// recent.
    pub(crate) fn after(last: Option<Self>, now: Instant) -> Self {
        let last = last.filter(|last| now < last.until + LONGEST_DAMPING);
        let length = last.map_or(DAMPING, |last| (last.length * 2).min(LONGEST_DAMPING));
        Self { until: now + length, length }
    }

    /// A time that an earlier run of the daemon saved. A clock that was set since then extends it
    /// to at most [`LONGEST_DAMPING`].
    pub(crate) fn restored(now: Instant, until: Instant) -> Self {
        Self { until: until.min(now + LONGEST_DAMPING), length: DAMPING }
    }
}

/// An EVPN fabric freezes a MAC address that moves five times within this time.
const MOBILITY_WINDOW: Duration = Duration::from_secs(180);

/// The recent moves of the virtual MAC addresses, between any nodes. A failover cannot wait, so
/// failbacks leave room for it.
#[derive(Debug, Default)]
pub(super) struct MacMoves {
    by_mac: BTreeMap<MacAddr, Moves>,
    /// The end of this host's last pause. It stays known after [`MacMoves::forgive`], so that the
    /// pause counts only once.
    paused_at: Instant,
    /// Until then this host may pause again, as a guest does when its snapshot is removed.
    unsteady_until: Instant,
}

/// The owner of a MAC address, and the times at which its last two moves leave the window.
#[derive(Debug)]
struct Moves {
    owner: NodeName,
    last_expires: Instant,
    previous_expires: Instant,
}

impl MacMoves {
    /// Notes the present owner of each declared address, if it has one.
    pub(crate) fn note_owners(
        &mut self,
        now: Instant,
        owners: &BTreeMap<MacAddr, Option<&NodeName>>,
    ) {
        self.by_mac.retain(|mac, _| owners.contains_key(mac));
        for (mac, owner) in owners {
            let Some(owner) = *owner else { continue };
            let moves = self.by_mac.entry(*mac).or_insert_with(|| Moves {
                owner: owner.clone(),
                last_expires: Instant::ZERO,
                previous_expires: Instant::ZERO,
            });
            if moves.owner != *owner {
                moves.owner = owner.clone();
                moves.previous_expires = moves.last_expires;
                moves.last_expires = now + MOBILITY_WINDOW;
            }
        }
    }

    /// This host has paused for longer than a lease.
    pub(crate) fn note_pause(&mut self, ended: Instant) {
        if ended > self.paused_at {
            self.paused_at = ended;
            self.unsteady_until = ended + MOBILITY_WINDOW;
        }
    }

    /// The earliest failback of a pool with these addresses. It is at most the second move of each
    /// within the window.
    pub(crate) fn earliest_failback<'a>(&self, macs: impl Iterator<Item = &'a MacAddr>) -> Instant {
        let known = macs.filter_map(|mac| self.by_mac.get(mac));
        known
            .map(|moves| moves.previous_expires.max(self.unsteady_until))
            .max()
            .unwrap_or(Instant::ZERO)
    }

    /// An operator wants the pools back now.
    pub(crate) fn forgive(&mut self) {
        self.by_mac.clear();
        self.unsteady_until = Instant::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: MacAddr = MacAddr([2, 0, 0, 0, 0, 1]);

    const fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    fn failback_after(moves: &mut MacMoves, seconds: u64, owner: Option<&str>) -> Instant {
        let owner = owner.map(|name| NodeName::new(name).unwrap());
        moves.note_owners(at(seconds), &[(MAC, owner.as_ref())].into());
        moves.earliest_failback([MAC].iter())
    }

    #[test]
    fn second_move_delays_the_failback() {
        let mut moves = MacMoves::default();
        assert_eq!(failback_after(&mut moves, 0, Some("a")), Instant::ZERO);
        assert_eq!(failback_after(&mut moves, 10, Some("b")), Instant::ZERO);
        assert_eq!(failback_after(&mut moves, 11, None), Instant::ZERO);
        assert_eq!(
            failback_after(&mut moves, 12, Some("b")),
            Instant::ZERO,
            "an outage is no move"
        );
        assert_eq!(failback_after(&mut moves, 20, Some("c")), at(190));
    }

    #[test]
    fn pause_delays_only_virtual_macs() {
        let mut moves = MacMoves::default();
        moves.note_pause(at(5));
        assert_eq!(failback_after(&mut moves, 6, Some("a")), at(185));
        assert_eq!(moves.earliest_failback([].iter()), Instant::ZERO);
    }
}
