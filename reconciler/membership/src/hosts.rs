//! The input and the result of [`discovery`](super::discovery): where to look for hosts, and which
//! hosts run.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::time::Instant;

/// Hosts that gossip must try to reach, beside the declared nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seeds {
    /// The name under which datagrams are sealed until a generation is loaded.
    pub cluster: ClusterName,
    /// The gossip address of each host, this one included.
    pub addresses: BTreeMap<NodeName, SocketAddr>,
    /// Whether this host knows a roster.
    pub knows_roster: bool,
}

/// A host as gossip sees it, member or not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Host {
    /// The gossip address that a live host reports, or at which a dead one is expected.
    pub address: SocketAddr,
    /// Whether its daemon runs. A suspected host still counts.
    pub is_alive: bool,
    /// The last change of `is_alive`, or the time at which this daemon learned of the host.
    pub since: Instant,
    /// Whether the host is alive, has seeds, and knows neither a roster nor voters.
    pub is_blank: bool,
    /// Whether the host is alive, has seeds, and reports a lease.
    pub has_lease: bool,
}
