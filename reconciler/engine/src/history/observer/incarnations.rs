//! Names incarnations in records, and finds the ends that no running node could record.

use std::time::Duration;

use crate::event::RESTART_TIME;
use rendezvip_status::history::record::End;
use rendezvip_status::history::{Journal, Kind, Record};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The common cause of all records about the end of an incarnation.
pub(crate) fn incarnation(name: &NodeName, epoch: u64) -> String {
    format!("{name}@{epoch}")
}

/// The key of the record that a node joined.
pub(crate) fn joined(incarnation: &str) -> String {
    format!("joined {incarnation}")
}

/// The last incarnation of a node that joined.
fn last_incarnation(name: &NodeName, journal: &Journal) -> Option<String> {
    let is_its =
        |record: &&Record| record.kind == Kind::Joined && record.node.as_ref() == Some(name);
    Some(journal.newest().find(is_its)?.key.strip_prefix(&joined(""))?.to_owned())
}

/// The last incarnation of this node, `me`, if it did not record that it was stopped. Its peers may
/// take a crash for a stop.
pub fn interrupted_incarnation(me: &NodeName, journal: &Journal) -> Option<String> {
    let incarnation = last_incarnation(me, journal)?;
    own_stop(me, &incarnation, journal).is_none().then_some(incarnation)
}

/// The time at which this node, `me`, recorded the orderly end of its incarnation.
fn own_stop(me: &NodeName, incarnation: &str, journal: &Journal) -> Option<WallTime> {
    let mut own = journal.records().filter(|(log, ..)| log.node == *me).map(|(.., record)| record);
    Some(own.find(|record| record.kind == Kind::Left && record.key == incarnation)?.at)
}

/// Whether the last daemon of this node, `me`, stopped in order a moment ago, and after the boot.
pub fn is_restart(me: &NodeName, journal: &Journal, wall: WallTime, uptime: Instant) -> bool {
    let stopped = last_incarnation(me, journal).and_then(|last| own_stop(me, &last, journal));
    stopped.is_some_and(|at| {
        let ago = Duration::from_millis(wall.as_millis().abs_diff(at.as_millis()));
        ago <= RESTART_TIME && ago < uptime.since(Instant::ZERO)
    })
}

/// Records that the other nodes lack about the end of `incarnation`, the last one of `me`, which
/// was alive at `last_alive`. If no node saw that end, all of them failed, and so did those that
/// are still `missing`.
pub fn unseen_ends(
    me: &NodeName,
    incarnation: String,
    last_alive: WallTime,
    missing: &[NodeName],
    journal: &Journal,
) -> Vec<Record> {
    if journal.has(&Kind::Died, &incarnation) {
        return Vec::new();
    }
    if let Some(left) =
        journal.newest().find(|record| record.kind == Kind::Left && record.key == incarnation)
    {
        return vec![end(me, incarnation, left.at, Kind::Died, End::Crashed.as_str())];
    }
    let has_ended = |incarnation: &String| {
        [Kind::Died, Kind::Left].iter().any(|kind| journal.has(kind, incarnation))
    };
    let missing = missing.iter().filter_map(|name| Some((name, last_incarnation(name, journal)?)));
    let ended = std::iter::once((me, incarnation))
        .chain(missing.filter(|(_, incarnation)| !has_ended(incarnation)));
    ended
        .map(|(name, incarnation)| {
            end(name, incarnation, last_alive, Kind::Died, End::Unseen.as_str())
        })
        .collect()
}

/// The record of a reboot, if the host has booted since its last daemon was alive. `uptime` is the
/// kernel's, so the restart of a container is no reboot.
pub fn reboot(
    me: &NodeName,
    last_alive: Option<WallTime>,
    wall: WallTime,
    uptime: Instant,
) -> Option<Record> {
    let booted = WallTime::from_millis(wall.as_millis().checked_sub(uptime.as_micros() / 1_000)?);
    (last_alive? < booted).then(|| Record::new(booted, Kind::Rebooted, Some(me)))
}

/// A record about the end of an incarnation. All nodes give it the same key, and it causes what
/// follows.
pub fn end(name: &NodeName, incarnation: String, at: WallTime, kind: Kind, reason: &str) -> Record {
    Record {
        key: incarnation.clone(),
        cause: incarnation,
        ..Record::new(at, kind, Some(name)).because(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_status::history::LogId;

    /// The daemon starts at the second 1,000 of the wall clock, on a kernel that has run for 60 s.
    #[test]
    fn restart_is_no_reboot() {
        let second = |number: u64| WallTime::from_millis(number * 1_000);
        let me = NodeName::new("edge-a").unwrap();
        let uptime = Instant::ZERO + Duration::from_secs(60);
        let booted = |last_alive| reboot(&me, last_alive, second(1_000), uptime).map(|it| it.at);
        assert_eq!(booted(Some(second(930))), Some(second(940)));
        assert_eq!(booted(Some(second(990))), None);
        assert_eq!(booted(None), None, "the first start");
    }

    #[test]
    fn only_a_recent_stop_makes_a_restart() {
        let second = |number: u64| WallTime::from_millis(number * 1_000);
        let me = NodeName::new("edge-a").unwrap();
        let mut journal = Journal::restore(LogId { node: me.clone(), epoch: 1 }, &[]);
        let life = incarnation(&me, 1);
        let join = Record::new(second(900), Kind::Joined, Some(&me));
        journal.append(Record { key: joined(&life), ..join });
        let restarts = |journal: &Journal, wall, uptime| {
            is_restart(&me, journal, second(wall), Instant::ZERO + Duration::from_secs(uptime))
        };
        assert!(!restarts(&journal, 1_001, 500), "a crash");
        journal.append(end(&me, life, second(1_000), Kind::Left, End::Stopped.as_str()));
        assert!(restarts(&journal, 1_001, 500));
        assert!(!restarts(&journal, 1_060, 500), "a long stop");
        assert!(!restarts(&journal, 1_008, 3), "a quick reboot");
    }
}
