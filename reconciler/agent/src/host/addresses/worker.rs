//! The address worker is the thread that adds VIPs to the host and removes them. It tells the
//! engine which ones the kernel accepted. It does not touch the fence, because silencing a VIP must
//! not wait.
//!
//! Every change here waits for `rtnl_lock`, the kernel's one lock over the interfaces of a host.
//! Another program may hold it for a second: a driver that resets a card, or a container runtime
//! that removes a namespace. The event loop must never wait for it.

mod audit;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::former_uplinks::FormerUplinks;
use super::mac_filter::MacFilter;
use super::solicited::Groups;
use super::source_routes::SourceRoutes;
use super::uplink_routes::UplinkRoutes;
use crate::host::connections::stale_sockets::StaleSockets;
use crate::host::connections::{Connections, Sharing};
use crate::host::netlink::device::Device;
use crate::host::netlink::{Edit, Netlink};
use crate::host::nftables::stale_tables::StaleTables;
use crate::host::surroundings::name_servers;
use crate::programs::hooks::Hooks;
use crate::system::audit::Audit;
use crate::system::clock;
use crate::system::thread::Joined;
use rendezvip_engine::event::Event;
use rendezvip_engine::host::HostState;
use rendezvip_manifest::desired::Attach;
use rendezvip_placement::senders::Senders;
use rendezvip_types::drift::Comparison;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Number of VIPs added at a time, so that the first are announced while the last are still being
/// added.
const CHUNK: usize = 256;

/// How long to wait for the kernel's own route to an IPv6 address before our local route is
/// removed. A kernel worker adds it within milliseconds, on a busy host later, and without any
/// route nobody answers. After this time our route is removed anyway: a worker that is blocked for
/// so long blocks this thread as well.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of VIPs per family that get their addresses at once. Larger groups follow in
/// chunks between tasks, IPv6 after `IPV6_DELAY`. On a host with hundreds of addresses the kernel
/// takes up to half a millisecond for each, on a CPU that the clients' first packets need just
/// then. Meanwhile clients find the new owner through its local routes.
const MAX_IMMEDIATE: usize = 16;
/// How long a large group of IPv6 VIPs waits for its addresses.
const IPV6_DELAY: Duration = Duration::from_millis(150);

/// Maximum time for which work that is due yields to new tasks. Tasks come first, because a
/// takeover may be among them.
const MAX_YIELD: Duration = Duration::from_millis(200);

/// A VIP to add to the host.
#[derive(Clone)]
struct VipStart {
    vip: Vip,
    interface: InterfaceName,
    attach: Attach,
}

/// VIPs that a local route serves until they get their addresses.
struct DelayedChunk {
    due: Instant,
    vips: Vec<VipStart>,
}

/// A task for the address worker.
#[derive(Debug)]
pub enum Task {
    /// The current interfaces by name.
    Interfaces(BTreeMap<InterfaceName, Device>),
    /// Bring the VIPs on this host to this state, and report what the kernel accepted and refused.
    Follow {
        /// The new state.
        state: HostState,
        /// VIPs that another program removed, or replaced with an address of its own.
        gone: Vec<Vip>,
        /// The other nodes with open connections, if they changed.
        sharing: Option<Box<Sharing>>,
    },
    /// List the VIPs of this interface behind its own address, which has changed.
    ReorderAddresses(u32),
    /// Write the tables of open connections again: another program may have removed them.
    RewriteConnectionTables,
    /// The daemon stops, and these VIPs stay for their connections. See [`Connections::leave`].
    LeaveConnections(BTreeMap<Vip, Duration>),
    /// See [`Netlink::forget_unresolved`].
    ResolveAgain {
        /// Index of the interface.
        interface: u32,
        /// Address of a neighbour that the kernel may be waiting for in vain.
        neighbour: IpAddr,
    },
    /// Compare the parts that are due with this state, and repair them.
    Audit(HostState, Audit),
    /// Answer once all earlier tasks are done.
    Finish(Sender<()>),
}

/// Sentences about features that the kernel has turned out to lack.
type Limitations = Arc<Mutex<Vec<&'static str>>>;

/// The handle of the address worker's thread.
#[derive(Debug)]
pub struct AddressWorker {
    tasks: Sender<Task>,
    limitations: Limitations,
    _thread: Joined,
}

impl AddressWorker {
    /// Starts the thread. It passes its events to `deliver` and reports changes to `hooks`.
    pub fn start(
        netlink: Netlink,
        source_routes: SourceRoutes,
        mut connections: Option<Connections>,
        hooks: Hooks,
        deliver: impl Fn(Event) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (tasks, inbox) = channel();
        let limitations = Limitations::default();
        let shared_limitations = limitations.clone();
        let thread = Joined::start("address_worker", move || {
            let loopback = nix::net::if_::if_nametoindex("lo").unwrap_or(1);
            let mut work = WorkerThread {
                netlink,
                source_routes,
                uplink_routes: UplinkRoutes::default(),
                former_uplinks: FormerUplinks::default(),
                state: HostState::default(),
                connections: connections.as_mut(),
                groups: Groups::default(),
                mac_filter: MacFilter::default(),
                joined: BTreeMap::new(),
                placed: BTreeMap::new(),
                refused: BTreeSet::new(),
                interfaces: BTreeMap::new(),
                loopback,
                on_loopback: BTreeSet::new(),
                hooks: &hooks,
                deliver: &deliver,
                delayed: Vec::new(),
                stale_sockets: StaleSockets::default(),
                stale_tables: StaleTables::default(),
                limitations: shared_limitations,
            };
            work.run(&inbox);
            work.former_uplinks.clear();
            work.uplink_routes.follow(&BTreeSet::new(), &work.interfaces);
        })?;
        Ok(Self { tasks, limitations, _thread: thread })
    }

    /// The features that the kernel has turned out to lack, as sentences for the status.
    pub(crate) fn limitations(&self) -> Vec<&'static str> {
        self.limitations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Queues a task.
    pub fn give(&self, task: Task) {
        // This fails only after the thread panicked, which ends the process.
        let _ = self.tasks.send(task);
    }

    /// Waits until all earlier tasks are done.
    pub fn finish(&self) {
        let (done, wait) = channel();
        self.give(Task::Finish(done));
        let _ = wait.recv();
    }
}

/// The state of the thread.
struct WorkerThread<'a, Deliver> {
    netlink: Netlink,
    source_routes: SourceRoutes,
    uplink_routes: UplinkRoutes,
    former_uplinks: FormerUplinks,
    /// The last state that was wanted.
    state: HostState,
    connections: Option<&'a mut Connections>,
    groups: Groups,
    mac_filter: MacFilter,
    /// VIPs whose solicited-node group was joined, with the interface.
    joined: BTreeMap<Vip, (InterfaceName, u32)>,
    /// Index of the interface that each VIP was added to. The interface may have another name by
    /// now.
    placed: BTreeMap<Vip, u32>,
    /// VIPs that the kernel refused at their last start.
    refused: BTreeSet<Vip>,
    interfaces: BTreeMap<InterfaceName, Device>,
    /// Index of `lo`.
    loopback: u32,
    on_loopback: BTreeSet<Vip>,
    hooks: &'a Hooks,
    deliver: &'a Deliver,
    delayed: Vec<DelayedChunk>,
    stale_sockets: StaleSockets,
    stale_tables: StaleTables,
    limitations: Limitations,
}

impl<Deliver: Fn(Event)> WorkerThread<'_, Deliver> {
    fn run(&mut self, inbox: &Receiver<Task>) {
        let mut yielding_since = Instant::ZERO;
        loop {
            let deadlines = self
                .delayed
                .iter()
                .map(|chunk| chunk.due)
                .chain(self.source_routes.next_deadline())
                .chain(self.stale_sockets.next_deadline());
            let task = match deadlines.min() {
                None => inbox.recv().map_err(RecvTimeoutError::from),
                Some(due) if clock::now() >= due.max(yielding_since) + MAX_YIELD => {
                    Err(RecvTimeoutError::Timeout)
                }
                Some(due) => inbox.recv_timeout(due.since(clock::now())),
            };
            match task {
                Ok(task) => self.perform(task),
                Err(RecvTimeoutError::Timeout) => {
                    if let Some(next) =
                        self.delayed.iter().position(|chunk| clock::now() >= chunk.due)
                    {
                        self.add_delayed_chunk(next);
                    } else if self.stale_sockets.is_due() {
                        self.stale_sockets.work(&self.state, &mut self.netlink);
                    }
                    self.source_routes.tick();
                    yielding_since = clock::now();
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.publish_limitations();
        }
    }

    fn publish_limitations(&self) {
        let of_tables = self.connections.as_deref().and_then(Connections::limitation);
        let all = Vec::from_iter(of_tables);
        *self.limitations.lock().unwrap_or_else(PoisonError::into_inner) = all;
    }

    fn perform(&mut self, task: Task) {
        // The other tasks expect every VIP to have its address.
        if !matches!(task, Task::Follow { .. } | Task::Interfaces(_) | Task::Audit(..)) {
            self.add_delayed();
        }
        match task {
            Task::Interfaces(known) => self.set_interfaces(known),
            Task::Follow { state, gone, sharing } => self.follow(state, &gone, sharing.as_deref()),
            Task::ReorderAddresses(interface) => self.put_behind_own(interface),
            Task::RewriteConnectionTables => {
                self.stale_tables.remove();
                if let Some(connections) = &mut self.connections {
                    connections.write_again();
                }
            }
            Task::LeaveConnections(kept) => {
                if let Some(connections) = &mut self.connections {
                    connections.leave(&kept);
                }
            }
            Task::ResolveAgain { interface, neighbour } => {
                if self.netlink.forget_unresolved(interface, neighbour) {
                    tracing::debug!(%neighbour, "the kernel got no reply with the neighbour's MAC address; it sends the request again");
                }
            }
            Task::Audit(state, audit) => self.audit(&state, &audit),
            Task::Finish(done) => {
                while self.stale_sockets.next_deadline().is_some() {
                    self.stale_sockets.work(&self.state, &mut self.netlink);
                }
                let _ = done.send(());
            }
        }
    }

    /// Changes the host from the last state to the next. VIPs on `lo` stay there, on every node
    /// that may own them.
    fn follow(&mut self, state: HostState, gone: &[Vip], sharing: Option<&Sharing>) {
        let before = std::mem::replace(&mut self.state, state.clone());
        let changed = state.vips.changed_since(&before.vips);
        // The tables of open connections keep new clients away from lingering VIPs. So a VIP stops
        // lingering before the tables change.
        let has_left =
            |vip: &Vip| before.vips.attachment(*vip).is_none() && state.vips.get(*vip).is_none();
        let (left, changed): (Vec<Vip>, Vec<Vip>) = changed.into_iter().partition(has_left);
        self.apply(left.into_iter().map(Edit::StopLingering));
        // Before a VIP starts, the host knows where to pass the packets of older connections.
        if let Some(sharing) = sharing {
            if let Some(connections) = &mut self.connections {
                connections.share(&state.connections, sharing);
            }
            self.source_routes.set_peers(sharing.macs.values().flatten().copied().collect());
        }
        // The host stops using a VIP as its source before the VIP is removed, and starts only after
        // the VIP is added.
        if state.senders != before.senders {
            let mut unchanged = Senders::clone(&state.senders);
            unchanged.networks.retain(|net, vip| before.senders.networks.get(net) == Some(vip));
            self.set_source_routes(&Arc::new(unchanged));
        }
        // The audit reports a refusal.
        let _ = self.update_mac_filter();
        if state.uplinks != before.uplinks {
            self.former_uplinks.follow(&before, &state, &self.interfaces, &mut self.netlink);
            self.uplink_routes.follow(&state.uplinks, &self.interfaces);
        }
        for vip in gone {
            self.placed.remove(vip);
            self.on_loopback.remove(vip);
        }
        if changed.iter().any(|vip| before.vips.attachment(*vip).is_some()) {
            self.add_delayed();
        }
        self.detach(&before, &changed);
        let mut started = Vec::new();
        for vip in changed {
            if let Some((interface, attach)) = state.vips.attachment(vip) {
                started.push(VipStart { vip, interface: interface.clone(), attach });
            }
        }
        self.attach(started);
        // A VIP leaves `lo` once it has its new address or a local route.
        if !gone.is_empty() || state.on_loopback != before.on_loopback {
            self.set_loopback_vips(&state.on_loopback);
        }
        if state.senders != before.senders {
            let senders: BTreeSet<&Vip> = state.senders.networks.values().collect();
            self.add_delayed_if(|start| senders.contains(&start.vip));
        }
        self.set_source_routes(&state.senders);
        self.stale_sockets.follow(&before, &state, sharing);
    }

    /// Removes those of the `changed` VIPs that have stopped since `before`, and runs their hook.
    fn detach(&mut self, before: &HostState, changed: &[Vip]) {
        let mut edits = Vec::new();
        let mut released = Vec::new();
        let mut lingering = Vec::new();
        for &vip in changed {
            if self.state.vips.stays(vip, &before.vips) {
                continue;
            }
            let has_route = self.state.vips.has_route(vip);
            if before.vips.attachment(vip).is_some() {
                if has_route {
                    lingering.push(vip);
                    edits.push(Edit::Linger(vip));
                }
                if let Some(interface) = self.placed.remove(&vip) {
                    edits.push(Edit::Remove { vip, interface });
                }
                released.push(vip);
            } else if before.vips.has_route(vip) && !has_route {
                edits.push(Edit::StopLingering(vip));
            }
        }
        name_servers::warn_if_bound(&lingering);
        self.apply(edits);
        for vip in &released {
            self.leave_group(*vip);
        }
        // A resting VIP waits for this node behind the closed fence. Its service keeps running
        // until the VIP is given up.
        released.extend(
            before.expected_back.iter().filter(|vip| self.state.vips.attachment(**vip).is_none()),
        );
        released.retain(|vip| !self.state.expected_back.contains(vip));
        if !released.is_empty() {
            self.hooks.released(released);
        }
    }

    /// Applies edits in order, and logs those that the kernel refuses.
    fn apply(&mut self, edits: impl IntoIterator<Item = Edit>) {
        let edits: Vec<Edit> = edits.into_iter().collect();
        for (_, error) in self.netlink.apply(&edits) {
            tracing::warn!(%error, "cannot change an address or route of a VIP");
        }
    }

    /// Makes the network cards receive frames for the virtual MAC addresses.
    fn update_mac_filter(&mut self) -> Comparison {
        let mut wanted = BTreeSet::new();
        for (name, mac) in &self.state.macs.accepted {
            if let Some(device) = self.interfaces.get(name) {
                wanted.insert((device.index, *mac));
            }
        }
        self.mac_filter.follow(&wanted)
    }

    fn set_source_routes(&mut self, senders: &Arc<Senders>) {
        let mut carriers = BTreeMap::new();
        for &vip in senders.networks.values() {
            if let Some((name, _)) = self.state.vips.attachment(vip)
                && let Some(device) = self.interfaces.get(name)
            {
                carriers.insert(vip, device.index);
            }
        }
        self.source_routes.follow(senders, carriers);
    }

    /// Moves VIPs behind the interface's own address. The kernel appends new addresses to its list,
    /// so each VIP is removed and added again. A local route accepts its traffic meanwhile.
    fn put_behind_own(&mut self, interface: u32) {
        match self.netlink.ahead_of_own(interface) {
            Ok(vips) => {
                let mut edits = Vec::new();
                for vip in vips {
                    edits.push(Edit::Linger(vip));
                    edits.push(Edit::Remove { vip, interface });
                    edits.push(Edit::Add { vip, interface });
                    edits.push(Edit::StopLingering(vip));
                }
                self.apply(edits);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the order of addresses: other software may mistake a VIP for this host's address")
            }
        }
    }

    /// Updates the interfaces. A recreated device has no memberships, so its groups are joined
    /// again.
    fn set_interfaces(&mut self, known: BTreeMap<InterfaceName, Device>) {
        self.interfaces = known;
        let mut moved = Vec::new();
        for (vip, (name, old_index)) in &self.joined {
            if let Some(device) = self.interfaces.get(name)
                && device.index != *old_index
            {
                moved.push((*vip, name.clone(), device.index));
            }
        }
        for (vip, name, index) in moved {
            self.join_group(vip, name, index);
        }
        self.uplink_routes.follow(&self.state.uplinks, &self.interfaces);
        self.set_source_routes(&self.state.senders.clone());
    }

    /// Joins the solicited-node group of an IPv6 VIP on this interface, and leaves it on any other.
    fn join_group(&mut self, vip: Vip, name: InterfaceName, index: u32) {
        let IpAddr::V6(address) = vip.address() else { return };
        if self.joined.get(&vip).is_some_and(|(_, joined_on)| *joined_on == index) {
            return;
        }
        self.leave_group(vip);
        match self.groups.join(index, address) {
            Ok(()) => {
                self.joined.insert(vip, (name, index));
            }
            Err(error) => {
                tracing::warn!(%vip, %error, "cannot join the VIP's solicited-node group: behind a switch that snoops MLD, clients may not find the VIP")
            }
        }
    }

    fn leave_group(&mut self, vip: Vip) {
        if let Some((_, index)) = self.joined.remove(&vip)
            && let IpAddr::V6(address) = vip.address()
        {
            self.groups.leave(index, address);
        }
    }

    /// Puts exactly these VIPs on `lo`.
    fn set_loopback_vips(&mut self, wanted: &BTreeSet<Vip>) {
        let interface = self.loopback;
        let add =
            wanted.difference(&self.on_loopback).map(|vip| Edit::Add { vip: *vip, interface });
        let remove =
            self.on_loopback.difference(wanted).map(|vip| Edit::Remove { vip: *vip, interface });
        // A local route prevents a gap for a VIP that moves from `lo` to an interface.
        let moved: Vec<Vip> = self
            .placed
            .keys()
            .filter(|vip| self.on_loopback.contains(vip) && !wanted.contains(vip))
            .copied()
            .collect();
        let edits: Vec<Edit> =
            moved.iter().map(|vip| Edit::Linger(*vip)).chain(add).chain(remove).collect();
        self.on_loopback.clone_from(wanted);
        let refused = self.netlink.apply(&edits);
        self.netlink.await_routes(&moved, ROUTE_TIMEOUT);
        self.apply(moved.into_iter().map(Edit::StopLingering));
        for (edit, error) in refused {
            tracing::warn!(%error, "cannot change a VIP on `lo`");
            if let Edit::Add { vip, .. } = edit {
                self.on_loopback.remove(&vip);
            }
        }
    }

    /// Adds VIPs to the host: first their local routes, then their addresses.
    ///
    /// With a route the host accepts traffic from its neighbours, so the VIP can be announced.
    /// Adding a route takes a tenth of the time of an address, above all on a host with many. The
    /// addresses then replace the routes, and show people and programs which host has a VIP.
    ///
    /// VIPs that need no change in the kernel wait for none of this. Nor do those on an uplink:
    /// without their address, the host's first ARP request for the gateway would have a sender that
    /// the gateway ignores.
    fn attach(&mut self, started: Vec<VipStart>) {
        let (ready, started): (Vec<VipStart>, Vec<VipStart>) =
            started.into_iter().partition(|start| self.skips_local_route(start));
        self.add(&ready);
        for start in &started {
            // If the interface has the address itself, the kernel joins its group.
            if start.attach != Attach::Interface {
                self.receive_solicitations(start);
            }
        }
        let mut served = BTreeSet::new();
        for chunk in started.chunks(CHUNK) {
            let accepted = self.add_local_routes(chunk);
            served.extend(accepted.iter().copied());
            if !accepted.is_empty() {
                (self.deliver)(Event::Accepts(accepted));
            }
        }
        let (v4, v6): (Vec<VipStart>, Vec<VipStart>) =
            started.into_iter().partition(|start| start.vip.is_ipv4());
        let mut immediate = Vec::new();
        for (family, delay) in [(v4, Duration::ZERO), (v6, IPV6_DELAY)] {
            let (by_route, others): (Vec<VipStart>, Vec<VipStart>) =
                family.into_iter().partition(|start| served.contains(&start.vip));
            immediate.extend(others);
            if by_route.len() <= MAX_IMMEDIATE {
                immediate.extend(by_route);
            } else {
                self.add_later(&by_route, delay);
            }
        }
        self.add(&immediate);
    }

    /// Whether a VIP starts without a local route: an IPv4 VIP that needs no change in the kernel,
    /// or that is on an uplink.
    fn skips_local_route(&self, start: &VipStart) -> bool {
        if !start.vip.is_ipv4() {
            return false;
        }
        match start.attach {
            Attach::None => true,
            Attach::Loopback => self.on_loopback.contains(&start.vip),
            Attach::Interface => {
                self.state.uplinks.iter().any(|route| route.interface == start.interface)
            }
        }
    }

    /// Adds a local route for each VIP with `attach: interface`. Returns the VIPs that the host can
    /// serve by their route.
    fn add_local_routes(&mut self, chunk: &[VipStart]) -> Vec<Vip> {
        let mut routes = Vec::new();
        let mut served = Vec::new();
        for start in chunk {
            if start.attach != Attach::Interface {
                continue;
            }
            let Some(device) = self.interfaces.get(&start.interface) else { continue };
            // Every address gets a local route first, even if neighbours are told later. The kernel
            // acknowledges an IPv6 address before it accepts traffic for it.
            routes.push(Edit::Linger(start.vip));
            if device.answers_by_route(start.vip) {
                served.push(start.vip);
            }
        }
        // A refused route is not an error yet. The node announces such a VIP if the kernel accepts
        // its address.
        let refused: BTreeSet<Vip> =
            self.netlink.apply(&routes).into_iter().map(|(edit, _)| edit.vip()).collect();
        served.retain(|vip| !refused.contains(vip));
        served
    }

    /// Schedules the addresses of VIPs that their local routes already serve.
    fn add_later(&mut self, started: &[VipStart], delay: Duration) {
        // These VIPs are already announced, so solicitations arrive before their addresses are
        // added.
        for start in started {
            self.receive_solicitations(start);
        }
        for chunk in started.chunks(CHUNK) {
            self.delayed.push(DelayedChunk { due: clock::now() + delay, vips: chunk.to_vec() });
        }
    }

    fn add_delayed(&mut self) {
        self.add_delayed_if(|_| true);
    }

    fn add_delayed_if(&mut self, is_needed: impl Fn(&VipStart) -> bool) {
        while let Some(next) =
            self.delayed.iter().position(|chunk| chunk.vips.iter().any(&is_needed))
        {
            self.add_delayed_chunk(next);
        }
    }

    fn add_delayed_chunk(&mut self, position: usize) {
        let chunk = self.delayed.remove(position);
        self.add(&chunk.vips);
        // The kernel is in the groups of its own addresses.
        for start in &chunk.vips {
            self.leave_group(start.vip);
        }
    }

    /// Makes the VIP's interface receive neighbour solicitations for it.
    fn receive_solicitations(&mut self, start: &VipStart) {
        if let Some(index) = self.interfaces.get(&start.interface).map(|interface| interface.index)
        {
            self.join_group(start.vip, start.interface.clone(), index);
        }
    }

    /// Removes VIPs from their interface that are attached in another way now. A local route
    /// accepts their traffic until the address on `lo` has its own.
    fn leave_interface(&mut self, started: &[VipStart]) {
        let mut edits = Vec::new();
        let mut removed = Vec::new();
        let mut on_loopback = Vec::new();
        for &VipStart { vip, attach, .. } in started {
            if attach == Attach::Interface {
                continue;
            }
            let Some(interface) = self.placed.remove(&vip) else { continue };
            edits.extend([Edit::Linger(vip), Edit::Remove { vip, interface }]);
            removed.push(vip);
            if attach == Attach::Loopback {
                on_loopback.push(vip);
            }
        }
        self.apply(edits);
        self.netlink.await_routes(&on_loopback, ROUTE_TIMEOUT);
        self.apply(removed.into_iter().map(Edit::StopLingering));
    }

    /// Gives VIPs their addresses, tells the engine the result, and runs their hook.
    fn add(&mut self, started: &[VipStart]) {
        for chunk in started.chunks(CHUNK) {
            let refused = self.add_addresses(chunk);
            let mut accepted = Vec::new();
            let mut new_on_loopback = Vec::new();
            let mut new_on_interface = Vec::new();
            for &VipStart { vip, attach, .. } in chunk {
                if refused.iter().any(|(other, _)| *other == vip) {
                    self.refused.insert(vip);
                    continue;
                }
                self.refused.remove(&vip);
                accepted.push(vip);
                match attach {
                    Attach::Interface => new_on_interface.push(vip),
                    Attach::Loopback if !self.on_loopback.contains(&vip) => {
                        new_on_loopback.push(vip)
                    }
                    Attach::Loopback | Attach::None => {}
                }
            }
            self.netlink.await_routes(&new_on_loopback, ROUTE_TIMEOUT);
            self.on_loopback.extend(new_on_loopback);
            (self.deliver)(Event::Attached(accepted.clone()));
            self.leave_interface(chunk);
            self.hooks.acquired(accepted);
            // Remove our route once the address has its own, or at once if the kernel refused the
            // address.
            self.netlink.await_routes(&new_on_interface, ROUTE_TIMEOUT);
            let with_route = chunk.iter().filter(|start| start.attach == Attach::Interface);
            self.apply(with_route.map(|start| Edit::StopLingering(start.vip)));
            if !refused.is_empty() {
                (self.deliver)(Event::Refused(refused));
            }
        }
    }

    /// Adds the addresses to the kernel. Returns the refused VIPs, each with the reason.
    fn add_addresses(&mut self, chunk: &[VipStart]) -> Vec<(Vip, String)> {
        let mut edits = Vec::new();
        let mut refused = Vec::new();
        for start in chunk {
            match (start.attach, self.interfaces.get(&start.interface)) {
                (Attach::Interface, Some(interface)) => {
                    self.placed.insert(start.vip, interface.index);
                    edits.push(Edit::Add { vip: start.vip, interface: interface.index });
                }
                (Attach::Interface, None) => {
                    refused.push((start.vip, format!("{} is gone", start.interface)))
                }
                // If the VIP is not on `lo`, the kernel refused it earlier and may accept it now.
                (Attach::Loopback, _) if self.on_loopback.contains(&start.vip) => {}
                (Attach::Loopback, _) => {
                    edits.push(Edit::Add { vip: start.vip, interface: self.loopback })
                }
                (Attach::None, _) => {}
            }
        }
        for (edit, error) in self.netlink.apply(&edits) {
            tracing::warn!(%error, "cannot add a VIP to this host; retrying, while its owner reports it as not served");
            if let Edit::Add { vip, .. } = edit {
                // The host has this address from another program, so it must survive the removal of
                // the VIP that follows.
                if error.errno == Some(libc::EEXIST) {
                    self.placed.remove(&vip);
                }
                refused.push((vip, error.to_string()));
            }
        }
        refused
    }
}
