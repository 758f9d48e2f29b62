//! The content of a commit of the status branch, and the time at which it may be pushed.

use std::time::Duration;

use super::files::Files;
use super::lone::Scope;
use super::scribe;
use super::snapshot::{MemberState, Snapshot};
use super::wall_time::WallTime;

/// The content of a commit.
#[derive(Debug)]
pub struct Update {
    /// All files below `status/`.
    pub files: Files,
    /// The part of them that the node has replaced.
    pub scope: Scope,
    /// The node's status, with the stops and claims that only the previous files know.
    pub snapshot: Snapshot,
}

impl Update {
    /// Applies the [rate limit](scribe::rate_limit) to this commit. The error is the time to wait.
    pub fn pace(
        &self,
        earlier_commits: &[WallTime],
        now: WallTime,
        interval: Duration,
    ) -> Result<(), Duration> {
        // A node that stops cannot wait, and writes only once.
        if is_last(&self.snapshot) {
            return Ok(());
        }
        // A quorum elsewhere may have new voters to record, so a mere report leaves it one commit.
        let reserved = u64::from(self.scope == Scope::Report);
        scribe::rate_limit(earlier_commits.iter().copied(), now, interval, reserved)
    }
}

/// Whether this is the status of a node that stops.
pub(super) fn is_last(snapshot: &Snapshot) -> bool {
    snapshot.member(&snapshot.node).is_some_and(|me| me.state == MemberState::Left)
}

#[cfg(test)]
mod tests {
    use super::super::samples::snapshot;
    use super::*;
    use rendezvip_manifest::agent_file::COMMIT_INTERVAL;

    #[test]
    fn report_leaves_the_quorum_a_commit() {
        let now = snapshot().at;
        let update = |scope| Update { files: Files::new(), scope, snapshot: snapshot() };
        assert_eq!(update(Scope::Everything).pace(&[now; 3], now, COMMIT_INTERVAL), Ok(()));
        assert_eq!(
            update(Scope::Report).pace(&[now; 3], now, COMMIT_INTERVAL),
            Err(Duration::from_secs(15))
        );
    }
}
