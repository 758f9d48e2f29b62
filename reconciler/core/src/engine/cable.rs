//! Notices that the cable of this node is bad, and keeps VIPs away until it has been sound for a while.
//!
//! In: heartbeats, the losses that other nodes count, time. Out: whether this node is only a spare, and notes about bad links. Not here:
//! the counts (`loss`), which node is at fault (`loss::blame`), the owners that follow (`placement`).
//!
//! Each node judges itself, by the reports that foca spreads to all. It moves its VIPs like any node whose eligibility shrinks, so their
//! connections go on. If no other node can have them, they stay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Engine;
use super::timer::Timer;
use crate::loss::blame::{Fault, LossReport, fault_of};
use crate::loss::interface_changes::InterfaceChanges;
use crate::loss::load::Load;
use crate::loss::{self, Loss, LossCounts};
use crate::membership::heartbeat::{Flags, Heartbeat};
use crate::membership::protocol::Protocol;
use crate::name::{InterfaceName, NodeName};
use crate::note::{Note, Reason};
use crate::placement::generation::Generation;
use crate::time::Instant;

/// How long a cable must be sound before its node is more than a spare. After that, `failback` delays the return, longer each time.
const PROBATION: Duration = Duration::from_secs(120);
/// How long a link is bad before a node reports it without a culprit, and for how long it reports that after the last loss.
const DOUBT: Duration = Duration::from_secs(10);
const DOUBT_OVER: Duration = Duration::from_secs(60);
/// A reported figure changes only if it grows by this many per cent of the datagrams. Each change travels to all nodes and into git.
const STEP: u32 = 5;

/// How long two nodes go on as a pair after multicast between them got lost.
const UNICAST: Duration = Duration::from_secs(120);

/// A bad link of which neither end is known to be at fault.
#[derive(Debug)]
struct Doubt {
    percent: u32,
    since: Instant,
    last: Instant,
}

/// The links of this node.
#[derive(Debug, Default)]
pub(super) struct Cable {
    counts: LossCounts,
    interface_changes: InterfaceChanges,
    judged_at: Instant,
    /// Number of the last report, and whether it named a loss.
    reported: (u64, bool),
    /// The losses, while this node is at fault or on probation.
    fault: Option<Fault>,
    sound_since: Option<Instant>,
    /// By the sender.
    doubts: BTreeMap<NodeName, Doubt>,
    load: Load,
    /// The losses of this node's port while it is full.
    overflow: Option<Fault>,
}

fn grown(known: u32, now: u32) -> u32 {
    if now >= known + STEP { now } else { known }
}

impl Cable {
    /// Records the members' interfaces while the view is new. A change and its reversal may both fall between two judgements.
    fn observe_interfaces(&mut self, now: Instant, protocol: &Protocol) {
        let Some(view) = protocol.accepted() else { return };
        if self.judged_at > protocol.accepted_at() + protocol.timing().heartbeat {
            return;
        }
        for (name, member) in view.members() {
            if let Some(eligibility) = protocol.eligibility_body(&member.eligibility) {
                self.interface_changes.observe(now, name, &eligibility.interfaces);
            }
        }
    }

    /// Switches to unicast with peers whose multicast gets lost. After a change of interfaces, all nodes try multicast instead, until
    /// the losses of that change have left the counts.
    fn judge_multicast(&self, now: Instant, span: Duration, protocol: &mut Protocol) {
        if self.interface_changes.is_recent(now, span * (loss::SPANS + 2)) {
            return protocol.retry_multicast(now);
        }
        for name in self.counts.losing_multicast(now, span) {
            protocol.prefer_unicast(name, now + UNICAST);
        }
    }

    /// The message that numbers a heartbeat to one peer, or to all.
    pub fn number(&mut self, to: Option<&NodeName>) -> Vec<u8> {
        self.counts.number(to)
    }

    /// A heartbeat of a peer arrived.
    pub fn receive(&mut self, now: Instant, beat: Duration, from: &NodeName, epoch: u64, heartbeat: &Heartbeat) {
        let is_multicast = heartbeat.flags.contains(Flags::MULTICAST);
        self.counts.receive(now, loss::span(beat), (from, epoch), is_multicast, &heartbeat.gossip);
    }

    /// The interface of the heartbeats carries so many bytes a second.
    pub const fn set_load(&mut self, bytes: u64) {
        self.load.now = bytes;
    }

    /// Whether VIPs stay away from this node if they can.
    pub const fn is_bad(&self) -> bool {
        self.fault.is_some()
    }

    /// The larger loss of both directions, in per cent, while the cable is bad.
    pub fn loss(&self) -> Option<u32> {
        self.fault.filter(|_| self.sound_since.is_none()).map(|fault| fault.sent.max(fault.received))
    }

    /// An operator has repaired it.
    pub fn forgive(&mut self) {
        (self.fault, self.sound_since) = (None, None);
    }

    /// Takes in a new judgement. `is_sound`: a link of this node loses nothing. True if something changed that others must know.
    fn judge(&mut self, now: Instant, found: Option<Fault>, is_sound: bool) -> bool {
        let before = (self.fault, self.sound_since.is_some());
        match (found, self.fault) {
            (Some(found), known) => {
                let known = known.unwrap_or_default();
                let fault =
                    Fault { sent: grown(known.sent, found.sent), received: grown(known.received, found.received) };
                (self.fault, self.sound_since) = (Some(fault), None);
            }
            (None, Some(_)) if is_sound => {
                if now >= *self.sound_since.get_or_insert(now) + PROBATION {
                    self.forgive();
                }
            }
            (None, _) => self.sound_since = None,
        }
        before != (self.fault, self.sound_since.is_some())
    }

    /// Notes links to this node that are bad. `is_explained`: one end is known to be at fault.
    fn doubt(&mut self, now: Instant, losses: &BTreeMap<NodeName, Loss>, is_explained: impl Fn(&NodeName) -> bool) {
        for (name, loss) in losses.iter().filter(|(_, loss)| loss.is_bad()) {
            let doubt = self.doubts.entry(name.clone()).or_insert(Doubt { percent: 0, since: now, last: now });
            (doubt.percent, doubt.last) = (grown(doubt.percent, loss.percent()), now);
        }
        self.doubts.retain(|name, doubt| !is_explained(name) && now < doubt.last + DOUBT_OVER);
    }

    /// The problems of this node's links. Each text continues a sentence that begins with its name.
    pub fn notes(&self) -> Vec<Note> {
        let note = |message| Note::new(Reason::BadLink, message);
        if let Some(Fault { sent, received }) = self.fault {
            let minutes = PROBATION.as_secs() / 60;
            let parts = [(sent, "it sends"), (received, "comes to it")].into_iter().filter(|(percent, _)| *percent > 0);
            let parts: Vec<String> = parts.map(|(percent, of)| format!("{percent} % of what {of}")).collect();
            let parts = parts.join(" and ");
            return vec![note(match self.sound_since {
                None => format!(
                    "loses {parts}: check its cable and its switch port; other nodes serve its VIPs until {minutes} minutes after the last loss"
                ),
                Some(_) => format!(
                    "lost {parts}, and nothing since: it can have VIPs again {minutes} minutes after the last loss"
                ),
            })];
        }
        if let Some(Fault { sent, received }) = self.overflow {
            let percent = sent.max(received);
            return vec![note(format!(
                "loses {percent} % of its packets since its traffic grew: its port is probably full; no VIP moves, as the load would follow"
            ))];
        }
        let doubts = self.doubts.iter().filter(|(_, doubt)| doubt.last >= doubt.since + DOUBT);
        let say = |(name, doubt): (&NodeName, &Doubt)| {
            let percent = doubt.percent;
            note(format!(
                "misses {percent} % of what {name} sends: check what is between them; no VIP moves, as either end may be at fault"
            ))
        };
        doubts.map(say).collect()
    }
}

impl Engine {
    /// When the losses on the links are due to be judged.
    pub(super) fn next_link_judgement(&self) -> Instant {
        self.cable.judged_at + loss::span(self.protocol.timing().heartbeat)
    }

    /// Looks at the links of this node, once in each span of the counts.
    pub(super) fn judge_links(&mut self, now: Instant) {
        self.cable.observe_interfaces(now, &self.protocol);
        if now < self.next_link_judgement() {
            return;
        }
        let span = loss::span(self.protocol.timing().heartbeat);
        self.cable.judged_at = now;
        self.cable.judge_multicast(now, span, &mut self.protocol);
        let me = self.protocol.me();
        let peers: BTreeSet<&NodeName> = self.protocol.peers().collect();
        self.cable.counts.retain(|name| peers.contains(name));
        let losses = self.cable.counts.losses(now, span);
        let reports = self.members.reports(now.before(span * loss::SPANS));
        let is_at_fault = |name: &NodeName| reports.get(name).is_some_and(|report| report.is_at_fault);
        let others: Vec<&NodeName> = losses.keys().filter(|name| !is_at_fault(name)).collect();
        let loss = |from: &NodeName, to: &NodeName| {
            let links = if to == me { Some(&losses) } else { reports.get(to).map(|report| &report.links) };
            links.and_then(|links| links.get(from)).copied().unwrap_or_default()
        };
        let is_sound =
            others.iter().any(|other| Loss::of_all([loss(me, other), loss(other, me)].into_iter()).lost <= 1);
        let found = fault_of(me, &others, loss);
        if losses.keys().any(is_at_fault) {
            self.cable.load.peer_at_fault = Some(now);
        }
        let is_full = self.cable.load.explains(now, !is_sound, found.is_some() && !self.cable.is_bad());
        let overflow = self.cable.overflow.or(found).filter(|_| is_full);
        let changed = self.cable.judge(now, found.filter(|_| !is_full), is_sound);
        let changed = changed || std::mem::replace(&mut self.cable.overflow, overflow) != overflow;
        let is_bad = self.cable.is_bad();
        self.cable.doubt(now, &losses, |name| is_bad || is_at_fault(name));

        let (number, has_reported) = self.cable.reported;
        let report = LossReport::new(me.clone(), (self.protocol.epoch(), number + 1), is_bad, &losses);
        let has_news = !report.links.is_empty() || (is_bad && self.cable.sound_since.is_none());
        if has_news || has_reported {
            self.cable.reported = (number + 1, has_news);
            self.members.spread(now, &report);
        }
        if changed {
            self.timers.set(Timer::Eligibility, Instant::ZERO);
            self.record.not_before = Instant::ZERO;
        }
    }

    /// Links that go on losing datagrams, as all nodes count them: the sender, the receiver, and the loss in per cent.
    pub(super) fn bad_links(&self, now: Instant) -> Vec<(NodeName, NodeName, u32)> {
        let span = loss::span(self.protocol.timing().heartbeat);
        let reports = self.members.reports(now.before(span * loss::SPANS)).into_values();
        let links = reports.flat_map(|report| report.links.iter().map(|(from, loss)| (from, &report.node, loss)));
        let bad = links.filter(|(.., loss)| loss.is_bad());
        bad.map(|(from, to, loss)| (from.clone(), to.clone(), loss.percent())).collect()
    }

    /// The interfaces with the bad cable, if it is bad: the one with the node's declared address, which heartbeats use, and VLANs on the
    /// same card. If another program translates that address, all of them.
    pub(super) fn bad_cables(&self, generation: &Generation) -> BTreeSet<InterfaceName> {
        if !self.cable.is_bad() && !self.paths.is_cut_off {
            return BTreeSet::new();
        }
        let card = |name: &InterfaceName| name.as_str().split('.').next().unwrap_or_default().to_owned();
        let used = self.own_interface(generation);
        let shares = |name: &&InterfaceName| used.is_none_or(|used| card(used) == card(name));
        self.eligibility.links.interfaces().keys().filter(shares).cloned().collect()
    }

    /// The interface with the node's declared address.
    pub(super) fn own_interface(&self, generation: &Generation) -> Option<&InterfaceName> {
        let address = generation.desired.nodes.get(self.protocol.me())?.address.ip();
        self.eligibility.links.interfaces().iter().find(|(_, it)| it.own.contains(&address)).map(|(name, _)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cable_is_bad_until_it_was_sound() {
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        let mut cable = Cable::default();
        let fault = |sent: u32| Some(Fault { sent, received: 0 });
        assert!(cable.judge(at(10), fault(21), false));
        assert!(!cable.judge(at(11), fault(23), false), "the same within the noise");
        assert!(cable.judge(at(12), fault(31), false));
        let said = cable.notes().remove(0).message;
        assert!(said.starts_with("loses 31 % of what it sends: "), "{said}");
        assert!(cable.judge(at(20), None, true));
        let said = cable.notes().remove(0).message;
        assert!(said.starts_with("lost 31 % of what it sends, and nothing since"), "{said}");
        assert!(cable.judge(at(100), None, false), "a single loss begins the time anew");
        cable.judge(at(101), None, true);
        assert!(!cable.judge(at(220), None, true) && cable.is_bad());
        assert!(cable.judge(at(221), None, true) && !cable.is_bad());
    }
}
