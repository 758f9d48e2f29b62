//! The facts that this node reports about its host: interfaces, failing checks, and VIPs that it cannot have.
//!
//! In: interfaces, health checks, refusals of the kernel, limits. Out: a [`NodeEligibility`]. Not here: the pools that it keeps
//! or waits for (`claims`), the empty eligibility of a node that drains or has no lease (`membership`), the placement (`placement`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ipnet::IpNet;

use super::Engine;
use super::event::Limits;
use super::failback;
use super::links::Links;
use super::report_limits::{leave_out, shorten};
use super::report_parts::{self, PART};
use super::timer::Timer;
use super::vips::Vips;
use crate::manifest::desired::Pool;
use crate::name::{CheckName, InterfaceName, NodeName, PoolName};
use crate::note::{Note, Reason};
use crate::placement::generation::Generation;
use crate::placement::interface_for;
use crate::placement::node_eligibility::NodeEligibility;
use crate::time::Instant;
use crate::vip::Vip;

/// Maximum number of allowed prefixes that fit in a heartbeat.
const MAX_PREFIXES: usize = 32;

/// The facts behind the node's eligibility.
#[derive(Debug, Default)]
pub(super) struct Eligibility {
    pub links: Links,
    /// Whether the last eligibility counted, and whether other nodes could take the pools that fail here.
    computed_while: (bool, bool),
    /// Health checks that fail here.
    pub failing: BTreeSet<CheckName>,
    /// VIPs that another program added to the host.
    pub foreign: BTreeSet<Vip>,
    /// VIPs of the loaded generations that are not allowed on this host, with the reasons.
    pub forbidden: BTreeMap<Vip, String>,
    /// The prefixes that must contain all VIPs. They replace most forbidden VIPs in a report.
    allowed: Option<BTreeSet<IpNet>>,
    /// Pools that are left out because the node would refuse too many of their VIPs, with the number of these.
    withheld: BTreeMap<PoolName, usize>,
    /// The report was too long for the level of the cluster.
    is_shortened: bool,
}

impl Eligibility {
    /// The facts at `now`, and the time at which they change by themselves. The first generation decides; the second one is
    /// pending. `wait`: for how long a VIP of a pool stays away from an interface that returns; `None` if no other node has it.
    fn facts(
        &mut self,
        now: Instant,
        generations: &[&Generation],
        me: &NodeName,
        vips: &Vips,
        wait: impl Fn(&PoolName, &Pool, Vip) -> Option<Duration>,
    ) -> (NodeEligibility, Instant) {
        let mut next = vips.next_retry();
        let mut report = self.carried(now, generations, vips, &mut next);
        next = next.min(self.hold_back(now, generations[0], me, wait, &mut report));
        self.withheld = leave_out(&mut report, generations, me);
        let pools = generations.iter().flat_map(|by| by.desired.pools.values());
        report.failing = pools.flat_map(|pool| self.failing_checks(pool)).cloned().collect();
        (report, next)
    }

    /// The interfaces that this node can use for VIPs, and the VIPs that it refuses.
    fn carried(
        &mut self,
        now: Instant,
        generations: &[&Generation],
        vips: &Vips,
        next: &mut Instant,
    ) -> NodeEligibility {
        let pools = generations.iter().flat_map(|by| by.desired.pools.values());
        let uplinks: BTreeSet<&InterfaceName> =
            pools.filter_map(|pool| Some(&pool.uplink.as_ref()?.interface)).collect();
        let interfaces = self.links.usable_subnets(now, |name| uplinks.contains(name), next);
        let is_named = |name: &InterfaceName| {
            generations.iter().flat_map(|by| by.desired.pools.values()).any(|pool| pool.interfaces.contains(name))
        };
        let mut down = self.links.down(&interfaces);
        down.retain(|name, _| is_named(name));
        // The allowed prefixes say the rest.
        let is_allowed = |vip: &Vip| {
            let allowed = self.allowed.as_ref();
            allowed.is_none_or(|allowed| allowed.iter().any(|net| net.contains(&vip.address())))
        };
        let forbidden = self.forbidden.keys().copied().filter(is_allowed);
        let refused =
            vips.refused().into_iter().map(|(vip, _)| vip).chain(self.foreign.iter().copied()).chain(forbidden);
        NodeEligibility {
            down,
            allowed: self.allowed.clone(),
            interfaces,
            refused: refused.filter(|vip| generations.iter().any(|it| it.declares(*vip))).collect(),
            ..NodeEligibility::default()
        }
    }

    /// A pool may have VIPs on several interfaces. If one of them returns, its VIPs wait for `failback` like those of a node that
    /// returns: otherwise a loose cable would move them with each loss of the link. A pool that this node had to leave altogether waits
    /// by itself, and needs the interface now if nobody serves it. Returns the end of the next wait.
    fn hold_back(
        &mut self,
        now: Instant,
        generation: &Generation,
        me: &NodeName,
        wait: impl Fn(&PoolName, &Pool, Vip) -> Option<Duration>,
        eligibility: &mut NodeEligibility,
    ) -> Instant {
        let until = |name: &InterfaceName, since: Instant| {
            let pools = generation.desired.pools.iter().filter(|(_, pool)| generation.has_carrier(pool, me));
            let here = pools.flat_map(|(of, pool)| pool.addresses.iter().map(move |vip| (of, pool, *vip)));
            let mut here =
                here.filter(|(_, pool, vip)| interface_for(pool, eligibility, *vip) == Some(name)).peekable();
            here.peek()?;
            here.try_fold(since, |until, (of, pool, vip)| Some(until.max(since + wait(of, pool, vip)?)))
        };
        let held = self.links.returned.iter().filter_map(|(name, since)| Some((name.clone(), until(name, *since)?)));
        let held: Vec<(InterfaceName, Instant)> = held.filter(|(_, until)| now < *until).collect();
        self.links.returned.retain(|name, _| held.iter().any(|(held, _)| held == name));
        let next = held.iter().map(|(_, until)| *until).min().unwrap_or(Instant::NEVER);
        for (name, _) in held {
            let is_named = generation.desired.pools.values().any(|pool| pool.interfaces.contains(&name));
            if let Some(subnets) = eligibility.interfaces.remove(&name).filter(|_| is_named) {
                eligibility.down.insert(name, subnets);
            }
        }
        next
    }

    /// The checks of a pool that fail here.
    pub fn failing_checks<'a>(&'a self, pool: &'a Pool) -> impl Iterator<Item = &'a CheckName> {
        pool.health.iter().filter(|check| self.failing.contains(*check))
    }

    /// Finds the VIPs of these generations that are not allowed on this host.
    pub fn forbid<'a>(&mut self, limits: &Limits, generations: impl Iterator<Item = &'a Generation>) {
        let vips = generations.flat_map(|generation| generation.ranking.vips()).map(|ranked| ranked.vip);
        self.forbidden = vips.filter_map(|vip| Some((vip, limits.forbids(vip)?))).collect();
        // If the prefixes do not fit in a heartbeat, the report names each VIP outside of them.
        let prefixes = limits.prefixes.as_ref().map(IpNet::aggregate).filter(|prefixes| prefixes.len() <= MAX_PREFIXES);
        self.allowed = prefixes.map(|prefixes| prefixes.into_iter().collect());
    }

    /// The node reports less than it knows, because a peer takes no report in parts.
    pub fn note_of_shortened(&self) -> Option<Note> {
        let message = "not offered: pools with failing checks, because this node's report is too long for version 0.1.0; \
                       upgrade all nodes";
        self.is_shortened.then(|| Note::new(Reason::NotOffered, message))
    }

    /// Pools for which the node is not eligible because it would refuse too many of their VIPs.
    pub fn note_of_withheld(&self, vips: &Vips) -> Option<Note> {
        if self.withheld.is_empty() {
            return None;
        }
        let pools = self.withheld.iter().map(|(name, count)| format!("{name} ({count} VIPs)"));
        let pools: Vec<String> = pools.collect();
        let refused = vips.refused();
        let refused = refused.iter().map(|(_, refusal)| &refusal.reason);
        let reason = refused.chain(self.forbidden.values()).next().map_or("somebody else has it", String::as_str);
        let message = format!(
            "not offered, as too many VIPs of the pool cannot stand on this node: {}; of the first: {reason}",
            pools.join(", ")
        );
        Some(Note::new(Reason::NotOffered, message))
    }
}

impl Engine {
    /// Whether the report counts in views: this node has a lease and does not drain.
    pub(super) const fn eligibility_counts(&self) -> bool {
        self.protocol.lease().is_some() && !self.protocol.is_draining()
    }

    /// Reports which VIPs this node can serve, if that may have changed.
    pub(super) fn update_eligibility(&mut self, now: Instant) {
        self.remember_owners(now);
        // A pool whose checks fail here is released as soon as others may start it.
        let state = (self.eligibility_counts(), !self.eligibility.failing.is_empty() && self.protocol.may_hand_over());
        let is_same = std::mem::replace(&mut self.eligibility.computed_while, state) == state;
        if is_same && !self.timers.is_due(Timer::Eligibility, now) {
            return;
        }
        let Some(newest) = self.generations.newest().cloned() else {
            // Loading one is an event, after which the eligibility is computed again.
            self.timers.set(Timer::Eligibility, Instant::NEVER);
            return;
        };
        let in_force = self.in_force().unwrap_or(&newest).clone();
        let pending = Some(&*newest).filter(|newest| newest.digest() != in_force.digest());
        let generations: Vec<&Generation> = [&*in_force].into_iter().chain(pending).collect();
        let vips = in_force.ranking.vips().iter().map(|ranked| ranked.vip);
        let has_returned = !self.eligibility.links.returned.is_empty();
        let theirs: BTreeSet<Vip> = vips.take_while(|_| has_returned).filter(|vip| self.is_theirs(*vip)).collect();
        let wait = |name: &PoolName, pool: &Pool, vip: Vip| {
            theirs
                .contains(&vip)
                .then(|| if self.claims.is_full(name) { failback::delay(pool) } else { Duration::ZERO })
        };
        let (facts, facts_due) = self.eligibility.facts(now, &generations, self.protocol.me(), &self.vips, wait);
        let (mut report, claims_due) = self.claim(now, &in_force, pending, &facts);
        let is_long = report.size() > PART;
        self.eligibility.is_shortened =
            is_long && shorten(&mut report, &generations, report_parts::limit(self.level(now)));
        // Each heartbeat of a peer may change whether it is healthier, and the level of the cluster.
        let depends_on_peers = is_long || !facts.failing.is_empty();
        let again = if depends_on_peers { now + self.protocol.timing().heartbeat } else { Instant::NEVER };
        self.timers.set(Timer::Eligibility, facts_due.min(claims_due).min(again));
        self.protocol.set_eligibility(now, report);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::event::LocalInterface;
    use super::*;
    use crate::manifest::{SourceFile, load};

    fn generation(addresses: &str) -> Generation {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n---\napiVersion: rendezvip/v1\n\
             kind: Node\nmetadata: {{name: edge-a}}\nspec: {{address: \"10.99.0.10:7847\"}}\n---\n\
             apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [{addresses}]}}\n"
        );
        let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
        Generation::new(Arc::new(loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics))), String::new())
    }

    fn eth(up: bool) -> BTreeMap<InterfaceName, LocalInterface> {
        let interface = |subnet: &str, usable: bool| LocalInterface {
            usable,
            subnets: [subnet.parse().unwrap()].into(),
            ..LocalInterface::default()
        };
        let name = |name: &str| InterfaceName::new(name).unwrap();
        [(name("eth0"), interface("10.99.0.0/16", up)), (name("eth1"), interface("10.98.0.0/16", true))].into()
    }

    /// The facts while other nodes own these VIPs.
    fn facts(node: &mut Eligibility, now: Instant, by: &Generation, theirs: &[&str]) -> (NodeEligibility, Instant) {
        let wait =
            |_: &PoolName, pool: &Pool, vip: Vip| theirs.contains(&&*vip.to_string()).then(|| failback::delay(pool));
        node.facts(now, &[by], &NodeName::new("edge-a").unwrap(), &Vips::default(), wait)
    }

    fn eligibility_at(node: &mut Eligibility, now: Instant, generation: &Generation) -> (NodeEligibility, Instant) {
        facts(node, now, generation, &[])
    }

    /// A node whose interfaces are up.
    fn node() -> Eligibility {
        let mut node = Eligibility::default();
        node.links.update(Instant::ZERO, eth(true), Duration::ZERO);
        node
    }

    #[test]
    fn flapping_interface_stays_usable() {
        let generation = generation("10.99.0.1");
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        let patience = Duration::from_millis(100);
        let mut node = Eligibility::default();
        let state = |node: &mut Eligibility, now| {
            let (eligibility, next) = eligibility_at(node, now, &generation);
            (eligibility.interfaces.len(), next)
        };
        node.links.update(at(0), eth(false), patience);
        assert_eq!(state(&mut node, at(0)), (1, Instant::NEVER), "it was never up");
        node.links.update(at(1_000), eth(true), patience);
        node.links.update(at(2_000), eth(false), patience);
        assert_eq!(state(&mut node, at(2_000)), (2, at(2_100)));
        // A further change of the interface does not prolong the wait.
        node.links.update(at(2_050), eth(false), patience);
        assert_eq!(state(&mut node, at(2_050)), (2, at(2_100)));
        node.links.update(at(2_060), eth(true), patience);
        assert_eq!(state(&mut node, at(2_100)), (2, Instant::NEVER));
        node.links.update(at(3_000), eth(false), patience);
        assert_eq!(state(&mut node, at(3_100)), (1, Instant::NEVER));
        node.links.update(at(4_000), eth(true), patience);
        node.links.update(at(5_000), BTreeMap::new(), patience);
        assert_eq!(state(&mut node, at(5_000)), (0, Instant::NEVER), "it is gone, and does not flap");
    }

    /// The other interface works, so the node never lost the whole pool.
    #[test]
    fn returned_interface_waits_for_failback() {
        let generation = generation("10.99.0.1, 10.98.0.1");
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        let mut node = node();
        let carries = |node: &mut Eligibility, now: Instant, theirs: &[&str]| {
            facts(node, now, &generation, theirs).0.interfaces.len()
        };
        assert_eq!(carries(&mut node, at(0), &[]), 2);
        for seconds in [100, 120] {
            node.links.update(at(seconds), eth(false), Duration::ZERO);
            assert_eq!(carries(&mut node, at(seconds), &[]), 1);
            node.links.update(at(seconds + 1), eth(true), Duration::ZERO);
            assert_eq!(carries(&mut node, at(seconds + 1), &["10.99.0.1"]), 1, "another node has its VIP");
            assert_eq!(carries(&mut node, at(seconds + 11), &["10.99.0.1"]), 2, "the default failback of 10 s");
        }
        node.links.update(at(200), eth(false), Duration::ZERO);
        node.links.update(at(201), eth(true), Duration::ZERO);
        assert_eq!(carries(&mut node, at(201), &[]), 2, "nobody has it");
    }

    /// No other node can serve the pool `db`, so it must not wait for another pool's VIP on the same interface.
    #[test]
    fn returned_interface_serves_a_lost_pool_at_once() {
        let mut desired = (*generation("10.99.0.1, 10.98.0.1").desired).clone();
        let db = Pool { addresses: vec!["10.99.0.2".parse().unwrap()], ..Pool::default() };
        desired.pools.insert(PoolName::new("db").unwrap(), db);
        let generation = Generation::new(Arc::new(desired), String::new());
        let mut node = node();
        for (up, carries) in [(true, 2), (false, 1), (true, 2)] {
            node.links.update(Instant::ZERO, eth(up), Duration::ZERO);
            let eligibility = facts(&mut node, Instant::ZERO, &generation, &["10.99.0.1"]).0;
            assert_eq!(eligibility.interfaces.len(), carries);
        }
    }

    #[test]
    fn only_forbidden_vips_are_refused() {
        let limits = Limits {
            prefixes: Some(vec!["10.99.0.0/24".parse().unwrap()]),
            reserved: [("10.99.0.1".parse().unwrap(), "the gateway".to_owned())].into(),
        };
        let generation = generation("10.99.0.1-10.99.0.3, 10.99.1.7");
        let mut node = node();
        node.forbid(&limits, [&generation].into_iter());
        let eligibility = eligibility_at(&mut node, Instant::ZERO, &generation).0;
        let refused: Vec<String> = eligibility.refused.iter().map(ToString::to_string).collect();
        assert_eq!(
            (refused.join(" ").as_str(), eligibility.interfaces.len(), node.withheld.len()),
            ("10.99.0.1", 2, 0)
        );
        assert_eq!(eligibility.allowed, limits.prefixes.map(|prefixes| prefixes.into_iter().collect()));
    }

    /// If a cable is unplugged, a VIP of that subnet does not move to another network.
    #[test]
    fn vip_keeps_to_its_subnet() {
        let generation = generation("10.99.0.1, 192.0.2.1");
        let mut pool = generation.desired.pools.values().next().unwrap().clone();
        pool.interfaces = ["eth1", "eth0"].map(|name| InterfaceName::new(name).unwrap()).into();
        let mut desired = (*generation.desired).clone();
        desired.pools.insert(PoolName::new("web").unwrap(), pool.clone());
        let generation = Generation::new(Arc::new(desired), String::new());
        let mut node = Eligibility::default();
        let mut on = |up: bool, vip: &str| {
            node.links.update(Instant::ZERO, eth(up), Duration::ZERO);
            let eligibility = eligibility_at(&mut node, Instant::ZERO, &generation).0;
            interface_for(&pool, &eligibility, vip.parse().unwrap()).map(ToString::to_string)
        };
        assert_eq!(on(true, "10.99.0.1").as_deref(), Some("eth0"));
        assert_eq!(on(false, "10.99.0.1"), None);
        assert_eq!(on(false, "192.0.2.1").as_deref(), Some("eth1"), "no interface has its subnet");
        // The addresses of an interface may go before its link does.
        let mut without = eth(true);
        without.values_mut().next().unwrap().subnets.clear();
        node.links.update(Instant::ZERO, without, Duration::ZERO);
        let eligibility = eligibility_at(&mut node, Instant::ZERO, &generation).0;
        assert_eq!(interface_for(&pool, &eligibility, "10.99.0.1".parse().unwrap()), None);
    }

    #[test]
    fn many_refused_vips_withhold_their_pool() {
        let generation = generation("10.99.1.0-10.99.1.199");
        let mut node = node();
        node.foreign = generation.ranking.vips().iter().map(|ranked| ranked.vip).collect();
        let eligibility = eligibility_at(&mut node, Instant::ZERO, &generation).0;
        let web = PoolName::new("web").unwrap();
        assert_eq!(node.withheld, [(web.clone(), 200)].into());
        assert_eq!((&eligibility.left_out, eligibility.interfaces.len()), (&[web].into(), 2));
        assert!(postcard::to_allocvec(&eligibility).unwrap().len() < 1024);
    }
}
