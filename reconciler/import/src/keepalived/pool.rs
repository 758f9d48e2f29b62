//! Converts a virtual router or a sync group into pools.
//!
//! `interfaces` applies to a whole pool. VIPs with `dev` on another interface therefore get a pool
//! of their own, unless that interface can be the first pool's `uplink`.

use std::collections::{BTreeMap, BTreeSet};

use super::host::instance::State;
use super::identity::{Book, Named};
use super::release::Moving;
use super::routers::{Member, RouterGroup};
use super::vips::{self, VipConfig};
use super::{election, health, service, uplink, virtual_mac, weights};
use crate::draft::{Draft, FailbackDraft, Fate, PoolDraft, Unsolved, free_name, named};
use rendezvip_manifest::desired::PoolKind;
use rendezvip_manifest::uplink::Uplink;
use rendezvip_types::name::{InterfaceName, PoolName};
use rendezvip_types::vip::Vip;

/// VIPs by their [`VipConfig::other_interface`].
type ByInterface<'a> = BTreeMap<Option<InterfaceName>, Vec<(Vip, VipConfig<'a>)>>;

/// Adds the pools of a group to the draft. Returns `None` if the group has no possible VIP.
pub(crate) fn add<'a>(
    group: RouterGroup<'a>,
    hosts: &'a [Named],
    book: &Book,
    draft: &mut Draft,
) -> Option<Moving<'a>> {
    let RouterGroup { name, members } = group;
    let (_, first) = members[0];
    let line = first.place.at();
    let vips = vips::collect(&members, hosts, book, draft);
    if vips.is_empty() {
        draft.note(Fate::Lost, line, format!("{name}: no address that can be a VIP"));
        return None;
    }
    let addresses: BTreeSet<Vip> = vips.keys().copied().collect();
    let mut pool_name: PoolName = named(name, "vips");
    if draft.pools.contains_key(&pool_name) {
        pool_name = free_pool_name(&format!("{name}-{}", first.router), draft);
    }

    let order = election::order(&members, hosts, book, draft);
    let failback = election::failback(name, &members, hosts, &order, draft);
    let election::Order { prefer, is_master_certain, .. } = order;
    let mut pool = PoolDraft {
        failback,
        takeover_time: election::takeover_time(name, &members, draft),
        health: health::unite(&members, hosts, &prefer, draft),
        available: draft.nodes.len() == 2,
        prefer: prefer.clone(),
        uplink: uplink::find(&vips, &members, draft),
        kind: PoolKind::ActiveActive,
        ..PoolDraft::default()
    };
    service::describe(name, &members, hosts, &mut pool, draft);
    weights::apply(&members, &mut pool, draft);
    if !pool.is_gateway && is_router(&members, &vips) {
        pool.is_gateway = true;
        let message = format!(
            "{name}: it seems to be a router, so the pool has `gateway: true`, which keeps routed \
             connections open at a planned move"
        );
        draft.note(Fate::Differs, line, message);
    }
    if prefer.len() < draft.nodes.len() {
        pool.selector = draft.label_nodes(&format!("keepalived/{pool_name}"), &prefer);
    }
    if draft.nodes.len() == 1 {
        let message = format!(
            "{name}: with one host there is no failover; add the keepalived.conf of the others"
        );
        draft.note(Fate::Lost, line, message);
    } else if let [only] = &prefer[..] {
        let message = format!(
            "{name}: only {only} has this instance; if another host has the same file, import a \
             copy for that host too"
        );
        draft.note(Fate::Lost, line, message);
    }
    service::explain_leader_checks(name, &members, hosts, &pool, draft);
    if let Some(uplink) = &pool.uplink {
        note_uplink(name, uplink, line, draft);
    }

    let is_owner_known = is_master_certain && !may_have_other_owner(&pool, &members, draft);
    let owner = if is_owner_known { prefer.first() } else { None };
    draft.owners.extend(addresses.iter().map(|vip| (*vip, owner.cloned())));

    let parts = split_by_interface(name, vips, &pool, draft);
    let pools = add_parts(&pool_name, &pool, parts, draft);
    Some(Moving { pools, vips: addresses, members, prefer })
}

/// Whether the VIPs may be on another host today than the one with the highest priority.
fn may_have_other_owner(pool: &PoolDraft, members: &[Member<'_>], draft: &Draft) -> bool {
    // A single host that calls itself the backup has a master, whose file is missing.
    let lacks_master = draft.nodes.len() == 1
        && members.iter().all(|(_, instance)| instance.state == Some(State::Backup));
    let stays_after_failover =
        pool.failback == Some(FailbackDraft::Manual) && pool.prefer.len() > 1;
    lacks_master || stays_after_failover
}

/// Splits the VIPs into a part for each pool. The first part also gets the VIPs of the uplink.
fn split_by_interface<'a>(
    name: &str,
    vips: BTreeMap<Vip, VipConfig<'a>>,
    pool: &PoolDraft,
    draft: &mut Draft,
) -> ByInterface<'a> {
    let mut parts = ByInterface::new();
    let mut on_uplink = Vec::new();
    for (vip, config) in vips {
        if is_on_uplink(pool, vip) {
            on_uplink.push((vip, config));
        } else {
            parts.entry(config.other_interface.clone()).or_default().push((vip, config));
        }
    }
    for part in parts.values() {
        vips::note_interfaces(name, part, draft);
    }
    let first = parts.keys().next().cloned().flatten();
    parts.entry(first).or_default().extend(on_uplink);
    parts
}

/// Adds a pool with the given settings for each part, and returns the names of these pools.
fn add_parts(
    first_name: &PoolName,
    settings: &PoolDraft,
    parts: ByInterface<'_>,
    draft: &mut Draft,
) -> Vec<PoolName> {
    let mut names = Vec::new();
    for (other_interface, vips) in parts {
        let mut name = first_name.clone();
        let mut pool = settings.clone();
        if let Some(interface) = &other_interface {
            if pool.is_gateway {
                pool.unsolved.extend(lacks_address(interface, &vips, draft));
            }
            if names.is_empty() {
                note_other_interface(&vips[0], draft);
            } else {
                name = free_pool_name(&format!("{first_name}-{interface}"), draft);
                pool.uplink = None;
                note_own_pool(&name, first_name, interface, &vips, draft);
            }
        }
        vips::note_link_local(&vips, draft);
        set_vips(&mut pool, &vips, draft);
        names.push(name.clone());
        draft.pools.insert(name, pool);
    }
    names
}

fn set_vips(pool: &mut PoolDraft, vips: &[(Vip, VipConfig<'_>)], draft: &mut Draft) {
    let mut macs = Vec::new();
    for (vip, VipConfig { instance, interfaces, .. }) in vips {
        pool.addresses.push(vip.to_string());
        pool.carriers.insert(*vip, interfaces.clone());
        if !is_on_uplink(pool, *vip) {
            pool.interfaces.extend(interfaces.values().cloned());
        }
        if let Some(mac) = instance.mac_of(*vip) {
            let stays = !instance.impossible.is_empty();
            macs.push(virtual_mac::Used { vip: *vip, mac, at: instance.place.at(), stays });
        }
    }
    pool.macs = virtual_mac::keep(macs.into_iter(), draft);
    pool.together = vips.len() > 1;
}

fn is_on_uplink(pool: &PoolDraft, vip: Vip) -> bool {
    pool.uplink.as_ref().is_some_and(|uplink| uplink.holds(vip.address()))
}

fn free_pool_name(text: &str, draft: &Draft) -> PoolName {
    free_name(text, "vips", |name: &PoolName| !draft.pools.contains_key(name))
}

/// Whether a default route moves with VIPs on several interfaces.
fn is_router(members: &[Member<'_>], vips: &BTreeMap<Vip, VipConfig<'_>>) -> bool {
    let interfaces: BTreeSet<&InterfaceName> =
        vips.values().filter_map(|config| config.interfaces.values().next()).collect();
    interfaces.len() > 1 && members.iter().any(|(_, instance)| !instance.default_routes.is_empty())
}

/// Routers often have no address beside a VIP. Reports that risk for an interface without adverts,
/// unless a node is known to have an address there.
fn lacks_address(
    interface: &InterfaceName,
    group: &[(Vip, VipConfig<'_>)],
    draft: &Draft,
) -> Option<Unsolved> {
    let mut subnets = group.iter().filter_map(|(vip, config)| config.instance.subnets.get(vip));
    if subnets.any(|subnet| draft.nodes.values().any(|node| subnet.contains(&node.address))) {
        return None;
    }
    let reason = format!(
        "each host needs an address of its own on {interface}, and no file shows one; add it if \
         it is missing, and keep all VIPs of a router in one pool, see docs/routers.md"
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

fn note_other_interface((vip, config): &(Vip, VipConfig<'_>), draft: &mut Draft) {
    let message = format!(
        "{vip}: on another interface than `vrrp_instance {}`; each host needs an address of its \
         own there",
        config.instance.name
    );
    draft.note(Fate::Differs, config.line, message);
}

fn note_own_pool(
    name: &PoolName,
    first_name: &PoolName,
    interface: &InterfaceName,
    vips: &[(Vip, VipConfig<'_>)],
    draft: &mut Draft,
) {
    for (vip, config) in vips {
        let message = format!(
            "{vip}: on {interface}, so it has its own pool, {name}, with the same `prefer`; it \
             can move without {first_name}, hooks run for each of the two, and each host needs an \
             address of its own on {interface}"
        );
        draft.note(Fate::Differs, config.line, message);
    }
}
