//! Whether packet loss follows the load. A full port drops packets although its cable is sound, and moving the VIPs would only fill
//! the next port.
//!
//! In: the traffic of the interface, whether its links lose anything, whether a peer was at fault until now. Out: whether the load explains
//! a loss. Not here: which node is at fault (`blame`).

use std::time::Duration;

use crate::time::Instant;

/// Less traffic fills no port, in bytes a second.
const LIGHT: u64 = 125_000;
/// For so long a link must carry a load without a loss, and an excuse outlasts the last loss.
const STEADY: Duration = Duration::from_secs(10);
/// A load that a link carried without a loss counts for so long.
const REMEMBERED: Duration = Duration::from_secs(600);

/// The traffic of this node, in bytes a second.
#[derive(Debug, Default)]
pub struct Load {
    /// The latest figure.
    pub now: u64,
    /// Its average over the last seconds.
    recent: u64,
    /// Since when the links have lost nothing.
    clean_since: Instant,
    /// The load at the end of the last time without a loss.
    carried: u64,
    /// The highest load that they carried without a loss, and when.
    proven: (u64, Instant),
    /// When a peer was last at fault.
    pub peer_at_fault: Option<Instant>,
    /// The load explains the losses until then.
    excused_until: Instant,
}

impl Load {
    /// Takes in whether this node's links lose anything, and whether they are bad. Returns whether the load explains that.
    pub fn explains(&mut self, now: Instant, loses: bool, is_bad: bool) -> bool {
        let before = self.recent;
        self.recent = before - before / 4 + self.now / 4;
        if loses {
            self.clean_since = now;
        } else if now >= self.clean_since + STEADY {
            self.clean_since = now;
            // The loss that a new load causes is counted a moment later, so the figure from before this window counts too.
            let carried = std::mem::replace(&mut self.carried, before).min(before);
            if carried >= self.proven.0 || now >= self.proven.1 + REMEMBERED {
                self.proven = (carried, now);
            }
        }
        // The loss of a peer ended when its VIPs left, and began here.
        self.peer_at_fault = self.peer_at_fault.filter(|at| now < *at + STEADY).map(|at| if is_bad { now } else { at });
        // A bad cable slows TCP down, so it comes with less traffic than before, not with more.
        let has_grown = self.recent > self.proven.0.saturating_add(self.proven.0 / 4);
        if is_bad && self.recent > LIGHT && (has_grown || self.peer_at_fault.is_some()) {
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
        let mut load = Load { now: before, ..Load::default() };
        (1..60).for_each(|second| assert!(!load.explains(at(second), false, false)));
        (load.now, load.peer_at_fault) = (after, peer_was_at_fault.then_some(at(59)));
        (60..200).all(|second| load.explains(at(second), true, true))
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
