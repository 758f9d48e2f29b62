//! One VIP that all nodes serve (`spread`), beside one that its owner serves: requests a second,
//! and what a request costs.
//!
//! In: a cluster. Out: rows of `scale`. Not here: connections that outlive a move
//! (`tests/lab/netns/handover/connections.rs`).
//!
//! Both VIPs belong to the first node, and clients use them in turn. A request is a new TCP
//! connection, and its answer.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::bystander::Bystander;
use rendezvip_lab::namespace::Host;
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::hosts::run_on_threads;

use crate::lab::step;
use crate::report::{LARGE, SMALL};
use crate::results::{Book, Row};
use crate::{NODES, add, all_claimed};

/// The nodes that serve the VIP, with the pool's manifest.
const SERVICES: [(&str, Ipv4Addr, &str); 2] = [
    ("one node", Ipv4Addr::new(10, 99, 0, 120), "attach: loopback"),
    ("three nodes", Ipv4Addr::new(10, 99, 0, 121), "spread: flows"),
];
/// Cases with the size of their answers. Large ones leave through links of [`RATE`].
const CASES: [(&str, usize); 2] = [(SMALL, 100), (LARGE, 100_000)];
/// Rate of each node's link for large answers. All hosts share the machine's processors, which
/// would be the limit otherwise.
const RATE: &str = "200mbit";

const PORT: u16 = 7002;
/// Requests at a time.
const CLIENTS: usize = 16;
/// Threads of a server.
const SERVERS: usize = 4;
/// Length of one measurement.
const SPAN: Duration = Duration::from_secs(5);

/// Answers each connection with so many bytes.
fn serve(host: &Host, size: usize) -> io::Result<()> {
    let port = PORT + u16::from(size > 1_000);
    let listener = host.run(move || TcpListener::bind(("0.0.0.0", port)))?;
    for _ in 0..SERVERS {
        let listener = listener.try_clone()?;
        std::thread::spawn(move || {
            let answer = vec![b'x'; size];
            for mut stream in listener.incoming().flatten() {
                // The client counts what it got.
                let _ = stream.write_all(&answer);
            }
        });
    }
    Ok(())
}

/// Sends requests for [`SPAN`]. Returns how many were answered in full, and how many were not.
fn ask(host: &Host, vip: Ipv4Addr, size: usize) -> io::Result<(u64, u64)> {
    let port = PORT + u16::from(size > 1_000);
    let request = || -> io::Result<usize> {
        let mut stream = TcpStream::connect((vip, port))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let (mut buffer, mut read) = (vec![0; 64 * 1024], 0);
        loop {
            match stream.read(&mut buffer)? {
                0 => return Ok(read),
                more => read += more,
            }
        }
    };
    let end = now() + SPAN;
    let client = || {
        let (mut answered, mut failed) = (0, 0);
        while now() < end {
            let is_whole = request().is_ok_and(|read| read == size);
            *if is_whole { &mut answered } else { &mut failed } += 1;
        }
        (answered, failed)
    };
    let counts = run_on_threads(host, CLIENTS, client)?;
    Ok(counts.into_iter().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1)))
}

/// Time in which the processors of this machine were busy, in microseconds (proc_stat(5), a tick of
/// 10 ms).
fn busy() -> u64 {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let fields: Vec<u64> = stat
        .lines()
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .filter_map(|field| field.parse().ok())
        .collect();
    // user, nice, system, idle, iowait, irq, softirq.
    let idle: u64 = fields.iter().skip(3).take(2).sum();
    (fields.iter().take(7).sum::<u64>() - idle) * 10_000
}

/// Measures both services, in turn.
pub(crate) fn measure(book: &mut Book, rounds: usize) -> Result<(), LabError> {
    let mut cluster = Cluster::new(&NODES, Layout::default())?;
    let mut files = cluster.base_manifests();
    for (number, (_, vip, how)) in SERVICES.iter().enumerate() {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: pool-{number}}}\nspec: {{activeActive: true, addresses: [{vip}], \
             prefer: [{}], {how}}}\n",
            NODES[0]
        );
        files.push((format!("pools/pool-{number}.yaml"), text));
    }
    let files: Vec<(&str, &str)> =
        files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
    cluster.repository.push("Two services", &files)?;
    let bystander = Bystander::start(
        cluster.segment.bystander(),
        "eth0",
        cluster.segment.bystander_addresses(),
    )?;
    let vips: BTreeSet<IpAddr> = SERVICES.map(|(_, vip, _)| IpAddr::from(vip)).into();
    bystander.watch(&vips);
    let start = now();
    for name in NODES {
        cluster.start(name)?;
        for (_, size) in CASES {
            step("start a server", serve(cluster.segment.node(name).host(), size))?;
        }
    }
    if all_claimed(&bystander, &vips, start, None).is_none() {
        return add(book, Row::new("rendezvip", "flows", 2, "IPv4", 0).with("never", 1));
    }
    // Until every node is a member and serves its share.
    std::thread::sleep(Duration::from_secs(5));
    bystander.pause(true);
    for (case, size) in CASES {
        if size > 1_000 {
            for name in NODES {
                let mut limit = Command::new("tc");
                limit.args(["qdisc", "add", "dev", "eth0", "root", "tbf", "rate", RATE]);
                limit.args(["burst", "64kb", "latency", "50ms"]);
                let limited = step("run tc", cluster.segment.node(name).host().output(limit))?;
                if !limited.status.success() {
                    let why = String::from_utf8_lossy(&limited.stderr).into_owned();
                    return Err(LabError::Step {
                        what: "limit a link".to_owned(),
                        source: io::Error::other(why),
                    });
                }
            }
        }
        for round in 1..=rounds {
            for (who, vip, _) in SERVICES {
                let (start, before) = (now(), busy());
                let (answered, failed) =
                    step("ask the service", ask(cluster.segment.client(), vip, size))?;
                let took = u64::try_from(now().since(start).as_millis()).unwrap_or(u64::MAX);
                let row = Row::new(who, case, 1, "IPv4", round)
                    .with("answered", answered)
                    .with("failed", failed);
                add(book, row.with("millis", took).with("cpu_us", busy() - before))?;
            }
        }
    }
    Ok(())
}
