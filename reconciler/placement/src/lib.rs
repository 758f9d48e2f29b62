//! Computes the owner of each VIP, as a pure function of the desired state and the members'
//! eligibility. It uses only integers, so that all nodes get the same result.
//!
//! ```text
//! Desired ──▶ Ranking (once a generation) ──▶ place(members of the view) ─▶ Placement ──▶ moves
//!              order of nodes and base          first eligible by succession
//! ```
//!
//! Placement has no memory: two nodes with the same view compute the same owners. Former owners are
//! part of the view, as claims in the eligibilities. A node is *spare* for a pool that it waits
//! for, keeps a pool *despite* failing checks, and lists the VIPs of suspended pools that it has.
//! The engine decides these claims.
//!
//! [`place()`] is the central function. The crate does not know who the members are (`membership`),
//! or when an owner may start its VIP (`engine`). [`generation::Generation`] tells the owners of a
//! cluster in which all nodes are healthy:
//!
//! ```
//! use std::sync::Arc;
//!
//! use rendezvip_manifest::{SourceFile, load};
//! use rendezvip_placement::generation::Generation;
//!
//! let text = "\
//! {apiVersion: rendezvip/v1, kind: Cluster, metadata: {name: lab}}
//! ---
//! {apiVersion: rendezvip/v1, kind: Node, metadata: {name: a}, spec: {address: 10.0.0.1}}
//! ---
//! {apiVersion: rendezvip/v1, kind: Node, metadata: {name: b}, spec: {address: 10.0.0.2}}
//! ---
//! {apiVersion: rendezvip/v1, kind: Node, metadata: {name: c}, spec: {address: 10.0.0.3}}
//! ---
//! apiVersion: rendezvip/v1
//! kind: VipPool
//! metadata: {name: web}
//! spec: {activeActive: true, addresses: [10.0.0.100-10.0.0.102]}
//! ";
//! let owner = |text: &str| {
//!     let desired = load(&[SourceFile { path: "all.yaml".into(), text: text.into() }]).desired;
//!     let generation = Generation::new(Arc::new(desired.unwrap()), "main".into());
//!     generation.planned_owner("10.0.0.100".parse().unwrap()).cloned().unwrap()
//! };
//!
//! // Only the content counts, so all nodes and `rendezvip plan` get the same owner.
//! let reversed: Vec<&str> = text.rsplit("---\n").collect();
//! assert_eq!(owner(text), owner(&reversed.join("---\n")));
//! ```

mod codec;
mod eligibility;
mod explain;
pub mod generation;
mod hash;
mod moves;
pub mod node_eligibility;
pub mod offers;
mod pinned;
mod place;
mod ranking;
pub mod senders;
pub mod spread;

#[cfg(test)]
mod fixture;

pub use eligibility::{
    Eligibility, Reason, can_own_pool, eligibility, failing_count, interface_for, is_healthier,
};
pub use explain::{Candidate, explain};
pub use moves::{Cause, Move, State, moves};
pub use place::{Owners, Placement, place};
pub use ranking::{RankedVip, Ranking};

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use proptest::prelude::*;
    use serde::Deserialize;

    use super::fixture::{Members, cluster, everybody, member, pool};
    use super::generation::Generation;
    use super::{Eligibility, Placement, Ranking, Reason, eligibility, interface_for, place};
    use crate::node_eligibility::NodeEligibility;
    use crate::ranking::cap;
    use rendezvip_manifest::desired::{Desired, PlacementMode};
    use rendezvip_types::digest::Digest;
    use rendezvip_types::name::{NodeName, PoolName};
    use rendezvip_types::vip::Vip;

    fn name(text: &str) -> NodeName {
        text.parse().unwrap()
    }

    fn owners(placement: &Placement) -> Vec<Option<NodeName>> {
        (0..placement.len()).map(|vip| placement.owner(vip).cloned()).collect()
    }

    /// Owners by address, of one pool.
    fn owners_in(
        desired: &Desired,
        pool: &str,
        members: &Members,
    ) -> BTreeMap<Vip, Option<NodeName>> {
        let ranking = Ranking::new(desired);
        let placement = place(desired, &ranking, members);
        let vips =
            ranking.vips().iter().enumerate().filter(|(_, ranked)| ranked.pool.as_str() == pool);
        vips.map(|(at, ranked)| (ranked.vip, placement.owner(at).cloned())).collect()
    }

    prop_compose! {
        /// 1 to 20 nodes of equal or mixed weight; two pools.
        fn clusters()(
            weights in prop_oneof![
                (1..20usize, 1..4u8).prop_map(|(count, weight)| vec![weight; count]),
                prop::collection::vec(0..=5u8, 1..20),
            ],
            web in 1..120u32,
            db in 0..40u32,
            rendezvous in any::<bool>(),
            salt in 0..1000u32,
        ) -> Desired {
            let nodes: Vec<String> = weights.iter().enumerate().map(|(at, w)| format!("n{salt}-{at}={w}")).collect();
            let mut desired = cluster(&nodes.iter().map(String::as_str).collect::<Vec<_>>());
            if rendezvous {
                desired.cluster.placement = PlacementMode::Rendezvous;
            }
            desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", web));
            desired.pools.insert("db".parse().unwrap(), pool("10.9.0.1", db));
            desired
        }
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(96))]

            /// When the node returns, it gets the same VIPs back.
            #[test]
            fn failure_moves_only_dead_nodes_vips(
                desired in clusters(), dead in prop::collection::vec(any::<prop::sample::Index>(), 1..4),
            ) {
                let ranking = Ranking::new(&desired);
                let mut members = everybody(&desired);
                let before = owners(&place(&desired, &ranking, &members));
                let mut state = before.clone();
                let nodes: Vec<NodeName> = desired.nodes.keys().cloned().collect();
                for dead in dead {
                    let dead = dead.get(&nodes);
                    let gone = members.remove(dead);
                    let after = owners(&place(&desired, &ranking, &members));
                    for (was, is) in state.iter().zip(&after) {
                        prop_assert!(was == is || was.as_ref() == Some(dead), "{was:?} -> {is:?} when {dead} died");
                        prop_assert!(is.as_ref() != Some(dead));
                    }
                    if let Some(gone) = gone {
                        let mut back = members.clone();
                        back.insert(dead.clone(), gone);
                        prop_assert_eq!(&owners(&place(&desired, &ranking, &back)), &state);
                    }
                    state = after;
                }
            }

            #[test]
            fn planned_owner_is_that_of_ideal_nodes(desired in clusters(), together: bool) {
                let mut desired = desired;
                desired.pools.get_mut("db").unwrap().together = together;
                for node in desired.nodes.values_mut().step_by(3) {
                    node.cordon = true;
                }
                let ideal = Arc::new(NodeEligibility::ideal(&desired));
                let members = desired.nodes.keys().map(|it| (it.clone(), ideal.clone())).collect();
                let generation = Generation::new(Arc::new(desired), String::new());
                let placement = place(&generation.desired, &generation.ranking, &members);
                for (index, ranked) in generation.ranking.vips().iter().enumerate() {
                    prop_assert_eq!(generation.planned_owner(ranked.vip), placement.owner(index));
                }
            }

            #[test]
            fn roster_implies_no_owner(mut desired in clusters()) {
                desired.cluster.nodes_from = Some(Default::default());
                let generation = Generation::new(Arc::new(desired), String::new());
                for ranked in generation.ranking.vips() {
                    prop_assert_eq!(generation.planned_owner(ranked.vip), None);
                }
            }

            #[test]
            fn first_backup_takes_over(desired in clusters()) {
                let ranking = Ranking::new(&desired);
                let members = everybody(&desired);
                let placement = place(&desired, &ranking, &members);
                for vip in (0..placement.len()).step_by(7) {
                    let Some(owner) = placement.owner(vip) else { continue };
                    let mut without = members.clone();
                    without.remove(owner);
                    let after = place(&desired, &ranking, &without);
                    prop_assert_eq!(after.owner(vip), placement.backups(vip).next());
                    prop_assert_eq!(after.backups(vip).next(), placement.backups(vip).nth(1));
                }
            }

            #[test]
            fn balanced_pool_respects_cap(desired in clusters()) {
                let mut desired = desired;
                desired.cluster.placement = PlacementMode::Balanced;
                let ranking = Ranking::new(&desired);
                let total = desired.nodes.values().map(|node| u64::from(node.weight)).sum();
                for (pool_name, pool) in &desired.pools {
                    let mut held: BTreeMap<&NodeName, u64> = BTreeMap::new();
                    for (vip, _) in ranking.vips().iter().enumerate().filter(|(_, ranked)| ranked.pool == *pool_name) {
                        if let Some(base) = ranking.base(vip) {
                            *held.entry(base).or_default() += 1;
                        }
                    }
                    for (node, count) in held {
                        let cap = cap(pool.addresses.len(), desired.nodes[node].weight, total);
                        prop_assert!(count <= cap, "{node} has {count} of {} in {pool_name}, cap {cap}", pool.addresses.len());
                    }
                }
            }

            #[test]
            fn changed_addresses_leave_other_pools_alone(desired in clusters(), more in 1..40u32) {
                let before = owners_in(&desired, "db", &everybody(&desired));
                let mut after = desired.clone();
                after.pools.insert("web".parse().unwrap(), pool("10.0.0.1", more));
                prop_assert_eq!(&owners_in(&after, "db", &everybody(&after)), &before);
                after.pools.remove("web");
                prop_assert_eq!(owners_in(&after, "db", &everybody(&after)), before);
            }

            #[test]
            fn equal_weights_follow_metallb_order(count in 1..40usize, weight in 1..=100u8, vips in 1..20u32) {
                let nodes: Vec<String> = (0..count).map(|at| format!("node-{at}.example={weight}")).collect();
                let mut desired = cluster(&nodes.iter().map(String::as_str).collect::<Vec<_>>());
                desired.cluster.placement = PlacementMode::Rendezvous;
                desired.pools.insert("web".parse().unwrap(), pool("192.0.2.1", vips));
                let ranking = Ranking::new(&desired);
                let placement = place(&desired, &ranking, &everybody(&desired));
                for (at, ranked) in ranking.vips().iter().enumerate() {
                    // MetalLB sorts by the bytes of sha256(node + "#" + ip).
                    let mut line: Vec<&NodeName> = desired.nodes.keys().collect();
                    line.sort_by_key(|node| Digest::of(format!("{node}#{}", ranked.vip).as_bytes()).0);
                    let order: Vec<&NodeName> = ranking.order(at).iter().map(|n| &ranking.nodes()[usize::from(*n)]).collect();
                    prop_assert_eq!(&order, &line);
                    prop_assert_eq!(placement.owner(at), line.first().copied());
                }
            }

            #[test]
            fn head_is_prefix_of_order(desired in clusters(), prefer in 0..6usize) {
                let mut desired = desired;
                let names: Vec<NodeName> = desired.nodes.keys().rev().take(prefer).cloned().collect();
                desired.pools.get_mut("web").unwrap().prefer = names;
                let ranking = Ranking::new(&desired);
                let lazy: Vec<Vec<u16>> = (0..ranking.vips().len()).map(|vip| ranking.succession(vip).collect()).collect();
                for (vip, lazy) in lazy.iter().enumerate() {
                    let mut line: Vec<u16> = ranking.order(vip).to_vec();
                    if let Some(base) = ranking.base(vip) {
                        let base = ranking.nodes().iter().position(|node| node == base).unwrap() as u16;
                        line.retain(|node| *node != base);
                        line.insert(0, base);
                    }
                    prop_assert_eq!(lazy, &line);
                }
            }

            #[test]
            fn same_input_gives_same_placement(desired in clusters()) {
                let once = place(&desired, &Ranking::new(&desired), &everybody(&desired));
                let ranking = Ranking::new(&desired.clone());
                // Sorting each order to its end must not change the result.
    for vip in 0..ranking.vips().len() { ranking.order(vip); }
                prop_assert_eq!(once, place(&desired, &ranking, &everybody(&desired)));
            }

            #[test]
            fn heavier_node_gets_its_share(salt in 0..500u32) {
                let mut desired = cluster(&[&format!("a{salt}=3"), &format!("b{salt}=1")]);
                desired.cluster.placement = PlacementMode::Rendezvous;
                desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 2000));
                let owners = owners_in(&desired, "web", &everybody(&desired));
                let heavy = owners.values().flatten().filter(|node| node.as_str().starts_with('a')).count();
                // 1,500 expected, standard deviation 19: eight of these.
                prop_assert!((1345..=1655).contains(&heavy), "{heavy} of 2000");
            }
        }

    #[test]
    fn changed_node_set_moves_few_vips() {
        let before = {
            let mut desired = cluster(&["a", "b", "c", "d"]);
            desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 400));
            owners_in(&desired, "web", &everybody(&desired))
        };
        let mut desired = cluster(&["a", "b", "c", "d", "e"]);
        desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 400));
        let after = owners_in(&desired, "web", &everybody(&desired));
        let moved = before.iter().filter(|(vip, owner)| after[*vip] != **owner).count();
        assert!((60..=120).contains(&moved), "{moved} of 400 moved, 80 is ideal");
    }

    fn eligible(desired: &Desired, member: Option<&NodeEligibility>, node: &str) -> Eligibility {
        let vip = desired.pools.values().next().unwrap().addresses[0];
        eligibility(desired, member, &name(node), &PoolName::new("web").unwrap(), vip)
    }

    #[test]
    fn ineligible_node_has_a_reason() {
        let mut desired = cluster(&["a", "b=0", "c", "d"]);
        desired.nodes.get_mut("a").unwrap().labels.insert("rack".into(), "r1".into());
        desired.nodes.get_mut("b").unwrap().labels.insert("rack".into(), "r1".into());
        desired.nodes.get_mut("c").unwrap().labels.insert("rack".into(), "r2".into());
        let mut web = pool("10.0.0.1", 1);
        web.selector.insert("rack".into(), "r1".into());
        web.health = vec!["https".parse().unwrap()];
        desired.pools.insert("web".parse().unwrap(), web);

        let good = member(&["10.0.0.9/24"]);
        let reason = |member: Option<&NodeEligibility>, node: &str| {
            eligible(&desired, member, node).to_string()
        };
        assert_eq!(reason(Some(&good), "a"), "eligible");
        assert_eq!(reason(Some(&good), "b"), "weight 0: a witness owns nothing");
        assert_eq!(reason(Some(&good), "c"), "not selected: label rack=r1 wanted, it has rack=r2");
        assert_eq!(reason(Some(&good), "d"), "not selected: label rack=r1 wanted");
        assert_eq!(reason(None, "a"), "down, unreachable, or still joining");
        assert_eq!(reason(Some(&good), "e"), "not declared");
        assert_eq!(reason(Some(&NodeEligibility::default()), "a"), "takes no VIPs at the moment");
        let with = |change: fn(&mut NodeEligibility)| {
            let mut member = good.clone();
            change(&mut member);
            reason(Some(&member), "a")
        };
        assert_eq!(
            with(|member| member.failing.extend(["https".parse().unwrap()])),
            "check https fails"
        );
        assert_eq!(with(|member| member.failing.extend(["smtp".parse().unwrap()])), "eligible");
        assert_eq!(
            with(|member| member.refused.extend(["10.0.0.1".parse::<Vip>().unwrap()])),
            "the node cannot have 10.0.0.1: its kernel refuses it, or another program has it"
        );
        assert_eq!(
            with(|member| member.spare.extend(["web".parse().unwrap()])),
            "awaits its failback, and takes over only if no other node can"
        );
        assert_eq!(
            reason(Some(&member(&["10.1.0.9/24"])), "a"),
            "no usable interface has a subnet that contains 10.0.0.1"
        );

        desired.nodes.get_mut("a").unwrap().cordon = true;
        assert_eq!(eligible(&desired, Some(&good), "a"), Eligibility::No(Reason::Cordoned));

        desired.nodes.get_mut("a").unwrap().cordon = false;
        let reason = |desired: &Desired, member: &NodeEligibility| {
            eligible(desired, Some(member), "a").to_string()
        };
        desired.pools.get_mut("web").unwrap().interfaces = vec!["eth0".parse().unwrap()];
        assert_eq!(reason(&desired, &member(&["10.1.0.9/24"])), "eligible");
        assert_eq!(
            reason(&desired, &member(&["fd00::9/64"])),
            "eth0 has no IPv4 subnet, so it cannot carry 10.0.0.1: add an address that is not link-local, or declare it as `uplink`"
        );
        desired.pools.get_mut("web").unwrap().interfaces =
            vec!["eth1".parse().unwrap(), "eth2".parse().unwrap()];
        assert_eq!(
            reason(&desired, &good),
            "no usable interface: eth1 or eth2 wanted, with a link, and with a subnet or as `uplink`"
        );
    }

    #[test]
    fn narrowest_subnet_chooses_interface() {
        let mut pool = pool("10.0.0.1", 1);
        let vip = pool.addresses[0];
        let mut member = NodeEligibility::default();
        let mut add = |interface: &str, net: &str| {
            member
                .interfaces
                .entry(interface.parse().unwrap())
                .or_default()
                .insert(net.parse().unwrap());
        };
        add("eth0", "10.0.0.7/8");
        add("eth1", "10.0.0.8/24");
        add("eth2", "10.0.0.9/24");
        add("eth3", "192.0.2.1/24");
        assert_eq!(interface_for(&pool, &member, vip).unwrap().as_str(), "eth1");
        pool.interfaces =
            vec!["eth9".parse().unwrap(), "eth3".parse().unwrap(), "eth2".parse().unwrap()];
        assert_eq!(interface_for(&pool, &member, vip).unwrap().as_str(), "eth2");
        pool.interfaces.pop();
        assert_eq!(interface_for(&pool, &member, vip).unwrap().as_str(), "eth3");
        assert_eq!(interface_for(&pool, &member, "fd00::1".parse().unwrap()), None);
    }

    #[test]
    fn spare_node_owns_only_as_last_resort() {
        let mut desired = cluster(&["a", "b", "c"]);
        desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 30));
        let ranking = Ranking::new(&desired);
        let mut members = everybody(&desired);
        let full = Arc::clone(&members["a"]);
        let mut spare = NodeEligibility::clone(&full);
        spare.spare.insert("web".parse().unwrap());
        members.insert(name("a"), Arc::new(spare.clone()));
        let placement = place(&desired, &ranking, &members);
        assert!((0..30).all(|vip| placement.owner(vip) != Some(&name("a"))));
        assert!(
            (0..30).all(|vip| placement.backups(vip).nth(1) == Some(&name("a"))),
            "the spare one comes last"
        );
        for node in ["b", "c"] {
            members.insert(name(node), Arc::new(spare.clone()));
        }
        let placement = place(&desired, &ranking, &members);
        assert_eq!(owners(&placement), owners(&place(&desired, &ranking, &everybody(&desired))));
    }

    #[test]
    fn preferred_nodes_go_first() {
        let mut desired = cluster(&["a", "b", "c", "w=0"]);
        let mut web = pool("10.0.0.1", 30);
        web.prefer = vec![name("w"), name("c"), name("b")];
        desired.pools.insert("web".parse().unwrap(), web);
        let ranking = Ranking::new(&desired);
        let placement = place(&desired, &ranking, &everybody(&desired));
        for vip in 0..30 {
            assert_eq!(placement.owner(vip), Some(&name("c")));
            assert_eq!(placement.backups(vip).cloned().collect::<Vec<_>>(), [name("b"), name("a")]);
        }
    }

    #[test]
    fn cordon_moves_only_the_nodes_vips() {
        let mut desired = cluster(&["a", "b", "c"]);
        desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 60));
        let before = owners_in(&desired, "web", &everybody(&desired));
        desired.nodes.get_mut("b").unwrap().cordon = true;
        for (vip, owner) in owners_in(&desired, "web", &everybody(&desired)) {
            assert_ne!(owner, Some(name("b")));
            assert!(owner == before[&vip] || before[&vip] == Some(name("b")));
        }
    }

    /// The owner is the first node that can carry all addresses. If there is none, it is the one
    /// that can carry most.
    #[test]
    fn together_pool_has_one_owner() {
        let mut desired = cluster(&["a", "b", "c"]);
        let mut web = pool("10.0.0.1", 3);
        web.addresses.push("fd00::1".parse().unwrap());
        web.together = true;
        desired.pools.insert("web".parse().unwrap(), web);
        let mut line: Vec<NodeName> = desired.nodes.keys().cloned().collect();
        line.sort_by_key(|node| Digest::of(format!("{node}#web").as_bytes()).0);

        let ranking = Ranking::new(&desired);
        let mut members = everybody(&desired);
        let placement = place(&desired, &ranking, &members);
        for vip in 0..4 {
            assert_eq!(placement.owner(vip), Some(&line[0]));
            assert_eq!(placement.backups(vip).cloned().collect::<Vec<_>>(), line[1..]);
        }

        // The first node lost IPv6, so the whole pool moves to the next.
        members.insert(line[0].clone(), Arc::new(member(&["10.0.0.9/24"])));
        let placement = place(&desired, &ranking, &members);
        assert!((0..4).all(|vip| placement.owner(vip) == Some(&line[1])));
        assert_eq!(
            placement.backups(0).cloned().collect::<Vec<_>>(),
            [line[2].clone(), line[0].clone()]
        );
        assert_eq!(placement.backups(3).cloned().collect::<Vec<_>>(), [line[2].clone()]);

        // No node can carry all addresses: the one that can carry most serves these, and no other
        // serves the rest.
        members.insert(line[1].clone(), Arc::new(member(&["fd00::9/64"])));
        members.insert(line[2].clone(), Arc::new(NodeEligibility::default()));
        let placement = place(&desired, &ranking, &members);
        assert!((0..3).all(|vip| placement.owner(vip) == Some(&line[0])));
        assert_eq!(placement.owner(3), None);
        assert_eq!(placement.backups(3).cloned().collect::<Vec<_>>(), [line[1].clone()]);
    }

    #[test]
    fn vips_are_sorted_and_found() {
        let mut desired = cluster(&["a"]);
        desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 2));
        desired.pools.insert("db".parse().unwrap(), pool("10.0.1.1", 2));
        let ranking = Ranking::new(&desired);
        let listed: Vec<String> =
            ranking.vips().iter().map(|r| format!("{} {}", r.pool, r.vip)).collect();
        assert_eq!(listed, ["db 10.0.1.1", "db 10.0.1.2", "web 10.0.0.1", "web 10.0.0.2"]);
        for (at, ranked) in ranking.vips().iter().enumerate() {
            assert_eq!(ranking.index_of(ranked.vip), Some(at));
        }
        assert_eq!(ranking.index_of("10.0.0.3".parse().unwrap()), None);
    }

    #[test]
    fn empty_input_has_no_owner() {
        let mut desired = cluster(&["w=0"]);
        desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 2));
        let mut empty = pool("10.0.0.9", 0);
        empty.together = true;
        desired.pools.insert("empty".parse().unwrap(), empty);
        let ranking = Ranking::new(&desired);
        let placement = place(&desired, &ranking, &everybody(&desired));
        assert_eq!(owners(&placement), [None, None]);
        assert_eq!(ranking.base(0), None);
        assert!(ranking.order(0).is_empty() && ranking.order(7).is_empty());
        assert_eq!(placement.owner(7), None);
    }

    #[test]
    fn threads_do_not_change_placement() {
        // The whole pool is large enough to be shared among threads; each VIP by itself is not.
        let nodes: Vec<String> = (0..60).map(|at| format!("n{at}={}", at % 4)).collect();
        let mut desired = cluster(&nodes.iter().map(String::as_str).collect::<Vec<_>>());
        desired.cluster.placement = PlacementMode::Rendezvous;
        desired.pools.insert("web".parse().unwrap(), pool("10.0.0.1", 2000));
        let many = owners_in(&desired, "web", &everybody(&desired));
        for (vip, owner) in many.iter().step_by(97) {
            desired.pools.get_mut("web").unwrap().addresses = vec![*vip];
            assert_eq!(owners_in(&desired, "web", &everybody(&desired))[vip], *owner);
        }
    }

    #[derive(Deserialize)]
    struct Case {
        title: String,
        placement: PlacementMode,
        nodes: BTreeMap<NodeName, u8>,
        pool: CasePool,
        live: BTreeSet<NodeName>,
        expected: Vec<Row>,
    }

    #[derive(Deserialize)]
    struct CasePool {
        name: String,
        addresses: BTreeSet<Vip>,
        prefer: Vec<NodeName>,
        together: bool,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Row {
        vip: Vip,
        order: Vec<NodeName>,
        base: Option<NodeName>,
        owner: Option<NodeName>,
        backups: Vec<NodeName>,
    }

    /// The vectors come from an independent implementation, `tests/vectors/placement.py`.
    #[test]
    fn placement_matches_independent_implementation() {
        let cases: Vec<Case> =
            serde_json::from_str(include_str!("../../../tests/vectors/placement.json")).unwrap();
        assert!(cases.len() >= 13);
        for case in cases {
            let nodes: Vec<String> =
                case.nodes.iter().map(|(name, weight)| format!("{name}={weight}")).collect();
            let mut desired = cluster(&nodes.iter().map(String::as_str).collect::<Vec<_>>());
            desired.cluster.placement = case.placement;
            let mut web = pool("10.0.0.1", 0);
            web.addresses = case.pool.addresses.into_iter().collect();
            web.prefer = case.pool.prefer;
            web.together = case.pool.together;
            desired.pools.insert(case.pool.name.parse().unwrap(), web);

            let mut members = everybody(&desired);
            members.retain(|node, _| case.live.contains(node));
            let ranking = Ranking::new(&desired);
            let placement = place(&desired, &ranking, &members);
            for row in case.expected {
                let vip = ranking.index_of(row.vip).unwrap();
                let found = Row {
                    vip: row.vip,
                    order: ranking
                        .order(vip)
                        .iter()
                        .map(|node| ranking.nodes()[usize::from(*node)].clone())
                        .collect(),
                    base: ranking.base(vip).cloned(),
                    owner: placement.owner(vip).cloned(),
                    backups: placement.backups(vip).cloned().collect(),
                };
                assert_eq!(found, row, "{}", case.title);
            }
        }
    }
}
