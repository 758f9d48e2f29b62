//! The plans of several clusters in one report.
//!
//! In: a [`Plan`] for each cluster. Out: text in a format for people or programs. Not here: the
//! plan of one cluster (`human`, `markdown`, `json`, `github`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use super::forecast::Plan;
use super::markdown::risks;
use super::{github, human, json, markdown};
use crate::workstation::findings::Format;
use rendezvip_status::markdown::Markdown;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::{self, Vip};

const TITLE: &str = "rendezvip plan";

/// Maximum number of VIPs that are named one by one.
const NAMED: usize = 3;

/// The report. A single plan is printed as it is. `shared` has the VIPs of pools that clusters
/// share.
pub(super) fn report(
    plans: &[(String, Plan)],
    shared: &BTreeSet<Vip>,
    format: Format,
    owners: bool,
) -> String {
    let sections = || {
        plans
            .iter()
            .filter(|(_, plan)| plan.base.is_none() || plan.has_changes() || !plan.risks.is_empty())
    };
    match (format, plans) {
        (Format::Json, [(_, plan)]) => json(plan),
        (Format::Github, [(_, plan)]) => github(TITLE, plan),
        (Format::Human | Format::Gitlab | Format::Sarif, [(_, plan)]) => human(plan, owners),
        (Format::Json, _) => {
            let clusters: Vec<String> =
                plans.iter().map(|(name, plan)| format!("\"{name}\":{}", json(plan))).collect();
            format!("{{\"clusters\":{{\n{}}}}}\n", clusters.join(","))
        }
        (Format::Markdown, _) => {
            let mut page =
                Markdown::new("### {}: {}{}\n", &[&TITLE, &gravest_risk(plans), &headline(plans)]);
            risks(&mut page, plans);
            if let [(_, plan)] = plans {
                return markdown(page, plan, owners).into_string();
            }
            for note in repeated(plans, shared) {
                page.add("\n{}.\n", &[&Markdown::sentence(&note)]);
            }
            // A comment has room for the moves of many clusters, not for all owners.
            for (name, plan) in sections() {
                page.add("\n#### {}: {}\n", &[name, &plan.headline()]);
                page = markdown(page, plan, false);
            }
            page.into_string()
        }
        (Format::Github, _) => {
            plans.iter().map(|(name, plan)| github(&format!("{TITLE} of {name}"), plan)).collect()
        }
        (Format::Human | Format::Gitlab | Format::Sarif, _) => {
            let mut text = headlines(plans).join("\n") + "\n";
            text.extend(
                repeated(plans, shared).map(|note| format!("note: {}\n", note.replace('`', ""))),
            );
            text.extend(
                sections().map(|(name, plan)| format!("\n== {name} ==\n{}", human(plan, owners))),
            );
            text
        }
    }
}

/// The start of the title, if a plan has more than routine risks.
fn gravest_risk(plans: &[(String, Plan)]) -> String {
    let risks = plans.iter().flat_map(|(_, plan)| &plan.risks);
    let Some(risk) = risks.min_by_key(|risk| (risk.verdict, risk.kind)) else {
        return String::new();
    };
    match risk.title() {
        Some(title) if risk.blocks() => format!("⚠️ {title}; "),
        Some(title) => format!("{title} (accepted); "),
        None => String::new(),
    }
}

/// The outcome in each cluster: `berlin: 3 VIPs move; paris: nothing changes`.
pub(super) fn headline(plans: &[(String, Plan)]) -> String {
    headlines(plans).join("; ")
}

fn headlines(plans: &[(String, Plan)]) -> Vec<String> {
    let line = |(name, plan): &(String, Plan)| {
        let what = match &plan.base {
            Some(_) if !plan.has_changes() => "nothing changes".to_owned(),
            Some(_) => plan.headline(),
            None => vip::count(plan.after.placement.len()),
        };
        if plans.len() == 1 { plan.headline() } else { format!("{name}: {what}") }
    };
    plans.iter().map(line).collect()
}

/// Warnings about addresses and node names that two clusters declare. The first is right on
/// different networks. Nodes with such a name cannot find their cluster by themselves. Shared pools
/// are left out, as they are declared twice on purpose.
fn repeated(plans: &[(String, Plan)], shared: &BTreeSet<Vip>) -> impl Iterator<Item = String> {
    let vips = twice(plans, |plan| {
        let ranked = plan.after.ranking.vips().iter().map(|ranked| ranked.vip);
        ranked.filter(|vip| !shared.contains(vip)).collect()
    });
    let nodes = twice(plans, |plan| plan.after.desired.nodes.keys().collect());
    let vips = vips.map(|vips| {
        format!(
            "{vips}: more than one cluster declares this, which works only on separate networks"
        )
    });
    let nodes = nodes.map(|nodes| {
        format!("{nodes}: more than one cluster declares a node of this name, which works only with `source.git.path` in its node configuration")
    });
    vips.into_iter().chain(nodes)
}

/// Names those things that more than one cluster has.
fn twice<'p, T: Ord + Display>(
    plans: &'p [(String, Plan)],
    things: impl Fn(&'p Plan) -> Vec<T>,
) -> Option<String> {
    let mut clusters: BTreeMap<T, Vec<&str>> = BTreeMap::new();
    for (name, plan) in plans {
        for thing in things(plan) {
            clusters.entry(thing).or_default().push(name);
        }
    }
    clusters.retain(|_, names| names.len() > 1);
    let named = clusters.iter().map(|(thing, names)| format!("`{thing}` ({})", names.join(", ")));
    (!clusters.is_empty()).then(|| some(named, NAMED))
}
