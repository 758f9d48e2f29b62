//! The nodes as an inventory for Ansible, so that they are declared only once.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use serde_json::{Map, Value, json};

use rendezvip_manifest::desired::Desired;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::socket_address;

/// The port of the role's default for `node_gossip_bind`, which is IPv4.
const DEFAULT_PORT: u16 = 7847;

/// The variable that adds a node which is no longer declared, so that a playbook can uninstall it
/// with its usual variables.
pub(crate) const REMOVED: &str = "RENDEZVIP_REMOVED";

/// The node in [`REMOVED`].
struct RemovedNode {
    cluster: String,
    name: NodeName,
    address: SocketAddr,
}

fn removed(clusters: &[Desired]) -> Result<Option<RemovedNode>, Failure> {
    let Some(text) = std::env::var_os(REMOVED).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    if let Some(text) = text.to_str()
        && let [cluster, name, address] = text.split('/').collect::<Vec<_>>()[..]
        && clusters.iter().any(|desired| desired.cluster.name.as_str() == cluster)
        && let Ok(name) = name.parse()
        && let Some(address) = node_address(address)
    {
        return Ok(Some(RemovedNode { cluster: cluster.to_owned(), name, address }));
    }
    let help = "write CLUSTER/NODE/ADDRESS[:PORT], as `rendezvip node remove` prints it";
    Err(Failure::new("RV0646", format!("{REMOVED} names no node of a declared cluster"), help))
}

/// An address as a Node document has it, with or without a port.
fn node_address(text: &str) -> Option<SocketAddr> {
    socket_address::parse(text, Some(DEFAULT_PORT))
}

/// The inventory. Ansible knows a host by its name alone, so two clusters must not share one.
pub(super) fn inventory(clusters: &[Desired]) -> Result<String, Failure> {
    let mut groups = Map::new();
    let mut hosts = Map::new();
    let removed = removed(clusters)?;
    for desired in clusters {
        if desired.has_roster() {
            let name = &desired.cluster.name;
            let message = format!("cluster {name} has `nodesFrom`, so it declares no nodes");
            let help = "list its hosts in an inventory of your own, or install the Helm chart";
            // With an empty inventory, a playbook would pass without doing anything.
            if clusters.iter().all(Desired::has_roster) {
                return Err(Failure::new("RV0646", message, help));
            }
            eprintln!("note: {message}; {help}");
        }
        let mut nodes = BTreeMap::new();
        if let Some(node) = &removed
            && node.cluster == desired.cluster.name.as_str()
        {
            nodes.insert(&node.name, node.address);
        }
        nodes.extend(desired.nodes.iter().map(|(name, node)| (name, node.address)));
        for (name, address) in &nodes {
            let mut variables = json!({"ansible_host": address.ip(), "node_name": name});
            if address.is_ipv6() || address.port() != DEFAULT_PORT {
                let any = if address.is_ipv6() {
                    Ipv6Addr::UNSPECIFIED.into()
                } else {
                    Ipv4Addr::UNSPECIFIED.into()
                };
                variables["node_gossip_bind"] = json!(SocketAddr::new(any, address.port()));
            }
            if hosts.insert(name.to_string(), variables).is_some() {
                let message = format!("several clusters declare the node {name}");
                return Err(Failure::new("RV0646", message, "choose one of them with --cluster"));
            }
        }
        // Ansible accepts only identifiers as names of groups.
        let group = format!("rendezvip_{}", desired.cluster.name.as_str().replace(['-', '.'], "_"));
        let members = groups.entry(group).or_insert_with(|| json!({"hosts": []}));
        if let Some(members) = members["hosts"].as_array_mut() {
            members.extend(nodes.keys().map(|name| json!(name)));
        }
    }
    groups.insert("_meta".to_owned(), json!({"hostvars": hosts}));
    Ok(format!("{:#}\n", Value::Object(groups)))
}
