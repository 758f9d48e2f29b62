//! `status --team`: leaves out the pools of all other borders.

use std::collections::BTreeSet;
use std::sync::Arc;

use rendezvip_manifest::borders::ANNOTATION;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::failure::Failure;
use rendezvip_types::phrase::some;

/// Keeps the pools of one border. Nodes and conditions stay, because all teams depend on them.
pub(super) fn keep(mut snapshot: Snapshot, team: &str) -> Result<Snapshot, Failure> {
    let teams = snapshot.pools.values().filter_map(|about| about.annotations.get(ANNOTATION));
    let teams: BTreeSet<&str> = teams.map(String::as_str).collect();
    if !teams.contains(team) {
        let help = if teams.is_empty() {
            "`spec.borders` of the Cluster gives directories to teams".to_owned()
        } else {
            format!("borders with pools: {}", printable(&some(teams, 20)))
        };
        let message = format!("no running pool is in a border `{}`", printable(team));
        return Err(Failure::new("RV0609", message, help));
    }
    snapshot
        .pools
        .retain(|_, about| about.annotations.get(ANNOTATION).is_some_and(|it| it == team));
    let pools = &snapshot.pools;
    Arc::make_mut(&mut snapshot.vips).retain(|vip| pools.contains_key(&vip.pool));
    Arc::make_mut(&mut snapshot.redundant).retain(|pool, _| pools.contains_key(pool));
    snapshot.shares.clear();
    snapshot.usage.clear();
    snapshot.services = None;
    Ok(snapshot)
}
