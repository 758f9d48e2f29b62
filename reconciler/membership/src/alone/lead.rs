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

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::compare::{Comparison, compare};
use crate::knowledge::Knowledge;
use rendezvip_lease::{Peer, ViewBody};
use rendezvip_manifest::desired::Partition;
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
struct Served {
    change: LastChange,
    /// The node can serve its manifests without a view.
    can_wait: bool,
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
pub(super) struct Assessment {
    /// The generation with which the node could lead.
    possible: Option<Digest>,
    need: Need,
    /// The peers whose time to fetch begins again.
    absent: Vec<NodeName>,
    comparisons: Vec<(NodeName, Comparison)>,
}

/// The generations with which this node and its peers lead.
#[derive(Debug, Clone, Default)]
pub struct Leads {
    is_allowed: bool,
    sharing: Sharing,
    /// The generation with which this node leads.
    own: Option<Digest>,
    of_peers: BTreeMap<NodeName, Digest>,
    last_change: Option<LastChange>,
    /// The statements of the peers that have no lease.
    statements: BTreeMap<NodeName, Served>,
    /// See [`Lead::stands_aside`].
    stands_aside: bool,
    /// The last comparison with each peer. A new one looks at every VIP.
    comparisons: BTreeMap<NodeName, Comparison>,
    /// For each peer that has been absent, the end of its [`TIME_TO_FETCH`].
    fetches_until: BTreeMap<NodeName, Instant>,
}

impl Leads {
    /// Sets whether this node may lead while it is alone.
    pub const fn allow(&mut self, is_allowed: bool) {
        self.is_allowed = is_allowed;
    }

    /// Sets whether this node shares VIPs with a peer that has other manifests.
    pub const fn set_sharing(&mut self, sharing: Sharing) {
        self.sharing = sharing;
    }

    /// Reads the messages of a heartbeat, which may have none. A later build may append fields.
    pub fn hear(&mut self, from: &NodeName, messages: &[Vec<u8>]) {
        let content = |kind: Kind| messages.iter().find_map(|message| kind.content(message));
        match content(Kind::Lead).and_then(<[u8]>::first_chunk) {
            Some(digest) => self.of_peers.insert(from.clone(), Digest(*digest)),
            None => self.of_peers.remove(from),
        };
        match content(Kind::LastChange).and_then(|bytes| postcard::from_bytes(bytes).ok()) {
            Some(statement) => self.statements.insert(from.clone(), statement),
            None => self.statements.remove(from),
        };
    }

    pub(crate) const fn set_last_change(&mut self, change: Option<LastChange>) {
        self.last_change = change;
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.of_peers.retain(|name, _| is_peer(name));
        self.statements.retain(|name, _| is_peer(name));
        self.comparisons.retain(|name, _| is_peer(name));
        self.fetches_until.retain(|name, _| is_peer(name));
    }

    /// Begins, continues or ends the lead of this node. Returns whether it has changed.
    pub(super) fn apply(&mut self, now: Instant, assessment: Assessment) -> bool {
        let Assessment { possible, need, absent, comparisons } = assessment;
        self.comparisons.extend(comparisons);
        self.fetches_until.extend(absent.into_iter().map(|name| (name, now + TIME_TO_FETCH)));
        let lead = if need == Need::Nothing { possible } else { None };
        std::mem::replace(&mut self.own, lead) != lead
    }

    /// Returns whether that is a change.
    pub(super) const fn stand_aside(&mut self, stands_aside: bool) -> bool {
        std::mem::replace(&mut self.stands_aside, stands_aside) != stands_aside
    }

    /// Forgets all leads, because a view has decided the generation.
    pub(crate) fn end(&mut self) {
        self.own = None;
        self.of_peers.clear();
        self.fetches_until.clear();
    }
}

impl Assessment {
    /// Whether stale peers could serve all VIPs better.
    pub(super) fn needs_peers_for_all(&self) -> bool {
        self.need == Need::AllVips
    }
}

/// The rules about leads, applied to the present state.
#[derive(Debug, Clone, Copy)]
pub struct Lead<'a> {
    pub(super) knowledge: &'a Knowledge,
    pub(super) leads: &'a Leads,
    /// There are VIPs that a node may serve alone.
    pub(super) may_serve: bool,
    pub(super) is_alone: bool,
}

impl Deref for Lead<'_> {
    type Target = Knowledge;

    fn deref(&self) -> &Knowledge {
        self.knowledge
    }
}

impl<'a> Lead<'a> {
    /// The messages for the peers. A node with a lease has none.
    pub fn messages(&self) -> impl Iterator<Item = Vec<u8>> + use<> {
        let lead = self.leads.own.map(|generation| Kind::Lead.message(&generation.0));
        let statement = self.own_statement().and_then(|own| postcard::to_vec(&own).ok());
        lead.into_iter().chain(statement.map(|bytes| Kind::LastChange.message(&bytes)))
    }

    /// The generation that was served last, if present nodes without a lease have served different
    /// ones, and a node with that generation can serve it without a view.
    ///
    /// Only nodes that state a [`LastChange`] count.
    pub fn prevailing(&self, now: Instant) -> Option<Digest> {
        let own = self.own_statement()?;
        if self.leased_peers(now).next().is_some() {
            return None;
        }
        let mut statements = BTreeMap::from([(self.me(), own)]);
        for (name, theirs) in &self.leads.statements {
            // This node defers only to a peer that hears it. Any other peer would not notice when
            // this node could serve a VIP better.
            let hears_me = self.does_hear(now, name, self.me()) == Some(true);
            let is_later = theirs.change > own.change;
            if self.is_present(now, name) && (hears_me || !is_later) {
                statements.insert(name, *theirs);
            }
        }
        let generation = statements.values().map(|it| it.change).max()?.generation;
        let (current, stale): (BTreeMap<_, _>, BTreeMap<_, _>) =
            statements.into_iter().partition(|(_, it)| it.change.generation == generation);
        if stale.is_empty() || !current.values().any(|statement| statement.can_wait) {
            return None;
        }
        let is_outvoted = self.voters_on_disk().is_some_and(|voters| {
            voters.majority(|name| stale.contains_key(name) && self.can_vote(now, name))
        });
        let is_overruled = self.own_view().is_some_and(|view| view.body().generation != generation);
        (!is_outvoted && !is_overruled).then_some(generation)
    }

    fn own_statement(&self) -> Option<Served> {
        if self.lease().is_some() {
            return None;
        }
        let change = self.leads.last_change?;
        let can_wait = self.leads.is_allowed
            && self.may_serve
            && self.knows_its_cluster()
            && self.loaded().contains(&change.generation)
            && self.are_all_pools_available()
            && !self.changes_voters();
        Some(Served { change, can_wait })
    }

    /// Whether this generation is the latest that a node has served.
    fn has_served(&self, name: &NodeName, generation: Digest) -> bool {
        let change = if name == self.me() {
            self.leads.last_change
        } else {
            self.leads.statements.get(name).map(|statement| statement.change)
        };
        change.is_some_and(|change| change.generation == generation)
    }

    /// Whether this node leaves all VIPs to a stale peer. That peer's manifests may lack the check
    /// that fails here, so it would not take over by itself.
    pub(crate) const fn stands_aside(&self) -> bool {
        self.leads.stands_aside
    }

    /// The peer that leads with a generation which this node lacks, and that generation.
    pub fn awaited_lead(&self, now: Instant) -> Option<(&'a NodeName, Digest)> {
        self.lead_of_peer(now).filter(|(_, generation)| !self.loaded().contains(generation))
    }

    /// Whether this node must serve nothing until it has loaded the generation of a peer's lead.
    pub(crate) fn waits_for_lead(&self, now: Instant) -> bool {
        self.leads.sharing != Sharing::HasShare && self.awaited_lead(now).is_some()
    }

    /// Whether this node leads, and can leave single VIPs to this stale peer.
    pub(crate) fn shares_with(&self, peer: &Peer) -> bool {
        self.leads.sharing != Sharing::Impossible && self.lacks_own_lead(peer)
    }

    /// The eligibility of a reachable peer that lacks the generation with which this node leads.
    pub fn stale_eligibility_of(&self, now: Instant, name: &NodeName) -> Option<Digest> {
        let peer = self.reachable_peer(now, name).filter(|peer| self.lacks_own_lead(peer))?;
        Some(self.notes(peer).eligibility)
    }

    /// Whether a stale peer may take over for a check that it does not run, because it has had its
    /// time to fetch.
    pub fn may_stand_in(&self, now: Instant, name: &NodeName) -> bool {
        self.reachable_peer(now, name).is_some_and(|peer| self.shares_with(peer))
            && !self.may_fetch(now, name)
    }

    fn may_fetch(&self, now: Instant, name: &NodeName) -> bool {
        self.leads.fetches_until.get(name).is_some_and(|until| now < *until)
    }

    /// Whether this node or a reachable peer is stale, and no view forms for that reason.
    pub fn has_stale_node(&self, now: Instant) -> bool {
        self.lease().is_none()
            && (self.awaited_lead(now).is_some()
                || self.prevailing(now).is_some()
                || self.reachable_peers(now).any(|peer| self.lacks_own_lead(peer)))
    }

    /// Whether the peer has to wait for the generation with which this node leads.
    pub(crate) fn lacks_own_lead(&self, peer: &Peer) -> bool {
        self.leads.own.is_some_and(|generation| !self.notes(peer).loaded.contains(&generation))
    }

    /// Gives a proposal the generation of the lead, and only members that have it. These may be too
    /// few for a view.
    pub(crate) fn follow_lead(&self, now: Instant, mut proposal: ViewBody) -> ViewBody {
        let of_peer = self.lead_of_peer(now).map(|(_, generation)| generation);
        if let Some(generation) =
            self.leads.own.or(of_peer).or_else(|| self.generation_without_leader(now))
        {
            proposal.generation = generation;
            proposal.members.retain(|name, _| self.has_loaded(name, &generation));
        }
        proposal
    }

    /// The generation of the next view while no node with the prevailing one can lead. A view with
    /// earlier manifests would outlast the return of such a node.
    fn generation_without_leader(&self, now: Instant) -> Option<Digest> {
        let prevailing = self.prevailing(now)?;
        let newest = self.loaded().first()?;
        let mut present = self.peer_names().filter(|name| self.is_present(now, name));
        let do_all_agree = present.all(|name| self.newest_of(name) == Some(newest));
        Some(if do_all_agree { *newest } else { prevailing })
    }

    /// The peer whose lead this node follows, with its generation. That peer must hear this node,
    /// or it would not notice when this node could serve a VIP better.
    fn lead_of_peer(&self, now: Instant) -> Option<(&'a NodeName, Digest)> {
        if self.lease().is_some() || self.leads.own.is_some() {
            return None;
        }
        let in_force = self.last_in_force()?;
        let mut leads = self.leads.of_peers.iter().map(|(name, generation)| (name, *generation));
        leads.find(|(name, generation)| {
            if !self.is_present(now, name) || self.does_hear(now, name, self.me()) != Some(true) {
                return false;
            }
            if let Some(prevailing) = self.prevailing(now) {
                return self.has_served(name, prevailing);
            }
            // No last change decides. The lead then counts as later only if the peer also has the
            // generation of this node's last view. Otherwise a quorum may have overtaken the peer.
            in_force != *generation
                && self.has_loaded(name, &in_force)
                && self.are_all_pools_available()
        })
    }

    /// The generation with which this node leads, unless a stale peer could serve a VIP better.
    fn possible_lead(&self, now: Instant) -> Option<Digest> {
        let can_hand_over = !self.is_draining() || self.leads.sharing != Sharing::Impossible;
        let may_lead = self.leads.is_allowed && self.is_alone && can_hand_over;
        if !may_lead || !self.are_all_pools_available() || self.changes_voters() {
            return None;
        }
        let newest = *self.loaded().first()?;
        let prevailing = self.prevailing(now);
        let is_ahead = match prevailing {
            Some(generation) => self.has_served(self.me(), generation),
            None => {
                self.voters_on_disk().is_some()
                    && self.last_in_force() != Some(newest)
                    && !self.may_be_overtaken(now)
            }
        };
        if !is_ahead {
            return None;
        }
        let is_view_possible = self
            .voters_on_disk()
            .is_some_and(|voters| voters.majority(|name| self.is_present(now, name)));
        if let Some(current) = self.leads.own {
            // The lead advances only once the peers that serve beside this node have the newest
            // generation too. They would otherwise stop their VIPs.
            let awaits_peer = !is_view_possible
                && self.loaded().contains(&current)
                && self.others_alone(now).any(|(name, peer)| {
                    self.is_present(now, name) && !self.notes(peer).loaded.contains(&newest)
                });
            return Some(if awaits_peer { current } else { newest });
        }
        let serves_newest = !is_view_possible && self.generation_of_alone(now) == Some(newest);
        (prevailing.is_some() || serves_newest).then_some(newest)
    }

    /// Whether a change of the voters waits for a view.
    fn changes_voters(&self) -> bool {
        let Some(voters) = self.voters_on_disk() else { return false };
        voters.next.is_some() || self.newest_names().is_none_or(|names| **names != *voters.current)
    }

    /// Whether all pools are `available`, so that none needs a quorum. The generation in force
    /// decides, or the newest one if that is no longer loaded.
    fn are_all_pools_available(&self) -> bool {
        let mut names = self.last_in_force().into_iter().chain(self.loaded().first().copied());
        names.find_map(|name| self.generation(&name)).is_some_and(|generation| {
            generation.desired.pools.values().all(|pool| pool.partition == Partition::Available)
        })
    }

    /// Whether a peer serves a generation that this node does not know. It may be a later one.
    fn may_be_overtaken(&self, now: Instant) -> bool {
        let serving = self.reachable_peers(now).filter(|peer| self.notes(peer).is_alone());
        serving
            .filter_map(|peer| self.notes(peer).loaded.first())
            .any(|newest| !self.loaded().contains(newest))
    }

    /// Whether this node could lead, and how many VIPs should go to stale peers that cannot share.
    pub(super) fn assess(&self, now: Instant) -> Assessment {
        let possible = self.possible_lead(now);
        let mut assessment = Assessment { possible, ..Assessment::default() };
        let Some(digest) = possible else { return assessment };
        let Some(generation) = self.generation(&digest) else {
            return Assessment { need: Need::SomeVips, ..assessment };
        };
        for (name, peer) in self.peers() {
            if !self.is_present(now, name) {
                assessment.absent.push(name.clone());
                continue;
            }
            if self.has_loaded(name, &digest) || self.leads.sharing != Sharing::Impossible {
                continue;
            }
            let last = self.leads.comparisons.get(name);
            let Some(comparison) = compare(self, &generation.desired, peer, last) else {
                continue;
            };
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

    /// The generation by which nodes that are alone place VIPs: the newest that all of them have
    /// loaded.
    pub fn generation_of_alone(&self, now: Instant) -> Option<Digest> {
        if let Some(generation) = self.leads.own {
            return Some(generation);
        }
        let mut lists: Vec<&[Digest]> =
            self.others_alone(now).map(|(_, peer)| &*self.notes(peer).loaded).collect();
        lists.push(self.loaded());
        // If the nodes disagree on the newest, all take the one with the lowest sum of positions in
        // their lists.
        let mut common = Vec::new();
        for generation in self.loaded() {
            let positions =
                lists.iter().map(|loaded| loaded.iter().position(|known| known == generation));
            if let Some(age) = positions.sum::<Option<usize>>() {
                common.push((age, *generation));
            }
        }
        match common.into_iter().min() {
            Some((_, generation)) => Some(generation),
            None => self.loaded().first().copied(),
        }
    }

    pub(crate) fn others_alone(&self, now: Instant) -> impl Iterator<Item = (&NodeName, &Peer)> {
        let is_alone = |peer: &Peer| self.notes(peer).is_alone() && !peer.goodbye;
        self.peers().iter().filter(move |(_, peer)| {
            is_alone(peer) && self.is_heard(now, peer) && !self.lacks_own_lead(peer)
        })
    }

    /// Did any reachable peer report that it is alone?
    pub fn hears_peer_alone(&self, now: Instant) -> bool {
        self.others_alone(now).next().is_some()
    }
}
