//! The present and earlier servers of each bucket of clients, for one pool with `spread`.
//!
//! After a planned change, a bucket may have another server. For the pool's `linger`, packets that
//! do not open a connection then go to the earlier servers too.

use std::collections::BTreeSet;

use super::kept::RESET_DELAY;
use crate::manifest::desired::Spread;
use crate::name::NodeName;
use crate::placement::spread::BUCKETS;
use crate::time::Instant;

/// Maximum number of earlier tables that a node remembers for each pool.
const MAX_EARLIER: usize = 16;

/// The server of each bucket. A bucket has none if no node is eligible.
pub(super) type Table = Vec<Option<NodeName>>;

#[derive(Debug)]
pub(super) struct Servers {
    /// All nodes that serve by the accepted view.
    nodes: BTreeSet<NodeName>,
    spread: Spread,
    /// The table of the accepted view.
    table: Table,
    /// The table in use until every member has accepted the view, if it differs. A node that does
    /// not know yet that it serves a bucket would reset the bucket's connections.
    interim: Option<Table>,
    /// Earlier tables, and until when their connections may continue.
    earlier: Vec<(Table, Instant)>,
    /// Until this time, this node may get packets of connections that others accepted. That is
    /// longer than owners remember earlier servers, because a node that forgot them first would
    /// reset connections.
    no_resets_until: Option<Instant>,
}

impl Servers {
    /// Servers without a history.
    pub const fn new(spread: Spread, table: Table, nodes: BTreeSet<NodeName>) -> Self {
        Self { nodes, spread, table, interim: None, earlier: Vec::new(), no_resets_until: None }
    }

    pub const fn nodes(&self) -> &BTreeSet<NodeName> {
        &self.nodes
    }

    fn in_use(&self) -> &Table {
        self.interim.as_ref().unwrap_or(&self.table)
    }

    /// Replaces the history: any of these nodes may have connections of any bucket.
    pub fn remember_for_all_buckets(&mut self, nodes: BTreeSet<NodeName>, until: Instant) {
        self.earlier = nodes
            .into_iter()
            .take(MAX_EARLIER)
            .map(|node| (vec![Some(node); BUCKETS], until))
            .collect();
        self.no_resets_until = Some(until + RESET_DELAY);
    }

    /// Adds a table to the history.
    pub fn remember(&mut self, table: Table, until: Instant) {
        self.earlier.retain(|(earlier, _)| *earlier != table);
        self.earlier.push((table, until));
        if self.earlier.len() > MAX_EARLIER {
            self.earlier.remove(0);
        }
    }

    /// Takes over the history from the servers of the previous view, whose connections continue
    /// until `until`.
    pub fn succeed(
        &mut self,
        last: Self,
        until: Instant,
        can_still_serve: impl Fn(&NodeName) -> bool,
    ) {
        if last.spread != self.spread {
            // The kernel hashes other fields now, so the old buckets mean nothing.
            let tables = last.earlier.into_iter().map(|(table, _)| table).chain([last.table]);
            self.remember_for_all_buckets(tables.flatten().flatten().collect(), until);
            return;
        }
        let mut interim = self.table.clone();
        for (server, old) in interim.iter_mut().zip(last.in_use()) {
            if old.as_ref().is_some_and(&can_still_serve) {
                server.clone_from(old);
            }
        }
        self.interim = if interim == self.table { None } else { Some(interim) };
        self.earlier = last.earlier;
        self.no_resets_until = last.no_resets_until;
        if last.table == self.table {
            return;
        }
        let mut moves = last.table.iter().zip(&self.table).filter(|(old, new)| old != new);
        if moves.any(|(old, _)| old.as_ref().is_some_and(|old| self.nodes.contains(old))) {
            self.no_resets_until = Some(until + RESET_DELAY);
        }
        self.remember(last.table, until);
    }

    /// Whether this node may get packets of connections that another server accepted and still has.
    pub const fn has_moved(&self) -> bool {
        self.no_resets_until.is_some()
    }

    /// Puts the table of the accepted view into use. Returns whether that changes anything.
    pub fn take_over(&mut self) -> bool {
        self.interim.take().is_some()
    }

    /// The times at which [`Self::forget_earlier`] has something to forget.
    pub fn deadlines(&self) -> impl Iterator<Item = Instant> + '_ {
        self.earlier.iter().map(|(_, until)| *until).chain(self.no_resets_until)
    }

    /// Forgets servers whose connections have ended.
    pub fn forget_earlier(&mut self, now: Instant) {
        self.earlier.retain(|(_, until)| now < *until);
        self.no_resets_until = self.no_resets_until.filter(|until| now < *until);
    }

    /// For each bucket, its server (or else `owner`), followed by those earlier servers that are in
    /// `with_connections`.
    pub fn of_buckets<'a>(
        &'a self,
        owner: &'a NodeName,
        with_connections: &BTreeSet<&NodeName>,
    ) -> Vec<Vec<&'a NodeName>> {
        let mut buckets = Vec::new();
        for (bucket, server) in self.in_use().iter().enumerate() {
            let mut servers = vec![server.as_ref().unwrap_or(owner)];
            for (table, _) in &self.earlier {
                if let Some(earlier) = &table[bucket]
                    && with_connections.contains(earlier)
                    && !servers.contains(&earlier)
                {
                    servers.push(earlier);
                }
            }
            buckets.push(servers);
        }
        buckets
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{at, me, peer};

    #[test]
    fn bucket_moves_once_view_is_settled() {
        let old = me();
        let new = peer();
        let both = BTreeSet::from([&old, &new]);
        let only = |node: &NodeName| {
            Servers::new(Spread::Flows, vec![Some(node.clone())], [node.clone()].into())
        };
        let mut servers = only(&new);
        servers.succeed(only(&old), at(1_000), |_| true);
        assert_eq!(servers.of_buckets(&old, &both), [[&old]]);
        assert!(servers.take_over());
        assert_eq!(servers.of_buckets(&old, &both), [[&new, &old]]);
        servers.forget_earlier(at(1_000));
        assert_eq!(servers.of_buckets(&old, &both), [[&new]]);
    }
}
