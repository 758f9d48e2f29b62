//! The consequences of a change that a reviewer must not miss.
//!
//! In: a [`Plan`]. Out: [`Risk`]s, the gravest kind first. Not here: their layout (`human`,
//! `markdown`, `json`, `github`).

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use serde::Serialize;

use super::forecast::{Forecast, Interruption, Plan};
use super::standbys::why_useless;
use rendezvip_manifest::desired::Partition;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::{self, Vip};

/// Maximum number of VIPs or nodes that a risk names.
pub(super) const NAMED: usize = 3;

/// Maximum number of Services that a risk names.
const NAMED_SERVICES: usize = 10;

/// A kind of risk, as `--fail-on` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// The live nodes have no quorum, or the cluster no longer survives a failure
    Quorum,
    /// A node's version is too old for the manifests
    Upgrade,
    /// VIPs are removed
    Removed,
    /// No node can serve a VIP
    Unserved,
    /// Neither the repository nor the status shows that the VIPs survive the change
    Untried,
    /// The next fault costs more than before the change
    Protection,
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
    /// The word for `--fail-on` and for trailers.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// A value of `--fail-on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailOn {
    /// Each risk that blocks a change, unless a commit accepts it.
    Risk,
    /// Each risk of this kind, even an accepted one.
    Kind(Kind),
}

impl FailOn {
    /// The parser for the command line.
    pub(super) fn parser() -> impl TypedValueParser<Value = Self> {
        let help = "Any of quorum, upgrade, removed, unserved, untried, protection and unknown-check that no commit accepts";
        let mut values = vec![PossibleValue::new("risk").help(help)];
        values.extend(Kind::value_variants().iter().filter_map(Kind::to_possible_value));
        PossibleValuesParser::new(values)
            .map(|word| Kind::from_str(&word, false).map_or(Self::Risk, Self::Kind))
    }

    /// Whether this risk makes the command fail.
    pub(super) fn applies_to(self, risk: &Risk) -> bool {
        match self {
            Self::Risk => risk.blocks(),
            Self::Kind(kind) => risk.kind == kind,
        }
    }
}

/// The effect of a risk on `--fail-on risk`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// The command fails.
    Blocks,
    /// The command would fail, but a commit accepts the risk.
    Accepted,
    /// Routine work has this effect too, and no VIP stops. People read it as a note.
    Informs,
}

/// One consequence.
#[derive(Debug, Serialize)]
pub(crate) struct Risk {
    /// The kind of risk.
    pub kind: Kind,
    /// A sentence for people.
    pub message: String,
    /// The risk's effect on `--fail-on risk`.
    pub verdict: Verdict,
    /// The pool, unless the risk affects the whole cluster.
    #[serde(skip)]
    pub pool: Option<PoolName>,
    /// The VIPs at stake, if the message names any.
    #[serde(skip)]
    pub vips: Vec<Vip>,
}

impl Risk {
    /// A risk of the whole cluster.
    pub(crate) fn new(kind: Kind, message: String) -> Self {
        let verdict = match kind {
            Kind::Quorum
            | Kind::Upgrade
            | Kind::Removed
            | Kind::Unserved
            | Kind::Untried
            | Kind::Protection
            | Kind::UnknownCheck => Verdict::Blocks,
            Kind::Connections | Kind::NoSuccessor | Kind::Warnings => Verdict::Informs,
        };
        Self { kind, message, verdict, pool: None, vips: Vec::new() }
    }

    /// A doubt about these VIPs.
    pub(crate) fn untried(doubt: &str, pool: Option<&PoolName>, vips: Vec<Vip>) -> Self {
        Self::at_stake(Kind::Untried, doubt, pool, vips)
    }

    /// A risk whose message is this sentence, followed by the VIPs.
    pub(crate) fn at_stake(
        kind: Kind,
        sentence: &str,
        pool: Option<&PoolName>,
        vips: Vec<Vip>,
    ) -> Self {
        let message = format!("{sentence}. At stake: {}", these_vips(pool, &vips));
        Self { pool: pool.cloned(), vips, ..Self::new(kind, message) }
    }

    /// Whether `--fail-on risk` fails because of this risk.
    pub(crate) fn blocks(&self) -> bool {
        self.verdict == Verdict::Blocks
    }

    /// Whether this only informs the reviewer, and calls for no correction.
    pub(crate) fn is_note(&self) -> bool {
        self.verdict == Verdict::Informs && self.kind != Kind::Warnings
    }

    /// The words before the message. Whatever passes `--fail-on risk` by itself is called no risk.
    pub(crate) fn label(&self) -> &'static str {
        match self.kind {
            _ if self.verdict == Verdict::Accepted => "Accepted risk",
            Kind::Warnings => "Warning",
            _ if self.is_note() => "Note",
            Kind::Untried => "Untried",
            _ => "Risk",
        }
    }

    /// The risk in a few words, for a title. Routine risks have none.
    pub(crate) fn title(&self) -> Option<&'static str> {
        if self.verdict == Verdict::Informs {
            return None;
        }
        match self.kind {
            Kind::Quorum => Some("the quorum is at risk"),
            Kind::Upgrade => Some("nodes need an upgrade first"),
            Kind::Removed => Some("served VIPs stop"),
            Kind::Unserved => Some("VIPs will be unserved"),
            Kind::Untried => Some("an untried change puts VIPs at risk"),
            Kind::Protection => Some("VIPs lose a protection"),
            Kind::UnknownCheck => Some("a check is unknown"),
            Kind::Connections | Kind::NoSuccessor | Kind::Warnings => None,
        }
    }
}

/// The number of these VIPs, their pool, and the first addresses.
fn these_vips(pool: Option<&PoolName>, vips: &[Vip]) -> String {
    let named = some(vips.iter().map(|vip| format!("`{vip}`")), NAMED);
    let pool = pool.map(|pool| format!(" of pool {pool}")).unwrap_or_default();
    format!("{}{pool} ({named})", vip::count(vips.len()))
}

/// The risks of a plan. With a base, VIPs that had the same problem before are left out.
pub(super) fn of(plan: &Plan) -> Vec<Risk> {
    let mut risks = of_vips(plan);
    risks.extend(quorum(plan).map(|message| Risk::new(Kind::Quorum, message)));
    risks.extend(
        unknown_checks(plan).into_iter().map(|message| Risk::new(Kind::UnknownCheck, message)),
    );
    risks.extend(upgrades(plan).map(|message| Risk::new(Kind::Upgrade, message)));
    risks.sort_by_key(|risk| risk.kind);
    risks
}

/// One risk for each kind and pool.
fn of_vips(plan: &Plan) -> Vec<Risk> {
    let after = &plan.after;
    let base = plan.base.as_ref().map(|(base, _)| base);
    let reserved = after.results.reserved();
    let may_end = "may end".to_owned();
    // The address of a network or its broadcast has a reason of its own.
    let mut found: BTreeMap<(Kind, &PoolName, Option<&String>), Vec<Vip>> = BTreeMap::new();
    for one in plan.moves.iter() {
        let verb = match plan.interruption(one) {
            Interruption::Connections | Interruption::Replaced => None,
            Interruption::MaybeConnections => Some(&may_end),
            _ => continue,
        };
        found.entry((Kind::Connections, &one.pool, verb)).or_default().push(one.vip);
    }
    for ranked in base.iter().flat_map(|base| base.ranking.vips()) {
        if after.ranking.index_of(ranked.vip).is_none() {
            found.entry((Kind::Removed, &ranked.pool, None)).or_default().push(ranked.vip);
        }
    }
    for (at, ranked) in after.ranking.vips().iter().enumerate() {
        let Some(kind) = lack(after, at) else { continue };
        let is_new = match base {
            Some(base) if kind == Kind::Unserved && loses_server(base, after, ranked.vip) => true,
            Some(base) => {
                base.ranking.index_of(ranked.vip).is_none_or(|at| lack(base, at) != Some(kind))
            }
            None => kind == Kind::Unserved,
        };
        if is_new {
            let what =
                if kind == Kind::Unserved { reserved.get(&ranked.vip.address()) } else { None };
            found.entry((kind, &ranked.pool, what)).or_default().push(ranked.vip);
        }
    }
    let is_cure = base.is_some_and(|base| cures_services(base, after));
    let mut risks = Vec::new();
    for ((kind, pool, what), vips) in found {
        let these = these_vips(Some(pool), &vips);
        let mut message = match kind {
            Kind::Removed => format!("the change removes {these}"),
            Kind::Connections => {
                format!("open connections to {these} {}", what.map_or("end", String::as_str))
            }
            Kind::NoSuccessor => format!("no other node can take over {these} if the owner fails"),
            _ => {
                let why = match what {
                    Some(what) => format!("it is {what}"),
                    None => after.why_unowned(pool, vips[0]),
                };
                format!("no node will serve {these}: {why}")
            }
        };
        let users = after.results.services.users(&vips);
        let is_used = !users.is_empty();
        if is_used {
            let noun = if users.len() == 1 { "Service" } else { "Services" };
            let names = some(users.iter().map(|name| format!("`{name}`")), NAMED_SERVICES);
            let verb = if kind == Kind::Removed { "strands" } else { "affects" };
            message += &format!("; this {verb} the {noun} {names}");
        }
        let is_part_of_cure = kind == Kind::Removed
            && is_used
            && is_cure
            && base
                .and_then(|base| base.desired.pools.get(pool))
                .is_some_and(|it| it.is_on_demand());
        if is_part_of_cure {
            message += ", but at least as many get their addresses back";
        }
        let mut risk = Risk { pool: Some(pool.clone()), vips, ..Risk::new(kind, message) };
        // The revert of a mistaken addition stops nothing.
        let stops_nothing = kind == Kind::Removed
            && !is_used
            && base.is_some_and(|base| !risk.vips.iter().any(|vip| base.serves(*vip)));
        if stops_nothing || is_part_of_cure {
            risk.verdict = Verdict::Informs;
        }
        risks.push(risk);
    }
    risks
}

/// Whether the change brings back at least as many addresses of Services as it removes. The revert
/// of a wrong range must pass, although new Services may have got addresses from that range.
fn cures_services(base: &Forecast, after: &Forecast) -> bool {
    let services = &after.results.services;
    services.uses_outside(&after.desired) <= services.uses_outside(&base.desired)
}

/// Whether the change takes a VIP from the node that serves it.
fn loses_server(base: &Forecast, after: &Forecast, vip: Vip) -> bool {
    base.serves(vip) && after.owner_of(vip).is_none_or(|owner| base.owner_of(vip) != Some(owner))
}

/// The kind of risk if a VIP lacks an owner or a successor.
fn lack(forecast: &Forecast, vip: usize) -> Option<Kind> {
    if forecast.has_unknown_owners() {
        return None;
    }
    match forecast.placement.owner(vip) {
        None => Some(Kind::Unserved),
        Some(_) if forecast.has_successor(vip) => None,
        Some(owner) if why_useless(&forecast.results, owner).is_some() => Some(Kind::Unserved),
        Some(_) => Some(Kind::NoSuccessor),
    }
}

fn quorum(plan: &Plan) -> Option<String> {
    if plan.after.has_unknown_owners() {
        return None;
    }
    let after = &plan.after.desired;
    let votes = plan.after.votes();
    let all = votes.all();
    let live = votes.up.len();
    let down = &votes.down;
    let down =
        if down.is_empty() { String::new() } else { format!(" (down: {})", some(down, NAMED)) };
    let nodes = format!("{live} of {all} nodes{down}");
    let has_strict = after.pools.values().any(|pool| pool.partition == Partition::Strict);
    let had = plan.base.as_ref().and_then(|(base, _)| base.votes().margin());
    match votes.margin() {
        None if has_strict => Some(format!("{nodes} are no quorum, and `strict` pools need one")),
        Some(0) if has_strict && had > Some(0) => Some(format!(
            "with {nodes} alive, the next failure costs the quorum and stops all `strict` pools"
        )),
        _ => None,
    }
}

/// Fields that declared nodes refuse, by the versions in the status.
fn upgrades(plan: &Plan) -> impl Iterator<Item = String> {
    let Forecast { desired, results, .. } = &plan.after;
    let nodes = match &plan.base {
        Some((base, _)) if plan.after.has_unknown_owners() => &base.desired.nodes,
        _ => &desired.nodes,
    };
    desired.later_fields().into_iter().filter_map(move |field| {
        let level = field.since?;
        let is_older = |node: &&NodeName| results.level(node).is_some_and(|its| its < level);
        let older: Vec<&NodeName> = nodes.keys().filter(is_older).collect();
        (!older.is_empty()).then(|| {
            format!(
                "upgrade {} first: `{}` needs version {}",
                some(older, NAMED),
                field.path,
                level.version()
            )
        })
    })
}

/// Checks that nodes do not define, unless that was so before. Where no node has published its
/// checks, a name that no pool used before may be misspelt.
fn unknown_checks(plan: &Plan) -> Vec<String> {
    let (after, Some((base, _))) = (&plan.after, &plan.base) else { return Vec::new() };
    let before = base.results.undefined(&base.desired);
    let undefined =
        after.results.undefined(&after.desired).into_iter().filter(|it| !before.contains(it));
    let known: BTreeSet<_> = base.desired.pools.values().flat_map(|pool| &pool.health).collect();
    let pools = after
        .desired
        .pools
        .iter()
        .filter(|(_, pool)| !after.results.knows_checks(&after.desired, pool));
    let named = pools.flat_map(|(name, pool)| {
        pool.health
            .iter()
            .filter(|check| !pool.checks.contains_key(*check))
            .map(move |check| (name, check))
    });
    let unused = named.filter(|(_, check)| !known.contains(check)).map(|(pool, check)| {
        format!(
            "pool {pool} names the check `{check}`, which no pool used before; it fails on each node whose configuration does \
             not define it"
        )
    });
    undefined.map(|it| it.to_string()).chain(unused).collect()
}
