//! The simulated LAN: cut links, loss and delay.
//!
//! In: draws, cuts. Out: when a datagram arrives, if at all. Not here: nodes (`node`), when cuts
//! are made (`faults`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_types::time::Instant;

use super::random::Random;
use super::site::Port;

/// The LAN between the nodes, by index.
#[derive(Debug)]
pub(super) struct Network {
    random: Random,
    /// A separate stream, so that the other draws are the same in clusters without multicast.
    switch: Random,
    /// Nodes that the switch sends no multicast.
    pub deaf: BTreeSet<usize>,
    /// Links (from, to) that are cut.
    cuts: BTreeSet<(usize, usize)>,
    /// A separate stream, so that the other draws are the same without worn cables.
    wear: Random,
    /// A separate stream, so that gossip does not change the fate of heartbeats.
    gossip: Random,
    /// Links (from, to) that lose datagrams, in per mille.
    worn: BTreeMap<(usize, usize), u32>,
    /// The nodes whose port on the first segment does not forward.
    ports: BTreeMap<usize, Port>,
    /// Loss on all links, in per mille.
    pub loss: u32,
    /// Duplicated datagrams in per mille.
    pub twice: u32,
    /// Delayed datagrams in per mille, and their maximum delay.
    pub late: u32,
    pub late_by: Duration,
    /// The time that each datagram takes at least.
    pub latency: Duration,
    /// Further loss of multicast, in per mille.
    pub multicast_loss: u32,
    /// The switch carries nothing until then.
    pub silent_until: Instant,
    /// Cuts and worn cables leave the second path alone.
    pub spares_second_path: bool,
    /// Cuts leave gossip alone.
    pub spares_gossip: bool,
    /// Whether the delay of a punctual datagram varies.
    pub has_jitter: bool,
    /// The further time that datagrams to and from a node take.
    pub distances: BTreeMap<usize, Duration>,
    /// The part of each node's multicast that the switch drops, in per mille.
    pub storm_control: BTreeMap<usize, u32>,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed, 2),
            switch: Random::new(seed, 30),
            deaf: BTreeSet::new(),
            cuts: BTreeSet::new(),
            wear: Random::new(seed, 31),
            gossip: Random::new(seed, 90),
            worn: BTreeMap::new(),
            ports: BTreeMap::new(),
            loss: 0,
            twice: 0,
            late: 0,
            late_by: Duration::ZERO,
            latency: Duration::ZERO,
            multicast_loss: 0,
            silent_until: Instant::ZERO,
            spares_second_path: false,
            spares_gossip: false,
            has_jitter: true,
            distances: BTreeMap::new(),
            storm_control: BTreeMap::new(),
        }
    }

    /// Nothing gets from the first node of each link to the second.
    pub(crate) fn cut(&mut self, links: &[(usize, usize)]) {
        self.cuts.extend(links);
    }

    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.contains(&(from, to))
    }

    pub(crate) fn has_cuts(&self) -> bool {
        !self.cuts.is_empty()
    }

    pub(crate) fn set_port(&mut self, node: usize, port: Port) {
        match port {
            Port::Forwarding => self.ports.remove(&node),
            Port::Blocked | Port::Down => self.ports.insert(node, port),
        };
    }

    pub(crate) fn port(&self, node: usize) -> Port {
        self.ports.get(&node).copied().unwrap_or(Port::Forwarding)
    }

    /// Whether the node's port on the first segment works. The first path of heartbeats needs it.
    pub(crate) fn forwards(&self, node: usize) -> bool {
        self.port(node) == Port::Forwarding
    }

    /// Whether every datagram arrives, most of them at once.
    pub(crate) fn is_whole(&self) -> bool {
        self.cuts.is_empty()
            && self.ports.is_empty()
            && self.worn.is_empty()
            && self.loss == 0
            && self.latency.is_zero()
            && self.distances.is_empty()
    }

    /// Whether datagrams are lost or late at random.
    pub(crate) fn is_lossy(&self) -> bool {
        !self.worn.is_empty()
            || self.loss > 0
            || self.late > 0
            || self.multicast_loss > 0
            || !self.storm_control.is_empty()
    }

    /// The cable of a node loses this part of what it sends and of what it receives, in per mille.
    pub(crate) fn wear_out(&mut self, node: usize, nodes: usize, (sent, received): (u32, u32)) {
        for other in (0..nodes).filter(|other| *other != node) {
            self.worn.insert((node, other), sent);
            self.worn.insert((other, node), received);
        }
    }

    /// One direction of a link loses this part of its datagrams, in per mille.
    pub(crate) fn set_loss(&mut self, from: usize, to: usize, loss: u32) {
        if loss == 0 {
            self.worn.remove(&(from, to));
        } else {
            self.worn.insert((from, to), loss);
        }
    }

    /// Draws the loss of a worn cable: in one direction or in both.
    pub(crate) fn draw_wear(&mut self) -> (u32, u32) {
        let loss = self.wear.between(100, 600) as u32;
        [(loss, 0), (0, loss), (loss, loss)][self.wear.pick(3)]
    }

    /// Ends [`Network::cut`].
    pub(crate) fn mend_some(&mut self, links: &[(usize, usize)]) {
        self.cuts.retain(|link| !links.contains(link));
    }

    /// Mends every link.
    pub(crate) fn mend(&mut self) {
        self.cuts.clear();
        self.worn.clear();
        self.spares_second_path = false;
        self.silent_until = Instant::ZERO;
    }

    /// Draws the nodes that the switch sends multicast. This is a property of the switch, which
    /// healing does not change.
    pub(crate) fn draw_multicast(&mut self, nodes: usize) {
        let per_mille = [0, 0, 300, 1000][self.switch.pick(4)];
        self.deaf = (0..nodes).filter(|_| self.switch.per_mille(per_mille)).collect();
    }

    /// Whether the switch drops a multicast datagram between two nodes.
    pub(crate) fn drops_multicast(&mut self, from: usize, to: usize) -> bool {
        let loss = self.storm_control.get(&from).copied().unwrap_or(self.multicast_loss);
        self.deaf.contains(&to) || self.switch.per_mille(loss)
    }

    /// The delay of each copy of a datagram that arrives.
    pub(crate) fn carry(
        &mut self,
        now: Instant,
        from: usize,
        to: usize,
    ) -> (Option<Duration>, Option<Duration>) {
        let worn = self.worn.get(&(from, to)).copied().unwrap_or_default();
        if now < self.silent_until
            || self.is_cut(from, to)
            || self.wear.per_mille(worn)
            || self.random.per_mille(self.loss)
        {
            return (None, None);
        }
        let distance: Duration = [from, to].iter().filter_map(|end| self.distances.get(end)).sum();
        let first = distance + self.delay();
        let second = self.random.per_mille(self.twice).then(|| distance + self.delay());
        (Some(first), second)
    }

    /// The delay of each copy of a datagram of gossip that arrives.
    pub(crate) fn carry_gossip(&mut self, now: Instant, from: usize, to: usize) -> Vec<Duration> {
        let worn = self.worn.get(&(from, to)).copied().unwrap_or_default();
        let is_cut = self.is_cut(from, to) && !self.spares_gossip;
        let is_open = self.forwards(from) && self.forwards(to) && !is_cut;
        let is_lost = self.gossip.per_mille(worn) || self.gossip.per_mille(self.loss);
        if now < self.silent_until || !is_open || is_lost {
            return Vec::new();
        }
        let copies = if self.gossip.per_mille(self.twice) { 2 } else { 1 };
        std::mem::swap(&mut self.random, &mut self.gossip);
        let delays = (0..copies).map(|_| self.delay()).collect();
        std::mem::swap(&mut self.random, &mut self.gossip);
        delays
    }

    /// The delay of the copy on the second path, if that arrives.
    pub(crate) fn carry_on_second_path(
        &mut self,
        now: Instant,
        from: usize,
        to: usize,
    ) -> Option<Duration> {
        if self.spares_second_path { Some(self.delay()) } else { self.carry(now, from, to).0 }
    }

    fn delay(&mut self) -> Duration {
        if self.random.per_mille(self.late) {
            return Duration::from_micros(
                self.random.between(1000, self.late_by.as_micros().max(1001) as u64),
            );
        }
        let transit = if self.has_jitter { self.random.between(60, 240) } else { 100 };
        self.latency + Duration::from_micros(transit)
    }
}
