//! The death of a gateway's host: how long new connections through it fail, and what becomes of the
//! open ones.
//!
//! In: keepalived in PATH, conntrackd and nft from Debian's packages. Out: rows of `side-by-side`.
//! Not here: clients of the VIPs themselves (`round`).
//!
//! Two hosts have the files of the recipe for gateways. The third only votes. Clients reach a
//! server beyond them.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, PORT, serve};
use rendezvip_lab::namespace::{Host, ROOT};
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::gateways;
use rendezvip_stage::hosts::run_on_threads;
use rendezvip_types::time::Instant;

use crate::contender::NODES;
use crate::keepalived::{self, TUNED};
use crate::lab::step;
use crate::report::GATEWAY;
use crate::results::{Book, Row};
use crate::round::{PATIENCE, micros, out_of_step};

/// The server that clients reach through the gateway.
const SERVER: Ipv4Addr = Ipv4Addr::new(10, 72, 0, 2);
/// Open TCP connections, and as many UDP flows.
const COUNT: usize = 50;
/// How long the client watches after the fault.
const WATCH: Duration = Duration::from_secs(6);

/// Measures `rounds` rounds of each contender, in turn.
pub(crate) fn measure(book: &mut Book, contenders: &[&str], rounds: usize) -> Result<(), LabError> {
    for number in 1..=rounds {
        for turn in 0..contenders.len() {
            let row = round(contenders[(number + turn) % contenders.len()], number)?;
            step("write a round", book.add(row))?;
        }
    }
    Ok(())
}

fn shell(host: &Host, line: &str) -> Result<(), LabError> {
    let mut command = Command::new("sh");
    command.args(["-ec", line]);
    let output = step(line, host.output(command))?;
    let why = || io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned());
    step(line, if output.status.success() { Ok(()) } else { Err(why()) })
}

/// keepalived's configuration for both VIPs.
fn keepalived_conf(name: &str, priority: u8, [arrival, departure]: &[PathBuf; 2]) -> String {
    let (arrival, departure) = (arrival.display(), departure.display());
    format!(
        "global_defs {{\n  router_id {name}\n  script_user root\n{TUNED}}}\nvrrp_instance gateway {{\n  \
         state BACKUP\n  interface eth0\n  virtual_router_id 51\n  priority {priority}\n  advert_int 0.05\n  \
         virtual_ipaddress {{\n    10.99.0.106/16\n    10.99.0.107/16\n  }}\n  notify_master {arrival}\n  \
         notify_backup {departure}\n}}\n"
    )
}

fn round(who: &str, number: usize) -> Result<Row, LabError> {
    let (is_ours, has_conntrackd) = (who.starts_with("rendezvip"), who.ends_with("conntrackd"));
    let [conntrackd, nft] = ["/usr/sbin/conntrackd", "/usr/sbin/nft"].map(Path::new);
    let scripts = step("write scripts", gateways::scripts(conntrackd))?;
    let [arrival, departure] = scripts.each_ref().map(|path| path.display());
    let hooks = format!("hooks: {{acquired: [{arrival}], released: [{departure}]}}\n");
    let agent = if is_ours && has_conntrackd { hooks } else { String::new() };
    let mut cluster = Cluster::new(&NODES, Layout { agent, ..Layout::default() })?;

    let [beyond, _] = cluster.segment.bystander_addresses();
    let server = cluster.segment.bystander();
    // Its answers come from the address that the client asked.
    shell(
        server,
        &format!(
            "ip address add {SERVER}/32 dev lo; ip route replace 10.99.0.0/16 dev eth0 src {SERVER}"
        ),
    )?;
    serve(server, b's')?;
    for name in NODES {
        let redirects = "net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0";
        let routes = format!(
            "sysctl -qw net.ipv4.ip_forward=1 {redirects}; ip route add default via {beyond}"
        );
        shell(cluster.segment.node(name).host(), &routes)?;
    }
    shell(cluster.segment.client(), &format!("ip route add {SERVER} via 10.99.0.106"))?;
    let started = gateways::start(&cluster.segment, nft, has_conntrackd.then_some(conntrackd));
    step("start conntrackd", started)?;

    if is_ours {
        let base = cluster.base_manifests();
        let mut files: Vec<(&str, &str)> =
            base.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        files.extend([("pools/gateway.yaml", gateways::POOL), gateways::WITNESS]);
        cluster.repository.push("A gateway", &files)?;
        NODES.iter().try_for_each(|name| cluster.start(name))?;
    } else {
        for (name, priority) in [("edge-a", 200), ("edge-b", 150)] {
            let config = keepalived_conf(name, priority, &scripts);
            step("start keepalived", keepalived::start(&cluster, name, &config))?;
        }
    }
    // The nodes agree on the preferred owner in this time.
    thread::sleep(Duration::from_secs(5));

    let (client, servers) = (cluster.segment.client(), [IpAddr::from(SERVER)]);
    let row = Row::new(who, GATEWAY, 2, "IPv4", number);
    let Ok(connections) = OpenConnections::open(client, servers, COUNT) else {
        return Ok(row.with("never", 1));
    };
    let flows = OpenConnections::open_flows(client, servers, COUNT)?;
    thread::sleep(Duration::from_secs(3) + out_of_step(number));
    let end = now() + WATCH;
    let (died, pauses) = thread::scope(|scope| {
        let client = scope.spawn(|| run_on_threads(client, 1, || longest_pause(end)));
        thread::sleep(Duration::from_millis(200));
        (cluster.segment.power_off("edge-a"), client.join())
    });
    step("power edge-a off", died)?;
    let pause =
        step("connect", pauses.unwrap_or_else(|_| Err(io::Error::other("the client panicked"))))?;
    let pause = pause.into_iter().max().unwrap_or(PATIENCE);
    let lost = |one: &OpenConnections| u64::try_from(one.report().lost()).unwrap_or(u64::MAX);
    if has_conntrackd && lost(&connections) + lost(&flows) > 0 {
        print_logs(&cluster);
    }
    let row = row.with("outage_us", micros(pause)).with("tcp_lost", lost(&connections));
    Ok(row.with("udp_lost", lost(&flows)).with("open", u64::try_from(COUNT).unwrap_or(u64::MAX)))
}

/// Prints the logs of each host's daemon and conntrackd, which show why a round has lost flows.
fn print_logs(cluster: &Cluster) {
    for name in NODES {
        for path in [cluster.log(name), Path::new(ROOT).join(format!("{name}.log"))] {
            eprintln!("--- {}\n{}", path.display(), fs::read_to_string(&path).unwrap_or_default());
        }
    }
}

/// Opens one connection after the other, and returns the longest time without a new one.
fn longest_pause(end: Instant) -> Duration {
    let (mut last, mut longest) = (now(), Duration::ZERO);
    while now() < end {
        let opened = TcpStream::connect_timeout(
            &SocketAddr::from((SERVER, PORT)),
            Duration::from_millis(10),
        );
        if opened.is_ok() {
            longest = longest.max(now().since(last));
            last = now();
        }
        thread::sleep(Duration::from_millis(5));
    }
    longest.max(end.since(last))
}
