//! The VIPs of single-instance pools that this node has lost with its lease, while its peers keep
//! them free for it (`absences`).
//!
//! The fence is closed for such a VIP, but the host accepts its traffic and no hook runs. So a
//! short pause does not stop the service. The node gives the VIP up before any successor's wait
//! ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::vips::Vips;
use crate::time::Instant;
use crate::vip::Vip;

#[derive(Debug, Default)]
pub(super) struct ExpectedBack {
    /// When the node gives up each VIP.
    ends: BTreeMap<Vip, Instant>,
    /// The keys of `ends`, shared with the host state and with reports.
    vips: Arc<BTreeSet<Vip>>,
    next_end: Option<Instant>,
}

impl ExpectedBack {
    pub const fn vips(&self) -> &Arc<BTreeSet<Vip>> {
        &self.vips
    }

    pub fn until(&self, vip: Vip) -> Option<Instant> {
        self.ends.get(&vip).copied()
    }

    pub fn next_deadline(&self) -> Instant {
        self.next_end.unwrap_or(Instant::NEVER)
    }

    /// Adds a VIP for which the peers wait for `wait`, counted from `absent_since` at the earliest.
    pub fn add(&mut self, now: Instant, vip: Vip, absent_since: Instant, wait: Duration) {
        // End 3 % early: clocks may differ by 1 %, and the lease may have changed just now.
        let end = absent_since + wait * 97 / 100;
        if now < end {
            self.ends.insert(vip, end);
            Arc::make_mut(&mut self.vips).insert(vip);
        }
    }

    /// Removes and returns the VIPs that are back in the kernel, and those that the node gives up.
    pub fn update(
        &mut self,
        now: Instant,
        vips: &Vips,
        will_return: impl Fn(Vip) -> bool,
    ) -> Vec<Vip> {
        let mut over = Vec::new();
        for (&vip, &end) in &self.ends {
            let is_over = match vips.get(vip) {
                Some(serving) => serving.attached,
                None => now >= end || !will_return(vip),
            };
            if is_over {
                over.push(vip);
            }
        }
        for vip in &over {
            self.ends.remove(vip);
            Arc::make_mut(&mut self.vips).remove(vip);
        }
        self.next_end = self.ends.values().copied().filter(|end| now < *end).min();
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{at, vip};

    #[test]
    fn node_gives_up_before_its_peers() {
        let vip = vip("10.99.0.100");
        let mut expected = ExpectedBack::default();
        expected.add(at(200), vip, at(0), Duration::from_secs(3));
        assert_eq!(expected.update(at(2_000), &Vips::default(), |_| true), []);
        assert_eq!(expected.next_deadline(), at(2_910));
        assert_eq!(expected.update(at(2_910), &Vips::default(), |_| true), [vip]);
        assert!(expected.vips().is_empty());
    }
}
