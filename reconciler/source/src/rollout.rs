//! Decides whether a valid commit may be loaded. Other clusters may have to run it first, and an
//! operator may hold it or let it pass.
//!
//! Only a new commit waits. Whatever runs continues, and a node without any desired state takes the
//! newest one.
//!
//! A cluster in `rollout.after` *proves* a commit by running it without trouble for `rollout.soak`.
//! It reports that on the status branch.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use rendezvip_manifest::desired::Rollout;
use rendezvip_status::rollout::{Awaited, Proven, Undo, Waiting};
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::Revision;

/// The evidence of another cluster about a commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// The commit changes nothing for the other cluster, compared with the commit that runs here.
    /// So there is nothing to prove.
    Unchanged,
    /// The other cluster runs the content of the commit.
    Runs(Proven),
    /// The other cluster runs this revision, whose content differs.
    Differs(Revision),
    /// The other cluster reports on the status branch, but has no soak result yet.
    Silent,
    /// No cluster of this name reports on the status branch.
    Unknown,
    /// The status branch cannot be read, for this reason.
    Unreadable(String),
}

/// The latest order of an operator, for the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// Load no new commit.
    Hold(String),
    /// This commit need not wait.
    Pass(Revision),
    /// Return to the previous manifests, and load no commit that still contains the change.
    Undo(Box<Undo>),
}

/// The reason why a commit waits during an undo.
pub(crate) fn waiting_for_revert(revision: &Revision, undo: &Undo) -> Waiting {
    let from = undo.from.short();
    let change = if undo.from.commit().is_some() { "a commit" } else { "an edit" };
    let held = format!("until {change} reverts {from}, or until `rendezvip rollout pass`");
    Waiting { revision: revision.clone(), held: Some(held), clusters: Vec::new() }
}

/// The reasons why a commit waits. `None`: the nodes may load it.
pub fn waiting(
    revision: &Revision,
    rollout: &Rollout,
    order: Option<&Order>,
    proofs: &BTreeMap<ClusterName, Proof>,
) -> Option<Waiting> {
    let held = match order {
        Some(Order::Pass(passed)) if passed == revision => return None,
        Some(Order::Undo(undo)) => return Some(waiting_for_revert(revision, undo)),
        Some(Order::Hold(why)) => {
            let why = if why.is_empty() { String::new() } else { format!(": {why}") };
            Some(format!("until `rendezvip rollout pass`{why}"))
        }
        _ if rollout.hold => Some("by `rollout.hold` in its Cluster".to_owned()),
        _ => None,
    };
    let soak = rollout.soak.as_millis().div_ceil(1_000);
    let soak = u64::try_from(soak).unwrap_or(u64::MAX);
    let mut clusters = Vec::new();
    if held.is_none() && soak > 0 {
        clusters.extend(
            rollout.after.iter().filter_map(|cluster| awaited(cluster, soak, proofs.get(cluster))),
        );
    }
    if held.is_none() && clusters.is_empty() {
        return None;
    }
    Some(Waiting { revision: revision.clone(), held, clusters })
}

/// The evidence that is still missing from a cluster.
fn awaited(cluster: &ClusterName, soak: u64, proof: Option<&Proof>) -> Option<Awaited> {
    let problem = match proof {
        Some(Proof::Unchanged) => return None,
        Some(Proof::Runs(proven)) if proven.soak.calm_seconds >= soak => return None,
        Some(Proof::Runs(Proven { soak, .. })) => {
            let why = |problem: &String| {
                format!("{problem}; `rendezvip rollout pass` lets the commit pass")
            };
            return Some(Awaited {
                cluster: cluster.clone(),
                since: Some(soak.ready_since.unwrap_or(soak.since)),
                problem: soak.problem.as_ref().map(why),
            });
        }
        None | Some(Proof::Silent) => None,
        Some(Proof::Differs(runs)) => {
            Some(format!("it runs {}, with another content", runs.short()))
        }
        Some(Proof::Unknown) => {
            Some("no cluster of this name reports on the status branch".to_owned())
        }
        Some(Proof::Unreadable(why)) => Some(format!("its status cannot be read: {why}")),
    };
    Some(Awaited { cluster: cluster.clone(), since: None, problem })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::samples::revision;
    use rendezvip_status::WallTime;
    use rendezvip_status::rollout::Soak;

    fn rollout(after: &[&str], soak: u64) -> Rollout {
        let after = after.iter().map(|name| ClusterName::new(name).unwrap()).collect();
        Rollout { after, soak: Duration::from_secs(soak), hold: false }
    }

    fn runs(calm_seconds: u64, problem: Option<&str>) -> Proof {
        let problem = problem.map(str::to_owned);
        let soak = Soak { since: WallTime::default(), ready_since: None, calm_seconds, problem };
        Proof::Runs(Proven { revision: revision(1), soak })
    }

    fn text(rollout: &Rollout, order: Option<&Order>, proofs: &[(&str, Proof)]) -> String {
        let proofs = proofs
            .iter()
            .map(|(name, proof)| (ClusterName::new(name).unwrap(), proof.clone()))
            .collect();
        let waiting = waiting(&revision(2), rollout, order, &proofs);
        let soak_seconds = rollout.soak.as_secs();
        let report = rendezvip_status::rollout::Rollout {
            after: rollout.after.clone(),
            soak_seconds,
            waiting,
            undo: None,
            hold: None,
        };
        report.sentence(Some(WallTime::from_millis(720_000))).unwrap_or_else(|| "passes".to_owned())
    }

    #[test]
    fn commit_waits_for_each_named_cluster() {
        let staging = rollout(&["staging"], 1_800);
        for (proof, expected) in [
            (Proof::Unchanged, "passes"),
            (runs(1_800, None), "passes"),
            (runs(1_800, Some("a later incident")), "passes"),
            (runs(0, None), "waits for staging: 12 of 30 min without an incident"),
            (
                runs(600, Some("edge-a went down")),
                "waits for staging: edge-a went down; `rendezvip rollout pass` lets the commit pass",
            ),
            (Proof::Silent, "waits for staging: 30 min without an incident"),
            (
                Proof::Differs(revision(1)),
                "waits for staging: it runs main@sha1:010101010101, with another content",
            ),
            (
                Proof::Unknown,
                "waits for staging: no cluster of this name reports on the status branch",
            ),
            (
                Proof::Unreadable("RV0401".to_owned()),
                "waits for staging: its status cannot be read: RV0401",
            ),
        ] {
            assert_eq!(text(&staging, None, &[("staging", proof)]), expected);
        }
        assert_eq!(
            text(&staging, None, &[]),
            "waits for staging: 30 min without an incident",
            "nobody asked yet"
        );
        let both = rollout(&["staging", "paris"], 1_800);
        let proofs = [("staging", runs(1_800, None)), ("paris", runs(0, None))];
        assert_eq!(text(&both, None, &proofs), "waits for paris: 12 of 30 min without an incident");
        assert_eq!(
            text(&both, None, &[]),
            "waits for staging: 30 min without an incident; and for paris: 30 min without an incident"
        );
    }

    /// An urgent fix says itself that it does not wait.
    #[test]
    fn commit_itself_decides() {
        assert_eq!(text(&rollout(&["staging"], 0), None, &[]), "passes");
        assert_eq!(text(&rollout(&[], 1_800), None, &[]), "passes");
        let held = Rollout { hold: true, ..rollout(&[], 0) };
        assert_eq!(text(&held, None, &[]), "is held by `rollout.hold` in its Cluster");
    }

    #[test]
    fn latest_order_comes_first() {
        let staging = rollout(&["staging"], 1_800);
        let hold = Order::Hold("holidays".to_owned());
        assert_eq!(
            text(&rollout(&["staging"], 0), Some(&hold), &[]),
            "is held until `rendezvip rollout pass`: holidays"
        );
        assert_eq!(text(&staging, Some(&Order::Pass(revision(2))), &[]), "passes");
        assert!(
            text(&staging, Some(&Order::Pass(revision(1))), &[]).starts_with("waits"),
            "that was another one"
        );
    }
}
