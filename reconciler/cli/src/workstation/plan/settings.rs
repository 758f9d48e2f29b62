//! The settings that a change sets to another value.
//!
//! In: two desired states. Out: a [`Setting`] for each field that differs. Not here: addresses,
//! which are moves (`forecast`).
//!
//! The digest does not tell: it leaves out `rollout`, and a declared value that once was the
//! default.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use serde::Serialize;

use rendezvip_manifest::borders::Border;
use rendezvip_manifest::desired::{
    Cluster, Desired, Failback, Failover, Node, Pool, PoolKind, Rollout,
};
use rendezvip_manifest::field::Word;
use rendezvip_manifest::kinds::vip_pool::LINGER;
use rendezvip_types::duration::written;
use rendezvip_types::name::PoolName;

/// Stands for an empty list, and for a document that does not exist.
const NONE: &str = "-";

/// A field with another value.
#[derive(Debug, Serialize)]
pub(crate) struct Setting {
    /// The document: `cluster`, `border shop`, `node edge-a` or `pool web`.
    pub of: String,
    /// The field below `spec` or `metadata`.
    pub field: &'static str,
    /// The field's value in the base.
    pub old: String,
    /// The field's value after the change.
    pub new: String,
}

/// The fields of a document with their values. The patterns below name every field, so that the
/// compiler reports a new one.
type Fields = Vec<(&'static str, String)>;

/// The changed settings. For a pool of new VIPs they are those that differ from the defaults.
pub(super) fn changed(before: &Desired, after: &Desired) -> Vec<Setting> {
    let mut settings = Vec::new();
    let mut compare = |of: String, old: Fields, new: Fields| {
        for ((field, old), (_, new)) in old.into_iter().zip(new).filter(|(old, new)| old != new) {
            settings.push(Setting { of: of.clone(), field, old, new });
        }
    };
    compare("cluster".to_owned(), of_cluster(&before.cluster), of_cluster(&after.cluster));
    for name in changed_borders(before, after) {
        let [old, new] = [before, after].map(|side| of_border(side.cluster.borders.get(name)));
        compare(format!("border {name}"), old, new);
    }
    let removed = before.nodes.keys().filter(|name| !after.nodes.contains_key(*name));
    // With `nodesFrom`, the commit declares no nodes. A changed selector changes the labels that
    // the roster copies from Kubernetes, which must not show up as an edit of each node.
    let has_documents = !before.has_roster() || !after.has_roster();
    let names =
        if has_documents { after.nodes.keys().chain(removed).collect() } else { Vec::new() };
    for name in names {
        let of = format!("node {name}");
        match [before, after].map(|side| side.nodes.get(name)) {
            [Some(old), Some(new)] => compare(of, of_node(old), of_node(new)),
            sides => {
                let [old, new] =
                    sides.map(|node| vec![("address", list(node.map(|node| node.address)))]);
                compare(of, old, new);
            }
        }
    }
    let active_active = Pool::default();
    let bare = Pool { together: true, linger: Some(Duration::ZERO), ..Pool::default() };
    for (name, pool) in &after.pools {
        let default = if pool.kind() == PoolKind::ActiveActive { &active_active } else { &bare };
        compare(
            format!("pool {name}"),
            of_pool(predecessor(before, name, pool).unwrap_or(default)),
            of_pool(pool),
        );
    }
    settings
}

/// The borders that are added, removed or changed.
pub(super) fn changed_borders<'a>(
    before: &'a Desired,
    after: &'a Desired,
) -> BTreeSet<&'a PoolName> {
    let (old, new) = (&before.cluster.borders, &after.cluster.borders);
    old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).collect()
}

fn of_border(border: Option<&Border>) -> Fields {
    vec![
        ("directory", list(border.map(|it| &it.directory))),
        ("addresses", list(border.iter().flat_map(|it| &it.addresses))),
    ]
}

/// The earlier pool of this name, or else the one from which the pool has its first VIP.
fn predecessor<'a>(before: &'a Desired, name: &PoolName, pool: &Pool) -> Option<&'a Pool> {
    if let Some(same) = before.pools.get(name) {
        return Some(same);
    }
    let first = pool.addresses.first()?;
    before.pools.values().find(|old| old.addresses.binary_search(first).is_ok())
}

fn of_cluster(cluster: &Cluster) -> Fields {
    let Cluster {
        name,
        placement,
        failover,
        tie_breaker,
        nodes_from,
        status_layout,
        // Each border has rows of its own.
        borders: _,
        allow_empty,
        rollout: Rollout { after, soak, hold },
    } = cluster;
    let Failover { heartbeat, profile, adapts, patience } = failover;
    vec![
        ("name", name.to_string()),
        ("placement", placement.word().to_owned()),
        ("failover.heartbeat", if *adapts { default(*heartbeat) } else { written(*heartbeat) }),
        ("failover.profile", profile.word().to_owned()),
        ("failover.patience", written(*patience)),
        ("tieBreaker", tie_breaker.word().to_owned()),
        ("nodesFrom", if nodes_from.is_some() { "kubernetes" } else { "none" }.to_owned()),
        (
            "nodesFrom.kubernetes.matchLabels",
            pairs(&nodes_from.clone().unwrap_or_default().selector),
        ),
        ("statusLayout", status_layout.word().to_owned()),
        ("allowEmpty", allow_empty.to_string()),
        ("rollout.after", list(after)),
        ("rollout.soak", written(*soak)),
        ("rollout.hold", hold.to_string()),
    ]
}

fn of_node(node: &Node) -> Fields {
    let Node { labels, address, others, weight, cordon } = node;
    vec![
        ("address", address.to_string()),
        ("otherAddresses", list(others)),
        ("labels", pairs(labels)),
        ("weight", weight.to_string()),
        ("cordon", cordon.to_string()),
    ]
}

fn of_pool(pool: &Pool) -> Fields {
    let Pool {
        addresses: _,
        about: _,
        names: _,
        interfaces,
        uplink,
        selector,
        prefer,
        services,
        attach,
        macs,
        spread,
        together,
        active_active,
        single_instance,
        cold_standby,
        failback,
        linger,
        finish,
        patience,
        gateway,
        sends_to,
        neighbours,
        verifies,
        partition,
        health,
        checks: _,
        if_all_fail,
        suspend,
    } = pool;
    let failback = match failback {
        Failback::After(delay) => format!("after {}", written(*delay)),
        Failback::Manual => "manual".to_owned(),
    };
    let health = health.iter().map(|name| pool.check_text(name));
    let rules = services.clone().unwrap_or_default();
    vec![
        ("interfaces", list(interfaces)),
        ("uplink.interface", list(uplink.iter().map(|it| &it.interface))),
        ("uplink.subnets", list(uplink.iter().flat_map(|it| &it.subnets))),
        ("uplink.gateways", list(uplink.iter().flat_map(|it| &it.gateways))),
        ("nodeSelector", pairs(selector)),
        ("prefer", list(prefer)),
        ("services", services.is_some().to_string()),
        ("services.autoAssign", rules.auto_assign.to_string()),
        ("services.namespaces", list(&rules.namespaces)),
        ("services.selectors", list(rules.selectors.iter().map(|it| format!("{{{it}}}")))),
        ("services.priority", list(rules.priority)),
        ("services.reserve", list(rules.reserve.iter().map(|(vip, name)| format!("{vip}={name}")))),
        ("attach", attach.word().to_owned()),
        ("virtualMac", list(macs.iter().map(|(vip, mac)| format!("{vip}={mac}")))),
        ("spread", spread.word().to_owned()),
        ("together", together.to_string()),
        ("activeActive", active_active.to_string()),
        ("singleInstance", single_instance.to_string()),
        ("coldStandby", cold_standby.to_string()),
        ("failback", failback),
        ("failover.patience", patience.map_or_else(|| "as in the Cluster".to_owned(), written)),
        ("handover.linger", linger.map_or_else(|| default(LINGER), written)),
        ("handover.finish", written(*finish)),
        ("gateway", gateway.to_string()),
        ("source.to", list(sends_to)),
        ("neighbours.ask", list(neighbours)),
        ("neighbours.verify", verifies.to_string()),
        ("partition", partition.word().to_owned()),
        ("health", list(health)),
        ("ifAllFail", if_all_fail.word().to_owned()),
        ("suspend", suspend.to_string()),
    ]
}

/// A duration that no file sets.
fn default(duration: Duration) -> String {
    format!("{} (default)", written(duration))
}

fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { NONE.to_owned() } else { items.join(", ") }
}

fn pairs(labels: &BTreeMap<String, String>) -> String {
    list(labels.iter().map(|(key, value)| format!("{key}={value}")))
}
