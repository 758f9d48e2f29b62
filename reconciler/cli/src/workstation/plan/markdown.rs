//! A plan for a pull request on GitHub, GitLab or Gitea.
//!
//! In: [`Plan`]. Out: GitHub-flavoured Markdown. Not here: computing it (`forecast`).
//!
//! A comment on GitHub holds 65,536 characters. So a long list of moves is grouped, and the owners
//! of a large repository are left out.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::forecast::{Interruption, Plan};
use super::{SHOWN_POOLS, joined, name_or_nobody, spread_rows};
use crate::workstation::seats;
use rendezvip_placement::Move;
use rendezvip_placement::senders::in_words;
use rendezvip_status::markdown::Markdown;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::{self, Vip};

/// Maximum number of moves that are listed one by one.
const SINGLE: usize = 40;
/// Maximum number of risks.
const RISKS: usize = 30;
/// Maximum number of groups of moves.
const GROUPS: usize = 100;
/// Maximum number of VIPs whose owners are listed.
const OWNERS: usize = 200;
/// Maximum number of nodes in the table of their shares.
const NODES: usize = 100;

/// Adds the risks of all plans, the gravest first. Each names its cluster if there are several.
pub(super) fn risks(page: &mut Markdown, plans: &[(String, Plan)]) {
    let all = plans.iter().flat_map(|(name, plan)| plan.risks.iter().map(move |risk| (name, risk)));
    let mut risks: Vec<_> = all.collect();
    risks.sort_by_key(|(_, risk)| (risk.verdict, risk.kind));
    if !risks.is_empty() {
        page.add("\n", &[]);
    }
    for (name, risk) in risks.iter().take(RISKS) {
        let cluster = if plans.len() > 1 { format!(" in {name}") } else { String::new() };
        page.add(
            "- **{}{}:** {}.\n",
            &[&risk.label(), &cluster, &Markdown::sentence(&risk.message)],
        );
    }
    if risks.len() > RISKS {
        page.add("- and {} more: `rendezvip plan` shows all.\n", &[&(risks.len() - RISKS)]);
    }
}

/// Adds the plan without its heading and risks; `with_owners` adds the owner of each VIP.
pub(crate) fn markdown(mut page: Markdown, plan: &Plan, with_owners: bool) -> Markdown {
    let vips = vip::count(plan.after.placement.len());
    let nodes = seats::in_words(&plan.after.desired);
    page.add("\n{} on {}, digest `{}`", &[&vips, &nodes, &plan.after.desired.digest.short()]);
    if let Some((_, base)) = &plan.base {
        let (name, rest) = base.split_at(base.find(", ").unwrap_or(base.len()));
        page.add(", against {}{}", &[&Markdown::code(name), &rest]);
    }
    page.add(".\n", &[]);
    for (index, line) in super::kinds::lines(&plan.after.desired, GROUPS).iter().enumerate() {
        page.add(if index == 0 { "\n- {}\n" } else { "- {}\n" }, &[line]);
    }
    for note in plan.notes() {
        page.add("\n**Attention:** {}.\n", &[&Markdown::sentence(&note)]);
    }
    settings(&mut page, plan);
    match &plan.rewritten()[..] {
        [] => {}
        pools => page.add(
            "\nTexts about these pools change, which moves nothing: {}.\n",
            &[&some(pools, SHOWN_POOLS)],
        ),
    }
    if !plan.moves.is_empty() {
        moves(&mut page, plan);
        notes(&mut page, plan);
    }
    let described = plan.described();
    if !described.is_empty() {
        page.add("\n", &[]);
    }
    for (pool, about) in described.iter().take(GROUPS) {
        page.add("- {}: {}\n", &[pool, &Markdown::about(about)]);
    }
    if plan.has_unknown_owners() {
        pools(&mut page, plan);
    } else if !plan.keeps_owners() {
        spread(&mut page, plan);
    }
    let clients = plan.clients();
    if !clients.is_empty() {
        page.add("\n| Pool | Answers | Serves its clients |\n| --- | --- | --- |\n", &[]);
    }
    for one in clients {
        page.add(
            "| {} | {} | {} |\n",
            &[&one.pool, &joined(one.owners.iter().copied()), &one.serves()],
        );
    }
    let checks = plan.after.checks();
    if !checks.is_empty() {
        page.add("\n| Pool | Check | Passes on | Fails on | Unknown on |\n| --- | --- | --- | --- | --- |\n", &[]);
    }
    for one in checks.iter().take(GROUPS) {
        let [passes, fails, unknown] =
            [&one.passes, &one.fails, &one.unknown].map(|nodes| joined(nodes.iter().copied()));
        page.add(
            "| {} | {} | {} | {} | {} |\n",
            &[&one.pool, &one.check, &passes, &fails, &unknown],
        );
    }
    let senders = plan.after.senders();
    if !senders.is_empty() {
        page.add("\n| Pool | Node | Sends from | To |\n| --- | --- | --- | --- |\n", &[]);
    }
    for one in senders.iter().take(GROUPS) {
        page.add("| {} | {} | {} | {} |\n", &[&one.pool, &one.node, &one.vip, &in_words(&one.to)]);
    }
    if with_owners && !plan.keeps_owners() && !plan.after.has_unknown_owners() {
        owners(&mut page, plan);
    }
    page
}

/// Adds the table of changed settings.
pub(crate) fn settings(page: &mut Markdown, plan: &Plan) {
    if !plan.settings.is_empty() {
        page.add("\n| Setting | Of | Old | New |\n| --- | --- | --- | --- |\n", &[]);
    }
    for one in plan.settings.iter().take(GROUPS) {
        page.add(
            "| {} | {} | {} | {} |\n",
            &[&Markdown::code(one.field), &one.of, &one.old, &one.new],
        );
    }
    if plan.settings.len() > GROUPS {
        page.add(
            "\nand {} more settings: `rendezvip plan` shows all.\n",
            &[&(plan.settings.len() - GROUPS)],
        );
    }
}

fn move_row(page: &mut Markdown, vips: Markdown, one: &Move, interruption: Interruption) {
    let emphasis = if interruption == Interruption::Unserved { "**{}**" } else { "{}" };
    let interruption = Markdown::new(emphasis, &[&interruption]);
    let (from, to) = (name_or_nobody(one.from.as_ref()), name_or_nobody(one.to.as_ref()));
    page.add(
        "| {} | {} | {} | {} | {} | {} |\n",
        &[&vips, &one.pool, &from, &to, &one.cause, &interruption],
    );
}

fn moves(page: &mut Markdown, plan: &Plan) {
    let listed = plan.listed_moves();
    if listed.is_empty() {
        return;
    }
    page.add("\n| VIP | Pool | From | To | Cause | Interruption |\n| --- | --- | --- | --- | --- | --- |\n", &[]);
    if listed.len() <= SINGLE {
        for one in listed {
            move_row(page, named(plan, one.vip), one, plan.interruption(one));
        }
        return;
    }
    let mut groups: BTreeMap<_, Vec<&Move>> = BTreeMap::new();
    for one in listed {
        let key = (&one.pool, &one.from, &one.to, one.cause.to_string(), plan.interruption(one));
        groups.entry(key).or_default().push(one);
    }
    let more = groups.len().saturating_sub(GROUPS);
    for ((.., interruption), group) in groups.iter().take(GROUPS) {
        let vips = group.iter().map(|one| format!("`{}`", one.vip));
        move_row(page, Markdown::sentence(&some(vips, 3)), group[0], *interruption);
    }
    if more > 0 {
        let hidden: usize = groups.values().skip(GROUPS).map(Vec::len).sum();
        page.add(
            "\nand {} in {} more rows: `rendezvip plan` shows all.\n",
            &[&vip::count(hidden), &more],
        );
    }
}

fn notes(page: &mut Markdown, plan: &Plan) {
    if let Some(sentence) = plan.unlisted_moves() {
        page.add("\n{}\n", &[&sentence]);
    }
    let interruptions: BTreeSet<Interruption> =
        plan.moves.iter().map(|one| plan.interruption(one)).collect();
    if interruptions.contains(&Interruption::None)
        || interruptions.contains(&Interruption::NoneExpected)
    {
        page.add(
            "\n*none*: handed over, make before break. {}\n",
            &[&super::lingering::sentences(plan).join(" ")],
        );
    }
    if interruptions.iter().any(|what| matches!(what, Interruption::Takeover(..))) {
        page.add(
            "\nThese times apply if the node fails. Draining it first avoids the interruption.\n",
            &[],
        );
    }
}

fn pools(page: &mut Markdown, plan: &Plan) {
    let rows = super::pools::rows(plan);
    page.add("\n| Pool | VIPs | Added | Removed |\n| --- | ---: | ---: | ---: |\n", &[]);
    for [pool, vips, added, removed] in rows.iter().take(GROUPS) {
        page.add("| {} | {} | {} | {} |\n", &[pool, vips, added, removed]);
    }
    if rows.len() > GROUPS {
        page.add("\nand {} more pools.\n", &[&(rows.len() - GROUPS)]);
    }
}

fn spread(page: &mut Markdown, plan: &Plan) {
    let rows = spread_rows(plan);
    match plan.base {
        Some(_) => {
            page.add("\n| Node | Weight | Before | After |\n| --- | ---: | ---: | ---: |\n", &[])
        }
        None => page.add("\n| Node | Weight | VIPs |\n| --- | ---: | ---: |\n", &[]),
    }
    let more = rows.len().saturating_sub(NODES);
    for [node, weight, before, after] in rows.into_iter().take(NODES) {
        match plan.base {
            Some(_) => page.add("| {} | {} | {} | {} |\n", &[&node, &weight, &before, &after]),
            None => page.add("| {} | {} | {} |\n", &[&node, &weight, &after]),
        }
    }
    if more > 0 {
        page.add("\nand {} more nodes.\n", &[&more]);
    }
}

fn owners(page: &mut Markdown, plan: &Plan) {
    let vips = plan.after.ranking.vips().iter().enumerate();
    let listed: Vec<_> = vips.filter(|(_, ranked)| !plan.is_free(ranked.vip)).collect();
    if listed.is_empty() || listed.len() > OWNERS {
        return;
    }
    page.add("\n<details><summary>Owners of {}</summary>\n\n", &[&vip::count(listed.len())]);
    page.add("| VIP | Pool | Owner | Backups |\n| --- | --- | --- | --- |\n", &[]);
    for (at, ranked) in listed {
        let owner = name_or_nobody(plan.after.placement.owner(at));
        let backups = joined(plan.after.placement.backups(at));
        page.add(
            "| {} | {} | {} | {} |\n",
            &[&named(plan, ranked.vip), &ranked.pool, &owner, &backups],
        );
    }
    page.add("\n</details>\n", &[]);
}

/// A VIP with its first name.
pub(crate) fn named(plan: &Plan, vip: Vip) -> Markdown {
    match plan.names(vip) {
        [] => Markdown::code(vip),
        [name, ..] => Markdown::new("{} {}", &[&Markdown::code(vip), name]),
    }
}

/// The next step after a failed `--fail-on risk`, with the trailers that would accept the risks.
pub(super) fn next_step(trailers: &BTreeSet<String>) -> Markdown {
    let mut page = Markdown::new(
        "\n**Next:** correct the change. To accept a risk instead, add its line to a commit message:\n\n",
        &[],
    );
    for trailer in trailers.iter().take(RISKS) {
        page.add("- {}\n", &[&Markdown::code(trailer)]);
    }
    page
}
