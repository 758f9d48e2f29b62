//! Defines everything that a node knows when it decides about the roster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::traffic::Addresses;
use super::{MAX_SEATS, Roster, Running};
use rendezvip_lease::Configuration;
use rendezvip_manifest::desired::Desired;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;

/// All Nodes of Kubernetes, selected or not.
pub type Machines = BTreeMap<NodeName, Machine>;

const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

/// A Service with the traffic policy Local, and the Nodes of its pods.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalService {
    /// `namespace/name`.
    pub name: String,
    /// The addresses in the Service's status.
    pub addresses: Vec<Vip>,
    /// The Nodes with a ready pod.
    pub ready: BTreeSet<NodeName>,
    /// The Nodes with a pod that is not ready yet.
    pub starting: BTreeSet<NodeName>,
    /// The Nodes with a pod that terminates and still serves.
    pub terminating: BTreeSet<NodeName>,
}

impl LocalService {
    /// Whether a pod on this Node takes traffic.
    pub(super) fn serves_on(&self, name: &NodeName) -> bool {
        self.ready.contains(name) || self.terminating.contains(name)
    }

    pub(super) fn has_pod_on(&self, name: &NodeName) -> bool {
        self.serves_on(name) || self.starting.contains(name)
    }
}

/// A Node of Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// Distinguishes the Node from earlier ones of its name.
    pub uid: String,
    /// The time of creation, in Unix seconds.
    pub created: i64,
    /// The internal addresses, then the external ones.
    pub addresses: Vec<IpAddr>,
    /// All labels.
    pub labels: BTreeMap<String, String>,
    /// Whether a cordon or an autoscaler's taint says that the machine may soon be gone.
    pub is_marked: bool,
    /// Whether the condition Ready is false or unknown. The machine may be off, or only cut off.
    pub is_unready: bool,
    /// Whether the exclude label or a broken network keeps the Node from announcing addresses.
    pub is_excluded: bool,
}

impl Machine {
    pub(super) fn is_control_plane(&self) -> bool {
        self.labels.contains_key(CONTROL_PLANE_LABEL)
    }
}

/// The verdict of gossip on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Liveness {
    /// Whether the node's daemon answers.
    pub is_alive: bool,
    /// For how long `is_alive` has had its value.
    pub lasted: Duration,
    /// Whether the node reports that it knows no roster and no voters.
    pub is_blank: bool,
    /// Whether the node reports a lease.
    pub has_lease: bool,
}

/// Whether declared nodes may have formed this cluster. Gossip cannot tell, because they need not
/// be among the selected Nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Past {
    /// The source has declared nodes before, or its history is not read yet.
    Doubtful,
    /// The source has never declared a node.
    Clean,
    /// An operator vouches that no other cluster runs.
    Vouched,
}

/// How the ConfigMap compares with this node's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stored {
    /// The ConfigMap does not exist.
    Missing,
    /// The ConfigMap is damaged, or belongs to another key or cluster.
    Unusable,
    /// The ConfigMap has an earlier roster.
    Older,
    /// The rosters are equal, but the key with which this node seals has not sealed the ConfigMap.
    SealedByOtherKey,
    /// The rosters are equal.
    Current,
}

/// The knowledge of a node with a lease.
#[derive(Debug, Clone)]
pub struct Leased {
    /// The desired state of the view, with its nodes.
    pub in_force: Arc<Desired>,
    /// The manifests behind `in_force`, once the source knows that they run.
    pub running: Option<Running>,
    /// The voters of the view.
    pub voters: Configuration,
    /// The members of the view.
    pub members: BTreeSet<NodeName>,
    /// Whether all members have accepted the view.
    pub is_settled: bool,
    /// The lowest feature level among the seats. One that is away counts as it was last heard.
    pub level: Level,
    /// The addresses whose traffic each node carries. Only a cluster with more Nodes than seats
    /// needs this.
    pub traffic: Addresses,
}

/// The knowledge of a node without a lease.
#[derive(Debug, Clone, Default)]
pub struct Unleased {
    /// The time since the last sign of a quorum.
    pub without_quorum: Duration,
    /// The voters according to this node's disk, its peers and the status branch.
    pub voters: BTreeSet<NodeName>,
    /// The voters that an unfinished change adds or removes.
    pub changing: BTreeSet<NodeName>,
    /// Running nodes without voters on their disk.
    pub empty: BTreeSet<NodeName>,
    /// Whether enough voters run for a quorum.
    pub has_majority: bool,
}

/// This node's part in its cluster.
#[derive(Debug, Clone)]
pub enum Authority {
    /// The node may change any seat.
    Leased(Leased),
    /// The node may only correct its own address, restore, found or recover.
    Unleased(Unleased),
}

/// The input of a decision.
#[derive(Debug, Clone)]
pub struct Facts {
    /// This node's name.
    pub me: NodeName,
    /// `gossip.bind` of this node. New seats get its family and its port.
    pub bind: SocketAddr,
    /// The manifests that this node has loaded last, and that the roster does not hold.
    pub newest: Arc<Desired>,
    /// Whether the roster holds later manifests than `newest`.
    pub has_held_manifests: bool,
    /// The manifests of this node's last view.
    pub activated: Option<Arc<Desired>>,
    /// The latest roster that this node has seen.
    pub roster: Option<Arc<Roster>>,
    /// The history of the source.
    pub past: Past,
    /// The state of the ConfigMap.
    pub stored: Stored,
    /// The time since the last change of a seat. Without a roster, the time for which this node has
    /// looked for other nodes.
    pub unchanged_for: Duration,
    /// The Nodes.
    pub machines: Arc<Machines>,
    /// The Services with the traffic policy Local, oldest first.
    pub local_services: Arc<Vec<LocalService>>,
    /// The nodes that gossip knows.
    pub gossip: BTreeMap<NodeName, Liveness>,
    /// The nodes whose heartbeats arrive, and this one.
    pub heard: BTreeSet<NodeName>,
    /// Whether this node has a lease.
    pub authority: Authority,
}

impl Facts {
    /// The roster, unless it is retired.
    pub fn roster_in_use(&self) -> Option<&Roster> {
        self.roster.as_deref().filter(|roster| roster.is_in_use())
    }

    /// The manifests that select the Nodes. All nodes with a lease use the same ones.
    pub(super) fn manifests(&self) -> &Desired {
        match &self.authority {
            Authority::Leased(leased) if leased.in_force.has_roster() => &leased.in_force,
            _ => &self.newest,
        }
    }

    /// Whether a pool is strict in any manifests that may run somewhere.
    pub(super) fn has_strict_pool(&self) -> bool {
        let carried = self.roster_in_use().and_then(|roster| roster.running.as_ref());
        let mut all = self.activated.iter().chain(carried.map(|running| &running.desired));
        self.newest.has_strict_pool() || all.any(|desired| desired.has_strict_pool())
    }

    pub(super) fn is_alive(&self, name: &NodeName) -> bool {
        self.heard.contains(name) || self.gossip.get(name).is_some_and(|it| it.is_alive)
    }

    pub(super) fn is_ready(&self, name: &NodeName) -> bool {
        self.machines.get(name).is_some_and(|machine| !machine.is_unready)
    }

    /// The seats whose Nodes are gone or not ready. Empty until the Nodes are known.
    pub fn seats_that_seem_off(&self) -> BTreeSet<NodeName> {
        if self.machines.is_empty() {
            return BTreeSet::new();
        }
        let seats = self.roster_in_use().into_iter().flat_map(|roster| roster.seats.keys());
        seats.filter(|name| !self.is_ready(name)).cloned().collect()
    }

    /// The selected Nodes, best first: those of the control plane, and then the oldest.
    pub(super) fn selected(&self) -> Vec<&NodeName> {
        let mut selected: Vec<_> = self.machines.iter().collect();
        selected.retain(|(_, machine)| self.manifests().selects(&machine.labels));
        selected.sort_by_cached_key(|(_, machine)| (!machine.is_control_plane(), machine.created));
        selected.into_iter().map(|(name, _)| name).collect()
    }

    /// Whether the manifests select more Nodes than there are seats.
    pub(super) fn is_crowded(&self) -> bool {
        let machines = self.machines.values();
        machines.filter(|it| self.manifests().selects(&it.labels)).nth(MAX_SEATS).is_some()
    }

    /// Whether the Node could announce the addresses of any pool.
    pub(super) fn can_announce(&self, name: &NodeName) -> bool {
        self.machines.get(name).is_some_and(|machine| {
            let mut pools = self.manifests().pools.values();
            !machine.is_excluded && pools.any(|pool| pool.matches(&machine.labels))
        })
    }

    pub(super) fn is_marked(&self, name: &NodeName) -> bool {
        self.machines.get(name).is_some_and(|machine| machine.is_marked)
    }

    /// Whether gossip has found the node alive for at least this time.
    pub(super) fn has_run_for(&self, name: &NodeName, time: Duration) -> bool {
        self.gossip.get(name).is_some_and(|it| it.is_alive && it.lasted >= time)
    }

    /// The address of a Node for gossip. A seat keeps its address while the Node lists it.
    pub(super) fn address_of(&self, name: &NodeName) -> Option<SocketAddr> {
        let listed = &self.machines.get(name)?.addresses;
        let seat = self.roster_in_use().and_then(|roster| roster.seats.get(name));
        if let Some(seat) = seat
            && listed.contains(&seat.address.ip())
        {
            return Some(seat.address);
        }
        let model = seat.map_or(self.bind, |seat| seat.address);
        let address = listed.iter().find(|address| {
            address.is_ipv4() == model.is_ipv4()
                && Vip::new(**address).is_ok_and(|unicast| !unicast.is_link_local())
        })?;
        Some(SocketAddr::new(*address, model.port()))
    }

    /// The nodes with which this one gossips. A node that takes no part leaves the others alone.
    pub fn seeds(&self) -> BTreeMap<NodeName, SocketAddr> {
        let mut seeds = BTreeMap::new();
        if let Some(roster) = self.roster_in_use() {
            seeds.extend(roster.bypassed.iter().cloned());
            for (name, seat) in roster.retiring.iter().chain(&roster.seats) {
                seeds.insert(name.clone(), seat.address);
            }
        }
        for (name, machine) in self.machines.iter() {
            if (self.newest.selects(&machine.labels) || self.manifests().selects(&machine.labels))
                && let Some(address) = self.address_of(name)
            {
                seeds.insert(name.clone(), address);
            }
        }
        if !seeds.contains_key(&self.me) && matches!(self.authority, Authority::Unleased(_)) {
            seeds.clear();
        }
        seeds
    }
}
