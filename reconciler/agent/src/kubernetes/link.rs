//! Keeps the last updates of the Kubernetes process, and tells that process about the cluster.
//!
//! The offers stay while the process or the API server is away, so the node keeps serving.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

use super::cordon::{self, Cordon};
use super::protocol::{Declared, Findings, Offers, Order, Role, ServicePool, Start, Update};
use super::role::{self, RosterState};
use super::saved_offers::SavedOffers;
use super::supervisor::Supervisor;
use super::{findings, unheard, watchers};
use crate::disk::state_writer::StateWriter;
use rendezvip_engine::event::Event;
use rendezvip_engine::report::Report;
use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_placement::generation::Generation;
use rendezvip_status::finding::Finding;
use rendezvip_status::services::{ServiceStatus, describe_stranded};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// A node becomes a spare after it has been out of sync for this time while a peer was in sync.
const MAX_BEHIND: Duration = Duration::from_secs(30);
/// Minimum time between two findings, which cost time for each address of the pools.
const FINDINGS_INTERVAL: Duration = Duration::from_millis(500);

/// The reconcile loop's connection to the Kubernetes process.
#[derive(Debug)]
pub(crate) struct Link {
    supervisor: Supervisor,
    saved: SavedOffers,
    offers: Offers,
    /// The offers that the engine has.
    in_engine: Offers,
    standing: Standing,
    is_cordoned: bool,
    /// The effect of the cordon, as of `examined`.
    cordon: Option<Cordon>,
    /// The only addresses for which this node is ready, if its seat is temporary.
    temporary_addresses: Option<BTreeSet<Vip>>,
    /// The notes about missing and undeclared Nodes.
    census: Vec<Note>,
    api_problem: Option<String>,
    kube_proxy_problem: Option<String>,
    /// The generation that the process knows.
    generation: Option<Digest>,
    role: Role,
    /// Whether the nodes assign addresses. Otherwise another load balancer may serve some Services.
    allocates: bool,
    /// The addresses with a ready endpoint, each with a Service. `None` before the first list.
    wanted: Option<BTreeMap<Vip, String>>,
    /// The Services with a ready endpoint that are pending since their addresses left the pools.
    displaced: Vec<String>,
    /// The message about Services that the owners of their shared addresses cannot serve.
    stranded: Option<String>,
    findings: Findings,
    /// The report behind `findings`. `None` if the process has sent a relevant update since.
    examined: Option<Report>,
    next_findings_at: Instant,
}

impl Link {
    /// Reads the saved offers, and starts the process. `deliver` receives its updates.
    pub(crate) fn start(
        me: &NodeName,
        settings: Kubernetes,
        state_dir: &Path,
        deliver: impl Fn(Update) + Send + 'static,
    ) -> io::Result<Self> {
        let saved = SavedOffers::new(state_dir);
        let offers = saved.read().unwrap_or_default();
        let allocates = settings.allocate;
        let start = Start { node: me.to_string(), settings, offers: offers.clone() };
        Ok(Self {
            supervisor: Supervisor::start(start, deliver)?,
            saved,
            offers,
            in_engine: Offers::default(),
            standing: Standing::Trusted,
            is_cordoned: false,
            cordon: None,
            temporary_addresses: None,
            census: Vec::new(),
            api_problem: None,
            kube_proxy_problem: None,
            generation: None,
            role: Role::default(),
            allocates,
            wanted: None,
            displaced: Vec::new(),
            stranded: None,
            findings: Findings::default(),
            examined: None,
            next_findings_at: Instant::ZERO,
        })
    }

    /// Sends an order to the process.
    pub(crate) fn send(&self, order: Order) {
        self.supervisor.send(order);
    }

    /// All addresses that this node offers.
    pub(crate) fn offered(&self) -> BTreeSet<Vip> {
        &self.offers.ready | &self.offers.finishing
    }

    /// Takes an update of the process. Returns the Services, if the update lists them.
    pub(crate) fn handle(
        &mut self,
        update: Update,
        writer: &StateWriter,
    ) -> Option<Vec<ServiceStatus>> {
        match update {
            Update::Services(services) => {
                self.wanted = Some(wanted_addresses(&services));
                let displaced =
                    services.iter().filter(|it| it.is_displaced && it.has_ready_endpoint());
                self.displaced = displaced.map(|service| service.name.clone()).collect();
                self.stranded = describe_stranded(&services);
                self.examined = None;
                return Some(services);
            }
            Update::Offers(offers) => {
                self.saved.save(offers.clone(), writer);
                self.offers = offers;
                if self.is_cordoned {
                    self.examined = None;
                }
            }
            Update::Cordoned(is_cordoned) => {
                self.is_cordoned = is_cordoned;
                self.examined = None;
            }
            Update::Census(notes) => self.census = notes,
            Update::ApiServer(problem) => {
                let problem = problem.map(|it| format!("cannot watch Kubernetes: {it}"));
                set_problem(&mut self.api_problem, problem, "this node follows Kubernetes again");
            }
            Update::KubeProxy(problem) => {
                set_problem(&mut self.kube_proxy_problem, problem, "kube-proxy is healthy again");
            }
            Update::Info(line) => tracing::info!("{}", printable(&line)),
            Update::Warning(line) => tracing::warn!("{}", printable(&line)),
            Update::Roster(_) | Update::Alive => {}
        }
        None
    }

    /// Follows the state of the cluster.
    pub(crate) fn observe(&mut self, now: Instant, report: &Report, mut roster: RosterState) {
        self.temporary_addresses = roster.temporary_addresses.take();
        if let Some(generation) = served_generation(report).or(report.newest.as_deref()) {
            let is_new = self.generation != Some(generation.digest());
            let is_examined = self.examined.as_ref().is_some_and(|earlier| {
                report.has_same_vips(earlier)
                    && report.lease == earlier.lease
                    && report.attendance.running == earlier.attendance.running
            });
            // The findings go first, so that the process assigns no unusable address of a new pool.
            if is_new || (!is_examined && now >= self.next_findings_at) {
                self.examine(now, report, generation, &unheard::nodes(report, &roster.off));
            }
            if is_new {
                self.generation = Some(generation.digest());
                self.supervisor.send(Order::Declared(declared(generation)));
            }
        }

        let in_sync = watchers::in_sync(report);
        let role = role::of(report, &self.offered(), roster);
        if role != self.role {
            self.role = role.clone();
            self.supervisor.send(Order::Role(role));
        }

        let has_problem = self.api_problem.is_some() || self.kube_proxy_problem.is_some();
        let has_healthy_peer = in_sync.iter().any(|peer| {
            **peer != report.node && report.note_of(peer, &Reason::KubeProxy).is_none()
        });
        let standing = self.standing.next(now, has_problem, has_healthy_peer);
        if standing == Standing::Spare && self.standing != Standing::Spare {
            tracing::warn!("this node lags behind Kubernetes; its Services move to other nodes");
        }
        self.standing = standing;
    }

    fn examine(
        &mut self,
        now: Instant,
        report: &Report,
        generation: &Generation,
        unheard: &[&NodeName],
    ) {
        self.examined = Some(report.clone());
        self.next_findings_at = now + FINDINGS_INTERVAL;
        self.cordon = self.is_cordoned.then(|| Cordon::new(report, generation, &self.offers));
        let wanted = self.wanted.iter().flat_map(BTreeMap::keys).copied().collect();
        let findings = findings::of(report, generation, &wanted, unheard);
        if findings != self.findings {
            self.findings = findings.clone();
            self.supervisor.send(Order::Findings(findings));
        }
    }

    /// The Services that are down, where the rows of the VIPs do not show it.
    pub(crate) fn unserved(&self, report: &Report) -> Vec<Finding> {
        let Some(generation) = served_generation(report) else { return Vec::new() };
        let mut messages = Vec::new();
        if let Some(wanted) = &self.wanted {
            let outside = wanted.iter().filter(|(vip, _)| !generation.declares(**vip));
            let names = outside.map(|(_, name)| name).chain(&self.displaced);
            let names: BTreeSet<_> = names.map(|name| printable(name)).collect();
            if self.allocates && !names.is_empty() {
                messages.push(format!(
                    "no pool has the address of Service {}; `kubectl describe service` has the \
                     remedy",
                    some(names, 3)
                ));
            }
            messages.extend(self.stranded.clone());
        } else if let Some(problem) = &self.api_problem
            && generation.desired.pools.values().any(|pool| pool.is_on_demand())
            && self.findings.served.is_empty()
            && watchers::in_sync(report).is_empty()
        {
            let message = format!("no node serves any Service: {problem}");
            let remedy = "check the API server, and the nodes' token";
            return vec![Finding::new(Reason::ServiceUnserved, message).with_remedy(remedy)];
        }
        messages.into_iter().map(|message| Finding::new(Reason::ServiceUnserved, message)).collect()
    }

    /// The event for the engine, if the offers have changed since the last call.
    pub(crate) fn poll_offers(&mut self) -> Option<Event> {
        let mut offers = match (self.standing, &self.cordon) {
            (Standing::Spare, _) => self.offers.ready_only_for(&BTreeSet::new()),
            (_, Some(cordon)) => cordon.apply(&self.offers),
            (_, None) => self.offers.clone(),
        };
        if let Some(addresses) = &self.temporary_addresses {
            offers = offers.ready_only_for(addresses);
        }
        if offers == self.in_engine {
            return None;
        }
        self.in_engine = offers.clone();
        Some(Event::Offers { ready: offers.ready, finishing: offers.finishing })
    }

    /// The problems for this node's record.
    pub(crate) fn notes(&self) -> Vec<Note> {
        let api = self.api_problem.clone().map(|it| Note::new(Reason::ApiServer, it));
        let kube_proxy = self.kube_proxy_problem.clone().map(|it| Note::new(Reason::KubeProxy, it));
        let cordon = self.is_cordoned.then(cordon::note);
        api.into_iter().chain(kube_proxy).chain(cordon).chain(self.census.clone()).collect()
    }
}

/// Without a quorum, a node may serve later manifests than those of its last view.
fn served_generation(report: &Report) -> Option<&Generation> {
    let alone = role::group_without_quorum(report).map(|(generation, _)| generation);
    alone.filter(|it| !it.desired.has_strict_pool()).or(report.generation.as_deref())
}

/// Replaces a problem, and logs the change.
fn set_problem(current: &mut Option<String>, new: Option<String>, recovery: &str) {
    let new = new.map(|problem| printable(&problem).into_owned());
    if new == *current {
        return;
    }
    match &new {
        Some(problem) => tracing::warn!("{problem}; retrying"),
        None => tracing::info!("{recovery}"),
    }
    *current = new;
}

fn wanted_addresses(services: &[ServiceStatus]) -> BTreeMap<Vip, String> {
    let mut wanted = BTreeMap::new();
    for service in services.iter().filter(|service| service.has_ready_endpoint()) {
        wanted.extend(service.addresses.iter().map(|vip| (*vip, service.name.clone())));
    }
    wanted
}

fn declared(generation: &Generation) -> Declared {
    let mut pools = Vec::new();
    for (name, pool) in &generation.desired.pools {
        let Some(rules) = &pool.services else { continue };
        pools.push(ServicePool {
            name: name.to_string(),
            addresses: pool.addresses.iter().copied().collect(),
            rules: rules.clone(),
            nodes: generation.possible_owners(pool).map(ToString::to_string).collect(),
        });
    }
    let nodes = generation.desired.nodes.keys().map(ToString::to_string).collect();
    Declared { pools, nodes }
}

/// How this node's knowledge of Kubernetes compares with that of its peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// The node is in sync, or no peer is.
    Trusted,
    /// A peer is in sync, and this node is not.
    Behind { since: Instant },
    /// The node's rules are probably outdated. It serves only addresses that no peer is ready for.
    Spare,
}

impl Standing {
    fn next(self, now: Instant, has_problem: bool, has_healthy_peer: bool) -> Self {
        match self {
            _ if !has_problem => Self::Trusted,
            // Peers that lose the API server later still have the newer rules.
            Self::Spare => Self::Spare,
            _ if !has_healthy_peer => Self::Trusted,
            Self::Trusted => Self::Behind { since: now },
            Self::Behind { since } if now.since(since) >= MAX_BEHIND => Self::Spare,
            Self::Behind { .. } => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lagging_behind_peers_makes_a_spare() {
        let mut standing = Standing::Trusted;
        let mut is_spare = |seconds: u64, has_problem, has_healthy_peer| {
            let now = Instant::from_micros(seconds * 1_000_000);
            standing = standing.next(now, has_problem, has_healthy_peer);
            standing == Standing::Spare
        };
        // The API server is down for all nodes. Then a peer reaches it first.
        assert!(!is_spare(0, true, true));
        assert!(!is_spare(100, true, false));
        assert!(!is_spare(200, true, true));
        assert!(!is_spare(229, true, true));
        assert!(is_spare(230, true, true));
        assert!(is_spare(231, true, false));
        assert!(!is_spare(232, false, false));
    }
}
