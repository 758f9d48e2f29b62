//! Finds out whether the hosts have the addresses that a waiting commit gives their nodes. Each
//! node looks at its own host, and tells its peers by a note in its record.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use nix::ifaddrs::getifaddrs;

use rendezvip_engine::report::Report;
use rendezvip_source::renumbering::Renumbering;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

/// A node that has just started receives from all running peers within this time. A peer that
/// stays silent may already have moved to its new address.
const SILENCE: Duration = Duration::from_secs(5);

/// The note of a host that has its old address and lacks the new one. A host with neither, as
/// behind NAT, gains nothing from the old commit.
pub(crate) fn note(me: &NodeName, renumbering: &Renumbering) -> Option<Note> {
    let (old, new) = renumbering.moved.get(me)?;
    let mut here: Vec<IpAddr> = Vec::new();
    for address in getifaddrs().ok()?.filter_map(|entry| entry.address) {
        here.extend(address.as_sockaddr_in().map(|it| IpAddr::from(it.ip())));
        here.extend(address.as_sockaddr_in6().map(|it| IpAddr::from(it.ip())));
    }
    if here.contains(new) || !here.contains(old) {
        return None;
    }
    let message = format!(
        "the host lacks {new}, its address in {}; add the address, or correct the Node",
        renumbering.revision.short()
    );
    Some(Note::new(Reason::NewAddressMissing, message))
}

/// Watches the commit that waits for new addresses.
#[derive(Debug, Default)]
pub(crate) struct NewAddresses {
    revision: Option<Revision>,
    since: Instant,
    /// The revisions that waited at peers in the last report.
    waiting_at_peers: BTreeSet<String>,
}

impl NewAddresses {
    /// Whether this node can load the commit, and still be part of a quorum.
    pub(crate) fn are_ready(
        &mut self,
        now: Instant,
        renumbering: &Renumbering,
        report: &Report,
    ) -> bool {
        if self.revision.as_ref() != Some(&renumbering.revision) {
            self.revision = Some(renumbering.revision.clone());
            self.since = now;
        }
        if note(&report.node, renumbering).is_some() {
            return false;
        }
        let is_doubtful = |peer: &&NodeName| !self.is_peer_ready(now, peer, report);
        let is_heard = |name: &&NodeName| **name != report.node && !report.missing.contains(name);
        let heard = renumbering.moved.keys().filter(is_heard).filter(is_doubtful).count();
        // A silent node may be off. It must not stand in for a node that the quorum has now.
        let silent = if report.established && heard > 0 {
            report.missing.len()
        } else {
            report.missing.iter().filter(is_doubtful).count()
        };
        heard + silent <= renumbering.dispensable
    }

    /// Whether a valid revision other than `attempted` has begun to wait at a peer. That peer may
    /// need this node to look for its new address.
    pub(crate) fn needs_fetch(&mut self, attempted: Option<&Revision>, report: &Report) -> bool {
        let mut waiting = BTreeSet::new();
        for (name, peer) in &report.nodes {
            if let Some(record) = &peer.record
                && record.attempted != record.revision
                && !record.revision.is_empty()
                && *name != report.node
                && report.note_of(name, &Reason::Stalled).is_none()
            {
                waiting.insert(record.attempted.clone());
            }
        }
        let is_unknown = |label: &String| label.parse::<Revision>().ok().as_ref() != attempted;
        let has_news = waiting.difference(&self.waiting_at_peers).any(is_unknown);
        self.waiting_at_peers = waiting;
        has_news
    }

    fn is_peer_ready(&self, now: Instant, peer: &NodeName, report: &Report) -> bool {
        let Some(known) = report.nodes.get(peer) else { return false };
        if report.missing.contains(peer) {
            return now >= known.heard_at.unwrap_or(self.since) + SILENCE;
        }
        let Some(record) = &known.record else { return now >= self.since + SILENCE };
        record.attempted.parse().ok() == self.revision
            && report.note_of(peer, &Reason::NewAddressMissing).is_none()
    }
}
