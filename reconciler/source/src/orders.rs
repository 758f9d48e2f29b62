//! Stores the operators' orders (`rollout hold`, `rollout pass` and `undo`) as records of the
//! history, which reaches every node. Replaying the records gives the order in force.
//!
//! | kind of record | without a key | with the key of an undo |
//! | --- | --- | --- |
//! | `Held` | begins a hold | begins or renews that undo |
//! | `Passed` | ends any hold and undo | ends only that undo |
//!
//! So a node that is downgraded during an undo reads a hold, and stays at the manifests on its
//! disk.
//!
//! The journal forgets old records, so nodes renew a lasting order by copying its record. A node
//! that was off may renew an undo that has ended. Such a *late copy* does not count.

use std::collections::BTreeSet;

use super::rollout::Order;
use rendezvip_status::WallTime;
use rendezvip_status::history::{Journal, Kind, Record};
use rendezvip_status::rollout::Undo;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::Revision;

/// The journal forgets its oldest records, so a lasting order is recorded again at this age.
const RENEWAL_AGE_MS: u64 = 7 * 86_400_000;

/// The reason in a record that cancels a late copy of an ended undo. The record is one millisecond
/// later than the copy, so the journal forgets the copy first.
const LATE_COPY: &str = "the undo had already ended";

/// The record of an order that an operator gave on `node`.
pub fn record(order: &Order, reason: &str, node: &NodeName, at: WallTime) -> Record {
    let held = Record::new(at, Kind::Held, Some(node)).because(reason);
    match order {
        Order::Hold(_) => held,
        Order::Pass(revision) => {
            Record { kind: Kind::Passed, revision: revision.to_string(), ..held }
        }
        Order::Undo(undo) => Record { key: key(undo), revision: undo.to.to_string(), ..held },
    }
}

/// The record that the commit `revert` ends an undo. It has no effect on any other order.
pub fn record_revert(undo: &Undo, revert: &Revision, at: WallTime) -> Record {
    Record { key: key(undo), revision: revert.to_string(), ..Record::new(at, Kind::Passed, None) }
}

/// The record that an undo ends without a revert, and that the cluster stays at `running`.
pub fn record_lapse(undo: &Undo, running: &Revision, why: &str, at: WallTime) -> Record {
    record_revert(undo, running, at).because(why)
}

fn just_after(at: WallTime) -> WallTime {
    WallTime::from_millis(at.as_millis().saturating_add(1))
}

/// Identifies an undo. The layout of a record is frozen, so the key also carries the details.
fn key(undo: &Undo) -> String {
    format!("{} {} {} {}", undo.since.as_millis(), undo.from, undo.from_digest, undo.to_digest)
}

fn undo_in(record: &Record) -> Option<Undo> {
    if record.kind != Kind::Held {
        return None;
    }
    let mut words = record.key.split(' ');
    Some(Undo {
        since: WallTime::from_millis(words.next()?.parse().ok()?),
        from: words.next()?.parse().ok()?,
        from_digest: words.next()?.parse().ok()?,
        to_digest: words.next()?.parse().ok()?,
        to: record.revision.parse().ok()?,
        node: record.node.clone()?,
        reason: record.reason.clone(),
        hold: None,
    })
}

/// The undos that a revert has ended, the newest first.
pub fn reverted(journal: &Journal) -> impl Iterator<Item = Undo> {
    let reverts = journal.decisions().filter(|it| it.kind == Kind::Passed && it.reason.is_empty());
    let keys: BTreeSet<&String> = reverts.map(|record| &record.key).collect();
    journal.decisions().filter_map(undo_in).filter(move |undo| keys.contains(&key(undo)))
}

/// The records of the orders that are in force.
#[derive(Debug, Default)]
pub struct Orders {
    hold: Option<Record>,
    undo: Option<Record>,
    pass: Option<Revision>,
    /// Copies of ended undos that no record cancels yet.
    late_copies: Vec<Record>,
    latest_at: WallTime,
}

impl Orders {
    /// Replays the orders in a journal.
    pub fn of(journal: &Journal) -> Self {
        let records: Vec<&Record> =
            journal.decisions().filter(|it| matches!(it.kind, Kind::Held | Kind::Passed)).collect();
        let mut orders = Self::default();
        let mut seen_undos = BTreeSet::new();
        let cancellations: BTreeSet<(&String, WallTime)> = records
            .iter()
            .filter(|record| record.kind == Kind::Passed && record.reason == LATE_COPY)
            .map(|record| (&record.key, record.at))
            .collect();
        for record in records.into_iter().rev() {
            let is_current_undo = orders.undo.as_ref().is_some_and(|undo| undo.key == record.key);
            if record.kind == Kind::Passed {
                let ends_all_orders = record.key.is_empty();
                if ends_all_orders {
                    orders.hold = None;
                }
                if ends_all_orders || is_current_undo {
                    orders.undo = None;
                    orders.pass = record.revision.parse().ok();
                }
            } else if undo_in(record).is_none() {
                orders.hold = Some(record.clone());
            } else if cancellations.contains(&(&record.key, just_after(record.at))) {
                seen_undos.insert(&record.key);
            } else if seen_undos.insert(&record.key) || is_current_undo {
                orders.undo = Some(record.clone());
            } else {
                // A node that was off may renew an undo that has ended. That copy does not count.
                orders.late_copies.push(record.clone());
            }
            orders.latest_at = record.at;
        }
        orders
    }

    /// The order to obey.
    pub fn current(&self) -> Option<Order> {
        let hold = self.hold.as_ref().map(|record| record.reason.clone());
        if let Some(undo) = self.undo.as_ref().and_then(undo_in) {
            return Some(Order::Undo(Box::new(Undo { hold, ..undo })));
        }
        hold.map(Order::Hold).or_else(|| self.pass.clone().map(Order::Pass))
    }

    /// The time of the latest hold, while it is in force.
    pub fn held_since(&self) -> Option<WallTime> {
        self.hold.as_ref().map(|record| record.at)
    }

    /// The time for a new order. It follows all others, even if a clock was set back.
    pub fn next_time(&self, now: WallTime) -> WallTime {
        now.max(just_after(self.latest_at))
    }

    fn cancellation(&self, copy: &Record) -> Record {
        Record {
            key: copy.key.clone(),
            revision: self.pass.as_ref().map_or_else(|| copy.revision.clone(), Revision::to_string),
            ..Record::new(just_after(copy.at), Kind::Passed, None).because(LATE_COPY)
        }
    }

    /// New copies of the lasting orders that the journal might soon forget.
    /// Also cancels late copies, which would count once the journal forgets their original.
    pub fn renewals(&self, now: WallTime) -> Vec<Record> {
        let cancellations = self.late_copies.iter().map(|copy| self.cancellation(copy));
        let copies = self
            .hold
            .iter()
            .chain(&self.undo)
            .filter(|record| now.as_millis().saturating_sub(record.at.as_millis()) > RENEWAL_AGE_MS)
            .map(|record| Record { at: now, ..record.clone() });
        cancellations.chain(copies).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::revision;
    use rendezvip_types::digest::Digest;

    fn undo() -> Undo {
        Undo {
            from: revision(2),
            from_digest: Digest::of(b"two"),
            to: revision(1),
            to_digest: Digest::of(b"one"),
            since: WallTime::from_millis(1),
            node: "edge-a".parse().unwrap(),
            reason: "why".to_owned(),
            hold: None,
        }
    }

    fn give(journal: &mut Journal, order: &Order) {
        let at = Orders::of(journal).next_time(WallTime::default());
        journal.append(record(order, "why", &undo().node, at));
    }

    #[test]
    fn hold_does_not_replace_an_undo() {
        let mut journal = Journal::default();
        give(&mut journal, &Order::Undo(Box::new(undo())));
        give(&mut journal, &Order::Hold(String::new()));
        let held = Undo { hold: Some("why".to_owned()), ..undo() };
        assert_eq!(Orders::of(&journal).current(), Some(Order::Undo(Box::new(held))));
        give(&mut journal, &Order::Pass(revision(2)));
        assert_eq!(Orders::of(&journal).current(), Some(Order::Pass(revision(2))));
    }

    /// A node that was off for weeks acts on its old journal before it gets the new records.
    #[test]
    fn late_records_change_no_order() {
        let mut journal = Journal::default();
        give(&mut journal, &Order::Undo(Box::new(undo())));
        let later = WallTime::from_millis(RENEWAL_AGE_MS * 2);
        let renewal = Orders::of(&journal).renewals(later).remove(0);
        journal.append(record_revert(&undo(), &revision(3), WallTime::from_millis(5)));
        for late in [renewal, record_revert(&undo(), &revision(4), later)] {
            journal.append(late);
            assert_eq!(Orders::of(&journal).current(), Some(Order::Pass(revision(3))));
        }
    }

    #[test]
    fn late_copy_stays_void_without_its_original() {
        let mut journal = Journal::default();
        give(&mut journal, &Order::Undo(Box::new(undo())));
        let later = WallTime::from_millis(RENEWAL_AGE_MS * 2);
        let copy = Orders::of(&journal).renewals(later).remove(0);
        give(&mut journal, &Order::Pass(revision(2)));
        give(&mut journal, &Order::Hold(String::new()));
        let mut shortened = Journal::default();
        journal.append(copy.clone());
        shortened.append(copy);
        for record in Orders::of(&journal).renewals(later) {
            journal.append(record.clone());
            shortened.append(record);
        }
        for journal in [journal, shortened] {
            assert_eq!(Orders::of(&journal).current(), Some(Order::Hold("why".to_owned())));
            assert!(Orders::of(&journal).renewals(later).is_empty());
            assert_eq!(reverted(&journal).count(), 0);
        }
    }
}
