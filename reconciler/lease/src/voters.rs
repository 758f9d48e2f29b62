//! Counts majorities, and decides which voters this node may write to its disk.
//!
//! Voters change in two steps, as in Raft's joint consensus: first to the old and the new set
//! together, then to the new set alone.
//!
//! An empty disk has no vote. A host that was never a voter and one that lost its disk look the
//! same. So both first write down the present voters, once half of them report that there are no
//! later ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::configuration::is_majority;
use crate::{Agreement, Change, Configuration, KnownViews, Peer, Rule, Statement, Tag, tag_of};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Voters {
    /// Voters of a higher configuration than those on disk, as reported by others.
    later: Option<Configuration>,
    /// The nodes of the newest desired state.
    declared: Arc<BTreeSet<NodeName>>,
    /// The rule for forming a first cluster, with the declared nodes to which it applies.
    forming: Option<(BTreeSet<NodeName>, Forming)>,
}

/// The nodes that must be reachable before a cluster forms, by the history of the declared nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forming {
    /// All declared nodes, or a majority of them after a while: no other nodes were ever declared,
    /// so the cluster has never had other voters.
    Majority,
    /// All declared nodes.
    All,
    /// An operator decides: earlier nodes have a majority without the present ones, and may still
    /// run.
    ByHand,
}

impl Voters {
    pub(crate) fn forget_later(&mut self) {
        self.later = None;
    }

    /// Forgets later voters that are no later than these.
    pub(crate) fn forget_reached(&mut self, reached: &Configuration) {
        self.later.take_if(|later| later.number <= reached.number);
    }
}

impl Agreement {
    /// Whether more than half of each set of voters satisfy `holds`. With the deciding vote of a
    /// pair, this node is a majority by itself.
    pub fn majority(
        &self,
        voters: &Configuration,
        mut holds: impl FnMut(&NodeName) -> bool,
    ) -> bool {
        if self.has_deciding_vote(voters) {
            return holds(&self.me);
        }
        self.sets_of(voters).all(|set| is_majority(set, &mut holds))
    }

    /// The time until which a [majority](Self::majority) is valid, if each peer is valid up to
    /// `until(peer)`. This node always is, so the result may be [`Instant::NEVER`].
    pub fn majority_until(
        &self,
        voters: &Configuration,
        until: impl Fn(&Peer) -> Instant,
    ) -> Instant {
        if self.has_deciding_vote(voters) {
            return Instant::NEVER;
        }
        let of = |name: &NodeName| match self.peers().get(name) {
            Some(peer) => until(peer),
            None if *name == self.me => Instant::NEVER,
            None => Instant::ZERO,
        };
        let medians = self.sets_of(voters).map(|set| lower_median(set.iter().map(of)));
        medians.fold(Instant::NEVER, Instant::min)
    }

    fn sets_of<'a>(
        &self,
        voters: &'a Configuration,
    ) -> impl Iterator<Item = &'a BTreeSet<NodeName>> {
        voters.sets().take(if self.enforces(Rule::BothMajorities) { 2 } else { 1 })
    }

    /// The tag of the voters on a node's disk. `None` if the disk is empty, or the peer has not
    /// reported it. This node's own write may still be under way.
    pub fn disk_tag_of(&self, name: &NodeName) -> Option<Tag> {
        if *name == self.me { self.disk.tag() } else { self.peers().get(name)?.reported.disk }
    }

    /// Voters that peers have reported, and that were later than all known ones.
    pub const fn later_voters(&self) -> Option<&Configuration> {
        self.voters.later.as_ref()
    }

    /// The voters of the highest configuration that this node knows.
    pub fn newest_configuration(&self) -> Option<&Configuration> {
        self.voters_on_disk().into_iter().chain(self.later_voters()).max_by_key(|it| it.number)
    }

    /// The voters that reachable peers have on disk, as far as they sent them.
    pub fn reported_voters(&self, now: Instant) -> impl Iterator<Item = &Configuration> {
        self.reachable_peers(now).filter_map(|peer| peer.reported.configuration.as_ref())
    }

    /// Whether this node's disk has later voters, or different voters with the same number.
    pub(crate) fn contradicts_disk(&self, voters: &Configuration) -> bool {
        let Some(disk) = self.voters_on_disk() else { return false };
        if voters.number == disk.number {
            return disk != voters && self.enforces(Rule::OneConfigurationPerNumber);
        }
        voters.number < disk.number
    }

    /// Whether a node may write these voters for a view. Every node asks this, so voters that one
    /// of them has written are a sound base for the others.
    pub(crate) fn may_follow(&self, voters: &Configuration, known: &KnownViews) -> bool {
        let leads_here = |base: &Configuration| base == voters || voters.begins_change_of(base);
        let told = self.peers().values().filter_map(|peer| peer.reported.configuration.as_ref());
        let mut written = self.voters_on_disk().into_iter().chain(self.later_voters()).chain(told);
        let of_peers = self.peers().values().filter_map(|it| known.get(&it.reported.accepted?));
        let mut accepted = self.accepted().into_iter().chain(of_peers);
        written.any(leads_here)
            || accepted.any(|view| {
                // Until all members have accepted the view, one may have a lease from the old
                // voters alone.
                let may_end = self.settled().contains(&view.id())
                    || !self.enforces(Rule::ChangeEndsWhenSettled);
                let completed = view.configuration().completed();
                leads_here(view.configuration())
                    || (may_end && completed.is_some_and(|it| leads_here(&it)))
            })
            || (self.voters_on_disk().is_none() && self.are_first_voters(voters))
    }

    /// Learns later voters from a node that may be unknown: the cluster continued under other
    /// names while this node was away, or this node is to replace one of them.
    pub(crate) fn learn_later_voters(&mut self, from: &NodeName, said: &Statement<'_>) {
        let Some(voters) = said.configuration.as_deref() else { return };
        if Some(voters.number) > self.newest_configuration().map(|newest| newest.number)
            && voters.is_sound()
            && (voters.contains(from) || self.peers().contains_key(from))
        {
            self.voters.later = Some(voters.clone());
            self.track_peers();
        }
    }

    /// Writes the voters that the peers' disks call for: the present ones on an empty disk, or the
    /// version that has won against this node's.
    pub fn learn_voters(&mut self, now: Instant) {
        if self.voters_on_disk().is_none() {
            // Of several versions, the earliest: a change that has only begun may still be given up.
            let latest = self.reported_voters(now).filter(|it| self.are_latest_voters(now, it));
            if let Some(voters) = latest.min_by_key(|voters| tag_of(voters)) {
                self.adopt_voters(voters.clone());
            }
        }
        if let Some(winner) = self.winning_rival(now) {
            self.adopt_voters(winner.clone());
        }
        self.note_final_voters(now);
    }

    /// Begins the change from the voters on disk to `next` without a view, unless this node has
    /// written a change already.
    pub fn vote_for(&mut self, next: BTreeSet<NodeName>) {
        if let Some(voters) = self.voters_on_disk().filter(|voters| voters.next.is_none())
            && !next.is_empty()
        {
            self.adopt_voters(voters.towards(next));
        }
    }

    pub(crate) fn adopt_voters(&mut self, voters: Configuration) {
        self.disk.write_voters(voters);
        self.track_peers();
        self.note(Change::News);
    }

    /// Whether no node had later voters than these when this node started with an empty disk.
    pub(crate) fn are_latest_voters(&self, now: Instant, voters: &Configuration) -> bool {
        if !self.enforces(Rule::EmptyDiskHasNoVote) {
            return true;
        }
        let disk_tag_of = |name: &NodeName| {
            self.reachable_peer(now, name).filter(|peer| peer.has_echoed)?.reported.disk
        };
        !self.is_run_elsewhere(now)
            && (rules_out_later_voters(voters, disk_tag_of) || self.are_first_voters(voters))
    }

    /// Whether these are the cluster's first voters. They are if the branch never declared other
    /// nodes, or if all declared nodes have reported an empty disk since this node started.
    fn are_first_voters(&self, voters: &Configuration) -> bool {
        let Some((names, forming)) = &self.voters.forming else { return false };
        let was_empty = |name| self.peers().get(name).is_some_and(|peer| peer.was_empty);
        *names == *voters.current
            && voters.next.is_none()
            && match forming {
                Forming::Majority => true,
                Forming::All => names.iter().all(|name| *name == self.me || was_empty(name)),
                Forming::ByHand => false,
            }
    }

    /// Sets which of the declared nodes `names` must be reachable before they form their first
    /// cluster. The caller reads that from the history of the branch.
    pub fn allow_forming(&mut self, names: BTreeSet<NodeName>, forming: Forming) {
        self.voters.forming = Some((names, forming));
    }

    /// The rule for forming a cluster of the declared nodes, if it is known.
    pub fn forming(&self) -> Option<Forming> {
        let (names, forming) = self.voters.forming.as_ref()?;
        (*names == *self.voters.declared).then_some(*forming)
    }

    /// Sets the declared nodes, which are peers even without a vote.
    pub fn declare(&mut self, names: Arc<BTreeSet<NodeName>>) {
        self.voters.declared = names;
        self.track_peers();
    }

    /// Updates the peers: all nodes that are declared, voters in any version, recorded voters, or
    /// members of the accepted view.
    pub(crate) fn track_peers(&mut self) {
        let newest = self.newest_configuration().map(|newest| newest.number);
        let reported = self.peers().values().filter_map(|it| it.reported.configuration.as_ref());
        let rivals = reported.filter(|rival| Some(rival.number) == newest);
        let accepted = self.accepted().map(|view| view.configuration());
        let known = [self.voters_on_disk(), self.later_voters(), self.recorded_voters(), accepted];
        let voters = known.into_iter().flatten().chain(rivals).flat_map(Configuration::sets);
        let members = self.accepted().into_iter().flat_map(|view| view.members().keys());
        let all = voters.flatten().chain(members).chain(self.voters.declared.iter());
        let names = all.filter(|name| **name != self.me).cloned().collect();
        self.acks.track(&names);
        self.note(Change::Peers(names));
    }

    /// Forms a new cluster of `names`, with a configuration above all known ones. **No check can
    /// make this safe:** the operator vouches that no other node still runs. Unless
    /// [`Self::forms_in_place`] holds, the node starts over.
    pub fn form(&mut self, now: Instant, names: BTreeSet<NodeName>) {
        let is_in_place = self.forms_in_place(now, &names);
        let told = self.peers().values().filter_map(|peer| peer.reported.disk).map(|it| it.number);
        let known = self.voters_on_disk().into_iter().chain(self.recorded_voters());
        let highest = told.chain(known.map(|voters| voters.number)).max();
        self.disk.write_voters(Configuration::formed(names, self.epoch(), highest));
        if !is_in_place {
            self.start_over(now);
        }
    }

    /// Whether this node can keep its VIPs while it forms a cluster of `names`. The winner of a tie
    /// can become the only voter: it has already waited for the end of its peer's lease.
    pub fn forms_in_place(&self, now: Instant, names: &BTreeSet<NodeName>) -> bool {
        let Some(view) = self.own_view() else { return false };
        names.len() == 1
            && view.members().keys().eq(names)
            && self.has_deciding_vote(view.configuration())
            && self.is_settled()
            && self.reachable_peers(now).next().is_none()
    }

    /// Gives up this node's cluster for the second one that a mistaken [`Self::form`] has caused,
    /// and that has made this statement.
    pub fn yield_to(&mut self, now: Instant, said: &Statement<'_>) {
        let Some(theirs) = said.configuration.as_deref().filter(|it| it.is_sound()) else { return };
        // Two versions of one change are rivals within one cluster.
        let yields = |own: &Configuration| {
            theirs.number > own.number
                || (theirs.number == own.number && theirs.current != own.current)
        };
        if said.has_lease && self.voters_on_disk().is_some_and(yields) {
            self.disk.write_voters(theirs.clone());
            self.start_over(now);
        }
    }
}

/// Whether the peers' disks prove to a node with an empty disk that there are no later voters.
/// Later voters need a majority of each set, which may have included the lost disk. Half of the
/// set, without that disk, overlaps every such majority.
fn rules_out_later_voters(
    configuration: &Configuration,
    disk_tag_of: impl Fn(&NodeName) -> Option<Tag>,
) -> bool {
    let tag = tag_of(configuration);
    let knows_no_later = |name: &&NodeName| {
        let Some(disk_tag) = disk_tag_of(name) else { return false };
        disk_tag.number < tag.number || disk_tag == tag
    };
    configuration.sets().all(|set| set.iter().filter(knows_no_later).count() * 2 >= set.len())
}

/// The latest instant that more than half of `times` reach.
fn lower_median(times: impl ExactSizeIterator<Item = Instant>) -> Instant {
    /// Up to this many times need no allocation. Each datagram leads here several times.
    const ON_STACK: usize = 8;
    let count = times.len();
    debug_assert!(count > 0, "no set of voters is empty");
    let middle = (count - 1) / 2;
    if count > ON_STACK {
        let mut all: Vec<Instant> = times.collect();
        return *all.select_nth_unstable(middle).1;
    }
    let mut all = [Instant::ZERO; ON_STACK];
    for (slot, time) in all.iter_mut().zip(times) {
        *slot = time;
    }
    *all[..count].select_nth_unstable(middle).1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Five disks. The voters change, disks are lost as long as a majority of the latest voters
    /// stays, and empty ones learn the voters from whoever they hear. True if voters get a majority
    /// although later ones had it.
    fn revives_old_majority(
        mut seed: u64,
        may_learn: impl Fn(&Configuration, &[Option<Tag>]) -> bool,
    ) -> bool {
        let mut draw = |below: usize| {
            seed = seed.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
            (seed >> 33) as usize % below
        };
        let names = ["a", "b", "c", "d", "e"].map(|name| NodeName::new(name).unwrap());
        let place = |name: &NodeName| names.iter().position(|it| it == name).unwrap();
        let first = Configuration::first(names[..=draw(5)].iter().cloned().collect());
        let mut disks = names.each_ref().map(|name| first.contains(name).then(|| first.clone()));
        let mut latest = first;
        for _ in 0..80 {
            let node = draw(5);
            let wrote =
                |one: &Configuration| one.majority(|name| disks[place(name)].as_ref() == Some(one));
            let written: Vec<Configuration> = disks.iter().flatten().cloned().collect();
            let next = match (draw(4), disks[node].clone()) {
                // A change begins or completes.
                (0, Some(own)) if own.contains(&names[node]) && wrote(&own) => {
                    let continues = |next: &Configuration| next.current.contains(&names[node]);
                    let is_free = written.iter().all(|other| other.number <= own.number);
                    let there =
                        names.iter().filter(|name| disks[place(name)].is_some() && draw(2) == 0);
                    let there: BTreeSet<NodeName> = there.cloned().collect();
                    let begun = (own.next.is_none() && is_free && !there.is_empty())
                        .then(|| own.towards(there));
                    own.completed().filter(continues).or(begun).or(Some(own))
                }
                // The node accepts a view with later voters.
                (1, Some(own)) => {
                    let later = written
                        .iter()
                        .find(|it| it.number > own.number && it.contains(&names[node]));
                    Some(later.cloned().unwrap_or(own))
                }
                (2, Some(own)) => {
                    let stays =
                        |name: &NodeName| place(name) != node && disks[place(name)].is_some();
                    if latest.majority(stays) { None } else { Some(own) }
                }
                (_, None) => {
                    let heard = disks.each_ref().map(|disk| disk.as_ref().filter(|_| draw(3) > 0));
                    let tags = heard.map(|disk| disk.map(tag_of));
                    let known = heard.into_iter().flatten().filter(|it| may_learn(it, &tags));
                    known.min_by_key(|it| it.number).cloned()
                }
                (_, own) => own,
            };
            disks[node] = next;
            let has_majority = |one: &&Configuration| {
                one.majority(|name| disks[place(name)].as_ref() == Some(*one))
            };
            for one in disks.iter().flatten().filter(has_majority) {
                if one.number < latest.number {
                    return true;
                }
                latest = one.clone();
            }
        }
        false
    }

    #[test]
    fn empty_disk_revives_no_old_majority() {
        let names = ["a", "b", "c", "d", "e"];
        let disk_tag_of = |tags: &[Option<Tag>], name: &NodeName| {
            tags[names.iter().position(|it| *it == name.as_str())?]
        };
        let rule = |one: &Configuration, tags: &[Option<Tag>]| {
            rules_out_later_voters(one, |name| disk_tag_of(tags, name))
        };
        assert_eq!((0..4_000).find(|seed| revives_old_majority(*seed, rule)), None);
        assert!(
            (0..4_000).any(|seed| revives_old_majority(seed, |_, _| true)),
            "the walks are too tame"
        );
    }
}
