//! Keeps a node from reviving an outdated cluster, using the voters that the status branch records.
//!
//! After an operator has formed the cluster from the nodes that were left, the others remember
//! voters that no longer count, and an empty disk remembers none. Behind a partition they would
//! continue with the old voters, or form a second cluster.
//!
//! Recorded voters only ever keep a node from reviving a cluster, never from joining one that runs,
//! and a node with a lease forgets them. So wrong ones cost a running cluster nothing.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Agreement, Configuration, Peer, Rule, Tag};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// How long the first view waits for the recorded voters. With an empty disk, it waits until the
/// caller has read them, or failed to.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The voters according to the status branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recorded {
    /// The agent is reading the branch.
    Awaited,
    /// The branch cannot be read. What was read earlier still holds.
    Unreadable,
    /// The latest voters, if the branch names any.
    Voters(Option<Configuration>),
}

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct RecordedVoters {
    is_awaited: bool,
    voters: Option<Configuration>,
}

impl RecordedVoters {
    pub(crate) fn forget(&mut self) {
        self.voters = None;
    }
}

impl Agreement {
    /// Sets what the caller has read from the status branch.
    pub fn set_recorded(&mut self, recorded: Recorded) {
        self.recorded.is_awaited = recorded == Recorded::Awaited;
        if let Recorded::Voters(voters) = recorded {
            self.recorded.voters = voters.filter(|it| it.is_sound() && self.lease().is_none());
            // The recorded voters admit this node once it hears a majority of them.
            self.track_peers();
        }
    }

    /// The recorded voters, until this node has a lease.
    pub const fn recorded_voters(&self) -> Option<&Configuration> {
        self.recorded.voters.as_ref()
    }

    /// Whether a node without a lease is still reading the recorded voters.
    pub const fn is_reading_recorded(&self) -> bool {
        self.recorded.is_awaited && self.lease().is_none()
    }

    /// The end of the wait, if the first view must wait for the recorded voters.
    pub fn recorded_awaited_until(&self, now: Instant) -> Option<Instant> {
        let due = self.boot() + READ_TIMEOUT;
        let must_wait = self.recorded.is_awaited
            && (self.voters_on_disk().is_none() || now < due)
            && self.accepted().is_none()
            && !self.reachable_peers(now).any(Peer::is_leased);
        (must_wait && self.enforces(Rule::RecordedVotersGoOn)).then_some(due)
    }

    /// Later voters on the status branch that keep this node from continuing with its own, or from
    /// forming a cluster.
    pub fn superseded_by(&self, now: Instant) -> Option<&Configuration> {
        let recorded = self.recorded_voters()?;
        let is_binding = match self.voters_on_disk() {
            Some(disk) => self.is_superseded(now, disk),
            None => self.is_run_elsewhere(now),
        };
        is_binding.then_some(recorded)
    }

    /// Whether the status branch records later voters than these that may still run. Only a peer
    /// with a lease under earlier voters disproves that.
    ///
    /// Recorded voters that report empty disks do not: one node that kept its disk could revive
    /// their cluster, or even later voters may run that the branch does not name yet.
    pub fn is_superseded(&self, now: Instant, voters: &Configuration) -> bool {
        let Some(recorded) = self.recorded_voters() else { return false };
        recorded.number > voters.number
            && self.enforces(Rule::RecordedVotersGoOn)
            && !self.disks_with_a_lease(now).any(|tag| tag.number < recorded.number)
    }

    /// Whether the recorded voters may run where this node does not hear them. A node with an empty
    /// disk then adopts no other voters, and forms no cluster.
    pub(crate) fn is_run_elsewhere(&self, now: Instant) -> bool {
        let Some(recorded) = self.recorded_voters() else { return false };
        !recorded.majority(|name| self.has_fresh_report(now, name))
            && self.disks_with_a_lease(now).next().is_none()
            && self.enforces(Rule::RecordedVotersGoOn)
    }

    fn disks_with_a_lease(&self, now: Instant) -> impl Iterator<Item = Tag> {
        let leased = self.peers().values().filter(|peer| peer.is_leased());
        let fresh = leased.filter(move |peer| self.has_fresh_report(now, &peer.name));
        fresh.filter_map(|peer| peer.reported.disk)
    }

    /// Whether the node's last report describes its present disk. A late datagram does not, nor the
    /// goodbye of a dead daemon.
    fn has_fresh_report(&self, now: Instant, name: &NodeName) -> bool {
        self.is_present(now, name) && self.peers().get(name).is_none_or(|peer| peer.is_fresh(now))
    }
}
