//! Decides which view comes next, and when this node begins a new incarnation.
//!
//! | file | decides |
//! | --- | --- |
//! | `propose`, `first` | which change is due, and when this node proposes it |
//! | `members` | who stays and who joins |
//! | `generations`, `successors` | which desired state applies |
//! | `voters`, `crossed` | who the next voters are |
//! | `check` | whether a view has to wait, although the agreement would accept it |
//! | `restart` | whether this incarnation is in the way |

mod check;
mod crossed;
mod first;
mod generations;
mod members;
mod outlook;
mod propose;
mod restart;
mod successors;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use crate::alarm::Alarm;
use rendezvip_lease::View;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;

pub(crate) use outlook::Surroundings;
use outlook::{Outlook, Owners, Turn, Waits};

/// The waits of this node's proposals.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Proposer {
    waits: Waits,
    owners: Owners,
}

/// The result of [`Proposer::next_view`].
pub(crate) enum Next {
    Accept(Arc<View>),
    /// The node has begun to hold back a view, which its peers must learn.
    Announce,
    Wait,
}

impl Proposer {
    const fn outlook<'a>(&'a self, surroundings: Surroundings<'a>) -> Outlook<'a> {
        Outlook { surroundings, owners: &self.owners }
    }

    const fn turn<'a>(
        &'a mut self,
        surroundings: Surroundings<'a>,
        alarm: &'a mut Alarm,
    ) -> Turn<'a> {
        let outlook = Outlook { surroundings, owners: &self.owners };
        Turn { outlook, waits: &mut self.waits, alarm }
    }

    pub(crate) fn set_awaited_owners(&mut self, peers: &BTreeSet<NodeName>) {
        self.owners.awaited.clone_from(peers);
    }

    /// The view that this node proposes without accepting it, and since when it has had one.
    pub(crate) fn held_back(&self) -> Option<(Arc<View>, Instant)> {
        self.waits.held_back.clone().zip(self.waits.held_back_since)
    }

    /// The view to accept now: a peer's view, or else this node's own proposal.
    ///
    /// A view for which the new voters are not ready is *held back* instead. Heartbeats carry it,
    /// so that the new voters can accept it first.
    pub(crate) fn next_view(
        &mut self,
        now: Instant,
        around: Surroundings<'_>,
        alarm: &mut Alarm,
    ) -> Next {
        let mut turn = self.turn(around, alarm);
        let outlook = turn.outlook;
        let held_back = turn.waits.held_back.take();
        let since = turn.waits.held_back_since;
        let theirs = outlook.acceptable_view(now, turn.waits.started_over);
        if let Some(view) = theirs.as_ref().filter(|it| !outlook.costs_the_lease(now, it, since)) {
            return Next::Accept(view.clone());
        }
        let own = turn.proposal(now).map(|own| outlook.unless_repeated(now, own, held_back));
        if let Some(view) = &own
            && !outlook.costs_the_lease(now, view, since)
            && !outlook.lacks_new_majority(now, view)
        {
            return Next::Accept(view.clone());
        }
        // A peer's view is dropped once a member can no longer accept it. Otherwise two nodes that
        // propose it to each other would not notice that the new member has written other voters.
        let held_back = theirs.filter(|view| outlook.suits_members(view)).or(own);
        turn.waits.held_back_since = held_back.as_ref().map(|_| since.unwrap_or(now));
        turn.waits.held_back = held_back;
        if since.is_none() && turn.waits.held_back.is_some() { Next::Announce } else { Next::Wait }
    }

    /// Records that the agreement has just accepted a view, while the bodies of the one before are
    /// still there.
    pub(crate) fn note_accepted(&mut self, now: Instant, around: Surroundings<'_>) {
        self.waits.started_over = false;
        self.waits.calm_since = None;
        self.waits.blocked_since = None;
        let before = around.knowledge.before();
        let Some(pools) = before.and_then(|it| self.outlook(around).owned_pools(it)) else {
            return;
        };
        let owned_at = &mut self.owners.owned_at;
        owned_at.retain(|pool, _| pools.contains_key(pool));
        owned_at.extend(
            pools.into_iter().filter_map(|(pool, is_owned)| is_owned.then_some((pool, now))),
        );
    }

    /// The next voters to write without a view, because peers wait for this node's choice.
    pub(crate) fn choose_next_voters(
        &self,
        now: Instant,
        around: Surroundings<'_>,
    ) -> Option<BTreeSet<NodeName>> {
        self.outlook(around).choose_next_voters(now)
    }

    /// Whether this incarnation has to end. `lost` are the peers that have just become silent.
    pub(crate) fn must_restart(
        &mut self,
        now: Instant,
        around: Surroundings<'_>,
        alarm: &mut Alarm,
        lost: &[NodeName],
    ) -> bool {
        let mut turn = self.turn(around, alarm);
        turn.watch_for_blocked_peers(now) || turn.is_cut_off(now, lost)
    }

    /// Whether this node has to forget its view.
    pub(crate) fn must_start_over(
        &mut self,
        now: Instant,
        around: Surroundings<'_>,
        alarm: &mut Alarm,
    ) -> bool {
        self.turn(around, alarm).must_start_over(now)
    }

    /// Ends all waits, because the node has forgotten its view.
    pub(crate) fn start_over(&mut self) {
        let waits = Waits { started_over: self.waits.started_over, ..Waits::default() };
        *self = Self { waits, owners: Owners::default() };
    }

    /// Whether a view needs no change, as in most steps.
    pub(crate) fn needs_no_change(
        &self,
        now: Instant,
        around: Surroundings<'_>,
        view: &View,
    ) -> bool {
        self.outlook(around).needs_no_change(now, view)
    }

    /// Pools that keep the newest generation from taking effect, each with the nodes that could own
    /// it.
    pub(crate) fn waiting_pools<'a>(
        &'a self,
        now: Instant,
        around: Surroundings<'a>,
    ) -> BTreeMap<&'a PoolName, Vec<&'a NodeName>> {
        let Some((view, newest)) = around.accepted().zip(around.loaded().first()) else {
            return BTreeMap::new();
        };
        self.outlook(around).missing_successors(now, view, view.members(), newest)
    }
}
