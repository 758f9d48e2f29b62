//! Records whether the client packets that this node forwards (*copies*) reach each peer, and words
//! the notes for operators. A *path* leads to one peer, in one address family.
//!
//! The findings are saved on disk, and are part of the node's record and of the status.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::words;

/// Maximum length of the peers' names in a record, which has to fit in a datagram.
const MAX_NAMES: usize = 512;

const BYPASSED: &str = "open connections may end when a Service or a VIP with `attach: none` \
    moves: a tc or eBPF program may take packets before netfilter; use kube-proxy, or set \
    `handover: {linger: 0s}` and avoid `spread`";

/// An address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Family {
    /// IPv4.
    #[serde(rename = "IPv4")]
    V4,
    /// IPv6.
    #[serde(rename = "IPv6")]
    V6,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// The family of an address.
    pub const fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// `IPv4` or `IPv6`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }
}

words! {
    /// The reason why a probe does not leave its host.
    pub enum Obstacle {
        /// The kernel cannot copy packets. This obstacle needs no further proof.
        Modules = "modules",
        /// The copy has no route to its next hop.
        Routing = "routing",
        /// A packet filter drops the copy.
        Firewall = "firewall",
    }
}

words! {
    /// The state of a path that has been used.
    pub enum PathState {
        /// Copies have arrived.
        Works = "works",
        /// The packets of an operator's test were lost.
        Doubtful = "doubtful",
        /// Copies were lost on a path that had worked. The node avoids it for a while.
        Interrupted = "interrupted",
        /// Copies were lost on an unused path, or in a retry. The node avoids it for a while.
        Blocked = "blocked",
        /// Copies were lost some time ago. The node uses the path again while the peer can count.
        Retrying = "retrying",
    }
}

impl PathState {
    /// Whether the node sends no copies on the path.
    pub const fn is_avoided(&self) -> bool {
        matches!(self, Self::Interrupted | Self::Blocked)
    }
}

/// Everything that one node has seen of its paths. The fields are frozen between versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The obstacles that the last probes met on this host.
    pub obstacles: BTreeMap<Family, Obstacle>,
    /// Whether a program may take the packets of VIPs with `attach: none` before netfilter.
    pub bypassed: bool,
    /// The paths by their receiver.
    pub paths: BTreeMap<NodeName, BTreeMap<Family, PathState>>,
}

impl Findings {
    /// The state of a path, if it has been used.
    pub fn path(&self, to: &NodeName, family: Family) -> Option<&PathState> {
        self.paths.get(to)?.get(&family)
    }

    /// Whether the kernel cannot copy packets of this family.
    pub fn lacks_modules(&self, family: Family) -> bool {
        self.obstacles.get(&family) == Some(&Obstacle::Modules)
    }

    /// Whether the node sends a peer no copies, and resets that peer's connections instead.
    pub fn avoids(&self, to: &NodeName, family: Family) -> bool {
        self.lacks_modules(family) || self.path(to, family).is_some_and(PathState::is_avoided)
    }

    /// The same findings, but a path that is being retried counts as blocked unless its peer
    /// `can_count` the copies that arrive.
    #[must_use]
    pub fn retrying_only(&self, can_count: impl Fn(&NodeName) -> bool) -> Self {
        let mut findings = self.clone();
        for (_, states) in findings.paths.iter_mut().filter(|(peer, _)| !can_count(peer)) {
            for state in states.values_mut().filter(|state| **state == PathState::Retrying) {
                *state = PathState::Blocked;
            }
        }
        findings
    }

    /// Whether a probe or a copy was lost. The hosts and ports of a cluster are usually alike, so
    /// that casts doubt on all its unused paths.
    pub fn has_trouble(&self) -> bool {
        let mut states = self.paths.values().flat_map(BTreeMap::values);
        !self.obstacles.is_empty() || states.any(|state| *state != PathState::Works)
    }

    /// Whether any path is [`PathState::Blocked`].
    pub fn has_blocked_path(&self) -> bool {
        self.paths.values().flat_map(BTreeMap::values).any(|state| *state == PathState::Blocked)
    }

    /// The findings that fit in a record. Working paths are left out first.
    #[must_use]
    pub fn shortened(&self) -> Self {
        let mut paths: Vec<_> = self.paths.clone().into_iter().collect();
        paths.sort_by_key(|(_, states)| states.values().all(|state| *state == PathState::Works));
        let mut length = 0;
        paths.retain(|(name, _)| {
            length += name.as_str().len();
            length <= MAX_NAMES
        });
        let paths = paths.into_iter().collect();
        Self { obstacles: self.obstacles.clone(), bypassed: self.bypassed, paths }
    }

    /// The notes for the status. Each names an obstacle and its remedy.
    pub fn notes(&self) -> Vec<Note> {
        let mut alike: BTreeMap<Trouble<'_>, Vec<&str>> = BTreeMap::new();
        for family in Family::ALL {
            if let Some(trouble) = self.trouble(family) {
                alike.entry(trouble).or_default().push(family.name());
            }
        }
        let mut notes = Vec::new();
        for (trouble, families) in alike {
            notes.push(trouble.note(&families.join(" and ")));
        }
        if self.bypassed {
            notes.push(Note::new(Reason::ForwardingDoubtful, BYPASSED));
        }
        notes
    }

    /// The notes in a cluster without `spread`. Missing modules are only a limit there, because the
    /// node serves everything that is declared.
    pub fn notes_without_spread(&self) -> Vec<Note> {
        let mut rest = self.clone();
        let mut notes = Vec::new();
        for family in Family::ALL.into_iter().filter(|family| self.lacks_modules(*family)) {
            rest.obstacles.remove(&family);
            for states in rest.paths.values_mut() {
                states.remove(&family);
            }
            notes = vec![no_forwarding()];
        }
        notes.extend(rest.notes());
        notes
    }

    fn trouble(&self, family: Family) -> Option<Trouble<'_>> {
        let obstacle = self.obstacles.get(&family);
        if self.lacks_modules(family) {
            return Some(Trouble { is_proven: true, obstacle, peers: BTreeSet::new() });
        }
        let peers = self.peers(family, PathState::is_avoided);
        if !peers.is_empty() {
            return Some(Trouble { is_proven: true, obstacle, peers });
        }
        let peers =
            self.peers(family, |state| matches!(state, PathState::Doubtful | PathState::Retrying));
        if obstacle.is_none() && peers.is_empty() {
            return None;
        }
        Some(Trouble { is_proven: false, obstacle, peers })
    }

    fn peers(&self, family: Family, matches: fn(&PathState) -> bool) -> BTreeSet<&NodeName> {
        self.paths.keys().filter(|peer| self.path(peer, family).is_some_and(matches)).collect()
    }
}

/// The message of [`no_forwarding`].
pub const LACKS_MODULES: &str = "the kernel lacks nft_dup_ipv4 or nft_dup_ipv6 (RV0331), so open \
                                 connections end when their VIP moves";

/// The note of a node whose kernel cannot copy packets, while no pool needs that.
pub fn no_forwarding() -> Note {
    Note::new(Reason::NoForwarding, LACKS_MODULES)
}

/// The content of a note, apart from the families.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Trouble<'a> {
    is_proven: bool,
    obstacle: Option<&'a Obstacle>,
    /// Empty if the trouble affects all peers.
    peers: BTreeSet<&'a NodeName>,
}

impl Trouble<'_> {
    fn note(&self, families: &str) -> Note {
        let cause = match self.obstacle {
            Some(Obstacle::Modules) => {
                "the kernel lacks nft_dup_ipv4 or nft_dup_ipv6 (RV0331); install these modules"
            }
            Some(Obstacle::Routing) => {
                "a routing rule diverts forwarded packets; let 255.118.0.0/23 and \
                 2001:db8:7276::/119 use the main table"
            }
            Some(Obstacle::Firewall) => {
                "the output firewall drops forwarded packets; accept `ct state untracked` there"
            }
            Some(Obstacle::Unknown(_)) | None => {
                "forwarded packets get lost, as behind a port filter; let this host send from the \
                 clients' addresses"
            }
        };
        let peers = if self.peers.is_empty() { "a peer".to_owned() } else { some(&self.peers, 3) };
        let (reason, verb, spread) = if self.is_proven {
            (Reason::ForwardingBlocked, "end", ", and `spread` falls back to this node")
        } else {
            (Reason::ForwardingDoubtful, "may end", "")
        };
        let message = format!(
            "open {families} connections {verb} when a VIP moves here from {peers}{spread}: \
             {cause}, then run `rendezvip doctor --retry-forwarding`"
        );
        Note::new(reason, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_keeps_the_blocked_paths() {
        let name = |number: u32| NodeName::new(&format!("edge-{number:03}")).unwrap();
        let mut findings = Findings::default();
        for number in 0..200 {
            findings.paths.insert(name(number), [(Family::V4, PathState::Works)].into());
        }
        findings.paths.insert(name(199), [(Family::V4, PathState::Blocked)].into());
        let short = findings.shortened();
        assert_eq!(short.paths.len(), 64);
        assert!(short.avoids(&name(199), Family::V4) && !short.avoids(&name(199), Family::V6));
    }
}
