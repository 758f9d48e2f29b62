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
//! # The argument
//!
//! 1. **A node answers only under a lease.** The lease ends L after the node *sent* the last
//!    datagram that a majority has acknowledged (`acks::note_echo`, `lease::renew_lease`). The
//!    majority is one of the accepted view's voters (`voters::majority_until`).
//! 2. **A node acknowledges only the members of its view** (`views::acks`).
//! 3. **It leaves a member out only when that one is gone** (`views::omits_live_member`): after its
//!    goodbye, or D after its last datagram *arrived* (`acks::note_datagram`, `acks::is_gone`). D
//!    outlasts L (`times::silence_for_lease`), so the node's acknowledgements have expired by then.
//! 4. **A restart hides no acknowledgement.** None counts for longer than the longest lease on its
//!    sender's disk (`acks::note_echo`, `acks::update_longest_lease`). After its boot, a node accepts
//!    no view for that long (`acks::old_acks_end`, `views::check_view`).
//! 5. **So a node that an established view leaves out has no lease,** because two majorities share
//!    a node. That node may accept a later view that readmits the first one. Therefore its report
//!    counts only for L (`views::is_established`), and it acknowledges a new member only once its
//!    reports have expired (`views::first_ack_at`).
//! 6. **A lapse is final** (`lease::notice_lapse`, `incarnation::begin_incarnation`). Before that,
//!    renewing an expired lease needs the same proof as a start (`lease::renew_lease`).
//! 7. **A VIP starts only under a lease, in an established view** (`views::may_start`). By 5, only
//!    members can still answer for it. If the view is settled, all of them have stopped the VIPs of
//!    others (`views::mark_clean`, `views::note_clean_reports`). Otherwise the previous view P must
//!    be settled, with the same voters and every present member, and a majority must have come
//!    directly from it. No view in between was established then, so only the owner in P can have
//!    the VIP, and the caller waits until that one is left out or clean.
//! 8. **No member has started the VIP in a later view.** That view would be established. It cannot
//!    leave this node out, which has a lease (5). So it has this node as a member that is not clean
//!    there, and 7 makes the other member wait.
//!
//! ## Changes of the voters
//!
//! Step 5 needs a shared node also between the majorities of different voters.
//!
//! 9. **Voters change in two steps** (`voters::may_follow`). A change begins with the old and the
//!    new set together, and a majority is then one of each (`voters::majority`). It ends, or leads
//!    on to a further change, only after a view of both sets is settled. All members have accepted
//!    that view, so no lease rests on the old set alone any more.
//! 10. **Earlier voters never return.** A node accepts a view only once its voters are on disk
//!     (`views::accept`), and none with earlier voters or a second version of the same ones
//!     (`voters::contradicts_disk`). It replaces its version only if that can never get a majority
//!     (`rivals::winning_rival`), or by voters that need the new majorities of both versions
//!     (`rivals::both_versions`).
//! 11. **An empty disk has no vote** until its peers prove that the lost disk had no later voters
//!     (`voters::are_latest_voters`). `recorded` only refuses further views.
//!
//! ## A pair
//!
//! The only majority of two voters is both. One of them alone is a majority while it has the
//! *deciding vote* (`deciding_vote::has_deciding_vote`). At most one has it, so the other still
//! needs this node's acknowledgements, and steps 2 to 5 hold.
//!
//! 12. **One node wins the ticket.** The git server replaces each ticket only once. A node claims
//!     only a ticket that is free or its own, and wins only by its present attempt
//!     (`deciding_vote::claim_ticket`). It frees the ticket only after its win has ended
//!     (`deciding_vote::ticket_request`).
//! 13. **A node that lends its vote does not use it.** It lends after its goodbye, while it has no
//!     claim under way (`deciding_vote::lend_vote`), and says so once the loan is on disk
//!     (`deciding_vote::loan_message`). It claims nothing (`deciding_vote::may_claim`) until the
//!     borrower can no longer use the loan (`deciding_vote::is_vote_returned_by`,
//!     `deciding_vote::is_loan_over`).
//!
//! An earlier winner or borrower may have started VIPs in views that its peer never saw. But its
//! deciding vote has ended with a settled view of both (`deciding_vote::end_obsolete_votes`), or with
//! its incarnation (`deciding_vote::give_up_win`).
//!
//! A pair acknowledges a new member at once, unlike step 5. The node that relies on a report is
//! then the other voter, and any lease needs that node's acknowledgement too.
//!
//! # The caller's duties
//!
//! The caller may ask for any view, any voters, any lease and the ticket, at any time. But it must
//! report the world as it is:
//!
//! - It answers for no VIP after [`Agreement::lease`], and stops all VIPs when
//!   [`Agreement::epoch`] changes.
//! - It computes the same owners from a view as its peers, and starts VIPs only as
//!   [`Agreement::may_start`] says.
//! - It has stopped what [`Agreement::mark_clean`] and [`Agreement::say_goodbye`] report, and applied
//!   a shorter lease, before the next datagram or request to the git server leaves.
//! - It sends [`Agreement::statement`] as that method describes, under the counter from
//!   [`Agreement::number_datagram`]. It hands over only what peers, the disk and the git server have
//!   really replied.
//! - It never goes back to an earlier copy of its agreement, and gives each start a new epoch.
//!
//! # Assumptions
//!
//! - The clocks of two nodes differ in speed by at most 1 %, and none stops. A guest whose
//!   hypervisor has stopped its clocks answers for up to L after it wakes
//!   (`lease::wake_from_freeze`).
//! - A host that has lost its disk was off for longer than a lease. No two hosts use one name.
//! - **A new cluster is the exception to step 9.** No check can show that earlier voters are off.
//!   An operator vouches for that with [`Agreement::form`], which [`Agreement::yield_to`] can undo.
//!   The history of the branch does so with [`Agreement::allow_forming`].
//!
//! [`Rule`] names the rules, so that tests can switch them off. `tests/core/model/lease/` checks this
//! crate against a caller that asks for anything.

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
pub use times::{ShortLease, Times, lease_within};
pub use view::{KnownViews, Member, View, ViewBody, ViewId};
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
