//! Passes the engine's settings and orders on to the parts that they concern.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{LastChange, Protocol};
use crate::record::NodeRecord;
use crate::timing::{Timing, Tuning};
use rendezvip_lease::{Agreement, Forming, Found, OnDisk, Recorded, Request, Rule};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::CommitHash;
use rendezvip_types::time::Instant;

impl Protocol {
    // The desired state.

    /// Records a newly loaded generation, which declares the nodes `names`, as the newest one.
    pub fn load(&mut self, generation: Digest, names: BTreeSet<NodeName>) {
        self.knowledge.load(generation, names);
        self.react();
        self.sender.tell_all();
    }

    /// Stores the content of a loaded generation. The voters change only once other nodes can own
    /// the VIPs of those that leave.
    pub fn set_generation(&mut self, name: Digest, generation: Arc<Generation>) {
        self.knowledge.set_generation(name, generation);
    }

    /// Applies the declared times.
    pub fn set_timing(&mut self, now: Instant, mut timing: Timing) {
        if !self.enforces(Rule::SilenceOutlastsLease) {
            timing.silence = timing.lease * 4 / 5;
        }
        if timing != *self.timing() {
            self.tuner.reset();
            self.knowledge.set_times(now, timing, self.tuning());
        }
    }

    /// Sets how this node chooses its lease.
    pub fn set_tuning(&mut self, now: Instant, tuning: Tuning) {
        if tuning != self.tuning() {
            self.tuner.set_tuning(tuning);
            self.knowledge.set_times(now, *self.timing(), tuning);
            self.adapt_lease(now);
        }
    }

    /// Sets whether the cluster has VIPs that a node may serve without a quorum.
    pub const fn allow_alone(&mut self, allowed: bool) {
        self.isolation.allow(allowed);
    }

    /// Sets the latest manifests that this node has served.
    pub fn set_last_change(&mut self, change: Option<LastChange>) {
        self.isolation.leads_mut().set_last_change(change);
        if self.lease().is_none() {
            self.sender.tell_all();
        }
    }

    // The voters and the disk.

    /// Sets which of the declared nodes `names` must be reachable before they form their first
    /// cluster.
    pub fn allow_forming(&mut self, names: BTreeSet<NodeName>, forming: Forming) {
        self.request(|agreement| agreement.allow_forming(names, forming));
    }

    /// See [`Agreement::form`].
    pub fn force_form(&mut self, now: Instant, names: BTreeSet<NodeName>) {
        self.request(|agreement| agreement.form(now, names));
        self.reunion.end_yield();
    }

    /// Sets what the agent has read from the status branch.
    pub fn set_recorded(&mut self, recorded: Recorded) {
        self.request(|agreement| agreement.set_recorded(recorded));
    }

    /// The state to write to disk, if it changed. [`Protocol::persisted`] confirms it.
    pub fn take_to_persist(&mut self) -> Option<OnDisk> {
        self.request(Agreement::take_to_persist)
    }

    /// Confirms that this state has reached the disk.
    pub fn persisted(&mut self, on_disk: OnDisk) {
        self.request(|agreement| agreement.persisted(on_disk));
    }

    // This node.

    /// Sets the eligibility of this node, and tells all peers if it changed.
    pub fn set_eligibility(&mut self, now: Instant, eligibility: NodeEligibility) {
        if eligibility != **self.own_eligibility() {
            self.knowledge.set_eligibility(now, eligibility);
            self.sender.tell_all();
        }
    }

    /// Sets whether this node keeps failing. It then asks for no long lease, so that its peers can
    /// replace it.
    pub fn set_unsteady(&mut self, now: Instant, is_unsteady: bool) {
        if self.tuner.set_unsteady(is_unsteady) {
            self.adapt_lease(now);
        }
    }

    /// Takes the length of the last pause from a peer's report, if this host could not measure it
    /// because its clock stopped.
    pub fn was_missed_for(&mut self, now: Instant, length: Duration) {
        let network = self.sender.network(now, &self.knowledge);
        if self.tuner.learn_pause(now, length, self.knowledge.timing(), &network) {
            self.adapt_lease(now);
        }
    }

    /// Records that this node has stopped all VIPs that it does not own in the established view.
    pub fn mark_clean(&mut self, now: Instant) {
        self.request(|agreement| agreement.mark_clean(now));
    }

    /// Ends the lease for good, whether or not it is still valid, and begins the next incarnation.
    pub fn lapse(&mut self, now: Instant) {
        self.request(|agreement| agreement.lapse(now));
    }

    /// Starts or ends a drain. A draining node takes no new VIPs, and gives its own away as soon as
    /// peers may start them.
    pub fn set_draining(&mut self, now: Instant, draining: bool) {
        if self.knowledge.offer_mut().set_draining(now, draining) {
            self.sender.tell_all();
        }
        self.give_away_when_ready(now);
    }

    /// Gives the VIPs of a draining node away, unless no peer could start them yet. The engine
    /// deals with members that keep a view from settling.
    pub(super) fn give_away_when_ready(&mut self, now: Instant) {
        let is_waiting = self.is_draining() && !self.offer().gives_away();
        if is_waiting && (self.lease().is_none() || self.may_hand_over()) {
            self.give_away(now);
        }
    }

    fn give_away(&mut self, now: Instant) {
        self.knowledge.offer_mut().give_away(now);
        self.sender.tell_all();
    }

    /// Drains, and says goodbye as soon as it serves nothing.
    pub fn leave(&mut self, now: Instant) {
        self.knowledge.offer_mut().set_leaving(true);
        self.set_draining(now, true);
    }

    /// Leaves without waiting until peers can start the VIPs, because the peers are waiting for
    /// this node.
    pub fn leave_at_once(&mut self, now: Instant) {
        self.leave(now);
        self.give_away(now);
    }

    /// Comes back after a goodbye, as a new incarnation.
    pub fn rejoin(&mut self, now: Instant) {
        self.knowledge.offer_mut().set_leaving(false);
        self.set_draining(now, false);
        if self.said_goodbye() {
            self.request(|agreement| agreement.begin_incarnation(now));
        }
    }

    /// A leaving node says goodbye once the engine serves nothing.
    pub fn say_goodbye_if_leaving(&mut self, holds_nothing: bool) {
        if self.is_leaving() {
            self.request(|agreement| agreement.say_goodbye(holds_nothing));
        }
    }

    // The peers.

    /// Stores an eligibility that arrived in parts, because it was too long for one heartbeat.
    pub fn learn_eligibility(&mut self, eligibility: NodeEligibility) {
        self.knowledge.learn_eligibility(eligibility);
    }

    /// Stores a peer's record, which came in an extension of its heartbeat.
    pub fn learn_record(&mut self, from: &NodeName, record: NodeRecord) {
        self.knowledge.learn_record(from, record);
    }

    /// Sets the absent peers for which VIPs wait. A new generation waits for these peers too.
    pub fn set_awaited_owners(&mut self, peers: &BTreeSet<NodeName>) {
        self.proposer.set_awaited_owners(peers);
    }

    /// Forgets the remaining facts about nodes that are no longer peers.
    pub fn forget_former_peers(&mut self, now: Instant) {
        self.isolation.leads_mut().retain_peers(|name| self.knowledge.peers().contains_key(name));
        self.reunion.forget_former_peers(now, &self.knowledge);
    }

    // The ticket.

    /// Records a ticket that the peer or an earlier run has seen.
    pub fn hear_of_ticket(&mut self, serial: u64, commit: Option<CommitHash>) {
        self.bidder.hear_of_ticket(self.knowledge.request(), serial, commit);
    }

    /// The highest serial number, if it has to be saved.
    pub fn take_ticket_seen(&mut self) -> Option<u64> {
        self.bidder.take_ticket_seen(&self.knowledge)
    }

    /// Switches to a new ticket branch, because the cluster was renamed.
    pub fn move_ticket(&mut self) {
        self.request(Agreement::move_ticket);
        self.bidder.check_ticket();
    }

    /// Handles the git server's reply to a request.
    pub fn ticket_answered(
        &mut self,
        now: Instant,
        request: &Request,
        found: Result<Found, String>,
    ) {
        self.bidder.answered(now, self.knowledge.request(), request, found);
        self.react();
        self.adapt_lease(now);
        self.sender.tell_all();
    }

    /// Ends the win or loan, and with it everything that this incarnation serves.
    pub fn give_up_win(&mut self, now: Instant) {
        self.request(|agreement| agreement.give_up_win(now));
    }
}
