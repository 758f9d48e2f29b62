//! Tells what happened between two reports, as the entries of a logbook. Each entry names an event
//! and its effect on the VIPs, and the gravest one comes first.

use std::collections::{BTreeMap, BTreeSet};

use super::address_book::AddressBook;
use super::commit_text::cut;
use super::condition::{ConditionType, Truth};
use super::history::News;
use super::redundancy::Redundant;
use super::snapshot::{MemberState, MemberStatus, Snapshot, VipState, VipStatus};
use super::vip_state::needs_attention;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Grade, Note, Reason};
use rendezvip_types::phrase::{and_more, count, some};
use rendezvip_types::revision::{Revision, with_short_hashes};
use rendezvip_types::vip::Vip;

/// Maximum number of characters that an entry quotes from a note or an error.
const MAX_QUOTED: usize = 100;

/// Maximum number of nodes that an entry names.
const MAX_NAMED: usize = 3;

/// Why a VIP went from one node to another one, or to none, as far as the history tells.
pub type Why<'a> = &'a dyn Fn(&NodeName, Option<&NodeName>, Vip) -> Option<String>;

/// The subject of a revision's commit, if it is known.
pub type Titles<'a> = &'a dyn Fn(&Revision) -> Option<String>;

/// The kinds of events, the gravest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Gravity {
    Outage,
    Death,
    Refusal,
    Problem,
    Change,
    Recovery,
}

/// VIPs with the same former and new owner.
struct Move<'a> {
    from: Option<&'a NodeName>,
    to: Option<&'a NodeName>,
    /// Never empty. All have the same state and the same `because`.
    vips: Vec<&'a VipStatus>,
}

impl<'a> Move<'a> {
    fn is_outage(&self) -> bool {
        self.to.is_none() && self.vips[0].state != VipState::Moving
    }

    /// The cause of a move of VIPs that return to their planned owner.
    fn failback(&self) -> Option<Cause<'a>> {
        let planned = self.vips[0].planned.as_ref()?;
        (self.to == Some(planned)).then_some(Cause::Failback(planned))
    }
}

/// An event that can move VIPs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause<'a> {
    /// Another revision runs.
    Revision,
    /// The node has a new state.
    Node(&'a NodeName),
    /// The planned owner cannot have its VIPs, for the reason in their `because`.
    Unfit { because: &'a str, by_design: bool },
    /// VIPs return to this planned owner.
    Failback(&'a NodeName),
}

/// The kind of an event, and its description.
type Event = (Gravity, String);

/// A new note or condition.
struct Finding {
    event: Event,
    /// Whether new manifests can cause the finding.
    may_follow_commit: bool,
}

impl Finding {
    fn new(gravity: Gravity, text: String, reason: &Reason) -> Self {
        let may_follow_commit = gravity <= Gravity::Problem
            && matches!(
                reason,
                Reason::AddressMissing
                    | Reason::AllChecksFailing
                    | Reason::CheckFailed
                    | Reason::NoQuorum
                    | Reason::NotDeclared
                    | Reason::NotOffered
                    | Reason::Refused
                    | Reason::UndefinedCheck
                    | Reason::Unowned
            );
        Self { event: (gravity, text), may_follow_commit }
    }
}

/// Compares two reports.
pub(super) struct Logbook<'a> {
    pub before: &'a Snapshot,
    pub after: &'a Snapshot,
    pub book: AddressBook,
    pub news: &'a News,
    pub why: Why<'a>,
    pub titles: Titles<'a>,
}

impl<'a> Logbook<'a> {
    /// The entries, the gravest first. Empty if only minor facts have changed.
    pub fn entries(&self) -> Vec<String> {
        if self.after.is_stopped() {
            return vec!["The cluster is stopped: no VIP is served".to_owned()];
        }
        let moves = self.moves();
        let mut moves_of_revision = Vec::new();
        let nodes = self.after.members.iter();
        let mut causes: Vec<_> = nodes.map(|it| (Cause::Node(&it.node), Vec::new())).collect();
        let mut unexplained = Vec::new();
        for one in &moves {
            let Some(cause) = self.cause(one) else {
                let gravity = if one.is_outage() { Gravity::Outage } else { Gravity::Change };
                unexplained.push((gravity, self.detail(one)));
                continue;
            };
            if cause == Cause::Revision {
                moves_of_revision.push(one);
            } else if let Some((_, moves)) = causes.iter_mut().find(|(known, _)| *known == cause) {
                moves.push(one);
            } else {
                causes.push((cause, vec![one]));
            }
        }
        let mut findings = self.notes_of_vips();
        findings.extend(self.notes_of_nodes());
        findings.extend(self.new_readiness());
        findings.sort_by_key(|finding| finding.event.0);

        let mut events: Vec<Event> = self.first_report().into_iter().collect();
        // The entry of an owner that a commit has made unfit names that commit.
        let mut is_commit_named = false;
        let mut of_causes = Vec::new();
        for (cause, moves) in &causes {
            let Some(mut event) = self.entry(*cause, moves) else { continue };
            if let Cause::Unfit { .. } = cause
                && let Some((_, commit)) = self.suspected_commit()
            {
                event.1 = format!("{commit}; {}", event.1);
                is_commit_named = true;
            }
            of_causes.push(event);
        }
        if !is_commit_named || !moves_of_revision.is_empty() {
            let revision = self.entry(Cause::Revision, &moves_of_revision);
            events.extend(revision.map(|event| self.with_its_problem(event, &mut findings)));
        }
        events.extend(self.refusal());
        events.extend(self.rollout());
        events.extend(self.pin());
        events.extend(of_causes);
        events.extend(unexplained);
        events.extend(self.removals());
        events.extend(findings.into_iter().map(|finding| finding.event));
        events.sort_by_key(|(gravity, _)| *gravity);
        events.into_iter().map(|(_, text)| text).chain(self.changed_lists()).collect()
    }

    /// The entry for a cause and the moves that follow from it. `None` if it has not happened.
    fn entry(&self, cause: Cause<'_>, moves: &[&Move<'_>]) -> Option<Event> {
        let (gravity, text) = match cause {
            Cause::Revision => self.new_revision()?,
            Cause::Node(node) => self.new_state(node)?,
            Cause::Unfit { because, by_design: true } => (Gravity::Change, because.to_owned()),
            Cause::Unfit { because, by_design: false } => (Gravity::Problem, because.to_owned()),
            Cause::Failback(node) => (Gravity::Change, format!("Failback to {node}")),
        };
        if moves.is_empty() {
            return Some((gravity, text));
        }
        let has_outage = moves.iter().any(|one| one.is_outage());
        let gravity = if has_outage { Gravity::Outage } else { gravity };
        Some((gravity, format!("{text}: {}", self.effect(moves))))
    }

    /// A sentence with both owners for each move whose entry has fewer facts.
    pub fn details(&self) -> Vec<String> {
        let moves = self.moves();
        let needs_detail = |one: &&Move<'_>| {
            let Some(cause) = self.cause(one) else { return false };
            let is_one_new_vip = one.from.is_none() && one.to.is_some() && one.vips.len() == 1;
            !is_one_new_vip || moves.iter().filter(|it| self.cause(it) == Some(cause)).count() > 1
        };
        moves.iter().filter(needs_detail).map(|one| self.detail(one)).collect()
    }

    /// The changes that are worth a subject only if nothing else has happened.
    pub fn minor_entries(&self) -> Vec<String> {
        let mut entries = Vec::new();
        for kind in [ConditionType::Ready, ConditionType::Reconciling] {
            match (self.before.bad_condition(kind), self.after.bad_condition(kind)) {
                (None, Some(new)) => entries.push(gist(&new.message)),
                (Some(old), None) if !self.after.vips.iter().any(needs_attention) => {
                    entries.push(format!("Resolved: {}", gist(&old.message)));
                }
                _ => {}
            }
        }
        let redundant = Redundant::of_cluster(&self.after.redundant);
        if redundant != Redundant::of_cluster(&self.before.redundant)
            && let Some(Redundant { status, message, .. }) = redundant
        {
            let verdict = if status == Truth::True { "Redundant" } else { "Not redundant" };
            entries.push(format!("{verdict}: {}", gist(&message)));
        }
        for member in &self.after.members {
            let Some(earlier) = self.before.member(&member.node) else { continue };
            let facts = changed_facts(earlier, member);
            // A node reports no subnets while it takes no VIPs, as in the seconds after its return.
            if earlier.subnets.is_empty() != member.subnets.is_empty() {
                let change = if member.subnets.is_empty() {
                    "takes no VIPs at the moment"
                } else {
                    "can take VIPs again"
                };
                entries.push(format!("{} {change}", member.node));
            } else if !facts.is_empty() {
                entries.push(format!("{} reports a change of {}", member.node, some(facts, 3)));
            }
        }
        entries
    }

    /// A revision as people know it: `"Add the shop" (8ac6b3a)`.
    pub fn name(&self, revision: &Revision) -> String {
        match (self.titles)(revision) {
            Some(title) => format!("\"{title}\" ({})", &revision.hex()[..7]),
            None => revision.short(),
        }
    }

    /// Adds the gravest finding that new manifests can have caused to the `entry` of their commit.
    fn with_its_problem(&self, entry: Event, findings: &mut Vec<Finding>) -> Event {
        let has_lost_node = self.before.present_members().any(|it| !self.after.is_alive(&it.node));
        if self.is_first() || has_lost_node || self.suspected_commit().is_none() {
            return entry;
        }
        let Some(index) = findings.iter().position(|it| it.may_follow_commit) else { return entry };
        let (gravity, problem) = findings.remove(index).event;
        (gravity.min(entry.0), format!("{}; {problem}", entry.1))
    }

    /// The event of new manifests, unless a host's own fault may explain the report's problems.
    fn suspected_commit(&self) -> Option<Event> {
        if self.has_new_manifests() && !self.news.has_host_fault {
            self.new_revision()
        } else {
            None
        }
    }

    fn has_new_manifests(&self) -> bool {
        self.before.digest != self.after.digest && self.new_revision().is_some()
    }

    fn is_first(&self) -> bool {
        self.before.members.is_empty()
    }

    fn first_report(&self) -> Option<Event> {
        if !self.is_first() {
            return None;
        }
        let held = self.after.owners().len();
        let vips = count(self.after.vips.len(), "VIP");
        let nodes = count(self.after.present_members().count(), "node");
        Some((Gravity::Change, format!("First report: {held} of {vips} held by {nodes}")))
    }

    fn new_revision(&self) -> Option<Event> {
        if let Some(undo) = self.after.undo()
            && self.before.undo().is_none_or(|earlier| earlier.to != undo.to)
        {
            return Some((Gravity::Refusal, format!("{} is undone", self.name(&undo.from))));
        }
        if self.before.revision == self.after.revision {
            return None;
        }
        Some((Gravity::Change, format!("{} runs", self.name(self.after.revision.as_ref()?))))
    }

    fn refusal(&self) -> Option<Event> {
        let stalled = self.after.bad_condition(ConditionType::Stalled)?;
        let attempted = self.after.attempted.as_ref()?;
        let earlier = self.before.bad_condition(ConditionType::Stalled);
        let is_known = self.before.attempted == self.after.attempted
            && earlier.is_some_and(|earlier| earlier.reason == stalled.reason);
        // A VIP can stall the running revision too, and has an entry of its own.
        if is_known || self.after.attempted == self.after.revision {
            return None;
        }
        // The writer's note has the problem alone, and the condition has it within a sentence.
        let mut notes = self.after.member(&self.after.node).into_iter().flat_map(|it| it.notes());
        let problem = match notes.find(|note| note.reason == Reason::Stalled) {
            Some(note) => gist(&note.message),
            None => stalled.reason.clone(),
        };
        Some((Gravity::Refusal, format!("{} is refused: {problem}", self.name(attempted))))
    }

    fn rollout(&self) -> Option<Event> {
        let wait = |report: &Snapshot| {
            let rollout = report.rollout.as_ref()?;
            Some((rollout.waiting.as_ref()?.revision.clone(), rollout.sentence(None)?))
        };
        let hold = |report: &Snapshot| report.rollout.as_ref()?.hold.clone();
        let text = match (wait(self.after), hold(self.before), hold(self.after)) {
            (Some((revision, waits)), ..) if wait(self.before) != wait(self.after) => {
                format!("{} {waits}", self.name(&revision))
            }
            (_, None, Some(reason)) if reason.is_empty() => "Changes are held".to_owned(),
            (_, None, Some(reason)) => format!("Changes are held: {}", gist(&reason)),
            (_, Some(_), None) => "Changes are no longer held".to_owned(),
            _ => return None,
        };
        Some((Gravity::Change, text))
    }

    fn pin(&self) -> Option<Event> {
        let text = match (self.before.pinned, self.after.pinned) {
            (false, true) => "The nodes are pinned to a commit",
            (true, false) => "The nodes are no longer pinned",
            _ => return None,
        };
        Some((Gravity::Change, text.to_owned()))
    }

    /// The event in which a node came, went, or was drained.
    fn new_state(&self, node: &NodeName) -> Option<Event> {
        let earlier = self.before.member(node)?;
        let member = self.after.member(node)?;
        let is_same = earlier.shown_state() == member.shown_state();
        let is_drained = member.drained().is_some();
        let was_drained = earlier.drained().is_some();
        let (gravity, change) = match member.state {
            MemberState::Alive => match (&earlier.version, &member.version) {
                _ if is_drained && !was_drained => (Gravity::Change, "is drained"),
                (Some(old), Some(new)) if old != new => {
                    return Some((Gravity::Change, format!("{node} is back with version {new}")));
                }
                (None, _) if !is_same => (Gravity::Change, "has joined"),
                _ if !is_same => (Gravity::Change, "is back"),
                _ if was_drained && !is_drained => (Gravity::Change, "is no longer drained"),
                _ => return None,
            },
            _ if is_same => return None,
            MemberState::Suspect => (Gravity::Death, "is unreachable"),
            MemberState::Dead if member.joining => (Gravity::Problem, "runs but has not joined"),
            MemberState::Dead => (Gravity::Death, "is down"),
            MemberState::Left if self.news.abrupt_stops.contains(node) => {
                (Gravity::Death, "stopped abruptly, without a handover")
            }
            MemberState::Left => (Gravity::Problem, "is stopped"),
        };
        Some((gravity, format!("{node} {change}")))
    }

    /// The changes of owners, and new VIPs without one. The largest group comes first.
    fn moves(&self) -> Vec<Move<'a>> {
        if self.is_first() {
            return Vec::new();
        }
        let earlier = by_address(self.before);
        let mut groups = BTreeMap::new();
        for vip in self.after.vips.iter() {
            let known = earlier.get(&vip.vip);
            if known.is_some_and(|known| known.actual == vip.actual) {
                continue;
            }
            let from = known.and_then(|known| known.actual.as_ref());
            let to = vip.actual.as_ref();
            let group = groups.entry((from, to, vip.state, &vip.because));
            group.or_insert(Move { from, to, vips: Vec::new() }).vips.push(vip);
        }
        let mut moves: Vec<Move<'a>> = groups.into_values().collect();
        moves.sort_by_key(|one| std::cmp::Reverse(one.vips.len()));
        moves
    }

    /// The event that explains a move.
    fn cause(&self, one: &Move<'a>) -> Option<Cause<'a>> {
        let of_node = |node: &'a NodeName| self.new_state(node).map(|_| Cause::Node(node));
        if let Some(from) = one.from
            && self.after.member(from).is_some_and(|member| !member.takes_vips())
            && let Some(cause) = of_node(from)
        {
            return Some(cause);
        }
        let vip = one.vips[0];
        let of_revision = self.has_new_manifests().then_some(Cause::Revision);
        let of_new_owner = one.to.and_then(of_node);
        let Some(from) = one.from else { return of_revision.or(of_new_owner) };
        let leaves_planned_owner = one.from == vip.planned.as_ref();
        // A fault that began and ended between two commits leaves only a wait for the failback.
        // The history still has that fault.
        if leaves_planned_owner && vip.by_design && (self.why)(from, one.to, vip.vip).is_some() {
            return None;
        }
        match vip.because.as_deref() {
            Some(because) if leaves_planned_owner => {
                Some(Cause::Unfit { because, by_design: vip.by_design })
            }
            _ => of_new_owner.or(of_revision).or_else(|| one.failback()),
        }
    }

    /// The effect of an event: `13 VIPs moved`, or `edge-a took 10.99.0.200` for a single VIP.
    fn effect(&self, moves: &[&Move<'_>]) -> String {
        if let [Move { to: Some(to), vips, .. }] = moves
            && let [only] = vips[..]
        {
            return format!("{to} took {}", self.book.name(only.vip));
        }
        let mut counts: BTreeMap<(bool, &str), usize> = BTreeMap::new();
        for one in moves {
            let outcome = match (one.from, one.to) {
                _ if one.is_outage() => "not served",
                (_, None) => "moving",
                (None, Some(_)) => "started",
                (Some(_), Some(_)) => "moved",
            };
            *counts.entry((!one.is_outage(), outcome)).or_default() += one.vips.len();
        }
        let parts =
            counts.iter().map(|((_, outcome), vips)| format!("{} {outcome}", count(*vips, "VIP")));
        some(parts, usize::MAX)
    }

    /// Earlier builds read the cause of a move from a sentence of this form.
    fn detail(&self, one: &Move<'_>) -> String {
        let names = self.first_and_count(&one.vips);
        let cause = one.from.and_then(|from| (self.why)(from, one.to, one.vips[0].vip));
        let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
        match (one.from, one.to) {
            (Some(from), Some(to)) => format!("{to} took {names} from {from}{cause}"),
            (None, Some(to)) => format!("{to} took {names}"),
            (Some(from), None) => format!("{from} lost {names}{cause}"),
            (None, None) => format!("No node serves {names}"),
        }
    }

    fn removals(&self) -> Option<Event> {
        let present = by_address(self.after);
        let removed: Vec<&VipStatus> =
            self.before.vips.iter().filter(|row| !present.contains_key(&row.vip)).collect();
        let verb = match removed.len() {
            0 => return None,
            1 => "is",
            _ => "are",
        };
        let state = if self.after.usage.is_empty() { "removed" } else { "no longer in use" };
        Some((Gravity::Change, format!("{} {verb} {state}", self.first_and_count(&removed))))
    }

    /// New problems of VIPs that keep clients from them.
    fn notes_of_vips(&self) -> Vec<Finding> {
        let earlier = by_address(self.before);
        let mut by_reason: BTreeMap<&Reason, (&str, Vec<&VipStatus>)> = BTreeMap::new();
        for vip in self.after.vips.iter() {
            let Some(note) = &vip.note else { continue };
            let known = earlier.get(&vip.vip).and_then(|row| row.note.as_ref());
            if note.reason.grade() == Grade::Critical
                && known.is_none_or(|known| known.reason != note.reason)
            {
                by_reason.entry(&note.reason).or_insert((&note.message, Vec::new())).1.push(vip);
            }
        }
        let mut findings = Vec::new();
        for (reason, (message, vips)) in by_reason {
            let text = format!("{}: {}", self.first_and_count(&vips), gist(message));
            let mut finding = Finding::new(Gravity::Outage, text, reason);
            // A commit can declare an address that a foreign host has.
            finding.may_follow_commit |= vips.iter().any(|row| !earlier.contains_key(&row.vip));
            findings.push(finding);
        }
        findings
    }

    /// The notes that running nodes have gained or lost. Nodes with the same note share an entry.
    fn notes_of_nodes(&self) -> Vec<Finding> {
        let mut gained: BTreeMap<&Note, Vec<&NodeName>> = BTreeMap::new();
        let mut lost: BTreeMap<&Note, Vec<&NodeName>> = BTreeMap::new();
        for member in self.after.members.iter().filter(|it| it.state == MemberState::Alive) {
            let Some(earlier) = self.before.member(&member.node) else { continue };
            let old: BTreeSet<_> = self.before.own_notes(earlier).collect();
            let new: BTreeSet<_> = self.after.own_notes(member).collect();
            for note in new.symmetric_difference(&old).filter(|it| it.reason != Reason::Drained) {
                if new.contains(note) {
                    gained.entry(note).or_default().push(&member.node);
                } else if !member.has_note(&note.reason) {
                    lost.entry(note).or_default().push(&member.node);
                }
            }
        }
        let fails_everywhere = gained.keys().any(|note| note.reason == Reason::AllChecksFailing);
        let mut findings = Vec::new();
        for (note, nodes) in gained {
            let text = format!("{}: {}", some(nodes, MAX_NAMED), gist(&note.message));
            let finding = |gravity| Finding::new(gravity, text, &note.reason);
            match &note.reason {
                // The check is the cause, so it comes before the pool that it affects.
                Reason::CheckFailed if fails_everywhere => {
                    findings.insert(0, finding(Gravity::Problem))
                }
                // A setting is often old, and only gets a note when the node returns or takes VIPs.
                Reason::HostSetting => findings.push(finding(Gravity::Change)),
                reason if reason.grade() > Grade::Ok => findings.push(finding(Gravity::Problem)),
                _ => findings.push(finding(Gravity::Change)),
            }
        }
        for (note, nodes) in lost {
            let text = format!("Resolved on {}: {}", some(nodes, MAX_NAMED), gist(&note.message));
            findings.push(Finding::new(Gravity::Recovery, text, &note.reason));
        }
        findings
    }

    fn new_readiness(&self) -> Option<Finding> {
        let ready = self.after.bad_condition(ConditionType::Ready)?;
        let reason = Reason::from(ready.reason.as_str());
        let is_told = self.before.has_bad_condition(ConditionType::Ready, &reason)
            || self.after.has_bad_condition(ConditionType::Stalled, &reason)
            || self.after.present_members().any(|member| member.has_note(&reason));
        if is_told {
            return None;
        }
        let is_outage = reason.grade() == Grade::Critical;
        let gravity = if is_outage { Gravity::Outage } else { Gravity::Problem };
        Some(Finding::new(gravity, format!("Not ready: {}", gist(&ready.message)), &reason))
    }

    fn changed_lists(&self) -> impl Iterator<Item = String> {
        let Self { before, after, .. } = self;
        let lists = [
            ("Services", before.known_services() != after.known_services()),
            ("The roster", before.roster != after.roster),
            ("Undeclared hosts", before.undeclared != after.undeclared),
        ];
        lists.into_iter().filter(|(_, differs)| *differs).map(|(list, _)| format!("{list} changed"))
    }

    fn first_and_count(&self, vips: &[&VipStatus]) -> String {
        self.book.name(vips[0].vip) + &and_more(vips.len() - 1)
    }
}

fn by_address(report: &Snapshot) -> BTreeMap<Vip, &VipStatus> {
    report.vips.iter().map(|row| (row.vip, row)).collect()
}

/// The problem in a message, without error codes and without the remedy.
fn gist(message: &str) -> String {
    let first = message.split(['\n', ';']).next().unwrap_or_default();
    let is_code = |part: &&str| part.trim_start_matches("error[").starts_with("RV0");
    let parts: Vec<&str> = first.split(": ").filter(|part| !is_code(part)).collect();
    cut(&with_short_hashes(&parts.join(": ")), MAX_QUOTED)
}

/// The facts for plans in which two reports of a node differ.
fn changed_facts(old: &MemberStatus, new: &MemberStatus) -> Vec<&'static str> {
    let is_armed = |member: &MemberStatus| member.tie.as_ref().map(|tie| tie.is_armed());
    let facts = [
        ("its manifests", old.digest != new.digest),
        ("its subnets", old.subnets != new.subnets),
        ("its gateways", old.gateways != new.gateways),
        ("its failing checks", old.failing_checks != new.failing_checks),
        ("its defined checks", old.defined_checks != new.defined_checks),
        ("its allowed prefixes", old.allowed_prefixes != new.allowed_prefixes),
        ("its forwarding", old.forwarding != new.forwarding),
        ("the tie-breaker", is_armed(old) != is_armed(new)),
    ];
    facts.into_iter().filter(|(_, differs)| *differs).map(|(fact, _)| fact).collect()
}
