//! Messages from other threads to the reconcile loop, and the commands of operators.
//!
//! In: nothing. Out: [`Message`], [`ControlCommand`] and its [`Answer`]. Not here: their effect
//! (`reconcile_loop`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::mpsc::Sender;

use serde::{Deserialize, Serialize};

use crate::host::fence::audit::WantedFence;
use crate::host::netlink::Setting;
use crate::kubernetes::protocol::Update;
use crate::programs::hooks::HookRun;
use crate::segment::group::Membership;
use crate::segment::shared_names::SharedName;
use crate::source::git::Outcome;
use rendezvip_engine::history::takeover_clock::Takeover;
use rendezvip_engine::report::Report;
use rendezvip_lease::Request;
use rendezvip_membership::protocol::Strain;
use rendezvip_placement::Owners;
use rendezvip_source::Seen;
use rendezvip_source::undo::Proposal;
use rendezvip_status::rollout::Undo;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, ClusterName, NodeName, PoolName};
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;
use rendezvip_wire::forwarding::findings::Findings;
use rendezvip_wire::version::Skew;

/// A message to the reconcile loop.
#[derive(Debug)]
pub(crate) enum Message {
    /// The event loop's report.
    Report(Box<Report>),
    /// The peers whose protocol versions are incompatible with this node's.
    Skewed(Vec<Skew>),
    /// Names that two machines use.
    SharedNames(Vec<SharedName>),
    /// Why this host endangers the VIPs that it serves, as far as it does.
    HostNotes(Vec<Note>),
    /// A hook has ended.
    HookRan(HookRun),
    /// The host as the event loop has set it up, for the audit.
    Audit(Box<Wanted>),
    /// Kernel settings that were changed.
    Settings(Vec<Setting>),
    /// For each pool, the time until which this node does not take VIPs back, in milliseconds of
    /// the wall clock.
    Damped(BTreeMap<PoolName, u64>),
    /// The recent stalls and losses that determine the lease.
    Strains(Vec<Strain>),
    /// This node's findings about its forwarding.
    Forwarding(Findings),
    /// The last owners of the VIPs whose pools stick to them.
    Owners(Owners),
    /// A request about the ticket of this cluster.
    Ticket(ClusterName, Box<Request>),
    /// The highest serial number of a ticket.
    TicketSeen(u64),
    /// A peer has loaded a generation that this node does not have.
    PeerIsAhead,
    /// A git job has ended.
    Git(Outcome),
    /// The source directory was read.
    Directory(Seen),
    /// An update of the Kubernetes process.
    Kubernetes(Update),
    /// A command, and the operator who gave it.
    Command(ControlCommand, String, Sender<Answer>),
    /// Whether the cluster runs this revision or a descendant of it, or whether the source has one.
    Runs(String, bool, Sender<Option<bool>>),
    /// This node took VIPs.
    Took(Vec<Takeover>),
    /// A check of this node has a new result.
    Checked(CheckName, bool, Option<Instant>),
    /// A message of a peer about the history, or about its connections.
    Mail(NodeName, Vec<u8>),
    /// End the loop: the node has handed over all VIPs. With the engine's last report, and whether
    /// the view was established when the stop began.
    Stop(Box<Report>, bool),
}

/// The parts of the host that the event loop sets up.
#[derive(Debug)]
pub(crate) struct Wanted {
    /// The time at which this was true.
    pub at: Instant,
    /// `None` if the kernel can have no fence.
    pub fence: Option<WantedFence>,
    /// Whether the frames that extend the fence's leases keep failing.
    pub are_frames_failing: bool,
    /// The multicast group, with the error of the last attempt to join it. `None` if the node needs
    /// none, or is joining it.
    pub multicast: Option<(Membership, Option<String>)>,
}

/// A command of an operator to a running node. Its JSON is the protocol of the control socket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "order")]
pub enum ControlCommand {
    /// Hand all VIPs over and accept none.
    Drain {
        /// The operator's reason.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        reason: String,
    },
    /// End the drain.
    Resume {
        /// The operator's reason.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        reason: String,
    },
    /// Fetch the source now.
    Reconcile {
        /// A commit in a rewritten history that the node shall accept.
        accept_history: Option<String>,
    },
    /// Load no new commit, or the one that waits.
    Rollout {
        /// Whether new commits wait from now on.
        hold: bool,
        /// Why, for the others.
        reason: String,
    },
    /// Change nothing, and answer with the JSON of an [`UndoPreview`].
    PreviewUndo,
    /// Return to the previous manifests.
    Undo {
        /// The running generation in the preview that the operator confirmed.
        from: Digest,
        /// The operator's reason.
        reason: String,
    },
    /// Answer with the JSON of the revisions that this node has served.
    ListServed,
    /// Answer with the JSON of a pair: the served desired state, and whether changes are held.
    ShowRunning,
    /// Like `PreviewUndo`, for a named revision. It is a command of its own, because an earlier
    /// daemon would ignore a new field.
    PreviewUndoTo {
        /// The revision, as the operator wrote it.
        to: String,
    },
    /// Return to the manifests of a named revision.
    UndoTo {
        /// The undone generation in the preview that the operator confirmed.
        from: Digest,
        /// The revision, as the operator wrote it.
        to: String,
        /// The operator's reason.
        reason: String,
    },
    /// Probe the forwarding on this host now.
    CheckForwarding {
        /// Whether to forget the failed paths first.
        forget: bool,
        /// An address from which the node sends test packets to its peers.
        source: Option<IpAddr>,
    },
    /// Read the key file again, and switch to git if the node configuration now names it.
    Reload,
    /// Form the cluster again from these nodes.
    Form {
        /// The names of the nodes.
        nodes: Vec<NodeName>,
        /// The operator's reason.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        reason: String,
    },
}

/// The effect that an undo would have.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UndoPreview {
    /// The cluster would return to the previous manifests.
    Possible(Box<Proposal>),
    /// Nothing would change, because this undo is in force.
    InForce(Box<Undo>),
}

/// The answer to a command: a line for the operator, or an error with its code.
pub type Answer = Result<String, String>;

/// The answer to every command while the daemon ends.
pub(crate) const STOPPING: &str = "error[RV0601]: the node is stopping";
