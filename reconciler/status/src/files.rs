//! Turns a [`Snapshot`] into the files of the status branch, and those files into a snapshot.
//!
//! Each fact is in one file: that of its pool, of its node, or of the cluster. Old branches may
//! have the *full* layout, which repeats the cluster's facts in the other files. That is only read.
//!
//! An unchanged status gives identical bytes, whichever node writes them. So the files contain
//! neither the name of that node nor the number of its view nor the current time.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;

use super::condition::{ConditionType, Truth};
use super::derived_conditions::all_held;
pub use super::derived_conditions::with_vips;
pub use super::document::Files;
use super::document::{API_VERSION, Document, document};
use super::node_file::NodeBody;
use super::pool_file::PoolBody;
use super::snapshot::{MemberState, Snapshot, VipStatus};
use super::state_file::{self, StateBody};
use super::vip_state::HELD;
use super::wall_time::WallTime;
use super::{page, rollout, roster, services, undeclared, voters};
use rendezvip_types::name::{NodeName, PoolName};

/// A smaller change of the time for a push is worth no commit of its own.
const PUSH_VARIATION_MILLIS: u32 = 1_000;

/// The page for people in every directory with a report.
pub const SUMMARY: &str = "SUMMARY.md";

/// The cluster and the verdict in the heading of a [`SUMMARY`].
pub fn heading(page: &str) -> Option<(&str, &str)> {
    page.lines().next()?.strip_prefix("# ")?.split_once(": ")
}

/// The time of the latest change of the status in these files. The history does not count.
pub(crate) fn changed_at(files: &Files) -> Option<WallTime> {
    page::date(files.get(SUMMARY)?)
}

/// The files for a snapshot. A time is copied from `previous` if the value that it belongs to has
/// not changed.
pub fn render(snapshot: &Snapshot, previous: &Files) -> Files {
    render_with_links(snapshot, previous, None)
}

/// Like [`render`], with links to commits if `web` is the address of the repository in a browser.
pub(crate) fn render_with_links(snapshot: &Snapshot, previous: &Files, web: Option<&str>) -> Files {
    render_for_branch(snapshot, previous, web, None)
}

/// Like [`render_with_links`]. The page names its `branch`, because a merge copies it to others.
pub fn render_for_branch(
    snapshot: &Snapshot,
    previous: &Files,
    web: Option<&str>,
    branch: Option<&str>,
) -> Files {
    let documents = Documents::read(previous);
    let earlier = documents.snapshot(snapshot.node.clone(), snapshot.at);
    let snapshot = continued(previous, &earlier, snapshot);

    // Nodes adapt their timers all the time. The new values wait for a commit with another reason.
    let mut written = with_timers_of(&earlier, &snapshot);
    let mut files = documents.next_files(&earlier, &written);
    let is_unchanged = files.iter().all(|(path, text)| previous.get(path) == Some(text))
        && files.get(undeclared::FILE) == previous.get(undeclared::FILE);
    if !is_unchanged && written.members != snapshot.members {
        written = snapshot;
        files = documents.next_files(&earlier, &written);
    }

    // The page has the time of the last change, or it would differ each time.
    let now = written.at.whole_second();
    let changed = match previous.get(SUMMARY) {
        Some(text) if is_unchanged => page::date(text).unwrap_or(now),
        _ => now,
    };
    files.insert(SUMMARY.to_owned(), page::render(&written, changed, web, branch).into_string());
    files
}

/// Parses files of either layout that `node` wrote at the time `at`, for `status --repo`. The error
/// is the path of a damaged file.
pub fn parse(files: &Files, node: NodeName, at: WallTime) -> Result<Snapshot, &str> {
    let documents = Documents::read(files);
    if let Some(path) = documents.damaged {
        return Err(path);
    }
    let snapshot = documents.snapshot(node, at);
    if snapshot.services.is_none() && files.contains_key(services::FILE) {
        return Err(services::FILE);
    }
    Ok(snapshot)
}

/// The status in the previous files, as far as they are readable, and the one that replaces it.
pub(super) fn before_and_after(previous: &Files, snapshot: &Snapshot) -> (Snapshot, Snapshot) {
    let before = Documents::read(previous).snapshot(snapshot.node.clone(), snapshot.at);
    let after = continued(previous, &before, snapshot);
    (before, after)
}

/// The snapshot with the facts that only the previous files have. `earlier` is their content.
fn continued(previous: &Files, earlier: &Snapshot, snapshot: &Snapshot) -> Snapshot {
    let mut snapshot = snapshot.clone();
    snapshot.sort();
    // A node that was stopped and has not joined since did not die. It may be starting, or the
    // writer may have missed its goodbye.
    for member in snapshot.members.iter_mut().filter(|member| member.state == MemberState::Dead) {
        if earlier.member(&member.node).is_some_and(|it| it.state == MemberState::Left) {
            member.state = MemberState::Left;
        }
    }
    snapshot.name_absences();
    let known: BTreeMap<_, _> = earlier.vips.iter().map(|row| (row.vip, row)).collect();
    for vip in Arc::make_mut(&mut snapshot.vips) {
        vip.since = match known.get(&vip.vip) {
            Some(row) if row.actual == vip.actual => row.since,
            _ => vip.since.whole_second(),
        };
    }
    if let Some(mut held) = undeclared::held(previous, snapshot.at) {
        held.retain(|host| snapshot.members.iter().all(|member| member.node != host.node));
        snapshot.undeclared = held;
    }
    // The writer may have no list of the Services.
    if snapshot.services.is_none() && !snapshot.usage.is_empty() && earlier.services.is_some() {
        snapshot.services.clone_from(&earlier.services);
        for (pool, usage) in &mut snapshot.usage {
            if let Some(earlier) = earlier.usage.get(pool) {
                usage.used = usage.used.max(earlier.used).min(usage.size);
            }
        }
    }
    snapshot
}

/// The snapshot with the earlier failover times, and with the earlier push times if they are near.
fn with_timers_of(earlier: &Snapshot, snapshot: &Snapshot) -> Snapshot {
    let mut steady = snapshot.clone();
    for member in &mut steady.members {
        let Some(earlier) = earlier.member(&member.node) else { continue };
        // The files have only long failover times.
        if member.failover.iter().chain(&earlier.failover).any(|time| time.is_long()) {
            member.failover.clone_from(&earlier.failover);
        }
        if let Some(push) = member.tie.as_mut().and_then(|tie| tie.push_millis.as_mut())
            && let Some(earlier_push) = earlier.tie.as_ref().and_then(|tie| tie.push_millis)
            && push.abs_diff(earlier_push) < PUSH_VARIATION_MILLIS
        {
            *push = earlier_push;
        }
    }
    steady
}

/// The readable documents of one report.
struct Documents<'f> {
    files: &'f Files,
    /// The oldest branches have no such file.
    state: Option<StateBody>,
    pools: BTreeMap<String, PoolBody>,
    nodes: BTreeMap<String, NodeBody>,
    /// The path of the first damaged file.
    damaged: Option<&'f str>,
}

impl<'f> Documents<'f> {
    fn read(files: &'f Files) -> Self {
        let (states, damaged_state) = read(files, state_file::FILE);
        let (nodes, damaged_node) = read(files, "nodes/");
        let (pools, damaged_pool) = read(files, "pools/");
        let damaged = damaged_node.or(damaged_pool).or(damaged_state);
        Self { files, state: states.into_values().next(), pools, nodes, damaged }
    }

    /// The YAML files that replace these documents, whose content is `earlier`.
    fn next_files(&self, earlier: &Snapshot, snapshot: &Snapshot) -> Files {
        let mut files = Files::new();
        let state = StateBody::new(snapshot, &earlier.conditions);
        for (pool, vips) in all_pools(snapshot) {
            let body = PoolBody::new(snapshot, &state, pool, vips);
            files.insert(format!("pools/{pool}.yaml"), document("PoolStatus", pool.as_str(), body));
        }
        for member in &snapshot.members {
            let node = member.node.as_str();
            let body = NodeBody::new(snapshot, member, self.nodes.get(node));
            files.insert(format!("nodes/{node}.yaml"), document("NodeStatus", node, body));
        }
        let name = snapshot.cluster.as_ref().map_or("rendezvip", |cluster| cluster.as_str());
        files.insert(state_file::FILE.to_owned(), document("ClusterState", name, state));
        if let Some(cluster) = &snapshot.cluster {
            let written = voters::render(cluster, snapshot.settled_voters.as_ref(), self.files);
            files.extend(written.map(|text| (voters::FILE.to_owned(), text)));
        }
        if let Some(status) = &snapshot.roster {
            files.insert(roster::FILE.to_owned(), roster::render(status));
        }
        if let Some(all) = &snapshot.services {
            files.insert(services::FILE.to_owned(), services::render(all, &snapshot.owners()));
        }
        if let Some(text) =
            undeclared::render(&snapshot.undeclared, self.files, snapshot.at.whole_second())
        {
            files.insert(undeclared::FILE.to_owned(), text);
        }
        files
    }

    fn snapshot(&self, node: NodeName, at: WallTime) -> Snapshot {
        let files = self.files;
        let mut snapshot = Snapshot {
            node,
            cluster: None,
            revision: None,
            attempted: None,
            digest: None,
            at,
            view: None,
            multicast: None,
            pinned: false,
            settled_voters: None,
            members: Vec::new(),
            undeclared: undeclared::parse(files),
            vips: Arc::default(),
            shares: BTreeMap::new(),
            pools: BTreeMap::new(),
            conditions: Vec::new(),
            rollout: files.get(rollout::FILE).and_then(|text| rollout::parse(text)),
            soak: None,
            services: files
                .get(services::FILE)
                .and_then(|text| services::parse(text))
                .map(Arc::new),
            usage: BTreeMap::new(),
            redundant: Arc::default(),
            roster: files.get(roster::FILE).and_then(|text| roster::parse(text)).map(Arc::new),
            findings: Vec::new(),
            assessment: None,
        };
        for (name, body) in &self.nodes {
            if let Ok(node) = NodeName::new(name) {
                snapshot.members.push(body.clone().into_member(node, at));
            }
        }
        for (name, body) in &self.pools {
            if let Ok(pool) = PoolName::new(name) {
                body.add_to(&mut snapshot, &pool);
            }
        }
        match &self.state {
            Some(state) => state.add_to(&mut snapshot),
            None => self.add_repeated_state(&mut snapshot),
        }
        for condition in &mut snapshot.conditions {
            if condition.status == Truth::True && condition.reason == HELD {
                condition.message = all_held(snapshot.vips.len());
            }
        }
        snapshot.sort();
        snapshot
    }

    /// Takes the cluster's revisions and conditions from the files of its pools and nodes.
    fn add_repeated_state(&self, snapshot: &mut Snapshot) {
        let of_pools = self.pools.values().filter_map(|pool| pool.revisions.as_ref());
        let of_nodes = self.nodes.values().filter_map(|node| node.revisions.as_ref());
        snapshot.revision = of_pools.chain(of_nodes).find_map(|it| it.observed_revision.clone());
        let stalled = self.nodes.values().find(|node| node.has_condition(ConditionType::Stalled));
        if let Some(pool) = self.pools.values().next() {
            let revisions = pool.revisions.clone().unwrap_or_default();
            snapshot.attempted = revisions.attempted_revision;
            snapshot.digest = revisions.observed_digest;
            snapshot.conditions.clone_from(&pool.conditions);
        } else if let Some(node) = stalled.or(self.nodes.values().next()) {
            // Without a pool, only the file of a node shows that the newest revision is refused.
            snapshot.attempted = node.revisions.clone().and_then(|it| it.attempted_revision);
            snapshot.conditions.clone_from(&node.conditions);
        }
        // Each condition of the cluster is the worst one of its pools.
        for pool in self.pools.values() {
            for (whole, part) in snapshot.conditions.iter_mut().zip(&pool.conditions) {
                if whole.kind == part.kind && !whole.is_bad() && part.is_bad() {
                    *whole = part.clone();
                }
            }
        }
    }
}

/// The documents whose paths start with `prefix`, by name, and the path of the first damaged one.
/// Documents with another `apiVersion` are skipped.
fn read<'f, S: for<'a> Deserialize<'a>>(
    files: &'f Files,
    prefix: &str,
) -> (BTreeMap<String, S>, Option<&'f str>) {
    let mut documents = BTreeMap::new();
    let mut damaged = None;
    for (path, text) in files.iter().filter(|(path, _)| path.starts_with(prefix)) {
        match rendezvip_types::yaml::read::<Document<S>>(text) {
            Some(document) if document.api_version == API_VERSION => {
                documents.insert(document.metadata.name, document.status);
            }
            None if damaged.is_none() && path.ends_with(".yaml") && !is_foreign(text) => {
                damaged = Some(path.as_str())
            }
            Some(_) | None => {}
        }
    }
    (documents, damaged)
}

fn is_foreign(text: &str) -> bool {
    let version = rendezvip_types::yaml::read::<serde_yaml::Value>(text);
    let version = version.as_ref().and_then(|it| it.get("apiVersion")?.as_str());
    version.is_some_and(|it| it != API_VERSION)
}

pub(super) fn by_pool(vips: &[VipStatus]) -> impl Iterator<Item = (&PoolName, &[VipStatus])> {
    vips.chunk_by(|a, b| a.pool == b.pool).map(|vips| (&vips[0].pool, vips))
}

/// The VIPs of each pool, including the pools whose addresses are all free.
pub(super) fn all_pools(snapshot: &Snapshot) -> BTreeMap<&PoolName, &[VipStatus]> {
    let mut pools: BTreeMap<_, _> = by_pool(&snapshot.vips).collect();
    for pool in snapshot.usage.keys() {
        pools.entry(pool).or_default();
    }
    pools
}

/// The number of VIPs of each node that serves some.
pub(super) fn holdings(snapshot: &Snapshot) -> BTreeMap<&NodeName, usize> {
    let mut holdings = BTreeMap::new();
    for node in snapshot.vips.iter().filter_map(|vip| vip.actual.as_ref()) {
        *holdings.entry(node).or_default() += 1;
    }
    holdings
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::samples::*;
    use super::super::snapshot::VipState;
    use super::*;
    use rendezvip_manifest::about::About;
    use rendezvip_membership::record::FailoverTime;
    use rendezvip_types::note::{Note, Reason};

    /// The paths that change if `next` follows the usual snapshot.
    fn touched_by(next: Snapshot) -> Vec<String> {
        let before = render(&snapshot(), &Files::new());
        let mut after = render(&next, &before);
        after.retain(|path, text| before.get(path) != Some(text));
        after.into_keys().collect()
    }

    /// One node has not fetched the commit yet, and another one has adapted its failover time.
    #[test]
    fn same_manifests_touch_no_node() {
        let mut next = Snapshot { revision: Some(revision(2)), ..snapshot() };
        next.members[0].revision = Some(revision(2));
        next.members[1].failover = Some(FailoverTime { millis: 900, reason: "a stall".into() });
        assert_eq!(touched_by(next), [SUMMARY, "state.yaml"]);
    }

    #[test]
    fn adapting_timer_causes_no_commit() {
        let mut next = snapshot();
        next.members[1].failover = Some(FailoverTime { millis: 2_900, reason: "a stall".into() });
        assert_eq!(touched_by(next), [""; 0]);
    }

    #[test]
    fn lost_quorum_touches_only_moved_pools() {
        let mut next = after_a_death();
        for vip in Arc::make_mut(&mut next.vips) {
            vip.note = Some(Note::new(Reason::ServedAlone, "served alone"));
        }
        let touched = [SUMMARY, "nodes/edge-a.yaml", "pools/web.yaml", "state.yaml"];
        assert_eq!(touched_by(next), touched);
    }

    #[test]
    fn compact_pool_matches_the_snapshot() {
        let files = render(&after_a_death(), &Files::new());
        insta::assert_snapshot!(files["pools/web.yaml"].clone() + &files["state.yaml"]);
    }

    #[test]
    fn files_match_the_snapshots() {
        let files = render(&snapshot(), &Files::new());
        let names: Vec<&str> = files.keys().map(String::as_str).collect();
        assert_eq!(
            names,
            [
                "SUMMARY.md",
                "nodes/edge-a.yaml",
                "nodes/edge-b.yaml",
                "nodes/edge-c.yaml",
                "pools/db.yaml",
                "pools/web.yaml",
                "state.yaml"
            ]
        );
        insta::assert_snapshot!(files["pools/web.yaml"]);
        insta::assert_snapshot!(files["nodes/edge-a.yaml"]);
        insta::assert_snapshot!(files["SUMMARY.md"]);
    }

    #[test]
    fn unchanged_status_gives_identical_files() {
        let first = render(&snapshot(), &Files::new());
        let mut later = snapshot();
        later.node = NodeName::new("edge-c").unwrap();
        later.at = WallTime::from_millis(START + 3_600_000);
        for vip in Arc::make_mut(&mut later.vips) {
            vip.since = later.at;
        }
        for condition in &mut later.conditions {
            condition.since = later.at;
        }
        Arc::make_mut(&mut later.vips).reverse();
        assert_eq!(render(&later, &first), first);
    }

    /// While all nodes are dead, the page still says that every VIP is held.
    #[test]
    fn summary_is_dated_by_last_change() {
        let date = |files: &Files| {
            files["SUMMARY.md"].lines().nth(2).unwrap().trim_end_matches('.').to_owned()
        };
        let first = render(&snapshot(), &Files::new());
        assert_eq!(date(&first), format!("Last changed at {}", snapshot().at.whole_second()));
        let mut later = after_a_death();
        later.at = WallTime::from_millis(START + 3_600_000);
        let second = render(&later, &first);
        assert_eq!(date(&second), format!("Last changed at {}", later.at));
        let mut last = later.clone();
        last.at = WallTime::from_millis(START + 7_200_000);
        assert_eq!(render(&last, &second), second);
    }

    #[test]
    fn times_change_only_with_their_value() {
        let first = render(&snapshot(), &Files::new());
        let second = render(&after_a_death(), &first);
        insta::assert_snapshot!(second["pools/web.yaml"]);
        assert_eq!(second["pools/db.yaml"], first["pools/db.yaml"]);
        assert!(second["nodes/edge-a.yaml"].contains("state: dead"));
    }

    #[test]
    fn refused_commit_is_in_the_state() {
        let mut bad = snapshot();
        bad.attempted = Some(revision(2));
        for member in &mut bad.members[..2] {
            member.attempted = Some(revision(2));
        }
        let message =
            "main@sha1:02 is refused: RV0410: pools/db.yaml:7:15: error[RV0214]: claimed twice";
        bad.conditions[2].status = Truth::True;
        bad.conditions[2].reason = "InvalidManifests".to_owned();
        bad.conditions[2].message = message.to_owned();
        let files = render(&bad, &Files::new());
        assert!(files["state.yaml"].contains("pools/db.yaml:7:15"));
        assert!(files["state.yaml"].contains("attemptedRevision: main@sha1:0202"));
        assert!(files["state.yaml"].contains("observedRevision: main@sha1:0101"));
    }

    #[test]
    fn foreign_claim_is_in_its_pool() {
        let mut claimed = snapshot();
        Arc::make_mut(&mut claimed.vips)[0].state = VipState::Conflict;
        Arc::make_mut(&mut claimed.vips)[0].note = Some(Note::new(
            rendezvip_types::note::Reason::ForeignClaim,
            "claimed by 02:00:00:00:00:66 | as well",
        ));
        let files = render(&claimed, &Files::new());
        insta::assert_snapshot!(files["pools/web.yaml"]);
        assert!(
            files["SUMMARY.md"].starts_with("# lab: All 4 VIPs are served, but clients may not"),
            "{}",
            files["SUMMARY.md"]
        );
        assert!(files["SUMMARY.md"].contains("66 \\| as well |"));
    }

    #[test]
    fn files_are_parsed() {
        for snapshot in [snapshot(), after_a_death()] {
            let files = render(&snapshot, &Files::new());
            let back = parse(&files, snapshot.node.clone(), snapshot.at).unwrap();
            assert_eq!((&back.revision, back.digest), (&snapshot.revision, snapshot.digest));
            let owners = |s: &Snapshot| {
                let mut s = s.clone();
                s.sort();
                Arc::unwrap_or_clone(s.vips)
                    .into_iter()
                    .map(|v| (v.vip, v.pool, v.desired, v.actual, v.state))
                    .collect::<Vec<_>>()
            };
            assert_eq!(owners(&back), owners(&snapshot));
            let states = |s: &Snapshot| {
                s.members.iter().map(|m| (m.node.clone(), m.state)).collect::<Vec<_>>()
            };
            assert_eq!(states(&back), states(&snapshot));
        }
    }

    #[test]
    fn foreign_files_are_ignored() {
        let strange: Files = [
            ("pools/web.yaml", "not: [ours"),
            ("pools/db.yaml", "apiVersion: other/v1\nkind: X"),
            ("nodes/edge-a.yaml", ""),
            ("x", "y"),
        ]
        .map(|(path, text)| (path.to_owned(), text.to_owned()))
        .into();
        assert_eq!(render(&snapshot(), &strange), render(&snapshot(), &Files::new()));
        // A damaged status file is an error. A document with another apiVersion is not.
        let at = snapshot().at;
        assert_eq!(parse(&strange, snapshot().node, at), Err("nodes/edge-a.yaml"));
        let foreign: Files =
            strange.into_iter().filter(|(path, _)| path == "pools/db.yaml").collect();
        assert!(parse(&foreign, snapshot().node, at).is_ok());
    }

    #[test]
    fn page_shows_orders_and_links() {
        let mut status = after_a_death();
        status.members[1].cordoned = true;
        status.members[1].note = Some(Note::new(Reason::Drained, "drained by hand"));
        let page = |web| render_with_links(&status, &Files::new(), web).remove(SUMMARY).unwrap();
        let linked = page(Some("https://git.example/ops/vips"));
        assert!(
            linked.starts_with("# lab: All 4 VIPs are served, but edge-a is down\n"),
            "{linked}"
        );
        assert!(linked.contains("| edge-b | alive, drained, cordoned | 1 |"), "{linked}");
        let link =
            format!("[010101010101](<https://git.example/ops/vips/commit/{}>)", revision(1).hex());
        assert!(linked.contains(&link), "{linked}");
        assert_eq!(page(Some("https://git.example/>)![x](y")), page(None));
    }

    #[test]
    fn large_pool_is_summarized() {
        let mut large = snapshot();
        large.vips = Arc::new(
            (0..300)
                .map(|n| vip(&format!("10.1.{}.{}", n / 100, n % 100 + 1), "large", "edge-a"))
                .collect(),
        );
        let text = &render(&large, &Files::new())["SUMMARY.md"];
        assert!(text.contains("| edge-a | 300 | 300 |"), "{text}");
        assert!(text.lines().count() < 50);
    }

    /// Whatever people write stays text in YAML and in Markdown, and comes back unchanged.
    #[test]
    fn texts_of_people_survive_the_files() {
        let texts = [
            "=HYPERLINK(\"http://x\")",
            "| a | b |",
            "<img src=x onerror=alert(1)>",
            "since: 12:30",
            "- vip: 10.0.0.1",
            "'\"\\`#&*!%@{[",
            "yes",
            "~",
            "1e3",
            "2001:10:20",
            "\u{1f6d2} caf\u{e9}",
        ];
        let mut before = snapshot();
        let annotations: BTreeMap<String, String> = texts
            .iter()
            .enumerate()
            .map(|(at, text)| (format!("k{at}"), (*text).to_owned()))
            .collect();
        for text in texts {
            let about = About { description: text.to_owned(), annotations: annotations.clone() };
            before.pools = [("web".parse().unwrap(), about)].into();
            Arc::make_mut(&mut before.vips)[0].names = vec!["shop.example.com".parse().unwrap()];
            let files = render(&before, &Files::new());
            let after = parse(&files, before.node.clone(), before.at).unwrap();
            assert_eq!(after.pools, before.pools);
            let named = after.vips.iter().find(|vip| !vip.names.is_empty()).unwrap();
            assert_eq!((named.vip, &named.names), (before.vips[0].vip, &before.vips[0].names));
            let page = &files["SUMMARY.md"];
            assert!(
                !page.replace("\\<", "").contains("<img")
                    && page.contains("10.99.0.100 (shop.example.com)"),
                "{page}"
            );
        }
    }
}
