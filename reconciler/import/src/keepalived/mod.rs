//! keepalived.conf of one or more hosts, as a cluster.
//!
//! In: a file for each host, or one with conditions for each host. Out: a [`Draft`]. Not here: the
//! syntax (`syntax`), the meaning of one host's configuration (`host`), the names of the hosts
//! (`identity`), their order (`election`), the checks of a pool (`health`).
//!
//! An instance becomes a pool, and a sync group becomes one pool of all its instances. The hosts in
//! descending priority become `prefer`, so the master stays the owner, and the addresses stay
//! `together`. A label keeps hosts without the instance out of its pool.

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
mod probe;
mod release;
mod routers;
mod service;
mod syntax;
mod uplink;
mod virtual_mac;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

pub use directives::SETTINGS;
pub use files::Files;
use host::instance::{Instance, State};
use identity::{Book, Named, Read};
use release::Moving;
use routers::{Member, Routers};

use crate::draft::{Action, Draft, FailbackDraft, Fate, PoolDraft, Unsolved, named};
use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::uplink::Uplink;
use rendezvip_core::name::{ClusterName, InterfaceName, NodeName, PoolName};
use rendezvip_core::vip::Vip;

/// Reads the files. `nodes` are the names and addresses that the user gave.
pub fn import(
    files: &dyn Files,
    paths: &[PathBuf],
    nodes: &[(NodeName, IpAddr)],
    cluster: ClusterName,
) -> Result<Draft, Failure> {
    let mut draft = Draft::new(cluster);
    let mut hosts = Vec::new();
    for (path, id) in sources(files, paths, nodes, &mut draft)? {
        hosts.push(read(files, path, id, &mut draft)?);
    }
    let hosts = identity::name_hosts(hosts, nodes, &mut draft);
    let book = identity::nodes_of(&hosts, nodes, &mut draft);
    let moving = pools(&hosts)
        .into_iter()
        .filter_map(|(name, found)| pool(name, found, &hosts, &book, &mut draft));
    let moving: Vec<Moving<'_>> = moving.collect();
    draft.releases = release::all(&moving, &hosts);
    let pools = draft
        .pools
        .iter()
        .flat_map(|(name, pool)| pool.carriers.keys().map(move |vip| (*vip, name.clone())));
    let pools = pools.collect();
    for host in &hosts {
        host::hooks::finish(&host.name, &host.host, &pools, &mut draft);
    }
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
        let own: BTreeSet<&NodeName> = pool.prefer.iter().collect();
        let (near, mut rest): (Vec<_>, Vec<_>) =
            islands.into_iter().partition(|other| !other.is_disjoint(&own));
        rest.push(near.into_iter().flatten().chain(own).collect());
        islands = rest;
    }
    islands.sort();
    if islands.len() > 1 {
        let names = |island: &BTreeSet<&NodeName>| {
            island.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        let all = islands.iter().map(names).collect::<Vec<_>>().join(" | ");
        let task = format!(
            "These hosts have no VIP in common: {all}. As one cluster, all of them must reach each other. If they are on different networks, \
             import each group by itself, with its own --out and --cluster."
        );
        draft.decisions.push(Action { node: None, task, commands: Vec::new() });
    }
}

/// The hosts that the files describe, each with its file, and with its `config-id` if the file has
/// conditions.
///
/// Several hosts may have copies of one file. The copy that is named after a host counts for it, or
/// else the first.
fn sources<'a>(
    files: &dyn Files,
    paths: &'a [PathBuf],
    nodes: &[(NodeName, IpAddr)],
    draft: &mut Draft,
) -> Result<Vec<(&'a Path, Option<String>)>, Failure> {
    let names = identity::names_of_files(paths);
    let mut conditions: Vec<BTreeSet<String>> = Vec::new();
    for path in paths {
        // A failed copy leaves such a file. Its host would become a node that may own no pool.
        if files.read(path).map_err(unreadable)?.trim().is_empty() {
            let message = format!("{} is empty", path.display());
            return Err(Failure::new(
                "RV0650",
                message,
                "copy it from its host again, or leave it out",
            ));
        }
        conditions.push(syntax::parse(files, path, None).map_err(unreadable)?.hosts);
    }
    let mut sources: Vec<(&Path, Option<String>)> = Vec::new();
    for (at, path) in paths.iter().enumerate() {
        let known = &conditions[at];
        let mut ids: Vec<Option<String>> = known.iter().cloned().map(Some).collect();
        let is_known =
            |name: &NodeName| known.iter().any(|id| named::<NodeName>(id, "node") == *name);
        let is_given =
            |name: &NodeName| nodes.is_empty() || nodes.iter().any(|(given, _)| given == name);
        let copies = names
            .iter()
            .zip(&conditions)
            .filter(|(_, other)| *other == known)
            .map(|(name, _)| name);
        let (with_conditions, others): (Vec<&NodeName>, Vec<&NodeName>) =
            copies.partition(|name| is_known(name));
        // Copies that are named after their hosts also name the hosts without conditions.
        if !with_conditions.is_empty() {
            ids.extend(
                others.into_iter().filter(|name| is_given(name)).map(|name| Some(name.to_string())),
            );
        }
        // Conditions that name one host tell it from at least one other.
        if ids.len() == 1 {
            let other =
                nodes.iter().map(|(name, _)| name.to_string()).find(|name| !known.contains(name));
            if other.is_some() {
                ids.push(other);
            } else if !conditions[..at].contains(known) {
                let message = format!(
                    "conditions name only {}, so the file is for another host too; give its name with `--nodes NAME=ADDRESS`",
                    known.iter().cloned().collect::<Vec<_>>().concat()
                );
                draft.note(Fate::Lost, (&path.display().to_string(), 1), message);
                ids.push(None);
            }
        }
        if ids.is_empty() {
            ids.push(None);
        }
        for id in ids {
            let is_own = id.as_ref().is_some_and(|id| named::<NodeName>(id, "node") == names[at]);
            match sources.iter_mut().find(|(_, other)| id.is_some() && *other == id) {
                Some(source) if is_own => source.0 = path,
                Some(_) => {}
                None => sources.push((path, id)),
            }
        }
    }
    for path in paths.iter().filter(|path| !sources.iter().any(|(used, _)| *used == path.as_path()))
    {
        let message = "not imported, as another file describes the same hosts; if they need both, include it there";
        draft.note(Fate::Lost, (&path.display().to_string(), 1), message);
    }
    Ok(sources)
}

/// Reads a file as the host with this `config-id` does.
fn read(
    files: &dyn Files,
    path: &Path,
    id: Option<String>,
    draft: &mut Draft,
) -> Result<Read, Failure> {
    let tree = syntax::parse(files, path, id.as_deref()).map_err(unreadable)?;
    for (place, problem) in &tree.problems {
        draft.note(Fate::Lost, place.at(), problem.clone());
    }
    Ok(Read { path: path.to_owned(), id, host: host::read(&tree.statements, draft) })
}

fn unreadable(error: String) -> Failure {
    Failure::new("RV0650", error, "name the keepalived.conf of each host")
}

/// Instances that are one router on several hosts, and those that a sync group ties to them.
fn pools(hosts: &[Named]) -> Vec<(String, Vec<Member<'_>>)> {
    let all = Routers::new(hosts.iter().map(|host| &host.host));
    let mut routers: Vec<Vec<Member<'_>>> = Vec::new();
    // The router of each instance, by its host and its name.
    let mut router_of: BTreeMap<(usize, &str), usize> = BTreeMap::new();
    for (at, host) in hosts.iter().enumerate() {
        for instance in &host.host.instances {
            let same = all
                .others(at, instance)
                .filter_map(|(other, it)| router_of.get(&(other, &*it.name)).copied());
            let first = same
                .filter(|router| routers[*router].iter().all(|(member, _)| *member != at))
                .min();
            let router = first.unwrap_or(routers.len());
            if first.is_none() {
                routers.push(Vec::new());
            }
            routers[router].push((at, instance));
            router_of.insert((at, &instance.name), router);
        }
    }
    let mut pools: Vec<(String, Vec<Member<'_>>)> = Vec::new();
    let mut pools_of: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for members in routers {
        let group = members
            .iter()
            .find_map(|(at, instance)| hosts[*at].host.groups_of(&instance.name).next());
        let Some(group) = group else {
            pools.push((members[0].1.name.clone(), members));
            continue;
        };
        // Another pair of hosts may have a group of the same name.
        let is_near = |pool: &usize| {
            pools[*pool].1.iter().any(|(at, _)| members.iter().any(|(host, _)| host == at))
        };
        let of_group = pools_of.entry(&group.name).or_default();
        match of_group.iter().copied().find(is_near) {
            Some(pool) => pools[pool].1.extend(members),
            None => {
                of_group.push(pools.len());
                pools.push((group.name.clone(), members));
            }
        }
    }
    pools
}

/// A VIP in the instance that has it.
struct Spot<'a> {
    instance: &'a Instance,
    line: (&'a str, u32),
    /// The interface that carries it on each host.
    interfaces: BTreeMap<NodeName, InterfaceName>,
    /// `dev`, where it is not the interface of the instance.
    elsewhere: Option<InterfaceName>,
}

impl Spot<'_> {
    /// The interface of the VIP, if all hosts have the same name for it.
    fn common_interface(&self) -> Option<&InterfaceName> {
        let first = self.interfaces.values().next()?;
        self.interfaces.values().all(|other| other == first).then_some(first)
    }
}

/// Adds the pools of an instance or a sync group. Returns what moves with them, or nothing if no
/// address can be a VIP.
fn pool<'a>(
    name: String,
    members: Vec<Member<'a>>,
    hosts: &'a [Named],
    book: &Book,
    draft: &mut Draft,
) -> Option<Moving<'a>> {
    let first = members[0].1;
    let mut pool_name: PoolName = named(&name, "vips");
    if draft.pools.contains_key(&pool_name) {
        pool_name = free_name(&format!("{name}-{}", first.router), draft);
    }
    let mut vips: BTreeMap<Vip, Spot<'_>> = BTreeMap::new();
    for (at, instance) in &members {
        for (vip, (dev, place)) in &instance.vips {
            if let Some(node) = book.get(&vip.address()) {
                let reason = format!(
                    "not a VIP, but the address of node {node} itself; to share it, give the host another address of its own first"
                );
                draft.leave_out(&vip.to_string(), place.at(), reason);
            } else if draft.owners.contains_key(vip) {
                draft.note(
                    Fate::Lost,
                    place.at(),
                    format!("{vip}: already imported from another instance"),
                );
            } else {
                let elsewhere = dev.clone().filter(|dev| instance.interface != *dev);
                let spot =
                    || Spot { instance, line: place.at(), interfaces: BTreeMap::new(), elsewhere };
                let interface = dev.clone().unwrap_or_else(|| instance.interface.clone());
                vips.entry(*vip)
                    .or_insert_with(spot)
                    .interfaces
                    .insert(hosts[*at].name.clone(), interface);
            }
        }
    }
    if vips.is_empty() {
        draft.note(Fate::Lost, first.place.at(), format!("{name}: no address that can be a VIP"));
        return None;
    }
    for (vip, spot) in &vips {
        // Instances of a sync group often have the same number on different networks.
        let mut routers = members.iter().filter(|(_, other)| {
            other.router == spot.instance.router
                && (other.name == spot.instance.name || routers::is_same(other, spot.instance))
        });
        if !routers.all(|(_, other)| other.vips.contains_key(vip)) {
            let message = format!(
                "{vip}: missing on some hosts of {}; here it belongs to the whole pool",
                spot.instance.name
            );
            draft.note(Fate::Differs, spot.instance.place.at(), message);
        }
        if let Some((_, other)) = members
            .iter()
            .find(|(_, it)| it.router != spot.instance.router && it.vips.contains_key(vip))
        {
            let message = format!(
                "{vip}: virtual_router_id is {} here and {} in {}:{}, so two hosts serve it today; here one does",
                spot.instance.router, other.router, other.place.file, other.place.line
            );
            draft.note(Fate::Differs, spot.instance.place.at(), message);
        }
    }
    let (prefer, is_sure) = election::line(&members, hosts, book, draft);
    election::note_idle_weights(&members, hosts, &prefer, draft);
    let mut pool = PoolDraft {
        failback: election::failback(&name, &members, hosts, &prefer, draft),
        health: health::unite(&members, hosts, &prefer, draft),
        takes_over: members.iter().any(|(_, instance)| instance.is_lowered),
        available: draft.nodes.len() == 2,
        prefer: prefer.clone(),
        ..PoolDraft::default()
    };
    service::describe(&name, &members, hosts, &mut pool, draft);
    if !pool.is_gateway && is_router(&members, &vips) {
        pool.is_gateway = true;
        let message = format!(
            "{name}: it seems to be a router, so the pool has `gateway: true`, which keeps routed \
             connections open at a planned move"
        );
        draft.note(Fate::Differs, first.place.at(), message);
    }
    if pool.prefer.len() < draft.nodes.len() {
        let label = (format!("keepalived/{pool_name}"), "member".to_owned());
        for node in &pool.prefer {
            if let Some(node) = draft.nodes.get_mut(node) {
                node.labels.insert(label.0.clone(), label.1.clone());
            }
        }
        pool.selector.extend([label]);
    }
    if draft.nodes.len() == 1 {
        let message = format!(
            "{name}: with one host there is no failover; add the keepalived.conf of the others"
        );
        draft.note(Fate::Lost, first.place.at(), message);
    }
    // A host that calls itself the backup has a master, whose file is missing.
    let is_backup = draft.nodes.len() == 1
        && members.iter().all(|(_, instance)| instance.state == Some(State::Backup));
    let may_differ = pool.failback == Some(FailbackDraft::Manual) && pool.prefer.len() > 1;
    let owner = pool.prefer.first().filter(|_| is_sure && !is_backup && !may_differ);
    draft.owners.extend(vips.keys().map(|vip| (*vip, owner.cloned())));
    let mut uplink = uplink::find(&vips, &members, draft);
    if let Some(uplink) = &uplink {
        note_uplink(&name, uplink, first.place.at(), draft);
    }
    // `interfaces` holds for a whole pool, so addresses on another interface than the uplink are a
    // pool of their own.
    let mut groups: BTreeMap<Option<InterfaceName>, Vec<(Vip, Spot<'_>)>> = BTreeMap::new();
    let mut on_uplink = Vec::new();
    for (vip, spot) in vips {
        if uplink.as_ref().is_some_and(|uplink| uplink.holds(vip.address())) {
            on_uplink.push((vip, spot));
        } else {
            groups.entry(spot.elsewhere.clone()).or_default().push((vip, spot));
        }
    }
    note_networks(&name, &groups, draft);
    let main = groups.keys().next().cloned().flatten();
    groups.entry(main.clone()).or_default().extend(on_uplink);
    let all = groups.values().flatten().map(|(vip, _)| *vip).collect();
    let mut released = Vec::new();
    for (elsewhere, group) in groups {
        let mut group_name = pool_name.clone();
        // The first group has the VIPs of the uplink.
        let uplink = uplink.take();
        let mut unsolved = pool.unsolved.clone();
        if pool.is_gateway
            && let Some(interface) = &elsewhere
        {
            unsolved.extend(lacks_address(interface, &group, draft));
        }
        if main.is_some() && elsewhere == main {
            let message = format!(
                "{}: on another interface than `vrrp_instance {}`; each host needs an address of its own there",
                group[0].0, group[0].1.instance.name
            );
            draft.note(Fate::Differs, group[0].1.line, message);
        }
        if let Some(interface) = elsewhere.filter(|interface| main.as_ref() != Some(interface)) {
            group_name = free_name(&format!("{pool_name}-{interface}"), draft);
            for (vip, spot) in &group {
                let message = format!(
                    "{vip}: on {interface}, so it has its own pool, {group_name}, with the same `prefer`; it can move without \
                     {pool_name}, hooks run for each of the two, and each host needs an address of its own on {interface}"
                );
                draft.note(Fate::Differs, spot.line, message);
            }
        }
        let used = group.iter().filter_map(|(vip, Spot { instance, .. })| {
            let stays = !instance.impossible.is_empty();
            Some(virtual_mac::Used {
                vip: *vip,
                mac: instance.mac_of(*vip)?,
                at: instance.place.at(),
                stays,
            })
        });
        let mut link_local = group.iter().filter(|(vip, _)| vip.is_link_local());
        if let Some((_, first)) = link_local.next()
            && let Some((vip, spot)) =
                link_local.find(|(_, spot)| spot.interfaces != first.interfaces)
        {
            let message = format!(
                "{vip}: a pool has all link-local VIPs on its first interface; move this one to a pool of its own"
            );
            draft.note(Fate::Lost, spot.line, message);
        }
        let pool = PoolDraft {
            macs: virtual_mac::keep(used, draft),
            addresses: group.iter().map(|(vip, _)| vip.to_string()).collect(),
            interfaces: group
                .iter()
                .filter(|(vip, _)| {
                    uplink.as_ref().is_none_or(|uplink| !uplink.holds(vip.address()))
                })
                .flat_map(|(_, spot)| spot.interfaces.values().cloned())
                .collect(),
            carriers: group.iter().map(|(vip, spot)| (*vip, spot.interfaces.clone())).collect(),
            together: group.len() > 1,
            uplink,
            unsolved,
            ..pool.clone()
        };
        released.push(group_name.clone());
        draft.pools.insert(group_name, pool);
    }
    Some(Moving { pools: released, vips: all, members, prefer })
}

/// Whether a default route moves with VIPs on several interfaces.
fn is_router(members: &[Member<'_>], vips: &BTreeMap<Vip, Spot<'_>>) -> bool {
    let interfaces: BTreeSet<&InterfaceName> =
        vips.values().filter_map(|spot| spot.interfaces.values().next()).collect();
    interfaces.len() > 1 && members.iter().any(|(_, instance)| !instance.default_routes.is_empty())
}

/// Routers often have no address beside a VIP. Reports that risk for an interface without adverts,
/// unless a node is known to have an address there.
fn lacks_address(
    interface: &InterfaceName,
    group: &[(Vip, Spot<'_>)],
    draft: &Draft,
) -> Option<Unsolved> {
    let mut subnets = group.iter().filter_map(|(vip, spot)| spot.instance.subnets.get(vip));
    if subnets.any(|subnet| draft.nodes.values().any(|node| subnet.contains(&node.address))) {
        return None;
    }
    let reason = format!(
        "each host needs an address of its own on {interface}, and no file shows one; add it if it \
         is missing, and keep all VIPs of a router in one pool, see docs/routers.md"
    );
    Some(Unsolved { lacks: "owner", reason })
}

fn note_uplink(name: &str, uplink: &Uplink, line: (&str, u32), draft: &mut Draft) {
    let interface = &uplink.interface;
    let mut message =
        format!("{name}: {interface} is the pool's `uplink`, so the hosts need no address there");
    if let Some(gateway) = uplink.gateways.first() {
        message += &format!(
            "; add `{{nextHop: \"{gateway}%{interface}\"}}` to `health` to notice a dead uplink"
        );
    }
    draft.note(Fate::Differs, line, message);
}

/// Notes that the subnets of the hosts decide which interface gets an address, where the instances
/// of a sync group or the hosts have several.
fn note_networks(
    name: &str,
    groups: &BTreeMap<Option<InterfaceName>, Vec<(Vip, Spot<'_>)>>,
    draft: &mut Draft,
) {
    for group in groups.values() {
        let on_node = |node: &NodeName| -> BTreeSet<&InterfaceName> {
            group.iter().filter_map(|(_, spot)| spot.interfaces.get(node)).collect()
        };
        let nodes: BTreeSet<&NodeName> =
            group.iter().flat_map(|(_, spot)| spot.interfaces.keys()).collect();
        let Some(interfaces) =
            nodes.iter().map(|node| on_node(node)).find(|interfaces| interfaces.len() > 1)
        else {
            note_names(
                name,
                &nodes.iter().map(|node| (*node, on_node(node))).collect(),
                group[0].1.line,
                draft,
            );
            continue;
        };
        let all = interfaces.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let message = format!(
            "{name}: on {all}; each VIP goes to the interface with an address of its subnet, and without one to the first, so give the hosts \
             such addresses, or make a pool for each interface"
        );
        draft.note(Fate::Differs, group[0].1.line, message);
    }
}

/// Notes hosts whose VIPs are on interfaces of different names. `interfaces` holds for all of them.
fn note_names(
    name: &str,
    interfaces: &BTreeMap<&NodeName, BTreeSet<&InterfaceName>>,
    line: (&str, u32),
    draft: &mut Draft,
) {
    let of_nodes = || interfaces.iter().flat_map(|(node, own)| own.first().map(|own| (node, own)));
    let Some((node, own)) =
        of_nodes().next().filter(|(_, first)| of_nodes().any(|(_, own)| own != *first))
    else {
        return;
    };
    let all =
        of_nodes().map(|(node, own)| format!("{own} of {node}")).collect::<Vec<_>>().join(", ");
    let message = format!(
        "{name}: on {all}; a host that has several of these interfaces uses the one with an address of the VIP's subnet, and without one the \
         first, so name the right one in its node configuration, such as `allow: {{interfaces: [{own}]}}` in hosts/{node}.yaml"
    );
    draft.note(Fate::Differs, line, message);
}

/// The text as a name that no pool has yet.
fn free_name(text: &str, draft: &Draft) -> PoolName {
    let short: String = text.chars().take(50).collect();
    let numbered = (2..).map(|number| named(&format!("{short}-{number}"), "vips"));
    let mut names = std::iter::once(named(text, "vips")).chain(numbered);
    names.find(|name| !draft.pools.contains_key(name)).expect("there are more numbers than pools")
}
