//! The files of the status branch: one for each pool, one for each node, the voters, and a summary
//! for people.
//!
//! In: a [`Snapshot`] and the previous files. Out: the new files, or a snapshot parsed from files.
//! Not here: the time to write them ([`super::scribe`]), the commit message ([`super::message`]),
//! the summary's text (`page`), git (`agent`).
//!
//! An unchanged status gives identical bytes, whichever node writes them. So the files contain
//! neither the name of that node nor the number of its view nor the current time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::condition::{Condition, ConditionType, Truth, carry_over};
pub use super::document::Files;
use super::document::{API_VERSION, Document, document};
use super::redundancy::Redundant;
use super::services::{self, Usage};
use super::snapshot::{MemberState, MemberStatus, Snapshot, VipState, VipStatus};
use super::vip_state::{HELD, explain, needs_attention};
use super::wall_time::WallTime;
use super::{page, rollout, roster, undeclared, voters};
use crate::digest::Digest;
use crate::forwarding::findings::Findings;
use crate::manifest::about::About;
use crate::membership::record::{FailoverTime, PendingFailback, TieRecord};
use crate::name::{CheckName, HostName, InterfaceName, NodeName, PoolName};
use crate::note::{Note, Reason};
use crate::phrase::and_more;
use crate::placement::spread::Shares;
use crate::revision::Revision;
use crate::vip::Vip;

/// `status` of a PoolStatus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PoolBody {
    observed_revision: Option<Revision>,
    attempted_revision: Option<Revision>,
    observed_digest: Option<Digest>,
    conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    redundant: Option<Redundant>,
    /// `spec.description` of the pool.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    description: String,
    /// `metadata.annotations` of the pool.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    annotations: BTreeMap<String, String>,
    /// The share of each node, if the pool has `spread`.
    #[serde(skip_serializing_if = "Shares::is_empty", default)]
    shares: Shares,
    /// The number of used addresses, if the pool has `services`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    usage: Option<Usage>,
    vips: Vec<VipLine>,
}

/// An element of `status.vips`. `state` is present only if it does not follow from `desired` and
/// `actual`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct VipLine {
    vip: Vip,
    desired: Option<NodeName>,
    actual: Option<NodeName>,
    since: WallTime,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    state: Option<VipState>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    note: Option<Note>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    names: Vec<HostName>,
}

/// `status` of a NodeStatus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeBody {
    observed_revision: Option<Revision>,
    attempted_revision: Option<Revision>,
    observed_digest: Option<Digest>,
    conditions: Vec<Condition>,
    /// Missing in old files, where it follows from the condition Ready.
    state: Option<MemberState>,
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    joining: bool,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    version: Option<String>,
    /// The number of VIPs that it serves.
    #[serde(default)]
    holds: usize,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    note: Option<Note>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    more_notes: Vec<Note>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    failing_checks: BTreeSet<CheckName>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    subnets: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    withheld: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    failbacks: Vec<PendingFailback>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    allowed_prefixes: Option<BTreeSet<IpNet>>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    defined_checks: Option<BTreeSet<CheckName>>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    gateways: BTreeSet<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    forwarding: Option<Findings>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    spare_for: BTreeSet<PoolName>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    kept_pools: BTreeSet<PoolName>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    last_owner_of: BTreeSet<Vip>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    refused_vips: BTreeSet<Vip>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    failover: Option<FailoverTime>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    tie: Option<TieRecord>,
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    cordoned: bool,
}

impl NodeBody {
    fn is_stalled(&self) -> bool {
        self.conditions
            .iter()
            .any(|it| it.kind == ConditionType::Stalled && it.status == Truth::True)
    }

    /// The node's state, also in an old file without that field.
    fn state(&self) -> MemberState {
        let ready = self
            .conditions
            .iter()
            .any(|it| it.kind == ConditionType::Ready && it.status == Truth::True);
        self.state.unwrap_or(if ready { MemberState::Alive } else { MemberState::Dead })
    }
}

/// The documents in `folder` by name, and the path of the first damaged one. Documents with another
/// `apiVersion` are skipped.
fn read<'f, S: for<'a> Deserialize<'a>>(
    files: &'f Files,
    folder: &str,
) -> (BTreeMap<String, S>, Option<&'f str>) {
    let mut documents = BTreeMap::new();
    let mut damaged = None;
    for (path, text) in files.iter().filter(|(path, _)| path.starts_with(folder)) {
        match serde_yaml::from_str::<Document<S>>(text) {
            Ok(document) if document.api_version == API_VERSION => {
                documents.insert(document.metadata.name, document.status);
            }
            Err(_) if damaged.is_none() && path.ends_with(".yaml") && !is_foreign(text) => {
                damaged = Some(path.as_str())
            }
            Ok(_) | Err(_) => {}
        }
    }
    (documents, damaged)
}

fn is_foreign(text: &str) -> bool {
    let version = serde_yaml::from_str::<serde_yaml::Value>(text).ok();
    let version = version.as_ref().and_then(|it| it.get("apiVersion")?.as_str());
    version.is_some_and(|it| it != API_VERSION)
}

fn documents<S: for<'a> Deserialize<'a>>(files: &Files, folder: &str) -> BTreeMap<String, S> {
    read(files, folder).0
}

/// The owner of each VIP in the previous files, and since when.
pub(super) fn owners(files: &Files) -> BTreeMap<Vip, (Option<NodeName>, WallTime)> {
    let pools = documents::<PoolBody>(files, "pools/");
    pools
        .into_values()
        .flat_map(|pool| pool.vips)
        .map(|line| (line.vip, (line.actual, line.since)))
        .collect()
}

/// A node in the previous files.
pub(super) struct EarlierNode {
    pub state: MemberState,
    pub is_joining: bool,
    pub version: Option<String>,
    pub is_drained: bool,
}

/// The nodes in the previous files.
pub(super) fn earlier_nodes(files: &Files) -> BTreeMap<String, EarlierNode> {
    let earlier = |body: NodeBody| EarlierNode {
        state: body.state(),
        is_joining: body.joining,
        is_drained: body
            .note
            .iter()
            .chain(&body.more_notes)
            .any(|note| note.reason == Reason::Drained),
        version: body.version,
    };
    documents::<NodeBody>(files, "nodes/")
        .into_iter()
        .map(|(name, body)| (name, earlier(body)))
        .collect()
}

/// The snapshot with what only the previous files know: a node that was stopped and has not joined
/// since did not die. It may be starting, or the writer may have missed its goodbye.
pub(super) fn after(previous: &Files, snapshot: &Snapshot) -> Snapshot {
    let mut snapshot = snapshot.clone();
    let before = earlier_nodes(previous);
    for member in snapshot.members.iter_mut().filter(|member| member.state == MemberState::Dead) {
        if before
            .get(member.node.as_str())
            .is_some_and(|earlier| earlier.state == MemberState::Left)
        {
            member.state = MemberState::Left;
        }
    }
    if let Some(mut held) = undeclared::held(previous, snapshot.at) {
        held.retain(|host| snapshot.members.iter().all(|member| member.node != host.node));
        snapshot.undeclared = held;
    }
    if snapshot.services.is_none() && !snapshot.usage.is_empty() {
        keep_services(previous, &mut snapshot);
    }
    snapshot
}

/// Copies the Services from the previous files, for a writer that has no list of its own.
fn keep_services(previous: &Files, snapshot: &mut Snapshot) {
    let Some(earlier) = earlier_services(previous) else { return };
    snapshot.services = Some(Arc::new(earlier));
    let pools = documents::<PoolBody>(previous, "pools/");
    for (name, usage) in &mut snapshot.usage {
        if let Some(earlier) = pools.get(name.as_str()).and_then(|pool| pool.usage) {
            usage.used = usage.used.max(earlier.used).min(usage.size);
        }
    }
}

/// The Services in the previous files.
pub(super) fn earlier_services(files: &Files) -> Option<Vec<services::ServiceStatus>> {
    services::parse(files.get(services::FILE)?)
}

/// The running revision in the previous files.
pub(super) fn observed(files: &Files) -> Option<Revision> {
    running(&documents(files, "pools/"), &documents(files, "nodes/"))
}

fn running(
    pools: &BTreeMap<String, PoolBody>,
    nodes: &BTreeMap<String, NodeBody>,
) -> Option<Revision> {
    let mut pools = pools.values().filter_map(|pool| pool.observed_revision.clone());
    pools.next().or_else(|| nodes.values().find_map(|node| node.observed_revision.clone()))
}

/// The page for people in every directory with a report.
pub const SUMMARY: &str = "SUMMARY.md";

/// The cluster and the verdict in the heading of a [`SUMMARY`].
pub fn heading(page: &str) -> Option<(&str, &str)> {
    page.lines().next()?.strip_prefix("# ")?.split_once(": ")
}

/// The files for a snapshot. A time is copied from `previous` if the value that it belongs to has
/// not changed.
pub fn render(snapshot: &Snapshot, previous: &Files) -> Files {
    render_with_links(snapshot, previous, None)
}

/// Like [`render`], with links to commits if `web` is the address of the repository in a browser.
pub fn render_with_links(snapshot: &Snapshot, previous: &Files, web: Option<&str>) -> Files {
    // A pair measures a push every hour. The usual variation is not worth a commit of its own.
    if let Some(steady) = with_earlier_push_times(snapshot, previous) {
        let files = render_exactly(&steady, previous, web);
        if files.iter().all(|(path, text)| previous.get(path) == Some(text)) {
            return files;
        }
    }
    render_exactly(snapshot, previous, web)
}

/// The snapshot with the push times of the previous files, and the failover times that follow from
/// them. Returns None unless a push time has changed by less than a second.
fn with_earlier_push_times(snapshot: &Snapshot, previous: &Files) -> Option<Snapshot> {
    const VARIATION_MILLIS: u32 = 1_000;
    snapshot.tie()?;
    let nodes = documents::<NodeBody>(previous, "nodes/");
    let mut steady = snapshot.clone();
    let mut has_varied = false;
    for member in &mut steady.members {
        let earlier = nodes.get(member.node.as_str())?;
        let earlier_push = earlier.tie.as_ref()?.push_millis?;
        let push = member.tie.as_mut()?.push_millis.as_mut()?;
        let failover_change =
            member.failover.as_ref()?.millis.abs_diff(earlier.failover.as_ref()?.millis);
        // The failover time contains one and a half pushes.
        if push.abs_diff(earlier_push) >= VARIATION_MILLIS
            || failover_change >= VARIATION_MILLIS * 2
        {
            return None;
        }
        has_varied |= *push != earlier_push || failover_change > 0;
        *push = earlier_push;
        member.failover.clone_from(&earlier.failover);
    }
    has_varied.then_some(steady)
}

fn render_exactly(snapshot: &Snapshot, previous: &Files, web: Option<&str>) -> Files {
    let mut snapshot = after(previous, snapshot);
    snapshot.sort();
    let owners = owners(previous);
    for vip in Arc::make_mut(&mut snapshot.vips) {
        vip.since = match owners.get(&vip.vip) {
            Some((actual, since)) if *actual == vip.actual => *since,
            _ => vip.since.whole_second(),
        };
    }
    let mut files = Files::new();
    let now = snapshot.at.whole_second();
    let before = documents::<PoolBody>(previous, "pools/");
    for (pool, vips) in all_pools(&snapshot) {
        let mut conditions = pool_conditions(&snapshot, vips, now);
        carry_over(before.get(pool.as_str()).map_or(&[], |pool| &pool.conditions), &mut conditions);
        let About { description, annotations } =
            snapshot.pools.get(pool).cloned().unwrap_or_default();
        let body = PoolBody {
            observed_revision: snapshot.revision.clone(),
            attempted_revision: snapshot.attempted.clone(),
            observed_digest: snapshot.digest,
            conditions,
            redundant: snapshot.redundant.get(pool).cloned(),
            description,
            annotations,
            shares: snapshot.shares.get(pool).cloned().unwrap_or_default(),
            usage: snapshot.usage.get(pool).copied(),
            vips: vips.iter().map(line).collect(),
        };
        files.insert(format!("pools/{pool}.yaml"), document("PoolStatus", pool.as_str(), body));
    }
    let before = documents::<NodeBody>(previous, "nodes/");
    let holdings = holdings(&snapshot);
    for member in &snapshot.members {
        let mut conditions = node_conditions(&snapshot, member, now);
        carry_over(
            before.get(member.node.as_str()).map_or(&[], |node| &node.conditions),
            &mut conditions,
        );
        let body = NodeBody {
            observed_revision: member.revision.clone(),
            attempted_revision: member.attempted.clone(),
            observed_digest: member.digest,
            conditions,
            state: Some(member.state),
            joining: member.is_joining(),
            version: member.version.clone(),
            holds: holdings.get(&member.node).copied().unwrap_or_default(),
            note: member.note.clone(),
            more_notes: member.more_notes.clone(),
            failing_checks: member.failing_checks.clone(),
            subnets: member.subnets.clone(),
            withheld: member.withheld.clone(),
            failbacks: member.lasting_failbacks(),
            allowed_prefixes: member.allowed_prefixes.clone(),
            defined_checks: member.defined_checks.clone(),
            gateways: member.gateways.clone(),
            forwarding: member.forwarding.clone(),
            spare_for: member.spare_for.clone(),
            kept_pools: member.kept_pools.clone(),
            last_owner_of: member.last_owner_of.clone(),
            refused_vips: member.refused_vips.clone(),
            failover: member.failover.clone().filter(FailoverTime::is_long),
            tie: member.tie.clone(),
            cordoned: member.cordoned,
        };
        files.insert(
            format!("nodes/{}.yaml", member.node),
            document("NodeStatus", member.node.as_str(), body),
        );
    }
    if let Some(cluster) = &snapshot.cluster {
        let written = voters::render(cluster, snapshot.settled_voters.as_ref(), previous);
        files.extend(written.map(|text| (voters::FILE.to_owned(), text)));
    }
    if let Some(status) = &snapshot.roster {
        files.insert(roster::FILE.to_owned(), roster::render(status));
    }
    if let Some(all) = &snapshot.services {
        files.insert(services::FILE.to_owned(), services::render(all, &snapshot.owners()));
    }
    if let Some(text) = undeclared::render(&snapshot.undeclared, previous, now) {
        files.insert(undeclared::FILE.to_owned(), text);
    }
    // The page has the time of the last change, or it would differ each time.
    let is_unchanged = files.iter().all(|(path, text)| previous.get(path) == Some(text))
        && files.get(undeclared::FILE) == previous.get(undeclared::FILE);
    let changed = match previous.get(SUMMARY) {
        Some(text) if is_unchanged => page::date(text).unwrap_or(now),
        _ => now,
    };
    files.insert(SUMMARY.to_owned(), page::render(&snapshot, changed, web).into_string());
    files
}

/// Parses files that `node` wrote at the time `at`, for `status --repo`. The error is the path of a
/// damaged file.
pub fn parse(files: &Files, node: NodeName, at: WallTime) -> Result<Snapshot, &str> {
    let (nodes, damaged_node) = read::<NodeBody>(files, "nodes/");
    let (pools, damaged_pool) = read::<PoolBody>(files, "pools/");
    if let Some(path) = damaged_node.or(damaged_pool) {
        return Err(path);
    }
    let services = match files.get(services::FILE) {
        Some(text) => Some(Arc::new(services::parse(text).ok_or(services::FILE)?)),
        None => None,
    };
    let first = pools.values().next();
    let mut conditions = Vec::new();
    let mut attempted = None;
    if let Some(pool) = first {
        conditions.clone_from(&pool.conditions);
        attempted.clone_from(&pool.attempted_revision);
    } else if let Some(node) =
        nodes.values().find(|node| node.is_stalled()).or(nodes.values().next())
    {
        // Without a pool, only the file of a node shows that the newest revision is refused.
        conditions.clone_from(&node.conditions);
        attempted.clone_from(&node.attempted_revision);
    }
    let mut snapshot = Snapshot {
        node,
        cluster: None,
        revision: running(&pools, &nodes),
        attempted,
        digest: first.and_then(|pool| pool.observed_digest),
        at,
        view: None,
        multicast: None,
        settled_voters: None,
        members: Vec::new(),
        undeclared: undeclared::parse(files),
        vips: Arc::default(),
        shares: BTreeMap::new(),
        pools: BTreeMap::new(),
        conditions,
        rollout: files.get(rollout::FILE).and_then(|text| rollout::parse(text)),
        soak: None,
        services,
        usage: BTreeMap::new(),
        redundant: Arc::default(),
        roster: files.get(roster::FILE).and_then(|text| roster::parse(text)).map(Arc::new),
        findings: Vec::new(),
        assessment: None,
    };
    for (name, body) in nodes {
        let Ok(node) = NodeName::new(&name) else { continue };
        snapshot.members.push(MemberStatus {
            node,
            state: body.state(),
            since: body.conditions.first().map_or(at, |ready| ready.since),
            version: body.version,
            revision: body.observed_revision,
            attempted: body.attempted_revision,
            digest: body.observed_digest,
            note: body.note,
            more_notes: body.more_notes,
            failing_checks: body.failing_checks,
            subnets: body.subnets,
            withheld: body.withheld,
            failbacks: body.failbacks,
            dropped_pools: BTreeSet::new(),
            allowed_prefixes: body.allowed_prefixes,
            defined_checks: body.defined_checks,
            gateways: body.gateways,
            forwarding: body.forwarding,
            spare_for: body.spare_for,
            kept_pools: body.kept_pools,
            last_owner_of: body.last_owner_of,
            refused_vips: body.refused_vips,
            cordoned: body.cordoned,
            joining: body.joining,
            connections: None,
            failover: body.failover,
            tie: body.tie,
        });
    }
    // Each condition of the cluster is the worst one of its pools.
    for pool in pools.values() {
        for (whole, part) in snapshot.conditions.iter_mut().zip(&pool.conditions) {
            if whole.kind == part.kind && !whole.is_bad() && part.is_bad() {
                *whole = part.clone();
            }
        }
    }
    let count: usize = pools.values().map(|pool| pool.vips.len()).sum();
    for ready in
        snapshot.conditions.iter_mut().filter(|it| it.status == Truth::True && it.reason == HELD)
    {
        ready.message = all_held(count);
    }
    let vips = Arc::make_mut(&mut snapshot.vips);
    for (name, body) in pools {
        let Ok(pool) = PoolName::new(&name) else { continue };
        if let Some(usage) = body.usage {
            snapshot.usage.insert(pool.clone(), usage);
        }
        if let Some(redundant) = body.redundant {
            Arc::make_mut(&mut snapshot.redundant).insert(pool.clone(), redundant);
        }
        if !body.shares.is_empty() {
            snapshot.shares.insert(pool.clone(), body.shares);
        }
        let about = About { description: body.description, annotations: body.annotations };
        if !about.is_empty() {
            snapshot.pools.insert(pool.clone(), about);
        }
        for line in body.vips {
            let state =
                line.state.unwrap_or_else(|| implied(line.desired.as_ref(), line.actual.as_ref()));
            vips.push(VipStatus {
                vip: line.vip,
                pool: pool.clone(),
                desired: line.desired,
                actual: line.actual,
                state,
                since: line.since,
                note: line.note,
                names: line.names,
            });
        }
    }
    snapshot.sort();
    Ok(snapshot)
}

/// The state that follows from the planned and the real owner.
fn implied(desired: Option<&NodeName>, actual: Option<&NodeName>) -> VipState {
    match (desired, actual) {
        (None, None) => VipState::Unowned,
        (desired, actual) if desired == actual => VipState::Held,
        _ => VipState::Moving,
    }
}

fn line(vip: &VipStatus) -> VipLine {
    let is_implied = implied(vip.desired.as_ref(), vip.actual.as_ref()) == vip.state;
    VipLine {
        vip: vip.vip,
        desired: vip.desired.clone(),
        actual: vip.actual.clone(),
        since: vip.since,
        state: (!is_implied).then_some(vip.state),
        note: vip.note.clone(),
        names: vip.names.clone(),
    }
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

fn cluster_condition(snapshot: &Snapshot, kind: ConditionType) -> Option<&Condition> {
    snapshot.conditions.iter().find(|condition| condition.kind == kind)
}

/// The reason and message for several VIPs: the explanation of the first one, and the number of
/// others.
fn explain_all<'a>(vips: &[&'a VipStatus]) -> Option<(&'a str, String)> {
    let first = *vips.first()?;
    let (reason, text) = explain(first);
    let same = vips.iter().filter(|vip| explain(vip).1 == text).count();
    let more = and_more(same - 1);
    let rest = vips.len() - same;
    let rest = if rest > 0 { format!("; {rest} more for other reasons") } else { String::new() };
    Some((reason, format!("{}{more}: {text}{rest}", first.vip)))
}

fn all_held(vips: usize) -> String {
    match vips {
        0 => "no Service needs a VIP".to_owned(),
        1 => "the VIP is held".to_owned(),
        _ => format!("all {vips} VIPs are held"),
    }
}

/// The conditions of the cluster including its VIPs, as [`parse`] reads them from the files: not
/// ready while a VIP needs attention, stalled if that does not end by itself. A condition that
/// already reports a problem stays as it is. `troubled` has at least the VIPs that need attention.
pub fn with_vips(snapshot: &Snapshot, troubled: &[VipStatus]) -> Vec<Condition> {
    let of_vips = pool_conditions(snapshot, troubled, snapshot.at);
    let with = |own: &Condition| {
        let mut worse =
            of_vips.iter().filter(|it| it.kind == own.kind && it.is_bad() && !own.is_bad());
        worse.next().unwrap_or(own).clone()
    };
    snapshot.conditions.iter().map(with).collect()
}

fn pool_conditions(snapshot: &Snapshot, vips: &[VipStatus], now: WallTime) -> Vec<Condition> {
    let whole = |kind| cluster_condition(snapshot, kind);
    let take = |condition: &Condition| {
        (condition.status, condition.reason.clone(), condition.message.clone())
    };
    let mut problems: Vec<&VipStatus> = vips.iter().filter(|vip| needs_attention(vip)).collect();
    // Problems that do not end by themselves come first.
    problems.sort_by_key(|vip| std::cmp::Reverse(vip.state));
    let stuck: Vec<&VipStatus> = problems
        .iter()
        .copied()
        .filter(|vip| matches!(vip.state, VipState::Conflict | VipState::Refused))
        .collect();
    let moving: Vec<&VipStatus> =
        problems.iter().copied().filter(|vip| vip.state == VipState::Moving).collect();

    let ready = match (explain_all(&problems), whole(ConditionType::Ready)) {
        // The check is the likely reason why no node is eligible.
        (Some(("Unowned", _)), Some(ready)) if ready.reason == Reason::UndefinedCheck.as_str() => {
            take(ready)
        }
        (Some((reason, message)), _) => (Truth::False, reason.to_owned(), message),
        (None, Some(ready)) if ready.status != Truth::True => take(ready),
        (None, _) => (Truth::True, HELD.to_owned(), all_held(vips.len())),
    };
    let reconciling = match (explain_all(&moving), whole(ConditionType::Reconciling)) {
        (Some((reason, message)), _) => (Truth::True, reason.to_owned(), message),
        (None, Some(reconciling)) => take(reconciling),
        (None, None) => (Truth::False, "UpToDate".to_owned(), String::new()),
    };
    let stalled = match (whole(ConditionType::Stalled), explain_all(&stuck)) {
        (Some(stalled), _) if stalled.status == Truth::True => take(stalled),
        (_, Some((reason, message))) => (Truth::True, reason.to_owned(), message),
        (Some(stalled), None) => take(stalled),
        (None, None) => (Truth::False, "NotStalled".to_owned(), String::new()),
    };
    conditions_of(ready, reconciling, stalled, now)
}

type ConditionValue = (Truth, String, String);

fn conditions_of(
    ready: ConditionValue,
    reconciling: ConditionValue,
    stalled: ConditionValue,
    now: WallTime,
) -> Vec<Condition> {
    let kinds = [ConditionType::Ready, ConditionType::Reconciling, ConditionType::Stalled];
    let findings = [ready, reconciling, stalled];
    kinds
        .into_iter()
        .zip(findings)
        .map(|(kind, (status, reason, message))| Condition {
            kind,
            status,
            reason,
            message,
            since: now,
        })
        .collect()
}

fn node_conditions(snapshot: &Snapshot, member: &MemberStatus, now: WallTime) -> Vec<Condition> {
    let finding = |truth, reason: &str, message: String| (truth, reason.to_owned(), message);
    let live = matches!(member.state, MemberState::Alive | MemberState::Suspect);
    let behind = live && snapshot.digest.is_some() && member.digest != snapshot.digest;
    let newer = behind && member.revision.is_some() && member.revision == snapshot.attempted;
    let revision = |revision: &Option<Revision>| {
        revision.as_ref().map_or_else(|| "no revision".to_owned(), ToString::to_string)
    };
    let lag = format!(
        "it has loaded {}; the cluster runs {}",
        revision(&member.revision),
        revision(&snapshot.revision)
    );
    let drift = member.notes().find(|note| note.reason == Reason::HostDrift);
    let ready = match (member.state, drift.or(member.note.as_ref())) {
        (MemberState::Dead, _) if member.joining => {
            finding(Truth::False, "Joining", "it runs, but is not a member".to_owned())
        }
        (MemberState::Dead, _) => {
            finding(Truth::False, "Dead", "it sends no heartbeats".to_owned())
        }
        (MemberState::Left, _) => finding(Truth::False, "Left", "it was stopped".to_owned()),
        (MemberState::Suspect, _) => {
            finding(Truth::Unknown, "Suspect", "some heartbeats are missing".to_owned())
        }
        (MemberState::Alive, Some(note)) => {
            finding((!behind && drift.is_none()).into(), note.reason.as_str(), note.message.clone())
        }
        (MemberState::Alive, None) if behind && !newer => {
            finding(Truth::False, "Behind", lag.clone())
        }
        (MemberState::Alive, None) => {
            finding(Truth::True, "Alive", "it is a member of the cluster".to_owned())
        }
    };
    let reconciling = match (newer, behind) {
        (true, _) => finding(Truth::True, "Activating", lag),
        (false, true) => finding(Truth::True, "Behind", lag),
        (false, false) => {
            finding(Truth::False, "UpToDate", "it has loaded the running revision".to_owned())
        }
    };
    // All nodes that have the same newest revision refuse it for the same reason.
    let same = live && member.attempted.is_some() && member.attempted == snapshot.attempted;
    let stalled = match cluster_condition(snapshot, ConditionType::Stalled) {
        Some(stalled)
            if stalled.status == Truth::True && (same || member.node == snapshot.node) =>
        {
            finding(Truth::True, &stalled.reason, stalled.message.clone())
        }
        _ => finding(Truth::False, "NotStalled", "nothing is refused".to_owned()),
    };
    conditions_of(ready, reconciling, stalled, now)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::samples::*;
    use super::*;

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
                "pools/web.yaml"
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
            files["SUMMARY.md"].lines().nth(2).unwrap().split(". ").next().unwrap().to_owned()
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
    fn refused_commit_is_in_every_pool_and_node() {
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
        for (path, stalled) in [
            ("pools/web.yaml", true),
            ("nodes/edge-a.yaml", true),
            ("nodes/edge-b.yaml", true),
            ("nodes/edge-c.yaml", false),
        ] {
            assert_eq!(
                files[path].contains("pools/db.yaml:7:15"),
                stalled,
                "{path}: {}",
                files[path]
            );
        }
        assert!(files["pools/web.yaml"].contains("attemptedRevision: main@sha1:0202"));
        assert!(files["pools/web.yaml"].contains("observedRevision: main@sha1:0101"));
    }

    #[test]
    fn foreign_claim_is_a_condition_of_its_pool() {
        let mut claimed = snapshot();
        Arc::make_mut(&mut claimed.vips)[0].state = VipState::Conflict;
        Arc::make_mut(&mut claimed.vips)[0].note = Some(Note::new(
            crate::note::Reason::ForeignClaim,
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
    fn many_pools_are_drawn_by_node() {
        let mut large = snapshot();
        large.vips = Arc::new(
            (1..=30).map(|n| vip(&format!("10.1.0.{n}"), &format!("p{n}"), "edge-a")).collect(),
        );
        Arc::make_mut(&mut large.vips)[0].actual = None;
        let text = &render(&large, &Files::new())[SUMMARY];
        assert!(
            text.contains("VIPs per node\n  \"edge-a\" : 29\n  \"not served\" : 1\n```"),
            "{text}"
        );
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
