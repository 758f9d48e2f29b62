//! Finds the node with a bad cable, from the packet loss that all nodes report.
//!
//! Whatever a node sends or receives passes its own cable and port. If these are bad, all its links
//! lose datagrams, while the others hear each other well. One good link acquits a node: then the
//! fault is further away, such as between two switches. Of two nodes, nobody can tell which one is
//! at fault.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Loss;
use rendezvip_types::name::NodeName;

/// The maximum number of links in a report. Those with the most losses come first.
const MAX_LINKS: usize = 32;
/// The maximum size of a report's links, so that the report fits in a message of foca.
const MAX_BYTES: usize = 600;
/// The size allowed for one link in addition to its name.
const LINK_BYTES: usize = 14;
/// A node is to blame only if it loses this many times more than the links between the others. If
/// all links lose something, one node is always the worst for a moment.
const BLAME_FACTOR: u64 = 16;

/// The losses that one node counts, for all others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    /// The node that counts.
    pub node: NodeName,
    /// The node's epoch, and the number of the report. The highest version is the newest.
    pub version: (u64, u64),
    /// The node found that it is at fault itself, so its links say nothing about others.
    pub is_at_fault: bool,
    /// Links that lose datagrams, by the sender.
    pub links: BTreeMap<NodeName, Loss>,
}

impl LossReport {
    /// A report of these losses, as far as they fit.
    pub fn new(
        node: NodeName,
        version: (u64, u64),
        is_at_fault: bool,
        losses: &BTreeMap<NodeName, Loss>,
    ) -> Self {
        let mut links: Vec<(&NodeName, &Loss)> =
            losses.iter().filter(|(_, loss)| loss.is_noticed()).collect();
        links.sort_by_key(|(_, loss)| std::cmp::Reverse(loss.lost));
        let mut bytes = 0;
        let mut fitting = BTreeMap::new();
        for (name, loss) in links.into_iter().take(MAX_LINKS) {
            bytes += name.as_str().len() + LINK_BYTES;
            if bytes > MAX_BYTES {
                break;
            }
            fitting.insert(name.clone(), *loss);
        }
        Self { node, version, is_at_fault, links: fitting }
    }
}

/// Packet loss on a node's cable, in per cent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Fault {
    /// The loss among the datagrams that the node sends.
    pub sent: u32,
    /// The loss among the datagrams to the node.
    pub received: u32,
}

/// The fault of `node`, if its cable is to blame. `others` are the nodes whose links count, and
/// `loss` returns the loss from its first argument to its second.
pub fn fault_of(
    node: &NodeName,
    others: &[&NodeName],
    loss: impl Fn(&NodeName, &NodeName) -> Loss,
) -> Option<Fault> {
    if others.len() < 2 {
        return None;
    }
    let sent: Vec<Loss> = others.iter().map(|other| loss(node, other)).collect();
    let received: Vec<Loss> = others.iter().map(|other| loss(other, node)).collect();
    if !are_all_lossy(&sent) && !are_all_lossy(&received) {
        return None;
    }
    let fault = Fault {
        sent: Loss::of_all(sent.into_iter()).percent(),
        received: Loss::of_all(received.into_iter()).percent(),
    };
    let mut between_others = Vec::new();
    for from in others {
        for to in others.iter().filter(|to| *to != from) {
            between_others.push(loss(from, to).most());
        }
    }
    let others_per_mille = between_others.iter().sum::<u64>() / between_others.len() as u64;
    let own_per_mille = u64::from(fault.sent.max(fault.received)) * 10;
    if own_per_mille >= others_per_mille * BLAME_FACTOR { Some(fault) } else { None }
}

/// Whether each link loses datagrams, and their total loss is bad.
fn are_all_lossy(links: &[Loss]) -> bool {
    links.iter().all(|link| link.lost > 0) && Loss::of_all(links.iter().copied()).is_bad()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Who is at fault if these links, by the names of sender and receiver, lose a third.
    fn at_fault(nodes: &str, links: &[&str]) -> String {
        let names: Vec<NodeName> =
            nodes.chars().map(|name| NodeName::new(&name.to_string()).unwrap()).collect();
        let loss = |from: &NodeName, to: &NodeName| match links
            .contains(&format!("{from}{to}").as_str())
        {
            true => Loss { lost: 16, sent: 50, lossy_spans: 7, usual: 30 },
            false => Loss { lost: 0, sent: 50, lossy_spans: 0, usual: 0 },
        };
        let is_at_fault = |name: &&NodeName| {
            let others: Vec<&NodeName> = names.iter().filter(|other| other != name).collect();
            fault_of(name, &others, loss).is_some()
        };
        names.iter().filter(is_at_fault).map(NodeName::as_str).collect()
    }

    #[test]
    fn bad_cable_is_found_in_each_direction() {
        assert_eq!(at_fault("abc", &["ab", "ac", "ba", "ca"]), "a");
        assert_eq!(at_fault("abc", &["ab", "ac"]), "a");
        assert_eq!(at_fault("abcd", &["ab", "cb", "db"]), "b");
    }

    #[test]
    fn fault_between_groups_blames_nobody() {
        assert_eq!(at_fault("abcd", &["ac", "ad", "bc", "bd", "ca", "cb", "da", "db"]), "");
        assert_eq!(at_fault("abcde", &["ac", "ad", "ae", "bc", "bd", "be"]), "");
        assert_eq!(at_fault("abc", &["ab", "ba"]), "", "one link");
    }

    #[test]
    fn undecided_fault_blames_nobody() {
        assert_eq!(at_fault("ab", &["ab", "ba"]), "", "two nodes");
        assert_eq!(at_fault("abc", &["ab", "ac", "ba", "bc", "ca", "cb"]), "", "all links are bad");
    }

    #[test]
    fn long_report_keeps_worst_links() {
        let name = |at: u32| NodeName::new(&format!("{at:0>60}")).unwrap();
        let losses = (1..40)
            .map(|at| (name(at), Loss { lost: at, sent: 50, lossy_spans: 1, usual: 10 }))
            .collect();
        let report = LossReport::new(name(0), (1, 1), false, &losses);
        assert!(
            report.links.len() > 5
                && report.links.contains_key(&name(39))
                && !report.links.contains_key(&name(1))
        );
        assert!(postcard::to_vec(&report).unwrap().len() < 750);
    }
}
