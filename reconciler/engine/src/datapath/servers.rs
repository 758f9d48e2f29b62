//! Remembers the present and earlier *servers* of a VIP with `spread`: the nodes that share its
//! clients. Clients are hashed into buckets, and each bucket has one server.
//!
//! After a planned change, a bucket of clients may have another server. For the pool's `linger`,
//! packets that do not open a connection then go to the earlier servers too. This module remembers
//! only sets of nodes, and `layout` derives the buckets from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Number of earlier divisions that a VIP remembers, beyond those of a rolling restart. With more,
/// each earlier server counts for all buckets, which costs more copies of packets.
const MAX_EXTRA_DIVISIONS: usize = 8;

pub(super) type Nodes = BTreeSet<NodeName>;

/// The weight of each declared node. The weights determine the order of the nodes for each bucket.
pub(super) type Weights = Arc<BTreeMap<NodeName, u8>>;

/// A division of the clients among some nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Division {
    pub nodes: Nodes,
    /// Whether a client's port counts for its bucket.
    pub by_port: bool,
    pub weights: Weights,
}

impl Division {
    /// Whether each node of this division still has all clients that it had in `last`.
    fn only_lost_nodes(&self, last: &Self) -> bool {
        self.nodes.is_subset(&last.nodes)
            && self.by_port == last.by_port
            && self.weights == last.weights
    }
}

/// A place where connections from an earlier time may be.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Earlier {
    /// The server of their bucket in this division.
    Servers(Division),
    /// The node that serves their bucket while its server in this division is away.
    Substitutes(Division),
    /// This node, whatever their bucket.
    Node(NodeName),
}

impl Earlier {
    pub(crate) const fn division(&self) -> Option<&Division> {
        match self {
            Self::Servers(division) | Self::Substitutes(division) => Some(division),
            Self::Node(_) => None,
        }
    }

    pub(crate) fn nodes(&self) -> Vec<&NodeName> {
        match self {
            Self::Servers(division) | Self::Substitutes(division) => {
                division.nodes.iter().collect()
            }
            Self::Node(node) => vec![node],
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Servers {
    /// The division by the accepted view.
    accepted: Division,
    /// The division until every member has accepted the view, if it differs. A node that does not
    /// know yet that it serves a bucket would reset the bucket's connections.
    interim: Option<Division>,
    /// Each place with the time until which its connections may continue.
    earlier: BTreeMap<Earlier, Instant>,
}

impl Servers {
    pub(crate) const fn accepted(&self) -> &Division {
        &self.accepted
    }

    pub(crate) fn in_use(&self) -> &Division {
        self.interim.as_ref().unwrap_or(&self.accepted)
    }

    pub(crate) fn earlier(&self) -> impl Iterator<Item = &Earlier> {
        self.earlier.keys()
    }

    /// Whether no node serves clients, and none has done so within the linger.
    pub(crate) fn is_unused(&self) -> bool {
        self.accepted.nodes.is_empty() && self.earlier.is_empty()
    }

    /// The times at which [`Self::forget_earlier`] has something to forget.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Instant> {
        self.earlier.values().copied()
    }

    /// Follows a new view. The nodes in `still_able` serve until [`Self::take_over`], and present
    /// connections continue until `until`. Returns whether a server may from now on get packets of
    /// another server's connections.
    pub(crate) fn change(&mut self, next: Division, still_able: Nodes, until: Instant) -> bool {
        if next == self.accepted && self.interim.is_none() {
            return false;
        }
        let has_moved = !self.is_unused() && !next.only_lost_nodes(&self.accepted);
        let interim = Division { nodes: still_able, ..self.in_use().clone() };
        let last = std::mem::replace(&mut self.accepted, next);
        if !last.nodes.is_empty() {
            self.remember(Earlier::Servers(last), until);
        }
        self.interim = None;
        if !interim.nodes.is_empty() && interim != self.accepted {
            self.remember(Earlier::Servers(interim.clone()), until);
            self.interim = Some(interim);
        }
        // A shorter history causes more copies, which servers expect only after a move.
        if has_moved {
            self.limit_history(until);
        }
        has_moved
    }

    fn limit_history(&mut self, until: Instant) {
        let divisions = self.earlier().filter_map(Earlier::division).count();
        if divisions <= self.accepted.nodes.len() + MAX_EXTRA_DIVISIONS {
            return;
        }
        let history = std::mem::take(&mut self.earlier);
        for node in history.keys().flat_map(Earlier::nodes) {
            self.remember(Earlier::Node(node.clone()), until);
        }
    }

    pub(crate) fn remember(&mut self, place: Earlier, until: Instant) {
        self.earlier.insert(place, until);
    }

    /// Puts the division of the accepted view into use. Returns whether that changes anything.
    pub(crate) fn take_over(&mut self) -> bool {
        self.interim.take().is_some()
    }

    /// Forgets the places whose connections have ended.
    pub(crate) fn forget_earlier(&mut self, now: Instant) {
        self.earlier.retain(|_, until| now < *until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, me, peer};

    fn among(nodes: impl Into<Nodes>) -> Division {
        Division { nodes: nodes.into(), ..Division::default() }
    }

    #[test]
    fn clients_move_once_view_is_settled() {
        let mut servers = Servers::default();
        servers.change(among([me()]), Nodes::new(), at(0));
        servers.change(among([peer()]), [me()].into(), at(1_000));
        assert_eq!(*servers.in_use(), among([me()]));
        assert!(servers.take_over());
        assert_eq!(*servers.in_use(), among([peer()]));
        assert!(servers.earlier().eq([&Earlier::Servers(among([me()]))]));
        servers.forget_earlier(at(1_000));
        assert_eq!(servers.earlier().count(), 0);
    }

    #[test]
    fn only_new_server_takes_clients_of_others() {
        let mut servers = Servers::default();
        assert!(!servers.change(among([me(), peer()]), Nodes::new(), at(0)));
        assert!(!servers.change(among([me()]), [me()].into(), at(1_000)));
        assert!(servers.change(among([me(), peer()]), [me()].into(), at(2_000)));
    }
}
