//! Lets a commit wait if it changes so many node addresses that the quorum depends on them.
//!
//! A node sends its heartbeats to the new addresses as soon as it loads a commit. So it loads such
//! a commit only after the agent has confirmed that enough hosts have those addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::rollout::Order;
use super::{Load, Source};
use rendezvip_manifest::desired::Desired;
use rendezvip_status::rollout::Waiting;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::Revision;

/// The reason that the status gives for this wait.
const ADDRESS_WAIT: &str = "until a majority of the hosts have their new addresses";

/// The state of the check of new addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum AddressCheck {
    /// Commits never wait for addresses, because the caller cannot check any hosts.
    #[default]
    Off,
    /// No generation is confirmed.
    Required,
    /// The hosts have the addresses of this generation.
    Confirmed(Digest),
}

/// A commit that waits for new addresses.
#[derive(Debug)]
pub struct Renumbering {
    /// The commit.
    pub revision: Revision,
    /// The old and the new address of each node that gets another one.
    pub moved: BTreeMap<NodeName, (IpAddr, IpAddr)>,
    /// The number of nodes that the quorum can do without.
    pub dispensable: usize,
}

impl Source {
    /// Lets renumberings wait for [`Self::confirm_addresses`].
    #[must_use]
    pub const fn checking_addresses(mut self) -> Self {
        self.pending.address_check = AddressCheck::Required;
        self
    }

    /// The newest revision, if it waits for new addresses.
    pub fn renumbering(&self) -> Option<Renumbering> {
        let load = &self.pending.candidate.as_ref()?.load;
        self.renumbering_in(&load.revision, &load.desired)
    }

    /// Whether the newest revision waits for new addresses while the status names another reason.
    pub fn has_hidden_address_wait(&self) -> bool {
        let Some(candidate) = &self.pending.candidate else { return false };
        let names_addresses = candidate.waiting.held.as_deref() == Some(ADDRESS_WAIT);
        !names_addresses && self.renumbering().is_some()
    }

    /// Enough hosts have the addresses in the newest revision.
    pub fn confirm_addresses(&mut self) -> Option<Load> {
        let digest = self.pending.candidate.as_ref()?.load.desired.digest;
        self.pending.address_check = AddressCheck::Confirmed(digest);
        self.reconsider_candidate()
    }

    /// The address changes for which `next` has to wait. `None` if a majority keeps its addresses,
    /// or the revision needs no check.
    pub(super) fn renumbering_in(
        &self,
        revision: &Revision,
        next: &Desired,
    ) -> Option<Renumbering> {
        let check = self.pending.address_check;
        let is_confirmed = check == AddressCheck::Confirmed(next.digest);
        // The cluster runs these manifests already, or this node has loaded them.
        let is_in_use = [self.pending.in_force, self.loaded_digest()].contains(&Some(next.digest));
        let is_passed_by_operator =
            matches!(&self.pending.order, Some(Order::Pass(passed)) if passed == revision);
        if check == AddressCheck::Off || is_confirmed || is_in_use || is_passed_by_operator {
            return None;
        }
        // Compare with the last revision that took effect here. A loaded one may never do so.
        let running = self.nodes_of(&self.activated.as_ref()?.desired);
        let mut moved = BTreeMap::new();
        for (name, old) in running {
            if let Some(new) = next.nodes.get(name)
                && new.address.ip() != old.address.ip()
            {
                moved.insert(name.clone(), (old.address.ip(), new.address.ip()));
            }
        }
        let dispensable = running.len().saturating_sub(1) / 2;
        if moved.len() <= dispensable {
            return None;
        }
        Some(Renumbering { revision: revision.clone(), moved, dispensable })
    }

    pub(super) fn waiting_for_addresses(&self, load: &Load) -> Option<Waiting> {
        let Renumbering { revision, .. } = self.renumbering_in(&load.revision, &load.desired)?;
        Some(Waiting { revision, held: Some(ADDRESS_WAIT.to_owned()), clusters: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::revision;
    use crate::samples::{manifests, read, seen, started};
    use rendezvip_types::time::Instant;

    /// A source that has read a commit with new addresses for this many of three nodes.
    fn renumbered(nodes: u8) -> Source {
        let mut next = manifests(2, "");
        for (node, last) in next.nodes.values_mut().zip(1..=nodes) {
            node.address.set_ip([10, 0, 9, last].into());
        }
        let mut source = started(1, &manifests(1, "")).checking_addresses();
        read(&mut source, revision(2), &next);
        source.handle_peer_revisions(Instant::ZERO, [(&revision(2), next.digest)].into_iter());
        source
    }

    #[test]
    fn renumbered_majority_needs_confirmation() {
        assert_eq!([1, 2, 3].map(|nodes| renumbered(nodes).waits()), [false, true, true]);
        assert!(renumbered(3).confirm_addresses().is_some());
        assert!(renumbered(3).order(Some(Order::Pass(revision(2)))).is_some());
    }

    #[test]
    fn hold_hides_the_address_wait() {
        let mut source = renumbered(3);
        assert!(!source.has_hidden_address_wait());
        source.order(Some(Order::Hold(String::new())));
        assert!(source.has_hidden_address_wait());
        source.confirm_addresses();
        assert!(!source.has_hidden_address_wait());
    }

    #[test]
    fn running_renumbering_is_read_again() {
        let mut source = renumbered(3);
        let next = renumbered(3).confirm_addresses().unwrap().desired;
        let mut held = manifests(3, "");
        held.cluster.rollout.hold = true;
        read(&mut source, revision(3), &held);
        let now = Instant::ZERO;
        for is_running in [false, true] {
            source.handle_peer_revisions(now, [(&revision(2), next.digest)].into_iter());
            let attempt = source.poll(now).unwrap();
            let load = source.observe(now, attempt.id, seen(revision(2), &next));
            assert_eq!(load.is_some(), is_running);
            source.cluster_runs(next.digest);
        }
    }
}
