//! The rules by which two nodes never answer for one VIP of a strict pool.
//!
//! [`Agreement`] is one node's side of them. It alone holds the voters, the acknowledgements, the
//! lease, the accepted view and the deciding vote. Its caller decides what to propose and when to
//! send. Each such request is checked here, or harmless.
//!
//! | term | meaning |
//! | --- | --- |
//! | voters, configuration | the nodes over which a majority counts; one numbered version of them |
//! | view | the members, the desired state and the voters. It determines the owner of each VIP |
//! | echo | a peer's report of the last datagram that it received from this node |
//! | acknowledgement | an echo that also counts towards this node's lease |
//! | lease, L | the right to serve, renewed by a majority's acknowledgements; its duration |
//! | expired | past the end of the lease: the node answers for nothing, but may still renew it |
//! | lapse | the final loss of a lease |
//! | incarnation, epoch | a node from one start or lapse to the next; its number |
//! | goodbye | an incarnation's promise that it serves nothing, and never will again |
//! | silent, D | not heard for longer than the peer's lease; that timeout |
//! | gone | silent, or has said goodbye |
//! | established | a majority has accepted the view |
//! | clean | a member has stopped all VIPs that it does not own in the view |
//! | settled | all members are clean |
//!
//! ARGUMENT

mod acks;
mod configuration;
mod deciding_vote;
mod disk;
#[cfg(test)]
mod fixture;
mod hear;
mod incarnation;
mod lease;
mod on_disk;
mod recorded;
mod rivals;
mod rule;
mod sent_log;
mod statement;
mod ticket;
mod times;
mod view;
mod views;
mod voters;

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

pub use acks::{Peer, Reported};
pub use configuration::{Configuration, Tag, are_rivals, tag_of};
pub use deciding_vote::{TicketWishes, Tip};
pub use hear::{Earlier, Unheard};
pub use on_disk::OnDisk;
pub use recorded::Recorded;
pub use rule::Rule;
pub use statement::{PeerReport, Says, Statement};
pub use ticket::{Found, Loan, LoanMessage, Purpose, Request, Ticket};
pub use times::{ShortLease, Times, lease_within, silence_after};
pub use view::{Member, View, ViewBody, ViewId};
pub use views::{Refusal, Start};
pub use voters::Forming;

/// The values with which a daemon starts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Startup {
    /// The node's name.
    pub me: NodeName,
    /// A number above that of each earlier incarnation.
    pub epoch: u64,
    /// The state on disk from earlier incarnations.
    pub on_disk: OnDisk,
    /// When the node booted.
    pub at: Instant,
    /// Safety rules that a test has switched off. The list is empty in a real node.
    pub without: Vec<Rule>,
}

/// One node's side of the agreement on views, and the lease that follows from it.
///
/// The fields of each part are private to the file of that part, so only that file changes them.
#[derive(Debug, Clone, Serialize)]
pub struct Agreement {
    me: NodeName,
    without: Vec<Rule>,
    times: Times,
    incarnation: incarnation::Incarnation,
    disk: disk::Disk,
    voters: voters::Voters,
    recorded: recorded::RecordedVoters,
    rivals: rivals::Rivals,
    acks: acks::Acks,
    views: views::Views,
    lease: lease::Lease,
    vote: deciding_vote::DecidingVote,
    #[serde(skip)]
    changes: VecDeque<Change>,
}

/// Something that the caller may want to react to. Safety depends on no such reaction.
#[derive(Debug, Clone)]
pub enum Change {
    /// The peers should get a statement soon.
    News,
    /// The caller should call again at this time.
    Deadline(Instant),
    /// These nodes are the peers from now on.
    Peers(BTreeSet<NodeName>),
    /// The datagram counts. This is what its sender was before.
    Heard(Earlier),
    /// The sender of the datagram has echoed one of this node.
    Echoed {
        /// The counter of the echoed datagram.
        counter: u64,
        /// When it left, if that was less than a lease ago.
        sent_at: Option<Instant>,
        /// When the newest datagram left that a majority has echoed, if the echo is a new one.
        by_majority: Option<Instant>,
    },
    /// The sender of the datagram has become clean.
    Cleaned,
    /// This peer was heard, and has become silent.
    Silent(NodeName),
    /// This incarnation has got its lease.
    Leased(Instant),
    /// An incarnation has ended.
    Ended {
        /// When it ended.
        now: Instant,
        /// Its epoch.
        epoch: u64,
        /// Whether it had said goodbye.
        said_goodbye: bool,
        /// The end of its lease.
        lease: Option<Instant>,
    },
    /// The incarnation that has just ended lost its lease.
    Lapsed,
    /// This node has forgotten all views, and all that its peers have said.
    StartedOver(Instant),
    /// This host's clock has stood still.
    Frozen(Instant),
    /// This node has won the ticket, or borrowed its peer's vote.
    DecidesAlone,
    /// Both nodes have a lease again, so the win has ended.
    WinEnded(Instant),
}

impl Agreement {
    /// A node that has just booted and has heard no other.
    pub fn new(startup: Startup, times: Times) -> Self {
        Self {
            me: startup.me,
            without: startup.without,
            times,
            incarnation: incarnation::Incarnation::new(startup.epoch, startup.at),
            disk: disk::Disk::new(startup.on_disk),
            voters: voters::Voters::default(),
            recorded: recorded::RecordedVoters::default(),
            rivals: rivals::Rivals::default(),
            acks: acks::Acks::new(times.lease),
            views: views::Views::new(startup.at),
            lease: lease::Lease::default(),
            vote: deciding_vote::DecidingVote::default(),
            changes: VecDeque::new(),
        }
    }

    /// This node's name.
    pub const fn me(&self) -> &NodeName {
        &self.me
    }

    /// Whether a safety rule is in force. Only tests switch rules off.
    pub fn enforces(&self, rule: Rule) -> bool {
        !self.without.contains(&rule)
    }

    /// The oldest change that the caller has not taken yet.
    pub fn next_change(&mut self) -> Option<Change> {
        self.changes.pop_front()
    }

    fn note(&mut self, change: Change) {
        self.changes.push_back(change);
    }

    /// Returns whether `at` has come. If not, asks for a call at that time.
    fn poll_deadline(&mut self, now: Instant, at: Instant) -> bool {
        if now < at {
            self.note(Change::Deadline(at));
        }
        now >= at
    }
}
