//! The fields that each kind of service needs in a new pool, and their effect on clients.

use super::settings::Settings;
use rendezvip_manifest::desired::PoolKind;

/// The lines for the pool's `spec`.
pub(super) fn fields(kind: Option<PoolKind>) -> &'static str {
    match kind {
        Some(PoolKind::ActiveActive) => {
            "  activeActive: true # clients may use several nodes at once\n"
        }
        Some(PoolKind::ActiveStandby) | None => "",
        Some(PoolKind::SingleInstance) => {
            "  singleInstance: true # the service must not run twice\n"
        }
    }
}

/// The paragraph that tells the user what happens to open connections.
pub(super) fn note(settings: &Settings) -> String {
    const CONNECTIONS_END: &str = "Each move ends the open connections.\n\
                                   A failover takes about 3 s, because a silent owner may be merely paused.";
    let text = match settings.service {
        // Every node passes its connections to the same pods.
        _ if settings.kubernetes.is_some() => return String::new(),
        _ if settings.vips.is_empty() => return String::new(),
        Some(PoolKind::ActiveActive) => {
            "After a planned move, open connections stay on the former owner for up to 10 h."
        }
        Some(PoolKind::ActiveStandby | PoolKind::SingleInstance) => CONNECTIONS_END,
        None => &format!(
            "The pool is active-standby: one node has all its VIPs. {CONNECTIONS_END}\n\
             If clients may use several nodes at once, as with a proxy, add `activeActive: true` to \
             pools/{}.yaml.",
            settings.pool
        ),
    };
    format!("\n{text}\n")
}
