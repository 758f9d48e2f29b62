//! Counts the heartbeats that get lost on each link to this node. `blame` locates a bad cable from
//! these counts.
//!
//! A sender numbers its heartbeats separately for each receiver, in an extension, so a gap shows a
//! loss. The datagram's own counter cannot show that, because all receivers share it.
//!
//! Multicast heartbeats have their own series of numbers. A switch may drop only multicast, so its
//! loss counts against a cable only if unicast gets lost too.

pub mod blame;
pub mod interface_changes;
pub mod load;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

/// Number of spans that decide whether a link is bad now.
pub const SPANS: u32 = 10;
/// Number of spans that show what a link usually loses.
const USUAL_SPANS: u32 = 120;

/// A link that usually loses at most this part, in per mille, is not worth a report.
const NEGLIGIBLE_PER_MILLE: u32 = 1;

/// Losses are counted by spans of this length: five heartbeats, so that each span has several
/// datagrams. A quicker heartbeat than the default does not make the reports more frequent.
pub fn span_length(heartbeat: Duration) -> Duration {
    (heartbeat * 5).max(Duration::from_millis(500))
}

/// Datagrams on one link, in the last [`SPANS`] spans unless the field says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Loss {
    /// Datagrams that did not arrive.
    pub lost: u32,
    /// All datagrams that the peer sent.
    pub sent: u32,
    /// Number of spans in which any got lost. A single burst of losses makes it one.
    pub lossy_spans: u32,
    /// The part that got lost in the last [`USUAL_SPANS`] spans, in per mille.
    pub usual: u32,
}

impl Loss {
    /// The lost part, in per cent.
    pub fn percent(self) -> u32 {
        let sent = u64::from(self.sent.max(self.lost).max(1));
        u32::try_from((u64::from(self.lost) * 100 + sent / 2) / sent).unwrap_or(100)
    }

    /// The higher of the recent and the usual loss rate, in per mille.
    pub(crate) fn most(self) -> u64 {
        (u64::from(self.lost) * 1_000 / u64::from(self.sent.max(1))).max(self.usual.into())
    }

    /// Whether the link is bad: it has lost at least five datagrams and about 5 %, in three or more
    /// spans. A single burst therefore does not count.
    pub const fn is_bad(self) -> bool {
        self.lost >= 5 && self.lossy_spans >= 3 && self.lost >= self.sent / 20
    }

    /// The loss on several links together.
    pub fn of_all(links: impl Iterator<Item = Self>) -> Self {
        links.fold(Self::default(), |all, one| Self {
            lost: all.lost.saturating_add(one.lost),
            sent: all.sent.saturating_add(one.sent),
            lossy_spans: all.lossy_spans.max(one.lossy_spans),
            usual: all.usual.max(one.usual),
        })
    }

    /// Whether the loss is worth reporting to the other nodes.
    pub(crate) const fn is_noticed(self) -> bool {
        self.lost > 0 || self.usual > NEGLIGIBLE_PER_MILLE
    }
}

/// The number of datagrams that were lost and that arrived.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    lost: u32,
    arrived: u32,
}

/// The counts of one link during one [`span_length`].
#[derive(Debug)]
struct Span {
    began: Instant,
    unicast: Counts,
    multicast: Counts,
}

#[derive(Debug, Clone, Copy)]
enum Transport {
    Unicast,
    Multicast,
}

/// How a datagram fits into its series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Arrival {
    /// The datagram is the newest, and `skipped` datagrams before it are missing.
    Newest { skipped: u32 },
    /// The datagram was overtaken, and has been counted as lost.
    Late,
    /// The datagram has arrived before, or is too old to tell.
    Duplicate,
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
    unicast: Option<Series>,
    multicast: Option<Series>,
    spans: VecDeque<Span>,
}

impl Link {
    /// The loss of the datagrams that use these transports.
    fn loss(&self, now: Instant, span_length: Duration, transports: &[Transport]) -> Loss {
        let mut loss = Loss::default();
        let mut usually_lost = 0;
        let mut usually_sent = 0;
        for counted in self.spans.iter().rev() {
            let age = now.since(counted.began);
            if age >= span_length * USUAL_SPANS {
                break;
            }
            let mut has_recent_loss = false;
            for transport in transports {
                let Counts { lost, arrived } = match transport {
                    Transport::Unicast => counted.unicast,
                    Transport::Multicast => counted.multicast,
                };
                usually_lost += u64::from(lost);
                usually_sent += u64::from(lost) + u64::from(arrived);
                if age < span_length * SPANS {
                    loss.lost = loss.lost.saturating_add(lost);
                    loss.sent = loss.sent.saturating_add(lost).saturating_add(arrived);
                    has_recent_loss |= lost > 0;
                }
            }
            loss.lossy_spans += u32::from(has_recent_loss);
        }
        loss.usual = u32::try_from(usually_lost * 1_000 / usually_sent.max(1)).unwrap_or(u32::MAX);
        loss
    }
}

impl Series {
    const fn new(last: u64, at: Instant) -> Self {
        Self { last, at, arrived: 1 }
    }

    /// Records the arrival of the datagram with this number.
    fn record(&mut self, now: Instant, span_length: Duration, number: u64) -> Arrival {
        if let Some(behind) = self.last.checked_sub(number) {
            if behind >= u64::from(u64::BITS) || self.arrived & (1 << behind) != 0 {
                return Arrival::Duplicate;
            }
            self.arrived |= 1 << behind;
            return Arrival::Late;
        }
        // A gap of a whole span is no loss but an outage, which the view protocol handles.
        if now.since(self.at) >= span_length {
            *self = Self::new(number, now);
            return Arrival::Newest { skipped: 0 };
        }
        let ahead = number - self.last;
        self.last = number;
        self.at = now;
        self.arrived = if ahead < u64::from(u64::BITS) { (self.arrived << ahead) | 1 } else { 1 };
        Arrival::Newest { skipped: u32::try_from(ahead - 1).unwrap_or(u32::MAX) }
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
        Kind::Number.message(&postcard::to_vec(last).unwrap_or_default())
    }

    /// Counts a heartbeat with these messages. It may have been overtaken by later ones.
    pub fn receive(
        &mut self,
        now: Instant,
        span_length: Duration,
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
        let Some(link) = self.links.get_mut(from).filter(|link| link.epoch <= epoch) else {
            return;
        };
        if link.epoch < epoch {
            link.epoch = epoch;
            link.unicast = None;
            link.multicast = None;
        }
        let series = if is_multicast { &mut link.multicast } else { &mut link.unicast };
        let arrival = match series {
            Some(series) => {
                // A full datagram has no room for its number. Assume that it is the next one.
                let number = number.unwrap_or(series.last.saturating_add(1));
                series.record(now, span_length, number)
            }
            None => {
                let Some(number) = number else { return };
                *series = Some(Series::new(number, now));
                Arrival::Newest { skipped: 0 }
            }
        };
        if arrival == Arrival::Duplicate {
            return;
        }
        if link.spans.back().is_none_or(|last| now.since(last.began) >= span_length) {
            link.spans.push_back(Span {
                began: now,
                unicast: Counts::default(),
                multicast: Counts::default(),
            });
            link.spans.retain(|counted| now.since(counted.began) < span_length * USUAL_SPANS);
        }
        let Some(current) = link.spans.back_mut() else { return };
        let counts = if is_multicast { &mut current.multicast } else { &mut current.unicast };
        counts.arrived += 1;
        if let Arrival::Newest { skipped } = arrival {
            counts.lost = counts.lost.saturating_add(skipped);
        } else {
            counts.lost = counts.lost.saturating_sub(1);
        }
    }

    /// The losses on each link to this node on which something arrived lately.
    pub fn losses(&self, now: Instant, span_length: Duration) -> BTreeMap<NodeName, Loss> {
        let mut losses = BTreeMap::new();
        for (name, link) in &self.links {
            let all = link.loss(now, span_length, &[Transport::Unicast, Transport::Multicast]);
            if all.sent == 0 {
                continue;
            }
            // Lost multicast counts only if unicast confirms it, with two lost datagrams and half
            // the rate of a bad link.
            let unicast = link.loss(now, span_length, &[Transport::Unicast]);
            let is_confirmed = unicast.lost >= 2 && unicast.lost >= unicast.sent / 40;
            // The usual rate always includes multicast. It never accuses a node, but only shows
            // `blame` how lossy the rest of the network is.
            let loss = if is_confirmed { all } else { Loss { usual: all.usual, ..unicast } };
            losses.insert(name.clone(), loss);
        }
        losses
    }

    /// Peers whose multicast gets lost again and again: at least three datagrams, in two or more
    /// spans. The limits are lower than for a bad link, because avoiding multicast moves no VIP.
    pub fn losing_multicast(
        &self,
        now: Instant,
        span_length: Duration,
    ) -> impl Iterator<Item = &NodeName> {
        let loses = move |link: &Link| {
            let loss = link.loss(now, span_length, &[Transport::Multicast]);
            loss.lossy_spans >= 2 && loss.lost >= 3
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
        let me = NodeName::new("a").unwrap();
        let peer = NodeName::new("b").unwrap();
        let mut here = LossCounts::default();
        let mut there = LossCounts::default();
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
        assert!(
            (19..=21).contains(&every_fifth.percent()) && every_fifth.is_bad(),
            "{every_fifth:?}"
        );
        let none = loss(|_| true).unwrap();
        assert!(none.lost == 0 && none.sent >= 90, "{none:?}");
        assert_eq!(loss(|_| false), None);
    }

    #[test]
    fn outage_is_no_bad_link() {
        let short = loss(|number| !(160..168).contains(&number)).unwrap();
        assert_eq!((short.lost, short.lossy_spans, short.is_bad()), (8, 1, false));
        assert_eq!(
            loss(|number| !(140..160).contains(&number)).unwrap().lost,
            0,
            "its peers took it for dead"
        );
    }

    #[test]
    fn overtaken_and_doubled_datagrams_are_not_lost() {
        let me = NodeName::new("a").unwrap();
        let peer = NodeName::new("b").unwrap();
        let mut here = LossCounts::default();
        let mut there = LossCounts::default();
        let messages: Vec<Vec<u8>> =
            std::iter::repeat_with(|| there.number(Some(&me))).take(6).collect();
        for number in [0, 2, 1, 1, 5, 5, 3] {
            here.receive(at(1), SPAN, (&peer, 1), false, &messages[number..=number]);
        }
        let loss = here.losses(at(1), SPAN)[&peer];
        assert_eq!((loss.lost, loss.sent), (1, 6), "the fifth");
    }

    #[test]
    fn any_number_is_harmless() {
        let peer = NodeName::new("b").unwrap();
        let mut here = LossCounts::default();
        for bytes in [
            &[0xff][..],
            &[0xff, 0xff],
            &[0xff, 5],
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1],
        ] {
            for _ in 0..3 {
                here.receive(at(1), SPAN, (&peer, 1), false, &[bytes.to_vec()]);
            }
        }
        assert!(here.losses(at(1), SPAN)[&peer].percent() <= 100);
    }
}
