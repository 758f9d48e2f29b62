//! The host's handling of packets: addresses on `lo`, routes, source addresses, and connections
//! that outlive a move of their VIP.
//!
//! An open connection continues at the node that accepted it, for the pool's `handover.linger`
//! (`kept`). Its packets reach the new owner, which does not know it. So the owner forwards them to
//! the VIP's *holders*: nodes that may have connections of a VIP that they no longer own
//! (`holders`). No node needs to know the history of a VIP.
//!
//! A connection that no node knows must be reset, or its client waits for a quarter of an hour.
//! Only the owner can tell, so the kernels of holders send their resets to the owner. It resets the
//! connection once each holder has sent one.
//!
//! | a VIP on this host is | if |
//! | --- | --- |
//! | kept | it has moved away, and its connections continue here |
//! | closed | the host still has its address, but must accept no new clients of it |
//! | stranded | it is kept, and the host has no link to its clients |
//! | abandoned | its connections are lost for good, so the agent closes their sockets |
//! | interrupted | its packets stopped arriving for a time, which only matters to the status |

mod abandoned;
mod blocked_paths;
mod former_vips;
mod forwarding;
mod holders;
mod host_probes;
mod interruptions;
mod kept;
mod layout;
mod routes;
mod servers;
mod spread;
mod stranded;
mod successors;

pub(super) use host_probes::{HostProbe, ProbedAfter};
pub(super) use interruptions::Interruptions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abandoned::Abandoned;
use holders::Holders;
use kept::KeptConnections;
use routes::Routes;
use spread::{NewView, Spreads};
use stranded::Stranded;
use successors::Successors;

use super::cluster::{Cluster, PlacedView, Received};
use super::context::Context;
use super::host::{ForwardingTables, UplinkRoute};
use super::ownership::{Attachment, StopCause, Stopped};
use super::timer::earliest;
use rendezvip_manifest::desired::Attach;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_placement::senders::Senders;
use rendezvip_placement::{Owners, interface_for};
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::{Family, Findings};
use rendezvip_wire::frame::Frame;

/// The versions of everything that the forwarding depends on. Computing it takes milliseconds with
/// many VIPs.
#[derive(Debug, Default, PartialEq)]
struct ForwardingInputs {
    views: u64,
    served_vips: u64,
    ended_lingers: u64,
    kept: u64,
    holders: u64,
    loopback: u64,
    findings: u64,
    offered_without_view: Vec<Vip>,
    successors: Successors,
}

#[derive(Debug, Default)]
pub(super) struct Datapath {
    kept: KeptConnections,
    stranded: Stranded,
    abandoned: Abandoned,
    interruptions: Interruptions,
    holders: Holders,
    spreads: Spreads,
    routes: Routes,
    on_loopback: Arc<BTreeSet<Vip>>,
    /// Grows whenever `on_loopback` changes.
    loopback_version: u64,
    /// `None` until the agent has reported its findings.
    findings: Option<Findings>,
    /// Grows with each report of findings.
    findings_version: u64,
    forwarding: Arc<ForwardingTables>,
    forwarding_inputs: ForwardingInputs,
}

impl Datapath {
    pub(crate) fn new(started_at: Instant) -> Self {
        Self { interruptions: Interruptions::new(started_at), ..Self::default() }
    }

    // ---- Reading ----

    pub(crate) const fn interruptions(&self) -> &Interruptions {
        &self.interruptions
    }

    pub(crate) const fn on_loopback(&self) -> &Arc<BTreeSet<Vip>> {
        &self.on_loopback
    }

    pub(crate) const fn abandoned(&self) -> &Arc<BTreeSet<Vip>> {
        self.abandoned.vips()
    }

    pub(crate) const fn forwarding(&self) -> &Arc<ForwardingTables> {
        &self.forwarding
    }

    pub(crate) const fn findings(&self) -> Option<&Findings> {
        self.findings.as_ref()
    }

    pub(crate) const fn senders(&self) -> &Arc<Senders> {
        self.routes.senders()
    }

    pub(crate) const fn uplink_routes(&self) -> &Arc<BTreeSet<UplinkRoute>> {
        self.routes.of_uplinks()
    }

    /// Whether this VIP has connections here although it moved away.
    pub(crate) fn keeps_connections(&self, vip: Vip) -> bool {
        self.kept.contains(vip)
    }

    /// Whether connections here wait for the link to their clients.
    pub(crate) fn has_stranded_connections(&self) -> bool {
        !self.stranded.is_empty()
    }

    pub(crate) fn kept_connections(&self) -> impl Iterator<Item = (Vip, Instant)> + '_ {
        self.kept.with_ends()
    }

    /// Whether this node serves a share of the clients of a pool with `spread`, as its owner or
    /// not.
    pub(crate) fn serves_spread_clients(&self) -> bool {
        !self.spreads.own().is_empty()
    }

    /// The VIPs with `spread` of whose clients this node serves a share.
    pub(crate) const fn shared_vips(&self) -> &BTreeSet<Vip> {
        self.spreads.own()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        earliest([
            self.next_expiry(),
            self.holders.next_deadline(),
            self.stranded.next_deadline(),
            self.abandoned.next_deadline(),
        ])
    }

    /// The next time at which the forwarding changes by itself. The holders' deadline is missing
    /// here, because it passes many times while a host is probed.
    fn next_expiry(&self) -> Instant {
        self.kept.next_deadline().min(self.spreads.next_deadline())
    }

    // ---- Connections on this host ----

    /// Lets the connections of a VIP that has just stopped continue here, if they can. Returns
    /// whether they do.
    pub(crate) fn keep_connections(&mut self, context: Context<'_>, stopped: &Stopped) -> bool {
        if matches!(stopped.cause, StopCause::Moved) {
            self.spreads.hand_over(stopped.vip, context.now + stopped.attachment.accepts);
        }
        match stopped.cause {
            StopCause::Moved | StopCause::LeaseLost => {
                self.try_keep(context, stopped.vip, &stopped.attachment)
            }
            StopCause::EndsAlone => self.keep_after_serving_alone(context, stopped),
            StopCause::Restarts | StopCause::Undeclared => false,
        }
    }

    /// Handles a VIP that was served without a view. The last view may name an owner that is dead,
    /// so only the peers' own lists can show that the VIP has a successor.
    fn keep_after_serving_alone(&mut self, context: Context<'_>, stopped: &Stopped) -> bool {
        let vip = stopped.vip;
        self.abandoned.watch_after_fault(context.now, vip);
        let successors = Successors::find(context);
        let Some(generation) = successors.generation(context.cluster) else { return false };
        let Some(pool) = generation.pool_of(vip) else { return false };
        let fails = context.health.fails(pool);
        // No VIP fails back to a stale node, and none to a service that has just failed.
        let is_stale = context.protocol().lead().awaited_lead(context.now).is_some();
        if successors.are_listed() && (is_stale || fails) {
            self.abandoned.watch_after_handover(context.now, vip);
        }
        let hands_over = successors.are_listed() && !context.cluster.is_stopping();
        if pool.gateway || fails || (context.protocol().is_draining() && !hands_over) {
            return false;
        }
        let attachment = Attachment { accepts: Duration::ZERO, ..stopped.attachment.clone() };
        self.kept.try_keep(context, vip, &attachment)
    }

    fn try_keep(&mut self, context: Context<'_>, vip: Vip, attachment: &Attachment) -> bool {
        let is_kept = self.kept.try_keep(context, vip, attachment);
        if !is_kept && attachment.attach == Attach::None {
            self.interruptions.record(vip, context.now);
        }
        // A stopping daemon leaves the connections of a pool with linger to the kernel.
        let is_left_to_kernel = context.cluster.is_stopping() && !attachment.linger.is_zero();
        if !is_left_to_kernel {
            self.abandoned.watch(context, vip);
        }
        is_kept
    }

    pub(crate) fn drop_connections(&mut self, vips: &[Vip]) {
        for vip in vips {
            self.kept.remove(*vip);
        }
    }

    /// Adopts the VIPs that an earlier run of the daemon left on the host for their connections.
    pub(crate) fn restore_connections(
        &mut self,
        now: Instant,
        vips: &BTreeMap<Vip, Instant>,
        is_offered: impl Fn(Vip) -> bool,
    ) {
        self.kept.restore(now, vips, is_offered);
        for vip in vips.keys() {
            self.interruptions.note_survived_restart(*vip);
            self.abandoned.watch_after_handover(now, *vip);
        }
    }

    /// Watches the VIPs that the last run of the daemon has saved as its own. If that run crashed,
    /// their sockets are still open, and have to be closed unless the VIP returns.
    pub(crate) fn restore_sockets(&mut self, now: Instant, me: &NodeName, last_owners: &Owners) {
        for (vip, _) in last_owners.iter().filter(|(_, owner)| *owner == me) {
            self.abandoned.watch_after_fault(now, *vip);
        }
    }

    /// Takes the agent's count of the VIPs with open connections. Returns the kept VIPs that have
    /// none left, each with the time until which the host should still accept its traffic.
    pub(crate) fn set_connected(
        &mut self,
        now: Instant,
        vips: BTreeSet<Vip>,
    ) -> Vec<(Vip, Instant)> {
        let unused = self.kept.set_connected(now, vips);
        for (vip, _) in &unused {
            self.interruptions.record(*vip, now);
            // An address on `lo` still serves this host's programs, which may just have connected.
            if self.on_loopback.contains(vip) {
                self.abandoned.forget(*vip);
            }
        }
        unused
    }

    /// Gives up the kept VIPs whose packets cannot reach this node, so that their connections end
    /// on this side too. Returns them like [`Self::set_connected`].
    pub(crate) fn end_unreachable(&mut self, context: Context<'_>) -> Vec<(Vip, Instant)> {
        let mut ended = self.end_stranded(context);
        ended.extend(self.end_behind_blocked_paths(context.now, context.cluster));
        for (vip, _) in &ended {
            self.interruptions.record(*vip, context.now);
        }
        ended
    }

    fn end_stranded(&mut self, context: Context<'_>) -> Vec<(Vip, Instant)> {
        let overdue = self.stranded.take_overdue(context, &self.kept);
        if overdue.is_empty() {
            return Vec::new();
        }
        let mut ended = self.kept.end_if(context.now, |vip| overdue.binary_search(&vip).is_ok());
        for (vip, accepts_until) in &mut ended {
            // No packet is on its way through a lost link.
            *accepts_until = context.now;
            self.abandoned.watch(context, *vip);
        }
        ended
    }

    fn end_behind_blocked_paths(&mut self, now: Instant, cluster: &Cluster) -> Vec<(Vip, Instant)> {
        let protocol = cluster.protocol();
        let avoids_me = |peer: &NodeName, family: Family| {
            let findings = protocol.record_of(peer).and_then(|record| record.forwarding.as_ref());
            findings.is_some_and(|findings| findings.avoids(cluster.me(), family))
        };
        // There may be thousands of kept VIPs, and blocked paths are rare.
        let mut peers = protocol.peer_names();
        if !peers.any(|peer| avoids_me(peer, Family::V4) || avoids_me(peer, Family::V6)) {
            return Vec::new();
        }
        self.kept.end_if(now, |vip| {
            cluster
                .other_owner(vip)
                .is_some_and(|owner| avoids_me(owner, Family::of(vip.address())))
        })
    }

    /// Follows the end of the lease. Other nodes may now serve new clients of every VIP, so only
    /// open connections continue here.
    pub(crate) fn refuse_new_clients(&mut self, context: Context<'_>) {
        self.interruptions.lose_lease(context.now);
        for vip in self.spreads.clear() {
            if !self.kept.contains(vip) {
                self.keep_spread_connections(context, vip);
            }
        }
        self.kept.close_all(context.now, |vip| {
            context.cluster.in_force().is_some_and(|generation| generation.is_on_demand(vip))
        });
    }

    /// Determines the servers of each pool with `spread` in a view that was just accepted.
    pub(crate) fn choose_servers(
        &mut self,
        context: Context<'_>,
        placed: &PlacedView,
        were_vips_served: bool,
    ) -> Vec<HostProbe> {
        let change = self.spreads.apply_view(NewView {
            now: context.now,
            cluster: context.cluster,
            placed,
            holders: &self.holders,
            were_vips_served,
        });
        let mut probes = Vec::new();
        for (node, vips) in &change.departed_peers {
            probes.extend(self.holders.add_former_owner(context, node, vips));
        }
        for vip in change.lost_vips {
            if !context.vips().serves(vip) {
                self.keep_spread_connections(context, vip);
            }
        }
        probes
    }

    /// Keeps the connections of a VIP of whose clients this node no longer has a share.
    fn keep_spread_connections(&mut self, context: Context<'_>, vip: Vip) {
        let Some(pool) = context.cluster.pool_of(vip) else { return };
        let Some(interface) = interface_for(pool, context.protocol().own_eligibility(), vip) else {
            return;
        };
        let mut attachment = Attachment::new(interface, pool, vip);
        if self.on_loopback.contains(&vip) {
            // A commit that ends `spread` may also change the attach mode, but the connections need
            // the address where it is.
            attachment.attach = Attach::Loopback;
        }
        self.try_keep(context, vip, &attachment);
    }

    // ---- Connections on other hosts ----

    pub(crate) fn set_findings(&mut self, findings: Findings) {
        self.findings = Some(findings);
        self.findings_version += 1;
    }

    /// The holders of each VIP, this node included. Only the decisions about a roster need them.
    pub(crate) fn holders_in_roster(&self, cluster: &Cluster) -> BTreeMap<NodeName, BTreeSet<Vip>> {
        let mut holders = BTreeMap::new();
        let Some(generation) = cluster.in_force().filter(|it| it.desired.has_roster()) else {
            return holders;
        };
        if !self.holders.is_empty() {
            let vips = generation.ranking.vips().iter().map(|ranked| ranked.vip).collect();
            holders = self.holders.among(cluster.protocol(), generation, &vips);
        }
        holders.insert(cluster.me().clone(), self.kept.vips().collect());
        holders
    }

    /// Forwards unknown connections of a VIP that has just started to its previous owner.
    pub(crate) fn take_over_connections(
        &mut self,
        context: Context<'_>,
        from: &NodeName,
        vip: Vip,
    ) -> Option<HostProbe> {
        self.holders.add_former_owner(context, from, &[vip])
    }

    /// Returns whether the forwarding needs an update, even if the heartbeat only repeats the last.
    pub(crate) fn receive_heartbeat(&mut self, now: Instant, received: Received<'_>) -> bool {
        self.holders.receive_heartbeat(now, received)
    }

    /// Tells a peer, or all, of which VIPs this node is a holder.
    pub(crate) fn add_former_vips(&mut self, to: Option<&NodeName>, heartbeat: &mut Heartbeat) {
        self.holders.add_former_vips(to, heartbeat);
    }

    /// Checks whether the hosts of silent holders are alive. Call this only when all received
    /// frames have been handled.
    pub(crate) fn probe_silent_hosts(
        &mut self,
        context: Context<'_>,
        probed_after: ProbedAfter<'_>,
    ) -> Vec<HostProbe> {
        self.holders.check_silent(context, probed_after)
    }

    pub(crate) fn receive_frame(
        &mut self,
        context: Context<'_>,
        interface: &InterfaceName,
        frame: &Frame,
        probed_after: ProbedAfter<'_>,
    ) {
        self.holders.receive_frame(context, interface, frame, probed_after);
    }

    // ---- The state of the host ----

    /// Brings the forwarding and the routes up to date, after the VIPs of a step are final.
    pub(crate) fn update(&mut self, context: Context<'_>) {
        if context.protocol().lease().is_none() {
            self.abandoned.note_missing_lease(context.now);
        }
        self.update_forwarding(context);
        if context.now >= self.abandoned.next_deadline() {
            self.update_abandoned(context);
        }
        if let Some(generation) = context.cluster.in_force_or_newest() {
            self.routes.update(generation, context.vips());
            if context.protocol().lease().is_some() {
                self.interruptions
                    .regain_lease(context.now, || generation.desired.longest_patience());
            }
        }
    }

    fn update_abandoned(&mut self, context: Context<'_>) {
        let successors = &self.forwarding_inputs.successors;
        self.abandoned.update(context, successors, &self.kept, self.spreads.own());
    }

    /// Compiles the forwarding tables again, if anything that they depend on has changed.
    fn update_forwarding(&mut self, context: Context<'_>) {
        let Context { now, cluster, .. } = context;
        self.holders.forget_finished(now, cluster);
        let mut have_buckets_moved = false;
        if cluster.protocol().is_settled() {
            have_buckets_moved = self.spreads.take_over();
        }
        let has_expired = now >= self.next_expiry();
        let inputs = self.current_forwarding_inputs(context);
        if inputs == self.forwarding_inputs && !have_buckets_moved && !has_expired {
            return;
        }
        let has_kept_changed = inputs.kept != self.forwarding_inputs.kept;
        self.forwarding_inputs = inputs;

        let keeps_fewer = self.expire_connections(context);
        self.update_abandoned(context);
        self.compile_forwarding(context);
        if has_kept_changed || keeps_fewer {
            self.update_loopback(context);
        }
    }

    fn current_forwarding_inputs(&self, context: Context<'_>) -> ForwardingInputs {
        ForwardingInputs {
            views: context.cluster.views_accepted(),
            served_vips: context.vips().version(),
            ended_lingers: context.vips().ended_lingers(),
            kept: self.kept.version(),
            holders: self.holders.version(),
            loopback: self.loopback_version,
            findings: self.findings_version,
            offered_without_view: offered_without_view(context, &self.kept),
            successors: Successors::find(context),
        }
    }

    /// Ends the lingers that are over or obsolete. Returns whether a VIP is no longer kept.
    fn expire_connections(&mut self, context: Context<'_>) -> bool {
        let Context { now, cluster, .. } = context;
        for vip in self.kept.overdue(now) {
            self.interruptions.record(vip, now);
        }
        if let Some(generation) = cluster.in_force() {
            self.interruptions.retain(|vip| {
                generation.pool_of(vip).is_some_and(|pool| pool.attach == Attach::None)
            });
        }
        self.spreads.forget_earlier(now);
        self.kept.expire(now, |vip| {
            let is_back = context.vips().serves(vip) || self.spreads.own().contains(&vip);
            is_back || cluster.newest().is_some_and(|newest| !newest.declares(vip))
        })
    }

    fn compile_forwarding(&mut self, context: Context<'_>) {
        let cluster = context.cluster;
        let sources = forwarding::Sources {
            cluster,
            vips: context.vips(),
            kept: &self.kept,
            holders: &self.holders,
            spreads: &self.spreads,
            abandoned: &self.abandoned,
            successors: &self.forwarding_inputs.successors,
            findings: self.findings.as_ref(),
            on_loopback: &self.on_loopback,
        };
        let mut forwarding = sources.compile();
        forwarding.known_elsewhere.extend(&self.forwarding_inputs.offered_without_view);
        self.holders.set_former_vips(cluster.protocol(), &forwarding.kept);
        if forwarding != *self.forwarding {
            self.forwarding = Arc::new(forwarding);
        }
    }

    /// Determines the VIPs on `lo`. A VIP stays there while it is served or has connections here,
    /// even if its pool has changed.
    pub(crate) fn update_loopback(&mut self, context: Context<'_>) {
        let mut wanted = standby_on_loopback(context);
        for (vip, serving) in context.vips().served() {
            if serving.attachment.attach == Attach::Loopback {
                wanted.insert(vip);
            }
        }
        wanted.extend(self.kept.on_loopback());
        if wanted != *self.on_loopback {
            self.on_loopback = Arc::new(wanted);
            self.loopback_version += 1;
        }
    }
}

/// The on-demand addresses that this node offers but does not serve, until its first view. After a
/// restart, peers may still forward packets of these addresses here. A local pod would reset the
/// connections that it does not know, and those resets must not reach the clients.
fn offered_without_view(context: Context<'_>, kept: &KeptConnections) -> Vec<Vip> {
    // The tables that the agent wrote at its start must stay until it has named the kept VIPs.
    if kept.is_untouched() || context.cluster.in_force().is_some() {
        return Vec::new();
    }
    let newest = context.cluster.newest();
    let mut vips: Vec<Vip> = context.health.offered().collect();
    vips.retain(|vip| {
        !context.vips().serves(*vip) && newest.is_none_or(|newest| newest.is_on_demand(*vip))
    });
    vips
}

/// The VIPs of pools with `attach: loopback` are on every node that may own them, so that a
/// takeover changes no address. They are there even before the first view: after a power failure,
/// programs bind their VIPs before the other nodes are back.
fn standby_on_loopback(context: Context<'_>) -> BTreeSet<Vip> {
    let mut vips = BTreeSet::new();
    let Some(generation) = context.cluster.in_force_or_newest() else { return vips };
    let Some(me) = generation.desired.nodes.get(context.cluster.me()) else { return vips };
    for pool in generation.desired.pools.values() {
        if pool.attach == Attach::Loopback && me.weight > 0 && pool.selects(me) {
            vips.extend(&pool.addresses);
        }
    }
    vips.retain(|vip| {
        !context.health.foreign_vips().contains(vip) && !context.health.forbids(*vip)
    });
    vips
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{SingleNode, peer, vip};
    use crate::ownership::Change;

    /// A node that has lost its lease, and whether it keeps the connections of its VIP.
    fn after_lost_lease(pool: &str) -> (SingleNode, Datapath, bool) {
        let mut node = SingleNode::serving(pool);
        let mut datapath = Datapath::default();
        let [Change::Stopped(stopped)] = &node.ownership.stop_leased(&node.cluster)[..] else {
            panic!("one VIP stops")
        };
        let keeps = datapath.keep_connections(node.context_after(0), stopped);
        datapath.refuse_new_clients(node.context_after(0));
        datapath.update(node.context_after(0));
        (node, datapath, keeps)
    }

    #[test]
    fn connections_continue_until_linger_ends() {
        let (node, mut datapath, keeps) =
            after_lost_lease("addresses: [10.99.0.100], handover: {linger: 5s}");
        assert!(keeps);
        assert_eq!(datapath.forwarding().closed, [vip("10.99.0.100")].into());
        // The end of the patience changes nothing.
        datapath.update(node.context_after(3_000));
        assert_eq!(datapath.next_deadline(), node.context_after(5_000).now);
        datapath.update(node.context_after(5_000));
        assert_eq!(**datapath.forwarding(), ForwardingTables::default());
    }

    #[test]
    fn pool_without_linger_keeps_nothing() {
        let (_, datapath, keeps) =
            after_lost_lease("addresses: [10.99.0.100], handover: {linger: 0s}");
        assert!(!keeps && datapath.forwarding().kept.is_empty());
    }

    #[test]
    fn early_count_drops_no_vip() {
        let (node, mut datapath, _) = after_lost_lease("addresses: [10.99.0.100]");
        assert!(datapath.set_connected(node.context_after(999).now, BTreeSet::new()).is_empty());
        assert_eq!(datapath.set_connected(node.context_after(1_000).now, BTreeSet::new()).len(), 1);
    }

    #[test]
    fn silent_holder_only_wakes_the_node() {
        let node = SingleNode::serving("addresses: [10.99.0.100]");
        let mut datapath = Datapath::default();
        datapath.take_over_connections(node.context_after(0), &peer(), vip("10.99.0.100"));
        datapath.update(node.context_after(0));
        assert_eq!(datapath.forwarding().silent, [peer()].into());
        assert_eq!(datapath.next_deadline(), node.context_after(100).now);
        datapath.forwarding = Arc::default();
        datapath.update(node.context_after(200));
        assert!(datapath.forwarding().silent.is_empty(), "the forwarding was computed again");
    }

    /// The former owner stalls, sends one heartbeat before it notices the move, and stalls again.
    #[test]
    fn second_stall_ends_no_connection() {
        let node = SingleNode::serving("addresses: [10.99.0.100]");
        let mut datapath = Datapath::default();
        datapath.take_over_connections(node.context_after(0), &peer(), vip("10.99.0.100"));
        let received =
            Received { from: &peer(), epoch: 1, counter: 1, heartbeat: &Heartbeat::default() };
        datapath.receive_heartbeat(node.context_after(100).now, received);
        datapath.update(node.context_after(1_200));
        assert!(datapath.forwarding().holders.contains_key(&peer()));

        assert!(datapath.receive_heartbeat(node.context_after(1_300).now, received));
        datapath.update(node.context_after(1_300));
        assert!(datapath.forwarding().holders.is_empty());
    }

    #[test]
    fn foreign_vip_stays_off_loopback() {
        let mut node = SingleNode::new("addresses: [10.99.0.100, 10.99.0.101], attach: loopback");
        node.health.set_foreign_vips([vip("10.99.0.100")].into());
        let mut datapath = Datapath::default();
        datapath.update_loopback(node.context_after(0));
        assert_eq!(**datapath.on_loopback(), [vip("10.99.0.101")].into());
    }
}
