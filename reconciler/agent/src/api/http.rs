//! The daemon's HTTP server, its control socket, the webhook's address, and the signals that it
//! obeys.
//!
//! In: the shared state. Out: a status page, `/metrics`, `/healthz`, `/readyz`, and the JSON behind
//! `rendezvip status`, `why`, `history`, `may-stop` and `wait`. SIGTERM and SIGINT stop the node, SIGHUP makes
//! it read its keys again and fetch its source. Not here: the content (`shared_state`, `metrics`,
//! `page`). HTTP changes nothing, and only the check of the event loop waits for that loop.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, RawQuery, State};
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;

use super::bodies::Bodies;
use super::control;
use super::metrics;
use super::page::page;
use super::port::{Port, cannot_listen, substitute_path};
use super::webhook::{self, Webhook};
use crate::api::server::Server;
use crate::shared::message::ControlCommand;
use crate::shared::state::{OwnerChange, SharedState};
use crate::system::cannot_run::CannotRun;
use crate::system::clock;
use crate::system::thread;
use rendezvip_placement::spread::Client;
use rendezvip_status::history::tenure::Tenures;
use rendezvip_status::history::{Filter, Timeline};
use rendezvip_status::{AddressBook, WallTime};
use rendezvip_types::vip::Vip;

/// Maximum number of simultaneous connections to the status page and the metrics.
const MAX_CONNECTIONS: usize = 64;
/// Maximum number of simultaneous webhook connections. Each may hold a request body in memory.
const MAX_WEBHOOK_CONNECTIONS: usize = 8;
/// The event loop runs at least once a second, so it hangs if it does not run within this time.
const LOOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The page's first screen waits for the check of the event loop.
const LOOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Serves HTTP at `address`, commands at the socket `control_path`, and webhooks, until the process
/// ends.
pub fn start(
    shared: SharedState,
    address: SocketAddr,
    control_path: &Path,
    webhook: Option<Webhook>,
) -> Result<Server, CannotRun> {
    let port = Port::open("http", address);
    let explain = |error: io::Error| cannot_listen("http", address, &error);
    let (commands, socket_file) = control::bind(control_path)?;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(explain)?;
    // Signals and sockets are registered here, so that a failure stops the start and not just this
    // thread.
    let registration = runtime.enter();
    let mut terminate = signal(SignalKind::terminate()).map_err(explain)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(explain)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(explain)?;
    let commands = tokio::net::UnixListener::from_std(commands).map_err(explain)?;
    let mut substitute = None;
    if port.is_missing()
        && let Ok((listener, file)) = control::bind(&substitute_path(control_path))
    {
        substitute = Some((tokio::net::UnixListener::from_std(listener).map_err(explain)?, file));
    }
    let webhook = webhook.map(|webhook| {
        let router = webhook::router(&webhook, shared.clone());
        (Port::open(webhook::ADDRESS_FIELD, webhook.address), router)
    });
    drop(registration);
    let (stop, stopped) = channel();
    let serve = async move {
        tokio::spawn(control::serve(commands, shared.clone()));
        if let Some((port, router)) = webhook {
            tokio::spawn(async move {
                axum::serve(port.listener(MAX_WEBHOOK_CONNECTIONS).await, router).await
            });
        }
        tokio::spawn(serve_status(port, substitute, router(shared.clone())));
        loop {
            tokio::select! {
                _ = terminate.recv() => { let _ = stop.send(()); }
                _ = interrupt.recv() => { let _ = stop.send(()); }
                _ = hangup.recv() => {
                    let shared = shared.clone();
                    tokio::task::spawn_blocking(move || reload(&shared));
                }
            }
            shared.wake_main_thread();
        }
    };
    thread::start("http", move || runtime.block_on(serve)).map_err(explain)?;
    Ok(Server::new(stopped, socket_file))
}

/// Serves the port. Until the daemon has it, the command line uses the `substitute`.
async fn serve_status(
    port: Port,
    substitute: Option<(tokio::net::UnixListener, control::SocketFile)>,
    router: Router,
) -> io::Result<()> {
    let mut socket_file = None;
    if let Some((listener, file)) = substitute {
        tokio::spawn(axum::serve(listener, router.clone()).into_future());
        socket_file = Some(file);
    }
    let listener = port.listener(MAX_CONNECTIONS).await;
    drop(socket_file);
    axum::serve(listener, router).await
}

fn reload(shared: &SharedState) {
    if let Err(error) = shared.execute(ControlCommand::Reload, String::new()) {
        tracing::error!(%error, "cannot reload the gossip keys after SIGHUP; the node keeps using the previous ones");
    }
    let _ = shared.execute(ControlCommand::Reconcile { accept_history: None }, String::new());
}

fn router(shared: SharedState) -> Router {
    Router::new()
        .route("/", get(page))
        .route("/healthz", get(health))
        .route("/readyz", get(ready))
        .route("/status", get(status))
        .route("/why", get(why))
        .route("/tenure", get(tenure))
        .route("/history", get(history))
        .route("/may-stop", get(may_stop))
        .route("/runs", get(runs))
        .route("/pace", get(loop_timing))
        .route("/metrics", get(open_metrics))
        .layer(Extension(Renderer::default()))
        .with_state(shared)
}

const JSON: (HeaderName, &str) = (header::CONTENT_TYPE, "application/json");

/// A reply without the requested content.
type Refusal = (StatusCode, String);

fn starting() -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, "starting\n".to_owned())
}

fn failed(error: impl ToString) -> Refusal {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

fn json(value: &impl serde::Serialize) -> Response {
    match serde_json::to_string(value) {
        Ok(json) => ([JSON], json).into_response(),
        Err(error) => failed(error).into_response(),
    }
}

/// Renders the replies that grow with the cluster.
#[derive(Clone, Default)]
struct Renderer(Arc<Mutex<Bodies>>);

impl Renderer {
    /// Renders one reply at a time, which bounds the memory, and in another thread, so that
    /// `/healthz` does not wait. A client that leaves before its turn costs nothing.
    async fn reply(
        self,
        content_type: (HeaderName, &'static str),
        render: impl FnOnce(&mut Bodies) -> Result<Body, Refusal> + Send + 'static,
    ) -> Response {
        let mut bodies = self.0.lock_owned().await;
        match tokio::task::spawn_blocking(move || render(&mut bodies)).await {
            Ok(body) => body.map(|body| ([content_type], body)).into_response(),
            Err(error) => failed(error).into_response(),
        }
    }
}

/// With `check=event-loop`, the chart's liveness probe, a hanging event loop fails.
async fn health(State(shared): State<SharedState>, RawQuery(query): RawQuery) -> Response {
    if query.as_deref() == Some("check=event-loop") {
        let rounds = || shared.counters.rounds.load(Ordering::Relaxed);
        let before = rounds();
        let deadline = clock::now() + LOOP_TIMEOUT;
        while rounds() == before {
            if clock::now() >= deadline {
                return (StatusCode::SERVICE_UNAVAILABLE, "the event loop hangs\n").into_response();
            }
            tokio::time::sleep(LOOP_POLL_INTERVAL).await;
        }
    }
    "ok\n".into_response()
}

/// Passes in a quorum. With `idle=ok`, the chart's probe, an idle node passes too, and so does one
/// that needs no quorum. With `idle=only`, only an idle node passes.
async fn ready(State(shared): State<SharedState>, RawQuery(query): RawQuery) -> Response {
    let Some(published) = shared.published() else { return starting().into_response() };
    let has_quorum = published.snapshot.view.as_ref().is_some_and(|view| view.established);
    let reply = match query.as_deref() {
        Some("idle=ok") if published.is_cut_off_from_seats() => {
            (StatusCode::SERVICE_UNAVAILABLE, "no seat answers; open the gossip port (UDP)\n")
        }
        Some("idle=ok" | "idle=only") if published.report.is_idle() => (StatusCode::OK, "idle\n"),
        Some("idle=only") => (StatusCode::SERVICE_UNAVAILABLE, "not idle\n"),
        Some("idle=ok") if published.needs_no_quorum => (StatusCode::OK, "ok\n"),
        _ if has_quorum => (StatusCode::OK, "ok\n"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "no established view\n"),
    };
    reply.into_response()
}

async fn status(
    State(shared): State<SharedState>,
    Extension(renderer): Extension<Renderer>,
) -> Response {
    renderer
        .reply(JSON, move |bodies| Ok(bodies.status(shared.status().ok_or_else(starting)?)))
        .await
}

#[derive(Deserialize)]
struct WhyQuery {
    vip: String,
    client: Option<String>,
}

async fn why(
    State(shared): State<SharedState>,
    Extension(renderer): Extension<Renderer>,
    Query(query): Query<WhyQuery>,
) -> Response {
    let Some(published) = shared.published() else { return starting().into_response() };
    let Ok(vip) = query.vip.parse::<Vip>() else {
        return (StatusCode::NOT_FOUND, "error[RV0609]: that is no address that can be a VIP\n")
            .into_response();
    };
    let client = match query.client.map(|client| client.parse::<Client>()).transpose() {
        Ok(client) => client,
        Err(reason) => {
            return (StatusCode::BAD_REQUEST, format!("client: {reason}\n")).into_response();
        }
    };
    let answer = move |bodies: &mut Bodies| {
        let moves = OwnerChange::latest(&shared.journal(), vip);
        let Some(explanation) = published.explain(vip, client, moves) else {
            let generation = published.report.generation.as_ref();
            let message = if generation.is_some_and(|it| it.is_on_demand(vip)) {
                format!("error[RV0609]: no Service with endpoints has {vip}\n")
            } else {
                format!("error[RV0609]: no pool declares {vip}\n")
            };
            return Err((StatusCode::NOT_FOUND, message));
        };
        Ok(bodies.text(serde_json::to_string(&explanation).map_err(failed)?))
    };
    renderer.reply(JSON, answer).await
}

#[derive(Deserialize)]
struct TenureQuery {
    vip: Vip,
    at: WallTime,
}

async fn tenure(
    State(shared): State<SharedState>,
    Extension(renderer): Extension<Renderer>,
    Query(query): Query<TenureQuery>,
) -> Response {
    let answer = move |bodies: &mut Bodies| {
        let published = shared.published().ok_or_else(starting)?;
        let tenure = Tenures::new(&shared.journal(), &published.snapshot).at(query.vip, query.at);
        Ok(bodies.text(serde_json::to_string(&tenure).map_err(failed)?))
    };
    renderer.reply(JSON, answer).await
}

async fn may_stop(
    State(shared): State<SharedState>,
    Extension(renderer): Extension<Renderer>,
) -> Response {
    let answer = move |bodies: &mut Bodies| {
        let published = shared.published().ok_or_else(starting)?;
        let outlook = published.report.outlook(&published.snapshot);
        Ok(bodies.text(serde_json::to_string(&outlook).map_err(failed)?))
    };
    renderer.reply(JSON, answer).await
}

async fn history(
    State(shared): State<SharedState>,
    Extension(renderer): Extension<Renderer>,
    Query(conditions): Query<Vec<(String, String)>>,
) -> Response {
    let Some(published) = shared.published() else { return starting().into_response() };
    let now = clock::wall();
    let mut filter = Filter::default();
    for (name, value) in conditions {
        if let Err(reason) = filter.set(now, &name, &value) {
            return (StatusCode::BAD_REQUEST, format!("{name}={value}: {reason}\n"))
                .into_response();
        }
    }
    if let Some(pool) = &filter.pool {
        let vips = published.snapshot.vips.iter().filter(|vip| vip.pool == *pool);
        filter.vips_of_pool = vips.map(|vip| vip.vip).collect();
    }
    let node = published.snapshot.node.clone();
    let answer = move |bodies: &mut Bodies| {
        let book = AddressBook::of(&published.snapshot);
        // The reconcile loop can use the journal again while this writes the text.
        let timeline = Timeline::new(&shared.journal(), &filter, now, Some(node), &book);
        Ok(bodies.text(timeline.to_json()))
    };
    renderer.reply(JSON, answer).await
}

#[derive(Deserialize)]
struct RunsQuery {
    revision: String,
    /// Ask about the newest revision in the source instead of the running one.
    #[serde(default)]
    newest: bool,
}

async fn runs(State(shared): State<SharedState>, Query(query): Query<RunsQuery>) -> Response {
    json(
        &tokio::task::spawn_blocking(move || shared.runs(query.revision, query.newest))
            .await
            .ok()
            .flatten(),
    )
}

async fn loop_timing(State(shared): State<SharedState>) -> Response {
    json(&shared.loop_timing())
}

async fn open_metrics(
    State(shared): State<SharedState>,
    Extension(renderer): Extension<Renderer>,
) -> Response {
    const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    let render =
        move |bodies: &mut Bodies| Ok(bodies.text(metrics::encode(&shared).map_err(failed)?));
    renderer.reply((header::CONTENT_TYPE, OPEN_METRICS), render).await
}
