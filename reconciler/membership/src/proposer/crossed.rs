//! Proposes a way on after changes of the voters have crossed. The agreement decides which of the
//! rival versions wins.
//!
//! A node that has written none, and still has no view after `Timing::admission_timeout`, writes
//! the highest version that can get a majority. If none can, it writes voters that lead back to the
//! old names. These have the highest tag.
//!
//! If a change was interrupted early, a few nodes may have written voters that never get a
//! majority, because the new nodes are down. A majority that wrote nothing continues without those
//! few. It changes to other voters for the same configuration, if necessary from the old names to
//! the same names (`voters`). The few adopt these and return.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::outlook::Outlook;
use rendezvip_lease::{Configuration, Tag, View, ViewBody, are_rivals, tag_of};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Outlook<'_> {
    /// Chooses among the versions of the next voters that peers report, if this node has written
    /// none and is not admitted. The peers may be waiting for its choice.
    pub(super) fn choose_next_voters(&self, now: Instant) -> Option<BTreeSet<NodeName>> {
        let mine = self.voters_on_disk().filter(|voters| voters.next.is_none())?;
        if self.accepted().is_some() || now < self.boot() + self.timing().admission_timeout() {
            return None;
        }
        // A majority without next voters continues with the current ones.
        let can_continue = self.majority(mine, |name| {
            self.can_vote(now, name) && self.can_accept_configuration(name, mine.number)
        });
        if can_continue || !self.majority(mine, |name| self.can_vote(now, name)) {
            return None;
        }
        let has_present_majority = |configuration: &&Configuration| {
            self.majority(configuration, |name| self.is_present(now, name))
        };
        let follows =
            |next: &&Configuration| next.number == mine.number + 1 && next.current == mine.current;
        let mut next: Vec<&Configuration> = self.reported_voters(now).filter(follows).collect();
        // If no version can get a majority, the change leads back to the old voters. That needs
        // every voter's disk to be known, and none to be past this change. Otherwise a version may
        // already have won.
        let back = mine.towards((*mine.current).clone());
        let are_known = mine
            .current
            .iter()
            .all(|name| self.disk_tag_of(name).is_some_and(|tag| tag.number <= back.number));
        if are_known && !next.is_empty() && !next.iter().any(has_present_majority) {
            next.push(&back);
        }
        let highest =
            next.into_iter().filter(has_present_majority).max_by_key(|next| tag_of(next))?;
        highest.next.as_deref().cloned()
    }

    /// Whether this node has replaced the voters of its accepted view by a rival version.
    pub(super) fn gave_up_its_configuration(&self) -> bool {
        let Some(view) = self.accepted() else { return false };
        let Some(disk) = self.voters_on_disk() else { return false };
        view.configuration().number == disk.number && view.configuration() != disk
    }

    /// The view from which proposals start: the accepted one, with the winning voters if this
    /// node's version lost.
    pub(super) fn proposal_base(&self) -> Option<Arc<View>> {
        let view = self.accepted().cloned()?;
        if !self.gave_up_its_configuration() {
            return Some(view);
        }
        let disk = self.voters_on_disk()?;
        Some(Arc::new(View::new(ViewBody { configuration: disk.clone(), ..view.body().clone() })))
    }

    /// Whether this node's next voters crossed with a peer's, and the deciding node is unreachable
    /// or cannot write. Proposing ever higher views does not help then.
    pub(super) fn is_undecided(&self, now: Instant) -> bool {
        let Some(mine) = self.voters_on_disk() else { return false };
        let Some(own) = self.own_disk_tag() else { return false };
        self.hears_rival_voters(now, own)
            && self.winning_tag(now).is_none()
            && !self.can_have_majority(now, mine)
    }

    /// Whether `disk` is a rival version of this node's next voters, and has lost against them.
    pub(super) fn is_losing_rival(&self, now: Instant, disk: Tag) -> bool {
        let Some(own) = self.own_disk_tag() else { return false };
        are_rivals(disk, own) && self.winning_tag(now) == Some(own)
    }
}
