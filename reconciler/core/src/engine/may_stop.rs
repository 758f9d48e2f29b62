//! Decides whether this node can stop now without an outage of any VIP.
//!
//! Every released daemon publishes these inputs, so a new binary can answer for the old daemon that
//! it is about to replace. Only cuts between peers are missing before version 0.3.0.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::report::Rank;
use crate::manifest::desired::{Desired, Partition, Pool};
use crate::membership::protocol::NoVote;
use crate::name::{NodeName, PoolName};
use crate::note::Note;
use crate::phrase;
use crate::status::snapshot::{MemberState, Snapshot, ViewStatus};
use crate::vip::Vip;
use crate::word::words;

/// With more VIPs on the node, the first and the last of each pool stand for it. Each ranking costs
/// a request.
const MAX_RANKED: usize = 256;

/// Maximum number of pools or nodes in a message.
const MAX_NAMED: usize = 5;

words! {
    /// The kind of an obstacle.
    pub enum StopReason {
        /// Other voters are down or do not reach each other, so the rest would have no quorum.
        NoQuorum = "NoQuorum",
        /// The cluster has no quorum without this node, even with all voters alive.
        TooFewVoters = "TooFewVoters",
        /// The view or the voters are changing, so the quorum cannot be counted.
        Unsettled = "Unsettled",
        /// No other node can take a VIP at present.
        NoSuccessor = "NoSuccessor",
        /// The repository allows no other node to own a pool.
        OnlyOwner = "OnlyOwner",
    }
}

/// Why a stop would cause an outage. The field names are an interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Obstacle {
    /// Its kind.
    pub reason: StopReason,
    /// A sentence.
    pub message: String,
    /// The nodes whose state is the cause.
    pub nodes: BTreeSet<NodeName>,
    /// The pools that would have an outage.
    pub pools: BTreeSet<PoolName>,
}

/// The VIPs whose rankings [`obstacles`] needs, by pool: those that the node serves or is about to.
pub fn vips_to_rank(snapshot: &Snapshot) -> BTreeMap<&PoolName, Vec<Vip>> {
    let me = Some(&snapshot.node);
    let mut pools: BTreeMap<&PoolName, Vec<Vip>> = BTreeMap::new();
    for own in
        snapshot.vips.iter().filter(|vip| vip.actual.as_ref() == me || vip.desired.as_ref() == me)
    {
        pools.entry(&own.pool).or_default().push(own.vip);
    }
    if pools.values().map(Vec::len).sum::<usize>() > MAX_RANKED {
        for vips in pools.values_mut().filter(|vips| vips.len() > 2) {
            vips.drain(1..vips.len() - 1);
        }
    }
    pools
}

/// All obstacles to a stop of the node that reports `snapshot`. Without the desired state in force,
/// every pool counts as strict.
pub fn obstacles(
    snapshot: &Snapshot,
    desired: Option<&Desired>,
    rankings: &BTreeMap<Vip, Vec<Rank>>,
) -> Vec<Obstacle> {
    let desired = desired.filter(|desired| snapshot.runs(desired));
    let quorum = snapshot.view.as_ref().and_then(|view| quorum(snapshot, view, desired));
    quorum.into_iter().chain(successors(snapshot, desired, rankings)).collect()
}

fn is_alive(snapshot: &Snapshot, node: &NodeName) -> bool {
    snapshot.members.iter().any(|member| member.node == *node && member.state == MemberState::Alive)
}

/// Why a node would serve no client, even if the placement gave it VIPs.
pub(super) fn why_useless(snapshot: &Snapshot, node: &NodeName) -> Option<&'static str> {
    if !is_alive(snapshot, node) {
        return Some("not alive");
    }
    let member = snapshot.members.iter().find(|member| member.node == *node)?;
    let is_cut_off =
        member.note.iter().chain(&member.more_notes).any(|note| *note == Note::cut_off());
    is_cut_off.then_some("its switch port passes nothing")
}

/// Whether the loss of the quorum would interrupt the pool. That holds for an `available` pool too
/// while a voter lacks the running commit, because the nodes would go back to one that all have.
/// It also holds beside a cut, because no node serves alone while it hears another one's lease.
pub(super) fn needs_quorum(snapshot: &Snapshot, pool: &Pool) -> bool {
    pool.partition == Partition::Strict
        || snapshot.view.as_ref().is_some_and(|view| !view.cuts.is_empty())
        || snapshot.members.iter().any(|member| is_stale(snapshot, &member.node))
}

fn is_stale(snapshot: &Snapshot, node: &NodeName) -> bool {
    let why = snapshot.view.as_ref().and_then(|view| view.without_vote.get(node));
    why.is_some_and(|why| *why == NoVote::LacksRunning.to_string())
}

fn quorum(snapshot: &Snapshot, view: &ViewStatus, desired: Option<&Desired>) -> Option<Obstacle> {
    let me = &snapshot.node;
    let is_at_stake = |pool: &&PoolName| {
        desired
            .and_then(|desired| desired.pools.get(*pool))
            .is_none_or(|pool| needs_quorum(snapshot, pool))
    };
    let pools: BTreeSet<&PoolName> = snapshot.vips.iter().map(|vip| &vip.pool).collect();
    let pools: BTreeSet<PoolName> = pools.into_iter().filter(is_at_stake).cloned().collect();
    // A node that the repository removed keeps its last view.
    let has_left = snapshot
        .members
        .iter()
        .any(|member| member.node == *me && member.state == MemberState::Left);
    if pools.is_empty() || has_left {
        return None;
    }
    Some(Obstacle { pools, ..lost_quorum(snapshot, view, me)? })
}

/// Why the cluster would have no quorum without the node `gone`. The obstacle names no pools.
pub(super) fn lost_quorum(
    snapshot: &Snapshot,
    view: &ViewStatus,
    gone: &NodeName,
) -> Option<Obstacle> {
    let obstacle =
        |reason, message, nodes| Some(Obstacle { reason, message, nodes, pools: BTreeSet::new() });

    // A voter with an empty disk, or without the running commit, raises the quorum but cannot help
    // to reach it.
    let unable = [NoVote::EmptyDisk, NoVote::LacksRunning].map(|why| why.to_string());
    let reinstalled =
        view.without_vote.iter().filter(|(_, why)| unable.contains(why)).map(|(node, _)| node);
    let reinstalled: BTreeSet<&NodeName> = reinstalled.collect();
    let mut voters: BTreeSet<&NodeName> =
        view.voters.iter().chain(reinstalled.iter().copied()).collect();
    if voters.is_empty() {
        // The first release does not list its voters.
        voters = snapshot.members.iter().map(|member| &member.node).collect();
    }
    let needed = voters.len() / 2 + 1;

    if !view.established {
        // A node that reaches no quorum is not part of one.
        let reached = voters
            .iter()
            .filter(|node| !view.missing.contains(node) && !reinstalled.contains(*node));
        if reached.count() < needed {
            return None;
        }
        return obstacle(
            StopReason::Unsettled,
            "the nodes have not agreed on the members yet".to_owned(),
            BTreeSet::new(),
        );
    }
    if view.phase % 2 == 1 {
        let down: BTreeSet<NodeName> =
            voters.into_iter().filter(|node| !is_alive(snapshot, node)).cloned().collect();
        let message = format!("the voters are changing{}", states(snapshot, &down, ", and "));
        return obstacle(StopReason::Unsettled, message, down);
    }
    let (left, down): (Vec<&NodeName>, Vec<&NodeName>) = (voters.iter().copied())
        .filter(|node| *node != gone)
        .partition(|node| is_alive(snapshot, node) && !reinstalled.contains(node));
    if left.len() >= needed {
        let (message, nodes) = cut_off_member(view, &left, needed)?;
        return obstacle(StopReason::NoQuorum, message, nodes);
    }
    let tie_of =
        |node: &NodeName| snapshot.members.iter().find(|member| member.node == *node)?.tie.as_ref();
    if let ([peer], Some(_)) = (&left[..], tie_of(gone)) {
        let why = tie_of(peer)
            .map_or(Some("it has not loaded `tieBreaker`"), |tie| tie.reason.as_deref())?;
        return obstacle(
            StopReason::NoQuorum,
            format!("{peer} cannot win the tie: {why}"),
            [(*peer).clone()].into(),
        );
    }
    let down: BTreeSet<NodeName> = down.into_iter().cloned().collect();
    let message = format!(
        "{} of {} would be left, but a quorum needs {needed}{}",
        left.len(),
        phrase::count(voters.len(), "voter"),
        states(snapshot, &down, ": ")
    );
    obstacle(
        if down.is_empty() { StopReason::TooFewVoters } else { StopReason::NoQuorum },
        message,
        down,
    )
}

/// Describes a member that reaches too few of the voters that are `left`, and names the nodes at
/// its cuts. Each member needs a quorum for its own lease, and an acknowledgement needs both
/// directions of a link.
fn cut_off_member(
    view: &ViewStatus,
    left: &[&NodeName],
    needed: usize,
) -> Option<(String, BTreeSet<NodeName>)> {
    let mut unreachable: BTreeMap<&NodeName, BTreeSet<NodeName>> = BTreeMap::new();
    for (receiver, senders) in &view.cuts {
        for sender in senders {
            unreachable.entry(receiver).or_default().insert(sender.clone());
            unreachable.entry(sender).or_default().insert(receiver.clone());
        }
    }
    for (member, mut nodes) in unreachable {
        let votes = left.iter().filter(|voter| !nodes.contains(**voter)).count();
        if votes < needed {
            let message = format!(
                "{member} is cut off from {}, so it would have {}, but a quorum needs {needed}",
                phrase::some(&nodes, MAX_NAMED),
                phrase::count(votes, "vote")
            );
            nodes.insert(member.clone());
            return Some((message, nodes));
        }
    }
    None
}

/// Why these voters do not count, after `separator`. Empty if there are none.
fn states(snapshot: &Snapshot, down: &BTreeSet<NodeName>, separator: &str) -> String {
    let state = |node: &NodeName| match snapshot
        .members
        .iter()
        .find(|member| member.node == *node)
        .map(|it| it.state)
    {
        Some(MemberState::Alive) if is_stale(snapshot, node) => {
            format!("{node} lacks the running commit")
        }
        Some(MemberState::Alive) => format!("{node} has no vote yet"),
        Some(MemberState::Left) => format!("{node} is stopped"),
        Some(MemberState::Suspect) => format!("{node} is suspect"),
        _ if snapshot.members.iter().any(|it| it.node == *node && it.is_joining()) => {
            format!("{node} runs but has not joined")
        }
        Some(MemberState::Dead) | None => format!("{node} is dead"),
    };
    if down.is_empty() {
        String::new()
    } else {
        separator.to_owned() + &phrase::some(down.iter().map(state), MAX_NAMED)
    }
}

fn successors(
    snapshot: &Snapshot,
    desired: Option<&Desired>,
    rankings: &BTreeMap<Vip, Vec<Rank>>,
) -> Vec<Obstacle> {
    let mut only_here = BTreeSet::new();
    let mut stranded = BTreeSet::new();
    // The first reason of each node.
    let mut unable: BTreeMap<NodeName, &str> = BTreeMap::new();
    for (pool, vips) in vips_to_rank(snapshot) {
        for vip in vips {
            let ranking = rankings.get(&vip).map(Vec::as_slice).unwrap_or_default();
            let Some(standbys) = unable_standbys(snapshot, desired, &snapshot.node, pool, ranking)
            else {
                continue;
            };
            if !ranking.is_empty() && standbys.is_empty() {
                only_here.insert(pool.clone());
            } else {
                stranded.insert(pool.clone());
            }
            for (node, reason) in standbys {
                unable.entry(node).or_insert(reason);
            }
            break;
        }
    }
    let mut found = Vec::new();
    if !stranded.is_empty() {
        let reasons = with_reasons(&unable);
        let reasons = if unable.is_empty() { reasons } else { format!(" ({reasons})") };
        let message = format!("no other node can take {}{reasons}", named(&stranded));
        let nodes = unable.into_keys().collect();
        found.push(Obstacle { reason: StopReason::NoSuccessor, message, nodes, pools: stranded });
    }
    if !only_here.is_empty() {
        let message = format!("the repository allows no other owner for {}", named(&only_here));
        found.push(Obstacle {
            reason: StopReason::OnlyOwner,
            message,
            nodes: BTreeSet::new(),
            pools: only_here,
        });
    }
    found
}

/// The other nodes that may own a VIP, each with the reason why it cannot take over from `owner`.
/// `None` if any of them can.
pub(super) fn unable_standbys<'a>(
    snapshot: &Snapshot,
    desired: Option<&Desired>,
    owner: &NodeName,
    pool: &PoolName,
    ranking: &'a [Rank],
) -> Option<BTreeMap<NodeName, &'a str>> {
    let mut unable = BTreeMap::new();
    for rank in ranking.iter().filter(|rank| rank.node != *owner) {
        let reason = match why_useless(snapshot, &rank.node) {
            Some(reason) => reason,
            None if rank.eligible => return None,
            None => &rank.reason,
        };
        if may_own(desired, &rank.node, pool) {
            unable.insert(rank.node.clone(), reason);
        }
    }
    Some(unable)
}

/// The first few nodes with their reasons, for a message.
pub(super) fn with_reasons(nodes: &BTreeMap<NodeName, &str>) -> String {
    phrase::some(nodes.iter().map(|(node, reason)| format!("{node}: {reason}")), MAX_NAMED)
}

/// Whether the repository allows the node to own the pool. In doubt, it does.
fn may_own(desired: Option<&Desired>, node: &NodeName, pool: &PoolName) -> bool {
    let Some(desired) = desired else { return true };
    match (desired.nodes.get(node), desired.pools.get(pool)) {
        (Some(node), Some(pool)) => node.weight > 0 && pool.selects(node),
        _ => true,
    }
}

fn named(pools: &BTreeSet<PoolName>) -> String {
    let noun = if pools.len() == 1 { "pool" } else { "pools" };
    format!("{noun} {}", phrase::some(pools, MAX_NAMED))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::manifest::{self, SourceFile};

    /// A cluster as node `a` sees it. It owns the one VIP of pool `web`.
    struct Case {
        snapshot: Snapshot,
        desired: Desired,
        ranking: Vec<Rank>,
    }

    /// One letter for each node: alive (`a`), dead (`d`), suspect (`s`), a witness (`w`), or
    /// declared but never installed (`n`).
    fn cluster(states: &str, pool: &str) -> Case {
        let nodes: Vec<(char, char)> = ('a'..).zip(states.chars()).collect();
        let document = |kind: &str, name: &str, spec: String| {
            format!(
                "---\napiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
            )
        };
        let mut text = document("Cluster", "lab", String::new());
        text += &document("VipPool", "web", format!("addresses: [10.0.0.100], {pool}"));
        for (number, (name, state)) in (1..).zip(&nodes) {
            let spec = format!("address: 10.0.0.{number}, weight: {}", u8::from(*state != 'w'));
            text += &document("Node", &name.to_string(), spec);
        }
        let desired =
            manifest::load(&[SourceFile { path: "a.yaml".to_owned(), text: text.into() }])
                .desired
                .unwrap();
        let those = |states: &str| {
            nodes.iter().filter(|it| states.contains(it.1)).map(|it| it.0).collect::<Vec<_>>()
        };
        let time = "2026-05-04T12:00:00Z";
        let member = |(name, state): &(char, char)| {
            let state = match state {
                'a' | 'w' => "alive",
                's' => "suspect",
                _ => "dead",
            };
            json!({"node": name, "state": state, "since": time})
        };
        let snapshot = json!({
            "node": "a", "digest": desired.digest, "time": time, "conditions": [],
            "view": {"number": 1, "phase": 2, "established": true, "members": [], "missing": those("dn"), "voters": those("adsw")},
            "members": nodes.iter().map(member).collect::<Vec<_>>(),
            "vips": [{"vip": "10.0.0.100", "pool": "web", "desired": "a", "actual": "a", "state": "held", "since": time}],
        });
        let rank = |(name, state): &(char, char)| Rank {
            node: name.to_string().parse().unwrap(),
            eligible: "as".contains(*state),
            reason: "drained".to_owned(),
        };
        let snapshot = serde_json::from_str(&snapshot.to_string()).unwrap();
        Case { snapshot, desired, ranking: nodes.iter().map(rank).collect() }
    }

    impl Case {
        fn obstacles(&self) -> Vec<Obstacle> {
            obstacles(
                &self.snapshot,
                Some(&self.desired),
                &[(self.snapshot.vips[0].vip, self.ranking.clone())].into(),
            )
        }

        fn reasons(&self) -> String {
            self.obstacles().iter().map(|it| it.reason.to_string()).collect::<Vec<_>>().join(" ")
        }

        fn view(&mut self) -> &mut ViewStatus {
            self.snapshot.view.as_mut().unwrap()
        }
    }

    #[test]
    fn stop_needs_quorum_and_successor() {
        for (states, strict, available) in [
            ("a", "TooFewVoters OnlyOwner", "OnlyOwner"),
            ("aa", "TooFewVoters", ""),
            ("aw", "TooFewVoters OnlyOwner", "OnlyOwner"),
            ("aaa", "", ""),
            ("aad", "NoQuorum", ""),
            ("aas", "NoQuorum", ""),
            ("aaw", "", ""),
            ("awd", "NoQuorum NoSuccessor", "NoSuccessor"),
            ("aan", "TooFewVoters", ""),
            ("aaan", "", ""),
            ("aaad", "NoQuorum", ""),
            ("aaaad", "", ""),
            ("awwws", "NoSuccessor", "NoSuccessor"),
            ("aaadd", "NoQuorum", ""),
        ] {
            assert_eq!(cluster(states, "partition: strict").reasons(), strict, "{states}");
            assert_eq!(cluster(states, "partition: available").reasons(), available, "{states}");
        }
    }

    #[test]
    fn obstacles_name_nodes_and_pools() {
        let mut case = cluster("aad", "partition: strict");
        case.ranking[1].eligible = false;
        assert_eq!(
            json!(case.obstacles()),
            json!([
                {"reason": "NoQuorum", "nodes": ["c"], "pools": ["web"],
                 "message": "1 of 3 voters would be left, but a quorum needs 2: c is dead"},
                {"reason": "NoSuccessor", "nodes": ["b", "c"], "pools": ["web"],
                 "message": "no other node can take pool web (b: drained, c: not alive)"},
            ])
        );
    }

    #[test]
    fn each_member_needs_its_own_quorum() {
        for (states, cuts, reasons) in [
            ("aaa", json!({"b": ["c"]}), "NoQuorum"),
            ("aaaa", json!({"b": ["c"]}), "NoQuorum"),
            ("aaaaa", json!({"b": ["c"], "c": ["b"]}), ""),
            ("aaaaa", json!({"b": ["c"], "d": ["b"]}), "NoQuorum"),
            ("aaaad", json!({"b": ["c"]}), "NoQuorum"),
        ] {
            let mut case = cluster(states, "partition: strict");
            case.view().cuts = serde_json::from_str(&cuts.to_string()).unwrap();
            assert_eq!(case.reasons(), reasons, "{states} {cuts}");
        }
    }

    #[test]
    fn changes_have_to_end_first() {
        let mut case = cluster("aaaaa", "partition: strict");
        case.view().phase = 3;
        assert_eq!(case.reasons(), "Unsettled");
        (case.view().phase, case.view().established) = (4, false);
        assert_eq!(case.reasons(), "Unsettled");
    }

    #[test]
    fn reinstalled_voter_does_not_count() {
        for (why, state) in [
            (NoVote::EmptyDisk, "has no vote yet"),
            (NoVote::LacksRunning, "lacks the running commit"),
        ] {
            let mut case = cluster("aaaa", "partition: strict");
            let reinstalled = case.view().voters.pop().unwrap();
            case.view().without_vote.insert(reinstalled, why.to_string());
            let message = &case.obstacles()[0].message;
            assert_eq!(
                message,
                &format!("2 of 4 voters would be left, but a quorum needs 3: d {state}")
            );
        }
    }

    /// An operator must be able to restart the nodes of a cluster that is down, with a corrected
    /// configuration.
    #[test]
    fn node_without_quorum_may_stop() {
        let mut case = cluster("add", "partition: strict");
        case.view().established = false;
        let vip = &mut Arc::make_mut(&mut case.snapshot.vips)[0];
        (vip.desired, vip.actual) = (None, None);
        assert_eq!(case.reasons(), "");
    }

    #[test]
    fn other_desired_state_is_not_trusted() {
        let mut case = cluster("aa", "partition: available");
        case.snapshot.digest = None;
        assert_eq!(case.reasons(), "TooFewVoters");
    }

    #[test]
    fn large_pools_are_sampled() {
        let mut case = cluster("aaa", "partition: strict");
        let vips = Arc::make_mut(&mut case.snapshot.vips);
        for number in 0..MAX_RANKED {
            vips.push(vips[0].clone());
            vips[number + 1].vip = format!("fd99::1:{number}").parse().unwrap();
        }
        let ends = vec![vips[0].vip, vips[MAX_RANKED].vip];
        assert_eq!(vips_to_rank(&case.snapshot).into_values().collect::<Vec<_>>(), [ends]);
    }
}
