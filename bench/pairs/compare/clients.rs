//! TCP clients, each on a thread of its own, and what becomes of them.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle, sleep};
use std::time::Duration;

use super::rules::counts::{Habit, Half};
use super::server::{PORT, SUBSCRIBE};
use crate::Fallible;
use rendezvip_lab::link::Mac;
use rendezvip_lab::namespace::Host;
use rendezvip_lab::now;
use rendezvip_stage::hosts::run_on_threads;

const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// TCP retransmits after 13 s and after 27 s, so this outlasts every event with its failback.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
/// Allows for five retransmissions of a request after the event.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);
/// Allows for four retransmissions of the server's message.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for which a new client tries to connect: twice keepalived's time to a takeover.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(7);
/// The duration of a series of new clients, and their number.
pub(super) const SERIES: Duration = Duration::from_secs(60);
const SERIES_CLIENTS: u32 = 240;
/// Ends an attempt to connect before TCP repeats the SYN.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(900);

#[derive(Debug, Clone, Copy)]
pub(super) enum Fate {
    /// The connection works, with the server on this host.
    Open(Mac),
    Reset,
    Hung,
}

/// A client with an open connection.
pub(super) struct Client {
    pub habit: Habit,
    is_event_over: Arc<OnceLock<()>>,
    thread: JoinHandle<Fate>,
}

impl Client {
    pub(super) fn connect(host: &Host, vip: IpAddr, habit: Habit) -> io::Result<Self> {
        let (mut stream, server) = host.run(move || connect(vip, CONNECT_TIMEOUT))?;
        stream.set_read_timeout(Some(BUSY_TIMEOUT))?;
        request(&mut stream, if habit == Habit::Waiting { SUBSCRIBE } else { b'?' })?;
        let is_event_over = Arc::new(OnceLock::new());
        let signal = Arc::clone(&is_event_over);
        let thread = thread::spawn(move || match talk(&mut stream, habit, &signal) {
            Ok(()) => Fate::Open(server),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Fate::Hung,
            Err(_) => Fate::Reset,
        });
        Ok(Self { habit, is_event_over, thread })
    }

    /// Lets the client use its connection for the last time.
    pub(super) fn wake(&self) {
        let _ = self.is_event_over.set(());
    }

    pub(super) fn fate(self) -> Fallible<Fate> {
        self.thread.join().map_err(|_| "a client panicked".into())
    }
}

/// Whether a new client, which retries for a while, reaches a server.
pub(super) fn is_new_client_served(host: &Host, vip: IpAddr) -> bool {
    let deadline = now() + CONNECT_TIMEOUT;
    let results = run_on_threads(host, 1, || {
        while now() < deadline {
            if connect(vip, Duration::from_millis(500)).is_ok() {
                return true;
            }
            sleep(REQUEST_INTERVAL);
        }
        false
    });
    results.is_ok_and(|results| results == [true])
}

/// Sends a series of new clients at even intervals. Returns an entry for each that fails.
pub(super) fn failures_in_series(host: &Host, vip: IpAddr) -> io::Result<Vec<Half>> {
    let results = run_on_threads(host, 1, || {
        let began = now();
        let mut attempts = Vec::new();
        for number in 0..SERIES_CLIENTS {
            sleep((began + SERIES * number / SERIES_CLIENTS).since(now()));
            let half = if number < SERIES_CLIENTS / 2 { Half::First } else { Half::Second };
            attempts.push((half, thread::spawn(move || connect(vip, ATTEMPT_TIMEOUT).is_ok())));
        }
        let mut failures = Vec::new();
        for (half, attempt) in attempts {
            if !attempt.join().unwrap_or(false) {
                failures.push(half);
            }
        }
        failures
    })?;
    Ok(results.concat())
}

fn connect(vip: IpAddr, timeout: Duration) -> io::Result<(TcpStream, Mac)> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::new(vip, PORT), timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    let mut server = Mac::default();
    stream.read_exact(&mut server)?;
    Ok((stream, server))
}

fn talk(stream: &mut TcpStream, habit: Habit, is_event_over: &OnceLock<()>) -> io::Result<()> {
    while habit == Habit::Busy && is_event_over.get().is_none() {
        request(stream, b'?')?;
        sleep(REQUEST_INTERVAL);
    }
    is_event_over.wait();
    if habit == Habit::Waiting {
        stream.set_read_timeout(Some(MESSAGE_TIMEOUT))?;
        stream.read_exact(&mut [0])?;
    }
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    request(stream, b'?')
}

fn request(stream: &mut TcpStream, byte: u8) -> io::Result<()> {
    stream.write_all(&[byte])?;
    stream.read_exact(&mut [0])
}
