//! Collects the VIPs of a group of instances from all hosts, and reports where the hosts disagree.

use std::collections::{BTreeMap, BTreeSet};

use super::host::instance::Instance;
use super::identity::{Book, Named};
use super::routers::{self, Member};
use crate::draft::{Draft, Fate, joined};
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::vip::Vip;

/// The configuration of one VIP.
pub(crate) struct VipConfig<'a> {
    /// The first instance that has the VIP.
    pub instance: &'a Instance,
    /// The file and the line of the VIP in that instance.
    pub line: (&'a str, u32),
    /// The VIP's interface on each host.
    pub interfaces: BTreeMap<NodeName, InterfaceName>,
    /// `dev`, unless it is the interface of the instance.
    pub other_interface: Option<InterfaceName>,
}

impl VipConfig<'_> {
    /// The interface of the VIP, if all hosts have the same name for it.
    pub(crate) fn common_interface(&self) -> Option<&InterfaceName> {
        let first = self.interfaces.values().next()?;
        self.interfaces.values().all(|other| other == first).then_some(first)
    }
}

/// The VIPs of these instances, without the addresses of nodes and of earlier pools.
pub(crate) fn collect<'a>(
    members: &[Member<'a>],
    hosts: &[Named],
    book: &Book,
    draft: &mut Draft,
) -> BTreeMap<Vip, VipConfig<'a>> {
    let mut vips = BTreeMap::new();
    for &(host, instance) in members {
        for (vip, (dev, place)) in &instance.vips {
            if let Some(node) = book.get(&vip.address()) {
                let reason = format!(
                    "not a VIP, but the address of node {node} itself; to share it, give the host \
                     another address of its own first"
                );
                draft.leave_out(&vip.to_string(), place.at(), reason);
                continue;
            }
            if draft.owners.contains_key(vip) {
                let message = format!("{vip}: already imported from another instance");
                draft.note(Fate::Lost, place.at(), message);
                continue;
            }
            let config = vips.entry(*vip).or_insert_with(|| VipConfig {
                instance,
                line: place.at(),
                interfaces: BTreeMap::new(),
                other_interface: dev.clone().filter(|dev| *dev != instance.interface),
            });
            let interface = dev.as_ref().unwrap_or(&instance.interface);
            config.interfaces.insert(hosts[host].name.clone(), interface.clone());
        }
    }
    for (vip, config) in &vips {
        note_disagreements(*vip, config.instance, members, draft);
    }
    vips
}

/// Reports hosts that lack a VIP of `instance`, or that have it under another router number.
fn note_disagreements(vip: Vip, instance: &Instance, members: &[Member<'_>], draft: &mut Draft) {
    let is_missing_somewhere = members.iter().any(|(_, other)| {
        // Instances of a sync group often have the same number on different networks.
        let is_same_router = other.router == instance.router
            && (other.name == instance.name || routers::is_same(other, instance));
        is_same_router && !other.vips.contains_key(&vip)
    });
    if is_missing_somewhere {
        let message = format!(
            "{vip}: missing on some hosts of {}; here it belongs to the whole pool",
            instance.name
        );
        draft.note(Fate::Differs, instance.place.at(), message);
    }
    let rival =
        members.iter().find(|(_, it)| it.router != instance.router && it.vips.contains_key(&vip));
    if let Some((_, other)) = rival {
        let message = format!(
            "{vip}: virtual_router_id is {} here and {} in {}:{}, so two hosts serve it today; \
             here one does",
            instance.router, other.router, other.place.file, other.place.line
        );
        draft.note(Fate::Differs, instance.place.at(), message);
    }
}

/// Reports a pool that names several interfaces, among which each node then chooses by subnet.
pub(crate) fn note_interfaces(name: &str, vips: &[(Vip, VipConfig<'_>)], draft: &mut Draft) {
    let Some((_, first_vip)) = vips.first() else { return };
    let mut by_node: BTreeMap<&NodeName, BTreeSet<&InterfaceName>> = BTreeMap::new();
    for (node, interface) in vips.iter().flat_map(|(_, config)| &config.interfaces) {
        by_node.entry(node).or_default().insert(interface);
    }
    if let Some(several) = by_node.values().find(|interfaces| interfaces.len() > 1) {
        let message = format!(
            "{name}: on {}; each VIP goes to the interface with an address of its subnet, and \
             without one to the first, so give the hosts such addresses, or make a pool for each \
             interface",
            joined(several)
        );
        draft.note(Fate::Differs, first_vip.line, message);
        return;
    }

    // Each host uses one interface, but the names may differ.
    let Some((node, own)) = by_node.first_key_value() else { return };
    if by_node.values().all(|other| other == own) {
        return;
    }
    let all = joined(by_node.iter().map(|(node, own)| format!("{} of {node}", joined(own))));
    let message = format!(
        "{name}: on {all}; a host that has several of these interfaces uses the one with an \
         address of the VIP's subnet, and without one the first, so name the right one in its \
         node configuration, such as `allow: {{interfaces: [{}]}}` in hosts/{node}.yaml",
        joined(own)
    );
    draft.note(Fate::Differs, first_vip.line, message);
}

/// Reports link-local VIPs on different interfaces, which one pool cannot have.
pub(crate) fn note_link_local(vips: &[(Vip, VipConfig<'_>)], draft: &mut Draft) {
    let mut link_local = vips.iter().filter(|(vip, _)| vip.is_link_local());
    let Some((_, first)) = link_local.next() else { return };
    if let Some((vip, other)) = link_local.find(|(_, other)| other.interfaces != first.interfaces) {
        let message = format!(
            "{vip}: a pool has all link-local VIPs on its first interface; move this one to a \
             pool of its own"
        );
        draft.note(Fate::Lost, other.line, message);
    }
}
