//! Two hosts with a VIP each, beside keepalived: the death of either, and a cut of their link in
//! each direction.
//!
//! In: `cargo bench --bench pairs [-- ROUNDS [CONTENDER...]]`. Out: one line for each contender and
//! fault. Not here: a forge over the network (`tests/forge`), three hosts (`side_by_side`).

mod lab;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::process::{Command, ExitCode, Stdio};
use std::thread::sleep;
use std::time::Duration;

use rendezvip_core::status::snapshot::Snapshot;
use rendezvip_lab::cluster::{Cluster, Layout};
use rendezvip_lab::stage::Stage;
use rendezvip_lab::{LabError, now};

const USAGE: &str =
    "usage: pairs [ROUNDS [CONTENDER...]]   deaths of each host for each contender, 2 by default";

const NODES: [&str; 2] = ["edge-a", "edge-b"];
const LIMIT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contender {
    /// `tieBreaker: git` with a repository on this machine.
    Git,
    /// The same with a second of delay in each push.
    SlowGit,
    /// `partition: available`.
    Available,
    /// The same with `profile: fast`.
    Fast,
    /// Adverts each 50 ms, with real-time priority.
    Keepalived,
}

const ALL: [Contender; 5] = [
    Contender::Git,
    Contender::SlowGit,
    Contender::Available,
    Contender::Fast,
    Contender::Keepalived,
];

/// The VIP of a node.
fn vip(node: usize) -> IpAddr {
    [10, 99, 4, node as u8 + 1].into()
}

fn main() -> ExitCode {
    let options = |words: &[String]| {
        let rounds = words
            .first()
            .map_or(Ok(2), |word| word.parse().map_err(|_| format!("`{word}` is no number")))?;
        let named = |word: &String| {
            ALL.into_iter()
                .find(|it| format!("{it:?}") == *word)
                .ok_or_else(|| format!("`{word}` is none of {ALL:?}"))
        };
        let chosen = words.iter().skip(1).map(named).collect::<Result<Vec<_>, _>>()?;
        Ok((rounds, if chosen.is_empty() { ALL.to_vec() } else { chosen }))
    };
    lab::main(USAGE, options, bench)
}

fn bench((rounds, contenders): (usize, Vec<Contender>)) -> Result<(), LabError> {
    for contender in contenders {
        let deaths = (0..rounds * 2)
            .map(|round| death(contender, round % 2))
            .collect::<io::Result<Vec<_>>>();
        let (mut outages, lost): (Vec<u128>, Vec<u64>) =
            lab::step("measure a death", deaths)?.into_iter().unzip();
        outages.sort_unstable();
        println!(
            "{contender:?} | death: outages {outages:?} ms | lost probes of the survivor's VIP {lost:?}"
        );
        println!(
            "{contender:?} | owners after a cut a to b, b to a, both: {:?}",
            lab::step("measure a cut", cuts(contender))?
        );
    }
    Ok(())
}

fn start(contender: Contender) -> io::Result<Stage> {
    let is_tied = matches!(contender, Contender::Git | Contender::SlowGit);
    let cluster = if is_tied { "  tieBreaker: git\n" } else { "" }.to_owned();
    let layout = Layout { cluster, fast: contender == Contender::Fast, ..Layout::default() };
    let mut stage = Cluster::new(&NODES, layout).and_then(Stage::with).map_err(io::Error::other)?;
    let vips = BTreeSet::from([vip(0), vip(1)]);
    stage.client.watch(&vips);
    stage.bystander.watch(&vips);
    if contender == Contender::Keepalived {
        (0..2).try_for_each(|node| start_keepalived(&stage.cluster, node))?;
    } else {
        let partition = if is_tied { "strict" } else { "available" };
        let mut files = stage.cluster.base_manifests();
        files.extend(NODES.iter().enumerate().map(|(node, name)| {
            let spec = format!("{{addresses: [{}], prefer: [{name}], partition: {partition}}}", vip(node));
            let text = format!("apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec: {spec}\n");
            (format!("pools/{name}.yaml"), text)
        }));
        let files: Vec<(&str, &str)> =
            files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        stage.cluster.repository.push("The VIPs", &files).map_err(io::Error::other)?;
        stage.cluster.repository.before_each_push(if contender == Contender::SlowGit {
            "sleep 1"
        } else {
            "true"
        })?;
        stage.start_all().map_err(io::Error::other)?;
    }
    let is_armed = |status: &Snapshot| status.tie().is_some_and(|tie| tie.is_armed);
    let is_ready = (!is_tied || stage.cluster.wait_status(NODES[0], LIMIT, is_armed).is_some())
        && stage.client.answered(&vips, LIMIT);
    // The fault comes at any time between two heartbeats.
    sleep(Duration::from_micros(1_500_000 + now().as_micros() % 100_000));
    let is_home = |node: usize| stage.claimed().get(&vip(node)) == Some(&stage.mac(NODES[node]));
    if is_ready && is_home(0) && is_home(1) {
        Ok(stage)
    } else {
        Err(io::Error::other(stage.logs()))
    }
}

fn start_keepalived(cluster: &Cluster, node: usize) -> io::Result<()> {
    let mut text =
        "global_defs {\nvrrp_version 3\nvrrp_rt_priority 50\nvrrp_rlimit_rttime 1000000\nvrrp_no_swap\n}\n".to_owned();
    for (owner, name) in NODES.iter().enumerate() {
        let (id, priority, vip) = (51 + owner, if owner == node { 250 } else { 200 }, vip(owner));
        text += &format!(
            "vrrp_instance {name} {{\ninterface eth0\nvirtual_router_id {id}\npriority {priority}\nadvert_int 0.05\n\
             virtual_ipaddress {{\n{vip}/16\n}}\n}}\n"
        );
    }
    let (host, log) = (cluster.segment.node(NODES[node]), File::create(cluster.log(NODES[node]))?);
    let config = host.disk().join("keepalived.conf");
    fs::write(&config, text)?;
    let mut command = Command::new("keepalived");
    command.args(["--dont-fork", "--log-console", "--vrrp", "--pid=/run/keepalived.pid"]);
    command.args(["--vrrp_pid=/run/keepalived-vrrp.pid", "--use-file"]).arg(config);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    host.host().spawn(command).map(drop)
}

/// The outage of the dead host's VIP in milliseconds, and the lost probes of the other one.
fn death(contender: Contender, dead: usize) -> io::Result<(u128, u64)> {
    let stage = start(contender)?;
    stage.client.mark();
    stage.cluster.segment.power_off(NODES[dead])?;
    sleep(Duration::from_millis(50));
    stage.client.answered(&[vip(dead)].into(), LIMIT);
    stage.watch();
    let report = stage.client.report();
    Ok((report[&vip(dead)].longest.as_millis(), report[&vip(1 - dead)].lost))
}

/// For each cut, the highest number of hosts that answer for one VIP three seconds later. Both
/// reach the client.
fn cuts(contender: Contender) -> io::Result<Vec<usize>> {
    let owners = |deaf: &[usize]| {
        let mut stage = start(contender)?;
        deaf.iter()
            .try_for_each(|node| stage.cluster.segment.deafen(NODES[*node], NODES[1 - node]))?;
        sleep(Duration::from_secs(3));
        let claims = stage.bystander.claims(now().before(Duration::from_millis(500)));
        let of = |node| {
            claims
                .iter()
                .filter(|it| it.claim.address == vip(node))
                .map(|it| it.claim.mac)
                .collect::<BTreeSet<_>>()
        };
        Ok(of(0).len().max(of(1).len()))
    };
    [&[1][..], &[0], &[0, 1]].into_iter().map(owners).collect()
}
