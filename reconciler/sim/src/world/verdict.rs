//! The verdict on a calm cluster: a client reaches a healthy owner of each VIP, and no VIP moves
//! without a reason.
//!
//! In: the fences, the hosts' troubles, the client's cache. Out: [`Breach`]es. Not here: two owners
//! (`checker`), whether a VIP must have an owner (`episodes`).
//!
//! After an episode that ends well, one small change follows, whose effect the manual promises
//! exactly.

use std::time::Duration;

use rendezvip_manifest::desired::{IfAllFail, Partition};
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

use super::everyday::failed_run;
use super::hooks::HookWatch;
use super::{Occurrence, World};
use crate::addresses::{CHECKS, Deaf, LINK_LOCAL, index_of, interface_name, segment_of, vip};
use crate::clients::LossyClient;
use crate::faults::Fault;
use crate::node::Trouble;
use crate::pools;
use crate::report::{Breach, Violation};

/// Time for the small change to take effect: a commit may take three seconds to reach a node.
const SETTLING: Duration = Duration::from_secs(6);

/// Time in which owners tell their peers of a new client.
const TELLING: Duration = Duration::from_secs(1);

/// A pause is within the patience if it ends this much earlier. The owner needs that time to get
/// its lease back.
pub(super) const RECOVERY: Duration = Duration::from_millis(400);

/// Maximum time for which a woken guest keeps a client from the owner.
const WON_BACK: Duration = Duration::from_millis(300);

/// Number of judged generations that a report keeps.
const KEPT: usize = 256;

impl World {
    pub(super) fn breach(&mut self, breach: Breach, vip: Vip, node: usize) {
        if self.explains() {
            println!(
                "{:?} broken promise: {breach:?}, {vip}, node {}",
                self.now,
                self.commit.name(node)
            );
            self.show_all();
        }
        self.report.open_faults.extend(self.open_fault(breach, vip, node));
        self.report.breaches.push((breach, Violation { at: self.now, vip, nodes: [node; 2] }));
    }

    /// A VIP has moved to this node.
    pub(super) fn judge_move(&mut self, node: usize, vip: Vip) {
        if self.failbacks.is_due(self.now, vip) {
            return;
        }
        if self.must_stay {
            self.breach(Breach::Unexplained, vip, node);
        }
        if self.must_wait.contains(&vip) {
            self.breach(Breach::Impatient, vip, node);
        }
    }

    /// The node has started a VIP. Notes the other nodes that have the VIP too, if its pool allows
    /// that.
    pub(super) fn note_split(&mut self, node: usize, vip: Vip) {
        for (other, kernel) in self.kernels.iter().enumerate() {
            if other != node && kernel.held.contains(&vip) && self.were_available.contains(&vip) {
                self.splits.extend([(vip, node), (vip, other)]);
            }
        }
    }

    /// The first node that answers for the VIP at an index.
    pub(super) fn owner(&self, index: usize) -> Option<usize> {
        self.kernels.iter().position(|kernel| kernel.answers(self.now, vip(index)))
    }

    /// All nodes that answer for the VIP at an index.
    pub(super) fn answering(&self, index: usize) -> Vec<usize> {
        let answers = |node: &usize| self.kernels[*node].answers(self.now, vip(index));
        (0..self.kernels.len()).filter(answers).collect()
    }

    /// Whether the node passes the checks of a VIP's pool.
    pub(super) fn passes(&self, node: usize, vip: Vip) -> bool {
        let health = &self.commit.pool_of(vip).health;
        self.machines[node].troubles.iter().all(|trouble| match trouble {
            Trouble::Check(index) => !health.contains(&self.checks[*index]),
            _ => true,
        })
    }

    /// Whether the node runs the newest commit.
    pub(super) fn runs_newest(&self, node: usize) -> bool {
        let in_force = self.machines[node].engine.as_ref().and_then(|engine| engine.in_force());
        in_force.is_some_and(|generation| generation.revision == self.generation.revision)
    }

    /// Judges the owners of these VIPs, which must have one unless their checks fail everywhere.
    pub(super) fn judge_owners(&mut self, indices: impl IntoIterator<Item = usize>) {
        for index in indices {
            let Some(owner) = self.owner(index) else { continue };
            let pool = self.commit.pool(index);
            let is_able = |node: usize| {
                self.passes(node, vip(index))
                    && self.lasting.faulty.iter().all(|(it, _)| *it != node)
            };
            let must_pass = pool.if_all_fail == IfAllFail::Release
                || self.commit.possible_owners(index).any(is_able);
            if must_pass && !self.passes(owner, vip(index)) && self.runs_newest(owner) {
                self.breach(Breach::Unhealthy, vip(index), owner);
            }
            if self.runs_newest(owner) && self.lacks_route(owner, index) {
                self.breach(Breach::Unreached, vip(index), owner);
            }
            self.judge_clients(index, owner);
        }
    }

    /// Every client with an entry for the VIP must send to a node that answers.
    fn judge_clients(&mut self, index: usize, owner: usize) {
        let vip = vip(index);
        let mut entries: Vec<MacAddr> = Vec::new();
        entries.extend(self.neighbours.cache.get(&vip));
        entries.extend(self.neighbours.lossy.settled_entry(self.now, vip));
        for host in Deaf::ALL {
            entries.extend(self.neighbours.deaf.get(&(host, vip)));
        }
        if self.runs_newest(owner)
            && let Some(pool) = self.generation.pool_of(vip)
        {
            // A host may have a static entry with the virtual MAC address.
            entries.extend(pool.macs.get(&vip));
        }
        if entries.iter().any(|cached| self.misleads(index, *cached)) {
            self.breach(Breach::Unreached, vip, owner);
        }
        let holders = self.kernels.iter().filter(|kernel| kernel.held.contains(&vip)).count();
        if holders == 1 && entries.iter().all(|cached| self.gets_answer(index, *cached)) {
            self.splits.retain(|(split, _)| *split != vip);
        }
    }

    /// Whether the VIP is on an uplink, and its owner has no default route there.
    fn lacks_route(&self, owner: usize, index: usize) -> bool {
        let is_on_uplink = self
            .generation
            .pool_of(vip(index))
            .is_some_and(|pool| pool.uplink_of(vip(index)).is_some());
        is_on_uplink
            && !self.kernels[owner]
                .wanted
                .uplinks
                .iter()
                .any(|route| route.is_owner && route.gateway.is_some())
    }

    /// Whether a client with this entry sends to a host that does not answer for the VIP. Without
    /// an entry it asks, and only the owner answers.
    fn misleads(&self, index: usize, cached: MacAddr) -> bool {
        !self.gets_answer(index, cached) && !self.is_from_unseen_split(index, cached)
    }

    /// Whether a node accepts frames for this MAC address, and answers for the VIP.
    fn gets_answer(&self, index: usize, cached: MacAddr) -> bool {
        let segment = segment_of(index);
        let Some(node) = self.neighbours.host_at(segment, cached) else { return false };
        let Some(kernel) = self.kernels.get(node) else { return false };
        let place = (interface_name(segment).clone(), cached);
        let accepts = cached == self.neighbours.mac_of(node, segment)
            || kernel.wanted.macs.accepted.contains(&place);
        accepts && kernel.answers(self.now, vip(index))
    }

    /// Whether a client's entry names a node that served the VIP beside its owner, and the owner
    /// cannot know. Such a node is removed, is still out of reach, or went by an earlier commit.
    fn is_from_unseen_split(&self, index: usize, cached: MacAddr) -> bool {
        let Some(node) = self.neighbours.host_at(segment_of(index), cached) else { return false };
        if !self.splits.contains(&(vip(index), node)) || !self.were_available.contains(&vip(index))
        {
            return false;
        }
        !self.commit.declared.contains(&node)
            || self.lasting.faulty.iter().any(|(_, fault)| !fault.spares_the_vote())
            || self.commit.pool(index).partition == Partition::Strict
    }

    /// Makes the small change: a short loss of the link that has the link-local VIP, a pause, a
    /// commit that is no reason to move (with a migration), or checks that fail on some nodes or on
    /// all.
    pub(super) fn begin_trial(&mut self) {
        self.neighbours.newcomer.take_entries();
        if self.report.judged.len() < KEPT {
            self.report.judged.push(self.generation.clone());
        }
        let served = (0..self.commit.vips).filter(|index| self.owner(*index).is_some()).collect();
        self.neighbours.lossy = LossyClient::new(self.neighbours.cache.clone());
        let drawn = self.draws.below(3);
        if let Some(node) = self.owner(LINK_LOCAL)
            && self.draws.below(3) == 0
        {
            for (on, after) in [(true, Duration::ZERO), (false, Duration::from_millis(500))] {
                self.after(
                    after,
                    Occurrence::UnexcusedFault(Fault::Trouble {
                        node,
                        trouble: Trouble::NoLink(0),
                        on,
                    }),
                );
            }
        } else if drawn == 2 {
            self.begin_pause();
        } else if drawn == 0 {
            let mut commit = self.commit.next();
            pools::change_harmlessly(&mut commit.pools, &mut self.draws);
            self.must_stay = true;
            self.push_to_all(commit);
            if let Some(node) = self.owner(0) {
                self.migrate(node);
            }
        } else {
            for index in 0..self.commit.vips {
                if let Some(owner) = self.owner(index) {
                    self.use_vip(index, owner);
                }
            }
            let failing = self.draws.pick(CHECKS);
            let trouble = Trouble::Check(failing);
            let everywhere = self.draws.below(2) == 0;
            for node in 0..self.machines.len() {
                let on = everywhere || self.draws.below(2) == 0;
                if on {
                    self.report_after(TELLING, node, failed_run(failing));
                }
                let after = TELLING + Duration::from_millis([0, 0, 300][self.draws.pick(3)]);
                self.after(after, Occurrence::UnexcusedFault(Fault::Trouble { node, trouble, on }));
            }
        }
        if self.explains() {
            println!("{:?} a trial begins; VIPs must stay: {}", self.now, self.must_stay);
        }
        self.after(SETTLING, Occurrence::JudgeTrial { served });
    }

    /// A host pauses, and its single-instance pools must wait for it. Or the switch does, and all
    /// strict pools must.
    fn begin_pause(&mut self) {
        let span = Duration::from_millis(
            [30, 70, 100, 150, 400, 2_000][self.draws.pick(6)] + self.draws.below(80),
        );
        let node = self.draws.pick(self.machines.len());
        let kind = self.draws.below(3);
        let fault = match kind {
            0 => Fault::Hiccup(span),
            1 => Fault::Pause { node, span, in_step: false },
            _ => Fault::Freeze { node, span },
        };
        self.expect_patience(span, matches!(fault, Fault::Hiccup(_)));
        self.strike(fault);
        if self.machines[node].frozen_since.is_some()
            && self.network.is_whole()
            && self.lasting.faulty.is_empty()
        {
            for index in 0..self.commit.vips {
                self.ask_as_newcomer(span / 2, index);
            }
            self.after(span + WON_BACK, Occurrence::JudgeNewcomer);
        }
    }

    /// Notes the VIPs that must not move, and the services that must not stop, because of a pause
    /// or a hiccup of this length.
    pub(super) fn expect_patience(&mut self, span: Duration, is_hiccup: bool) {
        let desired = self.generation.desired.clone();
        for pool in desired.pools.values().filter(|pool| pool.partition == Partition::Strict) {
            if is_hiccup && !desired.longest_patience().is_zero() {
                self.must_wait.extend(&pool.addresses);
            }
            if desired.wait(pool) <= span + RECOVERY {
                continue;
            }
            for vip in &pool.addresses {
                self.must_wait.insert(*vip);
                if let Some(owner) = self.owner(index_of(*vip)) {
                    self.hooks.protect(owner, *vip);
                }
            }
        }
    }

    /// Judges the entries of the client that asked while a guest was stopped.
    pub(super) fn judge_newcomer(&mut self) {
        for (vip, cached) in self.neighbours.newcomer.take_entries() {
            let Some(owner) = self.owner(index_of(vip)) else { continue };
            let has_announced = self.machines[owner]
                .engine
                .as_ref()
                .is_some_and(|engine| engine.has_announced(vip));
            if has_announced && self.misleads(index_of(vip), cached) {
                self.breach(Breach::Unreached, vip, owner);
            }
        }
    }

    /// Judges the small change after an episode. The VIPs at the indices `served` had owners before
    /// the change.
    pub(super) fn judge_trial(&mut self, served: Vec<usize>) {
        if self.explains() {
            self.show_all();
        }
        self.availability.note_change(self.now);
        self.must_stay = false;
        self.must_wait.clear();
        self.hooks = HookWatch::default();
        for index in
            served.iter().copied().filter(|index| self.owner(*index).is_none()).collect::<Vec<_>>()
        {
            let is_released = self.commit.pool(index).if_all_fail == IfAllFail::Release
                && !self.commit.possible_owners(index).any(|node| self.passes(node, vip(index)));
            if !is_released && self.commit.possible_owners(index).next().is_some() {
                self.report.unanswered.push(Violation {
                    at: self.now,
                    vip: vip(index),
                    nodes: [0; 2],
                });
            }
        }
        self.judge_owners(served);
        self.neighbours.lossy = LossyClient::default();
        self.neighbours.deaf.retain(|(host, _), _| *host == Deaf::Router);
        for node in 0..self.machines.len() {
            for at in 0..CHECKS {
                self.set_trouble(node, Trouble::Check(at), false);
            }
        }
    }
}
