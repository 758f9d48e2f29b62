//! Finds everything that keeps a node from being ready, and derives its conditions. The daemon and
//! the simulator both call [`Readiness::of`]. Single VIPs are judged by their rows in the status.

use std::collections::BTreeSet;

use super::report::Report;
use rendezvip_manifest::desired::Partition;
use rendezvip_membership::protocol::NoVote;
use rendezvip_membership::record::TieRecord;
use rendezvip_source::{Source, undeclared};
use rendezvip_status::capacity::named;
use rendezvip_status::condition::{Condition, ConditionType, Truth};
use rendezvip_status::finding::{Finding, Subject};
use rendezvip_status::snapshot::MemberState;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::{count, some};

/// The facts about a node that its engine does not have.
#[derive(Default)]
pub struct Surroundings<'a> {
    /// The source of the manifests. A simulated node may have none.
    pub source: Option<&'a Source>,
    /// The ways in which the roster keeps the node from serving.
    pub roster: Vec<Finding>,
    /// Services that are down although no VIP shows it.
    pub services: Vec<Finding>,
}

/// The conditions of a node, and the findings behind them.
#[derive(Debug)]
pub struct Readiness {
    /// Ready comes first.
    pub conditions: Vec<Condition>,
    /// All findings against Ready, apart from a refusal of the source.
    pub findings: Vec<Finding>,
}

impl Readiness {
    /// Judges a node at the time `wall`.
    pub fn of(report: &Report, surroundings: Surroundings<'_>, wall: WallTime) -> Self {
        let Surroundings { source, roster, services } = surroundings;
        let mut conditions = match source {
            Some(source) => source.conditions(wall),
            None => vec![Condition::new(ConditionType::Ready, Truth::True, "Running", "", wall)],
        };
        let ready = &mut conditions[0];
        let is_new = ready.reason == Reason::NothingActivated.as_str();

        // Ready takes the first reason, so causes come before their effects.
        let mut findings = Vec::new();
        findings.extend(older_manifests(report, source));
        findings.extend(roster);
        findings.extend(served_alone(report));
        findings.extend(waiting_voters(report));
        findings.extend(waiting_pools(report));
        findings.extend(source.and_then(|source| not_declared(report, source)));
        findings.extend(no_quorum(report, is_new));
        findings.extend(undefined_check(report));
        findings.extend(of_live_nodes(report, Reason::AllChecksFailing));
        findings.extend(of_live_nodes(report, Reason::HostDrift));
        findings.extend(services);

        let is_refused = ready.is_bad() && !is_new;
        if !is_refused && let Some(first) = findings.first() {
            *ready = Condition::not_ready(first, wall);
        }
        Self { conditions, findings }
    }
}

/// The cluster or this node runs earlier manifests than a node has served.
fn older_manifests(report: &Report, source: Option<&Source>) -> Option<Finding> {
    // Only a node that has the later revision can name the missing VIPs, so all notes count.
    if let Some(finding) = of_live_nodes(report, Reason::RolledBack) {
        return Some(finding);
    }
    if let Some(note) = source.and_then(Source::rollback_note).or_else(|| report.waiting_note()) {
        return Some(note.into());
    }
    if report.view.is_some() {
        return None;
    }
    // A stale peer that has taken over keeps this node out of its view.
    let heard = report.nodes.keys().filter(|name| !report.missing.contains(name));
    of_notes(report, heard, Reason::RolledBack)
}

fn of_live_nodes(report: &Report, reason: Reason) -> Option<Finding> {
    let live = report.nodes.iter().filter(|(name, known)| {
        known.state == MemberState::Alive
            || report.alone.as_ref().is_some_and(|alone| alone.nodes.contains(*name))
    });
    of_notes(report, live.map(|(name, _)| name), reason)
}

/// One finding for the notes with this reason that these nodes have.
fn of_notes<'a>(
    report: &Report,
    nodes: impl Iterator<Item = &'a NodeName>,
    reason: Reason,
) -> Option<Finding> {
    let mut affected = Vec::new();
    let mut messages = Vec::new();
    for node in nodes {
        if let Some(message) = report.note_of(node, &reason) {
            affected.push(node.clone());
            messages.push(format!("{node}: {message}"));
        }
    }
    if affected.is_empty() {
        return None;
    }
    Some(Finding::new(reason, messages.join("; ")).about(Subject::Nodes(affected)))
}

fn not_declared(report: &Report, source: &Source) -> Option<Finding> {
    let (revision, _) = source.loaded()?;
    let problem = undeclared(&report.node, revision, &report.newest.as_ref()?.desired)?;
    Some(Finding::new(Reason::NotDeclared, problem.to_string()))
}

fn undefined_check(report: &Report) -> Option<Finding> {
    let undefined = report.undefined_checks().into_iter().find(|check| check.is_everywhere)?;
    Some(Finding::new(Reason::UndefinedCheck, undefined.to_string()))
}

fn served_alone(report: &Report) -> Option<Finding> {
    let alone = report.alone.as_ref()?;
    let served = || alone.may_be_alone.iter().filter_map(|vip| alone.owner(*vip));
    let owners: BTreeSet<&NodeName> = served().collect();
    let mut message = match owners.len() {
        0 => "no reachable node can serve the `available` pools".to_owned(),
        number => format!(
            "{} {} {} without quorum",
            some(&owners, usize::MAX),
            if number == 1 { "serves" } else { "serve" },
            count(served().count(), "VIP")
        ),
    };
    if !owners.is_empty() && report.may_have_rival() {
        message += "; two owners are possible";
    }
    Some(match report.note_of(&report.node, &Reason::HeartbeatsBlocked) {
        Some(cause) => Finding::new(Reason::ServedAlone, format!("{cause}; {message}")),
        None => Finding::new(Reason::ServedAlone, message).with_remedy(way_to_quorum(report)),
    })
}

/// The pools that the node does not serve without a quorum.
fn strict_pools(report: &Report) -> BTreeSet<PoolName> {
    let mut strict = BTreeSet::new();
    for generation in report.generation.iter().chain(&report.newest) {
        for (name, pool) in &generation.desired.pools {
            // A pair keeps serving a pool until the change to `strict` is in force.
            let is_served =
                pool.addresses.first().is_some_and(|it| report.alone_for(*it).is_some());
            if pool.partition == Partition::Strict && !is_served {
                strict.insert(name.clone());
            }
        }
    }
    strict
}

/// The remedy for a missing quorum. `form` risks a second cluster, so the remedy names it only if
/// something waits: a strict pool, a change of the nodes, or a new node that cannot serve alone.
/// Without strict pools, a roster forms the cluster again by itself.
fn way_to_quorum(report: &Report) -> String {
    let attendance = &report.attendance;
    let has_roster = report.newest.as_ref().is_some_and(|newest| newest.desired.has_roster());
    if has_roster && strict_pools(report).is_empty() {
        return attendance.remedy_without_form();
    }
    let is_newcomer = report.alone.is_none() && attendance.empty.contains(&report.node);
    attendance
        .remedy(is_newcomer || attendance.changes_voters() || !strict_pools(report).is_empty())
}

/// `is_new` says that no revision has ever taken effect on the node.
fn no_quorum(report: &Report, is_new: bool) -> Option<Finding> {
    let lacks = |reason, message: &str| {
        Some(Finding::new(reason, message).with_remedy(way_to_quorum(report)))
    };
    if report.alone.is_some() {
        let strict = strict_pools(report);
        if !strict.is_empty() {
            let message = format!("this node needs a quorum to serve {}", named(&strict));
            return lost_tie(report).or_else(|| lacks(Reason::NoQuorum, &message));
        }
        if report.attendance.changes_voters() {
            return lacks(Reason::WaitsForSuccessor, "the change of the nodes needs a quorum");
        }
        return None;
    }
    if let Some(finding) = later_voters(report) {
        return Some(finding);
    }
    let empty = report.without_vote.iter().find(|(_, why)| **why == NoVote::EmptyDisk);
    if !report.established
        && let Some((name, why)) = empty
    {
        return lacks(Reason::NoQuorum, &format!("{name} does not vote: {why}"));
    }
    if let Some(finding) = lost_tie(report) {
        return Some(finding);
    }
    if report.view.is_none() {
        if is_new && report.newest.is_none() {
            return None;
        }
        // After a restart the last good state counts as running, although nothing is served yet.
        let reason = if is_new { Reason::NothingActivated } else { Reason::NoQuorum };
        let message = "this node has not joined the cluster since it started, and serves no VIP";
        return lacks(reason, message);
    }
    if let Some((heard, all)) = report.too_few {
        let message = format!(
            "this node reaches {heard} of {all} nodes, itself included, which is no quorum: it \
             takes over no VIP; the others continue without it, or are down"
        );
        return lacks(Reason::NoQuorum, &message);
    }
    let has_left = report.nodes.get(&report.node).is_some_and(|me| me.state == MemberState::Left);
    if report.lease || report.established || has_left {
        return None;
    }
    let message = "no quorum acknowledges the heartbeats of this node, so it takes over no VIP";
    lacks(Reason::NoQuorum, message)
}

/// The cluster has continued with other voters.
fn later_voters(report: &Report) -> Option<Finding> {
    let (message, condition) = if let Some(peer) = &report.yielded_to {
        let message = format!(
            "{peer} runs the cluster with later voters, as after `rendezvip form`, so this node \
             has stopped to avoid split brain; it joins once it has the newest manifests, if they \
             declare it"
        );
        (message, "if those voters are off for good")
    } else if !report.superseded_by.is_empty() && !report.established {
        let message = format!(
            "by the status branch, the cluster went on with {} as voters, which may run out of \
             reach: this node takes nothing over until it reaches them",
            some(&report.superseded_by, usize::MAX)
        );
        (message, "if they are off for good or lost their disks")
    } else {
        return None;
    };
    let remedy = format!("{condition}, {}", report.attendance.form_instruction());
    Some(Finding::new(Reason::NoQuorum, message).with_remedy(remedy))
}

/// A node of a pair with `tieBreaker: git` misses its peer, and does not have the ticket.
fn lost_tie(report: &Report) -> Option<Finding> {
    let tie = report.tie.as_ref()?;
    if report.established || report.missing.is_empty() {
        return None;
    }
    if let Some(claimant) = &report.ticket_claimant {
        let message = format!(
            "{claimant} has won the tie and may still serve, so this node serves no `strict` pool"
        );
        let remedy = format!(
            "reconnect or start {claimant}; if it is off and stays off, run `rendezvip form \
             --nodes {}`",
            report.node
        );
        return Some(Finding::new(Reason::NoQuorum, message).with_remedy(remedy));
    }
    let Some(reason) = tie.warning() else {
        let message = "its peer is unreachable, and this node has not won the tie yet";
        return Some(Finding::new(Reason::NoQuorum, message));
    };
    let message = format!("its peer is unreachable, and this node cannot win the tie: {reason}");
    Some(Finding::new(Reason::NoQuorum, message).with_remedy(way_to_quorum(report)))
}

/// The newest manifests wait for a node that can serve a pool.
fn waiting_pools(report: &Report) -> Option<Finding> {
    let (pool, nodes) = report.waits_for.first_key_value()?;
    let more = match report.waits_for.len() - 1 {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    let message = format!(
        "the newest manifests replace all nodes that have pool {pool}{more}, and wait until one of \
         the new can: {}",
        some(nodes, usize::MAX)
    );
    Some(Finding::new(Reason::WaitsForSuccessor, message))
}

/// A commit declares other nodes, and this one has only won a tie.
fn waiting_voters(report: &Report) -> Option<Finding> {
    if !report.tie.as_ref().is_some_and(TieRecord::decides_alone) {
        return None;
    }
    let view = report.view.as_ref()?;
    let voters = &view.configuration().current;
    let declared = report.newest.as_ref()?.names();
    let away = voters.iter().find(|name| !view.members().contains_key(*name))?;
    if **voters == declared {
        return None;
    }
    let names: Vec<&str> = declared.iter().map(NodeName::as_str).collect();
    let message = format!(
        "the newest commit declares other nodes, and the voters do not change without {away}"
    );
    let remedy = format!(
        "start {away}; if it is off and stays off, run `rendezvip form --nodes {}`",
        names.join(",")
    );
    Some(Finding::new(Reason::WaitsForSuccessor, message).with_remedy(remedy))
}
