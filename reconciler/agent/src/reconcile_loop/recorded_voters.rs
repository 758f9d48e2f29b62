//! Reads which voters the status branch names, while this node has no quorum. An operator may have
//! formed the cluster without it. A roster records voters too, and the later ones count.

use std::sync::Arc;
use std::time::Duration;

use super::ports::Ports;
use rendezvip_engine::event::Event;
use rendezvip_engine::report::Report;
use rendezvip_lease::{Configuration, Recorded};
use rendezvip_source::problem::Problem;
use rendezvip_status::voters;
use rendezvip_types::name::ClusterName;
use rendezvip_types::time::Instant;

const READ_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct RecordedVoters {
    ports: Arc<Ports>,
    /// When to read the voters next. `None` while the view is established.
    read_at: Option<Instant>,
    of_branch: Option<Configuration>,
    /// The voters of the roster, as the engine got them. It forgets them with each lease.
    of_roster: Option<Configuration>,
}

impl RecordedVoters {
    pub(crate) const fn new(ports: Arc<Ports>) -> Self {
        Self { ports, read_at: Some(Instant::ZERO), of_branch: None, of_roster: None }
    }

    /// Lets the first view wait for the first read.
    pub(crate) fn start(&self) {
        if self.ports.git.get().is_some_and(|git| git.has_status_branch) {
            self.ports.inlet.put(Event::Recorded(Recorded::Awaited));
        }
    }

    pub(crate) fn observe(&mut self, now: Instant, report: &Report) {
        if report.established {
            self.read_at = None;
        } else {
            self.read_at.get_or_insert(now + READ_INTERVAL);
        }
    }

    pub(crate) fn follow_roster(&mut self, report: &Report, voters: Option<&Configuration>) {
        if report.lease {
            self.of_branch = None;
            self.of_roster = None;
        } else if self.of_roster.as_ref() != voters {
            self.of_roster = voters.cloned();
            self.ports.inlet.put(Event::Recorded(self.latest()));
        }
    }

    fn latest(&self) -> Recorded {
        let both = self.of_branch.iter().chain(&self.of_roster);
        Recorded::Voters(both.max_by_key(|voters| voters.number).cloned())
    }

    /// Starts a read if one is due. The file counts only for a cluster of the declared name.
    pub(crate) fn poll(&mut self, now: Instant, cluster: Option<&ClusterName>) {
        if self.read_at.is_some_and(|at| now >= at)
            && let Some(cluster) = cluster
            && let Some(git) = self.ports.git.get()
            && git.read_voters(cluster)
        {
            self.read_at = Some(now + READ_INTERVAL);
        }
    }

    /// Passes the result of a read on to the engine.
    pub(crate) fn receive(
        &mut self,
        file: Result<Option<String>, Problem>,
        cluster: Option<&ClusterName>,
    ) {
        let recorded = match file {
            Ok(file) => {
                self.of_branch = file.and_then(|file| voters::parse(&file, cluster?));
                self.latest()
            }
            Err(problem) => {
                tracing::warn!(%problem, "cannot read which voters the status branch names; this node relies on those on its disk");
                Recorded::Unreadable
            }
        };
        self.ports.inlet.put(Event::Recorded(recorded));
    }
}
