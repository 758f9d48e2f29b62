//! Hosts that come and go, and the rosters that name them.
//!
//! A roster is a commit that changes only the nodes. Each index of a machine is a slot, which holds
//! one host after another. Each host has an empty disk, and a name and addresses of its own.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_manifest::desired::{Attach, PlacementMode};

use super::World;
use crate::addresses::Identity;
use crate::commits::Commit;
use crate::faults::Fault;
use crate::node::Machine;

/// Number of slots beyond the seats, for hosts that have no seat yet or have lost theirs.
pub(super) const SPARE_SLOTS: usize = 4;

impl World {
    /// The maximum number of nodes in a roster.
    pub(super) const fn max_seats(&self) -> usize {
        self.machines.len() - SPARE_SLOTS
    }

    /// Makes the first commit a full roster. Odd seeds have on-demand pools, as Services do.
    pub(super) fn found_roster(&mut self) {
        self.commit.declared = (0..self.max_seats()).collect();
        self.commit.placement = PlacementMode::Rendezvous;
        if self.options.seed % 2 == 1 {
            for pool in self.commit.pools.values_mut() {
                pool.attach = Attach::None;
            }
        }
        for machine in &mut self.machines {
            machine.is_absent = true;
        }
        for node in self.commit.declared.clone() {
            self.fill_slot(node);
        }
        self.generation = self.commit.generation();
        self.has_episodes = false;
    }

    fn fill_slot(&mut self, node: usize) {
        self.report.hosts += 1;
        self.put_host(node, Identity::new(node, self.report.hosts));
    }

    /// Puts a host with an empty disk into a slot.
    pub(super) fn put_host(&mut self, node: usize, identity: Identity) {
        self.indices.remove(&self.commit.name(node));
        self.indices.insert(identity.name.clone(), node);
        self.neighbours.replace_host(node, &identity);
        self.commit.identities.insert(node, identity);
        // The counter continues, so that the writes of the former host stay obsolete.
        let Machine { clock, write, .. } = self.machines[node];
        self.machines[node] = Machine { clock, write, ..Machine::default() };
    }

    /// The slots that have a host.
    pub(super) fn installed(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|node| !self.machines[*node].is_absent).collect()
    }

    /// The slots that can take a new host.
    pub(super) fn free_slots(&self) -> Vec<usize> {
        let is_free = |node: &usize| {
            let machine = &self.machines[*node];
            machine.is_absent && machine.engine.is_none() && !self.commit.declared.contains(node)
        };
        (0..self.machines.len()).filter(is_free).collect()
    }

    /// Boots a new host. A random slot gives its name a random place in the alphabet.
    pub(super) fn install_host(&mut self) -> usize {
        let free = self.free_slots();
        let node = free[self.draws.pick(free.len())];
        self.fill_slot(node);
        self.boot(node);
        node
    }

    /// The host loses power, and never returns.
    pub(super) fn destroy_host(&mut self, node: usize) {
        self.strike(Fault::Dead(node));
        self.retire_host(node);
    }

    /// The host shuts down as planned, and never returns.
    pub(super) fn shut_down_host(&mut self, node: usize) {
        self.strike(Fault::Leave { node, down: Duration::ZERO });
        self.retire_host(node);
    }

    fn retire_host(&mut self, node: usize) {
        self.machines[node].is_absent = true;
        self.former_names.add(self.commit.name(node), self.now, self.commit.edition);
    }

    /// Writes the next roster. Each host loads it after a random delay below `within`.
    pub(super) fn publish_roster(&mut self, seats: BTreeSet<usize>, within: Duration) {
        if self.explains() {
            let names: Vec<_> = seats.iter().map(|node| self.commit.name(*node)).collect();
            println!("{:?} roster: {names:?}, loaded within {within:?}", self.now);
        }
        self.report.rosters += 1;
        self.report.roster_sizes.insert(seats.len());
        let commit = Commit { declared: seats, ..self.commit.clone() };
        let readers = self.installed().into_iter().collect();
        self.push_to(commit, &readers, within.as_millis() as u64);
    }

    /// The first seated host that has no lease in a settled view of the newest roster, with exactly
    /// the seats as its voters.
    pub(super) fn straggler(&self) -> Option<usize> {
        let seats = self.generation.names();
        self.commit.declared.iter().copied().find(|node| {
            let machine = &self.machines[*node];
            let Some(engine) = &machine.engine else { return !machine.is_absent };
            let protocol = engine.protocol();
            let Some(view) = protocol.accepted() else { return true };
            let voters = view.configuration();
            voters.next.is_some()
                || *voters.current != seats
                || protocol.lease().is_none()
                || !protocol.is_settled()
                || !self.runs_newest(*node)
        })
    }
}
