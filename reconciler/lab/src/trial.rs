//! A trial of any cluster: it starts in namespaces, each host fails once, and somebody watches who
//! serves each VIP.
//!
//! In: manifests, the VIPs with the interfaces that carry them, and the expected owners. Out: a
//! [`Round`] for the start and for each failure. Not here: where the manifests come from, and the
//! report (`import` of the command line).
//!
//! Every network with VIPs is a bridge of its own, with a client that asks for the VIPs and pings
//! them. The nodes talk over another bridge, as their real addresses say nothing about the networks
//! between them. They read the manifests from a directory.

pub mod networks;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use ipnet::IpNet;

use super::namespace::ROOT;
use super::owners::Owners;
use super::testbed::Namespaces;
use super::testbed::layout::{HostLayout, Lan, Layout, Port, StandIn, mac};
use super::testbed::rounds::{self, Event};
use super::{LabError, Step};
use networks::{Carried, networks};

/// Maximum number of hosts. All of them share the processors of one machine.
pub const MAX_HOSTS: usize = 16;

/// How long a cluster may take to serve every VIP from its expected node, at the start and after a
/// host's return.
const FORMS: Duration = Duration::from_secs(40);
/// How long the other hosts may take to replace a dead one.
const TAKES_OVER: Duration = Duration::from_secs(15);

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
    let manifests = Path::new(ROOT).join("manifests");
    for (path, text) in &setup.files {
        let path = manifests.join(path);
        let step = || format!("write {}", path.display());
        fs::create_dir_all(path.parent().unwrap_or(&path)).step(step)?;
        fs::write(&path, text).step(step)?;
    }
    let source = format!("{{directory: {}}}", manifests.display());
    let mut hosts = Namespaces::new(layout(setup), source)?;
    let names: Vec<String> = setup.hosts.keys().cloned().collect();
    let mut events = vec![Event::Start];
    events.extend(names.iter().flat_map(|host| [Event::Failure(host), Event::Return(host)]));
    // Nothing follows the last host's return.
    events.pop();

    let mut before = Owners::new();
    for event in events {
        let dead = event.dead();
        let planned = expected(dead);
        // After a failure, any other host will do.
        let is_expected = |owners: &Owners| {
            planned.iter().all(|(vip, planned)| {
                owners.get(vip).is_some_and(|owner| dead.is_some() || owner == planned)
            })
        };
        let limit = if dead.is_some() { TAKES_OVER } else { FORMS };
        let after = rounds::play(&mut hosts, &names, event, limit, &is_expected)?.owners;
        if !matches!(event, Event::Return(_)) {
            let mut notes = rounds::notes(&hosts, &names);
            notes.retain(|vip, _| !after.contains_key(vip));
            tell(&Round { dead: dead.map(str::to_owned), before, after: after.clone(), notes });
        }
        before = after;
    }
    Ok(())
}

/// The networks of the VIPs, and a last one for the nodes.
fn layout(setup: &Setup) -> Layout {
    let networks = networks(&setup.carried);
    let vips = setup.carried.iter().flat_map(|carried| carried.vips.iter().copied()).collect();
    let peers = peers(setup.hosts.keys().map(String::as_str), &vips);
    let mut layout = Layout::default();
    for network in &networks {
        let pinged = if network.is_ambiguous { BTreeSet::new() } else { network.vips.clone() };
        let vips = network.vips.clone();
        layout.lans.push(Lan { vips, pinged, client: network.addresses(0), ..Lan::default() });
    }
    layout.lans.push(Lan::default());
    for (seat, (name, checks)) in (1..).zip(&setup.hosts) {
        let mut host = HostLayout {
            name: name.clone(),
            seat,
            checks: checks.iter().map(|check| (check.clone(), StandIn::File)).collect(),
            check_names: checks.clone(),
            ..HostLayout::default()
        };
        for (lan, network) in networks.iter().enumerate() {
            let own = network.interfaces.iter().enumerate().filter(|(_, (owner, _))| owner == name);
            for (position, (_, interface)) in own {
                // The first address belongs to the client.
                let addresses = network.addresses(position + 1);
                let mac = mac(lan, seat, position);
                host.ports.push(Port { lan, interface: interface.clone(), mac, addresses });
                host.allowed.push(interface.clone());
            }
        }
        let lan = networks.len();
        let addresses = vec![talk_net(peers[name])];
        host.ports.push(Port { lan, interface: TALK.into(), mac: mac(lan, seat, 0), addresses });
        layout.hosts.push(host);
    }
    layout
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
