//! Defines the heartbeat, the datagram that carries everything one node tells another. `protocol`
//! fills it in, and `wire::seal` encrypts it.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bitflags::bitflags;
use serde::{Deserialize, Serialize};

use super::record::NodeRecord;
use rendezvip_lease::{Configuration, PeerReport, Statement, Tag, View, ViewId};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_wire::extension::Kind;

/// The content of a heartbeat. Sender, epoch and counter are in the envelope, where the seal covers
/// them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Flags of this datagram.
    pub flags: Flags,
    /// The sender's lease duration (L) in microseconds. An acknowledgement of this datagram is
    /// valid for L after the datagram was sent. Read it with [`Self::asked_lease`].
    pub lease: u32,
    /// The longest lease on the sender's disk, in microseconds. The sender's acknowledgements are
    /// valid for no longer.
    pub longest: u32,
    /// Generations loaded, newest first.
    pub loaded: Vec<Digest>,
    /// The tag of the voters on the sender's disk; `None` if the disk is empty.
    pub disk: Option<Tag>,
    /// The accepted view.
    pub accepted: Option<ViewId>,
    /// The view that the sender accepted before `accepted`.
    pub before: Option<ViewId>,
    /// The view in which the sender is clean: it has stopped all VIPs that it does not own in that
    /// view.
    pub clean: Option<ViewId>,
    /// Members known to be clean in the accepted view, until it is settled.
    pub known_clean: Vec<NodeName>,
    /// Recent views known to be settled.
    pub settled: Vec<ViewId>,
    /// Digest of the sender's eligibility. Without a lease it does not count in a view, and only
    /// says what the sender could serve.
    pub eligibility: Digest,
    /// The sender's report on each peer.
    pub peers: Vec<PeerReport>,
    /// Bodies of eligibilities that changed or were requested.
    pub eligibilities: Vec<Arc<NodeEligibility>>,
    /// Bodies of views that changed or were requested.
    pub views: Vec<Arc<View>>,
    /// The voters on the sender's disk, if the receiver has others.
    pub configuration: Option<Configuration>,
    /// Views whose bodies the sender lacks.
    pub want_views: Vec<ViewId>,
    /// Eligibilities whose bodies the sender lacks.
    pub want_eligibilities: Vec<Digest>,
    /// All optional messages: the extensions ([`rendezvip_wire::extension`]), and foca's gossip,
    /// which came first and named the field. [`Self::extensions`] reads those of one kind.
    pub gossip: Vec<Vec<u8>>,
    /// The version of the sender's record.
    pub record_version: u64,
    /// The sender's slow-moving record, if it changed or was requested.
    pub record: Option<Arc<NodeRecord>>,
}

/// Flags of a heartbeat. A build ignores flags that it does not know, so a new flag needs no new
/// protocol version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Flags(u8);

bitflags! {
    impl Flags: u8 {
        /// The receiver must answer at once.
        const ANSWER_ME = 1;
        /// The sender holds nothing, and never will again in this incarnation.
        const GOODBYE = 2;
        /// A regular heartbeat, and no reply or extra request. The receiver may align its own
        /// heartbeats with it. With `MULTICAST`, it opens a burst.
        const BEAT = 4;
        /// The sender lacks the receiver's record.
        const WANT_RECORD = 8;
        /// The sender's lease has not lapsed, so it may answer for the VIPs that a view gives it.
        const LEASED = 16;
        /// The sender is alone. Other nodes that are alone place VIPs by its `eligibility`.
        const ALONE = 32;
        /// One datagram for all peers, sent by multicast.
        const MULTICAST = 64;
        /// The next voter set on the sender's disk is final: the sender knows that a majority has
        /// written it.
        const CONFIGURATION_STAYS = 128;
    }
}

impl From<Statement<'_>> for Heartbeat {
    /// The engine adds the statement's loan as an extension.
    fn from(said: Statement<'_>) -> Self {
        let in_micros = |time: Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        let mut flags = Flags::empty();
        flags.set(Flags::GOODBYE, said.is_goodbye);
        flags.set(Flags::LEASED, said.has_lease);
        flags.set(Flags::CONFIGURATION_STAYS, said.are_next_voters_final);
        Self {
            flags,
            lease: said.lease.map_or(0, in_micros),
            longest: in_micros(said.longest),
            disk: said.disk,
            configuration: said.configuration.map(Cow::into_owned),
            accepted: said.accepted,
            before: said.before,
            clean: said.clean,
            known_clean: said.known_clean.into_owned(),
            settled: said.settled.into_owned(),
            peers: said.peers.into_owned(),
            views: said.views.into_owned(),
            ..Self::default()
        }
    }
}

impl Heartbeat {
    /// The part on which safety rests.
    pub(crate) fn statement(&self) -> Statement<'_> {
        Statement {
            is_goodbye: self.flags.contains(Flags::GOODBYE),
            has_lease: self.flags.contains(Flags::LEASED),
            are_next_voters_final: self.flags.contains(Flags::CONFIGURATION_STAYS),
            lease: self.asked_lease(),
            longest: self.longest_lease(),
            disk: self.disk,
            configuration: self.configuration.as_ref().map(Cow::Borrowed),
            accepted: self.accepted,
            before: self.before,
            clean: self.clean,
            known_clean: Cow::Borrowed(&self.known_clean),
            settled: Cow::Borrowed(&self.settled),
            peers: Cow::Borrowed(&self.peers),
            views: Cow::Borrowed(&self.views),
            loan: self.extension(Kind::Loan).and_then(|content| postcard::from_bytes(content).ok()),
        }
    }

    /// Whether the sender has a lease, and may use it.
    pub(crate) const fn reports_lease(&self) -> bool {
        self.flags.contains(Flags::LEASED) && !self.flags.contains(Flags::GOODBYE)
    }

    pub(crate) fn longest_lease(&self) -> Duration {
        Duration::from_micros(self.longest.into())
    }
    /// The lease that the sender asks for. The cleanup helper, which says goodbye for a dead
    /// daemon, asks for none. That is a zero on the wire.
    pub fn asked_lease(&self) -> Option<Duration> {
        (self.lease > 0).then(|| Duration::from_micros(self.lease.into()))
    }

    /// The content of each extension of this kind.
    pub fn extensions(&self, kind: Kind) -> impl Iterator<Item = &[u8]> {
        self.gossip.iter().filter_map(move |message| kind.content(message))
    }

    /// The content of the first extension of this kind.
    pub fn extension(&self, kind: Kind) -> Option<&[u8]> {
        self.extensions(kind).next()
    }

    /// Appends an extension. A full datagram loses the last ones first.
    pub fn add_extension(&mut self, kind: Kind, content: &[u8]) {
        self.gossip.push(kind.message(content));
    }

    /// Removes all extensions of this kind.
    pub fn remove_extensions(&mut self, kind: Kind) {
        self.gossip.retain(|message| kind.content(message).is_none());
    }

    /// Whether the heartbeat carries the sender's record: in its field, or as an extension.
    pub fn has_record(&self) -> bool {
        self.record.is_some() || self.extension(Kind::Record).is_some()
    }

    /// The sender's record, if the heartbeat carries one.
    pub fn sender_record(&self) -> Option<Arc<NodeRecord>> {
        match self.extension(Kind::Record) {
            Some(content) => NodeRecord::from_bytes(content).map(Arc::new),
            None => self.record.clone(),
        }
    }

    /// Marks a copy that arrived from one of the sender's `otherAddresses`, counted from 1. This
    /// removes the sequence number by which `loss` counts gaps, because only losses on the first
    /// path indicate a bad cable.
    pub fn mark_path(&mut self, path: u8) {
        self.remove_extensions(Kind::Number);
        self.add_extension(Kind::Path, &[path]);
    }

    /// The network path on which the heartbeat arrived. The first path is 0.
    pub fn path(&self) -> u8 {
        self.gossip
            .last()
            .and_then(|message| Kind::Path.content(message)?.first().copied())
            .unwrap_or_default()
    }

    /// The bytes to be sealed.
    ///
    /// # Panics
    /// Never: a heartbeat always serializes.
    pub fn to_bytes(&self) -> Vec<u8> {
        /// Enough for a heartbeat of a few nodes at rest.
        const USUAL: usize = 512;
        let mut bytes = Vec::with_capacity(USUAL);
        postcard::to_extend(self, &mut bytes).expect("a heartbeat serializes");
        bytes
    }

    /// Encodes the heartbeat in at most `limit` bytes. If not all bodies fit, the last ones are
    /// left out, and a receiver that lacks them asks again, for fewer. `None` if not even the rest
    /// fits: `manifest` limits the nodes of a revision, so that their heartbeats do fit.
    pub fn to_bytes_within(&self, limit: usize) -> Option<Vec<u8>> {
        let mut bytes = self.to_bytes();
        let mut fitting = Cow::Borrowed(self);
        while bytes.len() > limit {
            let less = fitting.to_mut();
            if !less.eligibilities.is_empty() {
                less.eligibilities.truncate(less.eligibilities.len() / 2);
            } else if !less.want_eligibilities.is_empty() {
                less.want_eligibilities.truncate(less.want_eligibilities.len() / 2);
            } else if !less.views.is_empty() {
                less.views.pop();
            } else if !less.gossip.is_empty() {
                less.gossip.pop();
            } else if less.record.is_some() {
                less.record = None;
            } else if less.configuration.is_some() {
                less.configuration = None;
            } else {
                return None;
            }
            bytes = less.to_bytes();
        }
        Some(bytes)
    }

    /// The heartbeat in an opened datagram; `None` for other bytes, also for trailing ones.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        match postcard::take_from_bytes(bytes) {
            Ok((heartbeat, [])) => Some(heartbeat),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use rendezvip_lease::{Member, Says, ViewBody};
    use rendezvip_wire::seal::MAX_PAYLOAD;

    /// The longest heartbeat of a cluster: the voters are changing, it carries the whole view, and
    /// every member is known to be clean.
    fn longest(nodes: usize, name: usize) -> Heartbeat {
        let names: Vec<NodeName> = (0..nodes)
            .map(|node| {
                let text = format!("{node:0>width$}", width = name.min(60));
                // Labels have at most 63 characters, so a long name has several.
                NodeName::new(
                    &text
                        .chars()
                        .chain(".aaaaaaaaa".chars().cycle())
                        .take(name)
                        .collect::<String>(),
                )
                .unwrap()
            })
            .collect();
        let epoch = 1_800_000_000_000;
        let empty = NodeEligibility::default().digest();
        let configuration = Configuration::first(names.iter().cloned().collect());
        let configuration = configuration.towards(names.iter().cloned().collect());
        let members: BTreeMap<NodeName, Member> =
            names.iter().map(|name| (name.clone(), Member { epoch, eligibility: empty })).collect();
        let view =
            View::new(ViewBody { number: 1 << 30, configuration, generation: empty, members });
        let report = |name: &NodeName| PeerReport {
            name: name.clone(),
            epoch,
            counter: u64::from(u32::MAX),
            says: Says::all(),
        };
        Heartbeat {
            peers: names.iter().map(report).collect(),
            known_clean: names.clone(),
            views: vec![Arc::new(view)],
            ..Heartbeat::default()
        }
    }

    #[test]
    fn largest_cluster_fits_a_heartbeat() {
        for name in [3, 12, 60, 253] {
            let nodes = rendezvip_manifest::nodes_that_fit(name);
            let bytes = longest(nodes, name).to_bytes().len();
            assert!(
                bytes <= MAX_PAYLOAD,
                "{nodes} nodes with names of {name} bytes: {bytes} bytes"
            );
            assert!(
                bytes > MAX_PAYLOAD * 3 / 4,
                "{nodes} nodes with names of {name} bytes: {bytes} bytes"
            );
        }
    }

    #[test]
    fn oversized_heartbeat_drops_last_bodies() {
        let whole = longest(20, 12);
        let refused =
            |vip: u8| [std::net::Ipv4Addr::new(10, 1, 1, vip).to_string().parse().unwrap()].into();
        let eligibilities = (1..=100)
            .map(|vip| {
                Arc::new(NodeEligibility { refused: refused(vip), ..NodeEligibility::default() })
            })
            .collect();
        let whole = Heartbeat { eligibilities, ..whole };
        let all = whole.to_bytes().len();
        assert_eq!(whole.to_bytes_within(all), Some(whole.to_bytes()));
        let less = Heartbeat::from_bytes(&whole.to_bytes_within(all - 1).unwrap()).unwrap();
        assert_eq!(
            (less.eligibilities.len(), less.views.len(), &less.peers),
            (50, 1, &whole.peers)
        );
        assert_eq!(less.eligibilities, whole.eligibilities[..50]);
        assert_eq!(whole.to_bytes_within(100), None);
    }
}
