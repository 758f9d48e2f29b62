//! Defines the inputs about the ticket of a two-node cluster, and the times of its requests.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use rendezvip_lease::{Found, Request};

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
