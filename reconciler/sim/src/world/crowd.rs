//! A Kubernetes cluster with more Nodes than seats, whose roster the daemon's own rules decide.
//!
//! Each seat is an engine of the world. A Node that has lost its seat keeps its engine until
//! another Node needs the slot. Other idle Nodes have none, so their gossip is not simulated.

mod clients;
mod platform;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_manifest::desired::{Attach, Desired, Failover, Pool};
use rendezvip_membership::roster::decide::decide;
use rendezvip_membership::roster::decision::Decision;
use rendezvip_membership::roster::demand::temporary_addresses;
use rendezvip_membership::roster::facts::{Authority, Facts, Leased, Past, Stored, Unleased};
use rendezvip_membership::roster::traffic::Traffic;
use rendezvip_membership::roster::{MAX_SEATS, Roster};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::World;
use crate::addresses::{Identity, vip};
use crate::faults::Fault;
use crate::{Faults, Options, Report};
use clients::Clients;
use platform::{Platform, name, number_of};

/// The number of Services with the policy Cluster. They have the first addresses, and never move.
const OTHER_SERVICES: usize = 24;

/// The interval between decisions for [`UNREST`] after a change, and at rest.
const QUICK: Duration = Duration::from_millis(100);
const SLOW: Duration = Duration::from_secs(1);
const UNREST: Duration = Duration::from_secs(5);

/// The world, Kubernetes, and clients with open connections. Nodes and Local Services are numbers.
pub struct Crowd {
    world: World,
    platform: Platform,
    clients: Clients,
    /// The facts of the node that writes the roster.
    facts: Facts,
    traffic: Traffic,
    /// The offers that each slot's engine has: ready, and finishing.
    offers: BTreeMap<usize, [BTreeSet<Vip>; 2]>,
    seats_changed_at: Instant,
    disturbed_at: Instant,
}

impl Crowd {
    /// A cluster that has grown from 15 to `nodes` Nodes, and so has a full roster. Every second
    /// address is strict.
    pub fn new(nodes: usize, local_services: usize, seed: u64, failover: Failover) -> Self {
        let vips = OTHER_SERVICES + local_services;
        let mut world = World::new(&Options {
            nodes: MAX_SEATS,
            vips,
            seed,
            failover,
            available: Some(2),
            faults: Faults::Churn,
            ..Options::default()
        });
        for pool in world.commit.pools.values_mut() {
            let Pool { failback, linger, .. } = Pool::default();
            *pool = Pool { attach: Attach::None, failback, linger, ..pool.clone() };
        }
        for slot in 0..MAX_SEATS {
            world.put_host(slot, identity(slot));
        }
        world.commit.has_roster = true;
        world.generation = world.commit.generation();
        world.has_idle_clients = true;

        let addresses = (OTHER_SERVICES..vips).map(vip).collect();
        let mut platform = Platform::new(MAX_SEATS, addresses);
        let mut facts = first_facts(world.generation.desired.with_nodes(BTreeMap::new()));
        platform.describe(world.now, &mut facts);
        let Decision::Write(roster) = decide(&facts) else { panic!("new Nodes found a cluster") };
        facts.roster = Some(Arc::from(roster));
        facts.stored = Stored::Current;
        let mut crowd = Self {
            clients: Clients::new(seed),
            platform,
            facts,
            traffic: Traffic::default(),
            offers: BTreeMap::new(),
            seats_changed_at: world.now,
            disturbed_at: world.now,
            world,
        };
        crowd.world.run_until(Instant::ZERO + Duration::from_secs(1));
        crowd.run(Duration::from_secs(10) + failover.heartbeat * 40);
        assert_eq!(crowd.world.straggler(), None, "the first roster founds a cluster");
        crowd.clients = Clients::new(seed);
        for _ in MAX_SEATS..nodes {
            crowd.add_node();
        }
        crowd
    }

    /// Lets time pass.
    pub fn run(&mut self, span: Duration) {
        let end = self.world.now + span;
        while self.world.now < end {
            let is_quiet = self.world.now > self.disturbed_at + UNREST;
            let next = end.min(self.world.now + if is_quiet { SLOW } else { QUICK });
            self.world.run_until(next);
            self.world.now = next;
            if self.platform.describe(next, &mut self.facts) {
                self.disturbed_at = next;
            }
            self.follow_platform();
            self.write_roster();
            self.send_offers();
            self.clients.step(&mut self.world, &self.facts);
        }
    }

    /// Adds a Node, and returns its number.
    pub fn add_node(&mut self) -> usize {
        self.platform.add_node(self.world.now)
    }

    /// Cordons a Node. Its machine loses power after `notice`, and its Node is deleted then.
    pub fn remove_node(&mut self, node: usize, notice: Duration) {
        self.platform.remove_node(node, self.world.now + notice);
    }

    /// Starts a pod of a Local Service, which is ready after `delay`.
    pub fn start_pod(&mut self, service: usize, node: usize, delay: Duration) {
        self.platform.start_pod(service, node, self.world.now + delay);
        self.disturbed_at = self.world.now;
    }

    /// Deletes the Service's pod on this Node after `delay`. It then serves for `grace`.
    pub fn stop_pod(&mut self, service: usize, node: usize, delay: Duration, grace: Duration) {
        let at = self.world.now + delay;
        self.platform.stop_pod(service, node, at, at + grace);
        self.disturbed_at = self.world.now;
    }

    /// The present roster.
    pub fn roster(&self) -> &Roster {
        self.facts.roster_in_use().expect("the cluster has been founded")
    }

    /// The Nodes with a seat.
    pub fn seats(&self) -> BTreeSet<usize> {
        self.roster().seats.keys().map(number_of).collect()
    }

    /// The longest time for which a Service with a ready pod was down, since the last call.
    pub fn take_longest_outage(&mut self) -> Duration {
        std::mem::take(&mut self.clients.longest_outage)
    }

    /// The number of Services with a ready pod that are down now.
    pub fn unserved(&self) -> usize {
        self.clients.down_since.len()
    }

    /// The number of connections so far.
    pub const fn connections(&self) -> u64 {
        self.clients.opened
    }

    /// The connections that broke although their pod and their node still ran.
    pub fn lost_connections(&self) -> &[String] {
        &self.clients.lost
    }

    /// The findings of the world's own judges.
    pub fn report(&self) -> Report {
        self.world.report_so_far()
    }

    /// Switches off the hosts whose Nodes are gone.
    fn follow_platform(&mut self) {
        for slot in self.world.installed() {
            if !self.facts.machines.contains_key(&self.world.commit.name(slot)) {
                self.switch_off(slot);
            }
        }
    }

    fn switch_off(&mut self, slot: usize) {
        self.world.strike(Fault::KillHost { node: slot, down: Duration::ZERO });
        self.world.machines[slot].is_absent = true;
        self.offers.remove(&slot);
    }

    /// The first seat with a lease decides.
    fn write_roster(&mut self) {
        let now = self.world.now;
        let Some((machine, engine)) = self.roster().seats.keys().find_map(|name| {
            let machine = &self.world.machines[*self.world.indices.get(name)?];
            let engine = machine.engine.as_ref()?;
            engine.protocol().lease().map(|_| (machine, engine))
        }) else {
            return;
        };
        let report = engine.report(machine.local(now));
        let (Some(generation), Some(view)) = (&report.generation, &report.view) else { return };
        self.facts.me = report.node.clone();
        self.facts.heard = report.attendance.running.clone();
        self.facts.unchanged_for = now.since(self.seats_changed_at);
        self.facts.authority = Authority::Leased(Leased {
            in_force: generation.desired.clone(),
            running: None,
            voters: view.configuration().clone(),
            members: view.members().keys().cloned().collect(),
            is_settled: report.established && report.settled,
            level: report.lasting_level,
            traffic: self.traffic.observe(
                now,
                self.world.options.failover.heartbeat,
                report.traffic(),
            ),
        });
        let Decision::Write(next) = decide(&self.facts) else { return };
        if next.changes.last() != self.roster().changes.last() {
            self.seats_changed_at = now;
            self.disturbed_at = now;
        }
        self.facts.roster = Some(Arc::from(next));
        self.publish_roster();
    }

    fn publish_roster(&mut self) {
        let seats = self.roster().seats.clone();
        let mut declared = BTreeSet::new();
        let mut cordoned = BTreeSet::new();
        for (name, seat) in &seats {
            let slot = self.slot_for(name);
            declared.insert(slot);
            if seat.draining {
                cordoned.insert(slot);
            }
        }
        if declared != self.world.commit.declared || cordoned != self.world.commit.cordoned {
            self.world.commit.cordoned = cordoned;
            self.world.publish_roster(declared, QUICK);
        }
    }

    /// The slot of a seat. A Node without one takes that of an idle Node.
    fn slot_for(&mut self, name: &NodeName) -> usize {
        if let Some(slot) = self.world.indices.get(name) {
            return *slot;
        }
        let roster = self.roster();
        let idle = (0..self.world.machines.len()).filter(|slot| {
            let name = self.world.commit.name(*slot);
            !roster.seats.contains_key(&name)
        });
        let by_age = |slot: &usize| {
            let is_voter = roster.retiring.contains_key(&self.world.commit.name(*slot));
            (is_voter, self.world.machines[*slot].up_since)
        };
        let slot = idle.min_by_key(by_age).expect("there are more slots than seats");
        self.switch_off(slot);
        self.world.put_host(slot, identity(number_of(name)));
        self.world.boot(slot);
        slot
    }

    /// Each node offers what its Kubernetes process and its seat allow.
    fn send_offers(&mut self) {
        for slot in self.world.installed() {
            let name = self.world.commit.name(slot);
            let mut ready: BTreeSet<Vip> = (0..OTHER_SERVICES).map(vip).collect();
            let mut finishing = BTreeSet::new();
            for service in self.facts.local_services.iter() {
                if service.ready.contains(&name) {
                    ready.extend(&service.addresses);
                } else if service.terminating.contains(&name) {
                    finishing.extend(&service.addresses);
                }
            }
            if let Some(kept) = temporary_addresses(&self.facts, &name) {
                finishing.extend(ready.extract_if(.., |vip| !kept.contains(vip)));
            }
            let offers = [ready, finishing];
            if self.offers.get(&slot) != Some(&offers) {
                self.offers.insert(slot, offers.clone());
                let [ready, finishing] = offers;
                self.world.step(slot, Event::Offers { ready, finishing });
            }
        }
    }
}

fn identity(node: usize) -> Identity {
    Identity::named(name(node), node as u32 + 1)
}

fn first_facts(manifests: Desired) -> Facts {
    Facts {
        me: name(0),
        bind: ([0, 0, 0, 0], 7847).into(),
        newest: Arc::new(manifests),
        has_held_manifests: false,
        activated: None,
        roster: None,
        past: Past::Clean,
        stored: Stored::Missing,
        unchanged_for: Duration::ZERO,
        machines: Arc::default(),
        local_services: Arc::default(),
        gossip: BTreeMap::new(),
        heard: [name(0)].into(),
        authority: Authority::Unleased(Unleased::default()),
    }
}
