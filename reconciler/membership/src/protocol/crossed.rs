//! Resolves crossed changes of the voters. If several changes of the declared nodes race with lost
//! heartbeats, nodes may write different next voters for the same odd configuration. This file
//! decides which version wins. Versions with the same number are *rivals*.
//!
//! One version wins: the one that a majority of the old voters wrote, as this node or a peer knows.
//! If every disk is known and no version has a majority, the one with the highest tag wins. Nodes
//! with another version replace it. That is safe, because their version had no majority and never
//! gets one.
//!
//! A node that has written none, and still has no view after `Timing::admission_timeout`, writes
//! the highest version that can get a majority. If none can, it writes voters that lead back to the
//! old names. These have the highest tag.
//!
//! If a change was interrupted early, a few nodes may have written voters that never get a
//! majority, because the new nodes are down. A majority that wrote nothing continues without those
//! few. It changes to other voters for the same configuration, if necessary from the old names to
//! the same names (`voters`). The few adopt these and return.
//!
//! If only lost disks could decide between two versions, either may have won. The nodes then skip
//! the decision: the next odd configuration needs a majority of the new voters of both.
//! `docs/internals/changes.md` names the limits.

use std::sync::Arc;

use super::Protocol;
use crate::heartbeat::{Flags, Says};
use crate::tag::{Tag, are_rivals, tag_of};
use crate::view::{Configuration, View, ViewBody};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The version of the odd configuration `number` on which all nodes converge. `on_disk` has an
/// entry for each current voter, which is `None` if that disk is unknown.
///
/// The version that a majority has written wins. If every voter has written one and none has a
/// majority, the highest tag wins.
fn winning_version(number: u64, on_disk: &[Option<Tag>]) -> Option<Tag> {
    let written: Vec<Tag> =
        on_disk.iter().flatten().copied().filter(|tag| tag.number == number).collect();
    for tag in &written {
        let copies = written.iter().filter(|other| *other == tag).count();
        if copies * 2 > on_disk.len() {
            return Some(*tag);
        }
    }
    if written.len() < on_disk.len() {
        return None;
    }
    written.into_iter().max()
}

/// This node's knowledge of the view that some node has accepted.
enum KnownView<'a> {
    /// The node is unreachable, or the body of its view is missing.
    Unknown,
    NoView,
    Accepted(&'a Arc<View>),
}

impl Protocol {
    /// Replaces this node's next voters by the winning version, once that is known. This is safe,
    /// because the node's own version never had a majority and never gets one.
    pub(super) fn resolve_crossed_change(&mut self, now: Instant) {
        let Some(mine) = &self.disk.configuration else { return };
        let Some(own) = self.disk.tag else { return };
        // If the change is complete, a majority wrote the same as this node.
        if self.is_completed(mine) {
            return;
        }
        let was_not_admitted = self.current.view.is_none()
            && now >= self.incarnation.boot + self.timing.admission_timeout();
        if mine.next.is_none() && was_not_admitted {
            return self.choose_next_voters(now);
        }
        let mut tags_of_peers = self.peers.values().filter_map(|peer| peer.reported.disk);
        if !tags_of_peers.any(|tag| are_rivals(tag, own)) {
            return;
        }
        if let Some(winner) = self.winning_rival(mine, own) {
            self.adopt_voters(winner.clone());
        }
    }

    /// A peer's version of the next voters that wins against `mine`, whose tag is `own`.
    fn winning_rival(&self, mine: &Configuration, own: Tag) -> Option<&Configuration> {
        let winning_tag = self.winning_tag(mine);
        let mut winner = None;
        for peer in self.peers.values() {
            let Some(theirs) = &peer.reported.configuration else { continue };
            let tag = tag_of(theirs);
            if theirs.current != mine.current
                || peer.reported.disk != Some(tag)
                || !are_rivals(tag, own)
            {
                continue;
            }
            // A node that does not hear the whole majority relies on a peer that does.
            if mine.next.is_some() && peer.reported.flags.contains(Flags::CONFIGURATION_STAYS) {
                return Some(theirs);
            }
            if winner.is_none() && winning_tag == Some(tag) {
                winner = Some(theirs);
            }
        }
        winner
    }

    /// Whether this node and a majority have written the same next voters, so that no rival version
    /// can win.
    pub(super) fn has_final_next_voters(&self) -> bool {
        let Some(mine) = self.voters_on_disk() else { return false };
        let Some(tag) = self.disk.tag else { return false };
        mine.next.is_some()
            && self.is_written()
            && (self.is_completed(mine) || self.majority_has(mine, tag))
    }

    /// Did a peer report the voters that complete this change?
    fn is_completed(&self, configuration: &Configuration) -> bool {
        self.later_voters.is_some() && self.later_voters == configuration.completed()
    }

    /// Writes one of the versions of the next voters that peers report. This node has written none
    /// yet, and the peers may be waiting for its choice.
    fn choose_next_voters(&mut self, now: Instant) {
        let Some(mine) = &self.disk.configuration else { return };
        // A majority without next voters continues with the current ones.
        let can_continue = self.majority(mine, |name| {
            self.can_vote(now, name) && self.can_accept_configuration(name, mine.number)
        });
        if can_continue || !self.majority(mine, |name| self.can_vote(now, name)) {
            return;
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
        let are_known = self
            .disk_tags_of_voters(mine)
            .all(|disk| disk.is_some_and(|tag| tag.number <= back.number));
        if are_known && !next.is_empty() && !next.iter().any(has_present_majority) {
            next.push(&back);
        }
        if let Some(highest) =
            next.into_iter().filter(has_present_majority).max_by_key(|next| tag_of(next))
        {
            self.adopt_voters(highest.clone());
        }
    }

    /// Writes the new voters of both versions, once all leases that rest on earlier voters have
    /// ended.
    pub(super) fn join_both_versions(&mut self, now: Instant) {
        let Some(both) = self.both_versions(now) else {
            self.waits.undecidable_since = None;
            return;
        };
        let since = *self.waits.undecidable_since.get_or_insert(now);
        let wait_for_old_leases = self.timing.join.max(self.silence_outlasting(self.disk.longest));
        if self.poll_deadline(now, since + wait_for_old_leases) {
            self.adopt_voters(both);
        }
    }

    /// The configuration that skips the decision between two versions, if only lost disks could
    /// decide it. Whichever version won, its next change has the same number and needs one of the
    /// two majorities.
    fn both_versions(&self, now: Instant) -> Option<Configuration> {
        let mine = self.voters_on_disk()?;
        if !self.is_written() {
            return None;
        }
        let first = self.disk_tags_of_voters(mine).flatten().min()?;
        let last = self.disk_tags_of_voters(mine).flatten().max()?;
        let number = first.number;
        if !first.is_change() || number < mine.number || !are_rivals(first, last) {
            return None;
        }
        let after_first = self.version_with_tag(now, mine, first)?.completed()?;
        let after_last = self.version_with_tag(now, mine, last)?.completed()?;
        let both = after_first.towards((*after_last.current).clone());

        let disks: Vec<Option<Tag>> = self.disk_tags_of_voters(mine).collect();
        let has_only_two_versions =
            disks.iter().flatten().all(|disk| *disk == first || *disk == last);
        let are_most_disks_known = disks.iter().flatten().count() * 2 > mine.current.len();
        let is_nobody_ahead = self
            .reachable_peers(now)
            .all(|peer| peer.reported.disk.is_none_or(|tag| tag.number <= number));
        let is_undecidable = has_only_two_versions
            && are_most_disks_known
            && is_nobody_ahead
            && winning_version(number, &disks).is_none();
        let has_quorum =
            both.contains(&self.me) && both.majority(|name| self.is_present(now, name));
        if !is_undecidable || !has_quorum {
            return None;
        }
        let are_quiescent =
            mine.current.iter().all(|name| self.is_quiescent(now, name, mine, number));
        are_quiescent.then_some(both)
    }

    /// Finds the voters behind `tag`, among `mine` and the peers' versions that have the same
    /// current voters.
    fn version_with_tag<'a>(
        &'a self,
        now: Instant,
        mine: &'a Configuration,
        tag: Tag,
    ) -> Option<&'a Configuration> {
        let mut versions = self.reported_voters(now).chain([mine]);
        versions.find(|version| version.current == mine.current && tag_of(version) == tag)
    }

    /// The view that the node `name` has accepted, as far as this node knows.
    fn view_of(&self, now: Instant, name: &NodeName) -> KnownView<'_> {
        if *name == self.me {
            return self.accepted().map_or(KnownView::NoView, KnownView::Accepted);
        }
        let Some(peer) = self.reachable_peer(now, name) else { return KnownView::Unknown };
        let Some(id) = peer.reported.accepted else { return KnownView::NoView };
        self.bodies.views.get(&id).map_or(KnownView::Unknown, KnownView::Accepted)
    }

    /// Whether this old voter can no longer switch to a third version, or renew a lease that rests
    /// on earlier voters.
    fn is_quiescent(
        &self,
        now: Instant,
        name: &NodeName,
        old: &Configuration,
        number: u64,
    ) -> bool {
        let is_fresh = self.peers.get(name).is_none_or(|peer| {
            peer.echo_until.is_some_and(|until| now < until + self.timing.lease)
                && (peer.reported.disk.is_none()
                    || peer.says(&self.me, self.epoch(), Says::NEXT_WRITTEN))
        });
        let hears_all = old
            .current
            .iter()
            .all(|other| other == name || self.does_hear(now, name, other) == Some(true));
        if !is_fresh || !hears_all {
            return false;
        }
        let view = match self.view_of(now, name) {
            KnownView::Unknown => return false,
            KnownView::NoView => return true,
            KnownView::Accepted(view) => view,
        };
        // A node that serves `available` pools keeps an outdated view. That is harmless once all
        // its members are gone.
        view.members().iter().all(|(other, member)| {
            let has_left_earlier_voters = match self.view_of(now, other) {
                KnownView::Unknown => false,
                KnownView::NoView => true,
                KnownView::Accepted(theirs) => theirs.configuration().number >= number,
            };
            has_left_earlier_voters || self.calls_gone(now, name, other, member.epoch)
        })
    }

    /// The tag that a node reports while it writes its very first voters. The tag shows that voters
    /// exist, so that peers form no second cluster. It does not show next voters, because a crash
    /// may still undo the write.
    pub(super) fn provisional_tag(&self) -> Option<Tag> {
        let tag = self.disk.tag?;
        Some(if tag.is_change() { Tag { number: tag.number - 1, hash: [0; 8] } } else { tag })
    }

    /// Writes these voters to disk, and tells all peers.
    pub(super) fn adopt_voters(&mut self, configuration: Configuration) {
        self.disk.write(configuration);
        self.track_peers();
        self.tell_all();
    }

    /// Whether this node has replaced the voters of its accepted view by a rival version.
    pub(super) fn gave_up_its_configuration(&self) -> bool {
        let Some(view) = self.accepted() else { return false };
        let Some(disk) = self.disk.configuration.as_ref() else { return false };
        view.configuration().number == disk.number && view.configuration() != disk
    }

    /// The view from which proposals start: the accepted one, with the winning voters if this
    /// node's version lost.
    pub(super) fn proposal_base(&self) -> Option<Arc<View>> {
        let view = self.current.view.clone()?;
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
        let Some(own) = self.disk.tag else { return false };
        self.hears_rival_voters(now, own)
            && self.winning_tag(mine).is_none()
            && !self.can_have_majority(now, mine)
    }

    /// Does a reachable peer have other voters for this configuration on disk?
    pub(super) fn hears_rival_voters(&self, now: Instant, tag: Tag) -> bool {
        self.reachable_peers(now)
            .filter_map(|peer| peer.reported.disk)
            .any(|disk| are_rivals(disk, tag))
    }

    fn winning_tag(&self, mine: &Configuration) -> Option<Tag> {
        mine.next.as_ref()?;
        winning_version(mine.number, &self.disk_tags_of_voters(mine).collect::<Vec<_>>())
    }

    /// Whether a majority of the current voters has written the version with this tag.
    pub(super) fn majority_has(&self, configuration: &Configuration, tag: Tag) -> bool {
        self.disk_tags_of_voters(configuration).filter(|disk| *disk == Some(tag)).count() * 2
            > configuration.current.len()
    }

    /// For each current voter, the tag on its disk, if that is known.
    fn disk_tags_of_voters(
        &self,
        configuration: &Configuration,
    ) -> impl Iterator<Item = Option<Tag>> {
        configuration.current.iter().map(move |name| self.disk_tag_of(name))
    }

    /// The tag of the voters on a node's disk. `None` if the disk is empty, or the peer has not
    /// reported it. This node's own write may still be under way.
    pub(super) fn disk_tag_of(&self, name: &NodeName) -> Option<Tag> {
        if *name == self.me {
            self.disk.tag
        } else {
            self.peers.get(name).and_then(|peer| peer.reported.disk)
        }
    }

    /// Whether `disk` is a rival version of this node's next voters, and has lost against them.
    pub(super) fn is_losing_rival(&self, disk: Tag) -> bool {
        let Some(mine) = &self.disk.configuration else { return false };
        let Some(own) = self.disk.tag else { return false };
        are_rivals(disk, own) && self.winning_tag(mine) == Some(own)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::protocol::fixture::{at, names, node};

    /// A member that did not hear one of the others could not tell what a majority had written, and
    /// never accepted their view. So no view was ever settled (seed 0x4f40170, 5 nodes, 3 VIPs).
    #[test]
    fn peers_report_the_remaining_voters() {
        let old = Configuration::first(names("a b d e"));
        let own = old.towards(names("c"));
        let theirs = old.towards(names("a b c d e"));
        let wrote_after = |do_know: bool| {
            let mut here = node("e", Some(&own), "a b c d e");
            for millis in (500..1_000).step_by(10) {
                let heartbeats = ["b", "c", "d"].map(|peer| {
                    let mut heartbeat =
                        node(peer, Some(&theirs), "a b c d e").common_heartbeat(at(millis));
                    heartbeat.configuration = Some(theirs.clone());
                    heartbeat.flags.set(Flags::CONFIGURATION_STAYS, do_know);
                    (peer, heartbeat)
                });
                here.step(
                    millis,
                    &heartbeats.each_ref().map(|(peer, heartbeat)| (*peer, 7, heartbeat)),
                );
            }
            here.voters_on_disk().cloned()
        };
        assert_eq!(
            wrote_after(false),
            Some(own.clone()),
            "the fourth may have written the same as this node"
        );
        assert_eq!(wrote_after(true), Some(theirs));
    }

    const NODES: usize = 3;
    const CHOICES: u8 = 3;

    const fn tag(choice: u8) -> Tag {
        Tag { number: 1, hash: [choice; 8] }
    }

    /// The choices that each node wrote, one after the other, and the last one that each other node
    /// heard of.
    #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
    struct State {
        wrote: [Vec<u8>; NODES],
        heard: [[usize; NODES]; NODES],
    }

    impl State {
        /// The possible next steps: a node writes its first choice, gives way by what it heard or
        /// to a choice with a majority, or hears of an earlier choice of another node.
        fn next(&self) -> Vec<Self> {
            let mut next = Vec::new();
            let mut write = |node: usize, choice: u8| {
                let mut after = self.clone();
                after.wrote[node].push(choice);
                next.push(after);
            };
            for node in 0..NODES {
                let Some(own) = self.wrote[node].last() else {
                    for choice in 1..=CHOICES {
                        write(node, choice);
                    }
                    continue;
                };
                let heard = |other: usize| {
                    self.heard[node][other].checked_sub(1).map(|last| self.wrote[other][last])
                };
                let on_disk = (0..NODES)
                    .map(|other| if other == node { Some(*own) } else { heard(other) }.map(tag));
                if let Some(stay) = winning_version(1, &on_disk.collect::<Vec<_>>())
                    .filter(|stay| *stay != tag(*own))
                {
                    write(node, stay.hash[0]);
                }
                for choice in self.with_a_majority().filter(|choice| choice != own) {
                    write(node, choice);
                }
            }
            for (node, other) in
                (0..NODES).flat_map(|node| (0..NODES).map(move |other| (node, other)))
            {
                for news in self.heard[node][other] + 1..=self.wrote[other].len() {
                    let mut after = self.clone();
                    after.heard[node][other] = news;
                    next.push(after);
                }
            }
            next
        }

        /// The choices that a majority had, each node at some time.
        fn with_a_majority(&self) -> impl Iterator<Item = u8> {
            let had = |choice: &u8| {
                self.wrote.iter().filter(|wrote| wrote.contains(choice)).count() * 2 > NODES
            };
            (1..=CHOICES).filter(had)
        }
    }

    /// Tries all steps: a view with one choice is never established beside a view with another.
    #[test]
    fn one_of_crossed_changes_wins() {
        let mut seen = BTreeSet::from([State::default()]);
        let mut todo: Vec<State> = seen.iter().cloned().collect();
        while let Some(state) = todo.pop() {
            assert!(state.with_a_majority().count() <= 1, "{state:?}");
            let next = state.next();
            if next.is_empty() {
                let last: BTreeSet<_> = state.wrote.iter().map(|wrote| wrote.last()).collect();
                assert_eq!(last.len(), 1, "nobody can go on: {state:?}");
            }
            todo.extend(next.into_iter().filter(|one| seen.insert(one.clone())));
        }
        assert!(seen.len() > 1_000, "{}", seen.len());
    }
}
