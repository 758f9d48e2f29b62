//! The simulated client. It never asks for a VIP, so only correct announcements lead it to an owner.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::frame::Claim;
use crate::link::Mac;

/// The client's experience during one event.
#[derive(Debug, Default)]
pub(crate) struct Experience {
    /// The VIPs whose entries have changed, with their new MAC addresses.
    pub learned: BTreeMap<IpAddr, Mac>,
    /// The time without replies, for each VIP that lost a probe.
    pub outages: BTreeMap<IpAddr, Duration>,
}

/// A host that probes every VIP in its neighbour cache.
#[derive(Debug)]
pub(crate) struct Client {
    probe_interval: Duration,
    cache: BTreeMap<IpAddr, Mac>,
    experience: Experience,
}

impl Client {
    pub(crate) fn new(probe_interval: Duration) -> Self {
        Self { probe_interval, cache: BTreeMap::new(), experience: Experience::default() }
    }

    /// The time between two probes of a VIP.
    pub(crate) const fn probe_interval(&self) -> Duration {
        self.probe_interval
    }

    /// Handles an announcement.
    pub(crate) fn learn(&mut self, claim: Claim) {
        if self.cache.insert(claim.address, claim.mac) != Some(claim.mac) {
            self.experience.learned.insert(claim.address, claim.mac);
        }
    }

    /// Sends one probe to each VIP. `replies` says whether the host with a MAC address serves it.
    pub(crate) fn probe(&mut self, replies: impl Fn(IpAddr, Mac) -> bool) {
        for (vip, mac) in &self.cache {
            if !replies(*vip, *mac) {
                *self.experience.outages.entry(*vip).or_default() += self.probe_interval;
            }
        }
    }

    /// The MAC address to which the client sends for each VIP.
    pub(crate) const fn cache(&self) -> &BTreeMap<IpAddr, Mac> {
        &self.cache
    }

    /// The experience since the last call.
    pub(crate) fn take_experience(&mut self) -> Experience {
        std::mem::take(&mut self.experience)
    }
}
