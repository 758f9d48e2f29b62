//! A report with its time, from which every part of the observer makes its records.

use std::sync::Arc;
use std::time::Duration;

use crate::report::Report;
use rendezvip_membership::protocol::is_same_run;
use rendezvip_source::problem::Problem;
use rendezvip_status::history::{Record, VipList};
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::Reason;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// A shorter absence is no event, even without a patience: after a stall of this node, its peers
/// seem silent for a moment.
pub(crate) const SHORTEST_ABSENCE: Duration = Duration::from_secs(1);
/// Maximum size of the VIPs in one record, so that a heartbeat can carry it.
const MAX_VIP_BYTES: usize = 300;

/// A report with its time.
#[derive(Clone, Copy)]
pub struct Moment<'r> {
    /// The time of the report.
    pub now: Instant,
    /// The wall clock at that time, in milliseconds.
    pub wall_ms: u64,
    /// The report.
    pub report: &'r Arc<Report>,
    /// The status that follows from it.
    pub snapshot: &'r Snapshot,
    /// Why the newest revision is refused, if it is.
    pub problem: Option<&'r Problem>,
    /// The author of the running commit. Empty if this node does not know it.
    pub author: &'r str,
    /// Whether this node has the records of its peers.
    pub has_history: bool,
}

impl Moment<'_> {
    /// The time of the cluster at `at`.
    pub(super) fn wall(&self, at: Instant) -> WallTime {
        let ago = u64::try_from(self.now.since(at).as_millis()).unwrap_or(u64::MAX);
        WallTime::from_millis(self.wall_ms.saturating_sub(ago))
    }

    /// The label of the revision that runs.
    pub(super) fn revision(&self) -> String {
        self.snapshot.revision.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// The note of a node whose host lacks its declared address.
    pub(super) fn missing_address(&self, name: &NodeName) -> Option<String> {
        self.report.note_of(name, &Reason::AddressMissing)
    }

    /// The common cause of moves that no other record explains, such as a failback.
    pub(super) fn change_of_view(&self) -> String {
        self.report.view.as_ref().map(|view| format!("taken in {}", view.id())).unwrap_or_default()
    }

    /// Whether a node said goodbye because its daemon stopped.
    pub(super) fn has_stopped(&self, name: &NodeName) -> bool {
        self.report.nodes.get(name).is_some_and(|known| known.state == MemberState::Left)
    }

    /// Whether a node is not heard, and has not said goodbye.
    pub(super) fn is_silent(&self, name: &NodeName) -> bool {
        self.report.missing.contains(name) && !self.has_stopped(name)
    }

    /// Whether a node's daemon has kept running since it had this epoch, as far as this node knows.
    pub(super) fn kept_running(&self, name: &NodeName, epoch: u64) -> bool {
        let latest = self.report.nodes.get(name).and_then(|known| known.epoch);
        latest.is_some_and(|latest| is_same_run(epoch, latest))
    }

    /// How long a peer or the quorum must be missing before that is an event.
    pub(super) fn patience(&self) -> Duration {
        self.report.patience().max(SHORTEST_ABSENCE)
    }
}

/// In milliseconds.
pub(crate) fn rounded_up(duration: Duration) -> u32 {
    u32::try_from(duration.as_micros().div_ceil(1_000)).unwrap_or(u32::MAX)
}

/// Copies of `record` that divide `vips` among them, so that each fits into a heartbeat.
pub(crate) fn with_vips(record: &Record, vips: Vec<Vip>) -> Vec<Record> {
    let list: VipList = vips.into_iter().collect();
    list.split(MAX_VIP_BYTES).into_iter().map(|vips| Record { vips, ..record.clone() }).collect()
}
