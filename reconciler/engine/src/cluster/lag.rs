//! Detects that this node lags behind: a majority has a generation that it could not load or write
//! to its disk.
//!
//! A view adopts a generation when all its members have it, and is settled when all have accepted
//! it. So a node that cannot fetch, or whose disk hangs, delays all others. After a minute it says
//! goodbye, and the others continue without it.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;

/// How long a member may lag behind a majority before it leaves.
const MAX_LAG: Duration = Duration::from_secs(60);

/// How long decisions wait after the majority has become reachable or unreachable. Its daemons may
/// only be restarting.
const RESTART_GRACE: Duration = Duration::from_secs(2);

/// The decision of a node that may lag behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lagging {
    /// No change: the node stays in the cluster, or stays away.
    No,
    /// Leave: the others wait for this node.
    Leave,
    /// Return: the node has caught up, or the others have no majority without it.
    Return,
}

/// When a node last loaded each half of a generation: the manifests, and with `nodesFrom` the
/// roster's list of nodes (its seats). A node that cannot get one half still loads the other, so a
/// single time would hide its lag.
#[derive(Debug, Default)]
struct LoadTimes {
    manifests: Instant,
    seats: Instant,
}

/// How far this node lags behind.
#[derive(Debug, Default)]
pub(super) struct Lag {
    loaded_at: LoadTimes,
    /// The newest generation of each peer, and since when the peer reports it.
    peers: BTreeMap<NodeName, (Digest, LoadTimes)>,
    /// Since when a majority is ahead.
    since: Option<Instant>,
    /// Whether this node hears a majority that is ahead.
    hears_majority: bool,
    /// When `hears_majority` last changed.
    changed_at: Instant,
    /// The node has left because it lags behind.
    left: bool,
}

impl Lag {
    /// This node loaded a generation.
    pub(crate) const fn loaded(&mut self, now: Instant) {
        self.loaded_at.manifests = now;
    }

    /// This node loaded its newest manifests with other seats.
    pub(crate) const fn reseated(&mut self, now: Instant) {
        self.loaded_at.seats = now;
    }

    /// A peer reports its newest generation.
    pub(crate) fn peer_loaded(&mut self, now: Instant, name: &NodeName, newest: &Digest) {
        match self.peers.get_mut(name) {
            Some((known, _)) if known == newest => {}
            Some((known, at)) => {
                if known.has_same_manifests(newest) {
                    at.seats = now;
                } else {
                    at.manifests = now;
                }
                *known = *newest;
            }
            None => {
                self.peers
                    .insert(name.clone(), (*newest, LoadTimes { manifests: now, seats: now }));
            }
        }
    }

    /// Whether the peer has loaded a generation since this node did. The time decides, not the
    /// generation, because a revert is new as well.
    pub(crate) fn is_ahead(&self, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|(_, at)| at.manifests > self.loaded_at.manifests)
    }

    /// Whether the peer has loaded other seats since this node did.
    pub(crate) fn has_later_seats(&self, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|(_, at)| at.seats > self.loaded_at.seats)
    }

    /// Decides whether this node leaves or returns.
    ///
    /// - `behind`: a majority is ahead of this node, whether it is reachable now or not.
    /// - `heard`: such a majority is reachable.
    /// - `member`: this node can delay a view.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        behind: bool,
        heard: bool,
        member: bool,
    ) -> Lagging {
        if heard != self.hears_majority {
            self.hears_majority = heard;
            self.changed_at = now;
        }
        if !behind {
            self.since = None;
            return if std::mem::take(&mut self.left) { Lagging::Return } else { Lagging::No };
        }
        let since = *self.since.get_or_insert(now);
        if now < self.changed_at + RESTART_GRACE {
            return Lagging::No;
        }
        // Without this node there may be no majority: it stands in until the others are back.
        if self.left && !heard {
            self.left = false;
            return Lagging::Return;
        }
        if self.left || !heard || !member || now < since + MAX_LAG {
            return Lagging::No;
        }
        self.left = true;
        Lagging::Leave
    }

    /// Whether this node is out of the view because it lags behind.
    pub(crate) const fn has_left(&self) -> bool {
        self.left
    }

    /// The latest time for the next decision. `NEVER` if only an event can change it.
    pub(crate) fn next_deadline(&self, now: Instant) -> Instant {
        let Some(since) = self.since else { return Instant::NEVER };
        let deadlines = [since + MAX_LAG, self.changed_at + RESTART_GRACE];
        deadlines.into_iter().filter(|at| now < *at).min().unwrap_or(Instant::NEVER)
    }

    /// The note in this node's record.
    pub(crate) fn note(&self) -> Option<Note> {
        let message = "behind: a majority went on to what this node could not load, or not write to its disk; it left until it \
                       can, or is needed";
        self.left.then(|| Note::new(Reason::Behind, message))
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.peers.retain(|name, _| is_peer(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_roster_hides_no_missing_commit() {
        let peer = NodeName::new("b").unwrap();
        let commit = Digest::of(b"commit");
        let mut lag = Lag::default();
        lag.peer_loaded(Instant::from_micros(1), &peer, &commit);
        lag.peer_loaded(Instant::from_micros(2), &peer, &commit.with_seats(Digest::default()));
        assert!(lag.has_later_seats(&peer));
        lag.reseated(Instant::from_micros(3));
        assert!(lag.is_ahead(&peer) && !lag.has_later_seats(&peer));
    }

    #[test]
    fn lagging_node_leaves_and_returns() {
        let mut lag = Lag::default();
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        assert_eq!(lag.decide(at(10), true, true, true), Lagging::No);
        assert_eq!(lag.decide(at(30), false, false, true), Lagging::No);
        assert_eq!(lag.decide(at(40), true, true, true), Lagging::No);
        assert_eq!(
            (lag.next_deadline(at(99)), lag.decide(at(99), true, true, true)),
            (at(100), Lagging::No)
        );
        assert_eq!(lag.decide(at(100), true, true, true), Lagging::Leave);
        assert_eq!(lag.decide(at(101), true, true, false), Lagging::No);
        assert!(lag.note().is_some());
        assert_eq!(lag.decide(at(500), false, false, false), Lagging::Return);
        assert_eq!(lag.decide(at(501), false, false, false), Lagging::No);
    }

    /// The others are gone for longer than a restart takes.
    #[test]
    fn lagging_node_stands_in_for_others() {
        let mut lag = Lag::default();
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        lag.decide(at(0), true, true, true);
        assert_eq!(lag.decide(at(30), true, false, true), Lagging::No);
        assert_eq!(lag.decide(at(31), true, true, true), Lagging::No);
        assert_eq!(lag.decide(at(60), true, true, true), Lagging::Leave);
        assert_eq!(lag.decide(at(70), true, false, false), Lagging::No);
        assert_eq!(lag.decide(at(71), true, true, false), Lagging::No);
        assert_eq!(lag.decide(at(80), true, false, false), Lagging::No);
        assert_eq!(
            (lag.next_deadline(at(80)), lag.decide(at(82), true, false, false)),
            (at(82), Lagging::Return)
        );
        assert_eq!(lag.decide(at(90), true, true, true), Lagging::No);
        assert_eq!(
            (lag.next_deadline(at(90)), lag.decide(at(92), true, true, true)),
            (at(92), Lagging::Leave)
        );
    }

    #[test]
    fn lagging_outsider_arms_no_timer() {
        let mut lag = Lag::default();
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        lag.decide(at(0), true, true, false);
        assert_eq!(
            (lag.decide(at(60), true, true, false), lag.next_deadline(at(60))),
            (Lagging::No, Instant::NEVER)
        );
    }

    #[test]
    fn peer_that_reverted_is_ahead() {
        let mut lag = Lag::default();
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        let peer = NodeName::new("edge-b").unwrap();
        let (old, new) = (Digest::of(b"1"), Digest::of(b"2"));
        lag.peer_loaded(at(1), &peer, &old);
        lag.loaded(at(2));
        lag.peer_loaded(at(3), &peer, &old);
        assert!(!lag.is_ahead(&peer), "it has not loaded the newer one yet");
        lag.peer_loaded(at(4), &peer, &new);
        lag.loaded(at(5));
        lag.peer_loaded(at(6), &peer, &old);
        assert!(lag.is_ahead(&peer), "a revert");
    }
}
