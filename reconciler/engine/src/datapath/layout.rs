//! Computes the kernel's table for VIPs with `spread`: the server of each bucket of clients, and
//! the nodes that get copies because they may have older connections.
//!
//! `servers` remembers only which nodes have shared the clients at each time (a [`Division`]). This
//! file expands those sets into lists with one node for each bucket.

use std::collections::{BTreeMap, BTreeSet};

use super::servers::{Division, Earlier, Servers, Weights};
use crate::host::Spreading;
use rendezvip_placement::spread::{BUCKETS, Buckets};
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// The order of the nodes for each bucket, for the weights of every remembered division.
pub(super) type BucketRankings = BTreeMap<Weights, Buckets>;

/// The number of each node that gets packets, as [`Spreading`] defines it.
type Numbers<'a> = BTreeMap<&'a NodeName, u16>;

const THIS_NODE: u16 = 0;
/// The number of an earlier server that has no connections any more.
const GETS_NOTHING: u16 = u16::MAX;

/// Everything that the table of a VIP follows from. VIPs with equal layouts share a table.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Layout<'a> {
    in_use: &'a Division,
    /// The nodes that may have connections outside of their present buckets.
    with_connections: BTreeSet<&'a NodeName>,
    /// The history. A node that it does not mention may have connections of any bucket.
    earlier: Vec<&'a Earlier>,
}

impl<'a> Layout<'a> {
    /// The layout for a pool without linger.
    pub(crate) fn without_copies(servers: &'a Servers) -> Self {
        Self { in_use: servers.in_use(), with_connections: BTreeSet::new(), earlier: Vec::new() }
    }

    /// A peer that no longer serves gets copies only while it is among the `holders`. A server
    /// reports no connections, so the history alone decides for it.
    pub(crate) fn new(servers: &'a Servers, me: &NodeName, holders: Vec<&'a NodeName>) -> Self {
        let serving: BTreeSet<&NodeName> =
            servers.accepted().nodes.union(&servers.in_use().nodes).collect();
        let mut with_connections = BTreeSet::from_iter(holders);
        with_connections.retain(|node| !serving.contains(node));
        for node in servers.earlier().flat_map(Earlier::nodes) {
            if node == me || serving.contains(node) {
                with_connections.insert(node);
            }
        }
        Self { in_use: servers.in_use(), with_connections, earlier: servers.earlier().collect() }
    }

    /// Lets each node with connections count for all buckets, so that more layouts are equal.
    pub(crate) fn forget_history(&mut self) {
        self.earlier.clear();
    }

    /// The table for these VIPs. It has one list with the present servers, and one for each node
    /// that needs copies from other buckets than its own.
    pub(crate) fn table(
        &self,
        orders: &BucketRankings,
        me: &NodeName,
        vips: Vec<Vip>,
    ) -> Spreading {
        let mut others: BTreeSet<&NodeName> = self.in_use.nodes.iter().collect();
        others.extend(&self.with_connections);
        others.remove(me);
        let mut numbers: Numbers<'_> = others.iter().copied().zip(1..GETS_NOTHING).collect();
        numbers.insert(me, THIS_NODE);

        let servers = nodes_of_rank(0, self.in_use, orders, &numbers);
        let to: Vec<u16> = servers.iter().map(|server| server.unwrap_or(THIS_NODE)).collect();
        let history = self.history(orders, &numbers);
        let mut before = Vec::new();
        for node in &self.with_connections {
            let number = numbers[node];
            let is_mentioned = self.earlier.iter().any(|place| place.nodes().contains(node));
            let mut copies = to.clone();
            for (bucket, copy) in copies.iter_mut().enumerate() {
                if !is_mentioned || history.iter().any(|nodes| nodes[bucket] == Some(number)) {
                    *copy = number;
                }
            }
            if copies != to {
                before.push(copies);
            }
        }
        let nodes = others.into_iter().cloned().collect();
        Spreading { vips, by_port: self.in_use.by_port, nodes, to, before }
    }

    /// The history as lists with a node for each bucket.
    fn history(&self, orders: &BucketRankings, numbers: &Numbers<'_>) -> Vec<Vec<Option<u16>>> {
        let mut lists = Vec::new();
        for place in &self.earlier {
            // Earlier buckets mean nothing if the kernel hashes other fields now.
            match place {
                Earlier::Servers(division) if division.by_port == self.in_use.by_port => {
                    lists.push(nodes_of_rank(0, division, orders, numbers));
                }
                Earlier::Substitutes(division) if division.by_port == self.in_use.by_port => {
                    lists.push(nodes_of_rank(1, division, orders, numbers));
                }
                _ => {
                    for node in place.nodes() {
                        lists.push(vec![numbers.get(node).copied(); BUCKETS]);
                    }
                }
            }
        }
        lists
    }
}

/// For each bucket, the number of the division's node that has this rank. The best rank is 0.
fn nodes_of_rank(
    rank: usize,
    division: &Division,
    orders: &BucketRankings,
    numbers: &Numbers<'_>,
) -> Vec<Option<u16>> {
    orders[&division.weights].numbers_of_rank(rank, |node| {
        division.nodes.contains(node).then(|| numbers.get(node).copied().unwrap_or(GETS_NOTHING))
    })
}
