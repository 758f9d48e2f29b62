//! The risk of each field of the manifests: how a change can harm a VIP that is served.
//!
//! A test fails until a new field has its row here. `doubts` has the rules for harm at the merge,
//! and `protection` those for harm at the next fault.

use std::collections::{BTreeMap, BTreeSet};

use super::doubts::{self, Change, PoolChange};
use super::forecast::Plan;
use super::risks::{Kind, Risk};
use super::{protection, roster};
use crate::workstation::routers;
use Hazard::{Forecast, Harmless, OfCluster, OfPool};
use rendezvip_types::name::PoolName;
use rendezvip_types::vip::Vip;

/// A rule that returns what is untried about one VIP.
type PoolRule = fn(&PoolChange<'_>, Vip) -> Option<String>;

/// How a change of a field can stop a VIP.
enum Hazard {
    /// No value stops a VIP. A mapping whose fields have their own rows is harmless too.
    Harmless,
    /// The field only chooses owners, so the forecast finds each VIP that loses its owner.
    Forecast,
    /// All VIPs depend on facts that the status lacks. The rule returns what is untried.
    OfCluster(fn(&Change<'_>) -> Option<String>),
    /// A VIP of the pool depends on facts that the status lacks.
    OfPool(PoolRule),
}

/// A field, its hazard, and the rules for the protections that it gives. A field needs such a rule
/// if its removal, or any other value, makes a fault or a move cost more. Each rule runs for every
/// change, so one row suffices to name it.
type Row = (&'static str, Hazard, &'static [protection::Rule]);

const CLUSTER: &[Row] = &[
    ("metadata.name", OfCluster(doubts::cluster_name), &[]),
    ("spec.placement", Forecast, &[]),
    ("spec.failover", Harmless, &[]),
    ("spec.failover.heartbeat", OfCluster(doubts::heartbeat), &[protection::slower]),
    ("spec.failover.profile", OfCluster(doubts::profile), &[protection::slower]),
    (
        "spec.failover.patience",
        OfCluster(doubts::patience),
        &[protection::slower, protection::patience],
    ),
    ("spec.tieBreaker", OfCluster(doubts::tie_breaker), &[protection::tie_breaker]),
    ("spec.nodesFrom", OfCluster(roster::switch), &[]),
    ("spec.nodesFrom.kubernetes", Harmless, &[]),
    ("spec.nodesFrom.kubernetes.matchLabels", OfCluster(roster::selector), &[]),
    ("spec.statusLayout", Harmless, &[]),
    ("spec.allowEmpty", Forecast, &[]),
    ("spec.rollout", Harmless, &[]),
    ("spec.rollout.after", Harmless, &[]),
    ("spec.rollout.soak", Harmless, &[]),
    ("spec.rollout.hold", Harmless, &[]),
    ("spec.include", Forecast, &[]),
    ("spec.borders", Harmless, &[]),
    ("spec.borders.*", Harmless, &[]),
    ("spec.borders.*.directory", Harmless, &[]),
    ("spec.borders.*.addresses", Harmless, &[]),
];

const NODE: &[Row] = &[
    ("metadata.name", OfCluster(doubts::node_names), &[protection::last_standby]),
    ("spec.address", OfCluster(doubts::node_addresses), &[]),
    ("spec.otherAddresses", OfCluster(doubts::other_addresses), &[]),
    ("metadata.labels", Forecast, &[protection::last_standby]),
    ("spec.weight", Forecast, &[protection::last_standby]),
    ("spec.cordon", Forecast, &[]),
];

const POOL: &[Row] = &[
    ("metadata.name", OfPool(doubts::pool_name), &[]),
    ("metadata.annotations", Harmless, &[]),
    ("spec.description", Harmless, &[]),
    ("spec.addresses", Forecast, &[protection::one_active_node, protection::single_instance]),
    ("spec.names", Harmless, &[]),
    ("spec.avoidBuggyIPs", Forecast, &[]),
    (
        "spec.interfaces",
        OfPool(doubts::interface),
        &[protection::spare_interface, protection::unfit_standby],
    ),
    ("spec.uplink", Harmless, &[]),
    ("spec.uplink.interface", OfPool(doubts::uplink), &[]),
    ("spec.uplink.subnets", OfPool(doubts::uplink), &[]),
    ("spec.uplink.gateways", OfPool(doubts::uplink), &[]),
    ("spec.nodeSelector", Harmless, &[]),
    (
        "spec.nodeSelector.matchLabels",
        OfPool(roster::labels),
        &[protection::wider_selection, protection::last_standby],
    ),
    ("spec.prefer", Forecast, &[protection::same_router]),
    ("spec.services", OfPool(doubts::services), &[]),
    ("spec.services.autoAssign", Harmless, &[]),
    ("spec.services.namespaces", OfPool(doubts::service_rules), &[]),
    ("spec.services.selectors", Harmless, &[]),
    ("spec.services.priority", Harmless, &[]),
    ("spec.services.reserve", OfPool(doubts::service_rules), &[]),
    ("spec.attach", OfPool(doubts::attach), &[protection::loopback]),
    ("spec.virtualMac", OfPool(doubts::virtual_mac), &[]),
    ("spec.virtualMacs", OfPool(doubts::virtual_mac), &[]),
    ("spec.spread", OfPool(doubts::spread), &[protection::loopback]),
    ("spec.together", Forecast, &[protection::together, protection::single_instance]),
    ("spec.activeActive", Forecast, &[protection::single_instance, protection::slower]),
    ("spec.singleInstance", OfPool(doubts::checks), &[protection::single_instance]),
    ("spec.coldStandby", OfPool(doubts::checks), &[]),
    ("spec.failback", Forecast, &[protection::failback]),
    ("spec.failback.after", Forecast, &[]),
    ("spec.failover", Harmless, &[]),
    ("spec.failover.patience", Harmless, &[protection::slower, protection::patience]),
    ("spec.handover", Harmless, &[]),
    ("spec.handover.linger", Harmless, &[protection::linger]),
    ("spec.handover.finish", Harmless, &[protection::finish]),
    ("spec.gateway", Harmless, &[protection::gateway]),
    ("spec.source", Harmless, &[]),
    ("spec.source.to", OfPool(doubts::source), &[]),
    ("spec.neighbours", Harmless, &[]),
    ("spec.neighbours.ask", Harmless, &[protection::neighbours]),
    ("spec.neighbours.verify", Harmless, &[protection::neighbours]),
    ("spec.partition", OfPool(doubts::partition), &[protection::partition, protection::recovery]),
    (
        "spec.health",
        OfPool(doubts::checks),
        &[
            protection::slower_recovery,
            protection::removed_check,
            protection::failing_check,
            protection::unfit_standby,
            protection::slower_check,
        ],
    ),
    ("spec.ifAllFail", OfPool(doubts::checks), &[protection::last_resort]),
    ("spec.suspend", Forecast, &[]),
];

/// Adds the risks that the forecast cannot decide.
pub(crate) fn add_untried(plan: &mut Plan) {
    let Some(change) = Change::of(plan) else { return };
    let served = plan.served_vips();
    let mut risks = routers_as_vips(&change);
    risks.extend(roster::seats_as_vips(&change));
    if plan.has_changes() && plan.lag.as_ref().is_some_and(|lag| lag.is_overdue()) {
        let doubt = "the status is out of date, so the plan cannot tell which nodes run";
        risks.push(Risk::new(Kind::Untried, doubt.to_owned()));
    }
    let mut protections = Vec::new();
    // All fields that choose owners share two doubts: the new owner may be a node of which nothing
    // is known, or one without the service.
    let mut pool_rules: Vec<PoolRule> = vec![doubts::unknown_owner, doubts::missing_service];
    pool_rules.push(roster::demands);
    for (_, hazard, rules) in CLUSTER.iter().chain(NODE).chain(POOL) {
        protections.extend_from_slice(rules);
        match hazard {
            Harmless | Forecast => {}
            OfPool(rule) => pool_rules.push(*rule),
            OfCluster(rule) => {
                if !served.is_empty()
                    && let Some(doubt) = rule(&change)
                {
                    risks.push(Risk::untried(&doubt, None, served.clone()));
                }
            }
        }
    }
    risks.extend(protection::risks(&change, &served, &protections));
    let mut at_stake: BTreeMap<(&PoolName, String), BTreeSet<Vip>> = BTreeMap::new();
    for vip in served {
        let Some(pool) = change.pool_of(vip) else { continue };
        for doubt in pool_rules.iter().filter_map(|rule| rule(&pool, vip)) {
            at_stake.entry((pool.name, doubt)).or_default().insert(vip);
        }
    }
    for ((pool, doubt), vips) in at_stake {
        risks.push(Risk::untried(&doubt, Some(pool), vips.into_iter().collect()));
    }
    plan.add_risks(risks);
}

/// New VIPs that are the gateway of a node, or probably belong to another router.
fn routers_as_vips(change: &Change<'_>) -> Vec<Risk> {
    let after = change.after;
    let mut risks = Vec::new();
    let mut routers = routers::likely(&after.desired, &after.results.subnets());
    for (node, gateway) in after.results.gateways() {
        routers.insert(gateway, format!("the default gateway of {node}"));
    }
    for (address, what) in routers {
        let Ok(vip) = Vip::new(address) else { continue };
        let Some(name) = after.ranking.declaring(vip) else { continue };
        let is_new = change.before.ranking.index_of(vip).is_none();
        let is_router_pool = after.desired.pools.get(name).is_some_and(|pool| pool.gateway);
        if is_new && !is_router_pool && !vip.is_link_local() {
            let doubt = format!("`{vip}` is {what}, and nodes refuse the address of their gateway");
            risks.push(Risk::untried(&doubt, Some(name), vec![vip]));
        }
    }
    risks
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_manifest::schema::Kind;

    #[test]
    fn every_field_declares_its_risk() {
        for (kind, table) in [(Kind::Cluster, CLUSTER), (Kind::Node, NODE), (Kind::VipPool, POOL)] {
            let fields: Vec<&str> = kind.fields().iter().map(|field| field.path).collect();
            let declared: Vec<&str> = table.iter().map(|(path, ..)| *path).collect();
            assert_eq!(declared, fields, "{kind:?}");
        }
    }
}
