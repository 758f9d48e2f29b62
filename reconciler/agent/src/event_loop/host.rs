//! Changes of the host: interfaces, addresses, gateways, and settings of other programs.
//!
//! In: notices of the kernel. Out: events for the engine, sockets for interfaces that can carry VIPs. Not here: reading from the
//! kernel (`netlink`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{EventLoop, Host, Link, timed};
use crate::host::address_worker::Task;
use crate::host::device::Device;
use crate::host::host_watch::{self, MissingAddress, is_link_local};
use crate::host::netlink::{Address, Change, Interface, Snapshot, prepare_interface};
use crate::host::rewrites;
use crate::segment::gossip::Gossip;
use crate::segment::outbox::Outbox;
use crate::segment::packet::PacketSocket;
use crate::shared::message::Message;
use crate::system::clock;
use crate::system::thread;
use rendezvip_core::engine::event::{Event, Limits, LocalInterface};
use rendezvip_core::manifest::desired::Attach;
use rendezvip_core::name::InterfaceName;
use rendezvip_core::note::Note;
use rendezvip_core::placement::generation::Generation;
use rendezvip_core::time::Instant;
use rendezvip_core::vip::Vip;

/// Period after a link comes up in which an ARP request may get lost. The kernel repeats a lost request only after a
/// second.
const LINK_SETTLES: Duration = Duration::from_secs(1);

/// Interval between checks of the default gateways and of settings that other programs may change. The event loop gets no
/// notifications about these.
const LIMITS_EVERY: Duration = Duration::from_secs(5);

/// Interval between two looks for connections that need a lost link.
const LOST_LINKS_EVERY: Duration = Duration::from_millis(100);

impl Host {
    /// The problem of an owner that shares connections with other nodes, and cannot agree with them on resets.
    fn missing_resets(&self) -> Option<Note> {
        let shared = &self.state.connections;
        let has_live_holder = shared.holders.keys().any(|name| !shared.silent.contains(name));
        let needs_rewrites = has_live_holder || !shared.spread.is_empty();
        (needs_rewrites && rewrites::are_denied()).then(|| host_watch::setting(rewrites::DENIED))
    }

    /// Whether VIPs that moved away have connections here while a link is lost.
    pub(super) fn may_have_cut_connections(&self, now: Instant) -> bool {
        !self.state.connections.kept.is_empty() && self.lost_links.any(now)
    }
}

impl EventLoop {
    /// Counts connections as ended if they need a link or a next hop that this host has lost. The owner of their VIP then
    /// stops passing packets here.
    pub(super) fn end_cut_connections(&mut self, host: &mut Host) {
        let now = clock::now();
        let may_lack_next_hop = !host.state.connections.kept.is_empty() && self.engine.has_failing_checks();
        if now < host.lost_links_at || !(may_lack_next_hop || host.may_have_cut_connections(now)) {
            return;
        }
        host.lost_links_at = now + LOST_LINKS_EVERY;
        let Some(generation) = self.engine.in_force().filter(|_| !self.engine.is_stopping()) else { return };
        let is_gateway = |vip: Vip| generation.pool_of(vip).is_some_and(|pool| pool.gateway);
        let needed = |vip: &Vip| host.lost_links.needed_by(now, *vip, is_gateway(*vip));
        let kept = &host.state.connections.kept;
        let is_cut = |vip: &Vip| needed(vip).is_some() || self.engine.lacks_next_hop(*vip);
        let Some(iface) = kept.iter().find(|vip| is_cut(vip)).map(|vip| needed(vip).cloned()) else { return };
        let before = kept.len();
        let intact = kept.iter().filter(|vip| !is_cut(vip)).copied().chain(self.engine.held()).collect();
        self.step(host, Event::Connected(intact));
        let vips = before.saturating_sub(host.state.connections.kept.len());
        match iface {
            _ if vips == 0 => {}
            Some(iface) => {
                tracing::warn!(%iface, vips, "an interface lost its link: open connections of VIPs that moved away end here")
            }
            None => {
                tracing::warn!(vips, "the next hop does not answer: open connections of VIPs that moved away end here")
            }
        }
    }

    /// Prepares for a generation that the engine is about to load.
    pub(super) fn expect(&mut self, host: &mut Host, generation: &Arc<Generation>) {
        let mut is_new = false;
        for pool in generation.desired.pools.values() {
            is_new |= pool.uplink.as_ref().is_some_and(|uplink| host.uplinks.insert(uplink.interface.clone()));
            for vip in pool.addresses.iter().filter(|vip| vip.is_link_local()) {
                is_new |= host.link_local.insert(*vip, pool.interfaces.clone()).is_none();
            }
        }
        if is_new {
            self.refresh_host(host);
        }
        self.set_limits(host, Some(generation));
    }

    pub(super) fn host_changed(&mut self, host: &mut Host, changes: &[Change]) {
        // The kernel also tells of each VIP that this node adds.
        if changes.iter().all(|change| matches!(change, Change::Address(_, address) if address.is_ours())) {
            return;
        }
        // A bridge does not repeat this notice of its port, so the notice of any interface counts.
        if changes.contains(&Change::Port) {
            self.step(host, Event::PortChanged);
        }
        let is_own4 = |address: &Address| !address.is_ours() && address.address.is_ipv4();
        let readdressed: BTreeSet<u32> = changes
            .iter()
            .filter_map(|change| match change {
                Change::Address(index, address) | Change::AddressGone(index, address) => {
                    is_own4(address).then_some(*index)
                }
                _ => None,
            })
            .collect();
        for index in readdressed {
            if self.monitor.snapshot().ours().any(|(on, address)| on == index && address.address.is_ipv4()) {
                self.address_worker.give(Task::PutBehindOwn(index));
            }
        }
        // VIPs that disappeared because another program removed them or their interface is gone.
        let mut removed = Vec::new();
        let mut gone = Vec::new();
        for change in changes {
            match change {
                Change::AddressGone(index, address) if address.is_ours() => {
                    let Ok(vip) = Vip::new(address.address) else { continue };
                    let interface = self.monitor.snapshot().interfaces.get(index);
                    let attachment = host.state.vips.attachment(vip);
                    let on_loopback = interface.is_some_and(|it| it.loopback) && host.state.on_loopback.contains(&vip);
                    let on_interface = interface
                        .zip(attachment)
                        .is_some_and(|(it, (name, attach))| attach == Attach::Interface && it.name == *name);
                    let belongs_here = on_loopback || on_interface;
                    let exists = self.monitor.snapshot().ours().any(|(_, ours)| ours.address == address.address);
                    if belongs_here && !exists {
                        tracing::warn!(%vip, "another program removed a VIP from this host; adding it again");
                        removed.push(vip);
                        if on_loopback {
                            gone.push(vip);
                        }
                    }
                }
                Change::LinkGone(interface) => {
                    let vips = &host.state.vips;
                    let was_there = |vip: &Vip| vips.attachment(*vip).is_some_and(|(name, _)| *name == interface.name);
                    removed.extend(vips.served().filter(was_there));
                }
                _ => {}
            }
        }
        if changes.iter().any(|change| matches!(change, Change::Link(_))) {
            host.links_settle = clock::now() + LINK_SETTLES;
            host.resolved_at.clear();
        }
        self.join_group();
        timed("refresh host", || self.refresh_host(host));
        // The tables of open connections depend on interfaces and their addresses, and an interface that was down has lost its routes.
        self.change_addresses(host, gone, true);
        if !removed.is_empty() {
            self.step(host, Event::Removed(removed));
        }
    }

    /// Reads the whole host again: interfaces, sockets, the fence's interfaces, addresses of other programs.
    pub(super) fn refresh_host(&mut self, host: &mut Host) {
        let snapshot = self.monitor.snapshot().clone();
        host.lost_links.update(clock::now(), &snapshot);
        let interfaces = self.local_interfaces(&snapshot);
        let devices: BTreeMap<InterfaceName, Device> = snapshot
            .interfaces
            .values()
            .filter(|interface| !interface.loopback)
            .map(|interface| (interface.name.clone(), Device::of(interface)))
            .collect();
        self.place_fence(host);
        let is_gone = |(name, link): &(&InterfaceName, &Link)| {
            devices.get(*name).is_none_or(|interface| interface.index != link.index) || !interfaces.contains_key(*name)
        };
        let gone: Vec<InterfaceName> = host.links.iter().filter(is_gone).map(|(name, _)| name.clone()).collect();
        let closed: Vec<Link> = gone.iter().filter_map(|name| host.links.remove(name)).collect();
        if !closed.is_empty() {
            closed.iter().for_each(|link| self.poller.forget(&link.socket));
            // The kernel takes some 16 ms for each socket. Without a thread they are closed here.
            let _ = thread::start("close_sockets", move || drop(closed));
        }
        // Without a subnet only an uplink can carry a VIP, so others need no socket. Containers come and go, so a host may
        // have hundreds of such interfaces, and closing one socket takes the kernel some 16 ms.
        let carriers = interfaces.iter().filter(|(name, it)| !it.subnets.is_empty() || host.uplinks.contains(*name));
        for name in carriers.map(|(name, _)| name) {
            let Some(Device { index, .. }) = devices.get(name) else { continue };
            if !host.links.contains_key(name) {
                self.prepare(name, !host.state.on_loopback.is_empty());
                match PacketSocket::open(name, *index, self.fence.coverage()) {
                    Ok(socket) => {
                        let is_silent = !host_watch::answers_arp(name);
                        let link = Link { index: *index, socket, outbox: Outbox::default(), is_silent };
                        host.links.insert(name.clone(), link);
                    }
                    Err(error) => {
                        tracing::error!(%error, "cannot open a packet socket: this node announces no VIP on the interface")
                    }
                }
            }
        }
        self.address_worker.give(Task::Interfaces(devices));
        if interfaces != host.interfaces {
            host.interfaces = interfaces.clone();
            self.step(host, Event::Interfaces(interfaces));
        }
        self.set_limits(host, None);
        // On a device without ARP an address only accepts traffic. kube-proxy, for example, puts the address of every
        // service on `kube-ipvs0` of every node.
        let speaking = snapshot.interfaces.values().filter(|interface| interface.flags & libc::IFF_NOARP == 0);
        let foreign_addresses = speaking.flat_map(|interface| interface.addresses.values());
        let foreign: BTreeSet<Vip> = foreign_addresses
            .filter(|address| !address.is_ours())
            .filter_map(|address| Vip::new(address.address).ok())
            // Each container brings a link-local address.
            .filter(|vip| !vip.is_link_local() || host.link_local.contains_key(vip))
            .collect();
        if foreign != host.foreign {
            host.foreign = foreign.clone();
            self.step(host, Event::Foreign(foreign));
        }
        self.report_host(host);
    }

    /// Places the fence on each interface that may carry VIPs, except the ports of a bridge that has the fence itself.
    /// These ports carry the frames of guests, and the host's own frames leave through the bridge.
    pub(super) fn place_fence(&self, host: &mut Host) {
        let interfaces = &self.monitor.snapshot().interfaces;
        let may_carry = |interface: &Interface| !interface.loopback && self.allowed(&interface.name);
        let is_covered =
            |interface: &Interface| interface.bridge.and_then(|bridge| interfaces.get(&bridge)).is_some_and(may_carry);
        host.fenced = interfaces.values().filter(|it| may_carry(it) && !is_covered(it)).map(Device::of).collect();
        self.fence.place(host.fenced.clone());
    }

    /// Tells the engine which addresses cannot be VIPs: those that the segment needs for itself, those that the node needs to
    /// reach git, and those that the node configuration does not allow. `next` is a generation that the engine is about to load.
    pub(super) fn set_limits(&mut self, host: &mut Host, next: Option<&Arc<Generation>>) {
        host.limits_at = clock::now() + LIMITS_EVERY;
        let generations = || next.into_iter().chain(self.engine.newest()).chain(self.engine.in_force());
        let is_probed = |address: IpAddr| {
            let mut pools = generations().filter_map(|generation| generation.pool_of(Vip::new(address).ok()?));
            let mut subnets = host.interfaces.values().flat_map(|interface| &interface.subnets);
            subnets.any(|subnet| subnet.contains(&address)) && pools.all(|pool| pool.attach != Attach::Loopback)
        };
        let allowed = self.allow.prefixes.as_deref().unwrap_or_default();
        let mut reserved = BTreeMap::from_iter(host.lifelines.reserved(allowed, is_probed));
        for (name, interface) in &host.interfaces {
            let of_subnets = interface.subnets.iter().flat_map(crate::host::subnet::reserved);
            reserved.extend(of_subnets.map(|(address, what)| (address, format!("{what} on {name}"))));
        }
        let routers = self.monitor.gateways();
        for gateway in routers.values().flatten() {
            reserved.insert(*gateway, "the default gateway of this node".to_owned());
        }
        // A router on another segment may have the same link-local address as a VIP.
        reserved.retain(|address, _| {
            let Some(vip) = Vip::new(*address).ok().filter(|vip| vip.is_link_local()) else { return true };
            let carrier =
                host.link_local.get(&vip).and_then(|names| names.iter().find(|it| host.interfaces.contains_key(*it)));
            carrier.and_then(|name| routers.get(name)).is_some_and(|routers| routers.contains(address))
        });
        if routers != host.routers {
            host.routers.clone_from(&routers);
            self.step(host, Event::Routers(routers));
        }
        let limits = Limits { prefixes: self.allow.prefixes.clone(), reserved };
        if limits != host.limits {
            host.limits = limits.clone();
            self.step(host, Event::Limits(limits));
        }
    }

    /// Looks for settings that another program changed since the last time.
    pub(super) fn watch_settings(&self, host: &mut Host) {
        for (name, link) in &mut host.links {
            link.is_silent = !host_watch::answers_arp(name);
        }
        self.report_host(host);
    }

    /// Reports why this host endangers its VIPs, if that changed.
    fn report_host(&self, host: &mut Host) {
        let silent = host.links.iter().filter(|(_, link)| link.is_silent).map(|(name, _)| name);
        let missing = self.gossip.own_address().and_then(|own| MissingAddress::find(own, self.monitor.snapshot()));
        let mut notes = host_watch::notes(silent, missing.as_ref());
        notes.extend(self.missing_fence());
        notes.extend(host.missing_resets());
        if notes != host.notes {
            for note in notes.iter().filter(|note| !host.notes.contains(note)) {
                tracing::error!("{}; `rendezvip doctor` names the remedy", note.message);
            }
            host.notes.clone_from(&notes);
            self.shared.send(Message::HostNotes(notes));
        }
    }

    /// The problem of a node that should serve VIPs and has no fence. A witness needs none.
    fn missing_fence(&self) -> Option<Note> {
        let error = self.no_fence.as_ref()?;
        let desired = &self.engine.newest()?.desired;
        let serves = desired.nodes.get(self.engine.protocol().me()).is_some_and(|node| node.weight > 0);
        let message = || format!("{}: {}, so this node serves no VIP", error.code.code(), error.message());
        serves.then(|| host_watch::setting(&message()))
    }

    pub(super) fn local_interfaces(&self, snapshot: &Snapshot) -> BTreeMap<InterfaceName, LocalInterface> {
        let carries = |name: &InterfaceName| self.allowed(name);
        snapshot
            .interfaces
            .values()
            // Nobody asks for a VIP on an interface without ARP, even if it has the address already.
            .filter(|interface| {
                !interface.loopback && interface.flags & libc::IFF_NOARP == 0 && carries(&interface.name)
            })
            .map(|interface| {
                let own: Vec<_> = interface.addresses.values().filter(|address| !address.is_ours()).collect();
                let subnets = own
                    .iter()
                    .filter(|address| !is_link_local(address.address))
                    .filter_map(|address| ipnet::IpNet::new(address.address, address.prefix).ok())
                    .map(|net| net.trunc())
                    .collect();
                let local = LocalInterface {
                    usable: interface.up && interface.running && self.no_fence.is_none(),
                    mac: interface.mac.unwrap_or_default(),
                    subnets,
                    own: own.iter().filter(|address| address.may_speak()).map(|address| address.address).collect(),
                    router: forwards(&interface.name),
                };
                (interface.name.clone(), local)
            })
            .collect()
    }

    pub(super) fn allowed(&self, name: &InterfaceName) -> bool {
        self.allow.interfaces.as_ref().is_none_or(|allowed| allowed.contains(name))
    }

    pub(super) fn prepare(&self, interface: &InterfaceName, vips_on_loopback: bool) {
        match prepare_interface(interface, vips_on_loopback) {
            Ok(changed) if changed.is_empty() => {}
            // An orderly stop restores these settings.
            Ok(changed) => self.shared.send(Message::Settings(changed)),
            Err(error) => tracing::warn!(%error, "cannot change a kernel setting that VIPs need on this interface"),
        }
    }

    /// Joins the cluster's multicast group on the interface that has the node's own address.
    pub(super) fn join_group(&mut self) {
        if let Some(index) = self.multicast_interface() {
            self.with_new_sockets(|gossip| gossip.join_group(index));
        }
    }

    /// Makes a change that may close sockets of the gossip port. The next wait watches those that are there then.
    pub(super) fn with_new_sockets(&mut self, change: impl FnOnce(&mut Gossip)) {
        self.gossip.sockets().for_each(|socket| self.poller.forget(&socket));
        change(&mut self.gossip);
    }

    pub(super) fn multicast_interface(&self) -> Option<u32> {
        let own = self.gossip.multicast_address()?;
        let has_it = |it: &&Interface| it.addresses.range((own, 0)..=(own, u8::MAX)).next().is_some();
        self.monitor.snapshot().interfaces.values().find(has_it).map(|interface| interface.index)
    }
}

fn forwards(interface: &InterfaceName) -> bool {
    let path = format!("/proc/sys/net/ipv6/conf/{interface}/forwarding");
    std::fs::read_to_string(path).is_ok_and(|text| text.trim() != "0")
}
