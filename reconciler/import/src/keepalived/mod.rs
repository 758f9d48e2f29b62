//! Converts the keepalived.conf of one or more hosts into a cluster.
//!
//! An instance becomes a pool, and a sync group becomes one pool of all its instances. The hosts in
//! descending priority become `prefer`, so the master stays the owner, and the addresses stay
//! `together`. A label keeps hosts without the instance out of its pool.

mod code;
mod command;
mod directives;
mod election;
mod files;
mod health;
mod host;
mod identity;
mod interfaces;
mod lines;
mod notes;
mod pool;
mod privileges;
mod probe;
mod release;
mod role_scripts;
mod routers;
mod service;
mod sources;
mod syntax;
mod uplink;
mod vips;
mod virtual_mac;
mod weights;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

pub(crate) use directives::SETTINGS;
pub use files::Files;
pub use service::ActiveActive;

use crate::draft::{Action, Draft, joined};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{CheckName, ClusterName, NodeName};

/// Reads the files. `nodes` are the names and addresses that the user gave, and `root_checks` the
/// checks that keep their privileges.
pub fn import(
    files: &dyn Files,
    paths: &[PathBuf],
    nodes: &[(NodeName, IpAddr)],
    cluster: ClusterName,
    active_active: ActiveActive<'_>,
    root_checks: &[CheckName],
) -> Result<Draft, Failure> {
    let mut draft = Draft::new(cluster);
    let hosts = sources::read_hosts(files, paths, nodes, &mut draft)?;
    let hosts = identity::name_hosts(hosts, nodes, &mut draft);
    let book = identity::nodes_of(&hosts, nodes, &mut draft);

    let mut moves = Vec::new();
    for group in routers::groups(hosts.iter().map(|named| &named.host).collect()) {
        moves.extend(pool::add(group, &hosts, &book, &mut draft));
    }
    active_active.check(&draft)?;
    for group in &moves {
        service::choose_kind(group, active_active, &mut draft);
        role_scripts::review(files, group, &hosts, &mut draft);
    }
    draft.releases = release::all(&moves, &hosts);

    let mut pool_of_vip = BTreeMap::new();
    for (name, pool) in &draft.pools {
        pool_of_vip.extend(pool.carriers.keys().map(|vip| (*vip, name.clone())));
    }
    for host in &hosts {
        host::hooks::finish(&host.name, &host.host, &pool_of_vip, &mut draft);
        draft.hosts.entry(host.name.clone()).or_default().start_delay = host.host.own.start_delay;
    }
    privileges::assign(files, root_checks, &mut draft)?;
    note_islands(&mut draft);
    if let Some(first) = hosts.iter().flat_map(|host| &host.host.instances).next() {
        draft.weigh_majority("keepalived", first.place.at());
    }
    draft.end = Some(release::end());
    Ok(draft)
}

/// Notes hosts that have no virtual router in common with the others. They may be on another
/// segment, and all nodes of a cluster must reach each other.
fn note_islands(draft: &mut Draft) {
    let mut islands: Vec<BTreeSet<&NodeName>> = Vec::new();
    for pool in draft.pools.values() {
        let members: BTreeSet<&NodeName> = pool.prefer.iter().collect();
        let mut merged = members.clone();
        for island in islands.extract_if(.., |island| !island.is_disjoint(&members)) {
            merged.extend(island);
        }
        islands.push(merged);
    }
    islands.sort();
    if islands.len() > 1 {
        let all = islands.iter().map(joined).collect::<Vec<_>>().join(" | ");
        let task = format!(
            "These hosts have no VIP in common: {all}. As one cluster, all of them must reach \
             each other. If they are on different networks, import each group by itself, with its \
             own --out and --cluster."
        );
        draft.decisions.push(Action { node: None, task, commands: Vec::new() });
    }
}
