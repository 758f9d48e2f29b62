//! A front for the simulator's [`ManualScript`], with manifests in YAML and one segment.
//!
//! The simulator runs the hosts, the datagrams and the judges. This file adds counters, the frames
//! of the segment, and settings that a test changes as fields.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::swap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_announce::conflict::{Claim, ClaimKind};
use rendezvip_announce::frames::Exchange;
use rendezvip_announce::responder::answer;
use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_engine::host::{ForwardingTables, VipsOnHost};
use rendezvip_engine::readiness::{Readiness, Surroundings};
use rendezvip_engine::report::Report;
use rendezvip_lease::{Configuration, Forming, OnDisk, Rule};
use rendezvip_manifest::{SourceFile, load};
use rendezvip_membership::heartbeat::{Flags, Heartbeat};
use rendezvip_placement::generation::Generation;
use rendezvip_sim::{
    Breach, FIRST_WALL_MILLIS, Finding, ManualScript, Observation, Tickets, Wiring,
};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::{CheckName, InterfaceName, NodeName};
use rendezvip_types::time::{Instant, micros};
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;
use rendezvip_wire::level::Level;

/// The nodes of a cluster of three.
pub(crate) const NAMES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];
/// The nodes of a larger cluster.
pub(crate) const MORE: [&str; 6] = ["edge-a", "edge-b", "edge-c", "edge-d", "edge-e", "edge-f"];
/// Number of VIPs.
pub(crate) const VIPS: usize = 9;

/// The address of the default gateway.
pub(crate) const GATEWAY: [u8; 4] = [10, 99, 0, 1];

/// The distance between two instants that a test tries. `RENDEZVIP_SCENARIOS=deep` tries ten times
/// as many.
pub(crate) fn every(millis: usize) -> usize {
    if std::env::var("RENDEZVIP_SCENARIOS").is_ok_and(|it| it == "deep") {
        millis / 10
    } else {
        millis
    }
}

/// The default pool.
pub(crate) const WEB: &str =
    "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9]}\n";
/// The default pool with a health check.
pub(crate) const CHECKED: &str = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], health: [nginx]}\n";

/// The result of that check.
pub(crate) fn nginx(passes: bool) -> Event {
    Event::Check { check: CheckName::new("nginx").unwrap(), passes }
}

/// A desired state with the default pool. Editions differ in a label.
pub(crate) fn generation(edition: u32) -> Arc<Generation> {
    generation_of(edition, &NAMES)
}

/// A desired state that declares these nodes.
pub(crate) fn generation_of(edition: u32, names: &[&str]) -> Arc<Generation> {
    generation_with(edition, names, WEB)
}

/// A desired state with another pool.
pub(crate) fn generation_with(edition: u32, names: &[&str], pool: &str) -> Arc<Generation> {
    generation_where(edition, names, pool, str::to_owned)
}

/// A desired state whose text is changed.
pub(crate) fn generation_where(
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
    text += &format!("---\napiVersion: rendezvip/v1\n{}", active_active(pool));
    let loaded =
        load(&[SourceFile { path: "all.yaml".to_owned(), text: change(&text).into_bytes() }]);
    let desired = loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics));
    Arc::new(Generation::new(Arc::new(desired), format!("edition {edition}")))
}

/// Most scenarios watch VIPs that spread and fail over at once. So their pools are active-active,
/// unless they name a kind.
fn active_active(pools: &str) -> String {
    let marked = pools.split("---").map(|pool| {
        if pool.contains("singleInstance") || pool.contains("activeActive") {
            pool.to_owned()
        } else {
            pool.replace("spec: {", "spec: {activeActive: true, ")
        }
    });
    marked.collect::<Vec<_>>().join("---")
}

/// A git server with the ticket of a pair.
#[derive(Debug, Default)]
pub(crate) struct Forge {
    pub tickets: Tickets,
    /// The time until its answer.
    pub takes: Duration,
    /// Nodes that do not reach it.
    pub away: BTreeSet<usize>,
    /// The second node uses this repository instead.
    pub other: Option<Tickets>,
    /// Number of requests so far.
    pub requests: usize,
}

/// Hosts on a LAN on which links can be cut. Dropping it panics if a judge has a finding that
/// [`Lan::expect`] did not name.
pub(crate) struct Lan {
    script: ManualScript,
    /// Nodes that pause again and again.
    stutters: BTreeMap<usize, Stutter>,
    /// The VIPs of each host, as `held` and `lingering` show them.
    on_hosts: Vec<VipsOnHost>,
    lacking_since: Option<Instant>,
    /// When each node first sent a frame about VIPs.
    spoke_at: BTreeMap<usize, Instant>,
    /// VIPs that some node has served.
    had: BTreeSet<Vip>,
    /// The time that datagrams to and from a node take.
    pub distances: BTreeMap<usize, Duration>,
    /// The part of each node's multicast that the switch drops, in per cent.
    pub storm_control: BTreeMap<usize, u32>,
    /// VIPs on the `lo` of each node.
    pub on_loopback: Vec<Arc<BTreeSet<Vip>>>,
    /// VIPs that each node serves.
    pub held: Vec<BTreeSet<Vip>>,
    /// VIPs for which a node still accepts traffic after it gave them away.
    pub lingering: BTreeSet<(usize, Vip)>,
    /// Where each node passes packets of open connections.
    pub shared: Vec<Arc<ForwardingTables>>,
    /// The longest time for which a VIP was unserved.
    pub gap: Duration,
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
    /// Changes each heartbeat as it leaves.
    pub edit: fn(&mut Heartbeat),
    /// A node with the last release.
    pub previous_release: Option<usize>,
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

struct Stutter {
    next_at: Instant,
    period: Duration,
    pause: Duration,
}

/// The MAC address of a node.
pub(crate) const fn mac(node: usize) -> MacAddr {
    MacAddr([2, 0, 0, 0, 1, node as u8])
}

/// The gossip address of a node.
pub(crate) fn address(node: usize) -> SocketAddr {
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

impl Lan {
    /// Three nodes that have loaded nothing.
    pub(crate) fn new() -> Self {
        Self::new_among(NAMES.len())
    }

    /// This number of nodes that have loaded nothing.
    pub(crate) fn new_among(nodes: usize) -> Self {
        let names = MORE.map(|name| NodeName::new(name).unwrap());
        let mut script = ManualScript::new(&names[..nodes]);
        if std::env::var_os("RENDEZVIP_EXPLAIN").is_some() {
            script.explain();
        }
        let mut lan = Self {
            script,
            on_hosts: vec![VipsOnHost::default(); nodes],
            stutters: BTreeMap::new(),
            distances: BTreeMap::new(),
            storm_control: BTreeMap::new(),
            on_loopback: vec![Arc::default(); nodes],
            held: vec![BTreeSet::new(); nodes],
            lingering: BTreeSet::new(),
            shared: vec![Arc::default(); nodes],
            gap: Duration::ZERO,
            lacking_since: None,
            spoke_at: BTreeMap::new(),
            announcers: BTreeMap::new(),
            asked: BTreeSet::new(),
            starts: 0,
            passes_multicast: false,
            passes_frames: false,
            edit: |_| (),
            previous_release: None,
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
    pub(crate) fn announcing(mut self, rate: u32) -> Self {
        self.script.set_announce_rates(rate, 15);
        self
    }

    /// Three nodes that serve this desired state, each with a share.
    pub(crate) fn serving(generation: &Arc<Generation>) -> Self {
        Self::serving_among(NAMES.len(), generation)
    }

    /// This number of nodes, of which the declared ones form a cluster.
    pub(crate) fn started_among(nodes: usize, generation: &Arc<Generation>) -> Self {
        let mut lan = Self::new_among(nodes);
        (0..nodes)
            .for_each(|node| lan.step(node, Event::MayForm(generation.names(), Forming::All)));
        lan.load(generation);
        lan.run(Duration::from_secs(20));
        lan
    }

    /// As [`Lan::started_among`], and the cluster serves all [`VIPS`].
    pub(crate) fn formed_among(nodes: usize, generation: &Arc<Generation>) -> Self {
        let mut lan = Self::started_among(nodes, generation);
        assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
        lan.gap = Duration::ZERO;
        lan
    }

    /// As [`Lan::formed_among`], and each declared node has a share.
    pub(crate) fn serving_among(nodes: usize, generation: &Arc<Generation>) -> Self {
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
    pub(crate) fn served(&self) -> usize {
        self.held.iter().map(BTreeSet::len).sum()
    }

    /// The link of the node's interface goes up or down.
    pub(crate) fn interface(&mut self, node: usize, usable: bool) {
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
    pub(crate) fn add_gateway(&mut self) {
        self.gateway = Some((0..self.held.len()).collect());
        (0..self.held.len()).for_each(|node| self.interface(node, true));
    }

    /// The judges must have made this finding when the test ends.
    pub(crate) fn expect(&mut self, finding: impl Into<Finding>) {
        self.script.expect(finding);
    }

    /// From its next boot on, a node lacks this rule.
    pub(crate) fn remove_rule(&mut self, node: usize, rule: Rule) {
        self.script.remove_rule(node, rule);
    }

    /// Whether the daemon of a node runs.
    pub(crate) fn is_up(&self, node: usize) -> bool {
        self.script.is_up(node)
    }

    /// The host loses power.
    pub(crate) fn kill(&mut self, node: usize) {
        self.act(|lan| lan.script.kill(node));
    }

    /// The daemon dies, and its cleanup helper says goodbye for it.
    pub(crate) fn crash(&mut self, node: usize) {
        self.act(|lan| lan.script.crash(node));
    }

    /// The host boots, with this as the last desired state on its disk.
    pub(crate) fn boot(&mut self, node: usize, generation: &Arc<Generation>) {
        self.act(|lan| lan.script.boot(node));
        self.interface(node, true);
        let name = self.script.engine(node).protocol().me().as_str();
        let original = MORE.iter().position(|it| *it == name).unwrap();
        self.step(node, Event::OwnAddress(address(original)));
        self.step(node, Event::Loaded(generation.clone()));
    }

    /// The disk of a node that is down is empty.
    pub(crate) fn wipe(&mut self, node: usize) {
        self.script.wipe(node);
    }

    /// From its next boot on, the wall clock of a host is ahead by this many milliseconds.
    pub(crate) fn set_clock(&mut self, node: usize, ahead: i64) {
        self.script.set_wall_clock(node, ahead);
    }

    /// Copies the machine of a node, which goes on running, and boots the copy. Both receive what
    /// is sent to their name.
    pub(crate) fn boot_clone(&mut self, node: usize, generation: &Arc<Generation>) -> usize {
        let clone = self.script.add_clone(node);
        self.on_hosts.push(VipsOnHost::default());
        self.held.push(BTreeSet::new());
        self.shared.push(Arc::default());
        self.on_loopback.push(Arc::default());
        self.boot(clone, generation);
        clone
    }

    /// Reverts a node to a snapshot with its memory. `earlier` is the same run, up to the snapshot.
    pub(crate) fn revert(&mut self, node: usize, earlier: Self) {
        self.act(|lan| lan.script.revert(node, earlier.script));
    }

    /// The node runs for `on`, pauses for `off`, and so on, as under an overcommitted hypervisor.
    /// The periods count from the start of its clock.
    pub(crate) fn stutter(&mut self, node: usize, on: Duration, off: Duration) {
        let period = on + off;
        let since_last_pause = (self.script.local_time(node) + off).as_micros() % micros(period);
        let next_at = self.script.now() + (period - Duration::from_micros(since_last_pause));
        self.stutters.insert(node, Stutter { next_at, period, pause: off });
    }

    /// The node's host pauses from now on.
    pub(crate) fn pause(&mut self, node: usize, span: Duration) {
        self.script.pause(node, span);
    }

    /// The node's host pauses from now on, and its clock stops too.
    pub(crate) fn freeze(&mut self, node: usize, span: Duration) {
        self.script.freeze(node, span);
    }

    /// The switch carries nothing for a while.
    pub(crate) fn hiccup(&mut self, span: Duration) {
        (0..self.held.len()).for_each(|node| self.isolate(node));
        self.run(span);
        (0..self.held.len()).for_each(|node| self.join(node));
    }

    /// Whether the node runs and its kernel has a lease.
    fn is_answering(&self, node: usize) -> bool {
        let host = self.script.host(node);
        let now = Some(self.script.local_time(node));
        !self.script.is_paused(node) && now < host.lease.max(host.alone)
    }

    /// Number of answers to a request for each VIP.
    pub(crate) fn answers(&self) -> usize {
        (0..self.held.len())
            .filter(|node| self.is_answering(*node))
            .map(|node| self.held[node].len())
            .sum()
    }

    /// The VIPs for which the fence of a node allows answers, even if its daemon hangs.
    pub(crate) fn unfenced(&self, node: usize) -> BTreeSet<Vip> {
        let host = self.script.host(node);
        let now = Some(self.script.local_time(node));
        let mut vips = self.held[node].clone();
        vips.retain(|vip| {
            now < host.lease || (now < host.alone && host.may_be_alone.contains(vip))
        });
        vips
    }

    /// Whether a node serves this VIP or keeps its service running.
    pub(crate) fn runs_service(&self, node: usize, vip: Vip) -> bool {
        self.held[node].contains(&vip) || self.script.host(node).expected_back.contains(&vip)
    }

    /// Runs until a heartbeat of this node is on its way, and returns a copy.
    pub(crate) fn catch_heartbeat(&mut self, node: usize) -> Event {
        loop {
            if let Some(event) = self.script.heartbeat_in_flight(node) {
                return event.clone();
            }
            self.run(Duration::from_micros(50));
        }
    }

    /// Nothing gets from the first node to the second any more.
    pub(crate) fn cut(&mut self, from: usize, to: usize) {
        self.script.set_cut(from, to, true);
    }

    /// From now on, the link from the first node to the second loses this part of the datagrams, in
    /// per cent.
    pub(crate) fn lose(&mut self, from: usize, to: usize, percent: u64) {
        self.script.set_loss(from, to, percent as u32 * 10);
    }

    /// The cable of a node loses this part of what it sends and of what it receives, in per cent.
    pub(crate) fn wear_out(&mut self, node: usize, sent: u64, received: u64) {
        for other in (0..self.held.len()).filter(|other| *other != node) {
            self.lose(node, other, sent);
            self.lose(other, node, received);
        }
    }

    /// Ends [`Lan::cut`].
    pub(crate) fn mend(&mut self, from: usize, to: usize) {
        self.script.set_cut(from, to, false);
    }

    /// Cuts all links of a node. Datagrams on their way are lost.
    pub(crate) fn isolate(&mut self, node: usize) {
        self.script.drop_heartbeats(node);
        for other in (0..self.held.len()).filter(|other| *other != node) {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    /// Ends [`Lan::isolate`].
    pub(crate) fn join(&mut self, node: usize) {
        for other in 0..self.held.len() {
            self.mend(node, other);
            self.mend(other, node);
        }
    }

    /// The number of the configuration that a node has on disk, counted from the first one.
    pub(crate) fn number(&self, node: usize) -> u64 {
        let number = self
            .on_disk(node)
            .configuration
            .as_ref()
            .map_or(0, |configuration| configuration.number);
        number.checked_sub(Configuration::number_at(FIRST_WALL_MILLIS)).unwrap_or(number)
    }

    /// The VIPs that the fence of a node covers.
    pub(crate) fn guarded(&self, node: usize) -> Vec<Vip> {
        self.script.host(node).guarded.iter().flat_map(|vips| vips.iter().copied()).collect()
    }

    /// The report of a node.
    pub(crate) fn report(&self, node: usize) -> Report {
        self.script.engine(node).report(self.script.local_time(node))
    }

    /// The `Ready` condition of a node: its reason and message.
    pub(crate) fn ready(&self, node: usize) -> String {
        let Readiness { conditions, .. } =
            Readiness::of(&self.report(node), Surroundings::default(), WallTime::default());
        format!("{} {}", conditions[0].reason, conditions[0].message)
    }

    /// Number of a node's steps that were not routine.
    pub(crate) fn full_steps(&self, node: usize) -> u64 {
        self.script.engine(node).full_steps()
    }

    /// The number of the view that a node accepted.
    pub(crate) fn view(&self, node: usize) -> u64 {
        self.script.engine(node).protocol().accepted().map_or(0, |view| view.id().number)
    }

    /// The durable state of a node.
    pub(crate) fn on_disk(&self, node: usize) -> &OnDisk {
        self.script.on_disk(node)
    }

    /// The voters on the disk of a node.
    pub(crate) fn voters(&self, node: usize) -> &Configuration {
        self.on_disk(node).configuration.as_ref().expect("voters on the disk")
    }

    /// Puts voters on the disk of a node that is down.
    pub(crate) fn remembers(&mut self, node: usize, configuration: Configuration) {
        self.script.on_disk_mut(node).configuration = Some(configuration);
    }

    /// The kernel of a node refuses this VIP.
    pub(crate) fn refuse(&mut self, node: usize, vip: Vip) {
        self.held[node].remove(&vip);
        self.step(node, Event::Refused(vec![(vip, "refused".to_owned())]));
    }

    /// The disk of a node hangs from now on, or works again.
    pub(crate) fn fill_disk(&mut self, node: usize, full: bool) {
        self.act(|lan| lan.script.set_disk_hanging(node, full));
    }

    /// All nodes that are up load this.
    pub(crate) fn load(&mut self, generation: &Arc<Generation>) {
        (0..self.held.len()).for_each(|node| self.step(node, Event::Loaded(generation.clone())));
    }

    /// The revision that a node runs.
    pub(crate) fn runs(&self, node: usize) -> &str {
        self.script.engine(node).in_force().map_or("nothing", |generation| &generation.revision)
    }

    /// Hands an event to a node, and carries out its step.
    pub(crate) fn step(&mut self, node: usize, event: Event) {
        self.act(|lan| lan.script.tell(node, event));
    }

    /// Lets time pass.
    pub(crate) fn run(&mut self, span: Duration) {
        self.run_watching(span, &mut |_, _| ());
    }

    /// Lets time pass, and calls `watch` with the time after each step.
    pub(crate) fn run_watching(&mut self, span: Duration, watch: &mut dyn FnMut(&Self, Instant)) {
        let end = self.script.now() + span;
        self.act(|lan| {
            loop {
                let until = lan.stutters.values().map(|it| it.next_at).fold(end, Instant::min);
                while lan.script.advance(until) {
                    lan.read_observations();
                    watch(lan, lan.script.now());
                }
                lan.begin_due_stutters();
                if until == end {
                    return;
                }
            }
        });
        // A gap that is not over counts too.
        if let Some(since) = self.lacking_since {
            self.gap = self.gap.max(end.since(since));
        }
    }

    fn begin_due_stutters(&mut self) {
        for (node, stutter) in &mut self.stutters {
            if stutter.next_at == self.script.now() {
                stutter.next_at = stutter.next_at + stutter.period;
                self.script.pause(*node, stutter.pause);
            }
        }
    }

    /// Passes the public fields to the simulator, lets it act, and updates them.
    fn act(&mut self, action: impl FnOnce(&mut Self)) {
        self.apply_settings();
        let datagrams = self.script.datagrams();
        self.swap_forge();
        action(self);
        self.swap_forge();
        self.sent += (self.script.datagrams() - datagrams) as usize;
        self.read_observations();
    }

    fn apply_settings(&mut self) {
        let storm_control = self.storm_control.iter().map(|(node, percent)| (*node, percent * 10));
        self.script.rewire(Wiring {
            distances: self.distances.clone(),
            passes_multicast: self.passes_multicast,
            storm_control: storm_control.collect(),
            has_second_path: self.has_second_path,
            cuts_spare_gossip: self.cuts_spare_gossip,
        });
        self.script.edit_heartbeats(self.edit);
        self.script.allow_split_brain(self.may_overlap);
        self.script.git_server().takes = self.forge.takes;
        for node in 0..self.held.len() {
            let level =
                if self.previous_release == Some(node) { Level::PREVIOUS } else { Level::OWN };
            self.script.set_level(node, level);
            self.script.set_git_away(node, self.forge.away.contains(&node));
        }
    }

    /// Lends the branches to the simulator's git server, or takes them back.
    fn swap_forge(&mut self) {
        let server = self.script.git_server();
        swap(&mut server.tickets, &mut self.forge.tickets);
        swap(&mut server.other, &mut self.forge.other);
        swap(&mut server.requests, &mut self.forge.requests);
    }

    fn read_observations(&mut self) {
        for observation in self.script.take_observations() {
            match observation {
                Observation::Step { node, lease_left } => {
                    if let Some(steps) = &mut self.steps {
                        steps.push((node, self.script.now()));
                    }
                    self.slack = self.slack.min(lease_left.unwrap_or(Duration::MAX));
                    self.read_host(node);
                }
                Observation::Heard { .. } => {}
                Observation::Stopped { node } => self.read_host(node),
                Observation::Started { node, vips } => {
                    vips.into_iter().for_each(|vip| self.note_start(node, vip));
                }
                Observation::Frames { node, frames } => {
                    for (interface, bytes) in frames {
                        self.transmit(node, &interface, &bytes);
                    }
                }
                Observation::Gossip { to, event } => self.gossip.push((to, event)),
            }
        }
    }

    fn read_host(&mut self, node: usize) {
        let now = self.script.now();
        let host = self.script.host(node);
        for vip in host.vips.changed_since(&self.on_hosts[node]) {
            self.held[node].remove(&vip);
            self.lingering.remove(&(node, vip));
            if host.vips.attachment(vip).is_some() {
                self.held[node].insert(vip);
            } else if host.vips.has_route(vip) {
                self.lingering.insert((node, vip));
            }
        }
        self.on_hosts[node] = host.vips.clone();
        self.on_loopback[node] = host.on_loopback.clone();
        self.shared[node] = host.connections.clone();
        if self.served() < VIPS {
            self.lacking_since.get_or_insert(now);
        } else if let Some(since) = self.lacking_since.take() {
            self.gap = self.gap.max(now.since(since));
        }
    }

    /// Counts a start. Unlike the judges, this also forbids a node with a view to start an
    /// `available` VIP beside another node.
    fn note_start(&mut self, node: usize, vip: Vip) {
        let now = self.script.now();
        let host = self.script.host(node);
        let is_alone = host.alone.is_some() && host.may_be_alone.contains(&vip);
        let has_other_owner = (0..self.held.len()).any(|other| {
            other != node && self.held[other].contains(&vip) && self.is_answering(other)
        });
        assert!(
            is_alone || self.may_overlap || !has_other_owner,
            "two nodes serve {vip} at {now:?}"
        );
        self.starts += 1;
        let has_probed =
            self.spoke_at.get(&node).is_some_and(|at| now >= *at + Duration::from_millis(40));
        if self.had.insert(vip) && !has_probed {
            self.unprobed.insert(vip);
        }
    }

    /// A frame about VIPs leaves a node.
    fn transmit(&mut self, node: usize, interface: &InterfaceName, bytes: &[u8]) {
        let now = self.script.now();
        let frame = Frame::parse(bytes).unwrap();
        self.spoke_at.entry(node).or_insert(now);
        if let Some(recorded) = &mut self.frames {
            recorded.push((now, node, frame));
        }
        if let Some(claim) = Claim::of(interface, &frame)
            && claim.kind == ClaimKind::Announced
        {
            self.announcers.insert(claim.vip, node);
        }
        if let Some(exchange) = Exchange::of(&frame)
            && exchange.is_request
        {
            self.asked.insert((node, exchange.target));
        }
        if self.gateway.as_ref().is_some_and(|answered| answered.contains(&node)) {
            let own = vec![GATEWAY.into()];
            let gateway = LocalInterface { own, ..LocalInterface::with_mac(mac(99)) };
            if let Some(reply) = answer(&frame, &gateway, |it| gateway.own.contains(&it.address()))
            {
                self.script.queue_frame(node, interface.clone(), reply.to_bytes());
            }
        }
        for to in 0..self.held.len() {
            if self.passes_frames && to != node && !self.script.is_cut(node, to) {
                self.script.queue_frame(to, interface.clone(), bytes.to_vec());
            }
        }
    }
}

/// The judges do not know that the heartbeats say goodbye.
#[test]
fn judges_notice_a_hidden_outage() {
    let mut lan = Lan::serving(&generation(1));
    lan.edit = |heartbeat| heartbeat.flags = Flags::GOODBYE;
    lan.run(Duration::from_secs(8));
    lan.expect(Breach::LostLease);
    lan.expect(Breach::Unavailable);
}

/// The judges do not know that the survivors' heartbeats say goodbye.
#[test]
fn judges_test_the_promise_of_redundancy() {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(0);
    lan.edit = |heartbeat| heartbeat.flags = Flags::GOODBYE;
    lan.run(Duration::from_secs(1));
    lan.expect(Breach::FalseRedundant);
}
