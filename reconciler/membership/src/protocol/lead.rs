//! Keeps a newcomer from taking the cluster back to earlier manifests. A quorum admits no node that
//! lacks its generation, so this file is about nodes without a lease.
//!
//! The manifests that were served last prevail. A node *leads* while it serves them alone, and a
//! peer may lack them: no view has had them yet, or the peer reports an earlier [`LastChange`]. The
//! leader's heartbeats name the generation, and the next view has it. A peer that lacks it serves
//! only the VIPs that the leader leaves to it ([`Sharing`]).
//!
//! Such a peer is *stale*. Waiting for it must cost neither a quorum nor a takeover, so:
//!
//! - Nobody leads while a strict pool or a change of the voters needs a view.
//! - A majority of stale voters overrules the later manifests.
//! - If the nodes cannot share, a lead pauses while a stale peer could serve a VIP better.
//!   `source::served` reports the step back.
//! - A returning peer that seems better only because it lacks a new check first gets time to fetch.
//!
//! Safety does not depend on this file, because it does not change which views a node accepts.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Protocol;
use crate::heartbeat::Flags;
use crate::peer::Peer;
use crate::view::ViewBody;
use rendezvip_manifest::desired::{Desired, Partition};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{Eligibility, eligibility, failing_count};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

/// The time in which a returning peer should have fetched the newest commit.
const TIME_TO_FETCH: Duration = Duration::from_secs(5);

/// The latest manifests that a node has served. The default is that of an empty disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastChange {
    /// When the manifests took effect, in milliseconds of the cluster's clock.
    pub at: u64,
    /// The generation of the manifests.
    pub generation: Digest,
}

/// Whether a leader can leave single VIPs to a stale peer, as the nodes of a pair do
/// (`engine::ownership::pair::shares`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sharing {
    /// A stale peer serves nothing, unless the lead pauses.
    #[default]
    Impossible,
    /// The nodes can share, and the peer leaves no VIP to this node.
    Possible,
    /// This node has VIPs to serve, even if it is the stale one.
    HasShare,
}

/// A node's last change, as its heartbeats state it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Statement {
    change: LastChange,
    /// The node can serve its manifests without a view.
    can_wait: bool,
}

/// How well a stale peer could serve the VIPs of a generation, compared with this node.
#[derive(Debug, Clone, Copy)]
struct Comparison {
    /// The generation and both eligibilities that were compared.
    inputs: [Digest; 3],
    is_better_somewhere: bool,
    /// The peer remains better if the checks that it does not run yet fail there too.
    is_surely_better: bool,
    is_worse_somewhere: bool,
}

/// The share of the VIPs for which a node needs its stale peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Need {
    #[default]
    Nothing,
    SomeVips,
    AllVips,
}

/// The result of comparing a possible leader with its peers.
#[derive(Debug, Default)]
struct Assessment {
    need: Need,
    /// The peers whose time to fetch begins again.
    absent: Vec<NodeName>,
    comparisons: Vec<(NodeName, Comparison)>,
}

/// The generations with which this node and its peers lead.
#[derive(Debug, Clone, Default)]
pub(super) struct Leads {
    is_allowed: bool,
    sharing: Sharing,
    /// The generation with which this node leads.
    own: Option<Digest>,
    of_peers: BTreeMap<NodeName, Digest>,
    last_change: Option<LastChange>,
    /// The statements of the peers that have no lease.
    statements: BTreeMap<NodeName, Statement>,
    /// See [`Lead::stands_aside`].
    stands_aside: bool,
    /// The last comparison with each peer. A new one looks at every VIP.
    comparisons: BTreeMap<NodeName, Comparison>,
    /// For each peer that has been absent, the end of its [`TIME_TO_FETCH`].
    fetches_until: BTreeMap<NodeName, Instant>,
}

impl Leads {
    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.of_peers.retain(|name, _| is_peer(name));
        self.statements.retain(|name, _| is_peer(name));
        self.comparisons.retain(|name, _| is_peer(name));
        self.fetches_until.retain(|name, _| is_peer(name));
    }
}

impl Protocol {
    /// The rules about leads, applied to the present state.
    pub(super) const fn lead(&self) -> Lead<'_> {
        Lead { protocol: self, leads: &self.leads }
    }

    /// Sets whether this node may lead while it is alone.
    pub const fn allow_lead(&mut self, is_allowed: bool) {
        self.leads.is_allowed = is_allowed;
    }

    /// Sets whether this node shares VIPs with a peer that has other manifests.
    pub const fn set_sharing(&mut self, sharing: Sharing) {
        self.leads.sharing = sharing;
    }

    /// Sets the latest manifests that this node has served.
    pub fn set_last_change(&mut self, change: Option<LastChange>) {
        self.leads.last_change = change;
        if self.lease.is_none() {
            self.tell_all();
        }
    }

    /// The messages for the peers. A node with a lease has none.
    pub fn lead_messages(&self) -> impl Iterator<Item = Vec<u8>> {
        let lead = self.leads.own.map(|generation| Kind::Lead.message(&generation.0));
        let statement = self.lead().own_statement().and_then(|own| postcard::to_vec(&own).ok());
        lead.into_iter().chain(statement.map(|bytes| Kind::LastChange.message(&bytes)))
    }

    /// Reads the messages of a heartbeat, which may have none. A later build may append fields.
    pub fn hear_lead(&mut self, from: &NodeName, messages: &[Vec<u8>]) {
        let content = |kind: Kind| messages.iter().find_map(|message| kind.content(message));
        match content(Kind::Lead).and_then(<[u8]>::first_chunk) {
            Some(digest) => self.leads.of_peers.insert(from.clone(), Digest(*digest)),
            None => self.leads.of_peers.remove(from),
        };
        match content(Kind::LastChange).and_then(|bytes| postcard::from_bytes(bytes).ok()) {
            Some(statement) => self.leads.statements.insert(from.clone(), statement),
            None => self.leads.statements.remove(from),
        };
    }

    /// Begins, continues or ends the lead of this node.
    pub(super) fn update_lead(&mut self, now: Instant) {
        let possible = self.lead().possible_lead(now);
        let Assessment { need, absent, comparisons } = match possible {
            Some(generation) => self.lead().assess_stale_peers(now, generation),
            None => Assessment::default(),
        };
        self.leads.comparisons.extend(comparisons);
        for name in absent {
            self.leads.fetches_until.insert(name, now + TIME_TO_FETCH);
        }
        let lead = if need == Need::Nothing { possible } else { None };
        if lead != self.leads.own {
            self.leads.own = lead;
            self.tell_all();
        }
        let stands_aside = need == Need::AllVips && self.prevailing(now).is_some();
        if stands_aside != self.leads.stands_aside {
            self.leads.stands_aside = stands_aside;
            self.own.changed_at = now;
            self.tell_all();
        }
    }

    /// Forgets all leads if the view just accepted has decided the generation. A returning node
    /// first accepts the old view of its peer, which decides nothing.
    pub(super) fn end_lead(&mut self) {
        if self.is_member() {
            self.leads.own = None;
            self.leads.of_peers.clear();
            self.leads.fetches_until.clear();
        }
    }

    /// The generation that was served last, if present nodes without a lease have served different
    /// ones, and a node with that generation can serve it without a view.
    ///
    /// Only nodes that state a [`LastChange`] count.
    pub fn prevailing(&self, now: Instant) -> Option<Digest> {
        self.lead().prevailing(now)
    }

    /// The peer that leads with a generation which this node lacks, and that generation.
    pub fn awaited_lead(&self, now: Instant) -> Option<(&NodeName, Digest)> {
        self.lead().awaited_lead(now)
    }

    /// The eligibility of a reachable peer that lacks the generation with which this node leads.
    pub fn stale_eligibility_of(&self, now: Instant, name: &NodeName) -> Option<Digest> {
        self.lead().stale_eligibility_of(now, name)
    }

    /// Whether a stale peer may take over for a check that it does not run, because it has had its
    /// time to fetch.
    pub fn may_stand_in(&self, now: Instant, name: &NodeName) -> bool {
        self.lead().may_stand_in(now, name)
    }

    /// Whether this node or a reachable peer is stale, and no view forms for that reason.
    pub fn has_stale_node(&self, now: Instant) -> bool {
        self.lead().has_stale_node(now)
    }
}

/// The rules about leads. They can read the protocol, but not change it.
#[derive(Clone, Copy)]
pub(super) struct Lead<'a> {
    protocol: &'a Protocol,
    leads: &'a Leads,
}

impl<'a> Lead<'a> {
    /// See [`Protocol::prevailing`].
    pub(crate) fn prevailing(self, now: Instant) -> Option<Digest> {
        let own = self.own_statement()?;
        if self.protocol.leased_peers(now).next().is_some() {
            return None;
        }
        let mut statements = BTreeMap::from([(&self.protocol.me, own)]);
        for (name, theirs) in &self.leads.statements {
            // This node defers only to a peer that hears it. Any other peer would not notice when
            // this node could serve a VIP better.
            let hears_me = self.protocol.does_hear(now, name, &self.protocol.me) == Some(true);
            let is_later = theirs.change > own.change;
            if self.protocol.is_present(now, name) && (hears_me || !is_later) {
                statements.insert(name, *theirs);
            }
        }
        let generation = statements.values().map(|it| it.change).max()?.generation;
        let (current, stale): (BTreeMap<_, _>, BTreeMap<_, _>) =
            statements.into_iter().partition(|(_, it)| it.change.generation == generation);
        if stale.is_empty() || !current.values().any(|statement| statement.can_wait) {
            return None;
        }
        let is_outvoted = self.protocol.voters_on_disk().is_some_and(|voters| {
            voters.majority(|name| stale.contains_key(name) && self.protocol.can_vote(now, name))
        });
        let is_overruled =
            self.protocol.own_view().is_some_and(|view| view.body().generation != generation);
        (!is_outvoted && !is_overruled).then_some(generation)
    }

    fn own_statement(self) -> Option<Statement> {
        if self.protocol.lease.is_some() {
            return None;
        }
        let change = self.leads.last_change?;
        let can_wait = self.leads.is_allowed
            && self.protocol.alone.may_serve
            && self.protocol.knows_its_cluster()
            && self.protocol.loaded.order.contains(&change.generation)
            && self.are_all_pools_available()
            && !self.changes_voters();
        Some(Statement { change, can_wait })
    }

    /// Whether this generation is the latest that a node has served.
    fn has_served(self, name: &NodeName, generation: Digest) -> bool {
        let change = if *name == self.protocol.me {
            self.leads.last_change
        } else {
            self.leads.statements.get(name).map(|statement| statement.change)
        };
        change.is_some_and(|change| change.generation == generation)
    }

    /// Whether this node leaves all VIPs to a stale peer. That peer's manifests may lack the check
    /// that fails here, so it would not take over by itself.
    pub(crate) const fn stands_aside(self) -> bool {
        self.leads.stands_aside
    }

    /// See [`Protocol::awaited_lead`].
    pub(crate) fn awaited_lead(self, now: Instant) -> Option<(&'a NodeName, Digest)> {
        self.lead_of_peer(now)
            .filter(|(_, generation)| !self.protocol.loaded.order.contains(generation))
    }

    /// Whether this node must serve nothing until it has loaded the generation of a peer's lead.
    pub(crate) fn waits_for_lead(self, now: Instant) -> bool {
        self.leads.sharing != Sharing::HasShare && self.awaited_lead(now).is_some()
    }

    /// Whether this node leads, and can leave single VIPs to this stale peer.
    pub(crate) fn shares_with(self, peer: &Peer) -> bool {
        self.leads.sharing != Sharing::Impossible && self.lacks_own_lead(peer)
    }

    /// See [`Protocol::stale_eligibility_of`].
    pub(crate) fn stale_eligibility_of(self, now: Instant, name: &NodeName) -> Option<Digest> {
        let peer =
            self.protocol.reachable_peer(now, name).filter(|peer| self.lacks_own_lead(peer))?;
        Some(peer.reported.eligibility)
    }

    /// See [`Protocol::may_stand_in`].
    pub(crate) fn may_stand_in(self, now: Instant, name: &NodeName) -> bool {
        self.protocol.reachable_peer(now, name).is_some_and(|peer| self.shares_with(peer))
            && !self.may_fetch(now, name)
    }

    fn may_fetch(self, now: Instant, name: &NodeName) -> bool {
        self.leads.fetches_until.get(name).is_some_and(|until| now < *until)
    }

    /// See [`Protocol::has_stale_node`].
    pub(crate) fn has_stale_node(self, now: Instant) -> bool {
        self.protocol.lease.is_none()
            && (self.awaited_lead(now).is_some()
                || self.prevailing(now).is_some()
                || self.protocol.reachable_peers(now).any(|peer| self.lacks_own_lead(peer)))
    }

    pub(crate) const fn own_lead(self) -> Option<Digest> {
        self.leads.own
    }

    /// Whether the peer has to wait for the generation with which this node leads.
    pub(crate) fn lacks_own_lead(self, peer: &Peer) -> bool {
        self.leads.own.is_some_and(|generation| !peer.reported.loaded.contains(&generation))
    }

    /// Gives a proposal the generation of the lead, and only members that have it. These may be too
    /// few for a view.
    pub(crate) fn follow_lead(self, now: Instant, mut proposal: ViewBody) -> ViewBody {
        let of_peer = self.lead_of_peer(now).map(|(_, generation)| generation);
        if let Some(generation) =
            self.leads.own.or(of_peer).or_else(|| self.generation_without_leader(now))
        {
            proposal.generation = generation;
            proposal.members.retain(|name, _| self.protocol.has_loaded(name, &generation));
        }
        proposal
    }

    /// The generation of the next view while no node with the prevailing one can lead. A view with
    /// earlier manifests would outlast the return of such a node.
    fn generation_without_leader(self, now: Instant) -> Option<Digest> {
        let prevailing = self.prevailing(now)?;
        let newest = self.protocol.loaded.order.first()?;
        let mut present = self.protocol.peers().filter(|name| self.protocol.is_present(now, name));
        let do_all_agree = present.all(|name| self.protocol.newest_of(name) == Some(newest));
        Some(if do_all_agree { *newest } else { prevailing })
    }

    /// The peer whose lead this node follows, with its generation. That peer must hear this node,
    /// or it would not notice when this node could serve a VIP better.
    fn lead_of_peer(self, now: Instant) -> Option<(&'a NodeName, Digest)> {
        if self.protocol.lease.is_some() || self.leads.own.is_some() {
            return None;
        }
        let in_force = self.protocol.loaded.in_force?;
        let mut leads = self.leads.of_peers.iter().map(|(name, generation)| (name, *generation));
        leads.find(|(name, generation)| {
            if !self.protocol.is_present(now, name)
                || self.protocol.does_hear(now, name, &self.protocol.me) != Some(true)
            {
                return false;
            }
            if let Some(prevailing) = self.prevailing(now) {
                return self.has_served(name, prevailing);
            }
            // No last change decides. The lead then counts as later only if the peer also has the
            // generation of this node's last view. Otherwise a quorum may have overtaken the peer.
            in_force != *generation
                && self.protocol.has_loaded(name, &in_force)
                && self.are_all_pools_available()
        })
    }

    /// The generation with which this node leads, unless a stale peer could serve a VIP better.
    fn possible_lead(self, now: Instant) -> Option<Digest> {
        let can_hand_over =
            !self.protocol.own.draining || self.leads.sharing != Sharing::Impossible;
        let may_lead = self.leads.is_allowed && self.protocol.is_alone() && can_hand_over;
        if !may_lead || !self.are_all_pools_available() || self.changes_voters() {
            return None;
        }
        let newest = *self.protocol.loaded.order.first()?;
        let prevailing = self.prevailing(now);
        let is_ahead = match prevailing {
            Some(generation) => self.has_served(&self.protocol.me, generation),
            None => {
                self.protocol.voters_on_disk().is_some()
                    && self.protocol.loaded.in_force != Some(newest)
                    && !self.may_be_overtaken(now)
            }
        };
        if !is_ahead {
            return None;
        }
        let is_view_possible = self
            .protocol
            .voters_on_disk()
            .is_some_and(|voters| voters.majority(|name| self.protocol.is_present(now, name)));
        if let Some(current) = self.leads.own {
            // The lead advances only once the peers that serve beside this node have the newest
            // generation too. They would otherwise stop their VIPs.
            let awaits_peer = !is_view_possible
                && self.protocol.loaded.order.contains(&current)
                && self.protocol.others_alone(now).any(|(name, peer)| {
                    self.protocol.is_present(now, name) && !peer.reported.loaded.contains(&newest)
                });
            return Some(if awaits_peer { current } else { newest });
        }
        let serves_newest =
            !is_view_possible && self.protocol.alone_generation(now) == Some(newest);
        (prevailing.is_some() || serves_newest).then_some(newest)
    }

    /// Whether a change of the voters waits for a view.
    fn changes_voters(self) -> bool {
        let Some(voters) = self.protocol.voters_on_disk() else { return false };
        voters.next.is_some()
            || self.protocol.loaded.newest_names().is_none_or(|names| **names != *voters.current)
    }

    /// Whether all pools are `available`, so that none needs a quorum. The generation in force
    /// decides, or the newest one if that is no longer loaded.
    fn are_all_pools_available(self) -> bool {
        let mut names =
            self.protocol.loaded.in_force.iter().chain(self.protocol.loaded.order.first());
        names.find_map(|name| self.protocol.loaded.generations.get(name)).is_some_and(
            |generation| {
                generation.desired.pools.values().all(|pool| pool.partition == Partition::Available)
            },
        )
    }

    /// Whether a peer serves a generation that this node does not know. It may be a later one.
    fn may_be_overtaken(self, now: Instant) -> bool {
        let serving = self
            .protocol
            .reachable_peers(now)
            .filter(|peer| peer.reported.flags.contains(Flags::ALONE));
        serving
            .filter_map(|peer| peer.reported.loaded.first())
            .any(|newest| !self.protocol.loaded.order.contains(newest))
    }

    /// How many VIPs of the generation `digest` should go to stale peers that cannot share.
    fn assess_stale_peers(self, now: Instant, digest: Digest) -> Assessment {
        let protocol = self.protocol;
        let Some(generation) = protocol.loaded.generations.get(&digest) else {
            return Assessment { need: Need::SomeVips, ..Assessment::default() };
        };
        let mut assessment = Assessment::default();
        for (name, peer) in &protocol.peers {
            if !protocol.is_present(now, name) {
                assessment.absent.push(name.clone());
                continue;
            }
            if protocol.has_loaded(name, &digest) || self.leads.sharing != Sharing::Impossible {
                continue;
            }
            let Some(comparison) = self.compare(&generation.desired, name, peer) else { continue };
            assessment.comparisons.push((name.clone(), comparison));
            let may_fetch = self.may_fetch(now, name);
            if comparison.is_better_somewhere && (comparison.is_surely_better || !may_fetch) {
                let share =
                    if comparison.is_worse_somewhere { Need::SomeVips } else { Need::AllVips };
                assessment.need = assessment.need.max(share);
            }
        }
        assessment
    }

    /// Compares a stale peer with this node. `None` until the peer's eligibility has arrived.
    fn compare(self, desired: &Desired, name: &NodeName, peer: &Peer) -> Option<Comparison> {
        let inputs = [desired.digest, self.protocol.own.digest, peer.reported.eligibility];
        if let Some(last) = self.leads.comparisons.get(name).filter(|last| last.inputs == inputs) {
            return Some(*last);
        }
        let reported = self.protocol.eligibility_body(&peer.reported.eligibility)?.as_ref();
        let theirs = (name, reported);
        let ours = (&self.protocol.me, self.protocol.own.body.as_ref());
        let is_better_somewhere = serves_better(desired, theirs, ours);
        // The peer's own manifests may not allow it to serve.
        let stale = self
            .protocol
            .newest_of(name)
            .and_then(|newest| self.protocol.loaded.generations.get(newest));
        Some(Comparison {
            inputs,
            is_better_somewhere,
            is_surely_better: is_better_somewhere
                && serves_better(desired, (name, &self.with_new_failures(reported)), ours),
            is_worse_somewhere: serves_better(desired, ours, theirs)
                || stale.is_some_and(|stale| serves_better(&stale.desired, ours, theirs)),
        })
    }

    /// A stale peer's eligibility, if the checks that it does not run yet failed there as they do
    /// here.
    fn with_new_failures(self, theirs: &NodeEligibility) -> NodeEligibility {
        let in_force =
            self.protocol.loaded.in_force.and_then(|it| self.protocol.loaded.generations.get(&it));
        let mut assumed = theirs.clone();
        for check in &self.protocol.own.body.failing {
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
