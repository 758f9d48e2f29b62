//! Checks on the network whether the owners of VIPs really answer. The first backup of each VIP does this.
//!
//! In: owners and backups, their hardware addresses. Out: VIPs that this node probes, and owners that do not answer.
//! Not here: the probes themselves (`announce::resolve`). No placement depends on the result, which appears in the
//! node's record.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Engine;
use super::timer::Timer;
use crate::announce::resolve::{Contradiction, Expected};
use crate::name::NodeName;
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::ethernet::MacAddr;

/// Delay after a change before the probes are chosen anew, once for all changes in between.
const DELAY: Duration = Duration::from_secs(1);

/// Maximum number of contradictions in a record.
const MAX_CONTRADICTED: usize = 32;

/// Whether a finding of [`Engine::describe`] says that a foreign host answered. Records of all releases carry only this text.
fn names_foreign_host(finding: &str) -> bool {
    let Some(before) = finding.strip_suffix(" answered") else { return false };
    before.rsplit(' ').next().and_then(MacAddr::parse).is_some()
}

impl Engine {
    pub(super) fn choose_probes_soon(&mut self, now: Instant) {
        self.timers.set_earlier(Timer::OwnerProbes, now + DELAY);
    }

    /// Chooses the VIPs that this node probes: those for which it is the first backup.
    pub(super) fn choose_probes(&mut self, now: Instant) {
        if !self.timers.is_due(Timer::OwnerProbes, now) {
            return;
        }
        self.timers.set(Timer::OwnerProbes, Instant::NEVER);
        let wanted = self.wanted_probes().unwrap_or_default();
        self.announcer.probe_owners(now, wanted);
    }

    /// Asks for the VIPs of this node for which a foreign host answered a peer. The host may never announce them.
    /// Its replies are unicast, so the owner has to ask before it can defend the VIP and record the conflict.
    pub(super) fn look_for_rivals(&mut self, now: Instant) {
        let peers = self.protocol.peers().filter(|name| self.protocol.hears(now, name));
        for record in peers.filter_map(|name| self.protocol.record_of(name)) {
            for (vip, finding) in &record.contradicted {
                if let Some(serving) = self.vips.get(*vip)
                    && names_foreign_host(finding)
                {
                    self.announcer.ask_for_own_vip(now, &serving.attachment.interface, *vip);
                }
            }
        }
    }

    /// Without a lease the node probes nothing, because an isolated node would find every owner silent.
    fn wanted_probes(&self) -> Option<BTreeMap<Vip, Expected>> {
        self.protocol.lease()?;
        let view = self.protocol.accepted()?;
        let placement = self.placements.get(&view.id())?;
        let generation = self.generations.get(&view.body().generation)?;
        let mut wanted = BTreeMap::new();
        for (index, ranked) in generation.ranking.vips().iter().enumerate() {
            let Some(owner) = placement.owner(index).filter(|owner| *owner != self.protocol.me()) else { continue };
            if placement.backups(index).next() != Some(self.protocol.me()) {
                continue;
            }
            let Some(record) = self.protocol.record_of(owner) else { continue };
            let Some(attachment) = self.attachment_in(view, ranked.vip) else { continue };
            let Some(interface) = self.eligibility.links.interfaces().get(&attachment.interface) else { continue };
            // Hosts that share a MAC address cannot be told apart, and a host without an address of the family cannot ask. On an
            // uplink none has one, so an ARP probe has to do.
            let is_on_uplink =
                || generation.pool_of(ranked.vip).is_some_and(|pool| pool.uplink_of(ranked.vip).is_some());
            let can_ask = interface.own.iter().any(|own| own.is_ipv4() == ranked.vip.is_ipv4())
                || (ranked.vip.is_ipv4() && is_on_uplink());
            if record.macs.contains(&interface.mac.0) || !can_ask {
                continue;
            }
            let macs = attachment.mac.map_or_else(|| record.macs.clone(), |mac| vec![mac.0]);
            let expected = Expected { iface: attachment.interface, macs };
            // While a view is new, the record of an owner may still be on its way, so the previous probes continue.
            let serves = record.started == Some(view.id()) && !record.exceptions.contains_key(&ranked.vip);
            if serves || self.announcer.probed_owner(ranked.vip) == Some(&expected) {
                wanted.insert(ranked.vip, expected);
            }
        }
        Some(wanted)
    }

    /// VIPs of other owners for which another host or no host answers, and those that another program added to this
    /// host. An address on `lo` is normal: real servers behind a load balancer have it there. Also own VIPs whose router lags,
    /// or whose virtual MAC address a VRRP router uses.
    pub(super) fn contradicted(&self) -> BTreeMap<Vip, String> {
        let is_of_others = |vip: &Vip| self.owner(*vip).is_some_and(|owner| owner != self.protocol.me());
        let interfaces = self.eligibility.links.interfaces();
        let answers = |vip: &Vip| interfaces.values().any(|it| it.own.contains(&vip.address()));
        let here = self.eligibility.foreign.iter().copied().filter(|vip| answers(vip) && is_of_others(vip));
        let here = here.map(|vip| (vip, "has the address as well, and not by rendezvip".to_owned()));
        let found = self.announcer.contradictions();
        let found = found.map(|(vip, what)| (vip, format!("asked for it on the wire: {}", self.describe(vip, what))));
        let shared = self.announcer.foreigners().filter(|(_, claim)| self.macs.on_host.held.contains(&claim.mac));
        let shared =
            shared.map(|(vip, claim)| (vip, format!("serves it, but a VRRP router also sends from {}", claim.mac)));
        here.chain(shared).chain(self.lagging_routers()).chain(found).take(MAX_CONTRADICTED).collect()
    }

    fn describe(&self, vip: Vip, contradiction: Contradiction) -> String {
        let Contradiction::Other(mac) = contradiction else {
            return match self.in_force().and_then(|generation| generation.pool_of(vip)?.macs.get(&vip)) {
                Some(mac) => {
                    format!("nobody answered at {mac}; a switch or hypervisor may drop this virtual MAC address")
                }
                None => "nobody answered".to_owned(),
            };
        };
        let has = |name: &&NodeName| self.protocol.record_of(name).is_some_and(|record| record.macs.contains(&mac.0));
        match self.protocol.peers().find(has) {
            Some(name) => format!("{name} answered ({mac})"),
            None => format!("{mac} answered"),
        }
    }
}
