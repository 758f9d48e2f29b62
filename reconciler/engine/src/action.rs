//! The actions that a step of the engine asks the agent to carry out: sending, saving, fetching and
//! logging. Changes to the kernel are not here: `host` describes them as one desired state.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::Serialize;

use rendezvip_lease::{OnDisk, Request};
use rendezvip_membership::protocol::{Multicast, Outgoing, Strain};
use rendezvip_placement::Owners;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{ClusterName, InterfaceName, NodeName, PoolName};
use rendezvip_types::revision::CommitHash;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// An action of a node. The agent decides nothing itself.
#[derive(Debug, Clone)]
pub enum Action {
    /// Write this to disk, and report [`Event::Persisted`](super::event::Event::Persisted) once it
    /// would survive a crash. A later value replaces an earlier one.
    Persist(OnDisk),
    /// Send a datagram.
    Send(Box<Outgoing>),
    /// Send a datagram to all peers at once.
    Multicast(Box<Multicast>),
    /// Send frames, each on its interface.
    Transmit(Vec<(InterfaceName, Vec<u8>)>),
    /// Fetch now, because a peer has a generation that this node lacks.
    Fetch(Digest),
    /// The node has said goodbye and holds nothing.
    Left,
    /// Write this to the log.
    Note(LogEntry),
    /// The time until which each pool must not return to this node. Save it for the next run of the
    /// daemon; there is no hurry.
    Damped(BTreeMap<PoolName, Instant>),
    /// The last owners of the VIPs whose pools stick to them. Save them for the next run of the
    /// daemon; there is no hurry.
    Owners(Owners),
    /// The recent stalls and losses that determine the lease. Save them for the next run of the
    /// daemon; there is no hurry.
    Strains(Vec<Strain>),
    /// Ask the git server about the ticket of this cluster, instead of any request that still runs.
    /// Report the [`News::Answer`](rendezvip_membership::ticket::News::Answer).
    Ticket(ClusterName, Box<Request>),
    /// The highest serial number of a ticket. Save it for the next run of the daemon; there is no
    /// hurry.
    TicketSeen(u64),
    /// Send beacons and pings to the other node of a pair, each on its interface. No neighbour
    /// learns a VIP from them, so they need not pass the fence.
    Beacons(Vec<(InterfaceName, Vec<u8>)>),
    /// Send a datagram of gossip.
    Gossip(Box<GossipDatagram>),
}

/// A message of foca, the library for SWIM gossip, that no heartbeat carries.
#[derive(Debug, Clone, Serialize)]
pub struct GossipDatagram {
    /// The recipient.
    pub to: NodeName,
    /// The recipient's address.
    pub address: SocketAddr,
    /// This node's epoch.
    pub epoch: u64,
    /// The number of the datagram. Heartbeats are counted separately.
    pub counter: u64,
    /// The message.
    pub message: Vec<u8>,
}

impl Action {
    /// Whether a cluster at rest causes this action too, so that it shows no decision. Beacons do
    /// not count, because they mean that heartbeats are missing.
    pub(crate) const fn is_routine(&self) -> bool {
        matches!(self, Self::Send(_) | Self::Multicast(_) | Self::Gossip(_) | Self::Transmit(_))
    }
}

/// An event for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogEntry {
    /// A view was accepted.
    View(String),
    /// The lease has ended for good: this node holds nothing and has a new incarnation.
    Lapsed {
        /// The new epoch.
        epoch: u64,
    },
    /// This node took over a VIP.
    Took {
        /// The VIP.
        vip: Vip,
        /// Its owner in the view before.
        from: Option<NodeName>,
    },
    /// This node has no view, and serves VIPs of `available` pools without one.
    ServesAlone {
        /// Number of VIPs that it serves so.
        vips: usize,
        /// Other nodes without a view that it hears.
        with: Vec<NodeName>,
    },
    /// This node has a view again.
    NoLongerAlone,
    /// This node has won the tie of its pair with this commit.
    Won(CommitHash),
    /// Its win has ended.
    WinEnded,
    /// This node has stopped all VIPs, because this peer runs the cluster with later voters.
    Yielded(NodeName),
    /// The peer stops, and has passed its vote to this node.
    BorrowedVote,
    /// This node has begun to ignore a peer whose release is too old.
    Outdated(NodeName),
}
