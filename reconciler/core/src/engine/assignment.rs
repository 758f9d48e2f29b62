//! The VIPs that the accepted view assigns to this node.
//!
//! In: a view that was just accepted, the eligibility of its members. Out: owners of all VIPs, and the VIPs that this
//! node must start. Not here: agreement on views (`membership`), the choice of owners (`placement`), the start of a VIP
//! (`handover`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use super::action::{Action, Note};
use super::timer::Timer;
use crate::membership::view::{View, ViewId};
use crate::name::NodeName;
use crate::placement::generation::Generation;
use crate::placement::node_eligibility::NodeEligibility;
use crate::placement::{Placement, place};
use crate::time::Instant;
use crate::vip::Vip;

/// How long a first view, or one after which nobody holds anything, waits until its members report their eligibility.
pub(super) const FIRST_ELIGIBILITIES: Duration = Duration::from_secs(1);

/// Maximum time between the two views of a handover. A pool whose checks fail everywhere has no owner in the first one.
const BETWEEN_OWNERS: Duration = Duration::from_secs(1);

/// Facts about the accepted view and earlier ones, beside the owner of each VIP.
#[derive(Debug, Default)]
pub(super) struct Assignment {
    /// VIPs without a known server. Their owners probe them before the start.
    pub unserved: BTreeSet<Vip>,
    /// VIPs that a living owner gave up before a view named its successor, and until when that successor needs no probes.
    handed_over: BTreeMap<Vip, Instant>,
    /// Since when nobody holds anything and some members have reported no eligibility: VIPs start once all have, or after
    /// [`FIRST_ELIGIBILITIES`].
    pub without_eligibility_since: Option<Instant>,
    /// When to check the probes again, if all VIPs that this node must start in this view wait for their answers.
    pub probed_in: Option<(ViewId, Instant)>,
}

impl Assignment {
    /// Whether a member served this VIP until a moment ago, although the previous view names no owner.
    pub fn is_handed_over(&self, now: Instant, vip: Vip) -> bool {
        self.handed_over.get(&vip).is_some_and(|until| now < *until)
    }
}

/// The owner of a declared VIP; `None` while no node can have it.
pub type Owner = Option<NodeName>;

impl Engine {
    fn place(&mut self, view: &View) -> Option<Arc<Placement>> {
        if let Some(placement) = self.placements.get(&view.id()) {
            return Some(placement.clone());
        }
        let generation = self.generations.get(&view.body().generation)?;
        let eligibilities = view
            .members()
            .iter()
            .filter_map(|(name, member)| {
                Some((name.clone(), self.protocol.eligibility_body(&member.eligibility)?.clone()))
            })
            .collect();
        let placement = Arc::new(place(&generation.desired, &generation.ranking, &eligibilities));
        self.placements.insert(view.id(), placement.clone());
        Some(placement)
    }

    pub(super) fn owner_in(&self, view: &View, vip: Vip) -> Option<&NodeName> {
        let generation = self.generations.get(&view.body().generation)?;
        self.placements.get(&view.id())?.owner(generation.ranking.index_of(vip)?)
    }

    /// The accepted view, and the owner of each VIP that it declares, if it has one.
    pub fn owners(&self) -> Option<(Arc<View>, impl Fn(Vip) -> Option<Owner> + Send + use<>)> {
        let view = self.protocol.accepted()?.clone();
        let generation = self.generations.get(&view.body().generation)?.clone();
        let placement = self.placements.get(&view.id())?.clone();
        // No other node starts a VIP that waits for this one.
        let (awaited, me) = (self.absences.awaited.clone(), self.protocol.me().clone());
        let owner = move |vip: Vip| {
            let placed = placement.owner(generation.ranking.index_of(vip)?);
            Some(awaited.get(&vip).filter(|name| **name == me).or(placed).cloned())
        };
        Some((view, owner))
    }

    /// Determines the owners in a view that was just accepted, and the VIPs that this node must start.
    pub(super) fn view_changed(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let Some(view) = self.protocol.accepted().cloned() else { return };
        self.choose_probes_soon(now);
        self.connections.note_change();
        self.timers.set(Timer::Eligibility, Instant::ZERO);
        actions.push(Action::Note(Note::View(format!("{view:?}"))));
        let before = self.protocol.before().cloned();
        // The member list follows the verdict of the view.
        for (name, member) in before.iter().flat_map(|before| before.members()) {
            if !view.has(name, member.epoch) && name != self.protocol.me() {
                self.members.exclude(now, name, member.epoch);
            }
        }
        self.note_left_out(now, &view);
        // Two views may be accepted in one step, so the previous one may have no placement yet.
        let placed = before.as_ref().and_then(|before| {
            let placement = self.place(before)?;
            Some((self.generations.get(&before.body().generation)?.clone(), placement))
        });
        let kept: BTreeSet<ViewId> =
            [Some(view.id()), before.as_ref().map(|view| view.id())].into_iter().flatten().collect();
        self.placements.retain(|id, _| kept.contains(id));
        let Some(placement) = self.place(&view) else { return };
        let Some(generation) = self.generations.get(&view.body().generation).cloned() else { return };

        self.assign(now, &generation, &placement, placed.as_ref());
        self.announcer.claims(self.vips.starting());
        // A node that served alone itself does not return to VIPs of others.
        let serves_alone = !self.vips.alone().is_empty();
        let others_serve = self.alone.by_others || (!serves_alone && self.protocol.hears_one_alone(now));
        self.alone.by_others = !placement.has_owners() && others_serve;
        let had_owners = placed.is_some_and(|(_, placement)| placement.has_owners());
        // A node that has just become a voter sees its first view, and others have the VIPs.
        let is_new = !view.configuration().current.contains(self.protocol.me()) && placement.has_owners();
        self.await_first_eligibilities(now, &view, had_owners || is_new);
        // A node that has just started does not know whether others served before.
        self.choose_servers(now, had_owners || (before.is_none() && placement.has_owners()));
        self.forget_generations();
        // During a takeover, which other nodes wait for, the VIPs are the same as before.
        if before.is_some_and(|before| before.body().generation == view.body().generation) {
            self.note_forbidden();
        } else {
            self.assignment.unserved.retain(|vip| generation.declares(*vip));
            self.release_undeclared(now);
            self.forbid();
        }
        self.guard(now);
    }

    /// Applies the assignments of a new view. `before` is the previous view.
    fn assign(
        &mut self,
        now: Instant,
        generation: &Arc<Generation>,
        placement: &Placement,
        before: Option<&(Arc<Generation>, Arc<Placement>)>,
    ) {
        let is_member = self.protocol.is_member();
        let is_same = before.is_some_and(|(by, _)| by.digest() == generation.digest());
        let former = |index: usize, vip: Vip| {
            let (by, placement) = before?;
            placement.owner(if is_same { index } else { by.ranking.index_of(vip)? })
        };
        let views = self.protocol.before().zip(self.protocol.accepted());
        let lives = |name: &NodeName| {
            views.is_some_and(|(before, view)| before.members().get(name).is_some_and(|it| view.has(name, it.epoch)))
        };
        self.vips.unassign_all();
        self.assignment.handed_over.retain(|_, until| now < *until);
        for (index, ranked) in generation.ranking.vips().iter().enumerate() {
            let former = former(index, ranked.vip);
            let Some(owner) = placement.owner(index) else {
                let until = former.filter(|former| lives(former)).map(|_| now + BETWEEN_OWNERS);
                self.assignment.handed_over.extend(until.map(|until| (ranked.vip, until)));
                continue;
            };
            if self.absences.was_just_served(now, ranked.vip)
                || (self.alone.by_others && self.alone.may_serve(ranked.vip))
            {
                self.assignment.handed_over.insert(ranked.vip, now + FIRST_ELIGIBILITIES + BETWEEN_OWNERS);
            }
            // At a start eligibilities arrive one after the other, so a VIP may pass through several owners. None of them may take it
            // for served before it was.
            if before.is_some() && former.is_none() && !self.assignment.is_handed_over(now, ranked.vip) {
                self.assignment.unserved.insert(ranked.vip);
            }
            if is_member && owner == self.protocol.me() {
                self.vips.assign(ranked.vip);
            }
        }
    }

    /// The report of a member, as a view names it.
    pub(super) fn eligibility_in(&self, view: &View, name: &NodeName) -> Option<&NodeEligibility> {
        self.protocol.eligibility_body(&view.members().get(name)?.eligibility).map(|report| &**report)
    }

    /// Whether the first reports are still arriving and no node holds anything, so that the owners are provisional.
    pub(super) fn awaits_first_eligibilities(&self, now: Instant) -> bool {
        let since = self.assignment.without_eligibility_since;
        !self.alone.by_others && since.is_some_and(|since| now < since + FIRST_ELIGIBILITIES)
    }

    fn await_first_eligibilities(&mut self, now: Instant, view: &View, had_owners: bool) {
        let all_eligible = view.members().values().all(|member| {
            self.protocol.eligibility_body(&member.eligibility).is_some_and(|eligibility| !eligibility.is_empty())
        });
        let since = &mut self.assignment.without_eligibility_since;
        if all_eligible || since.is_some_and(|since| now >= since + FIRST_ELIGIBILITIES) {
            *since = None;
        } else if self.protocol.is_member() && !had_owners && since.is_none() {
            *since = Some(now);
        }
    }
}
