//! Joins the parts of one node's protocol. It passes each event to the agreement, and tells the
//! other parts what has changed.
//!
//! [`rendezvip_lease`] defines most terms. These are the others:
//!
//! | term | meaning |
//! | --- | --- |
//! | generation | one desired state, identified by its digest |
//! | eligibility | a node's report of the VIPs that it can serve |
//! | body | the content of a view or an eligibility, which heartbeats usually name by digest |
//! | heard, reachable | has sent a datagram, and is not silent |
//! | present | this node, or a reachable peer that has not said goodbye |
//! | steady | heard without a gap for [`Timing::join`] |
//! | alone | without a lease, and hearing no node that has one |
//!
//! Call order in one step: first [`Protocol::begin`], which finds stalls and lapses before anything
//! can revive a lease; then the events; then [`Protocol::advance`] until it reports no change; then
//! [`Protocol::multicast`] and [`Protocol::flush`].

mod events;
#[cfg(test)]
pub(crate) mod fixture;
mod hear;
mod step;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::Duration;

use serde::Serialize;

use crate::alarm::Alarm;
use crate::alone::Isolation;
use crate::heartbeat::{Flags, Heartbeat};
use crate::proposer::{Proposer, Surroundings};
use crate::timing::Timing;
use rendezvip_lease::{Agreement, Change, Start, Startup};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;

pub use crate::alone::{Alone, LastChange, Lead, Leads, Sharing};
pub use crate::attendance::Attendance;
pub use crate::bidder::{Bid, Bidder, Tie, Unarmed};
pub use crate::knowledge::{Knowledge, NoVote};
pub use crate::reunion::{Outcome, Reunion};
pub use crate::sender::{MULTICAST_FROM, Multicast, Outgoing, Sender};
pub use crate::timing::Tuning;
pub use crate::tuner::{LeaseCause, Pause, PauseSummary, Strain, Tuner};

/// The epoch of a new incarnation: the time in milliseconds since 1970, so that a node that lost
/// its disk gets another epoch than before.
///
/// If the clock is behind, the epoch follows `last`, the one on disk. It then skips up to 2^20
/// epochs by the `random` number, as an incarnation may have ended before its epoch was written.
pub fn next_epoch(last: u64, wall_ms: u64, random: u32) -> u64 {
    if wall_ms > last { wall_ms } else { last.saturating_add(1 + u64::from(random >> 12)) }
}

/// Whether a member's daemon has kept running between two of its epochs. A lost lease adds one to
/// the epoch, and a restart adds the milliseconds since the last start. Only the history may rely
/// on this, because a clock that was set can mislead it.
pub const fn is_same_run(earlier: u64, later: u64) -> bool {
    /// No daemon becomes a member and restarts within this many milliseconds.
    const SHORTEST_RUN: u64 = 100;
    earlier <= later && later - earlier < SHORTEST_RUN
}

/// Do the nodes `before` have a majority without any of the nodes `now`? Then they may still run as
/// a cluster.
pub fn outlives<T: Ord>(before: &BTreeSet<T>, now: &BTreeSet<T>) -> bool {
    before.difference(now).count() * 2 > before.len()
}

/// The protocol of one node. It dereferences to the node's [`Knowledge`]. Its serialized form is its
/// whole state, so that a model checker can copy it and tell states apart.
#[derive(Debug, Clone, Serialize)]
pub struct Protocol {
    knowledge: Knowledge,
    alarm: Alarm,
    proposer: Proposer,
    sender: Sender,
    tuner: Tuner,
    bidder: Bidder,
    isolation: Isolation,
    /// Only `rendezvip form` causes a second cluster, and the model check has no such step.
    #[serde(skip)]
    reunion: Reunion,
    lapses: u64,
}

impl Deref for Protocol {
    type Target = Knowledge;

    fn deref(&self) -> &Knowledge {
        &self.knowledge
    }
}

impl Protocol {
    /// A node that has just booted and has heard no other.
    pub fn new(startup: Startup, timing: Timing) -> Self {
        Self {
            alarm: Alarm::at(startup.at),
            proposer: Proposer::default(),
            sender: Sender::new(startup.at),
            tuner: Tuner::default(),
            bidder: Bidder::default(),
            isolation: Isolation::new(startup.at),
            reunion: Reunion::default(),
            lapses: 0,
            knowledge: Knowledge::new(startup, timing),
        }
    }

    /// The part that sends datagrams.
    pub const fn sender(&self) -> &Sender {
        &self.sender
    }

    /// The same, for its settings.
    pub const fn sender_mut(&mut self) -> &mut Sender {
        &mut self.sender
    }

    /// The part that measures pauses.
    pub const fn tuner(&self) -> &Tuner {
        &self.tuner
    }

    /// The same, for its settings.
    pub const fn tuner_mut(&mut self) -> &mut Tuner {
        &mut self.tuner
    }

    /// The state of a pair's tie.
    pub const fn tie(&self) -> Tie<'_> {
        self.bidder.tie(&self.knowledge)
    }

    /// The part that claims the ticket, for its settings.
    pub const fn bidder_mut(&mut self) -> &mut Bidder {
        &mut self.bidder
    }

    /// The rules for serving without a quorum.
    pub const fn alone(&self) -> Alone<'_> {
        self.isolation.with(&self.knowledge, &self.bidder, &self.tuner)
    }

    /// The rules by which manifests prevail among nodes without a lease.
    pub const fn lead(&self) -> Lead<'_> {
        self.isolation.lead(&self.knowledge)
    }

    /// The leads, for their settings.
    pub const fn leads_mut(&mut self) -> &mut Leads {
        self.isolation.leads_mut()
    }

    /// The part that watches for a second cluster.
    pub const fn reunion(&self) -> &Reunion {
        &self.reunion
    }

    /// The same, to take its outcome.
    pub const fn reunion_mut(&mut self) -> &mut Reunion {
        &mut self.reunion
    }

    /// When the protocol must be stepped next.
    pub const fn due(&self) -> Instant {
        self.alarm.due()
    }

    /// Number of leases that this node has lost since it booted.
    pub const fn lapses(&self) -> u64 {
        self.lapses
    }

    /// Whether this node has been without a lease, and heard no node with one, for D and a
    /// heartbeat.
    pub const fn is_alone(&self) -> bool {
        self.isolation.is_alone()
    }

    /// The VIPs that may start at this instant. They may wait for longer than safety demands.
    pub fn may_start(&self, now: Instant) -> Start {
        let waits = self.accepted().is_some_and(|view| {
            self.alone().awaits_yield(now, view) || self.reunion.delays_start(now, self, view)
        });
        if waits { Start::Nothing } else { self.knowledge.may_start(now) }
    }

    /// Pools that keep the newest generation from taking effect, because no member could own them
    /// by it, each with the nodes that could.
    pub fn waits_for(&self, now: Instant) -> BTreeMap<&PoolName, Vec<&NodeName>> {
        self.proposer.waiting_pools(now, self.surroundings())
    }

    /// The time after which peers declare this node dead once the view is stable, and the reason.
    pub fn failover_time(&self, now: Instant) -> (Duration, LeaseCause) {
        let is_view_stable = true;
        let push = self.bidder.time_for_push(self);
        let (lease, cause) = self.tuner.choose_lease(now, self.timing(), is_view_stable, push);
        (self.silence_for_lease(lease), cause)
    }

    /// Whether multicast replaces the unicast heartbeats to the peer `name`.
    pub fn receives_multicast(&self, now: Instant, name: &NodeName) -> bool {
        self.peers().get(name).is_some_and(|peer| self.sender.serves_by_multicast(now, self, peer))
    }

    /// Whether this node exchanges heartbeats with an incarnation of the peer after `epoch`. Just
    /// after a lost quorum, hearing the peer is enough.
    pub fn is_back(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        self.present_epoch(name) > epoch
            && self
                .does_hear(now, name, self.me())
                .is_some_and(|hears| hears || self.tuner.lost_quorum_recently(now))
    }

    /// The heartbeat that the cleanup helper sends for a dead daemon: a goodbye, and nothing else,
    /// because all other knowledge is old by then. It stays the same for a whole incarnation, so it
    /// is encrypted only once.
    pub fn last_words(&self) -> Heartbeat {
        Heartbeat {
            flags: Flags::GOODBYE,
            eligibility: self.empty_eligibility(),
            ..Heartbeat::default()
        }
    }

    pub(crate) fn surroundings(&self) -> Surroundings<'_> {
        let Self { knowledge, tuner, isolation, reunion, .. } = self;
        let reported_eligibility = self.alone().reported_eligibility();
        Surroundings { knowledge, tuner, isolation, reunion, reported_eligibility }
    }

    /// Borrows the proposer together with what it reads.
    fn proposing(&mut self) -> (&mut Proposer, Surroundings<'_>, &mut Alarm) {
        let reported_eligibility = self.alone().reported_eligibility();
        let Self { knowledge, tuner, isolation, reunion, proposer, alarm, .. } = self;
        (
            proposer,
            Surroundings { knowledge, tuner, isolation, reunion, reported_eligibility },
            alarm,
        )
    }

    /// Makes a request of the agreement, and reacts to what that changes.
    fn request<T>(&mut self, ask: impl FnOnce(&mut Agreement) -> T) -> T {
        let result = ask(self.knowledge.request());
        self.react();
        result
    }

    fn react(&mut self) {
        while let Some(change) = self.knowledge.request().next_change() {
            self.react_to(change);
        }
    }

    /// Tells the parts of a change in the agreement.
    fn react_to(&mut self, change: Change) {
        match change {
            Change::News => self.sender.tell_all(),
            Change::Deadline(at) => self.alarm.set(at),
            Change::Peers(names) => {
                self.knowledge.track(&names);
                self.sender.track(&names);
            }
            Change::Leased(now) => {
                self.reunion.note_new_lease(now);
                self.knowledge.offer_mut().note_change(now);
                self.sender.tell_all();
            }
            Change::Ended { now, epoch, said_goodbye, lease } => {
                // A node that serves VIPs alone keeps them in the next incarnation, so it says no
                // goodbye.
                if !said_goodbye && !self.is_alone() && !self.alone().is_irreplaceable(now) {
                    self.sender.say_farewell(epoch);
                }
                if let Some(until) = lease {
                    self.tuner.note_lost_lease(until.before(self.asked_lease()).min(now));
                }
            }
            Change::Lapsed => self.lapses += 1,
            Change::StartedOver(now) => {
                self.knowledge.start_over(now);
                self.sender.start_over();
                self.tuner.forget_confirmation();
                self.proposer.start_over();
                self.isolation.start_over();
            }
            Change::Frozen(now) => self.tuner.note_freeze(now),
            Change::DecidesAlone => {
                self.tuner.trust_silence();
                self.sender.tell_all();
            }
            Change::WinEnded(now) => {
                // If the peer was only slow, later claims wait longer, so that a busy pair does
                // not push all the time.
                let Some(doubt) = self.bidder.end_doubt(now, &self.knowledge) else { return };
                let timing = self.knowledge.timing();
                let network = self.sender.network(now, &self.knowledge);
                if self.tuner.note_confirmation_age(now, doubt + timing.risk, timing, &network) {
                    self.adapt_lease(now);
                }
            }
            // `hear` and `advance` take these themselves.
            Change::Heard(_) | Change::Echoed { .. } | Change::Cleaned | Change::Silent(_) => {}
        }
    }

    /// Chooses the lease for the next datagrams.
    fn adapt_lease(&mut self, now: Instant) {
        let push = self.bidder.time_for_push(&self.knowledge);
        let network = self.sender.network(now, &self.knowledge);
        let lease = self.tuner.adapt(now, &self.knowledge, &network, push);
        self.knowledge.request().ask_for_lease(now, lease);
    }
}
