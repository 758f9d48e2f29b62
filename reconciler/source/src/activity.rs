//! Tells the source which generations are in effect. The source only loads revisions, and learns
//! from this part of the engine's report which of them the node and its cluster serve.

use rendezvip_types::digest::Digest;

/// The generations that a node and its cluster run at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub struct Activity {
    /// The generation of the node's last view, which may have lost its quorum long ago.
    pub of_view: Option<Digest>,
    /// Whether the node is a member of that view.
    pub is_member: bool,
    /// The generation that nodes with a lease run.
    pub leased: Option<Digest>,
    /// The generation that the node serves without a quorum.
    pub alone: Option<Digest>,
    /// The generation that a peer serves without a quorum, while this node waits to load it.
    pub awaited: Option<Digest>,
    /// If nodes without a lease have last served different generations: the most recent of these.
    pub prevailing: Option<Digest>,
}
