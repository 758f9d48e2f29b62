//! Follows each VIP from one report to the next, and sums up the moves with one cause.

use std::collections::{BTreeMap, BTreeSet};

use super::change::{Change, by_address};
use super::entry::{Entry, Gravity, is_or_are};
use super::outages::Gap;
use crate::aftermath::{SHORTEST_OUTAGE_MS, is_unserved};
use crate::history::recent::Takeover;
use crate::snapshot::VipStatus;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::{count, some};
use rendezvip_types::vip::Vip;

/// VIPs with the same former owner, new owner and recorded cause.
pub(super) struct Move<'a> {
    pub from: Option<&'a NodeName>,
    pub to: Option<&'a NodeName>,
    /// The present rows, never none. All have the same state and the same `because`.
    pub vips: Vec<&'a VipStatus>,
    /// The record of each VIP's move, if it has arrived.
    takeovers: Vec<Option<&'a Takeover>>,
}

impl<'a> Move<'a> {
    /// The record of the move, if it has arrived.
    pub(crate) fn takeover(&self) -> Option<&'a Takeover> {
        self.takeovers[0]
    }

    /// The record of each VIP's move, if it covers the whole move. One that names another former
    /// owner lacks the way to that node.
    fn measured_takeovers(&self) -> impl Iterator<Item = Option<&'a Takeover>> {
        let is_whole = |it: &&Takeover| it.from.is_none() || it.from.as_ref() == self.from;
        self.takeovers.iter().map(move |takeover| takeover.filter(is_whole))
    }

    /// Whether the VIPs went to no node, and still have none.
    pub(crate) fn is_outage(&self) -> bool {
        self.to.is_none() && is_unserved(self.vips[0])
    }

    /// A sentence with both owners.
    pub(crate) fn detail(&self, change: &Change<'_>) -> String {
        let names = change.first_and_count(&self.vips);
        let cause = self.from.and_then(|from| (change.why)(from, self.to, self.vips[0].vip));
        let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
        match (self.from, self.to) {
            (Some(from), Some(to)) => format!("{to} took {names} from {from}{cause}"),
            (None, Some(to)) => format!("{to} took {names}"),
            (Some(from), None) => format!("{from} lost {names}{cause}"),
            (None, None) => format!("No node serves {names}"),
        }
    }
}

/// All changes of owners, and new VIPs without one. The largest group comes first. The end of one
/// of the `gaps` is no move.
pub(super) fn all<'a>(change: &Change<'a>, gaps: &[Gap]) -> Vec<Move<'a>> {
    if change.is_first() {
        return Vec::new();
    }
    let earlier = by_address(change.before);
    let returned: BTreeSet<Vip> = gaps.iter().map(|gap| gap.vip).collect();
    let mut takeovers: BTreeMap<Vip, Vec<&Takeover>> = BTreeMap::new();
    for takeover in change.recent.takeovers.iter().filter(|it| it.is_new) {
        for vip in takeover.vips.iter() {
            takeovers.entry(vip).or_default().push(takeover);
        }
    }
    let mut groups = BTreeMap::new();
    for row in change.after.vips.iter() {
        let known = earlier.get(&row.vip);
        // An older record is about a move that the previous status has shown.
        let recorded = takeovers.get(&row.vip).into_iter().flatten();
        let recorded = recorded.filter(|it| known.is_none_or(|known| it.at >= known.since));
        let owners = recorded.map(|it| (Some(&it.to), Some(*it)));
        let mut from = known.and_then(|known| known.actual.as_ref());
        for (to, takeover) in owners.chain([(row.actual.as_ref(), None)]) {
            let is_new_and_unserved = known.is_none() && to.is_none();
            let ends_gap = from.is_none() && returned.contains(&row.vip);
            if (from != to || is_new_and_unserved) && !ends_gap {
                let cause = takeover.map(|it| (it.is_forced, &it.origin));
                let key = (from, to, row.state, &row.because, cause);
                let group = groups.entry(key).or_insert(Move {
                    from,
                    to,
                    vips: Vec::new(),
                    takeovers: Vec::new(),
                });
                if group.vips.last().is_none_or(|last| last.vip != row.vip) {
                    group.vips.push(row);
                }
                group.takeovers.push(takeover);
            }
            from = to;
        }
    }
    let mut moves: Vec<Move<'a>> = groups.into_values().collect();
    moves.sort_by_key(|one| std::cmp::Reverse(one.vips.len()));
    moves
}

/// The effect of an event: `13 VIPs moved`, or `edge-a took 10.99.0.200` for a single VIP. `None`
/// if all VIPs are unserved, because an outage has an entry of its own.
pub(super) fn effect(change: &Change<'_>, moves: &[&Move<'_>]) -> Option<String> {
    let moves: Vec<&Move<'_>> = moves.iter().copied().filter(|one| !one.is_outage()).collect();
    match moves[..] {
        [] => None,
        [Move { to: Some(to), vips, .. }] if vips.len() == 1 => {
            Some(format!("{to} took {}", change.book.name(vips[0].vip)))
        }
        _ => Some(counts(&moves)),
    }
}

fn counts(moves: &[&Move<'_>]) -> String {
    let mut paths: BTreeMap<Vip, Vec<&Move<'_>>> = BTreeMap::new();
    for one in moves {
        for row in &one.vips {
            paths.entry(row.vip).or_default().push(one);
        }
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for path in paths.values() {
        let outcome = if path.iter().any(|one| one.to.is_none()) {
            "moving"
        } else if path.iter().any(|one| one.from.is_none()) {
            "started"
        } else {
            "moved"
        };
        *counts.entry(outcome).or_default() += 1;
    }
    let parts = counts.iter().map(|(outcome, vips)| format!("{} {outcome}", count(*vips, "VIP")));
    some(parts, usize::MAX)
}

/// The longest time without an answer, if all moves were measured and it is no outage of its own.
pub(super) fn interruption(moves: &[&Move<'_>]) -> Option<String> {
    let with_former_owner = moves.iter().filter(|one| one.from.is_some() && !one.is_outage());
    let takeovers: Vec<&Takeover> =
        with_former_owner.flat_map(|one| one.measured_takeovers()).collect::<Option<_>>()?;
    let lengths: Vec<u64> = takeovers.iter().map(|it| it.unanswered_ms).collect::<Option<_>>()?;
    let longest = lengths.into_iter().max().filter(|millis| *millis < SHORTEST_OUTAGE_MS)?;
    if takeovers.iter().all(|it| it.is_lossless) {
        return Some(", no outage".to_owned());
    }
    Some(format!(", no answer for at most {longest} ms"))
}

/// The entry for the VIPs that are no longer listed.
pub(super) fn removals(change: &Change<'_>) -> Option<Entry> {
    let present = by_address(change.after);
    let removed: Vec<&VipStatus> =
        change.before.vips.iter().filter(|row| !present.contains_key(&row.vip)).collect();
    if removed.is_empty() {
        return None;
    }
    let verb = is_or_are(removed.len());
    let state = if change.after.usage.is_empty() { "removed" } else { "no longer in use" };
    Some(Entry::new(
        Gravity::Change,
        format!("{} {verb} {state}", change.first_and_count(&removed)),
    ))
}
