//! Sends and receives greetings (`segment::greetings`): frames by which nodes learn each other's
//! MAC address on a segment.

use std::collections::BTreeSet;

use super::{ConnectionTables, EventLoop, Host, Link};
use crate::segment::greetings::{Greeter, Greeting};
use rendezvip_manifest::desired::{Pool, Spread};
use rendezvip_placement::interface_for;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;

/// Maximum number of greetings that the node remembers. Any host can send some.
const MAX_GREETED: usize = 1_024;

impl Link {
    fn greet(&self, greeting: Option<Greeting>) {
        if let Some(greeting) = greeting
            && let Err(error) = self.socket.send(&[greeting.frame()])
        {
            tracing::debug!(%error, "cannot tell the peers this node's MAC address");
        }
    }
}

impl Host {
    /// Sends the next broadcast on each interface that has changed recently.
    pub(super) fn repeat_greetings(&mut self) {
        for (name, link) in &self.links {
            link.greet(self.greeters.get_mut(name).and_then(Greeter::broadcast));
        }
    }
}

/// Some of a pool's VIPs, with the interfaces that carry them on a node. A pool can be large, so
/// this looks only at its first and last VIP, and at the first in each subnet.
pub(super) fn sample_vips<'a>(
    pool: &Pool,
    node: &'a NodeEligibility,
) -> Vec<(Vip, &'a InterfaceName)> {
    let vips = &pool.addresses;
    let mut samples = vec![vips.first(), vips.last()];
    for subnet in node.interfaces.values().flatten() {
        samples.push(vips.get(vips.partition_point(|vip| vip.address() < subnet.network())));
    }
    samples.sort_unstable();
    samples.dedup();
    samples
        .into_iter()
        .flatten()
        .filter_map(|vip| Some((*vip, interface_for(pool, node, *vip)?)))
        .collect()
}

impl EventLoop {
    /// The interfaces to which peers may pass the packets of clients.
    fn receiving_interfaces(&self, host: &Host) -> BTreeSet<InterfaceName> {
        let Some(generation) = self.engine.newest() else { return BTreeSet::new() };
        let mut node = NodeEligibility::default();
        for name in host.links.keys() {
            if let Some(interface) = host.interfaces.get(name)
                && interface.usable
            {
                node.interfaces.insert(name.clone(), interface.subnets.clone());
            }
        }
        let mut receiving = BTreeSet::new();
        for pool in generation.desired.pools.values() {
            if pool.spread != Spread::None || !pool.linger().is_zero() {
                receiving.extend(sample_vips(pool, &node).into_iter().map(|(_, name)| name));
            }
        }
        receiving.into_iter().cloned().collect()
    }

    /// Greets on interfaces that have a new MAC address, or to which peers may pass packets from
    /// now on.
    pub(super) fn greet_after_change(&self, host: &mut Host) {
        let receiving = self.receiving_interfaces(host);
        host.greeters.retain(|name, _| host.links.contains_key(name));
        for (name, link) in &host.links {
            let Some(interface) = host.interfaces.get(name) else { continue };
            let greeter = host.greeters.entry(name.clone()).or_default();
            if greeter.update(interface.mac, receiving.contains(name)) {
                link.greet(greeter.broadcast());
            }
        }
    }

    /// Replies to a greeting, and passes packets for its sender to this MAC address from now on.
    pub(super) fn receive_greeting(
        &self,
        host: &mut Host,
        interface: &InterfaceName,
        greeting: Greeting,
    ) {
        let Some(link) = host.links.get(interface) else { return };
        link.greet(host.greeters.get(interface).and_then(|greeter| greeter.reply(greeting)));

        let protocol = self.engine.protocol();
        let mut records = protocol.peer_names().filter_map(|name| protocol.record_of(name));
        let neighbour = (link.index, greeting.from);
        // The record of a node that has just started arrives after its greeting.
        let mut has_new_mac = false;
        if let Some(sender) = records.find(|record| record.macs.contains(&greeting.from.0)) {
            let latest = host
                .greeted
                .iter()
                .find(|(index, mac)| *index == link.index && sender.macs.contains(&mac.0));
            has_new_mac = latest != Some(&neighbour);
        }
        host.greeted.retain(|earlier| *earlier != neighbour);
        host.greeted.insert(0, neighbour);
        host.greeted.truncate(MAX_GREETED);
        if has_new_mac && !self.engine.is_stopping() {
            self.change_addresses(host, Vec::new(), ConnectionTables::Update);
        }
    }
}
