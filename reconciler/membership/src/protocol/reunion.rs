//! Ends a split brain after `rendezvip form`. This file recognises the heartbeats of a second
//! cluster, replies to removed nodes, and adopts the other cluster's voters. `second_cluster`
//! decides when the evidence is sufficient.
//!
//! In one cluster, a node that an established view leaves out has no lease. So a lease outside that
//! view, by other voters, belongs to a second cluster. Both sides order their voters in the same
//! way, and only the side with the earlier ones stops.
//!
//! A *stranger* is a sender whose heartbeats do not count: it is no peer, or runs a second cluster.

use super::second_cluster::{Outcome, SplitEvidence};
use super::{Outgoing, Protocol};
use crate::heartbeat::{Flags, Heartbeat, PeerReport, Says};
use crate::rule::Rule;
use crate::tag::tag_of;
use crate::view::{Configuration, View};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Voters that are this many numbers ahead are no change in progress. `rendezvip form` skips at
/// least twice as many.
const FAR_AHEAD: u64 = 100;

/// The sender of a heartbeat, with the epoch and the counter that the reply echoes.
#[derive(Debug, Clone)]
pub(super) struct StrangerCall {
    from: NodeName,
    epoch: u64,
    counter: u64,
    /// The heartbeat was a regular one, and no reply.
    is_beat: bool,
}

fn reports_lease(heartbeat: &Heartbeat) -> bool {
    heartbeat.flags.contains(Flags::LEASED) && !heartbeat.flags.contains(Flags::GOODBYE)
}

const fn is_far_ahead(number: u64, of: u64) -> bool {
    number.saturating_sub(of) >= FAR_AHEAD
}

impl Protocol {
    /// Whether a heartbeat comes from a second cluster. Its sender need not be a peer.
    fn evidence<'h>(
        &self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        heartbeat: &'h Heartbeat,
    ) -> SplitEvidence<'h> {
        if !reports_lease(heartbeat) || *from == self.me || !self.enforces(Rule::EarlierVotersYield)
        {
            return SplitEvidence::Harmless;
        }
        if self.own_view().is_some_and(|view| view.has(from, epoch)) {
            return if self.is_settled() {
                SplitEvidence::Harmless
            } else {
                SplitEvidence::Unclear
            };
        }
        let Some(own) = self.disk.tag else { return SplitEvidence::Unclear };
        let Some(theirs) = heartbeat.disk else { return SplitEvidence::Unclear };
        if own == theirs {
            return SplitEvidence::Unclear;
        }
        // A sender that does not know this node may belong to an unrelated cluster with the same
        // name and key.
        let Some(report) = heartbeat.peers.iter().find(|report| report.name == self.me) else {
            return SplitEvidence::Unclear;
        };
        let echo = if report.epoch == self.epoch() { report.echo() } else { None };
        let voters = heartbeat
            .configuration
            .as_ref()
            .filter(|voters| voters.is_sound() && tag_of(voters) == theirs);
        if self.lease.is_some() {
            let later = if theirs > own { voters } else { None };
            return if self.is_established(now) {
                SplitEvidence::SecondLease { later, echo }
            } else {
                SplitEvidence::Unclear
            };
        }
        match voters {
            Some(voters) if echo.is_some() && self.was_formed_without_me(now, voters) => {
                SplitEvidence::FormedWithout(voters)
            }
            _ => SplitEvidence::Unclear,
        }
    }

    /// Whether these voters of a running cluster leave this node out, and cannot have followed from
    /// its own by an ordinary change.
    fn was_formed_without_me(&self, now: Instant, voters: &Configuration) -> bool {
        let Some(own) = self.voters_on_disk() else { return false };
        if voters.next.is_some() || voters.contains(&self.me) || voters.number < own.number {
            return false;
        }
        if is_far_ahead(voters.number, own.number) {
            return true;
        }
        // After a `form` on both sides the numbers are close. An ordinary change would have left
        // the own voters without a majority.
        let is_running = self.leased_peers(now).any(|peer| peer.reported.disk == self.disk.tag);
        own.next.is_none() && !is_running && self.can_have_majority(now, own)
    }

    /// Yields once heartbeats prove a second cluster with later voters: the node writes these,
    /// forgets all views, and joins like a new one. With those voters on its disk, neither a
    /// restart nor another partition revives its former cluster.
    ///
    /// Returns whether both clusters still run. The heartbeat must then count as lost, or they
    /// would mix their views and voters.
    pub(super) fn watch_for_second_cluster(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        heartbeat: &Heartbeat,
    ) -> bool {
        let evidence = self.evidence(now, from, epoch, heartbeat);
        let Some(voters) =
            self.second_cluster.observe(now, from, epoch, evidence, self.sent_log.last_counter())
        else {
            return matches!(evidence, SplitEvidence::SecondLease { .. });
        };
        self.disk.write(voters.clone());
        self.start_over(now);
        false
    }

    /// Whether a node of a second cluster has sent a heartbeat just now.
    pub(super) fn hears_second_cluster(&self, now: Instant) -> bool {
        // Strangers get no repeated requests, so their heartbeats may have gaps of more than D.
        let timeout = self.timing.silence * 2;
        self.second_cluster.last_heard_at().is_some_and(|at| now < at + timeout)
    }

    /// How a second cluster has ended, if one did since the last call.
    pub const fn take_reunion(&mut self) -> Option<Outcome> {
        self.second_cluster.take_outcome()
    }

    /// The peer with later voters for which this node has stopped, until it accepts a view again.
    pub const fn yielded_to(&self) -> Option<&NodeName> {
        self.second_cluster.yielded_to()
    }

    /// Plans a reply to a node whose heartbeats do not count, if it runs a second cluster, could
    /// revive one, or would serve alone. Without the reply, a removed node would never learn of
    /// this cluster.
    pub(super) fn note_stranger(
        &mut self,
        from: &NodeName,
        epoch: u64,
        counter: u64,
        heartbeat: &Heartbeat,
    ) {
        let Some(own) = self.disk.stored_tag else { return };
        let Some(theirs) = heartbeat.disk else { return };
        if self.lease.is_none() || !heartbeat.flags.contains(Flags::ANSWER_ME) {
            return;
        }
        let runs_second_cluster = own != theirs && reports_lease(heartbeat);
        let could_revive_cluster = is_far_ahead(own.number, theirs.number);
        if could_revive_cluster && !runs_second_cluster {
            self.second_cluster.note_former_voter(from, epoch);
        }
        let would_serve_alone = theirs <= own && self.would_serve_alone(from, heartbeat);
        let may_serve = runs_second_cluster || could_revive_cluster || would_serve_alone;
        if *from != self.me && may_serve && self.enforces(Rule::EarlierVotersYield) {
            let is_beat = heartbeat.flags.contains(Flags::BEAT);
            self.stranger = Some(StrangerCall { from: from.clone(), epoch, counter, is_beat });
        }
    }

    /// Begins an exchange with a node that is no peer, and may run a second cluster.
    pub fn call_stranger(&mut self, now: Instant, name: NodeName) -> Outgoing {
        let common = self.common_heartbeat(now);
        let request =
            StrangerCall { from: name, epoch: 0, counter: PeerReport::NO_ECHO, is_beat: true };
        let mut call = self.reply_to_stranger(now, &common, request);
        call.heartbeat.flags |= Flags::BEAT;
        call
    }

    /// Whether a removed node would take the `available` VIPs unless it hears of a lease, because
    /// its newest generation may still declare it.
    fn would_serve_alone(&self, from: &NodeName, heartbeat: &Heartbeat) -> bool {
        let declared = heartbeat.loaded.first().and_then(|newest| self.loaded.declared.get(newest));
        self.alone.may_serve && declared.is_none_or(|names| names.contains(from))
    }

    /// A heartbeat that names this node's voters. It acknowledges nothing.
    pub(super) fn reply_to_stranger(
        &mut self,
        now: Instant,
        common: &Heartbeat,
        request: StrangerCall,
    ) -> Outgoing {
        let StrangerCall { from, epoch, counter, is_beat } = request;
        // This node may be the one that must yield, so it needs an echo too.
        let mut flags = common.flags;
        flags.set(Flags::ANSWER_ME, is_beat);
        let heartbeat = Heartbeat {
            flags,
            lease: common.lease,
            longest: common.longest,
            loaded: common.loaded.clone(),
            disk: common.disk,
            configuration: self.disk.stored.configuration.clone(),
            eligibility: self.bodies.empty_eligibility,
            peers: vec![PeerReport { name: from.clone(), epoch, counter, says: Says::empty() }],
            ..Heartbeat::default()
        };
        Outgoing { to: from, epoch: self.epoch(), counter: self.next_counter(now), heartbeat }
    }

    /// Whether this node has just got its lease beside a second cluster. One of the two is about to
    /// stop.
    pub(super) fn awaits_reunion(&self, now: Instant, view: &View) -> bool {
        if !self.second_cluster.may_delay_start(now) || !self.enforces(Rule::EarlierVotersYield) {
            return false;
        }
        if self.hears_second_cluster(now) {
            return true;
        }
        self.peers.iter().any(|(name, peer)| {
            let has_other_voters = peer.reported.disk != self.disk.tag;
            has_other_voters
                && peer.is_leased()
                && self.is_heard(now, peer)
                && !view.has(name, peer.epoch)
        })
    }
}
