//! Property tests: three allocators race, with lagging watches, different pools and writes that
//! arrive late or never, while users change Services and pools.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};

use super::{Plan, Restrictions, Write, plan};
use crate::fixture::{pool, service, vips};
use crate::ledger::Ledger;
use crate::objects::{Family, Service, Services};
use rendezvip_agent::kubernetes::protocol::{Flaw, ServicePool};

const ALLOCATORS: usize = 3;
const NAMES: usize = 6;
/// The pool in each version of the manifests: the first, a shorter one, and a mistyped one.
const POOLS: [&str; 3] = [
    "10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4 fd00::1 fd00::2",
    "10.0.0.3 10.0.0.4 fd00::2",
    "10.0.0.4 10.0.0.5 10.0.0.6 10.0.0.7 fd00::3",
];
/// The names that the pool has over time.
const POOL_NAMES: [&str; 2] = ["lan", "office"];

#[derive(Debug, Clone)]
enum Step {
    /// A user creates or edits a Service, which may request the address with this last byte.
    Apply {
        name: usize,
        request: Option<u8>,
        is_dual: bool,
    },
    Delete(usize),
    /// A user lets a Service request the pool by one of its names.
    RequestPool(usize, usize),
    /// `kubectl replace` drops the annotations that the allocator has written.
    Replace(usize),
    /// An allocator gets manifests in which the pool has its other name.
    Rename(usize),
    /// An allocator gets a version of the manifests, which the others may never get.
    Load {
        allocator: usize,
        version: usize,
    },
    /// An allocator's watch catches up.
    Watch(usize),
    /// An allocator reads the ledger and plans.
    Plan(usize),
    /// An allocator stores its ledger, and sends its writes.
    Store(usize),
    /// One of the writes in flight reaches the API server.
    Arrive(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let apply = (0..NAMES, prop::option::weighted(0.3, 1..6_u8), any::<bool>())
        .prop_map(|(name, request, is_dual)| Step::Apply { name, request, is_dual });
    let step = prop_oneof![
        2 => apply,
        1 => (0..NAMES).prop_map(Step::Delete),
        1 => (0..NAMES, 0..POOL_NAMES.len()).prop_map(|(name, pool)| Step::RequestPool(name, pool)),
        1 => (0..NAMES).prop_map(Step::Replace),
        1 => (0..ALLOCATORS).prop_map(Step::Rename),
        2 => (0..ALLOCATORS, 0..POOLS.len())
            .prop_map(|(allocator, version)| Step::Load { allocator, version }),
        3 => (0..ALLOCATORS).prop_map(Step::Watch),
        4 => (0..ALLOCATORS).prop_map(Step::Plan),
        4 => (0..ALLOCATORS).prop_map(Step::Store),
        4 => (0..64_usize).prop_map(Step::Arrive),
    ];
    prop::collection::vec(step, 200)
}

/// Only the second allocator knows of addresses that do not work.
fn restrictions_of(allocator: usize) -> Restrictions {
    let mut restrictions = Restrictions::default();
    if allocator == 1 {
        restrictions.unusable.insert(vips("10.0.0.2")[0], Flaw::Taken);
        restrictions.rejected.extend(vips("fd00::1"));
    }
    restrictions
}

/// A safeguard that a test switches off, to show that the steps need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Guard {
    CompareAndSwap,
    ConfirmVersions,
}

#[derive(Default)]
struct World {
    without: Option<Guard>,
    revision: i64,
    services: Services,
    ledger: Ledger,
    ledger_version: i64,
    caches: [Services; ALLOCATORS],
    /// For each allocator, its index in [`POOLS`].
    manifests: [usize; ALLOCATORS],
    /// For each allocator, its index in [`POOL_NAMES`].
    pool_names: [usize; ALLOCATORS],
    plans: [Option<(Ledger, i64, Plan)>; ALLOCATORS],
    in_flight: Vec<Write>,
}

impl World {
    fn step(&mut self, step: Step) {
        self.revision += 1;
        match step {
            Step::Apply { name, request, is_dual } => self.apply(name, request, is_dual),
            Step::Delete(name) => drop(self.services.remove(&format!("shop/{name}"))),
            Step::RequestPool(name, pool) => {
                self.edit(name, |it| it.requested_pool = Some(POOL_NAMES[pool].to_owned()));
            }
            Step::Replace(name) => self.edit(name, |it| it.allocated_from = None),
            Step::Rename(allocator) => self.pool_names[allocator] ^= 1,
            Step::Load { allocator, version } => self.manifests[allocator] = version,
            Step::Watch(allocator) => self.caches[allocator] = self.services.clone(),
            Step::Plan(allocator) => self.plan(allocator),
            Step::Store(allocator) => self.store(allocator),
            Step::Arrive(which) => self.arrive(which),
        }
    }

    /// Only the Services 0 and 1 may share an address.
    fn apply(&mut self, name: usize, request: Option<u8>, is_dual: bool) {
        let new = Service {
            created: self.revision,
            sharing_key: (name < 2).then(|| "key".to_owned()),
            ports: [format!("TCP/{name}")].into(),
            ..service(&name.to_string(), "")
        };
        let service = Arc::make_mut(self.services.entry(new.name.clone()).or_insert(new.into()));
        let request = request.map(|byte| format!("10.0.0.{byte}").parse().unwrap());
        service.requested = Ok(request.into_iter().collect());
        service.families = if is_dual { vec![Family::V4, Family::V6] } else { vec![Family::V4] };
        service.version = self.revision.to_string();
    }

    fn edit(&mut self, name: usize, change: impl FnOnce(&mut Service)) {
        let Some(service) = self.services.get_mut(&format!("shop/{name}")) else { return };
        let service = Arc::make_mut(service);
        change(service);
        service.version = self.revision.to_string();
    }

    fn pools_of(&self, allocator: usize) -> [ServicePool; 1] {
        [pool(POOL_NAMES[self.pool_names[allocator]], POOLS[self.manifests[allocator]])]
    }

    fn plan(&mut self, allocator: usize) {
        let cache = &self.caches[allocator];
        let plan =
            plan(&self.pools_of(allocator), cache, &self.ledger, &restrictions_of(allocator));
        let changed = self.ledger.changed_claims(&plan.ledger);
        let is_current = changed.iter().all(|name| cache.get(name) == self.services.get(name));
        if is_current || self.without == Some(Guard::ConfirmVersions) {
            self.plans[allocator] = Some((self.ledger.clone(), self.ledger_version, plan));
        }
    }

    fn store(&mut self, allocator: usize) {
        let Some((read, version, plan)) = self.plans[allocator].take() else { return };
        if plan.ledger != read {
            if version != self.ledger_version && self.without != Some(Guard::CompareAndSwap) {
                return;
            }
            self.ledger = plan.ledger;
            self.ledger_version = self.revision;
        }
        self.in_flight.extend(plan.writes);
    }

    fn arrive(&mut self, which: usize) {
        if self.in_flight.is_empty() {
            return;
        }
        let write = self.in_flight.swap_remove(which % self.in_flight.len());
        let Some(service) = self.services.get_mut(&write.service.name) else { return };
        if service.version != write.service.version {
            return;
        }
        if self.without.is_none() && service.valid_request().is_empty() {
            let mut ipv4 = service.addresses.iter().filter(|vip| vip.is_ipv4());
            assert!(ipv4.all(|vip| write.addresses.contains(vip)), "renumbered: {write:?}");
        }
        let declared = vips(&POOLS.join(" "));
        assert!(write.addresses.iter().all(|vip| declared.contains(vip)));
        let service = Arc::make_mut(service);
        service.addresses = write.addresses;
        service.allocated_from = write.pool;
        service.version = self.revision.to_string();
    }

    fn has_duplicate(&self) -> bool {
        let (sharers, others): (Vec<_>, Vec<_>) =
            self.services.values().partition(|service| service.sharing_key.is_some());
        let mut used: BTreeSet<_> = sharers.iter().flat_map(|it| &it.addresses).collect();
        others.iter().flat_map(|service| &service.addresses).any(|vip| !used.insert(vip))
    }

    /// Lets one allocator work undisturbed, with the first manifests.
    fn settle(&mut self) {
        self.in_flight.clear();
        self.step(Step::Load { allocator: 0, version: 0 });
        for _ in 0..NAMES {
            for step in [Step::Watch(0), Step::Plan(0), Step::Store(0)] {
                self.step(step);
            }
            while !self.in_flight.is_empty() {
                self.step(Step::Arrive(0));
            }
        }
    }
}

/// `PROPTEST_CASES` raises the number of runs.
fn race(without: Option<Guard>) -> Result<(), String> {
    let mut config =
        Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() };
    // Two allocators rarely store at once, and fewer runs miss that.
    config.cases = config.cases.max(512);
    if without.is_some() {
        config.max_shrink_iters = 0;
    }
    let result = TestRunner::new(config).run(&steps(), |steps| {
        let mut world = World { without, ..World::default() };
        for step in steps {
            world.step(step);
            prop_assert!(!world.has_duplicate(), "duplicate address");
        }
        world.settle();
        prop_assert!(!world.has_duplicate(), "duplicate address");
        let last = plan(&world.pools_of(0), &world.services, &world.ledger, &restrictions_of(0));
        prop_assert!(last.writes.is_empty() && last.ledger == world.ledger, "never at rest");
        for service in world.services.values().filter(|service| service.addresses.is_empty()) {
            prop_assert!(last.problems.contains_key(&service.name), "pending without a reason");
        }
        Ok(())
    });
    result.map_err(|error| error.to_string())
}

#[test]
fn racing_allocators_give_no_address_twice() {
    assert_eq!(race(None), Ok(()));
}

#[test]
fn each_guard_prevents_a_duplicate() {
    for guard in [Guard::CompareAndSwap, Guard::ConfirmVersions] {
        assert!(race(Some(guard)).is_err_and(|it| it.contains("duplicate address")), "{guard:?}");
    }
}
