//! Tracks the `available` VIPs that the other node of a pair says it serves.
//!
//! The peer lists them in its beacons while heartbeats are missing, and in its heartbeats during a
//! `meeting`. When it stops listing a VIP, this node may start that VIP without a probe, or has to
//! announce it again.

use std::collections::BTreeSet;

use rendezvip_types::vip::Vip;

#[derive(Debug, Default)]
pub(crate) struct PeerVips {
    in_beacons: BTreeSet<Vip>,
    /// Empty while this node disregards the peer's heartbeats.
    in_heartbeats: BTreeSet<Vip>,
    just_freed: BTreeSet<Vip>,
}

impl PeerVips {
    pub(crate) const fn in_beacons(&self) -> &BTreeSet<Vip> {
        &self.in_beacons
    }

    pub(crate) const fn in_heartbeats(&self) -> &BTreeSet<Vip> {
        &self.in_heartbeats
    }

    /// The VIPs that the peer has ceased to list in this step.
    pub(crate) const fn just_freed(&self) -> &BTreeSet<Vip> {
        &self.just_freed
    }

    pub(crate) fn is_served(&self, vip: Vip) -> bool {
        self.in_beacons.contains(&vip) || self.in_heartbeats.contains(&vip)
    }

    /// Whether the peer listed the VIP until this step, or still does. Such a VIP needs no probe.
    pub(crate) fn was_served(&self, vip: Vip) -> bool {
        self.just_freed.contains(&vip) || self.is_served(vip)
    }

    pub(super) fn replace(&mut self, in_beacons: BTreeSet<Vip>, in_heartbeats: BTreeSet<Vip>) {
        let mut just_freed = &self.in_beacons | &self.in_heartbeats;
        just_freed.retain(|vip| !in_beacons.contains(vip) && !in_heartbeats.contains(vip));
        *self = Self { in_beacons, in_heartbeats, just_freed };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::vip;

    #[test]
    fn vip_is_freed_when_both_lists_lack_it() {
        let vip = vip("10.99.0.100");
        let mut listed = PeerVips::default();
        listed.replace([vip].into(), [].into());
        listed.replace([].into(), [vip].into());
        assert!(listed.is_served(vip) && listed.just_freed().is_empty());
        listed.replace([].into(), [].into());
        assert!(!listed.is_served(vip) && listed.was_served(vip));
        listed.replace([].into(), [].into());
        assert!(!listed.was_served(vip));
    }
}
