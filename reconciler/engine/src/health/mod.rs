//! Facts about this host: its interfaces, health checks, cable and gateways, and the VIPs that it
//! must not have.
//!
//! The main result is the node's eligibility, from which all nodes compute the owners. This part
//! does not know which VIPs the node serves.

mod cable;
mod checks;
mod clients;
mod eligibility;
mod gateway_watch;
mod gateways;
mod links;
mod lost_links;
mod offers;
mod paths;
mod port_return;
mod restrictions;
mod rotation;
mod service_card;
mod service_ports;
mod shared_failures;
mod steadiness;
mod working_links;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use cable::Cable;
use checks::Checks;
use clients::{ClientProbes, recent_clients};
use gateways::{Gateways, MAX_INTERVAL, Reach};
use ipnet::IpNet;
use links::{Links, card_of};
use offers::OwnOffers;
use paths::Paths;
use port_return::{PortReturn, REPLY_TIME};
use restrictions::Restrictions;
use rotation::Neighbour;
use service_ports::ServicePorts;
use shared_failures::SharedFailures;
use steadiness::Steadiness;
use working_links::WorkingLinks;

use super::cluster::{Cluster, Commits, LossFindings, Received};
use super::event::{CheckTimes, Limits, LocalInterface};
use super::timer::earliest;
use rendezvip_announce::users::Users;
use rendezvip_manifest::desired::{Failback, Partition, Pool, TieBreaker};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::interface_for;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::Kind;
use rendezvip_wire::frame::Frame;

#[derive(Debug, Default)]
pub(super) struct Health {
    links: Links,
    working_links: WorkingLinks,
    checks: Checks,
    offers: OwnOffers,
    restrictions: Restrictions,
    cable: Cable,
    paths: Paths,
    gateways: Gateways,
    /// Present while a decision depends on whether this node's switch port forwards.
    clients: Option<ClientProbes>,
    port_return: PortReturn,
    service_ports: ServicePorts,
    shared_failures: SharedFailures,
    steadiness: Steadiness,
    /// Pools that the eligibility leaves out because the node refuses too many of their VIPs, with
    /// the number of these.
    refused_pools: BTreeMap<PoolName, usize>,
    failback_times: BTreeMap<InterfaceName, Instant>,
}

impl Health {
    // ---- Reading ----

    /// A number that grows whenever this part changes a verdict about checks, offers, the cable,
    /// the paths, a switch port or its steadiness.
    pub(crate) const fn version(&self) -> u64 {
        self.checks.version()
            + self.offers.version()
            + self.cable.version()
            + self.paths.version()
            + self.service_ports.version()
            + self.steadiness.version()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        let clients = self.clients.as_ref().map_or(Instant::NEVER, ClientProbes::next_deadline);
        self.checks
            .next_deadline()
            .min(self.gateways.next_deadline())
            .min(self.offers.next_deadline())
            .min(self.port_return.next_deadline())
            .min(self.service_ports.next_deadline())
            .min(self.steadiness.next_deadline())
            .min(clients)
    }

    pub(crate) const fn interfaces(&self) -> &BTreeMap<InterfaceName, LocalInterface> {
        self.links.interfaces()
    }

    /// Whether the interface is up and has a carrier.
    pub(crate) fn is_usable(&self, name: &InterfaceName) -> bool {
        self.links.is_usable(name)
    }

    /// Whether the host has a link to the VIP's clients, and its switch port is not known to be
    /// dead.
    pub(crate) fn has_link_for(&self, pool: &Pool, vip: Vip) -> bool {
        self.working_links.towards(pool, vip).is_some()
    }

    /// Whether the host has lost its link both to its peers and to the clients of a VIP. A direct
    /// cable alone proves nothing, because it loses its carrier when the peer dies.
    pub(crate) fn lacks_link(&self, cluster: &Cluster) -> bool {
        let Some(newest) = cluster.newest() else { return false };
        let pools = newest.desired.pools.values();
        let mut links =
            pools.flat_map(|pool| pool.addresses.iter().map(|vip| self.has_link_for(pool, *vip)));
        match self.links.of_heartbeats(newest, cluster.me()) {
            Some(interface) => !self.is_usable(interface) && links.any(|works| !works),
            // A network manager removes the addresses of an interface without a carrier.
            None => !links.any(|works| works),
        }
    }

    /// A number that grows whenever a result of [`Self::has_link_for`] may change.
    pub(crate) const fn links_version(&self) -> u64 {
        self.working_links.version()
    }

    /// The last time at which the host lost a link, a subnet or a switch port.
    pub(crate) const fn link_lost_at(&self) -> Option<Instant> {
        self.working_links.lost_at()
    }

    /// The last time at which the host got a link, a subnet or a switch port back.
    pub(crate) const fn link_returned_at(&self) -> Option<Instant> {
        self.working_links.returned_at()
    }

    /// Like [`Self::link_returned_at`], but the first link after the daemon's start counts too.
    pub(crate) const fn link_gained_at(&self) -> Option<Instant> {
        self.working_links.gained_at()
    }

    /// Like [`Self::has_link_for`], but false while the port is merely in doubt. Spanning tree
    /// blocks a port long after its link has returned.
    pub(crate) fn reaches_clients(
        &self,
        now: Instant,
        cluster: &Cluster,
        pool: &Pool,
        vip: Vip,
    ) -> bool {
        let Some(interface) = self.working_links.towards(pool, vip) else { return false };
        !self.service_ports.hears_nothing(now, interface) && !self.reaches_nobody(now, cluster)
    }

    /// The end of the wait of the VIP's interface, if that is withheld until its failback.
    pub(crate) fn withheld_until(&self, pool: &Pool, vip: Vip) -> Option<Instant> {
        self.failback_times.get(self.working_links.towards(pool, vip)?).copied()
    }

    /// The interfaces that the eligibility leaves out because they wait for `failback`.
    pub(crate) fn withheld_interfaces(&self) -> impl Iterator<Item = &InterfaceName> {
        self.links.returned().keys()
    }

    /// The subnets of each of [`Self::withheld_interfaces`].
    pub(crate) fn withheld_subnets(&self) -> BTreeMap<InterfaceName, BTreeSet<IpNet>> {
        self.withheld_interfaces()
            .filter_map(|name| Some((name.clone(), self.interfaces().get(name)?.subnets.clone())))
            .collect()
    }

    /// When each of [`Self::withheld_interfaces`] is used again.
    pub(crate) const fn failback_times(&self) -> &BTreeMap<InterfaceName, Instant> {
        &self.failback_times
    }

    /// The MAC addresses of the interfaces, ascending.
    pub(crate) fn macs(&self) -> Vec<[u8; 6]> {
        self.links.macs()
    }

    /// The default gateways on an interface.
    pub(crate) fn gateways_on(&self, interface: &InterfaceName) -> impl Iterator<Item = &IpAddr> {
        self.gateways.on(interface)
    }

    /// The default gateways that an operator could mistake for a free address, as far as a record
    /// has room. Link-local ones are left out, because they come and go with router advertisements.
    pub(crate) fn routable_gateways(&self) -> BTreeSet<IpAddr> {
        const MAX_IN_RECORD: usize = 16;
        let all = self.interfaces().keys().flat_map(|interface| self.gateways.on(interface));
        all.copied()
            .filter(|address| Vip::new(*address).is_ok_and(|vip| !vip.is_link_local()))
            .take(MAX_IN_RECORD)
            .collect()
    }

    pub(crate) fn has_failing_checks(&self) -> bool {
        !self.checks.failing().is_empty()
    }

    /// The checks of a pool that fail here.
    pub(crate) fn failing_checks<'a>(
        &'a self,
        pool: &'a Pool,
    ) -> impl Iterator<Item = &'a CheckName> {
        pool.health.iter().filter(|check| self.checks.failing().contains(*check))
    }

    /// Whether a check of the pool fails here.
    pub(crate) fn fails(&self, pool: &Pool) -> bool {
        self.failing_checks(pool).next().is_some()
    }

    /// Whether a check of the VIP's pool fails here.
    pub(crate) fn fails_for(&self, cluster: &Cluster, vip: Vip) -> bool {
        cluster.pool_of(vip).is_some_and(|pool| self.fails(pool))
    }

    /// The checks that fail here and seem to fail for the same cause on the peer, even if the peer
    /// still or already passes them.
    pub(crate) fn failures_shared_with(&self, peer: &NodeName) -> impl Iterator<Item = &CheckName> {
        self.shared_failures.shared_with(peer)
    }

    /// Whether the check fails here, and no peer seems to share the cause.
    fn fails_only_here(&self, check: &CheckName) -> bool {
        self.checks.failing().contains(check) && !self.shared_failures.is_shared(check)
    }

    /// Whether the VIP is a gateway, and a next hop that its pool checks is silent for this node
    /// alone.
    pub(crate) fn lacks_next_hop(&self, cluster: &Cluster, vip: Vip) -> bool {
        let Some(pool) = cluster.pool_of(vip) else { return false };
        pool.gateway
            && pool
                .checks
                .iter()
                .any(|(name, check)| check.is_for_next_hop() && self.fails_only_here(name))
    }

    /// VIPs that another program added to this host.
    pub(crate) const fn foreign_vips(&self) -> &BTreeSet<Vip> {
        self.restrictions.foreign()
    }

    /// Whether the node's limits forbid this address, declared or not.
    pub(crate) fn forbids(&self, vip: Vip) -> bool {
        self.restrictions.forbids(vip)
    }

    /// The declared VIPs that the node's limits forbid, with the reasons.
    pub(crate) const fn forbidden_vips(&self) -> &BTreeMap<Vip, String> {
        self.restrictions.forbidden()
    }

    /// The forbidden VIPs that no other node owns either, with the reasons.
    pub(crate) fn forbidden_without_owner(&self) -> impl Iterator<Item = (Vip, String)> {
        self.restrictions.forbidden_without_owner()
    }

    /// The larger loss of both directions, in per cent, while the cable loses packets.
    pub(crate) fn cable_loss(&self) -> Option<u32> {
        self.cable.loss()
    }

    /// The interfaces that VIPs should avoid because heartbeats get lost: the one with the node's
    /// declared address, and VLANs on the same card. If no interface has that address, as behind
    /// NAT, all are suspect.
    pub(crate) fn bad_interfaces(
        &self,
        generation: &Generation,
        me: &NodeName,
    ) -> BTreeSet<InterfaceName> {
        if !self.cable.is_bad() && !self.paths.is_cut_off() {
            return BTreeSet::new();
        }
        self.heartbeat_card(generation, me).cloned().collect()
    }

    /// Whether this node's own faults have spent its patience, and it has not been steady since.
    pub(crate) const fn is_unsteady(&self) -> bool {
        self.steadiness.is_unsteady()
    }

    /// The time before which no VIP fails back to this node, because its cable is loose.
    pub(crate) const fn loose_until(&self) -> Option<Instant> {
        self.steadiness.loose_until()
    }

    /// The part of a node's patience that its absences before this time have spent. The node may
    /// be this one.
    pub(crate) fn spent_patience(
        &self,
        at: Instant,
        cluster: &Cluster,
        node: &NodeName,
    ) -> Duration {
        self.steadiness.spent_before(at, cluster, node)
    }

    /// The interfaces on the card with the node's declared address, or all if none has it.
    fn heartbeat_card<'a>(
        &'a self,
        generation: &Generation,
        me: &NodeName,
    ) -> impl Iterator<Item = &'a InterfaceName> + use<'a> {
        let card = self.links.of_heartbeats(generation, me).map(card_of);
        self.interfaces().keys().filter(move |name| card.is_none_or(|card| card_of(name) == card))
    }

    /// Whether a gateway on the card of the heartbeats has replied since this time.
    fn gateway_reach(&self, now: Instant, cluster: &Cluster, since: Instant) -> Reach {
        let Some(newest) = cluster.newest() else { return Reach::NoTarget };
        self.heartbeat_card(newest, cluster.me())
            .map(|interface| self.gateways.reach(now, &self.links, since, Some(interface)))
            .max()
            .unwrap_or(Reach::NoTarget)
    }

    /// Whether a gateway or a client replies on the card of the heartbeats, while peers are missing
    /// there. A gateway on a management network says nothing about that card's port.
    fn port_reach(&self, now: Instant, cluster: &Cluster) -> Reach {
        let Some(clients) = &self.clients else { return Reach::NoTarget };
        self.gateway_reach(now, cluster, now.before(clients.age(now))).max(clients.reach(now))
    }

    /// Whether the gateways and the known clients are as silent as the peers. This node's own
    /// switch port has then probably failed.
    pub(crate) fn reaches_nobody(&self, now: Instant, cluster: &Cluster) -> bool {
        self.port_reach(now, cluster) == Reach::Silent
    }

    /// Whether a gateway or a client replies although the peers are missing.
    pub(crate) fn reaches_neighbour(&self, now: Instant, cluster: &Cluster) -> bool {
        self.port_reach(now, cluster) == Reach::Replies
    }

    /// Whether [`Self::reaches_nobody`] has lasted for long enough to report it.
    pub(crate) fn is_port_silent(&self, now: Instant, cluster: &Cluster) -> bool {
        self.clients.as_ref().is_some_and(|clients| clients.age(now) >= MAX_INTERVAL)
            && self.reaches_nobody(now, cluster)
    }

    /// The interfaces on which this node has reached nobody for long enough to report it.
    pub(crate) fn silent_interfaces(
        &self,
        now: Instant,
        cluster: &Cluster,
    ) -> BTreeSet<&InterfaceName> {
        let mut silent: BTreeSet<&InterfaceName> =
            self.service_ports.silent_interfaces(now).collect();
        if self.is_port_silent(now, cluster)
            && let Some(newest) = cluster.newest()
        {
            silent.extend(self.heartbeat_card(newest, cluster.me()));
        }
        silent
    }

    /// Whether the other node of a pair may have a dead port: its heartbeats arrive only through
    /// `otherAddresses`, or it reaches nobody on a card without heartbeats.
    pub(crate) fn doubts_port_of_peer(&self) -> bool {
        self.paths.are_first_paths_down() || self.service_ports.is_peer_silent()
    }

    /// Whether this node reaches peers only on another path, and seems cut off from the clients.
    pub(crate) const fn is_cut_off(&self) -> bool {
        self.paths.is_cut_off()
    }

    /// The peers that say on another path that they are cut off from the clients.
    pub(crate) fn cut_off_peers<'a>(&self, cluster: &'a Cluster) -> Vec<&'a NodeName> {
        cluster.protocol().peer_names().filter(|peer| self.paths.is_peer_cut_off(peer)).collect()
    }

    /// Whether the host has gateways, and none has replied within a lease or to the present series
    /// of probes.
    pub(crate) fn are_all_gateways_silent(&self, now: Instant, cluster: &Cluster) -> bool {
        let a_lease_ago = now.before(cluster.timing().lease);
        let since =
            self.gateways.probing_since().map_or(a_lease_ago, |began| began.min(a_lease_ago));
        self.gateways.reach(now, &self.links, since, None) == Reach::Silent
    }

    /// Whether `tieBreaker: gateway` keeps this node from taking a VIP on this interface without a
    /// view.
    pub(crate) fn lacks_gateway(
        &self,
        now: Instant,
        cluster: &Cluster,
        interface: &InterfaceName,
    ) -> bool {
        if cluster.tie_breaker() != TieBreaker::Gateway {
            return false;
        }
        let Some(since) = cluster.protocol().overdue_since(now) else { return false };
        match self.gateways.reach(now, &self.links, since, Some(interface)) {
            Reach::Replies => false,
            Reach::Silent => true,
            Reach::NoTarget => self.gateways.reach(now, &self.links, since, None) == Reach::Silent,
        }
    }

    /// The warning that [`Self::lacks_gateway`] would hold if a peer failed now.
    pub(crate) fn gateway_note(&self, now: Instant, cluster: &Cluster) -> Option<Note> {
        if cluster.tie_breaker() != TieBreaker::Gateway {
            return None;
        }
        let watch = self.gateways.watch();
        if !self.interfaces().keys().any(|interface| watch.is_silent_for(now, interface)) {
            return None;
        }
        let host = cluster.protocol().own_eligibility();
        let pools = cluster.in_force()?.desired.pools.values();
        let interface = pools
            .filter(|pool| pool.partition == Partition::Available)
            .flat_map(|pool| {
                pool.addresses.iter().filter_map(|vip| interface_for(pool, host, *vip))
            })
            .find(|interface| watch.is_silent_for(now, interface))?;
        let message = format!(
            "would take no VIP of an unreachable peer on {interface}, because its gateway does not \
             answer (`tieBreaker: gateway`)"
        );
        Some(Note::new(Reason::NoGateway, message))
    }

    /// The problems that this part adds to the node's record. `first_refusal` is the kernel's
    /// reason for the first VIP that it refused.
    pub(crate) fn notes(
        &self,
        now: Instant,
        cluster: &Cluster,
        first_refusal: Option<&str>,
    ) -> Vec<Note> {
        let mut notes = self.cable.notes();
        notes.extend(self.paths.note(now, cluster));
        notes.extend(self.service_ports.note());
        notes.extend(self.steadiness.note());
        if !self.refused_pools.is_empty() {
            let pools: Vec<String> = self
                .refused_pools
                .iter()
                .map(|(name, count)| format!("{name} ({count} VIPs)"))
                .collect();
            let first_forbidden = self.forbidden_vips().values().next().map(String::as_str);
            let reason = first_refusal.or(first_forbidden).unwrap_or("somebody else has it");
            let message = format!(
                "not offered, as too many VIPs of the pool cannot stand on this node: {}; \
                 of the first: {reason}",
                pools.join(", ")
            );
            notes.push(Note::new(Reason::NotOffered, message));
        }
        notes
    }

    // ---- News from the agent and the cluster ----

    /// Notes the links of `interfaces`, which are about to replace the present ones. Returns
    /// whether an interface for heartbeats or VIPs has lost its link.
    pub(crate) fn watch_links(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        interfaces: &BTreeMap<InterfaceName, LocalInterface>,
    ) -> bool {
        let Some(newest) = cluster.newest() else { return false };
        let is_usable = |name: &InterfaceName| interfaces.get(name).is_some_and(|it| it.usable);
        let mut lost = self.links.in_use(newest, cluster.me());
        lost.retain(|name| self.is_usable(name) && !is_usable(name));
        let has_lost_link = !lost.is_empty();
        // A direct cable for heartbeats loses its link whenever the peer boots. And the VIPs of a
        // card without heartbeats move at once.
        let with_vips = self
            .heartbeat_card(newest, cluster.me())
            .find(|name| lost.contains(*name) && self.links.of_vips(newest).contains(*name))
            .cloned();
        self.steadiness.note_links(now, cluster.protocol(), lost, with_vips, is_usable);
        has_lost_link
    }

    /// See [`Steadiness::receive_heartbeat`].
    pub(crate) fn hear_of_links(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        received: Received<'_>,
    ) -> bool {
        self.steadiness.receive_heartbeat(now, cluster, received)
    }

    /// The heartbeat extension that reports a recent loss of the link.
    pub(crate) fn recent_loss_message(&self, now: Instant, cluster: &Cluster) -> Option<Vec<u8>> {
        self.steadiness.message(now, cluster.protocol())
    }

    /// Returns the subnets that are new on an interface, because the kernel may now accept VIPs
    /// that it refused before.
    pub(crate) fn set_interfaces(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        interfaces: BTreeMap<InterfaceName, LocalInterface>,
    ) -> Vec<IpNet> {
        self.service_ports.choose_again();
        self.links.update(now, interfaces, cluster.timing().heartbeat)
    }

    /// Treats the links of these interfaces as just returned, so that they wait for `failback`.
    pub(crate) fn withhold(&mut self, now: Instant, interfaces: BTreeSet<InterfaceName>) {
        self.links.note_returned(now, interfaces);
    }

    pub(crate) fn set_gateways(&mut self, gateways: BTreeMap<InterfaceName, BTreeSet<IpAddr>>) {
        self.gateways.set(gateways);
    }

    pub(crate) fn set_cluster_vips(&mut self, vips: Arc<BTreeSet<Vip>>) {
        self.gateways.set_cluster_vips(vips);
    }

    pub(crate) fn set_foreign_vips(&mut self, vips: BTreeSet<Vip>) {
        self.restrictions.set_foreign(vips);
    }

    pub(crate) fn set_limits(&mut self, cluster: &Cluster, limits: Limits) {
        self.restrictions.set_limits(cluster, limits);
    }

    /// Compares the VIPs of a generation that was just loaded with the node's limits.
    pub(crate) fn find_forbidden_vips(&mut self, cluster: &Cluster) {
        self.restrictions.find_forbidden(cluster);
    }

    pub(crate) fn apply_view(&mut self, cluster: &Cluster) {
        self.restrictions.apply_view(cluster);
    }

    /// Sets the bytes a second that the interface of the heartbeats carries.
    pub(crate) const fn set_load(&mut self, bytes: u64) {
        self.cable.set_load(bytes);
    }

    /// Forgives a bad cable or an unsteady host, because an operator has fixed it.
    pub(crate) fn forgive(&mut self, now: Instant) {
        self.cable.forgive();
        self.steadiness.forgive(now);
    }

    // ---- Health checks ----

    pub(crate) fn queue_check_result(&mut self, check: CheckName, passes: bool) {
        self.checks.queue(check, passes);
    }

    pub(crate) fn are_check_results_due(&self, now: Instant) -> bool {
        now >= self.checks.next_deadline()
    }

    /// Applies the queued results. Returns whether a check of a running pool has begun to fail,
    /// unless peers share all failures.
    pub(crate) fn apply_check_results(&mut self, now: Instant, cluster: &Cluster) -> bool {
        let pools = cluster.newest().map_or(0, |newest| newest.desired.pools.len());
        let new_failures = self.checks.apply(now, pools);
        // The checks of a waiting commit count as failing until their first results.
        let running = cluster.in_force().into_iter().flat_map(|it| it.desired.pools.values());
        let has_new_failure = !new_failures.is_empty()
            && running.flat_map(|pool| &pool.health).any(|check| new_failures.contains(check));
        self.compare_failures(now, cluster)
            || (has_new_failure
                && self.checks.failing().iter().any(|check| self.fails_only_here(check)))
    }

    /// Notes a failed run of a check that passed until now. Returns whether that is news to peers.
    pub(crate) fn note_failed_run(
        &mut self,
        now: Instant,
        check: CheckName,
        times: CheckTimes,
    ) -> bool {
        self.shared_failures.note_failed_run(now, check, times)
    }

    /// Compares this node's failing checks with those of its peers. Returns whether a failure that
    /// was shared has turned out to be this node's own.
    pub(crate) fn compare_failures(&mut self, now: Instant, cluster: &Cluster) -> bool {
        self.shared_failures.update(
            now,
            |check| self.checks.failing().contains(check),
            |peer, check| match cluster.protocol().alone().peer_now(peer) {
                Some((_, Some(eligibility))) => eligibility.failing.contains(check),
                _ => false,
            },
        )
    }

    /// The messages for all peers about failed runs of checks and about this node's ports.
    pub(crate) fn fault_messages(&self, now: Instant) -> impl Iterator<Item = Vec<u8>> {
        [
            self.shared_failures.message(now),
            self.paths.port_message(),
            self.service_ports.message(now),
        ]
        .into_iter()
        .flatten()
    }

    // ---- Offers ----

    /// Whether the agent offers this address, declared or not.
    pub(crate) fn offers(&self, vip: Vip) -> bool {
        self.offers.contains(vip)
    }

    /// All addresses that the agent offers, also those outside of the pools.
    pub(crate) fn offered(&self) -> impl Iterator<Item = Vip> {
        self.offers.addresses()
    }

    pub(crate) fn queue_offers(&mut self, ready: BTreeSet<Vip>, finishing: BTreeSet<Vip>) {
        self.offers.queue(ready, finishing);
    }

    pub(crate) fn are_offers_due(&self, now: Instant) -> bool {
        now >= self.offers.next_deadline()
    }

    pub(crate) fn apply_offers(&mut self, now: Instant, cluster: &Cluster) {
        self.offers.apply(now, cluster.newest().map_or(0, |newest| newest.ranking.vips().len()));
    }

    // ---- The network ----

    /// Counts a heartbeat for packet loss, and notes its path and the faults that it reports.
    pub(crate) fn count_heartbeat(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        received: Received<'_>,
    ) {
        self.cable.count(now, cluster, received);
        self.paths.receive(now, cluster, received);
        self.service_ports.receive_heartbeat(&self.links, received);
        self.shared_failures.receive(received.from, received.messages(Kind::FailedRuns).next());
    }

    /// The message that numbers a heartbeat to one peer, or to all, so that receivers can count
    /// losses.
    pub(crate) fn number_heartbeat(&mut self, to: Option<&NodeName>) -> Vec<u8> {
        self.cable.number(to)
    }

    /// The message for a peer whose heartbeats arrive only through `otherAddresses`.
    pub(crate) fn first_path_down_message(
        &self,
        cluster: &Cluster,
        to: Option<&NodeName>,
    ) -> Option<Vec<u8>> {
        self.paths.first_path_down_message(to?, cluster.timing().heartbeat)
    }

    /// Whether the first path from this peer is down, so that its heartbeats need full steps.
    pub(crate) fn doubts_path_from(
        &self,
        now: Instant,
        cluster: &Cluster,
        peer: &NodeName,
    ) -> bool {
        self.paths.is_first_path_down(now, peer, cluster.timing().heartbeat)
    }

    /// When the cable, the paths or the gateways next need a full step. That is no reason to wake
    /// the node.
    pub(crate) fn next_network_judgement(&self, now: Instant, cluster: &Cluster) -> Instant {
        let next_request = self.gateways.watch().next_request(now);
        self.cable.next_judgement(cluster).min(self.paths.next_test()).min(next_request)
    }

    /// Judges the counted losses, if that is due.
    pub(crate) fn judge_cable(&mut self, now: Instant, cluster: &Cluster) -> Option<LossFindings> {
        self.cable.judge(now, cluster)
    }

    /// Decides whether this node is cut off from its clients. Returns the peers that should send a
    /// heartbeat on all paths.
    pub(crate) fn judge_paths(&mut self, now: Instant, cluster: &Cluster) -> Vec<NodeName> {
        let reach = self.port_reach(now, cluster);
        let were_first_paths_down = self.paths.are_first_paths_down();
        let to_test = self.paths.judge(now, cluster, reach);
        if were_first_paths_down && !self.doubts_port(now, cluster) {
            // A heartbeat on the first path proves the port as well as a reply does.
            self.port_return.observe(now, Reach::Replies);
        } else if self.clients.is_some() {
            self.port_return.observe(now, reach);
        } else {
            self.port_return.end_probes(now);
        }
        to_test
    }

    /// Judges the switch ports of cards that carry VIPs but no heartbeats. Returns the requests to
    /// send there.
    pub(crate) fn judge_service_ports(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        users: &Users,
    ) -> Vec<(InterfaceName, Frame)> {
        let Self { service_ports, links, gateways, port_return, .. } = self;
        let Some(newest) = cluster.newest() else { return Vec::new() };
        service_ports.choose(now, cluster, links);
        links.note_returned(now, service_ports.take_recovered());
        if service_ports.take_end_of_silence() {
            port_return.note_return(now);
        }
        service_ports.probe(now, cluster, links, |card| {
            let mut neighbours = gateways.neighbours_on(links, card);
            neighbours.extend(recent_clients(newest, links, users, |name| card.contains(name)));
            neighbours
        })
    }

    /// Notes the outages of this node and of its peers. Returns whether the node's port is dead
    /// once more, which counts as a lost link.
    pub(crate) fn judge_steadiness(&mut self, now: Instant, cluster: &Cluster) -> bool {
        let protocol = cluster.protocol();
        let is_port_dead = if protocol.accepted().is_some_and(|view| view.members().len() > 2) {
            self.steadiness.update(now, protocol, protocol.alone().is_apart(now));
            // A node that wakes from a stall is apart too. That lasts a moment, or for long if the
            // peers stall as well.
            let has_stalled = now < protocol.tuner().last_stall().end + protocol.tuner().patience();
            !has_stalled && self.steadiness.is_cut_off_for_long(now, protocol)
        } else {
            // Two nodes lose their quorum together, so only their neighbours can tell which is cut
            // off.
            let has_asked =
                self.clients.as_ref().is_some_and(|probes| probes.age(now) > REPLY_TIME);
            let is_cut_off = has_asked && self.reaches_nobody(now, cluster);
            self.steadiness.update(now, protocol, is_cut_off);
            is_cut_off
        };
        is_port_dead && self.steadiness.has_recent_fault(now, protocol)
    }

    /// Returns once that the switch port forwards again, so that the VIPs need announcements.
    pub(crate) fn take_port_return(&mut self, now: Instant) -> bool {
        self.port_return.take_due(now)
    }

    /// Keeps reporting the heartbeats' interfaces as usable after they have lost their link, until
    /// the lease ends. No peer could learn of the loss anyway. If the cause was a restart of the
    /// switch, the last view then still names the owners, and they resume without probing their
    /// addresses.
    pub(crate) fn prolong_link_grace(&mut self, now: Instant, cluster: &Cluster) {
        let protocol = cluster.protocol();
        if !self.links.is_grace_due(now)
            || protocol.lease().is_none()
            || protocol.decides_alone()
            || protocol.alone().may_take_alone(now)
        {
            return;
        }
        let Some(newest) = cluster.newest() else { return };
        let heartbeat = cluster.timing().heartbeat;
        let heard_at = protocol.peer_names().filter_map(|peer| protocol.heard_at(peer)).max();
        // The grace grows in steps. It begins one step before the next heartbeat is due, because
        // the last one may have waited in the socket when the link failed.
        let step = heartbeat / 10;
        let have_peers_just_fallen_silent = heard_at.is_some_and(|at| {
            let is_heartbeat_due = now >= at + (heartbeat - step);
            let may_lease_last = now < at + protocol.asked_lease() + heartbeat;
            is_heartbeat_due && may_lease_last
        });
        if have_peers_just_fallen_silent {
            let card: Vec<_> = self.heartbeat_card(newest, cluster.me()).cloned().collect();
            self.links.prolong_grace(&card, now + step);
        }
    }

    /// Whether peers are missing, and a decision depends on whether this node's own switch port is
    /// the cause. The node then probes gateways and clients.
    fn doubts_port(&self, now: Instant, cluster: &Cluster) -> bool {
        let protocol = cluster.protocol();
        let is_tied = protocol.other_voter().is_some()
            && protocol.overdue_since(now).is_some()
            && cluster.tie_breaker() == TieBreaker::Git;
        let is_isolated = protocol.is_alone() && protocol.peers_heard(now).next().is_none();
        is_tied || is_isolated || protocol.tie().doubts(now) || self.paths.are_first_paths_down()
    }

    /// The request to send to a client now, if this node doubts its port and no gateway replies.
    pub(crate) fn probe_clients(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        users: &Users,
    ) -> Option<(InterfaceName, Frame)> {
        if !self.doubts_port(now, cluster) {
            self.clients = None;
            return None;
        }
        let mut probes = self.clients.take().unwrap_or_else(|| ClientProbes::new(now));
        let mut request = None;
        if now >= probes.next_deadline() {
            let since = now.before(probes.age(now).min(MAX_INTERVAL));
            if self.gateway_reach(now, cluster, since) == Reach::Replies {
                probes.postpone(now);
            } else {
                probes.set_clients(self.clients_beside_heartbeats(cluster, users).into_iter());
                request = probes.probe(now, &self.links);
            }
        }
        self.clients = Some(probes);
        request
    }

    /// The users of VIPs on the card of the heartbeats, the most recent one first.
    fn clients_beside_heartbeats(&self, cluster: &Cluster, users: &Users) -> Vec<Neighbour> {
        let Some(newest) = cluster.newest() else { return Vec::new() };
        let card: BTreeSet<&InterfaceName> = self.heartbeat_card(newest, cluster.me()).collect();
        recent_clients(newest, &self.links, users, |name| card.contains(name))
    }

    /// The requests to send to the gateways now. There are none unless a decision depends on the
    /// replies, or would after the failure of a peer.
    pub(crate) fn probe_gateways(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        does_vip_wait: bool,
    ) -> Vec<(InterfaceName, Frame)> {
        let protocol = cluster.protocol();
        let may_soon_be_alone = protocol.other_voter().is_some()
            && cluster.tie_breaker() == TieBreaker::Gateway
            && !protocol.alone().may_take_alone(now)
            && protocol.overdue_since(now).is_some();
        if does_vip_wait || self.doubts_port(now, cluster) || may_soon_be_alone {
            self.gateways.probe(now, &self.links, protocol.overdue_since(now))
        } else {
            self.gateways.stop_probing();
            if cluster.tie_breaker() != TieBreaker::Gateway {
                return Vec::new();
            }
            self.gateways.probe_at_rest(now, &self.links)
        }
    }

    pub(crate) fn receive_frame(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        interface: &InterfaceName,
        frame: &Frame,
    ) {
        self.service_ports.receive_frame(now, cluster, interface, frame);
        self.gateways.receive(now, &self.links, interface, frame);
        if let Some(clients) = &mut self.clients {
            clients.receive(now, interface, frame);
        }
    }

    // ---- The eligibility ----

    /// This node's eligibility without its claims, and the time at which it changes by itself.
    ///
    /// `failback_delay` says how long a VIP stays away from an interface whose link has returned.
    /// It gives `None` if no other node has the VIP.
    pub(crate) fn eligibility(
        &mut self,
        now: Instant,
        commits: &Commits,
        me: &NodeName,
        refused_by_kernel: &[Vip],
        failback_delay: impl Fn(&PoolName, &Pool, Vip) -> Option<Failback>,
    ) -> (NodeEligibility, Instant) {
        let next_grace_end = self.links.end_grace_periods(now);
        self.find_working_links(now, commits, me);
        let usable = self.links.usable_subnets();
        let mut facts = eligibility::of_interfaces(usable, &self.links, commits, |name| {
            self.service_ports.is_dead(name)
        });
        facts.offers = self.offers.declared(commits);
        facts.allowed = self.restrictions.allowed_prefixes().cloned();
        facts.refused =
            self.restrictions.refused().chain(refused_by_kernel.iter().copied()).collect();
        facts.refused.retain(|vip| commits.iter().any(|generation| generation.declares(*vip)));
        self.failback_times = eligibility::delay_returned_interfaces(
            now,
            &mut facts,
            &mut self.links,
            &commits.current,
            me,
            failback_delay,
        );
        let next_failback = earliest(self.failback_times.values().copied());
        self.refused_pools = eligibility::withhold_refused_pools(&mut facts, commits, me);
        facts.failing =
            commits.pools().flat_map(|(_, pool)| self.failing_checks(pool)).cloned().collect();
        (facts, next_grace_end.min(next_failback))
    }

    fn find_working_links(&mut self, now: Instant, commits: &Commits, me: &NodeName) {
        let mut present = self.links.present_subnets();
        if self.paths.is_cut_off() {
            for name in self.heartbeat_card(&commits.current, me) {
                present.remove(name);
            }
        }
        let host = eligibility::of_interfaces(present, &self.links, commits, |name| {
            self.service_ports.is_dead(name)
        });
        self.working_links.update(now, host);
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.cable.retain_peers(&is_peer);
        self.shared_failures.retain_peers(is_peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, generation, interfaces, me, startup, vip};
    use rendezvip_membership::timing::Timing;

    /// The eligibility while other nodes own these VIPs, with a failback delay of ten seconds.
    fn facts(
        health: &mut Health,
        now: Instant,
        generation: &Arc<Generation>,
        theirs: &[Vip],
    ) -> (NodeEligibility, Instant) {
        health.eligibility(now, &Commits::new(generation, generation), &me(), &[], |_, _, vip| {
            theirs.contains(&vip).then_some(Failback::After(Duration::from_secs(10)))
        })
    }

    /// A host whose interfaces are up.
    fn healthy() -> Health {
        let mut health = Health::default();
        set_eth0(&mut health, at(0), true);
        health
    }

    fn set_eth0(health: &mut Health, now: Instant, is_up: bool) {
        health.links.update(now, interfaces(is_up), Duration::ZERO);
    }

    #[test]
    fn flapping_interface_stays_usable() {
        let generation = generation("addresses: [10.99.0.1]");
        let grace = Duration::from_millis(100);
        let mut health = Health::default();
        let state = |health: &mut Health, now| {
            let (eligibility, next) = facts(health, now, &generation, &[]);
            (eligibility.interfaces.len(), next)
        };
        health.links.update(at(0), interfaces(false), grace);
        assert_eq!(state(&mut health, at(0)), (1, Instant::NEVER), "it was never up");
        health.links.update(at(1_000), interfaces(true), grace);
        assert_eq!(state(&mut health, at(1_000)), (2, Instant::NEVER));
        health.links.update(at(2_000), interfaces(false), grace);
        assert_eq!(state(&mut health, at(2_000)), (2, at(2_100)));
        // A further change of the interface does not prolong the wait.
        health.links.update(at(2_050), interfaces(false), grace);
        assert_eq!(state(&mut health, at(2_050)), (2, at(2_100)));
        health.links.update(at(2_060), interfaces(true), grace);
        assert_eq!(state(&mut health, at(2_100)), (2, Instant::NEVER));
        health.links.update(at(3_000), interfaces(false), grace);
        assert_eq!(state(&mut health, at(3_100)), (1, Instant::NEVER));
        health.links.update(at(4_000), interfaces(true), grace);
        assert_eq!(state(&mut health, at(4_000)), (2, Instant::NEVER));
        health.links.update(at(5_000), BTreeMap::new(), grace);
        assert_eq!(
            state(&mut health, at(5_000)),
            (0, Instant::NEVER),
            "it is gone, and does not flap"
        );
    }

    /// The other interface works, so the node never lost the whole pool.
    #[test]
    fn returned_interface_waits_for_failback() {
        let generation = generation("addresses: [10.99.0.1, 10.98.0.1]");
        let moved = [vip("10.99.0.1")];
        let mut health = healthy();
        let usable = |health: &mut Health, now, theirs: &[Vip]| {
            facts(health, now, &generation, theirs).0.interfaces.len()
        };
        assert_eq!(usable(&mut health, at(0), &[]), 2);
        for millis in [100_000, 120_000] {
            set_eth0(&mut health, at(millis), false);
            assert_eq!(usable(&mut health, at(millis), &[]), 1);
            set_eth0(&mut health, at(millis + 1_000), true);
            assert_eq!(
                usable(&mut health, at(millis + 1_000), &moved),
                1,
                "another node has its VIP"
            );
            assert_eq!(usable(&mut health, at(millis + 11_000), &moved), 2, "the delay is over");
        }
        set_eth0(&mut health, at(200_000), false);
        set_eth0(&mut health, at(201_000), true);
        assert_eq!(usable(&mut health, at(201_000), &[]), 2, "no other node has its VIP");
    }

    /// No other node can serve the pool `db`, so it must not wait for another pool's VIP on the
    /// same interface.
    #[test]
    fn returned_interface_serves_a_lost_pool_at_once() {
        let mut desired = (*generation("addresses: [10.99.0.1, 10.98.0.1]").desired).clone();
        let db = Pool { addresses: vec![vip("10.99.0.2")], ..Pool::default() };
        desired.pools.insert(PoolName::new("db").unwrap(), db);
        let generation = Arc::new(Generation::new(Arc::new(desired), String::new()));
        let mut health = healthy();
        for (is_up, usable) in [(true, 2), (false, 1), (true, 2)] {
            set_eth0(&mut health, at(0), is_up);
            let (eligibility, _) = facts(&mut health, at(0), &generation, &[vip("10.99.0.1")]);
            assert_eq!(eligibility.interfaces.len(), usable);
        }
    }

    #[test]
    fn only_forbidden_vips_are_refused() {
        let allowed: IpNet = "10.99.0.0/24".parse().unwrap();
        let reserved = [("10.99.0.1".parse().unwrap(), "the gateway".to_owned())].into();
        let generation = generation("addresses: [10.99.0.1-10.99.0.3, 10.99.1.7]");
        let mut cluster = Cluster::new(startup(), Timing::default());
        cluster.load(at(0), generation.clone());
        let mut health = healthy();
        health.set_limits(&cluster, Limits { prefixes: Some(vec![allowed]), reserved });
        let (eligibility, _) = facts(&mut health, at(0), &generation, &[]);
        assert_eq!(eligibility.refused, [vip("10.99.0.1")].into());
        assert_eq!(eligibility.allowed, Some([allowed].into()));
        assert_eq!((eligibility.interfaces.len(), health.refused_pools.len()), (2, 0));
    }

    /// If a cable is unplugged, a VIP of that subnet does not move to another network.
    #[test]
    fn vip_keeps_to_its_subnet() {
        let generation = generation("addresses: [10.99.0.1, 192.0.2.1], interfaces: [eth1, eth0]");
        let pool = generation.desired.pools.values().next().unwrap();
        let mut health = Health::default();
        let mut carrier = |interfaces, address: &str| {
            health.links.update(at(0), interfaces, Duration::ZERO);
            let (eligibility, _) = facts(&mut health, at(0), &generation, &[]);
            interface_for(pool, &eligibility, vip(address)).map(ToString::to_string)
        };
        assert_eq!(carrier(interfaces(true), "10.99.0.1").as_deref(), Some("eth0"));
        assert_eq!(carrier(interfaces(false), "10.99.0.1"), None);
        assert_eq!(
            carrier(interfaces(false), "192.0.2.1").as_deref(),
            Some("eth1"),
            "no interface has its subnet"
        );
        // The addresses of an interface may go before its link does.
        let mut without_addresses = interfaces(true);
        without_addresses.values_mut().next().unwrap().subnets.clear();
        assert_eq!(carrier(without_addresses, "10.99.0.1"), None);
    }

    #[test]
    fn many_refused_vips_withhold_their_pool() {
        let generation = generation("addresses: [10.99.1.0-10.99.1.199]");
        let mut health = healthy();
        health
            .set_foreign_vips(generation.ranking.vips().iter().map(|ranked| ranked.vip).collect());
        let (eligibility, _) = facts(&mut health, at(0), &generation, &[]);
        let web = PoolName::new("web").unwrap();
        assert_eq!(health.refused_pools, [(web.clone(), 200)].into());
        assert_eq!((&eligibility.left_out, eligibility.interfaces.len()), (&[web].into(), 2));
        assert!(postcard::to_vec(&eligibility).unwrap().len() < 1024);
    }
}
