//! A cluster on one clock and a LAN without loss, for tests that script a story.
//!
//! In: faults of single nodes and links, and time. Out: the owners, and the longest time for which
//! a VIP was unserved. Not here: random faults, and the checkers for them (`sim`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_core::announce::conflict::{Claim, ClaimKind};
use rendezvip_core::announce::frames::Exchange;
use rendezvip_core::announce::responder::answer;
use rendezvip_core::engine::action::{Action, GossipDatagram};
use rendezvip_core::engine::event::{Event, LocalInterface};
use rendezvip_core::engine::host::{ForwardingTables, HostState};
use rendezvip_core::engine::readiness::{Readiness, Surroundings};
use rendezvip_core::engine::report::Report;
use rendezvip_core::engine::{Engine, Step};
use rendezvip_core::manifest::{SourceFile, load};
use rendezvip_core::membership::heartbeat::{Flags, Heartbeat};
use rendezvip_core::membership::protocol::{
    Forming, Multicast, OnDisk, Outgoing, Startup, Strain, next_epoch,
};
use rendezvip_core::membership::rule::Rule;
use rendezvip_core::membership::ticket::{News, Request};
use rendezvip_core::membership::timing::Timing;
use rendezvip_core::membership::view::Configuration;
use rendezvip_core::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_core::placement::Owners;
use rendezvip_core::placement::generation::Generation;
use rendezvip_core::status::wall_time::WallTime;
use rendezvip_core::time::Instant;
use rendezvip_core::vip::Vip;
use rendezvip_core::wire::ethernet::MacAddr;
use rendezvip_core::wire::frame::Frame;
use rendezvip_core::wire::seal::MAX_PAYLOAD;
use rendezvip_sim::Tickets;

/// The nodes of a cluster of three.
pub const NAMES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];
/// The nodes of a larger cluster.
pub const MORE: [&str; 6] = ["edge-a", "edge-b", "edge-c", "edge-d", "edge-e", "edge-f"];
/// Number of VIPs.
pub const VIPS: usize = 9;

/// The address of the default gateway.
pub const GATEWAY: [u8; 4] = [10, 99, 0, 1];

/// The epoch of the first incarnations.
const BOOT: u64 = 1_700_000_000_000;

/// The distance between two instants that a test tries. `RENDEZVIP_SCENARIOS=deep` tries ten times
/// as many.
pub fn every(millis: usize) -> usize {
    if std::env::var("RENDEZVIP_SCENARIOS").is_ok_and(|it| it == "deep") {
        millis / 10
    } else {
        millis
    }
}

/// The default pool.
pub const WEB: &str =
    "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9]}\n";
/// The default pool with a health check.
pub const CHECKED: &str = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], health: [nginx]}\n";

/// The result of that check.
pub fn nginx(passes: bool) -> Event {
    Event::Check { check: CheckName::new("nginx").unwrap(), passes }
}

/// A desired state with the default pool. Editions differ in a label.
pub fn generation(edition: u32) -> Arc<Generation> {
    generation_of(edition, &NAMES)
}

/// A desired state that declares these nodes.
pub fn generation_of(edition: u32, names: &[&str]) -> Arc<Generation> {
    generation_with(edition, names, WEB)
}

/// A desired state with another pool.
pub fn generation_with(edition: u32, names: &[&str], pool: &str) -> Arc<Generation> {
    generation_where(edition, names, pool, str::to_owned)
}

/// A desired state whose text is changed.
pub fn generation_where(
    edition: u32,
    names: &[&str],
    pool: &str,
    change: impl Fn(&str) -> String,
) -> Arc<Generation> {
    let mut text = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n".to_owned();
    for (at, name) in MORE.iter().enumerate().filter(|(_, name)| names.contains(name)) {
        text += &format!(
            "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}, labels: {{edition: e{edition}}}}}\n\
             spec: {{address: \"10.99.0.{}:7847\"}}\n",
            at + 10
        );
    }
    text += &format!("---\napiVersion: rendezvip/v1\n{pool}");
    let loaded =
        load(&[SourceFile { path: "all.yaml".to_owned(), text: change(&text).into_bytes() }]);
    let desired = loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics));
    Arc::new(Generation::new(Arc::new(desired), format!("edition {edition}")))
}

/// The disk of a node.
#[derive(Debug, Clone, Default)]
struct Disk {
    holds: OnDisk,
    /// It hangs, and would write `unwritten`.
    full: bool,
    unwritten: Option<OnDisk>,
    damped: BTreeMap<PoolName, Instant>,
    owners: Owners,
    strains: Vec<Strain>,
    ticket_seen: u64,
    /// Rules that the installed build lacks.
    without: Vec<Rule>,
    /// The host's wall clock is ahead by this many milliseconds. It stays wrong with a new disk.
    ahead: i64,
}

/// A git server with the ticket of a pair.
#[derive(Debug, Default)]
pub struct Forge {
    pub tickets: Tickets,
    /// The time until its answer.
    pub takes: Duration,
    /// Nodes that do not reach it.
    pub away: BTreeSet<usize>,
    /// The second node uses this repository instead.
    pub other: Option<Tickets>,
    /// Number of requests so far.
    pub requests: usize,
    /// The branch of any cluster that is not called `lab`.
    pub renamed: Tickets,
}

/// Engines on one clock, and a LAN on which links can be cut.
pub struct Lan {
    now: Instant,
    engines: Vec<Engine>,
    /// The name of each engine, as an index of [`MORE`]. Two engines with one name run on an
    /// original and its clone.
    names: Vec<usize>,
    /// Nodes that were killed and have not booted since.
    down: BTreeSet<usize>,
    /// Nodes that run for the first of these times and then stand still for the second, again and
    /// again.
    stutters: BTreeMap<usize, (Duration, Duration)>,
    /// The end of each node's last pause, and for how long its clock has stood still in all.
    pauses: BTreeMap<usize, (Instant, Duration)>,
    /// The time that datagrams to and from a node take.
    pub distances: BTreeMap<usize, Duration>,
    /// The part of each node's multicast that the switch drops, in per cent.
    pub storm_control: BTreeMap<usize, u64>,
    /// Links on which nothing gets from the first node to the second.
    cuts: BTreeSet<(usize, usize)>,
    /// Links that lose this part of the datagrams, in per cent, and the last draw.
    losses: BTreeMap<(usize, usize), u64>,
    draw: u64,
    disks: Vec<Disk>,
    coming: BTreeMap<(Instant, u64), (usize, Event)>,
    order: u64,
    /// The host of each node, as its engine wants it.
    wanted: Vec<HostState>,
    /// VIPs on the `lo` of each node.
    pub on_loopback: Vec<Arc<BTreeSet<Vip>>>,
    /// VIPs that each node serves.
    pub held: Vec<BTreeSet<Vip>>,
    /// VIPs for which a node still accepts traffic after it gave them away.
    pub lingering: BTreeSet<(usize, Vip)>,
    /// Where each node passes packets of open connections.
    pub shared: Vec<ForwardingTables>,
    /// The longest time for which a VIP was unserved.
    pub gap: Duration,
    lacking_since: Option<Instant>,
    /// When each node first sent a frame about VIPs.
    spoke_at: BTreeMap<usize, Instant>,
    /// The node that announced each VIP last.
    pub announcers: BTreeMap<Vip, usize>,
    /// The hosts that each node has sent a request to.
    pub asked: BTreeSet<(usize, std::net::IpAddr)>,
    /// How often a node started to serve a VIP.
    pub starts: usize,
    /// Whether the switch passes multicast.
    pub passes_multicast: bool,
    /// Whether ARP and neighbour discovery reach the other nodes.
    pub passes_frames: bool,
    /// Frames that wait in the socket of a node until its next tick, as the agent leaves them
    /// there.
    unread: BTreeMap<usize, Vec<Event>>,
    /// Changes each heartbeat as it leaves.
    pub edit: fn(&mut Heartbeat),
    /// A node whose heartbeats lack the extensions of later levels, as those of version 0.1.0 do.
    pub first_level: Option<usize>,
    /// Number of datagrams that the nodes sent.
    pub sent: usize,
    /// The datagrams of gossip among them, each with its recipient.
    pub gossip: Vec<(usize, Event)>,
    /// Whether datagrams of gossip pass links that are cut.
    pub cuts_spare_gossip: bool,
    /// The shortest time that was left of a lease.
    pub slack: Duration,
    /// When the nodes were stepped, if it is recorded.
    pub steps: Option<Vec<(usize, Instant)>>,
    /// The frames that the nodes sent, with time and sender, if they are recorded.
    pub frames: Option<Vec<(Instant, usize, Frame)>>,
    /// VIPs that some node has served.
    had: BTreeSet<Vip>,
    /// VIPs that were first served before a probe could have been answered.
    pub unprobed: BTreeSet<Vip>,
    /// The git server.
    pub forge: Forge,
    /// Whether datagrams have a second path, which no cut affects.
    pub has_second_path: bool,
    /// The nodes whose requests the default gateway answers, if there is one.
    pub gateway: Option<BTreeSet<usize>>,
    /// Two owners are no failure, because the story goes beyond a stated limit.
    pub may_overlap: bool,
}

/// The MAC address of a node.
pub const fn mac(node: usize) -> MacAddr {
    MacAddr([2, 0, 0, 0, 1, node as u8])
}

/// The gossip address of a node.
pub fn address(node: usize) -> SocketAddr {
    ([10, 99, 0, 10 + node as u8], 7847).into()
}

/// The one interface of a node.
fn eth0(node: usize, usable: bool, has_address: bool) -> Event {
    let eth0 = LocalInterface {
        usable,
        own: has_address.then(|| [10, 99, 0, 10 + node as u8].into()).into_iter().collect(),
        mac: mac(node),
        subnets: ["10.99.0.0/16".parse().unwrap()].into(),
        ..LocalInterface::default()
    };
    Event::Interfaces([(InterfaceName::new("eth0").unwrap(), eth0)].into())
}

/// A new incarnation of a node with this disk.
fn boot(name: usize, disk: &Disk, at: Instant) -> Engine {
    let me = NodeName::new(MORE[name]).unwrap();
    let wall = (BOOT + at.as_micros() / 1_000 - 1_000).saturating_add_signed(disk.ahead);
    let epoch = next_epoch(disk.holds.epoch, wall, 0);
    let startup =
        Startup { me, epoch, on_disk: disk.holds.clone(), at, without: disk.without.clone() };
    Engine::new(startup, Timing::default())
}

impl Lan {
    /// Three nodes that have loaded nothing.
    pub fn new() -> Self {
        Self::new_among(NAMES.len())
    }

    /// This number of nodes that have loaded nothing.
    pub fn new_among(nodes: usize) -> Self {
        let now = Instant::from_micros(1_000_000);
        let disks = vec![Disk::default(); nodes];
        let engines = disks.iter().enumerate().map(|(node, disk)| boot(node, disk, now)).collect();
        let mut lan = Self {
            now,
            engines,
            names: (0..nodes).collect(),
            down: BTreeSet::new(),
            stutters: BTreeMap::new(),
            pauses: BTreeMap::new(),
            distances: BTreeMap::new(),
            storm_control: BTreeMap::new(),
            cuts: BTreeSet::new(),
            losses: BTreeMap::new(),
            draw: 7,
            disks,
            coming: BTreeMap::new(),
            order: 0,
            wanted: vec![HostState::default(); nodes],
            on_loopback: vec![Arc::default(); nodes],
            held: vec![BTreeSet::new(); nodes],
            lingering: BTreeSet::new(),
            shared: vec![ForwardingTables::default(); nodes],
            gap: Duration::ZERO,
            lacking_since: None,
            spoke_at: BTreeMap::new(),
            announcers: BTreeMap::new(),
            asked: BTreeSet::new(),
            starts: 0,
            passes_multicast: false,
            passes_frames: false,
            unread: BTreeMap::new(),
            edit: |_| (),
            first_level: None,
            sent: 0,
            gossip: Vec::new(),
            cuts_spare_gossip: false,
            slack: Duration::MAX,
            steps: None,
            frames: None,
            had: BTreeSet::new(),
            unprobed: BTreeSet::new(),
            forge: Forge { takes: Duration::from_millis(140), ..Forge::default() },
            has_second_path: false,
            gateway: None,
            may_overlap: false,
        };
        (0..nodes).for_each(|node| lan.interface(node, true));
        (0..nodes).for_each(|node| lan.step(node, Event::OwnAddress(address(node))));
        lan
    }

    /// The same nodes with this `announce.rate`, until they boot again.
    pub fn announcing(mut self, rate: u32) -> Self {
        self.engines = self.engines.into_iter().map(|engine| engine.announcing(rate, 15)).collect();
        self
    }

    /// Three nodes that serve this desired state, each with a share.
    pub fn serving(generation: &Arc<Generation>) -> Self {
        Self::serving_among(NAMES.len(), generation)
    }

    /// This number of nodes, of which the declared ones form a cluster.
    pub fn started_among(nodes: usize, generation: &Arc<Generation>) -> Self {
        let mut lan = Self::new_among(nodes);
        (0..nodes)
            .for_each(|node| lan.step(node, Event::MayForm(generation.names(), Forming::All)));
        lan.load(generation);
        lan.run(Duration::from_secs(20));
        lan
    }

    /// As [`Lan::started_among`], and the cluster serves all [`VIPS`].
    pub fn formed_among(nodes: usize, generation: &Arc<Generation>) -> Self {
        let mut lan = Self::started_among(nodes, generation);
        assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
        lan.gap = Duration::ZERO;
        lan
    }

    /// As [`Lan::formed_among`], and each declared node has a share.
    pub fn serving_among(nodes: usize, generation: &Arc<Generation>) -> Self {
        let lan = Self::formed_among(nodes, generation);
        let declared =
            |node: usize| generation.names().iter().any(|name| name.as_str() == MORE[node]);
        assert!(
            (0..nodes).all(|node| lan.held[node].is_empty() != declared(node)),
            "{:?}",
            lan.held
        );
        lan
    }

    /// Number of VIPs that are served.
    pub fn served(&self) -> usize {
        self.held.iter().map(BTreeSet::len).sum()
    }

    /// The link of the node's interface goes up or down.
    pub fn interface(&mut self, node: usize, usable: bool) {
        self.step(node, eth0(node, usable, self.gateway.is_some()));
        if self.gateway.is_some() {
            self.step(
                node,
                Event::Routers(
                    [(InterfaceName::new("eth0").unwrap(), [GATEWAY.into()].into())].into(),
                ),
            );
        }
    }

    /// The nodes get a default gateway, which answers all of them.
    pub fn add_gateway(&mut self) {
        self.gateway = Some((0..self.engines.len()).collect());
        (0..self.engines.len()).for_each(|node| self.interface(node, true));
    }

    /// From its next boot on, a node lacks this rule.
    pub fn remove_rule(&mut self, node: usize, rule: Rule) {
        self.disks[node].without.push(rule);
    }

    /// Whether the daemon of a node runs.
    pub fn is_up(&self, node: usize) -> bool {
        !self.down.contains(&node)
    }

    fn ask_forge(&mut self, node: usize, cluster: &str, request: Request) {
        let forge = &mut self.forge;
        forge.requests += 1;
        let own = if cluster == "lab" { &mut forge.tickets } else { &mut forge.renamed };
        let tickets = forge.other.as_mut().filter(|_| node == 1).unwrap_or(own);
        let found = if forge.away.contains(&node) {
            Err("no connection".to_owned())
        } else {
            Ok(tickets.serve(&request))
        };
        self.order += 1;
        let event = Event::Ticket(Box::new(News::Answer(request, found)));
        self.coming.insert((self.now + forge.takes, self.order), (node, event));
    }

    /// The host loses power.
    pub fn kill(&mut self, node: usize) {
        self.down.insert(node);
        self.coming.retain(|_, (to, event)| {
            *to != node || !matches!(event, Event::Persisted(_) | Event::Ticket(_))
        });
        self.held[node].clear();
        (self.on_loopback[node], self.shared[node]) = Default::default();
    }

    /// The daemon dies, and its cleanup helper says goodbye for it.
    pub fn crash(&mut self, node: usize) {
        let protocol = self.engines[node].protocol();
        let (epoch, words, me) = (protocol.epoch(), protocol.last_words(), MORE[self.names[node]]);
        self.kill(node);
        self.carry(node, |name| name != me, epoch, u64::MAX, words);
    }

    /// The host boots, with this as the last desired state on its disk.
    pub fn boot(&mut self, node: usize, generation: &Arc<Generation>) {
        self.down.remove(&node);
        self.engines[node] = boot(self.names[node], &self.disks[node], self.now);
        self.wanted[node] = HostState::default();
        self.step(node, Event::Damped(self.disks[node].damped.clone()));
        self.step(node, Event::Owners(self.disks[node].owners.clone()));
        self.step(node, Event::Strains(self.disks[node].strains.clone()));
        self.step(node, Event::Ticket(Box::new(News::Seen(self.disks[node].ticket_seen))));
        self.interface(node, true);
        self.step(node, Event::OwnAddress(address(self.names[node])));
        self.step(node, Event::Loaded(generation.clone()));
    }

    /// The disk of a node that is down is empty.
    pub fn wipe(&mut self, node: usize) {
        self.disks[node] = Disk { ahead: self.disks[node].ahead, ..Disk::default() };
    }

    /// From its next boot on, the wall clock of a host is ahead by this many milliseconds.
    pub fn set_clock(&mut self, node: usize, ahead: i64) {
        self.disks[node].ahead = ahead;
    }

    /// Copies the machine of a node, which goes on running, and boots the copy. Both receive what
    /// is sent to their name.
    pub fn boot_clone(&mut self, node: usize, generation: &Arc<Generation>) -> usize {
        let clone = self.engines.len();
        self.names.push(self.names[node]);
        self.disks.push(self.disks[node].clone());
        self.engines.push(boot(self.names[clone], &self.disks[clone], self.now));
        self.wanted.push(HostState::default());
        self.held.push(BTreeSet::new());
        self.shared.push(ForwardingTables::default());
        self.on_loopback.push(Arc::default());
        self.boot(clone, generation);
        clone
    }

    /// Reverts a node to a snapshot with its memory. `earlier` is the same run, up to the snapshot.
    pub fn revert(&mut self, node: usize, mut earlier: Self) {
        self.down.remove(&node);
        self.engines[node] = earlier.engines.remove(node);
        self.disks[node] = earlier.disks.remove(node);
        self.wanted[node] = earlier.wanted.remove(node);
        self.held[node] = earlier.held.remove(node);
        self.pauses.insert(node, (self.now, self.now.since(earlier.now)));
    }

    /// From now on the node runs for `on`, stands still for `off`, and so on, as under an
    /// overcommitted hypervisor.
    pub fn stutter(&mut self, node: usize, on: Duration, off: Duration) {
        self.stutters.insert(node, (on, off));
    }

    /// The node's host pauses from now on.
    pub fn pause(&mut self, node: usize, span: Duration) {
        self.pauses.entry(node).or_default().0 = self.now + span;
    }

    /// The same, and its clock stops too.
    pub fn freeze(&mut self, node: usize, span: Duration) {
        self.pause(node, span);
        self.pauses.entry(node).or_default().1 += span;
    }

    /// The switch carries nothing for a while.
    pub fn hiccup(&mut self, span: Duration) {
        (0..self.engines.len()).for_each(|node| self.isolate(node));
        self.run(span);
        self.cuts.clear();
    }

    /// How far the node's clock is behind.
    fn lag(&self, node: usize) -> Duration {
        self.pauses.get(&node).map_or(Duration::ZERO, |(_, lag)| *lag)
    }

    /// Whether the node runs and its kernel has a lease.
    fn is_answering(&self, node: usize) -> bool {
        let is_awake = self.pauses.get(&node).is_none_or(|(until, _)| self.now >= *until);
        is_awake
            && self.wanted[node].lease.max(self.wanted[node].alone)
                > Some(self.now.before(self.lag(node)))
    }

    /// Number of answers to a request for each VIP.
    pub fn answers(&self) -> usize {
        (0..self.engines.len())
            .filter(|node| self.is_answering(*node))
            .map(|node| self.held[node].len())
            .sum()
    }

    /// The VIPs for which the fence of a node allows answers, even if its daemon hangs.
    pub fn unfenced(&self, node: usize) -> BTreeSet<Vip> {
        let host = &self.wanted[node];
        let now = Some(self.now.before(self.lag(node)));
        let mut vips = self.held[node].clone();
        vips.retain(|vip| {
            now < host.lease || (now < host.alone && host.may_be_alone.contains(vip))
        });
        vips
    }

    /// Whether a node serves this VIP or keeps its service running.
    pub fn runs_service(&self, node: usize, vip: Vip) -> bool {
        self.held[node].contains(&vip) || self.wanted[node].expected_back.contains(&vip)
    }

    /// The first instant from `at` on at which the node runs.
    fn awake(&self, node: usize, at: Instant) -> Instant {
        let at = self.pauses.get(&node).map_or(at, |(until, _)| at.max(*until));
        let Some((on, off)) = self.stutters.get(&node).filter(|_| at != Instant::NEVER) else {
            return at;
        };
        let period = (*on + *off).as_micros() as u64;
        let into = at.as_micros() % period;
        if into < on.as_micros() as u64 { at } else { at + Duration::from_micros(period - into) }
    }

    /// Runs until a heartbeat of this node is on its way, and returns a copy.
    pub fn catch_heartbeat(&mut self, node: usize) -> Event {
        let is_its = |event: &&Event| matches!(event, Event::Heartbeat { from, .. } if from.as_str() == MORE[node]);
        loop {
            if let Some(event) = self.coming.values().map(|(_, event)| event).find(is_its) {
                return event.clone();
            }
            self.run(Duration::from_micros(50));
        }
    }

    /// Nothing gets from the first node to the second any more.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
    }

    /// From now on, the link from the first node to the second loses this part of the datagrams, in
    /// per cent.
    pub fn lose(&mut self, from: usize, to: usize, percent: u64) {
        self.losses.insert((from, to), percent);
    }

    /// The cable of a node loses this part of what it sends and of what it receives, in per cent.
    pub fn wear_out(&mut self, node: usize, sent: u64, received: u64) {
        for other in (0..self.engines.len()).filter(|other| *other != node) {
            self.lose(node, other, sent);
            self.lose(other, node, received);
        }
    }

    fn is_lost(&mut self, from: usize, to: usize, is_multicast: bool) -> bool {
        let storm = self.storm_control.get(&from).filter(|_| is_multicast);
        let Some(percent) = storm.or(self.losses.get(&(from, to))).filter(|percent| **percent > 0)
        else {
            return false;
        };
        self.draw = self
            .draw
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.draw >> 33) % 100 < *percent
    }

    /// Ends [`Lan::cut`].
    pub fn mend(&mut self, from: usize, to: usize) {
        self.cuts.remove(&(from, to));
    }

    /// Cuts all links of a node. Datagrams on their way are lost.
    pub fn isolate(&mut self, node: usize) {
        let name = MORE[node];
        self.coming.retain(|_, (to, event)| match event {
            Event::Heartbeat { from, .. } => *to != node && from.as_str() != name,
            _ => true,
        });
        (0..self.engines.len()).filter(|other| *other != node).for_each(|other| {
            self.cut(node, other);
            self.cut(other, node);
        });
    }

    /// Ends [`Lan::isolate`].
    pub fn join(&mut self, node: usize) {
        self.cuts.retain(|(from, to)| *from != node && *to != node);
    }

    /// The number of the configuration that a node has on disk, counted from the first one.
    pub fn number(&self, node: usize) -> u64 {
        let number = self.disks[node]
            .holds
            .configuration
            .as_ref()
            .map_or(0, |configuration| configuration.number);
        number.checked_sub(Configuration::number_at(BOOT)).unwrap_or(number)
    }

    /// The VIPs that the fence of a node covers.
    pub fn guarded(&self, node: usize) -> Vec<Vip> {
        self.wanted[node].guarded.iter().flat_map(|vips| vips.iter().copied()).collect()
    }

    /// The report of a node.
    pub fn report(&self, node: usize) -> Report {
        self.engines[node].report(self.now.before(self.lag(node)))
    }

    /// The `Ready` condition of a node: its reason and message.
    pub fn ready(&self, node: usize) -> String {
        let Readiness { conditions, .. } =
            Readiness::of(&self.report(node), Surroundings::default(), WallTime::default());
        format!("{} {}", conditions[0].reason, conditions[0].message)
    }

    /// Number of a node's steps that were not routine.
    pub fn full_steps(&self, node: usize) -> u64 {
        self.engines[node].full_steps()
    }

    /// The number of the view that a node accepted.
    pub fn view(&self, node: usize) -> u64 {
        self.engines[node].protocol().accepted().map_or(0, |view| view.id().number)
    }

    /// The durable state of a node.
    pub fn on_disk(&self, node: usize) -> &OnDisk {
        &self.disks[node].holds
    }

    /// The voters on the disk of a node.
    pub fn voters(&self, node: usize) -> &Configuration {
        self.disks[node].holds.configuration.as_ref().expect("voters on the disk")
    }

    /// Puts voters on the disk of a node that is down.
    pub fn remembers(&mut self, node: usize, configuration: Configuration) {
        self.disks[node].holds.configuration = Some(configuration);
    }

    /// The kernel of a node refuses this VIP.
    pub fn refuse(&mut self, node: usize, vip: Vip) {
        self.held[node].remove(&vip);
        self.step(node, Event::Refused(vec![(vip, "refused".to_owned())]));
    }

    /// The disk of a node hangs from now on, or works again.
    pub fn fill_disk(&mut self, node: usize, full: bool) {
        self.disks[node].full = full;
        if let Some(on_disk) = self.disks[node].unwritten.take() {
            self.disks[node].holds = on_disk.clone();
            self.step(node, Event::Persisted(on_disk));
        }
    }

    /// All nodes that are up load this.
    pub fn load(&mut self, generation: &Arc<Generation>) {
        (0..self.engines.len()).for_each(|node| self.step(node, Event::Loaded(generation.clone())));
    }

    /// Brings a host to the state that its engine wants.
    fn follow(&mut self, node: usize, host: HostState) {
        let changed = host.vips.changed_since(&self.wanted[node].vips);
        let (started, others): (Vec<Vip>, Vec<Vip>) =
            changed.into_iter().partition(|vip| host.vips.attachment(*vip).is_some());
        for vip in others {
            self.held[node].remove(&vip);
            if host.vips.has_route(vip) {
                self.lingering.insert((node, vip));
            } else {
                self.lingering.remove(&(node, vip));
            }
        }
        for vip in &started {
            // A node may attach a VIP in another way that it serves already.
            let mut others = self.held.iter().enumerate().filter(|(other, _)| *other != node);
            // A lease ends in the kernel before it lapses in the engine.
            let is_silent = |other: usize| {
                (self.pauses.contains_key(&other) || self.wanted[other].lease.is_some())
                    && !self.is_answering(other)
            };
            let is_alone = host.alone.is_some() && host.may_be_alone.contains(vip);
            assert!(
                is_alone
                    || self.may_overlap
                    || others.all(|(other, held)| !held.contains(vip) || is_silent(other)),
                "two nodes serve {vip} at {:?}",
                self.now
            );
            self.lingering.remove(&(node, *vip));
        }
        self.starts += started.len();
        self.held[node].extend(started.iter().copied());
        let probed =
            self.spoke_at.get(&node).is_some_and(|at| self.now >= *at + Duration::from_millis(40));
        let new = started.iter().filter(|vip| self.had.insert(**vip));
        self.unprobed.extend(new.filter(|_| !probed));
        if !started.is_empty() {
            self.order += 1;
            self.coming.insert((self.now, self.order), (node, Event::Attached(started)));
        }
        self.on_loopback[node] = host.on_loopback.clone();
        self.shared[node] = (*host.connections).clone();
        self.wanted[node] = host;
    }

    /// A datagram leaves for the nodes of these names.
    fn carry(
        &mut self,
        node: usize,
        is_for: impl Fn(&str) -> bool,
        epoch: u64,
        counter: u64,
        mut heartbeat: Heartbeat,
    ) {
        (self.edit)(&mut heartbeat);
        if self.first_level == Some(node) {
            heartbeat.gossip.retain(|message| message.first() != Some(&0xfe));
        }
        // Only reports can overfill a datagram.
        if !heartbeat.eligibilities.is_empty() {
            heartbeat =
                Heartbeat::from_bytes(&heartbeat.to_bytes_within(MAX_PAYLOAD).unwrap()).unwrap();
        }
        let from = NodeName::new(MORE[self.names[node]]).unwrap();
        let is_multicast = heartbeat.flags.contains(Flags::MULTICAST);
        let heartbeat = Arc::new(heartbeat);
        self.sent += 1;
        for to in (0..self.engines.len())
            .filter(|to| self.has_second_path && !is_multicast && is_for(MORE[*to]))
        {
            let mut copy = Heartbeat::clone(&heartbeat);
            copy.mark_path(1);
            self.order += 1;
            let event =
                Event::Heartbeat { from: from.clone(), epoch, counter, heartbeat: Arc::new(copy) };
            self.coming.insert((self.now + Duration::from_micros(70), self.order), (to, event));
        }
        for to in 0..self.engines.len() {
            if !is_for(MORE[self.names[to]])
                || self.cuts.contains(&(node, to))
                || self.is_lost(node, to, is_multicast)
            {
                continue;
            }
            let (from, heartbeat) = (from.clone(), heartbeat.clone());
            let event = Event::Heartbeat { from, epoch, counter, heartbeat };
            self.order += 1;
            let far: Duration = [node, to].iter().filter_map(|end| self.distances.get(end)).sum();
            self.coming
                .insert((self.now + far + Duration::from_micros(100), self.order), (to, event));
        }
    }

    fn carry_gossip(&mut self, node: usize, datagram: GossipDatagram) {
        if self.first_level == Some(node) {
            return;
        }
        let GossipDatagram { address: wanted, epoch, counter, message, .. } = datagram;
        let from = NodeName::new(MORE[self.names[node]]).unwrap();
        let event = Event::Gossip { from, epoch, counter, message };
        self.sent += 1;
        for to in (0..self.engines.len()).filter(|to| address(self.names[*to]) == wanted) {
            self.gossip.push((to, event.clone()));
            if self.cuts_spare_gossip || !self.cuts.contains(&(node, to)) {
                self.order += 1;
                let at = self.now + Duration::from_micros(100);
                self.coming.insert((at, self.order), (to, event.clone()));
            }
        }
    }

    /// Frames about VIPs leave a node.
    fn transmit(&mut self, node: usize, frames: &[(InterfaceName, Vec<u8>)]) {
        self.spoke_at.entry(node).or_insert(self.now);
        if let Some(recorded) = &mut self.frames {
            recorded.extend(
                frames.iter().map(|(_, bytes)| (self.now, node, Frame::parse(bytes).unwrap())),
            );
        }
        let claims = frames
            .iter()
            .filter_map(|(interface, bytes)| Claim::of(interface, &Frame::parse(bytes).ok()?));
        self.announcers.extend(
            claims
                .filter(|claim| claim.kind == ClaimKind::Announced)
                .map(|claim| (claim.vip, node)),
        );
        let exchanges =
            frames.iter().filter_map(|(_, bytes)| Exchange::of(&Frame::parse(bytes).ok()?));
        self.asked.extend(exchanges.filter(|it| it.is_request).map(|it| (node, it.target)));
        let gateway =
            LocalInterface { own: vec![GATEWAY.into()], ..LocalInterface::with_mac(mac(99)) };
        for (interface, bytes) in
            frames.iter().filter(|_| self.gateway.as_ref().is_some_and(|it| it.contains(&node)))
        {
            let reply = answer(&Frame::parse(bytes).unwrap(), &gateway, |asked| {
                gateway.own.contains(&asked.address())
            });
            let reply = reply.map(|reply| Event::Frame {
                interface: interface.clone(),
                bytes: reply.to_bytes(),
            });
            self.unread.entry(node).or_default().extend(reply);
        }
        let is_reached =
            |to: &usize| self.passes_frames && *to != node && !self.cuts.contains(&(node, *to));
        for to in (0..self.engines.len()).filter(is_reached) {
            let events =
                frames.iter().cloned().map(|(interface, bytes)| Event::Frame { interface, bytes });
            self.unread.entry(to).or_default().extend(events);
        }
    }

    /// Hands an event to a node, and carries out its step.
    pub fn step(&mut self, node: usize, event: Event) {
        if self.down.contains(&node) {
            return;
        }
        if matches!(event, Event::Tick) {
            self.unread
                .remove(&node)
                .into_iter()
                .flatten()
                .for_each(|frame| self.step(node, frame));
        }
        self.steps.iter_mut().for_each(|steps| steps.push((node, self.now)));
        let left = self.wanted[node].lease.map(|until| until.since(self.now));
        self.slack = left.map_or(self.slack, |left| left.min(self.slack));
        let Step { host, actions } = {
            let local = self.now.before(self.lag(node));
            self.engines[node].step(local, event)
        };
        self.follow(node, host);
        for action in actions {
            match action {
                Action::Send(datagram) => {
                    let Outgoing { to, epoch, counter, heartbeat } = *datagram;
                    self.carry(node, |name| name == to.as_str(), epoch, counter, heartbeat);
                }
                Action::Multicast(datagram) => {
                    let Multicast { epoch, counter, heartbeat } = *datagram;
                    let (me, passes) = (MORE[self.names[node]], self.passes_multicast);
                    self.carry(node, |name| passes && name != me, epoch, counter, heartbeat);
                }
                Action::Persist(on_disk) if self.disks[node].full => {
                    self.disks[node].unwritten = Some(on_disk)
                }
                Action::Persist(on_disk) => {
                    self.disks[node].holds = on_disk.clone();
                    self.order += 1;
                    self.coming.insert((self.now, self.order), (node, Event::Persisted(on_disk)));
                }
                Action::Gossip(datagram) => self.carry_gossip(node, *datagram),
                Action::Transmit(frames) => self.transmit(node, &frames),
                Action::Damped(damped) => self.disks[node].damped = damped,
                Action::Strains(strains) => self.disks[node].strains = strains,
                Action::Owners(owners) => self.disks[node].owners = owners,
                Action::Ticket(cluster, request) => {
                    self.ask_forge(node, cluster.as_str(), *request)
                }
                Action::TicketSeen(serial) => self.disks[node].ticket_seen = serial,
                Action::Left if self.engines[node].report(self.now).tie.is_some() => {
                    self.kill(node)
                }
                _ => {}
            }
        }
        let guarded = self.wanted[node].guarded.as_deref();
        let is_guarded = |vip: &Vip| guarded.is_some_and(|guarded| guarded.contains(vip));
        assert!(self.held[node].iter().all(is_guarded), "the fence is open at {:?}", self.now);
        self.note_gap();
    }

    fn note_gap(&mut self) {
        if self.served() < VIPS {
            self.lacking_since.get_or_insert(self.now);
        } else if let Some(since) = self.lacking_since.take() {
            self.gap = self.gap.max(self.now.since(since));
        }
    }

    /// Lets time pass.
    pub fn run(&mut self, span: Duration) {
        self.run_watching(span, &mut |_, _| ());
    }

    /// Lets time pass, and calls `watch` with the time after each step.
    pub fn run_watching(&mut self, span: Duration, watch: &mut dyn FnMut(&Self, Instant)) {
        let end = self.now + span;
        // After a death, no node may have a step for most of a heartbeat.
        self.note_gap();
        loop {
            let up = self.engines.iter().enumerate().filter(|(node, _)| !self.down.contains(node));
            let tick = up
                .map(|(node, it)| {
                    (self.awake(node, (it.next_deadline() + self.lag(node)).max(self.now)), node)
                })
                .min();
            let tick = tick.unwrap_or((Instant::NEVER, 0));
            let arrived = self.coming.keys().next().copied().filter(|(at, _)| *at <= tick.0);
            if let Some((at, order)) = arrived {
                let later = self.awake(self.coming[&(at, order)].0, at);
                if later > at {
                    let event = self.coming.remove(&(at, order)).expect("an event at this key");
                    self.coming.insert((later, order), event);
                    continue;
                }
            }
            let at = arrived.map_or(tick.0, |(at, _)| at);
            if at > end {
                self.now = end;
                // A gap that is not over counts too.
                self.gap =
                    self.lacking_since.map_or(self.gap, |since| self.gap.max(end.since(since)));
                return;
            }
            self.now = self.now.max(at);
            let (node, event) = arrived
                .and_then(|key| self.coming.remove(&key))
                .unwrap_or_else(|| (tick.1, Event::Tick));
            self.step(node, event);
            watch(self, self.now);
        }
    }

    /// The revision that a node runs.
    pub fn runs(&self, node: usize) -> &str {
        self.engines[node].in_force().map_or("nothing", |generation| &generation.revision)
    }
}
