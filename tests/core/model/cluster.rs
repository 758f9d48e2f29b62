//! Three nodes, or two and a git server, one VIP and their faults, tick by tick.
//!
//! In: faults. Out: the next [`Cluster`], and whether two nodes ever answered at once. Not here:
//! the search (`main`), the comparison of states (`fingerprint`).
//!
//! The nodes run the protocol that the daemon runs ([`Protocol`]), each with a holder of one VIP
//! that stops and starts it in the order of `engine`. Time goes in ticks. A datagram comes in the
//! tick in which it was sent, in which case its answer does too, and the answer to that: no real
//! network is as fast, so nobody is silent for longer than it must be before others act. Or it
//! comes later, or never.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ahash::AHasher;
use rendezvip_lease::{Forming, OnDisk, Request, Rule, Start, Startup, View};
use rendezvip_membership::protocol::{Bid, Outgoing, Protocol};
use rendezvip_membership::ticket::TicketTimes;
use rendezvip_membership::timing::Timing;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;

use super::fingerprint::{Ages, OnItsWay, fingerprint};
use super::forge::{Forge, Trouble};

/// Number of nodes.
pub(crate) const NODES: usize = 3;

/// The name of a node.
pub(crate) fn name(node: usize) -> NodeName {
    static NAMES: LazyLock<[NodeName; NODES]> =
        LazyLock::new(|| ["a", "b", "c"].map(|name| NodeName::new(name).expect("a name")));
    NAMES[node].clone()
}

/// The node of a name.
pub(crate) fn index(name: &str) -> usize {
    name.bytes().next().map_or(0, |first| usize::from(first.wrapping_sub(b'a')) % NODES)
}

pub(crate) const TICK: Duration = Duration::from_millis(1);

/// Maximum number of datagrams in a tick. More of them are a bug: nodes that answer each other for
/// ever.
const MOST_IN_A_TICK: usize = 500;

/// Maximum number of datagrams in a socket's buffer.
const MOST_WAITING: usize = 6;

/// The times of the protocol, in ticks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    pub heartbeat: u32,
    pub lease: u32,
    pub silence: u32,
    pub late: u32,
    pub stall: u32,
    pub join: u32,
    pub settle: u32,
    /// Only two nodes are declared, with `tieBreaker: git`.
    pub is_pair: bool,
}

impl Pace {
    fn nodes(&self) -> usize {
        NODES - usize::from(self.is_pair)
    }

    /// A push does not lengthen the lease, so wins come before and after a lapse.
    fn ticket_times(&self) -> Option<TicketTimes> {
        let (look, longest) = (TICK * 2, TICK * self.lease);
        self.is_pair.then_some(TicketTimes {
            look,
            rest: look,
            pause: look,
            trial: Duration::MAX,
            limit: look,
            margin: TICK,
            longest,
            // Only a failed push leads to a loan.
            borrow_after: Duration::MAX,
        })
    }

    fn timing(&self) -> Timing {
        Timing {
            heartbeat: TICK * self.heartbeat,
            lease: TICK * self.lease,
            silence: TICK * self.silence,
            late: TICK * self.late,
            risk: TICK * self.late,
            retry: TICK,
            stall: TICK * self.stall,
            join: TICK * self.join,
            settle: TICK * self.settle,
            rank_step: TICK,
            blocked: TICK,
            blocked_rank: TICK,
            form: TICK * self.join,
        }
    }
}

impl Ages for Pace {
    fn oldest(&self, field: &str) -> u64 {
        let spreading = self.settle.max(3 * self.heartbeat);
        let ranks = NODES as u32;
        let micros = |ticks: u32| u64::from(ticks) * 1000;
        match field {
            "ack_until" | "lapses_at" | "longest_until" | "next_at" | "trial_at" => 0,
            "acked_at" | "beat_at" | "silent_since" | "asked_at" => micros(self.heartbeat),
            "echo_until" | "sent" => micros(self.lease),
            "heard_at" => micros(self.silence),
            "due" => micros(self.stall.max(self.lease)) + 1,
            // Acknowledgements begin strictly after this instant.
            "after" => 1,
            "accepted_at" | "changed_at" => micros(spreading),
            "steady_since" => micros(self.join.max(2 * self.silence)),
            "blocked_since" => micros(1 + ranks),
            "calm_since" => micros(1 + ranks + spreading),
            _ => micros(self.join.max(self.silence) + ranks),
        }
    }

    fn has_fixed_times(&self) -> bool {
        true
    }
}

/// A datagram on its way.
#[derive(Clone)]
pub(crate) struct Datagram {
    pub from: usize,
    pub to: usize,
    pub outgoing: Arc<Outgoing>,
}

/// The state of a link in one direction.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Link {
    Up,
    /// The link loses everything.
    Cut,
    /// The link delivers the first datagram when it recovers, and loses all others.
    Slow,
}

/// A fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Fault {
    /// Nothing gets from the first node to the second.
    Cut(usize, usize),
    /// The next datagram from the first node to the second arrives when the link recovers. The
    /// others are lost.
    Slow(usize, usize),
    /// No other node hears this one.
    Mute(usize),
    /// The node hears nobody.
    Deafen(usize),
    /// Both.
    Isolate(usize),
    /// The daemon loses everything but its disk. The kernel answers until the lease ends.
    Crash(usize),
    /// The daemon stands still, and the kernel goes on.
    Pause(usize),
    /// An operator drains the node.
    Drain(usize),
    /// A planned stop.
    Leave(usize),
    /// Memory and disk of the node return to a snapshot of the cluster at rest, behind a cut.
    Revert(usize),
    /// The node's connection to the git server has this trouble.
    Git(usize, Trouble),
}

/// One step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// A fault happens before the next tick.
    Befalls(Fault),
    /// A link works again.
    Mend(usize, usize),
    /// All hear the node again.
    IsHeard(usize),
    /// The node hears all again.
    Hears(usize),
    /// A node starts.
    Boot(usize),
    /// A node goes on.
    Resume(usize),
    /// An operator resumes the node, also after its goodbye.
    Rejoin(usize),
    /// The node's connection to the git server recovers.
    GitMends(usize),
    /// A tick passes.
    Tick,
}

/// One node with its kernel and its disk.
#[derive(Clone)]
struct Node {
    /// Nothing while it is down.
    protocol: Option<Protocol>,
    held: bool,
    unstarted: bool,
    /// Until when its kernel answers.
    until: Instant,
    disk: OnDisk,
    epoch: u64,
    paused: bool,
    waiting: VecDeque<Datagram>,
    drained: bool,
    boots: u32,
    /// It has answered again after its lease had ended, without a lapse.
    resumed: bool,
    ticket_times: Option<TicketTimes>,
    /// Its request to the git server in this tick.
    request: Option<Request>,
}

/// The cluster at one instant.
#[derive(Clone)]
pub(crate) struct Cluster {
    now: Instant,
    pace: Pace,
    nodes: [Arc<Node>; NODES],
    /// The nodes before the first fault.
    snapshots: Arc<[Arc<Node>]>,
    links: [Link; NODES * NODES],
    /// Waiting in slow links.
    slow: Vec<Datagram>,
    forge: Arc<Forge>,
    /// Number of faults so far.
    pub faults: u32,
    /// The last fault of this tick. Faults of one tick happen in one order only.
    last: u32,
    /// Two nodes answered at once.
    pub broken: bool,
    /// A borrower kept serving beside a winner, after its datagram or the git server's reply.
    pub has_ignored_winner: bool,
    /// In one tick the nodes did not stop answering each other.
    pub endless: bool,
    seen: u64,
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Self) -> bool {
        self.seen == other.seen
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.seen.hash(state);
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.now)?;
        for (node, it) in self.nodes.iter().enumerate() {
            let answers = if self.answers(node) { "answers" } else { "-" };
            write!(f, " | {} {answers}", name(node))?;
            match &it.protocol {
                None => write!(f, " down")?,
                Some(protocol) => {
                    let paused = if it.paused { " paused" } else { "" };
                    write!(f, "@{}{paused} lease {:?}", protocol.epoch(), protocol.lease())?;
                    if let Some(view) = protocol.accepted() {
                        let clean = if protocol.is_clean() { " clean" } else { "" };
                        let settled = if protocol.is_settled() { " settled" } else { "" };
                        write!(f, " {view:?}{clean}{settled}")?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// The eligibility of every node.
static ELIGIBILITY: LazyLock<NodeEligibility> = LazyLock::new(|| {
    let eth0 = InterfaceName::new("eth0").expect("a name");
    NodeEligibility {
        interfaces: [(eth0, ["10.1.0.0/16".parse().expect("a subnet")].into())].into(),
        ..NodeEligibility::default()
    }
});

/// The owner of the VIP: the first node by name that is eligible for anything.
fn owner(view: &View) -> Option<usize> {
    static FULL: LazyLock<Digest> = LazyLock::new(|| ELIGIBILITY.digest());
    view.members()
        .iter()
        .find(|(_, member)| member.eligibility == *FULL)
        .map(|(name, _)| index(name.as_str()))
}

impl Node {
    fn boot(&mut self, me: usize, now: Instant, pace: &Pace, without: &[Rule]) {
        self.epoch += 1;
        self.boots += 1;
        self.held = false;
        self.unstarted = false;
        self.until = Instant::ZERO;
        self.paused = false;
        self.drained = false;
        let names = || (0..pace.nodes()).map(name).collect();
        let on_disk = self.disk.clone();
        let startup = Startup {
            me: name(me),
            epoch: self.epoch,
            on_disk,
            at: now,
            without: without.to_vec(),
        };
        let mut protocol = Protocol::new(startup, pace.timing());
        protocol.load(Digest::of(b"one"), names());
        protocol.allow_forming(names(), Forming::Majority);
        self.protocol = Some(protocol);
    }

    fn lose(&mut self) {
        self.held = false;
        self.unstarted = false;
    }

    /// One step of the daemon, in the order of `Engine::step`.
    fn step(&mut self, me: usize, now: Instant, what: impl FnOnce(&mut Protocol)) -> Vec<Outgoing> {
        let Some(mut protocol) = self.protocol.take() else { return Vec::new() };
        if protocol.begin(now) {
            self.lose();
        }
        let (epoch, was_held) = (protocol.epoch(), self.held);
        what(&mut protocol);
        loop {
            if protocol.epoch() != epoch {
                self.lose();
            }
            protocol.set_eligibility(now, ELIGIBILITY.clone());
            if protocol.is_leaving() {
                let clean = !protocol.is_member()
                    || protocol.lease().is_none()
                    || protocol.is_established(now);
                protocol.say_goodbye_if_leaving(!self.held && !self.unstarted && clean);
            }
            let bid =
                if protocol.is_draining() { Bid::Never } else { [Bid::First, Bid::Second][me % 2] };
            protocol.bidder_mut().set_bid(self.ticket_times, bid);
            if bid == Bid::Never && !self.held && !self.unstarted {
                protocol.give_up_win(now);
            }
            let changed = protocol.advance(now);
            if changed && let Some(view) = protocol.accepted() {
                self.unstarted = protocol.is_member() && owner(view) == Some(me) && !self.held;
            }
            if !protocol.is_clean()
                && protocol.is_established(now)
                && let Some(view) = protocol.accepted()
            {
                if owner(view) != Some(me) {
                    self.held = false;
                }
                protocol.mark_clean(now);
            }
            // Its disk writes at once.
            let written = protocol.take_to_persist();
            if !changed && written.is_none() {
                break;
            }
            if let Some(on_disk) = written {
                self.disk = on_disk.clone();
                protocol.persisted(on_disk);
            }
        }
        if protocol.epoch() != epoch {
            self.lose();
        }
        self.epoch = protocol.epoch();
        if self.unstarted {
            let start = match protocol.may_start(now) {
                Start::Nothing => false,
                Start::All => true,
                Start::After(before) => owner(&before).is_none_or(|owner| {
                    let owner = name(owner);
                    let view = protocol.accepted().expect("something is owned in it");
                    let same = before
                        .members()
                        .get(&owner)
                        .is_some_and(|member| view.has(&owner, member.epoch));
                    !same || protocol.is_known_clean(&owner)
                }),
            };
            if start {
                self.held = true;
                self.unstarted = false;
            }
        }
        let has_ended = was_held && now >= self.until;
        self.until = protocol.lease().unwrap_or(Instant::ZERO);
        self.resumed |= has_ended && self.held && now < self.until;
        self.request = protocol.take_ticket_request(now).or(self.request.take());
        let mut sent = protocol.flush(now);
        for datagram in &mut sent {
            datagram.heartbeat.gossip.extend(protocol.tie().loan_message(now));
        }
        self.protocol = Some(protocol);
        sent
    }
}

impl Cluster {
    /// A cluster at rest: it has formed, and one node answers for the VIP.
    pub(crate) fn at_rest(pace: Pace, without: &[Rule]) -> Self {
        let now = Instant::from_micros(1_000_000);
        let node = |me: usize| {
            let mut node = Node {
                protocol: None,
                held: false,
                unstarted: false,
                until: Instant::ZERO,
                disk: OnDisk::default(),
                epoch: 0,
                paused: false,
                waiting: VecDeque::new(),
                drained: false,
                boots: 0,
                resumed: false,
                ticket_times: pace.ticket_times(),
                request: None,
            };
            if me < pace.nodes() {
                node.boot(me, now, &pace, without);
            }
            node.boots = 0;
            Arc::new(node)
        };
        let mut cluster = Self {
            now,
            pace,
            nodes: [node(0), node(1), node(2)],
            snapshots: Arc::default(),
            links: [const { Link::Up }; NODES * NODES],
            slow: Vec::new(),
            forge: Arc::default(),
            faults: 0,
            last: 0,
            broken: false,
            has_ignored_winner: false,
            endless: false,
            seen: 0,
        };
        for _ in 0..20 * (pace.join + pace.silence) {
            cluster.tick();
        }
        cluster.snapshots = Arc::new(cluster.nodes.clone());
        cluster.look();
        cluster
    }

    /// Whether the kernel of the node answers for the VIP.
    pub(crate) fn answers(&self, node: usize) -> bool {
        self.nodes[node].held && self.now < self.nodes[node].until
    }

    /// Whether the node is up and running.
    pub(crate) fn runs(&self, node: usize) -> bool {
        self.nodes[node].protocol.is_some() && !self.nodes[node].paused
    }

    /// Whether the node restarted and is a member with a lease again.
    pub(crate) fn came_back(&self, node: usize) -> bool {
        let it = &self.nodes[node];
        it.boots > 0
            && it.protocol.as_ref().is_some_and(|it| it.is_member() && it.lease().is_some())
    }

    /// Whether the node has lost its lease since it booted.
    pub(crate) fn lapsed(&self, node: usize) -> bool {
        self.nodes[node].protocol.as_ref().is_some_and(|it| it.lapses() > 0)
    }

    /// Whether the node has answered again after its lease had ended, without a lapse.
    pub(crate) fn resumed(&self, node: usize) -> bool {
        self.nodes[node].resumed
    }

    /// Whether the node has a settled view without the other.
    pub(crate) fn continues_without(&self, node: usize, other: usize) -> bool {
        self.nodes[node].protocol.as_ref().is_some_and(|it| {
            it.is_settled()
                && it.accepted().is_some_and(|view| !view.members().contains_key(&name(other)))
        })
    }

    fn judge(&mut self) {
        self.broken |= (0..NODES).filter(|node| self.answers(*node)).count() > 1;
    }

    fn link(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * NODES + to]
    }

    /// The possible next steps, with at most `max` faults out of `menu`.
    pub(crate) fn steps(&self, max: u32, menu: &[Fault], steps: &mut Vec<Step>) {
        let all = |step: &Step| self.order(menu, step) > self.last && self.changes(step);
        if self.faults < max {
            steps.extend(menu.iter().map(|fault| Step::Befalls(*fault)).filter(all));
        }
        let may = |fault: Fault| menu.contains(&fault);
        for node in 0..self.pace.nodes() {
            for to in
                (0..NODES).filter(|to| may(Fault::Cut(node, *to)) || may(Fault::Slow(node, *to)))
            {
                steps.extend([Step::Mend(node, to)].into_iter().filter(all));
            }
            if may(Fault::Isolate(node)) || may(Fault::Mute(node)) {
                steps.extend([Step::IsHeard(node)].into_iter().filter(all));
            }
            if may(Fault::Isolate(node)) || may(Fault::Deafen(node)) {
                steps.extend([Step::Hears(node)].into_iter().filter(all));
            }
            if menu.iter().any(|fault| matches!(fault, Fault::Git(..))) {
                steps.extend([Step::GitMends(node)].into_iter().filter(all));
            }
            let one = [Step::Boot(node), Step::Resume(node), Step::Rejoin(node)];
            steps.extend(one.into_iter().filter(all));
        }
        steps.push(Step::Tick);
    }

    /// The position of a step among those of one tick, from 1.
    fn order(&self, menu: &[Fault], step: &Step) -> u32 {
        let place = match step {
            Step::Tick => return 0,
            Step::Mend(from, to) => from * NODES + to,
            Step::IsHeard(node) => 10 + node,
            Step::Hears(node) => 14 + node,
            Step::Boot(node) => 17 + node,
            Step::Resume(node) => 20 + node,
            Step::Rejoin(node) => 30 + node,
            Step::GitMends(node) => 34 + node,
            Step::Befalls(fault) => 40 + menu.iter().position(|one| one == fault).unwrap_or(0),
        };
        place as u32 + 1
    }

    /// Would the step change anything?
    fn changes(&self, step: &Step) -> bool {
        let link = |from: usize, to: usize| &self.links[from * NODES + to];
        let any = |of: &[usize], to: &[usize]| {
            let links = of.iter().flat_map(|from| to.iter().map(move |to| (*from, *to)));
            links.into_iter().any(|(from, to)| from != to && *link(from, to) == Link::Up)
        };
        const ALL: [usize; NODES] = [0, 1, 2];
        match *step {
            Step::Tick => true,
            Step::Mend(from, to) => *link(from, to) != Link::Up,
            Step::IsHeard(node) => !any(&[node], &ALL),
            Step::Hears(node) => !any(&ALL, &[node]),
            Step::Boot(node) => self.nodes[node].protocol.is_none(),
            Step::Resume(node) => self.nodes[node].paused,
            Step::Rejoin(node) => self.runs(node) && self.nodes[node].drained,
            Step::GitMends(node) => self.forge.troubles.get(node).is_some_and(Option::is_some),
            Step::Befalls(fault) => match fault {
                Fault::Git(node, _) => self.forge.troubles[node].is_none(),
                Fault::Cut(from, to) | Fault::Slow(from, to) => *link(from, to) == Link::Up,
                Fault::Mute(node) => any(&[node], &ALL),
                Fault::Deafen(node) => any(&ALL, &[node]),
                Fault::Isolate(node) => any(&[node], &ALL) || any(&ALL, &[node]),
                Fault::Crash(node) => self.nodes[node].protocol.is_some(),
                Fault::Pause(node) => self.runs(node),
                Fault::Revert(_) => true,
                Fault::Drain(node) | Fault::Leave(node) => {
                    self.runs(node) && !self.nodes[node].drained
                }
            },
        }
    }

    /// The cluster after a step.
    pub(crate) fn after(&self, menu: &[Fault], without: &[Rule], step: Step) -> Self {
        let mut next = self.clone();
        next.last = self.order(menu, &step);
        let now = next.now;
        match step {
            Step::Tick => next.tick(),
            Step::Mend(from, to) => *next.link(from, to) = Link::Up,
            Step::IsHeard(node) => (0..NODES).for_each(|to| *next.link(node, to) = Link::Up),
            Step::Hears(node) => (0..NODES).for_each(|from| *next.link(from, node) = Link::Up),
            Step::Boot(node) => {
                let pace = next.pace;
                Arc::make_mut(&mut next.nodes[node]).boot(node, now, &pace, without);
            }
            Step::Resume(node) => Arc::make_mut(&mut next.nodes[node]).paused = false,
            Step::GitMends(node) => Arc::make_mut(&mut next.forge).troubles[node] = None,
            Step::Rejoin(node) => {
                let it = Arc::make_mut(&mut next.nodes[node]);
                it.drained = false;
                let sent = it.step(node, now, |protocol| protocol.rejoin(now));
                next.deliver(node, sent);
            }
            Step::Befalls(fault) => {
                next.faults += 1;
                next.inject(fault);
            }
        }
        next.look();
        next
    }

    fn inject(&mut self, fault: Fault) {
        let now = self.now;
        let others = |node: usize| (0..NODES).filter(move |other| *other != node);
        match fault {
            Fault::Cut(from, to) => *self.link(from, to) = Link::Cut,
            Fault::Slow(from, to) => *self.link(from, to) = Link::Slow,
            Fault::Mute(node) => others(node).for_each(|other| *self.link(node, other) = Link::Cut),
            Fault::Deafen(node) => {
                others(node).for_each(|other| *self.link(other, node) = Link::Cut)
            }
            Fault::Isolate(node) => {
                self.inject(Fault::Mute(node));
                self.inject(Fault::Deafen(node));
            }
            Fault::Crash(node) => {
                let it = Arc::make_mut(&mut self.nodes[node]);
                it.protocol = None;
                it.paused = false;
                it.drained = false;
                it.unstarted = false;
                it.waiting.clear();
            }
            Fault::Revert(node) => {
                self.nodes[node] = Arc::clone(&self.snapshots[node]);
                self.inject(Fault::Isolate(node));
            }
            Fault::Git(node, trouble) => {
                Arc::make_mut(&mut self.forge).troubles[node] = Some(trouble)
            }
            Fault::Pause(node) => Arc::make_mut(&mut self.nodes[node]).paused = true,
            Fault::Drain(node) | Fault::Leave(node) => {
                let it = Arc::make_mut(&mut self.nodes[node]);
                it.drained = true;
                let sent = it.step(node, now, |protocol| match fault {
                    Fault::Drain(_) => protocol.set_draining(now, true),
                    _ => protocol.leave(now),
                });
                self.deliver(node, sent);
            }
        }
    }

    fn tick(&mut self) {
        self.now = self.now + TICK;
        // Delayed datagrams come first, as the oldest reports that are possible.
        let mut queue = VecDeque::new();
        let mut slow = std::mem::take(&mut self.slow);
        slow.retain(|datagram| match self.link(datagram.from, datagram.to) {
            Link::Up => {
                queue.push_back(datagram.clone());
                false
            }
            Link::Cut => false,
            Link::Slow => true,
        });
        self.slow = slow;
        for node in 0..NODES {
            if self.runs(node) && !self.nodes[node].waiting.is_empty() {
                queue.extend(Arc::make_mut(&mut self.nodes[node]).waiting.drain(..));
            }
        }
        self.judge();
        let through = queue.len();
        self.carry(queue, through);
        if self.pace.is_pair {
            self.serve_tickets();
        }
        for node in 0..NODES {
            let now = self.now;
            if self.runs(node)
                && self.nodes[node].protocol.as_ref().is_some_and(|it| it.due() <= now)
            {
                let sent = Arc::make_mut(&mut self.nodes[node]).step(node, now, |_| ());
                self.deliver(node, sent);
            }
        }
    }

    /// The git server answers the requests of the last tick. That of a crashed daemon still
    /// arrives.
    fn serve_tickets(&mut self) {
        let now = self.now;
        Arc::make_mut(&mut self.forge).catch_up();
        for node in (0..2).filter(|node| !self.nodes[*node].paused).collect::<Vec<_>>() {
            let it = Arc::make_mut(&mut self.nodes[node]);
            let Some(request) = it.request.take() else { continue };
            let found = Arc::make_mut(&mut self.forge).answer(node, &request);
            let is_answered = found.is_ok();
            let sent =
                it.step(node, now, |protocol| protocol.ticket_answered(now, &request, found));
            self.has_ignored_winner |=
                is_answered && self.has_borrowed(node) && self.has_won(1 - node);
            self.deliver(node, sent);
        }
    }

    /// Whether a node serves because it has won the tie.
    pub(crate) fn has_won(&self, node: usize) -> bool {
        self.answers(node)
            && self.nodes[node].protocol.as_ref().is_some_and(|it| it.won_with().is_some())
    }

    /// Whether a node serves with the vote of its peer.
    pub(crate) fn has_borrowed(&self, node: usize) -> bool {
        let decides_alone = self.nodes[node].protocol.as_ref().is_some_and(|it| it.decides_alone());
        self.answers(node) && decides_alone && !self.has_won(node)
    }

    /// The cluster just after these faults, which do not count towards the maximum.
    pub(crate) fn suffering(mut self, faults: &[Fault]) -> Self {
        for fault in faults {
            self.inject(*fault);
        }
        self.look();
        self
    }

    /// Delivers what a node has just sent, and everything that follows from it at once.
    fn deliver(&mut self, from: usize, sent: Vec<Outgoing>) {
        let mut queue = VecDeque::new();
        queue.extend(on_its_way(from, sent));
        self.judge();
        self.carry(queue, 0);
    }

    /// Delivers the first `through` of these, which have passed their links already, then the
    /// others and all answers.
    fn carry(&mut self, mut queue: VecDeque<Datagram>, through: usize) {
        let now = self.now;
        let mut carried = 0;
        while let Some(datagram) = queue.pop_front() {
            carried += 1;
            if carried > MOST_IN_A_TICK {
                self.endless = true;
                break;
            }
            let (from, to) = (datagram.from, datagram.to);
            match self.link(from, to) {
                _ if carried <= through => {}
                Link::Up => {}
                Link::Cut => continue,
                Link::Slow => {
                    if !self.slow.iter().any(|waiting| (waiting.from, waiting.to) == (from, to)) {
                        self.slow.push(datagram);
                    }
                    continue;
                }
            }
            if self.nodes[to].protocol.is_none() {
                continue;
            }
            let it = Arc::make_mut(&mut self.nodes[to]);
            if it.paused {
                if it.waiting.len() < MOST_WAITING {
                    it.waiting.push_back(datagram);
                }
                continue;
            }
            let heard = datagram.outgoing;
            let sent = it.step(to, now, |protocol| {
                // The protocol counts the reason for a datagram that it ignores.
                let _ =
                    protocol.hear(now, &name(from), heard.epoch, heard.counter, &heard.heartbeat);
            });
            queue.extend(on_its_way(to, sent));
            self.has_ignored_winner |= self.has_borrowed(to) && self.has_won(from);
            self.judge();
        }
    }

    fn look(&mut self) {
        let protocols = [0, 1, 2].map(|node: usize| self.nodes[node].protocol.as_ref());
        let waiting = self.nodes.iter().flat_map(|node| &node.waiting);
        let on_their_way =
            self.slow.iter().chain(waiting).map(|Datagram { from, to, outgoing }| OnItsWay {
                from: *from,
                to: *to,
                counter: outgoing.counter,
                reports: &outgoing.heartbeat.peers,
                outgoing: &**outgoing,
            });
        let on_their_way: Vec<_> = on_their_way.collect();
        self.seen = fingerprint(
            self.now,
            &self.pace,
            &protocols,
            &on_their_way,
            |hasher: &mut AHasher, age| {
                for node in &self.nodes {
                    (
                        node.held,
                        node.unstarted,
                        node.epoch,
                        node.paused,
                        node.drained,
                        node.resumed,
                    )
                        .hash(hasher);
                    age(node.until).min(0).hash(hasher);
                    node.disk.configuration.as_ref().map(|disk| disk.number).hash(hasher);
                    postcard::to_vec(&node.disk.loan).expect("loans serialize").hash(hasher);
                }
                if self.pace.is_pair {
                    let requests = [0, 1].map(|node| &self.nodes[node].request);
                    (&self.forge, serde_json::to_vec(&requests).expect("tickets serialize"))
                        .hash(hasher);
                }
                self.links.hash(hasher);
                (self.faults, self.last, self.broken, self.has_ignored_winner).hash(hasher);
            },
        );
    }
}

fn on_its_way(from: usize, sent: Vec<Outgoing>) -> impl Iterator<Item = Datagram> {
    sent.into_iter().map(move |outgoing| {
        let to = index(outgoing.to.as_str());
        Datagram { from, to, outgoing: Arc::new(outgoing) }
    })
}
