//! A script for callers that bring their own manifests, and play the part of the agents: tests and
//! the simulated lab.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::Engine;
use rendezvip_engine::event::Event;
use rendezvip_engine::host::HostState;
use rendezvip_lease::{OnDisk, Rule};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;

use super::{Occurrence, Script, World};
use crate::addresses::Identity;
use crate::builds::Build;
use crate::checker::Kernel;
use crate::faults::Fault;
use crate::node::{Clock, Machine};
use crate::{Faults, Finding, GitServer, Options};

/// Hosts have been up for a second when their first daemon starts.
const CLOCK: Clock = Clock { offset: 1_000_000, gain: 0 };

/// A [`Script`] in which nothing happens by itself: nodes load only the commits, and get only the
/// frames, that the test gives them. Clocks agree, disks take no time, and a datagram takes 100 µs.
///
/// Dropping the script panics unless its findings are exactly those given to [`Self::expect`].
pub struct ManualScript {
    script: Script,
    wiring: Wiring,
}

/// The properties of the network that a test can change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wiring {
    /// The further time that datagrams to and from a node take.
    pub distances: BTreeMap<usize, Duration>,
    /// Whether the switch passes multicast.
    pub passes_multicast: bool,
    /// The part of each node's multicast that the switch drops, in per mille.
    pub storm_control: BTreeMap<usize, u32>,
    /// Whether heartbeats have a second path, which no cut affects.
    pub has_second_path: bool,
    /// Whether datagrams of gossip pass links that are cut.
    pub cuts_spare_gossip: bool,
}

/// Something that a node has done.
#[derive(Debug)]
#[allow(missing_docs, reason = "the comment of each variant explains its fields")]
pub enum Observation {
    /// The node has taken a step, before which its lease had this time left.
    Step { node: usize, lease_left: Option<Duration> },
    /// The node has received a heartbeat.
    Heard { node: usize, from: NodeName, epoch: u64, heartbeat: Arc<Heartbeat> },
    /// The node has started these VIPs, or attached them again.
    Started { node: usize, vips: Vec<Vip> },
    /// The node has sent these frames. No host has received them.
    Frames { node: usize, frames: Vec<(InterfaceName, Vec<u8>)> },
    /// A datagram of gossip has left for this node.
    Gossip { to: usize, event: Event },
    /// The node's daemon has ended.
    Stopped { node: usize },
}

/// The part of the world that only a [`ManualScript`] has.
pub(super) struct Manual {
    pub observations: Vec<Observation>,
    /// Changes each heartbeat as it leaves.
    pub edit: fn(&mut Heartbeat),
    pub allows_split_brain: bool,
    /// The engine of each node's last daemon that has ended.
    pub stopped_engines: BTreeMap<usize, Engine>,
}

impl World {
    pub(super) const fn is_manual(&self) -> bool {
        self.manual.is_some()
    }

    pub(super) fn observe(&mut self, observation: impl FnOnce() -> Observation) {
        if let Some(manual) = &mut self.manual {
            manual.observations.push(observation());
        }
    }
}

impl ManualScript {
    /// Hosts with empty disks, whose daemons have just started.
    pub fn new(names: &[NodeName]) -> Self {
        let nodes = names.len();
        // With this seed, disks keep all that a daemon saves.
        let options =
            Options { nodes, vips: 0, seed: 0, faults: Faults::None, ..Options::default() };
        let mut world = World::new(&options);
        world.manual = Some(Manual {
            observations: Vec::new(),
            edit: |_| (),
            allows_split_brain: false,
            stopped_engines: BTreeMap::new(),
        });
        world.heap.clear();
        world.has_episodes = false;
        world.has_idle_clients = true;
        world.flows = None;
        world.slow_disks = Duration::ZERO;
        world.network.has_jitter = false;
        world.network.spares_second_path = true;
        world.network.deaf = (0..nodes).collect();
        world.indices = names.iter().cloned().zip(0..).collect();
        for (node, name) in names.iter().enumerate() {
            world.commit.identities.insert(node, Identity::named(name.clone(), node as u32));
            world.machines[node] = Machine { clock: CLOCK, ..Machine::default() };
            world.start_engine(node, world.machines[node].wall_millis(world.now), 0);
        }
        Self {
            script: Script {
                world,
                expected: BTreeSet::new(),
                judges_outages: true,
                open_fault: None,
            },
            wiring: Wiring::default(),
        }
    }

    const fn manual(&mut self) -> &mut Manual {
        self.script.world.manual.as_mut().expect("`new` has set it")
    }

    // ---- Time and events ----

    /// The simulated time.
    pub const fn now(&self) -> Instant {
        self.script.world.now
    }

    /// Carries out the next thing that happens. If nothing does until `end`, this sets the time to
    /// `end` and returns false.
    pub fn advance(&mut self, end: Instant) -> bool {
        let has_happened = self.script.world.advance(end);
        if !has_happened {
            self.script.world.now = end;
        }
        has_happened
    }

    /// Hands an event to a running daemon. The judges take it for the truth about the host.
    pub fn tell(&mut self, node: usize, event: Event) {
        if self.is_up(node) {
            let world = &mut self.script.world;
            world.interpret(node, &event);
            world.step(node, event);
            world.note_unfit_nodes();
        }
    }

    /// A frame waits in a daemon's socket until the next tick.
    pub fn queue_frame(&mut self, node: usize, interface: InterfaceName, bytes: Vec<u8>) {
        if self.is_up(node) {
            self.script.world.machines[node].unread.push(Event::Frame { interface, bytes });
        }
    }

    /// The observations since the last call.
    pub fn take_observations(&mut self) -> Vec<Observation> {
        std::mem::take(&mut self.manual().observations)
    }

    // ---- Judges ----

    /// See [`Script::expect`].
    pub fn expect(&mut self, finding: impl Into<Finding>) {
        self.script.expect(finding);
    }

    /// The findings that are not expected yet. From now on they are, so the caller must report them.
    pub fn take_findings(&mut self) -> Vec<Finding> {
        let mut findings: Vec<Finding> = self.script.report().findings().into_keys().collect();
        findings.retain(|finding| !self.script.expected.contains(finding));
        self.script.expected.extend(&findings);
        findings
    }

    /// Whether two owners are allowed, because the test goes beyond a stated limit.
    pub fn allow_split_brain(&mut self, is_allowed: bool) {
        self.manual().allows_split_brain = is_allowed;
        if is_allowed {
            self.suspend_availability();
        }
    }

    /// The test has a fault that the judges do not know. They ignore outages and moves until the
    /// cluster has healed.
    pub(crate) fn suspend_availability(&mut self) {
        self.script.world.note_undocumented_change();
    }

    /// Prints all faults, decisions and findings from now on.
    pub const fn explain(&mut self) {
        self.script.world.options.explain_from = Some(Instant::ZERO);
    }

    // ---- Hosts ----

    /// The host loses power.
    pub fn kill(&mut self, node: usize) {
        let world = &mut self.script.world;
        world.machines[node].disk.crash(!world.lasting.has(&Fault::DiskHangs(node)));
        self.script.kill(node);
    }

    /// The daemon dies, and its cleanup helper says goodbye at once.
    pub fn crash(&mut self, node: usize) {
        let protocol = self.engine(node).protocol();
        let epoch = protocol.epoch();
        let words = Arc::new(protocol.last_words());
        self.kill(node);
        self.script.world.clean_up(node, epoch, &words);
    }

    /// The host boots or reboots. Its daemon reads the saved state, but no manifests.
    pub fn boot(&mut self, node: usize) {
        if self.is_up(node) {
            self.kill(node);
        }
        let world = &mut self.script.world;
        world.disturbed_at = world.now;
        world.note_change();
        world.start_engine(node, world.machines[node].wall_millis(world.now), 0);
        world.restore_saved_state(node);
    }

    /// Copies the disk of a node to a new host that is off, and returns that host.
    pub fn add_clone(&mut self, node: usize) -> usize {
        self.suspend_availability();
        let world = &mut self.script.world;
        let index = world.machines.len();
        let original = &mut world.machines[node];
        original.clone = Some(index);
        let mut clone = Machine {
            clock: CLOCK,
            damped: original.damped.clone(),
            owners: original.owners.clone(),
            strains: original.strains.clone(),
            ticket_seen: original.ticket_seen,
            ahead: original.ahead,
            ..Machine::default()
        };
        clone.disk.holds = original.disk.holds.clone();
        world.machines.push(clone);
        world.kernels.push(Kernel::default());
        world.commit.identities.insert(index, world.commit.identities[&node].clone());
        if !self.wiring.passes_multicast {
            world.network.deaf.insert(index);
        }
        index
    }

    /// Reverts a node to a snapshot with its memory. `earlier` is the same run, up to the snapshot.
    pub fn revert(&mut self, node: usize, mut earlier: Self) {
        self.suspend_availability();
        let snapshot = &mut earlier.script.world;
        let world = &mut self.script.world;
        std::mem::swap(&mut world.machines[node], &mut snapshot.machines[node]);
        std::mem::swap(&mut world.kernels[node], &mut snapshot.kernels[node]);
        world.machines[node].frozen_since = Some(snapshot.now);
        world.thaw(node);
        world.step(node, Event::Tick);
    }

    /// The host pauses.
    pub fn pause(&mut self, node: usize, span: Duration) {
        self.script.world.strike(Fault::Pause { node, span, in_step: false });
    }

    /// The host pauses, and its clocks stop too.
    pub fn freeze(&mut self, node: usize, span: Duration) {
        self.script.world.strike(Fault::Freeze { node, span });
    }

    /// From its next boot on, the wall clock of a host is ahead by this many milliseconds.
    pub fn set_wall_clock(&mut self, node: usize, ahead: i64) {
        self.script.world.machines[node].ahead = ahead;
    }

    /// From its next boot on, a node lacks this rule.
    pub fn remove_rule(&mut self, node: usize, rule: Rule) {
        self.script.world.machines[node].without.push(rule);
    }

    /// From now on, the node sends and reads only the messages of this level.
    pub fn set_level(&mut self, node: usize, level: Level) {
        let machine = &mut self.script.world.machines[node];
        machine.installed = Build { level };
        machine.build = machine.installed;
    }

    /// Sets `announce.rate` and `announce.refresh` of all running daemons.
    pub fn set_announce_rates(&mut self, rate: u32, refresh: u32) {
        for machine in &mut self.script.world.machines {
            machine.engine = machine.engine.take().map(|engine| engine.announcing(rate, refresh));
        }
    }

    // ---- Disks ----

    /// A node that is down gets an empty disk.
    pub fn wipe(&mut self, node: usize) {
        self.set_disk_hanging(node, false);
        self.script.world.wipe(node);
        self.script.world.machines[node].strains.clear();
    }

    /// The disk completes no write from now on, or completes those that wait.
    pub fn set_disk_hanging(&mut self, node: usize, hangs: bool) {
        self.suspend_availability();
        let world = &mut self.script.world;
        world.lasting.faulty.retain(|(faulty, _)| *faulty != node);
        while world.machines[node].disk.is_writing() {
            world.written(node);
        }
        if hangs {
            world.lasting.faulty.push((node, Fault::DiskHangs(node)));
        }
    }

    /// The durable state of a node.
    pub fn on_disk(&self, node: usize) -> &OnDisk {
        &self.script.world.machines[node].disk.holds
    }

    /// Lets a test change the durable state of a node that is down.
    pub fn on_disk_mut(&mut self, node: usize) -> &mut OnDisk {
        self.suspend_availability();
        &mut self.script.world.machines[node].disk.holds
    }

    // ---- Networks ----

    /// Changes the network.
    pub fn rewire(&mut self, wiring: Wiring) {
        if wiring == self.wiring {
            return;
        }
        let world = &mut self.script.world;
        world.note_change();
        let deaf = if wiring.passes_multicast { 0 } else { world.machines.len() };
        world.network.deaf = (0..deaf).collect();
        for (node, distance) in &wiring.distances {
            // A longer round trip leaves the same gap in the node's acknowledgements as a pause.
            let former = self.wiring.distances.get(node).copied().unwrap_or_default();
            if *distance > former {
                world.note_pause(*node, (*distance - former) * 2);
            }
        }
        world.network.distances.clone_from(&wiring.distances);
        world.network.storm_control.clone_from(&wiring.storm_control);
        world.network.spares_gossip = wiring.cuts_spare_gossip;
        world.commit.has_second_path = wiring.has_second_path;
        self.wiring = wiring;
    }

    /// Changes each heartbeat as it leaves.
    pub const fn edit_heartbeats(&mut self, edit: fn(&mut Heartbeat)) {
        self.manual().edit = edit;
    }

    /// Cuts one direction of a link, or repairs it.
    pub fn set_cut(&mut self, from: usize, to: usize, is_cut: bool) {
        if self.is_cut(from, to) != is_cut {
            let link = vec![(from, to)];
            self.script.world.strike(if is_cut { Fault::Cut(link) } else { Fault::Mend(link) });
        }
    }

    /// Whether nothing gets from the first node to the second.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.script.world.network.is_cut(from, to)
    }

    /// One direction of a link loses this part of its datagrams, in per mille.
    pub fn set_loss(&mut self, from: usize, to: usize, loss: u32) {
        self.suspend_availability();
        self.script.world.network.set_loss(from, to, loss);
    }

    /// Drops the heartbeats that are on their way from a node or to it.
    pub fn drop_heartbeats(&mut self, node: usize) {
        let world = &mut self.script.world;
        let name = world.commit.name(node);
        let is_dropped = |to: usize, event: &Event| {
            event.heartbeats().iter().any(|heard| to == node || heard.from == name)
        };
        world.heap.retain(|Reverse(entry)| match &entry.occurrence {
            Occurrence::Event { node: to, event } => !is_dropped(*to, event),
            _ => true,
        });
        for (to, machine) in world.machines.iter_mut().enumerate() {
            machine.waiting.retain(|event| !is_dropped(to, event));
        }
    }

    /// The first heartbeat of a node that is on its way.
    pub fn heartbeat_in_flight(&self, node: usize) -> Option<&Event> {
        let world = &self.script.world;
        let mut entries: Vec<_> = world.heap.iter().map(|Reverse(entry)| entry).collect();
        entries.sort();
        entries.into_iter().find_map(|entry| match &entry.occurrence {
            Occurrence::Event { event: event @ Event::Heartbeat(heard), .. } => {
                (heard.from == world.commit.name(node)).then_some(event)
            }
            _ => None,
        })
    }

    /// Number of datagrams that the nodes have sent.
    pub const fn datagrams(&self) -> u64 {
        self.script.world.report.datagrams
    }

    /// The git server of a pair.
    pub const fn git_server(&mut self) -> &mut GitServer {
        &mut self.script.world.forge.server
    }

    /// The node loses its git server, or reaches it again.
    pub fn set_git_away(&mut self, node: usize, is_away: bool) {
        let world = &mut self.script.world;
        if world.machines[node].git_away != is_away {
            world.announce_fault(&Fault::GitAway { node, on: is_away });
            world.machines[node].git_away = is_away;
        }
    }

    // ---- The state of a node ----

    /// Whether the node has a daemon, paused or not.
    pub fn is_up(&self, node: usize) -> bool {
        self.script.engine(node).is_some()
    }

    /// Whether the host is paused.
    pub fn is_paused(&self, node: usize) -> bool {
        self.script.world.machines[node].paused_until.is_some()
    }

    /// The engine of the node's latest daemon, even if that has ended.
    pub fn engine(&self, node: usize) -> &Engine {
        let stopped = || self.script.world.manual.as_ref()?.stopped_engines.get(&node);
        self.script.engine(node).or_else(stopped).expect("the host has booted")
    }

    /// The reading of the node's clock.
    pub fn local_time(&self, node: usize) -> Instant {
        self.script.world.machines[node].local(self.now())
    }

    /// Whether the node has the VIP, and its fence is open.
    pub fn answers(&self, node: usize, vip: Vip) -> bool {
        self.script.world.kernels[node].answers(self.now(), vip)
    }

    /// The state of the node's kernel.
    pub fn host(&self, node: usize) -> &HostState {
        &self.script.world.kernels[node].wanted
    }
}
