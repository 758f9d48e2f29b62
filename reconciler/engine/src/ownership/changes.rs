//! The starts, stops and other changes of VIPs that `ownership` returns to the engine. The engine
//! passes them to the advertiser and the datapath.

use super::vips::{Attachment, Vips};
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// Something that has happened to VIPs of this node.
#[derive(Debug)]
pub(crate) enum Change {
    Stopped(Stopped),
    /// A VIP has changed its attach mode, and is still served.
    Reattached,
    /// The share of this stale peer has changed, and the peer should learn that at once.
    Shared(NodeName),
    /// The node is no longer alone. Replies to its probes may have come from a peer that stops now.
    Rejoined,
    /// Another node may have answered for these VIPs until now, so neighbours need new
    /// announcements.
    Contested(Vec<Vip>),
}

/// A VIP that this node no longer answers for.
#[derive(Debug)]
pub(crate) struct Stopped {
    pub vip: Vip,
    pub attachment: Attachment,
    pub cause: StopCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopCause {
    /// The view gives the VIP to another node, or to none.
    Moved,
    /// The VIP starts again on this node, on another interface or with another MAC address.
    Restarts,
    /// The node has lost the view's lease, or has given it up, as for `form` or an immediate stop.
    LeaseLost,
    /// The node stops serving the VIP under [`Lease::Own`]. The VIP lingers only for its open
    /// connections.
    EndsAlone,
    /// The VIP is no longer declared. It does not linger, and keeps no open connections.
    Undeclared,
}

/// A VIP that this node should start.
#[derive(Debug)]
pub(crate) struct VipStart {
    pub vip: Vip,
    pub attachment: Attachment,
    pub lease: Lease,
    /// No node is known to have served the VIP until now, so a host outside the cluster may have
    /// it.
    pub needs_probe: bool,
    /// The previous owner, which may be this node.
    pub from: Option<NodeName>,
}

/// The lease under which a VIP starts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lease {
    /// The lease that a quorum grants to a member of the view.
    OfView,
    /// The lease that a node without a view gives itself.
    Own,
}

/// Stops these VIPs with [`StopCause::EndsAlone`].
pub(super) fn release(vips: &mut Vips, which: Vec<Vip>) -> Vec<Change> {
    let mut changes = Vec::new();
    for vip in which {
        if let Some(attachment) = vips.stop(vip) {
            changes.push(Change::Stopped(Stopped { vip, attachment, cause: StopCause::EndsAlone }));
        }
    }
    changes
}
