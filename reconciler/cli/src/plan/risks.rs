//! The consequences of a change that a reviewer must not miss.
//!
//! In: a [`Plan`]. Out: [`Risk`]s, the gravest kind first. Not here: their layout (`human`, `markdown`, `json`, `github`).

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use serde::Serialize;

use super::forecast::{Forecast, Interruption, Plan};
use rendezvip_core::manifest::desired::{Desired, Partition};
use rendezvip_core::manifest::field::Since;
use rendezvip_core::name::{NodeName, PoolName};
use rendezvip_core::phrase::some;
use rendezvip_core::vip::{self, Vip};

/// Maximum number of VIPs or nodes that a risk names.
const NAMED: usize = 3;

/// A kind of risk, as `--fail-on` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The live nodes have no quorum, or the cluster no longer survives a failure
    Quorum,
    /// A node's version is too old for the manifests
    Upgrade,
    /// VIPs are removed
    Removed,
    /// No node can serve a VIP
    Unserved,
    /// Open connections end
    Connections,
    /// No node can take over a VIP from its owner
    NoSuccessor,
    /// A pool names a check that nodes do not define
    UnknownCheck,
    /// The manifests have warnings
    Warnings,
}

impl Kind {
    /// The word before a risk's sentence.
    pub const fn label(self) -> &'static str {
        if matches!(self, Self::Warnings) { "Warning" } else { "Risk" }
    }
}

/// One consequence.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Risk {
    /// Its kind.
    pub kind: Kind,
    /// A sentence for people.
    pub message: String,
}

/// The risks of a plan. With a base, VIPs that had the same problem before are left out.
pub fn of(plan: &Plan) -> Vec<Risk> {
    let mut risks = of_vips(plan);
    risks.extend(quorum(plan).map(|message| Risk { kind: Kind::Quorum, message }));
    risks.extend(unknown_checks(plan).into_iter().map(|message| Risk { kind: Kind::UnknownCheck, message }));
    risks.extend(upgrades(plan).map(|message| Risk { kind: Kind::Upgrade, message }));
    risks.sort_by_key(|risk| risk.kind);
    risks
}

/// One risk for each kind and pool.
fn of_vips(plan: &Plan) -> Vec<Risk> {
    let (after, base) = (&plan.after, plan.base.as_ref().map(|(base, _)| base));
    let reserved = after.results.reserved();
    // The address of a network or its broadcast has a reason of its own.
    let mut found: BTreeMap<(Kind, &PoolName, Option<&String>), Vec<Vip>> = BTreeMap::new();
    for one in plan.moves.iter() {
        if matches!(plan.interruption(one), Interruption::Connections | Interruption::Replaced) {
            found.entry((Kind::Connections, &one.pool, None)).or_default().push(one.vip);
        }
    }
    for ranked in base.iter().flat_map(|base| base.ranking.vips()) {
        if after.ranking.index_of(ranked.vip).is_none() {
            found.entry((Kind::Removed, &ranked.pool, None)).or_default().push(ranked.vip);
        }
    }
    for (at, ranked) in after.ranking.vips().iter().enumerate() {
        let Some(kind) = lack(after, at) else { continue };
        let is_new = match base {
            Some(base) => base.ranking.index_of(ranked.vip).is_none_or(|at| lack(base, at) != Some(kind)),
            None => kind == Kind::Unserved,
        };
        if is_new {
            let what = reserved.get(&ranked.vip.address()).filter(|_| kind == Kind::Unserved);
            found.entry((kind, &ranked.pool, what)).or_default().push(ranked.vip);
        }
    }
    let risk = |((kind, pool, what), vips): ((Kind, &PoolName, Option<&String>), Vec<Vip>)| {
        let named = some(vips.iter().map(|vip| format!("`{vip}`")), NAMED);
        let these = format!("{} of pool {pool} ({named})", vip::count(vips.len()));
        let message = match kind {
            Kind::Removed => format!("the change removes {these}"),
            Kind::Connections => format!("open connections to {these} end"),
            Kind::NoSuccessor => format!("no other node can take over {these} if the owner fails"),
            _ => {
                let why = what.map_or_else(|| after.why_unowned(pool, vips[0]), |what| format!("it is {what}"));
                format!("no node will serve {these}: {why}")
            }
        };
        Risk { kind, message }
    };
    found.into_iter().map(risk).collect()
}

/// The kind of risk if a VIP lacks an owner or a successor.
fn lack(forecast: &Forecast, vip: usize) -> Option<Kind> {
    match forecast.placement.owner(vip) {
        None => Some(Kind::Unserved),
        Some(_) => forecast.placement.backups(vip).next().is_none().then_some(Kind::NoSuccessor),
    }
}

/// The declared nodes that are down, and the number of further failures that the others survive. None without a quorum.
fn margin<'a>(desired: &'a Desired, down: &BTreeSet<NodeName>) -> (Vec<&'a NodeName>, Option<usize>) {
    let down: Vec<&NodeName> = desired.nodes.keys().filter(|node| down.contains(*node)).collect();
    let margin = (desired.nodes.len() - down.len()).checked_sub(desired.quorum());
    (down, margin)
}

fn quorum(plan: &Plan) -> Option<String> {
    let after = &plan.after.desired;
    let (down, left) = margin(after, &plan.after.down);
    let (all, live) = (after.nodes.len(), after.nodes.len() - down.len());
    let down = if down.is_empty() { String::new() } else { format!(" (down: {})", some(down, NAMED)) };
    let nodes = format!("{live} of {all} nodes{down}");
    let has_strict = after.pools.values().any(|pool| pool.partition == Partition::Strict);
    let had = plan.base.as_ref().and_then(|(base, _)| margin(&base.desired, &base.down).1);
    match left {
        None if has_strict => Some(format!("{nodes} are no quorum, and `strict` pools need one")),
        Some(0) if has_strict && had > Some(0) => {
            Some(format!("with {nodes} alive, the next failure costs the quorum and stops all `strict` pools"))
        }
        _ => None,
    }
}

/// Fields that declared nodes refuse, by the versions in the status.
fn upgrades(plan: &Plan) -> impl Iterator<Item = String> {
    let Forecast { desired, results, .. } = &plan.after;
    desired.later_fields().into_iter().filter_map(|field| {
        let Since { level, part } = field.since?;
        let is_older = |node: &&NodeName| results.level(node).is_some_and(|its| its < level);
        let older: Vec<&NodeName> = desired.nodes.keys().filter(is_older).collect();
        let part = part.map(|part| format!("{part} in ")).unwrap_or_default();
        (!older.is_empty()).then(|| {
            format!("upgrade {} first: {part}`{}` needs version {}", some(older, NAMED), field.path, level.version())
        })
    })
}

/// Checks that nodes do not define, unless that was so before. Where no node has published its checks, a name that no pool used before
/// may be misspelt.
fn unknown_checks(plan: &Plan) -> Vec<String> {
    let (after, Some((base, _))) = (&plan.after, &plan.base) else { return Vec::new() };
    let before = base.results.undefined(&base.desired);
    let undefined = after.results.undefined(&after.desired).into_iter().filter(|it| !before.contains(it));
    let known: BTreeSet<_> = base.desired.pools.values().flat_map(|pool| &pool.health).collect();
    let pools = after.desired.pools.iter().filter(|(_, pool)| !after.results.knows_checks(&after.desired, pool));
    let named = pools.flat_map(|(name, pool)| {
        pool.health.iter().filter(|check| !pool.checks.contains_key(*check)).map(move |check| (name, check))
    });
    let unused = named.filter(|(_, check)| !known.contains(check)).map(|(pool, check)| {
        format!(
            "pool {pool} names the check `{check}`, which no pool used before; it fails on each node whose configuration does \
             not define it"
        )
    });
    undefined.map(|it| it.to_string()).chain(unused).collect()
}
