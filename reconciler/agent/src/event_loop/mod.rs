//! The event loop is the one thread that steps the engine and performs its actions. It turns
//! datagrams, frames, kernel notifications, deadlines and messages of other threads into events.
//!
//! It never waits for git, disks, addresses or operators. `host::address_worker` and
//! `reconcile_loop` do the slow work.

mod audit;
mod bare_cards;
mod fence;
mod follow;
mod forwarding;
mod frames;
mod greetings;
mod host;
mod note_log;
pub(crate) mod recorder;
mod report_schedule;
mod routers;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

use nix::sys::epoll::EpollFlags;

use crate::disk::durable_writer::DurableWriter;
use crate::host::addresses::lifelines::Lifelines;
use crate::host::addresses::worker::{AddressWorker, Task};
use crate::host::connections::count::ConnectionWatch;
use crate::host::connections::forwarding_watch::ForwardingWatch;
use crate::host::fence::worker::FenceWorker;
use crate::host::fence::{FenceWatch, Protection};
use crate::host::lifecycle::cleanup::CleanupHelper;
use crate::host::netlink::device::Device;
use crate::host::netlink::monitor::Monitor;
use crate::host::surroundings::lost_links::LostLinks;
use crate::journal::status_log::LOGGED_TAKEOVERS;
use crate::segment::counters::Counters;
use crate::segment::gossip::{Gossip, Received};
use crate::segment::greetings::Greeter;
use crate::segment::mailbox::Mailbox;
use crate::segment::outbox::Outbox;
use crate::segment::packet::PacketSocket;
use crate::shared::inlet::{Handed, Inlet};
use crate::shared::message::Message;
use crate::shared::state::SharedState;
use crate::system::clock::{self, WallClock};
use crate::system::error::HostError;
use crate::system::poller::{Poller, Ready};
use crate::system::processor_watch::ProcessorWatch;
use recorder::Recorder;
use rendezvip_engine::Engine;
use rendezvip_engine::action::{Action, LogEntry};
use rendezvip_engine::backlog::Backlog;
use rendezvip_engine::event::{Event, Heard, Limits, LocalInterface};
use rendezvip_engine::extensions::is_for_agent;
use rendezvip_engine::history::takeover_clock::TakeoverClock;
use rendezvip_engine::host::{ForwardingTables, HostState};
use rendezvip_manifest::agent_file::Allow;
use rendezvip_membership::heartbeat::Flags;
use rendezvip_membership::protocol::Outgoing;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use report_schedule::ReportSchedule;

/// Threshold for logging work that blocks the event loop. The shortest leases survive a stall of 25
/// to 40 ms.
const BLOCKED: Duration = Duration::from_millis(20);
/// Minimum time between two attempts to resolve a peer. A neighbour on the segment answers sooner.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum delay of frames that need no reply from this node. Otherwise each request on the segment
/// would wake the event loop, and a busy segment has hundreds a second.
const MAX_FRAME_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of datagrams or frames read from one socket before the others have their turn.
const BATCH: usize = 128;
/// A round that begins within this time after its deadline was not held up.
const ON_TIME: Duration = Duration::from_millis(1);
/// A wake-up that is later than this counts as late in the metrics.
const LATE_WAKE_UP: Duration = Duration::from_millis(5);
/// Maximum number of batches of frames read before a due deadline. A socket's buffer holds fewer.
const BATCHES_BEFORE_TICK: usize = 16;
/// Maximum time spent on events from other threads in one round, so that heartbeats do not wait for
/// all of them.
const INLET_TIME: Duration = Duration::from_millis(5);
/// Delay between two attempts to start a cleanup helper.
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Everything that the event loop works with.
pub(crate) struct EventLoop {
    pub(super) engine: Engine,
    pub(super) gossip: Gossip,
    pub(super) fence: FenceWorker,
    /// Why this node has no fence. It serves no VIP then.
    pub(super) no_fence: Option<HostError>,
    pub(super) monitor: Monitor,
    pub(super) address_worker: AddressWorker,
    pub(super) connection_watch: ConnectionWatch,
    pub(super) forwarding_watch: ForwardingWatch,
    pub(super) cleanup: CleanupHelper,
    pub(super) durable_writer: DurableWriter,
    pub(super) allow: Allow,
    pub(super) shared: SharedState,
    pub(super) inlet: Inlet,
    pub(super) outlet: Receiver<Handed>,
    /// Receives a signal once the VIPs with `attach: loopback` of the first generation are on `lo`.
    pub(super) prepared: Option<Sender<()>>,
    pub(super) clock: WallClock,
    pub(super) poller: Poller,
    pub(super) recorder: Option<Recorder>,
}

/// Whether a change of the addresses also updates the tables of open connections.
#[derive(Clone, Copy)]
enum ConnectionTables {
    Keep,
    /// The connections at other nodes, or the paths to these nodes, may have changed.
    Update,
}

/// The packet socket of an interface, and the frames that wait for it.
struct Link {
    index: u32,
    socket: PacketSocket,
    outbox: Outbox,
    /// Another program told the kernel to answer no ARP request here.
    ignores_arp: bool,
}

/// The facts that the cleanup helper's goodbyes depend on.
#[derive(Clone, Copy, PartialEq, Eq)]
struct GoodbyeVersion {
    epoch: u64,
    peers: usize,
}

/// The ARP requests for peers that the event loop repeats just after a link came up.
#[derive(Default)]
struct ResolveRetries {
    /// The end of the period in which requests are repeated.
    until: Instant,
    last_attempt: BTreeMap<NodeName, Instant>,
}

/// The earliest times at which periodic tasks run again.
#[derive(Default)]
struct Timers {
    /// Offers the wanted state to the threads that audit the host.
    audit: Instant,
    /// Looks for connections that need a lost link.
    lost_links: Instant,
    /// Checks the default gateways and the kernel's settings.
    poll_host: Instant,
    /// Tries again to start a cleanup helper.
    cleanup_helper: Instant,
}

/// The event loop's knowledge of the host, kept between rounds.
#[derive(Default)]
struct Host {
    links: BTreeMap<InterfaceName, Link>,
    interfaces: BTreeMap<InterfaceName, LocalInterface>,
    /// Addresses of this host that the agent did not add.
    foreign: BTreeSet<Vip>,
    /// When the keepalived on this host started, if one runs.
    keepalived_since: Option<std::time::SystemTime>,
    /// Interfaces that a loaded generation named as uplinks.
    uplinks: BTreeSet<InterfaceName>,
    bare_cards: bare_cards::BareCards,
    /// Link-local VIPs of loaded generations, with the interfaces that may carry them.
    link_local: BTreeMap<Vip, Vec<InterfaceName>>,
    /// The host as the engine wants it.
    state: HostState,
    /// When the kernel refused a change of the fence. The node answers for no VIP until it is
    /// repaired.
    fence_broken_since: Option<Instant>,
    /// More frames wait in a socket than one round reads.
    has_more_frames: bool,
    frames_read_at: Instant,
    /// Another event came after the engine's deadline and moved it. Only a tick tells the engine
    /// that a reply is missing.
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
    timers: Timers,
    lost_links: LostLinks,
    /// Reports changes of the fence by other programs. Only kernels without owned tables need it.
    fence_watch: Option<FenceWatch>,
    limits: Limits,
    /// The default gateways, by interface.
    routers: BTreeMap<InterfaceName, BTreeSet<std::net::IpAddr>>,
    lifelines: Lifelines,
    /// The last report about this host's settings.
    notes: Vec<Note>,
    /// The goodbyes that the cleanup helper has. `None` if it needs new ones.
    goodbye: Option<GoodbyeVersion>,
    resolve_retries: ResolveRetries,
    reports: ReportSchedule,
    /// Whether the engine has left the cluster, which ends the event loop.
    has_left: bool,
    /// Messages of the history that wait for a heartbeat.
    mailbox: Mailbox,
    forwarding: forwarding::Forwarding,
    /// Measures the outage of each VIP that this node takes over.
    takeovers: TakeoverClock,
    processor_watch: ProcessorWatch,
}

impl EventLoop {
    /// Runs until the engine has left the cluster. Afterwards the node holds no VIP.
    pub(crate) fn run(mut self) -> Self {
        // The kernel may still have VIPs that an earlier daemon kept for their connections.
        // Starting from the engine's state makes sure that a later change removes them.
        let mut host = Host { state: self.engine.host(), ..Host::default() };
        let fence = self.fence.lock();
        if fence.keeping() == Protection::Ordinary {
            host.fence_watch = fence.watch().ok();
        }
        drop(fence);
        if let Err(error) = host.processor_watch.start() {
            tracing::warn!(
                %error,
                "cannot watch for blocked CPUs; long system calls of other programs may cause a \
                 needless failover"
            );
        }
        self.refresh_host(&mut host);
        while !host.has_left {
            let ready = self.wait(&mut host);
            self.round(&mut host, &ready);
        }
        self
    }

    /// The latest time at which the next round must begin.
    fn next_wake_up(&self, host: &Host, now: Instant) -> Instant {
        let mut until = if host.owes_tick { now } else { self.engine.next_deadline() };
        if let Some(deadline) = host.reports.next_deadline() {
            until = until.min(deadline);
        }
        if host.may_have_cut_connections(now) {
            until = until.min(host.timers.lost_links);
        }
        for link in host.links.values() {
            if let Some(deadline) = link.outbox.next_deadline() {
                until = until.min(deadline);
            }
        }
        until.min(now + report_schedule::MAX_INTERVAL)
    }

    /// Sleeps until a descriptor is ready or a deadline is due.
    fn wait(&mut self, host: &mut Host) -> Ready {
        let now = clock::now();
        let until = self.next_wake_up(host, now);
        let poller = &mut self.poller;
        poller.watch_if(true, &self.inlet);
        poller.watch_if(true, &self.clock);
        poller.watch_if(!self.monitor.reads_again(), &self.monitor);
        // The descriptor of a dead helper stays readable. Polling it before the next attempt would
        // make this loop spin.
        poller.watch_if(now >= host.timers.cleanup_helper, &self.cleanup);
        for socket in self.gossip.sockets() {
            poller.watch_if(true, &socket);
        }
        if let Some(watch) = &host.fence_watch {
            poller.watch_if(true, watch);
        }
        let frames_may_wait = self.engine.frames_may_wait()
            && !host.has_more_frames
            && until <= now + MAX_FRAME_DELAY;
        for link in host.links.values() {
            let mut wanted = EpollFlags::empty();
            wanted.set(EpollFlags::EPOLLIN, !frames_may_wait || link.ignores_arp);
            wanted.set(EpollFlags::EPOLLOUT, link.outbox.wants_room());
            poller.watch(&link.socket, wanted);
        }
        let ready = host.processor_watch.during(until.max(now), || poller.wait(now, until));
        let late = clock::now().since(until);
        if until > now && late > LATE_WAKE_UP {
            Counters::count(&self.shared.counters.late);
            self.shared
                .counters
                .latest
                .fetch_max(rendezvip_types::time::micros(late), Ordering::Relaxed);
        }
        ready
    }

    /// Handles everything that is ready or due. The fence and heartbeats come first, because the
    /// lease depends on them.
    fn round(&mut self, host: &mut Host, ready: &Ready) {
        Counters::count(&self.shared.counters.rounds);
        self.maintain_fence(host, ready);
        self.receive_datagrams(host, ready);
        self.tick(host);
        if self.receive_messages(host, ready).is_break() {
            return;
        }
        self.receive_notifications(host, ready);
        let has_frames = host.links.values().any(|link| ready.has(&link.socket));
        if has_frames || clock::now() >= host.frames_read_at + MAX_FRAME_DELAY {
            self.receive_frames(host, clock::now());
        }
        self.resume_sending(host);
        if let Some(watch) = &mut host.fence_watch
            && ready.has(watch)
            && watch.touched()
        {
            self.fence.rebuild();
            self.address_worker.give(Task::RewriteConnectionTables);
        }
        if ready.has(&self.cleanup) && self.cleanup.is_gone() {
            self.restart_cleanup_helper(host);
        }
        if clock::now() >= host.timers.poll_host {
            self.poll_host(host);
            self.forget_former_nodes(host);
        }
        self.end_cut_connections(host);
        self.report_gossip_problems(host);
        self.update_goodbye(host);
        self.report(host);
    }

    /// Handles the messages of other threads for up to [`INLET_TIME`]. Breaks if the engine has
    /// left the cluster.
    fn receive_messages(&mut self, host: &mut Host, ready: &Ready) -> ControlFlow<()> {
        if ready.has(&self.inlet) {
            self.inlet.clear_wake();
        }
        let end = clock::now() + INLET_TIME;
        while let Ok(message) = self.outlet.try_recv() {
            match message {
                Handed::Event(event) => {
                    self.handle_event(host, event);
                    if host.has_left {
                        return ControlFlow::Break(());
                    }
                    if clock::now() >= end {
                        self.inlet.wake();
                        break;
                    }
                }
                Handed::Mail(mails) => {
                    for mail in mails {
                        host.mailbox.put(mail, self.engine.protocol().peer_names());
                    }
                }
                Handed::Count(message) => self.send_count(host, message),
                Handed::CheckForwarding { forget, source } => {
                    self.check_forwarding(host, forget, source)
                }
                Handed::ReportWanted => host.reports.request(),
                Handed::Repair(repair) => self.repair(repair),
                Handed::Lifelines(lifelines) => {
                    host.lifelines = lifelines;
                    self.set_limits(host, None);
                    if !host.state.senders.networks.is_empty() || !host.state.uplinks.is_empty() {
                        self.change_addresses(host, Vec::new(), ConnectionTables::Keep);
                    }
                }
                Handed::Keys(ring) => {
                    self.gossip.change_keys(ring);
                    // The cleanup helper's goodbyes must be sealed with the new key, too.
                    host.goodbye = None;
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Passes an event of another thread to the engine.
    fn handle_event(&mut self, host: &mut Host, event: Event) {
        match &event {
            Event::Loaded(generation) => {
                self.prepare_for_generation(host, generation);
                self.gossip.learn(&generation.desired);
                // `report_host` tries again, and reports a failure.
                self.gossip.listen_for(&generation.desired);
                // A peer's address may have changed, so the cleanup helper needs new goodbyes.
                host.goodbye = None;
                self.join_group();
                self.step(host, event);
                self.greet_after_change(host);
                self.update_forwarding_scope(host);
                self.choose_cluster_name();
                self.find_own_address(host);
                // Without these notes, the status blames the network for a wrong `gossip.bind`.
                self.report_host(host);
                // The first generation has put its VIPs on `lo`.
                if let Some(prepared) = self.prepared.take() {
                    self.address_worker.give(Task::Finish(prepared));
                }
            }
            Event::Seeds(seeds) => {
                self.gossip.learn_seeds(seeds);
                self.step(host, event);
            }
            Event::Accepts(_) | Event::Attached(_) => {
                // The last owner has answered the requests that still wait here. A second reply
                // would look like a split brain.
                self.read_earlier_frames(host, clock::now());
                self.step(host, event);
            }
            _ => self.step(host, event),
        }
    }

    /// Tells the engine of an undeclared host at which address the nodes reach it.
    fn find_own_address(&mut self, host: &mut Host) {
        if let Some(newest) = self.engine.newest()
            && let Some(address) = self.gossip.own_address_anew(&newest.desired)
        {
            self.step(host, Event::OwnAddress(address));
        }
    }

    /// Drops the peers' former addresses once the newest generation is in force.
    fn end_change_of_addresses(&mut self) {
        if let (Some(in_force), Some(newest)) = (self.engine.in_force(), self.engine.newest())
            && in_force.desired.nodes == newest.desired.nodes
        {
            self.gossip.forget_former_addresses();
        }
    }

    /// Handles the kernel's notifications about interfaces and addresses.
    fn receive_notifications(&mut self, host: &mut Host, ready: &Ready) {
        if !self.monitor.reads_again() && !ready.has(&self.monitor) {
            return;
        }
        let mut changes = Vec::new();
        if let Err(error) = self.monitor.read(&mut changes) {
            tracing::error!(%error, "cannot read the kernel's notices about addresses and interfaces; retrying");
        }
        if !changes.is_empty() {
            self.host_changed(host, &changes);
            self.update_forwarding_scope(host);
            self.greet_after_change(host);
        }
    }

    fn restart_cleanup_helper(&mut self, host: &mut Host) {
        match CleanupHelper::spawn() {
            Ok(cleanup) => {
                tracing::warn!("the cleanup helper died; started another");
                self.poller.forget(&self.cleanup);
                self.cleanup = cleanup;
                host.goodbye = None;
            }
            Err(error) => {
                tracing::error!(
                    %error,
                    "cannot restart the cleanup helper, so a crash of the daemon would leave VIPs \
                     on this host; retrying in 1s"
                );
                host.timers.cleanup_helper = clock::now() + CLEANUP_RETRY_DELAY;
            }
        }
    }

    /// Looks for changes of the host about which the event loop gets no notification.
    fn poll_host(&mut self, host: &mut Host) {
        self.set_limits(host, None);
        self.watch_settings(host);
        self.find_own_address(host);
        self.end_change_of_addresses();
        // A former seat would read all heartbeats of the cluster for ever.
        let has_left = self.engine.is_removed() && self.engine.protocol().lease().is_none();
        if has_left && self.gossip.has_needless_group() {
            self.with_new_sockets(Gossip::leave_group);
        }
        host.repeat_greetings();
        // Another program may have removed routes to peers, and a peer may have another network
        // card.
        let ForwardingTables { holders, owners, spread, .. } = &*host.state.connections;
        let forwards_packets = !holders.is_empty() || !owners.is_empty() || !spread.is_empty();
        // A node that only serves a pool with `spread` forwards nothing. But its rules against
        // loops depend on the pool and the routes.
        let had_unattached_spread = host.has_unattached_spread;
        host.has_unattached_spread = sharing::has_unattached_spread(&self.engine);
        if forwards_packets || had_unattached_spread || host.has_unattached_spread {
            self.change_addresses(host, Vec::new(), ConnectionTables::Update);
        }
    }

    fn forget_former_nodes(&mut self, host: &mut Host) {
        let is_peer =
            |name: &NodeName| self.engine.protocol().peer_names().any(|peer| peer == name);
        self.gossip.forget_former_nodes(is_peer);
        host.mailbox.retain(is_peer);
        host.resolve_retries.last_attempt.retain(|name, _| is_peer(name));
    }

    /// Tells the reconcile loop if the problems that datagrams reveal about their senders have
    /// changed.
    fn report_gossip_problems(&mut self, host: &mut Host) {
        if let Some(skewed) = self.gossip.skewed_anew() {
            self.shared.send(Message::Skewed(skewed));
            host.reports.request();
        }
        if let Some(shared) = self.gossip.shared_names_anew() {
            self.shared.send(Message::SharedNames(shared));
            host.reports.request();
        }
    }

    /// Passes waiting datagrams to the engine. With three nodes there is one or none, and the next
    /// wait tells whether there are more. All are read before a deadline counts as passed, because
    /// the silence of a peer must not be this node's own delay.
    fn receive_datagrams(&mut self, host: &mut Host, ready: &Ready) {
        let is_ready = self.gossip.sockets().any(|socket| ready.has(&socket));
        let may_have_several = self.engine.protocol().peer_names().nth(2).is_some();
        let margin = if is_ready { Duration::ZERO } else { ON_TIME };
        let mut backlog = Backlog::new(&self.engine);
        for read in 0..BATCH {
            let is_late = host.owes_tick || clock::now() >= self.engine.next_deadline() + margin;
            let expects_datagram = is_ready && (read == 0 || may_have_several);
            if !is_late && !expects_datagram {
                break;
            }
            match self.gossip.receive() {
                Received::Authentic(event) => {
                    backlog.push(event).for_each(|it| self.step(host, it))
                }
                Received::Refused => {}
                Received::Nothing => break,
            }
        }
        if let Some(event) = backlog.take() {
            self.step(host, event);
        }
    }

    /// Reports a passed deadline to the engine, after reading the frames that arrived before it. A
    /// reply that waits in a socket must not count as missing, however long this thread was
    /// blocked.
    fn tick(&mut self, host: &mut Host) {
        if self.engine.may_start_vips() {
            self.look_for_keepalived(host);
        }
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
        if matches!(event, Event::Tick) {
            host.owes_tick = false;
        } else if !host.owes_tick {
            host.owes_tick = now >= self.engine.next_deadline();
        }
        host.takeovers.step(now, self.engine.protocol().lapse_delay());
        let mut may_change_peer = false;
        for Heard { from, epoch, heartbeat, .. } in event.heartbeats() {
            may_change_peer |= heartbeat.has_record() || heartbeat.flags.contains(Flags::GOODBYE);
            self.receive_counts(from, heartbeat);
            host.takeovers.heard(now, from, *epoch, heartbeat);
            for bytes in heartbeat.gossip.iter().filter(|bytes| is_for_agent(bytes)) {
                self.shared.send(Message::Mail(from.clone(), bytes.clone()));
            }
        }
        let changes_status = match &event {
            Event::Heartbeat(_) | Event::Backlog(_) => {
                event.heartbeats().iter().any(|heard| heard.heartbeat.has_record())
            }
            Event::Tick
            | Event::Frame { .. }
            | Event::Gossip { .. }
            | Event::Load(_)
            | Event::HeartbeatWanted(_) => false,
            _ => true,
        };
        let step = match &mut self.recorder {
            Some(recorder) => recorder.step(&mut self.engine, now, event),
            None => self.engine.step(now, event),
        };
        if changes_status {
            host.reports.request();
        }
        self.carry_out(host, step);
        if may_change_peer {
            self.update_counted_peers(host);
        }
    }

    fn perform_all(&mut self, host: &mut Host, actions: Vec<Action>) {
        let mut takeovers = 0;
        for action in actions {
            if let Action::Note(LogEntry::Took { .. }) = &action {
                takeovers += 1;
                if takeovers > LOGGED_TAKEOVERS {
                    host.reports.request();
                    continue;
                }
            }
            timed(name_of(&action), || self.perform(host, action));
        }
        if takeovers > LOGGED_TAKEOVERS {
            tracing::info!(vips = takeovers - LOGGED_TAKEOVERS, "took over more VIPs");
        }
    }

    fn perform(&mut self, host: &mut Host, action: Action) {
        match action {
            Action::Send(mut datagram) => {
                self.resolve(host, &datagram);
                host.mailbox.fill(&datagram.to, &mut datagram.heartbeat);
                host.forwarding.fill(&mut datagram.heartbeat, |peer| *peer == datagram.to);
                self.gossip.send(&datagram);
            }
            Action::Multicast(mut datagram) => {
                let now = clock::now();
                let protocol = self.engine.protocol();
                host.mailbox.fill_for_all(&mut datagram.heartbeat, |peer| {
                    protocol.receives_multicast(now, peer)
                });
                host.forwarding
                    .fill(&mut datagram.heartbeat, |peer| protocol.receives_multicast(now, peer));
                self.gossip.multicast(&datagram, self.engine.protocol().peer_names());
            }
            Action::Gossip(datagram) => self.gossip.send_gossip(&datagram),
            Action::Transmit(frames) => self.transmit(host, frames),
            Action::Beacons(frames) => host.send_beacons(&frames),
            Action::Persist(on_disk) => self.durable_writer.write(on_disk),
            Action::Damped(damped) => {
                let until_wall_ms = damped
                    .into_iter()
                    .map(|(pool, until)| (pool, clock::realtime_ns(until) / 1_000_000));
                self.shared.send(Message::Damped(until_wall_ms.collect()));
            }
            Action::Strains(strains) => self.shared.send(Message::Strains(strains)),
            Action::Owners(owners) => self.shared.send(Message::Owners(owners)),
            Action::Ticket(cluster, request) => self.shared.send(Message::Ticket(cluster, request)),
            Action::TicketSeen(serial) => self.shared.send(Message::TicketSeen(serial)),
            Action::Fetch(_) => self.shared.send(Message::PeerIsAhead),
            Action::Left => host.has_left = true,
            Action::Note(note) => {
                host.reports.request();
                if let LogEntry::View(_) = &note
                    && let Some((view, owners)) = self.engine.owners()
                {
                    host.takeovers.view_changed(clock::now(), view, owners);
                }
                note_log::log(&note, &self.engine);
            }
        }
    }

    /// Chooses the cluster name that datagrams carry, which a commit may change. A member uses the
    /// name in force, because its peers may not have loaded the commit.
    fn choose_cluster_name(&mut self) {
        let has_lease = self.engine.protocol().lease().is_some();
        let generation = match self.engine.in_force() {
            Some(in_force) if has_lease => Some(in_force),
            _ => self.engine.newest(),
        };
        let Some(generation) = generation else { return };
        if self.gossip.use_name(&generation.desired.cluster.name, !has_lease) {
            self.join_group();
        }
    }

    /// Hands the wanted state to the address worker. `gone` lists the VIPs that another program
    /// removed.
    fn change_addresses(&self, host: &Host, gone: Vec<Vip>, tables: ConnectionTables) {
        let sharing = match tables {
            ConnectionTables::Keep => None,
            ConnectionTables::Update => {
                self.connection_watch.watch(host.state.connections.kept.iter().copied().collect());
                Some(Box::new(sharing::collect(&self.engine, self.monitor.snapshot(), host)))
            }
        };
        let senders = host.lifelines.exempt(&host.state.senders);
        let uplinks = host.lifelines.safe_routes(&host.state.uplinks);
        let state = HostState { senders, uplinks, ..host.state.clone() };
        self.address_worker.give(Task::Follow { state, gone, sharing });
    }

    /// Makes the kernel repeat its ARP request for a peer just after a link came up. The first
    /// request may have been lost, and until the peer answers no heartbeat reaches it.
    fn resolve(&mut self, host: &mut Host, datagram: &Outgoing) {
        let now = clock::now();
        let has_just_tried = host
            .resolve_retries
            .last_attempt
            .get(&datagram.to)
            .is_some_and(|at| now < *at + RESOLVE_INTERVAL);
        if now >= host.resolve_retries.until
            || has_just_tried
            || !datagram.heartbeat.flags.contains(Flags::ANSWER_ME)
        {
            return;
        }
        if let Some(neighbour) = self.gossip.place_of(&datagram.to).map(|address| address.ip())
            && let Some(interface) = self.monitor.snapshot().interface_towards(neighbour)
        {
            host.resolve_retries.last_attempt.insert(datagram.to.clone(), now);
            self.address_worker.give(Task::ResolveAgain { interface, neighbour });
        }
    }

    /// Updates the goodbyes that the cleanup helper sends. They depend on the incarnation and on
    /// the peers.
    fn update_goodbye(&mut self, host: &mut Host) {
        let protocol = self.engine.protocol();
        let version =
            GoodbyeVersion { epoch: protocol.epoch(), peers: protocol.peer_names().count() };
        if host.goodbye == Some(version) {
            return;
        }
        let goodbye = protocol.last_words();
        if let Some(state) = self.gossip.last_words(version.epoch, &goodbye, protocol.peer_names())
        {
            match self.cleanup.update(&state) {
                Ok(()) => host.goodbye = Some(version),
                Err(error) => tracing::warn!(%error, "cannot update the cleanup helper; retrying"),
            }
        }
    }

    /// Sends the engine's state to the reconcile loop, if a report is due.
    fn report(&mut self, host: &mut Host) {
        let now = clock::now();
        let in_force = self.engine.in_force().map(|generation| generation.digest());
        // The report of a VIP's start can precede its announcement. The next routine report would
        // be too late for the incident hook and for the commit about that move.
        if host.takeovers.has_done() {
            host.reports.request();
        }
        if !host.reports.is_due(now, in_force) {
            return;
        }
        let vips = self.engine.in_force().map_or(0, |generation| generation.ranking.vips().len());
        host.reports.mark_sent(now, in_force, vips);
        let takeovers = host.takeovers.take_done(now, self.engine.protocol().me());
        if !takeovers.is_empty() {
            self.shared.send(Message::Took(takeovers));
        }
        self.shared.send(Message::Report(Box::new(self.engine.report(now))));
        self.offer_audit(host, now);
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
            "the daemon stalled, which can cause a needless failover; if this recurs, run \
             `rendezvip doctor`"
        );
    }
    result
}

/// Name of an action in the log.
const fn name_of(action: &Action) -> &'static str {
    match action {
        Action::Persist(_) => "persist",
        Action::Send(_) | Action::Multicast(_) | Action::Gossip(_) => "send",
        Action::Transmit(_) | Action::Beacons(_) => "transmit",
        Action::Fetch(_) => "fetch",
        Action::Damped(_) => "damped",
        Action::Owners(_) => "owners",
        Action::Strains(_) => "strains",
        Action::Ticket(..) | Action::TicketSeen(_) => "ticket",
        Action::Left => "left",
        Action::Note(_) => "note",
    }
}
