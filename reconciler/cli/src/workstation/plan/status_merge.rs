//! Finds commits of the nodes in a pull request. With `verify: strict`, nodes refuse their own
//! commits on the followed branch, and every commit after them.

use std::path::Path;

use super::risks::{Kind, Risk, Verdict};
use crate::shared::revision;
use rendezvip_status::message;

/// The note about merging the commits after `base` up to `head`. No status shows `verify`, but nodes
/// that use it follow a branch whose newest commit is signed. Forges sign their merges too, so a
/// signature is no reason to fail.
pub(super) fn risk(dir: &Path, base: &str, head: &str) -> Option<Risk> {
    let repository = revision::repository(dir).ok()?;
    let id = |name| Some(repository.revparse_single(name).ok()?.peel_to_commit().ok()?.id());
    let base = id(base)?;
    repository.extract_signature(&base, None).ok()?;
    let mut ids = repository.revwalk().ok()?;
    ids.push(id(head)?).ok()?;
    ids.hide(base).ok()?;
    let mut commits = ids.map_while(|id| repository.find_commit(id.ok()?).ok());
    let node =
        commits.find_map(|it| message::scribe_of(&String::from_utf8_lossy(it.message_bytes())))?;
    let doubt = format!(
        "the change contains status commits of {node}; with `verify: strict`, the nodes refuse \
         them and all later commits, unless you squash the change"
    );
    Some(Risk { verdict: Verdict::Informs, ..Risk::new(Kind::Untried, doubt) })
}
