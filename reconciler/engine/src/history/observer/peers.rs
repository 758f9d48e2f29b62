//! Records the nodes that end or join.
//!
//! With a quorum, the next view shows who has ended. The survivor of a pair gets no such view
//! before its peer returns, so it judges by goodbyes and silence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::incarnations::{end, incarnation, joined};
use super::moment::{Moment, SHORTEST_ABSENCE};
use super::proposals::Proposals;
use crate::report::Report;
use rendezvip_lease::View;
use rendezvip_status::history::record::End;
use rendezvip_status::history::{Kind, Record};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// A node that is back is in a view within this time.
const RETURN_TIME: Duration = Duration::from_secs(10);
/// A node that is back has told its peers within this time if it had only paused.
const OWN_WORD: Duration = Duration::from_secs(3);

/// A time in which a peer was not heard.
#[derive(Debug, Clone, Copy)]
struct Silence {
    heard_at: Instant,
    /// When this node first missed the peer. After a stall, that is much later than `heard_at`.
    noticed_at: Instant,
    ended_at: Option<Instant>,
}

/// A member whose end has cost this node its quorum.
#[derive(Debug)]
pub(crate) struct Departure {
    pub node: NodeName,
    pub incarnation: String,
    pub at: WallTime,
}

/// The comings and goings since the last established view.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// Nodes that are not heard, or were not a moment ago.
    silent: BTreeMap<NodeName, Silence>,
    /// When members of the last established view said goodbye. Without a majority, the next view
    /// comes only with their return.
    goodbyes: BTreeMap<NodeName, Instant>,
    /// When this node first saw the present incarnation of each member in an established view.
    member_since: BTreeMap<NodeName, Instant>,
    /// Members whose end was recorded without waiting for the next view.
    recorded: BTreeSet<NodeName>,
}

impl Peers {
    /// Notes which nodes are silent, and which members of the last established view said goodbye.
    pub(crate) fn listen(&mut self, moment: &Moment<'_>, view: Option<&View>) {
        let Moment { now, report, .. } = *moment;
        for name in view.iter().flat_map(|view| view.members().keys()) {
            if moment.has_stopped(name) {
                self.goodbyes.entry(name.clone()).or_insert(now);
            }
        }
        for name in report.missing.iter().filter(|name| moment.is_silent(name)) {
            if self.silent.get(name).is_none_or(|silence| silence.ended_at.is_some()) {
                let heard_at =
                    report.nodes.get(name).and_then(|known| known.heard_at).unwrap_or(now);
                self.silent
                    .insert(name.clone(), Silence { heard_at, noticed_at: now, ended_at: None });
            }
        }
        self.silent.retain(|name, silence| {
            report.missing.contains(name)
                || now < *silence.ended_at.get_or_insert(now) + RETURN_TIME
        });
    }

    /// Whether a node has only just returned, and may yet report that it had merely paused.
    pub(crate) fn may_have_paused(&self, moment: &Moment<'_>, name: &NodeName) -> bool {
        let ended_at = self.silent.get(name).and_then(|silence| silence.ended_at);
        !moment.report.patience().is_zero() && ended_at.is_some_and(|at| moment.now < at + OWN_WORD)
    }

    /// Whether a node is silent or has just been, so that it may have run behind a cut.
    pub(crate) fn was_out_of_reach(&self, moment: &Moment<'_>, name: &NodeName) -> bool {
        self.silence_of(name).is_some() && !moment.has_stopped(name)
    }

    /// A member's recent silence. One that ended before the member joined does not explain its end.
    fn silence_of(&self, name: &NodeName) -> Option<Silence> {
        let silence = *self.silent.get(name)?;
        match (silence.ended_at, self.member_since.get(name)) {
            (Some(ended_at), Some(joined)) if ended_at <= *joined => None,
            _ => Some(silence),
        }
    }

    /// Records the members of `view` that have ended, if the others are no quorum. Returns them.
    pub(crate) fn record_departures(
        &mut self,
        moment: &Moment<'_>,
        view: &View,
        records: &mut Vec<Record>,
    ) -> Vec<Departure> {
        let mut ends = BTreeMap::new();
        for (name, member) in view.members() {
            if *name != moment.report.node
                && let Some(end) = self.end_without_view(moment, name, member.epoch)
            {
                ends.insert(name, end);
            }
        }
        let remains =
            |name: &NodeName| view.members().contains_key(name) && !ends.contains_key(name);
        if view.configuration().majority(remains) {
            return Vec::new();
        }
        let mut departures = Vec::new();
        for (name, end) in ends {
            departures.push(Departure {
                node: name.clone(),
                incarnation: end.key.clone(),
                at: end.at,
            });
            if self.recorded.insert(name.clone()) {
                records.push(end);
            }
        }
        departures
    }

    /// The end of a member that has stopped, restarted, or been silent beyond the patience.
    fn end_without_view(&self, moment: &Moment<'_>, name: &NodeName, epoch: u64) -> Option<Record> {
        if self.goodbyes.contains_key(name) || !moment.kept_running(name, epoch) {
            return Some(self.end_of(moment, name, epoch));
        }
        let silence = self.silence_of(name)?;
        if silence.ended_at.unwrap_or(moment.now) < silence.noticed_at + moment.patience() {
            return None;
        }
        let at = moment.wall(silence.heard_at);
        Some(end(name, incarnation(name, epoch), at, Kind::Died, End::Unreachable.as_str()))
    }

    /// Proposes records of the nodes that ended or joined between two established views.
    pub(crate) fn compare(
        &mut self,
        moment: &Moment<'_>,
        before: Option<&View>,
        view: &View,
        proposals: &mut Proposals,
    ) {
        if let Some(before) = before {
            self.propose_ends(moment, before, view, proposals);
        }
        self.goodbyes.clear();
        self.recorded.clear();
        for (name, member) in view.members() {
            if before.is_some_and(|before| before.has(name, member.epoch)) {
                continue;
            }
            self.member_since.insert(name.clone(), moment.now);
            // After its own start a node knows of no other that is new.
            if before.is_some() || *name == moment.report.node {
                let key = joined(&incarnation(name, member.epoch));
                let record = Record::new(moment.wall(moment.now), Kind::Joined, Some(name));
                proposals.add(moment, view, Record { key, ..record });
            }
        }
    }

    fn propose_ends(
        &self,
        moment: &Moment<'_>,
        before: &View,
        view: &View,
        proposals: &mut Proposals,
    ) {
        let me = &moment.report.node;
        let was_away = before.members().get(me).is_some_and(|own| !view.has(me, own.epoch));
        for (name, member) in before.members() {
            if name == me || view.has(name, member.epoch) || self.recorded.contains(name) {
                continue;
            }
            // A node that was away itself does not know why a running peer lost its lease.
            if was_away
                && view.members().contains_key(name)
                && moment.kept_running(name, member.epoch)
            {
                continue;
            }
            // Without a goodbye, the node may only have paused.
            let delay =
                if moment.has_stopped(name) { Duration::ZERO } else { moment.report.patience() };
            proposals.add_after(delay, moment, view, self.end_of(moment, name, member.epoch));
        }
    }

    /// The record of an incarnation that has ended.
    fn end_of(&self, moment: &Moment<'_>, name: &NodeName, epoch: u64) -> Record {
        let Moment { now, report, .. } = *moment;
        let said_goodbye = moment.has_stopped(name);
        let is_back = !said_goodbye && !report.missing.contains(name);
        let silent = self.silence_of(name).map(|silence| silence.heard_at);
        let silent = silent.filter(|since| is_back && now.since(*since) > SHORTEST_ABSENCE);
        let (kind, how) = match (said_goodbye || is_back, had_vips(report, name, epoch)) {
            (_, false) if moment.report.is_removed(name) => (Kind::Left, End::Removed),
            _ if silent.is_some() => (Kind::Died, End::WasSilent),
            _ if is_back && moment.kept_running(name, epoch) => (Kind::Died, End::LostLease),
            (true, false) => (Kind::Left, End::Stopped),
            (true, true) => (Kind::Died, End::WithoutHandover),
            (false, _) => (Kind::Died, End::Silent),
        };
        // When the node was last heard, unless that was the next incarnation.
        let heard_at =
            if is_back { None } else { report.nodes.get(name).and_then(|known| known.heard_at) };
        let goodbye = self.goodbyes.get(name).copied().unwrap_or(now);
        let at = silent.or(heard_at).unwrap_or(now).min(goodbye);
        // The others still hear a node that they cannot reach.
        match moment.missing_address(name) {
            Some(missing) if is_back => {
                end(name, incarnation(name, epoch), moment.wall(at), Kind::Died, &missing)
            }
            _ => end(name, incarnation(name, epoch), moment.wall(at), kind, how.as_str()),
        }
    }
}

/// Whether an incarnation owned VIPs in its last view.
fn had_vips(report: &Report, name: &NodeName, epoch: u64) -> bool {
    let placement = if report.view.as_ref().is_some_and(|view| view.has(name, epoch)) {
        report.placement.as_ref()
    } else {
        report.before.as_ref().map(|(_, placement)| placement)
    };
    placement.is_some_and(|it| (0..it.len()).any(|index| it.owner(index) == Some(name)))
}
