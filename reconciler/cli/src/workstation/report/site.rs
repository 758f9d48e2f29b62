//! The result of a commit in one cluster: its state, its problems, and the plan beside the facts
//! for each VIP.
//!
//! The JSON keys of [`Site`] are an interface.
//!
//! Only a problem that the cluster did not have before the commit makes the result red.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

use super::course::{Course, Merged, Reported, Run};
use super::faults::{self, Fault, Faults, Trouble};
use crate::shared::{status_branch, status_lag};
use crate::workstation::plan::{self, Forecast, Plan};
use crate::workstation::seats;
use rendezvip_manifest::Loaded;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::Diagnostic;
use rendezvip_source::problem::Code;
use rendezvip_status::condition::ConditionType;
use rendezvip_status::lone;
use rendezvip_status::snapshot::{Snapshot, VipStatus};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::duration::in_words;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::count;
use rendezvip_types::vip::{self, Vip};

const UNDONE: &str = "an operator undid the commit";

const NO_QUORUM: &str = "too few declared nodes are alive for a quorum";

/// A result. The worst one is the greatest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Default)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// The commit runs, and broke nothing.
    Green,
    /// Too early to tell.
    #[default]
    Pending,
    /// The commit does not run, or something broke.
    Red,
}

/// The result in one cluster.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Site {
    /// The cluster's name.
    pub name: String,
    /// The result.
    pub state: State,
    /// The result in a few words.
    pub summary: String,
    /// When the commit came into force.
    pub loaded_at: Option<WallTime>,
    /// Milliseconds from the commit's own time until the commit came into force.
    pub loaded_after_ms: Option<u64>,
    /// Problems since the commit.
    pub problems: Vec<String>,
    /// Warnings about the manifests, and problems that the commit did not cause.
    pub warnings: Vec<String>,
    /// Facts that a reader needs to judge the rest.
    pub notes: Vec<String>,
    /// The VIPs that were to change or did.
    pub vips: Vec<Row>,
    /// The forge's page with the changes of the status branch that followed the commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_diff: Option<String>,
    /// The plan, from the last report before the commit.
    #[serde(skip)]
    pub plan: Option<Plan>,
    /// The time that a pending result needs at least. None if waiting does not help.
    #[serde(skip)]
    pub due_within: Option<Duration>,
    /// Whether a later commit has reverted this one after an undo.
    #[serde(skip)]
    pub is_reverted: bool,
    /// Whether an operator undid the commit.
    #[serde(skip)]
    pub is_undone: bool,
}

/// The plan and the facts for one VIP.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Row {
    /// The address.
    pub vip: Vip,
    /// The VIP's pool.
    pub pool: PoolName,
    /// The owner before the commit.
    pub before: Option<NodeName>,
    /// The owner in the plan.
    pub planned: Option<NodeName>,
    /// The owner in the status.
    pub actual: Option<NodeName>,
    /// The outcome for the VIP.
    pub outcome: Outcome,
    /// The upper bound of the time without an answer, if the new owner recorded one.
    pub interruption_ms: Option<u32>,
    /// The result of the probes; None without an owner.
    pub probes: Option<Probes>,
    /// The planned owner is a node that the commit adds, and that serves nothing yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_new_node: bool,
}

/// The outcome for a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    /// The VIP is declared, and no node serves it.
    Unserved,
    /// The VIP is on its way to an owner.
    Moving,
    /// The VIP has another owner.
    Moved,
    /// The VIP had no owner, and has one.
    Added,
    /// The VIP is no longer declared.
    Removed,
    /// The VIP has the same owner.
    Stayed,
    /// The cluster has not loaded the commit.
    Waiting,
}

/// The result of asking for a VIP by ARP or neighbour discovery. Nodes publish only failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Probes {
    /// The probe gets no reply, or one from another host.
    Failed,
    /// The time for the probes is not over.
    Running,
    /// No second node can ask, or the next commit came too soon.
    Unknown,
    /// The time is over, and no node reported a failure.
    NoFailure,
}

impl Site {
    /// The result of the cluster `name`, whose manifests in the commit are `loaded`.
    pub(super) fn new(
        name: &str,
        loaded: &Loaded,
        merged: &Merged,
        course: Course,
        now: WallTime,
    ) -> Result<Self, Failure> {
        let mut site = Self { name: name.to_owned(), ..Self::default() };
        let mut errors = Vec::new();
        for finding in &loaded.diagnostics {
            let Diagnostic { place, code, .. } = finding;
            let sentence = format!("`{place}`: {} ({code})", finding.full_message());
            if finding.is_error() {
                errors.push(sentence);
            } else {
                site.warnings.push(sentence);
            }
        }
        let Some(desired) = loaded.desired.clone() else {
            site.state = State::Red;
            site.problems = errors;
            "the commit is invalid, so the nodes refuse it".clone_into(&mut site.summary);
            return Ok(site);
        };
        match course {
            Course::Unknown(failure) => {
                site.notes.push(status_branch::why_unread(&failure));
                site.expect("no node has reported yet", merged.pushed_at, now);
            }
            Course::Behind(latest) => site.behind(desired, merged, &latest, now),
            Course::Reverted(undo) => {
                site.is_undone = true;
                site.is_reverted = true;
                site.fail(UNDONE, format!("{}; a later commit reverted it", undo.action()));
            }
            Course::Loaded(run) => {
                site.warnings.extend(
                    run.lag.iter().filter(|it| it.is_overdue()).map(status_lag::Lag::sentence),
                );
                site.loaded(desired, merged, &run, now)?;
            }
        }
        Ok(site)
    }

    fn fail(&mut self, summary: &str, problem: String) {
        self.state = State::Red;
        self.summary = summary.to_owned();
        self.problems.push(problem);
    }

    /// The nodes should load the commit at any moment, and have given no sign of life after
    /// `since`.
    fn expect(&mut self, summary: &str, since: WallTime, now: WallTime) {
        self.summary = summary.to_owned();
        self.due_within = Some(Duration::ZERO);
        if status_lag::is_overdue(since, now) {
            self.fail("the commit is overdue", status_lag::silence_about("that the commit runs"));
        }
    }

    /// The cluster still runs an earlier commit.
    fn behind(&mut self, desired: Desired, merged: &Merged, latest: &Reported, now: WallTime) {
        let snapshot = &latest.snapshot;
        if let Some(undo) = snapshot.undo() {
            if merged.is_undone_by(undo) {
                self.is_undone = true;
                return self.fail(UNDONE, undo.sentence());
            }
            self.warnings.push(undo.sentence());
        }
        self.notes.extend(lone::caveat(snapshot));
        let lost_quorum = faults::lost_quorum(&desired, snapshot);
        // Nodes refuse a commit that has no plan, and say why below.
        let plan = planned(desired, Some(latest)).ok();
        let moves = plan.iter().flat_map(|plan| &plan.moves);
        self.vips = moves
            .map(|one| Row {
                vip: one.vip,
                pool: one.pool.clone(),
                before: one.from.clone(),
                planned: one.to.clone(),
                actual: one.from.clone(),
                outcome: Outcome::Waiting,
                interruption_ms: None,
                probes: None,
                awaits_new_node: false,
            })
            .collect();
        self.plan = plan;

        let attempted = snapshot.attempted.as_ref().filter(|it| merged.is_in(it));
        let condition = |kind| snapshot.conditions.iter().find(|it| it.kind == kind && it.is_bad());
        // A refused VIP also sets Stalled.
        let refusal = condition(ConditionType::Stalled)
            .filter(|it| Code::ALL.iter().any(|code| code.reason() == it.reason));
        let rollout = snapshot.rollout.as_ref();
        let waiting =
            rollout.and_then(|it| it.waiting.as_ref()).filter(|it| merged.is_in(&it.revision));
        if let Some(attempted) = attempted
            && let Some(refusal) = refusal
        {
            let summary = if merged.is(attempted) {
                "the nodes refuse the commit"
            } else {
                "the nodes refuse a later commit, and have not loaded this one"
            };
            self.fail(summary, refusal.message.trim_end().to_owned());
        } else if let Some(rollout) = rollout
            && let Some(waiting) = waiting
        {
            self.summary = format!("the commit {}", rollout.sentence(None).unwrap_or_default());
            self.due_within =
                waiting.held.is_none().then(|| Duration::from_secs(rollout.soak_seconds));
            for member in &snapshot.members {
                for note in member.notes().filter(|it| it.reason == Reason::NewAddressMissing) {
                    let problem = format!("{}: {}", member.node, note.message);
                    self.fail("the commit waits, because hosts lack their new addresses", problem);
                }
            }
        } else if let Some(problem) = lost_quorum {
            self.fail(NO_QUORUM, problem);
        } else if snapshot.pinned && attempted.is_none() {
            status_lag::PINNED.clone_into(&mut self.summary);
        } else {
            if let Some(reconciling) = condition(ConditionType::Reconciling) {
                self.notes.push(reconciling.message.trim_end().to_owned());
            }
            let own_push = merged.own_push(snapshot.revision.as_ref()).unwrap_or_default();
            let pushed_at = merged.pushed_at.max(own_push);
            let since = if attempted.is_some() { pushed_at.max(snapshot.at) } else { pushed_at };
            self.expect("the nodes have not loaded the commit yet", since, now);
        }
    }

    /// The cluster has run the commit.
    fn loaded(
        &mut self,
        mut desired: Desired,
        merged: &Merged,
        run: &Run,
        now: WallTime,
    ) -> Result<(), Failure> {
        self.loaded_at = Some(run.loaded_at);
        self.status_diff.clone_from(&run.diff_page);
        self.loaded_after_ms = run.loaded_at.as_millis().checked_sub(merged.at.as_millis());
        if let Some(revision) = &run.revision
            && !merged.is(revision)
            && let Some(running) = &run.after.desired
            && *running != desired
        {
            desired = running.clone();
            let later = revision.short();
            self.notes.push(format!(
                "the nodes loaded this commit together with later ones, up to `{later}`; this report covers all of them"
            ));
        }
        if let Some(soak) = run.soak_seconds
            && let Some(millis) = self.loaded_after_ms
            && millis / 1_000 < soak
        {
            let soak = in_words(soak);
            self.notes
                .push(format!("the cluster did not wait the soak time of {soak}, as after `rendezvip rollout pass`"));
        }
        if run.successor.is_some() {
            self.notes.push(
                "the next change followed within seconds; this report shows the last status before it".to_owned(),
            );
        }
        self.notes.extend(lone::caveat(&run.after.snapshot));
        // These seats count only if no earlier report shows the nodes.
        let desired = seats::of_status(desired, &run.after.snapshot);
        let plan = planned(desired, run.before.as_ref())?;
        let (mut new, old) = faults_since(&plan, run);
        // After the next change, only a fault can still go away.
        let is_final = now >= run.final_at || run.successor.is_some() && new.is_empty();
        new.retain(|fault, _| is_final || !matches!(fault, Fault::Vip(Trouble::Moving, _)));
        self.vips = if run.is_same { Vec::new() } else { rows(&plan, run, is_final) };
        self.compare_with_earlier_plan(&plan, run, is_final);
        self.problems = faults::sentences(&new);
        self.warnings.extend(faults::sentences(&old));
        self.summary = if run.is_same { "nothing changed".to_owned() } else { self.changes(&plan) };
        self.plan = Some(plan);
        if !is_final {
            self.summary =
                format!("the commit runs, and checks are in progress ({})", self.summary);
            self.due_within = Some(Duration::ZERO);
        } else if let Some(summary) = worst(&new) {
            self.state = State::Red;
            self.summary = summary;
        } else {
            self.state = State::Green;
        }
        Ok(())
    }

    /// If a node left or returned before the merge, the owners may follow the plan that reviewers
    /// saw until then.
    fn compare_with_earlier_plan(&mut self, plan: &Plan, run: &Run, is_final: bool) {
        let Some(report) = &run.with_other_nodes else { return };
        if !self.vips.iter().any(Row::differs) {
            return;
        }
        let Ok(earlier) = planned(plan.after.desired.clone(), Some(report)) else { return };
        let rows = rows(&earlier, run, is_final);
        if !rows.iter().any(Row::differs) {
            self.vips = rows;
            let at = report.snapshot.at.whole_second();
            self.notes.push(format!(
                "a node left or returned before the merge; the owners follow the plan as of {at}"
            ));
        }
    }

    /// `2 VIPs moved, 1 was added, as planned`.
    fn changes(&self, plan: &Plan) -> String {
        let mut parts: Vec<String> = Vec::new();
        for (outcome, one, many) in [
            (Outcome::Moved, "moved", "moved"),
            (Outcome::Moving, "is moving", "are moving"),
            (Outcome::Added, "was added", "were added"),
            (Outcome::Removed, "was removed", "were removed"),
            (Outcome::Unserved, "has no owner", "have no owner"),
        ] {
            let number = self.vips.iter().filter(|row| row.outcome == outcome).count();
            if number == 0 {
                continue;
            }
            let subject = if parts.is_empty() { vip::count(number) } else { number.to_string() };
            let verb = if number == 1 { one } else { many };
            parts.push(format!("{subject} {verb}"));
        }
        if parts.is_empty() {
            parts.push("no VIP moved".to_owned());
            if !plan.settings.is_empty() {
                parts.push(format!("{} changed", count(plan.settings.len(), "setting")));
            }
        }
        let waiting = self.vips.iter().filter(|row| row.awaits_new_node).count();
        if waiting > 0 {
            parts.push(format!("{} will move to a new node", vip::count(waiting)));
        }
        match self.vips.iter().filter(|row| row.differs()).count() {
            0 => format!("{}, as planned", parts.join(", ")),
            number => format!("{}; {} not as planned", parts.join(", "), vip::count(number)),
        }
    }
}

impl Row {
    /// Whether the VIP ended up elsewhere than the plan said.
    pub(super) fn differs(&self) -> bool {
        self.planned != self.actual
            && !self.awaits_new_node
            && !matches!(self.outcome, Outcome::Waiting | Outcome::Moving)
    }
}

/// The plan against a report of the cluster, or else against a cluster without VIPs.
fn planned(desired: Desired, before: Option<&Reported>) -> Result<Plan, Failure> {
    if let Some(Reported { desired: Some(runs), snapshot, .. }) = before {
        return plan::against_status(desired, runs.clone(), snapshot);
    }
    let nothing = Desired { nodes: BTreeMap::new(), pools: BTreeMap::new(), ..desired.clone() };
    let plan = Plan::new(
        Forecast::new(desired, None),
        Some((Forecast::new(nothing, None), String::new())),
    );
    Ok(Plan { settings: Vec::new(), ..plan })
}

/// The faults that came with the commit, and the others.
fn faults_since(plan: &Plan, run: &Run) -> (Faults, Faults) {
    let why_unowned = |status: &VipStatus| {
        let index = plan.after.ranking.index_of(status.vip)?;
        match plan.after.placement.owner(index) {
            None if !plan.after.has_unknown_owners() => {
                Some(plan.after.why_unowned(&status.pool, status.vip))
            }
            _ => None,
        }
    };
    let before = run.before.as_ref().and_then(|it| Some((it.desired.as_ref()?, &it.snapshot)));
    let known = match before {
        Some((desired, snapshot)) => faults::find(desired, snapshot, &|_| None),
        None => Faults::new(),
    };
    let mut all = faults::find(&plan.after.desired, &run.after.snapshot, &why_unowned);
    // A service may still have been starting. Its fault counts if it lasts, or if the next change
    // touches the pool, as a revert does.
    if let Some(Reported { desired: Some(next), snapshot, .. }) = &run.successor {
        let lasting = faults::find(next, snapshot, &|_| None);
        let is_touched =
            |pool: &PoolName| next.pools.get(pool) != plan.after.desired.pools.get(pool);
        all.retain(|fault, detail| match fault {
            Fault::Vip(Trouble::Moving, _) => false,
            _ => lasting.contains_key(fault) || detail.pool.as_ref().is_none_or(is_touched),
        });
    }
    all.into_iter().partition(|(fault, _)| match fault {
        _ if run.is_same || known.contains_key(fault) => false,
        // A node is declared first and installed afterwards, so an added node's fault is expected.
        Fault::Node(node) => is_in_base(plan, node),
        _ => true,
    })
}

/// Whether the node was declared or had a seat before the commit.
fn is_in_base(plan: &Plan, node: &NodeName) -> bool {
    plan.base.as_ref().is_some_and(|(base, _)| base.desired.nodes.contains_key(node))
}

/// The gravest fault in a few words.
fn worst(faults: &Faults) -> Option<String> {
    Some(match faults.keys().next()? {
        Fault::Quorum => NO_QUORUM.to_owned(),
        Fault::Vip(trouble, _) => {
            let is_same =
                |fault: &&Fault| matches!(fault, Fault::Vip(other, _) if other == trouble);
            let vips = vip::count(faults.keys().filter(is_same).count());
            match trouble {
                Trouble::Unserved => format!("no node serves {vips}"),
                Trouble::Claimed => format!("a foreign host also answers for {vips}"),
                Trouble::Unanswered => format!("probes on the network fail for {vips}"),
                Trouble::Moving => format!("the move of {vips} has not ended"),
            }
        }
        Fault::Check(pool, _) => format!("a check of pool {pool} fails on every node"),
        Fault::Node(node) => format!("node {node} has a problem"),
    })
}

/// The owner before the commit. A moving VIP counts for its next owner, or it would seem new.
fn owner_before(status: &VipStatus) -> Option<&NodeName> {
    if status.actual.is_none() && Trouble::of(status) == Some(Trouble::Moving) {
        return status.desired.as_ref();
    }
    status.actual.as_ref()
}

fn by_address(snapshot: Option<&Snapshot>) -> BTreeMap<Vip, &VipStatus> {
    snapshot
        .iter()
        .flat_map(|snapshot| snapshot.vips.iter())
        .map(|status| (status.vip, status))
        .collect()
}

/// The VIPs that the plan moves, and those that are new, are gone or have another owner.
fn rows(plan: &Plan, run: &Run, is_final: bool) -> Vec<Row> {
    let before = by_address(run.before.as_ref().map(|before| &before.snapshot));
    let now = by_address(Some(&run.after.snapshot));
    let owner = |side: &BTreeMap<Vip, &VipStatus>, vip: &Vip| {
        side.get(vip).map(|status| status.actual.clone())
    };
    let changed =
        before.keys().chain(now.keys()).filter(|vip| owner(&before, vip) != owner(&now, vip));
    let vips: BTreeSet<Vip> =
        changed.copied().chain(plan.moves.iter().map(|one| one.vip)).collect();
    let mut gaps: BTreeMap<(Vip, Option<&NodeName>), Option<u32>> = BTreeMap::new();
    for event in &run.moves {
        for vip in &event.vips {
            let gap = gaps.entry((*vip, event.to.as_ref())).or_default();
            *gap = event.unanswered_ms.max(*gap);
        }
    }
    // A node is declared first, and installed afterwards.
    let mut idle_new_nodes = BTreeSet::new();
    if let Some(Reported { desired: Some(_), .. }) = &run.before {
        idle_new_nodes
            .extend(plan.after.desired.nodes.keys().filter(|node| !is_in_base(plan, node)));
        idle_new_nodes
            .retain(|node| now.values().all(|status| status.actual.as_ref() != Some(*node)));
    }
    let mut rows = Vec::new();
    for vip in vips {
        let old = before.get(&vip).copied();
        let new = now.get(&vip).copied();
        let Some(mut row) = compare(vip, old, new, plan, run, is_final) else { continue };
        if row.outcome == Outcome::Moved {
            row.interruption_ms = gaps.get(&(vip, row.actual.as_ref())).copied().flatten();
        }
        if row.actual.is_some()
            && let Some(planned) = &row.planned
        {
            row.awaits_new_node = idle_new_nodes.contains(planned);
        }
        rows.push(row);
    }
    rows
}

/// Compares the status of a VIP before and after the commit.
fn compare(
    vip: Vip,
    old: Option<&VipStatus>,
    new: Option<&VipStatus>,
    plan: &Plan,
    run: &Run,
    is_final: bool,
) -> Option<Row> {
    let pool = match new.or(old) {
        Some(status) => status.pool.clone(),
        None => plan.after.ranking.declaring(vip)?.clone(),
    };
    // The status lists an address for Services only while one of them has endpoints.
    let is_on_demand = plan.after.desired.pools.get(&pool).is_some_and(|it| it.is_on_demand());
    if is_on_demand && old.is_none() && new.is_none() {
        return None;
    }
    let before = old.and_then(owner_before).cloned();
    let actual = new.and_then(|status| status.actual.clone());
    let index = plan.after.ranking.index_of(vip);
    let trouble = new.and_then(Trouble::of);
    let outcome = match (&before, &actual) {
        _ if trouble == Some(Trouble::Moving) => Outcome::Moving,
        (_, None) if index.is_none() => Outcome::Removed,
        (_, None) => Outcome::Unserved,
        (None, Some(_)) => Outcome::Added,
        _ if before == actual => Outcome::Stayed,
        _ => Outcome::Moved,
    };
    let has_backup =
        index.is_some_and(|index| plan.after.placement.backups(index).next().is_some());
    let probes = match trouble {
        Some(Trouble::Claimed | Trouble::Unanswered) => Some(Probes::Failed),
        _ if actual.is_none() => None,
        _ if run.successor.is_some() || !has_backup => Some(Probes::Unknown),
        _ => Some(if is_final { Probes::NoFailure } else { Probes::Running }),
    };
    let planned = index.and_then(|index| plan.after.placement.owner(index)).cloned();
    Some(Row {
        vip,
        pool,
        before,
        planned,
        actual,
        outcome,
        interruption_ms: None,
        probes,
        awaits_new_node: false,
    })
}
