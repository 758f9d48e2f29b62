//! The daemon from start to stop: opens the interfaces to the host, starts the threads, and ends
//! them in order.
//!
//! In: the node configuration. Out: an error with a code if the node cannot start; otherwise it
//! runs until a signal stops it.
//! Not here: the work of the threads (`event_loop`, `addresses::worker`, `reconcile_loop`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

use crate::api::server::{End, Server};
use crate::api::service_manager::{self, ServiceManager};
use crate::disk::durable_writer::DurableWriter;
use crate::disk::keyfile::KeyFile;
use crate::disk::state::{State, is_root_a_guest};
use crate::disk::state_writer::StateWriter;
use crate::event_loop::EventLoop;
use crate::event_loop::recorder::{Finished, RecordingFile};
use crate::host::addresses::source_routes::SourceRoutes;
use crate::host::addresses::worker::AddressWorker;
use crate::host::connections;
use crate::host::connections::Connections;
use crate::host::connections::count::ConnectionWatch;
use crate::host::connections::forwarding_watch::{ForwardingWatch, Output};
use crate::host::fence::worker::FenceWorker;
use crate::host::fence::{Coverage, Fence};
use crate::host::lifecycle::between_runs;
use crate::host::lifecycle::cleanup::CleanupHelper;
use crate::host::lifecycle::last_connections::restore_saved_settings;
use crate::host::netlink::monitor::Monitor;
use crate::host::netlink::{Netlink, silence_loopback};
use crate::host_name::{HostNameWatch, node_name};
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
use rendezvip_engine::recording::{BUILD, EngineConfig};
use rendezvip_manifest::agent_file::{self, AgentFile};
use rendezvip_membership::protocol::{Startup, next_epoch};
use rendezvip_membership::ticket::News;
use rendezvip_membership::timing::Timing;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_source::{Config, Source};
use rendezvip_status::history::{Journal, LogId};
use rendezvip_status::scribe::Scribe;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::version::Versions;

/// Maximum time to wait for the last hooks.
const HOOKS_AT_STOP: Duration = Duration::from_secs(5);
/// Maximum time to wait until other nodes have taken over all VIPs.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(1500);

/// Runs the daemon until a signal stops it. `versions` are the protocol versions to use, `record`
/// is a file for a recording, and `serve` starts the server for clients.
pub fn run(
    file: &AgentFile,
    config_path: &Path,
    versions: Versions,
    record: Option<&Path>,
    serve: impl FnOnce(SharedState) -> Result<Server, CannotRun>,
) -> Result<End, CannotRun> {
    priority::lock_memory();
    let me = node_name(file)?;
    let host_name = HostNameWatch::new(file, &me);
    let (daemon, is_prepared) = start(file, config_path, me, versions, record, serve)?;
    let end = daemon.wait(host_name, is_prepared);
    daemon.stop();
    Ok(end)
}

/// A daemon whose threads run.
struct Daemon {
    state: Arc<State>,
    shared: SharedState,
    inlet: Inlet,
    server: Server,
    event_thread: JoinHandle<EventLoop>,
    event_loop_ended: Receiver<()>,
    reconcile_loop: JoinHandle<()>,
    hooks_ended: Receiver<()>,
    recorded: Option<Finished>,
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

/// Gives the engine the saved findings about the forwarding, and starts the thread that renews
/// them.
fn watch_forwarding(
    file: &AgentFile,
    state: &State,
    inlet: Inlet,
    shared: SharedState,
) -> Result<ForwardingWatch, CannotRun> {
    let saved = state.forwarding();
    inlet.put(Event::Forwarding(Box::new(saved.clone())));
    let lacks_kube_proxy = file.kubernetes.as_ref().is_some_and(|it| !it.wait_for_kube_proxy);
    let deliver = move |output| match output {
        Output::Findings(findings) => {
            inlet.put(Event::Forwarding(Box::new(findings.clone())));
            shared.send(Message::Forwarding(findings));
        }
        Output::Message(message) => inlet.send_count(message),
    };
    ForwardingWatch::start(saved, lacks_kube_proxy, deliver).map_err(|error| no_thread(&error))
}

/// Starts all threads. The receiver gets a message once the host is prepared.
fn start(
    file: &AgentFile,
    config_path: &Path,
    me: NodeName,
    versions: Versions,
    record: Option<&Path>,
    serve: impl FnOnce(SharedState) -> Result<Server, CannotRun>,
) -> Result<(Daemon, Receiver<()>), CannotRun> {
    let state = Arc::new(open_state(&file.state_dir)?);
    let recording_file = record.map(RecordingFile::create).transpose()?;
    let keys = KeyFile::new(&file.gossip.key_file);
    let ring = keys.read()?;
    origin::claim(&state, &me, &ring, &file.source)?;
    let roster = RosterSetup::prepare(file, ring.clone(), &state)?;
    let mut git_config = GitConfig::new(file, &me);

    // This fails if another daemon uses the port, so it comes before any change of the host, whose
    // VIPs may be served.
    let (shared, inbox) = SharedState::new();
    let gossip = Gossip::open(roster.bind, me.clone(), ring, versions, shared.counters.clone())?;

    let mut kubernetes = start_kubernetes(file, &me, shared.clone())?;
    let offered = kubernetes.as_ref().map(Link::offered).unwrap_or_default();

    // After a crash the kernel may still answer for VIPs. That must end before this node sends its
    // first datagram.
    let Kernel { fence, no_fence, source_routes, netlink, connections, kept } =
        open_kernel(&offered)?;

    let now = clock::now();
    let wall = clock::realtime_ns(now) / 1_000_000;
    let on_disk = state.membership()?;
    let epoch = next_epoch(on_disk.epoch, wall, getrandom::u32().unwrap_or_default());
    *shared.journal() = Journal::restore(LogId { node: me.clone(), epoch }, &state.history());
    let last_alive = state.last_alive().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let last_alive = last_alive
        .map(|at| WallTime::from_millis(u64::try_from(at.as_millis()).unwrap_or_default()));
    let last_good = state.last_good()?;
    let last_loaded = last_good.as_ref().map(|good| (good.revision.clone(), &good.desired));
    let own_cluster = OwnCluster::new(me.clone(), last_good.as_ref().map(|good| &good.desired));
    git_config.own_cluster = own_cluster.clone();
    let seed = epoch ^ u64::from(std::process::id());

    let server = serve(shared.clone())?;
    let cleanup = CleanupHelper::spawn()?;
    let poller = Poller::new()?;
    let monitor = Monitor::open()?.ignoring(netlink.port());
    let wall_clock = WallClock::watch()?;
    let (inlet, outlet) = inlet()?;
    let deliver = {
        let inlet = inlet.clone();
        move |event| inlet.put(event)
    };
    let report_hook = {
        let shared = shared.clone();
        move |run| shared.send(Message::HookRan(run))
    };
    let (hooks, hooks_ended) = Hooks::start(file.hooks.clone(), &file.state_dir, report_hook)
        .map_err(|error| no_thread(&error))?;
    let damped = state.damped()?.into_iter().map(|(pool, until)| {
        let left = Duration::from_millis(until.saturating_sub(wall));
        (pool, now + left)
    });
    inlet.put(Event::Damped(damped.collect()));
    inlet.put(Event::Owners(state.owners()?));
    inlet.put(Event::Strains(state.strains()));
    if let Some(serial) = state.ticket_seen() {
        inlet.put(Event::Ticket(Box::new(News::Seen(serial))));
    }
    inlet.put(Event::DefinedChecks(file.checks.keys().cloned().collect()));
    // The engine needs the offers before it decides about the kept VIPs.
    if let Some(offers) = kubernetes.as_mut().and_then(Link::poll_offers) {
        inlet.put(offers);
    }
    if !kept.is_empty() {
        tracing::info!(
            vips = kept.len(),
            "open connections from before the restart stay open on this node"
        );
    }
    if !kept.is_empty() || kubernetes.is_some() {
        inlet.put(Event::Kept(kept.into_iter().map(|(vip, left)| (vip, now + left)).collect()));
    }
    if let Some(scripts) = service_manager::first_backup_scripts() {
        inlet.put(scripts);
    }
    let address_worker =
        AddressWorker::start(netlink, source_routes, connections, hooks, deliver.clone())
            .map_err(|error| no_thread(&error))?;
    let forwarding_watch = watch_forwarding(file, &state, inlet.clone(), shared.clone())?;
    let connection_watch = {
        let shared = shared.clone();
        let in_force = move || shared.published()?.report.generation.clone();
        ConnectionWatch::start(in_force, deliver.clone()).map_err(|error| no_thread(&error))?
    };
    let fence = {
        let inlet = inlet.clone();
        FenceWorker::start(fence, move || inlet.wake()).map_err(|error| no_thread(&error))?
    };
    let durable_writer =
        DurableWriter::start(state.clone(), deliver.clone()).map_err(|error| no_thread(&error))?;

    let writes_status = git_config.status.is_some();
    let git = if git_config.source.is_some() || writes_status {
        let shared = shared.clone();
        OnceLock::from(GitPort::new(git_config, move |outcome| shared.send(Message::Git(outcome)))?)
    } else {
        OnceLock::new()
    };
    let (config, watch) = match &file.source {
        agent_file::Source::Git(git) => (Config::git(git.poll), None),
        agent_file::Source::Directory(path) => {
            let shared = shared.clone();
            let watch =
                Watch::new(path, own_cluster, move |seen| shared.send(Message::Directory(seen)))?;
            (Config::directory(), Some(watch))
        }
    };
    let checked = {
        let shared = shared.clone();
        let deliver = deliver.clone();
        move |event, last_pass| {
            if let Event::Check { check, passes } = &event {
                shared.send(Message::Checked(check.clone(), *passes, last_pass));
            }
            deliver(event);
        }
    };
    let checks = Checks::start(file.checks.clone(), &file.allow, next_hop::ask, checked)
        .map_err(|error| no_thread(&error))?;
    let reconcile_loop = ReconcileLoop::new(Setup {
        ports: Ports {
            me: me.clone(),
            git,
            state_writer: StateWriter::start(state.clone()).map_err(|error| no_thread(&error))?,
            inlet: inlet.clone(),
            shared: shared.clone(),
        },
        source: Source::new(config, seed, last_loaded, now)
            .with_previous(state.previous())
            .with_served(state.served(last_good.as_ref().map(|good| good.revision.clone())))
            .checking_addresses(),
        scribe: Scribe::new(seed),
        watch,
        writes_status,
        keys,
        config_path: config_path.to_owned(),
        inbox,
        history: HistoryWriter::new(
            &me,
            shared.clone(),
            inlet.clone(),
            IncidentHook::start(file.hooks.incident.clone()).map_err(|error| no_thread(&error))?,
            last_alive,
        ),
        checks,
        kubernetes,
        roster,
        lifelines: state.lifelines(),
    });

    let engine_config = EngineConfig {
        build: BUILD.to_owned(),
        wall_ms: wall,
        incarnation: Startup {
            me: me.clone(),
            epoch,
            on_disk,
            at: clock::now(),
            without: Vec::new(),
        },
        timing: Timing::default(),
        rates: (file.announce.rate, file.announce.refresh),
    };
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
    tracing::debug!(epoch, "first incarnation of this run");

    let reconcile_loop = thread::start("reconcile_loop", move || reconcile_loop.run())
        .map_err(|error| no_thread(&error))?;
    let (ended, event_loop_ended) = channel();
    let ended = Ended(ended, shared.clone());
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

impl Daemon {
    /// Reports to the service manager until a signal arrives or the daemon must start again.
    fn wait(&self, mut host_name: HostNameWatch, is_prepared: Receiver<()>) -> End {
        let Self { shared, inlet, server, event_loop_ended, .. } = self;
        let mut service_manager = ServiceManager::new(shared.clone(), inlet.clone(), is_prepared);
        let end = loop {
            let pause = service_manager.update();
            if host_name.must_start_again(shared) || shared.is_restart_requested() {
                break End::Restart;
            }
            if server.is_stopped() || event_loop_ended.try_recv().is_ok() {
                break End::Stopped;
            }
            std::thread::park_timeout(pause);
        };
        if end == End::Stopped {
            service_manager::stopping();
        }
        end
    }

    /// Hands the VIPs over, ends the threads, and restores the host.
    fn stop(self) {
        let Self {
            state,
            shared,
            inlet,
            server: _server,
            event_thread,
            event_loop_ended,
            reconcile_loop,
            hooks_ended,
            recorded,
        } = self;
        let generation =
            shared.published().and_then(|published| published.report.generation.clone());
        if let Ok(connected) = connections::count::connected(generation.as_deref()) {
            inlet.put(Event::Connected(connected));
        }
        let before_leaving = shared.published();
        inlet.put(Event::Leave);
        for obstacle in before_leaving.iter().flat_map(|published| published.stop_obstacles()) {
            tracing::warn!(reason = %obstacle.reason, detail = %obstacle.message, "this stop causes an outage (RV0630)");
        }
        if event_loop_ended.recv_timeout(HANDOVER_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            // One of a pair may only be waiting for a push.
            if !shared
                .published()
                .is_some_and(|it| it.report.tie.is_some() && it.report.attached.is_empty())
            {
                tracing::warn!(
                    "other nodes have not taken over all VIPs in time; this node releases them now and stops"
                );
            }
            inlet.put(Event::Abandon);
        }
        let Ok(mut event_loop) = event_thread.join() else {
            // The event loop has panicked. The recording contains the event that caused it, so it
            // has to be complete first.
            if let Some(recorded) = &recorded {
                recorded.wait();
            }
            std::process::abort()
        };
        if let Some(recorder) = event_loop.recorder.take() {
            recorder.finish();
        }
        let last_report = Box::new(event_loop.engine.report(clock::now()));
        let vips_stay = release_host(event_loop, &state);
        shared.send(Message::Stop(
            last_report,
            before_leaving.is_some_and(|it| it.report.established),
        ));
        let _ = reconcile_loop.join();
        if let Some(recorded) = &recorded {
            recorded.wait();
        }
        restore_saved_settings(&state);
        if vips_stay {
            stay_silent(&state);
        }
        // A hook that takes longer continues without the daemon.
        let _ = hooks_ended.recv_timeout(HOOKS_AT_STOP);
        tracing::info!("stopped");
    }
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

/// VIPs stay on `lo` without a daemon. The next orderly stop restores the settings.
fn stay_silent(state: &State) {
    match silence_loopback() {
        Ok(changed) => {
            let changed =
                changed.into_iter().map(|it| (it.path, (it.old, it.new.to_owned()))).collect();
            if let Err(error) = state.save_settings(changed) {
                tracing::warn!(%error, "cannot save the old arp_ignore and arp_announce: they will not be restored");
            }
        }
        Err(error) => {
            tracing::warn!(%error, "cannot set arp_ignore: without the nftables table `rendezvip`, this host answers ARP for VIPs that moved away");
        }
    }
}

/// Ends all parts of the event loop. Returns whether VIPs with open connections stay on the host.
fn release_host(event_loop: EventLoop, state: &State) -> bool {
    let between_runs::Remains { staying, accepts_only_kept } =
        between_runs::leave(&event_loop.engine, event_loop.address_worker, event_loop.fence);
    let removable = between_runs::removable_when_unused(&event_loop.engine, &staying);
    let state_dir = (accepts_only_kept && removable == staying).then(|| state.path().to_owned());
    if let Err(error) = event_loop.cleanup.dismiss_after(&removable, state_dir) {
        tracing::warn!(%error, "the cleanup helper did not answer and was killed");
    }
    !staying.is_empty()
}
