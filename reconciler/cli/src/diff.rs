//! `rendezvip diff`: the differences between the declared state and the running cluster.

use clap::Args;
use serde::Serialize;

use super::args::Format;
use super::exit::Exit;
use super::paint::Paint;
use super::rollout::waits;
use super::status::{name, note};
use super::status_source::StatusSourceArgs;
use super::terminal;
use rendezvip_core::columns::columns;
use rendezvip_core::manifest::diagnostic::printable;
use rendezvip_core::revision::Revision;
use rendezvip_core::status::condition::{Condition, ConditionType, Truth};
use rendezvip_core::status::snapshot::{Snapshot, VipState, VipStatus};
use rendezvip_core::status::wall_time::WallTime;

/// Show where the running cluster differs from the declared state
///
/// Exits with 1 if there is a difference.
#[derive(Debug, Args)]
pub struct Diff {
    #[command(flatten)]
    source: StatusSourceArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The differences.
#[derive(Debug, Serialize)]
pub struct Difference<'a> {
    /// The revisions, if the newest one does not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<Revisions<'a>>,
    /// The VIPs that are not held by their planned owner.
    vips: Vec<&'a VipStatus>,
}

#[derive(Debug, Serialize)]
struct Revisions<'a> {
    desired: &'a Revision,
    actual: Option<&'a Revision>,
}

impl<'a> Difference<'a> {
    /// The differences in a snapshot.
    pub fn new(snapshot: &'a Snapshot) -> Self {
        let actual = snapshot.revision.as_ref();
        let newest = snapshot.attempted.as_ref().filter(|it| Some(*it) != actual);
        let differs = |vip: &&VipStatus| vip.state != VipState::Held || vip.desired != vip.actual;
        Self {
            revision: newest.map(|desired| Revisions { desired, actual }),
            vips: snapshot.vips.iter().filter(differs).collect(),
        }
    }

    fn is_empty(&self) -> bool {
        self.revision.is_none() && self.vips.is_empty()
    }
}

/// Runs the command.
pub fn run(args: &Diff) -> Exit {
    let source = match args.source.open() {
        Ok(source) => source,
        Err(error) => return terminal::fail(&error),
    };
    match source.check_seat().and_then(|()| source.status()) {
        Ok((mut snapshot, _)) => {
            snapshot.attempted = source.unreported(&snapshot).or(snapshot.attempted);
            let difference = Difference::new(&snapshot);
            terminal::print(&match args.format {
                Format::Human => {
                    let page = human(
                        &snapshot,
                        &difference,
                        source.now(snapshot.at),
                        Paint(terminal::colour()),
                    );
                    page + &source.age(&snapshot).unwrap_or_default()
                }
                Format::Json => serde_json::to_string(&difference).unwrap_or_default() + "\n",
            });
            if difference.is_empty() { Exit::Fine } else { Exit::Bad }
        }
        Err(failure) => terminal::fail(&failure),
    }
}

/// The differences as text.
pub fn human(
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
    let rows: Vec<[String; 7]> = difference
        .vips
        .iter()
        .map(|vip| {
            [
                vip.vip.to_string(),
                vip.pool.to_string(),
                name(vip.desired.as_ref()).to_owned(),
                name(vip.actual.as_ref()).to_owned(),
                paint.vip(vip.state),
                now.age_of(vip.since),
                note(vip),
            ]
        })
        .collect();
    if !rows.is_empty() {
        if !text.is_empty() {
            text.push('\n');
        }
        text += &columns("", ["VIP", "POOL", "DESIRED", "ACTUAL", "STATE", "SINCE", "NOTE"], &rows);
    }
    text
}

/// Whether a condition explains why the newest revision does not run.
fn explains_delay(condition: &Condition) -> bool {
    condition.kind != ConditionType::Ready && condition.status != Truth::False
}
