//! Chooses the next voters after the declared nodes have changed. A *retiring* voter is only in the
//! old set of a change.

use std::collections::{BTreeMap, BTreeSet};

use super::outlook::Outlook;
use rendezvip_lease::{Configuration, Member, Says, View, tag_of};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Outlook<'_> {
    /// The voters that a deferred proposal may have, in order of preference.
    ///
    /// Changes under the present voters come first. A view with other voters settles only when the
    /// slowest disk has written them, and would hold up those changes. But the present voters come
    /// last once a member has written later ones, because it accepts no view with the present ones.
    pub(super) fn candidate_voters(
        &self,
        now: Instant,
        view: &View,
        remaining: &BTreeMap<NodeName, Member>,
    ) -> Vec<Configuration> {
        let mut candidates = vec![view.configuration().clone()];
        candidates.extend(self.configuration_ahead(now, view.configuration()));
        candidates.extend(self.next_configuration(now, view, remaining));
        let is_member_ahead = self.has_later_voters_than(view)
            || remaining.keys().any(|name| self.is_ahead(now, view, name));
        if is_member_ahead {
            candidates.rotate_left(1);
        }
        candidates
    }

    /// The highest configuration above `configuration` that this node or a reachable peer has on
    /// disk.
    fn configuration_ahead(
        &self,
        now: Instant,
        configuration: &Configuration,
    ) -> Option<Configuration> {
        let ahead = self
            .reported_voters(now)
            .chain(self.voters_on_disk())
            .filter(|ahead| ahead.number > configuration.number);
        let has_majority = |ahead: &Configuration| {
            let tag = Some(tag_of(ahead));
            let copies = configuration.current.iter().filter(|name| self.disk_tag_of(name) == tag);
            copies.count() * 2 > configuration.current.len()
        };
        ahead.max_by_key(|ahead| (ahead.number, has_majority(ahead))).cloned()
    }

    /// The configuration that begins, completes or redirects a change of the voters, if it is time
    /// for one. `members` are those of `view` that stay.
    fn next_configuration(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
    ) -> Option<Configuration> {
        // Of two clusters, the one with the lower configuration number stops (`reunion`). So the
        // number must not change while they meet.
        if !self.is_settled() || self.reunion.hears_second_cluster(now, self) {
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
        if completed.contains(self.me()) && have_all_retired {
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
        let newest = *self.loaded().first()?;
        if !self.is_newest_of_all(now, view, members, newest) {
            return None;
        }
        let declared = self.declared_by(&newest)?;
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
        let has_lease =
            if name == self.me() { self.lease().is_some() } else { self.is_leased(name) };
        let acks = |voter: &NodeName| match self.peers().get(voter) {
            _ if voter == name => true,
            Some(peer) => self.is_heard(now, peer) && peer.says(name, epoch, Says::ACK),
            None => voter == self.me() && self.acks(now, name, epoch),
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

    /// The way out of a change of the voters that cannot complete, and whose new voters are not the
    /// declared nodes. For example, the commit was reverted, so a retiring voter never leaves.
    ///
    /// A change cannot be undone, because a node may already have written its result, `completed`.
    /// So the way out is a further change, which starts from `completed`.
    fn redirected_voter_change(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
        completed: &Configuration,
    ) -> Option<Configuration> {
        let newest = *self.loaded().first()?;
        let declared = self.declared_by(&newest)?;
        if *declared == completed.current {
            return None;
        }
        // New members have no lease at first, so it is too early to tell what they can serve.
        let is_early = now < self.accepted_at() + self.timing().join;
        if is_early || !self.is_newest_of_all(now, view, members, newest) {
            return None;
        }
        let in_force = self.generation(&view.body().generation)?;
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
    fn has_ready_majority(
        &self,
        now: Instant,
        next: &Configuration,
        members: &BTreeMap<NodeName, Member>,
        generation: &Digest,
    ) -> bool {
        let Some(new_voters) = next.completed() else { return false };
        new_voters.majority(|name| {
            let is_steady = name == self.me()
                || self
                    .peers()
                    .get(name)
                    .is_some_and(|peer| self.steadiness(now, peer).contains(Says::STEADY));
            is_steady
                && self.newest_of(name) == Some(generation)
                && (members.contains_key(name) || !self.has_rival_voters(name, tag_of(next)))
                && self.can_be_member(now, name, next, generation)
        })
    }
}
