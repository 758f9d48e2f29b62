//! Everything that can happen to a node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::BackupOrder;
pub use rendezvip_announce::frames::LocalInterface;
use rendezvip_lease::{Forming, OnDisk, Recorded};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_membership::hosts::Seeds;
use rendezvip_membership::protocol::{LastChange, Strain};
use rendezvip_membership::ticket::News;
use rendezvip_placement::Owners;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_types::note::Note;
use rendezvip_types::note_texts::one_text;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::Findings;

/// The time in which a check's result reaches the peers: three default heartbeats.
const TIME_TO_SPREAD: Duration = Duration::from_millis(300);

/// A daemon that starts within this time after a stop was only restarted.
pub const RESTART_TIME: Duration = Duration::from_secs(10);

/// A heartbeat whose seal is valid.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Heard {
    /// The sender, as the seal proves it.
    pub from: NodeName,
    /// Its epoch.
    pub epoch: u64,
    /// Its counter.
    pub counter: u64,
    /// Its content.
    pub heartbeat: Arc<Heartbeat>,
}

/// An input of the engine. `step` also gets the time at which it was noticed. Recordings identify
/// an event by its position in this list, so add new events at the end (`recording::FORMAT`).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Event {
    /// A deadline has passed. All frames that arrived before have been processed, so a probe
    /// without an answer has none.
    Tick,
    /// A heartbeat arrived.
    Heartbeat(Heard),
    /// A valid desired state was loaded. It is the newest.
    Loaded(Arc<Generation>),
    /// The declared nodes, and how many of them must be reachable before they form a cluster.
    MayForm(BTreeSet<NodeName>, Forming),
    /// All interfaces of the host that may carry VIPs, as they are now.
    Interfaces(BTreeMap<InterfaceName, LocalInterface>),
    /// VIPs that another program added to the host.
    Foreign(BTreeSet<Vip>),
    /// Addresses that cannot be VIPs on this node, whatever the repository declares.
    Limits(Limits),
    /// A frame of ARP or neighbour discovery arrived, or a reply to an echo request of the engine.
    Frame {
        /// The interface that received it.
        interface: InterfaceName,
        /// The whole frame.
        bytes: Vec<u8>,
    },
    /// The part of this node's record that comes from the agent has changed.
    AgentReport(Box<AgentReport>),
    /// The kernel has the addresses of VIPs that were started.
    Attached(Vec<Vip>),
    /// The kernel refused VIPs that were started, each with its reason.
    Refused(Vec<(Vip, String)>),
    /// Another program removed these VIPs from the host.
    Removed(Vec<Vip>),
    /// The result of a health check changed.
    Check {
        /// The check.
        check: CheckName,
        /// Whether it passes now.
        passes: bool,
    },
    /// Hand over all VIPs, and take no new ones.
    Drain,
    /// End [`Event::Drain`], and retry whatever has failed.
    Resume,
    /// Hand over all VIPs, say goodbye, and stop.
    Leave,
    /// Stop at once, whether another node takes the VIPs or not.
    Abandon,
    /// Form a new cluster of these nodes, whatever was agreed before.
    Form(BTreeSet<NodeName>),
    /// The time until which each pool must not return to this node, as saved by an earlier run of
    /// the daemon.
    Damped(BTreeMap<PoolName, Instant>),
    /// The host accepts traffic for VIPs that were started. The kernel has their addresses a moment
    /// later.
    Accepts(Vec<Vip>),
    /// An [`Action::Persist`](super::action::Action::Persist) is on disk.
    Persisted(OnDisk),
    /// VIPs that an earlier run of the daemon left on the host for their open connections, and
    /// until when they may stay.
    Kept(BTreeMap<Vip, Instant>),
    /// All VIPs with open connections on this host, as counted now. The agent counts while a VIP
    /// that moved away has some, and before it stops.
    Connected(BTreeSet<Vip>),
    /// The voters according to the status branch.
    Recorded(Recorded),
    /// The last owners of VIPs, as saved by an earlier run of the daemon.
    Owners(Owners),
    /// The checks that the node's configuration defines, for its record.
    DefinedChecks(BTreeSet<CheckName>),
    /// The recent stalls and losses that determine the lease, as saved by an earlier run of the
    /// daemon.
    Strains(Vec<Strain>),
    /// The bytes a second that the interface of the heartbeats carries in its busier direction.
    Load(u64),
    /// The host's default gateways, by interface.
    Routers(BTreeMap<InterfaceName, BTreeSet<IpAddr>>),
    /// News about the ticket of a pair.
    Ticket(Box<News>),
    /// The host may be behind another switch port: a bond has failed over, or the guest has
    /// migrated.
    PortChanged,
    /// All addresses that this node can serve on demand. They replace the earlier offers.
    Offers {
        /// Addresses for which the node wants new clients.
        ready: BTreeSet<Vip>,
        /// Addresses that the node serves only while no other node is ready.
        finishing: BTreeSet<Vip>,
    },
    /// A run has failed of a check that passed until now. If that run makes the check fail,
    /// [`Event::Check`] follows.
    FailedRun(CheckName, CheckTimes),
    /// The agent's findings about the packets that this node forwards.
    Forwarding(Box<Findings>),
    /// The agent has a message for this peer that cannot wait for the next regular heartbeat.
    HeartbeatWanted(NodeName),
    /// A datagram of gossip arrived whose seal is valid. It never counts as a heartbeat.
    Gossip {
        /// The sender, as the seal proves it.
        from: NodeName,
        /// The sender's epoch.
        epoch: u64,
        /// The sender's counter of such datagrams.
        counter: u64,
        /// The message of foca.
        message: Vec<u8>,
    },
    /// Further hosts for gossip. They replace the earlier seeds.
    Seeds(Box<Seeds>),
    /// The gossip address of this host by its routing table. A declared address takes precedence.
    OwnAddress(SocketAddr),
    /// keepalived has started, restarted or stopped on this host.
    Keepalived {
        /// Whether it runs now.
        runs: bool,
    },
    /// The latest manifests that this node has served. `None` with a roster, which gives new nodes
    /// the running manifests.
    LastChange(Option<LastChange>),
    /// The pools for which this host has a backup script. They replace the earlier ones.
    BackupScripts(BTreeSet<PoolName>),
    /// The agent has carried out an order. After a failure, a success may follow.
    BackupEnded {
        /// The order's pool.
        pool: PoolName,
        /// The order.
        order: BackupOrder,
        /// Whether the host is a backup now.
        has_succeeded: bool,
    },
    /// The previous daemon stopped in order at most [`RESTART_TIME`] ago, and the host has run since.
    Restarted,
    /// The pools whose names the host's units rely on, for the node's record.
    FollowedPools(BTreeSet<PoolName>),
    /// Heartbeats that waited in the socket together, in the order of their arrival. See
    /// [`Backlog`](crate::backlog::Backlog).
    Backlog(Vec<Heard>),
}

impl Event {
    /// The heartbeats that arrived with this event.
    pub fn heartbeats(&self) -> &[Heard] {
        match self {
            Self::Heartbeat(heard) => std::slice::from_ref(heard),
            Self::Backlog(all) => all,
            _ => &[],
        }
    }

    /// Whether the event may change the node's eligibility or its record directly. The other events
    /// are frequent, and matter only once a part has drawn a conclusion from them.
    pub(super) const fn has_agent_news(&self) -> bool {
        !matches!(
            self,
            Self::Tick
                | Self::Heartbeat(_)
                | Self::Backlog(_)
                | Self::Gossip { .. }
                | Self::Frame { .. }
                | Self::Check { .. }
                | Self::FailedRun(..)
                | Self::Load(_)
                | Self::HeartbeatWanted(_)
                | Self::Offers { .. }
        )
    }
}

/// The part of this node's record that comes from the agent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AgentReport {
    /// The version of the program.
    pub build: String,
    /// The newest revision that was loaded.
    pub revision: String,
    /// The newest revision that was seen.
    pub attempted: String,
    /// Problems of this node that the agent knows.
    #[serde(with = "one_text")]
    pub notes: Vec<Note>,
    /// Whether this node can push the status branch.
    pub can_push: bool,
    /// A commit whose rewritten history an operator accepted and that does not run yet.
    pub accepted_history: String,
}

/// How long a health check takes to follow its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckTimes {
    /// Maximum time between the results of two runs.
    pub next_result: Duration,
    /// Maximum time from the last failed run until the check passes again.
    pub recovery: Duration,
}

impl CheckTimes {
    /// The times of a check with these settings.
    pub fn new(interval: Duration, timeout: Duration, rise: u32) -> Self {
        let run = timeout.max(TIME_TO_SPREAD);
        Self { next_result: interval + run, recovery: interval * rise + run }
    }
}

/// Addresses that may not be VIPs on this node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Limits {
    /// `allow.prefixes` of the node configuration: if set, each VIP must lie in one of these.
    pub prefixes: Option<Vec<IpNet>>,
    /// Addresses that have another purpose on the segment: gateways, network and broadcast
    /// addresses.
    pub reserved: BTreeMap<IpAddr, String>,
}

impl Limits {
    /// The reason why this address cannot be a VIP here, if there is one.
    pub(crate) fn forbids(&self, vip: Vip) -> Option<String> {
        let address = vip.address();
        if let Some(why) = self.reserved.get(&address) {
            return Some(format!("it is {why}"));
        }
        if let Some(prefixes) = &self.prefixes
            && !prefixes.iter().any(|prefix| prefix.contains(&address))
        {
            return Some("it is outside allow.prefixes of the node's file".to_owned());
        }
        None
    }
}
