//! Checks on the network whether the owners of VIPs really answer. The first backup of each VIP
//! probes it. For the address of a Service without a backup, another node does.
//!
//! The result appears in the status. No placement depends on it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::announcer::Announcer;
use crate::cluster::{Cluster, PlacedView};
use crate::context::Context;
use crate::ownership::attachment_in;
use rendezvip_announce::resolve::{Contradiction, Expected};
use rendezvip_lease::View;
use rendezvip_membership::record::NodeRecord;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::{Eligibility, Reason, eligibility};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Delay after a change before the probes are chosen again, once for all changes in between.
const DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct OwnerProbes {
    next_choice: Option<Instant>,
}

impl OwnerProbes {
    pub(crate) fn next_deadline(&self) -> Instant {
        self.next_choice.unwrap_or(Instant::NEVER)
    }

    pub(crate) fn choose_soon(&mut self, now: Instant) {
        self.next_choice.get_or_insert(now + DELAY);
    }

    pub(crate) const fn choose_at_once(&mut self) {
        self.next_choice = Some(Instant::ZERO);
    }

    /// Tells the announcer which VIPs to probe, if that is due.
    pub(crate) fn choose(&mut self, context: Context<'_>, announcer: &mut Announcer) {
        if context.now >= self.next_deadline() {
            self.next_choice = None;
            announcer.probe_owners(context.now, vips_to_probe(context, announcer));
        }
    }
}

fn vips_to_probe(context: Context<'_>, announcer: &Announcer) -> BTreeMap<Vip, Expected> {
    let protocol = context.protocol();
    let mut wanted = BTreeMap::new();
    // A node without a lease may be isolated, and would find every owner silent.
    if protocol.lease().is_none() {
        return wanted;
    }
    let Some(PlacedView { view, generation, placement }) =
        protocol.accepted().and_then(|view| context.cluster.placed(view))
    else {
        return wanted;
    };
    for (index, ranked) in generation.ranking.vips().iter().enumerate() {
        let vip = ranked.vip;
        let Some(owner) = placement.owner(index) else { continue };
        let backup = placement.backups(index).next();
        let prober =
            backup.or_else(|| first_without_offer(context.cluster, &view, &generation, vip));
        if owner == protocol.me() || prober != Some(protocol.me()) {
            continue;
        }
        let Some(record) = protocol.record_of(owner) else { continue };
        let Some(expected) = expected_reply(context, &view, vip, record) else { continue };
        // While a view is new, the owner's record may still be on its way, so the previous probes
        // continue.
        let is_served = record.started == Some(view.id()) && !record.exceptions.contains_key(&vip);
        if is_served || announcer.probed_owner(vip) == Some(&expected) {
            wanted.insert(vip, expected);
        }
    }
    wanted
}

/// The first member that could own the VIP if it had an endpoint. A Local Service with one pod has
/// no backup.
fn first_without_offer<'a>(
    cluster: &Cluster,
    view: &'a View,
    generation: &Generation,
    vip: Vip,
) -> Option<&'a NodeName> {
    if !generation.is_on_demand(vip) {
        return None;
    }
    let pool = generation.ranking.declaring(vip)?;
    view.members().keys().find(|node| {
        let reported = cluster.eligibility_in(view, node);
        let found = eligibility(&generation.desired, reported, node, pool, vip);
        matches!(found, Eligibility::No(Reason::NoOffer))
    })
}

/// The reply that the owner with this record should give. `None` if this node cannot probe the VIP.
fn expected_reply(
    context: Context<'_>,
    view: &View,
    vip: Vip,
    owner: &NodeRecord,
) -> Option<Expected> {
    let attachment = attachment_in(context.cluster, context.health, view, vip)?;
    let port = context.health.interfaces().get(&attachment.interface)?;
    // Hosts that share a MAC address cannot be told apart.
    if owner.macs.contains(&port.mac.0) {
        return None;
    }
    // A request needs a source address. On an uplink only the owner has one, so an ARP probe from
    // 0.0.0.0 has to do.
    let has_source = port.own.iter().any(|own| own.is_ipv4() == vip.is_ipv4());
    let is_on_ipv4_uplink = vip.is_ipv4() && context.cluster.pool_of(vip)?.uplink_of(vip).is_some();
    if !has_source && !is_on_ipv4_uplink {
        return None;
    }
    let macs = match attachment.mac {
        Some(mac) => vec![mac.0],
        None => owner.macs.clone(),
    };
    Some(Expected { iface: attachment.interface, macs })
}

/// Probes this node's own VIPs for which a foreign host has replied to a peer. That host may never
/// announce them and its replies are unicast, so the owner has to ask before it can defend the VIP.
pub(super) fn look_for_rivals(context: Context<'_>, announcer: &mut Announcer) {
    let protocol = context.protocol();
    let peers = protocol.peer_names().filter(|name| protocol.hears(context.now, name));
    for record in peers.filter_map(|name| protocol.record_of(name)) {
        for (vip, finding) in &record.contradicted {
            if let Some(serving) = context.vips().get(*vip)
                && Finding::foreign_host_in(finding).is_some()
            {
                announcer.ask_for_own_vip(context.now, &serving.attachment.interface, *vip);
            }
        }
    }
}

/// The text of a finding for the record.
pub(super) fn describe(cluster: &Cluster, vip: Vip, contradiction: Contradiction) -> String {
    let finding = if let Contradiction::Other(mac) = contradiction {
        let has_mac = |name: &&NodeName| {
            cluster.record_of(name).is_some_and(|record| record.macs.contains(&mac.0))
        };
        match cluster.protocol().peer_names().find(has_mac) {
            Some(name) => Finding::OtherNode(name, mac),
            None => Finding::ForeignHost(mac),
        }
    } else if let Some(mac) = cluster.pool_of(vip).and_then(|pool| pool.macs.get(&vip)) {
        Finding::SilentVirtualMac(*mac)
    } else {
        Finding::Silence
    };
    finding.to_string()
}

/// The wrong result of a probe. Records of all releases carry only its text, so the text of
/// [`Self::ForeignHost`] is part of the protocol.
#[derive(Debug, Clone, Copy)]
enum Finding<'a> {
    ForeignHost(MacAddr),
    OtherNode(&'a NodeName, MacAddr),
    SilentVirtualMac(MacAddr),
    Silence,
}

impl Finding<'_> {
    /// Reads the text of a [`Self::ForeignHost`]. Returns `None` for all other findings.
    fn foreign_host_in(text: &str) -> Option<MacAddr> {
        let last_word = text.strip_suffix(" answered")?.rsplit(' ').next()?;
        MacAddr::parse(last_word)
    }
}

impl fmt::Display for Finding<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("asked for it on the wire: ")?;
        match self {
            Self::ForeignHost(mac) => write!(f, "{mac} answered"),
            Self::OtherNode(name, mac) => write!(f, "{name} answered ({mac})"),
            Self::SilentVirtualMac(mac) => write!(
                f,
                "nobody answered at {mac}; a switch or hypervisor may drop this virtual MAC address"
            ),
            Self::Silence => f.write_str("nobody answered"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::peer;

    const MAC: MacAddr = MacAddr([2, 0, 0, 0, 0, 9]);

    #[test]
    fn text_of_foreign_host_is_frozen() {
        let released = "asked for it on the wire: 02:00:00:00:00:09 answered";
        assert_eq!(Finding::ForeignHost(MAC).to_string(), released);
        assert_eq!(Finding::foreign_host_in(released), Some(MAC));
    }

    #[test]
    fn other_findings_name_no_foreign_host() {
        let node = peer();
        for finding in
            [Finding::OtherNode(&node, MAC), Finding::SilentVirtualMac(MAC), Finding::Silence]
        {
            assert_eq!(Finding::foreign_host_in(&finding.to_string()), None, "{finding}");
        }
    }
}
