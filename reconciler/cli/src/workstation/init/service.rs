//! The fields that each kind of service needs in a new pool, and their effect on clients.

use super::settings::Settings;
use rendezvip_import::draft::ServiceKind;

/// The lines for the pool's `spec`.
pub fn fields(kind: Option<ServiceKind>) -> &'static str {
    match kind {
        Some(ServiceKind::ActiveActive) | None => "",
        Some(ServiceKind::ActiveStandby) => concat!(
            "  together: true # all clients must use the same node\n",
            "  handover: {linger: 0s} # a move ends the open connections\n",
            "  failover: {patience: 3s} # a shorter pause of the owner moves nothing\n",
        ),
        Some(ServiceKind::SingleInstance) => {
            "  singleInstance: true # the service must not run twice\n  together: true\n"
        }
    }
}

/// The paragraph that tells the user what happens to open connections.
pub fn note(settings: &Settings) -> String {
    const CONNECTIONS_STAY: &str =
        "After a planned move, open connections stay on the former owner for up to 10 h.";
    let text = match settings.service {
        // Every node passes its connections to the same pods.
        _ if settings.kubernetes.is_some() => return String::new(),
        _ if settings.vips.is_empty() => return String::new(),
        Some(ServiceKind::ActiveActive) => CONNECTIONS_STAY,
        Some(ServiceKind::ActiveStandby | ServiceKind::SingleInstance) => {
            "Each move ends the open connections.\n\
             A failover takes about 3 s, because a silent owner may be merely paused."
        }
        None => &format!(
            "{CONNECTIONS_STAY}\nIf all clients must use the same node, as with a message broker, \
             add these fields to pools/{}.yaml:\n{}",
            settings.pool,
            fields(Some(ServiceKind::ActiveStandby)).trim_end()
        ),
    };
    format!("\n{text}\n")
}
