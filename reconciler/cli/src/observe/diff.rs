//! `rendezvip diff`: the differences between the declared state and the running cluster.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;

use crate::observe::rollout::waits;
use crate::observe::status_source::StatusSourceArgs;
use crate::shared::args::Format;
use crate::shared::cells::{name, note};
use crate::shared::exit::Exit;
use crate::shared::paint::Paint;
use crate::terminal;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::condition::{Condition, ConditionType, Truth};
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState, VipStatus};
use rendezvip_status::vip_state::deviation;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::columns::columns;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::{count, some};
use rendezvip_types::revision::Revision;

/// Maximum number of VIPs on other nodes that the text lists one by one.
const MAX_LISTED: usize = 50;

/// Show where the running cluster differs from the declared state
///
/// Exits with 1 if the newest revision does not run, or if a VIP is unserved, contested or moving.
/// Also lists nodes that are down or drained, and VIPs on another node than the manifests imply.
#[derive(Debug, Args)]
pub(crate) struct Diff {
    #[command(flatten)]
    source: StatusSourceArgs,
    /// Also exit with 1 if a node is down or drained, or if a VIP is not on its planned node.
    /// Differences by design, as with `failback: manual`, do not count
    #[arg(long)]
    strict: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The differences.
#[derive(Debug, Serialize)]
pub(crate) struct Difference<'a> {
    /// The revisions, if the newest one does not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<Revisions<'a>>,
    /// The VIPs that are not held by their desired owner.
    vips: Vec<&'a VipStatus>,
    /// The other VIPs whose owner is not the planned one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    displaced: Vec<&'a VipStatus>,
    /// The nodes that take no VIPs, although the manifests do not say so.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<IdleNode<'a>>,
}

#[derive(Debug, Serialize)]
struct IdleNode<'a> {
    node: &'a NodeName,
    /// `down`, `stopped`, `joining` or `drained`.
    state: &'static str,
}

#[derive(Debug, Serialize)]
struct Revisions<'a> {
    desired: &'a Revision,
    actual: Option<&'a Revision>,
}

impl<'a> Difference<'a> {
    /// The differences in a snapshot.
    pub(crate) fn new(snapshot: &'a Snapshot) -> Self {
        let actual = snapshot.revision.as_ref();
        let newest = snapshot.attempted.as_ref().filter(|it| Some(*it) != actual);
        let differs = |vip: &&VipStatus| vip.state != VipState::Held || vip.desired != vip.actual;
        let held = snapshot.vips.iter().filter(|vip| !differs(vip));
        Self {
            revision: newest.map(|desired| Revisions { desired, actual }),
            vips: snapshot.vips.iter().filter(differs).collect(),
            displaced: held.filter(|vip| deviation(vip).is_some()).collect(),
            nodes: idle_nodes(snapshot),
        }
    }

    fn is_empty(&self) -> bool {
        !self.fails(true) && self.displaced.is_empty()
    }

    fn fails(&self, is_strict: bool) -> bool {
        let is_degraded = !self.nodes.is_empty() || self.displaced.iter().any(|vip| !vip.by_design);
        self.revision.is_some() || !self.vips.is_empty() || (is_strict && is_degraded)
    }
}

fn idle_nodes(snapshot: &Snapshot) -> Vec<IdleNode<'_>> {
    let mut nodes = Vec::new();
    for member in &snapshot.members {
        let is_present = snapshot.is_present(member);
        let state = match member.state {
            _ if is_present && member.drained().is_some() => "drained",
            _ if is_present => continue,
            MemberState::Left => "stopped",
            _ if member.is_joining() => "joining",
            _ => "down",
        };
        nodes.push(IdleNode { node: &member.node, state });
    }
    nodes
}

/// Runs the command.
pub(crate) fn run(args: &Diff) -> Exit {
    let source = match args.source.open() {
        Ok(source) => source,
        Err(error) => return terminal::fail(&error),
    };
    match source.check_seat().and_then(|()| source.status()) {
        Ok((mut snapshot, _)) => {
            let lag = source.lag(&snapshot);
            if let Some(lag) = &lag {
                snapshot.attempted = Some(lag.head.clone());
            }
            let difference = Difference::new(&snapshot);
            terminal::print(&match args.format {
                Format::Human => {
                    let page = human(
                        &snapshot,
                        &difference,
                        source.now(snapshot.at),
                        Paint(terminal::colour()),
                    );
                    let lag = lag.map(|lag| lag.sentence() + "\n").unwrap_or_default();
                    page + &lag + &source.age(&snapshot).unwrap_or_default()
                }
                Format::Json => serde_json::to_string(&difference).unwrap_or_default() + "\n",
            });
            if difference.fails(args.strict) { Exit::Bad } else { Exit::Fine }
        }
        Err(failure) => terminal::fail(&failure),
    }
}

/// The differences as text.
pub(crate) fn human(
    snapshot: &Snapshot,
    difference: &Difference<'_>,
    now: WallTime,
    paint: Paint,
) -> String {
    let short = |revision: &Revision| printable(&revision.short()).into_owned();
    if difference.is_empty() {
        let runs = match &snapshot.revision {
            Some(revision) => format!("{} runs, ", short(revision)),
            None => String::new(),
        };
        let vips = match snapshot.vips.len() {
            1 => "the VIP is on its planned node".to_owned(),
            count => format!("all {count} VIPs are on their planned nodes"),
        };
        return format!("no difference: {runs}{vips}\n");
    }
    let mut text = String::new();
    if let Some(revisions) = &difference.revision {
        let actual = revisions.actual.map_or_else(|| "no revision".to_owned(), short);
        text += &format!("{} is declared, {actual} runs\n", short(revisions.desired));
        text.extend(waits(snapshot, now).map(|waits| waits + "\n"));
        for condition in snapshot.conditions.iter().filter(|it| explains_delay(it)) {
            let kind = paint.condition(condition);
            let message = printable(condition.message.trim_end());
            text += &format!("{kind}={} {}: {message}\n", condition.status, condition.reason);
        }
    }
    for IdleNode { node, state } in &difference.nodes {
        text += &format!("{node} is declared, but {state}\n");
    }
    let rows: Vec<[String; 8]> = difference
        .vips
        .iter()
        .map(|vip| {
            [
                vip.vip.to_string(),
                vip.pool.to_string(),
                name(vip.planned.as_ref()).to_owned(),
                name(vip.desired.as_ref()).to_owned(),
                name(vip.actual.as_ref()).to_owned(),
                paint.vip(vip.state),
                now.age_of(vip.since),
                match &vip.because {
                    Some(cause) if vip.note.is_none() => printable(cause).into_owned(),
                    _ => note(vip),
                },
            ]
        })
        .collect();
    let mut paragraphs = vec![text];
    if !rows.is_empty() {
        let head = ["VIP", "POOL", "PLANNED", "DESIRED", "ACTUAL", "STATE", "SINCE", "NOTE"];
        paragraphs.push(columns("", head, &rows));
    }
    if !difference.displaced.is_empty() {
        paragraphs.push(table_of_displaced(&difference.displaced));
    }
    paragraphs.retain(|paragraph| !paragraph.is_empty());
    paragraphs.join("\n")
}

/// A row for each VIP on another node. Many VIPs get a row for each pair of owners and cause.
fn table_of_displaced(vips: &[&VipStatus]) -> String {
    let mut groups: BTreeMap<_, Vec<&VipStatus>> = BTreeMap::new();
    for (position, vip) in vips.iter().enumerate() {
        let own_row = (vips.len() <= MAX_LISTED).then_some(position);
        groups.entry((own_row, &vip.planned, &vip.actual, &vip.because)).or_default().push(vip);
    }
    let mut rows = Vec::new();
    for group in groups.values() {
        let first = group[0];
        let mut pools: Vec<_> = group.iter().map(|vip| &vip.pool).collect();
        pools.dedup();
        let remark = if first.by_design { " (by design)" } else { "" };
        rows.push([
            if group.len() == 1 { first.vip.to_string() } else { count(group.len(), "VIP") },
            some(pools, 1),
            name(first.planned.as_ref()).to_owned(),
            name(first.actual.as_ref()).to_owned(),
            format!("{}{remark}", printable(&deviation(first).unwrap_or_default())),
        ]);
    }
    columns("", ["VIP", "POOL", "PLANNED", "ACTUAL", "BECAUSE"], &rows)
}

/// Whether a condition explains why the newest revision does not run.
fn explains_delay(condition: &Condition) -> bool {
    condition.kind != ConditionType::Ready && condition.status != Truth::False
}
