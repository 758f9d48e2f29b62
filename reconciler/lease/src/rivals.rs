//! Decides between *rivals*: different versions of the next voters with the same number. Nodes
//! write them if several changes race with lost heartbeats.
//!
//! The version that a majority of the old voters wrote wins. If every disk is known and no version
//! has a majority, the one with the highest tag wins. Nodes with another version replace it. That
//! is safe, because their version had no majority and never gets one.
//!
//! If only lost disks could decide between two versions, either may have won. The nodes then skip
//! the decision: the next odd configuration needs a majority of the new voters of both.

use std::sync::Arc;

use serde::Serialize;

use crate::{Agreement, Configuration, KnownViews, Peer, Says, Tag, View, are_rivals, tag_of};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Rivals {
    /// Since when only lost disks could decide between two versions.
    undecidable_since: Option<Instant>,
    /// The next voters that this node has seen on a majority of the disks.
    won: Option<Tag>,
}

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
enum ViewOfNode<'a> {
    /// The node is unreachable, or the body of its view is missing.
    Unknown,
    NoView,
    Accepted(&'a Arc<View>),
}

impl Agreement {
    /// The tag of the version that wins among this node's next voters and their rivals, if that is
    /// known.
    pub fn winning_tag(&self, now: Instant) -> Option<Tag> {
        let mine = self.voters_on_disk().filter(|voters| voters.next.is_some())?;
        winning_version(mine.number, &self.votes(now, mine).collect::<Vec<_>>())
    }

    /// A peer's version of the next voters that wins against this node's.
    pub(crate) fn winning_rival(&self, now: Instant) -> Option<&Configuration> {
        let mine =
            self.voters_on_disk().filter(|it| it.next.is_some() && !self.is_completed(it))?;
        let own = self.disk.tag()?;
        let rivals = self.peers().values().filter_map(|peer| {
            let tag = peer.reported.disk.filter(|tag| are_rivals(*tag, own))?;
            let theirs = peer.reported.configuration.as_ref()?;
            (theirs.current == mine.current && tag_of(theirs) == tag).then_some((peer, tag, theirs))
        });
        // A node that does not hear the whole majority relies on a peer that does.
        let is_final = rivals.clone().find(|(peer, ..)| peer.reported.are_next_voters_final);
        let winner =
            is_final.or_else(|| rivals.clone().find(|it| Some(it.1) == self.winning_tag(now)));
        winner.map(|(.., theirs)| theirs)
    }

    /// Whether this node and a majority have written the same next voters, so that no rival can win.
    pub(crate) fn has_final_next_voters(&self) -> bool {
        let Some(mine) = self.voters_on_disk().filter(|it| it.next.is_some()) else { return false };
        self.is_written() && (self.is_completed(mine) || self.rivals.won == self.disk.tag())
    }

    /// Remembers that a majority has written this node's next voters, while the reports count.
    pub(crate) fn note_final_voters(&mut self, now: Instant) {
        let Some(mine) = self.voters_on_disk().filter(|it| it.next.is_some()) else { return };
        let copies = self.votes(now, mine).filter(|tag| *tag == self.disk.tag()).count();
        if self.is_written() && copies * 2 > mine.current.len() {
            self.rivals.won = self.disk.tag();
        }
    }

    /// For each current voter, the tag on its disk, unless it may have lost that disk and voted
    /// again. For that it is off for a lease, and then needs echoes from half of the voters.
    fn votes(&self, now: Instant, voters: &Configuration) -> impl Iterator<Item = Option<Tag>> {
        let needs_my_echo = voters.current.len() <= 3 && voters.current.contains(&self.me);
        voters.current.iter().map(move |name| {
            let counts = |peer: &Peer| peer.has_echoed && (needs_my_echo || peer.is_fresh(now));
            if self.peers().get(name).is_none_or(counts) { self.disk_tag_of(name) } else { None }
        })
    }

    /// Whether a peer has reported the voters that complete this change. A majority has then written
    /// the change.
    fn is_completed(&self, voters: &Configuration) -> bool {
        self.later_voters().is_some_and(|later| Some(later) == voters.completed().as_ref())
    }

    /// Writes the new voters of two versions between which only lost disks could decide, once all
    /// leases have ended that rest on earlier voters.
    pub fn join_both_versions(&mut self, now: Instant, views: &KnownViews) {
        let Some(both) = self.both_versions(now, views) else {
            self.rivals.undecidable_since = None;
            return;
        };
        let since = *self.rivals.undecidable_since.get_or_insert(now);
        let old_leases = self.times.join.max(self.silence_outlasting(self.longest_lease()));
        if self.poll_deadline(now, since + old_leases) {
            self.adopt_voters(both);
        }
    }

    /// The configuration that skips the decision between two versions, if only lost disks could
    /// decide it. Whichever version won, its next change has the same number and needs one of the
    /// two majorities.
    fn both_versions(&self, now: Instant, views: &KnownViews) -> Option<Configuration> {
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
            mine.current.iter().all(|name| self.is_quiescent(now, name, mine, number, views));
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
    fn view_of<'a>(
        &'a self,
        now: Instant,
        name: &NodeName,
        views: &'a KnownViews,
    ) -> ViewOfNode<'a> {
        if *name == self.me {
            return self.accepted().map_or(ViewOfNode::NoView, ViewOfNode::Accepted);
        }
        let Some(peer) = self.reachable_peer(now, name) else { return ViewOfNode::Unknown };
        let Some(id) = peer.reported.accepted else { return ViewOfNode::NoView };
        views.get(&id).map_or(ViewOfNode::Unknown, ViewOfNode::Accepted)
    }

    /// Whether this old voter can no longer switch to a third version, or renew a lease that rests
    /// on earlier voters.
    fn is_quiescent(
        &self,
        now: Instant,
        name: &NodeName,
        old: &Configuration,
        number: u64,
        views: &KnownViews,
    ) -> bool {
        let is_fresh = self.peers().get(name).is_none_or(|peer| {
            peer.echo_until.is_some_and(|until| now < until + self.times.lease)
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
        let view = match self.view_of(now, name, views) {
            ViewOfNode::Unknown => return false,
            ViewOfNode::NoView => return true,
            ViewOfNode::Accepted(view) => view,
        };
        // A node that serves `available` pools keeps an outdated view. That is harmless once all
        // its members are gone.
        view.members().iter().all(|(other, member)| {
            let has_left_earlier_voters = match self.view_of(now, other, views) {
                ViewOfNode::Unknown => false,
                ViewOfNode::NoView => true,
                ViewOfNode::Accepted(theirs) => theirs.configuration().number >= number,
            };
            has_left_earlier_voters || self.calls_gone(now, name, other, member.epoch)
        })
    }

    /// For each current voter, the tag on its disk, if that is known.
    fn disk_tags_of_voters(
        &self,
        configuration: &Configuration,
    ) -> impl Iterator<Item = Option<Tag>> {
        configuration.current.iter().map(move |name| self.disk_tag_of(name))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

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
