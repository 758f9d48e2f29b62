//! Open TCP connections and UDP flows to VIPs, or through them: do they outlive a change?
//!
//! In: servers on nodes, a client and VIPs. Out: connections that broke, that got no answer, and
//! the longest pause of the others.
//! Not here: new connections and pings (`client`).

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::namespace::Host;
use super::{LabError, Step, now};
use rendezvip_agent::system::thread;
use rendezvip_types::time::Instant;

/// Port of the servers.
pub const PORT: u16 = 7001;
/// Interval between two words on a connection.
const INTERVAL: Duration = Duration::from_millis(100);
/// A word without an answer is followed by another after this time: a dead server may have
/// acknowledged the first, and only a client that sends something learns of the server's death.
const REPEAT: Duration = Duration::from_millis(200);
/// Patience with a new connection.
const PATIENCE: Duration = Duration::from_secs(3);
/// A word without an answer for this long counts as unanswered.
const UNANSWERED: Duration = Duration::from_secs(1);

/// Answers connections to any address of a host until the lab ends. The first byte is `name`, the
/// rest an echo.
pub fn serve(host: &Host, name: u8) -> Result<(), LabError> {
    let step = || "start a server".to_owned();
    let listener = host.run(|| TcpListener::bind(("::", PORT))).step(step)?;
    let socket = host.run(|| UdpSocket::bind(("::", PORT))).step(step)?;
    let accept = move || {
        for stream in listener.incoming().flatten() {
            // A connection that cannot be served shows in the client's report.
            let _ = std::thread::Builder::new()
                .stack_size(64 * 1024)
                .spawn(move || echo_stream(stream, name));
        }
    };
    thread::start("server", accept).map(drop).step(step)?;
    thread::start("server", move || echo(&socket, name)).map(drop).step(step)
}

fn echo_stream(mut stream: TcpStream, name: u8) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.write_all(&[name])?;
    let mut word = [0; 1];
    loop {
        stream.read_exact(&mut word)?;
        stream.write_all(&word)?;
    }
}

/// Answers each datagram with the server's name and the sender's port and address.
fn echo(socket: &UdpSocket, name: u8) {
    while let Ok((_, from)) = socket.recv_from(&mut [0; 16]) {
        let _ = socket.send_to(format!("{}{from}", char::from(name)).as_bytes(), from);
    }
}

/// A UDP socket as a stream. An answer counts only if the server sees the same sender as at first:
/// a translation may have changed.
#[derive(Debug)]
struct Flow {
    socket: UdpSocket,
    /// The server's first answer.
    first: Vec<u8>,
}

impl Read for Flow {
    fn read(&mut self, word: &mut [u8]) -> io::Result<usize> {
        let mut answer = [0; 64];
        let length = self.socket.recv(&mut answer)?;
        if self.first.is_empty() {
            self.first = answer[..length].to_vec();
        }
        if self.first != answer[..length] {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        word[0] = answer[0];
        Ok(1)
    }
}

impl Write for Flow {
    fn write(&mut self, words: &[u8]) -> io::Result<usize> {
        self.socket.send(words)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsFd for Flow {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// A connection of either protocol.
trait Stream: Read + Write + AsFd + Send + std::fmt::Debug {}
impl<S: Read + Write + AsFd + Send + std::fmt::Debug> Stream for S {}

/// One open connection.
#[derive(Debug)]
struct Connection {
    stream: Box<dyn Stream>,
    vip: IpAddr,
    /// The server that accepted the connection.
    server: u8,
    /// When the last word was sent, if it has no answer yet.
    asked: Option<Instant>,
    next: Instant,
    longest: Duration,
    broke_at: Option<Instant>,
}

/// Connections of a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Connections by the server that accepted them.
    pub by_server: BTreeMap<char, usize>,
    /// Connections that were reset or closed.
    pub broken: usize,
    /// When the first connection to each address broke, on the wall clock.
    pub first_broken: BTreeMap<IpAddr, Instant>,
    /// Connections whose last word got no answer for a second.
    pub unanswered: usize,
    /// The longest wait for an answer.
    pub longest: Duration,
}

impl Report {
    /// Whether all connections continue.
    pub const fn all_go_on(&self) -> bool {
        self.lost() == 0
    }

    /// Connections that do not.
    pub const fn lost(&self) -> usize {
        self.broken + self.unanswered
    }
}

/// A client that keeps connections open and says a word on each every 100 ms, until it is dropped.
#[derive(Debug)]
pub struct OpenConnections {
    ask: Sender<Sender<Report>>,
    _thread: thread::Joined,
}

impl OpenConnections {
    /// Opens the given number of TCP connections to each VIP.
    pub fn open(
        client: &Host,
        vips: impl IntoIterator<Item = IpAddr>,
        count: usize,
    ) -> Result<Self, LabError> {
        Self::open_by(connect, client, vips, count)
    }

    /// Opens the given number of UDP flows to each VIP.
    pub fn open_flows(
        client: &Host,
        vips: impl IntoIterator<Item = IpAddr>,
        count: usize,
    ) -> Result<Self, LabError> {
        Self::open_by(connect_flow, client, vips, count)
    }

    fn open_by(
        connect: fn(IpAddr) -> io::Result<Connection>,
        client: &Host,
        vips: impl IntoIterator<Item = IpAddr>,
        count: usize,
    ) -> Result<Self, LabError> {
        let vips: Vec<IpAddr> =
            vips.into_iter().flat_map(|vip| std::iter::repeat_n(vip, count)).collect();
        let opened =
            client.run(move || vips.into_iter().map(connect).collect::<io::Result<Vec<_>>>());
        let mut connections = opened.step(|| "connect to a VIP".to_owned())?;
        let (ask, asked) = channel();
        let thread = thread::Joined::start("connections", move || talk(&mut connections, &asked))
            .step(|| "start a client".to_owned())?;
        Ok(Self { ask, _thread: thread })
    }

    /// The state of the connections until now.
    pub fn report(&self) -> Report {
        let (answer, report) = channel();
        let _ = self.ask.send(answer);
        report.recv().unwrap_or_default()
    }
}

fn connect(vip: IpAddr) -> io::Result<Connection> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::new(vip, PORT), PATIENCE)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut server = [0; 1];
    stream.read_exact(&mut server)?;
    stream.set_nonblocking(true)?;
    Ok(Connection::new(Box::new(stream), vip, server[0]))
}

fn connect_flow(vip: IpAddr) -> io::Result<Connection> {
    let own: IpAddr = if vip.is_ipv4() { [0; 4].into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((own, 0))?;
    socket.connect((vip, PORT))?;
    socket.set_read_timeout(Some(PATIENCE))?;
    let mut flow = Flow { socket, first: Vec::new() };
    flow.write_all(b"x")?;
    let mut server = [0; 1];
    flow.read_exact(&mut server)?;
    flow.socket.set_nonblocking(true)?;
    Ok(Connection::new(Box::new(flow), vip, server[0]))
}

impl Connection {
    fn new(stream: Box<dyn Stream>, vip: IpAddr, server: u8) -> Self {
        Self {
            stream,
            vip,
            server,
            asked: None,
            next: now(),
            longest: Duration::ZERO,
            broke_at: None,
        }
    }

    const fn is_broken(&self) -> bool {
        self.broke_at.is_some()
    }

    fn say(&mut self, now: Instant) {
        match self.stream.write_all(b"x") {
            Ok(()) => (self.asked, self.next) = (Some(now), now + INTERVAL),
            Err(_) => self.broke_at = Some(now),
        }
    }

    fn insist(&mut self, now: Instant) {
        self.next = now;
        let said = self.stream.write_all(b"x");
        self.broke_at =
            said.is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock).then_some(now);
    }

    fn hear(&mut self, now: Instant) {
        match self.stream.read(&mut [0; 16]) {
            Ok(0) => self.broke_at = Some(now),
            Ok(_) => {
                self.longest =
                    self.longest.max(self.asked.take().map_or(Duration::ZERO, |at| now.since(at)))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => self.broke_at = Some(now),
        }
    }
}

fn talk(connections: &mut [Connection], asked: &Receiver<Sender<Report>>) {
    loop {
        match asked.try_recv() {
            Ok(answer) => drop(answer.send(report(connections))),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return,
        }
        let start = now();
        for one in connections.iter_mut() {
            if !one.is_broken() && one.asked.is_none() && one.next <= start {
                one.say(start);
            }
        }
        for one in connections.iter_mut() {
            if !one.is_broken() && one.asked.is_some() && one.next + REPEAT <= start {
                one.insist(start);
            }
        }
        let waiting: Vec<usize> = (0..connections.len())
            .filter(|at| connections[*at].asked.is_some() && !connections[*at].is_broken())
            .collect();
        let mut fds: Vec<PollFd<'_>> = waiting
            .iter()
            .map(|at| PollFd::new(connections[*at].stream.as_fd(), PollFlags::POLLIN))
            .collect();
        let _ = poll(&mut fds, PollTimeout::from(5_u8));
        let is_ready = |fd: &PollFd<'_>| fd.revents().is_some_and(|events| !events.is_empty());
        let ready: Vec<usize> =
            fds.iter().zip(waiting).filter(|(fd, _)| is_ready(fd)).map(|(_, at)| at).collect();
        let now = now();
        for at in ready {
            connections[at].hear(now);
        }
    }
}

fn report(connections: &[Connection]) -> Report {
    let now = now();
    let mut report = Report::default();
    for one in connections {
        *report.by_server.entry(char::from(one.server)).or_default() += 1;
        let waits = one.asked.map_or(Duration::ZERO, |at| now.since(at));
        report.broken += usize::from(one.is_broken());
        if let Some(at) = one.broke_at {
            report
                .first_broken
                .entry(one.vip)
                .and_modify(|first| *first = at.min(*first))
                .or_insert(at);
        }
        report.unanswered += usize::from(!one.is_broken() && waits > UNANSWERED);
        report.longest = report.longest.max(one.longest).max(if one.is_broken() {
            Duration::ZERO
        } else {
            waits
        });
    }
    report
}
