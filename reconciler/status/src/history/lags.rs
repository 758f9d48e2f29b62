//! Computes the part of an outage that a router adds by following a move late.
//!
//! A router may keep sending to the former owner after a VIP has moved. The new owner records that
//! as `NotFollowed`, and its end as `Followed`. This file matches those records with the move.

use std::collections::BTreeMap;

use super::record::{Kind, Record};
use super::vip_list::VipList;

/// A lag begins within this time of the move's first announcement.
const SAME_MOVE_MS: u64 = 2_000;

/// The records about routers, each with the time at which its lag began.
pub(super) struct Lags<'j>(Vec<(u64, &'j Record)>);

impl<'j> Lags<'j> {
    pub(crate) fn new(records: impl Iterator<Item = &'j Record>) -> Self {
        let began = |record: &Record| {
            record.at.as_millis().saturating_sub(record.unanswered_ms.unwrap_or_default().into())
        };
        let mut lags: Vec<_> = records.map(|record| (began(record), record)).collect();
        lags.sort_by_key(|(began, _)| *began);
        Self(lags)
    }

    /// The router that kept clients from these VIPs longest after a move, and for how many
    /// milliseconds. `None` for the time if it never followed.
    pub(crate) fn after<'l>(
        &self,
        moved: &Record,
        vips: impl Iterator<Item = &'l VipList> + Clone,
    ) -> Option<(&'j str, Option<u32>)> {
        if moved.kind != Kind::Moved {
            return None;
        }
        let at = moved.at.as_millis();
        let first = self.0.partition_point(|(began, _)| began.saturating_add(SAME_MOVE_MS) < at);
        let near = self.0[first..]
            .iter()
            .take_while(|(began, _)| *began <= at.saturating_add(SAME_MOVE_MS));
        // For each router and VIP, the record that ended the lag.
        let mut ends: BTreeMap<_, Option<&Record>> = BTreeMap::new();
        for (_, record) in near.filter(|(_, record)| record.node == moved.node) {
            let Some(vip) =
                record.vips.first().filter(|vip| vips.clone().any(|vips| vips.contains(*vip)))
            else {
                continue;
            };
            let end = ends.entry((record.reason.as_str(), vip)).or_default();
            if end.is_none() && record.kind == Kind::Followed {
                *end = Some(*record);
            }
        }
        // The former owner accepted the router's packets meanwhile.
        ends.retain(|_, end| !end.is_some_and(|end| end.lingered && moved.lingered));
        let lags = ends
            .into_iter()
            .map(|((router, _), end)| (router, end.and_then(|end| end.unanswered_ms)));
        lags.max_by_key(|(_, lag)| lag.unwrap_or(u32::MAX))
    }
}
