//! Names the protocol's safety rules. Tests switch them off one at a time, to prove that the
//! simulator notices. A real node keeps all.
//!
//! L is the lease duration, and D is the time after which a peer counts as silent.

use serde::{Deserialize, Serialize};

/// A rule that a mutant of the protocol lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// A peer is silent only after D, which is longer than L.
    SilenceOutlastsLease,
    /// D outlasts the lease that the peer reports, which may differ from this node's own.
    LeasesAreTold,
    /// A lease that has lapsed is never renewed.
    LapseIsFinal,
    /// A start before the view is settled needs a majority that came directly from the previous
    /// view.
    StraightAfter,
    /// A node sends a goodbye only when it holds nothing.
    GoodbyeHoldsNothing,
    /// The highest configuration and its voters survive a crash.
    ConfigurationOnDisk,
    /// A node accepts a view only when the view's voters are on its disk.
    ToldOnceOnDisk,
    /// A node with an empty disk votes only once it knows that its lost disk had no later voters.
    EmptyDiskHasNoVote,
    /// No older majority is revived while the voters that the status branch names may run out of
    /// reach.
    RecordedVotersGoOn,
    /// An acknowledgement counts for no longer than the longest lease on its sender's disk.
    LeasesAreOnDisk,
    /// A long lease stays on disk while it may count, even if its holder asks for a shorter one.
    LongLeaseIsRemembered,
    /// A node accepts the configuration that is on its disk only with the same voters.
    OneConfigurationPerNumber,
    /// A node acknowledges only members of its accepted view.
    AckMembersOnly,
    /// A node acknowledges a member only D after the member first appeared in the accepted view.
    AckAfterSilence,
    /// While the voters change, a majority is one of the old set and one of the new set.
    BothMajorities,
    /// A node accepts no view for D after its boot.
    WaitAfterBoot,
    /// A node that accepts a view recalculates its lease from the view's voters.
    LeaseFollowsVoters,
    /// A node accepts a view only if the members that it leaves out are gone.
    LeftOutAreGone,
    /// Only peers that echo a datagram of the last L count towards an established view.
    EvidenceIsFresh,
    /// A VIP starts only when its last owner is excluded or clean.
    HandedNeverAssumed,
    /// A view names an incarnation only after a majority has heard it steadily.
    NamedWhenSteady,
    /// A node claims only a ticket that is free or its own.
    ClaimOnlyFreeOrOwn,
    /// A node has won only when it finds the ticket of its present attempt.
    WinNeedsThisAttempt,
    /// An attempt ends before the node gives its ticket back.
    ReleaseEndsAttempt,
    /// A node gives the ticket back only after its win has ended.
    ReleaseAfterWin,
    /// A win lasts until a view of both nodes is settled.
    WinLastsUntilSettled,
    /// A ticket counts only for the voters that it names.
    TicketNamesVoters,
    /// A winner stops when it reads a later ticket.
    WinnerKeepsReading,
    /// Of two clusters that reach each other, the one with the earlier voters stops.
    EarlierVotersYield,
    /// A node that has lent its vote does not claim the ticket.
    LenderClaimsNothing,
    /// A node offers its vote only once the loan is on its disk.
    LoanIsOnDisk,
    /// A heartbeat returns a vote only if the borrower hears the lender and does not contend.
    OnlyUnusedVoteReturns,
    /// A ticket returns a vote only if a later incarnation of the borrower has freed it.
    OldTicketReturnsNoVote,
    /// A node that has lost its disk learns of its loan together with the voters.
    EmptyDiskLearnsLoan,
    /// A borrower stops when it hears that the lender has won the tie.
    BorrowerYieldsToWinner,
    /// A borrower stops for a new claim of the lender, even if the claim has no new epoch.
    RevertedLenderBreaksLoan,
    /// A node accepts only voters that some node has written, or that follow from those.
    VotersFollow,
    /// A change of the voters ends only after a view of both sets is settled.
    ChangeEndsWhenSettled,
}
