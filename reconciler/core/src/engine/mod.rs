//! One node: `step(now, Event) -> Step`.
//!
//! In: events with the time at which they were noticed. Out: the host as the node wants it ([`host`]), and actions such as datagrams.
//! Not here: any IO (`agent`), the simulated world (`sim`), agreement on views (`membership`), the owners in a view (`placement`).
//!
//! Call [`Engine::step`] with each event, and with [`Event::Tick`] at [`Engine::next_deadline`] at the latest. An early
//! call does no harm. Time never goes backwards.
//!
//! | decided in | question |
//! | --- | --- |
//! | `generations` | which desired states stay loaded? |
//! | `assignment` | what does the accepted view assign to this node? |
//! | `handover` | when does a VIP start, and when does it stop? |
//! | `absences`, `resting` | which VIPs wait for an owner that may be merely paused? |
//! | `connections`, `former_vips` | which connections go on at another node than the owner of their VIP? |
//! | `spread` | which nodes serve the clients of a VIP with `spread`? |
//! | `senders` | from which VIPs do new connections of this host leave? |
//! | `uplinks` | which routes come with a VIP? |
//! | `virtual_macs` | which MAC addresses come with a VIP? |
//! | `alone` | what does a node without a view serve? |
//! | `eligibility`, `links` | which VIPs can this node carry? |
//! | `claims`, `stay`, `failback`, `former_owners` | which pools does it keep, and which does it wait for? |
//! | `report_limits`, `report_parts` | how does a long report reach its peers? |
//! | `check_results` | when does the result of a health check count? |
//! | `cable` | does its own cable lose datagrams? |
//! | `paths`, `gateway` | which paths to its peers are down, and is that its own fault? |
//! | `tie` | how soon does one of two nodes claim the ticket? |
//! | `departure`, `lag` | when does it leave, and when does it come back? |
//! | `fence` | which VIPs does the kernel's fence cover? |
//! | `neighbours` | whom does a new owner ask, and did the routers follow? |
//! | `owner_probes` | do other owners really answer? |
//! | `routine` | which steps need no decision at all? |
//! | `record` | what does this node report to its peers? |
//! | `extensions`, `levels` | who reads each message of a heartbeat, and which features may this node use? |
//!
//! `vips` has the state of each VIP on this node. `timer` has all deadlines that wake the node.

mod absences;
pub mod action;
pub mod alone;
mod announcer;
mod assignment;
mod cable;
mod check_results;
mod claims;
mod connections;
mod departure;
mod eligibility;
pub mod event;
pub mod extensions;
mod failback;
mod fence;
mod former_owners;
mod former_vips;
mod gateway;
mod generations;
mod handover;
pub mod host;
mod lag;
mod levels;
mod links;
pub mod may_stop;
mod neighbours;
mod owner_probes;
mod paths;
mod record;
pub mod recording;
pub mod replay;
pub mod report;
mod report_limits;
mod report_parts;
mod resting;
mod routine;
mod senders;
mod servers;
mod spread;
pub mod stay;
mod tie;
mod timer;
mod uplinks;
mod vips;
mod virtual_macs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use absences::Absences;
use action::{Action, Note};
use alone::Alone;
use announcer::Announcer;
use assignment::Assignment;
use cable::Cable;
use check_results::CheckResults;
use claims::Claims;
use connections::Connections;
use departure::Departure;
use eligibility::Eligibility;
use event::{Event, Limits, LocalInterface};
use fence::Fence;
use former_owners::FormerOwners;
use gateway::Gateway;
use generations::Generations;
use host::HostState;
use levels::Levels;
use neighbours::Neighbours;
use paths::Paths;
use record::RecordParts;
use report_parts::ReportParts;
use resting::Resting;
use routine::Routine;
use senders::OwnSenders;
use spread::Spreads;
use tie::Tie;
use timer::{Timer, Timers};
use uplinks::Uplinks;
use vips::{Serving, Vips};
use virtual_macs::OwnMacs;

use crate::announce::conflict::Claim;
use crate::announce::repeats::Contact;
use crate::manifest::desired::Attach;
use crate::membership::heartbeat::{Flags, Heartbeat};
use crate::membership::list::MemberList;
use crate::membership::protocol::{Birth, Protocol};
use crate::membership::timing::Timing;
use crate::membership::view::ViewId;
use crate::name::{InterfaceName, NodeName};
use crate::placement::Placement;
use crate::placement::generation::Generation;
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::ethernet::MacAddr;
use crate::wire::frame::Frame;
use crate::wire::vrrp;

/// Delay before an overdue deadline is checked again, so that the event loop cannot spin.
const OVERDUE: Duration = Duration::from_millis(1);

/// The result of a step.
#[derive(Debug)]
pub struct Step {
    /// The host as the engine wants it from now on. Its part of the contract with the agent is in [`host`].
    pub host: HostState,
    /// All other decisions. Frames claim VIPs, so they leave once the kernel allows everything that `host` allows.
    pub actions: Vec<Action>,
}

/// One node.
#[derive(Debug)]
pub struct Engine {
    protocol: Protocol,
    members: MemberList,
    levels: Levels,
    announcer: Announcer,
    neighbours: Neighbours,

    generations: Generations,
    placements: BTreeMap<ViewId, Arc<Placement>>,
    assignment: Assignment,
    vips: Vips,
    absences: Absences,
    resting: Resting,
    connections: Connections,
    spreads: Spreads,
    senders: OwnSenders,
    uplinks: Uplinks,
    macs: OwnMacs,
    alone: Alone,

    limits: Limits,
    eligibility: Eligibility,
    check_results: CheckResults,
    claims: Claims,
    former_owners: FormerOwners,
    report_parts: ReportParts,
    cable: Cable,
    paths: Paths,
    gateway: Gateway,
    tie: Tie,
    departure: Departure,
    fence: Fence,
    record: RecordParts,

    routine: Routine,
    timers: Timers,
    due: Instant,
    unheard: u64,
}

impl Engine {
    /// A node that has just booted and holds nothing.
    pub fn new(birth: Birth, timing: Timing) -> Self {
        let due = birth.at;
        let members = MemberList::new(&birth.me, birth.epoch, timing.heartbeat);
        Self {
            members,
            levels: Levels::default(),
            protocol: Protocol::new(birth, timing),
            announcer: Announcer::new(),
            neighbours: Neighbours::default(),
            generations: Generations::default(),
            placements: BTreeMap::new(),
            assignment: Assignment::default(),
            vips: Vips::default(),
            absences: Absences::default(),
            resting: Resting::default(),
            connections: Connections::default(),
            spreads: Spreads::default(),
            senders: OwnSenders::default(),
            uplinks: Uplinks::default(),
            macs: OwnMacs::default(),
            alone: Alone::default(),
            limits: Limits::default(),
            eligibility: Eligibility::default(),
            check_results: CheckResults::default(),
            claims: Claims::default(),
            former_owners: FormerOwners::default(),
            report_parts: ReportParts::default(),
            cable: Cable::default(),
            paths: Paths::default(),
            gateway: Gateway::default(),
            tie: Tie::default(),
            departure: Departure::default(),
            fence: Fence::default(),
            record: RecordParts::default(),
            routine: Routine::default(),
            timers: Timers::new(),
            due,
            unheard: 0,
        }
    }

    /// The same node with other limits for first and later announcements, per second and interface.
    #[must_use]
    pub fn announcing(mut self, rate: u32, refresh: u32) -> Self {
        self.announcer.set_rates(rate, refresh);
        self
    }

    /// The view protocol as this node sees it.
    pub const fn protocol(&self) -> &Protocol {
        &self.protocol
    }

    /// When `step` must be called next, at the latest.
    pub const fn next_deadline(&self) -> Instant {
        self.due
    }

    /// Whether the node was asked to stop for good.
    pub const fn is_stopping(&self) -> bool {
        self.departure.stopping
    }

    /// The VIPs that this node answers for.
    pub fn held(&self) -> impl Iterator<Item = Vip> + '_ {
        self.vips.served().map(|(vip, _)| vip)
    }

    /// Have the neighbours received an announcement of this VIP by this node, which serves it?
    pub fn has_announced(&self, vip: Vip) -> bool {
        self.vips.get(vip).is_some_and(|serving| serving.announced)
    }

    /// Whether frames may wait until the node is stepped anyway, because the kernel answers for every VIP.
    pub const fn frames_may_wait(&self) -> bool {
        self.vips.kernel_answers()
    }

    /// VIPs that moved away and for which this node still accepts traffic.
    pub fn lingering(&self) -> impl Iterator<Item = Vip> + '_ {
        self.vips.lingering()
    }

    /// The newest generation loaded.
    pub const fn newest(&self) -> Option<&Arc<Generation>> {
        self.generations.newest()
    }

    /// The generation of the accepted view.
    pub fn in_force(&self) -> Option<&Arc<Generation>> {
        self.generations.get(&self.protocol.accepted()?.body().generation)
    }

    /// The owner of a VIP in the accepted view.
    pub fn owner(&self, vip: Vip) -> Option<&NodeName> {
        let view = self.protocol.accepted()?;
        self.owner_in(view, vip)
    }

    /// Processes one event.
    pub fn step(&mut self, now: Instant, event: Event) -> Step {
        let actions = self.decide(now, event);
        Step { host: self.host(), actions }
    }

    fn decide(&mut self, now: Instant, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        // While nothing is due, only the announcer needs a frame. A busy segment has hundreds of them a second.
        if let Event::Frame { interface, bytes } = &event
            && now < self.due
        {
            self.receive_frame(now, interface, bytes);
            self.transmit(now, &mut actions);
            self.timers.set(Timer::Announcer, self.announcer.next_deadline());
            self.set_due(now);
            return actions;
        }
        // Ask first, because a heartbeat that ends a delay would hide it.
        let is_routine = self.is_routine(now);
        // A lapse is final, so check for it before anything can renew the lease.
        if self.protocol.begin(now) {
            self.go_on_alone(now);
            self.begin_rest(now);
            self.stop_all(now);
            actions.push(Action::Note(Note::Lapsed { epoch: self.protocol.epoch() }));
        }
        let (mut epoch, expired_at) = (self.protocol.epoch(), self.protocol.lease().filter(|end| *end <= now));
        let is_frame = matches!(event, Event::Frame { .. });
        if !matches!(
            event,
            Event::Tick | Event::Heartbeat { .. } | Event::Frame { .. } | Event::Check { .. } | Event::Load(_)
        ) {
            self.timers.set(Timer::Eligibility, Instant::ZERO);
            self.record.not_before = Instant::ZERO;
        }
        if !routine::may_be_routine(&event) {
            self.routine.interrupt(now);
        }
        self.take_in(now, event, &mut actions);
        if is_routine && !is_frame && self.is_routine(now) {
            self.keep_up(now, &mut actions);
            return actions;
        }
        if self.timers.is_due(Timer::CheckResults, now) {
            self.apply_checks(now);
        }
        self.name_newest(now);
        self.judge_links(now);
        self.judge_paths(now);
        self.retry_refused(now);
        loop {
            self.end_incarnation(now, &mut epoch);
            self.follow_absences(now);
            self.update_eligibility(now);
            self.leave_if_done(now, &mut actions);
            self.bid(now);
            let changed = self.protocol.advance(now);
            self.end_incarnation(now, &mut epoch);
            if changed {
                self.view_changed(now, &mut actions);
            }
            self.stop_what_moved(now);
            if !changed {
                break;
            }
        }
        // Another node may have announced these VIPs in a view that this one missed.
        if self.protocol.lease() > Some(now) && expired_at.is_some_and(|end| end < self.protocol.accepted_at()) {
            let own: Vec<Vip> = self.vips.served().filter(|(_, it)| it.announced).map(|(vip, _)| vip).collect();
            self.announcer.again(now, &own);
        }
        if let Some(on_disk) = self.protocol.take_to_persist() {
            actions.push(Action::Persist(on_disk));
        }
        if let Some(damped) = self.claims.take_damped(now) {
            actions.push(Action::Damped(damped));
        }
        actions.extend(self.former_owners.take_unsaved().map(Action::Owners));
        actions.extend(self.protocol.take_strains().map(Action::Strains));
        self.end_rests(now);
        self.end_linger(now);
        if self.timers.is_due(Timer::FenceRelease, now) {
            self.guard(now);
        }
        // A frame makes no VIP ready, and a foreign host may answer a thousand probes at once.
        if !is_frame {
            self.start(now, &mut actions);
        }
        self.serve_alone(now, &mut actions);
        self.set_own_lease(now);
        self.share_connections(now);
        self.choose_senders();
        self.choose_routes();
        self.choose_macs(now);
        self.choose_probes(now);
        self.look_for_rivals(now);
        self.tend_ticket(now, &mut actions);
        self.update_record(now);
        self.send(now, &mut actions);
        self.transmit(now, &mut actions);
        self.arm_timers(now);
        self.end_review(now, &actions);
        actions
    }

    fn transmit(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.ask_gateways(now);
        let mut frames = self.announcer.poll(now);
        frames.extend(self.ask_neighbours(now));
        if !frames.is_empty() {
            actions.push(Action::Transmit(frames.into_iter().map(|(name, frame)| (name, frame.to_bytes())).collect()));
        }
    }

    fn take_in(&mut self, now: Instant, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Tick => {
                self.announcer.frames_were_read(now);
                self.ask_silent_holders(now);
            }
            Event::Heartbeat { from, epoch, counter, heartbeat } => {
                self.receive(now, &from, epoch, counter, &heartbeat, actions);
            }
            Event::Loaded(generation) => {
                // The first results of its checks precede it.
                self.apply_checks(now);
                self.load(now, generation);
                self.guard(now);
            }
            Event::MayForm(names, forming) => self.protocol.allow_forming(names, forming),
            Event::Interfaces(interfaces) => self.set_interfaces(now, interfaces),
            Event::Foreign(vips) => {
                self.eligibility.foreign = vips;
                self.guard(now);
            }
            Event::Limits(limits) => {
                self.limits = limits;
                self.forbid();
                self.place_on_loopback();
            }
            Event::Frame { interface, bytes } => self.receive_frame(now, &interface, &bytes),
            Event::AgentReport(report) => self.record.agent = *report,
            Event::DefinedChecks(checks) => self.record.define_checks(checks),
            Event::Routers(routers) => self.neighbours.routers = routers,
            Event::PortChanged => self.announcer.port_changed(now),
            Event::Accepts(vips) => self.announce(now, vips),
            Event::Recorded(recorded) => self.protocol.set_recorded(recorded),
            Event::Persisted(on_disk) => self.protocol.persisted(on_disk),
            Event::Attached(vips) => {
                vips.iter().for_each(|vip| self.vips.set_attached(*vip, true));
                self.announce(now, vips);
            }
            Event::Refused(refused) => {
                for (vip, _) in &refused {
                    self.vips.set_attached(*vip, false);
                    self.announcer.gave_up(*vip);
                    self.neighbours.gave_up(*vip);
                }
                self.vips.refuse(now, refused);
            }
            Event::Removed(vips) => {
                // The VIPs are added again at once and announced once they are there. The fence stays open for them.
                vips.iter().for_each(|vip| self.vips.set_attached(*vip, false));
                self.note_removed(now, &vips);
                vips.iter().for_each(|vip| self.vips.start_again(*vip));
            }
            Event::Check { check, passes } => self.note_check(check, passes),
            Event::Damped(damped) => self.claims.set_damped(now, damped),
            Event::Owners(owners) => self.former_owners.restore(owners),
            Event::Strains(strains) => self.protocol.restore_strains(now, &strains),
            Event::Ticket(news) => self.take_ticket_news(now, *news),
            Event::Load(bytes) => self.cable.set_load(bytes),
            Event::Kept(vips) => self.keep_earlier(now, vips),
            Event::Connected(vips) => self.note_connected(now, vips),
            Event::Drain => {
                self.departure.drained = true;
                self.protocol.set_draining(now, true);
            }
            Event::Resume => {
                // An operator expects an immediate retry.
                self.vips.retry_refused(now, |_| true);
                self.claims.end_damping();
                self.cable.forgive();
                self.tie.gave_up_with = None;
                self.resume(now);
            }
            Event::Leave => {
                self.departure.stopping = true;
                self.protocol.leave(now);
            }
            Event::Abandon => {
                self.departure.stopping = true;
                self.abandon(now);
            }
            Event::Form(names) => {
                self.stop_all(now);
                self.stop_alone();
                self.absences = Absences::default();
                self.protocol.form_anew(now, names);
            }
        }
    }

    fn receive(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        counter: u64,
        heartbeat: &Heartbeat,
        actions: &mut Vec<Action>,
    ) {
        self.cable.receive(now, self.protocol.timing().heartbeat, from, epoch, heartbeat);
        let has_copies = self.hear_on_path(now, from, heartbeat);
        if has_copies || !self.protocol.is_repeat(from, epoch, heartbeat) || routine::has_urgent_message(heartbeat) {
            self.routine.interrupt(now);
        }
        let contact = self.contact(now, from, epoch, heartbeat);
        if self.protocol.hear(now, from, epoch, counter, heartbeat).is_err() {
            self.unheard += u64::from(!has_copies);
            return;
        }
        self.members.meet(now, from, epoch);
        self.repeat_lost_announcements(now);
        self.announcer.heard_peer(now, from, contact);
        self.read_extensions(now, from, epoch, heartbeat);
        self.note_holder(now, from, heartbeat.flags.contains(Flags::GOODBYE));
        self.fetch_missing(heartbeat.loaded.first(), actions);
        if heartbeat.record.is_some() {
            self.note_peer_macs(now);
        }
    }

    /// Describes a heartbeat for the announcer. Call this before the protocol handles the heartbeat.
    fn contact(&self, now: Instant, from: &NodeName, epoch: u64, heartbeat: &Heartbeat) -> Contact {
        let is_left_out =
            self.protocol.accepted().is_some_and(|view| heartbeat.accepted < Some(view.id()) && !view.has(from, epoch));
        Contact {
            was_silent: !self.protocol.hears(now, from),
            view: heartbeat.accepted.map(|view| view.number),
            has_outdated_lease: is_left_out && heartbeat.flags.contains(Flags::LEASED),
        }
    }

    /// A frame of a peer never counts as that of a foreign host.
    fn note_peer_macs(&mut self, now: Instant) {
        let records = self.protocol.peers().filter_map(|name| self.protocol.record_of(name));
        let macs = records.flat_map(|record| record.macs.iter().map(|mac| MacAddr(*mac))).collect();
        self.announcer.set_peers(now, macs);
        self.choose_probes_soon(now);
    }

    fn set_interfaces(&mut self, now: Instant, interfaces: BTreeMap<InterfaceName, LocalInterface>) {
        self.announcer.set_interfaces(now, &interfaces);
        let gained = self.eligibility.links.update(now, interfaces, self.protocol.timing().heartbeat);
        self.vips.retry_refused(now, |vip| gained.iter().any(|subnet| subnet.contains(&vip.address())));
        self.choose_probes_soon(now);
    }

    /// Announces VIPs that this node serves and has not announced yet.
    fn announce(&mut self, now: Instant, vips: Vec<Vip>) {
        let mut by_interface: BTreeMap<InterfaceName, Vec<Vip>> = BTreeMap::new();
        for vip in vips {
            if let Some(interface) = self.vips.announce(vip) {
                by_interface.entry(interface.clone()).or_default().push(vip);
                self.announcer.use_mac(vip, self.vips.get(vip).and_then(|serving| serving.attachment.mac));
            }
        }
        for (interface, vips) in by_interface {
            self.announcer.taken(now, &interface, &vips);
            self.resting.announced_at = now;
        }
    }

    fn receive_frame(&mut self, now: Instant, interface: &InterfaceName, bytes: &[u8]) {
        if let Some(mac) = vrrp::advertiser(bytes)
            && let Some(vip) = self.macs.served_with(interface, mac)
        {
            return self.announcer.heard_vrrp_router(now, interface, vip, mac);
        }
        let Ok(frame) = Frame::parse(bytes) else { return };
        self.note_host(now, interface, &frame);
        self.hear_neighbour(now, interface, &frame);
        let claimed = Claim::of(interface, &frame).map(|claim| claim.vip).filter(|vip| self.is_vip_on(interface, *vip));
        let vips = &self.vips;
        let served = |vip: Vip| vips.get(vip).filter(|serving| serving.attachment.interface == *interface);
        // The kernel answers for its own addresses. A VIP has a local route before its address. With the route alone,
        // the kernel answers only for IPv4, and only without arp_ignore. Two equal answers do no harm.
        let answered = |serving: &Serving| match serving.attachment.attach {
            Attach::Interface => serving.announced && (!serving.attached || serving.attachment.mac.is_some()),
            Attach::Loopback | Attach::None => serving.attached,
        };
        self.announcer.heard(
            now,
            interface,
            &frame,
            |vip| claimed == Some(vip),
            |vip| served(vip).is_some(),
            |vip| served(vip).is_some_and(answered),
        );
    }

    /// Puts the messages of the member list and the protocol into datagrams.
    fn send(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.members.renew(now, self.protocol.epoch());
        self.members.tick(now);
        for (to, message) in self.members.take_messages() {
            self.protocol.carry_gossip(&to, message);
        }
        let (to_all, to_each) = (self.protocol.multicast(now), self.protocol.flush(now));
        if to_all.is_none() && to_each.is_empty() {
            return;
        }
        let levels = self.level_message(now);
        if let Some(mut datagram) = to_all {
            self.add_extensions(now, None, &levels, &mut datagram.heartbeat);
            actions.push(Action::Multicast(Box::new(datagram)));
        }
        for mut datagram in to_each {
            self.add_extensions(now, Some(&datagram.to), &levels, &mut datagram.heartbeat);
            actions.push(Action::Send(Box::new(datagram)));
        }
    }

    /// Sets the timers that depend on the state after a step.
    fn arm_timers(&mut self, now: Instant) {
        self.timers.set(Timer::Protocol, self.protocol.due());
        self.timers.set(Timer::Announcer, self.announcer.next_deadline());
        self.timers.set(Timer::Lag, self.departure.lag.next_deadline(now));
        let shared_until = self.connections.next_end().min(self.spreads.next_end());
        self.timers.set(Timer::LingerEnd, self.vips.next_linger_end().min(shared_until));
        let since = self.assignment.without_eligibility_since.filter(|_| !self.vips.starting().is_empty());
        self.timers.set(
            Timer::FirstEligibilities,
            since.map_or(Instant::NEVER, |since| since + assignment::FIRST_ELIGIBILITIES),
        );
        self.set_due(now);
    }

    fn set_due(&mut self, now: Instant) {
        // A passed deadline without an effect must not keep a real-time thread busy.
        let next = self.timers.next();
        self.due = if next > now { next } else { now + OVERDUE };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::protocol::OnDisk;

    #[test]
    fn engine_without_generation_does_not_spin() {
        let me = NodeName::new("edge-a").unwrap();
        let birth = Birth { me, epoch: 1, on_disk: OnDisk::default(), at: Instant::ZERO, without: Default::default() };
        let mut engine = Engine::new(birth, Timing::default());
        let interface = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 1]));
        let interfaces = BTreeMap::from([(InterfaceName::new("eth0").unwrap(), interface)]);
        let mut now = Instant::from_micros(10_000_000);
        engine.step(now, Event::Interfaces(interfaces));
        let mut steps = 0;
        while now < Instant::from_micros(11_000_000) {
            now = engine.next_deadline().max(now);
            engine.step(now, Event::Tick);
            steps += 1;
        }
        assert!(steps < 40, "{steps} steps in a second in which nothing happens");
    }
}
