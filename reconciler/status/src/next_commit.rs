//! Computes the next commit of the status branch from the previous files and one node's status.
//! The daemon and the simulator both write through [`Update::new`].

use super::files::{self, Files};
use super::lone::{self, LoneWrite, Scope};
use super::snapshot::Snapshot;
use super::update::{Update, is_last};
use super::{postponement, rollout, stops};

impl Update {
    /// `None` if a node without a quorum has nothing to add. `render` returns the files for a
    /// status, given the previous ones.
    pub fn new(
        previous: &Files,
        snapshot: &Snapshot,
        alone: Option<&LoneWrite>,
        render: impl FnOnce(&Snapshot, &Files) -> Files,
    ) -> Option<Self> {
        let mut snapshot = snapshot.clone();
        if is_last(&snapshot)
            && let Ok(earlier) = files::parse(previous, snapshot.node.clone(), snapshot.at)
        {
            stops::add_missed(&mut snapshot, &earlier);
        }
        let stop = if is_last(&snapshot) { LoneWrite::of_stop(previous, &snapshot) } else { None };
        let alone = alone.or(stop.as_ref());
        let render = |snapshot: &Snapshot| {
            let mut files = if lone::has_reports(previous) {
                render(snapshot, &lone::without_reports(previous))
            } else {
                render(snapshot, previous)
            };
            if alone.is_some() || (is_last(snapshot) && snapshot.soak.is_none()) {
                rollout::keep_soak(&mut files, snapshot, previous);
            }
            files
        };
        let (files, scope) = match alone {
            Some(alone) => alone.update(previous, &mut snapshot, render)?,
            None => (render(&snapshot), Scope::Everything),
        };
        let mut update = Self { files, scope, snapshot };
        if alone.is_none()
            && !is_last(&update.snapshot)
            && postponement::can_wait(previous, &update)
        {
            update.files.clone_from(previous);
        }
        Some(update)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::lone::Observation;
    use super::super::samples::{START, after_a_death, node, snapshot};
    use super::super::snapshot::MemberState;
    use super::super::undeclared::UndeclaredHost;
    use super::super::wall_time::WallTime;
    use super::*;
    use rendezvip_wire::forwarding::findings::Findings;

    fn write(previous: &Files, status: &Snapshot, alone: Option<&LoneWrite>) -> Option<Files> {
        Update::new(previous, status, alone, files::render).map(|update| update.files)
    }

    fn read(files: &Files) -> Snapshot {
        let mut status = files::parse(files, snapshot().node, snapshot().at).unwrap();
        lone::apply(files, &mut status);
        status
    }

    /// The status and the request of edge-a after it has lost both peers.
    fn isolated() -> (Snapshot, LoneWrite) {
        let mut status = Snapshot { node: node("edge-a").unwrap(), ..snapshot() };
        for peer in &mut status.members[1..] {
            peer.state = MemberState::Dead;
        }
        for row in Arc::make_mut(&mut status.vips) {
            lone::vacate(row, status.at);
        }
        let sees = Observation::of(&status, false);
        (status, LoneWrite { sees, others_may_decide: true, is_repeat: false, may_be_late: true })
    }

    /// The last status of a node that knows of these stops. All nodes have run since the start.
    fn stopping(stopped: &[usize]) -> Snapshot {
        let mut status = Snapshot { at: WallTime::from_millis(START + 60_000), ..snapshot() };
        status.node = status.members[stopped[0]].node.clone();
        for index in stopped {
            status.members[*index].state = MemberState::Left;
            status.members[*index].since = status.at;
        }
        stops::apply(&mut status, |_| false);
        status
    }

    #[test]
    fn quorum_overrules_an_absent_node() {
        let healthy = files::render(&snapshot(), &Files::new());
        let (status, alone) = isolated();
        let reported = write(&healthy, &status, Some(&alone)).unwrap();
        assert!(read(&reported).owners().is_empty());

        let mut overruled = write(&reported, &after_a_death(), None).unwrap();
        assert!(!lone::has_reports(&overruled));
        assert_eq!(write(&overruled, &status, Some(&alone)), None);
        let path = "alone/edge-a.yaml";
        overruled.insert(path.to_owned(), reported[path].clone());
        assert_eq!(read(&overruled).owners().len(), 4, "a leftover report does not count");
    }

    #[test]
    fn removed_report_is_not_repeated() {
        let healthy = files::render(&snapshot(), &Files::new());
        let (status, alone) = isolated();
        let reported = write(&healthy, &status, Some(&alone)).unwrap();
        assert_eq!(write(&reported, &snapshot(), None).as_ref(), Some(&healthy));
        assert_eq!(write(&healthy, &status, Some(&LoneWrite { is_repeat: true, ..alone })), None);
    }

    #[test]
    fn minor_files_wait_for_the_next_event() {
        let host = UndeclaredHost::new(node("edge-d").unwrap(), "10.99.0.14:7946".parse().unwrap());
        let healthy = files::render(&snapshot(), &Files::new());
        let knocking = Snapshot { undeclared: vec![host], ..snapshot() };
        let previous = write(&healthy, &knocking, None).unwrap();
        assert_ne!(previous, healthy);

        let mut later = Snapshot { at: WallTime::from_millis(START + 3_600_000), ..snapshot() };
        later.members[0].forwarding = Some(Findings::default());
        assert_eq!(write(&previous, &later, None).as_ref(), Some(&previous));
        later.members[0].gateways.insert("10.99.0.1".parse().unwrap());
        assert!(read(&write(&previous, &later, None).unwrap()).undeclared.is_empty());
    }

    /// edge-b exits before the goodbye of edge-c arrives, and pushes last.
    #[test]
    fn late_stop_revives_no_node() {
        let stopped = write(&Files::new(), &stopping(&[2, 1, 0]), None).unwrap();
        let mut late = stopping(&[1, 0]);
        assert!(read(&write(&stopped, &late, None).unwrap()).is_stopped());

        late.members[2].since = WallTime::from_millis(START + 61_000);
        let after_restart = write(&stopped, &late, None).unwrap();
        assert_eq!(read(&after_restart).members[2].state, MemberState::Alive);
    }
}
