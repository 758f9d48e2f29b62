//! Follows the addresses that this node has just picked, until a node serves them.
//!
//! A silent host reveals its address only when the first owner probes it, which is after the
//! allocation. No client has reached the Service by then, so it can still get another address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::allocation::Write;
use rendezvip_agent::kubernetes::protocol::{Findings, Flaw};
use rendezvip_types::vip::Vip;

/// After this time an operator may have published the address, so it stays.
const DURATION: Duration = Duration::from_secs(300);
/// A host that answers for every address must not chase a Service through the whole pool.
const MAX_REPLACEMENTS: u8 = 3;

#[derive(Debug, Default)]
pub(crate) struct Trials(BTreeMap<Vip, Trial>);

#[derive(Debug)]
struct Trial {
    until: Instant,
    /// The number of addresses that the Service has given up before this one.
    replacements: u8,
    has_failed: bool,
}

impl Trials {
    /// Starts a trial for each address that the allocator picked for a written status.
    pub(crate) fn begin(&mut self, now: Instant, write: &Write) {
        let earlier = write.service.addresses.iter().filter_map(|vip| self.0.get(vip));
        let replacements = earlier.map(|trial| trial.replacements + 1).max().unwrap_or(0);
        if replacements >= MAX_REPLACEMENTS {
            return;
        }
        for vip in &write.picked {
            self.0.insert(*vip, Trial { until: now + DURATION, replacements, has_failed: false });
        }
    }

    /// Ends or fails trials. Returns whether that changes the rejected addresses.
    pub(crate) fn update(&mut self, now: Instant, findings: &Findings) -> bool {
        let before = self.rejected();
        let may_be_served = |vip: &Vip| {
            findings.served.contains(vip) || findings.unusable.get(vip) == Some(&Flaw::Contested)
        };
        self.0.retain(|vip, trial| now < trial.until && !may_be_served(vip));
        for (vip, trial) in &mut self.0 {
            trial.has_failed |= findings.unusable.contains_key(vip);
        }
        self.rejected() != before
    }

    pub(crate) fn rejected(&self) -> BTreeSet<Vip> {
        self.0.iter().filter(|(_, trial)| trial.has_failed).map(|(vip, _)| *vip).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{service, vips};

    fn write(from: &str, to: &str) -> Write {
        let service = service("web", from).into();
        Write { service, addresses: vips(to), picked: vips(to), pool: None }
    }

    fn taken(address: &str) -> Findings {
        Findings { unusable: [(vips(address)[0], Flaw::Taken)].into(), ..Findings::default() }
    }

    #[test]
    fn served_or_old_address_stays() {
        let now = Instant::now();
        let mut trials = Trials::default();
        trials.begin(now, &write("", "10.0.0.1 fd00::1"));
        let served = Findings { served: [vips("10.0.0.1")[0]].into(), ..Findings::default() };
        trials.update(now, &served);
        assert!(!trials.update(now, &taken("10.0.0.1")));
        assert!(!trials.update(now + DURATION, &taken("fd00::1")));
    }

    /// The claim outlasts the split for a moment, and then looks like that of another host.
    #[test]
    fn address_of_an_unheard_peer_stays() {
        let now = Instant::now();
        let mut trials = Trials::default();
        trials.begin(now, &write("", "10.0.0.1"));
        let unusable = [(vips("10.0.0.1")[0], Flaw::Contested)].into();
        assert!(!trials.update(now, &Findings { unusable, ..Findings::default() }));
        assert!(!trials.update(now, &taken("10.0.0.1")));
    }

    #[test]
    fn replacements_come_to_an_end() {
        let now = Instant::now();
        let mut trials = Trials::default();
        for step in ["", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"].windows(2) {
            trials.begin(now, &write(step[0], step[1]));
            trials.update(now, &taken(step[1]));
        }
        assert_eq!(Vec::from_iter(trials.rejected()), vips("10.0.0.1 10.0.0.2 10.0.0.3"));
    }
}
