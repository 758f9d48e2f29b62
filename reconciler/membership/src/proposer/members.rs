//! Decides which members stay in the next view, and which nodes may join it.

use std::collections::{BTreeMap, BTreeSet};

use super::outlook::Outlook;
use rendezvip_lease::{Configuration, Member, Rule, Says, View, ViewBody, tag_of};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Outlook<'_> {
    /// The members of `view` that stay in the next view.
    pub(super) fn remaining_members(
        &self,
        now: Instant,
        view: &View,
    ) -> BTreeMap<NodeName, Member> {
        let mut members = view.members().clone();
        members.retain(|name, member| {
            self.stays_for_voter_change(now, view, name, member)
                || self.may_return(now, name)
                || !self.is_gone_for_majority(now, view, name, member.epoch)
        });
        members
    }

    /// Whether a retiring voter that serves nothing stays a member until all retiring voters are
    /// out. Without it, a view with both sets of voters might have no majority that each member
    /// hears. While the view is not settled, only members that can still accept it stay.
    fn stays_for_voter_change(
        &self,
        now: Instant,
        view: &View,
        name: &NodeName,
        member: &Member,
    ) -> bool {
        let voters = view.configuration();
        let is_retiring = voters.next.as_ref().is_some_and(|next| !next.contains(name));
        if !is_retiring {
            return false;
        }
        if self.settled().contains(&view.id()) && member.eligibility == self.empty_eligibility() {
            return true;
        }
        let Some(peer) = self.reachable_peer(now, name) else { return false };
        peer.epoch == member.epoch
            && peer.goodbye
            && peer.reported.disk.is_some_and(|tag| tag.number == voters.number)
    }

    /// Whether this peer may be silent only because of the fault that has just kept the quorum from
    /// this node.
    pub(super) fn may_return(&self, now: Instant, name: &NodeName) -> bool {
        self.tuner.lost_quorum_recently(now)
            && name != self.me()
            && !self.hears(now, name)
            && !self.has_left(name)
    }

    /// Whether both this node and a majority declare this incarnation gone.
    pub(super) fn is_gone_for_majority(
        &self,
        now: Instant,
        view: &View,
        name: &NodeName,
        epoch: u64,
    ) -> bool {
        let calls_gone = |voter: &NodeName| self.calls_gone(now, voter, name, epoch);
        calls_gone(self.me()) && self.majority(view.configuration(), calls_gone)
    }

    /// The eligibility that a member reports now. If the report is unusable or its body is unknown,
    /// the one in the view remains.
    pub(super) fn eligibility_now(&self, now: Instant, name: &NodeName, member: Member) -> Digest {
        let reported = if name == self.me() {
            if self.epoch() != member.epoch {
                return member.eligibility;
            }
            self.effective_eligibility()
        } else {
            let Some(peer) = self.reachable_peer(now, name) else { return member.eligibility };
            // A report from before the accepted view is older than what the view says.
            let is_current =
                peer.epoch == member.epoch && peer.reported.accepted >= self.accepted_id();
            // After a lapse the member keeps its eligibility, which tells the peers what VIPs may
            // wait for its return.
            let has_lapsed = peer.goodbye && !self.has_stopped(name);
            if !is_current || has_lapsed {
                return member.eligibility;
            }
            self.eligibility_of(peer)
        };
        if self.knows_eligibility(&reported) { reported } else { member.eligibility }
    }

    /// Whether the members that can still accept the view are a majority of its voters.
    pub(super) fn can_be_established(&self, body: &ViewBody) -> bool {
        self.majority(&body.configuration, |name| {
            body.members.get(name).is_some_and(|member| !self.has_later_incarnation(name, member))
        })
    }

    /// Whether a member's node runs under a later epoch. The member is then gone within D.
    pub(super) fn has_later_incarnation(&self, name: &NodeName, member: &Member) -> bool {
        self.present_epoch(name) > member.epoch
    }

    /// Adds nodes of the next `configuration` that a majority of the view has heard steadily, that
    /// exchange heartbeats with a majority, and that have loaded this generation.
    pub(super) fn admit_members(
        &self,
        now: Instant,
        view: &View,
        configuration: &Configuration,
        members: &mut BTreeMap<NodeName, Member>,
        has_lost_majority: bool,
        generation: &Digest,
    ) {
        let tag = match self.own_disk_tag() {
            Some(cached) if self.voters_on_disk() == Some(configuration) => cached,
            _ => tag_of(configuration),
        };
        for name in configuration.sets().flatten() {
            let epoch = self.present_epoch(name);
            let is_new = members.get(name).is_none_or(|member| member.epoch < epoch);
            if !is_new
                || self.has_rival_voters(name, tag)
                || !self.can_be_member(now, name, configuration, generation)
            {
                continue;
            }
            let is_needed = has_lost_majority || self.has_sole_offer(view, name);
            let enough = if is_needed { Says::THERE } else { Says::STEADY };
            let heard = self.majority(view.configuration(), |voter| {
                self.finds_steady(now, voter, name, epoch, enough)
            });
            if self.finds_steady(now, self.me(), name, epoch, enough) && heard {
                members
                    .insert(name.clone(), Member { epoch, eligibility: self.empty_eligibility() });
            }
        }
    }

    /// Whether a peer offers an address that no other member offers. Nobody answers for that
    /// address until the peer has joined.
    fn has_sole_offer(&self, view: &View, name: &NodeName) -> bool {
        let Some(reported) = self.reported_eligibility_of(name) else { return false };
        let mut others = Vec::new();
        for (_, member) in view.members().iter().filter(|(other, _)| *other != name) {
            others.extend(self.eligibility_body(&member.eligibility).map(|body| &body.offers));
        }
        reported.offers.has_more_than(&others)
    }

    /// Whether `voter` has heard this incarnation as steadily as `what` demands. Each node counts
    /// itself as steady.
    fn finds_steady(
        &self,
        now: Instant,
        voter: &NodeName,
        name: &NodeName,
        epoch: u64,
        what: Says,
    ) -> bool {
        if voter == name || !self.enforces(Rule::NamedWhenSteady) {
            return true;
        }
        if voter == self.me() {
            return self
                .peers()
                .get(name)
                .is_some_and(|peer| self.steadiness(now, peer).contains(what));
        }
        self.peers()
            .get(voter)
            .is_some_and(|peer| !self.is_silent(now, peer) && peer.says(name, epoch, what))
    }

    /// Whether the node `name` exchanges heartbeats with a majority that has loaded `generation`.
    /// Otherwise it would never see a view established. A view with that node would never settle,
    /// and could not leave it out either, because it is not silent.
    pub(super) fn hears_majority(
        &self,
        now: Instant,
        name: &NodeName,
        configuration: &Configuration,
        generation: &Digest,
    ) -> bool {
        if !self.enforces(Rule::NamedWhenSteady) {
            return true;
        }
        self.majority(configuration, |other| {
            if other == name {
                return true;
            }
            let can_accept = !self.has_left(other) && self.has_loaded(other, generation);
            can_accept
                && self.does_hear(now, name, other) == Some(true)
                && self.does_hear(now, other, name) != Some(false)
        })
    }

    /// Is the node present, and able to take part in a view with this generation? An empty disk has
    /// no vote.
    pub(super) fn can_be_member(
        &self,
        now: Instant,
        name: &NodeName,
        configuration: &Configuration,
        generation: &Digest,
    ) -> bool {
        self.disk_tag_of(name).is_some()
            && self.can_be_founder(now, name, configuration, generation)
    }

    /// Like [`Self::can_be_member`], but the node's disk may still be empty.
    pub(super) fn can_be_founder(
        &self,
        now: Instant,
        name: &NodeName,
        configuration: &Configuration,
        generation: &Digest,
    ) -> bool {
        self.is_present(now, name)
            && self.can_accept_configuration(name, configuration.number)
            && self.has_loaded(name, generation)
            && self.hears_majority(now, name, configuration, generation)
    }

    /// Have all present members loaded this generation?
    pub(super) fn have_present_loaded(
        &self,
        now: Instant,
        members: &BTreeMap<NodeName, Member>,
        generation: &Digest,
    ) -> bool {
        members.keys().all(|name| !self.is_present(now, name) || self.has_loaded(name, generation))
    }

    /// The nodes that satisfy `fits`, as new members. These can serve nothing until they have a
    /// lease.
    pub(super) fn members_of(
        &self,
        names: &BTreeSet<NodeName>,
        fits: impl Fn(&NodeName) -> bool,
    ) -> BTreeMap<NodeName, Member> {
        let member = |name| Member {
            epoch: self.present_epoch(name),
            eligibility: self.empty_eligibility(),
        };
        names.iter().filter(|name| fits(name)).map(|name| (name.clone(), member(name))).collect()
    }
}
