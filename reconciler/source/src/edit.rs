//! Lets an edit of a directory wait until the peers have it too. Unlike a commit, an edit may never
//! reach them: it may be a draft, or old files from a backup.
//!
//! The engine does not get a waiting edit, so no stop or start of a node can apply it. An edit
//! waits for each peer that has run with other files since, unless a majority has it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::activity::Activity;
use super::{Load, Source};
use rendezvip_manifest::desired::Desired;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

/// The time in which a starting node hears the peers that run.
const TIME_TO_MEET: Duration = Duration::from_secs(1);

/// The manifests of a running peer, as far as its record has arrived.
#[derive(Debug, Clone)]
pub struct PeerFiles {
    /// The peer.
    pub node: NodeName,
    /// The revision that the peer has read last.
    pub read: Option<Revision>,
    /// The generation that the peer has loaded last.
    pub loaded: Option<Digest>,
}

impl PeerFiles {
    fn has(&self, edit: &Load) -> bool {
        self.read.as_ref() == Some(&edit.revision) || is_name_of(self.loaded, &edit.desired)
    }
}

/// The peers that have run without an edit. The disk keeps them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AwaitedNodes {
    edit: Digest,
    nodes: BTreeSet<NodeName>,
}

/// The edit that waits.
#[derive(Debug, Default)]
pub(super) struct Edit {
    pub waiting: Option<Load>,
    /// Running peers would keep the edit from taking effect, even if this node loaded it.
    is_blocked: bool,
    first_review_at: Option<Instant>,
}

impl Source {
    /// The files of this node, while they wait for its peers.
    pub fn waiting_edit(&self) -> Option<&Revision> {
        self.edit.waiting.as_ref().map(|edit| &edit.revision)
    }

    /// Whether a revision is an edit that has to pass [`Self::review_edit`].
    pub(super) fn needs_review(&self, load: &Load) -> bool {
        let Some(running) = self.served.running() else { return false };
        let is_known = is_name_of(self.running_digest(), &load.desired)
            || is_name_of(self.loaded_digest(), &load.desired);
        // With a roster, Kubernetes delivers the files to all nodes.
        load.revision.commit().is_none()
            && !is_known
            && self.nodes > 1
            && !running.desired.has_roster()
            && !load.desired.has_roster()
            && !ends_contact(&running.desired, &load.desired)
    }

    /// Compares the waiting edit with the running peers. Loads it once the cluster serves it, a
    /// majority has it, or no peer is known to lack it.
    pub fn review_edit(
        &mut self,
        now: Instant,
        activity: Activity,
        peers: &[PeerFiles],
    ) -> Option<Load> {
        let has_met_peers = now >= *self.edit.first_review_at.get_or_insert(now) + TIME_TO_MEET;
        let edit = self.edit.waiting.take()?;
        let digest = edit.desired.digest;
        let earlier = self.served.awaited().filter(|awaited| awaited.edit == digest);
        let mut nodes = earlier.map(|awaited| awaited.nodes.clone()).unwrap_or_default();
        let mut agreeing = 0;
        for peer in peers {
            if peer.has(&edit) {
                agreeing += 1;
                nodes.remove(&peer.node);
            } else {
                nodes.insert(peer.node.clone());
            }
        }
        let is_served = is_name_of(activity.leased.or(activity.awaited), &edit.desired);
        let has_majority = (agreeing + 1) * 2 > self.nodes;
        if is_served || has_majority || (nodes.is_empty() && has_met_peers) {
            return Some(self.accept_newest(edit));
        }
        self.edit.is_blocked =
            activity.awaited.is_some() || (activity.leased.is_some() && agreeing < peers.len());
        self.edit.waiting = Some(edit);
        self.served.set_awaited(Some(AwaitedNodes { edit: digest, nodes }));
        None
    }

    /// Loads the waiting edit, as an operator orders. `None` if running peers block it.
    pub fn pass_edit(&mut self) -> Option<Load> {
        if self.edit.is_blocked {
            return None;
        }
        let edit = self.edit.waiting.take()?;
        Some(self.accept_newest(edit))
    }

    /// Says how to apply an edit without the nodes that it waits for.
    pub(super) fn edit_note(&self) -> Option<Note> {
        let edit = self.edit.waiting.as_ref()?;
        let awaited = self.served.awaited()?;
        if self.edit.is_blocked || awaited.edit != edit.desired.digest || awaited.nodes.is_empty() {
            return None;
        }
        let message = format!(
            "its edited files wait for {}; to apply them now, run `rendezvip rollout pass` on the \
             edited host",
            some(&awaited.nodes, 3)
        );
        Some(Note::new(Reason::Behind, message))
    }
}

/// Whether either reading of the manifests has this digest.
fn is_name_of(name: Option<Digest>, desired: &Desired) -> bool {
    name.is_some_and(|name| desired.is_named(name))
}

/// Whether a node that has loaded `next` may be unable to tell a peer that still runs `running`.
fn ends_contact(running: &Desired, next: &Desired) -> bool {
    running.cluster.name != next.cluster.name
        || running
            .nodes
            .iter()
            .any(|(name, old)| next.nodes.get(name).is_some_and(|new| new.address != old.address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::rollout::Order;
    use crate::samples::{manifests, read};
    use rendezvip_status::WallTime;

    fn files(vips: u8) -> Revision {
        Revision::Directory(manifests(vips, "").digest)
    }

    /// Node a runs one VIP, and has just started with files that declare two.
    fn edited() -> Source {
        let running = manifests(1, "");
        let mut source =
            Source::new(Config::directory(), 1, Some((files(1), &running)), Instant::ZERO);
        assert!(read(&mut source, files(2), &manifests(2, "")).is_none());
        assert!(source.review_edit(Instant::ZERO, Activity::default(), &[]).is_none());
        source
    }

    /// Whether the edit is loaded beside these peers, whose files have these numbers of VIPs.
    fn loads_beside(source: &mut Source, peers: &[(&str, u8)]) -> bool {
        let peer = |(node, vips): &(&str, u8)| PeerFiles {
            node: node.parse().unwrap(),
            read: Some(files(*vips)),
            loaded: None,
        };
        let peers: Vec<PeerFiles> = peers.iter().map(peer).collect();
        source.review_edit(Instant::ZERO + TIME_TO_MEET, Activity::default(), &peers).is_some()
    }

    #[test]
    fn survivor_or_majority_needs_no_wait() {
        assert!(loads_beside(&mut edited(), &[]));
        assert!(loads_beside(&mut edited(), &[("b", 1), ("c", 2)]));
    }

    #[test]
    fn wait_outlasts_peer_and_restart() {
        let mut source = edited();
        assert!(!loads_beside(&mut source, &[("b", 1)]));
        let json = serde_json::to_string(source.served()).unwrap();
        let mut source = edited().with_served(serde_json::from_str(&json).unwrap());
        assert!(!loads_beside(&mut source, &[]));
        assert!(source.notes()[0].message.contains("wait for b;"));
        assert_eq!(source.pass_edit().unwrap().revision, files(2));
        assert_eq!(source.notes(), []);
    }

    #[test]
    fn hold_applies_to_a_waiting_edit() {
        let mut source = edited();
        source.order(Some(Order::Hold(String::new())));
        assert!(!loads_beside(&mut source, &[("b", 2)]));
        source.order(Some(Order::Pass(files(2))));
        assert!(loads_beside(&mut source, &[("b", 2)]));
    }

    #[test]
    fn waiting_edit_forbids_a_plain_undo() {
        let refusal = edited().propose_undo(&"a".parse().unwrap(), WallTime::default());
        assert!(refusal.unwrap_err().message.contains("does not run yet"));
    }
}
