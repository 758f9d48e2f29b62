//! The copies of clients' packets between simulated hosts, and port filters that drop them. Each
//! host has the real verifier, whose requests and replies cross the simulated network.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_engine::host::ForwardingTables;
use rendezvip_manifest::desired::Spread;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::{Family, Findings};
use rendezvip_wire::forwarding::verifier::{RETRY_AFTER, ROUND, Subject, Verifier};

use super::script::Script;
use super::{Occurrence, World};
use crate::addresses::name;

/// The number of copies on each path in a round.
const PER_ROUND: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Path {
    from: usize,
    to: usize,
    family: Family,
}

/// Clients that keep sending on all their connections while a [`Script`] or an episode runs.
#[derive(Debug, Default)]
pub struct BusyClients {
    /// The nodes whose switch ports drop packets from foreign addresses.
    filtered: BTreeSet<usize>,
    verifiers: BTreeMap<usize, Verifier>,
    received: BTreeMap<Path, u64>,
    /// How long each path has sent copies into a port filter.
    hung: BTreeMap<Path, Duration>,
}

impl BusyClients {
    /// Gives a node's switch port a filter.
    pub fn filter_port(&mut self, node: usize) {
        self.filtered.insert(node);
    }

    /// An operator removes a port's filter, and runs `rendezvip doctor --retry-forwarding`.
    pub fn open_port(&mut self, node: usize) {
        self.filtered.remove(&node);
        self.verifiers.entry(node).or_default().forget_failures();
    }

    /// Lets the nodes try their failed paths again now, as they would after some minutes.
    pub fn skip_to_retry(&mut self, script: &Script) {
        let world = &script.world;
        let has_spread = world.commit.pools.values().any(|pool| pool.spread != Spread::None);
        for verifier in self.verifiers.values_mut() {
            verifier.set_spread(has_spread);
            verifier.retry_failed(world.now + RETRY_AFTER);
        }
    }

    /// The longest total time for which the clients of one path got neither a reply nor a reset.
    pub fn longest_hang(&self) -> Duration {
        self.hung.values().copied().max().unwrap_or_default()
    }

    /// The number of copies that have arrived from a node.
    pub fn delivered_from(&self, node: usize) -> u64 {
        self.received.iter().filter(|(path, _)| path.from == node).map(|(_, count)| count).sum()
    }

    /// The nodes that report lost copies.
    pub fn alarmed(&self) -> Vec<usize> {
        let alarmed = self.verifiers.iter().filter(|(_, it)| it.findings().has_trouble());
        alarmed.map(|(node, _)| *node).collect()
    }

    /// Lets time pass in the script.
    pub fn run(&mut self, script: &mut Script, span: Duration) {
        let end = script.world.now + span;
        while script.world.now < end {
            script.run(ROUND);
            self.send_on_all_paths(&mut script.world);
        }
    }

    fn send_on_all_paths(&mut self, world: &mut World) {
        for from in 0..world.machines.len() {
            for path in paths_from(world, from) {
                self.send_round(world, path);
            }
            report(world, from, self.verifiers.entry(from).or_default().findings());
        }
    }

    fn send_round(&mut self, world: &mut World, path: Path) {
        let Path { from, to, family } = path;
        let now = world.now;
        let verifier = self.verifiers.entry(from).or_default();
        let request = verifier.ask(now, &name(to), Subject::Copies(family), PER_ROUND);
        if request.is_urgent {
            world.step(from, Event::HeartbeatWanted(name(to)));
        }
        let Some(receiver) = world.machines[to].running_engine() else { return };
        let is_counting = has_family(&receiver.host().connections.copied, family)
            && !receiver.has_stranded_connections();
        let received = self.received.entry(path).or_default();
        if self.filtered.contains(&from) {
            *self.hung.entry(path).or_default() += ROUND;
        } else {
            for _ in 0..PER_ROUND {
                *received += u64::from(world.network.carry(now, from, to).0.is_some());
            }
        }
        if is_counting
            && let (Some(there), _) = world.network.carry(now, from, to)
            && let (Some(back), _) = world.network.carry(now, to, from)
        {
            let reply = request.reply(name(from), *received);
            verifier.receive_reply(now + there + back, &name(to), &reply, |_| false);
        }
    }
}

impl World {
    /// Keeps the clients busy in each third episode, with a filter on each port in turn.
    pub(super) fn begin_copies(&mut self) {
        let episode = self.report.episodes as usize;
        if episode.is_multiple_of(3) {
            let mut clients = Box::<BusyClients>::default();
            clients.filter_port(episode / 3 % self.machines.len());
            self.after(ROUND, Occurrence::Copies(clients));
        }
    }

    /// Sends one round. When the faults have ended, an operator clears all findings instead.
    pub(super) fn continue_copies(&mut self, mut clients: Box<BusyClients>) {
        if self.healing {
            for node in clients.alarmed() {
                self.step(node, Event::Forwarding(Box::default()));
            }
        } else {
            clients.send_on_all_paths(self);
            self.after(ROUND, Occurrence::Copies(clients));
        }
    }
}

/// Gives the findings to a node's engine, unless its record has them.
fn report(world: &mut World, node: usize, findings: &Findings) {
    let Some(engine) = world.machines[node].running_engine() else { return };
    if engine.protocol().sender().record().forwarding.as_ref() != Some(findings) {
        world.step(node, Event::Forwarding(Box::new(findings.clone())));
    }
}

/// The paths on which a running node copies packets of its own VIPs.
fn paths_from(world: &World, from: usize) -> Vec<Path> {
    let Some(engine) = world.machines[from].running_engine() else { return Vec::new() };
    let tables = engine.host().connections;
    let mut paths = Vec::new();
    for to in 0..world.machines.len() {
        let vips = copied_to(&tables, &name(to));
        let families = Family::ALL.into_iter().filter(|family| has_family(&vips, *family));
        paths.extend(families.map(|family| Path { from, to, family }));
    }
    paths
}

fn copied_to(tables: &ForwardingTables, peer: &NodeName) -> BTreeSet<Vip> {
    let mut vips = tables.holders.get(peer).cloned().unwrap_or_default();
    for spreading in &tables.spread {
        let mut numbered = spreading.nodes.iter().zip(1..);
        if numbered.any(|(node, number)| node == peer && spreading.to.contains(&number)) {
            vips.extend(&spreading.vips);
        }
    }
    &vips & &tables.owned
}

fn has_family(vips: &BTreeSet<Vip>, family: Family) -> bool {
    vips.iter().any(|vip| Family::of(vip.address()) == family)
}
