//! Carries out the decisions about the roster of a cluster with `nodesFrom`.
//!
//! The daemon decides and seals. The Kubernetes process only watches and writes, and never gets
//! the gossip key.

mod copy;
mod observations;
mod setup;
mod turn;
mod verdict;

pub(crate) use setup::RosterSetup;
pub(super) use verdict::Verdict;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use copy::OwnCopy;
use observations::Observations;
use turn::Turn;

use super::generations::Seating;
use super::ports::Ports;
use super::revisions::Revisions;
use super::services::Services;
use crate::journal::history_writer::HistoryWriter;
use crate::kubernetes::protocol::{ConfigMap, Order, RosterNews};
use crate::system::clock;
use rendezvip_engine::event::Event;
use rendezvip_engine::report::Report;
use rendezvip_lease::Configuration;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_membership::hosts::Seeds;
use rendezvip_membership::roster::decide::decide;
use rendezvip_membership::roster::decision::{Decision, Obstacle};
use rendezvip_membership::roster::facts::{Facts, Machines, Past, Stored};
use rendezvip_membership::roster::seating::ALIVE_FOR;
use rendezvip_membership::roster::{Roster, Running, nodes_of};
use rendezvip_source::Source;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;
use rendezvip_wire::key::KeyRing;

/// A node that has no manifests after this time looks for some in the roster.
const SOURCE_TIME: Duration = Duration::from_secs(2);

/// For how long an operator's `form` or a bid for a recovery counts. Both rest on facts that age.
const VALIDITY: Duration = Duration::from_secs(10);

/// For how long a copy from an unknown key waits for the API server, before the engine gets it.
const DOUBT_TIME: Duration = Duration::from_secs(5);

/// Whether the state on disk belongs to the cluster that Kubernetes shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    /// The Nodes are not known yet. This node takes no other roster until they are.
    Unchecked,
    /// The state is this cluster's, or has no roster.
    Own,
    /// The daemon is about to start again.
    AwaitsRestart,
}

/// A recovery whose roster is on its way to the ConfigMap.
struct Bid {
    /// The facts behind the decision.
    facts: Facts,
    roster: Roster,
    expires_at: Instant,
}

pub(super) struct RosterKeeper {
    ports: Arc<Ports>,
    demands_signatures: bool,
    follows_family: bool,
    disk: Disk,
    /// Whether the engine still lacks the state on disk.
    is_withheld: bool,
    started_at: Instant,
    /// Whether the Kubernetes process was told to watch.
    is_active: bool,
    copy: OwnCopy,
    observations: Observations,
    watch_error: Option<String>,
    write_error: Option<String>,
    /// The seeds that the engine has.
    seeds: Option<Seeds>,
    turn: Turn,
    bid: Option<Bid>,
    /// The end of an operator's permission to found the cluster.
    vouched_until: Instant,
    verdict: Verdict,
    /// When time alone changes the decision, which then needs a new report.
    report_at: Instant,
}

impl RosterKeeper {
    pub(crate) fn new(ports: Arc<Ports>, setup: RosterSetup) -> Self {
        let now = clock::now();
        let copy = OwnCopy::new(ports.clone(), setup.ring, setup.saved);
        let has_roster = copy.in_use().is_some();
        Self {
            follows_family: setup.follows_family,
            disk: if has_roster { Disk::Unchecked } else { Disk::Own },
            is_withheld: has_roster && !copy.has_known_key(),
            copy,
            ports,
            demands_signatures: setup.demands_signatures,
            started_at: now,
            is_active: false,
            observations: Observations::new(now, setup.bind),
            watch_error: None,
            write_error: None,
            seeds: None,
            turn: Turn::default(),
            bid: None,
            vouched_until: Instant::ZERO,
            verdict: Verdict::default(),
            report_at: Instant::NEVER,
        }
    }

    /// Hands the state on disk to the engine, unless it may be that of another cluster.
    pub(crate) fn start(&self, revisions: &mut Revisions) {
        if self.is_withheld {
            return;
        }
        revisions.start(self.copy.in_force(), self.copy.in_use().map(|roster| seating(roster)));
    }

    pub(crate) const fn verdict(&self) -> &Verdict {
        &self.verdict
    }

    pub(crate) fn recorded_voters(&self) -> Option<&Configuration> {
        self.copy.in_use()?.voters.as_ref()
    }

    pub(crate) fn set_keys(&mut self, ring: KeyRing) {
        self.copy.set_keys(ring);
    }

    /// Carries out `rendezvip form` before the first roster, and returns the answer.
    pub(crate) fn allow_founding(&mut self, now: Instant) -> String {
        tracing::warn!("an operator founds the cluster");
        self.vouched_until = now + VALIDITY;
        "founding the cluster with the selected Nodes that answer; see `rendezvip status`"
            .to_owned()
    }

    pub(crate) const fn next_deadline(&self) -> Instant {
        self.report_at
    }

    pub(crate) fn poll(&mut self, now: Instant) {
        if now >= self.report_at {
            self.report_at = Instant::NEVER;
            self.ports.inlet.want_report();
        }
    }

    pub(crate) fn receive(&mut self, news: RosterNews) {
        if !self.is_active {
            return;
        }
        match news {
            RosterNews::ConfigMap(config_map) => self.copy.receive(config_map),
            RosterNews::Machines(machines) => {
                self.check_disk(&machines);
                self.observations.set_machines(machines);
                self.watch_error = None;
            }
            RosterNews::LocalServices(services) => self.observations.set_local_services(services),
            RosterNews::Lost(error) => {
                self.observations.lose_sync();
                self.watch_error = Some(printable(&error).into_owned());
            }
            RosterNews::WriteFailed(error) => {
                self.write_error = Some(printable(&error).into_owned());
            }
        }
        self.ports.inlet.want_report();
    }

    fn check_disk(&mut self, machines: &Machines) {
        if self.disk != Disk::Unchecked {
            return;
        }
        self.disk = Disk::Own;
        if self.copy.is_foreign(machines) {
            tracing::warn!(
                "the state directory belongs to another cluster; the daemon empties it, and joins \
                 as a new node"
            );
            self.copy.disown();
            self.disk = Disk::AwaitsRestart;
        }
    }

    /// Gossip uses the address family of the seats. A founder takes IPv4 if its Node has that.
    fn follow_family(&mut self, facts: &Facts) {
        let Some(machine) = facts.machines.get(&facts.me) else { return };
        let seat = facts.roster_in_use().and_then(|roster| roster.seats.values().next());
        let uses_ipv6 = match seat {
            Some(seat) => seat.address.is_ipv6(),
            None if machine.addresses.is_empty() => return,
            None => machine.addresses.iter().all(IpAddr::is_ipv6),
        };
        if self.follows_family && self.copy.change_family(uses_ipv6) {
            tracing::info!("the daemon restarts to gossip in the address family of the Nodes");
            self.disk = Disk::AwaitsRestart;
        }
    }

    /// Loads the latest roster, and takes the next decision.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        report: &Report,
        revisions: &mut Revisions,
        services: &Services,
        history: &mut HistoryWriter,
    ) {
        self.verdict.note_source(report, revisions.source(), self.copy.in_use());
        self.set_active(self.is_needed(now, revisions.source()), services);
        if !self.is_active || self.disk == Disk::AwaitsRestart {
            return;
        }
        if self.is_withheld {
            self.report_at = self.started_at + DOUBT_TIME;
            if self.disk == Disk::Unchecked && now < self.report_at {
                return;
            }
            self.is_withheld = false;
            self.start(revisions);
        }
        if let Some(generation) = &report.generation {
            self.copy.note_in_force(&generation.desired);
        }
        let stored = match self.disk {
            Disk::Own => self.copy.synchronize(revisions.source()),
            _ => Stored::Missing,
        };
        let mut obstacle = None;
        if let Some(running) = self.manifests_to_inherit(report, revisions.source(), stored) {
            if self.demands_signatures {
                obstacle = Some(Obstacle::NeedsSignedCommit);
            } else {
                revisions.inherit(now, running);
                history.repeat_order();
            }
        }
        revisions.set_seating(self.roster_for_engine(report).map(seating));

        let roster = self.copy.roster();
        self.turn.observe(now, roster.map(|roster| roster.serial));
        let past =
            if now < self.vouched_until { Past::Vouched } else { revisions.founders().past() };
        match self.observations.collect(now, report, revisions.source(), roster, stored, past) {
            Some(facts) => {
                self.follow_family(&facts);
                if self.disk == Disk::AwaitsRestart {
                    return;
                }
                // With seeds, gossip shows this node's lease, and other nodes may yield to it.
                if self.disk == Disk::Own || self.copy.has_known_key() {
                    self.send_seeds(&facts);
                }
                self.verdict.describe(&facts);
                obstacle = self.act(now, report, facts, services).or(obstacle);
            }
            None if stored == Stored::Unusable => obstacle = Some(Obstacle::Unusable),
            None => {}
        }
        self.verdict.set_obstacle(now, obstacle);

        let seatable_at = report.hosts.values().map(|host| host.since + ALIVE_FOR);
        let deadlines = seatable_at.chain(self.turn.due());
        self.report_at = deadlines.filter(|at| *at > now).min().unwrap_or(Instant::NEVER);
    }

    fn is_needed(&self, now: Instant, source: &Source) -> bool {
        match source.recently_loaded().next_back() {
            Some(newest) => newest.desired.has_roster() || self.copy.in_use().is_some(),
            None => {
                self.is_withheld
                    || source.problem().is_some()
                    || now >= self.started_at + SOURCE_TIME
            }
        }
    }

    fn set_active(&mut self, is_active: bool, services: &Services) {
        if self.is_active == is_active {
            return;
        }
        self.is_active = is_active;
        services.send(Order::WatchRoster(is_active));
        self.observations.lose_sync();
        self.copy.receive(ConfigMap::default());
        self.verdict = Verdict::default();
        if let Some(mut seeds) = self.seeds.take() {
            seeds.addresses.clear();
            self.ports.inlet.put(Event::Seeds(Box::new(seeds)));
        }
    }

    /// The running manifests, if this node is new to the cluster and lacks them.
    fn manifests_to_inherit(
        &self,
        report: &Report,
        source: &Source,
        stored: Stored,
    ) -> Option<&Running> {
        if report.lease || !matches!(stored, Stored::Current | Stored::SealedByOtherKey) {
            return None;
        }
        // The ConfigMap may have outlived its cluster.
        if source.loaded().is_some() && !report.hosts.values().any(|host| host.has_lease) {
            return None;
        }
        let running = self.copy.in_use()?.running.as_ref()?;
        let is_voter = self.recorded_voters().is_some_and(|it| it.contains(&report.node));
        source.should_inherit(running.desired.digest, is_voter).then_some(running)
    }

    /// Declared nodes change only to a roster of their own voters. Another one may be left over.
    fn roster_for_engine(&self, report: &Report) -> Option<&Roster> {
        let roster = self.copy.in_use()?;
        if report.lease
            && let (Some(generation), Some(view)) = (&report.generation, &report.view)
            && !generation.desired.has_roster()
            && !roster.continues(&generation.desired, &view.configuration().current)
        {
            return None;
        }
        Some(roster)
    }

    fn send_seeds(&mut self, facts: &Facts) {
        let seeds = Seeds {
            cluster: facts.newest.cluster.name.clone(),
            addresses: facts.seeds(),
            knows_roster: facts.roster_in_use().is_some(),
        };
        if self.seeds.as_ref() != Some(&seeds) {
            self.seeds = Some(seeds.clone());
            self.ports.inlet.put(Event::Seeds(Box::new(seeds)));
        }
    }

    /// Carries out the next decision. Returns the obstacle, if there is one.
    fn act(
        &mut self,
        now: Instant,
        report: &Report,
        facts: Facts,
        services: &Services,
    ) -> Option<Obstacle> {
        if !services.has_process() {
            return Some(Obstacle::NotConfigured);
        }
        if !self.observations.is_in_sync() {
            let error = self.watch_error.as_deref().unwrap_or("the first lists are incomplete");
            return Some(Obstacle::ApiServer(error.to_owned()));
        }
        if let Some(voters) = self.take_won_bid(now, &facts) {
            tracing::warn!(
                nodes = some(&voters, usize::MAX),
                "this node forms the cluster again, because the other voters' Nodes are gone or \
                 not ready"
            );
            self.ports.inlet.put(Event::Form(voters));
        }
        let (roster, is_recovery) = match decide(&facts) {
            Decision::Write(roster) => (roster, false),
            Decision::Recover(roster, _) => (roster, true),
            Decision::Keep => return self.rest(None),
            Decision::Stuck(obstacle) => return self.rest(Some(obstacle)),
        };
        if self.turn.take(now, report) {
            services.send(Order::WriteRoster(self.copy.replacement(&roster)));
            self.bid =
                is_recovery.then(|| Bid { facts, roster: *roster, expires_at: now + VALIDITY });
        }
        self.write_error.clone().map(Obstacle::ApiServer)
    }

    fn rest(&mut self, obstacle: Option<Obstacle>) -> Option<Obstacle> {
        self.turn.give_up();
        self.write_error = None;
        obstacle
    }

    /// The new voters, if this node has won the race for a recovery. The write may have taken long,
    /// so the present facts must allow the recovery too.
    fn take_won_bid(&mut self, now: Instant, facts: &Facts) -> Option<BTreeSet<NodeName>> {
        let bid = self.bid.take_if(|bid| bid.facts.roster != facts.roster)?;
        if now >= bid.expires_at || facts.roster.as_ref()?.changes != bid.roster.changes {
            return None;
        }
        // The engine may have got these manifests before the roster that holds them.
        if facts.has_held_manifests && !bid.facts.has_held_manifests {
            return None;
        }
        let Facts { roster, unchanged_for, .. } = bid.facts;
        match decide(&Facts { roster, unchanged_for, ..facts.clone() }) {
            Decision::Recover(_, voters) => Some(voters),
            _ => None,
        }
    }
}

fn seating(roster: &Roster) -> Seating {
    Seating {
        nodes: nodes_of(&roster.seats),
        forming: roster.forming(),
        holds_manifests: roster.holds_manifests(),
    }
}
