//! `rendezvip run`: the daemon.

use std::io::IsTerminal as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::shared::exit::Exit;
use crate::shared::kubernetes;
use crate::shared::node_client::node_file;
use rendezvip_agent::api::server::End;
use rendezvip_agent::api::{http, port, webhook};
use rendezvip_agent::run;
use rendezvip_agent::system::cannot_run::CannotRun;
use rendezvip_agent::system::log::Log;
use rendezvip_manifest::agent_file::{DEFAULT_PATH, Source};
use rendezvip_wire::version::{NEWEST, Versions};

/// Maximum time to write the rest of the log at exit.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Run the daemon on this node
///
/// The node follows the repository, agrees with the other nodes on the owner of each VIP, and
/// serves its own VIPs. On SIGTERM or SIGINT it hands its VIPs over to other nodes, then stops.
#[derive(Debug, Args)]
pub(crate) struct Run {
    /// The node configuration
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH)]
    config: PathBuf,
    /// Record every event of this node for `rendezvip simulate --replay`
    ///
    /// You can attach the file to a bug report: it contains names, addresses and pools, but no key.
    /// An existing recording is renamed to FILE.old. The recording ends at 1 GiB; the daemon
    /// continues without it.
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// The newest protocol version to use, to test an upgrade between versions
    #[arg(long, value_name = "VERSION", hide = true, default_value_t = NEWEST, value_parser = clap::value_parser!(u8).range(1..))]
    protocol: u8,
}

/// Runs the daemon until a signal stops it.
pub(crate) fn run(args: &Run) -> Exit {
    let asked = std::env::var("RENDEZVIP_LOG").ok().and_then(|level| level.parse::<Targets>().ok());
    let filter = asked.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let log = match Log::start(std::io::stderr()) {
        Ok(log) => log,
        Err(error) => {
            eprintln!("cannot start the log thread: {error}");
            return Exit::Bad;
        }
    };
    let lines = log.clone();
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .with_writer(move || lines.clone())
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(false)
        .finish()
        .with(filter)
        .init();
    let ended = start(args);
    log.finish(LOG_FLUSH_TIMEOUT);
    match ended {
        Ok(End::Stopped) => Exit::Fine,
        Ok(End::Restart) => {
            eprintln!("cannot start again: {}", start_again());
            Exit::Bad
        }
        Err(error) => {
            eprintln!("{error}");
            Exit::Bad
        }
    }
}

/// Replaces this process by a new daemon with the same arguments. A service manager sees the same
/// process. Returns only an error.
fn start_again() -> std::io::Error {
    match std::env::current_exe() {
        Ok(program) => Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

fn start(args: &Run) -> Result<End, CannotRun> {
    let file = node_file(&args.config)?;
    let file = kubernetes::require_support(file, &args.config).map_err(CannotRun::File)?;
    let address = file.http;
    let control = file.control.clone();
    let webhook = match &file.source {
        Source::Git(git) => git.webhook.as_ref().map(webhook::open).transpose()?,
        Source::Directory(_) => None,
    };
    run::run(
        &file,
        &args.config,
        Versions::up_to(args.protocol),
        args.record.as_deref(),
        |shared| {
            // The kubelet probes this port, and would kill the pod each time that it has VIPs.
            if file.kubernetes.is_some() {
                port::listen("http", address)?;
            }
            http::start(shared, address, &control, webhook)
        },
    )
}
