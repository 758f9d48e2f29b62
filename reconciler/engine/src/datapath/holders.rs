//! Tracks the *holders*: peers that may have open connections of VIPs that they no longer own. The
//! new owner forwards the packets of unknown connections to them.
//!
//! A running peer reports such VIPs in its heartbeats (`former_vips`). A peer that lost its VIPs
//! because it paused reports nothing, although its connections may survive. So it counts as a
//! holder while its host replies to probes, and otherwise until the pool's patience is over. The
//! hosts of nodes that have left are probed too, because they may be switched off later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::former_vips::FormerVips;
use super::host_probes::{HostProbe, HostProbes, ProbeResult, ProbedAfter, REPLY_TIME};
use crate::cluster::{Cluster, Received};
use crate::context::Context;
use rendezvip_manifest::desired::Pool;
use rendezvip_membership::heartbeat::{Flags, Heartbeat};
use rendezvip_membership::protocol::Protocol;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::Kind;
use rendezvip_wire::frame::Frame;

/// How long a silent holder counts as alive if this node cannot probe its host.
const ALIVE_WITHOUT_PROBE: Duration = Duration::from_millis(500);

/// How long a former owner counts as a holder before it has reported whether it has connections.
const REPORT_TIME: Duration = Duration::from_secs(1);

/// The interval between probes of a host whose state does not change.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The host of a node that left counts as off after this number of unanswered probes in a row. One
/// lost frame must not end its connections.
const MAX_MISSED: u8 = 3;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Liveness {
    /// The node's heartbeats arrive.
    #[default]
    Heard,
    Silent {
        next_check: Instant,
    },
}

#[derive(Debug, Default)]
struct Holder {
    /// The version of the list of VIPs in the node's heartbeats; `None` while it reports no
    /// connection.
    reported: Option<(u64, u64)>,
    /// VIPs that the node has just lost. It may have connections of these that it has not reported.
    just_lost: BTreeSet<Vip>,
    /// A heartbeat that arrives from this time on covers `just_lost`; `None` until the node is
    /// heard again. The time alone proves nothing, because the node may have stalled.
    reports_by: Option<Instant>,
    liveness: Liveness,
    /// Number of unanswered probes since the host's last reply; `None` before its first reply.
    missed: Option<u8>,
    /// The longest patience that has passed without a sign of life. Pools with at most this
    /// patience no longer forward to the node.
    expired_patience: Option<Duration>,
    /// The node is silent, and the last probe brought no sign of life from its host.
    may_be_dead: bool,
}

impl Holder {
    /// Whether the first packets of new flows must avoid this node. Only open connections wait for
    /// a host that may be dead.
    fn is_silent(&self) -> bool {
        self.may_be_dead || (self.reported.is_none() && self.liveness != Liveness::Heard)
    }
}

#[derive(Debug, Default)]
pub(super) struct Holders {
    by_node: BTreeMap<NodeName, Holder>,
    former_vips: FormerVips,
    /// When each peer last stopped reporting connections.
    reports_ended_at: BTreeMap<NodeName, Instant>,
    probes: HostProbes,
    /// Grows whenever the results of [`Self::among`] or [`Self::silent`] may change.
    version: u64,
}

impl Holders {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        let mut next = Instant::NEVER;
        for holder in self.by_node.values() {
            if let Liveness::Silent { next_check } = holder.liveness {
                next = next.min(next_check);
            }
        }
        next
    }

    /// The holders that fell silent without reporting any connection, or whose hosts may be dead.
    pub(crate) fn silent(&self) -> BTreeSet<NodeName> {
        let silent = self.by_node.iter().filter(|(_, holder)| holder.is_silent());
        silent.map(|(name, _)| name.clone()).collect()
    }

    /// For each holder, those of `vips` of which it may have connections.
    pub(crate) fn among(
        &self,
        protocol: &Protocol,
        generation: &Generation,
        vips: &BTreeSet<Vip>,
    ) -> BTreeMap<NodeName, BTreeSet<Vip>> {
        let mut by_node = BTreeMap::new();
        for (name, holder) in &self.by_node {
            let mut held = self.former_vips.among(name, vips, protocol.has_left(name));
            held.extend(holder.just_lost.intersection(vips));
            if let Some(expired) = holder.expired_patience {
                held.retain(|vip| {
                    generation
                        .pool_of(*vip)
                        .is_some_and(|pool| generation.desired.patience(pool) > expired)
                });
            }
            if !held.is_empty() {
                by_node.insert(name.clone(), held);
            }
        }
        by_node
    }

    /// The holders of any of these VIPs, now or a moment ago. A holder that a view makes a server
    /// stops reporting its connections, and may do so before this node has accepted that view.
    pub(crate) fn recent(&self, now: Instant, vips: &[Vip]) -> BTreeSet<&NodeName> {
        let mut nodes = BTreeSet::new();
        for (name, holder) in &self.by_node {
            let reports_any = holder.reported.is_some() && self.former_vips.has_listed(name, vips);
            if reports_any || vips.iter().any(|vip| holder.just_lost.contains(vip)) {
                nodes.insert(name);
            }
        }
        for (name, ended_at) in &self.reports_ended_at {
            if now < *ended_at + REPORT_TIME && self.former_vips.has_listed(name, vips) {
                nodes.insert(name);
            }
        }
        nodes
    }

    /// Sets the VIPs of which this node is itself a holder, and forgets the lists of nodes that are
    /// no longer peers.
    pub(crate) fn set_former_vips(&mut self, protocol: &Protocol, vips: &BTreeSet<Vip>) {
        self.former_vips.set(vips);
        let peers: BTreeSet<&NodeName> = protocol.peer_names().collect();
        self.former_vips.retain(|name| peers.contains(name));
        self.reports_ended_at.retain(|name, _| peers.contains(name));
    }

    /// Tells a peer, or all, of which VIPs this node is a holder.
    pub(crate) fn add_former_vips(&mut self, to: Option<&NodeName>, heartbeat: &mut Heartbeat) {
        self.former_vips.add_to(to, heartbeat);
    }

    /// Returns whether the heartbeat ends the wait for the sender's report.
    pub(crate) fn receive_heartbeat(&mut self, now: Instant, received: Received<'_>) -> bool {
        let Received { from, epoch, heartbeat, .. } = received;
        self.former_vips.hear(from, epoch, heartbeat);
        for content in received.messages(Kind::FormerVips) {
            self.former_vips.receive(from, content);
        }
        let reported = self.former_vips.version(from);
        if reported.is_none() && !self.by_node.contains_key(from) {
            return false;
        }
        let holder = self.by_node.entry(from.clone()).or_default();
        if holder.reported != reported || holder.liveness != Liveness::Heard {
            self.version += 1;
        }
        if holder.reported.is_some() && reported.is_none() {
            self.reports_ended_at.insert(from.clone(), now);
        }
        // No report follows a goodbye.
        let reports_by =
            if heartbeat.flags.contains(Flags::GOODBYE) { now } else { now + REPORT_TIME };
        holder.reports_by =
            Some(holder.reports_by.map_or(reports_by, |known| known.min(reports_by)));
        holder.reported = reported;
        holder.liveness = Liveness::Heard;
        holder.missed = None;
        holder.expired_patience = None;
        holder.may_be_dead = false;
        self.probes.forget(from);
        let ends_wait =
            !holder.just_lost.is_empty() && holder.reports_by.is_some_and(|at| now >= at);
        if ends_wait {
            holder.just_lost.clear();
            self.version += 1;
        }
        ends_wait
    }

    /// Notes that a peer served these VIPs, or a share of their clients, until a moment ago.
    /// Returns the first probe if the peer is silent.
    pub(crate) fn add_former_owner(
        &mut self,
        context: Context<'_>,
        node: &NodeName,
        vips: &[Vip],
    ) -> Option<HostProbe> {
        let now = context.now;
        if context.protocol().has_left(node) {
            return None;
        }
        let is_heard = context.protocol().hears(now, node);
        let is_new = !self.by_node.contains_key(node);
        let holder = self.by_node.entry(node.clone()).or_default();
        holder.just_lost.extend(vips);
        // A node that reports no connection may have accepted one since it counted them.
        holder.reports_by = is_heard.then_some(now + REPORT_TIME);
        self.version += 1;
        if is_heard || !is_new {
            return None;
        }
        holder.liveness = Liveness::Silent { next_check: now + REPLY_TIME };
        let tests_network = true;
        self.probes.begin(context, node, tests_network)
    }

    pub(crate) fn receive_frame(
        &mut self,
        context: Context<'_>,
        interface: &InterfaceName,
        frame: &Frame,
        probed_after: ProbedAfter<'_>,
    ) {
        let Some((node, result)) = self.probes.receive(context, interface, frame, probed_after)
        else {
            return;
        };
        let Some(holder) = self.by_node.get_mut(node) else { return };
        if result == ProbeResult::Replied {
            holder.liveness = Liveness::Silent { next_check: context.now + PROBE_INTERVAL };
            holder.missed = Some(0);
            if holder.may_be_dead {
                holder.may_be_dead = false;
                self.version += 1;
            }
        } else {
            holder.liveness = Liveness::Silent { next_check: context.now };
            holder.missed = None;
        }
    }

    /// Judges the silent holders whose check is due. Returns the next probes.
    pub(crate) fn check_silent(
        &mut self,
        context: Context<'_>,
        probed_after: ProbedAfter<'_>,
    ) -> Vec<HostProbe> {
        let now = context.now;
        let mut due = Vec::new();
        for (node, holder) in &mut self.by_node {
            let is_early =
                matches!(holder.liveness, Liveness::Silent { next_check } if now < next_check);
            if is_early || context.protocol().hears(now, node) {
                continue;
            }
            match self.probes.result(now, node, probed_after) {
                ProbeResult::Pending => {
                    holder.liveness = Liveness::Silent { next_check: now + REPLY_TIME }
                }
                result => due.push((node.clone(), result)),
            }
        }
        let mut probes = Vec::new();
        for (node, result) in due {
            if context.protocol().has_left(&node) {
                probes.extend(self.check_departed(context, &node, result));
            } else {
                probes.extend(self.check_missing(context, &node, result));
            }
        }
        probes
    }

    /// A node that said goodbye keeps its connections for as long as its host runs.
    fn check_departed(
        &mut self,
        context: Context<'_>,
        node: &NodeName,
        result: ProbeResult,
    ) -> Option<HostProbe> {
        let holder = self.by_node.get_mut(node)?;
        let is_first_check = holder.liveness == Liveness::Heard;
        if is_first_check {
            self.version += 1;
        }
        if let Some(missed) = &mut holder.missed {
            *missed = if has_failed(result) { *missed + 1 } else { 0 };
            if *missed >= MAX_MISSED {
                self.forget(node);
                return None;
            }
        }
        // A host that has never replied may be on or off, so quick probes would tell nothing.
        let pause =
            if is_first_check || holder.missed.is_some() { REPLY_TIME } else { PROBE_INTERVAL };
        holder.liveness = Liveness::Silent { next_check: context.now + pause };
        self.probes.begin(context, node, is_first_check)
    }

    /// A node that fell silent may be paused. It stays a holder while its host replies, and
    /// otherwise for each pool's patience.
    fn check_missing(
        &mut self,
        context: Context<'_>,
        node: &NodeName,
        result: ProbeResult,
    ) -> Option<HostProbe> {
        let now = context.now;
        let holder = self.by_node.get_mut(node)?;
        let is_first_check = holder.liveness == Liveness::Heard;
        if is_first_check {
            self.version += 1;
        }
        holder.liveness = Liveness::Silent { next_check: now + REPLY_TIME };
        let silent_for = now.since(context.protocol().heard_at(node).unwrap_or_default());
        if !has_failed(result) {
            let probe = self.probes.begin(context, node, is_first_check);
            if probe.is_some() || silent_for < ALIVE_WITHOUT_PROBE {
                return probe;
            }
        }

        if !holder.is_silent() {
            holder.may_be_dead = true;
            self.version += 1;
        }
        let patiences = patiences(context.cluster);
        let Some(next_patience) = patiences.iter().find(|patience| silent_for < **patience) else {
            self.forget(node);
            return None;
        };
        let expired = patiences.range(..=silent_for).next_back().copied();
        if expired > holder.expired_patience {
            holder.expired_patience = expired;
            self.version += 1;
        }
        // Further probes show when a paused host runs again, even if its daemon does not.
        let ProbeResult::Unanswered { asked_at } = result else { return None };
        let is_last_chance = silent_for + REPLY_TIME >= *next_patience;
        if now >= asked_at + PROBE_INTERVAL || is_last_chance {
            let tests_network = false;
            self.probes.begin(context, node, tests_network)
        } else {
            None
        }
    }

    /// Forgets the nodes that have no connections any more, and those that left longer ago than any
    /// linger.
    pub(crate) fn forget_finished(&mut self, now: Instant, cluster: &Cluster) {
        let protocol = cluster.protocol();
        let mut finished = Vec::new();
        for (node, holder) in &self.by_node {
            let has_none = holder.reported.is_none() && holder.just_lost.is_empty();
            let is_finished = if protocol.has_left(node) {
                has_none
                    || now >= protocol.heard_at(node).unwrap_or_default() + longest_linger(cluster)
            } else {
                has_none && protocol.hears(now, node)
            };
            if is_finished {
                finished.push(node.clone());
            }
        }
        for node in finished {
            self.forget(&node);
        }
    }

    fn forget(&mut self, node: &NodeName) {
        self.by_node.remove(node);
        self.probes.forget(node);
        self.version += 1;
    }
}

const fn has_failed(result: ProbeResult) -> bool {
    matches!(result, ProbeResult::Unanswered { .. } | ProbeResult::Proxied)
}

/// The patience of each pool in force.
fn patiences(cluster: &Cluster) -> BTreeSet<Duration> {
    let Some(generation) = cluster.in_force() else { return BTreeSet::new() };
    generation.desired.pools.values().map(|pool| generation.desired.patience(pool)).collect()
}

fn longest_linger(cluster: &Cluster) -> Duration {
    let Some(generation) = cluster.in_force() else { return Duration::ZERO };
    generation.desired.pools.values().map(Pool::linger).max().unwrap_or_default()
}
