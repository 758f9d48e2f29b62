//! After a plan without a risk, no fault costs a database more than it did before the commit.
//!
//! The database may run only once. Its unit follows the target of the pool `db`, and a hook promotes
//! it on each host that gets a VIP of that pool. Commits change, remove and rename everything in
//! turn. Real engines then suffer the same faults with and without the commit.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_manifest::schema::Kind;
use rendezvip_types::name::PoolName;
use rendezvip_types::vip::Vip;
use serde_json::json;

use super::{
    Cluster, Manifests, Random, SETTLED, STEP, STOPPED, all_fields, check, first_seed, set,
};

/// Longer than the failover time, and shorter than the patience.
const PAUSE: Duration = Duration::from_secs(4);

/// An event on the database's host.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Pause,
    ServiceFails,
    ServiceFailsEverywhere,
    Drain,
    Death,
}

/// The cluster recovers from each of these faults but the last.
const FAULTS: [Fault; 5] =
    [Fault::Pause, Fault::ServiceFails, Fault::ServiceFailsEverywhere, Fault::Drain, Fault::Death];

/// The harm of a fault and of the recovery from it.
#[derive(Debug, Default)]
struct Cost {
    /// The time for which no host had both the VIP and the service.
    outage: Duration,
    /// The time for which a broken or former instance got traffic.
    misdirected: Duration,
    /// The largest number of hosts that ran the service at once.
    instances: usize,
    /// The number of `acquired` hooks.
    promotions: usize,
}

impl Cost {
    fn exceeds(&self, earlier: &Self) -> bool {
        // A commit that makes a failover possible needs one more promotion.
        let needed = usize::from(self.outage + STOPPED < earlier.outage);
        self.outage > earlier.outage + STOPPED
            || self.misdirected > earlier.misdirected + STOPPED
            || self.instances > earlier.instances.max(1)
            || self.promotions > earlier.promotions + needed
    }
}

fn database() -> Vip {
    "10.99.0.110".parse().unwrap()
}

/// The hosts on which the target of the pool `db` is active.
fn instances(cluster: &Cluster) -> BTreeSet<usize> {
    let mut hosts = BTreeSet::new();
    let name: PoolName = "db".parse().unwrap();
    let Some(pool) = cluster.newest.desired.pools.get(&name) else { return hosts };
    for host in cluster.hosts().filter(|host| cluster.lan.is_up(*host)) {
        if pool.addresses.iter().any(|vip| cluster.lan.runs_service(host, *vip)) {
            hosts.insert(host);
        }
    }
    hosts
}

/// Lets the cluster settle while the service is broken on these hosts, and adds up the harm.
fn watch(cluster: &mut Cluster, broken: &[usize], cost: &mut Cost) {
    let mut earlier = instances(cluster);
    for _ in 0..SETTLED.as_millis() / STEP.as_millis() {
        cluster.lan.run(STEP);
        let running = instances(cluster);
        let lan = &cluster.lan;
        if !running.iter().any(|host| lan.held[*host].contains(&database())) {
            cost.outage += STEP;
        }
        if broken.iter().any(|host| lan.held[*host].contains(&database()))
            || lan.lingering.iter().any(|(_, vip)| *vip == database())
        {
            cost.misdirected += STEP;
        }
        cost.instances = cost.instances.max(running.len());
        cost.promotions += running.difference(&earlier).count();
        earlier = running;
    }
}

fn suffer(cluster: &mut Cluster, fault: Fault) -> Cost {
    let owner = cluster.hosts().find(|host| cluster.lan.held[*host].contains(&database()));
    // Without an owner, the whole time counts as an outage.
    let owner = owner.unwrap_or_default();
    let mut broken = Vec::new();
    match fault {
        Fault::Pause => cluster.lan.pause(owner, PAUSE),
        Fault::ServiceFails => broken.push(owner),
        Fault::ServiceFailsEverywhere => {
            // The standbys fail first. Otherwise a race decides whether one of them takes over.
            for standby in cluster.hosts().filter(|host| *host != owner) {
                cluster.lan.step(standby, check("passing", false));
            }
            cluster.lan.run(STOPPED);
            broken.extend(cluster.hosts());
        }
        Fault::Drain => cluster.lan.step(owner, Event::Drain),
        Fault::Death => cluster.lan.kill(owner),
    }
    let mut cost = Cost::default();
    for host in &broken {
        cluster.lan.step(*host, check("passing", false));
    }
    watch(cluster, &broken, &mut cost);
    for host in &broken {
        cluster.lan.step(*host, check("passing", true));
    }
    if matches!(fault, Fault::Drain) {
        // `resume` is an order to fail back, so its move is no cost of the drain.
        cluster.lan.step(owner, Event::Resume);
        cluster.lan.run(SETTLED);
    }
    watch(cluster, &[], &mut cost);
    cost
}

/// Random manifests whose pool `db` protects a single instance, in one of the two ways to write that.
fn protected(random: &mut Random) -> Manifests {
    let mut manifests = Manifests::random(random);
    set(&mut manifests.0[0], "spec.failover.patience", "10s");
    let pool = manifests.0.last_mut().unwrap();
    pool["spec"] =
        json!({"addresses": ["10.99.0.110-10.99.0.112"], "together": true, "health": ["passing"]});
    if random.one_in(2) {
        set(pool, "spec.singleInstance", "true");
    } else {
        set(pool, "spec.handover.linger", "0s");
        set(pool, "spec.failback", "manual");
        set(pool, "spec.ifAllFail", "release");
    }
    // Each change of a pool's field should reach the database.
    manifests.0.retain(|it| it["kind"] != Kind::VipPool.as_str() || it["metadata"]["name"] == "db");
    manifests
}

/// Valid commits that change a field or a name, or that remove a field or a document.
fn commits(runs: &Manifests, random: &mut Random) -> Vec<Manifests> {
    let mut commits = Vec::new();
    for (kind, field) in all_fields() {
        commits.extend(runs.changed(kind, field, random));
    }
    for (at, document) in runs.0.iter().enumerate() {
        for key in document["spec"].as_object().unwrap().keys() {
            let mut next = runs.clone();
            next.0[at]["spec"].as_object_mut().unwrap().remove(key);
            commits.push(next);
        }
        let mut next = runs.clone();
        next.0.remove(at);
        commits.push(next);
    }
    commits.retain(|next| next.load().is_some());
    commits
}

fn compare_costs(seed: u64) {
    let mut random = Random(seed);
    let runs = protected(&mut random);
    let mut unchanged = Cluster::start(runs.load().unwrap());
    let earlier = FAULTS.map(|fault| suffer(&mut unchanged, fault));
    let mut failures = Vec::new();
    let mut compared = 0;
    for next in commits(&runs, &mut random) {
        let mut cluster = Cluster::start(runs.load().unwrap());
        let plan = cluster.plan(&runs, &next);
        if !plan.starts_with("exit: 0") || names_next_fault(&plan) {
            continue;
        }
        compared += 1;
        assert_eq!(cluster.merge(next.load().unwrap()), None, "seed {seed}: {plan}");
        for (fault, earlier) in FAULTS.into_iter().zip(&earlier) {
            let cost = suffer(&mut cluster, fault);
            if cost.exceeds(earlier) {
                failures.push(format!("{fault:?} costs {cost:?} instead of {earlier:?}\n{plan}"));
                break;
            }
        }
    }
    assert!(failures.is_empty(), "seed {seed}:\n{}\n{}", runs.text(), failures.join("\n"));
    assert!(compared >= 10, "seed {seed}: only {compared} plans have no risk");
}

/// Whether a green plan names a lost protection or a missing successor.
fn names_next_fault(plan: &str) -> bool {
    plan.contains("At stake") || plan.contains("no other node can take over")
}

#[test]
#[ignore = "long: simulates each fault after each commit"]
fn green_plan_raises_no_cost() {
    for offset in 0..6 {
        compare_costs(first_seed() + offset);
    }
}
