//! Answers what happens if a node stops or fails: whether the others keep a quorum, and whether
//! one of them can take each VIP. `may-stop`, the condition Redundant and plans all ask here.
//!
//! The input is a published status, so a new binary can answer for the old daemon that it is about
//! to replace.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::snapshot::{MemberState, MemberStatus, Snapshot, ViewStatus};
use super::votes::Votes;
use rendezvip_manifest::desired::{Desired, Partition};
use rendezvip_membership::protocol::NoVote;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::{Detail, Reason};
use rendezvip_types::phrase;
use rendezvip_types::words;

/// Maximum number of pools or nodes in a message.
const MAX_NAMED: usize = 5;

words! {
    /// The kind of an obstacle.
    pub enum StopReason {
        /// Other voters are down or do not reach each other, so the rest would have no quorum.
        NoQuorum = "NoQuorum",
        /// The cluster has no quorum without this node, even with all voters alive.
        TooFewVoters = "TooFewVoters",
        /// The view or the voters are changing, so the quorum cannot be counted.
        Unsettled = "Unsettled",
        /// No other node can take a VIP at present.
        NoSuccessor = "NoSuccessor",
        /// The manifests allow no other node to own a pool.
        OnlyOwner = "OnlyOwner",
    }
}

/// Why a stop would cause an outage. The field names are an interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Obstacle {
    /// Its kind.
    pub reason: StopReason,
    /// A sentence.
    pub message: String,
    /// The nodes whose state is the cause.
    pub nodes: BTreeSet<NodeName>,
    /// The pools that would have an outage.
    pub pools: BTreeSet<PoolName>,
}

impl Obstacle {
    fn of_quorum(reason: StopReason, message: String, nodes: BTreeSet<&NodeName>) -> Self {
        Self { reason, message, nodes: nodes.into_iter().cloned().collect(), pools: [].into() }
    }
}

/// A node in the ranking of a VIP, for `why`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rank {
    /// The node.
    pub node: NodeName,
    /// Whether the node may own the VIP.
    pub eligible: bool,
    /// The reason.
    pub reason: String,
}

/// The way in which a node goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Going {
    /// The node hands its VIPs over first.
    Stops,
    /// The node falls silent.
    Fails,
}

/// The fate of a VIP whose owner goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Succession<'r> {
    /// This node can take the VIP.
    By(&'r NodeName),
    /// The manifests allow no other owner.
    OnlyOwner,
    /// These nodes may own the VIP, and each has a reason why it cannot now.
    Blocked(BTreeMap<NodeName, &'r str>),
}

/// Why a node would serve no client, even if the placement gave it VIPs. `is_alone` tells if it
/// would have to take them from a silent peer without a quorum.
pub fn handicap(member: &MemberStatus, is_alone: impl FnOnce() -> bool) -> Option<&'static str> {
    if member.has_detail(&Detail::CutOff) {
        Some("its switch port passes nothing")
    } else if member.has_note(&Reason::BackupFailed) {
        Some("its backup script has failed")
    } else if member.has_note(&Reason::BackupPending) {
        Some("its backup script has not ended")
    } else if member.has_note(&Reason::NoGateway) && is_alone() {
        Some("its gateway does not answer")
    } else {
        None
    }
}

/// The ability of a cluster to do without one of its nodes.
#[derive(Debug, Clone, Copy)]
pub struct Capacity<'a> {
    snapshot: &'a Snapshot,
    desired: Option<&'a Desired>,
}

/// A cluster after one node has gone.
#[derive(Debug)]
pub struct Remainder<'a> {
    capacity: Capacity<'a>,
    gone: &'a NodeName,
    going: Going,
    /// Why the other nodes would have no quorum. The obstacle names no pools.
    pub lost_quorum: Option<Obstacle>,
    /// The pools that would stop because other manifests would take effect.
    pub dropped_pools: Option<Obstacle>,
}

impl Remainder<'_> {
    /// Why a remaining node would serve no client, whatever its rank.
    pub fn why_useless(&self, node: &NodeName) -> Option<&'static str> {
        match self.capacity.snapshot.member(node) {
            Some(member) if member.state == MemberState::Alive => {
                handicap(member, || self.going == Going::Fails && self.lost_quorum.is_some())
            }
            _ => Some("not alive"),
        }
    }

    /// The fate of one of the gone node's VIPs. An unknown ranking promises no successor.
    pub fn succession<'r>(&self, pool: &PoolName, ranking: &'r [Rank]) -> Succession<'r> {
        let mut unable = BTreeMap::new();
        for rank in ranking.iter().filter(|rank| rank.node != *self.gone) {
            let reason = match self.why_useless(&rank.node) {
                Some(reason) => reason,
                None if rank.eligible => return Succession::By(&rank.node),
                None => &rank.reason,
            };
            if self.capacity.may_own(&rank.node, pool) {
                unable.insert(rank.node.clone(), reason);
            }
        }
        if unable.is_empty() && !ranking.is_empty() {
            Succession::OnlyOwner
        } else {
            Succession::Blocked(unable)
        }
    }
}

impl<'a> Capacity<'a> {
    /// Without the desired state in force, every pool counts as strict.
    pub const fn new(snapshot: &'a Snapshot, desired: Option<&'a Desired>) -> Self {
        Self { snapshot, desired }
    }

    /// The cluster without this node.
    pub fn without(self, gone: &'a NodeName, going: Going) -> Remainder<'a> {
        Remainder {
            capacity: self,
            gone,
            going,
            lost_quorum: self.lost_quorum(gone),
            dropped_pools: self.dropped_pools(gone),
        }
    }

    /// Whether the loss of the quorum would interrupt the pool. That holds for an `available` pool
    /// too while a voter lacks the running manifests, because the nodes would go back to those that
    /// all have. It also holds beside a cut, because no node serves alone while it hears a lease.
    pub fn needs_quorum(self, pool: &PoolName) -> bool {
        let declared = self.desired.and_then(|desired| desired.pools.get(pool));
        if declared.is_none_or(|pool| pool.partition == Partition::Strict) {
            return true;
        }
        let Some(view) = &self.snapshot.view else { return false };
        !view.cuts.is_empty() || view.without_vote.values().any(|why| *why == NoVote::LacksRunning)
    }

    /// Whether the manifests allow the node to own the pool. In doubt, they do.
    fn may_own(self, node: &NodeName, pool: &PoolName) -> bool {
        let Some(desired) = self.desired else { return true };
        match (desired.nodes.get(node), desired.pools.get(pool)) {
            (Some(node), Some(pool)) => node.weight > 0 && pool.selects(node),
            _ => true,
        }
    }

    /// Manifests take effect once all running nodes have them. So an edit that waits only for the
    /// node `gone` takes effect when that node goes.
    fn dropped_pools(self, gone: &NodeName) -> Option<Obstacle> {
        let members = self.snapshot.members.iter();
        let others: Vec<&MemberStatus> =
            members.filter(|it| it.state == MemberState::Alive && it.node != *gone).collect();
        let first = others.first()?;
        if others.iter().any(|other| other.digest != first.digest)
            || self.snapshot.member(gone)?.digest == first.digest
        {
            return None;
        }
        let mut pools = first.dropped_pools.clone();
        pools.retain(|pool| others.iter().all(|other| other.dropped_pools.contains(pool)));
        if pools.is_empty() {
            return None;
        }
        let nodes: BTreeSet<NodeName> = others.iter().map(|other| other.node.clone()).collect();
        let message = format!(
            "the differing manifests of {} would take effect, and stop VIPs of {}",
            phrase::some(&nodes, MAX_NAMED),
            named(&pools)
        );
        Some(Obstacle { reason: StopReason::NoSuccessor, message, nodes, pools })
    }

    /// The votes if the nodes for which `is_up` holds take part. A voter with an empty disk, or
    /// without the running manifests, raises the quorum but cannot help to reach it.
    fn votes(self, view: &'a ViewStatus, is_up: impl Fn(&NodeName) -> bool) -> Votes<'a> {
        let is_unable = |node: &NodeName| {
            matches!(view.without_vote.get(node), Some(NoVote::EmptyDisk | NoVote::LacksRunning))
        };
        let unable = view.without_vote.keys().filter(|node| is_unable(node));
        Votes::among(view.voters.iter().chain(unable), |node| is_up(node) && !is_unable(node))
    }

    fn lost_quorum(self, gone: &NodeName) -> Option<Obstacle> {
        let view = self.snapshot.view.as_ref()?;
        if !view.established {
            // A node that reaches no quorum is not part of one.
            if !self.votes(view, |node| !view.missing.contains(node)).has_quorum() {
                return None;
            }
            let message = "the nodes have not agreed on the members yet".to_owned();
            return Some(Obstacle::of_quorum(StopReason::Unsettled, message, BTreeSet::new()));
        }
        let votes = self.votes(view, |node| self.snapshot.is_alive(node) && node != gone);
        let mut down = votes.down.clone();
        if view.phase % 2 == 1 {
            down.retain(|node| !self.snapshot.is_alive(node));
            let message = format!("the voters are changing{}", self.states(view, &down, ", and "));
            return Some(Obstacle::of_quorum(StopReason::Unsettled, message, down));
        }
        if votes.has_quorum() {
            return cut_off_member(view, &votes);
        }
        let tie_of = |node: &NodeName| self.snapshot.member(node)?.tie.as_ref();
        if votes.up.len() == 1 && tie_of(gone).is_some() {
            let peer = *votes.up.first()?;
            let why = match tie_of(peer) {
                Some(tie) => tie.warning()?,
                None => "it has not loaded `tieBreaker`",
            };
            let message = format!("{peer} cannot win the tie: {why}");
            return Some(Obstacle::of_quorum(StopReason::NoQuorum, message, votes.up));
        }
        down.retain(|node| *node != gone);
        let message = format!(
            "{} of {} would be left, but a quorum needs {}{}",
            votes.up.len(),
            phrase::count(votes.all(), "voter"),
            votes.needed,
            self.states(view, &down, ": ")
        );
        let reason = if down.is_empty() { StopReason::TooFewVoters } else { StopReason::NoQuorum };
        Some(Obstacle::of_quorum(reason, message, down))
    }

    /// Why these voters do not count, after `separator`. Empty if there are none.
    fn states(self, view: &ViewStatus, down: &BTreeSet<&NodeName>, separator: &str) -> String {
        if down.is_empty() {
            return String::new();
        }
        let states = down.iter().map(|node| format!("{node} {}", self.state(view, node)));
        separator.to_owned() + &phrase::some(states, MAX_NAMED)
    }

    fn state(self, view: &ViewStatus, node: &NodeName) -> &'static str {
        let Some(member) = self.snapshot.member(node) else { return "is down" };
        match member.state {
            MemberState::Alive if view.without_vote.get(node) == Some(&NoVote::LacksRunning) => {
                "lacks the running manifests"
            }
            MemberState::Alive => "has no vote yet",
            MemberState::Left => "is stopped",
            MemberState::Suspect => "is unreachable",
            MemberState::Dead if member.joining => "runs but has not joined",
            MemberState::Dead => "is down",
        }
    }
}

/// The obstacle of a member that reaches too few of the voters that are up. Each member needs a
/// quorum for its own lease, and an acknowledgement needs both directions of a link.
fn cut_off_member(view: &ViewStatus, votes: &Votes<'_>) -> Option<Obstacle> {
    let mut unreachable: BTreeMap<&NodeName, BTreeSet<&NodeName>> = BTreeMap::new();
    for (receiver, senders) in &view.cuts {
        for sender in senders {
            unreachable.entry(receiver).or_default().insert(sender);
            unreachable.entry(sender).or_default().insert(receiver);
        }
    }
    for (member, mut nodes) in unreachable {
        let reached = votes.up.difference(&nodes).count();
        if reached < votes.needed {
            let message = format!(
                "{member} is cut off from {}, so it would have {}, but a quorum needs {}",
                phrase::some(&nodes, MAX_NAMED),
                phrase::count(reached, "vote"),
                votes.needed
            );
            nodes.insert(member);
            return Some(Obstacle::of_quorum(StopReason::NoQuorum, message, nodes));
        }
    }
    None
}

/// The first few nodes with their reasons, for a message.
pub fn with_reasons(nodes: &BTreeMap<NodeName, impl std::fmt::Display>) -> String {
    phrase::some(nodes.iter().map(|(node, reason)| format!("{node}: {reason}")), MAX_NAMED)
}

/// `pool web`, or `pools db, web`.
pub fn named(pools: &BTreeSet<PoolName>) -> String {
    let noun = if pools.len() == 1 { "pool" } else { "pools" };
    format!("{noun} {}", phrase::some(pools, MAX_NAMED))
}
