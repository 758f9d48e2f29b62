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
//!    sender's disk (`acks::note_echo`), which stays there until the acknowledgement has expired
//!    (`acks::update_longest_lease`). After its boot, a node accepts no view for that long
//!    (`acks::old_acks_end`, `views::check_view`).
//! 5. **So while a view is established, the lease of each node outside it has expired.** Two
//!    majorities share a voter, and 2 to 4 hold for that voter. It may have moved on to a view that
//!    readmits the node. Therefore its report counts only for L (`views::is_established`), and it
//!    acknowledges a new member only once its reports have expired (`views::first_ack_at`).
//! 6. **An expired lease brings no VIP back unchecked.** It is renewed only in a view that is
//!    established and settled (`lease::renew_lease`). Otherwise it lapses, and the incarnation ends
//!    (`lease::notice_lapse`).
//! 7. **A VIP starts only under a lease, in an established view W** (`views::may_start`). By 5, only
//!    members can still answer for it. If W is settled, all of them have stopped the VIPs of others
//!    (`views::mark_clean`, `views::note_clean_reports`). Otherwise the previous view P must be
//!    settled, with the same voters and all members of W, and a majority must have come directly
//!    from it. No view in between was established then. So only the owner in P can have the VIP,
//!    and the caller waits until that one is left out or clean.
//! 8. **No member has started the VIP in a view after W.** Such a view has this node as a member
//!    (5), which is not clean there. So the start would have relied on a settled previous view.
//!    That one is not after W, where this node is not clean either. It is not before W, because a
//!    majority has accepted W. And if it is W, the member waits for this node.
//!
//! ## Changes of the voters
//!
//! Step 5 needs a shared voter also between the majorities of different configurations.
//!
//! 9. **Voters change in two steps** (`voters::may_follow`, `voters::vote_for`). A change begins with
//!    the old and the new set together, and a majority is then one of each (`voters::majority`,
//!    `voters::majority_until`). It ends, or leads on to a further change, only after a view of both
//!    sets is settled. All members have accepted that view, so no lease rests on the old set alone.
//! 10. **Earlier voters never return.** A node accepts a view only once its voters are on disk
//!     (`views::accept`), and none with earlier voters or a second version of the same change
//!     (`voters::contradicts_disk`). It replaces its version only if that can never get a majority
//!     (`rivals::winning_rival`, `rivals::votes`). If only a lost disk could tell, it waits until
//!     all earlier leases have ended, and then needs the new majorities of both versions
//!     (`rivals::both_versions`).
//! 11. **An empty disk has no vote** until half of the voters have answered it, and know no later
//!     ones (`voters::are_latest_voters`).
//!
//! ## A pair
//!
//! The only majority of two voters is both. One of them alone is a majority while it has the
//! *deciding vote* (`deciding_vote::has_deciding_vote`). At most one has it, so the other still
//! needs this node's acknowledgements, and steps 2 to 5 hold.
//!
//! 12. **One node wins the ticket.** A node pushes a claim only over a ticket that is free or its
//!     own, and frees the ticket only after its win has ended (`deciding_vote::ticket_request`). It
//!     wins only by its present attempt (`deciding_vote::claim_ticket`).
//! 13. **A node that lends its vote does not use it.** It lends after its goodbye, while it has no
//!     claim under way (`deciding_vote::lend_vote`), and says so once the loan is on disk
//!     (`deciding_vote::loan_message`). It claims nothing (`deciding_vote::may_claim`) until the
//!     borrower can no longer use the loan (`deciding_vote::is_vote_returned_by`,
//!     `deciding_vote::is_loan_over`).
//!
//! A node with the deciding vote may start VIPs in views that its peer never sees. So it keeps the
//! vote until a view of both is settled or the voters have changed
//! (`deciding_vote::end_obsolete_votes`), or it stops all VIPs (`deciding_vote::give_up_win`).
//!
//! A pair acknowledges a new member at once, unlike step 5. The node that relies on a report is
//! then the other voter, and any lease needs that node's acknowledgement too.
//!
//! # The caller's duties
//!
//! The caller may ask for any view, any voters, any lease and the ticket, at any time. But it must
//! report the world as it is:
//!
//! - It passes the time of a monotonic clock, gives each start a new epoch, and never goes back to
//!   an earlier copy of its agreement.
//! - It answers for no VIP after [`Agreement::lease`], and stops all VIPs when
//!   [`Agreement::epoch`] changes.
//! - It computes the same owners from a view as its peers, and starts VIPs only as
//!   [`Agreement::may_start`] says.
//! - It has stopped what [`Agreement::mark_clean`] and [`Agreement::say_goodbye`] report, and applied
//!   a shorter lease, before the next datagram or request to the git server leaves.
//! - It sends [`Agreement::statement`] as that method describes, under the counter from
//!   [`Agreement::number_datagram`].
//! - It hands over only what peers, the disk and the git server have really said, and writes to the
//!   disk in order.
//!
//! # Assumptions
//!
//! - The clocks of two nodes differ in speed by at most 1 %, and none stops. A guest whose
//!   hypervisor has stopped its clocks answers for up to L after it wakes
//!   (`lease::wake_from_freeze`).
//! - A host that has lost its disk was off for longer than a lease. No two hosts use one name.
//! - Both nodes of a pair use one branch. The git server replaces each ticket once, and loses none.
//! - The status branch names no version of a change that has not won (`recorded`).
//! - **A new cluster is the exception to steps 9 to 11.** No check can show that earlier voters are
//!   off. An operator vouches for that with [`Agreement::form`]. For the first cluster, the history
//!   of the manifests does so ([`Agreement::allow_forming`], `voters::are_first_voters`).
//!
//! [`Rule`] names the rules, which only tests switch off. `tests/core/model/lease/` checks this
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
mod release_0_7;
mod rivals;
mod rule;
mod sent_log;
mod statement;
#[cfg(test)]
mod tests;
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
