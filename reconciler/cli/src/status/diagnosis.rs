//! The first paragraph of `rendezvip status`: whether the VIPs are served, the causes of any
//! trouble, and the next step.

use std::collections::BTreeMap;

use crate::paint::Paint;
use crate::rollout::waits;
use crate::status_source::StatusSource;
use rendezvip_agent::segment::round_trips::Silence;
use rendezvip_core::engine::report::NO_QUORUM;
use rendezvip_core::manifest::diagnostic::printable;
use rendezvip_core::name::NodeName;
use rendezvip_core::note::Note;
use rendezvip_core::phrase::{count, some};
use rendezvip_core::source::problem::Code;
use rendezvip_core::status::condition::{Condition, ConditionType, Truth};
use rendezvip_core::status::redundancy::Redundant;
use rendezvip_core::status::snapshot::{MemberState, MemberStatus, Snapshot, VipState};
use rendezvip_core::status::wall_time::WallTime;

/// Maximum number of nodes or pools that the paragraph names for one cause.
const MAX_NAMED: usize = 3;

/// A peer that does not take part in the cluster.
struct AbsentPeer {
    cause: String,
    /// `None` if the peer runs, and the condition Ready has the remedy.
    remedy: Option<String>,
}

/// A status, with the causes that only a running node can add.
pub struct Diagnosis<'a> {
    source: &'a StatusSource,
    snapshot: &'a Snapshot,
    now: WallTime,
    silences: BTreeMap<NodeName, Silence>,
}

impl<'a> Diagnosis<'a> {
    /// Asks the node about its silent peers. Without a reply, the text is less specific.
    pub fn new(source: &'a StatusSource, snapshot: &'a Snapshot) -> Self {
        let mut silences = BTreeMap::new();
        if let StatusSource::Node(node) = source
            && snapshot.members.iter().any(|member| member.state != MemberState::Alive)
            && let Ok(timing) = node.loop_timing()
        {
            silences = timing.silent;
        }
        Self { source, snapshot, now: source.now(snapshot.at), silences }
    }

    /// Whether the node is neither declared nor in a quorum. Its peers then send it nothing, so it
    /// knows nothing about them.
    pub fn is_idle(&self) -> bool {
        let mut conditions = self.snapshot.conditions.iter();
        matches!(self.source, StatusSource::Node(_))
            && self.lacks_quorum()
            && conditions.any(|it| it.reason == Code::NotDeclared.reason())
    }

    /// The word for a node's state. A node whose datagrams arrive is never called dead.
    pub fn state_of(&self, member: &MemberStatus, paint: Paint) -> String {
        if member.state != MemberState::Dead {
            return paint.member(member.state);
        }
        match self.silences.get(&member.node) {
            Some(Silence::Refused) => paint.bad("rejected"),
            Some(Silence::Deaf) => paint.fair("joining"),
            _ if member.joining || member.node == self.snapshot.node => paint.fair("joining"),
            _ => paint.member(member.state),
        }
    }

    /// The paragraph.
    pub fn text(&self, paint: Paint) -> String {
        if self.is_idle() {
            let place = match self.snapshot.roster {
                Some(_) => "a node with a seat",
                None => "a declared node, or declare this one",
            };
            return format!(
                "{} is idle, and does not know the state of the cluster.\n{}\n\
                 Next: run `rendezvip status` on {place}.\n",
                self.snapshot.node,
                self.conditions(paint).join("\n")
            );
        }
        let peers: Vec<_> =
            self.snapshot.members.iter().filter_map(|it| self.absence(it)).collect();
        let causes = some(peers.iter().map(|peer| &peer.cause), MAX_NAMED);
        let mut lines = vec![self.answer(paint)];
        match (self.lacks_quorum(), peers.is_empty()) {
            (true, true) => lines.push("No quorum.".to_owned()),
            (true, false) => lines.push(format!("No quorum: {causes}.")),
            (false, true) => {}
            (false, false) => lines.push(format!("{causes}.")),
        }
        lines.extend(self.unowned_pools());
        lines.extend(waits(self.snapshot, self.now));
        lines.extend(self.conditions(paint));
        lines.extend(self.next_step(&peers).map(|step| format!("Next: {}.", printable(&step))));
        lines.join("\n") + "\n"
    }

    fn lacks_quorum(&self) -> bool {
        match (&self.snapshot.view, self.source) {
            (Some(view), _) => !view.established,
            // A node without manifests knows no peers yet.
            (None, StatusSource::Node(_)) => self.snapshot.cluster.is_some(),
            (None, StatusSource::Branch(_)) => {
                self.snapshot.conditions.iter().any(|condition| condition.reason == NO_QUORUM)
            }
        }
    }

    /// Whether the VIPs are served, in one line.
    fn answer(&self, paint: Paint) -> String {
        let Snapshot { node, vips, .. } = self.snapshot;
        if self.lacks_quorum() && !self.snapshot.is_stopped() {
            let own = vips.iter().filter(|vip| vip.actual.as_ref() == Some(node)).count();
            let own = if own == 0 { "no VIP".to_owned() } else { count(own, "VIP") };
            return paint
                .bad(&format!("{node} serves {own}, and cannot confirm what its peers serve."));
        }
        let unserved = vips.iter().filter(|vip| vip.actual.is_none()).count();
        let service = match (unserved, vips.len()) {
            (_, 0) if self.snapshot.revision.is_none() => {
                return paint.bad("No VIP is served yet.");
            }
            (_, 0) => "No VIP is in use".to_owned(),
            (0, 1) => "The VIP is served".to_owned(),
            (0, all) => format!("All {all} VIPs are served"),
            (_, 1) => return paint.bad("The VIP is not served."),
            (1, all) => return paint.bad(&format!("1 of {all} VIPs is not served.")),
            (_, all) => return paint.bad(&format!("{unserved} of {all} VIPs are not served.")),
        };
        match self.reservation() {
            Some(reservation) => paint.fair(&format!("{service}, but {reservation}.")),
            None => paint.good(&format!("{service}.")),
        }
    }

    /// The gravest problem of a cluster in which each VIP has an owner.
    fn reservation(&self) -> Option<String> {
        if let Some((vip, _)) = self.snapshot.contested().next() {
            return Some(format!("clients may not reach {vip}"));
        }
        if let Some(condition) = self.bad_condition() {
            return Some(match condition.kind {
                ConditionType::Stalled => "new commits do not take effect".to_owned(),
                ConditionType::Ready => "the cluster is not ready".to_owned(),
                ConditionType::Reconciling => "the cluster may lack the newest commit".to_owned(),
            });
        }
        let fragile = self.snapshot.redundant.iter().filter(|(_, it)| it.status == Truth::False);
        let pools = some(fragile.map(|(pool, _)| pool), MAX_NAMED);
        if !pools.is_empty() {
            return Some(format!("one failure would stop {pools}"));
        }
        let (node, _) = self.node_problem()?;
        Some(format!("{node} reports a problem"))
    }

    fn bad_condition(&self) -> Option<&Condition> {
        let kinds = [ConditionType::Ready, ConditionType::Stalled, ConditionType::Reconciling];
        kinds.into_iter().find_map(|kind| {
            self.snapshot.conditions.iter().find(|it| it.kind == kind && it.is_bad())
        })
    }

    /// The first note of a live node that needs an operator. The condition Redundant says when a
    /// drain or a failing check matters.
    fn node_problem(&self) -> Option<(&NodeName, &Note)> {
        let mut live = self.snapshot.members.iter().filter(|it| it.state == MemberState::Alive);
        live.find_map(|member| {
            let mut notes = member.notes();
            let note = notes.find(|it| !it.reason.may_be_intended())?;
            Some((&member.node, note))
        })
    }

    fn absence(&self, member: &MemberStatus) -> Option<AbsentPeer> {
        let me = &self.snapshot.node;
        let peer = &member.node;
        if peer == me {
            return None;
        }
        let time = self.now.age_of(member.since);
        let is_heard = self.snapshot.view.as_ref().is_some_and(|view| !view.missing.contains(peer));
        let is_joining = self.snapshot.view.is_none() && self.lacks_quorum();
        let (cause, remedy) = match (member.state, self.silences.get(peer)) {
            (MemberState::Alive, _) => return None,
            (_, Some(Silence::Refused)) => (
                format!("{peer} sends heartbeats that {me} rejects"),
                format!("compare the gossip key and the cluster's name on {me} and {peer}"),
            ),
            (MemberState::Left, _) => {
                (format!("{peer} was stopped {time} ago"), format!("start the daemon on {peer}"))
            }
            (_, Some(Silence::Deaf)) => (
                format!("{peer} sends heartbeats but does not answer those of {me}"),
                format!("check that the firewall of {peer} accepts the gossip port (UDP)"),
            ),
            _ if member.joining && self.lacks_quorum() => {
                return Some(AbsentPeer { cause: format!("{peer} runs and waits"), remedy: None });
            }
            (_, None) if is_heard || is_joining => (
                format!("{peer} is not in contact with all nodes"),
                format!("run `rendezvip status` and `rendezvip doctor` on {peer}"),
            ),
            _ if member.joining => (
                format!("{peer} runs but has not joined"),
                format!("run `rendezvip status` and `rendezvip doctor` on {peer}"),
            ),
            _ => (
                format!("{peer} has been silent for {time}"),
                format!(
                    "run `rendezvip status` on {peer}; if it runs, check the link and the \
                     firewall of both hosts"
                ),
            ),
        };
        Some(AbsentPeer { cause, remedy: Some(remedy) })
    }

    /// For the first pools with an unowned VIP, the reason of each node against that VIP.
    fn unowned_pools(&self) -> Vec<String> {
        let StatusSource::Node(node) = self.source else { return Vec::new() };
        if self.lacks_quorum() {
            return Vec::new();
        }
        let pools = self.snapshot.vips.chunk_by(|one, next| one.pool == next.pool);
        let unowned = pools.filter_map(|vips| vips.iter().find(|it| it.state == VipState::Unowned));
        let mut lines = Vec::new();
        for vip in unowned.take(MAX_NAMED) {
            let Ok((explanation, _)) = node.explain(vip.vip, None) else { continue };
            let mut by_reason: BTreeMap<&str, Vec<&NodeName>> = BTreeMap::new();
            for rank in explanation.ranking.iter().filter(|rank| !rank.eligible) {
                by_reason.entry(&rank.reason).or_default().push(&rank.node);
            }
            lines.push(format!("No node can take {} of pool {}:", vip.vip, vip.pool));
            for (reason, mut nodes) in by_reason {
                nodes.sort();
                lines.push(format!("  {}: {}", some(nodes, MAX_NAMED), printable(reason)));
            }
        }
        lines
    }

    /// A line for Ready and Redundant, and for the other conditions while they hold.
    fn conditions(&self, paint: Paint) -> Vec<String> {
        let mut lines = Vec::new();
        for condition in &self.snapshot.conditions {
            let Condition { kind, status, reason, message, .. } = condition;
            if *kind == ConditionType::Ready || *status != Truth::False {
                let kind = paint.condition(condition);
                let message = printable(message.trim_end());
                lines.push(format!("{kind}={status} {}: {message}", printable(reason)));
            }
        }
        if let Some(Redundant { status, reason, message }) = self.redundant() {
            let kind = match status {
                Truth::True => paint.good("Redundant"),
                Truth::Unknown => paint.fair("Redundant"),
                Truth::False => paint.bad("Redundant"),
            };
            lines.push(format!("{kind}={status} {}: {}", printable(&reason), printable(&message)));
        }
        lines
    }

    fn redundant(&self) -> Option<Redundant> {
        Redundant::of_cluster(&self.snapshot.redundant)
    }

    /// The step against the gravest problem. `None` if all is well.
    fn next_step(&self, peers: &[AbsentPeer]) -> Option<String> {
        let condition = self.bad_condition();
        if let Some(remedy) = peers.iter().find_map(|peer| peer.remedy.as_ref())
            && (self.lacks_quorum() || condition.is_none())
        {
            return Some(remedy.clone());
        }
        if self.lacks_quorum() && !peers.is_empty() && condition.is_some() {
            return Some("follow the line `Ready` above".to_owned());
        }
        let fragile = self.redundant().filter(|it| it.status == Truth::False);
        let reason = match (condition, &fragile) {
            (Some(condition), _) => condition.reason.as_str(),
            (None, Some(fragile)) => fragile.reason.as_str(),
            (None, None) => self.node_problem()?.1.reason.as_str(),
        };
        Some(format!("`rendezvip explain {reason}` says what to do"))
    }
}
