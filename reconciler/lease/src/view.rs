//! Defines views. A view is what the nodes agree on: the members, the desired state that they run,
//! and the voters that define a quorum.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Configuration;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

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

/// Views by their names. A name is a hash of the content, so any collection is safe.
#[derive(Debug, Clone, Default, Serialize)]
pub struct KnownViews {
    by_name: BTreeMap<ViewId, Arc<View>>,
}

impl KnownViews {
    /// The view of this name.
    pub fn get(&self, id: &ViewId) -> Option<&Arc<View>> {
        self.by_name.get(id)
    }

    /// All views, lowest first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<View>> {
        self.by_name.values()
    }

    /// Adds a view.
    pub fn insert(&mut self, view: &Arc<View>) {
        self.by_name.entry(view.id()).or_insert_with(|| view.clone());
    }

    /// Keeps only the views whose names satisfy `keeps`.
    pub fn retain(&mut self, keeps: impl Fn(&ViewId) -> bool) {
        self.by_name.retain(|id, _| keeps(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::names;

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
