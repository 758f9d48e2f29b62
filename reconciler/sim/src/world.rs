//! The simulated world: machines on one LAN, and one heap of events in the order of their time.
//!
//! In: options. Out: a [`Report`]. Not here: which faults there are (`faults`, `attacks`), which
//! desired states (`commits`), when two nodes may not answer (`checker`).

mod availability;
mod branch;
mod churn;
pub(crate) mod copies;
pub(crate) mod crowd;
mod deaf;
pub(crate) mod directories;
mod episodes;
mod everyday;
mod excuses;
mod firewalls;
mod forge;
mod former_names;
mod frames;
mod gossip;
mod histories;
mod hooks;
mod host;
mod injection;
mod interpreter;
mod leases;
mod log_judge;
mod lost_links;
mod manual;
mod moves;
mod offers;
mod open_faults;
mod operations;
#[cfg(test)]
mod planted;
mod recorded;
mod redundancy;
mod replicas;
pub(crate) mod returns;
mod rollbacks;
mod roster;
mod script;
mod shrinking;
mod sole_voter;
mod status;
pub(crate) mod status_branch;
mod takeovers;
mod upgrades;
mod verdict;

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::Engine;
use rendezvip_engine::Step;
use rendezvip_engine::action::Action;
use rendezvip_engine::event::{Event, Heard, RESTART_TIME};
use rendezvip_engine::host::{HostState, VipOnHost};
use rendezvip_engine::recording::{
    BUILD, Ending, EngineConfig, Tape, Writer, describe_event, describe_step,
};
use rendezvip_lease::{Configuration, Request, Rule, Startup};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_membership::protocol::{Outgoing, next_epoch};
use rendezvip_membership::ticket::News;
use rendezvip_membership::timing::Timing;
use rendezvip_placement::generation::Generation;
use rendezvip_source::Attempt;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::Frame;
use rendezvip_wire::seal::MAX_PAYLOAD;
use sha2::{Digest as _, Sha256};

use super::addresses::{CHECKS, LINK_LOCAL, check, index_of, name, vip};
use super::builds::Build;
use super::checker::{Checker, Kernel};
use super::commits::{Commit, TIE_BREAKERS};
use super::failbacks::Failbacks;
use super::faults::{Fault, FaultRates};
use super::flows::Flows;
use super::network::Network;
use super::node::{Clock, Deed, Machine, Trouble};
use super::random::Random;
use super::report::Report;
use super::{Faults, Firewall, Options, Site};
use availability::Availability;
use branch::Branch;
use churn::Churn;
use forge::Forge;
use former_names::FormerNames;
use frames::Neighbours;
use hooks::HookWatch;
use manual::Manual;
use moves::Moves;
use operations::Operations;
use recorded::Recorded;
use redundancy::Promise;
use replicas::Replicas;
use rollbacks::RollbackWatch;
use takeovers::Takeovers;

pub use manual::{ManualScript, Observation, Wiring};
pub use script::Script;
use sole_voter::SoleVoter;
use status::StatusWatch;

/// Time in which a healed cluster has to answer for every VIP.
const HEALING: Duration = Duration::from_secs(15);
/// Time without faults after which no node serves alone any more; at least three heartbeats.
const TOGETHER: Duration = Duration::from_secs(5);
/// Time after which a surviving node serves the VIPs that it may serve alone.
const ALONE_WITHIN: Duration = Duration::from_secs(1);
/// Time for which a daemon that starts keeps the connections of the one before.
const KEPT: Duration = Duration::from_secs(10);
/// The longest backup script in runs with all faults. It has to end well within [`HEALING`].
const QUICK_SCRIPT: Duration = Duration::from_millis(500);
/// In some runs, wall clocks are wrong by up to this many milliseconds.
const DAY: u64 = 86_400_000;
/// The node whose cable is bad again and again with [`Faults::Cables`].
const WORN: usize = 1;
/// One datagram of this number is encoded and decoded on its way.
const CODED: u64 = 61;

/// Something that happens at a certain time.
#[derive(Debug)]
enum Occurrence {
    /// An event reaches a node.
    Event {
        node: usize,
        event: Event,
    },
    /// An event reaches a daemon, unless its node has booted again after `since`.
    Report {
        node: usize,
        since: Instant,
        event: Event,
    },
    /// A frame reaches a node, or the foreign host after the last node.
    Frame {
        host: usize,
        segment: usize,
        frame: Arc<Frame>,
    },
    /// The reconcile loop of a node runs, unless the node booted since.
    Reconcile {
        node: usize,
        since: Instant,
    },
    /// The git server answers a node, unless it booted since.
    Fetched {
        node: usize,
        since: Instant,
        attempt: Box<Attempt>,
    },
    /// A node has fetched a revision. It never follows revisions backwards.
    Load {
        node: usize,
        edition: u64,
        generation: Arc<Generation>,
    },
    /// A node has read the recorded voters, unless it booted since.
    ReadVoters {
        node: usize,
        since: Instant,
    },
    /// A request about the ticket reaches the git server.
    Ticket {
        node: usize,
        since: Instant,
        sent_at: Instant,
        request: Box<Request>,
    },
    /// The status branch names these voters.
    VotersWritten(Configuration),
    /// The deadline of an engine has come.
    Tick {
        node: usize,
    },
    Boot {
        node: usize,
    },
    WakeUp {
        node: usize,
    },
    /// A fault that excuses no lost lease by itself.
    UnexcusedFault(Fault),
    /// A disk has finished a write, unless a crash has cut it off and another has begun.
    Written {
        node: usize,
        write: u64,
    },
    /// The cleanup helper of a dead daemon closes the fence and says goodbye.
    CleanupHelper {
        node: usize,
        epoch: u64,
        words: Arc<Heartbeat>,
    },
    NextFault {
        episode: u64,
    },
    /// A machine died while there was no other fault: the survivors serve what they may serve
    /// alone, unless another fault came since.
    JudgeAlone {
        node: usize,
        since: Instant,
    },
    /// The next fault of an attack.
    Scripted {
        episode: u64,
        fault: Fault,
    },
    /// A daemon that has left exits, unless another one has started since.
    Exit {
        node: usize,
        since: Instant,
    },
    /// A neighbour at a site asks for a VIP that does not answer.
    AskAgain,
    /// Clients send on their open connections, and the nodes count the copies.
    Copies(Box<copies::BusyClients>),
    /// The operator takes the next step of an episode.
    Operate,
    /// The writer of rosters looks at the cluster.
    Churn,
    Heal,
    Judge,
    JudgeKernel(usize),
    /// A stopped guest has woken, and the owners have had time to win its clients back.
    JudgeNewcomer,
    /// The change after an episode has taken effect. The VIPs at these indices had owners before
    /// it.
    JudgeTrial {
        served: Vec<usize>,
    },
}

#[derive(Debug)]
struct Entry {
    at: Instant,
    order: u64,
    occurrence: Occurrence,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

/// The simulated world.
pub(super) struct World {
    options: Options,
    random: Random,
    /// Draws how long disks take, and whether a write that a crash cuts off is on disk.
    disks: Random,
    /// Draws for hosts, the git server and trials.
    draws: Random,
    /// How long a disk takes for a write, within a factor of two.
    slow_disks: Duration,
    lasting: Lasting,
    rates: FaultRates,
    network: Network,
    machines: Vec<Machine>,
    indices: BTreeMap<NodeName, usize>,
    kernels: Vec<Kernel>,
    neighbours: Neighbours,
    firewalls: BTreeMap<usize, Firewall>,
    checker: Checker,
    /// Only while every change is planned.
    flows: Option<Flows>,
    heap: BinaryHeap<Reverse<Entry>>,
    order: u64,
    now: Instant,
    first_commit: Commit,
    commit: Commit,
    generation: Arc<Generation>,
    /// Only in runs with holds and soaks.
    branch: Option<Branch>,
    /// The build that the cluster starts with, and that nodes return to now and then.
    first_build: Build,
    /// VIPs that were in an `available` pool since all nodes last ran the newest commit.
    were_available: BTreeSet<Vip>,
    /// Only a failback is a reason for a VIP to move now.
    must_stay: bool,
    /// A pause or a hiccup is no reason for these VIPs to move.
    must_wait: BTreeSet<Vip>,
    failbacks: Failbacks,
    /// Nodes that served a VIP beside another node. An entry stays until all clients send to the
    /// VIP's only owner.
    splits: BTreeSet<(Vip, usize)>,
    status: StatusWatch,
    /// The name of each [`Trouble::Check`].
    checks: Vec<CheckName>,
    operations: Operations,
    churn: Churn,
    former_names: FormerNames,
    rollbacks: RollbackWatch,
    promises: Vec<Promise>,
    availability: Availability,
    moves: Moves,
    causes: open_faults::Causes,
    sole_voter: SoleVoter,
    /// Without a site, heartbeats and git have a network of their own.
    site: Option<Site>,
    hooks: HookWatch,
    /// Only if the first VIP has a replicated service.
    replicas: Option<Replicas>,
    /// The last time at which a fault began, faults ended, or a node loaded a commit.
    changed_at: Instant,
    /// Whether the cluster was flawless for a while before `changed_at`.
    is_single_fault: bool,
    /// The last time at which a host or the network was not flawless.
    impaired_at: Instant,
    /// False if a [`Script`] chooses the faults.
    has_episodes: bool,
    /// Only if a [`ManualScript`] plays the part of the agents.
    manual: Option<Manual>,
    /// Whether clients leave their connections open after a move.
    has_idle_clients: bool,
    /// The time by which the wall clocks of the histories are ahead.
    skipped: Duration,
    healing: bool,
    /// The highest number of a view when the faults last ended.
    view_at_healing: u64,
    /// The time of the last fault other than random loss.
    disturbed_at: Instant,
    report: Report,
    trace: Sha256,
    coded: u64,
    /// Faults that happen when a node next writes voters of an odd (or an even) configuration to
    /// disk.
    armed: Vec<(usize, bool, Vec<Fault>)>,
    /// Machines that an operator keeps off after forming the cluster without them, until the status
    /// branch names the new voters.
    kept_off: BTreeSet<usize>,
    history: History,
    recorded: Recorded,
    /// The clocks of the nodes that keep a history.
    takeovers: BTreeMap<usize, Takeovers>,
    forge: Forge,
    /// The current incarnation of the node that is recorded.
    recording: Option<(Tape, Writer<Vec<u8>>)>,
}

/// A fault of one node that outlasts the healing of all others.
struct Lasting {
    draws: Random,
    faulty: Vec<(usize, Fault)>,
    /// Another fault has followed since the healing.
    struck_again: bool,
    /// An operator has formed the cluster again since the last judgement.
    formed: bool,
    /// VIPs that healthy nodes served when a commit came that may have to wait for a faulty one.
    kept: Vec<usize>,
}

impl Lasting {
    fn has(&self, fault: &Fault) -> bool {
        self.faulty.iter().any(|(_, lasting)| lasting == fault)
    }
}

/// The nodes that the repository has declared.
struct History {
    /// By revision.
    declared: BTreeMap<u64, BTreeSet<usize>>,
    /// The first revision that declared each set of nodes. A long run has few sets and ten
    /// thousands of revisions.
    first_declared: BTreeMap<BTreeSet<usize>, u64>,
}

/// The options with the VIPs and hosts that some kinds of run add.
fn with_extras(options: &Options) -> Options {
    let has_link_local =
        options.faults == Faults::All && Random::new(options.seed, 21).below(4) == 0;
    let vips =
        if has_link_local && options.vips == LINK_LOCAL { LINK_LOCAL + 1 } else { options.vips };
    let spare_slots = if options.faults == Faults::Churn { roster::SPARE_SLOTS } else { 0 };
    Options { nodes: options.nodes + spare_slots, vips, ..options.clone() }
}

/// Draws the settings of a pair for the first commit of a run with all faults.
fn draw_tie_breaker(options: &Options, commit: &mut Commit) {
    let mut pairs = Random::new(options.seed, 12);
    if options.faults == Faults::All && (options.nodes == 2 || pairs.below(3) == 0) {
        commit.tie_breaker =
            options.tie_breaker.unwrap_or(TIE_BREAKERS[pairs.pick(TIE_BREAKERS.len())]);
        commit.changes_tie_breaker = options.tie_breaker.is_none() && pairs.below(3) == 0;
        commit.has_second_path = pairs.below(4) == 0;
    }
}

/// Draws the hosts. `random` gives their monotonic clocks, and `hosts` their wall clocks.
fn draw_machines(
    options: &Options,
    generation: &Arc<Generation>,
    first_build: Build,
    random: &mut Random,
    hosts: &mut Random,
) -> Vec<Machine> {
    let off_by = if options.faults == Faults::All && hosts.below(3) == 0 { DAY } else { 0 };
    (0..options.nodes)
        .map(|_| Machine {
            clock: Clock {
                offset: random.below(1 << 40) as i64,
                gain: random.below(10_000) as i64 - 5_000,
            },
            ahead: hosts.below(off_by * 2) as i64 - off_by as i64,
            last_good: Some(generation.clone()),
            installed: first_build,
            ..Machine::default()
        })
        .collect()
}

impl World {
    pub(crate) fn new(options: &Options) -> Self {
        let options = &with_extras(options);
        let mut random = Random::new(options.seed, 1);
        // A separate stream, so that the other draws are the same with and without such pools.
        let drawn = [0, 0, 2, 1][Random::new(options.seed, 3).pick(4)];
        let mut draws = Random::new(options.seed, 10);
        // For runs with single faults all nodes are alike, so that outages are comparable.
        let mut has = |per_mille: u32| options.faults == Faults::All && draws.per_mille(per_mille);
        let changes_pools = has(700);
        let has_few = has(500);
        let has_branch = has(400);
        let first_build = if has(400) { Build::PREVIOUS } else { Build::OWN };
        let few =
            (changes_pools && has_few).then(|| draws.pick(options.nodes)).into_iter().collect();
        let changes_pace = Random::new(options.seed, 4).below(3) == 0 && options.failover.adapts;
        let mut commit = Commit {
            changes_pools,
            changes_pace,
            ..Commit::first(options, options.available.unwrap_or(drawn), few)
        };
        draw_tie_breaker(options, &mut commit);
        let generation = commit.generation();
        let disks = Random::new(options.seed, 5);
        let mut hosts = Random::new(options.seed, 8);
        let machines = draw_machines(options, &generation, first_build, &mut random, &mut hosts);
        let mut world = Self {
            rates: FaultRates::draw(&mut random, options.loss),
            random,
            draws,
            slow_disks: Duration::from_millis(1),
            disks,
            lasting: Lasting {
                draws: Random::new(options.seed, 6),
                faulty: Vec::new(),
                struck_again: false,
                formed: false,
                kept: Vec::new(),
            },
            network: Network::new(options.seed),
            indices: (0..options.nodes).map(|index| (name(index), index)).collect(),
            kernels: vec![Kernel::default(); machines.len()],
            machines,
            neighbours: Neighbours::new(options.nodes),
            firewalls: BTreeMap::new(),
            checker: Checker::new(options.faults == Faults::Cables),
            flows: matches!(options.faults, Faults::Leaves | Faults::None)
                .then(|| Flows::new(options.nodes)),
            heap: BinaryHeap::new(),
            order: 0,
            now: Instant::ZERO,
            history: History {
                declared: BTreeMap::from([(commit.edition, commit.declared.clone())]),
                first_declared: BTreeMap::from([(commit.declared.clone(), commit.edition)]),
            },
            branch: has_branch.then(Branch::default),
            first_build,
            were_available: commit.available().collect(),
            must_stay: false,
            must_wait: BTreeSet::new(),
            failbacks: Failbacks::default(),
            splits: BTreeSet::new(),
            status: StatusWatch::new((0..options.vips).map(vip)),
            checks: (0..CHECKS).map(check).collect(),
            operations: Operations::default(),
            churn: Churn::default(),
            former_names: FormerNames::default(),
            rollbacks: RollbackWatch::default(),
            promises: Vec::new(),
            availability: Availability::default(),
            moves: Moves::default(),
            causes: open_faults::Causes::default(),
            sole_voter: SoleVoter::default(),
            site: None,
            hooks: HookWatch::default(),
            replicas: None,
            changed_at: Instant::ZERO,
            is_single_fault: false,
            impaired_at: Instant::ZERO,
            has_episodes: true,
            manual: None,
            has_idle_clients: false,
            skipped: Duration::ZERO,
            first_commit: commit.clone(),
            commit,
            generation,
            healing: true,
            view_at_healing: 0,
            disturbed_at: Instant::ZERO,
            recorded: Recorded::new(options.seed),
            takeovers: BTreeMap::new(),
            forge: Forge::new(options.seed),
            report: Report { span: options.span, ..Report::default() },
            trace: Sha256::new(),
            coded: 0,
            armed: Vec::new(),
            kept_off: BTreeSet::new(),
            recording: None,
            options: options.clone(),
        };
        world.begin(options, hosts);
        world
    }

    /// Adds what only this kind of run has, and schedules the boots.
    fn begin(&mut self, options: &Options, mut hosts: Random) {
        if options.faults == Faults::Everyday {
            self.draw_everyday_cluster();
        }
        if options.faults == Faults::All && Random::new(options.seed, 42).below(4) == 0 {
            let is_judged = false;
            self.install_replicas(QUICK_SCRIPT, is_judged);
        }
        if options.faults == Faults::Revisions {
            self.draw_operated_cluster();
        }
        if options.faults == Faults::Churn {
            self.found_roster();
        }
        if let Some(branch) = &mut self.branch {
            branch.push(0, self.generation.clone());
        }
        if options.faults == Faults::All && options.nodes > 2 && hosts.below(3) == 0 {
            // This host is declared, and installed only later.
            let node = hosts.pick(options.nodes);
            self.lasting.faulty.push((node, Fault::Dead(node)));
        }
        for node in 0..options.nodes {
            let at = Duration::from_micros(self.random.below(500_000));
            self.after(at, Occurrence::Boot { node });
        }
        self.network.loss = options.loss.unwrap_or(0);
        self.after(HEALING, Occurrence::Judge);
    }

    fn after(&mut self, delay: Duration, occurrence: Occurrence) {
        self.at(self.now + delay, occurrence);
    }

    fn at(&mut self, at: Instant, occurrence: Occurrence) {
        self.order += 1;
        self.heap.push(Reverse(Entry { at, order: self.order, occurrence }));
    }

    pub(crate) fn run(mut self) -> Report {
        if self.options.faults == Faults::Churn {
            self.continue_churn();
        }
        self.run_until(Instant::ZERO + self.options.span);
        self.finish()
    }

    fn run_until(&mut self, end: Instant) {
        while (!self.options.stop_at_violation || self.is_clean()) && self.advance(end) {}
    }

    /// Removes the next entry, unless it is later than `end`. Each step replaces its node's tick, so
    /// ticks stay out of the heap.
    fn take_next(&mut self, end: Instant) -> Option<Entry> {
        let ticks = self.machines.iter().enumerate();
        let first_tick = ticks.filter_map(|(node, machine)| Some((machine.tick?, node))).min();
        let first_in_heap = self.heap.peek().map(|Reverse(entry)| (entry.at, entry.order));
        if let Some(((at, order), node)) = first_tick
            && at <= end
            && first_in_heap.is_none_or(|first| (at, order) < first)
        {
            self.machines[node].tick = None;
            return Some(Entry { at, order, occurrence: Occurrence::Tick { node } });
        }
        let (at, _) = first_in_heap?;
        if at <= end { self.heap.pop().map(|Reverse(entry)| entry) } else { None }
    }

    /// Carries out the next occurrence. Returns false if there is none until `end`.
    fn advance(&mut self, end: Instant) -> bool {
        let Some(entry) = self.take_next(end) else { return false };
        self.now = entry.at;
        self.probe();
        match entry.occurrence {
            Occurrence::Event { node, event } => self.step(node, event),
            Occurrence::Report { node, since, .. }
            | Occurrence::Reconcile { node, since }
            | Occurrence::Fetched { node, since, .. }
                if self.machines[node].up_since != since => {}
            Occurrence::Report { node, event, .. } => self.step(node, event),
            Occurrence::Frame { host, segment, frame } => self.receive_frame(host, segment, &frame),
            Occurrence::Reconcile { node, .. } => self.reconcile(node),
            Occurrence::Fetched { node, attempt, .. } => self.fetched(node, &attempt),
            Occurrence::Load { node, .. } if self.branch.is_some() => self.fetch_now(node),
            Occurrence::Load { node, edition, generation } => {
                if edition >= self.machines[node].edition && !self.machines[node].git_away {
                    self.machines[node].last_good = Some(generation.clone());
                    self.load(node, edition, generation);
                }
            }
            Occurrence::ReadVoters { node, since } => self.read_voters(node, since),
            Occurrence::Ticket { node, since, sent_at, request } => {
                self.serve_ticket(node, since, sent_at, *request)
            }
            Occurrence::VotersWritten(voters) => {
                self.kept_off.retain(|node| voters.contains(&self.commit.name(*node)));
                self.recorded.write(voters);
            }
            Occurrence::Tick { node } => self.step(node, Event::Tick),
            Occurrence::Boot { node } => self.boot(node),
            Occurrence::WakeUp { node } => self.wake_up(node),
            Occurrence::UnexcusedFault(fault) => self.apply(fault),
            Occurrence::Written { node, write } if self.machines[node].write == write => {
                self.written(node)
            }
            Occurrence::Written { .. } => {}
            Occurrence::CleanupHelper { node, epoch, words } => self.clean_up(node, epoch, &words),
            Occurrence::NextFault { episode } => self.next_fault(episode),
            Occurrence::JudgeAlone { node, since } => self.judge_alone(node, since),
            Occurrence::Scripted { episode, fault } => {
                if !self.healing && episode == self.report.episodes {
                    self.strike(fault);
                }
            }
            Occurrence::Exit { node, since } => {
                if self.machines[node].up_since == since {
                    self.note_exit(node);
                    let kept = self.kernels[node].wanted.connections.kept.clone();
                    self.stop(node, true);
                    self.machines[node].kept = kept;
                }
            }
            Occurrence::AskAgain => self.ask_again(),
            Occurrence::Copies(clients) => self.continue_copies(clients),
            Occurrence::Operate => self.operate(),
            Occurrence::Churn => self.continue_churn(),
            Occurrence::Heal => {
                if self.options.faults == Faults::All {
                    self.lasting
                        .faulty
                        .extend(Fault::lasting(&mut self.lasting.draws, self.machines.len()));
                }
                self.heal();
            }
            Occurrence::Judge if self.has_episodes => self.judge(),
            Occurrence::Judge => {}
            Occurrence::JudgeNewcomer => self.judge_newcomer(),
            Occurrence::JudgeKernel(node) => self.judge_kernel(node),
            Occurrence::JudgeTrial { served } => {
                self.judge_trial(served);
                self.begin_episode();
            }
        }
        self.follow_replicas();
        true
    }

    fn finish(mut self) -> Report {
        for machine in &self.machines {
            if machine.engine.is_some() {
                self.report.lived += self.now.as_micros() - machine.up_since.as_micros();
            }
        }
        self.end_recording();
        if let Some(flows) = &mut self.flows {
            flows.judge_resets(self.now);
        }
        self.report_so_far()
    }

    /// The report, with the findings of the judges that keep their own lists.
    fn report_so_far(&self) -> Report {
        let mut report = self.report.clone();
        report.violations.clone_from(&self.checker.violations);
        report.restless.clone_from(&self.checker.restless);
        if let Some(flows) = &self.flows {
            report.lost_flows.clone_from(&flows.violations);
            report.hung_flows.clone_from(&flows.hung);
        }
        report.trace = Digest(self.trace.clone().finalize().into());
        report
    }

    fn is_clean(&self) -> bool {
        let flows_go_on = self
            .flows
            .as_ref()
            .is_none_or(|flows| flows.violations.is_empty() && flows.hung.is_empty());
        let checker = &self.checker;
        checker.violations.is_empty()
            && checker.restless.is_empty()
            && self.report.is_clean()
            && flows_go_on
    }

    fn boot(&mut self, node: usize) {
        if self.kept_off.contains(&node) {
            return self.after(Duration::from_secs(1), Occurrence::Boot { node });
        }
        let machine = &self.machines[node];
        if machine.engine.is_some() || machine.is_absent || self.lasting.has(&Fault::Dead(node)) {
            return;
        }
        // Hosts without a hardware clock know the time only a while after they booted.
        let knows_time = machine.disk.holds.epoch == 0 || self.disks.below(4) > 0;
        let wall = if knows_time { machine.wall_millis(self.now) } else { 0 };
        let salt = self.disks.below(1 << 32) as u32;
        self.start_engine(node, wall, salt);
        let machine = &mut self.machines[node];
        let kept_until = machine.local(self.now) + KEPT;
        let kept: BTreeMap<Vip, Instant> =
            std::mem::take(&mut machine.kept).into_iter().map(|vip| (vip, kept_until)).collect();
        self.begin_to_read_voters(node);
        self.restore_saved_state(node);
        self.announce_backup_script(node);
        self.step(node, Event::Load(0));
        self.step(node, Event::FollowedPools(BTreeSet::new()));
        self.step(node, Event::DefinedChecks((0..CHECKS).map(check).collect()));
        if !kept.is_empty() && self.flows.is_none() {
            self.step(node, Event::Kept(kept));
            self.end_connections(node);
        }
        self.step(node, self.interfaces(node));
        self.step(node, self.routers());
        self.step(node, self.offers(node));
        self.begin_to_gossip(node);
        self.begin_to_follow(node);
        if let Some(generation) = self.machines[node].last_good.clone() {
            self.step(node, Event::Loaded(generation));
        }
        self.load_served(node);
        if let Some((_, fault)) =
            self.lasting.faulty.iter().find(|(at, fault)| *at == node && fault.spares_the_vote())
        {
            self.apply(fault.clone());
        }
        let delay = Duration::from_millis(self.random.between(1, 800));
        self.load_after(delay, node);
    }

    /// Starts a daemon at this time of its wall clock, in milliseconds. `salt` is the random part of
    /// its epoch.
    fn start_engine(&mut self, node: usize, wall: u64, salt: u32) {
        let machine = &mut self.machines[node];
        // Close the fence before the node sends anything.
        self.kernels[node] = Kernel::default();
        self.takeovers.remove(&node);
        if let Some(flows) = &mut self.flows {
            flows.boot(node);
        }
        let local = machine.clock.local(self.now);
        let mut on_disk = machine.disk.holds.clone();
        let epoch = next_epoch(on_disk.epoch, wall, salt);
        if self.options.without.contains(&Rule::ConfigurationOnDisk)
            && on_disk.configuration.is_some()
        {
            on_disk.configuration =
                Some(Configuration::first((0..self.options.nodes).map(name).collect()));
        }
        let incarnation = Startup {
            me: self.commit.name(node),
            epoch,
            on_disk,
            at: local,
            without: [&self.options.without[..], &machine.without].concat(),
        };
        let config = EngineConfig {
            build: BUILD.to_owned(),
            wall_ms: wall,
            incarnation,
            timing: Timing::new(self.options.failover),
            rates: (10_000, 15),
        };
        machine.engine =
            Some(config.build().verifying_routine_steps(self.options.verify_routine_steps));
        if self.options.record == Some(node) {
            let writer = Writer::begin(Vec::new(), &config).expect("memory takes it");
            self.recording = Some((Tape::new(&config), writer));
        }
        machine.paused_until = None;
        machine.waiting.clear();
        machine.undone.clear();
        machine.pause_in_step = None;
        machine.lapses_seen = 0;
        machine.was_told_to_stop = false;
        machine.knows_client = false;
        machine.was_told_to_drain = false;
        self.availability.note_change(self.now);
        machine.up_since = self.now;
        // A reboot fixes the host, but not its switch port.
        machine.troubles.retain(|trouble| matches!(trouble, Trouble::DeadPort(_)));
        machine.build = machine.installed;
        self.excuse(node, Duration::from_secs(3));
    }

    /// Gives a new engine the files that its predecessor has saved.
    fn restore_saved_state(&mut self, node: usize) {
        self.step(node, Event::Damped(self.machines[node].damped.clone()));
        if self.machines[node].left_at.take().is_some_and(|at| self.now <= at + RESTART_TIME) {
            self.moves.note_restart(self.now, node);
            self.step(node, Event::Restarted);
        }
        self.step(node, Event::Owners(self.machines[node].owners.clone()));
        self.step(node, Event::Strains(self.machines[node].strains.clone()));
        let serial = self.machines[node].ticket_seen;
        if serial > 0 {
            self.step(node, Event::Ticket(Box::new(News::Seen(serial))));
        }
    }

    /// The node has read a commit.
    fn load(&mut self, node: usize, edition: u64, generation: Arc<Generation>) {
        if self.machines[node].edition != edition {
            self.note_change();
        }
        self.machines[node].edition = edition;
        self.moves.note_defaults(self.now, node, generation.desired.defaults());
        if self.options.faults == Faults::Churn {
            self.seed_from_roster(node, &generation);
        }
        self.step(node, self.may_form(edition, &generation));
        self.step(node, Event::Loaded(generation));
    }

    fn stop(&mut self, node: usize, kernel_too: bool) {
        self.thaw(node);
        self.sole_voter.forget(node);
        let machine = &mut self.machines[node];
        machine.queued_frames.clear();
        machine.unread.clear();
        let has_left = machine.engine.as_ref().is_some_and(|it| it.protocol().said_goodbye());
        machine.left_at = (has_left && machine.was_told_to_stop).then_some(self.now);
        if let Some(engine) = machine.engine.take() {
            if let Some(manual) = &mut self.manual {
                manual.stopped_engines.insert(node, engine);
            }
            self.report.lived += self.now.as_micros() - machine.up_since.as_micros();
            machine.disk.crash(self.disks.below(2) == 0);
        }
        machine.paused_until = None;
        machine.waiting.clear();
        machine.undone.clear();
        machine.tick = None;
        if kernel_too {
            self.kernels[node] = Kernel::default();
        }
        self.observe(|| Observation::Stopped { node });
        if self.options.record == Some(node) {
            self.end_recording();
        }
    }

    /// Ends the recording when the recorded daemon or the simulation stops.
    fn end_recording(&mut self) {
        if let Some((_, writer)) = self.recording.take() {
            self.report.recordings.push(writer.end(Ending::Stopped).expect("memory takes it"));
        }
    }

    fn excuse(&mut self, node: usize, span: Duration) {
        let machine = &mut self.machines[node];
        machine.excused_until = machine.excused_until.max(self.now + span);
    }

    fn wake_up(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        if machine.paused_until != Some(self.now) {
            return;
        }
        machine.paused_until = None;
        self.availability.note_change(self.now);
        let undone = std::mem::take(&mut machine.undone);
        self.thaw(node);
        self.answer_queued_frames(node);
        self.perform(node, undone);
        self.machines[node].join_waiting_heartbeats();
        while self.machines[node].paused_until.is_none() {
            let Some(event) = self.machines[node].waiting.pop_front() else { break };
            self.step(node, event);
        }
        if self.machines[node].paused_until.is_none() {
            self.step(node, Event::Tick);
        }
    }

    /// Starts a write.
    fn start_write(&mut self, node: usize) {
        self.machines[node].write += 1;
        if self.lasting.has(&Fault::DiskHangs(node)) {
            return;
        }
        let slow = self.slow_disks.as_micros() as u64;
        let takes = Duration::from_micros(self.disks.between(slow / 2, slow * 2));
        self.after(takes, Occurrence::Written { node, write: self.machines[node].write });
    }

    fn written(&mut self, node: usize) {
        let disk = &mut self.machines[node].disk;
        let before = disk.holds.configuration.clone();
        let Some(continues) = disk.written() else { return };
        let on_disk = disk.holds.clone();
        if continues {
            self.start_write(node);
        }
        if let Some(configuration) = on_disk
            .configuration
            .as_ref()
            .filter(|configuration| Some(*configuration) != before.as_ref())
            && let Some(at) = self
                .armed
                .iter()
                .position(|(at, odd, _)| *at == node && *odd == (configuration.number % 2 == 1))
        {
            let (_, _, then) = self.armed.swap_remove(at);
            for fault in then {
                self.strike(fault);
            }
        }
        self.step(node, Event::Persisted(on_disk));
    }

    fn clean_up(&mut self, node: usize, epoch: u64, words: &Arc<Heartbeat>) {
        // A daemon that is up again has cleaned up itself, and has a new cleanup helper.
        if self.machines[node].engine.is_some() {
            return;
        }
        self.kernels[node] = Kernel::default();
        for to in 0..self.machines.len() {
            if !self.share_a_name(node, to)
                && self.network.forwards(node)
                && self.network.forwards(to)
                && let (Some(delay), _) = self.network.carry(self.now, node, to)
            {
                let heartbeat =
                    self.machines[node].build.send_to(self.machines[to].build, words.clone());
                let from = self.commit.name(node);
                let event = Event::Heartbeat(Heard { from, epoch, counter: u64::MAX, heartbeat });
                self.after(delay, Occurrence::Event { node: to, event });
            }
        }
    }

    fn step(&mut self, node: usize, event: Event) {
        if matches!(event, Event::Heartbeat(_) | Event::Backlog(_) | Event::Gossip { .. })
            && self.firewalls.contains_key(&node)
        {
            return;
        }
        if matches!(event, Event::Tick) {
            for frame in std::mem::take(&mut self.machines[node].unread) {
                self.step(node, frame);
            }
        }
        let explains = self.explains();
        let machine = &mut self.machines[node];
        let Some(engine) = machine.engine.as_mut() else { return };
        match event {
            Event::Leave => machine.was_told_to_stop = true,
            Event::Drain => machine.was_told_to_drain = true,
            Event::Resume => {
                machine.was_told_to_drain = false;
                self.moves.note_resume(self.now, node);
            }
            _ => {}
        }
        if machine.paused_until.is_some() {
            queue_during_pause(machine, event);
            return;
        }
        if self.report.events.iter().all(|known| discriminant(known) != discriminant(&event)) {
            self.report.events.push(event.clone());
        }
        let local = machine.clock.local(self.now);
        if let Some(manual) = &mut self.manual {
            let lease_left = self.kernels[node].wanted.lease.map(|until| until.since(local));
            manual.observations.push(Observation::Step { node, lease_left });
            for Heard { from, epoch, heartbeat, .. } in event.heartbeats() {
                manual.observations.push(Observation::Heard {
                    node,
                    from: from.clone(),
                    epoch: *epoch,
                    heartbeat: heartbeat.clone(),
                });
            }
        }
        let explained =
            explains.then(|| (describe_event(&event), engine.host(), describe_claims(engine)));
        if engine.protocol().asked_lease() < engine.protocol().timing().lease {
            machine.short_lease_at = self.now;
        }
        // The lease of a node that has said goodbye ends as planned.
        let has_left = engine.protocol().said_goodbye();
        if let Some(takeovers) = self.takeovers.get_mut(&node) {
            takeovers.before_step(local, engine, &event);
        }
        let step = match self.recording.as_mut().filter(|_| self.options.record == Some(node)) {
            Some((tape, writer)) => tape
                .step(engine, local, event, |entry| writer.entry(&entry).expect("memory takes it")),
            None => engine.step(local, event),
        };
        if let Some(takeovers) = self.takeovers.get_mut(&node) {
            takeovers.after_step(local, engine, &self.kernels[node].wanted, &step.actions);
        }
        if self.options.full_trace {
            super::trace::add_step(&mut self.trace, local, engine, &step);
        }
        if let Some((event, host_before, claims_before)) = explained {
            let shown = describe_step(local, &host_before, &step);
            if !shown.is_empty() {
                println!("{:?} {} [{event}] {shown}", self.now, self.commit.name(node));
            }
            let claims = describe_claims(engine);
            if claims != claims_before {
                println!("{:?} {} claims: {claims}", self.now, self.commit.name(node));
            }
        }
        let due = machine.clock.world(engine.next_deadline());
        let lapses = engine.protocol().lapses();
        let view = engine.protocol().accepted().map(|view| view.id());
        let voters = self.recorded.news(local, engine.protocol()).filter(|_| !machine.git_away);
        self.failbacks.observe(self.now, node, machine);
        self.count_lapses(node, lapses, has_left);
        if let Some(voters) = voters {
            let delay = self.recorded.writing_takes(&voters);
            self.after(delay, Occurrence::VotersWritten(voters));
        }
        self.trace_step(node, view.map(|view| view.number));
        let Step { host, actions } = step;
        let changed =
            actions.iter().any(|action| matches!(action, Action::Persist(_) | Action::Note(_)));
        self.order += 1;
        // Without random delays, many instants coincide. A node then reads its sockets first.
        let order = if self.is_manual() { u64::MAX } else { self.order };
        self.machines[node].tick = Some((due.max(self.now + Duration::from_micros(1)), order));
        let actions = actions.into_iter().map(Deed::Act);
        self.perform(
            node,
            std::iter::once(Deed::Forbid(host)).chain(actions).chain([Deed::Allow]).collect(),
        );
        if changed && !self.healing && self.random.per_mille(self.rates.aimed) {
            self.aim(node);
        }
    }

    /// Adds a step to the run's digest, with the number of the node's view.
    fn trace_step(&mut self, node: usize, view: Option<u64>) {
        self.trace.update(self.now.as_micros().to_le_bytes());
        self.trace.update([node as u8]);
        if let Some(view) = view {
            self.trace.update(view.to_le_bytes());
        }
    }

    /// Judges a lease that the node has lost in its last step, unless a fault excuses the loss.
    fn count_lapses(&mut self, node: usize, lapses: u64, has_left: bool) {
        let machine = &mut self.machines[node];
        if lapses <= machine.lapses_seen {
            return;
        }
        machine.lapses_seen = lapses;
        if self.now <= machine.excused_until || has_left {
            return;
        }
        let is_short = self.now.since(machine.short_lease_at) < Timing::default().lease;
        self.report.false_takeovers += 1;
        self.report.short_leases += u64::from(is_short);
        if self.explains() {
            let name = self.commit.name(node);
            println!("{:?} {name} lost its lease for no reason; short: {is_short}", self.now);
        }
        self.judge_lost_lease(node);
    }

    fn explains(&self) -> bool {
        self.options.explain_from.is_some_and(|from| self.now >= from)
    }

    /// Prints the state of every node, for `--explain`.
    fn show_all(&self) {
        if let Some(site) = self.site {
            println!("{:?} {site:?}", self.now);
        }
        println!(
            "{:?} newest commit {:?}, digest {:?}",
            self.now,
            self.commit,
            self.generation.digest()
        );
        println!(
            "  the client sends to {:?}, deaf hosts to {:?}",
            self.neighbours.cache, self.neighbours.deaf
        );
        for (node, machine) in self.machines.iter().enumerate() {
            if machine.is_absent {
                continue;
            }
            let Some(engine) = &machine.engine else {
                println!("  {} is down; disk: {:?}", self.commit.name(node), machine.disk.holds);
                continue;
            };
            let protocol = engine.protocol();
            let local = machine.clock.local(self.now);
            let heard: Vec<_> =
                protocol.peer_names().filter(|peer| protocol.hears(local, peer)).collect();
            println!(
                "  {}@{}: lease {}, said goodbye {}, hears {heard:?} of {:?}, loaded {:?}, disk {:?}",
                self.commit.name(node),
                protocol.epoch(),
                protocol.lease().is_some(),
                protocol.said_goodbye(),
                protocol.peer_names().collect::<Vec<_>>(),
                protocol.loaded(),
                protocol.voters_on_disk(),
            );
            println!(
                "    troubles {:?}, level {}, accepted {:?}, established {}, settled {}, serves {:?}",
                machine.troubles,
                machine.build.level,
                protocol.accepted(),
                protocol.is_established(local),
                protocol.is_settled(),
                engine.held().collect::<Vec<_>>()
            );
        }
    }

    /// Carries out a step of a node. A pause may begin half-way.
    fn perform(&mut self, node: usize, deeds: Vec<Deed>) {
        let has_actions = deeds.iter().any(|deed| matches!(deed, Deed::Act(_)));
        let strike = if has_actions { self.machines[node].pause_in_step.take() } else { None };
        let strike_at = strike.map(|until| (self.random.pick(deeds.len()), until));
        let mut deeds = deeds.into_iter().enumerate();
        while let Some((index, deed)) = deeds.next() {
            if let Some((at, until)) = strike_at
                && index == at
                && until > self.now
            {
                let machine = &mut self.machines[node];
                machine.undone = std::iter::once(deed).chain(deeds.map(|(_, deed)| deed)).collect();
                machine.paused_until = Some(until);
                self.at(until, Occurrence::WakeUp { node });
                return;
            }
            match deed {
                Deed::Forbid(host) => self.forbid(node, host),
                Deed::Act(action) => self.act(node, action),
                Deed::Allow => self.allow(node),
            }
        }
    }

    fn forbid(&mut self, node: usize, host: HostState) {
        let clock = self.machines[node].clock;
        let kernel = &mut self.kernels[node];
        let before = std::mem::replace(&mut kernel.wanted, host);
        let host = &kernel.wanted;
        let changed = host.vips.changed_since(&before.vips);
        // The fence releases an address as soon as another program on the host adds it.
        let is_occupied = self.machines[node].troubles.contains(&Trouble::Occupied);
        if !changed.is_empty() || host.guarded != before.guarded {
            let is_guarded = |served: Vip| {
                (is_occupied && served == vip(0))
                    || host.guarded.as_ref().is_some_and(|vips| vips.contains(&served))
            };
            assert!(host.vips.served().all(is_guarded), "the fence is open at {:?}", self.now);
        }
        let (starting, others): (Vec<Vip>, Vec<Vip>) =
            changed.into_iter().partition(|vip| host.vips.attachment(*vip).is_some());
        kernel.starting = starting;
        if others.iter().any(|vip| kernel.held.contains(vip)) {
            self.end_connections(node);
        }
        for vip in others {
            if self.kernels[node].held.remove(&vip) {
                let linger = match self.kernels[node].wanted.vips.get(vip) {
                    Some(VipOnHost::Accepting { until }) => until.since(clock.local(self.now)),
                    _ => Duration::ZERO,
                };
                self.flows.iter_mut().for_each(|flows| flows.stop(self.now, node, vip, linger));
                self.note(1, vip);
            }
        }
        self.judge_stopped_services(node);
        let host = &self.kernels[node].wanted;
        if let Some(flows) = &mut self.flows {
            flows.place(node, host.on_loopback.clone());
            if host.connections != before.connections {
                flows.share(self.now, node, (*host.connections).clone());
            }
        }
        if (host.lease, host.alone, &host.may_be_alone)
            != (before.lease, before.alone, &before.may_be_alone)
        {
            // The kernel has an absolute time, rounded down.
            let end =
                |until: Option<Instant>| until.map_or(Instant::ZERO, |until| clock.world(until));
            let kernel = &mut self.kernels[node];
            kernel.until = end(kernel.wanted.lease);
            kernel.alone_until = end(kernel.wanted.alone);
            self.judge_kernel(node);
        }
    }

    fn allow(&mut self, node: usize) {
        let starting = std::mem::take(&mut self.kernels[node].starting);
        if starting.is_empty() {
            return;
        }
        for vip in starting.iter().copied() {
            let is_new = self.kernels[node].held.insert(vip);
            self.kernels[node].removed.remove(&vip);
            self.flows.iter_mut().for_each(|flows| flows.start(self.now, node, vip));
            self.note(2, vip);
            if self.checker.started(self.now, node, vip, !self.were_available.contains(&vip))
                && is_new
            {
                self.judge_move(node, vip);
            }
            self.judge_started_service(node, vip);
            if !self.commit.declared.contains(&node) {
                self.causes.note_stray_claim(self.now, vip);
            }
            self.note_split(node, vip);
            if let Some(outage) = self.checker.found(self.now, vip) {
                self.report.takeovers += 1;
                self.report.outages.push(outage);
            }
        }
        self.judge_kernel(node);
        self.observe(|| Observation::Started { node, vips: starting.clone() });
        self.attach(node, starting);
    }

    fn act(&mut self, node: usize, action: Action) {
        match action {
            Action::Persist(on_disk) => {
                if self.machines[node].disk.write(on_disk) {
                    self.start_write(node);
                }
            }
            Action::Damped(damped) => self.machines[node].damped = damped,
            // Most runs forget, or their frequent faults would leave the lower rungs of the ladder
            // untested.
            Action::Strains(strains) if self.options.seed.is_multiple_of(4) => {
                self.machines[node].strains = strains
            }
            // No safety may rest on the saved number.
            Action::TicketSeen(serial) if self.options.seed.is_multiple_of(2) => {
                self.machines[node].ticket_seen = serial
            }
            Action::Strains(_) | Action::TicketSeen(_) => {}
            Action::Ticket(cluster, request) if self.is_manual() => {
                self.ask_forge_at_once(node, &cluster, *request)
            }
            Action::Ticket(_, request) => self.ask_forge(node, request),
            Action::Owners(owners) => self.machines[node].owners = owners,
            Action::Send(datagram) => {
                self.report.datagrams += 1;
                let Some(&to) = self.indices.get(&datagram.to) else { return };
                let heartbeat = Arc::new(self.coded(node, datagram.heartbeat));
                for to in self.hosts_named_like(to) {
                    let Outgoing { epoch, counter, .. } = *datagram;
                    self.carry(node, to, epoch, counter, &heartbeat);
                    self.carry_on_second_path(node, to, epoch, counter, heartbeat.clone());
                }
            }
            Action::Multicast(datagram) => {
                self.report.datagrams += 1;
                let heartbeat = Arc::new(self.coded(node, datagram.heartbeat));
                for to in 0..self.machines.len() {
                    if !self.share_a_name(node, to) && !self.network.drops_multicast(node, to) {
                        self.carry(node, to, datagram.epoch, datagram.counter, &heartbeat);
                    }
                }
            }
            Action::Gossip(datagram) => self.send_gossip(node, &datagram),
            // A roster arrives when the platform sends it, and a test's commit when the test does.
            Action::Fetch(_) if self.options.faults == Faults::Churn || self.is_manual() => {}
            Action::Fetch(digest) => {
                if digest == self.generation.digest() {
                    self.load_after(Duration::from_millis(20), node);
                }
            }
            Action::Left => {
                let since = self.machines[node].up_since;
                let teardown = if self.is_manual() { 0 } else { self.random.between(100, 20_000) };
                self.after(Duration::from_micros(teardown), Occurrence::Exit { node, since });
            }
            Action::Transmit(frames) if self.is_manual() => {
                self.observe(|| Observation::Frames { node, frames })
            }
            Action::Beacons(_) if self.is_manual() => {}
            Action::Transmit(frames) => self.transmit(node, frames),
            Action::Beacons(frames) => self.send_beacons(node, frames),
            Action::Note(_) => {}
        }
    }

    /// A machine and its clone, which both receive the datagrams for their name.
    fn hosts_named_like(&self, node: usize) -> impl Iterator<Item = usize> + use<> {
        std::iter::once(node).chain(self.machines[node].clone)
    }

    fn share_a_name(&self, one: usize, other: usize) -> bool {
        self.hosts_named_like(one.min(other)).any(|host| host == one.max(other))
    }

    /// Sends a datagram, which may arrive once, twice or never.
    fn carry(
        &mut self,
        from: usize,
        to: usize,
        epoch: u64,
        counter: u64,
        heartbeat: &Arc<Heartbeat>,
    ) {
        if !self.network.forwards(from) || !self.network.forwards(to) {
            return;
        }
        let (first, second) = self.network.carry(self.now, from, to);
        let heartbeat =
            self.machines[from].build.send_to(self.machines[to].build, heartbeat.clone());
        for after in [second, first].into_iter().flatten() {
            let (from, heartbeat) = (self.commit.name(from), heartbeat.clone());
            let event = Event::Heartbeat(Heard { from, epoch, counter, heartbeat });
            self.after(after, Occurrence::Event { node: to, event });
        }
    }

    /// Sends the copy on the second path.
    fn carry_on_second_path(
        &mut self,
        from: usize,
        to: usize,
        epoch: u64,
        counter: u64,
        mut heartbeat: Arc<Heartbeat>,
    ) {
        if self.commit.has_second_path
            && let Some(after) = self.network.carry_on_second_path(self.now, from, to)
        {
            Arc::make_mut(&mut heartbeat).mark_path(1);
            let heartbeat = self.machines[from].build.send_to(self.machines[to].build, heartbeat);
            let event =
                Event::Heartbeat(Heard { from: self.commit.name(from), epoch, counter, heartbeat });
            self.after(after, Occurrence::Event { node: to, event });
        }
    }

    /// Two nodes may answer for a VIP of an `available` pool, but not once the cluster has been
    /// without faults for a while.
    fn judge_kernel(&mut self, node: usize) {
        if self.manual.as_ref().is_some_and(|manual| manual.allows_split_brain) {
            return;
        }
        // A node that lacks the newest commit may know other peers than the rest, and ignore them.
        let newest = self.commit.edition;
        let all_can_know =
            self.machines.iter().all(|machine| !machine.git_away && machine.edition == newest);
        // A restarted node waits for the max lease that it knows before it accepts a view.
        let max_lease = self
            .machines
            .iter()
            .map(|machine| machine.disk.holds.longest)
            .max()
            .unwrap_or_default();
        // A guest whose clocks stood still disturbs the cluster again when it wakes.
        let disturbed_at = self
            .kernels
            .iter()
            .map(|kernel| kernel.overlaps_until)
            .fold(self.disturbed_at, Instant::max);
        // A node that boots behind a firewall may win the tie, and start VIPs before its peer
        // stops.
        let booted_at = self.machines.iter().map(|machine| machine.up_since).max();
        let disturbed_at = match booted_at {
            Some(at) if !self.firewalls.is_empty() => disturbed_at.max(at),
            _ => disturbed_at,
        };
        let calm_at = disturbed_at + TOGETHER.max(self.commit.failover.heartbeat * 3) + max_lease;
        let well = self.now >= calm_at
            && self.lasting.faulty.is_empty()
            && self.can_agree_despite_firewalls()
            && self.network.is_whole()
            && self.all_run()
            && all_can_know;
        if !self.network.is_whole() || self.now < self.network.silent_until || !self.all_run() {
            self.checker.prolong_split(self.now);
        }
        self.checker.judge(self.now, node, &self.kernels, |vip| {
            !well && !self.churn.is_calm() && self.were_available.contains(&vip)
        });
    }

    fn all_run(&self) -> bool {
        self.machines.iter().all(|machine| machine.running_engine().is_some())
    }

    /// Encodes and decodes some datagrams, so that the simulation covers the codec too.
    fn coded(&mut self, node: usize, mut heartbeat: Heartbeat) -> Heartbeat {
        if let Some(manual) = &self.manual {
            (manual.edit)(&mut heartbeat);
            // Only reports can overfill a datagram, and only those of many more pools than are drawn.
            if !heartbeat.eligibilities.is_empty() {
                let bytes = heartbeat.to_bytes_within(MAX_PAYLOAD).expect("the fixed fields fit");
                return Heartbeat::from_bytes(&bytes).expect("a heartbeat survives its bytes");
            }
        }
        self.coded += 1;
        if !self.coded.is_multiple_of(CODED) {
            return heartbeat;
        }
        let bytes = heartbeat.to_bytes();
        if !self.former_names.is_empty() {
            self.judge_names_in(node, &String::from_utf8_lossy(&bytes));
        }
        let read = Heartbeat::from_bytes(&bytes);
        assert_eq!(read.as_ref(), Some(&heartbeat), "a heartbeat survives its bytes");
        heartbeat
    }

    fn note(&mut self, kind: u8, vip: Vip) {
        self.trace.update([kind]);
        self.trace.update((index_of(vip) as u16).to_le_bytes());
    }
}

/// Keeps an event until the machine wakes.
fn queue_during_pause(machine: &mut Machine, event: Event) {
    // One tick at the end replaces all others, and the buffer of a socket is limited.
    let is_dropped = match event {
        Event::Tick => true,
        Event::Heartbeat(_) | Event::Gossip { .. } | Event::Frame { .. } => {
            machine.waiting.len() >= 400
        }
        _ => false,
    };
    if !is_dropped {
        machine.waiting.push_back(event);
    }
}

/// The facts by which a node influences the next view, for `--explain`.
fn describe_claims(engine: &Engine) -> String {
    let protocol = engine.protocol();
    let own = protocol.own_eligibility();
    let standing = if protocol.decides_alone() {
        "sole voter"
    } else if protocol.lease().is_some() {
        "leased"
    } else if protocol.is_alone() {
        "alone"
    } else {
        "no lease"
    };
    format!(
        "{standing}, on {:?}, spare for {:?}, keeps {:?}",
        own.interfaces.keys(),
        own.spare,
        own.despite
    )
}
