//! Defines the short identifier by which nodes compare the voters on their disks.

use serde::{Deserialize, Serialize};

use crate::view::Configuration;
use rendezvip_types::digest::Digest;

/// Identifies one version of the voters. Tags are ordered by number, then by hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tag {
    /// The number of the configuration.
    pub number: u64,
    /// A hash of the voters.
    pub hash: [u8; 8],
}

impl Tag {
    /// Whether the voters are changing, so that the configuration has an old and a new set.
    pub(crate) const fn is_change(self) -> bool {
        self.number % 2 == 1
    }
}

/// Computes the tag of a configuration. A change that leads back to the current voters gets the
/// highest hash, so that all nodes can choose it if several changes have crossed and cannot
/// complete.
pub(super) fn tag_of(configuration: &Configuration) -> Tag {
    let digest = Digest::of(&postcard::to_vec(configuration).expect("names serialize"));
    let mut hash = [0; 8];
    hash.copy_from_slice(&digest.0[..8]);
    if configuration.next.as_ref() == Some(&configuration.current) {
        hash[..2].fill(u8::MAX);
    }
    Tag { number: configuration.number, hash }
}

/// Whether two tags stand for different voters with the same configuration number.
pub(super) fn are_rivals(one: Tag, other: Tag) -> bool {
    one.number == other.number && one.hash != other.hash
}
