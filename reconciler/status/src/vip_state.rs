//! Describes the state of one VIP, for conditions, pages and the assessment.
//!
//! The manifests alone imply its *planned* owner. The running nodes choose the *desired* one, and
//! the *actual* one serves it.

use super::snapshot::{VipState, VipStatus};
use rendezvip_types::name::NodeName;

/// The reason of `Ready` for a pool whose VIPs are all served.
pub(super) const HELD: &str = "Held";

/// Whether the VIP has a problem or is moving.
pub fn needs_attention(vip: &VipStatus) -> bool {
    vip.state != VipState::Held || vip.note.is_some()
}

/// Why the planned owner does not serve the VIP. `None` if it does, or if there is no such owner.
pub fn deviation(vip: &VipStatus) -> Option<String> {
    if vip.planned.is_none() || vip.planned == vip.actual {
        return None;
    }
    Some(vip.because.as_deref().map_or_else(|| explain(vip).1, str::to_owned))
}

/// The reason and message for the state of a VIP.
pub(super) fn explain(vip: &VipStatus) -> (&str, String) {
    if let Some(note) = &vip.note {
        return (note.reason.as_str(), note.message.clone());
    }
    let name = |node: &Option<NodeName>| {
        node.as_ref().map_or_else(|| "no owner".to_owned(), ToString::to_string)
    };
    match vip.state {
        VipState::Held => (HELD, format!("served by {}", name(&vip.actual))),
        VipState::Moving => {
            ("Moving", format!("moving from {} to {}", name(&vip.actual), name(&vip.desired)))
        }
        VipState::Unowned => ("Unowned", "no eligible node".to_owned()),
        VipState::Conflict => ("Conflict", "a foreign host claims it".to_owned()),
        VipState::Refused => ("Refused", "its node cannot serve it".to_owned()),
    }
}
