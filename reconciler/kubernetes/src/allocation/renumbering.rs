//! Moves a Service whose address has left the pools, and moves it back if that address returns.

use std::collections::BTreeSet;

use super::choice::Supply;
use super::decide;
use crate::events::{Notice, Reason};
use crate::objects::{Family, Service};
use rendezvip_types::vip::Vip;

/// Puts the former addresses of a displaced Service into `kept`, as far as the pools have them
/// again, and returns them. Call this for all Services before any of them chooses.
///
/// A node that may not renumber only keeps other Services away from those addresses.
pub(super) fn bring_back<'a>(
    supply: &mut Supply<'a>,
    service: &'a Service,
    kept: &mut Vec<Vip>,
) -> Vec<Vip> {
    let mandate = &supply.restrictions.mandate;
    let former = supply.ledger.displaced_from(&service.name, mandate.now);
    let mut returned = Vec::new();
    for &family in &service.families {
        let of_family = former.iter().copied().filter(|vip| Family::of(*vip) == family);
        // A Service only goes back in time. After a revert, the addresses that follow its present
        // one in the list are those that the typo gave it.
        let mut earlier = of_family.take_while(|vip| !service.addresses.contains(vip));
        let Some(vip) = earlier.find(|vip| supply.may_return(service, *vip)) else { continue };
        supply.holders.add(service, [vip]);
        if mandate.objection(supply.ledger, service).is_none() {
            kept.retain(|other| Family::of(*other) != family);
            kept.push(vip);
            kept.sort_by_key(|vip| service.rank_of_family(*vip));
            returned.push(vip);
        }
    }
    returned
}

/// The addresses of a Service that has `kept` so far, of which no pool has `first_lost`.
///
/// An address without a replacement stays in the status, so that an empty or a full pool renumbers
/// nothing. Only a Service that requests its address becomes pending.
pub(super) fn replace_lost(
    supply: &Supply<'_>,
    service: &Service,
    kept: Vec<Vip>,
    first_lost: Vip,
    awaited: &BTreeSet<Vip>,
) -> (Vec<Vip>, Option<Notice>) {
    let explain = |reason, cause: &str| {
        let message = format!("{first_lost} is in no pool with `services`, and {cause}");
        Some(Notice::new(reason, message))
    };
    if let Some(objection) = supply.restrictions.mandate.objection(supply.ledger, service) {
        return (kept, explain(Reason::AnnounceFailed, &objection));
    }

    let (in_pools, lost): (Vec<Vip>, Vec<Vip>) =
        kept.into_iter().partition(|vip| supply.pool_of(*vip).is_some());
    let (mut addresses, mut problem) = decide(supply, service, in_pools, awaited);
    let is_incomplete = addresses.is_empty()
        || (service.requires_all_families && addresses.len() < service.families.len());
    if is_incomplete && service.valid_request().is_empty() {
        let families: Vec<Family> = addresses.iter().copied().map(Family::of).collect();
        addresses.extend(lost.into_iter().filter(|vip| !families.contains(&Family::of(*vip))));
        if let Some(shortage) = problem.take() {
            problem = explain(Reason::AllocationFailed, &shortage.message);
        }
    }
    addresses.sort_by_key(|vip| service.rank_of_family(*vip));
    (addresses, problem)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::super::{Restrictions, plan};
    use super::*;
    use crate::fixture::{by_name, pool, service, vips};
    use crate::ledger::{Ledger, RETURN_WITHIN_SECONDS};
    use crate::objects::Services;
    use rendezvip_agent::kubernetes::protocol::ServicePool;
    use rendezvip_membership::protocol::LastChange;
    use rendezvip_types::digest::Digest;
    use rendezvip_types::phrase::some;

    const FIRST: &str = "10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4";
    const TYPO: &str = "10.0.1.1 10.0.1.2 10.0.1.3 10.0.1.4";

    /// An API server, and the allocator of one node.
    #[derive(Default)]
    struct Cluster {
        services: Services,
        ledger: Ledger,
        pools: Vec<ServicePool>,
        restrictions: Restrictions,
        problems: BTreeMap<String, Notice>,
    }

    impl Cluster {
        fn new(services: &[Service]) -> Self {
            let mut cluster = Self { services: by_name(services), ..Self::default() };
            cluster.commit(FIRST);
            cluster
        }

        /// The Services `a`, `b` and `c`, in another order than the addresses of a new pool.
        fn of_three() -> Self {
            Self::new(&[
                service("a", "10.0.0.3"),
                service("b", "10.0.0.1"),
                service("c", "10.0.0.2"),
            ])
        }

        fn commit(&mut self, addresses: &str) -> Vec<String> {
            let at = self.restrictions.mandate.manifests.at + 1;
            self.run(addresses, at)
        }

        /// Allocates with manifests that took effect `at`. Returns each Service's addresses.
        fn run(&mut self, addresses: &str, at: u64) -> Vec<String> {
            self.pools = vec![pool("lan", addresses)];
            let mandate = &mut self.restrictions.mandate;
            mandate.manifests = LastChange { at, generation: Digest::of(addresses.as_bytes()) };
            mandate.own_writes.clear();
            self.settle()
        }

        fn settle(&mut self) -> Vec<String> {
            for round in 0..4 {
                let plan = plan(&self.pools, &self.services, &self.ledger, &self.restrictions);
                assert!(round < 3 || (plan.writes.is_empty() && plan.ledger == self.ledger));
                self.ledger = plan.ledger;
                self.problems = plan.problems;
                for write in plan.writes {
                    self.set_status(&write.service.name, write.addresses.clone());
                    if !write.lost.is_empty() {
                        let name = write.service.name.clone();
                        self.restrictions.mandate.own_writes.insert(name, write);
                    }
                }
            }
            let words = |it: &Arc<Service>| some(&it.addresses, 2);
            self.services.values().map(words).collect()
        }

        fn set_status(&mut self, name: &str, addresses: Vec<Vip>) {
            let service = Arc::make_mut(self.services.get_mut(name).unwrap());
            service.addresses = addresses;
            service.version.push('+');
        }

        fn add(&mut self, service: Service) {
            self.services.insert(service.name.clone(), Arc::new(service));
        }

        #[track_caller]
        fn assert_problem(&self, name: &str, words: &str) {
            let message = &self.problems[&format!("shop/{name}")].message;
            assert!(message.contains(words), "{message}");
        }
    }

    const ORIGINAL: [&str; 3] = ["10.0.0.3", "10.0.0.1", "10.0.0.2"];

    #[test]
    fn revert_restores_every_address() {
        let mut cluster = Cluster::of_three();
        assert_eq!(cluster.commit(TYPO), ["10.0.1.1", "10.0.1.2", "10.0.1.3"]);
        assert!(cluster.problems.is_empty());
        cluster.commit("10.0.2.1 10.0.2.2 10.0.2.3");
        assert_eq!(cluster.commit(FIRST), ORIGINAL);
        assert_eq!(cluster.commit(&format!("{FIRST} {TYPO}")), ORIGINAL);
    }

    /// The Service's new address stays valid, so only the ledger brings it back.
    #[test]
    fn shortened_range_is_reverted_within_a_day() {
        for (delay, expected) in [(1, "10.0.0.1"), (RETURN_WITHIN_SECONDS, "10.0.0.4")] {
            let mut cluster = Cluster::of_three();
            assert_eq!(cluster.commit("10.0.0.2 10.0.0.3 10.0.0.4")[1], "10.0.0.4");
            cluster.restrictions.mandate.now += delay;
            assert_eq!(cluster.commit(FIRST), ["10.0.0.3", expected, "10.0.0.2"]);
        }
    }

    #[test]
    fn typo_after_a_planned_change_is_reverted() {
        let mut cluster = Cluster::of_three();
        let planned = cluster.commit(TYPO);
        assert_ne!(cluster.commit("10.0.1.2 10.0.1.3 10.0.1.4"), planned);
        assert_eq!(cluster.commit(TYPO), planned);
    }

    #[test]
    fn returning_service_goes_before_a_request() {
        let mut cluster = Cluster::of_three();
        cluster.commit(TYPO);
        cluster.add(Service { requested: Ok(vips("10.0.0.1")), ..service("d", "") });
        assert_eq!(cluster.commit(FIRST)[..3], ORIGINAL);
        cluster.assert_problem("d", "is used by shop/b");
    }

    #[test]
    fn later_request_ends_the_way_back() {
        let mut cluster = Cluster::of_three();
        cluster.commit("10.0.0.2 10.0.0.3 10.0.0.4");
        Arc::make_mut(cluster.services.get_mut("shop/b").unwrap()).requested = Ok(vips("10.0.0.4"));
        assert_eq!(cluster.commit(FIRST)[1], "10.0.0.4");
    }

    #[test]
    fn requested_address_is_not_replaced() {
        let fixed = Service { requested: Ok(vips("10.0.0.2")), ..service("a", "") };
        let mut cluster = Cluster::new(&[fixed]);
        assert_eq!(cluster.commit(TYPO), [""]);
        cluster.assert_problem("a", "10.0.0.2 is in no pool");
        assert_eq!(cluster.commit(FIRST), ["10.0.0.2"]);
    }

    #[test]
    fn address_stays_without_a_replacement() {
        let mut cluster = Cluster::of_three();
        assert_eq!(cluster.commit(""), ORIGINAL);
        assert_eq!(cluster.commit("10.0.1.1"), ["10.0.1.1", "10.0.0.1", "10.0.0.2"]);
        cluster.assert_problem(
            "b",
            "10.0.0.1 is in no pool with `services`, and pool lan has no free",
        );
    }

    #[test]
    fn only_the_lost_family_changes() {
        let both = Service {
            families: vec![Family::V4, Family::V6],
            requires_all_families: true,
            ..service("a", "10.0.0.1 fd00::2")
        };
        let mut cluster = Cluster { services: by_name(&[both]), ..Cluster::default() };
        assert_eq!(cluster.commit("10.0.1.1 fd00::1 fd00::2"), ["10.0.1.1, fd00::2"]);
        assert_eq!(cluster.commit("10.0.1.1"), ["10.0.1.1, fd00::2"]);
        cluster.assert_problem("a", "fd00::2 is in no pool");
        assert_eq!(cluster.commit("10.0.0.1 10.0.1.1 fd00::2"), ["10.0.0.1, fd00::2"]);
    }

    #[test]
    fn sharers_move_and_return_together() {
        let sharer = |name: &str| Service {
            sharing_key: Some("key".to_owned()),
            ports: [format!("TCP/{name}")].into(),
            ..service(name, "10.0.0.2")
        };
        let mut cluster = Cluster::new(&[sharer("a"), sharer("b")]);
        assert_eq!(cluster.commit("10.0.0.3 10.0.0.4"), ["10.0.0.3"; 2]);
        assert_eq!(cluster.commit(FIRST), ["10.0.0.2"; 2]);
    }

    #[test]
    fn earlier_manifests_renumber_nothing() {
        let mut cluster = Cluster::of_three();
        let renumbered = cluster.run(TYPO, 5);
        assert_eq!(cluster.run(FIRST, 1), renumbered);
        cluster.assert_problem("a", "later manifests");
        assert_eq!(cluster.run(FIRST, 6), ORIGINAL);
        assert_eq!(cluster.run(TYPO, 5), ORIGINAL);
    }

    /// Only another node ran the typo, so the revert changes nothing on this one.
    #[test]
    fn manifests_of_all_nodes_prevail() {
        let mut cluster = Cluster::of_three();
        let renumbered = cluster.run(TYPO, 5);
        assert_eq!(cluster.run(FIRST, 1), renumbered);
        cluster.restrictions.mandate.is_unanimous = true;
        assert_eq!(cluster.settle(), ORIGINAL);
        cluster.restrictions.mandate.is_unanimous = false;
        assert_eq!(cluster.run(TYPO, 5), ORIGINAL);
    }

    #[test]
    fn earlier_manifests_give_no_former_address_away() {
        let mut cluster = Cluster::of_three();
        cluster.run(TYPO, 5);
        cluster.add(service("d", ""));
        cluster.add(service("e", ""));
        assert_eq!(cluster.run(FIRST, 1)[3..], ["10.0.0.4", ""]);
        assert_eq!(cluster.run(FIRST, 6)[..3], ORIGINAL);
    }

    /// The later manifests have only added an address.
    #[test]
    fn earlier_manifests_spare_a_new_service() {
        let mut cluster = Cluster::of_three();
        cluster.add(service("d", ""));
        assert_eq!(cluster.run(&format!("10.0.0.0 {FIRST}"), 5)[3], "10.0.0.0");
        assert_eq!(cluster.run(FIRST, 1)[3], "10.0.0.0");
    }

    #[test]
    fn earlier_version_prevents_renumbering() {
        let mut cluster = Cluster::of_three();
        cluster.restrictions.mandate.outdated_nodes.insert("there".to_owned());
        assert_eq!(cluster.commit(TYPO), ORIGINAL);
        cluster.assert_problem("a", "upgraded there");
    }

    #[test]
    fn other_controller_gets_the_last_word() {
        let mut cluster = Cluster::of_three();
        cluster.commit(TYPO);
        cluster.set_status("shop/a", vips("10.9.0.1"));
        assert_eq!(cluster.settle()[0], "10.9.0.1");
        cluster.assert_problem("a", "another load balancer");
        let recreated =
            Service { uid: "new".to_owned(), version: "9".to_owned(), ..service("a", "10.9.0.1") };
        cluster.add(recreated);
        assert_eq!(cluster.settle()[0], "10.0.1.1");
    }
}
