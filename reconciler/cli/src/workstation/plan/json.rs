//! A plan for programs: a stable JSON format with one VIP or move per line, so that `diff` can
//! compare two plans.
//!
//! In: [`Plan`]. Out: text. Not here: computing it (`forecast`).

use serde::Serialize;

use super::forecast::Plan;
use super::risks::Kind;
use rendezvip_manifest::desired::{About, Pool, PoolKind};
use rendezvip_placement::spread::Shares;
use rendezvip_types::name::{HostName, NodeName, PoolName};
use rendezvip_types::vip::Vip;

#[derive(Serialize)]
struct VipRow<'a> {
    vip: Vip,
    pool: &'a PoolName,
    owner: Option<&'a NodeName>,
    backups: Vec<&'a NodeName>,
    #[serde(skip_serializing_if = "<[HostName]>::is_empty")]
    names: &'a [HostName],
}

#[derive(Serialize)]
struct MoveRow<'a> {
    vip: Vip,
    pool: &'a PoolName,
    from: Option<&'a NodeName>,
    to: Option<&'a NodeName>,
    cause: String,
    #[serde(skip_serializing_if = "<[HostName]>::is_empty")]
    names: &'a [HostName],
}

/// The share of each node in the clients of a pool, in per cent.
#[derive(Serialize)]
struct ShareRow<'a> {
    pool: &'a PoolName,
    serves: Shares,
}

/// A pool's description and annotations.
#[derive(Serialize)]
struct PoolRow<'a> {
    pool: &'a PoolName,
    #[serde(flatten)]
    about: &'a About,
}

#[derive(Serialize)]
struct KindRow<'a> {
    pool: &'a PoolName,
    kind: PoolKind,
}

/// A pool that only some Services may use. The chart's check reads these rows.
#[derive(Serialize)]
struct AccessRow<'a> {
    pool: &'a PoolName,
    namespaces: Vec<&'a String>,
    /// The Services for which the pool reserves an address.
    services: Vec<&'a String>,
}

fn access<'a>((pool, declared): (&'a PoolName, &'a Pool)) -> Option<AccessRow<'a>> {
    let rules = declared.services.as_ref().filter(|rules| !rules.namespaces.is_empty())?;
    let namespaces = rules.namespaces.iter().collect();
    Some(AccessRow { pool, namespaces, services: rules.reserve.values().collect() })
}

/// The plan as JSON.
pub(crate) fn json(plan: &Plan) -> String {
    let placement = &plan.after.placement;
    let vips = plan.after.ranking.vips().iter().enumerate().map(|(at, ranked)| VipRow {
        vip: ranked.vip,
        pool: &ranked.pool,
        owner: placement.owner(at),
        backups: placement.backups(at).collect(),
        names: plan.names(ranked.vip),
    });
    let moves = plan.moves.iter().map(|one| MoveRow {
        vip: one.vip,
        pool: &one.pool,
        from: one.from.as_ref(),
        to: one.to.as_ref(),
        cause: one.cause.to_string(),
        names: plan.names(one.vip),
    });
    let shares =
        plan.after.shares().into_iter().map(|(pool, (_, serves))| ShareRow { pool, serves });
    let pools = plan.after.desired.pools.iter().filter(|(_, pool)| !pool.about.is_empty());
    let quorum =
        plan.risks.iter().filter(|risk| risk.kind == Kind::Quorum).map(|risk| risk.message.clone());
    let kinds = plan.after.desired.pools.iter().map(|(pool, it)| KindRow { pool, kind: it.kind() });
    let optional = [
        ("kinds", lines(kinds)),
        ("restricted", lines(plan.after.desired.pools.iter().filter_map(access))),
        ("shares", lines(shares)),
        ("senders", lines(plan.after.senders().into_iter())),
        ("checks", lines(plan.after.checks().into_iter())),
        ("pools", lines(pools.map(|(pool, declared)| PoolRow { pool, about: &declared.about }))),
        ("notes", lines(quorum.chain(plan.notes()))),
        ("risks", lines(plan.risks.iter())),
        ("settings", lines(plan.settings.iter())),
        ("waitsUntil", lines(plan.waits().into_iter())),
    ];
    let optional = optional.iter().filter(|(_, rows)| !rows.is_empty());
    let mut optional: String =
        optional.map(|(key, rows)| format!(",\n \"{key}\":[{rows}]")).collect();
    if plan.has_unknown_owners() {
        optional += ",\n \"ownersUnknown\":true";
    }
    let digest = plan.after.desired.manifests_digest();
    let (vips, moves) = (lines(vips), lines(moves));
    format!("{{\"digest\":\"{digest}\",\n \"vips\":[{vips}],\n \"moves\":[{moves}]{optional}}}\n")
}

fn lines<T: Serialize>(rows: impl Iterator<Item = T>) -> String {
    let mut text = String::new();
    for row in rows {
        text.push_str(if text.is_empty() { "\n  " } else { ",\n  " });
        // Rows are made of names, addresses and plain text, which always serialize.
        text.push_str(&serde_json::to_string(&row).unwrap_or_default());
    }
    text
}
