//! A green plan stops no served VIP: each field changes in a running cluster of real engines.
//! Unless the plan names a risk, the death of a host afterwards stops only VIPs that a death could
//! stop before. A cluster that calls a pool redundant loses none of its VIPs.
//!
//! The seed draws the cluster, its fault, the new value, and often a second change. The hosts have
//! facts that no status shows: their addresses, which ports are open, and that clients are on eth0.
//! No other software takes traffic for a VIP. Switches, kernels and stalls are not simulated.
//! `RENDEZVIP_PLAN_SEED` names the first seed.

mod costs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_engine::redundancy;
use rendezvip_lease::Forming;
use rendezvip_manifest::desired::{Attach, Desired, Partition};
use rendezvip_manifest::field::{Field, Form};
use rendezvip_manifest::schema::Kind;
use rendezvip_manifest::{SourceFile, load};
use rendezvip_placement::generation::Generation;
use rendezvip_status::{Truth, WallTime, files};
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use serde_json::{Value, json};

use super::Change;
use super::agreement::commits::Random;
use crate::lan::{Lan, MORE, mac};

/// The distance between two looks at the VIPs.
const STEP: Duration = Duration::from_millis(250);
/// A VIP has stopped once it is unreachable for longer than a handover or a failover takes with the
/// test's heartbeat of 1 s.
const STOPPED: Duration = Duration::from_secs(3);
/// The time until a cluster has formed, or has got over a fault or a commit.
const SETTLED: Duration = Duration::from_secs(30);

/// The file that `include` may name.
const SHARED: &str = "# No shared pool yet.\n";

/// Values beside the example of each field, most of them mistaken.
const VALUES: &[(&str, &[&str])] = &[
    ("metadata.name", &["edge-e", "other"]),
    ("metadata.labels", &["{rack: r0}"]),
    ("spec.failover.heartbeat", &["2s"]),
    ("spec.address", &["10.99.9.10", "10.99.0.77"]),
    ("spec.weight", &["0"]),
    ("spec.addresses", &["[10.99.0.100-10.99.0.107]", "[10.99.0.100]", "[10.97.0.100]"]),
    ("spec.interfaces", &["[eth1]", "[eth9]", "[eth1, eth0]"]),
    ("spec.uplink.interface", &["eth1"]),
    ("spec.uplink.subnets", &["[10.99.0.96/27]"]),
    ("spec.nodeSelector.matchLabels", &["{rack: r0}"]),
    ("spec.failback", &["{after: 0s}"]),
    ("spec.handover.linger", &["0s"]),
    ("spec.failover.patience", &["0s"]),
    (
        "spec.health",
        &["[passing]", "[failing]", "[{tcp: 'localhost:80'}]", "[{tcp: 'localhost:8443'}]"],
    ),
];

/// The documents of a repository.
#[derive(Clone, PartialEq)]
struct Manifests(Vec<Value>);

fn document(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "rendezvip/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Leaves out `nodesFrom`, which needs Kubernetes. `roster.rs` shows that a plan which adds or
/// changes it is not green. The example of `borders` has all fields of a border.
fn all_fields() -> Vec<(Kind, &'static Field)> {
    let kinds = [Kind::Cluster, Kind::Node, Kind::VipPool];
    kinds
        .into_iter()
        .flat_map(|kind| kind.fields().into_iter().map(move |field| (kind, field)))
        .filter(|(_, field)| !field.path.starts_with("spec.nodesFrom"))
        .filter(|(_, field)| !field.path.starts_with("spec.borders."))
        .collect()
}

impl Manifests {
    fn random(random: &mut Random) -> Self {
        let nodes = 2 + random.below(3);
        let tie_breaker = if nodes == 2 && random.one_in(2) { "git" } else { "none" };
        let cluster = json!({"failover": {"heartbeat": "1s"}, "tieBreaker": tie_breaker});
        let mut documents = vec![document("Cluster", "lab", &cluster)];
        for (at, name) in MORE[..nodes].iter().enumerate() {
            let mut node =
                document("Node", name, &json!({"address": format!("10.99.0.{}", 10 + at)}));
            node["metadata"]["labels"] = json!({"rack": format!("r{}", at % 2)});
            documents.push(node);
        }
        for (name, addresses) in [("web", "10.99.0.100-10.99.0.103"), ("db", "10.99.0.110")] {
            let spec = json!({
                "addresses": [addresses],
                "health": random.pick([vec![], vec!["passing"]]),
                "ifAllFail": random.pick(["keep", "release", "takeOver"]),
                "partition": random.pick(["strict", "available"]),
                "failback": random.pick([json!("manual"), json!({"after": "1s"})]),
            });
            documents.push(document("VipPool", name, &spec));
        }
        Self(documents)
    }

    fn text(&self) -> String {
        self.0.iter().map(Value::to_string).collect::<Vec<_>>().join("\n---\n")
    }

    fn load(&self) -> Option<Desired> {
        let own = SourceFile { path: "all.yaml".to_owned(), text: self.text().into() };
        load(&[own, SourceFile { path: "../common/pools.yaml".to_owned(), text: SHARED.into() }])
            .desired
    }

    /// Valid manifests with another value of the field, in one document or in all of its kind.
    fn changed(&self, kind: Kind, field: &Field, random: &mut Random) -> Option<Self> {
        let mut values = vec![field.example];
        values.extend(
            VALUES.iter().filter(|(path, _)| *path == field.path).flat_map(|(_, values)| *values),
        );
        if let Form::Words(words) = field.form {
            values.extend(words().into_iter().map(|(word, _)| word));
        }
        let places: Vec<usize> =
            (0..self.0.len()).filter(|at| self.0[*at]["kind"] == kind.as_str()).collect();
        for _ in 0..100 {
            let mut next = self.clone();
            let value = *random.pick(&values)?;
            let chosen =
                if random.one_in(3) { places.clone() } else { vec![*random.pick(&places)?] };
            for at in chosen {
                if field.path.starts_with("spec.uplink.") {
                    set(
                        &mut next.0[at],
                        "spec.uplink",
                        "{interface: eth0, subnets: [10.99.0.96/28]}",
                    );
                }
                set(&mut next.0[at], field.path, value);
            }
            if next != *self && next.load().is_some() {
                return Some(next);
            }
        }
        None
    }

    /// Often adds a second change: of any field, a removed field, or a node more or less. No host
    /// runs an added node.
    fn with_second_change(self, random: &mut Random) -> Self {
        let mut next = self.clone();
        match random.below(10) {
            0 => drop(next.0.remove(1 + random.below(2))),
            1 => next.0.push(document("Node", "edge-f", &json!({"address": "10.99.0.15"}))),
            2 => set(&mut next.0[1 + random.below(2)], "spec.cordon", "true"),
            3..=5 => {
                let (kind, field) = random.pick(all_fields()).unwrap();
                next = self.changed(kind, field, random).unwrap_or(next);
            }
            6 => {
                let field =
                    random.pick(["health", "ifAllFail", "partition", "tieBreaker"]).unwrap();
                for document in &mut next.0 {
                    document["spec"].as_object_mut().unwrap().remove(field);
                }
            }
            _ => {}
        }
        if next.load().is_some() { next } else { self }
    }
}

fn set(mut place: &mut Value, path: &str, value: &str) {
    for key in path.split('.') {
        if !place.is_object() {
            *place = json!({});
        }
        place = &mut place[key];
    }
    *place = serde_yaml::from_str(value).unwrap();
}

/// Engines on hosts.
struct Cluster {
    lan: Lan,
    /// The first commit, which has the true names and addresses of the hosts.
    first: Arc<Generation>,
    newest: Arc<Generation>,
}

fn check(name: &str, passes: bool) -> Event {
    Event::Check { check: name.parse().unwrap(), passes }
}

impl Cluster {
    fn start(desired: Desired) -> Self {
        let hosts = desired.nodes.len();
        let first = Arc::new(Generation::new(Arc::new(desired), "first".to_owned()));
        let mut lan = Lan::new_among(hosts);
        for host in 0..hosts {
            let interfaces =
                [("eth0", "10.99.0.0/24"), ("eth1", "10.98.0.0/24")].map(|(name, subnet)| {
                    let subnets = [subnet.parse().unwrap()].into();
                    (
                        name.parse().unwrap(),
                        LocalInterface {
                            usable: true,
                            mac: mac(host),
                            subnets,
                            ..LocalInterface::default()
                        },
                    )
                });
            lan.step(host, Event::Interfaces(interfaces.into()));
            lan.step(
                host,
                Event::DefinedChecks(
                    ["passing", "failing"].map(|name| name.parse().unwrap()).into(),
                ),
            );
            lan.step(host, Event::MayForm(first.names(), Forming::All));
        }
        lan.load(&first);
        lan.run(SETTLED);
        Self { lan, newest: first.clone(), first }
    }

    fn hosts(&self) -> std::ops::Range<usize> {
        0..self.first.desired.nodes.len()
    }

    /// Lets something happen before the commit, and describes it.
    fn suffer_fault(&mut self, random: &mut Random) -> String {
        let host = random.below(self.hosts().end);
        let fault = random
            .pick(["none", "none", "dead", "drained", "failing check", "check fails everywhere"])
            .unwrap();
        match fault {
            "none" => return fault.to_owned(),
            "dead" => self.lan.kill(host),
            "drained" => self.lan.step(host, Event::Drain),
            "failing check" => self.lan.step(host, check("passing", false)),
            _ => {
                for host in self.hosts() {
                    self.lan.step(host, check("passing", false));
                }
            }
        }
        self.lan.run(SETTLED);
        format!("{fault} ({})", MORE[host])
    }

    /// The VIPs that clients reach.
    fn reachable(&self) -> BTreeSet<Vip> {
        let mut reachable = BTreeSet::new();
        for host in self.hosts() {
            let runs =
                if self.lan.runs(host) == self.first.revision { &self.first } else { &self.newest };
            for pool in runs.desired.pools.values().filter(|pool| pool.attach != Attach::None) {
                for vip in pool.addresses.iter().filter(|vip| self.lan.held[host].contains(vip)) {
                    let is_on_eth0 = match pool.uplink_of(*vip) {
                        Some(uplink) => uplink.interface.as_str() == "eth0",
                        None => {
                            pool.interfaces.is_empty()
                                || pool.interfaces.iter().any(|it| it.as_str() == "eth0")
                        }
                    };
                    if is_on_eth0 {
                        reachable.insert(*vip);
                    }
                }
            }
        }
        reachable
    }

    /// The VIPs of the pools that a running node calls redundant.
    fn promised(&self) -> BTreeSet<Vip> {
        let mut promised = BTreeSet::new();
        for host in self.hosts().filter(|host| self.lan.is_up(*host)) {
            let report = self.lan.report(host);
            let snapshot = report.snapshot(WallTime::default(), Vec::new());
            let pools = redundancy::of_pools(&report, &snapshot);
            for vip in snapshot.vips.iter() {
                if pools.get(&vip.pool).is_some_and(|pool| pool.status == Truth::True) {
                    promised.insert(vip.vip);
                }
            }
        }
        promised
    }

    /// Kills a host, and returns the VIPs that stay down.
    fn lose(mut self, host: usize) -> BTreeSet<Vip> {
        let promised = self.promised();
        let before = self.reachable();
        self.lan.kill(host);
        self.lan.run(SETTLED);
        let lost = &before - &self.reachable();
        assert!(
            lost.is_disjoint(&promised),
            "{lost:?} stop with {}, despite Redundant",
            MORE[host]
        );
        lost
    }

    /// The output of `plan`, against the status files that a node writes now.
    fn plan(&self, runs: &Manifests, next: &Manifests) -> String {
        let scribe = self.hosts().find(|host| self.lan.is_up(*host)).unwrap();
        let mut snapshot = self.lan.report(scribe).snapshot(WallTime::default(), Vec::new());
        // An engine learns its version from the daemon.
        for member in &mut snapshot.members {
            member.version = Some(env!("CARGO_PKG_VERSION").to_owned());
        }
        let change = Change::new();
        std::fs::remove_dir_all(change.dir()).unwrap();
        change.write("common/pools.yaml", SHARED);
        change.write("vips/all.yaml", &runs.text());
        for (path, text) in files::render(&snapshot, &files::Files::new()) {
            change.write(&format!("vips/status/{path}"), &text);
        }
        change.commit("rendezvip/status");
        change.write("vips/all.yaml", &next.text());
        change.run("plan", &["--running", "--fail-on", "risk"])
    }

    /// Gives the engines a commit, and the results of its checks. Returns a VIP that stops.
    fn merge(&mut self, desired: Desired) -> Option<Vip> {
        let mut outages: BTreeMap<Vip, Duration> =
            self.reachable().into_iter().map(|vip| (vip, Duration::ZERO)).collect();
        self.newest = Arc::new(Generation::new(Arc::new(desired), "next".to_owned()));
        let desired = &self.newest.desired;
        for host in self.hosts() {
            for pool in desired.pools.values() {
                for name in pool.health.iter().filter(|name| name.as_str() != "passing") {
                    let address = pool.checks.get(name).and_then(|check| check.address());
                    self.lan.step(
                        host,
                        check(name.as_str(), address.is_some_and(|address| address.port() == 80)),
                    );
                }
            }
            let name: NodeName = MORE[host].parse().unwrap();
            if desired
                .nodes
                .get(&name)
                .is_some_and(|node| node.address != self.first.desired.nodes[&name].address)
            {
                self.lan.isolate(host);
                // Both sides of a partition serve an `available` pool.
                let mut pools = self.first.desired.pools.values().chain(desired.pools.values());
                self.lan.may_overlap = pools.any(|pool| pool.partition == Partition::Available);
            }
        }
        self.lan.load(&self.newest);
        for _ in 0..SETTLED.as_millis() / STEP.as_millis() {
            self.lan.run(STEP);
            let reachable = self.reachable();
            for (vip, outage) in &mut outages {
                *outage = if reachable.contains(vip) { Duration::ZERO } else { *outage + STEP };
                if *outage > STOPPED {
                    return Some(*vip);
                }
            }
        }
        None
    }
}

/// Kills the owner of the pool `db` in a cluster that has run a commit. Returns a VIP that stops,
/// although no death would have stopped it before. `fault_seed` repeats the earlier fault.
fn newly_exposed(cluster: Cluster, runs: &Manifests, fault_seed: u64) -> Option<Vip> {
    let database: Vip = "10.99.0.110".parse().unwrap();
    let hosts = cluster.hosts();
    let owner = hosts.clone().find(|host| cluster.lan.held[*host].contains(&database))?;
    let mut lost = cluster.lose(owner);
    for host in hosts {
        if lost.is_empty() {
            break;
        }
        let mut unchanged = Cluster::start(runs.load().unwrap());
        unchanged.suffer_fault(&mut Random(fault_seed));
        let served = unchanged.reachable();
        let survivors = &served - &unchanged.lose(host);
        lost = &lost & &survivors;
    }
    lost.first().copied()
}

fn first_seed() -> u64 {
    std::env::var("RENDEZVIP_PLAN_SEED").map_or(1, |text| text.parse().expect("a number"))
}

/// Changes each field once for each of this number of seeds.
fn change_each_field(seeds: u64) {
    let first = first_seed();
    let mut failures = Vec::new();
    let mut green = 0;
    let mut red = 0;
    let mut harmful = 0;
    for seed in first..first + seeds {
        let mut random = Random(seed);
        for (kind, field) in all_fields() {
            // Some manifests allow no change of a field: `singleInstance` needs a strict pool.
            let change = (0..20).find_map(|_| {
                let runs = Manifests::random(&mut random);
                let next = runs.changed(kind, field, &mut random)?;
                Some((runs, next))
            });
            let (runs, next) =
                change.unwrap_or_else(|| panic!("VALUES needs a valid value for {}", field.path));
            let next = next.with_second_change(&mut random);
            let mut cluster = Cluster::start(runs.load().unwrap());
            assert_eq!(cluster.reachable().len(), 5, "seed {seed}:\n{}", runs.text());
            let fault_seed = random.0;
            let fault = cluster.suffer_fault(&mut random);
            let plan = cluster.plan(&runs, &next);
            let refusal = plan.lines().find_map(|line| line.strip_prefix("error: --fail-on: "));
            println!("seed {seed}, {}, fault {fault}: {}", field.path, refusal.unwrap_or("green"));
            let stopped = cluster.merge(next.load().unwrap());
            if !plan.starts_with("exit: 0") {
                assert!(refusal.is_some(), "{plan}");
                red += 1;
                harmful += usize::from(stopped.is_some());
            } else if let Some(vip) = stopped {
                failures.push(format!(
                    "seed {seed}, {}: {vip} stops; fault: {fault}\n{}\n{plan}",
                    field.path,
                    runs.text()
                ));
            } else if let Some(vip) = newly_exposed(cluster, &runs, fault_seed)
                && !plan.contains("\nnote: ")
            {
                failures.push(format!(
                    "seed {seed}, {}: a death now stops {vip}; fault: {fault}\n{}\n{plan}",
                    field.path,
                    runs.text()
                ));
            } else {
                green += 1;
            }
        }
    }
    println!("{green} green plans; {red} red ones, of which {harmful} stop a VIP");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(green * 2 >= red && harmful > 0, "the test shows too little");
}

#[test]
fn green_plan_stops_no_vip() {
    change_each_field(1);
}

#[test]
#[ignore = "long: changes each field with 10 seeds"]
fn green_plan_holds_for_more_seeds() {
    change_each_field(10);
}
