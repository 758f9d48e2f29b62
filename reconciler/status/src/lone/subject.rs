//! Puts the reports of nodes without a quorum into sentences, for commits and for the page.

use super::report::{self, Observation};
use super::{Scope, merge};
use crate::files::Files;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::{count, some};

/// Maximum number of nodes that a sentence names.
const MAX_NAMED: usize = 3;

/// The sentences for a commit of `writer`, the gravest first. `None` if the difference between the
/// two statuses tells the event better.
pub(crate) fn entries(
    previous: &Files,
    files: &Files,
    writer: &NodeName,
    scope: Scope,
) -> Option<Vec<String>> {
    let before = report::parse(previous);
    let after = report::parse(files);
    let own = after.get(writer)?;
    let mut entries = Vec::new();
    for node in before.keys().filter(|it| !after.contains_key(*it) && !own.sees.is_alive(it)) {
        entries.push(format!("{node} no longer reports"));
    }
    let earlier = before.get(writer);
    if earlier.is_some_and(|earlier| earlier.changed() == own.changed()) {
        entries.push(format!("{writer} still serves {}", vips_of(writer, &own.sees)));
        return (before != after).then_some(entries);
    }
    let double_claim = merge::double_claim(&after);
    if double_claim != merge::double_claim(&before) {
        entries.extend(double_claim);
    }
    let has_same_link = earlier.is_some_and(|it| it.sees.lacks_link()) == own.sees.lacks_link();
    if scope == Scope::Everything && entries.is_empty() && has_same_link {
        return None;
    }
    entries.push(sentence(writer, &own.sees));
    for (node, report) in &after {
        if node != writer && report.sees.holds(node) > 0 {
            entries.push(format!("{node} serves {}", vips_of(node, &report.sees)));
        }
    }
    Some(entries)
}

/// Sums up a report.
pub(super) fn sentence(node: &NodeName, sees: &Observation) -> String {
    if !sees.is_alive(node) {
        return format!("{node} was stopped while it had no quorum");
    }
    let vips = vips_of(node, sees);
    match some(sees.absent(), MAX_NAMED).as_str() {
        _ if sees.lacks_link() => format!("{node} has no link, and serves {vips}"),
        "" => format!("{node} has no quorum, and serves {vips}"),
        absent => format!("{node} has no quorum without {absent}, and serves {vips}"),
    }
}

fn vips_of(node: &NodeName, sees: &Observation) -> String {
    match sees.holds(node) {
        0 => "no VIP".to_owned(),
        number => count(number, "VIP"),
    }
}
