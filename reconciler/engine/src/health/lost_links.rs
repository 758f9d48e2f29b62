//! Remembers a lost link for two minutes, and does not forgive a second one in that time.
//!
//! Only the node itself knows that its silence was a lost link, so it tells its peers that it has
//! spent its patience. After a second loss the cable counts as *loose*, and no VIP fails back until
//! the link has been steady for two minutes.
//!
//! The ports of a switch fail together, and often come up twice. So each node reports a recent loss,
//! and a loss does not count if a peer reports one too.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

/// How long a lost link counts after its end.
const MEMORY: Duration = Duration::from_secs(120);

/// The likely cause of a lost link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// No heartbeat of a peer has arrived since the link returned.
    Unknown,
    /// This host's cable or port, because the peers have kept their links.
    OwnCable,
    /// The switch, because a peer has lost its link too.
    Switch,
}

#[derive(Debug, Clone, Copy)]
struct Loss {
    ended: Instant,
    cause: Cause,
    /// An earlier loss still counted when this one began.
    is_repeated: bool,
}

/// A loss that has not ended yet.
#[derive(Debug)]
struct Down {
    interface: InterfaceName,
    since: Instant,
    /// See [`Loss::is_repeated`].
    is_repeated: bool,
}

#[derive(Debug, Default)]
pub(super) struct LostLinks {
    down: Option<Down>,
    /// The last loss, for as long as it counts.
    last: Option<Loss>,
    /// The part of its patience that this node has last given up.
    spent: Duration,
    /// The time until which its heartbeats say so.
    spent_until: Instant,
    /// The part that it had given up when it last had a lease.
    spent_with_lease: Duration,
    /// The part of its patience that each peer gave up in its last heartbeat.
    spent_by_peers: BTreeMap<NodeName, Duration>,
}

impl LostLinks {
    pub(crate) fn next_deadline(&self) -> Instant {
        self.last.map_or(Instant::NEVER, |loss| loss.ended + MEMORY)
    }

    /// When the link will have been steady for two minutes, if it has been lost twice.
    pub(crate) fn loose_until(&self) -> Option<Instant> {
        let loss = self.last?;
        (loss.is_repeated && loss.cause != Cause::Switch).then(|| loss.ended + MEMORY)
    }

    /// The part of this node's patience that its peers may consider spent at this time. A peer
    /// can miss the end of the message, so it counts here for another `patience`.
    pub(crate) fn spent_by_me(&self, at: Instant, patience: Duration) -> Duration {
        if at < self.spent_until + patience { self.spent } else { Duration::ZERO }
    }

    pub(crate) fn spent_by_peer(&self, peer: &NodeName) -> Duration {
        self.spent_by_peers.get(peer).copied().unwrap_or_default()
    }

    /// The heartbeat extension that reports a recent loss, with the patience that it has spent.
    ///
    /// A node without a lease gives up no more than before. Its services still run for the wait
    /// that it knew at the lapse, and a peer may begin the same wait only after this message.
    pub(crate) fn message(&self, now: Instant, has_lease: bool) -> Option<Vec<u8>> {
        self.last?;
        let mut spent = self.spent_by_me(now, Duration::ZERO);
        if !has_lease {
            spent = spent.min(self.spent_with_lease);
        }
        Some(Kind::RecentLoss.message(&postcard::to_vec(&spent).unwrap_or_default()))
    }

    /// Notes an interface that has just `lost` its link, or the return of that link. A loss of less
    /// than `shortest` costs the clients less than a move, and does not count.
    pub(crate) fn note_links(
        &mut self,
        now: Instant,
        lost: Option<InterfaceName>,
        is_usable: impl Fn(&InterfaceName) -> bool,
        shortest: Duration,
    ) {
        if let Some(Down { since, is_repeated, .. }) =
            self.down.take_if(|down| is_usable(&down.interface))
            && now >= since + shortest
        {
            self.last = Some(Loss { ended: now, cause: Cause::Unknown, is_repeated });
        }
        if let Some(interface) = lost {
            let is_repeated = self.last.is_some_and(|loss| loss.cause == Cause::OwnCable)
                || self.loose_until().is_some();
            self.down = Some(Down { interface, since: now, is_repeated });
        }
    }

    /// Reads the messages of a peer's heartbeat. A first loss spends the `patience` except for a
    /// `short_stall`.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        peer: &NodeName,
        messages: &[Vec<u8>],
        patience: Duration,
        short_stall: Duration,
    ) {
        let content = messages.iter().find_map(|message| Kind::RecentLoss.content(message));
        match content.and_then(|content| postcard::from_bytes(content).ok()) {
            Some(spent) => self.spent_by_peers.insert(peer.clone(), patience.min(spent)),
            None => self.spent_by_peers.remove(peer),
        };
        let Some(loss) = &mut self.last else { return };
        if content.is_some() {
            loss.cause = Cause::Switch;
            self.spent_until = self.spent_until.min(now);
        } else if loss.cause == Cause::Unknown {
            loss.cause = Cause::OwnCable;
            self.spent =
                if loss.is_repeated { patience } else { patience.saturating_sub(short_stall) };
            self.spent_until = loss.ended + MEMORY;
        }
    }

    /// Notes that this node has a lease.
    pub(crate) fn note_lease(&mut self, now: Instant) {
        self.spent_with_lease = self.spent_by_me(now, Duration::ZERO);
    }

    /// Forgets a loss that no longer counts.
    pub(crate) fn expire(&mut self, now: Instant) {
        if now >= self.next_deadline() {
            self.last = None;
        }
    }

    /// Gives the peers their whole patience, because this node has had a fault itself.
    pub(crate) fn excuse_peers(&mut self) {
        self.spent_by_peers.clear();
    }

    /// Forgets the losses, because an operator has fixed the cable.
    pub(crate) fn forgive(&mut self, now: Instant) {
        self.last = None;
        self.spent_until = self.spent_until.min(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    const HEARTBEAT: Duration = Duration::from_millis(100);
    const PATIENCE: Duration = Duration::from_secs(3);

    fn peer() -> NodeName {
        "b".parse().unwrap()
    }

    fn lose(links: &mut LostLinks, from: u64, to: u64) {
        links.expire(at(from));
        links.note_links(at(from), "eth0".parse().ok(), |_| false, HEARTBEAT);
        links.note_links(at(to), None, |_| true, HEARTBEAT);
    }

    fn hear(links: &mut LostLinks, millis: u64, sender: &LostLinks) {
        let messages = Vec::from_iter(sender.message(at(millis), true));
        links.receive(at(millis), &peer(), &messages, PATIENCE, HEARTBEAT * 10);
    }

    #[test]
    fn second_loss_within_two_minutes_counts() {
        for (begins, is_loose) in [(121_999, true), (122_000, false)] {
            let mut links = LostLinks::default();
            lose(&mut links, 1_000, 2_000);
            hear(&mut links, 2_100, &LostLinks::default());
            assert_eq!(links.loose_until(), None);
            lose(&mut links, begins, 130_000);
            assert_eq!(links.loose_until(), is_loose.then_some(at(250_000)));
        }
    }

    #[test]
    fn brief_flap_does_not_count() {
        let mut links = LostLinks::default();
        lose(&mut links, 1_000, 1_099);
        assert_eq!(links.message(at(1_100), true), None);
    }

    #[test]
    fn node_gives_up_more_than_peers_take() {
        let [mut owner, mut standby] = [(); 2].map(|()| LostLinks::default());
        lose(&mut owner, 2_500, 3_000);
        hear(&mut owner, 3_100, &standby);
        hear(&mut standby, 122_999, &owner);
        assert_eq!(standby.spent_by_peer(&peer()), Duration::from_secs(2));
        assert_eq!(owner.spent_by_me(at(125_999), PATIENCE), Duration::from_secs(2));
        hear(&mut standby, 123_000, &owner);
        assert_eq!(standby.spent_by_peer(&peer()), Duration::ZERO);
    }

    #[test]
    fn common_loss_spends_nothing() {
        let [mut owner, mut standby] = [(); 2].map(|()| LostLinks::default());
        for begins in [1_000, 11_000] {
            lose(&mut owner, begins, begins + 2_000);
            lose(&mut standby, begins, begins + 1_000);
            hear(&mut owner, begins + 2_100, &standby);
            hear(&mut standby, begins + 2_200, &owner);
            assert_eq!(owner.loose_until(), None);
            assert_eq!(standby.spent_by_peer(&peer()), Duration::ZERO);
        }
    }
}
