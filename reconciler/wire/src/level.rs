//! Lists the feature levels, and what each one added.
//!
//! A build has all features up to its level. A node uses a feature only while every node that it
//! reaches has that level, so a cluster needs no switch after an upgrade, and a node can return to
//! an earlier build at any time.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The features of a build or of a cluster. A peer may have a level that this build does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u16);

impl Level {
    /// Version 0.1.0. Its heartbeats name no level.
    pub const FIRST: Self = Self(1);

    /// Version 0.2.0:
    /// - Each heartbeat names the level of its sender.
    /// - A long eligibility report travels in parts.
    /// - A node reports the failing checks of a pool that it keeps, too.
    /// - A record is an extension with numbered fields.
    /// - The digest of a desired state is complete.
    /// - VIPs wait for an owner that may be merely paused, and a node may ask for a lease below
    ///   107 ms.
    /// - Manifests may have `failover.patience`.
    /// - Manifests may have `https://` in a check.
    /// - An owner names the neighbours that use its VIPs, and pools may have `neighbours`.
    /// - Pools may have link-local VIPs, an `uplink`, virtual MAC addresses, and `nextHop` in a
    ///   check.
    /// - A Cluster may have a `tieBreaker`, and a Node `otherAddresses`.
    pub const SECOND: Self = Self(2);

    /// Version 0.3.0. Earlier nodes ignore the first two features, so a node uses them at any level
    /// of its cluster:
    /// - Of two clusters after `rendezvip form`, the one with the earlier voters stops. Removed
    ///   nodes get a reply.
    /// - Nodes greet each other on the segments of VIPs with `spread` or `linger`.
    /// - Pools may have `singleInstance` and `services`.
    /// - `rendezvip undo` is allowed.
    /// - A pair with `available` pools exchanges beacons and seniorities, which earlier nodes
    ///   ignore too.
    pub const THIRD: Self = Self(3);

    /// Version 0.4.0:
    /// - A returning node waits for the manifests that a peer serves without a quorum.
    /// - `rendezvip undo --to` is allowed.
    /// - Three or more owners watch their cards without heartbeats, as two do since level 3.
    /// - Two nodes of this level compare their counts of forwarded packets.
    /// - Hosts of this level find each other by gossip, declared or not.
    pub const FOURTH: Self = Self(4);

    /// Version 0.5.0. Earlier nodes ignore the first two features:
    /// - Records name pending failbacks, the pools that a node's newest manifests drop, and those
    ///   whose VIPs another program has.
    /// - A reply with counts of forwarded packets names ports to probe.
    /// - A Cluster may have `statusLayout`.
    /// - A Node whose address is in a pool gets a seat.
    /// - A roster may take the votes of Nodes that are not ready.
    /// - Nodes without a lease compare when their manifests took effect, and the latest prevail.
    pub const FIFTH: Self = Self(5);

    /// Version 0.6.0:
    /// - Absences that are less than a patience apart share one patience.
    /// - A heartbeat reports a lost link, so that no peer takes the gap for a stall.
    /// - The nodes of a pair with different manifests exchange terms, and the leader leaves single
    ///   VIPs to its stale peer.
    pub const SIXTH: Self = Self(6);

    /// Version 0.7.0:
    /// - Heartbeats report a lost link for two minutes, and the patience that it has spent.
    pub const SEVENTH: Self = Self(7);

    /// Version 0.8.0:
    /// - A pool that names no kind is active-standby, and `singleInstance` implies `together`.
    /// - Pools may have `activeActive`.
    pub const EIGHTH: Self = Self(8);

    /// The level of this build. Add a level with each release that changes what peers must
    /// understand, and list it in `docs/internals/formats.md`.
    pub const OWN: Self = Self::EIGHTH;

    /// The first version of each level.
    const VERSIONS: [(Self, &str); 8] = [
        (Self::FIRST, "0.1.0"),
        (Self::SECOND, "0.2.0"),
        (Self::THIRD, "0.3.0"),
        (Self::FOURTH, "0.4.0"),
        (Self::FIFTH, "0.5.0"),
        (Self::SIXTH, "0.6.0"),
        (Self::SEVENTH, "0.7.0"),
        (Self::EIGHTH, "0.8.0"),
    ];

    /// The first version with this level, as far as this build knows it.
    pub fn version(self) -> &'static str {
        Self::VERSIONS.iter().rfind(|(level, _)| *level <= self).map_or("", |(_, version)| version)
    }

    /// The level of a version, up to that of this build.
    pub fn of_version(version: &str) -> Self {
        let numbers = |version: &str| -> Vec<u32> {
            version.split(['.', '-', '+', ' ']).map_while(|part| part.parse().ok()).collect()
        };
        let reached = Self::VERSIONS.iter().rfind(|(_, first)| numbers(first) <= numbers(version));
        reached.map_or(Self::FIRST, |(level, _)| *level)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_has_a_level() {
        assert_eq!(Level::of_version(env!("CARGO_PKG_VERSION")), Level::OWN);
        assert_eq!(["0.1.0", "0.1.12", ""].map(Level::of_version), [Level::FIRST; 3]);
        assert_eq!(
            ["0.2.0", "0.2.0-1", "0.10.0"].map(Level::of_version).iter().min(),
            Some(&Level::SECOND)
        );
    }
}
