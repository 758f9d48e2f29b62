//! Defines views. A view is what the nodes agree on: the members, the desired state that they run,
//! and the voters that define a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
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

    /// The even configuration that completes the change; `None` if no change is under way.
    pub fn completed(&self) -> Option<Self> {
        let next = self.next.clone()?;
        Some(Self { number: self.number.saturating_add(1), current: next, next: None })
    }

    /// The set of voters, or the old and the new one.
    pub(crate) fn sets(&self) -> impl Iterator<Item = &BTreeSet<NodeName>> {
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
pub(super) fn is_majority(
    set: &BTreeSet<NodeName>,
    mut holds: impl FnMut(&NodeName) -> bool,
) -> bool {
    set.iter().filter(|name| holds(name)).nth(set.len() / 2).is_some()
}

/// A member of a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The epoch of the member's incarnation.
    pub epoch: u64,
    /// The digest of the member's eligibility.
    pub eligibility: Digest,
}

/// The name of a view. Views are ordered by number, then by tag.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ViewId {
    /// Grows with each proposal.
    pub number: u64,
    /// The first half of the SHA-256 of the body.
    pub tag: [u8; 16],
}

impl fmt::Debug for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:02x}{:02x}", self.number, self.tag[0], self.tag[1])
    }
}

/// The content of a view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewBody {
    /// Grows with each proposal.
    pub number: u64,
    /// The voters.
    pub configuration: Configuration,
    /// Digest of the active desired state.
    pub generation: Digest,
    /// The members by name.
    pub members: BTreeMap<NodeName, Member>,
}

/// A view and its name.
#[derive(Clone, PartialEq, Eq)]
pub struct View {
    id: ViewId,
    body: ViewBody,
}

impl View {
    /// Computes the identifier of a view from its content.
    ///
    /// # Panics
    /// Never: a body always serializes.
    pub fn new(body: ViewBody) -> Self {
        let digest = Digest::of(&postcard::to_vec(&body).expect("a view serializes"));
        let mut tag = [0; 16];
        tag.copy_from_slice(&digest.0[..16]);
        Self { id: ViewId { number: body.number, tag }, body }
    }

    /// The view's name.
    pub const fn id(&self) -> ViewId {
        self.id
    }

    /// The view's content.
    pub const fn body(&self) -> &ViewBody {
        &self.body
    }

    /// The voters of the view.
    pub const fn configuration(&self) -> &Configuration {
        &self.body.configuration
    }

    /// The members.
    pub const fn members(&self) -> &BTreeMap<NodeName, Member> {
        &self.body.members
    }

    /// Is this incarnation a member?
    pub fn has(&self, name: &NodeName, epoch: u64) -> bool {
        self.body.members.get(name).is_some_and(|member| member.epoch == epoch)
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, configuration {}:", self.id, self.body.configuration.number)?;
        for (name, member) in &self.body.members {
            write!(f, " {name}@{}", member.epoch)?;
        }
        Ok(())
    }
}

impl Serialize for View {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.body.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for View {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let body = ViewBody::deserialize(deserializer)?;
        if !body.configuration.is_sound() {
            return Err(serde::de::Error::custom(
                "the voters do not fit the number of their configuration",
            ));
        }
        Ok(Self::new(body))
    }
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

    #[test]
    fn equal_proposals_are_one_view() {
        let body = |number| ViewBody {
            number,
            configuration: Configuration::first(names("a b")),
            generation: Digest::of(b"g"),
            members: names("a b")
                .into_iter()
                .map(|n| (n, Member { epoch: 1, eligibility: Digest::of(b"") }))
                .collect(),
        };
        assert_eq!(View::new(body(1)).id(), View::new(body(1)).id());
        assert!(View::new(body(2)).id() > View::new(body(1)).id());
    }
}
