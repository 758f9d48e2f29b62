//! Distributes the clients of a pool with `spread` over the nodes. Clients are hashed into 1,024
//! buckets, and one node serves each bucket. The VIP's owner still answers ARP.
//!
//! A node's place in the order of a bucket is its rank for the bucket's number, as for a VIP
//! (`ranking`). So a node that dies moves only the buckets that it served, and every node computes
//! the same table. The kernel finds the bucket by jhash (`include/linux/jhash.h`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::eligibility::{Eligibility, eligibility};
use crate::hash::{Hash, Score};
use crate::node_eligibility::NodeEligibility;
use rendezvip_manifest::desired::{Desired, Spread};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::{Family, Findings};

/// Number of buckets: a node's share is within a few percent of its weight.
pub const BUCKETS: usize = 1024;
/// Seed of the hash over clients.
pub const SEED: u32 = 0x7265_7a76;

/// The order of the nodes for each bucket.
#[derive(Debug, Clone)]
pub struct Buckets {
    names: Vec<NodeName>,
    orders: Vec<Box<[u16]>>,
}

impl Buckets {
    /// Ranks the declared nodes for each bucket. This takes a SHA-256 per bucket and node.
    pub fn new(desired: &Desired) -> Self {
        let nodes = desired.nodes.iter().zip(0..u16::MAX).filter(|((_, node), _)| node.weight > 0);
        let nodes: Vec<(&str, u8, u16)> =
            nodes.map(|((name, node), at)| (name.as_str(), node.weight, at)).collect();
        let weighted = nodes.windows(2).any(|pair| pair[0].1 != pair[1].1);
        let mut orders = Vec::with_capacity(BUCKETS);
        for bucket in 0..BUCKETS {
            let text = bucket.to_string();
            let mut scores = Vec::with_capacity(nodes.len());
            for &(name, weight, index) in &nodes {
                let hash = Hash::of(name, &text);
                let score =
                    if weighted { Score::new(hash, weight) } else { Score::unweighted(hash) };
                scores.push((score, index));
            }
            scores.sort_unstable();
            orders.push(scores.into_iter().map(|(_, index)| index).collect());
        }
        Self { names: desired.nodes.keys().cloned().collect(), orders }
    }

    /// The order of the nodes for each bucket.
    pub(crate) fn orders(&self) -> impl Iterator<Item = impl Iterator<Item = &NodeName> + Clone> {
        self.orders.iter().map(|order| order.iter().map(|node| &self.names[usize::from(*node)]))
    }

    /// The `rank`-th best server of each bucket, where 0 is the best. `number_of` gives the
    /// caller's number for each server, and `None` for other nodes. The result has these numbers.
    pub fn numbers_of_rank(
        &self,
        rank: usize,
        number_of: impl Fn(&NodeName) -> Option<u16>,
    ) -> Vec<Option<u16>> {
        let numbers: Vec<Option<u16>> = self.names.iter().map(number_of).collect();
        self.orders
            .iter()
            .map(|order| order.iter().filter_map(|node| numbers[usize::from(*node)]).nth(rank))
            .collect()
    }

    /// The first node of each bucket's order that may serve it.
    pub(crate) fn servers(
        &self,
        may_serve: impl Fn(&NodeName) -> bool,
    ) -> impl Iterator<Item = Option<&NodeName>> {
        self.orders().map(move |mut names| names.find(|name| may_serve(name)))
    }
}

/// The nodes that serve clients of a VIP with `spread`. `member` returns the eligibility of a
/// member of the view.
pub fn servers<'a>(
    desired: &Desired,
    pool: &PoolName,
    vip: Vip,
    member: impl Fn(&NodeName) -> Option<&'a NodeEligibility>,
) -> BTreeSet<NodeName> {
    let declared = desired.pools.get(pool).filter(|pool| pool.spread != Spread::None);
    let Some(declared) = declared else { return BTreeSet::new() };
    // The addresses of an ordinary pool share one table of buckets, so the first decides for all.
    let vip = match declared.addresses.first() {
        Some(first) if !declared.is_on_demand() => *first,
        _ => vip,
    };
    let mut eligible = BTreeSet::new();
    let mut spares = BTreeSet::new();
    let mut finishing = BTreeSet::new();
    let mut last_resorts = BTreeSet::new();
    for node in desired.nodes.keys() {
        let tier = match eligibility(desired, member(node), node, pool, vip) {
            Eligibility::Eligible => &mut eligible,
            Eligibility::Spare => &mut spares,
            Eligibility::Finishing => &mut finishing,
            Eligibility::LastResort(_) => &mut last_resorts,
            Eligibility::No(_) => continue,
        };
        tier.insert(node.clone());
    }
    [eligible, spares, finishing, last_resorts]
        .into_iter()
        .find(|tier| !tier.is_empty())
        .unwrap_or_default()
}

/// The share of each node that serves clients of a VIP, in per cent; empty without `spread`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Shares(BTreeMap<NodeName, u8>);

impl Shares {
    /// The nodes with a share.
    pub fn into_nodes(self) -> impl Iterator<Item = NodeName> {
        self.0.into_keys()
    }
    /// Does the owner serve all clients?
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Shares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (node, percent)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{node} {percent} %")?;
        }
        Ok(())
    }
}

/// A client: an address, and the port of one of its TCP connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Client {
    address: IpAddr,
    port: Option<u16>,
}

impl FromStr for Client {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(socket) = text.parse::<SocketAddr>() {
            return Ok(Self { address: socket.ip().to_canonical(), port: Some(socket.port()) });
        }
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(Self { address: address.to_canonical(), port: None });
        }
        Err(format!(
            "`{text}` is not of the form 198.51.100.7, 198.51.100.7:40312 or [2001:db8::7]:40312"
        ))
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => SocketAddr::new(self.address, port).fmt(f),
            None => self.address.fmt(f),
        }
    }
}

impl From<Client> for String {
    fn from(client: Client) -> Self {
        client.to_string()
    }
}

impl TryFrom<String> for Client {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The node that serves one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Served {
    /// The client.
    pub client: Client,
    /// The node that serves the client; `None` while no node does.
    pub server: Option<NodeName>,
    /// The client's TCP connections are spread by their ports, and none was named: `server` gets
    /// everything else.
    pub tcp_by_port: bool,
}

/// The nodes that serve the clients of one VIP.
#[derive(Debug)]
pub struct ClientMap<'a> {
    owner: Option<&'a NodeName>,
    spread: Spread,
    nodes: BTreeSet<NodeName>,
    buckets: Option<&'a Buckets>,
    /// The servers that get no packets from the owner.
    unreachable: BTreeSet<NodeName>,
}

impl<'a> ClientMap<'a> {
    /// The map for a VIP of this pool. `buckets` are those of `desired`, and `owner` answers ARP
    /// for the VIP.
    pub fn new(
        desired: &Desired,
        buckets: Option<&'a Buckets>,
        pool: &PoolName,
        vip: Vip,
        owner: Option<&'a NodeName>,
        member: impl Fn(&NodeName) -> Option<&'a NodeEligibility>,
    ) -> Self {
        let spread = desired.pools.get(pool).map(|pool| pool.spread).unwrap_or_default();
        let mut nodes = servers(desired, pool, vip, member);
        // Until its VIPs have moved, an owner serves its share.
        nodes.extend(owner.cloned());
        Self { owner, spread, nodes, buckets, unreachable: BTreeSet::new() }
    }

    /// Gives the owner the clients of the servers that it cannot forward packets to.
    #[must_use]
    pub fn with_blocked_paths(mut self, of_owner: Option<&Findings>, vip: Vip) -> Self {
        let Some(findings) = of_owner else { return self };
        self.unreachable.clone_from(&self.nodes);
        self.unreachable.retain(|node| findings.avoids(node, Family::of(vip.address())));
        self
    }

    /// The node of each bucket; nothing without `spread`.
    fn by_bucket(&self) -> impl Iterator<Item = Option<&NodeName>> {
        let buckets = if self.spread == Spread::None { None } else { self.buckets };
        let servers = buckets.into_iter().flat_map(move |buckets| {
            buckets.servers(move |node: &NodeName| self.nodes.contains(node))
        });
        servers.map(move |server| match server {
            Some(node) if self.unreachable.contains(node) => self.owner,
            server => server,
        })
    }

    /// The share of each node.
    pub fn shares(&self) -> Shares {
        let mut counts: BTreeMap<NodeName, usize> = BTreeMap::new();
        for node in self.by_bucket().flatten() {
            *counts.entry(node.clone()).or_default() += 1;
        }
        let percent = |count: usize| ((count * 100 + BUCKETS / 2) / BUCKETS) as u8;
        Shares(counts.into_iter().map(|(node, count)| (node, percent(count))).collect())
    }

    /// The node that serves a client.
    pub fn of(&self, client: Client) -> Served {
        let by_port = self.spread == Spread::Flows;
        let server = match self.spread {
            Spread::None => self.owner,
            // Without an owner no packet reaches any node.
            _ if self.owner.is_none() => None,
            Spread::Clients => self.by_bucket().nth(bucket_of(client.address, None)).flatten(),
            Spread::Flows => self.by_bucket().nth(bucket_of(client.address, client.port)).flatten(),
        };
        Served { client, server: server.cloned(), tcp_by_port: by_port && client.port.is_none() }
    }
}

/// The bucket of a client: by its address, and by its port if there is one.
pub(crate) fn bucket_of(client: IpAddr, port: Option<u16>) -> usize {
    let mut key = match client {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    };
    if let Some(port) = port {
        key.extend(port.to_be_bytes());
        // nftables pads each part of a concatenation to four bytes.
        key.extend([0; 2]);
    }
    // The kernel scales a hash to a range by multiplication (`reciprocal_scale`).
    ((u64::from(jhash(&key, SEED)) * BUCKETS as u64) >> 32) as usize
}

/// Bob Jenkins' lookup3, as the kernel has it. The length is a multiple of four.
fn jhash(key: &[u8], seed: u32) -> u32 {
    let word = |at: usize| {
        key.get(at..at + 4)
            .map_or(0, |bytes| u32::from_ne_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    };
    let begin = 0xdead_beef_u32.wrapping_add(key.len() as u32).wrapping_add(seed);
    let mut a = begin;
    let mut b = begin;
    let mut c = begin;
    let mut at = 0;
    while key.len() - at > 12 {
        a = a.wrapping_add(word(at));
        b = b.wrapping_add(word(at + 4));
        c = c.wrapping_add(word(at + 8));
        mix_step(&mut a, &mut c, b, 4);
        mix_step(&mut b, &mut a, c, 6);
        mix_step(&mut c, &mut b, a, 8);
        mix_step(&mut a, &mut c, b, 16);
        mix_step(&mut b, &mut a, c, 19);
        mix_step(&mut c, &mut b, a, 4);
        at += 12;
    }
    if at == key.len() {
        return c;
    }
    a = a.wrapping_add(word(at));
    b = b.wrapping_add(word(at + 4));
    c = c.wrapping_add(word(at + 8));
    let mix = |x: u32, y: u32, turn: u32| (x ^ y).wrapping_sub(y.rotate_left(turn));
    c = mix(c, b, 14);
    a = mix(a, c, 11);
    b = mix(b, a, 25);
    c = mix(c, b, 16);
    a = mix(a, c, 4);
    b = mix(b, a, 14);
    mix(c, b, 24)
}

/// One of the six steps with which lookup3 mixes a block of twelve bytes.
const fn mix_step(x: &mut u32, y: &mut u32, z: u32, rotation: u32) {
    *x = x.wrapping_sub(*y) ^ y.rotate_left(rotation);
    *y = y.wrapping_add(z);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{cluster, everybody, pool};
    use rendezvip_manifest::desired::Pool;
    use rendezvip_types::digest::Digest;

    /// A program in another language computed these, and asked a kernel who served.
    #[test]
    fn buckets_match_independent_implementation() {
        let buckets = Buckets::new(&cluster(&["n1", "n2", "n3"]));
        let owners: String =
            buckets.servers(|_| true).map(|node| &node.unwrap().as_str()[1..]).collect();
        assert_eq!(owners[..20], *"11312213312331232323");
        let digest = "sha256:2fd5d73fa79d1918d72baec6923220932cfb5242a427503a6899eaafbe5796f1";
        assert_eq!(Digest::of(owners.as_bytes()).to_string(), digest);
        let clients = [
            ("198.51.100.7", 40312),
            ("10.99.0.13", 1),
            ("2001:db8:1::2", 65535),
            ("fd99::13", 443),
        ];
        let of = |(client, port): (&str, u16)| bucket_of(client.parse().unwrap(), Some(port));
        assert_eq!(clients.map(of), [146, 48, 630, 222]);
    }

    #[test]
    fn share_follows_weight_and_death_moves_only_its_buckets() {
        let buckets = Buckets::new(&cluster(&["a=1", "b=1", "c=2", "w=0"]));
        let all: Vec<_> = buckets.servers(|_| true).flatten().map(NodeName::as_str).collect();
        let share =
            |node: &str| all.iter().filter(|server| **server == node).count() * 100 / BUCKETS;
        assert!(
            (20..=30).contains(&share("a"))
                && (20..=30).contains(&share("b"))
                && (45..=55).contains(&share("c"))
        );
        assert_eq!(share("w"), 0, "a witness serves nobody");
        let left = buckets.servers(|node| node.as_str() != "c").flatten().map(NodeName::as_str);
        assert!(all.iter().zip(left).all(|(before, now)| *before == "c" || *before == now));
    }

    #[test]
    fn client_is_served_by_the_node_of_its_bucket() {
        let mut desired = cluster(&["n1", "n2", "n3"]);
        let web: PoolName = "web".parse().unwrap();
        desired.pools.insert(web.clone(), Pool { spread: Spread::Flows, ..pool("10.0.0.1", 1) });
        let buckets = Buckets::new(&desired);
        let members = everybody(&desired);
        let owner = "n2".parse().unwrap();
        let service = |desired: &Desired, owner: Option<&NodeName>| {
            let vip = desired.pools[&web].addresses[0];
            let map = ClientMap::new(desired, Some(&buckets), &web, vip, owner, |node| {
                members.get(node).map(|it| &**it)
            });
            let served = |client: &str| {
                let served = map.of(client.parse().unwrap());
                (served.server.map(|node| node.to_string()).unwrap_or_default(), served.tcp_by_port)
            };
            let clients = ["198.51.100.7:40312", "[fd99::13]:443", "198.51.100.7"].map(served);
            (map.shares().to_string(), clients)
        };
        let node = |name: &str, by_port| (name.to_owned(), by_port);
        let servers: Vec<_> =
            buckets.servers(|_| true).flatten().map(ToString::to_string).collect();
        let address = bucket_of("198.51.100.7".parse().unwrap(), None);
        let (shares, clients) = service(&desired, Some(&owner));
        assert_eq!(shares.matches(" %").count(), 3, "{shares}");
        assert_eq!(
            clients,
            [node(&servers[146], false), node(&servers[222], false), node(&servers[address], true)]
        );
        assert_eq!(service(&desired, None).1[0].0, "", "nobody answers ARP");
        desired.pools.get_mut(&web).unwrap().spread = Spread::None;
        assert_eq!(
            service(&desired, Some(&owner)),
            (String::new(), [(); 3].map(|()| node("n2", false)))
        );
    }

    #[test]
    fn client_is_read_as_it_is_written() {
        for text in ["198.51.100.7", "198.51.100.7:40312", "2001:db8::7", "[2001:db8::7]:40312"] {
            assert_eq!(text.parse::<Client>().unwrap().to_string(), text);
        }
        assert_eq!("::ffff:10.0.0.1".parse::<Client>().unwrap().to_string(), "10.0.0.1");
        assert!("10.0.0.1:".parse::<Client>().unwrap_err().contains("`10.0.0.1:`"));
    }
}
