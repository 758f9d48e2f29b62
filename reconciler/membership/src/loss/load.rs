//! Decides whether congestion explains packet loss. A full port drops packets although its cable is
//! sound, and moving the VIPs would only fill the next port.
//!
//! The node does not know the capacity of its port. It remembers the highest load that the port has
//! carried without loss, and blames the load if losses come with a quarter more than that.

use std::time::Duration;

use rendezvip_types::time::Instant;

/// Traffic below this rate, in bytes a second, fills no port.
const LIGHT_LOAD: u64 = 125_000;
/// How long a link must carry a load without loss to prove its capacity. Congestion also excuses
/// losses for this long.
const STEADY: Duration = Duration::from_secs(10);
/// How long a proven capacity is remembered.
const REMEMBERED: Duration = Duration::from_secs(600);

/// The traffic of this node, in bytes a second.
#[derive(Debug, Default)]
pub struct TrafficLoad {
    /// The latest measured rate.
    pub latest: u64,
    /// The moving average of the rate over the last seconds.
    recent: u64,
    /// Since when the links have lost nothing.
    clean_since: Instant,
    /// The load at the end of the last time without a loss.
    carried: u64,
    /// The highest load that the links carried without loss.
    proven: u64,
    proven_at: Instant,
    /// When a peer was last at fault.
    pub peer_at_fault: Option<Instant>,
    /// The load explains the losses until this time.
    excused_until: Instant,
}

impl TrafficLoad {
    /// Records whether this node's links lose anything, and whether the loss is bad. Returns
    /// whether the load explains the loss.
    pub fn judge_losses(&mut self, now: Instant, loses: bool, is_bad: bool) -> bool {
        let before = self.recent;
        self.recent = before - before / 4 + self.latest / 4;
        if loses {
            self.clean_since = now;
        } else if now >= self.clean_since + STEADY {
            self.clean_since = now;
            // The loss that a new load causes is counted a moment later, so the figure from before
            // this window counts too.
            let carried = self.carried.min(before);
            self.carried = before;
            if carried >= self.proven || now >= self.proven_at + REMEMBERED {
                self.proven = carried;
                self.proven_at = now;
            }
        }
        // A loss that begins here just after a peer was at fault has moved with the peer's VIPs.
        if let Some(at) = self.peer_at_fault {
            if now >= at + STEADY {
                self.peer_at_fault = None;
            } else if is_bad {
                self.peer_at_fault = Some(now);
            }
        }
        // A bad cable slows TCP down, so it comes with less traffic than before, not with more.
        let has_grown = self.recent > self.proven.saturating_add(self.proven / 4);
        if is_bad && self.recent > LIGHT_LOAD && (has_grown || self.peer_at_fault.is_some()) {
            self.excused_until = now + STEADY;
        }
        now < self.excused_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the load explains a loss that begins after a minute, when the load changes.
    fn explains(before: u64, after: u64, peer_was_at_fault: bool) -> bool {
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        let mut load = TrafficLoad { latest: before, ..TrafficLoad::default() };
        for second in 1..60 {
            assert!(!load.judge_losses(at(second), false, false));
        }
        load.latest = after;
        load.peer_at_fault = peer_was_at_fault.then_some(at(59));
        (60..200).all(|second| load.judge_losses(at(second), true, true))
    }

    #[test]
    fn only_more_traffic_explains_loss() {
        assert!(explains(1_000_000, 12_000_000, false));
        assert!(explains(12_000_000, 12_000_000, true));
        assert!(!explains(12_000_000, 12_000_000, false));
        assert!(!explains(12_000_000, 3_000_000, false));
        assert!(!explains(0, 50_000, true), "that fills no port");
    }
}
