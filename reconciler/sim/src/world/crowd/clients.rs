//! Judges a crowd from outside: by outages of its Services, and by connections that break.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_membership::roster::facts::{Facts, LocalService};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::super::World;
use crate::addresses::vip;
use crate::random::Random;

/// The lifetimes of connections, in seconds. Each Service has one of each at all times.
const LIFETIMES: [u64; 3] = [10, 120, 600];

struct Connection {
    /// The node whose kernel tracks the connection.
    server: NodeName,
    ends_at: Instant,
}

pub(super) struct Clients {
    random: Random,
    /// By address and lifetime.
    open: BTreeMap<(Vip, u64), Connection>,
    pub opened: u64,
    pub lost: Vec<String>,
    pub down_since: BTreeMap<Vip, Instant>,
    pub longest_outage: Duration,
}

impl Clients {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed, 77),
            open: BTreeMap::new(),
            opened: 0,
            lost: Vec::new(),
            down_since: BTreeMap::new(),
            longest_outage: Duration::ZERO,
        }
    }

    pub(super) fn step(&mut self, world: &mut World, facts: &Facts) {
        let now = world.now;
        for index in 0..world.options.vips {
            let vip = vip(index);
            let local = facts.local_services.iter().find(|it| it.addresses == [vip]);
            let owner = world.answering(index).first().copied();
            let server = owner.map(|slot| world.commit.name(slot)).filter(|it| serves(local, it));
            if server.is_none() && local.is_none_or(|service| !service.ready.is_empty()) {
                let since = *self.down_since.entry(vip).or_insert(now);
                self.longest_outage = self.longest_outage.max(now.since(since));
            } else if let Some(since) = self.down_since.remove(&vip) {
                self.longest_outage = self.longest_outage.max(now.since(since));
            }
            for lifetime in LIFETIMES {
                if let Some(open) = self.open.remove(&(vip, lifetime))
                    && now < open.ends_at
                    && serves(local, &open.server)
                    && facts.machines.contains_key(&open.server)
                {
                    if owner.is_none_or(|owner| reaches(world, owner, &open.server, vip)) {
                        self.open.insert((vip, lifetime), open);
                    } else {
                        self.lost.push(format!("{now:?}: {vip} on {}", open.server));
                    }
                } else if let Some(server) = server.clone() {
                    let ends_at = now + Duration::from_secs(self.random.between(1, 2 * lifetime));
                    self.open.insert((vip, lifetime), Connection { server, ends_at });
                    self.opened += 1;
                }
            }
        }
        self.count_connections(world);
    }

    /// Tells each former owner which of its addresses still have connections.
    fn count_connections(&self, world: &mut World) {
        for slot in world.installed() {
            if !world.kernels[slot].wanted.connections.kept.is_empty() {
                let name = world.commit.name(slot);
                let own = self.open.iter().filter(|(_, connection)| connection.server == name);
                let vips: BTreeSet<Vip> = own.map(|((vip, _), _)| *vip).collect();
                world.step(slot, Event::Connected(vips));
            }
        }
    }
}

/// Whether the node has a pod for a Service. With the policy Cluster, it needs none.
fn serves(local: Option<&LocalService>, node: &NodeName) -> bool {
    local.is_none_or(|service| service.ready.contains(node) || service.terminating.contains(node))
}

/// Whether the owner of an address has the connection, or forwards it to a node that keeps it.
fn reaches(world: &World, owner: usize, server: &NodeName, vip: Vip) -> bool {
    let Some(&slot) = world.indices.get(server) else { return false };
    let forwarded = world.kernels[owner].wanted.connections.holders.get(server);
    slot == owner
        || (forwarded.is_some_and(|vips| vips.contains(&vip))
            && world.kernels[slot].wanted.connections.kept.contains(&vip))
}
