//! The ticket of a pair: a commit on the git server that says who has won the tie, and this node's knowledge of it.
//!
//! In: answers of the git server, the serial number that the peer has seen. Out: the latest [`Ticket`], and when to ask again. Not here:
//! which ticket to write (`protocol`), git (`agent`).
//!
//! A write names the commit that it replaces, and the server refuses it if the branch has another one. Writes and answers may be
//! late or lost, and a read may show any earlier ticket.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::view::Configuration;
use crate::name::NodeName;
use crate::revision::CommitHash;
use crate::time::Instant;

/// The reason for a ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Purpose {
    /// The writer claims it, because its peer does not acknowledge it.
    PeerIsSilent,
    /// The writer claims it, because its peer stops.
    PeerStops,
    /// Free: the writer gives it back.
    Release,
    /// Free: the writer measures a push.
    Trial,
    /// Free: the voters agree, and the branch has no ticket for them.
    Renewal,
}

/// The content of one commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// Higher than that of every ticket that the writer has heard of.
    pub serial: u64,
    /// The only voters for which it counts.
    pub voters: Configuration,
    /// The node that wrote it.
    pub writer: NodeName,
    /// The writer's epoch. Together with the serial number it identifies an attempt.
    pub epoch: u64,
    /// The reason.
    pub purpose: Purpose,
}

impl Ticket {
    /// The node that holds it. `None` if it is free.
    pub fn holder(&self) -> Option<&NodeName> {
        matches!(self.purpose, Purpose::PeerIsSilent | Purpose::PeerStops).then_some(&self.writer)
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { serial, writer, purpose, voters, .. } = self;
        let peer = voters.current.iter().find(|name| *name != writer).map_or("its peer", NodeName::as_str);
        write!(f, "ticket {serial}: ")?;
        match purpose {
            Purpose::PeerIsSilent => write!(f, "held by {writer}, as {peer} is silent"),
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
    /// Push this ticket if the branch has that commit, or is missing for `None`. Otherwise read the branch.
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
    /// No node of this cluster wrote its newest commit.
    Foreign(CommitHash),
    /// Its newest commit is this ticket.
    Ticket(CommitHash, Ticket),
}

/// An input about the ticket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum News {
    /// The branch after a request, or the reason why the request failed. A write that failed may still take effect.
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
    /// Interval between reads of a pair at rest. Its nodes learn of new tickets from each other's heartbeats.
    pub rest: Duration,
    /// First delay after a request in vain. It doubles up to `look`.
    pub pause: Duration,
    /// Interval between trials.
    pub trial: Duration,
    /// A request without an answer is repeated after this time.
    pub limit: Duration,
    /// The lease allows for one and a half pushes and this.
    pub margin: Duration,
    /// The longest lease.
    pub longest: Duration,
}

impl TicketTimes {
    /// The time after which a node that still waits for an answer reports that it is not armed.
    pub fn overdue(push: Duration) -> Duration {
        Duration::from_secs(1) + push * 2
    }
}

impl Default for TicketTimes {
    fn default() -> Self {
        let (seconds, quarter) = (Duration::from_secs, Duration::from_millis(250));
        let (look, trial, limit, longest) = (seconds(10), seconds(3_600), seconds(15), seconds(10));
        Self { look, rest: seconds(120), pause: quarter, trial, limit, margin: quarter, longest }
    }
}

/// The branch as this node knows it.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Branch {
    /// The latest ticket that this node has read or written.
    known: Option<(CommitHash, Ticket)>,
    /// The highest serial number that it has heard of, and whether its disk lacks that.
    highest: u64,
    is_unsaved: bool,
    /// The last answer showed no ticket, or an earlier one: its commit, if the branch exists.
    pub behind: Option<Option<CommitHash>>,
    /// The last request, and its time until the answer comes.
    last: Option<Request>,
    waits_since: Option<Instant>,
    next_at: Instant,
    pause: Duration,
    /// No answer has shown the branch since a claim left.
    pub may_have_claim: bool,
    /// When the last claim left. The model check has one interval between reads, so this is no part of its states.
    #[serde(skip)]
    claimed_at: Option<Instant>,
    pub trial_at: Instant,
    /// The time that a push takes.
    pub push: Option<Duration>,
    /// Why the last read failed, and the last write.
    unreadable: Option<String>,
    pub refused: Option<String>,
}

impl Branch {
    /// The latest ticket, unless this node has heard of a later one.
    pub fn current(&self) -> Option<(CommitHash, &Ticket)> {
        let (commit, ticket) = self.known.as_ref()?;
        (ticket.serial >= self.highest).then_some((*commit, ticket))
    }

    pub const fn highest(&self) -> u64 {
        self.highest
    }

    /// Why the last request of a kind failed.
    pub fn failure(&self) -> Option<&String> {
        self.unreadable.as_ref().or(self.refused.as_ref())
    }

    /// Whether a request takes far longer than usual.
    pub fn is_overdue(&self, now: Instant) -> bool {
        self.waits_since.zip(self.push).is_some_and(|(since, push)| now >= since + TicketTimes::overdue(push))
    }

    /// The ticket has moved to another branch, which is missing as far as this node knows.
    pub const fn start_over(&mut self) {
        self.behind = Some(None);
        self.hurry();
    }

    /// The highest serial number, if it changed.
    pub fn take_unsaved(&mut self) -> Option<u64> {
        std::mem::take(&mut self.is_unsaved).then_some(self.highest)
    }

    /// A ticket with this serial number exists.
    pub fn hear_of(&mut self, serial: u64) {
        if serial > self.highest {
            (self.highest, self.is_unsaved) = (serial, true);
            self.hurry();
        }
    }

    /// Makes the next request at once.
    pub const fn hurry(&mut self) {
        (self.next_at, self.pause) = (Instant::ZERO, Duration::ZERO);
    }

    /// Takes in an answer. `is_awaited`: this node waits for another ticket than the latest one.
    pub fn answered(
        &mut self,
        now: Instant,
        (request, found): (Request, Result<Found, String>),
        times: &TicketTimes,
        is_awaited: bool,
    ) {
        // A claim cuts the request before it short.
        let since = self.waits_since.take_if(|_| self.last.as_ref() == Some(&request));
        let is_taken = matches!(&found, Ok(Found::Ticket(_, ticket)) if Some(ticket) == request.ticket());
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
            // A claim may have waited for a broken network.
            if request.ticket().is_some_and(|ticket| ticket.holder().is_none()) || self.push.is_none() {
                self.measure(now.since(since));
                self.trial_at = now + times.trial;
            }
        }
        let is_open = self.failure().is_some() || self.behind.is_some() || self.current().is_none();
        let is_over = !is_open && (is_taken || !is_awaited);
        self.pause = if is_over { Duration::ZERO } else { (self.pause * 2).clamp(times.pause, times.look) };
        self.next_at = now + if is_over { times.look } else { self.pause };
    }

    fn see(&mut self, found: Found) {
        self.unreadable = None;
        self.behind = match found {
            Found::Ticket(commit, ticket) if ticket.serial >= self.highest => {
                self.is_unsaved |= ticket.serial > self.highest;
                (self.highest, self.known) = (ticket.serial, Some((commit, ticket)));
                None
            }
            Found::Ticket(commit, _) | Found::Foreign(commit) => Some(Some(commit)),
            Found::Missing => Some(None),
        };
    }

    /// Small changes are ignored, because each new figure is a commit on the status branch.
    fn measure(&mut self, took: Duration) {
        if self.push.is_none_or(|push| took > push + push / 8 || took < push * 2 / 3) {
            self.push = Some(took);
        }
    }

    /// When `wanted` is due. A new ticket is due at once, and a new claim waits for no answer.
    pub fn due(&self, wanted: &Request, times: &TicketTimes) -> Instant {
        let new = wanted.ticket().filter(|ticket| self.last.as_ref().and_then(Request::ticket) != Some(*ticket));
        match (new, self.waits_since) {
            (Some(ticket), _) if ticket.holder().is_some() => Instant::ZERO,
            (_, Some(since)) => since + times.limit,
            (Some(_), None) => Instant::ZERO,
            (None, None) => self.next_at,
        }
    }

    /// When a node that neither wants nor holds the ticket reads it next. The node waits longer only if the last answer showed a free
    /// ticket, and no claim of its own may still arrive at the server.
    pub fn read_due_at_rest(&self, times: &TicketTimes) -> Instant {
        let due = self.due(&Request::Read, times);
        let is_free = self.current().is_some_and(|(_, ticket)| ticket.holder().is_none());
        let is_routine = self.waits_since.is_none() && self.pause.is_zero() && due != Instant::ZERO;
        let has_claimed_lately = self.claimed_at.is_some_and(|at| due < at + times.rest);
        if is_free && is_routine && !has_claimed_lately { due + times.rest.saturating_sub(times.look) } else { due }
    }

    /// This request leaves now.
    pub fn ask(&mut self, now: Instant, request: Request) {
        if self.waits_since.replace(now).is_some() && self.last.as_ref() == Some(&request) {
            self.unreadable = Some("the git server does not answer".to_owned());
        }
        if request.ticket().is_some_and(|ticket| ticket.holder().is_some()) {
            self.may_have_claim = true;
            self.claimed_at = Some(now);
        }
        self.last = Some(request);
    }
}
