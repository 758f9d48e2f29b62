//! A pair of routers with one public address, set up by the files of the recipe
//! (`examples/router-pair`).
//!
//! In: a cluster whose daemons do not run yet. Out: a provider with a server, uplinks, radvd on
//! both routers, and a client that uses them. Not here: who has the VIPs.

use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::process::{Command, Stdio};

use super::cluster::Cluster;
use rendezvip_lab::link::Links;
use rendezvip_lab::local_routes;
use rendezvip_lab::namespace::Host;

const RECIPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/router-pair");

/// The routers, each with the ports to which it translates.
pub(crate) const PAIR: [(&str, &str); 2] = [("edge-a", "10000-39999"), ("edge-b", "40000-65535")];

/// The server beyond the provider's router.
pub const SERVER: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 18, 0, 80)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 9, 0, 0, 0, 0, 0x80)),
];

/// A file of the recipe.
pub fn read(path: &str) -> io::Result<String> {
    fs::read_to_string(Path::new(RECIPE).join(path))
}

/// Runs shell commands on a host, up to the first that fails. Returns their output.
pub fn shell(host: &Host, commands: &str) -> io::Result<String> {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin\n{commands}")]);
    let output = host.output(command)?;
    let [said, errors] =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    if !output.status.success() {
        return Err(io::Error::other(format!("{commands}: {errors}")));
    }
    if crate::hosts::may_add_address(commands) {
        host.run(local_routes::wait)?;
    }
    Ok(said)
}

/// Sets up all hosts, and returns the provider's. Its bridge `wan` has a port with the name of each
/// router. `adapt` may change the recipe's files for hosts.
pub fn connect(
    cluster: &Cluster,
    radvd: &Path,
    adapt: impl Fn(String) -> String,
) -> io::Result<Host> {
    let provider = Host::new("provider").map_err(io::Error::other)?;
    provider.run(|| Links::open()?.bridge("wan"))?;
    let [v4, v6] = SERVER;
    // With the reverse path filter, it ignores ARP requests from other subnets, as routers do.
    let addresses = format!(
        "sysctl -qw net.ipv4.conf.all.rp_filter=1 net.ipv6.conf.wan.accept_dad=0
         ip link set wan address 02:00:00:00:73:01 up; ip link set lo up
         ip address add 203.0.113.1/30 dev wan; ip address add 2001:db8:1::1/64 dev wan nodad
         ip address add {v4} dev lo; ip address add {v6} dev lo; ip route add fd99::/64 via 2001:db8:1::2"
    );
    shell(&provider, &addresses)?;
    for ((name, ports), number) in PAIR.into_iter().zip(10..) {
        let node = cluster.segment.node(name);
        let inner = node.host().network().try_clone()?;
        provider
            .run(move || Links::open()?.veth(name, "wan0", [2, 0, 0, 0, 0x73, number], &inner))?;
        shell(&provider, &format!("ip link set {name} up master wan"))?;
        let [filter, config, log] =
            ["router.nft", "radvd.conf", "radvd.log"].map(|file| node.disk().join(file));
        fs::write(&filter, adapt(read("hosts/router.nft")?).replace("10000-39999", ports))?;
        fs::write(&config, adapt(read("hosts/radvd.conf")?))?;
        let settings =
            "net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.wan0.accept_dad=0";
        shell(
            node.host(),
            &format!("sysctl -qw {settings}; ip link set wan0 up; nft -f {}", filter.display()),
        )?;
        let mut command = Command::new(radvd);
        command
            .args(["--nodaemon", "--logmethod=stderr", "--pidfile=/run/radvd.pid", "--config"])
            .arg(config);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(log)?);
        node.host().spawn(command)?;
        let agent = fs::read_to_string(cluster.config(name))?;
        let more = "203.0.113.2/32, \"2001:db8:1::2/128\", \"fe80::1/128\"], interfaces: [wan0, ";
        fs::write(cluster.config(name), agent.replace("], interfaces: [", &format!(", {more}")))?;
    }
    // The client learns its IPv6 gateway from radvd.
    shell(
        cluster.segment.client(),
        "ip route add default via 10.99.0.1; sysctl -qw net.ipv6.conf.eth0.accept_ra=1",
    )?;
    Ok(provider)
}
