//! The view protocol: how nodes agree on the members, and when a node may start a VIP that another
//! one had.
//!
//! | term | meaning |
//! | --- | --- |
//! | generation | one desired state, identified by its digest |
//! | eligibility | a node's report of the VIPs that it can serve |
//! | voters, configuration | the nodes over which a majority counts; one numbered version of them |
//! | tag | the number and the hash of a configuration |
//! | view | the members with their eligibilities, the generation and the voters |
//! | body | the content of a view or an eligibility, which heartbeats usually name by digest |
//! | echo | a peer's report of the last datagram that it received from this node |
//! | acknowledgement | an echo that also counts towards this node's lease |
//! | lease, L | the right to serve, renewed by a majority's acknowledgements; its duration |
//! | expired | past the end of the lease: the node answers for nothing, but may still renew it |
//! | lapse | the final loss of a lease, at most [`Protocol::lapse_delay`] after it has expired |
//! | incarnation, epoch | a node from one start or lapse to the next; its number |
//! | goodbye | an incarnation's promise that it serves nothing, and never will again |
//! | silent, D | not heard for longer than the peer's lease; that timeout |
//! | heard, reachable | has sent a datagram, and is not silent |
//! | present | this node, or a reachable peer that has not said goodbye |
//! | gone | silent, or has said goodbye |
//! | steady | heard without a gap for [`Timing::join`] |
//! | established | a majority has accepted the view |
//! | clean | a member has stopped all VIPs that it does not own in the view |
//! | settled | all members are clean |
//! | alone | without a lease, and hearing no node that has one |
//!
//! Two nodes never answer for one VIP of a strict pool, for these reasons:
//!
//! 1. A node answers only under a lease. The lease ends L after the node sent the last datagram
//!    that a majority acknowledged (`accept::renew_lease`), and the kernel enforces that end.
//! 2. A node acknowledges only the members of its view (`compose::acks`). It accepts a view that
//!    drops a member only after that member's goodbye, or after D without a datagram
//!    (`accept::check_view`). D outlasts L (`hear::silence_for_lease`). A node that has just booted
//!    has forgotten whom it acknowledged, so it accepts no view for D
//!    (`hear::has_outwaited_old_acks`).
//! 3. Two majorities share a node. So a node that an established view leaves out has no lease. A
//!    later view may readmit that node. Reports of an accepted view therefore expire after L
//!    (`start::is_established`), and a new member gets no acknowledgement until they have
//!    (`accept::first_ack_at`).
//! 4. Members compute the same owners from a view. One starts a VIP only in an established view
//!    (`start::may_start`), and only once the last owner is left out or clean (the engine's
//!    `assignment::released_vips`). The agent stops VIPs in the kernel before it sends the
//!    heartbeat that says so (`carry_out`).
//!
//! The argument assumes that:
//!
//! - The clocks of two nodes differ in speed by at most 1 %.
//! - No clock stops. A guest whose hypervisor has stopped its clocks answers for up to L after it
//!   wakes (`hear::wake_from_freeze`).
//! - No operator runs `rendezvip form` while the former majority still runs (`reunion`).
//!
//! Reason 3 needs more in two cases:
//!
//! - **A pair**, which is a cluster of two voters. Its only majority is both nodes, so a survivor
//!   loses its lease. With `tieBreaker: git`, the node that wins the *ticket* is a majority by
//!   itself (`tie`). The git server replaces each ticket only once, so there is at most one winner.
//!   The loser still needs the winner's acknowledgements, and reason 2 applies to those. A node
//!   that stops may instead lend its vote, and claims no ticket until it has it back (`lending`).
//! - **A change of the voters.** Until the change is complete, a majority means one of the old
//!   voters and one of the new voters (`voters`).
//!
//! Pools with `partition: available` give up this guarantee without a quorum (`alone`).
//!
//! | file | decides |
//! | --- | --- |
//! | `hear` | which peers are silent or gone |
//! | `accept` | which views this node accepts, and the lease that follows |
//! | `start` | whether a view is established and settled, and when a VIP may start in it |
//! | `propose`, `successors` | which view comes next |
//! | `voters`, `crossed` | who the next voters are |
//! | `recorded` | whether the status branch names later voters, which may run out of reach |
//! | `reunion`, `second_cluster` | whether this node yields to a second cluster |
//! | `incarnation`, `leave` | when this node begins a new incarnation, and how it leaves |
//! | `compose` | what a heartbeat says, and whom it acknowledges |
//! | `send`, `adapt` | what the parts in [`membership`](super) learn, and how their choices apply |
//! | `returns` | whether an absent peer has stopped, paused or returned |
//! | `routine` | whether a step has nothing to decide |
//! | `alone` | what a node may do while it is alone |
//! | `lead` | whose manifests prevail among nodes without a lease |
//! | `tie` | when one of two nodes claims the ticket on the git server, and when its win ends |
//! | `lending` | when one of two nodes passes its vote to the other, and gets it back |
//!
//! Call order in one step: first [`Protocol::begin`], which finds stalls and lapses before anything
//! can revive a lease; then the events; then [`Protocol::advance`] until it reports no change; then
//! [`Protocol::multicast`] and [`Protocol::flush`]. `docs/internals/protocol.md` has the rules and
//! the argument for their safety.

mod accept;
mod adapt;
mod alone;
mod attendance;
mod compose;
mod crossed;
#[cfg(test)]
mod fixture;
mod hear;
mod incarnation;
mod lead;
mod leave;
mod lending;
mod on_disk;
mod propose;
mod recorded;
mod returns;
mod reunion;
mod routine;
mod second_cluster;
mod send;
mod sent_log;
mod start;
mod state;
mod successors;
mod tie;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::adaptive::ladder::Ladder;
use super::adaptive::pauses::Pauses;
use super::heartbeat::{Flags, Heartbeat, Says};
use super::loan::Loan;
use super::multicast::Multicaster;
use super::pacing::Pacer;
use super::peer::Peer;
use super::peer_table::PeerTable;
use super::record::NodeRecord;
use super::rule::Rule;
use super::tag::{are_rivals, tag_of};
use super::timing::Timing;
use super::view::{Configuration, View, ViewId};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

pub use super::adaptive::ladder::LeaseCause;
pub use super::adaptive::pauses::{Pause, PauseSummary};
pub use super::adaptive::strain::Strain;
pub use super::multicast::MULTICAST_FROM;
pub use super::timing::Tuning;
pub use attendance::Attendance;
use lead::Leads;
pub use lead::{LastChange, Sharing};
pub use on_disk::OnDisk;
pub use recorded::Recorded;
use recorded::RecordedVoters;
use reunion::StrangerCall;
pub use second_cluster::Outcome;
use second_cluster::SecondCluster;
use sent_log::SentLog;
pub use start::Start;
use state::{Bodies, Current, Disk, Incarnation, Isolation, Loaded, OwnEligibility, Waits};
use tie::Tie;
pub use tie::{Bid, Unarmed};
pub use voters::NoVote;

/// A bound on the views that one call of [`Protocol::advance`] accepts. Each view is higher than
/// the last and a second proposal needs news, so the call ends earlier by itself.
const MAX_VIEWS_PER_CALL: usize = 4;

/// The values with which a daemon starts its protocol.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Startup {
    /// The node's name.
    pub me: NodeName,
    /// See [`next_epoch`].
    pub epoch: u64,
    /// The state on disk from earlier incarnations.
    pub on_disk: OnDisk,
    /// When the node booted.
    pub at: Instant,
    /// Safety rules that a test has switched off. The list is empty in a real node.
    pub without: Vec<Rule>,
}

/// The epoch of a new incarnation: the time in milliseconds since 1970, so that a node that lost
/// its disk gets another epoch than before.
///
/// If the clock is behind, the epoch follows `last`, the one on disk. It then skips up to 2^20
/// epochs by the `random` number, as an incarnation may have ended before its epoch was written.
pub fn next_epoch(last: u64, wall_ms: u64, random: u32) -> u64 {
    if wall_ms > last { wall_ms } else { last.saturating_add(1 + u64::from(random >> 12)) }
}

/// Whether a member's daemon has kept running between two of its epochs. A lost lease adds one to
/// the epoch, and a restart adds the milliseconds since the last start. Only the history may rely
/// on this, because a clock that was set can mislead it.
pub const fn is_same_run(earlier: u64, later: u64) -> bool {
    /// No daemon becomes a member and restarts within this many milliseconds.
    const SHORTEST_RUN: u64 = 100;
    earlier <= later && later - earlier < SHORTEST_RUN
}

/// The nodes that must be reachable before a cluster forms, by the history of the declared nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forming {
    /// All declared nodes, or a majority of them after a while: no other nodes were ever declared.
    Majority,
    /// All declared nodes.
    All,
    /// An operator decides: earlier nodes have a majority without the present ones, and may still
    /// run.
    ByHand,
}

/// Do the nodes `before` have a majority without any of the nodes `now`? Then they may still run as
/// a cluster.
pub fn outlives<T: Ord>(before: &BTreeSet<T>, now: &BTreeSet<T>) -> bool {
    before.difference(now).count() * 2 > before.len()
}

/// A datagram to send.
#[derive(Debug, Clone, Serialize)]
pub struct Outgoing {
    /// The recipient.
    pub to: NodeName,
    /// The sender's epoch.
    pub epoch: u64,
    /// Grows with each datagram since boot.
    pub counter: u64,
    /// The content.
    pub heartbeat: Heartbeat,
}

/// A datagram for all peers at once.
#[derive(Debug, Clone, Serialize)]
pub struct Multicast {
    /// The sender's epoch.
    pub epoch: u64,
    /// Grows with each datagram since boot, also with those to single peers.
    pub counter: u64,
    /// The content.
    pub heartbeat: Heartbeat,
}

/// The reason why a datagram changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unheard {
    /// The sender is no peer: it is neither declared nor a voter, or it runs a second cluster.
    Stranger,
    /// The datagram is not newer than the last one of this sender.
    Stale,
    /// The sender asks for a longer lease than any cluster can declare.
    LeaseTooLong,
    /// This node has won the tie of its pair, and the sender does not hear it.
    DeafLoser,
}

/// The protocol of one node. Its serialized form is its whole state, so that a model checker can
/// copy it and tell states apart.
#[derive(Debug, Clone, Serialize)]
pub struct Protocol {
    me: NodeName,
    without: Vec<Rule>,
    timing: Timing,
    ladder: Ladder,
    pauses: Pauses,
    incarnation: Incarnation,
    peers: BTreeMap<NodeName, Peer>,
    disk: Disk,
    /// Voters of a higher configuration than those on disk, as reported by others.
    later_voters: Option<Configuration>,
    recorded: RecordedVoters,
    loaded: Loaded,
    current: Current,
    bodies: Bodies,
    /// This node forgot a view of a configuration that others have left behind, and has accepted
    /// none since.
    started_over: bool,
    /// When the lease expires, which may be in the past until `lapses_at`. `None` before the first
    /// lease and after a lapse.
    lease: Option<Instant>,
    /// An expired lease may be renewed until this time. The node answers for no VIP
    /// meanwhile.
    lapses_at: Instant,
    own: OwnEligibility,
    waits: Waits,
    pacer: Pacer,
    multicaster: Multicaster,
    sent_log: SentLog,
    /// When the protocol must be stepped next.
    due: Instant,
    /// Until this time no peer is late, and the lease is not at risk. `None` if something is late
    /// already. The value follows from the other state.
    #[serde(skip)]
    on_time_until: Option<Instant>,
    record: Arc<NodeRecord>,
    /// The messages of foca that wait for the next heartbeat to each peer.
    gossip: BTreeMap<NodeName, Vec<Vec<u8>>>,
    alone: Isolation,
    /// Leads only restrict proposals, so the model check of safety leaves them out.
    #[serde(skip)]
    leads: Leads,
    tie: Tie,
    /// The voters among which this node also counts the vote of its stopped peer, and the loan.
    borrowed: Option<(Configuration, Loan)>,
    /// Only `rendezvip form` causes a second cluster, and the model check has no such step.
    #[serde(skip)]
    second_cluster: SecondCluster,
    /// The heartbeat of a stranger that gets a reply at the end of this step.
    #[serde(skip)]
    stranger: Option<StrangerCall>,
}

impl Protocol {
    /// A node that has just booted and has heard no other.
    pub fn new(startup: Startup, timing: Timing) -> Self {
        Self {
            me: startup.me,
            without: startup.without,
            timing,
            ladder: Ladder::default(),
            pauses: Pauses::default(),
            incarnation: Incarnation {
                epoch: startup.epoch,
                boot: startup.at,
                ..Incarnation::default()
            },
            peers: BTreeMap::new(),
            disk: Disk::new(startup.on_disk),
            later_voters: None,
            recorded: RecordedVoters::default(),
            loaded: Loaded::default(),
            current: Current { accepted_at: startup.at, ..Current::default() },
            bodies: Bodies::default(),
            started_over: false,
            lease: None,
            lapses_at: Instant::ZERO,
            own: OwnEligibility::new(startup.at),
            waits: Waits::default(),
            pacer: Pacer::new(startup.at),
            multicaster: Multicaster::default(),
            sent_log: SentLog::default(),
            due: startup.at,
            on_time_until: None,
            record: Arc::new(NodeRecord::default()),
            gossip: BTreeMap::new(),
            alone: Isolation { lease_seen_at: startup.at, ..Isolation::default() },
            leads: Leads::default(),
            tie: Tie::default(),
            borrowed: None,
            second_cluster: SecondCluster::default(),
            stranger: None,
        }
    }

    /// This node's name.
    pub const fn me(&self) -> &NodeName {
        &self.me
    }

    /// The epoch of the present incarnation.
    pub const fn epoch(&self) -> u64 {
        self.incarnation.epoch
    }

    /// The times in force.
    pub const fn timing(&self) -> &Timing {
        &self.timing
    }

    /// The end of the lease, until it has lapsed.
    pub const fn lease(&self) -> Option<Instant> {
        self.lease
    }

    fn is_expired(&self, now: Instant) -> bool {
        self.lease.is_some_and(|until| now >= until)
    }

    /// The accepted view.
    pub const fn accepted(&self) -> Option<&Arc<View>> {
        self.current.view.as_ref()
    }

    fn accepted_id(&self) -> Option<ViewId> {
        self.accepted().map(|view| view.id())
    }

    /// The view that this node accepted before the current one.
    pub const fn before(&self) -> Option<&Arc<View>> {
        self.current.before.as_ref()
    }

    /// Loaded generations, newest first.
    pub fn loaded(&self) -> &[Digest] {
        &self.loaded.order
    }

    /// When the accepted view was accepted.
    pub const fn accepted_at(&self) -> Instant {
        self.current.accepted_at
    }

    /// Is the present incarnation a member of the accepted view?
    pub fn is_member(&self) -> bool {
        self.own_view().is_some()
    }

    fn own_view(&self) -> Option<&Arc<View>> {
        self.accepted().filter(|view| view.has(&self.me, self.epoch()))
    }

    /// The eligibility behind a digest that a view names.
    pub fn eligibility_body(&self, digest: &Digest) -> Option<&Arc<NodeEligibility>> {
        self.bodies.eligibilities.get(digest)
    }

    /// Stores an eligibility that arrived in parts, because it was too long for one heartbeat.
    pub fn learn_eligibility(&mut self, eligibility: NodeEligibility) {
        self.bodies.eligibilities.insert(eligibility.digest(), Arc::new(eligibility));
    }

    /// The VIPs that a peer can serve, or could serve with a lease, according to its last
    /// heartbeat.
    pub fn reported_eligibility_of(&self, name: &NodeName) -> Option<&NodeEligibility> {
        self.eligibility_body(&self.peers.get(name)?.reported.eligibility).map(|offer| &**offer)
    }

    /// Whether this node has had a lease since it booted.
    pub const fn has_had_lease(&self) -> bool {
        self.incarnation.had_lease
    }

    /// Number of leases that this node has lost since it booted.
    pub const fn lapses(&self) -> u64 {
        self.incarnation.lapses
    }

    /// The voters of the highest configuration that this node knows.
    pub fn newest_configuration(&self) -> Option<&Configuration> {
        self.disk
            .configuration
            .iter()
            .chain(&self.later_voters)
            .max_by_key(|configuration| configuration.number)
    }

    /// The voters that this node has on disk, or is writing there.
    pub const fn voters_on_disk(&self) -> Option<&Configuration> {
        self.disk.configuration.as_ref()
    }

    /// Whether a majority of these voters is present and can still accept a view with them.
    fn can_have_majority(&self, now: Instant, configuration: &Configuration) -> bool {
        let tag = tag_of(configuration);
        self.majority(configuration, |name| {
            self.can_vote(now, name)
                && self.can_accept_configuration(name, configuration.number)
                && !self.has_rival_voters(name, tag)
        })
    }

    /// Whether the node `name` can still accept a view of configuration `number`, as far as its
    /// disk is known.
    fn can_accept_configuration(&self, name: &NodeName, number: u64) -> bool {
        self.disk_tag_of(name).is_none_or(|tag| tag.number <= number)
    }

    /// Is this peer reachable, with voters of a later configuration than the view's on its disk?
    fn is_ahead(&self, now: Instant, view: &View, name: &NodeName) -> bool {
        self.hears(now, name) && !self.can_accept_configuration(name, view.configuration().number)
    }

    /// Has the present incarnation said goodbye?
    pub const fn said_goodbye(&self) -> bool {
        self.own.goodbye
    }

    /// When the protocol must be stepped next.
    pub const fn due(&self) -> Instant {
        self.due
    }

    /// The peers that this node exchanges heartbeats with.
    pub fn peers(&self) -> impl Iterator<Item = &NodeName> {
        self.peers.keys()
    }

    /// Whether the name is that of this node or of a peer.
    pub fn knows(&self, name: &NodeName) -> bool {
        *name == self.me || self.peers.contains_key(name)
    }

    /// This node's own record.
    pub const fn record(&self) -> &Arc<NodeRecord> {
        &self.record
    }

    /// The eligibility of this node by itself, without regard to drains and leases.
    pub const fn own_eligibility(&self) -> &Arc<NodeEligibility> {
        &self.own.body
    }

    /// Does this node drain?
    pub const fn is_draining(&self) -> bool {
        self.own.draining
    }

    /// Did the peer say goodbye, and not come back since?
    pub fn has_left(&self, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| peer.goodbye)
    }

    /// The epoch of a peer's latest incarnation.
    pub fn epoch_of(&self, name: &NodeName) -> Option<u64> {
        self.peers.get(name).map(|peer| peer.epoch)
    }

    /// The last record of a peer.
    pub fn record_of(&self, name: &NodeName) -> Option<&Arc<NodeRecord>> {
        self.peers.get(name).and_then(|peer| peer.record.as_ref())
    }

    /// When the last datagram of a peer arrived.
    pub fn heard_at(&self, name: &NodeName) -> Option<Instant> {
        self.peers.get(name).and_then(|peer| peer.contact.heard_at)
    }

    /// A peer's epoch and the VIPs that it can serve now, which are none unless it has a lease or
    /// is alone. The inner `None` means that the body of its eligibility has not arrived.
    pub fn peer_now(&self, name: &NodeName) -> Option<(u64, Option<&Arc<NodeEligibility>>)> {
        let peer = self.peers.get(name).filter(|peer| peer.contact.heard_at.is_some())?;
        let needs_no_lease =
            peer.reported.flags.contains(Flags::ALONE) || self.lead().shares_with(peer);
        let eligibility =
            if needs_no_lease { peer.reported.eligibility } else { self.eligibility_of(peer) };
        Some((peer.epoch, self.bodies.eligibilities.get(&eligibility)))
    }

    /// Is a peer reachable?
    pub fn hears(&self, now: Instant, name: &NodeName) -> bool {
        self.reachable_peer(now, name).is_some()
    }

    /// The nodes that a reachable peer does not hear, by its last heartbeat.
    pub fn unheard_by(&self, now: Instant, name: &NodeName) -> Vec<&NodeName> {
        let Some(peer) = self.reachable_peer(now, name) else { return Vec::new() };
        let reports = peer.reported.peers.iter();
        reports
            .filter(|report| report.echo().is_none() || report.says.contains(Says::GONE))
            .map(|report| &report.name)
            .collect()
    }

    /// The generation of the last accepted view. Before the first view, it is the generation that
    /// was loaded first, which came from the disk.
    pub const fn last_in_force(&self) -> Option<&Digest> {
        self.loaded.in_force.as_ref()
    }

    /// Did the peer have a lease by its last report?
    pub fn is_leased(&self, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| peer.is_leased())
    }

    /// The number of reachable voters, including this node, and the number of all voters. `None` if
    /// the reachable ones are a majority.
    pub fn hears_too_few(
        &self,
        now: Instant,
        configuration: &Configuration,
    ) -> Option<(usize, usize)> {
        let hears = |name: &NodeName| {
            (*name == self.me || self.hears(now, name)) && self.disk_tag_of(name).is_some()
        };
        if self.majority(configuration, hears) {
            return None;
        }
        let names = configuration.names();
        let heard = names.iter().filter(|name| hears(name)).count();
        Some((heard, names.len()))
    }

    /// The eligibility of this node in views: none without a lease, once it gives its VIPs away, or
    /// after a goodbye.
    fn effective_eligibility(&self) -> Digest {
        if self.lease.is_some() && !self.own.gives_away && !self.own.goodbye {
            self.own.digest
        } else {
            self.bodies.empty_eligibility
        }
    }

    /// The eligibility of a peer in views. Without a lease, it reports what it could serve.
    fn eligibility_of(&self, peer: &Peer) -> Digest {
        if peer.is_leased() { peer.reported.eligibility } else { self.bodies.empty_eligibility }
    }

    /// Whether a safety rule is in force. Only tests switch rules off.
    fn enforces(&self, rule: Rule) -> bool {
        !self.without.contains(&rule)
    }

    /// The facts that the parts may read.
    const fn peer_table(&self, now: Instant) -> PeerTable<'_> {
        PeerTable {
            now,
            me: &self.me,
            epoch: self.incarnation.epoch,
            boot: self.incarnation.boot,
            timing: &self.timing,
            tuning: self.ladder.tuning(),
            peers: &self.peers,
        }
    }

    /// Borrows the [`Self::peer_table`] together with the parts that time the heartbeats.
    const fn sending_parts(
        &mut self,
        now: Instant,
    ) -> (PeerTable<'_>, &mut Multicaster, &mut Pacer) {
        let table = PeerTable {
            now,
            me: &self.me,
            epoch: self.incarnation.epoch,
            boot: self.incarnation.boot,
            timing: &self.timing,
            tuning: self.ladder.tuning(),
            peers: &self.peers,
        };
        (table, &mut self.multicaster, &mut self.pacer)
    }

    /// Asks for another step at `at`, or earlier.
    fn wake(&mut self, at: Instant) {
        self.due = self.due.min(at);
    }

    /// Asks for another step at `at`, unless that time has come.
    fn wake_if_ahead(&mut self, now: Instant, at: Instant) {
        if now < at {
            self.wake(at);
        }
    }

    /// Returns whether `at` has come. If not, schedules a step for that time.
    fn poll_deadline(&mut self, now: Instant, at: Instant) -> bool {
        self.wake_if_ahead(now, at);
        now >= at
    }

    /// Begins a step by checking for a stall of this node and for the end of its lease. Returns
    /// whether the lease lapsed.
    pub fn begin(&mut self, now: Instant) -> bool {
        let late = now.since(self.due);
        if late > self.timing.stall {
            self.compensate_stall(now, late);
        }
        self.pauses.note_stall(late);
        self.notice_overdue_quorum(now);
        // A stall longer than L also ends the right to serve alone. A peer may have got a lease
        // meanwhile, so the node listens again before it counts as alone.
        if late > self.timing.lease {
            self.alone.lease_seen_at = now;
            self.alone.stalled_at = now;
            self.pauses.note_long_stall(self.due..now);
        }
        self.due = Instant::NEVER;
        let is_lapse_due = self.is_expired(now) && self.poll_deadline(now, self.lapses_at);
        if (is_lapse_due && self.enforces(Rule::LapseIsFinal))
            || self.has_left_other_voter_alone(now, late)
        {
            self.lapse(now);
            return true;
        }
        if is_lapse_due {
            self.lease = None;
        }
        false
    }

    /// Records a newly loaded generation, which declares the nodes `names`, as the newest one.
    pub fn load(&mut self, generation: Digest, names: BTreeSet<NodeName>) {
        // A voter keeps the generation of its last view, also after a restart, because that
        // generation says which pools are strict.
        let in_force = self.voters_on_disk().and(self.loaded.in_force);
        // The newest generation of each live peer stays too. If other nodes die, this node may need
        // a quorum with a peer that cannot fetch a later one.
        let live = self.peers.values().filter(|peer| peer.contact.silent_since.is_none());
        let of_peers: BTreeSet<Digest> =
            live.filter_map(|peer| peer.reported.loaded.first().copied()).collect();
        self.loaded.load(generation, names, in_force, &of_peers);
        self.track_peers();
        self.tell_all();
    }

    /// Stores the content of a loaded generation. The voters change only once other nodes can own
    /// the VIPs of those that leave.
    pub fn set_generation(&mut self, name: Digest, generation: Arc<Generation>) {
        self.loaded.generations.insert(name, generation);
    }

    /// Applies the declared times.
    pub fn set_timing(&mut self, now: Instant, mut timing: Timing) {
        if !self.enforces(Rule::SilenceOutlastsLease) {
            timing.silence = timing.lease * 4 / 5;
        }
        if timing != self.timing {
            self.pauses.forget_confirmation();
            self.ladder.reset();
            self.shorten_acks(now, timing.lease);
        }
        self.timing = timing;
    }

    /// Sets which of the declared nodes `names` must be reachable before they form their first
    /// cluster.
    pub fn allow_forming(&mut self, names: BTreeSet<NodeName>, forming: Forming) {
        self.loaded.forming = Some((names, forming));
    }

    /// Forms a new cluster of the nodes `names`, with a configuration above all known ones. The
    /// operator vouches that no other node still runs. All earlier agreements are discarded,
    /// unless [`Protocol::forms_in_place`] holds.
    pub fn force_form(&mut self, now: Instant, names: BTreeSet<NodeName>) {
        let is_in_place = self.forms_in_place(now, &names);
        let told = self.peers.values().filter_map(|peer| peer.reported.disk).map(|tag| tag.number);
        let known =
            self.disk.configuration.iter().chain(&self.recorded.voters).map(|known| known.number);
        let configuration = Configuration::formed(names, self.epoch(), told.chain(known).max());
        self.disk.write(configuration);
        self.second_cluster.end_yield();
        if !is_in_place {
            self.start_over(now);
        }
    }

    /// Whether this node can keep its VIPs while it forms a cluster of `names`. The winner of a tie
    /// can become the only voter: it has already waited for the end of its peer's lease.
    pub fn forms_in_place(&self, now: Instant, names: &BTreeSet<NodeName>) -> bool {
        let Some(view) = self.own_view() else { return false };
        names.len() == 1
            && view.members().keys().eq(names)
            && self.has_deciding_vote(view.configuration())
            && self.is_settled()
            && self.reachable_peers(now).next().is_none()
    }

    /// Whether the disk has confirmed the write of this node's latest voters.
    pub fn is_written(&self) -> bool {
        self.disk.tag == self.disk.stored_tag
    }

    /// Whether a majority has accepted a view that this node cannot accept until its disk has
    /// written the voters.
    pub fn waits_for_disk(&self, now: Instant) -> bool {
        if self.is_written() {
            return false;
        }
        self.higher_views(now).any(|view| {
            view.configuration().majority(|name| self.peer_has_reached(now, name, view))
        })
    }

    /// The state to write to disk, if it changed. [`Protocol::persisted`] confirms it.
    pub fn take_to_persist(&mut self) -> Option<OnDisk> {
        let mut on_disk = self.disk.take(self.epoch())?;
        if !self.enforces(Rule::LoanIsOnDisk) {
            on_disk.loan = None;
        }
        Some(on_disk)
    }

    /// Confirms that this state has reached the disk.
    pub fn persisted(&mut self, on_disk: OnDisk) {
        if self.disk.confirm(on_disk) {
            self.tell_all();
        }
    }

    /// Sets the eligibility of this node, and tells all peers if it changed.
    pub fn set_eligibility(&mut self, now: Instant, eligibility: NodeEligibility) {
        if eligibility == *self.own.body {
            return;
        }
        self.own.set(now, eligibility);
        self.bodies.eligibilities.insert(self.own.digest, self.own.body.clone());
        self.tell_all();
    }

    /// Stores a peer's record, which came in an extension of its heartbeat.
    pub fn learn_record(&mut self, from: &NodeName, record: NodeRecord) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.record = Some(Arc::new(record));
        }
    }

    /// Sets this node's record for the status. Peers get it with the next heartbeat.
    pub fn set_record(&mut self, record: NodeRecord) {
        self.record = Arc::new(record);
        for peer in self.peers.values_mut() {
            peer.owed.record = true;
        }
    }

    /// Queues a message of foca for the next heartbeat to a peer.
    pub fn carry_gossip(&mut self, to: &NodeName, message: Vec<u8>) {
        // Messages must not pile up for a peer that nothing is sent to.
        const MAX_QUEUED: usize = 8;
        let waiting = self.gossip.entry(to.clone()).or_default();
        if waiting.len() == MAX_QUEUED {
            waiting.remove(0);
        }
        waiting.push(message);
    }

    /// Acts on all that this node knows now, by accepting a view or proposing one. Returns whether
    /// the accepted view changed.
    pub fn advance(&mut self, now: Instant) -> bool {
        let lost = self.notice_silence(now);
        self.end_obsolete_loan(now);
        self.break_tie(now);
        self.learn_voters(now);
        self.give_away_when_ready(now);
        self.resolve_crossed_change(now);
        self.join_both_versions(now);
        if self.watch_for_blocked_peers(now) || self.is_cut_off(now, &lost) {
            self.begin_incarnation(now);
        }
        self.start_over_if_outlived(now);
        self.update_lead(now);
        let mut changed = false;
        for _ in 0..MAX_VIEWS_PER_CALL {
            let Some(view) = self.next_view(now) else { break };
            if self.disk.configuration.as_ref() != Some(view.configuration()) {
                self.disk.write(view.configuration().clone());
            }
            if !self.is_written() && self.enforces(Rule::ToldOnceOnDisk) {
                break;
            }
            self.accept(now, view);
            self.end_lead();
            changed = true;
        }
        self.renew_lease(now);
        let was_alone = self.is_alone();
        self.update_alone(now);
        // A stale peer must not share the VIPs for a moment with a node that is about to lead.
        if !was_alone && self.is_alone() && self.prevailing(now).is_some() {
            self.update_lead(now);
        }
        changed
    }

    /// The view to accept now: a peer's view, or else this node's own proposal.
    ///
    /// A view for which the new voters are not ready is *held back* instead. Heartbeats carry it,
    /// so that the new voters can accept it first.
    fn next_view(&mut self, now: Instant) -> Option<Arc<View>> {
        let held_back = self.waits.held_back.take();
        let theirs = self.acceptable_view(now);
        if theirs.as_ref().is_some_and(|view| !self.costs_the_lease(now, view)) {
            return theirs;
        }
        let own = self.proposal(now).map(|own| self.unless_repeated(now, own, held_back));
        if own.as_ref().is_some_and(|view| {
            !self.costs_the_lease(now, view) && !self.lacks_new_majority(now, view)
        }) {
            return own;
        }
        // A peer's view is dropped once a member can no longer accept it. Otherwise two nodes that
        // propose it to each other would not notice that the new member has written other voters.
        self.waits.held_back = theirs.filter(|view| self.suits_members(view)).or(own);
        if self.waits.held_back.is_none() {
            self.waits.held_back_since = None;
        } else if self.waits.held_back_since.is_none() {
            self.waits.held_back_since = Some(now);
            self.tell_all();
        }
        None
    }

    /// Can every member still accept this view? A node that restarted, left, or wrote other voters
    /// for this configuration cannot.
    fn suits_members(&self, view: &View) -> bool {
        let tag = tag_of(view.configuration());
        view.members().iter().all(|(name, member)| {
            let Some(peer) = self.peers.get(name) else { return true };
            peer.epoch <= member.epoch
                && !peer.goodbye
                && !peer.reported.disk.is_some_and(|disk| are_rivals(disk, tag))
        })
    }

    /// Updates the set of peers: all nodes that are declared, voters in any version, recorded
    /// voters, or members of the accepted view.
    fn track_peers(&mut self) {
        let known =
            self.disk.configuration.iter().chain(&self.later_voters).chain(&self.recorded.voters);
        let newest = self.newest_configuration().map(|newest| newest.number);
        let reported = self.peers.values().filter_map(|peer| peer.reported.configuration.as_ref());
        let known = known.chain(reported.filter(|rival| Some(rival.number) == newest));
        let voters = known
            .chain(self.accepted().map(|view| view.configuration()))
            .flat_map(Configuration::sets);
        let mut names: BTreeSet<NodeName> = voters.flatten().cloned().collect();
        if let Some(declared) = self.loaded.newest_names() {
            names.extend(declared.iter().cloned());
        }
        if let Some(view) = self.accepted() {
            names.extend(view.members().keys().cloned());
        }
        names.remove(&self.me);
        self.peers.retain(|name, _| names.contains(name));
        self.gossip.retain(|name, _| names.contains(name));
        for name in names {
            self.peers.entry(name).or_default();
        }
    }

    /// Forgets the remaining facts about nodes that are no longer peers.
    pub fn forget_former_peers(&mut self, now: Instant) {
        let is_peer = |name: &NodeName| self.peers.contains_key(name);
        self.leads.retain_peers(is_peer);
        // The nodes of a second cluster need not be peers.
        if !self.hears_second_cluster(now) {
            self.second_cluster.retain_peers(is_peer);
        }
    }

    /// Makes every peer get a heartbeat at the end of this step.
    fn tell_all(&mut self) {
        for peer in self.peers.values_mut() {
            peer.owed.tell = true;
        }
    }

    /// The number of present voters that come before this node by name. The first one proposes
    /// first.
    fn rank(&self, now: Instant, configuration: &Configuration) -> u32 {
        let before = configuration
            .names()
            .range(..self.me.clone())
            .filter(|name| self.is_present(now, name))
            .count();
        u32::try_from(before).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixture::{at, name, names, node, view};

    /// Two nodes that waited for a new member proposed to each other, for ever, a view that named
    /// its earlier incarnation (seed 0x4692682).
    #[test]
    fn view_of_earlier_incarnation_is_dropped() {
        let mut here = node("a", None, "a b");
        let view = view(48, &Configuration::first(names("a b")), "one", "b");
        let mut suits_after = |epoch: u64| {
            let heartbeat = here.common_heartbeat(at(500));
            here.hear(at(500), &name("b"), epoch, 1, &heartbeat).unwrap();
            here.suits_members(&view)
        };
        assert!(suits_after(7) && !suits_after(8));
    }
}
