//! One node as a state machine: `step(now, Event) -> Step`.
//!
//! [`Engine`] joins membership, placement and announcements. Each [`Step`] has the wanted state of
//! the host, and the actions to carry out. The engine has no sockets, no clock, no disk and no git,
//! so it cannot tell the daemon from the simulator. `examples/tour.rs` runs three engines.
//!
//! Call [`Engine::step`] with each event, and with [`Event::Tick`] at [`Engine::next_deadline`] at
//! the latest. An early call does no harm. Time never goes backwards.
//!
//! The engine has five parts. Each keeps its state private, and may read only the parts named in
//! its row.
//!
//! | part | decides | reads |
//! | --- | --- | --- |
//! | `cluster` | members, views, the lease, the loaded commits | |
//! | `health` | which VIPs this host could carry | `cluster` |
//! | `ownership` | when a VIP starts and stops here | `cluster`, `health` |
//! | `datapath` | routes, and where packets of open connections go | the first three |
//! | `advertiser` | ARP and neighbour discovery | the first three |
//!
//! No part changes another. A part returns its result, and this file passes the result on.
//! `Engine::full_step` lists the decisions in their order.
//!
//! `docs/internals/glossary.md` defines the terms that all parts use, such as view, generation,
//! eligibility, incarnation and alone.

pub mod action;
mod advertiser;
pub mod backlog;
mod cluster;
mod context;
mod datapath;
pub mod event;
pub mod extensions;
mod first_generation;
#[cfg(test)]
mod fixture;
mod freshness;
mod health;
pub mod history;
pub mod host;
pub mod may_stop;
mod ownership;
mod prospects;
pub mod readiness;
mod record;
pub mod recording;
pub mod redundancy;
pub mod release_0_7;
pub mod replay;
pub mod report;
mod report_services;
mod reporting;
mod routine;
pub mod status_writer;
mod timer;

pub use ownership::{BackupOrder, BackupTask, ServedAlone, pool_facts, possession, stay};

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use action::{Action, LogEntry};
use advertiser::Advertiser;
use cluster::{Bidder, Cluster, Commits, Handover, PlacedView, Received};
use context::Context;
use datapath::{Datapath, HostProbe};
use event::{CheckTimes, Event, Heard};
use freshness::Freshness;
use health::Health;
use host::HostState;
use ownership::{Change, Ownership, VipStart};
use record::OwnRecord;
use report::Report;
use routine::Routine;
use timer::{Timer, Timers};

use rendezvip_lease::{Startup, View};
use rendezvip_membership::discovery::{Carrier, Envelope};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_membership::protocol::{Outcome, Protocol};
use rendezvip_membership::timing::Timing;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::RESERVED;
use rendezvip_wire::frame::Frame;

/// Delay before an overdue deadline is checked again, so that the event loop cannot spin.
const OVERDUE: Duration = Duration::from_millis(1);

/// The result of a step.
#[derive(Debug)]
pub struct Step {
    /// The host as the engine wants it from now on. [`host`] says when the agent must apply it.
    pub host: HostState,
    /// All other decisions. Frames claim VIPs, so they leave once the kernel allows everything that
    /// `host` allows.
    pub actions: Vec<Action>,
}

/// The owner of a declared VIP; `None` while no node can have it.
pub(crate) type Owner = Option<NodeName>;

/// The versions of everything that this node's eligibility depends on.
#[derive(Debug, Default, PartialEq)]
struct EligibilityInputs {
    agent_events: u64,
    views: u64,
    health: u64,
    ownership: u64,
}

/// One node.
#[derive(Debug)]
pub struct Engine {
    cluster: Cluster,
    health: Health,
    ownership: Ownership,
    datapath: Datapath,
    advertiser: Advertiser,

    /// Number of events so far for which `Event::has_agent_news` holds.
    agent_events: u64,
    eligibility: Freshness<EligibilityInputs>,
    record: OwnRecord,
    routine: Routine,
    verifies_routine_steps: bool,
    /// The outdated peers that the other parts have been told of.
    outdated_peers: Vec<NodeName>,
    timers: Timers,
    next_deadline: Instant,
}

impl Engine {
    /// A node that has just booted and holds nothing.
    pub fn new(startup: Startup, timing: Timing) -> Self {
        Self {
            next_deadline: startup.at,
            datapath: Datapath::new(startup.at),
            cluster: Cluster::new(startup, timing),
            health: Health::default(),
            ownership: Ownership::default(),
            advertiser: Advertiser::default(),
            agent_events: 0,
            eligibility: Freshness::new(EligibilityInputs::default(), Instant::NEVER),
            record: OwnRecord::default(),
            routine: Routine::default(),
            verifies_routine_steps: false,
            outdated_peers: Vec::new(),
            timers: Timers::new(),
        }
    }

    /// The same node with other limits for first and later announcements, per second and interface.
    #[must_use]
    pub fn announcing(mut self, rate: u32, refresh: u32) -> Self {
        self.advertiser.set_rates(rate, refresh);
        self
    }

    /// Makes each routine step panic if a full step would have decided anything. Only the simulator
    /// calls this.
    #[must_use]
    pub const fn verifying_routine_steps(mut self, verifies: bool) -> Self {
        self.verifies_routine_steps = verifies;
        self
    }

    // ---- A step ----

    /// Processes one event.
    pub fn step(&mut self, now: Instant, event: Event) -> Step {
        let mut actions = Vec::new();
        match event {
            Event::Frame { interface, bytes } if now < self.next_deadline => {
                self.frame_step(now, &interface, &bytes, &mut actions)
            }
            event => self.event_step(now, event, &mut actions),
        }
        // A deadline that has passed without an effect must not keep a real-time thread busy.
        let next = self.timers.next();
        self.next_deadline = if next > now { next } else { now + OVERDUE };
        Step { host: self.host(), actions }
    }

    /// Handles a frame while no timer is due. A busy segment has hundreds of frames a second, so
    /// this decides nothing else.
    fn frame_step(
        &mut self,
        now: Instant,
        interface: &InterfaceName,
        bytes: &[u8],
        actions: &mut Vec<Action>,
    ) {
        self.receive_frame(now, interface, bytes);
        self.send_frames(now, actions);
        self.timers.set(Timer::Health, self.health.next_deadline());
        self.timers.set(Timer::Beacons, self.ownership.next_beacon_deadline());
        self.timers.set(Timer::Advertiser, self.advertiser.next_deadline());
    }

    /// Handles an event, and then takes a routine step or a full one.
    fn event_step(&mut self, now: Instant, event: Event, actions: &mut Vec<Action>) {
        // Ask before the event too, because a late heartbeat would hide that it was late.
        let was_routine = self.is_routine(now);
        // A lapse of the lease is final, so check for it before the event can renew the lease.
        if self.cluster.check_lapse(now) {
            self.follow_lapse(now, actions);
        }
        let mut before = BeforeEvent {
            epoch: self.protocol().epoch(),
            lease_expired_at: self.protocol().lease().filter(|end| *end <= now),
        };
        let is_frame = matches!(event, Event::Frame { .. });
        self.handle_event(now, event, actions);
        // The other node of the pair has lost its lease. No VIP here needs one, so this node gives
        // up its own too, instead of delaying a takeover until it expires.
        if self.protocol().alone().has_other_voter_lapsed(now)
            && self.ownership.serves_only_available()
        {
            self.cluster.lapse(now);
            self.follow_lapse(now, actions);
            before.epoch = self.protocol().epoch();
        }
        if was_routine && !is_frame && self.is_routine(now) {
            self.routine_step(now, actions);
            if self.verifies_routine_steps {
                self.verify_routine_step(now, before, actions);
            }
        } else {
            self.full_step(now, before, is_frame, actions);
            self.plan_routine_steps(now, actions);
        }
    }

    /// Stops the VIPs that needed the lease which has just lapsed.
    fn follow_lapse(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.ownership.continue_without_quorum(now, &self.cluster);
        self.end_incarnation(now);
        actions.push(Action::Note(LogEntry::Lapsed { epoch: self.protocol().epoch() }));
    }

    /// Renews the lease and sends heartbeats. See `routine`.
    fn routine_step(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.cluster.renew_lease(now);
        // A renewal that came just in time may have lengthened the lease.
        actions.extend(self.cluster.take_strains().map(Action::Strains));
        self.send_datagrams(now, actions);
        self.timers.set(Timer::Protocol, self.protocol().due());
    }

    /// Takes a full step after a routine one. It may only do what waits for a full step on purpose:
    /// update the record, and send postponed frames.
    fn verify_routine_step(
        &mut self,
        now: Instant,
        before: BeforeEvent,
        actions: &mut Vec<Action>,
    ) {
        let host = self.host();
        let has_postponed = self.advertiser.has_postponed_frames(now);
        let eligibility = self.protocol().own_eligibility().clone();
        let routine_actions = actions.len();
        let is_frame = false;
        self.full_step(now, before, is_frame, actions);
        assert_eq!(host, self.host(), "a routine step missed a change of the host");
        assert_eq!(eligibility, *self.protocol().own_eligibility(), "a routine step missed it");
        for action in &actions[routine_actions..] {
            let is_datagram =
                matches!(action, Action::Send(_) | Action::Multicast(_) | Action::Gossip(_));
            let is_postponed = has_postponed && matches!(action, Action::Transmit(_));
            assert!(is_datagram || is_postponed, "a routine step missed {action:?}");
        }
    }

    /// Makes every decision.
    fn full_step(
        &mut self,
        now: Instant,
        before: BeforeEvent,
        is_frame: bool,
        actions: &mut Vec<Action>,
    ) {
        // Facts about this host come first, because the next view depends on them.
        if self.health.are_check_results_due(now) {
            self.apply_check_results(now);
        } else if self.health.compare_failures(now, &self.cluster) {
            self.end_connections_of_failing(now);
        }
        if self.health.are_offers_due(now) {
            self.health.apply_offers(now, &self.cluster);
            self.update_fence(now);
        }
        self.judge_network(now);
        self.ownership.end_refusals(now);
        self.follow_outdated_peers(now, actions);

        self.agree_on_view(now, before.epoch, actions);
        self.announce_after_missed_view(now, before.lease_expired_at);
        self.save_state(now, actions);

        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        for (vip, accepts_until) in self.datapath.end_unreachable(context) {
            self.ownership.end_linger_by(vip, accepts_until);
        }
        self.ownership.end_lingering(now, &self.cluster, &self.health, |vip| {
            self.datapath.keeps_connections(vip)
        });
        if self.ownership.is_fence_release_due(now) {
            self.update_fence(now);
        }
        // A frame makes no VIP ready, and a foreign host may answer a thousand probes at once.
        if !is_frame {
            self.start_assigned_vips(now, actions);
        }
        // This comes second, so that a VIP which the view has just assigned changes its lease
        // without stopping.
        self.serve_without_quorum(now, actions);

        // The VIPs of this step are now final, and the rest follows from them.
        self.ownership.update_backups(now, &self.cluster, &self.health);
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        self.datapath.update(context);
        self.advertiser.update(context);
        self.cluster.update_ticket(now, self.record.is_source_stalled(), actions);
        self.update_record(now);

        self.send_datagrams(now, actions);
        self.send_frames(now, actions);
        self.arm_timers(now);
    }

    fn is_routine(&self, now: Instant) -> bool {
        self.routine.is_allowed(now)
            && self.protocol().is_on_time(now)
            && !self.ownership.needs_beacons(now, &self.cluster)
            && now < self.timers.next_except(Timer::Protocol)
    }

    fn plan_routine_steps(&mut self, now: Instant, actions: &[Action]) {
        let is_uneventful = self.protocol().is_steady_state(now)
            && !self.ownership.is_waiting()
            && self.ownership.own_lease().is_none()
            && actions.iter().all(Action::is_routine);
        self.routine.end_full_step(
            now,
            is_uneventful,
            self.health.next_network_judgement(now, &self.cluster),
        );
    }

    fn arm_timers(&mut self, now: Instant) {
        self.timers.set(Timer::Protocol, self.protocol().due());
        self.timers.set(Timer::Departure, self.cluster.next_departure_deadline(now));
        self.timers.set(Timer::OutdatedPeer, self.cluster.next_outdated_deadline());
        self.timers.set(Timer::Health, self.health.next_deadline());
        self.timers
            .set(Timer::Eligibility, self.eligibility.expires_at(&self.eligibility_inputs()));
        self.timers.set(Timer::Ownership, self.ownership.next_deadline());
        self.timers.set(Timer::Datapath, self.datapath.next_deadline());
        self.timers.set(Timer::Beacons, self.ownership.next_beacon_deadline());
        self.timers.set(Timer::Advertiser, self.advertiser.next_deadline());
    }

    // ---- Events ----

    /// Passes an event to the parts that it affects.
    #[expect(clippy::too_many_lines, reason = "one short arm for each event")]
    fn handle_event(&mut self, now: Instant, event: Event, actions: &mut Vec<Action>) {
        if event.has_agent_news() {
            self.agent_events += 1;
        }
        if !routine::may_be_routine(&event) {
            self.routine.interrupt(now);
        }
        match event {
            Event::Tick => self.judge_unanswered_probes(now),
            Event::Heartbeat(_) | Event::Backlog(_) => {
                for Heard { from, epoch, counter, heartbeat } in event.heartbeats() {
                    let received = Received { from, epoch: *epoch, counter: *counter, heartbeat };
                    self.receive_heartbeat(now, received, actions);
                }
            }
            Event::Frame { interface, bytes } => self.receive_frame(now, &interface, &bytes),
            Event::Gossip { from, epoch, counter, message } => {
                let envelope = Envelope { from: &from, epoch, counter, carrier: Carrier::Datagram };
                self.cluster.receive_gossip(now, envelope, &message);
            }
            Event::Seeds(seeds) => self.cluster.set_seeds(*seeds),
            Event::OwnAddress(address) => self.cluster.set_found_address(address),

            // The repository.
            Event::Loaded(generation) => {
                // The agent reports the first results of a generation's checks before the
                // generation itself.
                self.apply_check_results(now);
                self.cluster.load(now, generation);
                self.forget_former_peers(now);
                self.health.find_forbidden_vips(&self.cluster);
                self.update_fence(now);
            }
            Event::LastChange(change) => self.cluster.set_last_change(change),
            Event::MayForm(names, forming) => self.cluster.allow_forming(names, forming),
            Event::Recorded(recorded) => self.cluster.set_recorded_voters(recorded),
            Event::Ticket(news) => self.cluster.receive_ticket_news(now, *news),

            // The host.
            Event::Interfaces(interfaces) => {
                self.advertiser.set_interfaces(now, &interfaces);
                if self.health.watch_links(now, &self.cluster, &interfaces) {
                    self.cluster.note_lost_link(now);
                }
                let new_subnets = self.health.set_interfaces(now, &self.cluster, interfaces);
                self.ownership.retry_refused_in(now, &new_subnets);
            }
            Event::Foreign(vips) => {
                self.health.set_foreign_vips(vips);
                self.update_fence(now);
            }
            Event::Keepalived { runs } => self.ownership.note_keepalived(runs),
            Event::BackupScripts(pools) => self.ownership.set_backup_scripts(pools),
            Event::BackupEnded { pool, order, has_succeeded } => {
                self.ownership.end_backup_order(now, &pool, order, has_succeeded)
            }
            Event::Limits(limits) => {
                self.health.set_limits(&self.cluster, limits);
                self.update_loopback(now);
            }
            Event::Routers(routers) => self.health.set_gateways(routers),
            Event::PortChanged => self.advertiser.port_changed(now),
            Event::Check { check, passes } => self.health.queue_check_result(check, passes),
            Event::Offers { ready, finishing } => self.health.queue_offers(ready, finishing),
            Event::FailedRun(check, times) => self.note_failed_run(now, check, times),
            Event::Load(bytes) => self.health.set_load(bytes),
            Event::AgentReport(report) => {
                self.cluster.read_agent_notes(&report.notes);
                self.record.set_agent_report(*report);
            }
            Event::Forwarding(findings) => self.datapath.set_findings(*findings),
            Event::HeartbeatWanted(peer) => self.cluster.request_heartbeat(&peer),
            Event::FollowedPools(pools) => self.record.set_followed_pools(pools),
            Event::DefinedChecks(checks) => self.record.set_defined_checks(checks),

            // VIPs in the kernel.
            Event::Accepts(vips) => self.announce(now, vips),
            Event::Attached(vips) => {
                self.ownership.mark_attached(&vips);
                self.announce(now, vips);
            }
            Event::Refused(refused) => {
                for (vip, _) in &refused {
                    self.advertiser.release(*vip);
                }
                self.ownership.mark_refused(now, refused);
            }
            Event::Removed(vips) => {
                let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
                self.record.note_removed(context, &vips);
                self.ownership.attach_again(&vips);
            }
            Event::Connected(vips) => {
                for (vip, accepts_until) in self.datapath.set_connected(now, vips) {
                    self.ownership.end_linger_by(vip, accepts_until);
                }
            }

            // The disk.
            Event::Persisted(on_disk) => self.cluster.persisted(on_disk),
            Event::Strains(strains) => self.cluster.restore_strains(now, &strains),
            Event::Restarted => self.ownership.note_restart(now),
            Event::Damped(damped) => self.ownership.restore_damping(now, damped),
            Event::Owners(owners) => {
                self.datapath.restore_sockets(now, self.cluster.me(), &owners);
                self.ownership.restore_former_owners(owners);
            }
            Event::Kept(vips) => {
                self.ownership.restore_lingering(&vips);
                self.datapath.restore_connections(now, &vips, |vip| self.health.offers(vip));
            }

            // Operators.
            Event::Drain => self.cluster.drain(now),
            Event::Resume => {
                self.ownership.end_backoffs(now);
                self.health.forgive(now);
                self.cluster.resume(now);
            }
            Event::Leave => self.cluster.stop_after_handover(now),
            Event::Abandon => {
                self.cluster.stop_at_once(now);
                self.stop_all_vips(now);
            }
            Event::Form(names) => {
                if !self.protocol().forms_in_place(now, &names) {
                    self.stop_all_vips(now);
                }
                self.ownership.forget_absences();
                self.cluster.form(now, names);
            }
        }
    }

    /// Keeps the state from growing while hosts come and go. New names come with new generations,
    /// so one call for each generation is enough.
    fn forget_former_peers(&mut self, now: Instant) {
        self.cluster.forget_former_peers(now);
        let is_peer = |name: &NodeName| self.cluster.protocol().knows(name);
        self.health.retain_peers(is_peer);
        self.ownership.retain_peers(is_peer);
        self.advertiser.retain_peers(is_peer);
    }

    /// Only a tick shows that a probe has no reply, because at any other event a reply may still
    /// wait in the socket.
    fn judge_unanswered_probes(&mut self, now: Instant) {
        self.advertiser.frames_were_read(now);
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        let probes = self.datapath.probe_silent_hosts(context, &|host, since| {
            self.advertiser.has_probed_host_after(host, since)
        });
        self.send_host_probes(probes);
    }

    fn receive_heartbeat(
        &mut self,
        now: Instant,
        received: Received<'_>,
        actions: &mut Vec<Action>,
    ) {
        let Received { from, epoch, heartbeat, .. } = received;
        if self.cluster.refuses(now, received) {
            self.routine.interrupt(now);
            return;
        }
        // Count the datagram first, because one that the protocol drops as stale was not lost.
        self.health.count_heartbeat(now, &self.cluster, received);
        if self.health.doubts_path_from(now, &self.cluster, from)
            || !self.protocol().is_repeat(from, epoch, heartbeat)
            || routine::has_urgent_message(heartbeat)
        {
            self.routine.interrupt(now);
        }
        let Some(contact) = self.cluster.receive_heartbeat(now, received, actions) else { return };
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        self.advertiser.receive_heartbeat(context, received, contact);
        if self.health.hear_of_links(now, &self.cluster, received) {
            self.routine.interrupt(now);
        }
        if self.datapath.receive_heartbeat(now, received) {
            self.routine.interrupt(now);
        }
        if let Some(missed_for) = self.ownership.receive_heartbeat(&self.cluster, received) {
            self.cluster.was_missed_for(now, missed_for);
        }
    }

    fn receive_frame(&mut self, now: Instant, interface: &InterfaceName, bytes: &[u8]) {
        let Ok(frame) = Frame::parse(bytes) else {
            self.advertiser.look_for_vrrp(now, interface, bytes);
            if self.ownership.receive_beacon(now, &self.cluster, interface, bytes) {
                let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
                self.advertiser.learn_peer_macs(context);
            }
            return;
        };
        self.ownership.receive_frame(&frame);
        self.health.receive_frame(now, &self.cluster, interface, &frame);
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        self.datapath.receive_frame(context, interface, &frame, &|host, since| {
            self.advertiser.has_probed_host_after(host, since)
        });
        self.advertiser.receive_frame(context, interface, &frame);
    }

    // ---- Health ----

    fn apply_check_results(&mut self, now: Instant) {
        let has_new_failure = self.health.apply_check_results(now, &self.cluster);
        if has_new_failure {
            self.end_connections_of_failing(now);
        }
    }

    fn end_connections_of_failing(&mut self, now: Instant) {
        let vips = self.ownership.end_linger_of_failing(now, &self.cluster, &self.health);
        self.datapath.drop_connections(&vips);
    }

    /// Peers learn of a failed run at once, because their own check may fail in the next moment.
    fn note_failed_run(&mut self, now: Instant, check: CheckName, times: CheckTimes) {
        if self.health.note_failed_run(now, check, times) {
            let peers: Vec<NodeName> = self.protocol().peer_names().cloned().collect();
            for peer in &peers {
                self.cluster.request_heartbeat(peer);
            }
        }
    }

    fn judge_network(&mut self, now: Instant) {
        if let Some(findings) = self.health.judge_cable(now, &self.cluster) {
            self.cluster.act_on_losses(now, findings);
        }
        for peer in self.health.judge_paths(now, &self.cluster) {
            self.cluster.request_heartbeat(&peer);
        }
        for (interface, frame) in
            self.health.judge_service_ports(now, &self.cluster, self.advertiser.users())
        {
            self.advertiser.send_urgently(&interface, frame);
        }
        if self.health.take_port_return(now) {
            self.advertiser.announce_again(now, &self.ownership.vips().announced());
        }
        self.health.prolong_link_grace(now, &self.cluster);
        if self.health.judge_steadiness(now, &self.cluster) {
            self.cluster.note_lost_link(now);
        }
        self.cluster.set_unsteady(now, self.health.is_unsteady());
    }

    // ---- Views ----

    /// Stops or resumes serving without a quorum, when peers of too old a release come or go.
    fn follow_outdated_peers(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.cluster.expire_outdated_peers(now);
        if self.cluster.outdated_peers().eq(&self.outdated_peers) {
            return;
        }
        let peers: Vec<NodeName> = self.cluster.outdated_peers().cloned().collect();
        let new = peers.iter().filter(|peer| !self.outdated_peers.contains(peer));
        actions.extend(new.map(|peer| Action::Note(LogEntry::Outdated(peer.clone()))));
        self.outdated_peers = peers;
        if !self.outdated_peers.is_empty() {
            self.stop_vips_served_alone(now);
        }
        self.update_fence(now);
    }

    /// Advances the protocol until it accepts no further view. A view can change this node's
    /// eligibility, which can lead to another view.
    fn agree_on_view(&mut self, now: Instant, mut epoch: u64, actions: &mut Vec<Action>) {
        loop {
            self.notice_new_incarnation(now, &mut epoch);
            self.ownership.update_waits(now, &self.cluster, &self.health);
            self.cluster.set_awaited_owners(self.ownership.awaited_peers());
            self.cluster.set_sharing(self.ownership.sharing());
            self.update_eligibility(now);
            self.follow_reunion(now, actions);
            self.leave_if_done(now, actions);
            self.bid_for_ticket(now);
            let has_new_view = self.cluster.advance(now);
            self.notice_new_incarnation(now, &mut epoch);
            if has_new_view {
                self.apply_view(now, actions);
            }
            self.stop_moved_vips(now);
            if !has_new_view {
                return;
            }
        }
    }

    fn eligibility_inputs(&self) -> EligibilityInputs {
        EligibilityInputs {
            agent_events: self.agent_events,
            views: self.cluster.views_accepted(),
            health: self.health.version(),
            ownership: self.ownership.claims_version(),
        }
    }

    /// Tells the cluster which VIPs this node can serve and which it claims, if that may have
    /// changed.
    fn update_eligibility(&mut self, now: Instant) {
        let inputs = self.eligibility_inputs();
        if !self.eligibility.is_stale(now, &inputs) {
            return;
        }
        let Some(commits) = self.cluster.commits() else {
            self.eligibility = Freshness::new(inputs, Instant::NEVER);
            return;
        };
        let (mut eligibility, mut expires) = self.compute_eligibility(now, &commits);
        let attracting = self.ownership.take_attracting_interfaces();
        if !attracting.is_empty() {
            self.health.withhold(now, attracting);
            (eligibility, expires) = self.compute_eligibility(now, &commits);
        }
        self.cluster.publish_eligibility(now, &commits, eligibility);
        self.eligibility = Freshness::new(inputs, expires);
    }

    /// The facts about this host with its claims, and when they may change by themselves.
    fn compute_eligibility(
        &mut self,
        now: Instant,
        commits: &Commits,
    ) -> (NodeEligibility, Instant) {
        let refused: Vec<Vip> =
            self.ownership.vips().refused().into_iter().map(|(vip, _)| vip).collect();
        let cut_off = self.health.cut_off_peers(&self.cluster);
        let (facts, facts_expire) = self.health.eligibility(
            now,
            commits,
            self.cluster.me(),
            &refused,
            |name, pool, vip| {
                self.ownership.failback_delay(now, &self.cluster, &cut_off, name, pool, vip)
            },
        );
        let (eligibility, claims_expire) =
            self.ownership.add_claims(now, &self.cluster, &self.health, commits, &facts);
        (eligibility, facts_expire.min(claims_expire))
    }

    /// Acts on the end of a split brain between two clusters, as after a mistaken `form`.
    fn follow_reunion(&mut self, now: Instant, actions: &mut Vec<Action>) {
        match self.cluster.take_reunion() {
            Some(Outcome::Yielded(peer)) => {
                // The VIPs under the view's lease have stopped with the incarnation.
                self.stop_vips_served_alone(now);
                self.ownership.forget_absences();
                actions.push(Action::Note(LogEntry::Yielded(peer)));
            }
            Some(Outcome::OtherStopped) => {
                self.advertiser.announce_again(now, &self.ownership.vips().announced())
            }
            None => {}
        }
    }

    fn leave_if_done(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if self.cluster.decide_departure(now, self.ownership.vips().serves_nothing())
            == Handover::Impossible
        {
            self.stop_all_vips(now);
        }
        let holds_nothing =
            self.ownership.vips().holds_nothing() && !self.datapath.serves_spread_clients();
        self.cluster.say_goodbye_if_done(now, holds_nothing, actions);
    }

    fn bid_for_ticket(&mut self, now: Instant) {
        // Most clusters have no ticket, and the facts for a bid take time in each full step.
        if !self.cluster.needs_bid() {
            self.cluster.withdraw_bid();
            return;
        }
        let bidder = Bidder {
            served_vips: self.ownership.vips().count(),
            serves: &|vip| self.ownership.vips().serves(vip),
            holds_nothing: self.ownership.vips().holds_nothing(),
            serves_spread_clients: self.datapath.serves_spread_clients(),
            interfaces: self.health.interfaces(),
            has_failing_checks: self.health.has_failing_checks(),
            reaches_nobody: self.health.reaches_nobody(now, &self.cluster),
            is_gateway_silent: self.health.are_all_gateways_silent(now, &self.cluster),
        };
        self.cluster.bid_for_ticket(now, &bidder);
    }

    /// Passes a view that was just accepted to all parts.
    fn apply_view(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let Some(view) = self.protocol().accepted().cloned() else { return };
        actions.push(Action::Note(LogEntry::View(format!("{view:?}"))));
        // An absence begins with the owners of an older view, which `place_views` forgets.
        self.ownership.begin_absences(now, &self.cluster, &self.health, &view);
        let Some(placed) = self.cluster.place_views() else { return };
        let were_vips_served = self.ownership.assign(now, &self.cluster, &placed);

        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        self.advertiser.apply_view(context);
        let probes = self.datapath.choose_servers(context, &placed, were_vips_served);
        self.send_host_probes(probes);
        self.ownership.end_linger_of_shared(now, self.datapath.shared_vips());
        if self.cluster.has_view_changed_generation() {
            let vips = self.ownership.forget_undeclared(now, &placed.generation);
            self.datapath.drop_connections(&vips);
        }
        self.health.apply_view(&self.cluster);
        self.update_fence(now);
    }

    /// If the lease had expired before the view was accepted, another node may have announced this
    /// node's VIPs in between.
    fn announce_after_missed_view(&mut self, now: Instant, lease_expired_at: Option<Instant>) {
        let Some(expired_at) = lease_expired_at else { return };
        let has_lease = self.protocol().lease().is_some_and(|end| now < end);
        if has_lease && expired_at < self.protocol().accepted_at() {
            self.advertiser.announce_again(now, &self.ownership.vips().announced());
        }
    }

    // ---- Starting and stopping VIPs ----

    fn start_assigned_vips(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let free_vips = self.advertiser.free_vips_found();
        let Some(round) = self.ownership.plan_starts(now, &self.cluster, &self.health, free_vips)
        else {
            return;
        };
        for start in &round.starts {
            let changes = self.ownership.switch_to_view_lease(start);
            self.propagate_changes(now, changes);
            if self.ownership.vips().starting().contains(&start.vip) && self.try_start(now, start) {
                // The first offers of an address arrive in several views, whose owners never start.
                let is_first_use = start.needs_probe
                    && self.in_force().is_some_and(|generation| generation.is_on_demand(start.vip));
                let from = if is_first_use { None } else { start.from.clone() };
                actions.push(Action::Note(LogEntry::Took { vip: start.vip, from }));
            }
        }
        self.ownership.end_starts(now, &round);
    }

    /// Starts and stops the VIPs of `available` pools while this node has no view.
    fn serve_without_quorum(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let changes = self.ownership.update_alone(now, &self.cluster, &self.health, actions);
        self.propagate_changes(now, changes);
        let mut has_started = false;
        for start in self.ownership.plan_starts_alone(now, &self.cluster, &self.health) {
            has_started |= self.try_start(now, &start);
        }
        if has_started {
            actions.push(Action::Note(self.ownership.note_of_starts_alone(&self.cluster)));
        }
        self.ownership.renew_own_lease(now, &self.cluster);
        actions.extend(self.ownership.poll_beacons(now, &self.cluster, &self.health));
    }

    /// Starts a VIP, unless probes must first show that no other host has it. Returns whether the
    /// VIP started.
    fn try_start(&mut self, now: Instant, start: &VipStart) -> bool {
        if start.needs_probe
            && !self.advertiser.probe_until_free(now, &start.attachment.interface, start.vip)
        {
            return false;
        }
        self.ownership.start(start);
        if let Some(from) = &start.from
            && from != self.cluster.me()
        {
            let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
            let probe = self.datapath.take_over_connections(context, from, start.vip);
            self.send_host_probes(probe);
        }
        true
    }

    /// Once a view is established, stops the VIPs that this node does not own in it.
    fn stop_moved_vips(&mut self, now: Instant) {
        if self.protocol().is_clean() || !self.protocol().is_established(now) {
            return;
        }
        let changes = self.ownership.stop_moved(&self.cluster, &self.health);
        if !changes.is_empty() {
            self.propagate_changes(now, changes);
            self.update_loopback(now);
        }
        // Safety rests on this order: the new owners start as soon as this node reports that it is
        // clean.
        self.cluster.mark_clean(now);
    }

    /// The protocol may begin a new incarnation by itself, for example to rejoin. `epoch` is the
    /// one that the other parts know.
    fn notice_new_incarnation(&mut self, now: Instant, epoch: &mut u64) {
        if *epoch != self.protocol().epoch() {
            *epoch = self.protocol().epoch();
            self.end_incarnation(now);
        }
    }

    fn end_incarnation(&mut self, now: Instant) {
        // The node can expect back only VIPs that it still serves, so this comes first.
        self.ownership.begin_own_absence(now, &self.cluster, &self.health);
        self.stop_leased_vips(now);
    }

    fn stop_all_vips(&mut self, now: Instant) {
        self.stop_leased_vips(now);
        self.stop_vips_served_alone(now);
        debug_assert!(self.ownership.vips().holds_nothing());
    }

    /// Stops all VIPs that need the lease of a view. Their open connections continue, because the
    /// successor forwards their packets.
    fn stop_leased_vips(&mut self, now: Instant) {
        let changes = self.ownership.stop_leased(&self.cluster);
        self.propagate_changes(now, changes);
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        self.datapath.refuse_new_clients(context);
        self.ownership.start_over(|vip| self.datapath.keeps_connections(vip));
        self.advertiser.forget_probes();
    }

    fn stop_vips_served_alone(&mut self, now: Instant) {
        let changes = self.ownership.stop_alone();
        self.propagate_changes(now, changes);
    }

    /// Tells the advertiser and the datapath what has happened to VIPs.
    fn propagate_changes(&mut self, now: Instant, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Stopped(stopped) => {
                    self.advertiser.release(stopped.vip);
                    let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
                    let has_connections = self.datapath.keep_connections(context, &stopped);
                    self.ownership.begin_linger(
                        now,
                        &self.cluster,
                        &self.health,
                        &stopped,
                        has_connections,
                    );
                }
                Change::Contested(vips) => self.advertiser.announce_again(now, &vips),
                Change::Rejoined => self.advertiser.cancel_conflict_probes(),
                Change::Shared(peer) => self.cluster.request_heartbeat(&peer),
                Change::Reattached => {}
            }
        }
    }

    /// Announces those of these VIPs that this node serves and has not announced yet.
    fn announce(&mut self, now: Instant, vips: Vec<Vip>) {
        let new = self.ownership.mark_announced(vips);
        self.advertiser.announce(now, new);
    }

    /// Determines the VIPs that the kernel's fence covers, and everything that depends on them.
    fn update_fence(&mut self, now: Instant) {
        for released in self.ownership.update_fence(now, &self.cluster, &self.health) {
            self.advertiser.forget(released);
        }
        self.health.set_cluster_vips(self.ownership.guarded().clone());
        self.cluster.allow_serving_alone(!self.ownership.may_be_alone().is_empty());
        self.update_loopback(now);
    }

    fn update_loopback(&mut self, now: Instant) {
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        self.datapath.update_loopback(context);
    }

    // ---- Output ----

    fn save_state(&mut self, now: Instant, actions: &mut Vec<Action>) {
        actions.extend(self.cluster.take_to_persist().map(Action::Persist));
        self.ownership.save(now, actions);
        actions.extend(self.cluster.take_strains().map(Action::Strains));
    }

    /// Compiles this node's record and evaluates those of its peers, if that is due.
    fn update_record(&mut self, now: Instant) {
        if !self.record.is_stale(self.context(now), self.agent_events) {
            return;
        }
        self.ownership
            .read_records(now, &self.cluster, |vip| self.advertiser.foreign_claim(vip).is_some());
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        let record = self.record.compile(
            context,
            &self.advertiser,
            self.datapath.findings(),
            self.agent_events,
        );
        self.cluster.publish_record(record);
    }

    fn send_datagrams(&mut self, now: Instant, actions: &mut Vec<Action>) {
        // Gossip is prepared first, because some of it rides on heartbeats. It leaves last.
        let gossip = self.cluster.take_gossip(now);
        self.send_heartbeats(now, actions);
        actions.extend(gossip.into_iter().map(Box::new).map(Action::Gossip));
    }

    fn send_heartbeats(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let (to_all, to_each) = self.cluster.take_heartbeats(now);
        if to_all.is_none() && to_each.is_empty() {
            return;
        }
        let levels = cluster::level_message();
        if let Some(mut datagram) = to_all {
            self.add_extensions(now, None, &levels, &mut datagram.heartbeat);
            actions.push(Action::Multicast(Box::new(datagram)));
        }
        for mut datagram in to_each {
            self.add_extensions(now, Some(&datagram.to), &levels, &mut datagram.heartbeat);
            actions.push(Action::Send(Box::new(datagram)));
        }
    }

    /// Adds the messages of all parts to a heartbeat for one peer, or for all. A full datagram
    /// loses its last messages first.
    fn add_extensions(
        &mut self,
        now: Instant,
        to: Option<&NodeName>,
        levels: &[u8],
        heartbeat: &mut Heartbeat,
    ) {
        let mut first = vec![self.health.number_heartbeat(to), levels.to_vec(), RESERVED.to_vec()];
        first.extend(self.ownership.awaiting_message(self.cluster.me(), to));
        first.extend(self.cluster.tie_message());
        first.extend(self.protocol().tie().loan_message(now));
        first.extend(self.protocol().lead().messages());
        first.extend(self.protocol().tuner().lost_link_message());
        first.extend(self.health.recent_loss_message(now, &self.cluster));
        first.extend(self.health.first_path_down_message(&self.cluster, to));
        first.extend(self.health.fault_messages(now));
        first.extend(self.ownership.standing_messages(now, &self.cluster));
        heartbeat.gossip.splice(..0, first);
        self.datapath.add_former_vips(to, heartbeat);
        self.cluster.move_to_extensions(to, heartbeat);
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        heartbeat.gossip.extend(self.advertiser.users_message(context));
    }

    fn send_host_probes(&mut self, probes: impl IntoIterator<Item = HostProbe>) {
        for probe in probes {
            self.advertiser.probe_host(&probe.interface, probe.address, probe.macs);
        }
    }

    fn send_frames(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if let Some((interface, frame)) =
            self.health.probe_clients(now, &self.cluster, self.advertiser.users())
        {
            self.advertiser.send_urgently(&interface, frame);
        }
        for (interface, frame) in
            self.health.probe_gateways(now, &self.cluster, self.ownership.waits_for_gateway())
        {
            self.advertiser.send_urgently(&interface, frame);
        }
        let context = Context::new(now, &self.cluster, &self.health, &self.ownership);
        let frames = self.advertiser.poll(context);
        if !frames.is_empty() {
            let encoded =
                frames.into_iter().map(|(interface, frame)| (interface, frame.to_bytes()));
            actions.push(Action::Transmit(encoded.collect()));
        }
    }

    // ---- Reading the state ----

    /// This borrows the whole engine. To change a part meanwhile, call [`Context::new`] with the
    /// three fields.
    const fn context(&self, now: Instant) -> Context<'_> {
        Context::new(now, &self.cluster, &self.health, &self.ownership)
    }

    /// The host as this node wants it now.
    pub fn host(&self) -> HostState {
        HostState {
            lease: self.protocol().lease(),
            alone: self.ownership.own_lease(),
            guarded: self.ownership.guarded_if_known().cloned(),
            may_be_alone: self.ownership.may_be_alone().clone(),
            vips: self.ownership.vips().on_host().clone(),
            expected_back: self.ownership.expected_back().clone(),
            on_loopback: self.datapath.on_loopback().clone(),
            abandoned: self.datapath.abandoned().clone(),
            connections: self.datapath.forwarding().clone(),
            senders: self.datapath.senders().clone(),
            uplinks: self.datapath.uplink_routes().clone(),
            macs: self.advertiser.virtual_macs().clone(),
        }
    }

    /// The state of this node and of its peers, for the status.
    pub fn report(&self, now: Instant) -> Report {
        reporting::compile(self.context(now), &self.advertiser, &self.datapath)
    }

    /// The view protocol as this node sees it.
    pub const fn protocol(&self) -> &Protocol {
        self.cluster.protocol()
    }

    /// When `step` must be called next, at the latest.
    pub const fn next_deadline(&self) -> Instant {
        self.next_deadline
    }

    /// Number of full steps so far.
    pub const fn full_steps(&self) -> u64 {
        self.routine.full_steps()
    }

    /// Whether the generation in force no longer declares this node. Such a node soon forgets its
    /// view, and then the newest generation counts.
    pub fn is_removed(&self) -> bool {
        let generation = self.cluster.in_force_or_newest();
        generation.is_some_and(|it| !it.desired.nodes.contains_key(self.protocol().me()))
    }

    /// Whether the node was asked to stop for good.
    pub const fn is_stopping(&self) -> bool {
        self.cluster.is_stopping()
    }

    /// The newest generation loaded.
    pub const fn newest(&self) -> Option<&Arc<Generation>> {
        self.cluster.newest()
    }

    /// The generation of the accepted view.
    pub fn in_force(&self) -> Option<&Arc<Generation>> {
        self.cluster.in_force()
    }

    /// The accepted view, and a function for other threads that gives the owner of each VIP that
    /// the view declares. An on-demand VIP without an owner counts as undeclared, because the time
    /// between two uses is no outage.
    pub fn owners(&self) -> Option<(Arc<View>, impl Fn(Vip) -> Option<Owner> + Send + use<>)> {
        let PlacedView { view, generation, placement } =
            self.cluster.placed(self.protocol().accepted()?)?;
        let awaited = self.ownership.awaited().clone();
        let me = self.cluster.me().clone();
        let owner = move |vip: Vip| {
            let index = generation.ranking.index_of(vip)?;
            // No other node starts a VIP that waits for this node.
            if awaited.get(&vip) == Some(&me) {
                return Some(Some(me.clone()));
            }
            match placement.owner(index) {
                None if generation.is_on_demand(vip) => None,
                owner => Some(owner.cloned()),
            }
        };
        Some((view, owner))
    }

    /// The VIPs that this node answers for.
    pub fn held(&self) -> impl Iterator<Item = Vip> + '_ {
        self.ownership.vips().served_addresses()
    }

    /// Whether this node serves the VIP and has announced it.
    pub fn has_announced(&self, vip: Vip) -> bool {
        self.ownership.vips().is_announced(vip)
    }

    /// Whether the next tick may start a VIP that has been waiting, with a view or without one.
    pub fn may_start_vips(&self) -> bool {
        self.ownership.is_waiting() || self.protocol().is_alone()
    }

    /// Whether frames may wait until the node is stepped anyway, because the kernel answers for
    /// every VIP.
    pub const fn frames_may_wait(&self) -> bool {
        self.ownership.vips().kernel_answers()
    }

    /// VIPs that moved away and for which this node still accepts traffic.
    pub fn lingering(&self) -> impl Iterator<Item = Vip> + '_ {
        self.ownership.vips().lingering()
    }

    /// VIPs whose open connections continue here after a move, and until when.
    pub fn kept_connections(&self) -> impl Iterator<Item = (Vip, Instant)> + '_ {
        self.datapath.kept_connections()
    }

    /// Whether open connections here wait for the link to their clients. Forwarded packets then
    /// get lost on any path.
    pub fn has_stranded_connections(&self) -> bool {
        self.datapath.has_stranded_connections()
    }

    /// The present order for each pool's backup script.
    pub fn backup_orders(&self) -> BTreeMap<PoolName, BackupOrder> {
        self.ownership.backup_orders()
    }

    /// Whether any check fails on this node.
    pub fn has_failing_checks(&self) -> bool {
        self.health.has_failing_checks()
    }

    /// Whether the VIP is a gateway, and a next hop that its pool checks does not answer this node.
    pub fn lacks_next_hop(&self, vip: Vip) -> bool {
        self.health.lacks_next_hop(&self.cluster, vip)
    }
}

/// Facts that a full step needs from the moment before its event.
#[derive(Clone, Copy)]
struct BeforeEvent {
    epoch: u64,
    /// The end of a lease that has expired, but may still be renewed because it has not lapsed.
    lease_expired_at: Option<Instant>,
}

#[cfg(test)]
mod tests {
    use super::fixture::{at, generation, interfaces, startup};
    use super::*;
    use crate::event::AgentReport;

    #[test]
    fn engine_without_generation_does_not_spin() {
        let mut engine = Engine::new(startup(), Timing::default());
        let mut now = at(10_000);
        engine.step(now, Event::Interfaces(interfaces(true)));
        let mut steps = 0;
        while now < at(11_000) {
            now = engine.next_deadline().max(now);
            engine.step(now, Event::Tick);
            steps += 1;
        }
        assert!(steps < 40, "{steps} steps in a second in which nothing happens");
    }

    /// The agent reports a revision after it has loaded it. Peers take an old label with a new
    /// digest for a fault (RV0403).
    #[test]
    fn record_labels_its_own_digest() {
        let first = generation("addresses: [10.99.0.100]");
        let second = generation("addresses: [10.99.0.101]");
        let report = AgentReport { revision: first.revision.clone(), ..AgentReport::default() };
        let mut engine = Engine::new(startup(), Timing::default());
        engine.step(at(1_000), Event::Loaded(first));
        engine.step(at(1_500), Event::AgentReport(Box::new(report)));
        engine.step(at(2_000), Event::Loaded(second.clone()));
        engine.step(at(2_500), Event::Tick);
        let record = engine.protocol().sender().record();
        assert_eq!((&record.revision, record.generation), (&second.revision, second.digest()));
    }
}
