//! Judges a cluster by its status, for the command line, both pages, the metrics and the
//! simulator.
//!
//! The files beside this one return findings and change nothing. This file puts the findings in
//! order. A status from the branch gets the same verdict with fewer
//! details.

mod absences;
mod cluster;
mod headline;
mod nodes;
mod remedies;
mod vips;

pub use absences::Silence;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::capacity::Rank;
use super::condition::ConditionType;
use super::finding::{Assessment, Finding, has};
use super::snapshot::{MemberState, Snapshot};
use super::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Grade, Reason};
use rendezvip_types::revision::with_short_hashes;
use rendezvip_types::vip::Vip;

/// Maximum number of nodes, pools or VIPs that a sentence names.
const MAX_NAMED: usize = 3;

/// Facts beyond the status that make causes more precise. They never change the grade.
pub struct Details<'a> {
    /// The time from which ages are counted.
    pub now: WallTime,
    /// The way in which each silent peer fails to answer.
    pub silences: &'a BTreeMap<NodeName, Silence>,
    /// The ranking of a VIP, or nothing if it is unknown. Only a few unserved VIPs need one.
    pub ranking: &'a dyn Fn(Vip) -> Vec<Rank>,
}

/// The verdict on a status.
pub fn assess(snapshot: &Snapshot) -> Assessment {
    let silences = &BTreeMap::new();
    assess_with(snapshot, &Details { now: snapshot.at, silences, ranking: &|_| Vec::new() })
}

/// Like [`assess`], with more precise causes.
pub fn assess_with(snapshot: &Snapshot, details: &Details<'_>) -> Assessment {
    let of_cluster = cluster::findings(snapshot);
    if has(&of_cluster, &Reason::NotDeclared) && is_outside(snapshot) {
        return of_idle_node(snapshot, of_cluster);
    }
    let is_alone = has(&of_cluster, &Reason::ServedAlone);
    let lacks_quorum = has(&of_cluster, &Reason::NoQuorum) || has(&of_cluster, &Reason::NoLink);
    let mut absent = absences::findings(snapshot, details);
    if lacks_quorum {
        // A node that drops out says goodbye too, although its daemon still runs.
        absent.retain(|finding| !finding.nodes().contains(&snapshot.node));
    }

    // Among findings of one grade, the earlier one gives the headline and the next step.
    let mut findings = vips::findings(snapshot, details, lacks_quorum);
    findings.extend(of_cluster);
    if is_alone && !absent.is_empty() {
        // `available` pools are meant to outlive a quorum, so the absent peer is the news.
        absences::advise_joining_peers(&mut absent, &findings);
        findings.retain(|finding| finding.reason != Reason::ServedAlone);
        findings.extend(absent);
        findings.extend(absences::possible_second_owner(snapshot));
    } else {
        findings.extend(absent);
        if !lacks_quorum {
            findings.extend(cluster::missing_redundancy(snapshot));
        }
    }
    findings.extend(cluster::waiting_changes(snapshot, details.now));
    findings.extend(nodes::problems(snapshot, &findings));
    findings.extend(nodes::drains(snapshot));
    findings.extend(nodes::failbacks(snapshot));
    findings.extend(nodes::limit(snapshot));
    findings.sort_by_key(|finding| Reverse(finding.reason.grade()));

    for finding in &mut findings {
        if finding.remedy.is_none() {
            finding.remedy = remedies::usual(snapshot, finding);
        }
    }
    // A peer that runs needs its network fixed. `form` would start a second cluster beside it.
    let next = absences::blame_wrong_bind(snapshot, &mut findings)
        .or_else(|| absences::network_remedy(snapshot, details))
        .or_else(|| findings.iter().find_map(|finding| finding.remedy.clone()));
    let headline = headline::of(snapshot, &findings, is_alone);
    conclude(snapshot, headline, findings, next)
}

/// Whether the node is neither declared nor in a quorum. Its peers then send it nothing, so its
/// status says nothing about them.
pub fn is_idle(snapshot: &Snapshot, assessment: &Assessment) -> bool {
    assessment.has(&Reason::NotDeclared) && is_outside(snapshot)
}

fn is_outside(snapshot: &Snapshot) -> bool {
    let has_quorum = match &snapshot.view {
        Some(view) => view.established,
        // The status branch has no view.
        None => snapshot.members.iter().any(|member| member.state == MemberState::Alive),
    };
    !has_quorum && snapshot.vips.iter().all(|vip| vip.actual.as_ref() != Some(&snapshot.node))
}

fn of_idle_node(snapshot: &Snapshot, mut findings: Vec<Finding>) -> Assessment {
    findings.retain(|finding| finding.reason.grade() == Grade::Warning);
    findings.dedup_by_key(|finding| finding.reason.clone());
    let place = match snapshot.roster {
        Some(_) => "a node with a seat",
        None => "a declared node, or declare this one",
    };
    let headline = format!("{} is idle, and does not know the state of the cluster", snapshot.node);
    conclude(snapshot, headline, findings, Some(format!("run `rendezvip status` on {place}")))
}

fn conclude(
    snapshot: &Snapshot,
    headline: String,
    mut findings: Vec<Finding>,
    next: Option<String>,
) -> Assessment {
    // A cluster that is not ready is never green, whichever reason another build gives.
    let is_ready = snapshot.bad_condition(ConditionType::Ready).is_none();
    let mut grade = if is_ready { Grade::Ok } else { Grade::Warning };
    for finding in &mut findings {
        grade = grade.max(finding.reason.grade());
        finding.message = sentence(snapshot, &finding.message);
    }
    Assessment { grade, headline: headline + ".", findings, next }
}

/// A message with short hashes, a full stop, and a capital letter unless it begins with a name.
fn sentence(snapshot: &Snapshot, message: &str) -> String {
    let mut text = with_short_hashes(message.trim_end().trim_end_matches('.')) + ".";
    let word = text.split(' ').next().unwrap_or_default();
    let is_name = word == "git"
        || word == snapshot.node.as_str()
        || snapshot.members.iter().any(|member| member.node.as_str() == word);
    if !is_name && !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase()) {
        text[..1].make_ascii_uppercase();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::condition::{Condition, Truth};
    use super::super::samples::{after_a_death, snapshot};
    use super::super::snapshot::VipState;
    use super::*;
    use rendezvip_types::note::Note;

    fn not_ready(reason: &str, message: &str) -> Snapshot {
        let mut status = snapshot();
        status.conditions[0] =
            Condition::new(ConditionType::Ready, Truth::False, reason, message, status.at);
        status
    }

    #[test]
    fn healthy_cluster_needs_one_line() {
        let Assessment { grade, headline, findings, next } = assess(&snapshot());
        assert_eq!((grade, headline.as_str()), (Grade::Ok, "All 4 VIPs are served."));
        assert_eq!((findings, next), (Vec::new(), None));
    }

    #[test]
    fn unready_cluster_is_never_green() {
        for reason in Reason::ALL.iter().map(Reason::as_str).chain(["Eclipsed"]) {
            assert_ne!(assess(&not_ready(reason, "")).grade, Grade::Ok, "{reason}");
        }
    }

    /// The address has left its pool, so no VIP shows the outage. `Ready` has only one reason.
    #[test]
    fn refused_commit_hides_no_outage() {
        let mut status = not_ready("InvalidManifests", "refused");
        status.findings.push(Finding::new(Reason::ServiceUnserved, "no pool has the address"));
        let found = assess(&status);
        assert_eq!((found.grade, &*found.headline), (Grade::Critical, "A Service is not served."));

        let service = |address: &str| {
            let row = format!(
                r#"{{"name": "a/b", "policy": "Local", "addresses": ["{address}"], "hasEndpoints": true}}"#
            );
            serde_json::from_str(&row).unwrap()
        };
        let addresses = ["10.9.0.1", "10.9.0.2", "10.99.0.100"];
        status.services = Some(Arc::new(addresses.map(service).into()));
        assert_eq!(assess(&status).headline, "2 Services are not served.");
    }

    /// keepalived still serves the address, so clients notice nothing.
    #[test]
    fn claimed_vip_is_not_called_down() {
        let mut status = snapshot();
        let vip = &mut Arc::make_mut(&mut status.vips)[0];
        vip.actual = None;
        vip.state = VipState::Conflict;
        let found = assess(&status);
        assert_eq!(found.grade, Grade::Critical);
        assert!(found.findings[0].message.contains("nodes cannot take"), "{found:?}");
        assert!(found.next.unwrap().contains("keepalived"));
    }

    #[test]
    fn refusal_appears_once_with_short_hash() {
        let problem = "RV0410: a.yaml:1:1: wrong";
        let message = format!("main@sha1:{} is refused: {problem}", "ab".repeat(20));
        let mut status = not_ready("InvalidManifests", &message);
        status.conditions[2] = Condition {
            kind: ConditionType::Stalled,
            status: Truth::True,
            ..status.conditions[0].clone()
        };
        for member in &mut status.members {
            member.add_notes([Note::new(Reason::Stalled, problem)]);
        }
        let messages: Vec<_> = assess(&status).findings.into_iter().map(|it| it.message).collect();
        assert_eq!(messages, [format!("main@sha1:abababababab is refused: {problem}.")]);
    }

    #[test]
    fn lone_node_names_the_way_for_a_joining_peer() {
        let remedy = "give this node and edge-c the same manifests";
        let mut status = snapshot();
        status.members[2].state = MemberState::Dead;
        status.members[2].joining = true;
        status.findings.push(Finding::new(Reason::ServedAlone, "alone").with_remedy(remedy));
        assert_eq!(assess(&status).next.as_deref(), Some(remedy));
    }

    #[test]
    fn lasting_move_is_an_outage() {
        for (mut status, grade) in
            [(snapshot(), Grade::Warning), (after_a_death(), Grade::Critical)]
        {
            let vip = &mut Arc::make_mut(&mut status.vips)[1];
            vip.actual = None;
            vip.state = VipState::Moving;
            assert_eq!(assess(&status).grade, grade);
        }
    }

    #[test]
    fn every_problem_of_a_node_has_a_remedy() {
        let passing = [Reason::Moving, Reason::AwaitsOwner];
        for reason in Reason::ALL.iter().filter(|reason| !passing.contains(reason)) {
            let mut status = snapshot();
            status.members[0].add_notes([Note::new(reason.clone(), "ü")]);
            let found = assess(&status);
            assert_eq!(found.grade, reason.grade(), "{reason}");
            assert_eq!(found.next.is_some(), found.grade != Grade::Ok, "{reason}");
        }
    }

    #[test]
    fn absent_server_needs_no_permission() {
        for (error, remedy) in [("RV0401: refused", "restore"), ("RV0421: declined", "allow")] {
            let mut status = snapshot();
            status.members[0].add_notes([Note::new(Reason::StatusNotWritten, error)]);
            assert!(assess(&status).next.unwrap().starts_with(remedy), "{error}");
        }
    }
}
