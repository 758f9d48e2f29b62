//! The virtual MAC addresses from which this host may send, and for which it accepts frames.
//!
//! In: the loaded generations, the VIPs that this node serves. Out: [`VirtualMacs`] for the host, and an announcement each second.
//! Not here: the frames of a VIP (`announcer`), the fence itself (`agent`).
//!
//! Only the daemon's frames have a virtual source address. All other traffic leaves from the host's own, so peers still recognise it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use super::host::VirtualMacs;
use super::timer::Timer;
use crate::digest::Digest;
use crate::manifest::virtual_mac::Macs;
use crate::name::InterfaceName;
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::ethernet::MacAddr;

/// How long a former owner accepts frames for an address. Switches send them here until the next owner has announced it.
const HANDOVER: Duration = Duration::from_secs(2);

/// Interval between two announcements that keep the addresses in the switches' tables, each in turn.
const REMINDER: Duration = Duration::from_secs(1);

/// An address on an interface.
type Place = (InterfaceName, MacAddr);

/// The number of changes of served VIPs, the VIPs that the fence covers, and those that may be served alone.
type Inputs = (u64, Arc<BTreeSet<Vip>>, Arc<BTreeSet<Vip>>);

/// The virtual MAC addresses on this node.
#[derive(Debug, Default)]
pub(super) struct OwnMacs {
    pub on_host: Arc<VirtualMacs>,
    /// The newest generation and the one in force, and the addresses of each.
    declared: [(Option<Digest>, Macs); 2],
    follows: Option<Inputs>,
    /// The addresses of served VIPs, each with one of its VIPs.
    held: BTreeMap<Place, Vip>,
    /// Addresses that moved away, and the end of their handover.
    left: BTreeMap<Place, Instant>,
    /// The address of the last reminder, and the time of the next one.
    reminded: (Option<Place>, Instant),
}

impl OwnMacs {
    /// The first VIP that this node serves with this MAC address on this interface.
    pub fn served_with(&self, interface: &InterfaceName, mac: MacAddr) -> Option<Vip> {
        self.held.get(&(interface.clone(), mac)).copied()
    }
}

impl Engine {
    pub(super) fn choose_macs(&mut self, now: Instant) {
        self.note_declared_macs(now);
        if self.macs.declared.iter().all(|(_, macs)| macs.is_empty()) && self.macs.on_host.guarded.is_empty() {
            return self.timers.set(Timer::VirtualMacs, Instant::NEVER);
        }
        let inputs = Some((self.vips.changes(), self.fence.guarded.clone(), self.alone.may_be_alone.clone()));
        if self.macs.follows != inputs || self.macs.left.values().any(|until| now >= *until) {
            self.macs.follows = inputs;
            self.place_macs(now);
        }
        self.remind_switches(now);
        let reminder = (!self.macs.held.is_empty()).then_some(self.macs.reminded.1);
        self.timers
            .set(Timer::VirtualMacs, self.macs.left.values().copied().chain(reminder).min().unwrap_or(Instant::NEVER));
    }

    fn note_declared_macs(&mut self, now: Instant) {
        let generations = [self.newest(), self.in_force()];
        let digests = generations.map(|generation| generation.map(|it| it.digest()));
        if digests.iter().eq(self.macs.declared.iter().map(|(digest, _)| digest)) {
            return;
        }
        self.macs.declared = generations.map(|generation| {
            let pools = generation.iter().flat_map(|it| it.desired.pools.values());
            (generation.map(|it| it.digest()), pools.flat_map(|pool| pool.macs.clone()).collect())
        });
        self.macs.follows = None;
        let all = self.macs.declared.iter().flat_map(|(_, macs)| macs.values().copied()).collect();
        if self.announcer.set_virtual_macs(all) {
            self.note_peer_macs(now);
        }
    }

    fn place_macs(&mut self, now: Instant) {
        let (mut host, mut held, mut strict) = (VirtualMacs::default(), BTreeMap::new(), BTreeSet::new());
        for (vip, serving) in self.vips.served() {
            let Some(mac) = serving.attachment.mac else { continue };
            held.entry((serving.attachment.interface.clone(), mac)).or_insert(vip);
            host.vips.insert(vip);
            host.held.insert(mac);
            strict.extend((!self.alone.may_serve(vip)).then_some(mac));
        }
        host.may_be_alone = &host.held - &strict;
        let OwnMacs { on_host, declared, left, held: before, .. } = &mut self.macs;
        left.extend(std::mem::take(before).into_keys().map(|place| (place, now + HANDOVER)));
        left.retain(|place, until| now < *until && !held.contains_key(place));
        host.accepted = held.keys().chain(left.keys()).cloned().collect();
        // Another program that has a VIP on this host may use its MAC address too, as keepalived does during a migration.
        let of = |is_guarded: bool| -> BTreeSet<MacAddr> {
            let all = declared.iter().flat_map(|(_, macs)| macs);
            all.filter(|(vip, _)| self.fence.guarded.contains(vip) == is_guarded).map(|(_, mac)| *mac).collect()
        };
        host.guarded = &of(true) - &of(false);
        host.guarded.extend(host.accepted.iter().map(|(_, mac)| *mac));
        *before = held;
        if host != **on_host {
            *on_host = Arc::new(host);
        }
    }

    fn remind_switches(&mut self, now: Instant) {
        let OwnMacs { held, reminded: (last, due), .. } = &mut self.macs;
        if now < *due {
            return;
        }
        let next = last.as_ref().and_then(|last| held.range::<Place, _>((Excluded(last), Unbounded)).next());
        let Some((place, vip)) = next.or_else(|| held.first_key_value()) else { return };
        (*last, *due) = (Some(place.clone()), now + REMINDER);
        if self.vips.get(*vip).is_some_and(|serving| serving.announced) {
            self.announcer.remind(now, &place.0, *vip, self.vips.count());
        }
    }
}
