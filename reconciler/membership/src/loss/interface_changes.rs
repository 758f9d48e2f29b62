//! Notices when a node's interfaces change, as when its address moves to a bridge. Such a change
//! interrupts multicast for a moment, which says nothing about the switch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ipnet::IpNet;

use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;

type Interfaces = BTreeMap<InterfaceName, BTreeSet<IpNet>>;

/// The interfaces of each node, and the time of their last change.
#[derive(Debug, Default)]
pub struct InterfaceChanges {
    known: BTreeMap<NodeName, Interfaces>,
    changed_at: Option<Instant>,
}

impl InterfaceChanges {
    /// Records the interfaces that a node reports. An empty report is no change, because a drained
    /// node sends one too.
    pub fn observe(&mut self, now: Instant, node: &NodeName, interfaces: &Interfaces) {
        if interfaces.is_empty() || self.known.get(node) == Some(interfaces) {
            return;
        }
        if self.known.insert(node.clone(), interfaces.clone()).is_some() {
            self.changed_at = Some(now);
        }
    }

    /// Whether the interfaces of any node changed during the last `period`.
    pub fn is_recent(&self, now: Instant, period: Duration) -> bool {
        self.changed_at.is_some_and(|at| now < at + period)
    }

    /// Forgets nodes that are no longer peers.
    pub fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.known.retain(|name, _| is_peer(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_interfaces_are_a_change() {
        let only = |name: &str| Interfaces::from([(name.parse().unwrap(), BTreeSet::new())]);
        let node = NodeName::new("a").unwrap();
        let period = Duration::from_secs(6);
        let mut changes = InterfaceChanges::default();
        for interfaces in [only("eth0"), Interfaces::new(), only("eth0")] {
            changes.observe(Instant::ZERO, &node, &interfaces);
            assert!(!changes.is_recent(Instant::ZERO, period));
        }
        changes.observe(Instant::ZERO, &node, &only("br0"));
        assert!(changes.is_recent(Instant::ZERO, period));
        assert!(!changes.is_recent(Instant::ZERO + period, period));
    }
}
