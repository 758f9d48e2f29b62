//! The state that the daemon's threads share with clients: the published status, and a queue for
//! control commands.
//!
//! In: status from the reconcile loop, counts from the event loop. Out: [`Published`] for readers,
//! [`Message`]s for the reconcile loop. Not here: HTTP and the control socket (`http`, `control`),
//! the content of the status (`reconcile_loop`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::thread::{self, Thread};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::message::{Answer, ControlCommand, Message, STOPPING};
use crate::host::connections;
use crate::segment::counters::Counters;
use crate::segment::peer_reports::PeerReports;
use crate::segment::round_trips::RoundTripStats;
use crate::system::audit::Audit;
use crate::system::clock;
use rendezvip_engine::report::Report;
use rendezvip_manifest::about::About;
use rendezvip_manifest::desired::{Desired, Pool, PoolKind};
use rendezvip_membership::protocol::LeaseCause;
use rendezvip_membership::record::FailoverTime;
use rendezvip_placement::senders::destinations;
use rendezvip_placement::spread::{Client, ClientMap, Served, Shares};
use rendezvip_status::AddressBook;
use rendezvip_status::assessment::Silence;
use rendezvip_status::assessment::{Details, assess_with};
use rendezvip_status::capacity::Obstacle;
use rendezvip_status::capacity::Rank;
use rendezvip_status::history::{Filter, Journal, Kind, Timeline};
use rendezvip_status::snapshot::{Snapshot, VipStatus};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::micros;
use rendezvip_types::vip::Vip;

/// Maximum number of moves in the explanation of a VIP.
const MAX_MOVES: usize = 8;

/// The status after the latest change.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    /// The snapshot that `rendezvip status` prints and the status branch contains.
    pub snapshot: Arc<Snapshot>,
    /// The engine's report behind it, which `rendezvip why` needs.
    pub report: Arc<Report>,
    /// Whether the node's pod is ready even without a quorum.
    pub needs_no_quorum: bool,
}

/// A VIP moved from one node to another, as the history tells it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerChange {
    /// When.
    pub at: WallTime,
    /// The previous owner.
    pub from: Option<NodeName>,
    /// The new owner.
    pub to: Option<NodeName>,
    /// The cause, as a sentence.
    pub cause: String,
}

/// Why a VIP is on its node. Its JSON is the output of `rendezvip why VIP --format json`, so the
/// field names are an interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipExplanation {
    /// The VIP with its owner.
    #[serde(flatten)]
    pub status: VipStatus,
    /// The pool's description and annotations.
    #[serde(flatten)]
    pub about: About,
    /// The pool's kind. `None` if a node before 0.8.0 has answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<PoolKind>,
    /// Every declared node, first choice first.
    pub ranking: Vec<Rank>,
    /// The latest owner changes, oldest first.
    pub moves: Vec<OwnerChange>,
    /// The share of each node in the clients, if the pool has `spread`.
    #[serde(default, skip_serializing_if = "Shares::is_empty")]
    pub shares: Shares,
    /// The node that serves the requested client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Served>,
    /// New connections of the owner to these networks leave from this VIP.
    #[serde(rename = "sendsTo", default, skip_serializing_if = "Vec::is_empty")]
    pub sends_to: Vec<IpNet>,
    /// The time of this status.
    #[serde(rename = "time")]
    pub at: WallTime,
}

impl VipExplanation {
    /// The networks to which the owner of a VIP sends from it, by the owners in a status.
    pub fn sends_to(desired: &Desired, snapshot: &Snapshot, status: &VipStatus) -> Vec<IpNet> {
        let (Some(pool), Some(owner)) = (desired.pools.get(&status.pool), &status.actual) else {
            return Vec::new();
        };
        let its =
            snapshot.vips.iter().filter(|it| it.actual.as_ref() == Some(owner)).map(|it| it.vip);
        let its: BTreeSet<Vip> =
            if pool.sends_to.is_empty() { BTreeSet::new() } else { its.collect() };
        destinations(pool, status.vip, |vip| its.contains(&vip))
    }
}

impl OwnerChange {
    /// The latest moves of a VIP, oldest first.
    pub fn latest(journal: &Journal, vip: Vip) -> Vec<Self> {
        let filter = Filter {
            vip: Some(vip),
            kind: Some(Kind::Moved),
            limit: Some(MAX_MOVES),
            ..Filter::default()
        };
        let events =
            Timeline::new(journal, &filter, WallTime::default(), None, &AddressBook::default())
                .events
                .into_iter();
        events
            .map(|event| Self {
                at: event.time,
                from: event.from,
                to: event.to,
                cause: event.reason,
            })
            .collect()
    }
}

impl Published {
    /// Whether this node is selected for a seat, and reaches no node that could give it one.
    pub(crate) fn is_cut_off_from_seats(&self) -> bool {
        let Some(roster) = &self.snapshot.roster else { return false };
        let is_alive = |name| self.report.hosts.get(name).is_some_and(|host| host.is_alive);
        roster.without_seat.contains_key(&self.report.node) && !roster.seats.keys().any(is_alive)
    }

    /// The number of open connections to VIPs on this host.
    pub(crate) fn open_connections(&self) -> Option<usize> {
        let generation = self.report.generation.as_deref();
        let counts = connections::count::count_for_status(&self.report).ok()?;
        let pools = generation.into_iter().flat_map(|generation| generation.desired.pools.values());
        Some(pools.map(|pool| counts.of_pool(pool)).sum())
    }

    /// Why a stop of this node causes an outage.
    pub(crate) fn stop_obstacles(&self) -> Vec<Obstacle> {
        let mut obstacles = self.report.outlook(&self.snapshot).obstacles;
        // One node of a pair passes its vote to a running peer that cannot win the tie.
        if self.report.tie.is_some() && self.report.missing.is_empty() {
            obstacles.retain(|obstacle| {
                obstacle.reason != rendezvip_status::capacity::StopReason::NoQuorum
            });
        }
        obstacles
    }

    /// Why a VIP with these moves is on its node, and who serves a client; `None` if no pool
    /// declares the VIP.
    pub(crate) fn explain(
        &self,
        vip: Vip,
        client: Option<Client>,
        moves: Vec<OwnerChange>,
    ) -> Option<VipExplanation> {
        let status = self.snapshot.vips.iter().find(|status| status.vip == vip)?.clone();
        let map = self.report.client_map(vip);
        let desired = self.report.generation.as_ref().map(|generation| &generation.desired);
        let sends_to =
            desired.map(|desired| VipExplanation::sends_to(desired, &self.snapshot, &status));
        Some(VipExplanation {
            kind: desired.and_then(|it| it.pools.get(&status.pool)).map(Pool::kind),
            sends_to: sends_to.unwrap_or_default(),
            about: self.snapshot.pools.get(&status.pool).cloned().unwrap_or_default(),
            status,
            ranking: self.report.ranking(vip),
            moves,
            shares: map.as_ref().map(ClientMap::shares).unwrap_or_default(),
            client: map.zip(client).map(|(map, client)| map.of(client)),
            at: self.snapshot.at,
        })
    }
}

/// The timing of the event loop and of the network, for `rendezvip doctor`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoopTiming {
    /// The heartbeat interval in effect, in milliseconds. `None` before the first revision is
    /// loaded.
    pub heartbeat_ms: Option<u64>,
    /// Rounds of the event loop that started more than 5 ms late.
    pub late: u64,
    /// The longest delay of a round, in microseconds.
    pub latest_us: u64,
    /// Round trip times to the other nodes.
    pub peers: Vec<RoundTripStats>,
    /// The nodes that do not answer.
    pub silent: BTreeMap<NodeName, Silence>,
    /// The failover time that the node has chosen, unless the Cluster sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tuned: Option<FailoverTime>,
}

/// A handle to the shared state. Clones refer to the same state.
#[derive(Debug, Clone)]
pub struct SharedState {
    published: Arc<RwLock<Option<Published>>>,
    journal: Arc<Mutex<Journal>>,
    peer_reports: Arc<Mutex<PeerReports>>,
    /// The notes about units of systemd, by their reason.
    unit_notes: Arc<Mutex<BTreeMap<Reason, Note>>>,
    is_declared: Arc<AtomicBool>,
    is_restart_requested: Arc<AtomicBool>,
    messages: Sender<Message>,
    main_thread: Thread,
    /// Counts of the event loop.
    pub counters: Arc<Counters>,
    /// Whether the host has what this node sets up there.
    pub audit: Audit,
}

impl SharedState {
    /// An empty state, and the reconcile loop's end of the queue. Call this on the main thread.
    pub(crate) fn new() -> (Self, Receiver<Message>) {
        let (messages, inbox) = channel();
        let counters = Arc::new(Counters::default());
        let (published, journal, peer_reports, is_declared, audit) = Default::default();
        (
            Self {
                published,
                journal,
                peer_reports,
                is_declared,
                unit_notes: Arc::default(),
                is_restart_requested: Arc::default(),
                messages,
                main_thread: thread::current(),
                counters,
                audit,
            },
            inbox,
        )
    }

    /// Sets or removes the note about units of systemd that has this reason.
    pub(crate) fn set_unit_note(&self, reason: Reason, note: Option<Note>) {
        let mut notes = self.unit_notes.lock().unwrap_or_else(PoisonError::into_inner);
        match note {
            Some(note) => notes.insert(reason, note),
            None => notes.remove(&reason),
        };
    }

    /// The notes about units of systemd, for the node's record.
    pub(crate) fn unit_notes(&self) -> Vec<Note> {
        self.unit_notes.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// The current status. `None` until the event loop has sent its first report.
    pub(crate) fn published(&self) -> Option<Published> {
        self.published.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the status.
    pub(crate) fn publish(&self, published: Published) {
        *self.published.write().unwrap_or_else(PoisonError::into_inner) = Some(published);
        self.wake_main_thread();
    }

    /// Ends a sleep of the main thread, which follows the status and waits for the end of the
    /// daemon.
    pub(crate) fn wake_main_thread(&self) {
        self.main_thread.unpark();
    }

    /// The current status, with its assessment and the number of open connections on each node.
    pub(crate) fn status(&self) -> Option<Snapshot> {
        let published = self.published()?;
        let mut snapshot = (*published.snapshot).clone();
        let here = published.open_connections();
        let now = clock::now();
        let details = Details {
            now: snapshot.at,
            silences: &self.counters.round_trips.silent(now),
            ranking: &|vip| published.report.ranking(vip),
        };
        snapshot.assessment = Some(assess_with(&snapshot, &details));
        snapshot.findings.clear();
        let reports = self.peer_reports();
        for member in &mut snapshot.members {
            member.connections = if member.node == snapshot.node {
                here
            } else {
                reports.connections_of(now, &member.node)
            };
        }
        Some(snapshot)
    }

    /// Whether the newest desired state declares this node. False before one is loaded.
    pub(crate) fn is_declared(&self) -> bool {
        self.is_declared.load(Ordering::Relaxed)
    }

    /// Records whether the manifests declare this node.
    pub(crate) fn set_declared(&self, is_declared: bool) {
        self.is_declared.store(is_declared, Ordering::Relaxed);
    }

    /// Makes the daemon stop, and start again in the same process.
    pub(crate) fn request_restart(&self) {
        self.is_restart_requested.store(true, Ordering::Relaxed);
        self.wake_main_thread();
    }

    /// Whether a thread has called [`Self::request_restart`].
    pub(crate) fn is_restart_requested(&self) -> bool {
        self.is_restart_requested.load(Ordering::Relaxed)
    }

    /// The reports of the other nodes about their hosts.
    pub(crate) fn peer_reports(&self) -> MutexGuard<'_, PeerReports> {
        self.peer_reports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The history of the cluster. The event loop never locks it.
    pub(crate) fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The timing of the event loop.
    pub(crate) fn loop_timing(&self) -> LoopTiming {
        let generation = self.published().and_then(|published| published.report.generation.clone());
        let heartbeat = generation.map(|generation| generation.desired.cluster.failover.heartbeat);
        let failover = self.published().map(|published| published.report.failover);
        LoopTiming {
            tuned: failover
                .filter(|(_, cause)| *cause != LeaseCause::Declared)
                .map(|(time, cause)| FailoverTime::new(time, cause)),
            heartbeat_ms: heartbeat.map(|heartbeat| micros(heartbeat) / 1000),
            late: self.counters.late.load(Ordering::Relaxed),
            latest_us: self.counters.latest.load(Ordering::Relaxed),
            peers: self.counters.round_trips.summary(clock::now()),
            silent: self.counters.round_trips.silent(clock::now()),
        }
    }

    /// Sends a command to the reconcile loop and waits for the answer.
    pub(crate) fn execute(&self, command: ControlCommand, user: String) -> Answer {
        let (reply, answer) = channel();
        self.messages.send(Message::Command(command, user, reply)).map_err(|_| STOPPING)?;
        answer.recv().map_err(|_| STOPPING)?
    }

    /// Whether the cluster runs this revision or a descendant of it, or with `newest`, whether the
    /// source has one. `None` until git has answered; ask again.
    pub(crate) fn runs(&self, revision: String, newest: bool) -> Option<bool> {
        let (reply, answer) = channel();
        self.messages.send(Message::Runs(revision, newest, reply)).ok()?;
        answer.recv().ok()?
    }

    /// Sends a message to the reconcile loop.
    pub(crate) fn send(&self, message: Message) {
        // This fails only after the reconcile loop has ended, when no message matters any more.
        let _ = self.messages.send(message);
    }
}
