//! Finds the nodes that may run although their heartbeats are missing.
//!
//! Without strict pools a node needs no quorum. It only has to allow for such nodes, because they
//! serve and allocate on their own.

use std::collections::BTreeSet;

use rendezvip_engine::report::Report;
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::name::NodeName;

/// The silent nodes that have not said goodbye. `off` are those whose Nodes are gone or not ready.
pub(crate) fn nodes<'a>(report: &'a Report, off: &BTreeSet<NodeName>) -> Vec<&'a NodeName> {
    let has_stopped = |name| report.nodes.get(name).is_some_and(|it| it.state == MemberState::Left);
    report.missing.iter().filter(|name| !off.contains(*name) && !has_stopped(*name)).collect()
}
