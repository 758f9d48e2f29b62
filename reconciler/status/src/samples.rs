//! A snapshot for tests: three nodes, a pool of three VIPs and one of one.

use super::snapshot::*;
use super::{Condition, ConditionType, Truth, WallTime};
use std::sync::Arc;

use rendezvip_types::digest::Digest;
use rendezvip_types::name::{ClusterName, NodeName, PoolName};
use rendezvip_types::revision::{CommitHash, Revision};

pub(crate) const START: u64 = 1_777_896_000_000;

pub(crate) fn node(name: &str) -> Option<NodeName> {
    Some(NodeName::new(name).unwrap())
}

pub(crate) fn revision(n: u8) -> Revision {
    Revision::git("main", CommitHash([n; 20]))
}

pub(crate) fn vip(address: &str, pool: &str, owner: &str) -> VipStatus {
    VipStatus {
        vip: address.parse().unwrap(),
        pool: PoolName::new(pool).unwrap(),
        planned: node(owner),
        desired: node(owner),
        actual: node(owner),
        because: None,
        by_design: false,
        state: VipState::Held,
        since: WallTime::from_millis(START + 250),
        note: None,
        names: Vec::new(),
    }
}

pub(crate) fn snapshot() -> Snapshot {
    let at = WallTime::from_millis(START + 2_500);
    let member = |name: &str| MemberStatus {
        node: NodeName::new(name).unwrap(),
        state: MemberState::Alive,
        since: at,
        version: Some("0.1.0".to_owned()),
        revision: Some(revision(1)),
        attempted: Some(revision(1)),
        digest: Some(Digest::of(b"one")),
        note: None,
        more_notes: Vec::new(),
        failing_checks: Default::default(),
        subnets: Default::default(),
        withheld: Default::default(),
        failbacks: Vec::new(),
        dropped_pools: Default::default(),
        allowed_prefixes: None,
        defined_checks: None,
        followed_pools: None,
        forwarding: None,
        gateways: Default::default(),
        spare_for: Default::default(),
        kept_pools: Default::default(),
        last_owner_of: Default::default(),
        refused_vips: Default::default(),
        cordoned: false,
        joining: false,
        connections: None,
        failover: None,
        tie: None,
    };
    let runs = format!("{} runs", revision(1));
    Snapshot {
        node: NodeName::new("edge-b").unwrap(),
        cluster: Some(ClusterName::new("lab").unwrap()),
        revision: Some(revision(1)),
        attempted: Some(revision(1)),
        digest: Some(Digest::of(b"one")),
        at,
        view: None,
        multicast: None,
        pinned: false,
        settled_voters: None,
        members: vec![member("edge-a"), member("edge-b"), member("edge-c")],
        undeclared: Vec::new(),
        vips: Arc::new(vec![
            vip("10.99.0.100", "web", "edge-a"),
            vip("10.99.0.101", "web", "edge-b"),
            vip("10.99.0.102", "web", "edge-a"),
            vip("fd99::1", "db", "edge-c"),
        ]),
        shares: [].into(),
        pools: [].into(),
        conditions: vec![
            Condition::new(ConditionType::Ready, Truth::True, "Running", runs.clone(), at),
            Condition::new(ConditionType::Reconciling, Truth::False, "UpToDate", runs, at),
            Condition::new(
                ConditionType::Stalled,
                Truth::False,
                "NotStalled",
                "nothing is refused",
                at,
            ),
        ],
        rollout: None,
        soak: None,
        services: None,
        usage: Default::default(),
        redundant: Default::default(),
        roster: None,
        findings: Vec::new(),
        assessment: None,
    }
}

/// The snapshot after the death of edge-a, whose VIPs moved to edge-c.
pub(crate) fn after_a_death() -> Snapshot {
    let mut snapshot = snapshot();
    snapshot.at = WallTime::from_millis(START + 60_000);
    snapshot.members[0].state = MemberState::Dead;
    for vip in Arc::make_mut(&mut snapshot.vips) {
        if vip.actual == node("edge-a") {
            vip.desired = node("edge-c");
            vip.actual = node("edge-c");
            vip.because = Some("edge-a is down".into());
            vip.since = snapshot.at;
        }
    }
    snapshot
}
