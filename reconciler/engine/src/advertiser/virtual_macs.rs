//! The virtual MAC addresses from which this host may send, and for which it accepts frames.
//!
//! Only the daemon's frames have a virtual source address. All other traffic leaves from the host's
//! own, so peers still recognise it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::freshness::Freshness;
use crate::host::VirtualMacs;
use crate::ownership::Ownership;
use crate::timer::earliest;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// How long a former owner accepts frames for an address. Switches send them here until the next
/// owner has announced it.
const HANDOVER: Duration = Duration::from_secs(2);

/// Interval between two announcements that keep the addresses in the switches' tables, each address
/// in turn.
const REMINDER_INTERVAL: Duration = Duration::from_secs(1);

/// How long an address that a commit has removed still counts as the cluster's. Its owner may
/// activate the commit later than this node, and its last frames may still wait in the socket.
const RETIREMENT: Duration = Duration::from_secs(5);

type MacOnInterface = (InterfaceName, MacAddr);

/// The digests of the newest generation and of the one in force.
type GenerationDigests = [Option<Digest>; 2];

/// Everything that the host's addresses follow from.
#[derive(Debug, Default, PartialEq)]
struct Inputs {
    generations: GenerationDigests,
    served_vips: u64,
    guarded: Arc<BTreeSet<Vip>>,
    may_be_alone: Arc<BTreeSet<Vip>>,
}

#[derive(Debug, Default)]
pub(super) struct OwnMacs {
    on_host: Arc<VirtualMacs>,
    freshness: Freshness<Inputs>,
    generations: GenerationDigests,
    /// The VIPs that have a virtual MAC address in one of these generations.
    declared: Vec<(Vip, MacAddr)>,
    /// The addresses of earlier generations, and the end of their [`RETIREMENT`].
    retiring: BTreeMap<MacAddr, Instant>,
    /// The addresses of served VIPs, each with its first VIP.
    held: BTreeMap<MacOnInterface, Vip>,
    /// Addresses that moved away, and the end of their handover.
    handing_over: BTreeMap<MacOnInterface, Instant>,
    last_reminded: Option<MacOnInterface>,
    next_reminder_at: Instant,
}

impl OwnMacs {
    pub(crate) const fn on_host(&self) -> &Arc<VirtualMacs> {
        &self.on_host
    }

    /// The first VIP that this node serves with this MAC address on this interface.
    pub(crate) fn served_with(&self, interface: &InterfaceName, mac: MacAddr) -> Option<Vip> {
        self.held.get(&(interface.clone(), mac)).copied()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        if self.held.is_empty() {
            self.next_handover_end()
        } else {
            self.next_handover_end().min(self.next_reminder_at)
        }
    }

    fn next_handover_end(&self) -> Instant {
        earliest(self.handing_over.values().copied())
    }

    /// Returns all virtual MAC addresses of the cluster, if they may have changed.
    pub(crate) fn read_generations(
        &mut self,
        now: Instant,
        cluster: &Cluster,
    ) -> Option<BTreeSet<MacAddr>> {
        let generations = [cluster.newest(), cluster.in_force()];
        let digests = generations.map(|generation| Some(generation?.digest()));
        if digests != self.generations {
            self.generations = digests;
            self.retiring.extend(self.declared.iter().map(|(_, mac)| (*mac, now + RETIREMENT)));
        } else if self.retiring.values().all(|until| now < *until) {
            return None;
        }
        self.retiring.retain(|_, until| now < *until);
        let pools = generations
            .into_iter()
            .flatten()
            .flat_map(|generation| generation.desired.pools.values());
        self.declared = pools.flat_map(|pool| pool.macs.clone()).collect();
        Some(
            self.declared.iter().map(|(_, mac)| mac).chain(self.retiring.keys()).copied().collect(),
        )
    }

    pub(crate) fn update(&mut self, now: Instant, ownership: &Ownership) {
        if self.declared.is_empty() && self.on_host.guarded.is_empty() {
            return;
        }
        let inputs = Inputs {
            generations: self.generations,
            served_vips: ownership.vips().version(),
            guarded: ownership.guarded().clone(),
            may_be_alone: ownership.may_be_alone().clone(),
        };
        if self.freshness.is_stale(now, &inputs) {
            self.derive(now, ownership);
            self.freshness = Freshness::new(inputs, self.next_handover_end());
        }
    }

    fn derive(&mut self, now: Instant, ownership: &Ownership) {
        let held_before = std::mem::take(&mut self.held);
        let mut host = VirtualMacs::default();
        let mut of_strict_vips = BTreeSet::new();
        for (vip, serving) in ownership.vips().served() {
            let Some(mac) = serving.attachment.mac else { continue };
            self.held.entry((serving.attachment.interface.clone(), mac)).or_insert(vip);
            host.vips.insert(vip);
            host.held.insert(mac);
            if !ownership.may_be_alone().contains(&vip) {
                of_strict_vips.insert(mac);
            }
        }
        host.may_be_alone = &host.held - &of_strict_vips;

        self.handing_over.extend(held_before.into_keys().map(|address| (address, now + HANDOVER)));
        self.handing_over.retain(|address, until| now < *until && !self.held.contains_key(address));
        host.accepted = self.held.keys().chain(self.handing_over.keys()).cloned().collect();

        host.guarded = self.declared.iter().map(|(_, mac)| *mac).collect();
        for (vip, mac) in &self.declared {
            // Another program that has a VIP on this host may use its MAC address too, as
            // keepalived does during a migration.
            if !ownership.guarded().contains(vip) {
                host.guarded.remove(mac);
            }
        }
        host.guarded.extend(host.accepted.iter().map(|(_, mac)| *mac));
        debug_assert!(
            host.held.is_subset(&host.guarded),
            "the fence must be able to silence each address"
        );
        if host != *self.on_host {
            self.on_host = Arc::new(host);
        }
    }

    /// The VIP to announce now so that switches remember its MAC address, if a reminder is due.
    pub(crate) fn next_reminder(&mut self, now: Instant) -> Option<(InterfaceName, Vip)> {
        if now < self.next_reminder_at {
            return None;
        }
        let after_last = self.last_reminded.clone().map_or(Unbounded, Excluded);
        let ((interface, mac), vip) =
            self.held.range((after_last, Unbounded)).next().or(self.held.first_key_value())?;
        self.last_reminded = Some((interface.clone(), *mac));
        self.next_reminder_at = now + REMINDER_INTERVAL;
        Some((interface.clone(), *vip))
    }
}
