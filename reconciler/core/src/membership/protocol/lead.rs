//! Keeps a returning node from taking the cluster back to earlier manifests.
//!
//! A node *leads* while it serves, without a quorum, a newer generation than that of its last view.
//! Its heartbeats name that generation, and the next view has it. A peer that lacks it serves
//! nothing until it has loaded it.
//!
//! The wait must cost neither a takeover nor a quorum. So a lead ends as soon as such a peer could
//! serve a VIP better, and a cluster with strict pools has none. The nodes then use a generation
//! that all of them have, and `source::served` reports the step back. A returning peer that
//! seems better only because it lacks a new check first gets time to fetch.
//!
//! Safety does not depend on this file, because it does not change which views a node accepts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Protocol;
use crate::digest::Digest;
use crate::manifest::desired::{Desired, Partition};
use crate::membership::heartbeat::Flags;
use crate::membership::peer::Peer;
use crate::membership::view::ViewBody;
use crate::name::NodeName;
use crate::placement::node_eligibility::NodeEligibility;
use crate::placement::{Eligibility, eligibility, failing_count};
use crate::time::Instant;
use crate::wire::extension::Kind;

/// The time in which a returning peer should have fetched the newest commit.
const TIME_TO_FETCH: Duration = Duration::from_secs(5);

/// The generations with which this node and its peers lead.
#[derive(Debug, Clone, Default)]
pub(super) struct Leads {
    is_allowed: bool,
    own: Option<Digest>,
    of_peers: BTreeMap<NodeName, Digest>,
    /// For each peer, the generation and both eligibilities with which it was last found to be
    /// dispensable. That search looks at every VIP.
    dispensable: BTreeMap<NodeName, [Digest; 3]>,
    /// For each peer that has been absent, the end of its [`TIME_TO_FETCH`].
    fetches_until: BTreeMap<NodeName, Instant>,
}

impl Leads {
    /// Forgets nodes that are no longer peers.
    pub fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.of_peers.retain(|name, _| is_peer(name));
        self.dispensable.retain(|name, _| is_peer(name));
        self.fetches_until.retain(|name, _| is_peer(name));
    }
}

impl Protocol {
    /// Sets whether this node may lead.
    pub const fn allow_lead(&mut self, is_allowed: bool) {
        self.leads.is_allowed = is_allowed;
    }

    /// The message for the peers, while this node leads.
    pub fn lead_message(&self) -> Option<Vec<u8>> {
        Some(Kind::Lead.message(&self.leads.own?.0))
    }

    /// Reads the message of a heartbeat, which may have none. A later build may append fields.
    pub fn hear_lead(&mut self, from: &NodeName, content: Option<&[u8]>) {
        match content.and_then(<[u8]>::first_chunk) {
            Some(digest) => self.leads.of_peers.insert(from.clone(), Digest(*digest)),
            None => self.leads.of_peers.remove(from),
        };
    }

    /// The peer that leads with a generation which this node lacks, and that generation.
    pub fn awaited_lead(&self, now: Instant) -> Option<(&NodeName, Digest)> {
        self.lead_of_peer(now).filter(|(_, generation)| !self.loaded.order.contains(generation))
    }

    pub(super) const fn own_lead(&self) -> Option<Digest> {
        self.leads.own
    }

    /// Whether the peer has to wait for the generation with which this node leads.
    pub(super) fn lacks_own_lead(&self, peer: &Peer) -> bool {
        self.leads.own.is_some_and(|generation| !peer.reported.loaded.contains(&generation))
    }

    /// Gives a proposal the generation of the lead, and only members that have it. These may be too
    /// few for a view.
    pub(super) fn follow_lead(&self, now: Instant, mut proposal: ViewBody) -> ViewBody {
        let of_peer = self.lead_of_peer(now).map(|(_, generation)| generation);
        if let Some(generation) = self.leads.own.or(of_peer) {
            proposal.generation = generation;
            proposal.members.retain(|name, _| self.has_loaded(name, &generation));
        }
        proposal
    }

    /// Begins, continues or ends the lead of this node.
    pub(super) fn update_lead(&mut self, now: Instant) {
        let lead =
            self.possible_lead(now).filter(|generation| !self.needs_a_peer(now, *generation));
        if lead != self.leads.own {
            self.leads.own = lead;
            self.tell_all();
        }
    }

    /// Forgets all leads if the view just accepted has decided the generation. A returning node
    /// first accepts the old view of its peer, which decides nothing.
    pub(super) fn end_lead(&mut self) {
        if self.is_member() {
            self.leads = Leads::default();
        }
    }

    /// The lead that this node follows. Its node must hear this one, or it could not tell that it
    /// needs help. It must also have the generation of this node's last view, or a quorum may have
    /// overtaken it.
    fn lead_of_peer(&self, now: Instant) -> Option<(&NodeName, Digest)> {
        if self.lease.is_some() || self.leads.own.is_some() {
            return None;
        }
        let in_force = self.loaded.in_force?;
        let mut leads = self.leads.of_peers.iter().map(|(name, generation)| (name, *generation));
        leads.find(|(name, generation)| {
            in_force != *generation
                && self.has_loaded(name, &in_force)
                && self.is_present(now, name)
                && self.does_hear(now, name, &self.me) == Some(true)
                && self.views_can_wait()
        })
    }

    fn possible_lead(&self, now: Instant) -> Option<Digest> {
        if !self.leads.is_allowed || self.own.draining || !self.views_can_wait() {
            return None;
        }
        let newest = *self.loaded.order.first()?;
        let voters = self.disk()?;
        let changes_voters =
            voters.next.is_some() || **self.loaded.newest_names()? != *voters.current;
        if self.loaded.in_force == Some(newest) || changes_voters || self.may_be_overtaken(now) {
            return None;
        }
        let is_view_possible = voters.majority(|name| self.is_present(now, name));
        if let Some(current) = self.leads.own {
            // A peer that shares the VIPs would stop them until it has the newest generation too.
            let waits = !is_view_possible
                && self.loaded.order.contains(&current)
                && self.others_alone(now).any(|(name, peer)| {
                    self.is_present(now, name) && !peer.reported.loaded.contains(&newest)
                });
            return Some(if waits { current } else { newest });
        }
        (!is_view_possible && self.alone_generation(now) == Some(newest)).then_some(newest)
    }

    /// Whether no pool of the last view needs a quorum.
    fn views_can_wait(&self) -> bool {
        let in_force = self.loaded.in_force.and_then(|it| self.loaded.generations.get(&it));
        in_force.is_some_and(|generation| {
            generation.desired.pools.values().all(|pool| pool.partition == Partition::Available)
        })
    }

    /// Whether a peer serves a generation that this node does not know. It may be a later one.
    fn may_be_overtaken(&self, now: Instant) -> bool {
        let serving = self.heard(now).filter(|peer| peer.reported.flags.contains(Flags::ALONE));
        serving
            .filter_map(|peer| peer.reported.loaded.first())
            .any(|newest| !self.loaded.order.contains(newest))
    }

    /// Whether a peer that lacks the generation could serve one of its VIPs better than this node.
    fn needs_a_peer(&mut self, now: Instant, digest: Digest) -> bool {
        let Some(generation) = self.loaded.generations.get(&digest) else { return true };
        for (name, peer) in &self.peers {
            let inputs = [digest, self.own.digest, peer.reported.eligibility];
            if !self.is_present(now, name) {
                self.leads.fetches_until.insert(name.clone(), now + TIME_TO_FETCH);
                continue;
            }
            if self.has_loaded(name, &digest) || self.leads.dispensable.get(name) == Some(&inputs) {
                continue;
            }
            let Some(theirs) = self.eligibility_body(&peer.reported.eligibility) else { continue };
            let ours = (&self.me, self.own.body.as_ref());
            if !serves_better(&generation.desired, (name, theirs), ours) {
                self.leads.dispensable.insert(name.clone(), inputs);
                continue;
            }
            let may_fetch = self.leads.fetches_until.get(name).is_some_and(|until| now < *until);
            if !may_fetch
                || serves_better(&generation.desired, (name, &self.with_new_failures(theirs)), ours)
            {
                return true;
            }
        }
        false
    }

    /// A stale peer's eligibility, if the checks that it does not run yet failed there as they do
    /// here.
    fn with_new_failures(&self, theirs: &NodeEligibility) -> NodeEligibility {
        let in_force = self.loaded.in_force.and_then(|it| self.loaded.generations.get(&it));
        let mut assumed = theirs.clone();
        for check in &self.own.body.failing {
            let mut pools =
                in_force.iter().flat_map(|generation| generation.desired.pools.values());
            if !pools.any(|pool| pool.health.contains(check)) {
                assumed.failing.insert(check.clone());
            }
        }
        assumed
    }
}

/// Whether `peer` could take a VIP that `me` cannot, or fails fewer checks of a pool.
fn serves_better(
    desired: &Desired,
    (peer, theirs): (&NodeName, &NodeEligibility),
    (me, ours): (&NodeName, &NodeEligibility),
) -> bool {
    for (name, pool) in &desired.pools {
        let Some(failing_there) = failing_count(desired, theirs, peer, name) else { continue };
        if failing_count(desired, ours, me, name).is_none_or(|here| failing_there < here) {
            return true;
        }
        for &vip in &pool.addresses {
            let can_serve = |node, report| {
                let found = eligibility(desired, Some(report), node, name, vip);
                matches!(found, Eligibility::Eligible | Eligibility::Spare)
            };
            if !can_serve(me, ours) && can_serve(peer, theirs) {
                return true;
            }
        }
    }
    false
}
