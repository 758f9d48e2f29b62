//! Finds the instances of several hosts that form one virtual router, and the virtual routers that
//! move together.
//!
//! A host may have thousands of instances, so an index finds those that share a VIP or a name.

use std::collections::BTreeMap;

use super::host::Host;
use super::host::instance::Instance;
use rendezvip_types::vip::Vip;

/// An instance and the index of its host.
pub(crate) type Member<'a> = (usize, &'a Instance);

/// The instances of all hosts.
pub(crate) struct Routers<'a> {
    by_vip: BTreeMap<Vip, Vec<Member<'a>>>,
    by_name: BTreeMap<(u8, &'a str), Vec<Member<'a>>>,
}

impl<'a> Routers<'a> {
    /// The instances of these hosts.
    pub(crate) fn new(hosts: impl Iterator<Item = &'a Host>) -> Self {
        let mut all = Self { by_vip: BTreeMap::new(), by_name: BTreeMap::new() };
        for (at, host) in hosts.enumerate() {
            for instance in &host.instances {
                for vip in instance.vips.keys() {
                    all.by_vip.entry(*vip).or_default().push((at, instance));
                }
                all.by_name
                    .entry((instance.router, &instance.name))
                    .or_default()
                    .push((at, instance));
            }
        }
        all
    }

    /// The instances of other hosts that are one router with this one. Some may come twice.
    pub(crate) fn others(
        &self,
        at: usize,
        instance: &'a Instance,
    ) -> impl Iterator<Item = Member<'a>> {
        let of_vips = instance.vips.keys().filter_map(|vip| self.by_vip.get(vip));
        let of_name = self.by_name.get(&(instance.router, &*instance.name));
        let all = of_vips.chain(of_name).flatten().copied();
        all.filter(move |(host, other)| *host != at && is_same(other, instance))
    }
}

/// Whether two instances are one virtual router.
pub(crate) fn is_same(one: &Instance, other: &Instance) -> bool {
    if one.vips.keys().any(|vip| other.vips.contains_key(vip)) {
        return true;
    }
    if one.router != other.router || one.name != other.name {
        return false;
    }
    // Unrelated pairs often copy the name and the number from the same example.
    one.vips.is_empty() || other.vips.is_empty() || lists_peer(one, other) || lists_peer(other, one)
}

fn lists_peer(instance: &Instance, peer: &Instance) -> bool {
    peer.source.is_some_and(|source| instance.peers.contains(&source))
}

/// Instances whose VIPs move together: a sync group, or a virtual router outside of any.
pub(crate) struct RouterGroup<'a> {
    /// The name of the sync group or of the first instance.
    pub name: &'a str,
    /// The instances on all hosts. There is at least one.
    pub members: Vec<Member<'a>>,
}

/// Groups the instances of all hosts, in the order of the files.
pub(crate) fn groups(hosts: Vec<&Host>) -> Vec<RouterGroup<'_>> {
    let mut groups: Vec<RouterGroup<'_>> = Vec::new();
    // The positions in `groups` by sync group. Unrelated pairs may use the same name.
    let mut positions: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for members in virtual_routers(&hosts) {
        let sync_group =
            members.iter().find_map(|(host, it)| hosts[*host].groups_of(&it.name).next());
        let Some(sync_group) = sync_group else {
            let (_, first) = members[0];
            groups.push(RouterGroup { name: &first.name, members });
            continue;
        };
        let namesakes = positions.entry(&sync_group.name).or_default();
        match namesakes.iter().find(|at| share_a_host(&groups[**at].members, &members)) {
            Some(at) => groups[*at].members.extend(members),
            None => {
                namesakes.push(groups.len());
                groups.push(RouterGroup { name: &sync_group.name, members });
            }
        }
    }
    groups
}

/// The members of each virtual router. A router has at most one instance on each host.
fn virtual_routers<'a>(hosts: &[&'a Host]) -> Vec<Vec<Member<'a>>> {
    let index = Routers::new(hosts.iter().copied());
    let mut routers: Vec<Vec<Member<'a>>> = Vec::new();
    // The position in `routers` of each instance, by its host and its name.
    let mut positions: BTreeMap<(usize, &str), usize> = BTreeMap::new();
    for (at, host) in hosts.iter().enumerate() {
        for instance in &host.instances {
            let member = (at, instance);
            let existing = index
                .others(at, instance)
                .filter_map(|(host, other)| positions.get(&(host, &*other.name)).copied())
                .filter(|position| !share_a_host(&routers[*position], &[member]))
                .min();
            positions.insert((at, &instance.name), existing.unwrap_or(routers.len()));
            match existing {
                Some(position) => routers[position].push(member),
                None => routers.push(vec![member]),
            }
        }
    }
    routers
}

fn share_a_host(some: &[Member<'_>], others: &[Member<'_>]) -> bool {
    some.iter().any(|(host, _)| others.iter().any(|(other, _)| host == other))
}
