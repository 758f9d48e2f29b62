//! Health checks of the services behind the VIPs on this host.
//!
//! In: the checks of the node configuration and of the repository. Out: an event when the result of
//! a check changes. Not here: the effect of a failing check (`engine`), the pools that require it
//! (`manifest`).
//!
//! All checks run in one thread and none waits for another. Operations that can block in the
//! kernel, such as a file on a dead server, run in extra threads with a time limit.
//!
//! A check counts as failing until it passes for the first time, so that a node whose service is
//! down takes no VIP at boot. The first result counts at once, later ones according to `fall` and
//! `rise`.

mod network;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::failed_checks::FailedChecks;
use crate::system::child::Run;
use crate::system::clock;
use crate::system::thread::Joined;
use rendezvip_engine::event::{CheckTimes, Event};
use rendezvip_manifest::agent_file::Allow;
use rendezvip_manifest::check::{Check, MAX_DECLARED, NextHop, Probe};
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_types::name::{CheckName, InterfaceName, NodeName};
use rendezvip_types::time::Instant;

/// Extra time for a program to end after SIGKILL. It takes longer only if it is blocked in the
/// kernel.
const KILL_TIME: Duration = Duration::from_millis(100);

/// Extra time to find a next hop, and to open and close a packet socket. These wait for locks of
/// the kernel.
const SOCKET_TIME: Duration = Duration::from_secs(1);

/// Maximum time that the first desired state waits for the results of its checks. The node has no
/// VIP to lose yet, and its peers may need its vote.
const RESULTS_AT_START: Duration = Duration::from_secs(1);

/// Maximum time that a later commit waits for the results of its checks. The reconcile loop does
/// nothing else meanwhile.
const RESULTS_OF_COMMIT: Duration = Duration::from_secs(10);

/// Time between the starts of two new checks. They keep this distance, so that they do not overflow
/// the backlog of one service.
const STAGGER: Duration = Duration::from_micros(500);

/// File descriptors of the daemon for each check that runs at one time. A check needs two at most;
/// git and the state need the rest.
const DESCRIPTORS: u64 = 4;

/// Asks a next hop within a time limit, on one of these interfaces if there is a list. It needs a
/// packet socket, which a higher layer has.
pub(crate) type AskNextHop = fn(&NextHop, Duration, Option<&[InterfaceName]>) -> Result<(), String>;

/// A handle to the thread. Dropping it ends all running programs.
#[derive(Debug)]
pub(crate) struct Checks {
    /// Names of the checks in the node configuration.
    in_file: BTreeSet<CheckName>,
    allow: Allow,
    failed: FailedChecks,
    /// How long [`Checks::declare`] waits next time.
    patience: Cell<Duration>,
    /// Dropping this sender ends the thread.
    orders: UnboundedSender<Order>,
    _cancel: CancelOnDrop,
    _thread: Joined,
}

/// The checks of the repository that should run, and a channel that closes when the new ones have a
/// result.
type Order = (BTreeMap<CheckName, Check>, mpsc::Sender<()>);

impl Checks {
    /// Starts the thread. It calls `deliver` with each new result and the start of the last run
    /// that passed.
    pub(crate) fn start(
        checks: impl IntoIterator<Item = (CheckName, Check)>,
        allow: &Allow,
        ask: AskNextHop,
        deliver: impl Fn(Event, Option<Instant>) + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let checks: Vec<_> = checks.into_iter().collect();
        let in_file: BTreeSet<CheckName> = checks.iter().map(|(name, _)| name.clone()).collect();
        for name in &in_file {
            deliver(Event::Check { check: name.clone(), passes: false }, None);
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (orders, inbox) = unbounded_channel();
        let cancel = CancelOnDrop::default();
        let failed = FailedChecks::default();
        let means = Means {
            cancelled: Arc::clone(&cancel.0),
            ask,
            interfaces: None,
            failed: failed.clone(),
        };
        let interfaces = allow.interfaces.as_deref().map(Arc::from);
        let confinement =
            Confinement { ports: allow.check_ports.clone(), turns: Semaphore::new(turns()) };
        let run = move || {
            runtime.block_on(async move {
                for (name, check) in checks {
                    tokio::spawn(Repeated::new(name, check, &means).run(deliver.clone()));
                }
                run_declared(inbox, Arc::new(confinement), &Means { interfaces, ..means }, deliver)
                    .await;
            });
            // An ordinary shutdown would wait for operations that are blocked in the kernel.
            runtime.shutdown_background();
        };
        let thread = Joined::start("checks", run)?;
        Ok(Self {
            in_file,
            allow: allow.clone(),
            failed,
            patience: RESULTS_AT_START.into(),
            orders,
            _cancel: cancel,
            _thread: thread,
        })
    }

    /// The causes of the failing checks.
    pub(crate) fn failed(&self) -> FailedChecks {
        self.failed.clone()
    }

    /// Whether the node configuration defines this check.
    pub(crate) fn are_in_file(&self, check: &CheckName) -> bool {
        self.in_file.contains(check)
    }

    /// Runs the checks that these states declare for node `me`, and no others. Waits for the first
    /// results of new ones, so that a commit that adds a check takes no VIP from a node that passes
    /// it.
    pub(crate) fn declare<'a>(&self, me: &NodeName, states: impl Iterator<Item = &'a Desired>) {
        let checks =
            states.flat_map(|desired| desired.checks_on(me, |pool| is_allowed(&self.allow, pool)));
        let checks = checks.filter(|(name, _)| !self.in_file.contains(name)).collect();
        let (pending, results) = mpsc::channel();
        if self.orders.send((checks, pending)).is_ok() {
            // Nothing is ever sent: the channel closes, or the time is over.
            let _ = results.recv_timeout(self.patience.replace(RESULTS_OF_COMMIT));
        }
    }
}

/// Whether the node may own any VIP of this pool.
fn is_allowed(allow: &Allow, pool: &Pool) -> bool {
    let has_vip = allow.prefixes.as_ref().is_none_or(|nets| {
        pool.addresses.iter().any(|vip| nets.iter().any(|net| net.contains(&vip.address())))
    });
    let has_interface = allow.interfaces.as_ref().is_none_or(|names| {
        names.iter().any(|name| pool.interfaces.is_empty() || pool.interfaces.contains(name))
    });
    has_vip && has_interface
}

/// Raises the limit of file descriptors for the most checks that a repository may declare. Returns
/// how many may run at one time.
fn turns() -> usize {
    let (mut soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap_or((1_024, 1_024));
    let wanted = hard.min(MAX_DECLARED as u64 * DESCRIPTORS);
    if soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok() {
        soft = wanted;
    }
    usize::try_from(soft.min(wanted) / DESCRIPTORS).unwrap_or(MAX_DECLARED).max(1)
}

/// The limits for checks of the repository. Those of the node configuration have none.
struct Confinement {
    /// `allow.checkPorts`.
    ports: Option<Vec<u16>>,
    /// One permit for each check that may run at one time.
    turns: Semaphore,
}

impl Confinement {
    /// Returns the reason if a check must not connect to this address.
    fn admit(&self, address: SocketAddr) -> Result<(), String> {
        let host = address.ip();
        let port = address.port();
        if self.ports.as_ref().is_some_and(|ports| !ports.contains(&port)) {
            return Err(format!(
                "port {port} is not in `allow.checkPorts` of the node configuration"
            ));
        }
        if !host.is_loopback() && !network::is_local(address).map_err(|error| error.to_string())? {
            return Err(format!(
                "{host} is not an address of this host; correct `address` in its Node"
            ));
        }
        Ok(())
    }
}

/// A check of the repository that runs. Dropping it ends the check.
struct Running {
    check: Check,
    passes: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Starts and ends the checks of the repository, until the handle is dropped.
async fn run_declared(
    mut orders: UnboundedReceiver<Order>,
    confinement: Arc<Confinement>,
    means: &Means,
    deliver: impl Fn(Event, Option<Instant>) + Clone + Send + 'static,
) {
    let mut running: BTreeMap<CheckName, Running> = BTreeMap::new();
    while let Some((wanted, pending)) = orders.recv().await {
        // The name of a check follows from its content, so another `interval` makes a new check.
        // Its service is still healthy.
        let passing = running.values().filter(|it| it.passes.load(Ordering::Relaxed));
        let healthy: BTreeSet<Probe> = passing.map(|it| it.check.probe.clone()).collect();
        running.retain(|name, it| {
            let stays = wanted.get(name) == Some(&it.check);
            if !stays {
                means.failed.remove(name);
            }
            stays
        });
        let mut delay = Duration::ZERO;
        for (name, check) in wanted {
            running.entry(name.clone()).or_insert_with(|| {
                let is_healthy = healthy.contains(&check.probe);
                deliver(Event::Check { check: name.clone(), passes: is_healthy }, None);
                let repeated = Repeated {
                    confinement: Some(confinement.clone()),
                    delay,
                    passes: Arc::new(is_healthy.into()),
                    first_result: (!is_healthy).then(|| pending.clone()),
                    ..Repeated::new(name, check.clone(), means)
                };
                delay += STAGGER;
                Running {
                    check,
                    passes: repeated.passes.clone(),
                    task: tokio::spawn(repeated.run(deliver.clone())),
                }
            });
        }
    }
}

/// The parts that probes need beside their check.
#[derive(Clone)]
struct Means {
    cancelled: Arc<AtomicBool>,
    ask: AskNextHop,
    /// `allow.interfaces`, for checks of the repository.
    interfaces: Option<Arc<[InterfaceName]>>,
    failed: FailedChecks,
}

/// Ends the running programs when it is dropped.
#[derive(Debug, Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The state of a check.
#[derive(Debug, Default)]
struct CheckState {
    passes: Option<bool>,
    /// The number of consecutive results that contradict `passes`.
    contradictions: u32,
}

impl CheckState {
    /// Adds a result. Returns the new state if it has changed.
    fn add(&mut self, passed: bool, fall: u32, rise: u32) -> Option<bool> {
        if self.passes == Some(passed) {
            self.contradictions = 0;
            return None;
        }
        self.contradictions += 1;
        let required = if passed { rise } else { fall };
        if self.passes.is_some() && self.contradictions < required {
            return None;
        }
        *self = Self { passes: Some(passed), contradictions: 0 };
        Some(passed)
    }
}

/// A check that runs at its interval.
struct Repeated {
    name: CheckName,
    check: Check,
    means: Means,
    confinement: Option<Arc<Confinement>>,
    /// The time until the first run.
    delay: Duration,
    /// The state as last delivered.
    passes: Arc<AtomicBool>,
    /// Dropped after the first result.
    first_result: Option<mpsc::Sender<()>>,
}

impl Repeated {
    /// A check without limits that starts at once.
    fn new(name: CheckName, check: Check, means: &Means) -> Self {
        let means = means.clone();
        let passes = Arc::default();
        Self {
            name,
            check,
            means,
            confinement: None,
            delay: Duration::ZERO,
            passes,
            first_result: None,
        }
    }

    async fn run(mut self, deliver: impl Fn(Event, Option<Instant>)) {
        let mut state = CheckState {
            passes: self.passes.load(Ordering::Relaxed).then_some(true),
            contradictions: 0,
        };
        sleep(self.delay).await;
        let mut ticks = interval(self.check.interval);
        // After a stall, each check returns to its own place in the interval.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut pending = None;
        // A check that replaces a passing one inherits its result.
        let mut last_pass = state.passes.map(|_| clock::now());
        loop {
            ticks.tick().await;
            let began = clock::now();
            let result = self.probe(&mut pending).await;
            last_pass = if result.is_ok() { Some(began) } else { last_pass };
            if result.is_err() && state.passes == Some(true) {
                let Check { interval, timeout, rise, .. } = self.check;
                let times = CheckTimes::new(interval, timeout, rise);
                deliver(Event::FailedRun(self.name.clone(), times), last_pass);
            }
            let change = state.add(result.is_ok(), self.check.fall, self.check.rise);
            let name = &self.name;
            if state.passes == Some(true) {
                self.means.failed.remove(name);
            } else if let Err(error) = &result {
                self.means.failed.insert(began, name, &self.check.probe, error);
            }
            let Some(passes) = change else { continue };
            let is_declared = self.confinement.is_some();
            let check = if is_declared { self.check.target() } else { name.to_string() };
            match result {
                Ok(()) => tracing::info!(%check, "health check passes"),
                Err(reason) => tracing::warn!(
                    %check,
                    %reason,
                    "health check fails; VIPs that require it move to a node where it passes"
                ),
            }
            self.passes.store(passes, Ordering::Relaxed);
            deliver(Event::Check { check: name.clone(), passes }, last_pass);
            self.first_result = None;
        }
    }

    async fn probe(&self, pending: &mut Pending) -> Result<(), String> {
        let _turn = match &self.confinement {
            Some(confinement) => {
                let turn = confinement.turns.acquire().await;
                if let Some(address) = self.check.address() {
                    confinement.admit(address)?;
                }
                turn.ok()
            }
            None => None,
        };
        probe(&self.check, &self.means, pending).await
    }
}

/// Runs a check once, for `rendezvip doctor`. Returns the reason if it fails.
pub fn run_once(check: &Check, ask: AskNextHop) -> Result<(), String> {
    let means =
        Means { cancelled: Arc::default(), ask, interfaces: None, failed: FailedChecks::default() };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|it| it.to_string())?;
    let result = runtime.block_on(async { probe(check, &means, &mut None).await });
    runtime.shutdown_background();
    result
}

/// A blocking operation that has exceeded its time limit. The next run of the check waits for it
/// instead of starting another.
type Pending = Option<JoinHandle<Result<(), String>>>;

/// Runs a check once. Returns the reason if it fails.
async fn probe(check: &Check, means: &Means, pending: &mut Pending) -> Result<(), String> {
    let limit = check.timeout;
    match &check.probe {
        Probe::Tcp(address) | Probe::Http { address, .. } => {
            let result = timeout(limit, network::probe(check, *address))
                .await
                .map_err(|_| no_answer(limit))?;
            result.map_err(|error| error.to_string())
        }
        Probe::Exec(words) => {
            let words = words.clone();
            let cancelled = Arc::clone(&means.cancelled);
            blocking(pending, limit + KILL_TIME, move || exec(&words, limit, &cancelled)).await
        }
        Probe::File(path) => {
            let path = path.clone();
            blocking(pending, limit, move || match std::fs::metadata(&path) {
                Ok(_) => Ok(()),
                Err(error) => Err(error.to_string()),
            })
            .await
        }
        Probe::NextHop(hop) => {
            let hop = hop.clone();
            let Means { ask, interfaces, .. } = means.clone();
            blocking(pending, limit + SOCKET_TIME, move || ask(&hop, limit, interfaces.as_deref()))
                .await
        }
        Probe::Process(name) => {
            let name = name.clone();
            blocking(pending, limit, move || is_running(Path::new("/proc"), &name)).await
        }
    }
}

fn no_answer(limit: Duration) -> String {
    format!("no answer within {} ms", limit.as_millis())
}

/// Runs a blocking operation in another thread, or waits again for the one that is still running.
async fn blocking(
    pending: &mut Pending,
    limit: Duration,
    operation: impl FnOnce() -> Result<(), String> + Send + 'static,
) -> Result<(), String> {
    let mut task = pending.take().unwrap_or_else(|| tokio::task::spawn_blocking(operation));
    match timeout(limit, &mut task).await {
        Ok(Ok(result)) => result,
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            *pending = Some(task);
            Err(no_answer(limit))
        }
    }
}

/// Runs a program without a shell, in its own process group. The whole group is killed when the
/// program ends.
fn exec(words: &[String], limit: Duration, cancelled: &AtomicBool) -> Result<(), String> {
    let [program, arguments @ ..] = words else { return Err("no program".to_owned()) };
    // Any argument but a path may contain a password, and a shell quotes its script in an error.
    let is_path = |word: &str| word.starts_with('/') && !word.contains(char::is_whitespace);
    let mut secrets = Vec::new();
    for argument in arguments.iter().filter(|argument| !is_path(argument)) {
        secrets.extend(argument.lines().map(str::to_owned));
    }
    let run = Run { limit, cancelled: Some(cancelled), secrets: &secrets, ..Run::default() };
    run.output(Command::new(program).args(arguments).stdout(Stdio::null())).map(drop)
}

/// Succeeds if a process with this name is running.
fn is_running(proc: &Path, name: &str) -> Result<(), String> {
    let entries = std::fs::read_dir(proc).map_err(|error| error.to_string())?;
    let found = entries.flatten().any(|entry| {
        let is_process =
            entry.file_name().to_string_lossy().bytes().all(|byte| byte.is_ascii_digit());
        // A zombie is still listed (proc_pid_stat(5)).
        let is_dead = || {
            let stat = std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
            stat.rsplit_once(") ").is_some_and(|(_, state)| state.starts_with(['Z', 'X']))
        };
        is_process
            && std::fs::read(entry.path().join("comm"))
                .is_ok_and(|comm| comm.trim_ascii_end() == name.as_bytes())
            && !is_dead()
    });
    if found { Ok(()) } else { Err(format!("no process `{name}` is running")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::sync::mpsc::channel;

    const LIMIT: Duration = Duration::from_secs(20);
    const NO_NEXT_HOP: AskNextHop =
        |_, _, _| unreachable!("no check of these tests has a next hop");

    fn run_once(it: &Probe, limit: Duration) -> Result<(), String> {
        super::run_once(
            &Check {
                probe: it.clone(),
                interval: LIMIT,
                timeout: limit,
                fall: 1,
                rise: 1,
                is_localhost: false,
            },
            NO_NEXT_HOP,
        )
    }

    fn exec_of(words: &[&str]) -> Probe {
        Probe::Exec(words.iter().map(|word| (*word).to_owned()).collect())
    }

    #[test]
    fn later_results_count_by_fall_and_rise() {
        let mut state = CheckState::default();
        let results =
            [true, true, false, true, false, false, false, true, true, false, true, true, true];
        let changes: Vec<_> = results.iter().map(|passed| state.add(*passed, 2, 3)).collect();
        let mut expected = vec![None; results.len()];
        (expected[0], expected[5], expected[12]) = (Some(true), Some(false), Some(true));
        assert_eq!(changes, expected);
        assert_eq!(
            CheckState::default().add(false, 5, 5),
            Some(false),
            "the first result counts at once"
        );
    }

    #[test]
    fn tcp_passes_while_a_program_listens() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(run_once(&Probe::Tcp(address), LIMIT), Ok(()));
        // The port of a client's socket. A closed listener would live on in a child process that
        // another test has just forked.
        let client = TcpStream::connect(address).unwrap();
        assert!(run_once(&Probe::Tcp(client.local_addr().unwrap()), LIMIT).is_err());
    }

    #[test]
    fn http_passes_from_200_to_399() {
        for (answer, passes) in [
            ("HTTP/1.1 200 OK\r\n\r\n", true),
            ("HTTP/1.0 302 Found\r\n\r\n", true),
            // As from `echo … | nc -l`.
            ("HTTP/1.1 200 OK\n", true),
            ("HTTP/1.1 404 Not Found\r\n\r\n", false),
            ("HTTP/1.1 503\r\n", false),
            ("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", true),
            ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503\r\n", false),
            ("HTTP/1.1 100 Continue\r\n", false),
            ("SSH-2.0-x\r\n", false),
            ("", false),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let server = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                let mut request = [0; 1024];
                let count = stream.read(&mut request).unwrap();
                stream.write_all(answer.as_bytes()).unwrap();
                String::from_utf8_lossy(&request[..count]).into_owned()
            });
            let it = Probe::Http {
                address,
                host: "vip.example".to_owned(),
                path: "/health?x=1".to_owned(),
                tls: false,
            };
            assert_eq!(run_once(&it, LIMIT).is_ok(), passes, "{answer}");
            let request = server.join().unwrap();
            assert!(
                request.starts_with("GET /health?x=1 HTTP/1.1\r\nHost: vip.example\r\n"),
                "{request}"
            );
        }
    }

    #[test]
    fn exec_passes_by_exit_code_without_a_shell() {
        assert_eq!(run_once(&exec_of(&["/bin/true"]), LIMIT), Ok(()));
        assert_eq!(
            run_once(&exec_of(&["/bin/false"]), LIMIT),
            Err("/bin/false exited with 1".to_owned())
        );
        assert!(run_once(&exec_of(&["/nonexistent/program"]), LIMIT).is_err());
        assert_eq!(run_once(&exec_of(&["/usr/bin/test", "$HOME", "=", "$HOME"]), LIMIT), Ok(()));
        let folder = tempfile::tempdir().unwrap();
        let made = folder.path().join("made");
        let _ = run_once(&exec_of(&["/bin/echo", &format!("; touch {}", made.display())]), LIMIT);
        assert!(!made.exists());
    }

    #[test]
    fn slow_program_is_killed_with_its_children() {
        let folder = tempfile::tempdir().unwrap();
        let (pid, late) = (folder.path().join("pid"), folder.path().join("late"));
        let script =
            format!("echo $$ > {}; (sleep 3; touch {}) & sleep 60", pid.display(), late.display());
        // Not by `run_once`: on a busy machine, its own time limit may end first.
        let words = ["/bin/sh".to_owned(), "-c".to_owned(), script];
        let result = exec(&words, Duration::from_secs(1), &AtomicBool::new(false));
        assert_eq!(result, Err("/bin/sh did not end within 1000 ms".to_owned()));
        let pid = std::fs::read_to_string(pid).unwrap();
        assert!(!Path::new("/proc").join(pid.trim()).exists(), "{pid}");
        std::thread::sleep(Duration::from_secs(3));
        assert!(!late.exists(), "a child process survived");
    }

    /// Otherwise each run leaves a process behind, until the host cannot start any more.
    #[test]
    fn background_processes_are_killed() {
        let folder = tempfile::tempdir().unwrap();
        let pid = folder.path().join("pid");
        let script = format!("sleep 60 & echo $! > {}; exit 0", pid.display());
        assert_eq!(run_once(&exec_of(&["/bin/sh", "-c", &script]), LIMIT), Ok(()));
        let pid = std::fs::read_to_string(pid).unwrap();
        let state =
            || std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
        let lives = || !state().is_empty() && !state().contains(") Z");
        (0..100)
            .take_while(|_| lives())
            .for_each(|_| std::thread::sleep(Duration::from_millis(20)));
        assert!(!lives(), "{}", state());
    }

    /// `exited with 1` alone names no cause. A program that writes more than a pipe holds must not
    /// wait.
    #[test]
    fn failed_program_is_quoted() {
        let script =
            "yes 0123456789 | head -c 300000 >&2; echo >&2; echo 'no route to host' >&2; exit 3";
        let result = run_once(&exec_of(&["/bin/sh", "-c", script]), LIMIT);
        assert_eq!(result, Err("/bin/sh exited with 3: no route to host".to_owned()));
    }

    #[test]
    fn zombie_is_not_running() {
        let folder = tempfile::tempdir().unwrap();
        for (pid, name, state) in [(1, "dead", 'Z'), (2, "(odd) Z", 'S')] {
            let of = folder.path().join(pid.to_string());
            std::fs::create_dir(&of).unwrap();
            std::fs::write(of.join("comm"), format!("{name}\n")).unwrap();
            std::fs::write(of.join("stat"), format!("{pid} ({name}) {state} 1 1")).unwrap();
        }
        assert!(is_running(folder.path(), "dead").is_err());
        assert_eq!(is_running(folder.path(), "(odd) Z"), Ok(()));
    }

    #[test]
    fn file_and_process_pass_while_they_exist() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ready");
        assert!(run_once(&Probe::File(path.clone()), LIMIT).is_err());
        std::fs::write(&path, "").unwrap();
        assert_eq!(run_once(&Probe::File(path), LIMIT), Ok(()));
        let me = std::fs::read_to_string("/proc/self/comm").unwrap();
        assert_eq!(run_once(&Probe::Process(me.trim().to_owned()), LIMIT), Ok(()));
        assert!(run_once(&Probe::Process("no-such-process".to_owned()), LIMIT).is_err());
    }

    #[test]
    fn only_changes_are_delivered() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ready");
        std::fs::write(&path, "").unwrap();
        let check = Check {
            probe: Probe::File(path.clone()),
            interval: Duration::from_millis(10),
            timeout: LIMIT,
            fall: 2,
            rise: 3,
            is_localhost: false,
        };
        let (results, inbox) = channel();
        let checks = Checks::start(
            [("ready".parse().unwrap(), check)],
            &Allow::default(),
            NO_NEXT_HOP,
            move |event, last_pass| {
                let Event::Check { passes, .. } = event else { return };
                let _ = results.send((passes, last_pass));
            },
        )
        .unwrap();
        let next_with_time = || inbox.recv_timeout(LIMIT).unwrap();
        let next = || next_with_time().0;
        assert!(!next(), "a check fails until it has passed once");
        assert!(next());
        let removed = clock::now();
        std::fs::remove_file(&path).unwrap();
        let (passes, last_pass) = next_with_time();
        assert!(
            !passes && last_pass.is_some_and(|at| at < removed + Duration::from_millis(5)),
            "{last_pass:?}"
        );
        std::fs::write(&path, "").unwrap();
        assert!(next());
        assert!(inbox.recv_timeout(Duration::from_millis(200)).is_err(), "nothing has changed");
        drop(checks);
        assert!(inbox.recv_timeout(LIMIT).is_err(), "the thread has ended");
    }
}
