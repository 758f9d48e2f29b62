//! The address worker: one thread that adds VIPs to the host and removes them, as the engine wants it.
//!
//! In: tasks. Out: events about what the kernel accepted and refused. Not here: the fence, which the event loop changes
//! itself because silence must not wait; decisions (`engine`).
//!
//! Every change here waits for `rtnl_lock`, the kernel's one lock over the interfaces of a host. Another program may
//! hold it for a second: a driver that resets a card, or a container runtime that removes a namespace. The event loop
//! must never wait for it.

mod audit;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use super::connections::{Connections, Sharing};
use super::device::Device;
use super::mac_filter::MacFilter;
use super::netlink::{Edit, Netlink};
use super::solicited::Groups;
use super::source_routes::SourceRoutes;
use super::uplink_routes::UplinkRoutes;
use crate::programs::hooks::Hooks;
use crate::system::audit::Audit;
use crate::system::clock;
use crate::system::thread::Joined;
use rendezvip_core::drift::Comparison;
use rendezvip_core::engine::event::Event;
use rendezvip_core::engine::host::HostState;
use rendezvip_core::manifest::desired::Attach;
use rendezvip_core::name::InterfaceName;
use rendezvip_core::placement::senders::Senders;
use rendezvip_core::time::Instant;
use rendezvip_core::vip::Vip;

/// Number of VIPs added at a time, so that the first are announced while the last are still being added.
const CHUNK: usize = 256;

/// How long to wait for the kernel's own route to an IPv6 address before our local route is removed. A kernel worker
/// adds it within milliseconds, on a busy host later, and without any route nobody answers. After this time our route
/// is removed anyway: a worker that is blocked for so long blocks this thread as well.
const ROUTE_PATIENCE: Duration = Duration::from_secs(1);

/// Maximum number of VIPs per family that get their addresses at once. Larger groups follow in chunks between tasks, IPv6 after
/// `DELAY`. On a host with hundreds of addresses the kernel takes up to half a millisecond for each, on a processor that the clients'
/// first packets need just then. Meanwhile clients find the new owner through its local routes.
const MAX_IMMEDIATE: usize = 16;
const DELAY: Duration = Duration::from_millis(150);

/// Maximum time for which work that is due yields to new tasks. These come first, because a takeover may be among them.
const MAX_YIELD: Duration = Duration::from_millis(200);

/// A VIP to add to the host.
#[derive(Clone)]
struct Started {
    vip: Vip,
    interface: InterfaceName,
    attach: Attach,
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
        /// VIPs that another program removed, or whose address is now its own.
        gone: Vec<Vip>,
        /// The other nodes with open connections, if they changed.
        sharing: Option<Box<Sharing>>,
    },
    /// List the VIPs of this interface behind its own address, which has changed.
    PutBehindOwn(u32),
    /// Write the tables of open connections again: another program may have removed them.
    ShareAnew,
    /// The daemon stops, and these VIPs stay for their connections. See [`Connections::leave`].
    LeaveConnections(BTreeMap<Vip, Duration>),
    /// See [`Netlink::forget_unresolved`].
    ResolveAnew {
        /// Index of the interface.
        interface: u32,
        /// Address of a neighbour that the kernel may be waiting for in vain.
        neighbour: IpAddr,
    },
    /// Compare the kernel with this state, as far as that is due, and repair it.
    Audit(HostState, Audit),
    /// Answer once all earlier tasks are done.
    Finish(Sender<()>),
}

/// The handle of the address worker's thread.
#[derive(Debug)]
pub struct AddressWorker {
    tasks: Sender<Task>,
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
        let thread = Joined::start("address_worker", move || {
            let loopback = nix::net::if_::if_nametoindex("lo").unwrap_or(1);
            let mut work = Work {
                netlink,
                source_routes,
                uplink_routes: UplinkRoutes::default(),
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
            };
            work.run(&inbox);
            work.uplink_routes.follow(&BTreeSet::new(), &work.interfaces);
        })?;
        Ok(Self { tasks, _thread: thread })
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
struct Work<'a, Deliver> {
    netlink: Netlink,
    source_routes: SourceRoutes,
    uplink_routes: UplinkRoutes,
    /// The last state that was wanted.
    state: HostState,
    connections: Option<&'a mut Connections>,
    groups: Groups,
    mac_filter: MacFilter,
    /// VIPs whose solicited-node group was joined, with the interface.
    joined: BTreeMap<Vip, (InterfaceName, u32)>,
    /// Index of the interface that each VIP was added to. The interface may have another name by now.
    placed: BTreeMap<Vip, u32>,
    /// VIPs that the kernel refused at their last start.
    refused: BTreeSet<Vip>,
    interfaces: BTreeMap<InterfaceName, Device>,
    /// Index of `lo`.
    loopback: u32,
    on_loopback: BTreeSet<Vip>,
    hooks: &'a Hooks,
    deliver: &'a Deliver,
    /// VIPs that a local route serves until they get their addresses, in chunks, and when each is due.
    delayed: Vec<(Instant, Vec<Started>)>,
}

impl<Deliver: Fn(Event)> Work<'_, Deliver> {
    fn run(&mut self, inbox: &Receiver<Task>) {
        let mut yielding_since = Instant::ZERO;
        loop {
            let task = match self.delayed.iter().map(|(due, _)| *due).chain(self.source_routes.next_deadline()).min() {
                None => inbox.recv().map_err(RecvTimeoutError::from),
                Some(due) if clock::now() >= due.max(yielding_since) + MAX_YIELD => Err(RecvTimeoutError::Timeout),
                Some(due) => inbox.recv_timeout(due.since(clock::now())),
            };
            match task {
                Ok(task) => self.perform(task),
                Err(RecvTimeoutError::Timeout) => {
                    if let Some(next) = self.delayed.iter().position(|(due, _)| clock::now() >= *due) {
                        self.add_chunk(next);
                    }
                    self.source_routes.tick();
                    yielding_since = clock::now();
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn perform(&mut self, task: Task) {
        // Later tasks may refer to these VIPs.
        if !matches!(task, Task::Follow { .. } | Task::Interfaces(_) | Task::Audit(..)) {
            self.add_delayed();
        }
        match task {
            Task::Interfaces(known) => self.interfaces(known),
            Task::Follow { state, gone, sharing } => self.follow(state, &gone, sharing.as_deref()),
            Task::PutBehindOwn(interface) => self.put_behind_own(interface),
            Task::ShareAnew => {
                if let Some(connections) = &mut self.connections {
                    connections.write_anew();
                }
            }
            Task::LeaveConnections(kept) => {
                if let Some(connections) = &mut self.connections {
                    connections.leave(&kept);
                }
            }
            Task::ResolveAnew { interface, neighbour } => {
                if self.netlink.forget_unresolved(interface, neighbour) {
                    tracing::debug!(%neighbour, "the kernel got no reply with the neighbour's MAC address; it sends the request again");
                }
            }
            Task::Audit(state, audit) => self.audit(&state, &audit),
            Task::Finish(done) => {
                let _ = done.send(());
            }
        }
    }

    /// Brings the VIPs from the last state to the next. Those on `lo` stay there, on every node that may own them.
    fn follow(&mut self, state: HostState, gone: &[Vip], sharing: Option<&Sharing>) {
        let before = std::mem::replace(&mut self.state, state.clone());
        let changed = state.vips.changed_since(&before.vips);
        // The tables of open connections keep new clients away from VIPs that moved. So these leave the host first.
        let has_left = |vip: &Vip| before.vips.attachment(*vip).is_none() && state.vips.get(*vip).is_none();
        let (left, changed): (Vec<Vip>, Vec<Vip>) = changed.into_iter().partition(has_left);
        log_refused(self.netlink.apply(&left.into_iter().map(Edit::StopLingering).collect::<Vec<_>>()));
        // Before a VIP starts, the host knows where to pass the packets of older connections.
        if let Some(sharing) = sharing {
            if let Some(connections) = &mut self.connections {
                connections.share(&state.connections, sharing);
            }
            self.source_routes.know_peers(sharing.macs.values().flatten().copied().collect());
        }
        // The host stops sending from a VIP before it loses it, and begins once it has it.
        if state.senders != before.senders {
            let mut stay = Senders::clone(&state.senders);
            stay.networks.retain(|net, vip| before.senders.networks.get(net) == Some(vip));
            self.send_from(&Arc::new(stay));
        }
        // The audit reports a refusal.
        let _ = self.filter_macs();
        if state.uplinks != before.uplinks {
            self.uplink_routes.follow(&state.uplinks, &self.interfaces);
        }
        for vip in gone {
            self.placed.remove(vip);
            self.on_loopback.remove(vip);
        }
        if changed.iter().any(|vip| before.vips.attachment(*vip).is_some()) {
            self.add_delayed();
        }
        let (mut edits, mut left) = (Vec::new(), Vec::new());
        for vip in changed.iter().copied().filter(|vip| !state.vips.stays(*vip, &before.vips)) {
            let has_route = state.vips.has_route(vip);
            if before.vips.attachment(vip).is_some() {
                edits.extend(has_route.then_some(Edit::Linger(vip)));
                edits.extend(self.placed.remove(&vip).map(|interface| Edit::Remove { vip, interface }));
                left.push(vip);
            } else if before.vips.has_route(vip) && !has_route {
                edits.push(Edit::StopLingering(vip));
            }
        }
        log_refused(self.netlink.apply(&edits));
        left.iter().for_each(|vip| self.leave(*vip));
        // The service of a VIP that rests keeps running.
        left.extend(before.resting.iter().filter(|vip| state.vips.attachment(**vip).is_none()));
        left.retain(|vip| !state.resting.contains(vip));
        if !left.is_empty() {
            self.hooks.released(left);
        }
        let attachment = |vip: Vip| state.vips.attachment(vip).map(|(interface, attach)| (interface.clone(), attach));
        let started = changed.into_iter().filter_map(|vip| Some((vip, attachment(vip)?)));
        self.attach(started.map(|(vip, (interface, attach))| Started { vip, interface, attach }).collect());
        // A VIP leaves `lo` once it has its new address or a local route.
        if !gone.is_empty() || state.on_loopback != before.on_loopback {
            self.on_loopback(&state.on_loopback);
        }
        if state.senders != before.senders {
            let senders: BTreeSet<&Vip> = state.senders.networks.values().collect();
            self.add_delayed_if(|one| senders.contains(&one.vip));
        }
        self.send_from(&state.senders);
    }

    fn filter_macs(&mut self) -> Comparison {
        let places = self.state.macs.accepted.iter();
        self.mac_filter
            .follow(&places.filter_map(|(name, mac)| Some((self.interfaces.get(name)?.index, *mac))).collect())
    }

    fn send_from(&mut self, senders: &Arc<Senders>) {
        let carrier = |vip: &Vip| Some((*vip, self.interfaces.get(self.state.vips.attachment(*vip)?.0)?.index));
        self.source_routes.follow(senders, senders.networks.values().filter_map(carrier).collect());
    }

    /// Moves VIPs behind the interface's own address. The kernel appends new addresses to its list, so each VIP is
    /// removed and added again. A local route accepts its traffic meanwhile.
    fn put_behind_own(&mut self, interface: u32) {
        match self.netlink.ahead_of_own(interface) {
            Ok(vips) => {
                let moved = |vip| {
                    [
                        Edit::Linger(vip),
                        Edit::Remove { vip, interface },
                        Edit::Add { vip, interface },
                        Edit::StopLingering(vip),
                    ]
                };
                log_refused(self.netlink.apply(&vips.into_iter().flat_map(moved).collect::<Vec<_>>()));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the order of addresses: other software may mistake a VIP for this host's address")
            }
        }
    }

    /// Updates the interfaces. A recreated device has no memberships, so its groups are joined again.
    fn interfaces(&mut self, known: BTreeMap<InterfaceName, Device>) {
        self.interfaces = known;
        let moved = |(vip, (name, index)): (&Vip, &(InterfaceName, u32))| {
            let interface = self.interfaces.get(name).filter(|interface| interface.index != *index)?;
            Some((*vip, name.clone(), interface.index))
        };
        let moved: Vec<(Vip, InterfaceName, u32)> = self.joined.iter().filter_map(moved).collect();
        moved.into_iter().for_each(|(vip, name, index)| self.join(vip, name, index));
        self.uplink_routes.follow(&self.state.uplinks, &self.interfaces);
        self.send_from(&self.state.senders.clone());
    }

    fn join(&mut self, vip: Vip, name: InterfaceName, index: u32) {
        let IpAddr::V6(address) = vip.address() else { return };
        if self.joined.get(&vip).is_some_and(|(_, there)| *there == index) {
            return;
        }
        self.leave(vip);
        match self.groups.join(index, address) {
            Ok(()) => drop(self.joined.insert(vip, (name, index))),
            Err(error) => {
                tracing::warn!(%vip, %error, "cannot join the VIP's solicited-node group: behind a switch that snoops MLD, clients may not find the VIP")
            }
        }
    }

    fn leave(&mut self, vip: Vip) {
        if let Some((_, index)) = self.joined.remove(&vip)
            && let IpAddr::V6(address) = vip.address()
        {
            self.groups.leave(index, address);
        }
    }

    fn on_loopback(&mut self, wanted: &BTreeSet<Vip>) {
        let interface = self.loopback;
        let add = wanted.difference(&self.on_loopback).map(|vip| Edit::Add { vip: *vip, interface });
        let remove = self.on_loopback.difference(wanted).map(|vip| Edit::Remove { vip: *vip, interface });
        // A VIP that was moved from `lo` to an interface is served all the time.
        let moved: Vec<Vip> =
            self.placed.keys().filter(|vip| self.on_loopback.contains(vip) && !wanted.contains(vip)).copied().collect();
        let edits: Vec<Edit> = moved.iter().map(|vip| Edit::Linger(*vip)).chain(add).chain(remove).collect();
        self.on_loopback.clone_from(wanted);
        let refused = self.netlink.apply(&edits);
        self.netlink.await_routes(&moved, ROUTE_PATIENCE);
        log_refused(self.netlink.apply(&moved.into_iter().map(Edit::StopLingering).collect::<Vec<_>>()));
        for (edit, error) in refused {
            tracing::warn!(%error, "cannot change a VIP on `lo`");
            if let Edit::Add { vip, .. } = edit {
                self.on_loopback.remove(&vip);
            }
        }
    }

    /// Adds VIPs to the host: first their local routes, then their addresses.
    ///
    /// With a route the host accepts traffic from its neighbours, so the VIP can be announced. Adding a route takes a
    /// tenth of the time of an address, above all on a host with many. The addresses then replace the routes, and show
    /// people and programs which host has a VIP.
    ///
    /// VIPs that need no change in the kernel wait for none of this. Nor do those on an uplink: without their address, the host's first
    /// ARP request for the gateway would have a sender that the gateway ignores.
    fn attach(&mut self, started: Vec<Started>) {
        let is_there = |one: &Started| match one.attach {
            Attach::None => true,
            Attach::Loopback => self.on_loopback.contains(&one.vip),
            Attach::Interface => self.state.uplinks.iter().any(|route| route.interface == one.interface),
        };
        let (ready, started): (Vec<Started>, Vec<Started>) =
            started.into_iter().partition(|one| one.vip.is_ipv4() && is_there(one));
        self.add(&ready);
        // If the interface has the address itself, the kernel joins its group.
        started.iter().filter(|one| one.attach != Attach::Interface).for_each(|one| self.receive_solicitations(one));
        let mut served = BTreeSet::new();
        for chunk in started.chunks(CHUNK) {
            // Every address gets a local route first, even if neighbours are told later. The kernel acknowledges an
            // IPv6 address before it accepts traffic for it.
            let interface =
                |one: &Started| self.interfaces.get(&one.interface).filter(|_| one.attach == Attach::Interface);
            let routes: Vec<Edit> =
                chunk.iter().filter(|one| interface(one).is_some()).map(|one| Edit::Linger(one.vip)).collect();
            let by_route = |one: &&Started| interface(one).is_some_and(|interface| interface.answers_by_route(one.vip));
            let vips: Vec<Vip> = chunk.iter().filter(by_route).map(|one| one.vip).collect();
            let refused = self.netlink.apply(&routes);
            // A refused route is not an error yet. The kernel's answer about the address decides, and the VIP is
            // announced after that.
            let refused: BTreeSet<Edit> = refused.into_iter().map(|(edit, _)| edit).collect();
            let accepted: Vec<Vip> = vips.into_iter().filter(|vip| !refused.contains(&Edit::Linger(*vip))).collect();
            served.extend(accepted.iter().copied());
            if !accepted.is_empty() {
                (self.deliver)(Event::Accepts(accepted));
            }
        }
        let (v4, v6) = started.into_iter().partition(|one| one.vip.is_ipv4());
        let mut now = Vec::new();
        for (family, delay) in [(v4, Duration::ZERO), (v6, DELAY)] {
            let (mut by_route, others): (Vec<Started>, Vec<Started>) =
                Vec::into_iter(family).partition(|one| served.contains(&one.vip));
            now.extend(others);
            if by_route.len() <= MAX_IMMEDIATE {
                now.append(&mut by_route);
            }
            // These VIPs are already announced, so solicitations arrive before their addresses are added.
            by_route.iter().for_each(|one| self.receive_solicitations(one));
            self.delayed.extend(by_route.chunks(CHUNK).map(|chunk| (clock::now() + delay, chunk.to_vec())));
        }
        self.add(&now);
    }

    fn add_delayed(&mut self) {
        self.add_delayed_if(|_| true);
    }

    fn add_delayed_if(&mut self, is_needed: impl Fn(&Started) -> bool) {
        while let Some(next) = self.delayed.iter().position(|(_, chunk)| chunk.iter().any(&is_needed)) {
            self.add_chunk(next);
        }
    }

    fn add_chunk(&mut self, place: usize) {
        let (_, chunk) = self.delayed.remove(place);
        self.add(&chunk);
        chunk.iter().for_each(|one| self.leave(one.vip));
    }

    /// Makes the VIP's interface receive neighbour solicitations for it.
    fn receive_solicitations(&mut self, one: &Started) {
        if let Some(index) = self.interfaces.get(&one.interface).map(|interface| interface.index) {
            self.join(one.vip, one.interface.clone(), index);
        }
    }

    /// Removes VIPs from their interface that are attached in another way now. A local route accepts their traffic until
    /// the address on `lo` has its own.
    fn leave_interface(&mut self, started: &[Started]) {
        let elsewhere = started.iter().filter(|one| one.attach != Attach::Interface);
        let left: Vec<(&Started, u32)> =
            elsewhere.filter_map(|one| Some((one, self.placed.remove(&one.vip)?))).collect();
        let leave = |(one, interface): &(&Started, u32)| {
            [Edit::Linger(one.vip), Edit::Remove { vip: one.vip, interface: *interface }]
        };
        log_refused(self.netlink.apply(&left.iter().flat_map(leave).collect::<Vec<_>>()));
        let on_loopback = left.iter().filter(|(one, _)| one.attach == Attach::Loopback).map(|(one, _)| one.vip);
        self.netlink.await_routes(&on_loopback.collect::<Vec<_>>(), ROUTE_PATIENCE);
        let routes = left.iter().map(|(one, _)| Edit::StopLingering(one.vip));
        log_refused(self.netlink.apply(&routes.collect::<Vec<_>>()));
    }

    fn add(&mut self, started: &[Started]) {
        for chunk in started.chunks(CHUNK) {
            let mut edits = Vec::new();
            let mut refused = Vec::new();
            for one in chunk {
                match (one.attach, self.interfaces.get(&one.interface)) {
                    (Attach::Interface, Some(interface)) => {
                        self.placed.insert(one.vip, interface.index);
                        edits.push(Edit::Add { vip: one.vip, interface: interface.index });
                    }
                    (Attach::Interface, None) => refused.push((one.vip, format!("{} is gone", one.interface))),
                    // If the VIP is not on `lo`, the kernel refused it earlier and may accept it now.
                    (Attach::Loopback, _) if self.on_loopback.contains(&one.vip) => {}
                    (Attach::Loopback, _) => edits.push(Edit::Add { vip: one.vip, interface: self.loopback }),
                    (Attach::None, _) => {}
                }
            }
            for (edit, error) in self.netlink.apply(&edits) {
                tracing::warn!(%error, "cannot add a VIP to this host; retrying, while its owner reports it as not served");
                if let Edit::Add { vip, .. } = edit {
                    // The host has this address from another program, so it must survive the `Detach` that follows.
                    if error.errno == Some(libc::EEXIST) {
                        self.placed.remove(&vip);
                    }
                    refused.push((vip, error.to_string()));
                }
            }
            let is_accepted = |vip: &Vip| refused.iter().all(|(other, _)| other != vip);
            let accepted: Vec<Vip> = chunk.iter().map(|one| one.vip).filter(is_accepted).collect();
            let on_loopback = chunk.iter().filter(|one| one.attach == Attach::Loopback).map(|one| one.vip);
            let fresh: Vec<Vip> =
                on_loopback.filter(|vip| is_accepted(vip) && !self.on_loopback.contains(vip)).collect();
            self.netlink.await_routes(&fresh, ROUTE_PATIENCE);
            self.on_loopback.extend(fresh);
            accepted.iter().for_each(|vip| _ = self.refused.remove(vip));
            self.refused.extend(refused.iter().map(|(vip, _)| *vip));
            (self.deliver)(Event::Attached(accepted.clone()));
            self.leave_interface(chunk);
            self.hooks.acquired(accepted);
            // Remove our route once the address has its own, or at once if the kernel refused the address.
            let on_interface = chunk.iter().filter(|one| one.attach == Attach::Interface).map(|one| one.vip);
            let on_interface: Vec<Vip> = on_interface.collect();
            let awaited: Vec<Vip> = on_interface.iter().copied().filter(is_accepted).collect();
            self.netlink.await_routes(&awaited, ROUTE_PATIENCE);
            log_refused(self.netlink.apply(&on_interface.into_iter().map(Edit::StopLingering).collect::<Vec<_>>()));
            if !refused.is_empty() {
                (self.deliver)(Event::Refused(refused));
            }
        }
    }
}

fn log_refused(refused: Vec<(Edit, crate::system::error::HostError)>) {
    for (_, error) in refused {
        tracing::warn!(%error, "cannot change an address or route of a VIP");
    }
}
