//! A plan in the log of a GitHub workflow: a summary, and a notice for each of the first moves.
//!
//! In: [`Plan`]. Out: workflow commands. Not here: computing it (`forecast`).

use super::forecast::Plan;
use super::name_or_nobody;
use crate::workstation::annotation::Annotation;

/// Maximum number of notices: GitHub shows ten for a step.
const NOTICES: usize = 9;

/// The plan as workflow commands.
pub(crate) fn github(title: &str, plan: &Plan) -> String {
    let line = |level, title: &str, message: &str| {
        Annotation { level, properties: &[("title", &title)], message }.to_string()
    };
    let mut text = line("notice", title, &plan.headline());
    for risk in plan.risks.iter().take(NOTICES) {
        text += &line(if risk.is_note() { "notice" } else { "warning" }, title, &risk.message);
    }
    text.extend(plan.notes().iter().map(|note| line("warning", title, note)));
    for one in plan.listed_moves().into_iter().take(NOTICES) {
        let (from, to) = (name_or_nobody(one.from.as_ref()), name_or_nobody(one.to.as_ref()));
        let message =
            format!("{from} to {to}: {} (interruption: {})", one.cause, plan.interruption(one));
        text += &line("notice", &format!("{} of pool {}", one.vip, one.pool), &message);
    }
    text
}
