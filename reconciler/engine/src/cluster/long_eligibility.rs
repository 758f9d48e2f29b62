//! Carries an eligibility that is too long for one heartbeat in several parts.
//!
//! A peer requests an eligibility until it has it. Each reply carries the next part, so a lost part
//! only causes a delay.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::generations::Commits;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_wire::extension::Kind;

/// Size of a part. A few datagrams of this size leave room for other heartbeats in a socket's
/// default buffer of 208 KiB.
const PART_BYTES: usize = 16 << 10;

/// Maximum number of parts. They hold 65,536 names of the maximum length.
const MAX_PARTS: usize = 1_024;

fn is_long(eligibility: &NodeEligibility) -> bool {
    eligibility.size() > PART_BYTES
}

/// Precedes the bytes of a part.
#[derive(Debug, Serialize, Deserialize)]
struct Header {
    /// The digest of the whole eligibility.
    digest: Digest,
    index: usize,
    count: usize,
}

#[derive(Debug)]
struct Encoded {
    eligibility: Arc<NodeEligibility>,
    digest: Digest,
    bytes: Vec<u8>,
}

/// The parts of one eligibility that have arrived, by index.
#[derive(Debug, Default)]
struct Arriving {
    digest: Digest,
    parts: BTreeMap<usize, Vec<u8>>,
}

#[derive(Debug, Default)]
pub(super) struct LongEligibility {
    /// The last long eligibility that this node sent.
    encoded: Option<Encoded>,
    /// Number of parts sent to each peer. The key `None` stands for multicast.
    sent: BTreeMap<Option<NodeName>, usize>,
    arriving: BTreeMap<NodeName, Arriving>,
    /// This node's eligibility is too long even for [`MAX_PARTS`].
    is_shortened: bool,
}

impl LongEligibility {
    /// Shortens this node's eligibility until the parts can carry it. The last resort
    /// is an empty eligibility, with which the node gets no VIP.
    pub(crate) fn fit(&mut self, eligibility: &mut NodeEligibility, commits: &Commits) {
        let limit = PART_BYTES * MAX_PARTS;
        self.is_shortened = eligibility.size() > limit;
        if !self.is_shortened {
            return;
        }
        // Replace the failing checks with the pools that they rule out, because a pool's name is
        // usually shorter than the names of its checks. Pools in `despite` stay eligible.
        let failing = std::mem::take(&mut eligibility.failing);
        let despite = std::mem::take(&mut eligibility.despite);
        for (name, pool) in commits.pools() {
            if !despite.contains(name) && pool.health.iter().any(|check| failing.contains(check)) {
                eligibility.left_out.insert(name.clone());
            }
        }
        // Without `spare`, pools may fail back early. That is safer than clearing `left_out`, which
        // would put VIPs on a failed service.
        if eligibility.size() > limit {
            eligibility.spare.clear();
        }
        if eligibility.size() > limit {
            *eligibility = NodeEligibility::default();
        }
    }

    /// The note of a node that offers less than it could.
    pub(crate) fn note(&self) -> Option<Note> {
        let message = "not offered: pools with failing checks, because this node's report is too \
                       long; use fewer checks, or shorter names";
        self.is_shortened.then(|| Note::new(Reason::NotOffered, message))
    }

    /// Replaces the long eligibilities in a heartbeat by the next part of the first one. The peer
    /// requests the others again.
    pub(crate) fn split(&mut self, to: Option<&NodeName>, heartbeat: &mut Heartbeat) {
        let Some(first) =
            heartbeat.eligibilities.iter().find(|eligibility| is_long(eligibility)).cloned()
        else {
            return;
        };
        heartbeat.eligibilities.retain(|eligibility| !is_long(eligibility));
        let encoded = match self.encoded.take() {
            Some(last) if Arc::ptr_eq(&last.eligibility, &first) => last,
            _ => {
                let bytes = postcard::to_vec(&first).unwrap_or_default();
                Encoded { eligibility: first, digest: Digest::of(&bytes), bytes }
            }
        };
        let sent = self.sent.entry(to.cloned()).or_default();
        let count = encoded.bytes.len().div_ceil(PART_BYTES).max(1);
        let header = Header { digest: encoded.digest, index: *sent % count, count };
        *sent += 1;
        let mut content = postcard::to_vec(&header).unwrap_or_default();
        content.extend(encoded.bytes.chunks(PART_BYTES).nth(header.index).unwrap_or_default());
        heartbeat.add_extension(Kind::ReportPart, &content);
        self.encoded = Some(encoded);
    }

    /// Reads a part. Returns the eligibility once it is complete, unless this node knows it
    /// already.
    pub(crate) fn receive(
        &mut self,
        from: &NodeName,
        content: &[u8],
        is_known: impl Fn(&Digest) -> bool,
    ) -> Option<NodeEligibility> {
        let (Header { digest, index, count }, bytes) = postcard::take_from_bytes(content).ok()?;
        if is_known(&digest) || index >= count || count > MAX_PARTS || bytes.len() > PART_BYTES {
            return None;
        }
        let arriving = self.arriving.entry(from.clone()).or_default();
        if arriving.digest != digest {
            *arriving = Arriving { digest, parts: BTreeMap::new() };
        }
        arriving.parts.insert(index, bytes.to_vec());
        if arriving.parts.len() < count {
            return None;
        }
        let parts: Vec<Vec<u8>> = self.arriving.remove(from)?.parts.into_values().collect();
        postcard::from_bytes(&parts.concat()).ok()
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.sent.retain(|to, _| to.as_ref().is_none_or(&is_peer));
        self.arriving.retain(|name, _| is_peer(name));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fixture::generation;

    #[test]
    fn lost_parts_only_delay() {
        let failing = (0..400)
            .map(|check| format!("{}{check}", "check.".repeat(40)).parse().unwrap())
            .collect();
        let report = Arc::new(NodeEligibility { failing, ..NodeEligibility::default() });
        let (peer, mut here, mut there) =
            (NodeName::new("a").unwrap(), LongEligibility::default(), LongEligibility::default());
        let arrived = (0..20).find_map(|number| {
            let mut heartbeat = Heartbeat {
                eligibilities: vec![Arc::default(), report.clone()],
                ..Heartbeat::default()
            };
            there.split(Some(&peer), &mut heartbeat);
            assert!(
                heartbeat.to_bytes().len() < PART_BYTES + 200 && heartbeat.eligibilities.len() == 1
            );
            let content = Kind::ReportPart.content(&heartbeat.gossip[0]).filter(|_| number != 2)?;
            Some((number, here.receive(&peer, content, |_| false)?))
        });
        assert_eq!(arrived, Some((2 + report.size().div_ceil(PART_BYTES), (*report).clone())));
    }

    #[test]
    fn oversized_report_names_pools_instead() {
        let generation = generation("addresses: [10.99.0.100], health: [web]");
        let commits = Commits::new(&generation, &generation);
        let long_name = |check| format!("{}{check}", "check.".repeat(40));
        let names = (0..70_000).map(long_name).chain(["web".to_owned()]);
        let failing = names.map(|name| name.parse().unwrap()).collect();
        let mut report = NodeEligibility { failing, ..NodeEligibility::default() };
        let mut parts = LongEligibility::default();
        parts.fit(&mut report, &commits);
        assert!(report.failing.is_empty() && parts.note().is_some());
        assert_eq!(report.left_out, ["web".parse().unwrap()].into());
    }

    proptest! {
        #[test]
        fn arbitrary_parts_are_harmless(index: usize, count in 0..3_usize, bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let (peer, mut parts) = (NodeName::new("a").unwrap(), LongEligibility::default());
            for index in [index, 0, 1] {
                let header = postcard::to_vec(&Header { digest: Digest::default(), index, count }).unwrap();
                parts.receive(&peer, &[&header[..], &bytes].concat(), |_| false);
            }
            parts.receive(&peer, &bytes, |_| false);
            prop_assert!(parts.arriving.values().all(|arriving| arriving.parts.len() < MAX_PARTS));
        }
    }
}
