//! How much patience a lost link leaves to its host, by the rules of docs/faults.md.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::time::Instant;

/// How long a lost link counts after its return.
const MEMORY: Duration = Duration::from_secs(120);

/// The patience after a first loss, in heartbeats.
const SHORT_PATIENCE: u32 = 4;

#[derive(Debug, Clone, Copy)]
struct Loss {
    returned_at: Instant,
    /// An earlier loss still counted.
    is_repeated: bool,
    /// A peer has lost its link too, and could say so.
    is_of_switch: bool,
}

/// The losses of the links that carry heartbeats.
#[derive(Default)]
pub(super) struct LostLinks {
    down_since: BTreeMap<usize, Instant>,
    last: BTreeMap<usize, Loss>,
}

impl LostLinks {
    pub(super) fn note_loss(&mut self, now: Instant, node: usize) {
        self.down_since.insert(node, now);
    }

    /// A link has returned. `reports` says whether a peer's daemon, which has run since the given
    /// time, reaches the node.
    pub(super) fn note_return(
        &mut self,
        now: Instant,
        node: usize,
        heartbeat: Duration,
        reports: impl Fn(usize, Instant) -> bool,
    ) {
        let Some(since) = self.down_since.remove(&node).filter(|since| now >= *since + heartbeat)
        else {
            return;
        };
        self.last.retain(|_, loss| since < loss.returned_at + MEMORY);
        let is_repeated = self.last.get(&node).is_some_and(|loss| !loss.is_of_switch);
        let mut is_of_switch = false;
        for (peer, loss) in self.last.iter_mut().filter(|(peer, _)| **peer != node) {
            if now < loss.returned_at + MEMORY && reports(*peer, loss.returned_at) {
                is_of_switch = true;
                loss.is_of_switch |= reports(node, since);
            }
        }
        self.last.insert(node, Loss { returned_at: now, is_repeated, is_of_switch });
    }

    /// The most patience that a node has now, if a lost link limits it.
    pub(super) fn limit(&self, now: Instant, node: usize, heartbeat: Duration) -> Option<Duration> {
        let loss = self.last.get(&node)?;
        let counts = !loss.is_of_switch && now < loss.returned_at + MEMORY;
        counts.then(|| if loss.is_repeated { Duration::ZERO } else { heartbeat * SHORT_PATIENCE })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(100);

    /// The limit of node 0 at a second, after losses with their node, their second and their length.
    fn limit_after(losses: &[(usize, u64, u64)], second: u64) -> Option<u128> {
        let at = |second| Instant::ZERO + Duration::from_secs(second);
        let mut links = LostLinks::default();
        for (node, second, millis) in losses.iter().copied() {
            links.note_loss(at(second), node);
            let end = at(second) + Duration::from_millis(millis);
            links.note_return(end, node, HEARTBEAT, |_, _| true);
        }
        links.limit(at(second), 0, HEARTBEAT).map(|limit| limit.as_millis())
    }

    #[test]
    fn only_the_own_cable_costs_patience() {
        assert_eq!(limit_after(&[(0, 1, 500)], 100), Some(400));
        assert_eq!(limit_after(&[(0, 1, 500), (0, 9, 500)], 100), Some(0));
        assert_eq!(limit_after(&[(0, 1, 500)], 122), None);
        assert_eq!(limit_after(&[(0, 1, 50)], 2), None);
        assert_eq!(limit_after(&[(0, 1, 500), (1, 9, 500)], 100), None);
        assert_eq!(limit_after(&[(1, 1, 500), (0, 9, 500)], 100), None);
    }
}
