//! Datagrams that get lost between two nodes, as the receiver counts them.
//!
//! In: the messages in heartbeats, time. Out: a number for each heartbeat, and the [`Loss`] of each link to this node over the last seconds.
//! Not here: which node is at fault (`blame`), links on which nothing arrives (`membership`).
//!
//! The counter of the seal grows with each datagram, whoever gets it, so no receiver can tell which ones it missed. So each heartbeat
//! carries a second number, which grows with the datagrams to its receiver. Multicast ones have a series of their own, because a switch
//! may drop them alone: their loss counts only beside a loss of unicast. The number is an extension of the heartbeat.

pub mod blame;
pub mod interface_changes;
pub mod load;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::name::NodeName;
use crate::time::Instant;
use crate::wire::extension::Kind;

/// Number of spans that decide whether a link is bad now.
pub const SPANS: u32 = 10;
/// Number of spans that show what a link usually loses.
const USUAL_SPANS: u32 = 120;

/// Losses are counted by spans of this length.
pub fn span(heartbeat: Duration) -> Duration {
    (heartbeat * 5).max(Duration::from_millis(500))
}

/// Datagrams on one link, in the last [`SPANS`] spans unless the field says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Loss {
    /// Datagrams that did not arrive.
    pub lost: u32,
    /// All that were sent.
    pub sent: u32,
    /// Number of spans in which any got lost. After an outage it is one.
    pub spans: u32,
    /// The part that got lost in the last [`USUAL_SPANS`] spans, in per mille.
    pub usual: u32,
}

impl Loss {
    /// The lost part, in per cent.
    pub fn percent(self) -> u32 {
        let sent = u64::from(self.sent.max(self.lost).max(1));
        u32::try_from((u64::from(self.lost) * 100 + sent / 2) / sent).unwrap_or(100)
    }

    /// The larger part of both times, in per mille.
    pub fn most(self) -> u64 {
        (u64::from(self.lost) * 1_000 / u64::from(self.sent.max(1))).max(self.usual.into())
    }

    /// Whether the link is bad: it goes on losing datagrams, and not just a few.
    pub const fn is_bad(self) -> bool {
        self.lost >= 5 && self.spans >= 3 && self.lost >= self.sent / 20
    }

    /// The loss on several links together.
    pub fn of_all(links: impl Iterator<Item = Self>) -> Self {
        links.fold(Self::default(), |all, one| Self {
            lost: all.lost.saturating_add(one.lost),
            sent: all.sent.saturating_add(one.sent),
            spans: all.spans.max(one.spans),
            usual: all.usual.max(one.usual),
        })
    }

    /// Whether others have to know of it.
    pub const fn is_noticed(self) -> bool {
        self.lost > 0 || self.usual > 1
    }
}

#[derive(Debug)]
struct Span {
    began: Instant,
    /// Of datagrams to this node alone, and of multicast ones.
    lost: [u32; 2],
    arrived: [u32; 2],
}

/// A series of numbered datagrams.
#[derive(Debug, Clone, Copy)]
struct Series {
    /// The highest number that arrived, and when.
    last: u64,
    at: Instant,
    /// Which of the 64 numbers up to the last one arrived. The lowest bit is the last one.
    arrived: u64,
}

/// The datagrams of one peer.
#[derive(Debug, Default)]
struct Link {
    epoch: u64,
    /// Those to this node alone, and multicast ones.
    series: [Option<Series>; 2],
    spans: VecDeque<Span>,
}

const UNICAST: usize = 0;
const MULTICAST: usize = 1;

impl Link {
    /// The loss of these kinds of datagrams.
    fn loss(&self, now: Instant, span: Duration, kinds: &[usize]) -> Loss {
        let sum = |counts: &[u32; 2]| kinds.iter().map(|kind| u64::from(counts[*kind])).sum::<u64>();
        let within = |spans: u32| self.spans.iter().rev().take_while(move |it| now.since(it.began) < span * spans);
        let count = |spans: u32| {
            within(spans)
                .fold((0, 0), |(lost, sent), it| (lost + sum(&it.lost), sent + sum(&it.lost) + sum(&it.arrived)))
        };
        let ((lost, sent), (usually_lost, usually_sent)) = (count(SPANS), count(USUAL_SPANS));
        let spans = within(SPANS).filter(|it| sum(&it.lost) > 0).count() as u64;
        let [lost, sent, spans, usual] = [lost, sent, spans, usually_lost * 1_000 / usually_sent.max(1)]
            .map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        Loss { lost, sent, spans, usual }
    }
}

impl Series {
    const fn new(last: u64, at: Instant) -> Self {
        Self { last, at, arrived: 1 }
    }

    /// A datagram arrived. Returns the number of datagrams that are missing before it, and whether it was missing itself.
    fn take(&mut self, now: Instant, span: Duration, number: u64) -> Option<(u64, bool)> {
        if let Some(behind) = self.last.checked_sub(number) {
            let bit = 1_u64.checked_shl(u32::try_from(behind).ok()?)?;
            let is_new = self.arrived & bit == 0;
            self.arrived |= bit;
            return is_new.then_some((0, true));
        }
        let ahead = number - self.last;
        // Nothing arrived for long: that is an outage, for which the view protocol is there.
        if now.since(self.at) >= span {
            *self = Self::new(number, now);
            return Some((0, false));
        }
        let shifted = u32::try_from(ahead).ok().and_then(|ahead| self.arrived.checked_shl(ahead)).unwrap_or_default();
        (self.last, self.at, self.arrived) = (number, now, shifted | 1);
        Some((ahead - 1, false))
    }
}

/// Counts the datagrams to and from all peers.
#[derive(Debug, Default)]
pub struct LossCounts {
    sent: BTreeMap<NodeName, u64>,
    sent_to_all: u64,
    links: BTreeMap<NodeName, Link>,
}

impl LossCounts {
    /// The message that numbers a heartbeat that is sent now, to one peer or to all.
    pub fn number(&mut self, to: Option<&NodeName>) -> Vec<u8> {
        let last = match to {
            Some(to) => self.sent.entry(to.clone()).or_default(),
            None => &mut self.sent_to_all,
        };
        *last += 1;
        Kind::Number.message(&postcard::to_allocvec(last).unwrap_or_default())
    }

    /// A heartbeat with these messages arrived. It may have been overtaken by others.
    pub fn receive(
        &mut self,
        now: Instant,
        span: Duration,
        (from, epoch): (&NodeName, u64),
        is_multicast: bool,
        messages: &[Vec<u8>],
    ) {
        let number = messages.iter().find_map(|message| number_in(message));
        if !self.links.contains_key(from) {
            if number.is_none() {
                return;
            }
            self.links.insert(from.clone(), Link::default());
        }
        let Some(link) = self.links.get_mut(from).filter(|link| link.epoch <= epoch) else { return };
        if link.epoch < epoch {
            (link.epoch, link.series) = (epoch, [None; 2]);
        }
        let series = &mut link.series[usize::from(is_multicast)];
        // A full datagram has no number, and was counted.
        let Some(number) = number.or_else(|| series.map(|series| series.last.saturating_add(1))) else { return };
        let taken = match series {
            Some(series) => series.take(now, span, number),
            None => {
                *series = Some(Series::new(number, now));
                Some((0, false))
            }
        };
        let Some((missing, was_missing)) = taken else { return };
        if link.spans.back().is_none_or(|last| now.since(last.began) >= span) {
            link.spans.push_back(Span { began: now, lost: [0; 2], arrived: [0; 2] });
            link.spans.retain(|it| now.since(it.began) < span * USUAL_SPANS);
        }
        if let Some(current) = link.spans.back_mut() {
            let missing = u32::try_from(missing).unwrap_or(u32::MAX);
            let kind = usize::from(is_multicast);
            current.lost[kind] = current.lost[kind].saturating_add(missing).saturating_sub(was_missing.into());
            current.arrived[kind] += 1;
        }
    }

    /// The losses on each link to this node on which something arrived lately.
    pub fn losses(&self, now: Instant, span: Duration) -> BTreeMap<NodeName, Loss> {
        let of_link = |(name, link): (&NodeName, &Link)| {
            let unicast = link.loss(now, span, &[UNICAST]);
            // Two lost datagrams and half the rate of a bad link are no chance.
            let is_confirmed = unicast.lost >= 2 && unicast.lost >= unicast.sent / 40;
            let all = link.loss(now, span, &[UNICAST, MULTICAST]);
            (all.sent > 0)
                .then(|| (name.clone(), if is_confirmed { all } else { Loss { usual: all.usual, ..unicast } }))
        };
        self.links.iter().filter_map(of_link).collect()
    }

    /// Peers whose multicast gets lost again and again.
    pub fn losing_multicast(&self, now: Instant, span: Duration) -> impl Iterator<Item = &NodeName> {
        let loses = move |link: &Link| {
            let loss = link.loss(now, span, &[MULTICAST]);
            loss.spans >= 2 && loss.lost >= 3
        };
        self.links.iter().filter(move |(_, link)| loses(link)).map(|(name, _)| name)
    }

    /// Forgets nodes that are no longer peers.
    pub fn retain(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.sent.retain(|name, _| is_peer(name));
        self.links.retain(|name, _| is_peer(name));
    }
}

fn number_in(message: &[u8]) -> Option<u64> {
    postcard::from_bytes(Kind::Number.content(message)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Duration = Duration::from_millis(500);

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    /// The loss after a datagram each 50 ms for ten seconds, of which `arrives` chooses some.
    fn loss(arrives: impl Fn(u64) -> bool) -> Option<Loss> {
        let (me, peer) = (NodeName::new("a").unwrap(), NodeName::new("b").unwrap());
        let (mut here, mut there) = (LossCounts::default(), LossCounts::default());
        for number in 0..200 {
            let message = there.number(Some(&me));
            // Datagrams for other nodes do not count as lost here.
            there.number(Some(&peer));
            if arrives(number) {
                here.receive(at(number * 50), SPAN, (&peer, 1), false, &[message]);
            }
        }
        here.losses(at(10_000), SPAN).remove(&peer)
    }

    #[test]
    fn receiver_counts_missing_datagrams() {
        let every_fifth = loss(|number| number % 5 > 0).unwrap();
        assert!((19..=21).contains(&every_fifth.percent()) && every_fifth.is_bad(), "{every_fifth:?}");
        let none = loss(|_| true).unwrap();
        assert!(none.lost == 0 && none.sent >= 90, "{none:?}");
        assert_eq!(loss(|_| false), None);
    }

    #[test]
    fn outage_is_no_bad_link() {
        let short = loss(|number| !(160..168).contains(&number)).unwrap();
        assert_eq!((short.lost, short.spans, short.is_bad()), (8, 1, false));
        assert_eq!(loss(|number| !(140..160).contains(&number)).unwrap().lost, 0, "its peers took it for dead");
    }

    #[test]
    fn overtaken_and_doubled_datagrams_are_not_lost() {
        let (me, peer) = (NodeName::new("a").unwrap(), NodeName::new("b").unwrap());
        let (mut here, mut there) = (LossCounts::default(), LossCounts::default());
        let messages: Vec<Vec<u8>> = std::iter::repeat_with(|| there.number(Some(&me))).take(6).collect();
        for number in [0, 2, 1, 1, 5, 5, 3] {
            here.receive(at(1), SPAN, (&peer, 1), false, &messages[number..=number]);
        }
        let loss = here.losses(at(1), SPAN)[&peer];
        assert_eq!((loss.lost, loss.sent), (1, 6), "the fifth");
    }

    #[test]
    fn any_number_is_harmless() {
        let (peer, mut here) = (NodeName::new("b").unwrap(), LossCounts::default());
        for bytes in
            [&[0xff][..], &[0xff, 0xff], &[0xff, 5], &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]]
        {
            for _ in 0..3 {
                here.receive(at(1), SPAN, (&peer, 1), false, &[bytes.to_vec()]);
            }
        }
        assert!(here.losses(at(1), SPAN)[&peer].percent() <= 100);
    }
}
