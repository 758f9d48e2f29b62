//! Everything that this node sends and learns by ARP and neighbour discovery.
//!
//! `announcer` schedules all frames within the rate limits, replies to requests and detects address
//! conflicts. `neighbours` corrects hosts that ignore announcements, `owner_probes` checks other
//! owners, and `virtual_macs` handles MAC addresses that move with VIPs.
//!
//! There are three kinds of probes. A *conflict probe* checks that a VIP is free before it starts
//! here. An *owner probe* checks that a peer answers for its VIP. A *host probe* checks for the
//! datapath whether a silent peer's host is alive.

mod announcer;
mod neighbours;
mod owner_probes;
mod user_messages;
mod virtual_macs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use announcer::{Announcer, Frames};
use neighbours::Neighbours;
use owner_probes::OwnerProbes;
use virtual_macs::OwnMacs;

use super::cluster::Received;
use super::context::Context;
use super::event::LocalInterface;
use super::host::VirtualMacs;
use super::ownership::{Attachment, Serving};
use super::timer::earliest;
use rendezvip_announce::conflict::{Claim, ForeignClaim};
use rendezvip_announce::repeats::Contact;
use rendezvip_announce::responder::asked_for;
use rendezvip_announce::router_check::Lag;
use rendezvip_announce::users::{Users, VipUser};
use rendezvip_manifest::desired::Attach;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::extension::Kind;
use rendezvip_wire::frame::Frame;
use rendezvip_wire::vrrp;

/// Maximum number of contradictions in a record.
const MAX_CONTRADICTIONS: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Advertiser {
    announcer: Announcer,
    neighbours: Neighbours,
    owner_probes: OwnerProbes,
    macs: OwnMacs,
    /// When this node last heard any peer.
    heard_peer_at: Instant,
    /// When this node last began to announce a VIP.
    announced_at: Instant,
}

impl Advertiser {
    // ---- Reading ----

    pub(crate) fn next_deadline(&self) -> Instant {
        earliest([
            self.announcer.next_deadline(),
            self.neighbours.next_deadline(),
            self.owner_probes.next_deadline(),
            self.macs.next_deadline(),
        ])
    }

    /// Whether frames are due but postponed: probes of owners, or requests at a rate limit.
    pub(crate) fn has_postponed_frames(&self, now: Instant) -> bool {
        self.announcer.are_owner_probes_due(now) || self.neighbours.next_work(now) <= now
    }

    pub(crate) const fn virtual_macs(&self) -> &Arc<VirtualMacs> {
        self.macs.on_host()
    }

    /// Number of times so far that probes have found a VIP free.
    pub(crate) const fn free_vips_found(&self) -> u64 {
        self.announcer.free_vips_found()
    }

    /// The host outside the cluster that claims the VIP.
    pub(crate) fn foreign_claim(&self, vip: Vip) -> Option<ForeignClaim> {
        self.announcer.foreign_claim(vip)
    }

    pub(crate) fn foreign_claims(&self) -> impl Iterator<Item = (Vip, ForeignClaim)> {
        self.announcer.foreign_claims()
    }

    /// The neighbours that have asked for VIPs.
    pub(crate) const fn users(&self) -> &Users {
        self.neighbours.users()
    }

    /// Routers that send the packets of this node's VIPs elsewhere, or did a moment ago.
    pub(crate) fn lagging_routers(&self) -> &BTreeMap<VipUser, Lag> {
        self.neighbours.lagging_routers()
    }

    /// VIPs for which the network shows something else than the view says. Each text continues a
    /// sentence that begins with this node's name.
    pub(crate) fn contradictions(&self, context: Context<'_>) -> BTreeMap<Vip, String> {
        let Context { cluster, health, .. } = context;
        // An address on `lo` is normal for real servers behind a load balancer, so only the other
        // interfaces count.
        let duplicates = health
            .foreign_vips()
            .iter()
            .filter(|vip| {
                health.interfaces().values().any(|port| port.own.contains(&vip.address()))
            })
            .filter(|vip| cluster.other_owner(**vip).is_some())
            .map(|vip| (*vip, "has the address as well, and not by rendezvip".to_owned()));
        let shared_macs = self
            .foreign_claims()
            .filter(|(_, claim)| self.virtual_macs().held.contains(&claim.mac))
            .map(|(vip, claim)| {
                (vip, format!("serves it, but a VRRP router also sends from {}", claim.mac))
            });
        let routers = self.lagging_routers().iter().filter(|(_, lag)| lag.until.is_none());
        let routers = routers.map(|((vip, router), _)| {
            (*vip, format!("serves it, but the router {router} sends its packets elsewhere"))
        });
        let probed = self
            .announcer
            .contradictions()
            .map(|(vip, found)| (vip, owner_probes::describe(cluster, vip, found)));
        duplicates
            .chain(shared_macs)
            .chain(routers)
            .chain(neighbours::vips_on_silent_interfaces(context))
            .chain(probed)
            .take(MAX_CONTRADICTIONS)
            .collect()
    }

    // ---- The host ----

    /// Sets the maximum numbers of all frames and of later announcements a second, on each
    /// interface.
    pub(crate) fn set_rates(&mut self, rate: u32, refresh: u32) {
        self.announcer.set_rates(rate, refresh);
    }

    pub(crate) fn set_interfaces(
        &mut self,
        now: Instant,
        interfaces: &BTreeMap<InterfaceName, LocalInterface>,
    ) {
        self.announcer.set_interfaces(now, interfaces);
        self.owner_probes.choose_soon(now);
    }

    pub(crate) fn port_changed(&mut self, now: Instant) {
        self.announcer.port_changed(now);
    }

    // ---- This node's VIPs ----

    /// Returns whether conflict probes have shown that no other host has the VIP. Until then, each
    /// call keeps the probes going.
    pub(crate) fn probe_until_free(
        &mut self,
        now: Instant,
        interface: &InterfaceName,
        vip: Vip,
    ) -> bool {
        self.announcer.probe_until_free(now, interface, vip)
    }

    /// Begins the announcements of VIPs that have just started.
    pub(crate) fn announce(&mut self, now: Instant, vips: Vec<(Vip, Attachment)>) {
        let mut by_interface: BTreeMap<InterfaceName, Vec<Vip>> = BTreeMap::new();
        for (vip, attachment) in vips {
            self.announcer.use_mac(vip, attachment.mac);
            by_interface.entry(attachment.interface).or_default().push(vip);
        }
        for (interface, vips) in by_interface {
            self.announcer.announce(now, &interface, &vips);
            self.announced_at = now;
        }
    }

    pub(crate) fn announce_again(&mut self, now: Instant, vips: &[Vip]) {
        self.announcer.announce_again(now, vips);
    }

    /// Cancels all frames for a VIP that this node no longer answers for.
    pub(crate) fn release(&mut self, vip: Vip) {
        self.announcer.release(vip);
        self.neighbours.release(vip);
    }

    /// Forgets probes and conflicts of an address that is no longer a VIP here.
    pub(crate) fn forget(&mut self, vip: Vip) {
        self.announcer.forget(vip);
    }

    /// Discards the results of probes after the end of the lease, because the node may have been
    /// cut off.
    pub(crate) fn forget_probes(&mut self) {
        self.announcer.forget_probes();
        self.owner_probes.choose_at_once();
    }

    /// Ends all conflict probes, and forgets the replies of peers to earlier ones.
    pub(crate) fn cancel_conflict_probes(&mut self) {
        let no_vips = BTreeSet::new();
        self.announcer.set_starting(&no_vips);
    }

    pub(crate) fn apply_view(&mut self, context: Context<'_>) {
        self.announcer.set_starting(context.vips().starting());
        self.owner_probes.choose_soon(context.now);
    }

    /// Brings the virtual MAC addresses and the owner probes up to date, after the VIPs of a step
    /// are final.
    pub(crate) fn update(&mut self, context: Context<'_>) {
        if let Some(declared) = self.macs.read_generations(context.now, context.cluster)
            && self.announcer.set_virtual_macs(declared)
        {
            self.learn_peer_macs(context);
        }
        self.macs.update(context.now, context.ownership);
        if let Some((interface, vip)) = self.macs.next_reminder(context.now)
            && context.vips().is_announced(vip)
        {
            self.announcer.remind(context.now, &interface, vip, context.vips().count());
        }
        self.owner_probes.choose(context, &mut self.announcer);
        owner_probes::look_for_rivals(context, &mut self.announcer);
    }

    // ---- Frames for other parts ----

    /// Sends a frame before all others, as soon as `announce.rate` allows.
    pub(crate) fn send_urgently(&mut self, interface: &InterfaceName, frame: Frame) {
        self.announcer.send_urgently(interface, frame);
    }

    /// Sends a request for another host's address to each of these MAC addresses.
    pub(crate) fn probe_host(
        &mut self,
        interface: &InterfaceName,
        address: Vip,
        macs: Vec<MacAddr>,
    ) {
        self.announcer.ask_host(interface, address, macs.into_iter());
    }

    /// Whether a request of [`Self::probe_host`] is still queued, or left after `since`.
    pub(crate) fn has_probed_host_after(&self, address: Vip, since: Instant) -> bool {
        self.announcer.asks_host_after(address, since)
    }

    // ---- Heartbeats ----

    pub(crate) fn receive_heartbeat(
        &mut self,
        context: Context<'_>,
        received: Received<'_>,
        contact: Contact,
    ) {
        self.repeat_lost_announcements(context);
        self.announcer.heard_peer(context.now, received.from, contact);
        for content in received.messages(Kind::Users) {
            self.neighbours.receive_users(context, &self.announcer, content);
        }
        if received.heartbeat.record.is_some() || received.messages(Kind::Record).next().is_some() {
            self.learn_peer_macs(context);
        }
    }

    /// If no heartbeat arrived for a while, the switch may have dropped this node's announcements
    /// as well.
    fn repeat_lost_announcements(&mut self, context: Context<'_>) {
        let timing = context.cluster.timing();
        let was_cut_off = context.now > self.heard_peer_at + timing.silence;
        // `announced_at` is only the start of an announcement, whose later frames may be lost too.
        let has_announced_meanwhile = self.announced_at + timing.heartbeat > self.heard_peer_at;
        self.heard_peer_at = context.now;
        if was_cut_off && has_announced_meanwhile {
            self.announce_again(context.now, &context.vips().announced());
        }
    }

    /// Reads the MAC addresses in the peers' records and beacons, so that their frames never count
    /// as those of foreign hosts.
    pub(crate) fn learn_peer_macs(&mut self, context: Context<'_>) {
        let protocol = context.protocol();
        let records = protocol.peer_names().filter_map(|name| protocol.record_of(name));
        let macs = records.flat_map(|record| record.macs.iter().copied().map(MacAddr));
        self.announcer
            .set_peers(context.now, macs.chain(context.ownership.beacon_macs()).collect());
        self.owner_probes.choose_soon(context.now);
    }

    /// The message that tells peers which neighbours use which VIP.
    pub(crate) fn users_message(&mut self, context: Context<'_>) -> Option<Vec<u8>> {
        self.neighbours.users_message(context)
    }

    // ---- Frames ----

    /// Notes a conflict if these bytes are the advertisement of a VRRP router that uses one of this
    /// node's virtual MAC addresses.
    pub(crate) fn look_for_vrrp(&mut self, now: Instant, interface: &InterfaceName, bytes: &[u8]) {
        if let Some(mac) = vrrp::advertiser(bytes)
            && let Some(vip) = self.macs.served_with(interface, mac)
        {
            self.announcer.heard_vrrp_router(now, interface, vip, mac);
        }
    }

    pub(crate) fn receive_frame(
        &mut self,
        context: Context<'_>,
        interface: &InterfaceName,
        frame: &Frame,
    ) {
        self.neighbours.receive_frame(
            context,
            &self.announcer,
            self.macs.on_host(),
            interface,
            frame,
        );
        let served_here = |vip: Vip| {
            context.vips().get(vip).filter(|serving| serving.attachment.interface == *interface)
        };
        if let Some(claim) = Claim::of(interface, frame)
            && neighbours::is_vip_on(context, interface, claim.vip)
        {
            self.announcer.receive_claim(context.now, &claim, served_here(claim.vip).is_some());
        }
        if let Some(vip) = asked_for(frame)
            && served_here(vip).is_some_and(does_daemon_reply)
        {
            self.announcer.reply(context.now, interface, vip, frame);
        }
    }

    /// Ends the probes whose time is over. Call this only when all received frames have been
    /// handled.
    pub(crate) fn frames_were_read(&mut self, now: Instant) {
        self.announcer.frames_were_read(now);
    }

    /// The frames to send now. Announcements come first.
    pub(crate) fn poll(&mut self, context: Context<'_>) -> Frames {
        let mut frames = self.announcer.poll(context.now);
        frames.extend(self.neighbours.poll(context, &mut self.announcer));
        if context.vips().alone().is_empty() {
            return frames;
        }
        // Both nodes of a pair may serve a VIP without a view. A claim to a VIP that the peer will
        // keep would attract the peer's clients, and this host would reset their connections.
        frames.retain(|(interface, frame)| {
            !Claim::of(interface, frame)
                .is_some_and(|claim| context.ownership.is_about_to_yield(context.now, claim.vip))
        });
        frames
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.announcer.retain_peers(is_peer);
    }
}

/// Whether the daemon replies to requests for a served VIP, in place of the kernel.
const fn does_daemon_reply(serving: &Serving) -> bool {
    match serving.attachment.attach {
        // A VIP has a local route before its address. With the route alone, the kernel replies only
        // for IPv4, and only without `arp_ignore`; two equal replies do no harm. The kernel also
        // cannot reply with a virtual MAC address.
        Attach::Interface => {
            serving.announced && (!serving.attached || serving.attachment.mac.is_some())
        }
        Attach::Loopback | Attach::None => serving.attached,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{SingleNode, eth0, interfaces, vip};
    use rendezvip_announce::frames::request;
    use rendezvip_announce::responder::answer;
    use std::collections::BTreeSet;

    const OTHER_HOST: MacAddr = MacAddr([2, 0, 0, 0, 0, 9]);

    fn advertiser(node: &SingleNode) -> Advertiser {
        let mut advertiser = Advertiser::default();
        advertiser.set_interfaces(node.now, &interfaces(true));
        advertiser
    }

    #[test]
    fn released_vip_is_not_announced() {
        let mut node = SingleNode::serving("addresses: [10.99.0.100, 10.99.0.101]");
        let mut advertiser = advertiser(&node);
        advertiser.announce(
            node.now,
            node.ownership.mark_announced(vec![vip("10.99.0.100"), vip("10.99.0.101")]),
        );
        advertiser.release(vip("10.99.0.100"));
        let frames = advertiser.poll(node.context_after(0));
        let claimed: BTreeSet<Vip> = frames
            .iter()
            .map(|(interface, frame)| Claim::of(interface, frame).unwrap().vip)
            .collect();
        assert_eq!(claimed, [vip("10.99.0.101")].into());
    }

    #[test]
    fn daemon_replies_where_kernel_does_not() {
        let vip = vip("10.99.0.100");
        let client = LocalInterface::with_mac(OTHER_HOST);
        let request =
            request("10.99.0.200".parse().unwrap(), vip.address(), None, &client).unwrap();
        for (attach, interface, replies) in
            [("interface", "eth0", 0), ("loopback", "eth0", 1), ("loopback", "eth1", 0)]
        {
            let mut node = SingleNode::serving(&format!("addresses: [{vip}], attach: {attach}"));
            node.ownership.mark_attached(&[vip]);
            node.ownership.mark_announced(vec![vip]);
            let mut advertiser = advertiser(&node);
            advertiser.receive_frame(node.context_after(0), &interface.parse().unwrap(), &request);
            assert_eq!(
                advertiser.poll(node.context_after(0)).len(),
                replies,
                "{attach}, {interface}"
            );
        }
    }

    /// The owner's last frame from the virtual address is read after the commit that removes it.
    #[test]
    fn former_virtual_mac_is_not_foreign() {
        let vip = vip("10.99.0.100");
        let mut node = SingleNode::new("addresses: [10.99.0.100], virtualMac: auto");
        let owner = LocalInterface::with_mac(node.cluster.pool_of(vip).unwrap().macs[&vip]);
        let frame = request(vip.address(), [10, 99, 0, 1].into(), None, &owner).unwrap();
        let mut advertiser = advertiser(&node);
        advertiser.update(node.context_after(0));
        node.commit("addresses: [10.99.0.100]");
        for (millis, is_foreign) in [(0, false), (1_000, false), (6_000, true)] {
            advertiser.update(node.context_after(millis));
            advertiser.receive_frame(node.context_after(millis), &eth0(), &frame);
            assert_eq!(advertiser.foreign_claim(vip).is_some(), is_foreign, "after {millis} ms");
        }
    }

    #[test]
    fn answered_probe_blocks_the_start() {
        let vip = vip("10.99.0.100");
        let node = SingleNode::new("addresses: [10.99.0.100]");
        let mut advertiser = advertiser(&node);
        assert!(!advertiser.probe_until_free(node.now, &eth0(), vip));
        advertiser.frames_were_read(node.now);
        let (_, probe) = advertiser.poll(node.context_after(0)).remove(0);
        let reply = answer(&probe, &LocalInterface::with_mac(OTHER_HOST), |_| true).unwrap();
        advertiser.receive_frame(node.context_after(1), &eth0(), &reply);
        for millis in (100..2_000).step_by(100) {
            let context = node.context_after(millis);
            advertiser.frames_were_read(context.now);
            advertiser.poll(context);
            assert!(!advertiser.probe_until_free(context.now, &eth0(), vip));
        }
        assert_eq!(advertiser.foreign_claim(vip).unwrap().mac, OTHER_HOST);
    }
}
