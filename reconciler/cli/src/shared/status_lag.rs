//! Judges whether the status branch has followed the branch of the manifests, for `plan`, `report`
//! and `diff`. Unless they are pinned, nodes report every commit, also one that they refuse or
//! hold back.

use std::time::Duration;

use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::duration::in_words;
use rendezvip_types::revision::Revision;

/// A cluster that has neither loaded a commit after this time nor given a reason is down or cut
/// off.
const OVERDUE: Duration = Duration::from_secs(900);

/// With the default poll interval, a healthy cluster reports a commit within this time.
const USUAL_DELAY: Duration = Duration::from_secs(45);

/// The reason why a pinned cluster reports no new commit.
pub(crate) const PINNED: &str = "`source.git.commit` pins the nodes to an earlier commit";

/// Commits of the followed branch that no node has reported.
#[derive(Debug, Clone)]
pub(crate) struct Lag {
    /// The newest of the commits.
    pub head: Revision,
    /// When the clone first saw the oldest of the commits on the branch, if its reflog tells.
    pub seen_at: Option<WallTime>,
    pub kind: LagKind,
}

/// The meaning of unreported commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LagKind {
    /// The nodes are pinned to an earlier commit, so their silence says nothing about the status.
    Pinned,
    /// The report may still be on its way.
    Recent,
    /// The oldest of the commits is old. Unless this clone pushed it, its push may still be recent.
    Overdue,
}

impl Lag {
    /// The lag for people.
    pub(crate) fn sentence(&self) -> String {
        let head = format!("`{}`", printable(&self.head.short()));
        match self.kind {
            LagKind::Pinned => format!("{PINNED}, so they do not load {head}"),
            LagKind::Recent => {
                format!("the status is out of date: no node has reported {head} yet")
            }
            LagKind::Overdue => format!(
                "the status is out of date: no node has reported {head} yet; unless it was just \
                 pushed, run `rendezvip status` on a node"
            ),
        }
    }

    /// Whether the cluster may have changed since its last report.
    pub(crate) fn outdates_status(&self) -> bool {
        self.kind != LagKind::Pinned
    }

    /// Whether a reader that `began` to wait at that time should still expect the report `now`.
    pub(crate) fn is_report_imminent(&self, began: WallTime, now: WallTime) -> bool {
        let pushed_by = self.seen_at.map_or(began, |seen_at| seen_at.min(began));
        self.outdates_status() && elapsed(pushed_by, now) < USUAL_DELAY
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.kind == LagKind::Overdue
    }
}

/// Whether a report that has been expected `since` that time should have come by `now`.
pub(crate) fn is_overdue(since: WallTime, now: WallTime) -> bool {
    elapsed(since, now) >= OVERDUE
}

fn elapsed(since: WallTime, now: WallTime) -> Duration {
    Duration::from_millis(now.as_millis().saturating_sub(since.as_millis()))
}

/// The sentence for overdue `news`, with the remedy.
pub(crate) fn silence_about(news: &str) -> String {
    format!(
        "no node has reported {news}, after more than {}; the nodes may be down, or unable to \
         fetch or push: run `rendezvip status` on one of them",
        in_words(OVERDUE.as_secs())
    )
}
