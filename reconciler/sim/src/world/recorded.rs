//! The status branch, as far as it names the voters.
//!
//! In: views of the nodes. Out: the voters that a node reads there after a while. Not here: what
//! the node makes of them (`lease`).

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Configuration;
use rendezvip_membership::protocol::Protocol;
use rendezvip_types::time::Instant;

use super::{Occurrence, World};
use crate::random::Random;

/// Interval at which a node without an established view reads the branch.
const INTERVAL: Duration = Duration::from_secs(10);

/// The voters on the branch.
pub(super) struct Recorded {
    draws: Random,
    voters: Option<Configuration>,
    /// The number of the latest ones that are there or on their way.
    latest: Option<u64>,
}

impl Recorded {
    pub(crate) fn new(seed: u64) -> Self {
        Self { draws: Random::new(seed, 9), voters: None, latest: None }
    }

    /// Later voters on which all members of this node's view agree.
    pub(crate) fn news(&self, now: Instant, protocol: &Protocol) -> Option<Configuration> {
        let voters = protocol.accepted()?.configuration();
        let is_later = voters.next.is_none() && Some(voters.number) > self.latest;
        (is_later && protocol.is_settled() && protocol.is_established(now)).then(|| voters.clone())
    }

    /// One node writes the status for all, and waits until it has settled.
    pub(crate) fn writing_takes(&mut self, voters: &Configuration) -> Duration {
        self.latest = Some(voters.number);
        Duration::from_millis(self.draws.between(1_000, 4_000))
    }

    pub(crate) fn write(&mut self, voters: Configuration) {
        if self.voters.as_ref().is_none_or(|known| known.number < voters.number) {
            self.voters = Some(voters);
        }
    }
}

impl World {
    pub(super) fn begin_to_read_voters(&mut self, node: usize) {
        self.step(node, Event::Recorded(rendezvip_lease::Recorded::Awaited));
        let since = self.machines[node].up_since;
        let takes = Duration::from_millis(self.recorded.draws.between(100, 1_500));
        self.after(takes, Occurrence::ReadVoters { node, since });
    }

    pub(super) fn read_voters(&mut self, node: usize, since: Instant) {
        let machine = &self.machines[node];
        let Some(engine) = machine.engine.as_ref().filter(|_| machine.up_since == since) else {
            return;
        };
        let is_first = self.now < since + INTERVAL;
        let reads = is_first || !engine.protocol().is_established(machine.local(self.now));
        let recorded = if machine.git_away {
            rendezvip_lease::Recorded::Unreadable
        } else {
            rendezvip_lease::Recorded::Voters(self.recorded.voters.clone())
        };
        if reads {
            self.step(node, Event::Recorded(recorded));
        }
        self.after(INTERVAL, Occurrence::ReadVoters { node, since });
    }
}
