//! Records when the packets of VIPs with `attach: none` last stopped reaching this host.
//!
//! Another node then resets the clients, but this host's connection tracking lists their
//! connections as open for days. So the status counts only those that have had a packet since.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The last interruption of each VIP.
#[derive(Debug, Clone, Default)]
pub struct Interruptions {
    /// The start of the daemon. It applies to VIPs without an entry in `by_vip`.
    started_at: Instant,
    by_vip: Arc<BTreeMap<Vip, Instant>>,
    /// The end of the last lease, while the node has none.
    lapsed_at: Option<Instant>,
    /// The start of the last time without a lease that outlasted the peers' patience.
    abandoned_at: Instant,
}

impl Interruptions {
    pub(super) fn new(started_at: Instant) -> Self {
        Self { started_at, ..Self::default() }
    }

    /// Connections of the VIP that have been idle since this time may have been reset elsewhere.
    pub fn last(&self, vip: Vip) -> Instant {
        self.by_vip.get(&vip).copied().unwrap_or(self.started_at).max(self.abandoned_at)
    }

    pub(super) fn record(&mut self, vip: Vip, at: Instant) {
        Arc::make_mut(&mut self.by_vip).insert(vip, at);
    }

    /// Records that the start of the daemon has not interrupted this VIP.
    pub(super) fn note_survived_restart(&mut self, vip: Vip) {
        // No connection can have been idle since before the clock started.
        self.record(vip, Instant::ZERO);
    }

    pub(super) fn lose_lease(&mut self, now: Instant) {
        self.lapsed_at.get_or_insert(now);
    }

    pub(super) fn regain_lease(&mut self, now: Instant, patience: impl FnOnce() -> Duration) {
        if let Some(lapsed_at) = self.lapsed_at.take()
            && now.since(lapsed_at) > patience()
        {
            self.abandoned_at = lapsed_at;
        }
    }

    /// Forgets the VIPs that have left the pools with `attach: none`.
    pub(super) fn retain(&mut self, is_unattached: impl Fn(Vip) -> bool) {
        if !self.by_vip.keys().all(|vip| is_unattached(*vip)) {
            Arc::make_mut(&mut self.by_vip).retain(|vip, _| is_unattached(*vip));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_lapses_interrupt() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let vip = "10.0.0.1".parse().unwrap();
        let mut interruptions = Interruptions::new(at(5));
        for (lost, regained, last) in [(10, 12, 5), (20, 24, 20)] {
            interruptions.lose_lease(at(lost));
            interruptions.regain_lease(at(regained), || Duration::from_secs(3));
            assert_eq!(interruptions.last(vip), at(last));
        }
    }
}
