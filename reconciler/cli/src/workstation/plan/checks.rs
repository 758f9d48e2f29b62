//! Known abilities of the nodes: their subnets, and the checks that they pass.
//!
//! In: the status of the running cluster, and with `--try-checks` the services themselves. Out:
//! results for the forecast and for people.
//! Not here: the effect on owners (`placement`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use ipnet::IpNet;
use serde::Serialize;

use super::forwarding::ForwardingFacts;
use super::services::ServiceFacts;
use crate::shared::this_host;
use rendezvip_agent::host::addresses::subnet;
use rendezvip_agent::programs::checks::run_once;
use rendezvip_agent::segment::next_hop;
use rendezvip_manifest::check::Check;
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_status::roster::RosterStatus;
use rendezvip_status::snapshot::{MemberState, MemberStatus, Snapshot, VipState};
use rendezvip_status::undefined_checks::{self, UndefinedCheck};
use rendezvip_types::name::{CheckName, NodeName, PoolName};
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;

/// The latest result of each check on each node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Results {
    passes: BTreeMap<CheckName, BTreeMap<NodeName, bool>>,
    /// The status of each node. Empty without a running cluster.
    hosts: BTreeMap<NodeName, MemberStatus>,
    /// Whether each VIP of the status has an owner, or is on its way to one.
    served: Arc<BTreeMap<Vip, bool>>,
    /// The use of addresses by Kubernetes Services.
    pub services: Arc<ServiceFacts>,
    /// The nodes' findings about their forwarding.
    pub forwarding: Arc<ForwardingFacts>,
    /// The roster of a running cluster with `nodesFrom`.
    pub roster: Option<Arc<RosterStatus>>,
}

/// The nodes that pass a check of a pool, those that fail it, and those of which nobody knows.
#[derive(Debug, Serialize)]
pub(crate) struct CheckRow<'a> {
    /// The pool.
    pub pool: &'a PoolName,
    /// The check as the pool declares it, or its name in the node configurations.
    pub check: String,
    /// Nodes that pass it.
    pub passes: Vec<&'a NodeName>,
    /// Nodes that fail it.
    pub fails: Vec<&'a NodeName>,
    /// Nodes that have not run it yet.
    pub unknown: Vec<&'a NodeName>,
}

/// The nodes that may own a pool.
fn candidates<'a>(desired: &'a Desired, pool: &Pool) -> impl Iterator<Item = &'a NodeName> {
    desired
        .nodes
        .iter()
        .filter(|(_, node)| node.weight > 0 && pool.selects(node))
        .map(|(name, _)| name)
}

impl Results {
    /// Whether the results come from a running cluster.
    pub(crate) fn has_status(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Whether a VIP has an owner or is on its way to one, if the status lists the VIP.
    pub(crate) fn is_served(&self, vip: Vip) -> Option<bool> {
        // A Service without endpoints still depends on its address.
        if self.services.is_idle(vip) {
            return Some(!self.services.users(&[vip]).is_empty());
        }
        self.served.get(&vip).copied()
    }

    /// Whether a check passes on a node, if the check has run there.
    pub(crate) fn passes(&self, check: &CheckName, node: &NodeName) -> Option<bool> {
        self.passes.get(check)?.get(node).copied()
    }

    /// The status of a node in the running cluster.
    pub(crate) fn host(&self, node: &NodeName) -> Option<&MemberStatus> {
        self.hosts.get(node)
    }

    /// The default gateways that the nodes report.
    pub(crate) fn gateways(&self) -> impl Iterator<Item = (&NodeName, IpAddr)> {
        self.hosts.iter().flat_map(|(node, host)| host.gateways.iter().map(move |it| (node, *it)))
    }

    /// The subnets that the nodes have published.
    pub(crate) fn subnets(&self) -> BTreeSet<IpNet> {
        self.hosts.values().flat_map(|host| host.subnets.values().flatten()).copied().collect()
    }

    /// Whether this node has published no subnets, although others have.
    pub(crate) fn lacks_subnets(&self, node: &NodeName) -> bool {
        self.hosts.get(node).is_none_or(|host| host.subnets.is_empty())
            && self.hosts.values().any(|host| !host.subnets.is_empty())
    }

    /// The failover time that a node reports.
    pub(crate) fn failover_time(&self, node: &NodeName) -> Option<Duration> {
        Some(Duration::from_millis(self.hosts.get(node)?.failover.as_ref()?.millis.into()))
    }

    /// The results of the checks that run in a cluster.
    pub(crate) fn of_running(runs: &Desired, snapshot: &Snapshot) -> Self {
        let hosts = snapshot.members.iter().map(|member| (member.node.clone(), member.clone()));
        let served = snapshot
            .vips
            .iter()
            .map(|it| (it.vip, it.actual.is_some() || it.state == VipState::Moving));
        let mut results = Self {
            hosts: hosts.collect(),
            served: Arc::new(served.collect()),
            forwarding: Arc::new(ForwardingFacts::new(snapshot)),
            services: Arc::new(ServiceFacts::new(runs, snapshot)),
            roster: snapshot.roster.clone(),
            ..Self::default()
        };
        let mut runners: BTreeMap<&CheckName, BTreeSet<&NodeName>> = BTreeMap::new();
        for pool in runs.pools.values() {
            for check in &pool.health {
                // A check of the node configuration runs on every node.
                match (runners.get_mut(check), pool.checks.contains_key(check)) {
                    (Some(nodes), true) => nodes.extend(candidates(runs, pool)),
                    (Some(_), false) => {}
                    (None, true) => drop(runners.insert(check, candidates(runs, pool).collect())),
                    (None, false) => drop(runners.insert(check, runs.nodes.keys().collect())),
                }
            }
        }
        for member in snapshot.members.iter().filter(|member| member.takes_vips()) {
            for (check, _) in runners.iter().filter(|(_, nodes)| nodes.contains(&member.node)) {
                results.add(check, &member.node, !member.failing_checks.contains(*check));
            }
        }
        results
    }

    /// The checks of `desired` that nodes do not define, as far as they have published that.
    pub(crate) fn undefined<'a>(&self, desired: &'a Desired) -> Vec<UndefinedCheck<'a>> {
        let defined = desired.nodes.keys().filter_map(|node| match self.hosts.get(node) {
            Some(host) if host.defined_checks.is_none() && host.state != MemberState::Alive => None,
            host => Some((node, host.and_then(|host| host.defined_checks.clone()))),
        });
        undefined_checks::find(desired, &defined.collect())
    }

    /// Whether any node that may own the pool has published the checks that it defines.
    pub(crate) fn knows_checks(&self, desired: &Desired, pool: &Pool) -> bool {
        candidates(desired, pool)
            .any(|node| self.hosts.get(node).is_some_and(|host| host.defined_checks.is_some()))
    }

    /// The feature level of a node, if it has published its version.
    pub(crate) fn level(&self, node: &NodeName) -> Option<Level> {
        self.hosts.get(node)?.level()
    }

    /// A check fails on each node that does not define it.
    pub(crate) fn fail_undefined(&mut self, desired: &Desired) {
        for undefined in self.undefined(desired) {
            for node in &undefined.lacking {
                self.add(undefined.check, node, false);
            }
        }
    }

    /// The last owners of VIPs that have none now.
    pub(crate) fn last_owners(&self) -> BTreeMap<Vip, &NodeName> {
        self.hosts
            .iter()
            .flat_map(|(node, host)| host.last_owner_of.iter().map(move |vip| (*vip, node)))
            .collect()
    }

    /// The addresses that the subnets of the nodes need for themselves.
    pub(crate) fn reserved(&self) -> BTreeMap<IpAddr, String> {
        self.subnets().iter().flat_map(subnet::reserved).collect()
    }

    /// Connects to the nodes for checks that they do not run yet. Those of `localhost` are tried
    /// only for the node that runs this command.
    pub(crate) fn try_new(&mut self, desired: &Desired) {
        let here = this_host::nodes(desired);
        let mut seen = BTreeSet::new();
        let mut tries: Vec<(&CheckName, &NodeName, Check)> = Vec::new();
        for pool in desired.pools.values() {
            for (name, check) in pool.checks.iter().filter(|(_, check)| check.address().is_some()) {
                for node in candidates(desired, pool) {
                    let is_in_reach = check.is_for_node() || here.contains(&node);
                    if is_in_reach && self.passes(name, node).is_none() && seen.insert((name, node))
                    {
                        tries.push((
                            name,
                            node,
                            check.clone().on(desired.nodes[node].address.ip()),
                        ));
                    }
                }
            }
        }
        /// Number of connections at a time.
        const AT_ONCE: usize = 64;
        for tries in tries.chunks(AT_ONCE) {
            let passed: Vec<bool> = thread::scope(|scope| {
                let running: Vec<_> = tries
                    .iter()
                    .map(|(.., check)| scope.spawn(|| run_once(check, next_hop::ask).is_ok()))
                    .collect();
                running.into_iter().map(|one| one.join().unwrap_or(false)).collect()
            });
            for ((name, node, _), passes) in tries.iter().zip(passed) {
                self.add(name, node, passes);
            }
        }
    }

    fn add(&mut self, check: &CheckName, node: &NodeName, passes: bool) {
        self.passes.entry(check.clone()).or_default().insert(node.clone(), passes);
    }

    /// A node as these results leave it, without claims.
    pub(crate) fn apply(&self, name: &NodeName, mut node: NodeEligibility) -> NodeEligibility {
        if let Some(host) = self.hosts.get(name).filter(|host| !host.subnets.is_empty()) {
            node.interfaces = host.subnets.clone();
            node.allowed = host.allowed_prefixes.clone();
            let reserved = host.subnets.values().flatten().flat_map(subnet::reserved);
            node.refused = reserved.filter_map(|(address, _)| Vip::new(address).ok()).collect();
            node.refused.extend(&host.refused_vips);
        }
        let failing = self.passes.iter().filter(|(_, nodes)| nodes.get(name) == Some(&false));
        node.failing = failing.map(|(check, _)| check.clone()).collect();
        node
    }

    /// The checks of each pool with the nodes that may own it. Nothing without a running cluster.
    pub(crate) fn rows<'a>(&'a self, desired: &'a Desired) -> Vec<CheckRow<'a>> {
        let mut rows = Vec::new();
        if self.hosts.is_empty() && self.passes.is_empty() {
            return rows;
        }
        for (name, pool) in &desired.pools {
            for check in &pool.health {
                let mut row = CheckRow {
                    pool: name,
                    check: pool.check_text(check),
                    passes: Vec::new(),
                    fails: Vec::new(),
                    unknown: Vec::new(),
                };
                for node in candidates(desired, pool) {
                    match self.passes.get(check).and_then(|nodes| nodes.get(node)) {
                        Some(true) => row.passes.push(node),
                        Some(false) => row.fails.push(node),
                        None => row.unknown.push(node),
                    }
                }
                rows.push(row);
            }
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_manifest::{SourceFile, load};

    #[test]
    fn new_check_is_tried_on_each_node() {
        let service = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = service.local_addr().unwrap().port();
        let cluster = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: c}}\nspec: {{}}\n---\napiVersion: rendezvip/v1\nkind: \
             VipPool\nmetadata: {{name: db}}\nspec: {{addresses: [10.99.0.110], health: [ready, {{tcp: \"node:{port}\"}}, \
             {{tcp: \"localhost:{port}\"}}]}}\n"
        );
        let node = |name: &str, last: u8| {
            format!(
                "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: 10.99.0.{last}}}\n"
            )
        };
        let text = cluster + &node("edge-a", 10) + &node("edge-b", 11);
        let mut desired =
            load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }])
                .desired
                .unwrap();
        for (name, address) in [("edge-a", "127.0.0.1:7847"), ("edge-b", "127.0.0.2:7847")] {
            desired.nodes.get_mut(name).unwrap().address = address.parse().unwrap();
        }
        let mut results = Results::default();
        results.try_new(&desired);
        let rows = serde_json::to_value(results.rows(&desired)).unwrap();
        assert_eq!(
            (&rows[0]["check"], rows[0]["unknown"].as_array().unwrap().len()),
            (&"ready".into(), 2)
        );
        assert_eq!(
            (&rows[2]["passes"], &rows[2]["fails"]),
            (&["edge-a"][..].into(), &["edge-b"][..].into())
        );
        // This host has the address of edge-a, and its result says nothing about edge-b.
        assert_eq!(
            (&rows[1]["passes"], &rows[1]["unknown"]),
            (&["edge-a"][..].into(), &["edge-b"][..].into())
        );
    }
}
