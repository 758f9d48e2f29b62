//! Tells the changes that are worth a subject only if nothing else has happened.

use super::change::Change;
use super::entry::{MAX_NAMED, gist};
use crate::condition::{ConditionType, Truth};
use crate::redundancy::Redundant;
use crate::snapshot::{MemberStatus, Snapshot};
use crate::vip_state::needs_attention;
use rendezvip_types::phrase::some;
use rendezvip_wire::forwarding::findings::Findings;

/// The sentences for the minor changes.
pub(crate) fn sentences(change: &Change<'_>) -> Vec<String> {
    let mut entries = fetches(change);
    // The conditions only repeat a failed fetch of the writer.
    let kinds = [ConditionType::Ready, ConditionType::Reconciling];
    for kind in if entries.is_empty() { &kinds[..] } else { &[] } {
        match (change.before.bad_condition(*kind), change.after.bad_condition(*kind)) {
            (None, Some(new)) => entries.push(gist(&new.message)),
            (Some(old), None) if !change.after.vips.iter().any(needs_attention) => {
                entries.push(format!("Resolved: {}", gist(&old.message)));
            }
            _ => {}
        }
    }
    let redundant = Redundant::of_cluster(&change.after.redundant);
    if redundant != Redundant::of_cluster(&change.before.redundant)
        && let Some(Redundant { status, message, .. }) = redundant
    {
        let verdict = if status == Truth::True { "Redundant" } else { "Not redundant" };
        entries.push(format!("{verdict}: {}", gist(&message)));
    }
    for member in &change.after.members {
        let Some(earlier) = change.before.member(&member.node) else { continue };
        let facts = changed_facts(earlier, member);
        // A node reports no subnets while it takes no VIPs, as in the seconds after its return.
        if earlier.subnets.is_empty() != member.subnets.is_empty() {
            let change = if member.subnets.is_empty() {
                "takes no VIPs at the moment"
            } else {
                "can take VIPs again"
            };
            entries.push(format!("{} {change}", member.node));
        } else if !facts.is_empty() {
            entries.push(format!("{} reports a change of {}", member.node, some(facts, 3)));
        }
    }
    entries
}

/// The nodes whose fetches have begun to fail, or work again. Their files have the error.
fn fetches(change: &Change<'_>) -> Vec<String> {
    let failing = |report: &Snapshot| report.failed_fetches().cloned().collect::<Vec<_>>();
    let [before, after] = [change.before, change.after].map(failing);
    let began: Vec<_> = after.iter().filter(|node| !before.contains(node)).collect();
    let ended: Vec<_> = before.iter().filter(|node| !after.contains(node)).collect();
    let mut sentences = Vec::new();
    for (nodes, words) in [(began, "cannot fetch the manifests"), (ended, "can fetch again")] {
        if !nodes.is_empty() {
            sentences.push(format!("{} {words}", some(nodes, MAX_NAMED)));
        }
    }
    sentences
}

/// A node's findings about forwarding, unless they only list the paths that work.
pub(crate) fn trouble(member: &MemberStatus) -> Option<&Findings> {
    member.forwarding.as_ref().filter(|findings| findings.has_trouble())
}

/// The facts for plans in which two reports of a node differ.
fn changed_facts(old: &MemberStatus, new: &MemberStatus) -> Vec<&'static str> {
    let is_armed = |member: &MemberStatus| member.tie.as_ref().map(|tie| tie.is_armed());
    let facts = [
        ("its manifests", old.digest != new.digest),
        ("its subnets", old.subnets != new.subnets),
        ("its gateways", old.gateways != new.gateways),
        ("its failing checks", old.failing_checks != new.failing_checks),
        ("its defined checks", old.defined_checks != new.defined_checks),
        ("its units for pools", old.followed_pools != new.followed_pools),
        ("its allowed prefixes", old.allowed_prefixes != new.allowed_prefixes),
        ("its forwarding", trouble(old) != trouble(new)),
        ("the tie-breaker", is_armed(old) != is_armed(new)),
    ];
    facts.into_iter().filter(|(_, differs)| *differs).map(|(fact, _)| fact).collect()
}
