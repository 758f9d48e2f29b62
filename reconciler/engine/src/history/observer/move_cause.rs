//! Why a VIP moved, as far as this node can tell from two consecutive reports.
//!
//! In: the report in which it has a new owner, and the one before. Out: a [`MoveCause`]. Not here:
//! which events belong together (`moves`, `history`).

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::report::Report;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::{Candidate, Eligibility, Reason};
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The moves that a commit causes are reported within this time, even with slow heartbeats.
const COMMIT_EFFECT: Duration = Duration::from_secs(10);

/// The moves that a node's return causes begin within this number of views.
const KEPT_VIEWS: usize = 4;

/// Remembers the manifests that a recent commit has replaced, and the latest views. Several views
/// and reports can pass before the moves of a change are complete.
#[derive(Debug, Default)]
pub(crate) struct RecentChanges {
    replaced: Option<(Instant, Arc<Generation>)>,
    /// The last report of each earlier view, newest first, with the time at which the view ended.
    earlier: VecDeque<(Instant, Arc<Report>)>,
}

impl RecentChanges {
    /// Compares two consecutive reports.
    pub(crate) fn observe(&mut self, now: Instant, report: &Report, last: Option<&Arc<Report>>) {
        let view_of = |report: &Report| report.view.as_ref().map(|view| view.id());
        if let Some(last) = last.filter(|last| view_of(last) != view_of(report)) {
            self.earlier.push_front((now, last.clone()));
            self.earlier.truncate(KEPT_VIEWS);
        }
        let heartbeat = report.generation.as_ref().map(|it| it.desired.cluster.failover.heartbeat);
        let kept = COMMIT_EFFECT + heartbeat.unwrap_or_default() * 10;
        self.earlier.retain(|(ended, _)| now <= *ended + kept);
        self.replaced.take_if(|(at, _)| now > *at + COMMIT_EFFECT);
        if let Some(before) = last.and_then(|last| last.generation.as_ref())
            && let Some(current) = &report.generation
            && before.manifests_digest() != current.manifests_digest()
        {
            self.replaced = Some((now, before.clone()));
        }
    }

    /// The latest change among the nodes that can own the VIP.
    fn change_of_nodes(&self, report: &Report, vip: Vip) -> Option<MoveCause> {
        let available = |report: &Report| -> BTreeSet<NodeName> {
            let candidates = report.candidates(vip).into_iter();
            candidates
                .filter(|it| it.eligibility == Eligibility::Eligible)
                .map(|it| it.node)
                .collect()
        };
        let now = available(report);
        let before = self.earlier.iter().map(|(_, it)| available(it)).find(|it| *it != now)?;
        if !before.contains(&report.node) {
            return Some(MoveCause::Return(report.node.clone()));
        }
        let node = before.symmetric_difference(&now).next()?.clone();
        Some(MoveCause::Shares { is_available: now.contains(&node), node })
    }

    fn has_moved(&self, current: &Generation, vip: Vip) -> bool {
        let Some((_, before)) = &self.replaced else { return false };
        before.planned_owner(vip) != current.planned_owner(vip)
    }
}

/// Why a VIP moved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MoveCause {
    /// Nodes without a majority serve the VIP, as its pool allows.
    NoMajority,
    /// There is a majority again.
    Majority,
    /// The VIP had no owner.
    NoOwner,
    /// The VIP's owner, which is also the new one, had lost its lease.
    LostLease,
    /// The VIP's owner left.
    Left(NodeName),
    /// The VIP's owner is silent, and no quorum can tell whether it is dead.
    Silent(NodeName),
    /// The VIP's owner is dead.
    Dead(NodeName),
    /// The owner is alive and may no longer have the VIP.
    Ineligible {
        /// The owner.
        owner: NodeName,
        /// Whether it lacks a usable interface.
        no_interface: bool,
        /// The reason for people.
        reason: String,
    },
    /// This revision gave it to another node.
    Commit(String),
    /// A node that the VIP prefers took it back.
    Failback,
    /// The pool prefers no node, and this node took its share because it is new or back.
    Return(NodeName),
    /// A third node came or went, which changes the limits of the others.
    Shares {
        /// That node.
        node: NodeName,
        /// Whether it can own the VIP now.
        is_available: bool,
    },
}

impl MoveCause {
    /// Why the VIP is no longer on `from`.
    pub(crate) fn of(
        report: &Report,
        last: Option<&Report>,
        recent: &RecentChanges,
        from: Option<&NodeName>,
        vip: Vip,
    ) -> Self {
        let is_alone = |report: &Report| report.alone_for(vip).is_some();
        if is_alone(report) {
            let Some(from) = from else { return Self::NoMajority };
            return match report.nodes.get(from).map(|known| known.state) {
                Some(MemberState::Left) => Self::Left(from.clone()),
                _ if report.missing.contains(from) => Self::Silent(from.clone()),
                _ => Self::NoMajority,
            };
        }
        if last.is_some_and(is_alone) {
            return Self::Majority;
        }
        let Some(from) = from else { return Self::NoOwner };
        let candidates = report.candidates(vip);
        let state = report.nodes.get(from).map(|known| known.state);
        // A node with a bad cable misses heartbeats as well.
        let is_spare = |it: &&Candidate| {
            it.node == *from
                && matches!(it.eligibility, Eligibility::Spare | Eligibility::Finishing)
        };
        if let Some(candidate) = candidates.iter().find(is_spare)
            && !report.missing.contains(from)
        {
            let reason =
                report.note_of_cable(from).unwrap_or_else(|| candidate.eligibility.to_string());
            return Self::Ineligible { owner: from.clone(), no_interface: false, reason };
        }
        match state {
            Some(MemberState::Left) => return Self::Left(from.clone()),
            Some(MemberState::Dead | MemberState::Suspect) => return Self::Dead(from.clone()),
            Some(MemberState::Alive) | None => {}
        }
        if let Some(candidate) = candidates.iter().find(|it| it.node == *from && !it.is_eligible())
        {
            let no_interface = matches!(
                candidate.eligibility,
                Eligibility::No(
                    Reason::EligibleForNothing | Reason::NoInterface(_) | Reason::NoSubnet(_)
                )
            );
            return Self::Ineligible {
                owner: from.clone(),
                no_interface,
                reason: report.reason_of(vip, candidate),
            };
        }
        // The VIP may start some time after the commit came into force. The view before shows the
        // change as well.
        let of_last = last.and_then(|last| last.generation.as_ref());
        let of_view_before = report.before.as_ref().map(|(generation, _)| generation);
        match &report.generation {
            Some(now)
                if of_last
                    .into_iter()
                    .chain(of_view_before)
                    .any(|before| before.manifests_digest() != now.manifests_digest()) =>
            {
                Self::Commit(now.revision.clone())
            }
            Some(now) if recent.has_moved(now, vip) => Self::Commit(now.revision.clone()),
            Some(now) if has_preferred_nodes(now, vip) => Self::Failback,
            _ => recent
                .change_of_nodes(report, vip)
                .unwrap_or_else(|| Self::Return(report.node.clone())),
        }
    }
}

fn has_preferred_nodes(generation: &Generation, vip: Vip) -> bool {
    let Some(name) = generation.ranking.declaring(vip) else { return false };
    generation.desired.pools.get(name).is_some_and(|pool| !pool.prefer.is_empty())
}

impl fmt::Display for MoveCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoMajority => {
                f.write_str("no quorum: the pool allows service without one, and another node may serve the VIP too")
            }
            Self::Majority => f.write_str("there is a quorum again"),
            Self::NoOwner => f.write_str("it had no owner"),
            Self::LostLease => f.write_str("it had dropped out of the cluster"),
            Self::Left(owner) => write!(f, "{owner} is stopped"),
            Self::Silent(owner) => write!(f, "{owner} is unreachable"),
            Self::Dead(owner) => write!(f, "{owner} is down"),
            Self::Ineligible { owner, reason, .. } => write!(f, "{owner}: {reason}"),
            Self::Commit(revision) => write!(f, "changed by {revision}"),
            Self::Failback => f.write_str("failback to the preferred node"),
            Self::Return(node) => write!(f, "failback: {node} is available, and takes its share"),
            Self::Shares { node, is_available } => {
                let state = if *is_available { "available" } else { "unavailable" };
                write!(f, "{node} became {state}, which changes the share of each node")
            }
        }
    }
}
