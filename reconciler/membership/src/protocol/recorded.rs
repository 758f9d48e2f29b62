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

use super::Protocol;
use crate::rule::Rule;
use crate::tag::{Tag, tag_of};
use crate::view::Configuration;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// How long the first view waits for the recorded voters. With an empty disk, it waits until the
/// agent has read them, or failed to.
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

/// The recorded voters, as far as this node knows them.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct RecordedVoters {
    is_awaited: bool,
    pub(super) voters: Option<Configuration>,
}

impl Protocol {
    /// Sets what the agent has read from the status branch.
    pub fn set_recorded(&mut self, recorded: Recorded) {
        self.recorded.is_awaited = recorded == Recorded::Awaited;
        if let Recorded::Voters(voters) = recorded {
            self.recorded.voters =
                voters.filter(|voters| voters.is_sound() && self.lease.is_none());
            // The recorded voters admit this node once it hears a majority of them.
            self.track_peers();
        }
    }

    /// Must the first view wait for the recorded voters?
    pub(super) fn awaits_recorded(&self, now: Instant) -> bool {
        let may_wait = self.disk.configuration.is_none() || now < self.recorded_due();
        let is_first_view = self.current.view.is_none() && self.leased_peers(now).next().is_none();
        self.recorded.is_awaited
            && may_wait
            && is_first_view
            && self.enforces(Rule::RecordedVotersGoOn)
    }

    /// Is a node without a lease still reading the recorded voters?
    pub(super) const fn is_reading_recorded(&self) -> bool {
        self.recorded.is_awaited && self.lease.is_none()
    }

    /// The end of [`READ_TIMEOUT`].
    pub(super) fn recorded_due(&self) -> Instant {
        self.incarnation.boot + READ_TIMEOUT
    }

    /// Later voters on the status branch that keep this node from continuing with its own, or from
    /// forming a cluster.
    pub fn superseded_by(&self, now: Instant) -> Option<&Configuration> {
        let is_superseded = match &self.disk.configuration {
            Some(disk) => self.is_superseded(now, disk),
            None => self.is_run_elsewhere(now),
        };
        if is_superseded { self.recorded.voters.as_ref() } else { None }
    }

    /// The tag of the voters that this node reports to have on disk. If the recorded voters
    /// supersede its own, it reports the recorded ones, so that no peer counts on its vote for an
    /// outdated view.
    pub(super) fn disk_tag_to_report(&self, now: Instant) -> Option<Tag> {
        if self.disk.configuration.is_some()
            && let Some(later) = self.superseded_by(now)
        {
            return Some(tag_of(later));
        }
        self.disk.stored_tag.or(self.provisional_tag())
    }

    /// Whether the status branch records later voters than `configuration` that may still run. Only
    /// a peer with a lease under earlier voters disproves that.
    ///
    /// Recorded voters that report empty disks do not: one node that kept its disk could revive
    /// their cluster, or even later voters may run that the branch does not name yet.
    pub(super) fn is_superseded(&self, now: Instant, configuration: &Configuration) -> bool {
        let recorded =
            self.recorded.voters.as_ref().filter(|voters| voters.number > configuration.number);
        let Some(recorded) = recorded else { return false };
        let mut disks = self.disks_with_a_lease(now);
        self.enforces(Rule::RecordedVotersGoOn) && !disks.any(|tag| tag.number < recorded.number)
    }

    /// Whether the recorded voters may run where this node does not hear them. A node with an empty
    /// disk then adopts no other voters, and forms no cluster.
    pub(super) fn is_run_elsewhere(&self, now: Instant) -> bool {
        let are_out_of_reach = self
            .recorded
            .voters
            .as_ref()
            .is_some_and(|voters| !voters.majority(|name| self.has_fresh_report(now, name)));
        are_out_of_reach
            && self.disks_with_a_lease(now).next().is_none()
            && self.enforces(Rule::RecordedVotersGoOn)
    }

    fn disks_with_a_lease(&self, now: Instant) -> impl Iterator<Item = Tag> {
        let leased = self
            .peers
            .iter()
            .filter(move |(name, peer)| peer.is_leased() && self.has_fresh_report(now, name));
        leased.filter_map(|(_, peer)| peer.reported.disk)
    }

    /// Whether the node's last report describes its present disk. A late datagram does not, nor the
    /// goodbye of a dead daemon.
    fn has_fresh_report(&self, now: Instant, name: &NodeName) -> bool {
        self.is_present(now, name)
            && self.peers.get(name).is_none_or(|peer| peer.echo_until > Some(now))
    }
}
