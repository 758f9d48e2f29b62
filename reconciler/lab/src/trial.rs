//! A trial of any cluster: it starts in namespaces, each host fails once, and somebody watches who
//! serves each VIP.
//!
//! In: manifests, the VIPs with the interfaces that carry them, and the expected owners. Out: a
//! [`Round`] for the start and for each failure. Not here: where the manifests come from, and the
//! report (`import` of the command line).
//!
//! Every network with VIPs is a bridge of its own, with a guest that asks for the VIPs and pings
//! them. The nodes talk over another bridge, as their real addresses say nothing about the networks
//! between them. They read the manifests from a directory.

pub mod networks;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use ipnet::IpNet;

use super::bystander::Bystander;
use super::client::Client;
use super::link::{Links, Mac};
use super::namespace::{BINARY, Host, ROOT};
use super::segment::connect;
use super::{LabError, Step, now};
use networks::{Carried, Network, networks};
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::digest::Digest;

/// Maximum number of hosts. All of them share the processors of one machine.
pub const MAX_HOSTS: usize = 16;

/// How long a cluster may take to serve every VIP from its expected node, at the start and after a
/// host's return.
const FORMS: Duration = Duration::from_secs(40);
/// How long the other hosts may take to replace a dead one.
const TAKES_OVER: Duration = Duration::from_secs(15);
/// A claim older than this has expired: the guest has asked again since then.
const FRESH: Duration = Duration::from_millis(200);
/// Interval between looks at the claims.
const GLANCE: Duration = Duration::from_millis(50);
/// A node that returns several times within minutes is held back for a while, unless somebody runs
/// `rendezvip resume`.
const IMPATIENT: Duration = Duration::from_secs(4);

/// The interface on which the nodes talk to each other.
const TALK: &str = "trial-peers";

/// A cluster to try.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    /// The hosts, with the names of the checks that must pass.
    pub hosts: BTreeMap<String, BTreeSet<String>>,
    /// VIPs and the interfaces that carry them.
    pub carried: Vec<Carried>,
    /// The manifests, by path. Each node has its address of [`peers`].
    pub files: BTreeMap<String, String>,
}

/// The expected owner of each VIP while one host is dead, or none.
pub type Expected<'a> = dyn Fn(Option<&str>) -> BTreeMap<IpAddr, String> + 'a;

/// The host that served each VIP.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Round {
    /// The dead host; none at the start.
    pub dead: Option<String>,
    /// The owners before the failure; nobody at the start.
    pub before: BTreeMap<IpAddr, String>,
    /// The owners after the failure.
    pub after: BTreeMap<IpAddr, String>,
    /// Explanations of the nodes for VIPs without an owner.
    pub notes: BTreeMap<IpAddr, String>,
}

/// Addresses at which the nodes reach each other, outside of all VIPs.
pub fn peers<'a>(
    hosts: impl Iterator<Item = &'a str>,
    vips: &BTreeSet<IpAddr>,
) -> BTreeMap<String, IpAddr> {
    // Networks for tests between devices (RFC 2544) and inside of providers (RFC 6598). Hardly
    // anybody has a VIP there.
    const CANDIDATES: [Ipv4Addr; 3] = [
        Ipv4Addr::new(198, 18, 0, 0),
        Ipv4Addr::new(198, 19, 255, 0),
        Ipv4Addr::new(100, 127, 255, 0),
    ];
    let is_free = |net: &&Ipv4Addr| !vips.iter().any(|vip| talk_net((**net).into()).contains(vip));
    let first = CANDIDATES.iter().find(is_free).unwrap_or(&CANDIDATES[0]).to_bits();
    (first + 1..)
        .zip(hosts)
        .map(|(bits, host)| (host.to_owned(), Ipv4Addr::from_bits(bits).into()))
        .collect()
}

fn talk_net(address: IpAddr) -> IpNet {
    IpNet::new(address, 24).unwrap_or_else(|_| IpNet::from(address))
}

/// Starts the cluster, lets each host fail once, and passes on each round as soon as it is over.
pub fn run(
    setup: &Setup,
    expected: &Expected<'_>,
    tell: &mut dyn FnMut(&Round),
) -> Result<(), LabError> {
    let mut trial = Trial::new(setup)?;
    for host in setup.hosts.keys() {
        trial.boot(host)?;
    }
    trial.settle(&expected(None), FORMS, None);
    let served = trial.served();
    let notes = trial.notes(&served, None);
    tell(&Round { after: served, notes, ..Round::default() });
    for host in setup.hosts.keys() {
        let before = trial.served();
        trial.power_off(host).step(|| format!("power {host} off"))?;
        trial.settle(&expected(Some(host)), TAKES_OVER, Some(host));
        let after = trial.served();
        let notes = trial.notes(&after, Some(host));
        tell(&Round { dead: Some(host.clone()), before, after, notes });
        if setup.hosts.keys().next_back() != Some(host) {
            trial.boot(host)?;
            trial.settle(&expected(None), FORMS, None);
        }
    }
    Ok(())
}

/// A host that is not a node, on one network.
struct Guest {
    vips: BTreeSet<IpAddr>,
    /// Whether answers find their way back.
    is_reachable: bool,
    client: Client,
    bystander: Bystander,
    _namespace: Host,
}

struct Machine {
    namespace: Host,
    daemon: Child,
}

/// The running cluster. Dropping it ends all of its processes.
struct Trial<'a> {
    setup: &'a Setup,
    peers: BTreeMap<String, IpAddr>,
    networks: Vec<Network>,
    switch: Host,
    guests: Vec<Guest>,
    machines: BTreeMap<String, Machine>,
    /// The host of each MAC address.
    macs: BTreeMap<Mac, String>,
}

impl<'a> Trial<'a> {
    fn new(setup: &'a Setup) -> Result<Self, LabError> {
        let networks = networks(&setup.carried);
        let vips = setup.carried.iter().flat_map(|carried| carried.vips.iter().copied()).collect();
        let peers = peers(setup.hosts.keys().map(String::as_str), &vips);
        for (path, text) in &setup.files {
            let path = manifests().join(path);
            let step = || format!("write {}", path.display());
            fs::create_dir_all(path.parent().unwrap_or(&path)).step(step)?;
            fs::write(&path, text).step(step)?;
        }
        let key =
            Command::new(BINARY).arg("keygen").output().step(|| "make a gossip key".to_owned())?;
        for host in setup.hosts.keys() {
            fs::create_dir_all(disk(host))
                .and_then(|()| fs::write(disk(host).join("gossip.key"), &key.stdout))
                .and_then(|()| private(&disk(host).join("gossip.key")))
                .step(|| format!("write the files of {host}"))?;
        }
        let switch = Host::new("switch")?;
        let bridges: Vec<String> =
            (0..networks.len()).map(bridge).chain([TALK.to_owned()]).collect();
        switch
            .run(move || {
                let mut links = Links::open()?;
                links.up("lo")?;
                bridges.iter().try_for_each(|bridge| links.bridge(bridge))
            })
            .step(|| "lay the bridges".to_owned())?;
        let mut trial = Self {
            setup,
            peers,
            networks,
            switch,
            guests: Vec::new(),
            machines: BTreeMap::new(),
            macs: BTreeMap::new(),
        };
        for at in 0..trial.networks.len() {
            let guest = trial.guest(at)?;
            trial.guests.push(guest);
        }
        Ok(trial)
    }

    /// The guest of a network. It takes the first of the free addresses.
    fn guest(&self, at: usize) -> Result<Guest, LabError> {
        let network = &self.networks[at];
        let namespace = Host::new(&format!("guest-{at}"))?;
        let addresses = network.addresses(0);
        let of = |is_wanted: fn(&IpAddr) -> bool| addresses.iter().map(IpNet::addr).find(is_wanted);
        let own = [of(IpAddr::is_ipv4), of(IpAddr::is_ipv6)]
            .map(|own| own.unwrap_or(Ipv4Addr::UNSPECIFIED.into()));
        connect(
            &self.switch,
            &namespace,
            &bridge(at),
            &format!("g{at}"),
            "eth0",
            mac(at, 0, 0),
            addresses,
        )
        .step(|| format!("plug the guest into network {at}"))?;
        let client = Client::start(&namespace)?;
        let bystander = Bystander::start(&namespace, "eth0", own)?;
        client.watch(&network.vips);
        bystander.watch(&network.vips);
        let is_reachable = !network.is_ambiguous;
        Ok(Guest {
            vips: network.vips.clone(),
            is_reachable,
            client,
            bystander,
            _namespace: namespace,
        })
    }

    /// Boots a host with its interfaces, and starts its daemon.
    fn boot(&mut self, host: &str) -> Result<(), LabError> {
        let namespace = Host::new(host)?;
        let step = || format!("connect {host}");
        let number = self.setup.hosts.keys().position(|name| name == host).unwrap_or_default();
        let mut interfaces = Vec::new();
        for (at, network) in self.networks.iter().enumerate() {
            let on_it =
                network.interfaces.iter().enumerate().filter(|(_, (owner, _))| owner == host);
            for (position, (_, name)) in on_it {
                let mac = mac(at, number + 1, position);
                let port = format!("h{number}-{at}-{position}");
                // The first address belongs to the guest.
                let addresses = network.addresses(position + 1);
                connect(&self.switch, &namespace, &bridge(at), &port, name, mac, addresses)
                    .step(step)?;
                self.macs.insert(mac, host.to_owned());
                interfaces.push(name.as_str());
            }
        }
        let own = self.peers.get(host).map(|address| talk_net(*address)).into_iter().collect();
        let mac = mac(usize::from(u8::MAX), number + 1, 0);
        connect(&self.switch, &namespace, TALK, &format!("h{number}-peers"), TALK, mac, own)
            .step(step)?;
        // A host with two interfaces on one network would answer for its VIPs on both.
        namespace.run(|| fs::write("/proc/sys/net/ipv4/conf/all/arp_ignore", "1")).step(step)?;
        let config = disk(host).join("node.yaml");
        fs::write(&config, self.agent_file(host, &interfaces))
            .step(|| format!("write {}", config.display()))?;
        let step = || format!("start the daemon of {host}");
        let log =
            File::options().create(true).append(true).open(disk(host).join("log")).step(step)?;
        let mut command = Command::new(BINARY);
        command.arg("run").arg("--config").arg(config).stdin(Stdio::null());
        command.stdout(log.try_clone().step(step)?).stderr(log);
        let daemon = namespace.spawn(command).step(step)?;
        self.machines.insert(host.to_owned(), Machine { namespace, daemon });
        Ok(())
    }

    fn agent_file(&self, host: &str, interfaces: &[&str]) -> String {
        let disk = disk(host);
        let checks = self.setup.hosts.get(host).into_iter().flatten();
        // A host may be called `1`, which is a number in YAML. JSON is YAML, and quotes every text.
        let quoted = |text: &str| serde_json::json!(text);
        let checks: Vec<String> =
            checks.map(|check| format!("  {}: {{file: /}}\n", quoted(check.as_str()))).collect();
        let checks =
            if checks.is_empty() { String::new() } else { format!("checks:\n{}", checks.concat()) };
        let allow = match interfaces {
            [] => String::new(),
            names => format!("allow: {{interfaces: {}}}\n", serde_json::json!(names)),
        };
        format!(
            "apiVersion: rendezvip/v1\nkind: Agent\nnode: {}\nsource: {{directory: {}}}\n\
             gossip: {{keyFile: {}}}\nstateDir: {}\n{allow}{checks}",
            quoted(host),
            manifests().display(),
            disk.join("gossip.key").display(),
            disk.join("state").display()
        )
    }

    /// Takes a host's links down and kills all its processes at the same instant.
    fn power_off(&mut self, host: &str) -> io::Result<()> {
        let Some(mut machine) = self.machines.remove(host) else { return Ok(()) };
        let number = self.setup.hosts.keys().position(|name| name == host).unwrap_or_default();
        let on_it = self.networks.iter().enumerate().flat_map(|(at, network)| {
            let own =
                network.interfaces.iter().enumerate().filter(move |(_, (owner, _))| owner == host);
            own.map(move |(position, _)| format!("h{number}-{at}-{position}"))
        });
        let ports: Vec<String> = on_it.chain([format!("h{number}-peers")]).collect();
        let unplugged = ports.clone();
        self.switch.run(move || {
            let mut links = Links::open()?;
            unplugged.iter().try_for_each(|port| links.down(port))
        })?;
        machine.namespace.power_off()?;
        machine.daemon.wait()?;
        // The host boots with new interfaces.
        self.switch.run(move || {
            let mut links = Links::open()?;
            ports.iter().try_for_each(|port| links.delete(port))
        })
    }

    /// The host that claims each VIP now.
    fn claimed(&self) -> BTreeMap<IpAddr, String> {
        let since = now().before(FRESH);
        let of_guest = |(at, guest): (usize, &Guest)| {
            guest.bystander.claimants(since).into_iter().zip(std::iter::repeat(at))
        };
        let all = self.guests.iter().enumerate().flat_map(of_guest);
        all.filter_map(|((vip, mac), network)| Some((vip, self.host_at(network, mac)?.clone())))
            .collect()
    }

    /// The host with a MAC address. A virtual one belongs to the host at the same port of the
    /// bridge.
    fn host_at(&self, network: usize, mac: Mac) -> Option<&String> {
        self.macs.get(&mac).or_else(|| {
            let own: Vec<Mac> = self.macs.keys().copied().collect();
            let beside = self.switch.run(move || {
                let mut links = Links::open().ok()?;
                let port = links.port_of(&bridge(network), mac).ok()?;
                own.into_iter()
                    .find(|own| links.port_of(&bridge(network), *own).is_ok_and(|its| its == port))
            });
            self.macs.get(&beside?)
        })
    }

    /// Waits until each VIP is where it should be. While `dead` is dead, any other host will do.
    fn settle(&self, expected: &BTreeMap<IpAddr, String>, limit: Duration, dead: Option<&str>) {
        // Until then, the last claims of a dead host look like new ones.
        thread::sleep(FRESH);
        let start = now();
        let mut resumed = start;
        let is_right = |claimed: &BTreeMap<IpAddr, String>| {
            expected.iter().all(|(vip, owner)| match dead {
                Some(dead) => claimed.get(vip).is_some_and(|has| has != dead),
                None => claimed.get(vip) == Some(owner),
            })
        };
        while !is_right(&self.claimed()) && now().since(start) < limit {
            if dead.is_none() && now().since(resumed) > IMPATIENT {
                resumed = now();
                // A daemon that is starting takes no command.
                for host in self.machines.keys() {
                    let _ = self.ask(host, &["resume"]);
                }
            }
            thread::sleep(GLANCE);
        }
    }

    /// The host that claims each VIP and answers there.
    fn served(&self) -> BTreeMap<IpAddr, String> {
        /// Longer than the time until a neighbour asks again for an owner that it has lost.
        const ANSWERS: Duration = Duration::from_secs(5);
        let claimed = self.claimed();
        let mut served = BTreeMap::new();
        for guest in &self.guests {
            let mut answering: BTreeSet<IpAddr> =
                guest.vips.iter().filter(|vip| claimed.contains_key(*vip)).copied().collect();
            if guest.is_reachable && !guest.client.answered(&answering, ANSWERS) {
                let report = guest.client.report();
                answering.retain(|vip| report.get(vip).is_some_and(|service| !service.ongoing));
            }
            served
                .extend(answering.iter().filter_map(|vip| Some((*vip, claimed.get(vip)?.clone()))));
        }
        served
    }

    /// The explanations for VIPs that nobody serves.
    fn notes(
        &self,
        served: &BTreeMap<IpAddr, String>,
        dead: Option<&str>,
    ) -> BTreeMap<IpAddr, String> {
        let vips = self.guests.iter().flat_map(|guest| &guest.vips);
        if vips.clone().all(|vip| served.contains_key(vip)) {
            return BTreeMap::new();
        }
        let alive = self.machines.keys().filter(|host| Some(host.as_str()) != dead);
        let status = alive.filter_map(|host| {
            serde_json::from_str::<Snapshot>(&self.ask(host, &["status", "--format", "json"]).ok()?)
                .ok()
        });
        let notes = status
            .flat_map(|status| Arc::unwrap_or_clone(status.vips))
            .filter(|vip| !served.contains_key(&vip.vip.address()));
        notes.filter_map(|vip| Some((vip.vip.address(), vip.note?.message))).collect()
    }

    /// Runs `rendezvip` on a host and returns its output.
    fn ask(&self, host: &str, arguments: &[&str]) -> io::Result<String> {
        let machine = self.machines.get(host).ok_or(io::ErrorKind::NotFound)?;
        let mut command = Command::new(BINARY);
        command.args(arguments).arg("--config").arg(disk(host).join("node.yaml"));
        let output = machine.namespace.output(command)?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// The folder that all nodes read.
fn manifests() -> PathBuf {
    Path::new(ROOT).join("trial/manifests")
}

/// The folder of a host that survives its death. The path of its control socket has room for 107
/// bytes (unix(7)).
fn disk(host: &str) -> PathBuf {
    let folder =
        if host.len() > 32 { Digest::of(host.as_bytes()).short() } else { host.to_owned() };
    Path::new(ROOT).join("trial/disks").join(folder)
}

fn bridge(network: usize) -> String {
    format!("net-{network}")
}

/// The MAC address of an interface: its network, its host (0 for the guest) and its position
/// there.
fn mac(network: usize, host: usize, position: usize) -> Mac {
    let byte = |number: usize| u8::try_from(number).unwrap_or(u8::MAX);
    [0x02, 0, 0x54, byte(network), byte(host), byte(position)]
}

fn private(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_avoid_the_vips() {
        let vips = ["198.18.0.7".parse().unwrap()].into();
        let peers = peers(["a", "b"].into_iter(), &vips);
        assert_eq!(peers["b"].to_string(), "198.19.255.2");
    }
}
