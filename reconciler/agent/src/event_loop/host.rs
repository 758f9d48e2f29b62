//! Follows the host's interfaces, addresses, gateways and kernel settings. It passes their changes
//! to the engine, and keeps a packet socket and the fence on each interface that can carry VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::routers::{is_own_router, shared_uplink_mac};
use super::{ConnectionTables, EventLoop, Host, Link, timed};
use crate::host::addresses::subnet;
use crate::host::addresses::worker::Task;
use crate::host::netlink::device::Device;
use crate::host::netlink::{Change, Interface, Snapshot, prepare_interface};
use crate::host::surroundings::host_watch::{self, MissingAddress, is_link_local};
use crate::host::surroundings::pod_links::is_pod_link;
use crate::segment::gossip::Gossip;
use crate::segment::outbox::Outbox;
use crate::segment::packet::PacketSocket;
use crate::shared::message::Message;
use crate::system::clock;
use crate::system::thread;
use rendezvip_engine::event::{Event, Limits, LocalInterface};
use rendezvip_manifest::desired::Attach;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::{self, Family};

/// Period after a link comes up in which an ARP request may get lost. The kernel repeats a lost
/// request only after a second.
const LINK_SETTLE_TIME: Duration = Duration::from_secs(1);

/// Interval between checks of the default gateways and of settings that other programs may change.
/// The event loop gets no notifications about these.
const POLL_HOST_EVERY: Duration = Duration::from_secs(5);

/// Interval between two checks for connections that need a lost link.
const LOST_LINKS_EVERY: Duration = Duration::from_millis(100);

/// The reason why the open connections of a VIP cannot continue on this host.
enum CutBy {
    LostLink(InterfaceName),
    SilentNextHop,
}

impl Host {
    /// Whether an address is on a subnet of an interface that can carry VIPs.
    fn is_on_link(&self, address: IpAddr) -> bool {
        let mut subnets = self.interfaces.values().flat_map(|interface| &interface.subnets);
        subnets.any(|subnet| subnet.contains(&address))
    }

    /// The interface that would carry a link-local VIP.
    fn link_local_interface(&self, vip: Vip) -> Option<&InterfaceName> {
        self.link_local.get(&vip)?.iter().find(|name| self.interfaces.contains_key(*name))
    }

    /// The addresses of this host that the agent did not add, and that could conflict with a VIP.
    /// `needs_loopback` tells the VIPs that the agent itself would put on `lo`.
    fn foreign_addresses(
        &self,
        snapshot: &Snapshot,
        needs_loopback: impl Fn(Vip) -> bool,
    ) -> BTreeSet<Vip> {
        let mut foreign = BTreeSet::new();
        // On a device without ARP an address only accepts traffic. kube-proxy, for example, puts
        // the address of every service on `kube-ipvs0` of every node.
        for interface in snapshot.interfaces.values().filter(|interface| interface.uses_arp()) {
            for address in interface.host_addresses() {
                let Ok(vip) = Vip::new(address.address) else { continue };
                // The real servers of a load balancer with direct routing have its VIP on `lo`.
                if interface.loopback && self.hides_loopback(vip) && !needs_loopback(vip) {
                    continue;
                }
                // Each container brings a link-local address, so only the declared ones count.
                if !vip.is_link_local() || self.link_local.contains_key(&vip) {
                    foreign.insert(vip);
                }
            }
        }
        foreign
    }

    /// Whether the host does not answer neighbours for this address while it is only on `lo`.
    fn hides_loopback(&self, vip: Vip) -> bool {
        !vip.is_ipv4()
            || self.interfaces.iter().any(|(name, interface)| {
                interface.subnets.iter().any(|subnet| subnet.contains(&vip.address()))
                    && host_watch::hides_other_interfaces(name)
            })
    }

    /// Whether VIPs that moved away have connections here while a link is lost.
    pub(super) fn may_have_cut_connections(&self, now: Instant) -> bool {
        !self.state.connections.kept.is_empty() && self.lost_links.any(now)
    }
}

impl EventLoop {
    /// Counts the connections of a gateway as ended if this host has lost a link or a next hop. The
    /// owner of their VIP then stops passing packets here.
    pub(super) fn end_cut_connections(&mut self, host: &mut Host) {
        let now = clock::now();
        let may_lack_next_hop =
            !host.state.connections.kept.is_empty() && self.engine.has_failing_checks();
        if now < host.timers.lost_links
            || !(may_lack_next_hop || host.may_have_cut_connections(now))
        {
            return;
        }
        host.timers.lost_links = now + LOST_LINKS_EVERY;
        if self.engine.is_stopping() {
            return;
        }
        let Some(generation) = self.engine.in_force() else { return };
        let mut intact = BTreeSet::new();
        let mut first_cause = None;
        for &vip in &host.state.connections.kept {
            let is_gateway = generation.pool_of(vip).is_some_and(|pool| pool.gateway);
            if is_gateway && let Some(interface) = host.lost_links.first(now) {
                first_cause.get_or_insert_with(|| CutBy::LostLink(interface.clone()));
            } else if self.engine.lacks_next_hop(vip) {
                first_cause.get_or_insert(CutBy::SilentNextHop);
            } else {
                intact.insert(vip);
            }
        }
        let Some(cause) = first_cause else { return };
        intact.extend(self.engine.held());
        let before = host.state.connections.kept.len();
        self.step(host, Event::Connected(intact));
        let vips = before.saturating_sub(host.state.connections.kept.len());
        if vips == 0 {
            return;
        }
        match cause {
            CutBy::LostLink(iface) => {
                tracing::warn!(%iface, vips, "an interface lost its link: open connections of VIPs that moved away end here")
            }
            CutBy::SilentNextHop => {
                tracing::warn!(
                    vips,
                    "the next hop does not answer: open connections of VIPs that moved away end here"
                )
            }
        }
    }

    /// Prepares for a generation that the engine is about to load.
    pub(super) fn prepare_for_generation(&mut self, host: &mut Host, generation: &Arc<Generation>) {
        let mut is_new = false;
        for pool in generation.desired.pools.values() {
            if let Some(uplink) = &pool.uplink {
                is_new |= host.uplinks.insert(uplink.interface.clone());
            }
            is_new |= host.bare_cards.add(pool);
            for vip in pool.addresses.iter().filter(|vip| vip.is_link_local()) {
                is_new |= host.link_local.insert(*vip, pool.interfaces.clone()).is_none();
            }
        }
        if is_new {
            self.refresh_host(host);
        }
        self.set_limits(host, Some(generation));
    }

    /// Reacts to changes of interfaces and addresses that the kernel has reported.
    pub(super) fn host_changed(&mut self, host: &mut Host, changes: &[Change]) {
        // The kernel also reports each VIP that this node adds.
        if changes
            .iter()
            .all(|change| matches!(change, Change::Address(_, address) if address.is_ours()))
        {
            return;
        }
        // A bridge does not repeat the failover notification of its port, so that of any interface
        // counts.
        if changes.contains(&Change::Port) {
            self.step(host, Event::PortChanged);
        }
        self.reorder_addresses(changes);
        // The engine restarts VIPs that another program removed or whose interface is gone. The
        // address worker restores those on `lo`.
        let mut removed = Vec::new();
        let mut removed_from_loopback = Vec::new();
        for change in changes {
            match change {
                Change::AddressGone(index, address) if address.is_ours() => {
                    let Ok(vip) = Vip::new(address.address) else { continue };
                    let Some(interface) = self.monitor.snapshot().interfaces.get(index) else {
                        continue;
                    };
                    let on_loopback = interface.loopback && host.state.on_loopback.contains(&vip);
                    let on_interface = host.state.vips.attachment(vip)
                        == Some((&interface.name, Attach::Interface));
                    if (on_loopback || on_interface) && !self.monitor.snapshot().has_vip(vip) {
                        tracing::warn!(%vip, "another program removed a VIP from this host; adding it again");
                        removed.push(vip);
                        if on_loopback {
                            removed_from_loopback.push(vip);
                        }
                    }
                }
                Change::LinkGone(interface) => {
                    let vips = &host.state.vips;
                    let was_there = |vip: &Vip| {
                        vips.attachment(*vip).is_some_and(|(name, _)| *name == interface.name)
                    };
                    removed.extend(vips.served().filter(was_there));
                }
                _ => {}
            }
        }
        if changes.iter().any(|change| matches!(change, Change::Link(_))) {
            host.resolve_retries.until = clock::now() + LINK_SETTLE_TIME;
            host.resolve_retries.last_attempt.clear();
        }
        self.join_group();
        timed("refresh host", || self.refresh_host(host));
        // The tables of open connections depend on interfaces and their addresses, and an interface
        // that was down has lost its routes.
        self.change_addresses(host, removed_from_loopback, ConnectionTables::Update);
        if !removed.is_empty() {
            self.step(host, Event::Removed(removed));
        }
    }

    /// Moves the VIPs behind the host's own IPv4 address on each interface where that address has
    /// changed.
    fn reorder_addresses(&self, changes: &[Change]) {
        let mut readdressed = BTreeSet::new();
        for change in changes {
            if let Change::Address(index, address) | Change::AddressGone(index, address) = change
                && !address.is_ours()
                && address.address.is_ipv4()
            {
                readdressed.insert(*index);
            }
        }
        for index in readdressed {
            let mut vips = self.monitor.snapshot().ours();
            if vips.any(|(interface, vip)| interface == index && vip.address.is_ipv4()) {
                self.address_worker.give(Task::ReorderAddresses(index));
            }
        }
    }

    /// Reads the whole host again: interfaces, sockets, the fence's interfaces, addresses of other
    /// programs.
    pub(super) fn refresh_host(&mut self, host: &mut Host) {
        let snapshot = self.monitor.snapshot().clone();
        host.lost_links.update(clock::now(), &snapshot);
        let mut interfaces = self.local_interfaces(&snapshot);
        host.bare_cards.mark(&mut interfaces, |name| {
            snapshot.interfaces.values().any(|it| it.name == *name && it.port)
        });
        let devices: BTreeMap<InterfaceName, Device> = snapshot
            .interfaces
            .values()
            .filter(|interface| !interface.loopback)
            .map(|interface| (interface.name.clone(), Device::of(interface)))
            .collect();
        self.place_fence(host);
        self.close_sockets(host, &interfaces, &devices);
        self.open_sockets(host, &interfaces, &devices);
        self.address_worker.give(Task::Interfaces(devices));
        if interfaces != host.interfaces {
            host.interfaces = interfaces.clone();
            self.step(host, Event::Interfaces(interfaces));
        }
        self.set_limits(host, None);
        self.report_host(host);
    }

    /// Closes the packet sockets of interfaces that are gone, were recreated, or can no longer
    /// carry VIPs.
    fn close_sockets(
        &mut self,
        host: &mut Host,
        interfaces: &BTreeMap<InterfaceName, LocalInterface>,
        devices: &BTreeMap<InterfaceName, Device>,
    ) {
        let mut closed = Vec::new();
        for (name, link) in std::mem::take(&mut host.links) {
            let is_same_device =
                devices.get(&name).is_some_and(|device| device.index == link.index);
            if is_same_device && interfaces.contains_key(&name) {
                host.links.insert(name, link);
            } else {
                self.poller.forget(&link.socket);
                closed.push(link);
            }
        }
        if !closed.is_empty() {
            // The kernel takes some 16 ms to close each socket. If no thread starts, the event loop
            // has to wait for that.
            let _ = thread::start("close_sockets", move || drop(closed));
        }
    }

    /// Opens a packet socket on each interface that can carry VIPs and has none yet.
    fn open_sockets(
        &self,
        host: &mut Host,
        interfaces: &BTreeMap<InterfaceName, LocalInterface>,
        devices: &BTreeMap<InterfaceName, Device>,
    ) {
        for (name, interface) in interfaces {
            // Without a subnet only an uplink can carry a VIP, so others need no socket. Containers
            // come and go, so a host may have hundreds of such interfaces, and closing one socket
            // takes the kernel some 16 ms.
            let needs_socket = !interface.subnets.is_empty() || host.uplinks.contains(name);
            if !needs_socket || host.links.contains_key(name) {
                continue;
            }
            let Some(device) = devices.get(name) else { continue };
            self.prepare_settings(name, !host.state.on_loopback.is_empty());
            match PacketSocket::open(name, device.index, self.fence.coverage()) {
                Ok(socket) => {
                    let ignores_arp = !host_watch::answers_arp(name);
                    let link = Link {
                        index: device.index,
                        socket,
                        outbox: Outbox::default(),
                        ignores_arp,
                    };
                    host.links.insert(name.clone(), link);
                }
                Err(error) => {
                    tracing::error!(%error, "cannot open a packet socket: this node announces no VIP on the interface")
                }
            }
        }
    }

    /// Places the fence on each interface that may carry VIPs, except the ports of a bridge that
    /// has the fence itself. These ports carry the frames of guests, and the host's own frames
    /// leave through the bridge.
    pub(super) fn place_fence(&self, host: &mut Host) {
        let interfaces = &self.monitor.snapshot().interfaces;
        host.fenced.clear();
        for interface in interfaces.values() {
            let bridge = interface.bridge.and_then(|index| interfaces.get(&index));
            let has_fenced_bridge = bridge.is_some_and(|bridge| self.may_carry_vips(bridge));
            if self.may_carry_vips(interface) && !has_fenced_bridge {
                host.fenced.push(Device::of(interface));
            }
        }
        self.fence.place(host.fenced.clone());
    }

    /// Tells the engine which addresses cannot be VIPs: those that the segment needs for itself,
    /// those that the node needs to reach git, those that the node configuration does not allow,
    /// and those of other programs. `next` is a generation that the engine is about to load.
    pub(super) fn set_limits(&mut self, host: &mut Host, next: Option<&Arc<Generation>>) {
        host.timers.poll_host = clock::now() + POLL_HOST_EVERY;
        let is_probed = |address| host.is_on_link(address) && !self.is_loopback_vip(address, next);
        let allowed = self.allow.prefixes.as_deref().unwrap_or_default();
        let generations = [next, self.engine.newest(), self.engine.in_force()];
        let is_own = |gateway| {
            generations.iter().flatten().any(|known| is_own_router(&known.desired, gateway))
        };
        let lifelines = host.lifelines.without_routers(is_own);
        let mut reserved = BTreeMap::from_iter(lifelines.reserved(allowed, is_probed));
        for (name, interface) in &host.interfaces {
            for (address, role) in interface.subnets.iter().flat_map(subnet::reserved) {
                reserved.insert(address, format!("{role} on {name}"));
            }
        }
        let mut routers = self.monitor.gateways();
        routers.retain(|interface, gateways| {
            gateways.retain(|gateway| host.uplinks.contains(interface) || !is_own(*gateway));
            !gateways.is_empty()
        });
        for gateway in routers.values().flatten() {
            reserved.insert(*gateway, "the default gateway of this node".to_owned());
        }
        // A router on another segment may have the same link-local address as a VIP.
        reserved.retain(|address, _| match Vip::new(*address) {
            Ok(vip) if vip.is_link_local() => {
                let Some(interface) = host.link_local_interface(vip) else { return false };
                routers.get(interface).is_some_and(|routers| routers.contains(address))
            }
            _ => true,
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
        let needs_loopback = |vip: Vip| self.is_loopback_vip(vip.address(), next);
        let foreign = host.foreign_addresses(self.monitor.snapshot(), needs_loopback);
        if foreign != host.foreign {
            host.foreign = foreign.clone();
            self.step(host, Event::Foreign(foreign));
        }
        self.look_for_keepalived(host);
    }

    /// Tells the engine about each start and stop of keepalived. A reload leaves its file alone.
    pub(super) fn look_for_keepalived(&mut self, host: &mut Host) {
        let since = std::fs::metadata("/run/keepalived.pid").and_then(|file| file.modified()).ok();
        if since != host.keepalived_since {
            host.keepalived_since = since;
            self.step(host, Event::Keepalived { runs: since.is_some() });
        }
    }

    /// Whether `next`, the newest generation or the one in force declares the address with
    /// `attach: loopback`.
    fn is_loopback_vip(&self, address: IpAddr, next: Option<&Arc<Generation>>) -> bool {
        let Ok(vip) = Vip::new(address) else { return false };
        let mut generations =
            [next, self.engine.newest(), self.engine.in_force()].into_iter().flatten();
        generations.any(|generation| {
            generation.pool_of(vip).is_some_and(|pool| pool.attach == Attach::Loopback)
        })
    }

    /// Looks for settings that another program changed since the last time.
    pub(super) fn watch_settings(&mut self, host: &mut Host) {
        for (name, link) in &mut host.links {
            link.ignores_arp = !host_watch::answers_arp(name);
        }
        self.report_host(host);
    }

    /// Reports why this host endangers its VIPs, if that changed.
    pub(super) fn report_host(&mut self, host: &mut Host) {
        let silent = host.links.iter().filter(|(_, link)| link.ignores_arp).map(|(name, _)| name);
        let missing = self
            .gossip
            .own_address()
            .and_then(|own| MissingAddress::find(own, self.monitor.snapshot()));
        let mut notes = host_watch::notes(silent, missing.as_ref());
        if let Some(newest) = self.engine.newest() {
            notes.extend(self.gossip.listen_for(&newest.desired));
        }
        notes.extend(self.missing_fence());
        notes.extend(self.missing_modules());
        notes.extend(shared_uplink_mac(&self.engine, host));
        if notes != host.notes {
            for note in notes.iter().filter(|note| !host.notes.contains(note)) {
                tracing::error!("{}; `rendezvip doctor` names the remedy", note.message);
            }
            host.notes.clone_from(&notes);
            self.shared.send(Message::HostNotes(notes));
        }
    }

    /// The note of a kernel that cannot copy packets, unless the probe of the forwarding has one.
    fn missing_modules(&self) -> Option<Note> {
        let probed = self.engine.protocol().sender().record().forwarding.as_ref();
        let is_noted =
            probed.is_some_and(|it| Family::ALL.into_iter().any(|family| it.lacks_modules(family)));
        if is_noted || self.address_worker.limitations().is_empty() {
            return None;
        }
        Some(findings::no_forwarding())
    }

    /// The problem of a node that should serve VIPs and has no fence. A witness needs none.
    fn missing_fence(&self) -> Option<Note> {
        let error = self.no_fence.as_ref()?;
        let desired = &self.engine.newest()?.desired;
        let node = desired.nodes.get(self.engine.protocol().me())?;
        if node.weight == 0 {
            return None;
        }
        let message =
            format!("{}: {}, so this node serves no VIP", error.code.code(), error.message());
        Some(host_watch::setting(&message))
    }

    /// Describes the interfaces that can carry VIPs, for the engine.
    fn local_interfaces(&self, snapshot: &Snapshot) -> BTreeMap<InterfaceName, LocalInterface> {
        let mut interfaces = BTreeMap::new();
        for interface in snapshot.interfaces.values() {
            // Nobody asks for a VIP on an interface without ARP, even if it has the address
            // already.
            if !interface.uses_arp() || !self.may_carry_vips(interface) {
                continue;
            }
            let routable =
                interface.host_addresses().filter(|address| !is_link_local(address.address));
            let sources = interface.host_addresses().filter(|address| address.may_speak());
            let local = LocalInterface {
                usable: interface.up && interface.running && self.no_fence.is_none(),
                mac: interface.mac.unwrap_or_default(),
                subnets: routable
                    .filter_map(|address| address.with_prefix())
                    .map(|net| net.trunc())
                    .collect(),
                own: sources.map(|address| address.address).collect(),
                router: forwards_ipv6(&interface.name),
            };
            interfaces.insert(interface.name.clone(), local);
        }
        interfaces
    }

    /// Whether the node configuration allows VIPs on the interface. Always false for `lo`.
    fn may_carry_vips(&self, interface: &Interface) -> bool {
        if interface.loopback {
            return false;
        }
        match &self.allow.interfaces {
            Some(allowed) => allowed.contains(&interface.name),
            None => !is_pod_link(interface),
        }
    }

    /// Changes the kernel settings that VIPs need on an interface.
    pub(super) fn prepare_settings(&self, interface: &InterfaceName, vips_on_loopback: bool) {
        match prepare_interface(interface, vips_on_loopback) {
            Ok(changed) if changed.is_empty() => {}
            // An orderly stop restores these settings.
            Ok(changed) => self.shared.send(Message::Settings(changed)),
            // Containers have read-only settings, and their pools rarely put addresses on the host.
            Err(error) if error.errno == Some(libc::EROFS) && !vips_on_loopback => {
                static REPORTED: std::sync::Once = std::sync::Once::new();
                REPORTED.call_once(|| {
                    tracing::info!(
                        "kernel settings are read-only; unless all pools have `services` or \
                         `attach: none`, set arp_announce=2 and keep_addr_on_down=1 on the host"
                    );
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot change a kernel setting that VIPs need on this interface")
            }
        }
    }

    /// Joins the cluster's multicast group on the interface that has the node's own address.
    pub(super) fn join_group(&mut self) {
        if let Some(index) = self.multicast_interface() {
            self.with_new_sockets(|gossip| gossip.join_group(index));
        }
    }

    /// Makes a change that may close sockets of the gossip port. The next wait registers the
    /// sockets with the poller again.
    pub(super) fn with_new_sockets(&mut self, change: impl FnOnce(&mut Gossip)) {
        for socket in self.gossip.sockets() {
            self.poller.forget(&socket);
        }
        change(&mut self.gossip);
    }

    /// The index of the interface that has the node's own address, if the node uses multicast.
    pub(super) fn multicast_interface(&self) -> Option<u32> {
        let own = self.gossip.multicast_address()?;
        let mut interfaces = self.monitor.snapshot().interfaces.values();
        let interface = interfaces.find(|interface| interface.has_address(own))?;
        Some(interface.index)
    }
}

fn forwards_ipv6(interface: &InterfaceName) -> bool {
    let path = format!("/proc/sys/net/ipv6/conf/{interface}/forwarding");
    std::fs::read_to_string(path).is_ok_and(|text| text.trim() != "0")
}
