//! Tells the reader of a plan that git and the cluster differ after `rendezvip undo`, and whether
//! the change ends that.

use super::bases::{self, Bases};
use super::forecast::Plan;
use super::risks::{Kind, Risk};
use crate::workstation::seats;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_source::revert::is_reverted;
use rendezvip_status::snapshot::Snapshot;

/// Adds the undo in the status, if there is one, to a plan against that status.
pub(super) fn add(mut plan: Plan, bases: &mut Bases<'_>, snapshot: &Snapshot) -> Plan {
    let (Some(undo), Some((running, base_name))) = (snapshot.undo(), &mut plan.base) else {
        return plan;
    };
    let next = &seats::removed(&plan.after.desired);
    let running = seats::removed(&running.desired);
    let is_revert = next.digest == undo.to_digest
        || bases::base(bases, &undo.from.hex(), next)
            .is_ok_and(|(undone, _)| is_reverted(&running, &undone, next));
    if is_revert {
        // This is no warning, so that no value of `--fail-on` blocks the revert.
        *base_name += " (git and the cluster differ; this change ends the undo)";
        plan.is_held = undo.hold.is_some();
    } else {
        let message = format!(
            "{}. This change still contains the undone one, so it waits for a revert",
            printable(&undo.sentence())
        );
        plan.risks.push(Risk::new(Kind::Warnings, message));
    }
    plan
}
