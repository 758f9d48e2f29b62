//! A cluster's problems, according to its status.

use std::collections::BTreeMap;

use crate::workstation::seats;
use rendezvip_manifest::desired::{Desired, Partition};
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState, VipStatus};
use rendezvip_status::votes::Votes;
use rendezvip_types::name::{CheckName, NodeName, PoolName};
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::{self, Vip};

/// Maximum number of VIPs, nodes or reasons that a sentence names.
const NAMED: usize = 3;

/// Something that is wrong, the gravest first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// The live nodes are no majority of the declared ones.
    Quorum,
    /// A VIP does not work.
    Vip(Trouble, Vip),
    /// A check of a pool fails on all nodes that could serve it.
    Check(PoolName, CheckName),
    /// A node is dead, or cannot follow the repository.
    Node(NodeName),
}

/// The fault of a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    /// No node serves the VIP.
    Unserved,
    /// A foreign host claims the VIP.
    Claimed,
    /// Another node's probes fail.
    Unanswered,
    /// The VIP has not reached its planned owner.
    Moving,
}

impl Trouble {
    /// The fault of a VIP, if it has one.
    pub(super) fn of(vip: &VipStatus) -> Option<Self> {
        match vip.state {
            VipState::Unowned | VipState::Refused => Some(Self::Unserved),
            VipState::Conflict => Some(Self::Claimed),
            VipState::Moving => Some(Self::Moving),
            VipState::Held => match &vip.note {
                Some(note) if note.reason == Reason::Unresolved => Some(Self::Unanswered),
                _ => None,
            },
        }
    }
}

/// A fault's reason for people, and its pool.
#[derive(Debug)]
pub(super) struct Detail {
    why: String,
    /// The pool that the fault affects, unless it affects all.
    pub pool: Option<PoolName>,
}

/// Faults with their details.
pub(super) type Faults = BTreeMap<Fault, Detail>;

/// A sentence if too few of the declared nodes are alive. Nodes that the status does not have yet
/// count as alive.
pub(super) fn lost_quorum(desired: &Desired, snapshot: &Snapshot) -> Option<String> {
    let desired = &seats::of_status(desired.clone(), snapshot);
    if seats::are_unknown(desired) {
        return None;
    }
    let votes = Votes::of_declared(desired, |node| {
        let state = snapshot.member(node).map(|member| member.state);
        !matches!(state, Some(MemberState::Dead | MemberState::Left))
    });
    let all = votes.all();
    let live = votes.up.len();
    let is_needed = desired.pools.values().any(|pool| pool.partition == Partition::Strict);
    (is_needed && !votes.has_quorum()).then(|| {
        format!(
            "only {live} of {all} declared nodes are alive (down: {}), too few for a quorum: `strict` pools stop, or \
             depend on nodes that are no longer declared",
            some(&votes.down, NAMED)
        )
    })
}

/// The faults of a cluster. `why_unowned` explains a VIP for which the status has no reason.
pub(super) fn find(
    desired: &Desired,
    snapshot: &Snapshot,
    why_unowned: &dyn Fn(&VipStatus) -> Option<String>,
) -> Faults {
    let desired = &seats::of_status(desired.clone(), snapshot);
    let mut faults = Faults::new();
    let mut add = |fault, why, pool: Option<&PoolName>| {
        faults.insert(fault, Detail { why, pool: pool.cloned() })
    };
    if let Some(why) = lost_quorum(desired, snapshot) {
        add(Fault::Quorum, why, None);
    }
    for vip in snapshot.vips.iter() {
        let Some(trouble) = Trouble::of(vip) else { continue };
        let lacks_reason = vip.note.is_none() && trouble == Trouble::Unserved;
        let why = if lacks_reason { why_unowned(vip) } else { None };
        add(
            Fault::Vip(trouble, vip.vip),
            why.unwrap_or_else(|| crate::shared::cells::note(vip)),
            Some(&vip.pool),
        );
    }
    for (name, pool) in &desired.pools {
        let may_serve = |node: &NodeName| {
            desired.nodes.get(node).is_some_and(|it| it.weight > 0 && pool.selects(it))
        };
        let able: Vec<_> =
            snapshot.members.iter().filter(|it| it.takes_vips() && may_serve(&it.node)).collect();
        let fails = |check: &&CheckName| {
            !able.is_empty() && able.iter().all(|it| it.failing_checks.contains(*check))
        };
        for check in pool.health.iter().filter(fails) {
            let why = match pool.checks.get(check) {
                Some(declared) => {
                    format!(
                        "the check `{}` fails on every node, so pool {name} has no failover",
                        declared.text()
                    )
                }
                None => format!(
                    "the check `{check}` fails on every node, so pool {name} has no failover; either its service is down \
                     everywhere, or no node defines a check of this name"
                ),
            };
            add(Fault::Check(name.clone(), check.clone()), why, Some(name));
        }
    }
    for member in snapshot.members.iter().filter(|it| desired.nodes.contains_key(&it.node)) {
        let grave = [Reason::HostDrift, Reason::AddressMissing, Reason::Behind, Reason::NameShared];
        let why = match member.notes().find(|note| grave.contains(&note.reason)) {
            Some(note) => format!("node {}: {}", member.node, note.message),
            None if member.is_joining() => format!("node {} runs but has not joined", member.node),
            None if member.state == MemberState::Dead => {
                format!("node {} sends no heartbeats", member.node)
            }
            None => continue,
        };
        add(Fault::Node(member.node.clone()), why, None);
    }
    faults
}

/// A sentence for each fault. VIPs of one pool with the same trouble share one.
pub(super) fn sentences(faults: &Faults) -> Vec<String> {
    let mut groups: BTreeMap<(Trouble, &PoolName), Vec<(Vip, &str)>> = BTreeMap::new();
    let mut first = Vec::new();
    let mut last = Vec::new();
    for (fault, Detail { why, pool }) in faults {
        match (fault, pool) {
            (Fault::Vip(trouble, vip), Some(pool)) => {
                groups.entry((*trouble, pool)).or_default().push((*vip, why))
            }
            (Fault::Quorum, _) => first.push(why.clone()),
            _ => last.push(why.clone()),
        }
    }
    let of_vips = groups.into_iter().map(|((trouble, pool), vips)| {
        let named = some(vips.iter().map(|(vip, _)| format!("`{vip}`")), NAMED);
        let these = format!("{} of pool {pool} ({named})", vip::count(vips.len()));
        let why = reasons(&vips);
        match trouble {
            Trouble::Unserved => format!("no node serves {these}: {why}"),
            Trouble::Claimed => format!("a foreign host also answers for {these}: {why}"),
            Trouble::Unanswered => format!("probes on the network fail for {these}: {why}"),
            Trouble::Moving => format!("the move of {these} has not ended: {why}"),
        }
    });
    first.into_iter().chain(of_vips).chain(last).collect()
}

/// The reasons of several VIPs, the most frequent first. Reasons that differ only in the address
/// are one.
fn reasons(vips: &[(Vip, &str)]) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (vip, why) in vips {
        let address = vip.to_string();
        let words: Vec<&str> =
            why.split(' ').map(|word| if word == address { "the VIP" } else { word }).collect();
        *counts.entry(words.join(" ")).or_default() += 1;
    }
    let mut counts: Vec<(String, usize)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    if let [(only, _)] = &counts[..] {
        return only.clone();
    }
    let named: Vec<String> =
        counts.iter().take(NAMED).map(|(why, count)| format!("for {count}, {why}")).collect();
    named.join("; ") + if counts.len() > NAMED { "; and other reasons" } else { "" }
}
