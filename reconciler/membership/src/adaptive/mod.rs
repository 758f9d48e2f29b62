//! Adapts this node's times to its host and its network. `pauses` measures the gaps between the
//! confirmations of a quorum, `strain` remembers how often they recur, and `ladder` chooses a lease
//! that outlasts them.
//!
//! A *confirmation* occurs whenever a quorum has echoed a newer datagram of this node. The
//! *patience* is the declared time for which a silent node may be merely paused.

pub(crate) mod ladder;
pub(crate) mod pauses;
pub(crate) mod strain;
