//! Decides what a node without a quorum changes on the status branch, and when readers believe it.
//!
//! Such a node writes a report of its own, and a notice on the page. It also writes the owners if
//! its report leads, and the nodes out of its reach cannot have a quorum. The next status of a
//! quorum removes all reports.
//!
//! Each decision uses the files of the parent commit. The server refuses the push if the branch has
//! moved since, so a late report cannot undo what a quorum wrote about the voters or a soak.

mod merge;
mod notice;
mod report;
mod subject;

pub use report::{FOLDER, Observation, vacate};
pub(crate) use subject::entries;

use serde::{Deserialize, Serialize};

use super::files::{self, Files, SUMMARY};
use super::snapshot::{MemberState, Snapshot};
use super::votes::Votes;
use super::{rollout, voters};
use rendezvip_membership::record::TieRecord;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::Reason;
use report::{LoneReport, Reports};

/// The time that a node has to confirm its claims. It covers the 90 s between the checks of an
/// idle node, and a slow push.
const CONFIRM_MILLIS: u64 = 110_000;

/// The request of a node without a quorum to write the status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoneWrite {
    /// The content of the node's report.
    pub sees: Observation,
    /// Whether the nodes out of reach could have a quorum or the ticket, as far as the node knows.
    pub others_may_decide: bool,
    /// Whether the node has committed this very report since it lost its quorum.
    pub is_repeat: bool,
    /// Whether to commit even after a slow fetch, during which the quorum may have returned.
    pub may_be_late: bool,
}

/// The part of the status that a commit replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All files, and the manifests beside them.
    Everything,
    /// Only the reports of nodes without a quorum, and the top of the page.
    Report,
}

/// The files without the reports and their notice.
pub(super) fn without_reports(files: &Files) -> Files {
    let mut files = files.clone();
    files.retain(|path, _| !report::is_report(path));
    if let Some(page) = files.get_mut(SUMMARY) {
        notice::remove(page);
    }
    files
}

/// Whether a node without a quorum has written to these files.
pub fn has_reports(files: &Files) -> bool {
    files.keys().any(|path| report::is_report(path))
}

/// Applies the reports that count to `status`, which is parsed from the same files.
pub fn apply(files: &Files, status: &mut Snapshot) {
    let mut reports = report::parse(files);
    if !reports.is_empty() && is_from_quorum(files, &reports, status) {
        reports.retain(|node, report| !is_known_absent(node, &report.sees, status));
    }
    if let Some((author, report)) = merge::leading(&reports) {
        report.apply(author, reports.len() == 1, status);
        merge::add_others(&reports, status);
    }
}

/// Says whose view a status is, if that node has no quorum.
pub fn caveat(status: &Snapshot) -> Option<String> {
    let reasons = [Reason::NoQuorum, Reason::ServedAlone, Reason::NothingActivated];
    let lacks_quorum = status.findings.iter().any(|finding| reasons.contains(&finding.reason));
    lacks_quorum.then(|| format!("{} reports without a quorum", status.node))
}

/// Whether the nodes that `status` lists as alive had a quorum when they wrote it.
fn is_from_quorum(files: &Files, reports: &Reports, status: &Snapshot) -> bool {
    if reports.values().any(|report| report.wrote_owners) {
        return false;
    }
    let mut alive = status.members.iter().filter(|member| member.state == MemberState::Alive);
    if alive.any(|member| member.tie.as_ref().is_some_and(TieRecord::decides_alone)) {
        return true;
    }
    let voters = match voters::recorded(files) {
        Some(recorded) => recorded.voters,
        None => status.members.iter().map(|member| member.node.clone()).collect(),
    };
    Votes::among(&voters, |node| status.is_alive(node)).has_quorum()
}

/// Whether the status of a quorum already lists the author's whole side as absent.
///
/// A node that starts and misses the winner of a tie is always listed so. Its report counts all the
/// same, because it is the only sign that the winner has failed too.
fn is_known_absent(author: &NodeName, sees: &Observation, status: &Snapshot) -> bool {
    !sees.awaits_winner && sees.alive().chain([author]).all(|node| !status.is_alive(node))
}

/// Whether two versions of the files agree on everything that nodes act on.
pub fn have_same_decisions(one: &Files, other: &Files) -> bool {
    let soak = |files: &Files| rollout::proven(files.get(rollout::FILE)?);
    one.get(voters::FILE) == other.get(voters::FILE) && soak(one) == soak(other)
}

impl LoneWrite {
    /// The request of a node that stops while a peer out of its reach reports that it serves.
    pub(super) fn of_stop(previous: &Files, snapshot: &Snapshot) -> Option<Self> {
        let is_served_elsewhere = report::parse(previous).iter().any(|(node, report)| {
            let is_out_of_reach = snapshot.member(node).is_some_and(|peer| peer.is_silent());
            is_out_of_reach && report.wrote_owners && report.sees.has_claims()
        });
        is_served_elsewhere.then(|| Self {
            sees: Observation::of(snapshot, false),
            others_may_decide: false,
            is_repeat: false,
            may_be_late: true,
        })
    }

    /// The next files, or `None` if the node leaves the branch alone. A node that writes the owners
    /// gets the other reports added to its `snapshot`, for which `render` returns all files.
    pub(super) fn update(
        &self,
        previous: &Files,
        snapshot: &mut Snapshot,
        render: impl FnOnce(&Snapshot) -> Files,
    ) -> Option<(Files, Scope)> {
        let me = &snapshot.node.clone();
        let earlier = report::parse(previous);
        let mut status = files::parse(previous, me.clone(), snapshot.at).ok()?;
        let is_overruled =
            is_known_absent(me, &self.sees, &status) || (self.is_repeat && earlier.is_empty());
        if is_overruled && is_from_quorum(previous, &earlier, &status) {
            return None;
        }
        let allowed = self.scope(previous, &earlier, snapshot)?;
        let mut reports = earlier.clone();
        self.drop_unconfirmed(&mut reports, snapshot);
        self.enter(&mut reports, snapshot);
        let is_running = self.sees.is_alive(me);
        let leads = if is_running {
            merge::leading(&reports)?.0 == me
        } else {
            !reports.iter().any(|(node, report)| node != me && report.sees.has_claims())
        };
        let scope = if leads { allowed } else { Scope::Report };
        if leads {
            reports.get_mut(me)?.wrote_owners = scope == Scope::Everything;
        }
        let mut files = match scope {
            Scope::Everything => {
                if !is_running {
                    reports.clear();
                }
                merge::add_others(&reports, snapshot);
                render(snapshot)
            }
            Scope::Report => without_reports(previous),
        };
        let is_doubted = reports
            .get(me)
            .is_some_and(|own| reports.values().any(|other| own.is_doubted_by(other)));
        if !is_doubted && reports == earlier && files == without_reports(previous) {
            return None;
        }
        if is_doubted {
            confirm(&mut reports, me);
        }
        files.extend(report::render(&reports));
        if scope == Scope::Report {
            apply(&files, &mut status);
            notice::replace_verdict(files.get_mut(SUMMARY)?, &status);
        }
        notice::add(files.get_mut(SUMMARY)?, &reports);
        have_same_decisions(&files, previous).then_some((files, scope))
    }

    /// How much the node may write. `None` if the branch has no status that its report corrects.
    fn scope(&self, previous: &Files, reports: &Reports, snapshot: &Snapshot) -> Option<Scope> {
        // The operator needs the command that ends the wait, even if no quorum has ever written.
        let overwrites_nobody =
            previous.is_empty() || reports.get(&snapshot.node).is_some_and(|own| own.wrote_owners);
        if self.sees.awaits_winner && overwrites_nobody {
            return Some(Scope::Everything);
        }
        let misses_recorded_quorum = voters::recorded(previous).is_some_and(|recorded| {
            Votes::among(&recorded.voters, |node| {
                *node != snapshot.node && !self.sees.is_alive(node)
            })
            .has_quorum()
        });
        if !self.others_may_decide && !misses_recorded_quorum && snapshot.digest.is_some() {
            return Some(Scope::Everything);
        }
        previous.contains_key(SUMMARY).then_some(Scope::Report)
    }

    /// Removes the claims that their authors have not confirmed in time. A node that stops cannot
    /// wait for that. An author that still runs finds its report missing, and writes it again.
    fn drop_unconfirmed(&self, reports: &mut Reports, snapshot: &Snapshot) {
        let Some(own) = reports.get(&snapshot.node).cloned() else { return };
        let waited = snapshot.at.as_millis().abs_diff(own.since.as_millis());
        if waited >= CONFIRM_MILLIS || !self.sees.is_alive(&snapshot.node) {
            reports.retain(|_, report| !report.is_doubted_by(&own));
        }
    }

    /// Enters the node's report if it is news. After a reboot, even an equal report is news to the
    /// other authors, because they may have died meanwhile.
    fn enter(&self, reports: &mut Reports, snapshot: &Snapshot) {
        let is_equal = reports.get(&snapshot.node).is_some_and(|own| own.sees == self.sees);
        if is_equal && (self.is_repeat || reports.len() == 1) {
            return;
        }
        let sequence = highest_sequence(reports).saturating_add(1);
        // One node reports for its side. Nodes that disagree about that must not take turns.
        if !self.is_repeat {
            reports.retain(|node, _| !self.sees.is_alive(node));
        }
        let report = LoneReport {
            sequence,
            confirms: None,
            since: snapshot.at.whole_second(),
            wrote_owners: false,
            sees: self.sees.clone(),
        };
        reports.insert(snapshot.node.clone(), report);
    }
}

fn highest_sequence(reports: &Reports) -> u64 {
    reports.values().map(|report| report.sequence).max().unwrap_or_default()
}

/// Gives the writer's report the highest sequence, which shows the others that its author runs.
fn confirm(reports: &mut Reports, writer: &NodeName) {
    let highest = highest_sequence(reports);
    if let Some(own) = reports.get_mut(writer)
        && own.sequence < highest
    {
        own.confirms = Some(own.changed());
        own.sequence = highest.saturating_add(1);
    }
}
