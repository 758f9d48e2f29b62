//! The part of an outage that a router adds, because it follows a move late.
//!
//! In: records about routers, a move. Out: the router that followed it last, and its lag. Not here: finding such routers (`announce`),
//! words ([`super::timeline`]).

use std::collections::BTreeMap;

use super::record::{Kind, Record};
use super::vip_list::VipList;

/// A lag begins within this time of the move's first announcement.
const SAME_MOVE_MS: u64 = 2_000;

/// The records about routers, each with the time at which its lag began.
pub(super) struct Lags<'j>(Vec<(u64, &'j Record)>);

impl<'j> Lags<'j> {
    pub fn new(records: impl Iterator<Item = &'j Record>) -> Self {
        let began = |it: &Record| it.at.as_millis().saturating_sub(it.unanswered_ms.unwrap_or_default().into());
        let mut lags: Vec<_> = records.map(|record| (began(record), record)).collect();
        lags.sort_by_key(|(began, _)| *began);
        Self(lags)
    }

    /// The router that kept clients from these VIPs longest after a move, and for how many milliseconds. `None` for the time if it never
    /// followed.
    pub fn after<'l>(
        &self,
        moved: &Record,
        vips: impl Iterator<Item = &'l VipList> + Clone,
    ) -> Option<(&'j str, Option<u32>)> {
        let at = moved.at.as_millis();
        let near = self.0[self.0.partition_point(|(began, _)| began.saturating_add(SAME_MOVE_MS) < at)..].iter();
        let near = near.take_while(|(began, _)| moved.kind == Kind::Moved && *began <= at.saturating_add(SAME_MOVE_MS));
        let mut ends: BTreeMap<_, Option<&Record>> = BTreeMap::new();
        for (_, record) in near.filter(|(_, record)| record.node == moved.node) {
            let Some(vip) = record.vips.first().filter(|vip| vips.clone().any(|vips| vips.contains(*vip))) else {
                continue;
            };
            let end = ends.entry((record.reason.as_str(), vip)).or_default();
            *end = end.or((record.kind == Kind::Followed).then_some(*record));
        }
        // The former owner accepted the router's packets meanwhile.
        ends.retain(|_, end| !end.is_some_and(|end| end.lingered && moved.lingered));
        let lags = ends.into_iter().map(|((router, _), end)| (router, end.and_then(|end| end.unanswered_ms)));
        lags.max_by_key(|(_, lag)| lag.unwrap_or(u32::MAX))
    }
}
