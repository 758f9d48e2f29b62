//! Decides how a node gets a vote, and which voters come next after the declared nodes have
//! changed.
//!
//! An empty disk has no vote. A host that was never a voter and one that lost its disk look the
//! same, so both begin in the same way: the node writes down the present voters, once half of them
//! report that there are no later ones. From then on it is like any other node.
//!
//! Voters change in two steps, as in Raft's joint consensus: first to the old and the new set
//! together, then to the new set alone. A *retiring* voter is only in the old set.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Forming, Protocol};
use crate::heartbeat::Says;
use crate::rule::Rule;
use crate::tag::{Tag, tag_of};
use crate::view::{Configuration, Member, View};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Why a declared node has no vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum NoVote {
    /// The node is a voter, but its disk is empty and it cannot yet rule out later voters.
    EmptyDisk,
    /// The node is not a voter yet, and is unreachable. An unreachable voter keeps its vote.
    Unreachable,
    /// A voter lacks the generation in force, so it accepts no view.
    LacksRunning,
    /// The node lacks the newest generation.
    LacksNewest,
    /// The next voters will include the node. An unknown reason of a later build counts as this one.
    #[serde(other)]
    Awaited,
}

impl fmt::Display for NoVote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::EmptyDisk => {
                "its disk is empty, and it reaches too few voters to rule out later ones"
            }
            Self::Unreachable => "it is not reachable",
            Self::LacksRunning => "it has not loaded the manifests that the cluster runs",
            Self::LacksNewest => "it has not loaded the newest manifests",
            Self::Awaited => "it gets a vote once the other nodes agree",
        })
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

impl Protocol {
    /// Does this node count for a majority in the accepted view?
    pub fn is_voter(&self, name: &NodeName) -> bool {
        self.accepted().is_some_and(|view| view.configuration().contains(name))
    }

    /// Why a declared node has no vote; `None` if it has one, or if there are no voters yet.
    pub fn why_no_vote(&self, now: Instant, name: &NodeName) -> Option<NoVote> {
        let view = self.accepted().map(|view| view.configuration());
        let configuration = view.or(self.newest_configuration())?;
        if configuration.contains(name) {
            if !self.is_present(now, name) {
                return None;
            }
            if self.disk_tag_of(name).is_none() {
                return Some(NoVote::EmptyDisk);
            }
            let running = self.generation_of_leased(now)?;
            return if self.has_loaded(name, &running) { None } else { Some(NoVote::LacksRunning) };
        }
        if !self.is_present(now, name) {
            return Some(NoVote::Unreachable);
        }
        if self.loaded.order.first().is_some_and(|newest| !self.has_loaded(name, newest)) {
            return Some(NoVote::LacksNewest);
        }
        Some(NoVote::Awaited)
    }

    /// A node with an empty disk writes down the present voters of its peers. If several versions
    /// could be the latest, it takes the earliest: a change that has only begun may still be given
    /// up.
    pub(super) fn learn_voters(&mut self, now: Instant) {
        if self.disk.configuration.is_some() {
            return;
        }
        let latest = self
            .reported_voters(now)
            .filter(|configuration| self.are_latest_voters(now, configuration));
        if let Some(latest) = latest.min_by_key(|configuration| tag_of(configuration)).cloned() {
            self.adopt_voters(latest);
        }
    }

    /// The voters that reachable peers have on disk, as far as they sent them.
    pub(super) fn reported_voters(&self, now: Instant) -> impl Iterator<Item = &Configuration> {
        self.reachable_peers(now).filter_map(|peer| peer.reported.configuration.as_ref())
    }

    /// Whether no node had later voters than `configuration` when this node started with an empty
    /// disk.
    pub(super) fn are_latest_voters(&self, now: Instant, configuration: &Configuration) -> bool {
        if !self.enforces(Rule::EmptyDiskHasNoVote) {
            return true;
        }
        if self.is_run_elsewhere(now) {
            return false;
        }
        rules_out_later_voters(configuration, |name| self.reachable_peer(now, name)?.reported.disk)
            || self.are_first_voters(configuration)
    }

    /// Whether these are the cluster's first voters. They are if the branch never declared other
    /// nodes, or if all declared nodes have reported an empty disk since this node started.
    fn are_first_voters(&self, configuration: &Configuration) -> bool {
        let Some((names, forming)) = &self.loaded.forming else { return false };
        if *names != *configuration.current || configuration.next.is_some() {
            return false;
        }
        match forming {
            Forming::Majority => true,
            Forming::All => names.iter().all(|name| {
                *name == self.me || self.peers.get(name).is_some_and(|peer| peer.was_empty)
            }),
            Forming::ByHand => false,
        }
    }

    /// The highest configuration above `configuration` that this node or a reachable peer has on
    /// disk.
    pub(super) fn configuration_ahead(
        &self,
        now: Instant,
        configuration: &Configuration,
    ) -> Option<Configuration> {
        let ahead = self
            .reported_voters(now)
            .chain(self.voters_on_disk())
            .filter(|ahead| ahead.number > configuration.number);
        ahead
            .max_by_key(|ahead| (ahead.number, self.majority_has(configuration, tag_of(ahead))))
            .cloned()
    }

    /// The configuration that begins, completes or redirects a change of the voters, if it is time
    /// for one. `members` are those of `view` that stay.
    pub(super) fn next_configuration(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
    ) -> Option<Configuration> {
        // Of two clusters, the one with the lower configuration number stops (`reunion`). So the
        // number must not change while they meet.
        if !self.is_settled() || self.hears_second_cluster(now) {
            return None;
        }
        let Some(completed) = view.configuration().completed() else {
            return self.voter_change_to_begin(now, view, members);
        };
        // A change is under way, and `completed` would end it. A retiring voter cannot accept a
        // view of the new voters only, so a majority must first declare each one gone.
        let have_all_retired = members.iter().all(|(name, member)| {
            completed.current.contains(name)
                || self.is_gone_for_majority(now, view, name, member.epoch)
        });
        if completed.contains(&self.me) && have_all_retired {
            return Some(completed);
        }
        self.redirected_voter_change(now, view, members, &completed)
    }

    /// The configuration that begins a change of the voters, if one is needed and can succeed now.
    fn voter_change_to_begin(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
    ) -> Option<Configuration> {
        let voters = view.configuration();
        let newest = *self.loaded.order.first()?;
        if !self.is_newest_of_all(now, view, members, newest) {
            return None;
        }
        let declared = self.loaded.declared.get(&newest)?;
        let candidates = [
            self.change_towards_declared(now, view, members, declared, &newest),
            self.change_for_locked_out_node(now, voters, members, declared),
        ];
        let next = candidates
            .into_iter()
            .flatten()
            .find(|next| self.has_ready_majority(now, next, members, &newest))?;

        // A peer may have written a rival version of this change (see `crossed`). `next` wins only
        // if a majority has written no version yet.
        let outvotes_rivals = voters.majority(|name| {
            members.contains_key(name) && self.can_accept_configuration(name, voters.number)
        });
        if self.hears_rival_voters(now, tag_of(&next)) && !outvotes_rivals {
            return None;
        }
        if members.keys().any(|name| self.awaits_first_acks(now, name, members, &next)) {
            return None;
        }
        Some(next)
    }

    /// The change that brings the voters closer to the nodes that the `newest` generation declares,
    /// unless it would leave a pool without a possible owner.
    fn change_towards_declared(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
        declared: &BTreeSet<NodeName>,
        newest: &Digest,
    ) -> Option<Configuration> {
        let voters = view.configuration();
        let names = self.next_voters_towards(now, voters, members, declared);
        if names == *voters.current {
            return None;
        }
        let next = voters.towards(names);
        // The voters do not change while the commit waits for successors, because it may still be
        // reverted or corrected.
        let has_successors = self.missing_successors(now, view, members, newest).is_empty()
            || self.with_successors(now, view, &next, members).is_some();
        if !has_successors || self.strands_a_pool(now, view, &next, newest) {
            return None;
        }
        Some(next)
    }

    /// A change from the present voters to the same ones, if a node is locked out. Such a node has
    /// written a change that got no majority, and accepts no view with a lower configuration
    /// number. Any change raises the number, and so lets the node join again.
    fn change_for_locked_out_node(
        &self,
        now: Instant,
        voters: &Configuration,
        members: &BTreeMap<NodeName, Member>,
        declared: &BTreeSet<NodeName>,
    ) -> Option<Configuration> {
        let has_locked_out_node = voters.current.iter().chain(declared).any(|name| {
            !members.contains_key(name)
                && self.is_present(now, name)
                && !self.can_accept_configuration(name, voters.number)
        });
        has_locked_out_node.then(|| voters.towards((*voters.current).clone()))
    }

    /// Whether the voters `next` would cost a member its lease, only because it has just joined.
    /// Each node begins to acknowledge a new member at its own time, at most the longest D later.
    fn awaits_first_acks(
        &self,
        now: Instant,
        name: &NodeName,
        members: &BTreeMap<NodeName, Member>,
        next: &Configuration,
    ) -> bool {
        let epoch = self.present_epoch(name);
        let has_lease = if *name == self.me { self.lease.is_some() } else { self.is_leased(name) };
        let acks = |voter: &NodeName| match self.peers.get(voter) {
            _ if voter == name => true,
            Some(peer) => self.is_heard(now, peer) && peer.says(name, epoch, Says::ACK),
            None => *voter == self.me && self.acks(now, name, epoch),
        };
        let will_ack_soon =
            |voter: &NodeName| !acks(voter) && self.does_hear(now, voter, name) == Some(true);
        has_lease && !next.majority(acks) && members.keys().any(will_ack_soon)
    }

    /// The next voters on the way to the declared nodes. Nodes are added before others are removed.
    /// A node gets a vote once it is present and has written the present voters, so a host that is
    /// not installed yet costs nothing. Until then, a retiring member keeps its vote in the new
    /// node's place.
    fn next_voters_towards(
        &self,
        now: Instant,
        configuration: &Configuration,
        members: &BTreeMap<NodeName, Member>,
        declared: &BTreeSet<NodeName>,
    ) -> BTreeSet<NodeName> {
        let can_vote =
            |name: &&NodeName| configuration.current.contains(*name) || self.can_vote(now, name);
        let mut next: BTreeSet<NodeName> = declared.iter().filter(can_vote).cloned().collect();
        let is_retiring_member =
            |name: &&NodeName| members.contains_key(*name) && !declared.contains(*name);
        let missing = declared.len() - next.len();
        next.extend(configuration.current.iter().filter(is_retiring_member).take(missing).cloned());
        // An even set has the same quorum with one more voter. So keep one that is down, because it
        // may return.
        if next.len() < declared.len() && next.len().is_multiple_of(2) {
            next.extend(configuration.current.iter().find(|name| !next.contains(*name)).cloned());
        }
        next
    }

    /// Whether the node is present and has voters on its disk.
    pub(super) fn can_vote(&self, now: Instant, name: &NodeName) -> bool {
        self.is_present(now, name) && self.disk_tag_of(name).is_some()
    }

    /// The way out of a change of the voters that cannot complete, and whose new voters are not the
    /// declared nodes. For example, the commit was reverted, so a retiring voter never leaves.
    ///
    /// A change cannot be undone, because a node may already have written its result, `completed`.
    /// So the way out is a further change, which starts from `completed`.
    pub(super) fn redirected_voter_change(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
        completed: &Configuration,
    ) -> Option<Configuration> {
        let newest = *self.loaded.order.first()?;
        let declared = self.loaded.declared.get(&newest)?;
        if *declared == completed.current {
            return None;
        }
        // New members have no lease at first, so it is too early to tell what they can serve.
        let is_early = now < self.current.accepted_at + self.timing.join;
        if is_early || !self.is_newest_of_all(now, view, members, newest) {
            return None;
        }
        let in_force = self.loaded.generations.get(&view.body().generation)?;
        let old = &view.configuration().current;
        let new = &completed.current;
        let is_retiring_voter_declared =
            old.difference(new).any(|name| members.contains_key(name) && declared.contains(name));
        let awaits_successors = !self.missing_successors(now, view, members, &newest).is_empty();
        let mut targets: Vec<BTreeSet<NodeName>> = Vec::new();

        // First choice: the declared nodes.
        let live_members_keep_votes = members.iter().all(|(name, member)| {
            new.contains(name)
                || declared.contains(name)
                || self.is_gone_for_majority(now, view, name, member.epoch)
        });
        // While the newest generation waits for successors, a node needs the one in force to join.
        let can_declared_join = !awaits_successors
            || declared.iter().all(|name| self.has_loaded(name, &view.body().generation));
        if is_retiring_voter_declared && live_members_keep_votes && can_declared_join {
            targets.push((**declared).clone());
        }

        // Second choice: the old voters, unless that would remove a possible owner of a pool.
        let needs_old_voters = is_retiring_voter_declared || awaits_successors;
        let can_added_voter_own = new.difference(old).any(|name| {
            in_force
                .desired
                .pools
                .keys()
                .any(|pool| self.can_own_pool(members, in_force, pool, name))
        });
        if needs_old_voters && !can_added_voter_own {
            targets.push((**old).clone());
        }

        // Last choice: the members and all declared nodes that can vote. Retiring voters can then
        // serve until a successor has joined.
        if awaits_successors {
            let present = declared.iter().filter(|name| self.can_vote(now, name));
            targets.push(members.keys().chain(present).cloned().collect());
        }

        targets
            .into_iter()
            .map(|names| completed.towards(names))
            .find(|next| self.has_ready_majority(now, next, members, &newest))
    }

    /// Whether a majority of the new voters in `next` is present, steady and able to run
    /// `generation`. Then the change costs no VIP its owner.
    pub(super) fn has_ready_majority(
        &self,
        now: Instant,
        next: &Configuration,
        members: &BTreeMap<NodeName, Member>,
        generation: &Digest,
    ) -> bool {
        let Some(new_voters) = next.completed() else { return false };
        new_voters.majority(|name| {
            let is_steady = *name == self.me
                || self
                    .peers
                    .get(name)
                    .is_some_and(|peer| self.steadiness(now, peer).contains(Says::STEADY));
            is_steady
                && self.newest_of(name) == Some(generation)
                && (members.contains_key(name) || !self.has_rival_voters(name, tag_of(next)))
                && self.can_be_member(now, name, next, generation)
        })
    }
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
