//! Finds out whether the hosts have the addresses that a waiting commit gives their nodes. Each
//! node looks at its own host, and tells its peers by a note in its record.

use std::net::IpAddr;
use std::time::Duration;

use nix::ifaddrs::getifaddrs;

use rendezvip_core::engine::report::Report;
use rendezvip_core::name::NodeName;
use rendezvip_core::note::{Note, Reason};
use rendezvip_core::revision::Revision;
use rendezvip_core::source::renumbering::Renumbering;
use rendezvip_core::time::Instant;

/// A node that has just started receives from all running peers within this time. A peer that
/// stays silent may already have moved to its new address.
const SILENCE: Duration = Duration::from_secs(5);

/// The note of a host that has its old address and lacks the new one. A host with neither, as
/// behind NAT, gains nothing from the old commit.
pub fn note(me: &NodeName, renumbering: &Renumbering) -> Option<Note> {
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
pub struct NewAddresses {
    revision: Option<Revision>,
    since: Instant,
}

impl NewAddresses {
    /// Whether this node can load the commit, and still be part of a quorum.
    pub fn are_ready(&mut self, now: Instant, renumbering: &Renumbering, report: &Report) -> bool {
        if self.revision.as_ref() != Some(&renumbering.revision) {
            self.revision = Some(renumbering.revision.clone());
            self.since = now;
        }
        if note(&report.node, renumbering).is_some() {
            return false;
        }
        let peers = renumbering.moved.keys().filter(|name| **name != report.node);
        let doubtful = peers.filter(|peer| !self.is_peer_ready(now, peer, report));
        doubtful.count() <= renumbering.dispensable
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
