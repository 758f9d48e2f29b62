//! Forgives an unsteady node once: its patience is renewed only after it has been steady for one
//! patience. Until then its outages add up, and form a *spell*.
//!
//! A node keeps three kinds of spells:
//!
//! - The silences of each peer shorten the wait for that peer. A fault of this node may have caused
//!   them, so it ends these spells.
//! - Its own times without a lease include every silence that a peer counts. So the node stops its
//!   services before a successor starts them.
//! - Its own stalls and lost links make it *unsteady*. It reports that, and asks for no long lease,
//!   which would hide its next faults from the peers.
//!
//! A lost link counts for longer than a spell (`lost_links`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::lost_links::LostLinks;
use crate::cluster::{Cluster, Received};
use crate::timer::earliest;
use rendezvip_membership::protocol::Protocol;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;

/// How long a node reports that it was unsteady.
const REPORT_FOR: Duration = Duration::from_secs(120);

/// Every busy host has stalls of up to this many heartbeats, and its lease soon outlasts them.
const SHORT_STALL_HEARTBEATS: u32 = 4;

/// Outages that are less than a patience apart.
#[derive(Debug, Default)]
struct Spell {
    total: Duration,
    ended: Instant,
    has_recurred: bool,
}

impl Spell {
    /// The part of the patience that is spent when a further outage begins at this time.
    fn spent_at(&self, at: Instant, patience: Duration) -> Duration {
        if at < self.ended + patience { self.total } else { Duration::ZERO }
    }

    /// Adds an outage, which may overlap the last one.
    fn add(&mut self, outage: Range<Instant>, patience: Duration) {
        if self.spent_at(outage.start, patience).is_zero() {
            *self = Self { ended: outage.start, ..Self::default() };
        }
        self.has_recurred |= outage.start > self.ended;
        self.total += outage.end.since(outage.start.max(self.ended));
        self.ended = self.ended.max(outage.end);
    }
}

/// The absences of one node.
#[derive(Debug, Default)]
struct Attendance {
    spell: Spell,
    /// The start of the present absence.
    away_since: Option<Instant>,
}

impl Attendance {
    /// The part of the patience that was spent before this time.
    fn spent_before(&self, at: Instant, patience: Duration) -> Duration {
        let since = self.away_since.unwrap_or(at);
        self.spell.spent_at(since, patience) + at.since(since)
    }

    fn note_return(&mut self, at: Instant, patience: Duration) {
        let Some(since) = self.away_since.take() else { return };
        // After so long, the VIPs have certainly moved. The node may also have booted, and
        // forgotten its own spell.
        if at.since(since) >= patience * 2 {
            self.spell = Spell::default();
        } else {
            self.spell.add(since..at, patience);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Stall,
    LostLink,
    /// The node has a link, and reaches nobody.
    CutOff,
}

#[derive(Debug, Default)]
pub(super) struct Steadiness {
    peers: BTreeMap<NodeName, Attendance>,
    own: Attendance,
    faults: Spell,
    /// The last time at which this node had a fault of its own.
    faulty_at: Instant,
    /// The end of the last stall that `faults` has.
    stalled_at: Instant,
    /// Since when each interface for heartbeats or VIPs has had no link.
    unplugged: BTreeMap<InterfaceName, Instant>,
    cut_off_since: Option<Instant>,
    /// When the patience is renewed, if `faults` has spent it.
    unsteady_until: Option<Instant>,
    /// The last fault that made this node unsteady, and until when it reports that.
    reported: Option<(Fault, Instant)>,
    /// Grows whenever `reported` or `loose_until` changes.
    version: u64,
    lost_links: LostLinks,
    /// [`LostLinks::loose_until`] at the last update.
    loose_until: Option<Instant>,
}

impl Steadiness {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        let report_ends = self.reported.map(|(_, until)| until);
        earliest(self.unsteady_until.into_iter().chain(report_ends))
            .min(self.lost_links.next_deadline())
    }

    /// See [`LostLinks::loose_until`].
    pub(crate) const fn loose_until(&self) -> Option<Instant> {
        self.loose_until
    }

    /// See [`LostLinks::message`].
    pub(crate) fn message(&self, now: Instant, protocol: &Protocol) -> Option<Vec<u8>> {
        self.lost_links.message(now, protocol.lease().is_some())
    }

    pub(crate) const fn is_unsteady(&self) -> bool {
        self.unsteady_until.is_some()
    }

    /// Whether a fault of this node has ended less than a patience ago.
    pub(crate) fn has_recent_fault(&self, now: Instant, protocol: &Protocol) -> bool {
        !self.faults.spent_at(now, protocol.tuner().patience()).is_zero()
    }

    /// Whether this node has been cut off for longer than a short stall of its peers explains.
    pub(crate) fn is_cut_off_for_long(&self, now: Instant, protocol: &Protocol) -> bool {
        let short_stall = protocol.timing().heartbeat * SHORT_STALL_HEARTBEATS;
        self.cut_off_since.is_some_and(|since| now > since + short_stall)
    }

    /// The part of a node's patience that its absences before this time have spent.
    pub(crate) fn spent_before(&self, at: Instant, cluster: &Cluster, node: &NodeName) -> Duration {
        let protocol = cluster.protocol();
        if node == cluster.me() {
            let renewal = own_renewal(protocol);
            return self
                .own
                .spent_before(at, renewal)
                .max(self.lost_links.spent_by_me(at, renewal));
        }
        let by_spell = match self.peers.get(node) {
            Some(peer) => peer.spell.spent_at(at, protocol.tuner().patience()),
            None => Duration::ZERO,
        };
        by_spell.max(self.lost_links.spent_by_peer(node))
    }

    pub(crate) fn note(&self) -> Option<Note> {
        let fault = if self.loose_until.is_some() { Fault::LostLink } else { self.reported?.0 };
        let message = match fault {
            Fault::Stall => "keeps stalling",
            Fault::LostLink => "keeps losing its link",
            Fault::CutOff => "keeps losing contact with its neighbours",
        };
        Some(Note::new(Reason::Unsteady, message))
    }

    /// Forgets the faults, because an operator has fixed the host.
    pub(crate) fn forgive(&mut self, now: Instant) {
        self.lost_links.forgive(now);
        self.unsteady_until = None;
        self.reported = None;
        self.faults = Spell::default();
    }

    /// Notes the interfaces that have just lost their link, and those that have one again.
    /// `with_vips` is a lost one that carries VIPs on the card of the heartbeats.
    pub(crate) fn note_links(
        &mut self,
        now: Instant,
        protocol: &Protocol,
        lost: BTreeSet<InterfaceName>,
        with_vips: Option<InterfaceName>,
        is_usable: impl Fn(&InterfaceName) -> bool,
    ) {
        self.lost_links.note_links(now, with_vips, &is_usable, protocol.timing().heartbeat);
        for (name, since) in std::mem::take(&mut self.unplugged) {
            if is_usable(&name) {
                self.note_fault(protocol, Fault::LostLink, since..now);
            } else {
                self.unplugged.insert(name, since);
            }
        }
        for name in lost {
            self.excuse_peers(now);
            self.unplugged.insert(name, now);
        }
    }

    /// Reads a peer's report of a lost link. Returns whether that changes the verdict on this node's
    /// cable.
    pub(crate) fn receive_heartbeat(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        received: Received<'_>,
    ) -> bool {
        let Received { from, heartbeat, .. } = received;
        let protocol = cluster.protocol();
        let short_stall = protocol.timing().heartbeat * SHORT_STALL_HEARTBEATS;
        let patience = protocol.tuner().patience();
        self.lost_links.receive(now, from, &heartbeat.gossip, patience, short_stall);
        self.loose_until != self.lost_links.loose_until()
    }

    /// Notes this node's stalls, and the absences of all nodes.
    pub(crate) fn update(&mut self, now: Instant, protocol: &Protocol, is_cut_off: bool) {
        let stall = protocol.tuner().last_stall();
        if stall.end > self.stalled_at {
            self.stalled_at = stall.end;
            self.excuse_peers(stall.end);
            if stall.end > stall.start + protocol.timing().heartbeat * SHORT_STALL_HEARTBEATS {
                self.note_fault(protocol, Fault::Stall, stall);
            }
        }
        if is_cut_off {
            self.excuse_peers(now);
            self.cut_off_since.get_or_insert(now);
        } else if let Some(since) = self.cut_off_since.take() {
            // A stall or a lost link explains the same outage better.
            if self.faults.ended < since {
                self.note_fault(protocol, Fault::CutOff, since..now);
            }
        }
        self.unsteady_until.take_if(|until| now >= *until);
        if self.reported.take_if(|(_, until)| now >= *until).is_some() {
            self.version += 1;
        }
        self.lost_links.expire(now);
        if self.loose_until != self.lost_links.loose_until() {
            self.loose_until = self.lost_links.loose_until();
            self.version += 1;
        }
        if protocol.lease().is_some() {
            self.own.note_return(now, own_renewal(protocol));
            self.lost_links.note_lease(now);
        } else if protocol.lapses() > 0 {
            self.own.away_since.get_or_insert(protocol.tuner().last_leased_at());
        }
        self.observe_peers(now, protocol);
    }

    fn observe_peers(&mut self, now: Instant, protocol: &Protocol) {
        self.peers.retain(|name, _| protocol.knows(name) && !protocol.has_stopped(name));
        for name in protocol.peer_names() {
            let Some(served_at) = protocol.heard_serving_at(name) else { continue };
            if let Some(peer) = self.peers.get_mut(name)
                && peer.away_since.is_some_and(|since| served_at > since)
            {
                peer.note_return(served_at, protocol.tuner().patience());
            }
            if !protocol.hears(now, name) && served_at > self.faulty_at {
                self.peers.entry(name.clone()).or_default().away_since = Some(served_at);
            }
        }
    }

    /// Forgets the silences of the peers, because this node has had a fault itself.
    fn excuse_peers(&mut self, at: Instant) {
        self.faulty_at = self.faulty_at.max(at);
        self.peers.clear();
        self.lost_links.excuse_peers();
    }

    fn note_fault(&mut self, protocol: &Protocol, fault: Fault, outage: Range<Instant>) {
        let patience = protocol.tuner().patience();
        let now = outage.end;
        self.excuse_peers(now);
        self.faults.add(outage, patience);
        if !self.faults.has_recurred || self.faults.total < patience {
            return;
        }
        self.unsteady_until = Some(now + patience);
        self.reported = Some((fault, now + REPORT_FOR));
        self.version += 1;
    }
}

/// The steady time that renews this node's own patience. It ends after that of the peers, which
/// have other clocks and see the node return a moment later.
fn own_renewal(protocol: &Protocol) -> Duration {
    protocol.tuner().patience() * 101 / 100 + protocol.timing().heartbeat
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    const PATIENCE: Duration = Duration::from_secs(3);

    #[test]
    fn outages_add_up_until_a_steady_patience() {
        let mut spell = Spell::default();
        spell.add(at(1_000)..at(2_000), PATIENCE);
        spell.add(at(1_500)..at(2_500), PATIENCE);
        assert!(!spell.has_recurred, "the two overlap");
        spell.add(at(5_000)..at(5_500), PATIENCE);
        assert!(spell.has_recurred);
        assert_eq!(spell.spent_at(at(8_499), PATIENCE), Duration::from_secs(2));
        assert_eq!(spell.spent_at(at(8_500), PATIENCE), Duration::ZERO);
    }

    #[test]
    fn long_absence_ends_the_spell() {
        for (back_at, spent) in [(5_000, 5), (6_000, 0)] {
            let mut node = Attendance { away_since: Some(at(0)), ..Attendance::default() };
            node.note_return(at(back_at), PATIENCE);
            assert_eq!(node.spent_before(at(back_at + 1), PATIENCE), Duration::from_secs(spent));
        }
    }
}
