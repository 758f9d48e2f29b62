//! Answers `rendezvip may-stop`: can this node stop now without an outage of any VIP?
//!
//! Strict pools must keep their quorum, and each VIP of this node needs a successor.
//! `status::capacity` has the rules, and this file applies them to the node's VIPs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use rendezvip_manifest::desired::Desired;
use rendezvip_status::capacity::{
    Capacity, Going, Rank, Remainder, Succession, named, with_reasons,
};
use rendezvip_status::capacity::{Obstacle, StopReason};
use rendezvip_status::snapshot::{MemberState, Snapshot, VipStatus};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// The effect of a stop of a node. Its JSON is the reply to `GET /may-stop`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    /// The node.
    pub node: NodeName,
    /// The reasons for an outage. The node may stop if there is none.
    pub obstacles: Vec<Obstacle>,
    /// The number of VIPs that the node serves or is about to.
    pub vips: usize,
    /// The nodes that would take them.
    pub successors: BTreeSet<NodeName>,
}

/// Whether the node that reports `snapshot` serves a VIP or is about to.
pub fn is_own(snapshot: &Snapshot, vip: &VipStatus) -> bool {
    [&vip.actual, &vip.desired].iter().any(|owner| owner.as_ref() == Some(&snapshot.node))
}

impl Outlook {
    /// The outlook of the node that reports `snapshot`. Without the desired state in force, every
    /// pool counts as strict.
    pub fn new(
        snapshot: &Snapshot,
        desired: Option<&Desired>,
        ranking: impl Fn(Vip) -> Vec<Rank>,
    ) -> Self {
        let capacity = Capacity::new(snapshot, desired.filter(|desired| snapshot.runs(desired)));
        let remainder = capacity.without(&snapshot.node, Going::Stops);
        let mut own: Vec<&VipStatus> =
            snapshot.vips.iter().filter(|vip| is_own(snapshot, vip)).collect();
        own.sort_by_key(|vip| &vip.pool);
        let mut fates = Fates::default();
        for vip in &own {
            fates.add(&vip.pool, remainder.succession(&vip.pool, &ranking(vip.vip)));
        }
        let mut obstacles = lost_pools(snapshot, capacity, &remainder);
        obstacles.extend(fates.obstacles());
        Self {
            node: snapshot.node.clone(),
            obstacles,
            vips: own.len(),
            successors: fates.successors,
        }
    }
}

/// The obstacles that affect pools wherever their VIPs are.
fn lost_pools(
    snapshot: &Snapshot,
    capacity: Capacity<'_>,
    remainder: &Remainder<'_>,
) -> Vec<Obstacle> {
    let mut obstacles = Vec::new();
    // A node that the manifests have removed keeps its last view.
    let has_left = snapshot.member(&snapshot.node).is_some_and(|me| me.state == MemberState::Left);
    if has_left {
        return obstacles;
    }
    if let Some(obstacle) = remainder.lost_quorum.clone() {
        let mut pools: BTreeSet<PoolName> =
            snapshot.vips.iter().map(|it| it.pool.clone()).collect();
        pools.retain(|pool| capacity.needs_quorum(pool));
        if !pools.is_empty() {
            obstacles.push(Obstacle { pools, ..obstacle });
        }
    }
    obstacles.extend(remainder.dropped_pools.clone());
    obstacles
}

/// The fates of a node's VIPs, by pool. The first VIP without a successor decides for its pool.
#[derive(Default)]
struct Fates {
    successors: BTreeSet<NodeName>,
    /// Pools that no other node may own.
    only_here: BTreeSet<PoolName>,
    /// Pools that no other node can take at present.
    stranded: BTreeSet<PoolName>,
    /// The first reason of each node that cannot take one of those.
    unable: BTreeMap<NodeName, String>,
}

impl Fates {
    fn add(&mut self, pool: &PoolName, succession: Succession<'_>) {
        match succession {
            Succession::By(node) => {
                self.successors.insert(node.clone());
            }
            _ if self.only_here.contains(pool) || self.stranded.contains(pool) => {}
            Succession::OnlyOwner => {
                self.only_here.insert(pool.clone());
            }
            Succession::Blocked(standbys) => {
                self.stranded.insert(pool.clone());
                for (node, reason) in standbys {
                    self.unable.entry(node).or_insert_with(|| reason.to_owned());
                }
            }
        }
    }

    fn obstacles(&self) -> Vec<Obstacle> {
        let Self { only_here, stranded, unable, .. } = self;
        let mut found = Vec::new();
        if !stranded.is_empty() {
            let reasons = with_reasons(unable);
            let reasons = if unable.is_empty() { reasons } else { format!(" ({reasons})") };
            found.push(Obstacle {
                reason: StopReason::NoSuccessor,
                message: format!("no other node can take {}{reasons}", named(stranded)),
                nodes: unable.keys().cloned().collect(),
                pools: stranded.clone(),
            });
        }
        if !only_here.is_empty() {
            found.push(Obstacle {
                reason: StopReason::OnlyOwner,
                message: format!("the manifests allow no other owner for {}", named(only_here)),
                nodes: BTreeSet::new(),
                pools: only_here.clone(),
            });
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use rendezvip_manifest::SourceFile;
    use rendezvip_membership::protocol::NoVote;
    use rendezvip_status::snapshot::ViewStatus;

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
        let desired = rendezvip_manifest::load(&[SourceFile {
            path: "a.yaml".to_owned(),
            text: text.into(),
        }])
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
            Outlook::new(&self.snapshot, Some(&self.desired), |_| self.ranking.clone()).obstacles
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
                 "message": "1 of 3 voters would be left, but a quorum needs 2: c is down"},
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
            (NoVote::LacksRunning, "lacks the running manifests"),
        ] {
            let mut case = cluster("aaaa", "partition: strict");
            let reinstalled = case.view().voters.pop().unwrap();
            case.view().without_vote.insert(reinstalled, why);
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

    /// The other nodes may refuse any one VIP of a large pool.
    #[test]
    fn every_vip_needs_a_successor() {
        let mut case = cluster("aaa", "partition: strict");
        let vip = |number: usize| -> Vip { format!("fd99::1:{number}").parse().unwrap() };
        let vips = Arc::make_mut(&mut case.snapshot.vips);
        for number in 0..1_000 {
            vips.push(VipStatus { vip: vip(number), ..vips[0].clone() });
        }
        let ranking = |asked: Vip| {
            let rank = |rank: &Rank| Rank { eligible: asked != vip(500), ..rank.clone() };
            case.ranking.iter().map(rank).collect()
        };
        let outlook = Outlook::new(&case.snapshot, Some(&case.desired), ranking);
        assert_eq!((outlook.vips, outlook.obstacles.len()), (1_001, 1));
        assert_eq!(outlook.obstacles[0].reason, StopReason::NoSuccessor);
    }
}
