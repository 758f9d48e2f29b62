//! The costs of an event for one service. Less is always better.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The behaviour of a client with an open connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Habit {
    /// Sends requests throughout the event, like a file copy.
    Busy,
    /// Sends its next request after the event, like a connection pool.
    Idle,
    /// Sends nothing, and expects a message after the event, like a subscriber.
    Waiting,
}

/// A half of the minute in which a cable is loose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Half {
    First,
    Second,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Cost {
    /// A connection is reset, or hangs.
    Lost(Habit),
    /// A connection is lost, and its client is not told.
    Hung(Habit),
    /// A connection continues on a former owner, although all clients must use the same host.
    Stranded,
    /// A new client gives up.
    Unserved,
    /// One of 120 new connections fails. Its client does not retry.
    Failed(Half),
    /// Another host begins to answer ARP requests for the VIP.
    Move,
    /// A hook or a `notify` script runs.
    Hook,
    /// Two hosts answer for the VIP at the end, or at any time for a single-instance service.
    SplitBrain,
}

impl fmt::Display for Habit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Busy => "busy",
            Self::Idle => "idle",
            Self::Waiting => "waiting",
        })
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost(habit) => write!(f, "{habit} lost"),
            Self::Hung(habit) => write!(f, "{habit} hung"),
            Self::Stranded => f.write_str("stranded"),
            Self::Unserved => f.write_str("new unserved"),
            Self::Failed(Half::First) => f.write_str("failed early"),
            Self::Failed(Half::Second) => f.write_str("failed late"),
            Self::Move => f.write_str("moves"),
            Self::Hook => f.write_str("hooks"),
            Self::SplitBrain => f.write_str("split brain"),
        }
    }
}

/// Has an entry for each time that a cost arose.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Counts(Vec<Cost>);

impl Counts {
    pub(crate) fn add(&mut self, cost: Cost, count: usize) {
        self.0.extend(std::iter::repeat_n(cost, count));
    }

    pub(crate) fn of(&self, cost: Cost) -> usize {
        self.0.iter().filter(|entry| **entry == cost).count()
    }

    /// The counts above zero.
    pub(crate) fn totals(&self) -> BTreeMap<Cost, usize> {
        self.0.iter().map(|&cost| (cost, self.of(cost))).collect()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("nothing");
        }
        let totals = self.totals();
        let parts: Vec<_> = totals.iter().map(|(cost, count)| format!("{cost} {count}")).collect();
        f.write_str(&parts.join(", "))
    }
}
