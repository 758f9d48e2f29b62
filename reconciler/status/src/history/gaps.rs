//! Finds for how long VIPs had no owner before a node took them.
//!
//! A start of a cluster has such a move for each pool. So one pass over the records serves all
//! moves, oldest first.

use std::collections::BTreeMap;
use std::iter::Peekable;

use super::record::{Kind, Record};
use super::vip_list::number;
use crate::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// Number of VIPs of a move whose last owners are looked up. A move may have thousands.
const SAMPLED_VIPS: usize = 8;

/// The VIPs of a move may have had different owners, so several of them count.
fn samples(taken: &Record) -> impl Iterator<Item = Vip> {
    taken.vips.iter().step_by(taken.vips.len().div_ceil(SAMPLED_VIPS).max(1))
}

/// The state of a pass over the records.
pub(super) struct Gaps<'j> {
    /// The records about VIPs that are not read yet, oldest first.
    unread: Peekable<std::vec::IntoIter<&'j Record>>,
    /// The numbers of the sampled VIPs, in order.
    sampled: Vec<u128>,
    /// The latest record that is read, for each of `sampled`.
    latest: Vec<Option<&'j Record>>,
    /// The times at which each node has dropped out, oldest first.
    ends: BTreeMap<&'j NodeName, Vec<WallTime>>,
}

impl<'j> Gaps<'j> {
    /// Prepares the answers for these moves. Both lists of records are oldest first.
    pub(super) fn new(
        moves: impl Iterator<Item = &'j Record>,
        roots: Vec<&'j Record>,
        consequences: Vec<&'j Record>,
    ) -> Self {
        let mut ends: BTreeMap<&NodeName, Vec<WallTime>> = BTreeMap::new();
        for record in roots {
            if matches!(record.kind, Kind::Died | Kind::Left | Kind::Lapsed | Kind::Paused)
                && let Some(node) = &record.node
            {
                ends.entry(node).or_default().push(record.at);
            }
        }
        let mut sampled: Vec<u128> = moves.flat_map(samples).map(number).collect();
        sampled.sort_unstable();
        sampled.dedup();
        let latest = vec![None; sampled.len()];
        Self { unread: consequences.into_iter().peekable(), sampled, latest, ends }
    }

    /// For how many milliseconds the VIPs of a move had no owner, at most. Ask for older moves
    /// first.
    pub(super) fn before(&mut self, taken: &Record) -> Option<u64> {
        while let Some(record) = self.unread.next_if(|record| record.at < taken.at) {
            for position in record.vips.positions_in(&self.sampled) {
                self.latest[position] = Some(record);
            }
        }
        let gap = |vip| taken.at.as_millis().checked_sub(self.ownerless_since(vip)?.as_millis());
        samples(taken).filter_map(gap).max()
    }

    /// If no record says when the VIP lost its owner, it did so with that owner's end.
    fn ownerless_since(&self, vip: Vip) -> Option<WallTime> {
        let last = self.latest[self.sampled.binary_search(&number(vip)).ok()?]?;
        match last.kind {
            Kind::Unserved => Some(last.at),
            Kind::Moved => {
                let ends = self.ends.get(last.node.as_ref()?)?;
                ends.get(ends.partition_point(|end| *end < last.at)).copied()
            }
            _ => None,
        }
    }
}
