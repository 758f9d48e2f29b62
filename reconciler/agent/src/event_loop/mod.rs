//! The event loop: the one thread that steps the engine and performs its actions. It never waits for git, disks,
//! addresses or people.
//!
//! In: datagrams, frames, kernel notifications, events from other threads, time. Out: the engine's steps, carried out.
//! Not here: decisions (`engine`), addresses (`address_worker`), git, files and user commands (`reconcile_loop`).

mod audit;
mod fence;
mod follow;
mod frames;
mod greetings;
mod host;
pub mod recorder;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

use nix::sys::epoll::EpollFlags;

use crate::disk::durable_writer::DurableWriter;
use crate::host::address_worker::{AddressWorker, Task};
use crate::host::cleanup::CleanupHelper;
use crate::host::connection_count::ConnectionWatch;
use crate::host::connections::Sharing;
use crate::host::device::Device;
use crate::host::fence_worker::FenceWorker;
use crate::host::lifelines::Lifelines;
use crate::host::lost_links::LostLinks;
use crate::host::monitor::Monitor;
use crate::host::nft::{FenceWatch, Keeping};
use crate::segment::counters::Counters;
use crate::segment::gossip::{Gossip, Received};
use crate::segment::greetings::Greeter;
use crate::segment::mailbox::Mailbox;
use crate::segment::outbox::Outbox;
use crate::segment::packet::PacketSocket;
use crate::segment::takeover_clock::TakeoverClock;
use crate::shared::inlet::{Handed, Inlet};
use crate::shared::message::Message;
use crate::shared::state::SharedState;
use crate::system::clock::{self, WallClock};
use crate::system::error::HostError;
use crate::system::poller::{Poller, Ready};
use crate::system::processor_watch::ProcessorWatch;
use recorder::Recorder;
use rendezvip_core::digest::Digest;
use rendezvip_core::engine::Engine;
use rendezvip_core::engine::action::{Action, Note};
use rendezvip_core::engine::event::{Event, Limits, LocalInterface};
use rendezvip_core::engine::extensions::is_for_agent;
use rendezvip_core::engine::host::{HostState, Shared};
use rendezvip_core::manifest::agent_file::Allow;
use rendezvip_core::manifest::desired::{Attach, Spread};
use rendezvip_core::membership::heartbeat::Flags;
use rendezvip_core::membership::protocol::Outgoing;
use rendezvip_core::name::{InterfaceName, NodeName};
use rendezvip_core::time::Instant;
use rendezvip_core::vip::Vip;
use rendezvip_core::wire::ethernet::MacAddr;

/// Minimum time between two reports of the engine's state.
const REPORT_EVERY: Duration = Duration::from_millis(100);
/// The same for each VIP. A report costs time for each of them, and more VIPs take longer to start.
const REPORT_EVERY_VIP: Duration = Duration::from_micros(10);
/// Maximum time between two reports, for values that change with time alone.
const REPORT_AT_LEAST_EVERY: Duration = Duration::from_secs(1);
/// Threshold for logging work that blocks the event loop. The shortest leases survive a stall of 25 to 40 ms.
const BLOCKED: Duration = Duration::from_millis(20);
/// Minimum time between two attempts to resolve a peer. A neighbour on the segment answers sooner.
const ANSWER_PATIENCE: Duration = Duration::from_millis(10);
/// How long frames may wait that need no answer of this node. Each question on the segment would wake it otherwise, and a busy one has
/// hundreds a second.
const FRAMES_WAIT: Duration = Duration::from_millis(100);
/// Maximum number of datagrams or frames read from one socket before the others have their turn.
const BATCH: usize = 128;
/// A round that begins within this time after its deadline was not held up.
const ON_TIME: Duration = Duration::from_millis(1);
/// Maximum number of batches of frames read before a due deadline. A socket's buffer holds fewer.
const BATCHES_BEFORE_TICK: usize = 16;
/// Maximum time spent on events from other threads in one round, so that heartbeats do not wait for all of them.
const INLET_TIME: Duration = Duration::from_millis(5);
/// Delay between two attempts to start a cleanup helper.
const CLEANUP_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of VIPs that one takeover logs one by one. A node may take thousands from a dead peer, and must
/// announce them first.
const LOGGED_TAKEOVERS: usize = 64;

/// Everything that the event loop works with.
pub struct EventLoop {
    pub(super) engine: Engine,
    pub(super) gossip: Gossip,
    pub(super) fence: FenceWorker,
    /// Why this node has no fence. It serves no VIP then.
    pub(super) no_fence: Option<HostError>,
    pub(super) monitor: Monitor,
    pub(super) address_worker: AddressWorker,
    pub(super) connection_watch: ConnectionWatch,
    pub(super) cleanup: CleanupHelper,
    pub(super) durable_writer: DurableWriter,
    pub(super) allow: Allow,
    pub(super) shared: SharedState,
    pub(super) inlet: Inlet,
    pub(super) outlet: Receiver<Handed>,
    /// Told once the host is prepared for the first generation: the VIPs of `attach: loopback` are there.
    pub(super) prepared: Option<Sender<()>>,
    pub(super) clock: WallClock,
    pub(super) poller: Poller,
    pub(super) recorder: Option<Recorder>,
}

/// The packet socket of an interface, and the frames that wait for it.
struct Link {
    index: u32,
    socket: PacketSocket,
    outbox: Outbox,
    /// Another program told the kernel to answer no ARP request here.
    is_silent: bool,
}

/// The event loop's knowledge of the host, kept between rounds.
#[derive(Default)]
struct Host {
    links: BTreeMap<InterfaceName, Link>,
    interfaces: BTreeMap<InterfaceName, LocalInterface>,
    foreign: BTreeSet<Vip>,
    /// Interfaces that a loaded generation named as uplinks.
    uplinks: BTreeSet<InterfaceName>,
    /// Link-local VIPs of loaded generations, with the interfaces that may carry them.
    link_local: BTreeMap<Vip, Vec<InterfaceName>>,
    /// The host as the engine wants it.
    state: HostState,
    /// When the kernel refused a change of the fence. The node answers for no VIP until it is repaired.
    fence_broken_since: Option<Instant>,
    /// More frames wait in a socket than one round reads.
    has_more_frames: bool,
    frames_read_at: Instant,
    /// Another event came after the engine's deadline and moved it. Only a tick tells the engine that a reply is missing.
    owes_tick: bool,
    /// MAC addresses that sent ARP or neighbour discovery, with the index of the interface.
    seen: BTreeSet<(u32, MacAddr)>,
    greeters: BTreeMap<InterfaceName, Greeter>,
    /// The senders of greetings, with the index of the interface, the latest first.
    greeted: Vec<(u32, MacAddr)>,
    /// Whether a pool had both `spread` and `attach: none` at the last check of the settings.
    has_unattached_spread: bool,
    /// The interfaces with the fence.
    fenced: Vec<Device>,
    /// When to offer the state for the next audit.
    audit_at: Instant,
    lost_links: LostLinks,
    /// When to look again for connections that need a lost link.
    lost_links_at: Instant,
    watch: Option<FenceWatch>,
    limits: Limits,
    /// The default gateways, by interface.
    routers: BTreeMap<InterfaceName, BTreeSet<std::net::IpAddr>>,
    lifelines: Lifelines,
    /// The last report about this host's settings.
    notes: Vec<rendezvip_core::note::Note>,
    /// When to check the default gateways and settings again.
    limits_at: Instant,
    goodbye_for: (u64, usize),
    /// Earliest time for the next attempt to start a cleanup helper.
    cleanup_at: Instant,
    /// End of the period in which lost ARP requests for peers are repeated, and the last attempt for each peer.
    links_settle: Instant,
    resolved_at: BTreeMap<NodeName, Instant>,
    report_at: Instant,
    reported_at: Instant,
    /// Generation in force at the last report. The reconcile loop has saved it, or is about to.
    reported: Option<Digest>,
    report_pending: bool,
    left: bool,
    /// Messages of the history that wait for a heartbeat.
    mailbox: Mailbox,
    /// For how long nobody answered for the VIPs that this node takes.
    takeovers: TakeoverClock,
    processor_watch: ProcessorWatch,
}

impl EventLoop {
    /// Runs until the engine has left the cluster. Afterwards the node holds no VIP.
    pub fn run(mut self) -> Self {
        // The kernel may still have what an earlier daemon left for its connections. Only a change of the state ends that.
        let mut host = Host { state: self.engine.host(), ..Host::default() };
        let fence = self.fence.lock();
        host.watch = (fence.keeping() == Keeping::Ordinary).then(|| fence.watch().ok()).flatten();
        drop(fence);
        if let Err(error) = host.processor_watch.start() {
            tracing::warn!(%error, "cannot watch the event loop: long system calls of other programs may cost this node its lease");
        }
        self.refresh_host(&mut host);
        while !host.left {
            let ready = self.wait(&mut host);
            self.round(&mut host, &ready);
        }
        self
    }

    fn wait(&mut self, host: &mut Host) -> Ready {
        let now = clock::now();
        let mut until = if host.owes_tick { now } else { self.engine.next_deadline() };
        if host.report_pending {
            until = until.min(host.report_at);
        }
        if host.may_have_cut_connections(now) {
            until = until.min(host.lost_links_at);
        }
        until = host.links.values().filter_map(|link| link.outbox.next_deadline()).fold(until, Instant::min);
        until = until.min(now + REPORT_AT_LEAST_EVERY);
        let poller = &mut self.poller;
        poller.watch_if(true, &self.inlet);
        poller.watch_if(true, &self.clock);
        poller.watch_if(!self.monitor.reads_again(), &self.monitor);
        // The descriptor of a dead helper stays readable. Polling it before the next attempt would make this loop spin.
        poller.watch_if(now >= host.cleanup_at, &self.cleanup);
        self.gossip.sockets().for_each(|socket| poller.watch_if(true, &socket));
        host.watch.iter().for_each(|watch| poller.watch_if(true, watch));
        let may_wait = self.engine.frames_may_wait() && !host.has_more_frames && until <= now + FRAMES_WAIT;
        for link in host.links.values() {
            let mut wanted = EpollFlags::empty();
            wanted.set(EpollFlags::EPOLLIN, !may_wait || link.is_silent);
            wanted.set(EpollFlags::EPOLLOUT, link.outbox.wants_room());
            poller.watch(&link.socket, wanted);
        }
        let ready = host.processor_watch.during(until.max(now), || poller.wait(now, until));
        let late = clock::now().since(until);
        if until > now && late > Duration::from_millis(5) {
            Counters::count(&self.shared.counters.late);
            self.shared.counters.latest.fetch_max(rendezvip_core::time::micros(late), Ordering::Relaxed);
        }
        ready
    }

    fn round(&mut self, host: &mut Host, ready: &Ready) {
        Counters::count(&self.shared.counters.rounds);
        if ready.has(&self.clock) && self.clock.stepped() {
            // The kernel compares the ends of both leases with the wall clock.
            let renewed = self.fence.lock().renew();
            renewed.unwrap_or_else(|error| self.close_fence(host, &error));
        }
        if let Some(error) = self.fence.failure() {
            self.close_fence(host, &error);
        }
        self.repair_fence(host);
        self.receive_datagrams(host, ready);
        self.tick(host);
        if ready.has(&self.inlet) {
            self.inlet.clear_wake();
        }
        let end = clock::now() + INLET_TIME;
        while let Ok(handed) = self.outlet.try_recv() {
            let event = match handed {
                Handed::Event(event) => event,
                Handed::Mail(mails) => {
                    for mail in mails {
                        host.mailbox.put(mail, self.engine.protocol().peers());
                    }
                    continue;
                }
                Handed::ReportWanted => {
                    host.report_pending = true;
                    continue;
                }
                Handed::Repair(repair) => {
                    self.repair(repair);
                    continue;
                }
                Handed::Lifelines(lifelines) => {
                    host.lifelines = lifelines;
                    self.set_limits(host, None);
                    if !host.state.senders.networks.is_empty() || !host.state.uplinks.is_empty() {
                        self.change_addresses(host, Vec::new(), false);
                    }
                    continue;
                }
                Handed::Keys(ring) => {
                    self.gossip.change_keys(ring);
                    // The cleanup helper's goodbyes must be sealed with the new key, too.
                    host.goodbye_for = (0, 0);
                    continue;
                }
            };
            if let Event::Loaded(generation) = &event {
                self.expect(host, generation);
                self.gossip.learn(&generation.desired);
                // A peer's address may have changed, so the cleanup helper needs new goodbyes.
                host.goodbye_for = (0, 0);
                self.join_group();
            }
            // The last owner has answered the requests that still wait here, and a second reply would look like a second owner.
            if matches!(event, Event::Accepts(_) | Event::Attached(_)) {
                self.read_earlier_frames(host, clock::now());
            }
            let is_loaded = matches!(event, Event::Loaded(_));
            self.step(host, event);
            if is_loaded {
                self.greet_after_change(host);
                self.choose_name();
                // The first generation has put its VIPs on `lo`.
                self.prepared.take().into_iter().for_each(|prepared| self.address_worker.give(Task::Finish(prepared)));
            }
            if host.left {
                return;
            }
            if clock::now() >= end {
                self.inlet.wake();
                break;
            }
        }
        let mut changes = Vec::new();
        if (self.monitor.reads_again() || ready.has(&self.monitor))
            && let Err(error) = self.monitor.read(&mut changes)
        {
            tracing::error!(%error, "cannot read the kernel's notices about addresses and interfaces; retrying");
        }
        if !changes.is_empty() {
            self.host_changed(host, &changes);
            self.greet_after_change(host);
        }
        if host.links.values().any(|link| ready.has(&link.socket)) || clock::now() >= host.frames_read_at + FRAMES_WAIT
        {
            self.receive_frames(host, clock::now());
        }
        self.resume_sending(host);
        if host.watch.as_mut().is_some_and(|watch| ready.has(watch) && watch.touched()) {
            self.fence.rebuild();
            self.address_worker.give(Task::ShareAnew);
        }
        if ready.has(&self.cleanup) && self.cleanup.is_gone() {
            match CleanupHelper::spawn() {
                Ok(cleanup) => {
                    tracing::warn!("the cleanup helper died; started another");
                    self.poller.forget(&self.cleanup);
                    self.cleanup = cleanup;
                    host.goodbye_for = (0, 0);
                }
                Err(error) => {
                    tracing::error!(%error, "the cleanup helper died, and no other can be started: should the daemon be killed, its VIPs stay until the lease ends; retrying in 1s");
                    host.cleanup_at = clock::now() + CLEANUP_PAUSE;
                }
            }
        }
        if clock::now() >= host.limits_at {
            self.set_limits(host, None);
            self.watch_settings(host);
            host.repeat_greetings();
            // Another program may have removed routes to peers, and a peer may have another network card.
            let Shared { holders, owners, spread, .. } = &*host.state.connections;
            // A mere server of a pool with `spread` passes nothing on, but its rules against loops follow the pool and the routes.
            let had_unattached_spread =
                std::mem::replace(&mut host.has_unattached_spread, self.has_unattached_spread());
            let guards_against_loops = had_unattached_spread || host.has_unattached_spread;
            if !holders.is_empty() || !owners.is_empty() || !spread.is_empty() || guards_against_loops {
                self.change_addresses(host, Vec::new(), true);
            }
        }
        self.end_cut_connections(host);
        if let Some(skewed) = self.gossip.skewed_anew() {
            self.shared.send(Message::Skewed(skewed));
            host.report_pending = true;
        }
        if let Some(shared) = self.gossip.shared_names_anew() {
            self.shared.send(Message::SharedNames(shared));
            host.report_pending = true;
        }
        self.update_goodbye(host);
        self.report(host);
    }

    /// Passes waiting datagrams to the engine. With three nodes there is one or none, and the next wait tells whether there are more. All are
    /// read before a deadline counts as passed, because the silence of a peer must not be this node's own delay.
    fn receive_datagrams(&mut self, host: &mut Host, ready: &Ready) {
        let is_ready = self.gossip.sockets().any(|socket| ready.has(&socket));
        let (is_crowded, margin) =
            (self.engine.protocol().peers().nth(2).is_some(), if is_ready { Duration::ZERO } else { ON_TIME });
        for read in 0..BATCH {
            let is_late = host.owes_tick || clock::now() >= self.engine.next_deadline() + margin;
            if !is_late && !(is_ready && (read == 0 || is_crowded)) {
                return;
            }
            match self.gossip.receive() {
                Received::Heartbeat(event) => self.step(host, event),
                Received::Refused => {}
                Received::Nothing => return,
            }
        }
    }

    /// Reports a passed deadline to the engine, after reading the frames that arrived before it. A reply that waits in a
    /// socket must not count as missing, however long this thread was blocked.
    fn tick(&mut self, host: &mut Host) {
        let now = clock::now();
        if host.owes_tick || now >= self.engine.next_deadline() {
            self.read_earlier_frames(host, now);
            self.step_at(host, now, Event::Tick);
        }
    }

    fn step(&mut self, host: &mut Host, event: Event) {
        // Read the time before anything is sent, because acknowledgements count from here.
        self.step_at(host, clock::now(), event);
    }

    fn step_at(&mut self, host: &mut Host, now: Instant, event: Event) {
        host.owes_tick = !matches!(event, Event::Tick) && (host.owes_tick || now >= self.engine.next_deadline());
        host.takeovers.step(now, self.engine.protocol().lapse_delay());
        if let Event::Heartbeat { from, epoch, heartbeat, .. } = &event {
            host.takeovers.heard(now, from, *epoch, heartbeat);
            for bytes in heartbeat.gossip.iter().filter(|bytes| is_for_agent(bytes)) {
                self.shared.send(Message::Mail(from.clone(), bytes.clone()));
            }
        }
        let changes_status = match &event {
            Event::Heartbeat { heartbeat, .. } => heartbeat.has_record(),
            Event::Tick | Event::Frame { .. } | Event::Load(_) => false,
            _ => true,
        };
        let step = match &mut self.recorder {
            Some(recorder) => recorder.step(&mut self.engine, now, event),
            None => self.engine.step(now, event),
        };
        host.report_pending |= changes_status;
        self.carry_out(host, step);
    }

    fn perform_all(&mut self, host: &mut Host, actions: Vec<Action>) {
        let mut took = 0;
        for action in actions {
            if let Action::Note(Note::Took { .. }) = &action {
                took += 1;
                if took > LOGGED_TAKEOVERS {
                    host.report_pending = true;
                    continue;
                }
            }
            timed(name_of(&action), || self.perform(host, action));
        }
        if took > LOGGED_TAKEOVERS {
            tracing::info!(vips = took - LOGGED_TAKEOVERS, "took over more VIPs");
        }
    }

    fn perform(&mut self, host: &mut Host, action: Action) {
        match action {
            Action::Send(mut datagram) => {
                self.resolve(host, &datagram);
                host.mailbox.fill(&datagram.to, &mut datagram.heartbeat);
                self.gossip.send(&datagram);
            }
            Action::Multicast(mut datagram) => {
                let (now, protocol) = (clock::now(), self.engine.protocol());
                host.mailbox.fill_for_all(&mut datagram.heartbeat, |peer| protocol.receives_multicast(now, peer));
                self.gossip.multicast(&datagram, self.engine.protocol().peers());
            }
            Action::Transmit(frames) => self.transmit(host, frames),
            Action::Persist(on_disk) => self.durable_writer.write(on_disk),
            Action::Damped(damped) => {
                let wall = |until: Instant| clock::realtime_ns(until) / 1_000_000;
                self.shared
                    .send(Message::Damped(damped.into_iter().map(|(pool, until)| (pool, wall(until))).collect()));
            }
            Action::Strains(strains) => self.shared.send(Message::Strains(strains)),
            Action::Owners(owners) => self.shared.send(Message::Owners(owners)),
            Action::Ticket(cluster, request) => self.shared.send(Message::Ticket(cluster, request)),
            Action::TicketSeen(serial) => self.shared.send(Message::TicketSeen(serial)),
            Action::Fetch(digest) => self.shared.send(Message::PeerHas(digest)),
            Action::Left => host.left = true,
            Action::Note(note) => {
                host.report_pending = true;
                if let Note::View(_) = &note
                    && let Some((view, owners)) = self.engine.owners()
                {
                    host.takeovers.view_changed(clock::now(), view, owners);
                }
                log(&note);
            }
        }
    }

    /// Chooses the cluster's name for datagrams, if a commit changes it. Members use the one in force: others may not have loaded
    /// the commit.
    fn choose_name(&mut self) {
        let has_lease = self.engine.protocol().lease().is_some();
        let in_force = self.engine.in_force().filter(|_| has_lease);
        let generation = in_force.or_else(|| self.engine.newest());
        let name = generation.map(|generation| &generation.desired.cluster.name);
        if name.is_some_and(|name| self.gossip.use_name(name, !has_lease)) {
            self.join_group();
        }
    }

    /// Has the addresses and the tables of open connections changed. `gone`: VIPs that another program removed. `shares`: other
    /// connections go on at other nodes, or these nodes are reached in another way.
    fn change_addresses(&self, host: &Host, gone: Vec<Vip>, shares: bool) {
        let sharing = shares.then(|| Box::new(self.sharing(host)));
        let (senders, uplinks) =
            (host.lifelines.exempt(&host.state.senders), host.lifelines.spare(&host.state.uplinks));
        let state = HostState { senders, uplinks, ..host.state.clone() };
        self.address_worker.give(Task::Follow { state, gone, sharing });
    }

    fn has_unattached_spread(&self) -> bool {
        let mut pools = self.engine.in_force().into_iter().flat_map(|generation| generation.desired.pools.values());
        pools.any(|pool| pool.attach == Attach::None && pool.spread != Spread::None)
    }

    /// The nodes that may know open connections, as this host reaches them.
    fn sharing(&self, host: &Host) -> Sharing {
        self.connection_watch.watch(host.state.connections.kept.iter().copied().collect());
        let protocol = self.engine.protocol();
        let macs_of = |name: &NodeName| -> Vec<MacAddr> {
            let record = protocol.record_of(name);
            record.map(|record| record.macs.iter().map(|mac| MacAddr(*mac)).collect()).unwrap_or_default()
        };
        let macs: BTreeMap<NodeName, Vec<MacAddr>> =
            protocol.peers().map(|name| (name.clone(), macs_of(name))).collect();
        let peers: BTreeSet<MacAddr> = macs.values().flatten().copied().collect();
        let interfaces = &self.monitor.snapshot().interfaces;
        let subnets = interfaces.values().filter_map(|it| Some((it.index, &host.interfaces.get(&it.name)?.subnets)));
        let pools = || self.engine.in_force().into_iter().flat_map(|generation| generation.desired.pools.values());
        let named: BTreeSet<&InterfaceName> = pools().flat_map(|pool| pool.named_interfaces()).collect();
        // Tables that name all VIPs would slow a large takeover down.
        let Shared { kept, owned, owners, .. } = &*host.state.connections;
        let is_copied =
            |vip: &Vip| kept.contains(vip) || owned.contains(vip) || owners.values().any(|vips| vips.contains(vip));
        let mut unattached = Vec::new();
        for pool in pools().filter(|pool| pool.attach == Attach::None) {
            unattached
                .extend(pool.addresses.iter().copied().filter(|vip| pool.spread != Spread::None || is_copied(vip)));
        }
        Sharing {
            me: protocol.me().clone(),
            macs,
            gateways: pools().filter(|pool| pool.gateway).flat_map(|pool| pool.addresses.iter().copied()).collect(),
            interfaces: host.links.values().map(|link| link.index).collect(),
            seen: host.seen.iter().filter(|(_, mac)| peers.contains(mac)).copied().collect(),
            own: interfaces
                .values()
                .filter(|it| it.has_own_address() || host.uplinks.contains(&it.name))
                .filter_map(|it| it.mac)
                .chain(host.state.macs.accepted.iter().map(|(_, mac)| *mac))
                .collect(),
            subnets: subnets.flat_map(|(index, nets)| nets.iter().map(move |net| (index, *net))).collect(),
            named: interfaces.values().filter(|it| named.contains(&it.name)).map(|it| it.index).collect(),
            greeted: host.greeted.clone(),
            unattached,
            default_gateways: host.routers.values().flatten().copied().collect(),
        }
    }

    /// Makes the kernel repeat its ARP request for a peer just after a link came up. The first request may have been
    /// lost, and until the peer answers no heartbeat reaches it.
    fn resolve(&mut self, host: &mut Host, datagram: &Outgoing) {
        let now = clock::now();
        let asked = host.resolved_at.get(&datagram.to).is_some_and(|at| now < *at + ANSWER_PATIENCE);
        if now >= host.links_settle || asked || !datagram.heartbeat.flags.contains(Flags::ANSWER_ME) {
            return;
        }
        if let Some(neighbour) = self.gossip.place_of(&datagram.to).map(|place| place.ip())
            && let Some(interface) = self.monitor.snapshot().way_to(neighbour)
        {
            host.resolved_at.insert(datagram.to.clone(), now);
            self.address_worker.give(Task::ResolveAnew { interface, neighbour });
        }
    }

    /// Updates the goodbyes that the cleanup helper sends. They depend on the incarnation and on the peers.
    fn update_goodbye(&mut self, host: &mut Host) {
        let protocol = self.engine.protocol();
        let now = (protocol.epoch(), protocol.peers().count());
        if now == host.goodbye_for {
            return;
        }
        let goodbye = protocol.last_words();
        if let Some(state) = self.gossip.last_words(now.0, &goodbye, protocol.peers()) {
            match self.cleanup.update(&state) {
                Ok(()) => host.goodbye_for = now,
                Err(error) => tracing::warn!(%error, "cannot update the cleanup helper; retrying"),
            }
        }
    }

    fn report(&mut self, host: &mut Host) {
        let now = clock::now();
        let in_force = self.engine.in_force().map(|generation| generation.digest());
        // Report a new generation at once, so that it gets to disk. A node that stops right afterwards starts again
        // with it.
        let due = in_force != host.reported
            || (host.report_pending && now >= host.report_at)
            || now.since(host.reported_at) >= REPORT_AT_LEAST_EVERY;
        if due {
            host.reported = in_force;
            host.report_pending = false;
            let vips = self.engine.in_force().map_or(0, |generation| generation.ranking.vips().len());
            host.report_at = now + REPORT_EVERY.max(REPORT_EVERY_VIP * u32::try_from(vips).unwrap_or_default());
            host.reported_at = now;
            let takeovers = host.takeovers.take_done(now, self.engine.protocol().me());
            if !takeovers.is_empty() {
                self.shared.send(Message::Took(takeovers));
            }
            self.shared.send(Message::Report(Box::new(self.engine.report(now))));
            // The reconcile loop is awake now.
            self.offer_audit(host, now);
        }
    }
}

/// Does a part of the event loop's work, and logs a warning if that blocked the loop.
fn timed<T>(action: &str, work: impl FnOnce() -> T) -> T {
    let began = clock::now();
    let result = work();
    let spent = clock::now().since(began);
    if spent > BLOCKED {
        tracing::warn!(
            action,
            millis = spent.as_millis(),
            "an action blocked the event loop; a short lease survives 25 to 40 ms"
        );
    }
    result
}

/// Name of an action in the log.
const fn name_of(action: &Action) -> &'static str {
    match action {
        Action::Persist(_) => "persist",
        Action::Send(_) | Action::Multicast(_) => "send",
        Action::Transmit(_) => "transmit",
        Action::Fetch(_) => "fetch",
        Action::Damped(_) => "damped",
        Action::Owners(_) => "owners",
        Action::Strains(_) => "strains",
        Action::Ticket(..) | Action::TicketSeen(_) => "ticket",
        Action::Left => "left",
        Action::Note(_) => "note",
    }
}

fn log(note: &Note) {
    match note {
        Note::View(view) => tracing::info!(view, "accepted a view"),
        Note::Lapsed { epoch } => {
            tracing::warn!(epoch, "the lease expired: this node stopped all VIPs that need a majority")
        }
        Note::Took { vip, from: Some(from) } => tracing::info!(%vip, %from, "took over a VIP"),
        Note::ServesAlone { vips, with } => {
            let with: Vec<&str> = with.iter().map(NodeName::as_str).collect();
            tracing::warn!(
                vips,
                ?with,
                "no quorum: this node serves the VIPs of `available` pools anyway; split brain is possible"
            );
        }
        Note::Won(commit) => tracing::info!(%commit, "won the tie: this node has a quorum without its peer"),
        Note::Yielded(peer) => tracing::warn!(
            %peer,
            "a peer runs the cluster with later voters, as after `rendezvip form`: this node serves no VIP until it joins them"
        ),
        Note::WinEnded => tracing::info!("this node no longer relies on the ticket"),
        Note::NoLongerAlone => tracing::info!("this node no longer serves VIPs without a majority"),
        Note::Took { vip, from: None } => tracing::info!(%vip, "took a VIP that had no owner"),
    }
}
