//! Two simulated clients that are harder to keep than one which follows every announcement. Both
//! have entries only during a trial.
//!
//! In: claims on a segment. Out: the entries of each client. Not here: the verdict on them
//! (`world::verdict`).

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_announce::conflict::Claim;
use rendezvip_announce::frames::LocalInterface;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

use super::addresses::{interface, mac};

/// The newcomer's number among the hosts.
const NEWCOMER: usize = 210;

/// How long the lossy client misses the announcements of a new owner.
const LOSS: Duration = Duration::from_millis(500);

/// The time after which a later announcement must have reached the lossy client.
const REPEATED: Duration = Duration::from_secs(4);

/// A client that asks for VIPs while their owner is stopped, and follows the last reply or
/// announcement.
#[derive(Debug, Default)]
pub(super) struct Newcomer {
    cache: BTreeMap<Vip, MacAddr>,
}

impl Newcomer {
    /// The client's interface on a segment.
    pub(crate) fn interface(segment: usize) -> LocalInterface {
        interface(NEWCOMER, segment)
    }

    /// A frame with a claim is on a segment. An announcement only updates an entry that exists.
    pub(crate) fn receive(&mut self, segment: usize, destination: MacAddr, claim: &Claim) {
        let is_update = destination.is_multicast() && self.cache.contains_key(&claim.vip);
        if is_update || destination == mac(NEWCOMER, segment) {
            self.cache.insert(claim.vip, claim.mac);
        }
    }

    /// Empties the cache, and returns its entries.
    pub(crate) fn take_entries(&mut self) -> BTreeMap<Vip, MacAddr> {
        std::mem::take(&mut self.cache)
    }
}

/// A client that loses the first announcements after each move.
#[derive(Debug, Default)]
pub(super) struct LossyClient {
    cache: BTreeMap<Vip, MacAddr>,
    /// The MAC address in the announcements that the client is losing, and the time of the first
    /// one.
    losing: BTreeMap<Vip, (MacAddr, Instant)>,
}

impl LossyClient {
    /// A client with these entries.
    pub(crate) const fn new(cache: BTreeMap<Vip, MacAddr>) -> Self {
        Self { cache, losing: BTreeMap::new() }
    }

    /// A host has claimed a VIP towards all others.
    pub(crate) fn receive(&mut self, now: Instant, claim: &Claim) {
        let Some(cached) = self.cache.get_mut(&claim.vip) else { return };
        match self.losing.get(&claim.vip) {
            Some((mac, since)) if *mac == claim.mac => {
                if now >= *since + LOSS {
                    *cached = claim.mac;
                }
            }
            _ => _ = self.losing.insert(claim.vip, (claim.mac, now)),
        }
    }

    /// The entry for a VIP, unless its owner still has time to announce it again.
    pub(crate) fn settled_entry(&self, now: Instant, vip: Vip) -> Option<&MacAddr> {
        if self.losing.get(&vip).is_some_and(|(_, since)| now < *since + REPEATED) {
            return None;
        }
        self.cache.get(&vip)
    }
}
