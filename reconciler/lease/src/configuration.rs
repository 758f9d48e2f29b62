//! Defines the voters over which a majority counts, and the tags by which nodes compare them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

/// The voters, as in Raft's joint consensus: an even configuration has one set of them, an odd one
/// the old and the new set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Grows by one when a change begins (two sets), and by one when it completes (the new set
    /// alone).
    pub number: u64,
    /// The voters; in odd configurations the old ones.
    pub current: Arc<BTreeSet<NodeName>>,
    /// The new voters, in odd configurations.
    pub next: Option<Arc<BTreeSet<NodeName>>>,
}

impl Configuration {
    /// The voters of a cluster that forms with these names.
    pub fn first(names: BTreeSet<NodeName>) -> Self {
        Self { number: 0, current: Arc::new(names), next: None }
    }

    /// The voters of a cluster that forms at `epoch`, in milliseconds since 1970. `highest` is the
    /// highest known configuration number.
    ///
    /// Nodes that lost their disks may form a new cluster while a node of the old cluster still
    /// runs. The old voters must never count as the later ones. So the number contains the time:
    /// voters change far less often than once a second. It is also well above `highest`, so that
    /// old voters that return and change do not reach the same number.
    pub fn formed(names: BTreeSet<NodeName>, epoch: u64, highest: Option<u64>) -> Self {
        /// The changes that the old voters may still make. Each takes two numbers.
        const SKIPPED_CHANGES: u64 = 100;
        let above = highest
            .map_or(0, |number| (number / 2).saturating_add(SKIPPED_CHANGES).saturating_mul(2));
        Self { number: Self::number_at(epoch).max(above), ..Self::first(names) }
    }

    /// The number of a configuration that forms at `epoch`: twice the seconds since 1970, because a
    /// single set of voters has an even number.
    pub const fn number_at(epoch: u64) -> u64 {
        epoch / 1000 * 2
    }

    /// The odd configuration that begins the change to `names`.
    pub fn towards(&self, names: BTreeSet<NodeName>) -> Self {
        Self {
            number: self.number.saturating_add(1),
            current: self.current.clone(),
            next: Some(Arc::new(names)),
        }
    }

    /// Whether this is the odd configuration that begins a change of `base`.
    pub(crate) fn begins_change_of(&self, base: &Self) -> bool {
        base.next.is_none()
            && self.current == base.current
            && base.number.checked_add(1) == Some(self.number)
    }

    /// The even configuration that completes the change; `None` if no change is under way.
    pub fn completed(&self) -> Option<Self> {
        let next = self.next.clone()?;
        Some(Self { number: self.number.saturating_add(1), current: next, next: None })
    }

    /// The set of voters, or the old and the new one.
    pub fn sets(&self) -> impl Iterator<Item = &BTreeSet<NodeName>> {
        std::iter::once(&*self.current).chain(self.next.as_deref())
    }

    /// Are these two voters, and is no change under way?
    pub fn is_pair(&self) -> bool {
        self.next.is_none() && self.current.len() == 2
    }

    /// Is the name in one of the sets?
    pub fn contains(&self, name: &NodeName) -> bool {
        self.sets().any(|set| set.contains(name))
    }

    /// The names of all voters.
    pub fn names(&self) -> BTreeSet<NodeName> {
        self.sets().flatten().cloned().collect()
    }

    /// Do more than half of each set satisfy `holds`?
    pub fn majority(&self, mut holds: impl FnMut(&NodeName) -> bool) -> bool {
        self.sets().all(|set| is_majority(set, &mut holds))
    }

    /// Whether no set is empty, and exactly the odd configurations have two sets. A configuration
    /// from the network may violate this.
    pub fn is_sound(&self) -> bool {
        self.next.is_some() == (self.number % 2 == 1) && self.sets().all(|set| !set.is_empty())
    }
}

/// Does more than half of the set satisfy `holds`?
pub(crate) fn is_majority(
    set: &BTreeSet<NodeName>,
    mut holds: impl FnMut(&NodeName) -> bool,
) -> bool {
    set.iter().filter(|name| holds(name)).nth(set.len() / 2).is_some()
}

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
pub fn tag_of(configuration: &Configuration) -> Tag {
    let digest = Digest::of(&postcard::to_vec(configuration).expect("names serialize"));
    let mut hash = [0; 8];
    hash.copy_from_slice(&digest.0[..8]);
    if configuration.next.as_ref() == Some(&configuration.current) {
        hash[..2].fill(u8::MAX);
    }
    Tag { number: configuration.number, hash }
}

/// Whether two tags stand for different voters with the same configuration number.
pub fn are_rivals(one: Tag, other: Tag) -> bool {
    one.number == other.number && one.hash != other.hash
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::names;

    #[test]
    fn voter_change_needs_both_majorities() {
        let configuration = Configuration::first(names("a b c")).towards(names("c d e"));
        let is = |text: &str| {
            let present = names(text);
            configuration.majority(|name| present.contains(name))
        };
        assert!(is("b c d"));
        assert!(!is("a b c"), "a majority of the old set alone");
        assert!(!is("c d e"), "a majority of the new set alone");
    }

    #[test]
    fn half_is_no_majority() {
        let configuration = Configuration::first(names("a b c d"));
        assert!(!configuration.majority(|name| name.as_str() < "c"));
        assert!(configuration.majority(|name| name.as_str() < "d"));
    }
}
