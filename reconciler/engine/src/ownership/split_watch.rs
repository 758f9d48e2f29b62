//! Notices the end of a network split, in which a peer may have served this node's `available` VIPs
//! too. Neighbours may still have that peer's MAC address, so `alone` announces the VIPs again.

use std::collections::BTreeMap;

use rendezvip_membership::protocol::Protocol;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

#[derive(Debug, Default)]
pub(super) struct SplitWatch {
    /// The peers that this node heard in the last step, and whether each was alone.
    heard: BTreeMap<NodeName, bool>,
    /// A peer has returned. It may keep serving until a view with it is settled.
    awaits_settled_view: bool,
}

impl SplitWatch {
    /// Returns whether a split has just ended. That happens twice: when the peer returns, and when
    /// it has surely stopped.
    pub(crate) fn observe(&mut self, now: Instant, protocol: &Protocol) -> bool {
        let has_settled = self.awaits_settled_view && is_settled_with_all_peers(now, protocol);
        if has_settled {
            self.awaits_settled_view = false;
        }
        let heard: BTreeMap<NodeName, bool> =
            protocol.peers_heard(now).map(|(name, is_alone)| (name.clone(), is_alone)).collect();
        let has_returned =
            heard.iter().any(|(name, is_alone)| !is_alone && !self.heard.contains_key(name));
        let is_no_longer_alone =
            self.heard.iter().any(|(name, was_alone)| *was_alone && heard.get(name) != Some(&true));
        self.heard = heard;
        self.awaits_settled_view |= has_returned || is_no_longer_alone;
        has_settled || has_returned || is_no_longer_alone
    }
}

fn is_settled_with_all_peers(now: Instant, protocol: &Protocol) -> bool {
    let Some(view) = protocol.accepted() else { return false };
    protocol.is_settled()
        && protocol.peers_heard(now).all(|(name, is_alone)| {
            let is_member = protocol.epoch_of(name).is_some_and(|epoch| view.has(name, epoch));
            !is_alone && is_member && protocol.is_leased(name)
        })
}
