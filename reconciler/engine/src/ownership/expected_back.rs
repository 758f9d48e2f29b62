//! The VIPs of single-instance pools that this node has lost with its lease, while its peers keep
//! them free for it (`absences`).
//!
//! The fence is closed for such a VIP, but the host accepts its traffic and no hook runs. So a
//! short pause does not stop the service. The node gives the VIP up before any successor's wait
//! ends.
//!
//! Meanwhile the node may serve an `available` VIP without a quorum. If it has to stop that, in
//! order to rejoin or for lack of a link, it expects the VIP back again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::vips::Vips;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

#[derive(Debug, Default)]
pub(super) struct ExpectedBack {
    /// When the node gives up each VIP.
    ends: BTreeMap<Vip, Instant>,
    /// The keys of `ends` that the node does not serve, shared with the host state and reports.
    vips: Arc<BTreeSet<Vip>>,
    next_end: Option<Instant>,
}

impl ExpectedBack {
    pub(crate) const fn vips(&self) -> &Arc<BTreeSet<Vip>> {
        &self.vips
    }

    pub(crate) fn until(&self, vip: Vip) -> Option<Instant> {
        if self.vips.contains(&vip) { self.ends.get(&vip).copied() } else { None }
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.next_end.unwrap_or(Instant::NEVER)
    }

    /// Adds a VIP for which the peers wait for `wait`, counted from `absent_since` at the earliest.
    pub(crate) fn add(&mut self, now: Instant, vip: Vip, absent_since: Instant, wait: Duration) {
        // End 3 % early: clocks may differ by 1 %, and the lease may have changed just now.
        let end = absent_since + wait * 97 / 100;
        if now < end {
            self.ends.insert(vip, end);
            Arc::make_mut(&mut self.vips).insert(vip);
        }
    }

    /// Whether the peers' wait for this VIP has begun and still runs.
    pub(crate) fn is_in_time(&self, now: Instant, vip: Vip) -> bool {
        self.ends.get(&vip).is_some_and(|end| now < *end)
    }

    /// Expects a VIP back that [is in time](Self::is_in_time), and has stopped once more.
    pub(crate) fn resume(&mut self, vip: Vip) {
        debug_assert!(self.ends.contains_key(&vip));
        Arc::make_mut(&mut self.vips).insert(vip);
    }

    /// Removes and returns the VIPs that are back in the kernel, and those that the node gives up.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        vips: &Vips,
        will_return: impl Fn(Vip) -> bool,
    ) -> Vec<Vip> {
        let mut over = Vec::new();
        for &vip in self.vips.iter() {
            let is_over = match vips.get(vip) {
                Some(serving) => serving.attached,
                None => !self.is_in_time(now, vip) || !will_return(vip),
            };
            if is_over {
                over.push(vip);
            }
        }
        for vip in &over {
            Arc::make_mut(&mut self.vips).remove(vip);
        }
        self.ends.retain(|vip, end| {
            self.vips.contains(vip) || (now < *end && vips.alone().contains(vip))
        });
        self.next_end = self.ends.values().copied().filter(|end| now < *end).min();
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, vip};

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
