//! Starts the daemon: opens the state directory and the interfaces to the host, and connects the
//! threads.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

use super::Daemon;
use crate::api::server::Server;
use crate::api::service_manager;
use crate::disk::durable_writer::DurableWriter;
use crate::disk::keyfile::KeyFile;
use crate::disk::state::{LastGood, State, is_root_a_guest};
use crate::disk::state_writer::StateWriter;
use crate::event_loop::EventLoop;
use crate::event_loop::recorder::RecordingFile;
use crate::host::addresses::source_routes::SourceRoutes;
use crate::host::addresses::worker::AddressWorker;
use crate::host::connections::Connections;
use crate::host::connections::count::ConnectionWatch;
use crate::host::connections::forwarding_watch::{ForwardingWatch, Output};
use crate::host::fence::worker::FenceWorker;
use crate::host::fence::{Coverage, Fence};
use crate::host::lifecycle::between_runs;
use crate::host::lifecycle::cleanup::CleanupHelper;
use crate::host::netlink::Netlink;
use crate::host::netlink::monitor::Monitor;
use crate::journal::history_writer::HistoryWriter;
use crate::journal::incident_hook::IncidentHook;
use crate::kubernetes::link::Link;
use crate::programs::checks::Checks;
use crate::programs::hooks::Hooks;
use crate::reconcile_loop::{Ports, ReconcileLoop, RosterSetup, Setup};
use crate::segment::gossip::Gossip;
use crate::segment::next_hop;
use crate::shared::inlet::{Inlet, inlet};
use crate::shared::message::Message;
use crate::shared::state::SharedState;
use crate::source::git::{GitConfig, GitPort};
use crate::source::origin;
use crate::source::own_cluster::OwnCluster;
use crate::source::watch::Watch;
use crate::system::cannot_run::CannotRun;
use crate::system::clock::{self, WallClock};
use crate::system::error::{HostCode, HostError};
use crate::system::poller::Poller;
use crate::system::{priority, thread};
use rendezvip_engine::event::Event;
use rendezvip_engine::history::observer;
use rendezvip_engine::recording::{BUILD, EngineConfig};
use rendezvip_lease::{OnDisk, Startup};
use rendezvip_manifest::agent_file::{self, AgentFile};
use rendezvip_membership::protocol::next_epoch;
use rendezvip_membership::ticket::News;
use rendezvip_membership::timing::Timing;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_source::{Config, Source};
use rendezvip_status::history::{Journal, LogId};
use rendezvip_status::scribe::Scribe;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::version::Versions;

/// Starts all threads. The receiver gets a message once the host is prepared.
pub(super) fn start(
    file: &AgentFile,
    config_path: &Path,
    me: NodeName,
    versions: Versions,
    record: Option<&Path>,
    serve: impl FnOnce(SharedState) -> Result<Server, CannotRun>,
) -> Result<(Daemon, Receiver<()>), CannotRun> {
    let state = Arc::new(open_state(&file.state_dir)?);
    let recording_file = record.map(RecordingFile::create).transpose()?;
    let mut keys = KeyFile::new(&file.gossip.key_file);
    keys.follow(state.origin().and_then(|origin| origin.key_ring));
    let ring = keys.read()?;
    origin::claim(&state, &me, &ring, &file.source)?;
    let roster = RosterSetup::prepare(file, ring.clone(), &state)?;

    // This fails if another daemon uses the port, so it comes before any change of the host, whose
    // VIPs may be served.
    let (shared, inbox) = SharedState::new();
    let mut gossip =
        Gossip::open(roster.bind, me.clone(), ring, versions, shared.counters.clone())?;
    if file.gossip.follows_family {
        gossip.follow_family();
    }

    let mut kubernetes = start_kubernetes(file, &me, shared.clone())?;
    let offered = kubernetes.as_ref().map(Link::offered).unwrap_or_default();

    // After a crash the kernel may still answer for VIPs. That must end before this node sends its
    // first datagram.
    let Kernel { fence, no_fence, source_routes, netlink, connections, kept } =
        open_kernel(&offered)?;

    let boot = Boot::read(&state)?;
    *shared.journal() =
        Journal::restore(LogId { node: me.clone(), epoch: boot.epoch }, &state.history());

    let server = serve(shared.clone())?;
    let cleanup = CleanupHelper::spawn()?;
    let poller = Poller::new()?;
    let monitor = Monitor::open()?.ignoring(netlink.port());
    let wall_clock = WallClock::watch()?;
    let (inlet, outlet) = inlet()?;
    let wiring =
        Wiring { file, me: &me, boot: &boot, state: &state, shared: &shared, inlet: &inlet };
    let (hooks, hooks_ended) = wiring.start_hooks()?;
    wiring.queue_saved_state(&me)?;
    wiring.queue_host_facts(kubernetes.as_mut(), kept);
    let address_worker =
        AddressWorker::start(netlink, source_routes, connections, hooks, wiring.to_engine())
            .map_err(|error| no_thread(&error))?;
    let forwarding_watch = wiring.watch_forwarding()?;
    let connection_watch = wiring.watch_connections()?;
    let fence = {
        let inlet = inlet.clone();
        FenceWorker::start(fence, move || inlet.wake()).map_err(|error| no_thread(&error))?
    };
    let durable_writer = DurableWriter::start(state.clone(), wiring.to_engine())
        .map_err(|error| no_thread(&error))?;
    let reconcile_loop = wiring.reconcile_loop(config_path, keys, inbox, kubernetes, roster)?;

    let engine_config = wiring.engine_config();
    let recording = recording_file
        .map(|file| file.start(&engine_config, shared.counters.clone()))
        .transpose()?;
    let (recorder, recorded) = recording.unzip();
    let (prepared, is_prepared) = channel();
    let event_loop = EventLoop {
        engine: engine_config.build(),
        gossip,
        fence,
        no_fence,
        monitor,
        address_worker,
        connection_watch,
        forwarding_watch,
        cleanup,
        durable_writer,
        allow: file.allow.clone(),
        prepared: Some(prepared),
        shared: shared.clone(),
        inlet: inlet.clone(),
        outlet,
        clock: wall_clock,
        poller,
        recorder,
    };
    tracing::info!(node = %me, version = env!("CARGO_PKG_VERSION"), "started");
    tracing::debug!(epoch = boot.epoch, "first incarnation of this run");

    let reconcile_loop = thread::start("reconcile_loop", move || reconcile_loop.run())
        .map_err(|error| no_thread(&error))?;
    let (event_thread, event_loop_ended) = start_event_thread(event_loop, shared.clone())?;
    let daemon = Daemon {
        state,
        shared,
        inlet,
        server,
        event_thread,
        event_loop_ended,
        reconcile_loop,
        hooks_ended,
        recorded,
    };
    Ok((daemon, is_prepared))
}

/// The interfaces to the kernel.
struct Kernel {
    fence: Fence,
    /// The reason why the fence is absent.
    no_fence: Option<HostError>,
    source_routes: SourceRoutes,
    netlink: Netlink,
    connections: Option<Connections>,
    /// VIPs that the last daemon left for their connections, and for how long they may stay.
    kept: BTreeMap<Vip, Duration>,
}

/// Silences the host, and takes over what the last daemon left on it. `offered` are the addresses
/// of Services that this node still serves.
fn open_kernel(offered: &BTreeSet<Vip>) -> Result<Kernel, CannotRun> {
    let (fence, no_fence) = match Fence::open() {
        Err(error) if matches!(error.code, HostCode::NoNfTables | HostCode::NoFence) => {
            tracing::warn!(
                %error,
                "this node serves no VIP and only votes, because its kernel cannot silence a hung \
                 daemon; run `rendezvip doctor`"
            );
            (Fence::absent(), Some(error))
        }
        opened => (opened?, None),
    };
    if fence.coverage() == Coverage::OwnFrames {
        tracing::info!(
            "on this kernel, the fence cannot stop other programs from announcing VIPs; that \
             needs Linux 5.16"
        );
    }
    let mut source_routes = SourceRoutes::open()?;
    if let Err(error) = source_routes.remove_leftovers() {
        tracing::warn!(%error, "this host may send from a VIP that it does not have");
    }
    let mut netlink = Netlink::open()?;
    let kept = between_runs::take_over(&mut netlink)?;
    let connections = match Connections::open_for(kept.keys().copied().collect(), offered) {
        Ok(connections) => Some(connections),
        Err(error) => {
            tracing::warn!(%error, "open connections end when their VIP moves");
            None
        }
    };
    Ok(Kernel { fence, no_fence, source_routes, netlink, connections, kept })
}

/// Locks the state directory. The last daemon's cleanup helper may have the lock for a moment.
fn open_state(path: &Path) -> Result<State, Problem> {
    // git would run the hooks and follow the configuration that it finds there.
    if is_root_a_guest(path) {
        let message = format!(
            "{} belongs to another user, so the daemon does not use it as root; start the \
             service, or run the daemon as that user",
            path.display()
        );
        return Err(Problem::new(Code::StateUnusable, message));
    }
    let deadline = clock::now() + Duration::from_secs(1);
    loop {
        match State::open(path) {
            Err(problem) if problem.code == Code::StateLocked && clock::now() < deadline => {
                std::thread::sleep(Duration::from_millis(20));
            }
            result => return result,
        }
    }
}

/// Starts the Kubernetes process, if the node configuration asks for it.
fn start_kubernetes(
    file: &AgentFile,
    me: &NodeName,
    shared: SharedState,
) -> Result<Option<Link>, CannotRun> {
    let Some(settings) = file.kubernetes.clone() else { return Ok(None) };
    let deliver = move |update| shared.send(Message::Kubernetes(update));
    Link::start(me, settings, &file.state_dir, deliver).map(Some).map_err(|error| no_thread(&error))
}

/// The time of this start, and the state that the last daemon saved.
struct Boot {
    now: Instant,
    /// The wall clock at `now`, in milliseconds since 1970.
    wall_ms: u64,
    /// The epoch of the first incarnation of this run.
    epoch: u64,
    on_disk: OnDisk,
    last_alive: Option<WallTime>,
    last_good: Option<LastGood>,
}

impl Boot {
    fn read(state: &State) -> Result<Self, Problem> {
        let now = clock::now();
        let wall_ms = clock::realtime_ns(now) / 1_000_000;
        let on_disk = state.membership()?;
        let epoch = next_epoch(on_disk.epoch, wall_ms, getrandom::u32().unwrap_or_default());
        let last_alive = state.last_alive().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        let last_alive = last_alive
            .map(|at| WallTime::from_millis(u64::try_from(at.as_millis()).unwrap_or_default()));
        Ok(Self { now, wall_ms, epoch, on_disk, last_alive, last_good: state.last_good()? })
    }
}

/// Builds the parts of the daemon, and connects each to the queues of the two loops.
struct Wiring<'a> {
    file: &'a AgentFile,
    me: &'a NodeName,
    boot: &'a Boot,
    state: &'a Arc<State>,
    /// Has the queue of the reconcile loop.
    shared: &'a SharedState,
    /// The queue of the event loop.
    inlet: &'a Inlet,
}

impl Wiring<'_> {
    /// A function with which another thread sends events to the engine.
    fn to_engine(&self) -> impl Fn(Event) + Clone + use<> {
        let inlet = self.inlet.clone();
        move |event| inlet.put(event)
    }

    fn start_hooks(&self) -> Result<(Hooks, Receiver<()>), CannotRun> {
        let shared = self.shared.clone();
        let report = move |run| shared.send(Message::HookRan(run));
        Hooks::start(self.file.hooks.clone(), &self.file.state_dir, report)
            .map_err(|error| no_thread(&error))
    }

    /// Gives the engine the state that the last daemon saved.
    fn queue_saved_state(&self, me: &NodeName) -> Result<(), Problem> {
        let Self { boot, state, inlet, .. } = self;
        let damped = state.damped()?.into_iter().map(|(pool, until)| {
            let left = Duration::from_millis(until.saturating_sub(boot.wall_ms));
            (pool, boot.now + left)
        });
        inlet.put(Event::Damped(damped.collect()));
        let wall = WallTime::from_millis(boot.wall_ms);
        if observer::is_restart(me, &self.shared.journal(), wall, boot.now) {
            inlet.put(Event::Restarted);
        }
        inlet.put(Event::Owners(state.owners()?));
        inlet.put(Event::Strains(state.strains()));
        if let Some(serial) = state.ticket_seen() {
            inlet.put(Event::Ticket(Box::new(News::Seen(serial))));
        }
        Ok(())
    }

    /// Tells the engine about the host's checks, Services, kept VIPs and backup scripts.
    fn queue_host_facts(&self, kubernetes: Option<&mut Link>, kept: BTreeMap<Vip, Duration>) {
        let Self { file, boot, inlet, .. } = self;
        inlet.put(Event::DefinedChecks(file.checks.keys().cloned().collect()));
        let has_kubernetes = kubernetes.is_some();
        // The engine needs the offers before it decides about the kept VIPs.
        if let Some(offers) = kubernetes.and_then(Link::poll_offers) {
            inlet.put(offers);
        }
        if !kept.is_empty() {
            tracing::info!(
                vips = kept.len(),
                "open connections from before the restart stay open on this node"
            );
        }
        if !kept.is_empty() || has_kubernetes {
            let kept = kept.into_iter().map(|(vip, left)| (vip, boot.now + left));
            inlet.put(Event::Kept(kept.collect()));
        }
        if let Some(scripts) = service_manager::first_backup_scripts() {
            inlet.put(scripts);
        }
    }

    /// Gives the engine the saved findings about the forwarding, and starts the thread that renews
    /// them.
    fn watch_forwarding(&self) -> Result<ForwardingWatch, CannotRun> {
        let inlet = self.inlet.clone();
        let shared = self.shared.clone();
        let saved = self.state.forwarding();
        inlet.put(Event::Forwarding(Box::new(saved.clone())));
        let lacks_kube_proxy =
            self.file.kubernetes.as_ref().is_some_and(|it| !it.wait_for_kube_proxy);
        let deliver = move |output| match output {
            Output::Findings(findings) => {
                inlet.put(Event::Forwarding(Box::new(findings.clone())));
                shared.send(Message::Forwarding(findings));
            }
            Output::Message(message) => inlet.send_count(message),
        };
        ForwardingWatch::start(saved, lacks_kube_proxy, deliver).map_err(|error| no_thread(&error))
    }

    fn watch_connections(&self) -> Result<ConnectionWatch, CannotRun> {
        let shared = self.shared.clone();
        let in_force = move || shared.published()?.report.generation.clone();
        ConnectionWatch::start(in_force, self.to_engine()).map_err(|error| no_thread(&error))
    }

    fn start_checks(&self) -> Result<Checks, CannotRun> {
        let shared = self.shared.clone();
        let to_engine = self.to_engine();
        let checked = move |event, last_pass| {
            if let Event::Check { check, passes } = &event {
                shared.send(Message::Checked(check.clone(), *passes, last_pass));
            }
            to_engine(event);
        };
        Checks::start(self.file.checks.clone(), &self.file.allow, next_hop::ask, checked)
            .map_err(|error| no_thread(&error))
    }

    /// The reconcile loop with the threads that work for it. The loop itself does not run yet.
    fn reconcile_loop(
        &self,
        config_path: &Path,
        keys: KeyFile,
        inbox: Receiver<Message>,
        kubernetes: Option<Link>,
        roster: RosterSetup,
    ) -> Result<ReconcileLoop, CannotRun> {
        let Self { file, me, boot, state, shared, inlet } = *self;
        let last_good = boot.last_good.as_ref();
        let own_cluster = OwnCluster::new(me.clone(), last_good.map(|good| &good.desired));
        let mut git_config = GitConfig::new(file, me);
        git_config.own_cluster = own_cluster.clone();
        let writes_status = git_config.status.is_some();
        let git = if git_config.source.is_some() || writes_status {
            let shared = shared.clone();
            let deliver = move |outcome| shared.send(Message::Git(outcome));
            OnceLock::from(GitPort::new(git_config, deliver)?)
        } else {
            OnceLock::new()
        };
        let (config, watch) = match &file.source {
            agent_file::Source::Git(git) => (Config::git(git.poll), None),
            agent_file::Source::Directory(path) => {
                let shared = shared.clone();
                let deliver = move |seen| shared.send(Message::Directory(seen));
                (Config::directory(), Some(Watch::new(path, own_cluster, state.clone(), deliver)?))
            }
        };
        let checks = self.start_checks()?;
        let seed = boot.epoch ^ u64::from(std::process::id());
        let last_loaded = last_good.map(|good| (good.revision.clone(), &good.desired));
        Ok(ReconcileLoop::new(Setup {
            ports: Ports {
                me: me.clone(),
                git,
                state_writer: StateWriter::start(state.clone())
                    .map_err(|error| no_thread(&error))?,
                inlet: inlet.clone(),
                shared: shared.clone(),
            },
            source: Source::new(config, seed, last_loaded, boot.now)
                .with_previous(state.previous())
                .with_served(state.served(last_good.map(|good| good.revision.clone())))
                .checking_addresses(),
            scribe: Scribe::new(seed),
            watch,
            writes_status,
            keys,
            config_path: config_path.to_owned(),
            inbox,
            history: HistoryWriter::new(
                me,
                shared.clone(),
                inlet.clone(),
                IncidentHook::start(file.hooks.incident.clone())
                    .map_err(|error| no_thread(&error))?,
                boot.last_alive,
            ),
            checks,
            kubernetes,
            roster,
            lifelines: state.lifelines(),
        }))
    }

    fn engine_config(&self) -> EngineConfig {
        EngineConfig {
            build: BUILD.to_owned(),
            wall_ms: self.boot.wall_ms,
            incarnation: Startup {
                me: self.me.clone(),
                epoch: self.boot.epoch,
                on_disk: self.boot.on_disk.clone(),
                at: clock::now(),
                without: Vec::new(),
            },
            timing: Timing::default(),
            rates: (self.file.announce.rate, self.file.announce.refresh),
        }
    }
}

/// Runs the event loop at real-time priority. The receiver gets a message when the loop has ended.
fn start_event_thread(
    event_loop: EventLoop,
    shared: SharedState,
) -> Result<(JoinHandle<EventLoop>, Receiver<()>), CannotRun> {
    let (ended, event_loop_ended) = channel();
    let ended = Ended(ended, shared);
    let event_thread = std::thread::Builder::new()
        .name("event_loop".to_owned())
        .spawn(move || {
            if let Err(error) = priority::raise() {
                tracing::warn!(
                    %error,
                    "the daemon has no real-time priority, so a busy host may cause a needless \
                     failover; `rendezvip doctor` names the remedy"
                );
            }
            let _ended = ended;
            event_loop.run()
        })
        .map_err(|error| no_thread(&error))?;
    Ok((event_thread, event_loop_ended))
}

/// Tells the main thread that the event loop has ended, also by a panic.
struct Ended(Sender<()>, SharedState);

impl Drop for Ended {
    fn drop(&mut self) {
        let _ = self.0.send(());
        self.1.wake_main_thread();
    }
}

fn no_thread(error: &std::io::Error) -> CannotRun {
    CannotRun::Host(HostError::new(HostCode::Refused, "start", "a thread", error.raw_os_error()))
}
