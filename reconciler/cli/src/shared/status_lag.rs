//! Judges whether the status branch has followed the branch of the manifests, for `plan`, `report`
//! and `diff`. Nodes report every commit, also one that they refuse or hold back.

use std::time::Duration;

use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::duration::in_words;
use rendezvip_types::revision::Revision;

/// A cluster that has neither loaded a commit after this time nor given a reason is down or cut
/// off.
const OVERDUE: Duration = Duration::from_secs(900);

/// Commits of the followed branch that no node has reported.
#[derive(Debug, Clone)]
pub struct Lag {
    /// The newest of the commits.
    pub head: Revision,
    /// Whether the nodes have had ample time for the oldest of the commits.
    pub is_overdue: bool,
}

impl Lag {
    /// The lag for people.
    pub fn sentence(&self) -> String {
        let head = format!("`{}`", printable(&self.head.short()));
        if self.is_overdue {
            format!("the status is out of date: {}", silence_about(&head))
        } else {
            format!("the status is out of date: no node has reported {head} yet")
        }
    }
}

/// Whether a report that has been expected `since` that time should have come by `now`.
pub fn is_overdue(since: WallTime, now: WallTime) -> bool {
    Duration::from_millis(now.as_millis().saturating_sub(since.as_millis())) >= OVERDUE
}

/// The sentence for overdue `news`, with the remedy.
pub fn silence_about(news: &str) -> String {
    format!(
        "no node has reported {news}, after more than {}; the nodes may be down, or unable to \
         fetch or push: run `rendezvip status` on one of them",
        in_words(OVERDUE.as_secs())
    )
}
