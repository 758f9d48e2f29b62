//! The status branch of a scripted cluster, and the verdict on it.
//!
//! The nodes write with the daemon's own code. Once the cluster has come to rest, the commits must
//! stop, and a reader of the branch must learn who serves the VIPs. The log must tell each
//! outage and each death ([`LogJudge`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_engine::report::Report;
use rendezvip_engine::status_writer::{Draft, StatusWriter};
use rendezvip_manifest::agent_file::COMMIT_INTERVAL;
use rendezvip_status::files::{self, Files};
use rendezvip_status::history::Journal;
use rendezvip_status::scribe::{Scribe, Written, elect};
use rendezvip_status::snapshot::MemberState;
use rendezvip_status::update::Update;
use rendezvip_status::{AddressBook, Snapshot, WallTime, history, lone, message, voters};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

use super::histories::{Histories, wall};
use super::log_judge::{LOOK, LogJudge};
use super::{Script, World};
use crate::addresses::{segment_of, vip};
use crate::random::Random;
use crate::{Port, operator};

/// The time between two steps of a writer. A push takes as long, so writers race.
const ROUND: Duration = Duration::from_secs(1);

/// The number of an engine's reports in each round.
const REPORTS: u32 = 4;

/// The time after the last change within which the branch must be true and quiet. It covers a
/// scribe's longest interval between checks, and the rate limit.
const AT_REST: Duration = Duration::from_secs(150);

/// A way in which the status branch fails its readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BranchFlaw {
    /// A node has committed although nothing has changed for a long time.
    Restless,
    /// The branch names other owners or live nodes than the cluster has had for a long time, or its
    /// log lacks an outage or a death.
    Untrue,
    /// A node without a quorum has changed the recorded voters.
    LoneVoters,
    /// A node reaches git and has served a VIP for a long time, and the branch does not say so.
    HiddenOwner,
    /// The branch calls a running node down, on the word of a node without a link.
    BlindVerdict,
}

/// A mistake that the nodes make on purpose, to test the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritingMistake {
    /// Nodes without a quorum write nothing.
    StaySilent,
    /// Nodes without a quorum write as if they had one.
    ActAsScribe,
    /// Messages have the second text instead of the first.
    Replace(&'static str, &'static str),
}

/// The writing part of one daemon.
struct Daemon {
    up_since: Instant,
    writer: StatusWriter,
    /// The status and the history that the daemon is pushing.
    in_flight: Option<(Draft, Files)>,
}

/// The state of the cluster, seen from outside the nodes.
#[derive(Debug, Default, PartialEq, Eq)]
struct Facts {
    changed_at: Instant,
    running: BTreeSet<usize>,
    /// The running nodes that reach git.
    writers: BTreeSet<usize>,
    /// The nodes whose kernels have the lease of a quorum.
    leased: BTreeSet<usize>,
    /// The nodes that answer for each VIP.
    answering: Vec<Vec<usize>>,
}

impl Facts {
    fn of(world: &World) -> Self {
        let running = || {
            (0..world.machines.len()).filter(|it| world.machines[*it].running_engine().is_some())
        };
        Self {
            changed_at: world.changed_at,
            running: running().collect(),
            writers: running().filter(|node| world.reaches_git(*node)).collect(),
            leased: running().filter(|node| world.kernels[*node].until > world.now).collect(),
            answering: (0..world.commit.vips).map(|index| world.answering(index)).collect(),
        }
    }
}

/// The status branch. Nodes write it only while [`Self::run`] lets the time pass.
#[derive(Default)]
pub struct StatusBranch {
    /// The files of the newest commit.
    pub files: Files,
    /// The times of all commits.
    pub commits: Vec<WallTime>,
    /// The verdict so far, with the evidence for the first flaw of each kind.
    pub flaws: BTreeMap<BranchFlaw, String>,
    /// The mistake that the nodes make.
    pub mistake: Option<WritingMistake>,
    /// The subjects of all commits.
    pub subjects: Vec<String>,
    /// The events in all messages.
    pub events: Vec<String>,
    daemons: BTreeMap<usize, Daemon>,
    histories: Histories,
    log_judge: LogJudge,
    facts: Facts,
    facts_since: Instant,
    /// The live nodes in the latest status of a quorum.
    members: BTreeSet<usize>,
    /// The latest time at which each node ran and reached git.
    last_seen: BTreeMap<usize, Instant>,
    /// The latest time at which each node had a new report to make.
    last_news: BTreeMap<usize, Instant>,
}

impl StatusBranch {
    /// Lets time pass in the cluster, and judges the branch.
    pub fn run(&mut self, script: &mut Script, span: Duration) {
        let end = script.world.now + span;
        while script.world.now < end {
            for _ in 0..REPORTS {
                for _ in 0..ROUND.as_millis() / LOOK.as_millis() / u128::from(REPORTS) {
                    script.run(LOOK);
                    self.log_judge.watch(&script.world);
                }
                self.histories.observe(&mut script.world);
            }
            let world = &script.world;
            let facts = Facts::of(world);
            if facts != self.facts {
                self.facts = facts;
                self.facts_since = world.now;
            }
            for node in self.facts.running.clone() {
                self.step(world, node);
            }
        }
        if self.is_at_rest(&script.world) {
            self.judge(&script.world);
        }
    }

    /// Advances only the hosts' wall clocks, in a cluster at rest. Its engines would need two
    /// minutes of CPU time for each idle day.
    pub fn skip(script: &mut Script, span: Duration) {
        script.world.skipped += span;
    }

    /// The wall clock of the hosts.
    pub fn now(script: &Script) -> WallTime {
        wall(&script.world, script.world.now)
    }

    /// The history and the status that a node has.
    pub fn history_of(&self, node: usize) -> Option<(&Journal, &Snapshot)> {
        Some((self.histories.journal(node)?, &self.histories.latest(node)?.1))
    }

    fn judge(&mut self, world: &World) {
        if let Some(flaw) = self.falsehood(world) {
            self.note(world, flaw);
        }
        // Only a quorum is sure to write its history.
        if !self.facts.leased.is_disjoint(&self.facts.writers)
            && let Some(flaw) = self.log_judge.verdict(world)
        {
            let evidence =
                format!("{}: {flaw}\n{}", wall(world, world.now), self.events.join("\n"));
            self.flaws.entry(BranchFlaw::Untrue).or_insert(evidence);
        }
    }

    /// Causes faults that the script's seed chooses, and judges the branch whenever it may rest.
    /// The script's site needs a management network, so that a node without a link reaches git.
    pub fn run_random_faults(&mut self, script: &mut Script, faults: usize) {
        let mut random = Random::new(script.world.options.seed, 43);
        let nodes = script.world.machines.len();
        for _ in 0..faults {
            let node = random.pick(nodes);
            let peer = (node + 1) % nodes;
            let turn = ROUND * [20, 60, 200][random.pick(3)];
            match random.pick(7) {
                0 | 1 => script.set_port(node, Port::Down),
                2 => script.set_port(node, Port::Forwarding),
                3 => script.cut(node, peer),
                4 => script.reconnect(node, peer),
                5 => script.power_cycle(node, turn),
                // Two hosts run in turn, and never meet.
                _ => {
                    for host in [node, peer] {
                        script.power_cycle(host, turn + ROUND * 5);
                        self.run(script, turn);
                    }
                    script.power_cycle(node, AT_REST * 2);
                }
            }
            self.run(script, [ROUND * 20, AT_REST + ROUND * 40][random.pick(2)]);
        }
    }

    /// The status that a reader of the branch gets.
    pub fn read(&self) -> Snapshot {
        let reader = NodeName::new("reader").expect("a valid name");
        let at = self.commits.last().copied().unwrap_or_default();
        let mut status = files::parse(&self.files, reader, at).expect("nodes write valid files");
        lone::apply(&self.files, &mut status);
        status
    }

    fn step(&mut self, world: &World, node: usize) {
        let machine = &world.machines[node];
        let Some((report, snapshot)) = self.histories.latest(node).cloned() else { return };
        let now = machine.local(world.now);
        let mut daemon = match self.daemons.remove(&node) {
            Some(daemon) if daemon.up_since == machine.up_since => daemon,
            _ => Daemon {
                up_since: machine.up_since,
                writer: StatusWriter::new(Scribe::new(world.options.seed ^ node as u64)),
                in_flight: None,
            },
        };
        if let Some((draft, history)) = daemon.in_flight.take() {
            daemon.writer.done(now, self.push(world, node, &draft, &history));
        }
        if world.reaches_git(node) {
            self.last_seen.insert(node, world.now);
        }
        daemon.writer.observe(now, &report, &snapshot, is_scribe(world, &report, &snapshot));
        if daemon.writer.poll(now) {
            let draft = daemon.writer.draft(&report, snapshot);
            daemon.in_flight = Some((draft, self.histories.files(node)));
        }
        self.daemons.insert(node, daemon);
    }

    fn push(&mut self, world: &World, node: usize, draft: &Draft, records: &Files) -> Written {
        if !world.reaches_git(node) {
            return Written::Failed;
        }
        let alone = match self.mistake {
            Some(WritingMistake::StaySilent) if draft.alone.is_some() => return Written::Unchanged,
            Some(WritingMistake::ActAsScribe) => None,
            _ => draft.alone.as_ref(),
        };
        if alone.is_some_and(|alone| !alone.is_repeat) {
            self.last_news.insert(node, world.now);
        }
        let update = Update::new(&self.files, &draft.snapshot, alone, |status, previous| {
            let mut files = files::render(status, previous);
            let history = history::files::merge(previous, records);
            history::files::add(&mut files, history, &AddressBook::of(status));
            files
        });
        let Some(update) = update.filter(|update| update.files != self.files) else {
            return Written::Unchanged;
        };
        if let Err(wait) = update.pace(&self.commits, wall(world, world.now), COMMIT_INTERVAL) {
            return Written::Paced(wait);
        }
        let mut message = message::of_update("", &self.files, &update, &|_| None);
        if let Some(WritingMistake::Replace(right, wrong)) = self.mistake {
            message = message.replace(right, wrong);
        }
        let subject = message.lines().next().unwrap_or_default().trim_end_matches(" [skip ci]");
        let written =
            files::parse(&update.files, draft.snapshot.node.clone(), wall(world, world.now));
        let written = written.expect("nodes write valid files");
        let absent = world.indices.iter().filter(|(name, _)| !written.is_alive(name));
        self.log_judge.read(world.now, &message, absent.map(|(_, node)| *node).collect());
        self.subjects.push(subject.to_owned());
        self.events.extend(message::events_of(&message).into_iter().map(str::to_owned));
        let previous = std::mem::replace(&mut self.files, update.files);
        self.commits.push(wall(world, world.now));
        if draft.alone.is_none() {
            let alive = world.indices.iter().filter(|(name, _)| draft.snapshot.is_alive(name));
            self.members = alive.map(|(_, node)| *node).collect();
        }
        if draft.alone.is_some() && previous.get(voters::FILE) != self.files.get(voters::FILE) {
            self.note(world, BranchFlaw::LoneVoters);
        }
        if self.is_at_rest(world) {
            self.note(world, BranchFlaw::Restless);
        }
        Written::Committed
    }

    fn is_at_rest(&self, world: &World) -> bool {
        world.now.since(self.facts_since) >= AT_REST
    }

    /// The way in which the branch misleads its readers, if a node could know better.
    fn falsehood(&self, world: &World) -> Option<BranchFlaw> {
        let Facts { writers, leased, .. } = &self.facts;
        let status = self.read();
        let listed =
            (0..world.machines.len()).filter(|it| status.is_alive(&world.commit.name(*it)));
        let listed: BTreeSet<usize> = listed.collect();
        // A node that a quorum lists as absent cannot tell whether that quorum still runs.
        let mut witnesses =
            if leased.is_empty() { &self.members | &listed } else { leased.clone() };
        witnesses.retain(|node| writers.contains(node));
        if witnesses.is_empty() && !self.files.is_empty() {
            None
        } else if !self.is_true(world, &status, &listed) {
            Some(BranchFlaw::Untrue)
        } else if witnesses.iter().any(|node| self.hides_owner(world, &status, *node)) {
            Some(BranchFlaw::HiddenOwner)
        } else {
            self.has_blind_verdict(world, &status).then_some(BranchFlaw::BlindVerdict)
        }
    }

    /// The nodes that the branch calls alive run, and serve the VIPs that it gives them.
    fn is_true(&self, world: &World, status: &Snapshot, listed: &BTreeSet<usize>) -> bool {
        let Facts { running, leased, answering, .. } = &self.facts;
        let owners = status.owners();
        let has_true_owners = answering.iter().enumerate().all(|(index, nodes)| {
            match owners.get(&vip(index)).map(|owner| world.indices[*owner]) {
                Some(owner) => nodes.contains(&owner) || self.has_vanished_unseen(owner),
                None => nodes.iter().all(|node| !listed.contains(node)),
            }
        });
        let hides_lost_quorum = leased.is_empty() && operator::looks_well(status);
        has_true_owners
            && listed.difference(running).all(|node| self.has_vanished_unseen(*node))
            && leased.is_subset(listed)
            && !hides_lost_quorum
    }

    /// Whether the node failed behind a split, and nothing has changed on the other sides since.
    fn has_vanished_unseen(&self, node: usize) -> bool {
        let Facts { writers, leased, .. } = &self.facts;
        leased.is_empty()
            && lone::has_reports(&self.files)
            && !writers.contains(&node)
            && writers
                .intersection(&self.members)
                .all(|writer| self.last_news.get(writer) <= self.last_seen.get(&node))
    }

    /// Whether the node serves a VIP whose row names it neither as the owner nor as a claimant.
    fn hides_owner(&self, world: &World, status: &Snapshot, node: usize) -> bool {
        let name = world.commit.name(node);
        let mut served = (0..world.commit.vips).filter(|index| {
            self.facts.answering[*index].contains(&node) && world.has_link(node, segment_of(*index))
        });
        served.any(|index| {
            let Some(row) = status.vips.iter().find(|row| row.vip == vip(index)) else {
                return true;
            };
            let mut words = row.note.iter().flat_map(|note| note.message.split([' ', ',']));
            row.actual.as_ref() != Some(&name) && !words.any(|word| word == name.as_str())
        })
    }

    fn has_blind_verdict(&self, world: &World, status: &Snapshot) -> bool {
        let Some(author) = world.indices.get(&status.node) else { return false };
        let mut running =
            self.facts.running.iter().filter_map(|node| status.member(&world.commit.name(*node)));
        self.facts.writers.contains(author)
            && !world.has_carrier(*author, 0)
            && running.any(|member| member.state == MemberState::Dead && !member.joining)
    }

    fn note(&mut self, world: &World, flaw: BranchFlaw) {
        let page = self.files.get(files::SUMMARY).map_or("", String::as_str);
        let evidence = format!("{:?}: {:?}\n{page}", world.now, self.facts);
        self.flaws.entry(flaw).or_insert(evidence);
    }
}

/// Whether the reporting node is the scribe among the members that reach git.
fn is_scribe(world: &World, report: &Report, snapshot: &Snapshot) -> bool {
    let Some(cluster) = &snapshot.cluster else { return false };
    let candidates = world
        .indices
        .iter()
        .filter(|(name, node)| snapshot.is_alive(name) && world.reaches_git(**node));
    elect(cluster, report.established, candidates.map(|(name, _)| name)) == Some(&report.node)
}
