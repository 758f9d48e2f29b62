//! Counts votes for the status, `may-stop`, `plan` and `report`. The protocol has its own count,
//! on which safety depends.

use std::collections::BTreeSet;

use rendezvip_manifest::desired::Desired;
use rendezvip_types::name::NodeName;

/// The voters of a cluster, divided by whether they can vote.
#[derive(Debug, Clone)]
pub struct Votes<'a> {
    /// The voters that help to reach a quorum.
    pub up: BTreeSet<&'a NodeName>,
    /// The other voters.
    pub down: BTreeSet<&'a NodeName>,
    /// The size of a quorum.
    pub needed: usize,
}

impl<'a> Votes<'a> {
    /// The votes of nodes that need a majority.
    pub fn among(
        voters: impl IntoIterator<Item = &'a NodeName>,
        is_up: impl Fn(&NodeName) -> bool,
    ) -> Self {
        let (up, down): (BTreeSet<_>, BTreeSet<_>) =
            voters.into_iter().partition(|node| is_up(node));
        Self { needed: (up.len() + down.len()) / 2 + 1, up, down }
    }

    /// The votes of the declared nodes, given that their tie-breaker works.
    pub fn of_declared(desired: &'a Desired, is_up: impl Fn(&NodeName) -> bool) -> Self {
        Self { needed: desired.quorum(), ..Self::among(desired.nodes.keys(), is_up) }
    }

    /// The number of voters.
    pub fn all(&self) -> usize {
        self.up.len() + self.down.len()
    }

    /// The number of further failures that the quorum survives. `None` without a quorum.
    pub fn margin(&self) -> Option<usize> {
        self.up.len().checked_sub(self.needed)
    }

    /// Whether enough voters are up.
    pub fn has_quorum(&self) -> bool {
        self.margin().is_some()
    }
}
