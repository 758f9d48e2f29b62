//! Finds out when a commit reached a branch of origin, from the clone's reflog. A commit's own date
//! can be days earlier, and git stores no other time on the server.

use git2::{Oid, Repository};

use rendezvip_status::wall_time::WallTime;

/// The message that `git push` writes to the reflog, in every locale.
const PUSH: &str = "update by push";

/// The moment at which the clone first saw a commit on a branch of origin.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    /// The commit was pushed at this time or earlier.
    pub at: WallTime,
    is_own_push: bool,
}

impl Arrival {
    /// The latest update of `branch` from a commit for which `has_arrived` is false to one for
    /// which it is true. The reflog of a fresh clone has none.
    pub(crate) fn find(
        repository: &Repository,
        branch: &str,
        has_arrived: impl Fn(Oid) -> bool,
    ) -> Option<Self> {
        let reflog = repository.reflog(&format!("refs/remotes/origin/{branch}")).ok()?;
        let entry = reflog.iter().take_while(|entry| has_arrived(entry.id_new())).last()?;
        if has_arrived(entry.id_old()) {
            return None;
        }
        let seconds = u64::try_from(entry.committer().when().seconds()).ok()?;
        Some(Self {
            at: WallTime::from_millis(seconds.saturating_mul(1000)),
            is_own_push: entry.message_bytes() == Some(PUSH.as_bytes()),
        })
    }

    /// The time of the push. Only the clone that made the push knows it.
    pub(crate) fn pushed_at(self) -> Option<WallTime> {
        self.is_own_push.then_some(self.at)
    }
}
