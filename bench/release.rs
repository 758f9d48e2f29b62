//! Compares binaries of rendezvip in one run: failover times, CPU time at rest, and the time to
//! list a large firewall beside the daemon.

mod lab;
mod processes;

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Duration;

use rendezvip_lab::namespace::Host;
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::stage::Stage;

use lab::step;

const USAGE: &str = "\
usage: release failover|firewall|rest ROUNDS BINARY...
  failover  the time to take over after a host's death and after kill -9, on a new cluster each round
  firewall  iptables-save with 25,000 rules on an owner with `spread`, and on a host without the daemon; needs root
  rest      CPU time of the busiest of three idle nodes, with 100 and 10,000 VIPs; a round takes 10 s
  BINARY    an absolute path; `tests/support/released` provides earlier releases";

const NODES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];
const PATIENCE: Duration = Duration::from_secs(30);
const RULES: u32 = 25_000;

type Measure = fn(u32, &[PathBuf]) -> Result<(), LabError>;

struct Options {
    measure: Measure,
    rounds: u32,
    binaries: Vec<PathBuf>,
}

fn main() -> ExitCode {
    lab::main(USAGE, options, |options| (options.measure)(options.rounds, &options.binaries))
}

fn options(words: &[String]) -> Result<Options, String> {
    let [part, rounds, _, ..] = words else { return Err("too few arguments".to_owned()) };
    let measure: Measure = match part.as_str() {
        "failover" => failover,
        "firewall" => firewall,
        "rest" => rest,
        _ => return Err(format!("unknown part {part}")),
    };
    let Ok(rounds @ 1..) = rounds.parse() else {
        return Err(format!("`{rounds}` is no number of rounds"));
    };
    Ok(Options { measure, rounds, binaries: words[2..].iter().map(PathBuf::from).collect() })
}

/// Starts a cluster whose first node owns all VIPs. `more` is a further line of the pool's spec.
fn cluster(binary: &Path, more: &str) -> Result<Stage, LabError> {
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec:\n  \
         addresses: [10.99.0.100-10.99.0.101]\n  prefer: [edge-a]\n  failback: {{after: 1s}}\n  \
         handover: {{linger: 10h}}\n  {more}\n"
    );
    let mut stage = Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", &pool)])?;
    for name in NODES {
        stage.cluster.install(name, binary);
    }
    stage.start_all()?;
    step("serve all VIPs", stage.settle(PATIENCE).map_err(io::Error::other))?;
    // The nodes learn who serves which VIP, and change to multicast.
    thread::sleep(Duration::from_secs(2));
    Ok(stage)
}

/// The median and the range.
fn summary(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let [shortest, median, longest] =
        [0, times.len() / 2, times.len() - 1].map(|place| times[place].as_millis());
    format!("{median} ms ({shortest} to {longest})")
}

fn failover(rounds: u32, binaries: &[PathBuf]) -> Result<(), LabError> {
    for (fault, is_host_death) in [("host death", true), ("kill -9", false)] {
        let mut takeovers = vec![Vec::new(); binaries.len()];
        for round in 0..rounds {
            for (binary, times) in binaries.iter().zip(&mut takeovers) {
                let mut stage = cluster(binary, "")?;
                // The faults are spread over a heartbeat.
                thread::sleep(Duration::from_millis(100) * round / rounds);
                let damage = stage.strike(NODES[0], PATIENCE, |cluster| {
                    if is_host_death {
                        cluster.segment.power_off(NODES[0])
                    } else {
                        cluster.kill_daemon(NODES[0])
                    }
                })?;
                times.push(step(
                    "take over",
                    damage.takeover.ok_or_else(|| io::Error::other(stage.logs())),
                )?);
            }
        }
        for (binary, times) in binaries.iter().zip(takeovers) {
            println!("{fault} | {} | {}", binary.display(), summary(times));
        }
    }
    Ok(())
}

/// Starts a cluster with one pool and without clients.
fn idle_cluster(binary: &Path, addresses: &str) -> Result<Cluster, LabError> {
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\n\
         spec: {{addresses: [{addresses}], handover: {{linger: 10h}}}}\n"
    );
    let mut cluster = Cluster::new(&NODES, Layout::default())?;
    let base = cluster.base_manifests();
    let mut files = vec![("pools/web.yaml", pool.as_str())];
    files.extend(base.iter().map(|(path, text)| (path.as_str(), text.as_str())));
    cluster.repository.push("Nodes and pools", &files)?;
    for name in NODES {
        cluster.install(name, binary);
        cluster.start(name)?;
    }
    Ok(cluster)
}

fn rest(rounds: u32, binaries: &[PathBuf]) -> Result<(), LabError> {
    const WARM_UP: Duration = Duration::from_secs(45);
    let span = Duration::from_secs(10) * rounds;
    for (vips, addresses) in [(100, "10.99.32.0-10.99.32.99"), (10_000, "10.99.32.0-10.99.71.15")] {
        for binary in binaries {
            let cluster = idle_cluster(binary, addresses)?;
            thread::sleep(WARM_UP);
            let mut nodes = Vec::new();
            let mut served = 0;
            for name in NODES {
                let mut list = Command::new("ip");
                list.args(["-4", "-oneline", "address"]);
                let listed =
                    step("list addresses", cluster.segment.node(name).host().output(list))?;
                served += String::from_utf8_lossy(&listed.stdout).matches("/32 ").count();
                let daemon = cluster.process(name).ok_or(io::ErrorKind::NotFound.into());
                let family = processes::family(step("find the daemon", daemon)?);
                nodes.push((processes::ran(&family), family));
            }
            thread::sleep(span);
            let used =
                nodes.iter().map(|(before, family)| processes::ran(family).saturating_sub(*before));
            let busiest = Duration::from_nanos(used.max().unwrap_or_default());
            let percent = 100.0 * busiest.div_duration_f64(span);
            println!("{served} of {vips} VIPs | {} | {percent:.2} % of a core", binary.display());
        }
    }
    Ok(())
}

/// The time that a command takes on a host. The command is stopped after ten seconds.
fn time_of(host: &Host, words: &[&str]) -> Result<Duration, LabError> {
    const TIMED_OUT: i32 = 124;
    let mut command = Command::new("timeout");
    command.arg("10").args(words);
    let start = now();
    let output = step(words[0], host.output(command))?;
    if !matches!(output.status.code(), Some(0 | TIMED_OUT)) {
        return step(words[0], Err(io::Error::other(String::from_utf8_lossy(&output.stderr))));
    }
    Ok(now().since(start))
}

fn firewall(rounds: u32, binaries: &[PathBuf]) -> Result<(), LabError> {
    let mut rules = "*filter\n:LARGE - [0:0]\n".to_owned();
    for number in 0..RULES {
        let _ = writeln!(
            rules,
            "-A LARGE -s 198.18.{}.{} -p tcp --dport 80 -j DROP",
            number >> 8,
            number & 255
        );
    }
    rules += "COMMIT\n";
    for binary in binaries {
        let stage = cluster(binary, "spread: flows")?;
        let owner = stage.cluster.segment.node(NODES[0]);
        let file = owner.disk().join("rules").display().to_string();
        step("write the rules", std::fs::write(&file, &rules))?;
        let hosts = [owner.host(), stage.cluster.segment.bystander()];
        for host in hosts {
            time_of(host, &["iptables-nft-restore", &file])?;
        }
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..rounds {
            for (host, times) in hosts.iter().zip(&mut times) {
                times.push(time_of(host, &["iptables-nft-save"])?);
            }
        }
        let [with, without] = times.map(summary);
        println!("{} | {with} with the daemon | {without} without", binary.display());
    }
    Ok(())
}
