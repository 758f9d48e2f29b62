//! Stores the history on one node: an append-only log for each run of each node's daemon, all
//! within a fixed size.
//!
//! A node appends to one log and never changes a record, so the number up to which it has a log
//! says everything. When the journal is full, the records that are oldest by their own time go
//! first, on every node the same.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::record::{Kind, Record};
use crate::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

/// Maximum size of all records. With some 60 bytes for each, that is a month of a busy cluster.
pub(crate) const MAX_BYTES: usize = 2 << 20;
/// Space that a record takes beside its own bytes.
const OVERHEAD: usize = 16;
/// Number of records that show when their log's next one was written.
const NEAR_RECORDS: usize = 16;
/// The version of the format on disk.
const FORMAT: u8 = 1;

/// Identifies the log that one run of a node's daemon writes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    /// The node that writes the log.
    pub node: NodeName,
    /// The node's epoch when the daemon started: at least the milliseconds of its wall clock.
    pub epoch: u64,
}

/// One log, as far as this node has it.
#[derive(Debug, Default)]
struct Log {
    /// Every record up to this number arrived here.
    upto: u32,
    /// The records that are still kept, by number, each with its size. They are boxed because
    /// ascending keys leave the nodes of a B-tree half empty.
    records: BTreeMap<u32, (Box<Record>, usize)>,
}

impl Log {
    /// Makes a record share its node names with the one before it. Each name in a received record
    /// is an allocation of its own.
    fn share_names(&self, record: &mut Record) {
        let Some((last, _)) = self.records.values().next_back() else { return };
        if record.node == last.node {
            record.node.clone_from(&last.node);
        }
        if record.from == last.from {
            record.from.clone_from(&last.from);
        }
    }
}

/// A part of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The log.
    pub log: LogId,
    /// The records follow this number.
    pub after: u32,
    /// The part contains all records up to this number that the sender still has.
    pub upto: u32,
    /// Numbers and records.
    pub records: Vec<(u32, Record)>,
}

/// The places of records, oldest first.
type Index = BTreeSet<(WallTime, LogId, u32)>;

/// All records that a node has.
#[derive(Debug)]
pub struct Journal {
    own: LogId,
    logs: BTreeMap<LogId, Log>,
    by_time: Index,
    /// The part of `by_time` with activations and orders. Nodes read those after each change.
    decisions: Index,
    keys: BTreeSet<(Kind, String)>,
    size: usize,
    max_bytes: usize,
    changes: u64,
}

/// A journal that no node writes, for readers.
impl Default for Journal {
    fn default() -> Self {
        Self::new(LogId { node: NodeName::new("reader").expect("a name"), epoch: 0 })
    }
}

impl Journal {
    /// An empty journal of the incarnation that `own` names.
    pub const fn new(own: LogId) -> Self {
        Self {
            own,
            logs: BTreeMap::new(),
            by_time: BTreeSet::new(),
            decisions: BTreeSet::new(),
            keys: BTreeSet::new(),
            size: 0,
            max_bytes: MAX_BYTES,
            changes: 0,
        }
    }

    /// Removes the size limit, for a reader that stores nothing.
    #[must_use]
    pub(crate) const fn unbounded(mut self) -> Self {
        self.max_bytes = usize::MAX;
        self
    }

    /// The journal in the bytes of an earlier incarnation. It ends where they are damaged; peers
    /// have the rest.
    pub fn restore(own: LogId, bytes: &[u8]) -> Self {
        let mut journal = Self::new(own);
        if let Some((&FORMAT, mut rest)) = bytes.split_first() {
            while let Some((part, tail)) = Part::unpack(rest) {
                journal.take(part);
                rest = tail;
            }
        }
        journal
    }

    /// The bytes for [`Self::restore`].
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.size + 1024);
        bytes.push(FORMAT);
        for (id, log) in &self.logs {
            let records = log.records.iter().map(|(number, (record, _))| (*number, &**record));
            pack(&mut bytes, id, 0, log.upto, records);
        }
        bytes
    }

    /// A counter that grows whenever records are added.
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// The log of this incarnation.
    pub const fn own(&self) -> &LogId {
        &self.own
    }

    /// Whether some node has already noticed the event with this key.
    pub fn has(&self, kind: &Kind, key: &str) -> bool {
        self.keys.contains(&(kind.clone(), key.to_owned()))
    }

    /// All records, the newest first.
    pub fn newest(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.newest_in(&self.by_time)
    }

    /// The activations of revisions and the operators' orders, the newest first.
    pub fn decisions(&self) -> impl Iterator<Item = &Record> {
        self.newest_in(&self.decisions)
    }

    fn newest_in<'j>(&'j self, index: &'j Index) -> impl DoubleEndedIterator<Item = &'j Record> {
        let record = move |(_, id, number): &(WallTime, LogId, u32)| {
            Some(&*self.logs.get(id)?.records.get(number)?.0)
        };
        index.iter().rev().filter_map(record)
    }

    /// The newest record of a kind that is not later than `at`.
    pub fn latest(&self, kind: &Kind, at: WallTime) -> Option<&Record> {
        self.newest().find(|record| record.kind == *kind && record.at <= at)
    }

    /// The earliest time at which a record can have been written. A node may learn of an event long
    /// after it, and then the records just before it in the same log are later than the event.
    pub(crate) fn written_at(&self, log: &LogId, number: u32) -> WallTime {
        let records = self
            .logs
            .get(log)
            .into_iter()
            .flat_map(|log| log.records.range(..=number).rev().take(NEAR_RECORDS));
        let latest = records.map(|(_, (record, _))| record.at).max().unwrap_or_default();
        latest.max(WallTime::from_millis(log.epoch))
    }

    /// Writes a record of this node.
    pub fn append(&mut self, record: Record) {
        let log = self.own.clone();
        let after = self.upto(&self.own);
        self.take(Part { log, after, upto: after + 1, records: vec![(after + 1, record)] });
    }

    /// The number up to which this node has a log.
    pub fn upto(&self, log: &LogId) -> u32 {
        self.logs.get(log).map_or(0, |log| log.upto)
    }

    /// Takes a part of a log. False if it adds nothing, or if the records before it are still
    /// missing.
    pub fn take(&mut self, part: Part) -> bool {
        let Part { log: id, after, upto, records } = part;
        let log = self.logs.entry(id.clone()).or_default();
        if after > log.upto || upto <= log.upto {
            return false;
        }
        let had = std::mem::replace(&mut log.upto, upto);
        for (number, mut record) in
            records.into_iter().filter(|(number, _)| (had + 1..=upto).contains(number))
        {
            let is_bounded = self.max_bytes < usize::MAX;
            let size = if is_bounded { record.packed().len() + OVERHEAD } else { 0 };
            self.size += size;
            self.by_time.insert((record.at, id.clone(), number));
            if matches!(record.kind, Kind::Activated | Kind::Held | Kind::Passed) {
                self.decisions.insert((record.at, id.clone(), number));
            }
            if !record.key.is_empty() {
                self.keys.insert((record.kind.clone(), record.key.clone()));
            }
            log.share_names(&mut record);
            log.records.insert(number, (Box::new(record), size));
        }
        self.changes += 1;
        self.forget_oldest();
        true
    }

    fn forget_oldest(&mut self) {
        while self.size > self.max_bytes
            && let Some(place) = self.by_time.pop_first()
        {
            self.decisions.remove(&place);
            let (_, id, number) = place;
            let Some(log) = self.logs.get_mut(&id) else { continue };
            if let Some((record, size)) = log.records.remove(&number) {
                self.size -= size;
                self.keys.remove(&(record.kind, record.key));
            }
            // The log of an incarnation that ended long ago. Peers forget it as well.
            if log.records.is_empty() && id != self.own {
                self.logs.remove(&id);
            }
        }
    }

    /// Every log with the number up to which this node has it, the newest first.
    pub fn extent(&self) -> Vec<(LogId, u32)> {
        let filled = self.logs.iter().filter(|(_, log)| !log.records.is_empty());
        let mut extent: Vec<(LogId, u32)> =
            filled.map(|(id, log)| (id.clone(), log.upto)).collect();
        extent.sort_by(|(a, _), (b, _)| b.epoch.cmp(&a.epoch).then_with(|| a.node.cmp(&b.node)));
        extent
    }

    /// A hash that is equal on two nodes that have the same logs.
    pub(crate) fn digest(&self) -> u64 {
        let extent = postcard::to_vec(&self.extent()).expect("names and numbers serialize");
        let digest = Digest::of(&extent).0;
        u64::from_le_bytes(std::array::from_fn(|at| digest[at]))
    }

    /// The part of a log that follows a number, with about `bytes` of records. `None` if nothing
    /// follows.
    pub fn part(&self, id: &LogId, after: u32, bytes: usize) -> Option<Part> {
        let log = self.logs.get(id).filter(|log| log.upto > after)?;
        let mut size = 0;
        let mut records = Vec::new();
        for (number, (record, record_size)) in log.records.range(after + 1..) {
            size += record_size;
            if size > bytes && !records.is_empty() {
                return Some(Part { log: id.clone(), after, upto: number - 1, records });
            }
            records.push((*number, Record::clone(record)));
        }
        Some(Part { log: id.clone(), after, upto: log.upto, records })
    }

    /// All records with the logs that contain them and their numbers.
    pub fn records(&self) -> impl Iterator<Item = (&LogId, u32, &Record)> {
        self.logs.iter().flat_map(|(id, log)| {
            log.records.iter().map(move |(number, (record, _))| (id, *number, &**record))
        })
    }
}

fn pack<'r>(
    bytes: &mut Vec<u8>,
    log: &LogId,
    after: u32,
    upto: u32,
    records: impl ExactSizeIterator<Item = (u32, &'r Record)>,
) {
    let head = (log, after, upto, records.len());
    bytes.extend(postcard::to_vec(&head).expect("names and numbers serialize"));
    for (number, record) in records {
        bytes.extend(postcard::to_vec(&number).expect("a number serializes"));
        bytes.extend(record.packed());
    }
}

impl Part {
    pub(super) fn pack(&self, bytes: &mut Vec<u8>) {
        pack(
            bytes,
            &self.log,
            self.after,
            self.upto,
            self.records.iter().map(|(number, record)| (*number, record)),
        );
    }

    /// The first part in `bytes`, and the rest.
    pub(super) fn unpack(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let ((log, after, upto, count), mut rest) =
            postcard::take_from_bytes::<(LogId, u32, u32, usize)>(bytes).ok()?;
        let mut records = Vec::new();
        for _ in 0..count {
            let (number, tail) = postcard::take_from_bytes(rest).ok()?;
            let (record, tail) = Record::unpack(tail)?;
            records.push((number, record));
            rest = tail;
        }
        Some((Self { log, after, upto, records }, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{journal, night, node};

    fn texts(journal: &Journal) -> Vec<String> {
        journal
            .records()
            .map(|(id, number, record)| format!("{id:?} {number} {record:?}"))
            .collect()
    }

    #[test]
    fn journal_survives_a_restart() {
        let before = journal("edge-b", night());
        let own = LogId { epoch: 99, ..before.own().clone() };
        let bytes = before.to_bytes();
        let after = Journal::restore(own.clone(), &bytes);
        assert_eq!(texts(&after), texts(&before));
        assert_eq!(after.digest(), before.digest());
        // A damaged or foreign file costs only what it contained.
        for cut in 0..bytes.len() {
            Journal::restore(own.clone(), &bytes[..cut]);
        }
        assert_eq!(Journal::restore(own, b"\x02another format").records().count(), 0);
    }

    #[test]
    fn parts_are_taken_in_order_and_once() {
        let from = journal("edge-b", night());
        let mut to = Journal::new(LogId { node: node("edge-a"), epoch: 7 });
        let parts: Vec<Part> = std::iter::successors(from.part(from.own(), 0, 300), |last| {
            from.part(from.own(), last.upto, 300)
        })
        .collect();
        assert!(parts.len() > 3);
        assert!(!to.take(parts[1].clone()), "the first part is missing");
        assert!(parts.iter().all(|part| to.take(part.clone())));
        assert!(!to.take(parts[1].clone()), "it has them all");
        assert_eq!(texts(&to), texts(&from));
    }

    #[test]
    fn decisions_follow_the_journal() {
        let mut journal = Journal { max_bytes: 1_500, ..Journal::default() };
        let kinds = [Kind::Activated, Kind::Joined, Kind::Held, Kind::Died, Kind::Passed];
        for (at, kind) in (0..200).zip(kinds.into_iter().cycle()) {
            journal.append(Record::new(WallTime::from_millis(at), kind, None));
        }
        let kept = journal.newest().filter(|it| !matches!(it.kind, Kind::Joined | Kind::Died));
        let kept: Vec<&Record> = kept.collect();
        assert!((1..120).contains(&kept.len()), "the oldest are gone");
        assert_eq!(journal.decisions().collect::<Vec<_>>(), kept);
        assert_eq!(journal.decisions.len(), kept.len());
    }

    #[test]
    fn full_journals_forget_the_same_records() {
        let mut journals = [1, 2].map(|epoch| Journal::new(LogId { node: node("edge-z"), epoch }));
        for journal in &mut journals {
            journal.max_bytes = 1_500;
        }
        let logs: Vec<Journal> =
            ["edge-a", "edge-b", "edge-c"].map(|name| journal(name, night())).into();
        let parts = |at: usize| logs[at].part(logs[at].own(), 0, usize::MAX).unwrap();
        for (journal, order) in journals.iter_mut().zip([[0, 1, 2], [2, 0, 1]]) {
            for at in order.iter() {
                journal.take(parts(*at));
            }
            assert!(journal.size <= 1_500 && journal.size > 1_000, "{}", journal.size);
        }
        assert_eq!(texts(&journals[0]), texts(&journals[1]));
        assert!(
            journals[0].records().all(|(_, _, record)| record.at > night()[1].at),
            "the oldest went first"
        );
    }
}
