//! Turns the engine's reports into the status of this node.

use std::sync::Arc;

use super::roster::Verdict;
use super::services::Services;
use crate::journal::history_writer::HistoryWriter;
use crate::journal::status_history::StatusHistory;
use crate::segment::shared_names::SharedName;
use crate::source::differing_files;
use crate::system::clock;
use rendezvip_engine::readiness::{Readiness, Surroundings};
use rendezvip_engine::report::Report;
use rendezvip_source::Source;
use rendezvip_status::rollout::Soak;
use rendezvip_status::services::ServiceStatus;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;
use rendezvip_wire::version::Skew;

#[derive(Default)]
pub(super) struct Status {
    history: StatusHistory,
    /// How the running revision fares.
    soak: Option<Soak>,
    skewed: Vec<Skew>,
    shared_names: Vec<SharedName>,
}

impl Status {
    pub(crate) fn set_skewed(&mut self, skewed: Vec<Skew>) {
        for skew in &skewed {
            tracing::error!("{skew}");
        }
        self.skewed = skewed;
    }

    pub(crate) fn set_shared_names(&mut self, shared: Vec<SharedName>) {
        for name in &shared {
            tracing::error!("{name}; give one of them another name and stop its daemon until then");
        }
        self.shared_names = shared;
    }

    pub(crate) fn set_services(&mut self, services: Vec<ServiceStatus>) {
        self.history.set_services(Arc::new(services));
    }

    pub(crate) fn set_soak(&mut self, soak: Option<Soak>) {
        self.soak = soak;
    }

    pub(crate) fn soak(&self) -> Option<Soak> {
        self.soak.clone()
    }

    /// The status, without the conditions that follow from single VIPs.
    pub(crate) fn snapshot(
        &mut self,
        now: Instant,
        report: &Arc<Report>,
        source: &Source,
        services: &Services,
        roster: &Verdict,
        journal: &HistoryWriter,
    ) -> Snapshot {
        let wall = WallTime::from_millis(clock::realtime_ns(now) / 1_000_000);
        let surroundings = Surroundings {
            source: Some(source),
            roster: roster.findings(report.lease),
            services: services.unserved(report),
        };
        let Readiness { conditions, findings } = Readiness::of(report, surroundings, wall);
        let mut snapshot = self.history.add(wall, report, conditions);
        snapshot.findings = findings;
        snapshot.attempted = source.attempted().cloned();
        snapshot.rollout = source.rollout();
        snapshot.roster = roster.status();
        if source.running().is_some()
            && (report.alone.is_some() || (source.is_ahead_of_views() && report.view.is_some()))
        {
            snapshot.digest = source.running_digest();
        }
        // A later commit without a change of the manifests has the same generation. The status
        // names the later one.
        if snapshot.digest.is_some() {
            snapshot.revision = source.running().cloned().or(snapshot.revision);
        }
        for member in &mut snapshot.members {
            let skew = self.skewed.iter().find(|skew| skew.peer == member.node);
            let shared = self.shared_names.iter().find(|shared| shared.node == member.node);
            member.add_notes(skew.map(|skew| Note::new(Reason::ProtocolSkew, skew.to_string())));
            member
                .add_notes(shared.map(|shared| Note::new(Reason::NameShared, shared.to_string())));
            member.add_notes(journal.note_of_clock(&member.node));
        }
        differing_files::add_notes(&mut snapshot);
        snapshot
    }

    pub(crate) fn add_vip_conditions(&mut self, snapshot: &mut Snapshot) {
        self.history.add_vip_conditions(snapshot);
    }

    /// A published status in the form that the status branch gets.
    pub(crate) fn for_branch(&self, published: &Snapshot) -> Snapshot {
        let conditions = self.history.conditions().to_vec();
        Snapshot { conditions, soak: self.soak(), ..published.clone() }
    }
}
