//! Holds what all parts read: the [`Agreement`], the loaded generations, this node's offer, and the
//! rest of the peers' heartbeats. Nothing here takes a decision.

mod bodies;
mod loaded;
mod notes;
mod offer;
mod presence;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use serde::Serialize;

use crate::heartbeat::Heartbeat;
use crate::record::NodeRecord;
use crate::timing::{Timing, Tuning};
use rendezvip_lease::{Agreement, Earlier, Forming, Peer, Refusal, Startup, View, ViewId};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

use bodies::Bodies;
use loaded::Loaded;
pub(crate) use notes::Notes;
use notes::Trust;
use offer::Offer;
pub use voters::NoVote;

/// The knowledge of one node. It dereferences to the [`Agreement`].
#[derive(Debug, Clone, Serialize)]
pub struct Knowledge {
    agreement: Agreement,
    timing: Timing,
    tuning: Tuning,
    loaded: Loaded,
    bodies: Bodies,
    offer: Offer,
    notes: BTreeMap<NodeName, Notes>,
}

impl Deref for Knowledge {
    type Target = Agreement;

    fn deref(&self) -> &Agreement {
        &self.agreement
    }
}

impl Knowledge {
    pub(crate) fn new(startup: Startup, timing: Timing) -> Self {
        let tuning = Tuning::default();
        Self {
            offer: Offer::new(startup.at, NodeEligibility::default()),
            agreement: Agreement::new(startup, timing.for_lease(tuning)),
            timing,
            tuning,
            loaded: Loaded::default(),
            bodies: Bodies::default(),
            notes: BTreeMap::new(),
        }
    }

    /// The agreement, for a request.
    pub(crate) const fn request(&mut self) -> &mut Agreement {
        &mut self.agreement
    }

    /// The times in force.
    pub const fn timing(&self) -> &Timing {
        &self.timing
    }

    pub(crate) const fn tuning(&self) -> Tuning {
        self.tuning
    }

    pub(crate) fn set_times(&mut self, now: Instant, timing: Timing, tuning: Tuning) {
        self.timing = timing;
        self.tuning = tuning;
        self.agreement.set_times(now, timing.for_lease(tuning));
    }

    // Generations.

    /// Records a newly loaded generation, which declares the nodes `names`, as the newest one.
    pub(crate) fn load(&mut self, generation: Digest, names: BTreeSet<NodeName>) {
        // A voter keeps the generation of its last view, also after a restart, because that
        // generation says which pools are strict.
        let in_force = self.voters_on_disk().and(self.loaded.in_force);
        // The newest generation of each live peer stays too. If other nodes die, this node may need
        // a quorum with a peer that cannot fetch a later one.
        let live = self.peers().values().filter(|peer| peer.silent_since.is_none());
        let of_peers = live.filter_map(|peer| self.notes(peer).loaded.first().copied()).collect();
        let names = Arc::new(names);
        self.loaded.load(generation, names.clone(), in_force, &of_peers);
        self.agreement.declare(names);
    }

    pub(crate) fn set_generation(&mut self, name: Digest, generation: Arc<Generation>) {
        self.loaded.generations.insert(name, generation);
    }

    /// Loaded generations, newest first.
    pub fn loaded(&self) -> &[Digest] {
        &self.loaded.order
    }

    pub(crate) fn generation(&self, name: &Digest) -> Option<&Arc<Generation>> {
        self.loaded.generations.get(name)
    }

    /// The nodes that a loaded generation declares.
    pub(crate) fn declared_by(&self, generation: &Digest) -> Option<&Arc<BTreeSet<NodeName>>> {
        self.loaded.declared.get(generation)
    }

    pub(crate) fn newest_names(&self) -> Option<&Arc<BTreeSet<NodeName>>> {
        self.declared_by(self.loaded().first()?)
    }

    /// The generation of the last accepted view. Before the first view, it is the generation that
    /// was loaded first, which came from the disk.
    pub const fn last_in_force(&self) -> Option<Digest> {
        self.loaded.in_force
    }

    /// The generations that a node has loaded, newest first.
    fn loaded_of(&self, name: &NodeName) -> &[Digest] {
        if name == self.me() { self.loaded() } else { &self.notes_on(name).loaded }
    }

    pub(crate) fn has_loaded(&self, name: &NodeName, generation: &Digest) -> bool {
        self.loaded_of(name).contains(generation)
    }

    /// The newest generation that a node has loaded.
    pub fn newest_of(&self, name: &NodeName) -> Option<&Digest> {
        self.loaded_of(name).first()
    }

    /// Whether this node can rule out that its cluster runs under other names. If it was never in a
    /// view, the git history decides.
    pub(crate) fn knows_its_cluster(&self) -> bool {
        self.voters_on_disk().is_some()
            || self.forming().is_some_and(|forming| forming != Forming::ByHand)
    }

    // Bodies.

    pub(crate) fn view_body(&self, id: &ViewId) -> Option<&Arc<View>> {
        self.bodies.views.get(id)
    }

    /// The highest number of a view that this node has heard of.
    pub(crate) const fn highest_view_number(&self) -> u64 {
        self.bodies.highest
    }

    /// Whether the agreement would accept a view now.
    pub(crate) fn check(&self, now: Instant, view: &View) -> Result<(), Refusal> {
        self.check_view(now, view, &self.bodies.views)
    }

    /// Asks the agreement to accept a view.
    pub(crate) fn accept(&mut self, now: Instant, view: &Arc<View>) -> Result<(), Refusal> {
        self.agreement.accept(now, view.clone(), &self.bodies.views)
    }

    /// Asks the agreement to skip the decision between two versions of the next voters.
    pub(crate) fn join_both_versions(&mut self, now: Instant) {
        self.agreement.join_both_versions(now, &self.bodies.views);
    }

    /// The eligibility behind a digest that a view names.
    pub fn eligibility_body(&self, digest: &Digest) -> Option<&Arc<NodeEligibility>> {
        self.bodies.eligibilities.get(digest)
    }

    pub(crate) fn knows_eligibility(&self, digest: &Digest) -> bool {
        self.bodies.eligibilities.contains_key(digest)
    }

    /// A view has only the digests of its members' eligibilities. Their bodies may arrive later.
    pub(crate) fn knows_eligibilities_in(&self, view: &View) -> bool {
        view.members().values().all(|member| self.eligibility_body(&member.eligibility).is_some())
    }

    /// The digest of the eligibility of a node that can serve nothing.
    pub(crate) const fn empty_eligibility(&self) -> Digest {
        self.bodies.empty_eligibility
    }

    pub(crate) fn learn_eligibility(&mut self, eligibility: NodeEligibility) {
        self.bodies.eligibilities.insert(eligibility.digest(), Arc::new(eligibility));
    }

    pub(crate) fn receive_bodies(&mut self, heartbeat: &Heartbeat) {
        self.bodies.receive(heartbeat);
    }

    /// Records the view that the agreement has just accepted.
    pub(crate) fn note_accepted(&mut self, view: &Arc<View>) {
        self.loaded.in_force = Some(view.body().generation);
        self.bodies.add_view(view);
        self.prune_bodies();
    }

    /// Drops the bodies that nothing refers to any more.
    pub(crate) fn prune_bodies(&mut self) {
        let reported = self.notes.values().map(|notes| notes.eligibility);
        self.bodies.prune(|id| self.agreement.uses(id), reported.chain([self.offer.digest()]));
    }

    // This node's offer.

    pub(crate) const fn offer(&self) -> &Offer {
        &self.offer
    }

    pub(crate) const fn offer_mut(&mut self) -> &mut Offer {
        &mut self.offer
    }

    pub(crate) fn set_eligibility(&mut self, now: Instant, eligibility: NodeEligibility) {
        self.offer.set(now, eligibility);
        self.bodies.eligibilities.insert(self.offer.digest(), self.offer.body().clone());
    }

    /// The eligibility of this node by itself, without regard to drains and leases.
    pub const fn own_eligibility(&self) -> &Arc<NodeEligibility> {
        self.offer.body()
    }

    /// Whether this node drains.
    pub const fn is_draining(&self) -> bool {
        self.offer.is_draining()
    }

    /// Whether this node says goodbye as soon as it serves nothing.
    pub const fn is_leaving(&self) -> bool {
        self.offer.is_leaving()
    }

    /// The eligibility of this node in views: none without a lease, once it gives its VIPs away, or
    /// after a goodbye.
    pub(crate) fn effective_eligibility(&self) -> Digest {
        if self.lease().is_some() && !self.offer.gives_away() && !self.said_goodbye() {
            self.offer.digest()
        } else {
            self.empty_eligibility()
        }
    }

    // The peers' heartbeats.

    pub(crate) fn notes(&self, peer: &Peer) -> &Notes {
        self.notes_on(&peer.name)
    }

    pub(crate) fn notes_on(&self, name: &NodeName) -> &Notes {
        static UNHEARD: LazyLock<Notes> = LazyLock::new(Notes::default);
        self.notes.get(name).unwrap_or_else(|| &UNHEARD)
    }

    /// Makes exactly these nodes the peers.
    pub(crate) fn track(&mut self, names: &BTreeSet<NodeName>) {
        self.notes.retain(|name, _| names.contains(name));
        for name in names {
            self.notes.entry(name.clone()).or_default();
        }
    }

    /// Forgets all that the peers have sent.
    pub(crate) fn start_over(&mut self, now: Instant) {
        self.notes.values_mut().for_each(|notes| *notes = Notes::default());
        self.offer.note_change(now);
        self.prune_bodies();
    }

    /// Applies a heartbeat that the agreement has taken.
    pub(crate) fn note_heartbeat(
        &mut self,
        now: Instant,
        from: &NodeName,
        heartbeat: &Heartbeat,
        is_back: bool,
    ) {
        if let Some(notes) = self.notes.get_mut(from) {
            notes.hear(now, heartbeat, is_back);
        }
    }

    /// Handles the return of a peer, before its heartbeat. If the peer was steady and `has_only_paused`,
    /// its next incarnation need not prove that again. Returns whether it has such trust.
    pub(crate) fn note_return(
        &mut self,
        now: Instant,
        name: &NodeName,
        earlier: &Earlier,
        has_only_paused: impl Fn(Instant) -> bool,
    ) -> bool {
        let join = self.timing.join;
        let Some(notes) = self.notes.get_mut(name) else { return false };
        let Some((since, last)) = notes.steady_since.zip(earlier.heard_at) else { return false };
        if earlier.goodbye && notes.eligibility == self.bodies.empty_eligibility {
            return false;
        }
        if last >= since + join && has_only_paused(last) {
            notes.trusted = Some(Trust { after_epoch: earlier.epoch, until: now + join });
        }
        notes.trusted.is_some_and(|trust| now < trust.until)
    }

    pub(crate) fn learn_record(&mut self, from: &NodeName, record: NodeRecord) {
        if let Some(notes) = self.notes.get_mut(from) {
            notes.record = Some(Arc::new(record));
        }
    }

    /// The last record of a peer.
    pub fn record_of(&self, name: &NodeName) -> Option<&Arc<NodeRecord>> {
        self.notes_on(name).record.as_ref()
    }

    /// When this node last heard a peer that had a lease or was alone.
    pub fn heard_serving_at(&self, name: &NodeName) -> Option<Instant> {
        self.notes_on(name).serving_at
    }

    /// The VIPs that a peer can serve, or could serve with a lease, according to its last
    /// heartbeat.
    pub fn reported_eligibility_of(&self, name: &NodeName) -> Option<&NodeEligibility> {
        self.eligibility_body(&self.notes_on(name).eligibility).map(|offer| &**offer)
    }

    /// The eligibility of a peer in views. Without a lease, it reports what it could serve.
    pub(crate) fn eligibility_of(&self, peer: &Peer) -> Digest {
        if peer.is_leased() { self.notes(peer).eligibility } else { self.empty_eligibility() }
    }

    /// Whether the heartbeat says the same as the peer's last one, apart from counters and the
    /// messages of the engine.
    pub fn is_repeat(&self, from: &NodeName, epoch: u64, heartbeat: &Heartbeat) -> bool {
        self.peers().get(from).is_some_and(|peer| {
            peer.silent_since.is_none()
                && peer.epoch == epoch
                && self.notes(peer).is_repeated_by(peer, heartbeat)
        })
    }
}
