//! Compares the addresses, routes and connection tables in the kernel with the wanted state, and
//! repairs them. This finds the changes about which the kernel sends no notification.

use std::collections::BTreeSet;

use super::WorkerThread;
use crate::host::addresses::uplink_routes::audit_precedence;
use crate::host::connections::CONSEQUENCE;
use crate::host::netlink::Edit;
use crate::system::audit::Audit;
use rendezvip_engine::event::Event;
use rendezvip_engine::host::{ForwardingTables, HostState, VipOnHost, VipsOnHost};
use rendezvip_manifest::desired::Attach;
use rendezvip_types::drift::{Comparison, Part};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

impl<Deliver: Fn(Event)> WorkerThread<'_, Deliver> {
    /// Audits the parts that are due.
    pub(super) fn audit(&mut self, state: &HostState, audit: &Audit) {
        // A new field needs a comparison. The ignored fields belong to the fence, the routes, the
        // hooks or the sockets.
        let HostState {
            lease: _,
            alone: _,
            may_be_alone: _,
            senders: _,
            expected_back: _,
            abandoned: _,
            uplinks: _,
            macs: _,
            guarded,
            on_loopback,
            vips,
            connections,
        } = state;
        self.stale_tables.remove();
        // Until a desired state is loaded, the engine may not know which VIPs an earlier daemon
        // left for their connections.
        let is_known = guarded.is_some();
        audit.check(Part::Addresses, || {
            if !is_known {
                return Ok(());
            }
            let addresses = self.audit_addresses(vips, on_loopback);
            let macs = self.update_mac_filter();
            addresses.and(macs)
        });
        audit.check(Part::Connections, || match &mut self.connections {
            Some(tables) => tables.audit(),
            None if **connections == ForwardingTables::default() => Ok(()),
            None => Err(format!("the daemon could not open nfnetlink at its start; {CONSEQUENCE}")),
        });
        audit.check(Part::SourceRoutes, || self.source_routes.audit());
        audit.check(Part::UplinkRoutes, || {
            let routes = self.uplink_routes.audit();
            let rules = self.former_uplinks.audit();
            routes.and(rules).and(audit_precedence(&self.state, &mut self.netlink))
        });
    }

    fn audit_addresses(&mut self, vips: &VipsOnHost, on_loopback: &BTreeSet<Vip>) -> Comparison {
        let on_lo = |vip: Vip| Edit::Add { vip, interface: self.loopback };
        let mut wanted: BTreeSet<Edit> = on_loopback.iter().copied().map(on_lo).collect();
        // The audit skips VIPs whose address is still to be added, and those whose problem the
        // engine reports itself.
        let mut exempt: BTreeSet<Vip> =
            self.delayed.iter().flat_map(|chunk| &chunk.vips).map(|start| start.vip).collect();
        let mut unjoined = Vec::new();
        for vip in vips.changed_since(&VipsOnHost::default()) {
            let Some(VipOnHost::Serving { interface: name, attach, .. }) = vips.get(vip) else {
                wanted.insert(Edit::Linger(vip));
                continue;
            };
            if self.refused.contains(&vip) {
                exempt.insert(vip);
                continue;
            }
            let Some(device) = self.interfaces.get(name) else {
                exempt.insert(vip);
                continue;
            };
            if *attach == Attach::Interface {
                wanted.insert(Edit::Add { vip, interface: device.index });
            } else if *attach == Attach::Loopback {
                wanted.insert(on_lo(vip));
            }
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
        for (vip, name, index) in unjoined {
            self.join_group(vip, name, index);
        }
        Err(format!("the host is not in the solicited-node group of {names}"))
    }

    /// Applies the edits, and describes the difference that made them necessary.
    fn repair(&mut self, mut edits: Vec<Edit>) -> Comparison {
        let (foreign, refused): (Vec<_>, Vec<_>) = self
            .netlink
            .apply(&edits)
            .into_iter()
            .partition(|(_, error)| error.errno == Some(libc::EEXIST));
        // Another program's address stays in place of ours, and accepts the same traffic.
        let foreign: BTreeSet<Edit> = foreign.into_iter().map(|(edit, _)| edit).collect();
        edits.retain(|edit| !foreign.contains(edit));
        let failed: BTreeSet<Edit> = refused.iter().map(|(edit, _)| *edit).collect();
        for edit in edits.iter().filter(|edit| !failed.contains(edit)) {
            let Edit::Add { vip, interface } = *edit else { continue };
            if interface == self.loopback {
                self.on_loopback.insert(vip);
            } else {
                self.placed.insert(vip, interface);
            }
        }
        match refused.first() {
            Some((_, error)) => Err(error.message()),
            None if edits.is_empty() => Ok(()),
            None => Err(format!(
                "another program added or removed {}",
                some(edits.iter().map(|edit| edit.vip()), 3)
            )),
        }
    }
}
