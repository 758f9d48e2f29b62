//! The simulator's hosts, each with an agent, on one segment with a client.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::agent::Agent;
use super::client::{Client, Experience, PROBE_INTERVAL};
use crate::link::{Mac, mac_text};
use crate::owners::Owners;
use crate::repository::Repository;
use crate::segment::Seat;
use crate::story::NODES;
use crate::{LabError, now};
use rendezvip_agent::segment::takeover_clock::TakeoverClock;
use rendezvip_announce::responder::answer;
use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_engine::host::VipOnHost;
use rendezvip_sim::{Finding, ManualScript, Observation};
use rendezvip_status::WallTime;
use rendezvip_status::history::{Journal, LogId};
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;

/// The time between two steps of an agent.
const ROUND: Duration = Duration::from_millis(100);

/// The simulated clock starts this far in the past, so that no commit has a date in the future.
const HEAD_START: Duration = Duration::from_secs(150);

/// The parts of a running node beside its engine.
struct Daemon {
    agent: Agent,
    takeovers: TakeoverClock,
    journal: Journal,
}

/// A cluster with its repository and its client. Nodes have their indices in [`NODES`].
pub struct Site {
    hosts: ManualScript,
    daemons: BTreeMap<usize, Daemon>,
    client: Client,
    repository: Repository,
    root: PathBuf,
    /// The wall clock at the start of the simulation.
    began: Instant,
}

impl Site {
    /// Creates an empty repository below `root`. No agent runs yet.
    pub fn new(root: &Path) -> Result<Self, LabError> {
        let names = NODES.map(|name| NodeName::new(name).expect("the name is valid"));
        Ok(Self {
            hosts: ManualScript::new(&names),
            daemons: BTreeMap::new(),
            client: Client::default(),
            repository: Repository::new(root)?,
            root: root.to_owned(),
            began: now().before(HEAD_START),
        })
    }

    pub const fn repository(&self) -> &Repository {
        &self.repository
    }

    /// Commits files to `main`. A webhook tells all nodes.
    pub fn push(&mut self, message: &str, files: &[(&str, &str)]) -> Result<(), LabError> {
        self.repository.push_at(self.wall(), message, files)?;
        for (node, daemon) in &mut self.daemons {
            daemon.agent.notify(self.hosts.local_time(*node));
        }
        Ok(())
    }

    /// Boots a host if it is off, and starts its agent.
    pub fn start(&mut self, node: usize) -> Result<(), LabError> {
        if !self.hosts.is_up(node) {
            self.hosts.boot(node);
        }
        let protocol = self.hosts.engine(node).protocol();
        let name = protocol.me().clone();
        let disk = self.root.join(NODES[node]);
        let agent = Agent::start(self.hosts.local_time(node), &name, &self.repository, &disk)?;
        let journal = Journal::new(LogId { node: name, epoch: self.wall().as_millis() });
        self.daemons.insert(node, Daemon { agent, takeovers: TakeoverClock::default(), journal });

        let eth0 = InterfaceName::new("eth0").expect("the name is valid");
        self.hosts.tell(node, Event::Interfaces([(eth0, interface_of(node))].into()));
        Ok(())
    }

    pub fn power_off(&mut self, node: usize) {
        self.hosts.kill(node);
        self.daemons.remove(&node);
    }

    /// Lets simulated time pass.
    pub fn run(&mut self, span: Duration) -> Result<(), LabError> {
        let end = self.hosts.now() + span;
        while self.hosts.now() < end {
            for node in 0..NODES.len() {
                self.copy_history_to(node);
                self.step_agent(node)?;
            }
            self.run_segment(self.hosts.now() + ROUND);
        }
        Ok(())
    }

    /// The node to which the client sends for each VIP.
    pub fn owners(&self) -> Owners {
        let name = |mac| node_at(mac).map_or_else(|| mac_text(mac), |node| NODES[node].to_owned());
        self.client.cache().iter().map(|(vip, mac)| (*vip, name(*mac))).collect()
    }

    /// The reason why a node refuses the newest commit, if it does.
    pub fn refusal(&self, node: usize) -> Option<String> {
        self.daemons.get(&node)?.agent.refusal()
    }

    /// The client's experience since the last call.
    pub fn take_experience(&mut self) -> Experience {
        self.client.take_experience()
    }

    /// The new findings of the simulator's judges, such as two owners.
    pub fn take_findings(&mut self) -> Vec<Finding> {
        self.hosts.take_findings()
    }

    fn wall(&self) -> WallTime {
        WallTime::from_millis((self.began.as_micros() + self.hosts.now().as_micros()) / 1_000)
    }

    /// Gives a node the records of its peers, which real nodes attach to their heartbeats.
    fn copy_history_to(&mut self, node: usize) {
        let Some(mut daemon) = self.daemons.remove(&node) else { return };
        for peer in self.daemons.values() {
            for (log, _) in peer.journal.extent() {
                if let Some(part) = peer.journal.part(&log, daemon.journal.upto(&log), usize::MAX) {
                    daemon.journal.take(part);
                }
            }
        }
        self.daemons.insert(node, daemon);
    }

    fn step_agent(&mut self, node: usize) -> Result<(), LabError> {
        let wall = self.wall();
        let Some(daemon) = self.daemons.get_mut(&node) else { return Ok(()) };
        let now = self.hosts.local_time(node);
        for event in daemon.agent.follow_git(now)? {
            self.hosts.tell(node, event);
        }
        let report = Arc::new(self.hosts.engine(node).report(now));
        let takeovers = daemon.takeovers.take_done(now, &report.node);
        daemon.agent.publish(now, wall, &report, &takeovers, &mut daemon.journal)
    }

    fn run_segment(&mut self, end: Instant) {
        while self.hosts.now() < end {
            let next_probe = self.hosts.now() + PROBE_INTERVAL;
            self.follow_engines();
            while self.hosts.advance(next_probe) {
                self.follow_engines();
            }
            self.client.probe(|vip, mac| replies(&self.hosts, vip, mac));
        }
    }

    /// Handles all that the engines have done, and their reactions to each other's frames.
    fn follow_engines(&mut self) {
        loop {
            let observations = self.hosts.take_observations();
            if observations.is_empty() {
                return;
            }
            for observation in observations {
                self.time_takeovers(&observation);
                if let Observation::Frames { node, frames } = observation {
                    for (interface, bytes) in frames {
                        self.switch(node, &interface, &bytes);
                    }
                }
            }
        }
    }

    /// Tells a node's [`TakeoverClock`] what the daemon's event loop would.
    fn time_takeovers(&mut self, observation: &Observation) {
        let (Observation::Step { node, .. }
        | Observation::Heard { node, .. }
        | Observation::Started { node, .. }
        | Observation::Frames { node, .. }) = observation
        else {
            return;
        };
        let Some(Daemon { takeovers, .. }) = self.daemons.get_mut(node) else { return };
        let now = self.hosts.local_time(*node);
        let engine = self.hosts.engine(*node);
        match observation {
            Observation::Step { .. } => {
                takeovers.step(now, engine.protocol().lapse_delay());
                if let Some((view, owners)) = engine.owners() {
                    takeovers.view_changed(now, view, owners);
                }
            }
            Observation::Heard { from, epoch, heartbeat, .. } => {
                takeovers.heard(now, from, *epoch, heartbeat);
            }
            Observation::Started { vips, .. } => {
                for vip in vips {
                    takeovers.took(now, *vip, engine.protocol().is_alone());
                }
            }
            Observation::Frames { frames, .. } => {
                for (interface, bytes) in frames {
                    takeovers.handed(interface, std::slice::from_ref(bytes));
                    takeovers.sent(now, interface);
                }
            }
            Observation::Gossip { .. } | Observation::Stopped { .. } => {}
        }
    }

    /// Delivers a node's frame to the other hosts. Their kernels answer requests for their VIPs.
    fn switch(&mut self, from: usize, interface: &InterfaceName, bytes: &[u8]) {
        self.client.receive(bytes);
        let Ok(frame) = Frame::parse(bytes) else { return };
        for node in (0..NODES.len()).filter(|node| *node != from) {
            let port = interface_of(node);
            if !frame.destination.is_multicast() && frame.destination != port.mac {
                continue;
            }
            if let Some(reply) = answer(&frame, &port, |vip| self.hosts.answers(node, vip)) {
                self.switch(node, interface, &reply.to_bytes());
            }
            self.hosts
                .tell(node, Event::Frame { interface: interface.clone(), bytes: bytes.to_vec() });
        }
    }
}

impl Drop for Site {
    /// The simulator panics over findings that nobody took, which an early error can leave.
    fn drop(&mut self) {
        self.hosts.take_findings();
    }
}

/// The addresses of a node, which are those of the real lab.
pub fn seat(node: usize) -> Seat {
    Seat::of_nodes().nth(node).expect("the seats do not end")
}

fn interface_of(node: usize) -> LocalInterface {
    let networks = seat(node).networks();
    LocalInterface {
        subnets: networks.map(|network| network.trunc()).into(),
        own: networks.map(|network| network.addr()).into(),
        ..LocalInterface::with_mac(MacAddr(seat(node).mac()))
    }
}

fn node_at(mac: Mac) -> Option<usize> {
    (0..NODES.len()).find(|node| seat(*node).mac() == mac)
}

/// Whether the host with this MAC address replies to a packet for the VIP.
fn replies(hosts: &ManualScript, vip: IpAddr, mac: Mac) -> bool {
    let (Some(node), Ok(vip)) = (node_at(mac), Vip::new(vip)) else { return false };
    match hosts.host(node).vips.get(vip) {
        Some(VipOnHost::Accepting { until }) => hosts.local_time(node) < *until,
        _ => hosts.answers(node, vip),
    }
}
