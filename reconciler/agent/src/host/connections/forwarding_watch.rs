//! The thread that collects the evidence about this node's forwarding: it probes the host, reads
//! the counters of copies, and replies to peers. `forwarding::verifier` in the core judges.
//!
//! While the node forwards nothing, the thread wakes only for its probes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use socket2::Socket;

use super::ingress_filters;
use super::table::Counter;
use super::table::probes::{Counts, Probes};
use super::used_ports::UsedPorts;
use crate::system::thread::Joined;
use crate::system::{clock, packet_socket};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::{Family, Findings, Obstacle};
use rendezvip_wire::forwarding::verifier::{CountMessage, ROUND, Subject, Verifier};
use rendezvip_wire::tcp_probe::PORT;

/// Each probe takes two nftables transactions, which make readers of the ruleset start over.
const PROBE_INTERVAL: Duration = Duration::from_secs(600);
/// The time after the loss of a link in which lost copies prove nothing. By then the link is back,
/// or its VIPs have left.
const AFTER_LINK_LOSS: Duration = Duration::from_secs(10);
/// The duration of an operator's test.
pub const TEST_SPAN: Duration = Duration::from_secs(3);

/// The facts about the pools and interfaces that the watch depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    /// The declared nodes.
    pub nodes: Vec<NodeName>,
    /// For each family whose packets the node may forward, one VIP with the index of its interface.
    pub samples: BTreeMap<Family, (u32, IpAddr)>,
    /// The interfaces of forwarded VIPs with `attach: none`.
    pub unattached: BTreeSet<u32>,
    /// Whether the node may forward the packets of Kubernetes Services.
    pub has_services: bool,
    /// Whether the node may own a pool with `spread`.
    pub has_spread: bool,
    /// Whether an interface of forwarded VIPs has no link. Probes then prove nothing.
    pub has_lost_link: bool,
}

/// The frame that an operator's test sends to one peer in each round.
#[derive(Debug)]
pub(crate) struct TestFrame {
    /// The peer.
    pub to: NodeName,
    /// The whole frame.
    pub bytes: Vec<u8>,
}

/// An input of the watch.
#[derive(Debug)]
pub(crate) enum Input {
    /// The pools or the interfaces may have changed.
    Scope(Scope),
    /// The peers to which this node sends copies from now on.
    Receivers(BTreeSet<NodeName>),
    /// The VIPs for which this node gets copies from now on.
    Copied(BTreeSet<Vip>),
    /// Whether any peer has a blocked path.
    PeersBlocked(bool),
    /// A request or a reply of a peer.
    Message(NodeName, CountMessage),
    /// Probe the host now.
    Probe,
    /// Forget the failed paths.
    Forget,
    /// Test the paths with frames from an address that an operator has named.
    Test {
        /// The source address of the frames.
        source: IpAddr,
        /// The index of the interface.
        interface: u32,
        /// A frame for each peer.
        frames: Vec<TestFrame>,
    },
}

/// An output of the watch.
#[derive(Debug)]
pub(crate) enum Output {
    /// The findings have changed.
    Findings(Findings),
    /// A message for the next heartbeat.
    Message(CountMessage),
}

/// The handle of the thread.
#[derive(Debug)]
pub(crate) struct ForwardingWatch {
    inputs: Sender<Input>,
    _thread: Joined,
}

impl ForwardingWatch {
    /// Starts the thread with the findings that an earlier daemon has saved.
    pub(crate) fn start(
        saved: Findings,
        lacks_kube_proxy: bool,
        deliver: impl Fn(Output) + Send + 'static,
    ) -> io::Result<Self> {
        let (inputs, inbox) = channel();
        let thread = Joined::start("forwarding", move || match Probes::open() {
            Ok(probes) => Watch {
                probes,
                verifier: Verifier::new(clock::now(), saved.clone()),
                published: saved,
                deliver: Box::new(deliver),
                lacks_kube_proxy,
                scope: Scope::default(),
                probed: BTreeSet::new(),
                receivers: BTreeSet::new(),
                counts: BTreeMap::new(),
                replied: BTreeMap::new(),
                used_ports: UsedPorts::default(),
                test: None,
                muted_until: Instant::ZERO,
                next_round: Instant::NEVER,
                next_probe: Instant::NEVER,
                peer_tests_end: Instant::NEVER,
            }
            .run(&inbox),
            Err(error) => {
                tracing::warn!(%error, "cannot verify the forwarding; behind a firewall or a port filter, connections hang after a move");
            }
        })?;
        Ok(Self { inputs, _thread: thread })
    }

    /// Queues an input.
    pub(crate) fn give(&self, input: Input) {
        // The thread has logged why it ended.
        let _ = self.inputs.send(input);
    }
}

/// An operator's test that is running.
struct Test {
    source: IpAddr,
    socket: Socket,
    frames: Vec<TestFrame>,
    /// The peers have been asked to count, and so to drop the frames.
    is_announced: bool,
    until: Instant,
}

struct Watch {
    probes: Probes,
    verifier: Verifier,
    published: Findings,
    deliver: Box<dyn Fn(Output)>,
    lacks_kube_proxy: bool,
    scope: Scope,
    /// The families and interfaces whose last probe had a result.
    probed: BTreeSet<(Family, u32)>,
    receivers: BTreeSet<NodeName>,
    /// The counts at the end of the last round.
    counts: BTreeMap<Family, Counts>,
    /// The count in the last reply to each peer.
    replied: BTreeMap<(NodeName, Family), u64>,
    used_ports: UsedPorts,
    test: Option<Test>,
    /// The watch ignores all counts until this time.
    muted_until: Instant,
    next_round: Instant,
    next_probe: Instant,
    peer_tests_end: Instant,
}

impl Watch {
    fn run(mut self, inbox: &Receiver<Input>) {
        loop {
            let due = self.next_round.min(self.next_probe).min(self.peer_tests_end);
            let wait = due.min(self.verifier.next_deadline()).since(clock::now());
            match inbox.recv_timeout(wait.min(PROBE_INTERVAL)) {
                Ok(input) => self.handle(input),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return self.probes.end_tests(),
            }
            let now = clock::now();
            self.verifier.retry_failed(now);
            if now >= self.next_round {
                self.end_round(now);
            }
            if now >= self.peer_tests_end {
                self.peer_tests_end = Instant::NEVER;
                self.probes.end_tests();
            }
            // The note of a new failure should name the obstacle, if it is on this host.
            if now >= self.next_probe || self.has_new_failure() {
                self.probe();
            }
            self.publish();
        }
    }

    fn handle(&mut self, input: Input) {
        let now = clock::now();
        match input {
            Input::Scope(scope) => self.set_scope(scope),
            Input::Receivers(receivers) => {
                self.receivers = receivers;
                self.next_round = self.next_round.min(now + ROUND);
            }
            Input::Copied(vips) => self.used_ports = UsedPorts::new(vips),
            Input::PeersBlocked(are_blocked) => self.verifier.set_peers_blocked(are_blocked),
            Input::Message(..) if now < self.muted_until => {}
            Input::Message(from, message) if message.received.is_some() => {
                self.judge_reply(now, &from, &message);
            }
            Input::Message(from, request) => self.reply(now, from, request),
            Input::Probe => self.probe(),
            Input::Forget => self.verifier.forget_failures(),
            Input::Test { source, interface, frames } => {
                if let Err(error) = self.begin_test(now, source, interface, frames) {
                    tracing::warn!(%error, "cannot open a packet socket for the forwarding test");
                }
            }
        }
    }

    fn set_scope(&mut self, scope: Scope) {
        self.verifier.retain_peers(&scope.nodes);
        self.verifier.set_spread(scope.has_spread);
        self.replied.retain(|(peer, _), _| scope.nodes.contains(peer));
        if scope.has_lost_link && !self.scope.has_lost_link {
            self.muted_until = clock::now() + AFTER_LINK_LOSS;
        }
        self.scope = scope;
        self.look_for_bypass();
        if self.scope.has_lost_link {
            return;
        }
        let mut needs_probe = false;
        for family in Family::ALL {
            match self.scope.samples.get(&family) {
                Some((interface, _)) => needs_probe |= !self.probed.contains(&(family, *interface)),
                None => {
                    self.probed.retain(|(probed, _)| *probed != family);
                    self.verifier.set_obstacle(family, None);
                }
            }
        }
        if needs_probe {
            self.probe();
        }
    }

    fn probe(&mut self) {
        self.next_probe = clock::now() + PROBE_INTERVAL;
        self.look_for_bypass();
        self.probed.clear();
        if self.scope.has_lost_link {
            return;
        }
        for (&family, &(interface, vip)) in &self.scope.samples {
            match self.probes.probe_host(interface, vip, PORT) {
                Ok(obstacle) => {
                    self.probed.insert((family, interface));
                    self.verifier.set_obstacle(family, obstacle);
                }
                Err(error) => {
                    tracing::info!(%vip, %error, "cannot probe the forwarding on this host; retrying in 10m");
                }
            }
        }
    }

    fn look_for_bypass(&mut self) {
        let has_filter = self.scope.unattached.iter().copied().any(ingress_filters::exist_on);
        self.verifier
            .set_bypassed(has_filter || (self.scope.has_services && self.lacks_kube_proxy));
    }

    /// A node that does not count a peer's copies stays silent.
    fn reply(&mut self, now: Instant, from: NodeName, request: CountMessage) {
        let received = match request.subject {
            Subject::Copies(family) => {
                self.probes.copies(family).remove(&Counter::Received.name(&from))
            }
            Subject::Test(source) => {
                self.peer_tests_end = now + ROUND * 4;
                self.probes.count_test(&from, source)
            }
        };
        let Some(received) = received else { return };
        let mut reply = request.reply(from.clone(), received);
        if let Subject::Copies(family) = reply.subject {
            let before = self.replied.insert((from, family), received);
            if received == 0 || before == Some(received) {
                reply.ports = self.used_ports.find(now, family);
            }
        }
        (self.deliver)(Output::Message(reply));
    }

    fn judge_reply(&mut self, now: Instant, from: &NodeName, reply: &CountMessage) {
        let sample = self.scope.samples.get(&reply.subject.family());
        self.verifier.receive_reply(now, from, reply, |ports| {
            let Some(&(interface, vip)) = sample else { return false };
            let mut probe = |port| self.probes.probe_host(interface, vip, port);
            matches!(probe(PORT), Ok(Some(Obstacle::Firewall)))
                && ports.iter().all(|port| matches!(probe(*port), Ok(None)))
        });
    }

    fn end_round(&mut self, now: Instant) {
        for family in Family::ALL {
            self.judge_copies(now, family);
        }
        self.continue_test(now);
        let is_idle = self.receivers.is_empty() && self.test.is_none();
        self.next_round = if is_idle { Instant::NEVER } else { now + ROUND };
    }

    fn judge_copies(&mut self, now: Instant, family: Family) {
        let counts = self.probes.copies(family);
        let before = self.counts.remove(&family).unwrap_or_default();
        if counts != before && now >= self.muted_until {
            for peer in &self.receivers {
                let Some(sent @ 1..) = growth(&before, &counts, &Counter::Sent.name(peer)) else {
                    continue;
                };
                let request = self.verifier.ask(now, peer, Subject::Copies(family), sent);
                (self.deliver)(Output::Message(request));
            }
        }
        self.counts.insert(family, counts);
    }

    fn begin_test(
        &mut self,
        now: Instant,
        source: IpAddr,
        interface: u32,
        frames: Vec<TestFrame>,
    ) -> io::Result<()> {
        let socket = packet_socket::open()?;
        packet_socket::bind(&socket, interface, 0)?;
        let until = now + TEST_SPAN;
        self.test = Some(Test { source, socket, frames, is_announced: false, until });
        self.verifier.begin_test();
        self.next_round = self.next_round.min(now + ROUND);
        Ok(())
    }

    fn continue_test(&mut self, now: Instant) {
        self.test.take_if(|test| now >= test.until);
        let Some(test) = &mut self.test else { return };
        for frame in &test.frames {
            if test.is_announced {
                // A frame that the interface refuses is lost like any other.
                let _ = test.socket.send(&frame.bytes);
            }
            let request = self.verifier.ask(now, &frame.to, Subject::Test(test.source), 1);
            (self.deliver)(Output::Message(CountMessage { is_urgent: true, ..request }));
        }
        test.is_announced = true;
    }

    fn has_new_failure(&self) -> bool {
        let findings = self.verifier.findings();
        findings.paths.iter().any(|(peer, states)| {
            let mut failed = states.iter().filter(|(_, state)| state.is_avoided());
            failed.any(|(family, _)| !self.published.avoids(peer, *family))
        })
    }

    fn publish(&mut self) {
        let findings = self.verifier.findings();
        if *findings == self.published {
            return;
        }
        let known = self.published.notes();
        let notes = findings.notes();
        for note in notes.iter().filter(|note| !known.contains(note)) {
            tracing::warn!(reason = %note.reason, "{}", note.message);
        }
        if notes.is_empty() && !known.is_empty() {
            tracing::info!("this node knows no obstacle to forwarded packets any more");
        }
        self.published = findings.clone();
        (self.deliver)(Output::Findings(findings.clone()));
    }
}

/// The packets that a counter has gained, if it exists. A new table counts from zero.
fn growth(before: &Counts, after: &Counts, name: &str) -> Option<u64> {
    let count = *after.get(name)?;
    Some(count.checked_sub(before.get(name).copied().unwrap_or_default()).unwrap_or(count))
}
