//! Plans predict the real owners: random commits to random clusters of real engines.
//!
//! The binary plans each commit against the status files of the engines. Then the engines get the
//! commit, and both must agree on refusal, waiting and each owner. `RENDEZVIP_PLAN_COMMITS=1000`
//! tries more commits, `RENDEZVIP_PLAN_SEED` names the first cluster.

pub(super) mod commits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_agent::host::addresses::subnet;
use rendezvip_engine::event::{Event, Limits, LocalInterface};
use rendezvip_engine::readiness::{Readiness, Surroundings};
use rendezvip_lease::Forming;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::{SourceFile, load};
use rendezvip_placement::generation::Generation;
use rendezvip_source::rollout::Order;
use rendezvip_source::{Config, Lineage, Seen, Source, UNASKED};
use rendezvip_status::history::{self, Journal, Kind, LogId, Record};
use rendezvip_status::{WallTime, files};
use rendezvip_types::note::Reason;
use rendezvip_types::revision::{CommitHash, Revision};
use rendezvip_types::time::Instant;
use serde_json::Value;

use super::Change;
use crate::lan::{Lan, MORE, mac};
use crate::rendezvip;
use commits::{CHECKS, Host, Manifests, Random};

/// Number of commits to one cluster.
const COMMITS: usize = 10;

/// Number of machines.
const HOSTS: usize = 5;

/// Engines, and the repository that they follow.
struct World {
    random: Random,
    lan: Lan,
    source: Source,
    hosts: Vec<Host>,
    up: BTreeSet<usize>,
    drained: BTreeSet<usize>,
    runs: (Manifests, Arc<Generation>),
    commits: u8,
    /// The steps so far, for a failed assertion.
    story: String,
    /// How often each outcome was compared.
    outcomes: BTreeMap<&'static str, usize>,
}

fn parsed(manifests: &Manifests) -> Option<Arc<Desired>> {
    load(&[SourceFile { path: "all.yaml".to_owned(), text: manifests.text().into_bytes() }])
        .desired
        .map(Arc::new)
}

fn revision(number: u8) -> Revision {
    Revision::git("main", CommitHash([number; 20]))
}

fn seen(number: u8, desired: &Arc<Desired>) -> Seen {
    Seen::Revision {
        revision: revision(number),
        lineage: Lineage::NONE,
        parsed: Ok(desired.clone()),
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let valid = |manifests: Manifests| Some((parsed(&manifests)?, manifests));
        let (desired, manifests) =
            std::iter::repeat_with(|| Manifests::random(&mut random)).find_map(valid).unwrap();
        let generation = Arc::new(Generation::new(desired.clone(), revision(0).to_string()));
        let mut world = Self {
            hosts: (0..HOSTS).map(|_| Host::random(&mut random)).collect(),
            random,
            lan: Lan::new_among(HOSTS),
            source: Source::new(
                Config::directory(),
                seed,
                Some((revision(0), &desired)),
                Instant::ZERO,
            ),
            up: BTreeSet::new(),
            drained: BTreeSet::new(),
            runs: (manifests.clone(), generation.clone()),
            commits: 0,
            story: String::new(),
            outcomes: BTreeMap::new(),
        };
        (0..HOSTS).for_each(|node| world.lan.kill(node));
        for node in manifests.nodes.keys() {
            world.boot(*node, &generation);
            world.lan.step(*node, Event::MayForm(generation.names(), Forming::All));
        }
        world.settle();
        world
    }

    /// Starts a node, and tells its engine what the daemon would.
    fn boot(&mut self, node: usize, generation: &Arc<Generation>) {
        let host = &self.hosts[node];
        self.story += &format!("{} boots: {host:?}\n", MORE[node]);
        let subnets: BTreeSet<_> =
            host.subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
        let reserved = subnets.iter().flat_map(subnet::reserved).collect();
        let limits =
            Limits { prefixes: host.allow.map(|prefix| vec![prefix.parse().unwrap()]), reserved };
        let eth0 =
            LocalInterface { usable: true, mac: mac(node), subnets, ..LocalInterface::default() };
        let passes = |check| host.defined.contains(check) && !host.failing.contains(check);
        let checks = CHECKS
            .map(|check| Event::Check { check: check.parse().unwrap(), passes: passes(check) });
        let defined =
            Event::DefinedChecks(host.defined.iter().map(|check| check.parse().unwrap()).collect());
        let interfaces = Event::Interfaces([("eth0".parse().unwrap(), eth0)].into());
        self.lan.boot(node, generation);
        [interfaces, Event::Limits(limits), defined]
            .into_iter()
            .chain(checks)
            .for_each(|it| self.lan.step(node, it));
        self.up.insert(node);
    }

    fn kill(&mut self, node: usize) {
        self.story += &format!("{} is switched off\n", MORE[node]);
        self.lan.kill(node);
        self.up.remove(&node);
        self.drained.remove(&node);
    }

    fn set_check(&mut self, node: usize, check: &'static str, passes: bool) {
        let host = &mut self.hosts[node];
        let has_changed =
            if passes { host.failing.remove(check) } else { host.failing.insert(check) };
        if has_changed && host.defined.contains(check) {
            self.story += &format!("{check} on {} passes: {passes}\n", MORE[node]);
            self.lan.step(node, Event::Check { check: check.parse().unwrap(), passes });
        }
    }

    /// Lets nodes join and each timed failback happen. `resume` ends their damping.
    fn settle(&mut self) {
        self.lan.run(Duration::from_secs(50));
        self.up.difference(&self.drained).for_each(|node| self.lan.step(*node, Event::Resume));
        self.lan.run(Duration::from_secs(20));
    }

    /// Something happens between two commits. A quorum stays or returns.
    fn fault(&mut self) {
        let (manifests, generation) = self.runs.clone();
        let node = self.random.pick(manifests.nodes.keys().copied()).unwrap();
        let check = CHECKS[self.random.below(2)];
        match self.random.below(10) {
            _ if !self.up.contains(&node) => self.boot(node, &generation),
            _ if self.drained.remove(&node) => {
                self.story += &format!("{} is resumed\n", MORE[node])
            }
            0..=1 if (self.up.len() - 1) * 2 > manifests.nodes.len() => self.kill(node),
            2 => {
                self.story += &format!("{} is drained\n", MORE[node]);
                self.drained.insert(node);
                self.lan.step(node, Event::Drain);
            }
            3..=4 => self.set_check(node, check, self.hosts[node].failing.contains(check)),
            5 => {
                let passes = self.random.one_in(2);
                (0..HOSTS).for_each(|node| self.set_check(node, check, passes));
            }
            // It returns as a spare for pools with `failback: manual` or `suspend`.
            6..=8 => {
                self.kill(node);
                self.lan.run(Duration::from_secs(10));
                self.boot(node, &generation);
            }
            _ => {}
        }
        // Nodes publish only the results of checks that a pool names. A plan calls the others
        // unknown.
        for check in CHECKS
            .into_iter()
            .filter(|check| manifests.pools.values().all(|it| !it.health.contains(check)))
        {
            (0..HOSTS).for_each(|node| self.set_check(node, check, true));
        }
        self.settle();
    }

    /// The plan of a commit against the status that a node writes now. `None` if the plan refuses
    /// the commit.
    fn plan(&mut self, next: &Manifests, is_held: bool) -> Option<Value> {
        let (scribe, now) = (*self.up.first().unwrap(), WallTime::default());
        let snapshot = self.lan.report(scribe).snapshot(now, self.source.conditions(now));
        let mut status = files::render(&snapshot, &files::Files::new());
        let mut journal = Journal::restore(LogId { node: snapshot.node.clone(), epoch: 1 }, &[]);
        journal.append(Record::new(
            now,
            if is_held { Kind::Held } else { Kind::Passed },
            Some(&snapshot.node),
        ));
        status.extend(history::files::render(&journal));
        let change = Change::new();
        std::fs::remove_dir_all(change.dir()).unwrap();
        change.write("vips/all.yaml", &self.runs.0.text());
        status.iter().for_each(|(path, text)| change.write(&format!("vips/status/{path}"), text));
        change.commit("rendezvip/status");
        change.write("vips/all.yaml", &next.text());
        let output = rendezvip()
            .arg("plan")
            .arg(change.dir())
            .args(["--running", "--format", "json"])
            .output()
            .unwrap();
        let (plan, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        self.story += &format!(
            "runs:\n{}owners: {:?}\nnext:\n{}plan: {plan}{errors}",
            self.runs.0.text(),
            self.owners(),
            next.text()
        );
        output.status.success().then(|| serde_json::from_str(&plan).unwrap())
    }

    /// The hosts that answer for VIPs.
    fn owners(&self) -> BTreeMap<String, String> {
        let held = self.lan.held.iter().zip(MORE);
        held.flat_map(|(vips, node)| vips.iter().map(move |vip| (vip.to_string(), node.to_owned())))
            .collect()
    }

    fn count(&mut self, outcome: &'static str, happened: bool) {
        *self.outcomes.entry(outcome).or_default() += usize::from(happened);
    }

    /// Whether `Ready` says that no node defines a check.
    fn lacks_a_check(&self) -> bool {
        let report = self.lan.report(*self.up.first().unwrap());
        let readiness = Readiness::of(&report, Surroundings::default(), WallTime::default());
        readiness.findings.iter().any(|finding| finding.reason == Reason::UndefinedCheck)
    }

    /// Plans a random commit and merges it. Returns false if the cluster cannot take another one.
    fn commit(&mut self) -> Result<bool, String> {
        let (next, desired) = loop {
            let mut next = self.runs.0.clone();
            next.hold = false;
            (0..=self.random.below(3)).for_each(|_| next.edit(&mut self.random));
            if let Some(desired) =
                parsed(&next).filter(|desired| desired.digest != self.runs.1.digest())
            {
                break (next, desired);
            }
        };
        let is_held = self.random.one_in(20);
        let plan = self.plan(&next, is_held);
        self.commits += 1;
        self.count("commits", true);
        self.source.order(is_held.then(|| Order::Hold(String::new())));
        let load = self.source.observe(Instant::ZERO, UNASKED, seen(self.commits, &desired));
        let is_refused = load.is_none() && !self.source.waits();
        self.count("refused", is_refused);
        agree("the commit is refused", plan.is_none(), is_refused)?;
        let Some(plan) = plan else { return Ok(true) };
        let says = |key: &str, text: &str| plan[key].to_string().contains(text);
        self.count("held", self.source.waits());
        agree("the commit is held", says("waitsUntil", "hold"), self.source.waits())?;
        self.source.order(Some(Order::Pass(revision(self.commits))));

        let (before, lacked_a_check) = (self.owners(), self.lacks_a_check());
        let generation = Arc::new(Generation::new(desired, revision(self.commits).to_string()));
        self.lan.load(&generation);
        let added: Vec<usize> =
            next.nodes.keys().copied().filter(|it| !self.runs.0.nodes.contains_key(it)).collect();
        for node in added {
            self.hosts[node] = Host::ideal();
            self.lan.wipe(node);
            self.boot(node, &generation);
        }
        self.settle();
        if says("risks", "are no quorum") {
            return Ok(false);
        }
        let mut staying = self.up.iter().filter(|node| next.nodes.contains_key(node));
        let waits = staying.any(|node| self.lan.runs(*node) != generation.revision);
        self.count("without successor", waits);
        agree("the commit waits for a successor", says("waitsUntil", "a node can serve"), waits)?;
        if waits {
            return Ok(false);
        }
        let vips = plan["vips"].as_array().unwrap();
        let owner = |row: &Value| {
            Some((row["vip"].as_str()?.to_owned(), row["owner"].as_str()?.to_owned()))
        };
        agree("the owners are", vips.iter().filter_map(owner).collect(), self.owners())?;
        self.count(
            "with moves",
            self.owners().iter().any(|(vip, owner)| before.get(vip).is_some_and(|it| it != owner)),
        );
        self.count("with unserved VIPs", self.owners().len() < vips.len());

        self.source.activated(generation.digest());
        let removed: Vec<usize> =
            self.up.iter().copied().filter(|node| !next.nodes.contains_key(node)).collect();
        removed.into_iter().for_each(|node| self.kill(node));
        self.runs = (next, generation);
        if !lacked_a_check {
            self.count("with an undefined check", self.lacks_a_check());
            agree(
                "no node defines a check",
                says("risks", "no node defines"),
                self.lacks_a_check(),
            )?;
        }
        Ok(true)
    }
}

fn agree<T: PartialEq + std::fmt::Debug>(what: &str, plan: T, nodes: T) -> Result<(), String> {
    if plan == nodes {
        Ok(())
    } else {
        Err(format!("{what}:\n by the plan {plan:?}\n on the nodes {nodes:?}"))
    }
}

/// Plans and merges the commits of one cluster. Returns how often each outcome was compared, or the
/// story of a difference.
fn compare(seed: usize) -> Result<BTreeMap<&'static str, usize>, String> {
    let mut world = World::new(seed as u64);
    for _ in 0..COMMITS {
        world.fault();
        let earlier = world.story.len();
        match world.commit() {
            Ok(true) => world.story.replace_range(earlier.., "a commit is merged\n"),
            Ok(false) => break,
            Err(difference) => return Err(format!("seed {seed}:\n{}{difference}", world.story)),
        }
    }
    Ok(world.outcomes)
}

/// Each of these clusters gets a node while a pool has `failback: manual`. The node joins after the
/// commit is active.
#[test]
fn added_node_joins_after_commit() {
    for seed in [95, 99] {
        compare(seed).unwrap_or_else(|story| panic!("{story}"));
    }
}

#[test]
fn plan_and_nodes_agree() {
    let setting =
        |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let (wanted, first) =
        (setting("RENDEZVIP_PLAN_COMMITS", 20), setting("RENDEZVIP_PLAN_SEED", 3));
    let mut outcomes = BTreeMap::from([("commits", 0)]);
    for seed in first.. {
        let compared = compare(seed).unwrap_or_else(|story| panic!("{story}"));
        compared
            .into_iter()
            .for_each(|(outcome, count)| *outcomes.entry(outcome).or_default() += count);
        if outcomes["commits"] >= wanted {
            break;
        }
    }
    println!("{outcomes:?}");
    assert!(outcomes["with moves"] > 0, "{outcomes:?}");
}
