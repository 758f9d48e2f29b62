//! Messages between the daemon and its Kubernetes process, as one line of JSON each.
//!
//! Both run the same binary, so the format needs no version.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_manifest::services::Services;
use rendezvip_membership::roster::facts::{LocalService, Machines};
use rendezvip_membership::roster::seal::Sealed;
use rendezvip_status::services::ServiceStatus;
use rendezvip_types::note::Note;
use rendezvip_types::vip::Vip;

/// The hidden command that runs the process.
pub const COMMAND: &str = "__kubernetes";
/// Interval at which the process sends [`Update::Alive`].
pub const ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The first line from the daemon.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Start {
    /// The name of this node, in git and in Kubernetes.
    pub node: String,
    /// `kubernetes` of the node configuration.
    pub settings: Kubernetes,
    /// The current offers. They need not wait for kube-proxy again.
    pub offers: Offers,
}

/// A later line from the daemon. It replaces the previous one of its kind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Order {
    /// The cluster runs another generation.
    Declared(Declared),
    /// This node's part in the cluster has changed.
    Role(Role),
    /// The state of the pools' addresses has changed.
    Findings(Findings),
    /// Whether to watch all Nodes and the roster.
    WatchRoster(bool),
    /// Store the roster, if its ConfigMap still has this version. No later process gets this order.
    WriteRoster(ConfigMap),
}

/// The ConfigMap with the roster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigMap {
    /// `resourceVersion`, or `None` if the ConfigMap does not exist.
    pub version: Option<String>,
    /// The data.
    pub content: Sealed,
}

/// An update for the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RosterNews {
    /// The ConfigMap as it is now.
    ConfigMap(ConfigMap),
    /// All Nodes. The first list follows the ConfigMap, so both are up to date from then on.
    Machines(Machines),
    /// The Services with the traffic policy Local, oldest first.
    LocalServices(Vec<LocalService>),
    /// The watches have ended with this error.
    Lost(String),
    /// A write has failed with this error.
    WriteFailed(String),
}

/// The part of the desired state that applies to Services.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Declared {
    /// The pools with `services`, by name.
    pub pools: Vec<ServicePool>,
    /// All declared nodes, including those that announce nothing.
    pub nodes: BTreeSet<String>,
}

impl Declared {
    /// Whether a pool with `services` has this address.
    pub fn has(&self, vip: Vip) -> bool {
        self.pools.iter().any(|pool| pool.addresses.contains(&vip))
    }
}

/// A pool with `services`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ServicePool {
    /// The pool's name.
    pub name: String,
    /// All addresses of the pool.
    pub addresses: BTreeSet<Vip>,
    /// Which Services get these addresses.
    pub rules: Services,
    /// The nodes that may announce these addresses.
    pub nodes: BTreeSet<String>,
}

/// This node's part in the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The number of nodes that allocate before this one. `None` if this node does not allocate.
    pub rank: Option<usize>,
    /// Whether the node has no quorum, and silent peers may run.
    pub is_cut_off: bool,
    /// Why the roster gives this node no quorum, if the node should tell the Services.
    pub obstacle: Option<String>,
    /// The Nodes that should have a seat and have none, each with the reason.
    pub without_seat: BTreeMap<String, String>,
    /// The VIPs that this node announces.
    pub announced: BTreeSet<Vip>,
    /// Whether the node is undeclared. A removed node still has the pools of its last view.
    pub is_idle: bool,
}

/// The actual state of the addresses in the pools with `services`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The addresses that any node serves.
    pub served: BTreeSet<Vip>,
    /// The owner of each address that has a ready endpoint and no fault.
    pub owners: BTreeMap<Vip, String>,
    /// The addresses that the nodes would not serve, whether a Service has them or not.
    pub unusable: BTreeMap<Vip, Flaw>,
    /// The addresses that do not work, although their Services have ready endpoints.
    pub faults: BTreeMap<Vip, Fault>,
}

/// Why the nodes would not serve an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Flaw {
    /// Another host has the address, or a node refuses it.
    Taken,
    /// The address seems taken, but the other host may be a silent peer that serves it.
    Contested,
    /// No node has an interface on which it may serve the address.
    Unreachable,
}

/// Why the address of a Service does not work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// The address has an owner, but is not free.
    Blocked {
        /// The owner.
        node: String,
        /// The owner's explanation.
        reason: String,
    },
    /// A peer whose heartbeats are missing answers for the address. Contains its name.
    Split(String),
    /// A node serves the address, but a check on the segment fails. Contains the finding.
    Unresolved(String),
    /// No node owns the address. Contains the known causes with their remedies, by node.
    Unowned(BTreeMap<String, String>),
}

/// The addresses that a node can serve.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offers {
    /// The node is eligible for these addresses.
    pub ready: BTreeSet<Vip>,
    /// The node is a spare for these addresses.
    pub finishing: BTreeSet<Vip>,
}

impl Offers {
    /// The same offers, as a spare for all addresses but these.
    #[must_use]
    pub fn ready_only_for(&self, kept: &BTreeSet<Vip>) -> Self {
        let handed_over = &self.ready - kept;
        Self { ready: &self.ready & kept, finishing: &self.finishing | &handed_over }
    }
}

/// A line from the process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Update {
    /// All offers of this node, from complete lists.
    Offers(Offers),
    /// All Services of this load balancer, sorted by name.
    Services(Vec<ServiceStatus>),
    /// Why the node does not follow the API server, or `None` once it does.
    ApiServer(Option<String>),
    /// Why kube-proxy is not healthy, or `None` once it is.
    KubeProxy(Option<String>),
    /// Whether Kubernetes has cordoned this host's Node.
    Cordoned(bool),
    /// The differences between the declared nodes and the Nodes of Kubernetes.
    Census(Vec<Note>),
    /// An update for the roster.
    Roster(RosterNews),
    /// A line for the daemon's log.
    Info(String),
    /// A warning for the daemon's log.
    Warning(String),
    /// The process does not hang.
    Alive,
}

/// Writes one message.
pub fn write(mut output: impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    output.write_all(&line)?;
    output.flush()
}
