//! The simulator's hosts for a layout, each with an agent, and a client on every network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::agent::Agent;
use super::client::{Client, Experience};
use crate::frame::effective_announcement;
use crate::interrupts::Interrupts;
use crate::link::Mac;
use crate::owners::Owners;
use crate::repository::Repository;
use crate::testbed::layout::{self, Layout};
use crate::testbed::{Hosts, Observations};
use crate::{LabError, now};
use rendezvip_announce::responder::answer;
use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_engine::history::takeover_clock::TakeoverClock;
use rendezvip_engine::host::VipOnHost;
use rendezvip_manifest::SourceFile;
use rendezvip_sim::{Finding, ManualScript, Observation};
use rendezvip_status::history::{Journal, LogId};
use rendezvip_status::{Snapshot, WallTime};
use rendezvip_types::name::{CheckName, InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;

/// The time between two steps of an agent.
const ROUND: Duration = Duration::from_millis(100);

/// The simulated clock starts this far in the past for each host, so that no commit has a date in
/// the future.
const HEAD_START: Duration = Duration::from_secs(50);

/// The parts of a running node beside its engine.
struct Daemon {
    agent: Agent,
    takeovers: TakeoverClock,
    journal: Journal,
}

/// A cluster with its repository and its client. Nodes have their indices in the layout.
pub(crate) struct Site<'a> {
    layout: Layout,
    hosts: ManualScript,
    daemons: BTreeMap<usize, Daemon>,
    client: Client,
    /// The node behind each MAC address, as the switch has learnt it.
    ports: BTreeMap<Mac, usize>,
    /// The checks that the manifests name.
    checks: BTreeSet<CheckName>,
    repository: Repository,
    root: PathBuf,
    /// The wall clock at the start of the simulation.
    began: Instant,
    interrupts: &'a Interrupts,
}

impl<'a> Site<'a> {
    /// Hosts with their disks below `root`. No agent runs yet.
    pub(crate) fn new(
        root: &Path,
        repository: Repository,
        layout: Layout,
        interrupts: &'a Interrupts,
    ) -> Self {
        let names = layout.hosts.iter().map(|host| NodeName::new(&host.name));
        let names: Vec<NodeName> = names.map(|name| name.expect("a Node has this name")).collect();
        Self {
            hosts: ManualScript::new(&names),
            daemons: BTreeMap::new(),
            client: Client::new(layout.probe_interval()),
            ports: BTreeMap::new(),
            checks: BTreeSet::new(),
            repository,
            root: root.to_owned(),
            began: now().before(HEAD_START * names.len() as u32),
            layout,
            interrupts,
        }
    }

    pub(crate) const fn repository(&self) -> &Repository {
        &self.repository
    }

    /// Commits these manifests in place of all earlier ones. A webhook tells all nodes.
    pub(crate) fn replace(&mut self, message: &str, files: &[SourceFile]) -> Result<(), LabError> {
        self.repository.replace_at(self.wall(), message, files)?;
        if let Some(desired) = rendezvip_manifest::load(files).desired {
            self.checks = desired.pools.into_values().flat_map(|pool| pool.health).collect();
        }
        for (node, daemon) in &mut self.daemons {
            daemon.agent.notify(self.hosts.local_time(*node));
        }
        Ok(())
    }

    /// The node to which the client sends for each VIP.
    pub(crate) fn owners(&self) -> Owners {
        let name = |mac| self.layout.hosts[self.ports[mac]].name.clone();
        self.client.cache().iter().map(|(vip, mac)| (*vip, name(mac))).collect()
    }

    fn index(&self, host: &str) -> usize {
        self.layout.hosts.iter().position(|it| it.name == host).expect("the layout has the host")
    }

    /// Tells a new engine what its agent would find on the host.
    fn describe_host(&mut self, node: usize) {
        let host = &self.layout.hosts[node];
        let mut interfaces = BTreeMap::new();
        let mut routers = BTreeMap::new();
        for port in &host.ports {
            let name = interface_name(&port.interface);
            let is_near = |gateway: &&IpAddr| port.addresses.iter().any(|it| it.contains(*gateway));
            let gateways: BTreeSet<IpAddr> =
                host.gateways.iter().filter(is_near).copied().collect();
            if !gateways.is_empty() {
                routers.insert(name.clone(), gateways);
            }
            interfaces.insert(name, interface(port.mac, &port.addresses));
        }
        self.hosts.tell(node, Event::Interfaces(interfaces));
        if !routers.is_empty() {
            self.hosts.tell(node, Event::Routers(routers));
        }
        if !self.checks.is_empty() {
            self.hosts.tell(node, Event::DefinedChecks(self.checks.clone()));
            self.hosts.tell(node, Event::FollowedPools(BTreeSet::new()));
        }
        for check in self.checks.clone() {
            self.hosts.tell(node, Event::Check { check, passes: true });
        }
    }

    /// The reason why a node refuses the newest commit, if it does.
    pub(crate) fn refusal(&self, node: usize) -> Option<String> {
        self.daemons.get(&node)?.agent.refusal()
    }

    /// The client's experience since the last call.
    pub(crate) fn take_experience(&mut self) -> Experience {
        self.client.take_experience()
    }

    /// The new findings of the simulator's judges, such as two owners.
    pub(crate) fn take_findings(&mut self) -> Vec<Finding> {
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
            let next_probe = self.hosts.now() + self.client.probe_interval();
            self.follow_engines();
            while self.hosts.advance(next_probe) {
                self.follow_engines();
            }
            self.client.probe(|vip, mac| replies(&self.hosts, self.ports[&mac], vip));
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

    /// Delivers a node's frame to the client and to the other hosts on its network. Their kernels
    /// answer requests for their addresses.
    fn switch(&mut self, from: usize, name: &InterfaceName, bytes: &[u8]) {
        if let Some(claim) = effective_announcement(bytes) {
            self.ports.insert(claim.mac, from);
            self.client.learn(claim);
        }
        let Ok(frame) = Frame::parse(bytes) else { return };
        let Some(lan) = self.layout.lans.iter().position(|lan| lan.interface == name.as_str())
        else {
            return;
        };
        let arrival = |bytes: Vec<u8>| Event::Frame { interface: name.clone(), bytes };
        let client = interface(layout::mac(lan, 0), &self.layout.lans[lan].client);
        if let Some(reply) = answer(&frame, &client, |it| client.own.contains(&it.address())) {
            self.hosts.tell(from, arrival(reply.to_bytes()));
        }
        for node in (0..self.layout.hosts.len()).filter(|node| *node != from) {
            let port = &self.layout.hosts[node].ports[lan];
            let port = interface(port.mac, &port.addresses);
            if !frame.destination.is_multicast() && frame.destination != port.mac {
                continue;
            }
            if let Some(reply) = answer(&frame, &port, |vip| self.hosts.answers(node, vip)) {
                self.switch(node, name, &reply.to_bytes());
            }
            self.hosts.tell(node, arrival(bytes.to_vec()));
        }
    }
}

impl Hosts for Site<'_> {
    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn boot(&mut self, host: &str) -> Result<(), LabError> {
        let node = self.index(host);
        if !self.hosts.is_up(node) {
            self.hosts.boot(node);
        }
        let name = self.hosts.engine(node).protocol().me().clone();
        let disk = self.root.join("disks").join(node.to_string());
        let agent = Agent::start(self.hosts.local_time(node), &name, &self.repository, &disk)?;
        let journal = Journal::new(LogId { node: name, epoch: self.wall().as_millis() });
        self.daemons.insert(node, Daemon { agent, takeovers: TakeoverClock::default(), journal });
        self.describe_host(node);
        Ok(())
    }

    fn power_off(&mut self, host: &str) -> Result<(), LabError> {
        let node = self.index(host);
        self.hosts.kill(node);
        self.daemons.remove(&node);
        Ok(())
    }

    fn resume(&mut self, host: &str) {
        self.hosts.tell(self.index(host), Event::Resume);
    }

    fn now(&self) -> Instant {
        self.hosts.now()
    }

    fn wait(&mut self, span: Duration) -> Result<(), LabError> {
        let end = self.hosts.now() + span;
        while self.hosts.now() < end {
            self.interrupts.check()?;
            for node in 0..self.layout.hosts.len() {
                self.copy_history_to(node);
                self.step_agent(node)?;
            }
            self.run_segment(self.hosts.now() + ROUND);
        }
        Ok(())
    }

    fn served(&self) -> Owners {
        let mut owners = self.owners();
        owners.retain(|vip, host| {
            Vip::new(*vip).is_ok_and(|vip| self.hosts.answers(self.index(host), vip))
        });
        owners
    }

    fn status(&self, host: &str) -> Option<Snapshot> {
        self.daemons.get(&self.index(host))?.agent.latest_status()
    }

    fn take_observations(&mut self) -> Observations {
        let mut split_brains = Vec::new();
        // The other judges know only the simulator's own manifests.
        if self.take_findings().contains(&Finding::SplitBrain) {
            split_brains.push("the simulator has seen two kernels answer".to_owned());
        }
        Observations { outages: self.take_experience().outages, split_brains }
    }
}

impl Drop for Site<'_> {
    /// The simulator panics over findings that nobody took, which an early error can leave.
    fn drop(&mut self) {
        self.hosts.take_findings();
    }
}

fn interface_name(name: &str) -> InterfaceName {
    InterfaceName::new(name).expect("a manifest or the layout has chosen a valid name")
}

fn interface(mac: Mac, addresses: &[IpNet]) -> LocalInterface {
    LocalInterface {
        subnets: addresses.iter().map(IpNet::trunc).collect(),
        own: addresses.iter().map(IpNet::addr).collect(),
        ..LocalInterface::with_mac(MacAddr(mac))
    }
}

/// Whether a node replies to a packet for the VIP.
fn replies(hosts: &ManualScript, node: usize, vip: IpAddr) -> bool {
    let Ok(vip) = Vip::new(vip) else { return false };
    match hosts.host(node).vips.get(vip) {
        Some(VipOnHost::Accepting { until }) => hosts.local_time(node) < *until,
        _ => hosts.answers(node, vip),
    }
}
