//! Describes a Service for the status, and finds out why no node can announce it.

use std::collections::{BTreeMap, BTreeSet};

use crate::allocation::{BLOCKED, Order};
use crate::events::{Notice, Reason};
use crate::objects::{Family, Objects, Service, Slice};
use crate::outages::CUT_OFF_REMEDY;
use rendezvip_agent::kubernetes::protocol::{Declared, ServicePool};
use rendezvip_status::services::{LEAVE_TO_OTHER, ServiceStatus, TrafficPolicy};
use rendezvip_types::phrase::some;

/// A node's position, which decides its advice for an address that the pools do not allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    /// The node assigns addresses, and knows the cluster's pools.
    Allocator,
    /// The node assigns addresses, but silent peers may have other pools.
    CutOff,
    /// Another load balancer assigns the addresses, as during a migration.
    Announcer,
}

impl Position {
    pub(crate) const fn new(allocates: bool, is_cut_off: bool) -> Self {
        match (allocates, is_cut_off) {
            (false, _) => Self::Announcer,
            (true, true) => Self::CutOff,
            (true, false) => Self::Allocator,
        }
    }

    /// The remedy for an address, if the operator does not want to change the pools.
    fn alternative(self, service: &Service, pools: &[ServicePool]) -> String {
        match self {
            Self::Allocator => service.how_to_renumber(pools),
            Self::CutOff => format!("let this node reach its peers: {CUT_OFF_REMEDY}"),
            Self::Announcer => LEAVE_TO_OTHER.to_owned(),
        }
    }
}

/// The row of a Service in the status.
pub(crate) fn row(
    service: &Service,
    slices: &[&Slice],
    problem: Option<&Notice>,
    is_stranded: bool,
) -> ServiceStatus {
    ServiceStatus {
        name: service.name.clone(),
        policy: if service.is_local { TrafficPolicy::Local } else { TrafficPolicy::Cluster },
        addresses: service.addresses.clone(),
        has_endpoints: has_endpoints(slices),
        is_terminating: has_endpoints(slices) && slices.iter().all(|it| it.ready.is_empty()),
        is_stranded,
        is_displaced: service.addresses.is_empty()
            && service.allocated_from.is_some()
            && !service.valid_request().is_empty(),
        problem: problem.map(|notice| notice.message.clone()),
        ..ServiceStatus::default()
    }
}

/// Adds the Service's pool to its row, and the pools that would give it no address.
pub(crate) fn describe_pools(
    row: &mut ServiceStatus,
    service: &Service,
    pools: &[ServicePool],
    position: Position,
) {
    let keys = pools.iter().flat_map(|pool| pool.rules.label_keys());
    let labels = keys.filter_map(|key| service.labels.get_key_value(key));
    row.labels = labels.map(|(key, value)| (key.clone(), value.clone())).collect();
    let Some(first) = service.addresses.first() else {
        if position != Position::Announcer {
            row.excluded_by = Order::new(pools, service).excluded;
        }
        return;
    };
    let Some(pool) = pools.iter().find(|pool| pool.addresses.contains(first)) else { return };
    row.pool = Some(pool.name.clone());
    if position == Position::Allocator
        && service.may_use(pool)
        && let Some(exclusion) = service.exclusion_from(pool)
    {
        let remedy = service.how_to_renumber(pools);
        row.kept = Some(format!("pool {} {exclusion}; to leave it, {remedy}", pool.name));
    }
}

/// Names the Services whose `externalIPs` keep the Service of this row pending.
pub(crate) fn name_blockers(row: &mut ServiceStatus, objects: &Objects, declared: &Declared) {
    let Some(problem) = row.problem.as_mut().filter(|it| it.contains(BLOCKED)) else { return };
    for (name, addresses) in &objects.external {
        for vip in addresses.iter().filter(|vip| declared.has(**vip)) {
            let named = format!(" {vip} is blocked by `externalIPs` of {name}; remove it there");
            *problem = problem.replace(&format!(" {vip} {BLOCKED}"), &named);
        }
    }
}

/// The nodes of a cluster with a roster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seats<'a> {
    pub taken: &'a BTreeSet<String>,
    /// Why Nodes that should have a seat have none.
    pub refused: &'a BTreeMap<String, String>,
}

/// Why a Service has no address, or no node may announce one.
#[derive(Debug)]
pub(crate) struct Problem {
    pub notice: Notice,
    /// The next change of the seats may end it.
    pub depends_on_seats: bool,
}

impl From<Notice> for Problem {
    fn from(notice: Notice) -> Self {
        Self { notice, depends_on_seats: false }
    }
}

/// The problem of a Service that does not depend on the state of the nodes.
pub(crate) fn problem(
    service: &Service,
    slices: &[&Slice],
    pools: &[ServicePool],
    seats: Option<Seats<'_>>,
    position: Position,
    of_allocator: Option<&Notice>,
) -> Option<Problem> {
    let of_allocator = of_allocator.cloned().map(Problem::from);
    // The advice to renumber is wrong if the allocator has already failed to do that.
    let is_in_pool = |vip| pools.iter().any(|pool| pool.addresses.contains(vip));
    if of_allocator.is_some() && !service.addresses.iter().any(is_in_pool) {
        return of_allocator;
    }
    obstacle(service, slices, pools, seats, position).or(of_allocator)
}

/// Why the manifests let no node announce an address of this Service.
fn obstacle(
    service: &Service,
    slices: &[&Slice],
    pools: &[ServicePool],
    seats: Option<Seats<'_>>,
    position: Position,
) -> Option<Problem> {
    for vip in &service.addresses {
        let Some(pool) = pools.iter().find(|pool| pool.addresses.contains(vip)) else {
            // `rendezvip wait` and the manual's command for a new range depend on these words.
            let message = format!(
                "{vip} is in no pool with `services`; add it to one, or {}",
                position.alternative(service, pools)
            );
            return Some(Notice::new(Reason::AnnounceFailed, message).into());
        };
        if !service.may_use(pool) {
            let namespace = service.namespace();
            let message = format!(
                "{vip} is in pool {}, which does not list namespace {namespace}; list it, or {}",
                pool.name,
                position.alternative(service, pools)
            );
            return Some(Notice::new(Reason::AnnounceFailed, message).into());
        }
        if pool.nodes.is_empty() {
            let message = format!(
                "no node may own pool {}; check `nodeSelector`, `weight` and `cordon` in git",
                pool.name
            );
            return Some(Notice::new(Reason::AnnounceFailed, message).into());
        }
        if !has_endpoints(slices) {
            continue;
        }
        let family = Family::of(*vip);
        let mut of_family = slices.to_vec();
        of_family.retain(|slice| slice.family == family);
        if !has_endpoints(&of_family) {
            let message = format!(
                "no node announces {vip}, because no endpoint has {family}; give the pods such \
                 addresses, or remove {family} from `spec.ipFamilies`"
            );
            return Some(Notice::new(Reason::AnnounceFailed, message).into());
        }
        let is_elsewhere = of_family.iter().all(|slice| slice.serving.is_disjoint(&pool.nodes));
        if service.is_local && is_elsewhere {
            let nodes = of_family.iter().flat_map(|slice| &slice.serving).cloned().collect();
            let notice = Notice::new(Reason::AnnounceFailed, pods_elsewhere(pool, &nodes, seats));
            return Some(Problem { notice, depends_on_seats: seats.is_some() });
        }
    }
    None
}

/// The message for a Local Service whose pods run on `nodes`, of which the pool has none.
fn pods_elsewhere(
    pool: &ServicePool,
    nodes: &BTreeSet<String>,
    seats: Option<Seats<'_>>,
) -> String {
    const LABELS: &str = "the labels of `nodesFrom` and of the pool's `nodeSelector`";
    let remedy = match seats {
        Some(seats) if nodes.is_disjoint(seats.taken) => {
            let reason = nodes.iter().find_map(|node| seats.refused.get(node)).cloned();
            return format!(
                "the traffic policy is Local, and the pods run only on nodes without a seat ({}): {}",
                some(nodes, 3),
                reason.unwrap_or_else(|| format!("a Node needs {LABELS}, and no exclude label"))
            );
        }
        // The pool does not select that seat, or the seat drains.
        Some(_) => format!("give its Node {LABELS}"),
        None => "declare its node in git".to_owned(),
    };
    format!(
        "the traffic policy is Local, and no pod runs on a node of pool {}; move a pod, or {remedy}",
        pool.name
    )
}

fn has_endpoints(slices: &[&Slice]) -> bool {
    slices.iter().any(|slice| !slice.serving.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{pool, service, slice};

    #[test]
    fn unannounceable_service_gets_a_reason() {
        let pools = [pool("lan", "10.0.0.1")];
        let web = Service { is_local: true, ..service("web", "10.0.0.1") };
        let with_pods = |nodes: &[&str], pools: &[ServicePool]| {
            obstacle(&web, &[&slice("web", nodes, &[])], pools, None, Position::Allocator)
                .filter(|problem| !problem.depends_on_seats)
                .map(|problem| problem.notice.message)
        };
        assert_eq!(with_pods(&["here", "undeclared"], &pools), None);
        assert_eq!(with_pods(&[], &pools), None);
        assert!(with_pods(&["undeclared"], &pools).unwrap().contains("declare its node"));
        let without_nodes = [ServicePool { nodes: [].into(), ..pool("lan", "10.0.0.1") }];
        assert!(with_pods(&[], &without_nodes).unwrap().contains("nodeSelector"));
    }

    #[test]
    fn advice_for_a_pod_depends_on_its_seat() {
        let taken = ["here", "draining"].map(str::to_owned).into();
        let refused = [("late".to_owned(), "all seats are needed".to_owned())].into();
        let seats = Some(Seats { taken: &taken, refused: &refused });
        let pools = [pool("lan", "10.0.0.1")];
        let web = Service { is_local: true, ..service("web", "10.0.0.1") };
        let with_pod_on = |node| {
            obstacle(&web, &[&slice("web", &[node], &[])], &pools, seats, Position::Allocator)
        };
        assert!(with_pod_on("here").is_none());
        for (node, advice) in [
            ("idle", "without a seat (idle): a Node needs the labels"),
            ("late", "without a seat (late): all seats are needed"),
            ("draining", "give its Node the labels"),
        ] {
            let Problem { notice, depends_on_seats } = with_pod_on(node).unwrap();
            assert!(depends_on_seats && notice.message.contains(advice), "{notice:?}");
        }
    }

    /// No seat would help, so the warning neither waits for one nor advises it.
    #[test]
    fn refused_namespace_comes_before_seats() {
        let seats = Some(Seats { taken: &["here".to_owned()].into(), refused: &[].into() });
        let mut pools = [pool("lan", "10.0.0.1")];
        pools[0].rules.namespaces.insert("bank".to_owned());
        let web = Service { is_local: true, ..service("web", "10.0.0.1") };
        let slices = [&slice("web", &["idle"], &[])];
        let problem = obstacle(&web, &slices, &pools, seats, Position::Allocator).unwrap();
        assert!(!problem.depends_on_seats && problem.notice.message.contains("namespace"));
    }

    #[test]
    fn only_an_allocator_advises_renumbering() {
        let web = service("web", "10.0.0.1");
        for position in [Position::Allocator, Position::CutOff, Position::Announcer] {
            let message = obstacle(&web, &[], &[], None, position).unwrap().notice.message;
            assert!(message.starts_with("10.0.0.1 is in no pool"), "{message}");
            assert_eq!(message.contains(&web.clear_command()), position == Position::Allocator);
        }
    }
}
