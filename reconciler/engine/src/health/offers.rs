//! The addresses that the agent offers to serve, and when a change of them counts.
//!
//! Each change makes a view, and a view costs time for every declared VIP. So the first change
//! counts at once, and those that follow it closely are batched.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::Commits;
use rendezvip_placement::offers::{Offer, Offers};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The pause between two batches for each declared VIP, and its limits.
const PAUSE_PER_VIP: Duration = Duration::from_micros(200);
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct OwnOffers {
    current: BTreeMap<Vip, Offer>,
    /// The agent's latest offers, if they differ from the current ones.
    queued: Option<BTreeMap<Vip, Offer>>,
    next_batch_at: Instant,
    /// Number of batches so far.
    version: u64,
}

impl OwnOffers {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) const fn next_deadline(&self) -> Instant {
        if self.queued.is_some() { self.next_batch_at } else { Instant::NEVER }
    }

    pub(crate) fn contains(&self, vip: Vip) -> bool {
        self.current.contains_key(&vip)
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = Vip> {
        self.current.keys().copied()
    }

    /// Queues new offers. An address in both sets is ready.
    pub(crate) fn queue(&mut self, ready: BTreeSet<Vip>, finishing: BTreeSet<Vip>) {
        let mut offers = BTreeMap::new();
        offers.extend(finishing.into_iter().map(|vip| (vip, Offer::Finishing)));
        offers.extend(ready.into_iter().map(|vip| (vip, Offer::Ready)));
        self.queued = if offers == self.current { None } else { Some(offers) };
    }

    /// Applies the queued offers in a cluster with this number of VIPs.
    pub(crate) fn apply(&mut self, now: Instant, vips: usize) {
        let Some(queued) = self.queued.take() else { return };
        let pause = PAUSE_PER_VIP.saturating_mul(u32::try_from(vips).unwrap_or(u32::MAX));
        self.next_batch_at = now + pause.clamp(MIN_PAUSE, MAX_PAUSE);
        self.current = queued;
        self.version += 1;
    }

    /// The offers for addresses of on-demand pools. All others have no effect.
    pub(crate) fn declared(&self, commits: &Commits) -> Offers {
        self.current
            .iter()
            .filter(|(vip, _)| commits.iter().any(|generation| generation.is_on_demand(**vip)))
            .map(|(vip, offer)| (*vip, *offer))
            .collect()
    }
}
