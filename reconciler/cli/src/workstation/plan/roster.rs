//! Rules for changes whose effect depends on the Nodes of Kubernetes, which a plan does not read.
//! `hazards` assigns the rules to the fields.

use super::doubts::{Change, PoolChange};
use super::risks::{NAMED, Risk};
use rendezvip_manifest::desired::{IfAllFail, Node};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// The switch from declared nodes to a roster, and back.
pub(super) fn switch(change: &Change<'_>) -> Option<String> {
    let old = &change.before.desired;
    if !change.after.desired.has_roster() {
        // With a status, the rules for declared nodes compare them with the seats.
        let doubt = "no status shows that the declared nodes are those of the roster";
        return change.before.has_unknown_owners().then(|| doubt.to_owned());
    }
    if old.has_roster() {
        return None;
    }
    let mut doubt =
        "with `nodesFrom`, a declared node stays only if a selected Node has its name, \
                     and other Nodes join"
            .to_owned();
    let special = old.nodes.iter().filter(|(_, node)| has_settings(node)).map(|(name, _)| name);
    let special = some(special, NAMED);
    if !special.is_empty() {
        doubt += &format!("; `weight`, `cordon` and `otherAddresses` no longer apply to {special}");
    }
    Some(doubt)
}

fn has_settings(node: &Node) -> bool {
    *node != Node { labels: node.labels.clone(), ..Node::at(node.address) }
}

/// The status has the labels of the seats, but not those of other Nodes.
pub(super) fn selector(change: &Change<'_>) -> Option<String> {
    let new = &change.after.desired;
    if change.before.desired.cluster.nodes_from.as_ref()? == new.cluster.nodes_from.as_ref()? {
        return None;
    }
    let mut doubt = "`nodesFrom` selects other labels, so nodes may join or leave".to_owned();
    let seats = change.after.results.roster.iter().flat_map(|roster| &roster.seats);
    let leaving = seats.filter(|(_, seat)| !new.selects(&seat.labels)).map(|(name, _)| name);
    let leaving = some(leaving, NAMED);
    if !leaving.is_empty() {
        doubt += &format!("; it does not select {leaving}");
    }
    Some(doubt)
}

/// Seats have the labels of their Nodes, and not those of the former Node documents.
pub(super) fn labels(pool: &PoolChange<'_>, _: Vip) -> Option<String> {
    let Change { before, after, .. } = pool.change;
    if !after.desired.has_roster() || after.results.roster.is_some() {
        return None;
    }
    let is_proven = before.desired.has_roster() && pool.new.matches(&pool.old.selector);
    if is_proven || pool.new.selector.is_empty() {
        return None;
    }
    let labels = pool.new.selector.iter().map(|(key, value)| format!("`{key}={value}`"));
    Some(format!("no status shows which Nodes of Kubernetes have {}", some(labels, NAMED)))
}

/// Stands in for the rules that ask about a VIP's owner.
pub(super) fn demands(pool: &PoolChange<'_>, _: Vip) -> Option<String> {
    if !pool.change.after.has_unknown_owners() {
        return None;
    }
    let PoolChange { old, new, .. } = pool;
    let becomes_vital = new.if_all_fail == IfAllFail::Release && old.if_all_fail != new.if_all_fail;
    let needs_check = new.if_all_fail != IfAllFail::TakeOver
        && new.health.iter().any(|check| becomes_vital || !old.health.contains(check));
    let demand = if old.interfaces != new.interfaces {
        "has the pool's interface"
    } else if needs_check {
        "passes the pool's checks"
    } else {
        return None;
    };
    Some(format!("no status shows that a node {demand}"))
}

/// New VIPs that are the address of a seat. `validate` knows only those of declared nodes.
pub(super) fn seats_as_vips(change: &Change<'_>) -> Vec<Risk> {
    let mut risks = Vec::new();
    for (name, node) in &change.after.desired.nodes {
        if let Ok(vip) = Vip::new(node.address.ip())
            && let Some(pool) = change.after.ranking.declaring(vip)
            && change.before.ranking.index_of(vip).is_none()
        {
            let doubt = format!("`{vip}` is the address of {name}, which can then have no seat");
            risks.push(Risk::untried(&doubt, Some(pool), vec![vip]));
        }
    }
    risks
}
