//! Recognises a check that fails on several nodes for one cause, such as a silent provider.
//!
//! Each node runs its checks at its own times. So for a moment one node seems healthier than
//! another, both when the cause begins and when it ends. A node therefore tells its peers of the
//! first failed run, before `fall` makes the check fail. An owner does not yield to such a peer
//! until the difference has lasted. A peer without a failed run gets the VIPs at once.

use std::collections::BTreeMap;

use crate::event::CheckTimes;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

/// Maximum number of checks that are tracked at one time, so that the message fits in a heartbeat.
const MAX_CHECKS: usize = 32;

/// A message names a check by this number of bytes from the digest of its name.
const TAG_LENGTH: usize = 4;

/// A check that has had a failed run on this node.
#[derive(Debug)]
struct FailedCheck {
    tag: [u8; TAG_LENGTH],
    times: CheckTimes,
    /// Until this time the failed run is recent, and heartbeats report it.
    recent_until: Instant,
    /// The peers that had a failed run at the same time, and until when each counts as failing.
    shared_with: BTreeMap<NodeName, Instant>,
}

#[derive(Debug, Default)]
pub(super) struct SharedFailures {
    own: BTreeMap<CheckName, FailedCheck>,
    /// The message in the last heartbeat of each peer that had one.
    reports: BTreeMap<NodeName, Vec<u8>>,
}

impl SharedFailures {
    /// Notes a failed run of a check that passed until now. Returns whether that is news to peers.
    pub(crate) fn note_failed_run(
        &mut self,
        now: Instant,
        check: CheckName,
        times: CheckTimes,
    ) -> bool {
        let is_new = !self.own.contains_key(&check);
        if is_new && self.own.len() >= MAX_CHECKS {
            return false;
        }
        let digest = Digest::of(check.to_string().as_bytes());
        let failure = FailedCheck {
            tag: std::array::from_fn(|index| digest.0[index]),
            times,
            recent_until: now + times.next_result,
            shared_with: BTreeMap::new(),
        };
        self.own.insert(check, failure);
        is_new
    }

    /// The message that lists the checks with a recent failed run.
    pub(crate) fn message(&self, now: Instant) -> Option<Vec<u8>> {
        let recent = self.own.values().filter(|failure| now < failure.recent_until);
        let tags: Vec<u8> = recent.flat_map(|failure| failure.tag).collect();
        if tags.is_empty() { None } else { Some(Kind::FailedRuns.message(&tags)) }
    }

    /// Reads the message of a heartbeat, which may have none.
    pub(crate) fn receive(&mut self, from: &NodeName, content: Option<&[u8]>) {
        match content {
            Some(tags) => self.reports.insert(from.clone(), tags.to_vec()),
            None => self.reports.remove(from),
        };
    }

    /// Decides which peers share each failure. Returns whether a failure that was shared has turned
    /// out to be this node's own.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        fails_here: impl Fn(&CheckName) -> bool,
        fails_at: impl Fn(&NodeName, &CheckName) -> bool,
    ) -> bool {
        let mut has_own_failure = false;
        for (check, failure) in &mut self.own {
            if !fails_here(check) {
                failure.shared_with.clear();
                continue;
            }
            for (peer, tags) in &self.reports {
                let has_failed_run = tags.chunks(TAG_LENGTH).any(|tag| tag == failure.tag);
                if has_failed_run && now < failure.recent_until {
                    // The cause may end before the peer's check fails. This node then needs `rise`
                    // runs to catch up.
                    failure.shared_with.entry(peer.clone()).or_insert(now + failure.times.recovery);
                }
            }
            for (peer, until) in &mut failure.shared_with {
                if fails_at(peer, check) {
                    // Both nodes need `rise` runs now, so the peer can be only one run ahead.
                    *until = now + failure.times.next_result;
                }
            }
            let was_shared = !failure.shared_with.is_empty();
            failure.shared_with.retain(|_, until| now < *until);
            has_own_failure |= was_shared && failure.shared_with.is_empty();
        }
        self.own.retain(|_, failure| now < failure.recent_until || !failure.shared_with.is_empty());
        has_own_failure
    }

    pub(crate) fn is_shared(&self, check: &CheckName) -> bool {
        self.own.get(check).is_some_and(|failure| !failure.shared_with.is_empty())
    }

    pub(crate) fn shared_with(&self, peer: &NodeName) -> impl Iterator<Item = &CheckName> {
        let shared = self.own.iter().filter(|(_, failure)| failure.shared_with.contains_key(peer));
        shared.map(|(check, _)| check)
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.reports.retain(|name, _| is_peer(name));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fixture::at;

    /// The peer reports failed runs all the time, but its check never fails.
    #[test]
    fn flaky_peer_delays_only_once() {
        let check: CheckName = "web".parse().unwrap();
        let times = CheckTimes::new(Duration::from_secs(1), Duration::from_millis(500), 3);
        let mut failures = SharedFailures::default();
        failures.note_failed_run(at(0), check.clone(), times);
        let message = failures.message(at(0)).unwrap();
        failures.receive(&"peer".parse().unwrap(), Kind::FailedRuns.content(&message));
        for (millis, is_shared) in [(0, true), (3_499, true), (3_500, false), (3_600, false)] {
            failures.update(at(millis), |_| true, |_, _| false);
            assert_eq!(failures.is_shared(&check), is_shared, "after {millis} ms");
        }
    }
}
