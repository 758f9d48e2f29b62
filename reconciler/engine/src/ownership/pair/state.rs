//! The states of a node in a pair, and their transitions.
//!
//! Two questions are independent. [`Stage`] says whether the views show who serves each VIP.
//! [`Trust`] says which reports of the peer count while they do not.
//!
//! | state | entered when | effect |
//! | --- | --- | --- |
//! | **Stage** | | |
//! | `Open` | a heartbeat is overdue, or a node has no lease | standings name the keepers |
//! | `Closing` | both nodes have a lease again | the same, until a view has the final claims |
//! | `Over` | `Closing` has lasted four heartbeats | views decide; no standing is sent |
//! | **Trust** | | |
//! | `Beacons` | beacons arrive, and pings pass one way | only beacons count; no shared placement |
//! | `Distrusted` | a doubtful peer has stayed deaf | the same, even if no beacon arrives |
//! | `Doubtful` | a deaf peer's port or pings fail | standings count; no shared placement |
//! | `Full` | none of these holds | standings count; the nodes share a placement |
//!
//! The stages follow each other from the top, and any stage returns to `Open`. A node outside a
//! pair is in `Over` once it has manifests. Trust has no memory: each step takes the first row that
//! applies.

use super::facts::PairFacts;
use rendezvip_types::time::Instant;

/// The number of heartbeat intervals for which a meeting lasts once both nodes have a lease. A view
/// with their final claims follows within this time.
const CLOSING_INTERVALS: u32 = 4;

/// The progress of a meeting.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The peer's heartbeat is overdue, or one of the nodes has no lease.
    #[default]
    Open,
    /// Both nodes have a lease.
    Closing { until: Instant },
    /// The views show who serves each VIP.
    Over,
}

impl Stage {
    pub(crate) fn next(self, facts: &PairFacts<'_>) -> Self {
        if facts.partner.is_none() {
            return if facts.newest.is_some() { Self::Over } else { Self::Open };
        }
        let are_together = facts.has_lease && facts.has_partner_lease && !facts.misses_heartbeats;
        match self {
            _ if !are_together => Self::Open,
            Self::Open => Self::Closing { until: facts.now + facts.heartbeat * CLOSING_INTERVALS },
            Self::Closing { until } if facts.now < until => self,
            Self::Closing { .. } | Self::Over => Self::Over,
        }
    }
}

/// The facts from which [`Trust`] follows.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Signs {
    /// Beacons arrive, and at least one node answers the other's pings.
    pub do_beacons_work: bool,
    /// The peer's heartbeats arrive, and say that it gets none.
    pub is_peer_deaf: bool,
    /// The peer has been deaf for longer than the start of a meeting explains.
    pub has_peer_stayed_deaf: bool,
    /// The peer answers no ping or its port seems dead, so clients may not reach it.
    pub may_peer_be_unreachable: bool,
}

/// The reports of the peer that count.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// Beacons decide instead of a common placement.
    Beacons { is_peer_doubtful: bool },
    /// The doubt has lasted, so this node disregards the VIPs in the peer's heartbeats.
    Distrusted,
    /// The peer gets no heartbeats, and its port or its firewall may keep the clients out too.
    Doubtful,
    /// The peer's heartbeats count, if any arrive.
    #[default]
    Full,
}

impl Trust {
    pub(crate) const fn of(signs: Signs) -> Self {
        let is_peer_doubtful = signs.is_peer_deaf && signs.may_peer_be_unreachable;
        if signs.do_beacons_work {
            Self::Beacons { is_peer_doubtful }
        } else if is_peer_doubtful && signs.has_peer_stayed_deaf {
            Self::Distrusted
        } else if is_peer_doubtful {
            Self::Doubtful
        } else {
            Self::Full
        }
    }

    /// Whether the VIPs in the peer's standing count as served.
    pub(crate) const fn counts_standing(self) -> bool {
        matches!(self, Self::Doubtful | Self::Full)
    }

    /// Whether the peer will serve its share of a placement without a view.
    pub(crate) const fn shares_placement(self) -> bool {
        matches!(self, Self::Full)
    }

    /// Whether the peer is deaf, and may be out of the clients' reach too.
    pub(crate) const fn doubts_peer(self) -> bool {
        match self {
            Self::Beacons { is_peer_doubtful } => is_peer_doubtful,
            Self::Distrusted | Self::Doubtful => true,
            Self::Full => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each sign is added to the earlier ones.
    #[test]
    fn trust_follows_the_table() {
        let mut signs = Signs { is_peer_deaf: true, ..Signs::default() };
        assert_eq!(Trust::of(signs), Trust::Full, "most meetings begin with a deaf peer");
        signs.may_peer_be_unreachable = true;
        assert_eq!(Trust::of(signs), Trust::Doubtful);
        signs.has_peer_stayed_deaf = true;
        assert_eq!(Trust::of(signs), Trust::Distrusted);
        signs.do_beacons_work = true;
        assert_eq!(Trust::of(signs), Trust::Beacons { is_peer_doubtful: true });
    }
}
