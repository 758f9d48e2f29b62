//! Records for tests: a night in which a node dies and returns, and the journal of three nodes
//! after it.

use super::journal::{Journal, LogId};
use super::record::{Kind, Record};
use crate::WallTime;
use rendezvip_types::name::{NodeName, PoolName};

const START: u64 = 1_777_896_000_000;

pub(crate) fn node(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

/// A record `millis` after the start of the evening.
pub(crate) fn record(millis: u64, kind: Kind, about: &str) -> Record {
    Record::new(WallTime::from_millis(START + millis), kind, Some(&node(about)))
}

pub(crate) fn moved(
    millis: u64,
    to: &str,
    from: &str,
    vips: &[&str],
    unanswered_ms: u32,
) -> Record {
    Record {
        from: (!from.is_empty()).then(|| node(from)),
        pool: Some(PoolName::new("web").unwrap()),
        vips: vips.iter().map(|vip| vip.parse().unwrap()).collect(),
        unanswered_ms: (!from.is_empty()).then_some(unanswered_ms),
        ..record(millis, Kind::Moved, to)
    }
}

/// The records of one node in one night.
pub(crate) fn night() -> Vec<Record> {
    let revision = format!("main@sha1:{}", "4f1c2a9b".repeat(5));
    let hour = 3_600_000;
    let life = "edge-a@1777890000000".to_owned();
    let of_life = |record: Record| Record { cause: life.clone(), ..record };
    vec![
        Record {
            node: None,
            key: revision.clone(),
            revision: revision.clone(),
            ..record(0, Kind::Activated, "x")
        },
        moved(900, "edge-b", "", &["10.99.0.100"], 0),
        Record {
            key: life.clone(),
            ..of_life(record(hour, Kind::Died, "edge-a").because("it sent no heartbeat"))
        },
        // By a clock that is behind.
        of_life(moved(hour - 70, "edge-b", "edge-a", &["10.99.0.100", "10.99.0.102"], 259)),
        of_life(moved(hour + 4, "edge-b", "edge-a", &["10.99.0.104"], 263)),
        Record {
            key: "joined edge-a@2".to_owned(),
            ..record(2 * hour, Kind::Joined, "edge-a").because("again")
        },
        moved(2 * hour + 30_000, "edge-a", "edge-b", &["10.99.0.100"], 21)
            .because("failback to the preferred node"),
        Record { key: "r".to_owned(), revision, ..record(3 * hour, Kind::Refused, "edge-b") }
            .because("pools/web.yaml:7:14: error[RV0214]: `10.99.0.300` is no IP address"),
        record(13 * hour, Kind::CheckFailed, "edge-b").because("nginx"),
    ]
}

/// A journal in which a node wrote these records.
pub(crate) fn journal(name: &str, records: Vec<Record>) -> Journal {
    let mut journal = Journal::new(LogId { node: node(name), epoch: START });
    for record in records {
        journal.append(record);
    }
    journal
}

/// The journal of edge-b. edge-c noticed the shared events too, a little later.
pub(crate) fn cluster() -> Journal {
    let mut journal = journal("edge-b", night());
    let shared = night().into_iter().filter(|record| !record.key.is_empty());
    let later = shared
        .map(|record| Record { at: WallTime::from_millis(record.at.as_millis() + 3), ..record });
    let own = [moved(3_600_000 + 1, "edge-c", "edge-a", &["10.99.0.103"], 261)]
        .map(|record| Record { cause: "edge-a@1777890000000".to_owned(), ..record });
    let other = super::samples::journal("edge-c", later.chain(own).collect());
    journal.take(other.part(other.own(), 0, usize::MAX).unwrap());
    journal
}
