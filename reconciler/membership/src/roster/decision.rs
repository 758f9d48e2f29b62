//! Defines the result of a decision about the roster, and the sentence for each obstacle.

use std::collections::BTreeSet;
use std::fmt;

use super::{CONFIG_MAP, MAX_SEATS, Roster};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;

/// Maximum number of names in a sentence.
const MAX_NAMED: usize = 3;

/// A node's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Nothing is due.
    Keep,
    /// Store this roster by compare-and-swap.
    Write(Box<Roster>),
    /// Store this roster by compare-and-swap. The winner forms a cluster of these voters.
    Recover(Box<Roster>, BTreeSet<NodeName>),
    /// A step is due, but not possible.
    Stuck(Obstacle),
}

/// Why the roster does not follow the Nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The node configuration lacks `kubernetes`.
    NotConfigured,
    /// The API server is unreachable or refuses a request, with this error.
    ApiServer(String),
    /// This node cannot authenticate the ConfigMap.
    Unusable,
    /// This node demands signed commits, and cannot read those that the cluster runs.
    NeedsSignedCommit,
    /// No roster exists, and this node can have no seat, for this reason.
    CannotFound(String),
    /// No roster exists, and these Nodes do not answer.
    SilentNodes(Vec<NodeName>),
    /// No roster exists, and these nodes may know an earlier cluster.
    EarlierCluster(Vec<NodeName>),
    /// No roster exists, and nodes were declared before. Contains the name of this node.
    DeclaredBefore(NodeName),
    /// The newest manifests declare nodes, but the seats still run.
    AwaitsDeclaredNodes,
    /// More declared nodes vote than there are seats.
    TooManyVoters,
    /// With the labels of Kubernetes, this pool would select none of the declared nodes.
    PoolWithoutNode(PoolName),
    /// These seats should go, but the cluster needs them.
    NoSuccessors(Vec<NodeName>),
    /// The view does not follow the roster.
    VotersLag,
    /// The roster records later voters than those of this node's lease.
    LaterVoters,
    /// This node has no seat, and none of these seats answers.
    SilentSeats(Vec<NodeName>),
    /// The newest manifests wait for these nodes, which may still serve their earlier pools.
    Unaccounted(Vec<NodeName>),
    /// The quorum is lost, and returns only once an operator acts.
    NeedsOperator {
        /// The reason against a recovery.
        cause: NoRecovery,
        /// The nodes for `rendezvip form`.
        voters: BTreeSet<NodeName>,
    },
}

/// Why the nodes do not recover by themselves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoRecovery {
    /// A second cluster would give a strict VIP two owners.
    StrictPool,
    /// These silent voters still have their Nodes, or gossip finds them alive. Any node with a
    /// lease counts too.
    MayRun(Vec<NodeName>),
    /// This host has no Node.
    OwnNodeDeleted,
}

fn reconnect_or_delete(nodes: &[NodeName]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    format!(
        "start rendezvip there, and open the gossip port (UDP 7847 by default); or switch \
         those machines off for good, and run `kubectl delete node {}`",
        names.join(" ")
    )
}

impl fmt::Display for NoRecovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StrictPool => f.write_str("a pool is strict"),
            Self::MayRun(nodes) => write!(
                f,
                "{} may still run: {}",
                some(nodes, MAX_NAMED),
                reconnect_or_delete(nodes)
            ),
            Self::OwnNodeDeleted => {
                f.write_str("this host has no Node: restart its kubelet, or stop rendezvip here")
            }
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotConfigured => f.write_str(
                "the Cluster has `nodesFrom`: add `kubernetes` to the node configuration",
            ),
            Self::ApiServer(error) => {
                write!(f, "no node can join or leave without the ConfigMap {CONFIG_MAP}: {error}")
            }
            Self::Unusable => write!(
                f,
                "the ConfigMap {CONFIG_MAP} is damaged, or belongs to another gossip key or \
                 cluster; compare the keys, or delete it if an earlier installation left it"
            ),
            Self::NeedsSignedCommit => f.write_str(
                "this node demands signed commits, so it does not take the manifests in the \
                 roster; it joins once it can fetch the running commit",
            ),
            Self::CannotFound(reason) => {
                write!(f, "no roster exists, and this node cannot create one: {reason}")
            }
            Self::SilentNodes(nodes) => write!(
                f,
                "the first roster waits for {}: start rendezvip there with the same key, open the \
                 gossip port (UDP), or narrow `nodesFrom`",
                some(nodes, MAX_NAMED)
            ),
            Self::EarlierCluster(nodes) => write!(
                f,
                "no roster exists, and {} may know an earlier cluster: give it a quorum and the \
                 API server; if it is gone for good, stop those nodes and run `rendezvip purge`",
                some(nodes, MAX_NAMED)
            ),
            Self::DeclaredBefore(me) => write!(
                f,
                "earlier manifests may have declared nodes, which write the first roster once they \
                 load `nodesFrom`; only if they are off for good, run `rendezvip form --nodes {me}` \
                 on this node"
            ),
            Self::AwaitsDeclaredNodes => f.write_str(
                "the roster is frozen until the newest manifests run: start the nodes that they \
                 declare, or return to `nodesFrom`",
            ),
            Self::TooManyVoters => write!(
                f,
                "`nodesFrom` waits, because a roster has {MAX_SEATS} seats: first declare at most \
                 as many nodes"
            ),
            Self::PoolWithoutNode(pool) => write!(
                f,
                "`nodesFrom` waits, because pool {pool} would select no voter: give the Nodes in \
                 Kubernetes the labels of its `nodeSelector`"
            ),
            Self::NoSuccessors(nodes) => write!(
                f,
                "the cluster cannot do without {}, which should have no seat: start rendezvip on \
                 more selected Nodes, or check `nodesFrom`",
                some(nodes, MAX_NAMED)
            ),
            Self::VotersLag => f.write_str(
                "the voters do not follow the roster: check that every seat runs, reaches the API \
                 server and has the same manifests",
            ),
            Self::LaterVoters => f.write_str(
                "the roster records later voters, which may run as a second cluster: reconnect \
                 this node to them; if they are off for good, run `rendezvip form` here",
            ),
            Self::SilentSeats(nodes) => write!(
                f,
                "this node has no seat, and gets no answer from {}: {}",
                some(nodes, MAX_NAMED),
                reconnect_or_delete(nodes)
            ),
            Self::Unaccounted(nodes) => write!(
                f,
                "manifests with a strict pool or declared nodes wait, because {} may still serve \
                 behind a partition: {}",
                some(nodes, MAX_NAMED),
                reconnect_or_delete(nodes)
            ),
            Self::NeedsOperator { cause: cause @ NoRecovery::StrictPool, voters } => {
                let names: Vec<&str> = voters.iter().map(NodeName::as_str).collect();
                write!(
                    f,
                    "no quorum, and no automatic recovery, because {cause}; only if every \
                     unreachable node is off and stays off, run `rendezvip form --nodes {}` on \
                     this node",
                    names.join(",")
                )
            }
            // These nodes serve without a quorum, and `form` would only risk a second cluster.
            Self::NeedsOperator { cause, .. } => {
                write!(f, "no node can join or leave, because {cause}")
            }
        }
    }
}
