//! Makes the neighbours of a VIP follow it: ordinary requests after each announcement, and checks of the routers.
//!
//! In: announcements, received frames, the host's routers, the users that peers name. Out: frames, messages for peers, routers that
//! lag. Not here: the schedules (`announce::requests`, `announce::router_check`), announcements (`announcer`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use super::Engine;
use super::announcer::Frames;
use super::event::LocalInterface;
use super::timer::Timer;
use crate::announce::frames::{Exchange, announcement, echo, request};
use crate::announce::request_queues::RequestQueues;
use crate::announce::requests::Due;
use crate::announce::router_check::{RouterChecks, Try};
use crate::announce::schedule::{Announcement, Form};
use crate::announce::users::{Pair, Users};
use crate::manifest::desired::Pool;
use crate::membership::view::ViewId;
use crate::name::{InterfaceName, NodeName};
use crate::placement::interface_for;
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::ethernet::MacAddr;
use crate::wire::extension::Kind;
use crate::wire::frame::{Body, Frame};
use crate::wire::level::Level;

/// Maximum numbers of VIPs to look up and of requests in one step, so that the next announcements do not wait for them.
const VIPS_AT_ONCE: usize = 256;
const REQUESTS_AT_ONCE: usize = 64;
/// Delay of the next step if more work is due, and if the interface has no room.
const MORE: Duration = Duration::from_millis(2);
const NO_ROOM: Duration = Duration::from_millis(20);

/// Maximum number of ARP frames in one try of a router check.
const FRAMES_OF_A_TRY: usize = 3;

/// Delay after a new view until the node names all users of its VIPs again, and the interval from then on.
const TELL_ALL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));

/// This node's dealings with the neighbours of its VIPs.
#[derive(Debug, Default)]
pub(super) struct Neighbours {
    /// The default gateways on each interface.
    pub routers: BTreeMap<InterfaceName, BTreeSet<IpAddr>>,
    pub checks: RouterChecks,
    users: Users,
    requests: RequestQueues,
    /// VIPs that were announced and whose neighbours are not looked up yet.
    announced: VecDeque<Vip>,
    /// The message that heartbeats carry, and until when.
    message: Option<(Vec<u8>, Instant)>,
    telling: Telling,
}

/// The schedule on which this node names all users to its peers.
#[derive(Debug, Default)]
struct Telling {
    view: Option<ViewId>,
    /// The next time, unless the view changes.
    at: Instant,
    /// The incarnations in the last view that lasted long enough.
    told: BTreeMap<NodeName, u64>,
}

impl Neighbours {
    /// This node answers for the VIP no longer.
    pub fn gave_up(&mut self, vip: Vip) {
        self.requests.released(vip);
        self.checks.released(vip);
    }

    /// A past instant means now.
    fn next_deadline(&self) -> Instant {
        let due = self.requests.next_deadline().min(self.checks.next_deadline());
        if self.announced.is_empty() { due } else { Instant::ZERO }
    }
}

impl Engine {
    /// The interface of a VIP that this node has announced.
    fn port_of(&self, vip: Vip) -> Option<(&InterfaceName, Cow<'_, LocalInterface>)> {
        let serving = self.vips.get(vip).filter(|serving| serving.announced)?;
        Some((&serving.attachment.interface, self.announcer.port(&serving.attachment.interface, vip)?))
    }

    /// A node without a view goes by its newest generation.
    fn pool_of(&self, vip: Vip) -> Option<&Pool> {
        self.in_force().into_iter().chain(self.newest()).find_map(|generation| generation.pool_of(vip))
    }

    /// Whether an address on this segment is a VIP of the cluster. On other segments, other hosts may have a link-local one.
    pub(super) fn is_vip_on(&self, interface: &InterfaceName, vip: Vip) -> bool {
        let carrier = || {
            let served = self.vips.get(vip).map(|serving| &serving.attachment.interface);
            served.or_else(|| interface_for(self.pool_of(vip)?, self.protocol.own_eligibility(), vip))
        };
        self.fence.guarded.contains(&vip) && (!vip.is_link_local() || carrier() == Some(interface))
    }

    /// The routers on the VIP's segment, and the neighbours there that its pool names.
    fn routers_of(&self, vip: Vip) -> BTreeSet<IpAddr> {
        let Some((name, port)) = self.port_of(vip) else { return BTreeSet::new() };
        let pool = self.pool_of(vip);
        let uplink = pool.and_then(|pool| pool.uplink_of(vip));
        let is_near = |host: &&IpAddr| port.reaches(**host) || uplink.is_some_and(|uplink| uplink.holds(**host));
        let named = pool.into_iter().flat_map(|pool| &pool.neighbours).filter(is_near);
        let gateways = self.neighbours.routers.get(name).into_iter().chain(uplink.map(|uplink| &uplink.gateways));
        let all = gateways.flatten().chain(named).copied();
        all.filter(|router| router.is_ipv4() == vip.is_ipv4() && *router != vip.address()).collect()
    }

    /// The own address against which routers are checked for a VIP. `None` if they are not checked.
    fn check_source(&self, vip: Vip) -> Option<IpAddr> {
        self.pool_of(vip).filter(|pool| pool.verifies)?;
        self.port_of(vip)?.1.own_beside(vip.address())
    }

    /// The requests and echoes to send after the announcements of this step.
    pub(super) fn ask_neighbours(&mut self, now: Instant) -> Frames {
        self.neighbours.announced.extend(self.announcer.begun());
        for _ in 0..VIPS_AT_ONCE {
            let Some(vip) = self.neighbours.announced.pop_front() else { break };
            self.find_neighbours(now, vip);
        }
        let is_due = now >= self.neighbours.next_deadline();
        let room = if is_due { self.announcer.spare_room(now, self.vips.count()) } else { 0 };
        let mut frames = Frames::new();
        if room > 0 {
            frames = self.requests_to_send(now, room.min(REQUESTS_AT_ONCE));
        }
        if room > frames.len()
            && self.announcer.quiet_room(now) >= FRAMES_OF_A_TRY
            && let Some(one) = self.neighbours.checks.poll(now)
        {
            for (interface, frame) in self.try_router(one) {
                self.announcer.count(now, &interface, &frame);
                frames.push((interface, frame));
            }
        }
        let is_blocked = frames.is_empty() && self.neighbours.announced.is_empty();
        let pause = if is_blocked { NO_ROOM } else { MORE };
        self.neighbours.checks.forget_ended(now);
        let due = self.neighbours.next_deadline();
        self.timers.set(Timer::Neighbours, if due > now { due } else { now + pause });
        frames
    }

    /// The requests that are due and within all limits, `room` at most.
    fn requests_to_send(&mut self, now: Instant, room: usize) -> Frames {
        let rate = self.announcer.rate_per_neighbour(self.protocol.peers().count() + 1);
        let mut frames = Frames::new();
        for _ in 0..room {
            match self.neighbours.requests.poll(now, rate, |interface| self.announcer.quiet_room_on(now, interface)) {
                Some(Due::Request((vip, neighbour), mac)) => {
                    let Some((interface, port)) = self.port_of(vip) else { continue };
                    let Some(frame) = request(vip.address(), neighbour, mac, &port) else { continue };
                    let interface = interface.clone();
                    self.announcer.count(now, &interface, &frame);
                    frames.push((interface, frame));
                }
                Some(Due::Unanswered(pair)) => self.neighbours.users.forget(pair),
                None => break,
            }
        }
        frames
    }

    /// Asks one neighbour from a VIP, if this node has announced the VIP.
    fn ask_neighbour(&mut self, now: Instant, pair @ (vip, neighbour): Pair, mac: MacAddr) {
        let Some(interface) = self.port_of(vip).map(|(name, _)| name.clone()) else { return };
        let is_router = self.routers_of(vip).contains(&neighbour);
        self.neighbours.requests.queue(&interface, vip, is_router).ask(now, pair, Some(mac));
    }

    fn find_neighbours(&mut self, now: Instant, vip: Vip) {
        let Some(interface) = self.port_of(vip).map(|(name, _)| name.clone()) else { return };
        let routers = self.routers_of(vip);
        let own = (!routers.is_empty()).then(|| self.check_source(vip)).flatten();
        let Neighbours { users, requests, checks, .. } = &mut self.neighbours;
        for &router in &routers {
            // Other hosts with an entry for the VIP learn from a broadcast, too.
            requests.queue(&interface, vip, true).ask(now, (vip, router), None);
            own.into_iter().for_each(|own| checks.begin(now, (vip, router), own));
        }
        for (user, mac) in users.of(vip) {
            requests.queue(&interface, vip, routers.contains(&user)).ask(now, (vip, user), Some(mac));
        }
    }

    fn try_router(&mut self, Try { pair: (vip, router), own, mac, corrects }: Try) -> Frames {
        // A commit, a route or an address may have changed since the check began.
        let is_wanted = self.check_source(vip) == Some(own) && self.routers_of(vip).contains(&router);
        let Some((name, port)) = self.port_of(vip).filter(|_| is_wanted) else {
            self.neighbours.checks.end((vip, router));
            return Vec::new();
        };
        let Some(own_port) = self.eligibility.links.interfaces().get(name) else { return Vec::new() };
        let mut frames = Vec::new();
        if corrects {
            frames.push(announcement(&Announcement { iface: name.clone(), vip, form: Form::Request }, &port));
            frames.extend(request(vip.address(), router, None, &port));
        }
        match mac {
            Some(mac) => {
                frames.extend([vip.address(), own].into_iter().filter_map(|from| echo(from, router, mac, own_port)))
            }
            None => frames.extend(request(own, router, None, own_port)),
        }
        frames.into_iter().map(|frame| (name.clone(), frame)).collect()
    }

    /// Learns from a frame who uses a VIP, and where routers send its packets.
    pub(super) fn hear_neighbour(&mut self, now: Instant, interface: &InterfaceName, frame: &Frame) {
        // Nodes probe each other's VIPs without using them, and a former gateway forwards what still reaches it.
        let is_node = self.announcer.is_node(frame.source);
        let is_for_host =
            self.eligibility.links.interfaces().get(interface).is_some_and(|it| it.mac == frame.destination);
        // A switch floods frames for a dead host's MAC address.
        if let Body::Echo(echo) = frame.body
            && echo.is_reply()
            && !is_node
            && (is_for_host || self.macs.on_host.held.contains(&frame.destination))
        {
            let (router, destination) = echo.ends();
            self.neighbours.checks.replied(now, router, destination);
        }
        let Some(exchange @ Exchange { sender, mac, target, is_request }) = Exchange::of(frame) else { return };
        self.hear_gateway(now, interface, &exchange);
        if !is_request {
            self.neighbours.checks.resolved(sender, mac, target);
        }
        let Some(vip) = Vip::new(target).ok().filter(|vip| self.is_vip_on(interface, *vip)) else { return };
        if !is_request {
            // The kernel asked from the VIP, and so gave the neighbour the host's own MAC address instead of the virtual one.
            if !self.neighbours.requests.answered((vip, sender)) && is_for_host && self.macs.on_host.vips.contains(&vip)
            {
                self.ask_neighbour(now, (vip, sender), mac);
            }
        } else if !is_node {
            self.neighbours.users.saw(now, (vip, sender), mac, self.vips.serves(vip));
        }
    }

    /// Reads a peer's message. A user of this node's VIP that comes late gets its request now.
    pub(super) fn learn_users(&mut self, now: Instant, content: &[u8]) {
        for (pair, mac) in self.neighbours.users.receive(now, content, |vip| self.fence.guarded.contains(&vip)) {
            self.ask_neighbour(now, pair, mac);
        }
    }

    /// An owner names all users of its VIPs now and then, and at once when a node joins. That node knows no users, and may get a VIP right
    /// away. So the other nodes also name the users of its VIPs, and of VIPs without an owner.
    fn tell_all_users(&mut self, now: Instant) {
        let Some(view) = self.protocol.accepted() else { return };
        let Telling { view: last, at, told } = &self.neighbours.telling;
        let is_new_view = *last != Some(view.id());
        if !is_new_view && now < *at {
            return;
        }
        let epochs: BTreeMap<NodeName, u64> =
            view.members().iter().map(|(name, it)| (name.clone(), it.epoch)).collect();
        let is_untold = |name: &NodeName| name != self.protocol.me() && epochs.get(name) != told.get(name);
        let has_untold = epochs.keys().any(is_untold);
        let is_needed = |vip: &Vip| match self.owner(*vip) {
            _ if self.vips.serves(*vip) => has_untold || !is_new_view,
            Some(owner) => is_untold(owner),
            None => has_untold,
        };
        let needed = self.neighbours.users.vips().filter(is_needed).collect();
        let Neighbours { users, telling, .. } = &mut self.neighbours;
        users.tell_all(&needed);
        (telling.view, telling.at) = (Some(view.id()), now + if is_new_view { TELL_ALL.0 } else { TELL_ALL.1 });
        if !is_new_view {
            telling.told = epochs;
        }
    }

    /// The message about users for a heartbeat. Each one travels for two heartbeats, so that it survives a lost datagram.
    pub(super) fn users_message(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.tell_all_users(now);
        let Neighbours { users, message, .. } = &mut self.neighbours;
        if message.as_ref().is_none_or(|(_, until)| now >= *until) {
            let until = now + self.protocol.timing().heartbeat * 2;
            *message = users.next_message().map(|content| (Kind::Users.message(&content), until));
        }
        let (message, _) = self.neighbours.message.as_ref()?;
        (self.level(now) >= Level::SECOND).then(|| message.clone())
    }

    /// VIPs of this node whose packets a router sends elsewhere. Each text continues a sentence that begins with this node's name.
    pub(super) fn lagging_routers(&self) -> impl Iterator<Item = (Vip, String)> + '_ {
        let lagging = self.neighbours.checks.lags().iter().filter(|(_, lag)| lag.until.is_none());
        lagging
            .map(|((vip, router), _)| (*vip, format!("serves it, but the router {router} sends its packets elsewhere")))
    }
}
