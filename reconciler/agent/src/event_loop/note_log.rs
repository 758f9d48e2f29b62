//! Writes the engine's notes to the log.

use crate::journal::status_log::log_takeover;
use rendezvip_engine::Engine;
use rendezvip_engine::action::LogEntry;
use rendezvip_types::name::NodeName;

pub(super) fn log(note: &LogEntry, engine: &Engine) {
    match note {
        LogEntry::View(view) => tracing::debug!(view, "accepted a view"),
        LogEntry::Lapsed { epoch } => {
            tracing::debug!(epoch, "continuing as a new incarnation");
            if engine.is_removed() {
                return tracing::info!("this node has left the cluster: it is no longer declared");
            }
            if engine.in_force().is_some_and(|generation| !generation.desired.has_strict_pool()) {
                return tracing::info!(
                    "the lease expired without a quorum; all pools may be served without one"
                );
            }
            tracing::warn!(
                "this node stopped the VIPs that need a quorum: it stalled or reached too few \
                 peers, so the lease expired; see `rendezvip status`"
            )
        }
        LogEntry::Took { vip, from } => log_takeover(engine.protocol().me(), *vip, from.as_ref()),
        LogEntry::ServesAlone { vips, with } => {
            let protocol = engine.protocol();
            if protocol.peer_names().all(|peer| with.contains(peer) || protocol.has_stopped(peer)) {
                return tracing::info!(vips, "this node serves VIPs while its peers are stopped");
            }
            let with: Vec<&str> = with.iter().map(NodeName::as_str).collect();
            tracing::warn!(
                vips,
                ?with,
                "no quorum: this node serves the VIPs of `available` pools anyway; split brain is \
                 possible if an unreachable peer still runs"
            );
        }
        LogEntry::Won(commit) => {
            tracing::info!(%commit, "won the tie: this node has a quorum without its peer")
        }
        LogEntry::Yielded(peer) => tracing::warn!(
            %peer,
            "this node serves no VIP until it rejoins: the cluster continued with other voters, \
             as after `rendezvip form`; see `rendezvip status`"
        ),
        LogEntry::Outdated(peer) => {
            tracing::error!("{}", rendezvip_wire::version::outdated_peer(peer));
        }
        LogEntry::BorrowedVote => tracing::warn!(
            "cannot push the tie-breaker's ticket to git; this node continues with the vote of \
             its stopping peer"
        ),
        LogEntry::WinEnded => tracing::info!("this node no longer relies on the tie-breaker"),
        LogEntry::NoLongerAlone => {
            // The engine also notes this when the lease of a survivor ends after its takeover.
            let protocol = engine.protocol();
            if !protocol.peer_names().all(|peer| protocol.has_stopped(peer)) {
                tracing::info!("this node is no longer on its own");
            }
        }
    }
}
