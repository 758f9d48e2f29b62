//! Makes the neighbours of a VIP follow it to its new owner.
//!
//! Some hosts ignore announcements, but learn from an ordinary request. So after each announcement
//! the owner sends a request from the VIP to its routers and its known users. It then checks with
//! echo requests whether the routers have followed.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use super::announcer::{Announcer, Frames};
use super::user_messages::UserMessages;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::event::LocalInterface;
use crate::host::VirtualMacs;
use rendezvip_announce::frames::{Exchange, announcement, echo, request};
use rendezvip_announce::request_queues::RequestQueues;
use rendezvip_announce::requests::Due;
use rendezvip_announce::router_check::{Lag, RouterChecks, Try};
use rendezvip_announce::schedule::{Announcement, Form};
use rendezvip_announce::users::{Users, VipUser};
use rendezvip_manifest::desired::Pool;
use rendezvip_placement::interface_for;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};

/// Maximum numbers of VIPs to look up and of requests in one step, so that the next announcements
/// do not wait for them.
const VIPS_AT_ONCE: usize = 256;
const REQUESTS_AT_ONCE: usize = 64;
/// Delay of the next step if more work is due.
const PAUSE_IF_BUSY: Duration = Duration::from_millis(2);
/// Delay of the next step if the rate limits allow no frame.
const PAUSE_IF_BLOCKED: Duration = Duration::from_millis(20);

/// Maximum number of ARP frames in one try of a router check.
const FRAMES_OF_A_TRY: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Neighbours {
    users: Users,
    user_messages: UserMessages,
    requests: RequestQueues,
    router_checks: RouterChecks,
    /// VIPs that were announced and whose requests are not queued yet.
    just_announced: VecDeque<Vip>,
    next_poll: Option<Instant>,
}

impl Neighbours {
    pub(crate) fn next_deadline(&self) -> Instant {
        self.next_poll.unwrap_or(Instant::NEVER)
    }

    pub(crate) const fn users(&self) -> &Users {
        &self.users
    }

    pub(crate) fn lagging_routers(&self) -> &BTreeMap<VipUser, Lag> {
        self.router_checks.lags()
    }

    /// Cancels the requests and checks of a VIP that this node no longer answers for.
    pub(crate) fn release(&mut self, vip: Vip) {
        self.requests.released(vip);
        self.router_checks.released(vip);
    }

    /// When there is work to do, whether the rate limits allow it or not.
    pub(crate) fn next_work(&self, now: Instant) -> Instant {
        if !self.just_announced.is_empty() {
            return now;
        }
        self.requests.next_deadline().min(self.router_checks.next_deadline())
    }

    /// The requests and echoes to send after the announcements of this step. They count towards the
    /// announcer's limits.
    pub(crate) fn poll(&mut self, context: Context<'_>, announcer: &mut Announcer) -> Frames {
        let now = context.now;
        self.just_announced.extend(announcer.begun());
        for _ in 0..VIPS_AT_ONCE {
            let Some(vip) = self.just_announced.pop_front() else { break };
            if let Some(announced) = AnnouncedVip::of(context, announcer, vip) {
                self.queue_for_all(context, &announced);
            }
        }
        let mut frames = Frames::new();
        if now >= self.next_work(now) {
            let room = announcer.spare_room(now, context.vips().count());
            frames = self.due_requests(context, announcer, room.min(REQUESTS_AT_ONCE));
            if room > frames.len()
                && announcer.inspection_room(now) >= FRAMES_OF_A_TRY
                && let Some(attempt) = self.router_checks.poll(now)
            {
                for (interface, frame) in self.check_router(context, announcer, attempt) {
                    announcer.count(now, &interface, &frame);
                    frames.push((interface, frame));
                }
            }
        }
        self.router_checks.forget_ended(now);
        let next_work = self.next_work(now);
        let is_blocked = frames.is_empty() && self.just_announced.is_empty();
        let pause = if is_blocked { PAUSE_IF_BLOCKED } else { PAUSE_IF_BUSY };
        self.next_poll = Some(if next_work > now { next_work } else { now + pause });
        frames
    }

    /// The requests that are due and within all limits, `room` at most.
    fn due_requests(
        &mut self,
        context: Context<'_>,
        announcer: &mut Announcer,
        room: usize,
    ) -> Frames {
        let now = context.now;
        let rate = announcer.rate_per_neighbour(context.protocol().peer_names().count() + 1);
        let mut frames = Frames::new();
        for _ in 0..room {
            match self
                .requests
                .poll(now, rate, |interface| announcer.inspection_room_on(now, interface))
            {
                Some(Due::Request((vip, neighbour), mac)) => {
                    let Some(announced) = AnnouncedVip::of(context, announcer, vip) else {
                        continue;
                    };
                    let Some(frame) = request(vip.address(), neighbour, mac, &announced.port)
                    else {
                        continue;
                    };
                    let interface = announced.interface.clone();
                    announcer.count(now, &interface, &frame);
                    frames.push((interface, frame));
                }
                Some(Due::Unanswered(vip_user)) => self.users.forget(vip_user),
                None => break,
            }
        }
        frames
    }

    /// Queues a request to each router and each user of a VIP, and begins the checks of the
    /// routers.
    fn queue_for_all(&mut self, context: Context<'_>, announced: &AnnouncedVip<'_>) {
        let AnnouncedVip { vip, interface, .. } = *announced;
        let routers = announced.routers(context);
        for &router in &routers {
            // The request is a broadcast, so other hosts with an entry for the VIP learn from it
            // too.
            let is_router = true;
            self.requests.queue(interface, vip, is_router).ask(context.now, (vip, router), None);
            if let Some(own) = announced.control_address(context) {
                self.router_checks.begin(context.now, (vip, router), own);
            }
        }
        for (user, mac) in self.users.of(vip) {
            self.requests.queue(interface, vip, routers.contains(&user)).ask(
                context.now,
                (vip, user),
                Some(mac),
            );
        }
    }

    /// Queues a request to one neighbour, if this node has announced the VIP.
    fn queue_for_one(
        &mut self,
        context: Context<'_>,
        announcer: &Announcer,
        vip_user: VipUser,
        mac: MacAddr,
    ) {
        let (vip, neighbour) = vip_user;
        let Some(announced) = AnnouncedVip::of(context, announcer, vip) else { return };
        let is_router = announced.routers(context).contains(&neighbour);
        self.requests.queue(announced.interface, vip, is_router).ask(
            context.now,
            vip_user,
            Some(mac),
        );
    }

    /// The frames for one try of a router check.
    fn check_router(
        &mut self,
        context: Context<'_>,
        announcer: &Announcer,
        attempt: Try,
    ) -> Frames {
        let Try { vip_user: (vip, router), own, mac, corrects } = attempt;
        let announced = match AnnouncedVip::of(context, announcer, vip) {
            Some(announced)
                if announced.control_address(context) == Some(own)
                    && announced.routers(context).contains(&router) =>
            {
                announced
            }
            // A commit, a route or an address has changed since the check began.
            _ => {
                self.router_checks.end((vip, router));
                return Frames::new();
            }
        };
        let interface = announced.interface;
        let Some(host_port) = context.health.interfaces().get(interface) else {
            return Frames::new();
        };
        let mut frames = Vec::new();
        if corrects {
            frames.push(announcement(
                &Announcement { iface: interface.clone(), vip, form: Form::Request },
                &announced.port,
            ));
            frames.extend(request(vip.address(), router, None, &announced.port));
        }
        if let Some(router_mac) = mac {
            frames.extend(echo(vip.address(), router, router_mac, host_port));
            frames.extend(echo(own, router, router_mac, host_port));
        } else {
            frames.extend(request(own, router, None, host_port));
        }
        frames.into_iter().map(|frame| (interface.clone(), frame)).collect()
    }

    /// Learns from a frame who uses a VIP, and where routers send its packets.
    pub(crate) fn receive_frame(
        &mut self,
        context: Context<'_>,
        announcer: &Announcer,
        macs: &VirtualMacs,
        interface: &InterfaceName,
        frame: &Frame,
    ) {
        // Nodes probe each other's VIPs without using them, and a former gateway forwards what
        // still reaches it.
        let is_from_node = announcer.is_node(frame.source);
        let is_for_host = context
            .health
            .interfaces()
            .get(interface)
            .is_some_and(|port| port.mac == frame.destination);
        // A switch floods frames for a dead host's MAC address, so the destination matters.
        if let Body::Echo(echo) = frame.body
            && echo.is_reply()
            && !is_from_node
            && (is_for_host || macs.held.contains(&frame.destination))
        {
            let (router, destination) = echo.ends();
            self.router_checks.replied(context.now, router, destination);
        }
        let Some(Exchange { sender, mac, target, is_request }) = Exchange::of(frame) else {
            return;
        };
        if !is_request {
            self.router_checks.resolved(sender, mac, target);
        }
        let Ok(vip) = Vip::new(target) else { return };
        if !is_vip_on(context, interface, vip) {
            return;
        }
        if is_request {
            if !is_from_node {
                self.users.saw(context.now, (vip, sender), mac, context.vips().serves(vip));
            }
            return;
        }
        let has_daemon_asked = self.requests.answered((vip, sender));
        if !has_daemon_asked && is_for_host && macs.vips.contains(&vip) {
            // The kernel has asked from the VIP, and so gave the neighbour the host's own MAC
            // address instead of the virtual one.
            self.queue_for_one(context, announcer, (vip, sender), mac);
        }
    }

    /// Reads a peer's message. A new user of this node's VIP gets its request now.
    pub(crate) fn receive_users(
        &mut self,
        context: Context<'_>,
        announcer: &Announcer,
        content: &[u8],
    ) {
        for (vip_user, mac) in self
            .users
            .receive(context.now, content, |vip| context.ownership.guarded().contains(&vip))
        {
            self.queue_for_one(context, announcer, vip_user, mac);
        }
    }

    pub(crate) fn users_message(&mut self, context: Context<'_>) -> Option<Vec<u8>> {
        self.user_messages.next(context, &mut self.users)
    }
}

/// A VIP that this node serves and has announced.
struct AnnouncedVip<'a> {
    vip: Vip,
    interface: &'a InterfaceName,
    /// The interface, with the VIP's virtual MAC address if it has one.
    port: Cow<'a, LocalInterface>,
}

impl<'a> AnnouncedVip<'a> {
    fn of(context: Context<'a>, announcer: &'a Announcer, vip: Vip) -> Option<Self> {
        let serving = context.vips().get(vip).filter(|serving| serving.announced)?;
        let interface = &serving.attachment.interface;
        Some(Self { vip, interface, port: announcer.port(interface, vip)? })
    }

    /// The default gateways on the VIP's segment, and the neighbours there that its pool names.
    fn routers(&self, context: Context<'_>) -> BTreeSet<IpAddr> {
        let mut routers: BTreeSet<IpAddr> =
            context.health.gateways_on(self.interface).copied().collect();
        if let Some(pool) = declaring_pool(context.cluster, self.vip) {
            routers.extend(pool.neighbours.iter().filter(|host| self.port.reaches(**host)));
            if let Some(uplink) = pool.uplink_of(self.vip) {
                routers.extend(&uplink.gateways);
                routers.extend(pool.neighbours.iter().filter(|host| uplink.holds(**host)));
            }
        }
        routers.retain(|router| {
            router.is_ipv4() == self.vip.is_ipv4() && *router != self.vip.address()
        });
        routers
    }

    /// The host's own address from which a second echo shows whether a router replies at all.
    /// `None` if routers are not checked.
    fn control_address(&self, context: Context<'_>) -> Option<IpAddr> {
        if !declaring_pool(context.cluster, self.vip)?.verifies {
            return None;
        }
        self.port.own_beside(self.vip.address())
    }
}

/// The VIPs that this node serves where no neighbour replies, each with a text for the status.
pub(super) fn vips_on_silent_interfaces(context: Context<'_>) -> Vec<(Vip, String)> {
    let mut vips = Vec::new();
    for interface in context.health.silent_interfaces(context.now, context.cluster) {
        let text = format!("serves it, but no peer, gateway or client replies on {interface}");
        for vip in context.vips().served_addresses() {
            if context
                .vips()
                .get(vip)
                .is_some_and(|serving| serving.attachment.interface == *interface)
            {
                vips.push((vip, text.clone()));
            }
        }
    }
    vips
}

/// The pool of a VIP. A node without a view may serve a VIP that only its newest generation
/// declares.
fn declaring_pool(cluster: &Cluster, vip: Vip) -> Option<&Pool> {
    cluster.pool_of(vip).or_else(|| cluster.newest()?.pool_of(vip))
}

/// Whether an address on this interface's segment is a VIP of the cluster.
pub(super) fn is_vip_on(context: Context<'_>, interface: &InterfaceName, vip: Vip) -> bool {
    if !context.ownership.guarded().contains(&vip) {
        return false;
    }
    if !vip.is_link_local() {
        return true;
    }
    // On another segment, any host may have the same link-local address.
    if let Some(serving) = context.vips().get(vip) {
        return serving.attachment.interface == *interface;
    }
    let Some(pool) = declaring_pool(context.cluster, vip) else { return false };
    interface_for(pool, context.protocol().own_eligibility(), vip) == Some(interface)
}
