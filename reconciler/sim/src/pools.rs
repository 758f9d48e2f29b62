//! The pools of a simulated repository, and how commits change them.
//!
//! In: pools, random numbers. Out: pools that were renamed, split or merged, or have another rule.
//! Not here: nodes and the `Cluster` (`commits`).

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use rendezvip_manifest::check::{Check, Probe};
use rendezvip_manifest::desired::{Attach, Failback, IfAllFail, Partition, Pool, Services, Spread};
use rendezvip_manifest::release_0_7::Meaning;
use rendezvip_manifest::uplink::Uplink;
use rendezvip_manifest::virtual_mac::{Macs, derived};
use rendezvip_types::name::PoolName;
use rendezvip_types::vip::Vip;

use super::addresses::{CHECKS, Deaf, SEGMENTS, check, interface_name, name};
use super::random::Random;

/// Pools by name.
pub(super) type Pools = BTreeMap<PoolName, Pool>;

/// The names that pools may have.
const NAMES: [&str; 6] = ["few", "relay", "web", "db", "dns", "mail"];

/// The pool of this name.
pub(super) fn pool_name(name: &str) -> PoolName {
    PoolName::new(name).expect("a name")
}

/// The label of the few nodes that may own some pools.
pub(super) fn few() -> BTreeMap<String, String> {
    BTreeMap::from([("one-of".to_owned(), "few".to_owned())])
}

/// A value of `failover.patience`.
pub(super) fn patience(random: &mut Random) -> Duration {
    Duration::from_secs([0, 1, 3, 4][random.pick(4)])
}

/// Changes one pool, or the addresses of two.
pub(super) fn change(pools: &mut Pools, random: &mut Random, nodes: usize) {
    let one = pick(pools, random);
    let other = pick(pools, random);
    let free = free_name(pools);
    let mut pool = pools.remove(&one).expect("a pool of this name");
    match (random.below(10), free) {
        (0, Some(free)) => {
            pools.insert(free, pool);
            return;
        }
        (1, Some(free)) if pool.addresses.len() > 1 => {
            let addresses = pool.addresses.split_off(pool.addresses.len() / 2);
            pools.insert(free, Pool { addresses, ..pool.clone() });
        }
        (2, _) if one != other => {
            pool.addresses.extend(pools.remove(&other).into_iter().flat_map(|it| it.addresses))
        }
        (3, _) if one != other && pool.addresses.len() > 1 => {
            let to = &mut pools.get_mut(&other).expect("a pool of this name").addresses;
            to.push(pool.addresses.remove(0));
            to.sort_unstable();
        }
        (4, _) => change_host_rule(&mut pool, random),
        (5 | 6, _) => change_health(&mut pool, random),
        _ => change_placement(&mut pool, random, nodes),
    }
    pool.addresses.sort_unstable();
    pools.insert(one, pool);
    fit_link_local(pools);
}

/// Gives the pool of the link-local VIP what `validate` demands of it.
pub(super) fn fit_link_local(pools: &mut Pools) {
    for pool in
        pools.values_mut().filter(|pool| pool.addresses.iter().any(|vip| vip.is_link_local()))
    {
        pool.interfaces = (0..SEGMENTS).map(|segment| interface_name(segment).clone()).collect();
        pool.attach = Attach::Interface;
        pool.spread = Spread::None;
    }
}

/// Makes a change that is no reason for any VIP to move.
pub(super) fn change_harmlessly(pools: &mut Pools, random: &mut Random) {
    let one = pick(pools, random);
    let free = free_name(pools);
    let mut pool = pools.remove(&one).expect("a pool of this name");
    // The name of a pool with `together` decides its owner.
    let renamed =
        if free.is_some() && !pool.together && random.below(2) == 0 { free } else { None };
    if renamed.is_none() {
        change_host_rule(&mut pool, random);
    }
    pools.insert(renamed.unwrap_or(one), pool);
    fit_link_local(pools);
}

fn pick(pools: &Pools, random: &mut Random) -> PoolName {
    pools.keys().nth(random.pick(pools.len())).expect("there is a pool").clone()
}

fn free_name(pools: &Pools) -> Option<PoolName> {
    NAMES.into_iter().map(pool_name).find(|name| !pools.contains_key(name))
}

/// Changes a rule that only tells the owner what to do.
fn change_host_rule(pool: &mut Pool, random: &mut Random) {
    match random.below(10) {
        8 | 9 => pool.macs = if pool.macs.is_empty() { macs(pool) } else { Macs::new() },
        5 if pool.neighbours.is_empty() => pool.neighbours = Deaf::Named.addresses().collect(),
        5 => pool.neighbours.clear(),
        6 => pool.verifies = !pool.verifies,
        7 => pool.patience = Some(patience(random)),
        0 => {
            pool.linger =
                [None, Some(0), Some(1), Some(30)][random.pick(4)].map(Duration::from_secs);
        }
        1 => pool.finish = Duration::from_secs(random.below(2)),
        2 => pool.gateway = !pool.gateway,
        3 if pool.spread == Spread::None && pool.attach != Attach::None => {
            // Each pool has a network of its own.
            let net = pool
                .addresses
                .first()
                .map(|vip| format!("198.18.{}.0/24", super::addresses::index_of(*vip) % 256));
            pool.sends_to = net
                .filter(|_| pool.sends_to.is_empty())
                .and_then(|net| net.parse().ok())
                .into_iter()
                .collect();
        }
        _ if pool.spread == Spread::None && pool.sends_to.is_empty() => {
            pool.attach = [Attach::Interface, Attach::Loopback, Attach::None][random.pick(3)];
        }
        _ => {}
    }
    // With a linger of one second, only the field makes the pool wait for a silent owner.
    let suits_one_instance = pool.linger() <= Duration::from_secs(1) || !pool.finish.is_zero();
    pool.single_instance = suits_one_instance && has_one_server(pool);
    pool.active_active = pool.linger.is_none() && !pool.single_instance;
}

fn change_health(pool: &mut Pool, random: &mut Random) {
    if random.below(2) == 0 {
        pool.health = (0..CHECKS).filter(|_| random.below(3) > 0).map(check).collect();
        // The pool may declare the second check itself.
        let is_declared = pool.health.contains(&check(1)) && random.below(2) == 0;
        pool.checks = is_declared.then(|| (check(1), declared_check())).into_iter().collect();
    } else {
        pool.if_all_fail =
            [IfAllFail::Keep, IfAllFail::Release, IfAllFail::TakeOver][random.pick(3)];
    }
    if pool.health.is_empty() {
        pool.if_all_fail = IfAllFail::default();
    }
    pool.cold_standby = pool.if_all_fail == IfAllFail::TakeOver && pool.health.len() == 1;
}

/// The MAC addresses of `virtualMac: auto`. A pool with `together` may have VIPs on both segments.
pub(super) fn macs(pool: &Pool) -> Macs {
    if pool.spread != Spread::None {
        return Macs::new();
    }
    let of = |vip: &Vip| (*vip, derived(if pool.together { pool.addresses[0] } else { *vip }));
    pool.addresses.iter().map(of).collect()
}

/// The meaning that 0.7.0 gives each active-standby pool, if the manifests leave its kind out.
pub(super) fn former_meanings(pools: &Pools) -> BTreeMap<PoolName, Meaning> {
    let mut meanings = BTreeMap::new();
    for (name, pool) in pools.iter().filter(|(_, it)| it.together && it.linger().is_zero()) {
        let apart = Pool { together: false, ..pool.clone() };
        let macs = if pool.macs.is_empty() { Macs::new() } else { macs(&apart) };
        let linger = if pool.single_instance { pool.linger } else { None };
        meanings.insert(name.clone(), Meaning { together: false, linger, macs });
    }
    meanings
}

/// The value of `services`. A pool with `attach: none` has it wherever `validate` allows that.
pub(super) fn services(pool: &Pool) -> Option<Services> {
    let contradicts =
        pool.together || pool.single_instance || pool.gateway || !pool.macs.is_empty();
    (pool.attach == Attach::None && !contradicts).then(Services::default)
}

/// The second segment as an uplink.
pub(super) fn uplink() -> Uplink {
    let router = Deaf::Router.interface(1);
    let gateways = router.own.iter().copied().collect();
    Uplink { interface: interface_name(1).clone(), subnets: router.subnets.clone(), gateways }
}

fn declared_check() -> Check {
    let probe = Probe::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, 5432)));
    let second = Duration::from_secs(1);
    Check { probe, interval: second, timeout: second, fall: 2, rise: 3, is_localhost: true }
}

fn change_placement(pool: &mut Pool, random: &mut Random, nodes: usize) {
    let is_on = random.below(2) == 0;
    match random.below(9) {
        8 => pool.uplink = is_on.then(uplink),
        0 => pool.prefer = is_on.then(|| name(random.pick(nodes))).into_iter().collect(),
        1 => pool.together = is_on,
        2 => {
            pool.failback =
                if is_on { Failback::Manual } else { Failback::After(Duration::from_secs(2)) }
        }
        3 => pool.suspend = is_on,
        4 => pool.partition = if is_on { Partition::Available } else { Partition::Strict },
        5 => pool.selector = if is_on { few() } else { BTreeMap::new() },
        6 if is_on => {
            pool.interfaces = (0..SEGMENTS).map(|segment| interface_name(segment).clone()).collect()
        }
        6 => pool.interfaces.clear(),
        _ if pool.sends_to.is_empty() => {
            pool.spread =
                if is_on { [Spread::Clients, Spread::Flows][random.pick(2)] } else { Spread::None };
            pool.attach = match pool.spread {
                Spread::None => Attach::Interface,
                Spread::Clients => Attach::Loopback,
                Spread::Flows => Attach::None,
            };
        }
        _ => {}
    }
    pool.single_instance &= has_one_server(pool);
}

/// Whether `validate` allows `singleInstance` in this pool.
fn has_one_server(pool: &Pool) -> bool {
    pool.partition == Partition::Strict && pool.spread == Spread::None
}
