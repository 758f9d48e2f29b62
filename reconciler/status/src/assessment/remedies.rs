//! Names the operator's next step for each reason. `docs/reasons.md` has the longer form.

use super::MAX_NAMED;
use crate::condition::ConditionType;
use crate::finding::{Finding, Subject};
use crate::snapshot::{MemberState, MemberStatus, Snapshot};
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::some;

/// The remedy for a finding that brings none. `None` if the state is intended, or ends by itself.
pub(super) fn usual(snapshot: &Snapshot, finding: &Finding) -> Option<String> {
    let node = match finding.nodes() {
        [] => "the affected node".to_owned(),
        nodes => some(nodes, MAX_NAMED),
    };
    Some(match &finding.reason {
        Reason::Drained
        | Reason::CheckFailed
        | Reason::Unschedulable
        | Reason::NodesUndeclared
        | Reason::NoForwarding
        | Reason::AwaitsOwner
        | Reason::Moving
        | Reason::Fetching
        | Reason::Activating
        | Reason::RolloutWaits
        | Reason::FailbackPending => return None,

        Reason::Left => format!("start rendezvip on {node}, unless it is already restarting"),
        Reason::Dead | Reason::Suspect => {
            format!("check that {node} is on; if it is, check its daemon, link and firewall")
        }
        Reason::Joining => format!("if this lasts, run `rendezvip status` on {node}"),
        Reason::ClaimedTwice => "reconnect these nodes, or stop all but one".to_owned(),
        Reason::Stopped => "start the nodes".to_owned(),
        Reason::NoQuorum | Reason::ServedAlone | Reason::NothingActivated => {
            "start or reconnect the missing nodes; if all run, use `rendezvip doctor`".to_owned()
        }

        Reason::Behind | Reason::RolledBack => for_differing_manifests(snapshot, finding, &node),
        Reason::Stalled => format!("run `rendezvip status` on {node}, and correct that error"),
        Reason::HoldMissed => {
            "run `rendezvip undo`, or accept the change with `rendezvip rollout hold`".to_owned()
        }
        Reason::Undone if snapshot.follows_git() => "merge a revert of the undone commit".into(),
        Reason::Undone => "restore the earlier manifests on all nodes".to_owned(),
        Reason::FormerDefaults => {
            "add `activeActive: true` or `together: false` to that pool, or split it".to_owned()
        }
        Reason::WaitsForSuccessor => "start the new nodes, and check their services".to_owned(),
        Reason::NotDeclared => {
            "declare this node, correct `node:` in its node configuration, or stop its daemon"
                .to_owned()
        }
        Reason::StatusNotWritten if is_server_away(finding) => {
            format!("restore the access of {node} to git, which `rendezvip doctor` tests")
        }
        Reason::StatusNotWritten => format!("allow {node} to push to the status branch"),

        Reason::NameShared => "shut one of the two machines down, or rename it".to_owned(),
        Reason::ProtocolSkew => {
            "upgrade one release at a time: see `rendezvip explain RV0710`".to_owned()
        }
        Reason::AddressMissing | Reason::NewAddressMissing => {
            format!("add the address to {node}, or correct its Node in the manifests")
        }
        Reason::HostDrift | Reason::HostSetting => {
            format!("correct that on {node}; `rendezvip doctor` there checks the host")
        }
        Reason::BadLink | Reason::PathDown | Reason::NoLink => {
            format!("check the cables and switch ports of {node}")
        }
        Reason::Unsteady => format!("check the cable, the switch port and the load of {node}"),
        Reason::HeartbeatsBlocked => "open the gossip port (UDP) on both hosts".to_owned(),
        Reason::NoGateway => format!("check the default gateway of {node}"),
        Reason::BackupFailed => format!("fix the script on {node}, and run `rendezvip resume`"),
        Reason::BackupPending => format!("wait for the backup script on {node}"),
        Reason::HookFailed => format!("fix the hook on {node}, and run it by hand"),
        Reason::ForwardingBlocked | Reason::ForwardingDoubtful => {
            format!("remove the obstacle, and run `rendezvip doctor --retry-forwarding` on {node}")
        }
        Reason::ClockDiffers => "run NTP on all nodes".to_owned(),
        Reason::RemovedFromOutside => {
            format!("if this recurs, tell the network manager of {node} to leave the VIPs alone")
        }

        Reason::UndefinedCheck => {
            "correct the check's name, or define it in the node configuration".to_owned()
        }
        Reason::AllChecksFailing => "fix the service, or correct the check".to_owned(),
        Reason::NotOffered | Reason::Refused | Reason::Unowned | Reason::NotRedundant => {
            format!("fix that cause on {node}")
        }
        Reason::ForeignClaim => {
            "on the host with that MAC address, stop the program that sets the VIP, such as \
             keepalived, or remove the VIP"
                .to_owned()
        }
        Reason::Unresolved => "check the owner's switch port, and any router named above".into(),
        Reason::FailbackBlocked => {
            format!("drain all nodes but {node}, resume them, and give the manual pool `together`")
        }

        Reason::ApiServer => format!("check the API server, and the token of {node}"),
        Reason::KubeProxy => format!("read the log of kube-proxy on {node}"),
        Reason::NodesMissing => "run `rendezvip node sync --from-kubernetes`".to_owned(),
        Reason::ServiceUnserved => "follow the events in `kubectl describe service`".to_owned(),
        Reason::ServiceFailed => {
            format!("fix the service on {node} and start it, or run `rendezvip drain` there")
        }
        reason @ (Reason::RosterStuck | Reason::Unknown(_)) => for_other_reason(snapshot, reason),
    })
}

/// The errors of the source have reasons of their own.
fn for_other_reason(snapshot: &Snapshot, reason: &Reason) -> String {
    let is_in = |kind| *reason != Reason::RosterStuck && snapshot.has_bad_condition(kind, reason);
    if is_in(ConditionType::Stalled) {
        "correct that error; until then, nothing changes".to_owned()
    } else if is_in(ConditionType::Reconciling) {
        "restore the access to the manifests, which `rendezvip doctor` tests".to_owned()
    } else {
        format!("remove that obstacle; `rendezvip explain {reason}` lists the ways")
    }
}

/// Whether a push failed before the server could refuse it. Peers send only the error's text.
fn is_server_away(finding: &Finding) -> bool {
    // The server is unreachable, too slow, or not trusted.
    let codes = ["RV0401", "RV0404", "RV0406"];
    codes.iter().any(|code| finding.message.contains(code))
}

fn for_differing_manifests(snapshot: &Snapshot, finding: &Finding, node: &str) -> String {
    if snapshot.follows_git() {
        return "check that all nodes reach git, with `rendezvip doctor` on each".to_owned();
    }
    let Some(member) = finding.nodes().first().and_then(|name| snapshot.member(name)) else {
        return "copy the newest manifests to all nodes".to_owned();
    };
    // Only a member of a quorum is sure to have the running manifests, so its files are an edit.
    let has_quorum = snapshot.view.as_ref().is_some_and(|view| view.established);
    if !has_quorum || member.state != MemberState::Alive || finding.reason != Reason::Behind {
        return "copy the newest manifests to all nodes".to_owned();
    }
    let others = snapshot.members.iter().filter(|other| other.attempted != member.attempted);
    let others = some(others.map(|other| &other.node), MAX_NAMED);
    format!("copy the manifests from {node} to {others}, or take the edit back")
}

/// Whether an undrained node is the reporting one, and has lost its quorum with its last link.
pub(super) fn has_no_link(snapshot: &Snapshot, member: &MemberStatus) -> bool {
    member.node == snapshot.node
        && member.subnets.is_empty()
        && snapshot.view.as_ref().is_some_and(|view| !view.established)
}

/// The step that lets one more node take VIPs, if the state of a node shows one.
pub(super) fn for_unable_nodes(snapshot: &Snapshot) -> Option<String> {
    const HINDRANCES: [Reason; 4] =
        [Reason::Behind, Reason::NoGateway, Reason::PathDown, Reason::UndefinedCheck];
    let mut steps = Vec::new();
    for member in &snapshot.members {
        let node = &member.node;
        if !snapshot.is_present(member) {
            steps.push(format!("bring {node} back"));
        } else if member.cordoned {
            steps.push(format!("remove `cordon` from {node} in the manifests"));
        } else if member.drained().is_some() {
            steps.push(format!("run `rendezvip resume` on {node} once it may serve again"));
        } else if has_no_link(snapshot, member) {
            // The peers only seem to be absent.
            return Some(format!("check the cable and the interfaces of {node}"));
        } else if let Some(note) = member.notes().find(|note| HINDRANCES.contains(&note.reason)) {
            let finding = Finding::from(note.clone()).about(Subject::Nodes(vec![node.clone()]));
            steps.extend(usual(snapshot, &finding));
        } else if !member.failing_checks.is_empty() {
            steps.push(format!("fix the service on {node}"));
        }
    }
    steps.dedup();
    steps.truncate(MAX_NAMED);
    if steps.is_empty() { None } else { Some(steps.join(", or ")) }
}
