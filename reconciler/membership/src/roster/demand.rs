//! Finds the Nodes that need a seat in a cluster with more Nodes than seats.
//!
//! Each Local Service wants two seats with its pods, and each pool two seats that can announce it.
//! With the second one, a failover needs no API server.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Seats;
use super::facts::{Facts, LocalService};
use rendezvip_manifest::desired::Pool;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// The number of seats that each demand wants.
const WANTED: usize = 2;

pub(super) type Nodes<'a> = BTreeSet<&'a NodeName>;

/// The origin of a demand.
#[derive(Debug, Clone, Copy)]
pub(super) enum Subject<'a> {
    Service(&'a str),
    Pool(&'a PoolName),
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) => write!(f, "the Local Service {name}"),
            Self::Pool(name) => write!(f, "pool {name}"),
        }
    }
}

/// The Nodes that could serve a subject. For a pool, all of them count as ready.
struct Demand<'a> {
    subject: Subject<'a>,
    ready: Nodes<'a>,
    starting: Nodes<'a>,
    terminating: Nodes<'a>,
}

impl Demand<'_> {
    /// Whether the demand would have fewer than `wanted` seats with only the `others`, and this
    /// Node would add one. A starting pod counts, so that its seat is there when it is ready.
    fn wants(&self, name: &NodeName, others: &Nodes<'_>, wanted: usize) -> bool {
        let others = || others.iter().filter(|other| **other != name);
        let ready = others().filter(|other| self.ready.contains(*other)).count();
        if self.ready.contains(name) {
            ready < wanted
        } else if self.starting.contains(name) {
            let has_pod = |it: &NodeName| self.ready.contains(it) || self.starting.contains(it);
            others().filter(|other| has_pod(other)).count() < wanted
        } else {
            false
        }
    }

    /// Whether this is a Service that none of these Nodes serves.
    fn is_down(&self, working: &Nodes<'_>) -> bool {
        matches!(self.subject, Subject::Service(_))
            && self.ready.is_disjoint(working)
            && self.terminating.is_disjoint(working)
    }

    /// Whether no traffic would flow without this Node.
    fn depends_on(&self, name: &NodeName, others: &Nodes<'_>) -> bool {
        let serves = self.ready.contains(name) || self.terminating.contains(name);
        serves && !others.iter().any(|other| *other != name && self.ready.contains(other))
    }
}

/// A Node that needs a seat.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim<'a> {
    pub node: &'a NodeName,
    pub subject: Subject<'a>,
    /// Whether a Service with a ready pod is down until the Node has its seat.
    pub is_urgent: bool,
}

/// All demands: those of the Services, oldest first, and then those of the pools. There are none
/// while each selected Node can have a seat.
pub(super) struct Demands<'a> {
    facts: &'a Facts,
    all: Vec<Demand<'a>>,
}

impl<'a> Demands<'a> {
    pub(super) fn new(facts: &'a Facts) -> Self {
        let mut all = Vec::new();
        if !facts.is_crowded() {
            return Self { facts, all };
        }
        let pools = facts.manifests().pools.iter();
        let announcers: BTreeMap<&PoolName, Nodes<'_>> =
            pools.map(|(name, pool)| (name, announcers(facts, pool))).collect();
        // Hundreds of Services may have the same pods.
        let mut seen = BTreeSet::new();
        for service in facts.local_services.iter() {
            let Some(pool) = pool_of(facts, service) else { continue };
            if seen.insert((pool, &service.ready, &service.starting, &service.terminating)) {
                let usable = |nodes: &'a BTreeSet<NodeName>| {
                    nodes.iter().filter(|name| announcers[pool].contains(name)).collect()
                };
                all.push(Demand {
                    subject: Subject::Service(&service.name),
                    ready: usable(&service.ready),
                    starting: usable(&service.starting),
                    terminating: usable(&service.terminating),
                });
            }
        }
        for (name, ready) in announcers {
            let subject = Subject::Pool(name);
            all.push(Demand { subject, ready, starting: Nodes::new(), terminating: Nodes::new() });
        }
        Self { facts, all }
    }

    /// Whether a Local Service or a pool would lack one of its seats with only the `others`.
    pub(super) fn need(&self, name: &NodeName, others: &Nodes<'_>) -> bool {
        self.all.iter().any(|it| it.wants(name, others, WANTED) || it.depends_on(name, others))
    }

    /// Whether a Local Service or a pool would be down with only the `others`.
    pub(super) fn depend_on(&self, name: &NodeName, others: &Nodes<'_>) -> bool {
        self.all.iter().any(|demand| demand.depends_on(name, others))
    }

    /// Whether each seat is the only one of a Local Service or a pool.
    pub(super) fn depend_on_all(&self, seats: &Seats) -> bool {
        let working = working(self.facts, seats);
        seats.keys().all(|name| self.depend_on(name, &working))
    }

    /// The `candidates` that need a seat, most urgent first. Each demand gets its first seat before
    /// any gets its second one.
    pub(super) fn claims(&self, seats: &Seats, candidates: &[&'a NodeName]) -> Vec<Claim<'a>> {
        let mut working = working(self.facts, seats);
        let down: Vec<&Demand<'_>> = self.all.iter().filter(|it| it.is_down(&working)).collect();
        let mut claims = Vec::new();
        for wanted in 1..=WANTED {
            for demand in &self.all {
                let useful = candidates
                    .iter()
                    .copied()
                    .filter(|name| !working.contains(name) && demand.wants(name, &working, wanted));
                // Of equal Nodes, the one that most demands can use leaves most seats free.
                let best = useful.min_by_key(|name| {
                    let uses = self.all.iter().filter(|it| it.ready.contains(name)).count();
                    (!demand.ready.contains(name), self.facts.is_marked(name), Reverse(uses))
                });
                let Some(node) = best else { continue };
                claims.push(Claim { node, subject: demand.subject, is_urgent: false });
                working.insert(node);
            }
        }
        // A Node that one demand has claimed may end the outage of another one.
        for claim in &mut claims {
            if let Some(demand) = down.iter().find(|it| it.ready.contains(claim.node)) {
                *claim = Claim { subject: demand.subject, is_urgent: true, ..*claim };
            }
        }
        claims.sort_by_key(|claim| !claim.is_urgent);
        claims
    }
}

/// The seats that can own addresses now.
pub(super) fn working<'a>(facts: &Facts, seats: &'a Seats) -> Nodes<'a> {
    let working = seats.iter().filter(|(name, seat)| !seat.draining && facts.is_alive(name));
    working.map(|(name, _)| name).collect()
}

fn announcers<'a>(facts: &'a Facts, pool: &Pool) -> Nodes<'a> {
    facts.machines.keys().filter(|name| announces(facts, pool, name)).collect()
}

fn announces(facts: &Facts, pool: &Pool, name: &NodeName) -> bool {
    facts.machines.get(name).is_some_and(|it| {
        !it.is_excluded && facts.manifests().selects(&it.labels) && pool.matches(&it.labels)
    })
}

/// The pool that serves the Service. During a migration, another load balancer may do that.
fn pool_of<'a>(facts: &'a Facts, service: &LocalService) -> Option<&'a PoolName> {
    let mut pools = facts.manifests().pools.iter();
    let (name, _) = pools.find(|(_, pool)| {
        service.addresses.iter().any(|vip| pool.addresses.binary_search(vip).is_ok())
            && pool.services.as_ref().is_some_and(|rules| rules.serves(&service.name))
    })?;
    Some(name)
}

/// The Local Services that a seat is for. They have a pod there, and fewer than two on other
/// permanent seats.
fn services_of<'a>(
    facts: &'a Facts,
    seats: &'a Seats,
    name: &'a NodeName,
) -> impl Iterator<Item = &'a LocalService> {
    facts.local_services.iter().filter(move |service| {
        if !service.has_pod_on(name) {
            return false;
        }
        let Some(pool) = pool_of(facts, service) else { return false };
        let pool = &facts.manifests().pools[pool];
        let mut others = seats.iter().filter(|(other, seat)| {
            let is_regular = *other != name && !seat.temporary && !seat.draining;
            is_regular && service.ready.contains(*other) && announces(facts, pool, other)
        });
        announces(facts, pool, name) && others.nth(WANTED - 1).is_none()
    })
}

/// The names of the Local Services that need each seat. Empty while each Node can have one.
pub fn needed_by(facts: &Facts, seats: &Seats) -> BTreeMap<NodeName, Vec<String>> {
    let mut needed_by: BTreeMap<NodeName, Vec<String>> = BTreeMap::new();
    if facts.is_crowded() {
        for name in seats.keys() {
            for service in services_of(facts, seats, name) {
                needed_by.entry(name.clone()).or_default().push(service.name.clone());
            }
        }
    }
    needed_by
}

/// The only addresses for which a node with a temporary seat is ready. It is a spare for all
/// others, also while it retires. `None` for any other node.
pub fn temporary_addresses(facts: &Facts, name: &NodeName) -> Option<BTreeSet<Vip>> {
    let roster = facts.roster_in_use()?;
    let seat = roster.seats.get(name).or_else(|| roster.retiring.get(name))?;
    let services = services_of(facts, &roster.seats, name);
    seat.temporary.then(|| services.flat_map(|it| it.addresses.iter().copied()).collect())
}
