//! Tells the start of an outage with its cause, and its end with its length.

use std::collections::{BTreeMap, BTreeSet};

use super::change::{Change, by_address};
use super::entry::{Entry, Gravity, gist, is_or_are};
use crate::WallTime;
use crate::aftermath::{SHORTEST_OUTAGE_MS, is_unserved};
use crate::history::recent::{Absence, Exit, Takeover};
use crate::snapshot::{Snapshot, VipState, VipStatus};
use crate::vip_state::explain;
use rendezvip_types::duration::roughly;
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::count;
use rendezvip_types::vip::Vip;

/// A node that returns to unserved VIPs takes them within this time.
const RETURN_MS: u64 = 10_000;

/// A time in which nobody answered for a VIP, in milliseconds of the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Gap {
    began: u64,
    ended: u64,
    pub vip: Vip,
}

/// The VIPs that no node serves in `after`, unless `before` says so too.
pub(crate) fn newly_unserved<'a>(before: &Snapshot, after: &'a Snapshot) -> Vec<&'a VipStatus> {
    let earlier = by_address(before);
    let is_known = |row: &VipStatus| earlier.get(&row.vip).is_some_and(|it| is_unserved(it));
    after.vips.iter().filter(|row| is_unserved(row) && !is_known(row)).collect()
}

/// The entry for the VIPs that have lost their owners, or are new and have none. It names the
/// `suspect`, which is a commit that may be to blame.
pub(super) fn start(change: &Change<'_>, suspect: Option<&Entry>) -> Option<Entry> {
    if change.is_first() {
        return None;
    }
    let lost = newly_unserved(change.before, change.after);
    let first = lost.first()?;
    let cause = match &first.note {
        Some(note) if note.reason == Reason::NoQuorum => {
            format!("{} has no quorum", change.after.node)
        }
        _ => gist(&explain(first).1),
    };
    let vips = subject(change, first.vip, lost.len());
    let since = suspect.map_or_else(String::new, |commit| format!(" since {}", commit.text));
    let mut entry = Entry::new(Gravity::Outage, format!("{vips} not served{since}: {cause}"));
    entry.add(&change.when(first.since));
    Some(entry)
}

/// The gaps that have ended since the last commit, oldest first.
pub(super) fn gaps(change: &Change<'_>) -> Vec<Gap> {
    let earlier = by_address(change.before);
    // The times from which the branch has called VIPs unserved.
    let mut unserved_since = unowned(change.before);
    let mut doubted_since = unowned(change.reported);
    let mut gaps = Vec::new();
    let mut latest: BTreeMap<Vip, &Takeover> = BTreeMap::new();
    for takeover in &change.recent.takeovers {
        let ended = takeover.at.as_millis();
        for vip in takeover.vips.iter() {
            let previous = latest.insert(vip, takeover);
            let Some(row) = earlier.get(&vip) else { continue };
            if is_across_cut(change, takeover) {
                continue;
            }
            let absence = absence_of_owner(change, takeover, previous, row);
            let began = if takeover.is_new {
                let reported = take_if_before(&mut unserved_since, vip, ended);
                // A node without a quorum may have been wrong, so the history overrules it.
                let doubted = take_if_before(&mut doubted_since, vip, ended);
                let measured = takeover.unanswered_ms.map(|millis| ended.saturating_sub(millis));
                let recorded = measured.or(absence.map(|it| it.began.as_millis()));
                recorded.or(doubted).into_iter().chain(reported).min()
            } else {
                // After a power failure of all hosts, their ends are recorded last.
                absence.filter(|it| it.is_new).map(|it| it.began.as_millis())
            };
            gaps.extend(began.map(|began| Gap { began, ended, vip }));
        }
    }
    // The record of the new owner may come later.
    for row in change.after.vips.iter().filter(|row| row.actual.is_some()) {
        if let Some(began) = unserved_since.remove(&row.vip) {
            gaps.push(Gap { began, ended: row.since.as_millis(), vip: row.vip });
        }
    }
    gaps.retain(|gap| gap.ended.saturating_sub(gap.began) >= SHORTEST_OUTAGE_MS);
    gaps.sort_unstable();
    gaps
}

/// Whether the former owner kept serving, unheard. Clients may have reached it throughout.
fn is_across_cut(change: &Change<'_>, takeover: &Takeover) -> bool {
    let Some(from) = takeover.from.as_ref().filter(|from| **from != takeover.to) else {
        return false;
    };
    change.recent.absences.iter().any(|absence| {
        absence.node == *from
            && absence.exit == Exit::Cut
            && absence.began <= takeover.at
            && absence.ended.is_none_or(|ended| takeover.at <= ended)
    })
}

/// The absence of the former owner that ended a VIP's service, if the new owner could measure no
/// time, as after its own start. `previous` is the VIP's takeover before that.
fn absence_of_owner<'a>(
    change: &Change<'a>,
    takeover: &Takeover,
    previous: Option<&Takeover>,
    row: &VipStatus,
) -> Option<&'a Absence> {
    if takeover.unanswered_ms.is_some() {
        return None;
    }
    let recorded = previous.map(|it| (&it.to, it.at));
    let shown = match &row.actual {
        Some(owner) if takeover.is_new && row.since < takeover.at => Some((owner, row.since)),
        _ => None,
    };
    // Without a move for days, a VIP is on the node that takes it again.
    let unmoved = (takeover.from.as_ref().unwrap_or(&takeover.to), WallTime::default());
    let known = recorded.into_iter().chain(shown).max_by_key(|(_, since)| *since);
    let (owner, since) = known.unwrap_or(unmoved);
    change.recent.absences.iter().rfind(|absence| {
        // A node that loses its quorum may take and keep the VIPs of `available` pools.
        let margin = if absence.exit == Exit::Lapse { SHORTEST_OUTAGE_MS } else { 0 };
        let is_over = |ended: WallTime| ended.as_millis() + RETURN_MS < takeover.at.as_millis();
        absence.node == *owner
            && (since.as_millis() + margin..takeover.at.as_millis())
                .contains(&absence.began.as_millis())
            && !absence.ended.is_some_and(is_over)
    })
}

/// Since when each VIP has no owner. Another program may serve a VIP in any other state.
fn unowned(report: &Snapshot) -> BTreeMap<Vip, u64> {
    let rows = report.vips.iter().filter(|it| it.actual.is_none() && it.state == VipState::Unowned);
    rows.map(|row| (row.vip, row.since.as_millis())).collect()
}

fn take_if_before(times: &mut BTreeMap<Vip, u64>, vip: Vip, end: u64) -> Option<u64> {
    if *times.get(&vip)? <= end { times.remove(&vip) } else { None }
}

/// One entry for each set of `gaps` that overlap.
pub(super) fn ends(change: &Change<'_>, gaps: &[Gap]) -> Vec<Entry> {
    let mut outages: Vec<(u64, Vec<&Gap>)> = Vec::new();
    for gap in gaps {
        match outages.last_mut() {
            Some((ended, gaps)) if gap.began <= *ended => {
                *ended = gap.ended.max(*ended);
                gaps.push(gap);
            }
            _ => outages.push((gap.ended, vec![gap])),
        }
    }
    let entry = |(ended, gaps): (u64, Vec<&Gap>)| {
        let vips: BTreeSet<Vip> = gaps.iter().map(|gap| gap.vip).collect();
        let lengths = || gaps.iter().map(|gap| gap.ended - gap.began);
        let longest = lengths().max().unwrap_or_default();
        let differ = lengths().any(|length| length + SHORTEST_OUTAGE_MS < longest);
        let text = format!(
            "{} back after an outage of {}{}",
            subject(change, gaps[0].vip, vips.len()),
            if differ { "up to " } else { "" },
            roughly(longest),
        );
        let mut entry = Entry::new(Gravity::Outage, text);
        entry.add(&change.when(WallTime::from_millis(ended)));
        entry
    };
    outages.into_iter().map(entry).collect()
}

/// `6 VIPs are`, or `10.99.0.100 is` for a single one.
fn subject(change: &Change<'_>, first: Vip, number: usize) -> String {
    let vips = if number == 1 { change.book.name(first) } else { count(number, "VIP") };
    format!("{vips} {}", is_or_are(number))
}
