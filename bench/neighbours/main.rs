//! Neighbours that ignore announcements, virtual MAC addresses and a pair of routers, beside
//! keepalived with and without `use_vmac`.
//!
//! In: `cargo bench --bench neighbours [-- PART…]`, see [`USAGE`]. Out: one line for each
//! measurement, each from a new segment. Not here: the set-up of the programs (`contender`),
//! ordinary clients in many rounds (`side_by_side`).

mod contender;
#[path = "../keepalived.rs"]
mod keepalived;
#[path = "../lab.rs"]
mod lab;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use rendezvip_lab::bystander::Bystander;
use rendezvip_lab::client::{Client, INTERVAL};
use rendezvip_lab::link::Links;
use rendezvip_lab::namespace::Host;
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::routers::{self, SERVER, shell};
use rendezvip_status::snapshot::Snapshot;

use contender::{Contender, Fault, MACS, NODES, Running};

const USAGE: &str = "\
usage: neighbours [PART...]
  moves    outage for an ordinary client, a hardened client, and a router with static entries
  rolling  lost probes of a hardened client while the owner is drained or restarted, again and again
  hang     frames that a hung owner sends from the virtual MAC address
  routers  outage of a LAN behind a pair of routers; needs radvd
  rest     frames at rest, by the number of VIPs";

type Part = fn(Contender) -> io::Result<()>;

const PARTS: [(&str, &str, Part); 5] = [
    (
        "moves",
        "neighbour | fault | IPv4 outage, lost probes | IPv6 | status names the router after",
        moves,
    ),
    ("rolling", "fault | IPv4 outage, lost probes | IPv6", rolling),
    ("hang", "frames from the virtual MAC address at the old port, in 2 s", hang),
    ("routers", "fault | IPv4 outage, lost probes | IPv6", router_pair),
    ("rest", "VIPs | frames a second, of all nodes", rest),
];

/// Time limit of an outage.
const LIMIT: Duration = Duration::from_secs(10);

/// Makes a host ignore announcements.
const HARDEN: &str =
    "sysctl -qw net.ipv4.conf.eth0.drop_gratuitous_arp=1 net.ipv6.conf.eth0.drop_unsolicited_na=1";

/// A host that uses the VIPs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Neighbour {
    Ordinary,
    /// It ignores announcements.
    Hardened,
    /// The nodes' default gateway, with permanent entries for the VIPs.
    StaticRouter,
}

fn main() -> ExitCode {
    let options = |words: &[String]| match words
        .iter()
        .find(|word| PARTS.iter().all(|(name, ..)| name != *word))
    {
        Some(word) => Err(format!("unknown part {word}")),
        None => Ok(words.to_vec()),
    };
    lab::main(USAGE, options, |parts| bench(&parts))
}

fn bench(parts: &[String]) -> Result<(), LabError> {
    for (name, heading, part) in PARTS {
        if parts.is_empty() || parts.iter().any(|wanted| wanted == name) {
            println!("program | {heading}");
            Contender::ALL
                .into_iter()
                .try_for_each(|contender| lab::step(name, part(contender)))?;
        }
    }
    Ok(())
}

fn cluster() -> io::Result<Cluster> {
    Cluster::new(&NODES, Layout::default()).map_err(io::Error::other)
}

/// This number of VIPs in each family.
fn vips(count: u8) -> BTreeSet<IpAddr> {
    let of = |number: u8| {
        [[10, 99, 4, number].into(), [0xfd99, 0, 0, 0, 0, 0, 4, u16::from(number)].into()]
    };
    (1..=count).flat_map(of).collect()
}

/// Connects the default gateway of all nodes.
fn gateway(cluster: &Cluster) -> io::Result<Host> {
    let router = Host::new("router").map_err(io::Error::other)?;
    let inner = router.network().try_clone()?;
    cluster
        .segment
        .switch()
        .run(move || Links::open()?.veth("lan-60", "eth0", [2, 0, 0, 0, 0, 60], &inner))?;
    shell(cluster.segment.switch(), "ip link set lan-60 up master lan")?;
    let addresses =
        "ip address add 10.99.0.60/16 dev eth0; ip address add fd99::60/64 dev eth0 nodad";
    shell(
        &router,
        &format!("sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up; {addresses}"),
    )?;
    for node in cluster.segment.nodes() {
        shell(
            node.host(),
            "ip route add default via 10.99.0.60; ip route add default via fd99::60",
        )?;
    }
    Ok(router)
}

/// A client that has answers from these addresses.
fn client(host: &Host, addresses: &BTreeSet<IpAddr>) -> io::Result<Client> {
    let client = Client::start(host).map_err(io::Error::other)?;
    client.watch(addresses);
    if !client.answered(addresses, LIMIT * 2) {
        return Err(io::Error::other(format!("no answer before the fault: {:?}", client.report())));
    }
    // The announcements of the start must be over.
    sleep(Duration::from_secs(3));
    Ok(client)
}

/// Waits for the end of the outage, and describes it for each address.
fn outage(client: &Client, addresses: &BTreeSet<IpAddr>) -> String {
    // A move may break the service after it seemed complete.
    sleep(Duration::from_secs(3));
    client.answered(addresses, (client.marked() + LIMIT).since(now()));
    let cells = client.report().into_values().map(|it| match it.longest.as_millis() {
        ms if it.ongoing && ms > 1_000 => format!("not over after {} s", LIMIT.as_secs()),
        ms => format!("{ms} ms, {}", it.lost),
    });
    cells.collect::<Vec<_>>().join(" | ")
}

/// Only one neighbour probes at a time: an owner's ARP request for one would also correct the
/// others.
fn moves(contender: Contender) -> io::Result<()> {
    let vips = vips(1);
    for neighbour in [Neighbour::Ordinary, Neighbour::Hardened, Neighbour::StaticRouter] {
        for fault in [Fault::Drain, Fault::Stop, Fault::Death]
            .into_iter()
            .filter(|fault| contender.has(*fault))
        {
            let cluster = cluster()?;
            let router = gateway(&cluster)?;
            let mut running = Running::serving(contender, cluster, &vips)?;
            let host = if neighbour == Neighbour::StaticRouter {
                &router
            } else {
                running.cluster.segment.client()
            };
            if neighbour == Neighbour::Hardened {
                shell(host, HARDEN)?;
            }
            let client = client(host, &vips)?;
            for vip in vips.iter().filter(|_| neighbour == Neighbour::StaticRouter) {
                shell(
                    host,
                    &format!(
                        "set -- $(ip neighbour show {vip}); ip neighbour replace $1 dev $3 lladdr $5 nud permanent"
                    ),
                )?;
            }
            client.mark();
            running.strike(fault, NODES[0])?;
            let mut named = String::new();
            if neighbour == Neighbour::StaticRouter && contender == Contender::Rendezvip {
                let names = |status: &Snapshot| {
                    status.vips.iter().all(|vip| {
                        vip.note.as_ref().is_some_and(|it| it.message.contains("the router"))
                    })
                };
                let status = running.cluster.wait_status(NODES[2], LIMIT, names);
                let after = now().since(client.marked()).as_secs_f64();
                named = status.map_or_else(|| "never".to_owned(), |_| format!("{after:.1} s"));
            }
            println!(
                "{contender} | {neighbour:?} | {fault:?} | {} | {named}",
                outage(&client, &vips)
            );
        }
    }
    Ok(())
}

/// Each move follows at once when the last node is back. The client probes ten times as often as
/// elsewhere, so that short gaps show.
fn rolling(contender: Contender) -> io::Result<()> {
    if !contender.has(Fault::Drain) {
        return Ok(());
    }
    let (vips, cluster) = (vips(1), cluster()?);
    let _router = gateway(&cluster)?;
    let mut running = Running::serving(contender, cluster, &vips)?;
    shell(running.cluster.segment.client(), HARDEN)?;
    let client = client(running.cluster.segment.client(), &vips)?;
    client.pace(INTERVAL / 10);
    for fault in [Fault::Stop, Fault::Stop, Fault::Drain].repeat(4) {
        let owner = NODES
            .into_iter()
            .find(|name| running.has_vips(name).unwrap_or(false))
            .unwrap_or(NODES[0]);
        client.mark();
        running.strike(fault, owner)?;
        println!("{contender} | {fault:?} | {}", outage(&client, &vips));
        running.bring_back(fault, owner)?;
    }
    Ok(())
}

fn hang(contender: Contender) -> io::Result<()> {
    if !contender.has_virtual_mac() {
        return Ok(());
    }
    let vips = vips(1);
    let running = Running::serving(contender, cluster()?, &vips)?;
    let segment = &running.cluster.segment;
    let bystander = Bystander::start(segment.bystander(), "eth0", segment.bystander_addresses())
        .map_err(io::Error::other)?;
    bystander.watch(&vips);
    let _client = client(segment.client(), &vips)?;
    segment.node(NODES[0]).host().stop_all()?;
    running.wait(|| running.has_vips(NODES[1]))?;
    let chain = "chain port { type filter hook ingress device lan-10 priority 0;";
    let rule = format!("ether saddr {{ {} }} counter;", MACS.join(", "));
    shell(segment.switch(), &format!("nft 'add table netdev count {{ {chain} {rule} }}; }}'"))?;
    sleep(Duration::from_secs(2));
    let table = shell(segment.switch(), "nft list table netdev count")?;
    let count = table.split_whitespace().skip_while(|word| *word != "packets").nth(1);
    println!("{contender} | {}", count.ok_or_else(|| io::Error::other(table.clone()))?);
    Ok(())
}

fn router_pair(contender: Contender) -> io::Result<()> {
    let server = BTreeSet::from(SERVER);
    for fault in [Fault::Drain, Fault::Stop, Fault::Death, Fault::DeadUplink] {
        if !contender.has(fault) {
            continue;
        }
        let cluster = cluster()?;
        let provider = routers::connect(&cluster, Path::new("/usr/sbin/radvd"), |text| {
            contender.adapt(&text)
        })?;
        let mut running = Running::routing(contender, cluster, provider)?;
        let client = client(running.cluster.segment.client(), &server)?;
        client.mark();
        running.strike(fault, NODES[0])?;
        println!("{contender} | {fault:?} | {}", outage(&client, &server));
    }
    Ok(())
}

fn rest(contender: Contender) -> io::Result<()> {
    const SPAN: u64 = 10;
    for vips in [vips(1), vips(50)] {
        let cluster = cluster()?;
        let _router = gateway(&cluster)?;
        let running = Running::serving(contender, cluster, &vips)?;
        let sent = || {
            NODES
                .iter()
                .map(|name| Ok(running.cluster.segment.counters(name)?.sent))
                .sum::<io::Result<u64>>()
        };
        // Announcements, the checks of the router and its own neighbour probes must be over.
        sleep(Duration::from_secs(50));
        let before = sent()?;
        sleep(Duration::from_secs(SPAN));
        println!("{contender} | {} | {:.1}", vips.len(), (sent()? - before) as f64 / SPAN as f64);
    }
    Ok(())
}
