//! Finds the nodes that watch the Kubernetes API.
//!
//! A node that may own addresses of Services either watches the API or has a note that says why
//! not. So the manifests and a node's notes tell its peers whether it is in sync.

use rendezvip_engine::report::Report;
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};

/// The live nodes that are in sync with the API server, by name.
pub(crate) fn in_sync(report: &Report) -> Vec<&NodeName> {
    let nodes = report.nodes.iter().filter(|(name, node)| {
        node.state == MemberState::Alive
            && must_watch(report, name)
            && report.note_of(name, &Reason::ApiServer).is_none()
    });
    nodes.map(|(name, _)| name).collect()
}

/// Narrows the candidates for the scribe (the node that writes the status) to those in sync with
/// the API server. Returns all candidates if none is in sync.
pub(crate) fn prefer_in_sync<'a>(
    report: &Report,
    candidates: impl Iterator<Item = &'a NodeName>,
) -> Vec<&'a NodeName> {
    let in_sync = in_sync(report);
    let (preferred, others): (Vec<_>, _) = candidates.partition(|name| in_sync.contains(name));
    if preferred.is_empty() { others } else { preferred }
}

/// The note of a node without `kubernetes` in its configuration, if its pools need that.
pub(crate) fn unconfigured(report: &Report) -> Option<Note> {
    let message = "cannot watch Kubernetes: a pool has `services`, but the node configuration has \
                   no `kubernetes`";
    must_watch(report, &report.node).then(|| Note::new(Reason::ApiServer, message))
}

fn must_watch(report: &Report, node: &NodeName) -> bool {
    let Some(generation) = &report.generation else { return false };
    let mut pools = generation.desired.pools.values();
    pools.any(|pool| pool.is_on_demand() && generation.has_possible_owner(pool, node))
}
