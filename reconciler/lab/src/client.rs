//! A client: is the service on each VIP available?
//!
//! In: VIPs to probe. Out: the longest silence of each VIP, when it began, and the number of
//! unanswered probes. Each probe is an ICMP echo through the kernel's own neighbour table, every
//! few milliseconds. ARP and NDP therefore affect it like any other client.
//! Not here: which host claims a VIP (`bystander`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::socket::sockopt::{RcvBuf, ReceiveTimestampns};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, SockaddrIn6,
    SockaddrLike, SockaddrStorage, sendto, setsockopt, socket,
};

use super::namespace::Host;
use super::pace::Pace;
use super::{LabError, Step, now, receive};
use pnet_packet::util::checksum;
use rendezvip_agent::system::thread::Joined;
use rendezvip_types::time::Instant;

/// Interval between probes of each VIP.
pub const INTERVAL: Duration = Duration::from_millis(5);

/// Age at which an unanswered probe counts as lost.
const LOST_AFTER: Duration = Duration::from_millis(200);

/// The first four bytes of a probe's payload, which distinguish it from other echo requests.
const MARK: [u8; 4] = *b"rvip";

/// Measurements of one VIP since the last [`Client::mark`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Service {
    /// Probes sent.
    pub sent: u64,
    /// Probes without an answer.
    pub lost: u64,
    /// The longest time between two answers with an unanswered or late probe between them; zero if
    /// there was none. An ongoing silence counts up to now.
    pub longest: Duration,
    /// The start of that silence: the last answer before it.
    pub began: Option<Instant>,
    /// Whether the silence is ongoing.
    pub ongoing: bool,
}

/// Probes of one VIP.
#[derive(Debug, Default)]
struct Probes {
    next: u64,
    /// Number and time of probes without an answer so far, oldest first.
    pending: VecDeque<(u64, Instant)>,
    last_answer: Option<Instant>,
    service: Service,
    /// The first number sent after the mark.
    marked: u64,
}

impl Probes {
    fn sent(&mut self, at: Instant) -> u64 {
        let number = self.next;
        self.next += 1;
        self.pending.push_back((number, at));
        self.service.sent += 1;
        number
    }

    fn answered(&mut self, number: u64, at: Instant) {
        let Some(position) = self.pending.iter().position(|(pending, _)| *pending == number) else {
            return;
        };
        // Answers arrive in order on one segment, so older probes will get none.
        let (_, sent) = self.pending[position];
        let (_, oldest) = self.pending[0];
        let skipped =
            self.pending.drain(..position).filter(|(number, _)| *number >= self.marked).count();
        self.pending.pop_front();
        self.service.lost += u64::try_from(skipped).unwrap_or(u64::MAX);
        let late = at.since(sent) > INTERVAL * 4;
        if (position > 0 || late) && number >= self.marked {
            // Since the last answer, or since the first probe if there was none.
            let began = self.last_answer.map_or(oldest, |answer| answer.min(oldest));
            if at.since(began) > self.service.longest {
                self.service.longest = at.since(began);
                self.service.began = Some(began);
            }
        }
        self.last_answer = Some(at);
    }

    fn report(&self, now: Instant) -> Service {
        let mut service = self.service;
        let overdue = self
            .pending
            .iter()
            .filter(|(number, at)| *number >= self.marked && now.since(*at) > LOST_AFTER);
        service.lost += u64::try_from(overdue.count()).unwrap_or(u64::MAX);
        if let Some((_, oldest)) =
            self.pending.front().filter(|(_, at)| now.since(*at) > INTERVAL * 4)
        {
            let began = self.last_answer.map_or(*oldest, |answer| answer.min(*oldest));
            service.ongoing = true;
            if now.since(began) > service.longest {
                service.longest = now.since(began);
                service.began = Some(began);
            }
        }
        service
    }

    fn mark(&mut self) {
        self.service = Service::default();
        self.marked = self.next;
        // An ongoing silence stays in the count; earlier losses do not.
        let oldest = self.pending.front().copied();
        self.pending.retain(|probe| Some(*probe) == oldest);
    }
}

#[derive(Debug)]
struct Shared {
    vips: Mutex<BTreeMap<IpAddr, Probes>>,
    changed: Condvar,
    sockets: Sockets,
    pace: Pace,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Probes>> {
        self.vips.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Probes until it is dropped.
#[derive(Debug)]
pub struct Client {
    shared: Arc<Shared>,
    marked: Mutex<Instant>,
    _thread: Joined,
}

impl Client {
    /// Starts a client inside `host`, without any VIP to probe.
    pub fn start(host: &Host) -> Result<Self, LabError> {
        let sockets = host.run(Sockets::open).step(|| "open the client's sockets".to_owned())?;
        let shared = Arc::new(Shared {
            vips: Mutex::default(),
            changed: Condvar::new(),
            sockets,
            pace: Pace::new(INTERVAL),
        });
        let probing = Arc::clone(&shared);
        let thread = Joined::start("client", move || probe(&probing))
            .step(|| "start the client".to_owned())?;
        Ok(Self { shared, marked: Mutex::new(now()), _thread: thread })
    }

    /// Probes exactly these VIPs from now on.
    pub fn watch(&self, vips: &BTreeSet<IpAddr>) {
        let mut probes = self.shared.lock();
        probes.retain(|vip, _| vips.contains(vip));
        for vip in vips {
            probes.entry(*vip).or_default();
        }
    }

    /// Sets another interval than [`INTERVAL`], for more VIPs than a machine can probe that often.
    pub fn pace(&self, pace: Duration) {
        self.shared.pace.set(pace);
    }

    /// Pauses or resumes the probes.
    pub fn pause(&self, paused: bool) {
        self.shared.pace.pause(paused);
    }

    /// Resets the measurements.
    pub fn mark(&self) {
        self.shared.lock().values_mut().for_each(Probes::mark);
        *self.marked.lock().unwrap_or_else(PoisonError::into_inner) = now();
    }

    /// Resets the measurements of one VIP.
    pub(crate) fn mark_one(&self, vip: IpAddr) {
        if let Some(probes) = self.shared.lock().get_mut(&vip) {
            probes.mark();
        }
    }

    /// The time of the last mark.
    pub fn marked(&self) -> Instant {
        *self.marked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The measurements of each VIP since the last mark.
    pub fn report(&self) -> BTreeMap<IpAddr, Service> {
        let mut vips = self.shared.lock();
        let now = now();
        // The thread that reads the replies may be waiting for a CPU.
        take(&self.shared.sockets, &mut vips);
        vips.iter().map(|(vip, probes)| (*vip, probes.report(now))).collect()
    }

    /// The lost probes since the last mark in words, with the time from `since` to each silence.
    pub fn losses(&self, since: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        for (vip, service) in self.report().iter().filter(|(_, service)| service.lost > 0) {
            let silence = service.longest.as_millis();
            let began = service.began.map(|at| format!(", {} ms in", at.since(since).as_millis()));
            let began = began.unwrap_or_default();
            lines.push(format!("{} of {vip}, silent for {silence} ms{began}", service.lost));
        }
        lines
    }

    /// Waits until every VIP in `vips` has answered a probe that is sent from now on. False if
    /// `limit` passes first.
    pub fn answered(&self, vips: &BTreeSet<IpAddr>, limit: Duration) -> bool {
        let asked = now();
        let probes = self.shared.lock();
        let missing = |probes: &mut BTreeMap<IpAddr, Probes>| {
            vips.iter().any(|vip| {
                probes.get(vip).and_then(|probes| probes.last_answer).is_none_or(|at| at < asked)
            })
        };
        let (mut probes, _) = self
            .shared
            .changed
            .wait_timeout_while(probes, limit, missing)
            .unwrap_or_else(PoisonError::into_inner);
        !missing(&mut probes)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.shared.pace.end();
    }
}

/// A raw ICMP socket for each address family.
#[derive(Debug)]
struct Sockets {
    v4: OwnedFd,
    v6: OwnedFd,
}

impl Sockets {
    fn open() -> nix::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let v4 = socket(AddressFamily::Inet, SockType::Raw, flags, SockProtocol::Icmp)?;
        let v6 = socket(AddressFamily::Inet6, SockType::Raw, flags, SockProtocol::IcmpV6)?;
        for socket in [&v4, &v6] {
            setsockopt(socket, ReceiveTimestampns, &true)?;
            setsockopt(socket, RcvBuf, &(4 << 20))?;
        }
        Ok(Self { v4, v6 })
    }

    fn ask(&self, vip: IpAddr, number: u64) {
        // Type, code, checksum (the kernel's work for ICMPv6), identifier, sequence, payload.
        let mut echo = [0_u8; 20];
        echo[6..8].copy_from_slice(&number.to_be_bytes()[6..]);
        echo[8..12].copy_from_slice(&MARK);
        echo[12..].copy_from_slice(&number.to_be_bytes());
        // An error (no route, neighbour unreachable) counts as an unanswered probe, as for any
        // client.
        let _ = match vip {
            IpAddr::V4(vip) => {
                echo[0] = 8;
                let sum = checksum(&echo, 1);
                echo[2..4].copy_from_slice(&sum.to_be_bytes());
                let to = SockaddrIn::from(SocketAddrV4::new(vip, 0));
                sendto(self.v4.as_raw_fd(), &echo, &to, MsgFlags::MSG_DONTWAIT)
            }
            IpAddr::V6(vip) => {
                echo[0] = 128;
                let to = SockaddrIn6::from(SocketAddrV6::new(vip, 0, 0, 0));
                sendto(self.v6.as_raw_fd(), &echo, &to, MsgFlags::MSG_DONTWAIT)
            }
        };
    }

    /// Reads all answers that have arrived.
    fn drain(&self, answered: &mut impl FnMut(IpAddr, u64, Instant)) {
        // IPv4 raw sockets deliver the IP header too (raw(7)).
        for (socket, reply, skip_header) in [(&self.v4, 0_u8, true), (&self.v6, 129, false)] {
            let mut buffer = [0_u8; 256];
            while let Some((length, from, at)) = receive::<SockaddrStorage>(socket, &mut buffer) {
                let packet = buffer.get(..length).unwrap_or_default();
                let header = if skip_header {
                    packet.first().map_or(0, |byte| usize::from(byte & 0x0f) * 4)
                } else {
                    0
                };
                let echo = packet.get(header..).unwrap_or_default();
                if echo.len() < 20 || echo[0] != reply || echo[8..12] != MARK {
                    continue;
                }
                let Some(number) = echo[12..].first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
                else {
                    continue;
                };
                if let Some(from) = from.as_ref().and_then(address) {
                    answered(from, number, at);
                }
            }
        }
    }
}

fn address(storage: &SockaddrStorage) -> Option<IpAddr> {
    match storage.family()? {
        AddressFamily::Inet => storage.as_sockaddr_in().map(|from| from.ip().into()),
        AddressFamily::Inet6 => storage.as_sockaddr_in6().map(|from| from.ip().into()),
        _ => None,
    }
}

fn probe(shared: &Shared) {
    let sockets = &shared.sockets;
    let listen = || {
        take(sockets, &mut shared.lock());
        shared.changed.notify_all();
    };
    shared.pace.go_on(&[sockets.v4.as_fd(), sockets.v6.as_fd()], || ask_all(shared), listen);
}

/// Sends a probe to each VIP.
fn ask_all(shared: &Shared) {
    /// Number of probes whose answers fit the default receive buffer.
    const BURST: usize = 64;
    let sockets = &shared.sockets;
    let mut vips = shared.lock();
    let all: Vec<IpAddr> = vips.keys().copied().collect();
    for burst in all.chunks(BURST) {
        for vip in burst {
            if let Some(probes) = vips.get_mut(vip) {
                // This thread may wait for a CPU before it sends. With an earlier time, the
                // answer would seem late.
                sockets.ask(*vip, probes.next);
                probes.sent(now());
            }
        }
        take(sockets, &mut vips);
    }
}

fn take(sockets: &Sockets, vips: &mut BTreeMap<IpAddr, Probes>) {
    sockets.drain(&mut |vip, number, at| {
        if let Some(probes) = vips.get_mut(&vip) {
            probes.answered(number, at);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    #[test]
    fn answered_probes_mean_no_silence() {
        let mut probes = Probes::default();
        for tick in 0..100 {
            let number = probes.sent(at(tick * 5));
            probes.answered(number, at(tick * 5));
        }
        assert_eq!(probes.report(at(500)), Service { sent: 100, ..Service::default() });
    }

    #[test]
    fn silence_lasts_from_answer_to_answer() {
        let mut probes = Probes::default();
        let first = probes.sent(at(0));
        probes.answered(first, at(1));
        for tick in 1..=20 {
            probes.sent(at(tick * 5));
        }
        let seen = probes.report(at(101));
        assert_eq!((seen.longest, seen.ongoing), (Duration::from_millis(100), true));
        probes.answered(20, at(101));
        let seen = probes.report(at(101));
        assert_eq!(
            (seen.lost, seen.longest, seen.began, seen.ongoing),
            (19, Duration::from_millis(100), Some(at(1)), false)
        );
    }

    /// The kernel holds a probe back until it has found the neighbour.
    #[test]
    fn late_answer_counts_as_silence() {
        let mut probes = Probes::default();
        let first = probes.sent(at(0));
        probes.answered(first, at(150));
        let seen = probes.report(at(150));
        assert_eq!((seen.lost, seen.longest), (0, Duration::from_millis(150)));
    }

    #[test]
    fn client_stall_is_no_silence() {
        let mut probes = Probes::default();
        for start in [0, 300] {
            let number = probes.sent(at(start));
            probes.answered(number, at(start + 1));
        }
        assert_eq!(probes.report(at(301)).longest, Duration::ZERO);
    }

    #[test]
    fn mark_resets_measurements() {
        let mut probes = Probes::default();
        for tick in 0..10 {
            probes.sent(at(tick * 5));
        }
        probes.mark();
        let number = probes.sent(at(50));
        probes.answered(number, at(51));
        let seen = probes.report(at(51));
        assert_eq!((seen.sent, seen.lost), (1, 0));
    }

    #[test]
    fn probe_sent_before_mark_is_ignored() {
        let mut probes = Probes::default();
        let first = probes.sent(at(0));
        probes.mark();
        probes.answered(first, at(1));
        assert_eq!(probes.report(at(1)), Service::default());
    }
}
