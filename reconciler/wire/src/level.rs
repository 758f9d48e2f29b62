//! Names the feature levels of the two releases that work together.
//!
//! A build has all features up to its level. A node uses a feature only while every node that it
//! reaches has that level, so a cluster needs no switch after an upgrade, and a node can return to
//! the previous release at any time.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The features of a build or of a cluster. A peer may have a level that this build does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u16);

impl Level {
    /// The level of the last release. A node ignores peers with a lower one.
    pub const PREVIOUS: Self = Self(7);

    /// The level of this build. Raise both with each release that changes what peers must
    /// understand, and update `docs/internals/formats.md`.
    /// - A pool that names no kind is active-standby, and `singleInstance` implies `together`.
    /// - Pools may have `activeActive` and `coldStandby`.
    pub const OWN: Self = Self(8);

    /// The first version of each level.
    const VERSIONS: [(Self, &str); 2] = [(Self::PREVIOUS, "0.7.0"), (Self::OWN, "0.8.0")];

    /// The first version with this level, as far as this build knows it.
    pub fn version(self) -> &'static str {
        Self::VERSIONS.iter().rfind(|(level, _)| *level <= self).map_or("", |(_, version)| version)
    }

    /// The nearest level to a version that this build knows.
    pub fn of_version(version: &str) -> Self {
        let numbers = |version: &str| -> Vec<u32> {
            version.split(['.', '-', '+', ' ']).map_while(|part| part.parse().ok()).collect()
        };
        let reached = Self::VERSIONS.iter().rfind(|(_, first)| numbers(first) <= numbers(version));
        reached.map_or(Self::PREVIOUS, |(level, _)| *level)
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
        assert_eq!(["0.7.0", "0.7.12", ""].map(Level::of_version), [Level::PREVIOUS; 3]);
        assert_eq!(["0.8.0-1", "0.10.0"].map(Level::of_version), [Level::OWN; 2]);
    }
}
