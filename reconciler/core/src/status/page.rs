//! The status as a page for people, which a forge shows when they open the status branch.
//!
//! In: a [`Snapshot`], the time of its last change, the web address of the repository. Out:
//! Markdown. Not here: the files for programs ([`super::files`]), the latest incidents (`history`),
//! the places of the page in the branch (`agent`).
//!
//! The page has no relative link, so the same bytes work in any directory.

use std::collections::BTreeMap;

use super::assessment::assess;
use super::condition::{Condition, ConditionType};
use super::files::{all_pools, by_pool, holdings, with_vips};
use super::markdown::Markdown;
use super::redundancy::Redundant;
use super::snapshot::{MemberState, MemberStatus, Snapshot, VipStatus};
use super::vip_state::{explain, needs_attention};
use super::wall_time::WallTime;
use crate::name::{NodeName, PoolName};
use crate::phrase::count;
use crate::revision::Revision;

/// The page lists the VIPs of a pool up to this number. The pool's own file always has all of them.
const MAX_LISTED: usize = 256;

/// Maximum number of lines and boxes in the picture, or of slices. More are unreadable, and forges
/// limit its source.
const MAX_DRAWN: usize = 24;

/// The page lists no further pool once it has this size. GitHub cuts a README at 500 KiB.
const MAX_BYTES: usize = 300 * 1024;

/// The start of the line that dates the page.
const CHANGED: &str = "Last changed at ";

/// The time of the last change in a page.
pub(super) fn date(page: &str) -> Option<WallTime> {
    page.lines().find_map(|line| line.strip_prefix(CHANGED)?.split(". ").next()?.parse().ok())
}

/// The page. `web` is the address of the repository in a browser, if it is known.
pub(super) fn render(snapshot: &Snapshot, changed: WallTime, web: Option<&str>) -> Markdown {
    let problems: Vec<&VipStatus> =
        snapshot.vips.iter().filter(|vip| needs_attention(vip)).collect();
    let cluster =
        snapshot.cluster.as_ref().map_or_else(|| "rendezvip".to_owned(), ToString::to_string);
    let headline = assess(snapshot).headline;
    let mut page = Markdown::new("# {}: {}\n\n", &[&cluster, &headline.trim_end_matches('.')]);
    page.add(
        "{}{}. Nodes that crash or lose their quorum cannot update this page: `rendezvip status` on a node, or an alert, \
         tells whether they still run.\n\n",
        &[&CHANGED, &changed],
    );
    add_revisions(&mut page, snapshot, web);
    add_problems(&mut page, &problems);
    add_picture(&mut page, snapshot);
    add_nodes(&mut page, snapshot, web);
    add_undeclared(&mut page, snapshot);
    add_services(&mut page, snapshot);

    if !snapshot.conditions.is_empty() {
        page.add("\n## Conditions\n\n| condition | status | reason | message |\n| --- | --- | --- | --- |\n", &[]);
        for Condition { kind, status, reason, message, .. } in with_vips(snapshot, &snapshot.vips) {
            let message = Markdown::sentence(&message);
            page.add(
                "| {} | {} | {} | {} |\n",
                &[&format!("{kind:?}"), &status, &reason, &message],
            );
        }
        if let Some(Redundant { status, reason, message }) =
            Redundant::of_cluster(&snapshot.redundant)
        {
            let message = Markdown::sentence(&message);
            page.add("| Redundant | {} | {} | {} |\n", &[&status, &reason, &message]);
        }
    }
    let mut omitted = 0;
    for (pool, vips) in all_pools(snapshot) {
        if page.size() < MAX_BYTES {
            add_pool(&mut page, snapshot, pool, vips);
        } else {
            omitted += 1;
        }
    }
    if omitted > 0 {
        page.add("\nAnd {}: see the files in `pools/`.\n", &[&count(omitted, "more pool")]);
    }
    page
}

/// A revision that leads to its commit. Without an address, Gitea and GitLab link a bare hash
/// themselves.
fn linked(revision: &Revision, web: Option<&str>) -> Markdown {
    let Revision::Git { branch, commit } = revision else {
        return Markdown::code(revision.short());
    };
    let hash = &commit.to_string()[..12];
    let link = web.map(|web| Markdown::link(hash, &format!("{web}/commit/{commit}")));
    Markdown::new(
        "{} ({})",
        &[&link.unwrap_or_else(|| Markdown::new("{}", &[&hash])), &Markdown::code(branch)],
    )
}

/// Adds the table that compares the desired state with the actual one, and the cluster's problems.
fn add_revisions(page: &mut Markdown, snapshot: &Snapshot, web: Option<&str>) {
    let cell = |revision: Option<&Revision>| {
        revision.map_or_else(|| Markdown::new("none", &[]), |it| linked(it, web))
    };
    let newest = snapshot.attempted.as_ref().or(snapshot.revision.as_ref());
    let served = snapshot.vips.iter().filter(|vip| vip.actual.is_some()).count();
    let alive = snapshot.members.iter().filter(|it| it.state == MemberState::Alive).count();
    page.add("| | desired | actual |\n| --- | --- | --- |\n", &[]);
    page.add("| revision | {} | {} |\n", &[&cell(newest), &cell(snapshot.revision.as_ref())]);
    page.add("| VIPs | {} | {} served |\n", &[&snapshot.vips.len(), &served]);
    page.add("| nodes | {} | {} alive |\n", &[&snapshot.members.len(), &alive]);
    if let Some(undo) = snapshot.undo() {
        page.add("\n**Undone**: {}.\n", &[&Markdown::sentence(&undo.sentence())]);
    }
    if let Some(hold) = snapshot.rollout.as_ref().and_then(|rollout| rollout.hold_sentence()) {
        page.add("\n**Held**: {}.\n", &[&Markdown::sentence(&hold)]);
    }
    if let Some(waits) = snapshot.rollout.as_ref().and_then(|rollout| rollout.sentence(None)) {
        page.add("\nThe desired revision {}.\n", &[&Markdown::sentence(&waits)]);
    }
    if let Some(tie) = snapshot.tie() {
        page.add("\nTie-breaker: {}.\n", &[&Markdown::sentence(&tie.sentence)]);
    }
    for condition in [ConditionType::Stalled, ConditionType::Ready]
        .iter()
        .filter_map(|kind| snapshot.bad_condition(*kind))
    {
        page.add("\n**{}**: {}\n", &[&condition.reason, &Markdown::sentence(&condition.message)]);
    }
}

/// The state of a node, with what an operator has ordered for it.
fn state(member: &MemberStatus) -> String {
    let drained = if member.drained().is_some() { ", drained" } else { "" };
    format!("{}{drained}{}", member.shown_state(), if member.cordoned { ", cordoned" } else { "" })
}

/// A Mermaid diagram of pools and their owners, or for a large cluster of the VIPs of each node. It
/// contains only names, which have no sign of Mermaid's syntax.
fn add_picture(page: &mut Markdown, snapshot: &Snapshot) {
    let mut lines: BTreeMap<(&PoolName, Option<&NodeName>), usize> = BTreeMap::new();
    for vip in snapshot.vips.iter() {
        *lines.entry((&vip.pool, vip.actual.as_ref())).or_default() += 1;
    }
    if lines.is_empty() {
        return;
    }
    if lines.len() > MAX_DRAWN || snapshot.members.len() > MAX_DRAWN {
        return add_pie(page, snapshot);
    }
    page.add("\n```mermaid\nflowchart LR\n", &[]);
    for (at, member) in snapshot.members.iter().enumerate() {
        let class = match member.state {
            MemberState::Alive if member.takes_vips() && !member.cordoned => "fine",
            MemberState::Alive | MemberState::Left => "idle",
            MemberState::Suspect | MemberState::Dead => "down",
        };
        page.add(
            "  n{}[\"{}: {}\"]:::{}\n",
            &[&at, &Markdown::diagram_label(&member.node), &state(member), &class],
        );
    }
    let pools: Vec<&PoolName> = by_pool(&snapshot.vips).map(|(pool, _)| pool).collect();
    for ((pool, owner), vips) in lines {
        let from = pools.iter().position(|it| *it == pool).unwrap_or_default();
        page.add(
            "  p{}([\"pool {}\"]) -- \"{}\" --> ",
            &[&from, &Markdown::diagram_label(pool), &count(vips, "VIP")],
        );
        match snapshot.members.iter().position(|member| Some(&member.node) == owner) {
            Some(to) => page.add("n{}\n", &[&to]),
            None => page.add("unserved[\"not served\"]:::down\n", &[]),
        }
    }
    page.add(
        "  classDef fine fill:#dafbe1,stroke:#1a7f37,color:#000\n  classDef idle fill:#fff8c5,stroke:#9a6700,color:#000\n  \
         classDef down fill:#ffebe9,stroke:#cf222e,color:#000\n```\n",
        &[],
    );
}

fn add_pie(page: &mut Markdown, snapshot: &Snapshot) {
    /// Mermaid has 12 colours for slices.
    const NODES: usize = 10;
    let mut nodes: Vec<(&NodeName, usize)> = holdings(snapshot).into_iter().collect();
    nodes.sort_by_key(|(_, vips)| std::cmp::Reverse(*vips));
    let sum = |nodes: &[(&NodeName, usize)]| nodes.iter().map(|(_, vips)| vips).sum::<usize>();
    let (first, others) = nodes.split_at(nodes.len().min(NODES));
    let rest = [
        (count(others.len(), "other node"), sum(others)),
        ("not served".to_owned(), snapshot.vips.len() - sum(&nodes)),
    ];
    page.add("\n```mermaid\npie showData title VIPs per node\n", &[]);
    for (name, vips) in
        first.iter().map(|(node, vips)| (node.to_string(), *vips)).chain(rest).filter(|it| it.1 > 0)
    {
        page.add("  \"{}\" : {}\n", &[&Markdown::diagram_label(name), &vips]);
    }
    page.add("```\n", &[]);
}

/// A VIP with its first name.
fn named(vip: &VipStatus) -> String {
    vip.names.first().map_or_else(|| vip.vip.to_string(), |name| format!("{} ({name})", vip.vip))
}

fn add_problems(page: &mut Markdown, problems: &[&VipStatus]) {
    if problems.is_empty() {
        return;
    }
    page.add(
        "\n## Needs attention\n\n| VIP | pool | state | reason |\n| --- | --- | --- | --- |\n",
        &[],
    );
    for vip in problems.iter().take(MAX_LISTED) {
        let reason = Markdown::sentence(&explain(vip).1);
        page.add("| {} | {} | {} | {} |\n", &[&named(vip), &vip.pool, &vip.state, &reason]);
    }
    if problems.len() > MAX_LISTED {
        page.add("\nAnd {} more: see the files in `pools/`.\n", &[&(problems.len() - MAX_LISTED)]);
    }
}

fn add_undeclared(page: &mut Markdown, snapshot: &Snapshot) {
    if snapshot.undeclared.is_empty() {
        return;
    }
    page.add("\n## Undeclared hosts\n\nThese hosts run with the key, and take no VIPs.\n\n", &[]);
    page.add("| host | to add it |\n| --- | --- |\n", &[]);
    for host in &snapshot.undeclared {
        page.add("| {} | {} |\n", &[&host.node, &Markdown::code(&host.command)]);
    }
}

fn add_nodes(page: &mut Markdown, snapshot: &Snapshot, web: Option<&str>) {
    page.add("\n## Nodes\n\n| node | state | VIPs | version | revision | note |\n", &[]);
    page.add("| --- | --- | ---: | --- | --- | --- |\n", &[]);
    let holdings = holdings(snapshot);
    for member in &snapshot.members {
        let revision = member.revision.as_ref().map(|it| linked(it, web)).unwrap_or_default();
        let version = member.version.as_deref().unwrap_or_default();
        let vips = holdings.get(&member.node).copied().unwrap_or_default();
        let note =
            member.note.as_ref().map(|note| Markdown::sentence(&note.message)).unwrap_or_default();
        page.add(
            "| {} | {} | {} | {} | {} | {} |\n",
            &[&member.node, &state(member), &vips, &version, &revision, &note],
        );
    }
}

fn add_services(page: &mut Markdown, snapshot: &Snapshot) {
    let mut rows = snapshot.service_rows();
    if rows.is_empty() {
        return;
    }
    // Services with a note come first, because the list may be cut.
    rows.sort_by_key(|[.., note]| note.is_empty());
    page.add("\n## Services\n\n| Service | policy | address | owner | note |\n", &[]);
    page.add("| --- | --- | --- | --- | --- |\n", &[]);
    for (listed, [name, policy, address, owner, note]) in rows.iter().enumerate() {
        if listed == MAX_LISTED || page.size() >= MAX_BYTES {
            page.add("\nAnd {} more: see `services.yaml`.\n", &[&(rows.len() - listed)]);
            return;
        }
        page.add("| {} | {} | {} | {} | {} |\n", &[name, policy, address, owner, note]);
    }
}

fn add_pool(page: &mut Markdown, snapshot: &Snapshot, pool: &PoolName, vips: &[VipStatus]) {
    page.add("\n## Pool {}\n\n", &[pool]);
    if let Some(about) = snapshot.pools.get(pool) {
        page.add("{}\n\n", &[&Markdown::about(about)]);
    }
    if let Some(usage) = snapshot.usage.get(pool) {
        page.add("Addresses for Services: {}.\n\n", &[usage]);
    }
    if vips.is_empty() {
        return;
    }
    if let Some(shares) = snapshot.shares.get(pool) {
        page.add("Its clients are served by {}.\n\n", &[shares]);
    }
    let name =
        |node: &Option<NodeName>| node.as_ref().map_or_else(|| "–".to_owned(), ToString::to_string);
    if vips.len() > MAX_LISTED {
        page.add("{} VIPs. `pools/{}.yaml` lists all of them.\n\n", &[&vips.len(), pool]);
        page.add("| node | actual | desired |\n| --- | ---: | ---: |\n", &[]);
        let mut counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
        for vip in vips {
            counts.entry(name(&vip.actual)).or_default().0 += 1;
            counts.entry(name(&vip.desired)).or_default().1 += 1;
        }
        for (node, (actual, desired)) in counts {
            page.add("| {} | {} | {} |\n", &[&node, &actual, &desired]);
        }
        return;
    }
    page.add("| VIP | desired | actual | since |\n| --- | --- | --- | --- |\n", &[]);
    for vip in vips {
        page.add(
            "| {} | {} | {} | {} |\n",
            &[&named(vip), &name(&vip.desired), &name(&vip.actual), &vip.since],
        );
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::samples::snapshot;
    use super::super::snapshot::VipState;
    use super::*;

    #[test]
    fn large_page_begins_with_problems() {
        let mut snapshot = snapshot();
        let vips = Arc::make_mut(&mut snapshot.vips);
        for number in 0..10_000 {
            let pool = format!("x{}", number / 10).parse().unwrap();
            vips.push(VipStatus { pool, ..vips[0].clone() });
        }
        vips[0].state = VipState::Unowned;
        let page = render(&snapshot, snapshot.at, None).into_string();
        assert!(page.len() < 500 * 1024, "{}", page.len());
        let parts = ["## Needs attention", "```mermaid", "## Conditions", "## Pool ", "more pools"];
        assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());
    }

    #[test]
    fn diagram_shows_names_without_escapes() {
        let mut snapshot = snapshot();
        Arc::make_mut(&mut snapshot.vips)[0].pool = "www.db".parse().unwrap();
        assert!(render(&snapshot, snapshot.at, None).into_string().contains("[\"pool www.db\"]"));
    }
}
