//! Decides which peers get a request between two regular heartbeats, because something that this
//! node needs from them is late. Requests repeat until the reply arrives.

use std::time::Duration;

use crate::sender::multicast::Multicaster;
use crate::sender::peer_table::PeerTable;
use crate::timing::Timing;
use rendezvip_lease::{Peer, View};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// How long a node without a quorum keeps sending extra requests to a member that it no longer
/// hears.
const SEARCH_TIME: Duration = Duration::from_secs(30);
/// The maximum number of peers for those extra requests ([`SEARCH_TIME`]). With more peers, regular
/// heartbeats are frequent enough.
const MAX_SEARCHED_PEERS: usize = 8;
/// The delay that a multicast datagram may have, in per cent of a heartbeat. That is two requests
/// of the default profile, the longest time that a burst takes.
const MULTICAST_JITTER_PERCENT: u32 = 12;

/// The things for which the protocol waits, beside the regular heartbeats.
pub(crate) struct Awaited<'a> {
    /// The times that follow from the lease that this node asks for.
    pub own_times: Timing,
    /// When this node stops having fresh acknowledgements from a majority. `None` without a lease.
    pub lease_risk_at: Option<Instant>,
    /// The accepted view.
    pub view: Option<&'a View>,
    pub accepted_at: Instant,
    pub lost_quorum_recently: bool,
    /// Whether a peer has a higher view of which this node lacks a part.
    pub needs_body_from: &'a dyn Fn(&Peer) -> bool,
}

/// The requests of one step.
#[derive(Debug)]
pub(crate) struct DueRequests {
    /// The peers to ask now.
    pub peers: Vec<NodeName>,
    /// When the next request may be due.
    pub next_at: Instant,
    /// Nothing is late, and that holds until `next_at`.
    pub is_on_time: bool,
}

impl Awaited<'_> {
    /// The peers to ask now, and the time at which to decide again.
    pub(crate) fn due_requests(
        &self,
        table: &PeerTable<'_>,
        multicaster: &Multicaster,
    ) -> DueRequests {
        let now = table.now;
        let is_lease_at_risk = self.lease_risk_at.is_some_and(|at| now >= at);
        let is_view_new = now < self.accepted_at + table.timing.repeat_news();
        let newly_silent = self.newly_silent_members(table);
        let mut due = DueRequests {
            peers: Vec::new(),
            next_at: self.lease_risk_at.filter(|at| *at > now).unwrap_or(Instant::NEVER),
            is_on_time: !is_lease_at_risk,
        };
        for (name, peer) in table.peers {
            if !self.is_worth_asking(table, name, peer) {
                continue;
            }
            let heard_at =
                peer.heard_at.map_or(table.knowledge.boot(), |at| at.max(table.knowledge.boot()));
            let late_at = heard_at + late_after(table, multicaster, peer);
            due.reconsider_at(now, late_at);
            let is_late = now >= late_at;
            // If the next voters lack a majority, the lease is at risk all the time, and each
            // acknowledgement is renewed as it ages.
            let mut is_ack_old = false;
            if is_lease_at_risk {
                let old_at = ack_ages_at(table.timing, &self.own_times, peer);
                due.reconsider_at(now, old_at);
                is_ack_old = now >= old_at;
            }
            let lacks_view = is_view_new && self.view.is_some_and(|view| !peer.has_reached(view));
            let misses_a_death = newly_silent
                .iter()
                .any(|(gone, epoch)| *gone != name && !peer.says_gone(gone, *epoch));
            if is_late || is_ack_old || lacks_view || misses_a_death || (self.needs_body_from)(peer)
            {
                due.is_on_time = false;
                let interval = retry_interval(table, heard_at, is_ack_old);
                let ask_at = table.link(peer).asked_at.map_or(now, |at| at + interval);
                due.reconsider_at(now, ask_at);
                if now >= ask_at {
                    due.peers.push(name.clone());
                    due.next_at = due.next_at.min(now + interval);
                }
            }
        }
        due
    }

    fn is_worth_asking(&self, table: &PeerTable<'_>, name: &NodeName, peer: &Peer) -> bool {
        if table.is_silent(peer) {
            return self.lost_quorum_recently
                && table.peers.len() <= MAX_SEARCHED_PEERS
                && !peer.goodbye
                && table
                    .knowledge
                    .notes(peer)
                    .serving_at
                    .is_some_and(|at| table.now < at + SEARCH_TIME);
        }
        // A node that left still votes while it is a member.
        !peer.goodbye || self.view.is_some_and(|view| view.has(name, peer.epoch))
    }

    /// The members that became silent within the last heartbeat interval, with their epochs.
    fn newly_silent_members(&self, table: &PeerTable<'_>) -> Vec<(&NodeName, u64)> {
        let Some(view) = self.view else { return Vec::new() };
        let mut silent = Vec::new();
        for (name, member) in view.members() {
            let silent_since = table.peers.get(name).and_then(|peer| peer.silent_since);
            if silent_since.is_some_and(|since| table.now < since + table.timing.heartbeat) {
                silent.push((name, member.epoch));
            }
        }
        silent
    }
}

impl DueRequests {
    /// Brings `next_at` forward to `at`, unless that time has come.
    fn reconsider_at(&mut self, now: Instant, at: Instant) {
        if now < at {
            self.next_at = self.next_at.min(at);
        }
    }
}

/// Time without a datagram after which this node asks the peer.
pub(crate) fn late_after(
    table: &PeerTable<'_>,
    multicaster: &Multicaster,
    peer: &Peer,
) -> Duration {
    if peer.asked_lease.is_some_and(|lease| table.tuning.is_multicast_lease(table.timing, lease)) {
        multicaster.interval(table) + table.timing.heartbeat * MULTICAST_JITTER_PERCENT / 100
    } else {
        table.timing.late
    }
}

/// When a peer's acknowledgement is so old that this node requests a new one.
pub(crate) fn ack_ages_at(declared: &Timing, own_times: &Timing, peer: &Peer) -> Instant {
    let Some(until) = peer.ack_until else { return Instant::ZERO };
    // The peer's disk may not have this node's longer lease yet.
    let granted = peer.reported.longest.max(declared.lease);
    until.before(own_times.lease.min(granted).saturating_sub(own_times.risk))
}

/// The interval between two requests. The socket of a paused peer holds only a few hundred, so the
/// interval grows with the peer's silence, until four requests leave in a heartbeat.
fn retry_interval(table: &PeerTable<'_>, heard_at: Instant, renews_lease: bool) -> Duration {
    let silent_for = table.now.since(heard_at + table.timing.silence);
    (silent_for.min(table.timing.heartbeat) / 4)
        .max(table.timing.retry_among(table.peers.len(), renews_lease))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, ms, name};
    use crate::heartbeat::Flags;
    use crate::sender::fixture::ScriptedPeers;
    use rendezvip_lease::Says;

    fn nothing() -> Awaited<'static> {
        Awaited {
            own_times: Timing::default(),
            lease_risk_at: None,
            view: None,
            accepted_at: at(0),
            lost_quorum_recently: false,
            needs_body_from: &|_| false,
        }
    }

    fn heard_at_boot(names: &str) -> ScriptedPeers {
        let mut peers = ScriptedPeers::new("a", names);
        peers.hear(0, names, Flags::empty(), Says::ACK);
        peers
    }

    fn due(awaited: &Awaited<'_>, peers: &ScriptedPeers, millis: u64) -> (Vec<NodeName>, Instant) {
        let due = awaited.due_requests(&peers.table(millis), &Multicaster::default());
        (due.peers, due.next_at)
    }

    #[test]
    fn late_peer_is_asked_until_silent() {
        let mut peers = heard_at_boot("b");
        assert_eq!(due(&nothing(), &peers, 104), (vec![], at(105)));
        assert_eq!(due(&nothing(), &peers, 105), (vec![name("b")], at(111)));
        peers.link("b").asked_at = Some(at(105));
        assert_eq!(due(&nothing(), &peers, 110), (vec![], at(111)));
        assert_eq!(due(&nothing(), &peers, 168), (vec![], Instant::NEVER));
    }

    #[test]
    fn many_peers_get_fewer_requests() {
        for (count, interval) in [(2, 6), (5, 6), (6, 12), (11, 18), (14, 24)] {
            let names: Vec<String> = (0..count).map(|it| format!("b{it}")).collect();
            let (asked, next_at) = due(&nothing(), &heard_at_boot(&names.join(" ")), 105);
            assert_eq!((asked.len(), next_at), (count, at(105 + interval)));
        }
    }

    #[test]
    fn search_slows_down_and_ends() {
        let mut peers = ScriptedPeers::new("a", "b");
        peers.hear(0, "b", Flags::ALONE, Says::empty());
        let awaited = Awaited { lost_quorum_recently: true, ..nothing() };
        assert_eq!(due(&awaited, &peers, 208), (vec![name("b")], at(218)));
        assert_eq!(due(&awaited, &peers, 1_000), (vec![name("b")], at(1_025)));
        assert_eq!(due(&awaited, &peers, 30_000), (vec![], Instant::NEVER));
    }

    /// That holds on a host that has just booted, too.
    #[test]
    fn peer_that_never_served_is_not_searched() {
        let awaited = Awaited { lost_quorum_recently: true, ..nothing() };
        assert_eq!(due(&awaited, &heard_at_boot("b"), 208), (vec![], Instant::NEVER));
    }

    #[test]
    fn only_old_acks_are_renewed() {
        let mut peers = ScriptedPeers::new("a", "b c");
        peers.acknowledge("b", ms(100));
        peers.acknowledge("c", ms(165));
        let awaited = Awaited { lease_risk_at: Some(at(50)), ..nothing() };
        assert_eq!(due(&awaited, &peers, 49), (vec![], at(50)));
        assert_eq!(due(&awaited, &peers, 50), (vec![name("b")], at(56)));
    }
}
