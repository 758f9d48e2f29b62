//! Sends and receives greetings (`segment::greetings`): frames by which nodes learn each other's
//! MAC address on a segment.

use super::{ConnectionTables, EventLoop, Host, Link};
use crate::segment::greetings::{Greeter, Greeting};
use rendezvip_core::manifest::desired::Spread;
use rendezvip_core::name::InterfaceName;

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

impl EventLoop {
    /// Greets on interfaces that have a new MAC address, or that have begun to carry VIPs with
    /// `spread`.
    pub(super) fn greet_after_change(&self, host: &mut Host) {
        let pools = self
            .engine
            .newest()
            .into_iter()
            .flat_map(|generation| generation.desired.pools.values());
        let spread: Vec<_> = pools.filter(|pool| pool.spread != Spread::None).collect();
        host.greeters.retain(|name, _| host.links.contains_key(name));
        for (name, link) in &host.links {
            let Some(interface) = host.interfaces.get(name) else { continue };
            let is_named = spread.iter().any(|pool| pool.interfaces.contains(name));
            let mut vips = spread.iter().flat_map(|pool| &pool.addresses);
            let has_vip = vips
                .any(|vip| interface.subnets.iter().any(|subnet| subnet.contains(&vip.address())));
            let greeter = host.greeters.entry(name.clone()).or_default();
            if greeter.update(interface.mac, interface.usable && (is_named || has_vip)) {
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
        let mut records = protocol.peers().filter_map(|name| protocol.record_of(name));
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
