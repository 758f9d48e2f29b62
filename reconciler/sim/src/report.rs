//! The result of a simulation.
//!
//! In: counts and durations. Out: [`Report`]. Not here: how it is formatted (`cli`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_placement::generation::Generation;
use rendezvip_types::digest::Digest;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The time, VIP and nodes of a broken promise. The list in [`Report`] says which promise broke.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The simulated time.
    pub at: Instant,
    /// The affected VIP. A breach that affects none has a placeholder here.
    pub vip: Vip,
    /// The indexes of the nodes involved. Each list in [`Report`] gives their meaning.
    pub nodes: [usize; 2],
}

/// A promise about an owner, a commit, a lease or the status that was broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Breach {
    /// The client sends to another host than the owner, or a link-local VIP is on the wrong
    /// segment.
    Unreached,
    /// A check fails on the owner, although another node is healthy or the pool has
    /// `ifAllFail: release`.
    Unhealthy,
    /// The VIP moved without a fault of its owner, a failback or a commit that asks for it, and no
    /// faults overlapped.
    Unexplained,
    /// The VIP moved although a switch outage or its owner's pause ended within the patience.
    Impatient,
    /// The node runs a commit that a hold, a soak or a rewritten history forbids.
    Premature,
    /// The node keeps a green assessment or `Ready=True` while the VIP is unreachable.
    FalseReady,
    /// `may-stop` said yes on the node, and its stop left the VIP unreachable.
    UnsafeStop,
    /// `may-stop` says no on a node that a healthy cluster can spare.
    RefusedStop,
    /// The node stops a single-instance service within the patience, or starts one that the former
    /// owner still runs.
    EarlyHook,
    /// The node lost its lease in a flawless cluster, or the cluster has lost more leases than
    /// short stalls explain.
    LostLease,
    /// The node could serve the VIP, and the outage has outlasted the documented time.
    Unavailable,
    /// An order, a commit or a start on the node stopped a served VIP that git still declares.
    Dropped,
    /// The node serves earlier manifests that lack the VIP, and its status does not say so.
    SilentRollback,
    /// The VIP's pool had `Redundant=True`, and the VIP did not return in time when the node died.
    FalseRedundant,
    /// The node has a seat, and is not in a view of the newest roster's voters in time.
    StuckVoters,
    /// The node's engine, its disk or one of its datagrams names a host that is long gone.
    Unforgotten,
    /// The node has become the owner with stale data, although a host with newer data could serve.
    StaleOwner,
    /// The node orders the backup script while it has the VIP.
    DemotedOwner,
}

/// The kinds of entries in the lists of a [`Report`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// See [`Report::violations`].
    SplitBrain,
    /// See [`Report::unanswered`].
    Unanswered,
    /// See [`Report::restless`].
    Restless,
    /// See [`Report::too_many_views`].
    TooManyViews,
    /// See [`Report::lost_flows`].
    LostFlow,
    /// See [`Report::hung_flows`].
    HungFlow,
    /// See [`Report::breaches`].
    Breach(Breach),
    /// See [`Report::needless_moves`].
    NeedlessMove,
}

impl From<Breach> for Finding {
    fn from(breach: Breach) -> Self {
        Self::Breach(breach)
    }
}

/// A reason for which a VIP may stay down. docs/internals/availability.md lists each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Excuse {
    /// Each node that may own the VIP is down, drained, or without a working port.
    NoHost,
    /// The checks fail on the remaining nodes, and `ifAllFail` gives the VIP to none of them.
    ChecksFail,
    /// The pool is strict, and no healthy node reaches a majority.
    NoQuorum,
    /// The pool is strict, and the remaining node of a pair does not reach the git server.
    GitDown,
    /// The pool is strict, and the node of a pair that served alone has failed out of its peer's
    /// reach.
    TicketHeld,
    /// Both sides of a split have served an `available` VIP. The client follows the node that has
    /// stopped since, and the other cannot know.
    UnseenStop,
}

/// The distribution of outages in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Outage {
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The maximum.
    pub max: u64,
}

/// The result of a run.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Split brain: both `nodes` answered for one VIP.
    pub violations: Vec<Violation>,
    /// No node answered for a VIP in time after healing, or only one with a bad cable. `nodes` has
    /// one index twice: a faulty node, or 0 as a placeholder.
    pub unanswered: Vec<Violation>,
    /// A VIP moved back and forth between nodes more than ten times within a second, or because of
    /// one bad cable more than twelve times within an hour. `nodes` has the last two owners.
    pub restless: Vec<Violation>,
    /// Other broken promises. Each names the node twice.
    pub breaches: Vec<(Breach, Violation)>,
    /// An entry for each breach that has the cause of an open fault: the name of that fault's test.
    pub open_faults: Vec<&'static str>,
    /// The nodes did not stop accepting views after the faults had ended: when that was judged, and
    /// the number of views until then.
    pub too_many_views: Vec<(Instant, u64)>,
    /// A planned change ended an open connection within `handover.linger`. `nodes` has the
    /// connection's server, then the node that did not forward its packets.
    pub lost_flows: Vec<Violation>,
    /// A connection that no node knew got no reset for a second. `nodes` has the owner of the VIP,
    /// then the node whose silence prevented the reset.
    pub hung_flows: Vec<Violation>,
    /// A VIP left a sound owner after overlapping faults. `nodes` has that owner, then its
    /// successor. These moves fail no random run.
    pub needless_moves: Vec<Violation>,
    /// How often faults overlapped in a run whose moves are judged.
    pub overlaps: u64,
    /// How often an operator had to form the cluster again, because the voters had lost a majority
    /// of their disks.
    pub formed_by_hand: u64,
    /// Number of lost probes that each excuse covered.
    pub excused: BTreeMap<Excuse, u64>,
    /// Claims of a ticket that the git server accepted.
    pub wins: u64,
    /// Planned stops after a yes of `may-stop` that were watched for an outage.
    pub approved_stops: u64,
    /// How often a served VIP was watched through an order, a commit or the start of a node.
    pub protected_vips: u64,
    /// Random undos that a node accepted.
    pub undos: u64,
    /// How often a VIP with `Redundant=True` was probed after the death of a host.
    pub promised_failovers: u64,
    /// Hosts that were installed under a new name.
    pub hosts: u32,
    /// Rosters after the first one.
    pub rosters: u64,
    /// Number of recoveries that took the votes of Nodes which were not ready.
    pub recoveries: u64,
    /// The numbers of seats in those rosters.
    pub roster_sizes: BTreeSet<usize>,
    /// Completed replacements of a voter by a new host.
    pub replacements: u64,
    /// VIPs taken over from a crashed owner.
    pub takeovers: u64,
    /// Leases that lapsed although no fault excused it, whether or not a VIP moved. A stall is no
    /// excuse if the lease would have survived it with unicast heartbeats.
    pub false_takeovers: u64,
    /// The lapses among `false_takeovers` on nodes that had just asked for a shortened lease. The
    /// full lease, 165 ms by default, would have survived some of the causes.
    pub short_leases: u64,
    /// Times from a crash to the first answer of the successor.
    pub outages: Vec<Duration>,
    /// Datagrams sent.
    pub datagrams: u64,
    /// Uptime of all nodes together, in microseconds.
    pub lived: u64,
    /// Simulated time.
    pub span: Duration,
    /// Episodes of faults and healing.
    pub episodes: u64,
    /// Digest of the time, node and view of each step, and of every VIP started or stopped. Other
    /// decisions count only with `Options::full_trace`.
    pub trace: Digest,
    /// One event of each kind that an engine got.
    pub events: Vec<Event>,
    /// The generation at the start of each trial, up to the limit in `world/verdict.rs`.
    pub judged: Vec<Arc<Generation>>,
    /// Recordings of the node in `Options::record`, one for each run of its daemon.
    pub recordings: Vec<Vec<u8>>,
}

impl Report {
    /// Each kind of finding in the run, with the time of the first one.
    pub fn findings(&self) -> BTreeMap<Finding, Instant> {
        let mut findings = BTreeMap::new();
        for (kind, list) in [
            (Finding::SplitBrain, &self.violations),
            (Finding::Unanswered, &self.unanswered),
            (Finding::Restless, &self.restless),
            (Finding::LostFlow, &self.lost_flows),
            (Finding::HungFlow, &self.hung_flows),
            (Finding::NeedlessMove, &self.needless_moves),
        ] {
            if let Some(first) = list.first() {
                findings.insert(kind, first.at);
            }
        }
        if let Some((at, _)) = self.too_many_views.first() {
            findings.insert(Finding::TooManyViews, *at);
        }
        for (breach, violation) in &self.breaches {
            findings.entry(Finding::Breach(*breach)).or_insert(violation.at);
        }
        findings
    }

    /// Whether the run has no findings but those that are only counted.
    pub fn is_clean(&self) -> bool {
        self.breaches.is_empty() && self.has_only_open_faults()
    }

    /// Whether open faults explain all findings but those that are only counted.
    pub fn has_only_open_faults(&self) -> bool {
        let lists = [
            &self.violations,
            &self.unanswered,
            &self.restless,
            &self.lost_flows,
            &self.hung_flows,
        ];
        lists.into_iter().all(Vec::is_empty)
            && self.too_many_views.is_empty()
            && self.breaches.len() == self.open_faults.len()
    }

    /// The distribution of outages.
    pub fn outage(&self) -> Outage {
        let mut millis: Vec<u64> =
            self.outages.iter().map(|outage| outage.as_millis() as u64).collect();
        millis.sort_unstable();
        let percentile = |percent: usize| millis.get(millis.len() * percent / 100).copied();
        Outage {
            p50: percentile(50).unwrap_or(0),
            p99: percentile(99).unwrap_or(0),
            max: millis.last().copied().unwrap_or(0),
        }
    }

    /// Datagrams sent by a node in a second, in hundredths.
    pub fn packets_per_node_centi(&self) -> u64 {
        (self.datagrams * 100).checked_div(self.lived / 1_000_000).unwrap_or(0)
    }
}
