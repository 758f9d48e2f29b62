//! Decides whether a VIP could be served now. The decision reads hosts, cables, manifests and the
//! git server, and nothing that an engine believes.

use rendezvip_manifest::desired::{IfAllFail, Partition, TieBreaker};
use rendezvip_types::vip::Vip;

use super::World;
use crate::addresses::segment_with;
use crate::node::Trouble;
use crate::report::Excuse;

impl World {
    /// Whether the node's daemon runs, and nobody has asked it to stop.
    pub(super) fn is_up(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        machine.running_engine().is_some() && !machine.was_told_to_stop
    }

    /// Whether the node could serve clients, if its checks pass.
    pub(super) fn is_in_service(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        self.is_up(node)
            && self.network.forwards(node)
            && !machine.was_told_to_drain
            && machine.troubles.iter().all(|trouble| matches!(trouble, Trouble::Check(_)))
    }

    /// Whether two running nodes exchange heartbeats in both directions.
    pub(super) fn are_connected(&self, one: usize, other: usize) -> bool {
        self.is_up(one) && self.is_up(other) && (one == other || self.has_path(one, other))
    }

    /// Whether the network carries heartbeats between two hosts in both directions.
    pub(super) fn has_path(&self, one: usize, other: usize) -> bool {
        let network = &self.network;
        let has_first_path = network.forwards(one)
            && network.forwards(other)
            && !network.is_cut(one, other)
            && !network.is_cut(other, one);
        let has_second_path = self.commit.has_second_path && network.spares_second_path;
        let is_filtered = self.firewalls.contains_key(&one) || self.firewalls.contains_key(&other);
        !is_filtered && (has_first_path || has_second_path)
    }

    fn are_all_connected(&self) -> bool {
        let declared = &self.commit.declared;
        declared.iter().all(|one| declared.iter().all(|other| self.are_connected(*one, *other)))
    }

    pub(super) fn has_majority(&self, node: usize) -> bool {
        let declared = &self.commit.declared;
        declared.iter().filter(|peer| self.are_connected(node, **peer)).count() * 2 > declared.len()
    }

    /// The other node of a pair with `tieBreaker: git`.
    pub(super) fn rival_for_ticket(&self, node: usize) -> Option<usize> {
        if self.commit.declared.len() != 2 || self.commit.tie_breaker != TieBreaker::Git {
            return None;
        }
        self.commit.declared.iter().copied().find(|peer| *peer != node)
    }

    /// The nodes that the newest commit allows to own the VIP.
    fn possible_owners(&self, vip: Vip) -> impl Iterator<Item = usize> {
        self.generation.possible_owners(self.commit.pool_of(vip)).map(|name| self.indices[name])
    }

    /// A node that could serve the VIP, or the reason why none can.
    pub(super) fn possible_server(&self, vip: Vip) -> Result<usize, Excuse> {
        if self.now < self.network.silent_until {
            return Err(Excuse::NoHost);
        }
        if self.availability.was_split()
            && self.commit.pool_of(vip).partition == Partition::Available
            && self.follows_other_side(vip)
            && !self.are_all_connected()
        {
            return Err(Excuse::UnseenStop);
        }
        let mut excuse = Excuse::NoHost;
        for node in self.possible_owners(vip).filter(|node| self.is_in_service(*node)) {
            match self.obstacle(node, vip) {
                None => return Ok(node),
                Some(obstacle) => excuse = excuse.max(obstacle),
            }
        }
        Err(excuse)
    }

    /// Whether the client sends to a node that has served the VIP beside another node,
    /// which still answers.
    fn follows_other_side(&self, vip: Vip) -> bool {
        let segment = segment_with(vip);
        let Some(mac) = self.neighbours.cache.get(&vip) else { return false };
        let Some(followed) = self.neighbours.host_at(segment, *mac) else { return false };
        self.splits.contains(&(vip, followed))
            && (0..self.kernels.len()).any(|other| {
                self.splits.contains(&(vip, other))
                    && self.kernels[other].answers(self.now, vip)
                    && self.has_link(other, segment)
            })
    }

    /// The reason why a node that is in service need not serve the VIP.
    fn obstacle(&self, node: usize, vip: Vip) -> Option<Excuse> {
        if !self.passes(node, vip) && !self.serves_despite_checks(node, vip) {
            return Some(Excuse::ChecksFail);
        }
        if self.commit.pool_of(vip).partition == Partition::Available || self.has_majority(node) {
            return None;
        }
        let Some(peer) = self.rival_for_ticket(node) else { return Some(Excuse::NoQuorum) };
        let has_peer_won =
            self.ticket_claimant() == Some(peer) && !self.availability.is_win_undeserved();
        if has_peer_won || self.availability.has_left_to_peer(node) {
            return Some(Excuse::TicketHeld);
        }
        if !self.reaches_git(node) && !self.sole_voter.is(node) {
            return Some(Excuse::GitDown);
        }
        None
    }

    /// Whether `ifAllFail` gives the VIP to a node whose check fails.
    fn serves_despite_checks(&self, node: usize, vip: Vip) -> bool {
        if self.possible_owners(vip).any(|other| self.is_up(other) && self.passes(other, vip)) {
            return false;
        }
        match self.commit.pool_of(vip).if_all_fail {
            IfAllFail::Release => false,
            IfAllFail::Keep => self.checker.last_owner(vip) == Some(node),
            IfAllFail::TakeOver => true,
        }
    }
}
