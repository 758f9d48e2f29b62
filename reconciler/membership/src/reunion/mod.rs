//! Ends a split brain after `rendezvip form`. This part recognises the heartbeats of a second
//! cluster, replies to removed nodes, and adopts the other cluster's voters. `second_cluster`
//! decides when the evidence is sufficient.
//!
//! In one cluster, a node that an established view leaves out has no lease. So a lease outside that
//! view, by other voters, belongs to a second cluster. Both sides order their voters in the same
//! way, and only the side with the earlier ones stops.
//!
//! A *stranger* is a sender whose heartbeats do not count: it is no peer, or runs a second cluster.

mod second_cluster;

use crate::heartbeat::{Flags, Heartbeat};
use crate::knowledge::Knowledge;
use crate::sender::StrangerCall;
use rendezvip_lease::{Configuration, Rule, View, tag_of};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

pub use second_cluster::Outcome;
use second_cluster::{SecondCluster, SplitEvidence};

/// Voters that are this many numbers ahead are no change in progress. `rendezvip form` skips at
/// least twice as many.
const FAR_AHEAD: u64 = 100;

/// This node's knowledge of a second cluster.
#[derive(Debug, Clone, Default)]
pub struct Reunion {
    second_cluster: SecondCluster,
}

impl Reunion {
    /// Yields once heartbeats prove a second cluster with later voters: the node writes these,
    /// forgets all views, and joins like a new one. With those voters on its disk, neither a
    /// restart nor another partition revives its former cluster.
    ///
    /// Returns whether both clusters still run. The heartbeat must then count as lost, or they
    /// would mix their views and voters.
    pub(crate) fn watch(
        &mut self,
        now: Instant,
        knowledge: &mut Knowledge,
        from: &NodeName,
        epoch: u64,
        heartbeat: &Heartbeat,
    ) -> bool {
        let evidence = evidence(knowledge, now, from, epoch, heartbeat);
        if self
            .second_cluster
            .observe(now, from, epoch, evidence, knowledge.last_counter())
            .is_none()
        {
            return matches!(evidence, SplitEvidence::SecondLease { .. });
        }
        knowledge.request().yield_to(now, &heartbeat.statement());
        false
    }

    /// Whether a node of a second cluster has sent a heartbeat just now.
    pub(crate) fn hears_second_cluster(&self, now: Instant, knowledge: &Knowledge) -> bool {
        // Strangers get no repeated requests, so their heartbeats may have gaps of more than D.
        let timeout = knowledge.timing().silence * 2;
        self.second_cluster.last_heard_at().is_some_and(|at| now < at + timeout)
    }

    /// How a second cluster has ended, if one did since the last call.
    pub const fn take_outcome(&mut self) -> Option<Outcome> {
        self.second_cluster.take_outcome()
    }

    /// The peer with later voters for which this node has stopped, until it accepts a view again.
    pub const fn yielded_to(&self) -> Option<&NodeName> {
        self.second_cluster.yielded_to()
    }

    /// Forgets to whom this node yielded, because it has accepted a view or an operator has formed
    /// the cluster here.
    pub(crate) fn end_yield(&mut self) {
        self.second_cluster.end_yield();
    }

    pub(crate) fn note_new_lease(&mut self, now: Instant) {
        self.second_cluster.note_new_lease(now);
    }

    /// Forgets nodes that are no longer peers. Those of a second cluster need not be peers.
    pub(crate) fn forget_former_peers(&mut self, now: Instant, knowledge: &Knowledge) {
        if !self.hears_second_cluster(now, knowledge) {
            self.second_cluster.retain_peers(|name| knowledge.peers().contains_key(name));
        }
    }

    /// Whether a stranger needs a reply, because it runs a second cluster, could revive one, or
    /// would serve alone. Without the reply, a removed node would never learn of this cluster.
    /// `has_available` says that there are VIPs which a node may serve alone.
    pub(crate) fn needs_reply(
        &mut self,
        knowledge: &Knowledge,
        call: &StrangerCall,
        heartbeat: &Heartbeat,
        has_available: bool,
    ) -> bool {
        if knowledge.lease().is_none() || !heartbeat.flags.contains(Flags::ANSWER_ME) {
            return false;
        }
        let own = knowledge.stored().configuration.as_ref().map(tag_of);
        let Some((own, theirs)) = own.zip(heartbeat.disk) else { return false };
        let runs_second_cluster = own != theirs && heartbeat.reports_lease();
        let could_revive_cluster = is_far_ahead(own.number, theirs.number);
        if could_revive_cluster && !runs_second_cluster {
            self.second_cluster.note_former_voter(&call.from, call.epoch);
        }
        // A removed node takes the `available` VIPs unless it hears of a lease, as long as its
        // newest generation declares it.
        let declared = heartbeat.loaded.first().and_then(|newest| knowledge.declared_by(newest));
        let would_serve_alone =
            theirs <= own && has_available && declared.is_none_or(|it| it.contains(&call.from));
        (runs_second_cluster || could_revive_cluster || would_serve_alone)
            && call.from != *knowledge.me()
            && knowledge.enforces(Rule::EarlierVotersYield)
    }

    /// Whether this node has just got its lease beside a second cluster. One of the two is about to
    /// stop.
    pub(crate) fn delays_start(&self, now: Instant, knowledge: &Knowledge, view: &View) -> bool {
        if !self.second_cluster.may_delay_start(now)
            || !knowledge.enforces(Rule::EarlierVotersYield)
        {
            return false;
        }
        if self.hears_second_cluster(now, knowledge) {
            return true;
        }
        knowledge.peers().iter().any(|(name, peer)| {
            let has_other_voters = peer.reported.disk != knowledge.own_disk_tag();
            has_other_voters
                && peer.is_leased()
                && knowledge.is_heard(now, peer)
                && !view.has(name, peer.epoch)
        })
    }
}

/// Whether a heartbeat comes from a second cluster. Its sender need not be a peer.
fn evidence<'h>(
    knowledge: &Knowledge,
    now: Instant,
    from: &NodeName,
    epoch: u64,
    heartbeat: &'h Heartbeat,
) -> SplitEvidence<'h> {
    if !heartbeat.reports_lease()
        || from == knowledge.me()
        || !knowledge.enforces(Rule::EarlierVotersYield)
    {
        return SplitEvidence::Harmless;
    }
    if knowledge.own_view().is_some_and(|view| view.has(from, epoch)) {
        return if knowledge.is_settled() {
            SplitEvidence::Harmless
        } else {
            SplitEvidence::Unclear
        };
    }
    let Some(own) = knowledge.own_disk_tag() else { return SplitEvidence::Unclear };
    let Some(theirs) = heartbeat.disk else { return SplitEvidence::Unclear };
    if own == theirs {
        return SplitEvidence::Unclear;
    }
    // A sender that does not know this node may belong to an unrelated cluster with the same
    // name and key.
    let Some(report) = heartbeat.peers.iter().find(|report| report.name == *knowledge.me()) else {
        return SplitEvidence::Unclear;
    };
    let echo = if report.epoch == knowledge.epoch() { report.echo() } else { None };
    let voters = heartbeat
        .configuration
        .as_ref()
        .filter(|voters| voters.is_sound() && tag_of(voters) == theirs);
    if knowledge.lease().is_some() {
        let later = if theirs > own { voters } else { None };
        return if knowledge.is_established(now) {
            SplitEvidence::SecondLease { later, echo }
        } else {
            SplitEvidence::Unclear
        };
    }
    match voters {
        Some(voters) if echo.is_some() && was_formed_without_me(knowledge, now, voters) => {
            SplitEvidence::FormedWithout(voters)
        }
        _ => SplitEvidence::Unclear,
    }
}

/// Whether these voters of a running cluster leave this node out, and cannot have followed from
/// its own by an ordinary change.
fn was_formed_without_me(knowledge: &Knowledge, now: Instant, voters: &Configuration) -> bool {
    let Some(own) = knowledge.voters_on_disk() else { return false };
    if voters.next.is_some() || voters.contains(knowledge.me()) || voters.number < own.number {
        return false;
    }
    if is_far_ahead(voters.number, own.number) {
        return true;
    }
    // After a `form` on both sides the numbers are close. An ordinary change would have left
    // the own voters without a majority.
    let is_running =
        knowledge.leased_peers(now).any(|peer| peer.reported.disk == knowledge.own_disk_tag());
    own.next.is_none() && !is_running && knowledge.can_have_majority(now, own)
}

const fn is_far_ahead(number: u64, of: u64) -> bool {
    number.saturating_sub(of) >= FAR_AHEAD
}
