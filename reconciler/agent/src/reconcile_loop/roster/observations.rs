//! Collects the facts for a decision about the roster, from Kubernetes and the engine's reports.

use std::net::SocketAddr;
use std::sync::Arc;

use rendezvip_engine::report::Report;
use rendezvip_membership::hosts::Host;
use rendezvip_membership::roster::facts::{
    Authority, Facts, Leased, Liveness, LocalService, Machines, Past, Stored, Unleased,
};
use rendezvip_membership::roster::traffic::{Addresses, Traffic};
use rendezvip_membership::roster::{Change, MAX_SEATS, Roster, Running, needs_all_accounted};
use rendezvip_source::{Load, Source};
use rendezvip_types::time::Instant;

pub(super) struct Observations {
    bind: SocketAddr,
    /// The last known Nodes. Gossip continues with them while the API server is away.
    machines: Arc<Machines>,
    /// Whether the Nodes and the ConfigMap are up to date.
    is_watching: bool,
    local_services: Option<Arc<Vec<LocalService>>>,
    traffic: Traffic,
    last_change: Option<Change>,
    changed_at: Instant,
    /// The time of the last sign of a quorum.
    quorum_at: Instant,
}

impl Observations {
    pub(crate) fn new(now: Instant, bind: SocketAddr) -> Self {
        Self {
            bind,
            machines: Arc::default(),
            is_watching: false,
            local_services: None,
            traffic: Traffic::default(),
            last_change: None,
            changed_at: now,
            quorum_at: now,
        }
    }

    pub(crate) fn set_machines(&mut self, machines: Machines) {
        self.machines = Arc::new(machines);
        self.is_watching = true;
    }

    pub(crate) fn set_local_services(&mut self, services: Vec<LocalService>) {
        self.local_services = Some(Arc::new(services));
    }

    pub(crate) const fn lose_sync(&mut self) {
        self.is_watching = false;
    }

    /// Whether the facts are fit for a decision.
    pub(crate) const fn is_in_sync(&self) -> bool {
        self.is_watching && self.local_services.is_some()
    }

    /// The facts, once the node has manifests.
    pub(crate) fn collect(
        &mut self,
        now: Instant,
        report: &Report,
        source: &Source,
        roster: Option<&Arc<Roster>>,
        stored: Stored,
        past: Past,
    ) -> Option<Facts> {
        let holds = roster.is_some_and(|roster| roster.holds_manifests());
        let is_held = |load: &Load| holds && needs_all_accounted(&load.desired);
        let last = source.recently_loaded().next_back();
        let newest = source.recently_loaded().rfind(|load| !is_held(load)).or(last);
        let last_change = roster.and_then(|roster| roster.changes.last());
        let cannot_look =
            last_change.is_none() && (!self.is_in_sync() || stored == Stored::Unusable);
        if self.last_change.as_ref() != last_change || cannot_look || newest.is_none() {
            self.last_change = last_change.cloned();
            self.changed_at = now;
        }
        if roster.is_none_or(|roster| may_have_quorum(report, roster)) {
            self.quorum_at = now;
        }
        let gossip = report.hosts.iter().map(|(name, host)| {
            let Host { is_alive, is_blank, has_lease, since, .. } = *host;
            (name.clone(), Liveness { is_alive, lasted: now.since(since), is_blank, has_lease })
        });
        let mut traffic = Addresses::new();
        if self.machines.len() > MAX_SEATS
            && let Some(generation) = &report.generation
        {
            let heartbeat = generation.desired.cluster.failover.heartbeat;
            traffic = self.traffic.observe(now, heartbeat, report.traffic());
        }
        Some(Facts {
            me: report.node.clone(),
            bind: self.bind,
            newest: newest?.desired.clone(),
            has_held_manifests: last.is_some_and(is_held),
            activated: source.last_activated().map(|load| load.desired.clone()),
            roster: roster.cloned(),
            past,
            stored,
            unchanged_for: now.since(self.changed_at),
            machines: self.machines.clone(),
            local_services: self.local_services.clone().unwrap_or_default(),
            gossip: gossip.collect(),
            heard: report.attendance.running.clone(),
            authority: match leased(report, source, traffic) {
                Some(leased) => Authority::Leased(leased),
                None => Authority::Unleased(self.unleased(now, report)),
            },
        })
    }

    fn unleased(&self, now: Instant, report: &Report) -> Unleased {
        let attendance = &report.attendance;
        let is_superseded = !report.superseded_by.is_empty();
        let mut voters = attendance.voters.clone();
        if is_superseded {
            voters = report.superseded_by.iter().cloned().collect();
        }
        Unleased {
            without_quorum: now.since(self.quorum_at),
            voters,
            changing: attendance.changing.clone(),
            empty: attendance.empty.clone(),
            has_majority: attendance.has_majority && !is_superseded,
        }
    }
}

/// A node without a seat gets no heartbeats, so it assumes a quorum until all seats are dead.
fn may_have_quorum(report: &Report, roster: &Roster) -> bool {
    if report.lease || report.attendance.hears_lease {
        return true;
    }
    !roster.seats.contains_key(&report.node)
        && roster.seats.keys().any(|name| report.hosts.get(name).is_none_or(|host| host.is_alive))
}

fn leased(report: &Report, source: &Source, traffic: Addresses) -> Option<Leased> {
    if !report.lease {
        return None;
    }
    let generation = report.generation.as_ref()?;
    let running = source
        .last_activated()
        .filter(|load| load.desired.digest == generation.manifests_digest())
        .map(|load| Running { revision: load.revision.clone(), desired: load.desired.clone() });
    Some(Leased {
        in_force: generation.desired.clone(),
        running,
        voters: report.view.as_ref()?.configuration().clone(),
        members: report.view.as_ref()?.members().keys().cloned().collect(),
        is_settled: report.established && report.settled,
        level: report.lasting_level,
        traffic,
    })
}
