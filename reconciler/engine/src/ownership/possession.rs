//! Answers the question "who has this VIP?", on which claims and failback delays depend.
//!
//! The accepted view is not the whole answer: it does not show what nodes have served without it,
//! and it may name no owner at all. So a [`Table`] has a row of [`Evidence`] for each VIP, and
//! [`Evidence::possession`] takes the first source that knows something.
//!
//! The answer never permits or prevents the start of a VIP. See `assignment` and `alone` for that.
//! A partner's list of its VIPs therefore counts here only through the keeper that follows from it.

use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// One node's knowledge about all VIPs. Rows are looked up on demand, because most decisions read
/// few of the thousands that a cluster may have.
pub trait Table {
    /// The row of a VIP.
    fn evidence(&self, vip: Vip) -> Evidence<'_>;
}

/// One node's knowledge about who has a VIP.
#[derive(Debug, Default, Clone, Copy)]
pub struct Evidence<'a> {
    /// The arbiter's choice, during the meeting of a pair.
    pub keeper: Option<&'a NodeName>,
    /// The absent node that the VIP waits for.
    pub awaited: Option<&'a NodeName>,
    /// The owner in the accepted view.
    pub assigned: Option<&'a NodeName>,
    /// The first eligibilities are still arriving, so `assigned` has not started the VIP.
    pub is_provisional: bool,
    /// This node serves the VIP, under either lease.
    pub is_served_here: bool,
    /// This node serves the VIP without a view.
    pub is_alone_here: bool,
    /// This node has met peers that serve the VIP without a view.
    pub is_alone_elsewhere: bool,
    /// The last owner that a view has named, if the VIP's pool sticks to its owners.
    pub former: Option<&'a NodeName>,
    /// This node has served the VIP without a view, and has had no sign of a successor.
    pub was_alone_here: bool,
}

/// The node that has a VIP, or had it last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Possession<'a> {
    /// The named node counts as the owner.
    Owner(&'a NodeName),
    /// The VIP has no owner, and this node serves it.
    AloneHere,
    /// The VIP has no owner, and one of the peers serves it.
    AloneElsewhere,
    /// No node serves the VIP, and the named one was its last owner.
    Former(&'a NodeName),
    /// No node is known to have had the VIP.
    Nobody,
}

impl<'a> Evidence<'a> {
    /// Decides which node has the VIP.
    pub(crate) fn possession(&self) -> Possession<'a> {
        let assigned = if self.is_provisional { None } else { self.assigned };
        if let Some(owner) = self.keeper.or(self.awaited).or(assigned) {
            Possession::Owner(owner)
        } else if self.is_alone_here {
            Possession::AloneHere
        } else if self.is_alone_elsewhere {
            Possession::AloneElsewhere
        } else if let Some(former) = self.former {
            Possession::Former(former)
        } else {
            Possession::Nobody
        }
    }

    /// The node that counts as the owner, or else the last one that did.
    pub(crate) fn latest_owner(&self) -> Option<&'a NodeName> {
        self.possession().owner().or(self.former)
    }

    /// Whether this node remembers having had the VIP last. That lasts until a successor has
    /// started, so a view that has just moved the VIP does not end it.
    pub(crate) fn was_last_with(&self, me: &NodeName) -> bool {
        self.former == Some(me) || self.was_alone_here
    }

    /// Whether this node pins the VIP if its pool is suspended. Views follow the pins, so only a
    /// meeting overrules the node.
    pub(crate) fn is_pinned_by(&self, me: &NodeName) -> bool {
        (self.is_served_here || self.former == Some(me))
            && self.keeper.is_none_or(|keeper| keeper == me)
    }
}

impl<'a> Possession<'a> {
    /// The node that counts as the owner now.
    pub(crate) const fn owner(self) -> Option<&'a NodeName> {
        if let Self::Owner(owner) = self { Some(owner) } else { None }
    }

    /// Whether this node has the VIP, or was the last to have it.
    pub(crate) fn is_own(self, me: &NodeName) -> bool {
        match self {
            Self::Owner(node) | Self::Former(node) => node == me,
            Self::AloneHere => true,
            Self::AloneElsewhere | Self::Nobody => false,
        }
    }

    /// Whether a peer has the VIP or `gets_it_back`, so that taking it would be a failback. Taking
    /// it from an owner that is `cut_off` from its clients is a failover.
    pub(crate) fn is_with_peer(
        self,
        me: &NodeName,
        cut_off: &[&NodeName],
        gets_it_back: impl FnOnce(&NodeName) -> bool,
    ) -> bool {
        match self {
            Self::Owner(owner) => owner != me && !cut_off.contains(&owner),
            Self::AloneElsewhere => true,
            Self::Former(former) => former != me && gets_it_back(former),
            Self::AloneHere | Self::Nobody => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{me, peer};

    #[test]
    fn each_source_overrules_the_later_ones() {
        let [a, b, c, d] = &["a", "b", "c", "d"].map(|name| NodeName::new(name).unwrap());
        let mut evidence = Evidence::default();
        assert_eq!(evidence.possession(), Possession::Nobody);
        evidence.former = Some(a);
        assert_eq!(evidence.possession(), Possession::Former(a));
        evidence.is_alone_elsewhere = true;
        assert_eq!(evidence.possession(), Possession::AloneElsewhere);
        evidence.is_alone_here = true;
        assert_eq!(evidence.possession(), Possession::AloneHere);
        evidence.assigned = Some(b);
        assert_eq!(evidence.possession(), Possession::Owner(b));
        evidence.awaited = Some(c);
        assert_eq!(evidence.possession(), Possession::Owner(c));
        evidence.keeper = Some(d);
        assert_eq!(evidence.possession(), Possession::Owner(d));
    }

    #[test]
    fn provisional_view_names_no_owner() {
        let me = me();
        let evidence =
            Evidence { assigned: Some(&me), is_provisional: true, ..Evidence::default() };
        assert_eq!(evidence.possession(), Possession::Nobody);
    }

    #[test]
    fn cut_off_owner_delays_no_takeover() {
        let peer = peer();
        assert!(Possession::Owner(&peer).is_with_peer(&me(), &[], |_| true));
        assert!(!Possession::Owner(&peer).is_with_peer(&me(), &[&peer], |_| true));
    }

    #[test]
    fn only_a_meeting_removes_a_pin() {
        let peer = peer();
        let moved = Evidence { is_served_here: true, assigned: Some(&peer), ..Evidence::default() };
        assert!(moved.is_pinned_by(&me()));
        assert!(!Evidence { keeper: Some(&peer), ..moved }.is_pinned_by(&me()));
    }
}
