//! Defines the part of a heartbeat on which safety rests.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bitflags::bitflags;
use serde::{Deserialize, Serialize};

use crate::{Configuration, LoanMessage, Tag, View, ViewId};
use rendezvip_types::name::NodeName;

/// The report of one node to another. It may arrive late.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Statement<'a> {
    /// The sender's incarnation serves nothing, and never will again.
    pub is_goodbye: bool,
    /// The sender's lease has not lapsed.
    pub has_lease: bool,
    /// The sender knows that a majority has written the same next voters as it has.
    pub are_next_voters_final: bool,
    /// For how long an acknowledgement of this datagram counts: the sender's L.
    pub lease: Option<Duration>,
    /// The longest lease on the sender's disk. Its acknowledgements count for no longer.
    pub longest: Duration,
    /// The tag of the voters on the sender's disk; `None` if the disk is empty.
    pub disk: Option<Tag>,
    /// The voters behind `disk`, if the receiver may lack them.
    pub configuration: Option<Cow<'a, Configuration>>,
    /// The accepted view.
    pub accepted: Option<ViewId>,
    /// The view that the sender accepted before `accepted`.
    pub before: Option<ViewId>,
    /// The view in which the sender is clean.
    pub clean: Option<ViewId>,
    /// Members known to be clean in the accepted view, until it is settled.
    pub known_clean: Cow<'a, [NodeName]>,
    /// Recent views known to be settled.
    pub settled: Cow<'a, [ViewId]>,
    /// The sender's report on each peer.
    pub peers: Cow<'a, [PeerReport]>,
    /// Views that the receiver may lack, or that the sender proposes.
    pub views: Cow<'a, [Arc<View>]>,
    /// The state of a loan between the two nodes.
    pub loan: Option<LoanMessage>,
}

impl Statement<'_> {
    /// The sender's report on the node `name`.
    pub(crate) fn report_on(&self, name: &NodeName) -> Option<&PeerReport> {
        self.peers.iter().find(|report| report.name == *name)
    }
}

/// The sender's report on one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    /// The peer.
    pub name: NodeName,
    /// The peer's highest known epoch, from its datagrams or from the accepted view.
    pub epoch: u64,
    /// The last counter heard in that epoch, or [`Self::NO_ECHO`].
    pub counter: u64,
    /// The sender's findings.
    pub says: Says,
}

impl PeerReport {
    /// The `counter` on the wire if the sender has received nothing. Real counters start at 1.
    pub const NO_ECHO: u64 = 0;

    /// The last counter that the sender has received from this incarnation, if it has received any.
    pub const fn echo(&self) -> Option<u64> {
        if self.counter == Self::NO_ECHO { None } else { Some(self.counter) }
    }
}

/// A sender's findings about one incarnation of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Says(u8);

bitflags! {
    impl Says: u8 {
        /// The counter is acknowledged, for L after the peer sent it.
        const ACK = 1;
        /// The peer is silent or sent a goodbye.
        const GONE = 2;
        /// The sender has heard the peer without a gap for `join`.
        const STEADY = 4;
        /// The sender has heard the peer without a gap for 2 D, which is enough when the view has
        /// lost its majority.
        const THERE = 8;
        /// The peer's multicast heartbeats arrive.
        const MULTICAST = 16;
        /// The sender has open connections of VIPs that moved to other nodes. It says so to every
        /// peer.
        const HOLDS_CONNECTIONS = 32;
        /// The sender has next voters on disk, and is writing no others. It says so to every peer.
        const NEXT_WRITTEN = 64;
        /// The sender claims the ticket of its pair, has won the tie, or has its peer's vote.
        const CONTENDS = 128;
    }
}
