//! Defines the roster, which names the nodes of a cluster with `nodesFrom`.
//!
//! [`decide::decide`] chooses the next roster from [`facts::Facts`]. A roster only proposes nodes,
//! as a commit does, and the voters follow under the rules of `membership`.
//! `docs/internals/roster.md` has the argument for its safety.

pub mod decide;
pub mod decision;
pub mod demand;
pub mod facts;
#[cfg(test)]
mod fixture;
mod founding;
pub mod lineage;
pub mod overlap;
mod recovery;
mod room;
pub mod seal;
pub mod seating;
pub mod speakers;
pub mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use rendezvip_lease::{Configuration, Forming};
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::revision::Revision;

/// The ConfigMap with the roster, in the namespace of the pod or of the kubeconfig's context.
pub const CONFIG_MAP: &str = "rendezvip-nodes";

/// Maximum number of seats. Each heartbeat names every seat, so the traffic grows with the square.
pub const MAX_SEATS: usize = 15;

/// A cluster with more than [`MAX_SEATS`] Nodes fills only this number of seats without a need.
/// So a pod on any other Node waits for one change of the voters, and not for an exchange.
pub const REGULAR_SEATS: usize = 11;

/// Number of changes that a roster remembers.
const MAX_CHANGES: usize = 32;

/// `form` skips at least this many configuration numbers ([`Configuration::formed`]).
const SKIPPED_BY_FORM: u64 = 100;

/// The seats, by the names of their Nodes.
pub type Seats = BTreeMap<NodeName, Seat>;

/// A Node of Kubernetes that votes and may own VIPs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    /// The Node's UID. Empty for a formerly declared node without a Node.
    pub uid: String,
    /// Where the other nodes reach this one.
    pub address: SocketAddr,
    /// All labels of the Node, so that a commit can select any of them at once.
    pub labels: BTreeMap<String, String>,
    /// Whether the node hands its VIPs over, because it is about to lose the seat.
    pub draining: bool,
    /// Whether the node leaves all addresses to others, except those of the Local Services that
    /// need it. So it can give the seat up without ending the connections of other Services.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub temporary: bool,
}

impl Seat {
    /// A permanent seat.
    pub const fn new(uid: String, address: SocketAddr, labels: BTreeMap<String, String>) -> Self {
        Self { uid, address, labels, draining: false, temporary: false }
    }
}

/// The seats as nodes for [`Desired::with_nodes`].
pub fn nodes_of(seats: &Seats) -> BTreeMap<NodeName, Node> {
    let node = |seat: &Seat| Node {
        labels: seat.labels.clone(),
        cordon: seat.draining,
        ..Node::at(seat.address)
    };
    seats.iter().map(|(name, seat)| (name.clone(), node(seat))).collect()
}

/// Whether these manifests wait for [`Roster::unaccounted`] nodes. Those could be second owners of
/// a strict pool, and a cluster of declared nodes would forget them.
pub fn needs_all_accounted(manifests: &Desired) -> bool {
    manifests.has_strict_pool() || !manifests.has_roster()
}

/// A change of one seat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The first roster with the change.
    pub serial: u64,
    /// The node.
    pub node: NodeName,
    /// The change and its reason.
    pub reason: String,
}

/// The manifests that the cluster runs, for a new node that cannot read its source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Running {
    /// A revision with these manifests.
    pub revision: Revision,
    /// The manifests, without nodes.
    pub desired: Arc<Desired>,
}

/// The stage in the life of a roster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// All seats together may form the first cluster.
    Founding,
    /// A cluster exists, and only its voters admit nodes.
    Formed,
    /// The cluster has declared nodes again. No seat counts.
    Retired,
}

/// The roster. Its JSON is stored in Kubernetes and on disk, so later versions must read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// The highest configuration number that this roster or a predecessor has recorded.
    pub era: u64,
    /// Grows with each change.
    pub serial: u64,
    /// Whether the seats may form a cluster.
    pub stage: Stage,
    /// The nodes.
    pub seats: Seats,
    /// Removed seats that may still have a vote.
    pub retiring: Seats,
    /// The latest nodes that a `form` has left out. They may run a second cluster behind a
    /// partition, which ends only if the nodes keep sending to them.
    pub bypassed: Vec<(NodeName, SocketAddr)>,
    /// After a recovery beside Nodes that still exist: the nodes that no settled view has had
    /// since, with the UIDs of their Nodes. Behind a partition they still serve their last pools.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unaccounted: BTreeMap<NodeName, String>,
    /// The recorded voters.
    pub voters: Option<Configuration>,
    /// The latest changes, oldest first.
    pub changes: Vec<Change>,
    /// `None` until a view has activated manifests with `nodesFrom`.
    pub running: Option<Running>,
}

impl Roster {
    /// A roster without seats that replaces `earlier`.
    fn empty(cluster: &ClusterName, stage: Stage, earlier: Option<&Self>) -> Self {
        Self {
            cluster: cluster.clone(),
            era: earlier.map_or(0, |earlier| earlier.era),
            serial: earlier.map_or(1, |earlier| earlier.serial.saturating_add(1)),
            stage,
            seats: Seats::new(),
            retiring: Seats::new(),
            bypassed: Vec::new(),
            unaccounted: BTreeMap::new(),
            voters: None,
            changes: Vec::new(),
            running: None,
        }
    }

    /// Whether a node keeps this roster instead of the other. The disk of an earlier installation
    /// may have a higher serial, but has earlier voters.
    pub fn is_later_than(&self, other: &Self) -> bool {
        (self.era, self.serial) > (other.era, other.serial)
    }

    /// Whether the seats count.
    pub fn is_in_use(&self) -> bool {
        self.stage != Stage::Retired
    }

    /// Whether the seats may form a cluster by themselves.
    pub fn forming(&self) -> Forming {
        if self.stage == Stage::Founding { Forming::All } else { Forming::ByHand }
    }

    /// Whether manifests for which [`needs_all_accounted`] holds must wait. A node must always be
    /// able to load the running ones.
    pub fn holds_manifests(&self) -> bool {
        !self.unaccounted.is_empty()
            && self.running.as_ref().is_none_or(|running| !running.desired.has_strict_pool())
    }

    /// Whether the seats are exactly those `voters` that `declared` has, at the same addresses.
    pub fn continues(&self, declared: &Desired, voters: &BTreeSet<NodeName>) -> bool {
        let voting = declared.nodes.iter().filter(|(name, _)| voters.contains(*name));
        let seated = self.seats.iter().map(|(name, seat)| (name, seat.address));
        voting.map(|(name, node)| (name, node.address)).eq(seated)
    }

    /// A copy with the next serial.
    fn successor(&self) -> Self {
        Self { serial: self.serial.saturating_add(1), ..self.clone() }
    }

    fn note(&mut self, node: &NodeName, reason: String) {
        self.changes.push(Change { serial: self.serial, node: node.clone(), reason });
        self.changes.drain(..self.changes.len().saturating_sub(MAX_CHANGES));
    }

    fn seat(&mut self, name: &NodeName, seat: Seat, reason: &str) {
        self.retiring.remove(name);
        self.seats.insert(name.clone(), seat);
        self.note(name, format!("seated: {reason}"));
    }

    fn unseat(&mut self, name: &NodeName, reason: impl Display) {
        if let Some(seat) = self.seats.remove(name) {
            self.retiring.insert(name.clone(), Seat { labels: BTreeMap::new(), ..seat });
            self.note(name, format!("unseated: {reason}"));
        }
    }

    fn set_temporary(&mut self, name: &NodeName, is_temporary: bool, reason: &str) {
        if let Some(seat) = self.seats.get_mut(name) {
            seat.temporary = is_temporary;
            let kind = if is_temporary { "temporary" } else { "permanent" };
            self.note(name, format!("{kind}: {reason}"));
        }
    }

    /// Records voters on which all members agree.
    fn record_voters(&mut self, voters: &Configuration) {
        self.era = self.era.max(voters.number);
        let earlier = self.voters.replace(voters.clone());
        if earlier.is_none_or(|it| voters.number.saturating_sub(it.number) >= SKIPPED_BY_FORM) {
            for (name, seat) in self.seats.iter().chain(&self.retiring) {
                self.bypassed.retain(|(known, _)| known != name);
                self.bypassed.push((name.clone(), seat.address));
            }
        }
        self.bypassed.retain(|(name, _)| !voters.contains(name));
        self.bypassed.drain(..self.bypassed.len().saturating_sub(MAX_SEATS));
        self.retiring.retain(|name, _| voters.contains(name));
    }
}
