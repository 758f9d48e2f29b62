//! Carries out events on two or three nodes and a git server, and judges whether two nodes answer.
//!
//! After each tick and each request, the nodes exchange datagrams until none has news. No real
//! network is as fast, so the others act as early as the rules allow.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_lease::{Agreement, Configuration, Forming, OnDisk, Rule, View, ViewBody};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

use super::events::{Event, Fault, Request, member};
use super::node::{Length, Node, Outgoing, generation_of};
use crate::cluster::{NODES, TICK, name};
use crate::fingerprint::{Ages, OnItsWay, fingerprint};
use crate::forge::Forge;

/// A bound on the rounds of one exchange. Without some rules, the nodes always have news.
const MOST_ROUNDS: usize = 20;

pub(super) fn names(nodes: &[usize]) -> BTreeSet<NodeName> {
    nodes.iter().copied().map(name).collect()
}

#[derive(Clone)]
pub(super) struct Cluster {
    pub now: Instant,
    /// The number of hosts.
    pub size: usize,
    pub nodes: [Node; NODES],
    /// The faults that have not ended.
    pub faults: Vec<Fault>,
    /// The datagrams in slow links, with their senders and receivers.
    late: Vec<(usize, usize, Arc<Outgoing>)>,
    forge: Option<Forge>,
    without: Arc<[Rule]>,
    /// The longest lease that a node has asked for.
    longest_lease: Duration,
    /// How many more faults and requests there may be.
    pub budget: Budget,
    pub had_two_owners: bool,
    fingerprint: u64,
}

#[derive(Debug, Clone, Copy, Default, Hash)]
pub(super) struct Budget {
    pub faults: u32,
    pub requests: u32,
}

impl Cluster {
    /// A cluster of voters, in which the first node has answered for a while.
    pub(super) fn at_rest(size: usize, has_server: bool, without: &[Rule]) -> Self {
        let mut cluster = Self {
            now: Instant::from_micros(1_000_000),
            size,
            nodes: std::array::from_fn(|me| Node { me, ..Node::default() }),
            faults: Vec::new(),
            late: Vec::new(),
            forge: has_server.then(Forge::default),
            without: without.into(),
            longest_lease: Length::Short.duration(),
            budget: Budget::default(),
            had_two_owners: false,
            fingerprint: 0,
        };
        (0..size).for_each(|node| cluster.boot(node));
        cluster.wait(3);
        let all: Vec<usize> = (0..size).collect();
        cluster.propose(0, 0, &all, Configuration::first(names(&all)));
        cluster.wait(10);
        assert!(cluster.answers(0), "{cluster:?}");
        cluster
    }

    pub(super) fn wait(&mut self, ticks: usize) {
        (0..ticks).for_each(|_| self.apply(&Event::Tick));
    }

    /// Lets a node propose the highest view, with the present incarnations of these members.
    pub(super) fn propose(
        &mut self,
        node: usize,
        owner: usize,
        members: &[usize],
        configuration: Configuration,
    ) {
        let view = View::new(ViewBody {
            number: self.highest_view() + 1,
            configuration,
            generation: generation_of(owner),
            members: members.iter().map(|it| (name(*it), member(self.nodes[*it].epoch))).collect(),
        });
        self.apply(&Event::Asks(node, Request::Propose(Arc::new(view))));
    }

    /// Ends the daemons of these nodes, and starts them again at once.
    pub(super) fn reboot(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.begin(Fault::Crash(*node));
            self.end(Fault::Crash(*node));
        }
    }

    /// The voters on a node's disk.
    pub(super) fn voters(&self, node: usize) -> Configuration {
        self.nodes[node].disk.configuration.clone().expect("the disk is not empty")
    }

    pub(super) fn highest_view(&self) -> u64 {
        self.agreements().filter_map(Agreement::accepted_id).map(|id| id.number).max().unwrap_or(0)
    }

    pub(super) fn agreements(&self) -> impl Iterator<Item = &Agreement> {
        self.nodes.iter().filter_map(|node| node.agreement.as_ref())
    }

    pub(super) fn answers(&self, node: usize) -> bool {
        self.nodes[node].answers(self.now)
    }

    /// The agreement of the node that answers.
    pub(super) fn owner(&self) -> Option<&Agreement> {
        self.nodes.iter().find(|node| node.answers(self.now))?.agreement.as_ref()
    }

    /// Whether the fault can begin now.
    pub(super) fn can_suffer(&self, fault: Fault) -> bool {
        match fault {
            Fault::Crash(node) | Fault::LoseDisk(node) => self.nodes[node].agreement.is_some(),
            Fault::Git(node, _) => {
                self.forge.as_ref().is_some_and(|it| it.troubles[node].is_none())
            }
            _ => !self.faults.contains(&fault),
        }
    }

    /// Whether the fault can end now.
    pub(super) fn can_end(&self, fault: Fault) -> bool {
        let is_off = matches!(fault, Fault::LoseDisk(it) if self.now < self.nodes[it].off_until);
        self.faults.contains(&fault) && !is_off
    }

    pub(super) fn apply(&mut self, event: &Event) {
        match event {
            Event::Befalls(fault) => return self.begin(*fault),
            Event::Ends(fault) => return self.end(*fault),
            Event::Asks(node, request) => self.ask(*node, request),
            Event::Tick => self.tick(),
        }
        self.exchange();
    }

    pub(super) fn begin(&mut self, fault: Fault) {
        self.faults.push(fault);
        self.faults.sort();
        match fault {
            Fault::Cut(..) | Fault::Slow(..) | Fault::Isolate(_) => {}
            Fault::Crash(node) => self.nodes[node].crash(),
            Fault::LoseDisk(node) => {
                let it = &mut self.nodes[node];
                it.crash();
                it.holds = false;
                it.disk = OnDisk::default();
                it.off_until = self.now + self.longest_lease;
            }
            Fault::StickDisk(node) => self.nodes[node].is_disk_stuck = true,
            Fault::Git(node, trouble) => {
                self.forge.as_mut().expect("a server").troubles[node] = Some(trouble)
            }
        }
    }

    pub(super) fn end(&mut self, fault: Fault) {
        self.faults.retain(|other| *other != fault);
        match fault {
            Fault::Cut(..) | Fault::Slow(..) | Fault::Isolate(_) => {}
            Fault::Crash(node) | Fault::LoseDisk(node) => self.boot(node),
            Fault::StickDisk(node) => self.nodes[node].is_disk_stuck = false,
            Fault::Git(node, _) => self.forge.as_mut().expect("a server").troubles[node] = None,
        }
    }

    /// The voters may be any nodes, so a first cluster needs all of them.
    fn boot(&mut self, node: usize) {
        self.nodes[node].boot(self.now, self.size, Forming::All, &self.without);
    }

    fn ask(&mut self, node: usize, request: &Request) {
        let now = self.now;
        let it = &mut self.nodes[node];
        match request {
            Request::Propose(view) => it.proposal = Some(view.clone()),
            Request::Goodbye { stops } => it.holds &= !stops,
            Request::Balk(balks) => it.balks = *balks,
            Request::Claim(claims) => it.claims = *claims,
            Request::IgnoreServer(ignores) => it.ignores_server = *ignores,
            Request::AskFor(length) | Request::Declare(length) => {
                self.longest_lease = self.longest_lease.max(length.duration());
            }
            _ => {}
        }
        let holds = it.holds;
        it.step(now, |agreement| match request {
            Request::VoteFor(next) => agreement.vote_for(next.clone()),
            Request::AskFor(length) => agreement.ask_for_lease(now, length.duration()),
            Request::Declare(length) => agreement.set_times(now, length.times()),
            Request::BeginIncarnation => agreement.begin_incarnation(now),
            Request::StartOver => agreement.start_over(now),
            Request::ExcuseStall => agreement.excuse_stall(now, TICK, now + TICK * 4, true),
            Request::Goodbye { .. } => agreement.say_goodbye(!holds),
            Request::ClaimOnce => agreement.claim_ticket(false),
            Request::Claim(false) => agreement.stop_claiming(),
            Request::GiveUpWin => agreement.give_up_win(now),
            Request::Propose(_)
            | Request::Balk(_)
            | Request::Claim(true)
            | Request::IgnoreServer(_) => {}
        });
        self.judge();
    }

    fn tick(&mut self) {
        self.now = self.now + TICK;
        let now = self.now;
        // Late datagrams come first, as the oldest reports that are possible.
        for (from, to, datagram) in std::mem::take(&mut self.late) {
            self.deliver(from, to, &datagram);
        }
        if let Some(forge) = &mut self.forge {
            forge.catch_up();
        }
        for node in 0..self.size {
            let asked = self.nodes[node].request.take().zip(self.forge.as_mut());
            let found = asked.map(|(request, forge)| forge.answer(node, &request).ok());
            self.nodes[node].step(now, |agreement| {
                if let Some(found) = found {
                    agreement.see_ticket(now, found);
                }
            });
            self.judge();
        }
    }

    fn exchange(&mut self) {
        for round in 0..MOST_ROUNDS {
            // An acknowledgement needs two rounds.
            if round >= 2 && !self.nodes.iter().any(|node| node.has_news) {
                break;
            }
            for from in 0..self.size {
                let Some(datagram) = self.nodes[from].send(self.now).map(Arc::new) else {
                    continue;
                };
                for to in (0..self.size).filter(|to| *to != from) {
                    self.deliver(from, to, &datagram);
                }
            }
        }
        if self.forge.is_some() {
            self.nodes.iter_mut().for_each(|node| node.ask_server(self.now));
        }
    }

    fn deliver(&mut self, from: usize, to: usize, datagram: &Arc<Outgoing>) {
        let cuts = [Fault::Cut(from, to), Fault::Isolate(from), Fault::Isolate(to)];
        if self.faults.contains(&Fault::Slow(from, to)) {
            if !self.late.iter().any(|late| (late.0, late.1) == (from, to)) {
                self.late.push((from, to, datagram.clone()));
            }
        } else if !cuts.iter().any(|cut| self.faults.contains(cut)) {
            self.nodes[to].receive(self.now, from, datagram);
            self.judge();
        }
    }

    fn judge(&mut self) {
        self.had_two_owners |= (0..NODES).filter(|node| self.answers(*node)).count() > 1;
    }

    /// Computes the hash by which the search tells this state from others.
    pub(super) fn with_fingerprint(mut self) -> Self {
        let agreements = self.nodes.each_ref().map(|node| node.agreement.as_ref());
        let late = self.late.iter().map(|(from, to, it)| OnItsWay {
            from: *from,
            to: *to,
            counter: it.counter,
            reports: &it.said.peers,
            outgoing: &**it,
        });
        let late: Vec<_> = late.collect();
        self.fingerprint = fingerprint(self.now, &self, &agreements, &late, |hasher, age| {
            for node in &self.nodes {
                (node.holds, node.epoch, node.balks, node.claims, node.ignores_server).hash(hasher);
                [node.until, node.off_until].map(|at| age(at).min(0)).hash(hasher);
                let views: Vec<_> =
                    node.known.iter().chain(&node.proposal).map(|it| it.id()).collect();
                let rest = (views, &node.disk, &node.unwritten, &node.request);
                postcard::to_vec(&rest).expect("they serialize").hash(hasher);
            }
            (&self.faults, &self.forge, self.budget, self.had_two_owners).hash(hasher);
        });
        self
    }
}

impl Ages for Cluster {
    fn oldest(&self, field: &str) -> u64 {
        let age = match field {
            "boot" | "sent" | "undecidable_since" => self.longest_lease + TICK,
            "echo_until" => self.longest_lease,
            "acked_at" => TICK,
            // Acknowledgements begin strictly after this instant.
            "after" => return 1,
            // The agreement only asks whether the other instants have come.
            _ => return 0,
        };
        age.as_micros() as u64
    }

    fn has_fixed_times(&self) -> bool {
        false
    }
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fingerprint.hash(state);
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for node in &self.nodes[..self.size] {
            let answers = if node.answers(self.now) { " ANSWERS" } else { "" };
            write!(f, "\n    {}@{}{answers}", name(node.me), node.epoch)?;
            let Some(it) = &node.agreement else { continue };
            let states = [
                (it.lease().is_some(), " leased"),
                (it.is_clean(), " clean"),
                (it.is_settled(), " settled"),
                (it.decides_alone(), " decides"),
            ];
            states.iter().filter(|state| state.0).try_for_each(|state| f.write_str(state.1))?;
            write!(f, ", view {:?}, disk {:?}", it.accepted(), it.voters_on_disk())?;
        }
        Ok(())
    }
}
