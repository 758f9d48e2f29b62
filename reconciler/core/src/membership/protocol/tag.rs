//! Defines the short identifier by which nodes compare the voters on their disks.

use crate::digest::Digest;
use crate::membership::view::Configuration;

/// The number of a configuration, and a hash of its voters.
pub(super) type Tag = (u64, [u8; 8]);

/// Computes the tag of a configuration. A change that leads back to the current voters gets the
/// highest hash, so that all nodes can choose it if several changes have crossed and cannot
/// complete.
pub(super) fn tag_of(configuration: &Configuration) -> Tag {
    let digest = Digest::of(&postcard::to_allocvec(configuration).expect("names serialize"));
    let mut hash = [0; 8];
    hash.copy_from_slice(&digest.0[..8]);
    if configuration.next.as_ref() == Some(&configuration.current) {
        hash[..2].fill(u8::MAX);
    }
    (configuration.number, hash)
}

/// Whether two tags stand for different voters with the same configuration number.
pub(super) fn are_rivals((number, hash): Tag, (other_number, other_hash): Tag) -> bool {
    number == other_number && hash != other_hash
}
