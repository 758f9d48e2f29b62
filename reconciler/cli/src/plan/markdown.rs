//! A plan for a pull request on GitHub, GitLab or Gitea.
//!
//! In: [`Plan`]. Out: GitHub-flavoured Markdown. Not here: computing it (`forecast`).
//!
//! A comment on GitHub holds 65,536 characters. So a long list of moves is grouped, and the owners of a large repository are
//! left out.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::forecast::{Interruption, Plan};
use super::{SHOWN_POOLS, joined, name_or_nobody, spread_rows};
use rendezvip_core::phrase::some;
use rendezvip_core::placement::Move;
use rendezvip_core::placement::senders::in_words;
use rendezvip_core::status::markdown;
use rendezvip_core::vip::{self, Vip};

/// Maximum number of moves that are listed one by one.
const SINGLE: usize = 40;
/// Maximum number of groups of moves.
const GROUPS: usize = 100;
/// Maximum number of VIPs whose owners are listed.
const OWNERS: usize = 200;
/// Maximum number of nodes in the table of their shares.
const NODES: usize = 100;

/// The plan as Markdown; `owners` adds the owner of each VIP.
pub fn markdown(heading: &str, plan: &Plan, with_owners: bool) -> String {
    let mut text = format!("{heading}: {}\n\n", plan.headline());
    text += &format!(
        "{} on {}, digest `{}`",
        vip::count(plan.after.placement.len()),
        match plan.after.desired.nodes.len() {
            1 => "1 node".to_owned(),
            count => format!("{count} nodes"),
        },
        plan.after.desired.digest.short(),
    );
    if let Some((_, base)) = &plan.base {
        text += &format!(", against {}", code(base));
    }
    text += ".\n";
    if plan.after.unowned() > 0 {
        text += &format!("\n**Attention:** {} nobody can own.\n", vip::count(plan.after.unowned()));
    }
    for note in plan.notes() {
        text += &format!("\n**Attention:** {note}.\n");
    }
    match &plan.rewritten()[..] {
        [] => {}
        pools => {
            text += &format!("\nTexts about these pools change, which moves nothing: {}.\n", some(pools, SHOWN_POOLS))
        }
    }
    if !plan.moves.is_empty() {
        text += &moves(plan);
        text += &notes(plan);
    }
    let described = plan.described();
    if !described.is_empty() {
        text.push('\n');
    }
    for (pool, about) in described.iter().take(GROUPS) {
        text += &format!("- {pool}: {}\n", markdown::about(about));
    }
    text += &spread(plan);
    let clients = plan.clients();
    if !clients.is_empty() {
        text += "\n| Pool | Answers | Serves its clients |\n| --- | --- | --- |\n";
    }
    for one in clients {
        text += &format!("| {} | {} | {} |\n", one.pool, joined(one.owners.iter().copied()), one.serves());
    }
    let checks = plan.after.checks();
    if !checks.is_empty() {
        text += "\n| Pool | Check | Passes on | Fails on | Unknown on |\n| --- | --- | --- | --- | --- |\n";
    }
    for one in checks.iter().take(GROUPS) {
        let [passes, fails, unknown] =
            [&one.passes, &one.fails, &one.unknown].map(|nodes| joined(nodes.iter().copied()));
        text += &format!("| {} | {} | {passes} | {fails} | {unknown} |\n", one.pool, markdown::text(&one.check));
    }
    let senders = plan.after.senders();
    if !senders.is_empty() {
        text += "\n| Pool | Node | Sends from | To |\n| --- | --- | --- | --- |\n";
    }
    for one in senders.iter().take(GROUPS) {
        text += &format!("| {} | {} | {} | {} |\n", one.pool, one.node, one.vip, in_words(&one.to));
    }
    if with_owners && plan.after.placement.len() <= OWNERS && !plan.after.placement.is_empty() {
        text += &owners(plan);
    }
    text
}

fn moves(plan: &Plan) -> String {
    let mut text =
        "\n| VIP | Pool | From | To | Cause | Interruption |\n| --- | --- | --- | --- | --- | --- |\n".to_owned();
    let row = |vip: String, one: &Move, interruption: Interruption| {
        let emphasis = if interruption == Interruption::Unserved { "**" } else { "" };
        format!(
            "| {vip} | {} | {} | {} | {} | {emphasis}{interruption}{emphasis} |\n",
            one.pool,
            name_or_nobody(one.from.as_ref()),
            name_or_nobody(one.to.as_ref()),
            markdown::text(&one.cause.to_string()).replace("@", "\\@"),
        )
    };
    if plan.moves.len() <= SINGLE {
        return plan
            .moves
            .iter()
            .fold(text, |text, one| text + &row(named(plan, one.vip), one, plan.interruption(one)));
    }
    let mut groups: BTreeMap<_, Vec<&Move>> = BTreeMap::new();
    for one in &plan.moves {
        let key = (&one.pool, &one.from, &one.to, one.cause.to_string(), plan.interruption(one));
        groups.entry(key).or_default().push(one);
    }
    let more = groups.len().saturating_sub(GROUPS);
    for (key, group) in groups.iter().take(GROUPS) {
        let vips = group.iter().map(|one| code(&one.vip.to_string()));
        text += &row(some(vips, 3), group[0], key.4);
    }
    if more > 0 {
        let hidden: usize = groups.values().skip(GROUPS).map(Vec::len).sum();
        text += &format!("\nand {} in {more} more rows: `rendezvip plan` shows all.\n", vip::count(hidden));
    }
    text
}

fn notes(plan: &Plan) -> String {
    let interruptions: BTreeSet<Interruption> = plan.moves.iter().map(|one| plan.interruption(one)).collect();
    let mut text = String::new();
    if interruptions.contains(&Interruption::None) {
        text += "\n*none*: handed over, make before break; open connections go on at the old owner for the pool's `handover.linger`.\n";
    }
    if interruptions.iter().any(|what| matches!(what, Interruption::Takeover(..))) {
        text += "\nA take-over is counted from a death; a node that is drained first costs nothing.\n";
    }
    text
}

fn spread(plan: &Plan) -> String {
    let rows = spread_rows(plan);
    let mut text = "\n| Node | Weight | Before | After |\n| --- | ---: | ---: | ---: |\n".to_owned();
    if plan.base.is_none() {
        text = "\n| Node | Weight | VIPs |\n| --- | ---: | ---: |\n".to_owned();
    }
    let more = rows.len().saturating_sub(NODES);
    for [node, weight, before, after] in rows.into_iter().take(NODES) {
        text += &match plan.base {
            Some(_) => format!("| {node} | {weight} | {before} | {after} |\n"),
            None => format!("| {node} | {weight} | {after} |\n"),
        };
    }
    if more > 0 {
        text += &format!("\nand {more} more nodes.\n");
    }
    text
}

fn owners(plan: &Plan) -> String {
    let mut text = format!("\n<details><summary>Owners of {}</summary>\n\n", vip::count(plan.after.placement.len()));
    text += "| VIP | Pool | Owner | Backups |\n| --- | --- | --- | --- |\n";
    for (at, ranked) in plan.after.ranking.vips().iter().enumerate() {
        text += &format!(
            "| {} | {} | {} | {} |\n",
            named(plan, ranked.vip),
            ranked.pool,
            name_or_nobody(plan.after.placement.owner(at)),
            joined(plan.after.placement.backups(at)),
        );
    }
    text + "\n</details>\n"
}

/// A VIP with its first name.
fn named(plan: &Plan, vip: Vip) -> String {
    match plan.names(vip) {
        [] => code(&vip.to_string()),
        [name, ..] => format!("{} {name}", code(&vip.to_string())),
    }
}

fn code(text: &str) -> String {
    let plain: String = text.chars().map(|sign| if sign == '`' || sign.is_control() { ' ' } else { sign }).collect();
    format!("`{plain}`")
}
