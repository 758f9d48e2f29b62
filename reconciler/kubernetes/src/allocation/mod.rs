//! Decides the addresses of all Services, as a pure function of the pools, the Services, the
//! ledger and the restrictions.

mod choice;
mod order;
#[cfg(test)]
mod races;
mod restrictions;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::events::{Notice, Reason};
use crate::ledger::Ledger;
use crate::objects::{Family, Service, Services};
use choice::{Supply, check_admission};
pub(crate) use order::Order;
use rendezvip_agent::kubernetes::protocol::ServicePool;
use rendezvip_types::vip::Vip;
pub(crate) use restrictions::{BLOCKED, Restrictions};
use sharing::Holders;

/// The outcome of an allocation.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The ledger to store before any status is written.
    pub ledger: Ledger,
    pub writes: Vec<Write>,
    /// Why Services lack what they request, by name.
    pub problems: BTreeMap<String, Notice>,
}

/// New addresses for the status of a Service.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub service: Arc<Service>,
    pub addresses: Vec<Vip>,
    /// The new ones among `addresses` that the allocator picked freely.
    pub picked: Vec<Vip>,
    pub pool: Option<String>,
}

/// Allocates. `services` must be a complete list.
pub(crate) fn plan(
    pools: &[ServicePool],
    services: &Services,
    ledger: &Ledger,
    restrictions: &Restrictions,
) -> Plan {
    let mut holders = Holders::default();
    for service in services.values() {
        holders.add(service, ledger.occupied_by(service));
    }
    let mut supply = Supply::new(pools, ledger, restrictions, holders);
    let mut queue = valid_addresses(&supply, services);
    // Services that accept any address choose last, and among them new names after returning ones.
    queue.sort_by_cached_key(|(service, kept)| {
        let is_new = kept.is_empty() && ledger.former_addresses(&service.name).is_empty();
        (service.valid_request().is_empty(), is_new)
    });
    let mut awaited: BTreeSet<Vip> = BTreeSet::new();
    for (service, kept) in &queue {
        awaited.extend(service.valid_request().iter().filter(|vip| !kept.contains(vip)));
    }

    let mut plan = Plan::default();
    let mut targets = BTreeMap::new();
    for (service, kept) in queue {
        let (mut addresses, problem) = match supply.node_address(service) {
            Some(of_node) => replace_node_addresses(&supply, service, of_node),
            None => decide(&supply, service, kept, &awaited),
        };
        replace_rejected(&supply, service, &mut addresses);
        if let Some(problem) = problem {
            plan.problems.insert(service.name.clone(), problem);
        }
        if addresses != service.addresses {
            let mut picked = addresses.clone();
            picked.retain(|vip| supply.is_arbitrary(service, *vip));
            supply.holders.add(service, addresses.clone());
            targets.insert(&service.name, addresses.clone());
            let pool = addresses.first().and_then(|vip| supply.pool_of(*vip));
            let pool = pool.map(|pool| pool.name.clone());
            plan.writes.push(Write { service: service.clone(), addresses, picked, pool });
        }
    }
    plan.ledger = ledger.next(services.values().map(|service| {
        (&**service, targets.get(&service.name).unwrap_or(&service.addresses).as_slice())
    }));
    plan
}

/// Our Services, oldest first, with the addresses of their status that they may keep.
///
/// Of two Services that cannot share an address, the one with a reservation keeps it. Otherwise the
/// one that changed last has caused the conflict, and loses the address.
fn valid_addresses<'a>(
    supply: &Supply<'_>,
    services: &'a Services,
) -> Vec<(&'a Arc<Service>, Vec<Vip>)> {
    let mut ours: Vec<&Arc<Service>> = services.values().filter(|it| it.is_ours).collect();
    ours.sort_by_cached_key(|service| {
        let has_reserved =
            supply.reserved_for(service).iter().any(|vip| service.addresses.contains(vip));
        // Versions are the revisions of etcd. If a server has other ones, the age decides.
        (!has_reserved, service.version.parse::<u64>().ok(), service.created)
    });
    let mut winners = Holders::default();
    let mut valid = Vec::new();
    for service in ours {
        let mut kept = service.addresses.clone();
        kept.retain(|vip| {
            service.families.contains(&Family::of(*vip)) && winners.admit(service, *vip).is_ok()
        });
        winners.add(service, kept.clone());
        valid.push((service, kept));
    }
    valid.sort_by(|(a, _), (b, _)| a.created.cmp(&b.created).then(a.name.cmp(&b.name)));
    valid
}

/// The addresses of one Service. `awaited` are those that Services request and do not have.
fn decide(
    supply: &Supply<'_>,
    service: &Service,
    kept: Vec<Vip>,
    awaited: &BTreeSet<Vip>,
) -> (Vec<Vip>, Option<Notice>) {
    if meets_request(supply, service, &kept) {
        return add_missing_family(supply, service, kept);
    }
    match supply.choose(service) {
        Ok(addresses) => add_missing_family(supply, service, addresses),
        Err(reason) => {
            // A mistyped request must not take a Service down. But two Services that swap their
            // addresses would wait for each other forever.
            let request = service.valid_request();
            let is_in_the_way = request.iter().any(|vip| is_being_vacated(supply, *vip))
                && kept.iter().any(|vip| awaited.contains(vip) && !request.contains(vip));
            let addresses = if is_in_the_way { Vec::new() } else { kept };
            (addresses, Some(Notice::new(Reason::AllocationFailed, reason)))
        }
    }
}

/// The addresses of a Service in whose status another load balancer has left those of the Nodes.
fn replace_node_addresses(
    supply: &Supply<'_>,
    service: &Service,
    of_node: Vip,
) -> (Vec<Vip>, Option<Notice>) {
    // The annotation outlasts the status that an allocator wrote. So all nodes see that the other
    // controller still runs, and none starts an endless exchange of writes with it.
    let reason = if service.allocated_from.is_some() {
        format!(
            "another load balancer wrote {of_node}, a Node's address, over the assigned one; turn \
             it off (k3s: `--disable servicelb`), and run `{}`",
            service.clear_command()
        )
    } else {
        match supply.choose(service) {
            Ok(addresses) => return add_missing_family(supply, service, addresses),
            Err(reason) => reason,
        }
    };
    (service.addresses.clone(), Some(Notice::new(Reason::AllocationFailed, reason)))
}

/// Replaces each rejected address for which its pool has a better one.
fn replace_rejected(supply: &Supply<'_>, service: &Service, addresses: &mut [Vip]) {
    for vip in addresses {
        if supply.is_rejected(*vip)
            && let Some(pool) = supply.pool_of(*vip)
            && check_admission(service, pool).is_ok()
            && let Ok(better) = supply.choose_in(pool, service, Family::of(*vip))
        {
            *vip = better;
        }
    }
}

/// Whether a Service that has this address requests another one.
fn is_being_vacated(supply: &Supply<'_>, vip: Vip) -> bool {
    let mut requests = supply.holders.of(vip).map(Service::valid_request);
    requests.any(|request| !request.is_empty() && !request.contains(&vip))
}

fn meets_request(supply: &Supply<'_>, service: &Service, kept: &[Vip]) -> bool {
    let Some(&first) = kept.first() else { return false };
    if supply.reserved_for(service).iter().any(|vip| kept.contains(vip)) {
        return true;
    }
    let Ok(requested) = &service.requested else { return false };
    // A commit that takes an address out of its pool must not renumber the Service. Its annotation
    // may have the pool's former name, or `kubectl replace` may have dropped it.
    let has_requested_pool = service.requested_pool.as_ref().is_none_or(|name| {
        service.allocated_from.as_ref() == Some(name)
            || supply.pool_of(first).is_none_or(|pool| pool.name == *name)
    });
    has_requested_pool && requested.iter().all(|vip| kept.contains(vip))
}

/// Completes a dual-stack Service from the pool of its first address.
fn add_missing_family(
    supply: &Supply<'_>,
    service: &Service,
    mut addresses: Vec<Vip>,
) -> (Vec<Vip>, Option<Notice>) {
    let is_missing = |family: &Family| addresses.iter().all(|vip| Family::of(*vip) != *family);
    let missing = service.families.iter().copied().find(is_missing);
    let pool = addresses.first().and_then(|vip| supply.pool_of(*vip));
    let (Some(family), Some(pool)) = (missing, pool) else { return (addresses, None) };
    if !service.may_use(pool) {
        return (addresses, None);
    }
    match check_admission(service, pool).and_then(|()| supply.choose_in(pool, service, family)) {
        Ok(vip) => {
            addresses.push(vip);
            (addresses, None)
        }
        Err(reason) => (addresses, Some(Notice::new(Reason::AdditionalAssignFailed, reason))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{by_name, pool, service, vips};
    use rendezvip_agent::kubernetes::protocol::Flaw;
    use rendezvip_manifest::selector::{Selector, Term};

    fn lan() -> Vec<ServicePool> {
        vec![pool("lan", "10.0.0.1 10.0.0.2 10.0.0.3")]
    }

    fn requesting(addresses: &str, service: Service) -> Service {
        Service { requested: Ok(vips(addresses)), ..service }
    }

    fn sharing(name: &str, addresses: &str) -> Service {
        let ports = [format!("TCP/{name}")].into();
        Service { sharing_key: Some("key".to_owned()), ports, ..service(name, addresses) }
    }

    fn settle(pools: &[ServicePool], services: &[Service], ledger: &mut Ledger) -> Vec<String> {
        settle_with(pools, services, ledger, &Restrictions::default())
    }

    fn restricted(restrictions: &Restrictions, services: &[Service]) -> Vec<String> {
        settle_with(&lan(), services, &mut Ledger::default(), restrictions)
    }

    /// Allocates until nothing changes. Returns each Service's addresses and problem, by name.
    fn settle_with(
        pools: &[ServicePool],
        services: &[Service],
        ledger: &mut Ledger,
        restrictions: &Restrictions,
    ) -> Vec<String> {
        let mut services = by_name(services);
        let mut problems = BTreeMap::new();
        for round in 0..4 {
            let plan = plan(pools, &services, ledger, restrictions);
            assert!(round < 3 || plan.writes.is_empty());
            *ledger = plan.ledger;
            problems = plan.problems;
            for write in plan.writes {
                let service = Arc::make_mut(services.get_mut(&write.service.name).unwrap());
                service.addresses = write.addresses;
                service.allocated_from = write.pool;
                service.version.push('+');
            }
        }
        let describe = |service: &Arc<Service>| {
            let addresses = service.addresses.iter().map(ToString::to_string);
            let problem = problems.get(&service.name).map(|it| format!("({})", it.message));
            addresses.chain(problem).collect::<Vec<_>>().join(" ")
        };
        services.values().map(describe).collect()
    }

    fn allocate(pools: &[ServicePool], services: &[Service]) -> Vec<String> {
        settle(pools, services, &mut Ledger::default())
    }

    #[test]
    fn statuses_and_requests_go_first() {
        let foreign = Service { is_ours: false, ..service("d", "10.0.0.3") };
        let asking = requesting("10.0.0.1", service("b", ""));
        assert_eq!(
            allocate(&lan(), &[service("a", ""), asking, service("c", "10.0.0.2"), foreign]),
            [
                "(pool lan has no free IPv4 address; add addresses to it)",
                "10.0.0.1",
                "10.0.0.2",
                "10.0.0.3"
            ]
        );
    }

    #[test]
    fn released_address_waits_for_its_name() {
        let mut ledger = Ledger::default();
        let mut only = |name| settle(&lan(), &[service(name, "")], &mut ledger).remove(0);
        assert_eq!([only("a"), only("b"), only("a")], ["10.0.0.1", "10.0.0.2", "10.0.0.1"]);
        assert_eq!([only("c"), only("d")], ["10.0.0.3", "10.0.0.2"]);
    }

    #[test]
    fn reservation_keeps_others_out() {
        let mut pools = lan();
        pools[0].rules.reserve.insert(vips("10.0.0.1")[0], "shop/web".to_owned());
        let others = [service("a", ""), requesting("10.0.0.1", service("b", ""))];
        assert_eq!(
            allocate(&pools, &others),
            ["10.0.0.2", "(10.0.0.1 is reserved for shop/web; request another address)"]
        );
        assert_eq!(allocate(&pools, &[requesting("10.0.0.3", service("web", ""))]), ["10.0.0.1"]);
        assert_eq!(allocate(&pools, &[service("web", "10.0.0.3")]), ["10.0.0.3"]);
    }

    fn internal(service: Service) -> Service {
        Service { labels: [("exposure".into(), "internal".into())].into(), ..service }
    }

    /// An open pool, and one for the label of [`internal`] that comes later by its name.
    fn open_and_private() -> Vec<ServicePool> {
        let mut private = pool("private", "10.0.9.1 fd00::1");
        let term = Term::equal("exposure".into(), "internal".into());
        private.rules.selectors.insert(Selector([term].into()));
        vec![pool("open", "10.0.0.1 10.0.0.2"), private]
    }

    #[test]
    fn selected_service_gets_no_open_pool() {
        let mut pools = open_and_private();
        pools[0].rules.priority = Some(1);
        let asking = Service { requested_pool: Some("open".into()), ..internal(service("c", "")) };
        let [a, b] = ["a", "b"].map(|name| internal(service(name, "")));
        let found = allocate(&pools, &[a, b, asking, service("d", "")]);
        assert_eq!([&found[0], &found[2], &found[3]], ["10.0.9.1", "10.0.0.1", "10.0.0.2"]);
        assert!(found[1].contains("pool private has no free") && found[1].contains("pool open"));
    }

    #[test]
    fn request_needs_the_label() {
        let by_name = Service { requested_pool: Some("private".into()), ..service("a", "") };
        let by_address = requesting("10.0.9.1", service("b", ""));
        for problem in allocate(&open_and_private(), &[by_name, by_address]) {
            assert!(problem.starts_with("(pool private") && problem.contains("exposure=internal"));
        }
    }

    #[test]
    fn sharer_needs_the_label_too() {
        let both = [internal(sharing("a", "")), sharing("b", "")];
        assert_eq!(allocate(&open_and_private(), &both), ["10.0.9.1", "10.0.0.1"]);
    }

    #[test]
    fn labels_count_only_for_a_new_address() {
        let pools = open_and_private();
        let mut ledger = Ledger::default();
        let mut only = |service| settle(&pools, &[service], &mut ledger).remove(0);
        assert_eq!(only(service("a", "10.0.9.1")), "10.0.9.1");
        let families = vec![Family::V4, Family::V6];
        let dual = only(Service { families, ..service("a", "10.0.9.1") });
        assert!(dual.starts_with("10.0.9.1 (pool private selects"), "{dual}");
        assert_eq!(only(Service { uid: "2".into(), ..service("a", "") }), "10.0.0.1");
        assert_eq!(only(internal(service("a", "10.0.0.1"))), "10.0.0.1");
        assert_eq!(only(internal(Service { uid: "3".into(), ..service("a", "") })), "10.0.9.1");
    }

    #[test]
    fn lowest_priority_goes_first() {
        let mut pools = [pool("a", "10.0.0.1"), pool("b", "10.0.0.2"), pool("c", "10.0.0.3")];
        pools[0].rules.namespaces.insert("shop".to_owned());
        pools[1].rules.priority = Some(100);
        pools[2].rules.priority = Some(1);
        let services = ["x", "y", "z"].map(|name| service(name, ""));
        assert_eq!(allocate(&pools, &services), ["10.0.0.3", "10.0.0.2", "10.0.0.1"]);
        assert_eq!(allocate(&pools, &[service("x", "10.0.0.1")]), ["10.0.0.1"]);
    }

    #[test]
    fn pools_choose_their_services() {
        let mut pools = [
            pool("bank", "10.0.1.1"),
            pool("manual", "10.0.2.1"),
            pool("open", "10.0.3.1"),
            pool("shop", "10.0.4.1"),
        ];
        pools[0].rules.namespaces.insert("bank".to_owned());
        pools[1].rules.auto_assign = false;
        pools[3].rules.namespaces.insert("shop".to_owned());
        let manual = Service { requested_pool: Some("manual".to_owned()), ..service("c", "") };
        let stranger = requesting("10.0.1.1", service("d", ""));
        assert_eq!(
            allocate(&pools, &[service("a", ""), service("b", ""), manual, stranger]),
            [
                "10.0.4.1",
                "10.0.3.1",
                "10.0.2.1",
                "(pool bank does not list namespace shop; list it)"
            ]
        );
    }

    #[test]
    fn shrunk_pool_renumbers_nobody() {
        let name = Some("lan".to_owned());
        let named = Service {
            requested_pool: name.clone(),
            allocated_from: name,
            ..service("b", "10.9.0.2")
        };
        assert_eq!(allocate(&lan(), &[service("a", "10.9.0.1"), named]), ["10.9.0.1", "10.9.0.2"]);
    }

    #[test]
    fn renamed_pool_renumbers_nobody() {
        let name = Some("old".to_owned());
        let named = Service {
            requested_pool: name.clone(),
            allocated_from: name,
            ..service("b", "10.0.0.2")
        };
        assert_eq!(allocate(&lan(), &[named]), ["10.0.0.2"]);
    }

    #[test]
    fn stranded_address_meets_a_pool_request() {
        for allocated_from in [None, Some("old".to_owned())] {
            let requested_pool = Some("lan".to_owned());
            let named = Service { requested_pool, allocated_from, ..service("b", "10.9.0.2") };
            assert_eq!(allocate(&lan(), &[named]), ["10.9.0.2"]);
        }
    }

    #[test]
    fn request_for_another_pool_renumbers() {
        let pools = [pool("lan", "10.0.0.1"), pool("public", "10.0.1.1")];
        let named = Service {
            requested_pool: Some("public".to_owned()),
            allocated_from: Some("lan".to_owned()),
            ..service("a", "10.0.0.1")
        };
        assert_eq!(allocate(&pools, &[named]), ["10.0.1.1"]);
    }

    #[test]
    fn request_outside_the_pools_keeps_its_status() {
        let fixed = requesting("10.9.0.1", service("a", "10.9.0.1"));
        assert_eq!(allocate(&lan(), &[fixed]), ["10.9.0.1"]);
    }

    #[test]
    fn emptied_status_keeps_the_working_family() {
        let pools = [pool("lan", "10.0.1.1 fd00::1 fd00::2")];
        let both = |addresses| Service {
            families: vec![Family::V4, Family::V6],
            ..service("a", addresses)
        };
        let mut ledger = Ledger::default();
        assert_eq!(settle(&pools, &[both("10.0.0.1 fd00::2")], &mut ledger), ["10.0.0.1 fd00::2"]);
        let emptied = Service { version: "2".to_owned(), ..both("") };
        assert_eq!(settle(&pools, &[emptied], &mut ledger), ["10.0.1.1 fd00::2"]);
    }

    #[test]
    fn impossible_request_keeps_the_address() {
        assert_eq!(
            allocate(&lan(), &[requesting("10.9.0.1", service("a", "10.0.0.1"))]),
            ["10.0.0.1 (10.9.0.1 is in no pool with `services`; add it to one)"]
        );
    }

    #[test]
    fn services_can_swap_addresses() {
        let a = requesting("10.0.0.2", service("a", "10.0.0.1"));
        let b = requesting("10.0.0.1", service("b", "10.0.0.2"));
        assert_eq!(allocate(&lan(), &[a, b]), ["10.0.0.2", "10.0.0.1"]);
    }

    #[test]
    fn older_service_wins_a_duplicate() {
        let younger = Service { created: 9, ..service("a", "10.0.0.1") };
        let both = [younger, service("b", "10.0.0.1")];
        assert_eq!(allocate(&lan(), &both), ["10.0.0.2", "10.0.0.1"]);
    }

    /// Two Services shared an address, until an edit of the older one ended that.
    #[test]
    fn edit_renumbers_only_its_own_service() {
        let edited = Service { version: "10".to_owned(), ..service("a", "10.0.0.1") };
        let other = Service { created: 9, version: "9".to_owned(), ..service("b", "10.0.0.1") };
        let both = [edited, other];
        let mut pools = lan();
        assert_eq!(allocate(&pools, &both), ["10.0.0.2", "10.0.0.1"]);
        pools[0].rules.reserve.insert(vips("10.0.0.1")[0], "shop/a".to_owned());
        assert_eq!(allocate(&pools, &both), ["10.0.0.1", "10.0.0.2"]);
    }

    #[test]
    fn mistyped_request_yields_to_nobody() {
        let mistyped = requesting("10.9.0.1", service("a", "10.0.0.1"));
        let waiting = requesting("10.0.0.1", service("b", ""));
        assert!(allocate(&lan(), &[mistyped, waiting])[0].starts_with("10.0.0.1 ("));
    }

    #[test]
    fn closed_pool_gives_no_second_family() {
        let mut pools = [pool("bank", "10.0.0.1 fd00::1")];
        pools[0].rules.namespaces.insert("bank".to_owned());
        let half = Service { families: vec![Family::V4, Family::V6], ..service("a", "10.0.0.1") };
        assert_eq!(allocate(&pools, &[half]), ["10.0.0.1"]);
    }

    /// Another controller allocated while the ledger had a claim that was never written.
    #[test]
    fn stale_ledger_yields_to_statuses() {
        let mut ledger = plan(
            &lan(),
            &by_name(&[service("a", "")]),
            &Ledger::default(),
            &Restrictions::default(),
        )
        .ledger;
        let both = [service("a", ""), service("b", "10.0.0.1")];
        assert_eq!(settle(&lan(), &both, &mut ledger), ["10.0.0.2", "10.0.0.1"]);
    }

    #[test]
    fn sharing_follows_the_rules_of_metallb() {
        let key = Some("dns".to_owned());
        let tcp = Service { sharing_key: key.clone(), ..service("a", "10.0.0.2") };
        let udp =
            Service { sharing_key: key, ports: ["UDP/80".to_owned()].into(), ..service("b", "") };
        let shares = |second| allocate(&lan(), &[tcp.clone(), second])[1] == "10.0.0.2";
        let other_pods = Service { selector: "other".to_owned(), ..udp.clone() };
        assert!(shares(other_pods.clone()));
        assert!(shares(Service { is_local: true, ..udp.clone() }));
        assert!(!shares(Service { is_local: true, ..other_pods }));
        assert!(!shares(Service { ports: tcp.ports.clone(), ..udp.clone() }));
        assert!(!shares(requesting("10.0.0.2", Service { sharing_key: None, ..udp })));
    }

    #[test]
    fn both_families_come_from_one_pool() {
        let prefer = Service { families: vec![Family::V6, Family::V4], ..service("a", "") };
        let require = Service { requires_all_families: true, ..prefer.clone() };
        let half = Service { addresses: vips("10.0.1.1"), ..prefer.clone() };
        let pools =
            [pool("four", "10.0.0.1"), pool("six", "fd00::1"), pool("two", "10.0.1.1 fd01::1")];
        let prefer = [prefer];
        assert_eq!(allocate(&pools, &prefer), ["fd01::1 10.0.1.1"]);
        assert_eq!(
            allocate(&pools[..2], &prefer),
            ["fd00::1 (pool six has no free IPv4 address; add addresses to it)"]
        );
        assert!(allocate(&pools[..2], &[require])[0].starts_with("(pool four has no free IPv6"));
        assert_eq!(allocate(&pools, &[half]), ["10.0.1.1 fd01::1"]);
        assert_eq!(allocate(&pools, &[service("a", "10.0.1.1 fd01::1")]), ["10.0.1.1"]);
    }

    #[test]
    fn node_addresses_are_replaced_once() {
        let is_of_node = vips("10.9.0.1 10.9.0.3").into_iter().zip([true, false]).collect();
        let restrictions = Restrictions { is_of_node, ..Restrictions::default() };
        // The Node of the second address no longer exists.
        let left = |name| service(name, "10.9.0.1 10.9.0.2");
        let written_back = Service { allocated_from: Some("lan".to_owned()), ..left("d") };
        let all = [left("a"), left("b"), service("c", "10.9.0.3"), written_back];
        let result = restricted(&restrictions, &all);
        assert_eq!(result[..3], ["10.0.0.1", "10.0.0.2", "10.9.0.3"]);
        assert!(result[3].starts_with("10.9.0.1 10.9.0.2 (another load balancer"), "{result:?}");
    }

    /// Three Services go one at a time, and return in the same order.
    #[test]
    fn sharers_return_to_their_address() {
        let mut ledger = Ledger::default();
        let all = ["a", "b", "c"].map(|name| sharing(name, "10.0.0.2"));
        for gone in 0..=all.len() {
            settle(&lan(), &all[gone..], &mut ledger);
        }
        for (back, name) in ["a", "b", "c"].into_iter().enumerate() {
            let services = [&all[..back], &[sharing(name, "")]].concat();
            assert_eq!(settle(&lan(), &services, &mut ledger)[back], "10.0.0.2");
        }
    }

    #[test]
    fn sharing_goes_before_a_former_address() {
        let mut ledger = Ledger::default();
        settle(&lan(), &[sharing("a", "10.0.0.2")], &mut ledger);
        settle(&lan(), &[], &mut ledger);
        let both = [sharing("a", ""), sharing("renamed", "10.0.0.1")];
        assert_eq!(settle(&lan(), &both, &mut ledger), ["10.0.0.1"; 2]);
    }

    #[test]
    fn reassigned_address_forgets_its_past() {
        let mut ledger = Ledger::default();
        for name in ["a", "b"] {
            settle(&lan(), &[service(name, "10.0.0.1")], &mut ledger);
            settle(&lan(), &[], &mut ledger);
        }
        assert_eq!(settle(&lan(), &[service("a", "")], &mut ledger), ["10.0.0.2"]);
    }

    #[test]
    fn unusable_addresses_need_a_request() {
        let restrictions = Restrictions {
            unusable: [(vips("10.0.0.1")[0], Flaw::Taken)].into(),
            external: [(vips("10.0.0.2")[0], ["shop/c".to_owned()].into())].into(),
            ..Restrictions::default()
        };
        let result = restricted(&restrictions, &["a", "b", "c"].map(|name| service(name, "")));
        assert_eq!([&result[0], &result[2]], ["10.0.0.3", "10.0.0.2"]);
        assert!(result[1].contains("10.0.0.1 belongs to another host"), "{result:?}");
        let result = restricted(&restrictions, &["a", "b"].map(|name| service(name, "")));
        assert!(result[1].contains("10.0.0.2 is blocked by `externalIPs`"), "{result:?}");
        for keeper in [service("a", "10.0.0.1"), requesting("10.0.0.1", service("a", ""))] {
            assert_eq!(restricted(&restrictions, &[keeper]), ["10.0.0.1"]);
        }
    }

    #[test]
    fn sharers_leave_a_rejected_address_together() {
        let rejected = [vips("10.0.0.1")[0]].into();
        let restrictions = Restrictions { rejected, ..Restrictions::default() };
        let [a, b] = ["a", "b"].map(|name| sharing(name, "10.0.0.1"));
        assert_eq!(restricted(&restrictions, &[a.clone(), b.clone()]), ["10.0.0.2"; 2]);
        assert_eq!(restricted(&restrictions, &[a, requesting("10.0.0.1", b)]), ["10.0.0.1"; 2]);
    }

    #[test]
    fn addresses_of_nodes_are_skipped() {
        let is_of_node = vips("10.0.0.1 10.0.0.2").into_iter().map(|vip| (vip, true)).collect();
        let restrictions = Restrictions { is_of_node, ..Restrictions::default() };
        let result = restricted(&restrictions, &["a", "b"].map(|name| service(name, "")));
        assert_eq!(result[0], "10.0.0.3");
        assert!(result[1].contains("10.0.0.1 is the address of a Node"), "{result:?}");
    }
}
