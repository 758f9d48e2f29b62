//! Which instances of several hosts are one virtual router.
//!
//! In: the instances of all hosts. Out: those that belong together. Not here: the pools that they
//! become (`keepalived`).
//!
//! A host may have thousands of instances, so an index finds those that share a VIP or a name.

use std::collections::BTreeMap;

use super::host::Host;
use super::host::instance::Instance;
use rendezvip_core::vip::Vip;

/// An instance and the index of its host.
pub type Member<'a> = (usize, &'a Instance);

/// The instances of all hosts.
pub struct Routers<'a> {
    by_vip: BTreeMap<Vip, Vec<Member<'a>>>,
    by_name: BTreeMap<(u8, &'a str), Vec<Member<'a>>>,
}

impl<'a> Routers<'a> {
    /// The instances of these hosts.
    pub fn new(hosts: impl Iterator<Item = &'a Host>) -> Self {
        let mut all = Self { by_vip: BTreeMap::new(), by_name: BTreeMap::new() };
        for (at, instance) in
            hosts.enumerate().flat_map(|(at, host)| host.instances.iter().map(move |it| (at, it)))
        {
            for vip in instance.vips.keys() {
                all.by_vip.entry(*vip).or_default().push((at, instance));
            }
            all.by_name.entry((instance.router, &instance.name)).or_default().push((at, instance));
        }
        all
    }

    /// The instances of other hosts that are one router with this one. Some may come twice.
    pub fn others(&self, at: usize, instance: &'a Instance) -> impl Iterator<Item = Member<'a>> {
        let of_vips = instance.vips.keys().filter_map(|vip| self.by_vip.get(vip));
        let of_name = self.by_name.get(&(instance.router, &*instance.name));
        let all = of_vips.chain(of_name).flatten().copied();
        all.filter(move |(host, other)| *host != at && is_same(other, instance))
    }
}

/// Are they one virtual router? Pairs of other networks often have the same name and number, from
/// the same example.
pub fn is_same(one: &Instance, other: &Instance) -> bool {
    let shares_a_vip = || one.vips.keys().any(|vip| other.vips.contains_key(vip));
    let names = |one: &Instance, other: &Instance| {
        other.source.is_some_and(|source| one.peers.contains(&source))
    };
    let has_nothing = one.vips.is_empty() || other.vips.is_empty();
    shares_a_vip()
        || one.router == other.router
            && one.name == other.name
            && (has_nothing || names(one, other) || names(other, one))
}
