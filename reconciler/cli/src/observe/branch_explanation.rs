//! Explains the owner of a VIP from the status branch, with the same forecast as a plan.

use crate::shared::status_branch::StatusBranch;
use crate::workstation::plan::{Forecast, Results};
use crate::workstation::seats;
use rendezvip_agent::shared::state::VipExplanation;
use rendezvip_placement::Eligibility;
use rendezvip_placement::spread::{Buckets, Client, ClientMap, Served};
use rendezvip_status::capacity::Rank;
use rendezvip_status::snapshot::{MemberState, Snapshot, VipStatus};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// Why a VIP is on its node, and who serves a client, as far as the branch shows.
pub(super) fn explain(
    branch: &StatusBranch,
    vip: Vip,
    client: Option<Client>,
) -> Result<VipExplanation, Failure> {
    let (desired, snapshot) = branch.read()?;
    let Some(status) = snapshot.vips.iter().find(|status| status.vip == vip).cloned() else {
        let message = format!("the status branch does not contain {vip}");
        return Err(Failure::new(
            "RV0609",
            message,
            "`rendezvip status --repo DIR` lists all VIPs",
        ));
    };
    let sends_to =
        desired.as_ref().map(|desired| VipExplanation::sends_to(desired, &snapshot, &status));
    let kind = desired.as_ref().and_then(|it| Some(it.pools.get(&status.pool)?.kind()));
    let cluster = desired.map(|desired| {
        let desired = seats::of_status(desired, &snapshot);
        let results = Results::of_running(&desired, &snapshot);
        Forecast::running(desired, &results, &snapshot).without_change()
    });
    // The servers of a Service with the policy Local depend on endpoints that the branch lacks.
    let is_local = cluster.as_ref().is_some_and(|it| it.results.services.is_local(vip));
    let client = if is_local { None } else { client };
    let served =
        cluster.as_ref().zip(client).map(|(cluster, client)| served(cluster, &status, client));
    let ranking = cluster.map_or_else(Vec::new, |cluster| ranking(&cluster, &snapshot, &status));
    Ok(VipExplanation {
        kind,
        about: snapshot.pools.get(&status.pool).cloned().unwrap_or_default(),
        client: served,
        sends_to: sends_to.unwrap_or_default(),
        shares: snapshot.shares.get(&status.pool).cloned().unwrap_or_default(),
        moves: branch.owner_changes(vip, format!("pools/{}.yaml", status.pool))?,
        status,
        ranking,
        at: snapshot.at,
    })
}

/// The node that serves a client of a VIP.
fn served(cluster: &Forecast, status: &VipStatus, client: Client) -> Served {
    let buckets = Buckets::new(&cluster.desired);
    let eligibility = |node: &NodeName| cluster.member(node);
    ClientMap::new(
        &cluster.desired,
        Some(&buckets),
        &status.pool,
        status.vip,
        status.actual.as_ref(),
        eligibility,
    )
    .of(client)
}

/// The ranking of the nodes for a VIP. A node whose build publishes no subnets counts as eligible,
/// unless the status says that no node is.
fn ranking(cluster: &Forecast, snapshot: &Snapshot, status: &VipStatus) -> Vec<Rank> {
    let mut ranks = Vec::new();
    for candidate in cluster.candidates(status.vip) {
        let reason = if !candidate.is_eligible() {
            let member = snapshot.members.iter().filter(|member| member.node == candidate.node);
            let notes = member.flat_map(|member| member.notes());
            drain_message(snapshot, &candidate.node)
                .or_else(|| {
                    candidate.failing_check(cluster.desired.pools.get(&status.pool)?, notes)
                })
                .unwrap_or_else(|| candidate.to_string())
        } else if status.desired.is_none() {
            match &status.note {
                Some(note) => note.message.clone(),
                None => "no node is eligible; the branch does not contain the reason".to_owned(),
            }
        } else if candidate.eligibility == Eligibility::Finishing {
            "only with an endpoint; the branch does not say which nodes have one".to_owned()
        } else {
            candidate.to_string()
        };
        let eligible = candidate.is_eligible() && status.desired.is_some();
        ranks.push(Rank { eligible, reason, node: candidate.node });
    }
    ranks
}

/// The note of a live node that is drained.
fn drain_message(snapshot: &Snapshot, node: &NodeName) -> Option<String> {
    let member = snapshot.members.iter().find(|member| member.node == *node)?;
    if member.state != MemberState::Alive {
        return None;
    }
    Some(member.drained()?.message.clone())
}
