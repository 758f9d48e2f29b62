//! The daemon from start to stop. `start` opens the interfaces to the host and starts the threads.
//! This file waits for a signal, and ends them in order.
//!
//! In: the node configuration. Out: an error with a code if the node cannot start; otherwise it
//! runs until a signal stops it.
//! Not here: the work of the threads (`event_loop`, `addresses::worker`, `reconcile_loop`).

mod start;

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::api::pool_followers::PoolFollowers;
use crate::api::server::{End, Server};
use crate::api::service_manager::{self, ServiceManager};
use crate::disk::state::State;
use crate::event_loop::EventLoop;
use crate::event_loop::recorder::Finished;
use crate::host::connections;
use crate::host::lifecycle::between_runs;
use crate::host::lifecycle::last_connections::restore_saved_settings;
use crate::host::netlink::silence_loopback;
use crate::host_name::{HostNameWatch, node_name};
use crate::shared::inlet::Inlet;
use crate::shared::message::Message;
use crate::shared::state::SharedState;
use crate::system::cannot_run::CannotRun;
use crate::system::{clock, priority};
use rendezvip_engine::event::Event;
use rendezvip_manifest::agent_file::AgentFile;
use rendezvip_wire::version::Versions;
use start::start;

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
    let end = daemon.wait(host_name, is_prepared, PoolFollowers::new(&file.hooks));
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

impl Daemon {
    /// Reports to the service manager until a signal arrives or the daemon must start again.
    fn wait(
        &self,
        mut host_name: HostNameWatch,
        is_prepared: Receiver<()>,
        followers: PoolFollowers,
    ) -> End {
        let Self { shared, inlet, server, event_loop_ended, .. } = self;
        let mut service_manager =
            ServiceManager::new(shared.clone(), inlet.clone(), is_prepared, followers);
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
