//! Judges a cluster at rest: its status branch, its alerts, the commands and the plans.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::thread;
use std::time::Duration;

use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::now;
use rendezvip_lab::repository::STATUS;
use rendezvip_manifest::desired::Desired;
use serde_json::Value;

use crate::alerts::{self, LONG};
use crate::cluster::Cluster;
use crate::machine;
use crate::metrics::{Phase, Scrape};
use crate::set_ups::SetUp;

const REST: Duration = Duration::from_secs(60);

/// The time in which the branch catches up with the start. Late records of the history wait 30 s
/// for the scribe's next check, and then up to 15 s for their commit.
const CATCH_UP: Duration = Duration::from_secs(45);

const SCRAPE_INTERVAL: Duration = Duration::from_secs(2);

/// The pipeline's command for a pull request (pipelines/job.py), up to the revision.
const PLAN: &str = "rendezvip plan $DIR --merge-into origin/main --fetch --format markdown \
                    --fail-on risk --revision";

pub(crate) fn judge(set_up: &SetUp) -> Vec<String> {
    let cluster = &mut Cluster::start(set_up, Path::new(BINARY));
    if !set_up.change.is_empty() {
        cluster.change(set_up.change);
    }
    let wait = "rendezvip wait --repo $DIR --served";
    cluster.until(|cluster| cluster.workstation.attempt(wait));
    // A node that started late gets its VIPs after the failback delay.
    let diff = "rendezvip diff --repo $DIR --fetch --strict";
    cluster.until(|cluster| cluster.workstation.attempt(diff));

    let (scrapes, mut alarms) = rest(cluster);
    alarms.extend(commands(cluster));
    alarms.extend(plans(cluster));
    let firing =
        alerts::firing(&cluster.workstation, &[Phase { scrapes: &scrapes, minutes: LONG }]);
    alarms.extend(alerts::undocumented("at rest", &firing, &[]));
    if alarms.is_empty() {
        outage_is_noticed(cluster);
    }
    alarms
}

/// Watches the cluster for a minute. Returns its scrapes, and a false alarm for each commit.
fn rest(cluster: &mut Cluster) -> (Vec<Scrape>, Vec<String>) {
    let began = now();
    let mut log = cluster.workstation.repository.log(STATUS);
    let mut scrapes = vec![cluster.scrape()];
    while now().since(scrapes[0].at) < REST {
        thread::sleep(SCRAPE_INTERVAL);
        if now().since(began) < CATCH_UP {
            let newer = cluster.workstation.repository.log(STATUS);
            if newer != log {
                log = newer;
                scrapes.clear();
            }
        }
        scrapes.push(cluster.scrape());
    }
    let newer = cluster.workstation.repository.log(STATUS);
    let subjects = newer[..newer.len() - log.len()].iter();
    (scrapes, subjects.map(|subject| format!("a commit at rest: {subject}")).collect())
}

/// Runs the commands that give a verdict, on each node and in the clone.
fn commands(cluster: &mut Cluster) -> Vec<String> {
    let mut results = Vec::new();
    let head = cluster.workstation.run("git rev-parse HEAD");
    let wait = format!("wait --served --revision {}", head.trim());
    for node in cluster.nodes.clone() {
        let status = cluster.ask(&node, "status --format json");
        results.push(status.and_then(|json| check_status(&node, &json)));
        results.push(check_doctor(cluster, &node));
        for command in [&wait, "diff --strict"] {
            results.push(cluster.ask(&node, command).map(drop));
        }
    }
    let in_clone = |words| cluster.workstation.attempt(&format!("rendezvip {words} --repo $DIR"));
    let status = in_clone("status --fetch --format json");
    results.push(status.and_then(|json| check_status("the branch", &json)));
    for command in [&wait, "diff --strict"] {
        results.push(in_clone(command).map(drop));
    }
    results.into_iter().filter_map(Result::err).collect()
}

/// The grade is that of the gravest finding, and the next step is the first remedy.
fn check_status(place: &str, json: &str) -> Result<(), String> {
    let assessment = &serde_json::from_str::<Value>(json).unwrap()["assessment"];
    if assessment["grade"] == "ok" && assessment["next"].is_null() {
        return Ok(());
    }
    Err(format!("the status of {place} names a problem: {assessment}"))
}

/// A note counts too if it has a remedy, unless the machine that runs the test has its cause.
fn check_doctor(cluster: &mut Cluster, node: &str) -> Result<(), String> {
    let output = cluster.output(node, "doctor --for 1s --format json");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut problems = report["findings"].as_array().unwrap().clone();
    // A replica cannot tell a broken check from one that waits for its promotion, so it shows both.
    let is_replica = cluster.hosts.failing_checks(node) > 0;
    problems.retain(|finding| {
        let is_of_replica = is_replica && finding["check"] == "checks";
        let is_of_machine = machine::explains(finding["message"].as_str().unwrap());
        let asks_for_action = finding["state"] == "note" && !finding["help"].is_null();
        finding["state"] == "mend" || (asks_for_action && !is_of_machine && !is_of_replica)
    });
    if problems.is_empty() && output.status.success() {
        return Ok(());
    }
    Err(format!("`doctor` on {node} names a problem: {}", Value::from(problems)))
}

/// Plans the pull request from the status branch, and a harmless one.
fn plans(cluster: &Cluster) -> Vec<String> {
    let edit = harmless_edit(&cluster.desired);
    cluster.workstation.run(&format!(
        "git switch -qc harmless; {edit}; git commit -qam 'Change a pool'; git switch -q main"
    ));
    let plan = |revision| cluster.workstation.attempt(&format!("{PLAN} {revision}")).err();
    ["origin/rendezvip/status", "harmless"].into_iter().filter_map(plan).collect()
}

/// The command that adds a VIP. A single-instance pool takes none, so it gets a description.
fn harmless_edit(desired: &Desired) -> String {
    let Some((name, pool)) = desired.pools.iter().rfind(|(_, pool)| !pool.single_instance) else {
        return r"sed -i 's/^spec:$/&\n  description: The database/' $DIR/pools/*.yaml".to_owned();
    };
    let IpAddr::V4(first) = pool.addresses[0].address() else { panic!("{name} has no IPv4 VIP") };
    let [a, b, c, _] = first.octets();
    format!("(cd $DIR; rendezvip vip add {} --pool {name})", Ipv4Addr::new(a, b, c, 222))
}

/// Pulls all cables. The judge's silence counts only if the same means notice a real outage.
fn outage_is_noticed(cluster: &mut Cluster) {
    for node in &cluster.nodes {
        cluster.hosts.set_cables(node, false).unwrap();
    }
    let head = cluster.workstation.run("git rev-parse HEAD");
    let wait = format!("wait --served --timeout 1s --revision {}", head.trim());
    let has_failed = |result: Result<String, String>| match result {
        Ok(output) => Err(format!("`wait` passes during an outage: {output}")),
        Err(_) => Ok(()),
    };
    for node in cluster.nodes.clone() {
        cluster.until(|cluster| has_failed(cluster.ask(&node, &wait)));
    }
    let in_clone = format!("rendezvip {wait} --repo $DIR");
    cluster.until(|cluster| has_failed(cluster.workstation.attempt(&in_clone)));

    let outage = Phase { scrapes: &[cluster.scrape()], minutes: 10 };
    for firing in alerts::firing(&cluster.workstation, &[outage]) {
        let is_critical = firing.keys().any(|alert| alert.ends_with("(critical)"));
        assert!(is_critical, "an outage raises only {firing:?}");
    }
}
