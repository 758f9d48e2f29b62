//! Compares what the address worker sets up with what the kernel has, and repairs it.
//!
//! In: the host as the engine wants it. Out: results for the audit, changes of the kernel. Not here: changes that the kernel
//! announces, to which the event loop reacts at once.

use std::collections::BTreeSet;

use super::super::connections::CONSEQUENCE;
use super::super::netlink::Edit;
use super::Work;
use crate::system::audit::Audit;
use rendezvip_core::drift::{Comparison, Part};
use rendezvip_core::engine::event::Event;
use rendezvip_core::engine::host::{HostState, Shared, Standing, Standings};
use rendezvip_core::manifest::desired::Attach;
use rendezvip_core::phrase::some;
use rendezvip_core::vip::Vip;

impl<Deliver: Fn(Event)> Work<'_, Deliver> {
    /// Audits the parts that are due.
    pub(super) fn audit(&mut self, state: &HostState, audit: &Audit) {
        // A new field needs a comparison. Those without a name belong to the fence, the routes or the hooks.
        let HostState {
            lease: _,
            alone: _,
            may_be_alone: _,
            senders: _,
            resting: _,
            uplinks: _,
            macs: _,
            guarded,
            on_loopback,
            vips,
            connections,
        } = state;
        // Until a desired state is loaded, the engine may not know which VIPs an earlier daemon left for their connections.
        let is_known = guarded.is_some();
        audit.check(Part::Addresses, || {
            if is_known { self.audit_addresses(vips, on_loopback).and(self.filter_macs()) } else { Ok(()) }
        });
        audit.check(Part::Connections, || match &mut self.connections {
            Some(tables) => tables.audit(),
            None if **connections == Shared::default() => Ok(()),
            None => Err(format!("the daemon could not open nfnetlink at its start; {CONSEQUENCE}")),
        });
        audit.check(Part::SourceRoutes, || self.source_routes.audit());
        audit.check(Part::UplinkRoutes, || self.uplink_routes.audit());
    }

    fn audit_addresses(&mut self, vips: &Standings, on_loopback: &BTreeSet<Vip>) -> Comparison {
        let on_lo = |vip: Vip| Edit::Add { vip, interface: self.loopback };
        let mut wanted: BTreeSet<Edit> = on_loopback.iter().copied().map(on_lo).collect();
        // These are on their way, or the engine reports them itself.
        let mut exempt: BTreeSet<Vip> = self.delayed.iter().flat_map(|(_, chunk)| chunk).map(|one| one.vip).collect();
        let mut unjoined = Vec::new();
        for vip in vips.changed_since(&Standings::default()) {
            let Some(Standing::Serving { interface: name, attach, .. }) = vips.get(vip) else {
                wanted.insert(Edit::Linger(vip));
                continue;
            };
            let Some(device) = self.interfaces.get(name).filter(|_| !self.refused.contains(&vip)) else {
                exempt.insert(vip);
                continue;
            };
            wanted.extend(match attach {
                Attach::Interface => Some(Edit::Add { vip, interface: device.index }),
                Attach::Loopback => Some(on_lo(vip)),
                Attach::None => None,
            });
            if *attach != Attach::Interface && !vip.is_ipv4() && !self.joined.contains_key(&vip) {
                unjoined.push((vip, name.clone(), device.index));
            }
        }
        let mut edits = self.netlink.differences(&wanted).map_err(|error| error.message())?;
        edits.retain(|edit| !exempt.contains(&edit.vip()));
        self.repair(edits)?;
        if unjoined.is_empty() {
            return Ok(());
        }
        let names = some(unjoined.iter().map(|(vip, ..)| vip), 3);
        unjoined.into_iter().for_each(|(vip, name, index)| self.join(vip, name, index));
        Err(format!("the host is not in the solicited-node group of {names}"))
    }

    fn repair(&mut self, mut edits: Vec<Edit>) -> Comparison {
        let (foreign, refused): (Vec<_>, Vec<_>) =
            self.netlink.apply(&edits).into_iter().partition(|(_, error)| error.errno == Some(libc::EEXIST));
        // Another program's address stays in place of ours, and accepts the same traffic.
        let foreign: BTreeSet<Edit> = foreign.into_iter().map(|(edit, _)| edit).collect();
        edits.retain(|edit| !foreign.contains(edit));
        let failed: BTreeSet<Edit> = refused.iter().map(|(edit, _)| *edit).collect();
        for edit in edits.iter().filter(|edit| !failed.contains(edit)) {
            match *edit {
                Edit::Add { vip, interface } if interface == self.loopback => _ = self.on_loopback.insert(vip),
                Edit::Add { vip, interface } => _ = self.placed.insert(vip, interface),
                _ => {}
            }
        }
        match refused.first() {
            Some((_, error)) => Err(error.message()),
            None if edits.is_empty() => Ok(()),
            None => Err(format!("another program added or removed {}", some(edits.iter().map(|edit| edit.vip()), 3))),
        }
    }
}
