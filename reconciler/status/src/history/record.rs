//! Defines a record of the history: one event, as the node that noticed it wrote it down.
//! `timeline` turns records into sentences.

use serde::{Deserialize, Serialize};

use super::vip_list::VipList;
use crate::WallTime;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::words;

/// Whether somebody may have to act.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// The event was planned, or ends a problem.
    Notice,
    /// Something broke.
    Incident,
}

words! {
    /// The kind of an event.
    pub enum Kind {
        /// A node sends no heartbeats any more, or ended without handing over.
        Died = "died",
        /// A node was stopped and had handed over.
        Left = "left",
        /// A node is a member, or is one again.
        Joined = "joined",
        /// VIPs of one pool went to one node.
        Moved = "moved",
        /// No node serves these VIPs any more.
        Unserved = "unserved",
        /// A commit removed these VIPs.
        Undeclared = "undeclared",
        /// A commit came into force.
        Activated = "activated",
        /// A commit is refused.
        Refused = "refused",
        /// An operator holds new commits. With a revision, the record is an undo.
        Held = "held",
        /// An operator let a commit pass without the wait for other clusters. With a key, a
        /// revert ended an undo.
        Passed = "passed",
        /// An operator drained a node.
        Drained = "drained",
        /// An operator ended a drain.
        Resumed = "resumed",
        /// A health check fails.
        CheckFailed = "check_failed",
        /// A health check passes again.
        CheckPassed = "check_passed",
        /// The hook in `reason` failed.
        HookFailed = "hook_failed",
        /// An interface that can carry VIPs is down.
        InterfaceDown = "interface_down",
        /// An interface is up again.
        InterfaceUp = "interface_up",
        /// A node loses datagrams.
        LinkBad = "link_bad",
        /// A node no longer loses datagrams.
        LinkSound = "link_sound",
        /// A foreign host claims VIPs.
        Claimed = "claimed",
        /// A foreign host no longer claims VIPs.
        ClaimOver = "claim_over",
        /// The router in `reason` sends the packets of VIPs to another host than their owner.
        NotFollowed = "not_followed",
        /// The router in `reason` sends the packets of VIPs to their owner, but began to do so
        /// late.
        Followed = "followed",
        /// A node lost its lease.
        Lapsed = "lapsed",
        /// A node stalled or was cut off, and was back within the patience.
        Paused = "paused",
        /// A node lost its quorum because peers ended, and none of its pools needs one.
        Continued = "continued",
        /// A node has no quorum.
        NoMajority = "no_majority",
        /// A node has a quorum again.
        Majority = "majority",
        /// A node fetched from git again, after no node could.
        SourceBack = "source_back",
        /// A hook was told of the incident in `key`. No timeline shows it.
        Told = "told",
        /// A host has booted since its last daemon ran.
        Rebooted = "rebooted",
        /// An operator formed the cluster again from the nodes in `revision`.
        Formed = "formed",
        /// A node has other gossip keys. The reason has their IDs.
        KeysChanged = "keys_changed",
    }
}

impl Kind {
    /// Whether somebody may have to act. A move has the level of its cause.
    pub(crate) const fn level(&self) -> Level {
        match self {
            Self::Died
            | Self::Unserved
            | Self::Refused
            | Self::CheckFailed
            | Self::HookFailed
            | Self::InterfaceDown
            | Self::LinkBad
            | Self::Claimed
            | Self::NotFollowed
            | Self::Lapsed
            | Self::NoMajority => Level::Incident,
            _ => Level::Notice,
        }
    }
}

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The time of the event, by the clock of the node that recorded it.
    pub at: WallTime,
    /// The kind of the event.
    pub kind: Kind,
    /// Identifies an event that several nodes notice, so that the timeline shows it once. Empty if
    /// only one node can notice it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// Links records with one cause, such as a death and the moves after it. It names the
    /// incarnation that ended or gave its VIPs away, or the generation that came into force. Empty
    /// for a record of its own.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cause: String,
    /// The node that the event is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// The former owner of the VIPs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<NodeName>,
    /// The pool of the VIPs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolName>,
    /// The VIPs.
    #[serde(default, skip_serializing_if = "VipList::is_empty")]
    pub vips: VipList,
    /// The label of a revision.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Why, as a part of a sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The operator who gave the order, or the author of the commit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// An upper bound of the time in which nobody answered for the VIPs, in milliseconds. For a
    /// check, the time since it last passed. For a pause, its length.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unanswered_ms: Option<u32>,
    /// The former owner still accepted traffic during `unanswered_ms`, unless its interface was
    /// down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lingered: bool,
}

/// A record as nodes exchange it: postcard needs every field.
#[derive(Serialize, Deserialize)]
struct Packed {
    at: u64,
    kind: Kind,
    texts: [String; 4],
    names: [Option<NodeName>; 2],
    pool: Option<PoolName>,
    vips: VipList,
    unanswered_ms: Option<u32>,
    lingered: bool,
}

/// Part of each bound of the time without an answer: a client notices a move with its next packet,
/// and datagrams and frames take their time too.
pub const MARGIN_MS: u32 = 15;

words! {
    /// How an incarnation ended. Stored records have these words, so they never change.
    pub enum End {
        /// The peers no longer hear the node.
        Silent = "it sends no heartbeats",
        /// The remaining nodes do not hear the node, and are too few to know more.
        Unreachable = "it is down or cut off",
        /// The node was silent for a while, and is heard again.
        WasSilent = "it sent no heartbeats",
        /// The node handed over its VIPs and said goodbye.
        Stopped = "it was stopped",
        /// The node is no longer declared.
        Removed = "it was removed from the manifests",
        /// The node said goodbye while it had VIPs.
        WithoutHandover = "its daemon ended without a handover",
        /// The daemon crashed, and its cleanup helper said goodbye. Peers cannot tell that from an
        /// orderly stop.
        Crashed = "its daemon ended unexpectedly",
        /// The node's lease ended while its daemon kept running.
        LostLease = "it stalled, or the heartbeats of a quorum did not reach it",
        /// No other node was there to see the end.
        Unseen = "no other node saw it, so all of them may have failed",
    }
}

/// Maximum length of a reason in bytes. Longer ones are cut.
pub(crate) const MAX_TEXT: usize = 240;

/// Maximum length of a user in bytes.
const MAX_USER: usize = 120;

/// Separates the reason from the user in a packed record, whose layout is frozen. No reason has a
/// tab, so none can name another user.
const BY: &str = "\tby ";

/// The first line of a text, without tabs and cut to `most` bytes.
fn first_line(text: &str, most: usize) -> String {
    let line = text.lines().next().unwrap_or_default();
    line[..line.floor_char_boundary(most)].replace('\t', " ")
}

impl Record {
    /// A record without details.
    pub fn new(at: WallTime, kind: Kind, node: Option<&NodeName>) -> Self {
        Self {
            at,
            kind,
            key: String::new(),
            cause: String::new(),
            node: node.cloned(),
            from: None,
            pool: None,
            vips: VipList::default(),
            revision: String::new(),
            reason: String::new(),
            user: String::new(),
            unanswered_ms: None,
            lingered: false,
        }
    }

    /// Sets the reason to the first line of `reason`, cut to [`MAX_TEXT`].
    #[must_use]
    pub fn because(mut self, reason: &str) -> Self {
        self.reason = first_line(reason, MAX_TEXT);
        self
    }

    /// Sets the user.
    #[must_use]
    pub fn by(mut self, user: &str) -> Self {
        self.user = first_line(user, MAX_USER);
        self
    }

    /// Takes the user out of the reason, where a packed record has it.
    pub(super) fn with_user_apart(mut self) -> Self {
        if let Some(at) = self.reason.rfind(BY) {
            self.user = self.reason.split_off(at).split_off(BY.len());
        }
        self
    }

    /// Whether the cause of a move is an incarnation of its former owner.
    pub(super) fn is_caused_by_former_owner(&self) -> bool {
        let node = self.cause.split_once('@').map(|(node, _)| node);
        node.is_some() && node == self.from.as_ref().map(NodeName::as_str)
    }

    /// How the incarnation ended that the record is about.
    pub(super) fn end(&self) -> End {
        End::from(self.reason.as_str())
    }

    pub(super) fn packed(&self) -> Vec<u8> {
        let mut texts = [&self.key, &self.cause, &self.revision, &self.reason].map(Clone::clone);
        if !self.user.is_empty() {
            let [.., reason] = &mut texts;
            reason.extend([BY, &self.user]);
        }
        let packed = Packed {
            at: self.at.as_millis(),
            kind: self.kind.clone(),
            texts,
            names: [self.node.clone(), self.from.clone()],
            pool: self.pool.clone(),
            vips: self.vips.clone(),
            unanswered_ms: self.unanswered_ms,
            lingered: self.lingered,
        };
        postcard::to_vec(&packed).expect("names, texts and numbers serialize")
    }

    /// The first record in `bytes`, and the rest.
    pub(super) fn unpack(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (packed, rest) = postcard::take_from_bytes::<Packed>(bytes).ok()?;
        let [key, cause, revision, reason] = packed.texts;
        let [node, from] = packed.names;
        let record = Self {
            at: WallTime::from_millis(packed.at),
            kind: packed.kind,
            key,
            cause,
            node,
            from,
            pool: packed.pool,
            vips: packed.vips,
            revision,
            reason,
            user: String::new(),
            unanswered_ms: packed.unanswered_ms,
            lingered: packed.lingered,
        };
        Some((record.with_user_apart(), rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::night;

    #[test]
    fn records_survive_both_encodings() {
        for record in night() {
            let bytes = record.packed();
            assert_eq!(Record::unpack(&bytes), Some((record.clone(), &[][..])));
            assert!(bytes.len() < 200, "{} bytes: {record:?}", bytes.len());
            let json = serde_json::to_string(&record).unwrap();
            assert_eq!(serde_json::from_str::<Record>(&json).unwrap(), record, "{json}");
        }
    }

    #[test]
    fn unknown_kinds_are_kept() {
        let record: Record =
            serde_json::from_str(r#"{"at":"2026-05-04T12:00:00Z","kind":"eclipsed","more":1}"#)
                .unwrap();
        assert_eq!(record.kind, Kind::Unknown("eclipsed".to_owned()));
        assert_eq!(Record::unpack(&record.packed()).unwrap().0, record);
    }

    #[test]
    fn long_reasons_are_cut_between_characters() {
        let record = Record::new(WallTime::default(), Kind::Refused, None)
            .because(&format!("é{}\nmore", "ü".repeat(200)));
        assert_eq!(record.reason.chars().count(), 120);
    }
}
