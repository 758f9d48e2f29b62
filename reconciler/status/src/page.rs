//! The status as a page for people, which a forge shows when they open the status branch.
//!
//! In: a [`Snapshot`], the time of its last change, the web address of the repository. Out:
//! Markdown. Not here: the files for programs ([`super::files`]), the latest incidents (`history`),
//! the places of the page in the branch (`agent`).
//!
//! The page has no relative link, so the same bytes work in any directory.

use std::collections::BTreeMap;

use super::assessment::assess;
use super::condition::{ConditionType, Truth};
use super::files::{all_pools, by_pool, holdings};
use super::markdown::Markdown;
use super::redundancy::Redundant;
use super::snapshot::{MemberState, MemberStatus, Snapshot, VipStatus};
use super::state_file::note_of_all_vips;
use super::vip_state::{deviation, explain, needs_attention};
use super::wall_time::WallTime;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::{count, some};
use rendezvip_types::revision::{Revision, with_short_hashes};

/// The page lists the VIPs of a pool up to this number. The pool's own file always has all of them.
const MAX_LISTED: usize = 256;

/// Maximum number of lines and boxes in the picture. More are unreadable, and forges limit its
/// source.
const MAX_DRAWN: usize = 24;

/// The page lists no further pool once it has this size. GitHub cuts a README at 500 KiB.
const MAX_BYTES: usize = 300 * 1024;

/// The start of the line that dates the page.
const CHANGED: &str = "Last changed at ";

/// The time of the last change in a page.
pub(super) fn date(page: &str) -> Option<WallTime> {
    page.lines().find_map(|line| line.strip_prefix(CHANGED)?.split('.').next()?.parse().ok())
}

/// The page. `web` is the address of the repository in a browser, if it is known.
pub(super) fn render(
    snapshot: &Snapshot,
    changed: WallTime,
    web: Option<&str>,
    branch: Option<&str>,
) -> Markdown {
    let mut problems: Vec<&VipStatus> = Vec::new();
    if note_of_all_vips(snapshot).is_none() {
        problems.extend(snapshot.vips.iter().filter(|vip| needs_attention(vip)));
    }
    let cluster =
        snapshot.cluster.as_ref().map_or_else(|| "rendezvip".to_owned(), ToString::to_string);
    let headline = assess(snapshot).headline;
    let mut page = Markdown::new("# {}: {}\n\n", &[&cluster, &headline.trim_end_matches('.')]);
    page.add("{}{}.\n\n", &[&CHANGED, &changed]);
    if let Some(branch) = branch {
        page.add("This page is current only on the branch {}.\n\n", &[&Markdown::code(branch)]);
    }
    add_revisions(&mut page, snapshot, web);
    add_conditions(&mut page, snapshot);
    page.add(
        "\nIf no node reaches git, this page cannot change. `rendezvip status` on a node is always \
         current.\n",
        &[],
    );
    add_problems(&mut page, &problems);
    add_deviations(&mut page, snapshot);
    add_picture(&mut page, snapshot);
    add_nodes(&mut page, snapshot, web);
    add_undeclared(&mut page, snapshot);
    add_services(&mut page, snapshot);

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

/// Adds the table that compares the desired state with the actual one, and operators' orders.
fn add_revisions(page: &mut Markdown, snapshot: &Snapshot, web: Option<&str>) {
    let cell = |revision: Option<&Revision>| {
        revision.map_or_else(|| Markdown::new("none", &[]), |it| linked(it, web))
    };
    let newest = snapshot.attempted.as_ref().or(snapshot.revision.as_ref());
    let alive = snapshot.members.iter().filter(|it| it.state == MemberState::Alive).count();
    page.add("| | desired | actual |\n| --- | --- | --- |\n", &[]);
    page.add("| revision | {} | {} |\n", &[&cell(newest), &cell(snapshot.revision.as_ref())]);
    if snapshot.vips.iter().any(|vip| vip.planned.is_some()) {
        let owners = match snapshot.vips.iter().filter_map(deviation).count() {
            0 => Markdown::new("as planned", &[]),
            vips => Markdown::new("**{} not as planned**", &[&count(vips, "VIP")]),
        };
        page.add("| owners | as planned | {} |\n", &[&owners]);
    }
    page.add("| nodes | {} | {} alive |\n", &[&snapshot.members.len(), &alive]);
    if snapshot.pinned {
        page.add("\n**Pinned**: `source.git.commit` keeps the nodes from later commits.\n", &[]);
    }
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
}

/// Adds the cluster's conditions that report a problem, each reason once.
fn add_conditions(page: &mut Markdown, snapshot: &Snapshot) {
    let kinds = [ConditionType::Stalled, ConditionType::Ready, ConditionType::Reconciling];
    let mut bad: Vec<_> = kinds.iter().filter_map(|kind| snapshot.bad_condition(*kind)).collect();
    bad.dedup_by(|one, other| one.reason == other.reason);
    for condition in bad {
        let message = Markdown::sentence(&with_short_hashes(&condition.message));
        page.add("\n**{}**: {}\n", &[&condition.reason, &message]);
    }
    if let Some(redundant) = Redundant::of_cluster(&snapshot.redundant)
        && redundant.status == Truth::False
    {
        page.add("\n**Not redundant**: {}.\n", &[&Markdown::sentence(&redundant.message)]);
    }
}

/// Adds each cause that keeps VIPs from their planned owners. Those by design come last.
fn add_deviations(page: &mut Markdown, snapshot: &Snapshot) {
    const MAX_NAMED: usize = 5;
    let mut causes: BTreeMap<(bool, &str), Vec<&PoolName>> = BTreeMap::new();
    for vip in snapshot.vips.iter().filter(|vip| vip.planned != vip.actual) {
        if let Some(cause) = &vip.because {
            causes.entry((vip.by_design, cause)).or_default().push(&vip.pool);
        }
    }
    if causes.is_empty() {
        return;
    }
    page.add("\n## Not as planned\n\n| because | VIPs | pools |\n| --- | ---: | --- |\n", &[]);
    for ((by_design, cause), mut pools) in causes.into_iter().take(MAX_LISTED) {
        let vips = pools.len();
        pools.dedup();
        let remark = if by_design { "by design: " } else { "" };
        page.add(
            "| {}{} | {} | {} |\n",
            &[&remark, &Markdown::sentence(cause), &vips, &some(pools, MAX_NAMED)],
        );
    }
}

/// The state of a node, with what an operator has ordered for it.
fn state(member: &MemberStatus) -> String {
    let drained = if member.drained().is_some() { ", drained" } else { "" };
    let state = if member.is_joining() { "joining" } else { member.state.in_words() };
    format!("{state}{drained}{}", if member.cordoned { ", cordoned" } else { "" })
}

/// A Mermaid diagram of pools and their owners, unless the cluster is too large. It contains only
/// names, which have no sign of Mermaid's syntax.
fn add_picture(page: &mut Markdown, snapshot: &Snapshot) {
    let mut lines: BTreeMap<(&PoolName, Option<&NodeName>), usize> = BTreeMap::new();
    for vip in snapshot.vips.iter() {
        *lines.entry((&vip.pool, vip.actual.as_ref())).or_default() += 1;
    }
    if lines.is_empty() || lines.len() > MAX_DRAWN || snapshot.members.len() > MAX_DRAWN {
        return;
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
        let revision = match &member.revision {
            Some(revision) if snapshot.has_other_manifests(member) => linked(revision, web),
            Some(_) => Markdown::new("current", &[]),
            None => Markdown::default(),
        };
        let version = member.version.as_deref().unwrap_or_default();
        let vips = holdings.get(&member.node).copied().unwrap_or_default();
        let note = snapshot.own_notes(member).next();
        let note = note.map(|note| Markdown::sentence(&note.message)).unwrap_or_default();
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
        page.add("| node | actual | planned |\n| --- | ---: | ---: |\n", &[]);
        let mut counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
        for vip in vips {
            counts.entry(name(&vip.actual)).or_default().0 += 1;
            counts.entry(name(&vip.planned)).or_default().1 += 1;
        }
        for (node, (actual, planned)) in counts {
            page.add("| {} | {} | {} |\n", &[&node, &actual, &planned]);
        }
        return;
    }
    page.add("| VIP | planned | actual | since |\n| --- | --- | --- | --- |\n", &[]);
    for vip in vips {
        let owner = name(&vip.actual);
        let actual = match deviation(vip) {
            Some(cause) => Markdown::new("**{}** ({})", &[&owner, &Markdown::sentence(&cause)]),
            None => Markdown::new("{}", &[&owner]),
        };
        page.add(
            "| {} | {} | {} | {} |\n",
            &[&named(vip), &name(&vip.planned), &actual, &vip.since],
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
        let page = render(&snapshot, snapshot.at, None, None).into_string();
        assert!(page.len() < 500 * 1024, "{}", page.len());
        let parts = ["## Needs attention", "## Nodes", "## Pool ", "more pools"];
        assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());
    }

    #[test]
    fn diagram_shows_names_without_escapes() {
        let mut snapshot = snapshot();
        Arc::make_mut(&mut snapshot.vips)[0].pool = "www.db".parse().unwrap();
        assert!(
            render(&snapshot, snapshot.at, None, None).into_string().contains("[\"pool www.db\"]")
        );
    }
}
