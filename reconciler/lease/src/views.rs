//! Decides which views this node accepts, whom it acknowledges in them, and when a VIP may start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use crate::{Agreement, Change, KnownViews, Peer, Rule, Statement, View, ViewId};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Views {
    accepted: Option<Arc<View>>,
    accepted_at: Instant,
    before: Option<Arc<View>>,
    /// For each member, from when on this node acknowledges it.
    acked_from: BTreeMap<NodeName, AckStart>,
    /// The view in which this node is clean.
    clean: Option<ViewId>,
    /// The members that are known to be clean in the accepted view.
    known_clean: BTreeSet<NodeName>,
    /// Views that are known to be settled.
    settled: BTreeSet<ViewId>,
}

/// The time after which this node acknowledges one incarnation of a member.
#[derive(Debug, Clone, Copy, Serialize)]
struct AckStart {
    epoch: u64,
    /// The end of the wait, if the member has to wait.
    after: Option<Instant>,
}

/// The reason why a view cannot be accepted now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The view is not higher or has no quorum, or this node cannot vote in it yet.
    Unfit,
    /// The view counts by outdated voters.
    OutdatedVoters,
    /// The view leaves out a member that is not gone.
    OmitsLiveMember,
    /// The view's voters follow from none that this node knows so far.
    UnfoundedVoters,
    /// The view's voters are on their way to the disk.
    Unwritten,
}

/// The VIPs that may start in the accepted view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// No VIP may start yet.
    Nothing,
    /// All VIPs of this node may start: every member is clean, so no other node serves them.
    All,
    /// A VIP may start if it had no owner in this earlier settled view, or if that owner is
    /// excluded or clean.
    After(Arc<View>),
}

impl Views {
    pub(crate) fn new(now: Instant) -> Self {
        Self { accepted_at: now, ..Self::default() }
    }

    pub(crate) const fn forget_clean(&mut self) {
        self.clean = None;
    }

    pub(crate) const fn clean(&self) -> Option<ViewId> {
        self.clean
    }
}

impl Agreement {
    /// The accepted view.
    pub const fn accepted(&self) -> Option<&Arc<View>> {
        self.views.accepted.as_ref()
    }

    /// The name of the accepted view.
    pub fn accepted_id(&self) -> Option<ViewId> {
        self.accepted().map(|view| view.id())
    }

    /// The accepted view, if the present incarnation is a member.
    pub fn own_view(&self) -> Option<&Arc<View>> {
        self.accepted().filter(|view| view.has(&self.me, self.epoch()))
    }

    /// When this node accepted its view.
    pub const fn accepted_at(&self) -> Instant {
        self.views.accepted_at
    }

    /// The view that this node accepted before the present one.
    pub const fn before(&self) -> Option<&Arc<View>> {
        self.views.before.as_ref()
    }

    /// Whether this node may accept a view now.
    pub fn check_view(&self, now: Instant, view: &View, known: &KnownViews) -> Result<(), Refusal> {
        let voters = view.configuration();
        // Before its boot, this node may have acknowledged a node that the view leaves out.
        if Some(view.id()) <= self.accepted_id() || now < self.old_acks_end() {
            return Err(Refusal::Unfit);
        }
        let has_vote = voters.is_sound()
            && voters.contains(&self.me)
            && (self.voters_on_disk().is_some() || self.are_latest_voters(now, voters));
        let has_quorum = self.majority(voters, |name| view.members().contains_key(name))
            || self.is_view_of_tie_winner(now, view);
        if !has_vote || !has_quorum {
            return Err(Refusal::Unfit);
        }
        if self.contradicts_disk(voters) || self.is_superseded(now, voters) {
            return Err(Refusal::OutdatedVoters);
        }
        if self.recorded_awaited_until(now).is_some() {
            return Err(Refusal::Unfit);
        }
        if self.omits_live_member(now, view) && self.enforces(Rule::LeftOutAreGone) {
            return Err(Refusal::OmitsLiveMember);
        }
        if !self.may_follow(voters, known) && self.enforces(Rule::VotersFollow) {
            return Err(Refusal::UnfoundedVoters);
        }
        Ok(())
    }

    /// Whether `view` leaves out a member of the accepted view that is not gone.
    fn omits_live_member(&self, now: Instant, view: &View) -> bool {
        let Some(accepted) = self.accepted() else { return false };
        accepted.members().iter().any(|(name, member)| {
            !view.has(name, member.epoch) && !self.is_gone(now, name, member.epoch)
        })
    }

    /// Checks a view, and accepts it for good. New voters go to the disk first, so the caller asks
    /// again once they are written.
    pub fn accept(
        &mut self,
        now: Instant,
        view: Arc<View>,
        known: &KnownViews,
    ) -> Result<(), Refusal> {
        self.check_view(now, &view, known)?;
        if self.voters_on_disk() != Some(view.configuration()) {
            self.disk.write_voters(view.configuration().clone());
        }
        if !self.is_written() && self.enforces(Rule::ToldOnceOnDisk) {
            return Err(Refusal::Unwritten);
        }
        let after = self.first_ack_at(now, &view);
        let earlier = std::mem::take(&mut self.views.acked_from);
        for (name, member) in view.members() {
            let start = earlier.get(name).copied().filter(|start| start.epoch == member.epoch);
            let start = start.unwrap_or(AckStart { epoch: member.epoch, after });
            self.views.acked_from.insert(name.clone(), start);
        }
        self.voters.forget_reached(view.configuration());
        self.views.before = self.views.accepted.replace(Arc::clone(&view));
        self.views.accepted_at = now;
        self.views.clean = None;
        self.track_peers();
        self.forget_unused_views();
        self.renew_lease(now);
        self.note(Change::News);
        let is_clean =
            |it: &&Peer| it.reported.clean == Some(view.id()) && view.has(&it.name, it.epoch);
        let clean = self.peers().values().filter(is_clean).map(|peer| peer.name.clone());
        self.views.known_clean = clean.collect();
        self.note_settled();
        Ok(())
    }

    /// The time after which this node acknowledges the members that `view` adds, or `None` if it
    /// does so at once.
    ///
    /// For up to a lease, a peer may rely on this node's report of the previous view, and conclude
    /// that nodes outside that view have no lease. So new members wait until that report expires.
    fn first_ack_at(&self, now: Instant, view: &View) -> Option<Instant> {
        // Reports from before the boot have expired, or `check_view` would have refused the view.
        let previous = self.accepted()?;
        // A pair has no third node that could rely on the report.
        if previous.configuration() == view.configuration() && view.configuration().is_pair() {
            return None;
        }
        let reports_expire = self.peers().values().map(|peer| peer.counts_until);
        Some(reports_expire.fold(now + self.times.silence, Instant::max))
    }

    /// Whether this node acknowledges this incarnation.
    pub fn acks(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        let Some(view) = self.accepted() else { return false };
        if !view.has(name, epoch) {
            return !self.enforces(Rule::AckMembersOnly);
        }
        let start = self.views.acked_from.get(name);
        start.is_some_and(|start| start.after.is_none_or(|after| now > after))
            || !self.enforces(Rule::AckAfterSilence)
    }

    /// The members whose wait for acknowledgements has ended since the last call.
    pub fn take_newly_acked(&mut self, now: Instant) -> Vec<NodeName> {
        let mut names = Vec::new();
        for (name, start) in &mut self.views.acked_from {
            if start.after.take_if(|after| now > *after).is_some() {
                names.push(name.clone());
            }
            let begins_at = start.after.map(|after| after + Duration::from_micros(1));
            self.changes.extend(begins_at.map(Change::Deadline));
        }
        names
    }

    /// Whether a majority has accepted the view, according to echoes of the last lease.
    pub fn is_established(&self, now: Instant) -> bool {
        self.is_accepted_by(|peer| peer.is_fresh(now) || !self.enforces(Rule::EvidenceIsFresh))
    }

    /// Whether this node and the members that satisfy `holds` are a majority that has accepted the
    /// view.
    fn is_accepted_by(&self, holds: impl Fn(&Peer) -> bool) -> bool {
        let Some(view) = self.own_view() else { return false };
        let has_accepted = |peer: &Peer| {
            view.has(&peer.name, peer.epoch) && peer.reported.accepted == Some(view.id())
        };
        self.majority(view.configuration(), |name| {
            *name == self.me
                || self.peers().get(name).is_some_and(|it| has_accepted(it) && holds(it))
        })
    }

    /// Whether this node is clean in the accepted view.
    pub fn is_clean(&self) -> bool {
        self.views.clean.is_some() && self.views.clean == self.accepted_id()
    }

    /// The members that are known to be clean in the accepted view.
    pub const fn known_clean(&self) -> &BTreeSet<NodeName> {
        &self.views.known_clean
    }

    /// The recent views that are known to be settled.
    pub const fn settled(&self) -> &BTreeSet<ViewId> {
        &self.views.settled
    }

    /// Whether every member of the accepted view is known to be clean.
    pub fn is_settled(&self) -> bool {
        self.accepted_id().is_some_and(|id| self.views.settled.contains(&id))
    }

    /// Takes the caller's report that it has stopped all VIPs that it does not own in the accepted
    /// view. The report counts only if the view is established.
    pub fn mark_clean(&mut self, now: Instant) {
        if self.is_clean() || !self.is_established(now) {
            return;
        }
        self.views.clean = self.accepted_id();
        self.views.known_clean.insert(self.me.clone());
        self.note_settled();
        self.note(Change::News);
    }

    /// Learns from a statement which members are clean, and which views are settled.
    pub(crate) fn note_clean_reports(&mut self, from: &NodeName, epoch: u64, said: &Statement<'_>) {
        // A high number proves nothing, because view numbers start again after a restart of all
        // nodes.
        let settled: Vec<ViewId> =
            said.settled.iter().copied().filter(|id| self.uses(id)).collect();
        self.views.settled.extend(settled);
        let Some(view) = &self.views.accepted else { return };
        let is_clean = said.clean == Some(view.id()) && view.has(from, epoch);
        if is_clean && self.views.known_clean.insert(from.clone()) {
            self.changes.push_back(Change::Cleaned);
        }
        if said.accepted == Some(view.id()) {
            let members = said.known_clean.iter().filter(|name| view.members().contains_key(*name));
            self.views.known_clean.extend(members.cloned());
        }
        self.note_settled();
    }

    fn note_settled(&mut self) {
        if let Some(view) = &self.views.accepted
            && view.members().keys().all(|name| self.views.known_clean.contains(name))
        {
            self.views.settled.insert(view.id());
        }
    }

    /// Whether this node or a peer still refers to a view.
    pub fn uses(&self, id: &ViewId) -> bool {
        self.accepted().into_iter().chain(self.before()).any(|view| view.id() == *id)
            || self.peers().values().any(|peer| peer.reported.accepted == Some(*id))
    }

    pub(crate) fn forget_unused_views(&mut self) {
        self.views.settled = self.settled().iter().copied().filter(|id| self.uses(id)).collect();
    }

    /// The VIPs that may start at this instant.
    pub fn may_start(&self, now: Instant) -> Start {
        let Some(view) = self.accepted() else { return Start::Nothing };
        let has_lease = self.lease().is_some_and(|until| now < until);
        if self.said_goodbye() || !has_lease || !self.is_established(now) {
            return Start::Nothing;
        }
        if self.is_settled() || !self.enforces(Rule::HandedNeverAssumed) {
            return Start::All;
        }
        // In an unsettled view, a VIP may start only if `before` tells who could still serve it.
        let Some(before) = self.before() else { return Start::Nothing };
        // The majorities of different voters need not share a node, as the last check assumes.
        let has_same_voters = view.configuration().number == before.configuration().number;
        // `before` says nothing about the VIPs that a new member still serves.
        let adds_no_member =
            view.members().iter().all(|(name, member)| before.has(name, member.epoch));
        if !has_same_voters || !adds_no_member || !self.settled().contains(&before.id()) {
            return Start::Nothing;
        }
        // If a majority came directly from `before`, no view in between was established, so none
        // gave the VIP to another node.
        let came_directly = |peer: &Peer| {
            peer.reported.before == Some(before.id()) || !self.enforces(Rule::StraightAfter)
        };
        if self.is_accepted_by(came_directly) {
            Start::After(before.clone())
        } else {
            Start::Nothing
        }
    }
}
