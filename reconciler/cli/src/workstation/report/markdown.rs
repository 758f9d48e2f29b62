//! A report for the pull request of a merged commit.
//!
//! Any node's key can write the status branch, so all its texts pass through [`Markdown`], and long
//! ones are cut.

use std::collections::BTreeMap;

use super::course::Merged;
use super::site::{Outcome, Probes, Row, Site, State};
use crate::shared::cells::name;
use crate::workstation::plan;
use rendezvip_status::markdown::Markdown;
use rendezvip_types::duration::roughly;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::{self, Vip};

/// Maximum number of VIPs that are listed one by one, and of rows for groups of them.
const ROWS: usize = 40;
/// Maximum number of sentences of one kind.
const SENTENCES: usize = 20;
/// Maximum number of characters in a sentence.
const LONGEST: usize = 600;

/// The whole comment.
pub(super) fn page(merged: &Merged, state: State, summary: &str, sites: &[Site]) -> Markdown {
    let mut page =
        Markdown::new("### {} rendezvip report: {}\n", &[&sign(state), &sentence(summary)]);
    let label = |site: &Site| if site.state == State::Red { "Problem" } else { "Problem so far" };
    list(&mut page, sites, &label, |site| &site.problems);
    list(&mut page, sites, &|_| "Warning", |site| &site.warnings);
    let failed = || sites.iter().filter(|site| site.state == State::Red);
    if failed().any(|site| !site.is_reverted) {
        let revert = Markdown::code(merged.revert_command());
        page.add(
            "\n**Next:** fix the problem, or take the change back with {} in a new pull request.\n",
            &[&revert],
        );
    }
    if failed().any(|site| site.loaded_at.is_some()) {
        page.add(
            "\nTo take back the cluster's latest change at once, run `rendezvip undo` on any node. \
             It works without the forge.\n",
            &[],
        );
    }
    page.add("\n| Cluster | Result | Commit in force since |\n| --- | --- | --- |\n", &[]);
    for site in sites {
        let result = match site.state {
            State::Green => "succeeded",
            State::Pending => "pending",
            State::Red => "failed",
        };
        page.add("| {} | {} {} | {}", &[&site.name, &sign(site.state), &result, &loaded(site)]);
        if let Some(url) = &site.status_diff {
            page.add(" ({})", &[&Markdown::link("status diff", url)]);
        }
        page.add(" |\n", &[]);
    }
    for site in sites {
        let has_settings = site.plan.as_ref().is_some_and(|plan| !plan.settings.is_empty());
        if sites.len() > 1 && (has_settings || !site.vips.is_empty() || !site.notes.is_empty()) {
            page.add("\n#### {}: {}\n", &[&site.name, &sentence(&site.summary)]);
        }
        for note in &site.notes {
            page.add("\n**Note:** {}.\n", &[&sentence(note)]);
        }
        if let Some(plan) = &site.plan {
            plan::settings_table(&mut page, plan);
        }
        vips(&mut page, site);
    }
    if sites.iter().flat_map(|site| &site.vips).any(|row| row.probes.is_some()) {
        page.add(
            "\n*On the wire*: a second node asks for the VIP by ARP or neighbour discovery, and reports wrong or missing replies.\n",
            &[],
        );
    }
    page.add(
        "\nFor commit {}, after the merge, from the status that the nodes publish.",
        &[&Markdown::code(&merged.hash()[..12])],
    );
    if sites.iter().any(|site| site.state == State::Pending) {
        page.add(" The result is not final yet.", &[]);
    }
    page.add("\n", &[]);
    page
}

const fn sign(state: State) -> &'static str {
    match state {
        State::Green => "✅",
        State::Pending => "⏳",
        State::Red => "❌",
    }
}

fn sentence(text: &str) -> Markdown {
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => Markdown::sentence(&format!("{}…", &text[..end])),
        None => Markdown::sentence(text),
    }
}

/// Adds one kind of sentences of all clusters. Each names its cluster if there are several.
fn list(
    page: &mut Markdown,
    sites: &[Site],
    label: &dyn Fn(&Site) -> &'static str,
    of: fn(&Site) -> &Vec<String>,
) {
    let all: Vec<(&Site, &String)> =
        sites.iter().flat_map(|site| of(site).iter().map(move |it| (site, it))).collect();
    if !all.is_empty() {
        page.add("\n", &[]);
    }
    for (site, text) in all.iter().take(SENTENCES) {
        let cluster = if sites.len() > 1 { format!(" in {}", site.name) } else { String::new() };
        page.add("- **{}{}:** {}.\n", &[&label(site), &cluster, &sentence(text)]);
    }
    if all.len() > SENTENCES {
        page.add(
            "- and {} more: `rendezvip report --format json` shows all.\n",
            &[&(all.len() - SENTENCES)],
        );
    }
}

fn loaded(site: &Site) -> String {
    if site.is_undone {
        return "undone".to_owned();
    }
    let Some(at) = site.loaded_at else { return "not loaded".to_owned() };
    let delay =
        site.loaded_after_ms.map(|millis| format!(", {} after the commit", roughly(millis)));
    format!(
        "{}{}",
        at.whole_second().to_string().replace('T', " ").replace('Z', " UTC"),
        delay.unwrap_or_default()
    )
}

/// Adds the table of VIPs, those with a problem first.
fn vips(page: &mut Markdown, site: &Site) {
    if site.vips.is_empty() {
        return;
    }
    let mut groups: BTreeMap<_, (&Row, Vec<Vip>)> = BTreeMap::new();
    for row in &site.vips {
        let is_fine = row.outcome != Outcome::Unserved
            && row.probes != Some(Probes::Failed)
            && !row.differs();
        let single = (site.vips.len() <= ROWS).then_some(row.vip);
        let facts =
            (&row.before, &row.planned, &row.actual, row.outcome, row.interruption_ms, row.probes);
        groups
            .entry((is_fine, &row.pool, single, facts))
            .or_insert((row, Vec::new()))
            .1
            .push(row.vip);
    }
    page.add("\n| VIP | Pool | Before | Planned | Actual | Interruption | On the wire |\n", &[]);
    page.add("| --- | --- | --- | --- | --- | --- | --- |\n", &[]);
    for (row, vips) in groups.values().take(ROWS) {
        let named = match (&vips[..], &site.plan) {
            ([only], Some(plan)) => plan::named(plan, *only),
            _ => Markdown::sentence(&some(vips.iter().map(|vip| format!("`{vip}`")), 3)),
        };
        let is_declared =
            site.plan.as_ref().is_some_and(|plan| plan.after.ranking.index_of(row.vip).is_some());
        let planned = match &row.planned {
            Some(node) => node.as_str(),
            None if is_declared => "no owner",
            None => "removed",
        };
        let before = name(row.before.as_ref());
        page.add(
            "| {} | {} | {} | {} | {} | {} | {} |\n",
            &[&named, &row.pool, &before, &planned, &actual(row), &interruption(row), &wire(row)],
        );
    }
    let hidden: usize = groups.values().skip(ROWS).map(|(_, vips)| vips.len()).sum();
    if hidden > 0 {
        page.add(
            "\nand {} more: `rendezvip report --format json` shows all.\n",
            &[&vip::count(hidden)],
        );
    }
}

fn actual(row: &Row) -> Markdown {
    match row.outcome {
        Outcome::Waiting => Markdown::new("not yet", &[]),
        Outcome::Moving => Markdown::new("moving", &[]),
        Outcome::Removed => Markdown::new("removed", &[]),
        Outcome::Unserved => Markdown::new("**no owner**", &[]),
        _ if row.awaits_new_node => {
            Markdown::new("{} (until the new node takes over)", &[&name(row.actual.as_ref())])
        }
        _ if row.differs() => {
            Markdown::new("**{}** (not as planned)", &[&name(row.actual.as_ref())])
        }
        _ => Markdown::new("{}", &[&name(row.actual.as_ref())]),
    }
}

fn interruption(row: &Row) -> String {
    match (row.outcome, row.interruption_ms) {
        (_, Some(millis)) => return format!("at most {millis} ms"),
        (Outcome::Moved, None) => "not recorded",
        (Outcome::Added, _) => "none (new VIP)",
        (Outcome::Stayed, _) => "none",
        (Outcome::Removed, _) => "permanent (removed)",
        (Outcome::Unserved, _) if row.before.is_some() => "ongoing",
        (Outcome::Unserved, _) => "never served",
        (Outcome::Waiting | Outcome::Moving, _) => "-",
    }
    .to_owned()
}

fn wire(row: &Row) -> Markdown {
    let text = match row.probes {
        None => "-",
        Some(Probes::Failed) => "**wrong or no reply**",
        Some(Probes::Running) => "probing",
        Some(Probes::Unknown) => "not probed",
        Some(Probes::NoFailure) => "no probe failed",
    };
    Markdown::new(text, &[])
}
