//! A bystander on the segment: which host claims each VIP, and do two hosts claim one at the same
//! time?
//!
//! In: VIPs to ask for. Out: every claim with its kernel timestamp, the current claimants, and
//! overlaps. The bystander asks by ARP and neighbour solicitation from a packet socket, so that no
//! neighbour cache hides a claim.
//! Not here: whether the service is available (`client`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::sockopt::{RcvBuf, RcvBufForce, ReceiveTimestampns};
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, sendto, setsockopt, socket,
};

use super::frame::{Asker, Claim, Form, claim, question};
use super::link::Mac;
use super::namespace::Host;
use super::pace::Pace;
use super::{LabError, Step, now, receive};
use rendezvip_agent::system::thread::Joined;
use rendezvip_types::time::Instant;

/// Interval between requests for each VIP.
pub const INTERVAL: Duration = Duration::from_millis(20);

/// Two MACs whose claims interleave within this time claim the VIP simultaneously, unless the
/// requests show that the VIP has moved twice.
pub const WINDOW: Duration = Duration::from_millis(500);

/// How long to keep watching after the VIPs have settled, which reveals a second owner. More than
/// twice the [`WINDOW`].
pub const WATCH: Duration = Duration::from_millis(1_100);

/// Maximum number of claims kept, half an hour of ten VIPs. The older half is dropped first.
const KEPT: usize = 1_000_000;

/// A claim, and when it arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// When the kernel received the claim.
    pub at: Instant,
    /// The claim's content.
    pub claim: Claim,
}

/// Another host claimed the VIP before *and* after this claim by `mac`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overlap {
    /// The VIP.
    pub vip: IpAddr,
    /// The host that claimed it between two claims of the other.
    pub mac: Mac,
    /// The other host.
    pub other: Mac,
    /// When.
    pub at: Instant,
    /// Time since the other's first claim within the window.
    pub after: Duration,
}

/// The claims that lie between two claims of the same VIP by another MAC.
///
/// A claim by A counts if B claimed the VIP both before and after it, each within `window`: B A B.
/// A handover is A A B B and never counts. A quick move to A and back does count, which only
/// [`Bystander::overlaps`] can tell from two owners.
pub fn overlaps(seen: &[Seen], window: Duration) -> Vec<Overlap> {
    overlaps_without_returns(seen, &[], window)
}

/// The [`overlaps`] in which the other MAC had not given up the VIP. `rounds` has the start of each
/// round of requests.
fn overlaps_without_returns(seen: &[Seen], rounds: &[Instant], window: Duration) -> Vec<Overlap> {
    let mut by_vip: BTreeMap<IpAddr, Vec<Seen>> = BTreeMap::new();
    for one in seen {
        by_vip.entry(one.claim.address).or_default().push(*one);
    }
    let mut found = Vec::new();
    for (vip, mut claims) in by_vip {
        claims.sort_by_key(|one| one.at);
        // The position of each MAC's latest claim.
        let mut last: BTreeMap<Mac, usize> = BTreeMap::new();
        for (position, one) in claims.iter().enumerate() {
            let at = one.at;
            let mac = one.claim.mac;
            for (&other, &before) in &last {
                let after = at.since(claims[before].at);
                if other == mac || after > window {
                    continue;
                }
                let mut later =
                    claims[position..].iter().take_while(|one| one.at.since(at) <= window);
                let Some(distance) = later.position(|one| one.claim.mac == other) else { continue };
                let next = position + distance;
                let is_in_same_round = [before, next]
                    .into_iter()
                    .any(|others| answer_same_request(one, &claims[others], rounds));
                if is_in_same_round || !was_away(&claims, before, next, rounds) {
                    found.push(Overlap { vip, mac, other, at, after });
                }
            }
            last.insert(mac, position);
        }
    }
    found
}

/// The round of requests in which a claim arrived.
fn round_of(seen: &Seen, rounds: &[Instant]) -> usize {
    rounds.partition_point(|began| *began <= seen.at)
}

fn is_answer(seen: &Seen) -> bool {
    seen.claim.form == Form::Answer
}

fn answer_same_request(one: &Seen, other: &Seen, rounds: &[Instant]) -> bool {
    is_answer(one) && is_answer(other) && round_of(one, rounds) == round_of(other, rounds)
}

/// Whether a host did not have a VIP between two successive claims of its own, which are at the
/// positions `before` and `next`. An owner answers every request, so the proof is a request that
/// only other hosts answered.
fn was_away(claims: &[Seen], before: usize, next: usize, rounds: &[Instant]) -> bool {
    let left = round_of(&claims[before], rounds);
    let returned = round_of(&claims[next], rounds);
    let answers = claims[before + 1..next].iter().filter(|one| is_answer(one));
    let missed: BTreeSet<usize> = answers
        .map(|one| round_of(one, rounds))
        .filter(|round| left < *round && *round < returned)
        .collect();
    // A daemon that answers in place of the kernel catches up after a stall.
    let answers_on_return = claims[next..]
        .iter()
        .take_while(|one| round_of(one, rounds) == returned)
        .filter(|one| is_answer(one) && one.claim.mac == claims[next].claim.mac);
    missed.len() > answers_on_return.count().saturating_sub(1)
}

/// Two nodes answered the same request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Double {
    /// The VIP that was asked for.
    pub vip: IpAddr,
    /// The hosts that answered, in order.
    pub macs: Vec<Mac>,
    /// When the first answer came.
    pub at: Instant,
}

/// Requests that more than one host answered. `rounds` has the start of each round of requests.
fn doubles(seen: &[Seen], rounds: &[Instant]) -> Vec<Double> {
    let mut answers: BTreeMap<(usize, IpAddr), Double> = BTreeMap::new();
    for one in seen.iter().filter(|one| is_answer(one)) {
        let round = round_of(one, rounds);
        let vip = one.claim.address;
        let answer =
            answers.entry((round, vip)).or_insert(Double { vip, macs: Vec::new(), at: one.at });
        if !answer.macs.contains(&one.claim.mac) {
            answer.macs.push(one.claim.mac);
        }
    }
    answers.into_values().filter(|answer| answer.macs.len() > 1).collect()
}

#[derive(Debug, Default)]
struct Received {
    vips: BTreeSet<IpAddr>,
    /// When each round of requests began.
    rounds: Vec<Instant>,
    seen: Vec<Seen>,
    latest: BTreeMap<(IpAddr, Mac), Instant>,
}

#[derive(Debug)]
struct Shared {
    received: Mutex<Received>,
    changed: Condvar,
    pace: Pace,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Received> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Asks and listens until it is dropped.
#[derive(Debug)]
pub struct Bystander {
    shared: Arc<Shared>,
    _thread: Joined,
    wire: Arc<Wire>,
    addresses: [IpAddr; 2],
}

impl Bystander {
    /// Starts a bystander inside `host`. `interface` leads to the segment; `addresses` are its own,
    /// from which it asks.
    pub fn start(host: &Host, interface: &str, addresses: [IpAddr; 2]) -> Result<Self, LabError> {
        Self::start_on(Wire::open_in(host, interface)?, addresses)
    }

    /// Starts a bystander on the interface of a client, whose neighbour table it must not refresh.
    /// So it asks from a `mac` of its own, and from no address of the client.
    pub(crate) fn beside_client(host: &Host, interface: &str, mac: Mac) -> Result<Self, LabError> {
        // A solicitation from `::` would be answered to all hosts.
        const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xffff, 0xfffd);
        let wire = Wire { mac, ..Wire::open_in(host, interface)? };
        Self::start_on(wire, [Ipv4Addr::UNSPECIFIED.into(), LINK_LOCAL.into()])
    }

    fn start_on(wire: Wire, addresses: [IpAddr; 2]) -> Result<Self, LabError> {
        let shared = Arc::new(Shared {
            received: Mutex::default(),
            changed: Condvar::new(),
            pace: Pace::new(INTERVAL),
        });
        let wire = Arc::new(wire);
        let watching = Arc::clone(&shared);
        let socket = Arc::clone(&wire);
        let thread = Joined::start("bystander", move || watch(&watching, &socket, addresses))
            .step(|| "start the bystander".to_owned())?;
        Ok(Self { shared, _thread: thread, wire, addresses })
    }

    /// Asks for exactly these VIPs from now on. Claims of other addresses are not kept.
    pub fn watch(&self, vips: &BTreeSet<IpAddr>) {
        self.shared.lock().vips.clone_from(vips);
    }

    /// Sets another interval than [`INTERVAL`]. Unsolicited claims are still received at once.
    pub fn pace(&self, pace: Duration) {
        self.shared.pace.set(pace);
    }

    /// Pauses or resumes the requests. The bystander keeps listening.
    pub fn pause(&self, paused: bool) {
        self.shared.pace.pause(paused);
    }

    /// Asks for these VIPs once, now.
    pub fn ask(&self, vips: impl IntoIterator<Item = IpAddr>) {
        for vip in vips {
            ask(&self.wire, self.addresses, vip);
        }
    }

    /// All claims since `since`.
    pub fn claims(&self, since: Instant) -> Vec<Seen> {
        let received = self.shared.lock();
        // One socket receives the claims in the order of their arrival.
        let start = received.seen.partition_point(|one| one.at < since);
        received.seen[start..].to_vec()
    }

    /// Claims since `since` of a VIP that another MAC claimed at the same time. A VIP that moves
    /// away and back does not count, if its interim owner alone answered a request.
    pub fn overlaps(&self, since: Instant) -> Vec<Overlap> {
        let claims = self.claims(since);
        // A copy, so that the requests continue meanwhile.
        let rounds = self.shared.lock().rounds.clone();
        overlaps_without_returns(&claims, &rounds, WINDOW)
    }

    /// Requests since `since` with answers from two nodes.
    pub fn doubles(&self, since: Instant) -> Vec<Double> {
        doubles(&self.claims(since), &self.shared.lock().rounds)
    }

    /// The last claim of a VIP by `mac` since `since`.
    pub fn last_claim(&self, mac: Mac, since: Instant) -> Option<Instant> {
        let received = self.shared.lock();
        received
            .latest
            .iter()
            .filter(|((_, claimant), at)| *claimant == mac && **at >= since)
            .map(|(_, at)| *at)
            .max()
    }

    /// The last claimant of each VIP since `since`.
    pub fn claimants(&self, since: Instant) -> BTreeMap<IpAddr, Mac> {
        claimants(&self.shared.lock(), since)
    }

    /// The last claimant of each VIP in the latest rounds of requests. Unlike a time, their number
    /// does not depend on the pace, or on stalls of this machine.
    pub(crate) fn current_claimants(&self) -> BTreeMap<IpAddr, Mac> {
        const ROUNDS: usize = 5;
        let received = self.shared.lock();
        let since = received.rounds.iter().rev().nth(ROUNDS - 1);
        let mut found = claimants(&received, since.copied().unwrap_or(Instant::ZERO));
        found.retain(|vip, _| received.vips.contains(vip));
        found
    }

    /// Waits until the claimants from now on satisfy `condition`. None if `limit` passes first.
    pub fn wait(
        &self,
        limit: Duration,
        mut condition: impl FnMut(&BTreeMap<IpAddr, Mac>) -> bool,
    ) -> Option<BTreeMap<IpAddr, Mac>> {
        let asked = now();
        let (received, _) = self
            .shared
            .changed
            .wait_timeout_while(self.shared.lock(), limit, |received| {
                !condition(&claimants(received, asked))
            })
            .unwrap_or_else(PoisonError::into_inner);
        let found = claimants(&received, asked);
        condition(&found).then_some(found)
    }

    /// Sends any frame, such as a forged announcement or an unusual request.
    pub fn send(&self, frame: &[u8]) -> io::Result<()> {
        self.wire.send(frame)
    }
}

impl Drop for Bystander {
    fn drop(&mut self) {
        self.shared.pace.end();
    }
}

fn claimants(received: &Received, since: Instant) -> BTreeMap<IpAddr, Mac> {
    let mut found: BTreeMap<IpAddr, (Instant, Mac)> = BTreeMap::new();
    for ((vip, mac), at) in received.latest.iter().filter(|(_, at)| **at >= since) {
        let (newest_at, claimant) = found.entry(*vip).or_insert((*at, *mac));
        if *at > *newest_at {
            *newest_at = *at;
            *claimant = *mac;
        }
    }
    found.into_iter().map(|(vip, (_, mac))| (vip, mac)).collect()
}

/// A packet socket that receives from every interface of its namespace and sends through one.
#[derive(Debug)]
struct Wire {
    socket: OwnedFd,
    /// The link-layer address for sending. The kernel provides it, so that no structure is built by
    /// hand.
    interface: LinkAddr,
    mac: Mac,
}

impl Wire {
    fn open_in(host: &Host, interface: &str) -> Result<Self, LabError> {
        let name = interface.to_owned();
        host.run(move || Self::open(&name)).step(|| format!("open a packet socket on {interface}"))
    }
    fn open(interface: &str) -> io::Result<Self> {
        let address = getifaddrs()?
            .filter(|one| one.interface_name == interface)
            .find_map(|one| one.address?.as_link_addr().copied())
            .ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        let mac = address.addr().ok_or_else(|| io::Error::from(io::ErrorKind::Unsupported))?;
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?;
        setsockopt(&socket, ReceiveTimestampns, &true)?;
        // A start with the most VIPs has 330,000 frames. Only root gets room for more than 10,000.
        let size = 256 << 20;
        setsockopt(&socket, RcvBufForce, &size).or_else(|_| setsockopt(&socket, RcvBuf, &size))?;
        Ok(Self { socket, interface: address, mac })
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        sendto(self.socket.as_raw_fd(), frame, &self.interface, MsgFlags::empty())?;
        Ok(())
    }
}

fn watch(shared: &Shared, wire: &Wire, addresses: [IpAddr; 2]) {
    shared.pace.go_on(
        &[wire.socket.as_fd()],
        || ask_all(shared, wire, addresses),
        || listen(shared, wire),
    );
}

/// Starts a round, and sends a request for each VIP.
fn ask_all(shared: &Shared, wire: &Wire, addresses: [IpAddr; 2]) {
    /// Number of requests in a row. Their answers fit the receive buffer many times over.
    const BURST: usize = 256;
    let vips: Vec<IpAddr> = {
        let mut received = shared.lock();
        received.rounds.push(now());
        received.vips.iter().copied().collect()
    };
    for burst in vips.chunks(BURST) {
        for vip in burst {
            ask(wire, addresses, *vip);
        }
        listen(shared, wire);
    }
}

fn ask(wire: &Wire, addresses: [IpAddr; 2], vip: IpAddr) {
    let Some(address) = addresses.into_iter().find(|address| address.is_ipv4() == vip.is_ipv4())
    else {
        return;
    };
    if let Some(frame) = question(Asker { mac: wire.mac, address }, vip, None) {
        // A request that the kernel has no room for is sent again at the next tick.
        let _ = wire.send(&frame);
    }
}

/// Reads the frames that have arrived.
fn listen(shared: &Shared, wire: &Wire) {
    let mut buffer = [0; 2048];
    let mut received = shared.lock();
    let before = received.seen.len();
    while let Some((length, _, at)) = receive::<()>(&wire.socket, &mut buffer) {
        let Some(claim) = buffer.get(..length).and_then(claim) else { continue };
        if claim.mac != wire.mac && received.vips.contains(&claim.address) {
            received.seen.push(Seen { at, claim });
            received.latest.insert((claim.address, claim.mac), at);
        }
    }
    if received.seen.len() > before {
        shared.changed.notify_all();
    }
    if received.seen.len() > KEPT {
        received.seen.drain(..KEPT / 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Mac = [2, 0, 0, 0, 0, 1];
    const B: Mac = [2, 0, 0, 0, 0, 2];

    fn seen(claims: &[(u64, Mac)]) -> Vec<Seen> {
        let vip = "10.99.0.100".parse().unwrap();
        claims
            .iter()
            .map(|(millis, mac)| Seen {
                at: Instant::from_micros(millis * 1_000),
                claim: Claim { address: vip, mac: *mac, form: Form::Answer, flags: (false, false) },
            })
            .collect()
    }

    #[test]
    fn takeover_is_no_overlap() {
        assert_eq!(overlaps(&seen(&[(0, A), (20, A), (21, B), (40, B), (60, B)]), WINDOW), []);
    }

    #[test]
    fn late_answer_of_old_owner_overlaps() {
        let found = overlaps(&seen(&[(0, A), (20, A), (21, B), (40, A), (41, B), (60, B)]), WINDOW);
        assert!(
            found.iter().any(|one| (one.mac, one.other) == (A, B) && one.at.as_micros() == 40_000),
            "{found:?}"
        );
    }

    #[test]
    fn two_constant_claimants_always_overlap() {
        let both: Vec<(u64, Mac)> =
            (0..10).flat_map(|tick| [(tick * 20, A), (tick * 20 + 1, B)]).collect();
        assert!(overlaps(&seen(&both), WINDOW).len() >= 16);
    }

    #[test]
    fn two_answers_to_one_question_are_reported() {
        let rounds = [0, 20, 40].map(|millis| Instant::from_micros(millis * 1_000));
        assert_eq!(doubles(&seen(&[(1, A), (21, B), (41, B)]), &rounds), []);
        let found = doubles(&seen(&[(1, A), (21, A), (22, B), (41, B)]), &rounds);
        assert_eq!(
            found.iter().map(|one| (one.at.as_micros(), one.macs.clone())).collect::<Vec<_>>(),
            [(21_000, vec![A, B])]
        );
    }

    #[test]
    fn slow_move_and_return_is_no_overlap() {
        let claims: Vec<(u64, Mac)> = (0..300)
            .map(|tick| (tick * 20, if (100..200).contains(&tick) { B } else { A }))
            .collect();
        assert_eq!(overlaps(&seen(&claims), WINDOW), []);
    }

    /// Judges a row of rounds. A letter is an answer by A or B, or their announcement if it is
    /// lower case. Returns the round of each overlap.
    fn judge(row: &str) -> Vec<u64> {
        let mut rounds = Vec::new();
        let mut claims = Vec::new();
        for (start, round) in (0..).step_by(20).zip(row.split(' ')) {
            rounds.push(Instant::from_micros(start * 1_000));
            for (at, letter) in (start + 1..).zip(round.chars().filter(char::is_ascii_alphabetic)) {
                let mac = if letter.eq_ignore_ascii_case(&'a') { A } else { B };
                let mut one = seen(&[(at, mac)])[0];
                if letter.is_lowercase() {
                    one.claim.form = Form::Announcement;
                }
                claims.push(one);
            }
        }
        assert_ne!(overlaps(&claims, WINDOW), [], "the claims of `{row}` do not interleave");
        let found = overlaps_without_returns(&claims, &rounds, WINDOW);
        found.iter().map(|one| one.at.as_micros() / 20_000).collect()
    }

    #[test]
    fn quick_return_is_no_overlap() {
        for row in ["A B A", "A Ab B Ba A", "A - -b B B -a A", "A B A B A"] {
            assert_eq!(judge(row), [0; 0], "{row}");
        }
    }

    #[test]
    fn stray_announcement_overlaps() {
        assert_eq!(judge("A Ab A"), [1]);
        assert_eq!(judge("A -b - A"), [1], "nobody answered, so nothing shows a move");
        assert_eq!(judge("a b a"), [1]);
    }

    #[test]
    fn return_excuses_no_double_answer() {
        assert_eq!(judge("A AB B B A"), [1]);
        assert_eq!(judge("A B B BA A"), [3]);
        assert_eq!(judge("A B B AB A"), [3, 3]);
    }

    #[test]
    fn lost_answers_hide_no_second_owner() {
        assert_eq!(judge("A B AB A B A"), [2, 2]);
    }

    /// The daemon of A stalls for two rounds, and then answers all three requests.
    #[test]
    fn late_answers_are_no_absence() {
        assert_eq!(judge("A B B AAA A"), [1, 2]);
    }
}
