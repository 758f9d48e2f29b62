//! The checker outside the nodes: at no instant do two nodes answer for one VIP, and none is
//! unanswered after healing.
//!
//! In: the VIPs for which each simulated fence allows answers. Out: violations. Not here: the state
//! of the nodes, and when two nodes may answer for a VIP of an `available` pool (`world`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rendezvip_engine::host::HostState;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::report::Violation;

/// Maximum number of moves of one VIP within a second, whatever the faults.
const MAX_MOVES: usize = 10;
/// Maximum number of moves of one VIP within an hour in which a single cable is bad again and
/// again. The VIP returns after 3, 6, 12, 24 and 48 minutes at the earliest (`engine::failback`),
/// and leaves again each time.
const MAX_MOVES_AN_HOUR: usize = 12;

/// After a mistaken `form`, each VIP has at most one owner once all nodes have reached each other
/// for this long.
const REUNION: Duration = Duration::from_secs(3);

/// The fence of one node: the VIPs for which it allows answers, and until when.
#[derive(Debug, Clone, Default)]
pub(super) struct Kernel {
    pub held: BTreeSet<Vip>,
    /// VIPs whose addresses another program has removed, until the node starts them again.
    pub removed: BTreeSet<Vip>,
    /// The host as the node wanted it in its last step, and VIPs that have not started yet.
    pub wanted: HostState,
    pub starting: Vec<Vip>,
    /// The end of the lease in simulated time.
    pub until: Instant,
    /// The end of the lease for VIPs that may be served without a view.
    pub alone_until: Instant,
    /// Until then it may answer beside its successors, because its clocks stood still
    /// (docs/internals/protocol.md).
    pub overlaps_until: Instant,
}

impl Kernel {
    pub(crate) fn answers(&self, now: Instant, vip: Vip) -> bool {
        let leased =
            now < self.until || now < self.alone_until && self.wanted.may_be_alone.contains(&vip);
        leased && self.held.contains(&vip) && !self.removed.contains(&vip)
    }

    fn is_exempt(&self, now: Instant) -> bool {
        self.held.is_empty() || now < self.overlaps_until || now >= self.until.max(self.alone_until)
    }
}

/// Compares each fence that changes with all others.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// VIPs that lost their owner in a crash, and when.
    unanswered: BTreeMap<Vip, Instant>,
    /// The last owner of each VIP, and the times of its last moves.
    owners: BTreeMap<Vip, (usize, VecDeque<Instant>)>,
    /// The node that last started each VIP, or that remained of two owners.
    last_holders: BTreeMap<Vip, usize>,
    /// Maximum number of moves of one VIP, and within which time.
    max_moves: (usize, Duration),
    /// After a mistaken `form`: the last time at which some nodes did not reach each other.
    apart_at: Option<Instant>,
    pub violations: Vec<Violation>,
    /// VIPs that moved back and forth.
    pub restless: Vec<Violation>,
}

impl Checker {
    /// `is_calm`: nothing happens but that one cable loses datagrams.
    pub(crate) fn new(is_calm: bool) -> Self {
        let hour = Duration::from_secs(3600);
        let max_moves =
            if is_calm { (MAX_MOVES_AN_HOUR, hour) } else { (MAX_MOVES, Duration::from_secs(1)) };
        Self { max_moves, ..Self::default() }
    }

    /// An operator has formed a cluster beside nodes that may run. Two owners are possible until
    /// the nodes reach each other.
    pub(crate) const fn begin_split(&mut self, now: Instant) {
        self.apart_at = Some(now);
    }

    /// Some nodes do not reach each other now.
    pub(crate) const fn prolong_split(&mut self, now: Instant) {
        if self.apart_at.is_some() {
            self.apart_at = Some(now);
        }
    }

    /// The cluster has healed, so no later partition excuses two owners.
    pub(crate) const fn end_split(&mut self) {
        self.apart_at = None;
    }

    /// The fence of `node` has changed. Checks whether the node answers for a VIP for which another
    /// node answers too. Two nodes answer at the same time exactly if both hold the VIP and a valid
    /// lease at such a change. `excused`: whether two nodes may answer for this VIP now.
    pub(crate) fn judge(
        &mut self,
        now: Instant,
        node: usize,
        kernels: &[Kernel],
        excused: impl Fn(Vip) -> bool,
    ) {
        let mine = &kernels[node];
        if mine.is_exempt(now) || self.apart_at.is_some_and(|at| now < at + REUNION) {
            return;
        }
        for (other, kernel) in kernels.iter().enumerate() {
            if other == node || kernel.is_exempt(now) {
                continue;
            }
            let both = |vip: &&Vip| {
                mine.answers(now, **vip) && kernel.answers(now, **vip) && !excused(**vip)
            };
            if let Some(vip) = mine.held.intersection(&kernel.held).find(both) {
                self.violations.push(Violation {
                    at: now,
                    vip: *vip,
                    nodes: [node.min(other), node.max(other)],
                });
            }
        }
    }

    /// A node starts to serve this VIP. Returns whether the VIP has moved, and checks how often it
    /// has if it `counts`.
    pub(crate) fn started(&mut self, now: Instant, node: usize, vip: Vip, counts: bool) -> bool {
        self.last_holders.insert(vip, node);
        let (owner, moves) = self.owners.entry(vip).or_insert_with(|| (node, VecDeque::new()));
        let last = std::mem::replace(owner, node);
        if last == node || !counts {
            return last != node;
        }
        moves.push_back(now);
        let (most, span) = self.max_moves;
        if moves.len() > most && moves.pop_front().is_some_and(|first| now.since(first) < span) {
            moves.clear();
            self.restless.push(Violation { at: now, vip, nodes: [last, node] });
        }
        true
    }

    /// Notes the node that has a VIP, unless there are two or none.
    pub(crate) fn note_sole_holder(&mut self, vip: Vip, kernels: &[Kernel]) {
        let mut holders = (0..kernels.len()).filter(|node| kernels[*node].held.contains(&vip));
        if let (Some(node), None) = (holders.next(), holders.next()) {
            self.last_holders.insert(vip, node);
        }
    }

    /// The node that last had the VIP.
    pub(crate) fn last_owner(&self, vip: Vip) -> Option<usize> {
        self.last_holders.get(&vip).copied()
    }

    /// VIPs of `wanted` that no node answers for.
    pub(crate) fn unanswered(&self, now: Instant, wanted: &[Vip], kernels: &[Kernel]) -> Vec<Vip> {
        wanted
            .iter()
            .copied()
            .filter(|vip| !kernels.iter().any(|kernel| kernel.answers(now, *vip)))
            .collect()
    }

    /// A VIP lost its owner by a crash.
    pub(crate) fn lost(&mut self, now: Instant, vip: Vip) {
        self.unanswered.entry(vip).or_insert(now);
    }

    /// A node answers for the VIP. Returns the length of the outage after a crash.
    pub(crate) fn found(&mut self, now: Instant, vip: Vip) -> Option<std::time::Duration> {
        self.unanswered.remove(&vip).map(|since| now.since(since))
    }

    /// Other faults came in between, so the current outages do not count.
    pub(crate) fn forget(&mut self) {
        self.unanswered.clear();
    }
}
