//! Tells the agent how to treat each *extension* of a heartbeat: an optional message beside the
//! fixed fields. The agent reads some kinds itself, and adds its own if the heartbeat has room.
//! `wire::extension` lists all kinds.

use rendezvip_wire::extension::{Kind, Message};

/// Whether the agent reads a message. No decision of the engine depends on these.
pub fn is_for_agent(message: &[u8]) -> bool {
    matches!(
        Message::of(message),
        Message::Known(Kind::History | Kind::Connections | Kind::Services, _)
    )
}

/// Whether a message is short and frequent, so that it does not keep the agent from adding its own
/// message to the heartbeat.
pub fn is_routine(message: &[u8]) -> bool {
    matches!(
        Message::of(message),
        Message::Known(
            Kind::Number | Kind::Level | Kind::FormerVips | Kind::Awaiting | Kind::Users,
            _
        ) | Message::Known(Kind::Tie | Kind::HeardAside | Kind::Terms, _)
            | Message::Known(Kind::Standing | Kind::Loan | Kind::Lead | Kind::LastChange, _)
            | Message::Known(Kind::Port | Kind::FailedRuns | Kind::ServicePorts, _)
            | Message::Known(Kind::LostLink | Kind::RecentLoss, _)
            | Message::Unknown
    )
}
