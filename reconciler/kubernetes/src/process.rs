//! The main loop of the Kubernetes process.
//!
//! Watches, probes, allocation and events are tasks of their own, so a slow request never delays
//! the withdrawal of an offer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::allocation::{Restrictions, Write};
use crate::allocator::{self, Outcome, Turn};
use crate::announcements::Announcements;
use crate::daemon::{self, OnChange};
use crate::events::{Events, Notice, Reason};
use crate::objects::{Objects, Service};
use crate::offers::{self, Candidates};
use crate::outages::Outages;
use crate::roster::RosterTask;
use crate::trials::Trials;
use crate::watch::{Change, News, Watches};
use crate::{census, kube_proxy, status};
use rendezvip_agent::kubernetes::privileges;
use rendezvip_agent::kubernetes::protocol::{
    ALIVE_INTERVAL, Declared, Findings, Offers, Order, Role, Start, Update,
};
use rendezvip_agent::system::thread;
use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_types::vip::Vip;

const MAX_QUEUED: usize = 256;
/// Changes within these times are handled together.
const OFFERS_DELAY: Duration = Duration::from_millis(5);
const STATUS_DELAY: Duration = Duration::from_millis(250);
/// Interval at which the status is computed at rest, to repeat lasting warnings.
const STATUS_INTERVAL: Duration = Duration::from_secs(60);
/// For how long the allocator relies on one list of the Nodes' addresses.
const NODES_LIFETIME: Duration = Duration::from_secs(60);

/// Runs until the daemon closes the connection.
pub fn main() -> ExitCode {
    // tokio would catch the panic of a task, and the process would continue without that task.
    let report_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report_panic(panic);
        std::process::abort();
    }));
    if let Err(error) = run() {
        daemon::send(&Update::Warning(format!("the Kubernetes process cannot start: {error}")));
    }
    ExitCode::FAILURE
}

fn run() -> io::Result<()> {
    privileges::drop_all()?;
    let start: Start = daemon::receive();
    let (sender, orders) = channel(MAX_QUEUED);
    thread::start("orders", move || while sender.blocking_send(daemon::receive()).is_ok() {})?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (sender, news) = channel(MAX_QUEUED);
        tokio::spawn(Watches::new(start.node.clone(), start.settings.clone(), sender).run());
        Process::new(start).run(orders, news).await;
    });
    Ok(())
}

/// Work that the main loop does at a given time.
#[derive(Clone, Copy)]
enum Timer {
    /// Tell the daemon that the loop runs.
    Alive,
    /// Compute the offers after a change.
    Offers,
    /// Write the events that name this node as an announcer.
    Announced,
    /// Ask kube-proxy.
    Probe,
    /// Start a round of allocation.
    Allocate,
    /// Send the list of Services, and write warnings.
    Status,
    /// List the names of all Nodes.
    Census,
}

/// The last update of each kind.
#[derive(Default)]
struct Sent {
    services: OnChange,
    api_server: OnChange,
    kube_proxy: OnChange,
    allocation_failure: OnChange,
    cordoned: OnChange,
    census: OnChange,
}

struct Process {
    node: String,
    settings: Kubernetes,
    declared: Option<Arc<Declared>>,
    role: Role,
    /// The rank in the last view that had a quorum. Each new view lacks one for a moment.
    last_rank: Option<usize>,
    findings: Findings,
    outages: Outages,
    /// `Some` while `objects` follows the API server.
    client: Option<Client>,
    objects: Objects,
    /// Whether `objects` has ever been filled.
    has_listed: bool,
    /// `None` before the first lists and pools. The daemon's saved offers apply until then.
    candidates: Option<Candidates>,
    offers: Offers,
    probe_schedule: kube_proxy::Schedule,
    running_probe: JoinSet<BTreeSet<u16>>,
    turn: Turn,
    running_round: JoinSet<Option<Outcome>>,
    allocation_problems: BTreeMap<String, Notice>,
    trials: Trials,
    /// [`Restrictions::is_of_node`], as of the last round.
    is_of_node: BTreeMap<Vip, bool>,
    /// When to forget which addresses of the pools belong to Nodes.
    nodes_expire_at: Instant,
    running_census: JoinSet<Option<BTreeSet<String>>>,
    census_at: Instant,
    /// `Some` while the daemon needs the roster.
    roster: Option<RosterTask>,
    events: Events,
    sent: Sent,
    alive_at: Instant,
    offers_at: Option<Instant>,
    announcements: Announcements,
    status_at: Instant,
}

impl Process {
    fn new(start: Start) -> Self {
        Self {
            events: Events::start(start.node.clone()),
            outages: Outages::new(Instant::now(), start.node.clone(), start.settings.allocate),
            node: start.node,
            settings: start.settings,
            declared: None,
            role: Role::default(),
            last_rank: None,
            findings: Findings::default(),
            client: None,
            objects: Objects::default(),
            has_listed: false,
            candidates: None,
            offers: start.offers,
            probe_schedule: kube_proxy::Schedule::default(),
            running_probe: JoinSet::new(),
            turn: Turn::default(),
            running_round: JoinSet::new(),
            allocation_problems: BTreeMap::new(),
            trials: Trials::default(),
            is_of_node: BTreeMap::new(),
            nodes_expire_at: Instant::now(),
            running_census: JoinSet::new(),
            census_at: Instant::now(),
            roster: None,
            sent: Sent::default(),
            alive_at: Instant::now(),
            offers_at: None,
            announcements: Announcements::default(),
            status_at: Instant::now(),
        }
    }

    async fn run(mut self, mut orders: Receiver<Order>, mut news: Receiver<News>) {
        loop {
            let (due, timer) = self.next_timer(Instant::now());
            tokio::select! {
                Some(order) = orders.recv() => self.handle_order(Instant::now(), order),
                Some(news) = news.recv() => self.handle_news(Instant::now(), news),
                Some(Ok(healthy)) = self.running_probe.join_next() => {
                    self.handle_probe(Instant::now(), &healthy);
                }
                Some(Ok(outcome)) = self.running_round.join_next() => {
                    self.handle_round(Instant::now(), outcome);
                }
                Some(Ok(names)) = self.running_census.join_next() => {
                    self.handle_census(Instant::now(), names);
                }
                () = sleep_until(due) => self.handle_timer(Instant::now(), timer),
            }
        }
    }

    fn next_timer(&self, now: Instant) -> (Instant, Timer) {
        let mut timers = vec![(self.alive_at, Timer::Alive), (self.status_at, Timer::Status)];
        if let Some(due) = self.offers_at {
            timers.push((due, Timer::Offers));
        }
        timers.extend(self.announcements.next_deadline().map(|due| (due, Timer::Announced)));
        if self.settings.wait_for_kube_proxy
            && self.candidates.is_some()
            && self.running_probe.is_empty()
        {
            timers.push((self.probe_schedule.next_probe(now), Timer::Probe));
        }
        if self.settings.allocate
            && self.running_round.is_empty()
            && let Some(due) = self.allocation_rank().and_then(|rank| self.turn.due(rank))
        {
            timers.push((due, Timer::Allocate));
        }
        if self.takes_census(now) && self.running_census.is_empty() {
            timers.push((self.census_at, Timer::Census));
        }
        timers.sort_by_key(|(due, _)| *due);
        timers[0]
    }

    fn handle_timer(&mut self, now: Instant, timer: Timer) {
        match timer {
            Timer::Alive => {
                self.alive_at = now + ALIVE_INTERVAL;
                daemon::send(&Update::Alive);
            }
            Timer::Offers => {
                self.offers_at = None;
                self.update_candidates(now);
                if self.has_listed
                    && let Some(roster) = &mut self.roster
                {
                    roster.report_local_services(&self.objects);
                }
            }
            Timer::Announced => self.record_announcements(now),
            Timer::Probe => {
                let addresses = self.objects.node.clone().unwrap_or_default().addresses;
                let ports = self.probe_schedule.awaited();
                self.running_probe.spawn(kube_proxy::probe(addresses, ports));
            }
            Timer::Allocate => {
                self.turn.begin();
                if let Some(client) = self.client.clone()
                    && let Some(declared) = self.declared.clone()
                {
                    if now >= self.nodes_expire_at {
                        self.nodes_expire_at = now + NODES_LIFETIME;
                        self.is_of_node.retain(|vip, _| !declared.has(*vip));
                    }
                    let services = self.objects.services.clone();
                    let round = allocator::round(client, declared, services, self.restrictions());
                    self.running_round.spawn(round);
                }
            }
            Timer::Status => {
                self.outages.set_owners(now, &self.objects, &self.findings.owners);
                self.status_at = self.outages.next_deadline(now).unwrap_or(now + STATUS_INTERVAL);
                self.update_trials(now);
                self.send_status(now);
                if !self.takes_census(now) {
                    self.sent.census.send(Update::Census(Vec::new()));
                }
            }
            Timer::Census => {
                self.census_at = now + census::INTERVAL;
                if let Some(client) = self.client.clone() {
                    self.running_census.spawn(census::list_names(client));
                }
            }
        }
    }

    fn handle_order(&mut self, now: Instant, order: Order) {
        match order {
            Order::Declared(declared) => {
                if self.roster.is_some() {
                    // A node that has just got its seat is not down, although it has not joined yet.
                    self.outages.set_faults(now, &BTreeMap::new());
                    self.outages.set_faults(now, &self.findings.faults);
                }
                self.declared = Some(Arc::new(declared));
                self.allocation_problems.clear();
                self.offers_at = Some(now);
                self.census_at = now;
                self.turn.changed(now);
            }
            Order::WatchRoster(is_needed) => {
                self.roster = is_needed.then(|| RosterTask::start(&self.settings));
                self.offers_at = Some(now);
            }
            Order::WriteRoster(config_map) => {
                if let Some(roster) = &self.roster {
                    roster.write(config_map);
                }
            }
            Order::Role(role) => {
                self.announcements.follow(now, &self.role.announced, &role.announced);
                // A node misses the quorum only from the time at which it is declared.
                self.outages.set_quorum(now, role.rank.is_some() || role.is_idle);
                self.outages.set_obstacle(now, role.obstacle.clone());
                self.last_rank = role.rank.or(self.last_rank);
                self.outages.set_cut_off(role.is_cut_off);
                self.role = role;
            }
            Order::Findings(findings) => {
                // A pending Service may wait for an address to become usable.
                if findings.unusable != self.findings.unusable
                    && (!self.allocation_problems.is_empty() || !self.running_round.is_empty())
                {
                    self.turn.changed(now);
                }
                self.outages.set_faults(now, &findings.faults);
                self.findings = findings;
                self.update_trials(now);
            }
        }
        self.want_status(now);
    }

    fn handle_news(&mut self, now: Instant, news: News) {
        match news {
            News::Listed(client, objects) => {
                self.client = Some(client);
                self.objects = objects;
                self.has_listed = true;
                self.turn.changed(now);
            }
            News::Changed(change) => {
                let service = match &change {
                    Change::Service(name, ..) => Some(name.clone()),
                    Change::Slice(..) | Change::Node(_) => None,
                };
                let is_assignment = change.is_assignment(&self.objects);
                let is_node = matches!(change, Change::Node(_));
                if !change.apply(&mut self.objects) {
                    return;
                }
                if let Some(name) = service {
                    self.turn.service_changed(now, &name, is_assignment);
                } else if is_node {
                    self.send_sync_state();
                }
            }
            News::Stable => return self.send_sync_state(),
            News::Lost(problem) => {
                self.client = None;
                if problem.is_some() {
                    self.sent.api_server.send(Update::ApiServer(problem));
                }
                return;
            }
        }
        let is_cordoned = self.objects.node.as_ref().is_some_and(|node| node.is_cordoned);
        self.sent.cordoned.send(Update::Cordoned(is_cordoned));
        self.offers_at.get_or_insert(now + OFFERS_DELAY);
        self.want_status(now);
    }

    fn handle_probe(&mut self, now: Instant, healthy: &BTreeSet<u16>) {
        if self.probe_schedule.problem(now).is_some() {
            self.want_status(now);
        }
        self.probe_schedule.probed(now, healthy);
        self.sent.kube_proxy.send(Update::KubeProxy(self.probe_schedule.problem(now)));
        if !self.probe_schedule.awaited().is_empty() {
            self.update_offers(now, Some(healthy));
            self.want_status(now);
        }
    }

    fn handle_round(&mut self, now: Instant, outcome: Option<Outcome>) {
        self.turn.end(now, outcome.as_ref(), &self.objects.services);
        let Some(outcome) = outcome else { return };
        match outcome.failure {
            Some(failure) => {
                let line = format!("cannot allocate addresses: {failure}; retrying");
                self.sent.allocation_failure.send(Update::Warning(line));
            }
            None => self.sent.allocation_failure = OnChange::default(),
        }
        for write in &outcome.written {
            self.record_allocation(write);
            self.trials.begin(now, write);
        }
        self.is_of_node = outcome.is_of_node;
        self.allocation_problems = outcome.problems;
        self.want_status(now);
    }

    fn handle_census(&mut self, now: Instant, names: Option<BTreeSet<String>>) {
        if let (Some(names), Some(declared)) = (names, &self.declared)
            && self.takes_census(now)
        {
            self.sent.census.send(Update::Census(census::notes(declared, &names)));
        }
    }

    /// A node that misses running peers comes last, because they may have newer pools.
    fn allocation_rank(&self) -> Option<usize> {
        let rank = self.role.rank?;
        Some(if self.role.is_cut_off { usize::MAX } else { rank })
    }

    /// Whether this node speaks for the cluster.
    fn is_first(&self, now: Instant) -> bool {
        self.last_rank == Some(0) && !self.outages.lacks_quorum(now)
    }

    /// Without a quorum each declared node takes the census, as missing Nodes may be the cause.
    fn takes_census(&self, now: Instant) -> bool {
        let Some(declared) = &self.declared else { return false };
        self.client.is_some()
            && self.roster.is_none()
            && !declared.pools.is_empty()
            && !self.role.is_idle
            && (self.is_first(now) || self.outages.lacks_quorum(now))
    }

    fn update_trials(&mut self, now: Instant) {
        if self.outages.lacks_quorum(now) {
            // The other nodes may serve the addresses meanwhile.
            self.trials = Trials::default();
            self.turn.changed(now);
        } else if self.trials.update(now, &self.findings) {
            self.turn.changed(now);
        }
    }

    fn restrictions(&self) -> Restrictions {
        let mut external: BTreeMap<Vip, BTreeSet<String>> = BTreeMap::new();
        for (name, addresses) in &self.objects.external {
            for vip in addresses {
                external.entry(*vip).or_default().insert(name.clone());
            }
        }
        Restrictions {
            unusable: self.findings.unusable.clone(),
            rejected: self.trials.rejected(),
            external,
            is_of_node: self.is_of_node.clone(),
        }
    }

    fn update_candidates(&mut self, now: Instant) {
        let Some(declared) = &self.declared else { return };
        if !self.has_listed {
            return;
        }
        let new =
            offers::candidates(&self.objects, &declared.pools, self.settings.ignore_exclude_label);
        if self.candidates.as_ref() != Some(&new) {
            self.candidates = Some(new);
            self.update_offers(now, None);
        }
    }

    /// `healthy` is the result of a probe that has just ended, or `None` for new candidates.
    fn update_offers(&mut self, now: Instant, healthy: Option<&BTreeSet<u16>>) {
        let Some(candidates) = &self.candidates else { return };
        let is_healthy = |port| {
            !self.settings.wait_for_kube_proxy || healthy.is_some_and(|ports| ports.contains(&port))
        };
        let (offers, awaited) = offers::confirm(candidates, &self.offers, is_healthy);
        self.probe_schedule.wait_for(now, &awaited, healthy.is_none());
        if offers != self.offers {
            self.offers = offers.clone();
            daemon::send(&Update::Offers(offers));
        }
    }

    /// Tells the daemon that the watches work, unless this host has no Node.
    fn send_sync_state(&mut self) {
        let problem = self.objects.node.is_none().then(|| {
            format!("no Node is named {}; use the same name in git and in Kubernetes", self.node)
        });
        self.sent.api_server.send(Update::ApiServer(problem));
    }

    fn want_status(&mut self, now: Instant) {
        self.status_at = self.status_at.min(now + STATUS_DELAY);
    }

    fn send_status(&mut self, now: Instant) {
        if self.role.is_idle || self.declared.is_none() {
            self.warn_without_seat(now);
        }
        let (Some(client), Some(declared)) = (&self.client, &self.declared) else { return };
        let mut rows = Vec::new();
        let mut warnings = Vec::new();
        let pools = &declared.pools;
        let is_first = self.is_first(now);
        let position = status::Position::new(self.settings.allocate, self.role.is_cut_off);
        let own_node = self.objects.node.as_ref();
        let exclusion = own_node.and_then(|it| it.exclusion(self.settings.ignore_exclude_label));
        let seats = status::Seats { taken: &declared.nodes, refused: &self.role.without_seat };
        let seats = self.roster.is_some().then_some(seats);
        for (service, slices) in self.objects.our_services() {
            let of_allocator = self.allocation_problems.get(&service.name);
            let mut problem =
                status::problem(service, &slices, pools, seats, position, of_allocator);
            if problem.as_ref().is_some_and(|problem| problem.depends_on_seats) {
                // The Node normally gets a seat within a second.
                problem = problem.filter(|_| self.outages.has_lasting_fault(now, service));
                warnings.extend(self.outages.of_roster(now, service).map(|it| (service, it)));
            }
            let problem = problem.map(|problem| problem.notice);
            let mut causes =
                self.outages.of_addresses(now, service, &slices, declared, exclusion.as_deref());
            if service.addresses.is_empty() && self.settings.allocate {
                causes.extend(self.outages.of_pending(now, declared));
            }
            if !causes.is_empty() && self.outages.lacks_quorum(now) {
                warnings.extend(self.outages.of_roster(now, service).map(|it| (service, it)));
            }
            let first_cause = causes.first().map(|cause| &cause.notice);
            let is_stranded = self.outages.is_stranded(service);
            let mut row =
                status::row(service, &slices, first_cause.or(problem.as_ref()), is_stranded);
            if service.addresses.is_empty() && !self.settings.allocate {
                let reason = "`kubernetes.allocate` is false, so another controller must allocate";
                row.problem = Some(reason.to_owned());
            }
            status::name_blockers(&mut row, &self.objects, declared);
            status::describe_pools(&mut row, service, pools, position);
            rows.push(row);
            if let Some(problem) = problem
                && is_first
            {
                warnings.push((service, problem));
            }
            for cause in causes {
                if is_first || cause.is_own {
                    warnings.push((service, cause.notice));
                }
            }
            if let Some(notice) = self.kube_proxy_warning(now, service) {
                warnings.push((service, notice));
            }
        }
        self.sent.services.send(Update::Services(rows));
        // A deleted Node that reaches no peer cannot tell whether the Services work.
        let has_left = self.roster.is_some() && own_node.is_none() && self.role.is_cut_off;
        if !self.role.is_idle && !has_left {
            self.events.warn(now, client, warnings);
        }
    }

    /// Writes the warnings of a node that takes no part in the cluster yet.
    fn warn_without_seat(&mut self, now: Instant) {
        let Some(client) = &self.client else { return };
        let mut warnings = Vec::new();
        for (service, _) in self.objects.our_services() {
            let is_in_pool =
                |declared: &Declared| service.addresses.iter().any(|it| declared.has(*it));
            // During a migration, the other load balancer still has the remaining Services.
            if self.settings.allocate || self.declared.as_deref().is_some_and(is_in_pool) {
                let notice = self.outages.of_roster(now, service);
                let notice = notice.or_else(|| self.outages.of_missing_pools(now, service));
                warnings.extend(notice.map(|notice| (service, notice)));
            }
        }
        self.events.warn(now, client, warnings);
    }

    /// The warning for a Service whose rules kube-proxy on this node may lack.
    fn kube_proxy_warning(&self, now: Instant, service: &Service) -> Option<Notice> {
        let node = &self.node;
        let message = if let Some(vip) =
            service.addresses.iter().find(|vip| self.role.announced.contains(*vip))
            && self.probe_schedule.problem(now).is_some()
        {
            format!(
                "{node} announces {vip}, but its kube-proxy is not healthy and may have missed \
                 changes; check kube-proxy's log there"
            )
        } else {
            let port =
                service.health_port.filter(|port| self.probe_schedule.is_overdue(now, *port))?;
            format!("kube-proxy on {node} reports no pod on health port {port}; check its log")
        };
        Some(Notice::new(Reason::AnnounceFailed, message))
    }

    fn record_allocation(&self, Write { service, addresses, .. }: &Write) {
        let mut notices = Vec::new();
        for vip in service.addresses.iter().filter(|vip| !addresses.contains(vip)) {
            notices.push(Notice::new(Reason::ClearAssignment, format!("Released IP {vip}")));
        }
        if !addresses.is_empty() {
            notices.push(Notice::new(Reason::IpAllocated, format!("Assigned IP {addresses:?}")));
        }
        for notice in notices {
            daemon::send(&Update::Info(format!("Service {}: {}", service.name, notice.message)));
            if let Some(client) = &self.client {
                self.events.record(client, service, notice);
            }
        }
    }

    fn record_announcements(&mut self, now: Instant) {
        let new = self.announcements.take_settled(now);
        let Some(client) = &self.client else { return };
        for service in self.objects.services.values().filter(|service| service.is_ours) {
            if service.addresses.iter().any(|vip| new.contains(vip)) {
                let node = &self.node;
                let message = format!("announcing from node \"{node}\" with protocol \"layer2\"");
                self.events.record(client, service, Notice::new(Reason::NodeAssigned, message));
            }
        }
    }
}
