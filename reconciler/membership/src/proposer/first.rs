//! Proposes the first view of a node: after a restart, or when the cluster forms.

use std::collections::BTreeMap;
use std::time::Duration;

use super::outlook::Turn;
use rendezvip_lease::{Configuration, Forming, Peer, Rule, ViewBody};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Turn<'_> {
    /// The proposal of a node without an accepted view: after a restart, or when the cluster forms.
    pub(super) fn first_proposal(&mut self, now: Instant) -> Option<ViewBody> {
        let floor = self.voters_on_disk().map_or(0, |disk| disk.number);
        let has_next_view = |peer: &Peer| {
            let has_usable_voters = peer
                .reported
                .disk
                .is_some_and(|disk| disk.number >= floor && !self.is_losing_rival(now, disk));
            peer.reported.proposal.is_some()
                || (peer.reported.accepted.is_some() && has_usable_voters)
        };
        let ahead = self
            .reachable_peers(now)
            .filter_map(|peer| peer.reported.disk)
            .map(|tag| tag.number)
            .max();
        if self.reachable_peers(now).any(has_next_view) || ahead > Some(floor) {
            // Peers have a view or later voters, so this node waits to be admitted. The wait is
            // limited, because a peer that receives nothing, or whose generation no other node has,
            // never gets a lease.
            let patience =
                self.isolation.lease_seen_at().max(self.boot()) + self.timing().admission_timeout();
            if self.voters_on_disk().is_none() || !self.poll(now, patience) {
                return None;
            }
        }
        match self.voters_on_disk().cloned() {
            Some(configuration) => self.proposal_after_restart(now, &configuration),
            None => self.founding_proposal(now),
        }
    }

    /// Proposes the first view after a restart. Its members are all voters on disk, or after `join`
    /// those that are present.
    fn proposal_after_restart(
        &mut self,
        now: Instant,
        configuration: &Configuration,
    ) -> Option<ViewBody> {
        let names = configuration.names();
        let join =
            if self.enforces(Rule::NamedWhenSteady) { self.timing().join } else { Duration::ZERO };
        let patience = self.boot() + join + self.timing().rank_step * self.rank(now, configuration);
        // A newer generation may wait for nodes that are not there yet.
        let last = self.last_in_force().filter(|generation| self.loaded().contains(generation));
        let last = last.or_else(|| self.loaded().first().copied())?;
        let generation = self.generation_of_most(now, configuration, &BTreeMap::new(), last);
        let tag = self.own_disk_tag()?;
        let fits = |name: &NodeName| {
            !self.has_rival_voters(name, tag)
                && self.can_be_member(now, name, configuration, &generation)
        };
        let members = self.members_of(&names, fits);
        if members.len() < names.len() && !self.poll(now, patience) {
            return None;
        }
        Some(self.next_body(configuration.clone(), generation, members))
    }

    /// The cluster forms when all declared nodes are reachable, or later a majority of them if no
    /// other nodes were ever declared.
    fn founding_proposal(&mut self, now: Instant) -> Option<ViewBody> {
        let generation = *self.loaded().first()?;
        let names = self.declared_by(&generation)?.clone();
        if !names.contains(self.me()) {
            return None;
        }
        let forming = self.forming();
        // Another node may have begun with the same voters.
        let written = |peer: &Peer| {
            peer.reported
                .configuration
                .clone()
                .filter(|voters| *voters.current == *names && voters.next.is_none())
        };
        let epoch = names.iter().map(|name| self.present_epoch(name)).max()?;
        let begun = self
            .peers()
            .values()
            .filter_map(written)
            .max_by_key(|configuration| configuration.number);
        let recorded = self.recorded_voters().map(|voters| voters.number);
        let configuration =
            begun.unwrap_or_else(|| Configuration::formed((*names).clone(), epoch, recorded));
        // A peer with other voters on disk belongs to an existing cluster.
        let has_other_voters = self
            .peers()
            .values()
            .any(|peer| peer.reported.disk.is_some() && written(peer).is_none());
        if has_other_voters || !matches!(forming, Some(Forming::All | Forming::Majority)) {
            return None;
        }
        let members = self.members_of(&names, |name| {
            // Each member must have heard that this node's disk was empty, or it would take the
            // node for one of an older cluster.
            let hears_me = name == self.me() || self.does_hear(now, name, self.me()) == Some(true);
            hears_me
                && self.newest_of(name) == Some(&generation)
                && self.can_be_founder(now, name, &configuration, &generation)
        });
        let at = self.boot()
            + self.timing().form
            + self.timing().rank_step * self.rank(now, &configuration);
        let are_all_ready = members.len() == names.len();
        let may_form = are_all_ready || (forming == Some(Forming::Majority) && self.poll(now, at));
        if !may_form {
            return None;
        }
        Some(self.next_body(configuration, generation, members))
    }
}
