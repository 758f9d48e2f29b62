//! A segment: a switch with nodes, a client and a bystander, and their faults.
//!
//! In: node names. Out: hosts with addresses on one bridge, and faults: cables, power,
//! loss and partitions.
//! Not here: the programs on the nodes (`cluster`), measurements (`client`, `bystander`).

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::IpNet;

use rendezvip_lab::cables::{connect, shorten_neighbour_queues};
use rendezvip_lab::faults::{self, Direction, Fault, Frames};
use rendezvip_lab::link::{Counters, Links, Mac};
use rendezvip_lab::namespace::{Host, ROOT};
use rendezvip_lab::{LabError, Step};

/// The bridge that VIPs are on.
const LAN: &str = "lan";
/// The bridge of a separate gossip network.
const BACK: &str = "back";

/// The client's place on the segment.
const CLIENT: u8 = 240;
/// The bystander's place on the segment.
const BYSTANDER: u8 = 241;

/// The number of a host on the segment, which determines its addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seat(u8);

impl Seat {
    /// The seats of the nodes, in their order.
    fn of_nodes() -> impl Iterator<Item = Self> {
        (10..).map(Self)
    }

    /// 10.99.0.N.
    pub const fn v4(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 99, 0, self.0)
    }

    /// fd99::N, the digits of N read as hexadecimal.
    pub fn v6(self) -> Ipv6Addr {
        let digits = u16::from(self.0);
        Ipv6Addr::new(
            0xfd99,
            0,
            0,
            0,
            0,
            0,
            0,
            digits / 100 * 256 + digits / 10 % 10 * 16 + digits % 10,
        )
    }

    /// 10.98.0.N, on the gossip network.
    pub(crate) const fn back(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 98, 0, self.0)
    }

    /// The MAC address of eth0.
    pub const fn mac(self) -> Mac {
        [0x02, 0, 0x0a, 0x63, 0, self.0]
    }

    /// The MAC address of eth1.
    const fn back_mac(self) -> Mac {
        [0x02, 0, 0x0a, 0x62, 0, self.0]
    }

    fn networks(self) -> [IpNet; 2] {
        [net(self.v4().into(), 16), net(self.v6().into(), 64)]
    }
}

fn net(address: IpAddr, prefix: u8) -> IpNet {
    IpNet::new(address, prefix).unwrap_or_else(|_| IpNet::from(address))
}

/// A node of the segment: a host that can crash, freeze and lose its cable.
#[derive(Debug)]
pub struct Node {
    name: String,
    seat: Seat,
    host: Host,
    with_back: bool,
}

impl Node {
    /// The node's name, which is its host name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The node's seat, which determines its addresses.
    pub const fn seat(&self) -> Seat {
        self.seat
    }

    /// The node's namespaces.
    pub const fn host(&self) -> &Host {
        &self.host
    }

    /// The node's disk: a directory that survives the host's processes and reboots.
    pub fn disk(&self) -> PathBuf {
        Path::new(ROOT).join("disks").join(&self.name)
    }

    /// The node's port on the switch.
    pub fn port(&self) -> String {
        format!("lan-{}", self.seat.0)
    }

    fn back_port(&self) -> String {
        format!("back-{}", self.seat.0)
    }

    /// The node's ports on all bridges.
    fn all_ports(&self) -> Vec<String> {
        if self.with_back { vec![self.port(), self.back_port()] } else { vec![self.port()] }
    }
}

/// A layer-2 segment with hosts, removed when it is dropped.
#[derive(Debug)]
pub struct Segment {
    switch: Host,
    nodes: Vec<Node>,
    client: Host,
    bystander: Host,
    faults: Vec<Fault>,
}

impl Segment {
    /// Creates a segment with a node for each name. `gossip_network` gives each a second interface
    /// on another bridge.
    pub fn new(names: &[&str], gossip_network: bool) -> Result<Self, LabError> {
        let switch = Host::new("switch")?;
        switch
            .run(move || {
                let mut links = Links::open()?;
                links.up("lo")?;
                links.bridge(LAN)?;
                if gossip_network { links.bridge(BACK) } else { Ok(()) }
            })
            .step(|| "lay the bridges".to_owned())?;
        let client = guest(&switch, "client", Seat(CLIENT))?;
        let bystander = guest(&switch, "bystander", Seat(BYSTANDER))?;
        let mut segment = Self { switch, nodes: Vec::new(), client, bystander, faults: Vec::new() };
        for (seat, name) in Seat::of_nodes().zip(names) {
            let host = Host::new(name)?;
            let node = Node { name: (*name).to_owned(), seat, host, with_back: gossip_network };
            fs::create_dir_all(node.disk()).step(|| format!("make the disk of {name}"))?;
            plug(&segment.switch, &node)?;
            segment.nodes.push(node);
        }
        Ok(segment)
    }

    /// The nodes, in the order in which they were named.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The node of that name.
    ///
    /// # Panics
    /// If the segment has no node of that name.
    pub fn node(&self, name: &str) -> &Node {
        self.nodes
            .iter()
            .find(|node| node.name == name)
            .unwrap_or_else(|| panic!("the segment has no node `{name}`"))
    }

    /// The node that a MAC address belongs to.
    pub fn who(&self, mac: Mac) -> Option<&Node> {
        self.nodes.iter().find(|node| node.seat.mac() == mac)
    }

    /// The namespaces of the bridges.
    pub const fn switch(&self) -> &Host {
        &self.switch
    }

    /// The client's host.
    pub const fn client(&self) -> &Host {
        &self.client
    }

    /// The bystander's host.
    pub const fn bystander(&self) -> &Host {
        &self.bystander
    }

    /// The bystander's own addresses.
    pub fn bystander_addresses(&self) -> [IpAddr; 2] {
        [Seat(BYSTANDER).v4().into(), Seat(BYSTANDER).v6().into()]
    }

    /// The bystander's MAC address.
    pub const fn bystander_mac() -> Mac {
        Seat(BYSTANDER).mac()
    }

    /// Unplugs a node's eth0 from the switch, which takes its carrier away.
    pub fn pull_cable(&self, name: &str) -> io::Result<()> {
        let port = self.node(name).port();
        self.switch.run(move || Links::open()?.down(&port))
    }

    /// Plugs a node's eth0 in again.
    pub fn plug_cable(&self, name: &str) -> io::Result<()> {
        let port = self.node(name).port();
        self.switch.run(move || Links::open()?.up(&port))
    }

    /// Powers a node off: its link is down and all its processes are dead at the same instant.
    pub fn power_off(&self, name: &str) -> io::Result<()> {
        let node = self.node(name);
        let ports = node.all_ports();
        self.switch.run(move || {
            let mut links = Links::open()?;
            ports.iter().try_for_each(|port| links.down(port))
        })?;
        node.host.power_off()
    }

    /// Powers a node on: it boots with new namespaces and its old disk.
    pub fn power_on(&mut self, name: &str) -> Result<(), LabError> {
        let position = self
            .nodes
            .iter()
            .position(|node| node.name == name)
            .unwrap_or_else(|| panic!("no node `{name}`"));
        let old = &self.nodes[position];
        let ports = old.all_ports();
        self.switch
            .run(move || {
                let mut links = Links::open()?;
                ports.iter().try_for_each(|port| links.delete(port))
            })
            .step(|| format!("unplug {name}"))?;
        let node = Node {
            name: name.to_owned(),
            seat: old.seat,
            host: Host::new(name)?,
            with_back: old.with_back,
        };
        plug(&self.switch, &node)?;
        self.nodes[position] = node;
        // The rules went with the old port.
        self.apply().step(|| format!("put the faults of {name} back"))
    }

    /// Drops `percent` of these frames to or from a node's eth0 from now on.
    pub fn lose(
        &mut self,
        name: &str,
        direction: Direction,
        frames: Frames,
        percent: u8,
    ) -> io::Result<()> {
        let port = self.node(name).port();
        self.faults.push(Fault { port, direction, frames, percent });
        self.apply()
    }

    /// Drops everything that `from` sends to `to`, but not the other direction.
    pub fn deafen(&mut self, to: &str, from: &str) -> io::Result<()> {
        let mac = self.node(from).seat.mac();
        self.lose(to, Direction::In, Frames::From(mac), 100)
    }

    /// Drops all frames between the nodes of `left` and those of `right`. Other hosts reach both.
    pub fn partition(&mut self, left: &[&str], right: &[&str]) -> io::Result<()> {
        for one in left {
            for other in right {
                self.deafen(one, other)?;
                self.deafen(other, one)?;
            }
        }
        Ok(())
    }

    /// Pauses a host as a hypervisor does: its processes stop, and its port forwards nothing. This
    /// ends all other loss, too.
    pub fn pause(&mut self, name: &str, span: Duration) -> io::Result<()> {
        self.silence([self.node(name).port()])?;
        self.node(name).host.stop_all()?;
        std::thread::sleep(span);
        self.heal()?;
        self.node(name).host.continue_all()
    }

    /// The switch forwards nothing from or to any node for a while, and all links stay up. This
    /// ends all other loss, too.
    pub fn hiccup(&mut self, span: Duration) -> io::Result<()> {
        self.silence(self.nodes.iter().map(Node::port).collect::<Vec<_>>())?;
        std::thread::sleep(span);
        self.heal()
    }

    fn silence(&mut self, ports: impl IntoIterator<Item = String>) -> io::Result<()> {
        for port in ports {
            for direction in [Direction::In, Direction::Out] {
                let port = port.clone();
                self.faults.push(Fault { port, direction, frames: Frames::All, percent: 100 });
            }
        }
        self.apply()
    }

    /// Ends all loss. Unplugged cables stay unplugged.
    pub fn heal(&mut self) -> io::Result<()> {
        self.faults.clear();
        self.apply()
    }

    /// Frames that a node's eth0 has sent and received.
    pub fn counters(&self, name: &str) -> io::Result<Counters> {
        let port = self.node(name).port();
        let port = self.switch.run(move || Links::open()?.counters(&port))?;
        Ok(Counters { received: port.sent, sent: port.received })
    }

    fn apply(&self) -> io::Result<()> {
        let faults = self.faults.clone();
        self.switch.run(move || faults::set(&faults))
    }
}

/// A host that is not a node: the client or the bystander.
fn guest(switch: &Host, name: &str, seat: Seat) -> Result<Host, LabError> {
    let host = Host::new(name)?;
    // Skip duplicate address detection, which takes a second.
    host.run(|| fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0"))
        .step(|| format!("set up IPv6 of {name}"))?;
    connect(
        switch,
        &host,
        LAN,
        &format!("lan-{}", seat.0),
        "eth0",
        seat.mac(),
        seat.networks().to_vec(),
    )
    .step(|| format!("plug {name} into the switch"))?;
    Ok(host)
}

fn plug(switch: &Host, node: &Node) -> Result<(), LabError> {
    let seat = node.seat;
    let step = || format!("plug {} into the switch", node.name);
    connect(switch, &node.host, LAN, &node.port(), "eth0", seat.mac(), seat.networks().to_vec())
        .step(step)?;
    node.host.run(|| shorten_neighbour_queues("eth0")).step(step)?;
    if node.with_back {
        let back = vec![net(seat.back().into(), 16)];
        connect(switch, &node.host, BACK, &node.back_port(), "eth1", seat.back_mac(), back)
            .step(step)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seats_addresses_show_its_number() {
        assert_eq!(Seat(10).v4().to_string(), "10.99.0.10");
        assert_eq!(Seat(10).v6().to_string(), "fd99::10");
        assert_eq!(Seat(241).v6().to_string(), "fd99::241");
    }
}
