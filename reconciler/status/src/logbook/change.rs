//! Holds the facts that all parts of the logbook read: two reports, and the history between them.

use std::collections::BTreeMap;

use crate::history::recent::Recent;
use crate::snapshot::{Snapshot, VipStatus};
use crate::{AddressBook, WallTime};
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::and_more;
use rendezvip_types::revision::Revision;
use rendezvip_types::vip::Vip;

/// An entry names the time of an event that is at least this much older than the commit.
const LATE_MS: u64 = 10_000;

const DAY_MS: u64 = 86_400_000;

/// Why a VIP went from one node to another one, or to none, as far as the history tells.
pub(crate) type Why<'a> = &'a dyn Fn(&NodeName, Option<&NodeName>, Vip) -> Option<String>;

/// The subject of a revision's commit, if it is known.
pub(crate) type Titles<'a> = &'a dyn Fn(&Revision) -> Option<String>;

/// The change that one commit makes.
pub(crate) struct Change<'a> {
    pub before: &'a Snapshot,
    pub after: &'a Snapshot,
    /// `before`, as the reports of nodes without a quorum had corrected it.
    pub reported: &'a Snapshot,
    pub recent: &'a Recent,
    pub book: AddressBook,
    pub why: Why<'a>,
    pub titles: Titles<'a>,
}

impl Change<'_> {
    /// Whether the branch had no report yet.
    pub(crate) const fn is_first(&self) -> bool {
        self.before.members.is_empty()
    }

    /// Whether the writer is in a quorum.
    pub(crate) fn has_quorum(&self) -> bool {
        self.after.view.as_ref().is_some_and(|view| view.established)
    }

    /// A revision as people know it: `"Add the shop" (8ac6b3a)`.
    pub(crate) fn name(&self, revision: &Revision) -> String {
        match (self.titles)(revision) {
            Some(title) => format!("\"{title}\" ({})", &revision.hex()[..7]),
            None => revision.short(),
        }
    }

    /// `10.99.0.100 and 2 more`, for a list that is not empty.
    pub(crate) fn first_and_count(&self, vips: &[&VipStatus]) -> String {
        self.book.name(vips[0].vip) + &and_more(vips.len() - 1)
    }

    /// ` (at 12:00:05 UTC)`; nothing if the date of the commit is near enough.
    pub(crate) fn when(&self, at: WallTime) -> String {
        let time = at.whole_second().to_string();
        match (self.after.at.as_millis().saturating_sub(at.as_millis()), time.split_once('T')) {
            (..LATE_MS, _) => String::new(),
            (..DAY_MS, Some((_, clock))) => format!(" (at {} UTC)", clock.trim_end_matches('Z')),
            _ => format!(" (at {time})"),
        }
    }
}

pub(super) fn by_address(report: &Snapshot) -> BTreeMap<Vip, &VipStatus> {
    report.vips.iter().map(|row| (row.vip, row)).collect()
}
