//! Tells which hosts failed, stopped, were drained or returned, also if that is already over.

use std::collections::BTreeSet;

use super::change::Change;
use super::entry::{Entry, Gravity, MAX_NAMED, is_or_are};
use crate::WallTime;
use crate::history::recent::{Absence, Exit};
use crate::snapshot::{MemberState, MemberStatus};
use rendezvip_types::duration::roughly;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

/// Hosts share an entry if their events and their absences differ by at most this time.
const SAME_TIME_MS: u64 = 5_000;

/// The event of a host, or the same event of several.
pub(super) struct HostEvent<'a> {
    pub nodes: Vec<&'a NodeName>,
    /// Whether the event takes VIPs from the hosts.
    pub gives_vips: bool,
    /// Whether the event lets the hosts have VIPs.
    pub takes_vips: bool,
    /// The way in which the hosts left, if they are back.
    pub exit: Option<Exit>,
    /// The time from which the event can have taken VIPs away, if it is known.
    pub began: Option<WallTime>,
    gravity: Gravity,
    /// The verbs for the steps that led to the state: `went down`, `rebooted`.
    steps: Vec<&'static str>,
    /// The state after the event: `down`, `back`.
    state: String,
    away_ms: Option<u64>,
    /// The time at which the state began, if it is known.
    pub at: Option<WallTime>,
}

impl<'a> HostEvent<'a> {
    fn departure(node: &'a NodeName, gravity: Gravity, state: &str) -> Self {
        Self {
            nodes: vec![node],
            gives_vips: true,
            takes_vips: false,
            exit: None,
            began: None,
            gravity,
            steps: Vec::new(),
            state: state.to_owned(),
            away_ms: None,
            at: None,
        }
    }

    fn arrival(node: &'a NodeName, state: &str) -> Self {
        let departure = Self::departure(node, Gravity::Change, state);
        Self { gives_vips: false, takes_vips: true, ..departure }
    }

    /// `edge-a rebooted and is back after 40 s`.
    pub(crate) fn entry(&self) -> Entry {
        let mut text = some(&self.nodes, MAX_NAMED);
        if self.exit == Some(Exit::Cut) {
            let length = roughly(self.away_ms.unwrap_or_default());
            return Entry::new(
                self.gravity,
                format!("{text} did not reach each other for {length}"),
            );
        }
        if !self.steps.is_empty() {
            text += &format!(" {} and", self.steps.join(", "));
        }
        if self.nodes.len() > 1 {
            text = text.replace(" its link", " their links").replace(" was ", " were ");
        }
        text += &format!(" {} {}", is_or_are(self.nodes.len()), self.state);
        if let Some(millis) = self.away_ms {
            text += &format!(" after {}", roughly(millis));
        }
        Entry::new(self.gravity, text)
    }

    fn is_like(&self, other: &Self) -> bool {
        let is_near = |one: Option<u64>, other: Option<u64>| {
            one.zip(other).is_none_or(|(one, other)| one.abs_diff(other) <= SAME_TIME_MS)
        };
        (&self.steps, &self.state, self.gravity, self.exit)
            == (&other.steps, &other.state, other.gravity, other.exit)
            && !self.nodes.contains(&other.nodes[0])
            && is_near(self.away_ms, other.away_ms)
            && is_near(self.at.map(WallTime::as_millis), other.at.map(WallTime::as_millis))
    }
}

/// The events of all hosts, oldest first. `abrupt_stops` are daemons that ended with VIPs.
pub(super) fn events<'a>(
    change: &Change<'a>,
    abrupt_stops: &BTreeSet<NodeName>,
) -> Vec<HostEvent<'a>> {
    let mut all = Vec::new();
    for member in &change.after.members {
        let Some(earlier) = change.before.member(&member.node) else { continue };
        all.extend(past_drains(change, member));
        all.extend(past_absences(change, earlier, member));
        all.extend(match member.state {
            MemberState::Alive => of_live_node(change, earlier, member),
            _ => departure(change, earlier, member, abrupt_stops.contains(&member.node)),
        });
    }
    all.sort_by_key(|event| event.at.unwrap_or(change.after.at));
    let mut events = cuts(change, &mut all);
    for event in all {
        let Some(same) = events.iter_mut().find(|known| known.is_like(&event)) else {
            events.push(event);
            continue;
        };
        same.nodes.extend(event.nodes);
        same.nodes.sort();
        same.away_ms = same.away_ms.max(event.away_ms);
    }
    events
}

/// Takes the events of hosts that kept serving while they missed each other, and returns one for
/// each such time. No node can know which of them had the fault.
fn cuts<'a>(change: &Change<'a>, events: &mut Vec<HostEvent<'a>>) -> Vec<HostEvent<'a>> {
    let mut cuts = Vec::new();
    while let Some(index) = events.iter().position(|event| event.exit == Some(Exit::Cut)) {
        let cut = events.remove(index);
        let is_during = |began: Option<WallTime>| {
            let times = began.zip(cut.began);
            times.is_some_and(|(a, b)| a.as_millis().abs_diff(b.as_millis()) <= SAME_TIME_MS)
        };
        let is_of_cut = |exit: Option<Exit>, began| {
            matches!(exit, Some(Exit::Cut | Exit::Silence)) && is_during(began)
        };
        events.retain(|event| !is_of_cut(event.exit, event.began));
        let absences = change.recent.absences.iter();
        let missed = absences.filter(|it| it.exit != Exit::Stop && is_during(Some(it.began)));
        let nodes: BTreeSet<&NodeName> = missed.map(|it| &it.node).collect();
        let mut cut = HostEvent { gravity: Gravity::PastFailure, gives_vips: true, ..cut };
        cut.nodes = nodes.into_iter().collect();
        // The record of the other host's silence may be missing.
        if cut.nodes.len() < 2 {
            cut.exit = Some(Exit::Silence);
            cut.steps.push("was unreachable");
        }
        cuts.push(cut);
    }
    cuts
}

fn absences_of<'a>(change: &Change<'a>, node: &'a NodeName) -> impl Iterator<Item = &'a Absence> {
    change.recent.absences.iter().filter(move |absence| absence.node == *node)
}

/// The drains that began and ended between the two reports.
fn past_drains<'a>(change: &Change<'a>, member: &'a MemberStatus) -> Vec<HostEvent<'a>> {
    let was_told = change.before.member(&member.node).is_some_and(|it| it.drained().is_some());
    let drains = change.recent.drains.iter().filter(|it| it.node == member.node && !was_told);
    let events = drains.map(|drain| {
        let state = format!("back after a drain of {}", roughly(drain.lasted_ms));
        let at = Some(WallTime::from_millis(drain.began.as_millis() + drain.lasted_ms));
        let event = HostEvent::departure(&member.node, Gravity::Change, &state);
        HostEvent { began: Some(drain.began), at, ..event }
    });
    events.collect()
}

/// The absences that began and ended between the two reports.
fn past_absences<'a>(
    change: &Change<'a>,
    earlier: &MemberStatus,
    member: &'a MemberStatus,
) -> Vec<HostEvent<'a>> {
    let is_back = change.has_quorum() && member.state == MemberState::Alive;
    let mut events = Vec::new();
    for absence in absences_of(change, &member.node) {
        let is_untold = absence.is_new && absence.began.whole_second() > earlier.since;
        if !is_untold || (absence.ended.is_none() && !is_back) {
            continue;
        }
        let mut event = comeback(change, member, absence.began, Some(absence));
        if absence.exit != Exit::Stop {
            event.gravity = Gravity::PastFailure;
        }
        match absence.exit {
            Exit::Stop if event.steps.is_empty() => event.steps.push("stopped"),
            Exit::Death => event.steps.insert(0, "went down"),
            Exit::Silence if event.steps.is_empty() => event.steps.push("was unreachable"),
            _ => {}
        }
        // The moves after the return are a failback, with an entry of its own.
        events.push(HostEvent { gives_vips: true, takes_vips: false, ..event });
    }
    events
}

/// The return of a node that left at the time `began`.
fn comeback<'a>(
    change: &Change<'_>,
    member: &'a MemberStatus,
    began: WallTime,
    absence: Option<&Absence>,
) -> HostEvent<'a> {
    let seen = if member.since > began { member.since } else { change.after.at };
    let ended = absence.and_then(|it| it.ended).unwrap_or(seen);
    let mut event = HostEvent::arrival(&member.node, "back");
    match absence.map(|it| it.exit) {
        Some(Exit::LostLink) => event.steps.push("lost its link"),
        Some(Exit::Lapse) => event.steps.push("dropped out"),
        _ => {}
    }
    let mut reboots = change.recent.reboots.iter();
    if reboots.any(|(node, at)| *node == member.node && (began..=ended).contains(at)) {
        event.steps.push("rebooted");
    }
    let away_ms = Some(ended.as_millis().saturating_sub(began.as_millis()));
    let exit = absence.map(|it| it.exit);
    HostEvent { away_ms, at: Some(ended), began: Some(began), exit, ..event }
}

/// The event of a node that is alive now.
fn of_live_node<'a>(
    change: &Change<'a>,
    earlier: &MemberStatus,
    member: &'a MemberStatus,
) -> Option<HostEvent<'a>> {
    let node = &member.node;
    let was_away = earlier.state != MemberState::Alive;
    let mut event = match (earlier.drained().is_some(), member.drained().is_some()) {
        (false, true) => return Some(HostEvent::departure(node, Gravity::Change, "drained")),
        _ if was_away && earlier.version.is_none() => {
            return Some(HostEvent::arrival(node, "a member"));
        }
        _ if was_away => {
            let is_shown = |it: &&Absence| {
                it.began.whole_second() <= earlier.since
                    && it.ended.is_none_or(|ended| ended >= earlier.since)
            };
            let absence = absences_of(change, node).filter(is_shown).last();
            comeback(change, member, absence.map_or(earlier.since, |it| it.began), absence)
        }
        _ if new_version(earlier, member).is_some() => HostEvent::arrival(node, "back"),
        (true, false) => HostEvent::arrival(node, "no longer drained"),
        _ => return None,
    };
    if let Some(version) = new_version(earlier, member) {
        event.state += &format!(" with version {version}");
    }
    Some(event)
}

fn new_version<'a>(earlier: &MemberStatus, member: &'a MemberStatus) -> Option<&'a String> {
    member.version.as_ref().filter(|new| earlier.version.as_ref().is_some_and(|old| old != *new))
}

/// The event of a node that is no live member now.
fn departure<'a>(
    change: &Change<'a>,
    earlier: &MemberStatus,
    member: &'a MemberStatus,
    is_abrupt: bool,
) -> Option<HostEvent<'a>> {
    let (gravity, state) = match member.state {
        _ if earlier.shown_state() == member.shown_state() => return None,
        MemberState::Suspect => (Gravity::Failure, "unreachable"),
        MemberState::Dead if member.joining => (Gravity::Problem, "running but not a member"),
        MemberState::Left if is_abrupt => (Gravity::Failure, "stopped without a handover"),
        MemberState::Left => (Gravity::Change, "stopped"),
        // The peer may be serving on its own side of a split.
        _ if !change.has_quorum() => (Gravity::Failure, "down or cut off"),
        MemberState::Dead | MemberState::Alive => (Gravity::Failure, "down"),
    };
    let open = absences_of(change, &member.node).last().filter(|it| it.ended.is_none());
    let at = if earlier.state == MemberState::Alive { open.map(|it| it.began) } else { None };
    Some(HostEvent { at, began: at, ..HostEvent::departure(&member.node, gravity, state) })
}
