//! Compares the alerts of a rolling upgrade, a stop and a drain with "Alerts during maintenance" in
//! docs/metrics.md.

use std::path::{Path, PathBuf};
use std::slice;

use rendezvip_lab::namespace::BINARY;
use rendezvip_manifest::desired::Partition;

use crate::alerts::{self, LONG};
use crate::cluster::Cluster;
use crate::metrics::{Phase, Scrape};
use crate::set_ups::SetUp;

// The documented alerts, each with the minutes that pass before it.
const STOPPED: (&str, u32) = ("RendezvipNodeStopped (warning)", 30);
const STOPPED_IN_A_PAIR: (&str, u32) = ("RendezvipTwoOwnersPossible (warning)", 5);
const DRAINED: (&str, u32) = ("RendezvipNodeDrained (warning)", 12 * 60);

/// The minutes for which each host is away in the upgrade, as for a reboot.
const AWAY: u32 = 4;

/// The binary of the last release.
pub(crate) fn last_release() -> PathBuf {
    let script = include_str!("../../support/released");
    let (commits, _) = script.split_once("; do\n").expect("the loop over the releases");
    let commit = commits.rsplit(' ').next().unwrap();
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("released").join(commit).join("rendezvip")
}

pub(crate) fn judge(set_up: &SetUp) -> Vec<String> {
    // 0.7.0 does not know `coldStandby`.
    let first = if set_up.name == "cold-standby" { PathBuf::from(BINARY) } else { last_release() };
    let cluster = &mut Cluster::start(set_up, &first);
    let mut alarms = Vec::new();
    let mut states = vec![(cluster.until_steady(), 2)];
    let mut spare = None;
    for node in cluster.nodes.clone() {
        // The stop of a sole owner is a real outage, so its alerts are not false.
        if Some(node.as_str()) != set_up.sole_owner {
            cluster.ask(&node, "may-stop --wait").unwrap_or_else(|refusal| panic!("{refusal}"));
            let stopped = stop(cluster, &node);
            states.push((stopped.clone(), AWAY));
            spare.get_or_insert((node.clone(), stopped));
        }
        let machine = cluster.hosts.machine(&node).unwrap();
        machine.stop_daemon().unwrap();
        machine.start_daemon().unwrap();
        cluster.settle();
        states.push((cluster.until_steady(), 2));
    }
    states.last_mut().unwrap().1 = 40;
    let phases: Vec<Phase<'_>> = states
        .iter()
        .map(|(scrape, minutes)| Phase { scrapes: slice::from_ref(scrape), minutes: *minutes })
        .collect();
    let firing = alerts::firing(&cluster.workstation, &phases);
    alarms.extend(alerts::undocumented("in a rolling upgrade", &firing, &[]));

    if let Some((node, stopped)) = spare {
        let is_available_pair = cluster.nodes.len() == 2
            && cluster.desired.pools.values().all(|pool| pool.partition == Partition::Available);
        let documented = if is_available_pair { STOPPED_IN_A_PAIR } else { STOPPED };
        alarms.extend(lasting(cluster, &format!("with {node} stopped"), stopped, 60, documented));

        cluster.ask(&node, "drain --wait").unwrap_or_else(|failure| panic!("{failure}"));
        cluster.settle();
        let drained = cluster.until_steady();
        alarms.extend(lasting(cluster, &format!("with {node} drained"), drained, LONG, DRAINED));
    }
    alarms
}

/// Stops a daemon, and returns the metrics once its peers have taken over.
fn stop(cluster: &mut Cluster, node: &str) -> Scrape {
    cluster.hosts.machine(node).unwrap().stop_daemon().unwrap();
    cluster.until_all_report(r#"rendezvip_members{state="left"}"#, 1);
    // The other node of a pair has no quorum.
    let has_quorum = cluster.nodes.len() > 2;
    cluster.until_all_report("rendezvip_view_established{}", has_quorum.into());
    cluster.until_steady()
}

/// The false alarms of a state that lasts. Its documented alert must fire, and not too early.
fn lasting(
    cluster: &Cluster,
    situation: &str,
    scrape: Scrape,
    minutes: u32,
    documented: (&str, u32),
) -> Vec<String> {
    let firing = alerts::firing(&cluster.workstation, &[Phase { scrapes: &[scrape], minutes }]);
    let mut alarms = alerts::undocumented(situation, &firing, &[documented]);
    let (alert, _) = documented;
    if !firing.iter().all(|firing| firing.contains_key(alert)) {
        alarms.push(format!("{situation}, {alert} does not fire"));
    }
    alarms
}
