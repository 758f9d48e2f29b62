//! Clients that send requests on open connections, and record what becomes of each.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Barrier, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rendezvip_lab::connections::PORT;
use rendezvip_lab::now;
use rendezvip_stage::stage::Stage;
use rendezvip_types::time::Instant;
use socket2::{Domain, Socket, Type};

/// The clients of each VIP.
const HABITS: [Habit; 6] =
    [Habit::Busy, Habit::Busy, Habit::Busy, Habit::Idle, Habit::Idle, Habit::Idle];
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// These requests outlast the two seconds after which the nodes count their connections again.
const REQUESTS_AFTER_MOVE: usize = 25;
/// Long enough for six retransmissions.
const HANGS_AFTER: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Habit {
    /// Sends requests during the move.
    Busy,
    /// Sends nothing until the move is over.
    Idle,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Works,
    Reset,
    Hangs,
    NeverOpened,
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub vip: IpAddr,
    pub fate: Fate,
    /// The longest wait for the handshake, a reply or the reset.
    pub longest_wait: Duration,
    pub waited_since: Instant,
}

pub(super) struct Clients {
    threads: Vec<JoinHandle<Outcome>>,
    moved: Arc<OnceLock<()>>,
}

impl Clients {
    /// Returns once each client has its connection, or has failed to get one.
    pub(super) fn connect(stage: &Stage) -> Self {
        let moved = Arc::new(OnceLock::new());
        let connected = Arc::new(Barrier::new(stage.vips().len() * HABITS.len() + 1));
        let mut threads = Vec::new();
        for vip in stage.vips() {
            for habit in HABITS {
                let client = Client::new(stage, vip);
                let connected = connected.clone();
                let moved = moved.clone();
                threads.push(thread::spawn(move || client.run(habit, &connected, &moved)));
            }
        }
        connected.wait();
        Self { threads, moved }
    }

    /// Tells the clients that the move is over, and waits for their last requests.
    pub(super) fn finish(self) -> Vec<Outcome> {
        self.moved.set(()).unwrap();
        self.threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    }
}

struct Client {
    socket: Socket,
    outcome: Outcome,
}

impl Client {
    fn new(stage: &Stage, vip: IpAddr) -> Self {
        let domain = if vip.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 };
        let host = stage.cluster.segment.client();
        let socket = host.run(move || Socket::new(domain, Type::STREAM, None)).unwrap();
        socket.set_read_timeout(Some(HANGS_AFTER)).unwrap();
        // A closed socket must not retransmit during the next move.
        socket.set_linger(Some(Duration::ZERO)).unwrap();
        let outcome = Outcome {
            vip,
            fate: Fate::NeverOpened,
            longest_wait: Duration::ZERO,
            waited_since: now(),
        };
        Self { socket, outcome }
    }

    fn run(mut self, habit: Habit, connected: &Barrier, moved: &OnceLock<()>) -> Outcome {
        let server = SocketAddr::new(self.outcome.vip, PORT);
        let opened = self.timed(|socket| {
            socket.connect_timeout(&server.into(), HANGS_AFTER)?;
            socket.read_exact(&mut [0])
        });
        connected.wait();
        if opened.is_ok() {
            self.outcome.fate = match self.talk(habit, moved).map_err(|error| error.kind()) {
                Ok(()) => Fate::Works,
                Err(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => Fate::Reset,
                Err(ErrorKind::WouldBlock) => Fate::Hangs,
                Err(other) => panic!("a connection to {server} ends with {other:?}"),
            };
        }
        self.outcome
    }

    fn talk(&mut self, habit: Habit, moved: &OnceLock<()>) -> io::Result<()> {
        while habit == Habit::Busy && moved.get().is_none() {
            self.request()?;
        }
        moved.wait();
        (0..REQUESTS_AFTER_MOVE).try_for_each(|_| self.request())
    }

    fn request(&mut self) -> io::Result<()> {
        thread::sleep(REQUEST_INTERVAL);
        self.timed(|socket| {
            socket.write_all(b"?")?;
            socket.read_exact(&mut [0])
        })
    }

    fn timed(&mut self, exchange: impl FnOnce(&mut Socket) -> io::Result<()>) -> io::Result<()> {
        let start = now();
        let result = exchange(&mut self.socket);
        let wait = now().since(start);
        if wait > self.outcome.longest_wait {
            self.outcome.longest_wait = wait;
            self.outcome.waited_since = start;
        }
        result
    }
}
