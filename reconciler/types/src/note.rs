//! Defines the notes that the status shows for a node or a VIP. Each has a machine-readable reason
//! and a message, and each reason has a grade.

use serde::{Deserialize, Serialize};

use crate::{release_0_7, words};

words! {
    /// The kind of a note or a finding. The notes of a node appear in this order. The
    /// first two mean that what the node says of itself may be old or another's.
    pub enum Reason {
        /// Two machines use the node's name.
        NameShared = "NameShared",
        /// The node speaks another version of the protocol.
        ProtocolSkew = "ProtocolSkew",
        /// An operator drained the node.
        Drained = "Drained",
        /// The host lacks something that the node sets up there, and repairs do not help.
        HostDrift = "HostDrift",
        /// The host lacks the address that the repository gives the node.
        AddressMissing = "AddressMissing",
        /// The host lacks the address that a waiting commit gives the node.
        NewAddressMissing = "NewAddressMissing",
        /// The node stays outside the view, because it lags behind the others.
        Behind = "Behind",
        /// The node runs earlier manifests than it or a peer has served, as a node lacks those.
        RolledBack = "RolledBack",
        /// The node was cut off, and ran a commit before it learned of a hold.
        HoldMissed = "HoldMissed",
        /// All nodes are upgraded, but the defaults of 0.7.0 stay until an operator edits a pool.
        FormerDefaults = "FormerDefaults",
        /// Datagrams get lost between the node and others.
        BadLink = "BadLink",
        /// The node keeps stalling, or keeps losing its link.
        Unsteady = "Unsteady",
        /// One of several paths between the node and others is down.
        PathDown = "PathDown",
        /// The other node of a pair runs, but heartbeats get lost.
        HeartbeatsBlocked = "HeartbeatsBlocked",
        /// The node takes no VIP of a silent peer, because its gateway does not answer.
        NoGateway = "NoGateway",
        /// The node refuses the newest revision, or does not reach its source.
        Stalled = "Stalled",
        /// The node cannot follow the Kubernetes API server.
        ApiServer = "ApiServer",
        /// The roster does not follow the Nodes of Kubernetes.
        RosterStuck = "RosterStuck",
        /// Another program changed the host so that it endangers VIPs.
        HostSetting = "HostSetting",
        /// A hook of the node failed, and has not succeeded for the same VIPs since.
        HookFailed = "HookFailed",
        /// A service that runs only on the owner of a pool has failed there.
        ServiceFailed = "ServiceFailed",
        /// The script that makes the host a standby has failed, so its service may lack the data.
        BackupFailed = "BackupFailed",
        /// The script that makes the host a standby has not ended yet.
        BackupPending = "BackupPending",
        /// Packets that the node forwards do not arrive, so it resets their connections.
        ForwardingBlocked = "ForwardingBlocked",
        /// Packets that the node forwards may not arrive.
        ForwardingDoubtful = "ForwardingDoubtful",
        /// The node's kernel cannot forward packets, and no pool needs that.
        NoForwarding = "NoForwarding",
        /// The node cannot write the status branch.
        StatusNotWritten = "StatusNotWritten",
        /// kube-proxy on the node is not healthy.
        KubeProxy = "KubeProxy",
        /// Kubernetes has no Node for a declared node that should announce Services.
        NodesMissing = "NodesMissing",
        /// The node's wall clock differs from that of the others.
        ClockDiffers = "ClockDiffers",
        /// Another program removed VIPs from the host.
        RemovedFromOutside = "RemovedFromOutside",
        /// A pool names a check that the node's configuration does not define.
        UndefinedCheck = "UndefinedCheck",
        /// A pool stays at its last owner although its checks fail, because they fail everywhere.
        AllChecksFailing = "AllChecksFailing",
        /// The node takes nothing of a pool, because it cannot have many of its VIPs.
        NotOffered = "NotOffered",
        /// A health check of a pool fails on the node.
        CheckFailed = "CheckFailed",
        /// Kubernetes has cordoned the node, so it leaves the addresses of Services to its peers.
        Unschedulable = "Unschedulable",
        /// Kubernetes has Nodes that the manifests do not declare.
        NodesUndeclared = "NodesUndeclared",
        /// A foreign host claims the VIP.
        ForeignClaim = "ForeignClaim",
        /// The owner cannot serve the VIP.
        Refused = "Refused",
        /// The VIP waits for an owner that may be merely paused.
        AwaitsOwner = "AwaitsOwner",
        /// The VIP is served without a view, so that there may be two owners.
        ServedAlone = "ServedAlone",
        /// Several nodes without a quorum report that they serve the VIP.
        ClaimedTwice = "ClaimedTwice",
        /// A node gets no answer for the VIP or a wrong one, or a router sends its packets
        /// elsewhere.
        Unresolved = "Unresolved",
        /// A Service with this address has endpoints, but no node serves it.
        ServiceUnserved = "ServiceUnserved",
        /// Operators stopped the nodes that the VIP needs.
        Stopped = "Stopped",
        /// No node can own the VIP.
        Unowned = "Unowned",
        /// The VIP's new owner does not serve it yet.
        Moving = "Moving",
        /// VIPs wait to return to their first choice, as their pool declares.
        FailbackPending = "FailbackPending",
        /// VIPs cannot return to their first choice, because another pool holds the link back.
        FailbackBlocked = "FailbackBlocked",
        /// The node is silent, and no view has left it out.
        Suspect = "Suspect",
        /// The node is silent, and no member.
        Dead = "Dead",
        /// The node runs, but is no member.
        Joining = "Joining",
        /// The node said goodbye.
        Left = "Left",
        /// The reporting node takes over no VIP of a strict pool.
        NoQuorum = "NoQuorum",
        /// The reporting node has lost its link, so it knows nothing about its peers.
        NoLink = "NoLink",
        /// The failure of one node would stop VIPs.
        NotRedundant = "NotRedundant",
        /// The manifests or the roster leave the reporting node out.
        NotDeclared = "NotDeclared",
        /// No revision has taken effect yet.
        NothingActivated = "NothingActivated",
        /// The node has not read its source yet.
        Fetching = "Fetching",
        /// A revision waits until all members have it.
        Activating = "Activating",
        /// The newest revision waits for a node.
        WaitsForSuccessor = "WaitsForSuccessor",
        /// The newest revision waits for other clusters, or is held.
        RolloutWaits = "RolloutWaits",
        /// An operator took a revision back.
        Undone = "Undone",
    }
}

words! {
    /// Tells notes with one reason apart, where a decision depends on the difference.
    pub enum Detail {
        /// The node reaches its peers by a second path, but no client.
        CutOff = "CutOff",
        /// `gossip.bind` cannot reach the address family of a Node.
        WrongBind = "WrongBind",
        /// The node's source has refused a fetch, or has not answered.
        FailedFetch = "FailedFetch",
    }
}

/// The severity of a finding, or of the state of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    /// A healthy cluster can be in this state, as a replica has a failing check.
    Ok,
    /// An operator should look if this state lasts.
    Warning,
    /// Clients get no answer, or the node cannot rule that out.
    Critical,
}

impl Reason {
    /// The severity of every note and finding with this reason.
    pub const fn grade(&self) -> Grade {
        match self {
            Self::Drained
            | Self::BackupPending
            | Self::CheckFailed
            | Self::Unschedulable
            | Self::NodesUndeclared
            | Self::NoForwarding
            | Self::FailbackPending
            | Self::Fetching
            | Self::Activating
            | Self::RolloutWaits => Grade::Ok,
            Self::NameShared
            | Self::ProtocolSkew
            | Self::HostDrift
            | Self::AddressMissing
            | Self::NewAddressMissing
            | Self::Behind
            | Self::RolledBack
            | Self::HoldMissed
            | Self::FormerDefaults
            | Self::BadLink
            | Self::Unsteady
            | Self::PathDown
            | Self::HeartbeatsBlocked
            | Self::NoGateway
            | Self::Stalled
            | Self::ApiServer
            | Self::RosterStuck
            | Self::HostSetting
            | Self::HookFailed
            | Self::ServiceFailed
            | Self::BackupFailed
            | Self::ForwardingBlocked
            | Self::ForwardingDoubtful
            | Self::StatusNotWritten
            | Self::KubeProxy
            | Self::NodesMissing
            | Self::ClockDiffers
            | Self::RemovedFromOutside
            | Self::UndefinedCheck
            | Self::AllChecksFailing
            | Self::NotOffered
            | Self::AwaitsOwner
            | Self::ServedAlone
            | Self::ClaimedTwice
            | Self::Moving
            | Self::FailbackBlocked
            | Self::Suspect
            | Self::Dead
            | Self::Joining
            | Self::Left
            | Self::NotRedundant
            | Self::NotDeclared
            | Self::WaitsForSuccessor
            | Self::Undone
            | Self::Unknown(_) => Grade::Warning,
            Self::ForeignClaim
            | Self::Refused
            | Self::Unresolved
            | Self::ServiceUnserved
            | Self::Stopped
            | Self::Unowned
            | Self::NoQuorum
            | Self::NoLink
            | Self::NothingActivated => Grade::Critical,
        }
    }

    /// Whether the reason says that a node takes no part in the cluster.
    pub const fn is_absence(&self) -> bool {
        matches!(self, Self::Suspect | Self::Dead | Self::Joining | Self::Left)
    }
}

/// A problem, or a state that people should know.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "release_0_7::ReadNote")]
pub struct Note {
    /// The kind of the note.
    pub reason: Reason,
    /// The explanation for operators.
    pub message: String,
    /// The fact that programs need from the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<Detail>,
}

/// Says that the check with this label fails, and why if one of its node's notes has the cause.
pub fn check_failure<'a>(label: &str, notes: impl IntoIterator<Item = &'a Note>) -> String {
    let failure = format!("the check {label} fails");
    let note = notes.into_iter().find(|note| note.message.starts_with(&failure));
    note.map_or(failure, |note| note.message.clone())
}

impl Note {
    /// The remedy for [`Self::wrong_bind`].
    pub const BIND_REMEDY: &str =
        "remove `gossip.bind` from the node configuration or correct it, and restart the daemon";

    /// The note of a node that cannot reach a Node's family. `mismatch` has both addresses.
    pub fn wrong_bind(mismatch: &str) -> Self {
        Self::new(Reason::HostSetting, format!("gossip.bind is {mismatch}")).with(Detail::WrongBind)
    }

    /// The note of a node on which the check with this label fails.
    pub fn check_failed(label: &str, cause: &str) -> Self {
        Self::new(Reason::CheckFailed, format!("{}: {cause}", check_failure(label, [])))
    }

    /// A note.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), detail: None }
    }

    /// This note with a detail.
    #[must_use]
    pub fn with(self, detail: Detail) -> Self {
        Self { detail: Some(detail), ..self }
    }

    /// Whether the note has this detail.
    pub fn is(&self, detail: &Detail) -> bool {
        self.detail.as_ref() == Some(detail)
    }

    /// The note of a node that reaches its peers by a second path, but no client.
    pub fn cut_off() -> Self {
        Self::new(Reason::PathDown, release_0_7::CUT_OFF).with(Detail::CutOff)
    }
}
