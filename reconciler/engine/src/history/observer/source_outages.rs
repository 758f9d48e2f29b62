//! Records the end of a time in which no node could fetch from git. The status branch usually
//! misses such a time, so its readers would not know why a commit or a report came late.

use std::time::Duration;

use super::moment::Moment;
use rendezvip_source::problem::Code;
use rendezvip_status::history::{Kind, Record};
use rendezvip_types::duration::roughly;
use rendezvip_types::note::Reason;
use rendezvip_types::time::Instant;

/// An overloaded server fails many single fetches, which must not fill the log.
const SHORTEST_OUTAGE: Duration = Duration::from_secs(10);

/// The outage that is under way.
#[derive(Debug, Default)]
pub(crate) struct SourceOutages {
    /// Since when the latest fetch of every live node has failed.
    since: Option<Instant>,
}

impl SourceOutages {
    /// The record of an outage, if this node is the first one to fetch again.
    pub(crate) fn observe(&mut self, moment: &Moment<'_>) -> Option<Record> {
        let me = &moment.report.node;
        let code = moment.problem.map(|problem| problem.code);
        let fails_here = matches!(code, Some(Code::FetchFailed | Code::TimedOut));
        // A node without a quorum may be cut off from the server and its peers alike.
        if !moment.report.established {
            self.since = None;
        } else if fails_here {
            // This node's own note follows its problem only with the next report.
            let mut peers = moment.snapshot.present_members().filter(|it| it.node != *me);
            let fails_everywhere = peers.all(|peer| peer.has_note(&Reason::Stalled));
            self.since = fails_everywhere.then(|| self.since.unwrap_or(moment.now));
            return None;
        }
        let lasted = moment.now.since(self.since.take()?);
        if lasted < SHORTEST_OUTAGE {
            return None;
        }
        let record = Record::new(moment.wall(moment.now), Kind::SourceBack, Some(me));
        let lasted = roughly(lasted.as_secs() * 1_000);
        Some(record.because(&format!("no node could fetch for at least {lasted}")))
    }
}
