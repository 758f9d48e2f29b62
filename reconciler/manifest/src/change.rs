//! Checks whether one desired state may follow another.
//!
//! In: the number of VIPs in force, and the state that is to replace it. Out: the reason why it may
//! not. Not here: a state by itself (`cross`), the history of revisions (`source`).
//!
//! A failed export, an emptied directory and a wrong `source.git.path` all look like a repository
//! that declares no VIP. No check of a state by itself can tell them from a cluster that is just
//! being set up, so this check compares two states.

use std::sync::Arc;

use super::desired::Desired;
use super::diagnostic::{Code, Diagnostic, Span};
use rendezvip_types::vip;

/// Refuses to take away every VIP, unless the Cluster says `allowEmpty: true`.
pub fn refusal(vips_in_force: usize, next: &Desired) -> Option<Diagnostic> {
    if vips_in_force == 0 || next.cluster.allow_empty || next.vips() > 0 {
        return None;
    }
    let whole: Arc<str> = ".".into();
    let message =
        format!("no VIP is declared, and {} would be taken away", vip::count(vips_in_force));
    let help = "bring the pools back; if the cluster is to have no VIP, set `spec.allowEmpty: true` in the Cluster";
    Some(Diagnostic::new(Code::NoVipLeft, &whole, Span::FIRST, message).help(help))
}
