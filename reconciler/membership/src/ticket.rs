//! Tracks the ticket of a two-node cluster: a commit on the git server that says which node has won
//! the tie. This file decides when to contact the server, and `protocol::tie` decides which ticket
//! to write.
//!
//! A write names the commit that it replaces, and the server refuses it if the branch has another
//! one. Writes and answers may be late or lost, and a read may show any earlier ticket.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::view::Configuration;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::CommitHash;
use rendezvip_types::time::Instant;

/// A push that takes this much longer than the last one may be an outlier, so it is measured again.
const SUSPECT_RISE: Duration = Duration::from_millis(250);

/// A deadline that has always passed.
const AT_ONCE: Instant = Instant::ZERO;

/// The reason for a ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Purpose {
    /// The writer claims the ticket, because its peer does not acknowledge it.
    PeerIsSilent,
    /// The writer claims the ticket, because its peer stops.
    PeerStops,
    /// The ticket is free: the writer gives it back.
    Release,
    /// The ticket is free: the writer only measures a push.
    Trial,
    /// The ticket is free: the voters agree, and the branch had no ticket for them.
    Renewal,
}

/// The content of one commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// A number above that of every ticket that the writer has heard of.
    pub serial: u64,
    /// The only voters for which the ticket is valid.
    pub voters: Configuration,
    /// The node that wrote the ticket.
    pub writer: NodeName,
    /// The writer's epoch. Together with the serial number it identifies an attempt.
    pub epoch: u64,
    /// Why the ticket was written.
    pub purpose: Purpose,
}

impl Ticket {
    /// The node that holds the ticket. `None` if the ticket is free.
    pub fn claimant(&self) -> Option<&NodeName> {
        match self.purpose {
            Purpose::PeerIsSilent | Purpose::PeerStops => Some(&self.writer),
            Purpose::Release | Purpose::Trial | Purpose::Renewal => None,
        }
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { serial, writer, purpose, voters, .. } = self;
        let peer =
            voters.current.iter().find(|name| *name != writer).map_or("its peer", NodeName::as_str);
        write!(f, "ticket {serial}: ")?;
        match purpose {
            Purpose::PeerIsSilent => write!(f, "held by {writer}, as {peer} is unreachable"),
            Purpose::PeerStops => write!(f, "held by {writer}, as {peer} stops"),
            Purpose::Release => write!(f, "free, given back by {writer}"),
            Purpose::Trial => write!(f, "free, a trial push of {writer}"),
            Purpose::Renewal => write!(f, "free, created by {writer}"),
        }
    }
}

/// A request to the git server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Read the branch.
    Read,
    /// Push this ticket if the branch has that commit, or is missing for `None`. Otherwise read the
    /// branch.
    Write(Ticket, Option<CommitHash>),
}

impl Request {
    fn ticket(&self) -> Option<&Ticket> {
        match self {
            Self::Read => None,
            Self::Write(ticket, _) => Some(ticket),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ticket() {
            None => f.write_str("read the ticket"),
            Some(ticket) => write!(f, "push {ticket}"),
        }
    }
}

/// The state of the branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// There is no such branch.
    Missing,
    /// No node of this cluster wrote the newest commit of the branch.
    Foreign(CommitHash),
    /// The newest commit of the branch is this ticket.
    Ticket(CommitHash, Ticket),
}

/// An input about the ticket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum News {
    /// The branch after a request, or the reason why the request failed. A write that failed may
    /// still take effect.
    Answer(Request, Result<Found, String>),
    /// The highest serial number that an earlier run of the daemon saved.
    Seen(u64),
    /// The addresses through which this node reaches the server.
    Way(BTreeSet<IpAddr>),
    /// An operator wants a trial now.
    Try,
}

impl fmt::Display for News {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answer(_, Ok(Found::Ticket(_, ticket))) => write!(f, "git has {ticket}"),
            Self::Answer(_, Ok(_)) => f.write_str("git has no ticket"),
            Self::Answer(request, Err(why)) => write!(f, "cannot {request}: {why}"),
            Self::Seen(serial) => write!(f, "an earlier run saw ticket {serial}"),
            Self::Way(addresses) => write!(f, "the way to git has {} addresses", addresses.len()),
            Self::Try => f.write_str("try the ticket"),
        }
    }
}

/// The times of the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct TicketTimes {
    /// Interval between reads.
    pub look: Duration,
    /// Interval between reads of a pair at rest. Its nodes learn of new tickets from each other's
    /// heartbeats.
    pub rest: Duration,
    /// The first delay before a request is retried. It doubles up to `look`.
    pub pause: Duration,
    /// Interval between trials.
    pub trial: Duration,
    /// A request without an answer is repeated after this time.
    pub limit: Duration,
    /// The time that the lease allows in addition to one and a half pushes.
    pub margin: Duration,
    /// The longest lease.
    pub longest: Duration,
    /// A node that has not won this long after its peer's goodbye asks for the peer's vote.
    pub borrow_after: Duration,
}

impl TicketTimes {
    /// The time that a lease allows for a claim: one push, and a reserve of half a push and the
    /// margin.
    pub(crate) fn time_for(&self, push: Duration) -> Duration {
        push * 3 / 2 + self.margin
    }

    /// The part of the reserve that a node without VIPs waits: at most a quarter.
    pub(crate) fn idle_delay(&self, push: Duration) -> Duration {
        self.margin / 5 + push / 8
    }

    /// The part of the reserve that a node with a silent gateway waits. It claims clearly after an
    /// idle node, and keeps at least a third for a slow push.
    pub(crate) fn third_delay(&self, push: Duration) -> Duration {
        self.margin * 2 / 3 + push / 4
    }

    /// Whether even the longest lease leaves too little time for such a push.
    pub fn is_too_slow(&self, push: Duration) -> bool {
        self.time_for(push) > self.longest
    }

    /// The time after which a node that still waits for an answer reports that it is not armed.
    pub fn overdue(push: Duration) -> Duration {
        Duration::from_secs(1) + push * 2
    }
}

impl Default for TicketTimes {
    fn default() -> Self {
        Self {
            look: Duration::from_secs(10),
            rest: Duration::from_secs(120),
            pause: Duration::from_millis(250),
            trial: Duration::from_secs(3_600),
            limit: Duration::from_secs(15),
            margin: Duration::from_millis(250),
            longest: Duration::from_secs(10),
            borrow_after: Duration::from_secs(3),
        }
    }
}

/// The state of a branch that lacks the ticket it should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum StaleTip {
    /// The branch does not exist.
    Missing,
    /// The newest commit is an outdated ticket, or no ticket.
    Commit(CommitHash),
}

impl StaleTip {
    /// The commit that a write has to replace.
    pub(crate) const fn commit(self) -> Option<CommitHash> {
        match self {
            Self::Missing => None,
            Self::Commit(commit) => Some(commit),
        }
    }
}

/// The branch as this node knows it.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Branch {
    /// The latest ticket that this node has read or written.
    known: Option<(CommitHash, Ticket)>,
    /// The highest serial number that this node has heard of.
    highest: u64,
    /// `highest` still has to be written to disk.
    is_unsaved: bool,
    /// The tip in the last reply, unless it was the latest ticket.
    pub stale_tip: Option<StaleTip>,
    /// The last request.
    last: Option<Request>,
    /// When the last request left, until its reply arrives.
    waits_since: Option<Instant>,
    /// When the next read or retry is due. `None` before the first answer, and after `hurry`.
    next_at: Option<Instant>,
    /// The current backoff between retries.
    pause: Duration,
    /// No answer has shown the branch since a claim left.
    pub may_have_claim: bool,
    /// When the last claim left. The model check has one interval between reads, so this is no part
    /// of its states.
    #[serde(skip)]
    claimed_at: Option<Instant>,
    /// When the next trial push is due.
    pub trial_at: Instant,
    /// The time that a push takes.
    pub push: Option<Duration>,
    /// Why the last read failed.
    unreadable: Option<String>,
    /// Why the last write failed.
    pub refused: Option<String>,
}

impl Branch {
    /// The latest ticket, unless this node has heard of a later one.
    pub(crate) fn current(&self) -> Option<(CommitHash, &Ticket)> {
        let (commit, ticket) = self.known.as_ref()?;
        (ticket.serial >= self.highest).then_some((*commit, ticket))
    }

    pub(crate) const fn highest(&self) -> u64 {
        self.highest
    }

    /// Whether any ticket is known to exist. Serial numbers start at 1.
    pub(crate) const fn has_heard_of_ticket(&self) -> bool {
        self.highest > 0
    }

    /// Why the last read failed, or else the last write.
    pub(crate) fn failure(&self) -> Option<&String> {
        self.unreadable.as_ref().or(self.refused.as_ref())
    }

    /// Whether a request takes far longer than usual.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.waits_since
            .zip(self.push)
            .is_some_and(|(since, push)| now >= since + TicketTimes::overdue(push))
    }

    /// The ticket has moved to another branch, which is missing as far as this node knows.
    pub(crate) const fn start_over(&mut self) {
        self.stale_tip = Some(StaleTip::Missing);
        self.hurry();
    }

    /// The highest serial number, if it changed.
    pub(crate) fn take_unsaved(&mut self) -> Option<u64> {
        std::mem::take(&mut self.is_unsaved).then_some(self.highest)
    }

    /// Records that a ticket with this serial number exists.
    pub(crate) fn hear_of(&mut self, serial: u64) {
        if serial > self.highest {
            self.highest = serial;
            self.is_unsaved = true;
            self.hurry();
        }
    }

    /// Makes the next request at once.
    pub(crate) const fn hurry(&mut self) {
        self.next_at = None;
        self.pause = Duration::ZERO;
    }

    /// Makes a trial push due at once.
    pub(crate) const fn hurry_trial(&mut self) {
        self.trial_at = AT_ONCE;
        self.hurry();
    }

    /// Handles the server's reply to `request`. `is_awaited` says that this node waits for the
    /// ticket to change.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        request: Request,
        found: Result<Found, String>,
        times: &TicketTimes,
        is_awaited: bool,
    ) {
        // A claim does not wait for the previous request, so this reply may belong to an earlier
        // one.
        let since =
            if self.last.as_ref() == Some(&request) { self.waits_since.take() } else { None };
        let is_taken =
            matches!(&found, Ok(Found::Ticket(_, ticket)) if Some(ticket) == request.ticket());
        let is_answered = found.is_ok();
        match found {
            Ok(found) => self.see(found),
            Err(_) if since.is_none() => {}
            Err(why) if request == Request::Read => self.unreadable = Some(why),
            Err(why) => self.refused = Some(why),
        }
        let Some(since) = since else { return };
        self.may_have_claim &= !is_answered;
        if is_taken {
            self.refused = None;
            // A claim may have waited for a broken network, so its duration counts only if there is
            // no other measurement.
            let is_free = request.ticket().is_some_and(|ticket| ticket.claimant().is_none());
            if is_free || self.push.is_none() {
                let took = now.since(since);
                let usual = self.push.unwrap_or_default();
                let is_suspect = took > usual + SUSPECT_RISE.max(usual / 8);
                self.trial_at = now + if is_suspect { times.look } else { times.trial };
                self.measure(took);
            }
        }
        let lacks_ticket =
            self.failure().is_some() || self.stale_tip.is_some() || self.current().is_none();
        if lacks_ticket || (is_awaited && !is_taken) {
            self.pause = (self.pause * 2).clamp(times.pause, times.look);
            self.next_at = Some(now + self.pause);
        } else {
            self.pause = Duration::ZERO;
            self.next_at = Some(now + times.look);
        }
    }

    fn see(&mut self, found: Found) {
        self.unreadable = None;
        self.stale_tip = match found {
            Found::Ticket(commit, ticket) if ticket.serial >= self.highest => {
                self.is_unsaved |= ticket.serial > self.highest;
                self.highest = ticket.serial;
                self.known = Some((commit, ticket));
                None
            }
            Found::Ticket(commit, _) | Found::Foreign(commit) => Some(StaleTip::Commit(commit)),
            Found::Missing => Some(StaleTip::Missing),
        };
    }

    /// Records the duration of a push. Small changes are ignored, because each new figure is a
    /// commit on the status branch.
    fn measure(&mut self, took: Duration) {
        let differs_clearly = |usual: Duration| took > usual + usual / 8 || took < usual * 2 / 3;
        if self.push.is_none_or(differs_clearly) {
            self.push = Some(took);
        }
    }

    /// When `wanted` is due. A new ticket is due at once, and a new claim waits for no answer.
    pub(crate) fn due(&self, wanted: &Request, times: &TicketTimes) -> Instant {
        let new = wanted
            .ticket()
            .filter(|ticket| self.last.as_ref().and_then(Request::ticket) != Some(*ticket));
        match (new, self.waits_since) {
            (Some(ticket), _) if ticket.claimant().is_some() => AT_ONCE,
            (_, Some(since)) => since + times.limit,
            (Some(_), None) => AT_ONCE,
            (None, None) => self.next_at.unwrap_or(AT_ONCE),
        }
    }

    /// When a node that neither wants nor holds the ticket reads it next. The node waits longer
    /// only if the last answer showed a free ticket, and no claim of its own may still arrive at
    /// the server.
    pub(crate) fn read_due_at_rest(&self, times: &TicketTimes) -> Instant {
        let due = self.due(&Request::Read, times);
        let is_free = self.current().is_some_and(|(_, ticket)| ticket.claimant().is_none());
        let is_hurried = self.next_at.is_none();
        let is_routine = self.waits_since.is_none() && self.pause.is_zero() && !is_hurried;
        let has_claimed_lately = self.claimed_at.is_some_and(|at| due < at + times.rest);
        if is_free && is_routine && !has_claimed_lately {
            due + times.rest.saturating_sub(times.look)
        } else {
            due
        }
    }

    /// Records that this request leaves now.
    pub(crate) fn ask(&mut self, now: Instant, request: Request) {
        let repeats_unanswered = self.waits_since.is_some() && self.last.as_ref() == Some(&request);
        self.waits_since = Some(now);
        if repeats_unanswered {
            self.unreadable = Some("the git server does not answer".to_owned());
        }
        if request.ticket().is_some_and(|ticket| ticket.claimant().is_some()) {
            self.may_have_claim = true;
            self.claimed_at = Some(now);
        }
        self.last = Some(request);
    }
}
