//! VIPs of pools with `partition: available`: which ones a node without a view serves, and how it returns them.
//!
//! In: whether this node is alone, and with whom (`membership`). Out: VIPs started and stopped, and the end of the
//! lease that the node gives itself for them. Not here: VIPs of strict pools, which this module never starts.
//!
//! A node that joins a view keeps these VIPs without a gap. The kernel allows their answers under either lease: that of
//! the view, or the one that the node gave itself. The latter also ends within L, so that a hanging daemon falls
//! silent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Engine;
use super::action::{Action, Note};
use super::vips::Attachment;
use crate::digest::Digest;
use crate::manifest::desired::{Partition, Pool};
use crate::membership::view::View;
use crate::name::NodeName;
use crate::placement::generation::Generation;
use crate::placement::{Placement, interface_for, place};
use crate::time::Instant;
use crate::vip::Vip;

/// VIPs that a node without a view may serve, and their owners among such nodes.
#[derive(Debug, Default)]
pub(super) struct Alone {
    /// VIPs of `available` pools in the newest generation, except those that are strict in the current one.
    pub may_be_alone: Arc<BTreeSet<Vip>>,
    /// The end of the lease that the node gives itself.
    pub lease: Option<Instant>,
    /// Owners among the nodes without a view.
    placed: Option<Placed>,
    /// The time since which the node is no longer alone, but still serves VIPs without a view that names owners.
    ending_since: Option<Instant>,
    /// When this node met others that were alone, no view had named owners. The others have the VIPs that they may
    /// serve.
    pub by_others: bool,
    /// The peers that this node heard after the last step, and whether each was alone.
    heard: BTreeMap<NodeName, bool>,
    /// A peer that was alone serves its VIPs until it is clean in a view. One that was out of reach may have been alone.
    awaits_clean_peer: bool,
}

/// Owners among nodes that are alone and hear each other, with the inputs of this result.
#[derive(Debug)]
struct Placed {
    eligibilities: BTreeMap<NodeName, Digest>,
    may_be_alone: Arc<BTreeSet<Vip>>,
    generation: Arc<Generation>,
    placement: Arc<Placement>,
    /// VIPs of this node.
    own: BTreeMap<Vip, Attachment>,
}

/// The nodes that share VIPs without a view, for a report.
#[derive(Debug, Clone)]
pub struct ServedAlone {
    /// The desired state that counts for them.
    pub generation: Arc<Generation>,
    /// Owners among the nodes that are alone and hear each other.
    pub placement: Arc<Placement>,
    /// The names of these nodes, including this one.
    pub nodes: BTreeSet<NodeName>,
    /// VIPs that may be served so.
    pub may_be_alone: Arc<BTreeSet<Vip>>,
}

impl ServedAlone {
    /// The owner of the VIP among the nodes that are alone.
    pub fn owner(&self, vip: Vip) -> Option<&NodeName> {
        self.placement.owner(self.generation.ranking.index_of(vip)?)
    }
}

impl Alone {
    /// Whether a node without a view may serve this VIP.
    pub fn may_serve(&self, vip: Vip) -> bool {
        self.may_be_alone.contains(&vip)
    }

    /// Owners and nodes, while this node is alone.
    pub fn report(&self) -> Option<ServedAlone> {
        let placed = self.placed.as_ref()?;
        Some(ServedAlone {
            generation: placed.generation.clone(),
            placement: placed.placement.clone(),
            nodes: placed.eligibilities.keys().cloned().collect(),
            may_be_alone: placed.may_be_alone.clone(),
        })
    }
}

impl Engine {
    /// Finds the VIPs that may be served without a view, from the loaded generations and the current one.
    pub(super) fn allow_alone(&mut self) {
        let mut may_be_alone = BTreeSet::new();
        if let Some(newest) = self.generations.newest()
            && newest.desired.pools.values().any(|pool| pool.partition == Partition::Available)
        {
            // Before the first view, the generation of the node's last run counts.
            let in_force = self.in_force().or_else(|| self.generations.get(self.protocol.last_in_force()?));
            let strict_in_force = |vip: Vip| {
                in_force.and_then(|it| it.pool_of(vip)).is_some_and(|pool| pool.partition == Partition::Strict)
            };
            let pools = newest.desired.pools.values().filter(|pool| pool.partition == Partition::Available);
            let vips = pools.flat_map(|pool| &pool.addresses).copied();
            may_be_alone.extend(vips.filter(|vip| self.fence.guarded.contains(vip) && !strict_in_force(*vip)));
        }
        if may_be_alone != *self.alone.may_be_alone {
            self.alone.may_be_alone = Arc::new(may_be_alone);
            self.protocol.allow_alone(!self.alone.may_be_alone.is_empty());
        }
    }

    /// Starts and stops VIPs that this node serves without a view, after all other decisions of the step.
    pub(super) fn serve_alone(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.outspeak_peers(now);
        self.gateway.is_awaited = false;
        if !self.protocol.is_alone() {
            self.end_alone(now, actions);
            return;
        }
        self.alone.ending_since = None;
        self.place_alone(now);
        let Some(placed) = &self.alone.placed else { return };
        let stays = |vip: &Vip| {
            let (wanted, served) = (placed.own.get(vip), self.vips.get(*vip));
            wanted.zip(served).is_some_and(|(wanted, served)| wanted.is_same(&served.attachment))
        };
        let gone: Vec<Vip> = self.vips.alone().iter().copied().filter(|vip| !stays(vip)).collect();
        let takes = self.protocol.takes_alone(now);
        let new: Vec<(Vip, Attachment)> = placed
            .own
            .iter()
            .filter(|(vip, _)| takes && (!self.vips.serves(**vip) || gone.contains(vip)))
            .map(|(vip, attachment)| (*vip, attachment.clone()))
            .collect();
        self.stop_now(&gone);
        let mut any = false;
        for (vip, attachment) in new {
            if self.waits_alone_for(now, vip) {
                continue;
            }
            if self.lacks_gateway(now, &attachment.interface) {
                self.gateway.is_awaited = true;
                continue;
            }
            let owner = self.owner(vip).cloned();
            if !self.may_claim(now, vip, &attachment.interface, owner.is_some()) {
                continue;
            }
            self.vips.start_alone(vip, attachment);
            if let Some(owner) = owner.filter(|owner| owner != self.protocol.me()) {
                self.take_connections(now, &owner, &[vip]);
            }
            any = true;
        }
        if any {
            let with = self.alone.placed.iter().flat_map(|placed| placed.eligibilities.keys());
            let with = with.filter(|name| *name != self.protocol.me()).cloned().collect();
            actions.push(Action::Note(Note::ServesAlone { vips: self.vips.alone().len(), with }));
        }
    }

    /// A peer that was out of reach or alone may have announced this node's VIPs. Once it has stopped, this node announces them
    /// again. Otherwise clients would send to the peer until their caches expire.
    fn outspeak_peers(&mut self, now: Instant) {
        if self.alone.may_be_alone.is_empty() {
            return;
        }
        let (protocol, known) = (&self.protocol, &self.alone.heard);
        let is_member = |(name, _): (&NodeName, bool)| {
            protocol.accepted().zip(protocol.epoch_of(name)).is_some_and(|(view, epoch)| view.has(name, epoch))
        };
        let mut repeats = self.alone.awaits_clean_peer
            && protocol.is_settled()
            && protocol.peers_heard(now).all(|peer| !peer.1 && is_member(peer) && protocol.is_leased(peer.0));
        self.alone.awaits_clean_peer &= !repeats;
        if !protocol.peers_heard(now).eq(known.iter().map(|(name, is_alone)| (name, *is_alone))) {
            let heard: BTreeMap<NodeName, bool> =
                protocol.peers_heard(now).map(|(name, is_alone)| (name.clone(), is_alone)).collect();
            let has_returned = heard.iter().any(|(name, is_alone)| !is_alone && !known.contains_key(name));
            let has_stopped = known.iter().any(|(name, was_alone)| *was_alone && heard.get(name) != Some(&true));
            repeats |= has_returned || has_stopped;
            self.alone.awaits_clean_peer |= has_returned || has_stopped;
            self.alone.heard = heard;
        }
        if repeats {
            let own: Vec<Vip> =
                self.alone.may_be_alone.iter().copied().filter(|vip| self.has_announced(*vip)).collect();
            self.announcer.again(now, &own);
        }
    }

    /// Computes the owners among the nodes that are alone, if one of the inputs changed.
    fn place_alone(&mut self, now: Instant) {
        let eligibilities = self.protocol.alone_eligibilities(now);
        let generation = self.protocol.alone_generation(now).and_then(|digest| self.generations.get(&digest).cloned());
        let Some(generation) = generation else {
            self.alone.placed = None;
            self.stop_alone();
            return;
        };
        let last = self.alone.placed.as_ref();
        if last.is_some_and(|last| {
            last.eligibilities == eligibilities
                && Arc::ptr_eq(&last.may_be_alone, &self.alone.may_be_alone)
                && last.generation.digest() == generation.digest()
        }) {
            return;
        }
        let met = last.is_some_and(|last| eligibilities.keys().any(|name| !last.eligibilities.contains_key(name)));
        let bodies = eligibilities.iter().filter_map(|(name, eligibility)| {
            let body = self.protocol.eligibility_body(eligibility)?;
            Some((name.clone(), body.clone()))
        });
        let placement = Arc::new(place(&generation.desired, &generation.ranking, &bodies.collect()));
        let me = self.protocol.me();
        let eligibility = eligibilities.get(me).and_then(|eligibility| self.protocol.eligibility_body(eligibility));
        let own = generation.ranking.vips().iter().enumerate().filter(|(index, ranked)| {
            self.alone.may_be_alone.contains(&ranked.vip) && placement.owner(*index) == Some(me)
        });
        let place_of = |pool: &Pool, vip| {
            let interface = interface_for(pool, eligibility?, vip)?;
            Some(Attachment::new(interface, pool, vip))
        };
        let own: BTreeMap<Vip, Attachment> = own
            .filter_map(|(_, ranked)| {
                let pool = generation.desired.pools.get(&ranked.pool)?;
                Some((ranked.vip, place_of(pool, ranked.vip)?))
            })
            .collect();
        if met {
            // Both nodes had these VIPs, so neighbours must forget the other node.
            let kept: Vec<Vip> = self.vips.alone().iter().filter(|vip| own.contains_key(vip)).copied().collect();
            self.announcer.again(now, &kept);
        }
        let may_be_alone = self.alone.may_be_alone.clone();
        self.alone.placed = Some(Placed { eligibilities, may_be_alone, generation, placement, own });
    }

    /// The node is no longer alone. It hands its VIPs to nodes with a view at once, or keeps them when it joins the
    /// view.
    fn end_alone(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if self.alone.placed.take().is_some() {
            actions.push(Action::Note(Note::NoLongerAlone));
        }
        if self.vips.alone().is_empty() {
            self.alone.ending_since = None;
            return;
        }
        if self.protocol.waits_alone(now) && !self.protocol.is_draining() {
            return;
        }
        let since = *self.alone.ending_since.get_or_insert(now);
        let is_over = now >= since + self.protocol.timing().join;
        if is_over || self.protocol.is_draining() || self.protocol.said_goodbye() || self.protocol.must_yield(now) {
            self.stop_alone();
            return;
        }
        let Some(view) = self.protocol.accepted().cloned() else { return };
        if self.protocol.is_established(now) {
            let moved =
                |vip: &Vip| self.owner_in(&view, *vip) != Some(self.protocol.me()) && !self.goes_on_alone(&view, *vip);
            let moved: Vec<Vip> = self.vips.alone().iter().copied().filter(moved).collect();
            self.stop_now(&moved);
        }
    }

    /// The lease of the view has just expired. The node keeps the VIPs that it may serve alone, but takes no others
    /// yet.
    pub(super) fn go_on_alone(&mut self, now: Instant) {
        if self.protocol.goes_on(now) {
            self.vips.go_on_alone(&self.alone.may_be_alone);
        }
    }

    /// Stops everything that is served without a view.
    pub(super) fn stop_alone(&mut self) {
        let all: Vec<Vip> = self.vips.alone().iter().copied().collect();
        self.stop_now(&all);
    }

    /// Whether the node may keep this VIP although the view names no owner. That is allowed until the view has the
    /// node's eligibility.
    pub(super) fn goes_on_alone(&self, view: &View, vip: Vip) -> bool {
        let member = view.members().get(self.protocol.me());
        let its = member.and_then(|member| self.protocol.eligibility_body(&member.eligibility));
        self.vips.alone().contains(&vip)
            && self.owner_in(view, vip).is_none()
            && its.is_some_and(|eligibility| eligibility.is_empty())
            && !self.protocol.is_draining()
    }

    /// The view assigns a VIP to this node that it already serves alone. The node continues without a gap under the
    /// lease of the view.
    pub(super) fn goes_over(&mut self, now: Instant, vip: Vip, wanted: &Attachment) -> bool {
        if !self.vips.alone().contains(&vip) {
            return false;
        }
        if !self.vips.get(vip).is_some_and(|serving| serving.attachment.is_same(wanted)) {
            self.stop_now(&[vip]);
            return false;
        }
        self.vips.go_over(vip);
        self.announcer.again(now, &[vip]);
        true
    }

    /// Renews the lease that the node gives itself. It is never longer than L, and exists only while the node serves
    /// VIPs without a view.
    pub(super) fn set_own_lease(&mut self, now: Instant) {
        let timing = self.protocol.timing();
        let is_fresh = |until: &Instant| until.since(now) + timing.heartbeat / 10 > timing.lease;
        self.alone.lease = match self.alone.lease {
            _ if self.vips.alone().is_empty() => None,
            Some(until) if is_fresh(&until) => Some(until),
            _ => Some(now + timing.lease),
        };
    }
}
