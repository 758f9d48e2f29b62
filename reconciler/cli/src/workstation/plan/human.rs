//! A plan for a terminal.
//!
//! In: [`Plan`]. Out: text without colour. Not here: computing it (`forecast`).

use super::forecast::Plan;
use super::{SHOWN_POOLS, joined, name_or_nobody};
use crate::shared::cells::{described, joined as names};
use crate::workstation::seats;
use rendezvip_placement::senders::in_words;
use rendezvip_types::columns::columns_but;
use rendezvip_types::phrase::{count, some};
use rendezvip_types::vip;

/// The plan for people; `owners` adds the owner of each VIP.
pub(crate) fn human(plan: &Plan, owners: bool) -> String {
    let desired = &plan.after.desired;
    let mut text = format!(
        "{} in {} on {}, digest {}\n",
        vip::count(plan.after.placement.len()),
        count(desired.pools.len(), "pool"),
        seats::in_words(desired),
        desired.digest.short(),
    );
    if let Some((_, base)) = &plan.base {
        text += &format!("against {base}: {}\n", plan.headline());
    }
    for line in super::kinds::lines(desired, usize::MAX) {
        text += &format!("{line}\n");
    }
    for risk in &plan.risks {
        text += &format!("{}: {}\n", risk.label().to_lowercase(), risk.message.replace('`', ""));
    }
    for note in plan.notes() {
        text += &format!("attention: {note}\n");
    }
    match &plan.rewritten()[..] {
        [] => {}
        pools => {
            text += &format!(
                "texts about these pools change, which moves nothing: {}\n",
                some(pools, SHOWN_POOLS)
            )
        }
    }
    let settings = plan
        .settings
        .iter()
        .map(|it| [it.of.clone(), it.field.to_owned(), it.old.clone(), it.new.clone()]);
    text += &section("Settings", ["OF", "FIELD", "OLD", "NEW"], settings);
    if !plan.moves.is_empty() {
        let rows = plan.listed_moves().into_iter().map(|one| {
            [
                one.vip.to_string(),
                one.pool.to_string(),
                name_or_nobody(one.from.as_ref()).to_owned(),
                name_or_nobody(one.to.as_ref()).to_owned(),
                one.cause.to_string(),
                plan.interruption(one).to_string(),
                names(plan.names(one.vip)),
            ]
        });
        text +=
            &section("Moves", ["VIP", "POOL", "FROM", "TO", "CAUSE", "INTERRUPTION", "NAME"], rows);
        for sentence in plan.unlisted_moves().into_iter().chain(super::lingering::sentences(plan)) {
            text += &format!("{sentence}\n");
        }
    }
    let about =
        plan.described().into_iter().map(|(pool, about)| [pool.to_string(), described(about)]);
    text += &section("Pools with moves", ["POOL", "DESCRIPTION"], about);
    let pools = super::pools::rows(plan).into_iter();
    text += &section("Pools", ["POOL", "VIPS", "ADDED", "REMOVED"], pools);
    if !plan.keeps_owners() {
        text += &spread(plan);
    }
    let clients = plan.clients();
    if !clients.is_empty() {
        text += "\nClients\n";
    }
    for one in clients {
        text += &format!(
            "  {}: answers: {}; serves: {}\n",
            one.pool,
            joined(one.owners.iter().copied()),
            one.serves()
        );
    }
    let checks = plan.after.checks().into_iter().map(|one| {
        let [passes, fails, unknown] =
            [&one.passes, &one.fails, &one.unknown].map(|nodes| joined(nodes.iter().copied()));
        [one.pool.to_string(), one.check, passes, fails, unknown]
    });
    text += &section("Checks", ["POOL", "CHECK", "PASSES ON", "FAILS ON", "UNKNOWN ON"], checks);
    let senders = plan.after.senders().into_iter().map(|one| {
        [one.pool.to_string(), one.node.to_string(), one.vip.to_string(), in_words(&one.to)]
    });
    text += &section("Senders", ["POOL", "NODE", "SENDS FROM", "TO"], senders);
    if !owners || plan.keeps_owners() || plan.after.has_unknown_owners() {
        return text;
    }
    let vips = plan.after.ranking.vips().iter().enumerate();
    let owners = vips.filter(|(_, ranked)| !plan.is_free(ranked.vip)).map(|(at, ranked)| {
        [
            ranked.vip.to_string(),
            ranked.pool.to_string(),
            name_or_nobody(plan.after.placement.owner(at)).to_owned(),
            joined(plan.after.placement.backups(at)),
            names(plan.names(ranked.vip)),
        ]
    });
    text + &section("Owners", ["VIP", "POOL", "OWNER", "BACKUPS", "NAME"], owners)
}

fn spread(plan: &Plan) -> String {
    let rows = super::spread_rows(plan);
    match plan.base {
        Some(_) => section("Spread", ["NODE", "WEIGHT", "BEFORE", "AFTER"], rows.into_iter()),
        None => {
            let rows = rows.into_iter().map(|[node, weight, _, after]| [node, weight, after]);
            section("Spread", ["NODE", "WEIGHT", "VIPS"], rows)
        }
    }
}

fn section<const N: usize>(
    title: &str,
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let rows: Vec<[String; N]> = rows.collect();
    if rows.is_empty() {
        return String::new();
    }
    format!("\n{title}\n{}", columns_but("  ", "NAME", header, &rows))
}
