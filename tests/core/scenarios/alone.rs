//! Pools with `partition: available`: nodes without a view serve them, shared among those that hear
//! each other. They never serve strict pools.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_core::engine::action::Action;
use rendezvip_core::engine::event::{Event, LocalInterface};
use rendezvip_core::engine::host::HostState;
use rendezvip_core::engine::{Engine, Step};
use rendezvip_core::manifest::{SourceFile, load};
use rendezvip_core::membership::protocol::{Forming, OnDisk, Startup};
use rendezvip_core::membership::timing::Timing;
use rendezvip_core::name::{InterfaceName, NodeName};
use rendezvip_core::placement::generation::Generation;
use rendezvip_core::status::wall_time::WallTime;
use rendezvip_core::time::Instant;
use rendezvip_core::vip::Vip;
use rendezvip_core::wire::ethernet::MacAddr;

/// Two pools of four VIPs each, the strict `web` and the available `relay`, and nodes with these
/// weights.
fn generation(weights: &[u8]) -> Arc<Generation> {
    let mut text = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n".to_owned();
    for (at, weight) in weights.iter().enumerate() {
        text += &format!(
            "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {}}}\nspec: {{address: \"10.99.0.{}:7847\", weight: {weight}}}\n",
            name(at),
            at + 10
        );
    }
    for (pool, net, partition) in [("web", 1, "strict"), ("relay", 2, "available")] {
        text += &format!(
            "---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {pool}}}\n\
             spec: {{addresses: [10.99.{net}.1-10.99.{net}.4], partition: {partition}}}\n"
        );
    }
    let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
    let desired = loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics));
    Arc::new(Generation::new(Arc::new(desired), "main@sha1:0".to_owned()))
}

fn name(node: usize) -> NodeName {
    NodeName::new(["a", "b", "c", "d"][node]).unwrap()
}

fn is_strict(vip: &Vip) -> bool {
    vip.to_string().starts_with("10.99.1.")
}

/// VIPs for which the fence of a node allows answers.
fn answers(host: &HostState, now: Instant) -> BTreeSet<Vip> {
    let lasts = |until: Option<Instant>| until.is_some_and(|until| now < until);
    let held = host.vips.served();
    held.filter(|vip| lasts(host.lease) || lasts(host.alone) && host.may_be_alone.contains(vip))
        .collect()
}

/// Engines on one clock, and a LAN on which links can be cut.
struct Lan {
    now: Instant,
    generation: Arc<Generation>,
    engines: Vec<Option<Engine>>,
    disks: Vec<OnDisk>,
    kernels: Vec<HostState>,
    cuts: BTreeSet<(usize, usize)>,
    coming: BTreeMap<(Instant, u64), (usize, Event)>,
    order: u64,
    epoch: u64,
    /// The longest time for which a VIP of the available pool was unserved.
    gap: Duration,
    answered_at: BTreeMap<Vip, Instant>,
    /// When two nodes last answered for one VIP of the available pool.
    doubled_at: Option<Instant>,
}

impl Lan {
    fn new(weights: &[u8]) -> Self {
        let nodes = weights.len();
        Self {
            now: Instant::from_micros(1_000_000),
            generation: generation(weights),
            engines: (0..nodes).map(|_| None).collect(),
            disks: vec![OnDisk::default(); nodes],
            kernels: vec![HostState::default(); nodes],
            cuts: BTreeSet::new(),
            coming: BTreeMap::new(),
            order: 0,
            epoch: 1_700_000_000_000,
            gap: Duration::ZERO,
            answered_at: BTreeMap::new(),
            doubled_at: None,
        }
    }

    /// A cluster that has formed, with a settled view.
    fn settled(weights: &[u8]) -> Self {
        let mut lan = Self::new(weights);
        (0..weights.len()).for_each(|node| lan.boot(node, Some(Forming::All)));
        lan.run(Duration::from_secs(20));
        assert_eq!(lan.owned(), (4, 4), "settled");
        lan
    }

    fn boot(&mut self, node: usize, forming: Option<Forming>) {
        self.epoch += 1;
        let (me, on_disk) = (name(node), self.disks[node].clone());
        let startup = Startup { me, epoch: self.epoch, on_disk, at: self.now, without: Vec::new() };
        self.engines[node] = Some(Engine::new(startup, Timing::default()));
        let eth0 = LocalInterface {
            usable: true,
            mac: MacAddr([2, 0, 0, 0, 0, node as u8]),
            subnets: ["10.99.0.0/16".parse().unwrap()].into(),
            ..LocalInterface::default()
        };
        self.step(node, Event::Interfaces([(InterfaceName::new("eth0").unwrap(), eth0)].into()));
        if let Some(forming) = forming {
            self.step(node, Event::MayForm(self.generation.names(), forming));
        }
        self.step(node, Event::Loaded(self.generation.clone()));
    }

    fn kill(&mut self, node: usize) {
        self.engines[node] = None;
        self.kernels[node] = HostState::default();
    }

    /// The daemon hangs, and the kernel goes on without it.
    fn hang(&mut self, node: usize) {
        self.engines[node] = None;
    }

    fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
    }

    fn split(&mut self, one: &[usize], other: &[usize]) {
        for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
            self.cut(a, b);
            self.cut(b, a);
        }
    }

    fn step(&mut self, node: usize, event: Event) {
        let Some(engine) = &mut self.engines[node] else { return };
        let Step { host, actions } = engine.step(self.now, event);
        let mut started = host.vips.changed_since(&self.kernels[node].vips);
        started.retain(|vip| host.vips.attachment(*vip).is_some());
        if !started.is_empty() {
            self.order += 1;
            self.coming.insert((self.now, self.order), (node, Event::Attached(started)));
        }
        self.kernels[node] = host;
        for action in actions {
            match action {
                Action::Send(datagram) => {
                    let to = (0..self.engines.len()).find(|at| name(*at) == datagram.to).unwrap();
                    let (epoch, counter) = (datagram.epoch, datagram.counter);
                    let event = Event::Heartbeat {
                        from: name(node),
                        epoch,
                        counter,
                        heartbeat: Arc::new(datagram.heartbeat),
                    };
                    if !self.cuts.contains(&(node, to)) {
                        self.order += 1;
                        self.coming.insert(
                            (self.now + Duration::from_micros(100), self.order),
                            (to, event),
                        );
                    }
                }
                Action::Persist(on_disk) => {
                    self.disks[node] = on_disk.clone();
                    self.order += 1;
                    self.coming.insert((self.now, self.order), (node, Event::Persisted(on_disk)));
                }
                _ => {}
            }
        }
        self.look();
    }

    /// A strict VIP never has two owners.
    fn look(&mut self) {
        let mut strict = BTreeSet::new();
        let mut available = BTreeSet::new();
        for kernel in &self.kernels {
            for vip in answers(kernel, self.now) {
                if is_strict(&vip) {
                    assert!(strict.insert(vip), "two answer for {vip} at {:?}", self.now);
                } else if !available.insert(vip) {
                    self.doubled_at = Some(self.now);
                }
            }
        }
        for vip in available {
            if let Some(last) = self.answered_at.insert(vip, self.now) {
                self.gap = self.gap.max(self.now.since(last));
            }
        }
    }

    fn run(&mut self, span: Duration) {
        let end = self.now + span;
        loop {
            let living = self.engines.iter().enumerate();
            let tick =
                living.filter_map(|(node, it)| Some((it.as_ref()?.next_deadline(), node))).min();
            let tick = tick.unwrap_or((Instant::NEVER, 0));
            let came = self.coming.keys().next().copied().filter(|(at, _)| *at <= tick.0);
            let at = came.map_or(tick.0, |(at, _)| at);
            if at > end {
                self.now = end;
                self.look();
                return;
            }
            self.now = self.now.max(at);
            let (node, event) = came
                .and_then(|key| self.coming.remove(&key))
                .unwrap_or_else(|| (tick.1, Event::Tick));
            self.step(node, event);
        }
    }

    fn millis(&mut self, millis: u64) {
        self.run(Duration::from_millis(millis));
    }

    /// Number of answers for VIPs of the strict pool and of the available one, over all nodes.
    fn owned(&self) -> (usize, usize) {
        let all: Vec<Vip> = (0..self.kernels.len()).flat_map(|node| self.answers(node)).collect();
        (
            all.iter().filter(|vip| is_strict(vip)).count(),
            all.iter().filter(|vip| !is_strict(vip)).count(),
        )
    }

    fn answers(&self, node: usize) -> BTreeSet<Vip> {
        answers(&self.kernels[node], self.now)
    }
}

/// The survivor goes on with its own `available` VIPs without a gap, takes over the others, and
/// stops the strict ones. When the other node returns, both have their shares again.
#[test]
fn survivor_of_two_serves_available_vips() {
    let mut lan = Lan::settled(&[1, 1]);
    let own: BTreeSet<Vip> = lan.answers(0).into_iter().filter(|vip| !is_strict(vip)).collect();
    assert!(!own.is_empty() && own.len() < 4, "{own:?}");
    lan.kill(1);
    // It goes on with its own ones without a gap.
    for _ in 0..400 {
        lan.millis(1);
        assert!(lan.answers(0).is_superset(&own), "{:?} at {:?}", lan.answers(0), lan.now);
    }
    lan.millis(500);
    assert_eq!(lan.owned(), (0, 4));

    // The other node returns: nothing is interrupted, and each VIP has one owner.
    lan.millis(60_000);
    lan.gap = Duration::ZERO;
    lan.boot(1, None);
    lan.millis(5_000);
    assert_eq!(lan.owned(), (4, 4));
    lan.millis(20_000);
    assert_eq!(lan.owned(), (4, 4));
    assert!(!lan.answers(1).is_empty(), "it has its share again");
    assert!(lan.gap < Duration::from_millis(110), "{:?}", lan.gap);
}

/// The node that stays takes over the `available` VIPs before the other one is gone.
#[test]
fn planned_stop_of_two_interrupts_nothing() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.gap = Duration::ZERO;
    lan.step(1, Event::Leave);
    lan.millis(50);
    assert_eq!(lan.answers(1).len(), 0, "it handed over everything");
    lan.kill(1);
    lan.millis(5_000);
    assert_eq!(
        (lan.owned(), lan.gap < Duration::from_millis(110)),
        ((0, 4), true),
        "{:?}",
        lan.gap
    );
}

/// Each half serves all `available` VIPs. As soon as the nodes hear each other again, each VIP has
/// one owner.
#[test]
fn partition_of_two_heals_at_once() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.split(&[0], &[1]);
    lan.millis(1_000);
    assert_eq!(lan.owned(), (0, 8), "both serve all of the available pool");
    lan.gap = Duration::ZERO;
    lan.cuts.clear();
    lan.millis(250);
    assert_eq!(lan.owned().1, 4, "nodes that hear each other share the VIPs without a view too");
    lan.doubled_at = None;
    lan.millis(3_000);
    assert_eq!(lan.owned(), (4, 4));
    assert_eq!(lan.doubled_at, None, "the view assigns a VIP that another node still serves");
    assert!(lan.gap < Duration::from_millis(150), "{:?}", lan.gap);
}

/// The link fails for less time than a node waits before it serves alone.
#[test]
fn short_partition_moves_nothing() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.split(&[0], &[1]);
    for _ in 0..60 {
        lan.millis(1);
        assert!(lan.owned().1 <= 4, "{:?}", lan.owned());
    }
    lan.cuts.clear();
    lan.millis(5_000);
    assert_eq!(lan.owned(), (4, 4));
}

/// Nodes without a view that hear each other share the `available` VIPs.
#[test]
fn halves_of_four_share_available_vips() {
    let mut lan = Lan::settled(&[1, 1, 1, 1]);
    lan.split(&[0, 1], &[2, 3]);
    lan.millis(1_500);
    assert_eq!(lan.owned(), (0, 8));
    assert!((0..4).all(|node| lan.answers(node).len() < 4), "no node has all VIPs");
    lan.cuts.clear();
    lan.millis(5_000);
    assert_eq!(lan.owned(), (4, 4));
}

/// A node that hears nobody serves alone, beside two that have a view. The first heartbeat that it
/// hears from these ends that.
#[test]
fn deaf_node_yields_to_a_view() {
    let mut lan = Lan::settled(&[1, 1, 1]);
    lan.cut(1, 0);
    lan.cut(2, 0);
    lan.millis(300);
    assert_eq!(lan.owned(), (4, 4), "it serves nothing for D and a heartbeat");
    lan.millis(600);
    assert_eq!(lan.owned(), (4, 8), "two owners, as in VRRP");
    lan.cuts.clear();
    lan.millis(101);
    assert_eq!(lan.owned(), (4, 4), "one heartbeat is enough");
    lan.millis(30_000);
    assert_eq!(lan.owned(), (4, 4));
    assert!(!lan.answers(0).is_empty(), "it has its share again");
}

/// The only other node dies a second after this one joined its view.
#[test]
fn rebooted_node_takes_over_in_time() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.kill(0);
    lan.millis(5_000);
    lan.boot(0, None);
    lan.millis(1_000);
    lan.kill(1);
    // It had no report yet that the other node served everything, so it probes for 300 ms.
    lan.millis(900);
    assert_eq!(lan.owned(), (0, 4));
}

/// The nodes die one after the other.
#[test]
fn last_of_three_serves_alone() {
    let mut lan = Lan::settled(&[1, 1, 1]);
    lan.kill(0);
    lan.millis(5_000);
    assert_eq!(lan.owned(), (4, 4));
    lan.kill(2);
    lan.millis(700);
    assert_eq!(lan.owned(), (0, 4));
}

/// One of three nodes comes back. It first gives the others the time in which a majority forms its
/// first view.
#[test]
fn restarted_minority_waits_before_serving() {
    let mut lan = Lan::settled(&[1, 1, 1]);
    (0..3).for_each(|node| lan.kill(node));
    lan.boot(2, None);
    lan.millis(2_200);
    assert_eq!(lan.owned(), (0, 0), "a majority would still be forming its first view");
    lan.millis(500);
    assert_eq!(lan.owned(), (0, 4));
    // Together with another node it is a majority.
    lan.boot(0, None);
    lan.millis(5_000);
    assert_eq!(lan.owned(), (4, 4));
}

/// One of two declared nodes starts for the first time. It never serves alone where nodes that were
/// declared before may still be at work.
#[test]
fn new_cluster_waits_ten_seconds() {
    let mut lan = Lan::new(&[1, 1]);
    lan.boot(0, Some(Forming::All));
    lan.millis(10_000);
    assert_eq!(lan.owned(), (0, 0));
    lan.millis(1_000);
    assert_eq!(lan.owned(), (0, 4));
    for forming in [None, Some(Forming::ByHand)] {
        let mut lan = Lan::new(&[1, 1]);
        lan.boot(0, forming);
        lan.millis(60_000);
        assert_eq!(lan.owned(), (0, 0), "{forming:?}");
    }
}

/// The only voter boots while a node that was about to join serves alone (seed 100279 of a pair
/// with `tieBreaker: git`).
#[test]
fn first_view_awaits_the_yield() {
    use crate::lan::{Lan, NAMES, VIPS, WEB, generation_with};

    let pool = WEB.replace("]}", "], partition: available}");
    let mut lan = Lan::serving_among(2, &generation_with(1, &NAMES[..1], &pool));
    let both = generation_with(2, &NAMES[..2], &pool);
    lan.load(&both);
    lan.run(Duration::from_millis(500));
    lan.kill(0);
    lan.run(Duration::from_secs(15));
    assert_eq!(lan.held[1].len(), VIPS);
    // The LAN fails at the first overlap.
    lan.boot(0, &both);
    lan.run(Duration::from_secs(8));
    assert_eq!(lan.answers(), VIPS);
}

/// Three nodes do not hear each other. One of them has weight 0, another is drained.
#[test]
fn witness_and_drained_node_serve_nothing() {
    let mut lan = Lan::settled(&[1, 1, 0]);
    lan.split(&[0], &[1, 2]);
    lan.split(&[1], &[2]);
    lan.millis(2_000);
    assert_eq!((lan.answers(2).len(), lan.owned()), (0, (0, 8)));
    lan.step(0, Event::Drain);
    lan.millis(1);
    assert_eq!(lan.owned(), (0, 4), "a drained node stops at once");
    lan.step(0, Event::Resume);
    lan.millis(100);
    assert_eq!(lan.owned(), (0, 8));
}

/// The interface of a node without a view goes down.
#[test]
fn lost_link_ends_serving_alone() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.kill(1);
    lan.millis(1_000);
    assert_eq!(lan.owned(), (0, 4));
    let down = LocalInterface { mac: MacAddr([2, 0, 0, 0, 0, 0]), ..LocalInterface::default() };
    lan.step(0, Event::Interfaces([(InterfaceName::new("eth0").unwrap(), down)].into()));
    lan.millis(150);
    assert_eq!(lan.owned(), (0, 0));
}

/// The lease that a node without a view gives itself ends in the kernel, so the VIPs are free for
/// others.
#[test]
fn hung_daemon_alone_falls_silent() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.kill(1);
    lan.millis(5_000);
    assert_eq!(lan.owned(), (0, 4));
    lan.hang(0);
    lan.millis(166);
    assert_eq!(lan.owned(), (0, 0));
}

/// The status gives `ServedAlone` as the reason, and the ranking says who is missing.
#[test]
fn status_names_vips_served_alone() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.kill(1);
    lan.millis(5_000);
    let report = lan.engines[0].as_ref().unwrap().report(lan.now);
    let snapshot = report.snapshot(WallTime::default(), Vec::new());
    let shown: Vec<String> = snapshot
        .vips
        .iter()
        .map(|it| {
            let actual = it.actual.as_ref().map_or("nobody", NodeName::as_str);
            let note = it.note.as_ref().map_or("", |note| note.reason.as_str());
            format!("{} {} {actual} {note}", it.vip, it.state).trim_end().to_owned()
        })
        .collect();
    insta::assert_snapshot!(shown.join("\n"), @"
    10.99.2.1 held a ServedAlone
    10.99.2.2 held a ServedAlone
    10.99.2.3 held a ServedAlone
    10.99.2.4 held a ServedAlone
    10.99.1.1 unowned nobody
    10.99.1.2 unowned nobody
    10.99.1.3 unowned nobody
    10.99.1.4 unowned nobody
    ");
    let ranking = report.ranking("10.99.2.1".parse().unwrap());
    let ranking: Vec<String> =
        ranking.iter().map(|it| format!("{} {} {}", it.node, it.eligible, it.reason)).collect();
    insta::assert_snapshot!(ranking.join("\n"), @"
    a true first by rank; spare: only while no other node can take the pool
    b false not a member of the view
    ");
}

/// Both nodes notice a partition at the same moment, and it heals before they serve alone. They
/// once took the same VIPs for as long as a datagram takes (seed 0x2dc6c3 of the fast profile,
/// after 17 h).
#[test]
#[ignore = "long: repeats its story many times"]
fn nodes_alone_together_never_overlap() {
    // In the last 10 ms, they have already told each other in vain.
    for early in (12..=44).step_by(8) {
        let split = || {
            let mut lan = Lan::settled(&[1, 1]);
            lan.split(&[0], &[1]);
            lan
        };
        let (mut apart, mut lan) = (split(), split());
        let takeover =
            (1..1_000).find(|_| (apart.millis(1), apart.owned().1 > 4).1).expect("both serve");
        lan.millis(takeover - early);
        lan.cuts.clear();
        for _ in 0..20_000 {
            lan.run(Duration::from_micros(50));
            assert!(lan.owned().1 <= 4, "{:?} at {:?}", lan.owned(), lan.now);
        }
    }
}

/// The `available` VIPs go back to it only after `failback`, as in a larger cluster.
#[test]
fn returning_node_of_two_awaits_failback() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.kill(1);
    lan.millis(60_000);
    lan.boot(1, None);
    lan.millis(8_000);
    assert!(lan.answers(1).iter().all(is_strict), "{:?}", lan.answers(1));
    lan.millis(10_000);
    assert!(!lan.answers(1).iter().all(is_strict), "{:?}", lan.answers(1));
}

/// Both nodes served alone. Neither of them returns to VIPs that it had lost, so neither waits for
/// `failback`.
#[test]
fn healed_partition_delays_no_failback() {
    let mut lan = Lan::settled(&[1, 1]);
    lan.cuts.extend([(0, 1), (1, 0)]);
    lan.millis(1_000);
    lan.cuts.clear();
    lan.millis(9_000);
    let relay =
        |lan: &Lan| lan.answers(1).into_iter().filter(|vip| !is_strict(vip)).collect::<Vec<_>>();
    let before = relay(&lan);
    for _ in 0..10_000 {
        lan.run(Duration::from_millis(1));
        assert_eq!(relay(&lan), before);
    }
}

/// A node reported its expired lease after a pause. The isolated node yielded to that lease, and no
/// node served the VIPs.
#[test]
fn paused_node_displaces_no_isolated_one() {
    let mut lan = Lan::settled(&[1, 1, 1]);
    lan.kill(1);
    lan.run(Duration::from_secs(1));
    let paused = lan.engines[0].take();
    lan.run(Duration::from_secs(1));
    assert_eq!(lan.owned(), (0, 4));
    lan.engines[0] = paused;
    lan.run(Duration::from_millis(100));
    assert_eq!(lan.owned(), (0, 4));
}
