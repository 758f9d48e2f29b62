//! Notices that the cable of this node loses packets, and keeps VIPs away until it has been sound
//! for a while.
//!
//! Each node judges only itself, from its own counts (`loss`) and the reports that foca spreads. A
//! node with a bad cable becomes a spare: its VIPs move with their connections, and stay if no
//! other node can have them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::{Cluster, LossFindings, MulticastAdvice, Received};
use rendezvip_membership::heartbeat::Flags;
use rendezvip_membership::loss::blame::{Fault, LossReport, fault_of};
use rendezvip_membership::loss::interface_changes::InterfaceChanges;
use rendezvip_membership::loss::load::TrafficLoad;
use rendezvip_membership::loss::{self, Loss, LossCounts};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;

/// How long a cable must be sound before its node is more than a spare. After that, `failback`
/// delays the return, longer each time.
const PROBATION: Duration = Duration::from_secs(120);
/// How long a link must be bad before a node reports it without knowing which end is at fault.
const REPORT_UNEXPLAINED_AFTER: Duration = Duration::from_secs(10);
/// How long after its last loss such a link is still reported.
const REPORT_UNEXPLAINED_FOR: Duration = Duration::from_secs(60);
/// A reported loss changes only if it grows by this many percentage points. Each change travels to
/// all nodes and into git.
const MIN_GROWTH: u32 = 5;

/// The verdict on this node's cable.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
enum CableState {
    #[default]
    Sound,
    Losing(Fault),
    /// The cable had these losses, and has lost nothing since.
    OnProbation {
        fault: Fault,
        since: Instant,
    },
}

impl CableState {
    const fn fault(self) -> Option<Fault> {
        match self {
            Self::Sound => None,
            Self::Losing(fault) | Self::OnProbation { fault, .. } => Some(fault),
        }
    }

    /// The state after a judgement. `found` has the losses if this node is at fault now.
    fn next(self, now: Instant, found: Option<Fault>, has_sound_link: bool) -> Self {
        if let Some(found) = found {
            let known = self.fault().unwrap_or_default();
            return Self::Losing(Fault {
                sent: to_report(known.sent, found.sent),
                received: to_report(known.received, found.received),
            });
        }
        match self {
            Self::Losing(fault) if has_sound_link => Self::OnProbation { fault, since: now },
            Self::OnProbation { fault, .. } if !has_sound_link => Self::Losing(fault),
            Self::OnProbation { since, .. } if now >= since + PROBATION => Self::Sound,
            _ => self,
        }
    }
}

/// The percentage to report after a measurement. See [`MIN_GROWTH`].
const fn to_report(reported: u32, measured: u32) -> u32 {
    if measured >= reported + MIN_GROWTH { measured } else { reported }
}

/// A bad link of which neither end is known to be at fault.
#[derive(Debug)]
struct UnexplainedLoss {
    percent: u32,
    first_seen: Instant,
    last_seen: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Cable {
    counts: LossCounts,
    interface_changes: InterfaceChanges,
    load: TrafficLoad,
    judged_at: Instant,
    state: CableState,
    /// The losses of this node's port while it is full. They move no VIP.
    overflow: Option<Fault>,
    /// Bad links to this node, by their sender.
    unexplained: BTreeMap<NodeName, UnexplainedLoss>,
    reports_sent: u64,
    /// Whether the last report named a loss. One more report then tells the peers that it is over.
    has_reported_loss: bool,
    /// Grows whenever a judgement changes `state` or `overflow`.
    version: u64,
}

impl Cable {
    /// The message that numbers a heartbeat to one peer, or to all.
    pub(crate) fn number(&mut self, to: Option<&NodeName>) -> Vec<u8> {
        self.counts.number(to)
    }

    pub(crate) fn count(&mut self, now: Instant, cluster: &Cluster, received: Received<'_>) {
        let Received { from, epoch, heartbeat, .. } = received;
        let is_multicast = heartbeat.flags.contains(Flags::MULTICAST);
        self.counts.receive(now, span(cluster), (from, epoch), is_multicast, &heartbeat.gossip);
    }

    pub(crate) const fn set_load(&mut self, bytes: u64) {
        self.load.latest = bytes;
    }

    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Whether VIPs stay away from this node if they can.
    pub(crate) const fn is_bad(&self) -> bool {
        self.state.fault().is_some()
    }

    /// The larger loss of both directions, in per cent, while the cable loses packets.
    pub(crate) fn loss(&self) -> Option<u32> {
        let CableState::Losing(fault) = self.state else { return None };
        Some(fault.sent.max(fault.received))
    }

    pub(crate) const fn forgive(&mut self) {
        self.state = CableState::Sound;
    }

    pub(crate) fn next_judgement(&self, cluster: &Cluster) -> Instant {
        self.judged_at + span(cluster)
    }

    /// Judges the links of this node, once in each span of the counts.
    pub(crate) fn judge(&mut self, now: Instant, cluster: &Cluster) -> Option<LossFindings> {
        self.observe_interfaces(now, cluster);
        if now < self.next_judgement(cluster) {
            return None;
        }
        self.judged_at = now;
        let multicast = self.advise_multicast(now, span(cluster));
        let peers: BTreeSet<&NodeName> = cluster.protocol().peer_names().collect();
        self.counts.retain(|name| peers.contains(name));
        let losses = Losses {
            me: cluster.me(),
            inbound: self.counts.losses(now, span(cluster)),
            reports: cluster.loss_reports(now),
        };
        self.update_state(now, &losses);
        self.update_unexplained(now, &losses);
        Some(LossFindings { multicast, report: self.next_report(cluster, &losses) })
    }

    /// Records the members' interfaces while the view is new. A change and its reversal may both
    /// fall between two judgements.
    fn observe_interfaces(&mut self, now: Instant, cluster: &Cluster) {
        let Some(view) = cluster.protocol().accepted() else { return };
        if self.judged_at > cluster.protocol().accepted_at() + cluster.timing().heartbeat {
            return;
        }
        for name in view.members().keys() {
            if let Some(eligibility) = cluster.eligibility_in(view, name) {
                self.interface_changes.observe(now, name, &eligibility.interfaces);
            }
        }
    }

    fn advise_multicast(&self, now: Instant, span: Duration) -> MulticastAdvice {
        // The losses of a change of interfaces stay in the counts for this long.
        if self.interface_changes.is_recent(now, span * (loss::SPANS + 2)) {
            return MulticastAdvice::TryAgain;
        }
        MulticastAdvice::AvoidWith(self.counts.losing_multicast(now, span).cloned().collect())
    }

    /// Decides whether this node's cable is to blame for the losses, or its port is merely full.
    fn update_state(&mut self, now: Instant, losses: &Losses<'_>) {
        // The links to a peer with a bad cable say nothing about this node.
        let sound_peers: Vec<&NodeName> =
            losses.inbound.keys().filter(|name| !losses.is_at_fault(name)).collect();
        if sound_peers.len() < losses.inbound.len() {
            self.load.peer_at_fault = Some(now);
        }
        let has_sound_link = sound_peers.iter().any(|peer| losses.is_link_sound(peer));
        let found = fault_of(losses.me, &sound_peers, |from, to| losses.between(from, to));
        let is_new_fault = found.is_some() && !self.is_bad();
        let is_port_full = self.load.judge_losses(now, !has_sound_link, is_new_fault);

        let state = self.state.next(now, if is_port_full { None } else { found }, has_sound_link);
        let overflow = if is_port_full { self.overflow.or(found) } else { None };
        if state != self.state {
            self.state = state;
            self.version += 1;
        } else if overflow != self.overflow {
            self.overflow = overflow;
            self.version += 1;
        }
    }

    fn update_unexplained(&mut self, now: Instant, losses: &Losses<'_>) {
        if self.is_bad() {
            self.unexplained.clear();
            return;
        }
        for (sender, loss) in losses.inbound.iter().filter(|(_, loss)| loss.is_bad()) {
            let new = UnexplainedLoss { percent: 0, first_seen: now, last_seen: now };
            let link = self.unexplained.entry(sender.clone()).or_insert(new);
            link.percent = to_report(link.percent, loss.percent());
            link.last_seen = now;
        }
        self.unexplained.retain(|sender, link| {
            !losses.is_at_fault(sender) && now < link.last_seen + REPORT_UNEXPLAINED_FOR
        });
    }

    /// The report for the peers, if there is anything to say.
    fn next_report(&mut self, cluster: &Cluster, losses: &Losses<'_>) -> Option<LossReport> {
        let version = (cluster.protocol().epoch(), self.reports_sent + 1);
        let report = LossReport::new(cluster.me().clone(), version, self.is_bad(), &losses.inbound);
        let has_loss = !report.links.is_empty() || self.loss().is_some();
        if !has_loss && !self.has_reported_loss {
            return None;
        }
        self.reports_sent += 1;
        self.has_reported_loss = has_loss;
        Some(report)
    }

    /// The problems of this node's links. Each text continues a sentence that begins with this
    /// node's name.
    pub(crate) fn notes(&self) -> Vec<Note> {
        if let Some(message) = self.describe_own_losses() {
            return vec![Note::new(Reason::BadLink, message)];
        }
        let mut notes = Vec::new();
        for (sender, link) in &self.unexplained {
            if link.last_seen >= link.first_seen + REPORT_UNEXPLAINED_AFTER {
                let message = format!(
                    "misses {} % of what {sender} sends: check what is between them; \
                     no VIP moves, as either end may be at fault",
                    link.percent
                );
                notes.push(Note::new(Reason::BadLink, message));
            }
        }
        notes
    }

    fn describe_own_losses(&self) -> Option<String> {
        let minutes = PROBATION.as_secs() / 60;
        match self.state {
            CableState::Losing(fault) => Some(format!(
                "loses {}: check its cable and its switch port; \
                 other nodes serve its VIPs until {minutes} minutes after the last loss",
                describe(fault)
            )),
            CableState::OnProbation { fault, .. } => Some(format!(
                "lost {}, and nothing since: \
                 it can have VIPs again {minutes} minutes after the last loss",
                describe(fault)
            )),
            CableState::Sound => {
                let overflow = self.overflow?;
                Some(format!(
                    "loses {} % of its packets since its traffic grew: its port is probably full; \
                     no VIP moves, as the load would follow",
                    overflow.sent.max(overflow.received)
                ))
            }
        }
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.interface_changes.retain_peers(is_peer);
    }
}

/// The recent losses on all links of the cluster.
struct Losses<'a> {
    me: &'a NodeName,
    /// This node's own counts, by sender.
    inbound: BTreeMap<NodeName, Loss>,
    /// The counts of each receiver.
    reports: BTreeMap<&'a NodeName, &'a LossReport>,
}

impl Losses<'_> {
    fn is_at_fault(&self, name: &NodeName) -> bool {
        self.reports.get(name).is_some_and(|report| report.is_at_fault)
    }

    fn between(&self, from: &NodeName, to: &NodeName) -> Loss {
        let counted = if to == self.me {
            self.inbound.get(from)
        } else {
            self.reports.get(to).and_then(|report| report.links.get(from))
        };
        counted.copied().unwrap_or_default()
    }

    fn is_link_sound(&self, peer: &NodeName) -> bool {
        let directions = [self.between(self.me, peer), self.between(peer, self.me)];
        Loss::of_all(directions.into_iter()).lost <= 1
    }
}

/// The period over which losses are counted.
fn span(cluster: &Cluster) -> Duration {
    loss::span_length(cluster.timing().heartbeat)
}

fn describe(fault: Fault) -> String {
    let mut directions = Vec::new();
    if fault.sent > 0 {
        directions.push(format!("{} % of what it sends", fault.sent));
    }
    if fault.received > 0 {
        directions.push(format!("{} % of what comes to it", fault.received));
    }
    directions.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    #[test]
    fn cable_is_bad_until_it_was_sound() {
        let fault = |sent: u32| Some(Fault { sent, received: 0 });
        let note = |state| Cable { state, ..Cable::default() }.notes().remove(0).message;
        let losing = CableState::Sound.next(at(10_000), fault(21), false);
        assert_eq!(losing.next(at(11_000), fault(23), false), losing, "the same within the noise");
        let losing = losing.next(at(12_000), fault(31), false);
        assert!(note(losing).starts_with("loses 31 % of what it sends: "));
        let on_probation = losing.next(at(20_000), None, true);
        assert!(note(on_probation).starts_with("lost 31 % of what it sends, and nothing since"));
        assert_eq!(
            on_probation.next(at(100_000), None, false),
            losing,
            "a single loss ends the probation"
        );
        assert_eq!(on_probation.next(at(139_000), None, true), on_probation);
        assert_eq!(on_probation.next(at(140_000), None, true), CableState::Sound);
    }
}
