//! Decides whether this node assigns addresses and writes events, and after which other nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::protocol::Role;
use super::{unheard, watchers};
use rendezvip_engine::report::Report;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::Reason;
use rendezvip_types::vip::Vip;

/// The facts about the roster that affect Services.
#[derive(Debug)]
pub(crate) struct RosterState {
    /// Why the roster does not follow the Nodes, if it is this node's job to say so.
    pub obstacle: Option<String>,
    /// Whether a quorum may run manifests that this node has not loaded.
    pub may_be_stale: bool,
    /// The seats whose Nodes are gone or not ready.
    pub off: BTreeSet<NodeName>,
    /// The Nodes that should have a seat and have none, each with the reason.
    pub without_seat: BTreeMap<String, String>,
    /// The only addresses for which this node is ready, if its seat is temporary.
    pub temporary_addresses: Option<BTreeSet<Vip>>,
}

/// The role of a node that offers these addresses.
pub(crate) fn of(report: &Report, offered: &BTreeSet<Vip>, roster: RosterState) -> Role {
    let has_quorum = report.established && report.lease;
    let allocators = if has_quorum {
        Some(watchers::in_sync(report))
    } else if roster.may_be_stale {
        None
    } else {
        allocators_without_quorum(report)
    };
    let rank = allocators.map(|names| names.iter().take_while(|it| ***it != report.node).count());
    Role {
        rank,
        is_cut_off: !has_quorum && !unheard::nodes(report, &roster.off).is_empty(),
        announced: offered & &report.attached,
        is_idle: report.is_idle(),
        without_seat: roster.without_seat,
        obstacle: if has_quorum { None } else { roster.obstacle },
    }
}

/// Whether a pool is strict in the running or in the newest manifests.
pub(crate) fn has_strict_pool(report: &Report) -> bool {
    report.generation.iter().chain(&report.newest).any(|it| it.desired.has_strict_pool())
}

/// The ledger keeps addresses distinct, so nodes that serve all pools without a quorum also
/// allocate without one.
fn allocators_without_quorum(report: &Report) -> Option<Vec<&NodeName>> {
    let (generation, nodes) = group_without_quorum(report)?;
    if report.is_idle() || has_strict_pool(report) {
        return None;
    }
    if generation.manifests_digest() != report.newest.as_ref()?.manifests_digest() {
        return None;
    }
    let is_in_sync = |name: &&NodeName| report.note_of(name, &Reason::ApiServer).is_none();
    Some(nodes.into_iter().filter(is_in_sync).collect())
}

/// The generation and the nodes that serve without a quorum, or would if a Service had an address.
/// The engine reports them only while this node has something to serve.
pub(crate) fn group_without_quorum(report: &Report) -> Option<(&Generation, Vec<&NodeName>)> {
    if let Some(alone) = &report.alone {
        return Some((&alone.generation, alone.nodes.iter().collect()));
    }
    let attendance = &report.attendance;
    let newest = report.newest.as_deref()?;
    let expects_quorum = report.lease || attendance.hears_lease || attendance.has_majority;
    if expects_quorum || newest.desired.has_strict_pool() || attendance.empty.contains(&report.node)
    {
        return None;
    }
    Some((newest, attendance.running.difference(&attendance.empty).collect()))
}
