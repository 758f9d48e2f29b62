//! Chooses the generation of the next view.

use std::collections::BTreeMap;

use super::outlook::Outlook;
use rendezvip_lease::{Configuration, Member, View};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Outlook<'_> {
    /// Chooses the generation of the next view, which is the first of these that applies:
    ///
    /// 1. The newest one, if it is the newest of all members, VIPs may move, and no pool waits.
    /// 2. The one in force, unless a present member has lost it in a restart.
    /// 3. The newest one that all members have, or else all present members.
    /// 4. The one in force.
    pub(super) fn next_generation(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
        may_move_vips: bool,
    ) -> Digest {
        let in_force = view.body().generation;
        if may_move_vips
            && let Some(&newest) = self.loaded().first()
            && self.is_newest_of_all(now, view, members, newest)
            && self.missing_successors(now, view, members, &newest).is_empty()
        {
            return newest;
        }
        if self.have_present_loaded(now, members, &in_force) {
            return in_force;
        }
        for generation in self.loaded() {
            if members.keys().all(|name| self.has_loaded(name, generation)) {
                return *generation;
            }
        }
        let of_present = self
            .loaded()
            .iter()
            .find(|generation| self.have_present_loaded(now, members, generation));
        of_present.copied().unwrap_or(in_force)
    }

    /// Whether `newest` is the newest generation of every member. Members that this node and a
    /// majority declare gone do not count. An absent owner counts while its VIPs wait for it,
    /// because it could not return to a view whose generation it lacks.
    pub(super) fn is_newest_of_all(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
        newest: Digest,
    ) -> bool {
        let has_newest = |name| self.newest_of(name) == Some(&newest);
        self.owners.awaited.iter().all(has_newest)
            && members.iter().all(|(name, member)| {
                has_newest(name) || self.is_gone_for_majority(now, view, name, member.epoch)
            })
    }

    /// Chooses among the generations that all present members have loaded the one that most voters
    /// can run. Ties go to the one in force, then to the newest.
    pub(super) fn generation_of_most(
        &self,
        now: Instant,
        configuration: &Configuration,
        members: &BTreeMap<NodeName, Member>,
        in_force: Digest,
    ) -> Digest {
        let names = configuration.names();
        let fit = |generation| {
            names
                .iter()
                .filter(|name| self.can_be_member(now, name, configuration, generation))
                .count()
        };
        let common = self
            .loaded()
            .iter()
            .rev()
            .filter(|generation| self.have_present_loaded(now, members, generation));
        common
            .max_by_key(|generation| (fit(generation), **generation == in_force))
            .copied()
            .unwrap_or(in_force)
    }
}
