//! A tour of rendezvip: the README's manifest becomes ARP frames and a status file.
//!
//! ```text
//! cargo run --example tour
//! ```
//!
//! Three real engines run here, on a clock that is only a number. This file replaces the agent,
//! which connects an engine to git, the network, the disk and the kernel. Paths in the comments
//! start in `reconciler/`, and ARCHITECTURE.md follows the same steps.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::Engine;
use rendezvip_engine::action::Action;
use rendezvip_engine::event::{Event, Heard, LocalInterface};
use rendezvip_engine::host::HostState;
use rendezvip_lease::{Forming, OnDisk, Startup};
use rendezvip_manifest::SourceFile;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_membership::timing::Timing;
use rendezvip_placement::generation::Generation;
use rendezvip_status::{WallTime, files};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::arp;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};

/// The README's pool. It is *strict*, as pools are by default.
const POOL: &str = "\
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec:
  addresses: [10.99.0.100-10.99.0.105]
  activeActive: true # a proxy: spread the VIPs over all nodes; without this line, one node has them all
";

const CLUSTER: &str = "\
{apiVersion: rendezvip/v1, kind: Cluster, metadata: {name: lab}}
---
{apiVersion: rendezvip/v1, kind: Node, metadata: {name: edge-a}, spec: {address: 10.99.0.10}}
---
{apiVersion: rendezvip/v1, kind: Node, metadata: {name: edge-b}, spec: {address: 10.99.0.11}}
---
{apiVersion: rendezvip/v1, kind: Node, metadata: {name: edge-c}, spec: {address: 10.99.0.12}}
";

fn main() {
    // 1. Files become a desired state (manifest/src/lib.rs). The daemon takes the files from a
    //    commit. After any error, it gets no new desired state and keeps the last one.
    let file = |path: &str, text: &str| SourceFile { path: path.into(), text: text.into() };
    let loaded = rendezvip_manifest::load(&[file("cluster.yaml", CLUSTER), file("web.yaml", POOL)]);
    let desired = loaded.desired.expect("the manifests are valid");

    // 2. A *generation* adds a ranking of the nodes for each VIP (placement/src/generation.rs).
    //    The ranking comes from a hash, so every node computes the same one.
    let revision = "main@sha1:4f1c2a9d0b7e63558a1f0c94d2e7b6a3c8f05e12".to_owned();
    let generation = Arc::new(Generation::new(Arc::new(desired), revision));
    let vip: Vip = "10.99.0.100".parse().unwrap();
    let planned = generation.planned_owner(vip).expect("a node can serve the pool").clone();
    println!("The manifests give {vip} to {planned}.");

    // 3. The nodes exchange heartbeats, and agree on a *view*: the members and the generation
    //    (membership/src/protocol/mod.rs). A member that a quorum acknowledges has a *lease*.
    // 4. Each member computes the owners from that view (placement/src/place.rs), and starts its
    //    own VIPs (engine/src/lib.rs).
    let mut lan = Lan::boot(&generation);
    lan.run_until(vip, |lan| lan.announcements.contains_key(&vip));
    assert_eq!(lan.owner(vip), Some(&planned));

    // 5. The owner tells its neighbours by gratuitous ARP (announce/src/schedule.rs decides when,
    //    and wire/src/frame.rs encodes the frame).
    let frame = lan.announcements[&vip];
    println!("{planned} announces it: {frame}");
    assert_eq!(frame.source, lan.nodes[&planned].mac);
    lan.run_for(vip, Duration::from_secs(5));

    // 6. The network splits, and the owner is on the small side. Nobody can tell it to stop, and
    //    nobody has to: without acknowledgements, its lease ends.
    lan.isolated = Some(planned.clone());
    let split_at = lan.now;
    lan.run_until(vip, |lan| lan.owner(vip).is_none());
    println!("\n{planned} is cut off. Its lease ends after {:?}.", lan.now.since(split_at));

    //    The other two accept a view without the owner only after a silence that is longer than
    //    the lease (lease/src/lease.rs). So the VIP has a gap, and never two owners.
    lan.run_until(vip, |lan| lan.announcements[&vip].source != frame.source);
    let successor = lan.owner(vip).expect("the announcer has a lease").clone();
    println!("{successor} takes over after {:?}.", lan.now.since(split_at));
    println!("{successor} announces it: {}", lan.announcements[&vip]);
    lan.run_for(vip, Duration::from_secs(5));

    // 7. Heartbeats also carry each node's *record*, so any node can render the status
    //    (status/src/files.rs). In the daemon, one node commits these files to `rendezvip/status`.
    let report = lan.nodes[&successor].engine.report(lan.now);
    let snapshot = report.snapshot(WallTime::from_millis(1_800_000_000_000), Vec::new());
    let status = &files::render(&snapshot, &files::Files::new())["pools/web.yaml"];
    println!("\nstatus/pools/web.yaml:\n{status}");
    assert!(status.contains(&format!("actual: {successor}\n    because: {planned} is down")));
    assert!(!status.contains("note:"), "all owners reply to their peers' probes");
}

/// An engine, and the host around it.
struct Node {
    engine: Engine,
    mac: MacAddr,
    /// The state that the agent would have applied to the kernel.
    host: HostState,
    /// The events that wait for the engine.
    inbox: VecDeque<Event>,
}

impl Node {
    /// A node with an empty disk. Its first events describe the host and the manifests.
    fn boot(name: NodeName, number: u8, generation: &Arc<Generation>) -> Self {
        let mac = MacAddr([2, 0, 0, 0, 0, number]);
        let eth0 = LocalInterface {
            usable: true,
            mac,
            subnets: ["10.99.0.0/24".parse().unwrap()].into(),
            own: vec![generation.desired.nodes[&name].address.ip()],
            router: false,
        };
        let inbox = VecDeque::from([
            Event::Interfaces([("eth0".parse().unwrap(), eth0)].into()),
            Event::MayForm(generation.names(), Forming::All),
            Event::Loaded(generation.clone()),
        ]);
        let startup = Startup {
            me: name,
            epoch: 1,
            on_disk: OnDisk::default(),
            at: Instant::ZERO,
            without: Vec::new(),
        };
        let engine = Engine::new(startup, Timing::default());
        Self { engine, mac, host: HostState::default(), inbox }
    }

    /// Passes an event to the engine, and applies the new host state before any action. The agent
    /// does so in agent/src/event_loop/follow.rs.
    fn step(&mut self, now: Instant, event: Event) -> Vec<Action> {
        let step = self.engine.step(now, event);
        let mut started = step.host.vips.changed_since(&self.host.vips);
        started.retain(|vip| step.host.vips.attachment(*vip).is_some());
        if !started.is_empty() {
            // The engine announces a VIP only once the kernel accepts its traffic.
            self.inbox.push_back(Event::Attached(started));
        }
        self.host = step.host;
        step.actions
    }

    /// The rule of the *fence* (agent/src/host/fence/rules.rs). The kernel knows the end of the
    /// lease, so the rule holds even if the daemon hangs.
    fn answers_for(&self, now: Instant, vip: Vip) -> bool {
        let has_lease = self.host.lease.is_some_and(|end| now < end);
        has_lease && self.host.vips.attachment(vip).is_some()
    }
}

/// The nodes, their network and their clock.
struct Lan {
    now: Instant,
    nodes: BTreeMap<NodeName, Node>,
    /// A node that neither sends nor receives anything.
    isolated: Option<NodeName>,
    /// The last gratuitous ARP frame for each VIP, as a neighbour has seen it.
    announcements: BTreeMap<Vip, Frame>,
}

impl Lan {
    fn boot(generation: &Arc<Generation>) -> Self {
        let mut nodes = BTreeMap::new();
        for (number, name) in (1..).zip(generation.names()) {
            nodes.insert(name.clone(), Node::boot(name, number, generation));
        }
        Self { now: Instant::ZERO, nodes, isolated: None, announcements: BTreeMap::new() }
    }

    /// The node that answers for the VIP. Panics if two do.
    fn owner(&self, vip: Vip) -> Option<&NodeName> {
        let mut owners = self.nodes.iter().filter(|(_, node)| node.answers_for(self.now, vip));
        let (owner, _) = owners.next()?;
        assert!(owners.next().is_none(), "two nodes answer for {vip}");
        Some(owner)
    }

    fn run_for(&mut self, vip: Vip, span: Duration) {
        let end = self.now + span;
        self.run_until(vip, |lan| lan.now >= end);
    }

    /// Advances the clock in milliseconds, and checks in each that the VIP has at most one owner.
    fn run_until(&mut self, vip: Vip, is_done: impl Fn(&Self) -> bool) {
        let limit = self.now + Duration::from_secs(30);
        let names: Vec<NodeName> = self.nodes.keys().cloned().collect();
        while !is_done(self) {
            assert!(self.now < limit, "the cluster makes no progress");
            self.now = self.now + Duration::from_millis(1);
            for name in &names {
                self.run_node(name);
                self.owner(vip);
            }
        }
    }

    /// One turn of a node's event loop: the waiting events, and then the timer.
    fn run_node(&mut self, name: &NodeName) {
        let now = self.now;
        let node = self.nodes.get_mut(name).unwrap();
        let mut actions = Vec::new();
        while let Some(event) = node.inbox.pop_front() {
            actions.extend(node.step(now, event));
        }
        if now >= node.engine.next_deadline() {
            actions.extend(node.step(now, Event::Tick));
        }
        for action in actions {
            self.carry_out(name, action);
        }
    }

    fn carry_out(&mut self, from: &NodeName, action: Action) {
        match action {
            Action::Persist(on_disk) => {
                self.nodes.get_mut(from).unwrap().inbox.push_back(Event::Persisted(on_disk));
            }
            _ if self.isolated.as_ref() == Some(from) => {}
            Action::Send(datagram) if self.isolated.as_ref() != Some(&datagram.to) => {
                // The agent also seals these bytes with the cluster's key (wire/src/seal.rs).
                let bytes = datagram.heartbeat.to_bytes();
                let event = Event::Heartbeat(Heard {
                    from: from.clone(),
                    epoch: datagram.epoch,
                    counter: datagram.counter,
                    heartbeat: Arc::new(Heartbeat::from_bytes(&bytes).unwrap()),
                });
                self.nodes.get_mut(&datagram.to).unwrap().inbox.push_back(event);
            }
            Action::Transmit(frames) => {
                for (_interface, bytes) in frames {
                    self.transmit(from, Frame::parse(&bytes).unwrap());
                }
            }
            // A cluster works without multicast, gossip about other hosts, and a log.
            _ => {}
        }
    }

    /// The neighbours note an announcement, and the owner's kernel replies to a request. Nodes send
    /// requests to check that a new VIP is free, and that its owner really answers.
    fn transmit(&mut self, from: &NodeName, frame: Frame) {
        let Body::Arp(request) = frame.body else { return };
        let Ok(vip) = Vip::new(request.target_ip.into()) else { return };
        if request.is_gratuitous() {
            self.announcements.insert(vip, frame);
            return;
        }
        let Some(owner) = self.owner(vip) else { return };
        if owner == from || self.isolated.as_ref() == Some(owner) {
            return;
        }
        let mac = self.nodes[owner].mac;
        let body = Body::Arp(arp::Repr {
            operation: arp::Operation::Reply,
            sender_mac: mac,
            sender_ip: request.target_ip,
            target_mac: request.sender_mac,
            target_ip: request.sender_ip,
        });
        let bytes = Frame { destination: frame.source, source: mac, body }.to_bytes();
        let reply = Event::Frame { interface: "eth0".parse().unwrap(), bytes };
        self.nodes.get_mut(from).unwrap().inbox.push_back(reply);
    }
}

#[test]
fn tour_reaches_its_end() {
    main();
}

#[test]
fn pool_is_that_of_the_readme() {
    assert!(include_str!("../../../README.md").contains(POOL));
}
