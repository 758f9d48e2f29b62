//! The judge of flows: after a planned change each open connection still reaches the one node that
//! accepted it, and a connection that no node knows is reset.
//!
//! In: VIPs that nodes start and stop, and where each node passes packets of open connections. Out:
//! flows that lost their server within `handover.linger`, VIPs whose clients would hang. Not here:
//! VIPs with two owners (`checker`), faults, after which connections may end.
//!
//! Each node that starts a VIP accepts a flow of it. Later packets of the flow reach the owner of
//! the VIP. That has to be the server itself, or pass them to the server, which must still have the
//! VIP on its host.
//!
//! At any time a server may have died whose clients send to the owner. Either the owner resets
//! their connections itself, or each node that gets the packets refuses them towards the owner.
//! Only for a moment after a change may they get no answer.
//!
//! If the pool has `spread`, the owner passes new clients on as well, and some buckets of them
//! stand for all. Nodes that get packets of a flow that they do not serve must not reset it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::host::{ForwardingTables, Spreading};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::addresses::name;
use super::report::Violation;

/// The buckets of clients that are judged.
const BUCKETS: [usize; 4] = [0, 1, 2, 3];

/// `handover.linger` of the pools in the first commit.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// How much earlier than `handover.linger` says a flow may end: each node counts from the time when
/// it accepts the view, which is up to two heartbeats after the first.
const EARLIER: Duration = Duration::from_millis(200);

/// How long no node may answer for a connection that none knows.
const HANGS: Duration = Duration::from_secs(1);

/// An open connection.
#[derive(Debug, Clone, Copy)]
struct Flow {
    vip: Vip,
    server: usize,
    /// The client's bucket, if the pool has `spread`.
    bucket: Option<usize>,
    /// It may end from then on.
    ends: Instant,
}

/// Flows of a run in which every change is planned.
#[derive(Debug)]
pub(super) struct Flows {
    /// Where each node passes packets, and which VIPs it keeps for connections.
    shared: Vec<ForwardingTables>,
    /// The VIPs on the `lo` of each node.
    placed: Vec<Arc<BTreeSet<Vip>>>,
    /// The owner of each VIP that has one, by its latest start.
    owners: Vec<(Vip, usize)>,
    open: Vec<Flow>,
    /// VIPs of which an unknown connection gets no reset, and since when. `NEVER` once that was
    /// reported.
    hanging: BTreeMap<Vip, Instant>,
    pub violations: Vec<Violation>,
    /// Unknown connections hung for too long: the owner of the VIP, and the node that did not
    /// refuse them.
    pub hung: Vec<Violation>,
}

impl Flows {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            shared: vec![ForwardingTables::default(); nodes],
            placed: vec![Arc::default(); nodes],
            owners: Vec::new(),
            open: Vec::new(),
            hanging: BTreeMap::new(),
            violations: Vec::new(),
            hung: Vec::new(),
        }
    }

    /// A daemon starts, and passes nothing on yet.
    pub(crate) fn boot(&mut self, node: usize) {
        self.shared[node] = ForwardingTables::default();
        self.placed[node] = Arc::default();
    }

    /// The node has these VIPs on `lo`.
    pub(crate) fn place(&mut self, node: usize, vips: Arc<BTreeSet<Vip>>) {
        self.placed[node] = vips;
    }

    /// The node passes packets on like this from now on.
    pub(crate) fn share(&mut self, now: Instant, node: usize, shared: ForwardingTables) {
        self.judge_resets(now);
        self.shared[node] = shared;
        self.accept(now);
        self.judge(now);
    }

    /// The node gives a VIP away, and still accepts its traffic for so long.
    pub(crate) fn stop(&mut self, now: Instant, node: usize, vip: Vip, linger: Duration) {
        self.owners.retain(|owner| *owner != (vip, node));
        // The node counts by its own clock, which may be 1 % fast.
        let linger = linger * 98 / 100;
        let is_its =
            |flow: &&mut Flow| flow.bucket.is_none() && (flow.vip, flow.server) == (vip, node);
        for flow in self.open.iter_mut().filter(is_its) {
            flow.ends = now + linger;
        }
    }

    /// The node answers for a VIP, and accepts a flow.
    pub(crate) fn start(&mut self, now: Instant, node: usize, vip: Vip) {
        self.owners.retain(|(owned, _)| *owned != vip);
        self.owners.push((vip, node));
        if self.spreading(node, vip).is_none() {
            self.open.retain(|flow| (flow.vip, flow.server) != (vip, node));
            self.open.push(Flow { vip, server: node, bucket: None, ends: Instant::NEVER });
        }
        self.accept(now);
        self.judge(now);
    }

    /// How a node passes on packets for a VIP of a pool with `spread`.
    fn spreading(&self, node: usize, vip: Vip) -> Option<&Spreading> {
        self.shared[node].spread.iter().find(|spreading| spreading.vips.contains(&vip))
    }

    /// Clients of each bucket connect to the node that serves it now. Connections of the earlier
    /// one may end after a while.
    fn accept(&mut self, now: Instant) {
        for (vip, owner) in self.owners.clone() {
            let Some(spreading) = self.spreading(owner, vip) else { continue };
            let servers = BUCKETS.map(|bucket| self.node(owner, spreading, spreading.to[bucket]));
            for (bucket, server) in BUCKETS.into_iter().zip(servers) {
                let mut is_open = false;
                for flow in self
                    .open
                    .iter_mut()
                    .filter(|flow| (flow.vip, flow.bucket) == (vip, Some(bucket)))
                {
                    if flow.server == server {
                        is_open = true;
                        flow.ends = Instant::NEVER;
                    } else if flow.ends == Instant::NEVER {
                        flow.ends = now + (LINGER - EARLIER);
                    }
                }
                if !is_open {
                    self.open.push(Flow {
                        vip,
                        server,
                        bucket: Some(bucket),
                        ends: Instant::NEVER,
                    });
                }
            }
        }
    }

    /// The index of a node by its number in `spreading`.
    fn node(&self, owner: usize, spreading: &Spreading, number: u16) -> usize {
        let of_name =
            |wanted: &NodeName| (0..self.shared.len()).find(|node| name(*node) == *wanted);
        let other = usize::from(number)
            .checked_sub(1)
            .and_then(|at| spreading.nodes.get(at))
            .and_then(of_name);
        other.unwrap_or(owner)
    }

    fn judge(&mut self, now: Instant) {
        self.judge_resets(now);
        self.open.retain(|flow| now < flow.ends);
        for flow in std::mem::take(&mut self.open) {
            match self.ended_by(&flow) {
                Some(node) => {
                    self.violations.push(Violation {
                        at: now,
                        vip: flow.vip,
                        nodes: [flow.server, node],
                    });
                }
                None => self.open.push(flow),
            }
        }
    }

    /// Notes the VIPs whose clients would hang now, and for how long they would have.
    pub(crate) fn judge_resets(&mut self, now: Instant) {
        let mut hanging = BTreeMap::new();
        for (vip, owner) in &self.owners {
            let Some(silent) = self.silent_about(*vip, *owner) else { continue };
            let mut since = self.hanging.get(vip).copied().unwrap_or(now);
            if now >= since + HANGS {
                self.hung.push(Violation { at: now, vip: *vip, nodes: [*owner, silent] });
                since = Instant::NEVER;
            }
            hanging.insert(*vip, since);
        }
        self.hanging = hanging;
    }

    /// The node that keeps the owner of a VIP from resetting a connection that no node knows.
    fn silent_about(&self, vip: Vip, owner: usize) -> Option<usize> {
        let refuses = |node: &usize| {
            let owners = &self.shared[*node].owners;
            *node == owner || owners.get(&name(owner)).is_some_and(|vips| vips.contains(&vip))
        };
        let Some(spreading) = self.spreading(owner, vip) else {
            let is_quiet = self.shared[owner].known_elsewhere.contains(&vip);
            let mut holders = (0..self.shared.len())
                .filter(|node| is_quiet && holds(&self.shared[owner], *node, vip));
            return holders.find(|node| !refuses(node));
        };
        BUCKETS.into_iter().find_map(|bucket| {
            let numbers =
                std::iter::once(&spreading.to).chain(&spreading.before).map(|to| to[bucket]);
            let receivers: BTreeSet<usize> =
                numbers.map(|number| self.node(owner, spreading, number)).collect();
            let is_alone = |node: &usize| {
                receivers.len() == 1 && !self.shared[*node].known_elsewhere.contains(&vip)
            };
            receivers.iter().copied().find(|node| !refuses(node) && !is_alone(node))
        })
    }

    /// The node at which the next packet of a flow would end it.
    fn ended_by(&self, flow: &Flow) -> Option<usize> {
        let Flow { vip, server, .. } = *flow;
        let shared = &self.shared;
        let (_, owner) = *self.owners.iter().find(|(owned, _)| *owned == vip)?;
        let Some(bucket) = flow.bucket else {
            let passes_on =
                shared[owner].known_elsewhere.contains(&vip) && holds(&shared[owner], server, vip);
            return (owner != server && (!passes_on || !shared[server].kept.contains(&vip)))
                .then_some(owner);
        };
        let Some(spreading) = self.spreading(owner, vip) else {
            return (owner != server).then_some(owner);
        };
        let numbers = std::iter::once(&spreading.to).chain(&spreading.before).map(|to| to[bucket]);
        let receivers: BTreeSet<usize> =
            numbers.map(|number| self.node(owner, spreading, number)).collect();
        let has_vip =
            |node: usize| shared[node].kept.contains(&vip) || self.placed[node].contains(&vip);
        if !receivers.contains(&server) || !has_vip(server) {
            return Some(owner);
        }
        let resets = |node: &usize| {
            *node != server && has_vip(*node) && !shared[*node].known_elsewhere.contains(&vip)
        };
        receivers.into_iter().find(resets)
    }
}

/// Whether a node passes packets of this VIP on to another one.
fn holds(shared: &ForwardingTables, other: usize, vip: Vip) -> bool {
    shared.holders.get(&name(other)).is_some_and(|vips| vips.contains(&vip))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::addresses::vip;

    const fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    /// The VIP moves from the first node to the second. `passes_on` and `keeps` are what the two do
    /// for its connections.
    fn moved(passes_on: bool, keeps: bool) -> Flows {
        let (mut flows, vip) = (Flows::new(2), vip(0));
        flows.start(at(0), 0, vip);
        flows.stop(at(10), 0, vip, LINGER);
        let kept = keeps.then_some(vip).into_iter().collect();
        flows.share(at(10), 0, ForwardingTables { kept, ..ForwardingTables::default() });
        let holders = passes_on.then(|| (name(0), [vip].into())).into_iter().collect();
        flows.share(
            at(11),
            1,
            ForwardingTables {
                known_elsewhere: [vip].into(),
                holders,
                ..ForwardingTables::default()
            },
        );
        flows.start(at(11), 1, vip);
        flows
    }

    /// The first node owns a spread VIP and passes a bucket's packets on to the second, or also to
    /// the third.
    #[test]
    fn only_the_server_answers_a_spread_flow() {
        let (mut flows, vip) = (Flows::new(3), vip(0));
        let spreading = |before: Vec<Vec<u16>>| Spreading {
            vips: vec![vip],
            by_port: true,
            nodes: vec![name(1), name(2)],
            to: vec![1; BUCKETS.len()],
            before,
        };
        (0..3).for_each(|node| flows.place(node, Arc::new([vip].into())));
        let to_both = spreading(vec![vec![2; BUCKETS.len()]]);
        flows.share(
            at(0),
            0,
            ForwardingTables { spread: vec![spreading(Vec::new())], ..ForwardingTables::default() },
        );
        flows.start(at(0), 0, vip);
        assert_eq!((flows.open.len(), flows.violations.len()), (BUCKETS.len(), 0));
        flows.share(
            at(1),
            2,
            ForwardingTables { known_elsewhere: [vip].into(), ..ForwardingTables::default() },
        );
        flows.share(
            at(1),
            0,
            ForwardingTables { spread: vec![to_both], ..ForwardingTables::default() },
        );
        assert_eq!(flows.violations, [], "the third is quiet");
        flows.share(at(2), 2, ForwardingTables::default());
        assert_eq!(flows.violations.len(), BUCKETS.len(), "the third resets them");
    }

    /// The owner passes packets on to a node that has not heard of it.
    #[test]
    fn unknown_connection_must_not_hang() {
        let (flows, vip) = (moved(true, true), vip(0));
        let later = |owners: BTreeMap<NodeName, BTreeSet<Vip>>| {
            let mut flows = Flows { open: Vec::new(), ..moved(true, true) };
            flows.share(
                at(500),
                0,
                ForwardingTables { kept: [vip].into(), owners, ..ForwardingTables::default() },
            );
            flows.judge_resets(at(1_020));
            flows.hung.len()
        };
        assert_eq!((flows.hung.len(), flows.hanging.len()), (0, 1));
        assert_eq!((later([(name(1), [vip].into())].into()), later(BTreeMap::new())), (0, 1));
    }

    #[test]
    fn flow_needs_its_server_until_linger_ends() {
        assert_eq!(moved(false, true).violations.len(), 1, "the owner resets it");
        assert_eq!(moved(true, false).violations.len(), 1, "the server has no such address");
        let mut flows = moved(true, true);
        assert_eq!(flows.violations, []);
        let mut later = moved(true, true);
        flows.share(at(500), 1, ForwardingTables::default());
        assert_eq!(flows.violations.len(), 1, "too early");
        later.share(at(1_100), 1, ForwardingTables::default());
        assert_eq!(later.violations, []);
    }
}
